//! The shard's side of compaction: a pass is begun, goes on step by step, swaps segments, ends.
//!
//! A new segment counts in memory before its files have taken their names, so until they have it is served
//! from what is held open here and never opened by its name. A generation tells positions in an old
//! segment from those in the new one: a position found before a swap means nothing after it. A fetch
//! that was answered before keeps the old file open and sends from it.

use super::compaction::{Compaction, CompactionFault, CompactionMeans, SegmentSwap, Stepped};
use super::{Background, Event, Store, is_of_the_disk, jobs};
use crate::io::{Disk, File};
use crate::job::{Job, Operations, Pool};
use crate::log::{CompactionPlan, CompactionRules, Replacement, TimeLookup};
use crate::types::{Now, Offset};
use bytes::Bytes;
use std::io;
use std::path::Path;

/// Where compaction stands. It returns its next job as data.
#[derive(Default)]
pub(crate) struct Cleaning {
    state: State,
    /// The last pass that has begun is an erasure.
    is_erasure: bool,
    has_unreadable_batch: bool,
    /// The segment whose repair lets compaction go on.
    uncleanable_segment: Option<Offset>,
    transit: Option<Transit>,
}

#[derive(Default)]
enum State {
    /// Nothing is under way.
    #[default]
    Idle,
    /// A pass waits for its next step.
    Waiting(Box<Compaction>),
    /// The same, and what comes next is the swap of that segment.
    Ready(Box<Compaction>, Box<Replacement>, File),
    /// Something of it is in flight.
    Busy {
        /// The pass, while it is not what is in flight.
        pass: Option<Box<Compaction>>,
        /// It goes no further.
        given_up: bool,
    },
    /// There is damage in its way: nothing more until the next start.
    Barred,
}

enum CleaningJob {
    Step(Box<Compaction>),
    Swap(Box<Replacement>, File),
    RemoveCleaned { bars: bool },
}

/// What follows a step of a pass.
enum AfterStep {
    Pause,
    /// The log is compacted up to this offset, unless the pass ended early.
    End(Option<Offset>),
    /// The records before this offset are erased, for which so many bytes were copied.
    Erased(Offset, u64),
    Run(CleaningJob),
    DiskFailed(io::Error),
}

/// A segment in whose place another is coming.
struct Transit {
    base: Offset,
    held: HeldSegment,
}

/// A segment's files, held open or in memory.
#[derive(Clone, Debug)]
pub struct HeldSegment {
    /// `.log`.
    pub log: File,
    /// The bytes of its `.index`.
    pub index: Bytes,
    /// The bytes of its `.timeindex`.
    pub timeindex: Bytes,
}

/// A step of a pass that has ended.
#[derive(Debug)]
pub struct Compacted {
    /// The pass.
    pub pass: Box<Compaction>,
    /// Bytes that were read and written.
    pub bytes: u64,
    /// What comes next.
    pub result: Result<Stepped, CompactionFault>,
}

impl Store {
    pub(crate) fn cleaning(&self) -> &Cleaning {
        &self.cleaning
    }

    /// The share of dirty bytes, if a pass is due and none is under way.
    pub fn compaction_due(&self, rules: &CompactionRules, now: Now) -> Option<f64> {
        self.may_rewrite()
            .then(|| self.log.compaction_due(rules, now.wall))?
    }

    /// Whether a pass may begin.
    pub(super) fn may_rewrite(&self) -> bool {
        // It would merge the segments on both sides, and drop tombstones of keys that are about to return.
        let has_gap = self.integrity().known_gaps().next().is_some();
        // A pass covers what is flushed, and a late seal would overwrite the indexes that it writes.
        let is_sealed = self.log.flushed() < self.durability.first_unsealed_end();
        // A repaired copy of a segment may be waiting for the log to be reopened.
        let is_changing = has_gap || self.integrity().has_pending_file_check();
        !is_changing && is_sealed && self.cleaning.is_idle() && !self.is_offline()
    }

    /// Begins a pass. Each step ends with [`Event::CompactionStepped`], the pass with
    /// [`Event::CompactionEnded`].
    pub(crate) fn start_compaction(
        &mut self,
        rules: &CompactionRules,
        means: &CompactionMeans,
        (now, clock_ahead_ms): (Now, u64),
        out: &mut Operations,
    ) {
        let mut plan = self.log.plan_compaction_on_shard(rules, now.wall);
        plan.clock_ahead_ms = clock_ahead_ms;
        self.start_pass(plan, means, out);
    }

    /// Begins the pass of [`Store::erasure_due`]. It goes on like a compaction, but ends with [`Event::Erased`].
    pub(crate) fn start_erasure(
        &mut self,
        plan: CompactionPlan,
        means: &CompactionMeans,
        now: Now,
        out: &mut Operations,
    ) {
        self.erasure_begun(now);
        self.start_pass(plan, means, out);
    }

    fn start_pass(&mut self, plan: CompactionPlan, means: &CompactionMeans, out: &mut Operations) {
        self.cleaning.is_erasure = plan.erased_end.is_some();
        let pass = Compaction::new(self.directory.clone(), plan, means);
        let job = self.cleaning.step(Box::new(pass));
        self.submit_cleaning(job, out);
    }

    /// Goes on with a pass that has stepped. `false` if it does not: there is none, or segments are to be
    /// swapped and `may_swap` does not hold or the log rolls. Until the next file is open, the one that is
    /// still held is known by the segment before: that one must not become another.
    pub(crate) fn resume_compaction(&mut self, may_swap: bool, out: &mut Operations) -> bool {
        if self.is_offline() {
            return false;
        }
        let Some(job) = self.cleaning.resume(may_swap && !self.active.is_rolling()) else {
            return false;
        };
        self.submit_cleaning(job, out);
        true
    }

    /// Ends a pass, if one is under way, as soon as may be.
    pub(crate) fn abort_compaction(&mut self, out: &mut Operations) {
        if let Some(job) = self.cleaning.abort(self.is_offline()) {
            self.submit_cleaning(job, out);
        }
    }

    /// How many times segments have taken the place of others.
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// A look-up by time, to be run off the shard.
    pub(crate) fn time_lookup(&self, lookup: TimeLookup) -> jobs::LookUpTime {
        let held = self.cleaning.in_transit(lookup.segment);
        jobs::LookUpTime {
            lookup: Box::new(lookup),
            directory: self.directory.clone(),
            held: held.cloned().map(Box::new),
        }
    }

    fn submit_cleaning(&mut self, job: CleaningJob, out: &mut Operations) {
        match job {
            CleaningJob::Step(pass) => self.in_flight.submit(Background::Compacting, pass, out),
            CleaningJob::Swap(replacement, file) => {
                self.log.replace(&replacement);
                self.damage.forget_segments(&replacement.replaced);
                self.generation = self.generation.wrapping_add(1);
                for base in &replacement.replaced {
                    self.closed.remove(*base);
                }
                self.closed.insert(replacement.segment.base, file);
                let job = jobs::SwapSegments {
                    directory: self.directory.clone(),
                    swap: Box::new(SegmentSwap::of(&replacement)),
                };
                self.in_flight.submit(Background::Swapping, job, out);
            }
            CleaningJob::RemoveCleaned { bars } => {
                let directory = self.directory.clone();
                let job = jobs::RemoveCleaned { directory };
                self.in_flight
                    .submit(Background::RemovingCleaned { bars }, job, out);
            }
        }
    }

    pub(super) fn compacted(
        &mut self,
        compacted: Compacted,
        out: &mut Operations,
    ) -> Option<Event> {
        let (bytes, is_offline) = (compacted.bytes, self.is_offline());
        match self
            .cleaning
            .stepped(compacted, is_offline, &self.directory)
        {
            AfterStep::Pause => Some(Event::CompactionStepped { bytes }),
            AfterStep::End(cleaned) => {
                if let Some(cleaned) = cleaned {
                    self.log.set_cleaned(cleaned);
                }
                Some(Event::CompactionEnded { cleaned })
            }
            AfterStep::Erased(end, copied_bytes) => {
                self.erasure.ended(end, copied_bytes);
                Some(Event::Erased)
            }
            AfterStep::Run(job) => {
                self.submit_cleaning(job, out);
                None
            }
            AfterStep::DiskFailed(error) => Some(self.fail_for_good("compaction", &error, true)),
        }
    }

    /// The files have taken their names, or not: then what lies there is for the next start to sort out.
    pub(super) fn swapped(&mut self, result: io::Result<()>) -> Option<Event> {
        let continues = self.cleaning.swapped(result.is_ok() && !self.is_offline());
        Some(match result {
            Err(error) if !self.is_offline() => {
                self.fail_for_good("swapping segments", &error, is_of_the_disk(&error))
            }
            _ if continues => Event::CompactionStepped { bytes: 0 },
            _ => Event::CompactionEnded { cleaned: None },
        })
    }
}

impl Cleaning {
    fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    /// Whether a pass is under way: its segments stay where they are.
    pub(crate) fn is_compacting(&self) -> bool {
        !matches!(self.state, State::Idle | State::Barred)
    }

    /// Whether the pass that is under way is an erasure.
    pub(crate) fn is_erasing(&self) -> bool {
        self.is_erasure && self.is_compacting()
    }

    /// Whether compaction has stopped until the next start, or its last pass had to skip a batch.
    pub(crate) fn is_uncleanable(&self) -> bool {
        matches!(self.state, State::Barred) || self.has_unreadable_batch
    }

    /// The segment at which compaction has stopped, because it could not make sense of it.
    pub(crate) fn uncleanable_segment(&self) -> Option<Offset> {
        self.uncleanable_segment
    }

    /// Whether the files of a new segment have yet to take their names.
    #[inline]
    pub(crate) fn has_transit(&self) -> bool {
        self.transit.is_some()
    }

    /// That segment, if it has this base.
    #[inline]
    pub(super) fn in_transit(&self, base: Offset) -> Option<&HeldSegment> {
        let transit = self.transit.as_ref();
        transit
            .filter(|transit| transit.base == base)
            .map(|transit| &transit.held)
    }

    /// Lifts the bar, if this segment was its cause. It has been repaired or deleted.
    pub(super) fn lift_bar(&mut self, segment: Offset) {
        if matches!(self.state, State::Barred) && self.uncleanable_segment == Some(segment) {
            self.uncleanable_segment = None;
            self.state = State::Idle;
        }
    }

    fn step(&mut self, pass: Box<Compaction>) -> CleaningJob {
        self.state = State::Busy {
            pass: None,
            given_up: false,
        };
        CleaningJob::Step(pass)
    }

    fn resume(&mut self, may_swap: bool) -> Option<CleaningJob> {
        match std::mem::take(&mut self.state) {
            State::Waiting(pass) => Some(self.step(pass)),
            State::Ready(pass, replacement, file) if may_swap => {
                self.transit = Some(Transit {
                    base: replacement.segment.base,
                    held: HeldSegment {
                        log: file.clone(),
                        index: replacement.index.clone(),
                        timeindex: replacement.timeindex.clone(),
                    },
                });
                self.state = State::Busy {
                    pass: Some(pass),
                    given_up: false,
                };
                Some(CleaningJob::Swap(replacement, file))
            }
            other => {
                self.state = other;
                None
            }
        }
    }

    fn abort(&mut self, is_offline: bool) -> Option<CleaningJob> {
        match &mut self.state {
            // Nothing more is done to its files.
            State::Waiting(_) | State::Ready(..) if is_offline => self.state = State::Idle,
            State::Waiting(_) | State::Ready(..) => return Some(self.remove_cleaned(false)),
            State::Busy { given_up, .. } => *given_up = true,
            State::Idle | State::Barred => {}
        }
        None
    }

    fn stepped(&mut self, compacted: Compacted, is_offline: bool, directory: &Path) -> AfterStep {
        let Compacted { pass, result, .. } = compacted;
        let given_up = matches!(self.state, State::Busy { given_up: true, .. });
        self.state = State::Idle;
        if is_offline {
            return AfterStep::End(None);
        }
        match result {
            Err(fault) => self.failed(fault, directory),
            Ok(Stepped::Done(_)) if let Some(end) = pass.erased_end() => {
                let (from, to) = pass.bytes();
                debug!(directory = %directory.display(), "erased the records before {end}: {to} of {from} bytes stay");
                AfterStep::Erased(end, to)
            }
            Ok(Stepped::Done(cleaned)) => {
                let directory = directory.display();
                let (from, to) = pass.bytes();
                debug!(%directory, %cleaned, "compacted {from} bytes to {to}");
                if let Some((offset, fault)) = pass.unreadable()
                    && !self.has_unreadable_batch
                {
                    warn!(
                        %directory,
                        "the batch at offset {offset} is not compacted, and later tombstones are kept: {fault}"
                    );
                }
                self.has_unreadable_batch = pass.unreadable().is_some();
                AfterStep::End(Some(cleaned))
            }
            Ok(Stepped::More | Stepped::Swap(..)) if given_up => {
                AfterStep::Run(self.remove_cleaned(false))
            }
            Ok(Stepped::More) => {
                self.state = State::Waiting(pass);
                AfterStep::Pause
            }
            Ok(Stepped::Swap(replacement, file)) => {
                self.state = State::Ready(pass, replacement, file);
                AfterStep::Pause
            }
        }
    }

    /// Nothing of the log has changed. A disk that has failed takes the partition with it; one that is
    /// full is tried again; what is damaged is left alone.
    fn failed(&mut self, fault: CompactionFault, directory: &Path) -> AfterStep {
        let directory = directory.display();
        let bars = match fault {
            CompactionFault::Io(error) if is_of_the_disk(&error) => {
                return AfterStep::DiskFailed(error);
            }
            CompactionFault::Io(error) => {
                warn!(%directory, "compaction is put off: {error}");
                false
            }
            fault @ (CompactionFault::Segment { .. } | CompactionFault::TooLarge(_)) => {
                error!(%directory, "it is not compacted until the next start: {fault}");
                if let CompactionFault::Segment { base, .. } = fault {
                    self.uncleanable_segment = Some(base);
                }
                true
            }
        };
        AfterStep::Run(self.remove_cleaned(bars))
    }

    fn remove_cleaned(&mut self, bars: bool) -> CleaningJob {
        self.state = State::Busy {
            pass: None,
            given_up: true,
        };
        CleaningJob::RemoveCleaned { bars }
    }

    /// What a pass had written is gone. Where it is not, the next one must not come: beside it, a start
    /// would take that one's segments for unfinished, too.
    pub(super) fn removed(&mut self, bars: bool, result: io::Result<()>, directory: &Path) {
        if let Err(error) = &result {
            let directory = directory.display();
            error!(%directory, "it is not compacted until the next start: {error}");
            self.uncleanable_segment = None;
        }
        self.state = match bars || result.is_err() {
            true => State::Barred,
            false => State::Idle,
        };
    }

    /// Returns whether the pass continues. Between two swaps it has no files to remove.
    fn swapped(&mut self, has_succeeded: bool) -> bool {
        let before = std::mem::take(&mut self.state);
        if has_succeeded {
            self.transit = None;
            if let State::Busy {
                pass: Some(pass),
                given_up: false,
            } = before
            {
                self.state = State::Waiting(pass);
            }
        }
        !self.is_idle()
    }
}

impl Job for Box<Compaction> {
    type Output = Compacted;

    fn pool(&self) -> Pool {
        Pool::Bulk
    }

    fn run(mut self, disk: &dyn Disk) -> Self::Output {
        let (bytes, result) = self.step(disk);
        Compacted {
            pass: self,
            bytes,
            result,
        }
    }
}
