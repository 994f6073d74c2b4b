//! Frees unlinked segments gradually. Retention deletes segments of many partitions at once, and dropping the pages of
//! each takes a CPU for up to a tenth of a second.
//!
//! The name goes at once, while an open descriptor keeps the pages and blocks. Nothing is deferred on a disk that is
//! short of space.

use super::{LogDir, PageCacheConfig, Spawner, release};
use crossbeam_channel::{Sender, bounded};
use std::fs;
use std::io::Result;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// Bytes that are released at once. Smaller segments are not deferred.
const STEP_BYTES: u64 = 4 << 20;
/// A pause is so many times as long as the step before it, up to a limit.
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_millis(10);
/// Bounds the descriptors. Further segments are freed by the thread that unlinks them.
const QUEUED_MAX: usize = 128;
/// A disk is short of space if fewer than one in so many of its blocks are free.
const FREE_SHARE_MIN: u64 = 10;

/// A log directory's unlinked segments, with their lengths.
pub(super) struct Queue(Sender<(fs::File, u64)>);

impl Queue {
    pub(super) fn start(config: &PageCacheConfig, threads: &Spawner) -> Result<Option<Queue>> {
        if config.writeback_bytes == 0 {
            return Ok(None);
        }
        let (sender, queue) = bounded(QUEUED_MAX);
        threads.spawn("deletion", move |stopped| {
            while let Some((file, length)) = stopped.or_next(&queue) {
                free(file, length);
            }
        })?;
        Ok(Some(Queue(sender)))
    }
}

/// unlink(2) of any file.
pub(in crate::sys) fn unlink(path: &Path) -> Result<()> {
    let log_dir = LogDir::of_segment(path);
    let queue = log_dir.as_ref().and_then(|dir| dir.deletion.as_ref());
    let deferred = queue.and_then(|queue| Some((queue, hold(path)?)));
    fs::remove_file(path)?;
    if let Some((Queue(queue), held)) = deferred {
        let _ = queue.try_send(held);
    }
    Ok(())
}

fn hold(path: &Path) -> Option<(fs::File, u64)> {
    let length = fs::symlink_metadata(path).ok()?.len();
    if length <= STEP_BYTES {
        return None;
    }
    let file = fs::File::options()
        .read(true)
        .custom_flags(libc::O_NOFOLLOW)
        .open(path)
        .ok()?;
    has_space(&file).then_some((file, length))
}

fn free(file: fs::File, length: u64) {
    for start in (0..length).step_by(STEP_BYTES as usize) {
        if !has_space(&file) {
            return;
        }
        paced(|| release(file.as_raw_fd(), start..start + STEP_BYTES));
    }
    paced(|| drop(file));
}

fn paced(step: impl FnOnce()) {
    let began = Instant::now();
    step();
    std::thread::sleep((began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
}

fn has_space(file: &fs::File) -> bool {
    nix::sys::statvfs::fstatvfs(file)
        .is_ok_and(|disk| disk.blocks_available() >= disk.blocks() / FREE_SHARE_MIN)
}
