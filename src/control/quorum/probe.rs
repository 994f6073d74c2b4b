//! Shows the simulation a voter's Raft state, so that it can check every election and commit.

use super::voter::Voter;
use crate::metadata::State;
use crate::types::{NodeId, Uuid};
use raft::StateRole;

/// Where a voter stands, in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct VoterProgress {
    /// Its member id.
    pub member: u64,
    /// Its quorum, or zero.
    pub quorum: Uuid,
    /// Its current term.
    pub term: u64,
    /// The member that it has voted for in that term, or 0.
    pub vote: u64,
    /// Whether it has won that term.
    pub is_leader: bool,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The term of that entry.
    pub applied_term: u64,
}

/// A view of a running voter.
pub struct VoterProbe<'a> {
    /// Where it stands.
    pub progress: VoterProgress,
    /// The metadata after the applied entries.
    pub state: &'a State,
    voter: &'a Voter,
}

impl<'a> VoterProbe<'a> {
    pub fn new(voter: &'a Voter) -> VoterProbe<'a> {
        let (raft, applied) = (&voter.node.raft, &voter.node.store().applied);
        VoterProbe {
            progress: VoterProgress {
                member: voter.own.id,
                quorum: applied.quorum_id,
                term: raft.term,
                vote: raft.vote,
                is_leader: raft.state == StateRole::Leader,
                applied: applied.index,
                applied_term: applied.term,
            },
            state: &applied.state,
            voter,
        }
    }

    /// The member id and the node id of each voter after the applied entries.
    pub fn voters(&self) -> Vec<(u64, NodeId)> {
        let voters = self.voter.voters();
        voters.map(|voter| (voter.id, voter.node)).collect()
    }
}
