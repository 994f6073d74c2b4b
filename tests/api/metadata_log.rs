//! The metadata log between two processes: what a format by Apache Kafka 4.4 leaves is taken up, what is
//! refused stays as it was, and the log stays small, because snapshots take the place of its beginning.

use crate::broker::{Broker, Directory};
use crate::command_line::run_at;
use crate::lifecycle::failure;
use millstream::metadata::{
    METADATA_VERSION, State, bootstrap_features, parse_snapshot_name, write_bootstrap,
};
use millstream::wire::{FeatureLevelRecord, MetadataRecord};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// The directory of the metadata log.
const LOG: &str = "__cluster_metadata-0";
/// Where Kafka 4.4 puts the first records of a new log.
const FORMATTED: &str = "00000000000000000000-0000000000.checkpoint";

/// What `kafka-storage format` of Apache Kafka 4.4 leaves, with that metadata.version.
pub fn format(data: &Path, level: i16) {
    let mut features = bootstrap_features();
    features[0] = MetadataRecord::FeatureLevel(FeatureLevelRecord {
        name: METADATA_VERSION.into(),
        feature_level: level,
    });
    let meta = "#\nversion=1\ncluster.id=5L6g3nShT-eMCtK--X86sw\nnode.id=1\n\
                directory.id=AAAAAAAAAAAAAAAAAAAAZA\n";
    fs::create_dir_all(data.join(LOG)).unwrap();
    fs::write(data.join("meta.properties"), meta).unwrap();
    fs::write(data.join(LOG).join(FORMATTED), write_bootstrap(&features)).unwrap();
}

/// Every name below a directory, with the content of files.
pub fn tree(path: &Path) -> BTreeMap<String, Option<Vec<u8>>> {
    let mut all = BTreeMap::new();
    let mut open = vec![path.to_owned()];
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let content = (!path.is_dir()).then(|| fs::read(&path).unwrap());
            if content.is_none() {
                open.push(path.clone());
            }
            all.insert(path.display().to_string(), content);
        }
    }
    all
}

#[test]
fn a_directory_that_kafka_4_4_has_formatted_is_served_at_its_level() {
    let directory = Directory::new();
    format(&directory.data(), 33);
    for _ in 0..2 {
        let broker = Broker::start(&directory, &["node.id=1"]);
        let features = run_at(&broker, &["cluster", "features", "--json"], b"").ok();
        let features: serde_json::Value = serde_json::from_str(&features).unwrap();
        let features = features["features"].as_array().unwrap().iter();
        let level = features.filter(|it| it["name"] == METADATA_VERSION);
        let level: Vec<_> = level.map(|it| it["finalized"].as_i64()).collect();
        assert_eq!(level, [Some(33)]);
        broker.stop();
    }
    // The log says so itself: the file that the format has left is not a part of it.
    let log = fs::read(directory.data().join(LOG).join("00000000000000000000.log")).unwrap();
    let mut state = State::new();
    assert_eq!(state.replay_log(&log), Ok(log.len()));
    assert_eq!(state.image.metadata_version(), 33);
}

#[test]
fn a_directory_that_is_refused_stays_as_it_was() {
    let used = Directory::new();
    let broker = Broker::start(&used, &["node.id=1"]);
    broker.topic("t", 2);
    broker.stop();
    let newer = Directory::new();
    format(&newer.data(), 34);
    let foreign = Directory::new();
    format(&foreign.data(), 33);
    fs::create_dir(foreign.data().join("photographs")).unwrap();
    let stray = Directory::new();
    fs::create_dir(stray.data()).unwrap();
    fs::create_dir(stray.data().join("t-x")).unwrap();
    for (directory, overrides, why) in [
        (&used, "node.id=2", "belongs to node 1"),
        (&newer, "node.id=1", "metadata.version is at level 34"),
        (
            &foreign,
            "node.id=1",
            "photographs is not a partition's directory",
        ),
        (&stray, "node.id=1", "t-x is not a partition's directory"),
    ] {
        let before = tree(directory.path());
        let said = failure(&directory.data(), &[overrides]);
        assert!(said.contains(why), "{said}");
        let after = tree(directory.path());
        let names = |of: &BTreeMap<String, _>| of.keys().cloned().collect::<Vec<_>>();
        assert_eq!(names(&after), names(&before), "{why}");
        assert!(after == before, "{why}: contents have changed");
    }
}

/// A start that must fail for that reason and change nothing.
fn refused(directory: &Directory, overrides: &[&str], why: &str) {
    let before = tree(directory.path());
    let said = failure(&directory.data(), overrides);
    assert!(said.contains(why), "{said}");
    assert!(tree(directory.path()) == before, "{why}: it has changed");
}

#[test]
fn partitions_without_the_metadata_of_their_cluster_are_refused_until_it_is_named() {
    let directory = Directory::new();
    let data = directory.data();
    let broker = Broker::start(&directory, &["node.id=1"]);
    broker.topic("t", 2);
    run_at(&broker, &["produce", "t", "-p", "1"], b"kept\n").ok();
    broker.stop();

    // The metadata log lies elsewhere, and its place is not named.
    let elsewhere = directory.path().join("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    fs::rename(data.join(LOG), elsewhere.join(LOG)).unwrap();
    refused(
        &directory,
        &["node.id=1"],
        "name its place in metadata.log.dir",
    );

    // As Kafka has left it that ran with ZooKeeper, then without a word of whose it is.
    let meta = fs::read(data.join("meta.properties")).unwrap();
    let of_zookeeper = "#\nbroker.id=1\nversion=0\ncluster.id=5L6g3nShT-eMCtK--X86sw\n";
    fs::write(data.join("meta.properties"), of_zookeeper).unwrap();
    refused(
        &directory,
        &["node.id=1"],
        "migrate to KRaft with Apache Kafka 3.9",
    );
    fs::remove_file(data.join("meta.properties")).unwrap();
    refused(
        &directory,
        &["node.id=1"],
        "migrate to KRaft with Apache Kafka 3.9",
    );

    fs::write(data.join("meta.properties"), meta).unwrap();
    let named = format!("metadata.log.dir={}", elsewhere.display());
    let broker = Broker::start(&directory, &["node.id=1", &named]);
    assert_eq!(read_all(&broker, "t", "1"), "kept\n");
    broker.stop();
}

#[test]
fn a_metadata_directory_of_its_own_outlives_the_disk_of_the_data() {
    let directory = Directory::new();
    let home = directory.path().join("metadata");
    let named = format!("metadata.log.dir={}", home.display());
    let broker = Broker::start(&directory, &["node.id=1", &named]);
    broker.topic("t", 1);
    broker.stop();
    // Each directory has an id of its own, as Kafka wants it.
    let id = |of: &Path| -> String {
        let meta = fs::read_to_string(of.join("meta.properties")).unwrap();
        let line = meta.lines().find(|line| line.starts_with("directory.id="));
        line.expect("it has one").to_owned()
    };
    let before = id(&home);
    assert_ne!(before, id(&directory.data()));
    fs::remove_dir_all(directory.data()).unwrap();
    let broker = Broker::start(&directory, &["node.id=1", &named]);
    let give_up = "cluster log-dirs give-up --broker 1 --accept-data-loss";
    crate::tiers_command::run(&broker, give_up).ok();
    run_at(&broker, &["produce", "t"], b"new\n").ok();
    assert_eq!(read_all(&broker, "t", "0"), "new\n");
    broker.stop();
    assert_eq!(id(&home), before);

    // Whose the metadata are is said nowhere.
    fs::remove_file(home.join("meta.properties")).unwrap();
    fs::remove_file(directory.data().join("meta.properties")).unwrap();
    refused(&directory, &["node.id=1", &named], "meta.properties");
}

/// The records of a partition.
fn read_all(broker: &Broker, topic: &str, partition: &str) -> String {
    let read = [
        "consume",
        topic,
        "-p",
        partition,
        "--from",
        "beginning",
        "--exit",
    ];
    run_at(broker, &read, b"").ok()
}

#[test]
fn a_log_directory_may_come_empty_but_not_with_the_partitions_of_others() {
    let directory = Directory::new();
    let (first, second) = (directory.data(), directory.path().join("second"));
    // What a broker has set aside belongs to nobody: it stays.
    let stray = first.join("old-0.0123456789abcdef0123456789abcdef-stray");
    fs::create_dir_all(&stray).unwrap();
    fs::write(stray.join("00000000000000000000.log"), "").unwrap();
    let broker = Broker::start(&directory, &["node.id=1"]);
    broker.topic("t", 1);
    run_at(&broker, &["produce", "t"], b"kept\n").ok();
    broker.stop();

    // The root of a new volume; then, twice, one whose disk was replaced.
    let both = format!("log.dirs={},{}", first.display(), second.display());
    let both = [
        "node.id=1",
        "num.shards=1",
        "millstream.lost.directory.ids=*",
        &both,
    ];
    for topic in ["u", "v", "w"] {
        fs::create_dir_all(second.join("lost+found")).unwrap();
        let broker = Broker::start(&directory, &both);
        assert_eq!(read_all(&broker, "t", "0"), "kept\n");
        broker.topic(topic, 4);
        broker.stop();
        assert!(second.join("meta.properties").exists());
        assert!(
            second.join(format!("{topic}-0")).exists()
                || second.join(format!("{topic}-1")).exists()
        );
        if topic != "w" {
            fs::remove_dir_all(&second).unwrap();
        }
    }

    // Of another cluster, and nothing says so.
    let other = Directory::new();
    let broker = Broker::start(&other, &["node.id=1"]);
    broker.topic("theirs", 1);
    broker.stop();
    fs::rename(other.data().join("theirs-0"), second.join("theirs-0")).unwrap();
    fs::rename(
        second.join("meta.properties"),
        directory.path().join("aside"),
    )
    .unwrap();
    refused(&directory, &both, "take the directory out of log.dirs");
    // In a directory of ours it is what Kafka takes it for: that of a topic that is gone.
    fs::rename(
        directory.path().join("aside"),
        second.join("meta.properties"),
    )
    .unwrap();
    Broker::start(&directory, &both).stop();
    let names = |path: &Path| -> Vec<String> {
        let entries = fs::read_dir(path).unwrap();
        let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.ends_with("-stray")).collect()
    };
    assert!(matches!(&names(&second)[..], [one] if one.starts_with("theirs-0.")));
    assert_eq!(
        names(&first),
        ["old-0.0123456789abcdef0123456789abcdef-stray"]
    );
}

#[test]
fn snapshots_take_the_place_of_old_metadata_over_restarts() {
    const OFTEN: [&str; 3] = [
        "metadata.log.max.record.bytes.between.snapshots=4000",
        "metadata.max.retention.bytes=10000",
        "num.shards=2",
    ];
    let directory = Directory::new();
    let log = directory.data().join(LOG);
    let size = || -> u64 {
        let files = fs::read_dir(&log).unwrap();
        files.map(|it| it.unwrap().metadata().unwrap().len()).sum()
    };
    let mut sizes = Vec::new();
    for run in 0..8 {
        let broker = Broker::start(&directory, &OFTEN);
        broker.topic_with(&format!("t{run}"), 10, &[("retention.ms", "86400000")]);
        let made = run_at(&broker, &["topics", "list"], b"").ok();
        assert_eq!(made.lines().count(), run + 2, "{made}");
        // As a crash, every other time.
        if run % 2 == 0 {
            broker.stop();
        } else {
            broker.kill();
        }
        sizes.push(size());
    }
    let names = fs::read_dir(&log).unwrap();
    let names = names.map(|it| it.unwrap().file_name().into_string().unwrap());
    let names: Vec<String> = names.collect();
    let snapshots = names.iter().filter_map(|name| parse_snapshot_name(name));
    assert!(snapshots.clone().count() >= 1, "{names:?}");
    assert!(
        !names.contains(&"00000000000000000000.log".to_owned()),
        "{names:?}"
    );
    // The newest snapshot says all that was before.
    let newest = snapshots.max().unwrap();
    let bytes = fs::read(log.join(millstream::metadata::snapshot_name(newest))).unwrap();
    let state = State::from_snapshot(&bytes, newest).unwrap();
    assert!(
        state.image.topic_count() >= 5,
        "{}",
        state.image.topic_count()
    );
    assert!(*sizes.last().unwrap() < 60_000, "{sizes:?}");
}
