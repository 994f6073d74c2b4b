//! The broker as a caller of its released API drives it: [`Worker::handle`] for each event, and messages one by one.

use crate::broker::boot;
use crate::runs::{attempt, number, report};
use crate::scenario::{Plan, play};
use crate::stepwise::{Outbox, Stepwise};
use crate::trace::Detail;
use crate::world::Event;
use millstream::server::{self, Worker};
use millstream::shard::{self, Mail};
use millstream::store::Task;
use millstream::types::Now;

const SEEDS: u64 = 12;

impl Stepwise for Worker {
    type Task = Task;
    type Mail = Mail;

    fn start(&mut self, now: Now, out: &mut Outbox<Self>) {
        with_outbox(out, |inner| Worker::start(self, now, inner));
    }

    fn handle(&mut self, now: Now, event: Event<Self>, out: &mut Outbox<Self>) {
        let event = match event {
            Event::Completion(completion) => server::Event::Completion(completion),
            Event::Mail(from, mail) => server::Event::Mail(from, mail),
            Event::Timeout => server::Event::Timeout,
            Event::Stop => server::Event::Stop,
        };
        with_outbox(out, |inner| {
            Worker::begin_round(self, now);
            Worker::handle(self, now, event, inner);
            Worker::end_round(self, now, inner);
        });
    }

    fn poll_timeout(&self) -> Option<u64> {
        Worker::poll_timeout(self)
    }

    fn is_stopped(&self) -> bool {
        Worker::is_stopped(self)
    }

    fn as_worker(&self) -> Option<&Worker> {
        Some(self)
    }
}

fn with_outbox(out: &mut Outbox<Worker>, act: impl FnOnce(&mut shard::Outbox)) {
    let mut inner = shard::Outbox::default();
    act(&mut inner);
    out.operations.extend(inner.operations);
    out.mail.extend(inner.mail);
}

#[test]
fn the_broker_keeps_its_promises_without_batches() {
    let run = |seed, detail| {
        let test = "released::the_broker_keeps_its_promises_without_batches";
        attempt(seed, None, (detail, test), |trace| {
            let plan = Plan::draw(seed);
            play::<Worker>(&plan, boot(&plan), trace)
        })
    };
    let (seeds, detail) = match number("SIM_SEED") {
        Some(seed) => (seed..seed + 1, Detail::Aloud),
        None => (0..SEEDS, Detail::Count),
    };
    let failed = seeds.filter_map(|seed| run(seed, detail).err());
    let failures: Vec<_> = failed.map(|failure| *failure).collect();
    report(&failures, |seed| run(seed, Detail::Text));
}
