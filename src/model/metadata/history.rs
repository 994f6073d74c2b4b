//! What records have done that the image no longer shows: deleted topics, removed replicas and unclean elections.
//!
//! Only a record deletes a log, and a broker that was away may get a snapshot instead of that record. So the replay notes
//! these facts, and a snapshot carries them as settings of Kafka's resource type `UNKNOWN`, which Apache Kafka and earlier
//! releases replay without effect. Their own snapshots lack the facts of the records that they have replayed.

use super::image::Image;
use super::records::config_record;
use super::shared_map::SharedMap;
use crate::types::{LeaderEpoch, NodeId, PartitionId, TopicId, Uuid};
use crate::wire::{ConfigRecord, MetadataRecord};
use std::fmt;

const RESOURCE_TYPE: i8 = 0;
/// Its settings are named by a [`Fact`], and their values tell the order.
const RESOURCE_NAME: &str = "millstream.history";
/// So many facts of each kind are kept, the newest ones.
const FACTS_MAX: usize = 20_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Fact {
    DeletedTopic(TopicId),
    RemovedReplica(PartitionId, NodeId),
    /// With the epoch that it began.
    UncleanElection(PartitionId, LeaderEpoch),
}

impl Fact {
    /// Its place in [`History`].
    fn kind(self) -> usize {
        match self {
            Fact::DeletedTopic(_) => 0,
            Fact::RemovedReplica(..) => 1,
            Fact::UncleanElection(..) => 2,
        }
    }

    fn parse(text: &str) -> Option<Fact> {
        let mut fields = text.split(':');
        let (kind, topic) = (fields.next()?, Uuid::parse(fields.next()?)?);
        let mut number = || fields.next()?.parse::<i32>().ok();
        Some(match kind {
            "deleted" => Fact::DeletedTopic(topic),
            "removed" => {
                Fact::RemovedReplica(PartitionId::new(topic, number()?), NodeId(number()?))
            }
            "unclean" => {
                Fact::UncleanElection(PartitionId::new(topic, number()?), LeaderEpoch(number()?))
            }
            _ => return None,
        })
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, id, number) = match self {
            Fact::DeletedTopic(topic) => return write!(f, "deleted:{topic}"),
            Fact::RemovedReplica(id, node) => ("removed", id, node.0),
            Fact::UncleanElection(id, epoch) => ("unclean", id, epoch.0),
        };
        write!(f, "{kind}:{}:{}:{number}", id.topic, id.index.0)
    }
}

/// The facts of one kind, each with a number that grows with time.
#[derive(Clone, Debug, Default)]
struct Facts {
    numbers: SharedMap<Fact, u64>,
    in_order: SharedMap<(u64, Fact), ()>,
    next_number: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct History([Facts; 3]);

/// Images are equal by their present state, however it came about.
impl PartialEq for History {
    fn eq(&self, _: &History) -> bool {
        true
    }
}

impl History {
    pub(super) fn contains(&self, fact: Fact) -> bool {
        self.0[fact.kind()].numbers.contains_key(&fact)
    }

    pub(super) fn note(&mut self, fact: Fact) {
        self.insert(fact, self.0[fact.kind()].next_number);
    }

    pub(super) fn forget(&mut self, fact: Fact) {
        let facts = &mut self.0[fact.kind()];
        if let Some(number) = facts.numbers.remove(&fact) {
            facts.in_order.remove(&(number, fact));
        }
    }

    pub(super) fn insert(&mut self, fact: Fact, number: u64) {
        self.forget(fact);
        let facts = &mut self.0[fact.kind()];
        facts.numbers.insert(fact, number);
        facts.in_order.insert((number, fact), ());
        facts.next_number = facts.next_number.max(number.saturating_add(1));
        if facts.numbers.len() > FACTS_MAX {
            let oldest = facts.in_order.keys().next().map(|(_, fact)| *fact);
            self.forget(oldest.expect("just counted"));
        }
    }

    /// Its part of a snapshot.
    pub(super) fn records(&self) -> impl Iterator<Item = MetadataRecord<'static>> {
        let all = self.0.iter().flat_map(|facts| facts.in_order.keys());
        all.map(|(number, fact)| {
            let (name, value) = (fact.to_string(), number.to_string());
            config_record(RESOURCE_TYPE, RESOURCE_NAME, &name, Some(&value))
        })
    }
}

/// The fact and its number, if this is one of [`History::records`].
pub(super) fn recorded_fact(record: &ConfigRecord<'_>) -> Option<(Fact, u64)> {
    if record.resource_type != RESOURCE_TYPE || record.resource_name != RESOURCE_NAME {
        return None;
    }
    let number = record.value.as_deref()?.parse().ok()?;
    Some((Fact::parse(&record.name)?, number))
}

#[doc(hidden)]
impl Image {
    /// Whether a record has deleted the topic.
    pub fn has_deleted_topic(&self, id: TopicId) -> bool {
        self.history.contains(Fact::DeletedTopic(id)) && self.topic_by_id(id).is_none()
    }

    /// Whether records have deleted a log that `node` has, and `known` was the last image that the node had.
    ///
    /// A replica can be removed and added again, and restored metadata may know only of the removal. So that counts only
    /// for a replica that `known` has. After an unclean election the replica may have records that no other has.
    pub fn has_deleted_log(&self, id: PartitionId, node: NodeId, known: &Image) -> bool {
        let was_removed = || {
            let (_, before) = known.partition(id.topic, id.index)?;
            Some(
                before.replicas.contains(&node)
                    && !self.has_replica(id, node)
                    && self.history.contains(Fact::RemovedReplica(id, node))
                    && !self.had_unclean_election(id, before.leader_epoch),
            )
        };
        self.has_deleted_topic(id.topic) || was_removed() == Some(true)
    }

    /// Whether a leader of an epoch beyond `after` is known to have been elected uncleanly.
    pub fn had_unclean_election(&self, id: PartitionId, after: LeaderEpoch) -> bool {
        let last = Fact::UncleanElection(id, LeaderEpoch(i32::MAX));
        let newest = self.history.0[last.kind()].numbers.floor(&last);
        newest.is_some_and(|(fact, _)| *fact > Fact::UncleanElection(id, after))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::new_partition;
    use crate::metadata::{snapshot_records, topic_record};
    use crate::wire::{PartitionChangeRecord, RemoveTopicRecord};

    const TOPIC: TopicId = Uuid([5; 16]);
    const NODE: NodeId = NodeId(3);

    fn id() -> PartitionId {
        PartitionId::new(TOPIC, 0)
    }

    /// The result has been through a snapshot.
    fn after(image: &Image, records: &[MetadataRecord<'_>]) -> Image {
        let (mut image, mut loaded) = (image.clone(), Image::new());
        records.iter().for_each(|it| image.replay(it).unwrap());
        for record in snapshot_records(&image) {
            loaded.replay(&record).unwrap();
        }
        assert_eq!(loaded.configs().count(), 0);
        loaded
    }

    fn created() -> Image {
        let records = [
            topic_record("t", TOPIC),
            new_partition(TOPIC, 0, &[1, 2, 3]),
        ];
        after(&Image::new(), &records)
    }

    fn assignment(replicas: &[i32]) -> MetadataRecord<'static> {
        MetadataRecord::PartitionChange(PartitionChangeRecord {
            partition_id: 0,
            topic_id: TOPIC,
            replicas: Some(replicas.to_vec()),
            isr: Some(vec![1]),
            ..Default::default()
        })
    }

    fn election(leader: i32, is_unclean: bool) -> MetadataRecord<'static> {
        MetadataRecord::PartitionChange(PartitionChangeRecord {
            partition_id: 0,
            topic_id: TOPIC,
            leader,
            leader_recovery_state: i8::from(is_unclean),
            ..Default::default()
        })
    }

    #[test]
    fn only_a_record_deletes_a_topic() {
        let (known, nothing) = (created(), Image::new());
        let deleted = after(&known, &[RemoveTopicRecord { topic_id: TOPIC }.into()]);
        assert!(deleted.has_deleted_log(id(), NODE, &nothing));
        assert!(!nothing.has_deleted_log(id(), NODE, &known));
        let replaced = after(&nothing, &[topic_record("t", Uuid([6; 16]))]);
        let between = known.without_topics_replaced_in(&replaced).unwrap();
        assert!(!between.has_deleted_topic(TOPIC));
        let mut restored = after(&deleted, &[topic_record("t", TOPIC)]);
        restored.drop_topic(TOPIC).unwrap();
        assert!(!restored.has_deleted_topic(TOPIC));
    }

    #[test]
    fn a_removal_deletes_a_replica_that_its_node_has_known_and_that_missed_no_unclean_election() {
        let known = created();
        let removed = after(&known, &[election(2, false), assignment(&[1, 2])]);
        assert!(removed.has_deleted_log(id(), NODE, &known));
        assert!(!removed.has_deleted_log(id(), NodeId(2), &known));
        assert!(!removed.has_deleted_log(id(), NODE, &removed));
        assert!(!removed.has_deleted_log(id(), NODE, &Image::new()));
        let unclean = after(&known, &[election(2, true), assignment(&[1, 2])]);
        assert!(!unclean.has_deleted_log(id(), NODE, &known));
        assert!(!unclean.had_unclean_election(id(), LeaderEpoch(1)));
        assert!(!unclean.had_unclean_election(PartitionId::new(TOPIC, 1), LeaderEpoch(0)));
    }

    #[test]
    fn the_oldest_facts_give_way() {
        let fact = |number: usize| Fact::DeletedTopic(Uuid((!number as u128).to_be_bytes()));
        let mut history = History::default();
        (0..=FACTS_MAX).for_each(|number| history.note(fact(number)));
        assert!(!history.contains(fact(0)) && history.contains(fact(1)));
        assert_eq!(history.records().count(), FACTS_MAX);
    }
}
