//! Compares journaled batches with the same position of their segment, and writes them there.

use super::catalog::Stream;
use super::window::Span;
use crate::batch::{HEADER_BYTES, Header};
use crate::io::{Disk, File, FileRange, OpenMode};
use crate::log::{self, FileKind, Stage};
use crate::store::files;
use crate::types::Offset;
use std::io::{ErrorKind, Result};
use std::path::Path;

/// Where a batch has its CRC.
const CRC_FIELD: std::ops::Range<usize> = 17..21;

/// A stream's segment in the log that its batches belong to.
#[derive(Default)]
pub(super) struct Target {
    /// `None` before the first span, and after [`Target::close`].
    file: Option<File>,
    /// As the crash left it. Retention may go by this time.
    modified_ms: Option<i64>,
    may_change: bool,
    /// The bytes written to it, whether it had them or not, and how many of those it lacked.
    pub(super) written: u64,
    pub(super) restored: u64,
}

impl Target {
    /// Writes what fits, without a sync, and returns the batches that the segment still lacks.
    pub(super) fn write<'a>(
        &mut self,
        disk: &dyn Disk,
        stream: &Stream,
        log: &Path,
        span: Span<'a>,
    ) -> Result<Span<'a>> {
        let Some(file) = self.open(disk, stream, log)? else {
            return Ok(span);
        };
        let length = disk.info(&file)?.length;
        let stored = read(
            disk,
            &file,
            span.position,
            length
                .saturating_sub(span.position)
                .min(span.bytes.len() as u64),
        )?;
        let missing = span.missing_in(&stored);
        let mut fits = self.may_change && span.position <= length;
        if fits && !missing.is_empty() && is_contradicted(disk, &file, span, &stored)? {
            (fits, self.may_change) = (false, false);
        }
        let rest = if fits {
            span.after(span.bytes.len())
        } else {
            missing
        };
        // After a failed sync the page cache shows what the disk lacks.
        let start = if stream.is_durable() { span } else { missing };
        let due = &start.bytes[..start.bytes.len() - rest.bytes.len()];
        files::write_all_at(disk, &file, start.position, due)?;
        self.written += due.len() as u64;
        self.restored += (missing.bytes.len() - rest.bytes.len()) as u64;
        Ok(rest)
    }

    fn open(&mut self, disk: &dyn Disk, stream: &Stream, log: &Path) -> Result<Option<File>> {
        if self.file.is_none() {
            let file = match disk.open(&stream.segment_path(log), OpenMode::Write) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                opened => opened?,
            };
            if self.modified_ms.is_none() {
                // Only a durable stream outlives its segment's roll.
                self.may_change = stream.is_in_place
                    && (stream.is_durable() || last_segment(disk, log)? == Some(stream.segment));
                self.modified_ms = Some(disk.info(&file)?.modified_ms);
            }
            self.file = Some(file);
        }
        Ok(self.file.clone())
    }

    /// Gives up the file descriptor, which the next span takes again.
    pub(super) fn close(&mut self, disk: &dyn Disk, stream: &Stream) {
        if let (Some(file), Some(modified_ms), true) =
            (self.file.take(), self.modified_ms, stream.is_durable())
        {
            // Only the file's owner can set it.
            let _ = disk.set_modified(&file, modified_ms);
        }
    }
}

/// Whether the file has another intact batch where it differs from the span. Zeros and damage may be overwritten.
fn is_contradicted(disk: &dyn Disk, file: &File, span: Span<'_>, stored: &[u8]) -> Result<bool> {
    let mut pairs = stored.iter().zip(span.bytes);
    let Some(index) = pairs.position(|(stored, own)| stored != own && *stored != 0) else {
        return Ok(false);
    };
    let (own, length) = (span.batches_from(index), disk.info(file)?.length);
    // The CRC does not cover the offset and the leader epoch, which may be what is damaged.
    let same_place = &stored[(own.position - span.position) as usize..];
    if same_place.get(CRC_FIELD) == own.bytes.get(CRC_FIELD) {
        return Ok(false);
    }
    let source = files::FileSource::new(disk, file.clone())?;
    let (mut walk, mut position) = (log::Walk::headers(&source, length), 0);
    while let Some(header) = walk.header(position)? {
        if span.position + (index as u64) < position + header.size() as u64 {
            return walk.crc_holds(position, &header);
        }
        position += header.size() as u64;
    }
    Ok(false)
}

/// The batches that the segment of that name does not have in their place. One that cannot be read has none.
pub(super) fn missing_in<'a>(disk: &dyn Disk, segment: &Path, span: Span<'a>) -> Span<'a> {
    let Ok(file) = disk.open(segment, OpenMode::Read) else {
        return span;
    };
    let stored = |bytes: usize| read(disk, &file, span.position, bytes as u64).unwrap_or_default();
    // Most of the logs that are searched for an earlier release's batches differ at once.
    match Header::find(&stored(HEADER_BYTES)) == span.first() {
        true => span.missing_in(&stored(span.bytes.len())),
        false => span,
    }
}

pub(super) fn read(disk: &dyn Disk, file: &File, position: u64, length: u64) -> Result<Vec<u8>> {
    let file = file.clone();
    files::read_range(
        disk,
        &FileRange {
            file,
            position,
            length,
        },
    )
}

pub(super) fn last_segment(disk: &dyn Disk, partition: &Path) -> Result<Option<Offset>> {
    let names = disk.list(partition)?.into_iter();
    let bases = names.filter_map(|it| match log::parse_file_name(&it.name)? {
        (base, FileKind::Log, Stage::Live) => Some(base),
        _ => None,
    });
    Ok(bases.max())
}
