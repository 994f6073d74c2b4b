//! One cluster with everything on: tiered storage, share groups, transactions, compaction, the journal, the balancer and
//! moves between shards. Under that load a seed plays two incidents, one after the other (`kinds.rs`). Each is damage to
//! the files of one node (`damage.rs`) or a procedure of the manual (`procedures.rs`). After each, the node that it has hit
//! leads all that it can, and a consumer reads every partition.
//!
//! # The rule
//!
//! **A record that any disk or the bucket holds intact is served, unless its own age, the topic's size limit or a user
//! deleted it; and no aborted record is ever served.**
//!
//! The oracle (`oracle.rs`) knows what producers were told. It gives a record up when an incident destroys its last intact
//! copy, so what brokers destroy themselves is still owed. It finds copies by reading batches (`copies.rs`), and uses no
//! index, checkpoint, snapshot or remote metadata. A consumer may have to wait and to fetch again, but it is never led
//! past a record. Besides:
//!
//! - The promises of `transactions` and of its share groups hold.
//! - A setting whose change was confirmed stays.
//! - Only a node with damaged files may refuse to run, or have a replica that stays out of sync. The operator then
//!   replaces its metadata directory or its disks, and that must work.
//!
//! `planted.rs` puts former losses back into the broker, and finds a seed that catches each.
//!
//! # Not modelled
//!
//! Damage to objects, and what happens below `ObjectStore`. `tiers restore`, and exports from quarantine. Only bits flip
//! under a running process. The power fails only where every append is flushed. The metadata log of a single controller
//! is lost as a whole or not at all.

mod admin;
mod copies;
mod damage;
mod kinds;
mod oracle;
mod planted;
mod procedures;
mod reader;
mod run;
mod scenario;
mod writer;

use super::ledger::Counts;
use crate::runs::{Failure, attempt, explore_covering, number};
use crate::shard_moves::with_moves;
use crate::staging::run_staged;
use crate::trace::Detail;
use kinds::Kind;
use millstream::internal::Bug;
use run::Run;
use scenario::Scenario;
use std::cell::RefCell;

const SEEDS: u64 = 3;

/// What a run of [`SEEDS`] must have seen.
const COVERAGE: [&str; 7] = [
    "aborts",
    "commits",
    "objects read",
    "records accepted",
    "records compacted",
    "records verified",
    "shard moves",
];

fn run(
    seed: u64,
    kinds: &[Kind],
    bug: Option<Bug>,
    detail: Detail,
) -> Result<Counts, Box<Failure>> {
    let scenario = Scenario::draw(seed, kinds);
    let (events, mut counts) = (RefCell::new(Vec::new()), Counts::default());
    let test = "everything_that_is_intact_is_served";
    let moves = with_moves(|| {
        attempt(seed, bug, (detail, test), |trace| {
            counts = Run::start(&scenario, &events, trace).play();
        })
    });
    let moves = moves.map_err(|mut failure| {
        failure.said += &format!(
            "\n  in {scenario}, after:\n  {}",
            events.take().join("\n  ")
        );
        failure
    })?;
    counts.add("shard moves", moves);
    Ok(counts)
}

fn assert_passes(seed: u64) {
    run(seed, &kinds::passing(), None, Detail::Count).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_lost_segment_is_copied_although_its_leader_epochs_are_lost_too() {
    // Two epochs begin in the lost segments, and the power failure takes the checkpoint.
    assert_passes(2921);
}

#[test]
fn an_abandoned_upload_is_not_adopted_after_the_metadata_topic_is_restored() {
    assert_passes(1_000_000_268);
}

#[test]
fn a_coordinator_loads_the_segments_after_a_corrupt_base_offset() {
    assert_passes(1_000_000_272);
}

#[test]
fn a_partial_replica_continues_after_the_archive_when_its_leader_has_lost_its_disk() {
    assert_passes(285);
}

#[test]
fn a_checkpoint_that_is_wrong_about_the_first_local_batch_is_corrected() {
    assert_passes(1_000_000_764);
}

#[test]
fn an_only_replica_stays_although_several_bits_of_its_topic_id_have_flipped() {
    assert_passes(1_000_001_198);
}

#[test]
fn a_compacted_log_is_salvaged() {
    assert_passes(1311);
}

#[test]
fn a_corrupt_epoch_in_the_only_local_batch_hides_no_remote_segment() {
    assert_passes(1_000_000_439);
}

#[test]
fn a_follower_passes_a_corrupt_epoch_in_a_segment_of_one_batch() {
    assert_passes(1_000_000_578);
}

#[test]
fn a_lost_snapshot_is_restored_although_the_metadata_topic_is_empty() {
    assert_passes(1_000_000_622);
}

/// Also, a leader reopens its log for a repair, and finds its last segment corrupt.
#[test]
fn a_marker_that_is_damaged_after_its_scan_costs_a_share_group_no_record() {
    assert_passes(68);
}

#[test]
fn sole_replica_with_unplaced_records_serves_its_remote_ones() {
    assert_passes(1563);
    assert_passes(1973);
}

#[test]
fn sole_replica_of_the_remote_metadata_goes_on_beside_unplaced_records() {
    assert_passes(2121);
}

#[test]
fn lost_segment_is_copied_from_an_upload_that_was_reported_as_failed() {
    assert_passes(2161);
}

#[test]
fn leader_whose_corrupt_batch_was_compacted_away_elsewhere_lets_a_new_replica_catch_up() {
    assert_passes(2937);
}

#[test]
fn new_copy_of_a_sole_replica_that_decays_during_a_restart_is_repaired() {
    assert_passes(2322);
}

#[test]
fn batch_with_a_wrong_epoch_survives_the_excision_of_its_corrupt_successor() {
    assert_passes(1586);
}

#[test]
fn staged_records_are_served_too() {
    let kinds = kinds::enabled();
    run_staged(SEEDS, |seed, detail| {
        run(seed, &kinds, None, detail).map(drop)
    });
}

/// `SIM_EVERYTHING=300` runs so many seeds, from `SIM_FIRST` on, and `SIM_KINDS` restricts them (`kinds.rs`). `SIM_SEED=7`
/// prints the trace of one, and `SIM_MUTATION` plants a bug of `planted.rs`.
#[test]
fn everything_that_is_intact_is_served() {
    let (kinds, bug) = (kinds::enabled(), planted::chosen_bug());
    let count = number("SIM_EVERYTHING").unwrap_or(SEEDS);
    explore_covering(count, SEEDS, &COVERAGE, |seed, detail| {
        run(seed, &kinds, bug, detail)
    });
}

#[test]
fn remote_metadata_is_rebuilt_from_a_store_that_fails_every_tenth_request() {
    if let Err(failure) = run(458, &kinds::passing(), None, Detail::Count) {
        panic!("{failure}");
    }
}

#[test]
fn sole_replica_takes_corrupt_records_from_an_unrecorded_upload() {
    if let Err(failure) = run(1011, &kinds::passing(), None, Detail::Count) {
        panic!("{failure}");
    }
}
