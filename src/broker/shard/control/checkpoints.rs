//! The checkpoint files of a log directory, one of each in every directory, with an offset per partition:
//!
//! ```text
//! recovery-point-offset-checkpoint  how far each log is durable: a start after a crash reads what lies beyond
//! log-start-offset-checkpoint       where logs begin out of which records were deleted
//! cleaner-offset-checkpoint         how far logs are compacted
//! replication-offset-checkpoint     the high watermarks of partitions with several replicas
//! ```
//!
//! Shards tell shard 0 of changes; it writes a file at that file's interval, or at once if an operation
//! waits for it. An entry that is too low
//! costs time at the next start, or has a log compacted once more. One that is too high would lose data: only
//! offsets whose fsync has returned get here, the entries of a partition that an image takes away are out of the
//! files before a log of the same name is created, and a truncated log takes no appends while an entry
//! lies beyond its end.

mod file;

mod writer;

use crate::log;
use crate::mail::{Change, ClosedLog, CutLog, HighWatermark, Mail, Outbox};
use crate::metadata::Image;
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::store::checkpoints as stored;
use crate::store::checkpoints::WriteAtShutdown;
use crate::types::{Now, Offset, PartitionId, ReturnTo, ShardId};
use file::{CheckpointFile, Key};
use std::sync::Arc;
use writer::{Awaiting, Waiter};

/// The file of how far logs are durable.
pub const RECOVERY_POINTS: &str = stored::RECOVERY_POINTS;
/// The file of log starts that lie behind the first segment's base.
pub const LOG_STARTS: &str = stored::LOG_STARTS;
/// The file of how far logs are compacted.
pub const CLEANED: &str = stored::CLEANED;
/// The file of high watermarks.
pub const HIGH_WATERMARKS: &str = stored::HIGH_WATERMARKS;

/// An offset per topic and partition, as in the files.
pub type Known = SortedMap<(Arc<str>, i32), Offset>;

/// What is to be in one of the files, in each log directory.
#[derive(Debug, Default)]
pub struct Checkpoint {
    name: &'static str,
    files: Vec<CheckpointFile>,
}

impl Checkpoint {
    /// That of this name, its files up to date.
    pub fn new(name: &'static str, known: Vec<Known>) -> Checkpoint {
        Checkpoint {
            name,
            files: known.into_iter().map(CheckpointFile::new).collect(),
        }
    }

    /// Its files' name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// What a directory's file is to say.
    pub fn known(&self, log_dir: usize) -> &Known {
        self.files[log_dir].entries()
    }

    /// The text of a directory's file.
    pub fn text(&self, log_dir: usize) -> String {
        text_of(self.known(log_dir))
    }
}

fn text_of(known: &Known) -> String {
    let offsets = (known.iter()).map(|((topic, index), at)| ((topic.to_string(), *index), *at));
    log::offsets_text(&offsets.collect())
}

/// The kinds of checkpoint, in the order of `Checkpoints::all`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    RecoveryPoints,
    LogStarts,
    Cleaned,
    HighWatermarks,
}

impl Kind {
    const ALL: [Kind; 4] = [
        Kind::RecoveryPoints,
        Kind::LogStarts,
        Kind::Cleaned,
        Kind::HighWatermarks,
    ];

    /// Those that are lowered before a truncation. The high watermark follows after it.
    const BEFORE_TRUNCATION: [Kind; 3] = [Kind::RecoveryPoints, Kind::LogStarts, Kind::Cleaned];

    fn of(self, log_dir: usize) -> FileId {
        FileId {
            kind: self,
            log_dir,
        }
    }
}

/// One checkpoint file of one log directory.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileId {
    kind: Kind,
    log_dir: usize,
}

/// What shard 0 knows of all logs.
#[derive(Default)]
pub struct Checkpoints {
    all: [Checkpoint; 4],
    /// Whose directories the start of a member has found, until its first image: the files know names only.
    found: SortedMap<(usize, (Arc<str>, i32)), PartitionId>,
    waiters: Vec<Waiter>,
    /// No file is due earlier.
    due_us: Option<u64>,
    /// The clean stop writes the files from here on.
    stopped: bool,
    /// Its write, while that waits for others.
    last_write: Option<WriteAtShutdown>,
}

impl Checkpoints {
    /// Takes over what was found at the start.
    pub fn new(
        recovery_points: Checkpoint,
        log_starts: Checkpoint,
        cleaned: Checkpoint,
        high_watermarks: Checkpoint,
    ) -> Checkpoints {
        Checkpoints {
            all: [recovery_points, log_starts, cleaned, high_watermarks],
            ..Checkpoints::default()
        }
    }

    fn file(&mut self, id: FileId) -> &mut CheckpointFile {
        &mut self.all[id.kind as usize].files[id.log_dir]
    }

    fn file_ids(&self) -> impl Iterator<Item = FileId> + use<> {
        (0..self.all[0].files.len()).flat_map(|log_dir| Kind::ALL.map(|kind| kind.of(log_dir)))
    }

    /// Sets or removes an entry. A change is written at `due_us` at the latest.
    fn set(&mut self, id: FileId, key: &Key, offset: Option<Offset>, due_us: u64) {
        self.file(id).set(key, offset, due_us);
        if let Some(due_us) = self.file(id).due_us() {
            self.is_due(due_us);
        }
    }

    /// Lowers a log's entries to its new end. Returns the files that may have higher ones on disk.
    fn lower(&mut self, log: &CutLog, kinds: &[Kind]) -> Vec<FileId> {
        let key = (log.topic.clone(), log.partition.index.0);
        let files = kinds.iter().map(|kind| kind.of(log.log_dir));
        files
            .filter(|id| self.file(*id).lower(&key, log.at))
            .collect()
    }

    /// Removes the entries that do not stay. Returns the files that may have such entries on disk.
    fn retain(&mut self, stays: impl Fn(usize, &Key) -> bool) -> Vec<FileId> {
        let files = self.file_ids();
        files
            .filter(|id| self.file(*id).retain(|key| stays(id.log_dir, key)))
            .collect()
    }

    /// Something is to be written, then at the latest.
    fn is_due(&mut self, at_us: u64) {
        self.due_us = Some(self.due_us.map_or(at_us, |due| due.min(at_us)));
    }

    /// When the files are to be written.
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// The names of the checkpoints that have entries on disk in a log directory.
    pub(super) fn stored_in(&self, log_dir: usize) -> Vec<&'static str> {
        let is_stored =
            |it: &&Checkpoint| it.files.get(log_dir).is_some_and(CheckpointFile::is_stored);
        self.all
            .iter()
            .filter(is_stored)
            .map(Checkpoint::name)
            .collect()
    }

    /// Has a checkpoint written whose file was removed.
    pub(super) fn rewrite(&mut self, log_dir: usize, name: &str) {
        if let Some(checkpoint) = self.all.iter_mut().find(|it| it.name == name) {
            checkpoint.files[log_dir].rewrite();
            self.is_due(0);
        }
    }

    /// The clean stop writes the files itself, from what the shards report.
    pub(crate) fn stop(&mut self) {
        self.stopped = true;
    }

    pub(super) fn note_durable(
        &mut self,
        env: &ShardEnv,
        now: Now,
        log_dir: usize,
        topic: Arc<str>,
        partition: PartitionId,
        recovery_point: Offset,
    ) {
        // A log that was deleted meanwhile: one of the same name may be there already.
        if !env.holds(partition) {
            return;
        }
        let interval_us = u64::from(env.config.recovery_point_checkpoint_ms) * 1000;
        let key = (topic, partition.index.0);
        let (file, due_us) = (
            Kind::RecoveryPoints.of(log_dir),
            now.monotonic_us + interval_us,
        );
        self.set(file, &key, Some(recovery_point), due_us);
    }

    /// A log begins there now; nothing where it begins with its first segment.
    pub(super) fn note_log_start(
        &mut self,
        env: &ShardEnv,
        now: Now,
        log_dir: usize,
        topic: Arc<str>,
        partition: PartitionId,
        log_start: Option<Offset>,
    ) {
        if !env.holds(partition) {
            return;
        }
        let interval_us = u64::from(env.config.log_start_checkpoint_ms) * 1000;
        let key = (topic, partition.index.0);
        let (file, due_us) = (Kind::LogStarts.of(log_dir), now.monotonic_us + interval_us);
        self.set(file, &key, log_start, due_us);
    }

    /// A log is compacted up to there: written at once, as in Kafka.
    pub(super) fn note_cleaned(
        &mut self,
        env: &ShardEnv,
        now: Now,
        log_dir: usize,
        topic: Arc<str>,
        partition: PartitionId,
        cleaned: Offset,
    ) {
        if !env.holds(partition) {
            return;
        }
        let key = (topic, partition.index.0);
        self.set(
            Kind::Cleaned.of(log_dir),
            &key,
            Some(cleaned),
            now.monotonic_us,
        );
    }

    /// The high watermarks of a shard's partitions with several replicas, as they are each
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub(super) fn note_high_watermarks(
        &mut self,
        env: &ShardEnv,
        now: Now,
        marks: Vec<HighWatermark>,
    ) {
        for mark in marks {
            if !env.holds(mark.partition) {
                continue;
            }
            let key = (mark.topic, mark.partition.index.0);
            let file = Kind::HighWatermarks.of(mark.log_dir);
            self.set(file, &key, Some(mark.offset), now.monotonic_us);
        }
    }

    /// Lowers all entries of a log to that offset. Its shard gets `CutNoted` when they are on disk.
    pub(super) fn note_cut(&mut self, from: ShardId, cut: &CutLog, out: &mut Outbox) {
        let files = self.lower(cut, &Kind::ALL);
        self.await_checkpoints(files, Awaiting::Cut(from, cut.partition), out);
    }

    /// A log is about to lie in another log directory: its shard hears when the files there know it.
    pub(super) fn note_place(
        &mut self,
        env: &ShardEnv,
        now: Now,
        from: ShardId,
        log: ClosedLog,
        out: &mut Outbox,
    ) {
        let ClosedLog {
            log_dir,
            topic,
            partition,
            first_segment,
            remembered,
        } = log;
        if !env.holds(partition) || self.stopped {
            let is_written = false;
            let mail = Mail::PlaceNoted {
                partition,
                is_written,
            };
            return out.mail.push_back((from, mail));
        }
        let key = (topic, partition.index.0);
        let some = |offset: Offset, least: Offset| Some(offset).filter(|it| *it > least);
        for (kind, offset) in [
            (Kind::RecoveryPoints, Some(remembered.recovery_point)),
            (Kind::LogStarts, some(remembered.log_start, first_segment)),
            (Kind::Cleaned, some(remembered.cleaned, Offset(0))),
            (
                Kind::HighWatermarks,
                some(remembered.high_watermark, Offset(0)),
            ),
        ] {
            self.set(kind.of(log_dir), &key, offset, now.monotonic_us);
        }
        let files = Kind::ALL.map(|kind| kind.of(log_dir));
        self.await_checkpoints(files.into(), Awaiting::Place(from, partition), out);
    }

    /// Partitions that a change takes from this broker go out of the files. Says whether the install has to wait for
    /// that.
    pub(crate) fn forget_departed(
        &mut self,
        env: &ShardEnv,
        install: u64,
        change: &Change,
    ) -> bool {
        if env.id != ShardId(0) {
            return false;
        }
        let departed = change.departed(&env.image, env.config.node_id);
        let departed: Vec<Key> = departed.map(|(name, index)| (name, index.0)).collect();
        if departed.is_empty() {
            return false;
        }
        let files = self
            .file_ids()
            .filter(|id| self.file(*id).remove(&departed));
        let files = files.collect();
        self.wait_for(files, Awaiting::Install(install))
    }

    /// Partitions that went while the broker was away go out of the files, before its first image makes others of
    /// their names.
    pub(crate) fn forget_strays(
        &mut self,
        env: &ShardEnv,
        from: ReturnTo,
        image: &Image,
        out: &mut Outbox,
    ) {
        let found = std::mem::take(&mut self.found);
        let stays = |log_dir, key: &(Arc<str>, i32)| {
            let id = found.get(&(log_dir, key.clone()));
            id.is_some_and(|id| image.has_replica(*id, env.config.node_id))
        };
        let files = self.retain(stays);
        self.await_checkpoints(files, Awaiting::FirstImage(from), out);
    }

    pub(crate) fn write_log_start(
        &mut self,
        from: ShardId,
        log_dir: usize,
        partition: PartitionId,
        log_start: Offset,
        out: &mut Outbox,
    ) {
        let operation = Awaiting::LogStart(from, partition, log_start);
        self.await_checkpoints(vec![Kind::LogStarts.of(log_dir)], operation, out);
    }

    pub(crate) fn prepare_truncation(&mut self, from: ShardId, log: &CutLog, out: &mut Outbox) {
        let files = self.lower(log, &Kind::BEFORE_TRUNCATION);
        self.await_checkpoints(files, Awaiting::Cut(from, log.partition), out);
    }

    pub(crate) fn lower_checkpoints(
        &mut self,
        from: ShardId,
        slot: u32,
        log: &CutLog,
        out: &mut Outbox,
    ) {
        let files = self.lower(log, &Kind::ALL);
        self.await_checkpoints(files, Awaiting::Appends(from, slot), out);
    }

    /// The start has found the directory of a partition.
    pub(crate) fn note_found(&mut self, id: PartitionId, log_dir: usize, topic: Arc<str>) {
        self.found.insert((log_dir, (topic, id.index.0)), id);
    }
}
