//! Keeps the metadata's reserve for the changes that free space or keep the cluster running.
//!
//! Brokers' requests always pass. A client's change is judged by its records, so one that changes nothing passes too.

use super::Record;
use crate::metadata::{
    Image, OFFSETS_TOPIC_NAME, Refusal, SHARE_STATE_TOPIC_NAME, State, TRANSACTIONS_TOPIC_NAME,
};
use crate::types::{NodeId, Now, PartitionIndex};
use crate::wire::ErrorCode;

/// How much of the reserve an active controller spends on [`Urgency::Useful`] changes during one shortage.
const ALLOWANCE_BYTES: usize = 16 << 10;

/// Parts of the names of the topic and broker settings that decide when records are deleted, and where new ones go.
const FREEING_SETTINGS: [&str; 9] = [
    "retention.",
    "cleanup.policy",
    "segment.",
    "log.roll.",
    "delete.delay.ms",
    "compaction.lag.ms",
    "min.cleanable.",
    "log.cleaner.",
    "cordoned.log.dirs",
];
/// The settings that make partitions available again, or take work off a broker.
const RECOVERY_SETTINGS: [&str; 4] = [
    "min.insync.replicas",
    "unclean.leader.election.enable",
    "millstream.maintenance.brokers",
    "millstream.decommission.brokers",
];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Urgency {
    CanWait,
    /// It frees nothing, but an operator or a running application may depend on it.
    Useful,
    Essential,
}

impl Urgency {
    /// The urgency of a client's change, which is that of its least urgent record.
    pub fn of(image: &Image, records: &[Record]) -> Urgency {
        // No group or transaction works without its topic, which is created once.
        let mut topics = records.iter().filter_map(|record| match record {
            Record::Topic(topic) => Some(&*topic.name),
            _ => None,
        });
        if let (Some(OFFSETS_TOPIC_NAME | TRANSACTIONS_TOPIC_NAME | SHARE_STATE_TOPIC_NAME), None) =
            (topics.next(), topics.next())
        {
            return Urgency::Essential;
        }
        let each = records.iter().map(|record| Urgency::of_one(image, record));
        each.min().unwrap_or(Urgency::Essential)
    }

    fn of_one(image: &Image, record: &Record) -> Urgency {
        match record {
            Record::Topic(_) | Record::Partition(_) | Record::FeatureLevel(_) => Urgency::CanWait,
            Record::ClientQuota(quota) if !quota.remove => Urgency::CanWait,
            Record::AccessControlEntry(_) | Record::UserScramCredential(_) => Urgency::Useful,
            Record::Config(setting) if setting.value.is_some() => {
                let name: &str = &setting.name;
                if FREEING_SETTINGS.iter().any(|part| name.contains(part)) {
                    Urgency::Essential
                } else if RECOVERY_SETTINGS.contains(&name) {
                    Urgency::Useful
                } else {
                    Urgency::CanWait
                }
            }
            Record::DelegationToken(token) => match image.shared_tokens().get(&*token.token_id) {
                Some(known) if token.expiration_timestamp < known.expires => Urgency::Essential,
                Some(_) => Urgency::Useful,
                None => Urgency::CanWait,
            },
            // A reassignment can wait unless it only removes replicas, as a cancellation does.
            Record::PartitionChange(change) => {
                let before = image.partition(change.topic_id, PartitionIndex(change.partition_id));
                let count = before.map(|(_, partition)| partition.replicas.len());
                let adds = change.adding_replicas.iter().flatten().next().is_some();
                let reorders = change.removing_replicas.is_none()
                    && change.replicas.as_ref().map(Vec::len) == count;
                if adds || reorders {
                    Urgency::CanWait
                } else {
                    Urgency::Essential
                }
            }
            _ => Urgency::Essential,
        }
    }
}

#[derive(Default)]
pub struct Shortage {
    /// The controllers whose reserve a change would use; empty while there is room.
    full_nodes: Vec<NodeId>,
    /// This node, if enough running voters for a majority have room, so that it can safely hand over.
    pub replaceable_leader: Option<NodeId>,
    spent_bytes: usize,
}

impl Shortage {
    pub fn update(&mut self, full_nodes: Vec<NodeId>) {
        if full_nodes.is_empty() {
            self.spent_bytes = 0;
        }
        self.full_nodes = full_nodes;
    }

    pub(super) fn has_room(&self) -> bool {
        self.full_nodes.is_empty()
    }

    /// Checks that a client's change may be written.
    pub(super) fn admit(
        &mut self,
        now: Now,
        state: &State,
        records: &[Record],
    ) -> Result<(), Refusal> {
        if self.full_nodes.is_empty() {
            return Ok(());
        }
        match Urgency::of(&state.image, records) {
            Urgency::Essential => return Ok(()),
            Urgency::Useful => {
                let bytes = state
                    .batch_of(records, state.position.epoch, now.wall)
                    .len();
                if self.spent_bytes + bytes <= ALLOWANCE_BYTES {
                    self.spent_bytes += bytes;
                    return Ok(());
                }
            }
            Urgency::CanWait => {}
        }
        Err(refusal(&self.full_nodes, self.replaceable_leader))
    }
}

pub fn disk_full(nodes: &[NodeId]) -> Refusal {
    refusal(nodes, None)
}

fn refusal(nodes: &[NodeId], replaceable_leader: Option<NodeId>) -> Refusal {
    let remedy = match replaceable_leader {
        Some(leader) => {
            format!(
                "Other voters have room: wait until one of them has taken over from node {leader},"
            )
        }
        None => "Delete a topic, lower a topic's retention".to_owned(),
    };
    let ids: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    let (noun, ids) = (
        if ids.len() == 1 { "node" } else { "nodes" },
        ids.join(", "),
    );
    Refusal::new(
        ErrorCode::KAFKA_STORAGE_ERROR,
        format!(
            "The metadata disk is full on {noun} {ids}, so this change has to wait. {remedy} or add disk space, and \
             try again."
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::TopicRecord;

    #[test]
    fn only_the_coordinators_topics_are_created_on_a_full_disk() {
        let urgency = |names: &[&'static str]| {
            let topics = names.iter().map(|name| {
                Record::Topic(TopicRecord {
                    name: (*name).into(),
                    ..Default::default()
                })
            });
            Urgency::of(&Image::new(), &topics.collect::<Vec<_>>())
        };
        assert_eq!(urgency(&[OFFSETS_TOPIC_NAME]), Urgency::Essential);
        assert_eq!(urgency(&[TRANSACTIONS_TOPIC_NAME]), Urgency::Essential);
        assert_eq!(urgency(&["orders"]), Urgency::CanWait);
        assert_eq!(urgency(&[OFFSETS_TOPIC_NAME, "orders"]), Urgency::CanWait);
    }
}
