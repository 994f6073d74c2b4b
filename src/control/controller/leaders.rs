//! Returns leadership to preferred replicas or their [`stand_ins`], and takes it from brokers in maintenance.
//!
//! Both begin shortly after the change that calls for them, and go on in small batches, because the clients of each
//! partition pause until they have found its new leader. Kafka's `auto.leader.rebalance.enable=false` keeps preferred
//! replicas waiting for an operator, and an explicit `leader.imbalance.check.interval.seconds` for that interval.

use super::stand_ins::{self, StandIns};
use super::{Cluster, Record};
use crate::metadata::{Election, Image, LOST_DIRECTORY, Partition, Resource, Topic};
use crate::prelude::*;
use crate::sorted::SortedMap;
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
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// `image` does not have the records yet.
    pub(super) fn note_records(&mut self, image: &Image, now: Now, records: &[Record]) {
        for record in records {
            match record {
                MetadataRecord::PartitionChange(change) => self.note_handover(image, now, change),
                MetadataRecord::RegisterBroker(broker) => {
                    let restarted = NodeId(broker.broker_id);
                    self.skipped.retain(|id| *id != restarted);
                    self.holds.retain(|(_, id), _| *id != restarted);
                }
                MetadataRecord::Config(setting) if setting.resource_type == Resource::BROKER => {}
                MetadataRecord::Partition(_) | MetadataRecord::BrokerRegistrationChange(_) => {}
                _ => continue,
            }
            let due_us = now.monotonic_us + DELAY_US;
            self.due_us = Some(self.due_us.map_or(due_us, |it| it.min(due_us)));
        }
    }

    /// A leader that cannot append gives up by reporting its replica's directory as lost.
    fn note_handover(&mut self, image: &Image, now: Now, change: &PartitionChangeRecord) {
        let (Some(directories), None) = (&change.directories, &change.replicas) else {
            return;
        };
        let (topic, index) = (change.topic_id, PartitionIndex(change.partition_id));
        let Some((_, partition)) = image.partition(topic, index) else {
            return;
        };
        let mut replicas = partition.replicas.iter().zip(directories);
        if !replicas.any(|(id, it)| *id == partition.leader && *it == LOST_DIRECTORY) {
            return;
        }
        let key = (PartitionId { topic, index }, partition.leader);
        let (first_us, longest_us) = HOLD_US;
        let last = self.holds.get(&key);
        let length_us = last.map_or(first_us, |it| longest_us.min(4 * it.length_us));
        let hold = Hold {
            until_us: now.monotonic_us + length_us,
            length_us,
        };
        self.holds.insert(key, hold);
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
        let stand_ins = match is_prompt {
            true => stand_ins::choose(cluster.image, |id, node| self.is_fit(now, id, node)),
            false => StandIns::new(),
        };
        cluster
            .balance_leaders_except(&self.skipped, &stand_ins)
            .records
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
        let is_fit = |id, node| self.is_fit(now, id, node) && !is_unreachable(node);
        let stand_ins = match is_prompt {
            true => stand_ins::choose(cluster.image, is_fit),
            false => StandIns::new(),
        };
        let is_due = |topic: &Topic, index, partition: &Partition| {
            let topic = topic.id;
            let id = PartitionId { topic, index };
            let is_candidate =
                |node: &&NodeId| partition.isr.contains(node) && !in_maintenance.contains(node);
            let mut replicas = partition.replicas.iter();
            let successor = match in_maintenance.contains(&partition.leader) {
                true => replicas.find(is_candidate),
                false => replicas.next().filter(|it| is_prompt && is_candidate(it)),
            };
            let successor = stand_ins.get(&id).or(successor);
            successor.is_some_and(|node| *node != partition.leader && is_fit(id, *node))
        };
        let batch = cluster.elect_due(Election::Preferred, &stand_ins, BATCH, is_due, is_fit);
        let ends = self.holds.values().map(|hold| hold.until_us);
        self.due_us = match batch.outcome {
            true => Some(now_us + BATCH_INTERVAL_US),
            false => ends.filter(|until_us| now_us < *until_us).min(),
        };
        batch.records
    }
}
