//! Whether staging is worth its second copy: the writes that it would save, measured by a leaky bucket.

/// The bucket counts millionths of a write, so that a rate per second drains it by whole units each microsecond.
const WRITE: u64 = 1_000_000;
/// The load is high once the bucket holds what drains in this time, in microseconds, and until it is empty.
const ONSET_US: u64 = 250_000;
/// The bucket holds at most what drains in this time.
const CAPACITY_US: u64 = 1_000_000;

pub(super) struct Load {
    /// The saved writes per second that are worth it.
    rate: u64,
    level: u64,
    measured_us: u64,
    is_high: bool,
}

impl Load {
    /// With a rate of 0 the load is always high.
    pub(super) fn new(rate: u64) -> Load {
        Load {
            rate,
            level: 0,
            measured_us: 0,
            is_high: rate == 0,
        }
    }

    /// Counts a round that appends to so many partitions, at least one. Returns whether the load is high.
    #[inline]
    pub(super) fn count(&mut self, partitions: usize, now_us: u64) -> bool {
        if (partitions > 1 || self.is_high) && self.rate > 0 {
            let drained = now_us.saturating_sub(self.measured_us);
            self.measured_us = now_us;
            self.level = self.level.saturating_sub(drained.saturating_mul(self.rate));
            self.is_high &= self.level > 0;
            // One large request is no load.
            let saved = ((partitions as u64 - 1) * WRITE).min(self.rate * ONSET_US / 4);
            self.level = (self.level + saved).min(self.rate * CAPACITY_US);
            self.is_high |= self.level >= self.rate * ONSET_US;
        }
        self.is_high
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after a second of such rounds.
    fn after(load: &mut Load, second: u64, rounds: u64, partitions: usize) -> bool {
        let times = (0..rounds).map(|round| second * 1_000_000 + round * 1_000_000 / rounds);
        times.fold(false, |_, now_us| load.count(partitions, now_us))
    }

    #[test]
    fn load_is_high_while_staging_saves_enough_writes() {
        let load = &mut Load::new(500);
        assert!(!after(load, 0, 100_000, 1), "one partition saves nothing");
        assert!(!after(load, 1, 400, 2));
        assert!(!after(load, 2, 1, 10_000), "a single request");
        assert!(after(load, 3, 1_000, 3));
        assert!(after(load, 4, 500, 2), "it stays high at the rate itself");
        after(load, 5, 100, 1);
        assert!(!after(load, 6, 100, 1));
        assert!(Load::new(0).count(1, 0));
    }
}
