//! The durable journal of one log directory, which all shards share: its file, and the commits on their way there.
//!
//! No shard owns it. Each copies its flushes into the open commit under a lock. Whichever finds that commit due submits
//! it, and tells the others when it has ended. So a disk has at most [`COMMITS_MAX`] in flight, however many shards there
//! are, and a shard that is alone needs no message.
//!
//! [`COMMITS_MAX`]: crate::store::journal::COMMITS_MAX

mod erasure;

use super::pacing::{Began, Pacing};
use super::space::{ALL_DUE, Space};
use super::{Journals, OpenJournalFile};
use crate::io::{Crc32c, DurableWrite, File};
use crate::mail::{Mail, Outbox};
use crate::mutation::bug::Bug;
use crate::shard::data::journal::lifetime_us;
use crate::shard::data::partitions::Partitions;
use crate::shard_env::ShardEnv;
use crate::store::journal::{
    Commit, FillJournal, JournalFile, JournalKind, OpenJournal, PageWriter,
};
use crate::store::{OpenCommit, is_of_the_disk};
use crate::types::{Few, Now, ShardId};
use millstream_auth::internal::lock;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, TryLockError};

const LOG_TARGET: &str = "millstream::shard::data::partitions::group_commit::writer";

/// A new journal is filled to so many times the bytes that commits have used, by at most so many bytes per job.
const FILL_FACTOR: u64 = 4;
const FILL_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// After an error the journal is bypassed, or not filled, for so long, in microseconds.
const RETRY_US: u64 = 1_000_000;
/// It counts as shared for so long after two shards have used it in turn, in microseconds.
const SHARED_US: u64 = 1_000_000;

/// Clones refer to the same journal. The lock is never held across I/O.
#[derive(Clone, Default)]
pub(crate) struct SharedJournal(Arc<Mutex<Writer>>);

impl SharedJournal {
    pub(super) fn lock(&self) -> MutexGuard<'_, Writer> {
        lock(&self.0)
    }

    /// `None` while another shard has the lock, which may be copying a whole commit.
    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, Writer>> {
        match self.0.try_lock() {
            Ok(writer) => Some(writer),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }
}

/// Set when the write of a commit has ended.
pub(super) type CommitResult = Arc<OnceLock<io::Result<()>>>;

#[derive(Default)]
pub(super) struct Writer {
    /// The log directory, for the log. It is set by the first attempt to open the file.
    directory: PathBuf,
    name: String,
    file: Option<(JournalFile, Space)>,
    /// The file has lost its name or its ledger, and is bypassed.
    is_abandoned: bool,
    /// A new one may then be created once no record depends on it.
    is_renewable: bool,
    /// A job creates, fills or erases the file.
    is_growing: bool,
    fill_retry_us: u64,
    /// That job erases, so no lap may take another extent.
    is_erasing: bool,
    /// When the next erasure begins. `None` if nothing was written since the last one began.
    erasure_us: Option<u64>,
    /// Since it could not be created or written: until when it is bypassed.
    retry_us: Option<u64>,
    open: Option<Open>,
    /// The lap of each write in flight.
    in_flight: Vec<u64>,
    pub(super) pacing: Pacing,
    /// The shards whose flushes wait for a job to end, or for the open commit to leave.
    waiting: Vec<ShardId>,
    /// The shards that may owe a checkpoint of this lap, and of the previous one.
    debtors: [Vec<ShardId>; 2],
    last_shard: Option<ShardId>,
    shared_until_us: u64,
}

/// The commit that flushes are joining.
pub(super) struct Open {
    pub(super) commit: OpenCommit,
    pub(super) result: CommitResult,
    file: File,
    members: Few<ShardId>,
}

/// A write in flight, on the shard that has submitted it.
pub(super) struct Submitted {
    lap_number: u64,
    began: Began,
    result: CommitResult,
    members: Few<ShardId>,
}

/// What becomes of a flush that fits no commit now.
pub(super) enum Room {
    Found,
    /// A job has to end first.
    Awaited,
    /// The lap is full, so the previous one has to be released.
    InNextLap,
    Nowhere,
}

fn add(shards: &mut Vec<ShardId>, shard: ShardId) {
    if !shards.contains(&shard) {
        shards.push(shard);
    }
}

fn notify(shards: impl IntoIterator<Item = ShardId>, own: ShardId, out: &mut Outbox) {
    let others = shards.into_iter().filter(|shard| *shard != own);
    out.mail.extend(others.map(|shard| (shard, Mail::Journal)));
}

fn lap_extents(file: &JournalFile, env: &ShardEnv) -> u64 {
    file.lap_extents_max.min(env.active_shards.count().into())
}

impl Writer {
    pub(super) fn is_bypassed(&self, now_us: u64) -> bool {
        self.retry_us.is_some_and(|it| now_us < it)
    }

    pub(super) fn space(&self) -> Option<&Space> {
        self.file.as_ref().map(|(_, space)| space)
    }

    pub(super) fn has_open_commit(&self) -> bool {
        self.open.is_some()
    }

    /// When the next write may begin; `None` if one has to end first.
    pub(super) fn next_write_us(&self) -> Option<u64> {
        self.pacing.next_write_us(self.in_flight.len())
    }

    /// Notes that a shard has flushes. Returns whether another one has had some lately.
    pub(super) fn is_shared_by(&mut self, shard: ShardId, now_us: u64) -> bool {
        if self
            .last_shard
            .replace(shard)
            .is_some_and(|last| last != shard)
        {
            self.shared_until_us = now_us + SHARED_US;
        }
        now_us < self.shared_until_us
    }

    /// Has the shard told when the journal may take more.
    pub(super) fn wait(&mut self, shard: ShardId) {
        add(&mut self.waiting, shard);
    }

    /// Has the shard told when the checkpoint of either lap falls due.
    pub(super) fn add_debtor(&mut self, shard: ShardId) {
        self.debtors.iter_mut().for_each(|it| add(it, shard));
    }

    pub(super) fn open_file(&mut self, log_dir: usize, env: &mut ShardEnv, out: &mut Outbox) {
        if std::mem::replace(&mut self.is_growing, true) {
            return;
        }
        self.directory = env.placement.log_dirs[log_dir].0.to_path_buf();
        self.name = env.ledgers[log_dir].journal_name(JournalKind::Durable, env.id);
        env.fence_other_log_dirs(log_dir, out);
        let job = OpenJournal {
            log_dir: env.placement.log_dirs[log_dir].0.clone(),
            name: self.name.clone(),
            bytes_max: env.config.journal_bytes().expect("the journal is on"),
            shards: env.shards,
        };
        let then = move |partitions: &mut Partitions,
                         _: &mut (),
                         now: Now,
                         opened: io::Result<JournalFile>,
                         out: &mut Outbox| {
            let mut writer = partitions.journals.resume(log_dir).lock();
            writer.end_growth(partitions.env.id, out);
            match opened {
                Ok(file) => {
                    let space = Space::new(file.extent_bytes);
                    writer.file = Some((file, space));
                }
                Err(error) => {
                    writer.suspend(now, &error);
                    report_failed_disk(&partitions.env, log_dir, &error, out);
                }
            }
        };
        env.submit_in(log_dir, job, out, then);
    }

    fn end_growth(&mut self, own: ShardId, out: &mut Outbox) {
        (self.is_growing, self.is_erasing) = (false, false);
        notify(self.waiting.drain(..), own, out);
    }

    /// The open commit, which is begun if there is none. [`Writer::end_join`] has to follow.
    pub(super) fn begin_join(&mut self, crc: Crc32c) -> &mut Open {
        let (file, space) = self.file.as_mut().expect("the journal is open");
        self.open.get_or_insert_with(|| {
            let (handle, mut buffer) = file.idle.pop().expect("pacing limits the commits");
            buffer.clear();
            let mut space_max = space.room().min(buffer.capacity() as u64);
            if !Bug::JournalWriteOvertakesFill.is_planted() {
                space_max = space_max.min(file.filled.saturating_sub(space.position()));
            }
            Open {
                commit: OpenCommit {
                    pages: PageWriter::with_buffer(crc, buffer),
                    entry_bytes: 0,
                    space_max,
                },
                result: CommitResult::default(),
                file: handle,
                members: Few::new(),
            }
        })
    }

    /// `member` is the shard, if any of its flushes has joined.
    pub(super) fn end_join(&mut self, member: Option<ShardId>) {
        let open = self.open.as_mut().expect("a join has begun");
        if let Some(shard) = member.filter(|shard| !open.members.contains(shard)) {
            open.members.push(shard);
            add(&mut self.debtors[0], shard);
        }
        if let Some(empty) = self.open.take_if(|open| open.members.is_empty()) {
            let (file, _) = self.file.as_mut().expect("the journal is open");
            file.idle
                .push((empty.file, empty.commit.pages.into_pages()));
        }
    }

    /// Submits the open commit if it is due. Returns whether there is none now.
    pub(super) fn submit(
        &mut self,
        log_dir: usize,
        env: &mut ShardEnv,
        now_us: u64,
        out: &mut Outbox,
    ) -> bool {
        let is_due = self.next_write_us().is_some_and(|it| it <= now_us);
        let Some(open) = self.open.take_if(|_| is_due) else {
            return self.open.is_none();
        };
        let (file, space) = self.file.as_mut().expect("the journal is open");
        let mut write = DurableWrite {
            file: open.file,
            position: space.position(),
            buffer: open.commit.pages.into_pages(),
        };
        // It still fits, because all bounds of its space are aligned.
        write.buffer.pad(file.alignment as usize);
        if space.take(write.buffer.len() as u64, lap_extents(file, env)) {
            notify(self.debtors[1].iter().copied(), env.id, out);
        }
        notify(self.waiting.drain(..), env.id, out);
        let submitted = Submitted {
            lap_number: space.lap_number,
            began: self.pacing.begin(now_us, self.in_flight.len()),
            result: open.result,
            members: open.members,
        };
        self.in_flight.push(space.lap_number);
        let then = move |journals: &mut Journals, _: &mut (), now, written, out: &mut Outbox| {
            journals.on_written(now, log_dir, submitted, written, out);
        };
        env.submit_in(log_dir, Commit { write }, out, then);
        self.erasure_us
            .get_or_insert_with(|| now_us + lifetime_us(env));
        // Under load, another commit is open at most other times.
        self.advance_erasure(log_dir, env, now_us, out);
        true
    }

    /// Takes the end of a write that this shard has submitted.
    pub(super) fn on_written(
        &mut self,
        now: Now,
        own: ShardId,
        submitted: Submitted,
        (write, result): (DurableWrite, io::Result<()>),
        out: &mut Outbox,
    ) {
        match &result {
            Ok(()) => {
                if self
                    .retry_us
                    .take_if(|it| *it <= now.monotonic_us)
                    .is_some()
                {
                    info!(target: LOG_TARGET, "the journal in {} works again", self.directory.display());
                }
                self.pacing.end(submitted.began, now.monotonic_us);
            }
            Err(error) => self.suspend(now, error),
        }
        let at = self
            .in_flight
            .iter()
            .position(|it| *it == submitted.lap_number);
        self.in_flight.swap_remove(at.expect("it is in flight"));
        let (file, _) = self.file.as_mut().expect("the journal is open");
        file.idle.push((write.file, write.buffer));
        submitted.result.set(result).expect("a write ends once");
        let members = &submitted.members;
        let waiting = self.waiting.drain(..).filter(|it| !members.contains(it));
        notify(members.iter().copied().chain(waiting), own, out);
    }

    /// Looks for room for a flush that needs so many bytes. No commit is open.
    pub(super) fn find_room(
        &mut self,
        (log_dir, needed): (usize, u64),
        env: &mut ShardEnv,
        now_us: u64,
        out: &mut Outbox,
    ) -> Room {
        let (file, space) = self.file.as_mut().expect("the journal is open");
        if needed <= space.room() {
            // A burst has outrun the zeros. One sync of those costs less than one for each partition. But a lap that an
            // erasure has begun may lie far beyond them.
            let is_near = space.position() <= file.filled + FILL_BYTES_MAX;
            self.fill_ahead((log_dir, needed), env, now_us, out);
            return match self.is_growing && is_near {
                true => Room::Awaited,
                false => Room::Nowhere,
            };
        }
        if needed > file.extent_bytes {
            return Room::Nowhere;
        }
        if self.is_erasing {
            return Room::Awaited;
        }
        if space.extend_lap(lap_extents(file, env)) {
            return Room::Found;
        }
        if space.raise_due(ALL_DUE) {
            notify(self.debtors[1].iter().copied(), env.id, out);
        }
        Room::InNextLap
    }

    /// Begins the next lap if the previous one is released, and no write to it is in flight, which could land on a later one.
    pub(super) fn begin_lap(&mut self) -> Room {
        let (_, space) = self.file.as_mut().expect("the journal is open");
        if space.is_previous_lap_held() {
            return Room::Nowhere;
        }
        if self.in_flight.iter().any(|lap| *lap != space.lap_number)
            && !Bug::JournalLapsWriteInFlight.is_planted()
        {
            return Room::Awaited;
        }
        space.begin_lap();
        self.debtors.swap(0, 1);
        self.debtors[0].clear();
        Room::Found
    }

    /// Keeps the zeros well ahead of the commits, the next of which needs so many bytes.
    pub(super) fn fill_ahead(
        &mut self,
        (log_dir, needed): (usize, u64),
        env: &mut ShardEnv,
        now_us: u64,
        out: &mut Outbox,
    ) {
        let (file, space) = self.file.as_ref().expect("the journal is open");
        let (used, size) = (
            space.position() + needed,
            space.file_bytes(lap_extents(file, env)),
        );
        let wanted = (FILL_FACTOR * used).min(used + 2 * file.extent_bytes);
        let end = wanted
            .min(file.filled + FILL_BYTES_MAX)
            .next_multiple_of(file.growth_bytes)
            .min(size);
        if end <= file.filled || self.is_growing || now_us < self.fill_retry_us {
            return;
        }
        self.is_growing = true;
        let job = FillJournal {
            file: file.file.clone(),
            range: file.filled..end,
            size,
        };
        let then = move |partitions: &mut Partitions,
                         _: &mut (),
                         now: Now,
                         result: io::Result<()>,
                         out: &mut Outbox| {
            let mut writer = partitions.journals.resume(log_dir).lock();
            writer.end_growth(partitions.env.id, out);
            match result {
                Ok(()) => {
                    writer.file.as_mut().expect("the journal is open").0.filled = end;
                    writer.fill_retry_us = 0;
                }
                Err(error) => {
                    if writer.fill_retry_us == 0 {
                        warn!(
                            target: LOG_TARGET,
                            "cannot extend the journal in {}: {error}",
                            writer.directory.display()
                        );
                    }
                    writer.fill_retry_us = now.monotonic_us + RETRY_US;
                    report_failed_disk(&partitions.env, log_dir, &error, out);
                }
            }
        };
        env.submit_in(log_dir, job, out, then);
    }

    pub(super) fn file_in_use(&self) -> Option<OpenJournalFile> {
        let (journal, _) = self.file.as_ref().filter(|_| !self.is_abandoned)?;
        Some(OpenJournalFile {
            kind: JournalKind::Durable,
            path: self.directory.join(&self.name),
            file: journal.file.clone(),
        })
    }

    /// Bypasses the journal, and makes the checkpoints of both laps due. Returns whether `file` was still in use.
    pub(super) fn abandon(
        &mut self,
        file: &File,
        is_renewable: bool,
        own: ShardId,
        out: &mut Outbox,
    ) -> bool {
        let in_use = self.file.as_mut().filter(|_| !self.is_abandoned);
        let Some((_, space)) = in_use.filter(|(it, _)| it.file.number() == file.number()) else {
            return false;
        };
        space.end_laps();
        (self.is_abandoned, self.is_renewable) = (true, is_renewable);
        self.retry_us = Some(u64::MAX);
        let debtors = self.debtors.iter().flatten().copied();
        notify(debtors.chain(self.waiting.drain(..)), own, out);
        true
    }

    /// Lets the next flush create a new journal. A commit in that must not follow bytes that only the old one has.
    pub(super) fn renew_if_released(&mut self) {
        let is_idle = self.open.is_none() && self.in_flight.is_empty() && !self.is_growing;
        if self.is_renewable && is_idle && self.space().is_some_and(Space::is_released) {
            (self.is_abandoned, self.is_renewable) = (false, false);
            (self.file, self.retry_us) = (None, Some(0));
        }
    }

    /// Bypasses the journal for a while, or for good if its disk has failed.
    #[cold]
    fn suspend(&mut self, now: Now, error: &io::Error) {
        if self.retry_us.is_none() {
            warn!(
                target: LOG_TARGET,
                "cannot write the journal in {}, so segments are synced one by one: {error}",
                self.directory.display()
            );
        }
        self.retry_us = self.retry_us.max(Some(match is_of_the_disk(error) {
            true => u64::MAX,
            false => now.monotonic_us + RETRY_US,
        }));
    }
}

fn report_failed_disk(env: &ShardEnv, log_dir: usize, error: &io::Error, out: &mut Outbox) {
    if is_of_the_disk(error) {
        env.tell_of_log_dir(
            log_dir,
            &format!("writing zeros to a journal: {error}"),
            out,
        );
    }
}
