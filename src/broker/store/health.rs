//! Whether a store takes appends, and which failures it has seen.

use super::is_of_the_disk;
use std::io;

/// The two flags are independent of the state: a store that is shut and resumes is failing as before.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Health {
    state: State,
    is_failing: bool,
    has_read_fault: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
enum State {
    #[default]
    Serving,
    /// Takes no appends, because the log is about to be closed. What is in flight still counts.
    Shut,
    /// Takes no appends until the next start, and trusts no write that completes.
    Offline,
}

impl Health {
    /// Whether appends are refused. An offline store is shut too.
    #[inline]
    pub(super) fn is_shut(self) -> bool {
        self.state != State::Serving
    }

    #[inline]
    pub(super) fn is_offline(self) -> bool {
        self.state == State::Offline
    }

    /// Whether the last append has failed.
    #[inline]
    pub(crate) fn is_failing(self) -> bool {
        self.is_failing
    }

    /// Whether the disk has failed a read. The shard then takes the log directory offline, as for a write.
    pub(crate) fn has_read_fault(self) -> bool {
        self.has_read_fault
    }

    pub(super) fn is_faultless(self) -> bool {
        !self.is_shut() && !self.is_failing && !self.has_read_fault
    }

    pub(super) fn shut(&mut self) {
        if self.state == State::Serving {
            self.state = State::Shut;
        }
    }

    pub(super) fn resume(&mut self) {
        if self.state == State::Shut {
            self.state = State::Serving;
        }
    }

    pub(super) fn take_offline(&mut self) {
        self.state = State::Offline;
    }

    /// Notes whether an append has failed. Returns whether that is a change.
    #[inline]
    pub(super) fn set_failing(&mut self, is_failing: bool) -> bool {
        std::mem::replace(&mut self.is_failing, is_failing) != is_failing
    }

    /// Notes a failed read, and returns its cause.
    pub(super) fn note_read_error(&mut self, error: &io::Error) -> String {
        self.has_read_fault |= is_of_the_disk(error);
        error.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shut_store_resumes_with_its_failures() {
        let mut health = Health::default();
        assert_eq!([true, true].map(|it| health.set_failing(it)), [true, false]);
        health.shut();
        assert!(health.is_shut() && !health.is_offline());
        health.resume();
        assert!(!health.is_shut() && health.is_failing() && !health.is_faultless());
        assert!(health.set_failing(false) && health.is_faultless());
    }

    #[test]
    fn offline_is_final() {
        let mut health = Health::default();
        health.take_offline();
        health.shut();
        health.resume();
        assert!(health.is_offline() && health.is_shut());
    }
}
