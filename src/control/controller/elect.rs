//! Elections that somebody asks for, or that are due by themselves: the preferred leader's return, and a
//! leader for partitions that have none.

use super::log_election::LogElections;
use super::stand_ins::StandIns;
use super::{Cluster, Draft, pending_requests, uncompared};
use crate::limits;
use crate::metadata::{
    Decision, Election, Image, NO_LEADER, Partition, PartitionChange, Refusal, Successors, Topic,
};
use crate::sorted::SortedMap;
use crate::types::{NodeId, PartitionId, PartitionIndex};
use crate::wire::ErrorCode;
use std::sync::Arc;

/// Elections of one round of those that are due by themselves, as in Kafka: clients look for the new leaders
/// at once, and must not do so for all partitions together.
pub const ELECTIONS_MAX: usize = 1000;

const _: () = assert!(ELECTIONS_MAX <= limits::METADATA_BATCH_RECORDS_MAX);

/// What an ElectLeaders request wants.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ElectionKind {
    /// The first replica leads.
    Preferred,
    /// Anybody leads, where nobody does.
    Unclean,
}

impl ElectionKind {
    /// Kafka's number in requests.
    pub fn from_code(code: i8) -> Option<ElectionKind> {
        match code {
            0 => Some(ElectionKind::Preferred),
            1 => Some(ElectionKind::Unclean),
            _ => None,
        }
    }
}

/// A topic, and what the elections of its partitions came to.
pub type Elected = (String, Vec<(PartitionIndex, Result<(), Refusal>)>);

/// Adds the topics without a result, which Kafka's response to an election of all partitions lists too.
#[doc(hidden)]
pub fn with_all_topics(image: &Image, elected: Vec<Elected>) -> Vec<Elected> {
    let topics = image.topics().map(|it| (it.name.to_string(), Vec::new()));
    let mut all = SortedMap::from_iter(topics);
    all.extend(elected);
    Vec::from_iter(all)
}

impl Cluster<'_> {
    /// Elects leaders of these partitions; without any of all, where the answer leaves out those that need no
    /// election, but no topic.
    pub fn elect_leaders(
        &self,
        kind: ElectionKind,
        asked: Option<&[(String, Vec<PartitionIndex>)]>,
    ) -> Decision<Vec<Elected>> {
        let mut decision = self.elect_leaders_by(&LogElections::default(), kind, asked);
        if asked.is_none() {
            decision.outcome = with_all_topics(self.image, decision.outcome);
        }
        decision
    }

    /// The same, where an unclean election chooses by the reported logs. An election of all partitions leaves the settled
    /// topics to [`with_all_topics`].
    pub(super) fn elect_leaders_by(
        &self,
        logs: &LogElections,
        kind: ElectionKind,
        asked: Option<&[(String, Vec<PartitionIndex>)]>,
    ) -> Decision<Vec<Elected>> {
        let mut draft = Draft::new(self.image);
        let elected = match asked {
            Some(asked) => {
                let topics = asked.iter().map(|(name, indexes)| {
                    let indexes = indexes.iter();
                    let results =
                        indexes.map(|index| (*index, draft.elect(logs, kind, name, *index)));
                    (name.clone(), results.collect())
                });
                topics.collect()
            }
            None => {
                let topics = self.image.unsettled_topics().map(|topic| {
                    // A replica that keeps committed records is released only by name.
                    let indexes = topic
                        .partitions
                        .iter()
                        .filter(|(_, partition)| {
                            kind != ElectionKind::Unclean || partition.leader == NO_LEADER
                        })
                        .map(|(index, _)| index);
                    let results =
                        indexes.map(|index| (*index, draft.elect(logs, kind, &topic.name, *index)));
                    let needed = results.filter(|(_, result)| match result {
                        Ok(()) => true,
                        Err(why) => why.code != ErrorCode::ELECTION_NOT_NEEDED,
                    });
                    (topic.name.to_string(), needed.collect())
                });
                topics.collect()
            }
        };
        draft.decide(elected)
    }

    /// What `auto.leader.rebalance.enable` does every `leader.imbalance.check.interval.seconds`: first replicas
    /// lead again, [`ELECTIONS_MAX`] at a time. The answer says whether there may be more.
    pub fn balance_leaders(&self) -> Decision<bool> {
        self.balance_leaders_except(&[], &StandIns::new())
    }

    /// The same for the partitions that prefer none of these brokers.
    pub(super) fn balance_leaders_except(
        &self,
        skipped: &[NodeId],
        stand_ins: &StandIns,
    ) -> Decision<bool> {
        let is_due = |_: &Topic, _, partition: &Partition| {
            let preferred = partition.replicas.first();
            !has_preferred_leader(partition) && preferred.is_none_or(|id| !skipped.contains(id))
        };
        let is_fit = |_, node| !skipped.contains(&node);
        self.elect_due(
            Election::Preferred,
            stand_ins,
            ELECTIONS_MAX,
            is_due,
            is_fit,
        )
    }

    /// Finds leaders for partitions that have none, where an unclean one is allowed: it may have been allowed
    /// only after the last leader had gone. The answer says whether there may be more.
    pub fn elect_uncleanly(&self) -> Decision<bool> {
        self.elect_uncleanly_in(|topic| self.is_unclean(topic))
    }

    /// The same for the chosen topics.
    pub(super) fn elect_uncleanly_in(&self, is_chosen: impl Fn(&Topic) -> bool) -> Decision<bool> {
        let is_due = |topic: &Topic, _, partition: &Partition| {
            partition.leader == NO_LEADER && is_chosen(topic)
        };
        self.elect_due(
            Election::Unclean,
            &StandIns::new(),
            ELECTIONS_MAX,
            is_due,
            |_, _| true,
        )
    }

    /// The partitions among which are all that should get another leader.
    pub(super) fn electable_partitions(
        &self,
        stand_ins: &StandIns,
    ) -> Box<dyn Iterator<Item = (&Arc<Topic>, PartitionIndex, &Partition)> + '_> {
        // Only for these does a preferred replica give up its leadership.
        match stand_ins.is_empty() && self.image.brokers_in_maintenance().next().is_none() {
            true => Box::new(self.image.unsettled_partitions()),
            false => Box::new(self.image.partitions()),
        }
    }

    /// At most `limit` elections, whose successors are spread over the replicas that `is_fit`. The answer says whether
    /// there may be more.
    pub(super) fn elect_due(
        &self,
        election: Election,
        stand_ins: &StandIns,
        limit: usize,
        is_due: impl Fn(&Topic, PartitionIndex, &Partition) -> bool,
        is_fit: impl Fn(PartitionId, NodeId) -> bool,
    ) -> Decision<bool> {
        let mut successors = Successors::default();
        let due = self.electable_partitions(stand_ins);
        let due = due.filter(|(topic, index, partition)| is_due(topic, *index, partition));
        let records = due.filter_map(|(topic, index, partition)| {
            let mut change = PartitionChange::new(self.image, topic, index, partition);
            change.election = election;
            let topic = topic.id;
            let id = PartitionId { topic, index };
            change.set_stand_in(stand_ins.get(&id).copied());
            change.record_spread(&mut successors, |node| is_fit(id, node))
        });
        let records: Vec<_> = records.take(limit).collect();
        Decision {
            outcome: records.len() == limit,
            records,
        }
    }
}

impl Draft {
    /// UNKNOWN_TOPIC_OR_PARTITION, ELECTION_NOT_NEEDED, PREFERRED_LEADER_NOT_AVAILABLE,
    /// ELIGIBLE_LEADERS_NOT_AVAILABLE, and [`pending_requests::awaits_handover`].
    pub(super) fn elect(
        &mut self,
        logs: &LogElections,
        kind: ElectionKind,
        name: &str,
        index: PartitionIndex,
    ) -> Result<(), Refusal> {
        let unknown = |why: String| Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why);
        let topic = self.image.topic(name);
        let topic = topic.ok_or_else(|| unknown(format!("No such topic as {name}")))?;
        let partition = topic.partitions.get(&index);
        let partition =
            partition.ok_or_else(|| unknown(format!("No such partition as {name}-{index}")))?;
        let refuse = |code: ErrorCode| Err(Refusal::new(code, code.message()));
        let (is_needed, election, otherwise) = match kind {
            ElectionKind::Preferred => (
                !has_preferred_leader(partition),
                Election::Preferred,
                ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
            ),
            ElectionKind::Unclean => (
                partition.leader == NO_LEADER,
                Election::Unclean,
                ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
            ),
        };
        let id = PartitionId {
            topic: topic.id,
            index,
        };
        if !is_needed {
            return match kind == ElectionKind::Unclean && self.release_uncompared(id) {
                true => Ok(()),
                false => refuse(ErrorCode::ELECTION_NOT_NEEDED),
            };
        }
        let mut change = PartitionChange::new(&self.image, topic, index, partition);
        change.election = election;
        let can_lead = |id: &NodeId| partition.isr.contains(id) && change.may_lead(*id);
        let is_in_maintenance = |id| self.image.brokers_in_maintenance().any(|it| it == id);
        let preferred = partition.replicas.first().filter(|id| can_lead(id));
        if preferred.is_some_and(|id| !is_in_maintenance(*id)) && change.awaits_handover() {
            return Err(pending_requests::awaits_handover(partition.leader));
        }
        if kind == ElectionKind::Unclean {
            change.set_most_complete(logs.best_available(&self.image, id, &change));
        }
        match change.record() {
            None => refuse(otherwise),
            Some(record) => {
                self.add([record]);
                if kind == ElectionKind::Unclean {
                    self.release_uncompared(id);
                }
                Ok(())
            }
        }
    }

    /// Lets the replicas of a partition truncate what its leader lacks. Returns whether any was marked.
    fn release_uncompared(&mut self, id: PartitionId) -> bool {
        let found = self.image.partition(id.topic, id.index);
        let record =
            found.and_then(|(topic, partition)| uncompared::release(topic, id.index, partition));
        let was_marked = record.is_some();
        self.add(record);
        was_marked
    }
}

fn has_preferred_leader(partition: &Partition) -> bool {
    partition.replicas.first() == Some(&partition.leader)
}
