//! The checkpoint files of a log directory, one of each in every directory, with an offset per partition:
//!
//! ```text
//! recovery-point-offset-checkpoint  how far each log is durable: a start after a crash reads what lies beyond
//! log-start-offset-checkpoint       where logs begin out of which records were deleted
//! cleaner-offset-checkpoint         how far logs are compacted
//! replication-offset-checkpoint     the high watermarks of partitions with several replicas
//! ```
//!
//! Shards tell shard 0 of changes; it writes a file at most once per that file's interval. An entry that is too low
//! costs time at the next start, or has a log compacted once more. One that is too high would lose data: only
//! offsets whose fsync has returned get here, an image that takes a partition away is not in force before its entries
//! are out of the files (a log of the same name may come next), and a log is not cut before nothing here lies behind
//! the cut.

use super::mail::ClosedLog;
use super::{Answer, Change, FoundDirectory, Mail, Outbox, ReturnTo, Shard, Waiting};
use crate::log;
use crate::metadata::Image;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{Task, TaskOutcome};
use crate::types::{Now, Offset, PartitionId, ShardId};
use std::path::PathBuf;
use std::sync::Arc;

/// The file of how far logs are durable.
pub const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// The file of log starts that lie behind the first segment's base.
pub const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// The file of how far logs are compacted.
pub const CLEANED: &str = "cleaner-offset-checkpoint";
/// The file of high watermarks.
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";

/// After so long files that could not be written are tried again, microseconds.
const WRITE_AGAIN_US: u64 = 5_000_000;

/// An offset per topic and partition, as in the files.
pub type Known = SortedMap<(Arc<str>, i32), Offset>;

/// What is to be in one of the files, in each log directory.
#[derive(Debug, Default)]
pub struct Checkpoint {
    name: &'static str,
    known: Vec<Known>,
    /// Directories whose file says something else.
    is_behind: Vec<bool>,
}

impl Checkpoint {
    /// That of this name, its files up to date.
    pub fn new(name: &'static str, known: Vec<Known>) -> Checkpoint {
        Checkpoint {
            name,
            is_behind: vec![false; known.len()],
            known,
        }
    }

    /// Its files' name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// What a directory's file is to say.
    pub fn known(&self, log_dir: usize) -> &Known {
        &self.known[log_dir]
    }

    /// The text of a directory's file.
    pub fn text(&self, log_dir: usize) -> String {
        let offsets = self.known[log_dir].iter();
        let offsets = offsets.map(|((topic, index), at)| ((topic.to_string(), *index), *at));
        log::offsets_text(&offsets.collect())
    }

    /// An entry is that now, or none. Says whether it was another.
    fn set(&mut self, log_dir: usize, key: (Arc<str>, i32), offset: Option<Offset>) -> bool {
        let known = &mut self.known[log_dir];
        let before = match offset {
            Some(offset) => known.insert(key, offset),
            None => known.remove(&key),
        };
        self.is_behind[log_dir] |= before != offset;
        before != offset
    }

    /// An entry says no more than that. Says whether it did.
    fn lower(&mut self, log_dir: usize, key: &(Arc<str>, i32), offset: Offset) -> bool {
        let entry = self.known[log_dir].get_mut(key);
        let Some(entry) = entry.filter(|entry| **entry > offset) else {
            return false;
        };
        *entry = offset;
        self.is_behind[log_dir] = true;
        true
    }

    /// Entries stay that this holds for, by directory and partition. Says whether any went.
    fn retain(&mut self, stays: impl Fn(usize, &(Arc<str>, i32)) -> bool) -> bool {
        let mut any = false;
        for (log_dir, known) in self.known.iter_mut().enumerate() {
            let before = known.len();
            known.retain(|key, _| stays(log_dir, key));
            self.is_behind[log_dir] |= known.len() < before;
            any |= known.len() < before;
        }
        any
    }
}

/// Something that goes on when the files say what is known now.
enum Awaiting {
    Install(u64),
    FirstImage(ReturnTo),
    Cut(ShardId, PartitionId),
    Place(ShardId, PartitionId),
}

/// What shard 0 knows of all logs.
#[derive(Default)]
pub struct Checkpoints {
    recovery_points: Checkpoint,
    log_starts: Checkpoint,
    cleaned: Checkpoint,
    high_watermarks: Checkpoint,
    /// Whose directories the start of a member has found, until its first image: the files know names only.
    found: SortedMap<(usize, (Arc<str>, i32)), PartitionId>,
    /// Installs and cuts that wait for the next write.
    awaiting: Vec<Awaiting>,
    /// Those that wait for the write under way.
    written_for: Vec<Awaiting>,
    due_us: Option<u64>,
    writing: bool,
    /// The last write has failed, which has been said.
    is_failing: bool,
    /// The clean stop writes the files from here on.
    stopped: bool,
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
            recovery_points,
            log_starts,
            cleaned,
            high_watermarks,
            ..Checkpoints::default()
        }
    }

    fn all(&mut self) -> [&mut Checkpoint; 4] {
        [
            &mut self.recovery_points,
            &mut self.log_starts,
            &mut self.cleaned,
            &mut self.high_watermarks,
        ]
    }

    /// Drops the entries that this does not hold for, and has the files written at once. Says whether there were any:
    /// only then `awaiting` waits.
    fn retain(
        &mut self,
        stays: impl Fn(usize, &(Arc<str>, i32)) -> bool,
        awaiting: Awaiting,
    ) -> bool {
        let any = self.all().map(|it| it.retain(&stays)).contains(&true);
        if any {
            self.awaiting.push(awaiting);
            self.is_due(0);
        }
        any
    }

    /// Something is to be written, then at the latest.
    fn is_due(&mut self, at_us: u64) {
        self.due_us = Some(self.due_us.map_or(at_us, |due| due.min(at_us)));
    }

    /// When the files are to be written.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us.filter(|_| !self.writing && !self.stopped)
    }

    /// The clean stop writes the files itself, from what the shards report.
    pub(super) fn stop(&mut self) {
        self.stopped = true;
    }
}

impl Shard {
    /// A log of this shard is durable up to there, which shard 0 writes down.
    pub(super) fn durable(&mut self, slot: u32, recovery_point: Offset, out: &mut Outbox) {
        let partition = self.slot(slot);
        let mail = Mail::Durable {
            log_dir: partition.log_dir,
            topic: partition.topic.clone(),
            partition: partition.id,
            recovery_point,
        };
        out.mail.push_back((ShardId(0), mail));
    }

    pub(super) fn note_durable(
        &mut self,
        now: Now,
        log_dir: usize,
        topic: Arc<str>,
        partition: PartitionId,
        recovery_point: Offset,
    ) {
        // A log that was deleted meanwhile: one of the same name may be there already.
        if !self.holds(partition) {
            return;
        }
        let interval_us = u64::from(self.config.recovery_point_checkpoint_ms) * 1000;
        let key = (topic, partition.index.0);
        let checkpoints = &mut self.checkpoints;
        let points = &mut checkpoints.recovery_points;
        if points.set(log_dir, key, Some(recovery_point)) {
            checkpoints.is_due(now.monotonic_us + interval_us);
        }
    }

    /// A log begins there now; nothing where it begins with its first segment.
    pub(super) fn note_log_start(
        &mut self,
        now: Now,
        log_dir: usize,
        topic: Arc<str>,
        partition: PartitionId,
        log_start: Option<Offset>,
    ) {
        if !self.holds(partition) {
            return;
        }
        let interval_us = u64::from(self.config.log_start_checkpoint_ms) * 1000;
        let key = (topic, partition.index.0);
        let checkpoints = &mut self.checkpoints;
        if checkpoints.log_starts.set(log_dir, key, log_start) {
            checkpoints.is_due(now.monotonic_us + interval_us);
        }
    }

    /// A log is compacted up to there: written at once, as in Kafka.
    pub(super) fn note_cleaned(
        &mut self,
        now: Now,
        log_dir: usize,
        topic: Arc<str>,
        partition: PartitionId,
        cleaned: Offset,
    ) {
        if !self.holds(partition) {
            return;
        }
        let key = (topic, partition.index.0);
        let checkpoints = &mut self.checkpoints;
        if checkpoints.cleaned.set(log_dir, key, Some(cleaned)) {
            checkpoints.is_due(now.monotonic_us);
        }
    }

    /// The high watermarks of a shard's partitions with several replicas, as they are each
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub(super) fn note_high_watermarks(&mut self, now: Now, marks: Vec<HighWatermark>) {
        for mark in marks {
            if !self.holds(mark.partition) {
                continue;
            }
            let key = (mark.topic, mark.partition.index.0);
            let checkpoints = &mut self.checkpoints;
            if checkpoints
                .high_watermarks
                .set(mark.log_dir, key, Some(mark.offset))
            {
                checkpoints.is_due(now.monotonic_us);
            }
        }
    }

    /// A log is to be cut at that offset: its shard hears when no file says anything of what lies behind.
    pub(super) fn note_cut(&mut self, now: Now, from: ShardId, cut: CutLog, out: &mut Outbox) {
        let CutLog {
            log_dir,
            topic,
            partition,
            at,
        } = cut;
        let key = (topic, partition.index.0);
        let checkpoints = &mut self.checkpoints;
        let mut is_behind = checkpoints.writing;
        for checkpoint in checkpoints.all() {
            checkpoint.lower(log_dir, &key, at);
            is_behind |= checkpoint.is_behind[log_dir];
        }
        if !is_behind {
            return out.mail.push_back((from, Mail::CutNoted { partition }));
        }
        checkpoints.awaiting.push(Awaiting::Cut(from, partition));
        checkpoints.is_due(now.monotonic_us);
    }

    /// A log is about to lie in another log directory: its shard hears when the files there know it.
    pub(super) fn note_place(&mut self, now: Now, from: ShardId, log: ClosedLog, out: &mut Outbox) {
        let ClosedLog {
            log_dir,
            topic,
            partition,
            first_segment,
            remembered,
        } = log;
        if !self.holds(partition) || self.checkpoints.stopped {
            let is_written = false;
            let mail = Mail::PlaceNoted {
                partition,
                is_written,
            };
            return out.mail.push_back((from, mail));
        }
        let key = (topic, partition.index.0);
        let checkpoints = &mut self.checkpoints;
        let some = |offset: Offset, least: Offset| Some(offset).filter(|it| *it > least);
        for (checkpoint, offset) in [
            (
                &mut checkpoints.recovery_points,
                Some(remembered.recovery_point),
            ),
            (
                &mut checkpoints.log_starts,
                some(remembered.log_start, first_segment),
            ),
            (
                &mut checkpoints.cleaned,
                some(remembered.cleaned, Offset(0)),
            ),
            (
                &mut checkpoints.high_watermarks,
                some(remembered.high_watermark, Offset(0)),
            ),
        ] {
            checkpoint.set(log_dir, key.clone(), offset);
        }
        checkpoints.awaiting.push(Awaiting::Place(from, partition));
        checkpoints.is_due(now.monotonic_us);
    }

    /// Partitions that a change takes from this broker go out of the files. Says whether the install has to wait for
    /// that.
    pub(super) fn forget_departed(&mut self, install: u64, change: &Change) -> bool {
        if self.id != ShardId(0) {
            return false;
        }
        let me = self.config.node_id;
        let mut departed = SortedSet::new();
        for topic in change
            .touched
            .iter()
            .filter_map(|id| self.image.topic_by_id(*id))
        {
            for (index, before) in &topic.partitions {
                let id = PartitionId {
                    topic: topic.id,
                    index: *index,
                };
                if before.replicas.contains(&me) && !change.image.has_replica(id, me) {
                    departed.insert((topic.name.clone(), index.0));
                }
            }
        }
        let awaiting = Awaiting::Install(install);
        !departed.is_empty()
            && self
                .checkpoints
                .retain(|_, key| !departed.contains(key), awaiting)
    }

    /// The start of a member has found a partition's directory (shard 0).
    pub fn note_found(&mut self, id: PartitionId, found: &FoundDirectory) {
        let key = (found.log_dir, (found.topic.clone(), id.index.0));
        self.checkpoints.found.insert(key, id);
    }

    /// Partitions that went while the broker was away go out of the files, before its first image makes others of
    /// their names.
    pub(super) fn forget_strays(&mut self, from: ReturnTo, image: &Image, out: &mut Outbox) {
        let found = std::mem::take(&mut self.checkpoints.found);
        let stays = |log_dir, key: &(Arc<str>, i32)| {
            let id = found.get(&(log_dir, key.clone()));
            id.is_some_and(|id| image.has_replica(*id, self.config.node_id))
        };
        if !self.checkpoints.retain(stays, Awaiting::FirstImage(from)) {
            out.answer(from, Answer::StraysForgotten);
        }
    }

    pub(super) fn write_checkpoints(&mut self, now: Now, out: &mut Outbox) {
        let checkpoints = &mut self.checkpoints;
        if checkpoints.writing
            || checkpoints.stopped
            || checkpoints.due_us.is_none_or(|due| now.monotonic_us < due)
        {
            return;
        }
        checkpoints.due_us = None;
        checkpoints.writing = true;
        let mut files: Vec<(PathBuf, Vec<u8>)> = Vec::new();
        for checkpoint in checkpoints.all() {
            for log_dir in 0..checkpoint.known.len() {
                let is_behind = std::mem::take(&mut checkpoint.is_behind[log_dir]);
                if is_behind && !self.failed_dirs.contains(&log_dir) {
                    let path = self.placement.log_dirs[log_dir].0.join(checkpoint.name);
                    files.push((path, checkpoint.text(log_dir).into_bytes()));
                }
            }
        }
        checkpoints.written_for = std::mem::take(&mut checkpoints.awaiting);
        let task = Task::Replace {
            files,
            unlink: Vec::new(),
        };
        self.submit_task(Waiting::Checkpoint, task, out);
    }

    pub(super) fn checkpoint_written(&mut self, now: Now, outcome: TaskOutcome, out: &mut Outbox) {
        let checkpoints = &mut self.checkpoints;
        checkpoints.writing = false;
        let failed = match outcome {
            TaskOutcome::Finished(Err(error)) => Some(error),
            _ => None,
        };
        let is_written = failed.is_none();
        let has_failed = std::mem::replace(&mut checkpoints.is_failing, !is_written);
        match failed {
            // Which of the files are old is not known.
            Some(error) => {
                for checkpoint in checkpoints.all() {
                    checkpoint.is_behind.fill(true);
                }
                checkpoints.is_due(now.monotonic_us + WRITE_AGAIN_US);
                if !has_failed {
                    tracing::warn!(
                        "{RECOVERY_POINTS}, {LOG_STARTS}, {CLEANED}, {HIGH_WATERMARKS}: {error}; until they can be \
                         written a start may take longer, deleted records may come back, logs are compacted once more"
                    );
                }
            }
            None if has_failed => {
                tracing::info!("{RECOVERY_POINTS} and the others are written again")
            }
            None => {}
        }
        for awaiting in std::mem::take(&mut self.checkpoints.written_for) {
            match awaiting {
                Awaiting::Install(install) => self.one_less(install, out),
                Awaiting::FirstImage(to) => out.answer(to, Answer::StraysForgotten),
                Awaiting::Cut(shard, partition) if is_written => {
                    out.mail.push_back((shard, Mail::CutNoted { partition }));
                }
                Awaiting::Place(shard, partition) => {
                    let mail = Mail::PlaceNoted {
                        partition,
                        is_written,
                    };
                    out.mail.push_back((shard, mail));
                }
                // What would be appended behind the cut would be taken for durable.
                Awaiting::Cut(..) => self.checkpoints.awaiting.push(awaiting),
            }
        }
    }
}

/// How far a partition is committed.
#[derive(Clone, Debug)]
pub struct HighWatermark {
    /// Its log directory's index.
    pub log_dir: usize,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// Everything before is committed.
    pub offset: Offset,
}

/// A log that is about to be cut.
#[derive(Clone, Debug)]
pub struct CutLog {
    /// Its log directory's index.
    pub log_dir: usize,
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// Nothing behind that offset stays.
    pub at: Offset,
}
