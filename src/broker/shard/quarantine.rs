//! When the quarantine ([`crate::store::quarantine`]) is swept.
//!
//! Any shard adds entries and tells shard 0, which runs one sweep at a time for the whole broker. An empty quarantine
//! has no timer.

use super::{ControlMessage, ControlPlane, ControlTask, Outbox, Partitions, Shard, Waiting};
use crate::limits::{QUARANTINE_IDLE_SWEEP_US, QUARANTINE_SWEEP_PAUSE_US, QUARANTINE_SWEEP_US};
use crate::metrics::QuarantineReport;
use crate::store::quarantine::Sweep;
use crate::store::{Task, TaskOutcome};
use crate::types::{Now, Timestamp};

/// A reason to sweep the quarantine ahead of time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QuarantineEvent {
    /// There may be a new entry.
    Admitted,
    /// A write has failed, perhaps for lack of space.
    WriteFailed,
}

impl QuarantineEvent {
    /// Tells shard 0.
    pub(super) fn send(self, out: &mut Outbox) {
        out.send_control(ControlMessage::Quarantine(self));
    }
}

/// The schedule and the findings of sweeps (shard 0).
#[derive(Default)]
pub(super) struct Sweeper {
    due_us: Option<u64>,
    /// No sweep begins earlier, however many events arrive.
    earliest_us: u64,
    first_sweep_us: Option<u64>,
    is_running: bool,
    has_admitted: bool,
    has_failed_write: bool,
    previous: Box<Sweep>,
    report: QuarantineReport,
}

impl Sweeper {
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    pub(super) fn report(&self) -> QuarantineReport {
        self.report
    }

    pub(super) fn handle_event(&mut self, event: QuarantineEvent) {
        match event {
            QuarantineEvent::Admitted => self.has_admitted = true,
            QuarantineEvent::WriteFailed if self.is_running || self.due_us.is_some() => {
                self.has_failed_write = true;
            }
            QuarantineEvent::WriteFailed => return,
        }
        if !self.is_running {
            self.due_us = Some(self.earliest_us);
        }
    }

    fn begin(&mut self) -> Box<Sweep> {
        self.is_running = true;
        let mut sweep = std::mem::take(&mut self.previous);
        sweep.probes = std::mem::take(&mut self.has_failed_write);
        if std::mem::take(&mut self.has_admitted) {
            // An entry may have been measured while it was being filled.
            sweep.entries.clear();
        }
        sweep
    }

    pub(super) fn handle_swept(&mut self, now: Now, outcome: TaskOutcome) {
        let TaskOutcome::Swept(sweep) = outcome else {
            unreachable!("a sweep does not end with {outcome:?}")
        };
        self.is_running = false;
        self.earliest_us = now.monotonic_us + QUARANTINE_SWEEP_PAUSE_US;
        self.due_us = if self.has_admitted || self.has_failed_write {
            Some(self.earliest_us)
        } else if !sweep.entries.is_empty() || !sweep.failed.is_empty() {
            Some(now.monotonic_us + QUARANTINE_SWEEP_US)
        } else {
            (!sweep.permanent.is_empty()).then_some(now.monotonic_us + QUARANTINE_IDLE_SWEEP_US)
        };
        self.report = QuarantineReport {
            entries: sweep.entries.len(),
            bytes: sweep.entries.values().sum(),
            permanent_bytes: sweep.permanent.values().sum(),
            evicted_by_age: sweep.evictions.age,
            evicted_by_size: sweep.evictions.size,
            evicted_by_disk: sweep.evictions.disk,
        };
        self.previous = sweep;
    }
}

impl ControlPlane {
    pub(super) fn sweep_quarantine_if_due(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) {
        let due = self
            .sweeper
            .due_us
            .take_if(|due_us| now.monotonic_us >= *due_us);
        if due.is_none() || partitions.is_stopping() {
            return;
        }
        // As with retention, a clock that is corrected soon after the machine's start deletes nothing.
        let delay_ms = partitions
            .config
            .initial_task_delay_ms
            .min(partitions.config.retention_check_ms);
        let first_us = *self.sweeper.first_sweep_us.get_or_insert(now.monotonic_us);
        let trusts_clock = (now.monotonic_us - first_us) / 1000 >= delay_ms;
        let limits = partitions.config.quarantine;
        let retention_ms = limits.retention_ms.filter(|_| trusts_clock);
        let mut sweep = self.sweeper.begin();
        sweep.expired_before =
            retention_ms.map(|ms| Timestamp(now.wall.0.saturating_sub_unsigned(ms)));
        sweep.bytes_max = limits.retention_bytes;
        let log_dirs = partitions.placement.log_dirs.iter().enumerate();
        sweep.log_dirs = log_dirs
            .filter(|(index, _)| !partitions.failed_dirs.contains(index))
            .map(|(_, (path, _))| path.clone())
            .collect();
        partitions.submit_task(
            Waiting::Control(ControlTask::QuarantineSwept),
            Task::SweepQuarantine(sweep),
            out,
        );
    }
}

impl Shard {
    /// The start has found a `-stray` directory (shard 0).
    pub(crate) fn note_quarantine_entry(&mut self) {
        self.control.sweeper.handle_event(QuarantineEvent::Admitted);
    }
}
