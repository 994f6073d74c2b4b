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

/// Applies the file to a log that has just been loaded.
pub(crate) fn load(log: &mut Log, file: &[u8]) {
    let stored: SortedSet<&[u8]> = file.chunks(ENTRY_BYTES).collect();
    let matching = log
        .segments()
        .filter(|it| stored.contains(&&entry(log, it)[..]));
    log.unconfirmed.checksummed = matching.map(|it| it.base).collect();
    let unknown = log
        .segments()
        .filter(|it| !log.unconfirmed.knows_aborts(it.base));
    let end = unknown.map(|it| log.rest_of_segment(it.base).end).max();
    log.unconfirmed.readers_end = end.unwrap_or_default();
    log.unconfirmed.stored_checksums = Some(crc32c(file));
}

/// The new content of the file, if that has changed.
pub(crate) fn begin_write(log: &mut Log) -> Option<Vec<u8>> {
    let has_transactions = log.unconfirmed.stored_checksums.is_some()
        || !log.aborted.is_empty()
        || log.producers.has_open_transactions()
        || log.producers.has_markers();
    if !has_transactions || log.unconfirmed.has_met_damage {
        return None;
    }
    let known = log
        .segments()
        .filter(|it| it.size > 0 && log.unconfirmed.knows_aborts(it.base));
    let file: Vec<u8> = known.flat_map(|it| entry(log, &it)).collect();
    let checksum = crc32c(&file);
    let is_new = log.unconfirmed.stored_checksums.replace(checksum) != Some(checksum);
    (is_new && !file.is_empty()).then_some(file)
}

fn entry(log: &Log, segment: &Segment) -> [u8; ENTRY_BYTES] {
    let offsets = log.rest_of_segment(segment.base);
    let epoch = log.epochs().epoch_of(offsets.end.plus(-1));
    let epoch = epoch.map_or(-1, |it| i64::from(it.0));
    let mut covered = log.txn_index_in_memory(offsets.clone());
    for field in [offsets.start.0, offsets.end.0, segment.size as i64, epoch] {
        covered.extend(field.to_be_bytes());
    }
    let mut entry = [0; ENTRY_BYTES];
    entry[..8].copy_from_slice(&segment.base.0.to_be_bytes());
    entry[8..].copy_from_slice(&crc32c(&covered).to_be_bytes());
    entry
}
