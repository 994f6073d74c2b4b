//! Membership in a classic consumer group whose members all subscribe to the same topic.
//!
//! Rebalances are eager: a member gives up its partitions, commits its positions, and rejoins.

use crate::clock::SECOND_NS;
use crate::coordinator::{Coordinator, Key};
use crate::error::check;
use crate::fetcher::Fetcher;
use crate::routing::Route;
use crate::{Connection, NEWEST, Response, Result, Transport};
use millstream_formats::wire::{
    ApiKey, ConsumerProtocolAssignment, ConsumerProtocolSubscription, ConsumerProtocolTopic,
    ErrorCode, HeartbeatRequest, HeartbeatResponse, JoinGroupProtocol, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, OffsetCommitPartition,
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic, OffsetFetchRequest,
    OffsetFetchResponse, OffsetFetchTopic, SyncGroupAssignment, SyncGroupRequest,
    SyncGroupResponse,
};

const PROTOCOL_TYPE: &str = "consumer";
const ASSIGNOR: &str = "roundrobin";
const SESSION_TIMEOUT_MS: i32 = 45_000;
const REBALANCE_TIMEOUT_MS: i32 = 10_000;
const HEARTBEAT_NS: u64 = SECOND_NS;
/// The last versions with topic names, a single group and a single member.
const OFFSET_COMMIT_CAP: i16 = 9;
const OFFSET_FETCH_CAP: i16 = 7;
const LEAVE_GROUP_CAP: i16 = 2;

#[derive(PartialEq, Debug)]
enum State {
    Joining,
    /// The leader has the ids of all members.
    Syncing(Vec<String>),
    FetchingOffsets,
    Stable,
    Revoking,
    Left,
}

pub(super) struct Membership {
    pub(super) coordinator: Coordinator,
    group_id: String,
    member_id: String,
    generation: i32,
    state: State,
    assigned: Vec<usize>,
    pub(super) is_leaving: bool,
    commit_interval_ns: u64,
    commit_ns: u64,
    heartbeat_ns: u64,
}

impl Membership {
    pub(super) fn new(group_id: String, commit_interval_ns: u64) -> Membership {
        Membership {
            coordinator: Coordinator::new(Key::Group(group_id.clone())),
            group_id,
            member_id: String::new(),
            generation: -1,
            state: State::Joining,
            assigned: Vec::new(),
            is_leaving: false,
            commit_interval_ns,
            commit_ns: 0,
            heartbeat_ns: 0,
        }
    }

    /// The member's partitions, unless a rebalance is in progress.
    pub(super) fn assignment(&self) -> Option<&[usize]> {
        (self.state == State::Stable).then_some(&self.assigned)
    }

    pub(super) fn has_left(&self) -> bool {
        self.state == State::Left || self.is_leaving && self.member_id.is_empty()
    }

    pub(super) fn poll(
        &mut self,
        now_ns: u64,
        route: &Route,
        fetcher: &Fetcher,
        positions: &mut [i64],
        transport: &mut dyn Transport,
    ) -> Result<u64> {
        let due_ns = self.heartbeat_ns.min(self.commit_ns);
        if self.state == State::Stable && !self.is_leaving && now_ns < due_ns {
            return Ok(due_ns);
        }
        if !self.has_left()
            && let Some(connection) = self
                .coordinator
                .acquire(now_ns, &route.brokers, transport)?
        {
            super::merge(fetcher, positions);
            self.send(now_ns, &route.topic, positions, connection)?;
        }
        Ok(self.coordinator.deadline(now_ns))
    }

    fn send(
        &self,
        now_ns: u64,
        topic: &str,
        positions: &[i64],
        connection: &mut Connection,
    ) -> Result<()> {
        let (group_id, member_id) = (
            self.group_id.as_str().into(),
            self.member_id.as_str().into(),
        );
        let generation_id = self.generation;
        let state = if self.is_leaving {
            &State::Left
        } else {
            &self.state
        };
        match state {
            State::Left => connection.send(
                &LeaveGroupRequest {
                    group_id,
                    member_id,
                    ..Default::default()
                },
                LEAVE_GROUP_CAP,
            ),
            State::Joining => {
                let subscription = ConsumerProtocolSubscription {
                    topics: vec![topic.into()],
                    ..Default::default()
                };
                let request = JoinGroupRequest {
                    group_id,
                    member_id,
                    session_timeout_ms: SESSION_TIMEOUT_MS,
                    rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
                    protocol_type: PROTOCOL_TYPE.into(),
                    protocols: vec![JoinGroupProtocol {
                        name: ASSIGNOR.into(),
                        metadata: subscription.to_bytes(0)?.to_vec().into(),
                    }],
                    ..Default::default()
                };
                connection.send(&request, NEWEST)
            }
            State::Syncing(members) => {
                let request = SyncGroupRequest {
                    group_id,
                    member_id,
                    generation_id,
                    group_instance_id: None,
                    protocol_type: Some(PROTOCOL_TYPE.into()),
                    protocol_name: Some(ASSIGNOR.into()),
                    assignments: assign(members, topic, positions.len())?,
                };
                connection.send(&request, NEWEST)
            }
            State::FetchingOffsets => {
                let partition_indexes = self.assigned.iter().map(|index| *index as i32).collect();
                let topics = Some(vec![OffsetFetchTopic {
                    name: topic.into(),
                    partition_indexes,
                    ..Default::default()
                }]);
                connection.send(
                    &OffsetFetchRequest {
                        group_id,
                        topics,
                        ..Default::default()
                    },
                    OFFSET_FETCH_CAP,
                )
            }
            State::Stable if now_ns >= self.heartbeat_ns => connection.send(
                &HeartbeatRequest {
                    group_id,
                    member_id,
                    generation_id,
                    group_instance_id: None,
                },
                NEWEST,
            ),
            State::Stable | State::Revoking => {
                let partitions = self.assigned.iter().map(|index| OffsetCommitPartition {
                    partition_index: *index as i32,
                    committed_offset: positions[*index],
                    ..Default::default()
                });
                let request = OffsetCommitRequest {
                    group_id,
                    member_id,
                    generation_id_or_member_epoch: generation_id,
                    topics: vec![OffsetCommitTopic {
                        name: topic.into(),
                        partitions: partitions.collect(),
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                connection.send(&request, OFFSET_COMMIT_CAP)
            }
        }
    }

    pub(super) fn handle_response(
        &mut self,
        now_ns: u64,
        response: Response<'_>,
        positions: &mut [i64],
    ) -> Result<()> {
        self.coordinator.handle_response(response)?;
        let Err(error) = self.advance(now_ns, response, positions) else {
            return Ok(());
        };
        self.state = match error.code() {
            Some(ErrorCode::REBALANCE_IN_PROGRESS) if self.state == State::Stable => {
                State::Revoking
            }
            Some(
                ErrorCode::REBALANCE_IN_PROGRESS
                | ErrorCode::ILLEGAL_GENERATION
                | ErrorCode::MEMBER_ID_REQUIRED,
            ) => State::Joining,
            Some(ErrorCode::UNKNOWN_MEMBER_ID) => {
                self.member_id.clear();
                State::Joining
            }
            _ => return Err(error),
        };
        Ok(())
    }

    fn advance(
        &mut self,
        now_ns: u64,
        response: Response<'_>,
        positions: &mut [i64],
    ) -> Result<()> {
        let check =
            |code, verb: &str| check(code, None, || format!("{verb} group {}", self.group_id));
        match response.api {
            ApiKey::JOIN_GROUP => {
                let body: JoinGroupResponse = response.body()?;
                if !body.member_id.is_empty() {
                    self.member_id = body.member_id.into_owned();
                }
                check(body.error_code, "join")?;
                self.generation = body.generation_id;
                self.state = State::Syncing(
                    body.members
                        .iter()
                        .map(|member| member.member_id.to_string())
                        .collect(),
                );
            }
            ApiKey::SYNC_GROUP => {
                let body: SyncGroupResponse = response.body()?;
                check(body.error_code, "sync")?;
                let topics = ConsumerProtocolAssignment::from_bytes(&body.assignment)?
                    .0
                    .assigned_partitions;
                let partitions = topics
                    .into_iter()
                    .flat_map(|topic| topic.partitions)
                    .map(|index| index as usize);
                self.assigned = partitions
                    .filter(|index| *index < positions.len())
                    .collect();
                self.state = State::FetchingOffsets;
            }
            ApiKey::OFFSET_FETCH => {
                let body: OffsetFetchResponse = response.body()?;
                check(body.error_code, "fetch the offsets of")?;
                for partition in body.topics.iter().flat_map(|topic| &topic.partitions) {
                    check(partition.error_code, "fetch the offsets of")?;
                    if let Some(position) = positions.get_mut(partition.partition_index as usize) {
                        *position = partition.committed_offset.max(*position);
                    }
                }
                self.commit_ns = now_ns + self.commit_interval_ns;
                self.state = State::Stable;
            }
            ApiKey::HEARTBEAT => {
                check(
                    response.body::<HeartbeatResponse>()?.error_code,
                    "send a heartbeat to",
                )?;
                self.heartbeat_ns = now_ns + HEARTBEAT_NS;
            }
            ApiKey::OFFSET_COMMIT => {
                let body: OffsetCommitResponse = response.body()?;
                for partition in body.topics.iter().flat_map(|topic| &topic.partitions) {
                    check(partition.error_code, "commit the offsets of")?;
                }
                self.commit_ns = now_ns + self.commit_interval_ns;
                if self.state == State::Revoking {
                    self.state = State::Joining;
                }
            }
            ApiKey::LEAVE_GROUP => {
                check(response.body::<LeaveGroupResponse>()?.error_code, "leave")?;
                self.state = State::Left;
            }
            _ => {}
        }
        Ok(())
    }
}

fn assign<'a>(
    members: &'a [String],
    topic: &str,
    partitions: usize,
) -> Result<Vec<SyncGroupAssignment<'a>>> {
    let assignments = members.iter().enumerate().map(|(rank, member)| {
        let partitions = (rank as i32..partitions as i32)
            .step_by(members.len())
            .collect();
        let assignment = ConsumerProtocolAssignment {
            assigned_partitions: vec![ConsumerProtocolTopic {
                topic: topic.into(),
                partitions,
            }],
            user_data: None,
        };
        Ok(SyncGroupAssignment {
            member_id: member.into(),
            assignment: assignment.to_bytes(0)?.to_vec().into(),
        })
    });
    assignments.collect()
}
