//! The consumer in a classic group whose members all subscribe to the same topic.
//!
//! It fetches the committed offsets of each assignment, and commits its positions at intervals and before it rejoins.

use crate::clock::SECOND_NS;
use crate::coordinator::{Coordinator, Key};
use crate::error::check;
use crate::fetcher::Fetcher;
use crate::membership::{Assignor, ClassicConfig, Membership, Rebalance};
use crate::routing::Route;
use crate::{Connection, Response, Result, Transport};
use millstream_formats::wire::{
    ApiKey, OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
    OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic,
};

const REBALANCE_TIMEOUT_MS: i32 = 10_000;
const CLASSIC: ClassicConfig = ClassicConfig {
    assignors: &[Assignor::RoundRobin],
    heartbeat_interval_ns: SECOND_NS,
};
/// The last versions with topic names and a single group.
const OFFSET_COMMIT_CAP: i16 = 9;
const OFFSET_FETCH_CAP: i16 = 7;

#[derive(Clone, Copy, PartialEq, Debug)]
enum State {
    Joining,
    FetchingOffsets,
    Stable,
    Revoking,
}

pub(super) struct Group {
    pub(super) coordinator: Coordinator,
    pub(super) membership: Membership,
    id: String,
    state: State,
    assigned: Vec<usize>,
    commit_interval_ns: u64,
    commit_ns: u64,
}

impl Group {
    pub(super) fn new(id: String, route: &Route, commit_interval_ns: u64) -> Group {
        let topics = [(route.topic.clone(), route.topic_id)].into();
        Group {
            coordinator: Coordinator::new(Key::Group(id.clone())),
            membership: Membership::classic(&id, topics, REBALANCE_TIMEOUT_MS, CLASSIC),
            id,
            state: State::Joining,
            assigned: Vec::new(),
            commit_interval_ns,
            commit_ns: 0,
        }
    }

    /// The member's partitions, unless a rebalance is in progress.
    pub(super) fn assignment(&self) -> Option<&[usize]> {
        (self.state == State::Stable).then_some(&self.assigned)
    }

    pub(super) fn poll(
        &mut self,
        now_ns: u64,
        route: &Route,
        fetcher: &Fetcher,
        positions: &mut [i64],
        transport: &mut dyn Transport,
    ) -> Result<u64> {
        let (heartbeat_ns, is_leaving) = (self.membership.due_ns(), self.membership.is_leaving());
        let due_ns = heartbeat_ns.min(self.commit_ns);
        if self.state == State::Stable && !is_leaving && now_ns < due_ns {
            return Ok(due_ns);
        }
        if !self.membership.has_left()
            && let Some(connection) = self
                .coordinator
                .acquire(now_ns, &route.brokers, transport)?
        {
            match self.state {
                _ if is_leaving => self.membership.send(connection)??,
                State::Joining => {
                    let counts = [(route.topic.clone(), positions.len() as i32)];
                    self.membership.assign(&counts.into())?;
                    self.membership.send(connection)??;
                }
                State::FetchingOffsets => self.fetch_offsets(&route.topic, connection)?,
                State::Stable if now_ns >= heartbeat_ns => self.membership.send(connection)??,
                State::Stable | State::Revoking => {
                    super::merge(fetcher, positions);
                    self.commit(&route.topic, positions, connection)?;
                }
            }
        }
        Ok(self.coordinator.deadline(now_ns))
    }

    pub(super) fn handle_response(
        &mut self,
        now_ns: u64,
        response: Response<'_>,
        positions: &mut [i64],
    ) -> Result<()> {
        self.coordinator.handle_response(response)?;
        let rebalance = match response.api {
            ApiKey::FIND_COORDINATOR => None,
            ApiKey::OFFSET_FETCH | ApiKey::OFFSET_COMMIT => {
                let error = self.handle_offsets(now_ns, response, positions).err();
                error
                    .map(|error| self.membership.handle_error(error))
                    .transpose()?
            }
            _ => self.membership.handle_response(now_ns, response)?,
        };
        self.state = match rebalance {
            None => self.state,
            Some(Rebalance::Assigned(parts)) => {
                let indexes = parts.iter().map(|(_, index)| *index as usize);
                self.assigned = indexes.filter(|index| *index < positions.len()).collect();
                State::FetchingOffsets
            }
            Some(Rebalance::Revoked) if self.state == State::Stable => State::Revoking,
            Some(Rebalance::Revoked | Rebalance::Lost) => State::Joining,
        };
        Ok(())
    }

    fn fetch_offsets(&self, topic: &str, connection: &mut Connection) -> Result<()> {
        let topic = OffsetFetchTopic {
            name: topic.into(),
            partition_indexes: self.assigned.iter().map(|index| *index as i32).collect(),
            ..Default::default()
        };
        let request = OffsetFetchRequest {
            group_id: self.id.as_str().into(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        connection.send(&request, OFFSET_FETCH_CAP)
    }

    fn commit(&self, topic: &str, positions: &[i64], connection: &mut Connection) -> Result<()> {
        let partitions = self.assigned.iter().map(|index| OffsetCommitPartition {
            partition_index: *index as i32,
            committed_offset: positions[*index],
            ..Default::default()
        });
        let committer = self.membership.committer();
        let request = OffsetCommitRequest {
            group_id: self.id.as_str().into(),
            member_id: committer.member.into(),
            generation_id_or_member_epoch: committer.epoch,
            topics: vec![OffsetCommitTopic {
                name: topic.into(),
                partitions: partitions.collect(),
                ..Default::default()
            }],
            ..Default::default()
        };
        connection.send(&request, OFFSET_COMMIT_CAP)
    }

    fn handle_offsets(
        &mut self,
        now_ns: u64,
        response: Response<'_>,
        positions: &mut [i64],
    ) -> Result<()> {
        let check = |code, verb: &str| {
            check(code, None, || {
                format!("{verb} the offsets of group {}", self.id)
            })
        };
        if response.api == ApiKey::OFFSET_FETCH {
            let body: OffsetFetchResponse = response.body()?;
            check(body.error_code, "fetch")?;
            for partition in body.topics.iter().flat_map(|topic| &topic.partitions) {
                check(partition.error_code, "fetch")?;
                if let Some(position) = positions.get_mut(partition.partition_index as usize) {
                    *position = partition.committed_offset.max(*position);
                }
            }
        } else {
            let body: OffsetCommitResponse = response.body()?;
            for partition in body.topics.iter().flat_map(|topic| &topic.partitions) {
                check(partition.error_code, "commit")?;
            }
        }
        self.commit_ns = now_ns + self.commit_interval_ns;
        self.state = match self.state {
            State::Revoking => State::Joining,
            _ => State::Stable,
        };
        Ok(())
    }
}
