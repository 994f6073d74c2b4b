//! Overwrites a journal's records with zeros at the end of their lifetime, because they may have been deleted since.
//!
//! An extent is erased on the same condition on which a lap may reuse it. An erasure therefore makes the previous lap's
//! checkpoint due, erases the extents outside the current lap, ends that lap, and does the same again. Commits go on meanwhile.
//! A blank journal has no timer.

use super::super::space::ALL_DUE;
use super::{RETRY_US, Writer, notify, report_failed_disk};
use crate::mail::Outbox;
use crate::shard::data::partitions::Partitions;
use crate::shard_env::ShardEnv;
use crate::types::Now;
use std::io;

const LOG_TARGET: &str = "millstream::shard::data::partitions::group_commit::writer::erasure";

/// How often an erasure that waits for a checkpoint or a job is looked at, in microseconds.
const POLL_US: u64 = 100_000;

impl Writer {
    /// When [`Writer::advance_erasure`] is due.
    pub(in super::super) fn erasure_due_us(&self, now_us: u64) -> Option<u64> {
        match self.space().filter(|_| !self.is_abandoned)?.has_doomed() {
            true => Some(self.fill_retry_us.max(now_us + POLL_US)),
            false => self.erasure_us,
        }
    }

    /// The shard has to advance its own checkpoints afterwards.
    pub(in super::super) fn advance_erasure(
        &mut self,
        log_dir: usize,
        env: &mut ShardEnv,
        now_us: u64,
        out: &mut Outbox,
    ) {
        let Some((_, space)) = self.file.as_mut().filter(|_| !self.is_abandoned) else {
            return;
        };
        if !space.has_doomed() && self.erasure_us.take_if(|it| *it <= now_us).is_some() {
            space.begin_erasure();
        }
        if !space.has_doomed() {
            return;
        }
        let has_erased_others = space.next_doomed().is_none();
        if has_erased_others && self.open.is_none() {
            self.begin_lap();
        }
        let (_, space) = self.file.as_mut().expect("the journal is open");
        if space.raise_due(ALL_DUE) {
            notify(self.debtors[1].iter().copied(), env.id, out);
        }
        self.erase_released(log_dir, env, now_us, out);
    }

    /// Begins to erase a doomed extent that nothing needs. Returns whether one is being erased.
    pub(in super::super) fn erase_released(
        &mut self,
        log_dir: usize,
        env: &mut ShardEnv,
        now_us: u64,
        out: &mut Outbox,
    ) -> bool {
        let (file, space) = self.file.as_ref().expect("the journal is open");
        let is_released = !space.is_previous_lap_held()
            && self.in_flight.iter().all(|lap| *lap == space.lap_number);
        let may_begin = !self.is_growing && now_us >= self.fill_retry_us && !env.is_stopping();
        let Some((extent, range)) = space.next_doomed().filter(|_| is_released && may_begin) else {
            return self.is_erasing;
        };
        (self.is_growing, self.is_erasing) = (true, true);
        let job = file.erasure(range);
        let then = move |partitions: &mut Partitions,
                         _: &mut (),
                         now: Now,
                         result: io::Result<()>,
                         out: &mut Outbox| {
            let mut writer = partitions.journals.resume(log_dir).lock();
            writer.end_growth(partitions.env.id, out);
            writer.on_erased(now, extent, &result);
            if let Err(error) = &result {
                report_failed_disk(&partitions.env, log_dir, error, out);
            }
        };
        env.submit_in(log_dir, job, out, then);
        true
    }

    fn on_erased(&mut self, now: Now, extent: u64, result: &io::Result<()>) {
        if let Err(error) = result {
            if self.fill_retry_us == 0 {
                let directory = self.directory.display();
                warn!(target: LOG_TARGET, "cannot erase the old records of the journal in {directory}: {error}");
            }
            self.fill_retry_us = now.monotonic_us + RETRY_US;
            return;
        }
        self.fill_retry_us = 0;
        let (_, space) = self.file.as_mut().expect("the journal is open");
        space.note_erased(extent);
        if space.is_blank() && self.open.is_none() {
            space.rewind();
        }
    }
}
