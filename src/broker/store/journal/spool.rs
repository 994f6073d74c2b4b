//! Holds the spans that a replay meets before it can place them, and returns each stream's in order.
//!
//! They stay in memory up to a limit, and then go to a file without a name. Each points to its stream's previous span, so
//! the memory does not grow with their number. The journals stay until the replay ends, so nothing here is synced.
//!
//! ```text
//! span    the previous span's address or -1: i64, position: u32, length: u32, bytes
//! ```

use super::window::Span;
use crate::batch;
use crate::io::{Disk, File, OpenMode};
use crate::store::files;
use bytes::{Buf, BufMut};
use millstream_formats::internal::ColdSort;
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};

/// The file has this name only while it is opened.
const FILE_NAME: &str = "millstream.replay.tmp";
const HEADER_BYTES: usize = 16;
/// More spans than a segment of 2 GiB can have between the batches that bypass a journal.
const STREAM_SPANS_MAX: u32 = 1 << 18;
/// A longer span is not one that was spooled.
const SPAN_BYTES_MAX: u32 = 4 << 20;

/// The spans of one stream.
#[derive(Clone, Copy, Default)]
pub(super) struct Chain {
    last: Option<u64>,
    spans: u32,
}

impl Chain {
    pub(super) fn is_empty(self) -> bool {
        self.last.is_none()
    }
}

pub(super) struct Spool<'a> {
    disk: &'a dyn Disk,
    log_dirs: &'a [PathBuf],
    /// The bytes after those of the file.
    memory: Vec<u8>,
    memory_max: usize,
    /// With the most that it may grow to.
    file: Option<(File, u64)>,
    file_bytes: u64,
    /// Why it takes no more.
    failure: Option<Error>,
}

impl<'a> Spool<'a> {
    pub(super) fn new(disk: &'a dyn Disk, log_dirs: &'a [PathBuf], memory_max: usize) -> Spool<'a> {
        Spool {
            disk,
            log_dirs,
            memory: Vec::new(),
            memory_max,
            file: None,
            file_bytes: 0,
            failure: None,
        }
    }

    pub(super) fn push(&mut self, chain: &mut Chain, span: Span<'_>) -> Result<()> {
        if self.memory.len() >= self.memory_max && self.failure.is_none() {
            self.failure = self.write_out().err();
        }
        if let Some(error) = &self.failure {
            return Err(Error::new(
                error.kind(),
                format!("no room for a temporary file: {error}"),
            ));
        }
        if chain.spans == STREAM_SPANS_MAX {
            return Err(Error::new(
                ErrorKind::InvalidData,
                "its batches have too many gaps",
            ));
        }
        let previous = chain
            .last
            .replace(self.file_bytes + self.memory.len() as u64);
        chain.spans += 1;
        self.memory.put_u64(previous.unwrap_or(u64::MAX));
        self.memory.put_u32(span.position as u32);
        self.memory.put_u32(span.bytes.len() as u32);
        self.memory.extend_from_slice(span.bytes);
        Ok(())
    }

    /// Passes a stream's spans on in the order of their positions.
    pub(super) fn read(
        &self,
        chain: Chain,
        take: &mut dyn FnMut(Span<'_>) -> Result<()>,
    ) -> Result<()> {
        let (mut spans, mut address) = (Vec::new(), chain.last.unwrap_or_default());
        let mut buffer = Vec::new();
        for _ in 0..chain.spans {
            let mut header = self.bytes(address, HEADER_BYTES as u32, &mut buffer)?;
            let previous = header.get_u64();
            spans.push((
                header.get_u32(),
                header.get_u32(),
                address + HEADER_BYTES as u64,
            ));
            address = previous;
        }
        spans.cold_sort();
        for (position, length, address) in spans {
            let bytes = self.bytes(address, length, &mut buffer)?;
            // A failed writeback goes unnoticed without a sync.
            if address < self.file_bytes && intact_bytes(bytes) < bytes.len() {
                return Err(corrupt());
            }
            take(Span {
                position: position.into(),
                bytes,
            })?;
        }
        Ok(())
    }

    fn bytes<'b>(&'b self, address: u64, length: u32, buffer: &'b mut Vec<u8>) -> Result<&'b [u8]> {
        let bytes = match &self.file {
            Some((file, _)) if address < self.file_bytes => {
                buffer.resize(length.min(SPAN_BYTES_MAX) as usize, 0);
                files::read_into(self.disk, file, address, buffer)?
            }
            _ => self
                .memory
                .get((address - self.file_bytes) as usize..)
                .unwrap_or_default(),
        };
        bytes.get(..length as usize).ok_or_else(corrupt)
    }

    fn write_out(&mut self) -> Result<()> {
        let (file, bytes_max) = match &self.file {
            Some(open) => open,
            None => {
                let free = |log_dir: &Path| self.disk.space(log_dir).map_or(0, |it| it.usable);
                let log_dir = self.log_dirs.iter().max_by_key(|it| free(it));
                let log_dir = log_dir.expect("a journal is in a log directory");
                // The segments need room for the same bytes.
                self.file
                    .insert((create(self.disk, log_dir)?, free(log_dir) / 2))
            }
        };
        if self.file_bytes + self.memory.len() as u64 > *bytes_max {
            return Err(ErrorKind::StorageFull.into());
        }
        files::write_all_at(self.disk, file, self.file_bytes, &self.memory)?;
        self.file_bytes += self.memory.len() as u64;
        self.memory.clear();
        Ok(())
    }
}

/// Creates a file without a name. A crash, or a job of another shard, may have left the temporary one.
pub(super) fn create(disk: &dyn Disk, log_dir: &Path) -> Result<File> {
    let path = log_dir.join(FILE_NAME);
    files::unlink_if_there(disk, &path)?;
    let file = disk.open(&path, OpenMode::CreateNew)?;
    files::unlink_if_there(disk, &path)?;
    Ok(file)
}

/// The length of the batches at the start that are whole and have a valid CRC.
pub(super) fn intact_bytes(bytes: &[u8]) -> usize {
    let intact = batch::scan(bytes).take_while(|(at, it)| it.crc_holds(&bytes[*at..][..it.size()]));
    intact.map(|(_, header)| header.size()).sum()
}

fn corrupt() -> Error {
    Error::new(ErrorKind::InvalidData, "a temporary file is corrupt")
}
