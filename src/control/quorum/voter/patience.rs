//! `controller.quorum.fetch.timeout.ms`: the shortest silence that ends a leadership, for quorums with slow links or disks.
//!
//! Raft's own timeouts follow `controller.quorum.election.timeout.ms`, so that elections stay quick. They only begin to
//! run when the rest of the fetch timeout has passed.

use super::Voter;
use crate::types::Now;

impl Voter {
    pub(super) fn fetch_timeout_us(&self) -> u64 {
        self.config.fetch_timeout_ms.unwrap_or(0) * 1000
    }

    /// Whether a silence since that time is too short for Raft's timeouts to run.
    fn is_tolerated(&self, now: Now, heard_us: u64) -> bool {
        let grace_us = (self.fetch_timeout_us()).saturating_sub(self.election_timeout_us());
        now.monotonic_us.saturating_sub(heard_us) < grace_us
    }

    fn replied_us(&self, member: u64) -> u64 {
        let replied = self.peers.get(member).and_then(|peer| peer.replied);
        replied.map_or(0, |(us, _)| us).max(self.role_since_us)
    }

    /// Whether a follower still waits for its leader without counting towards an election.
    pub(super) fn tolerates_silent_leader(&self, now: Now) -> bool {
        (self.leader()).is_some_and(|leader| self.is_tolerated(now, self.replied_us(leader.id)))
    }

    /// Keeps a leader from checking its quorum while it has heard a majority recently enough. A handover has the same
    /// timer, and must still time out.
    pub(super) fn tolerate_silent_followers(&mut self, now: Now) {
        let others = self.voters().filter(|voter| voter.id != self.own.id);
        let heard = others.filter(|voter| self.is_tolerated(now, self.replied_us(voter.id)));
        let heard = heard.count();
        if heard > 0 && 2 * (heard + 1) > self.voters().count() && self.can_propose() {
            self.node.raft.election_elapsed = 0;
        }
    }
}
