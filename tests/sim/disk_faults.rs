//! A replica on a disk that is full, fails a read, or has lost the end of a log.

use crate::alone::{Alone, PARTITION, disk, partition, topic};
use crate::disk::SimDisk;
use millstream::batch::Builder;
use millstream::io::{Completion, Operation, Outcome};
use millstream::log::{Cut, Isolation};
use millstream::shard::{
    Answer, Ask, DeletePart, FoundDirectory, Mail, RECOVERY_POINTS, ReadPart, Replicas,
};
use millstream::store::Remembered;
use millstream::types::{Few, LeaderEpoch, Offset, Timestamp};
use millstream::wire::{ConfigRecord, ErrorCode};
use std::path::Path;
use std::sync::Arc;

/// Starts on a disk that has the partition, with what its checkpoints say.
pub fn restart(disk: Arc<SimDisk>, remembered: Remembered) -> Alone {
    let mut alone = Alone::new(disk);
    let found = FoundDirectory {
        topic: "t".into(),
        log_dir: 0,
        remembered,
        is_unidentified: false,
    };
    alone.shard.remember(PARTITION, found);
    alone
}

fn follow(alone: &mut Alone) {
    alone.take_records(&[topic(), partition(&[2, 1], &[2, 1], 2, 0)]);
    alone.settle();
}

/// A follower with 100 records, enough for index entries.
fn follower(disk: Arc<SimDisk>) -> Alone {
    let mut alone = Alone::new(disk);
    follow(&mut alone);
    let batches = (0..100).flat_map(|offset| {
        let mut builder = Builder::new(Offset(offset), LeaderEpoch(0));
        builder.push(
            Timestamp(1_700_000_000_000 + offset),
            None,
            Some(&[7; 5000]),
            &[],
        );
        builder.finish()
    });
    alone.follow(batches.collect());
    alone
}

fn truncate(alone: &mut Alone, end: i64) {
    let begun = alone
        .shard
        .truncate(PARTITION, Cut::From(Offset(end)), &mut alone.out);
    assert_eq!(begun, Ok(()));
    alone.settle();
    assert!(alone.shard.is_served(PARTITION));
    assert_eq!(alone.end_here(), end);
}

#[test]
fn a_truncation_needs_no_free_space() {
    let mut alone = follower(disk());
    truncate(&mut alone, 90);
    alone.fill_disk(true);
    truncate(&mut alone, 80);
    assert_eq!(alone.said_at_cut, ["0\n1\nt 0 90\n", "0\n1\nt 0 80\n"]);
}

fn configure(alone: &mut Alone, name: &'static str, value: &'static str) {
    let setting = ConfigRecord {
        resource_type: 2,
        resource_name: "t".into(),
        name: name.into(),
        value: Some(value.into()),
    };
    alone.take_records(&[setting.into()]);
    alone.settle();
}

#[test]
fn retention_goes_on_while_a_truncation_waits_for_space() {
    let disk = disk();
    let has_first_segment = || {
        let segment = Path::new("/data/t-0/00000000000000000000.log");
        disk.content(segment).is_ok()
    };
    let mut alone = Alone::new(disk.clone());
    alone.install();
    configure(&mut alone, "segment.bytes", "1048576");
    // Four committed records in two segments, and one that the next leader does not have.
    for _ in 0..4 {
        alone.produce_value(1, &vec![7; 300_000]);
        alone.settle();
    }
    alone.take_records(&[partition(&[1, 2], &[1, 2], 1, 1)]);
    alone.settle();
    alone.produce(1);
    alone.settle();
    alone.take_records(&[partition(&[1, 2], &[2], 2, 2)]);
    alone.settle();

    // The recovery point has to be lowered, and there is no older file whose blocks could be reused.
    let checkpoint = Path::new("/data").join(RECOVERY_POINTS);
    assert!(disk.content(&checkpoint).is_err());
    #[allow(deprecated, reason = "its successor is private to the broker")]
    let entry = Mail::Durable {
        log_dir: 0,
        topic: "t".into(),
        partition: PARTITION,
        recovery_point: Offset(5),
    };
    alone.shard.handle_mail(alone.now, entry, &mut alone.out);
    alone.fill_disk(true);
    let cut = Cut::From(Offset(4));
    assert_eq!(alone.shard.truncate(PARTITION, cut, &mut alone.out), Ok(()));
    alone.settle();
    assert!(has_first_segment());

    configure(&mut alone, "retention.bytes", "1");
    alone.now.monotonic_us += 300_000_000;
    alone.settle();
    assert!(!has_first_segment());
    assert!(!alone.shard.is_served(PARTITION));
    alone.fill_disk(false);
    alone.settle();
    assert!(alone.shard.is_served(PARTITION));
    assert_eq!(alone.said_at_cut, ["0\n1\nt 0 4\n"]);
}

#[test]
fn a_follower_recovers_its_log_on_a_full_disk() {
    let disk = disk();
    drop(follower(disk.clone()));
    let mut alone = restart(disk, Remembered::default());
    alone.fill_disk(true);
    follow(&mut alone);
    assert!(alone.shard.is_served(PARTITION));
    assert_eq!(alone.end_here(), 100);
}

#[test]
fn delete_records_waits_for_its_checkpoint_whatever_its_timeout() {
    let disk = disk();
    let mut alone = Alone::new(disk.clone());
    alone.install();
    alone.produce(1);
    alone.produce(1);
    alone.settle();
    let part = DeletePart {
        index: 0,
        partition: PARTITION,
        offset: 1,
    };
    let ticket = alone.ask(Ask::DeleteRecords(vec![part], 0));
    alone.deliver();
    assert!(!alone.is_answered(ticket));
    alone.settle();
    assert_eq!(
        disk.content(Path::new("/data/starts")).unwrap(),
        b"0\n1\nt 0 1\n"
    );
    let response = alone.answer(ticket);
    assert!(
        matches!(&response, Answer::RecordsDeleted(results) if results[0].1 == Ok(Offset(1))),
        "{response:?}"
    );
}

#[test]
fn appends_wait_until_checkpoints_beyond_the_log_end_are_lowered() {
    let disk = disk();
    drop(follower(disk.clone()));
    let recovery_point = Offset(200);
    let mut alone = restart(
        disk.clone(),
        Remembered {
            recovery_point,
            ..Remembered::default()
        },
    );
    // An only replica would skip the missing offsets instead.
    alone.take_records(&[topic(), partition(&[1, 2], &[1], 1, 1)]);
    #[allow(deprecated, reason = "its successor is private to the broker")]
    let entry = Mail::Durable {
        log_dir: 0,
        topic: "t".into(),
        partition: PARTITION,
        recovery_point,
    };
    alone.shard.handle_mail(alone.now, entry, &mut alone.out);
    alone.finish();
    let ticket = alone.produce(1);
    alone.finish();
    alone.deliver();
    assert!(!alone.is_answered(ticket));
    alone.settle();
    assert_eq!(alone.produced(ticket), (ErrorCode::NONE, 100));
    let written = disk.content(&Path::new("/data").join(RECOVERY_POINTS));
    assert_eq!(written.unwrap(), b"0\n1\nt 0 100\n");
}

/// Fails the first read of a fetch: with `errno` on the partition's shard, else on the connection's. Returns whether the
/// directory is offline then.
fn fails_directory(errno: Option<i32>) -> bool {
    let disk = disk();
    drop(follower(disk.clone()));
    let mut alone = restart(disk, Remembered::default());
    alone.install();
    let part = ReadPart {
        index: 0,
        partition: PARTITION,
        offset: Offset(50),
        bytes_max: 1,
        epoch: LeaderEpoch::UNKNOWN,
    };
    alone.ask(Ask::Read {
        parts: Few::from_buf([part]),
        isolation: Isolation::ReadUncommitted,
        replicas: Replicas::Leader,
    });
    let Some((token, Operation::Read { file, buffer, .. })) = alone.out.operations.pop() else {
        panic!("the fetch reads no batch header");
    };
    if let Some(errno) = errno {
        let result = Err(std::io::Error::from_raw_os_error(errno));
        let outcome = Outcome::Read { buffer, result };
        alone
            .shard
            .handle_completion(alone.now, Completion { token, outcome }, &mut alone.out);
    } else {
        let mail = Mail::Unreadable {
            file,
            why: "EIO".into(),
        };
        alone.shard.handle_mail(alone.now, mail, &mut alone.out);
    }
    alone.deliver();
    !alone.shard.failed_directories().is_empty()
}

#[test]
fn an_io_error_in_a_read_fails_the_log_directory() {
    assert!(fails_directory(Some(libc::EIO)));
    assert!(fails_directory(None));
    assert!(!fails_directory(Some(libc::ENOMEM)));
}

#[test]
fn a_replica_leads_in_an_epoch_that_it_first_saw_without_a_leader() {
    let mut alone = Alone::new(disk());
    alone.install();
    // The image hides this broker's leadership until it knows that the log is back online.
    for leader in [-1, 1] {
        alone.take_records(&[partition(&[1], &[1], leader, 5)]);
        alone.settle();
    }
    let ticket = alone.produce(1);
    alone.settle();
    assert_eq!(alone.produced(ticket), (ErrorCode::NONE, 0));
}
