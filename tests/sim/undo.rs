//! A change that deletes records waits as long as in Kafka, so that undoing it costs nothing, unless the disk is full.

use crate::alone::{Alone, PARTITION, disk};
use crate::disk::SimDisk;
use millstream::io::Disk;
use millstream::shard::ReplicaNews;
use millstream::types::Uuid;
use millstream::wire::{
    ConfigRecord, ErrorCode, FeatureLevelRecord, MetadataRecord, RegisterBrokerRecord,
    RemoveTopicRecord,
};
use std::path::Path;
use std::sync::Arc;

const CHECK_SECONDS: u64 = 300;
const DIRECTORY: Uuid = Uuid([1; 16]);

struct Scene {
    disk: Arc<SimDisk>,
    alone: Alone,
}

fn setting(name: &'static str, value: Option<&'static str>) -> MetadataRecord<'static> {
    let is_of_brokers = name.starts_with("log.") || name.starts_with("millstream.");
    MetadataRecord::Config(ConfigRecord {
        resource_type: if is_of_brokers { 4 } else { 2 },
        resource_name: if is_of_brokers { "" } else { "t" }.into(),
        name: name.into(),
        value: value.map(Into::into),
    })
}

impl Scene {
    /// Four records of one key, three of them in a closed segment. The topic has these settings from its beginning.
    fn new(broker: &[(&str, &str)], topic: &[(&'static str, &'static str)]) -> Scene {
        let disk = disk();
        let log_dirs = [("/data", DIRECTORY)];
        let mut alone = Alone::with_settings(disk.clone(), &log_dirs, broker, 1);
        let mut records = vec![
            crate::alone::topic(),
            setting("segment.bytes", Some("1048576")),
        ];
        records.extend(topic.iter().map(|(name, value)| setting(name, Some(value))));
        records.push(crate::alone::partition(&[1], &[1], 1, 0));
        alone.take_records(&records);
        alone.finish();
        for value in 0..4 {
            let ticket = alone.produce_keyed(PARTITION, 1, Some(b"key"), &vec![value; 300_000]);
            alone.finish();
            alone.deliver();
            assert_eq!(alone.produced(ticket).0, ErrorCode::NONE);
        }
        Scene { disk, alone }
    }

    fn set(&mut self, name: &'static str, value: Option<&'static str>) {
        self.alone.take_records(&[setting(name, value)]);
    }

    fn wait(&mut self, seconds: u64) {
        let alone = &mut self.alone;
        for _ in 0..seconds * 4 {
            alone.shard.handle_timeout(alone.now, &mut alone.out);
            alone.deliver();
            alone.finish();
            alone.now.monotonic_us += 250_000;
            alone.now.wall.0 += 250;
        }
    }

    /// How many records the segments of all directories have.
    fn records(&self) -> usize {
        let children = |path: &Path| self.disk.list(path).unwrap().into_iter();
        let directories = children(Path::new("/data")).filter(|it| it.is_directory);
        let segments = directories.flat_map(|directory| {
            let directory = Path::new("/data").join(directory.name);
            let segments = children(&directory).filter(|it| it.name.ends_with(".log"));
            segments.map(move |it| directory.join(it.name))
        });
        let bytes = segments.map(|path| self.disk.content(&path).unwrap().len());
        bytes.sum::<usize>() / 300_000
    }

    fn delete_topic(&mut self) {
        let topic_id = PARTITION.topic;
        (self.alone).take_records(&[RemoveTopicRecord { topic_id }.into()]);
    }
}

/// A topic's settings, and a change that lets retention delete: a name, its wrong value and its right one.
type Mistake = (
    &'static [(&'static str, &'static str)],
    &'static str,
    Option<&'static str>,
    Option<&'static str>,
);

const MISTAKES: [Mistake; 5] = [
    (&[], "retention.ms", Some("1"), None),
    (&[], "retention.bytes", Some("1"), None),
    (&[], "log.retention.ms", Some("1"), None),
    (
        &[("retention.ms", "-1"), ("log.retention.ms", "1")],
        "retention.ms",
        None,
        Some("-1"),
    ),
    (
        &[("retention.ms", "1"), ("cleanup.policy", "")],
        "cleanup.policy",
        Some("delete"),
        Some(""),
    ),
];

#[test]
fn shorter_retention_that_is_undone_costs_nothing_although_a_check_falls_in_between() {
    for (settings, name, wrong, right) in MISTAKES {
        let mut scene = Scene::new(&[], settings);
        scene.wait(25);
        scene.set(name, wrong);
        scene.wait(CHECK_SECONDS - 1);
        scene.set(name, right);
        scene.wait(CHECK_SECONDS + 1);
        assert_eq!(scene.records(), 4, "{name}");
    }
}

#[test]
fn shorter_retention_applies_one_interval_after_the_change() {
    for (settings, name, wrong, _) in MISTAKES {
        let mut scene = Scene::new(&[], settings);
        scene.wait(100);
        scene.set(name, wrong);
        scene.wait(CHECK_SECONDS + 3);
        assert!(scene.records() <= 1, "{name}");
    }
}

#[test]
fn previous_retention_goes_on_while_a_shorter_one_waits() {
    let mut scene = Scene::new(&[], &[("retention.bytes", "300000")]);
    scene.set("retention.ms", Some("1"));
    scene.wait(35);
    assert_eq!(scene.records(), 1);
}

#[test]
fn shorter_retention_does_not_wait_once_an_append_has_failed_for_lack_of_space() {
    let mut scene = Scene::new(&[], &[]);
    scene.wait(35);
    scene.alone.fill_disk(true);
    scene.set("retention.bytes", Some("1"));
    scene.wait(10);
    assert_eq!(scene.records(), 4);
    scene.alone.produce_value(1, &[0; 100_000]);
    scene.wait(10);
    assert_eq!(scene.records(), 1);
}

#[test]
fn one_full_disk_does_not_decide_for_replicas_that_may_have_room() {
    let mut scene = Scene::new(&[("replica.lag.time.max.ms", "3600000")], &[]);
    scene.wait(35);
    let replicated = crate::alone::partition(&[1, 2], &[1, 2], 1, 1);
    scene.alone.take_records(&[replicated]);
    scene.alone.fill_disk(true);
    scene.set("retention.bytes", Some("1"));
    scene.alone.produce_value(1, &[0; 100_000]);
    scene.wait(20);
    assert_eq!(scene.records(), 4);
    // Appends keep failing for over ten seconds without a leader change, which ends the delay.
    for _ in 0..10 {
        scene.alone.produce_value(1, &[0; 100_000]);
        scene.wait(2);
    }
    assert_eq!(scene.records(), 1);
}

#[test]
fn full_leader_keeps_its_partition_while_only_it_has_acknowledged_records() {
    for is_behind in [false, true] {
        let mut scene = Scene::new(&[("replica.lag.time.max.ms", "3600000")], &[]);
        let replicated = crate::alone::partition(&[1, 2], &[1, 2], 1, 1);
        let version = MetadataRecord::FeatureLevel(FeatureLevelRecord {
            name: "metadata.version".into(),
            feature_level: 29,
        });
        let brokers = [1, 2].map(|broker_id| {
            MetadataRecord::RegisterBroker(RegisterBrokerRecord {
                broker_id,
                fenced: false,
                ..Default::default()
            })
        });
        scene
            .alone
            .take_records(&[&[version][..], &brokers, &[replicated]].concat());
        scene.wait(1);
        if is_behind {
            scene.alone.produce_value(1, b"acknowledged");
            scene.wait(1);
        }
        scene.alone.fill_disk(true);
        scene.alone.produce_value(1, &[0; 100_000]);
        scene.wait(1);
        let news = scene.alone.shard.take_replica_news();
        let gives_up = |news: &ReplicaNews| matches!(news, ReplicaNews::Lies { directory, .. } if *directory != DIRECTORY);
        assert_eq!(news.iter().any(gives_up), !is_behind, "{news:?}");
    }
}

#[test]
fn first_check_waits_for_the_initial_delay_however_short_the_interval_is() {
    let often = [("log.retention.check.interval.ms", "100")];
    let mut scene = Scene::new(&often, &[("retention.bytes", "1")]);
    scene.wait(29);
    assert_eq!(scene.records(), 4);
    scene.wait(3);
    assert_eq!(scene.records(), 1);
}

#[test]
fn first_compaction_waits_as_long_as_kafka_keeps_the_records_on_disk() {
    let mut scene = Scene::new(&[], &[]);
    scene.wait(14);
    scene.set("cleanup.policy", Some("compact"));
    scene.wait(15 + 60 - 1);
    assert_eq!(scene.records(), 4);
    scene.wait(20);
    assert_eq!(scene.records(), 2);
}

#[test]
fn shorter_compaction_lag_that_is_undone_costs_nothing() {
    const LAG: &str = "min.compaction.lag.ms";
    let mut scene = Scene::new(&[], &[("cleanup.policy", "compact"), (LAG, "3600000")]);
    scene.wait(10);
    scene.set(LAG, None);
    scene.wait(14);
    scene.set(LAG, Some("3600000"));
    scene.wait(60);
    assert_eq!(scene.records(), 4);
}

#[test]
fn new_policy_spares_the_segment_that_an_idle_log_has_rolled_for_segment_ms() {
    let mut scene = Scene::new(&[], &[("segment.ms", "600000")]);
    scene.wait(1);
    (scene.alone).produce_keyed(PARTITION, 1, Some(b"key"), &vec![4; 300_000]);
    scene.wait(700);
    scene.set("cleanup.policy", Some("compact"));
    scene.wait(590);
    assert_eq!(scene.records(), 1 + 2);
    scene.wait(30);
    assert_eq!(scene.records(), 1);
}

#[test]
fn deleted_log_stays_for_the_longer_of_the_brokers_and_the_topics_delay() {
    for (own_ms, seconds) in [("0", 60), ("200000", 200)] {
        let mut scene = Scene::new(&[], &[("file.delete.delay.ms", own_ms)]);
        scene.delete_topic();
        scene.wait(seconds - 1);
        assert_eq!(scene.records(), 4);
        scene.wait(3);
        assert_eq!(scene.records(), 0);
    }
}

#[test]
fn raising_the_brokers_delay_keeps_a_log_that_is_already_deleted() {
    let mut scene = Scene::new(&[], &[]);
    scene.delete_topic();
    scene.wait(30);
    scene.set("log.segment.delete.delay.ms", Some("3600000"));
    scene.wait(100);
    assert_eq!(scene.records(), 4);
}
