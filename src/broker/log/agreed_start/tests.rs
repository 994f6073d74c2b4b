//! Which moves of a log's start are announced, and what survives a restart.

use super::*;
use crate::log::LogConfig;
use crate::log::tests::timeless_config;
use crate::types::{LeaderEpoch, Timestamp};

const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);
/// Broker 2 runs, and broker 3 does not.
const SOURCES: [(NodeId, bool); 2] = [(TWO, true), (THREE, false)];

fn epochs() -> Epochs {
    Epochs::parse("0\n3\n1 0\n2 40\n5 70\n").unwrap()
}

/// An empty log at that offset, in epoch 5.
fn log_at(start: i64) -> Log {
    let config = LogConfig {
        index_interval_bytes: 100,
        index_bytes_max: 1000,
        recent_batches: 1,
        index_cache_bytes: 0,
        ..timeless_config(1000)
    };
    let mut log = Log::empty(config, Offset(start), Timestamp(0));
    log.lead(LeaderEpoch(5));
    log
}

/// A replica in that role whose log start has moved from 10 to 100.
fn moved(role: ReplicaRole, cause: StartCause) -> AgreedStart {
    let mut start = AgreedStart::trusting(Offset(10));
    start.set_role(role);
    start.start_moved(Offset(100), &epochs(), cause);
    start
}

fn elected(cause: StartCause) -> AgreedStart {
    let mut start = moved(ReplicaRole::Follower, cause);
    start.set_role(ReplicaRole::Leader);
    start
}

#[test]
fn only_a_leaders_retention_and_a_sole_replica_decide_alone() {
    for (role, cause, agreed) in [
        (ReplicaRole::Leader, StartCause::Retention, 100),
        (ReplicaRole::Leader, StartCause::TieringEnded, 10),
        (ReplicaRole::Follower, StartCause::Retention, 10),
        (ReplicaRole::Follower, StartCause::TieringEnded, 10),
        (ReplicaRole::Sole, StartCause::TieringEnded, 100),
    ] {
        assert_eq!(
            moved(role, cause).offset(),
            Offset(agreed),
            "{role:?} {cause:?}"
        );
    }
}

#[test]
fn leader_waits_for_a_stopped_replica_but_other_followers_do_not() {
    let mut start = elected(StartCause::TieringEnded);
    assert_eq!(start.review(0, &SOURCES), SOURCES);
    assert!(start.is_asking_running_replicas());
    start.note_answer(TWO, NoSource::Deleted);
    assert_eq!(start.review(1, &SOURCES), [(THREE, false)]);
    assert!(!start.is_asking_running_replicas());
    assert_eq!(start.offset(), Offset(10));
    assert!(start.holds_follower(THREE, Offset(0)..Offset(50)));
    assert!(!start.holds_follower(THREE, Offset(0)..Offset(10)));
    assert!(!start.holds_follower(TWO, Offset(0)..Offset(50)));
    start.note_answer(THREE, NoSource::Lacks);
    assert_eq!(start.review(2, &SOURCES), []);
    assert_eq!((start.offset(), start.in_doubt()), (Offset(100), None));
}

#[test]
fn silence_releases_followers_and_a_refusal_confirms_nothing() {
    let mut start = elected(StartCause::Unknown);
    start.review(5, &SOURCES);
    start.review(5 + HOLD_US_MAX, &SOURCES);
    assert!(!start.is_asking_running_replicas());
    start.note_answer(TWO, NoSource::Refuses);
    start.note_answer(THREE, NoSource::Deleted);
    assert_eq!(start.review(6 + HOLD_US_MAX, &SOURCES), []);
    assert_eq!(start.offset(), Offset(10));
}

#[test]
fn readers_wait_for_a_stopped_replica_until_it_is_removed() {
    let mut start = elected(StartCause::TieringEnded);
    let offsets = Offset(10)..Offset(100);
    assert_eq!(start.awaited(), None);
    start.note_answer(TWO, NoSource::Lacks);
    for time_us in [0, u64::MAX] {
        start.review(time_us, &SOURCES);
        assert!(start.holds_read(Offset(10)));
        assert!(!start.holds_read(Offset(100)));
        assert_eq!(start.held_for_readers(), Some(offsets.clone()));
        assert_eq!(start.awaited(), Some((offsets.clone(), &[THREE][..])));
    }
    start.review(u64::MAX, &SOURCES[..1]);
    assert_eq!(start.held_for_readers(), None);
}

#[test]
fn nobody_waits_for_a_stopped_replica_at_expired_records_even_after_a_restart() {
    let log = log_at(100);
    for (cause, is_held) in [
        (StartCause::Retention, false),
        (StartCause::TieringEnded, true),
    ] {
        let file = moved(ReplicaRole::Follower, cause).begin_write(&log);
        let mut start = AgreedStart::load(&file.unwrap(), None, &log).unwrap();
        assert_eq!(start.unexpired_in_doubt().is_some(), is_held);
        start.set_role(ReplicaRole::Leader);
        start.review(0, &SOURCES[1..]);
        assert_eq!(start.held_for_readers().is_some(), is_held);
    }
}

#[test]
fn the_end_of_tiering_is_confirmed_only_by_all_replicas_that_were_assigned_then() {
    for (assigned, is_confirmed) in [
        (Some(vec![TWO]), true),
        (Some(vec![TWO, THREE]), false),
        (None, false),
    ] {
        let mut start = moved(ReplicaRole::Follower, StartCause::TieringEnded);
        if let Some(assigned) = assigned {
            start.expect_answers(assigned);
        }
        start.set_role(ReplicaRole::Leader);
        start.note_answer(TWO, NoSource::Lacks);
        let mut sole = start.clone();
        sole.set_role(ReplicaRole::Sole);
        start.review(0, &SOURCES[..1]);
        for start in [start, sole] {
            assert_eq!(start.offset(), Offset(100));
            assert_eq!(start.unconfirmed().is_empty(), is_confirmed);
        }
    }
}

#[test]
fn a_followers_retention_needs_one_witness() {
    for (answer, agreed) in [
        (NoSource::Expired, 100),
        (NoSource::Deleted, 100),
        (NoSource::Lacks, 10),
    ] {
        let mut start = elected(StartCause::Retention);
        start.note_answer(TWO, answer);
        start.review(0, &SOURCES);
        assert_eq!(start.offset(), Offset(agreed), "{answer:?}");
    }
}

#[test]
fn unmarked_deletion_survives_a_restart_unless_the_crash_has_undone_it() {
    let mut start = AgreedStart::trusting(Offset(100));
    start.await_mark(Offset(100), LeaderEpoch(4));
    assert_eq!(start.await_mark(Offset(50), LeaderEpoch(5)), Offset(100));
    let file = start.begin_write(&log_at(100)).unwrap();
    let loaded = |file: &[u8], log_start| {
        let start = AgreedStart::load(file, None, &log_at(log_start));
        start.unwrap().unmarked_deletion()
    };
    assert_eq!(loaded(&file, 100), Some((Offset(100), LeaderEpoch(5))));
    assert_eq!(loaded(&file, 99), None);
    start.mark_written();
    assert_eq!(loaded(&start.begin_write(&log_at(100)).unwrap(), 100), None);
}

#[test]
fn doubt_and_its_epochs_survive_a_restart_unless_the_file_is_damaged() {
    let log = log_at(100);
    let file = moved(ReplicaRole::Follower, StartCause::TieringEnded)
        .begin_write(&log)
        .unwrap();
    let loaded = AgreedStart::load(&file, Some(log.epochs().clone()), &log).unwrap();
    assert_eq!(loaded.in_doubt(), Some(Offset(10)..Offset(100)));
    assert_eq!(loaded.history(&log).text(), "0\n3\n1 10\n2 40\n5 70\n");
    for bit in 0..8 * file.len() {
        let mut damaged = file.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(
            AgreedStart::load(&damaged, None, &log).is_none(),
            "bit {bit}"
        );
    }
}

#[test]
fn a_log_that_is_found_shorter_takes_its_history_from_a_current_checkpoint() {
    let mut start = AgreedStart::trusting(Offset(10));
    start.set_role(ReplicaRole::Follower);
    let (file, log) = (start.begin_write(&log_at(10)).unwrap(), log_at(100));
    let first_epoch = |checkpoint| {
        let loaded = AgreedStart::load(&file, Some(checkpoint), &log).unwrap();
        assert_eq!(loaded.in_doubt(), Some(Offset(10)..Offset(100)));
        loaded.history(&log).epoch_of(Offset(10))
    };
    assert_eq!(first_epoch(epochs()), Some(LeaderEpoch(1)));
    assert_eq!(first_epoch(Epochs::parse("0\n1\n1 0\n").unwrap()), None);
}

#[test]
fn a_deletion_is_durable_once_no_older_file_can_return() {
    let mut start = moved(ReplicaRole::Follower, StartCause::Retention);
    let log = log_at(100);
    start.begin_write(&log).unwrap();
    start.agree(Offset(100));
    start.write_succeeded(Offset(10));
    start.begin_write(&log).unwrap();
    start.write_failed(false);
    assert_eq!(start.lagging_offset(), Some(Offset(10)));
    start.begin_write(&log).unwrap();
    start.write_failed(true);
    assert_eq!(start.lagging_offset(), None);
}
