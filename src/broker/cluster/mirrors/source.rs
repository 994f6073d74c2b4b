//! One mirror on one shard: its partitions, and their way from the source's metadata to a lane.

use super::lane::{Lane, LaneKey, version_of};
use super::{Context, Query};
use crate::cluster::Question;
use crate::cluster::peers::PeerId;
use crate::config::Address;
use crate::io::{Pieces, Token};
use crate::job::{self, jobs};
use crate::metadata::MirrorRole;
use crate::mirror::{CopyLog, PartitionCopy, Route, Stage, Stop};
use crate::shard::Shard;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{LeaderEpoch, NodeId, Now, PartitionId};
use crate::wire::{
    ApiKey, DecodeError, ErrorCode, Message, MetadataRequest, MetadataResponse, MetadataTopic,
    Reader, decode_response_header,
};
use millstream_auth::ClientSecurity;
use millstream_client::internal::{
    CopyState, MirrorDefinition, MirrorState, MirroredPartition, SecretProperties,
};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// The Metadata versions that can forbid the creation of topics.
const METADATA: (i16, i16) = (4, 12);
const METADATA_TIMEOUT_US: u64 = 5_000_000;
/// About 100,000 partitions with three replicas.
const METADATA_ELEMENTS_MAX: usize = 1_000_000;
/// How often another of the source's brokers is asked for metadata. A leader that is cut off from its controller goes on
/// answering fetches, and does not know that it was replaced.
const REFRESH_US: u64 = 10_000_000;
/// A lane that has waited this long for its broker has the metadata read again: the partitions may have moved away.
pub(super) const SUSPECT_US: u64 = 2_000_000;
/// How long after a failure the stores are loaded again, and how long loaded ones serve new connections.
const SECURITY_US: (u64, u64) = (5_000_000, 300_000_000);
/// The shortest time between two warnings of a source.
const WARNING_US: u64 = 60_000_000;

jobs! {
    /// Reads the key stores and trust stores that a mirror names.
    LoadSecurity(_disk, properties: SecretProperties) in Lookup -> Result<ClientSecurity, String> {
        properties.load()
    }
}

/// A mirrored partition with its topic's name.
pub(super) struct Entry {
    pub(super) topic: Arc<str>,
    pub(super) copy: PartitionCopy,
    /// Its lane, while its stage has a route.
    pub(super) lane: Option<LaneKey>,
    /// The review under way has found it on the shard.
    is_led: bool,
}

pub(super) struct Source {
    name: Arc<str>,
    /// Paused if the metadata does not define it.
    pub(super) definition: MirrorDefinition,
    security: Option<ClientSecurity>,
    /// The token of the job that loads it.
    loading: Option<u64>,
    load_us: u64,
    /// The connection for metadata, while some is wanted.
    seed: Option<PeerId>,
    /// Selects its address, and moves on after a failure.
    seeds_tried: usize,
    metadata_us: Option<u64>,
    brokers: SortedMap<NodeId, Address>,
    pub(super) entries: SortedMap<PartitionId, Entry>,
    pub(super) lanes: SortedMap<LaneKey, Lane>,
    /// The partitions with appends that are not committed, and those that wait for that.
    pub(super) unsettled: SortedSet<PartitionId>,
    /// The partitions whose logs may end with a gap at the source.
    pub(super) suspected_gaps: SortedSet<PartitionId>,
    pub(super) throttle: Arc<AtomicU64>,
    /// Changes that a review has found.
    changes: Vec<(PartitionId, LeaderEpoch, MirrorRole)>,
    attempts: u64,
    warned_us: Option<u64>,
    due_us: Option<u64>,
}

impl Source {
    pub(super) fn new(name: Arc<str>, throttle: Arc<AtomicU64>) -> Source {
        Source {
            name,
            definition: undefined(),
            security: None,
            loading: None,
            load_us: 0,
            seed: None,
            seeds_tried: 0,
            metadata_us: None,
            brokers: SortedMap::new(),
            entries: SortedMap::new(),
            lanes: SortedMap::new(),
            unsettled: SortedSet::new(),
            suspected_gaps: SortedSet::new(),
            throttle,
            changes: Vec::new(),
            attempts: 0,
            warned_us: None,
            due_us: None,
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    pub(super) fn has_peer(&self, peer: PeerId) -> bool {
        self.seed == Some(peer) || self.lanes.values().any(|lane| lane.peer == peer)
    }

    pub(super) fn begin_review(&mut self) {
        self.entries
            .values_mut()
            .for_each(|entry| entry.is_led = false);
    }

    pub(super) fn note_led(
        &mut self,
        id: PartitionId,
        topic: &Arc<str>,
        epoch: LeaderEpoch,
        role: &MirrorRole,
    ) {
        let entry = self.entries.entry(id).or_insert_with(|| Entry {
            topic: topic.clone(),
            copy: PartitionCopy::new(epoch, role.clone()),
            lane: None,
            is_led: true,
        });
        entry.is_led = true;
        if entry.copy.leader_epoch != epoch || entry.copy.role != *role {
            self.changes.push((id, epoch, role.clone()));
        }
    }

    /// Applies what the review has found. Returns whether the shard leads any of its partitions.
    pub(super) fn end_review(
        &mut self,
        definition: Option<MirrorDefinition>,
        context: &mut Context<'_, '_>,
    ) -> bool {
        let (now, definition) = (context.now, definition.unwrap_or_else(undefined));
        let before = std::mem::replace(&mut self.definition, definition);
        let MirrorDefinition {
            source,
            security,
            connections,
            ..
        } = &self.definition;
        let reconnects = (source, security, *connections)
            != (&before.source, &before.security, before.connections);
        if reconnects {
            (self.security, self.loading, self.load_us) = (None, None, 0);
            self.brokers.clear();
        }
        for (id, epoch, role) in std::mem::take(&mut self.changes) {
            self.enter(id, Stage::Idle);
            self.entries
                .get_mut(&id)
                .expect("it is led")
                .copy
                .renew(epoch, role);
        }
        let is_copying = self.definition.state == MirrorState::Copying;
        let mut moves = Vec::new();
        for (id, Entry { copy, is_led, .. }) in &self.entries {
            let is_active =
                *is_led && is_copying && !copy.role.is_sealed && !copy.role.awaits_realignment;
            match copy.stage {
                Stage::Idle if is_active => moves.push((*id, Stage::Unrouted)),
                Stage::Idle | Stage::Stopped(_) => {}
                _ if !is_active => moves.push((*id, Stage::Idle)),
                _ if reconnects => moves.push((*id, Stage::Unrouted)),
                _ => {}
            }
        }
        for (id, stage) in moves {
            self.enter(id, stage);
            if stage == Stage::Unrouted {
                self.want_metadata(now.monotonic_us);
            }
        }
        self.entries.retain(|_, entry| entry.is_led);
        if (reconnects || self.entries.is_empty())
            && let Some(seed) = self.seed.take()
        {
            context.peers.remove(seed, context.io);
        }
        self.close_unused_lanes(context);
        !self.entries.is_empty()
    }

    /// Schedules the next look at the source's metadata.
    pub(super) fn watch_lanes(&mut self, now: Now) {
        let is_suspect = |lane: &Lane| {
            lane.waits_since_us()
                .is_some_and(|us| us + SUSPECT_US <= now.monotonic_us)
        };
        if self.lanes.values().any(is_suspect) {
            self.want_metadata(now.monotonic_us);
        } else if !self.lanes.is_empty() && self.seed.is_none() {
            self.want_metadata(now.monotonic_us + REFRESH_US);
        }
    }

    /// Moves a partition to a stage without a lane.
    pub(super) fn enter(&mut self, id: PartitionId, stage: Stage) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        let lane = entry.lane.take().and_then(|key| self.lanes.get_mut(&key));
        let confirmed_us = lane.and_then(|lane| lane.remove(id));
        entry.copy.enter(stage, confirmed_us);
    }

    /// Has a partition begin again with the source's metadata, after a pause.
    pub(super) fn retry(&mut self, now: Now, id: PartitionId, why: impl Into<String>) {
        self.enter(id, Stage::Unrouted);
        if let Some(entry) = self.entries.get_mut(&id) {
            let pause_us = entry.copy.fail(why.into());
            self.want_metadata(now.monotonic_us + pause_us);
        }
    }

    /// The same after an error code of the source.
    pub(super) fn retry_after(&mut self, now: Now, id: PartitionId, error: ErrorCode) {
        let why = match error {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID => {
                "the source has no such topic or partition".to_owned()
            }
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                "the mirror's user may not read the topic at the source".to_owned()
            }
            _ => format!("the source responds with {}", error.name()),
        };
        self.retry(now, id, why);
    }

    pub(super) fn stop(&mut self, id: PartitionId, stop: Stop) {
        if let Some(entry) = self
            .entries
            .get(&id)
            .filter(|it| it.copy.stage != Stage::Stopped(stop))
        {
            let (name, topic, index) = (&self.name, &entry.topic, id.index);
            error!("mirror {name} has stopped copying {topic}-{index}: {stop} (docs/mirroring.md)");
            self.enter(id, Stage::Stopped(stop));
        }
    }

    fn want_metadata(&mut self, at_us: u64) {
        self.metadata_us = Some(at_us.min(self.metadata_us.unwrap_or(u64::MAX)));
    }

    /// The partitions without a route try again after a pause.
    fn delay_unrouted(&mut self, now: Now, why: &str) {
        let unrouted = self
            .entries
            .values_mut()
            .filter(|it| it.copy.stage == Stage::Unrouted);
        let pause_us = unrouted.map(|entry| entry.copy.fail(why.to_owned())).min();
        self.metadata_us = pause_us.map(|pause_us| now.monotonic_us + pause_us);
        if pause_us.is_some() {
            self.warn(now, why);
        }
    }

    fn warn(&mut self, now: Now, why: &str) {
        if self
            .warned_us
            .is_none_or(|at_us| at_us + WARNING_US <= now.monotonic_us)
        {
            self.warned_us = Some(now.monotonic_us);
            warn!("mirror {} is delayed: {why}", self.name);
        }
    }

    pub(super) fn loads_security(&self, token: u64) -> bool {
        self.loading == Some(token)
    }

    pub(super) fn on_security(&mut self, now: Now, loaded: Result<ClientSecurity, String>) {
        let (retry_us, reload_us) = SECURITY_US;
        self.loading = None;
        self.load_us = now.monotonic_us + if loaded.is_ok() { reload_us } else { retry_us };
        match loaded {
            Ok(security) => self.security = Some(security),
            Err(why) => self.delay_unrouted(
                now,
                &format!("its security settings cannot be loaded: {why}"),
            ),
        }
    }

    /// Sends the requests that are due.
    pub(super) fn drive(&mut self, context: &mut Context<'_, '_>) {
        let lanes_us = self.drive_lanes(context);
        self.close_unused_lanes(context);
        self.due_us = lanes_us
            .into_iter()
            .chain(self.drive_metadata(context))
            .min();
    }

    fn close_unused_lanes(&mut self, context: &mut Context<'_, '_>) {
        self.lanes.retain(|_, lane| {
            if lane.is_unused() {
                context.peers.remove(lane.peer, context.io);
            }
            !lane.is_unused()
        });
    }

    /// Returns when it has something to do without news.
    fn drive_metadata(&mut self, context: &mut Context<'_, '_>) -> Option<u64> {
        let now_us = context.now.monotonic_us;
        let Some(due_us) = self.metadata_us else {
            if let Some(seed) = self.seed.take_if(|seed| !context.peers.is_asked(*seed)) {
                context.peers.remove(seed, context.io);
            }
            return None;
        };
        if due_us > now_us {
            return Some(due_us);
        }
        if self.loading.is_none() && self.load_us <= now_us {
            let (token, properties) = (context.peers.token(), self.definition.security.clone());
            self.loading = Some(token);
            let load = job::operation(LoadSecurity { properties });
            context.io.out.operations.push((Token::Caller(token), load));
        }
        let Some(security) = &self.security else {
            return self.loading.is_none().then_some(self.load_us);
        };
        let Some(seed) = self.seed else {
            let configured = self
                .definition
                .source
                .iter()
                .filter_map(|it| Address::parse(it));
            let addresses = Vec::from_iter(configured.chain(self.brokers.values().cloned()));
            let Some(address) = addresses.get(self.seeds_tried % addresses.len().max(1)) else {
                self.delay_unrouted(context.now, "its source has no valid address");
                return self.metadata_us;
            };
            let peer = (context.peers).add_foreign(
                address.clone(),
                security,
                METADATA_TIMEOUT_US,
                context.io,
            );
            self.seed = Some(peer);
            return None;
        };
        if context.peers.is_connected(seed) && !context.peers.is_asked(seed) {
            match version_of::<MetadataRequest<'_>>(context.peers, seed, METADATA) {
                Ok(version) => self.ask_metadata(seed, version, context),
                Err(why) => self.disconnect(seed, &why, context),
            }
            return self.metadata_us;
        }
        None
    }

    fn ask_metadata(&mut self, seed: PeerId, version: i16, context: &mut Context<'_, '_>) {
        let mut names = Vec::from_iter(self.entries.values().map(|entry| &*entry.topic));
        names.dedup();
        let topics = names.into_iter().map(|name| MetadataTopic {
            name: Some(name.into()),
            ..Default::default()
        });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let question = Question::Mirror(Query::Metadata(version));
        context
            .peers
            .ask(seed, version, &request, question, context.io);
        self.metadata_us = None;
    }

    pub(super) fn on_response(
        &mut self,
        peer: PeerId,
        query: Query,
        frame: &mut Pieces,
        context: &mut Context<'_, '_>,
    ) -> Result<(), DecodeError> {
        let key = self
            .lanes
            .iter()
            .find(|(_, lane)| lane.peer == peer)
            .map(|(key, _)| *key);
        match (query, key) {
            (Query::Metadata(version), _) => {
                let mut reader = Reader::new(frame.chunks());
                decode_response_header(&mut reader, ApiKey::METADATA, version)?;
                reader.limit_elements(METADATA_ELEMENTS_MAX);
                let response = MetadataResponse::decode(&mut reader, version)?;
                self.on_metadata(peer, &response, context);
                Ok(())
            }
            (Query::LogStarts(version, asked), Some(key)) => {
                self.on_log_starts(key, version, &asked, frame, context)
            }
            (Query::EpochEnds(version, asked), Some(key)) => {
                self.on_epoch_ends(key, version, &asked, frame, context)
            }
            (Query::Records(version), Some(key)) => self.on_records(key, version, frame, context),
            (_, None) => Ok(()),
        }
    }

    fn on_metadata(
        &mut self,
        seed: PeerId,
        response: &MetadataResponse<'_>,
        context: &mut Context<'_, '_>,
    ) {
        let cluster_id = response.cluster_id.as_deref().unwrap_or_default();
        if cluster_id != self.definition.cluster_id {
            let why = format!(
                "it belongs to the cluster {cluster_id:.64?}, not to {}",
                self.definition.cluster_id
            );
            return self.disconnect(seed, &why, context);
        }
        let brokers = response.brokers.iter().filter_map(|broker| {
            let (host, port) = (broker.host.to_string(), u16::try_from(broker.port).ok()?);
            Some((NodeId(broker.node_id), Address { host, port }))
        });
        self.brokers = brokers.collect();
        let (mut errors, mut routes) = (SortedMap::new(), SortedMap::new());
        for topic in &response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            errors.insert(name, topic.error_code);
            routes.extend(topic.partitions.iter().map(|partition| {
                let leader = NodeId(partition.leader_id);
                let route = Route {
                    leader: if self.brokers.contains_key(&leader) {
                        leader
                    } else {
                        NodeId(-1)
                    },
                    epoch: LeaderEpoch(partition.leader_epoch),
                    topic_id: topic.topic_id,
                };
                ((name, partition.partition_index), route)
            }));
        }
        for id in Vec::from_iter(self.entries.keys().copied()) {
            let Entry { topic, copy, .. } = &self.entries[&id];
            let route = routes.get(&(&**topic, id.index.0)).copied();
            let is_due = match (copy.stage, copy.stage.route().zip(route)) {
                (Stage::Unrouted | Stage::Stopped(Stop::Recreated(_)), _) => true,
                // This broker's metadata may be the older one.
                (_, Some((current, route))) => route != current && route.epoch >= current.epoch,
                _ => false,
            };
            if !is_due {
                continue;
            }
            let Some(route) = route else {
                let error = errors
                    .get(&**topic)
                    .copied()
                    .filter(|error| !error.is_none());
                self.retry_after(
                    context.now,
                    id,
                    error.unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                );
                continue;
            };
            match copy.check_route(route) {
                Ok(()) => self.route(id, route, context),
                Err(Ok(stop)) => self.stop(id, stop),
                Err(Err(why)) => self.retry(context.now, id, why),
            }
        }
        // A broker that is cut off from its controller repeats what it knew.
        if self.seed.take().is_some() {
            self.seeds_tried += 1;
            context.peers.remove(seed, context.io);
        }
    }

    /// Gives a partition to a lane of its leader.
    fn route(&mut self, id: PartitionId, route: Route, context: &mut Context<'_, '_>) {
        self.enter(id, Stage::Comparing(route));
        let (Some(security), Some(address)) = (&self.security, self.brokers.get(&route.leader))
        else {
            return self.retry(context.now, id, "the partition has no leader at the source");
        };
        let lanes = (0..self.definition.connections).map(|number| LaneKey {
            leader: route.leader,
            number,
            is_by_name: route.topic_id.is_zero(),
        });
        let key = lanes.min_by_key(|key| self.lanes.get(key).map_or(0, Lane::len));
        let key = key.expect("a mirror has a connection");
        let lane = self
            .lanes
            .entry(key)
            .or_insert_with(|| Lane::open(address.clone(), security, context));
        self.attempts += 1;
        lane.add(id, self.attempts);
        let entry = self.entries.get_mut(&id).expect("it is being routed");
        (entry.lane, entry.copy.attempt) = (Some(key), self.attempts);
    }

    /// Gives up a connection. Its partitions begin again with the source's metadata.
    pub(super) fn disconnect(&mut self, peer: PeerId, why: &str, context: &mut Context<'_, '_>) {
        let now = context.now;
        let why = format!(
            "no connection to the source's broker at {}: {why}",
            context.peers.address(peer)
        );
        if self.seed.take_if(|seed| *seed == peer).is_some() {
            self.seeds_tried += 1;
            self.delay_unrouted(now, &why);
        } else if let Some((&key, lane)) = self.lanes.iter().find(|(_, lane)| lane.peer == peer) {
            for id in lane.members() {
                self.retry(now, id, &*why);
            }
            self.lanes.remove(&key);
            self.warn(now, &why);
        }
        context.peers.remove(peer, context.io);
    }

    /// `None` unless the shard leads the partition and copies it from this source.
    pub(super) fn report(
        &self,
        now: Now,
        id: PartitionId,
        shard: &Shard,
    ) -> Option<MirroredPartition> {
        let entry = self.entries.get(&id)?;
        let log = shard.replicas().copy_log(id);
        let log = log.filter(|log| log.leader_epoch == entry.copy.leader_epoch)?;
        Some(self.describe(now, id, entry, &log, shard))
    }

    fn describe(
        &self,
        now: Now,
        id: PartitionId,
        entry: &Entry,
        log: &CopyLog,
        shard: &Shard,
    ) -> MirroredPartition {
        let (copy, lane) = (&entry.copy, entry.lane.and_then(|key| self.lanes.get(&key)));
        let (source_end, complete_us) = copy.standing(log, lane.and_then(Lane::confirmed_us));
        let ago_us = |at_us: u64| now.monotonic_us.saturating_sub(at_us);
        let waiting = |why: &str| (CopyState::Waiting, Some(why.to_owned()));
        let is_silent = lane
            .and_then(Lane::waits_since_us)
            .is_some_and(|us| ago_us(us) >= 5 * SUSPECT_US);
        let (state, reason) = match copy.stage {
            Stage::Stopped(stop) => (CopyState::Stopped, Some(stop.to_string())),
            _ if copy.role.is_sealed && log.committed == log.end => (CopyState::Sealed, None),
            _ if copy.role.is_sealed => waiting("its last records are not replicated yet"),
            _ if self.definition.state != MirrorState::Copying => (CopyState::Paused, None),
            _ if copy.role.awaits_realignment => waiting("it is being compared with the source"),
            Stage::Held(_) => waiting("its replicas are behind"),
            _ if is_silent => waiting("the source's broker does not respond"),
            Stage::Copying(_) if copy.is_unconfirmed() => {
                waiting("it is being compared with the source")
            }
            Stage::Copying(_) if copy.delay.is_none() => (CopyState::Copying, None),
            _ => waiting(
                copy.delay
                    .as_deref()
                    .unwrap_or("it is connecting to the source"),
            ),
        };
        let is_current = state == CopyState::Copying
            && source_end.is_some_and(|end| end <= log.committed)
            && complete_us.is_some_and(|at_us| ago_us(at_us) < SUSPECT_US);
        // A leader that has not caught up yet goes by the stored time, or by the age of its last record.
        let estimate_ms = || {
            let stored = self
                .definition
                .complete_ms
                .filter(|ms| *ms >= copy.role.since.0);
            let newest = shard
                .replicas()
                .newest_copied_time(id)
                .map(|time| time.0)
                .filter(|ms| *ms >= 0);
            let known_ms = stored.max(newest).unwrap_or(copy.role.since.0);
            now.wall.0.saturating_sub(known_ms).max(0).unsigned_abs()
        };
        let complete_ago_ms = complete_us.map(|at_us| ago_us(at_us).div_ceil(1000));
        MirroredPartition {
            mirror: self.name.to_string(),
            topic: entry.topic.to_string(),
            partition: id.index.0,
            leader_epoch: copy.leader_epoch.0,
            state,
            reason,
            has_gap: matches!(
                copy.stage,
                Stage::Stopped(Stop::Dropped { .. } | Stop::Tombstones(_))
            ),
            end: log.committed.0,
            source_end: source_end.map(|end| end.0),
            lag_ms: Some(if is_current {
                0
            } else {
                complete_ago_ms.unwrap_or_else(estimate_ms)
            }),
            complete_ago_ms,
        }
    }
}

fn undefined() -> MirrorDefinition {
    MirrorDefinition {
        state: MirrorState::Paused,
        ..MirrorDefinition::default()
    }
}
