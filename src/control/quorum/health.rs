//! Which voters cannot take part in an election. It explains an outage, during which DescribeQuorum gets no response.
//!
//! No decision of the quorum depends on it.

use super::members::{self, MemberId};
use super::peers::CURRENT_US;
use super::voter::Voter;
use crate::types::Now;
use millstream_client::internal::QuorumHealth;

impl Voter {
    /// Whether it reaches too few voters, or belongs to no quorum yet, and no controller that it reaches has a leader.
    pub fn lacks_quorum(&self, now: Now) -> bool {
        let mut others = self.peers.current(now);
        self.lacks_majority() && others.all(|status| status.leader.is_empty())
    }

    /// This node's member id while its journal is damaged.
    pub fn damaged_member(&self) -> Option<MemberId> {
        self.is_damaged.then_some(self.own.id)
    }

    /// Another controller has responded that its journal is damaged.
    pub fn on_damage_reported(&mut self, now: Now, id: MemberId) {
        if members::find(self.members(), id).is_some() {
            let damaged = &mut self.peers.damaged;
            damaged.retain(|_, heard_us| now.monotonic_us < *heard_us + CURRENT_US);
            damaged.insert(id, now.monotonic_us);
        }
    }

    /// The voters as this node sees them; `None` if it belongs to no quorum.
    pub fn health(&self, now: Now) -> Option<QuorumHealth> {
        let mut health = self.is_member().then(|| QuorumHealth {
            node: self.own.node.0,
            ..QuorumHealth::default()
        })?;
        for voter in self.voters() {
            let (id, node) = (voter.id, voter.node.0);
            health.voters.push(node);
            let reported_us = self.peers.damaged.get(&id);
            let is_damaged = self.damaged_member() == Some(id)
                || reported_us.is_some_and(|us| now.monotonic_us < us + CURRENT_US);
            let is_running =
                id == self.own.id || self.peers.current(now).any(|it| it.member.id == id);
            if is_damaged {
                health.damaged.push(node);
            } else if is_running {
                continue;
            } else if self.peers.of_node(now, voter.node).is_some() {
                health.empty.push(node);
            } else {
                health.unreachable.push(node);
            }
        }
        Some(health)
    }
}
