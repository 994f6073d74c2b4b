//! Keeps the directory of a growing segment in the page cache.
//!
//! Nothing else reads its blocks between two rolls, so Linux evicts them. The roll would then wait for reads that queue
//! behind writeback, and the partition's producers with it.

use crate::io::File;
use crate::sys::{files, monotonic_us};
use std::fs::{self, FileTimes};
use std::io::Result;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

const INTERVAL_US: u64 = 10_000_000;
/// Bounds the cost of a directory with very many segments.
const ENTRIES_MAX: usize = 1_024;

/// When a segment's directory is next used.
#[derive(Default)]
pub(super) struct Refresh {
    due_us: AtomicU64,
}

impl Refresh {
    /// It may wait for the disk.
    pub(super) fn run_if_due(&self, segment: &File) {
        let now_us = monotonic_us();
        if now_us >= self.due_us.load(Ordering::Relaxed) {
            self.due_us.store(now_us + INTERVAL_US, Ordering::Relaxed);
            // A failure only leaves the directory cold.
            let _ = touch_directory(segment);
        }
    }
}

fn touch_directory(segment: &File) -> Result<()> {
    let mut directory = fs::read_link(files::proc_link(segment))?;
    directory.pop();
    fs::read_dir(&directory)?.take(ENTRIES_MAX).for_each(drop);
    // Only a change of the inode reads its block; stat(2) is answered from the inode cache.
    fs::File::open(directory)?.set_times(FileTimes::new().set_accessed(SystemTime::now()))
}
