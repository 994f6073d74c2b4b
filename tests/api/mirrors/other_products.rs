//! Sources without topic ids or leader epochs, or with gaps in their offsets. A proxy makes a broker look like one.

use super::Site;
use crate::broker::{Directory, free_port};
use crate::command_line::run_at;
use crate::delete_records::delete;
use crate::members::until;
use crate::records::{batch_in, placed, values};
use crate::schema_registry::{LISTENER, Registry};
use crate::voters::Voters;
use millstream::batch::{Codec, scan};
use millstream::types::Uuid;
use millstream::wire::{
    ApiKey, FetchResponse, MetadataResponse, OffsetForLeaderEpochResponse, Records,
    decode_response, encode_response,
};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

/// The proxy leaves out the batches with this value.
const GAP: &str = "gap";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Epochs {
    Shown,
    /// As for a topic in an old message format.
    Hidden,
    /// Batches have theirs, but OffsetForLeaderEpoch knows none.
    Denied,
}

/// What the source makes of CallMirrors.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MirrorService {
    /// As in Apache Kafka, the connection is closed.
    Missing,
    /// As in Millstream 0.1.4, the report has no schema id floor.
    WithoutIdFloor,
}

const CALL_MIRRORS: ApiKey = ApiKey(10050);

/// A source with the topic `t`, and the site that is to copy it. A fetch gets at most one batch from the source.
fn sites(epochs: Epochs, settings: &[(&str, &str)]) -> (Site, Site) {
    let source = behind_proxy(Site::start(&[]), epochs, MirrorService::Missing);
    source.broker().topic_with("t", 1, settings);
    (source, Site::start(&[]))
}

fn behind_proxy(mut source: Site, epochs: Epochs, service: MirrorService) -> Site {
    let port = free_port();
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let broker = std::mem::replace(&mut source.port, port);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || relay(client, broker, epochs, service));
        }
    });
    source
}

fn read_frame(from: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut size = [0; 4];
    from.read_exact(&mut size)?;
    let mut frame = size.to_vec();
    frame.resize(4 + u32::from_be_bytes(size) as usize, 0);
    from.read_exact(&mut frame[4..])?;
    Ok(frame)
}

fn relay(
    mut client: TcpStream,
    broker: u16,
    epochs: Epochs,
    service: MirrorService,
) -> io::Result<()> {
    let mut broker = TcpStream::connect(("127.0.0.1", broker))?;
    loop {
        let request = read_frame(&mut client)?;
        broker.write_all(&request)?;
        let [key, version] = [4, 6].map(|at| i16::from_be_bytes([request[at], request[at + 1]]));
        let frame = read_frame(&mut broker)?;
        let body = &frame[4..];
        let edited = match ApiKey(key) {
            ApiKey::METADATA => {
                let (id, mut response) =
                    decode_response::<MetadataResponse>([body], version).unwrap();
                response.brokers[0].port = client.local_addr()?.port().into();
                response
                    .topics
                    .iter_mut()
                    .for_each(|it| it.topic_id = Uuid::ZERO);
                encode_response(version, id, &response)
            }
            ApiKey::OFFSET_FOR_LEADER_EPOCH if epochs != Epochs::Shown => {
                let (id, mut response) =
                    decode_response::<OffsetForLeaderEpochResponse>([body], version).unwrap();
                let partition = &mut response.topics[0].partitions[0];
                (partition.leader_epoch, partition.end_offset) = (-1, -1);
                encode_response(version, id, &response)
            }
            ApiKey::FETCH => {
                let (id, mut response) = decode_response::<FetchResponse>([body], version).unwrap();
                for partition in response
                    .responses
                    .iter_mut()
                    .flat_map(|it| it.partitions.iter_mut())
                {
                    if let Records::Range { start, length } = partition.records {
                        partition.records = Records::Bytes(
                            first_batch(&body[start..start + length], epochs).into(),
                        );
                    }
                }
                // The broker does not wait if it has batches, although the client gets none.
                thread::sleep(Duration::from_millis(20));
                encode_response(version, id, &response)
            }
            CALL_MIRRORS if service == MirrorService::Missing => return Ok(()),
            CALL_MIRRORS => {
                let (mut frame, field) = (frame.clone(), b"schema_id_floor");
                let at = frame.windows(field.len()).position(|it| it == field);
                frame[at.unwrap()] = b'_';
                client.write_all(&frame)?;
                continue;
            }
            _ => {
                client.write_all(&frame)?;
                continue;
            }
        };
        client.write_all(&edited.unwrap().bytes)?;
    }
}

fn first_batch(records: &[u8], epochs: Epochs) -> Vec<u8> {
    let mut batches = scan(records).map(|(at, header)| (header, &records[at..at + header.size()]));
    match batches.find(|(_, batch)| values(batch) != [GAP]) {
        Some((header, batch)) if epochs == Epochs::Hidden => {
            placed(batch.to_vec(), header.base_offset.0, -1)
        }
        Some((_, batch)) => batch.to_vec(),
        None => Vec::new(),
    }
}

fn await_values(copy: &Site, offset: i64, wanted: &[&str]) {
    let read = || {
        (
            values(copy.log("t", 0, offset)),
            copy.json("mirror status site"),
        )
    };
    until(read, |(all, _)| all == wanted);
}

/// Appends each value under a key of its own.
fn put_all(source: &Site, values: &[&str]) {
    values
        .iter()
        .for_each(|value| source.put("t", value, Some(value)));
}

fn await_no_lag(copy: &Site) {
    until(
        || copy.json("mirror status site"),
        |it| {
            it["partitions"][0]["state"] == "copying" && it["lag_records"] == 0 && it["lag_ms"] == 0
        },
    );
}

#[test]
fn recreated_topic_without_an_id_stops_the_partition() {
    let (source, mut copy) = sites(Epochs::Shown, &[]);
    source
        .client()
        .append(&source.topic("t"), 0, batch_in(Codec::Zstd, &["a", "b"]));
    copy.mirror(&source, "--topics t");
    await_values(&copy, 0, &["a", "b"]);
    copy.restart();
    source.append("t", &["c"]);
    await_values(&copy, 0, &["a", "b", "c"]);

    copy.kill();
    source.run("topics delete t").ok();
    source.broker().topic("t", 1);
    source.append("t", &["w", "x", "y", "z"]);
    copy.restart();
    let reason = copy.await_state("stopped");
    assert!(reason.contains("another record at offset 2"), "{reason}");
    copy.run("mirror accept site --topic t").failed(1);
    assert_eq!(values(copy.log("t", 0, 0)), ["a", "b", "c"]);
}

#[test]
fn copy_without_epochs_that_begins_after_offset_0_resumes() {
    let (source, mut copy) = sites(Epochs::Hidden, &[]);
    source.append("t", &["a", "b"]);
    delete(&mut source.client(), &source.topic("t"), 1);
    copy.mirror(&source, "--topics t");
    await_values(&copy, 1, &["b"]);
    let partition = copy.broker().partition(&copy.topic("t"), 0);
    copy.broker.take().unwrap().stop();
    // With an epoch of its own, a replica would seem to diverge from one that was added later.
    let epochs = std::fs::read_to_string(partition.join("leader-epoch-checkpoint")).unwrap();
    assert_eq!(epochs, "0\n0\n");
    copy.restart();
    source.append("t", &["c"]);
    await_values(&copy, 1, &["b", "c"]);
}

#[test]
fn accept_fails_if_the_partition_stops_again() {
    let (source, mut copy) = sites(Epochs::Denied, &[]);
    source.append("t", &["a"]);
    copy.mirror(&source, "--topics t");
    await_values(&copy, 0, &["a"]);
    copy.restart();
    copy.await_state("stopped");
    let refused = copy.run("mirror accept site --topic t").failed(1);
    assert!(refused.contains("t-0 has stopped again"), "{refused}");
}

#[test]
fn gaps_in_a_topic_without_compaction_are_no_missed_tombstones() {
    let (source, copy) = sites(Epochs::Shown, &[("delete.retention.ms", "0")]);
    source.append("t", &["a", GAP, "b", GAP, "c"]);
    copy.mirror(&source, "--topics t");
    await_values(&copy, 0, &["a", "b", "c"]);
}

#[test]
fn one_accept_covers_the_gaps_that_the_source_has_and_no_later_ones() {
    let (source, copy) = sites(
        Epochs::Shown,
        &[("cleanup.policy", "compact"), ("delete.retention.ms", "0")],
    );
    put_all(&source, &["a", GAP, "b", GAP, "c", GAP, "d"]);
    copy.mirror(&source, "--topics t");
    assert!(copy.await_state("stopped").contains("tombstones"));
    copy.run("mirror accept site --topic t").ok();
    await_values(&copy, 0, &["a", "b", "c", "d"]);

    put_all(&source, &[GAP]);
    let reason = copy.await_state("stopped");
    assert!(reason.contains("tombstones after offset 7"), "{reason}");
}

#[test]
fn copy_is_complete_before_a_gap_at_the_end_of_a_compacted_log() {
    let (source, copy) = sites(Epochs::Shown, &[("cleanup.policy", "compact")]);
    put_all(&source, &["a", GAP]);
    copy.mirror(&source, "--topics t");
    await_no_lag(&copy);
    copy.run("mirror verify site").ok();
    put_all(&source, &["b"]);
    await_values(&copy, 0, &["a", "b"]);
}

#[test]
fn segment_without_epochs_is_uploaded_only_after_the_mirror_has_ended() {
    let (source, _) = sites(Epochs::Hidden, &[("segment.bytes", "1048576")]);
    let store = Directory::new();
    let copy = Site::start(&crate::remote_reads::settings(&store));
    for value in ["a", "b"] {
        source.append("t", &[&value.repeat(600_000)]);
    }
    copy.mirror(&source, "--topics t -c remote.storage.enable=true");
    until(
        || copy.broker().said(),
        |it| it.contains("have no leader epoch"),
    );
    copy.run("mirror failover site").ok();
    let said = until(|| copy.broker().said(), |it| it.contains("work again"));
    assert!(!said.contains("invalid leader epochs"), "{said}");
}

#[test]
fn tiered_followers_name_no_epoch_of_their_own_for_records_without_one() {
    let (source, _) = sites(Epochs::Hidden, &[]);
    source.append("t", &["a"]);
    source.append("t", &["b"]);
    let topic = source.topic("t");
    delete(&mut source.client(), &topic, 1);
    let (store, mut voters) = (Directory::new(), Voters::new(3));
    let tiering = crate::remote_reads::settings(&store);
    voters
        .settings
        .extend(tiering.into_iter().map(String::from));
    voters.start(&[1, 2, 3]);
    let create = format!(
        "mirror create site --source 127.0.0.1:{} --topics t -r 3 -c remote.storage.enable=true",
        source.port
    );
    run_at(voters.node(1), &Vec::from_iter(create.split(' ')), b"").ok();
    let replicas = [1, 2, 3].map(|id| voters.node(id).partition(&topic, 0));
    for replica in &replicas {
        let segment = replica.join(format!("{:020}.log", 1));
        until(
            || std::fs::read(&segment).unwrap_or_default(),
            |it| !it.is_empty(),
        );
    }
    let epochs = [1, 2].map(|id| {
        voters.take(id).stop();
        let epochs = std::fs::read_to_string(replicas[id - 1].join("leader-epoch-checkpoint"));
        voters.start(&[id]);
        epochs.unwrap()
    });
    // One of the two may have been the leader.
    assert!(epochs.iter().any(|it| it == "0\n0\n"), "{epochs:?}");
}

#[test]
fn promotion_skips_schema_ids_only_if_the_source_may_have_a_floor() {
    for (service, next_id) in [
        (MirrorService::Missing, 2),
        (MirrorService::WithoutIdFloor, 20_002),
    ] {
        let source = behind_proxy(Site::start(&[LISTENER]), Epochs::Shown, service);
        let copy = Site::start(&[LISTENER]);
        assert_eq!(
            Registry::of(source.broker()).register("t-value", "First"),
            1
        );
        copy.mirror(&source, "--topics _schemas");
        copy.run("mirror promote site --wait 30s").ok();
        assert_eq!(
            Registry::of(copy.broker()).register("u-value", "Second"),
            next_id
        );
    }
}
