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

/// A broker leaves the ISR of one partition.
struct Departure<'a> {
    topic: &'a Topic,
    partition: &'a Partition,
    change: PartitionChange<'a>,
}

impl Cluster<'_> {
    /// Ends the session of a broker whose process has ended, unless that risks an unclean election. Then the broker only
    /// leaves its other partitions early, and its successor cannot register before the session ends.
    pub(super) fn on_process_ended(&self, sessions: &mut Sessions, id: NodeId, epoch: i64) {
        let may_be_unclean = |topic: &_, partition: &_| self.may_elect_uncleanly(topic, partition);
        let needs_session = (self.departures(id, may_be_unclean))
            .any(|departure| !self.has_enough_replicas(sessions, &departure, Loss::Ended));
        match needs_session {
            true => sessions.note_loss(id, epoch, Loss::Ended),
            false => sessions.process_ended(id, epoch),
        }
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
        for departure in self.departures(id, |_, _| true) {
            if !self.has_enough_replicas(sessions, &departure, loss) {
                with_small_isr += 1;
            } else if loss == Loss::Unreachable
                && departure.partition.leader == id
                && announced.covers(id, departure.topic.id)
                && !Bug::UnreachableLeaderReplaced.is_planted()
            {
                with_acks += 1;
            } else {
                records.extend(departure.change.record_spread(&mut successors, is_fit));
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

    /// What the broker's leaving would do to the chosen partitions that have it in their ISR.
    fn departures(
        &self,
        id: NodeId,
        is_chosen: impl Fn(&Topic, &Partition) -> bool,
    ) -> impl Iterator<Item = Departure<'_>> {
        (self.image.partitions_of_broker(id))
            .filter(move |(topic, _, it)| it.isr.contains(&id) && is_chosen(topic, it))
            .map(move |(topic, index, partition)| Departure {
                topic,
                partition,
                change: PartitionChange::new(self.image, topic, index, partition)
                    .after(BrokerEvent::Leaves(id)),
            })
    }

    /// Whether enough in-sync replicas stay that could lead now.
    fn has_enough_replicas(
        &self,
        sessions: &Sessions,
        departure: &Departure<'_>,
        loss: Loss,
    ) -> bool {
        let change = &departure.change;
        let staying_min = match loss {
            Loss::Unreachable => change.in_sync_min().max(2),
            Loss::Ended if self.may_elect_uncleanly(departure.topic, departure.partition) => 2,
            Loss::Ended => 1,
        };
        let is_fit = |node: &&NodeId| !sessions.is_unresponsive(**node) && change.may_lead(**node);
        change.isr.iter().filter(is_fit).count() >= staying_min
    }

    fn may_elect_uncleanly(&self, topic: &Topic, partition: &Partition) -> bool {
        partition.replicas.len() > 1 && self.is_unclean(topic)
    }
}
