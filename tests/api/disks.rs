//! Real files for the tests of storage: copying them, damaging them, and failing the operations on them.

use millstream::io::{Disk, Entry, File, FileInfo, OpenMode, Space};
use millstream::log::LogConfig;
use millstream::sys::Files;
use std::fs::OpenOptions;
use std::io::Result;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

/// For a log that a test opens without a broker. Nothing rolls or expires by time.
pub const LOG_CONFIG: LogConfig = LogConfig {
    segment_bytes: 1 << 20,
    segment_ms: i64::MAX,
    segment_jitter_ms: 0,
    jitter_seed: 0,
    index_interval_bytes: 4096,
    index_bytes_max: 1 << 20,
    compact: false,
    producer_expiration_ms: i64::MAX,
    flush_messages: i64::MAX,
    recent_batches: 4,
    index_cache_bytes: 1 << 20,
};

/// Copies a file or a directory with its modification times.
pub fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.expect("cp runs").success());
}

/// Inverts the bits of `mask` in one byte of a file.
pub fn flip(path: &Path, position: u64, mask: u8) {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, position).unwrap();
    file.write_all_at(&[byte[0] ^ mask], position).unwrap();
}

/// The operation that a [`HookedDisk`] is about to perform.
pub enum Call<'a> {
    /// A write that ends at this position of the file.
    Write {
        file: &'a File,
        end: u64,
    },
    /// A sync of a file.
    Sync,
    Other,
}

/// The real file system, on which a hook runs before each operation. The operation fails if the hook does.
pub struct HookedDisk<F>(F);

impl<F: Fn(Call<'_>) -> Result<()>> HookedDisk<F> {
    pub fn new(hook: F) -> HookedDisk<F> {
        HookedDisk(hook)
    }
}

macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $type),*) -> Result<$result> {
            self.0(Call::Other)?;
            Files.$name($($argument),*)
        }
    )*};
}

impl<F: Fn(Call<'_>) -> Result<()> + Send + Sync> Disk for HookedDisk<F> {
    forward! {
        open(path: &Path, mode: OpenMode) -> File;
        read_at(file: &File, position: u64, into: &mut [u8]) -> usize;
        info(file: &File) -> FileInfo;
        truncate(file: &File, length: u64) -> ();
        allocate(file: &File, length: u64) -> ();
        set_modified(file: &File, modified_ms: i64) -> ();
        sync_directory(path: &Path) -> ();
        rename(from: &Path, to: &Path) -> ();
        unlink(path: &Path) -> ();
        create_directory(path: &Path) -> ();
        remove_directory(path: &Path) -> ();
        list(path: &Path) -> Vec<Entry>;
        space(path: &Path) -> Space;
    }

    fn write_at(&self, file: &File, position: u64, bytes: &[u8]) -> Result<usize> {
        let end = position + bytes.len() as u64;
        self.0(Call::Write { file, end })?;
        Files.write_at(file, position, bytes)
    }

    fn sync(&self, file: &File) -> Result<()> {
        self.0(Call::Sync)?;
        Files.sync(file)
    }

    /// A real lock would live on in a child process that another test is just starting.
    fn lock(&self, path: &Path) -> Result<File> {
        self.open(path, OpenMode::Create)
    }
}
