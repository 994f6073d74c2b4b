//! Membership in a consumer group, by the classic protocol or by KIP-848, without I/O.
//!
//! The owner finds the coordinator and has one request at a time in flight. When [`Membership::due_ns`] has passed, it
//! calls [`Membership::send`], and gives the response to [`Membership::handle_response`]. A request without a response,
//! or with a retriable error, is simply sent again. Fetching and committing offsets is left to the owner, which knows
//! what has been processed.

mod assignor;
mod classic;
mod consumer_protocol;
#[cfg(test)]
mod tests;

pub use assignor::{Assignor, PartitionCounts};
pub use classic::ClassicConfig;

use crate::admin_client::{Committer, Part};
use crate::{Connection, Error, NEWEST, Response, Result};
use classic::Classic;
use consumer_protocol::ConsumerProtocol;
use millstream_formats::sorted::{SortedMap, SortedSet};
use millstream_formats::types::TopicId;
use millstream_formats::wire::{
    ApiKey, Body, ConsumerGroupHeartbeatResponse, ErrorCode, HeartbeatResponse, JoinGroupResponse,
    LeaveGroupResponse, SyncGroupResponse,
};
use std::time::Duration;

/// The topics of a member with their ids. The client matches patterns, which works with any coordinator.
pub type SubscribedTopics = SortedMap<String, TopicId>;

/// A change of a member's partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Rebalance {
    /// It has these, and no others.
    Assigned(SortedSet<Part>),
    /// It must give up all of them, and may still commit.
    Revoked,
    /// It was fenced, and others may have them already.
    Lost,
}

/// The way to a group's coordinator.
pub trait CoordinatorChannel {
    type Output;

    /// Sends what `request` makes for a version. The coordinator may hold the response back for `delay_max`.
    fn send<'a, Q: Body<'a>>(self, delay_max: Duration, request: impl Fn(i16) -> Q)
    -> Self::Output;
}

impl CoordinatorChannel for &mut Connection {
    type Output = Result<()>;

    fn send<'a, Q: Body<'a>>(self, _: Duration, request: impl Fn(i16) -> Q) -> Result<()> {
        let version = self.version::<Q>(NEWEST)?;
        self.send_as(version, &request(version), &[])
    }
}

/// The state that both protocols have.
struct Member {
    group_id: String,
    topics: SubscribedTopics,
    id: String,
    /// The generation, or the member epoch.
    epoch: i32,
    rebalance_timeout_ms: i32,
    /// When the next request is due.
    due_ns: u64,
    is_leaving: bool,
}

impl Member {
    fn check(&self, verb: &str, code: ErrorCode, message: Option<&str>) -> Result<()> {
        crate::error::check(code, message, || format!("{verb} group {}", self.group_id))
    }
}

enum Protocol {
    Classic(Classic),
    Consumer(ConsumerProtocol),
}

/// One member of a group.
pub struct Membership {
    member: Member,
    protocol: Protocol,
}

impl Membership {
    /// A member that joins by the classic protocol.
    pub fn classic(
        group_id: &str,
        topics: SubscribedTopics,
        rebalance_timeout_ms: i32,
        config: ClassicConfig,
    ) -> Membership {
        let member = Member {
            group_id: group_id.to_owned(),
            topics,
            id: String::new(),
            epoch: classic::NO_GENERATION,
            rebalance_timeout_ms,
            due_ns: 0,
            is_leaving: false,
        };
        let protocol = Protocol::Classic(Classic::new(config));
        Membership { member, protocol }
    }

    /// A member that joins by KIP-848, under an id that is unique to it (KIP-1082).
    pub fn consumer(
        group_id: &str,
        topics: SubscribedTopics,
        rebalance_timeout_ms: i32,
        id: String,
    ) -> Membership {
        let member = Member {
            group_id: group_id.to_owned(),
            topics,
            id,
            epoch: consumer_protocol::JOIN_EPOCH,
            rebalance_timeout_ms,
            due_ns: 0,
            is_leaving: false,
        };
        let protocol = Protocol::Consumer(ConsumerProtocol::default());
        Membership { member, protocol }
    }

    /// The topics that it subscribes to.
    pub fn topics(&self) -> &SubscribedTopics {
        &self.member.topics
    }

    /// Changes the subscription. The partitions of dropped and recreated topics are given up at once, and by the classic
    /// protocol all others too.
    pub fn subscribe(&mut self, topics: SubscribedTopics) -> Rebalance {
        let before = std::mem::replace(&mut self.member.topics, topics);
        match &mut self.protocol {
            Protocol::Classic(classic) => {
                classic.rejoin(&mut self.member);
                Rebalance::Revoked
            }
            Protocol::Consumer(consumer) => consumer.resubscribe(&mut self.member, &before),
        }
    }

    /// Declares that the owner has exactly these partitions now. A classic member says so by rejoining.
    pub fn acknowledge(&mut self, owned: &SortedSet<Part>) {
        if let Protocol::Consumer(consumer) = &mut self.protocol {
            consumer.acknowledge(&mut self.member, owned);
        }
    }

    /// The identity under which it fetches and commits offsets.
    pub fn committer(&self) -> Committer<'_> {
        Committer {
            member: &self.member.id,
            epoch: self.member.epoch,
            has_epoch: matches!(self.protocol, Protocol::Consumer(_)),
        }
    }

    /// When the next request is due.
    pub fn due_ns(&self) -> u64 {
        self.member.due_ns
    }

    /// Whether it is between JoinGroup and SyncGroup, where the whole group waits for it.
    pub fn is_syncing(&self) -> bool {
        matches!(&self.protocol, Protocol::Classic(classic) if classic.is_syncing())
    }

    /// If it has been elected to lead a classic group: the topics whose partition counts [`Membership::assign`] needs.
    pub fn topics_to_assign(&self) -> Option<Vec<&str>> {
        match &self.protocol {
            Protocol::Classic(classic) => classic.topics_to_assign(),
            Protocol::Consumer(_) => None,
        }
    }

    /// Computes the group's assignment if it has been elected to. This must precede the next request.
    pub fn assign(&mut self, counts: &PartitionCounts) -> Result<()> {
        match &mut self.protocol {
            Protocol::Classic(classic) => classic.assign(&self.member, counts),
            Protocol::Consumer(_) => Ok(()),
        }
    }

    /// Makes the next request leave the group.
    pub fn leave(&mut self) {
        self.member.is_leaving = true;
    }

    /// Whether [`Membership::leave`] has been called.
    pub fn is_leaving(&self) -> bool {
        self.member.is_leaving
    }

    /// Whether it is leaving, and has nothing more to send.
    pub fn has_left(&self) -> bool {
        self.member.is_leaving
            && match self.protocol {
                Protocol::Classic(_) => self.member.id.is_empty(),
                Protocol::Consumer(_) => self.member.epoch == consumer_protocol::JOIN_EPOCH,
            }
    }

    /// Sends the next request.
    pub fn send<C: CoordinatorChannel>(&mut self, channel: C) -> Result<C::Output> {
        match &mut self.protocol {
            Protocol::Classic(classic) => classic.send(&self.member, channel),
            Protocol::Consumer(consumer) => Ok(consumer.send(&self.member, channel)),
        }
    }

    /// Handles the response to the last request. Errors that only require it to rejoin are not returned.
    pub fn handle_response(
        &mut self,
        now_ns: u64,
        response: Response<'_>,
    ) -> Result<Option<Rebalance>> {
        let member = &mut self.member;
        let handled = match &mut self.protocol {
            Protocol::Classic(classic) => classic.handle_response(member, now_ns, response),
            Protocol::Consumer(consumer) => consumer.handle_response(member, now_ns, response),
        };
        handled.or_else(|error| self.handle_error(error).map(Some))
    }

    /// Rejoins if the error of a request to the coordinator requires it. Any other error is returned.
    pub(crate) fn handle_error(&mut self, error: Error) -> Result<Rebalance> {
        let member = &mut self.member;
        let rebalance = error.code().and_then(|code| match &mut self.protocol {
            Protocol::Classic(classic) => classic.handle_error(member, code),
            Protocol::Consumer(_) => ConsumerProtocol::handle_error(member, code),
        });
        rebalance.ok_or(error)
    }

    /// The error code of the response to any request of a member.
    pub fn error_code(response: Response<'_>) -> Result<ErrorCode> {
        Ok(match response.api {
            ApiKey::JOIN_GROUP => response.body::<JoinGroupResponse>()?.error_code,
            ApiKey::SYNC_GROUP => response.body::<SyncGroupResponse>()?.error_code,
            ApiKey::HEARTBEAT => response.body::<HeartbeatResponse>()?.error_code,
            ApiKey::LEAVE_GROUP => response.body::<LeaveGroupResponse>()?.error_code,
            _ => {
                response
                    .body::<ConsumerGroupHeartbeatResponse>()?
                    .error_code
            }
        })
    }
}
