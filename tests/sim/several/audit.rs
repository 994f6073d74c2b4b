//! Watches a running cluster: follows the controller's decisions, and checks the replicas whenever something has
//! happened to them.

use super::balancer::check_moves;
use super::cluster::{CONTROLLER, registered_machine};
use super::elections::Elections;
use super::ledger::{Ledger, PartitionKey, View};
use super::metadata_log::MetadataLog;
use super::mirrors;
use super::plan::{Plan, Theme};
use super::quorum::{self, incidents::Trigger};
use super::replicas::{Replicas, describe, partitions};
use super::stored::{self, Stored};
use super::tiers::Bucket;
use super::{COMPACTED, TOPIC};
use crate::world::World;
use millstream::internal::Round;
use millstream::metadata::{Image, OFFSETS_TOPIC_NAME, Partition};
use millstream::server::Worker;
use millstream::types::{NodeId, PartitionIndex};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// The interval between two observations.
const OBSERVE_US: u64 = 20_000;
/// For so long after a change of metadata or a truncation, each observation checks where the logs end.
const ALERT_US: u64 = 120_000;
/// A truncated log is observed closely for so long: it may be too short only until its next fetch.
const TRUNCATED_US: u64 = 20_000;
const OBSERVE_TRUNCATED_US: u64 = 1_000;
/// The longest intervals between checks of the logs' ends, and of their contents.
const CHECK_ENDS_US: u64 = 500_000;
const CHECK_CONTENTS_US: u64 = 5_000_000;

/// See the module.
#[derive(Default)]
pub struct Audit {
    /// Shared with the clients.
    pub ledger: Rc<RefCell<Ledger>>,
    /// Machines that run as a controller with the wrong metadata, and so are no part of the cluster.
    pub impostors: BTreeSet<usize>,
    /// The checks of the quorum, if there is one.
    pub quorum: Option<quorum::audit::Audit>,
    /// Whether the first machine is a single controller, now or at its next start.
    pub is_single: bool,
    /// Events of the quorum, with their machines, that no incident has seen yet.
    pub triggers: Vec<(Trigger, usize)>,
    /// The store of a cluster with tiered storage.
    pub bucket: Option<Arc<Bucket>>,
    audits_replicas: bool,
    loses_nothing: bool,
    has_balancer: bool,
    operator_reassigns: bool,
    elections: Elections,
    metadata: MetadataLog,
    /// The images of each machine's shards at the last observation.
    images: Vec<Vec<Image>>,
    syncs: u64,
    truncations: u64,
    truncated_until_us: u64,
    alert_until_us: u64,
    ends_due_us: u64,
    contents_due_us: u64,
}

impl Audit {
    /// Nothing has happened yet.
    pub fn new(plan: &Plan) -> Audit {
        let audit = Audit {
            images: vec![Vec::new(); plan.machines.len()],
            quorum: (plan.voters > 0).then(|| quorum::audit::Audit::new(plan)),
            is_single: plan.voters == 0 || plan.growth_us.is_some(),
            audits_replicas: plan.audits_replicas,
            loses_nothing: plan.loses_nothing(),
            has_balancer: plan.has_balancer && plan.audits_replicas,
            operator_reassigns: plan.has(Theme::Reassignments),
            ..Audit::default()
        };
        let views = (0..plan.machines.len()).map(|machine| View {
            node: plan.node(machine).0,
            ..View::default()
        });
        audit.ledger.borrow_mut().views = views.collect();
        audit.ledger.borrow_mut().retention_ms = plan
            .tiering
            .as_ref()
            .and_then(|tiering| tiering.retention_ms);
        audit
    }

    /// When the next observation is due, unless there is news before.
    pub fn due_us(&self, now_us: u64) -> u64 {
        if now_us < self.truncated_until_us {
            now_us + OBSERVE_TRUNCATED_US
        } else {
            now_us + OBSERVE_US
        }
    }

    /// Whether a log was truncated, or the controller may have made a decision.
    pub fn has_news(&self, world: &World<Round>) -> bool {
        self.is_single && world.machines[CONTROLLER].disk.syncs() != self.syncs
            || self
                .quorum
                .as_ref()
                .is_some_and(|quorum| quorum.has_news(world))
            || self.audits_replicas && truncations(world) != self.truncations
    }

    /// Does the checks that are due.
    pub fn observe(&mut self, world: &mut World<Round>) {
        let now_us = world.now_us();
        self.update_views(world);
        let syncs = world.machines[CONTROLLER].disk.syncs();
        if std::mem::replace(&mut self.syncs, syncs) != syncs || self.quorum.is_some() {
            self.follow_controller(world);
        }
        let disks = || world.machines.iter().map(|machine| &machine.disk);
        let read_logs = || {
            disks()
                .map(|it| stored::intact_batches(it, OFFSETS_TOPIC_NAME, 0, false))
                .collect()
        };
        (self.ledger.borrow_mut().assignments).check(read_logs);
        if !self.audits_replicas {
            return;
        }
        let truncations = truncations(world);
        if std::mem::replace(&mut self.truncations, truncations) != truncations {
            self.truncated_until_us = now_us + TRUNCATED_US;
            self.alert_until_us = now_us + ALERT_US;
        }
        if now_us < self.alert_until_us || now_us >= self.ends_due_us {
            self.check_ends(world);
        }
        if now_us >= self.contents_due_us {
            // A record that is in neither tier may be so only during an outage of the store.
            self.contents_due_us =
                now_us + CHECK_CONTENTS_US / if self.bucket.is_some() { 2 } else { 1 };
            self.check_contents(world, |_| true);
        }
    }

    /// The open logs of the cluster.
    pub fn replicas(&self, world: &mut World<Round>) -> Replicas {
        let members = (0..world.machines.len()).filter(|machine| !self.impostors.contains(machine));
        Replicas::of(
            world,
            members,
            &self.ledger.borrow().image,
            self.bucket.clone(),
        )
    }

    /// Notes the high watermarks, and checks that in-sync replicas reach them.
    pub fn check_ends(&mut self, world: &mut World<Round>) {
        if !self.audits_replicas {
            return;
        }
        self.ends_due_us = world.now_us() + CHECK_ENDS_US;
        let replicas = self.replicas(world);
        replicas.check_ends(&self.elections, &mut self.ledger.borrow_mut());
    }

    /// Checks the records of the topics that `is_wanted`.
    pub fn check_contents(&self, world: &mut World<Round>, is_wanted: impl Fn(&str) -> bool) {
        let replicas = self.replicas(world);
        replicas.check_contents(&self.elections, &self.ledger.borrow(), is_wanted);
    }

    /// A machine has lost its page cache or a disk.
    pub fn damage(&mut self, machine: usize) {
        let ledger = self.ledger.borrow();
        let node = NodeId(ledger.views[machine].node);
        if registered_machine(&ledger.image, node) == Some(machine) {
            self.elections.damage(node);
        }
    }

    /// The controller's machine starts from a backup.
    pub fn controller_restored(&mut self) {
        let node = NodeId(self.ledger.borrow().views[CONTROLLER].node);
        self.elections.impersonate(node);
    }

    /// A machine has got other disks.
    pub fn disks_swapped(&mut self, machine: usize, world: &World<Round>) {
        self.damage(machine);
        let ledger = self.ledger.borrow();
        let node = NodeId(ledger.views[machine].node);
        if registered_machine(&ledger.image, node) != Some(machine) {
            return;
        }
        for (topic, key, partition) in partitions(&ledger.image) {
            let has_log =
                |machine: usize| stored::exists(&world.machines[machine].disk, topic, key.1);
            let mut machines = partition
                .replicas
                .iter()
                .filter_map(|node| registered_machine(&ledger.image, *node));
            // A replica that has been down since the topic was created has no log to be preferred for.
            if !has_log(machine) && machines.any(has_log) {
                self.elections.erase(node, key, partition);
            }
        }
    }

    /// A process starts. It has to catch up with the controller before it serves.
    pub fn started(&mut self, machine: usize) {
        let ledger = &mut *self.ledger.borrow_mut();
        let epochs =
            partitions(&ledger.image).map(|(_, key, partition)| (key, partition.leader_epoch.0));
        ledger.views[machine].epochs = epochs.collect();
    }

    /// `cluster recover` has written a new metadata log.
    pub fn recovered(&mut self, world: &mut World<Round>) {
        let disk = &world.machines[CONTROLLER].disk;
        self.metadata = MetadataLog::load(disk);
        self.elections
            .recover(&self.ledger.borrow().image, self.metadata.image());
        self.install(world, self.metadata.image().clone());
    }

    /// Judges the decisions that have become durable.
    pub fn follow_controller(&mut self, world: &mut World<Round>) {
        let mut images = Vec::new();
        if self.is_single && !self.impostors.contains(&CONTROLLER) {
            images = self.metadata.poll(&world.machines[CONTROLLER].disk);
        }
        if let Some(quorum) = &mut self.quorum {
            self.triggers.extend(quorum.observe(world));
            images.append(&mut quorum.decisions);
        }
        for image in images {
            if self.has_balancer {
                let ledger = &mut *self.ledger.borrow_mut();
                let moves = check_moves(&ledger.image, &image, self.operator_reassigns);
                ledger.counts.add("balancer moves", moves);
            }
            self.install(world, image);
        }
    }

    fn install(&mut self, world: &mut World<Round>, image: Image) {
        let before = self.ledger.borrow().image.clone();
        let mut expanded = Vec::new();
        for (topic, key, partition) in partitions(&image) {
            let old = before
                .partition(key.0, PartitionIndex(key.1))
                .map(|(_, old)| old);
            if old != Some(partition) {
                world.note(format_args!(
                    "metadata: {}",
                    describe((topic, key, partition))
                ));
                self.alert_until_us = world.now_us() + ALERT_US;
            }
            // The other topics' records may be deleted before the next regular check.
            if topic != TOPIC && old.is_some_and(|old| old.isr.len() < partition.isr.len()) {
                expanded.push(topic);
            }
        }
        if !self.audits_replicas {
            return self.ledger.borrow_mut().install(image);
        }
        let lossy = self.elections.judge(&self.ledger.borrow(), &image);
        self.ledger.borrow_mut().install(image.clone());
        for (topic, key, partition) in partitions(&image).filter(|(_, key, _)| lossy.contains(key))
        {
            let survivors = if [COMPACTED, OFFSETS_TOPIC_NAME].contains(&topic) {
                None
            } else {
                self.replicas(world).records(partition.leader, key)
            };
            let is_asked_for = self.ledger.borrow().allows_unclean_election(topic, key.1);
            if let Some(survivors) = survivors
                .as_ref()
                .filter(|_| topic == TOPIC && !is_asked_for)
            {
                self.check_no_copy_remains(world, key, partition, survivors);
            }
            let mut ledger = self.ledger.borrow_mut();
            ledger.forget_expired(key);
            let lost = ledger
                .promises(key)
                .lose(partition.leader_epoch.0, survivors.unwrap_or_default());
            world.note(format_args!(
                "metadata: {topic}-{} may lose {lost} records",
                key.1
            ));
            assert!(
                !self.loses_nothing || topic != TOPIC || lost == 0,
                "{topic}-{}: an election loses {lost} committed records that have an intact copy",
                key.1
            );
            ledger.counts.add("lossy elections", 1);
            ledger.counts.add("records lost legitimately", lost as u64);
        }
        for (topic, key, partition) in partitions(&image) {
            if let Some(offset) = mirrors::new_cut(&before, &image, (topic, key.1)) {
                let mut ledger = self.ledger.borrow_mut();
                ledger.promises(key).cut(partition.leader_epoch.0, offset);
            }
        }
        if !expanded.is_empty() {
            self.check_contents(world, |topic| expanded.contains(&topic));
        }
    }

    /// Checks that an election gives up no committed record that is intact on any replica's disk, running or not.
    fn check_no_copy_remains(
        &self,
        world: &World<Round>,
        key: PartitionKey,
        partition: &Partition,
        survivors: &[Stored],
    ) {
        let mut ledger = self.ledger.borrow_mut();
        for node in &partition.replicas {
            let machine = registered_machine(&ledger.image, *node);
            if let Some(machine) = machine.filter(|machine| !self.impostors.contains(machine)) {
                let disk = &world.machines[machine].disk;
                let mut records = stored::read_intact(disk, TOPIC, key.1, self.bucket.is_some());
                records.retain(|record| !ledger.has_expired(key, record.id));
                ledger
                    .promises(key)
                    .check_not_given_up(&records, survivors, node.0);
            }
        }
        ledger.counts.add("elections by damaged logs", 1);
    }

    fn update_views(&mut self, world: &World<Round>) {
        for (machine, known) in self.images.iter_mut().enumerate() {
            let images = || world.machines[machine].nodes().map(Worker::applied_image);
            let is_unchanged = images().count() == known.len()
                && images()
                    .zip(&*known)
                    .all(|(image, known)| image.shares_all_with(known));
            if is_unchanged || self.impostors.contains(&machine) {
                continue;
            }
            *known = images().cloned().collect();
            let view = &mut self.ledger.borrow_mut().views[machine];
            for (topic, index, _) in known.iter().take(1).flat_map(Image::partitions) {
                let epochs = known.iter().map(|image| {
                    let partition = image.partition(topic.id, index);
                    partition.map_or(0, |(_, partition)| partition.leader_epoch.0)
                });
                let epoch = view.epochs.entry((topic.id, index.0)).or_default();
                *epoch = epochs.min().unwrap_or(0).max(*epoch);
            }
        }
    }
}

fn truncations(world: &World<Round>) -> u64 {
    world
        .machines
        .iter()
        .map(|machine| machine.disk.cuts())
        .sum()
}
