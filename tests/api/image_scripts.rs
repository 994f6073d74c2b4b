//! The program under the names of Kafka's scripts, as the image links them, and with a container's replaced command.

use crate::broker::{BINARY, Broker, Directory};
use crate::command_line::Ran;
use std::os::unix::process::CommandExt;
use std::process::Command;

const ENTRY_POINT: &str = "millstream serve --kafka-env /etc/millstream/server.properties";

/// The first word is the name under which the program runs.
fn run(line: &str) -> Ran {
    let mut words = line.split(' ');
    let mut command = Command::new(BINARY);
    command.arg0(words.next().expect("a name")).args(words);
    Ran::of(command.output().expect("the binary runs"))
}

#[test]
fn health_checks_print_what_kafkas_scripts_do_and_fail_without_a_broker() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    broker.topic("orders", 1);
    let address = format!("127.0.0.1:{}", broker.port());
    let node = format!("{address} (id: 1 rack: null isFenced: false) -> (\n\tProduce(0): ");
    let in_container = format!("{ENTRY_POINT} kafka-topics --list");
    let checks = [
        ("kafka-topics --list", "orders\n"),
        (&in_container, "orders\n"),
        ("/opt/kafka/bin/kafka-broker-api-versions.sh", &node),
        ("kafka-cluster.sh cluster-id", "Cluster ID: "),
        (
            "kafka-metadata-quorum describe --status",
            "\nLeaderId:               1\n",
        ),
    ];
    for (check, printed) in checks {
        let out = run(&format!("{check} --bootstrap-server=PLAINTEXT://{address}")).ok();
        assert!(out.contains(printed), "{check}: {out}");
    }
    let topics = run(&format!("kafka-topics --bootstrap-server {address} --list"));
    assert_eq!(topics.ok(), "orders\n");
    broker.pause();
    for (check, _) in checks {
        run(&format!(
            "{check} --bootstrap-server {address} --timeout 0.1"
        ))
        .failed(1);
    }
}

#[test]
fn other_uses_of_the_scripts_and_other_commands_are_refused() {
    for line in [
        "kafka-topics.sh --create --topic a",
        "kafka-topics --list --zookeeper localhost:2181",
        "kafka-cluster unregister --id 1",
        "kafka-metadata-quorum describe --replication",
        "kafka-broker-api-versions --help",
    ] {
        let error = run(line).failed(1);
        assert!(error.contains("this is not Apache Kafka's"), "{error}");
    }
    let error = run(&format!("{ENTRY_POINT} bash -c /tmp/update_run.sh")).failed(1);
    assert!(error.contains("command begins with 'bash'"), "{error}");
    for start in [
        "/etc/confluent/docker/run",
        &format!("{ENTRY_POINT} /run.sh"),
    ] {
        let help = run(&format!("{start} -h")).ok();
        assert!(help.contains("--kafka-env"), "{help}");
    }
}
