//! What a member of the quorum reports as Kafka's `raft-metrics` and `raft-channel-metrics`. No decision depends on it.

use super::members;
use super::voter::Voter;
use crate::types::Timestamp;
use millstream_formats::internal::{QuorumCounters, QuorumFigures};
use raft::StateRole;
use std::collections::VecDeque;

#[derive(Default)]
pub(super) struct Meter {
    pub(super) counters: QuorumCounters,
    /// The last Raft index of each uncommitted proposal, and when it was made, in microseconds.
    proposals: VecDeque<(u64, u64)>,
    leaderless_since_us: Option<u64>,
    election_us: Option<u64>,
    /// The timestamp of the last applied record, until [`Meter::note_applied`] takes it.
    pub(super) applied_timestamp: Option<Timestamp>,
    apply_lag_ms: Option<i64>,
}

impl Meter {
    pub(super) fn note_leader(&mut self, now_us: u64, is_known: bool) {
        if !is_known {
            self.leaderless_since_us.get_or_insert(now_us);
        } else if let Some(since_us) = self.leaderless_since_us.take() {
            self.election_us = Some(now_us.saturating_sub(since_us));
        }
    }

    /// Kafka reports the record's age at the scrape, which its periodic no-op records keep low. This log has none.
    pub(super) fn note_applied(&mut self, wall: Timestamp) {
        if let Some(written) = self.applied_timestamp.take() {
            self.apply_lag_ms = Some(wall.0.saturating_sub(written.0).max(0));
        }
    }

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
            election_us: self.meter.election_us,
            apply_lag_ms: self.meter.apply_lag_ms,
            counters: self.meter.counters,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_lasts_from_the_loss_of_the_leader_to_the_next_one() {
        let mut meter = Meter::default();
        meter.note_leader(50, true);
        assert_eq!(meter.election_us, None);
        for (now_us, is_known) in [(100, false), (130, false), (170, true), (900, true)] {
            meter.note_leader(now_us, is_known);
        }
        assert_eq!(meter.election_us, Some(70));
    }

    #[test]
    fn lag_does_not_grow_while_the_log_is_idle() {
        let mut meter = Meter {
            applied_timestamp: Some(Timestamp(1_000)),
            ..Meter::default()
        };
        meter.note_applied(Timestamp(1_004));
        meter.note_applied(Timestamp(9_000));
        assert_eq!(meter.apply_lag_ms, Some(4));
    }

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
