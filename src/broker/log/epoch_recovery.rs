//! The leader epochs of a log that is opened. `leader-epoch-checkpoint` is written without a sync, so after a power
//! failure it may be older than batches that are durable. A replica with wrong epochs cannot find where its log
//! diverges from its leader's.
//!
//! An epoch has one leader, and so one history before it: an undamaged checkpoint that is right about a batch is right
//! about all earlier ones, unless it has forgotten them. That happens when records were deleted and a crash has brought
//! them back. `epoch_check` finds damage.

use super::damage::Found;
use super::epoch_check::check_epochs;
use super::epochs::Epochs;
use super::index::{OFFSET_ENTRY_BYTES, OffsetIndex};
use super::machine::Log;
use super::names::FileKind;
use super::recovery::{LoadError, Loaded, SegmentFiles, failed, last_entry};
use super::scan::{Walk, first_header};
use crate::batch::Header;
use crate::mutation::bug::Bug;
use crate::types::Offset;

impl Log {
    /// If the batch that is staged next follows a gap and has a new epoch, that begins before the gap. Otherwise a replica
    /// that still has records of the older epoch there would not see that it diverges.
    pub(crate) fn begin_epoch_before_gap(&mut self, header: &Header) {
        let start = self.next_offset();
        if header.base_offset > start {
            self.epochs.expect(header.leader_epoch, start);
        }
    }

    /// Replaces epochs that the remote tier or a repair has refuted.
    pub(crate) fn correct_epochs(&mut self, epochs: Epochs) {
        self.epochs = epochs;
    }
}

impl Loaded {
    /// Takes the checkpoint's epochs back if a single batch has overruled those of remote-only records. No CRC covers a
    /// batch's epoch, and no local file would have the overruled ones any more. The batch stays disputed, so the remote
    /// segments can still decide for it.
    pub(crate) fn keep_remote_epochs<'a>(
        &mut self,
        checkpoint: Option<&str>,
        segments: impl Iterator<Item = SegmentFiles<'a>>,
    ) -> Result<(), LoadError> {
        let log = &mut self.log;
        let has_remote = log.log_start() < log.local_log_start();
        let Some(last_remote) = log.overruled_epoch.filter(|_| has_remote) else {
            return Ok(());
        };
        let Some(mut epochs) = checkpoint.and_then(Epochs::parse) else {
            return Ok(());
        };
        let (local, mut earlier) = (log.local_log_start()..log.log_end(), Vec::new());
        epochs.give_up_from(local.end);
        for files in segments.filter(|it| it.base < local.end) {
            each_header(&files, 0, |header| {
                let (epoch, last) = (header.leader_epoch, header.last_offset());
                if epoch.0 < 0 || !local.contains(&last) {
                    return;
                }
                if epoch >= last_remote {
                    epochs.seen(epoch, header.base_offset, last);
                } else if earlier.len() < 2 {
                    earlier.push(header);
                }
            })?;
            if earlier.len() > 1 {
                break;
            }
        }
        let [batch] = earlier[..] else {
            return Ok(());
        };
        if let Some(empty) = (log.epochs.entries().last()).filter(|it| it.start == local.end)
            && Some(empty.epoch) > epochs.latest()
        {
            epochs.assign(empty.epoch, empty.start);
        }
        epochs.cut_before(log.log_start());
        self.epochs = Some(epochs.text()).filter(|text| Some(text.as_str()) != checkpoint);
        self.found.retain(|it| !matches!(it, Found::Epochs));
        log.epochs = epochs;
        log.disputed_batch = Some(Box::new(batch));
        (log.doubted_batch).get_or_insert(batch.base_offset..batch.next_offset());
        Ok(())
    }
}

/// The batches do not refute the checkpoint.
pub(super) struct Agreement {
    /// See [`check_epochs`].
    pub(super) disputed_batch: Option<Header>,
}

/// Whether the epochs are those of the batches in these segments.
pub(super) fn agree(
    epochs: &Epochs,
    segments: &[SegmentFiles<'_>],
    log_start: Offset,
) -> Result<Option<Agreement>, LoadError> {
    if !is_current(epochs, segments, log_start)? {
        return Ok(None);
    }
    let checked = match Bug::EpochsNotChecked.is_planted() {
        true => Ok(None),
        false => check_epochs(epochs, segments, log_start)?,
    };
    Ok(checked
        .ok()
        .map(|disputed_batch| Agreement { disputed_batch }))
}

/// Whether the epochs are right about the last batch of these segments, and reach back to the log's start.
fn is_current(
    epochs: &Epochs,
    segments: &[SegmentFiles<'_>],
    log_start: Offset,
) -> Result<bool, LoadError> {
    let Some(files) = segments.iter().rfind(|it| it.log.length() > 0) else {
        return Ok(true);
    };
    // Old formats have no epochs, and those of deleted records are forgotten.
    let last = last_header(files)?;
    let last = last.filter(|it| it.leader_epoch.0 >= 0 && it.last_offset() >= log_start);
    let Some(last) = last else {
        return Ok(true);
    };
    if epochs.epoch_of(last.last_offset()) != Some(last.leader_epoch) {
        return Ok(false);
    }
    if epochs.epoch_of(log_start).is_some() {
        return Ok(true);
    }
    // Compaction leaves a gap before the first batch.
    let first = first_live_header(segments, log_start)?.filter(|it| it.leader_epoch.0 >= 0);
    Ok(first.is_none_or(|it| epochs.epoch_of(it.base_offset.max(log_start)).is_some()))
}

/// The first batch that has records at or above the log start offset. If damage may hide it, its segment's first batch.
fn first_live_header(
    segments: &[SegmentFiles<'_>],
    log_start: Offset,
) -> Result<Option<Header>, LoadError> {
    let begun = segments.partition_point(|files| files.base <= log_start);
    for files in &segments[begun.saturating_sub(1)..] {
        let mut walk = Walk::headers(files.log, files.log.length());
        let error = failed(files.base, FileKind::Log);
        let mut position = 0;
        while let Some(header) = walk.header(position).map_err(&error)? {
            if header.last_offset() >= log_start {
                return Ok(Some(header));
            }
            position += header.size() as u64;
        }
        if position < files.log.length() {
            return first_of(files);
        }
    }
    Ok(None)
}

/// The epochs as the batches of these segments have them. Where the next segment begins in the same epoch, only the
/// first header is read.
pub(super) fn rebuild(segments: &[SegmentFiles<'_>]) -> Result<Epochs, LoadError> {
    let firsts: Vec<Option<Header>> = segments.iter().map(first_of).collect::<Result<_, _>>()?;
    let mut epochs = Epochs::default();
    let mut enter = |header: Header| {
        epochs.seen(
            header.leader_epoch,
            header.base_offset,
            header.last_offset(),
        );
    };
    for (at, files) in segments.iter().enumerate() {
        match firsts[at..] {
            [Some(first), Some(next), ..] if first.leader_epoch == next.leader_epoch => {
                enter(first)
            }
            _ => {
                each_header(files, 0, &mut enter)?;
            }
        }
    }
    Ok(epochs)
}

fn first_of(files: &SegmentFiles<'_>) -> Result<Option<Header>, LoadError> {
    first_header(files.log).map_err(failed(files.base, FileKind::Log))
}

/// Looks from the last index entry on, and from the beginning if that does not lead to the file's end.
fn last_header(files: &SegmentFiles<'_>) -> Result<Option<Header>, LoadError> {
    let entry = files.index.map(|it| last_entry(it, OFFSET_ENTRY_BYTES));
    let entry = entry
        .transpose()
        .map_err(failed(files.base, FileKind::Index))?;
    let indexed = entry.and_then(|bytes| OffsetIndex::new(files.base, &bytes).last());
    let mut last = None;
    for from in indexed.map(|it| it.position).into_iter().chain([0]) {
        let end = each_header(files, from, |header| last = Some(header))?;
        if end > from && end == files.log.length() {
            break;
        }
    }
    Ok(last)
}

/// Visits the whole batches from `position` on. Returns the position behind them.
fn each_header(
    files: &SegmentFiles<'_>,
    mut position: u64,
    mut visit: impl FnMut(Header),
) -> Result<u64, LoadError> {
    let mut walk = Walk::headers(files.log, files.log.length());
    let error = failed(files.base, FileKind::Log);
    while let Some(header) = walk.header(position).map_err(&error)? {
        position += header.size() as u64;
        visit(header);
    }
    Ok(position)
}
