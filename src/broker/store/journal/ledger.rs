//! Records which streams of a log directory's journals have ended. All shards share it, because a stream of the durable
//! journal follows its partition to another shard.
//!
//! A shard assigns a stream in memory, and jobs write its [slot](super::slots). Ending a stream overwrites that slot, so it
//! needs no free space. The first stream creates the file and raises the [`fence`].

use super::block::Label;
use super::fence;
use super::listing::Listing;
use super::marks;
use super::names::{JournalKind, RunId};
use super::pending::Pending;
use super::replay::replay_at_shutdown;
use super::slots::{SLOT_BYTES, Slot, StreamId, StreamState};
use super::unplaced::Unplaced;
use crate::batch::crc32c;
use crate::io::{Disk, File, OpenMode};
use crate::job::{Job, Pool, jobs};
use crate::mutation::bug::Bug;
use crate::sorted::SortedMap;
use crate::store::files;
use crate::types::{PartitionId, ShardId};
use millstream_auth::internal::lock;
use std::fmt;
use std::io::{Error, ErrorKind, Result};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

/// The file begins with so many slots, and doubles.
const SLOTS_MIN: usize = 64;
const EIO: i32 = 5;

pub(crate) struct Ledger {
    log_dir: PathBuf,
    run: RunId,
    /// Never held across I/O, so no shard or job waits for another.
    streams: Mutex<Streams>,
}

#[derive(Default)]
struct Streams {
    /// By the name of their partition's directory.
    open: SortedMap<(String, StreamId), JournalKind>,
    /// The next stream of each free slot.
    free: Vec<StreamId>,
    slots: usize,
    file: Option<File>,
    /// The slots that are durable in it, and whether a job is adding more.
    stored_slots: usize,
    is_growing: bool,
    /// A [`RaiseFence`] was submitted, and has not failed.
    is_fence_requested: bool,
    /// The kernel reports a failed writeback only once.
    has_failed_sync: bool,
    /// How many ends were written, and how many of those are durable.
    ends: u64,
    synced_ends: u64,
    /// How many logs were opened, and how many of their directories have a durable name.
    logs: u64,
    named_logs: u64,
    /// The work that the replay at startup could not finish.
    pending: Pending,
}

/// What a job is about to do with a partition's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LogChange {
    /// Seals a segment, which compaction and retention may then change.
    Seal,
    /// Opens the log, and perhaps truncates it.
    Open,
    Quarantine,
    Delete,
}

impl Ledger {
    /// The ledgers of a broker's log directories, each with a run of its own. `unique` differs from start to start.
    pub(crate) fn for_log_dirs(
        log_dirs: Vec<(PathBuf, Pending)>,
        unique: &[u8],
    ) -> Vec<Arc<Ledger>> {
        let mut taken = Vec::from_iter(log_dirs.iter().flat_map(|(_, it)| it.runs.iter().copied()));
        let mut run = RunId(crc32c(unique));
        let ledgers = log_dirs.into_iter().map(|(log_dir, pending)| {
            while taken.contains(&run) {
                run.0 = run.0.wrapping_add(1);
            }
            taken.push(run);
            let streams = Mutex::new(Streams {
                pending,
                ..Streams::default()
            });
            Arc::new(Ledger {
                log_dir,
                run,
                streams,
            })
        });
        ledgers.collect()
    }

    /// The job that fences this log directory for the journals of another, unless that is done or under way.
    pub(crate) fn request_fence(self: &Arc<Ledger>) -> Option<RaiseFence> {
        let mut streams = self.lock();
        let is_due =
            streams.stored_slots == 0 && !std::mem::replace(&mut streams.is_fence_requested, true);
        is_due.then(|| RaiseFence {
            ledger: self.clone(),
        })
    }

    /// Whether a partition has unplaced records, or may have some once its log in that directory has been replayed.
    pub(crate) fn may_have_unplaced(&self, id: PartitionId, directory: &Path) -> bool {
        let pending = &self.lock().pending;
        pending.unplaced.contains_key(&id) || pending.logs.contains_key(directory)
    }

    pub(super) fn take_unplaced(&self, id: PartitionId) -> Vec<Unplaced> {
        self.lock().pending.unplaced.remove(&id).unwrap_or_default()
    }

    pub(super) fn note_unplaced(&self, id: PartitionId, unplaced: Vec<Unplaced>) {
        self.lock()
            .pending
            .unplaced
            .entry(id)
            .or_default()
            .extend(unplaced);
    }

    pub(crate) fn journal_name(&self, kind: JournalKind, shard: ShardId) -> String {
        self.run.journal_name(kind, shard)
    }

    /// The ledger's file, which exists once a stream has begun.
    pub(crate) fn path(&self) -> PathBuf {
        self.log_dir.join(self.run.ledger_name())
    }

    /// The topic and journal of batches that fit no log and could not be quarantined.
    pub(crate) fn unsaved(&self) -> Vec<(String, PathBuf)> {
        self.lock().pending.unsaved.clone()
    }

    /// Assigns a stream, which may get entries once [`Ledger::begin`] has succeeded.
    pub(in crate::store) fn assign(
        &self,
        kind: JournalKind,
        partition: PartitionId,
        directory: &Path,
    ) -> Label {
        let streams = &mut *self.lock();
        let stream = streams
            .free
            .pop()
            .unwrap_or(StreamId::new(streams.slots, 1));
        streams.slots = streams.slots.max(stream.slot() + 1);
        streams.open.insert((name_of(directory), stream), kind);
        Label::new(partition, stream)
    }

    /// Fails with `WouldBlock` while another job makes room for the stream.
    pub(super) fn begin(&self, disk: &dyn Disk, directory: &Path, label: Label) -> Result<()> {
        self.grow(disk, label.stream().slot())?;
        self.record(disk, directory, label.stream(), StreamState::Open)
    }

    pub(super) fn note_opened_log(&self) {
        self.lock().logs += 1;
    }

    /// Makes the directories of all opened logs durable, so that a replay can tell that a missing one was taken away.
    pub(super) fn sync_names(&self, disk: &dyn Disk) -> Result<()> {
        let (logs, named_logs) = {
            let streams = self.lock();
            (streams.logs, streams.named_logs)
        };
        if named_logs < logs {
            disk.sync_directory(&self.log_dir)?;
            let mut streams = self.lock();
            streams.named_logs = streams.named_logs.max(logs);
        }
        Ok(())
    }

    /// Makes the streams that have begun durable. If their journal is unreadable, nothing else keeps their partitions offline.
    pub(super) fn sync_beginnings(&self, disk: &dyn Disk) -> Result<()> {
        let file = self.lock().file.clone();
        file.map_or(Ok(()), |file| self.sync_file(disk, &file))
    }

    /// The end is durable after [`Ledger::sync`].
    pub(super) fn end(&self, disk: &dyn Disk, directory: &Path, label: Label) -> Result<()> {
        self.record(disk, directory, label.stream(), StreamState::Ended)
    }

    /// Makes all ends durable.
    pub(super) fn sync(&self, disk: &dyn Disk) -> Result<()> {
        let file = {
            let streams = self.lock();
            streams
                .file
                .clone()
                .filter(|_| streams.synced_ends < streams.ends)
        };
        file.map_or(Ok(()), |file| self.sync_file(disk, &file))
    }

    /// Whether a job that changes this directory has to be [`Guarded`].
    pub(crate) fn guards(&self, directory: &Path, change: LogChange) -> bool {
        if directory.parent() != Some(&self.log_dir) {
            return false;
        }
        let streams = self.lock();
        streams.synced_ends < streams.ends
            || change != LogChange::Seal
                && (!streams.of(directory).is_empty()
                    || streams.pending.logs.contains_key(directory))
    }

    /// Removes the journals and the fences once all logs are closed, unless a journal has batches that no log can take.
    pub(crate) fn close_all(disk: &dyn Disk, ledgers: &[Arc<Ledger>]) -> Vec<Error> {
        let finished = ledgers.iter().map(|ledger| {
            let listing = Listing::read(disk, &ledger.log_dir).ok()?;
            let have_all_ended = {
                let streams = ledger.lock();
                streams.free.len() == streams.slots
            };
            (have_all_ended && listing.journals.iter().all(|it| it.run == Some(ledger.run)))
                .then_some(listing)
        });
        let Some(listings) = finished.collect::<Option<Vec<Listing>>>() else {
            return replay_at_shutdown(
                disk,
                &Vec::from_iter(ledgers.iter().map(|it| it.log_dir.clone())),
            );
        };
        // A directory whose files were taken away has only its fence.
        let results = listings
            .iter()
            .map(|it| it.remove_journals(disk).and_then(|()| it.release(disk)));
        results.filter_map(Result::err).collect()
    }

    /// Makes sure that no replay undoes the change.
    fn prepare(&self, disk: &dyn Disk, directory: &Path, change: LogChange) -> Result<()> {
        let state = match change {
            LogChange::Seal => return self.sync(disk),
            LogChange::Open | LogChange::Quarantine => StreamState::Detached,
            LogChange::Delete => StreamState::Ended,
        };
        let (open, pending) = {
            let streams = self.lock();
            (
                streams.of(directory),
                streams.pending.logs.get(directory).cloned(),
            )
        };
        if let Some(pending) = pending {
            match change {
                LogChange::Open => {
                    for (id, unplaced) in pending.replay(disk, directory)? {
                        self.note_unplaced(id, vec![unplaced]);
                    }
                }
                _ => pending.close_streams(disk, state)?,
            }
            self.lock().pending.logs.remove(directory);
        }
        for stream in open {
            self.record(disk, directory, stream, state)?;
        }
        self.sync(disk)
    }

    fn grow(&self, disk: &dyn Disk, slot: usize) -> Result<()> {
        let (file, added) = {
            let mut streams = self.lock();
            if slot < streams.stored_slots {
                return Ok(());
            }
            if std::mem::replace(&mut streams.is_growing, true) {
                return Err(ErrorKind::WouldBlock.into());
            }
            let slots = streams.slots.next_power_of_two().max(SLOTS_MIN);
            (streams.file.clone(), streams.stored_slots..slots)
        };
        let result = self.add_slots(disk, file, &added);
        let mut streams = self.lock();
        streams.is_growing = false;
        result.inspect(|()| streams.stored_slots = added.end)
    }

    fn add_slots(&self, disk: &dyn Disk, file: Option<File>, slots: &Range<usize>) -> Result<()> {
        let file = match file {
            Some(file) => file,
            None => disk.open(&self.path(), OpenMode::CreateNew)?,
        };
        self.lock().file = Some(file.clone());
        let unused = Slot::UNUSED.encode().repeat(slots.len());
        files::write_all_at(disk, &file, (slots.start * SLOT_BYTES) as u64, &unused)?;
        self.sync_file(disk, &file)?;
        if slots.start == 0 {
            fence::raise(disk, &self.log_dir)?;
        }
        Ok(())
    }

    /// One job at a time works on a stream, so writes of a slot never overlap.
    fn record(
        &self,
        disk: &dyn Disk,
        directory: &Path,
        stream: StreamId,
        state: StreamState,
    ) -> Result<()> {
        let (key, is_end) = ((name_of(directory), stream), state != StreamState::Open);
        if is_end && Bug::JournalMarkerKept.is_planted() {
            return Ok(());
        }
        let (kind, file) = {
            let streams = self.lock();
            let Some(kind) = streams.open.get(&key).copied() else {
                return Ok(());
            };
            // A stream beyond the file has never begun.
            (
                kind,
                streams
                    .file
                    .clone()
                    .filter(|_| stream.slot() < streams.stored_slots),
            )
        };
        if let Some(file) = &file {
            let mark = directory.join(marks::name(self.run, stream));
            match state {
                StreamState::Open => drop(disk.open(&mark, OpenMode::Create)?),
                // A mark that stays only makes the next start careful.
                StreamState::Ended => drop(disk.unlink(&mark)),
                StreamState::Detached => {}
            }
            let (generation, directory) = (stream.generation(), key.0.clone());
            let slot = Slot {
                generation,
                state,
                kind,
                directory,
            };
            slot.write(disk, file, stream.slot())?;
        }
        let mut streams = self.lock();
        if is_end && streams.open.remove(&key).is_some() {
            streams.ends += u64::from(file.is_some());
            if state == StreamState::Ended
                && let Some(next) = stream.generation().checked_add(1)
            {
                streams.free.push(StreamId::new(stream.slot(), next));
            }
        }
        Ok(())
    }

    fn sync_file(&self, disk: &dyn Disk, file: &File) -> Result<()> {
        let ends = self.lock().ends;
        let result = disk.sync(file);
        let mut streams = self.lock();
        streams.has_failed_sync |= result.is_err();
        if streams.has_failed_sync {
            return Err(Error::from_raw_os_error(EIO));
        }
        streams.synced_ends = streams.synced_ends.max(ends);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Streams> {
        lock(&self.streams)
    }
}

impl fmt::Debug for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Ledger").field(&self.log_dir).finish()
    }
}

impl Streams {
    fn of(&self, directory: &Path) -> Vec<StreamId> {
        let name = name_of(directory);
        let keys = (name.clone(), StreamId(0))..=(name, StreamId(u64::MAX));
        self.open.range(keys).map(|(key, _)| key.1).collect()
    }
}

jobs! {
    /// Fences a log directory that has no stream yet. Its ledger shows a replay that no journal was removed.
    RaiseFence(disk, ledger: Arc<Ledger>) in Disk -> Result<()> {
        match ledger.grow(disk, 0) {
            // The first stream is raising it.
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            result => result.inspect_err(|_| ledger.lock().is_fence_requested = false),
        }
    }
}

/// A job that runs after the ledgers have recorded its change to these partition directories.
#[derive(Debug)]
pub(crate) struct Guarded<J> {
    pub(crate) logs: Vec<(Arc<Ledger>, PathBuf)>,
    pub(crate) change: LogChange,
    pub(crate) job: J,
}

impl<J, T, E> Job for Guarded<J>
where
    J: Job<Output = std::result::Result<T, E>>,
    T: fmt::Debug + Send + 'static,
    E: fmt::Debug + Send + From<Error> + 'static,
{
    type Output = J::Output;

    fn pool(&self) -> Pool {
        self.job.pool()
    }

    fn run(self, disk: &dyn Disk) -> J::Output {
        for (ledger, directory) in &self.logs {
            match (ledger.prepare(disk, directory, self.change), self.change) {
                // A deletion may be what frees the disk. No log of this name opens while its streams are open.
                (Err(error), LogChange::Delete | LogChange::Quarantine) => {
                    warn!(
                        "cannot end the journal entries of {}: {error}",
                        directory.display()
                    );
                }
                (result, _) => result?,
            }
        }
        self.job.run(disk)
    }
}

pub(super) fn name_of(directory: &Path) -> String {
    directory
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}
