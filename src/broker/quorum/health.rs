//! Which voters cannot take part in an election. It explains an outage, during which DescribeQuorum gets no response.

use super::voter::Voter;
use crate::types::Now;
use millstream_client::internal::QuorumHealth;

impl Voter {
    /// The voters as this node sees them; `None` if it belongs to no quorum.
    pub(crate) fn health(&self, now: Now) -> Option<QuorumHealth> {
        let own = self.status().filter(|_| self.is_member())?;
        let mut health = QuorumHealth {
            node: own.member.node.0,
            ..QuorumHealth::default()
        };
        for voter in self.voters() {
            let node = voter.node.0;
            health.voters.push(node);
            let mut statuses = self.peers.current(now).chain([&own]);
            match statuses.find(|status| status.member.id == voter.id) {
                Some(status) if status.is_damaged => health.damaged.push(node),
                Some(_) => {}
                None if self.peers.of_node(now, voter.node).is_some() => health.empty.push(node),
                None => health.unreachable.push(node),
            }
        }
        Some(health)
    }
}
