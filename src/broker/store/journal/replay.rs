//! Writes the journals of a broker's log directories back to their segments, before any log is opened.
//!
//! Nothing is removed or ended before all that was written is durable, so a replay can be repeated after any crash.

use super::catalog::Catalog;
use super::listing::{Journal, Listing, at};
use super::names::{JournalKind, RunId};
use super::pending::{Pending, PendingLog, StoredSlot, write_slots};
use super::place::{Outcome, Placement};
use super::slots::{Slot, StreamId, StreamState};
use super::unplaced::{self, Unplaced};
use super::{by_offset, fence, parallel, staging};
use crate::io::Disk;
use crate::sorted::SortedMap;
use crate::types::PartitionId;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};

/// How many segments a replay syncs at once on a real disk, where concurrent syncs share the file system's commits.
/// As many threads read the topic ids of the partitions.
pub const REPLAY_SYNC_THREADS: usize = 32;

/// What a replay has done with the journals of one log directory.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Replayed {
    /// Journals that were read.
    pub journals: u64,
    /// Segments that were written and synced.
    pub segments: u64,
    /// Bytes written to them, whether they had been lost or not.
    pub bytes: u64,
    /// Blocks and durable batches with a wrong checksum. A power failure may tear the unacknowledged commits in flight.
    pub invalid_blocks: u64,
    /// The quarantine entries with batches that fit no log.
    pub unplaced: Vec<PathBuf>,
    /// What could not be read or written. The journals and all fences stay unless this is empty.
    pub failures: Vec<String>,
    /// Set if a journal seems to have been removed.
    pub warning: Option<String>,
}

/// Replays and removes the journals of one broker's log directories, and lifts their fences. The caller holds their locks.
///
/// A directory's result is an error if the directory or a ledger cannot be read or written. None of its logs may be opened
/// then, and the replay can be repeated.
pub fn replay_journals(
    disk: &dyn Disk,
    log_dirs: &[PathBuf],
    sync_threads: usize,
) -> Vec<Result<Replayed>> {
    let results = replay(disk, log_dirs, sync_threads).into_iter();
    results
        .map(|result| result.map(|(replayed, _)| replayed))
        .collect()
}

/// [`replay_journals`] for a broker, which opens logs only through ledgers with the returned rest.
pub(crate) fn replay(
    disk: &dyn Disk,
    log_dirs: &[PathBuf],
    sync_threads: usize,
) -> Vec<Result<(Replayed, Pending)>> {
    let mut replay = Replay::new(disk, log_dirs, sync_threads);
    replay.place_journals();
    replay.place_entries();
    replay.finish()
}

/// The replay at a shutdown. It leaves the quarantine entries to the next start, because the logs are closed.
pub(super) fn replay_at_shutdown(disk: &dyn Disk, log_dirs: &[PathBuf]) -> Vec<Error> {
    let mut replay = Replay::new(disk, log_dirs, 1);
    replay.place_journals();
    replay
        .finish()
        .into_iter()
        .filter_map(Result::err)
        .collect()
}

struct LogDir {
    listing: Listing,
    replayed: Replayed,
    pending: Pending,
}

/// A stream that has a slot, and had not ended.
struct SlotUser {
    kind: JournalKind,
    name: String,
    logs: Vec<PathBuf>,
    /// What it becomes unless one of its logs is pending.
    state: StreamState,
}

struct Replay<'a> {
    disk: &'a dyn Disk,
    threads: usize,
    log_dirs: Vec<Result<LogDir>>,
    catalog: Catalog,
    /// A log directory that has failed keeps its journals.
    has_unusable_journals: bool,
    /// By the log directory of their ledger.
    slot_users: SortedMap<(PathBuf, RunId, StreamId), SlotUser>,
}

impl<'a> Replay<'a> {
    fn new(disk: &'a dyn Disk, paths: &[PathBuf], threads: usize) -> Replay<'a> {
        let listings = Vec::from_iter(paths.iter().map(|it| Listing::read(disk, it)));
        let mut journals = listings
            .iter()
            .flatten()
            .flat_map(|it| &it.journals)
            .peekable();
        let has_work = journals.peek().is_some()
            || listings
                .iter()
                .flatten()
                .any(|it| !it.is_empty() || it.unplaced_entries().next().is_some());
        let with_markers = journals.any(|it| it.run.is_none());
        let (mut catalog, mut has_unusable_journals) = (Catalog::default(), false);
        let log_dirs = listings.into_iter().map(|listing| {
            let (listing, mut replayed) = (listing?, Replayed::default());
            if has_work {
                let added = prepare(disk, &listing)
                    .and_then(|()| catalog.add(disk, &listing, with_markers, threads));
                added.inspect_err(|_| has_unusable_journals |= !listing.journals.is_empty())?;
                replayed.warning = catalog.missing_journal_warning(disk, &listing);
            }
            let pending = Pending::default();
            Ok(LogDir {
                listing,
                replayed,
                pending,
            })
        });
        Replay {
            disk,
            threads,
            log_dirs: log_dirs.collect(),
            catalog,
            has_unusable_journals,
            slot_users: SortedMap::new(),
        }
    }

    fn usable(&self) -> impl Iterator<Item = &Listing> {
        self.log_dirs.iter().flatten().map(|it| &it.listing)
    }

    /// The log directory of a journal, a partition or an entry.
    fn parent_of(&mut self, path: &Path) -> &mut LogDir {
        let mut all = self.log_dirs.iter_mut().flatten();
        let found = all.find(|it| Some(&*it.listing.log_dir) == path.parent());
        found.expect("it is in a usable log directory")
    }

    fn place_journals(&mut self) {
        let paths = Vec::from_iter(self.usable().map(|it| it.log_dir.clone()));
        let journals = Vec::from_iter(self.usable().flat_map(|it| it.journals.iter().cloned()));
        let (scans, outcomes) =
            Placement::new(self.disk, &paths, Some(&self.catalog)).run(&journals);
        for outcome in &outcomes {
            self.note_slot_user(outcome);
        }
        for (directory, error) in std::mem::take(&mut self.catalog.unlisted) {
            let why = format!("cannot list {}: {error}", directory.display());
            for journal in journals.iter().filter(|it| it.run.is_none()) {
                self.block(journal, [directory.clone()], why.clone());
            }
        }
        for (journal, scanned) in journals.iter().zip(scans) {
            let replayed = &mut self.parent_of(&journal.path).replayed;
            replayed.journals += 1;
            replayed.invalid_blocks += scanned.invalid_blocks;
            if let Some(warning) = journal.warning(scanned.invalid_blocks) {
                warn!(invalid_blocks = scanned.invalid_blocks, "{warning}");
            }
            if let Some(error) = scanned.error {
                self.block_users_of(journal, &error, &outcomes);
            }
        }
        self.sync(outcomes);
    }

    fn note_slot_user(&mut self, outcome: &Outcome) {
        let (stream, journal) = (&outcome.stream, outcome.stream.journal());
        if let (Some(run), Some(_)) = (journal.run, stream.state) {
            let user = SlotUser {
                kind: journal.kind,
                name: stream.name.clone(),
                logs: Vec::from_iter(stream.log.clone()),
                state: StreamState::Ended,
            };
            self.slot_users.insert(
                (journal.log_dir().to_owned(), run, stream.label.stream()),
                user,
            );
        }
    }

    /// Keeps the partitions offline that may have entries in an unreadable journal.
    fn block_users_of(&mut self, journal: &Journal, error: &Error, outcomes: &[Outcome]) {
        let why = journal.explain(error);
        let Some(run) = journal.run else {
            let marked = Vec::from_iter(self.catalog.by_marker.values().flatten().cloned());
            return self.block(journal, marked, why);
        };
        // A staged stream is in one journal, but a durable one of 0.1.5 may be in those of several shards.
        let streams = outcomes.iter().map(|it| &it.stream).filter(|it| {
            let own = it.journal();
            match journal.kind {
                JournalKind::Durable => {
                    (own.log_dir(), own.run, own.kind)
                        == (journal.log_dir(), journal.run, journal.kind)
                }
                JournalKind::Staging => own == journal,
            }
        });
        let mut logs = Vec::from_iter(streams.filter_map(|it| it.log.clone()));
        for (index, slot) in self.catalog.slots(journal).iter().enumerate() {
            let Some(slot) = slot
                .as_ref()
                .filter(|it| (it.kind, it.state) == (journal.kind, StreamState::Open))
            else {
                continue;
            };
            let key = (
                journal.log_dir().to_owned(),
                run,
                StreamId::new(index, slot.generation),
            );
            self.slot_users.entry(key).or_insert_with(|| {
                let mut own = Vec::from_iter(self.catalog.named(&slot.directory).cloned());
                if own.is_empty() {
                    own.push(journal.log_dir().join(&slot.directory));
                }
                logs.extend(own.iter().cloned());
                SlotUser {
                    kind: journal.kind,
                    name: slot.directory.clone(),
                    logs: own,
                    state: StreamState::Ended,
                }
            });
        }
        self.block(journal, logs, why);
    }

    fn pending_log(&mut self, directory: PathBuf) -> &mut PendingLog {
        self.parent_of(&directory)
            .pending
            .logs
            .entry(directory)
            .or_default()
    }

    fn block(&mut self, journal: &Journal, logs: impl IntoIterator<Item = PathBuf>, why: String) {
        for log in logs {
            self.pending_log(log).obstacle = Some(why.clone());
        }
        self.fail(journal, why);
    }

    fn fail(&mut self, journal: &Journal, why: String) {
        let failures = &mut self.parent_of(&journal.path).replayed.failures;
        if failures.last() != Some(&why) {
            error!("{why}");
            failures.push(why);
        }
    }

    /// Makes the placed and the quarantined batches durable, and notes the others.
    fn sync(&mut self, outcomes: Vec<Outcome>) {
        // With whether the names on the way to it need a sync too. Both journals may have the same batches.
        let mut due: SortedMap<PathBuf, bool> = SortedMap::new();
        for outcome in &outcomes {
            for segment in outcome.segments.iter() {
                *due.entry(segment.clone()).or_default() |= !outcome.stream.is_in_place;
            }
            if let Some((_, Ok(segment))) = &outcome.kept {
                due.insert(segment.clone(), true);
            }
        }
        let (due, disk) = (Vec::from_iter(due), self.disk);
        let results = parallel::map(&due, self.threads, |(segment, with_names)| {
            unplaced::sync(disk, segment, *with_names)
        });
        // With whether it was counted.
        let mut results: SortedMap<PathBuf, (Result<()>, bool)> = due
            .into_iter()
            .zip(results)
            .map(|((segment, _), result)| (segment, (result, false)))
            .collect();
        for outcome in outcomes {
            let Outcome {
                stream,
                bytes,
                segments,
                kept,
                failure,
            } = outcome;
            let journal = stream.journals[0].clone();
            self.parent_of(&journal.path).replayed.bytes += bytes;
            for segment in segments {
                match results.get_mut(&segment).expect("it was due") {
                    (Ok(()), is_counted) => {
                        self.parent_of(&journal.path).replayed.segments +=
                            u64::from(!std::mem::replace(is_counted, true));
                    }
                    (Err(error), _) => {
                        let why =
                            at(&segment)(Error::new(error.kind(), error.to_string())).to_string();
                        self.block(&journal, stream.log.clone(), why);
                    }
                }
            }
            let mut unsaved = None;
            if let Some((kept, segment)) = kept {
                let synced = segment
                    .as_ref()
                    .and_then(|it| results[it].0.as_ref().map(|()| it));
                match synced {
                    Ok(segment) => {
                        let entry = segment.parent().expect("it is in an entry").to_owned();
                        let unplaced = &mut self.parent_of(&journal.path).replayed.unplaced;
                        if !unplaced.contains(&entry) {
                            unplaced.push(entry);
                        }
                    }
                    Err(error) => {
                        let (path, end) = (journal.path.clone(), kept.offsets.end);
                        self.note_unplaced(stream.partition(), Unplaced { path, end });
                        unsaved = Some(error.to_string());
                    }
                }
            }
            match (failure, stream.log.clone()) {
                (Some(error), Some(log)) => {
                    self.fail(&journal, error.to_string());
                    self.pending_log(log).streams.push(stream);
                    continue;
                }
                (failure, _) => unsaved = unsaved.or(failure.map(|it| it.to_string())),
            }
            if let Some(cause) = unsaved {
                let key = journal
                    .run
                    .map(|run| (journal.log_dir().to_owned(), run, stream.label.stream()));
                if let Some(user) = key.and_then(|it| self.slot_users.get_mut(&it)) {
                    user.state = StreamState::Detached;
                }
                let topic = stream.name.rsplit_once('-').unwrap_or_default().0;
                self.parent_of(&journal.path)
                    .pending
                    .unsaved
                    .push((topic.to_owned(), journal.path.clone()));
                let path = journal.path.display();
                self.fail(
                    &journal,
                    format!(
                        "cannot quarantine the records of {} in {path}: {cause}",
                        stream.name
                    ),
                );
            }
        }
    }

    fn note_unplaced(&mut self, partition: Option<PartitionId>, unplaced: Unplaced) {
        if let Some(id) = partition {
            let pending = &mut self.parent_of(&unplaced.path).pending;
            pending.unplaced.entry(id).or_default().push(unplaced);
        }
    }

    /// Gives the logs what earlier replays have quarantined: a missing directory may be back, or a gap filled.
    fn place_entries(&mut self) {
        let new = Vec::from_iter(
            self.log_dirs
                .iter()
                .flatten()
                .flat_map(|it| it.replayed.unplaced.clone()),
        );
        let mut by_partition: SortedMap<PartitionId, Vec<PathBuf>> = SortedMap::new();
        for entry in self.usable().flat_map(Listing::unplaced_entries).chain(new) {
            if !unplaced::remove_if_empty(self.disk, &entry)
                && let Some(id) = unplaced::partition_of(self.disk, &entry)
            {
                let entries = by_partition.entry(id).or_default();
                if !entries.contains(&entry) {
                    entries.push(entry);
                }
            }
        }
        for (id, entries) in by_partition {
            let log = self.catalog.live_log(
                self.disk,
                id,
                entries[0].parent().expect("it is in a log directory"),
            );
            let left = match log.filter(|it| !self.parent_of(it).pending.logs.contains_key(it)) {
                Some(log) => unplaced::adopt_all(self.disk, entries.clone(), &log).0,
                None => {
                    let described = |path: &PathBuf| Unplaced {
                        path: path.clone(),
                        end: unplaced::end_of(self.disk, path),
                    };
                    entries.iter().map(described).collect()
                }
            };
            for log_dir in self.log_dirs.iter_mut().flatten() {
                let is_gone = |entry: &PathBuf| {
                    entries.contains(entry) && left.iter().all(|it| it.path != *entry)
                };
                log_dir.replayed.unplaced.retain(|it| !is_gone(it));
            }
            for unplaced in left {
                if !entries.contains(&unplaced.path) {
                    self.parent_of(&unplaced.path)
                        .replayed
                        .unplaced
                        .push(unplaced.path.clone());
                }
                self.note_unplaced(Some(id), unplaced);
            }
        }
    }

    /// Removes the journals that are done. The fences stay in all log directories while any journal does.
    fn finish(mut self) -> Vec<Result<(Replayed, Pending)>> {
        let disk = self.disk;
        let mut slots = self.slots_to_record();
        let mut is_finished = !self.has_unusable_journals;
        for result in &mut self.log_dirs {
            let Ok(LogDir {
                listing,
                replayed,
                pending,
            }) = result
            else {
                continue;
            };
            let done = match replayed.failures.is_empty() {
                true => listing.remove_journals(disk),
                false => {
                    pending
                        .runs
                        .extend(listing.journals.iter().filter_map(|it| it.run));
                    write_slots(disk, &slots.remove(&listing.log_dir).unwrap_or_default())
                }
            };
            is_finished &= replayed.failures.is_empty() && done.is_ok();
            if let Err(error) = done {
                *result = Err(error);
            }
        }
        if is_finished {
            self.catalog.remove_markers(disk);
        }
        let results = self.log_dirs.into_iter().map(|result| {
            let LogDir {
                listing,
                mut replayed,
                mut pending,
            } = result?;
            if listing.is_empty() {
                // A copy of `meta.properties` may have a fence without any journal.
                if fence::is_raised(disk, &listing.log_dir)? {
                    replayed.warning = Some(fence::orphan_warning(&listing.log_dir));
                    fence::lift(disk, &listing.log_dir)?;
                }
            } else if is_finished {
                listing.release(disk)?;
            } else {
                pending.runs.extend(&listing.ledgers);
                if replayed.failures.is_empty() {
                    listing.empty_ledgers(disk)?;
                }
            }
            Ok((replayed, pending))
        });
        results.collect()
    }

    /// The slots of the log directories whose journals stay. They have to say which streams are done before any log changes.
    fn slots_to_record(&mut self) -> SortedMap<PathBuf, Vec<StoredSlot>> {
        // Of several generations, the last one stays in the map.
        let mut latest = SortedMap::new();
        for ((log_dir, run, stream), user) in std::mem::take(&mut self.slot_users) {
            latest.insert((log_dir, run, stream.slot()), (stream.generation(), user));
        }
        let mut slots: SortedMap<PathBuf, Vec<StoredSlot>> = SortedMap::new();
        for ((log_dir, run, index), (generation, user)) in latest {
            let ledger = log_dir.join(run.ledger_name());
            if self.parent_of(&ledger).replayed.failures.is_empty() {
                continue;
            }
            let waiting = user
                .logs
                .into_iter()
                .find(|it| self.parent_of(it).pending.logs.contains_key(it));
            let slot = Slot {
                generation,
                state: waiting.as_ref().map_or(user.state, |_| StreamState::Open),
                kind: user.kind,
                directory: user.name,
            };
            let stored = StoredSlot {
                ledger,
                index,
                slot,
            };
            if let Some(log) = waiting {
                self.pending_log(log).slots.push(stored.clone());
            }
            slots.entry(log_dir).or_default().push(stored);
        }
        slots
    }
}

fn prepare(disk: &dyn Disk, listing: &Listing) -> Result<()> {
    for journal in listing
        .journals
        .iter()
        .filter(|it| it.kind == JournalKind::Staging)
    {
        // A write that lacks this space reports it.
        let _ = disk.unlink(&journal.path.join(staging::RESERVE));
    }
    if listing.needs_fence() && fence::is_lifted(disk, &listing.log_dir)? {
        // Another broker may have closed the logs.
        by_offset::require_recovery(disk, &listing.log_dir)?;
    }
    Ok(())
}
