//! `millstream cluster recover` on real processes.

mod interrupted;
mod load;
pub mod nodes;
mod outdated;

use crate::broker::{Broker, Directory, Topic, command, free_port};
use crate::client::{Client, PRODUCE, produce_request};
use crate::command_line::run_at;
use crate::disks::copy;
use crate::members::{all_loaded, commit, find, offsets, until};
use crate::records::{batch, batch_at, values};
use crate::three::partition;
use load::{Writer, assert_commits, assert_records};
use millstream::batch::Codec;
use millstream::metadata::DIRECTORY;
use millstream::wire::{InitProducerIdRequest, InitProducerIdResponse, ProduceResponse};
use nodes::{Nodes, files, from_directory, recover};
use serde_json::{Value, json};
use std::fs::remove_dir_all;

/// Runs a disaster and its recovery under load, then checks everything that was acknowledged.
fn survives(disaster: impl FnOnce(&mut Nodes)) {
    let mut nodes = Nodes::start();
    let topics = [
        nodes.topic("led-by-controller", &[1, 2, 3]),
        nodes.topic("followed-by-controller", &[2, 3, 1]),
        nodes.topic("elsewhere", &[3, 2]),
    ];
    until(
        || find(&mut nodes.client(1), "any"),
        |error| error.is_none(),
    );
    let issued = [2, 1].map(|id| producer_id(&mut nodes.client(id)));
    let producers = topics
        .each_ref()
        .map(|topic| Writer::producer(nodes.ports, topic));
    let committer = Writer::committer(nodes.ports, &topics[0]);
    producers
        .iter()
        .chain([&committer])
        .for_each(Writer::wait_for_progress);

    disaster(&mut nodes);

    producers
        .iter()
        .chain([&committer])
        .for_each(Writer::wait_for_progress);
    let commits = committer.finish();
    for (topic, records) in topics.iter().zip(producers.map(Writer::finish)) {
        assert_records(&mut nodes.leader(topic), topic, &records);
    }
    assert_commits(
        &mut [1, 2, 3].map(|id| nodes.client(id)),
        &topics[0],
        &commits,
    );
    assert!(producer_id(&mut nodes.client(1)) > issued[0].max(issued[1]));
    nodes.topic("afterwards", &[1, 2, 3]);
}

fn producer_id(client: &mut Client) -> i64 {
    let init = || client.call(5, &InitProducerIdRequest::default());
    until(init, |response: &InitProducerIdResponse| {
        response.error_code.is_none()
    })
    .producer_id
}

fn append(nodes: &Nodes, topic: &Topic, value: &str) {
    let produce = || nodes.leader(topic).produce(topic, 0, batch(&[value]));
    until(produce, |response| response.error_code.is_none());
}

fn assert_values(mut client: Client, topic: &Topic, expected: &[&str]) {
    until(
        || values(client.fetch(topic, 0, 0).records),
        |values| values == expected,
    );
}

#[track_caller]
fn assert_says(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

#[test]
fn an_erased_controller_is_recovered_from_running_brokers_under_load() {
    survives(|nodes| {
        let alter = [
            "configs",
            "alter",
            "topic",
            "elsewhere",
            "--set",
            "retention.ms=123456789",
        ];
        run_at(nodes.broker(1), &alter, b"").ok();
        nodes.topic("after-the-setting", &[2]);
        nodes.erase_controller();
        assert_says(
            &nodes.recover(&["-b", &nodes.address(2)]).ok(),
            "nothing has changed",
        );
        assert!(!nodes.data(1).exists());
        nodes.recover(&["-b", &nodes.address(2), "--execute"]).ok();
        nodes.start_node(1);
        let described = run_at(
            nodes.broker(1),
            &["configs", "describe", "topic", "elsewhere"],
            b"",
        );
        assert_says(&described.ok(), "123456789");
    });
}

#[test]
fn a_recovered_controller_can_be_lost_again() {
    survives(|nodes| {
        for round in ["first", "second"] {
            nodes.erase_controller();
            nodes.recover(&["-b", &nodes.address(3), "--execute"]).ok();
            nodes.start_node(1);
            nodes.topic(round, &[2, 3]);
        }
    });
}

#[test]
fn a_cluster_that_the_empty_node_has_founded_is_set_aside() {
    survives(|nodes| {
        nodes.erase_controller();
        let stranger = Directory::new();
        let broker = Broker::start(&stranger, &["node.id=1"]);
        let namesake = broker.topic("led-by-controller", 1);
        broker.client().append(&namesake, 0, batch(&["foreign"]));
        broker.stop();
        copy(&stranger.data(), &nodes.data(1));
        let before = files(&nodes.data(1));
        assert_says(
            &nodes.recover(&["-b", &nodes.address(2)]).ok(),
            "led-by-controller-0",
        );
        assert_eq!(files(&nodes.data(1)), before);
        nodes.recover(&["-b", &nodes.address(2), "--execute"]).ok();
        let after: Vec<_> = files(&nodes.data(1)).into_values().collect();
        assert!(before.values().all(|content| after.contains(content)));
        nodes.start_node(1);
    });
}

#[test]
fn a_cluster_that_the_empty_node_has_founded_under_the_same_id_is_set_aside() {
    let mut nodes = Nodes::start();
    let topic = nodes.topic("kept", &[2, 3]);
    append(&nodes, &topic, "real");
    let identity = std::fs::read_to_string(nodes.data(1).join("meta.properties")).unwrap();
    let identity = identity.replace("directory.id", "#");
    nodes.erase_controller();

    // A voter's copy competes by its epoch and length.
    let stranger = Directory::new();
    std::fs::create_dir_all(stranger.data()).unwrap();
    std::fs::write(stranger.data().join("meta.properties"), identity).unwrap();
    for start in 0..5 {
        let broker = Broker::start(&stranger, &["node.id=1"]);
        broker.topic(&format!("foreign{start}"), 20);
        broker.stop();
    }
    copy(&stranger.data(), &nodes.data(1));
    let mut as_voter = nodes.settings(1);
    let listeners = as_voter
        .iter()
        .find(|it| it.starts_with("listeners="))
        .unwrap();
    let own = listeners.rsplit('/').next().unwrap();
    let voters = format!(
        "controller.quorum.voters=1@{own},8@127.0.0.1:{},9@127.0.0.1:{}",
        free_port(),
        free_port()
    );
    as_voter.push(voters);
    let plan = recover(&nodes.data(1), &as_voter, &["-b", &nodes.address(2)]).ok();
    assert!(!plan.contains("the copy on node 1"), "{plan}");
    assert_says(&plan, "foreign0-0");

    assert_says(
        &nodes.recover(&["-b", &nodes.address(2), "--execute"]).ok(),
        "foreign0-0",
    );
    nodes.start_node(1);
    assert_values(nodes.leader(&topic), &topic, &["real"]);
    assert!(!nodes.data(1).join("foreign0-0").exists());
}

/// Kills every node, and recovers from the directories of nodes 2 and 3.
fn recover_offline(nodes: &mut Nodes, keep_copies: bool) -> String {
    nodes.erase_controller();
    for id in [2, 3] {
        nodes.take(id).kill();
        if !keep_copies {
            remove_dir_all(nodes.data(id).join(DIRECTORY)).unwrap();
        }
    }
    let [two, three] = [2, 3].map(|id| from_directory(&nodes.data(id)));
    let report = nodes.recover(&[&two, &three, "--execute"]).ok();
    (1..=3).for_each(|id| nodes.start_node(id));
    report
}

#[test]
fn the_directories_of_killed_brokers_are_enough() {
    survives(|nodes| assert_says(&recover_offline(nodes, true), "from the copy on node"));
}

#[test]
fn partition_directories_without_any_metadata_are_enough() {
    survives(|nodes| assert_says(&recover_offline(nodes, false), "unknown: the settings of"));
}

#[test]
fn empty_copy_in_another_log_directory_does_not_hide_a_replica() {
    let mut nodes = Nodes::start();
    let topic = nodes.topic("t", &[2, 3, 1]);
    append(&nodes, &topic, "both");
    nodes.take(3).stop();
    nodes.client(2).append(&topic, 0, batch(&["only"]));
    nodes.take(2).stop();
    nodes.erase_controller();
    for id in [2, 3] {
        remove_dir_all(nodes.data(id).join(DIRECTORY)).unwrap();
    }
    let second = Directory::new();
    std::fs::create_dir_all(second.data().join("t-0")).unwrap();
    for name in ["meta.properties", "t-0/partition.metadata"] {
        let text = std::fs::read_to_string(nodes.data(2).join(name)).unwrap();
        let lines = text.lines().filter(|it| !it.starts_with("directory.id"));
        std::fs::write(second.data().join(name), Vec::from_iter(lines).join("\n")).unwrap();
    }
    let [a, b, c] = [second.data(), nodes.data(2), nodes.data(3)].map(|it| from_directory(&it));
    nodes.recover(&[&a, &b, &c, "--execute"]).ok();
    (1..=3).for_each(|id| nodes.start_node(id));
    assert_values(nodes.leader(&topic), &topic, &["both", "only"]);
}

#[test]
fn a_restored_backup_gets_the_newer_topics_and_records() {
    let mut nodes = Nodes::start();
    let old = nodes.topic("old", &[1, 2, 3]);
    let local = nodes.topic("local", &[1]);
    let deleted = nodes.topic("deleted", &[1, 2]);
    append(&nodes, &local, "in the backup");
    let backup = Directory::new();
    nodes.broker(1).pause();
    copy(&nodes.data(1), &backup.data());
    nodes.broker(1).resume();
    run_at(nodes.broker(1), &["topics", "delete", "deleted"], b"").ok();
    let young = nodes.topic("young", &[2, 3, 1]);
    append(&nodes, &old, "later");
    append(&nodes, &young, "later");
    nodes.erase_controller();
    copy(&backup.data(), &nodes.data(1));
    assert_says(
        &nodes.recover(&["-b", &nodes.address(2), "--execute"]).ok(),
        "uncertain: local 0",
    );
    nodes.start_node(1);
    assert_values(nodes.leader(&old), &old, &["later"]);
    assert_values(nodes.leader(&young), &young, &["later"]);
    assert_values(nodes.leader(&local), &local, &["in the backup"]);
    assert!(partition(&mut nodes.client(1), &deleted).is_none());
}

#[test]
fn records_that_a_started_backup_took_do_not_replace_the_clusters() {
    let mut nodes = Nodes::start();
    let topic = nodes.topic("forked", &[1, 2]);
    [3, 2, 1].into_iter().for_each(|id| nodes.take(id).stop());
    let backup = Directory::new();
    copy(&nodes.data(1), &backup.data());
    (1..=3).for_each(|id| nodes.start_node(id));
    append(&nodes, &topic, "acknowledged");
    nodes.erase_controller();
    [2, 3].into_iter().for_each(|id| nodes.take(id).kill());

    copy(&backup.data(), &nodes.data(1));
    nodes.start_node(1);
    let request = produce_request(1, &topic, vec![(0, batch(&["apart"]))]);
    until(
        || nodes.client(1).call(PRODUCE, &request),
        |response: &ProduceResponse| {
            response.responses[0].partition_responses[0]
                .error_code
                .is_none()
        },
    );
    nodes.take(1).kill();

    let [two, three] = [2, 3].map(|id| from_directory(&nodes.data(id)));
    let report = nodes.recover(&[&two, &three, "--execute"]).ok();
    assert_says(&report, "ran apart from the cluster");
    (1..=3).for_each(|id| nodes.start_node(id));
    assert_values(nodes.leader(&topic), &topic, &["acknowledged"]);
    let segment = nodes.data(1).join("forked-0/00000000000000000000.log");
    assert_eq!(values(&std::fs::read(segment).unwrap()), ["acknowledged"]);
}

#[test]
fn an_absent_broker_is_named_and_its_partitions_wait_for_it() {
    let mut nodes = Nodes::start();
    let absent = nodes.topic("absent", &[3, 1]);
    let lost = nodes.topic("lost", &[1]);
    append(&nodes, &absent, "kept");
    nodes.erase_controller();
    nodes.take(3).kill();
    let broker = nodes.address(2);
    assert_says(
        &nodes.recover(&["-b", &broker, "--execute"]).failed(1),
        "--without 3",
    );
    assert!(!nodes.data(1).exists());
    let plan = nodes
        .recover(&["-b", &broker, "--execute", "--without=3", "--json"])
        .ok();
    let plan: Value = serde_json::from_str(&plan).unwrap();
    assert_eq!(plan["not_heard_from"], json!([3]));
    assert_eq!(plan["topics"][0]["partitions"][0]["outcome"], "waiting");
    assert_eq!(plan["topics"][1]["partitions"][0]["outcome"], "empty");
    nodes.start_node(1);
    append(&nodes, &lost, "usable");
    assert_eq!(
        partition(&mut nodes.client(1), &absent).unwrap().leader_id,
        -1
    );
    nodes.start_node(3);
    assert_values(nodes.leader(&absent), &absent, &["kept"]);
}

#[test]
fn mistakes_are_refused_and_change_nothing() {
    let mut nodes = Nodes::start();
    let from_two = ["-b", &nodes.address(2), "--execute"];
    let spare = Directory::new();
    assert_says(
        &nodes.recover(&["--execute"]).failed(1),
        "stop the controller",
    );
    assert_says(
        &recover(&spare.data(), &nodes.settings(1), &from_two).failed(1),
        "stop the controller",
    );
    nodes.take(1).kill();
    let before = files(&nodes.data(1));
    assert_says(&nodes.recover(&from_two).failed(1), "is intact");
    assert_says(
        &recover(&spare.data(), &nodes.settings(3), &from_two).failed(1),
        "process.roles",
    );
    assert_says(
        &recover(&spare.data(), &["node.id=7".into()], &from_two).failed(1),
        "is node 1, not 7",
    );
    assert_says(
        &recover(&spare.data(), &[], &["--execute"]).failed(1),
        "neither metadata nor partitions",
    );
    assert_says(
        &nodes.recover(&[&from_directory(spare.path())]).failed(1),
        "meta.properties",
    );
    assert!(!spare.data().exists());
    Broker::start(&spare, &["node.id=4"]).stop();
    let mixed = [
        &from_directory(&spare.data()),
        &from_directory(&nodes.data(2)),
        "--execute",
    ];
    assert_says(&nodes.recover(&mixed).failed(1), "two clusters");
    assert_eq!(files(&nodes.data(1)), before);
}

#[test]
fn a_single_node_is_rebuilt_and_default_retention_spares_its_records() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["offsets.topic.num.partitions=3"]);
    let archive = broker.topic_with("archive", 2, &[("retention.ms", "-1")]);
    let mut client = broker.client();
    client.append(&archive, 0, batch_at(Codec::None, &[1]));
    find(&mut client, "readers");
    all_loaded(&broker);
    commit(&mut client, "readers", &archive, &[(0, 1)]);
    let issued = producer_id(&mut client);
    broker.stop();
    remove_dir_all(directory.data().join(DIRECTORY)).unwrap();
    assert_says(
        &recover(&directory.data(), &[], &["--execute"]).ok(),
        "cleanup.policy=compact",
    );
    assert_says(
        &recover(&directory.data(), &[], &["--execute"]).failed(1),
        "is intact",
    );

    let broker = Broker::start(
        &directory,
        &[
            "log.retention.check.interval.ms=20",
            "log.initial.task.delay.ms=0",
        ],
    );
    let mut client = broker.client();
    let expiring = broker.topic("expiring", 1);
    client.append(&expiring, 0, batch_at(Codec::None, &[1]));
    until(
        || client.fetch(&expiring, 0, 1).response.log_start_offset,
        |start| *start == 1,
    );
    assert_values(broker.client(), &archive, &["at"]);
    all_loaded(&broker);
    assert_eq!(offsets(&mut client, "readers", &archive, &[0]), [1]);
    assert!(producer_id(&mut client) > issued);
}

#[test]
fn empty_partitions_whose_topic_id_was_not_synced_are_rebuilt() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let (used, unused) = (broker.topic("used", 3), broker.topic("unused", 1));
    broker.client().append(&used, 0, batch(&["kept"]));
    let ids = [(&used, 2), (&unused, 0)]
        .map(|(topic, index)| broker.partition(topic, index).join("partition.metadata"));
    until(|| ids.iter().all(|path| path.exists()), |exist| *exist);
    broker.stop();
    for path in &ids {
        std::fs::write(path, "").unwrap();
    }
    remove_dir_all(directory.data().join(DIRECTORY)).unwrap();
    recover(&directory.data(), &[], &["--execute"]).ok();

    let broker = Broker::start(&directory, &[]);
    let mut client = broker.client();
    until(
        || client.produce(&used, 2, batch(&["new"])),
        |response| response.error_code.is_none(),
    );
    until(|| partition(&mut client, &unused), Option::is_some);
    assert_values(client, &used, &["kept"]);
}

#[test]
fn a_second_recovery_without_a_copy_does_not_repeat_an_idle_partitions_epochs() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let (busy, idle) = (broker.topic("busy", 1), broker.topic("idle", 1));
    broker.client().append(&busy, 0, batch(&["first"]));
    broker.client().append(&idle, 0, batch(&["only"]));
    let checkpoint = broker.partition(&idle, 0).join("leader-epoch-checkpoint");
    broker.stop();
    let synced = std::fs::read(&checkpoint).unwrap();
    let epochs = [(); 2].map(|()| {
        std::fs::write(&checkpoint, &synced).unwrap();
        remove_dir_all(directory.data().join(DIRECTORY)).unwrap();
        recover(&directory.data(), &[], &["--execute"]).ok();
        let broker = Broker::start(&directory, &[]);
        let mut client = broker.client();
        until(
            || client.produce(&busy, 0, batch(&["next"])),
            |response| response.error_code.is_none(),
        );
        let led = until(
            || partition(&mut client, &idle).expect("the topic exists"),
            |state| state.leader_id >= 0,
        );
        broker.stop();
        led.leader_epoch
    });
    assert!(epochs[0] < epochs[1], "{epochs:?}");
}

#[test]
fn a_replaced_controller_that_starts_again_stops() {
    let mut nodes = Nodes::start();
    let topic = nodes.topic("t", &[1, 2, 3]);
    append(&nodes, &topic, "before");
    nodes.take(1).kill();
    let old_machine = Directory::new();
    std::fs::rename(nodes.data(1), old_machine.data()).unwrap();
    nodes.recover(&["-b", &nodes.address(2), "--execute"]).ok();
    nodes.start_node(1);
    append(&nodes, &topic, "after");

    let mut settings = nodes.settings(1);
    settings.push(format!(
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{}",
        free_port()
    ));
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let replaced = Broker::spawn(&old_machine, command(&old_machine.data(), &settings));
    until(
        || replaced.said(),
        |log| log.contains("this controller has been replaced"),
    );
    assert!(!replaced.ended().success());
    assert_values(nodes.leader(&topic), &topic, &["before", "after"]);
}

#[test]
fn a_restored_backup_does_not_reissue_producer_ids() {
    let (directory, backup) = (Directory::new(), Directory::new());
    Broker::start(&directory, &[]).stop();
    copy(&directory.data(), &backup.data());
    let ids = [&directory, &backup].map(|disk| {
        let broker = Broker::start(disk, &[]);
        producer_id(&mut broker.client())
    });
    assert!(ids[1] > ids[0], "{ids:?}");
}
