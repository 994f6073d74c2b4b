//! A shard's event loop: waits for its kernel and its channels, and runs a [`Round`] on what they bring.

use super::history::{Probe, Watch};
use super::notify;
use super::round::{Batch, Command, Host, Round};
use super::worker::{Event, Worker};
use crate::io::{Completion, Operation, Token};
use crate::job::{BoxedJob, JobOutput};
use crate::store::journal::Commit;
use crate::sys::{self, Kernel, Waker};
use crate::types::{Now, ShardId};
use crossbeam_channel::{Receiver, Sender};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// How a shard communicates with other threads.
pub(super) struct Channels {
    /// From the console and the signal handler.
    pub(super) events: Receiver<(ShardId, Event)>,
    /// Messages, with the shard that sent them and when, in microseconds.
    pub(super) inbox: Receiver<(ShardId, u64, Batch)>,
    /// The inboxes of all shards.
    pub(super) senders: Vec<Sender<(ShardId, u64, Batch)>>,
    /// For the readiness probe.
    pub(super) has_started: Arc<AtomicBool>,
}

/// Runs a shard until it has stopped. Returns the failure that stopped it, if any.
pub(super) fn run(
    mut worker: Worker,
    mut kernel: Kernel<BoxedJob>,
    channels: Channels,
    wakers: Arc<Vec<Waker>>,
    probe: Probe,
) -> Option<String> {
    let watch = Watch::new(probe, &mut worker, &mut kernel);
    kernel.batch_transfers();
    let shard = worker.shard();
    let mut host = Linux {
        shard,
        kernel,
        channels,
        wakers,
        watch,
    };
    let mut completions = Vec::new();
    let mut round = Round::start(worker, &mut host);
    let mut is_starting = shard == ShardId(0);
    let mut wait = notify::ControllerWait::default();
    loop {
        let (worker, channels) = (round.worker(), &host.channels);
        if is_starting {
            if worker.is_ready() {
                is_starting = false;
                channels.has_started.store(true, Ordering::Relaxed);
                info!(shards = channels.senders.len(), "the broker is ready");
                notify::ready();
            } else {
                wait.observe(|| worker.are_controllers_down(sys::clock()));
            }
        }
        if worker.is_stopped() {
            return worker.failure().map(str::to_owned);
        }
        let deadline = worker.poll_timeout();
        let mut has_mail = || {
            !channels.inbox.is_empty() || !channels.events.is_empty() || host.watch.is_sample_due()
        };
        host.kernel.poll(deadline, &mut has_mail, &mut completions);
        host.watch.polled(&completions);
        round.run(&mut host, deadline, &mut completions);
        host.watch.end_round(&mut round, &mut host.kernel, deadline);
    }
}

/// A shard's io_uring and channels, and the system's clock.
struct Linux {
    shard: ShardId,
    kernel: Kernel<BoxedJob>,
    channels: Channels,
    wakers: Arc<Vec<Waker>>,
    watch: Watch,
}

impl Host for Linux {
    fn now(&self) -> Now {
        sys::clock()
    }

    fn monotonic_us(&self) -> u64 {
        sys::monotonic_us()
    }

    fn submit(&mut self, token: Token, operation: Operation<BoxedJob>) {
        let Operation::Task(job) = operation else {
            return self.kernel.submit(token, operation);
        };
        self.watch.job_submitted(token, &job);
        match job.downcast::<Commit>() {
            Ok(commit) => {
                self.kernel
                    .write_durably(token, commit.write, JobOutput::from_job::<Commit>)
            }
            Err(job) => self.kernel.submit(token, Operation::Task(job)),
        }
    }

    fn take_done(&mut self, completions: &mut Vec<Completion<JobOutput>>) {
        self.kernel.take_done(completions);
    }

    fn take_arrived(&mut self, completions: &mut Vec<Completion<JobOutput>>) -> bool {
        self.kernel.take_arrived(completions);
        self.watch.polled(completions);
        !completions.is_empty()
    }

    fn send(&mut self, to: ShardId, batch: Batch) {
        // Only a shard that has ended after a clean stop takes no mail.
        let _ =
            self.channels.senders[usize::from(to.0)].send((self.shard, sys::monotonic_us(), batch));
        self.kernel.wake(&self.wakers[usize::from(to.0)]);
    }

    fn flush(&mut self) {
        self.kernel.flush();
    }

    fn next_batch(&mut self) -> Option<(ShardId, Batch)> {
        let (from, sent_us, batch) = self.channels.inbox.try_recv().ok()?;
        self.watch.mail_received(sent_us);
        Some((from, batch))
    }

    fn next_command(&mut self) -> Option<Command> {
        if self.channels.events.is_empty() {
            return None;
        }
        let (_, event) = self.channels.events.try_recv().ok()?;
        Some(Command(event))
    }
}
