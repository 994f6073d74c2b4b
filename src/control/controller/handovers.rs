//! Asks leaders that serve `acks=1` to hand over, which every planned change of leader waits for: preferred elections,
//! maintenance, reassignments and the balancer ([`crate::metadata::PartitionChange::awaits_handover`]).
//!
//! An election truncates the records that only the old leader has. So the broker first waits for its followers, and
//! withdraws its announcement ([`crate::metadata::announced_acks`]); the election follows that record. Its producers
//! wait for replication meanwhile, so a broker whose followers do not catch up is asked again after growing pauses.

use crate::sorted::{SortedMap, SortedSet};
use crate::types::{NodeId, Now};

/// The first and the longest pause between two requests to a broker, in microseconds.
const PAUSE_US: (u64, u64) = (5_000_000, 300_000_000);

#[derive(Default)]
pub(super) struct Handovers {
    awaited: SortedMap<NodeId, Request>,
    /// The brokers that a client waits for. Their requests leave whatever the pause.
    urgent: SortedSet<NodeId>,
}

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
        self.awaited.retain(|id, _| brokers.contains(id));
        for id in brokers.iter() {
            let request = self.awaited.entry(*id).or_default();
            if request.repeat_us <= now.monotonic_us {
                request.is_unsent = true;
                request.pause_us = (2 * request.pause_us).clamp(PAUSE_US.0, PAUSE_US.1);
                request.repeat_us = now.monotonic_us + request.pause_us;
            }
        }
    }

    /// A client waits for this broker.
    pub(super) fn urge(&mut self, id: NodeId) {
        self.urgent.insert(id);
    }

    pub(super) fn is_awaited(&self, id: NodeId) -> bool {
        self.awaited.contains_key(&id)
    }

    /// Whether the response to this broker's heartbeat is to ask for a handover.
    pub(super) fn take_request(&mut self, id: NodeId) -> bool {
        let request = self.awaited.get_mut(&id);
        let is_unsent = request.is_some_and(|request| std::mem::take(&mut request.is_unsent));
        self.urgent.remove(&id) || is_unsent
    }

    /// When requests are repeated, in microseconds.
    pub(super) fn repeats_us(&self) -> impl Iterator<Item = u64> {
        self.awaited.values().map(|request| request.repeat_us)
    }
}
