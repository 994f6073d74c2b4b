//! A shard's event loop: passes completions and messages to its worker, and the worker's operations to its kernel.

use super::notify;
use super::worker::{Event, Worker};
use crate::io::{Completion, Outcome};
use crate::limits;
use crate::shard::{Mail, Outbox};
use crate::store::{Task, TaskOutcome};
use crate::sys::{self, Kernel, Waker};
use crate::types::{Now, ShardId};
use crossbeam_channel::{Receiver, Sender};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Messages, with the shard that sent them.
type Batch = (ShardId, Vec<Mail>);

/// How a shard communicates with other threads.
pub(super) struct Channels {
    /// From the console and the signal handler.
    pub(super) events: Receiver<(ShardId, Event)>,
    pub(super) inbox: Receiver<Batch>,
    /// The inboxes of all shards.
    pub(super) senders: Vec<Sender<Batch>>,
    /// For the readiness probe.
    pub(super) has_started: Arc<AtomicBool>,
}

/// Runs a shard until it has stopped. Returns the failure that stopped it, if any.
pub(super) fn run(
    mut worker: Worker,
    kernel: Kernel<Task>,
    channels: Channels,
    wakers: Arc<Vec<Waker>>,
) -> Option<String> {
    let shard = worker.shard();
    worker.batch_mail();
    let mut completions = Vec::new();
    let mut began = sys::clock();
    let mut round = Round {
        worker,
        kernel,
        now: began,
        out: Outbox::default(),
        done: Vec::new(),
        taken: 0,
        received_bytes: limits::TOGETHER_BYTES,
        shard,
        senders: channels.senders,
        wakers,
    };
    round.worker.start(began, &mut round.out);
    let mut is_starting = shard == ShardId(0);
    loop {
        round.end_round();
        if is_starting && round.worker.is_ready() {
            is_starting = false;
            channels.has_started.store(true, Ordering::Relaxed);
            tracing::info!(shards = round.senders.len(), "the broker is ready");
            notify::ready();
        }
        if round.worker.is_stopped() {
            return round.worker.failure().map(str::to_owned);
        }
        let deadline = round.worker.poll_timeout();
        round
            .worker
            .worked(sys::monotonic_us() - began.monotonic_us);
        let mut has_mail = || !channels.inbox.is_empty() || !channels.events.is_empty();
        round.kernel.poll(deadline, &mut has_mail, &mut completions);
        began = sys::clock();
        round.now = began;
        round.worker.begin_round(began);
        let mut events = completions.drain(..);
        loop {
            for completion in events.by_ref().take(limits::EVENTS_BETWEEN_MAIL) {
                round.take(Event::Completion(completion));
            }
            round.receive_mail(&channels.inbox);
            if events.len() == 0 {
                break;
            }
            round.send_mail();
        }
        if !channels.events.is_empty()
            && let Ok((_, event)) = channels.events.try_recv()
        {
            round.take(event);
        }
        if deadline.is_some_and(|at| at <= began.monotonic_us) {
            round.take(Event::Timeout);
        }
        round.perform_taken();
    }
}

/// A shard's worker and its kernel, between two polls.
///
/// What a few events ask for is submitted before the next events are looked at, and what that brings at
/// once is dealt with, too: so requests are parsed and checked while their bytes are in the cache, and
/// where many come at once only few of their buffers are under way. Appends wait for the end of the round,
/// or until they are worth a write of their own.
///
/// Up to [`limits::TOGETHER_EVENTS_MAX`] events are taken together: one by one, small requests take more
/// processor time. Large record sets gain nothing by it, and fill the cache. So fewer of those are taken
/// together ([`limits::TOGETHER_BYTES`]).
///
/// Messages for other shards leave in batches: before this shard's appends, so that all append in parallel, and when the
/// round ends.
struct Round {
    worker: Worker,
    kernel: Kernel<Task>,
    /// As of the last operation that was done at once.
    now: Now,
    out: Outbox,
    /// What was done at once, on its way to the worker.
    done: Vec<Completion<TaskOutcome>>,
    /// Events whose operations have not been submitted.
    taken: usize,
    /// What a receive brings of late, smoothed: an eighth of the newest.
    received_bytes: usize,
    shard: ShardId,
    senders: Vec<Sender<Batch>>,
    wakers: Arc<Vec<Waker>>,
}

impl Round {
    /// Takes an event. With enough of them does all that they lead to and that need not wait.
    fn take(&mut self, event: Event) {
        self.worker.handle(self.now, event, &mut self.out);
        self.count_taken(1);
    }

    fn receive_mail(&mut self, inbox: &Receiver<Batch>) {
        let mut received = 0;
        while received < limits::MAIL_AT_ONCE
            && let Ok((from, batch)) = inbox.try_recv()
        {
            // Another shard may have received the request after this one last read the clock.
            self.now = sys::clock();
            let count = batch.len();
            self.worker
                .handle_batch(self.now, from, batch, &mut self.out);
            self.count_taken(count);
            received += count;
        }
    }

    /// Sends each shard its batch, and queues a wake-up for those that sleep. Returns whether there was any batch.
    fn queue_mail(&mut self) -> bool {
        let mut has_sent = false;
        self.worker.flush_mail(&mut self.out, |to, batch| {
            // Only a shard that has ended after a clean stop takes no mail.
            let _ = self.senders[usize::from(to.0)].send((self.shard, batch));
            self.kernel.wake(&self.wakers[usize::from(to.0)]);
            has_sent = true;
        });
        has_sent
    }

    /// The same ahead of more work on this shard, which the wake-ups must not wait for.
    fn send_mail(&mut self) {
        if self.queue_mail() {
            self.kernel.flush();
        }
    }

    fn count_taken(&mut self, events: usize) {
        self.taken += events;
        let enough = limits::TOGETHER_BYTES / self.received_bytes.max(1);
        if self.taken >= enough.min(limits::TOGETHER_EVENTS_MAX) {
            self.perform_taken();
        }
    }

    /// Does what events lead to that were taken before.
    fn perform_taken(&mut self) {
        self.taken = 0;
        self.perform();
        if self.worker.is_worth_a_write() {
            self.send_mail();
            self.drive();
        }
    }

    /// Begins the appends that have gathered, and does all that they lead to.
    fn drive(&mut self) {
        self.worker.drive(self.now, &mut self.out);
        self.perform();
    }

    fn end_round(&mut self) {
        if self.worker.wants_drive() {
            self.send_mail();
        }
        self.now = sys::clock();
        self.worker.end_round(self.now, &mut self.out);
        self.perform();
        while self.worker.wants_drive() {
            self.drive();
        }
        self.queue_mail();
    }

    fn perform(&mut self) {
        for _ in 0..limits::STEPS_AT_ONCE_MAX {
            self.submit();
            self.kernel.take_done(&mut self.done);
            if self.done.is_empty() {
                return;
            }
            // The wall clock too: a request that was received just now must not get an earlier LogAppendTime.
            self.now = sys::clock();
            for completion in self.done.drain(..) {
                if let Outcome::Received {
                    result: Ok(count), ..
                } = &completion.outcome
                {
                    self.received_bytes = (self.received_bytes * 7 + count) / 8;
                }
                let event = Event::Completion(completion);
                self.worker.handle(self.now, event, &mut self.out);
            }
        }
        // There is always more: it comes with the next poll, among the others.
        self.submit();
    }

    fn submit(&mut self) {
        self.worker.send_answers(self.now, &mut self.out);
        for (token, operation) in self.out.operations.drain(..) {
            self.kernel.submit(token, operation);
        }
    }
}
