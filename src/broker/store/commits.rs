//! A store's part in the commits of its log directory's durable journal. They take no job and no allocation of their own.

use super::durability::{Durability, Step, split_batches};
use super::journal::{ENTRY_HEADER_BYTES, Link, PageWriter, space_for};
use super::{Event, Queued, Store};
use crate::io::AlignedBuffer;
use crate::job::Operations;
use crate::log::Log;
use std::io;

/// The pages of a commit that flushes are joining.
pub(crate) struct OpenCommit {
    pub(crate) pages: PageWriter<AlignedBuffer>,
    /// The bytes of its entries, and the space that it may take of the journal.
    pub(crate) entry_bytes: u64,
    pub(crate) space_max: u64,
}

/// Why a flush has not joined a commit.
pub(crate) enum NotJoined {
    /// Only a sync of the segment can serve it.
    Ineligible,
    /// With it, the commit would take so many bytes of the journal.
    Needs(u64),
}

impl Store {
    /// Adds the queued flush to a commit. The store is not quiet until [`Store::end_oldest_commit`].
    #[inline]
    pub(crate) fn join_commit(&mut self, commit: &mut OpenCommit) -> Result<(), NotJoined> {
        let log = self.log_state();
        let (stream, bytes) = self
            .durability
            .next_commit(&log)
            .ok_or(NotJoined::Ineligible)?;
        let headers = split_batches(bytes).count() * ENTRY_HEADER_BYTES;
        let entry_bytes = commit.entry_bytes + (headers + bytes.len()) as u64;
        if space_for(entry_bytes) > commit.space_max {
            return Err(NotJoined::Needs(space_for(entry_bytes)));
        }
        commit.entry_bytes = entry_bytes;
        let label = Link::of(&mut self.journal).label(stream);
        let mut position = (log.size - bytes.len() as u64) as u32;
        // A batch's CRC omits its offset and epoch, which the page's checksum covers at the start of an entry.
        for batch in split_batches(bytes) {
            commit
                .pages
                .push_contiguous(&label, log.segment, position, batch);
            position += batch.len() as u32;
        }
        self.durability.join_commit(&log);
        Ok(())
    }

    /// The journal does not take the queued flush.
    pub(crate) fn bypass_journal(&mut self, out: &mut Operations) {
        self.run_syncs(out, Durability::bypass_journal);
    }

    /// Takes the result of the oldest commit in flight.
    #[inline]
    pub(crate) fn end_oldest_commit(
        &mut self,
        result: io::Result<()>,
        out: &mut Operations,
    ) -> Option<Event> {
        self.sync_ended(Step::Commit, result, out)
    }
}

/// Keeps a copy of a batch with `flush.messages` for its commit.
#[inline(never)]
pub(super) fn retain(durability: &mut Durability, log: &Log, batch: &Queued) {
    let Queued { staged, pieces } = batch;
    let is_awaited = log.next_offset().0 - log.flushed().0 >= log.config().flush_messages;
    let range = staged.position..staged.position + pieces.len() as u64;
    if let Some(copy) = durability.retain(staged.segment, range, is_awaited) {
        match pieces.contiguous() {
            Some(bytes) => copy.extend_from_slice(bytes),
            None => pieces.chunks().for_each(|it| copy.extend_from_slice(it)),
        }
    }
}
