//! `log verify` on files that a crash has kept a broker from writing.

use crate::broker::{BINARY, Broker, Directory};
use crate::records::{batch_at, now_ms};
use millstream::batch::Codec;
use std::fs;
use std::process::Command;

#[test]
fn log_verify_accepts_an_outdated_index_only_if_recovery_rebuilds_it() {
    let directory = Directory::new();
    let path = |name: &str| directory.data().join(name);
    let now = now_ms();
    let broker = Broker::start(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[("internal.segment.bytes", "170")]);
    broker
        .client()
        .append(&topic, 0, batch_at(Codec::None, &[now]));
    broker.stop();
    let [index, checkpoint, copy] = [
        "t-0/00000000000000000000.timeindex",
        "recovery-point-offset-checkpoint",
        "recovery-point-offset-checkpoint.tmp",
    ]
    .map(|name| (path(name), fs::read(path(name)).unwrap()));
    let broker = Broker::start(&directory, &[]);
    for time in [now + 1, now + 2] {
        broker
            .client()
            .append(&topic, 0, batch_at(Codec::None, &[time]));
    }
    broker.stop();
    let verify = |name| {
        let mut command = Command::new(BINARY);
        command.args(["log", "verify"]).arg(path(name));
        command.output().unwrap().status.code()
    };

    fs::write(index.0, index.1).unwrap();
    let snapshot = path("t-0/00000000000000000002.snapshot");
    fs::remove_file(&snapshot).unwrap();
    assert_eq!(verify(""), Some(1), "after a clean shutdown");
    fs::remove_file(path(".kafka_cleanshutdown")).unwrap();
    assert_eq!(verify(""), Some(1), "below the recovery point");
    for (path, content) in [checkpoint, copy] {
        fs::write(path, content).unwrap();
    }
    assert_eq!([verify(""), verify("t-0")], [Some(0); 2]);
    fs::write(snapshot, "").unwrap();
    assert_eq!(verify(""), Some(0), "killed while writing the snapshot");
}

#[test]
fn log_verify_accepts_an_empty_topic_id_only_if_it_was_never_synced() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let topic = broker.topic("t", 1);
    let file = broker.partition(&topic, 0).join("partition.metadata");
    let verify_emptied = || {
        fs::write(&file, "").unwrap();
        let mut command = Command::new(BINARY);
        command.args(["log", "verify"]).arg(directory.data());
        command.output().unwrap().status.code()
    };
    broker.kill();
    assert_eq!(verify_emptied(), Some(0));

    let broker = Broker::start(&directory, &[]);
    let records = batch_at(Codec::None, &[now_ms()]);
    broker.client().append(&topic, 0, records);
    broker.stop();
    let id = topic.id.to_string();
    assert!(fs::read_to_string(&file).unwrap().contains(&id));
    fs::remove_file(directory.data().join(".kafka_cleanshutdown")).unwrap();
    assert_eq!(verify_emptied(), Some(1));
}
