//! Large groups, whose targets jobs compute while the group goes on changing.

use super::*;

/// A group with the member `a` and all partitions of `t`.
fn started(config: GroupConfig, large_groups: LargeGroups, partitions: i32) -> Bench {
    let mut bench = Bench::with(config);
    bench.coordinator.large_groups = large_groups;
    bench.add_topic("t", partitions);
    let first = bench.beats(joins("a", &["t"])).assignment;
    assert_eq!(first.map(|it| it.len()), Some(partitions as usize));
    assert!(bench.assignments.is_empty(), "the first needs no job");
    bench
}

/// The same after `b` has joined, whose job has run.
fn assigning() -> Bench {
    let mut bench = started(assigning_at_once(), all_are_large(0), 6);
    let b = bench.beats(joins("b", &["t"]));
    assert_eq!((b.epoch, b.interval_ms), (2, 100));
    assert_eq!((epochs(&bench), bench.assignments.len()), ((3, 2), 1));
    bench
}

fn epochs(bench: &Bench) -> (i32, i32) {
    let group = bench.consumer("g");
    (group.epoch(), group.target_epoch())
}

fn targets(bench: &Bench) -> Vec<(&str, usize)> {
    let targets = bench.consumer("g").target().iter();
    targets.map(|(id, it)| (&**id, it.len())).collect()
}

#[test]
fn result_of_an_earlier_epoch_is_the_target_of_that_epoch() {
    let mut bench = assigning();
    bench.beats(joins("c", &["t"]));
    assert_eq!(bench.assignments.len(), 1, "one job at a time");
    bench.finish_jobs();
    assert_eq!(epochs(&bench), (4, 3));
    assert_eq!(targets(&bench), [("a", 3), ("b", 3)]);
    bench.beats(beat("c", 2));
    bench.finish_jobs();
    assert_eq!(epochs(&bench), (4, 4));
    assert_eq!(targets(&bench), [("a", 2), ("b", 2), ("c", 2)]);
}

#[test]
fn member_that_has_left_meanwhile_gets_no_target() {
    let mut bench = assigning();
    bench.beats(beat("b", -1));
    bench.finish_jobs();
    assert_eq!((epochs(&bench), targets(&bench)), ((4, 3), vec![("a", 3)]));
}

#[test]
fn successor_of_a_static_member_gets_its_target() {
    let mut bench = started(assigning_at_once(), all_are_large(0), 6);
    let joins = |id| ConsumerHeartbeat {
        instance: Some("i".into()),
        ..joins(id, &["t"])
    };
    bench.beats(joins("old"));
    bench.beats(static_beat("old", -2));
    bench.beats(joins("new"));
    bench.finish_jobs();
    assert_eq!(epochs(&bench), (3, 3));
    assert_eq!(targets(&bench), [("a", 3), ("new", 3)]);
}

#[test]
fn result_is_ignored_after_a_resignation_even_in_the_same_epoch() {
    let mut bench = assigning();
    bench.coordinator.unload();
    bench.reload();
    let at = bench.log.len();
    bench.beats(beat("b", 2));
    let current = bench.assignments.pop();
    bench.finish_jobs();
    bench.nothing_since(at);
    bench.assignments.extend(current);
    bench.finish_jobs();
    assert_eq!(epochs(&bench), (3, 3));
}

#[test]
fn dropped_result_is_computed_again() {
    let mut bench = assigning();
    bench.assignments.clear();
    bench.beats(beat("b", 2));
    bench.finish_jobs();
    assert_eq!(epochs(&bench), (3, 3));
}

#[test]
fn only_large_groups_wait_for_the_default_interval() {
    let large_groups = LargeGroups::new(1000, 1000);
    let mut small = started(assigning_at_once(), large_groups, 1000);
    assert_eq!(small.beats(joins("b", &["t"])).epoch, 3);

    let mut large = started(assigning_at_once(), large_groups, 2000);
    assert_eq!(large.beats(joins("b", &["t"])).interval_ms, 1000);
    large.pass_ms(999);
    large.beats(beat("b", 2));
    assert!(large.assignments.is_empty());
    large.pass_ms(1);
    large.beats(beat("b", 2));
    large.pass_ms(10);
    assert_eq!(epochs(&large), (3, 3));

    large.configure_group("g", "consumer.assignment.interval.ms", "0");
    large.beats(joins("c", &["t"]));
    large.pass_ms(10);
    assert_eq!(epochs(&large), (4, 4));
}

fn in_small_batches() -> GroupConfig {
    GroupConfig {
        batch_bytes_max: 1000,
        ..assigning_at_once()
    }
}

#[test]
fn target_that_exceeds_a_batch_is_written_in_turns_and_a_failover_between_them_loses_nothing() {
    for fails_over in [false, true] {
        let mut bench = started(in_small_batches(), all_are_large(1000), 40);
        let mut clients: Vec<Client> = (0..39)
            .map(|at| Client::new(&format!("m{at}"), &["t"]))
            .collect();
        for client in &mut clients {
            client.beat(&mut bench);
        }
        bench.pass_ms(1000);
        clients[0].beat(&mut bench);
        bench.finish_jobs();
        assert!((2..40).contains(&targets(&bench).len()));
        assert_eq!(epochs(&bench), (41, 2));
        if fails_over {
            bench.reload();
        }
        clients[0].beat(&mut bench);
        assert_eq!(bench.assignments.len(), usize::from(fails_over));
        bench.pass_ms(20);
        assert_eq!(epochs(&bench), (41, 41));
        bench.beats(owns("a", 2, &Partitions::new()));
        converge(&mut bench, &mut clients);
        assert!(clients.iter().all(|client| client.owned.len() == 1));
    }
}

#[test]
fn target_that_no_batch_holds_is_retried_after_a_pause() {
    let mut bench = started(in_small_batches(), all_are_large(0), 1);
    bench.grow_topic("t", 300);
    bench.beats(beat("a", 2));
    bench.pass_ms(9_999);
    bench.beats(beat("a", 2));
    assert_eq!((epochs(&bench), bench.assignments.len()), ((3, 2), 0));
    bench.pass_ms(1);
    bench.beats(beat("a", 2));
    assert_eq!(bench.assignments.len(), 1);
}
