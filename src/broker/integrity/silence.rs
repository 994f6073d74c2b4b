//! How long the other replicas have left the inquiries into a log's gaps unanswered.
//!
//! The time counts per replica and not per gap, so a dead replica costs readers one timeout however many gaps they meet.

use crate::sorted::SortedMap;
use crate::types::NodeId;

/// After so long without an inquiry, a replica may have been back unnoticed. In microseconds.
const IDLE_US_MAX: u64 = 60_000_000;

#[derive(Default)]
pub(super) struct Silence {
    /// When each replica was first and last awaited since its last response, in microseconds.
    awaited: SortedMap<NodeId, (u64, u64)>,
}

impl Silence {
    /// Notes that an inquiry waits for that replica. Returns for how many milliseconds it has been silent.
    pub(super) fn await_response(&mut self, source: NodeId, now_us: u64) -> u64 {
        let (first_us, last_us) = self.awaited.entry(source).or_insert((now_us, now_us));
        if now_us.saturating_sub(std::mem::replace(last_us, now_us)) > IDLE_US_MAX {
            *first_us = now_us;
        }
        now_us.saturating_sub(*first_us) / 1000
    }

    pub(super) fn on_response(&mut self, source: NodeId) {
        self.awaited.remove(&source);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_lasts_across_inquiries_until_a_response_or_a_long_pause() {
        let (mut silence, node) = (Silence::default(), NodeId(3));
        assert_eq!(silence.await_response(node, 1000), 0);
        assert_eq!(silence.await_response(node, 8000), 7);
        assert_eq!(silence.await_response(NodeId(2), 8000), 0);
        silence.on_response(node);
        assert_eq!(silence.await_response(node, 9000), 0);
        assert_eq!(silence.await_response(node, 9001 + IDLE_US_MAX), 0);
    }
}
