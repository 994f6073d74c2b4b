//! Returns leadership to preferred replicas or their [`stand_ins`], and takes it from brokers in maintenance and from
//! replicas that a reassignment removes.
//!
//! These begin shortly after the change that calls for them, and go on in small batches, because the clients of each
//! partition pause until they have found its new leader. Kafka's `auto.leader.rebalance.enable=false` keeps preferred
//! replicas waiting for an operator, and an explicit `leader.imbalance.check.interval.seconds` for that interval.
//!
//! Each waits for the [`Handovers`] of a leader that serves `acks=1`. A return that Kafka would not make yet must cost
//! nothing: it also waits for a broker that is [`Flapping`], and a leader that cannot hand over stays for Kafka's interval.

use super::flapping::Flapping;
use super::handovers::Handovers;
use super::stand_ins::{self, StandIns};
use super::{Cluster, Record};
use crate::metadata::announced_acks::{
    AnnouncedAcks, announcing_broker, needs_handover, supports_early_failover,
};
use crate::metadata::{
    Election, Image, LOST_DIRECTORY, NO_LEADER, Partition, PartitionChange, Resource, Topic,
};
use crate::mutation::bug::Bug;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{NodeId, Now, PartitionId, PartitionIndex};
use crate::wire::{MetadataRecord, PartitionChangeRecord};

/// The time from a change to the first batch. It gathers the changes of a broker that is catching up.
const DELAY_US: u64 = 2_000_000;
/// The elections of one batch, and the time between batches.
const BATCH: usize = 100;
const BATCH_INTERVAL_US: u64 = 200_000;
/// The first and the longest time for which a replica that gave up its leadership is not elected. It grows fourfold, and
/// exceeds the pause between a leader's handovers (`shard/replication/handovers.rs`), so that a replica whose disk is
/// still full can give up again at once.
const HOLD_US: (u64, u64) = (20_000_000, 4_000_000_000);

pub(super) struct LeaderMoves {
    /// `None` if the last batch has left nothing to do.
    due_us: Option<u64>,
    /// The brokers that the last periodic round left out, because their followers could not reach them.
    skipped: Vec<NodeId>,
    holds: SortedMap<(PartitionId, NodeId), Hold>,
    /// The partitions whose preferred election has been decided, and waits for a handover.
    decided: SortedSet<PartitionId>,
    pub(super) flapping: Flapping,
    pub(super) handovers: Handovers,
}

#[derive(Clone, Copy)]
struct Hold {
    until_us: u64,
    length_us: u64,
}

impl LeaderMoves {
    /// A predecessor may have left elections undone.
    pub(super) fn new(now: Now) -> LeaderMoves {
        LeaderMoves {
            due_us: Some(now.monotonic_us + DELAY_US),
            skipped: Vec::new(),
            holds: SortedMap::new(),
            decided: SortedSet::new(),
            flapping: Flapping::default(),
            handovers: Handovers::default(),
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// `image` does not have the records yet.
    pub(super) fn note_records(&mut self, image: &Image, now: Now, records: &[Record]) {
        for record in records {
            match record {
                MetadataRecord::PartitionChange(change) => {
                    self.note_handover(image, now, change);
                    if may_await_handover(image, change) {
                        self.schedule(now.monotonic_us + BATCH_INTERVAL_US);
                    }
                }
                MetadataRecord::RegisterBroker(broker) => {
                    let restarted = NodeId(broker.broker_id);
                    self.skipped.retain(|id| *id != restarted);
                    self.holds.retain(|(_, id), _| *id != restarted);
                }
                MetadataRecord::Config(setting) if setting.resource_type == Resource::BROKER => {}
                MetadataRecord::BrokerRegistrationChange(change) if change.fenced == 1 => {
                    self.flapping.on_failure(NodeId(change.broker_id), now);
                }
                MetadataRecord::Partition(_) | MetadataRecord::BrokerRegistrationChange(_) => {}
                // The election has to precede the broker's next announcement.
                _ if announcing_broker(record).is_some_and(|id| self.handovers.is_awaited(id)) => {
                    self.schedule(now.monotonic_us);
                }
                _ => continue,
            }
            self.schedule(now.monotonic_us + DELAY_US);
        }
    }

    /// The broker is active and responsive.
    pub(super) fn note_heartbeat(&mut self, id: NodeId, now: Now) {
        if self.flapping.on_heartbeat(id, now) {
            self.schedule(now.monotonic_us + DELAY_US);
        }
    }

    /// Elects the preferred replicas of these partitions once their leaders have handed over, even where leaders do not
    /// return promptly.
    pub(super) fn elect_after_handover(
        &mut self,
        now: Now,
        partitions: impl IntoIterator<Item = PartitionId>,
    ) {
        for id in partitions {
            self.decided.insert(id);
            self.schedule(now.monotonic_us + BATCH_INTERVAL_US);
        }
    }

    fn schedule(&mut self, due_us: u64) {
        self.due_us = Some(self.due_us.map_or(due_us, |it| it.min(due_us)));
    }

    /// A leader that cannot append gives up by reporting its replica's directory as lost. Its hold also grows if it does
    /// that again as a follower.
    fn note_handover(&mut self, image: &Image, now: Now, change: &PartitionChangeRecord) {
        let (Some(directories), None) = (&change.directories, &change.replicas) else {
            return;
        };
        let (topic, index) = (change.topic_id, PartitionIndex(change.partition_id));
        let Some((_, partition)) = image.partition(topic, index) else {
            return;
        };
        for (node, directory) in partition.replicas.iter().zip(directories) {
            let key = (PartitionId { topic, index }, *node);
            let last = self.holds.get(&key);
            let is_newly_lost = partition.directory_of(*node) != Some(LOST_DIRECTORY);
            let has_relapsed = last.is_some() && is_newly_lost;
            if *directory != LOST_DIRECTORY || *node != partition.leader && !has_relapsed {
                continue;
            }
            let (first_us, longest_us) = HOLD_US;
            let length_us = last.map_or(first_us, |it| longest_us.min(4 * it.length_us));
            let hold = Hold {
                until_us: now.monotonic_us + length_us,
                length_us,
            };
            self.holds.insert(key, hold);
        }
    }

    fn is_fit(&self, now: Now, id: PartitionId, node: NodeId) -> bool {
        let hold = self.holds.get(&(id, node));
        hold.is_none_or(|hold| hold.until_us <= now.monotonic_us) && !self.skipped.contains(&node)
    }

    /// The round of `leader.imbalance.check.interval.seconds`, which leaves these brokers out.
    pub(super) fn decide_periodic(
        &mut self,
        cluster: Cluster<'_>,
        now: Now,
        is_prompt: bool,
        skipped: Vec<NodeId>,
    ) -> Vec<Record> {
        self.skipped = skipped;
        let image = cluster.image;
        if !is_prompt {
            let waiting = image.unsettled_partitions().filter(|(topic, _, it)| {
                it.replicas.first() != Some(&it.leader)
                    && needs_handover(image, it.leader, topic.id)
            });
            let ids = waiting.map(|(topic, index, _)| PartitionId::new(topic.id, index.0));
            self.elect_after_handover(now, ids);
            let balanced = cluster.balance_leaders_except(&self.skipped, &StandIns::new());
            return balanced.records;
        }
        let flapping =
            (image.brokers().map(|it| it.id)).filter(|id| self.flapping.is_held(*id, now));
        let skipped: Vec<NodeId> = flapping.chain(self.skipped.iter().copied()).collect();
        let is_fit = |id, node| self.is_fit(now, id, node) && !skipped.contains(&node);
        let stand_ins = stand_ins::choose(image, is_fit);
        let balanced = cluster.balance_leaders_except(&skipped, &stand_ins);
        self.schedule(now.monotonic_us + DELAY_US);
        balanced.records
    }

    /// The next batch, if it is due. Preferred replicas get their partitions back only if `is_prompt`.
    pub(super) fn decide_due(
        &mut self,
        cluster: Cluster<'_>,
        now: Now,
        is_prompt: bool,
        is_unreachable: impl Fn(NodeId) -> bool,
    ) -> Vec<Record> {
        let now_us = now.monotonic_us;
        if self.due_us.is_none_or(|due_us| now_us < due_us) {
            return Vec::new();
        }
        self.holds
            .retain(|_, hold| now_us < hold.until_us + hold.length_us);
        let in_maintenance: Vec<NodeId> = cluster.image.brokers_in_maintenance().collect();
        let can_lead = |id, node| self.is_fit(now, id, node) && !is_unreachable(node);
        let is_fit = |id, node| can_lead(id, node) && !self.flapping.is_held(node, now);
        let stand_ins = match is_prompt {
            true => stand_ins::choose(cluster.image, is_fit),
            false => StandIns::new(),
        };
        let is_due = |topic: &Topic, index, partition: &Partition| {
            if partition.removing.contains(&partition.leader)
                && PartitionChange::new(cluster.image, topic, index, partition)
                    .has_caught_up_reassignment()
            {
                return true;
            }
            let id = PartitionId::new(topic.id, index.0);
            let may_return = is_prompt || self.decided.contains(&id);
            let is_candidate =
                |node: &&NodeId| partition.isr.contains(node) && !in_maintenance.contains(node);
            let mut replicas = partition.replicas.iter();
            let is_drained = in_maintenance.contains(&partition.leader);
            let successor = match is_drained {
                true => replicas.find(is_candidate),
                false => replicas.next().filter(|it| may_return && is_candidate(it)),
            };
            let successor = stand_ins.get(&id).or(successor);
            successor.is_some_and(|node| {
                *node != partition.leader
                    && (is_fit(id, *node) || is_drained && can_lead(id, *node))
            })
        };
        let announced = AnnouncedAcks::of(cluster.image);
        let may_lose_records = |topic: &Topic, partition: &Partition| {
            let leader = partition.leader;
            // Maintenance would wait for ever for a leader that cannot hand over.
            announced.covers(leader, topic.id)
                && (can_hand_over(cluster.image, leader) || !in_maintenance.contains(&leader))
                && leader != NO_LEADER
                && !Bug::HandoverSkipped.is_planted()
        };
        let is_ready = |topic: &Topic, index, partition: &Partition| {
            is_due(topic, index, partition) && !may_lose_records(topic, partition)
        };
        let batch = cluster.elect_due(Election::Preferred, &stand_ins, BATCH, is_ready, is_fit);
        let partitions = cluster.electable_partitions(&stand_ins);
        let waiting = partitions.filter(|(topic, index, partition)| {
            may_lose_records(topic, partition) && is_due(topic, *index, partition)
        });
        let leaders = waiting.map(|(.., partition)| partition.leader);
        let leaders: SortedSet<NodeId> = leaders
            .filter(|id| can_hand_over(cluster.image, *id))
            .collect();
        let is_open = |id: &PartitionId| {
            let found = cluster.image.partition(id.topic, id.index);
            found.is_some_and(|(topic, partition)| is_due(topic, id.index, partition))
        };
        self.decided = self.decided.iter().copied().filter(is_open).collect();
        self.handovers.await_brokers(&leaders, now);
        let ends = self.holds.values().map(|hold| hold.until_us);
        let ends = (ends.chain(self.flapping.ends_us())).chain(self.handovers.repeats_us());
        self.due_us = match batch.outcome {
            true => Some(now_us + BATCH_INTERVAL_US),
            false => ends.filter(|until_us| now_us < *until_us).min(),
        };
        batch.records
    }
}

/// Whether the record may leave a reassignment with nothing to wait for but a handover. `image` does not have it yet.
fn may_await_handover(image: &Image, change: &PartitionChangeRecord) -> bool {
    let found = image.partition(change.topic_id, PartitionIndex(change.partition_id));
    found.is_some_and(|(topic, partition)| {
        let is_removed = match &change.removing_replicas {
            Some(removing) => removing.contains(&partition.leader.0),
            None => partition.removing.contains(&partition.leader),
        };
        is_removed && needs_handover(image, partition.leader, topic.id)
    })
}

fn can_hand_over(image: &Image, leader: NodeId) -> bool {
    (image.broker(leader)).is_some_and(|broker| supports_early_failover(broker))
}
