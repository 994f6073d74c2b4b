//! Whether lingering saves work without lowering the producers' rate.
//!
//! It throttles producers that wait for each acknowledgement. So every period begins with a probe, a window without it,
//! and a shard lingers only while it keeps up the probe's rate. Windows follow the wall clock, so that all shards and
//! brokers probe together.

use crate::types::Now;

const WINDOW_MS: i64 = 100;
const PERIOD_WINDOWS: i64 = 20;
/// The requests that have to arrive within the longest wait, on average.
const GATHERED_MIN: u64 = 2;
/// The share of the probe's rate that lingering has to keep up, in percent.
const RATE_PERCENT_MIN: u64 = 85;
/// After n failures in a row, only one period in 2^n has another trial.
const FAILURES_MAX: u32 = 4;

#[derive(Default)]
pub(super) struct Trials {
    window: i64,
    sample: Sample,
    trial: Option<Trial>,
    failures: u32,
    has_logged: bool,
}

/// The requests of one window.
#[derive(Default)]
struct Sample {
    /// The window before had requests too.
    is_whole: bool,
    bytes: u64,
    requests: u64,
    /// Those that came before the previous one was committed.
    overlapping: u64,
}

/// Lingering, for the rest of a period at most.
struct Trial {
    /// What each window has to bring, and by how much they have exceeded that together.
    expected_bytes: u64,
    surplus_bytes: u64,
}

impl Trials {
    /// Returns whether the request may linger.
    pub(super) fn on_request(
        &mut self,
        now: Now,
        bytes: u64,
        overlaps: bool,
        wait_us: u64,
    ) -> bool {
        let window = now.wall.0.div_euclid(WINDOW_MS);
        if window != self.window {
            self.begin_window(window, wait_us);
        }
        self.sample.bytes += bytes;
        self.sample.requests += 1;
        self.sample.overlapping += u64::from(overlaps);
        self.trial.is_some()
    }

    #[cold]
    fn begin_window(&mut self, window: i64, wait_us: u64) {
        let is_whole = window == std::mem::replace(&mut self.window, window) + 1;
        let sample = std::mem::take(&mut self.sample);
        self.sample.is_whole = is_whole;
        let period = window.div_euclid(PERIOD_WINDOWS);
        match (window.rem_euclid(PERIOD_WINDOWS), self.trial.take()) {
            _ if !(is_whole && sample.is_whole) => {}
            (0, Some(_)) => self.failures = 0,
            (1, _) if period % (1 << self.failures) == 0 => self.trial = sample.trial(wait_us),
            (_, Some(trial)) => {
                self.trial = trial.after(&sample);
                if self.trial.is_none() {
                    self.failures = (self.failures + 1).min(FAILURES_MAX);
                } else if !std::mem::replace(&mut self.has_logged, true) {
                    tracing::info!(
                        "small batches with acks=all linger for up to {wait_us} us while this shard competes for its \
                         core (millstream.replica.linger.us)"
                    );
                }
            }
            (_, None) => {}
        }
    }
}

impl Sample {
    /// The trial that this probe justifies.
    fn trial(&self, wait_us: u64) -> Option<Trial> {
        let is_dense = self.requests * wait_us >= GATHERED_MIN * WINDOW_MS as u64 * 1000;
        // The requests of a lone producer that waits for each acknowledgement never overlap.
        let are_independent = self.overlapping * 8 >= self.requests;
        (is_dense && are_independent).then_some(Trial {
            expected_bytes: self.bytes * RATE_PERCENT_MIN / 100,
            // A brief stall may shift bytes into the next window.
            surplus_bytes: self.bytes / 4,
        })
    }
}

impl Trial {
    /// `None` if the rate has fallen.
    fn after(self, window: &Sample) -> Option<Trial> {
        let surplus_bytes = (self.surplus_bytes + window.bytes).checked_sub(self.expected_bytes)?;
        Some(Trial {
            surplus_bytes,
            ..self
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Timestamp;

    /// The percentage of 128 seconds in which requests linger. They are so many microseconds apart, without and with that.
    fn lingering_percent(gaps_us: [u64; 2], overlaps: bool) -> u64 {
        let (mut trials, mut monotonic_us, mut lingering_us) = (Trials::default(), 0, 0);
        while monotonic_us < 128_000_000 {
            let wall = Timestamp(monotonic_us as i64 / 1000);
            let lingers = trials.on_request(Now { monotonic_us, wall }, 1000, overlaps, 2000);
            monotonic_us += gaps_us[usize::from(lingers)];
            lingering_us += gaps_us[1] * u64::from(lingers);
        }
        lingering_us * 100 / monotonic_us
    }

    #[test]
    fn dense_independent_requests_linger_except_during_probes() {
        assert!((93..=95).contains(&lingering_percent([600, 600], true)));
    }

    #[test]
    fn sparse_requests_and_a_lone_producer_never_linger() {
        assert_eq!(lingering_percent([1100, 1100], true), 0);
        assert_eq!(lingering_percent([300, 300], false), 0);
    }

    #[test]
    fn producers_that_slow_down_are_tried_ever_more_rarely() {
        assert_eq!(lingering_percent([100, 200], true), 0);
        assert!(lingering_percent([100, 130], true) <= 3);
    }
}
