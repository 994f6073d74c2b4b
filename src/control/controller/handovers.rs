//! Asks leaders that serve `acks=1` to hand over, before a preferred replica is elected in their place.
//!
//! An election truncates the records that only the old leader has. So the broker first waits for its followers, and
//! withdraws its announcement ([`crate::metadata::announced_acks`]); the election follows that record. Its producers
//! wait for replication meanwhile, so a broker whose followers do not catch up is asked again after growing pauses.

use crate::sorted::{SortedMap, SortedSet};
use crate::types::{NodeId, Now};

/// The first and the longest pause between two requests to a broker, in microseconds.
const PAUSE_US: (u64, u64) = (5_000_000, 300_000_000);

#[derive(Default)]
pub(super) struct Handovers(SortedMap<NodeId, Request>);

#[derive(Default)]
struct Request {
    /// It leaves with the response to the broker's next heartbeat.
    is_unsent: bool,
    pause_us: u64,
    repeat_us: u64,
}

impl Handovers {
    /// Elections wait for exactly these brokers.
    pub(super) fn await_brokers(&mut self, brokers: &SortedSet<NodeId>, now: Now) {
        self.0.retain(|id, _| brokers.contains(id));
        for id in brokers.iter() {
            let request = self.0.entry(*id).or_default();
            if request.repeat_us <= now.monotonic_us {
                request.is_unsent = true;
                request.pause_us = (2 * request.pause_us).clamp(PAUSE_US.0, PAUSE_US.1);
                request.repeat_us = now.monotonic_us + request.pause_us;
            }
        }
    }

    pub(super) fn is_awaited(&self, id: NodeId) -> bool {
        self.0.contains_key(&id)
    }

    /// Whether the response to this broker's heartbeat is to ask for a handover.
    pub(super) fn take_request(&mut self, id: NodeId) -> bool {
        (self.0.get_mut(&id)).is_some_and(|request| std::mem::take(&mut request.is_unsent))
    }

    /// When requests are repeated, in microseconds.
    pub(super) fn repeats_us(&self) -> impl Iterator<Item = u64> {
        self.0.values().map(|request| request.repeat_us)
    }
}
