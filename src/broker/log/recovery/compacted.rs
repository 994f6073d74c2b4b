//! A producer snapshot is not rewritten when the segments around it are compacted. It may list a transaction as open
//! whose marker is gone, and a replay from there would leave that transaction open for ever.

use super::{LoadError, Loading, failed};
use crate::log::names::FileKind;
use crate::log::producers::Producers;
use crate::log::scan::Walk;

impl Loading<'_> {
    /// Drops a snapshot's open transactions that have no batch left before it. Compaction removes a marker only after
    /// all batches of its transaction, so the others still find theirs.
    pub(super) fn forget_compacted_transactions(
        &self,
        producers: &mut Producers,
    ) -> Result<(), LoadError> {
        let (segments, end) = (&self.files.segments, producers.end());
        let is_compacted = self.config.compact || end < self.cleaned;
        let has_sealed_after = segments.last().is_some_and(|last| end < last.base);
        if !is_compacted || !has_sealed_after {
            return Ok(());
        }
        let mut unseen = producers.open_by_producer();
        for (at, files) in segments.iter().enumerate() {
            let Some(first) = unseen.values().min().copied() else {
                break;
            };
            let next = segments.get(at + 1);
            if files.base >= end || next.is_some_and(|next| next.base <= first) {
                continue;
            }
            let error = failed(files.base, FileKind::Log);
            let mut walk = Walk::headers(files.log, files.log.length());
            let mut position = self.floor(at, first)?;
            while !unseen.is_empty()
                && let Some(header) = walk.header(position).map_err(&error)?
            {
                let first = unseen.get(&header.producer_id);
                if first.is_some_and(|first| (*first..end).contains(&header.base_offset)) {
                    unseen.remove(&header.producer_id);
                }
                position += header.size() as u64;
            }
        }
        for first in unseen.into_values() {
            producers.forget_transaction(first);
        }
        Ok(())
    }
}
