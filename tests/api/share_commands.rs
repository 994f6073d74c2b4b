//! `consume --share-group` and `bench --share-records`.

use crate::broker::{BINARY, Broker, Directory};
use crate::command_line::{Ran, Running, run_at};
use crate::tiers_command::run;
use serde_json::Value;
use std::fs::File;
use std::process::Command;

const CONSUME: &str = "consume jobs --share-group workers";

/// A broker with the records a to e in one batch of `jobs`.
fn start(directory: &Directory) -> Broker {
    let properties = [
        "offsets.topic.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
    ];
    let broker = Broker::start(directory, &properties);
    broker.topic("jobs", 1);
    run_at(&broker, &["produce", "jobs"], b"a\nb\nc\nd\ne\n").ok();
    run(
        &broker,
        "configs alter group workers --set share.auto.offset.reset=earliest",
    )
    .ok();
    broker
}

#[test]
fn only_printed_records_are_accepted() {
    let directory = Directory::new();
    let broker = start(&directory);
    assert_eq!(run(&broker, &format!("{CONSUME} -n 2")).ok(), "a\nb\n");

    let unprinted = Command::new(BINARY)
        .args(CONSUME.split(' '))
        .args(["-b", &format!("127.0.0.1:{}", broker.port())])
        .stdout(File::options().write(true).open("/dev/full").unwrap())
        .output();
    let error = Ran::of(unprinted.unwrap()).failed(1);
    assert!(error.contains("No space left"), "{error}");

    assert_eq!(run(&broker, &format!("{CONSUME} --exit")).ok(), "c\nd\ne\n");
    assert_eq!(run(&broker, &format!("{CONSUME} --exit")).ok(), "");
}

#[test]
fn printed_records_can_be_released_or_rejected() {
    let directory = Directory::new();
    let broker = start(&directory);
    broker.topic_with(
        "dlq.jobs",
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    );
    let settings = "--set errors.deadletterqueue.topic.name=dlq.jobs --set errors.deadletterqueue.copy.record.enable=true";
    run(&broker, &format!("configs alter group workers {settings}")).ok();
    assert_eq!(
        run(&broker, &format!("{CONSUME} -n 2 --release")).ok(),
        "a\nb\n"
    );
    assert_eq!(
        run(&broker, &format!("{CONSUME} -n 1 --reject")).ok(),
        "a\n"
    );
    assert_eq!(
        run(&broker, "consume dlq.jobs --from beginning -n 1").ok(),
        "a\n"
    );
    assert_eq!(run(&broker, &format!("{CONSUME} -n 1")).ok(), "b\n");
    run(&broker, "consume jobs --reject").failed(2);
    run(&broker, &format!("{CONSUME} --release")).failed(2);
}

#[test]
fn an_interrupted_member_acknowledges_and_leaves() {
    let directory = Directory::new();
    let broker = start(&directory);
    run(&broker, &format!("{CONSUME} -n 4")).ok();
    let mut member = Running::start(&broker, &Vec::from_iter(CONSUME.split(' ')));
    assert_eq!(member.read_line(), "e\n");
    member.interrupt().ok();
    assert!(run(&broker, "groups list").ok().contains("Empty"));
    assert_eq!(run(&broker, &format!("{CONSUME} --exit")).ok(), "");
    run(&broker, &format!("{CONSUME} --from-beginning")).failed(2);
}

#[test]
fn bench_acknowledges_the_given_number_of_records_and_cleans_up() {
    let directory = Directory::new();
    let broker = start(&directory);
    for (records, mode) in [(1, "consume"), (10, "consume"), (10, "end-to-end")] {
        let command = format!(
            "bench -b 127.0.0.1:{} --json --share-records {records} --mode {mode} --backlog 200KiB --partitions 2 \
             --consumers 3 --rate 200 --warmup 0s --duration {}s",
            broker.port(),
            if mode == "consume" { 60 } else { 1 }
        );
        let report: Value = serde_json::from_str(&run(&broker, &command).ok()).unwrap();
        let delivery = &report["delivery"];
        assert_eq!(delivery["consumed"], delivery["acknowledged"], "{delivery}");
        assert_eq!([&delivery["missing"], &delivery["duplicates"]], [0, 0]);
        // On a busy machine, the one second of the other mode may pass without an acknowledgement.
        if mode == "consume" {
            let measured = report["records_per_acknowledgement"].as_f64().unwrap();
            let limit = f64::from(records);
            assert!(limit / 2.0 < measured && measured <= limit, "{measured}");
        }
    }
    assert!(!run(&broker, "groups list").ok().contains("bench"));
}
