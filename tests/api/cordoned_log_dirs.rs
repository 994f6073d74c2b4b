//! Cordoned log directories (KIP-1066): no new partition is placed there, what lies there is served.

use crate::broker::{Broker, Directory, free_port};
use crate::command_line::run_at;
use crate::members::until;
use crate::metadata_log::format;
use std::path::Path;

fn partitions(directory: &Path, topic: &str) -> usize {
    let entries = std::fs::read_dir(directory).unwrap();
    let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
    names
        .filter(|name| name.starts_with(&format!("{topic}-")))
        .count()
}

#[test]
fn new_partitions_keep_out_of_cordoned_directories() {
    let directory = Directory::new();
    let (one, other) = (directory.data(), directory.path().join("other"));
    // The level from which on the cluster can be told.
    format(&one, 33);
    let dirs = format!("log.dirs={},{}", one.display(), other.display());
    let cordoned = format!("cordoned.log.dirs={}", other.display());
    let broker = Broker::start(&directory, &["node.id=1", &dirs, &cordoned]);
    let run = |arguments: &[&str]| run_at(&broker, arguments, b"");
    run(&["topics", "create", "first", "-p", "4"]).ok();
    assert_eq!(
        (partitions(&one, "first"), partitions(&other, "first")),
        (4, 0)
    );
    let cordon = |value: &str| {
        let set = format!("cordoned.log.dirs={value}");
        run(&["configs", "alter", "broker", "1", "--set", &set])
    };
    cordon(&one.display().to_string()).ok();
    run(&["topics", "create", "second", "-p", "4"]).ok();
    assert_eq!(
        (partitions(&one, "second"), partitions(&other, "second")),
        (0, 4)
    );
    let told = run(&["cluster", "log-dirs"]).ok();
    let line = told
        .lines()
        .find(|line| line.contains(&*one.to_string_lossy()));
    assert!(line.is_some_and(|line| line.contains("cordoned")), "{told}");
    run_at(&broker, &["produce", "first"], b"served\n").ok();
    // Without a directory to put it in, a topic is refused; one that is not in log.dirs is no value.
    cordon("*").ok();
    let refused = run(&["topics", "create", "third"]);
    assert!(refused.err.contains("cordoned"), "{refused:?}");
    assert!(cordon("/elsewhere").err.contains("log.dirs"));
    broker.stop();
}

#[test]
fn the_controller_hears_which_directories_of_others_are_cordoned() {
    let port = free_port();
    let (first, second) = (Directory::new(), Directory::new());
    format(&first.data(), 33);
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}");
    let names = "controller.listener.names=CONTROLLER";
    let roles = "process.roles=broker,controller";
    let controller = Broker::start(&first, &["node.id=1", roles, names, &listeners]);
    let (one, other) = (second.data(), second.path().join("other"));
    let dirs = format!("log.dirs={},{}", one.display(), other.display());
    let servers = format!("controller.quorum.bootstrap.servers=127.0.0.1:{port}");
    let cordoned = "cordoned.log.dirs=*";
    let roles = "process.roles=broker";
    let settings = ["node.id=2", roles, names, &dirs, &servers, cordoned];
    let member = Broker::start(&second, &settings);
    let create = |topic: &str| {
        run_at(
            &controller,
            &["topics", "create", topic, "-p", "8", "-r", "1"],
            b"",
        )
        .ok();
        // Broker 2 has created its partitions once every leader answers.
        until(
            || run_at(&controller, &["topics", "offsets", topic], b""),
            |ran| ran.code == 0,
        );
        (partitions(&one, topic), partitions(&other, topic))
    };
    let serves = || run_at(&controller, &["cluster"], b"").ok();
    until(serves, |it| {
        it.lines().count() == 4 && !it.contains("fenced")
    });
    assert_eq!(create("first"), (0, 0));
    // It says so at once, not only with its next heartbeat.
    let set = format!("cordoned.log.dirs={}", one.display());
    let alter = ["configs", "alter", "broker", "2", "--set", &set];
    run_at(&controller, &alter, b"").ok();
    let mut number = 0;
    let next = || {
        number += 1;
        create(&format!("next{number}"))
    };
    until(next, |count| *count == (0, 4));
    member.stop();
    controller.stop();
}

#[test]
fn no_directory_is_cordoned_below_metadata_level_30() {
    let directory = Directory::new();
    format(&directory.data(), 29);
    let broker = Broker::start(&directory, &["cordoned.log.dirs=*"]);
    let described = run_at(&broker, &["cluster", "log-dirs"], b"").ok();
    assert!(!described.contains("cordoned"), "{described}");
}
