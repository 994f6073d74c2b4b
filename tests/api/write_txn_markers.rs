//! WriteTxnMarkers, and the markers' effect on readers, compaction and retention. Verification is off, so the tests
//! play the coordinator.

use crate::broker::{Broker, Directory, Topic};
use crate::client::{Client, FETCH, Fetched, fetch_request, fetched, produce_request, versions};
use crate::delete_records::earliest;
use crate::members::until;
use crate::records::{builder, headers, now_ms};
use crate::three::Three;
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream::wire::*;

pub const UNVERIFIED: &str = "transaction.partition.verification.enable=false";

/// A transactional record for partition 0, keyed by its producer.
pub fn record(
    name: &str,
    topic: &Topic,
    (id, epoch): (i64, i16),
    sequence: i32,
) -> ProduceRequest<'static> {
    let mut batch = builder()
        .producer(ProducerId(id), ProducerEpoch(epoch), sequence)
        .transactional();
    batch.push(
        Timestamp(now_ms()),
        Some(&id.to_be_bytes()),
        Some(b"value"),
        &[],
    );
    ProduceRequest {
        transactional_id: Some(name.to_owned().into()),
        ..produce_request(-1, topic, vec![(0, batch.finish())])
    }
}

pub fn produce_error(response: ProduceResponse<'_>) -> ErrorCode {
    response.responses[0].partition_responses[0].error_code
}

pub fn open_transaction(client: &mut Client, topic: &Topic, producer: (i64, i16)) {
    assert_eq!(
        produce_error(client.call(11, &record("t", topic, producer, 0))),
        ErrorCode::NONE
    );
}

pub fn marker(
    topic: &Topic,
    (producer_id, producer_epoch): (i64, i16),
    is_commit: bool,
) -> WriteTxnMarkersRequest<'static> {
    let marker = WritableTxnMarker {
        producer_id,
        producer_epoch,
        transaction_result: is_commit,
        topics: vec![WritableTxnMarkerTopic {
            name: topic.name.clone().into(),
            partition_indexes: vec![0],
        }],
        ..Default::default()
    };
    WriteTxnMarkersRequest {
        markers: vec![marker],
    }
}

pub fn write(client: &mut Client, request: &WriteTxnMarkersRequest<'_>) {
    assert_eq!(errors(&client.call(2, request)), [ErrorCode::NONE]);
}

fn errors(response: &WriteTxnMarkersResponse<'_>) -> Vec<ErrorCode> {
    let topics = response.markers.iter().flat_map(|marker| &marker.topics);
    topics
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.error_code)
        .collect()
}

pub fn read_committed(client: &mut Client, topic: &Topic, offset: i64) -> Fetched {
    let request = FetchRequest {
        isolation_level: 1,
        ..fetch_request(topic, &[(0, offset)])
    };
    client.fetch_all(FETCH, &request).remove(0)
}

pub fn aborted(fetched: &Fetched) -> Vec<(i64, i64)> {
    let aborted = fetched.response.aborted_transactions.iter().flatten();
    aborted
        .map(|aborted| (aborted.producer_id, aborted.first_offset))
        .collect()
}

#[test]
fn markers_are_checked_per_partition_and_answered_per_producer() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=2", UNVERIFIED]);
    let mut client = broker.client();
    for version in versions(ApiKey::WRITE_TXN_MARKERS) {
        let topic = broker.topic_with(
            &format!("t{version}"),
            2,
            &[("message.timestamp.type", "LogAppendTime")],
        );
        open_transaction(&mut client, &topic, (7, 3));
        let cases = [
            (2, 5, 0, ErrorCode::INVALID_PRODUCER_EPOCH),
            (-1, 5, 1, ErrorCode::INVALID_REQUEST),
            (3, 5, 2, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            (3, 5, 1, ErrorCode::NONE),
            (3, 5, 0, ErrorCode::NONE),
            (3, 4, 0, ErrorCode::TRANSACTION_COORDINATOR_FENCED),
        ];
        let markers = cases.map(|(epoch, coordinator_epoch, partition, _)| {
            let mut marker = marker(&topic, (7, epoch), false).markers.remove(0);
            marker.topics[0].partition_indexes = vec![partition];
            WritableTxnMarker {
                coordinator_epoch,
                ..marker
            }
        });
        let response: WriteTxnMarkersResponse = client.call(
            version,
            &WriteTxnMarkersRequest {
                markers: markers.into(),
            },
        );
        assert_eq!(errors(&response), cases.map(|case| case.3));
        assert_eq!(response.markers.len(), 1);
        let fetched = read_committed(&mut client, &topic, 1);
        assert_eq!(
            (fetched.response.last_stable_offset, aborted(&fetched)),
            (2, vec![(7, 0)])
        );
        let header = millstream::batch::verify(fetched.records).unwrap();
        assert!(header.is_control() && header.is_log_append_time());
        assert_eq!(
            errors(&client.call(version, &WriteTxnMarkersRequest::default())),
            []
        );
    }
    broker.stop();
}

#[test]
fn last_stable_offset_waits_for_the_markers_replication_and_wakes_long_polls() {
    let three = Three::start(&[
        UNVERIFIED,
        "broker.session.timeout.ms=60000",
        "replica.lag.time.max.ms=60000",
    ]);
    let topic = three.topic_on("t", &[2, 3]);
    let (mut coordinator, mut reader) = (three.client(2), three.client(2));
    open_transaction(&mut coordinator, &topic, (7, 0));
    let commit = marker(&topic, (7, 0), true);
    assert_eq!(
        errors(&three.client(3).call(2, &commit)),
        [ErrorCode::NOT_LEADER_OR_FOLLOWER]
    );
    let long_poll = FetchRequest {
        isolation_level: 1,
        min_bytes: 1,
        max_wait_ms: 600_000,
        ..fetch_request(&topic, &[(0, 0)])
    };
    reader.send(FETCH, &long_poll);
    three.broker(3).pause();
    coordinator.send(2, &commit);
    until(
        || headers(&three.log(2, &topic)).len(),
        |batches| *batches == 2,
    );
    assert_eq!(
        read_committed(&mut three.client(2), &topic, 0)
            .response
            .last_stable_offset,
        0
    );
    three.broker(3).resume();
    assert_eq!(errors(&coordinator.receive(2).0), [ErrorCode::NONE]);
    let (response, frame) = reader.receive(FETCH);
    assert_eq!(headers(fetched(response, frame)[0].records).len(), 2);
}

#[test]
fn compaction_removes_aborted_records_and_their_marker_but_stops_at_an_open_transaction() {
    let directory = Directory::new();
    let broker = Broker::start(
        &directory,
        &["num.shards=1", UNVERIFIED, "log.cleaner.backoff.ms=10"],
    );
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "0"),
    ];
    let topic = broker.topic_with("t", 1, &configs);
    let mut client = broker.client();
    for (epoch, is_commit) in [(0, true), (1, false)] {
        open_transaction(&mut client, &topic, (7, epoch));
        write(&mut client, &marker(&topic, (7, epoch + 1), is_commit));
    }
    let mut epoch = 0;
    // Dirties the log, and returns the offsets below 4 that still have a record.
    let mut remaining = |client: &mut Client| {
        epoch += 1;
        open_transaction(client, &topic, (8, epoch));
        write(client, &marker(&topic, (8, epoch), true));
        let has_record = |offset: &i64| {
            let batches = headers(client.fetch(&topic, 0, *offset).records);
            batches
                .iter()
                .any(|batch| batch.base_offset.0 == *offset && batch.record_count > 0)
        };
        (0..4).filter(has_record).collect::<Vec<_>>()
    };
    until(|| remaining(&mut client), |offsets| *offsets == [0, 1]);
    assert_eq!(aborted(&read_committed(&mut client, &topic, 0)), []);
    open_transaction(&mut client, &topic, (7, 2));
    for _ in 0..20 {
        assert_eq!(remaining(&mut client), [0, 1]);
    }
    write(&mut client, &marker(&topic, (7, 3), true));
    until(|| remaining(&mut client), Vec::is_empty);
    broker.stop();
}

#[test]
fn transaction_stays_open_when_retention_deletes_its_start() {
    let directory = Directory::new();
    let settings = [
        "num.shards=1",
        UNVERIFIED,
        "log.retention.check.interval.ms=10",
        "log.initial.task.delay.ms=0",
    ];
    let broker = Broker::start(&directory, &settings);
    let topic = broker.topic_with("t", 1, &[("retention.ms", "1")]);
    let mut client = broker.client();
    open_transaction(&mut client, &topic, (7, 0));
    until(|| earliest(&mut client, &topic).0, |start| *start == 1);
    crate::settings::set(
        &mut client,
        crate::settings::TOPIC,
        "t",
        "retention.ms",
        "-1",
    );
    assert_eq!(
        produce_error(client.call(11, &record("t", &topic, (7, 0), 1))),
        ErrorCode::NONE
    );
    assert_eq!(
        read_committed(&mut client, &topic, 1)
            .response
            .last_stable_offset,
        1
    );
    write(&mut client, &marker(&topic, (7, 0), false));
    assert_eq!(aborted(&read_committed(&mut client, &topic, 1)), [(7, 0)]);
    broker.kill();
    let broker = Broker::start(&directory, &settings);
    let recovered = aborted(&read_committed(&mut broker.client(), &topic, 1));
    assert!(matches!(recovered[..], [(7, 0 | 1)]), "{recovered:?}");
}
