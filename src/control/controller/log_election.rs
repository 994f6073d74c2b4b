//! Elects the replica with the most complete log when a partition has no clean candidate (KIP-966's unclean recovery).
//!
//! Brokers report the logs of their leaderless partitions with every heartbeat, so a new controller needs no memory of
//! earlier reports. A report holds for one process of its broker and one leader epoch: without a leader a log changes
//! only by a salvage, which its report announces and the election waits for.
//!
//! | Replica without a report | Is waited for |
//! |---|---|
//! | The last leader | Until it reports, as in Kafka. If the operator has set the timeout: like the next row |
//! | In the last known ELR | Until it reports. If its log is offline and another member has reported: until the timeout |
//! | Any other | Until the timeout, unless its broker had been silent for long when the partition went offline |
//!
//! If committed records are known to be missing from every log that can lead, all replicas are waited for, and the timeout
//! applies only if the operator has set it. A replica that an election passes over keeps its committed records (`uncompared`).
//!
//! Even with all reports, no log is elected that lacks records which a replica had synced and knew to be committed. No crash
//! takes those, so an operator may be able to put their files back. Unsynced records that every replica has lost with its power
//! are nowhere, and hold nothing up.

use super::{Draft, Record, uncompared};
use crate::metadata::{
    Broker, BrokerEvent, Image, NO_LEADER, Partition, PartitionChange, elects_by_logs,
};
use crate::mutation::bug::Bug;
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, PartitionId, PartitionIndex};
use millstream_formats::internal::ReplicaLog;

/// How often the reports of partitions that have a leader again are dropped, in microseconds.
const PRUNE_US: u64 = 10_000_000;

/// Linux writes a record back within this time, in microseconds. A replica that had been gone for longer when its partition went
/// offline has no record that the others can have lost with their power.
const WRITEBACK_US: u64 = 120_000_000;

/// How long a salvage is waited for while no report changes, in microseconds. Logs that have diverged cannot be combined.
const SALVAGE_US: u64 = 30_000_000;

/// `millstream.unclean.recovery.timeout.ms`.
#[derive(Clone, Copy)]
pub(super) struct Timeout {
    pub(super) ms: u64,
    /// It also ends the wait for committed records that are known to be missing.
    pub(super) accepts_loss: bool,
}

/// The reports of all leaderless partitions.
#[derive(Default)]
pub struct LogElections {
    partitions: SortedMap<PartitionId, Reports>,
    prune_us: u64,
    /// When each broker last sent a heartbeat, or this controller took over, in microseconds.
    heard_us: SortedMap<NodeId, u64>,
    /// When each partition lost its leader, if that was under this controller, in microseconds.
    offline_us: SortedMap<PartitionId, u64>,
}

#[derive(Default)]
struct Reports {
    leader_epoch: i32,
    /// Each with the broker epoch of its sender.
    logs: SortedMap<NodeId, (i64, ReplicaLog)>,
    /// Since when only the timeout has been holding the election back, in microseconds.
    waiting_since_us: Option<u64>,
    /// Since when a salvage has been holding the election back without a new report, in microseconds.
    salvage_since_us: Option<u64>,
    /// The replicas that the controller's log has named as awaited.
    awaited: Vec<NodeId>,
    /// Why that log has said that the wait has no limit.
    obstacle: Option<&'static str>,
}

/// How long an election waits for a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    No,
    UntilTimeout,
    UntilReport,
}

pub fn partition_of(log: &ReplicaLog) -> PartitionId {
    PartitionId::new(log.topic_id, log.partition)
}

/// A later epoch beats a longer log, whose records beyond that epoch's start were never committed.
fn completeness(log: &ReplicaLog) -> (i32, i64) {
    if Bug::LogsNotCompared.is_planted() {
        return (0, i64::MAX);
    }
    (log.last_epoch, log.log_end)
}

/// Of two equal logs, one may have later records in its quarantine, which it restores before it leads.
fn preference(log: &ReplicaLog) -> ((i32, i64), bool) {
    (completeness(log), log.has_later_records)
}

impl Reports {
    fn of(&self, image: &Image, node: NodeId) -> Option<&ReplicaLog> {
        let (broker_epoch, log) = self.logs.get(&node)?;
        (image.broker(node)?.epoch == *broker_epoch).then_some(log)
    }

    /// In the order of the replicas.
    ///
    /// No record can have the epoch of a partition without a leader, and no epoch begins before records that an earlier one
    /// has committed, except by an unclean election. Such an epoch is corrupt, and counts as the latest of the other logs.
    /// No record vouches for the epoch of an empty log either, so it never outranks a longer log by its epoch.
    fn current(&self, image: &Image, partition: &Partition) -> Vec<(NodeId, ReplicaLog)> {
        let replicas = partition.replicas.iter();
        let mut logs: Vec<(NodeId, ReplicaLog)> = replicas
            .filter_map(|node| Some((*node, self.of(image, *node)?.clone())))
            .collect();
        let is_corrupt = |log: &ReplicaLog| {
            let is_alone = logs
                .iter()
                .filter(|(_, other)| other.last_epoch == log.last_epoch)
                .count()
                == 1;
            let is_short = logs.iter().any(|(_, other)| {
                other.last_epoch < log.last_epoch && other.committed_end > log.log_end
            });
            log.last_epoch >= self.leader_epoch || log.is_epoch_doubted && is_alone && is_short
        };
        let corrupt: Vec<NodeId> = logs
            .iter()
            .filter(|(_, log)| is_corrupt(log))
            .map(|(node, _)| *node)
            .collect();
        let credible = logs.iter().filter(|(node, _)| !corrupt.contains(node));
        let latest = credible.map(|(_, log)| log.last_epoch).max();
        for (_, log) in logs.iter_mut().filter(|(node, _)| corrupt.contains(node)) {
            log.last_epoch = latest.unwrap_or(-1);
        }
        let with_records = logs.iter().filter(|(_, log)| !log.is_empty);
        if let Some(latest) = with_records.map(|(_, log)| log.last_epoch).max() {
            for (_, log) in &mut logs {
                log.last_epoch = log.last_epoch.min(latest);
            }
        }
        logs
    }

    /// How long a replica is waited for that has not reported, or that has the most complete log but cannot lead.
    fn wait_for(
        &self,
        image: &Image,
        partition: &Partition,
        node: NodeId,
        is_needed: bool,
        timeout: Timeout,
    ) -> Wait {
        let Some(broker) = image.broker(node) else {
            return Wait::No;
        };
        let is_offline = has_offline_log(broker, partition);
        let former = &partition.last_known_elr;
        if former.contains(&node) {
            let has_substitute = former
                .iter()
                .any(|other| *other != node && self.of(image, *other).is_some());
            let is_last_leader = former.first() == Some(&node);
            if is_offline && has_substitute && (!is_last_leader || timeout.accepts_loss) {
                Wait::UntilTimeout
            } else {
                Wait::UntilReport
            }
        } else if is_needed {
            Wait::UntilTimeout
        } else {
            Wait::No
        }
    }
}

/// Whether the broker runs, but cannot serve its replica.
fn has_offline_log(broker: &Broker, partition: &Partition) -> bool {
    let directory = partition.directory_of(broker.id);
    broker.is_active() && directory.is_some_and(|it| !broker.may_serve_from(it))
}

impl LogElections {
    /// Stores the reports that concern replicas of leaderless partitions.
    pub(super) fn add(
        &mut self,
        image: &Image,
        node: NodeId,
        broker_epoch: i64,
        logs: &[ReplicaLog],
    ) {
        for log in logs {
            let id = partition_of(log);
            if leaderless(image, id, log.leader_epoch).is_some_and(|it| it.replicas.contains(&node))
            {
                let reports = self.partitions.entry(id).or_default();
                if reports.leader_epoch != log.leader_epoch {
                    *reports = Reports {
                        leader_epoch: log.leader_epoch,
                        ..Reports::default()
                    };
                }
                let report = (broker_epoch, log.clone());
                if reports.logs.get(&node) != Some(&report) {
                    reports.logs.insert(node, report);
                    reports.salvage_since_us = None;
                }
            }
        }
    }

    /// For a controller that takes over: the outage that has deposed its predecessor may have hit any broker.
    pub(super) fn new(image: &Image, now: Now) -> LogElections {
        LogElections {
            heard_us: image
                .brokers()
                .map(|broker| (broker.id, now.monotonic_us))
                .collect(),
            ..LogElections::default()
        }
    }

    pub(super) fn note_heartbeat(&mut self, node: NodeId, now: Now) {
        self.heard_us.insert(node, now.monotonic_us);
    }

    /// Notes the partitions that lose their leader by these records, which `image` does not have yet.
    pub(super) fn note_records(&mut self, image: &Image, records: &[Record], now: Now) {
        for record in records {
            if let Record::PartitionChange(change) = record
                && change.leader == NO_LEADER.0
                && let (topic, index) = (change.topic_id, PartitionIndex(change.partition_id))
                && image
                    .partition(topic, index)
                    .is_some_and(|(_, partition)| partition.leader != NO_LEADER)
            {
                self.offline_us
                    .insert(PartitionId { topic, index }, now.monotonic_us);
            }
        }
    }

    /// Whether [`LogElections::prune`] would visit any partition.
    pub(super) fn needs_pruning(&self, now: Now) -> bool {
        self.prune_us <= now.monotonic_us
            && !(self.offline_us.is_empty() && self.partitions.is_empty())
    }

    pub(super) fn prune(&mut self, image: &Image, now: Now) {
        if self.prune_us <= now.monotonic_us {
            self.prune_us = now.monotonic_us + PRUNE_US;
            self.heard_us
                .retain(|node, _| image.broker(*node).is_some());
            self.offline_us.retain(|id, _| {
                image
                    .partition(id.topic, id.index)
                    .is_some_and(|(_, partition)| partition.leader == NO_LEADER)
            });
            self.partitions
                .retain(|id, reports| leaderless(image, *id, reports.leader_epoch).is_some());
        }
    }

    /// The choice of an unclean election that an operator asks for: the most complete replica that can lead now.
    pub(super) fn best_available(
        &self,
        image: &Image,
        id: PartitionId,
        change: &PartitionChange<'_>,
    ) -> Option<NodeId> {
        let reports = self.partitions.get(&id)?;
        let logs = reports.current(image, leaderless(image, id, reports.leader_epoch)?);
        let available = logs
            .into_iter()
            .rev()
            .filter(|(node, _)| change.may_lead(*node));
        available
            .max_by_key(|(_, log)| preference(log))
            .map(|(node, _)| node)
    }

    /// The record that elects the most complete replica, once no other can be more complete.
    pub(super) fn elect(
        &mut self,
        image: &Image,
        id: PartitionId,
        now: Now,
        timeout: Timeout,
    ) -> Option<Record> {
        let reports = self.partitions.get_mut(&id)?;
        let partition = leaderless(image, id, reports.leader_epoch)?;
        let former = &partition.last_known_elr;
        let has_candidate = !partition.isr.is_empty() || !partition.elr.is_empty();
        if has_candidate || former.is_empty() || !elects_by_logs(image, partition) {
            return None;
        }
        let topic = image.topic_by_id(id.topic)?;
        let mut change = PartitionChange::new(image, topic, id.index, partition);
        let logs = reports.current(image, partition);
        let available = logs.iter().rev().filter(|(node, _)| change.may_lead(*node));
        let (leader, best) = available
            .max_by_key(|(_, log)| preference(log))
            .map(|(node, log)| (*node, completeness(log)))?;
        let has_loss = logs
            .iter()
            .any(|(_, log)| log.committed_end > best.1 || completeness(log) > best)
            || former.iter().all(|node| partition.has_lost_log(*node));
        let may_grow =
            |log: &ReplicaLog| log.is_salvaging || log.has_later_records && log.log_end < best.1;
        if logs
            .iter()
            .any(|(node, log)| may_grow(log) && change.may_lead(*node))
            && now.monotonic_us
                < *reports.salvage_since_us.get_or_insert(now.monotonic_us) + SALVAGE_US
        {
            return None;
        }
        // It may have synced what the others have lost.
        let was_heard_recently =
            |node: &NodeId| match (self.heard_us.get(node), self.offline_us.get(&id)) {
                (Some(heard_us), Some(offline_us)) => *offline_us < heard_us + WRITEBACK_US,
                _ => true,
            };
        let may_have_more = |node: &&NodeId| {
            logs.iter().all(|(other, log)| {
                other != *node
                    || completeness(log) > best
                    || may_grow(log) && !change.may_lead(*other)
            })
        };
        let ends: Vec<String> = logs
            .iter()
            .map(|(node, log)| {
                format!(
                    "broker {node} at offset {} of epoch {}",
                    log.log_end, log.last_epoch
                )
            })
            .collect();
        let waits: Vec<(NodeId, Wait)> = partition
            .replicas
            .iter()
            .filter(may_have_more)
            .map(|node| {
                let is_needed = has_loss || was_heard_recently(node);
                let wait = reports.wait_for(image, partition, *node, is_needed, timeout);
                (*node, wait)
            })
            .filter(|(_, wait)| *wait != Wait::No)
            .collect();
        let is_waiting = match waits.iter().map(|(_, wait)| *wait).max() {
            Some(Wait::UntilReport) => true,
            Some(_) if has_loss && !timeout.accepts_loss => true,
            Some(_) => {
                let since_us = *reports.waiting_since_us.get_or_insert(now.monotonic_us);
                now.monotonic_us < since_us.saturating_add(timeout.ms.saturating_mul(1000))
            }
            None => !timeout.accepts_loss && logs.iter().any(|(_, log)| log.synced_end > best.1),
        };
        let (name, index) = (&topic.name, id.index);
        if is_waiting {
            let awaited: Vec<NodeId> = waits.iter().map(|(node, _)| *node).collect();
            if !awaited.is_empty() && awaited != reports.awaited {
                let brokers: Vec<i32> = awaited.iter().map(|node| node.0).collect();
                info!(
                    "{name}-{index} has no clean candidate: waiting for the logs of brokers {brokers:?}"
                );
                reports.awaited = awaited;
            }
            let last_leader = image.broker(former[0]);
            let obstacle = if waits.is_empty() {
                Some(
                    "every log lacks committed records that were on disk. Restore a replica's files",
                )
            } else if has_loss {
                Some("every available log lacks committed records. Start its other replicas")
            } else {
                last_leader
                    .filter(|it| has_offline_log(it, partition))
                    .map(|_| "its last leader's log is offline, and may alone have committed records. Restore that disk")
            };
            if let Some(obstacle) = obstacle
                && !timeout.accepts_loss
                && reports.obstacle.replace(obstacle) != Some(obstacle)
            {
                warn!(
                    "{name}-{index} stays offline, because {obstacle}, or give the records up with `millstream cluster elect \
                     --unclean --topic {name} --partition {index} --accept-data-loss`"
                );
            }
            return None;
        }

        let ends = ends.join(", ");
        info!(
            "electing broker {leader} for {name}-{index}, because its log is the most complete: {ends}"
        );
        let mut passed_over: Vec<NodeId> = partition
            .replicas
            .iter()
            .filter(may_have_more)
            .copied()
            .collect();
        passed_over.retain(|node| {
            *node != leader && !partition.has_lost_log(*node) && image.broker(*node).is_some()
        });
        for node in &passed_over {
            warn!(
                "{name}-{index} goes on without the log of broker {node}, which keeps any committed records that it alone has"
            );
        }
        change.set_most_complete(Some(leader));
        change
            .record()
            .map(|record| uncompared::mark(record, partition, &passed_over))
    }
}

fn leaderless(image: &Image, id: PartitionId, leader_epoch: i32) -> Option<&Partition> {
    let (_, partition) = image.partition(id.topic, id.index)?;
    (partition.leader == NO_LEADER && partition.leader_epoch.0 == leader_epoch).then_some(partition)
}

impl Draft {
    /// An eligible replica that has lost committed records is no better than one that has shut down uncleanly. Without the
    /// ELR feature, the eligible replicas of an offline partition are its ISR.
    pub(super) fn revoke_eligibility(&mut self, node: NodeId, id: PartitionId) {
        if let Some((topic, partition)) = self.image.partition(id.topic, id.index)
            && (partition.elr.contains(&node)
                || partition.leader == NO_LEADER
                    && partition.isr.contains(&node)
                    && elects_by_logs(&self.image, partition))
        {
            let change = PartitionChange::new(&self.image, topic, id.index, partition);
            let record = change.after(BrokerEvent::StoppedUncleanly(node)).record();
            self.add(record);
        }
    }
}
