//! How long a group takes to settle when its members send heartbeats as they are told to, and how many
//! heartbeats that takes.

use super::*;

/// A consumer that sends its next heartbeat when it was told to, and at once when it has done what it was
/// told, as Kafka's clients do.
struct Timed {
    client: Client,
    next_us: u64,
    joined_us: u64,
    /// When it got its first partition.
    first_us: Option<u64>,
    beats: usize,
}

/// Consumers of the topic `t`, which have yet to join: one each few ms.
fn consumers(bench: &Bench, ids: std::ops::Range<usize>) -> Vec<Timed> {
    let joins = ids.map(|at| {
        let joins_us = bench.now_us + 3_000 * (at as u64 + 1);
        Timed {
            client: Client::new(&format!("m{at:04}"), &["t"]),
            next_us: joins_us,
            joined_us: joins_us,
            first_us: None,
            beats: 0,
        }
    });
    joins.collect()
}

/// Lets so much time pass, in which all of them do what they are told.
fn run(bench: &mut Bench, members: &mut [Timed], ms: u64) {
    let until_us = bench.now_us + ms * 1000;
    loop {
        let next = members.iter_mut().min_by_key(|member| member.next_us);
        let next = next.filter(|member| member.next_us <= until_us);
        let Some(member) = next else {
            break;
        };
        bench.pass_ms(member.next_us.saturating_sub(bench.now_us) / 1000);
        let before = member.client.owned.clone();
        let epoch = member.client.epoch;
        let call = match epoch {
            0 => joins(&member.client.id, &["t"]),
            epoch => owns(&member.client.id, epoch, &before),
        };
        let reply = bench.beats(call);
        member.beats += 1;
        member.client.epoch = reply.epoch;
        let owned = reply.assignment.unwrap_or(before.clone());
        let has_changed = owned != before;
        member.client.owned = owned;
        if !member.client.owned.is_empty() {
            member.first_us.get_or_insert(bench.now_us);
        }
        let pause_ms = match has_changed && epoch != 0 {
            true => 1,
            false => reply.interval_ms as u64,
        };
        member.next_us = bench.now_us + pause_ms * 1000;
    }
    bench.pass_ms(until_us.saturating_sub(bench.now_us) / 1000);
}

/// The longest time from a join to the first partition, ms.
fn longest_ms(members: &[Timed]) -> u64 {
    let times = members.iter().map(|member| {
        let first_us = member.first_us.expect("it has got a partition");
        (first_us - member.joined_us) / 1000
    });
    times.max().unwrap_or(0)
}

#[test]
fn who_joins_a_settled_group_has_its_first_partition_within_a_second() {
    for before in [1, 2, 19, 60] {
        let mut bench = Bench::with(GroupConfig::default());
        bench.add_topic("t", 210);
        let mut members = consumers(&bench, 0..before);
        run(&mut bench, &mut members, 10_000);
        assert_eq!(bench.state("g"), "Stable");
        members.extend(consumers(&bench, before..before + 1));
        run(&mut bench, &mut members, 2_000);
        assert_eq!(bench.state("g"), "Stable");
        let took_ms = longest_ms(&members[before..]);
        assert!(took_ms < 1_000, "{took_ms} ms with {before} others");
    }
}

/// The second assignment has to wait for the interval between two.
#[test]
fn consumers_that_start_together_have_their_partitions_soon_after_the_second_assignment() {
    for count in [3, 20, 60] {
        let mut bench = Bench::with(GroupConfig::default());
        bench.add_topic("t", 210);
        let mut members = consumers(&bench, 0..count);
        run(&mut bench, &mut members, 4_000);
        assert_eq!(bench.state("g"), "Stable");
        let took_ms = longest_ms(&members);
        assert!(took_ms < 1_600, "{took_ms} ms for {count}");
        assert_eq!(members[0].first_us, Some(members[0].joined_us));
    }
}

#[test]
fn a_group_left_alone_sends_two_heartbeats_a_second_for_each_member() {
    let mut bench = Bench::with(GroupConfig::default());
    bench.add_topic("t", 8);
    let mut members = consumers(&bench, 0..4);
    run(&mut bench, &mut members, 10_000);
    let before: usize = members.iter().map(|member| member.beats).sum();
    run(&mut bench, &mut members, 10_000);
    let beats = members.iter().map(|member| member.beats).sum::<usize>() - before;
    assert_eq!(beats, 80);
}

#[test]
fn targets_are_computed_no_sooner_than_an_interval_after_one_another_but_the_first_at_once() {
    let mut bench = Bench::with(GroupConfig::default());
    bench.add_topic("t", 4);
    let epochs = |bench: &Bench| {
        let group = bench.consumer("g");
        (group.epoch(), group.target_epoch())
    };
    let all = bench.of("t", &[0, 1, 2, 3]);
    assert_eq!(bench.beats(joins("a", &["t"])).assignment, Some(all));
    bench.pass_ms(200);
    let b = bench.beats(joins("b", &["t"]));
    // It is told to come when the next one may be computed.
    assert_eq!((b.epoch, b.interval_ms), (2, 800));
    assert_eq!((epochs(&bench), bench.state("g")), ((3, 2), "Assigning"));
    bench.pass_ms(799);
    assert_eq!(bench.beats(beat("a", 2)).interval_ms, 1);
    assert_eq!(epochs(&bench), (3, 2));
    bench.pass_ms(1);
    bench.beats(beat("b", 2));
    assert_eq!(epochs(&bench), (3, 3));
    // A coordinator that loads the log goes on with the same interval.
    bench.beats(joins("c", &["t"]));
    bench.reload();
    bench.pass_ms(999);
    bench.beats(beat("c", 3));
    assert_eq!(epochs(&bench), (4, 3));
    bench.pass_ms(1);
    bench.beats(beat("c", 3));
    assert_eq!(epochs(&bench), (4, 4));
}

#[test]
fn the_groups_own_interval_between_assignments_goes_before_the_brokers() {
    let mut bench = Bench::with(GroupConfig::default());
    bench.add_topic("t", 4);
    bench.configure_group("g", "consumer.assignment.interval.ms", "0");
    bench.beats(joins("a", &["t"]));
    assert_eq!(bench.beats(joins("b", &["t"])).epoch, 3);
    bench.configure_group("g", "consumer.assignment.interval.ms", "3000");
    let c = bench.beats(joins("c", &["t"]));
    assert_eq!((c.epoch, c.interval_ms), (3, 500));
    bench.pass_ms(2_500);
    assert_eq!(bench.beats(beat("c", 3)).interval_ms, 500);
    bench.pass_ms(500);
    assert_eq!(bench.beats(beat("c", 3)).epoch, 4);
}

#[test]
fn a_clock_that_is_set_back_does_not_hold_up_the_next_assignment() {
    let mut bench = Bench::with(GroupConfig::default());
    bench.add_topic("t", 4);
    bench.pass_ms(3_600_000);
    bench.beats(joins("a", &["t"]));
    bench.now_us -= 3_000_000_000;
    assert_eq!(bench.beats(joins("b", &["t"])).epoch, 3);
}
