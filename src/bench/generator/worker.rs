//! One generator thread. It shares nothing with the others while records flow; the runner reaches it by sending
//! closures.

use super::client::{Client, Recorder, Role};
use super::driver::Driver;
use super::reader::Reader;
use super::requests::{Requester, Slice};
use super::source::Source;
use super::watch::Watch;
use super::{Shared, Status};
use crate::causes::to_seconds;
use crate::sample::Sample;
use millstream_client::clock::{now_ns, thread_time};
use millstream_client::reactor::Event;
use millstream_client::{Metadata, NEVER};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::Receiver;
use std::time::Duration;

pub(super) type Task = Box<dyn FnOnce(&mut Worker) + Send>;

/// The deadline of a client that must be polled at once, and not because of a timer.
const IMMEDIATELY: u64 = 0;

pub(super) struct Worker {
    pub(super) clients: Vec<Client>,
    pub(super) recorder: Recorder,
    driver: Driver,
    /// By client.
    deadlines: Vec<u64>,
    sampled_cpu: Duration,
    idle_ns: u64,
    shared: Arc<Shared>,
}

impl Worker {
    pub(super) fn new(
        driver: Driver,
        clients: Vec<Client>,
        recorder: Recorder,
        shared: Arc<Shared>,
    ) -> Worker {
        Worker {
            deadlines: vec![IMMEDIATELY; clients.len()],
            clients,
            recorder,
            driver,
            sampled_cpu: Duration::ZERO,
            idle_ns: 0,
            shared,
        }
    }

    pub(super) fn run(mut self, tasks: &Receiver<Task>) {
        // A measurement of single requests has no report to explain, and must not pay for one.
        let mut watch = matches!(self.driver, Driver::Cluster(_)).then(|| Watch::new(now_ns()));
        while !self.shared.is_finished.load(Relaxed) {
            for task in tasks.try_iter() {
                task(&mut self);
            }
            let mut deadline_ns = self.poll_clients();
            if let Some(watch) = &mut watch {
                let stall;
                (stall, deadline_ns) = watch.end_round(now_ns(), deadline_ns);
                if let Some(mut stall) = stall {
                    stall.thread = Some(self.recorder.paths.thread());
                    self.recorder.sample.add_span(stall);
                }
            }
            match self.driver.wait(deadline_ns) {
                Ok(idle_ns) => self.idle_ns += idle_ns,
                Err(error) => return self.shared.fail(&error),
            }
            if let Some(watch) = &mut watch {
                watch.begin_round(now_ns());
            }
            self.driver.dispatch(|index, peer, event, sent_ns| {
                let client = &mut self.clients[index];
                let now_ns = now_ns();
                if self.deadlines[index] > now_ns {
                    self.deadlines[index] = IMMEDIATELY;
                }
                self.recorder.paths.reset(index);
                if let (Event::Response(response), Some(sent_ns)) = (&event, sent_ns) {
                    client.observe((sent_ns, now_ns), peer, *response, &mut self.recorder);
                }
                if let Err(error) = client.handle_event(now_ns, peer, event, &mut self.recorder) {
                    self.shared.fail(&error);
                    client.fail();
                }
            });
        }
    }

    /// Polls the clients whose deadline has passed, and returns the earliest deadline.
    fn poll_clients(&mut self) -> u64 {
        let mut earliest = NEVER;
        let mut now = now_ns();
        for (index, (deadline, client)) in
            self.deadlines.iter_mut().zip(&mut self.clients).enumerate()
        {
            if *deadline <= now {
                self.recorder.paths.reset(index);
                let polled = self.driver.poll(index, now, |transport| {
                    client.poll(now, transport, &mut self.recorder)
                });
                *deadline = match polled {
                    Ok(next) if next <= now => IMMEDIATELY,
                    Ok(next) => next,
                    Err(error) => {
                        self.shared.fail(&error);
                        client.fail();
                        NEVER
                    }
                };
                let retries = client.take_retries();
                self.recorder.sample.retries += retries.count;
                if retries.count > 0 || retries.needs_metadata {
                    self.recorder.paths.on_failure(index, now);
                }
                self.shared.note_retries(retries);
                now = now_ns();
            }
            earliest = earliest.min(*deadline);
        }
        earliest
    }

    pub(super) fn handle_metadata(&mut self, metadata: &Metadata) {
        self.driver.handle_metadata(metadata);
        self.clients
            .iter_mut()
            .for_each(|client| client.handle_metadata(metadata));
        self.deadlines.fill(IMMEDIATELY);
    }

    pub(super) fn sources(&mut self) -> impl Iterator<Item = &mut Source> {
        self.deadlines.fill(IMMEDIATELY);
        self.clients
            .iter_mut()
            .filter_map(|client| match &mut client.role {
                Role::Producer(source) => Some(&mut **source),
                _ => None,
            })
    }

    /// The consumers, each with the index of its topic.
    pub(super) fn consumers(&mut self) -> impl Iterator<Item = (usize, &mut Reader)> {
        self.deadlines.fill(IMMEDIATELY);
        self.clients
            .iter_mut()
            .filter_map(|client| match &mut client.role {
                Role::Consumer(consumer) => Some((client.topic, consumer)),
                _ => None,
            })
    }

    /// The requesters, and the slices in which they record.
    pub(super) fn requesters(&mut self) -> (impl Iterator<Item = &mut Requester>, &mut Vec<Slice>) {
        self.deadlines.fill(IMMEDIATELY);
        let clients = self.clients.iter_mut();
        let requesters = clients.filter_map(|client| match &mut client.role {
            Role::Requester(requester) => Some(&mut **requester),
            _ => None,
        });
        (requesters, &mut self.recorder.slices)
    }

    /// The results and the nanoseconds without work since the last call.
    pub(super) fn take_sample(&mut self) -> (Sample, u64) {
        let before = std::mem::replace(&mut self.sampled_cpu, thread_time());
        self.recorder.sample.cpu_seconds = (self.sampled_cpu - before).as_secs_f64();
        let (mut sample, now_ns) = (std::mem::take(&mut self.recorder.sample), now_ns());
        let clock = self.recorder.clock.fixed();
        let shift = to_seconds(clock.to_coordinator(now_ns)) - to_seconds(now_ns);
        sample.spans.iter_mut().for_each(|span| span.shift(shift));
        sample
            .cohorts
            .convert_times(|time_ns| clock.to_coordinator(time_ns));
        (sample, std::mem::take(&mut self.idle_ns))
    }

    pub(super) fn status(&self) -> Status {
        let Recorder {
            acknowledged,
            consumed,
            skipped,
            ..
        } = self.recorder;
        let mut status = Status {
            acknowledged,
            consumed,
            skipped,
            is_sending: !self.driver.is_flushed(),
            ..Status::default()
        };
        let now_ns = now_ns();
        for client in &self.clients {
            match &client.role {
                Role::Producer(source) => {
                    status.appended += source.appended;
                    status.is_starting |= !source.is_connected || !source.producer.may_append();
                    status.has_due_records |= source.next_due(now_ns).is_some();
                    status.is_sending |= !source.is_idle();
                }
                Role::Consumer(consumer) => {
                    status.is_starting |= !consumer.is_ready();
                    status.is_lagging |= !consumer.is_caught_up();
                    status.has_members |= consumer.is_member();
                }
                Role::Requester(requester) => {
                    status.is_starting |= !requester.is_connected;
                    status.is_sending |= !requester.is_idle();
                }
                Role::Failed => {}
            }
        }
        status
    }
}
