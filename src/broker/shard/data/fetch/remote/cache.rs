//! A shard's cache of remote segments: their indexes in memory, and chunks of their batches in files.
//!
//! An entry exists from the moment it is wanted, so all its readers share one download. A failure stays for a moment: its
//! readers get the error, and the store gets a pause. Chunks that were read to their end are evicted first. Any other is
//! protected for a while after its last use, so that many readers take turns instead of evicting each other's chunks unread.

use super::downloads::SegmentIndex;
use crate::io::File;
use crate::log::ChunkBatches;
use crate::sorted::SortedMap;
use crate::types::{PartitionId, Uuid};
use crate::wire::ErrorCode;
use millstream_remote::SegmentMetadata;
use std::collections::VecDeque;
use std::sync::Arc;

/// How long a failure is remembered, in microseconds.
const BACKOFF_US: u64 = 1_000_000;
/// How long after its last use an unfinished chunk, or an index, stays although a reader needs the room.
const PROTECTED_US: u64 = 2_000_000;
/// The same against read-ahead. After it, a response that still holds a chunk has stalled, and keeps the file by itself.
pub(super) const ABANDONED_US: u64 = 30_000_000;
/// The age at which a chunk gives its space back.
const CHUNK_TTL_US: u64 = 300_000_000;
/// A chunk counts as at least so many times its table of batches, which bounds the memory for tiny batches.
const TABLE_WEIGHT: u64 = 16;
/// What an index takes besides its lists, in bytes.
const INDEX_OVERHEAD_BYTES: usize = 1024;

pub(super) type SegmentKey = (PartitionId, Uuid);

pub(super) fn key_of(segment: &SegmentMetadata) -> SegmentKey {
    (segment.partition, segment.id)
}

/// A segment's index, or its chunk at a position.
#[derive(Clone, Debug)]
pub(super) struct Download {
    pub(super) segment: Arc<SegmentMetadata>,
    pub(super) position: Option<u64>,
}

/// Why a read cannot be answered from the cache.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stall {
    Downloading,
    /// The queue is full, or the read has had its turn. It goes on when the queue has room.
    Busy,
    Failed(ErrorCode),
}

#[derive(Clone, Copy, Default)]
pub(super) struct Limits {
    pub(super) bytes: u64,
    pub(super) files: usize,
    pub(super) index_bytes: usize,
    pub(super) index_ttl_us: u64,
    pub(super) queued: usize,
}

pub(super) enum State<T> {
    Queued,
    /// With the bytes that are reserved for it.
    Running(u64),
    Ready(T),
    Failed(ErrorCode),
}

struct Entry<T> {
    state: State<T>,
    /// Of a failure: when it happened.
    used_us: u64,
}

pub(super) struct Chunk {
    pub(super) file: File,
    pub(super) batches: ChunkBatches,
    /// A reader has reached its end.
    pub(super) is_consumed: bool,
    loaded_us: u64,
}

#[derive(Default)]
pub(super) struct Cache {
    pub(super) limits: Limits,
    /// The time of the last timer or completion. Reads are not told the time, but each one sets off the timer.
    pub(super) now_us: u64,
    /// What readers wait for and is not running yet.
    pub(super) queue: VecDeque<Download>,
    pub(super) misses: u64,
    /// An index stays while its segment has chunks.
    indexes: SortedMap<SegmentKey, Entry<SegmentIndex>>,
    chunks: SortedMap<(SegmentKey, u64), Entry<Chunk>>,
}

impl<T> Entry<T> {
    fn get(&mut self, now_us: u64) -> Result<&mut T, Stall> {
        match &mut self.state {
            State::Queued | State::Running(_) => Err(Stall::Downloading),
            State::Failed(error) => Err(Stall::Failed(*error)),
            State::Ready(value) => {
                self.used_us = now_us;
                Ok(value)
            }
        }
    }
}

impl Entry<Chunk> {
    /// What it takes of the limit, if it has a file.
    fn cost(&self) -> Option<u64> {
        match &self.state {
            State::Running(bytes) => Some(*bytes),
            State::Ready(Chunk { batches, .. }) => {
                Some((batches.heap_size() as u64 * TABLE_WEIGHT).max(batches.bytes()))
            }
            State::Queued | State::Failed(_) => None,
        }
    }

    /// Its place in the order of eviction, unless it has to stay.
    fn rank(&self, now_us: u64, protected_us: u64) -> Option<(bool, u64)> {
        let State::Ready(chunk) = &self.state else {
            return None;
        };
        let idle_us = now_us.saturating_sub(self.used_us);
        let is_spare = !chunk.file.is_shared() && (chunk.is_consumed || idle_us >= protected_us);
        (is_spare || idle_us >= ABANDONED_US).then_some((!chunk.is_consumed, self.used_us))
    }
}

impl Cache {
    /// The segment's index. Its download is queued if need be.
    pub(super) fn index(
        &mut self,
        segment: &Arc<SegmentMetadata>,
    ) -> Result<&mut SegmentIndex, Stall> {
        let key = key_of(segment);
        if !self.indexes.contains_key(&key) {
            self.enqueue(segment, None)?;
            self.set_index(key, State::Queued);
        }
        let entry = self.indexes.get_mut(&key).expect("it is there");
        entry.get(self.now_us)
    }

    /// The chunk at a position that the segment's index has planned. Its download is queued if need be.
    pub(super) fn chunk(
        &mut self,
        segment: &Arc<SegmentMetadata>,
        position: u64,
    ) -> Result<&mut Chunk, Stall> {
        let key = (key_of(segment), position);
        if !self.chunks.contains_key(&key) {
            self.enqueue(segment, Some(position))?;
            self.set_chunk(key, State::Queued);
            self.misses += 1;
        }
        let entry = self.chunks.get_mut(&key).expect("it is there");
        entry.get(self.now_us)
    }

    fn enqueue(
        &mut self,
        segment: &Arc<SegmentMetadata>,
        position: Option<u64>,
    ) -> Result<(), Stall> {
        if self.queue.len() >= self.limits.queued {
            return Err(Stall::Busy);
        }
        let segment = segment.clone();
        self.queue.push_back(Download { segment, position });
        Ok(())
    }

    pub(super) fn peek_index(&self, key: SegmentKey) -> Option<&State<SegmentIndex>> {
        self.indexes.get(&key).map(|entry| &entry.state)
    }

    pub(super) fn has_chunk(&self, key: (SegmentKey, u64)) -> bool {
        self.chunks.contains_key(&key)
    }

    pub(super) fn set_index(&mut self, key: SegmentKey, state: State<SegmentIndex>) {
        let used_us = self.now_us;
        self.indexes.insert(key, Entry { state, used_us });
    }

    pub(super) fn set_chunk(&mut self, key: (SegmentKey, u64), state: State<Chunk>) {
        let used_us = self.now_us;
        self.chunks.insert(key, Entry { state, used_us });
    }

    pub(super) fn add_chunk(&mut self, key: (SegmentKey, u64), file: File, batches: ChunkBatches) {
        if let Some(State::Ready(index)) = self.indexes.get_mut(&key.0).map(|it| &mut it.state) {
            index.chunks.learn(&batches);
        }
        let chunk = Chunk {
            file,
            batches,
            is_consumed: false,
            loaded_us: self.now_us,
        };
        self.set_chunk(key, State::Ready(chunk));
    }

    /// Evicts chunks until another of that size fits. Read-ahead leaves a quarter of the cache to waiting readers.
    pub(super) fn make_room(&mut self, bytes: u64, is_read_ahead: bool) -> bool {
        let (quarters, protected_us) = match is_read_ahead {
            true => (3, ABANDONED_US),
            false => (4, PROTECTED_US),
        };
        let costs = self.chunks.values().filter_map(Entry::cost);
        let (mut used, mut files) = costs.fold((0, 0), |(used, n), cost| (used + cost, n + 1));
        while used + bytes > self.limits.bytes / 4 * quarters
            || files >= self.limits.files / 4 * quarters as usize
        {
            let ranked = self.chunks.iter().filter_map(|(key, entry)| {
                Some((entry.rank(self.now_us, protected_us)?, *key, entry.cost()?))
            });
            let Some((_, key, cost)) = ranked.min() else {
                // A batch that is larger than the cache is served too.
                return files == 0 && !is_read_ahead;
            };
            self.chunks.remove(&key);
            (used, files) = (used - cost, files - 1);
        }
        true
    }

    /// Gives back the space of all downloaded chunks.
    pub(super) fn drop_chunks(&mut self) {
        self.chunks
            .retain(|_, entry| !matches!(entry.state, State::Ready(_)));
    }

    /// Removes what has expired, and the least recently used indexes beyond their limit.
    pub(super) fn expire(&mut self) {
        let age = |since_us: u64| self.now_us.saturating_sub(since_us);
        self.chunks.retain(|_, entry| match &entry.state {
            State::Queued | State::Running(_) => true,
            State::Ready(chunk) => age(chunk.loaded_us) < CHUNK_TTL_US,
            State::Failed(_) => age(entry.used_us) < BACKOFF_US,
        });
        let (mut bytes, mut spare) = (0, Vec::new());
        self.indexes.retain(|key, entry| match &entry.state {
            State::Queued | State::Running(_) => true,
            State::Failed(_) => age(entry.used_us) < BACKOFF_US,
            State::Ready(index) => {
                let size = INDEX_OVERHEAD_BYTES
                    + index.manifest.heap_size()
                    + index.chunks.heap_size()
                    + index.transactions.heap_size();
                bytes += size;
                let mut chunks = self.chunks.range((*key, 0)..=(*key, u64::MAX));
                if chunks.next().is_none() && age(entry.used_us) >= PROTECTED_US {
                    spare.push((entry.used_us, *key, size));
                }
                true
            }
        });
        spare.sort_unstable();
        for (used_us, key, size) in spare {
            if bytes <= self.limits.index_bytes && age(used_us) < self.limits.index_ttl_us {
                break;
            }
            self.indexes.remove(&key);
            bytes -= size;
        }
    }

    pub(super) fn index_count(&self) -> usize {
        self.indexes.len()
    }

    /// The bytes in files.
    pub(super) fn bytes(&self) -> u64 {
        let chunks = self.chunks.values().map(|entry| match &entry.state {
            State::Ready(chunk) => chunk.batches.bytes(),
            _ => 0,
        });
        chunks.sum()
    }
}
