//! The jobs that read the object store. Each returns only verified bytes.

use super::aborts::Transactions;
use crate::io::{Disk, File, OpenMode};
use crate::job::jobs;
use crate::log::{self, ChunkBatches, ChunkMap, ChunkPlan, ChunkVerifier, TimeFound, TimeIndex};
use crate::store::files;
use crate::types::{Offset, Timestamp};
use bytes::Bytes;
use millstream_remote::{
    Error, ErrorKind, IndexKind, Manifest, RemoteStorage, Result, SegmentMetadata,
};
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

/// The size of a chunk that is read into memory instead of the cache.
const MEMORY_CHUNK_BYTES: u64 = 1 << 20;
/// Its limit. Only a large batch, or a damaged length, makes a chunk larger than planned.
const MEMORY_BYTES_MAX: usize = 128 << 20;

/// What readers keep of a segment's manifest and indexes.
#[derive(Debug)]
pub(crate) struct SegmentIndex {
    pub(super) manifest: Arc<Manifest>,
    pub(super) chunks: ChunkMap,
    pub(super) transactions: Transactions,
}

/// A segment in the store.
#[derive(Clone, Debug)]
pub(crate) struct StoredLog {
    pub(crate) storage: RemoteStorage,
    pub(crate) segment: Arc<SegmentMetadata>,
}

jobs! {
    LoadIndex(_disk, log: StoredLog, chunk_bytes: u64) in RemoteRead -> Result<SegmentIndex> {
        let manifest = log.storage.fetch_manifest(&log.segment)?;
        let indexes = log.storage.fetch_read_indexes(&log.segment, &manifest)?;
        let transactions = Transactions::parse(log.offsets(), &indexes);
        Ok(SegmentIndex {
            transactions: transactions.ok_or_else(|| damaged("its transaction index is damaged"))?,
            chunks: log.chunks(&indexes.offset, chunk_bytes),
            manifest: Arc::new(manifest),
        })
    }

    /// The file has no name, so its space is free when its last holder closes it, also after a crash.
    LoadChunk(disk, log: StoredLog, manifest: Arc<Manifest>, plan: ChunkPlan, path: PathBuf)
        in RemoteRead -> Result<(File, ChunkBatches)>
    {
        let file = disk.open(&path, OpenMode::Create).map_err(Error::local)?;
        disk.unlink(&path).map_err(Error::local)?;
        let mut writer = FileWriter { disk, file, position: 0 };
        let batches = log.download(&manifest, plan, &mut writer)?;
        Ok((writer.file, batches))
    }

    /// The first record among `offsets` from that time on.
    SearchTime(_disk, log: StoredLog, time: Timestamp, offsets: Range<Offset>) in RemoteRead -> Result<Option<TimeFound>> {
        let manifest = log.storage.fetch_manifest(&log.segment)?;
        let indexes = log.storage.fetch_read_indexes(&log.segment, &manifest)?;
        let mut chunks = log.chunks(&indexes.offset, MEMORY_CHUNK_BYTES);
        let mut next = TimeIndex::new(log.segment.start_offset, &indexes.timestamp).floor(time).max(offsets.start);
        while let Some(plan) = chunks.plan(next).filter(|_| next < offsets.end) {
            let mut memory = Memory(Vec::new());
            let batches = log.download(&manifest, plan, &mut memory)?;
            let lookup = batches.time_lookup(time, offsets.clone());
            if let Some(found) = lookup.run(&memory, None, None).map_err(Error::local)? {
                return Ok(Some(found));
            }
            chunks.learn(&batches);
            next = next.max(batches.next());
        }
        Ok(None)
    }

    /// The first batches among `offsets`; none if the segment has none.
    ReadBatches(_disk, log: StoredLog, offsets: Range<Offset>) in RemoteRead -> Result<Bytes> {
        let manifest = log.storage.fetch_manifest(&log.segment)?;
        let index = log.storage.fetch_index(&log.segment, &manifest, IndexKind::Offset)?;
        let mut chunks = log.chunks(&index, 8 * MEMORY_CHUNK_BYTES);
        while let Some(plan) = chunks.plan(offsets.start) {
            let mut memory = Memory(Vec::new());
            let batches = log.download(&manifest, plan, &mut memory)?;
            if batches.next() > offsets.start {
                let slice = batches.slice(offsets, u64::MAX);
                let bytes = slice.map_or(0..0, |it| it.position as usize..(it.position + it.length) as usize);
                return Ok(Bytes::from(memory.0).slice(bytes));
            }
            chunks.learn(&batches);
        }
        Ok(Bytes::new())
    }
}

impl StoredLog {
    /// The producer snapshot at `end`, from the one at the segment's start. It downloads the batches between them.
    pub(crate) fn replay_producers(&self, mut snapshot: Vec<u8>, end: Offset) -> Result<Vec<u8>> {
        let manifest = self.storage.fetch_manifest(&self.segment)?;
        let index = self
            .storage
            .fetch_index(&self.segment, &manifest, IndexKind::Offset)?;
        let mut chunks = self.chunks(&index, 8 * MEMORY_CHUNK_BYTES);
        let mut next = self.segment.start_offset;
        while let Some(plan) = chunks.plan(next).filter(|_| next < end) {
            let mut memory = Memory(Vec::new());
            let batches = self.download(&manifest, plan, &mut memory)?;
            if let Some(slice) = batches.slice(next..end, u64::MAX) {
                memory.0.truncate((slice.position + slice.length) as usize);
                memory.0.drain(..slice.position as usize);
                snapshot = log::snapshot_after(&memory, next..slice.next, &snapshot)
                    .map_err(Error::local)?;
            }
            chunks.learn(&batches);
            next = next.max(batches.next());
        }
        Ok(snapshot)
    }

    fn offsets(&self) -> Range<Offset> {
        self.segment.start_offset..self.segment.end_offset.plus(1)
    }

    fn chunks(&self, index: &[u8], chunk_bytes: u64) -> ChunkMap {
        ChunkMap::new(self.offsets(), self.segment.size.into(), index, chunk_bytes)
    }

    /// Writes a chunk to `writer`. What lies beyond the returned batches is not verified.
    fn download(
        &self,
        manifest: &Manifest,
        plan: ChunkPlan,
        writer: &mut dyn Write,
    ) -> Result<ChunkBatches> {
        let verifier = ChunkVerifier::new(plan);
        let mut sink = Verifying { verifier, writer };
        while let Some(range) = sink.verifier.wanted() {
            self.storage
                .fetch_range(&self.segment, manifest, range, &mut sink)?;
        }
        sink.verifier.finish().map_err(|flaw| {
            let (cause, position) = (flaw.description(), plan.position());
            damaged(format!("it is damaged: {cause} at byte {position}"))
        })
    }
}

fn damaged(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Damaged, message)
}

struct Verifying<'a> {
    verifier: ChunkVerifier,
    writer: &'a mut dyn Write,
}

impl Write for Verifying<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer.write_all(bytes)?;
        self.verifier.feed(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct FileWriter<'a> {
    disk: &'a dyn Disk,
    file: File,
    position: u64,
}

impl Write for FileWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        files::write_all_at(self.disk, &self.file, self.position, bytes)?;
        self.position += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Memory(Vec<u8>);

impl Write for Memory {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > MEMORY_BYTES_MAX {
            return Err(io::Error::other("a batch is too large to be searched"));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl log::Source for Memory {
    fn length(&self) -> u64 {
        self.0.len() as u64
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        let mut rest = self.0.get(position as usize..).unwrap_or_default();
        io::Read::read(&mut rest, into)
    }
}
