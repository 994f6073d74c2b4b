//! Files <-> log: one partition's files, and the order in which they change.
//!
//! A [`Store`] holds the partition's [`Log`] (what is decided) and its open files (what is there).
//! Batches queue; one vectored append is in flight per partition, and what arrives meanwhile joins
//! the next. Invariants:
//!
//! - A batch gets its offsets when it is queued, tentatively. Log end, indexes and producer state
//!   move when its append has completed, in order.
//! - A short write is resumed where it ended. When an append fails, the file is cut back to the last
//!   completed byte, every queued batch fails, and the tentative state is the completed one again;
//!   if the cut fails too, the store is offline until restart. Where the disk itself is at fault (EIO,
//!   a failed fsync) it is offline at once, and so is everything else in its log directory: after a
//!   failed fsync nobody knows which pages are on disk.
//! - Room comes back, and so do descriptors: what fails for want of them fails alone and is tried again. An
//!   append is, by its producer; a next segment's file with the append after it; a seal or a flush when
//!   [`Store::flush`] is called next.
//! - Under load, a small append completes when it is in the shard's journal, and reaches the file later (`staging`).
//! - A roll is an entry of the same lane: it starts when everything before it is complete.
//! - Where `flush.messages` is reached, log end moves when the append has completed and the replica's end
//!   when it is durable. A flush serves everything that was complete when it began. Appends never wait for
//!   one, and a failed one never moves the log end back.
//! - The store says how far its log goes and how far it is durable. What of that is committed it is told
//!   ([`Store::set_high_watermark`]).
//! - A compacted segment replaces others at once. Positions that were looked up before are invalid then.
//! - What need not be in order (sealing a closed segment, reserving blocks, opening an old segment)
//!   runs beside the lane, each under an operation number of its own.
//!
//! The parts of a store keep their fields private and do no I/O. `durability` decides what is synced next and how far
//! the log is durable, `active` has the file that is appended to, and `health` says whether appends are taken. They
//! return the next operation as data, and the store submits it through `in_flight`.

mod abort_checksums;
mod active;
mod append;
mod bad_sectors;
mod caught_up;
pub(crate) mod checkpoints;
mod cleaning;
mod closed_files;
mod commits;
mod compaction;
mod disk_errors;
mod durability;
pub(crate) mod epochs;
mod erasure;
mod excision;
pub(crate) mod exhaustion;
mod fetched;
mod file_check;
pub mod files;
pub(crate) mod full_disk;
pub(crate) mod gaps;
mod health;
mod in_flight;
pub(crate) mod integrity;
pub(crate) mod jobs;
pub(crate) mod journal;
mod lazy_files;
pub(crate) mod letter_case;
mod load;
pub(crate) mod log_dir_check;
mod metadata_copy;
mod preallocation;
pub mod quarantine;
mod read;
mod relocation;
pub(crate) mod removed_segments;
mod replica;
pub(crate) mod reserve;
pub(crate) mod segment_list;
mod shard_moves;
pub(crate) mod side_files;
pub(crate) mod splice;
mod staging;
mod start;
mod syncs;
mod topic_id;
mod trim;
mod unsynced;
pub(crate) mod upload;
mod voter_files;

pub(crate) use append::AwaitedWrite;
pub use cleaning::{Compacted, HeldSegment};
pub(crate) use commits::{NotJoined, OpenCommit};
pub use compaction::{
    Compaction, CompactionFault, CompactionMeans, SegmentSwap, Stepped, swap_segments,
};
pub(crate) use disk_errors::{is_log_dir_unwritable, is_of_the_disk};
pub use fetched::{FetchFault, Fetched};
pub(crate) use fetched::{Origin, header_at};
pub(crate) use full_disk::{is_disk_full, replace_checkpoint};
pub use jobs::{Content, Conversion, Seal};
pub use load::{LoadFault, LogToLoad, OpenedLog, Remembered, open_partition};
pub(crate) use load::{LoadOnlyCopy, LoadTiered, LoadWithSnapshot};
pub(crate) use metadata_copy::MetadataReset;
pub use metadata_copy::MetadataWrite;
pub use read::{Found, SCAN_BYTES, Scan, Slice, Want};
pub use relocation::{CopyStep, LivePart, Placed, Relocation, TakePlace, is_same_log};
pub(crate) use replica::skips_offsets;
pub(crate) use staging::{Readiness, RunGrowth};
pub(crate) use start::Extension;
pub(crate) use topic_id::probable_topic_of;
pub use unsynced::Unsynced;
pub(crate) use voter_files::{VoterAppend, VoterWrite, WriteStage};

pub use crate::compat::task::{Submissions, Task, TaskOutcome};

use crate::batch::HEADER_BYTES;
use crate::integrity::DamagedRanges;
use crate::io::{File, Operation, Outcome, Pieces};
use crate::job::{self, JobOutput, Operations};
use crate::limits;
use crate::log::{self, FileKind, Log, Refused};
use crate::mutation::{Mutation, planted};
use crate::random::Random;
use crate::types::{Now, Offset, PartitionId, Timestamp};
use active::{ActiveSegment, Substitute};
use bytes::{Bytes, BytesMut};
use cleaning::Cleaning;
use closed_files::ClosedFiles;
use durability::Durability;
use file_check::FileCheckState;
use health::Health;
use in_flight::{Background, InFlight};
use preallocation::Preallocation;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes of one append at most: beyond this, a large append would delay the acknowledgement of the
/// first batch in it without moving more bytes per second.
const APPEND_BYTES_MAX: usize = 4 * 1024 * 1024;

/// What a shard learns from a completion.
#[derive(Debug)]
pub enum Event {
    /// The log goes up to this offset.
    Appended {
        /// Its end.
        to: Offset,
    },
    /// Every queued batch failed; none of them is in the log.
    AppendsFailed {
        /// The system's reason.
        why: Arc<str>,
    },
    /// A closed segment is open, or cannot be opened: look-ups that waited for it go on.
    Segment {
        /// Which.
        base: Offset,
        /// Why it could not be opened.
        failed: Option<String>,
    },
    /// A stretch of headers has been read for a look-up.
    Headers {
        /// The number that [`Store::read_headers`] returned.
        operation: u32,
        /// The bytes; an error's text where the read failed.
        bytes: Result<BytesMut, String>,
    },
    /// The log is durable up to this offset.
    Durable {
        /// The recovery point.
        to: Offset,
    },
    /// Segments before the log's start are deleted: their files can be unlinked.
    SegmentsDeleted {
        /// Their bases.
        segments: Vec<Offset>,
    },
    /// A step of compaction has ended: [`Store::go_on_compacting`] when it is time.
    CompactionStepped {
        /// Bytes that were read and written.
        bytes: u64,
    },
    /// A pass of compaction is over.
    CompactionEnded {
        /// The offset up to which the log is compacted now, unless the pass ended early.
        cleaned: Option<Offset>,
    },
    /// An erasure has come to its end.
    Erased,
    /// The partition can take nothing more until the next start.
    Offline {
        /// What happened.
        why: String,
        /// Whether the disk is at fault, so that nothing else in the log directory is to be trusted.
        disk: bool,
    },
}

/// Where a batch that was accepted will be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Admitted {
    /// Offset of its first record.
    pub base: Offset,
    /// Offset of its last record: acknowledged when the high watermark is beyond it.
    pub last: Offset,
    /// The time given to its records, for a LogAppendTime topic.
    pub append_time: Timestamp,
}

/// Why a batch was not accepted.
#[derive(Debug)]
pub enum Rejected {
    /// The log refuses it.
    Refused(Refused),
    /// The partition's storage failed.
    Offline,
    /// The log is being closed, to be cut.
    Closing,
}

struct Queued {
    staged: log::Staged,
    pieces: Pieces,
}

/// What the ordered lane is doing.
enum Lane {
    Idle,
    Appending {
        batches: usize,
        bytes: u64,
        position: u64,
        /// Parts beyond those that one vectored write takes.
        rest: Pieces,
    },
    Rolling {
        base: Offset,
    },
    RenamingSubstitute {
        base: Offset,
    },
    /// The next batch begins a segment, and the earlier ones have yet to give their descriptors back.
    AwaitingSeals,
    Cutting,
    /// The shard writes that many batches to its staging journal.
    Journaling {
        batches: usize,
    },
    Unstaging,
    /// Nothing is written until the log's checkpoints are lowered to its end.
    Suspended,
    SyncingTopicId,
    /// The same together with the beginning of the journal stream.
    BeginningStream,
}

/// One partition's files and log.
pub struct Store {
    directory: PathBuf,
    log: Log,
    active: ActiveSegment,
    preallocation: Preallocation,
    closed: ClosedFiles,
    queue: Vec<Queued>,
    lane: Lane,
    in_flight: InFlight,
    /// Something was appended since the start.
    touched: bool,
    durability: Durability,
    health: Health,
    /// Segments that are out of the log and whose files have their old names, the oldest first.
    removed: Vec<Offset>,
    cleaning: Cleaning,
    erasure: erasure::Erasure,
    /// Counts swaps of segments.
    generation: u32,
    replica: replica::ReplicaState,
    agreed_start: log::AgreedStart,
    damage: DamagedRanges,
    file_check: FileCheckState,
    listed: segment_list::Listed,
    staging: staging::Staging,
    /// Absent unless the store is on a shard.
    journal: Option<Box<journal::Link>>,
}

impl Store {
    /// Takes over a loaded log, durable up to `recovery_point`, and the open file of its active
    /// segment.
    pub fn new(
        slot: u32,
        directory: PathBuf,
        mut log: Log,
        active: File,
        recovery_point: Offset,
    ) -> Store {
        log.set_flushed(recovery_point);
        let inherited = match recovery_point < log.log_end() {
            true => load::behind(&mut log, recovery_point),
            false => 0..0,
        };
        Store {
            durability: Durability::new(&log, inherited),
            replica: replica::ReplicaState::new(log.log_start(), log.log_end()),
            listed: segment_list::Listed::new(&log),
            agreed_start: match log.agreed_start.take() {
                Some(loaded) => *loaded,
                None => log::AgreedStart::trusting(log.log_start()),
            },
            touched: log.lacks_derived_files(),
            directory,
            log,
            active: ActiveSegment::new(active),
            preallocation: Preallocation::new(slot),
            closed: ClosedFiles::default(),
            queue: Vec::new(),
            lane: Lane::Idle,
            in_flight: InFlight::new(slot),
            health: Health::default(),
            removed: Vec::new(),
            cleaning: Cleaning::default(),
            erasure: erasure::Erasure::default(),
            generation: 0,
            damage: DamagedRanges::default(),
            file_check: FileCheckState::default(),
            staging: staging::Staging::default(),
            journal: None,
        }
    }

    /// The partition's log, to read.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The partition's directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The active segment's file.
    pub fn active_file(&self) -> File {
        self.active.file().clone()
    }

    /// Forgets producers not heard of for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, now: Now) {
        self.log.expire_producers(now.wall);
    }

    /// See [`Log::expire_producers_from`].
    pub(crate) fn expire_producers_from(
        &mut self,
        cursor: &mut log::ExpiryCursor,
        now: Now,
    ) -> bool {
        self.log.expire_producers_from(cursor, now.wall)
    }

    /// Has the next batch begin a segment.
    pub fn end_segment(&mut self) {
        self.log.end_segment();
    }

    /// Closes the active segment, which has records: at once if no append is under way or staged, and otherwise with the next
    /// append or call.
    pub(crate) fn roll_soon(&mut self, now: Now, out: &mut Operations) {
        if matches!(self.lane, Lane::Idle) && self.log.staged() == 0 && !self.is_staging() {
            self.roll(self.log.log_end(), now, out);
        } else {
            self.log.end_segment();
            self.end_staging(out);
        }
    }

    /// Everything before `offset` is committed: every replica that counts has it. The watermark does not go back.
    #[inline(always)]
    pub fn set_high_watermark(&mut self, offset: Offset) {
        self.log.set_high_watermark(offset);
    }

    /// Has the next batch of the metadata log written to its reserve. Nothing may be queued.
    pub(crate) fn continue_in_reserve(&mut self) {
        let active = self.log.active_segment();
        if active.size == 0 {
            // The reserve replaces the empty file. Nothing reads the metadata log through its store.
            self.active.use_reserve(Some(active.base));
        } else {
            self.active.use_reserve(None);
            self.log.end_segment();
        }
    }

    /// Applies changed settings.
    pub fn configure(&mut self, config: Arc<log::LogConfig>) {
        self.log.set_config(config);
    }

    pub(crate) fn health(&self) -> Health {
        self.health
    }

    /// Whether it can take nothing more until the next start.
    #[inline]
    pub fn is_offline(&self) -> bool {
        self.health.is_offline()
    }

    /// Whether it takes nothing more: it is offline, or another store comes in its place.
    #[inline]
    pub fn is_shut(&self) -> bool {
        self.health.is_shut()
    }

    /// Whether `Store::start_appends` would find something to do.
    pub fn wants_drive(&self) -> bool {
        matches!(self.lane, Lane::Idle) && !self.queue.is_empty()
    }

    /// Whether nothing is queued, staged or in flight.
    pub fn is_quiet(&self) -> bool {
        matches!(self.lane, Lane::Idle)
            && self.queue.is_empty()
            && !self.in_flight.has_background()
            && !self.durability.is_committing()
            && self.staging.is_quiet()
    }

    /// Takes a completion of this partition. `Store::start_appends` comes next.
    pub(crate) fn on_completion(
        &mut self,
        operation: u32,
        outcome: Outcome<JobOutput>,
        out: &mut Operations,
    ) -> Option<Event> {
        if operation == self.in_flight.lane_number() && !matches!(self.lane, Lane::Idle) {
            if self.is_offline() && !matches!(self.lane, Lane::Unstaging) {
                self.lane = Lane::Idle;
                return None;
            }
            let event = self.handle_lane(outcome, out);
            if self.is_shut() {
                self.forget_queued();
            }
            return event;
        }
        match (self.in_flight.complete(operation), outcome) {
            // The jobs of all steps have the same output type.
            (Background::Syncing(step), Outcome::Done(output)) => {
                let event = self.sync_ended(step, output.of::<jobs::Flush>(), out);
                self.release_rolls();
                event
            }
            (Background::Opening { base, generation }, Outcome::Done(output)) => {
                // A swap has replaced the file: fetches that wait for it look again.
                if generation != self.generation {
                    return Some(Event::Segment { base, failed: None });
                }
                let failed = match output.of::<jobs::OpenSegment>() {
                    Ok((file, index)) => {
                        self.log
                            .index_loaded(base, index.map(Bytes::from).unwrap_or_default());
                        self.closed.insert(base, file);
                        None
                    }
                    Err(error) => Some(self.health.note_read_error(&error)),
                };
                Some(Event::Segment { base, failed })
            }
            // Blocks that could not be reserved are allocated when written; if the disk is full, the
            // append says so.
            (Background::Reserving { then }, Outcome::Done(_)) => {
                if let Some(seal) = then {
                    self.run_syncs(out, |durability, log| durability.start_seal(seal, log));
                    self.release_rolls();
                }
                None
            }
            (Background::Spare, Outcome::Done(output)) => {
                let result = output.of::<preallocation::AllocateSpare>();
                self.preallocation.spare_job_ended(result.is_ok());
                None
            }
            // Short of a header, and not at the end of the file: reads on.
            (
                Background::Headers { file, range },
                Outcome::Read {
                    buffer,
                    result: Ok(1..),
                },
            ) if buffer.len() < HEADER_BYTES => {
                self.in_flight
                    .read_headers(operation, file, range, buffer, out);
                None
            }
            (Background::Headers { .. }, Outcome::Read { buffer, result }) => {
                let bytes = result
                    .map(|_| buffer)
                    .map_err(|error| self.health.note_read_error(&error));
                Some(Event::Headers { operation, bytes })
            }
            (Background::Headers { .. }, Outcome::Done(output)) => {
                let bytes = output
                    .of::<jobs::ReadHeaders>()
                    .map_err(|error| self.health.note_read_error(&error));
                Some(Event::Headers { operation, bytes })
            }
            (Background::PreparingStaging, Outcome::Done(output)) => {
                self.staging_prepared(output.of::<journal::staging::MarkStaged>())
            }
            (Background::Deleting { count }, Outcome::Done(output)) => {
                self.deleted(count, output.of::<jobs::DeleteSegments>())
            }
            (Background::Compacting, Outcome::Done(output)) => {
                self.compacted(output.of::<Box<Compaction>>(), out)
            }
            (Background::Swapping, Outcome::Done(output)) => {
                let event = self.swapped(output.of::<jobs::SwapSegments>());
                self.update_segment_list(out);
                event
            }
            (Background::Restoring(occasion), Outcome::Done(output)) => {
                let result = output.of::<removed_segments::RestoreFiles>();
                self.end_file_check(occasion, result, out)
            }
            // After a failure, the next process verifies the segments instead.
            (Background::AbortChecksums, Outcome::Done(_)) => None,
            // A failure can only cause a needless copy of the log.
            (Background::CaughtUp, Outcome::Done(_)) => None,
            (Background::Listing, Outcome::Done(_)) => {
                self.segment_list_written(out);
                None
            }
            (Background::RemovingCleaned { bars }, Outcome::Done(output)) => {
                let result = output.of::<jobs::RemoveCleaned>();
                self.cleaning.removed(bars, result, &self.directory);
                Some(Event::CompactionEnded { cleaned: None })
            }
            (Background::AgreedStart(offset), Outcome::Done(output)) => {
                self.agreed_start_written(offset, output.of::<start::WriteAgreedStart>(), out);
                None
            }
            (Background::Epochs, Outcome::Done(output)) => {
                let result = output.of::<jobs::Note>();
                let is_outdated = self.durability.epochs_mut().end_write(result.is_ok());
                if let Err(error) = result {
                    // Only local retention makes room on a full disk, so it cannot wait for the sync.
                    if !is_disk_full(&error) {
                        self.durability.epochs_mut().require_sync();
                    }
                    self.put_off("writing the leader epochs", &error);
                } else if is_outdated && !self.is_offline() {
                    self.write_epochs(out);
                }
                None
            }
            (_, outcome) => unreachable!("no operation of a store ends with {outcome:?}"),
        }
    }

    /// What the checkpoints are to say of it when it is closed.
    pub fn remembered(&self) -> Remembered {
        let log = &self.log;
        Remembered {
            recovery_point: log.flushed(),
            log_start: log.log_start(),
            high_watermark: log.high_watermark(),
            cleaned: log.cleaned(),
            clean: log.flushed() == log.log_end() && !self.is_offline() && !self.owes_sync(),
        }
    }

    /// Restores files that were taken away, and seals the active segment for a clean stop. Nothing may be in flight.
    /// `false` if there is nothing to do.
    pub(crate) fn begin_close(&mut self, out: &mut Operations) -> bool {
        assert!(self.is_quiet(), "a store closes when nothing is in flight");
        self.begin_last_file_check(out) || self.seal_to_close(out)
    }

    /// `false` if nothing was appended since the start, and all of it is durable, its producer snapshot too.
    fn seal_to_close(&mut self, out: &mut Operations) -> bool {
        self.write_abort_checksums(out);
        let is_durable =
            !self.touched && self.log.flushed() == self.log.log_end() && !self.log.wants_snapshot();
        if is_durable && !self.durability.epochs().is_stale() || self.is_offline() {
            return self.in_flight.has_background();
        }
        self.run_syncs(out, Durability::retry_seals);
        if self.active.is_rolling() {
            // The active segment is empty and has no file: the next start makes it.
            return self.in_flight.has_background();
        }
        let sealed = self.log.close_files();
        self.seal(sealed, None, self.log.log_end(), out);
        true
    }

    /// Takes nothing more: the log is closed next, and opened anew by another store. What is queued and not being
    /// written is not in the log.
    pub fn shut(&mut self) {
        self.health.shut();
        self.forget_queued();
    }

    fn forget_queued(&mut self) {
        if matches!(self.lane, Lane::Idle) {
            self.queue.clear();
            self.log.abandon();
        }
    }

    /// Comes in the place of another store of the partition: what was found by that one means nothing here.
    pub fn succeed(&mut self, before: &Store) {
        self.generation = before.generation.wrapping_add(1);
    }

    // -- the lane

    /// Begins what the lane can do next, if it is free. Called when a round of events has been dealt
    /// with, so that all batches of the round go into one append. `random` is absent without a journal.
    pub(crate) fn start_appends(
        &mut self,
        now: Now,
        random: Option<&mut Random>,
        out: &mut Operations,
    ) {
        if self.is_offline() || !matches!(self.lane, Lane::Idle) {
            return;
        }
        let Some(first) = self.queue.first_mut() else {
            return;
        };
        if self.staging.must_end(first.staged.roll_first) {
            self.end_staging(out);
            return;
        }
        if first.staged.roll_first {
            if self.closed.holds_rolls() {
                self.lane = Lane::AwaitingSeals;
                self.in_flight.advance_lane();
                return;
            }
            first.staged.roll_first = false;
            let base = first.staged.segment;
            self.roll(base, now, out);
            return;
        }
        if let Some(base) = self.active.unopened() {
            self.open_next(base, out);
            return;
        }
        if self.durability.owes_topic_id() {
            self.sync_topic_id(random, out);
            return;
        }
        let mut pieces = self.staging.unwritten();
        let unwritten = pieces.len() as u64;
        let position = first.staged.position - unwritten;
        let may_commit = random.is_some() && self.log.config().flush_messages != i64::MAX;
        let mut batches = 0;
        for queued in &mut self.queue {
            let parts = pieces.chunk_count() + queued.pieces.chunk_count();
            let bytes = pieces.len() + queued.pieces.len();
            let fits = parts <= limits::IOVECS_MAX && bytes <= APPEND_BYTES_MAX;
            if queued.staged.roll_first || batches > 0 && !fits {
                break;
            }
            if may_commit {
                commits::retain(&mut self.durability, &self.log, queued);
            }
            pieces.append(std::mem::take(&mut queued.pieces));
            batches += 1;
        }
        let bytes = pieces.len() as u64 - unwritten;
        self.submit_append(batches, bytes, position, pieces, out);
    }

    /// Seals the active segment and begins the next one at the log's end. The lane is free.
    fn roll(&mut self, base: Offset, now: Now, out: &mut Operations) {
        self.staging.rolled();
        let snapshot = self.log.defer_snapshot(base);
        let sealed = self.log.roll(base, now.wall);
        // First the file that appends wait for, then the sync that nothing waits for.
        self.open_next(base, out);
        self.seal(sealed, snapshot, base, out);
        self.write_abort_checksums(out);
    }

    /// Makes the file of the segment that the log has rolled to. If a substitute is renamed first, the opening that follows
    /// reports a rename that has failed.
    fn open_next(&mut self, base: Offset, out: &mut Operations) {
        let operation = match self.active.begin_open(base) {
            Some(substitute) => {
                if substitute == Substitute::Epochs {
                    self.durability.epochs_mut().mark_stale();
                }
                self.lane = Lane::RenamingSubstitute { base };
                job::operation(jobs::SetAside {
                    directory: self.directory.join(substitute.file_name()),
                    renamed: self.directory.join(log::file_name(base, FileKind::Log)),
                })
            }
            None => {
                self.lane = Lane::Rolling { base };
                let directory = self.directory.clone();
                // An idle log would hold the spare's blocks for good.
                match !self.queue.is_empty() && self.preallocation.begin_open() {
                    true => job::operation(preallocation::OpenSpare { directory, base }),
                    false => job::operation(jobs::OpenNext { directory, base }),
                }
            }
        };
        self.in_flight.submit_lane(operation, out);
    }

    /// Writes as many parts as one vectored write takes; a large batch that came in small parts has
    /// more.
    #[inline(always)]
    fn submit_append(
        &mut self,
        batches: usize,
        bytes: u64,
        position: u64,
        mut pieces: Pieces,
        out: &mut Operations,
    ) {
        self.lane = Lane::Appending {
            batches,
            bytes,
            position,
            rest: pieces.split_off_parts(limits::IOVECS_MAX),
        };
        let file = self.active.file().clone();
        self.in_flight.submit_lane(
            Operation::Append {
                file,
                position,
                pieces,
            },
            out,
        );
    }

    fn handle_lane(&mut self, outcome: Outcome<JobOutput>, out: &mut Operations) -> Option<Event> {
        let lane = std::mem::replace(&mut self.lane, Lane::Idle);
        // Matched apart from the others, whose tuple would copy both.
        if let Outcome::Appended { pieces, result, .. } = outcome {
            let Lane::Appending {
                batches,
                bytes,
                position,
                rest,
            } = lane
            else {
                unreachable!("the lane does not wait for an append");
            };
            return self.handle_appended(batches, bytes, position, (pieces, rest), result, out);
        }
        match (lane, outcome) {
            (Lane::Rolling { base }, Outcome::Done(output)) => {
                match output.of::<jobs::OpenNext>() {
                    Ok(file) => {
                        let closed = self.active.opened(file);
                        self.preallocation.opened();
                        if let Some(before) = self.before(base) {
                            self.closed.insert(before, closed);
                        }
                        None
                    }
                    Err(error) if is_of_the_disk(&error) => {
                        Some(self.fail_for_good("opening the next segment", &error, true))
                    }
                    Err(error) => {
                        self.active.open_failed(is_disk_full(&error));
                        Some(self.appends_failed(&error.to_string()))
                    }
                }
            }
            (Lane::RenamingSubstitute { base }, Outcome::Done(output)) => {
                match output.of::<jobs::SetAside>() {
                    Err(error) if is_of_the_disk(&error) => {
                        Some(self.fail_for_good("opening the next segment", &error, true))
                    }
                    _ => {
                        self.open_next(base, out);
                        None
                    }
                }
            }
            (Lane::Unstaging, Outcome::Done(output)) => {
                self.unstaged(output.of::<journal::staging::Unstage>())
            }
            (Lane::SyncingTopicId, Outcome::Done(output)) => {
                self.topic_id_synced(output.of::<jobs::SyncTopicId>())
            }
            (Lane::BeginningStream, Outcome::Done(output)) => {
                self.sync_ended(durability::Step::Stream, output.of::<jobs::Flush>(), out)
            }
            (Lane::Cutting, Outcome::Done(output)) => match output.of::<jobs::Truncate>() {
                Ok(()) => {
                    self.staging.truncated();
                    // Only a sync of the segment makes its truncation durable.
                    self.durability
                        .require_direct_flush(self.log.active_segment().base);
                    None
                }
                Err(error) => {
                    let disk = is_of_the_disk(&error);
                    Some(self.fail_for_good("cutting a failed append", &error, disk))
                }
            },
            (_, outcome) => unreachable!("the lane does not wait for {outcome:?}"),
        }
    }

    fn handle_appended(
        &mut self,
        batches: usize,
        bytes: u64,
        position: u64,
        (mut pieces, rest): (Pieces, Pieces),
        result: io::Result<usize>,
        out: &mut Operations,
    ) -> Option<Event> {
        match result {
            Ok(count) if count > 0 => {
                assert!(
                    count <= pieces.len(),
                    "the kernel wrote more than it was given"
                );
                let is_short = count < pieces.len() || !rest.is_empty();
                if is_short && !planted(Mutation::ShortWriteNotResumed) {
                    pieces.advance(count);
                    pieces.append(rest);
                    let position = position + count as u64;
                    self.submit_append(batches, bytes, position, pieces, out);
                    return None;
                }
                if count >= limits::SENDFILE_BYTES_MIN
                    && let Some(received) = self.active.file().received()
                {
                    received.push(position, pieces);
                }
                self.staging.written_through();
                self.complete_appends(batches, bytes, out);
                Some(Event::Appended {
                    to: self.log.log_end(),
                })
            }
            Ok(_) => Some(self.cut_back("nothing was written", out)),
            Err(error) if is_of_the_disk(&error) => {
                Some(self.fail_for_good("an append", &error, true))
            }
            Err(error) => Some(self.cut_back(&error.to_string(), out)),
        }
    }

    /// The oldest queued batches, with so many bytes, survive the process now.
    #[inline(always)]
    fn complete_appends(&mut self, batches: usize, bytes: u64, out: &mut Operations) {
        let epochs_changed = if (batches, self.queue.len()) == (1, 1) {
            self.queue.pop();
            self.log.complete_oldest()
        } else {
            self.complete_several(batches)
        };
        self.log.end_completions();
        if self.health.set_failing(false) {
            let directory = self.directory.display();
            info!(%directory, "appends work again");
        }
        if epochs_changed {
            self.write_epochs(out);
        }
        self.durability.appended(&self.log, bytes);
        if self.preallocation.appended(bytes) {
            self.review_preallocation(out);
        }
        self.flush_if_awaited(out);
    }

    /// Returns whether the leader epochs have changed.
    #[inline(never)]
    fn complete_several(&mut self, batches: usize) -> bool {
        self.queue.drain(..batches);
        (0..batches).fold(false, |changed, _| changed | self.log.complete_oldest())
    }

    /// Forgets what is queued and cuts the file to what is complete.
    fn cut_back(&mut self, why: &str, out: &mut Operations) -> Event {
        let event = self.appends_failed(why);
        self.lane = Lane::Cutting;
        self.preallocation.truncated();
        let task = jobs::Truncate {
            file: self.active_file(),
            length: self.log.active_segment().size,
        };
        self.in_flight.submit_lane(job::operation(task), out);
        event
    }

    /// Forgets what is queued. Producers try again and again: the log says it once.
    fn appends_failed(&mut self, why: &str) -> Event {
        if self.health.set_failing(true) {
            let directory = self.directory.display();
            error!(%directory, "failed to append to a partition: {why}");
        }
        self.queue.clear();
        self.log.abandon();
        Event::AppendsFailed { why: why.into() }
    }

    /// Something that nothing waits for has failed, and is tried again. The log says it once.
    fn put_off(&mut self, what: &str, error: &io::Error) {
        if self.durability.note_postponed() {
            let directory = self.directory.display();
            warn!(%directory, "{what} is put off: {error}");
        }
    }

    fn fail_for_good(&mut self, what: &str, error: &io::Error, disk: bool) -> Event {
        let why = format!("{what}: {error}");
        error!(directory = %self.directory.display(), "partition is offline: {why}");
        self.take_offline();
        Event::Offline { why, disk }
    }

    /// Takes nothing more until the next start; what is queued is not in the log.
    pub fn take_offline(&mut self) {
        self.queue.clear();
        self.durability.abandon_seals();
        self.log.abandon();
        self.health.take_offline();
    }

    /// The base of the segment before the one at `base`.
    fn before(&self, base: Offset) -> Option<Offset> {
        self.log
            .segments()
            .rev()
            .map(|segment| segment.base)
            .find(|before| *before < base)
    }

    pub(crate) fn set_log_dir(
        &mut self,
        log_dir: usize,
        known: Option<log_dir_check::KnownDirectory>,
        ledger: Arc<journal::Ledger>,
        id: PartitionId,
    ) {
        self.in_flight.set_log_dir(log_dir);
        self.file_check.log_dir = known;
        self.journal = Some(Box::new(journal::Link::new(ledger, id)));
    }
}
