//! The threads that make the load, and the runner's handle on them. One more thread fetches metadata when a client
//! needs it, so that a large response or a dead broker delays no record.

mod build;
mod client;
mod control;
mod direct;
mod driver;
mod lateness;
mod paths;
mod portion;
mod prebuilt;
mod reader;
pub mod requests;
mod source;
mod watch;
mod worker;

pub(crate) use control::Control;
pub(crate) use portion::{ClockOffset, Portion};
pub(crate) use prebuilt::records_per_arrival;

use crate::cluster::{Cluster, unique_id};
use crate::host::StealMeter;
use crate::ledger::Ledgers;
use crate::report::WorkerLoad;
use crate::sample::{Sample, ThreadTime};
use crate::settings::{Mode, Rate};
use crate::workload::Plan;
use crate::{Result, interrupt};
use client::{Client, Recorder};
use driver::Driver;
use millstream_client::admin::Admin;
use millstream_client::clock::{SECOND_NS, now_ns};
use millstream_client::reactor::{Reactor, Waker};
use millstream_client::{Config, NEVER, NEWEST, Retries};
use paths::Paths;
use prebuilt::Prebuilt;
use serde::{Deserialize, Serialize};
use source::Load;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use worker::{Task, Worker};

const METADATA_POLL: Duration = Duration::from_millis(50);
/// Finds the new leaders when a broker hangs without closing its connections.
const METADATA_AGE_MAX_NS: u64 = 30 * SECOND_NS;
const CLOSE_TIMEOUT_NS: u64 = 5 * SECOND_NS;
/// The result of an interrupted run is written only afterwards.
const INTERRUPTED_CLOSE_TIMEOUT_NS: u64 = 2 * SECOND_NS;

/// When the producers' schedule ends, unless it is stopped earlier.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum ScheduleEnd {
    Open,
    AfterRecords(u64),
    AfterNs(u64),
}

/// The state of all clients. Counts are since the start of the run.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) appended: u64,
    pub(crate) acknowledged: u64,
    pub(crate) consumed: u64,
    /// Offsets that retention deleted before they were consumed.
    pub(crate) skipped: u64,
    pub(crate) is_starting: bool,
    pub(crate) has_due_records: bool,
    pub(crate) is_sending: bool,
    /// Whether the last fetch of any consumer ended before the end of a log.
    pub(crate) is_lagging: bool,
    has_members: bool,
}

impl Status {
    pub(crate) fn merge(self, other: Status) -> Status {
        Status {
            appended: self.appended + other.appended,
            acknowledged: self.acknowledged + other.acknowledged,
            consumed: self.consumed + other.consumed,
            skipped: self.skipped + other.skipped,
            is_starting: self.is_starting || other.is_starting,
            has_due_records: self.has_due_records || other.has_due_records,
            is_sending: self.is_sending || other.is_sending,
            is_lagging: self.is_lagging || other.is_lagging,
            has_members: self.has_members || other.has_members,
        }
    }
}

#[derive(Default)]
struct Shared {
    is_finished: AtomicBool,
    needs_metadata: AtomicBool,
    /// The first fatal error.
    failure: OnceLock<String>,
    last_retried: Mutex<Option<String>>,
}

impl Shared {
    fn fail(&self, error: &dyn Display) {
        self.failure.get_or_init(|| error.to_string());
    }

    fn note_retries(&self, retries: Retries) {
        if retries.needs_metadata {
            self.needs_metadata.store(true, Relaxed);
        }
        if let Some(error) = retries.last_error
            && let Ok(mut last) = self.last_retried.lock()
        {
            *last = Some(error.to_string());
        }
    }
}

#[derive(Clone, Default)]
struct Workers(Vec<(Sender<Task>, Arc<Waker>)>);

impl Workers {
    /// Runs a closure on every thread and collects the results. A thread that has ended yields none.
    fn each<T: Send + 'static>(
        &self,
        task: impl FnOnce(&mut Worker) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        let mut replies = Vec::new();
        for (tasks, waker) in &self.0 {
            let ((sender, reply), task) = (channel(), task.clone());
            let _ = tasks.send(Box::new(move |worker| drop(sender.send(task(worker)))));
            // A worker also wakes up by itself, several times a second.
            let _ = waker.wake();
            replies.push(reply);
        }
        replies
            .into_iter()
            .filter_map(|reply| reply.recv().ok())
            .collect()
    }
}

pub(crate) struct Generator {
    workers: Workers,
    threads: Vec<JoinHandle<()>>,
    shared: Arc<Shared>,
    /// Of the whole run, including those of other generators.
    producers: usize,
    sampled_ns: u64,
    steal: StealMeter,
}

impl Generator {
    fn new(producers: usize) -> Generator {
        Generator {
            workers: Workers::default(),
            threads: Vec::new(),
            shared: Arc::default(),
            producers,
            sampled_ns: now_ns(),
            steal: StealMeter::default(),
        }
    }

    fn spawn(
        &mut self,
        driver: Driver,
        waker: Waker,
        clients: Vec<Client>,
        recorder: Recorder,
    ) -> Result<()> {
        let worker = Worker::new(driver, clients, recorder, self.shared.clone());
        let (sender, tasks) = channel();
        let thread = thread::Builder::new().name(format!("generator-{}", self.threads.len()));
        self.threads.push(thread.spawn(move || worker.run(&tasks))?);
        self.workers.0.push((sender, Arc::new(waker)));
        Ok(())
    }

    /// Starts the threads. The clients connect, but nothing is produced before a schedule begins.
    pub(crate) fn start(
        plan: &Plan,
        cluster: &Cluster,
        portion: Portion,
        clock: &ClockOffset,
    ) -> Result<Generator> {
        let settings = &plan.settings;
        let prebuilt = settings
            .prebuilt
            .then(|| Prebuilt::new(plan, &cluster.topics).map(Arc::new))
            .transpose()?;
        let mut clients = build::producers(plan, cluster, clock, prebuilt.clone())?;
        let mut generator = Generator::new(clients.len());
        clients.extend(build::consumers(settings, cluster)?);
        // A hung connection is replaced well before the run gives up on the cluster.
        let config = Config {
            timeout: plan.client.timeout / 2 + settings.fetch_max_wait,
            ..plan.client.clone()
        };
        for clients in distribute(portion.select(clients), settings.threads) {
            let (mut reactor, waker) = Reactor::new(config.clone())?;
            reactor.handle_metadata(&cluster.metadata);
            if settings.traces {
                reactor.ask_for_traces();
            }
            let recorder = Recorder {
                run_id: cluster.run_id,
                clock: clock.clone(),
                prebuilt: prebuilt.clone(),
                paths: Paths::new(unique_id()),
                is_consume_mode: settings.mode == Mode::Consume,
                ..Recorder::default()
            };
            generator.spawn(Driver::Cluster(Box::new(reactor)), waker, clients, recorder)?;
        }
        let brokers = cluster
            .metadata
            .brokers
            .values()
            .chain(&plan.bootstrap)
            .cloned()
            .collect();
        let admin = Admin::new(
            Config {
                timeout: config.timeout / 4,
                ..config
            },
            brokers,
        );
        let (topics, workers, shared) = (
            cluster.topic_names(),
            generator.workers.clone(),
            generator.shared.clone(),
        );
        thread::Builder::new()
            .name("metadata".into())
            .spawn(move || refresh_metadata(admin, &topics, &workers, &shared))?;
        Ok(generator)
    }

    /// Discards what has not been sampled. Operations that began earlier are not timed any more.
    pub(crate) fn reset(&mut self) {
        self.steal.take_us();
        let since_ns = now_ns();
        self.sampled_ns = since_ns;
        self.workers.each(move |worker| {
            worker.take_sample();
            worker.recorder.since_ns = since_ns;
        });
    }

    /// Replaces the schedule. All generators must be reset before, because any of them may consume its first record.
    pub(crate) fn schedule(&self, rate: Rate, end: ScheduleEnd, start_ns: u64) {
        let (records, stop_ns) = match end {
            ScheduleEnd::Open => (u64::MAX, NEVER),
            ScheduleEnd::AfterRecords(records) => (records, NEVER),
            ScheduleEnd::AfterNs(ns) => (u64::MAX, start_ns.saturating_add(ns)),
        };
        let load = Load {
            rate,
            records,
            producers: self.producers,
            start_ns,
            stop_ns,
        };
        self.workers.each(move |worker| {
            worker.sources().for_each(|source| source.start(load));
        });
    }

    pub(crate) fn take_ledgers(&self) -> Ledgers {
        let taken = self.workers.each(|worker| {
            Vec::from_iter(worker.clients.iter_mut().map(|client| {
                (
                    (client.topic, client.group),
                    std::mem::take(&mut client.ledger),
                )
            }))
        });
        let mut ledgers = Ledgers::default();
        for (owner, ledger) in taken.into_iter().flatten() {
            ledgers.of(owner).merge(ledger);
        }
        ledgers
    }
}

impl Control for Generator {
    fn failure(&self) -> Option<&String> {
        self.shared.failure.get()
    }

    fn last_retried_error(&self) -> Option<String> {
        self.shared.last_retried.lock().ok()?.clone()
    }

    fn produce(&mut self, rate: Rate, end: ScheduleEnd) {
        self.reset();
        self.schedule(rate, end, self.sampled_ns);
    }

    fn stop_at(&self, stop_ns: u64) {
        self.workers.each(move |worker| {
            worker
                .sources()
                .for_each(|source| source.stop_ns = source.stop_ns.min(stop_ns))
        });
    }

    fn abandon(&self) -> u64 {
        self.workers
            .each(|worker| {
                worker
                    .sources()
                    .map(|source| source.abandon(now_ns()))
                    .sum::<u64>()
            })
            .iter()
            .sum()
    }

    fn pause_consumers(&self, is_paused: bool) {
        self.workers.each(move |worker| {
            worker
                .consumers()
                .for_each(|(_, consumer)| consumer.set_paused(is_paused))
        });
    }

    fn has_consumed(&self, offsets: Arc<[Vec<i64>]>) -> bool {
        !self
            .workers
            .each(move |worker| {
                worker
                    .consumers()
                    .all(|(topic, consumer)| consumer.has_reached(&offsets[topic]))
            })
            .contains(&false)
    }

    fn sampled_ns(&self) -> u64 {
        self.sampled_ns
    }

    fn take_sample(&mut self) -> Sample {
        let mut merged = Sample::default();
        let samples = self.workers.each(Worker::take_sample);
        let start_ns = std::mem::replace(&mut self.sampled_ns, now_ns());
        merged.seconds = (self.sampled_ns - start_ns).max(1) as f64 / 1e9;
        let steal_us = self.steal.take_us();
        for (mut sample, idle_ns) in samples {
            watch::blame_steal(&mut sample.spans, steal_us);
            merged.join(&sample);
            merged.threads.push(ThreadTime {
                busy_seconds: (merged.seconds - idle_ns as f64 / 1e9).max(sample.cpu_seconds),
                cpu_seconds: sample.cpu_seconds,
            });
        }
        merged
    }

    fn status(&self) -> Status {
        self.workers
            .each(|worker| worker.status())
            .into_iter()
            .fold(Status::default(), Status::merge)
    }

    fn worker_loads(&self) -> Vec<WorkerLoad> {
        Vec::new()
    }

    fn audit(&self) -> (u64, u64) {
        self.take_ledgers().audit()
    }

    fn close(self: Box<Self>, admin: &mut Admin) {
        self.abandon();
        self.workers.each(|worker| {
            worker
                .consumers()
                .for_each(|(_, consumer)| consumer.close())
        });
        let is_interrupted = interrupt::check().is_err();
        let timeout_ns = if is_interrupted {
            INTERRUPTED_CLOSE_TIMEOUT_NS
        } else {
            CLOSE_TIMEOUT_NS
        };
        let deadline_ns = now_ns() + timeout_ns;
        while let Status {
            is_sending: true, ..
        }
        | Status {
            has_members: true, ..
        } = self.status()
        {
            if now_ns() > deadline_ns {
                return;
            }
            thread::sleep(Duration::from_millis(5));
        }
        // A session that stays open is evicted by the broker later.
        if is_interrupted {
            return;
        }
        let sessions = self.workers.each(|worker| {
            Vec::from_iter(
                worker
                    .consumers()
                    .filter_map(|(_, reader)| reader.plain())
                    .flat_map(|consumer| consumer.session_close_requests()),
            )
        });
        drop(self);
        let _ = sessions
            .iter()
            .flatten()
            .try_for_each(|(node, request)| admin.call(Some(*node), request, NEWEST).map(drop));
    }
}

impl Drop for Generator {
    fn drop(&mut self) {
        self.shared.is_finished.store(true, Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Assigns clients round-robin to at most this many threads.
fn distribute<T>(clients: Vec<T>, threads: usize) -> Vec<Vec<T>> {
    let threads = threads.min(clients.len());
    let mut by_thread: Vec<Vec<T>> = (0..threads).map(|_| Vec::new()).collect();
    for (index, client) in clients.into_iter().enumerate() {
        by_thread[index % threads].push(client);
    }
    by_thread
}

fn refresh_metadata(mut admin: Admin, topics: &[String], workers: &Workers, shared: &Shared) {
    let mut expiry_ns = now_ns() + METADATA_AGE_MAX_NS;
    while !shared.is_finished.load(Relaxed) {
        if shared.needs_metadata.swap(false, Relaxed) || now_ns() > expiry_ns {
            expiry_ns = 0;
            if let Ok(metadata) = admin.metadata(topics).map(Arc::new) {
                expiry_ns = now_ns() + METADATA_AGE_MAX_NS;
                workers.each(move |worker| worker.handle_metadata(&metadata));
            }
        }
        thread::sleep(METADATA_POLL);
    }
}
