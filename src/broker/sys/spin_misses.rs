//! Whether the next event tends to come later than a shard spins. A spin that ends in sleep only costs processor time,
//! and under a steady load of independent clients many do.

/// The time that is judged as a whole, in microseconds.
const WINDOW_US: u64 = 10_000;
/// Spinning stops if one wait in so many outlasts it,
const SHARE: u32 = 5;
/// and at least so many in a window.
const MISSES_MIN: u32 = 4;

/// Counts a shard's waits. Their lengths are known whether it spins or sleeps.
#[derive(Default)]
pub(super) struct SpinMisses {
    began_us: u64,
    waits: u32,
    misses: u32,
    are_frequent: bool,
}

impl SpinMisses {
    pub(super) fn waited(&mut self, us: u64, spin_us: u32) {
        self.waits += 1;
        self.misses += u32::from(us > u64::from(spin_us));
    }

    /// As of the last window. It is asked before each wait.
    pub(super) fn are_frequent(&mut self, now_us: u64) -> bool {
        if now_us - self.began_us >= WINDOW_US {
            *self = SpinMisses {
                began_us: now_us,
                waits: 0,
                misses: 0,
                are_frequent: self.misses >= MISSES_MIN && self.misses * SHARE >= self.waits,
            };
        }
        self.are_frequent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spinning_stops_and_resumes_with_the_lengths_of_the_waits() {
        let (mut misses, mut now_us) = (SpinMisses::default(), 0);
        let mut after = |waits_us: &[u64]| {
            waits_us.repeat(1000).into_iter().fold(false, |_, us| {
                misses.waited(us, 100);
                now_us += us + 10;
                misses.are_frequent(now_us)
            })
        };
        assert!(!after(&[30]), "a closed loop");
        assert!(after(&[30, 60, 400]), "producers that linger");
        assert!(!after(&[30, 30, 30, 30, 30, 30, 30, 400]));
        assert!(!after(&[30, 1_000_000]), "rare bursts");
    }
}
