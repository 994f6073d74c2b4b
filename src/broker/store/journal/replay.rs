//! Writes the journals of a log directory back to its segments, before any of its logs is opened.
//!
//! Nothing is removed or ended before all that was written is durable, so a replay can be repeated after any crash.

use super::names::{JournalKind, RunId};
use super::pending::{Pending, StoredSlot, write_slots};
use super::place::{self, Batches, Extent};
use super::read::{Catalog, Journal, Listing, Stream, at};
use super::slots::{Slot, StreamId, StreamState};
use super::{fence, staging};
use crate::io::Disk;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::files;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::thread;

/// How many segments a replay syncs at once on a real disk, where concurrent syncs share the file system's commits.
pub const REPLAY_SYNC_THREADS: usize = 32;
/// How many segments are searched in all for the batches of an earlier release that have no marker.
const SEARCHES_MAX: usize = 1_000_000;
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

/// What a replay has done.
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
    /// What could not be read or written. The journals and the fence stay unless this is empty.
    pub failures: Vec<String>,
    /// Set if a journal seems to have been removed.
    pub warning: Option<String>,
}

/// Replays and removes the journals of any number of shards, and lifts the fence. The caller holds the directory's lock.
///
/// # Errors
/// The directory or a ledger cannot be read or written. No log may be opened then, and the replay can be repeated.
pub fn replay_journals(disk: &dyn Disk, log_dir: &Path, sync_threads: usize) -> Result<Replayed> {
    let (mut replayed, _) = replay(disk, log_dir, sync_threads)?;
    if replayed.journals == 0 && fence::is_raised(disk, log_dir)? {
        replayed.warning = Some(fence::orphan_warning(log_dir));
        fence::lift(disk, log_dir)?;
    }
    Ok(replayed)
}

/// [`replay_journals`] for a broker, which opens logs only through a ledger with the returned rest. A directory without
/// journals is left alone.
pub(crate) fn replay(
    disk: &dyn Disk,
    log_dir: &Path,
    sync_threads: usize,
) -> Result<(Replayed, Pending)> {
    let listing = Listing::read(disk, log_dir)?;
    if listing.is_empty() {
        return Ok(Default::default());
    }
    for journal in listing
        .journals
        .iter()
        .filter(|it| it.kind == JournalKind::Staging)
    {
        // A write that lacks this space reports it.
        let _ = disk.unlink(&journal.path.join(staging::RESERVE));
    }
    let is_unfenced = listing.needs_fence() && fence::is_lifted(disk, log_dir)?;
    if is_unfenced {
        // Another broker may have closed the logs that are about to grow.
        files::unlink_if_there(disk, &log_dir.join(CLEAN_SHUTDOWN))?;
        disk.sync_directory(log_dir)?;
    }
    let catalog = Catalog::read(disk, &listing)?;
    let mut replay = Replay {
        disk,
        log_dir,
        catalog: &catalog,
        is_unfenced,
        searches_left: SEARCHES_MAX,
        written: SortedSet::new(),
        leftovers: Vec::new(),
        streams: SortedMap::new(),
        replayed: Replayed::default(),
        pending: Pending::default(),
    };
    replay.replayed.warning = catalog.missing_journal_warning(disk, &listing)?;
    for (directory, error) in &catalog.unlisted {
        replay.block(
            [directory.clone()],
            format!("cannot list {}: {error}", directory.display()),
        );
    }
    let unreadable: Vec<_> = listing
        .journals
        .iter()
        .filter_map(|it| Some((it, replay.apply(it)?)))
        .collect();
    for (journal, error) in unreadable {
        replay.block_users_of(journal, &error);
    }
    replay.finish_writes(sync_threads);
    if replay.replayed.failures.is_empty() {
        listing.remove(disk)?;
        catalog.remove_markers(disk);
    } else {
        replay.record_progress()?;
        replay
            .pending
            .runs
            .extend(listing.journals.iter().filter_map(|it| it.run));
        replay.pending.runs.extend(&listing.ledgers);
    }
    Ok((replay.replayed, replay.pending))
}

struct Replay<'a> {
    disk: &'a dyn Disk,
    log_dir: &'a Path,
    catalog: &'a Catalog,
    is_unfenced: bool,
    searches_left: usize,
    /// The segments to sync.
    written: SortedSet<PathBuf>,
    leftovers: Vec<Leftover<'a>>,
    /// The streams that have a slot, and have not ended before.
    streams: SortedMap<(RunId, StreamId), Progress<'a>>,
    replayed: Replayed,
    pending: Pending,
}

/// Batches that the first attempt has not placed.
struct Leftover<'a> {
    journal: &'a Journal,
    stream: StreamId,
    target: Option<PathBuf>,
    batches: Batches,
}

struct Progress<'a> {
    journal: &'a Journal,
    partition: String,
    targets: Vec<PathBuf>,
    /// What it becomes unless one of its targets is pending.
    state: StreamState,
}

impl<'a> Replay<'a> {
    /// Returns why the journal could not be read in full.
    fn apply(&mut self, journal: &'a Journal) -> Option<Error> {
        let content = journal.read(self.disk, self.catalog);
        self.replayed.journals += 1;
        let invalid_blocks = journal.invalid_blocks(&content);
        self.replayed.invalid_blocks += invalid_blocks;
        if let Some(warning) = journal.warning(invalid_blocks) {
            tracing::warn!(invalid_blocks, "{warning}");
        }
        for stream in content.streams {
            self.apply_stream(journal, &stream);
        }
        content.error
    }

    fn apply_stream(&mut self, journal: &'a Journal, stream: &Stream) {
        let (targets, partition) = (
            self.catalog.targets(stream),
            self.catalog.partition_name(stream),
        );
        let mut batches = Batches {
            partition: partition.clone(),
            topic: stream.run.map(|_| stream.partition.topic),
            segment: stream.segment,
            kind: journal.kind,
            is_unfenced: self.is_unfenced && stream.run.is_some(),
            spans: stream
                .extents
                .iter()
                .flat_map(Extent::intact_spans)
                .collect(),
        };
        if let (Some(extent), Some(directory), JournalKind::Staging) =
            (stream.extents.last(), targets.first(), journal.kind)
        {
            let intact_end = batches
                .spans
                .last()
                .map_or(0, |it| it.end())
                .max(extent.all.position);
            if let dropped @ 1.. = extent.all.end().saturating_sub(intact_end) {
                tracing::warn!(
                    target: "millstream::store::journal::staging::replay",
                    "the last {dropped} staged bytes of {} are torn or corrupt",
                    batches.segment_path(directory).display()
                );
            }
        }
        let mut rests = Vec::new();
        for directory in &targets {
            let mut rest = batches.clone();
            // The second attempt reports a failure.
            let _ = self.write(&mut rest, directory);
            rests.push((Some(directory.clone()), rest));
        }
        if targets.is_empty() {
            self.drop_stored(stream, &mut batches);
            rests.push((None, batches));
        }
        for (target, batches) in rests {
            if !batches.spans.is_empty() {
                self.leftovers.push(Leftover {
                    journal,
                    stream: stream.id,
                    target,
                    batches,
                });
            }
        }
        if let Some(run) = stream.run
            && self.catalog.slot(run, stream.id).is_some()
        {
            let state = StreamState::Ended;
            self.streams.insert(
                (run, stream.id),
                Progress {
                    journal,
                    partition,
                    targets,
                    state,
                },
            );
        }
    }

    fn write(&mut self, batches: &mut Batches, directory: &Path) -> Result<()> {
        let segment = batches.segment_path(directory);
        let bytes = batches.write(self.disk, directory).map_err(at(&segment))?;
        self.replayed.bytes += bytes;
        self.written.extend((bytes > 0).then_some(segment));
        Ok(())
    }

    /// Drops the batches of a stream without a target that some log has.
    fn drop_stored(&mut self, stream: &Stream, batches: &mut Batches) {
        for directory in self.catalog.directories(stream) {
            batches.drop_stored(self.disk, directory);
        }
        // An earlier release's stream may be any partition's. The log that has its last batch has all.
        let (None, Some(span)) = (stream.run, batches.spans.last()) else {
            return;
        };
        let mut last = Batches {
            spans: vec![span.batches_from(span.bytes.len() - 1)],
            ..batches.clone()
        };
        let candidates = self.catalog.by_segment.get(&stream.segment);
        for directory in candidates.into_iter().flatten().take(self.searches_left) {
            self.searches_left -= 1;
            last.drop_stored(self.disk, directory);
            if last.spans.is_empty() {
                return batches.spans.clear();
            }
        }
    }

    /// Keeps the partitions offline that may have entries in an unreadable journal.
    fn block_users_of(&mut self, journal: &'a Journal, error: &Error) {
        let why = journal.explain(error);
        let Some(run) = journal.run else {
            return self.block(self.catalog.by_marker.values().flatten().cloned(), why);
        };
        for (index, slot) in self
            .catalog
            .ledgers
            .get(&run)
            .into_iter()
            .flatten()
            .enumerate()
        {
            if let Some(slot) = slot
                && (slot.kind, slot.state) == (journal.kind, StreamState::Open)
            {
                self.streams
                    .entry((run, StreamId::new(index, slot.generation)))
                    .or_insert(Progress {
                        journal,
                        partition: slot.directory.clone(),
                        targets: vec![self.log_dir.join(&slot.directory)],
                        state: StreamState::Ended,
                    });
            }
        }
        // A staged stream is in one journal, but a durable one may have moved between shards.
        let users = self.streams.values().filter(|it| match journal.kind {
            JournalKind::Durable => {
                (it.journal.run, it.journal.kind) == (journal.run, journal.kind)
            }
            JournalKind::Staging => it.journal.path == journal.path,
        });
        let directories = Vec::from_iter(users.flat_map(|it| it.targets.clone()));
        self.block(directories, why);
    }

    fn block(&mut self, directories: impl IntoIterator<Item = PathBuf>, why: String) {
        for directory in directories {
            self.pending.logs.entry(directory).or_default().obstacle = Some(why.clone());
        }
        self.fail(why);
    }

    fn fail(&mut self, why: String) {
        tracing::error!("{why}");
        self.replayed.failures.push(why);
    }

    /// Tries the leftovers again, because another journal may have filled a hole, and quarantines the rest. Then syncs.
    fn finish_writes(&mut self, sync_threads: usize) {
        let (mut entries, mut saved) = (Vec::new(), Vec::new());
        for mut leftover in std::mem::take(&mut self.leftovers) {
            if let Some(directory) = &leftover.target {
                if let Err(error) = self.write(&mut leftover.batches, directory) {
                    self.pending.logs.entry(directory.clone()).or_default();
                    self.fail(error.to_string());
                }
                if let Some(log) = self.pending.logs.get_mut(directory) {
                    log.batches.push(leftover.batches);
                    continue;
                }
            }
            if !leftover.batches.spans.is_empty() {
                match leftover.batches.quarantine(self.disk, self.log_dir) {
                    Ok(segment) => {
                        entries.push(segment);
                        saved.push(leftover);
                    }
                    Err(error) => self.leave_in_journal(&leftover, &error),
                }
            }
        }
        // Both journals may have the same batches, which then share an entry.
        let mut unplaced = SortedSet::new();
        let results = sync_all(self.disk, &entries, sync_threads);
        for ((segment, leftover), result) in entries.iter().zip(&saved).zip(results) {
            match result {
                Ok(()) => unplaced.extend(segment.parent().map(Path::to_owned)),
                Err(error) => self.leave_in_journal(leftover, &error),
            }
        }
        self.replayed.unplaced = Vec::from_iter(unplaced);
        let segments = Vec::from_iter(std::mem::take(&mut self.written));
        for (segment, result) in segments
            .iter()
            .zip(sync_all(self.disk, &segments, sync_threads))
        {
            match result.map_err(at(segment)) {
                Ok(()) => self.replayed.segments += 1,
                Err(error) => self.block(segment.parent().map(Path::to_owned), error.to_string()),
            }
        }
    }

    fn leave_in_journal(&mut self, leftover: &Leftover<'_>, error: &Error) {
        let (journal, partition) = (leftover.journal, &leftover.batches.partition);
        if let Some(run) = journal.run
            && let Some(progress) = self.streams.get_mut(&(run, leftover.stream))
        {
            progress.state = StreamState::Detached;
        }
        let topic = partition.rsplit_once('-').unwrap_or_default().0;
        self.pending
            .unsaved
            .push((topic.to_owned(), journal.path.clone()));
        let path = journal.path.display();
        self.fail(format!(
            "cannot quarantine the records of {partition} in {path}: {error}"
        ));
    }

    /// The journals stay, so their ledgers have to say which streams are done before any log changes.
    fn record_progress(&mut self) -> Result<()> {
        // Of several generations, the last one stays in the map.
        let mut latest = SortedMap::new();
        for ((run, stream), progress) in &self.streams {
            latest.insert((*run, stream.slot()), (stream.generation(), progress));
        }
        let mut slots = Vec::new();
        for ((run, index), (generation, progress)) in latest {
            let logs = &mut self.pending.logs;
            let waiting = progress.targets.iter().find(|it| logs.contains_key(*it));
            let slot = Slot {
                generation,
                state: waiting.map_or(progress.state, |_| StreamState::Open),
                kind: progress.journal.kind,
                directory: progress.partition.clone(),
            };
            let ledger = self.log_dir.join(run.ledger_name());
            let stored = StoredSlot {
                ledger,
                index,
                slot,
            };
            if let Some(log) = waiting.and_then(|it| logs.get_mut(it)) {
                log.streams.push(stored.clone());
            }
            slots.push(stored);
        }
        write_slots(self.disk, &slots)
    }
}

/// Returns a result for each segment. With one thread, the calls to the disk are in a fixed order.
fn sync_all(disk: &dyn Disk, segments: &[PathBuf], threads: usize) -> Vec<Result<()>> {
    let sync = |share: &[PathBuf]| Vec::from_iter(share.iter().map(|it| place::sync(disk, it)));
    if threads.min(segments.len()) <= 1 {
        return sync(segments);
    }
    thread::scope(|scope| {
        let spawned = segments
            .chunks(segments.len().div_ceil(threads))
            .map(|share| {
                let builder = thread::Builder::new().name("replay".into());
                (share, builder.spawn_scoped(scope, move || sync(share)))
            });
        let results =
            Vec::from_iter(spawned)
                .into_iter()
                .flat_map(|(share, spawned)| match spawned {
                    Ok(thread) => thread.join().expect("a sync does not panic"),
                    Err(_) => sync(share),
                });
        results.collect()
    })
}
