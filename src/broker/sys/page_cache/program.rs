//! Keeps the program's own pages in memory once the broker is busy.
//!
//! Linux evicts code that has not run for a while like any other cached page. A shard that then runs it, for a roll or a
//! checkpoint, waits for the disk.

use std::fs::read_to_string;
use std::io::{Error, Result};
use std::ops::Range;
use std::ptr;
use std::sync::atomic::{AtomicU64, Ordering};

/// A broker that has cached fewer bytes of records is not worth the memory.
const BUSY_BYTES: u64 = 1 << 30;
/// The program is locked only if it takes at most one in so many bytes of the cache.
const CAPACITY_SHARE: u64 = 16;

#[derive(Default)]
pub(super) struct ProgramLock {
    cached_bytes: AtomicU64,
}

impl ProgramLock {
    /// Counts newly cached records. One call reads and locks the program and its libraries, and may wait for the disk.
    pub(super) fn count(&self, bytes: u64, capacity_bytes: u64) {
        if !self.becomes_busy(bytes) {
            return;
        }
        let mappings = mapped_files(&read_to_string("/proc/self/maps").unwrap_or_default());
        let total_bytes: u64 = mappings.iter().map(|range| range.len() as u64).sum();
        if total_bytes > capacity_bytes / CAPACITY_SHARE {
            return;
        }
        let mib = total_bytes.div_ceil(1 << 20);
        match mappings.into_iter().try_for_each(lock) {
            Ok(()) => debug!("locked {mib} MiB of code in memory"),
            Err(error) => info!(
                "failed to lock {mib} MiB of code in memory, so a shard may have to read it from the disk: \
                 {error}; raise `ulimit -l` or LimitMEMLOCK"
            ),
        }
    }

    fn becomes_busy(&self, bytes: u64) -> bool {
        let before = self.cached_bytes.fetch_add(bytes, Ordering::Relaxed);
        before < BUSY_BYTES && before + bytes >= BUSY_BYTES
    }
}

/// The addresses of the readable, private mappings of files in the text of `/proc/self/maps`.
fn mapped_files(maps: &str) -> Vec<Range<usize>> {
    let parse = |line: &str| {
        let mut fields = line.split_whitespace();
        let (start, end) = fields.next()?.split_once('-')?;
        let (permissions, path) = (fields.next()?, fields.nth(3)?);
        let address = |text| usize::from_str_radix(text, 16).ok();
        (permissions.starts_with('r') && permissions.ends_with('p') && path.starts_with('/'))
            .then_some(address(start)?..address(end)?)
    };
    maps.lines().filter_map(parse).collect()
}

fn lock(range: Range<usize>) -> Result<()> {
    // SAFETY: mlock(2) changes no memory, and fails for addresses that are not mapped.
    match unsafe { libc::mlock(ptr::without_provenance(range.start), range.len()) } {
        0 => Ok(()),
        _ => Err(Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_private_mappings_of_files_count_as_the_program() {
        let maps = "1000-3000 r-xp 00000000 fe:00 7   /usr/bin/my program\n\
                    3000-4000 ---p 00002000 fe:00 7   /usr/bin/my program\n\
                    4000-5000 rw-p 00000000 00:00 0   [heap]\n\
                    5000-6000 rw-p 00000000 00:00 0\n\
                    6000-7000 rw-s 00000000 00:01 9   /dev/zero (deleted)\n\
                    7000-8000 r--p 00000000 fe:00 8   /usr/lib/libc.so.6\n";
        assert_eq!(mapped_files(maps), [0x1000..0x3000, 0x7000..0x8000]);
    }

    #[test]
    fn the_program_is_locked_once() {
        let lock = ProgramLock::default();
        let calls = [BUSY_BYTES - 1, 1, 0, BUSY_BYTES].map(|bytes| lock.becomes_busy(bytes));
        assert_eq!(calls, [false, true, false, false]);
    }

    #[test]
    fn locked_code_cannot_be_paged_out() {
        let address = (mapped_files as *const ()).addr();
        let mappings = mapped_files(&read_to_string("/proc/self/maps").unwrap());
        assert!(mappings.iter().any(|range| range.contains(&address)));
        let size = crate::sys::kernel::page_bytes() as usize;
        let start = address / size * size;
        lock(start..start + size).unwrap();
        // SAFETY: the advice changes no memory.
        let result =
            unsafe { libc::madvise(ptr::without_provenance_mut(start), size, libc::MADV_PAGEOUT) };
        assert_eq!(result, -1);
    }
}
