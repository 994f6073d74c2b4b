//! One test for each rule.

use super::super::journal::{JOURNALED_BYTES_MAX, UNAWAITED_BYTES_MAX};
use super::Ending::{DiskError, NoSpace};
use super::Kind::{BeginStream, Checkpoint, Commit, EndStream, Flush, Seal};
use super::{
    Durability, EpochCheckpoint, EpochWrite, Mode, Offset, RECORD_BYTES, SyncJob, World, empty_log,
};

/// Segments 0 and 1 have one record each and are being sealed. The active one has a third.
fn two_seals_in_flight() -> World {
    let mut world = World::new(Mode::Default, 0);
    for _ in 0..2 {
        world.append(1);
        world.roll();
    }
    world.append(1);
    world
}

/// The second record is durable only in the journal.
fn journaled() -> World {
    let mut world = World::journaled();
    world.append(1);
    world.commit();
    world.succeed(Commit);
    world
}

/// What a flush would write again, and whether it would sync names.
fn next_flush(world: &World) -> (u64, bool) {
    let mut durability = world.durability.clone();
    durability.flush(&world.log);
    match durability.poll_sync() {
        Some(SyncJob::Flush {
            rewrite,
            with_names,
        }) => (rewrite.end - rewrite.start, with_names),
        other => panic!("{other:?}"),
    }
}

#[test]
fn flush_covers_what_was_complete_when_it_began() {
    let mut world = World::new(Mode::Direct, 0);
    for _ in 0..3 {
        world.append(1);
    }
    assert_eq!(world.kinds(), [Flush]);
    world.succeed(Flush);
    assert_eq!((world.durable_end(), world.kinds()), (1, vec![Flush]));
    world.succeed(Flush);
    world.flush();
    assert_eq!((world.durable_end(), world.kinds()), (3, vec![]));
}

#[test]
fn later_syncs_count_only_after_every_earlier_seal() {
    let mut world = two_seals_in_flight();
    world.flush();
    world.succeed(Flush);
    world.succeed(Seal(1));
    assert_eq!(world.durable_end(), 0);
    world.succeed(Seal(0));
    assert_eq!(world.durable_end(), 3);
}

#[test]
fn seal_that_waits_for_a_preallocation_holds_back_flushes_and_deletion() {
    let mut world = World::new(Mode::Default, 0);
    world.append(1);
    world.begin_roll(true);
    world.open_next();
    world.append(1);
    world.flush();
    world.succeed(Flush);
    assert_eq!(world.durable_end(), 0);
    assert!(world.durability.pins_segment(Offset(0)..Offset(1)));
    world.end_allocation();
    world.succeed(Seal(0));
    assert_eq!(world.durable_end(), 2);
    assert!(!world.durability.pins_segment(Offset(0)..Offset(1)));
}

#[test]
fn seal_without_space_is_repeated_only_on_request() {
    let mut world = two_seals_in_flight();
    world.end(Seal(0), NoSpace);
    world.succeed(Seal(1));
    assert_eq!((world.durable_end(), world.kinds()), (0, vec![]));
    assert!(world.durability.owes_sync());
    world.flush();
    assert_eq!(world.kinds(), [Seal(0), Flush]);
    world.succeed(Seal(0));
    assert_eq!(world.durable_end(), 2);
}

#[test]
fn failed_seal_of_a_deleted_segment_is_dropped() {
    let mut world = two_seals_in_flight();
    world.end(Seal(0), NoSpace);
    assert!(!world.durability.pins_segment(Offset(0)..Offset(1)));
    world.durability.segment_deleted(Offset(1));
    assert!(!world.durability.owes_sync());
    assert_eq!(world.durability.first_unsealed_end(), Offset(2));
}

#[test]
fn close_with_an_empty_active_segment_waits_for_both_seals() {
    let mut world = World::new(Mode::Default, 0);
    world.append(1);
    world.roll();
    let seal = world.close_segment();
    world.durability.start_seal(seal, &world.log);
    world.start_jobs();
    world.succeed(Seal(1));
    assert_eq!(world.durable_end(), 0);
    world.succeed(Seal(0));
    assert_eq!(world.durable_end(), 1);
}

#[test]
fn nothing_counts_after_a_disk_error() {
    let mut world = two_seals_in_flight();
    world.flush();
    world.end(Seal(1), DiskError);
    world.succeed(Seal(0));
    world.succeed(Flush);
    world.flush();
    assert_eq!((world.durable_end(), world.kinds()), (0, vec![]));
}

#[test]
fn inherited_bytes_and_names_are_synced_until_a_flush_succeeds() {
    let mut world = World::new(Mode::Default, 2);
    world.flush();
    world.end(Flush, NoSpace);
    assert!(world.durability.owes_sync());
    assert_eq!(next_flush(&world), (2 * RECORD_BYTES, true));
    world.flush();
    world.succeed(Flush);
    world.append(1);
    assert_eq!(next_flush(&world), (0, false));
}

#[test]
fn seal_takes_over_inherited_bytes_and_the_next_segment_needs_its_name() {
    let mut world = World::new(Mode::Default, 2);
    world.roll();
    world.append(1);
    assert_eq!(next_flush(&world), (0, true));
    world.succeed(Seal(0));
    assert_eq!(world.durable_end(), 2);
}

#[test]
fn postponed_sync_is_reported_once_until_the_log_advances() {
    let mut world = World::new(Mode::Direct, 0);
    assert!(world.durability.note_postponed());
    world.append(1);
    assert!(!world.durability.note_postponed());
    world.succeed(Flush);
    assert!(world.durability.note_postponed());
}

#[test]
fn new_segments_go_through_the_journal_from_their_first_byte() {
    let mut world = World::new(Mode::Journaled, 0);
    world.append(1);
    assert_eq!(world.kinds(), [BeginStream]);
    world.succeed(BeginStream);
    world.commit();
    world.succeed(Commit);
    assert_eq!((world.durable_end(), world.kinds()), (1, vec![]));

    world.roll();
    world.append(1);
    world.succeed(EndStream);
    assert_eq!(world.kinds(), [Seal(0), BeginStream]);
    world.succeed(BeginStream);
    world.commit();
    world.succeed(Commit);
    world.succeed(Seal(0));
    assert_eq!((world.durable_end(), world.kinds()), (2, vec![]));
}

#[test]
fn first_flush_is_direct_without_space_for_a_stream() {
    let mut world = World::new(Mode::Journaled, 0);
    world.append(1);
    world.end(BeginStream, NoSpace);
    assert_eq!(world.kinds(), [Flush, BeginStream]);
}

#[test]
fn flushes_of_a_loaded_segment_are_direct_until_the_stream_is_durable() {
    let mut world = World::new(Mode::Journaled, 1);
    world.append(1);
    assert_eq!(world.kinds(), [Flush, BeginStream]);
    world.succeed(Flush);
    world.end(BeginStream, NoSpace);
    world.append(1);
    assert_eq!(world.kinds(), [Flush, BeginStream]);
    world.succeed(Flush);
    world.succeed(BeginStream);
    world.append(1);
    world.commit();
    assert_eq!(world.kinds(), [Commit]);
    world.succeed(Commit);
    assert_eq!(world.durable_end(), 4);
}

#[test]
fn shut_store_marks_no_segment() {
    let mut world = World::new(Mode::Journaled, 0);
    world.log.health.shut();
    world.append(1);
    assert_eq!(world.kinds(), [Flush]);
}

#[test]
fn commit_takes_what_was_appended_while_it_was_queued() {
    let mut world = World::journaled();
    world.append(1);
    world.append(2);
    assert_eq!(
        world
            .durability
            .next_commit(&world.log)
            .map(|it| it.1.len() as u64),
        Some(3 * RECORD_BYTES)
    );
    world.commit();
    world.succeed(Commit);
    assert_eq!(world.durable_end(), 4);
}

#[test]
fn large_flush_bypasses_the_journal() {
    let records = JOURNALED_BYTES_MAX / RECORD_BYTES;
    for (records, kind) in [(records, Commit), (records + 1, Flush)] {
        let mut world = World::journaled();
        world.append(1);
        world.append(records - 1);
        world.commit();
        assert_eq!(world.kinds(), [kind]);
    }
}

#[test]
fn failed_commit_is_followed_by_a_direct_flush() {
    let mut world = World::journaled();
    world.append(1);
    world.commit();
    world.end(Commit, NoSpace);
    assert_eq!((world.durable_end(), world.kinds()), (1, vec![Flush]));
}

#[test]
fn commits_overlap_and_none_counts_after_a_failed_one() {
    let mut world = World::journaled();
    for _ in 0..3 {
        world.append(1);
        world.commit();
    }
    assert_eq!(world.kinds(), [Commit; 3]);
    world.succeed(Commit);
    world.end(Commit, NoSpace);
    world.succeed(Commit);
    assert_eq!((world.durable_end(), world.kinds()), (2, vec![Flush]));
    world.succeed(Flush);
    assert_eq!(world.durable_end(), 4);
}

#[test]
fn few_bytes_are_retained_before_a_flush_is_awaited() {
    let (mut durability, end) = (
        World::journaled().durability,
        RECORD_BYTES + UNAWAITED_BYTES_MAX,
    );
    assert!(
        durability
            .retain(Offset(0), RECORD_BYTES..end, false)
            .is_some()
    );
    assert!(durability.retain(Offset(0), end..end + 1, false).is_none());
    assert!(durability.retain(Offset(0), end..end + 1, true).is_some());
}

#[test]
fn truncated_append_is_followed_by_a_direct_flush() {
    let mut world = journaled();
    world.durability.require_direct_flush(Offset(0));
    world.append(1);
    assert_eq!(world.kinds(), [Flush]);
}

#[test]
fn checkpoint_is_owed_until_the_segment_is_synced() {
    let mut world = journaled();
    world.checkpoint();
    assert!(world.durability.owes_checkpoint());
    world.succeed(Checkpoint);
    assert!(!world.durability.owes_checkpoint());
    world.checkpoint();
    assert_eq!(world.kinds(), []);
}

#[test]
fn direct_flush_serves_as_a_checkpoint() {
    let mut world = journaled();
    world.append(1);
    world.bypass_journal();
    world.checkpoint();
    assert!(world.durability.owes_checkpoint());
    world.succeed(Flush);
    assert!(!world.durability.owes_checkpoint() && world.is_idle());
}

#[test]
fn checkpoint_without_space_for_staged_bytes_is_repeated_on_request() {
    let mut world = journaled();
    world.checkpoint();
    world.end(Checkpoint, NoSpace);
    assert!(world.is_idle() && world.durability.owes_checkpoint());
    world.flush();
    world.succeed(Checkpoint);
    assert!(!world.durability.owes_checkpoint() && !world.durability.owes_sync());
}

#[test]
fn flush_without_space_is_neither_a_checkpoint_nor_the_start_of_a_commit() {
    let mut world = journaled();
    world.append(1);
    world.bypass_journal();
    world.checkpoint();
    world.end(Flush, NoSpace);
    assert!(world.durability.owes_checkpoint());
    world.append(1);
    assert_eq!(world.kinds(), [Flush]);
}

#[test]
fn failed_checkpoint_is_fatal_and_stays_owed() {
    let mut world = journaled();
    world.checkpoint();
    world.end(Checkpoint, DiskError);
    world.checkpoint();
    assert!(world.log.health.is_offline() && world.durability.owes_checkpoint());
}

#[test]
fn seal_waits_for_the_checkpoint_and_the_end_of_the_stream() {
    let mut world = journaled();
    world.checkpoint();
    world.roll();
    for kind in [Checkpoint, EndStream, Seal(0)] {
        assert_eq!(world.kinds(), [kind]);
        assert!(world.durability.pins_segment(Offset(0)..Offset(2)));
        world.succeed(kind);
    }
    assert!(world.is_idle());
}

#[test]
fn empty_log_owes_its_topic_id_until_that_is_synced() {
    let mut durability = Durability::new(&empty_log(), 0..0);
    assert!(durability.owes_topic_id());
    durability.topic_id_synced();
    assert!(!durability.owes_topic_id());
}

#[test]
fn epoch_writes_do_not_overlap_and_only_a_tiered_log_syncs_them() {
    let mut epochs = EpochCheckpoint::new(false);
    assert_eq!(epochs.begin_write(false), Some(EpochWrite::Unsynced));
    assert_eq!(epochs.begin_write(true), None);
    assert!(epochs.end_write(true) && !epochs.has_begun_sync());
    assert_eq!(epochs.begin_write(true), Some(EpochWrite::Synced));
    assert!(epochs.has_begun_sync() && !epochs.has_ended_sync());
    assert!(!epochs.end_write(true) && epochs.has_ended_sync() && !epochs.is_stale());
}

#[test]
fn failed_epoch_write_is_repeated_later() {
    let mut epochs = EpochCheckpoint::new(false);
    epochs.begin_write(false);
    assert!(!epochs.end_write(false) && epochs.is_stale());
}
