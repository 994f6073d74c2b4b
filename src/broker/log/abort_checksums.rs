//! Checksums of the transaction indexes that a process has built or verified, so that after a restart `read_committed`
//! readers need not wait for a pass over the segments (`unconfirmed`).
//!
//! | Bytes of an entry | Field, big-endian |
//! |---|---|
//! | 8 | Base offset of a segment |
//! | 4 | CRC-32C of its transaction index, its offsets, its size and its last leader epoch |
//!
//! Each entry stands alone. One that is torn, or whose segment any broker has changed since, matches nothing, and the
//! segment is verified instead. The file therefore needs no sync.

use super::{Log, Segment};
use crate::batch::crc32c;
use crate::sorted::SortedSet;

/// In a partition's directory. Only logs with transactions have it.
pub(crate) const FILE_NAME: &str = "millstream.aborts";
const ENTRY_BYTES: usize = 12;

impl Log {
    /// Applies the file to a log that has just been loaded.
    pub(crate) fn load_abort_checksums(&mut self, file: &[u8]) {
        let stored: SortedSet<&[u8]> = file.chunks(ENTRY_BYTES).collect();
        let matching = self
            .segments()
            .filter(|it| stored.contains(&&self.abort_checksum_entry(it)[..]));
        self.unconfirmed.checksummed = matching.map(|it| it.base).collect();
        let unknown = self
            .segments()
            .filter(|it| !self.unconfirmed.knows_aborts(it.base));
        let end = unknown.map(|it| self.rest_of_segment(it.base).end).max();
        self.unconfirmed.readers_end = end.unwrap_or_default();
        self.unconfirmed.stored_checksums = Some(crc32c(file));
    }

    /// The new content of the file, if that has changed.
    pub(crate) fn begin_abort_checksums_write(&mut self) -> Option<Vec<u8>> {
        let has_transactions = self.unconfirmed.stored_checksums.is_some()
            || !self.aborted.is_empty()
            || self.producers.has_open_transactions()
            || self.producers.has_markers();
        if !has_transactions || self.unconfirmed.has_met_damage {
            return None;
        }
        let known = self
            .segments()
            .filter(|it| it.size > 0 && self.unconfirmed.knows_aborts(it.base));
        let file: Vec<u8> = known
            .flat_map(|it| self.abort_checksum_entry(&it))
            .collect();
        let checksum = crc32c(&file);
        let is_new = self.unconfirmed.stored_checksums.replace(checksum) != Some(checksum);
        (is_new && !file.is_empty()).then_some(file)
    }

    fn abort_checksum_entry(&self, segment: &Segment) -> [u8; ENTRY_BYTES] {
        let offsets = self.rest_of_segment(segment.base);
        let epoch = self.epochs().epoch_of(offsets.end.plus(-1));
        let epoch = epoch.map_or(-1, |it| i64::from(it.0));
        let mut covered = self.txn_index_in_memory(offsets.clone());
        for field in [offsets.start.0, offsets.end.0, segment.size as i64, epoch] {
            covered.extend(field.to_be_bytes());
        }
        let mut entry = [0; ENTRY_BYTES];
        entry[..8].copy_from_slice(&segment.base.0.to_be_bytes());
        entry[8..].copy_from_slice(&crc32c(&covered).to_be_bytes());
        entry
    }
}
