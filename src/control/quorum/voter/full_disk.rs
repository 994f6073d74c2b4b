//! Which voters have a full metadata disk, and the handover of a leader that has one.

use super::Voter;
use crate::types::{NodeId, Now};
use millstream_formats::internal::ColdSort;

/// The pause between a full leader's attempts to hand over, in election timeouts. No change is accepted during one.
const HANDOVER_TIMEOUTS: u64 = 10;

impl Voter {
    pub fn set_disk_full(&mut self, is_full: bool) {
        match (std::mem::replace(&mut self.is_disk_full, is_full), is_full) {
            (false, true) => warn!(
                "the metadata disk is full, so this controller writes into its reserve: delete a topic, lower a \
                 topic's retention or add disk space"
            ),
            (true, false) => info!("the metadata disk has room again"),
            _ => {}
        }
    }

    /// The voters with a full disk, unless this node and enough running voters for a majority have room; and
    /// whether such a majority has room.
    pub fn full_voters(&self, now: Now) -> (Vec<NodeId>, bool) {
        let (mut full, mut with_room) = (Vec::new(), 0);
        for voter in self.voters() {
            let is_full = if voter.id == self.own.id {
                Some(self.is_disk_full)
            } else {
                let mut statuses = self.peers.current(now);
                let status = statuses.find(|status| status.member.id == voter.id);
                status.map(|status| status.is_disk_full)
            };
            match is_full {
                Some(true) => full.push(voter.node),
                Some(false) => with_room += 1,
                None => {}
            }
        }
        let majority_has_room = 2 * with_room > self.voters().count();
        if !self.is_disk_full && majority_has_room {
            full.clear();
        }
        full.cold_sort();
        (full, majority_has_room)
    }

    /// A leader with a full disk refuses most changes. If a majority has room, it hands over to one of those voters that
    /// has its whole log, and can therefore take over at once.
    pub(super) fn hand_over_if_full(&mut self, now: Now) {
        if !self.is_disk_full || now.monotonic_us < self.handover_us {
            return;
        }
        let (full, majority_has_room) = self.full_voters(now);
        let raft = &self.node.raft;
        let has_whole_log = |id| {
            let progress = raft.prs().get(id);
            progress.is_some_and(|it| it.matched == raft.raft_log.last_index())
        };
        let successor = self
            .voters()
            .filter(|voter| !full.contains(&voter.node) && self.is_replying(now, voter.id))
            .map(|voter| (voter.id, voter.node))
            .find(|(id, _)| has_whole_log(*id));
        if let Some((id, node)) = successor.filter(|_| majority_has_room) {
            warn!(
                "handing the active controller's role over to node {node}: the metadata disk is full here"
            );
            self.handover_us = now.monotonic_us + HANDOVER_TIMEOUTS * self.election_timeout_us();
            self.node.transfer_leader(id);
        }
    }
}
