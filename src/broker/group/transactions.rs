//! Offsets that were committed in transactions whose marker is not in the log yet (KIP-447).
//!
//! They take effect with a commit marker. Until then OffsetFetch with `require_stable` reports
//! UNSTABLE_OFFSET_COMMIT, and the group's offsets do not expire. The later record in the log wins, whenever a
//! transaction ends.

use super::coordinator::{Coordinator, Fault};
use super::offsets::Committed;
use super::records::{self, Entry};
use crate::sorted::SortedMap;
use crate::types::{PartitionIndex, ProducerId};

/// Group, topic and partition.
type Key = (String, String, PartitionIndex);

/// The offsets of open transactions: for each partition in log order, and never an empty list.
#[derive(Default, Debug)]
pub(super) struct PendingOffsets(SortedMap<Key, Vec<(ProducerId, Option<Committed>)>>);

impl PendingOffsets {
    pub(super) fn contains(&self, group: &str, topic: &str, partition: PartitionIndex) -> bool {
        !self.0.is_empty()
            && self
                .0
                .contains_key(&(group.into(), topic.into(), partition))
    }

    pub(super) fn contains_group(&self, group: &str) -> bool {
        self.0.keys().any(|(pending, ..)| pending == group)
    }

    /// Drops the offsets that a record outside of any transaction replaces.
    pub(super) fn supersede(&mut self, entry: &Entry) {
        if !self.0.is_empty()
            && let Entry::Offset {
                group,
                topic,
                partition,
                ..
            } = entry
        {
            self.0.remove(&(group.clone(), topic.clone(), *partition));
        }
    }
}

impl Coordinator {
    /// Replays a record of a transactional batch.
    ///
    /// # Errors
    /// When the record cannot be read or is no offset.
    pub(crate) fn replay_transactional(
        &mut self,
        producer: ProducerId,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), Fault> {
        let Entry::Offset {
            group,
            topic,
            partition,
            committed,
        } = records::decode(key, value)?
        else {
            return Err(Fault::Malformed("group metadata in a transaction".into()));
        };
        let pending = self.pending.0.entry((group, topic, partition)).or_default();
        pending.retain(|(other, _)| *other != producer);
        pending.push((producer, committed));
        Ok(())
    }

    /// Replays the marker that ends a producer's transaction.
    pub(crate) fn replay_marker(&mut self, producer: ProducerId, is_commit: bool) {
        let mut entries = Vec::new();
        for (key, pending) in self.pending.0.iter_mut() {
            let Some(at) = pending.iter().position(|(other, _)| *other == producer) else {
                continue;
            };
            let (_, committed) = pending.remove(at);
            if is_commit {
                pending.drain(..at);
                let (group, topic, partition) = key.clone();
                entries.push(Entry::Offset {
                    group,
                    topic,
                    partition,
                    committed,
                });
            }
        }
        self.pending.0.retain(|_, pending| !pending.is_empty());
        for entry in entries {
            self.take_in(entry);
        }
    }

    /// The groups that have offsets in open transactions.
    pub(crate) fn unstable_groups(&self) -> Vec<&str> {
        let mut groups: Vec<&str> = self
            .pending
            .0
            .keys()
            .map(|(group, ..)| group.as_str())
            .collect();
        groups.dedup();
        groups
    }
}
