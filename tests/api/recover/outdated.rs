//! Metadata and copies that are older than the logs beside them.

use super::nodes::{Nodes, from_directory, recover};
use super::{append, assert_says, assert_values, producer_id};
use crate::broker::{Broker, Directory, command};
use crate::command_line::run_at;
use crate::disks::copy;
use crate::members::until;
use crate::records::batch;
use crate::three::{partition, topic_on};
use millstream::metadata::DIRECTORY;
use std::fs::remove_dir_all;

#[test]
fn a_single_node_refuses_metadata_that_is_older_than_its_logs() {
    // After a crash only a leader epoch shows it, and for a newer topic only the broker epoch.
    for is_in_backup in [true, false] {
        let (directory, backup) = (Directory::new(), Directory::new());
        let metadata = directory.data().join(DIRECTORY);
        let broker = Broker::start(&directory, &[]);
        let topic = is_in_backup.then(|| broker.topic("t", 1));
        broker.stop();
        copy(&metadata, &backup.data());
        let broker = Broker::start(&directory, &[]);
        let topic = topic.unwrap_or_else(|| broker.topic("t", 1));
        broker.client().append(&topic, 0, batch(&["kept"]));
        let issued = producer_id(&mut broker.client());
        if is_in_backup {
            let epochs = broker.partition(&topic, 0).join("leader-epoch-checkpoint");
            until(
                || std::fs::read_to_string(&epochs).unwrap_or_default(),
                |text| text.lines().nth(2).is_some_and(|entry| entry != "0 0"),
            );
            broker.kill();
        } else {
            broker.stop();
        }
        remove_dir_all(&metadata).unwrap();
        copy(&backup.data(), &metadata);

        let refused = Broker::spawn(&directory, command(&directory.data(), &[]));
        until(|| refused.said(), |log| log.contains("went backwards"));
        assert_says(&refused.said(), "cluster recover");
        assert_eq!(refused.ended().code(), Some(1));
        recover(&directory.data(), &[], &["--execute"]).ok();
        let broker = Broker::start(&directory, &[]);
        assert_values(broker.client(), &topic, &["kept"]);
        assert!(producer_id(&mut broker.client()) > issued);
    }
}

#[test]
fn restored_metadata_that_is_newer_than_every_copy_is_the_base_of_the_recovery() {
    let mut nodes = Nodes::start();
    let topic = nodes.topic("t", &[1, 2]);
    append(&nodes, &topic, "replicated");
    [3, 2, 1].into_iter().for_each(|id| nodes.take(id).stop());
    let (metadata, backup) = (nodes.data(1).join(DIRECTORY), Directory::new());
    copy(&metadata, &backup.data());
    nodes.start_node(1);
    let alone = [
        "configs",
        "alter",
        "topic",
        "t",
        "--set=min.insync.replicas=1",
    ];
    run_at(nodes.broker(1), &alone, b"").ok();
    let produce = || nodes.client(1).produce(&topic, 0, batch(&["later"]));
    until(produce, |response| response.error_code.is_none());
    nodes.take(1).stop();
    remove_dir_all(&metadata).unwrap();
    copy(&backup.data(), &metadata);

    let [two, three] = [2, 3].map(|id| from_directory(&nodes.data(id)));
    nodes.recover(&[&two, &three, "--execute"]).ok();
    (1..=3).for_each(|id| nodes.start_node(id));
    assert_values(nodes.leader(&topic), &topic, &["replicated", "later"]);
}

#[test]
fn a_topic_that_was_created_again_after_the_newest_copy_is_not_replaced_by_the_deleted_one() {
    let mut nodes = Nodes::start();
    let deleted = nodes.topic("t", &[1, 2]);
    append(&nodes, &deleted, "deleted");
    [3, 2].into_iter().for_each(|id| nodes.take(id).stop());
    run_at(nodes.broker(1), &["topics", "delete", "t"], b"").ok();
    let topic = topic_on(&mut nodes.client(1), "t", &[1]);
    append(&nodes, &topic, "kept");
    nodes.take(1).stop();
    remove_dir_all(nodes.data(1).join(DIRECTORY)).unwrap();

    let [two, three] = [2, 3].map(|id| from_directory(&nodes.data(id)));
    let arguments = [&two, &three, "--execute"];
    assert_says(&nodes.recover(&arguments).failed(1), "either may be");
    let without_two = [&three, "--without=2", "--execute"];
    assert_says(&nodes.recover(&without_two).failed(1), "on broker 2");
    let other_disk = Directory::new();
    let identity = std::fs::read_to_string(nodes.data(2).join("meta.properties")).unwrap();
    let identity = identity.replace("directory.id", "#directory.id");
    std::fs::write(other_disk.path().join("meta.properties"), identity).unwrap();
    let part_of_two = [&from_directory(other_disk.path()), &three, "--without=2"];
    assert_says(&nodes.recover(&part_of_two).failed(1), "on broker 2");
    remove_dir_all(nodes.data(2).join("t-0")).unwrap();
    assert_says(&nodes.recover(&arguments).ok(), "created again");
    (1..=3).for_each(|id| nodes.start_node(id));
    assert_values(nodes.leader(&topic), &topic, &["kept"]);
}

#[test]
fn an_old_copy_of_a_directory_does_not_hide_its_running_broker() {
    let mut nodes = Nodes::start();
    let topic = nodes.topic("t", &[2, 3, 1]);
    append(&nodes, &topic, "copied");
    let old = Directory::new();
    nodes.broker(2).pause();
    copy(&nodes.data(2), &old.data());
    nodes.broker(2).resume();
    append(&nodes, &topic, "replicated");
    nodes.take(3).stop();
    until(
        || partition(&mut nodes.client(2), &topic).unwrap(),
        |state| state.isr_nodes.len() == 2,
    );
    nodes.client(2).append(&topic, 0, batch(&["later"]));
    nodes.erase_controller();

    let [two, three] = [old.data(), nodes.data(3)].map(|path| from_directory(&path));
    nodes
        .recover(&["-b", &nodes.address(3), &two, &three, "--execute"])
        .ok();
    [1, 3].into_iter().for_each(|id| nodes.start_node(id));
    let expected = ["copied", "replicated", "later"];
    assert_values(nodes.leader(&topic), &topic, &expected);
}
