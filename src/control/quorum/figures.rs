//! What a member of the quorum reports as Kafka's `raft-metrics` and `raft-channel-metrics`. No decision depends on it.

use super::members;
use super::voter::Voter;
use millstream_formats::internal::{QuorumCounters, QuorumFigures};
use raft::StateRole;
use std::collections::VecDeque;

#[derive(Default)]
pub(super) struct Meter {
    pub(super) counters: QuorumCounters,
    /// The last Raft index of each uncommitted proposal, and when it was made, in microseconds.
    proposals: VecDeque<(u64, u64)>,
}

impl Meter {
    /// `last_index` is the end of the leader's Raft log, or `None` on any other member.
    pub(super) fn note_progress(&mut self, now_us: u64, last_index: Option<u64>, applied: u64) {
        let Some(last_index) = last_index else {
            return self.proposals.clear();
        };
        while let Some((_, since_us)) = self.proposals.pop_front_if(|it| it.0 <= applied) {
            self.counters.commits += 1;
            self.counters.commit_us += now_us.saturating_sub(since_us);
        }
        if last_index > self.proposals.back().map_or(applied, |it| it.0) {
            self.proposals.push_back((last_index, now_us));
        }
    }
}

impl Voter {
    /// `None` until the node belongs to a quorum.
    pub fn figures(&self) -> Option<QuorumFigures> {
        let raft = &self.node.raft;
        let leader = self.leader().map(|it| it.node);
        let state = match raft.state {
            StateRole::Leader => "leader",
            StateRole::Candidate => "candidate",
            StateRole::PreCandidate => "prospective",
            _ if self.voters().all(|it| it.id != self.own.id) => "observer",
            StateRole::Follower if leader.is_some() => "follower",
            StateRole::Follower => "unattached",
        };
        self.is_member().then(|| QuorumFigures {
            state,
            leader,
            vote: members::find(self.members(), raft.vote).map(|it| it.node),
            epoch: self.epoch(),
            high_watermark: self.state().position.end,
            counters: self.meter.counters,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_latency_runs_from_the_proposal_and_ends_with_the_leadership() {
        let mut meter = Meter::default();
        for (now_us, last_index, applied) in [
            (100, Some(5), 4),
            (110, Some(5), 4),
            (120, Some(7), 4),
            (150, Some(8), 7),
            (160, None, 7),
            (900, Some(8), 8),
        ] {
            meter.note_progress(now_us, last_index, applied);
        }
        assert_eq!((meter.counters.commits, meter.counters.commit_us), (2, 80));
    }
}
