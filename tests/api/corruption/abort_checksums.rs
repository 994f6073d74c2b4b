//! What a broker reads after a restart before it serves `read_committed` consumers.

use super::{UNVERIFIED, segments};
use crate::broker::{Broker, Directory, Topic};
use crate::members::until;
use crate::records::batch;
use crate::write_txn_markers::{aborted, marker, open_transaction, read_committed, write};
use std::fs;

const SETTINGS: [&str; 2] = [UNVERIFIED, "log.segment.bytes=4194304"];

fn append_large(broker: &Broker, topic: &Topic) {
    broker
        .client()
        .append(topic, 0, batch(&[&"x".repeat(1_000_000)]));
}

fn bytes_read(broker: &Broker) -> u64 {
    let counters = fs::read_to_string(format!("/proc/{}/io", broker.pid())).unwrap();
    counters.split_whitespace().nth(1).unwrap().parse().unwrap()
}

/// Fetches the aborted transaction at offset 4. Returns whether the broker has read the 4 MB before it.
fn fetch_reads_segment(broker: &Broker, topic: &Topic) -> bool {
    let before = bytes_read(broker);
    let fetched = until(
        || read_committed(&mut broker.client(), topic, 4),
        |it| !it.records.is_empty(),
    );
    assert_eq!(aborted(&fetched), [(7, 4)]);
    bytes_read(broker) - before > 3_000_000
}

#[test]
fn read_committed_verifies_a_segment_only_if_its_index_has_no_matching_checksum() {
    let directory = Directory::new();
    let start = || Broker::start(&directory, &SETTINGS);
    let mut broker = start();
    let topic = broker.topic("t", 1);
    (0..4).for_each(|_| append_large(&broker, &topic));
    open_transaction(&mut broker.client(), &topic, (7, 0));
    write(&mut broker.client(), &marker(&topic, (7, 0), false));
    let checksums = broker.partition(&topic, 0).join("millstream.aborts");
    let index = segments(&broker, &topic)[0].with_extension("txnindex");
    broker.stop();
    broker = start();
    assert!(
        !fetch_reads_segment(&broker, &topic),
        "after a clean shutdown"
    );
    broker.stop();

    fs::remove_file(&checksums).unwrap();
    broker = start();
    assert!(fetch_reads_segment(&broker, &topic), "after an upgrade");
    broker.stop();
    broker = start();
    assert!(!fetch_reads_segment(&broker, &topic), "once it is verified");

    let before = fs::read(&checksums).unwrap();
    broker.client().append(&topic, 0, batch(&["last"]));
    append_large(&broker, &topic);
    until(
        || fs::read(&checksums).unwrap(),
        |after_roll| *after_roll != before,
    );
    broker.stop();
    start().kill();
    broker = start();
    assert!(!fetch_reads_segment(&broker, &topic), "after a crash");
    broker.stop();

    fs::remove_file(index).unwrap();
    // This process has verified nothing, and must not vouch for the lost index.
    start().stop();
    assert!(fetch_reads_segment(&start(), &topic), "without the index");
}
