//! The quarantine and the topic id on a simulated disk: snapshots, truncations, power failures, a full disk.

use crate::alone::{Alone, PARTITION, partition, run_until, topic};
use crate::disk::{Crash, SimDisk};
use crate::disk_faults::restart;
use crate::random::Random;
use crate::weather::Weather;
use millstream::io::{Completion, Disk, Operation, Outcome};
use millstream::log::Cut;
use millstream::metadata::Image;
use millstream::replica::Marks;
use millstream::shard::{Ask, Change};
use millstream::store::quarantine::{EntryName, Evictions, Reason, Sweep};
use millstream::store::{LoadFault, Remembered, Task, TaskOutcome, files};
use millstream::types::{Offset, Timestamp};
use millstream::wire::{ConfigRecord, ErrorCode, MetadataRecord, RemoveTopicRecord};
use std::path::Path;
use std::sync::Arc;

fn empty_disk(seed: u64) -> Arc<SimDisk> {
    let disk = SimDisk::new(Random::new(seed));
    disk.create_directory(Path::new("/data")).unwrap();
    disk.sync_directory(Path::new("/")).unwrap();
    Arc::new(disk)
}

/// An only replica with that many committed records, three in each segment.
fn with_records(disk: &Arc<SimDisk>, count: u8) -> Alone {
    let mut alone = Alone::new(disk.clone());
    alone.install();
    let segment_bytes = ConfigRecord {
        resource_type: 2,
        resource_name: "t".into(),
        name: "segment.bytes".into(),
        value: Some("1048576".into()),
    };
    alone.take_records(&[segment_bytes.into()]);
    for number in 0..count {
        let ticket = alone.produce_value(1, &vec![number; 300_000]);
        alone.settle();
        assert_eq!(alone.produced(ticket).0, ErrorCode::NONE);
    }
    alone
}

/// The segments of a directory in `/data`, joined.
fn records(disk: &SimDisk, name: &str) -> Vec<u8> {
    let directory = Path::new("/data").join(name);
    let files = disk.list(&directory).unwrap_or_default().into_iter();
    let segments = files.filter(|file| file.name.ends_with(".log"));
    let contents = segments.map(|file| disk.content(&directory.join(file.name)).unwrap());
    contents.collect::<Vec<_>>().concat()
}

fn directories(disk: &SimDisk) -> Vec<String> {
    let children = disk.list(Path::new("/data")).unwrap().into_iter();
    children
        .filter(|child| child.is_directory)
        .map(|child| child.name)
        .collect()
}

fn quarantined(disk: &SimDisk) -> Vec<(Reason, Vec<u8>)> {
    let entry = |name: String| Some((EntryName::parse(&name)?.admitted?.1, records(disk, &name)));
    directories(disk).into_iter().filter_map(entry).collect()
}

fn truncate(alone: &mut Alone, cut: Cut) {
    alone
        .shard
        .truncate(PARTITION, cut, &mut alone.out)
        .unwrap();
    alone.settle();
    assert!(alone.shard.is_served(PARTITION));
}

/// The partition's entry in the high watermark checkpoint on disk.
fn checkpointed_high_watermark(disk: &SimDisk) -> Offset {
    let text = String::from_utf8(disk.content(Path::new("/data/marks")).unwrap()).unwrap();
    let offset = text.split_whitespace().next_back().unwrap();
    Offset(offset.parse().unwrap())
}

/// A follower with two committed records and a checkpoint that says so, and the bytes of the second record.
fn committed_follower(disk: &Arc<SimDisk>) -> (Alone, Vec<u8>) {
    let mut alone = with_records(disk, 2);
    alone.take_records(&[partition(&[1, 2], &[2], 2, 1)]);
    alone.settle();
    let marks = Marks {
        high_watermark: Offset(2),
        log_start: Offset(0),
    };
    alone
        .shard
        .follow_marks(alone.now, PARTITION, marks, &mut alone.out);
    alone.settle();
    assert_eq!(checkpointed_high_watermark(disk), Offset(2));
    let written = records(disk, "t-0");
    (alone, written[written.len() / 2..].to_vec())
}

/// Starts as a follower with that high watermark in the checkpoint.
fn restart_follower(disk: &Arc<SimDisk>, high_watermark: Offset) -> Alone {
    let remembered = Remembered {
        high_watermark,
        ..Remembered::default()
    };
    let mut alone = restart(disk.clone(), remembered);
    alone.take_records(&[topic(), partition(&[1, 2], &[2], 2, 1)]);
    alone.settle();
    alone
}

/// The position of the task that opens the log among the pending operations.
fn pending_load(alone: &Alone) -> Option<usize> {
    let mut operations = alone.out.operations.iter();
    operations.position(|(_, operation)| matches!(operation, Operation::Task(Task::Load(_))))
}

const SECOND_RECORD: Cut = Cut::From(Offset(1));

fn begin_truncation(alone: &mut Alone) {
    let begun = alone
        .shard
        .truncate(PARTITION, SECOND_RECORD, &mut alone.out);
    assert_eq!(begun, Ok(()));
}

#[test]
fn a_power_failure_leaves_no_records_without_their_topic_id() {
    let mut survivors = 0;
    for seed in 0..100 {
        let disk = empty_disk(seed);
        drop(with_records(&disk, 1));
        disk.crash(Crash::PowerLoss);
        if !records(&disk, "t-0").is_empty() {
            survivors += 1;
            let id = files::topic_of(&*disk, Path::new("/data/t-0")).unwrap();
            assert_eq!(id, Some(PARTITION.topic), "seed {seed}");
        }
    }
    assert!(survivors > 0);
}

#[test]
fn a_record_deletes_a_log_after_the_delay() {
    let removal = RemoveTopicRecord {
        topic_id: PARTITION.topic,
    };
    for record in [removal.into(), partition(&[2], &[2], 2, 1)] {
        let disk = empty_disk(1);
        let mut alone = with_records(&disk, 1);
        let written = records(&disk, "t-0");
        alone.take_records(&[record]);
        alone.settle();
        let [name] = &directories(&disk)[..] else {
            panic!("{:?}", directories(&disk));
        };
        assert!(name.ends_with("-delete") && records(&disk, name) == written);
        alone.now.monotonic_us += 60_000_000;
        alone.settle();
        assert_eq!(directories(&disk), [""; 0]);
    }
}

#[test]
fn a_snapshot_without_the_topic_the_partition_or_the_replica_quarantines_the_log() {
    let snapshots: [&[MetadataRecord<'_>]; 3] =
        [&[], &[topic()], &[topic(), partition(&[2], &[2], 2, 1)]];
    for snapshot in snapshots {
        let disk = empty_disk(1);
        let mut alone = with_records(&disk, 4);
        let written = records(&disk, "t-0");
        let mut image = Image::new();
        for record in snapshot {
            image.replay(record).unwrap();
        }
        alone.ask(Ask::Install(Arc::new(Change {
            touched: vec![PARTITION.topic],
            image: Arc::new(image),
            offset: Offset(9),
        })));
        alone.settle();
        assert!(!alone.shard.is_served(PARTITION));
        assert!(quarantined(&disk) == [(Reason::Unassigned, written)]);
    }
}

#[test]
fn a_truncation_below_the_high_watermark_quarantines_exactly_what_it_removes() {
    let partial = (0..8).map(|offset| Cut::From(Offset(offset)));
    for cut in partial.chain([0, 2, 50].map(|offset| Cut::All(Offset(offset)))) {
        let disk = empty_disk(1);
        let mut alone = with_records(&disk, 8);
        let mut written = records(&disk, "t-0");
        truncate(&mut alone, cut);
        drop(alone);
        disk.crash(Crash::PowerLoss);
        let removed = written.split_off(records(&disk, "t-0").len());
        assert!(
            quarantined(&disk) == [(Reason::Truncated, removed)],
            "{cut:?}"
        );
    }
}

#[test]
fn a_truncation_that_is_killed_and_repeated_quarantines_committed_records() {
    for calls in 1.. {
        let disk = empty_disk(1);
        let (mut alone, removed) = committed_follower(&disk);
        disk.die_after(calls);
        begin_truncation(&mut alone);
        alone.settle();
        let was_killed = disk.is_dead();
        drop(alone);
        disk.crash(Crash::Kill);

        let mut alone = restart_follower(&disk, checkpointed_high_watermark(&disk));
        truncate(&mut alone, SECOND_RECORD);
        assert!(
            quarantined(&disk).contains(&(Reason::Truncated, removed)),
            "killed at call {calls}"
        );
        if !was_killed {
            assert!(calls > 10, "only {calls} calls");
            break;
        }
    }
}

fn fail_truncation(alone: &mut Alone) {
    begin_truncation(alone);
    run_until(alone, |alone| pending_load(alone).is_some());
    let position = pending_load(alone).unwrap();
    let (token, _) = alone.out.operations.remove(position);
    let fault = LoadFault::Io(std::io::Error::from_raw_os_error(libc::EMFILE));
    let outcome = Outcome::Done(TaskOutcome::Loaded(Box::new(Err(fault))));
    alone
        .shard
        .handle_completion(alone.now, Completion { token, outcome }, &mut alone.out);
}

#[test]
fn a_truncation_that_fails_and_is_repeated_quarantines_committed_records() {
    let disk = empty_disk(1);
    let (mut alone, removed) = committed_follower(&disk);
    fail_truncation(&mut alone);
    alone.settle();
    assert_eq!(alone.end_here(), 2);

    truncate(&mut alone, SECOND_RECORD);
    assert!(quarantined(&disk) == [(Reason::Truncated, removed)]);
}

#[test]
fn a_truncation_that_keeps_failing_backs_off() {
    let disk = empty_disk(1);
    let (mut alone, _) = committed_follower(&disk);
    let offline_ms = |alone: &mut Alone| {
        fail_truncation(alone);
        let failed_us = alone.now.monotonic_us;
        run_until(alone, |alone| pending_load(alone).is_some());
        let pause_us = alone.now.monotonic_us - failed_us;
        alone.settle();
        pause_us / 1000
    };
    let pauses = [(); 6].map(|()| offline_ms(&mut alone));
    assert_eq!(pauses, [250, 500, 1000, 2000, 4000, 4000]);
    alone.now.monotonic_us += 60_000_000;
    assert_eq!(offline_ms(&mut alone), 250);
}

#[test]
fn the_high_watermark_checkpoint_is_lowered_between_a_truncation_and_the_next_append() {
    for is_full in [false, true] {
        let disk = empty_disk(1);
        let (mut alone, _) = committed_follower(&disk);
        begin_truncation(&mut alone);
        run_until(&mut alone, |alone| pending_load(alone).is_some());
        assert_eq!(checkpointed_high_watermark(&disk), Offset(2));
        alone.fill_disk(is_full);
        run_until(&mut alone, |alone| alone.shard.is_served(PARTITION));
        assert_eq!(checkpointed_high_watermark(&disk), Offset(1));
    }
}

#[test]
fn truncations_without_a_checkpointed_high_watermark_quarantine_what_they_remove() {
    let disk = empty_disk(1);
    drop(with_records(&disk, 2));
    disk.crash(Crash::Kill);
    let mut first = records(&disk, "t-0");
    let second = first.split_off(first.len() / 2);
    let mut alone = restart_follower(&disk, Offset(0));
    truncate(&mut alone, SECOND_RECORD);
    truncate(&mut alone, Cut::From(Offset(0)));
    assert!(quarantined(&disk) == [(Reason::Truncated, second), (Reason::Truncated, first)]);
}

#[test]
fn a_failover_before_the_first_commit_quarantines_nothing() {
    let disk = empty_disk(1);
    let mut alone = Alone::new(disk.clone());
    alone.take_records(&[topic(), partition(&[1, 2], &[1, 2], 1, 0)]);
    alone.settle();
    alone.produce(1);
    alone.settle();
    assert!(!records(&disk, "t-0").is_empty());
    alone.take_records(&[partition(&[1, 2], &[2], 2, 1)]);
    alone.settle();
    truncate(&mut alone, Cut::From(Offset(0)));
    assert!(records(&disk, "t-0").is_empty());
    assert_eq!(directories(&disk), ["t-0"]);
}

#[test]
fn uncommitted_records_are_truncated_without_a_copy() {
    let disk = empty_disk(1);
    let mut alone = with_records(&disk, 2);
    let committed = records(&disk, "t-0").len();
    alone.take_records(&[partition(&[1, 2], &[1, 2], 1, 1)]);
    alone.settle();
    alone.produce(1);
    alone.settle();
    assert!(records(&disk, "t-0").len() > committed);
    alone.take_records(&[partition(&[1, 2], &[2], 2, 2)]);
    alone.settle();
    truncate(&mut alone, Cut::From(Offset(2)));
    assert_eq!(records(&disk, "t-0").len(), committed);
    assert_eq!(directories(&disk), ["t-0"]);
}

#[test]
fn limits_evict_the_oldest_entries_and_never_another_stray() {
    let disk = empty_disk(1);
    let names = [
        "a-0.0123456789abcdef0123456789abcdef-stray",
        "b-0.3000-truncated-stray",
        "c-0.2000-unassigned-stray",
        "d-0.900-unidentified-stray",
    ];
    for name in names {
        let entry = Path::new("/data").join(name);
        disk.create_directory(&entry).unwrap();
        files::note(&*disk, &entry.join("00000000000000000000.log"), &[1; 100]).unwrap();
    }
    let mut sweep = Sweep {
        log_dirs: vec!["/data".into()],
        probes: true,
        ..Sweep::default()
    };
    let leaves = |sweep: &mut Sweep, count: usize| {
        sweep.run(&*disk);
        assert_eq!(directories(&disk), names[..count]);
        assert_eq!(sweep.entries.len(), count - 1);
    };
    leaves(&mut sweep, 4);
    sweep.expired_before = Some(Timestamp(2000));
    leaves(&mut sweep, 3);
    sweep.bytes_max = Some(100);
    leaves(&mut sweep, 2);
    Alone::new(disk.clone()).fill_disk(true);
    leaves(&mut sweep, 1);
    assert_eq!(
        sweep.evictions,
        Evictions {
            age: 1,
            size: 1,
            disk: 1
        }
    );
}

#[test]
fn an_interrupted_eviction_leaves_no_part_of_an_outdated_log_to_be_restored() {
    let entry = Path::new("/data/t-0.1000-outdated-stray");
    let [segment, state] =
        ["00000000000000000000.log", "millstream.outdated"].map(|name| entry.join(name));
    for calls in 1.. {
        let disk = empty_disk(1);
        disk.create_directory(entry).unwrap();
        for file in [&segment, &state] {
            files::write_whole(&*disk, file, b"1 1 0 2\n").unwrap();
        }
        let mut sweep = Sweep {
            log_dirs: vec!["/data".into()],
            expired_before: Some(Timestamp(2000)),
            ..Sweep::default()
        };
        disk.die_after(calls);
        sweep.run(&*disk);
        disk.crash(Crash::Kill);
        assert!(disk.content(&segment).is_ok() || disk.content(&state).is_err());
        if directories(&disk).is_empty() {
            break;
        }
    }
}

#[test]
fn a_failed_append_makes_the_quarantine_give_way() {
    let disk = empty_disk(1);
    let mut alone = with_records(&disk, 2);
    truncate(&mut alone, Cut::From(Offset(1)));
    assert_eq!(quarantined(&disk).len(), 1);
    alone.fill_disk(true);
    alone.produce_value(1, &[0; 100_000]);
    alone.settle();
    assert_eq!(directories(&disk), ["t-0"]);
}

#[test]
fn a_tight_disk_costs_only_old_entries_until_it_is_full() {
    let disk = empty_disk(1);
    let mut alone = with_records(&disk, 2);
    let names = [
        "u-0.0123456789abcdef0123456789abcdef-delete",
        "v-0.1000-unassigned-stray",
        &format!("w-0.{}-truncated-stray", alone.now.wall.0 - 2 * 86_400_000),
    ];
    for name in names {
        let entry = Path::new("/data").join(name);
        disk.create_directory(&entry).unwrap();
        files::note(&*disk, &entry.join("00000000000000000000.log"), &[1; 100]).unwrap();
    }
    truncate(&mut alone, Cut::From(Offset(1)));
    let mut all = directories(&disk);
    assert_eq!(all.len(), 5);

    disk.set_usable(24 << 20);
    alone.settle();
    all.retain(|name| name != names[2]);
    assert_eq!(directories(&disk), all);

    disk.set_usable(4096);
    alone.settle();
    assert_eq!(directories(&disk), ["t-0", names[1]]);
}

#[test]
fn a_failed_append_costs_deleted_logs_but_no_log_that_the_metadata_does_not_know() {
    let disk = empty_disk(1);
    let mut alone = with_records(&disk, 2);
    let names = [
        "u-0.0123456789abcdef0123456789abcdef-delete",
        "v-0.1000-unassigned-stray",
        "w-0.1000-unidentified-stray",
    ];
    for name in names {
        let entry = Path::new("/data").join(name);
        disk.create_directory(&entry).unwrap();
        files::note(&*disk, &entry.join("00000000000000000000.log"), &[1; 100]).unwrap();
    }
    truncate(&mut alone, Cut::From(Offset(1)));
    assert_eq!(directories(&disk).len(), 5);
    alone.fill_disk(true);
    alone.produce_value(1, &[0; 100_000]);
    alone.settle();
    assert_eq!(directories(&disk), ["t-0", names[1], names[2]]);
}

#[test]
fn a_truncation_goes_on_if_its_entry_is_evicted_while_it_is_filled() {
    let disk = empty_disk(1);
    let (mut alone, second) = committed_follower(&disk);
    disk.remove_next_directory();
    truncate(&mut alone, Cut::From(Offset(1)));
    assert_eq!(directories(&disk), ["t-0"]);
    assert_eq!(records(&disk, "t-0").len(), second.len());
}

#[test]
fn a_removed_replica_is_deleted_if_it_cannot_be_renamed() {
    let disk = empty_disk(1);
    let mut alone = with_records(&disk, 2);
    alone.take_records(&[partition(&[2], &[2], 2, 1)]);
    let new_name = |alone: &Alone| {
        alone.out.operations.iter().find_map(|(_, it)| match it {
            Operation::Task(Task::SetAside { renamed, .. }) => Some(renamed.clone()),
            _ => None,
        })
    };
    run_until(&mut alone, |alone| new_name(alone).is_some());
    let obstacle = new_name(&alone).unwrap();
    disk.create_directory(&obstacle).unwrap();
    files::write_whole(&*disk, &obstacle.join("file"), b"").unwrap();
    alone.settle();
    assert!(directories(&disk).is_empty());
}

#[test]
fn an_interrupted_removal_leaves_the_start_of_a_log_with_its_topic_id() {
    let directory = Path::new("/data/t-0");
    for calls in 1.. {
        let disk = empty_disk(1);
        with_records(&disk, 7);
        let written = records(&disk, "t-0");
        disk.die_after(calls);
        let removed = files::remove_directory_with_files(&*disk, directory);
        disk.crash(Crash::Kill);
        if removed.is_ok() {
            break;
        }
        let left = records(&disk, "t-0");
        assert!(written.starts_with(&left));
        assert!(left.is_empty() || files::topic_of(&*disk, directory).unwrap().is_some());
    }
}

#[test]
fn a_truncation_does_not_wait_for_room_for_its_copy() {
    let disk = empty_disk(1);
    let mut alone = with_records(&disk, 2);
    let written = records(&disk, "t-0").len();
    alone.fill_disk(true);
    truncate(&mut alone, Cut::From(Offset(1)));
    assert_eq!(records(&disk, "t-0").len(), written / 2);
    assert_eq!(directories(&disk), ["t-0"]);
}

#[test]
fn a_truncation_removes_nothing_if_its_copy_fails_for_another_reason() {
    let disk = empty_disk(1);
    let (mut alone, _) = committed_follower(&disk);
    let written = records(&disk, "t-0");
    begin_truncation(&mut alone);
    run_until(&mut alone, |alone| pending_load(alone).is_some());
    let mut weather = Weather::calm().disk;
    weather.write_error_at_us = Some(0);
    disk.set_weather(weather);
    alone.finish_operations();
    assert_eq!(disk.errors(), 1);
    assert!(records(&disk, "t-0") == written);
    assert_eq!(directories(&disk), ["t-0"]);
}
