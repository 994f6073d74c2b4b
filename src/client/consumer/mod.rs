//! A consumer of one topic, without I/O.
//!
//! It keeps one fetch in flight per leader, in a fetch session (KIP-227): after the first request it lists only
//! the partitions whose position changed. A session restarts when its partitions or their leader epochs change.

mod group;
mod records;
#[cfg(test)]
mod tests;

use crate::admin_client::{At, Visibility, list_offsets_request};
use crate::error::check;
use crate::routing::{RETRY_BACKOFF_NS, Route};
use crate::{
    Connection, Error, Metadata, NEVER, NEWEST, Peer, Response, Result, Retries, Transport,
};
use group::Membership;
use millstream_formats::batch::Record;
use millstream_formats::wire::{
    ApiKey, ErrorCode, FetchPartition, FetchRequest, FetchResponse, FetchTopic,
    ListOffsetsResponse, Records,
};
use std::collections::BTreeMap;

/// A consumer's settings, with the meanings of Kafka's properties.
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    /// `isolation.level=read_committed`.
    pub read_committed: bool,
    /// `fetch.max.wait.ms`.
    pub max_wait_ms: i32,
    /// `fetch.min.bytes`.
    pub min_bytes: i32,
    /// `fetch.max.bytes`.
    pub max_bytes: i32,
    /// `max.partition.fetch.bytes`.
    pub partition_max_bytes: i32,
    /// `auto.commit.interval.ms` of a group member, in nanoseconds.
    pub commit_interval_ns: u64,
    /// Whether to ask for fetch sessions.
    pub uses_sessions: bool,
}

/// How a consumer gets its partitions.
pub enum Subscription {
    /// It reads these.
    Assigned(Vec<usize>),
    /// It joins the group with this id.
    Group(String),
}

/// Receives what a consumer reads.
pub trait Listener {
    /// The next record of a partition.
    fn record(&mut self, partition: usize, record: &Record<'_>);

    /// A fetch that was sent at this time returned records.
    fn fetched(&mut self, sent_ns: u64);

    /// The broker deleted this many offsets before they were read.
    fn skipped(&mut self, offsets: u64);
}

#[derive(Default)]
struct Session {
    /// Leader epochs by partition.
    partitions: BTreeMap<usize, i32>,
    id: i32,
    /// 0 if the next request must list all partitions.
    epoch: i32,
    /// Partitions whose position the broker does not know yet.
    advanced: Vec<usize>,
    out_of_range: Vec<usize>,
    sent_ns: Option<u64>,
    /// The request in flight is for other partitions, so its response is discarded.
    is_stale: bool,
    has_fetched: bool,
    is_caught_up: bool,
    retry_ns: u64,
}

/// The consumer. Call [`Consumer::poll`] after every other call that changes it, and at the deadline it returns.
pub struct Consumer {
    config: ConsumerConfig,
    route: Route,
    group: Option<Membership>,
    /// `None` during a rebalance.
    assigned: Option<Vec<usize>>,
    /// The next offset of every partition of the topic.
    positions: Vec<i64>,
    sessions: BTreeMap<i32, Session>,
    is_paused: bool,
    retries: Retries,
}

impl Consumer {
    /// A consumer that starts at `positions`, which has an offset for every partition of the topic. A group
    /// member starts at the committed offset if that is higher.
    pub fn new(
        config: ConsumerConfig,
        topic: &str,
        subscription: Subscription,
        positions: Vec<i64>,
        metadata: &Metadata,
    ) -> Result<Consumer> {
        let route = Route::new(topic, metadata)?;
        if positions.len() != route.partitions.len() {
            return Err(Error::Protocol(format!(
                "the partition count of topic {topic} has changed"
            )));
        }
        let (assigned, group) = match subscription {
            Subscription::Assigned(partitions) => (Some(partitions), None),
            Subscription::Group(id) => (None, Some(Membership::new(id, config.commit_interval_ns))),
        };
        let mut consumer = Consumer {
            config,
            route,
            group,
            assigned,
            positions,
            sessions: BTreeMap::new(),
            is_paused: false,
            retries: Retries::default(),
        };
        consumer.update_sessions();
        Ok(consumer)
    }

    /// Whether it has its assignment and, unless it is paused, has fetched from every leader.
    pub fn is_ready(&self) -> bool {
        let is_ready = |session: &Session| session.has_fetched || session.partitions.is_empty();
        self.assigned.is_some() && (self.is_paused || self.sessions.values().all(is_ready))
    }

    /// Whether it has read its partitions up to `offsets`, which has one for every partition of the topic.
    pub fn has_reached(&self, offsets: &[i64]) -> bool {
        self.assigned.as_ref().is_some_and(|assigned| {
            assigned
                .iter()
                .all(|index| self.positions[*index] >= offsets[*index])
        })
    }

    /// Whether the last response of every leader reached the end of the partitions that it listed.
    pub fn is_caught_up(&self) -> bool {
        self.assigned.is_some()
            && self
                .sessions
                .values()
                .all(|session| session.is_caught_up || session.partitions.is_empty())
    }

    /// Stops or resumes fetching. A fetch in flight still delivers its records.
    pub fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
        self.sessions
            .values_mut()
            .for_each(|session| session.is_caught_up = false);
    }

    /// Stops fetching and leaves the group.
    pub fn close(&mut self) {
        self.is_paused = true;
        if let Some(group) = &mut self.group {
            group.is_leaving = true;
        }
    }

    /// Whether it has a group that it has not left.
    pub fn is_member(&self) -> bool {
        self.group.as_ref().is_some_and(|group| !group.has_left())
    }

    /// The requests that release its fetch sessions, by node. They can be sent on any connection.
    pub fn session_close_requests(&self) -> impl Iterator<Item = (i32, FetchRequest<'static>)> {
        let open = self.sessions.iter().filter(|(_, session)| session.id != 0);
        open.map(|(node, session)| {
            (
                *node,
                FetchRequest {
                    session_id: session.id,
                    session_epoch: -1,
                    ..Default::default()
                },
            )
        })
    }

    /// Sends the requests that are due, and returns the next deadline.
    pub fn poll(&mut self, now_ns: u64, transport: &mut dyn Transport) -> Result<u64> {
        let mut deadline = match &mut self.group {
            Some(group) => group.poll(now_ns, &self.route, &self.positions, transport)?,
            None => NEVER,
        };
        for (node, session) in &mut self.sessions {
            if session.sent_ns.is_some() || session.partitions.is_empty() {
                continue;
            }
            if now_ns < session.retry_ns {
                deadline = deadline.min(session.retry_ns);
            } else if let Some(connection) = transport.connection(Peer::Leader(*node))
                && !self.is_paused
            {
                session.send(&self.config, &self.route, &self.positions, connection)?;
                session.sent_ns = Some(now_ns);
                session.is_stale = false;
            }
        }
        Ok(deadline)
    }

    /// Handles a response. An error is fatal for the consumer.
    pub fn handle_response(
        &mut self,
        now_ns: u64,
        peer: Peer,
        response: Response<'_>,
        listener: &mut impl Listener,
    ) -> Result<()> {
        let Peer::Leader(node) = peer else {
            return self.handle_group_response(now_ns, response);
        };
        let session = self.sessions.entry(node).or_default();
        let Some(sent_ns) = session.sent_ns.take().filter(|_| !session.is_stale) else {
            return Ok(());
        };
        let (topic, positions) = (&self.route.topic, &mut self.positions);
        let result = if response.api == ApiKey::LIST_OFFSETS {
            session.handle_log_starts(topic, response.body()?, positions, listener)
        } else {
            let result = session.handle_fetch(&self.config, topic, response, positions, listener);
            if !session.advanced.is_empty() {
                listener.fetched(sent_ns);
            }
            result
        };
        result.or_else(|error| {
            session.retry_ns = now_ns + RETRY_BACKOFF_NS;
            self.retries.absorb(error)
        })
    }

    /// Schedules the request of a lost connection for a retry, unless the error is fatal.
    pub fn handle_disconnect(&mut self, peer: Peer, error: Error) -> Result<()> {
        match (peer, &mut self.group) {
            (Peer::Leader(node), _) => {
                let session = self.sessions.entry(node).or_default();
                session.sent_ns = None;
                session.epoch = 0;
            }
            (Peer::Coordinator(node), Some(group)) => group.coordinator.handle_disconnect(node),
            (Peer::Coordinator(_), None) => {}
        }
        self.retries.absorb(error)
    }

    /// Updates the leaders.
    pub fn handle_metadata(&mut self, metadata: &Metadata) {
        self.route.update(metadata);
        self.update_sessions();
    }

    /// Takes the retriable errors since the last call.
    pub fn take_retries(&mut self) -> Retries {
        std::mem::take(&mut self.retries)
    }

    fn handle_group_response(&mut self, now_ns: u64, response: Response<'_>) -> Result<()> {
        let Some(group) = &mut self.group else {
            return Ok(());
        };
        if let Err(error) = group.handle_response(now_ns, response, &mut self.positions) {
            group
                .coordinator
                .handle_error(now_ns, error, &mut self.retries)?;
        }
        if group.assignment() != self.assigned.as_deref() {
            self.assigned = group.assignment().map(<[usize]>::to_vec);
            self.update_sessions();
        }
        Ok(())
    }

    fn update_sessions(&mut self) {
        let mut by_leader: BTreeMap<i32, BTreeMap<usize, i32>> = self
            .sessions
            .keys()
            .map(|node| (*node, BTreeMap::new()))
            .collect();
        for index in self.assigned.iter().flatten() {
            let partition = self.route.partitions[*index];
            if let Some(leader) = partition.leader {
                by_leader
                    .entry(leader)
                    .or_default()
                    .insert(*index, partition.leader_epoch);
            } else {
                self.retries.needs_metadata = true;
            }
        }
        for (node, partitions) in by_leader {
            let session = self.sessions.entry(node).or_default();
            if session.partitions != partitions {
                *session = Session {
                    partitions,
                    id: session.id,
                    sent_ns: session.sent_ns,
                    is_stale: true,
                    ..Session::default()
                };
            }
        }
    }
}

impl Session {
    fn send(
        &mut self,
        config: &ConsumerConfig,
        route: &Route,
        positions: &[i64],
        connection: &mut Connection,
    ) -> Result<()> {
        if !self.out_of_range.is_empty() {
            let start = |index: &usize| (route.topic.as_str(), *index as i32, At::Earliest);
            let wanted: Vec<_> = self.out_of_range.iter().map(start).collect();
            let request = list_offsets_request(&wanted, Visibility::HighWatermark, 0);
            return connection.send(&request, NEWEST);
        }
        if self.epoch == 0 {
            // Start after the partition that was served last, so that `max_bytes` starves none.
            let first = self.advanced.last().map_or(0, |last| last + 1);
            let rotated = self
                .partitions
                .range(first..)
                .chain(self.partitions.range(..first));
            self.advanced = rotated.map(|(index, _)| *index).collect();
        }
        let partitions = self.advanced.drain(..).map(|index| FetchPartition {
            partition: index as i32,
            current_leader_epoch: route.partitions[index].leader_epoch,
            fetch_offset: positions[index],
            partition_max_bytes: config.partition_max_bytes,
            ..Default::default()
        });
        let topic = FetchTopic {
            topic: route.topic.as_str().into(),
            topic_id: route.topic_id,
            partitions: partitions.collect(),
        };
        let request = FetchRequest {
            max_wait_ms: if self.has_fetched {
                config.max_wait_ms
            } else {
                0
            },
            min_bytes: config.min_bytes,
            max_bytes: config.max_bytes,
            isolation_level: config.read_committed.into(),
            session_id: self.id,
            session_epoch: if config.uses_sessions { self.epoch } else { -1 },
            topics: (!topic.partitions.is_empty())
                .then_some(topic)
                .into_iter()
                .collect(),
            ..Default::default()
        };
        connection.send(&request, route.version_cap())
    }

    /// Delivers the records of all partitions before it returns a retriable error of one.
    fn handle_fetch(
        &mut self,
        config: &ConsumerConfig,
        topic: &str,
        response: Response<'_>,
        positions: &mut [i64],
        listener: &mut impl Listener,
    ) -> Result<()> {
        let body: FetchResponse = response.body()?;
        let continues = body.error_code.is_none() && body.session_id != 0;
        self.epoch = if continues {
            self.epoch.checked_add(1).unwrap_or(1)
        } else {
            0
        };
        check(body.error_code, None, || format!("fetch from {topic}"))?;
        self.id = body.session_id;
        let mut result = Ok(());
        self.is_caught_up = true;
        for partition in body
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
        {
            let index = partition.partition_index as usize;
            if !self.partitions.contains_key(&index) {
                return Err(Error::Protocol(format!(
                    "a Fetch response has {topic}-{}, which was not requested",
                    partition.partition_index
                )));
            }
            match (partition.error_code, partition.records) {
                (ErrorCode::NONE, Records::Range { start, length }) if length > 0 => {
                    let aborted = partition
                        .aborted_transactions
                        .filter(|_| config.read_committed)
                        .unwrap_or_default();
                    let (bytes, position) = (
                        &response.frame[start..start + length],
                        &mut positions[index],
                    );
                    records::deliver(index, bytes, aborted, position, listener).map_err(
                        |reason| {
                            Error::Protocol(format!(
                                "corrupt batch in {topic}-{index} at offset {position}: {reason}"
                            ))
                        },
                    )?;
                    self.advanced.push(index);
                }
                (ErrorCode::NONE, _) => {}
                (ErrorCode::OFFSET_OUT_OF_RANGE, _) => self.out_of_range.push(index),
                (code, _) => match Error::broker(format!("fetch from {topic}-{index}"), code, None)
                {
                    error if error.is_retriable() => result = Err(error),
                    error => return Err(error),
                },
            }
            let end = if config.read_committed {
                partition.last_stable_offset
            } else {
                partition.high_watermark
            };
            self.is_caught_up &= partition.error_code.is_none() && positions[index] >= end;
        }
        self.has_fetched |= result.is_ok();
        result
    }

    /// Skips the records that retention has deleted. A position beyond the end of the log is fatal.
    fn handle_log_starts(
        &mut self,
        topic: &str,
        response: ListOffsetsResponse<'_>,
        positions: &mut [i64],
        listener: &mut impl Listener,
    ) -> Result<()> {
        let requested = std::mem::take(&mut self.out_of_range);
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let index = partition.partition_index as usize;
            if !requested.contains(&index) {
                continue;
            }
            let position = positions[index];
            let operation = || format!("fetch from {topic}-{index} at offset {position}");
            check(partition.error_code, None, operation)?;
            if partition.offset <= position {
                return check(
                    ErrorCode::OFFSET_OUT_OF_RANGE,
                    Some("the log was truncated below records that had been read"),
                    operation,
                );
            }
            listener.skipped(partition.offset.abs_diff(position));
            positions[index] = partition.offset;
            self.advanced.push(index);
        }
        Ok(())
    }
}
