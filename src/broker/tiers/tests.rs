//! Tests of the index, against a model too, and of the replay of the metadata topic.

use super::replay::PassResult;
use super::*;
use crate::batch::{Builder, HEADER_BYTES, Header};
use crate::log::Epochs;
use crate::random::Random;
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionId, Timestamp, Uuid};
use SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
use millstream_model::fixtures::test_partition;
use millstream_remote::{SegmentMetadata, SegmentState, decode_record, encode_record};

fn partition(index: i32) -> PartitionId {
    test_partition(9, index)
}

/// From the first epoch's start to `last`.
pub(super) fn segment(id: u64, epochs: &[(i32, i64)], last: i64) -> SegmentMetadata {
    SegmentMetadata {
        topic: "t".into(),
        partition: partition(0),
        id: Uuid(u128::from(id).to_be_bytes()),
        start_offset: Offset(epochs[0].1),
        end_offset: Offset(last),
        max_timestamp: Timestamp(0),
        broker: NodeId(1),
        event_timestamp: Timestamp(0),
        leader_epochs: epochs
            .iter()
            .map(|&(epoch, start)| (LeaderEpoch(epoch), Offset(start)))
            .collect(),
        size: 10,
        custom_metadata: None,
        state: CopyStarted,
        txn_index_empty: true,
    }
}

fn record(segment: &SegmentMetadata, state: SegmentState) -> Vec<u8> {
    encode_record(&SegmentMetadata {
        state,
        ..segment.clone()
    })
}

fn apply(indexer: &mut SegmentIndexer, segment: &SegmentMetadata, state: SegmentState) -> bool {
    indexer.apply(decode_record(&record(segment, state)).unwrap())
}

pub(super) fn finished(segments: &[SegmentMetadata]) -> SegmentIndexer {
    let mut indexer = SegmentIndexer::default();
    for segment in segments {
        assert!(
            apply(&mut indexer, segment, CopyStarted) && apply(&mut indexer, segment, CopyFinished)
        );
    }
    indexer
}

pub(super) fn epochs(entries: &[(i32, i64)]) -> Epochs {
    let mut epochs = Epochs::default();
    for &(epoch, start) in entries {
        epochs.assign(LeaderEpoch(epoch), Offset(start));
    }
    epochs
}

#[test]
fn only_valid_transitions_change_a_segment() {
    let (segment, states) = (
        segment(1, &[(0, 0)], 9),
        [CopyStarted, CopyFinished, DeleteStarted, DeleteFinished],
    );
    let valid: [&[SegmentState]; 4] = [
        &[CopyStarted],
        &[CopyFinished, DeleteStarted, DeleteFinished],
        &[DeleteStarted, DeleteFinished],
        &[DeleteFinished],
    ];
    for (steps, valid) in valid.into_iter().enumerate() {
        for next in states {
            let mut indexer = SegmentIndexer::default();
            for state in &states[..steps] {
                apply(&mut indexer, &segment, *state);
            }
            assert_eq!(
                apply(&mut indexer, &segment, next),
                valid.contains(&next),
                "{next:?} after {steps} steps"
            );
            let state = indexer
                .segments()
                .get(Offset(0), segment.id)
                .map(|it| it.state);
            assert_eq!(
                indexer.segments().find(LeaderEpoch(0), Offset(5)).is_some(),
                state == Some(CopyFinished)
            );
        }
    }
}

#[test]
fn segment_of_another_history_counts_only_up_to_the_divergence() {
    let indexer = finished(&[
        segment(1, &[(0, 0), (1, 40)], 99),
        segment(2, &[(1, 100)], 199),
        segment(3, &[(2, 80)], 89),
    ]);
    let (index, epochs) = (indexer.segments(), epochs(&[(0, 0), (1, 40), (2, 50)]));
    let history = History {
        epochs: &epochs,
        log_end: Offset(300),
    };
    let ranges: Vec<_> = index
        .walk(history, Offset(10))
        .map(|it| (it.start.0, it.end.0))
        .collect();
    assert_eq!(ranges, [(10, 50), (80, 90)]);
    assert_eq!(index.copied_until(history, Offset(0)), Offset(50));
    assert_eq!(
        index.last_copied(history),
        Some((LeaderEpoch(2), Offset(89)))
    );
    let shared: Vec<_> = index
        .iter()
        .map(|segment| history.shared(segment))
        .collect();
    assert_eq!(
        shared,
        [
            Some(Offset(0)..Offset(50)),
            Some(Offset(80)..Offset(90)),
            None
        ]
    );
}

#[test]
fn index_matches_a_search_of_all_segments_and_old_versions_stay() {
    const END: i64 = 60;
    let mut random = Random::new(1);
    let mut below = |bound: i64| (random.draw() % bound as u64) as i64;
    let histories = [
        epochs(&[(0, 0), (1, 20), (4, 45)]),
        epochs(&[(0, 0), (2, 10), (3, 30)]),
    ];
    let epoch_in = |segment: &SegmentMetadata, offset: Offset| {
        let entry = segment
            .leader_epochs
            .iter()
            .rfind(|(_, start)| *start <= offset);
        entry
            .filter(|_| offset <= segment.end_offset)
            .map(|(epoch, _)| *epoch)
    };
    let (mut indexer, mut model) = (SegmentIndexer::default(), Vec::<SegmentMetadata>::new());
    for id in 0..1500 {
        let (before, count_before) = (indexer.segments().clone(), model.len());
        if below(24) < model.len() as i64 {
            let gone = model.swap_remove(below(model.len() as i64) as usize);
            assert!(
                apply(&mut indexer, &gone, DeleteStarted)
                    && apply(&mut indexer, &gone, DeleteFinished)
            );
        } else {
            let (mut epochs, start) = (histories[below(2) as usize].clone(), below(END));
            let last = (start + below(20)).min(END - 1);
            epochs.cut_before(Offset(start));
            epochs.cut_after(Offset(last));
            let entries: Vec<_> = epochs
                .entries()
                .iter()
                .map(|it| (it.epoch.0, it.start.0))
                .collect();
            let new = segment(id, &entries, last);
            assert!(
                apply(&mut indexer, &new, CopyStarted) && apply(&mut indexer, &new, CopyFinished)
            );
            model.push(new);
        }
        let index = indexer.segments();
        assert_eq!(
            (before.finished_count(), index.finished_bytes()),
            (count_before, 10 * model.len() as u64)
        );
        let history = History {
            epochs: &histories[id as usize % 2],
            log_end: Offset(END - below(30)),
        };
        let is_copied = |offset: &Offset| {
            model
                .iter()
                .any(|it| epoch_in(it, *offset) == history.epochs.epoch_of(*offset))
        };
        let copied: Vec<Offset> = (0..history.log_end.0)
            .map(Offset)
            .filter(is_copied)
            .collect();
        let mut walked = Vec::new();
        for located in index.walk(history, Offset(0)) {
            for offset in (located.start.0..located.end.0).map(Offset) {
                assert_eq!(
                    epoch_in(located.segment, offset),
                    history.epochs.epoch_of(offset)
                );
                walked.push(offset);
            }
        }
        assert_eq!(walked, copied, "step {id}");
        assert_eq!(
            index.last_copied(history).map(|(_, offset)| offset),
            copied.last().copied()
        );
    }
}

/// A partition of the metadata topic with one record in each batch.
#[derive(Default)]
struct Topic {
    is_read_by_leader: bool,
    batches: Vec<(Header, Vec<u8>)>,
    epoch: i32,
    log_start: usize,
}

impl Topic {
    fn append(&mut self, value: &[u8]) {
        let mut builder = Builder::new(Offset(self.batches.len() as i64), LeaderEpoch(self.epoch));
        builder.push(Timestamp(0), None, Some(value), &[]);
        let batch = builder.finish();
        self.batches.push((
            Header::read(&batch).unwrap(),
            batch[HEADER_BYTES..].to_vec(),
        ));
    }

    /// Appends the records of a segment that is copied.
    fn copy(&mut self, id: u64, index: i32) {
        let start = id as i64 * 10;
        let segment = SegmentMetadata {
            partition: partition(index),
            ..segment(id, &[(0, start)], start + 9)
        };
        self.finish(&segment);
    }

    fn finish(&mut self, segment: &SegmentMetadata) {
        self.append(&record(segment, CopyStarted));
        self.append(&record(segment, CopyFinished));
    }

    /// Runs a pass in fetches of so many batches.
    fn pass(&self, replay: &mut MetadataReplay, batches_max: usize) -> PassResult {
        self.pass_until(replay, self.batches.len(), batches_max)
            .unwrap()
    }

    /// The same with a leader that reports that end. `None` if the pass has to be repeated.
    fn pass_until(
        &self,
        replay: &mut MetadataReplay,
        end: usize,
        batches_max: usize,
    ) -> Option<PassResult> {
        replay.begin_pass();
        let mut next = replay.on_end_offset(Offset(end as i64), true);
        while let NextRead::Fetch(Offset(offset)) = next {
            let rest = self.batches.get(offset as usize..);
            next = match rest.filter(|_| offset >= self.log_start as i64) {
                Some(rest) => replay.on_batches(&rest[..rest.len().min(batches_max)])?,
                None => replay.on_log_start(Offset(self.log_start as i64))?,
            };
        }
        Some(replay.finish_pass(|_| self.is_read_by_leader))
    }
}

fn counts(result: &PassResult) -> Vec<(i32, usize)> {
    result
        .changed
        .iter()
        .map(|(id, index)| (id.index.0, index.finished_count()))
        .collect()
}

#[test]
fn offsets_that_are_missing_between_batches_are_a_gap() {
    let (mut topic, mut replay) = (Topic::default(), MetadataReplay::default());
    (0..2).for_each(|id| topic.copy(id, 0));
    topic.batches.remove(1);
    replay.follow(partition(0), LeaderEpoch(0));
    let result = topic.pass_until(&mut replay, 4, 100).unwrap();
    assert_eq!(result.skipped, Some(("offset 1 is missing".into(), 1)));
    assert!(result.changed[0].1.has_gaps());
}

#[test]
fn partition_that_is_followed_later_gets_its_earlier_records() {
    for batches_max in [1, 3, 100] {
        let (mut topic, mut replay) = (Topic::default(), MetadataReplay::default());
        (0..6).for_each(|id| topic.copy(id, id as i32 % 2));
        assert!(replay.follow(partition(0), LeaderEpoch(0)));
        assert_eq!(counts(&topic.pass(&mut replay, batches_max)), [(0, 3)]);
        assert_eq!(counts(&topic.pass(&mut replay, batches_max)), []);
        topic.copy(6, 0);
        assert!(replay.follow(partition(1), LeaderEpoch(0)));
        let result = topic.pass(&mut replay, batches_max);
        assert_eq!(counts(&result), [(0, 4), (1, 3)]);
        assert!(!result.has_diverged);
    }
}

#[test]
fn pass_that_began_before_an_election_does_not_count_for_it() {
    let (topic, mut replay) = (Topic::default(), MetadataReplay::default());
    replay.follow(partition(0), LeaderEpoch(0));
    replay.begin_pass();
    assert!(
        replay.follow(partition(0), LeaderEpoch(1)) && replay.follow(partition(1), LeaderEpoch(0))
    );
    assert_eq!(replay.on_end_offset(Offset(0), false), NextRead::Finish);
    let changed = replay.finish_pass(|_| false).changed;
    assert!(changed.len() == 1 && !changed[0].1.is_current_in(LeaderEpoch(1)));
    assert!(
        topic.pass(&mut replay, 1).changed[0]
            .1
            .is_current_in(LeaderEpoch(1))
    );
}

#[test]
fn unreadable_or_deleted_records_leave_a_gap_and_the_others_count() {
    for is_deleted in [false, true] {
        let (mut topic, mut replay) = (Topic::default(), MetadataReplay::default());
        topic.log_start = usize::from(is_deleted);
        topic.append(&[1, 9, 0]);
        topic.copy(1, 0);
        replay.follow(partition(0), LeaderEpoch(0));
        let result = topic.pass(&mut replay, 2);
        assert_eq!(counts(&result), [(0, 1)]);
        assert!(result.changed[0].1.has_gaps() && result.skipped.is_some());
    }
}

#[test]
fn segments_that_the_topic_has_lost_stay_and_are_written_again() {
    for (regrown, batches_max) in [(0, 1), (2, 1), (2, 100), (3, 2)] {
        let (mut topic, mut replay) = (Topic::default(), MetadataReplay::default());
        (0..3).for_each(|id| topic.copy(id, 0));
        replay.follow(partition(0), LeaderEpoch(0));
        topic.pass(&mut replay, batches_max);
        topic.batches.truncate(2);
        topic.epoch += 1;
        (0..regrown).for_each(|id| topic.copy(10 + id, 0));
        let result = topic.pass(&mut replay, batches_max);
        let lost: Vec<_> = result
            .lost
            .iter()
            .map(|segment| segment.start_offset.0)
            .collect();
        assert_eq!(lost, [10, 20]);
        assert!(
            counts(&result)
                .iter()
                .all(|(_, count)| *count == 3 + regrown as usize)
        );
        assert!(topic.pass(&mut replay, batches_max).lost.is_empty());
    }
}

#[test]
fn high_watermark_that_lags_is_no_loss() {
    let (mut topic, mut replay) = (Topic::default(), MetadataReplay::default());
    replay.follow(partition(0), LeaderEpoch(0));
    for id in 0..3 {
        topic.copy(id, 0);
        let result = topic.pass(&mut replay, 2);
        assert!(!result.has_diverged && result.lost.is_empty());
        for _ in 0..10 {
            assert!(topic.pass_until(&mut replay, 1, 2).is_none());
        }
        topic.copy(10 + id, 0);
        assert!(topic.pass_until(&mut replay, 1, 2).is_none());
    }
}

#[test]
fn lost_segment_within_another_is_not_finished_again() {
    let (mut topic, mut replay) = (Topic::default(), MetadataReplay::default());
    replay.follow(partition(0), LeaderEpoch(0));
    topic.finish(&segment(1, &[(0, 10)], 90));
    topic.finish(&segment(2, &[(0, 5)], 100));
    topic.finish(&segment(3, &[(0, 101)], 200));
    topic.pass(&mut replay, 2);
    topic.batches.clear();
    let result = topic.pass(&mut replay, 2);
    let lost = result.lost.iter().map(|it| (it.end_offset.0, it.state));
    assert_eq!(
        lost.collect::<Vec<_>>(),
        [(90, CopyStarted), (100, CopyFinished), (200, CopyFinished)]
    );
}

#[test]
fn unfinished_segments_are_written_again_after_a_divergence() {
    let (mut topic, mut replay) = (Topic::default(), MetadataReplay::default());
    replay.follow(partition(0), LeaderEpoch(0));
    let (abandoned, uploading) = (segment(1, &[(0, 0)], 9), segment(2, &[(0, 10)], 19));
    topic.append(&record(&abandoned, CopyStarted));
    topic.append(&record(&uploading, CopyStarted));
    assert!(topic.pass(&mut replay, 2).lost.is_empty());
    topic.batches.clear();
    // A fresh replay ignores DELETE_SEGMENT_STARTED without an earlier COPY_SEGMENT_STARTED.
    topic.append(&record(&abandoned, DeleteStarted));
    let lost = topic.pass(&mut replay, 2).lost;
    let lost: Vec<_> = lost.iter().map(|it| (it.id, it.state)).collect();
    assert_eq!(
        lost,
        [(abandoned.id, DeleteStarted), (uploading.id, CopyStarted)]
    );
    assert!(topic.pass(&mut replay, 2).lost.is_empty());
}

#[test]
fn upload_that_finishes_after_its_start_was_lost_is_written_again() {
    let (mut topic, mut replay) = (Topic::default(), MetadataReplay::default());
    replay.follow(partition(0), LeaderEpoch(0));
    let upload = segment(1, &[(0, 0)], 9);
    topic.append(&record(&upload, CopyStarted));
    topic.pass(&mut replay, 2);
    topic.batches.clear();
    topic.append(&record(&upload, CopyFinished));
    let lost = topic.pass(&mut replay, 2).lost;
    assert_eq!(
        Vec::from_iter(lost.iter().map(|it| it.state)),
        [CopyFinished]
    );
}

#[test]
fn remembered_deletion_yields_to_an_adoption_unless_it_is_under_way_or_harmless() {
    for (leads, epoch, has_other_copy, is_deleted) in [
        (false, 0, false, false),
        (true, 1, false, false),
        (true, 0, false, true),
        (false, 0, true, true),
    ] {
        let (mut topic, mut replay) = (Topic::default(), MetadataReplay::default());
        topic.is_read_by_leader = leads;
        replay.follow(partition(0), LeaderEpoch(0));
        let abandoned = segment(1, &[(0, 0)], 9);
        topic.append(&record(&abandoned, CopyStarted));
        topic.append(&record(&abandoned, DeleteStarted));
        topic.pass(&mut replay, 2);
        topic.batches.clear();
        topic.epoch += 1;
        topic.finish(&abandoned);
        topic.finish(&segment(2, &[(0, 0)], 4));
        topic.finish(&segment(3, &[(0, if has_other_copy { 5 } else { 6 })], 12));
        replay.follow(partition(0), LeaderEpoch(epoch));
        let result = topic.pass(&mut replay, 2);
        assert_eq!(counts(&result), [(0, 3 - usize::from(is_deleted))]);
        assert_eq!(
            Vec::from_iter(result.lost.iter().map(|it| it.state)),
            Vec::from_iter(is_deleted.then_some(DeleteStarted))
        );
    }
}

#[test]
fn segment_of_which_only_the_deletion_is_recorded_is_not_adopted() {
    let (mut topic, mut replay) = (Topic::default(), MetadataReplay::default());
    let (abandoned, inner) = (segment(1, &[(0, 0)], 9), segment(2, &[(0, 0)], 5));
    topic.append(&record(&abandoned, CopyStarted));
    topic.append(&record(&abandoned, DeleteStarted));
    topic.log_start = 1;
    replay.follow(partition(0), LeaderEpoch(0));
    let (_, index) = topic.pass(&mut replay, 1).changed.remove(0);
    let records = rebuild::records(&index, vec![abandoned.clone(), inner.clone()], |_| true);
    assert_eq!(
        Vec::from_iter(records.iter().map(|it| (it.id, it.state))),
        [
            (inner.id, CopyStarted),
            (inner.id, CopyFinished),
            (abandoned.id, CopyStarted)
        ]
    );

    // Another replica has surveyed the store first.
    topic.append(&record(&abandoned, CopyStarted));
    let (_, index) = topic.pass(&mut replay, 1).changed.remove(0);
    let states = |is_only_source| {
        let records = rebuild::records(&index, vec![abandoned.clone()], |_| is_only_source);
        Vec::from_iter(records.iter().map(|it| it.state))
    };
    assert_eq!(states(false), []);
    assert_eq!(states(true), [CopyFinished]);

    topic.append(&record(&abandoned, DeleteFinished));
    let (_, index) = topic.pass(&mut replay, 1).changed.remove(0);
    assert!(!index.is_being_deleted(abandoned.id));
}
