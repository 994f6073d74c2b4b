//! The log directories that AlterReplicaLogDirs has named for replicas that this broker does not have yet. As in Kafka
//! they are kept in memory only. Every shard keeps all of them, because a replica gets its shard when it arrives.

use crate::sorted::SortedMap;
use crate::types::{PartitionId, PartitionIndex, Uuid};
use std::hash::{DefaultHasher, Hasher};

#[derive(Default)]
pub(crate) struct PreferredDirs {
    /// The log directory's index and the entry's number.
    dirs: SortedMap<PartitionId, (usize, u64)>,
    by_age: SortedMap<u64, PartitionId>,
    count: u64,
}

impl PreferredDirs {
    /// Beyond so many, the oldest is forgotten: a misspelled topic never arrives.
    pub(crate) const ENTRIES_MAX: usize = 10_000;

    /// The key of a partition whose topic may have no id yet: a hash of the name, after eight zero bytes. A collision
    /// only affects where a new replica is placed.
    pub(crate) fn key(topic: &str, index: PartitionIndex) -> PartitionId {
        let mut hasher = DefaultHasher::new();
        hasher.write(topic.as_bytes());
        PartitionId {
            topic: Uuid(u128::from(hasher.finish()).to_be_bytes()),
            index,
        }
    }

    /// Topic ids are random UUIDs, whose version is in their first eight bytes.
    pub(super) fn is_key(id: PartitionId) -> bool {
        id.topic.0.starts_with(&[0; 8])
    }

    pub(super) fn insert(&mut self, key: PartitionId, log_dir: usize) {
        self.count += 1;
        if let Some((_, number)) = self.dirs.insert(key, (log_dir, self.count)) {
            self.by_age.remove(&number);
        }
        self.by_age.insert(self.count, key);
        if self.dirs.len() > PreferredDirs::ENTRIES_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.dirs.remove(&oldest);
        }
    }

    /// Removes the entry of a replica that has arrived, and returns its log directory.
    pub(super) fn take(&mut self, topic: &str, index: PartitionIndex) -> Option<usize> {
        if self.dirs.is_empty() {
            return None;
        }
        let (log_dir, number) = self.dirs.remove(&PreferredDirs::key(topic, index))?;
        self.by_age.remove(&number);
        Some(log_dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_entry_is_forgotten_beyond_the_limit() {
        let mut preferred = PreferredDirs::default();
        let limit = PreferredDirs::ENTRIES_MAX as i32;
        for index in (0..limit).chain([0, limit]) {
            preferred.insert(PreferredDirs::key("t", PartitionIndex(index)), 1);
        }
        let taken = [0, 0, 1, 2].map(|index| preferred.take("t", PartitionIndex(index)));
        assert_eq!(taken, [Some(1), None, None, Some(1)]);
        assert_eq!(preferred.take("u", PartitionIndex(3)), None);
    }
}
