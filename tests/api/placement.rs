//! Which brokers lead the partitions that one request creates.

use crate::broker::{Broker, Directory};
use crate::members::until;
use crate::three::Three;
use millstream::wire::*;

fn names(prefix: &str) -> Vec<String> {
    Vec::from_iter((0..36).map(|number| format!("{prefix}-{number}")))
}

/// Asks for the topics, and so creates those that are missing.
fn metadata(three: &Three, names: &[String]) -> MetadataResponse<'static> {
    let topics = names.iter().map(|name| MetadataTopic {
        name: Some(name.clone().into()),
        ..Default::default()
    });
    let request = MetadataRequest {
        topics: Some(topics.collect()),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    three.client(1).call(9, &request)
}

/// Waits until each broker leads a third of the topics' partitions with that index.
fn await_even_leaders(three: &Three, names: &[String], index: i32) {
    let counts = || {
        let topics = metadata(three, names).topics;
        let partitions = || topics.iter().flat_map(|topic| &topic.partitions);
        [1, 2, 3].map(|id| {
            partitions()
                .filter(|it| (it.partition_index, it.leader_id) == (index, id))
                .count()
        })
    };
    until(counts, |counts| *counts == [12; 3]);
}

#[test]
fn created_grown_and_automatically_created_topics_are_spread() {
    let three = Three::start(&["auto.create.topics.enable=true", "num.partitions=1"]);
    let created = names("created");
    three
        .run(
            &format!("topics create {} -p 1 -r 1", created.join(" ")),
            "",
        )
        .ok();
    await_even_leaders(&three, &created, 0);

    let topics = created.iter().map(|name| CreatePartitionsTopic {
        name: name.clone().into(),
        count: 2,
        assignments: None,
    });
    let request = CreatePartitionsRequest {
        topics: topics.collect(),
        timeout_ms: 30_000,
        validate_only: false,
    };
    let _: CreatePartitionsResponse = three.client(1).call(3, &request);
    await_even_leaders(&three, &created, 1);

    await_even_leaders(&three, &names("automatic"), 0);
    let events = |topic: &str| {
        three
            .run(&format!("events --kind admin_change --topic {topic}"), "")
            .out
    };
    let by_command = "created for client \"millstream\"";
    until(|| events("created-0"), |it| it.contains(by_command));
    let automatic = until(
        || events("automatic-0"),
        |it| it.contains("created for client"),
    );
    assert!(!automatic.contains(by_command), "{automatic}");
}

#[test]
fn mirrored_topics_are_spread() {
    let (directory, mirrored) = (Directory::new(), names("mirrored"));
    let source = Broker::start(&directory, &[]);
    for name in &mirrored {
        source.topic(name, 1);
    }
    let three = Three::start(&["auto.create.topics.enable=false"]);
    let port = source.port();
    let create = format!("mirror create site --source 127.0.0.1:{port} --topics mirrored-.*");
    three.run(&create, "").ok();
    await_even_leaders(&three, &mirrored, 0);
}

#[test]
fn doctor_names_the_command_that_spreads_piled_up_leaders() {
    // The machine's disk may be fuller than the balancer's limit.
    let three = Three::start(&["millstream.balancer.disk.max.percent=100"]);
    let piled = names("piled");
    for name in &piled {
        three.topic_on(name, &[1, 2, 3]);
    }
    until(
        || three.run("doctor -i 1 --json", "").out,
        |report| {
            report.contains("skewed_leaders")
                && report.contains("`millstream cluster balance --enable --wait`")
        },
    );
    three.run("cluster balance --enable --wait", "").ok();
    await_even_leaders(&three, &piled, 0);
}
