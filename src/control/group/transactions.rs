//! Offsets that were committed in transactions whose marker is not in the log yet (KIP-447).
//!
//! They take effect with a commit marker. Until then OffsetFetch with `require_stable` reports
//! UNSTABLE_OFFSET_COMMIT, even after a later commit, and the partition's offset does not expire. The later record in
//! the log wins, whenever a transaction ends.

use super::call::{self, TxnCommit};
use super::context::Draft;
use super::coordinator::{Context, Coordinator, Fault};
use super::offsets::Committed;
use super::records::{self, Entry};
use crate::mutation::{Mutation, planted};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{PartitionIndex, ProducerId};

/// Group, topic and partition.
type Key = (String, String, PartitionIndex);

#[derive(Debug)]
struct PendingOffset {
    producer: ProducerId,
    committed: Option<Committed>,
    /// Orders the record among all offset records.
    stamp: u64,
}

/// The offsets of open transactions.
#[derive(Default, Debug)]
pub(super) struct PendingOffsets {
    /// In log order, and never an empty list.
    by_partition: SortedMap<Key, Vec<PendingOffset>>,
    /// What each producer has written, including deleted offsets.
    by_producer: SortedMap<ProducerId, SortedSet<Key>>,
}

impl PendingOffsets {
    pub(super) fn contains(&self, group: &str, topic: &str, partition: PartitionIndex) -> bool {
        self.stamp(group, topic, partition).is_some()
    }

    /// The stamp of the partition's latest pending offset.
    pub(super) fn stamp(&self, group: &str, topic: &str, partition: PartitionIndex) -> Option<u64> {
        if self.by_partition.is_empty() {
            return None;
        }
        let pending = self
            .by_partition
            .get(&(group.into(), topic.into(), partition))?;
        pending.last().map(|offset| offset.stamp)
    }

    /// The group, topic and partition of every pending offset.
    pub(super) fn partitions(&self) -> impl Iterator<Item = &Key> {
        self.by_partition.keys()
    }

    /// The partitions for which a group has pending offsets.
    pub(super) fn of_group(&self, group: &str) -> impl Iterator<Item = (&str, PartitionIndex)> {
        let first: Key = (group.into(), String::new(), PartitionIndex(i32::MIN));
        let keys = self.by_partition.range(first..).map(|(key, _)| key);
        keys.take_while(move |key| key.0 == group)
            .map(|(_, topic, partition)| (topic.as_str(), *partition))
    }

    /// Drops a partition's pending offsets if the record is its tombstone.
    pub(super) fn apply_tombstone(&mut self, entry: &Entry) {
        if !self.by_partition.is_empty()
            && let Entry::Offset {
                group,
                topic,
                partition,
                committed: None,
            } = entry
        {
            self.by_partition
                .remove(&(group.clone(), topic.clone(), *partition));
        }
    }

    fn remove(&mut self, key: &Key, producer: ProducerId) -> Option<PendingOffset> {
        let pending = self.by_partition.get_mut(key)?;
        let position = pending
            .iter()
            .position(|offset| offset.producer == producer)?;
        let removed = pending.remove(position);
        if pending.is_empty() {
            self.by_partition.remove(key);
        }
        Some(removed)
    }
}

impl Coordinator {
    /// TxnOffsetCommit. The step must be appended as a transactional batch of the producer.
    pub(super) fn commit_transactional(
        &mut self,
        context: &Context<'_>,
        call: TxnCommit,
        draft: &mut Draft,
    ) -> call::Committed {
        debug_assert!(!draft.has_records(), "the batch holds only this commit");
        if let Err(error) = self.check_transactional_commit(context, &call.commit) {
            return call::Committed::refused(error, &call.commit.topics);
        }
        let committed = self.write_offsets(context.now, call.commit, draft);
        if planted(Mutation::OffsetsVisibleEarly) {
            return committed;
        }
        for record in draft.settle() {
            self.replay_transactional(call.producer_id, &record.key, record.value.as_deref())
                .expect("what was written can be read");
        }
        committed
    }
}

#[doc(hidden)]
impl Coordinator {
    /// Replays a record of a transactional batch.
    ///
    /// # Errors
    /// When the record cannot be read or is no offset.
    pub fn replay_transactional(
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
        let number = self.find_or_make(&group);
        self.group_mut(number).note_offset_record();
        let (key, stamp) = ((group, topic, partition), self.numbers.next());
        self.pending
            .by_producer
            .entry(producer)
            .or_default()
            .insert(key.clone());
        let pending = self.pending.by_partition.entry(key).or_default();
        pending.retain(|offset| offset.producer != producer);
        pending.push(PendingOffset {
            producer,
            committed,
            stamp,
        });
        Ok(())
    }

    /// Replays the marker that ends a producer's transaction.
    pub fn end_pending_offsets(&mut self, producer: ProducerId, is_commit: bool) {
        for key in self
            .pending
            .by_producer
            .remove(&producer)
            .unwrap_or_default()
        {
            let Some(offset) = self.pending.remove(&key, producer).filter(|_| is_commit) else {
                continue;
            };
            let (group, topic, partition) = key;
            let current = self
                .get(&group)
                .and_then(|group| group.offsets.stamp(&topic, partition));
            if current > Some(offset.stamp) {
                continue;
            }
            self.record_undo(&group, &topic, partition);
            let number = self.find_or_make(&group);
            let stamped = offset.committed.map(|it| (it, offset.stamp));
            self.set_offset(number, &topic, partition, stamped);
        }
        self.unreplicated.finish_step();
    }
}
