//! Decides when a commit may begin while others are in flight.
//!
//! On a device that overlaps writes, evenly spaced commits cut a flush's wait from half a write to an eighth. On one that
//! serializes them, each would wait for all those in flight, so overlapping pauses when it makes writes slower.

use crate::store::journal::COMMITS_MAX;

/// Closer commits would cost more in padding and wake-ups than they save, in microseconds.
const SPACING_US_MIN: u64 = 250;
/// An overlapping write that takes longer than this, in percent of a lone one, has gained nothing.
const SLOW_PERCENT: u64 = 140;
/// Overlapping pauses when slow writes outnumber the others by so many.
const SLOW_WRITES_MAX: u32 = 4;
/// The first pause in writes, and how often it doubles at most.
const PAUSE_WRITES: u32 = 8;
const DOUBLINGS_MAX: u32 = 8;
/// After so many overlapping writes, a lone one measures the device again.
const SAMPLE_WRITES: u32 = 256;

#[derive(Default)]
pub(super) struct Pacing {
    /// How long the last write took that began with none in flight.
    lone_us: u64,
    last_began_us: u64,
    /// Since the last pause or sample.
    overlapping_writes: u32,
    slow_writes: u32,
    /// Lone writes until the next may overlap.
    pause: u32,
    doublings: u32,
}

/// The start of a write.
#[derive(Clone, Copy)]
pub(super) struct Began {
    at_us: u64,
    is_lone: bool,
}

impl Pacing {
    /// When the next write may begin; `None` if one has to end first.
    pub(super) fn next_write_us(&self, in_flight: usize) -> Option<u64> {
        if in_flight == 0 {
            return Some(0);
        }
        let due_us = self.last_began_us + self.spacing_us();
        (in_flight < COMMITS_MAX && self.pause == 0).then_some(due_us)
    }

    /// The least time between the beginnings of overlapping writes.
    pub(super) fn spacing_us(&self) -> u64 {
        SPACING_US_MIN.max(self.lone_us / COMMITS_MAX as u64)
    }

    pub(super) fn begin(&mut self, now_us: u64, in_flight: usize) -> Began {
        self.last_began_us = now_us;
        Began {
            at_us: now_us,
            is_lone: in_flight == 0,
        }
    }

    pub(super) fn end(&mut self, began: Began, now_us: u64) {
        let took_us = now_us.saturating_sub(began.at_us);
        if began.is_lone {
            (self.lone_us, self.pause) = (took_us, self.pause.saturating_sub(1));
            return;
        }
        if self.pause > 0 {
            return;
        }
        self.overlapping_writes += 1;
        self.slow_writes = match took_us * 100 > self.lone_us * SLOW_PERCENT {
            true => self.slow_writes + 1,
            false => self.slow_writes.saturating_sub(1),
        };
        if self.slow_writes == SLOW_WRITES_MAX {
            self.pause = PAUSE_WRITES << self.doublings;
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
            (self.overlapping_writes, self.slow_writes) = (0, 0);
        } else if self.overlapping_writes == SAMPLE_WRITES {
            (self.pause, self.doublings, self.overlapping_writes) = (1, 0, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    const WRITE_US: u64 = 10_000;

    /// The median latency of a steady load, in percent of a write. `device` gets the start of a write and the end of the
    /// previous one, and returns its end.
    fn median_percent(device: impl Fn(u64, u64) -> u64) -> u64 {
        let (mut pacing, mut in_flight) = (Pacing::default(), VecDeque::new());
        let (mut waiting, mut latencies, mut end_us) = (Vec::new(), Vec::new(), 0);
        for time_us in (0..500 * WRITE_US).step_by(250) {
            while let Some((began, _)) = in_flight.front().filter(|(_, end_us)| *end_us <= time_us)
            {
                pacing.end(*began, time_us);
                in_flight.pop_front();
            }
            waiting.push(time_us);
            if pacing
                .next_write_us(in_flight.len())
                .is_some_and(|it| it <= time_us)
            {
                end_us = device(time_us, end_us);
                in_flight.push_back((pacing.begin(time_us, in_flight.len()), end_us));
                latencies.extend(waiting.drain(..).map(|since_us| end_us - since_us));
            }
        }
        latencies.sort_unstable();
        latencies[latencies.len() / 2] * 100 / WRITE_US
    }

    #[test]
    fn commits_are_evenly_spaced_on_a_device_that_overlaps_writes() {
        assert!(median_percent(|now_us, _| now_us + WRITE_US) <= 115);
        let slows_down = |now_us, _| {
            now_us
                + if now_us < 10 * WRITE_US {
                    1_000
                } else {
                    WRITE_US
                }
        };
        assert!(median_percent(slows_down) <= 115);
    }

    #[test]
    fn commits_do_not_queue_on_a_device_that_serializes_writes() {
        assert!(median_percent(|now_us, busy_us| now_us.max(busy_us) + WRITE_US) <= 160);
    }
}
