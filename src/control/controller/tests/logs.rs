//! Elections by logs, and replicas that step aside.

use super::*;
use crate::controller::log_election::{LogElections, Timeout};
use crate::controller::{ElectionKind, partition_of};
use crate::metadata::{BrokerEvent, LOG_REPORTS, STEP_ASIDE_DIRECTORY};
use crate::types::PartitionId;
use crate::wire::{AssignReplicasToDirsRequest, PartitionChangeRecord};
use millstream_formats::internal::ReplicaLog;

const TIMEOUT_MS: u64 = 300_000;

impl World {
    /// Three brokers that report their logs, and a partition on them with `min.insync.replicas=2`.
    fn reporting() -> World {
        let mut world = World::empty();
        for id in 1..=3 {
            world.restart(id, 0);
        }
        world.configure("min.insync.replicas", "2");
        world.create("t", &[&[1, 2, 3]]);
        // Leader epoch 1.
        let topic_id = world.image.topic("t").unwrap().id;
        let record = PartitionChangeRecord {
            topic_id,
            partition_id: 0,
            leader: 1,
            ..Default::default()
        };
        world
            .image
            .replay(&MetadataRecord::PartitionChange(record))
            .unwrap();
        world
    }

    /// After an unclean shutdown.
    fn restart(&mut self, id: i32, run: u8) {
        self.sessions.end(NodeId(id));
        let mut asked = registration(id, run);
        asked.broker.features.push((LOG_REPORTS.into(), 0, 0));
        self.register(&asked).unwrap();
        self.beat(id, |_| {}).unwrap();
    }

    /// Returns the leader after a report of the last epoch, the log end offset and the high watermark.
    fn report(
        &mut self,
        elections: &mut LogElections,
        id: i32,
        (last_epoch, log_end, committed_end): (i32, i64, i64),
    ) -> i32 {
        let log = ReplicaLog {
            last_epoch,
            log_end,
            committed_end,
            ..Default::default()
        };
        self.report_log(elections, id, log, true)
    }

    fn report_log(
        &mut self,
        elections: &mut LogElections,
        id: i32,
        log: ReplicaLog,
        accepts_loss: bool,
    ) -> i32 {
        let log = ReplicaLog {
            topic_id: self.image.topic("t").unwrap().id,
            leader_epoch: self.partition().leader_epoch.0,
            ..log
        };
        elections.add(
            &self.image,
            NodeId(id),
            self.epoch(id),
            std::slice::from_ref(&log),
        );
        let record = elections.elect(
            &self.image,
            partition_of(&log),
            self.now,
            Timeout {
                ms: TIMEOUT_MS,
                accepts_loss,
            },
        );
        self.apply(Decision {
            records: Vec::from_iter(record),
            outcome: (),
        });
        self.partition().leader.0
    }

    fn step_aside(&mut self, id: i32) {
        self.assign_to(id, STEP_ASIDE_DIRECTORY);
    }

    fn assign_to(&mut self, id: i32, directory: Uuid) {
        let partition = PartitionId::new(self.image.topic("t").unwrap().id, 0);
        let request = AssignReplicasToDirsRequest {
            broker_id: id,
            broker_epoch: self.epoch(id),
            directories: crate::controller::brokers::by_directory([(partition, directory)]),
        };
        let decision = self.cluster().assign_replicas(&request);
        self.apply(decision).unwrap();
    }
}

/// Broker 3 has been fenced, and an hour later 1 and 2 have crashed and returned.
fn without_clean_candidate() -> (World, LogElections) {
    without_candidate_after(3_600_000_000)
}

fn without_candidate_after(earlier_us: u64) -> (World, LogElections) {
    let (mut world, mut elections) = (World::reporting(), LogElections::default());
    world.lose(&[3]);
    elections.note_heartbeat(NodeId(3), world.now);
    world.now.monotonic_us += earlier_us;
    world.restart(2, 1);
    let crash = world
        .cluster()
        .after(BrokerEvent::StoppedUncleanly(NodeId(1)));
    elections.note_records(&world.image, &crash, world.now);
    world.restart(1, 1);
    assert_eq!(world.standing(), (-1, vec![], vec![]));
    assert_eq!(world.partition().last_known_elr, nodes(&[1, 2]));
    (world, elections)
}

#[test]
fn the_most_complete_log_leads_once_the_last_known_elr_has_reported() {
    let (mut world, mut elections) = without_clean_candidate();
    assert_eq!(world.report(&mut elections, 1, (0, 10, 10)), -1);
    world.now.monotonic_us += 2 * TIMEOUT_MS * 1000;
    assert_eq!(world.report(&mut elections, 1, (0, 10, 10)), -1);
    assert_eq!(world.report(&mut elections, 2, (0, 200, 190)), 2);
}

#[test]
fn a_later_epoch_beats_a_longer_log_and_a_running_replica_is_awaited() {
    let (mut world, mut elections) = without_clean_candidate();
    world.restart(3, 1);
    elections.note_heartbeat(NodeId(3), world.now);
    world.report(&mut elections, 1, (0, 200, 50));
    assert_eq!(world.report(&mut elections, 2, (0, 200, 50)), -1);
    assert_eq!(world.report(&mut elections, 3, (1, 60, 50)), 3);
}

#[test]
fn a_known_loss_waits_for_an_absent_replica_until_the_timeout() {
    let (mut world, mut elections) = without_clean_candidate();
    world.report(&mut elections, 1, (0, 10, 200));
    assert_eq!(world.report(&mut elections, 2, (0, 20, 200)), -1);
    world.now.monotonic_us += TIMEOUT_MS * 1000;
    assert_eq!(world.report(&mut elections, 2, (0, 20, 200)), 2);
}

#[test]
fn a_replica_that_left_shortly_before_the_leader_is_waited_for_until_the_timeout() {
    for (earlier_us, leader) in [(2_000_000, -1), (119_000_000, -1), (120_000_000, 2)] {
        let (mut world, mut elections) = without_candidate_after(earlier_us);
        world.report(&mut elections, 1, (0, 10, 10));
        assert_eq!(world.report(&mut elections, 2, (0, 20, 10)), leader);
    }
}

#[test]
fn a_new_controller_waits_for_a_replica_that_its_predecessor_has_fenced() {
    let (mut world, _) = without_clean_candidate();
    let mut elections = LogElections::new(&world.image, world.now);
    world.report(&mut elections, 1, (0, 10, 10));
    assert_eq!(world.report(&mut elections, 2, (0, 20, 10)), -1);
}

#[test]
fn a_report_ends_with_the_process_that_made_it() {
    let (mut world, mut elections) = without_clean_candidate();
    world.report(&mut elections, 1, (0, 200, 10));
    world.restart(1, 2);
    assert_eq!(world.report(&mut elections, 2, (0, 100, 10)), -1);
    assert_eq!(world.report(&mut elections, 1, (0, 50, 10)), 2);
}

#[test]
fn of_three_sick_replicas_only_the_first_steps_aside_and_it_is_not_elected_again() {
    let mut world = World::reporting();
    for id in 1..=3 {
        world.step_aside(id);
        assert_eq!(world.standing(), (2, vec![2, 3], vec![]));
    }
    let wish = world.wish(&[1, 2, 3]);
    assert_eq!(world.alter(&wish).error_code, ErrorCode::INELIGIBLE_REPLICA);
    assert_eq!(world.cluster().balance_leaders().records, []);
}

#[test]
fn a_sick_replica_steps_aside_for_the_only_other_one_that_runs() {
    for (min_isr, isr) in [("1", vec![3]), ("2", vec![1, 3])] {
        let mut world = World::reporting();
        world.configure("min.insync.replicas", min_isr);
        world.lose(&[2]);
        world.step_aside(1);
        assert_eq!(world.standing().1, isr);
    }
}

#[test]
fn an_impossible_epoch_does_not_win() {
    let (mut world, mut elections) = without_clean_candidate();
    world.report(&mut elections, 1, (69, 10, 10));
    assert_eq!(world.report(&mut elections, 2, (0, 200, 10)), 2);
}

#[test]
fn a_doubted_epoch_does_not_win_over_committed_records() {
    // An epoch beyond doubt wins, and the loss has the election wait for broker 3.
    for (is_epoch_doubted, committed_end, leader) in [(true, 59, 2), (true, 38, 1), (false, 59, -1)]
    {
        let (mut world, mut elections) = without_clean_candidate();
        let log = ReplicaLog {
            topic_id: world.image.topic("t").unwrap().id,
            leader_epoch: world.partition().leader_epoch.0,
            last_epoch: 1,
            log_end: 39,
            is_epoch_doubted,
            ..Default::default()
        };
        elections.add(&world.image, NodeId(1), world.epoch(1), &[log]);
        assert_eq!(
            world.report(&mut elections, 2, (0, 59, committed_end)),
            leader
        );
    }
}

#[test]
fn a_complete_replica_that_dies_after_its_report_is_waited_for_until_the_timeout() {
    let (mut world, mut elections) = without_clean_candidate();
    world.restart(3, 1);
    world.report(&mut elections, 3, (0, 200, 10));
    world.lose(&[3]);
    world.report(&mut elections, 1, (0, 10, 10));
    assert_eq!(world.report(&mut elections, 2, (0, 20, 10)), -1);
    world.now.monotonic_us += TIMEOUT_MS * 1000;
    assert_eq!(world.report(&mut elections, 2, (0, 20, 10)), 2);
}

#[test]
fn the_default_timeout_passes_over_an_offline_log_unless_it_is_the_last_leaders() {
    for (offline, accepts_loss, leader) in [(2, false, 1), (1, false, -1), (1, true, 2)] {
        let (mut world, mut elections) = without_clean_candidate();
        world.assign_to(offline, crate::metadata::LOST_DIRECTORY);
        let mut report = |world: &mut World| {
            let log = ReplicaLog::default();
            world.report_log(&mut elections, 3 - offline, log, accepts_loss)
        };
        assert_eq!(report(&mut world), -1);
        world.now.monotonic_us += TIMEOUT_MS * 1000;
        assert_eq!(report(&mut world), leader);
    }
}

#[test]
fn the_default_timeout_gives_up_no_records_that_are_known_to_be_missing() {
    let (mut world, mut elections) = without_clean_candidate();
    let short = ReplicaLog {
        log_end: 20,
        committed_end: 200,
        ..Default::default()
    };
    for id in [1, 2, 1, 2] {
        assert_eq!(
            world.report_log(&mut elections, id, short.clone(), false),
            -1
        );
        world.now.monotonic_us += TIMEOUT_MS * 1000;
    }
    world.restart(3, 1);
    assert_eq!(world.report(&mut elections, 3, (0, 200, 190)), 3);
}

#[test]
fn a_salvage_is_waited_for_while_it_can_make_progress() {
    let blocked = |log_end| ReplicaLog {
        log_end,
        has_later_records: true,
        ..Default::default()
    };
    for (pause_us, log_end, leader) in [
        (29_000_000, 10, -1),
        (30_000_000, 10, 2),
        (30_000_000, 20, -1),
        (0, 60, 1),
        (0, 50, 1),
    ] {
        let (mut world, mut elections) = without_clean_candidate();
        world.report(&mut elections, 2, (0, 50, 0));
        assert_eq!(world.report_log(&mut elections, 1, blocked(10), false), -1);
        world.now.monotonic_us += pause_us;
        assert_eq!(
            world.report_log(&mut elections, 1, blocked(log_end), false),
            leader
        );
    }
}

#[test]
fn an_empty_log_does_not_outrank_a_longer_one_by_its_epoch() {
    for (log_end, leader) in [(86, 2), (101, 1)] {
        let (mut world, mut elections) = without_clean_candidate();
        let empty = ReplicaLog {
            last_epoch: 1,
            log_end,
            is_empty: true,
            ..Default::default()
        };
        world.report_log(&mut elections, 1, empty, true);
        assert_eq!(world.report(&mut elections, 2, (0, 100, 100)), leader);
    }
}

/// Broker 2 has been elected without broker 3.
fn elected_without_a_replica() -> World {
    let (mut world, mut elections) = without_clean_candidate();
    for (id, log_end) in [(1, 10), (2, 20)] {
        world.report(&mut elections, id, (0, log_end, 0));
    }
    assert_eq!(world.partition().leader, NodeId(2));
    world
}

#[test]
fn a_replica_that_an_election_passes_over_is_marked_until_it_is_in_sync() {
    let mut world = elected_without_a_replica();
    assert_eq!(
        [1, 2, 3].map(|id| world.partition().is_uncompared(NodeId(id))),
        [false, false, true]
    );
    world.restart(3, 1);
    let directory = world.image.broker(NodeId(3)).unwrap().log_dirs[0];
    world.assign_to(3, directory);
    assert!(world.partition().is_uncompared(NodeId(3)));
    let wish = world.wish(&[2, 3]);
    assert_eq!(world.alter(&wish).error_code, ErrorCode::NONE);
    world.assign_to(3, directory);
    assert_eq!(world.partition().directory_of(NodeId(3)), Some(directory));
}

#[test]
fn only_an_unclean_election_that_names_its_partition_releases_a_marked_replica() {
    let mut world = elected_without_a_replica();
    let named = [("t".to_owned(), vec![PartitionIndex(0)])];
    for (kind, asked, is_marked) in [
        (ElectionKind::Preferred, Some(&named[..]), true),
        (ElectionKind::Unclean, None, true),
        (ElectionKind::Unclean, Some(&named[..]), false),
    ] {
        let decision = world.cluster().elect_leaders(kind, asked);
        world.apply(decision);
        assert_eq!(world.partition().is_uncompared(NodeId(3)), is_marked);
        assert_eq!(world.partition().leader, NodeId(2));
    }
}

#[test]
fn a_sole_replica_that_gains_others_during_an_unclean_restart_is_compared_with_them() {
    let mut world = World::empty();
    world.restart(1, 0);
    world.restart(2, 0);
    world.create("t", &[&[1]]);
    world.sessions.end(NodeId(1));
    let mut asked = registration(1, 1);
    asked.broker.features.push((LOG_REPORTS.into(), 0, 0));
    world.register(&asked).unwrap();
    assert_eq!(world.partition().elr, nodes(&[1]));
    let wanted = reassignment(PartitionIndex(0), Some(&[1, 2]));
    let records = world.cluster().reassign(&[wanted], true).records;
    let records = world
        .cluster()
        .withdraw_restarting(&world.sessions, records);
    world.apply(Decision {
        records,
        outcome: (),
    });
    world.beat(1, |_| {}).unwrap();
    assert_eq!(world.standing(), (-1, vec![], vec![]));
    assert_eq!(world.partition().last_known_elr, nodes(&[1]));
}

#[test]
fn a_clean_election_drops_the_last_leader_until_it_loses_its_eligibility() {
    let mut world = World::reporting();
    for id in [3, 2, 1] {
        world.lose(&[id]);
    }
    assert_eq!(world.partition().last_known_elr, nodes(&[1]));
    world.beat(2, |_| {}).unwrap();
    assert_eq!(world.standing(), (2, vec![2], vec![1]));
    assert_eq!(world.partition().last_known_elr, []);
    world.restart(1, 1);
    assert_eq!(world.partition().last_known_elr, nodes(&[1]));
    world.restart(2, 1);
    assert_eq!(world.partition().last_known_elr, nodes(&[2, 1]));
}

#[test]
fn no_crashed_replica_is_elected_while_an_eligible_one_is_away() {
    let (mut world, mut elections) = (World::reporting(), LogElections::default());
    world.restart(1, 1);
    world.restart(2, 1);
    world.lose(&[3]);
    assert_eq!(world.standing(), (-1, vec![], vec![3]));
    for id in [1, 2, 1, 2] {
        assert_eq!(world.report(&mut elections, id, (0, 10, 10)), -1);
        world.now.monotonic_us += 2 * TIMEOUT_MS * 1000;
    }
}

#[test]
fn synced_records_that_every_log_lacks_are_given_up_only_on_request() {
    for (synced_end, accepts_loss, leader) in [(21, false, -1), (21, true, 1), (20, false, 1)] {
        let (mut world, mut elections) = without_clean_candidate();
        world.restart(3, 1);
        let short = ReplicaLog {
            log_end: 20,
            committed_end: 200,
            synced_end,
            ..Default::default()
        };
        for id in [1, 2, 3] {
            assert_eq!(world.partition().leader.0, -1);
            world.now.monotonic_us += TIMEOUT_MS * 1000;
            world.report_log(&mut elections, id, short.clone(), accepts_loss);
        }
        assert_eq!(world.partition().leader.0, leader);
    }
}

/// Broker 1 serves `acks=1` alone in the ISR and falls silent, while the eligible broker 2 runs.
fn without_last_leader_of_acks_1() -> World {
    let mut world = World::reporting();
    world.announce(1, &["t"]);
    world.sync(&[1, 2]);
    world.sync(&[1]);
    assert_eq!(world.standing(), (1, vec![1], vec![2]));
    world.lose(&[1]);
    assert_eq!(world.standing(), (-1, vec![], vec![1]));
    world
}

#[test]
fn last_leader_of_acks_1_is_waited_for_instead_of_an_eligible_replica() {
    let mut world = without_last_leader_of_acks_1();
    world.beat(1, |_| {}).unwrap();
    assert_eq!(world.standing(), (1, vec![1], vec![]));
}

#[test]
fn replica_that_was_eligible_is_elected_if_the_last_leader_of_acks_1_has_lost_records() {
    let (mut world, elections) = (
        without_last_leader_of_acks_1(),
        &mut LogElections::default(),
    );
    world.restart(1, 1);
    assert_eq!(world.report(elections, 1, (1, 5, 5)), -1);
    assert_eq!(world.report(elections, 3, (1, 7, 7)), -1);
    assert_eq!(world.report(elections, 2, (1, 9, 9)), 2);
}
