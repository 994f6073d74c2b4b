//! The rules of durability one by one (`rules`), and in every order of events (`orders`). Both drive a [`World`], which
//! checks each step against a model of what a power failure leaves (`disk`).

mod disk;
mod orders;
mod rules;

use super::*;
use crate::io::Closer;
use crate::log::LogConfig;
use crate::log::tests::timeless_config;
use crate::random::Random;
use crate::types::Timestamp;
use disk::{Disk, Write};

/// Offsets count records of this size.
const RECORD_BYTES: u64 = 100;

struct NoCloser;

impl Closer for NoCloser {
    fn close(&self, _: i32) {}
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mode {
    /// Nothing waits for a flush.
    Default,
    /// `flush.messages=1` on a shard without a journal.
    Direct,
    /// The same with one.
    Journaled,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    Success,
    NoSpace,
    DiskError,
}

/// The kinds of job in flight. A seal has its segment's base.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Seal(i64),
    Flush,
    BeginStream,
    Commit,
    Checkpoint,
    EndStream,
}

#[derive(Clone, Debug)]
struct Job {
    kind: Kind,
    step: Step,
    write: Write,
}

/// A store on a shard, reduced to what [`Durability`] sees of it.
#[derive(Clone, Debug)]
struct World {
    durability: Durability,
    mode: Mode,
    log: LogState,
    random: Random,
    disk: Disk,
    /// In the order in which they began.
    jobs: Vec<Job>,
    /// Seals that wait for a preallocation.
    held: Vec<PendingSeal>,
}

/// The file of a segment, whose number is its base.
fn file_of(segment: Offset) -> File {
    File::new(segment.0 as i32, Arc::new(NoCloser))
}

fn empty_log() -> Log {
    let config = LogConfig {
        recent_batches: 1,
        ..timeless_config(1 << 30)
    };
    Log::empty(config, Offset(0), Timestamp(0))
}

impl World {
    /// With so many records that an earlier process has left unsynced.
    fn new(mode: Mode, inherited: u64) -> World {
        let size = inherited * RECORD_BYTES;
        let mut durability = Durability::new(&empty_log(), 0..size);
        durability.needs_own_sync = (size > 0).then_some(Offset(0));
        World {
            durability,
            mode,
            log: LogState {
                segment: Offset(0),
                size,
                is_rolling: false,
                end: Offset(inherited as i64),
                durable_end: Offset(0),
                awaits_flush: false,
                health: Health::default(),
            },
            random: Random::new(1),
            disk: Disk::new(size),
            jobs: Vec::new(),
            held: Vec::new(),
        }
    }

    /// Has one durable record in a segment with a stream, so that the next flush goes through the journal.
    fn journaled() -> World {
        let mut world = World::new(Mode::Journaled, 0);
        world.append(1);
        world.succeed(Kind::BeginStream);
        world.bypass_journal();
        world.succeed(Kind::Flush);
        world
    }

    fn durable_end(&self) -> i64 {
        self.log.durable_end.0
    }

    fn kinds(&self) -> Vec<Kind> {
        self.jobs.iter().map(|job| job.kind).collect()
    }

    fn append(&mut self, records: u64) {
        let range = self.log.size..self.log.size + records * RECORD_BYTES;
        if self.mode == Mode::Journaled
            && let Some(copy) = self.durability.retain(self.log.segment, range, true)
        {
            copy.resize(copy.len() + (records * RECORD_BYTES) as usize, 0);
        }
        self.log.size += records * RECORD_BYTES;
        self.log.end = self.log.end.plus(records as i64);
        self.disk.append(records * RECORD_BYTES);
        if self.mode != Mode::Default {
            self.log.awaits_flush = true;
            self.durability.await_flushes();
        }
        self.after_completion();
    }

    /// Closes the active segment. The next one has no file until [`World::open_next`].
    fn begin_roll(&mut self, is_allocating: bool) {
        let seal = self.close_segment();
        (self.log.segment, self.log.size) = (self.log.end, 0);
        self.log.is_rolling = true;
        self.disk.roll(self.log.end);
        match is_allocating {
            true => self.held.push(seal),
            false => self.durability.start_seal(seal, &self.log),
        }
        self.start_jobs();
    }

    fn close_segment(&mut self) -> PendingSeal {
        let sealed = Sealed {
            base: self.log.segment,
            size: self.log.size,
            modified: Timestamp(0),
            index: Default::default(),
            timeindex: Default::default(),
            txnindex: None,
            snapshot: None,
        };
        let file = file_of(self.log.segment);
        self.durability
            .close_segment(PathBuf::new(), sealed, file, self.log.end)
    }

    fn open_next(&mut self) {
        self.log.is_rolling = false;
        self.after_completion();
    }

    fn roll(&mut self) {
        self.begin_roll(false);
        self.open_next();
    }

    fn end_allocation(&mut self) {
        let seal = self.held.remove(0);
        self.durability.start_seal(seal, &self.log);
        self.after_completion();
    }

    /// `flush.ms`, or the retry after a failure.
    fn flush(&mut self) {
        self.durability.flush(&self.log);
        self.start_jobs();
    }

    /// The shard's journal takes the queued flush if it may.
    fn commit(&mut self) {
        let Some((stream, bytes)) = self.durability.next_commit(&self.log) else {
            return self.bypass_journal();
        };
        let write = Write::Entry {
            stream,
            segment: self.log.segment,
            bytes: self.log.size - bytes.len() as u64..self.log.size,
        };
        self.durability.join_commit(&self.log);
        self.begin(Kind::Commit, Step::Commit, write);
    }

    fn bypass_journal(&mut self) {
        self.durability.bypass_journal(&self.log);
        self.start_jobs();
    }

    /// The journal turns to its other half.
    fn checkpoint(&mut self) {
        self.disk.switch_halves();
        self.durability.begin_checkpoint(&self.log);
        self.start_jobs();
    }

    /// A repair is about to change the active segment.
    fn retire_stream(&mut self) {
        self.durability.retire_stream(self.log.segment, &self.log);
        self.start_jobs();
    }

    fn take_offline(&mut self) {
        self.log.health.take_offline();
        self.durability.abandon_seals();
    }

    fn succeed(&mut self, kind: Kind) {
        self.end(kind, Ending::Success);
    }

    fn end(&mut self, kind: Kind, ending: Ending) {
        let position = self.jobs.iter().position(|job| job.kind == kind);
        let position = position.unwrap_or_else(|| panic!("no {kind:?} in {:?}", self.kinds()));
        let Job { step, write, .. } = self.jobs.remove(position);
        let result = match ending {
            Ending::Success => Ok(()),
            Ending::NoSpace => Err(io::ErrorKind::StorageFull.into()),
            Ending::DiskError => Err(io::Error::from_raw_os_error(5)),
        };
        if result.is_ok() {
            self.disk.apply(write);
        }
        let was_offline = self.log.health.is_offline();
        match self.durability.handle_result(step, result, &self.log) {
            Ok(None) => {}
            Ok(Some(end)) => {
                assert!(!was_offline, "an offline log became more durable");
                assert!(end > self.log.durable_end, "the durable end went back");
                self.log.durable_end = end;
                self.log.awaits_flush &= end < self.log.end;
            }
            Err(failure) if failure.is_fatal => self.take_offline(),
            Err(_) => assert!(self.durability.owes_sync(), "a failure is forgotten"),
        }
        assert!(
            ending != Ending::DiskError || self.log.health.is_offline(),
            "a disk error is not final"
        );
        match (kind, ending) {
            (Kind::Commit, Ending::Success) => self.start_jobs(),
            _ => self.after_completion(),
        }
    }

    /// What a shard does after each completion of a store, except a successful commit.
    fn after_completion(&mut self) {
        self.take_due_jobs();
        if self.durability.has_awaited_flushes() {
            let random = (self.mode == Mode::Journaled).then_some(&mut self.random);
            let file = file_of(self.log.segment);
            if self.durability.advance_flushes(&self.log, &file, random) {
                self.durability.queue_for_commit(0);
            }
        }
        self.start_jobs();
    }

    fn start_jobs(&mut self) {
        self.take_due_jobs();
        self.check();
    }

    fn take_due_jobs(&mut self) {
        while let Some(job) = self.durability.poll_sync() {
            let (kind, step, write) = match job {
                SyncJob::Seal(seal) => {
                    let segment = seal.job.sealed.base;
                    let write = Write::Seal {
                        sync: self.disk.begin_sync(segment, seal.job.doubted.clone()),
                    };
                    (Kind::Seal(segment.0), Step::Seal(seal), write)
                }
                SyncJob::Flush {
                    rewrite,
                    with_names,
                } => {
                    assert!(!self.log.is_rolling, "a flush of a segment without a file");
                    let sync = self.disk.begin_sync(self.log.segment, rewrite);
                    (Kind::Flush, Step::Flush, Write::Flush { sync, with_names })
                }
                SyncJob::BeginStream { id, with_names } => {
                    assert!(!self.log.is_rolling, "a stream of a segment without a file");
                    let write = Write::Stream {
                        stream: id,
                        segment: self.log.segment,
                        with_names,
                    };
                    (Kind::BeginStream, Step::Stream, write)
                }
                SyncJob::SyncJournaled { file, end } => {
                    let sync = self.disk.begin_sync(Offset(file.number().into()), 0..0);
                    let kind = end.map_or(Kind::Checkpoint, |_| Kind::EndStream);
                    (kind, Step::Stream, Write::Checkpoint { sync, end })
                }
            };
            self.begin(kind, step, write);
        }
    }

    fn begin(&mut self, kind: Kind, step: Step, write: Write) {
        let in_flight: Vec<&Write> = self.jobs.iter().map(|job| &job.write).collect();
        self.disk.check_start(&write, &in_flight);
        self.jobs.push(Job { kind, step, write });
    }

    fn is_idle(&self) -> bool {
        self.jobs.is_empty()
            && self.held.is_empty()
            && !self.log.is_rolling
            && !self.durability.is_queued_for_commit()
    }

    fn check(&mut self) {
        if !self.durability.owes_checkpoint() {
            self.disk.overwrite_old_half();
        }
        let (durable_end, unsealed_end) = (self.log.durable_end, self.disk.first_unsealed_end());
        assert!(
            durable_end <= self.disk.surviving_end(),
            "a power failure loses durable records"
        );
        assert!(
            unsealed_end.is_none_or(|end| durable_end <= end),
            "the recovery point has passed a segment without indexes"
        );
        if self.log.health.is_offline() {
            return;
        }
        assert!(
            unsealed_end.is_none_or(|end| self.durability.first_unsealed_end() <= end),
            "a segment without indexes counts as sealed"
        );
        if self.is_idle() && !self.durability.owes_sync() {
            assert_eq!(unsealed_end, None, "a seal is forgotten");
            assert!(!self.log.awaits_flush, "acknowledgements wait for nothing");
            assert!(!self.durability.owes_checkpoint(), "a checkpoint is stuck");
        }
    }
}
