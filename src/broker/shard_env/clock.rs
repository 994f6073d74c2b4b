//! The time by which records, offsets and producers expire: the wall clock, unless that has jumped or is ahead of the
//! cluster's. A jump ahead that lasts for an hour is taken as a correction, or else retention would never resume on a
//! machine that has booted without the time.
//!
//! A *gap* is time that the broker has not witnessed, because it was stopped or its machine was suspended. It cannot be told
//! from a jump, so it too counts only after an hour of running. It is no fault, though, and stays out of the steady clock,
//! which the other brokers are told.
//!
//! Each clock is kept as its offset from the monotonic clock, in ms.

use crate::mutation::bug::Bug;
use crate::types::{Now, Timestamp};

/// Clocks that differ by no more than this agree, in ms.
const TOLERANCE_MS: u64 = 60_000;

/// How long a starting broker waits for the cluster's time, in microseconds. Most brokers may be gone for good.
const AWAIT_US: u64 = 600_000_000;

/// How long the wall clock has to keep a jump ahead before it is trusted, in microseconds. Kafka follows it at once.
const PROBATION_US: u64 = 3_600_000_000;

/// How long the cluster's time may take to confirm the end of a suspension, in microseconds.
const RESUME_US: u64 = 10_000_000;

/// The newest of so many gaps absorbs further ones.
const GAPS_MAX: usize = 8;

/// Reads how long the machine has been suspended in all, in ms. The monotonic clock leaves that time out.
pub(crate) type SuspendedMs = fn() -> u64;

#[derive(Clone, Copy)]
struct Gap {
    /// The steady clock without this gap and the later ones.
    before_ms: i64,
    until_us: u64,
}

/// What a broker's next start has to know of its clock.
#[derive(PartialEq, Debug)]
pub(crate) struct StoredClock {
    /// The steady time.
    pub(crate) time: Timestamp,
    /// The time without each gap, and the rest of that gap's probation in microseconds.
    pub(crate) gaps: Vec<(Timestamp, u64)>,
}

#[derive(Clone, Default)]
pub(crate) struct ExpiryClock {
    /// The oldest first.
    gaps: Vec<Gap>,
    /// How far they held the expiry time back when it was last read.
    gaps_ms: u64,
    /// With the suspended time that `steady_ms` includes.
    suspensions: Option<(SuspendedMs, u64)>,
    /// Until then the clock is expected to be ahead of the cluster's time, which is from before a suspension.
    resuming_until_us: u64,
    /// The wall clock without its jumps.
    steady_ms: Option<i64>,
    /// The wall clock after a jump ahead, and when that was first seen.
    jump: Option<(i64, u64)>,
    /// The median of the brokers' steady clocks.
    cluster_ms: Option<i64>,
    /// How far the wall clock was ahead when it was last read; 0 while it is trusted.
    ahead_ms: u64,
    /// How far it was behind at the last check.
    last_behind_ms: u64,
    /// Until then nothing expires without the cluster's time, in microseconds.
    awaited_until_us: Option<u64>,
    /// The cluster's time was awaited when the clock was last read, so `ahead_ms` shows no fault.
    is_awaiting: bool,
}

fn offset_ms(time: Timestamp, now: Now) -> i64 {
    time.0.saturating_sub_unsigned(now.monotonic_us / 1000)
}

fn time_at(offset_ms: i64, now: Now) -> Timestamp {
    Timestamp(offset_ms.saturating_add_unsigned(now.monotonic_us / 1000))
}

impl ExpiryClock {
    /// The clock of a broker that starts. Without a `stored` one it trusts the wall clock.
    pub(crate) fn start(
        stored: Option<StoredClock>,
        now: Now,
        suspended_ms: SuspendedMs,
    ) -> ExpiryClock {
        let mut clock = ExpiryClock {
            suspensions: Some((suspended_ms, suspended_ms())),
            steady_ms: Some(offset_ms(now.wall, now)),
            ..ExpiryClock::default()
        };
        if let Some(StoredClock { time, gaps }) = stored {
            for (before, left_us) in gaps.into_iter().chain([(time, PROBATION_US)]) {
                clock.add_gap(
                    offset_ms(before, now),
                    now.monotonic_us + left_us.min(PROBATION_US),
                );
            }
        }
        clock
    }

    pub(crate) fn store(&mut self, now: Now) -> StoredClock {
        let time = self.steady_time(now).min(now.wall);
        let stored = |gap: &Gap| {
            (
                time_at(gap.before_ms, now),
                gap.until_us.saturating_sub(now.monotonic_us),
            )
        };
        StoredClock {
            time,
            gaps: self.gaps.iter().map(stored).collect(),
        }
    }

    fn add_gap(&mut self, before_ms: i64, until_us: u64) {
        let is_full = self.gaps.len() == GAPS_MAX;
        match self.gaps.last_mut() {
            // A restart that adds no time does not begin a probation.
            _ if self.steady_ms <= Some(before_ms.saturating_add_unsigned(TOLERANCE_MS)) => {}
            Some(newest) if is_full => {
                newest.before_ms = newest.before_ms.min(before_ms);
                newest.until_us = until_us;
            }
            _ => self.gaps.push(Gap {
                before_ms,
                until_us,
            }),
        }
    }

    /// Ends the gaps that have served their probation, or that a correction of the clock has closed.
    fn end_gaps(&mut self, now: Now) {
        let steady_ms = self.steady_ms;
        self.gaps.retain(|gap| {
            now.monotonic_us < gap.until_us
                && Some(gap.before_ms.saturating_add_unsigned(TOLERANCE_MS)) < steady_ms
        });
    }

    /// Adds new suspensions to the steady clock, as a gap. The cluster's time stays until the controller tells it again,
    /// because the kernel measures a suspension by the hardware clock, which may be wrong.
    fn count_suspensions(&mut self, now: Now) {
        let Some((suspended_ms, counted_ms)) = &mut self.suspensions else {
            return;
        };
        let new_ms = suspended_ms().saturating_sub(*counted_ms);
        // Readings differ by their rounding.
        if new_ms < 1000 {
            return;
        }
        *counted_ms += new_ms;
        let before_ms = self.steady_ms;
        let jump_ms = self.jump.as_mut().map(|(jump_ms, _)| jump_ms);
        for offset_ms in self.steady_ms.iter_mut().chain(jump_ms) {
            *offset_ms = offset_ms.saturating_add_unsigned(new_ms);
        }
        if let Some(before_ms) = before_ms {
            self.add_gap(before_ms, now.monotonic_us + PROBATION_US);
        }
        if self.ahead_ms == 0 {
            self.resuming_until_us = now.monotonic_us + RESUME_US;
        }
    }

    pub(crate) fn on_cluster_time(&mut self, now: Now, time: Timestamp) {
        self.cluster_ms = Some(offset_ms(time, now));
    }

    /// The cluster's time is still to come. A clock that was wrong from the start shows no jump.
    pub(crate) fn await_cluster_time(&mut self, now: Now) {
        self.awaited_until_us
            .get_or_insert(now.monotonic_us + AWAIT_US);
    }

    pub(crate) fn is_unconfirmed(&self, now: Now) -> bool {
        self.cluster_ms.is_none() && self.awaited_until_us > Some(now.monotonic_us)
    }

    /// The wall clock without its jumps. A jump to the time of the cluster, or back into a gap, is a correction, and is
    /// accepted.
    pub(crate) fn steady_time(&mut self, now: Now) -> Timestamp {
        self.count_suspensions(now);
        self.end_gaps(now);
        let wall_ms = offset_ms(now.wall, now);
        let agrees = |other_ms: i64| other_ms.abs_diff(wall_ms) <= TOLERANCE_MS;
        let jump = self.jump.take().filter(|(jump_ms, _)| agrees(*jump_ms));
        let since_us = jump.map_or(now.monotonic_us, |(_, since_us)| since_us);
        let is_in_gap = |gap: &Gap| {
            gap.before_ms.saturating_sub_unsigned(TOLERANCE_MS) <= wall_ms
                && Some(wall_ms) < self.steady_ms
        };
        let is_confirmed = self.cluster_ms.is_some_and(agrees)
            || self.gaps.iter().any(is_in_gap)
            || now.monotonic_us.saturating_sub(since_us) >= PROBATION_US;
        match self.steady_ms {
            Some(steady_ms) if !agrees(steady_ms) && !is_confirmed => {
                self.jump = (wall_ms > steady_ms).then_some((wall_ms, since_us));
                time_at(steady_ms, now)
            }
            _ => {
                self.steady_ms = Some(wall_ms);
                now.wall
            }
        }
    }

    /// `now` with the time by which things expire.
    pub(super) fn read(&mut self, now: Now) -> Now {
        if Bug::ClockTrusted.is_planted() {
            return now;
        }
        let steady = self.steady_time(now).min(now.wall);
        let cluster = self.cluster_ms.map(|cluster_ms| time_at(cluster_ms, now));
        let wall = cluster
            .filter(|cluster| cluster.0.saturating_add_unsigned(TOLERANCE_MS) < steady.0)
            .unwrap_or(steady);
        let is_held = self.is_unconfirmed(now);
        self.is_awaiting = is_held || now.monotonic_us < self.resuming_until_us;
        let wall = if is_held { Timestamp(0) } else { wall };
        self.ahead_ms = now.wall.0.abs_diff(wall.0);
        let before_gaps = self.gaps.iter().map(|gap| time_at(gap.before_ms, now));
        let witnessed = before_gaps.fold(wall, Timestamp::min);
        self.gaps_ms = wall.0.abs_diff(witnessed.0);
        Now {
            wall: witnessed,
            ..now
        }
    }

    /// How far the expiry time lags behind the wall clock now, in ms, and when its jump and the gaps will be trusted.
    pub(crate) fn lag(&self, now: Now) -> (u64, Option<Timestamp>) {
        let wall_ms = offset_ms(now.wall, now);
        let mut others = self.steady_ms.iter().chain(&self.cluster_ms);
        if self.gaps.is_empty() && others.all(|other_ms| other_ms.abs_diff(wall_ms) <= TOLERANCE_MS)
        {
            return (0, None);
        }
        let mut clock = self.clone();
        clock.read(now);
        let jump_until_us = clock.jump.map(|(_, since_us)| since_us + PROBATION_US);
        let ends_us = clock
            .gaps
            .iter()
            .map(|gap| gap.until_us)
            .chain(jump_until_us);
        let trusted_at = ends_us.max().map(|until_us| {
            let left_us = until_us.saturating_sub(now.monotonic_us);
            Timestamp(now.wall.0.saturating_add_unsigned(left_us / 1000))
        });
        (clock.ahead_ms().saturating_add(clock.gaps_ms), trusted_at)
    }

    /// How far the wall clock is behind the cluster's, or else the steady one, in ms. 0 while they agree.
    #[inline]
    pub(crate) fn behind_ms(&self, now: Now) -> i64 {
        let trusted = self
            .cluster_ms
            .or(self.steady_ms)
            .map_or(now.wall, |offset_ms| time_at(offset_ms, now));
        let behind_ms = trusted.0.saturating_sub(now.wall.0);
        if behind_ms > TOLERANCE_MS as i64 {
            behind_ms
        } else {
            0
        }
    }

    /// How far the wall clock is behind, unless it was at the last call too.
    pub(super) fn newly_behind_ms(&mut self, now: Now) -> Option<u64> {
        let behind_ms = self.behind_ms(now).unsigned_abs();
        let before_ms = std::mem::replace(&mut self.last_behind_ms, behind_ms);
        (before_ms == 0 && behind_ms > 0).then_some(behind_ms)
    }

    /// How far the time for new stamps, the latest of the clocks, was ahead of the expiry time when that was last read.
    pub(crate) fn stamps_ahead_ms(&self) -> u64 {
        let lag_ms = self.ahead_ms.saturating_add(self.gaps_ms);
        lag_ms.saturating_add(self.last_behind_ms)
    }

    pub(crate) fn last_behind_ms(&self) -> u64 {
        self.last_behind_ms
    }

    pub(crate) fn ahead_ms(&self) -> u64 {
        if self.is_awaiting { 0 } else { self.ahead_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    /// `second` seconds after the start, on a clock that is `error_ms` ahead.
    fn at(second: i64, error_ms: i64) -> Now {
        Now {
            monotonic_us: second as u64 * 1_000_000,
            wall: Timestamp(1000 * DAY_MS + second * 1000 + error_ms),
        }
    }

    /// The clock of a broker that stops at one time and starts at another.
    fn restarted(mut clock: ExpiryClock, stop: Now, start: Now) -> ExpiryClock {
        ExpiryClock::start(Some(clock.store(stop)), start, || 0)
    }

    #[test]
    fn gap_counts_after_an_hour_and_is_no_fault() {
        let mut clock = restarted(ExpiryClock::default(), at(0, 0), at(0, DAY_MS));
        assert_eq!(clock.read(at(3599, DAY_MS)), at(3599, 0));
        assert_eq!(
            (clock.ahead_ms(), clock.stamps_ahead_ms()),
            (0, DAY_MS as u64)
        );
        assert_eq!(clock.steady_time(at(3599, DAY_MS)), at(3599, DAY_MS).wall);
        assert_eq!(clock.read(at(3600, DAY_MS)), at(3600, DAY_MS));
    }

    #[test]
    fn restart_does_not_confirm_a_jump() {
        let mut clock = ExpiryClock::default();
        clock.read(at(0, 0));
        for second in 1..20 {
            clock = restarted(clock, at(second, DAY_MS), at(second, DAY_MS));
            assert_eq!(clock.read(at(second, DAY_MS)), at(second, 0));
        }
    }

    #[test]
    fn broker_that_never_runs_for_an_hour_still_comes_to_count_each_gap() {
        for run_seconds in [1800, 100] {
            let mut clock = ExpiryClock::default();
            for day in 0..200 {
                let second = day * run_seconds;
                clock = restarted(
                    clock,
                    at(second, day * DAY_MS),
                    at(second, (day + 1) * DAY_MS),
                );
                let now = at(second, (day + 1) * DAY_MS);
                let lag_days = (now.wall.0 - clock.read(now).wall.0) / DAY_MS;
                let runs_per_hour = 3600 / run_seconds;
                let expected = runs_per_hour.min(day + 1)..=2 * runs_per_hour;
                assert!(expected.contains(&lag_days), "day {day}: {lag_days}");
            }
        }
    }

    #[test]
    fn correction_of_a_clock_that_started_ahead_is_no_jump_back() {
        let mut clock = restarted(ExpiryClock::default(), at(0, 0), at(0, 365 * DAY_MS));
        assert_eq!(clock.read(at(50, 0)), at(50, 0));
        assert_eq!(clock.behind_ms(at(51, 0)), 0);
        assert_eq!(clock.lag(at(51, 0)), (0, None));
    }

    #[test]
    fn jump_ahead_is_left_out_until_the_clock_returns() {
        let mut clock = ExpiryClock::default();
        assert_eq!(clock.read(at(0, 0)), at(0, 0));
        assert_eq!(clock.read(at(5, 8 * DAY_MS)), at(5, 0));
        assert_eq!(clock.read(at(9, 8 * DAY_MS)), at(9, 0));
        assert_eq!(clock.ahead_ms(), 8 * DAY_MS as u64);
        assert_eq!(clock.read(at(10, 300)), at(10, 300));
        assert_eq!(clock.ahead_ms(), 0);
    }

    #[test]
    fn jump_ahead_is_trusted_once_it_has_lasted_for_an_hour() {
        let mut clock = ExpiryClock::default();
        clock.read(at(0, 0));
        clock.read(at(5, DAY_MS));
        // Another jump begins the probation again.
        assert_eq!(clock.read(at(3000, 2 * DAY_MS)), at(3000, 0));
        assert_eq!(clock.read(at(6599, 2 * DAY_MS)), at(6599, 0));
        assert_eq!(clock.read(at(6600, 2 * DAY_MS)), at(6600, 2 * DAY_MS));
        assert_eq!(clock.ahead_ms(), 0);
    }

    #[test]
    fn lasting_jump_ahead_still_yields_to_the_cluster() {
        let mut clock = ExpiryClock::default();
        clock.read(at(0, 0));
        clock.on_cluster_time(at(0, 0), at(0, 0).wall);
        for second in [5, 4000, 8000] {
            assert_eq!(clock.read(at(second, DAY_MS)), at(second, 0));
        }
    }

    #[test]
    fn return_from_a_jump_back_is_no_jump_ahead() {
        let mut clock = ExpiryClock::default();
        for (second, error_ms) in [(0, 0), (1, -DAY_MS), (2, 0)] {
            assert_eq!(clock.read(at(second, error_ms)), at(second, error_ms));
        }
    }

    #[test]
    fn clock_is_behind_after_a_jump_back_unless_that_is_a_correction() {
        let mut clock = ExpiryClock::default();
        clock.read(at(0, 0));
        assert_eq!(clock.behind_ms(at(1, -300)), 0);
        assert_eq!(clock.behind_ms(at(1, DAY_MS)), 0);
        assert_eq!(clock.behind_ms(at(1, -DAY_MS)), DAY_MS);
        clock.on_cluster_time(at(2, -DAY_MS), at(2, -DAY_MS).wall);
        assert_eq!(clock.behind_ms(at(3, -DAY_MS)), 0);
    }

    #[test]
    fn nothing_expires_while_the_time_of_the_cluster_is_awaited() {
        for is_told in [true, false] {
            let mut clock = ExpiryClock::default();
            clock.await_cluster_time(at(0, 0));
            assert_eq!(
                (clock.read(at(1, 0)).wall, clock.ahead_ms()),
                (Timestamp(0), 0)
            );
            if is_told {
                clock.on_cluster_time(at(2, 0), at(2, 0).wall);
            }
            assert_eq!(clock.read(at(599, 0)) == at(599, 0), is_told);
            assert_eq!(clock.read(at(600, 0)), at(600, 0));
        }
    }

    #[test]
    fn clock_that_starts_ahead_yields_to_the_cluster() {
        let mut clock = ExpiryClock::default();
        clock.on_cluster_time(at(1, DAY_MS), at(1, 0).wall);
        assert_eq!(clock.read(at(30, DAY_MS)), at(30, 0));
    }

    #[test]
    fn jump_to_the_time_of_the_cluster_is_a_correction() {
        let mut clock = ExpiryClock::default();
        clock.read(at(0, -DAY_MS));
        clock.on_cluster_time(at(1, -DAY_MS), at(1, 0).wall);
        assert_eq!(clock.read(at(2, 0)), at(2, 0));
    }
}
