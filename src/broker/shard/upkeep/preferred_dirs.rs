//! The log directories that AlterReplicaLogDirs has named for replicas that this broker does not have yet. As in Kafka
//! they are kept in memory only. Every shard keeps all of them, because a replica gets its shard when it arrives.

use crate::mail::PreferredDir;
use crate::sorted::SortedMap;
use crate::types::PartitionIndex;
use std::sync::Arc;

/// A topic's name, because it may have no id yet, and a partition's index.
type Key = (Arc<str>, PartitionIndex);

#[derive(Default)]
pub(crate) struct PreferredDirs {
    /// The log directory's index and the entry's number.
    dirs: SortedMap<Key, (usize, u64)>,
    by_age: SortedMap<u64, Key>,
    count: u64,
}

impl PreferredDirs {
    pub(crate) fn insert(&mut self, preferred: &PreferredDir) {
        let key = (preferred.topic.clone(), preferred.index);
        self.count += 1;
        if let Some((_, number)) = self
            .dirs
            .insert(key.clone(), (preferred.log_dir, self.count))
        {
            self.by_age.remove(&number);
        }
        self.by_age.insert(self.count, key);
        if self.dirs.len() > PreferredDir::ENTRIES_MAX
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.dirs.remove(&oldest);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.dirs.is_empty()
    }

    /// Removes the entry of a replica that has arrived, and returns its log directory.
    pub(crate) fn take(&mut self, topic: &Arc<str>, index: PartitionIndex) -> Option<usize> {
        if self.dirs.is_empty() {
            return None;
        }
        let (log_dir, number) = self.dirs.remove(&(topic.clone(), index))?;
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
        let limit = PreferredDir::ENTRIES_MAX as i32;
        for index in (0..limit).chain([0, limit]) {
            preferred.insert(&PreferredDir {
                topic: "t".into(),
                index: PartitionIndex(index),
                log_dir: 1,
            });
        }
        let taken = [0, 0, 1, 2].map(|index| preferred.take(&"t".into(), PartitionIndex(index)));
        assert_eq!(taken, [Some(1), None, None, Some(1)]);
        assert_eq!(preferred.take(&"u".into(), PartitionIndex(3)), None);
    }
}
