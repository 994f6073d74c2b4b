//! The Raft log in memory, and the state that its applied entries lead to.

use super::codec;
use super::history::EpochHistory;
use super::members::{self, Member};
use crate::batch;
use crate::metadata::{LogPosition, State};
use crate::types::{Offset, Uuid};
use crate::wire::QuorumCheckpoint;
use raft::eraftpb::{Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

/// The result of the Raft log up to an index.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    /// Zero, like the index, on a node that belongs to no quorum.
    pub(super) quorum_id: Uuid,
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) members: Vec<Member>,
    pub(super) state: State,
    pub(super) epochs: EpochHistory,
}

impl Applied {
    /// A checkpoint of it, with these bytes as its metadata snapshot.
    pub(super) fn encode(&self, snapshot: &[u8]) -> Vec<u8> {
        codec::encode(&QuorumCheckpoint {
            quorum_id: self.quorum_id,
            index: self.index as i64,
            term: self.term as i32,
            members: self.members.iter().map(Member::to_wire).collect(),
            log_end: self.state.position.end.0,
            log_epoch: self.state.position.epoch.0,
            snapshot: snapshot.into(),
            epochs: self.epochs.to_wire(),
        })
    }

    /// Reads a checkpoint. The state has only its position; the snapshot is returned beside it.
    pub(super) fn decode(bytes: &[u8]) -> Option<(Applied, Vec<u8>)> {
        let checkpoint: QuorumCheckpoint<'_> = codec::decode(bytes)?;
        let position = LogPosition::new(checkpoint.log_end, checkpoint.log_epoch);
        let applied = Applied {
            quorum_id: checkpoint.quorum_id,
            index: codec::index(checkpoint.index)?,
            term: codec::term(checkpoint.term)?,
            members: members::from_wire(&checkpoint.members)?,
            state: State {
                position,
                ..State::new()
            },
            epochs: EpochHistory::from_wire(&checkpoint.epochs, position)?,
        };
        let is_valid = applied.quorum_id != Uuid::ZERO
            && applied.index > 0
            && (1..=checkpoint.term).contains(&position.epoch.0)
            && (Offset(1)..=Offset::MAX).contains(&position.end);
        is_valid.then(|| (applied, checkpoint.snapshot.to_vec()))
    }

    /// Whether the two are known to be of different logs: the one with the higher index lacks metadata of the other.
    pub(super) fn diverges_from(&self, other: &Applied) -> bool {
        let (earlier, later) = if self.index <= other.index {
            (self, other)
        } else {
            (other, self)
        };
        let end = later.state.position;
        later
            .epochs
            .lacks(end, &earlier.epochs, earlier.state.position)
    }

    /// What Raft needs to know of a checkpoint.
    pub(super) fn raft_snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (self.index, self.term);
        metadata.set_conf_state(members::conf_state(&self.members));
        snapshot
    }
}

/// The entries since the checkpoint before the last, so that a follower that lags a little needs no snapshot.
pub(super) struct MemoryLog {
    pub(super) applied: Applied,
    initial: HardState,
    /// The index and the term before the first entry, and the end of the metadata log there.
    base: (u64, u64, Offset),
    /// Each with the end of the metadata log after it.
    entries: VecDeque<(Entry, Offset)>,
    /// The content of each snapshot that Raft has asked for and that has not been sent. Raft asks by a shared reference.
    offered: Mutex<Vec<Applied>>,
}

impl MemoryLog {
    pub(super) fn new(applied: Applied, initial: HardState) -> MemoryLog {
        let base = (applied.index, applied.term, applied.state.position.end);
        MemoryLog {
            applied,
            initial,
            base,
            entries: VecDeque::new(),
            offered: Mutex::default(),
        }
    }

    /// Appends entries, each in place of those from its index on.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        for entry in entries {
            self.entries
                .truncate((entry.index - self.base.0 - 1) as usize);
            let before = self.entries.back().map_or(self.base.2, |(_, end)| *end);
            let end = batch::scan(batches(entry))
                .last()
                .map_or(before, |(_, header)| header.next_offset());
            self.entries.push_back((entry.clone(), end));
        }
    }

    /// Drops the entries up to that applied index.
    pub(super) fn compact(&mut self, index: u64) {
        while let Some((entry, end)) = self.entries.pop_front_if(|(entry, _)| entry.index <= index)
        {
            self.base = (entry.index, entry.term, end);
        }
    }

    fn offered(&self) -> MutexGuard<'_, Vec<Applied>> {
        self.offered
            .lock()
            .expect("nothing panics while it is locked")
    }

    /// The content of a snapshot that Raft sends, whose message has no data yet.
    pub(super) fn take_offered(&self, snapshot: &Snapshot) -> Option<Applied> {
        let (mut offered, index) = (self.offered(), snapshot.get_metadata().index);
        let position = offered.iter().position(|applied| applied.index == index)?;
        Some(offered.remove(position))
    }

    pub(super) fn unapplied(&self) -> impl Iterator<Item = &Entry> {
        self.entries
            .range((self.applied.index - self.base.0) as usize..)
            .map(|(entry, _)| entry)
    }

    /// The end of the metadata log after that entry, if the entry is still here.
    pub(super) fn log_end_at(&self, index: u64) -> Option<Offset> {
        match index.checked_sub(self.base.0)? {
            0 => Some(self.base.2),
            count => self.entries.get(count as usize - 1).map(|(_, end)| *end),
        }
    }
}

/// The batches of the metadata log in an entry.
pub(super) fn batches(entry: &Entry) -> &[u8] {
    if entry.entry_type == EntryType::EntryNormal {
        &entry.data
    } else {
        &[]
    }
}

impl Storage for MemoryLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(
            self.initial.clone(),
            members::conf_state(&self.applied.members),
        ))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let first = self.base.0 + 1;
        if low < first {
            return Err(StorageError::Compacted.into());
        }
        let (limit, mut size) = (max_size.into().unwrap_or(u64::MAX), 0);
        let entries = self
            .entries
            .range((low - first) as usize..(high - first) as usize)
            .map(|(entry, _)| entry);
        let entries = entries.take_while(|entry| {
            size += entry.data.len() as u64;
            entry.index == low || size <= limit
        });
        Ok(entries.cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match index.checked_sub(self.base.0) {
            None => Err(StorageError::Compacted.into()),
            Some(0) => Ok(self.base.1),
            Some(count) => {
                let entry = self.entries.get(count as usize - 1);
                entry
                    .map(|(entry, _)| entry.term)
                    .ok_or(StorageError::Unavailable.into())
            }
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + self.entries.len() as u64)
    }

    fn snapshot(&self, _request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        self.offered().push(self.applied.clone());
        Ok(self.applied.raft_snapshot())
    }
}
