//! The balancer and its commands with a single controller. `tests/cluster/balance` runs them on a quorum, under load.

use crate::command_line::{Running, run_at};
use crate::members::until;
use crate::records::large;
use crate::three::{Three, partition};
use millstream::wire::ErrorCode;
use millstream_client::internal::BalancerStatus;

/// The machine's disk may be nearly full.
const ANY_DISK: &str = "millstream.balancer.disk.max.percent=100";

/// Asks through a broker that forwards the request.
fn status(three: &Three) -> BalancerStatus {
    let shown = run_at(three.broker(2), &["cluster", "balance", "--json"], b"").ok();
    serde_json::from_str(&shown).unwrap()
}

#[test]
fn dry_run_moves_nothing_and_the_enabled_balancer_does_what_it_has_shown() {
    let three = Three::start(&[ANY_DISK, "millstream.balancer.max.bytes.per.second=4194304"]);
    let topics = ["a", "b", "c"].map(|name| three.topic_on(name, &[1]));
    let holders = || {
        let each = topics
            .iter()
            .map(|it| partition(&mut three.client(1), it).unwrap());
        let mut holders: Vec<_> = each.map(|it| it.replica_nodes.to_vec()).collect();
        holders.sort();
        holders
    };
    let shown = three.run("cluster balance", "").ok();
    assert!(
        shown.starts_with("the balancer is off: 2 replicas with 0 B to copy"),
        "{shown}"
    );
    assert!(
        shown.contains("3 -> 1") && shown.ends_with("use --enable to apply\n"),
        "{shown}"
    );
    assert_eq!(holders(), [[1], [1], [1]]);
    let shown = three.run("cluster balance --enable --wait", "").ok();
    assert!(shown.contains("the balancer is balanced\n"), "{shown}");
    assert_eq!(holders(), [[1], [2], [3]]);
    assert_eq!(
        three.run("cluster balance --disable", "").ok(),
        "the balancer is off\n"
    );
}

#[test]
fn decommission_names_the_maintenance_that_blocks_it() {
    let three = Three::start(&[ANY_DISK]);
    three.topic_on("t", &[1, 3]);
    for mark in ["maintenance.brokers=2", "decommission.brokers=3"] {
        let alter = format!("configs alter broker default --set millstream.{mark}");
        three.run(&alter, "").ok();
    }
    until(
        || three.run("cluster balance", "").out,
        |shown| shown.contains("waiting: a broker that could take it is in maintenance"),
    );
}

#[test]
fn throttled_decommission_survives_its_command_and_blocks_no_producer() {
    let mut three = Three::start(&[
        ANY_DISK,
        "min.insync.replicas=2",
        "offsets.topic.replication.factor=1",
        "millstream.balancer.max.bytes.per.second=1024",
    ]);
    let (wide, topic) = (
        three.topic_on("wide", &[1, 2, 3]),
        three.topic_on("t", &[3]),
    );
    let mut producer = three.client(3);
    for _ in 0..20 {
        producer.append(&topic, 0, large(100_000));
    }
    let refusal = |arguments, code| three.run(arguments, "").failed(code);
    assert!(
        refusal("cluster decommission 3", 3).contains("wide-0 has 3 replicas, and only 2 brokers")
    );
    assert!(refusal("cluster decommission 1", 3).contains("the only controller"));
    assert!(refusal("cluster decommission 9", 1).contains("there is no broker 9"));
    assert!(refusal("cluster unregister 3", 3).contains("broker 3 has 2 replicas"));
    three.delete_topic(&wide.name);
    // The command may ask any shard of any broker, and refuses while it sees that topic.
    for id in 1..=3 {
        for mut client in [(); 8].map(|()| three.client(id)) {
            until(|| partition(&mut client, &wide), Option::is_none);
        }
    }

    let is_copying = |status: &BalancerStatus| status.moves.iter().any(|it| it.copied_bytes > 0);
    let command = Running::start(three.broker(2), &["cluster", "decommission", "3"]);
    let copying = until(|| status(&three), is_copying);
    assert_eq!(copying.throttle_bytes_per_second, Some(1024));
    let shown = three.run("cluster balance", "").ok();
    assert!(shown.contains("the decommission's moves run"), "{shown}");
    // The topic has fewer replicas than min.insync.replicas.
    assert_eq!(
        producer.produce(&topic, 0, large(10)).error_code,
        ErrorCode::NONE
    );
    three.run("cluster decommission 3 --cancel", "").ok();
    let ran = command.finish();
    assert!(
        ran.code == 1 && ran.err.contains("was cancelled"),
        "{ran:?}"
    );
    let replicas = || {
        partition(&mut three.client(1), &topic)
            .unwrap()
            .replica_nodes
            .to_vec()
    };
    until(replicas, |replicas| *replicas == [3]);

    let command = Running::start(three.broker(2), &["cluster", "decommission", "3"]);
    until(|| status(&three), is_copying);
    drop(command);
    let log = three.log(3, &topic);
    let faster =
        "configs alter broker default --set millstream.balancer.max.bytes.per.second=4194304";
    three.run(faster, "").ok();
    let target = until(replicas, |replicas| replicas.len() == 1)[0];
    assert_eq!(three.log(target as usize, &topic), log);
    let shown = three.run("cluster decommission 3", "").ok();
    assert!(
        shown.contains("broker 3 is decommissioned; stop it now"),
        "{shown}"
    );
    let after = until(
        || status(&three),
        |it| it.throttle_bytes_per_second.is_none(),
    );
    assert_eq!(after.brokers.len(), 2);

    // The mark is cleared, so the id can be used again.
    three.take(3).kill();
    three.start_broker(3);
    assert_eq!(status(&three).brokers[2].state, "active");
    assert!(
        three
            .run("cluster unregister 3", "")
            .failed(3)
            .contains("is running")
    );
    three.take(3).kill();
    until(
        || three.run("cluster unregister 3", "").out,
        |out| out == "unregistered broker 3\n",
    );
}
