//! Staging. The loads of the simulation are too light to turn it on, so the seeds from [`FIRST_SEED`] on stage every small
//! append, in journals that are small enough to wrap and to fill up.
//!
//! `SIM_STAGED` sets the number of seeds here. `SIM_FIRST=1000000000` runs such seeds in the simulations of clusters, and
//! `SIM_STAGING=1` has every seed of every simulation stage.

use crate::broker::boot;
use crate::disk::SimDisk;
use crate::journal::{remove_deleted_files, run_seeds};
use crate::random::Random;
use crate::runs::{Failure, attempt, catch_all, number};
use crate::scenario::{Plan, play};
use crate::several;
use crate::shard_moves::with_moves;
use crate::trace::Detail;
use millstream::batch::crc32c;
use millstream::internal::{Bug, Round};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

pub const FIRST_SEED: u64 = 1_000_000_000;
const SEEDS: u64 = 48;

/// The sizes of a journal's page, of a frame's checksum, and of the header of an entry.
const PAGE_BYTES: usize = 4096;
const FRAME_CRC_BYTES: usize = 4;
const HEADER_BYTES: usize = 42;
/// The bytes after each header that the checksum covers too.
const CHECKED_BYTES: usize = 21;

/// The size of a slot in the ledger.
const SLOT_BYTES: usize = 512;

thread_local! {
    static APPENDS: Cell<u64> = const { Cell::new(0) };
}

/// What a seed adds to the settings of its brokers.
pub fn settings(seed: u64) -> Vec<(&'static str, &'static str)> {
    if seed < FIRST_SEED && number("SIM_STAGING").is_none() {
        return Vec::new();
    }
    let sizes = ["32768", "32768", "65536", "262144", "4194304"];
    let size = *Random::new(seed).fork("staging").pick(&sizes);
    vec![
        ("millstream.staging.min.writes.per.second", "0"),
        ("millstream.staging.bytes", size),
    ]
}

pub fn count(appends: u64) {
    APPENDS.set(APPENDS.get() + appends);
}

/// What a disk holds of a segment: its file, and what staging journals add to its end.
pub fn segment(disk: &SimDisk, path: &Path) -> Vec<u8> {
    extended(disk, path, disk.content(path).expect("a file"))
}

/// The content of a segment's file, and what staging journals add to its end.
pub fn extended(disk: &SimDisk, path: &Path, mut content: Vec<u8>) -> Vec<u8> {
    let partition = path.parent().expect("a partition");
    let log_dir = partition.parent().expect("a log directory");
    let names = disk.names(partition).unwrap_or_default();
    let number_in = |name: &str, suffix| name.strip_suffix(suffix)?.parse::<usize>().ok();
    let numbers = |suffix| names.iter().filter_map(move |name| number_in(name, suffix));
    let base = number_in(&path.file_name().expect("a file").to_string_lossy(), ".log");
    if base != numbers(".log").max() {
        return content;
    }
    let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, it| sum << 8 | usize::from(*it));
    let own_name = [
        partition.file_name().expect("a name").as_encoded_bytes(),
        b"\0",
    ]
    .concat();
    let mut staged = BTreeMap::new();
    let names = disk.names(log_dir).unwrap_or_default();
    let is_staging = names.iter().any(|it| it.starts_with("millstream.staging."));
    for name in names {
        let (run, journal) = match Vec::from_iter(name.split('.'))[..] {
            ["millstream", "staging", run, ..] => (run, log_dir.join(&name).join("journal")),
            // Staged batches with `flush.messages=1` have their only entry there.
            ["millstream", "journal", run, shard] if is_staging && shard != "ledger" => {
                (run, log_dir.join(&name))
            }
            _ => continue,
        };
        let ledger = disk
            .content(&log_dir.join(format!("millstream.journal.{run}.ledger")))
            .unwrap_or_default();
        let is_open = |stream: &[u8]| {
            let slot = ledger.as_chunks::<SLOT_BYTES>().0.get(number(&stream[..4]));
            slot.is_some_and(|slot| {
                slot[4..8] == stream[4..]
                    && slot[8] == 0
                    && slot[10..].starts_with(&own_name)
                    && crc32c(&slot[4..]).to_be_bytes() == slot[..4]
            })
        };
        let journal = disk.content(&journal);
        for page in journal.unwrap_or_default().as_chunks::<PAGE_BYTES>().0 {
            let mut rest = &page[..];
            while let Some(crc) = rest.split_off(..FRAME_CRC_BYTES) {
                let (mut headers, mut own) = (Vec::new(), Vec::new());
                while let Some(header) = rest.split_off(..HEADER_BYTES)
                    && let Some(bytes @ [_, ..]) = rest.split_off(..number(&header[40..]))
                {
                    headers.extend_from_slice(header);
                    headers.extend(bytes.iter().take(CHECKED_BYTES));
                    if base == Some(number(&header[28..36])) && is_open(&header[20..28]) {
                        own.push((number(&header[36..40]) % (1 << 31), bytes.to_vec()));
                    }
                }
                if headers.is_empty() || crc32c(&headers).to_be_bytes() != crc {
                    break;
                }
                staged.extend(own);
            }
        }
    }
    for (position, bytes) in staged {
        let present = content.len().checked_sub(position);
        content.extend_from_slice(present.and_then(|at| bytes.get(at..)).unwrap_or_default());
    }
    content
}

/// Runs so many seeds from [`FIRST_SEED`] on, or `SIM_SEED`, and checks that they stage.
pub fn run_staged(count: u64, run: impl Fn(u64, Detail) -> Result<(), Box<Failure>> + Sync) {
    let appends = AtomicU64::new(0);
    let first = FIRST_SEED + number("SIM_FIRST").unwrap_or(0) % FIRST_SEED;
    run_seeds(count, |seed, detail| {
        let result = match number("SIM_SEED") {
            Some(_) => run(seed, Detail::Aloud),
            None if seed < FIRST_SEED => run(first + seed, detail),
            None => run(seed, detail),
        };
        appends.fetch_add(APPENDS.take(), Relaxed);
        result
    });
    let appends = appends.into_inner();
    println!("{appends} staged appends in {count} seeds");
    assert!(appends >= 20 * count, "hardly anything was staged");
}

fn seed_count() -> u64 {
    number("SIM_STAGED").unwrap_or(SEEDS)
}

/// Partitions move between shards in every other seed. An operator removes `*.deleted` before each start.
fn run(seed: u64, bug: Option<Bug>, detail: Detail) -> Result<(), Box<Failure>> {
    let plan = Plan::draw(seed).with_staged_topics();
    let run = || {
        attempt(seed, bug, (detail, "staging::one_broker"), |trace| {
            let mut boot = boot(&plan);
            play::<Round>(
                &plan,
                Box::new(move |disk, sockets, seed, now| {
                    remove_deleted_files(disk);
                    boot(disk, sockets, seed, now)
                }),
                trace,
            );
        })
    };
    match seed % 2 {
        0 => run(),
        _ => with_moves(run).map(drop),
    }
}

#[test]
fn one_broker_loses_no_staged_record_when_it_is_killed() {
    run_staged(seed_count(), |seed, detail| run(seed, None, detail));
}

#[test]
fn staged_records_with_flush_messages_survive_power_failures() {
    run_staged(seed_count() / 4, |seed, detail| {
        let mut plan = Plan::draw(seed).with_durable_topics();
        let journal_bytes = *Random::new(seed)
            .fork("journal")
            .pick(&["65536", "4194304"]);
        plan.settings
            .push(("millstream.journal.bytes".into(), journal_bytes.into()));
        attempt(
            seed,
            None,
            (detail, "staging::staged_records_with_flush"),
            |trace| {
                play::<Round>(&plan, boot(&plan), trace);
            },
        )
    });
}

#[test]
fn torn_pages_of_the_journal_bring_no_stale_bytes_back() {
    // A kill within a batch's header, and a power failure that keeps some sectors of a page.
    for seed in [210, 237] {
        run(FIRST_SEED + seed, None, Detail::Text).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[test]
fn a_cluster_keeps_its_promises_with_staging() {
    run_staged(seed_count() / 8, several::run_seed);
}

#[test]
fn planted_bugs_of_staging_are_caught() {
    let bugs = [
        Bug::OnlyFirstBatchJournaled,
        Bug::StagingRecycledEarly,
        Bug::UnstagedWithoutWrite,
        Bug::SyncSkipsStaged,
    ];
    catch_all(&bugs.map(|bug| (bug, 300)), |seed, bug, detail| {
        run(FIRST_SEED + seed, bug, detail)
    });
}
