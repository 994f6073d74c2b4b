//! What a leader may ask of its in-sync set.

use super::*;

#[test]
fn the_set_shrinks_and_grows_without_a_new_leader_epoch() {
    let mut world = World::of(3);
    let (leader_epoch, partition_epoch) = {
        let partition = world.partition();
        (partition.leader_epoch, partition.partition_epoch)
    };
    let wish = world.wish(&[1, 2]);
    let answer = world.alter(&wish);
    assert_eq!(answer.error_code, ErrorCode::NONE);
    assert_eq!((answer.leader_id, &answer.isr[..]), (1, &[1, 2][..]));
    assert_eq!(answer.partition_epoch, partition_epoch + 1);
    world.sync(&[1, 2, 3]);
    assert_eq!(world.partition().leader_epoch, leader_epoch);
    assert_eq!(world.standing(), (1, vec![1, 2, 3], vec![]));
}

#[test]
fn version_2_names_the_members_without_their_epochs() {
    let mut world = World::of(2);
    let mut wish = world.wish(&[]);
    wish.topics[0].partitions[0].new_isr = vec![1];
    assert_eq!(world.alter(&wish).error_code, ErrorCode::NONE);
    assert_eq!(world.standing(), (1, vec![1], vec![]));
}

#[test]
fn a_wish_that_does_not_fit_is_refused_and_changes_nothing() {
    let mut world = World::of(4);
    world.create("led-by-4", &[&[4]]);
    world.sync(&[1, 2]);
    world.lose(&[3]);
    world.beat(4, |it| it.want_shut_down = true).expect("heard");
    let before = world.image.clone();
    let old = world.epoch(2) - 1;
    let mut refusal = |isr: &[i32], set: &dyn Fn(&mut AlterPartitionChange)| {
        let mut wish = world.wish(isr);
        set(&mut wish.topics[0].partitions[0]);
        world.alter(&wish).error_code
    };
    let as_it_is = |_: &mut AlterPartitionChange| {};
    let cases = [
        (
            refusal(&[1], &|it| it.leader_epoch += 1),
            ErrorCode::NOT_CONTROLLER,
        ),
        (
            refusal(&[1], &|it| it.partition_epoch += 1),
            ErrorCode::NOT_CONTROLLER,
        ),
        (
            refusal(&[1], &|it| it.leader_epoch -= 1),
            ErrorCode::FENCED_LEADER_EPOCH,
        ),
        (
            refusal(&[1], &|it| it.partition_epoch -= 1),
            ErrorCode::INVALID_UPDATE_VERSION,
        ),
        (
            refusal(&[1], &|it| it.partition_index = 9),
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ),
        (refusal(&[2], &as_it_is), ErrorCode::INVALID_REQUEST),
        (refusal(&[], &as_it_is), ErrorCode::INVALID_REQUEST),
        (refusal(&[1, 1], &as_it_is), ErrorCode::INVALID_REQUEST),
        (refusal(&[1, 7], &as_it_is), ErrorCode::INVALID_REQUEST),
        (
            refusal(&[1], &|it| it.leader_recovery_state = 1),
            ErrorCode::INVALID_REQUEST,
        ),
        // Fenced, about to stop, and another process than the one that fetched.
        (refusal(&[1, 3], &as_it_is), ErrorCode::INELIGIBLE_REPLICA),
        (refusal(&[1, 4], &as_it_is), ErrorCode::INELIGIBLE_REPLICA),
        (
            refusal(&[1, 2], &|it| it.new_isr_with_epochs[1].broker_epoch = old),
            ErrorCode::INELIGIBLE_REPLICA,
        ),
    ];
    for (at, (found, expected)) in cases.into_iter().enumerate() {
        assert_eq!(found, expected, "case {at}");
    }
    let mut wish = world.wish(&[1, 2]);
    wish.topics[0].topic_id = Uuid::ZERO;
    assert_eq!(world.alter(&wish).error_code, ErrorCode::UNKNOWN_TOPIC_ID);
    let mut wish = world.wish(&[2]);
    (wish.broker_id, wish.broker_epoch) = (2, world.epoch(2));
    assert_eq!(world.alter(&wish).error_code, ErrorCode::INVALID_REQUEST);
    wish.broker_epoch += 1;
    let stale = world.cluster().alter_partitions(&wish).outcome;
    assert_eq!(
        stale.expect_err("stale").code,
        ErrorCode::STALE_BROKER_EPOCH
    );
    assert_eq!(world.image, before);
}

#[test]
fn a_partition_that_is_named_twice_is_changed_once() {
    let mut world = World::of(3);
    let mut wish = world.wish(&[1, 2]);
    let again = wish.topics[0].partitions[0].clone();
    wish.topics[0].partitions.push(again);
    let decision = world.cluster().alter_partitions(&wish);
    assert_eq!(decision.records.len(), 1);
    let answer = world.apply(decision).expect("a known broker");
    let second = &answer.topics[0].partitions[1];
    assert_eq!(second.error_code, ErrorCode::INVALID_UPDATE_VERSION);
}

#[test]
fn a_leader_that_has_recovered_says_so_and_gets_company() {
    let mut world = World::of(2);
    world.configure("unclean.leader.election.enable", "true");
    world.sync(&[1]);
    world.lose(&[1]);
    assert_eq!(world.standing(), (2, vec![2], vec![]));
    assert!(world.partition().recovering);
    world.beat(1, |_| {}).expect("heard");
    let mut early = world.wish(&[2, 1]);
    early.topics[0].partitions[0].leader_recovery_state = 1;
    assert_eq!(world.alter(&early).error_code, ErrorCode::INVALID_REQUEST);
    world.sync(&[2, 1]);
    assert!(!world.partition().recovering);
}

pub(super) fn resign(world: &mut World, isr: &[i32]) -> ErrorCode {
    let request = world.wish(isr);
    let cluster = Cluster::new(&world.image, &world.rules);
    let decision = cluster.alter_partitions_or_resign(&mut world.sessions, world.now, &request);
    world.apply(decision).expect("a known broker").topics[0].partitions[0].error_code
}

#[test]
fn leader_resigns_only_to_followers_that_send_heartbeats() {
    let mut world = World::of(3);
    world.now.monotonic_us += 4_000_000;
    world.beat(2, |_| {}).expect("heard");
    assert_eq!(resign(&mut world, &[2]), ErrorCode::INVALID_REQUEST);
    assert_eq!(resign(&mut world, &[2, 2]), ErrorCode::INVALID_REQUEST);
    assert_eq!(resign(&mut world, &[2, 3]), ErrorCode::INELIGIBLE_REPLICA);
    world.beat(3, |_| {}).expect("heard");
    assert_eq!(resign(&mut world, &[2, 3]), ErrorCode::NEW_LEADER_ELECTED);
    assert_eq!(world.standing(), (2, vec![2, 3], vec![]));

    world.sync(&[1, 2, 3]);
    world.beat(1, |_| {}).expect("heard");
    assert_eq!(resign(&mut world, &[1, 3]), ErrorCode::INELIGIBLE_REPLICA);
    for elections in [0, 1] {
        let skipped = world.sessions.skip_round();
        let balanced = world
            .cluster()
            .balance_leaders_except(&skipped, &Default::default());
        assert_eq!(balanced.records.len(), elections);
    }
}

#[test]
fn repeated_resignation_succeeds_with_rare_heartbeats() {
    let mut world = World::of(3);
    world.sessions.set_timeout_ms(30_000);
    // The two heartbeats are never both recent.
    for (follower, expected) in [
        (2, ErrorCode::INELIGIBLE_REPLICA),
        (3, ErrorCode::NEW_LEADER_ELECTED),
    ] {
        world.now.monotonic_us += 4_000_000;
        assert_eq!(resign(&mut world, &[2, 3]), ErrorCode::INELIGIBLE_REPLICA);
        world.beat(follower, |_| {}).expect("heard");
        world.now.monotonic_us += 6_000_000;
        assert_eq!(resign(&mut world, &[2, 3]), expected);
    }
}

#[test]
fn heartbeats_after_an_earlier_resignation_do_not_count() {
    let mut world = World::of(3);
    world.sessions.set_timeout_ms(30_000);
    world.now.monotonic_us += 4_000_000;
    assert_eq!(resign(&mut world, &[2, 3]), ErrorCode::INELIGIBLE_REPLICA);
    for follower in [2, 3] {
        world.beat(follower, |_| {}).expect("heard");
    }
    world.now.monotonic_us += 15_000_000;
    assert_eq!(resign(&mut world, &[2, 3]), ErrorCode::INELIGIBLE_REPLICA);
}
