//! The released events and entry points of a [`Worker`].

use super::convert;
use super::convert::{engine_mail, released_mail};
use super::messages::{Mail, Outbox};
use super::task::{TaskOutcome, engine_completion};
use crate::group::{Bookmark, StandingPage};
use crate::io::Completion;
use crate::mail::{self, TimePart};
use crate::metadata::Image;
use crate::metrics::{Authentications, ControllerCounters, QuarantineReport, Report, ShardTraffic};
use crate::server::round::Command;
use crate::server::worker::{self, Call, Times, Worker};
use crate::types::{Now, ShardId};
use crossbeam_channel::Sender;
use std::collections::VecDeque;
use std::sync::Arc;
use worker::Event as Engine;

/// What happens to a worker.
#[derive(Debug)]
pub enum Event {
    /// An operation of its shard ended.
    Completion(Completion<TaskOutcome>),
    /// A message from another shard.
    Mail(ShardId, Mail),
    /// The time of [`Worker::poll_timeout`] has come.
    Timeout,
    /// The broker is to stop; sent to shard 0.
    Stop,
    /// The console wants the shard's figures.
    Report(Sender<Report>),
    /// The console wants the current metadata.
    Image(Sender<Arc<Image>>),
    /// The console wants the shard's transactions.
    Transactions(Sender<crate::metrics::TransactionReport>),
    /// The console wants the figures that supplement the shard's report.
    Supplement(Sender<Supplement>),
    /// The console wants to know how far groups have come, from that place on.
    Standings(Option<Bookmark>, Sender<StandingPage>),
    /// The console wants to know when records were written.
    Times(Vec<TimePart>, Sender<Times>),
}

/// What one shard adds to its report.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct Supplement {
    /// The outcomes of logins.
    pub authentications: Authentications,
    /// Its exchanges with other shards.
    pub shard_traffic: ShardTraffic,
    /// The topic and index of each partition whose compaction has failed or has had to skip a batch.
    pub uncleanable: Vec<(Arc<str>, i32)>,
    /// The broker's quarantine (shard 0).
    pub quarantine: Option<QuarantineReport>,
    /// The counters of the controller, on the shard that runs it.
    pub controller: Option<ControllerCounters>,
}

/// Lets the benchmarks pass a released event to a round. The worker handles it like one that a program gives it.
impl From<Event> for Command {
    fn from(event: Event) -> Command {
        Command(worker::Event::Call(Call(Box::new(|worker, now, out| {
            worker.on_released_event(now, event, out)
        }))))
    }
}

impl Worker {
    /// Joins the cluster; connections are accepted once the node is ready.
    pub fn start(&mut self, now: Now, out: &mut Outbox) {
        self.with_outbox(out, |worker, out| worker.on_start(now, out));
    }

    /// Takes one event. What earlier events of the same round left in the outbox stays there.
    pub fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        self.with_outbox(out, |worker, out| worker.on_released_event(now, event, out));
    }

    fn on_released_event(&mut self, now: Now, event: Event, out: &mut mail::Outbox) {
        let event = match event {
            Event::Completion(completion) => Engine::Completion(engine_completion(completion)),
            Event::Mail(from, mail) => {
                let mail = engine_mail(mail, self.engine());
                return self.on_mail(now, from, mail, out);
            }
            Event::Timeout => Engine::Timeout,
            Event::Stop => Engine::Stop,
            Event::Report(to) => Engine::query(to, Worker::report),
            Event::Image(to) => Engine::image(to),
            Event::Transactions(to) => {
                Engine::query(to, |worker, now| worker.engine().transaction_report(now))
            }
            Event::Supplement(to) => Engine::query(to, supplement),
            Event::Standings(from, to) => {
                Engine::query(to, |worker, now| worker.engine().group_standings(now, from))
            }
            Event::Times(parts, to) => Engine::Call(Call(Box::new(|worker, _, out| {
                worker.ask_times(parts, to, out)
            }))),
        };
        self.on_event(now, event, out);
    }

    /// Handles a batch that another shard has flushed.
    pub fn handle_batch(&mut self, now: Now, from: ShardId, batch: Vec<Mail>, out: &mut Outbox) {
        let batch = batch
            .into_iter()
            .map(|mail| engine_mail(mail, self.engine()))
            .collect();
        self.with_outbox(out, |worker, out| worker.on_batch(now, from, batch, out));
    }

    /// Passes the messages that have gathered to `send`, one batch per target.
    pub fn flush_mail(&mut self, out: &mut Outbox, mut send: impl FnMut(ShardId, Vec<Mail>)) {
        let (messages, mut batches) = (out.mail.len(), 0);
        self.take_batches(&mut mail::Outbox::default(), |to, batch| {
            let mut batch: Vec<Mail> = batch.into_iter().map(released_mail).collect();
            batch.extend(take_mail(out, to));
            send(to, batch);
        });
        while let Some(&(to, _)) = out.mail.front() {
            send(to, take_mail(out, to));
            batches += 1;
        }
        self.count_traffic(messages, batches);
    }

    /// Sends the answers that events have brought, those of one connection together.
    pub fn send_answers(&mut self, now: Now, out: &mut Outbox) {
        self.with_outbox(out, |worker, out| worker.flush_answers(now, out));
    }

    /// A round of events has been dealt with: to be called before what is in the outbox is submitted.
    pub fn end_round(&mut self, now: Now, out: &mut Outbox) {
        self.with_outbox(out, |worker, out| worker.finish_round(now, out));
    }

    /// Begins the appends that have gathered.
    pub fn drive(&mut self, now: Now, out: &mut Outbox) {
        self.with_outbox(out, |worker, out| worker.start_appends(now, out));
    }

    fn with_outbox(&mut self, out: &mut Outbox, act: impl FnOnce(&mut Worker, &mut mail::Outbox)) {
        convert::with_outbox(out, |out| {
            act(self, out);
            self.keep_batched(out);
        });
    }
}

fn supplement(worker: &mut Worker, now: Now) -> Supplement {
    let report = worker.shard_report(now);
    Supplement {
        authentications: report.authentications,
        shard_traffic: report.shard_traffic,
        uncleanable: report.uncleanable,
        quarantine: report.quarantine,
        controller: report.controller,
    }
}

/// The messages for one shard that the program has put or left in its outbox.
fn take_mail(out: &mut Outbox, to: ShardId) -> Vec<Mail> {
    if out.mail.is_empty() {
        return Vec::new();
    }
    let (taken, rest): (VecDeque<_>, _) = out.mail.drain(..).partition(|(target, _)| *target == to);
    out.mail = rest;
    taken.into_iter().map(|(_, mail)| mail).collect()
}
