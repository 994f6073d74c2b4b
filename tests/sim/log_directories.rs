//! A shard with two log directories, the second of which is full or fails: the first goes on.

use crate::alone::{Alone, PARTITION, disk, partition, run_until, topic};
use crate::disk::SimDisk;
use crate::weather::{DiskWeather, Weather};
use millstream::batch::scan;
use millstream::io::{Completion, Disk, Operation, Outcome, Token};
use millstream::log::Cut;
use millstream::metadata::versions::DIRECTORIES;
use millstream::shard::{Answer, Ask, DeletePart, Mail, MovePart, ReplicaNews};
use millstream::store::{LoadFault, Task, TaskOutcome, files};
use millstream::types::{Offset, PartitionId, PartitionIndex, Uuid};
use millstream::wire::{
    ConfigRecord, ErrorCode, FeatureLevelRecord, MetadataRecord, PartitionRecord,
    RegisterBrokerRecord,
};
use std::path::Path;
use std::sync::Arc;

const FIRST_ID: Uuid = Uuid([1; 16]);
const SECOND_ID: Uuid = Uuid([2; 16]);
const FIRST_SEGMENT: &str = "/data/t-0/00000000000000000000.log";

/// The partition in the second directory. [`PARTITION`] is in the first.
const IN_SECOND: PartitionId = PartitionId {
    topic: PARTITION.topic,
    index: PartitionIndex(1),
};

fn only_replica(id: PartitionId, directory: Uuid) -> MetadataRecord<'static> {
    MetadataRecord::Partition(PartitionRecord {
        partition_id: id.index.0,
        topic_id: id.topic,
        replicas: vec![1],
        isr: vec![1],
        leader: 1,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![directory],
        ..Default::default()
    })
}

/// Each directory has a partition with two records. Faults of the disk reach only the second.
fn two_directories() -> (Arc<SimDisk>, Alone) {
    let disk = disk();
    disk.create_directory(Path::new("/second")).unwrap();
    disk.confine_faults(Path::new("/second"));
    let log_dirs = [("/data", FIRST_ID), ("/second", SECOND_ID)];
    let mut alone = Alone::with_log_dirs(disk.clone(), &log_dirs);
    alone.take_records(&[
        topic(),
        only_replica(PARTITION, FIRST_ID),
        only_replica(IN_SECOND, SECOND_ID),
    ]);
    alone.settle();
    for id in [PARTITION, IN_SECOND] {
        for offset in 0..2 {
            assert_eq!(produce(&mut alone, id), (ErrorCode::NONE, offset));
        }
    }
    assert!(exists(&disk, "/data/t-0") && exists(&disk, "/second/t-1"));
    (disk, alone)
}

/// The same with a full second directory, where the returned DeleteRecords request waits for its checkpoint.
fn second_is_full() -> (Arc<SimDisk>, Alone, u64) {
    let (disk, mut alone) = two_directories();
    let deletion = delete_first_record(&mut alone, IN_SECOND);
    // Checkpoints begin with the next timeout. The log's own writes end here.
    alone.finish();
    alone.fill_disk(true);
    (disk, alone, deletion)
}

fn exists(disk: &SimDisk, directory: &str) -> bool {
    disk.list(Path::new(directory)).is_ok()
}

/// A directory's checkpoint of log starts, if it has one.
fn log_starts(disk: &SimDisk, log_dir: &str) -> Option<String> {
    let content = disk.content(&Path::new(log_dir).join("starts")).ok()?;
    Some(String::from_utf8(content).unwrap())
}

fn produce(alone: &mut Alone, id: PartitionId) -> (ErrorCode, i64) {
    let ticket = alone.produce_to(id, 1, b"value");
    alone.settle();
    alone.produced(ticket)
}

fn delete_first_record(alone: &mut Alone, partition: PartitionId) -> u64 {
    let part = DeletePart {
        index: 0,
        partition,
        offset: 1,
    };
    alone.ask(Ask::DeleteRecords(vec![part], 0))
}

fn deleted(alone: &mut Alone, ticket: u64) -> Result<Offset, ErrorCode> {
    match alone.answer(ticket) {
        Answer::RecordsDeleted(results) => results[0].1,
        other => panic!("{other:?} is no response to DeleteRecords"),
    }
}

fn begin_move(alone: &mut Alone, partition: PartitionId, log_dir: usize) -> u64 {
    alone.ask(Ask::MoveReplicas(vec![MovePart {
        index: 0,
        partition,
        log_dir,
    }]))
}

/// Runs the shard until it responds to a move.
fn move_response(alone: &mut Alone, ticket: u64) -> ErrorCode {
    run_until(alone, |alone| alone.is_answered(ticket));
    match alone.answer(ticket) {
        Answer::ReplicasMove(results) => results[0].1,
        other => panic!("{other:?} is no response to AlterReplicaLogDirs"),
    }
}

fn future_logs(disk: &SimDisk, log_dir: &str) -> Vec<String> {
    let entries = disk.list(Path::new(log_dir)).unwrap();
    let names = entries.into_iter().map(|entry| entry.name);
    names.filter(|name| name.ends_with("-future")).collect()
}

fn has_future_log(disk: &SimDisk, log_dir: &str) -> bool {
    !future_logs(disk, log_dir).is_empty()
}

fn has_durable_future_log(disk: &SimDisk, log_dir: &str) -> bool {
    let names = disk.durable_names(Path::new(log_dir));
    names.iter().any(|name| name.ends_with("-future"))
}

/// The position of such a task among the pending operations.
fn pending(alone: &Alone, is_wanted: fn(&Task) -> bool) -> Option<usize> {
    let mut operations = alone.out.operations.iter();
    operations.position(|(_, it)| matches!(it, Operation::Task(task) if is_wanted(task)))
}

/// Runs the shard until such a task is about to run, and returns its position.
fn await_task(alone: &mut Alone, is_wanted: fn(&Task) -> bool) -> usize {
    run_until(alone, |alone| pending(alone, is_wanted).is_some());
    pending(alone, is_wanted).unwrap()
}

/// Completes the next such task with ENOSPC instead of running it.
fn fail_task(alone: &mut Alone, is_wanted: fn(&Task) -> bool) {
    let position = await_task(alone, is_wanted);
    let (token, _) = alone.out.operations.remove(position);
    let error = std::io::Error::from_raw_os_error(libc::ENOSPC);
    let outcome = Outcome::Done(TaskOutcome::Finished(Err(error)));
    let completion = Completion { token, outcome };
    alone
        .shard
        .handle_completion(alone.now, completion, &mut alone.out);
}

/// Whether a task that reopens a log, after a move or a truncation, is about to run.
fn is_reopening(alone: &mut Alone) -> bool {
    let reopens = |task: &Task| matches!(task, Task::TakePlace(_) | Task::Load(_));
    pending(alone, reopens).is_some()
}

fn config(name: &'static str, value: &'static str) -> MetadataRecord<'static> {
    MetadataRecord::Config(ConfigRecord {
        resource_type: 2,
        resource_name: "t".into(),
        name: name.into(),
        value: Some(value.into()),
    })
}

/// Begins a move of [`PARTITION`] with six more records, and stops after that many steps. The first makes the directory,
/// and the second copies the records; an unthrottled smaller log is copied only in the last step.
fn copy_large_log(alone: &mut Alone, steps: usize) {
    for _ in 0..6 {
        alone.produce_value(1, &vec![0; 900_000]);
        alone.finish();
    }
    begin_move(alone, PARTITION, 1);
    for _ in 0..steps {
        await_task(alone, |task| matches!(task, Task::CopyLog(_)));
        alone.finish_operations();
    }
}

/// Lets [`PARTITION`] roll with `flush.messages=1`, and holds back the seal of its first segment.
fn roll_without_seal(alone: &mut Alone) -> (Token, Operation<Task>) {
    alone.take_records(&[
        config("flush.messages", "1"),
        config("segment.bytes", "1048576"),
    ]);
    for value in 0..4 {
        alone.finish();
        alone.produce_keyed(PARTITION, 1, Some(b"key"), &vec![value; 300_000]);
    }
    // The released enum has no variant for a seal that syncs the ledger first, and wraps its job.
    let position = await_task(alone, |task| {
        matches!(task, Task::Seal(_)) || format!("{task:?}").contains("job: Seal")
    });
    alone.out.operations.remove(position)
}

/// Makes the topic a compacted one, and fills a segment of [`PARTITION`] with values of one key. The cleaner is then due.
fn make_dirty(alone: &mut Alone) {
    alone.take_records(&[
        config("cleanup.policy", "compact"),
        config("segment.bytes", "1048576"),
    ]);
    for value in 0..4 {
        let ticket = alone.produce_keyed(PARTITION, 1, Some(b"key"), &vec![value; 300_000]);
        alone.finish();
        assert_eq!(alone.produced(ticket).0, ErrorCode::NONE);
    }
    alone.now.monotonic_us += 90_000_000;
}

fn fail_second(alone: &mut Alone) {
    let mail = Mail::LogDirFailed {
        log_dir: 1,
        why: "a test".into(),
    };
    alone.shard.handle_mail(alone.now, mail, &mut alone.out);
}

#[test]
fn a_full_disk_does_not_block_a_truncation_on_another() {
    let (disk, mut alone, _) = second_is_full();
    alone.settle();
    assert!(disk.errors() > 0, "a checkpoint of the full disk fails");
    let cut = Cut::From(Offset(1));
    assert_eq!(alone.shard.truncate(PARTITION, cut, &mut alone.out), Ok(()));
    alone.settle();
    assert_eq!(alone.said_at_cut, ["0\n1\nt 0 1\n"]);
    assert_eq!(produce(&mut alone, PARTITION), (ErrorCode::NONE, 1));
    assert_eq!(log_starts(&disk, "/second"), None);
}

#[test]
fn a_replica_moves_off_a_full_disk() {
    let (disk, mut alone, _) = second_is_full();
    alone.settle();
    assert!(disk.errors() > 0, "a checkpoint of the full disk fails");
    begin_move(&mut alone, IN_SECOND, 0);
    alone.settle();
    assert!(exists(&disk, "/data/t-1") && !exists(&disk, "/second/t-1"));
    assert_eq!(produce(&mut alone, IN_SECOND), (ErrorCode::NONE, 2));
}

#[test]
fn a_move_is_acknowledged_once_it_has_a_directory_even_while_the_cleaner_delays_it() {
    let (disk, mut alone) = two_directories();
    make_dirty(&mut alone);
    let position = await_task(&mut alone, |task| matches!(task, Task::SwapSegments { .. }));
    let _swap = alone.out.operations.remove(position);
    let request = begin_move(&mut alone, PARTITION, 1);
    assert_eq!(move_response(&mut alone, request), ErrorCode::NONE);
    assert!(has_future_log(&disk, "/second"));
}

#[test]
fn the_throttle_of_one_move_does_not_delay_the_response_to_another() {
    for steps in [1, 2] {
        let (disk, mut alone) = two_directories();
        alone.take_records(&[MetadataRecord::Config(ConfigRecord {
            resource_type: 4,
            resource_name: "".into(),
            name: "replica.alter.log.dirs.io.max.bytes.per.second".into(),
            value: Some("1".into()),
        })]);
        copy_large_log(&mut alone, steps);
        alone.shard.handle_timeout(alone.now, &mut alone.out);
        let request = begin_move(&mut alone, IN_SECOND, 0);
        assert_eq!(move_response(&mut alone, request), ErrorCode::NONE);
        assert!(has_future_log(&disk, "/data"));
        assert!(exists(&disk, "/data/t-0"), "the first move is throttled");
    }
}

#[test]
fn a_cancellation_is_acknowledged_once_the_future_log_is_gone() {
    for is_copying in [false, true] {
        let (disk, mut alone) = two_directories();
        copy_large_log(&mut alone, 1);
        if is_copying {
            await_task(&mut alone, |task| matches!(task, Task::CopyLog(_)));
        }
        assert!(has_future_log(&disk, "/second"));
        let request = begin_move(&mut alone, PARTITION, 0);
        assert_eq!(move_response(&mut alone, request), ErrorCode::NONE);
        assert!(!has_future_log(&disk, "/second"));
        alone.settle();
        let left = disk.list(Path::new("/second")).unwrap();
        assert!(left.iter().all(|entry| !entry.name.starts_with("t-0")));
    }
}

#[test]
fn a_cancellation_waits_for_the_removal_of_a_future_log_that_cannot_be_renamed() {
    let (disk, mut alone) = two_directories();
    copy_large_log(&mut alone, 1);
    let name = future_logs(&disk, "/second")[0].replace("-future", "-delete");
    let obstacle = Path::new("/second").join(name);
    disk.create_directory(&obstacle).unwrap();
    files::write_whole(&*disk, &obstacle.join("file"), b"").unwrap();
    let request = begin_move(&mut alone, PARTITION, 0);
    assert_eq!(move_response(&mut alone, request), ErrorCode::NONE);
    assert!(!has_durable_future_log(&disk, "/second"));
}

#[test]
fn a_cancellation_is_refused_if_the_future_log_stays() {
    let (disk, mut alone) = two_directories();
    copy_large_log(&mut alone, 1);
    let request = begin_move(&mut alone, PARTITION, 0);
    fail_task(&mut alone, |task| matches!(task, Task::SetAside { .. }));
    let error = move_response(&mut alone, request);
    assert_eq!(error, ErrorCode::KAFKA_STORAGE_ERROR);
    assert!(has_future_log(&disk, "/second"));

    let retry = begin_move(&mut alone, PARTITION, 0);
    assert_eq!(move_response(&mut alone, retry), ErrorCode::NONE);
    assert!(!has_future_log(&disk, "/second"));
}

#[test]
fn a_cancellation_is_refused_if_its_rename_cannot_be_made_durable() {
    let (disk, mut alone) = two_directories();
    copy_large_log(&mut alone, 1);
    disk.fail_next_sync_of(Path::new("/second"));
    for attempt in 0..2 {
        let request = begin_move(&mut alone, PARTITION, 0);
        let error = move_response(&mut alone, request);
        assert_eq!(error, ErrorCode::KAFKA_STORAGE_ERROR, "attempt {attempt}");
    }
}

/// [`PARTITION`] is in the first of three directories.
fn three_directories() -> (Arc<SimDisk>, Alone) {
    let disk = disk();
    let log_dirs = [
        ("/data", FIRST_ID),
        ("/second", SECOND_ID),
        ("/third", Uuid([3; 16])),
    ];
    for (path, _) in &log_dirs[1..] {
        disk.create_directory(Path::new(path)).unwrap();
    }
    let mut alone = Alone::with_log_dirs(disk.clone(), &log_dirs);
    alone.take_records(&[topic(), only_replica(PARTITION, FIRST_ID)]);
    alone.settle();
    (disk, alone)
}

#[test]
fn a_failed_cancellation_is_retried_while_another_log_directory_is_offline() {
    let (disk, mut alone) = three_directories();
    let request = begin_move(&mut alone, PARTITION, 2);
    assert_eq!(move_response(&mut alone, request), ErrorCode::NONE);
    let request = begin_move(&mut alone, PARTITION, 0);
    fail_task(&mut alone, |task| matches!(task, Task::SetAside { .. }));
    let error = move_response(&mut alone, request);
    assert_eq!(error, ErrorCode::KAFKA_STORAGE_ERROR);
    fail_second(&mut alone);
    let retry = begin_move(&mut alone, PARTITION, 0);
    assert_eq!(move_response(&mut alone, retry), ErrorCode::NONE);
    assert!(!has_future_log(&disk, "/third"));
}

#[test]
fn the_future_log_of_a_failed_move_is_gone_before_the_next_move_is_acknowledged() {
    let (disk, mut alone) = three_directories();
    begin_move(&mut alone, PARTITION, 1);
    run_until(&mut alone, is_reopening);
    let obstacle = Path::new("/second/t-0");
    disk.create_directory(obstacle).unwrap();
    files::write_whole(&*disk, &obstacle.join("file"), b"").unwrap();
    run_until(&mut alone, |alone| alone.shard.is_served(PARTITION));
    let request = begin_move(&mut alone, PARTITION, 2);
    assert_eq!(move_response(&mut alone, request), ErrorCode::NONE);
    assert!(has_durable_future_log(&disk, "/third"));
    assert!(!has_durable_future_log(&disk, "/second"));
}

#[test]
fn no_move_begins_while_any_log_directory_is_offline() {
    let (disk, mut alone) = three_directories();
    fail_second(&mut alone);
    for (log_dir, error) in [(2, ErrorCode::KAFKA_STORAGE_ERROR), (0, ErrorCode::NONE)] {
        let request = begin_move(&mut alone, PARTITION, log_dir);
        assert_eq!(move_response(&mut alone, request), error);
    }
    assert!(!has_future_log(&disk, "/third"));
}

#[test]
fn a_cancellation_that_hangs_delays_no_other_move() {
    let (disk, mut alone) = two_directories();
    copy_large_log(&mut alone, 1);
    let cancellation = begin_move(&mut alone, PARTITION, 0);
    let position = await_task(&mut alone, |task| matches!(task, Task::SetAside { .. }));
    let rename = alone.out.operations.remove(position);
    let redirection = begin_move(&mut alone, PARTITION, 1);

    let other = begin_move(&mut alone, IN_SECOND, 0);
    assert_eq!(move_response(&mut alone, other), ErrorCode::NONE);
    run_until(&mut alone, |_| exists(&disk, "/data/t-1"));
    assert!(!alone.is_answered(cancellation) && !alone.is_answered(redirection));
    assert_eq!(future_logs(&disk, "/second").len(), 1);

    alone.out.operations.push(rename);
    for request in [cancellation, redirection] {
        assert_eq!(move_response(&mut alone, request), ErrorCode::NONE);
    }
    run_until(&mut alone, |_| exists(&disk, "/second/t-0"));
}

#[test]
fn a_destination_that_hangs_delays_no_response_that_needs_no_disk() {
    let (_disk, mut alone) = two_directories();
    let hanging = begin_move(&mut alone, PARTITION, 1);
    let position = await_task(&mut alone, |task| matches!(task, Task::CopyLog(_)));
    let _step = alone.out.operations.remove(position);
    let stays = begin_move(&mut alone, IN_SECOND, 1);
    assert_eq!(move_response(&mut alone, stays), ErrorCode::NONE);
    assert!(!alone.is_answered(hanging));
}

#[test]
fn a_truncation_does_not_hide_that_a_future_log_is_not_durable() {
    let (disk, mut alone) = two_directories();
    let request = begin_move(&mut alone, PARTITION, 1);
    await_task(&mut alone, |task| matches!(task, Task::CopyLog(_)));
    disk.fail_next_sync_of(Path::new("/second"));
    let cut = Cut::From(Offset(1));
    assert_eq!(alone.shard.truncate(PARTITION, cut, &mut alone.out), Ok(()));
    alone.finish_operations();
    alone.deliver();
    assert!(has_future_log(&disk, "/second"));
    let error = move_response(&mut alone, request);
    assert_eq!(error, ErrorCode::KAFKA_STORAGE_ERROR);
}

#[test]
fn a_move_is_refused_if_its_directory_cannot_be_made_durable() {
    let (disk, mut alone) = two_directories();
    disk.fail_next_sync_of(Path::new("/second"));
    let request = begin_move(&mut alone, PARTITION, 1);
    let error = move_response(&mut alone, request);
    assert_eq!(error, ErrorCode::KAFKA_STORAGE_ERROR);
}

#[test]
fn a_move_that_cannot_get_a_directory_is_refused() {
    let fill: fn(&mut Alone) = |alone| alone.fill_disk(true);
    let remove: fn(&mut Alone) = |alone| alone.take_records(&[partition(&[2], &[2], 2, 1)]);
    for (event, error) in [
        (fill, ErrorCode::KAFKA_STORAGE_ERROR),
        (fail_second, ErrorCode::KAFKA_STORAGE_ERROR),
        (remove, ErrorCode::REPLICA_NOT_AVAILABLE),
    ] {
        let (disk, mut alone) = two_directories();
        let request = begin_move(&mut alone, PARTITION, 1);
        event(&mut alone);
        assert_eq!(move_response(&mut alone, request), error);
        alone.settle();
        assert!(!has_future_log(&disk, "/second"));
    }
}

#[test]
fn a_move_keeps_its_copy_if_the_source_fails_after_it_was_renamed() {
    let (disk, mut alone) = two_directories();
    begin_move(&mut alone, IN_SECOND, 0);
    run_until(&mut alone, is_reopening);
    disk.fail_next_sync_of(Path::new("/second"));
    alone.settle();
    assert!(exists(&disk, "/data/t-1"));
    assert_eq!(alone.shard.failed_directories(), [SECOND_ID]);
    assert_eq!(produce(&mut alone, IN_SECOND), (ErrorCode::NONE, 2));
}

#[test]
fn a_replica_comes_back_online_if_its_source_fails_at_the_end_of_a_move() {
    let (_, mut alone) = two_directories();
    begin_move(&mut alone, IN_SECOND, 0);
    run_until(&mut alone, is_reopening);
    fail_second(&mut alone);
    alone.settle();
    assert_eq!(alone.offline, []);
    assert_eq!(produce(&mut alone, IN_SECOND), (ErrorCode::NONE, 2));
}

#[test]
fn a_replica_goes_offline_if_its_destination_fails_at_the_end_of_a_move() {
    let is_closing: fn(&mut Alone) -> bool = |alone| !alone.shard.is_served(PARTITION);
    for moment in [is_closing, is_reopening] {
        let (_, mut alone) = two_directories();
        begin_move(&mut alone, PARTITION, 1);
        run_until(&mut alone, moment);
        // Another move makes the shard look at all of them.
        begin_move(&mut alone, IN_SECOND, 0);
        fail_second(&mut alone);
        alone.shard.handle_timeout(alone.now, &mut alone.out);
        alone.settle();
        assert!(alone.offline.contains(&PARTITION));
        assert!(!alone.shard.is_served(PARTITION));
    }
}

#[test]
fn a_replica_stays_offline_if_its_log_directory_fails_during_a_truncation() {
    let (_, mut alone) = two_directories();
    let cut = Cut::From(Offset(1));
    assert_eq!(alone.shard.truncate(IN_SECOND, cut, &mut alone.out), Ok(()));
    run_until(&mut alone, is_reopening);
    fail_second(&mut alone);
    alone.settle();
    assert_eq!(alone.offline, [IN_SECOND]);
    assert!(!alone.shard.is_served(IN_SECOND));
}

#[test]
fn a_replica_stays_offline_if_its_log_directory_fails_while_it_is_created() {
    let (_, mut alone) = two_directories();
    let new = PartitionId {
        index: PartitionIndex(2),
        ..PARTITION
    };
    alone.take_records(&[only_replica(new, SECOND_ID)]);
    run_until(&mut alone, is_reopening);
    fail_second(&mut alone);
    alone.settle();
    assert!(alone.offline.contains(&new));
    assert!(!alone.shard.is_served(new));
}

#[test]
fn a_replica_that_is_removed_at_the_end_of_its_move_leaves_nothing_even_if_it_cannot_be_reopened() {
    let (disk, mut alone) = two_directories();
    begin_move(&mut alone, PARTITION, 1);
    let position = await_task(&mut alone, |task| matches!(task, Task::TakePlace(_)));
    let (token, operation) = alone.out.operations.remove(position);
    alone.take_records(&[partition(&[2], &[2], 2, 1)]);
    let mut outcome = disk.perform(operation);
    let Outcome::Done(TaskOutcome::Placed(placed)) = &mut outcome else {
        panic!("{outcome:?} does not end a move");
    };
    placed.opened = Err(std::io::Error::from_raw_os_error(libc::EMFILE).into());
    let completion = Completion { token, outcome };
    alone
        .shard
        .handle_completion(alone.now, completion, &mut alone.out);
    alone.settle();
    assert!(!exists(&disk, "/data/t-0") && !exists(&disk, "/second/t-0"));
}

/// Two produces that wait while the log is closed for the last step of its move.
fn parked_produces() -> (Alone, [u64; 2]) {
    let (_, mut alone) = two_directories();
    begin_move(&mut alone, PARTITION, 1);
    run_until(&mut alone, is_reopening);
    let tickets = [alone.produce(1), alone.produce(1)];
    alone.deliver();
    assert!(!tickets.iter().any(|ticket| alone.is_answered(*ticket)));
    (alone, tickets)
}

#[test]
fn parked_batches_are_appended_in_order_after_a_move() {
    let (mut alone, tickets) = parked_produces();
    alone.settle();
    let results = tickets.map(|ticket| alone.produced(ticket));
    assert_eq!(results, [(ErrorCode::NONE, 2), (ErrorCode::NONE, 3)]);
}

#[test]
fn parked_batches_are_rejected_if_their_replica_is_removed_or_fails_or_the_move_hangs() {
    let endings: [fn(&mut Alone); 3] = [
        |alone| alone.take_records(&[partition(&[2], &[2], 2, 1)]),
        fail_second,
        |alone| alone.out.operations.clear(),
    ];
    for ending in endings {
        let (mut alone, tickets) = parked_produces();
        ending(&mut alone);
        alone.finish();
        alone.now.monotonic_us += 1_000_000;
        alone.settle();
        for ticket in tickets {
            assert_eq!(alone.produced(ticket).0, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
    }
}

#[test]
fn a_replica_steps_aside_while_its_switch_hangs_unless_only_it_has_acknowledged_records() {
    let reported_directory = |alone: &mut Alone| {
        let mut news = alone.shard.take_replica_news().into_iter().rev();
        news.find_map(|it| match it {
            ReplicaNews::Lies {
                id: PARTITION,
                directory,
            } => Some(directory),
            _ => None,
        })
    };
    for (leader, has_uncommitted_acks) in [(2, false), (1, false), (1, true)] {
        let (_, mut alone) = two_directories();
        let version = MetadataRecord::FeatureLevel(FeatureLevelRecord {
            name: "metadata.version".into(),
            feature_level: DIRECTORIES,
        });
        let brokers = [1, 2, 3].map(|broker_id| {
            MetadataRecord::RegisterBroker(RegisterBrokerRecord {
                broker_id,
                fenced: false,
                ..Default::default()
            })
        });
        let replicated = partition(&[1, 2, 3], &[1, 2, 3], leader, 1);
        alone.take_records(&[&[version][..], &brokers, &[replicated]].concat());
        alone.finish();
        if has_uncommitted_acks {
            assert_eq!(produce(&mut alone, PARTITION), (ErrorCode::NONE, 2));
        }
        begin_move(&mut alone, PARTITION, 1);
        let position = await_task(&mut alone, |task| matches!(task, Task::TakePlace(_)));
        let hanging = alone.out.operations.remove(position);
        reported_directory(&mut alone);
        alone.settle();
        let expected = (!has_uncommitted_acks).then_some(Uuid(*b"millstream-aside"));
        assert_eq!(reported_directory(&mut alone), expected, "leader {leader}");

        alone.out.operations.push(hanging);
        alone.settle();
        assert_eq!(reported_directory(&mut alone), Some(SECOND_ID));
    }
}

#[test]
fn other_moves_go_on_after_a_replica_was_removed_at_the_end_of_its_move() {
    let (disk, mut alone) = two_directories();
    begin_move(&mut alone, PARTITION, 1);
    begin_move(&mut alone, IN_SECOND, 0);
    run_until(&mut alone, |alone| !alone.shard.is_served(PARTITION));
    alone.take_records(&[partition(&[2], &[2], 2, 1)]);
    alone.settle();
    assert!(exists(&disk, "/data/t-1") && !exists(&disk, "/second/t-1"));
}

#[test]
fn records_deleted_during_a_move_are_deleted_in_the_destination_before_it_takes_over() {
    for rounds in 0.. {
        let (disk, mut alone) = two_directories();
        begin_move(&mut alone, PARTITION, 1);
        let mut round = 0..rounds;
        run_until(&mut alone, |_| round.next().is_none());
        if !alone.shard.is_served(PARTITION) {
            return assert!(rounds > 2);
        }
        let deletion = delete_first_record(&mut alone, PARTITION);
        run_until(&mut alone, is_reopening);
        let starts = log_starts(&disk, "/second");
        assert_eq!(starts.as_deref(), Some("0\n1\nt 0 1\n"), "round {rounds}");
        alone.settle();
        assert_eq!(deleted(&mut alone, deletion), Ok(Offset(1)));
    }
}

/// A shard with two log directories, and one dirty log in each of `directories`. Its cleaner is about to begin.
fn with_dirty_logs(
    defaults: &[(&'static str, &'static str)],
    directories: &[Uuid],
) -> (Arc<SimDisk>, Alone) {
    let disk = disk();
    disk.create_directory(Path::new("/second")).unwrap();
    let log_dirs = [("/data", FIRST_ID), ("/second", SECOND_ID)];
    let mut alone = Alone::with_log_dirs(disk.clone(), &log_dirs);
    let ids = (0..).map(|index| PartitionId::new(PARTITION.topic, index));
    let replicas = ids.zip(directories);
    let mut records = vec![
        topic(),
        config("cleanup.policy", "compact"),
        config("segment.bytes", "1048576"),
    ];
    records.extend(replicas.clone().map(|(id, it)| only_replica(id, *it)));
    records.extend(defaults.iter().map(|&(name, value)| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: 4,
            resource_name: "".into(),
            name: name.into(),
            value: Some(value.into()),
        })
    }));
    alone.take_records(&records);
    alone.finish();
    for (id, value) in replicas.flat_map(|(id, _)| (0..4).map(move |value| (id, value))) {
        alone.produce_keyed(id, 1, Some(b"key"), &vec![value; 300_000]);
        alone.finish();
    }
    alone.now.monotonic_us += 90_000_000;
    (disk, alone)
}

/// Runs the shard for many more rounds than it takes to begin all passes, and returns their steps instead of running them.
fn withhold_steps(alone: &mut Alone) -> Vec<(Token, Operation<Task>)> {
    let (mut steps, mut rounds) = (Vec::new(), 0..20);
    run_until(alone, |alone| {
        while let Some(position) = pending(alone, |task| matches!(task, Task::Compact(_))) {
            steps.push(alone.out.operations.remove(position));
        }
        rounds.next().is_none()
    });
    steps
}

/// How many of the logs in these log directories are compacted.
fn compacted(disk: &SimDisk, log_dirs: &[&str]) -> usize {
    let is_compacted = |(index, log_dir): &(usize, &&str)| {
        let segment = disk.content(Path::new(&format!("{log_dir}/t-{index}/{:020}.log", 0)));
        scan(&segment.unwrap()).count() == 1
    };
    log_dirs.iter().enumerate().filter(is_compacted).count()
}

/// The passes that one active shard runs at once with three dirty logs. All three are compacted in the end.
fn concurrent_passes(threads: Option<&'static str>) -> usize {
    let threads = threads.map(|threads| ("log.cleaner.threads", threads));
    let (disk, mut alone) = with_dirty_logs(threads.as_slice(), &[FIRST_ID; 3]);
    let steps = withhold_steps(&mut alone);
    let passes = steps.len();
    alone.out.operations.extend(steps);
    alone.settle();
    assert_eq!(compacted(&disk, &["/data"; 3]), 3);
    passes
}

#[test]
fn a_pass_on_a_hanging_disk_delays_only_the_logs_of_its_directory() {
    let (disk, mut alone) = with_dirty_logs(&[], &[FIRST_ID, SECOND_ID, FIRST_ID, SECOND_ID]);
    let log_dirs = ["/data", "/second", "/data", "/second"];
    let hanging = withhold_steps(&mut alone);
    assert_eq!(hanging.len(), 1);
    alone.now.monotonic_us += 7_000_000;
    assert!(withhold_steps(&mut alone).is_empty());
    alone.settle();
    assert_eq!(compacted(&disk, &log_dirs), 2);
    alone.out.operations.extend(hanging);
    alone.settle();
    assert_eq!(compacted(&disk, &log_dirs), 4);
}

#[test]
fn a_lone_pass_has_all_of_the_throttle_whatever_the_threads() {
    let seconds = |threads| {
        let settings = [
            ("log.cleaner.threads", threads),
            ("log.cleaner.io.max.bytes.per.second", "100000"),
        ];
        let (disk, mut alone) = with_dirty_logs(&settings, &[FIRST_ID]);
        let is_done = |_: &u32| {
            alone.now.monotonic_us += 1_000_000;
            alone.shard.handle_timeout(alone.now, &mut alone.out);
            alone.finish();
            compacted(&disk, &["/data"]) == 1
        };
        (0..1000).find(is_done).unwrap()
    };
    let (one, eight) = (seconds("1"), seconds("8"));
    assert!(one >= 10 && eight <= one + one / 4, "{one} s and {eight} s");
}

#[test]
fn one_shard_compacts_as_many_logs_at_once_as_the_cleaner_has_threads() {
    let threads = [None, Some("0"), Some("2"), Some("8")];
    assert_eq!(threads.map(concurrent_passes), [1, 1, 2, 3]);
}

#[test]
fn a_move_waits_until_the_cleaner_has_swapped_its_segments() {
    let (disk, mut alone) = two_directories();
    make_dirty(&mut alone);
    let position = await_task(&mut alone, |task| matches!(task, Task::SwapSegments { .. }));
    let swap = alone.out.operations.remove(position);
    begin_move(&mut alone, PARTITION, 1);
    alone.settle();
    assert!(!exists(&disk, "/second/t-0"));
    alone.out.operations.push(swap);
    alone.settle();
    let segment = disk.content(Path::new("/second/t-0/00000000000000000000.log"));
    let offsets: Vec<_> = scan(&segment.unwrap())
        .map(|(_, header)| header.base_offset)
        .collect();
    assert_eq!(offsets, [Offset(4)]);
}

#[test]
fn a_move_begins_again_after_a_truncation_that_took_its_replica_offline() {
    let (disk, mut alone) = two_directories();
    copy_large_log(&mut alone, 2);
    let cut = Cut::From(Offset(1));
    assert_eq!(alone.shard.truncate(PARTITION, cut, &mut alone.out), Ok(()));
    let position = await_task(&mut alone, |task| matches!(task, Task::Load(_)));
    // The task fails after it has truncated the segment.
    let (token, load) = alone.out.operations.remove(position);
    disk.perform(load);
    let fault = LoadFault::Io(std::io::Error::from_raw_os_error(libc::EMFILE));
    let outcome = Outcome::Done(TaskOutcome::Loaded(Box::new(Err(fault))));
    alone
        .shard
        .handle_completion(alone.now, Completion { token, outcome }, &mut alone.out);
    alone.settle();
    assert!(exists(&disk, "/second/t-0"));
    assert_eq!(produce(&mut alone, PARTITION), (ErrorCode::NONE, 1));
}

#[test]
fn a_move_begins_again_after_a_truncation_during_a_copy_step() {
    for is_reopened in [false, true] {
        let (disk, mut alone) = two_directories();
        copy_large_log(&mut alone, 1);
        let position = await_task(&mut alone, |task| matches!(task, Task::CopyLog(_)));
        let step = alone.out.operations.remove(position);
        let cut = Cut::From(Offset(1));
        assert_eq!(alone.shard.truncate(PARTITION, cut, &mut alone.out), Ok(()));
        let position = await_task(&mut alone, |task| matches!(task, Task::Load(_)));
        let load = alone.out.operations.remove(position);
        let mut completions = [load, step].map(|(token, task)| Completion {
            token,
            outcome: disk.perform(task),
        });
        if !is_reopened {
            completions.reverse();
        }
        for completion in completions {
            let out = &mut alone.out;
            alone.shard.handle_completion(alone.now, completion, out);
        }
        alone.settle();
        assert!(exists(&disk, "/second/t-0") && !exists(&disk, "/data/t-0"));
        assert_eq!(produce(&mut alone, PARTITION), (ErrorCode::NONE, 1));
    }
}

#[test]
fn a_move_copies_the_indexes_of_a_flushed_segment_only_after_its_seal() {
    let (disk, mut alone) = two_directories();
    // This move closes the log, which leaves an index of its first records.
    begin_move(&mut alone, PARTITION, 1);
    alone.settle();
    let seal = roll_without_seal(&mut alone);
    begin_move(&mut alone, PARTITION, 0);
    alone.settle();
    alone.out.operations.push(seal);
    alone.settle();
    let index = disk.content(Path::new("/data/t-0/00000000000000000000.index"));
    assert!(!index.unwrap().is_empty());
}

#[test]
fn a_move_keeps_the_repair_of_a_segment_that_it_had_already_copied() {
    let (disk, mut alone) = two_directories();
    let seal = roll_without_seal(&mut alone);
    alone.out.operations.push(seal);
    alone.settle();
    let index = Path::new("/data/t-0/00000000000000000000.index");
    let intact = disk.content(index).unwrap();
    let mut corrupt = intact.clone();
    // The first entry names offset 0, so a look-up would skip records.
    corrupt[3] = 0;
    files::write_whole(&*disk, index, &corrupt).unwrap();

    copy_large_log(&mut alone, 1);
    let position = await_task(&mut alone, |task| matches!(task, Task::CopyLog(_)));
    let (token, step) = alone.out.operations.remove(position);
    let outcome = disk.perform(step);
    let future_log = Path::new("/second").join(&future_logs(&disk, "/second")[0]);
    let copy = future_log.join(index.file_name().unwrap());
    assert_eq!(disk.content(&copy).unwrap(), corrupt);

    // The scrubber rebuilds the index before the shard learns that the step has ended.
    alone.now.monotonic_us += 600_000_000;
    run_until(&mut alone, |_| disk.content(index).unwrap() == intact);
    let completion = Completion { token, outcome };
    alone
        .shard
        .handle_completion(alone.now, completion, &mut alone.out);
    alone.settle();
    let moved = disk.content(Path::new("/second/t-0/00000000000000000000.index"));
    assert_eq!(moved.unwrap(), intact);
}

#[test]
fn the_cleaner_waits_for_the_seal_of_a_flushed_segment() {
    let (disk, mut alone) = two_directories();
    let bytes = || disk.content(Path::new(FIRST_SEGMENT)).unwrap().len();
    let seal = roll_without_seal(&mut alone);
    alone.take_records(&[config("cleanup.policy", "compact")]);
    alone.now.monotonic_us += 90_000_000;
    alone.settle();
    assert!(bytes() > 900_000);
    alone.out.operations.push(seal);
    alone.now.monotonic_us += 15_000_000;
    alone.settle();
    assert!(bytes() < 400_000);
}

#[test]
fn a_move_whose_copy_is_deleted_ends_and_keeps_its_source() {
    for (steps, is_directory_deleted) in [(1, true), (2, true), (2, false)] {
        let (disk, mut alone) = two_directories();
        copy_large_log(&mut alone, steps);
        let mut names = disk.list(Path::new("/second")).unwrap().into_iter();
        let copy = names.find(|it| it.name.ends_with("-future")).unwrap();
        let copy = Path::new("/second").join(copy.name);
        match is_directory_deleted {
            true => files::remove_directory_with_files(&*disk, &copy).unwrap(),
            false => files::remove_segments(&*disk, &copy, &[Offset(0)]).unwrap(),
        }
        begin_move(&mut alone, IN_SECOND, 0);
        alone.settle();
        assert!(exists(&disk, "/data/t-0") && exists(&disk, "/data/t-1"));
        assert_eq!(produce(&mut alone, PARTITION), (ErrorCode::NONE, 8));
    }
}

/// Overwrites the second of a segment's two batches.
fn corrupt(disk: &SimDisk, segment: &str) {
    let mut batches = disk.content(Path::new(segment)).unwrap();
    let second = batches.len() / 2;
    batches[second..].fill(0xff);
    files::write_whole(disk, Path::new(segment), &batches).unwrap();
}

#[test]
fn an_in_sync_replica_that_is_shorter_after_its_move_stays_offline() {
    for does_source_fail in [false, true] {
        let (disk, mut alone) = two_directories();
        corrupt(&disk, "/second/t-1/00000000000000000000.log");
        begin_move(&mut alone, IN_SECOND, 0);
        run_until(&mut alone, is_reopening);
        if does_source_fail {
            fail_second(&mut alone);
        }
        alone.settle();
        assert_eq!(alone.offline, [IN_SECOND]);
        assert!(!alone.shard.is_served(IN_SECOND));
    }
}

#[test]
fn a_replica_outside_the_isr_that_is_shorter_after_its_move_goes_on() {
    let (disk, mut alone) = two_directories();
    alone.take_records(&[partition(&[1, 2], &[2], 2, 1)]);
    corrupt(&disk, FIRST_SEGMENT);
    begin_move(&mut alone, PARTITION, 1);
    alone.settle();
    assert!(exists(&disk, "/second/t-0"));
    assert_eq!(alone.end_here(), 1);
}

#[test]
fn the_cleaner_goes_on_after_a_replica_was_removed_and_added_during_its_pass() {
    let (_, mut alone) = two_directories();
    let compacts = |task: &Task| matches!(task, Task::Compact(_));
    make_dirty(&mut alone);
    await_task(&mut alone, compacts);
    alone.finish_operations();
    for (broker, epoch) in [(2, 1), (1, 2)] {
        alone.take_records(&[partition(&[broker], &[broker], broker, epoch)]);
        alone.finish();
    }
    make_dirty(&mut alone);
    await_task(&mut alone, compacts);
}

#[test]
fn a_checkpoint_without_space_is_retried_and_delays_no_other_directory() {
    let (disk, mut alone, waiting) = second_is_full();
    let other = delete_first_record(&mut alone, PARTITION);
    alone.settle();
    assert_eq!(deleted(&mut alone, other), Ok(Offset(1)));
    assert_eq!(log_starts(&disk, "/data").unwrap(), "0\n1\nt 0 1\n");
    assert!(alone.shard.failed_directories().is_empty());
    assert!(!alone.is_answered(waiting));
    assert_eq!(log_starts(&disk, "/second"), None);

    alone.fill_disk(false);
    alone.settle();
    assert_eq!(deleted(&mut alone, waiting), Ok(Offset(1)));
    assert_eq!(log_starts(&disk, "/second").unwrap(), "0\n1\nt 1 1\n");
    assert_eq!(produce(&mut alone, IN_SECOND), (ErrorCode::NONE, 2));
}

#[test]
fn an_io_error_in_a_checkpoint_fails_only_its_log_directory() {
    let failed_write = DiskWeather {
        write_error_at_us: Some(0),
        ..Weather::calm().disk
    };
    let failed_sync = DiskWeather {
        sync_error_at_us: Some(0),
        ..Weather::calm().disk
    };
    for weather in [failed_write, failed_sync] {
        let (disk, mut alone) = two_directories();
        let failing = delete_first_record(&mut alone, IN_SECOND);
        let other = delete_first_record(&mut alone, PARTITION);
        // Checkpoints begin with the next timeout. The logs' own writes end here, before the error.
        alone.finish();
        disk.set_weather(weather);
        alone.settle();

        let offline = ErrorCode::KAFKA_STORAGE_ERROR;
        assert_eq!(alone.shard.failed_directories(), [SECOND_ID]);
        assert_eq!(deleted(&mut alone, failing), Err(offline));
        assert_eq!(produce(&mut alone, IN_SECOND).0, offline);
        // The disk fails only once, so a retry would have written the file.
        assert_eq!(log_starts(&disk, "/second"), None);

        assert_eq!(alone.shard.failure(), None);
        assert_eq!(deleted(&mut alone, other), Ok(Offset(1)));
        assert_eq!(produce(&mut alone, PARTITION), (ErrorCode::NONE, 2));
    }
}

#[test]
fn one_of_several_brokers_stops_if_it_cannot_report_a_failed_log_directory() {
    for (feature_level, brokers, stops) in [
        (DIRECTORIES - 1, 2, true),
        (DIRECTORIES - 1, 1, false),
        (DIRECTORIES, 2, false),
    ] {
        let (disk, mut alone) = two_directories();
        let mut records = vec![MetadataRecord::FeatureLevel(FeatureLevelRecord {
            name: "metadata.version".into(),
            feature_level,
        })];
        records.extend((1..=brokers).map(|broker_id| {
            MetadataRecord::RegisterBroker(RegisterBrokerRecord {
                broker_id,
                fenced: false,
                ..Default::default()
            })
        }));
        alone.take_records(&records);
        alone.settle();
        disk.set_weather(DiskWeather {
            write_error_at_us: Some(0),
            ..Weather::calm().disk
        });
        produce(&mut alone, IN_SECOND);
        assert_eq!(alone.shard.failed_directories(), [SECOND_ID]);
        assert_eq!(
            alone.shard.failure().is_some(),
            stops,
            "{brokers} brokers at metadata.version {feature_level}"
        );
    }
}
