//! Partitions that cannot be made or opened: refused where that is known before, else shown without a leader
//! and tried again until they are there.

use crate::broker::{Broker, Directory};
use crate::command_line::run_at;
use crate::findings::await_finding;
use crate::members::until;

/// The leaders of a topic's partitions.
fn leaders(broker: &Broker, topic: &str) -> Vec<i64> {
    let described = run_at(broker, &["topics", "describe", topic, "--json"], b"").ok();
    let described: serde_json::Value = serde_json::from_str(&described).unwrap();
    let partitions = described["topics"][0]["partitions"].as_array().unwrap();
    partitions
        .iter()
        .map(|it| it["leader"].as_i64().unwrap_or(-1))
        .collect()
}

fn offline_partitions(broker: &Broker) -> u64 {
    let address = format!("127.0.0.1:{}", broker.metrics_port());
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    std::io::Write::write_all(&mut stream, b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let mut text = String::new();
    std::io::Read::read_to_string(&mut stream, &mut text).unwrap();
    let line = text.lines().find(|line| {
        !line.starts_with('#') && line.to_lowercase().contains("offlinepartitionscount")
    });
    let value = line.and_then(|line| line.split(' ').next_back());
    value.expect("it is counted").parse::<f64>().unwrap() as u64
}

#[test]
fn a_partition_that_cannot_be_made_is_offline_until_it_can() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=2"]);
    // A file lies where the second partition's directory belongs.
    let obstacle = directory.data().join("t-1");
    std::fs::write(&obstacle, "").unwrap();
    broker.topic("t", 3);
    assert_eq!(leaders(&broker, "t"), [1, -1, 1]);
    assert_eq!(offline_partitions(&broker), 1);
    await_finding(&broker, "offline_replicas", "t-1: ");
    std::fs::remove_file(&obstacle).unwrap();
    until(|| leaders(&broker, "t"), |now| *now == [1, 1, 1]);
    let produced = ["produce", "t", "-p", "1"];
    run_at(&broker, &produced, b"there\n").ok();
    assert_eq!(offline_partitions(&broker), 0);
    broker.stop();
    // A topic can be deleted while a partition of it is missing, and made again.
    let broker = Broker::start(&directory, &["num.shards=2"]);
    let obstacle = directory.data().join("u-0");
    std::fs::write(&obstacle, "").unwrap();
    broker.topic("u", 1);
    run_at(&broker, &["topics", "delete", "u"], b"").ok();
    let _ = std::fs::remove_file(&obstacle);
    broker.topic("u", 1);
    assert_eq!(leaders(&broker, "u"), [1]);
    broker.stop();
}

#[test]
fn partitions_beyond_the_limit_of_open_files_are_refused_with_its_name() {
    let directory = Directory::new();
    let broker = Broker::start_with_files(&directory, 200, &["num.shards=1"]);
    let refused = run_at(&broker, &["topics", "create", "many", "-p", "300"], b"");
    let said = refused.err + &refused.out;
    assert!(
        said.contains("ulimit -n") && said.contains("200 files"),
        "{said}"
    );
    run_at(&broker, &["topics", "create", "some", "-p", "100"], b"").ok();
    broker.stop();
}

#[test]
fn a_broker_with_more_partitions_than_open_files_starts_and_shows_which_are_offline() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    broker.topic("many", 150);
    run_at(&broker, &["produce", "many", "-p", "149"], b"kept\n").ok();
    broker.stop();
    for files in [180, 140] {
        let broker = Broker::start_with_files(&directory, files, &["num.shards=1"]);
        let led = leaders(&broker, "many")
            .iter()
            .filter(|it| **it == 1)
            .count();
        assert_eq!(led as u32, files - 64 - 8);
        assert_eq!(offline_partitions(&broker), 150 - led as u64);
        run_at(&broker, &["produce", "many", "-p", "0"], b"served\n").ok();
        broker.stop();
    }
    let broker = Broker::start(&directory, &["num.shards=1"]);
    assert!(leaders(&broker, "many").iter().all(|it| *it == 1));
    let read = [
        "consume",
        "many",
        "--exit",
        "--from",
        "beginning",
        "-p",
        "149",
    ];
    assert_eq!(run_at(&broker, &read, b"").ok(), "kept\n");
    broker.stop();
}
