//! What a leader copies and deletes after elections, given the segments of other leaders.

use super::*;
use crate::batch::{Builder, Header};
use crate::log::tests::timeless_config;
use crate::tiers::{SegmentIndexer, copy};
use crate::types::{NodeId, Uuid};
use SegmentState::{CopyFinished, CopyStarted, DeleteStarted};
use millstream_model::fixtures::test_partition;
use millstream_remote::{decode_record, encode_record};

pub(crate) const NOW: Timestamp = Timestamp(1_700_000_000_000);

/// A log that is local from `start` on, with a segment of one 100-byte batch for each of these epochs.
pub(crate) fn log_of(start: i64, epochs: &[i32]) -> Log {
    let config = timeless_config(100);
    let mut log = Log::empty(config, Offset(0), NOW);
    log.set_tiered(true);
    for epoch in epochs {
        let mut builder = Builder::new(Offset(0), LeaderEpoch::UNKNOWN);
        builder.push(NOW, None, Some(&[0; 32]), &[]);
        let header = Header::read(&builder.finish()).unwrap();
        let staged = log
            .stage(&header, 100, NOW, LeaderEpoch(*epoch), NOW)
            .unwrap();
        if staged.roll_first {
            log.roll(staged.segment, NOW);
        }
        log.complete(1);
    }
    log.set_high_watermark(log.log_end());
    log.advance_local_start(Offset(start));
    while log.segments().next().unwrap().base < Offset(start) {
        log.remove_oldest();
    }
    log
}

/// Segments by state, start offset and the epoch of each record, which has 100 bytes. Their ids are their positions.
pub(crate) fn remote_of(segments: &[(SegmentState, i64, &[i32])]) -> Arc<RemoteSegments> {
    let mut indexer = SegmentIndexer::default();
    for (id, &(state, start, epochs)) in (0..).zip(segments) {
        let mut leader_epochs: Vec<_> = (start..)
            .zip(epochs)
            .map(|(at, it)| (LeaderEpoch(*it), Offset(at)))
            .collect();
        leader_epochs.dedup_by_key(|(epoch, _)| *epoch);
        let mut segment = SegmentMetadata {
            topic: "t".into(),
            partition: test_partition(9, 0),
            id: Uuid([id; 16]),
            start_offset: Offset(start),
            end_offset: Offset(start + epochs.len() as i64 - 1),
            max_timestamp: NOW,
            broker: NodeId(2),
            event_timestamp: NOW,
            leader_epochs,
            size: 100 * epochs.len() as u32,
            custom_metadata: None,
            state: CopyStarted,
            txn_index_empty: true,
        };
        indexer.apply(decode_record(&encode_record(&segment)).unwrap());
        if state != CopyStarted {
            for next in [CopyFinished, state] {
                segment.state = next;
                indexer.apply(decode_record(&encode_record(&segment)).unwrap());
            }
        }
    }
    indexer.segments().clone()
}

fn obsolete(log: &Log, remote: &RemoteSegments, deleted_end: i64) -> Vec<u8> {
    let expiry = Expiry {
        epoch: log.epochs().latest().unwrap(),
        deleted_end: Offset(deleted_end),
    };
    expiry.obsolete(log, remote).map(|it| it.id.0[0]).collect()
}

#[test]
fn local_segment_counts_as_copied_only_in_its_own_epoch_and_when_finished() {
    let log = log_of(0, &[0, 0, 2, 2, 2]);
    let remote = remote_of(&[(CopyFinished, 0, &[0, 0, 0, 1]), (CopyStarted, 2, &[2])]);
    assert_eq!(copy::deletable_end(&log, &remote), Offset(2));
}

#[test]
fn dangling_copy_is_deleted_only_once_finished_ones_have_its_records() {
    let log = log_of(0, &[0, 0, 0, 1]);
    let mut segments = vec![(CopyStarted, 0, &[0, 0][..]), (CopyFinished, 0, &[0])];
    assert_eq!(obsolete(&log, &remote_of(&segments), 0), [0; 0]);
    segments.push((CopyFinished, 1, &[0, 0]));
    assert_eq!(obsolete(&log, &remote_of(&segments), 0), [0]);
}

#[test]
fn segment_of_another_history_stays_until_the_log_start_passes_it() {
    let log = log_of(0, &[0, 2, 2, 2]);
    let remote = remote_of(&[(CopyFinished, 0, &[0, 1])]);
    assert_eq!(obsolete(&log, &remote, 1), [0; 0]);
    assert_eq!(obsolete(&log, &remote, 2), [0]);
}

#[test]
fn deposed_leader_deletes_nothing_of_its_successor() {
    let log = log_of(0, &[0, 1, 1, 1]);
    let remote = remote_of(&[
        (CopyFinished, 1, &[2]),
        (CopyStarted, 2, &[2]),
        (CopyFinished, 3, &[1]),
    ]);
    assert_eq!(obsolete(&log, &remote, 3), [0; 0]);
}

#[test]
fn retention_by_size_counts_overlapping_segments_once() {
    let log = log_of(4, &[0; 6]);
    let remote = remote_of(&[
        (CopyFinished, 0, &[0; 2]),
        (CopyFinished, 1, &[0; 3]),
        (CopyStarted, 4, &[0]),
    ]);
    let start = |bytes| {
        let rules = RetentionRules {
            bytes,
            ms: -1,
            clock: AgeClock::Records,
        };
        retained_from(&log, &remote, Offset(4), &rules, NOW).0
    };
    assert_eq!([-1, 500, 400, 201, 200, 0].map(start), [0, 0, 2, 2, 4, 4]);
}

#[test]
fn log_start_moves_to_the_first_record_that_either_tier_has() {
    let log = log_of(3, &[0; 5]);
    let remote = remote_of(&[(DeleteStarted, 0, &[0; 4])]);
    assert_eq!(first_available(&log, &remote), Offset(3));
    let remote = remote_of(&[(DeleteStarted, 0, &[0]), (CopyFinished, 1, &[0; 2])]);
    assert_eq!(first_available(&log, &remote), Offset(1));
}

#[test]
fn log_start_stays_before_segments_that_the_metadata_topic_has_lost() {
    let log = log_of(3, &[0; 5]);
    assert_eq!(first_available(&log, &remote_of(&[])), Offset(0));
    let remote = remote_of(&[(DeleteStarted, 0, &[0]), (CopyFinished, 3, &[0])]);
    assert_eq!(first_available(&log, &remote), Offset(1));
}

#[test]
fn without_copying_local_segments_expire_only_after_older_remote_ones() {
    let log = log_of(3, &[0; 5]);
    let rules = RetentionRules {
        bytes: 500,
        ms: 10,
        clock: AgeClock::Records,
    };
    let by_size = RetentionRules { ms: -1, ..rules };
    let older = remote_of(&[(CopyFinished, 0, &[0; 3])]);
    let also_local = remote_of(&[(CopyFinished, 3, &[0])]);
    assert_eq!(rules_without_copying(&log, None, rules), by_size);
    assert_eq!(rules_without_copying(&log, Some(&*older), rules), by_size);
    assert_eq!(
        rules_without_copying(&log, Some(&*also_local), rules),
        rules
    );
    assert_eq!(rules_without_copying(&log_of(0, &[0]), None, rules), rules);
}
