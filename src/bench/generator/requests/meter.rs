//! What requesters count, by slice of time. A latency belongs to the slice of its due time, so that a stall shows
//! where it happened. Requests and bytes belong to the slice in which they completed.

use crate::sample::{Latencies, Metric};
use millstream_client::NEVER;
use millstream_client::clock::MILLISECOND_NS;
use serde::Serialize;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};
use std::thread::Thread;

/// The results of a slice of time, or the sum of several.
#[derive(Default, Serialize)]
pub struct Slice {
    /// Produce requests that were acknowledged, or with `acks=0` sent.
    pub produced: u64,
    /// Their records.
    pub produced_records: u64,
    /// The bytes of their batches.
    pub produced_bytes: u64,
    /// Fetch responses of tail consumers.
    pub tail_fetches: u64,
    /// Their bytes.
    pub tail_bytes: u64,
    /// Fetch responses of readers.
    pub fetches: u64,
    /// Their bytes.
    pub fetched_bytes: u64,
    /// In nanoseconds.
    #[serde(skip)]
    pub latencies: Latencies<1>,
}

impl Slice {
    /// Merges the results of another thread or slice.
    pub fn add(&mut self, other: &Slice) {
        self.produced += other.produced;
        self.produced_records += other.produced_records;
        self.produced_bytes += other.produced_bytes;
        self.tail_fetches += other.tail_fetches;
        self.tail_bytes += other.tail_bytes;
        self.fetches += other.fetches;
        self.fetched_bytes += other.fetched_bytes;
        self.latencies.add(&other.latencies);
    }
}

/// The measured interval and the totals of a run, shared by its threads. Totals include the warm-up.
pub(super) struct Meter {
    pub(super) begin_ns: AtomicU64,
    /// Requests that are due from this time on are not sent.
    pub(super) end_ns: AtomicU64,
    slice_ns: u64,
    /// Transferred by producers and readers.
    pub(super) bytes: AtomicU64,
    /// The value of `bytes` that ends the current phase.
    pub(super) bytes_limit: AtomicU64,
    pub(super) produced_records: AtomicU64,
    pub(super) tail_records: AtomicU64,
    readers_left: AtomicU64,
    last_read_ns: AtomicU64,
    /// When the last reader finished.
    pub(super) drained_ns: AtomicU64,
    /// It sleeps during a phase, to leave its core to a generator thread.
    runner: Thread,
}

impl Meter {
    /// A meter that wakes the calling thread when a phase ends early.
    pub(super) fn new(slice_ms: u64, readers: usize) -> Meter {
        Meter {
            begin_ns: NEVER.into(),
            end_ns: NEVER.into(),
            slice_ns: slice_ms.max(1) * MILLISECOND_NS,
            bytes: 0.into(),
            bytes_limit: u64::MAX.into(),
            produced_records: 0.into(),
            tail_records: 0.into(),
            readers_left: (readers as u64).into(),
            last_read_ns: 0.into(),
            drained_ns: if readers == 0 { 0 } else { NEVER }.into(),
            runner: std::thread::current(),
        }
    }

    pub(super) fn add_bytes(&self, bytes: u64) {
        if self.bytes.fetch_add(bytes, Relaxed) + bytes >= self.bytes_limit.load(Relaxed) {
            self.runner.unpark();
        }
    }

    pub(super) fn finish_reader(&self, now_ns: u64) {
        self.last_read_ns.fetch_max(now_ns, Relaxed);
        if self.readers_left.fetch_sub(1, AcqRel) == 1 {
            self.drained_ns
                .store(self.last_read_ns.load(Relaxed), Relaxed);
            self.runner.unpark();
        }
    }

    /// The slice of this time, unless it is outside the measurement.
    pub(super) fn slice<'a>(
        &self,
        slices: &'a mut Vec<Slice>,
        at_ns: u64,
    ) -> Option<&'a mut Slice> {
        if at_ns >= self.end_ns.load(Relaxed) {
            return None;
        }
        let index = (at_ns.checked_sub(self.begin_ns.load(Relaxed))? / self.slice_ns) as usize;
        if slices.len() <= index {
            slices.resize_with(index + 1, Slice::default);
        }
        Some(&mut slices[index])
    }

    /// Records the latency of `count` operations that were due at `due_ns`.
    pub(super) fn time(
        &self,
        slices: &mut Vec<Slice>,
        metric: Metric,
        due_ns: u64,
        elapsed_ns: u64,
        count: u64,
    ) {
        if let Some(slice) = self.slice(slices, due_ns) {
            slice.latencies.record_n(metric, elapsed_ns, count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_client::clock::SECOND_NS;

    #[test]
    fn only_latencies_due_within_the_measurement_count() {
        let (meter, mut slices) = (Meter::new(1000, 0), Vec::new());
        meter.time(&mut slices, Metric::Produce, 5, 1, 1);
        meter.begin_ns.store(SECOND_NS, Relaxed);
        meter.end_ns.store(4 * SECOND_NS, Relaxed);
        for (due_ns, count) in [
            (SECOND_NS - 1, 9),
            (SECOND_NS, 1),
            (3 * SECOND_NS, 2),
            (4 * SECOND_NS, 9),
        ] {
            meter.time(&mut slices, Metric::Produce, due_ns, 1000, count);
        }
        let count = |slice: &Slice| slice.latencies.get(Metric::Produce).map(|all| all.len());
        assert_eq!(
            Vec::from_iter(slices.iter().map(count)),
            [Some(1), None, Some(2)]
        );
        let mut total = Slice::default();
        slices.iter().for_each(|slice| total.add(slice));
        assert_eq!(count(&total), Some(3));
        assert!(total.latencies.get(Metric::Fetch).is_none());
    }
}
