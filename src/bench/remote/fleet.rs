//! The workers of a run as one generator: every command goes to all of them, and their replies are merged.

use super::channel::Token;
use super::clock::Clock;
use super::link::{Failure, Link};
use super::protocol::{COUNT_MAX, Command, Job, Reply, WORKERS_MAX};
use crate::Result;
use crate::cluster::Cluster;
use crate::generator::{Control, Portion, ScheduleEnd, Status};
use crate::ledger::Ledgers;
use crate::report::WorkerLoad;
use crate::sample::Sample;
use crate::settings::Rate;
use crate::units::plural;
use crate::workload::Plan;
use millstream_client::admin::Admin;
use millstream_client::clock::{MILLISECOND_NS, now_ns};
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

/// A common start lies ahead by twice the duration of the previous command, within these bounds.
const START_LEAD_NS_MIN: u64 = 5 * MILLISECOND_NS;
const START_LEAD_NS_MAX: u64 = 2000 * MILLISECOND_NS;
/// Bounds the memory of an audit. Only share groups need more than one entry per producer and partition.
const LEDGER_ENTRIES_MAX: usize = 1 << 25;

pub(crate) struct Fleet {
    workers: Vec<Worker>,
    failure: Failure,
    /// Of the current schedule.
    start_ns: u64,
    sampled_ns: u64,
}

struct Worker {
    link: Link,
    /// As of its last reply.
    clock: Cell<Clock>,
    /// Its last status, which stands in after a failure, so that the totals never decrease.
    status: Cell<Status>,
    /// The sum of its samples in the current phase.
    phase: Sample,
}

impl Fleet {
    /// Reserves the workers.
    pub(crate) fn connect(addresses: &[String], token: &Token, timeout: Duration) -> Result<Fleet> {
        let count = addresses.len();
        if count > WORKERS_MAX {
            return Err(format!("--workers takes at most {WORKERS_MAX} addresses").into());
        }
        let failure = Failure::default();
        let workers = addresses.iter().enumerate().map(|(index, address)| {
            let link = Link::open(
                address,
                token,
                Portion { index, count },
                timeout,
                failure.clone(),
            )
            .map_err(|error| format!("worker {address}: {error}"))?;
            Ok(Worker {
                link,
                clock: Cell::default(),
                status: Cell::default(),
                phase: Sample::default(),
            })
        });
        Ok(Fleet {
            workers: workers.collect::<Result<_>>()?,
            failure,
            start_ns: now_ns(),
            sampled_ns: now_ns(),
        })
    }

    /// Starts the clients. A worker's failure is left to [`Control::check`], because the others must be closed.
    pub(crate) fn start(self, plan: &Plan, cluster: &Cluster) -> Result<Fleet> {
        let settings = &plan.settings;
        let producing = cluster.topics.iter().filter(|topic| topic.has_producers);
        let clients = producing.count() * settings.producers
            + settings.topics * settings.fan_out() * settings.consumers;
        if clients < self.workers.len() {
            let (clients, workers) = (plural(clients, "client"), self.workers.len());
            return Err(format!(
                "the load has {clients} for {workers} workers; raise --producers or --consumers"
            )
            .into());
        }
        self.tell(Command::Start(Box::new(Job::new(plan, cluster))));
        Ok(self)
    }

    /// The replies that `extract` accepts, each with its worker's index. A worker that has failed yields none.
    fn ask<T>(&self, command: Command, extract: impl Fn(Reply) -> Option<T>) -> Vec<(usize, T)> {
        let command = Arc::new(command);
        let pending = Vec::from_iter(
            self.workers
                .iter()
                .map(|worker| worker.link.call(command.clone())),
        );
        let replies = pending
            .into_iter()
            .enumerate()
            .filter_map(|(index, pending)| {
                let (reply, clock) = pending.recv().ok()?;
                self.workers[index].clock.set(clock);
                let extracted = extract(reply);
                if extracted.is_none() {
                    self.fail(index, "its reply does not match the request");
                }
                Some((index, extracted?))
            });
        replies.collect()
    }

    fn tell(&self, command: Command) {
        self.ask(command, |reply| matches!(reply, Reply::Done).then_some(()));
    }

    fn fail(&self, index: usize, error: &str) {
        self.failure
            .get_or_init(|| format!("worker {}: {error}", self.workers[index].link.name));
    }
}

/// Extracts the contents of one kind of reply.
macro_rules! contents {
    ($variant:path) => {
        |reply| match reply {
            $variant(contents) => Some(contents),
            _ => None,
        }
    };
}

impl Control for Fleet {
    fn failure(&self) -> Option<&String> {
        self.failure.get()
    }

    fn last_retried_error(&self) -> Option<String> {
        let errors = self.ask(
            Command::LastRetriedError,
            contents!(Reply::LastRetriedError),
        );
        errors.into_iter().find_map(|(index, error)| {
            Some(format!(
                "worker {}: {}",
                self.workers[index].link.name, error?
            ))
        })
    }

    fn produce(&mut self, rate: Rate, end: ScheduleEnd) {
        let reset_ns = now_ns();
        self.tell(Command::Reset);
        if self.check().is_err() {
            return;
        }
        let lead_ns = (2 * (now_ns() - reset_ns)).clamp(START_LEAD_NS_MIN, START_LEAD_NS_MAX);
        let start_ns = now_ns() + lead_ns;
        let rate = rate.per_second();
        self.tell(Command::Produce {
            rate,
            end,
            start_ns,
        });
        std::thread::sleep(Duration::from_nanos(start_ns.saturating_sub(now_ns())));
        (self.start_ns, self.sampled_ns) = (start_ns, start_ns);
        self.workers
            .iter_mut()
            .for_each(|worker| worker.phase = Sample::default());
    }

    fn stop_at(&self, stop_ns: u64) {
        let after_ns = stop_ns.saturating_sub(self.start_ns);
        self.tell(Command::Stop { after_ns });
    }

    fn abandon(&self) -> u64 {
        let counts = self.ask(Command::Abandon, contents!(Reply::Abandoned));
        counts.iter().map(|(_, records)| records).sum()
    }

    fn pause_consumers(&self, is_paused: bool) {
        self.tell(Command::PauseConsumers(is_paused));
    }

    fn has_consumed(&self, offsets: Arc<[Vec<i64>]>) -> bool {
        let replies = self.ask(
            Command::HasConsumed(offsets.to_vec()),
            contents!(Reply::HasConsumed),
        );
        replies.iter().all(|(_, has_consumed)| *has_consumed)
    }

    fn sampled_ns(&self) -> u64 {
        self.sampled_ns
    }

    fn take_sample(&mut self) -> Sample {
        // The workers end their samples when the request arrives, not when the replies have.
        let start_ns = std::mem::replace(&mut self.sampled_ns, now_ns());
        let mut merged = Sample {
            seconds: (self.sampled_ns - start_ns).max(1) as f64 / 1e9,
            ..Sample::default()
        };
        for (index, mut sample) in self.ask(Command::Sample, contents!(Reply::Sample)) {
            for span in &mut sample.spans {
                span.worker = Some(self.workers[index].link.name.clone());
            }
            merged.join(&sample);
            self.workers[index].phase.add(&sample);
        }
        merged
    }

    fn status(&self) -> Status {
        for (index, status) in self.ask(Command::Status, contents!(Reply::Status)) {
            let last = &self.workers[index].status;
            if status.consumed < last.get().consumed {
                self.fail(index, "its count of consumed records has decreased");
            } else {
                last.set(status);
            }
        }
        self.workers
            .iter()
            .map(|worker| worker.status.get())
            .fold(Status::default(), Status::merge)
    }

    fn worker_loads(&self) -> Vec<WorkerLoad> {
        let loads = self.workers.iter().map(|worker| {
            let (phase, clock) = (&worker.phase, worker.clock.get());
            WorkerLoad {
                name: worker.link.name.clone(),
                produced_records: phase.produced.records,
                consumed_records: phase.consumed.records,
                cores: phase.cpu_seconds / phase.seconds,
                busiest_thread: phase.busiest_thread(),
                clock_offset_us: clock.offset_ns() / 1000,
                clock_error_us: clock.error_ns().div_ceil(1000),
                machine: worker.link.machine.clone(),
            }
        });
        loads.collect()
    }

    fn audit(&self) -> (u64, u64) {
        let (mut ledgers, mut entries, mut records) = (Ledgers::default(), 0, 0_u64);
        loop {
            let before = entries;
            for (index, page) in self.ask(Command::Ledgers, contents!(Reply::Ledgers)) {
                for (owner, stream, range) in page {
                    entries += 1;
                    records = records.saturating_add(range.end - range.start);
                    if entries > LEDGER_ENTRIES_MAX || records > COUNT_MAX {
                        self.fail(
                            index,
                            "its records are too many to check for losses; shorten the run",
                        );
                        return (0, 0);
                    }
                    ledgers.of(owner).add(stream, range);
                }
            }
            if entries == before {
                return ledgers.audit();
            }
        }
    }

    fn close(self: Box<Self>, _: &mut Admin) {
        self.tell(Command::Close);
    }
}
