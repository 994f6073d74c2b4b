//! The hot paths one by one, for callgrind to count: `instructions NAME` runs one, `instructions`
//! lists them. `tests/proofs/instructions` counts each and compares with `instructions.txt`.
//!
//! Counting begins and ends with [`counted`], so that only what stands between is in the figure; each
//! does the same work [`TIMES`] times, warmed up before.

mod acls;
mod compressed;
#[path = "../machine/mod.rs"]
mod machine;
mod replication;
#[path = "../machine/requests.rs"]
mod requests;
#[path = "../machine/sessions.rs"]
mod sessions;

use bytes::BytesMut;
use machine::Machine;
use millstream::batch::{self, Codec, Look, Rules, TimestampType};
use millstream::types::Timestamp;
use millstream::wire::{Message, MetadataRequest, ProduceRequest, Reader, RequestHeader};
use sessions::{Cycle, SessionReader, TailSession};
use std::hint::black_box;

/// How often each is done while it is counted.
const TIMES: usize = 200;
/// How often before.
const WARM_UP: usize = 500;
/// The last part of that follows the start of callgrind, which disturbs the heap.
const INSTRUMENTED_WARM_UP: usize = 20;

const TOPIC: &str = "bench";
/// Of a log that has many: more than those whose places are known (`limits::RECENT_BATCHES`).
const BATCHES: i64 = 10_000;
/// Of a broker that has many; no one request may create them all, as in Kafka.
const TOPICS: usize = 10;
const PARTITIONS: i32 = 1000;
/// A segment for each of them: it is older than that when the next one comes.
const ROLLS: &[(&str, &str)] = &[("segment.ms", "1")];

type Bench = (&'static str, fn());

const BENCHES: &[Bench] = &[
    ("produce-1k", || produce(1, 1, 1, 1000)),
    ("produce-1k-64-connections", || produce(1, 64, 1, 1000)),
    ("produce-1k-4-shards", || produce(4, 1, 1, 1000)),
    ("produce-1k-16-shards", || produce(16, 1, 1, 1000)),
    ("produce-1k-10000-acls", acls::produce),
    ("produce-1k-10000-partitions", produce_to_many),
    ("produce-64-partitions", || produce_keyed(1, &[])),
    ("produce-64-partitions-durable", || {
        produce_keyed(1, &[("flush.messages", "1")])
    }),
    ("produce-64-partitions-16-shards", || produce_keyed(16, &[])),
    ("produce-64-partitions-64-shards", || produce_keyed(64, &[])),
    ("produce-and-fetch-2-partitions", || several(&[0, 1])),
    ("produce-100-records", || produce(1, 1, 100, 100)),
    ("produce-64k", || produce(1, 1, 64, 1000)),
    ("produce-28-lz4", || compressed::produce(Codec::Lz4)),
    ("produce-28-zstd", || compressed::produce(Codec::Zstd)),
    ("produce-28-gzip", || compressed::produce(Codec::Gzip)),
    ("fetch-64k", || fetch(1, 64 << 10)),
    ("fetch-4k", || fetch(1, 4 << 10)),
    ("fetch-64k-16-shards", || fetch(16, 64 << 10)),
    ("fetch-64k-of-a-backlog", fetch_of_backlog),
    ("fetch-4k-first-of-10000-batches", || {
        fetch_of_many(&[], 1, |_| 0)
    }),
    ("fetch-4k-first-of-10000-segments", || {
        fetch_of_many(ROLLS, BATCHES, |_| 0)
    }),
    ("fetch-4k-last-of-10000-segments", || {
        fetch_of_many(ROLLS, BATCHES, |batches| batches - 1)
    }),
    ("session-fetch", || {
        session_fetch(SessionReader::Consumer, 1, 64)
    }),
    ("session-fetch-16-shards", || {
        session_fetch(SessionReader::Consumer, 16, 64)
    }),
    ("session-fetch-64-shards", || {
        session_fetch(SessionReader::Consumer, 64, 64)
    }),
    ("session-fetch-4000-partitions", || {
        session_fetch(SessionReader::Consumer, 1, 4000)
    }),
    ("follower-fetch", || {
        session_fetch(SessionReader::Follower, 1, 64)
    }),
    ("follower-fetch-16-shards", || {
        session_fetch(SessionReader::Follower, 16, 64)
    }),
    ("follower-fetch-64-shards", || {
        session_fetch(SessionReader::Follower, 64, 64)
    }),
    ("follower-fetch-4000-partitions", || {
        session_fetch(SessionReader::Follower, 1, 4000)
    }),
    ("session-fetch-64-batches-of-100", || {
        keyed_session_fetch(SessionReader::Consumer)
    }),
    ("follower-fetch-64-batches-of-100", || {
        keyed_session_fetch(SessionReader::Follower)
    }),
    ("replicate-4-batches", || replication::replicate(&[])),
    ("replicate-4-batches-durable", || {
        replication::replicate(&[("flush.messages", "1")])
    }),
    ("batch-check-1k", || check(1, 1000)),
    ("batch-check-100-records", || check(100, 100)),
    ("batch-crc-64k", || crc(64 << 10)),
    ("wire-decode-produce", decode_produce),
    ("wire-metadata", decode_metadata),
];

fn main() {
    let name = std::env::args().nth(1);
    match name {
        None => BENCHES.iter().for_each(|(name, _)| println!("{name}")),
        Some(name) => match BENCHES.iter().find(|(known, _)| *known == name) {
            Some((_, bench)) => bench(),
            None => {
                eprintln!("no bench {name}");
                std::process::exit(2);
            }
        },
    }
}

/// What callgrind counts: `--toggle-collect=*counted*`.
#[inline(never)]
fn counted(work: &mut dyn FnMut()) {
    for _ in 0..TIMES {
        work();
    }
}

/// Turns on a callgrind that was started with `--instr-atstart=no`, under which a case is set up many times faster.
fn start_instrumentation() {
    let mut vgdb = std::process::Command::new("vgdb")
        .arg(format!("--pid={}", std::process::id()))
        .args(["--max-invoke-ms=0", "instrumentation", "on"])
        .spawn()
        .expect("vgdb comes with valgrind");
    // Valgrind polls for commands only while the program runs, so this must not block.
    while vgdb.try_wait().expect("vgdb is a child").is_none() {}
    assert!(vgdb.wait().is_ok_and(|status| status.success()));
}

fn bench(mut work: impl FnMut()) {
    (INSTRUMENTED_WARM_UP..WARM_UP).for_each(|_| work());
    if std::env::var_os("START_INSTRUMENTATION").is_some() {
        start_instrumentation();
    }
    (0..INSTRUMENTED_WARM_UP).for_each(|_| work());
    machine::take_traffic();
    counted(&mut work);
    let traffic = machine::take_traffic();
    println!("messages {} wake-ups {}", traffic.messages, traffic.wakeups);
}

fn machine(shards: u16, connections: usize, config: &[(&str, &str)]) -> (Machine, Vec<i32>, i32) {
    let parent = std::env::temp_dir();
    let mut machine = Machine::start(&parent, shards, &[]);
    let sockets: Vec<i32> = (0..connections).map(|_| machine.connect()).collect();
    let answer = machine.ask(
        sockets[0],
        &requests::create_topic(TOPIC, i32::from(shards), config),
    );
    let topic = requests::created(&answer);
    // The partition that lies on the shard of the first connection.
    let local = machine.partition_on_shard_of(sockets[0], topic, shards);
    (machine, sockets, local)
}

/// One request of each connection, all of them at once.
fn produce(shards: u16, connections: usize, records: usize, value_bytes: usize) {
    let (mut machine, sockets, partition) = machine(shards, connections, &[]);
    let request = requests::produce(TOPIC, partition, &requests::batch(records, value_bytes));
    requests::assert_produced(&machine.ask(sockets[0], &request));
    bench(|| {
        sockets
            .iter()
            .for_each(|socket| machine.send(*socket, &request));
        machine.run();
    });
}

/// An idempotent producer with keys: each request has one record of 1 KB for each of 64 partitions.
fn produce_keyed(shards: u16, config: &[(&str, &str)]) {
    let mut machine = Machine::start(&std::env::temp_dir(), shards, &[]);
    let socket = machine.connect();
    let partitions: Vec<i32> = (0..64).collect();
    requests::created(&machine.ask(socket, &requests::create_topic(TOPIC, 64, config)));
    let request = |sequence: usize| {
        requests::produce_to(
            TOPIC,
            &partitions,
            &requests::idempotent_batch(sequence as i32, 1000),
        )
    };
    let all: Vec<_> = (0..WARM_UP + TIMES).map(request).collect();
    let mut next = all.iter();
    bench(|| {
        machine.send(socket, next.next().expect("one for each turn"));
        machine.run();
    });
    // It is in sequence only if all others were appended.
    requests::assert_produced(&machine.ask(socket, &request(all.len())));
}

/// One connection's requests with a record set for each of these partitions: such go by the tables of `wire`.
fn several(partitions: &[i32]) {
    let (mut machine, sockets, _) = machine(1, 1, &[]);
    let create = requests::create_topic("more", partitions.len() as i32, &[]);
    requests::created(&machine.ask(sockets[0], &create));
    let produce = requests::produce_to("more", partitions, &requests::batch(1, 1000));
    requests::assert_produced(&machine.ask(sockets[0], &produce));
    let fetch = requests::fetch_from("more", partitions, 0, 4 << 10);
    requests::assert_fetched(&machine.ask(sockets[0], &fetch));
    bench(|| {
        for request in [&produce, &fetch] {
            machine.send(sockets[0], request);
            machine.run();
        }
    });
}

/// One connection's requests, each to another of ten thousand partitions than the last two hundred.
fn produce_to_many() {
    let parent = std::env::temp_dir();
    let mut machine = Machine::start(&parent, 1, &[]);
    let socket = machine.connect();
    let batch = requests::batch(1, 1000);
    let mut requests = Vec::new();
    for topic in (0..TOPICS).map(|at| format!("{TOPIC}-{at}")) {
        let create = requests::create_topic(&topic, PARTITIONS, &[]);
        requests::created(&machine.ask(socket, &create));
        let some = (0..PARTITIONS).step_by(50);
        requests.extend(some.map(|partition| requests::produce(&topic, partition, &batch)));
    }
    // Beyond the beginning of a log, when each few batches need more memory to be noted in, and that of its index,
    // which doubles with the 16th entry: after 64 batches.
    for request in requests.iter().cycle().take(40 * requests.len()) {
        requests::assert_produced(&machine.ask(socket, request));
    }
    let mut turns = requests.iter().cycle();
    bench(|| {
        machine.send(socket, turns.next().expect("it cycles"));
        machine.run();
    });
}

fn fetch(shards: u16, bytes: i32) {
    let batch = requests::batch(1, bytes as usize - 100);
    fetch_of_equal(shards, 4, &batch, 2, bytes);
}

/// A fetch of a log of many batches of 4 KiB in so many segments, at the offset that `which` makes of their number.
fn fetch_of_many(config: &[(&str, &str)], segments: i64, which: fn(i64) -> i64) {
    const BYTES: i32 = 4 << 10;
    const BURST: usize = 50;
    let (mut machine, sockets, partition) = machine(1, 1, config);
    let produce = |machine: &mut Machine, at: i64| {
        let timestamp = Timestamp(1_700_000_000_000 + at * 10);
        let batch = requests::batch_at(timestamp, 1, BYTES as usize - 100);
        let set = requests::produce(TOPIC, partition, &batch);
        requests::assert_produced(&machine.ask(sockets[0], &set));
    };
    // Otherwise each roll would rewrite the list of all segments.
    for first in (0..BATCHES).step_by(BURST) {
        machine.defer_jobs(|machine| {
            (first..BATCHES)
                .take(BURST)
                .for_each(|at| produce(machine, at))
        });
    }
    assert_eq!(machine.segments(TOPIC, partition), segments as usize);
    fetch_again(machine, sockets[0], partition, which(BATCHES), BYTES);
}

/// A fetch of a batch that is no longer among those whose places are known one by one.
fn fetch_of_backlog() {
    const RECORDS: i64 = 64;
    const SETS: i64 = 1000;
    let batch = requests::batch(RECORDS as usize, 1000);
    fetch_of_equal(1, SETS, &batch, SETS / 4 * RECORDS, 64 << 10);
}

/// A fetch at that offset of a log of so many equal batches.
fn fetch_of_equal(shards: u16, batches: i64, batch: &[u8], offset: i64, bytes: i32) {
    let (mut machine, sockets, partition) = machine(shards, 1, &[]);
    let set = requests::produce(TOPIC, partition, batch);
    (0..batches).for_each(|_| requests::assert_produced(&machine.ask(sockets[0], &set)));
    fetch_again(machine, sockets[0], partition, offset, bytes);
}

fn fetch_again(mut machine: Machine, socket: i32, partition: i32, offset: i64, bytes: i32) {
    let request = requests::fetch(TOPIC, partition, offset, bytes);
    requests::assert_fetched(&machine.ask(socket, &request));
    bench(|| {
        machine.send(socket, &request);
        machine.run();
    });
}

/// A fetch that waits in a session of so many partitions, and the produce to one of them that wakes it.
fn session_fetch(reader: SessionReader, shards: u16, partitions: i32) {
    let mut session = TailSession::open(reader, shards, partitions);
    run_cycles(&mut session, TailSession::next_cycle);
    session.assert_at_tail();
}

/// The same with a batch of one record of 100 bytes for each of 64 partitions.
fn keyed_session_fetch(reader: SessionReader) {
    let mut session = TailSession::open(reader, 1, 64);
    run_cycles(&mut session, |session| session.next_keyed_cycle(100));
    session.assert_keyed_at_tail(100);
}

fn run_cycles(session: &mut TailSession, next: fn(&mut TailSession) -> Cycle) {
    let cycles: Vec<_> = (0..WARM_UP + TIMES).map(|_| next(session)).collect();
    let mut cycles = cycles.iter();
    bench(|| {
        for (socket, request) in cycles.next().expect("one for each turn") {
            session.machine.send(*socket, request);
            session.machine.run();
        }
    });
}

fn check(records: usize, value_bytes: usize) {
    let batch = requests::batch(records, value_bytes);
    let rules = Rules {
        max_message_bytes: 1 << 20,
        record_bytes_max: usize::MAX,
        compacted: false,
        timestamp_type: TimestampType::CreateTime,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: i64::MAX,
        now: Timestamp(1_700_000_001_000),
        produce_version: 9,
        compressed: Look::Header,
    };
    bench(|| {
        let checked = batch::check([black_box(&batch[..])].into_iter(), batch.len(), &rules);
        assert!(black_box(checked).is_ok());
    });
}

fn crc(bytes: usize) {
    let bytes = BytesMut::from_iter((0..bytes).map(|at| at as u8));
    bench(|| {
        black_box(batch::crc32c(black_box(&bytes)));
    });
}

fn decode_produce() {
    let request = requests::produce(TOPIC, 0, &requests::batch(1, 1000));
    bench(|| {
        let mut reader = Reader::new([black_box(&request[4..])]);
        let header = RequestHeader::decode(&mut reader).expect("ours");
        let request = ProduceRequest::decode(&mut reader, header.api_version);
        assert!(black_box(request).is_ok());
    });
}

fn decode_metadata() {
    let request = MetadataRequest::default();
    let frame = millstream::wire::encode_request(12, 7, Some("bench"), &request).expect("ours");
    bench(|| {
        let mut reader = Reader::new([black_box(&frame.bytes[4..])]);
        let header = RequestHeader::decode(&mut reader).expect("ours");
        let request = MetadataRequest::decode(&mut reader, header.api_version);
        assert!(black_box(request).is_ok());
    });
}
