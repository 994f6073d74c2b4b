//! When periodic work is due.

use millstream_client::clock::{MILLISECOND_NS, now_ns};
use millstream_client::internal::Deadline;
use std::time::Duration;

/// A monotonic time.
pub(crate) fn now_ms() -> i64 {
    (now_ns() / MILLISECOND_NS) as i64
}

/// A new one is due.
#[derive(Default)]
pub(crate) struct Timer(Option<Deadline>);

impl Timer {
    pub(crate) fn is_due(&self) -> bool {
        self.0.is_none_or(|deadline| deadline.left().is_none())
    }

    pub(crate) fn restart(&mut self, interval: Duration) {
        self.0 = Some(Deadline::after(interval));
    }

    /// Restarts it if it is due, and returns whether it was.
    pub(crate) fn tick(&mut self, interval: Duration) -> bool {
        let is_due = self.is_due();
        if is_due {
            self.restart(interval);
        }
        is_due
    }

    pub(crate) fn expire(&mut self) {
        self.0 = None;
    }
}
