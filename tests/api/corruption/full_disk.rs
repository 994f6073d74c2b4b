//! An only replica loses an abort marker, and is recovered on a full disk.

use super::transactions::fill_with_transactions;
use super::{SEGMENT_BYTES, segments};
use crate::broker::{Broker, Directory};
use crate::members::until;
use crate::write_txn_markers::{UNVERIFIED, aborted, read_committed};
use millstream::io::{Disk, Entry, File, FileInfo, OpenMode, Space};
use millstream::log::LogConfig;
use millstream::store::open_partition;
use millstream::sys::{Files, clock};
use millstream::types::Offset;
use std::fs;
use std::io::{ErrorKind, Result};
use std::path::Path;

const CONFIG: LogConfig = LogConfig {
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

/// The real file system, on which no file gets another block.
struct FullDisk;

macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $type),*) -> Result<$result> {
            Files.$name($($argument),*)
        }
    )*};
}

impl Disk for FullDisk {
    forward! {
        open(path: &Path, mode: OpenMode) -> File;
        read_at(file: &File, position: u64, into: &mut [u8]) -> usize;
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
        space(path: &Path) -> Space;
        lock(path: &Path) -> File;
    }

    fn write_at(&self, file: &File, position: u64, bytes: &[u8]) -> Result<usize> {
        if position + bytes.len() as u64 > Files.info(file)?.length.next_multiple_of(4096) {
            return Err(ErrorKind::StorageFull.into());
        }
        Files.write_at(file, position, bytes)
    }
}

#[test]
fn a_full_disk_erases_no_abort_whose_marker_is_lost() {
    let (directory, settings) = (Directory::new(), [SEGMENT_BYTES, UNVERIFIED]);
    let broker = Broker::start(&directory, &settings);
    // The segment before the gap has a transaction index in the first case only.
    let logs = [("indexed", 3..4), ("unindexed", 2..4)].map(|(name, lost)| {
        let topic = broker.topic(name, 1);
        fill_with_transactions(&broker, &topic);
        (segments(&broker, &topic)[lost].to_vec(), topic)
    });
    broker.stop();
    for (lost, _) in &logs {
        lost.iter().for_each(|path| fs::remove_file(path).unwrap());
        let (partition, zero) = (lost[0].parent().unwrap(), Offset(0));
        let opened = open_partition(
            &FullDisk,
            partition,
            CONFIG,
            zero,
            zero,
            false,
            clock().wall,
        );
        opened.unwrap_or_else(|fault| panic!("{fault}"));
    }

    let broker = Broker::start(&directory, &settings);
    for (_, topic) in &logs {
        let fetched = until(
            || read_committed(&mut broker.client(), topic, 6),
            |fetched| !fetched.records.is_empty(),
        );
        assert!(aborted(&fetched).contains(&(8, 6)), "{}", topic.name);
    }
}
