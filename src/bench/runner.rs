//! The phases of a run. The runner samples the generator once a second.
//!
//! Rates count what completed during the measurement. Latencies count every record that was due during it, so the
//! runner waits for those that are still in flight at its end. A run that is interrupted or fails keeps the intervals
//! that it has completed.

use crate::causes::{
    BrokerHistory, Cohorts, Collector, Outage, RUN_SPANS, Span, keep_longest, to_seconds,
};
use crate::cluster::Cluster;
use crate::disks::{DiskWatch, Writeback};
use crate::generator::{Control, ScheduleEnd, Status};
use crate::growth::{LEFT_SHARE_MAX, Queue};
use crate::host::{self, ContentionMeter, DiskCounters};
use crate::queue_watch::QueueWatch;
use crate::replicas::{ReplicaWatch, Replicas};
use crate::report::{
    BrokerStages, Delivery, DiskLoad, Drain, HistogramLog, Interval, Phase, Report, Trial,
    TrialTrace, WorkerLoad,
};
use crate::sample::{Metric, Sample};
use crate::search::{Outcome, Step, Verdict};
use crate::settings::{Mode, Rate, Settings};
use crate::throttle::Throttling;
use crate::units::{count, seconds};
use crate::workload::Plan;
use crate::{Result, StageProbe, interrupt, progress, search, warmup};
use millstream_client::NEVER;
use millstream_client::admin::OffsetSpec;
use millstream_client::clock::{MILLISECOND_NS, SECOND_NS, nanoseconds, now_ns, wall_ms};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How often a condition is checked, how often the disks are, and how often Ctrl-C is otherwise.
const CONDITION_POLL_NS: u64 = 2 * MILLISECOND_NS;
const DISK_POLL_NS: u64 = 5 * MILLISECOND_NS;
const IDLE_POLL_NS: u64 = 100 * MILLISECOND_NS;
/// How long producers may take after the end of a measurement to send what was due during it.
const OVERDUE_GRACE_NS: u64 = 2 * SECOND_NS;
/// How long consumers may receive nothing before the records that they lack are taken to be lost.
const CONSUMER_SILENCE_NS: u64 = 3 * SECOND_NS;
/// The few records that complete after a measurement count as an interval only if one took this long.
const OVERTIME_US_MIN: u64 = 100_000;
const WARMUP_SECONDS_MAX: usize = 60;
const TEMPORARY_WARMUP_SECONDS_MAX: usize = 20;

/// One measured period.
#[derive(Default)]
pub(crate) struct Measurement {
    pub(crate) target_rate: Option<f64>,
    /// Until its last record completed, in seconds of the monotonic clock.
    pub(crate) window: Range<f64>,
    pub(crate) sample: Sample,
    pub(crate) cohorts: Cohorts,
    /// The records that completed after its last interval, if any was slow.
    pub(crate) overtime: Option<Interval>,
    pub(crate) log: HistogramLog,
    /// Records that were due but never sent.
    pub(crate) unsent: u64,
    /// False if it was cut short.
    pub(crate) kept_up: bool,
    pub(crate) growing: Option<Queue>,
    /// The length of a pause of the cluster that left records to complete after its end.
    pub(crate) final_pause_seconds: Option<f64>,
    pub(crate) writeback: Writeback,
    /// At its end, or at its start if it was cut short.
    pub(crate) replicas: Replicas,
    /// The followers that a search had to wait for afterwards.
    lagging_brokers: BTreeSet<i32>,
    pub(crate) broker_cpu: Option<Duration>,
    pub(crate) idle_share: Option<f64>,
    pub(crate) disk: Option<DiskLoad>,
    pub(crate) stages: Vec<BrokerStages>,
    pub(crate) drain: Option<Drain>,
    pub(crate) workers: Vec<WorkerLoad>,
}

/// What happened over the whole run.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) started_ms: i64,
    /// The origin of the intervals' times, on the monotonic clock.
    pub(crate) start_seconds: f64,
    /// Of the generator, and after the run also of the brokers.
    pub(crate) spans: Vec<Span>,
    pub(crate) brokers: Vec<BrokerHistory>,
    pub(crate) outages: Vec<Outage>,
    pub(crate) intervals: Vec<Interval>,
    pub(crate) trials: Vec<Trial>,
    pub(crate) delivery: Delivery,
    pub(crate) warnings: Vec<String>,
    /// Why the run ended early.
    pub(crate) partial: Option<String>,
}

/// Fails only if nothing was measured. Any later failure is in the report.
pub(crate) fn run(
    plan: &Plan,
    cluster: &mut Cluster,
    generator: Box<dyn Control>,
    probe: &mut dyn StageProbe,
) -> Result<Report> {
    let collector = Collector::start(plan, cluster);
    let disks = match DiskWatch::start(plan, cluster) {
        Ok(disks) => disks,
        Err(error) => {
            generator.close(&mut cluster.admin);
            return Err(error);
        }
    };
    let mut runner = Runner {
        generator,
        disks,
        replica_watch: ReplicaWatch::new(plan, cluster),
        replicas: Replicas::default(),
        plan,
        settings: &plan.settings,
        cluster,
        probe,
        start_ns: now_ns(),
        progress_ns: now_ns(),
        disk_counters: None,
        contention: ContentionMeter::default(),
        last_throttle: (Throttling::default(), 0),
        current: Measurement::default(),
        is_measuring: false,
        queues: None,
        completed: None,
        history: History {
            started_ms: wall_ms(),
            ..History::default()
        },
    };
    let outcome = runner.run();
    // A failure of the generator explains whatever followed it.
    let failure = runner.generator.check().and(outcome).err();
    let measurement = runner.conclude(failure);
    let Runner {
        generator,
        mut history,
        ..
    } = runner;
    generator.close(&mut cluster.admin);
    let measurement = measurement?;
    (history.brokers, history.outages) = collector?.finish(measurement.window.end);
    for broker in &mut history.brokers {
        history.spans.append(&mut broker.spans);
    }
    Ok(Report::new(plan, cluster, measurement, history))
}

struct Runner<'a> {
    plan: &'a Plan,
    settings: &'a Settings,
    cluster: &'a mut Cluster,
    probe: &'a mut dyn StageProbe,
    generator: Box<dyn Control>,
    disks: DiskWatch,
    replica_watch: ReplicaWatch,
    /// Before the current measurement.
    replicas: Replicas,
    start_ns: u64,
    /// When a record was last acknowledged or consumed, or none was awaited.
    progress_ns: u64,
    /// At the start of the current interval.
    disk_counters: Option<DiskCounters>,
    contention: ContentionMeter,
    /// The throttling of the last sample that had any, and the latest time at which it ends.
    last_throttle: (Throttling, u64),
    current: Measurement,
    /// False while `current` is a warm-up or a fill.
    is_measuring: bool,
    /// Of `current`, if it has a fixed rate and length.
    queues: Option<QueueWatch>,
    /// The last measurement that ran to its end.
    completed: Option<Measurement>,
    history: History,
}

impl Runner<'_> {
    fn run(&mut self) -> Result<()> {
        if !self.wait(self.timeout_ns(), |_, status| !status.is_starting)? {
            return Err(self.stalled("the producers and consumers did not start"));
        }
        if !self.settings.max_rate {
            self.replicas = self.replica_watch.read();
        }
        self.await_brokers()?;
        self.start_ns = now_ns();
        self.history.start_seconds = to_seconds(self.start_ns);
        let Settings {
            mode,
            rate,
            duration,
            ..
        } = *self.settings;
        if mode != Mode::Consume {
            self.warm_up()?;
        }
        let measurement = match (mode, rate) {
            (Mode::Consume, _) => self.consume()?,
            (Mode::Backlog, _) => {
                self.measure(rate, ScheduleEnd::Open, Runner::build_and_drain_backlog)?
            }
            (_, Rate::PerSecond(start)) if self.settings.max_rate => {
                self.search(start)?;
                return self.verify();
            }
            _ => self.measure_for(rate, duration, Phase::Measure)?,
        };
        self.complete(measurement)?;
        self.verify()
    }

    /// Keeps a measurement as the result, and adds what the replicas and disks did. A search first lets them finish it.
    fn complete(&mut self, mut measurement: Measurement) -> Result<()> {
        measurement.replicas = self.replica_watch.read();
        measurement.lagging_brokers = self.replica_watch.lagging(&measurement.replicas);
        self.completed = Some(measurement);
        let before = std::mem::take(&mut self.replicas);
        self.await_brokers()?;
        if let Some(it) = &mut self.completed {
            it.writeback = self.disks.judge(&it.window, it.sample.seconds, &before);
        }
        Ok(())
    }

    /// Takes a reading of the disks. A search first waits until the followers and the disks have no backlog.
    fn await_brokers(&mut self) -> Result<()> {
        let generator = &self.generator;
        let pause = || {
            interrupt::sleep(Duration::from_nanos(DISK_POLL_NS))?;
            // A worker gives up on a coordinator that is silent.
            generator.status();
            generator.check()
        };
        if self.settings.max_rate {
            self.replicas = self.replica_watch.settle(&pause)?;
            self.disks.settle(&pause)
        } else {
            self.disks.read(&pause)
        }
    }

    /// The measurement to report. After a failure, that is the one in progress if it has records, or else the last.
    fn conclude(&mut self, failure: Option<crate::Error>) -> Result<Measurement> {
        let (status, delivery) = (self.generator.status(), &mut self.history.delivery);
        delivery.acknowledged = status.acknowledged;
        delivery.consumed = status.consumed;
        delivery.deleted_unread = status.skipped;
        delivery.last_error = self
            .generator
            .last_retried_error()
            .filter(|_| delivery.retries > 0);
        let Some(failure) = failure else {
            return self
                .completed
                .take()
                .ok_or_else(|| "nothing was measured".into());
        };
        // An audit that lacks a client or a worker counts its records as missing.
        (delivery.missing, delivery.duplicates) = (None, None);
        self.history.partial = Some(failure.to_string());
        let sample = &self.current.sample;
        if !self.is_measuring || sample.produced.records + sample.consumed.records == 0 {
            return self.completed.take().ok_or(failure);
        }
        self.current.window.end = to_seconds(self.generator.sampled_ns());
        Ok(Measurement {
            growing: self.queues.as_ref().and_then(QueueWatch::growing),
            writeback: self
                .disks
                .judge(&self.current.window, sample.seconds, &self.replicas),
            replicas: std::mem::take(&mut self.replicas),
            stages: self.probe.read(),
            workers: self.generator.worker_loads(),
            ..std::mem::take(&mut self.current)
        })
    }

    fn warm_up(&mut self) -> Result<()> {
        if self.settings.warmup == Some(Duration::ZERO) {
            return Ok(());
        }
        self.begin(self.settings.rate, ScheduleEnd::Open);
        if let Some(time) = self.settings.warmup {
            return self.observe(Phase::Warmup, nanoseconds(time), None);
        }
        let limit = if self.cluster.is_temporary {
            TEMPORARY_WARMUP_SECONDS_MAX
        } else {
            WARMUP_SECONDS_MAX
        };
        for _ in 0..limit {
            self.observe(Phase::Warmup, SECOND_NS, None)?;
            let intervals = self.history.intervals.iter();
            let rates = Vec::from_iter(intervals.clone().map(|it| it.produced_per_second));
            let is_stable = |metric| {
                let latencies = intervals.clone().map(|it| it.typical_latencies_us(metric));
                warmup::is_latency_stable(&Vec::from_iter(latencies))
            };
            if warmup::is_rate_stable(&rates)
                && is_stable(Metric::Produce)
                && is_stable(Metric::EndToEnd)
            {
                return Ok(());
            }
        }
        self.history.warnings.push(format!(
            "The rate or the latency was not stable after a warm-up of {limit} s. Set a longer one with --warmup."
        ));
        Ok(())
    }

    fn search(&mut self, start: f64) -> Result<()> {
        self.drain()?;
        self.await_brokers()?;
        if search::run(start, |rate, step| self.try_rate(rate, step))? != Outcome::NoRate {
            return Ok(());
        }
        let advice = match self.history.trials.last() {
            Some(trial) if trial.throttling.occurred() => trial.throttling.to_string(),
            Some(trial) if let Some((disk, _)) = trial.writeback.behind() => disk.evidence(),
            Some(trial) if trial.verdict() != Verdict::OverLimit => trial.outcome(),
            _ => "raise --p99 or lower --linger".to_owned(),
        };
        Err(format!(
            "no rate down to {} records/s holds the limit; {advice}",
            search::RATE_MIN
        )
        .into())
    }

    fn try_rate(&mut self, rate: f64, step: Step) -> Result<Verdict> {
        let (time, phase) = match step {
            Step::Trial => (self.settings.trial, Phase::Search),
            Step::Confirmation => (self.settings.duration, Phase::Measure),
        };
        // A confirmation that is followed by another rate has failed, and was only a part of the search.
        let intervals = self.history.intervals.iter_mut().rev();
        intervals
            .take_while(|interval| interval.phase == Phase::Measure)
            .for_each(|interval| interval.phase = Phase::Search);
        // A broker does not read a throttled connection, which would fail this trial for the previous one's load.
        while let Some(left_ns) = self.last_throttle.1.checked_sub(now_ns()) {
            self.sleep(left_ns.min(IDLE_POLL_NS))?;
        }
        let measurement = self.measure_for(Rate::PerSecond(rate), time, phase)?;
        let sample = &measurement.sample;
        let metric = Metric::main(self.settings.mode);
        let p99_us = sample.latencies.quantile_us(metric, 0.99);
        let is_fast = self
            .settings
            .p99
            .is_none_or(|limit| p99_us.is_some_and(|p99| Duration::from_micros(p99) <= limit));
        let mut trial = Trial {
            trace: TrialTrace::new(&measurement),
            rate,
            produced_per_second: sample.per_second(sample.produced.records),
            seconds: time.as_secs_f64(),
            unsent: measurement.unsent,
            p99_us: p99_us.unwrap_or(0),
            samples: sample.latencies.get(metric).map_or(0, |it| it.len()),
            generator_busy: sample.busiest_thread(),
            generator_delay_p99_us: sample
                .latencies
                .quantile_us(Metric::GeneratorDelay, 0.99)
                .unwrap_or(0),
            throttling: sample.throttling,
            kept_up: measurement.kept_up,
            growing: measurement.growing,
            writeback: Writeback::default(),
            lagging_brokers: BTreeSet::new(),
            holds: measurement.kept_up && is_fast,
        };
        self.complete(measurement)?;
        if let Some(measurement) = &self.completed {
            trial.writeback = measurement.writeback.clone();
            trial.lagging_brokers = measurement.lagging_brokers.clone();
            trial.holds &= trial.writeback.behind().is_none() && trial.lagging_brokers.is_empty();
        }
        progress(&trial.progress_line());
        let verdict = trial.verdict();
        self.history.trials.push(trial);
        Ok(verdict)
    }

    fn consume(&mut self) -> Result<Measurement> {
        if self.cluster.topics.iter().any(|topic| topic.has_producers) {
            let records = self
                .backlog_target()
                .div_ceil(self.settings.fan_out() as u64);
            self.begin(Rate::Unlimited, ScheduleEnd::AfterRecords(records));
            let mut is_filled = |runner: &Self| {
                matches!(
                    runner.generator.status(),
                    Status {
                        has_due_records: false,
                        is_sending: false,
                        ..
                    }
                )
            };
            self.observe(Phase::Fill, NEVER, Some(&mut is_filled))?;
        }
        let spec = if self.settings.reads_committed() {
            OffsetSpec::LastStable
        } else {
            OffsetSpec::Latest
        };
        let ends: Arc<[_]> = self.cluster.all_offsets(spec)?.into();
        let filled = self.generator.status().acknowledged;
        if filled == 0 && self.generator.has_consumed(ends.clone()) {
            return Err(
                "there are no records to consume; without --topic, a new topic is filled first"
                    .into(),
            );
        }
        self.measure(Rate::Unlimited, ScheduleEnd::AfterRecords(0), |runner| {
            runner.generator.pause_consumers(false);
            let mut is_read = |runner: &Self| {
                // Share consumers see the end only after an empty fetch, which would be measured too.
                let is_counted = filled > 0 && runner.settings.share_records.is_some();
                (is_counted || runner.generator.has_consumed(ends.clone()))
                    && runner.backlog(runner.generator.status()) == 0
            };
            runner.observe(
                Phase::Measure,
                nanoseconds(runner.settings.duration),
                Some(&mut is_read),
            )
        })
    }

    fn build_and_drain_backlog(&mut self) -> Result<()> {
        let target = self.backlog_target();
        self.generator.pause_consumers(true);
        self.observe(
            Phase::Backlog,
            NEVER,
            Some(&mut |runner| runner.backlog(runner.generator.status()) >= target),
        )?;
        let (before, start_ns) = (self.generator.status(), now_ns());
        self.generator.pause_consumers(false);
        // Consumers at the end of the log still lag by the records of a few milliseconds.
        let in_transit =
            self.current.target_rate.unwrap_or(0.0) * self.settings.fan_out() as f64 / 100.0;
        let goal = (target as f64 * (1.0 - self.settings.drain_ratio))
            .max(in_transit.min(target as f64 / 10.0)) as u64;
        let (mut lowest, mut lowest_ns, mut is_drained) = (before, start_ns, false);
        let mut is_over = |runner: &Self| {
            let status = runner.generator.status();
            if runner.backlog(status) < runner.backlog(lowest) {
                (lowest, lowest_ns) = (status, now_ns());
            }
            let stalled_ns = now_ns() - lowest_ns;
            // Records that the cluster has lost never leave the backlog.
            is_drained =
                runner.backlog(status) <= goal || stalled_ns > SECOND_NS && !status.is_lagging;
            is_drained || stalled_ns > runner.timeout_ns()
        };
        self.observe(Phase::Drain, NEVER, Some(&mut is_over))?;
        if !is_drained {
            return Err(
                self.stalled("the consumers are slower than --rate: the backlog did not shrink")
            );
        }
        let seconds = (lowest_ns - start_ns).max(1) as f64 / 1e9;
        let records_per_second = (lowest.consumed - before.consumed) as f64 / seconds;
        let bytes_per_second = records_per_second * self.plan.payloads.mean_bytes;
        self.current.drain = Some(Drain {
            backlog_records: self.backlog(before),
            seconds,
            records_per_second,
            bytes_per_second,
        });
        let time_ns = nanoseconds(self.settings.duration);
        self.generator
            .stop_at(self.generator.sampled_ns() + time_ns);
        self.observe(Phase::Measure, time_ns, None)
    }

    fn begin(&mut self, rate: Rate, end: ScheduleEnd) {
        self.current = Measurement {
            target_rate: rate.per_second(),
            ..Measurement::default()
        };
        self.disk_counters = self.read_disk_counters();
        self.contention.take(&self.settings.broker_pid);
        let before = self.generator.status();
        self.generator.produce(rate, end);
        self.queues = match (rate, end) {
            (Rate::PerSecond(rate), ScheduleEnd::AfterNs(time_ns)) => {
                let start_ns = self.generator.sampled_ns();
                let schedule_ns = start_ns..start_ns + time_ns;
                Some(QueueWatch::new(self.plan, rate, schedule_ns, before))
            }
            _ => None,
        };
        self.current.window.start = to_seconds(self.generator.sampled_ns());
        self.progress_ns = now_ns();
    }

    /// The schedule starts with its end, so that a stall of this thread cannot prolong the load.
    fn measure_for(&mut self, rate: Rate, time: Duration, phase: Phase) -> Result<Measurement> {
        let time_ns = nanoseconds(time);
        self.measure(rate, ScheduleEnd::AfterNs(time_ns), |runner| {
            runner.observe(phase, time_ns, None)
        })
    }

    fn measure(
        &mut self,
        rate: Rate,
        end: ScheduleEnd,
        phases: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<Measurement> {
        self.probe.read();
        self.begin(rate, end);
        self.is_measuring = true;
        interrupt::protect_result();
        let cpu_before = host::cpu_time(&self.settings.broker_pid);
        let ticks_before = self.has_local_brokers().then(host::cpu_ticks).flatten();
        let disk_before = self.disk_counters;
        phases(self)?;
        self.current.disk =
            DiskLoad::between(disk_before, self.disk_counters, self.current.sample.seconds);
        self.current.idle_share =
            ticks_before.and_then(|before| host::idle_share(before, host::cpu_ticks()?));
        self.current.broker_cpu = host::cpu_time(&self.settings.broker_pid)
            .zip(cpu_before)
            .and_then(|(after, before)| after.checked_sub(before));
        let unsent = self.drain()?;
        let tail = self.take_sample();
        self.generator.check()?;
        self.is_measuring = false;
        let mut measurement = std::mem::take(&mut self.current);
        measurement.window.end = to_seconds(self.generator.sampled_ns());
        let end = measurement.window.end - self.history.start_seconds;
        let is_slow = |metric| tail.latencies.quantile_us(metric, 1.0) >= Some(OVERTIME_US_MIN);
        measurement.overtime = Cohorts::METRICS
            .into_iter()
            .any(is_slow)
            .then(|| Interval::new(Phase::Measure, end, &tail, None, 0, None));
        measurement.log.append(&tail)?;
        let sample = &mut measurement.sample;
        sample.latencies.add(&tail.latencies);
        sample.throttling.add(tail.throttling);
        let queues = self.queues.take();
        let trend = queues.as_ref().and_then(QueueWatch::growing);
        let left = if unsent > 0 {
            Some(Queue::Producers)
        } else {
            trend.or_else(|| self.left_behind(rate, sample, tail.seconds))
        };
        // A search tries such a rate again instead, and the silence of a quota is a limit. Records that were never sent
        // are not caught up.
        let may_excuse = trend.is_none()
            && unsent == 0
            && !self.settings.max_rate
            && !sample.throttling.occurred();
        let final_pause_seconds =
            (queues.zip(left).filter(|_| may_excuse)).and_then(|(queues, queue)| {
                queues.final_pause(queue, now_ns(), self.generator.status())
            });
        let growing = left.filter(|_| final_pause_seconds.is_none());
        Ok(Measurement {
            unsent,
            final_pause_seconds,
            kept_up: growing.is_none(),
            growing,
            stages: self.probe.read(),
            workers: self.generator.worker_loads(),
            ..measurement
        })
    }

    /// The queue that the measurement left too long, which reveals growth that began too late to show as a trend.
    /// A sustained load completes nearly all of its records in time, or the rest right after its end.
    fn left_behind(&self, rate: Rate, sample: &Sample, tail_seconds: f64) -> Option<Queue> {
        let due = rate.per_second()? * sample.seconds;
        let produced = sample.produced.records as f64;
        let completed = match self.settings.fan_out() {
            0 => produced,
            groups => produced.min(sample.consumed.records as f64 / groups as f64),
        };
        let has_short_tail =
            tail_seconds <= 0.02 * sample.seconds + self.expected_tail(sample).as_secs_f64() + 0.02;
        if completed >= (1.0 - LEFT_SHARE_MAX) * due || has_short_tail {
            None
        } else if due - produced >= produced - completed {
            Some(Queue::Producers)
        } else {
            Some(Queue::Consumers)
        }
    }

    /// How long the last records may take without being a backlog. A measurement that starts with nothing in flight
    /// completes fewer records than were due even at a constant latency, which its fastest records reveal.
    fn expected_tail(&self, sample: &Sample) -> Duration {
        let Settings {
            linger,
            max_rate,
            warmup,
            p99,
            ..
        } = *self.settings;
        if !max_rate && warmup != Some(Duration::ZERO) {
            return linger;
        }
        let unqueued_us = sample
            .latencies
            .quantile_us(Metric::main(self.settings.mode), 0.05)
            .unwrap_or(0);
        (linger + Duration::from_micros(3 * unqueued_us)).max(p99.unwrap_or_default())
    }

    /// Samples once a second until `limit_ns` has elapsed or `is_done`.
    fn observe(
        &mut self,
        phase: Phase,
        limit_ns: u64,
        mut is_done: Option<&mut dyn FnMut(&Self) -> bool>,
    ) -> Result<()> {
        let poll_ns = if is_done.is_some() {
            CONDITION_POLL_NS
        } else {
            let reading_ns = self.queues.as_ref().map_or(NEVER, QueueWatch::interval_ns);
            reading_ns.min(IDLE_POLL_NS)
        };
        let mut tick_ns = self.generator.sampled_ns();
        let end_ns = tick_ns.saturating_add(limit_ns);
        while tick_ns < end_ns {
            tick_ns = end_ns.min(tick_ns + SECOND_NS);
            while let Some(left_ns) = tick_ns.checked_sub(now_ns()) {
                self.sleep(left_ns.min(poll_ns))?;
                if let Some(queues) = &mut self.queues {
                    queues.poll(now_ns(), || self.generator.status());
                }
                if is_done.as_mut().is_some_and(|is_done| is_done(self)) {
                    return self.record_interval(phase);
                }
            }
            // Ticks that were missed while this process was suspended are merged into one interval.
            if tick_ns == end_ns || now_ns() < tick_ns + SECOND_NS / 2 {
                self.record_interval(phase)?;
            }
        }
        Ok(())
    }

    fn take_sample(&mut self) -> Sample {
        let mut sample = self.generator.take_sample();
        self.history.spans.append(&mut sample.spans);
        keep_longest(&mut self.history.spans, RUN_SPANS);
        sample.cohorts.assign_to(self.history.intervals.len());
        self.current
            .cohorts
            .add(&sample.cohorts, Cohorts::PER_MEASUREMENT);
        self.history.delivery.retries += sample.retries;
        if sample.throttling.occurred() {
            let time_ns = u64::from(sample.throttling.longest_ms) * MILLISECOND_NS;
            self.last_throttle = (sample.throttling, now_ns() + time_ns.min(self.timeout_ns()));
        }
        sample
    }

    fn record_interval(&mut self, phase: Phase) -> Result<()> {
        let sample = self.take_sample();
        let status = self.generator.status();
        self.generator.check()?;
        let end = (self.generator.sampled_ns() - self.start_ns) as f64 / 1e9;
        let disk_before = self.disk_counters;
        self.disk_counters = self.read_disk_counters();
        let mut interval = Interval::new(
            phase,
            end,
            &sample,
            self.current.target_rate,
            self.backlog(status),
            DiskLoad::between(disk_before, self.disk_counters, sample.seconds),
        );
        interval.contention = self.contention.take(&self.settings.broker_pid);
        progress(&interval.progress_line(self.settings.mode));
        if let Some(error) = self
            .generator
            .last_retried_error()
            .filter(|_| sample.retries > 0)
        {
            progress(&format!("        retrying: {error}"));
        }
        self.history.intervals.push(interval);
        self.current.log.append(&sample)?;
        self.current.sample.add(&sample);
        if sample.produced.records + sample.consumed.records > 0
            || !status.is_sending && sample.retries == 0
        {
            self.progress_ns = now_ns();
        } else if now_ns() > self.progress_ns + self.timeout_ns() {
            return Err(self.stalled("no record was acknowledged or consumed"));
        }
        Ok(())
    }

    /// Stops producing and waits for the records in flight. Returns how many due records were never sent.
    fn drain(&mut self) -> Result<u64> {
        self.generator.stop_at(now_ns());
        let grace_end_ns = now_ns() + OVERDUE_GRACE_NS;
        self.wait(NEVER, |_, status| {
            !status.has_due_records || now_ns() > grace_end_ns
        })?;
        let unsent = self.generator.abandon();
        if !self.wait(self.timeout_ns(), |_, status| !status.is_sending)? {
            let status = self.generator.status();
            return Err(self.stalled(&match status.appended - status.acknowledged {
                0 => "the last requests did not complete".to_owned(),
                records => format!("{} records were not acknowledged", count(records as f64)),
            }));
        }
        let patience_ns = CONSUMER_SILENCE_NS + nanoseconds(self.settings.fetch_max_wait);
        let is_consumed = self.wait(patience_ns, |runner, status| runner.backlog(status) == 0)?;
        if !is_consumed {
            self.wait_for_log_end()?;
        }
        Ok(unsent)
    }

    fn wait_for_log_end(&mut self) -> Result<()> {
        let ends: Arc<[_]> = self.cluster.all_offsets(OffsetSpec::Latest)?.into();
        if self.wait(self.timeout_ns(), |runner, _| {
            runner.generator.has_consumed(ends.clone())
        })? {
            return Ok(());
        }
        Err(self.stalled("the consumers did not reach the end of the log"))
    }

    fn verify(&mut self) -> Result<()> {
        if self.settings.fan_out() > 0 && self.generator.status().acknowledged > 0 {
            self.wait_for_log_end()?;
            let (missing, duplicates) = self.generator.audit();
            self.history.delivery.missing = Some(missing);
            self.history.delivery.duplicates = Some(duplicates);
        }
        Ok(())
    }

    /// Waits for a condition. Returns false if no record was acknowledged or consumed for `patience_ns`.
    fn wait(&mut self, patience_ns: u64, is_done: impl Fn(&Self, Status) -> bool) -> Result<bool> {
        let (mut records, mut since_ns) = (0, now_ns());
        loop {
            let status = self.generator.status();
            self.generator.check()?;
            if let Some(queues) = &mut self.queues {
                queues.poll(now_ns(), || status);
            }
            if is_done(self, status) {
                return Ok(true);
            }
            if status.acknowledged + status.consumed != records {
                (records, since_ns) = (status.acknowledged + status.consumed, now_ns());
            } else if now_ns() - since_ns > patience_ns {
                return Ok(false);
            }
            self.sleep(CONDITION_POLL_NS)?;
        }
    }

    fn sleep(&self, time_ns: u64) -> Result<()> {
        interrupt::sleep(Duration::from_nanos(time_ns))?;
        self.generator.check()
    }

    fn stalled(&self, what: &str) -> crate::Error {
        let cause = self
            .generator
            .last_retried_error()
            .map(|error| format!("; last error: {error}"));
        let (throttling, _) = self.last_throttle;
        let quota = throttling
            .occurred()
            .then(|| format!("; earlier, {throttling}"));
        format!(
            "{what} within {} (--timeout){}{}",
            seconds(self.plan.client.timeout.as_secs_f64()),
            cause.unwrap_or_default(),
            quota.unwrap_or_default()
        )
        .into()
    }

    fn timeout_ns(&self) -> u64 {
        nanoseconds(self.plan.client.timeout + self.settings.linger)
    }

    /// Acknowledged records that have not been consumed, summed over the groups.
    fn backlog(&self, status: Status) -> u64 {
        status
            .acknowledged
            .saturating_mul(self.settings.fan_out() as u64)
            .saturating_sub(status.consumed + status.skipped)
    }

    fn backlog_target(&self) -> u64 {
        (self.settings.backlog as f64 / self.plan.payloads.mean_bytes).ceil() as u64
    }

    /// Whether brokers are known to run on this machine.
    fn has_local_brokers(&self) -> bool {
        !self.settings.broker_pid.is_empty() || self.settings.page_cache.is_some()
    }

    fn read_disk_counters(&self) -> Option<DiskCounters> {
        self.has_local_brokers().then(DiskCounters::read)?
    }
}
