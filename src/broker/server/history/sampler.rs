//! The thread that adds a second to the history.

use super::causes::{explain_round, explain_wait, union};
use super::{Probe, Sample, WAIT_FACTOR};
use crate::metrics::{HistoryLog, Snapshot, WaitFor};
use crate::server::worker::Totals;
use crate::sorted::SortedMap;
use crate::sys::{self, Losses, MachineUsage, SlowCall, Waker};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use millstream_client::internal::{
    HistoryEvent, Second, Stage, StagePercentiles, Stall, StallCause,
};
use millstream_formats::internal::ColdSort;
use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const INTERVAL_US: u64 = 1_000_000;
/// A shard that responds later is part of the next second.
const PATIENCE_US: u64 = 500_000;
/// A sampler that wakes so much too late waits as long again.
const CATCH_UP_US: u64 = 100_000;
/// Of a longer pause only the last hour is added, since the history keeps no more.
const PAUSED_SECONDS_MAX: u64 = 3_600;
/// The most stalls that a second lists.
const STALLS_PER_SECOND: usize = 50;
/// A stall from this length on is logged, at most one per pause.
const LOGGED_US: u64 = 1_000_000;
const LOG_PAUSE_US: u64 = 10_000_000;

/// What the sampler remembers of a shard.
#[derive(Default)]
struct Tracked {
    is_due: Arc<AtomicBool>,
    /// Its last sample, moved forward by the seconds of a pause since then.
    at_us: u64,
    totals: Totals,
    /// What its stalls have left of the last losses. A counter may grow a second before the stall is sampled.
    losses: Losses,
    /// The stalls and disk operations of its last sample, which later waits may overlap.
    stalls: Vec<Range<u64>>,
    disk_operations: Vec<SlowCall>,
    /// Until when its waits for commits have been counted.
    commits_until_us: u64,
}

/// See the module.
pub(in crate::server) struct Sampler {
    threshold_us: Option<u64>,
    log: Arc<HistoryLog>,
    shards: Vec<Tracked>,
    sender: Sender<Sample>,
    samples: Receiver<Sample>,
    may_log_us: u64,
    /// How many shards were active at the end of the last second.
    active_shards: Option<u16>,
}

impl Sampler {
    pub(in crate::server) fn new(shards: usize, threshold_us: Option<u64>) -> Sampler {
        let (sender, samples) = unbounded();
        Sampler {
            threshold_us,
            log: Arc::new(HistoryLog::new(threshold_us)),
            shards: (0..shards).map(|_| Tracked::default()).collect(),
            sender,
            samples,
            may_log_us: 0,
            active_shards: None,
        }
    }

    pub(in crate::server) fn probe(&self, shard: usize) -> Probe {
        Probe {
            threshold_us: self.threshold_us,
            log: self.log.clone(),
            is_due: self.shards[shard].is_due.clone(),
            samples: self.sender.clone(),
        }
    }

    /// Samples until the channel is closed.
    pub(in crate::server) fn run(mut self, wakers: &[Waker], stop: &Receiver<()>) {
        let (mut machine, mut from_us) = (MachineUsage::new(), sys::monotonic_us());
        self.shards.iter_mut().for_each(|it| it.at_us = from_us);
        while stop.recv_timeout(time_until(from_us + INTERVAL_US)) == Err(RecvTimeoutError::Timeout)
        {
            // After a stop of the whole process, the requests that have waited belong to the same second as the stall.
            if sys::monotonic_us() > from_us + INTERVAL_US + CATCH_UP_US {
                std::thread::sleep(Duration::from_micros(CATCH_UP_US));
            }
            let until_us = sys::monotonic_us();
            let Some(samples) = self.collect(wakers, stop) else {
                return;
            };
            // After the samples, so that the counters include their stalls.
            let losses = machine.take_losses();
            for second in self.seconds(from_us..until_us, samples, losses, sys::wall_offset_us()) {
                self.log_longest(&second.stalls, until_us);
                self.log.push(second, STALLS_PER_SECOND);
            }
            from_us = until_us;
        }
    }

    /// Asks every shard for a sample. Returns nothing once the broker has stopped.
    fn collect(&self, wakers: &[Waker], stop: &Receiver<()>) -> Option<Vec<Sample>> {
        let mut samples = Vec::from_iter(self.samples.try_iter());
        for (shard, waker) in self.shards.iter().zip(wakers) {
            shard.is_due.store(true, Ordering::Relaxed);
            waker.wake();
        }
        let deadline_us = sys::monotonic_us() + PATIENCE_US;
        for _ in &self.shards {
            crossbeam_channel::select! {
                recv(self.samples) -> sample => samples.extend(sample),
                recv(stop) -> _ => return None,
                default(time_until(deadline_us)) => break,
            }
        }
        Some(samples)
    }

    /// Divides a span into seconds. There are several only after a pause of the whole process: all shards are silent in
    /// its seconds, and the last second, in which it has ended, has the samples.
    fn seconds(
        &mut self,
        span: Range<u64>,
        samples: Vec<Sample>,
        losses: Losses,
        offset_us: i64,
    ) -> Vec<Second> {
        let paused = ((span.end - span.start) / INTERVAL_US).saturating_sub(1);
        let start_us = |index: u64| span.start + index * INTERVAL_US;
        for shard in &mut self.shards {
            shard.at_us += paused * INTERVAL_US;
        }
        let last = self.second(start_us(paused)..span.end, samples, losses, offset_us);
        let shards = self.shards.len() as u16;
        let active_before = self.active_shards.replace(last.active_shards);
        let active_shards = active_before.unwrap_or(last.active_shards);
        let empty = |index: u64| Second {
            at_ms: (start_us(index) as i64 + offset_us) / 1_000,
            length_ms: INTERVAL_US / 1_000,
            busy_percent: vec![0; shards.into()],
            active_shards,
            silent_shards: (0..shards).collect(),
            ..Second::default()
        };
        let kept = paused.saturating_sub(PAUSED_SECONDS_MAX)..paused;
        kept.map(empty).chain([last]).collect()
    }

    /// `span` is on the monotonic clock, which the wall clock is `offset_us` ahead of.
    fn second(
        &mut self,
        span: Range<u64>,
        samples: Vec<Sample>,
        losses: Losses,
        offset_us: i64,
    ) -> Second {
        let shards = self.shards.len() as u16;
        let is_silent = |shard: &u16| samples.iter().all(|it| it.shard.0 != *shard);
        let mut second = Second {
            at_ms: (span.start as i64 + offset_us) / 1_000,
            length_ms: (span.end - span.start) / 1_000,
            busy_percent: vec![0; shards.into()],
            silent_shards: (0..shards).filter(is_silent).collect(),
            steal_us: losses.steal_us,
            ..Second::default()
        };
        let mut available = Vec::from_iter(self.shards.iter().map(|it| sum(it.losses, losses)));
        let mut stages: SortedMap<Stage, Snapshot> = SortedMap::new();
        let mut events: SortedMap<HistoryEvent, u64> = SortedMap::new();
        let wait_threshold_us = self.threshold_us.unwrap_or(0) * WAIT_FACTOR;
        let rounds = samples.iter().flat_map(|it| &it.slow_rounds);
        let earlier = self.shards.iter().flat_map(|it| it.stalls.iter().cloned());
        let spans = rounds.map(|it| it.due_us..it.ended_us).chain(earlier);
        let long_stalls = Vec::from_iter(spans.filter(|it| it.end - it.start >= wait_threshold_us));
        for mut sample in samples {
            let index = usize::from(sample.shard.0);
            let shard = &mut self.shards[index];
            for (stage, values) in &sample.figures.stages {
                stages.entry(*stage).or_default().add(values);
            }
            let stalls = shard.explain(
                &mut sample,
                &mut available[index],
                &long_stalls,
                wait_threshold_us,
            );
            second.stalls.extend(stalls.into_iter().map(|stall| Stall {
                at_us: stall.at_us + offset_us,
                shard: sample.shard.0,
                ..stall
            }));
            shard.add_growth(sample, &mut second, &mut events);
        }
        for (shard, left) in self.shards.iter_mut().zip(available) {
            shard.losses = least(left, losses);
        }
        for shard in &second.silent_shards {
            second.busy_percent[usize::from(*shard)] = 100;
        }
        second.events = events.into_iter().filter(|(_, count)| *count > 0).collect();
        second.stages = stages
            .iter()
            .filter_map(|(stage, values)| percentiles(*stage, values))
            .collect();
        second.stalled_us = totals(&second.stalls, false);
        second.waited_us = totals(&second.stalls, true);
        second
    }

    fn log_longest(&mut self, stalls: &[Stall], now_us: u64) {
        let of_shards = stalls.iter().filter(|stall| !stall.is_wait);
        if let Some(stall) = of_shards.max_by_key(|stall| stall.duration_us)
            && stall.duration_us >= LOGGED_US
            && now_us >= self.may_log_us
        {
            self.may_log_us = now_us + LOG_PAUSE_US;
            let (what, file, client) = (&stall.what, &stall.file, &stall.client_id);
            info!(
                what,
                file,
                client,
                "shard {} stalled for {} ms: {}",
                stall.shard,
                stall.duration_us / 1_000,
                stall.cause.text()
            );
        }
    }
}

impl Tracked {
    /// `long_stalls` are those of all shards, because a follower's connection may be on any of them.
    fn explain(
        &mut self,
        sample: &mut Sample,
        losses: &mut Losses,
        long_stalls: &[Range<u64>],
        wait_threshold_us: u64,
    ) -> Vec<Stall> {
        // The longest have the first claim on the losses.
        let rounds = &mut sample.slow_rounds;
        rounds.cold_sort_by_key(|round| Reverse(round.ended_us - round.due_us));
        let mut stalls = Vec::from_iter(rounds.iter().map(|round| explain_round(round, losses)));
        losses.was_stopped &= stalls.iter().all(|it| it.cause != StallCause::Stopped);

        let earlier = (self.stalls.len(), self.disk_operations.len());
        self.stalls
            .extend(rounds.iter().map(|round| round.due_us..round.ended_us));
        self.disk_operations.append(&mut sample.disk_operations);
        let with_others = union([&self.stalls[..], long_stalls].concat());
        sample
            .figures
            .waits
            .cold_sort_by_key(|(wait, _)| wait.from_us);
        for (mut wait, client_id) in sample.figures.waits.drain(..) {
            if matches!(wait.what, WaitFor::LocalCommit | WaitFor::Replication(_)) {
                wait.from_us = wait.from_us.max(self.commits_until_us);
                self.commits_until_us = self.commits_until_us.max(wait.until_us);
            }
            let stalled = match wait.what {
                WaitFor::Replication(_) => &with_others,
                _ => &self.stalls,
            };
            let stall = explain_wait(wait, stalled, &self.disk_operations);
            if stall.duration_us >= wait_threshold_us {
                stalls.push(Stall { client_id, ..stall });
            }
        }
        self.stalls.drain(..earlier.0);
        self.disk_operations.drain(..earlier.1);
        stalls
    }

    fn add_growth(
        &mut self,
        sample: Sample,
        second: &mut Second,
        events: &mut SortedMap<HistoryEvent, u64>,
    ) {
        second.active_shards = second.active_shards.max(sample.figures.active_shards);
        let before = std::mem::replace(&mut self.totals, sample.figures.totals);
        let elapsed_us = sample
            .at_us
            .saturating_sub(std::mem::replace(&mut self.at_us, sample.at_us));
        let now = &self.totals;
        second.records_in += now.records_in - before.records_in;
        second.requests += now.requests - before.requests;
        second.bytes_received += now.bytes_received - before.bytes_received;
        second.bytes_sent += now.bytes_sent - before.bytes_sent;
        let percent = (now.worked_us - before.worked_us) * 100 / elapsed_us.max(1);
        let busy = &mut second.busy_percent[usize::from(sample.shard.0)];
        *busy = (*busy).max(percent.min(100) as u8);
        for (event, count) in &now.events {
            // The quorum's epoch does not begin with this process.
            let initial = if *event == HistoryEvent::ControllerElection {
                *count
            } else {
                0
            };
            let earlier = before.events.get(event).map_or(initial, |count| *count);
            *events.entry(*event).or_default() += count.saturating_sub(earlier);
        }
    }
}

fn time_until(at_us: u64) -> Duration {
    Duration::from_micros(at_us.saturating_sub(sys::monotonic_us()))
}

fn sum(left: Losses, new: Losses) -> Losses {
    Losses {
        steal_us: left.steal_us.saturating_add(new.steal_us),
        has_steal: new.has_steal,
        throttled_us: left.throttled_us.saturating_add(new.throttled_us),
        reclaim_us: left.reclaim_us.saturating_add(new.reclaim_us),
        was_stopped: left.was_stopped || new.was_stopped,
    }
}

fn least(left: Losses, new: Losses) -> Losses {
    Losses {
        steal_us: left.steal_us.min(new.steal_us),
        has_steal: new.has_steal,
        throttled_us: left.throttled_us.min(new.throttled_us),
        reclaim_us: left.reclaim_us.min(new.reclaim_us),
        was_stopped: left.was_stopped && new.was_stopped,
    }
}

fn percentiles(stage: Stage, values: &Snapshot) -> Option<StagePercentiles> {
    let per_us = if stage == Stage::Append { 1_000 } else { 1 };
    let [p50_us, p99_us, max_us] = [0.5, 0.99, 1.0].map(|it| values.value_at(it).div_ceil(per_us));
    let count = values.count();
    (count > 0).then_some(StagePercentiles {
        stage,
        count,
        p50_us,
        p99_us,
        max_us,
    })
}

fn totals(stalls: &[Stall], of_waits: bool) -> Vec<(StallCause, u64)> {
    let mut totals: SortedMap<StallCause, u64> = SortedMap::new();
    let chosen = stalls.iter().filter(|stall| stall.is_wait == of_waits);
    for (cause, us) in chosen.flat_map(|stall| &stall.parts) {
        *totals.entry(*cause).or_default() += us;
    }
    totals.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Wait;
    use crate::server::history::SlowRound;
    use crate::server::worker::Figures;
    use crate::types::ShardId;

    fn sample(
        shard: u16,
        slow_rounds: Vec<SlowRound>,
        waits: Vec<(Wait, Option<String>)>,
    ) -> Sample {
        Sample {
            shard: ShardId(shard),
            at_us: INTERVAL_US,
            figures: Figures {
                active_shards: 1,
                totals: Totals::default(),
                stages: Vec::new(),
                waits,
            },
            slow_rounds,
            disk_operations: Vec::new(),
        }
    }

    #[test]
    fn a_follower_is_not_blamed_for_a_stall_of_another_shard() {
        let wait = Wait {
            what: WaitFor::Replication(None),
            from_us: 0,
            until_us: 500_000,
        };
        let round = SlowRound {
            gap_us: 450_000,
            ended_us: 450_000,
            ..SlowRound::default()
        };
        let samples = vec![
            sample(0, Vec::new(), vec![(wait, None)]),
            sample(1, vec![round], Vec::new()),
        ];
        let second =
            Sampler::new(3, Some(2_000)).second(0..INTERVAL_US, samples, Losses::default(), 0);
        assert_eq!(second.stalled_us, [(StallCause::Unknown, 450_000)]);
        assert_eq!(second.waited_us, [(StallCause::Follower, 50_000)]);
        assert_eq!(second.silent_shards, [2]);
    }

    /// The seconds of a shard that has stalled for most of this time, and then appended 1,000 records in 150 ms.
    fn seconds_until(until_us: u64) -> Vec<Second> {
        let round = SlowRound {
            gap_us: until_us - CATCH_UP_US,
            ended_us: until_us - CATCH_UP_US,
            ..SlowRound::default()
        };
        let mut sample = sample(0, vec![round], Vec::new());
        sample.at_us = until_us;
        sample.figures.totals.records_in = 1_000;
        sample.figures.totals.worked_us = 150_000;
        Sampler::new(1, Some(2_000)).seconds(0..until_us, vec![sample], Losses::default(), 0)
    }

    #[test]
    fn a_pause_leaves_empty_seconds_and_one_that_catches_up() {
        let seconds = seconds_until(3_500_000);
        let figures = |it: &Second| (it.at_ms, it.length_ms, it.records_in, it.stalls.len());
        assert_eq!(
            Vec::from_iter(seconds.iter().map(figures)),
            [
                (0, 1_000, 0, 0),
                (1_000, 1_000, 0, 0),
                (2_000, 1_500, 1_000, 1)
            ]
        );
        let shards = |it: &Second| (it.busy_percent[0], it.active_shards, it.silent_shards.len());
        assert_eq!(
            Vec::from_iter(seconds.iter().map(shards)),
            [(0, 1, 1), (0, 1, 1), (10, 1, 0)]
        );
        assert_eq!(seconds_until(1_999_999).len(), 1);
    }

    #[test]
    fn a_pause_of_days_adds_only_its_last_hour() {
        let end: i64 = 3 * 86_400;
        let seconds = seconds_until(end as u64 * INTERVAL_US);
        let starts = seconds.iter().map(|it| it.at_ms / 1_000);
        assert!(starts.eq(end - 3_601..end));
    }
}
