//! An only replica loses an abort marker, and is recovered on a full disk.

use super::transactions::fill_with_transactions;
use super::{SEGMENT_BYTES, segments};
use crate::broker::{Broker, Directory};
use crate::disks::{Call, HookedDisk, LOG_CONFIG};
use crate::members::until;
use crate::write_txn_markers::{UNVERIFIED, aborted, read_committed};
use millstream::io::Disk;
use millstream::store::open_partition;
use millstream::sys::{Files, clock};
use millstream::types::Offset;
use std::fs;
use std::io::ErrorKind;

/// The real file system, on which no file gets another block.
fn full_disk() -> impl Disk {
    HookedDisk::new(|call| match call {
        Call::Write { file, end } if end > Files.info(file)?.length.next_multiple_of(4096) => {
            Err(ErrorKind::StorageFull.into())
        }
        _ => Ok(()),
    })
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
            &full_disk(),
            partition,
            LOG_CONFIG,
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
