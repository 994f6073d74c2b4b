//! How a partition changes: from what it should become, its leader, its in-sync set and its eligible
//! leaders follow. Whatever moves a leader or an in-sync set goes through [`PartitionChange`], so that
//! these hold for every partition that has passed it:
//!
//! - A leader is in the in-sync set.
//! - In-sync and eligible replicas (KIP-966) are disjoint, and both are replicas.
//! - A partition with an in-sync replica on an active broker has a leader.
//! - A replica leaves an in-sync set that falls below `min.insync.replicas` as an eligible one, unless
//!   its broker stopped uncleanly and may have lost records that another replica has.
//! - A leader that can go on is not replaced while it serves `acks=1` ([`PartitionChange::awaits_handover`]). A preferred
//!   election then changes nothing, and a reassignment that removes the leader stays open.
//! - When such a leader is fenced or stops, the replicas that had left the ISR before it are no longer eligible: they lack what
//!   it has acknowledged since ([`change_partitions`]). They stay candidates for a comparison of the logs.
//!
//! The rules are those of Apache Kafka 4.4's PartitionChangeBuilder, except that successors are chosen by load
//! ([`Successors`]), that a partition's only replica is always a candidate, and that there may be several last known
//! candidates. Where all brokers report their logs ([`elects_by_logs`]), those are every replica that left the ELR by an
//! unclean shutdown, and none of them is elected before the controller has compared the logs.

use super::announced_acks::needs_handover;
use super::image::{Image, LOG_REPORTS, NO_LEADER, Partition, Resource, Topic};
use super::successors::Successors;
use super::versions::{DIRECTORIES, ELR, LEADER_EPOCH_KEPT_ON_SHRINK, directory_of};
use crate::mutation::bug::Bug;
use crate::mutation::{Mutation, planted};
use crate::types::{NodeId, PartitionIndex, Uuid};
use crate::wire::{MetadataRecord, PartitionChangeRecord};
use millstream_formats::internal::ColdSort;

/// Which replicas an election may choose.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Election {
    /// The leader stays if it can, else another replica that has every committed record.
    Clean,
    /// The same, but the first replica has precedence over the leader.
    Preferred,
    /// As a clean one; where nobody has every committed record, any replica on an active broker.
    Unclean,
}

/// What happened to a broker, for the partitions that it holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BrokerEvent {
    /// It is fenced or about to stop.
    Leaves(NodeId),
    /// It stopped without a word, and may have lost the ends of its logs.
    StoppedUncleanly(NodeId),
    /// It may lead from now on.
    Joins(NodeId),
}

/// A partition on its way to another state. The fields say what is wanted.
pub struct PartitionChange<'a> {
    image: &'a Image,
    topic: &'a Topic,
    index: PartitionIndex,
    before: &'a Partition,
    event: Option<BrokerEvent>,
    /// The in-sync set.
    pub isr: Vec<NodeId>,
    /// The replicas, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The replicas that a reassignment takes away.
    pub removing: Vec<NodeId>,
    /// The replicas that a reassignment adds.
    pub adding: Vec<NodeId>,
    /// Whether the leader still recovers from an unclean election.
    pub recovering: bool,
    /// Which replicas may lead.
    pub election: Election,
    /// The active replica with the most complete log, if the controller has compared them.
    pub(crate) most_complete: Option<NodeId>,
    /// The replica that counts as the preferred one instead of the first.
    pub(crate) stand_in: Option<NodeId>,
    elr: Vec<NodeId>,
}

impl<'a> PartitionChange<'a> {
    /// A change to nothing else than now, which may still find a leader where there is none.
    pub fn new(
        image: &'a Image,
        topic: &'a Topic,
        index: PartitionIndex,
        before: &'a Partition,
    ) -> PartitionChange<'a> {
        PartitionChange {
            image,
            topic,
            index,
            before,
            event: None,
            isr: before.isr.clone(),
            replicas: before.replicas.clone(),
            removing: before.removing.clone(),
            adding: before.adding.clone(),
            recovering: before.recovering,
            election: Election::Clean,
            most_complete: None,
            stand_in: None,
            elr: before.elr.clone(),
        }
    }

    /// The change that follows from what happened to a broker, which the image does not show yet.
    pub fn after(mut self, event: BrokerEvent) -> PartitionChange<'a> {
        if let BrokerEvent::Leaves(gone) | BrokerEvent::StoppedUncleanly(gone) = event {
            self.isr.retain(|id| *id != gone);
        }
        self.event = Some(event);
        self
    }

    /// The record that makes the change; nothing if nothing changes.
    pub fn record(self) -> Option<MetadataRecord<'static>> {
        self.record_by(&mut |candidates| candidates[0])
    }

    /// `choose` picks one of the in-sync replicas, of which there is at least one, if neither the leader nor the
    /// preferred replica can lead.
    fn record_by(
        mut self,
        choose: &mut dyn FnMut(&[NodeId]) -> NodeId,
    ) -> Option<MetadataRecord<'static>> {
        let before = self.before;
        let keeps_elr = self.keeps_elr();
        if self.election == Election::Preferred && self.awaits_handover() {
            self.election = Election::Clean;
        }
        self.complete_reassignment();
        self.settle_eligible();
        let leader = self.elect(choose);
        if leader != NO_LEADER && !self.image.keeps_elr() {
            self.elr.clear();
        }
        if !keeps_elr && self.isr.is_empty() {
            // Without eligible replicas, the last in-sync set tells who may lead.
            self.isr = self.without_removed(&before.isr);
        }
        let last_known = match leader {
            _ if !keeps_elr || leader != NO_LEADER && !self.image.keeps_elr() => Vec::new(),
            _ if elects_by_logs(self.image, before) => self.former_candidates(leader),
            NO_LEADER if before.last_known_elr.is_empty() && before.leader != NO_LEADER => {
                vec![before.leader]
            }
            // It went offline before the feature was enabled.
            NO_LEADER if before.last_known_elr.is_empty() && self.isr.is_empty() => {
                before.isr.clone()
            }
            NO_LEADER => before.last_known_elr.clone(),
            _ => Vec::new(),
        };
        let has_elr = self.image.metadata_version() >= ELR;
        let changed = |new: &[NodeId], old: &[NodeId]| (new != old).then(|| ids(new));
        let isr = changed(&self.isr, &before.isr);
        let replicas = changed(&self.replicas, &before.replicas);
        let record = PartitionChangeRecord {
            partition_id: self.index.0,
            topic_id: self.topic.id,
            leader: if leader != before.leader || self.needs_new_epoch() {
                leader.0
            } else {
                LEADER_UNCHANGED
            },
            isr,
            directories: replicas.as_ref().and_then(|_| self.directories()),
            replicas,
            removing_replicas: changed(&self.removing, &before.removing),
            adding_replicas: changed(&self.adding, &before.adding),
            leader_recovery_state: match self.recovering {
                now if now == before.recovering => -1,
                now => i8::from(now),
            },
            eligible_leader_replicas: changed(&self.elr, &before.elr).filter(|_| has_elr),
            last_known_elr: changed(&last_known, &before.last_known_elr).filter(|_| has_elr),
        };
        let nothing = PartitionChangeRecord {
            partition_id: self.index.0,
            topic_id: self.topic.id,
            ..Default::default()
        };
        (record != nothing).then_some(MetadataRecord::PartitionChange(record))
    }

    /// The replicas that had every committed record until they shut down uncleanly, and the last leader. They are
    /// forgotten when the ISR can commit again, or when an unclean election gives them up. As in Kafka, an election also
    /// drops a last leader that is still eligible; it returns to the list if it shuts down uncleanly.
    fn former_candidates(&self, leader: NodeId) -> Vec<NodeId> {
        let before = self.before;
        let is_given_up = self.election == Election::Unclean
            && leader != NO_LEADER
            && !before.isr.contains(&leader)
            && !before.elr.contains(&leader)
            && self.recovering;
        if self.isr.len() >= self.in_sync_min() || is_given_up {
            return Vec::new();
        }
        let last_leader = (leader == NO_LEADER).then_some(&before.leader);
        let departed = before
            .isr
            .iter()
            .chain(&before.elr)
            .filter(|id| !self.elr.contains(id));
        let mut former = Vec::new();
        for id in last_leader
            .into_iter()
            .chain(&before.last_known_elr)
            .chain(departed)
        {
            let is_candidate =
                self.isr.contains(id) || leader != NO_LEADER && self.elr.contains(id);
            if self.replicas.contains(id) && !is_candidate && !former.contains(id) {
                former.push(*id);
            }
        }
        former
    }

    /// Whether the ELR rules apply. A partition that was offline when the feature was disabled has no ISR to elect from,
    /// so it keeps its ELR until it has a leader. They also apply from the unclean shutdown of the ISR's last member until the
    /// logs have been compared.
    fn keeps_elr(&self) -> bool {
        let before = self.before;
        let has_candidates = !before.elr.is_empty() || !before.last_known_elr.is_empty();
        let is_exhausted =
            matches!(self.event, Some(BrokerEvent::StoppedUncleanly(id)) if before.isr == [id]);
        self.image.keeps_elr()
            || before.isr.is_empty() && has_candidates
            || is_exhausted && elects_by_logs(self.image, before)
    }

    /// Ends a reassignment that has caught up, unless the leader that it removes has yet to hand over.
    fn complete_reassignment(&mut self) {
        if !self.has_caught_up_reassignment()
            || self.removing.contains(&self.before.leader) && self.awaits_handover()
        {
            return;
        }
        self.replicas.retain(|id| !self.removing.contains(id));
        self.isr.retain(|id| !self.removing.contains(id));
        self.removing.clear();
        self.adding.clear();
    }

    /// Replicas that may lead without being in sync: those that were in sync when the set fell below the minimum.
    fn settle_eligible(&mut self) {
        if !self.keeps_elr() || self.isr.len() >= self.in_sync_min() {
            self.elr.clear();
            return;
        }
        let stays_eligible = self.replicas.len() == 1 || planted(Mutation::EligibleTakenBlindly);
        let mut eligible: Vec<NodeId> = self.elr.clone();
        eligible.extend(&self.before.isr);
        eligible.cold_sort();
        eligible.dedup();
        eligible.retain(|id| {
            !self.isr.contains(id)
                && self.replicas.contains(id)
                && (stays_eligible || self.event != Some(BrokerEvent::StoppedUncleanly(*id)))
        });
        self.elr = eligible;
    }

    /// Chooses the leader, and makes the other fields fit it.
    fn elect(&mut self, choose: &mut dyn FnMut(&[NodeId]) -> NodeId) -> NodeId {
        let is_whole = |id: NodeId| {
            let eligible = self.isr.contains(&id) || self.isr.is_empty() && self.elr.contains(&id);
            eligible && self.may_lead(id)
        };
        let leader = Some(self.before.leader);
        let preferred = self.stand_in.or(self.replicas.first().copied());
        let first = match self.election {
            Election::Preferred => [preferred, leader],
            Election::Clean | Election::Unclean => [leader, preferred],
        };
        let in_order = first
            .into_iter()
            .flatten()
            .chain(self.replicas.iter().copied());
        // A leader in maintenance stays until a preferred election, so that a broker is drained in batches.
        let is_avoided = |id: NodeId| {
            (id != self.before.leader || self.election == Election::Preferred)
                && self.image.brokers_in_maintenance().any(|it| it == id)
        };
        let mut whole = in_order.filter(|id| is_whole(*id));
        let willing = whole.clone().filter(|id| !is_avoided(*id));
        let best = match willing.clone().next() {
            Some(next) if !first.contains(&Some(next)) && self.isr.contains(&next) => {
                Some(choose(&Vec::from_iter(willing)))
            }
            best => best,
        };
        if let Some(leader) = best.or_else(|| whole.next()) {
            if self.elr.contains(&leader) {
                self.isr = vec![leader];
                // A leader that may commit alone leaves the other eligible replicas behind.
                let commits_alone = self.in_sync_min() <= 1;
                self.elr.retain(|id| *id != leader && !commits_alone);
            }
            return leader;
        }
        let Some(leader) = self.elect_uncleanly() else {
            return NO_LEADER;
        };
        self.isr = vec![leader];
        self.elr.clear();
        self.recovering = true;
        leader
    }

    /// A leader that may lack committed records: the most complete one, else the last one known if nobody is known to
    /// have them all, else any, if that is allowed.
    fn elect_uncleanly(&self) -> Option<NodeId> {
        if let Some(leader) = self.most_complete.filter(|id| self.may_lead(*id)) {
            return Some(leader);
        }
        let nobody_is_whole = self.isr.is_empty() && self.elr.is_empty();
        let last_known = &self.before.last_known_elr;
        let is_candidate = |id: &NodeId| {
            last_known.contains(id) && !elects_by_logs(self.image, self.before)
                || self.replicas.len() == 1
                || planted(Mutation::ElectedWithoutCandidates) && last_known.is_empty()
        };
        let mut candidates = self.replicas.iter().copied().filter(is_candidate);
        if self.keeps_elr()
            && nobody_is_whole
            && let Some(leader) = candidates.find(|id| self.may_lead(*id))
        {
            return Some(leader);
        }
        let available = self
            .replicas
            .iter()
            .copied()
            .filter(|id| self.may_lead(*id));
        match self.election {
            Election::Unclean => available.min_by_key(|id| self.before.has_lost_log(*id)),
            Election::Clean | Election::Preferred => None,
        }
    }

    /// Whether the leader begins a new epoch although it stays: after a replica was taken away, which must
    /// not be counted any more, and after every smaller in-sync set in logs of old brokers (KAFKA-15021).
    fn needs_new_epoch(&self) -> bool {
        let lacks = |new: &[NodeId], old: &[NodeId]| old.iter().any(|id| !new.contains(id));
        let bumps_on_shrink = self.image.metadata_version() < LEADER_EPOCH_KEPT_ON_SHRINK;
        lacks(&self.replicas, &self.before.replicas)
            || bumps_on_shrink && lacks(&self.isr, &self.before.isr)
    }

    fn without_removed(&self, of: &[NodeId]) -> Vec<NodeId> {
        let present = of.iter().filter(|id| self.replicas.contains(id));
        present.copied().collect()
    }

    /// Replicas that stay keep their directories.
    fn directories(&self) -> Option<Vec<Uuid>> {
        let before = self.before;
        let directory = |id: &NodeId| {
            before
                .directory_of(*id)
                .unwrap_or_else(|| directory_of(self.image, *id))
        };
        let has_any = self.image.metadata_version() >= DIRECTORIES;
        has_any.then(|| self.replicas.iter().map(directory).collect())
    }
}

#[doc(hidden)]
impl<'a> PartitionChange<'a> {
    /// Whether the leader could go on, and may have acknowledged records that its successor lacks.
    pub fn awaits_handover(&self) -> bool {
        let leader = self.before.leader;
        self.isr.contains(&leader)
            && self.may_lead(leader)
            && needs_handover(self.image, leader, self.topic.id)
            && !Bug::HandoverSkipped.is_planted()
    }

    /// Whether a reassignment has all that it adds in sync. One that reduces the replicas waits for all that are to stay,
    /// so that it does not reduce the in-sync set besides.
    pub fn has_caught_up_reassignment(&self) -> bool {
        let stays = |id: &&NodeId| !self.removing.contains(id);
        let is_in_sync = |id: &NodeId| self.isr.contains(id) && stays(&id);
        let shrinks = self.adding.len() < self.removing.len();
        !(self.removing.is_empty() && self.adding.is_empty())
            && self.isr.iter().any(is_in_sync)
            && self.adding.iter().all(is_in_sync)
            && (!shrinks || self.replicas.iter().filter(stays).all(is_in_sync))
    }

    pub fn set_most_complete(&mut self, replica: Option<NodeId>) {
        self.most_complete = replica;
    }

    pub fn set_stand_in(&mut self, replica: Option<NodeId>) {
        self.stand_in = replica;
    }

    /// The same for one of many partitions that may need a successor. Only a replica that `is_fit` is chosen ahead of
    /// the replica order.
    pub fn record_spread(
        self,
        successors: &mut Successors,
        is_fit: impl Fn(NodeId) -> bool,
    ) -> Option<MetadataRecord<'static>> {
        let (image, leader) = (self.image, self.before.leader);
        let record = self.record_by(&mut |candidates| {
            let fit = candidates.iter().copied().filter(|id| is_fit(*id));
            successors.choose(image, fit).unwrap_or(candidates[0])
        });
        if let Some(MetadataRecord::PartitionChange(change)) = &record
            && change.leader != LEADER_UNCHANGED
        {
            successors.note_election(image, leader, NodeId(change.leader));
        }
        record
    }

    /// `min.insync.replicas`, or all replicas if that is less. Adding replicas count, as they do on Kafka's leaders.
    pub fn in_sync_min(&self) -> usize {
        let topic = Resource::topic(&self.topic.name);
        let name = "min.insync.replicas";
        let set = self.image.config_value(&topic, name);
        let set = set.or_else(|| self.image.config_value(&Resource::cluster(), name));
        let set = set.and_then(|value| value.trim().parse().ok());
        set.unwrap_or(1).min(self.replicas.len().max(1))
    }

    /// Whether a replica's broker is active and its directory is online.
    pub fn may_lead(&self, id: NodeId) -> bool {
        let is_active = match self.event {
            Some(BrokerEvent::Leaves(gone) | BrokerEvent::StoppedUncleanly(gone)) if gone == id => {
                return false;
            }
            Some(BrokerEvent::Joins(new)) if new == id => true,
            _ => self.image.broker(id).is_some_and(|it| it.is_active()),
        };
        let is_online = match (self.image.broker(id), self.before.directory_of(id)) {
            (Some(broker), Some(directory)) => broker.may_serve_from(directory),
            _ => true,
        };
        is_active && is_online
    }
}

/// Whether the partition's logs are compared when it has no clean candidate. That takes a `metadata.version` with the
/// last known ELR, and brokers that report their logs.
pub fn elects_by_logs(image: &Image, partition: &Partition) -> bool {
    let mut brokers = partition.replicas.iter().filter_map(|id| image.broker(*id));
    partition.replicas.len() > 1
        && image.metadata_version() >= ELR
        && brokers.all(|broker| broker.features.iter().any(|(name, ..)| name == LOG_REPORTS))
}

/// What becomes of all partitions after something happened to a broker: one record for each that changes.
/// `is_unclean` tells whether a topic would rather lose records than have no leader.
pub fn change_partitions(
    image: &Image,
    event: BrokerEvent,
    is_unclean: &dyn Fn(&Topic) -> bool,
) -> Vec<MetadataRecord<'static>> {
    let is_concerned = |partition: &Partition| match event {
        BrokerEvent::Leaves(id) => partition.leader == id || partition.isr.contains(&id),
        BrokerEvent::StoppedUncleanly(id) => {
            partition.leader == id || partition.isr.contains(&id) || partition.elr.contains(&id)
        }
        BrokerEvent::Joins(id) => partition.leader == NO_LEADER && partition.replicas.contains(&id),
    };
    let (BrokerEvent::Leaves(id) | BrokerEvent::StoppedUncleanly(id) | BrokerEvent::Joins(id)) =
        event;
    let mut successors = Successors::default();
    image
        .partitions_of_broker(id)
        .filter(|(.., partition)| is_concerned(partition))
        .filter_map(|(topic, index, partition)| {
            let mut change = PartitionChange::new(image, topic, index, partition).after(event);
            if is_unclean(topic) {
                change.election = Election::Unclean;
            } else if event == BrokerEvent::Leaves(partition.leader)
                && !partition.elr.is_empty()
                && needs_handover(image, id, topic.id)
                && elects_by_logs(image, partition)
            {
                // They have every committed record, but not those that were acknowledged with `acks=1`.
                change.elr.clear();
            }
            change.record_spread(&mut successors, |_| true)
        })
        .collect()
}

/// The leader field of a change that leaves the leader and its epoch alone.
pub(super) const LEADER_UNCHANGED: i32 = -2;

pub(super) fn ids(of: &[NodeId]) -> Vec<i32> {
    of.iter().map(|id| id.0).collect()
}
