//! The wall clock steps ahead, because the machine was suspended or because it is wrong.

use crate::broker::{Broker, Directory, command};
use crate::members::until;
use crate::records::{batch, now_ms};
use crate::tiers_command::run;
use serde_json::Value;
use std::fs;
use std::process::Command;

const HOUR_MS: i64 = 3_600_000;

/// Adds eight hours to the wall clock if the file `jumped` exists, and to the boot clock too if `suspended` does.
const CLOCKS: &str = r#"
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    int is_wall = clock == CLOCK_REALTIME;
    if (((is_wall || clock == CLOCK_BOOTTIME) && !access(HOME "/suspended", F_OK))
        || (is_wall && !access(HOME "/jumped", F_OK)))
        time->tv_sec += 8 * 3600;
    return result;
}
"#;

fn start(directory: &Directory) -> Broker {
    let [source, library] = ["clocks.c", "clocks.so"].map(|it| directory.path().join(it));
    fs::write(&source, CLOCKS).unwrap();
    let compiled = Command::new("cc")
        .args([
            "-shared",
            "-fPIC",
            &format!("-DHOME={:?}", directory.path()),
            "-o",
        ])
        .args([&library, &source])
        .status();
    assert!(compiled.unwrap().success());
    let settings = [
        "log.retention.check.interval.ms=100",
        "log.initial.task.delay.ms=0",
        "num.shards=2",
    ];
    let mut serve = command(&directory.data(), &settings);
    serve.env("LD_PRELOAD", library);
    Broker::run(directory, serve)
}

/// A broker with one record that is kept for half an hour, after the event of that name.
fn broker_after(directory: &Directory, event: &str) -> Broker {
    let broker = start(directory);
    // A shard has read its clock once it has deleted something.
    await_retention(&broker);
    let topic = broker.topic_with("t", 1, &[("retention.ms", "1800000")]);
    broker.client().append(&topic, 0, batch(&["a"]));
    fs::write(directory.path().join(event), "").unwrap();
    broker
}

fn await_empty(broker: &Broker, topic: &str) {
    let consume = || run(broker, &format!("consume {topic} --exit"));
    until(consume, |ran| ran.code == 0 && ran.out.is_empty());
}

/// Waits until retention has visited both shards.
fn await_retention(broker: &Broker) {
    let name = format!("expired-{}", now_ms());
    let expired = broker.topic_with(&name, 8, &[("retention.ms", "1")]);
    for index in 0..8 {
        broker.client().append(&expired, index, batch(&["a"]));
    }
    await_empty(broker, &name);
}

#[test]
fn suspension_deletes_nothing_at_once_and_is_no_fault() {
    let directory = Directory::new();
    let broker = broker_after(&directory, "suspended");
    await_retention(&broker);
    assert_eq!(run(&broker, "consume t --exit").ok(), "a\n");
    assert_eq!(run(&broker, "cluster health").ok(), "healthy\n");
    assert!(!broker.said().contains("the clock is"));
}

#[test]
fn restarts_with_a_wrong_clock_delete_nothing_until_the_operator_accepts_it() {
    let directory = Directory::new();
    broker_after(&directory, "jumped").kill();
    for _ in 0..2 {
        let broker = start(&directory);
        await_retention(&broker);
        assert_eq!(run(&broker, "consume t --exit").ok(), "a\n");
        broker.stop();
    }
    fs::remove_file(directory.data().join("millstream.clock")).unwrap();
    await_empty(&start(&directory), "t");
}

#[test]
fn wrong_clock_deletes_nothing_and_shows_in_health_and_in_the_forecast() {
    let directory = Directory::new();
    let broker = broker_after(&directory, "jumped");
    until(
        || run(&broker, "cluster health").out,
        |verdict| verdict.contains("the clock of broker 1 is 28"),
    );
    let line = format!(
        "topics retention t --json --at 127.0.0.1:{}",
        broker.metrics_port()
    );
    let forecast: Value = serde_json::from_str(&run(&broker, &line).ok()).unwrap();
    let left_ms = forecast["partitions"][0]["next_ms"].as_i64().unwrap() - (now_ms() + 8 * HOUR_MS);
    assert!((HOUR_MS / 3..=HOUR_MS / 2).contains(&left_ms), "{forecast}");
    assert_eq!(run(&broker, "consume t --exit").ok(), "a\n");
}
