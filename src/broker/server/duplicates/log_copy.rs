//! One of several directories of a partition, read without changing it, and whether it makes another one redundant.
//!
//! Only intact batches count, so a torn tail or a corrupt batch is the same as a missing one. Missing segments are no
//! evidence of a deletion: an interrupted `mv` or `rm` leaves a log without its first ones too.

use crate::batch::Header;
use crate::io::{Disk, OpenMode};
use crate::log::{self, Epochs, FileKind, Source, Stage, Walk};
use crate::store::Remembered;
use crate::store::files::FileSource;
use crate::store::side_files::{read_epochs, read_start_file};
use crate::types::{LeaderEpoch, Offset};
use std::collections::VecDeque;
use std::fmt;
use std::io::Result;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// A partition's directory in one log directory.
pub(super) struct LogCopy {
    pub(super) path: PathBuf,
    /// The offset before which its records are known to be deleted. It precedes the first segment of a tiered log, and
    /// of one that has lost segments.
    pub(super) start: Offset,
    /// The base offset of the first segment.
    pub(super) local_start: Offset,
    pub(super) end: Offset,
    /// A segment at its end has bytes that are no intact batch.
    pub(super) is_torn: bool,
    /// The base offset and the length of each segment, in order.
    segments: Vec<(Offset, u64)>,
    /// The segment with intact batches after the last one that can be reached, which makes `end` too low.
    hidden_tail: Option<(Offset, u64)>,
    last_batch: Option<Header>,
    epochs: Epochs,
    cleaned: Offset,
}

/// How a copy relates to another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Coverage {
    /// It has each of the other's records, or has deleted it.
    Covers { shares_batches: bool },
    /// It lacks the other's record at this offset, or has another one there.
    DiffersAt(Offset),
}

impl LogCopy {
    /// Reads the end of the log at `path`, of which the checkpoints beside it say `remembered`.
    pub(super) fn read(disk: &dyn Disk, path: &Path, remembered: Remembered) -> Result<LogCopy> {
        let mut segments = Vec::new();
        for entry in disk.list(path)? {
            if let Some((base, FileKind::Log, Stage::Live)) = log::parse_file_name(&entry.name) {
                segments.push((base, open(disk, path, base)?.length()));
            }
        }
        let epochs = read_epochs(disk, path)?;
        let local_start = segments.first().map_or(Offset(0), |(base, _)| *base);
        let start = deleted_before(disk, path, &epochs, local_start)?.max(remembered.log_start);
        let (mut last_batch, mut is_torn, mut hidden_tail) = (None, false, None);
        for &(base, length) in segments.iter().rev() {
            let file = open(disk, path, base)?;
            let mut batches = Batches::new(&file, base);
            while let Some(batch) = batches.next()? {
                last_batch = Some(batch);
            }
            if batches.intact_end < length {
                is_torn = true;
                if log::has_intact_batch(&file, base, batches.intact_end)? {
                    hidden_tail.get_or_insert((base, length));
                }
            }
            if last_batch.is_some() {
                break;
            }
        }
        let last_base = segments.last().map_or(start, |(base, _)| start.max(*base));
        Ok(LogCopy {
            path: path.to_owned(),
            start,
            local_start,
            end: last_batch.map_or(last_base, |it| it.next_offset().max(last_base)),
            is_torn,
            segments,
            hidden_tail,
            last_batch,
            epochs,
            cleaned: remembered.cleaned,
        })
    }

    pub(super) fn has_records(&self) -> bool {
        self.last_batch
            .is_some_and(|it| it.last_offset() >= self.start)
    }

    /// The newest leader epoch that the log knows, with or without records.
    pub(super) fn latest_epoch(&self) -> Option<LeaderEpoch> {
        let written = self.last_batch.map(|it| it.leader_epoch);
        self.epochs.latest().max(written)
    }

    /// Reads both logs from this one's start on. A tiered log has the records before its first segment in the remote tier,
    /// but is trusted with that only if it ends later than the other.
    pub(super) fn covers(
        &self,
        disk: &dyn Disk,
        other: &LogCopy,
        is_tiered: bool,
    ) -> Result<Coverage> {
        let from = if is_tiered && self.end > other.end {
            self.local_start
        } else {
            self.start
        };
        let other_epoch = other.last_batch.map(|it| it.leader_epoch);
        let mut shares_batches = false;
        let mut own = Cursor::new(disk, self);
        let difference = other.first_rejected(disk, from, |batch| {
            Ok(match own.overlapping(batch)? {
                Some(own) if is_same(&own, batch) => {
                    shares_batches = true;
                    true
                }
                Some(own) => is_compacted_form(&own, batch) || is_compacted_form(batch, &own),
                None => {
                    batch.last_offset() < self.start.max(other.start) || self.has_compacted(batch)
                }
            })
        })?;
        let ends_too_early = self.end < other.start.max(other.local_start)
            || self
                .latest_epoch()
                .is_some_and(|epoch| Some(epoch) < other_epoch);
        let lacks_hidden_tail = other.hidden_tail.is_some_and(|(base, length)| {
            let mut segments = self.segments.iter();
            !segments.any(|own| own.0 == base && own.1 >= length)
        });
        Ok(match difference {
            Some(offset) => Coverage::DiffersAt(offset),
            None if ends_too_early || lacks_hidden_tail => {
                Coverage::DiffersAt(self.end.min(other.end))
            }
            None => Coverage::Covers { shares_batches },
        })
    }

    /// Whether this log's cleaner has passed the batch's offsets, which had the batch's leader epoch here too. A cleaned
    /// segment keeps its base offset, so the cleaner does not explain a gap before the first one.
    fn has_compacted(&self, batch: &Header) -> bool {
        let epoch = self.epochs.epoch_of(batch.last_offset());
        (self.local_start..self.cleaned.min(self.end)).contains(&batch.last_offset())
            && epoch.is_none_or(|epoch| epoch == batch.leader_epoch)
    }

    /// Returns the base offset of the first batch from `from` on that `accepts` rejects.
    fn first_rejected(
        &self,
        disk: &dyn Disk,
        from: Offset,
        mut accepts: impl FnMut(&Header) -> Result<bool>,
    ) -> Result<Option<Offset>> {
        let first = self.segments.partition_point(|(base, _)| *base <= from);
        for (base, _) in &self.segments[first.saturating_sub(1)..] {
            let file = open(disk, &self.path, *base)?;
            let mut batches = Batches::new(&file, *base);
            while let Some(batch) = batches.next()? {
                if batch.last_offset() >= from && !accepts(&batch)? {
                    return Ok(Some(batch.base_offset));
                }
            }
        }
        Ok(None)
    }
}

impl fmt::Display for LogCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (path, start) = (self.path.display(), self.start.max(self.local_start));
        let bytes: u64 = self.segments.iter().map(|(_, length)| length).sum();
        match self.last_batch.filter(|_| self.has_records()) {
            Some(last) => write!(
                f,
                "{path} (offsets {start} to {}, {bytes} bytes, last leader epoch {}",
                last.last_offset(),
                last.leader_epoch.0
            )?,
            None => write!(f, "{path} (empty at offset {}, {bytes} bytes", self.end)?,
        }
        f.write_str(match (self.hidden_tail, self.is_torn) {
            (Some(_), _) => ", more records after corrupt bytes)",
            (None, true) => ", torn tail)",
            (None, false) => ")",
        })
    }
}

/// The offset before which the log's own files show that its records were deleted.
fn deleted_before(
    disk: &dyn Disk,
    path: &Path,
    epochs: &Epochs,
    local_start: Offset,
) -> Result<Offset> {
    let first_epoch = epochs.entries().first();
    let by_epochs = first_epoch.map_or(Offset(0), |it| it.start.min(local_start));
    Ok(match read_start_file(disk, path)? {
        // The epochs are also trimmed when a log is opened without its first segments.
        Some(file) if by_epochs <= file.log_start => file.agreed,
        _ => by_epochs,
    })
}

fn open<'a>(disk: &'a dyn Disk, directory: &Path, base: Offset) -> Result<FileSource<'a>> {
    let path = directory.join(log::file_name(base, FileKind::Log));
    FileSource::new(disk, disk.open(&path, OpenMode::Read)?)
}

/// The CRC covers neither the base offset nor the leader epoch.
fn is_same(a: &Header, b: &Header) -> bool {
    (a.base_offset, a.leader_epoch, a.length, a.crc)
        == (b.base_offset, b.leader_epoch, b.length, b.crc)
}

/// Whether compaction may have made `compacted` of `original`. It removes records and sets a delete horizon.
fn is_compacted_form(compacted: &Header, original: &Header) -> bool {
    let identity = |it: &Header| {
        let offsets = (it.base_offset, it.last_offset_delta);
        (offsets, it.leader_epoch, it.producer_id, it.base_sequence)
    };
    identity(compacted) == identity(original)
        && (compacted.record_count < original.record_count
            || compacted.delete_horizon() != original.delete_horizon())
}

/// The intact batches of one segment, in the order of their offsets.
struct Batches<'a> {
    walk: Walk<'a>,
    position: u64,
    /// The position after the last intact batch.
    intact_end: u64,
    /// The base offsets that the next batch may have.
    offsets: Range<i64>,
}

impl<'a> Batches<'a> {
    fn new(file: &'a dyn Source, base: Offset) -> Batches<'a> {
        // No batch's offsets can overflow below this limit.
        let limit = i64::MAX - (1 << 32);
        Batches {
            walk: Walk::whole(file, file.length()),
            position: 0,
            intact_end: 0,
            offsets: base.0..base.0.saturating_add(1 << 31).min(limit),
        }
    }

    fn next(&mut self) -> Result<Option<Header>> {
        while let Some(header) = self.walk.header(self.position)? {
            let is_intact = self.offsets.contains(&header.base_offset.0)
                && self.walk.crc_holds(self.position, &header)?;
            self.position += header.size() as u64;
            if is_intact {
                (self.intact_end, self.offsets.start) = (self.position, header.next_offset().0);
                return Ok(Some(header));
            }
        }
        Ok(None)
    }
}

/// Moves forward through the intact batches of a log, and holds the headers of a few at a time.
struct Cursor<'a> {
    disk: &'a dyn Disk,
    log: &'a LogCopy,
    headers: VecDeque<Header>,
    /// The index of the segment to read next, and the position and the lowest offset of its next batch.
    resume_at: (usize, u64, i64),
}

impl<'a> Cursor<'a> {
    const HEADERS_MAX: usize = 1 << 15;

    fn new(disk: &'a dyn Disk, log: &'a LogCopy) -> Cursor<'a> {
        Cursor {
            disk,
            log,
            headers: VecDeque::new(),
            resume_at: (0, 0, 0),
        }
    }

    /// The first batch that has any of the offsets of `batch`, which must not precede those of an earlier call.
    fn overlapping(&mut self, batch: &Header) -> Result<Option<Header>> {
        loop {
            match self.headers.front() {
                Some(own) if own.last_offset() < batch.base_offset => {
                    self.headers.pop_front();
                }
                Some(own) => return Ok((own.base_offset <= batch.last_offset()).then_some(*own)),
                None if self.resume_at.0 == self.log.segments.len() => return Ok(None),
                None => self.read_more()?,
            }
        }
    }

    fn read_more(&mut self) -> Result<()> {
        let (segment, position, offset) = self.resume_at;
        let (base, _) = self.log.segments[segment];
        let file = open(self.disk, &self.log.path, base)?;
        let mut batches = Batches::new(&file, base);
        (batches.position, batches.offsets.start) = (position, offset.max(base.0));
        self.resume_at = (segment + 1, 0, 0);
        while let Some(header) = batches.next()? {
            self.headers.push_back(header);
            if self.headers.len() == Self::HEADERS_MAX {
                self.resume_at = (segment, batches.position, batches.offsets.start);
                break;
            }
        }
        Ok(())
    }
}
