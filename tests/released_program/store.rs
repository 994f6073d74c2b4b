//! The program drives one partition's `Store`, and performs its submissions.

use crate::Directory;
use crate::messages::{batch_of, value_of};
use millstream::batch::{self, Look, Rules, TimestampType};
use millstream::io::{Disk, Operation, Outcome, Pieces, Task as _, Token};
use millstream::log::{Isolation, Log, LogConfig};
use millstream::store::{Event, Found, Store, Submissions, Task, TaskOutcome, Want};
use millstream::sys::{self, Files};
use millstream::types::{LeaderEpoch, Offset, Uuid};

const SLOT: u32 = 5;

/// Performs submissions until none is left, and returns the events.
fn settle(store: &mut Store, out: &mut Submissions) -> Vec<Event> {
    let mut events = Vec::new();
    loop {
        store.drive(sys::clock(), out);
        if out.is_empty() {
            return events;
        }
        let (token, operation) = out.remove(0);
        let outcome = match operation {
            Operation::Task(task) => Outcome::Done(task.run(&Files)),
            Operation::Append {
                file,
                position,
                pieces,
            } => Outcome::Appended {
                result: Files.write_at(&file, position, &pieces.to_vec()),
                pieces,
                took_ns: 0,
            },
            other => panic!("unexpected {other:?}"),
        };
        let Token::Partition {
            slot: SLOT,
            operation,
        } = token
        else {
            panic!("unexpected {token:?}");
        };
        events.extend(store.handle(operation, outcome, out));
    }
}

#[test]
fn a_store_appends_rolls_flushes_and_finds() {
    let root = Directory::new("store");
    let directory = root.0.join("orders-0");
    let create = Task::CreatePartition {
        directory: directory.clone(),
        topic: Uuid([7; 16]),
    };
    let TaskOutcome::Opened(Ok(active)) = create.run(&Files) else {
        panic!("the partition was not created");
    };
    let config = LogConfig {
        // One batch fills a segment.
        segment_bytes: 100,
        segment_ms: i64::MAX,
        segment_jitter_ms: 0,
        jitter_seed: 0,
        index_interval_bytes: 4096,
        index_bytes_max: 1 << 20,
        index_cache_bytes: 1 << 20,
        recent_batches: 8,
        flush_messages: i64::MAX,
        producer_expiration_ms: 86_400_000,
        compact: false,
    };
    let now = sys::clock();
    let rules = Rules {
        now: now.wall,
        produce_version: 9,
        max_message_bytes: 1 << 20,
        record_bytes_max: 1 << 20,
        timestamp_type: TimestampType::CreateTime,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: i64::MAX,
        compacted: false,
        compressed: Look::Inside,
    };
    let log = Log::empty(config, Offset(0), now.wall);
    let mut store = Store::new(SLOT, directory.clone(), log, active, Offset(0));
    let mut out = Submissions::new();
    for (offset, value) in [(0, "first"), (1, "second")] {
        let bytes = batch_of(value);
        let checked = batch::check([&bytes[..]].into_iter(), bytes.len(), &rules).unwrap();
        let admitted = store.append(&checked, Pieces::from(&bytes[..]), LeaderEpoch(0), now);
        assert_eq!(admitted.unwrap().base, Offset(offset));
        let events = settle(&mut store, &mut out);
        let is_appended =
            |event: &Event| matches!(event, Event::Appended { to } if to.0 == offset + 1);
        assert!(events.iter().any(is_appended), "{events:?}");
    }
    assert!(directory.join("00000000000000000001.log").exists());

    store.flush(&mut out);
    let events = settle(&mut store, &mut out);
    let is_durable = |event: &Event| matches!(event, Event::Durable { to: Offset(2) });
    assert!(events.iter().any(is_durable), "{events:?}");
    assert!(store.is_quiet());

    store.set_high_watermark(Offset(2));
    let want = Want {
        offset: Offset(1),
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
    };
    let Found::Slice(slice) = store.find(&want, &mut out) else {
        panic!("the batch was not found");
    };
    let mut bytes = vec![0; slice.range.length as usize];
    let count = Files.read_at(&slice.range.file, slice.range.position, &mut bytes);
    assert_eq!(count.unwrap(), bytes.len());
    assert_eq!(value_of(&bytes), "second");
}
