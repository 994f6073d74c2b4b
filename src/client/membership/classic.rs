//! The classic protocol. Rebalances are eager: every member gives up its partitions and rejoins, and one of them assigns.

use super::assignor::{Assignor, PartitionCounts, Subscriptions};
use super::{CoordinatorChannel, Member, Membership, Rebalance, SubscribedTopics};
use crate::admin_client::{Part, Parts};
use crate::{Error, Response, Result};
use millstream_formats::sorted::SortedSet;
use millstream_formats::wire::{
    ApiKey, ConsumerProtocolAssignment, ConsumerProtocolSubscription, ConsumerProtocolTopic,
    ErrorCode, HeartbeatRequest, JoinGroupProtocol, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupMember, LeaveGroupRequest, SyncGroupAssignment, SyncGroupRequest, SyncGroupResponse,
};
use std::time::Duration;

pub(super) const NO_GENERATION: i32 = -1;
const PROTOCOL_TYPE: &str = "consumer";
/// The version of subscriptions and assignments that every consumer reads.
const VERSION: i16 = 0;
/// The default of Kafka's consumer.
const SESSION_TIMEOUT_MS: i32 = 45_000;
/// How much longer than the rebalance timeout the coordinator may take to answer JoinGroup or SyncGroup.
const REBALANCE_MARGIN: Duration = Duration::from_secs(10);

/// The settings that a KIP-848 member gets from its coordinator instead.
#[derive(Clone, Copy)]
pub struct ClassicConfig {
    /// `partition.assignment.strategy`, the preferred one first.
    pub assignors: &'static [Assignor],
    /// `heartbeat.interval.ms`, in nanoseconds.
    pub heartbeat_interval_ns: u64,
}

enum State {
    Joining,
    /// It leads the group, and waits for the partition counts.
    Assigning(Subscriptions),
    /// The leader has the assignments of all members.
    Syncing(Vec<SyncGroupAssignment<'static>>),
    Stable,
}

pub(super) struct Classic {
    config: ClassicConfig,
    state: State,
    /// The assignor of the generation.
    protocol_name: Option<String>,
}

impl Classic {
    pub(super) fn new(config: ClassicConfig) -> Classic {
        Classic {
            config,
            state: State::Joining,
            protocol_name: None,
        }
    }

    pub(super) fn is_syncing(&self) -> bool {
        matches!(self.state, State::Assigning(_) | State::Syncing(_))
    }

    pub(super) fn topics_to_assign(&self) -> Option<Vec<&str>> {
        let State::Assigning(subscriptions) = &self.state else {
            return None;
        };
        let names: SortedSet<&String> = subscriptions.values().flatten().collect();
        Some(names.into_iter().map(String::as_str).collect())
    }

    pub(super) fn assign(&mut self, member: &Member, counts: &PartitionCounts) -> Result<()> {
        let State::Assigning(subscriptions) = &self.state else {
            return Ok(());
        };
        let name = self.protocol_name.as_deref().unwrap_or_default();
        let assignor = self.config.assignors.iter().find(|it| it.name() == name);
        let assignor = assignor.ok_or_else(|| {
            Error::Protocol(format!(
                "group '{}' assigns by '{name}', which this client cannot lead",
                member.group_id
            ))
        })?;
        let assigned = assignor.assign(subscriptions, counts).into_iter();
        let assignments = assigned.map(|(member_id, parts)| {
            Ok(SyncGroupAssignment {
                member_id: member_id.into(),
                assignment: encode_assignment(&parts)?.into(),
            })
        });
        self.state = State::Syncing(assignments.collect::<Result<_>>()?);
        Ok(())
    }

    pub(super) fn send<C: CoordinatorChannel>(
        &self,
        member: &Member,
        channel: C,
    ) -> Result<C::Output> {
        let (group_id, member_id) = (member.group_id.as_str(), member.id.as_str());
        let delay_max =
            Duration::from_millis(member.rebalance_timeout_ms as u64) + REBALANCE_MARGIN;
        Ok(match &self.state {
            _ if member.is_leaving => channel.send(Duration::ZERO, |version| {
                let mut request = LeaveGroupRequest {
                    group_id: group_id.into(),
                    ..Default::default()
                };
                match version {
                    3.. => request.members.push(LeaveGroupMember {
                        member_id: member_id.into(),
                        ..Default::default()
                    }),
                    _ => request.member_id = member_id.into(),
                }
                request
            }),
            State::Joining => {
                let subscription = ConsumerProtocolSubscription {
                    topics: member.topics.keys().map(Into::into).collect(),
                    ..Default::default()
                };
                let metadata = subscription.to_bytes(VERSION)?;
                let protocol = |assignor: &Assignor| JoinGroupProtocol {
                    name: assignor.name().into(),
                    metadata: (&metadata[..]).into(),
                };
                channel.send(delay_max, |_| JoinGroupRequest {
                    group_id: group_id.into(),
                    member_id: member_id.into(),
                    session_timeout_ms: SESSION_TIMEOUT_MS,
                    rebalance_timeout_ms: member.rebalance_timeout_ms,
                    protocol_type: PROTOCOL_TYPE.into(),
                    protocols: self.config.assignors.iter().map(protocol).collect(),
                    ..Default::default()
                })
            }
            State::Assigning(_) => unreachable!("the leader assigns before its next request"),
            State::Syncing(assignments) => channel.send(delay_max, |_| SyncGroupRequest {
                group_id: group_id.into(),
                member_id: member_id.into(),
                generation_id: member.epoch,
                group_instance_id: None,
                protocol_type: Some(PROTOCOL_TYPE.into()),
                protocol_name: self.protocol_name.as_deref().map(Into::into),
                assignments: assignments.clone(),
            }),
            State::Stable => channel.send(Duration::ZERO, |_| HeartbeatRequest {
                group_id: group_id.into(),
                member_id: member_id.into(),
                generation_id: member.epoch,
                group_instance_id: None,
            }),
        })
    }

    pub(super) fn handle_response(
        &mut self,
        member: &mut Member,
        now_ns: u64,
        response: Response<'_>,
    ) -> Result<Option<Rebalance>> {
        let next_heartbeat_ns = now_ns + self.config.heartbeat_interval_ns;
        match response.api {
            ApiKey::JOIN_GROUP => self.handle_join(member, response.body()?)?,
            ApiKey::SYNC_GROUP => {
                let body: SyncGroupResponse = response.body()?;
                member.check("sync", body.error_code, None)?;
                let assigned = decode_assignment(&body.assignment, &member.topics)?;
                (self.state, member.due_ns) = (State::Stable, next_heartbeat_ns);
                return Ok(Some(Rebalance::Assigned(assigned)));
            }
            ApiKey::LEAVE_GROUP => {
                member.check("leave", Membership::error_code(response)?, None)?;
                member.id.clear();
            }
            _ => {
                member.check(
                    "send a heartbeat to",
                    Membership::error_code(response)?,
                    None,
                )?;
                member.due_ns = next_heartbeat_ns;
            }
        }
        Ok(None)
    }

    pub(super) fn handle_error(
        &mut self,
        member: &mut Member,
        code: ErrorCode,
    ) -> Option<Rebalance> {
        let rebalance = match code {
            ErrorCode::REBALANCE_IN_PROGRESS => Rebalance::Revoked,
            ErrorCode::ILLEGAL_GENERATION => Rebalance::Lost,
            ErrorCode::UNKNOWN_MEMBER_ID => {
                (member.id, member.epoch) = (String::new(), NO_GENERATION);
                Rebalance::Lost
            }
            _ => return None,
        };
        self.rejoin(member);
        Some(rebalance)
    }

    pub(super) fn rejoin(&mut self, member: &mut Member) {
        (self.state, member.due_ns) = (State::Joining, 0);
    }

    fn handle_join(&mut self, member: &mut Member, joined: JoinGroupResponse<'_>) -> Result<()> {
        if joined.error_code == ErrorCode::MEMBER_ID_REQUIRED {
            member.id = joined.member_id.into_owned();
            return Ok(());
        }
        member.check("join", joined.error_code, None)?;
        (member.id, member.epoch) = (joined.member_id.to_string(), joined.generation_id);
        self.protocol_name = joined.protocol_name.map(Into::into);
        if joined.leader != joined.member_id || joined.skip_assignment {
            self.state = State::Syncing(Vec::new());
            return Ok(());
        }
        let subscriptions = joined.members.iter().map(|member| {
            // A member whose subscription cannot be decoded gets nothing.
            let decoded = ConsumerProtocolSubscription::from_bytes(&member.metadata);
            let topics = decoded.map_or_else(|_| Vec::new(), |(it, _)| it.topics);
            let topics = topics.into_iter().map(|topic| topic.into_owned());
            (member.member_id.to_string(), topics.collect())
        });
        self.state = State::Assigning(subscriptions.collect());
        Ok(())
    }
}

pub(super) fn encode_assignment(parts: &Parts) -> Result<Vec<u8>> {
    let topics = parts
        .iter()
        .map(|(topic, partitions)| ConsumerProtocolTopic {
            topic: topic.into(),
            partitions: partitions.clone(),
        });
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: topics.collect(),
        user_data: None,
    };
    Ok(assignment.to_bytes(VERSION)?.to_vec())
}

/// The partitions of the subscribed topics. A leader may write no bytes at all for a member that gets nothing.
pub(super) fn decode_assignment(
    bytes: &[u8],
    topics: &SubscribedTopics,
) -> Result<SortedSet<Part>> {
    let mut assigned = SortedSet::new();
    if bytes.is_empty() {
        return Ok(assigned);
    }
    for it in ConsumerProtocolAssignment::from_bytes(bytes)?
        .0
        .assigned_partitions
    {
        if topics.contains_key(&*it.topic) {
            assigned.extend(
                it.partitions
                    .iter()
                    .map(|index| (it.topic.to_string(), *index)),
            );
        }
    }
    Ok(assigned)
}
