//! Fails partitions over from a broker that is unresponsive, before its session ends.
//!
//! Silence is no evidence of death: the broker may still serve clients, and be back in a moment. Kafka's session
//! protects three things meanwhile, so a partition fails over early only if it needs none of them:
//!
//! - the records that its leader has acknowledged with `acks=1` ([`crate::metadata::announced_acks`]);
//! - a second copy of what is committed, and `min.insync.replicas`;
//! - its last in-sync replica, without which it would be offline or elect uncleanly.
//!
//! The broker is fenced early only if all its partitions can do without it.
//!
//! A process that has ended needs none of that, unless a topic allows unclean elections. There the session keeps the last
//! in-sync replica from committing alone, and from being replaced by one that lacks its records: the process may be back
//! within the session, or alive behind a firewall that rejects connections.

use super::{Cluster, Record, Sessions, UNCLEAN_ELECTION};
use crate::metadata::announced_acks::AnnouncedAcks;
use crate::metadata::{BrokerEvent, Partition, PartitionChange, Successors, Topic};
use crate::mutation::bug::Bug;
use crate::types::NodeId;

/// What a controller's node has seen of a broker before its session has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    /// Its machine answers nothing, so it may be alive.
    Unreachable,
    /// Its process has ended.
    Ended,
}

impl Cluster<'_> {
    /// Ends the session of a broker whose process has ended, unless that risks an unclean election. Then the broker only
    /// leaves its other partitions early, and its successor cannot register before the session ends.
    pub(super) fn on_process_ended(&self, sessions: &mut Sessions, id: NodeId, epoch: i64) {
        let mut partitions = self.image.partitions_of_broker(id);
        let needs_session = partitions.any(|(topic, index, partition)| {
            let change = || {
                PartitionChange::new(self.image, topic, index, partition)
                    .after(BrokerEvent::Leaves(id))
            };
            partition.isr.contains(&id)
                && self.may_elect_uncleanly(topic, partition)
                && staying_replicas(sessions, &change()) < 2
        });
        match needs_session {
            true => sessions.note_loss(id, epoch, Loss::Ended),
            false => sessions.process_ended(id, epoch),
        }
    }

    fn may_elect_uncleanly(&self, topic: &Topic, partition: &Partition) -> bool {
        partition.replicas.len() > 1 && self.is_unclean(topic)
    }

    /// The records by which the broker leaves the partitions that can spare it. If all can, its session ends instead.
    pub(super) fn fail_over_early(
        &self,
        sessions: &mut Sessions,
        id: NodeId,
        epoch: i64,
        loss: Loss,
    ) -> Vec<Record> {
        if (self.image.broker(id)).is_none_or(|broker| broker.epoch != epoch || broker.fenced) {
            return Vec::new();
        }
        let announced = AnnouncedAcks::of(self.image);
        let is_fit = |node| !sessions.is_unresponsive(node);
        let (mut records, mut successors) = (Vec::new(), Successors::default());
        let (mut with_acks, mut with_small_isr) = (0, 0);
        for (topic, index, partition) in self.image.partitions_of_broker(id) {
            if !partition.isr.contains(&id) {
                continue;
            }
            let change = PartitionChange::new(self.image, topic, index, partition)
                .after(BrokerEvent::Leaves(id));
            let staying_min = match loss {
                Loss::Unreachable => change.in_sync_min().max(2),
                Loss::Ended if self.may_elect_uncleanly(topic, partition) => 2,
                Loss::Ended => 1,
            };
            if staying_replicas(sessions, &change) < staying_min {
                with_small_isr += 1;
            } else if loss == Loss::Unreachable
                && partition.leader == id
                && announced.covers(id, topic.id)
                && !Bug::UnreachableLeaderReplaced.is_planted()
            {
                with_acks += 1;
            } else {
                records.extend(change.record_spread(&mut successors, is_fit));
            }
        }
        if with_acks + with_small_isr == 0 {
            sessions.process_ended(id, epoch);
            return Vec::new();
        }
        let left = records.len();
        match loss {
            Loss::Unreachable => warn!(
                "broker {id} is unresponsive and leaves the ISR of {left} partitions. It keeps the others until its session \
                 ends: {with_acks} for which it may serve acks=1, and {with_small_isr} with too few other in-sync replicas"
            ),
            Loss::Ended => warn!(
                "broker {id} has stopped and leaves the ISR of {left} partitions. It keeps {with_small_isr} with too few other \
                 in-sync replicas until its session ends, and cannot register before, because {UNCLEAN_ELECTION} is set"
            ),
        }
        records
    }
}

/// The in-sync replicas that remain after the change, and could lead now.
fn staying_replicas(sessions: &Sessions, change: &PartitionChange<'_>) -> usize {
    let is_fit = |node: &&NodeId| !sessions.is_unresponsive(**node) && change.may_lead(**node);
    change.isr.iter().filter(is_fit).count()
}
