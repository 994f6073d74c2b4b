//! The leader's changes of the membership, one at a time.
//!
//! Every controller that reports is first admitted as an observer. It becomes a voter when it has caught up, if it
//! replaces a voter that has lost its disk, if `controller.quorum.voters` names it, or on request.

use super::codec;
use super::members::{self, MEMBERS_MAX, Member, MemberId, Role};
use super::peers::Status;
use super::voter::Voter;
use crate::metadata::Refusal;
use crate::types::{NodeId, Now, Offset, Timestamp, Uuid};
use crate::wire::ErrorCode;
use millstream_formats::internal::ColdSort;
use raft::eraftpb::ConfChange;

/// How long a silent observer stays a member, in microseconds, as in Kafka.
const OBSERVER_TIMEOUT_US: u64 = 300_000_000;

/// AddRaftVoter or RemoveRaftVoter. A directory id of zero matches any.
#[derive(Clone, Copy, Debug)]
pub struct VoterChange {
    pub node: NodeId,
    pub directory: Uuid,
    pub is_addition: bool,
}

impl VoterChange {
    fn names(&self, member: &Member) -> bool {
        member.node == self.node
            && (self.directory == Uuid::ZERO || self.directory == member.directory)
    }
}

/// A member as the leader sees it.
#[derive(Clone, Debug)]
pub struct ReplicaView {
    pub member: Member,
    pub log_end: Option<Offset>,
    pub fetched: Option<Timestamp>,
    pub caught_up: Option<Timestamp>,
}

impl Voter {
    /// The members with their progress, which only the leader knows.
    pub fn replicas(&self, now: Now) -> Vec<ReplicaView> {
        let view = |member: &Member| {
            let is_own = member.id == self.own.id;
            let peer = self.peers.get(member.id);
            let progress = self.node.raft.prs().get(member.id);
            ReplicaView {
                member: member.clone(),
                log_end: progress
                    .and_then(|progress| self.node.store().log_end_at(progress.matched)),
                fetched: if is_own {
                    Some(now.wall)
                } else {
                    peer.and_then(|peer| Some(peer.replied?.1))
                },
                caught_up: if is_own {
                    Some(now.wall)
                } else {
                    peer.and_then(|peer| peer.caught_up)
                },
            }
        };
        self.members().iter().map(view).collect()
    }

    /// Validates a request when it arrives.
    ///
    /// # Errors
    /// DUPLICATE_VOTER, VOTER_NOT_FOUND, and INVALID_REQUEST if the quorum would not survive the change.
    pub fn check_change(&self, now: Now, change: VoterChange) -> Result<(), Refusal> {
        let node = change.node;
        let voter = self.voters().find(|voter| voter.node == node);
        if change.is_addition {
            return match voter {
                Some(_) => Err(Refusal::new(
                    ErrorCode::DUPLICATE_VOTER,
                    format!("Node {node} is already a voter."),
                )),
                None if !self.may_vote(node) => Err(Refusal::new(
                    ErrorCode::UNSUPPORTED_VERSION,
                    format!(
                        "At kraft.version 0, add node {node} to controller.quorum.voters of every node instead."
                    ),
                )),
                None => Ok(()),
            };
        }
        match voter.filter(|voter| change.names(voter)) {
            None => Err(Refusal::new(
                ErrorCode::VOTER_NOT_FOUND,
                format!("Node {node} with this directory id is not a voter."),
            )),
            Some(voter) if !self.has_majority_without(now, voter.id) => Err(Refusal::new(
                ErrorCode::INVALID_REQUEST,
                format!("Without node {node}, no majority of the voters would be running."),
            )),
            Some(_) => Ok(()),
        }
    }

    /// Takes the next step of a requested change. Returns whether the change is committed.
    pub fn advance_change(&mut self, now: Now, change: VoterChange) -> bool {
        if self.voters().any(|voter| change.names(voter)) == change.is_addition {
            return true;
        }
        if !self.can_change_members() {
            return false;
        }
        let mut candidates = self.members().iter().filter(|member| change.names(member));
        if change.is_addition {
            let is_taken = self.voters().any(|voter| voter.node == change.node);
            if let Some(member) =
                candidates.find(|member| !is_taken && self.is_caught_up(now, member.id))
            {
                self.propose_members(self.with(Member {
                    role: Role::Voter,
                    ..member.clone()
                }));
            }
        } else if let Some(voter) =
            candidates.find(|member| member.is_voter() && self.has_majority_without(now, member.id))
        {
            if voter.id == self.own.id {
                // The library cannot lead without counting itself, so the successor gets the request.
                self.transfer_leadership(now);
            } else {
                self.propose_members(self.with(Member {
                    role: Role::Observer,
                    ..voter.clone()
                }));
            }
        }
        false
    }

    /// Proposes the next change that needs no request, if there is one.
    pub(super) fn admit(&mut self, now: Now) {
        if !self.can_change_members() {
            return;
        }
        let next = self
            .update_endpoints(now)
            .or_else(|| self.promote(now))
            .or_else(|| self.expire_observer(now));
        if let Some(members) = next.or_else(|| self.add_observer(now)) {
            self.propose_members(members);
        }
    }

    fn update_endpoints(&self, now: Now) -> Option<Vec<Member>> {
        let mut reported = self
            .peers
            .current(now)
            .map(|status| &status.member)
            .chain([&self.own]);
        reported.find_map(|reported| {
            let known = members::find(self.members(), reported.id)?;
            let current = Member {
                role: known.role,
                ..reported.clone()
            };
            (current != *known).then(|| self.with(current))
        })
    }

    fn promote(&self, now: Now) -> Option<Vec<Member>> {
        let mut ready = self
            .members()
            .iter()
            .filter(|member| member.role == Role::Joining && self.is_caught_up(now, member.id));
        ready.find_map(
            |member| match self.voters().find(|voter| voter.node == member.node) {
                None => Some(self.with(Member {
                    role: Role::Voter,
                    ..member.clone()
                })),
                Some(lost) => (self.is_gone(now, lost.id)
                    && self.has_majority_without(now, lost.id))
                .then(|| self.without(lost.id)),
            },
        )
    }

    fn expire_observer(&self, now: Now) -> Option<Vec<Member>> {
        let mut observers = self.members().iter().filter(|member| !member.is_voter());
        let expired = observers.find(|member| {
            let is_replaced = self
                .members()
                .iter()
                .any(|other| other.node == member.node && !self.is_gone(now, other.id));
            self.silent_us(now, member.id) >= OBSERVER_TIMEOUT_US
                || (is_replaced && self.is_gone(now, member.id))
        });
        expired.map(|member| self.without(member.id))
    }

    fn add_observer(&mut self, now: Now) -> Option<Vec<Member>> {
        let applied = &self.node.store().applied;
        let is_new = |status: &&Status| {
            members::find(&applied.members, status.member.id).is_none()
                && status.quorum_id.is_none_or(|id| id == applied.quorum_id)
                && status.log.epoch.0 as u64 <= self.node.raft.term
        };
        let mut duplicate = None;
        for status in self.peers.current(now).filter(is_new) {
            let node = status.member.node;
            let namesakes = || self.members().iter().filter(|member| member.node == node);
            if namesakes().any(|member| !self.is_gone(now, member.id)) {
                let heard_us = self
                    .peers
                    .get(status.member.id)
                    .map_or(0, |peer| peer.first_heard_us);
                let is_running = |member: &Member| {
                    self.silent_us(now, member.id)
                        < now
                            .monotonic_us
                            .saturating_sub(heard_us + self.election_timeout_us())
                };
                duplicate = duplicate.or(namesakes().any(is_running).then_some(node));
                continue;
            }
            let votes = (status.auto_join && self.may_vote(node))
                || namesakes().any(|member| member.role != Role::Observer)
                || self
                    .config
                    .static_voters
                    .iter()
                    .any(|(voter, _)| *voter == node);
            if self.members().len() < MEMBERS_MAX {
                return Some(self.with(Member {
                    role: if votes { Role::Joining } else { Role::Observer },
                    ..status.member.clone()
                }));
            }
        }
        if let Some(node) = duplicate {
            self.warn(now, format!("two controllers run with node.id={node}: the second is not admitted to the quorum"));
        }
        None
    }

    /// At kraft.version 0, Kafka's brokers know only the voters in their configuration.
    fn may_vote(&self, node: NodeId) -> bool {
        let voters = &self.config.static_voters;
        self.state().quorum.kraft_version > 0
            || voters.is_empty()
            || voters.iter().any(|(voter, _)| *voter == node)
    }

    fn with(&self, member: Member) -> Vec<Member> {
        let mut members = self.without(member.id);
        members.push(member);
        members.cold_sort_by_key(|member| (member.node, member.id));
        members
    }

    fn without(&self, id: MemberId) -> Vec<Member> {
        self.members()
            .iter()
            .filter(|member| member.id != id)
            .cloned()
            .collect()
    }

    fn can_change_members(&self) -> bool {
        self.can_propose() && !self.node.raft.has_pending_conf()
    }

    fn propose_members(&mut self, members: Vec<Member>) {
        let proposed = self
            .node
            .propose_conf_change(codec::encode_members(&members), ConfChange::default());
        proposed.expect("the leader accepts proposals");
    }

    /// For how long this leader has not heard of a member, in microseconds.
    fn silent_us(&self, now: Now, id: MemberId) -> u64 {
        if id == self.own.id {
            return 0;
        }
        let heard_us = self.peers.get(id).map_or(0, |peer| peer.heard_us);
        now.monotonic_us
            .saturating_sub(heard_us.max(self.role_since_us))
    }

    fn is_gone(&self, now: Now, id: MemberId) -> bool {
        self.silent_us(now, id) >= self.election_timeout_us()
    }

    /// Whether a member takes part in replication.
    pub(super) fn is_replying(&self, now: Now, id: MemberId) -> bool {
        let replied = self
            .peers
            .get(id)
            .filter(|peer| !peer.is_unreachable)
            .and_then(|peer| peer.replied);
        id == self.own.id
            || replied
                .is_some_and(|(at_us, _)| now.monotonic_us < at_us + self.election_timeout_us())
    }

    /// Whether a member has recently had every committed entry.
    fn is_caught_up(&self, now: Now, id: MemberId) -> bool {
        let caught_up = self.peers.get(id).and_then(|peer| peer.caught_up);
        self.is_replying(now, id)
            && caught_up
                .is_some_and(|at| now.wall.0 - at.0 < self.config.election_timeout_ms as i64)
    }

    fn has_majority_without(&self, now: Now, id: MemberId) -> bool {
        let others = || self.voters().filter(|voter| voter.id != id);
        2 * others()
            .filter(|voter| self.is_replying(now, voter.id))
            .count()
            > others().count()
    }
}
