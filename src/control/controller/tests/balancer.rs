//! The balancer against brokers that report at once, and whose copies complete when the test says so.

use super::*;
use crate::config::BrokerConfig;
use crate::controller::balancer::{Balancer, Latencies, LoadRequest};
use crate::controller::brokers::by_directory;
use crate::metadata::{PartitionChange, Placed, ReplicaCopy, config_record, place_replicas};
use crate::types::PartitionId;
use crate::wire::AssignReplicasToDirsRequest;
use millstream_client::internal::BalancerStatus;
use millstream_formats::internal::{LoadReport, ReplicaLoad};

const ENABLE: &str = "millstream.balancer.enable";
const DECOMMISSION: &str = "millstream.decommission.brokers";
const TIMEOUT: &str = "millstream.balancer.rebuild.timeout.ms";

struct Balanced {
    world: World,
    balancer: Balancer,
    config: BrokerConfig,
    /// The brokers that send no reports.
    silent: Vec<i32>,
    /// Whether brokers report produce requests, which copies make twice as slow.
    has_producers: bool,
    /// The broker whose disk is 79 % full.
    nearly_full: Option<i32>,
    records: usize,
}

impl Balanced {
    /// Twelve partitions of three replicas on the first three of these brokers, which take turns at the racks.
    fn new(brokers: i32, racks: &[&str]) -> Balanced {
        let mut world = World::empty();
        for id in 1..=brokers {
            let mut asked = registration(id, 0);
            let rack = racks.iter().cycle().nth(id as usize - 1);
            asked.broker.rack = rack.map(|it| it.to_string());
            world.register(&asked).expect("registered");
            world.beat(id, |_| {}).expect("heard");
        }
        let replicas: [&[i32]; 3] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
        world.create("t", &replicas.repeat(4));
        Balanced {
            world,
            balancer: Balancer::new(),
            config: BrokerConfig::of(&[]).expect("defaults"),
            silent: Vec::new(),
            has_producers: false,
            nearly_full: None,
            records: 0,
        }
    }

    fn set(&mut self, name: &'static str, value: &'static str) {
        self.apply(vec![config_record(4, "", name, Some(value))]);
    }

    fn apply(&mut self, records: Vec<MetadataRecord<'static>>) {
        self.records += records.len();
        self.balancer.note_records(&records);
        let outcome = ();
        self.world.apply(Decision { records, outcome });
    }

    /// Lets time pass. Returns whether brokers were asked for their load at the end.
    fn run(&mut self, seconds: u64) -> bool {
        let mut is_asked = false;
        for _ in 0..4 * seconds {
            self.world.now.monotonic_us += 250_000;
            let (world, now) = (&self.world, self.world.now);
            is_asked = false;
            for id in world.active().filter(|id| !self.silent.contains(id)) {
                let mut report = report(&world.image, NodeId(id));
                if self.nearly_full == Some(id) {
                    report.free_bytes = report.disk_bytes / 100 * 21;
                }
                if self.has_producers {
                    let rate = world.image.balancer_rate().unwrap_or(0);
                    let mut latencies = Latencies::default();
                    latencies.record(if rate > 0 { 2000 } else { 1000 }, 100);
                    report.produce_latencies = latencies.to_counts();
                    report.copied_bytes = rate as i64 / 4;
                }
                let request = self
                    .balancer
                    .on_report(&world.image, now, NodeId(id), Some(report));
                is_asked |= request != LoadRequest::Nothing;
            }
            let known = (world.cluster(), &world.sessions);
            let records = self.balancer.decide_due(known, now, &self.config, true);
            self.apply(records);
            if let Some(request) = self.balancer.take_request() {
                self.balancer.on_planned(request.run());
            }
        }
        is_asked
    }

    /// Completes all copies to active brokers, until no further ones start.
    fn settle(&mut self) {
        for _ in 0..20 {
            self.run(2);
            let (image, copies) = (&self.world.image, self.copies());
            let records = copies.iter().filter_map(|copy| {
                let index = copy.partition.index;
                let (topic, partition) = image.partition(copy.partition.topic, index)?;
                let mut change = PartitionChange::new(image, topic, index, partition);
                change
                    .isr
                    .push(image.broker(copy.to).filter(|it| it.is_active())?.id);
                change.record()
            });
            let records = records.collect();
            self.apply(records);
        }
    }

    /// The broker reports these replicas in a directory that has failed.
    fn take_offline(&mut self, broker_id: i32, partitions: &[PartitionId]) {
        let places = partitions.iter().map(|id| (*id, Uuid([77; 16])));
        let request = AssignReplicasToDirsRequest {
            broker_id,
            broker_epoch: self.world.epoch(broker_id),
            directories: by_directory(places),
        };
        let decision = self.world.cluster().assign_replicas(&request);
        self.world.apply(decision).unwrap();
    }

    fn copies(&self) -> Vec<ReplicaCopy> {
        self.world.image.balancer_copies().collect()
    }

    fn replicas(&self) -> Vec<u32> {
        let image = &self.world.image;
        image
            .brokers()
            .map(|it| image.broker_load(it.id).replicas)
            .collect()
    }

    fn status(&mut self, dry_run: bool) -> BalancerStatus {
        let (image, now) = (&self.world.image, self.world.now);
        self.balancer.describe(image, now, &self.config, dry_run)
    }
}

fn report(image: &Image, node: NodeId) -> LoadReport {
    let held = image.partitions().filter(|(.., it)| it.isr.contains(&node));
    let replicas = held.map(|(topic, index, _)| ReplicaLoad {
        topic_id: topic.id,
        partition: index.0,
        bytes: 1 << 30,
        bytes_per_second: 1000,
    });
    LoadReport {
        disk_bytes: 1 << 40,
        free_bytes: 1 << 39,
        first_replica: 0,
        replicas: replicas.collect(),
        ..Default::default()
    }
}

#[test]
fn disabled_balancer_previews_on_request_and_otherwise_sleeps() {
    let mut cluster = Balanced::new(4, &[]);
    assert!(!cluster.run(1) && cluster.balancer.poll_timeout().is_none());
    assert_eq!(cluster.status(true).state, "starting");
    assert!(cluster.run(2));
    let status = cluster.status(true);
    assert_eq!(
        (&*status.state, status.replica_moves, status.bytes_to_copy),
        ("off", 9, 9 << 30)
    );
    let new = &status.brokers[3];
    assert_eq!(
        (new.before.replicas, new.after.replicas, new.after.leaders),
        (0, 9, 3)
    );
    assert_eq!(cluster.status(false).replica_moves, 0);
    assert!(!cluster.run(61) && cluster.balancer.poll_timeout().is_none());
    assert_eq!(cluster.records, 0);
}

#[test]
fn broker_whose_disk_is_too_full_for_its_share_is_named_and_ends_a_wait() {
    let mut cluster = Balanced::new(4, &[]);
    cluster.nearly_full = Some(4);
    cluster.set(ENABLE, "true");
    cluster.run(10);
    let status = cluster.status(false);
    assert_eq!(status.state, "waiting");
    assert!(status.reason.unwrap().starts_with("broker 4 has less than"));
    assert!(status.is_as_even_as_disks_allow);
}

#[test]
fn successor_continues_the_copies_and_leaves_no_state_behind() {
    let mut cluster = Balanced::new(4, &[]);
    cluster.set(ENABLE, "true");
    cluster.run(10);
    let copies = cluster.copies();
    assert!(copies.len() == 5 && cluster.world.image.balancer_rate() >= Some(4 << 20));
    cluster.balancer = Balancer::new();
    cluster.run(10);
    assert_eq!(cluster.copies(), copies);
    assert_eq!(cluster.status(false).moves[0].state, "copying");
    cluster.run(120);
    let reason = cluster.status(false).moves[0].reason.clone();
    assert!(reason.is_some_and(|it| it.starts_with("the copy makes no progress")));
    cluster.settle();
    assert_eq!(cluster.replicas(), [9; 4]);
    assert!(!cluster.world.image.has_balancer_state());
    let records = cluster.records;
    cluster.run(300);
    assert_eq!(
        (&*cluster.status(false).state, cluster.records),
        ("balanced", records)
    );
}

#[test]
fn disabling_cancels_its_own_copies_and_not_an_operators() {
    let mut cluster = Balanced::new(4, &[]);
    cluster.set(ENABLE, "true");
    cluster.run(10);
    let mut running = cluster.status(false).moves;
    running.retain(|it| it.state == "copying");
    let replaced = reassignment(cluster.copies()[0].partition.index, Some(&[1, 2, 3, 4]));
    let records = cluster.world.cluster().reassign(&[replaced], true).records;
    cluster.apply(records);
    cluster.set(ENABLE, "false");
    assert!(!cluster.run(61));
    assert_eq!(cluster.replicas(), [12, 12, 12, 1]);
    for before in running.iter().skip(1) {
        let topic = cluster.world.image.topic("t").expect("it exists");
        let partition = &topic.partitions[&PartitionIndex(before.partition)];
        assert_eq!(partition.replicas, nodes(&before.from));
    }
    assert!(!cluster.world.image.has_balancer_state());
}

#[test]
fn decommissioned_broker_is_drained_to_another_target_when_the_first_dies() {
    let mut cluster = Balanced::new(5, &[]);
    cluster.set(DECOMMISSION, "1");
    let placed = place_replicas(&cluster.world.image, &Placed::default(), 10, 4)
        .expect("four brokers remain");
    assert!(placed.iter().flatten().all(|id| *id != NodeId(1)));
    cluster.run(10);
    cluster.world.lose(&[5]);
    cluster.run(5);
    let reasons = cluster
        .status(false)
        .moves
        .into_iter()
        .filter_map(|it| it.reason);
    assert_eq!(reasons.collect::<Vec<_>>(), ["broker 5 is away"; 5]);
    cluster.settle();
    assert_eq!(cluster.replicas(), [0, 12, 12, 12, 0]);
}

#[test]
fn lost_broker_is_rebuilt_after_the_timeout() {
    let mut cluster = Balanced::new(4, &[]);
    cluster.world.lose(&[3]);
    cluster.set(ENABLE, "true");
    cluster.run(899);
    assert_eq!(
        cluster.status(false).reason.as_deref(),
        Some("broker 3 is away")
    );
    assert_eq!(cluster.copies(), []);
    cluster.run(2);
    assert_eq!(cluster.status(false).brokers[2].state, "lost");
    cluster.balancer = Balancer::new();
    cluster.run(2);
    assert_eq!(cluster.status(false).brokers[2].state, "lost");
    cluster.settle();
    assert_eq!(cluster.replicas(), [12, 12, 0, 12]);
}

#[test]
fn replicas_of_a_failed_directory_are_rebuilt_after_the_timeout() {
    let mut cluster = Balanced::new(4, &[]);
    cluster.set(ENABLE, "true");
    cluster.settle();
    let world = &cluster.world;
    let held = world
        .image
        .partitions()
        .filter(|(.., it)| it.isr.contains(&NodeId(3)));
    let held = held.map(|(topic, index, _)| PartitionId {
        topic: topic.id,
        index,
    });
    let lost = Vec::from_iter(held.take(2));
    cluster.take_offline(3, &lost);
    cluster.run(899);
    assert_eq!(cluster.copies(), []);
    cluster.run(5);
    let copies = cluster.copies();
    let rebuilt = copies
        .iter()
        .filter(|it| (&*it.goal, it.from.0) == ("rebuild", 3));
    assert_eq!(Vec::from_iter(rebuilt.map(|it| it.partition)), lost);
    cluster.settle();
    assert!(
        cluster
            .world
            .image
            .partitions()
            .all(|(.., it)| it.isr.len() == 3)
    );
}

#[test]
fn broker_whose_new_replicas_are_offline_is_not_tried_again_at_once() {
    let mut cluster = Balanced::new(4, &[]);
    cluster.set(ENABLE, "true");
    cluster.run(10);
    let copied = Vec::from_iter(cluster.copies().iter().map(|it| it.partition));
    assert!(!copied.is_empty());
    cluster.take_offline(4, &copied);
    cluster.run(29);
    assert_eq!(cluster.copies(), []);
    let reason = cluster.status(false).reason.unwrap();
    assert!(reason.starts_with("broker 4 cannot create"), "{reason}");
    cluster.settle();
    assert_eq!(cluster.replicas(), [9; 4]);
}

#[test]
fn nothing_is_rebuilt_during_an_outage_or_for_a_broker_in_maintenance() {
    let cases: [(&[&str], &[i32], &str, &str); 3] = [
        (&[], &[2, 3], "", "2 of 4 brokers are away"),
        (&["a", "b", "c"], &[3], "", "all brokers of rack c are away"),
        (&[], &[3], "3", "broker 3 is in maintenance"),
    ];
    for (racks, lost, in_maintenance, reason) in cases {
        let mut cluster = Balanced::new(4, racks);
        cluster.set(TIMEOUT, "0");
        cluster.set("millstream.maintenance.brokers", in_maintenance);
        cluster.world.lose(lost);
        cluster.set(ENABLE, "true");
        cluster.settle();
        let status = cluster.status(false);
        assert_eq!(
            (&*status.state, cluster.replicas()),
            ("waiting", vec![12, 12, 12, 0])
        );
        assert!(
            status
                .reason
                .as_ref()
                .is_some_and(|it| it.starts_with(reason)),
            "{status:?}"
        );
    }
}

#[test]
fn broker_that_does_not_report_can_be_drained_and_gets_no_copies() {
    let mut cluster = Balanced::new(5, &[]);
    cluster.silent = vec![1, 5];
    cluster.set(ENABLE, "true");
    cluster.settle();
    let reason = cluster.status(false).reason.expect("it waits");
    assert!(
        reason.starts_with("broker 1 does not report its load"),
        "{reason}"
    );
    cluster.set(DECOMMISSION, "1");
    cluster.settle();
    assert_eq!(cluster.replicas(), [0, 12, 12, 12, 0]);
}

#[test]
fn under_a_ceiling_no_more_copies_start_than_can_outrun_their_producers() {
    let mut cluster = Balanced::new(4, &[]);
    // Three replicas report 1,000 bytes per second each.
    cluster.set("millstream.balancer.max.bytes.per.second", "9000");
    cluster.set(ENABLE, "true");
    cluster.run(5);
    assert_eq!(cluster.copies().len(), 2);
}

#[test]
fn stalled_copies_are_cancelled_and_planned_again() {
    let mut cluster = Balanced::new(4, &[]);
    cluster.set(ENABLE, "true");
    cluster.run(290);
    let records = cluster.records;
    cluster.run(30);
    assert!(cluster.records >= records + 10 && cluster.copies().len() == 5);
}

#[test]
fn planned_move_of_a_partition_that_has_changed_is_void() {
    let mut cluster = Balanced::new(5, &[]);
    cluster.set("millstream.balancer.max.copies.per.broker", "1");
    cluster.set(DECOMMISSION, "1");
    cluster.run(10);
    // The operator replaces the running copies, and drains the broker before the next plan.
    let moves: Vec<_> = (0..12)
        .map(|index| reassignment(PartitionIndex(index), Some(&[2, 3])))
        .collect();
    let records = cluster.world.cluster().reassign(&moves, true).records;
    cluster.apply(records);
    cluster.run(5);
    assert_eq!(cluster.replicas(), [0, 12, 12, 0, 0]);
}

#[test]
fn settings_limit_what_is_copied() {
    // The disks are half full.
    for (name, value, copies) in [
        ("millstream.balancer.disk.max.percent", "40", 0),
        ("millstream.balancer.disk.max.percent", "60", 5),
        ("millstream.balancer.excluded.topics", "other,t*", 0),
        ("millstream.balancer.excluded.topics", "other", 5),
        ("millstream.balancer.max.copies.per.broker", "2", 2),
    ] {
        let mut cluster = Balanced::new(4, &[]);
        cluster.set(name, value);
        cluster.set(ENABLE, "true");
        cluster.run(10);
        assert_eq!(cluster.copies().len(), copies, "{name}={value}");
    }
}

#[test]
fn rate_rises_above_its_minimum_only_within_the_latency_ratio() {
    for (ratio, expected) in [("1.5", 10_000_000..11_000_000), ("3", 80_000_000..u64::MAX)] {
        let mut cluster = Balanced::new(4, &[]);
        cluster.has_producers = true;
        cluster.set("millstream.balancer.latency.ratio", ratio);
        cluster.set("millstream.balancer.min.bytes.per.second", "10000000");
        cluster.set(ENABLE, "true");
        cluster.run(15);
        let rate = cluster.world.image.balancer_rate().expect("it copies");
        assert!(expected.contains(&rate), "{ratio}: {rate}");
    }
}

#[test]
fn rebuild_begins_when_the_configured_timeout_ends() {
    let mut cluster = Balanced::new(4, &[]);
    cluster.set(TIMEOUT, "30000");
    cluster.world.lose(&[3]);
    cluster.set(ENABLE, "true");
    cluster.run(29);
    assert_eq!(cluster.copies(), []);
    cluster.run(10);
    assert_eq!(cluster.copies().len(), 5);
}

#[test]
fn rebuild_is_cancelled_when_its_source_is_in_sync_again() {
    let mut cluster = Balanced::new(4, &[]);
    cluster.set(TIMEOUT, "0");
    cluster.world.lose(&[3]);
    cluster.set(ENABLE, "true");
    cluster.run(5);
    let rebuilds = |cluster: &Balanced| {
        let copies = cluster.copies();
        copies.iter().filter(|it| &*it.goal == "rebuild").count()
    };
    cluster.world.beat(3, |_| {}).unwrap();
    cluster.run(2);
    assert_eq!(rebuilds(&cluster), 5);
    let image = &cluster.world.image;
    let records = image.partitions().filter_map(|(topic, index, partition)| {
        let mut change = PartitionChange::new(image, topic, index, partition);
        change.isr.push(NodeId(3));
        change.record()
    });
    let records = records.collect();
    cluster.apply(records);
    cluster.run(2);
    assert_eq!(rebuilds(&cluster), 0);
}

#[test]
fn leader_that_serves_acks_1_is_not_replaced_before_its_handover() {
    for (topics, is_replaced) in [(&[][..], true), (&["skewed"][..], false)] {
        let mut cluster = Balanced::new(3, &[]);
        cluster.world.create("skewed", &[&[1, 2, 3][..]; 24]);
        cluster.world.announce(1, topics);
        cluster.set(ENABLE, "true");
        cluster.settle();
        let partitions = &cluster.world.image.topic("skewed").unwrap().partitions;
        let mut reordered = (partitions.values()).filter(|it| it.replicas[0] != NodeId(1));
        assert!(reordered.clone().count() > 0);
        assert!(reordered.all(|it| (it.leader != NodeId(1)) == is_replaced));
    }
}
