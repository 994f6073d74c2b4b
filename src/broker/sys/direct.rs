//! Reads that bypass the page cache.

use crate::io::File;
use std::fs::OpenOptions;
use std::io::{ErrorKind, Result};
use std::os::unix::fs::{FileExt, OpenOptionsExt};

/// The alignment that every device accepts of positions, lengths and buffers.
const BLOCK_BYTES: usize = 4096;

/// pread(2) with O_DIRECT; `None` where the file system does not offer that.
pub(super) fn read_at(file: &File, position: u64, into: &mut [u8]) -> Option<Result<usize>> {
    // The flag belongs to an open file, which other readers share.
    let direct = OpenOptions::new()
        .read(true)
        .custom_flags(libc::O_DIRECT)
        .open(super::files::proc_link(file))
        .ok()?;
    let skipped = (position % BLOCK_BYTES as u64) as usize;
    let length = (skipped + into.len()).next_multiple_of(BLOCK_BYTES);
    let mut buffer = vec![0u8; length + BLOCK_BYTES];
    let start = buffer.as_ptr().align_offset(BLOCK_BYTES);
    let blocks = &mut buffer[start..start + length];
    match direct.read_at(blocks, position - skipped as u64) {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::InvalidInput | ErrorKind::Interrupted
            ) =>
        {
            None
        }
        result => Some(result.map(|read| {
            let count = read.saturating_sub(skipped).min(into.len());
            into[..count].copy_from_slice(&blocks[skipped..skipped + count]);
            count
        })),
    }
}
