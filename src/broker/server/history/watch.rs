//! Watches the rounds of one shard for stalls.
//!
//! A round costs a few comparisons. The thread's counters are read after a stall, and now and then so that a stall has
//! recent ones to compare with.

use super::{Sample, SlowRound, WAIT_FACTOR};
use crate::io::{Completion, Outcome, Token};
use crate::job::{BoxedJob, JobOutput, Pool};
use crate::metrics::HistoryLog;
use crate::server::round::Round;
use crate::server::worker::Worker;
use crate::sorted::SortedMap;
use crate::sys::{self, Kernel, Sleeps, SlowCall, ThreadMeter, ThreadUsage};
use crossbeam_channel::Sender;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The counters are read again after so many sleeps, whose CPU time blurs them, or after so much time awake.
const BASELINE_SLEEPS: u64 = 32;
const BASELINE_AWAKE_US: u64 = 10_000;
/// The most rounds, and disk operations, of one sample. A second has no more at the lowest threshold.
const ENTRIES_MAX: usize = 1_024;

/// What links a shard to the sampler.
pub(in crate::server) struct Probe {
    pub(super) threshold_us: Option<u64>,
    pub(super) log: Arc<HistoryLog>,
    pub(super) is_due: Arc<AtomicBool>,
    pub(super) samples: Sender<Sample>,
}

/// The thread's counters at one moment.
#[derive(Clone, Copy, Default)]
struct Baseline {
    at_us: u64,
    usage: ThreadUsage,
    sleeps: Sleeps,
}

impl Baseline {
    #[inline]
    fn awake_us(&self, now_us: u64, sleeps: Sleeps) -> u64 {
        (now_us - self.at_us).saturating_sub(sleeps.us - self.sleeps.us)
    }

    #[inline]
    fn is_stale(&self, now_us: u64, sleeps: Sleeps) -> bool {
        sleeps.count - self.sleeps.count >= BASELINE_SLEEPS
            || self.awake_us(now_us, sleeps) >= BASELINE_AWAKE_US
    }
}

/// See the module. It belongs to the shard's thread.
pub(in crate::server) struct Watch {
    probe: Probe,
    meter: ThreadMeter,
    baseline: Baseline,
    /// When the last round ended.
    ended_us: u64,
    /// When the oldest batch of this round was sent.
    mail_sent_us: u64,
    /// When the running jobs were submitted that requests may wait for.
    jobs: SortedMap<Token, u64>,
    slow_rounds: Vec<SlowRound>,
    disk_operations: Vec<SlowCall>,
}

impl Watch {
    pub(in crate::server) fn new(
        probe: Probe,
        worker: &mut Worker,
        kernel: &mut Kernel<BoxedJob>,
    ) -> Watch {
        worker.keep_history(probe.log.clone());
        if let Some(threshold_us) = probe.threshold_us {
            worker.account_for_stalls(sys::monotonic_us, threshold_us * WAIT_FACTOR);
            kernel.account_for_stalls();
        }
        let (meter, now_us) = (ThreadMeter::new(), sys::monotonic_us());
        Watch {
            probe,
            baseline: Baseline {
                at_us: now_us,
                usage: meter.read(),
                sleeps: kernel.sleeps(),
            },
            meter,
            ended_us: now_us,
            mail_sent_us: u64::MAX,
            jobs: SortedMap::new(),
            slow_rounds: Vec::new(),
            disk_operations: Vec::new(),
        }
    }

    /// Whether the sampler waits, which takes a round.
    #[inline]
    pub(in crate::server) fn is_sample_due(&self) -> bool {
        self.probe.is_due.load(Ordering::Relaxed)
    }

    #[inline]
    pub(in crate::server) fn mail_received(&mut self, sent_us: u64) {
        self.mail_sent_us = self.mail_sent_us.min(sent_us);
    }

    pub(in crate::server) fn job_submitted(&mut self, token: Token, job: &BoxedJob) {
        if self.probe.threshold_us.is_some() && job.pool() == Pool::Disk {
            self.jobs.insert(token, sys::monotonic_us());
        }
    }

    /// Notes the jobs among these completions that have been slow.
    #[inline]
    pub(in crate::server) fn polled(&mut self, completions: &[Completion<JobOutput>]) {
        if self.jobs.is_empty() {
            return;
        }
        for completion in completions {
            if let Outcome::Done(output) = &completion.outcome
                && let Some(from_us) = self.jobs.remove(&completion.token)
            {
                self.note_disk_operation(SlowCall {
                    name: output.job_name(),
                    file: None,
                    from_us,
                    until_us: sys::monotonic_us(),
                    is_inline: false,
                });
            }
        }
    }

    /// To be called after each round. `deadline` has bounded the poll before it.
    #[inline]
    pub(in crate::server) fn end_round(
        &mut self,
        round: &mut Round,
        kernel: &mut Kernel<BoxedJob>,
        deadline: Option<u64>,
    ) {
        let (_, ended_us) = round.times_us();
        if let Some(threshold_us) = self.probe.threshold_us {
            let mut due_us = std::mem::replace(&mut self.ended_us, ended_us);
            let mail_sent_us = std::mem::replace(&mut self.mail_sent_us, u64::MAX);
            if kernel.has_waited() {
                let arrival_us = kernel.earliest_arrival_us().unwrap_or(u64::MAX);
                let event_us = arrival_us.min(deadline.unwrap_or(u64::MAX));
                due_us = due_us.max(kernel.polled_us().min(mail_sent_us).min(event_us));
            }
            let is_stall = ended_us - due_us >= threshold_us;
            if is_stall
                || self.baseline.is_stale(ended_us, kernel.sleeps())
                || !kernel.slow_calls().is_empty()
                || round.worker().has_lap()
            {
                self.examine_round(round, kernel, is_stall.then_some(due_us));
            }
        }
        if self.is_sample_due() {
            self.send_sample(round.worker_mut(), ended_us);
        }
    }

    /// Takes what the round has left behind, and keeps it if the round is a stall that began at `stalled_from_us`.
    #[cold]
    fn examine_round(
        &mut self,
        round: &mut Round,
        kernel: &mut Kernel<BoxedJob>,
        stalled_from_us: Option<u64>,
    ) {
        let (began_us, ended_us) = round.times_us();
        let (lap, sleeps) = (round.worker_mut().take_lap(), kernel.sleeps());
        let (call, calls_us) = self.sort_calls(kernel.slow_calls());
        let earlier = self.baseline;
        if stalled_from_us.is_none() && !earlier.is_stale(ended_us, sleeps) {
            return;
        }
        let mut usage = self.meter.read();
        // A preemption between the round's end and this reading delays the next round, and must explain that one.
        let late_us = || sys::monotonic_us().saturating_sub(ended_us);
        if self.probe.threshold_us.is_some_and(|us| late_us() >= us) {
            // It may have come just after the counter was read.
            usage = self.meter.read();
            let own_us = usage.run_delay_us.saturating_sub(late_us());
            usage.run_delay_us = own_us.max(earlier.usage.run_delay_us);
        }
        self.baseline = Baseline {
            at_us: ended_us,
            usage,
            sleeps,
        };
        if let Some(due_us) = stalled_from_us
            && self.slow_rounds.len() < ENTRIES_MAX
        {
            self.slow_rounds.push(SlowRound {
                due_us,
                gap_us: match kernel.has_waited() {
                    true => began_us - due_us,
                    false => 0,
                },
                ended_us,
                usage: self.baseline.usage.since(earlier.usage),
                awake_us: earlier.awake_us(ended_us, sleeps),
                sleeps: sleeps.count - earlier.sleeps.count,
                call,
                calls_us,
                lap,
            });
        }
    }

    /// Keeps those that ran off the shard. Returns the longest of the others, and the time in all of them.
    fn sort_calls(&mut self, calls: &mut Vec<SlowCall>) -> (Option<SlowCall>, u64) {
        for call in calls.extract_if(.., |call| !call.is_inline) {
            self.note_disk_operation(call);
        }
        let duration_us = |call: &SlowCall| call.until_us - call.from_us;
        let total_us = calls.iter().map(duration_us).sum();
        (calls.drain(..).max_by_key(duration_us), total_us)
    }

    fn note_disk_operation(&mut self, call: SlowCall) {
        let is_slow = Some(call.until_us - call.from_us) >= self.probe.threshold_us;
        if is_slow && self.disk_operations.len() < ENTRIES_MAX {
            self.disk_operations.push(call);
        }
    }

    #[cold]
    fn send_sample(&mut self, worker: &mut Worker, at_us: u64) {
        self.probe.is_due.store(false, Ordering::Relaxed);
        // It fails only if the sampler has ended.
        let _ = self.probe.samples.send(Sample {
            shard: worker.shard(),
            at_us,
            figures: worker.take_figures(at_us),
            slow_rounds: std::mem::take(&mut self.slow_rounds),
            disk_operations: std::mem::take(&mut self.disk_operations),
        });
    }
}
