//! Derives the broker's [`Lease`] from its heartbeats.
//!
//! A session lasts from the arrival of a heartbeat, so a lease that counts from its sending ends first, however long the broker
//! is paused. It is also shorter by a third, for which a deposed controller may go on answering while its successor counts.
//!
//! A response that arrives after the lease has ended proves only that the broker has a session again. It may have been fenced
//! and replaced meanwhile, so the shards get no lease until they have an announcement that was made after that response.

use crate::mail::Lease;
use crate::types::{Now, Timestamp};

pub(super) struct Renewal {
    lease: Lease,
    /// When the latest heartbeat was sent.
    sent: Option<Now>,
    /// The end of the lease by the heartbeats alone.
    end: Option<Now>,
    /// The version of the announcement that the shards need for it.
    needed_version: i64,
    is_published: bool,
}

/// How long a lease lasts, in microseconds.
pub(super) fn lease_us(session_us: u64) -> u64 {
    session_us / 3 * 2
}

impl Renewal {
    pub(super) fn new() -> Renewal {
        Renewal {
            lease: Lease::default(),
            sent: None,
            end: None,
            needed_version: 0,
            is_published: false,
        }
    }

    pub(super) fn on_request(&mut self, now: Now) {
        self.sent = Some(now);
    }

    /// The response says that the broker is not fenced. Returns whether the lease had ended.
    pub(super) fn extend(&mut self, now: Now, session_us: u64) -> bool {
        let has_ended = (self.end)
            .is_none_or(|end| end.monotonic_us <= now.monotonic_us || end.wall <= now.wall);
        let length_us = lease_us(session_us);
        self.end = self.sent.map(|sent| Now {
            monotonic_us: sent.monotonic_us.saturating_add(length_us),
            wall: Timestamp(sent.wall.0.saturating_add_unsigned(length_us / 1000)),
        });
        self.is_published = false;
        has_ended
    }

    /// The broker is fenced, or asks for that.
    pub(super) fn revoke(&mut self) {
        self.end = None;
        self.lease.set_end(None);
    }

    pub(super) fn await_version(&mut self, version: i64) {
        self.needed_version = version;
    }

    /// Updates the shards' lease, given the version of the announcement that they have. Returns it if they have to be told.
    pub(super) fn publish(&mut self, now: Now, version: i64) -> Option<Lease> {
        if self.is_published {
            return None;
        }
        let was_valid = self.lease.is_valid(now);
        self.is_published = version >= self.needed_version;
        self.lease.set_end(self.end.filter(|_| self.is_published));
        (self.lease.is_valid(now) != was_valid).then(|| self.lease.clone())
    }
}
