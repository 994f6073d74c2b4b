//! Where a shard keeps which partition. Every part of every request looks one up, so a look-up among many
//! partitions touches a few lines of memory and not the path through a tree of all ids.

use crate::shard::data::PartitionSlot;
use crate::sorted::SortedMap;
use crate::types::{PartitionId, PartitionIndex, TopicId};
use std::ops::Bound;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The index of no list.
const NO_LIST: usize = usize::MAX;
/// In a table: the partition has to be searched for.
const NO_SLOT: PartitionSlot = PartitionSlot(u32::MAX);
/// The length that a table may have before its first partition, and what each adds to that.
const TABLE_BASE: usize = 128;
const TABLE_PER_PARTITION: usize = 128;

/// The slots of a shard's partitions, in the order of the partitions.
pub(super) struct Roster {
    /// Each topic's, in the order of their indexes.
    lists: Vec<Vec<(PartitionIndex, PartitionSlot)>>,
    /// For each list: the slots by partition index, except for indexes that would make it too sparse.
    tables: Vec<Vec<PartitionSlot>>,
    free_lists: Vec<usize>,
    topics: SortedMap<TopicId, usize>,
    /// The topic of each list that is in use.
    owners: Vec<TopicId>,
    /// The list that was used last: a request names a topic's partitions in a row. Atomic only to keep `Shard` `Sync`.
    recent: AtomicUsize,
}

impl Roster {
    pub(crate) fn new() -> Roster {
        Roster {
            lists: Vec::new(),
            tables: Vec::new(),
            free_lists: Vec::new(),
            topics: SortedMap::new(),
            owners: Vec::new(),
            recent: AtomicUsize::new(NO_LIST),
        }
    }

    #[inline]
    fn list_of(&self, topic: TopicId) -> Option<usize> {
        let recent = self.recent.load(Relaxed);
        if self.owners.get(recent) == Some(&topic) {
            return Some(recent);
        }
        let list = *self.topics.get(&topic)?;
        self.recent.store(list, Relaxed);
        Some(list)
    }

    /// The partition's slot.
    #[inline]
    pub(crate) fn get(&self, id: PartitionId) -> Option<PartitionSlot> {
        let recent = self.recent.load(Relaxed);
        if self.owners.get(recent) == Some(&id.topic)
            && let Some(slot) = self.in_place(recent, id.index)
        {
            return Some(slot);
        }
        self.find(id)
    }

    #[inline(never)]
    fn find(&self, id: PartitionId) -> Option<PartitionSlot> {
        let list = self.list_of(id.topic)?;
        self.in_place(list, id.index).or_else(|| {
            let of_topic = &self.lists[list];
            Some(of_topic[search(of_topic, id.index).ok()?].1)
        })
    }

    /// The slot of a partition that is in its table.
    #[inline]
    fn in_place(&self, list: usize, index: PartitionIndex) -> Option<PartitionSlot> {
        let slot = *self.tables.get(list)?.get(index.0 as usize)?;
        (slot != NO_SLOT).then_some(slot)
    }

    /// Takes in a partition, in the place of what may have been there.
    pub(crate) fn insert(&mut self, id: PartitionId, slot: PartitionSlot) {
        let list = *self.topics.entry(id.topic).or_insert_with(|| {
            self.free_lists.pop().unwrap_or_else(|| {
                self.lists.push(Vec::new());
                self.tables.push(Vec::new());
                self.owners.push(id.topic);
                self.lists.len() - 1
            })
        });
        self.owners[list] = id.topic;
        let of_topic = &mut self.lists[list];
        match search(of_topic, id.index) {
            Ok(at) => of_topic[at].1 = slot,
            Err(at) => of_topic.insert(at, (id.index, slot)),
        }
        let table = &mut self.tables[list];
        if (id.index.0 as usize)
            < table
                .len()
                .max(TABLE_BASE + TABLE_PER_PARTITION * of_topic.len())
        {
            // Logs open in any order, so a longer table may have room for earlier ones too.
            let known = table.len();
            table.resize(known.max(id.index.0 as usize + 1), NO_SLOT);
            table[id.index.0 as usize] = slot;
            let from = of_topic.partition_point(|(index, _)| (index.0 as usize) < known);
            for (index, slot) in of_topic[from..].iter().take_while(|it| it.0 < id.index) {
                table[index.0 as usize] = *slot;
            }
        }
    }

    /// Strikes off one partition.
    pub(super) fn remove_one(&mut self, id: PartitionId) {
        if let Some(list) = self.list_of(id.topic)
            && let Ok(at) = search(&self.lists[list], id.index)
        {
            self.lists[list].remove(at);
            if let Some(slot) = self.tables[list].get_mut(id.index.0 as usize) {
                *slot = NO_SLOT;
            }
        }
    }

    /// Strikes off a topic; returns the slots of its partitions.
    pub(crate) fn remove(&mut self, topic: TopicId) -> Vec<PartitionSlot> {
        let Some(list) = self.topics.remove(&topic) else {
            return Vec::new();
        };
        self.recent.store(NO_LIST, Relaxed);
        self.free_lists.push(list);
        self.tables[list] = Vec::new();
        let gone = std::mem::take(&mut self.lists[list]);
        gone.into_iter().map(|(_, slot)| slot).collect()
    }

    /// Strikes off everything.
    pub(crate) fn clear(&mut self) {
        self.lists.iter_mut().for_each(Vec::clear);
        self.tables.iter_mut().for_each(Vec::clear);
    }

    /// All slots.
    pub(super) fn slots(&self) -> impl Iterator<Item = PartitionSlot> {
        self.topics
            .values()
            .flat_map(|list| &self.lists[*list])
            .map(|(_, slot)| *slot)
    }

    /// The slots from this partition on.
    pub(super) fn slots_from(&self, first: PartitionId) -> impl Iterator<Item = PartitionSlot> {
        let later = self
            .topics
            .range((Bound::Excluded(first.topic), Bound::Unbounded));
        let later = later.flat_map(|(_, list)| self.lists[*list].iter().copied());
        let all = self.of_topic(first.topic, first.index).chain(later);
        all.map(|(_, slot)| slot)
    }

    /// A topic's partitions from this one on.
    pub(crate) fn of_topic(
        &self,
        topic: TopicId,
        first: PartitionIndex,
    ) -> impl Iterator<Item = (PartitionIndex, PartitionSlot)> {
        let all = self
            .list_of(topic)
            .map_or(&[][..], |list| &self.lists[list]);
        let from = all.partition_point(|(index, _)| *index < first);
        all[from..].iter().copied()
    }
}

fn search(
    of_topic: &[(PartitionIndex, PartitionSlot)],
    index: PartitionIndex,
) -> Result<usize, usize> {
    of_topic.binary_search_by_key(&index, |(index, _)| *index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;
    use millstream_model::fixtures::test_partition;

    #[test]
    fn partitions_are_found_wherever_a_topic_begins_and_whatever_it_lacks() {
        // Those of a topic on the third of four shards; one with gaps, as a disk that failed leaves it.
        let third = (0..100).map(|at| at * 4 + 2);
        let gaps = [0, 1, 5, 6, 40, i32::MAX];
        let mut roster = Roster::new();
        let ids = third.map(|index| test_partition(1, index));
        let ids: Vec<_> = ids
            .chain(gaps.map(|index| test_partition(2, index)))
            .collect();
        for (slot, id) in ids.iter().enumerate().rev() {
            roster.insert(*id, PartitionSlot(slot as u32));
        }
        for (slot, id) in ids.iter().enumerate() {
            assert_eq!(roster.get(*id), Some(PartitionSlot(slot as u32)), "{id:?}");
        }
        assert!(roster.slots().eq((0..ids.len() as u32).map(PartitionSlot)));
        for absent in [
            test_partition(1, 0),
            test_partition(1, 402),
            test_partition(2, 2),
            test_partition(2, -1),
            test_partition(3, 0),
        ] {
            assert_eq!(roster.get(absent), None, "{absent:?}");
        }
        roster.remove_one(ids[0]);
        assert_eq!(roster.get(ids[0]), None);
    }

    #[test]
    fn a_topic_is_walked_from_a_partition_on_and_goes_as_a_whole() {
        let mut roster = Roster::new();
        for (slot, index) in [7, 3, 5].into_iter().enumerate() {
            roster.insert(test_partition(1, index), PartitionSlot(slot as u32));
        }
        roster.insert(test_partition(2, 0), PartitionSlot(9));
        let walk = |roster: &Roster, first| -> Vec<_> {
            let from_there = roster.of_topic(Uuid([1; 16]), PartitionIndex(first));
            from_there.map(|(index, slot)| (index.0, slot.0)).collect()
        };
        assert_eq!(walk(&roster, 0), [(3, 1), (5, 2), (7, 0)]);
        assert_eq!(walk(&roster, 4), [(5, 2), (7, 0)]);
        assert_eq!(walk(&roster, 8), []);
        assert_eq!(roster.remove(Uuid([1; 16])), [1, 2, 0].map(PartitionSlot));
        assert_eq!(walk(&roster, 0), []);
        assert_eq!(roster.get(test_partition(2, 0)), Some(PartitionSlot(9)));
        assert!(roster.remove(Uuid([1; 16])).is_empty());
    }
}
