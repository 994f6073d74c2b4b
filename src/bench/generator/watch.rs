//! The stalls of one generator thread: the times from when it should have woken up until it was ready to sleep again.
//!
//! A cause gets only as much time as a counter supports.

use crate::causes::{Span, to_seconds};
use crate::host::run_delay_ns;
use millstream_client::clock::{MILLISECOND_NS, nanoseconds, thread_time};
use millstream_client::internal::StallCause;
use millstream_formats::internal::ColdSort;
use std::cmp::Reverse;
use std::fs::File;

/// As a broker's default.
const STALL_NS_MIN: u64 = 2 * MILLISECOND_NS;
/// The thread's counters are read this often, so that a stall has recent ones to compare with.
const BASELINE_AGE_NS: u64 = 10 * MILLISECOND_NS;
/// Limits a sleep, so that a thread without timers notices a stall too.
const SLEEP_NS_MAX: u64 = 50 * MILLISECOND_NS;

/// It must be used on the thread that created it.
pub(super) struct Watch {
    schedstat: Option<File>,
    baseline_ns: u64,
    cpu_ns: u64,
    run_delay_ns: u64,
    /// When the current round should have begun, and when it did.
    due_ns: u64,
    woken_ns: u64,
}

impl Watch {
    pub(super) fn new(now_ns: u64) -> Watch {
        let mut watch = Watch {
            schedstat: File::open("/proc/thread-self/schedstat").ok(),
            baseline_ns: 0,
            cpu_ns: 0,
            run_delay_ns: 0,
            due_ns: now_ns,
            woken_ns: now_ns,
        };
        watch.renew_baseline(now_ns);
        watch
    }

    /// Returns the round if it was a stall, and until when the thread may sleep.
    pub(super) fn end_round(&mut self, now_ns: u64, deadline_ns: u64) -> (Option<Span>, u64) {
        let deadline_ns = deadline_ns.clamp(now_ns, now_ns + SLEEP_NS_MAX);
        let due_ns = std::mem::replace(&mut self.due_ns, deadline_ns);
        let is_stall = now_ns - due_ns >= STALL_NS_MIN;
        if !is_stall && now_ns - self.baseline_ns < BASELINE_AGE_NS {
            return (None, deadline_ns);
        }
        let (cpu_ns, delay_ns) = self.renew_baseline(now_ns);
        let stall = is_stall.then(|| {
            let delay_ns = delay_ns.min(now_ns - due_ns);
            let left_ns = now_ns - due_ns - delay_ns;
            let busy_ns = cpu_ns.min(now_ns - self.woken_ns).min(left_ns);
            let parts = [
                (StallCause::NotScheduled, delay_ns / 1000),
                (StallCause::Busy, busy_ns / 1000),
                (StallCause::Unknown, (left_ns - busy_ns) / 1000),
            ];
            let mut parts_us = Vec::from_iter(parts.into_iter().filter(|(_, us)| *us > 0));
            parts_us.cold_sort_by_key(|(_, us)| Reverse(*us));
            Span {
                start_seconds: to_seconds(due_ns),
                end_seconds: to_seconds(now_ns),
                parts_us,
                ..Span::default()
            }
        });
        (stall, deadline_ns)
    }

    pub(super) fn begin_round(&mut self, now_ns: u64) {
        (self.due_ns, self.woken_ns) = (self.due_ns.min(now_ns), now_ns);
    }

    /// Returns the growth of the CPU time and of the time spent waiting for a CPU.
    fn renew_baseline(&mut self, now_ns: u64) -> (u64, u64) {
        let before = (self.cpu_ns, self.run_delay_ns);
        self.baseline_ns = now_ns;
        self.cpu_ns = nanoseconds(thread_time());
        self.run_delay_ns = self
            .schedstat
            .as_ref()
            .and_then(run_delay_ns)
            .unwrap_or(before.1);
        (
            self.cpu_ns - before.0,
            self.run_delay_ns.saturating_sub(before.1),
        )
    }
}

/// Blames the host for the unknown parts of one thread's stalls, the longest first, as far as `steal_us` covers them.
pub(super) fn blame_steal(stalls: &mut [Span], mut steal_us: u64) {
    stalls.cold_sort_by_key(|stall| Reverse(stall.duration_us()));
    for (cause, us) in stalls.iter_mut().flat_map(|stall| &mut stall.parts_us) {
        // Linux counts steal in steps of 10 ms.
        if *cause == StallCause::Unknown && steal_us > 0 && *us < steal_us.saturating_add(10_000) {
            *cause = StallCause::Stolen;
            steal_us = steal_us.saturating_sub(*us);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use StallCause::{Stolen, Unknown};

    #[test]
    fn late_wake_up_is_a_stall_and_a_sleep_is_not() {
        let mut watch = Watch::new(0);
        assert_eq!(watch.end_round(0, u64::MAX), (None, SLEEP_NS_MAX));
        watch.begin_round(SLEEP_NS_MAX);
        assert_eq!(watch.end_round(SLEEP_NS_MAX, 0), (None, SLEEP_NS_MAX));
        watch.begin_round(1_000_000_000);
        let stall = watch.end_round(1_000_000_000, 0).0.unwrap();
        assert_eq!((stall.start_seconds, stall.end_seconds), (0.05, 1.0));
    }

    #[test]
    fn steal_explains_only_the_stalls_that_it_covers() {
        let mut stalls = [900_000, 35_000, 20_000].map(|us| Span {
            parts_us: vec![(Unknown, us)],
            ..Span::default()
        });
        blame_steal(&mut stalls, 30_000);
        assert_eq!(
            stalls.map(|stall| stall.cause()),
            [Unknown, Stolen, Unknown]
        );
    }
}
