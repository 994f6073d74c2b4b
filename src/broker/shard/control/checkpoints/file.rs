//! One checkpoint file of one log directory: its entries, and which of their changes are on disk.

use super::Known;
use crate::sorted::SortedMap;
use crate::types::Offset;
use std::sync::Arc;

/// A topic's name and a partition.
pub(crate) type Key = (Arc<str>, i32);

/// The pause before a failed write is retried, in microseconds.
const RETRY_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct CheckpointFile {
    /// Shared with a write until that has formatted them.
    entries: Arc<Known>,
    /// Counts changes of the entries.
    version: u64,
    /// The version on disk.
    written: u64,
    /// The version being written.
    writing: Option<u64>,
    /// Lowered and removed entries: the highest offset that may still be on disk, and the version that replaces it.
    superseded: SortedMap<Key, (Offset, u64)>,
    due_us: Option<u64>,
    /// It was read with entries, or has been written.
    is_stored: bool,
    is_failing: bool,
}

impl CheckpointFile {
    /// A file that has these entries on disk.
    pub(crate) fn new(entries: Known) -> CheckpointFile {
        CheckpointFile {
            is_stored: !entries.is_empty(),
            entries: Arc::new(entries),
            ..CheckpointFile::default()
        }
    }

    pub(super) fn entries(&self) -> &Arc<Known> {
        &self.entries
    }

    /// Sets or removes an entry. A change is written at `due_us` at the latest.
    pub(super) fn set(&mut self, key: &Key, offset: Option<Offset>, due_us: u64) {
        if self.entries.get(key).copied() == offset {
            return;
        }
        let entries = Arc::make_mut(&mut self.entries);
        let before = match offset {
            Some(offset) => entries.insert(key.clone(), offset),
            None => entries.remove(key),
        };
        self.version += 1;
        self.schedule(due_us);
        if let Some(before) = before.filter(|_| before > offset) {
            let earlier = self.superseded.get(key);
            let highest = earlier.map_or(before, |(highest, _)| before.max(*highest));
            self.superseded.insert(key.clone(), (highest, self.version));
        }
    }

    /// Lowers an entry to `offset`. Returns whether the file on disk may have a higher one.
    pub(super) fn lower(&mut self, key: &Key, offset: Offset) -> bool {
        if self.entries.get(key).is_some_and(|entry| *entry > offset) {
            self.set(key, Some(offset), 0);
        }
        let superseded = self.superseded.get(key);
        superseded.is_some_and(|(highest, _)| *highest > offset)
    }

    /// Removes these entries. Returns whether the file on disk may have any of them.
    pub(super) fn remove(&mut self, keys: &[Key]) -> bool {
        keys.iter().for_each(|key| self.set(key, None, 0));
        keys.iter().any(|key| self.superseded.contains_key(key))
    }

    /// Removes the entries that do not stay. Returns whether the file on disk may have such entries.
    pub(crate) fn retain(&mut self, stays: impl Fn(&Key) -> bool) -> bool {
        let departed = self.entries.keys().filter(|key| !stays(key));
        for key in departed.cloned().collect::<Vec<_>>() {
            self.set(&key, None, 0);
        }
        !self.superseded.keys().all(stays)
    }

    /// The entries that have been lowered or removed, but may still be on disk as they were.
    pub(super) fn superseded(&self) -> impl Iterator<Item = &Key> {
        self.superseded.keys()
    }

    /// Has all changes written at once. Returns the version to wait for, unless it is on disk.
    pub(super) fn flush(&mut self) -> Option<u64> {
        (self.written < self.version).then(|| {
            self.schedule(0);
            self.version
        })
    }

    /// Whether the file should exist, and would be missed.
    pub(super) fn is_stored(&self) -> bool {
        self.is_stored && !self.is_failing && !self.entries.is_empty()
    }

    /// Has it written at once, although no entry has changed.
    pub(super) fn rewrite(&mut self) {
        self.version += 1;
        self.schedule(0);
    }

    fn schedule(&mut self, due_us: u64) {
        self.due_us = Some(self.due_us.map_or(due_us, |due| due.min(due_us)));
    }

    /// When the next write is to begin.
    pub(crate) fn due_us(&self) -> Option<u64> {
        self.due_us.filter(|_| self.writing.is_none())
    }

    pub(super) fn begin_write(&mut self) {
        self.due_us = None;
        self.writing = Some(self.version);
    }

    /// Returns the version whose write has ended.
    pub(super) fn end_write(&mut self, is_written: bool, now_us: u64) -> u64 {
        let version = self.writing.take().expect("a write was begun");
        self.is_failing = !is_written;
        if is_written {
            (self.written, self.is_stored) = (version, true);
            self.superseded.retain(|_, (_, by)| *by > version);
            self.due_us = self.due_us.filter(|_| version < self.version);
        } else {
            self.schedule(now_us + RETRY_US);
        }
        version
    }

    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Whether the last write has failed.
    pub(super) fn is_failing(&self) -> bool {
        self.is_failing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_waits_only_while_a_higher_entry_may_be_on_disk() {
        let (key, other): (Key, Key) = (("t".into(), 0), ("t".into(), 1));
        let mut file = CheckpointFile::default();
        file.set(&key, Some(Offset(9)), 0);
        file.set(&other, Some(Offset(3)), 0);
        file.begin_write();
        assert!(file.lower(&key, Offset(5)));
        assert!(!file.lower(&other, Offset(5)));
        file.end_write(true, 0);
        assert!(file.lower(&key, Offset(7)), "that write had the old entry");
        file.begin_write();
        file.end_write(false, 0);
        assert_eq!(file.due_us(), Some(RETRY_US));
        assert!(file.lower(&key, Offset(7)));
        file.begin_write();
        file.end_write(true, 0);
        assert!(!file.lower(&key, Offset(5)));
        assert_eq!(file.flush(), None);
    }
}
