//! An only replica loses the end of its log, or all of it.

use super::first_segment;
use crate::broker::{BINARY, Broker, Directory};
use crate::command_line::Ran;
use crate::findings::await_health;
use crate::members::until;
use crate::records::{batch, large};
use crate::tiers_command::run;
use std::fs;
use std::process::Command;

#[test]
fn only_replica_reports_a_lost_directory_segment_or_tail_and_reuses_no_offset() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let logs = ["folder", "segment", "tail", "intact"].map(|name| {
        let topic = broker.topic(name, 1);
        for _ in 0..2 {
            broker.client().append(&topic, 0, batch(&["a", "b"]));
        }
        (first_segment(&broker, &topic), topic)
    });
    let [folder, segment, tail, _] = logs.each_ref().map(|(path, _)| path);
    broker.stop();
    fs::remove_dir_all(folder.parent().unwrap()).unwrap();
    fs::remove_file(segment).unwrap();
    let bytes = fs::read(tail).unwrap();
    fs::write(tail, &bytes[..bytes.len() / 2]).unwrap();

    let broker = Broker::start(&directory, &[]);
    await_health(&broker, "lost_records", "3 ranges");
    let report = run(&broker, "doctor -i 1 --json").out;
    for lost in [
        "0 to 3 of folder-0",
        "0 to 3 of segment-0",
        "2 to 3 of tail-0",
    ] {
        assert!(report.contains(lost), "{report}");
        assert!(broker.said().contains(lost), "{lost}");
    }

    broker.kill();
    let broker = Broker::start(&directory, &[]);
    for (_, topic) in &logs {
        assert_eq!(broker.client().append(topic, 0, batch(&["new"])), 4);
    }
    assert_eq!(
        run(&broker, "consume tail -o beginning -e").ok(),
        "a\nb\nnew\n"
    );
    assert_eq!(run(&broker, "consume folder -o beginning -e").ok(), "new\n");
}

#[test]
fn lost_last_segment_can_be_put_back_after_its_offsets_were_skipped() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let topic = broker.topic_with("t", 1, &[("segment.bytes", "1048576")]);
    for bytes in [600_000, 600_000, 10] {
        broker.client().append(&topic, 0, large(bytes));
    }
    let partition = broker.partition(&topic, 0);
    let last = partition.join("00000000000000000001.log");
    broker.stop();
    let backup = fs::read(&last).unwrap();
    fs::remove_file(&last).unwrap();
    let broker = Broker::start(&directory, &[]);
    await_health(&broker, "lost_records", "1 to 2 of t-0");
    until(
        || broker.said(),
        |said| said.contains("offsets 1 to 2 are skipped"),
    );
    broker.stop();

    fs::write(&last, backup).unwrap();
    let broker = Broker::start(&directory, &[]);
    assert_eq!(broker.client().append(&topic, 0, batch(&["new"])), 3);
    assert_eq!(
        run(&broker, "consume t -o beginning -e --format %o")
            .ok()
            .split_whitespace()
            .collect::<String>(),
        "0123"
    );
    broker.stop();
    let verified = Command::new(BINARY)
        .args(["log", "verify"])
        .arg(partition)
        .output();
    Ran::of(verified.unwrap()).ok();
}
