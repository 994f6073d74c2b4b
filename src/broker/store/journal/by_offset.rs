//! Looks for batches in a log by their offsets, and appends those that continue it.
//!
//! This serves a log that may have changed since the batches were journaled, or that has other segments. No batch of the
//! log is overwritten, and leader epochs never go back.

use super::by_position::read;
use super::window::Span;
use crate::batch::{self, CRC_START, Header, LEADER_EPOCH, STAMP_BYTES};
use crate::io::{Disk, File, OpenMode};
use crate::log::{self, FileKind, Stage, Walk};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::files::{self, FileSource};
use crate::types::{LeaderEpoch, Offset};
use std::io::Result;
use std::path::{Path, PathBuf};

/// A segment's indexes have 31 bits for a position and for an offset.
const RELATIVE_MAX: i64 = i32::MAX as i64;
pub(super) const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// What a log has at the offsets of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Place {
    /// The same records.
    Stored,
    /// Nothing, and the batch continues the log.
    Free,
    /// The log has reached a later leader epoch by that offset.
    Superseded,
    /// Other records.
    Taken,
    /// The log begins after it.
    BeforeStart,
    /// Nothing, and the batch does not continue the log.
    Gap,
}

/// Takes a batch with its place.
pub(super) type TakePlaced<'a> = dyn FnMut(Place, &Header, &[u8]) -> Result<()> + 'a;

/// A position between two batches of a segment.
struct Cursor {
    segment: Offset,
    /// `None` if the segment does not exist yet.
    file: Option<File>,
    position: u64,
    /// The offset after the previous batch, and that batch's leader epoch.
    next: Offset,
    epoch: LeaderEpoch,
}

impl Cursor {
    fn new(segment: Offset, file: Option<File>, epoch: LeaderEpoch) -> Cursor {
        Cursor {
            segment,
            file,
            position: 0,
            next: segment,
            epoch,
        }
    }

    fn pass(&mut self, header: &Header) {
        self.position += header.size() as u64;
        (self.next, self.epoch) = (header.next_offset(), header.leader_epoch);
    }
}

/// A log that no broker has open, or that is only read. Ascending offsets take one walk over its batch headers.
pub(super) struct StoredLog<'a> {
    disk: &'a dyn Disk,
    directory: &'a Path,
    segments: SortedSet<Offset>,
    snapshots: SortedSet<Offset>,
    cursor: Option<Cursor>,
    /// The segments that have batches which were looked for. They need a sync before another copy is removed.
    pub(super) relied_on: SortedSet<PathBuf>,
    pub(super) appended_bytes: u64,
    /// The length of each segment before the first append to it.
    lengths: SortedMap<PathBuf, u64>,
}

impl<'a> StoredLog<'a> {
    pub(super) fn open(disk: &'a dyn Disk, directory: &'a Path) -> Result<StoredLog<'a>> {
        let (mut segments, mut snapshots) = (SortedSet::new(), SortedSet::new());
        for entry in disk.list(directory)? {
            match log::parse_file_name(&entry.name) {
                Some((base, FileKind::Log, Stage::Live)) => segments.insert(base),
                Some((base, FileKind::Snapshot, Stage::Live)) => snapshots.insert(base),
                _ => continue,
            };
        }
        Ok(StoredLog {
            disk,
            directory,
            segments,
            snapshots,
            cursor: None,
            relied_on: SortedSet::new(),
            appended_bytes: 0,
            lengths: SortedMap::new(),
        })
    }

    /// Passes each batch on with its place. While `may_append`, those that continue the log are appended, without a sync,
    /// and count as stored. That ends where the log has other records. `origin` is the segment of the span's position.
    pub(super) fn compare(
        &mut self,
        mut span: Span<'_>,
        origin: Option<Offset>,
        may_append: &mut bool,
        take: &mut TakePlaced<'_>,
    ) -> Result<()> {
        while let Some(first) = span.first() {
            let (mut place, length) = self.locate(span, &first, origin)?;
            let run = &span.bytes[..length];
            *may_append &= !matches!(place, Place::Taken | Place::Superseded);
            if place == Place::Free && *may_append {
                self.append(run)?;
                place = Place::Stored;
            }
            for (at, header) in batch::scan(run) {
                take(place, &header, &run[at..][..header.size()])?;
                if let (Place::Stored, Some(cursor)) = (place, &mut self.cursor) {
                    cursor.pass(&header);
                }
            }
            if let (Place::Stored, Some(cursor)) = (place, &self.cursor) {
                self.relied_on.insert(self.path(cursor.segment));
            }
            span = span.after(length);
        }
        Ok(())
    }

    /// Removes what was appended. After a failed sync, the page cache would show batches that the disk lacks.
    pub(super) fn undo_appends(&self) -> Result<()> {
        for (segment, length) in &self.lengths {
            self.disk
                .truncate(&self.disk.open(segment, OpenMode::Write)?, *length)?;
        }
        Ok(())
    }

    fn path(&self, segment: Offset) -> PathBuf {
        self.directory.join(log::file_name(segment, FileKind::Log))
    }

    /// The place of a span's first batch, and the length of the batches that share it.
    fn locate(
        &mut self,
        mut span: Span<'_>,
        first: &Header,
        origin: Option<Offset>,
    ) -> Result<(Place, usize)> {
        let begins_segment = origin == Some(first.base_offset) && span.position == 0;
        let found = match self
            .segments
            .range(..=first.base_offset)
            .next_back()
            .copied()
        {
            Some(segment) => self.seek(segment, first.base_offset)?,
            None if self.segments.is_empty() && begins_segment => {
                self.cursor = Some(Cursor::new(first.base_offset, None, LeaderEpoch::UNKNOWN));
                None
            }
            None if self.segments.is_empty() => return Ok((Place::Gap, first.size())),
            None => return Ok((Place::BeforeStart, first.size())),
        };
        let cursor = self.cursor.as_mut().expect("it was positioned");
        if begins_segment
            && found.is_none()
            && cursor.next == first.base_offset
            && cursor.position > 0
        {
            // The segment's file is lost.
            *cursor = Cursor::new(first.base_offset, None, cursor.epoch);
        }
        let cursor = self.cursor.as_ref().expect("it was positioned");
        let covering = found.filter(|it| it.base_offset <= first.base_offset);
        let is_next = cursor.next == first.base_offset
            || (origin, span.position) == (Some(cursor.segment), cursor.position);
        // A batch that differs is seen without reading the rest of the span.
        if covering.is_some_and(|it| it.crc != first.crc) {
            span.bytes = &span.bytes[..first.size()];
        }
        let stored = match &cursor.file {
            Some(file) if covering.is_some() || is_next => {
                read(self.disk, file, cursor.position, span.bytes.len() as u64)?
            }
            _ => Vec::new(),
        };
        let same = run_length(span, &mut |at, header| {
            // A producer's retry may have put the same batch there under a later leader.
            let (own, stored) = (
                &span.bytes[at..][..header.size()],
                stored.get(at..at + header.size()),
            );
            stored.is_some_and(|it| {
                it[STAMP_BYTES..] == own[STAMP_BYTES..] && it[..LEADER_EPOCH] == own[..LEADER_EPOCH]
            })
        });
        if same > 0 {
            return Ok((Place::Stored, same));
        }
        let limit = self
            .segments
            .range(cursor.segment.plus(1)..)
            .next()
            .copied();
        // A roll ends with the producer snapshot after the segment, and only then may compaction change it.
        let is_open = limit.is_none_or(|it| !self.snapshots.contains(&it));
        let (mut next, mut epoch) = (cursor.next, cursor.epoch);
        let free = run_length(span, &mut |at, header| {
            let end = at + header.size();
            // A follower of a compacted log appends batches with gaps between them.
            let follows =
                header.base_offset == next || origin.is_some() && header.base_offset > next;
            let fits = is_open
                && is_next
                && follows
                && header.leader_epoch >= epoch
                && limit.is_none_or(|it| header.next_offset() <= it)
                && header.last_offset() <= cursor.segment.plus(RELATIVE_MAX)
                && cursor.position + end as u64 <= RELATIVE_MAX as u64
                && is_vacant(
                    &stored[at.min(stored.len())..end.min(stored.len())],
                    &span.bytes[at..end],
                );
            (next, epoch) = (header.next_offset(), header.leader_epoch);
            fits
        });
        if free > 0 {
            return Ok((Place::Free, free));
        }
        let place = match covering {
            _ if covering.map_or(cursor.epoch, |it| it.leader_epoch) > first.leader_epoch => {
                Place::Superseded
            }
            Some(_) => Place::Taken,
            None => Place::Gap,
        };
        Ok((place, first.size()))
    }

    /// Moves the cursor before the first batch of the segment that ends after the offset, and returns that batch.
    fn seek(&mut self, segment: Offset, offset: Offset) -> Result<Option<Header>> {
        let is_usable =
            |it: &Cursor| it.segment == segment && it.next <= offset && it.file.is_some();
        let mut cursor = match self.cursor.take().filter(is_usable) {
            Some(cursor) => cursor,
            None => {
                let file = self.disk.open(&self.path(segment), OpenMode::Read)?;
                Cursor::new(segment, Some(file), LeaderEpoch::UNKNOWN)
            }
        };
        let source = FileSource::new(self.disk, cursor.file.clone().expect("the segment exists"))?;
        let mut walk = Walk::in_chunks(&source, log::Source::length(&source), 4096);
        let found = loop {
            // No CRC covers the base offset, of which a power failure may leave zeros.
            let in_order = |it: Header| Header {
                base_offset: it.base_offset.max(cursor.next),
                ..it
            };
            match walk.header(cursor.position)?.map(in_order) {
                Some(header) if header.next_offset() <= offset => cursor.pass(&header),
                found => break found,
            }
        };
        self.cursor = Some(cursor);
        Ok(found)
    }

    fn append(&mut self, batches: &[u8]) -> Result<()> {
        if self.appended_bytes == 0 {
            require_recovery(
                self.disk,
                self.directory.parent().expect("it is in a log directory"),
            )?;
        }
        let mut cursor = self.cursor.take().expect("it was positioned");
        let file = self
            .disk
            .open(&self.path(cursor.segment), OpenMode::Create)?;
        self.segments.insert(cursor.segment);
        let length = self.disk.info(&file)?.length;
        self.lengths
            .entry(self.path(cursor.segment))
            .or_insert(length);
        files::write_all_at(self.disk, &file, cursor.position, batches)?;
        self.appended_bytes += batches.len() as u64;
        cursor.file = Some(file);
        self.cursor = Some(cursor);
        Ok(())
    }
}

/// Has the next start check the logs of this directory, which are about to grow after a clean shutdown.
pub(super) fn require_recovery(disk: &dyn Disk, log_dir: &Path) -> Result<()> {
    let marker = log_dir.join(CLEAN_SHUTDOWN);
    if files::read_if_there(disk, &marker)?.is_some() {
        disk.unlink(&marker)?;
        disk.sync_directory(log_dir)?;
    }
    Ok(())
}

/// The length of the batches at the start of a span that pass the test.
fn run_length(span: Span<'_>, test: &mut dyn FnMut(usize, &Header) -> bool) -> usize {
    let passing = batch::scan(span.bytes).take_while(|(at, header)| test(*at, header));
    passing.map(|(_, header)| header.size()).sum()
}

/// Whether a file has only a damaged copy of the batch, or what a power failure leaves of it.
fn is_vacant(stored: &[u8], batch: &[u8]) -> bool {
    stored.get(..CRC_START) == batch.get(..CRC_START)
        || stored
            .iter()
            .zip(batch)
            .all(|(stored, own)| stored == own || *stored == 0)
}
