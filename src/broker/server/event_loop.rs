//! A shard's event loop: waits for its kernel and its channels, and runs a [`Round`] on what they bring.

use super::notify;
use super::round::{Batch, Command, Host, Round};
use super::worker::{Event, Worker};
use crate::io::{Completion, Operation, Token};
use crate::job::{BoxedJob, JobOutput};
use crate::sys::{self, Kernel, Waker};
use crate::types::{Now, ShardId};
use crossbeam_channel::{Receiver, Sender};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// How a shard communicates with other threads.
pub(super) struct Channels {
    /// From the console and the signal handler.
    pub(super) events: Receiver<(ShardId, Event)>,
    /// Messages, with the shard that sent them.
    pub(super) inbox: Receiver<(ShardId, Batch)>,
    /// The inboxes of all shards.
    pub(super) senders: Vec<Sender<(ShardId, Batch)>>,
    /// For the readiness probe.
    pub(super) has_started: Arc<AtomicBool>,
}

/// Runs a shard until it has stopped. Returns the failure that stopped it, if any.
pub(super) fn run(
    worker: Worker,
    mut kernel: Kernel<BoxedJob>,
    channels: Channels,
    wakers: Arc<Vec<Waker>>,
) -> Option<String> {
    kernel.batch_transfers();
    let shard = worker.shard();
    let mut host = Linux {
        shard,
        kernel,
        channels,
        wakers,
    };
    let mut completions = Vec::new();
    let mut round = Round::start(worker, &mut host);
    let mut is_starting = shard == ShardId(0);
    loop {
        let (worker, channels) = (round.worker(), &host.channels);
        if is_starting && worker.is_ready() {
            is_starting = false;
            channels.has_started.store(true, Ordering::Relaxed);
            tracing::info!(shards = channels.senders.len(), "the broker is ready");
            notify::ready();
        }
        if worker.is_stopped() {
            return worker.failure().map(str::to_owned);
        }
        let deadline = worker.poll_timeout();
        let mut has_mail = || !channels.inbox.is_empty() || !channels.events.is_empty();
        host.kernel.poll(deadline, &mut has_mail, &mut completions);
        round.run(&mut host, deadline, &mut completions);
        if let Some(percent) = host.kernel.sample_contention(round.now_us()) {
            round.worker_mut().engine().set_contention(percent);
        }
    }
}

/// A shard's io_uring and channels, and the system's clock.
struct Linux {
    shard: ShardId,
    kernel: Kernel<BoxedJob>,
    channels: Channels,
    wakers: Arc<Vec<Waker>>,
}

impl Host for Linux {
    fn now(&self) -> Now {
        sys::clock()
    }

    fn monotonic_us(&self) -> u64 {
        sys::monotonic_us()
    }

    fn submit(&mut self, token: Token, operation: Operation<BoxedJob>) {
        self.kernel.submit(token, operation);
    }

    fn take_done(&mut self, completions: &mut Vec<Completion<JobOutput>>) {
        self.kernel.take_done(completions);
    }

    fn send(&mut self, to: ShardId, batch: Batch) {
        // Only a shard that has ended after a clean stop takes no mail.
        let _ = self.channels.senders[usize::from(to.0)].send((self.shard, batch));
        self.kernel.wake(&self.wakers[usize::from(to.0)]);
    }

    fn flush(&mut self) {
        self.kernel.flush();
    }

    fn next_batch(&mut self) -> Option<(ShardId, Batch)> {
        self.channels.inbox.try_recv().ok()
    }

    fn next_command(&mut self) -> Option<Command> {
        if self.channels.events.is_empty() {
            return None;
        }
        let (_, event) = self.channels.events.try_recv().ok()?;
        Some(Command(event))
    }
}
