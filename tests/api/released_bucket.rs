//! The directories and the bucket of three voters written by release af249828 open with everything in them.
//!
//! `released_bucket.tar.zst` holds the log directories `1/`, `2/` and `3/`, the directory store `bucket/`, the output of
//! that release's commands in `expected.json`, and the script that wrote them. There is a trimmed tiered topic with
//! remote transactions, a share group, a streams group, and four throttled copies of the balancer. All nodes lost power,
//! so the last five records of `durable` are only in their journals.

use crate::broker::Directory;
use crate::command_line::run_at;
use crate::members::until;
use crate::released::AGELESS;
use crate::released_cluster::{assert_serves, take_nodes, unpack_archive};
use crate::voters::Voters;
use millstream_formats::internal::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use serde_json::{Value, json};

const ARCHIVE: &[u8] = include_bytes!("released_bucket.tar.zst");

const SETTINGS: [&str; 7] = [
    "remote.log.storage.system.enable=true",
    "rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
    "rlmm.config.remote.log.metadata.topic.num.partitions=2",
    "share.coordinator.state.topic.num.partitions=2",
    "remote.log.manager.task.interval.ms=100",
    "log.retention.check.interval.ms=100",
    "log.initial.task.delay.ms=0",
];

pub fn start(voters: &mut Voters, unpacked: &Directory, more: &[&str]) {
    let root = unpacked.path().join("bucket");
    let settings = [&AGELESS[..], &SETTINGS, more]
        .concat()
        .into_iter()
        .map(String::from);
    voters.settings = settings
        .chain([format!("rsm.config.storage.root={}", root.display())])
        .collect();
    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
}

pub fn run(voters: &Voters, command: &str) -> String {
    let arguments: Vec<&str> = command.split(' ').collect();
    run_at(voters.node(1), &arguments, b"").ok()
}

fn balancer(voters: &Voters) -> Value {
    serde_json::from_str(&run(voters, "cluster balance --json")).expect("JSON")
}

fn assert_keeps_the_topology(voters: &Voters) {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec!["app".into()],
        ..Default::default()
    };
    let at_coordinator = || {
        let responses = (1..=3).map(|id| voters.client(id).call(0, &request));
        let mut groups = responses.flat_map(|it: StreamsGroupDescribeResponse| it.groups);
        groups.find(|group| group.error_code.is_none())
    };
    let group = until(at_coordinator, Option::is_some).expect("it was found");
    let topology = group.topology.expect("the group has a topology");
    assert_eq!(topology.epoch, 7);
    let subtopology = &topology.subtopologies.expect("it is configured")[0];
    assert_eq!(&*subtopology.source_topics[0], "jobs");
    assert_eq!(
        &*subtopology.state_changelog_topics[0].name,
        "app-changelog"
    );
}

fn assert_finishes_the_copies(voters: &Voters) {
    let status = until(|| balancer(voters), |status| status["state"] == "moving");
    assert_eq!(status["throttle_bytes_per_second"], 1024);
    let moves = status["moves"].as_array().expect("a list");
    for (partition, target) in [(0, 3), (1, 2), (3, 2), (5, 3)] {
        let copy = moves
            .iter()
            .find(|it| it["topic"] == "uneven" && it["partition"] == partition);
        let copy = copy.map(|it| (&it["to"], &it["goal"]));
        assert_eq!(copy, Some((&json!([target]), &json!("bytes"))), "{status}");
    }
    let rate = "bytes.per.second=100000000";
    let unthrottle = format!(
        "configs alter broker default --set millstream.balancer.min.{rate} --set millstream.balancer.max.{rate}"
    );
    run(voters, &unthrottle);
    until(|| balancer(voters), |status| status["state"] == "balanced");
    let records = run(voters, "consume uneven --exit");
    for partition in 0..6 {
        let value = partition.to_string().repeat(500_000);
        assert_eq!(records.lines().filter(|line| *line == value).count(), 4);
    }
}

#[test]
fn released_voters_keep_their_bucket_journals_groups_and_running_copies() {
    let unpacked = unpack_archive(ARCHIVE);
    let (directories, mut expected) = take_nodes(&unpacked);
    let mut voters = Voters::on(directories.into());
    start(&mut voters, &unpacked, &[]);
    assert_serves(voters.node(1), &expected);
    assert_keeps_the_topology(&voters);
    let unfinished = run(&voters, "consume jobs --share-group workers --count 2");
    assert_eq!(unfinished, "job 4\njob 5\n");
    assert_finishes_the_copies(&voters);

    (1..=3).for_each(|id| voters.take(id).kill());
    start(&mut voters, &unpacked, &[]);
    // The finished copies have changed the replication factor of `uneven`.
    expected
        .as_object_mut()
        .expect("output by command")
        .remove("topics list");
    assert_serves(voters.node(1), &expected);
}
