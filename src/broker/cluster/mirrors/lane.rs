//! One connection to a broker of a source. It has one request in flight: a step of the comparison of its new partitions
//! with the source's logs, or else a fetch for the others.

use super::source::Source;
use super::{Context, Query};
use crate::cluster::Question;
use crate::cluster::peers::{PeerId, Peers};
use crate::config::Address;
use crate::io::Pieces;
use crate::mirror::{PartitionCopy, Route, Stage};
use crate::replica::{FetchPlan, Fetcher, FetcherConfig, Position};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId, TopicId};
use crate::wire::{
    Body, DecodeError, ErrorCode, FetchForgotten, FetchPartition, FetchRequest, FetchTopic,
    FetchTopicResponse, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition, OffsetForLeaderTopic, decode_response,
};
use millstream_auth::ClientSecurity;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The versions in which a source is asked. Fetch has topic ids from 13 on.
const FETCH: (i16, i16) = (4, 17);
const FETCH_BY_NAME: (i16, i16) = (4, 12);
const LIST_OFFSETS: (i16, i16) = (1, 7);
const EPOCH_ENDS: (i16, i16) = (2, 4);
/// The timestamp by which ListOffsets asks for the log start.
const EARLIEST: i64 = -2;

/// A full response has to cross a slow link within this time.
const TIMEOUT_US: u64 = 60_000_000;
/// Large responses keep a link with a long round trip busy. An idle source confirms the copy once per wait.
const FETCHER: FetcherConfig = FetcherConfig {
    backoff_ms: 100,
    wait_ms_max: 250,
    bytes_min: 1,
    bytes_max: 16 << 20,
    partition_bytes_max: 8 << 20,
};
/// The shortest time from one fetch to the next. Near a busy source, each would otherwise bring only a few records.
const FETCH_INTERVAL_US: u64 = 4_000;
/// A response of this size was worth its cost, and the next fetch follows at once.
const LARGE_RESPONSE_BYTES: u64 = 512 << 10;
/// The least that a throttled mirror asks for.
const THROTTLED_BYTES_MIN: u64 = 16 << 10;
/// A source fetches nothing while so many of its bytes wait for the disk.
const UNWRITTEN_BYTES_MAX: u64 = 64 << 20;
/// How often partitions that wait for their logs are looked at.
const SETTLE_US: u64 = 5_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct LaneKey {
    pub(super) leader: NodeId,
    pub(super) number: u32,
    /// Its topics have no ids at the source.
    pub(super) is_by_name: bool,
}

pub(super) struct Lane {
    pub(super) peer: PeerId,
    pub(super) fetcher: Fetcher,
    members: SortedSet<PartitionId>,
    /// The name and the source's id of each topic that the session has had, and the way back.
    topics: SortedMap<TopicId, (Arc<str>, TopicId)>,
    by_name: SortedMap<Arc<str>, TopicId>,
    by_source_id: SortedMap<TopicId, TopicId>,
    /// The partitions whose log start, and then whose last epoch, is to be asked for.
    starts: Vec<(PartitionId, u64)>,
    epochs: Vec<(PartitionId, u64, LeaderEpoch)>,
    /// The number of fetches that were sent.
    pub(super) fetches: u64,
    /// The size limit of the last one.
    pub(super) bytes_max: u64,
    /// When the connection was begun, or the request in flight was sent.
    pub(super) waits_since_us: Option<u64>,
    /// When the next fetch may be sent.
    fetch_us: u64,
    /// When the last fetch was sent that the source has answered in full.
    pub(super) confirmed_us: Option<u64>,
}

impl Lane {
    pub(super) fn open(
        address: Address,
        security: &ClientSecurity,
        context: &mut Context<'_, '_>,
    ) -> Lane {
        Lane {
            peer: context
                .peers
                .add_foreign(address, security, TIMEOUT_US, context.io),
            fetcher: Fetcher::new(FETCHER),
            members: SortedSet::new(),
            topics: SortedMap::new(),
            by_name: SortedMap::new(),
            by_source_id: SortedMap::new(),
            starts: Vec::new(),
            epochs: Vec::new(),
            fetches: 0,
            bytes_max: 0,
            waits_since_us: Some(context.now.monotonic_us),
            fetch_us: 0,
            confirmed_us: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn is_unused(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn members(&self) -> Vec<PartitionId> {
        self.members.iter().copied().collect()
    }

    pub(super) fn waits_since_us(&self) -> Option<u64> {
        self.waits_since_us
    }

    pub(super) fn confirmed_us(&self) -> Option<u64> {
        self.confirmed_us
    }

    pub(super) fn add(&mut self, id: PartitionId, attempt: u64) {
        self.members.insert(id);
        self.starts.push((id, attempt));
    }

    /// Returns [`Lane::confirmed_us`].
    pub(super) fn remove(&mut self, id: PartitionId) -> Option<u64> {
        self.members.remove(&id);
        self.fetcher.unfollow(id);
        self.confirmed_us
    }

    /// Takes note of the response to a fetch.
    pub(super) fn pace(&mut self, sent_us: u64, bytes: u64) {
        if bytes < LARGE_RESPONSE_BYTES {
            self.fetch_us = sent_us + FETCH_INTERVAL_US;
        }
    }

    /// The id here of a topic in a response.
    pub(super) fn topic_of(&self, topic: &FetchTopicResponse<'_>) -> Option<TopicId> {
        match topic.topic_id.is_zero() {
            true => self.by_name.get(&*topic.topic).copied(),
            false => self.by_source_id.get(&topic.topic_id).copied(),
        }
    }

    /// Has the session name a topic. No fetch may be in flight.
    fn introduce(&mut self, now: Now, id: TopicId, name: &Arc<str>, source_id: TopicId) {
        self.topics.insert(id, (name.clone(), source_id));
        self.by_source_id.insert(source_id, id);
        // The copy was deleted and created again. A request that forgets the old one would forget the new one too.
        if self
            .by_name
            .insert(name.clone(), id)
            .is_some_and(|before| before != id)
        {
            self.fetcher.failed(now);
        }
    }

    /// Fetches a partition from the next request on.
    pub(super) fn follow(&mut self, id: PartitionId, route: Route, copy: &mut PartitionCopy) {
        // The fetcher only keeps the session. The copy's own epochs and marks are not the source's concern.
        let position = Position {
            end: copy.fetch_offset(),
            last_epoch: LeaderEpoch::UNKNOWN,
            log_start: Offset::UNKNOWN,
            high_watermark: Offset::UNKNOWN,
        };
        self.fetcher.follow(id, route.epoch, position);
        copy.enter(Stage::Copying(route), None);
        copy.first_fetch = self.fetches + 1;
    }

    fn fetch_request(&self, plan: &FetchPlan, bytes_max: i32) -> FetchRequest<'_> {
        let topics = plan
            .partitions
            .chunk_by(|a, b| a.id.topic == b.id.topic)
            .map(|of_topic| {
                let (name, topic_id) = &self.topics[&of_topic[0].id.topic];
                let partitions = of_topic.iter().map(|asked| FetchPartition {
                    partition: asked.id.index.0,
                    current_leader_epoch: asked.leader_epoch.0,
                    fetch_offset: asked.offset.0,
                    partition_max_bytes: asked.bytes_max,
                    ..Default::default()
                });
                FetchTopic {
                    topic: (&**name).into(),
                    topic_id: *topic_id,
                    partitions: partitions.collect(),
                }
            });
        let forgotten = plan
            .forgotten
            .chunk_by(|a, b| a.topic == b.topic)
            .map(|of_topic| {
                let (name, topic_id) = &self.topics[&of_topic[0].topic];
                FetchForgotten {
                    topic: (&**name).into(),
                    topic_id: *topic_id,
                    partitions: of_topic.iter().map(|id| id.index.0).collect(),
                }
            });
        FetchRequest {
            max_wait_ms: plan.wait_ms_max,
            min_bytes: plan.bytes_min,
            max_bytes: bytes_max,
            session_id: plan.session_id,
            session_epoch: plan.session_epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            ..Default::default()
        }
    }
}

/// The newest of these versions that a connected peer serves.
pub(super) fn version_of<'a, B: Body<'a>>(
    peers: &Peers,
    peer: PeerId,
    (first, last): (i16, i16),
) -> Result<i16, String> {
    let served = peers
        .versions(peer)
        .and_then(|versions| versions.get(B::KEY));
    let common = served.map(|(oldest, newest)| (oldest.max(first), newest.min(last)));
    match common {
        Some((oldest, newest)) if oldest <= newest => Ok(newest),
        _ => Err(format!(
            "it serves {} in none of the versions {first} to {last}",
            B::KEY.name()
        )),
    }
}

impl Source {
    /// Has each idle lane send its next request. Returns when one has something to do without news.
    pub(super) fn drive_lanes(&mut self, context: &mut Context<'_, '_>) -> Option<u64> {
        let now_us = context.now.monotonic_us;
        let (unwritten_bytes, is_any_held) = self.settle(context);
        let throttled_us = self
            .definition
            .bytes_per_second
            .map(|_| self.throttle.load(Ordering::Relaxed));
        let fetch_us = match unwritten_bytes > UNWRITTEN_BYTES_MAX {
            true => now_us + SETTLE_US,
            false => throttled_us.unwrap_or(0),
        };
        let mut due_us = is_any_held.then_some(now_us + SETTLE_US);
        let is_idle = |peer| context.peers.is_connected(peer) && !context.peers.is_asked(peer);
        let idle = self.lanes.iter().filter(|(_, lane)| is_idle(lane.peer));
        let idle = idle.map(|(key, lane)| (*key, lane.peer, lane.fetch_us.max(fetch_us)));
        for (key, peer, fetch_us) in Vec::from_iter(idle) {
            match self.ask_next(key, fetch_us <= now_us, context) {
                Err(why) => self.disconnect(peer, &why, context),
                Ok(()) => {
                    let lane = self.lanes.get_mut(&key).expect("it was idle");
                    lane.waits_since_us = context.peers.is_asked(peer).then_some(now_us);
                    let next_us = lane
                        .fetcher
                        .poll_timeout()
                        .filter(|_| lane.waits_since_us.is_none());
                    due_us = due_us
                        .into_iter()
                        .chain(next_us.map(|at_us| at_us.max(fetch_us)))
                        .min();
                }
            }
        }
        due_us
    }

    fn ask_next(
        &mut self,
        key: LaneKey,
        may_fetch: bool,
        context: &mut Context<'_, '_>,
    ) -> Result<(), String> {
        let lane = self.lanes.get_mut(&key).expect("it is idle");
        let (peer, entries) = (lane.peer, &self.entries);
        // The name and the source's leader epoch of a partition that still waits for this comparison.
        let subject = |id: &PartitionId, attempt: u64| {
            let entry = entries.get(id).filter(|it| it.copy.attempt == attempt)?;
            Some((&*entry.topic, entry.copy.stage.route()?.epoch.0))
        };
        lane.starts
            .retain(|(id, attempt)| subject(id, *attempt).is_some());
        lane.epochs
            .retain(|(id, attempt, _)| subject(id, *attempt).is_some());
        if !lane.epochs.is_empty() {
            let version =
                version_of::<OffsetForLeaderEpochRequest<'_>>(context.peers, peer, EPOCH_ENDS)?;
            let mut asked = std::mem::take(&mut lane.epochs);
            asked.sort_unstable();
            let topics = asked
                .chunk_by(|a, b| a.0.topic == b.0.topic)
                .map(|of_topic| {
                    let partitions = of_topic.iter().filter_map(|(id, attempt, epoch)| {
                        Some(OffsetForLeaderPartition {
                            partition: id.index.0,
                            current_leader_epoch: subject(id, *attempt)?.1,
                            leader_epoch: epoch.0,
                        })
                    });
                    OffsetForLeaderTopic {
                        topic: (&*entries[&of_topic[0].0].topic).into(),
                        partitions: partitions.collect(),
                    }
                });
            let request = OffsetForLeaderEpochRequest {
                replica_id: -1,
                topics: topics.collect(),
            };
            let frame = context.peers.frame(peer, version, &request);
            context.peers.send(
                peer,
                frame,
                Question::Mirror(Query::EpochEnds(version, asked)),
                context.io,
            );
        } else if !lane.starts.is_empty() {
            let version = version_of::<ListOffsetsRequest<'_>>(context.peers, peer, LIST_OFFSETS)?;
            let mut asked = std::mem::take(&mut lane.starts);
            asked.sort_unstable();
            let topics = asked
                .chunk_by(|a, b| a.0.topic == b.0.topic)
                .map(|of_topic| {
                    let partitions = of_topic.iter().filter_map(|(id, attempt)| {
                        Some(ListOffsetsPartition {
                            partition_index: id.index.0,
                            current_leader_epoch: subject(id, *attempt)?.1,
                            timestamp: EARLIEST,
                            ..Default::default()
                        })
                    });
                    ListOffsetsTopic {
                        name: (&*entries[&of_topic[0].0].topic).into(),
                        partitions: partitions.collect(),
                    }
                });
            let request = ListOffsetsRequest {
                replica_id: -1,
                topics: topics.collect(),
                ..Default::default()
            };
            let frame = context.peers.frame(peer, version, &request);
            context.peers.send(
                peer,
                frame,
                Question::Mirror(Query::LogStarts(version, asked)),
                context.io,
            );
        } else if may_fetch {
            let versions = if key.is_by_name { FETCH_BY_NAME } else { FETCH };
            let version = version_of::<FetchRequest<'_>>(context.peers, peer, versions)?;
            let Some(plan) = lane.fetcher.next_request(context.now) else {
                return Ok(());
            };
            let allowed = self
                .definition
                .bytes_per_second
                .map(|rate| (rate / 4).max(THROTTLED_BYTES_MIN));
            let bytes_max = plan.bytes_max.min(
                allowed
                    .and_then(|it| it.try_into().ok())
                    .unwrap_or(i32::MAX),
            );
            lane.fetches += 1;
            lane.bytes_max = bytes_max.unsigned_abs().into();
            let request = lane.fetch_request(&plan, bytes_max);
            context.peers.ask(
                peer,
                version,
                &request,
                Question::Mirror(Query::Records(version)),
                context.io,
            );
        }
        Ok(())
    }

    /// The name and the route of a partition that waits for the response to this comparison.
    pub(super) fn comparing(&self, id: PartitionId, attempt: u64) -> Option<(Arc<str>, Route)> {
        let entry = self
            .entries
            .get(&id)
            .filter(|it| it.copy.attempt == attempt)?;
        match entry.copy.stage {
            Stage::Comparing(route) => Some((entry.topic.clone(), route)),
            _ => None,
        }
    }

    pub(super) fn on_log_starts(
        &mut self,
        key: LaneKey,
        version: i16,
        asked: &[(PartitionId, u64)],
        frame: &Pieces,
        context: &mut Context<'_, '_>,
    ) -> Result<(), DecodeError> {
        let now = context.now;
        let (_, response) = decode_response::<ListOffsetsResponse<'_>>(frame.chunks(), version)?;
        let results = response.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|it| {
                (
                    (&*topic.name, it.partition_index),
                    (it.error_code, Offset(it.offset)),
                )
            })
        });
        let results: SortedMap<_, _> = results.collect();
        for &(id, attempt) in asked {
            let Some((topic, route)) = self.comparing(id, attempt) else {
                continue;
            };
            let start = match results.get(&(&*topic, id.index.0)) {
                Some((ErrorCode::NONE, start)) if start.0 >= 0 => *start,
                Some((error, _)) if !error.is_none() => {
                    self.retry_after(now, id, *error);
                    continue;
                }
                _ => {
                    self.retry(
                        now,
                        id,
                        "the source does not tell where the partition starts",
                    );
                    continue;
                }
            };
            let log = context.shard.replicas().copy_log(id);
            let Some(log) = log.filter(|log| log.takes_batches && log.written == log.end) else {
                self.retry(now, id, "its log is busy");
                continue;
            };
            let copy = &mut self.entries.get_mut(&id).expect("it is compared").copy;
            if copy.needs_last_record(route, &log) {
                self.read_last_record(id, &log, context);
                continue;
            }
            match copy.begin_comparison(now, route, start, &log) {
                Some(epoch) => (self.lanes.get_mut(&key).expect("it has responded").epochs)
                    .push((id, attempt, epoch)),
                None => self.begin_copying(now, key, id, route),
            }
        }
        Ok(())
    }

    pub(super) fn on_epoch_ends(
        &mut self,
        key: LaneKey,
        version: i16,
        asked: &[(PartitionId, u64, LeaderEpoch)],
        frame: &Pieces,
        context: &mut Context<'_, '_>,
    ) -> Result<(), DecodeError> {
        let now = context.now;
        let (_, response) =
            decode_response::<OffsetForLeaderEpochResponse<'_>>(frame.chunks(), version)?;
        let results = (response.topics.iter()).flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|it| ((&*topic.topic, it.partition), it))
        });
        let results: SortedMap<_, _> = results.collect();
        for &(id, attempt, epoch) in asked {
            let Some((topic, route)) = self.comparing(id, attempt) else {
                continue;
            };
            match results.get(&(&*topic, id.index.0)) {
                Some(found) if found.error_code.is_none() => {
                    let end = (LeaderEpoch(found.leader_epoch), Offset(found.end_offset));
                    let copy = &mut self.entries.get_mut(&id).expect("it is compared").copy;
                    match copy.compare(epoch, end) {
                        Ok(()) => self.begin_copying(now, key, id, route),
                        Err(stop) if copy.confirm_contradiction() => self.stop(id, stop),
                        Err(_) => self.retry(now, id, "it is being compared with the source"),
                    }
                }
                found => {
                    let error =
                        found.map_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, |it| it.error_code);
                    self.retry_after(now, id, error);
                }
            }
        }
        Ok(())
    }

    fn begin_copying(&mut self, now: Now, key: LaneKey, id: PartitionId, route: Route) {
        let (Some(lane), Some(entry)) = (self.lanes.get_mut(&key), self.entries.get_mut(&id))
        else {
            return;
        };
        lane.introduce(now, id.topic, &entry.topic, route.topic_id);
        lane.follow(id, route, &mut entry.copy);
    }
}
