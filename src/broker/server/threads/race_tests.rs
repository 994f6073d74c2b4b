//! Tasks of different shards run at the same time. These tests interleave them on the real file system.

use crate::io::{Disk, Entry, File, FileInfo, OpenMode, Space};
use crate::store::quarantine::{OutdatedLog, Sweep};
use crate::sys::Files;
use crate::types::Timestamp;
use std::fs;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

const SEGMENTS: [&str; 2] = ["00000000000000000000.log", "00000000000000000001.log"];

/// Calls a hook with the index of each operation first. The operation fails if the hook does.
struct HookedDisk<F> {
    operations: AtomicUsize,
    hook: F,
}

fn hooked(hook: impl Fn(usize) -> Result<()> + Send + Sync) -> impl Disk {
    let operations = AtomicUsize::new(0);
    HookedDisk { operations, hook }
}

macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $type),*) -> Result<$result> {
            (self.hook)(self.operations.fetch_add(1, Ordering::Relaxed))?;
            Files.$name($($argument),*)
        }
    )*};
}

impl<F: Fn(usize) -> Result<()> + Send + Sync> Disk for HookedDisk<F> {
    forward! {
        open(path: &Path, mode: OpenMode) -> File;
        read_at(file: &File, position: u64, into: &mut [u8]) -> usize;
        write_at(file: &File, position: u64, bytes: &[u8]) -> usize;
        info(file: &File) -> FileInfo;
        truncate(file: &File, length: u64) -> ();
        allocate(file: &File, length: u64) -> ();
        set_modified(file: &File, modified_ms: i64) -> ();
        sync(file: &File) -> ();
        sync_directory(path: &Path) -> ();
        rename(from: &Path, to: &Path) -> ();
        unlink(path: &Path) -> ();
        create_directory(path: &Path) -> ();
        remove_directory(path: &Path) -> ();
        list(path: &Path) -> Vec<Entry>;
        lock(path: &Path) -> File;
        space(path: &Path) -> Space;
    }
}

/// A log directory with an incomplete copy of a partition and, in quarantine, its outdated log.
struct LogDir {
    path: PathBuf,
    partition: PathBuf,
    outdated: OutdatedLog,
}

impl LogDir {
    fn new() -> LogDir {
        let path = std::env::temp_dir().join(format!("millstream-races-{}", std::process::id()));
        let (partition, entry) = (path.join("t-0"), path.join("t-0.1000-outdated-stray"));
        for (directory, content) in [(&partition, "copy"), (&entry, "outdated")] {
            fs::create_dir_all(directory).unwrap();
            for name in SEGMENTS {
                fs::write(directory.join(name), content).unwrap();
            }
        }
        fs::write(entry.join("millstream.outdated"), "2 2 0 3\n").unwrap();
        let outdated = OutdatedLog::read(&Files, entry, Timestamp(1000)).unwrap();
        LogDir {
            path,
            partition,
            outdated,
        }
    }

    /// Evicts the outdated log, but stops after that many operations. Returns whether they were enough.
    fn evict(&self, operations: usize) -> bool {
        let is_complete = AtomicBool::new(true);
        let mut sweep = Sweep {
            log_dirs: vec![self.path.clone()],
            expired_before: Some(Timestamp(2000)),
            ..Sweep::default()
        };
        sweep.run(&hooked(|index| {
            if index < operations {
                return Ok(());
            }
            is_complete.store(false, Ordering::Relaxed);
            Err(Error::other("the sweep was interrupted"))
        }));
        is_complete.into_inner()
    }
}

impl Drop for LogDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

#[test]
fn an_eviction_during_a_restore_leaves_the_partition_with_a_whole_log() {
    let mut outcomes = [0, 0];
    'moments: for moment in 0.. {
        for operations in 0.. {
            let log_dir = LogDir::new();
            let (has_begun, is_complete) = (AtomicBool::new(false), AtomicBool::new(false));
            let disk = hooked(|index| {
                if index == moment {
                    has_begun.store(true, Ordering::Relaxed);
                    is_complete.store(log_dir.evict(operations), Ordering::Relaxed);
                }
                Ok(())
            });
            let context = format!("{operations} operations before operation {moment}");
            let is_restored = log_dir
                .outdated
                .restore(&disk, &log_dir.partition, Timestamp(3000))
                .expect(&context);
            let expected = if is_restored { "outdated" } else { "copy" };
            for name in SEGMENTS {
                let content = fs::read_to_string(log_dir.partition.join(name));
                assert_eq!(content.expect(&context), expected, "{context}");
            }
            outcomes[usize::from(is_restored)] += 1;
            if !has_begun.load(Ordering::Relaxed) {
                break 'moments;
            }
            if is_complete.load(Ordering::Relaxed) {
                break;
            }
        }
    }
    assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
}
