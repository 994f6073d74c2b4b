//! Starts and cancels the moves of a plan. Each is checked against the current image, because the plan's is older.
//!
//! A copy is an ordinary reassignment that replaces one replica. It completes when the new replica is in sync, so the ISR
//! never shrinks by it.

use super::loads::Loads;
use super::planner::Goal;
use super::planning::{Plan, PlannedMove};
use super::survey::{Absences, Member, State, Survey};
use crate::config::BalancerConfig;
use crate::controller::reassign::is_moving;
use crate::controller::{Cluster, Draft, Reassignment, Sessions};
use crate::metadata::announced_acks::AnnouncedAcks;
use crate::metadata::{BALANCER_COPIES_MAX, Election, NO_LEADER, PartitionChange, ReplicaCopy};
use crate::mutation::bug::Bug;
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, PartitionId};

/// How long a copy waits for a target that is away, in ms: long enough for a restart.
const TARGET_TIMEOUT_MS: u64 = 30_000;
/// A copy is cancelled when its target's disk exceeds the limit by this share.
const DISK_OVERSHOOT: f64 = 0.02;
/// The planned copies that one turn considers.
const CANDIDATES_MAX: usize = 2000;
/// The leaders that change in one turn. The clients of each partition pause until they have found the new one.
const REORDERS_MAX: usize = 50;

/// Why a copy is cancelled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CancelReason {
    DecommissionCancelled,
    Disabled,
    SourceInSync,
    TargetDecommissioning,
    TargetAway,
    ReplicaOffline,
    DiskFull,
    Stalled,
}

impl CancelReason {
    fn text(self) -> &'static str {
        match self {
            CancelReason::DecommissionCancelled => "the decommission is cancelled",
            CancelReason::Disabled => "it is disabled",
            CancelReason::SourceInSync => "the replica that it rebuilds is in sync again",
            CancelReason::TargetDecommissioning => "that broker is being decommissioned",
            CancelReason::TargetAway => "that broker is away",
            CancelReason::ReplicaOffline => "the new replica is offline",
            CancelReason::DiskFull => "that broker's disk is full",
            CancelReason::Stalled => "it makes no progress",
        }
    }
}

/// One turn's changes.
pub(super) struct Turn<'a> {
    pub(super) cluster: Cluster<'a>,
    pub(super) config: &'a BalancerConfig,
    pub(super) survey: &'a Survey,
    pub(super) draft: Draft,
    /// The copies that run once the draft is applied.
    pub(super) copies: Vec<ReplicaCopy>,
}

impl Turn<'_> {
    /// Returns the targets on which a new replica was offline.
    pub(super) fn cancel_copies(
        &mut self,
        now: Now,
        absences: &Absences,
        loads: &Loads,
        is_stalled: impl Fn(PartitionId) -> bool,
    ) -> Vec<NodeId> {
        let mut failing = Vec::new();
        for copy in std::mem::take(&mut self.copies) {
            let stall = is_stalled(copy.partition).then_some(CancelReason::Stalled);
            match self.reason_to_cancel(&copy, now, absences, loads).or(stall) {
                Some(reason) if self.cancel(&copy) => {
                    let (name, to, why) = (self.name(copy.partition), copy.to, reason.text());
                    info!("the balancer cancels the copy of {name} to broker {to}: {why}");
                    failing.extend((reason == CancelReason::ReplicaOffline).then_some(to));
                }
                _ => self.copies.push(copy),
            }
        }
        failing
    }

    /// A cancellation alone would leave the source last among the replicas, though it may have been the preferred leader.
    fn cancel(&mut self, copy: &ReplicaCopy) -> bool {
        let id = copy.partition;
        let found = self.cluster.image.partition(id.topic, id.index);
        let before = found.map(|(_, partition)| copy.replicas_before(partition));
        self.reassign(id, None) && self.reassign(id, before)
    }

    fn reason_to_cancel(
        &self,
        copy: &ReplicaCopy,
        now: Now,
        absences: &Absences,
        loads: &Loads,
    ) -> Option<CancelReason> {
        let (image, id) = (self.cluster.image, copy.partition);
        let state = |node| self.survey.member(node).map(|member| member.state);
        let timeout_ms = self.config.rebuild_timeout_ms.unwrap_or(u64::MAX);
        let (_, partition) = image.partition(id.topic, id.index)?;
        let directory = partition.directory_of(copy.to).unwrap_or_default();
        let is_full = loads.get(copy.to).is_some_and(|load| {
            let used_bytes = (load.disk_bytes - load.free_bytes) as f64;
            used_bytes > load.disk_bytes as f64 * (self.config.disk_limit + DISK_OVERSHOOT)
        });
        let is_draining = state(copy.from) == Some(State::Decommissioning);
        let has_returned =
            state(copy.from) == Some(State::Active) && partition.isr.contains(&copy.from);
        if !is_draining && copy.goal == Goal::Decommission.name() {
            Some(CancelReason::DecommissionCancelled)
        } else if !is_draining && !self.config.is_enabled {
            Some(CancelReason::Disabled)
        } else if has_returned && copy.goal == Goal::Rebuild.name() {
            Some(CancelReason::SourceInSync)
        } else if state(copy.to) == Some(State::Decommissioning) {
            Some(CancelReason::TargetDecommissioning)
        } else if absences.exceeds(image, copy.to, now, timeout_ms.min(TARGET_TIMEOUT_MS)) {
            Some(CancelReason::TargetAway)
        } else if !image.broker(copy.to)?.may_serve_from(directory) {
            Some(CancelReason::ReplicaOffline)
        } else {
            is_full.then_some(CancelReason::DiskFull)
        }
    }

    /// Starts copies until their leaders or targets have their share, and drops those that have become void.
    pub(super) fn start_copies(&mut self, plan: &mut Plan, loads: &Loads) {
        let image = self.cluster.image;
        let traffic = |id: PartitionId| loads.partition(image, id).bytes_per_second;
        let mut sending: SortedMap<NodeId, usize> = SortedMap::new();
        // Each target's copies, and the traffic of the busiest.
        let mut receiving: SortedMap<NodeId, (usize, u64)> = SortedMap::new();
        for copy in &self.copies {
            *sending.entry(self.leader(copy.partition)).or_insert(0) += 1;
            let (received, busiest) = receiving.entry(copy.to).or_default();
            (*received, *busiest) = (*received + 1, traffic(copy.partition).max(*busiest));
        }
        let limit = self.config.copies_per_broker;
        let candidates: Vec<_> = (plan.copies)
            .drain(..plan.copies.len().min(CANDIDATES_MAX))
            .collect();
        let mut deferred = Vec::new();
        for planned in candidates {
            let (from, to) = planned.first_copy.expect("the move copies");
            let (received, busiest) = receiving.entry(to).or_default();
            if *received >= limit || self.copies.len() >= BALANCER_COPIES_MAX {
                deferred.push(planned);
                continue;
            }
            let sent = sending.entry(self.leader(planned.partition)).or_insert(0);
            // A target's copies share its rate equally, and none may fall behind its producers by that.
            let highest = traffic(planned.partition).max(*busiest);
            let share = self.config.bytes_per_second_max / (*received as u64 + 1);
            if *sent >= limit || *received > 0 && share < highest + highest / 4 {
                deferred.push(planned);
            } else if self.start_copy(&planned, from, to) {
                *sent += 1;
                (*received, *busiest) = (*received + 1, highest);
            }
        }
        for planned in deferred.into_iter().rev() {
            plan.copies.push_front(planned);
        }
    }

    fn start_copy(&mut self, planned: &PlannedMove, from: NodeId, to: NodeId) -> bool {
        let replicas = self.draft.image.broker_load(to).replicas as usize;
        let has_room = |it: &Member| it.state == State::Active && replicas < it.replicas_max;
        if !self.is_current(planned) || !self.survey.member(to).is_some_and(has_room) {
            return false;
        }
        if Bug::ReplicaRemovedBeforeCopy.is_planted() {
            let others = planned.from.iter().copied().filter(|node| *node != from);
            self.reassign(planned.partition, Some(others.collect()));
        }
        let replace = |node: &NodeId| if *node == from { to } else { *node };
        let replicas = planned.from.iter().map(replace).collect();
        if !self.reassign(planned.partition, Some(replicas)) {
            return false;
        }
        let (name, goal) = (self.name(planned.partition), planned.goal.name());
        info!("the balancer moves {name} from broker {from} to broker {to} ({goal})");
        self.copies.push(ReplicaCopy {
            partition: planned.partition,
            from,
            to,
            goal: goal.into(),
        });
        true
    }

    /// Changes the preferred leaders of a batch of partitions, and elects them. Returns those whose leaders serve
    /// `acks=1`, and have to hand over first.
    pub(super) fn reorder(&mut self, plan: &mut Plan, sessions: &Sessions) -> Vec<PartitionId> {
        let mut unelected = Vec::new();
        let count = plan.reorders.len().min(REORDERS_MAX);
        let announced = AnnouncedAcks::of(self.cluster.image);
        for planned in plan.reorders.drain(..count) {
            let (image, id) = (&self.draft.image, planned.partition);
            let Some((topic, partition)) = image.partition(id.topic, id.index) else {
                continue;
            };
            let leader = planned.to[0];
            if !self.is_current(&planned) || !partition.isr.contains(&leader) {
                continue;
            }
            let mut change = PartitionChange::new(image, topic, id.index, partition);
            change.replicas = planned.to;
            let is_reachable = !sessions.is_skipped(leader) && !sessions.is_unresponsive(leader);
            if announced.covers(partition.leader, topic.id) {
                unelected.push(id);
            } else if is_reachable {
                change.election = Election::Preferred;
            }
            let record = change.record();
            self.draft.add(record);
        }
        unelected
    }

    fn is_current(&self, planned: &PlannedMove) -> bool {
        let id = planned.partition;
        let found = self.draft.image.partition(id.topic, id.index);
        found.is_some_and(|(_, partition)| {
            partition.replicas == planned.from
                && partition.leader != NO_LEADER
                && !is_moving(partition)
        })
    }

    fn leader(&self, id: PartitionId) -> NodeId {
        let found = self.cluster.image.partition(id.topic, id.index);
        found.map_or(NO_LEADER, |(_, partition)| partition.leader)
    }

    fn name(&self, id: PartitionId) -> String {
        let topic = self.cluster.image.topic_by_id(id.topic);
        format!("{}-{}", topic.map_or("", |it| &*it.name), id.index)
    }

    /// Starts a reassignment, or cancels it. Returns whether that is accepted.
    fn reassign(&mut self, id: PartitionId, replicas: Option<Vec<NodeId>>) -> bool {
        let Some((topic, partition)) = self.cluster.image.partition(id.topic, id.index) else {
            return false;
        };
        // A topic that allows unclean elections would accept a cancellation that drops its only candidate.
        if partition.leader == NO_LEADER {
            return false;
        }
        let wanted = Reassignment {
            topic: topic.name.to_string(),
            index: id.index,
            replicas,
        };
        self.draft.reassign(&self.cluster, &wanted, true).is_ok()
    }
}
