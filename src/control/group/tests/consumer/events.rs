//! The events of rebalances under both protocols: their causes, their outcomes, and how many there are.

use super::super::calls::commit;
use super::migrating::{assigned, classic_group, classic_join};
use super::regexes::wants;
use super::*;

/// The leader of a classic group assigns these partitions of "t".
fn assign(bench: &mut Bench, joined: &[Joined], parts: &[&[i32]]) {
    let Call::Sync(mut call) = sync(&joined[0].leader, joined[0].generation, &[]) else {
        panic!("another call")
    };
    let members = joined.iter().zip(parts);
    call.assignments = members
        .map(|(it, part)| (it.member.to_string(), assigned(&[("t", part)]).into()))
        .collect();
    let ticket = bench.send(Call::Sync(call));
    assert_eq!(bench.synced(ticket).error, ErrorCode::NONE);
}

/// A stable consumer group of these members on a topic of six partitions, without its events so far.
fn consumer_group(ids: &[&str]) -> (Bench, Vec<Client>) {
    let mut bench = Bench::new();
    bench.add_topic("t", 6);
    let mut clients: Vec<Client> = ids.iter().map(|id| Client::new(id, &["t"])).collect();
    converge(&mut bench, &mut clients);
    bench.events();
    (bench, clients)
}

#[test]
fn expired_classic_member_is_named_when_the_rebalance_begins_and_when_it_ends() {
    let mut bench = Bench::new();
    let members = classic_group(&mut bench, &[&[0, 1], &[2, 3, 4]]);
    let ended = "join 2 Some(5)";
    assert_eq!(bench.causes(), ["join", "join", ended, ended]);
    bench.pass_ms(9000);
    bench.heartbeat(&members[0], 1);
    bench.pass_ms(1000);
    let [began] = &bench.events()[..] else {
        panic!("not one event")
    };
    let cause = format!(
        "client \"client\" (member \"{}\" on 10.0.0.1) sent no heartbeat within session.timeout.ms=10000 and was removed",
        members[1]
    );
    assert_eq!(began.text, format!("rebalance because {cause}"));
    bench.pass_ms(250);
    let joined = bench.rejoin_all(&members[..1]);
    assert!(bench.events().is_empty());
    assign(&mut bench, &joined, &[&[0, 1, 2, 3, 4]]);
    let expected = Event {
        until_ms: began.at_ms + 250,
        rebalance: began.rebalance.clone().map(|details| RebalanceDetails {
            duration_ms: Some(250),
            moved_partitions: Some(3),
            members: Some(1),
            ..details
        }),
        ..began.clone()
    };
    assert_eq!(bench.events(), [expected]);
}

#[test]
fn interrupted_classic_rebalance_is_compared_with_the_last_stable_assignment() {
    let mut bench = Bench::new();
    let members = classic_group(&mut bench, &[&[0], &[1], &[2]]);
    bench.events();
    bench.rejoin_all(&members);
    bench.call(leave(&[(&members[2], None)]));
    let joined = bench.rejoin_all(&members[..2]);
    assign(&mut bench, &joined, &[&[0, 2], &[1]]);
    let expected = ["rejoin", "leave", "rejoin 2 Some(1)", "leave 2 Some(1)"];
    assert_eq!(bench.causes(), expected);
}

#[test]
fn classic_rejoin_without_a_reason_is_explained_by_added_partitions_also_after_a_failover() {
    let mut bench = Bench::new();
    bench.add_topic("t", 1);
    bench.add_topic("other", 1);
    let members = classic_group(&mut bench, &[&[0]]);
    let rejoin = |bench: &mut Bench, part: &[i32]| {
        let joined = bench.join_now(classic_join(&members[0], &[]));
        assign(bench, &[joined], &[part]);
        bench.causes().pop().unwrap()
    };
    bench.grow_topic("t", 2);
    assert_eq!(rejoin(&mut bench, &[0, 1]), "metadata_change 1 Some(1)");
    bench.grow_topic("other", 2);
    assert_eq!(rejoin(&mut bench, &[0, 1]), "rejoin 1 Some(0)");
    bench.reload();
    assert!(bench.events().is_empty());
    bench.grow_topic("t", 4);
    let all = [0, 1, 2, 3];
    assert_eq!(rejoin(&mut bench, &all), "metadata_change 1 Some(2)");
}

#[test]
fn classic_member_that_does_not_rejoin_is_an_event_of_the_running_rebalance() {
    let mut bench = Bench::new();
    let members = classic_group(&mut bench, &[&[0], &[1]]);
    bench.events();
    bench.send(classic_join(&members[0], &[]).into());
    for _ in 0..12 {
        bench.heartbeat(&members[1], 1);
        bench.pass_ms(5000);
    }
    let lines = bench.event_lines();
    let removed = "did not rejoin within max.poll.interval.ms=60000 and was removed";
    assert!(lines.len() == 2 && lines[1].contains(removed), "{lines:?}");
}

#[test]
fn classic_member_that_dies_while_it_joins_has_fallen_silent_even_if_its_timeouts_are_equal() {
    let mut bench = Bench::new();
    let members = classic_group(&mut bench, &[&[0]]);
    bench.events();
    let mut join = classic_join(&members[0], &[]);
    join.rebalance_timeout_ms = join.session_timeout_ms;
    bench.join_now(join);
    bench.pass_ms(10_000);
    let events = bench.events();
    let removal = events.last().unwrap();
    assert_eq!(removal.cause, "session_timeout", "{events:?}");
    assert!(
        removal.text.contains("fell silent during a rebalance"),
        "{events:?}"
    );
}

#[test]
fn unreadable_classic_assignment_has_no_count_and_a_large_one_is_counted_later() {
    let mut bench = Bench::new();
    let members = bench.stable_group(1);
    assert_eq!(bench.causes(), ["join", "join 1 None"]);
    bench.call(leave(&[(&members[0], None)]));
    assert_eq!(bench.causes(), ["leave 0 Some(0)"]);
    let partitions = Vec::from_iter(0..100_000);
    classic_group(&mut bench, &[&partitions[..50_000], &partitions[50_000..]]);
    let mut events = bench.coordinator.take_events().unwrap();
    assert_eq!(events.ready.len(), 2);
    let ended = events.uncounted.pop().unwrap().into_events();
    let details = ended[0].rebalance.as_ref().unwrap();
    assert_eq!(details.moved_partitions, Some(100_000));
}

#[test]
fn start_of_a_thousand_members_has_ten_lines() {
    let mut bench = Bench::new();

    for _ in 0..1000 {
        bench.begin(join("").into());
    }
    bench.pass_ms(GATHER_MS);
    let leader = bench.classic("g").roster().leader().unwrap().id.clone();
    bench.begin(sync(&leader, 1, &[]));
    let lines = bench.event_lines();
    assert_eq!(lines.len(), 10);
    assert!(lines[5].starts_with("rebalance with 1000 joins because"));
}

#[test]
fn consumer_rebalance_ends_when_the_last_member_has_its_target() {
    let (mut bench, mut clients) = consumer_group(&["a"]);
    clients.extend([Client::new("b", &["t"]), Client::new("c", &["t"])]);
    clients[1].beat(&mut bench);
    clients[2].beat(&mut bench);
    clients[0].beat(&mut bench);
    clients[0].beat(&mut bench);
    clients[2].beat(&mut bench);
    assert_eq!(bench.causes(), ["join", "join"]);
    assert_eq!(bench.state("g"), "Reconciling");
    clients[1].beat(&mut bench);
    // The partition that was meant for b until c joined counts once.
    assert_eq!(bench.causes(), ["join 3 Some(4)", "join 3 Some(4)"]);
    converge(&mut bench, &mut clients);
    assert!(bench.events().is_empty());
}

#[test]
fn consumer_rebalances_have_their_causes() {
    let (mut bench, mut clients) = consumer_group(&["a", "b"]);
    bench.grow_topic("t", 8);
    converge(&mut bench, &mut clients);
    let grown = ["metadata_change", "metadata_change 2 Some(2)"];
    assert_eq!(bench.causes(), grown);
    bench.beats(ConsumerHeartbeat {
        topics: Some(vec!["t".into(), "absent".into()]),
        ..beat("b", clients[1].epoch)
    });
    converge(&mut bench, &mut clients);
    let changed = ["subscription_change", "subscription_change 2 Some(0)"];
    assert_eq!(bench.causes(), changed);
    bench.beats(beat("b", -1));
    converge(&mut bench, &mut clients[..1]);
    assert_eq!(bench.causes(), ["leave", "leave 1 Some(4)"]);
    bench.pass_ms(CONSUMER_SESSION_MS);
    let expired = "rebalance because client \"client\" (member \"a\" on 10.0.0.1) sent no \
                   heartbeat within consumer.session.timeout.ms=45000 and was removed";
    assert_eq!(bench.events()[0].text, expired);
}

#[test]
fn consumer_that_keeps_revoked_partitions_exceeds_its_poll_interval() {
    let (mut bench, mut clients) = consumer_group(&["a"]);
    let mut second = Client::new("b", &["t"]);
    for _ in 0..4 {
        second.beat(&mut bench);
        if bench.consumer("g").members().contains_key("a") {
            bench.beats(owns("a", clients[0].epoch, &clients[0].owned));
        }
        bench.pass_ms(20_000);
    }
    clients[0] = second;
    converge(&mut bench, &mut clients);
    let causes = bench.causes();
    assert_eq!(causes[..2], ["join", "max_poll_interval"]);
    assert_eq!(causes[3], "max_poll_interval 1 Some(6)");
}

#[test]
fn regular_expression_joins_once_and_a_new_matching_topic_is_a_metadata_change() {
    let mut bench = Bench::new();
    bench.add_topic("foo", 2);
    bench.beats(wants("a", "foo.*"));
    bench.pass_ms(10);
    bench.beats(beat("a", 1));
    assert_eq!(bench.causes(), ["join", "join 1 Some(2)"]);
    bench.add_topic("foo-1", 3);
    bench.pass_ms(11_000);
    bench.beats(beat("a", 2));
    bench.pass_ms(10);
    bench.beats(beat("a", 2));
    let matched = ["metadata_change", "metadata_change 1 Some(3)"];
    assert_eq!(bench.causes(), matched);
}

#[test]
fn static_member_keeps_its_partitions_through_a_restart() {
    let mut bench = Bench::new();
    bench.add_topic("t", 6);
    bench.add_topic("u", 1);
    let start = |member, topics: &[&str]| ConsumerHeartbeat {
        instance: Some("i".into()),
        ..joins(member, topics)
    };
    bench.beats(start("a", &["t"]));
    assert_eq!(bench.causes(), ["join 1 Some(6)"]);
    bench.beats(static_beat("a", -2));
    bench.beats(start("b", &["t"]));
    assert!(bench.events().is_empty());
    bench.beats(static_beat("b", -2));
    bench.beats(start("c", &["t", "u"]));
    assert_eq!(bench.causes(), ["subscription_change 1 Some(1)"]);
    bench.beats(static_beat("c", -2));
    bench.pass_ms(CONSUMER_SESSION_MS);
    let removed = bench.events().pop().unwrap();
    assert_eq!(removed.cause, "session_timeout");
    assert!(removed.text.contains("left, did not return"), "{removed:?}");
}

#[test]
fn failover_has_no_events_even_during_a_rebalance() {
    let (mut bench, mut clients) = consumer_group(&["a"]);
    clients.push(Client::new("b", &["t"]));
    clients[1].beat(&mut bench);
    bench.events();
    bench.reload();
    converge(&mut bench, &mut clients);
    assert!(bench.events().is_empty());
    assert!(bench.coordinator.groups_with_members().eq(["g"]));
    bench.beats(beat("b", -1));
    converge(&mut bench, &mut clients[..1]);
    assert_eq!(bench.causes(), ["leave", "leave 1 Some(3)"]);
    bench.beats(beat("a", -1));
    assert_eq!(bench.coordinator.groups_with_members().count(), 0);
}

#[test]
fn rebalance_outlasts_a_change_of_protocol() {
    let mut bench = Bench::new();
    bench.add_topic("t", 2);
    let members = classic_group(&mut bench, &[&[0, 1]]);
    bench.events();
    bench.beats(joins("new", &["t"]));
    bench.beats(beat("new", -1));
    let joined = bench.join_now(classic_join(&members[0], &[0, 1]));
    assign(&mut bench, &[joined], &[&[0, 1]]);
    let expected = ["join", "leave", "join 1 None", "leave 1 None"];
    assert_eq!(bench.causes(), expected);
}

#[test]
fn offsets_that_go_with_their_topic_are_one_event_for_a_group() {
    let mut bench = Bench::new();
    bench.add_topic("t", 2);
    bench.call(commit("", -1, &[("t", 0, 5), ("t", 1, 5), ("u", 0, 5)]));
    bench.remove_topic("t");
    let deleted = "committed offsets were deleted with their topic: group \"g\", topic t";
    assert_eq!(bench.event_lines(), [deleted]);
}
