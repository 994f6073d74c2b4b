//! Where leaders are: after restarts, in maintenance, and by `cluster elect`.

use crate::broker::Broker;
use crate::members::until;
use crate::three::Three;
use crate::tiers_command::run;
use crate::voters::Voters;
use serde_json::{Value, json};

const LEADERS_STAY: &str = "auto.leader.rebalance.enable=false";

fn document(broker: &Broker, command: &str) -> Value {
    let ran = run(broker, &format!("{command} --json"));
    serde_json::from_str(&ran.out).expect(&ran.err)
}

/// One member of each object of a list.
fn each(list: &Value, name: &str) -> Value {
    let objects = list.as_array().expect("a list").iter();
    objects.map(|object| object[name].clone()).collect()
}

/// The leader of each partition of the topic `t`.
fn leaders(broker: &Broker) -> Value {
    let described = document(broker, "topics describe t");
    each(&described["topics"][0]["partitions"], "leader")
}

/// Three voters with one partition for each to lead, after each has been restarted.
fn after_rolling_restart(settings: &[&str]) -> Voters {
    let mut voters = Voters::new(3);
    voters.settings = settings.iter().map(ToString::to_string).collect();
    voters.settings.push("replica.fetch.backoff.ms=50".into());
    voters.start(&[1, 2, 3]);
    run(voters.node(1), "cluster health --wait 30s").ok();
    run(
        voters.node(1),
        "topics create t --replica-assignment 1:2,2:3,3:1",
    )
    .ok();
    for id in 1..=3 {
        voters.take(id).stop();
        voters.start(&[id]);
        run(voters.node(id), "cluster health --wait 30s").ok();
    }
    voters
}

#[test]
fn leaders_are_even_soon_after_a_rolling_restart() {
    let voters = after_rolling_restart(&[]);
    // Kafka's interval is longer than this waits.
    until(|| leaders(voters.node(3)), |it| *it == json!([1, 2, 3]));
    assert_eq!(run(voters.node(3), "cluster health").ok(), "healthy\n");
}

fn leaders_wait_for_an_election(setting: &str) {
    let voters = after_rolling_restart(&[setting]);
    let node = voters.node(3);
    // The batch that drains broker 2 would also return partition 2 to broker 3.
    run(node, "cluster maintenance enable 2").ok();
    assert_eq!(leaders(node), json!([1, 3, 1]));
    assert_eq!(
        run(node, "cluster health").ok(),
        "healthy\n  note: broker 2 is in maintenance\n  note: 1 partition is not led by the preferred replica: t-2\n"
    );
    let ran = run(node, "cluster elect");
    assert!(
        ran.code == 1 && ran.err.contains("t-1: PREFERRED_LEADER_NOT_AVAILABLE"),
        "{ran:?}"
    );
    assert_eq!(leaders(node), json!([1, 3, 3]));
    run(node, "cluster maintenance disable 2").ok();
    assert_eq!(
        run(node, "cluster elect -t t -p 0,2").ok(),
        "no election is needed\n"
    );
    assert_eq!(
        document(node, "cluster elect -t t")["elections"],
        json!([{"topic": "t", "partition": 1, "old_leader": 3, "leader": 2, "error": null}])
    );
}

#[test]
fn leaders_stay_without_auto_leader_rebalance() {
    leaders_wait_for_an_election(LEADERS_STAY);
}

#[test]
fn leaders_stay_for_an_explicit_check_interval() {
    leaders_wait_for_an_election("leader.imbalance.check.interval.seconds=300");
}

#[test]
fn broker_in_maintenance_leads_only_what_it_must_until_it_is_disabled() {
    let mut three = Three::start(&["replica.fetch.backoff.ms=50"]);
    three
        .run("topics create t --replica-assignment 1:2,2:3,2:1", "")
        .ok();
    three.topic_on("lone", &[2]);
    let refusal = |three: &Three, command: &str, code| {
        three
            .run(&format!("cluster maintenance {command}"), "")
            .failed(code)
    };
    assert!(refusal(&three, "enable 7", 1).contains("no broker 7; the brokers are 1,2,3"));
    assert!(refusal(&three, "disable 7", 1).contains("no broker 7"));
    three.take(3).stop();
    assert!(refusal(&three, "enable 2", 3).contains("not healthy: broker 3 is down"));
    assert_eq!(
        three.run("cluster maintenance", "").ok(),
        "no broker is in maintenance\n"
    );
    three.start_broker(3);
    three.run("cluster health --wait 30s", "").ok();

    let said = three.run("cluster maintenance enable 2", "").ok();
    assert!(
        said.ends_with("1 partition that no other replica can lead: lone-0\n"),
        "{said}"
    );
    assert_eq!(leaders(three.broker(1)), json!([1, 3, 1]));
    assert!(refusal(&three, "enable 3", 3).contains("broker 2 is already in maintenance"));
    three.take(2).stop();
    three.start_broker(2);
    three.run("cluster health --wait 30s", "").ok();
    let drained = json!({
        "broker": 2, "state": "drained", "leads": 1, "cannot_move": [{"topic": "lone", "partition": 0}],
    });
    let node = three.broker(1);
    assert_eq!(
        document(node, "cluster maintenance")["brokers"],
        json!([drained])
    );
    assert_eq!(document(node, "cluster maintenance enable 2"), drained);
    assert_eq!(
        each(&document(node, "cluster")["brokers"], "maintenance"),
        json!([false, true, false])
    );
    assert!(run(node, "cluster").ok().contains("rack-2  maintenance"));

    run(node, "cluster maintenance enable 7 --force").ok();
    assert_eq!(
        each(
            &document(node, "cluster maintenance list")["brokers"],
            "broker"
        ),
        json!([2, 7])
    );
    assert_eq!(
        run(node, "cluster maintenance disable 2").ok(),
        "broker 2 is no longer in maintenance\n"
    );
    until(|| leaders(node), |it| *it == json!([1, 2, 2]));
}

#[test]
fn unclean_election_needs_a_name_and_a_confirmation() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2, 3]);
    three.run("produce t", "both\n").ok();
    three.take(3).stop();
    three.run("produce t", "lost\n").ok();
    three.take(2).stop();
    let elect = "cluster elect --unclean -t t --accept-data-loss";
    let ran = until(|| three.run(elect, ""), |ran| ran.code == 1);
    assert!(
        ran.err.contains("ELIGIBLE_LEADERS_NOT_AVAILABLE"),
        "{ran:?}"
    );
    three.start_broker(3);
    for (arguments, code, why) in [
        ("--unclean --accept-data-loss", 2, "--topic"),
        ("--unclean -t t", 3, "may lose acknowledged records"),
        (
            "--unclean -t t -p 1 --accept-data-loss",
            1,
            "has no partition 1",
        ),
        ("-t missing", 1, "no topic 'missing'"),
    ] {
        let said = three
            .run(&format!("cluster elect {arguments}"), "")
            .failed(code);
        assert!(said.contains(why), "{said}");
    }
    assert_eq!(leaders(three.broker(1)), json!([null]));
    assert!(three.run(elect, "").ok().ends_with("1 election held\n"));
    three.wait_for_leader(&topic, 3);
    assert_eq!(three.run("consume t --exit", "").ok(), "both\n");
}

#[test]
fn doctor_names_skewed_leaders_and_an_empty_broker() {
    let mut three = Three::start(&[LEADERS_STAY, "replica.fetch.backoff.ms=50"]);
    let assignment = ["1:2,2:1"; 12].join(",");
    three
        .run(
            &format!("topics create t --replica-assignment {assignment}"),
            "",
        )
        .ok();
    three.take(2).stop();
    three.start_broker(2);
    three.run("cluster health --wait 30s", "").ok();
    let findings = || {
        let mut report = document(three.broker(1), "doctor -i 1");
        let findings = report["findings"].as_array_mut().expect("a list");
        findings.retain(|finding| finding["check"] == "hot_partition");
        report["findings"].take()
    };
    let found = findings();
    assert_eq!(
        each(&found, "problem"),
        json!([
            "Leaders are skewed: broker 1 leads 24 partitions, and broker 2 leads 0.",
            "Broker 3 has no replicas.",
        ])
    );
    assert!(
        found[0]["fix"]
            .to_string()
            .contains("`millstream cluster elect`")
    );
    three.run("cluster elect", "").ok();
    assert_eq!(
        each(&findings(), "problem"),
        json!(["Broker 3 has no replicas."])
    );
    three.run("cluster maintenance enable 3", "").ok();
    assert_eq!(findings(), json!([]));
}
