//! What a bucket alone says about a partition, and the segment that ends a restored one.
//!
//! The bucket may hold several histories, after unclean elections. The newest segment's leader epochs select one.
//!
//! A restored partition gets one segment of its own after those that it borrows. That *tail* aborts the transactions
//! whose outcome was not uploaded. Its producer snapshot is empty, because the new cluster hands out the old producer
//! ids again. Its leader epoch is new, so that a client which had read further finds that the log was truncated.

use super::rebuild::last_epoch;
use super::{History, SegmentIndexer};
use crate::batch::{Header, STAMP_BYTES};
use crate::log::{
    Aborted, Epochs, TxnMarker, empty_snapshot, parse_aborted, producers_in_snapshot,
};
use crate::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use millstream_formats::internal::ColdSort;
use millstream_remote::{SegmentIndexes, SegmentMetadata};
use std::ops::Range;
use std::sync::Arc;

/// Offsets of one history without a gap.
#[derive(Clone, Debug)]
pub struct SegmentRun {
    /// They may begin inside the first segment.
    pub offsets: Range<Offset>,
    /// In order. They may overlap.
    pub segments: Vec<Arc<SegmentMetadata>>,
}

/// The segment that ends a restored partition.
#[derive(Debug)]
pub struct TailSegment {
    /// Of the partition that it is restored from, and with the id of its predecessor.
    pub metadata: SegmentMetadata,
    /// Abort markers.
    pub log: Vec<u8>,
    /// Their indexes.
    pub indexes: SegmentIndexes,
    /// The transactions that the markers end.
    pub aborted: usize,
}

/// The segment with the last record of the latest leader epoch.
pub fn newest_segment<'a>(
    segments: impl IntoIterator<Item = &'a SegmentMetadata>,
) -> Option<&'a SegmentMetadata> {
    segments
        .into_iter()
        .max_by_key(|segment| (last_epoch(segment), segment.end_offset))
}

/// The leader epochs up to a segment's end, if its indexes can be parsed.
///
/// # Errors
/// Which index is damaged.
pub fn check_indexes(
    segment: &SegmentMetadata,
    indexes: &SegmentIndexes,
) -> Result<Epochs, &'static str> {
    let end = segment.end_offset.plus(1);
    producers_in_snapshot(end, &indexes.producer_snapshot)
        .ok_or("the producer snapshot is damaged")?;
    let aborted = indexes.transaction.as_deref().unwrap_or_default();
    parse_aborted(segment.start_offset, aborted).ok_or("the transaction index is damaged")?;
    let epochs = str::from_utf8(&indexes.leader_epoch)
        .ok()
        .and_then(Epochs::parse);
    let mut epochs = epochs.ok_or("the leader epoch checkpoint is damaged")?;
    epochs.give_up_from(end);
    let history = History {
        epochs: &epochs,
        log_end: end,
    };
    if history
        .shared(segment)
        .is_none_or(|shared| shared.end != end)
    {
        return Err("the leader epoch checkpoint contradicts the manifest");
    }
    Ok(epochs)
}

/// The parts of a history that these segments hold, in order.
pub fn segment_runs<'a>(
    segments: impl IntoIterator<Item = &'a SegmentMetadata>,
    history: History<'_>,
) -> Vec<SegmentRun> {
    let mut indexer = SegmentIndexer::default();
    for segment in segments {
        indexer.add_finished(segment);
    }
    // The history comes from an uploaded checkpoint, which may have been wrong. Damaged segments are left out here.
    let offsets = Offset(0)..history.log_end;
    let corrected = super::epochs::correct(history, indexer.segments(), offsets, false);
    let history = History {
        epochs: corrected.as_ref().unwrap_or(history.epochs),
        log_end: history.log_end,
    };
    let mut runs: Vec<SegmentRun> = Vec::new();
    for located in indexer.segments().walk(history, Offset(0)) {
        let segment = located.segment.clone();
        match runs
            .last_mut()
            .filter(|run| run.offsets.end == located.start)
        {
            Some(run) => {
                run.offsets.end = located.end;
                run.segments.push(segment);
            }
            None => runs.push(SegmentRun {
                offsets: located.start..located.end,
                segments: vec![segment],
            }),
        }
    }
    runs
}

/// The segment after `last`, for a log that starts at `log_start`. `epoch` exceeds all of the archive's.
///
/// # Errors
/// As [`check_indexes`].
pub fn tail_segment(
    last: &SegmentMetadata,
    indexes: &SegmentIndexes,
    log_start: Offset,
    epoch: LeaderEpoch,
) -> Result<TailSegment, &'static str> {
    let mut epochs = check_indexes(last, indexes)?;
    let start = last.end_offset.plus(1);
    epochs.assign(epoch, start);
    epochs.cut_before(log_start);

    let producers = producers_in_snapshot(start, &indexes.producer_snapshot).unwrap_or_default();
    let mut open: Vec<_> = producers
        .iter()
        .filter_map(|it| Some((it.open_since?, it.id, it.epoch)))
        .collect();
    open.cold_sort();
    let mut log = Vec::new();
    let mut transaction_index = Vec::new();
    for (at, &(first, producer, producer_epoch)) in open.iter().enumerate() {
        let marker = start.plus(at as i64);
        log.extend(abort_marker(
            (producer, producer_epoch),
            marker,
            epoch,
            last,
        ));
        let last_stable = open.get(at + 1).map_or(marker.plus(1), |next| next.0);
        transaction_index.extend(
            Aborted {
                producer,
                first,
                marker,
                last_stable,
            }
            .encode(),
        );
    }
    if open.is_empty() {
        // A segment cannot be empty. Consumers skip a marker that ends nothing.
        log = abort_marker((ProducerId(0), ProducerEpoch(0)), start, epoch, last);
    }
    let time_index = [&last.max_timestamp.0.to_be_bytes()[..], &[0; 4]].concat();
    Ok(TailSegment {
        metadata: SegmentMetadata {
            start_offset: start,
            end_offset: start.plus(open.len().max(1) as i64 - 1),
            broker: SegmentMetadata::RESTORED_BY,
            leader_epochs: vec![(epoch, start)],
            size: log.len() as u32,
            custom_metadata: None,
            txn_index_empty: open.is_empty(),
            ..last.clone()
        },
        log,
        indexes: SegmentIndexes {
            offset: Vec::new(),
            timestamp: if last.max_timestamp.0 < 0 {
                Vec::new()
            } else {
                time_index
            },
            producer_snapshot: empty_snapshot(),
            leader_epoch: epochs.text().into_bytes(),
            transaction: (!open.is_empty()).then_some(transaction_index),
        },
        aborted: open.len(),
    })
}

/// It has the timestamp of the archive's end, so that searches by time and retention are unaffected.
fn abort_marker(
    (producer_id, producer_epoch): (ProducerId, ProducerEpoch),
    base_offset: Offset,
    leader_epoch: LeaderEpoch,
    last: &SegmentMetadata,
) -> Vec<u8> {
    let marker = TxnMarker {
        producer_id,
        producer_epoch,
        coordinator_epoch: 0,
        is_commit: false,
        transaction_version: 0,
    };
    let mut batch = marker.encode(last.max_timestamp);
    let header = Header {
        base_offset,
        leader_epoch,
        ..Header::read(&batch).expect("a whole batch")
    };
    batch[..STAMP_BYTES].copy_from_slice(&header.encode_stamp());
    batch
}
