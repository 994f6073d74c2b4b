//! How late the generator takes up each record of one producer.
//!
//! A record is late from its due time on, with two exceptions. The generator may plan a later turn for it, because it
//! would only linger. And the lag that builds up while the producer accepts no records is the broker's; it stays
//! excused until the generator has caught up.

use crate::sample::{Latencies, Metric};

/// Delays share a histogram update if they differ by at most this fraction.
const TOLERANCE: u64 = 128;

#[derive(Default)]
pub(super) struct Lateness {
    /// The time for which the turn was planned.
    planned_ns: u64,
    /// The part of the lag behind the schedule that back-pressure has caused.
    excused_ns: u64,
    /// Since when the producer has accepted no records.
    blocked_ns: Option<u64>,
    /// The records that the histogram lacks, and the longest of their delays.
    unrecorded: u64,
    delay_ns: u64,
}

impl Lateness {
    pub(super) fn begin_turn(&mut self, now_ns: u64, next_due_ns: Option<u64>) {
        if let Some((blocked_ns, due_ns)) = self.blocked_ns.take().zip(next_due_ns) {
            self.excused_ns += now_ns.saturating_sub(blocked_ns.max(due_ns));
        }
    }

    /// Counts a record. Those of a turn come in the order of their due times, and are followed by [`Lateness::flush`].
    pub(super) fn take_up(&mut self, now_ns: u64, due_ns: u64, latencies: &mut Latencies) {
        let delay_ns = now_ns.saturating_sub((due_ns + self.excused_ns).max(self.planned_ns));
        if self.unrecorded == 0 || delay_ns < self.delay_ns - self.delay_ns / TOLERANCE {
            self.flush(latencies);
            self.delay_ns = delay_ns;
        }
        self.unrecorded += 1;
    }

    pub(super) fn flush(&mut self, latencies: &mut Latencies) {
        let records = std::mem::take(&mut self.unrecorded);
        if records > 0 {
            latencies.record_n(Metric::GeneratorDelay, self.delay_ns, records);
        }
    }

    /// `deadline_ns` is the time of the next turn, and `blocked_ns` the current time if the producer accepts no records.
    pub(super) fn end_turn(
        &mut self,
        now_ns: u64,
        next_due_ns: Option<u64>,
        deadline_ns: u64,
        blocked_ns: Option<u64>,
    ) {
        let lag_ns = next_due_ns.map_or(0, |due_ns| now_ns.saturating_sub(due_ns));
        self.excused_ns = self.excused_ns.min(lag_ns);
        self.blocked_ns = blocked_ns;
        if lag_ns == 0 && blocked_ns.is_none() {
            self.planned_ns = deadline_ns;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_client::NEVER;
    use millstream_client::clock::MILLISECOND_NS as MS;
    use std::ops::Range;

    /// Takes up one record for each of these milliseconds, and returns their lowest, median and highest delay in ms.
    fn turn(lateness: &mut Lateness, now_ms: u64, due_ms: Range<u64>) -> [u64; 3] {
        let (mut latencies, now_ns) = (<Latencies>::default(), now_ms * MS);
        lateness.begin_turn(now_ns, Some(due_ms.start * MS));
        for due_ms in due_ms.clone() {
            lateness.take_up(now_ns, due_ms * MS, &mut latencies);
        }
        lateness.flush(&mut latencies);
        let next_ns = due_ms.end * MS;
        lateness.end_turn(now_ns, Some(next_ns), next_ns.max(now_ns), None);
        let histogram = latencies.get(Metric::GeneratorDelay).unwrap();
        assert_eq!(histogram.len(), due_ms.end - due_ms.start);
        [
            histogram.min(),
            histogram.value_at_quantile(0.5),
            histogram.max(),
        ]
        .map(|us| (us + 500) / 1000)
    }

    #[test]
    fn pause_delays_every_record_that_was_due_during_it() {
        let mut lateness = Lateness::default();
        assert_eq!(turn(&mut lateness, 100, 0..50), [51, 75, 100]);
        assert_eq!(turn(&mut lateness, 100, 50..101), [0, 25, 50]);
    }

    #[test]
    fn planned_linger_is_no_delay() {
        let mut lateness = Lateness::default();
        lateness.end_turn(0, Some(MS), 50 * MS, None);
        assert_eq!(turn(&mut lateness, 52, 1..53), [0, 2, 2]);
    }

    #[test]
    fn back_pressure_is_excused_until_the_generator_has_caught_up() {
        let mut lateness = Lateness::default();
        lateness.end_turn(0, Some(MS), NEVER, Some(0));
        assert_eq!(turn(&mut lateness, 1000, 1..500), [0, 0, 0]);
        assert_eq!(turn(&mut lateness, 1003, 500..1004), [0, 0, 3]);
        assert_eq!(turn(&mut lateness, 1014, 1004..1015), [0, 5, 10]);
    }
}
