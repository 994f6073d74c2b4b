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

use super::{Cluster, Record, Sessions};
use crate::metadata::announced_acks::AnnouncedAcks;
use crate::metadata::{BrokerEvent, PartitionChange, Successors};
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
    /// The records by which the broker leaves the partitions that can spare it. If all can, its session ends instead.
    pub(super) fn fail_over_early(
        &self,
        sessions: &mut Sessions,
        id: NodeId,
        epoch: i64,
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
            let staying = change.isr.iter().copied();
            let staying = staying.filter(|node| is_fit(*node) && change.may_lead(*node));
            if staying.count() < change.in_sync_min().max(2) {
                with_small_isr += 1;
            } else if partition.leader == id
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
        warn!(
            "broker {id} is unresponsive and leaves the ISR of {} partitions. It keeps the others until its session \
             ends: {with_acks} for which it may serve acks=1, and {with_small_isr} with too few other in-sync replicas",
            records.len()
        );
        records
    }
}
