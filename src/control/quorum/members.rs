//! The members of a quorum, and the Raft configuration that they stand for.

use crate::config::Address;
use crate::metadata::{Endpoint, VoterNode, endpoints_to_wire, registered_endpoints};
use crate::types::{NodeId, Uuid};
use crate::wire::QuorumMember;
use raft::eraftpb::{ConfChange, ConfChangeType, ConfState};

/// How many controllers a quorum has at most, observers included.
pub(super) const MEMBERS_MAX: usize = 16;

/// A controller's id in Raft; never 0.
pub type MemberId = u64;

/// What a member counts for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// It replicates the log and has no vote.
    Observer,
    /// An observer that becomes a voter once it has caught up.
    Joining,
    /// It votes.
    Voter,
}

/// A controller with one particular journal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    pub id: MemberId,
    pub node: NodeId,
    pub directory: Uuid,
    pub endpoints: Vec<Endpoint>,
    pub role: Role,
}

impl Member {
    pub fn is_voter(&self) -> bool {
        self.role == Role::Voter
    }

    /// The address of its listener with that name, else of its first one.
    pub fn address(&self, listener: &str) -> Option<Address> {
        address_of(&self.endpoints, listener)
    }

    /// As the metadata log lists a voter.
    pub fn voter_node(&self) -> VoterNode {
        let endpoints = self.endpoints.iter();
        VoterNode {
            id: self.node,
            directory: self.directory,
            endpoints: endpoints
                .map(|endpoint| (endpoint.name.clone(), endpoint.host.clone(), endpoint.port))
                .collect(),
        }
    }

    pub(super) fn to_wire(&self) -> QuorumMember<'_> {
        QuorumMember {
            member_id: self.id as i64,
            node_id: self.node.0,
            directory_id: self.directory,
            endpoints: endpoints_to_wire(&self.endpoints),
            role: self.role as i8,
        }
    }

    pub(super) fn from_wire(member: &QuorumMember<'_>) -> Option<Member> {
        Some(Member {
            id: u64::try_from(member.member_id).ok().filter(|id| *id != 0)?,
            node: (member.node_id >= 0).then_some(NodeId(member.node_id))?,
            directory: member.directory_id,
            endpoints: registered_endpoints(&member.endpoints),
            role: *[Role::Observer, Role::Joining, Role::Voter]
                .get(usize::try_from(member.role).ok()?)?,
        })
    }
}

pub(super) fn address_of(endpoints: &[Endpoint], listener: &str) -> Option<Address> {
    let named = endpoints.iter().find(|endpoint| endpoint.name == listener);
    named.or(endpoints.first()).map(|endpoint| Address {
        host: endpoint.host.clone(),
        port: endpoint.port,
    })
}

/// A list of members with distinct ids and at least one voter.
pub(super) fn from_wire(members: &[QuorumMember<'_>]) -> Option<Vec<Member>> {
    let members: Vec<Member> = members
        .iter()
        .map(Member::from_wire)
        .collect::<Option<_>>()?;
    let is_valid = members.len() <= MEMBERS_MAX
        && members.iter().any(Member::is_voter)
        && (0..members.len()).all(|index| find(&members[..index], members[index].id).is_none());
    is_valid.then_some(members)
}

pub(super) fn find(members: &[Member], id: MemberId) -> Option<&Member> {
    members.iter().find(|member| member.id == id)
}

pub(super) fn conf_state(members: &[Member]) -> ConfState {
    let ids = |is_voter| {
        members
            .iter()
            .filter(move |member| member.is_voter() == is_voter)
            .map(|member| member.id)
    };
    ConfState::from((ids(true), ids(false)))
}

/// The Raft configuration changes that lead from one list to the other.
pub(super) fn conf_changes(old: &[Member], new: &[Member]) -> Vec<ConfChange> {
    let change = |node_id, change_type| ConfChange {
        node_id,
        change_type,
        ..Default::default()
    };
    let changed = new
        .iter()
        .filter(|member| find(old, member.id).map(Member::is_voter) != Some(member.is_voter()));
    let changed = changed.map(|member| {
        let kind = if member.is_voter() {
            ConfChangeType::AddNode
        } else {
            ConfChangeType::AddLearnerNode
        };
        change(member.id, kind)
    });
    let removed = old.iter().filter(|member| find(new, member.id).is_none());
    changed
        .chain(removed.map(|member| change(member.id, ConfChangeType::RemoveNode)))
        .collect()
}
