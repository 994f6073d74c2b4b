//! Who leads after what.

use super::*;
use crate::controller::ElectionKind;

const ALL: Option<&[(String, Vec<PartitionIndex>)]> = None;

#[test]
fn the_last_replicas_in_sync_stay_eligible_and_lead_when_they_are_back() {
    let mut world = World::of(3);
    world.configure("min.insync.replicas", "2");
    world.lose(&[3]);
    assert_eq!(world.standing(), (1, vec![1, 2], vec![]));
    world.lose(&[2]);
    assert_eq!(world.standing(), (1, vec![1], vec![2]));
    world.lose(&[1]);
    assert_eq!(world.standing(), (-1, vec![], vec![1, 2]));
    // The third has not seen everything.
    world.beat(3, |_| {}).expect("heard");
    assert_eq!(world.standing(), (-1, vec![], vec![1, 2]));
    world.beat(2, |_| {}).expect("heard");
    assert_eq!(world.standing(), (2, vec![2], vec![1]));
    assert!(!world.partition().recovering);
    world.sync(&[2, 3]);
    assert_eq!(world.standing(), (2, vec![2, 3], vec![]));
}

#[test]
fn an_eligible_replica_that_stopped_uncleanly_is_eligible_no_more() {
    let mut world = World::of(2);
    world.configure("min.insync.replicas", "2");
    world.lose(&[2]);
    world.lose(&[1]);
    assert_eq!(world.standing(), (-1, vec![], vec![1, 2]));
    world.register(&registration(2, 1)).expect("registered");
    assert_eq!(world.standing(), (-1, vec![], vec![1]));
    world.beat(2, |_| {}).expect("heard");
    assert_eq!(world.partition().leader.0, -1);
    world.beat(1, |_| {}).expect("heard");
    assert_eq!(world.standing(), (1, vec![1], vec![]));
}

#[test]
fn the_last_leader_known_leads_again_where_nobody_has_everything_and_says_so() {
    let mut world = World::of(2);
    world.lose(&[2]);
    world.lose(&[1]);
    assert_eq!(world.partition().last_known_elr, nodes(&[1]));
    world.register(&registration(1, 1)).expect("registered");
    assert_eq!(world.standing(), (-1, vec![], vec![]));
    world.beat(2, |_| {}).expect("heard");
    assert_eq!(world.partition().leader.0, -1);
    world.beat(1, |_| {}).expect("heard");
    assert_eq!(world.standing(), (1, vec![1], vec![]));
    assert!(world.partition().recovering);
    assert_eq!(world.partition().last_known_elr, []);
}

#[test]
fn a_replica_without_everything_leads_only_where_that_is_allowed() {
    let mut world = World::of(2);
    world.lose(&[2]);
    world.lose(&[1]);
    world.beat(2, |_| {}).expect("heard");
    assert_eq!(world.partition().leader.0, -1);
    let nothing = world.cluster().elect_uncleanly();
    assert_eq!((nothing.records.len(), nothing.outcome), (0, false));
    world.configure("unclean.leader.election.enable", "true");
    let decision = world.cluster().elect_uncleanly();
    world.apply(decision);
    assert_eq!(world.standing(), (2, vec![2], vec![]));
    assert!(world.partition().recovering);
}

#[test]
fn an_operator_can_have_anybody_lead_where_nobody_does() {
    let mut world = World::of(2);
    world.lose(&[2]);
    let elect = |world: &mut World| {
        let decision = world.cluster().elect_leaders(ElectionKind::Unclean, ALL);
        let (_, mut elected) = world.apply(decision).remove(0);
        let result = elected.pop();
        result.map(|(_, result)| result.map_err(|why| why.code))
    };
    assert_eq!(elect(&mut world), None);
    world.lose(&[1]);
    let none = ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE;
    assert_eq!(elect(&mut world), Some(Err(none)));
    world.beat(2, |_| {}).expect("heard");
    assert_eq!(elect(&mut world), Some(Ok(())));
    assert_eq!(world.partition().leader.0, 2);
}

#[test]
fn the_preferred_leader_leads_again_once_it_is_in_sync() {
    let mut world = World::of(3);
    let asked = [
        ("t".to_string(), vec![PartitionIndex(0)]),
        ("x".to_string(), vec![PartitionIndex(0)]),
    ];
    let elect = |world: &mut World| {
        let decision = world
            .cluster()
            .elect_leaders(ElectionKind::Preferred, Some(&asked));
        let elected = world.apply(decision);
        let results = elected.into_iter().flat_map(|(_, results)| results);
        let codes = results.map(|(_, result)| match result {
            Ok(()) => ErrorCode::NONE,
            Err(why) => why.code,
        });
        codes.collect::<Vec<_>>()
    };
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    assert_eq!(elect(&mut world), [ErrorCode::ELECTION_NOT_NEEDED, unknown]);
    world.lose(&[1]);
    world.beat(1, |_| {}).expect("heard");
    let not_yet = ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE;
    assert_eq!(elect(&mut world), [not_yet, unknown]);
    assert_eq!(world.cluster().balance_leaders().records, []);
    world.sync(&[2, 3, 1]);
    let decision = world.cluster().balance_leaders();
    assert!(!world.apply(decision), "there is no more to balance");
    assert_eq!(world.partition().leader.0, 1);
    assert_eq!(elect(&mut world), [ErrorCode::ELECTION_NOT_NEEDED, unknown]);
}
