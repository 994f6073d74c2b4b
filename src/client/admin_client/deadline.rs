//! Time limits, and the backoff between attempts.

use crate::clock::{nanoseconds, now_ns};
use std::time::Duration;

/// The pause before a request is sent again.
pub const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// A moment at which to give up.
#[derive(Clone, Copy)]
pub struct Deadline {
    until_ns: u64,
    is_renewed: bool,
}

impl Deadline {
    /// That long from here.
    pub fn after(time: Duration) -> Deadline {
        Deadline {
            until_ns: now_ns(),
            is_renewed: false,
        }
        .postponed(time)
    }

    /// The deadline that is `time` later.
    pub fn postponed(self, time: Duration) -> Deadline {
        Deadline {
            until_ns: self.until_ns.saturating_add(nanoseconds(time)),
            ..self
        }
    }

    /// Gives a call a second period of `time`, once, if its last attempt has outlasted `hang`. That broker has hung, and
    /// another may have taken over since.
    pub fn renew_after_hang(&mut self, hang: Deadline, time: Duration) {
        if !self.is_renewed && self.left().is_none() && hang.left().is_none() {
            *self = Deadline {
                is_renewed: true,
                ..Deadline::after(time)
            };
        }
    }

    /// What is left, nothing if the time is over.
    pub fn left(self) -> Option<Duration> {
        let ns = self.until_ns.saturating_sub(now_ns());
        (ns > 0).then(|| Duration::from_nanos(ns))
    }

    /// Sleeps for [`RETRY_BACKOFF`] if that leaves time for another attempt, and returns whether it did.
    pub fn back_off(self) -> bool {
        let has_time = self.left().is_some_and(|left| left > RETRY_BACKOFF);
        if has_time {
            std::thread::sleep(RETRY_BACKOFF);
        }
        has_time
    }

    /// Repeats an attempt while its result is transient and time is left. An `Err` ends it at once.
    pub fn retry<T, E>(
        self,
        mut attempt: impl FnMut() -> Result<T, E>,
        is_transient: impl Fn(&T) -> bool,
    ) -> Result<T, E> {
        loop {
            let result = attempt()?;
            if !(is_transient(&result) && self.back_off()) {
                return Ok(result);
            }
        }
    }
}
