//! Whole nodes of one cluster, each with disks, a clock and shards of its own, on one network. Most clusters have three
//! or five combined nodes (`quorum`); the others have separate controllers, or a single one on the first machine. Seeds
//! take turns at the themes of `plan.rs`.
//!
//! # The rule
//!
//! - An acknowledged record that any replica's disk holds intact is served, whether that replica runs or not. The losses
//!   that remain are listed below (`promises.rs`, `elections.rs`). Where bits flip or one machine is sick, there are none.
//! - If no process dies and every outage is shorter than Kafka's timeouts, no acknowledged record is lost, whatever its
//!   `acks` (`outages.rs`).
//! - After all machines have lost power, partitions with `flush.messages=1` have every acknowledged record (`blackouts.rs`).
//! - While one machine is sick, every partition without `acks=1` takes a write within [`PAUSE_US_MAX`].
//! - No two members of a group get one partition in one epoch, and in the end they share all (`member.rs`).
//! - No broker forgets an ACL (`guard.rs`).
//! - The balancer's moves cost no redundancy, and they end (`balancer.rs`).
//! - With tiered storage, all of this holds over both tiers (`tiers`).
//! - After a time of faults and mistakes all is repaired. Within [`HEALED_US_MAX`] every replica must be in sync and equal
//!   to the others, and no closed segment may have a flipped bit.
//!
//! # The fault model
//!
//! **Machines** are killed, paused, shut down and cut off, as `main.rs` describes. Any of them may lose power at any
//! moment, also while others stop or replicas move, and all at once. A single connection to the controller may
//! stall, so that a broker gets responses before the metadata that they refer to. A firewall drops or rejects the
//! packets for one port. The wall clock of one machine jumps by days, in either direction. A connection limit
//! may leave the nodes next to no room at each other, and they may have several fetchers for a leader, or share one.
//!
//! **A log directory** is full, completes no write, or fails a write, a sync or a read. Bits flip in the segments and
//! offset indexes of one machine or of all, but not in two copies of one batch.
//!
//! **The operator** starts any node with empty or restored disks, one or all; starts a second process with a broker's
//! id; runs another cluster at the address of a broker or of the controller; reassigns partitions and cancels that;
//! changes `min.insync.replicas`; disables and enables the ELR feature; asks for unclean elections; deletes records, keys
//! and topics; and sets a request budget that a few producers fill. Wrong metadata is repaired with the real disks or
//! with `cluster recover`.
//!
//! # Legitimate losses
//!
//! A *candidate* is a member of a partition's ISR or ELR. A replica is *damaged* from a power failure, its removal, or
//! the exchange of a disk or of its machine, until it joins the ISR again. A committed record that nobody deleted may
//! be lost only in these elections:
//!
//! 1. An unclean election that the operator asked for or enabled.
//! 2. Every candidate has reported an unclean shutdown, and the last leader is damaged (KIP-966).
//! 3. The first election after `cluster recover`, if every candidate is damaged.
//!
//! In the last two the record must be missing from every replica's disk, with or without the ELR feature.
//!
//! Even then the records in the new leader's log must stay, and so must all that is committed later. Only compacted
//! topics are released from all earlier promises, because a lost record may have displaced one that survives.
//! Consumers of the partition start over, and idempotent producers bump their epoch and may write duplicates.
//!
//! Without such a loss, a producer's next batch is out of sequence only for a broker that itself responds in a
//! superseded leader epoch. A process may fail only if it was replaced or has met the wrong controller or a disk error.
//!
//! # Not modelled
//!
//! A controller with the wrong metadata is not reached by those who cannot tell it from the real one: clients and, if
//! it was restored, brokers that know nothing newer than its backup. The controller's real disks are not lost for good
//! while they alone know that a topic was created or deleted, or which leader epochs an earlier recovery has issued.

mod audit;
mod balancer;
mod blackouts;
mod brokers;
mod cluster;
mod committer;
mod consumer;
mod durable;
mod elections;
mod everything;
mod faults;
mod fleet;
mod founder;
mod guard;
mod hanging_disks;
pub mod ledger;
mod member;
mod metadata_log;
mod mirrors;
mod operator;
mod outages;
mod owner;
mod plan;
mod planted;
mod play;
mod producer;
mod promises;
mod quorum;
mod replicas;
mod stalled_installs;
mod stored;
mod tiers;
mod transactions;

use crate::runs::{Failure, attempt, collect_failures, number, report, run_aloud};
use crate::trace::Detail;
use millstream::internal::Bug;
use plan::{Plan, Theme};
use play::{Summary, play};
use std::time::Instant;

/// The topic that is produced to.
const TOPIC: &str = "t";
/// A topic whose records are deleted, and that is deleted itself.
const SCRATCH: &str = "scratch";
/// A compacted topic.
const COMPACTED: &str = "keys";
/// Replicas of a partition at most.
const REPLICAS_MAX: u64 = 3;

/// Virtual time within which all replicas are in sync and equal after the last fault.
const HEALED_US_MAX: u64 = 60_000_000;

/// Virtual time within which every partition takes writes again, with default timeouts, while one machine is sick.
const PAUSE_US_MAX: u64 = 8_000_000;

const SEEDS: u64 = 4;

/// What a run of [`COVERAGE_SEEDS`] clusters must have seen.
const COVERAGE: &[&str] = &[
    "ACLs",
    "ELR feature changes",
    "acknowledged changes",
    "added voters",
    "crashes in a write",
    "elections",
    "elections by damaged logs",
    "erased journals",
    "erased metadata directories",
    "erased voters",
    "failing disks",
    "fetched batches",
    "fetched snapshots",
    "firewall rules",
    "flipped bits",
    "full disks",
    "group assignments",
    "growths",
    "hanging disks",
    "other clusters at a voter's address",
    "producer id blocks",
    "readmitted voters",
    "removed voters",
    "restored voters",
    "takeovers",
    "topic changes",
    "wrong clocks",
    "acks=all records",
    "bursts",
    "cancelled reassignments",
    "duplicate processes",
    "empty disks",
    "incremental fetches",
    "log directory moves",
    "metadata recoveries",
    "min.insync.replicas changes",
    "offset commits",
    "other clusters",
    "power failures",
    "record deletions",
    "records compacted",
    "records read",
    "requested unclean elections",
    "restored disks",
    "stalled connections",
    "tombstones",
    "topic deletions",
];
const COVERAGE_SEEDS: u64 = 92;

fn run(plan: &Plan, bug: Option<Bug>, detail: Detail) -> Result<Summary, Box<Failure>> {
    let test = "several::a_cluster_keeps_its_promises";
    attempt(plan.seed, bug, (detail, test), |trace| play(plan, trace))
}

/// Plays the cluster of a seed, for a test that adds faults of its own.
pub fn run_seed(seed: u64, detail: Detail) -> Result<(), Box<Failure>> {
    run(&Plan::draw(seed), None, detail).map(drop)
}

/// In this seed, a follower's truncation meets a flipped base offset among its committed records.
#[test]
fn a_follower_that_loses_committed_records_in_a_truncation_leaves_the_isr() {
    let run = |detail| run(&Plan::draw(1277), None, detail).map(drop);
    let failures = collect_failures(1, 1, |_| run(Detail::Count), drop);
    report(&failures, |_| run(Detail::Text));
}

/// `SIM_CLUSTERS=300`: so many seeds; `SIM_FIRST=1000`: from that one on; `SIM_STEP=23`: only those of its theme.
/// `SIM_SEED=7`: only this one, aloud.
#[test]
fn a_cluster_keeps_its_promises() {
    let bug = planted::chosen_bug();
    let run = |seed, detail| run(&Plan::draw(seed), bug, detail);
    if let Some(seed) = number("SIM_SEED") {
        println!("{:?}", Plan::draw(seed));
        return run_aloud(seed, run);
    }
    let count = number("SIM_CLUSTERS").unwrap_or(SEEDS);
    let first = number("SIM_FIRST").unwrap_or(0);
    let step = number("SIM_STEP").unwrap_or(1);
    let mut total = Summary::default();
    let started = Instant::now();
    let play = |index| run(first + index * step, Detail::Count);
    let failures = collect_failures(count, usize::MAX, play, |summary| total += summary);
    println!("clusters {first}..{}: {total:?}", first + count * step);
    println!(
        "{:.0?} per cluster",
        started.elapsed() / count.max(1) as u32
    );
    report(&failures, |seed| run(seed, Detail::Text));
    if count >= COVERAGE_SEEDS && step <= 1 {
        total.counts.assert_covers(COVERAGE, count);
    }
}

fn assert_passes(seed: u64) {
    run_seed(seed, Detail::Count).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn replica_is_read_up_to_its_log_end_during_a_short_staging_write() {
    assert_passes(1_000_000_682);
}

#[test]
fn flipped_bit_in_a_batch_that_only_the_leader_had_reorders_no_records() {
    assert_passes(633);
}

#[test]
fn group_that_was_deleted_while_empty_repeats_its_epochs() {
    assert_passes(2374);
}

#[test]
fn first_batch_of_an_epoch_is_repaired_after_its_epoch_has_flipped() {
    assert_passes(2657);
}

#[test]
fn consumer_gets_the_true_base_offset_of_a_recent_batch() {
    assert_passes(2749);
}

#[test]
fn a_cluster_repeats_itself_with_its_seed() {
    for theme in [Theme::Duplicates, Theme::Commits] {
        let hash = || match run(&Plan::draw(theme.seed(0)), None, Detail::Text) {
            Ok(summary) => summary.hash,
            Err(failure) => panic!("{failure}"),
        };
        assert_eq!(hash(), hash());
    }
}
