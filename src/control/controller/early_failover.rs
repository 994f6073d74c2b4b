//! Fails partitions over from a broker that is lost, before its session ends.
//!
//! Neither silence nor a refused connection proves death: a broken link or a proxy that restarts looks the same, and the
//! broker may still serve clients. Kafka's session protects three things meanwhile:
//!
//! - The records that a leader has acknowledged with `acks=1` ([`crate::metadata::announced_acks`]). Such a leader stays,
//!   whatever the [`Loss`].
//! - The last in-sync replicas of a topic that allows unclean elections: one that commits alone could be replaced by one
//!   that lacks its records. Two stay, whatever the loss.
//! - A second copy of what is committed, and `min.insync.replicas`. These stay while a broker is only unreachable. After
//!   [`Loss::Ended`] the others go on without it, as they do when its session ends. A wrong guess loses nothing by that.
//!
//! The broker is fenced early only if no partition needs its session.

use super::{Cluster, Record, Sessions};
use crate::metadata::announced_acks::AnnouncedAcks;
use crate::metadata::{BrokerEvent, Partition, PartitionChange, Successors, Topic};
use crate::mutation::bug::Bug;
use crate::types::NodeId;

/// What a controller's node has seen of a broker before its session has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    /// Its machine answers nothing.
    Unreachable,
    /// It has closed its connections and refuses new ones, as when its process has ended.
    Ended,
}

/// A broker leaves the ISR of one partition.
struct Departure<'a> {
    topic: &'a Topic,
    partition: &'a Partition,
    change: PartitionChange<'a>,
}

impl Cluster<'_> {
    /// Whether a new process may register although the session of this registration goes on. Together with the refused
    /// connections it proves that its predecessor has ended.
    pub(super) fn yields_to_successor(&self, sessions: &Sessions, id: NodeId) -> bool {
        sessions.seems_ended(id)
            && !(self.departures(id)).any(|it| self.risks_unclean_election(sessions, &it))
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
        for departure in self.departures(id) {
            let Departure {
                topic, partition, ..
            } = departure;
            let staying = staying_replicas(sessions, &departure);
            let is_needed = match loss {
                Loss::Unreachable => staying < departure.change.in_sync_min().max(2),
                Loss::Ended => self.risks_unclean_election(sessions, &departure),
            };
            if is_needed {
                with_small_isr += 1;
            } else if partition.leader == id
                && partition.replicas.len() > 1
                && announced.covers(id, topic.id)
                && !Bug::UnreachableLeaderReplaced.is_planted()
            {
                with_acks += 1;
            } else if staying > 0 {
                // A partition goes offline only with a fence, because only the unfencing would elect the broker again.
                records.extend(departure.change.record_spread(&mut successors, is_fit));
            }
        }
        if with_acks + with_small_isr == 0 {
            sessions.process_ended(id, epoch);
            return Vec::new();
        }
        let left = records.len();
        let symptom = match loss {
            Loss::Unreachable => "is unresponsive",
            Loss::Ended => "refuses connections",
        };
        warn!(
            "broker {id} {symptom} and leaves the ISR of {left} partitions. It keeps the others until its session \
             ends: {with_acks} for which it may serve acks=1, and {with_small_isr} with too few other in-sync replicas"
        );
        records
    }

    /// What the broker's leaving would do to the partitions that have it in their ISR.
    fn departures(&self, id: NodeId) -> impl Iterator<Item = Departure<'_>> {
        (self.image.partitions_of_broker(id))
            .filter(move |(.., partition)| partition.isr.contains(&id))
            .map(move |(topic, index, partition)| Departure {
                topic,
                partition,
                change: PartitionChange::new(self.image, topic, index, partition)
                    .after(BrokerEvent::Leaves(id)),
            })
    }

    fn risks_unclean_election(&self, sessions: &Sessions, departure: &Departure<'_>) -> bool {
        departure.partition.replicas.len() > 1
            && staying_replicas(sessions, departure) < 2
            && self.is_unclean(departure.topic)
    }
}

/// The in-sync replicas that stay, and could lead now.
fn staying_replicas(sessions: &Sessions, departure: &Departure<'_>) -> usize {
    let change = &departure.change;
    let is_fit = |node: &&NodeId| !sessions.is_unresponsive(**node) && change.may_lead(**node);
    change.isr.iter().filter(is_fit).count()
}
