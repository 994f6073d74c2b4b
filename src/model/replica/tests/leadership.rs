//! A leader and its followers, event by event.

use super::{Registered, at_ms, broker, partition};
use crate::metadata::{LOST_DIRECTORY, Partition};
use crate::replica::*;
use crate::types::{InSyncChanges, LeaderEpoch, NodeId, Offset, Uuid};

const CONFIG: LeadershipConfig = LeadershipConfig {
    lag_ms_max: 1_000,
    min_insync: 2,
};

/// Brokers 0 to 3, registered with the epochs 100 to 103.
fn brokers() -> Registered {
    let mut brokers = Registered::default();
    for id in 0..4 {
        let mut registered = broker(NodeId(id), 100 + i64::from(id));
        registered.fenced = false;
        brokers.0.insert(NodeId(id), registered);
    }
    brokers
}

fn lead(partition: &Partition, end: i64, high_watermark: i64) -> Leadership {
    let (end, high_watermark) = (Offset(end), Offset(high_watermark));
    Leadership::new(
        at_ms(0),
        NodeId(0),
        partition,
        &brokers(),
        CONFIG,
        end,
        high_watermark,
    )
}

fn fetch(follower: i32, offset: i64) -> FollowerFetch {
    FollowerFetch {
        follower: NodeId(follower),
        broker_epoch: 100 + i64::from(follower),
        offset: Offset(offset),
        log_start: Offset(0),
    }
}

fn ids(change: &IsrChange) -> Vec<(i32, i64)> {
    let members = change.isr.iter();
    members.map(|it| (it.id.0, it.broker_epoch)).collect()
}

fn changed(partition_epoch: i32, isr: &[i32]) -> ChangeAnswer {
    ChangeAnswer::Changed {
        leader_epoch: LeaderEpoch(0),
        partition_epoch,
        isr: isr.iter().copied().map(NodeId).collect(),
    }
}

/// The controller's response to the open change, and then its image.
fn shrink(
    leader: &mut Leadership,
    ms: u64,
    replicas: &[i32],
    partition_epoch: i32,
    isr: &[i32],
) -> Offset {
    leader.change_answered(
        at_ms(ms),
        partition_epoch - 1,
        changed(partition_epoch, isr),
    );
    let shrunk = Partition {
        isr: isr.iter().copied().map(NodeId).collect(),
        partition_epoch,
        ..partition(replicas)
    };
    leader.install(at_ms(ms), &shrunk, &brokers())
}

#[test]
fn slowest_follower_is_not_one_that_left_the_isr_earlier() {
    let replicas = [0, 1, 2, 3];
    let without_3 = Partition {
        isr: [0, 1, 2].map(NodeId).into(),
        ..partition(&replicas)
    };
    let mut leader = lead(&without_3, 5, 5);
    leader.fetched(at_ms(1), fetch(2, 5)).unwrap();
    leader.appended(at_ms(2), Offset(6));
    leader.fetched(at_ms(3), fetch(1, 6)).unwrap();
    let slowest = |leader: &Leadership, ms| leader.slowest_follower(Offset(5), at_ms(ms));
    assert_eq!(slowest(&leader, 3), Some(NodeId(2)));

    let mut confirmed = leader.clone();
    assert_eq!(confirmed.fetched(at_ms(4), fetch(2, 6)), Ok(Offset(6)));
    assert_eq!(slowest(&confirmed, 4), Some(NodeId(2)));

    // A later record that follower 1 lacks has no bearing on this one.
    leader.appended(at_ms(1_999), Offset(7));
    leader.change_wanted(at_ms(2_000)).unwrap();
    assert_eq!(shrink(&mut leader, 2_001, &replicas, 1, &[0, 1]), Offset(6));
    assert_eq!(slowest(&leader, 2_001), Some(NodeId(2)));
}

#[test]
fn with_one_replica_written_is_committed() {
    let mut leader = lead(&partition(&[0]), 5, 0);
    assert_eq!(leader.high_watermark(), Offset(5));
    assert_eq!(leader.appended(at_ms(1), Offset(9)), Offset(9));
    assert_eq!(leader.acknowledges(Offset(9)), Acknowledgement::Committed);
    // min.insync.replicas is 2, but there is one replica.
    assert_eq!(leader.accepts(-1), Ok(()));
    assert_eq!(
        (leader.poll_timeout(), leader.change_wanted(at_ms(9_999))),
        (None, None)
    );
    assert_eq!(
        leader.fetched(at_ms(1), fetch(1, 0)),
        Err(FetchRefusal::NotReplica)
    );
    assert!(!leader.is_under_replicated());
}

#[test]
fn the_high_watermark_is_the_least_end_of_the_set_and_never_goes_back() {
    let mut leader = lead(&partition(&[0, 1, 2]), 10, 4);
    assert_eq!(leader.high_watermark(), Offset(4));
    assert_eq!(leader.proven_high_watermark(), None);
    assert_eq!(leader.fetched(at_ms(1), fetch(1, 10)), Ok(Offset(4)));
    assert_eq!(leader.fetched(at_ms(1), fetch(2, 8)), Ok(Offset(8)));
    assert_eq!(leader.proven_high_watermark(), None);
    assert_eq!(leader.appended(at_ms(2), Offset(12)), Offset(8));
    assert_eq!(leader.fetched(at_ms(3), fetch(2, 12)), Ok(Offset(10)));
    assert_eq!(leader.proven_high_watermark(), Some(Offset(10)));
    assert_eq!(leader.acknowledges(Offset(12)), Acknowledgement::Awaited);
    assert_eq!(leader.fetched(at_ms(4), fetch(1, 3)), Ok(Offset(10)));
}

#[test]
fn a_follower_that_lags_leaves_and_comes_back_when_it_has_all_that_is_committed() {
    let mut leader = lead(&partition(&[0, 1, 2]), 0, 0);
    leader.fetched(at_ms(0), fetch(1, 0)).unwrap();
    leader.fetched(at_ms(0), fetch(2, 0)).unwrap();
    // Idle followers are in sync however long ago they fetched.
    assert_eq!(
        (leader.poll_timeout(), leader.change_wanted(at_ms(50_000))),
        (None, None)
    );
    leader.appended(at_ms(60_000), Offset(5));
    leader.fetched(at_ms(60_500), fetch(1, 5)).unwrap();
    assert_eq!(leader.poll_timeout(), Some(61_000_001));
    assert_eq!(leader.change_wanted(at_ms(61_000)), None);
    assert_eq!(leader.handle_timeout(at_ms(61_001)), Offset(0));
    let change = leader.change_wanted(at_ms(61_001)).unwrap();
    assert_eq!(ids(&change), [(0, 100), (1, 101)]);
    assert_eq!((change.partition_epoch, change.recovering), (0, false));
    // It is waited for until the controller has agreed, and asked for once.
    assert_eq!(leader.change_wanted(at_ms(61_002)), None);
    assert_eq!(
        (leader.poll_timeout(), leader.high_watermark()),
        (None, Offset(0))
    );
    assert_eq!(
        shrink(&mut leader, 61_010, &[0, 1, 2], 1, &[0, 1]),
        Offset(5)
    );
    assert!(leader.is_under_replicated() && leader.in_sync() == MinInSync::At);

    leader.fetched(at_ms(61_020), fetch(2, 4)).unwrap();
    assert_eq!(leader.change_wanted(at_ms(61_020)), None);
    leader.fetched(at_ms(61_030), fetch(2, 5)).unwrap();
    let change = leader.change_wanted(at_ms(61_030)).unwrap();
    assert_eq!(ids(&change), [(0, 100), (1, 101), (2, 102)]);
    // It counts at once, though it is no member yet.
    leader.appended(at_ms(61_031), Offset(6));
    assert_eq!(leader.fetched(at_ms(61_032), fetch(1, 6)), Ok(Offset(5)));
    leader.change_answered(at_ms(61_040), 1, changed(2, &[0, 1, 2]));
    assert_eq!(leader.in_sync(), MinInSync::Above);
    assert_eq!(leader.fetched(at_ms(61_050), fetch(2, 6)), Ok(Offset(6)));
}

#[test]
fn a_follower_that_is_gone_does_not_join_though_nothing_is_committed_without_it() {
    let mut leader = lead(&partition(&[0, 1]), 0, 0);
    leader.fetched(at_ms(0), fetch(1, 0)).unwrap();
    leader.appended(at_ms(10), Offset(5));
    leader.handle_timeout(at_ms(2_000));
    let change = leader.change_wanted(at_ms(2_000)).unwrap();
    assert_eq!(ids(&change), [(0, 100)]);
    shrink(&mut leader, 2_010, &[0, 1], 1, &[0]);
    assert_eq!(leader.in_sync(), MinInSync::Under);
    assert_eq!(
        (leader.poll_timeout(), leader.change_wanted(at_ms(2_010))),
        (None, None)
    );
    leader.fetched(at_ms(3_000), fetch(1, 5)).unwrap();
    let change = leader.change_wanted(at_ms(3_000)).unwrap();
    assert_eq!(ids(&change), [(0, 100), (1, 101)]);
}

#[test]
fn steady_load_leaves_a_follower_in_sync_that_has_what_there_was_when_it_asked() {
    let mut leader = lead(&partition(&[0, 1]), 0, 0);
    let mut end = 0;
    for ms in (0..10_000).step_by(100) {
        leader.fetched(at_ms(ms), fetch(1, end)).unwrap();
        end += 5;
        leader.appended(at_ms(ms + 1), Offset(end));
        end += 5;
        leader.appended(at_ms(ms + 99), Offset(end));
        end -= 5;
        assert_eq!(leader.change_wanted(at_ms(ms + 99)), None, "{ms}");
        end += 5;
    }
}

#[test]
fn too_few_in_sync_commit_and_accept_nothing() {
    let mut alone = partition(&[0, 1, 2]);
    alone.isr = vec![NodeId(0)];
    let mut leader = lead(&alone, 3, 2);
    assert_eq!(leader.accepts(-1), Err(NotEnoughReplicas));
    assert_eq!(leader.accepts(1), Ok(()));
    assert_eq!(leader.appended(at_ms(1), Offset(7)), Offset(2));
    assert_eq!(
        leader.acknowledges(Offset(2)),
        Acknowledgement::TooFewReplicas
    );
    let one = LeadershipConfig {
        min_insync: 1,
        ..CONFIG
    };
    assert_eq!(leader.configure(at_ms(2), one), Offset(7));
}

#[test]
fn who_may_not_join_is_not_proposed() {
    let mut missing = partition(&[0, 1]);
    missing.isr = vec![NodeId(0)];
    let wants = |change: fn(&mut crate::metadata::Broker), broker_epoch| {
        let mut brokers = brokers();
        change(brokers.0.get_mut(&NodeId(1)).unwrap());
        let mut leader = lead(&missing, 3, 2);
        leader.install(at_ms(1), &missing, &brokers);
        let mut fetch = fetch(1, 3);
        fetch.broker_epoch = broker_epoch;
        leader.fetched(at_ms(2), fetch).unwrap();
        leader.change_wanted(at_ms(2)).is_some()
    };
    assert!(wants(|_| {}, 101));
    assert!(wants(|_| {}, -1));
    // The leader has not heard of its registration yet.
    assert!(!wants(|_| {}, 102));
    assert!(!wants(|it| it.fenced = true, 101));
    assert!(!wants(|it| it.in_controlled_shutdown = true, 101));
}

#[test]
fn a_replica_in_a_failed_directory_does_not_join() {
    let (there, failed) = (Uuid([8; 16]), Uuid([9; 16]));
    let mut missing = partition(&[0, 1]);
    missing.isr = vec![NodeId(0)];
    let mut brokers = brokers();
    brokers.0.get_mut(&NodeId(1)).unwrap().log_dirs = vec![there];
    for (directory, joins) in [(there, true), (failed, false), (LOST_DIRECTORY, false)] {
        missing.directories = vec![there, directory];
        let mut leader = lead(&missing, 3, 2);
        leader.install(at_ms(1), &missing, &brokers);
        leader.fetched(at_ms(2), fetch(1, 3)).unwrap();
        assert_eq!(leader.change_wanted(at_ms(2)).is_some(), joins);
    }
}

#[test]
fn a_broker_that_has_registered_again_proves_anew_what_it_has() {
    let mut missing = partition(&[0, 1]);
    missing.isr = vec![NodeId(0)];
    let mut leader = lead(&missing, 3, 2);
    let mut again = brokers();
    again.0.get_mut(&NodeId(1)).unwrap().epoch = 200;
    let mut silent = fetch(1, 3);
    silent.broker_epoch = -1;
    leader.fetched(at_ms(1), silent).unwrap();
    leader.install(at_ms(2), &missing, &again);
    assert_eq!(leader.change_wanted(at_ms(2)), None);
    assert_eq!(
        leader.fetched(at_ms(3), fetch(1, 3)),
        Err(FetchRefusal::StaleBrokerEpoch)
    );
    let mut new = fetch(1, 3);
    new.broker_epoch = 200;
    leader.fetched(at_ms(4), new).unwrap();
    assert_eq!(
        ids(&leader.change_wanted(at_ms(4)).unwrap()),
        [(0, 100), (1, 200)]
    );
}

#[test]
fn a_refused_change_is_retried_withdrawn_or_left_to_the_next_image() {
    let mut missing = partition(&[0, 1]);
    missing.isr = vec![NodeId(0)];
    let asking = || {
        let mut leader = lead(&missing, 3, 2);
        leader.fetched(at_ms(0), fetch(1, 3)).unwrap();
        let change = leader.change_wanted(at_ms(0)).unwrap();
        (leader, change)
    };
    for answer in [
        ChangeAnswer::Lost,
        ChangeAnswer::Refused(41),
        ChangeAnswer::Refused(77),
    ] {
        let (mut leader, change) = asking();
        leader.change_answered(at_ms(1), 0, answer);
        assert_eq!(leader.poll_timeout(), Some(51_000));
        assert_eq!(leader.change_wanted(at_ms(50)), None);
        assert_eq!(leader.change_wanted(at_ms(51)), Some(change));
    }
    // The follower is refused: others may join, and it after a while.
    let (mut leader, change) = asking();
    leader.change_answered(at_ms(1), 0, ChangeAnswer::Refused(107));
    assert_eq!(leader.poll_timeout(), Some(1_001_000));
    assert_eq!(leader.change_wanted(at_ms(1_000)), None);
    assert_eq!(leader.change_wanted(at_ms(1_001)), Some(change));
    for code in [3, 42, 74, 95, 100, 108] {
        let (mut leader, _) = asking();
        leader.change_answered(at_ms(1), 0, ChangeAnswer::Refused(code));
        assert_eq!(
            (leader.poll_timeout(), leader.change_wanted(at_ms(99_999))),
            (None, None)
        );
        let mut newer = missing.clone();
        newer.partition_epoch = 1;
        leader.install(at_ms(100_000), &newer, &brokers());
        // What is answered now is about what was.
        leader.change_answered(at_ms(100_000), 0, changed(0, &[0, 1]));
        assert_eq!(
            leader
                .change_wanted(at_ms(100_000))
                .unwrap()
                .partition_epoch,
            1
        );
    }
}

#[test]
fn consumers_read_in_their_rack_where_the_offset_is_in_sync() {
    let mut three = partition(&[0, 1, 3, 2]);
    three.isr.pop();
    let mut leader = lead(&three, 10, 0);
    let mut brokers = brokers();
    for (follower, offset) in [(1, 7), (3, 9), (2, 10)] {
        leader.fetched(at_ms(1), fetch(follower, offset)).unwrap();
    }
    let near = |leader: &Leadership, offset, brokers: &Registered| {
        leader.read_from("rack-1", Offset(offset), brokers)
    };
    assert_eq!(near(&leader, 5, &brokers), Some(NodeId(3)));
    assert_eq!(near(&leader, 10, &brokers), None);
    // The leader is in the other rack, and better than nothing.
    assert_eq!(leader.read_from("rack-0", Offset(5), &brokers), None);
    assert_eq!(leader.read_from("", Offset(5), &brokers), None);
    brokers.0.get_mut(&NodeId(3)).unwrap().fenced = true;
    assert_eq!(near(&leader, 5, &brokers), Some(NodeId(1)));
    let mut late = fetch(1, 7);
    late.log_start = Offset(6);
    leader.fetched(at_ms(2), late).unwrap();
    assert_eq!(near(&leader, 5, &brokers), None);
    assert_eq!(leader.low_watermark(Offset(8)), Offset(0));
}

#[test]
fn people_see_how_far_each_follower_is() {
    let mut leader = lead(&partition(&[0, 1, 2]), 10, 0);
    leader.fetched(at_ms(100), fetch(1, 10)).unwrap();
    leader.appended(at_ms(200), Offset(14));
    let states: Vec<FollowerState> = leader.followers(at_ms(250)).collect();
    let [first, second] = states[..] else {
        panic!("{states:?}");
    };
    assert_eq!(
        (first.end, first.lag_records, first.lag_ms),
        (Some(Offset(10)), 4, Some(50))
    );
    assert_eq!(
        (second.end, second.lag_records, second.lag_ms),
        (None, 14, Some(250))
    );
    assert_eq!(leader.low_watermark(Offset(3)), Offset::UNKNOWN);
}

#[test]
fn each_change_of_the_in_sync_set_is_counted_once() {
    let changes = |shrinks, expands, failures| InSyncChanges {
        shrinks,
        expands,
        failures,
    };
    let mut leader = lead(&partition(&[0, 1]), 0, 0);
    leader.appended(at_ms(0), Offset(5));
    assert!(leader.change_wanted(at_ms(2_000)).is_some());
    leader.change_answered(at_ms(2_001), 0, ChangeAnswer::Refused(41));
    assert!(leader.change_wanted(at_ms(3_000)).is_some());
    shrink(&mut leader, 3_001, &[0, 1], 1, &[0]);
    assert_eq!(leader.take_changes(), changes(1, 0, 1));
    leader.fetched(at_ms(3_002), fetch(1, 5)).unwrap();
    assert!(leader.change_wanted(at_ms(3_002)).is_some());
    // The image may be faster than the answer.
    let mut both = partition(&[0, 1]);
    both.partition_epoch = 2;
    leader.install(at_ms(3_003), &both, &brokers());
    leader.change_answered(at_ms(3_004), 1, changed(2, &[0, 1]));
    assert_eq!(leader.take_changes(), changes(0, 1, 0));
    // The controller takes a dead broker out by itself: nobody here has asked for it.
    let mut one = both.clone();
    (one.isr, one.partition_epoch) = (vec![NodeId(0)], 3);
    leader.install(at_ms(3_005), &one, &brokers());
    assert_eq!(leader.take_changes(), InSyncChanges::default());
}

#[test]
fn a_replica_that_is_added_or_taken_away_is_seen_with_the_image() {
    let mut leader = lead(&partition(&[0]), 3, 3);
    let mut more = partition(&[0, 1]);
    more.isr = vec![NodeId(0)];
    more.adding = vec![NodeId(1)];
    more.partition_epoch = 1;
    assert_eq!(leader.install(at_ms(1), &more, &brokers()), Offset(3));
    assert!(!leader.is_under_replicated());
    leader.fetched(at_ms(2), fetch(1, 3)).unwrap();
    assert!(leader.change_wanted(at_ms(2)).is_some());
    let older = partition(&[0]);
    leader.install(at_ms(3), &older, &brokers());
    assert_eq!(leader.followers(at_ms(3)).count(), 1);
    let mut alone = partition(&[0]);
    alone.partition_epoch = 2;
    leader.appended(at_ms(4), Offset(8));
    assert_eq!(leader.high_watermark(), Offset(3));
    assert_eq!(leader.install(at_ms(5), &alone, &brokers()), Offset(8));
    assert_eq!(leader.followers(at_ms(5)).count(), 0);
}

#[test]
fn the_lag_of_an_idle_follower_counts_from_the_last_request_of_its_session() {
    let mut leader = lead(&partition(&[0, 1, 2]), 5, 5);
    leader.configure(
        at_ms(0),
        LeadershipConfig {
            lag_ms_max: 30_000,
            ..CONFIG
        },
    );
    let [live, _stopped] = [1, 2].map(|id| {
        let (session, fetch) = (LastFetch::default(), fetch(id, 5));
        leader.fetched(at_ms(0), fetch).unwrap();
        leader.track_session((fetch.follower, fetch.broker_epoch), &session);
        session
    });
    live.set(at_ms(99_500));
    assert_eq!(leader.poll_timeout(), None, "both have all records");
    leader.appended(at_ms(100_000), Offset(6));
    assert_eq!(leader.change_wanted(at_ms(101_000)), None);
    let change = leader.change_wanted(at_ms(101_001)).unwrap();
    assert_eq!(ids(&change), [(0, 100), (1, 101)]);
}

#[test]
fn an_added_replica_is_missed_once_its_reassignment_is_complete() {
    let mut moving = partition(&[0, 1]);
    (moving.isr, moving.adding) = (vec![NodeId(0)], vec![NodeId(1)]);
    let mut leader = lead(&moving, 3, 3);
    leader.fetched(at_ms(1), fetch(1, 3)).unwrap();
    leader.change_wanted(at_ms(1)).unwrap();
    // The response precedes the image of the same partition epoch.
    leader.change_answered(at_ms(2), 0, changed(1, &[0, 1]));
    let mut complete = partition(&[0, 1]);
    complete.partition_epoch = 1;
    leader.install(at_ms(3), &complete, &brokers());
    leader.appended(at_ms(4), Offset(4));
    leader.change_wanted(at_ms(2_000)).unwrap();
    shrink(&mut leader, 2_001, &[0, 1], 2, &[0]);
    assert!(leader.is_under_replicated());
}

#[test]
fn replacement_does_not_count_towards_min_insync_replicas_unless_it_is_eligible() {
    let mut moving = partition(&[0, 1]);
    (moving.isr, moving.removing) = (vec![NodeId(0)], vec![NodeId(0)]);
    moving.adding = vec![NodeId(1)];
    assert_eq!(lead(&moving, 3, 3).appended(at_ms(1), Offset(4)), Offset(4));
    moving.elr = vec![NodeId(1)];
    assert_eq!(lead(&moving, 3, 3).appended(at_ms(1), Offset(4)), Offset(3));
}

#[test]
fn replacement_does_not_stand_in_for_an_eligible_replica() {
    let mut moving = partition(&[0, 1, 2]);
    (moving.isr, moving.elr) = (vec![NodeId(0)], vec![NodeId(1)]);
    (moving.adding, moving.removing) = (vec![NodeId(2)], vec![NodeId(0)]);
    let mut leader = lead(&moving, 3, 3);
    let config = LeadershipConfig {
        min_insync: 3,
        ..CONFIG
    };
    leader.configure(at_ms(0), config);
    leader.fetched(at_ms(1), fetch(2, 3)).unwrap();
    leader.change_wanted(at_ms(1)).unwrap();
    // The reassignment goes on, and the response precedes its image.
    leader.change_answered(at_ms(2), 0, changed(1, &[0, 2]));
    leader.appended(at_ms(3), Offset(4));
    assert_eq!(leader.fetched(at_ms(4), fetch(2, 4)), Ok(Offset(3)));
}

#[test]
fn a_shrink_commits_nothing_under_an_outdated_min_insync_replicas() {
    let mut leader = lead(&partition(&[0, 1, 2]), 3, 3);
    leader.fetched(at_ms(0), fetch(2, 3)).unwrap();
    leader.appended(at_ms(1), Offset(5));
    leader.fetched(at_ms(2), fetch(1, 5)).unwrap();
    leader.change_wanted(at_ms(2_000)).unwrap();
    let high_watermark = leader.change_answered(at_ms(2_001), 0, changed(1, &[0, 1]));
    assert_eq!(high_watermark, Offset(3));
    assert_eq!(leader.change_wanted(at_ms(9_000)), None);
    // The controller had a minimum of 3, so follower 2 is in the ELR.
    let raised = LeadershipConfig {
        min_insync: 3,
        ..CONFIG
    };
    leader.configure(at_ms(9_001), raised);
    assert_eq!(
        shrink(&mut leader, 9_001, &[0, 1, 2], 1, &[0, 1]),
        Offset(3)
    );
    assert_eq!(leader.in_sync(), MinInSync::Under);
    assert_eq!(leader.take_changes().shrinks, 1);
}

/// Its log may have been lost and created anew in the same broker epoch.
#[test]
fn a_follower_that_the_controller_removed_rejoins_only_after_a_fetch() {
    let mut assigned = partition(&[0, 1]);
    let mut leader = lead(&assigned, 3, 3);
    leader.fetched(at_ms(1), fetch(1, 3)).unwrap();
    (assigned.isr, assigned.partition_epoch) = (vec![NodeId(0)], 2);
    leader.install(at_ms(2), &assigned, &brokers());
    assert_eq!(leader.change_wanted(at_ms(2)), None);
    leader.fetched(at_ms(3), fetch(1, 0)).unwrap();
    assert_eq!(leader.change_wanted(at_ms(3)), None);
    leader.fetched(at_ms(4), fetch(1, 3)).unwrap();
    let change = leader.change_wanted(at_ms(4)).unwrap();
    assert_eq!(ids(&change), [(0, 100), (1, 101)]);
}

/// The number of checks after which the leader resigns, while these brokers fetch and, perhaps, producers append.
fn checks_until_resignation(leader: &mut Leadership, heard: &[i32], appends: bool) -> Option<u8> {
    let heard = heard.iter().copied().map(NodeId).collect();
    (1..=10).find(|check| {
        if appends {
            leader.appended(at_ms(1), Offset(i64::from(*check)));
        }
        let change = leader.check_followers(&heard);
        change
            .inspect(|change| assert_eq!(ids(change), [(1, 101), (2, 102)]))
            .is_some()
    })
}

#[test]
fn leader_resigns_when_two_active_followers_are_silent() {
    let three = || lead(&partition(&[0, 1, 2]), 0, 0);
    assert_eq!(checks_until_resignation(&mut three(), &[2], true), None);
    let mut two = lead(&partition(&[0, 1]), 0, 0);
    assert_eq!(checks_until_resignation(&mut two, &[], true), None);
    let mut leader = three();
    assert_eq!(
        checks_until_resignation(&mut leader, &[], true),
        Some(SILENT_CHECKS)
    );
    // A controller that knows no resignations does not keep the ISR from shrinking.
    leader.change_answered(at_ms(2), 0, ChangeAnswer::Refused(42));
    assert_eq!(
        ids(&leader.change_wanted(at_ms(5_000)).unwrap()),
        [(0, 100)]
    );
}

/// An idle leader of three replicas with `min.insync.replicas=1`.
fn leader_that_may_commit_alone() -> Leadership {
    let mut leader = lead(&partition(&[0, 1, 2]), 0, 0);
    let config = LeadershipConfig {
        min_insync: 1,
        ..CONFIG
    };
    leader.configure(at_ms(0), config);
    leader
}

#[test]
fn leader_that_may_commit_alone_keeps_its_uncommitted_records() {
    let mut leader = leader_that_may_commit_alone();
    leader.appended(at_ms(1), Offset(1));
    assert_eq!(checks_until_resignation(&mut leader, &[], false), None);
    let change = leader.change_wanted(at_ms(5_000)).unwrap();
    assert_eq!(ids(&change), [(0, 100)]);
    assert_eq!(shrink(&mut leader, 5_000, &[0, 1, 2], 1, &[0]), Offset(1));
    assert_eq!(checks_until_resignation(&mut leader, &[], false), None);
}

#[test]
fn leader_that_may_commit_alone_resigns_only_until_a_record_arrives() {
    let mut leader = leader_that_may_commit_alone();
    assert_eq!(
        checks_until_resignation(&mut leader, &[], false),
        Some(SILENT_CHECKS)
    );
    leader.change_answered(at_ms(1), 0, ChangeAnswer::Lost);
    leader.appended(at_ms(1), Offset(1));
    assert_eq!(checks_until_resignation(&mut leader, &[], false), None);
    let change = leader.change_wanted(at_ms(5_000)).unwrap();
    assert_eq!(ids(&change), [(0, 100)]);
}

#[test]
fn isr_is_kept_for_a_while_when_a_resignation_fails() {
    let mut leader = lead(&partition(&[0, 1, 2]), 0, 0);
    checks_until_resignation(&mut leader, &[], true).unwrap();
    for _ in 0..3 * SILENT_CHECKS {
        leader.change_answered(at_ms(5_000), 0, ChangeAnswer::Lost);
        assert_eq!(leader.change_wanted(at_ms(5_000)), None);
        assert_eq!(leader.poll_timeout(), None);
        assert_eq!(checks_until_resignation(&mut leader, &[], false), Some(1));
    }
    leader.change_answered(at_ms(5_000), 0, ChangeAnswer::Lost);
    let change = leader.change_wanted(at_ms(5_000)).unwrap();
    assert_eq!(ids(&change), [(0, 100)]);
}

#[test]
fn silent_follower_leaves_the_isr_early_only_if_it_holds_records_up_and_can_be_spared() {
    for (min_insync, heard, end, leaves) in [
        (2, &[2][..], 5, true),
        (2, &[2], 0, false),
        (3, &[2], 5, false),
        (1, &[], 5, false),
    ] {
        let mut leader = lead(&partition(&[0, 1, 2]), 0, 0);
        leader.configure(
            at_ms(0),
            LeadershipConfig {
                min_insync,
                ..CONFIG
            },
        );
        leader.fetched(at_ms(1), fetch(1, 0)).unwrap();
        leader.appended(at_ms(1), Offset(end));
        leader.fetched(at_ms(2), fetch(2, end)).unwrap();
        let heard = heard.iter().copied().map(NodeId).collect();
        let check = (1..=10).find(|_| leader.expire_silent_followers(&heard));
        assert_eq!(check, leaves.then_some(SILENT_CHECKS));
        let isr = leader.change_wanted(at_ms(3)).map(|change| ids(&change));
        assert_eq!(isr, leaves.then(|| vec![(0, 100), (2, 102)]));
    }
}

#[test]
fn pushed_follower_stays_in_sync_while_its_confirmations_trail_by_less_than_the_lag() {
    for (delay_ms, leaves) in [(300, false), (1_500, true)] {
        let mut leader = lead(&partition(&[0, 1]), 0, 0);
        let has_left = (1..10_000).any(|ms| {
            let now = at_ms(ms as u64);
            leader.appended(now, Offset(ms));
            leader
                .confirmed(now, fetch(1, (ms - delay_ms).max(0)))
                .unwrap();
            leader.change_wanted(now).is_some()
        });
        assert_eq!(has_left, leaves, "{delay_ms} ms");
    }
}

#[test]
fn returning_follower_is_awaited_only_after_its_backlog() {
    let mut leader = lead(&partition(&[0, 1, 2]), 5, 5);
    leader.fetched(at_ms(1), fetch(2, 5)).unwrap();
    shrink(&mut leader, 2, &[0, 1, 2], 1, &[0, 1]);
    let mut step = |ms, returned_end, end| {
        if let Some(offset) = returned_end {
            leader.fetched(at_ms(ms), fetch(2, offset)).unwrap();
        }
        leader.appended(at_ms(ms), Offset(end));
        leader.fetched(at_ms(ms), fetch(1, end)).unwrap().0
    };
    assert_eq!(step(3, None, 1000), 1000);
    assert_eq!(step(4, Some(5), 1010), 1010);
    assert_eq!(step(5, Some(500), 1020), 1020);
    // What has arrived during the copy is a backlog too.
    assert_eq!(step(6, Some(1005), 1030), 1030);
    assert_eq!(step(7, Some(1020), 1040), 1030);
    assert_eq!(step(8, Some(1030), 1050), 1030);
    assert_eq!(leader.change_wanted(at_ms(8)).unwrap().isr.len(), 3);
}

#[test]
fn joiner_is_exempt_from_the_throttle_until_an_image_has_it_in_the_isr() {
    let with_isr = |partition_epoch, isr: &[i32]| Partition {
        isr: isr.iter().copied().map(NodeId).collect(),
        partition_epoch,
        ..partition(&[0, 1, 2])
    };
    let mut leader = lead(&with_isr(0, &[0, 1]), 5, 5);
    leader.fetched(at_ms(1), fetch(1, 5)).unwrap();
    assert!(!leader.awaits_joiner_at(Offset(5)));
    leader.fetched(at_ms(1), fetch(2, 5)).unwrap();
    leader.change_wanted(at_ms(1)).unwrap();
    leader.change_answered(at_ms(2), 0, changed(1, &[0, 1, 2]));
    assert!(leader.awaits_joiner_at(Offset(5)));
    leader.install(at_ms(3), &with_isr(1, &[0, 1, 2]), &brokers());
    assert!(!leader.awaits_joiner_at(Offset(5)));
}
