//! `shard.cpus`: which CPUs the shards' threads may run on.

use crate::broker::{Broker, Directory};
use millstream::sys::cpu::allowed_cores;
use std::fs;

fn cpus_in(status: &str) -> String {
    let status = fs::read_to_string(status).unwrap();
    let list = status
        .lines()
        .find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    list.unwrap().trim().to_owned()
}

fn cpus_of_first_shard(broker: &Broker) -> String {
    let tasks = fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap();
    let mut tasks = tasks.map(|task| task.unwrap().path().display().to_string());
    let shard = tasks.find(|task| {
        fs::read_to_string(format!("{task}/comm")).is_ok_and(|name| name == "shard-0\n")
    });
    cpus_in(&format!("{}/status", shard.unwrap()))
}

#[test]
fn a_listed_cpu_is_avoided_by_the_next_broker_and_none_pins_nothing() {
    let (cpus, all) = (allowed_cores(), cpus_in("/proc/thread-self/status"));
    let directories = [(); 3].map(|()| Directory::new());
    let listed = Broker::start(&directories[0], &[&format!("shard.cpus={}", cpus[0])]);
    assert_eq!(cpus_of_first_shard(&listed), cpus[0].to_string());
    let unpinned = Broker::start(&directories[1], &["num.shards=1", "shard.cpus=none"]);
    assert_eq!(cpus_of_first_shard(&unpinned), all);
    assert!(
        unpinned
            .said()
            .contains("the shards are not pinned: shard.cpus=none")
    );
    let auto = Broker::start(&directories[2], &["num.shards=1"]);
    // Where no claims are visible, a CPU set is taken to be the broker's own.
    if cpus.len() > 1 && !auto.said().contains("they are this process's CPUs") {
        assert_ne!(
            cpus_of_first_shard(&auto),
            cpus[0].to_string(),
            "{}",
            auto.said()
        );
    }
}
