//! `millstream txns` and `/metrics` name the transactions that block read_committed consumers.

use crate::broker::{Broker, Directory, Topic};
use crate::command_line::{Ran, run_at};
use crate::create_acls::AUTHORIZER;
use crate::members::until;
use crate::metrics::ask;
use crate::three::Three;
use crate::transactor::Transactor;
use crate::write_txn_markers::{UNVERIFIED, open_transaction};
use millstream::wire::ErrorCode;
use serde_json::{Value, json};

/// A hanging transaction of producer 900 at offset 0, and an ongoing one at offset 1.
fn blocked_topic(directory: &Directory, id: &str) -> (Broker, Topic, Transactor) {
    let settings = [
        "num.shards=2",
        UNVERIFIED,
        "transaction.state.log.num.partitions=2",
        "millstream.metrics.listener=127.0.0.1:0",
    ];
    let broker = Broker::start(directory, &settings);
    let topic = broker.topic("orders", 2);
    open_transaction(&mut broker.client(), &topic, (900, 0));
    let mut producer = Transactor::new(&broker, id);
    assert_eq!(producer.produce(12, &topic, 0), ErrorCode::NONE);
    Transactor::new(&broker, "idle");
    (broker, topic, producer)
}

fn txns(broker: &Broker, arguments: &str) -> Ran {
    let arguments: Vec<_> = ["txns"].into_iter().chain(arguments.split(' ')).collect();
    run_at(broker, &arguments, b"")
}

fn column(broker: &Broker, arguments: &str, field: &str) -> Value {
    let document: Value =
        serde_json::from_str(&txns(broker, &format!("{arguments} --json")).ok()).unwrap();
    let rows = document.as_object().unwrap().values().next().unwrap();
    rows.as_array()
        .unwrap()
        .iter()
        .map(|row| row[field].clone())
        .collect()
}

#[test]
fn list_and_describe_show_ongoing_and_hanging_transactions() {
    let directory = Directory::new();
    let (broker, _, _) = blocked_topic(&directory, "billing");
    for (arguments, field, expected) in [
        ("list", "state", json!(["Ongoing", "Empty"])),
        ("list --state Empty", "open_since_ms", json!([null])),
        ("list --pattern b.*", "transactional_id", json!(["billing"])),
        (
            "list --older-than 1ms",
            "transactional_id",
            json!(["billing"]),
        ),
        ("list --older-than 1h", "state", json!([])),
        ("list --producer-id 900", "state", json!([])),
        ("describe billing", "partitions", json!([{"orders": [0]}])),
        (
            "describe --topic orders",
            "transactional_id",
            json!([null, "billing"]),
        ),
        ("describe --topic orders", "blocked_offsets", json!([2, 1])),
        (
            "describe --all-topics",
            "state",
            json!(["Hanging", "Ongoing"]),
        ),
    ] {
        assert_eq!(column(&broker, arguments, field), expected, "{arguments}");
    }
    assert!(
        txns(&broker, "describe billing")
            .ok()
            .ends_with("600000  orders:0\n")
    );
    for (arguments, code, message) in [
        ("list --state open", 1, "unknown transaction state 'open'"),
        ("list --pattern (", 1, "INVALID_REGULAR_EXPRESSION"),
        ("describe nobody", 1, "no transactional id 'nobody'"),
        ("describe --topic nothing", 1, "no topic 'nothing'"),
        ("describe", 2, "required"),
    ] {
        assert!(
            txns(&broker, arguments).failed(code).contains(message),
            "{arguments}"
        );
    }
}

#[test]
fn abort_ends_whole_transactions_and_single_partitions_only_if_hanging() {
    let directory = Directory::new();
    let (broker, topic, mut producer) = blocked_topic(&directory, "billing");
    let at_offset = |offset| {
        txns(
            &broker,
            &format!("abort --topic orders --partition 0 --start-offset {offset}"),
        )
    };
    assert!(at_offset(1).failed(1).contains("not hanging"));
    assert!(at_offset(2).failed(1).contains("no open transaction"));
    assert!(
        txns(&broker, "abort idle")
            .failed(1)
            .contains("no ongoing transaction")
    );
    txns(&broker, "abort --topic orders").failed(2);
    at_offset(0).ok();
    assert_eq!(producer.stable(&topic), (1, vec![0]));
    txns(&broker, "abort billing").ok();
    assert_eq!(producer.stable(&topic), (4, vec![0, 1]));
    assert_eq!(producer.end(5, true), ErrorCode::PRODUCER_FENCED);
}

#[test]
fn metrics_name_the_blocking_producer_and_the_oldest_transaction() {
    let directory = Directory::new();
    let (broker, _, mut producer) = blocked_topic(&directory, "bill\"ing\n");
    let scrape = || {
        ask(
            broker.metrics_port(),
            b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n",
        )
    };
    let oldest = r#"millstream_transaction_oldest_open_seconds{topic="orders",transactional_id="bill\"ing\n","#;
    let page = until(scrape, |page| page.contains(oldest));
    for sample in [
        r#"kafka_cluster_partition_laststableoffsetlag{topic="orders",partition="0"} 2"#,
        r#"kafka_cluster_partition_laststableoffsetlag{topic="orders",partition="1"} 0"#,
        r#"millstream_partition_blocking_producer_id{topic="orders",partition="0"} 900"#,
        "kafka_server_replicamanager_partitionswithlatetransactionscount 0",
        "kafka_server_replicamanager_produceridcount 2",
        "millstream_transactional_ids 2",
        "millstream_transactions_open 1",
    ] {
        assert!(page.lines().any(|line| line == sample), "{sample}");
    }
    assert_eq!(producer.end(5, true), ErrorCode::NONE);
    assert!(!scrape().contains(oldest));
}

#[test]
fn a_transaction_is_not_taken_for_hanging_while_a_coordinator_is_offline() {
    let mut three = Three::start(&[
        UNVERIFIED,
        "transaction.state.log.num.partitions=3",
        "transaction.state.log.replication.factor=1",
        "transaction.state.log.min.isr=1",
    ]);
    let topic = three.topic_on("orders", &[1]);
    open_transaction(&mut three.client(1), &topic, (900, 0));
    // Creates `__transaction_state`, with one partition on each broker.
    txns(three.broker(1), "describe unused").failed(1);
    three.take(3).stop();
    let states = || column(three.broker(1), "describe --topic orders", "state");
    until(states, |states| *states == json!(["Unknown"]));
    let abort = "abort --topic orders --partition 0 --start-offset 0";
    assert!(
        txns(three.broker(1), abort)
            .failed(1)
            .contains("may be committed")
    );
    three.start_broker(3);
    let states = || column(three.broker(1), "describe --topic orders", "state");
    until(states, |states| *states == json!(["Hanging"]));
}

#[test]
fn a_transaction_is_not_taken_for_hanging_by_a_user_who_may_not_describe_it() {
    let directory = Directory::new();
    let settings = [&AUTHORIZER[..], &["transaction.state.log.num.partitions=1"]].concat();
    let broker = Broker::start(&directory, &settings);
    let topic = broker.topic("orders", 1);
    assert_eq!(
        Transactor::new(&broker, "billing").produce(12, &topic, 0),
        ErrorCode::NONE
    );
    let acl = "acls add --allow billing --operation all --transactional-id *";
    run_at(&broker, &Vec::from_iter(acl.split(' ')), b"").ok();
    let states = || column(&broker, "describe --topic orders", "state");
    until(states, |states| *states == json!(["Unknown"]));
    let abort = "abort --topic orders --partition 0 --start-offset 0";
    assert!(txns(&broker, abort).failed(1).contains("may be committed"));
}
