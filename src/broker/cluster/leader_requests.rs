//! Carries a shard's requests to leaders on other brokers: transaction markers as WriteTxnMarkers, verifications as
//! AddPartitionsToTxn, and `calls`. The shard routes and retries them (`shard/data/leader_channel.rs`).
//!
//! Connections are opened on first use, and are not shared with replica fetchers, whose long polls would delay them.
//! Where shards share connections for replication, these close when they have been unused for as long.
//! Each has one request in flight; everything that is queued meanwhile goes into the next one.

mod calls;

use super::Question;
use super::followers::sharing_us;
use super::peers::{PeerContext, PeerId, Peers};
use crate::io::Pieces;
use crate::mail::LeaderOutcome;
use crate::metadata::Image;
use crate::shard::{LeaderRequest, Payload, RequestKind, Shard, address_of, outcome_of};
use crate::sorted::SortedMap;
use crate::types::NodeId;
use crate::wire::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction, DecodeError, ErrorCode, WritableTxnMarker,
    WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse, decode_response,
};

/// Partitions per request, which bounds its size.
const PARTITIONS_MAX: usize = 1000;
/// From `metadata.version` 3.8-IV0 on, every broker serves AddPartitionsToTxn v5.
const ADD_PARTITIONS_V5_FROM: i16 = 20;
/// From `metadata.version` 4.2-IV1 on, every broker serves WriteTxnMarkers v2.
const WRITE_MARKERS_V2_FROM: i16 = 29;
/// A share-state request names one group, and a broker serves a connection's requests one after the other.
const SHARE_STATE_CONNECTIONS: u8 = 4;

/// How often connections are checked for being unused, in microseconds.
const REVIEW_US: u64 = 5_000_000;

/// A broker, a kind of request, and the connection's number among those for both.
type ConnectionKey = (NodeId, RequestKind, u8);

#[derive(Default)]
pub(super) struct LeaderRequests {
    connections: SortedMap<ConnectionKey, Connection>,
    review_us: Option<u64>,
}

struct Connection {
    peer: PeerId,
    /// A broker that registers again may have another address.
    broker_epoch: i64,
    version: i16,
    in_flight: Vec<LeaderRequest>,
    /// When it last had something to send, in microseconds.
    used_us: u64,
}

impl LeaderRequests {
    /// When [`LeaderRequests::drive`] is due without news, in microseconds.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.review_us
    }

    fn close_unused(&mut self, shard: &Shard, peers: &mut Peers, context: &mut PeerContext<'_>) {
        let now_us = context.now.monotonic_us;
        if self.review_us.take_if(|at_us| *at_us <= now_us).is_some()
            && let Some(idle_us) = sharing_us(shard)
        {
            self.connections.retain(|_, connection| {
                let is_unused = connection.in_flight.is_empty()
                    && now_us.saturating_sub(connection.used_us) > idle_us;
                if is_unused {
                    peers.remove(connection.peer, context);
                }
                !is_unused
            });
        }
        if !self.connections.is_empty() {
            (self.review_us).get_or_insert((now_us + 1).next_multiple_of(REVIEW_US));
        }
    }

    /// Sends queued requests on idle connections.
    pub(super) fn drive(
        &mut self,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        // A fenced broker leads nothing, and may never respond.
        let mut unanswered = Vec::new();
        self.connections.retain(|(node, ..), connection| {
            let is_current = unfenced_epoch(shard.image(), *node) == Some(connection.broker_epoch);
            if !is_current {
                peers.remove(connection.peer, context);
                unanswered.append(&mut connection.in_flight);
            }
            is_current
        });
        let mut queues = std::mem::take(shard.remote_leader_requests());
        queues.retain(|&(node, kind), queue| {
            let count = match kind {
                RequestKind::ShareState => SHARE_STATE_CONNECTIONS,
                _ => 1,
            };
            for number in 0..count {
                let Some(connection) = self.connect((node, kind, number), shard, peers, context)
                else {
                    unanswered.append(queue);
                    break;
                };
                connection.used_us = context.now.monotonic_us;
                connection.send((node, kind), queue, shard.image(), peers, context);
                // Only busy connections call for another one.
                if queue.is_empty() || connection.in_flight.is_empty() {
                    break;
                }
            }
            !queue.is_empty()
        });
        *shard.remote_leader_requests() = queues;
        self.close_unused(shard, peers, context);
        fail(unanswered, shard, context);
    }

    fn connect(
        &mut self,
        key: ConnectionKey,
        shard: &Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> Option<&mut Connection> {
        if !self.connections.contains_key(&key) {
            let broker_epoch = unfenced_epoch(shard.image(), key.0)?;
            let address = address_of(shard.image(), key.0, &shard.config().inter_broker_listener)?;
            let connection = Connection {
                peer: peers.add(address, context),
                broker_epoch,
                version: 0,
                in_flight: Vec::new(),
                used_us: 0,
            };
            self.connections.insert(key, connection);
        }
        self.connections.get_mut(&key)
    }

    /// Introduces a connection whose requests look like a client's.
    pub(super) fn on_connected(
        &mut self,
        peer: PeerId,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if let Some(((_, RequestKind::Produce | RequestKind::Read, _), _)) = self.find(peer)
            && peers.is_connected(peer)
        {
            peers.introduce(peer, Question::Introduction, context);
        }
    }

    pub(super) fn on_response(
        &mut self,
        peer: PeerId,
        frame: &Pieces,
        shard: &mut Shard,
        context: &mut PeerContext<'_>,
    ) {
        let Some(((node, kind, _), connection)) = self.find(peer) else {
            return;
        };
        let requests = std::mem::take(&mut connection.in_flight);
        let version = connection.version;
        let outcomes = match kind {
            RequestKind::Marker => marker_results(&requests, frame, version),
            RequestKind::Verification => verification_results(&requests, frame, version),
            _ => calls::call_outcomes(&requests, frame, version),
        };
        match outcomes {
            Ok(outcomes) => shard.on_leader_results(
                context.now,
                requests.into_iter().zip(outcomes).collect(),
                context.out,
            ),
            Err(error) => {
                error!("failed to decode a response from broker {node}: {error}");
                fail(requests, shard, context);
            }
        }
    }

    /// A connection has ended, or could not be opened. If it is idle, it stays closed until it is needed.
    pub(super) fn on_disconnect(
        &mut self,
        peer: PeerId,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let Some((key, connection)) = self.find(peer) else {
            return;
        };
        let mut requests = std::mem::take(&mut connection.in_flight);
        requests.extend(
            shard
                .remote_leader_requests()
                .remove(&(key.0, key.1))
                .unwrap_or_default(),
        );
        if requests.is_empty() {
            self.connections.remove(&key);
            peers.remove(peer, context);
        }
        fail(requests, shard, context);
    }

    fn find(&mut self, peer: PeerId) -> Option<(ConnectionKey, &mut Connection)> {
        let (key, connection) = self
            .connections
            .iter_mut()
            .find(|(_, connection)| connection.peer == peer)?;
        Some((*key, connection))
    }
}

impl Connection {
    fn send(
        &mut self,
        (node, kind): (NodeId, RequestKind),
        queue: &mut Vec<LeaderRequest>,
        image: &Image,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if queue.is_empty() || !self.in_flight.is_empty() || !peers.is_connected(self.peer) {
            return;
        }
        let level = image.metadata_version();
        match kind {
            RequestKind::Marker => {
                self.version = if level >= WRITE_MARKERS_V2_FROM { 2 } else { 1 };
                let body = self.write_txn_markers(queue);
                peers.ask(self.peer, self.version, &body, Question::Leader, context);
            }
            RequestKind::Verification => {
                self.version = if level >= ADD_PARTITIONS_V5_FROM {
                    5
                } else {
                    4
                };
                let body = self.add_partitions_to_txn(queue);
                peers.ask(self.peer, self.version, &body, Question::Leader, context);
            }
            _ => self.send_calls(queue, image.broker(node).map(|it| &**it), peers, context),
        }
    }

    /// Moves requests from the queue into flight, and groups their partitions by the key that identifies them in the
    /// response. A request that differs from an earlier one with the same key stays queued.
    fn batch<K: Ord, V: Clone + PartialEq>(
        &mut self,
        queue: &mut Vec<LeaderRequest>,
        entry: impl Fn(&Payload) -> Option<(K, &V)>,
    ) -> Vec<(V, SortedMap<String, Vec<i32>>)> {
        let mut batch = SortedMap::<K, (V, SortedMap<String, Vec<i32>>)>::new();
        let count = queue.len().min(PARTITIONS_MAX);
        self.in_flight.extend(queue.extract_if(..count, |request| {
            let (key, value) = entry(&request.payload).expect("a queue has one kind of request");
            let (first, topics) = batch
                .entry(key)
                .or_insert_with(|| (value.clone(), SortedMap::new()));
            if first != value {
                return false;
            }
            let partitions = topics.entry(request.topic.to_string()).or_default();
            if !partitions.contains(&request.index.0) {
                partitions.push(request.index.0);
            }
            true
        }));
        batch.into_values().collect()
    }

    fn write_txn_markers(
        &mut self,
        queue: &mut Vec<LeaderRequest>,
    ) -> WriteTxnMarkersRequest<'static> {
        let batch = self.batch(queue, |payload| match payload {
            Payload::Marker(marker) => Some((marker.producer_id, marker)),
            _ => None,
        });
        let markers = batch.into_iter().map(|(marker, topics)| WritableTxnMarker {
            producer_id: marker.producer_id.0,
            producer_epoch: marker.producer_epoch.0,
            transaction_result: marker.is_commit,
            topics: topics
                .into_iter()
                .map(|(name, partition_indexes)| WritableTxnMarkerTopic {
                    name: name.into(),
                    partition_indexes,
                })
                .collect(),
            coordinator_epoch: marker.coordinator_epoch,
            transaction_version: marker.transaction_version,
        });
        WriteTxnMarkersRequest {
            markers: markers.collect(),
        }
    }

    fn add_partitions_to_txn(
        &mut self,
        queue: &mut Vec<LeaderRequest>,
    ) -> AddPartitionsToTxnRequest<'static> {
        let batch = self.batch(queue, |payload| match payload {
            Payload::Verification { verification, .. } => {
                Some((verification.transactional_id.clone(), verification))
            }
            _ => None,
        });
        let transactions =
            batch
                .into_iter()
                .map(|(verification, topics)| AddPartitionsToTxnTransaction {
                    transactional_id: verification.transactional_id.to_string().into(),
                    producer_id: verification.producer_id.0,
                    producer_epoch: verification.producer_epoch.0,
                    verify_only: !verification.adds_partition,
                    topics: topics
                        .into_iter()
                        .map(|(name, partitions)| AddPartitionsToTxnTopic {
                            name: name.into(),
                            partitions,
                        })
                        .collect(),
                });
        AddPartitionsToTxnRequest {
            transactions: transactions.collect(),
            ..Default::default()
        }
    }
}

/// One result per request. A partition that the response omits is retried.
fn marker_results(
    requests: &[LeaderRequest],
    frame: &Pieces,
    version: i16,
) -> Result<Vec<LeaderOutcome>, DecodeError> {
    let (_, response) = decode_response::<WriteTxnMarkersResponse<'_>>(frame.chunks(), version)?;
    let mut errors = SortedMap::new();
    for marker in &response.markers {
        for topic in &marker.topics {
            for partition in &topic.partitions {
                errors.insert(
                    (marker.producer_id, &*topic.name, partition.partition_index),
                    partition.error_code,
                );
            }
        }
    }
    let results = requests.iter().map(|request| {
        if let Payload::Marker(marker) = &request.payload
            && let Some(error) =
                errors.get(&(marker.producer_id.0, &*request.topic, request.index.0))
        {
            return *error;
        }
        ErrorCode::NETWORK_EXCEPTION
    });
    Ok(results.map(outcome_of).collect())
}

/// One result per request. A partition that the response omits is retried.
fn verification_results(
    requests: &[LeaderRequest],
    frame: &Pieces,
    version: i16,
) -> Result<Vec<LeaderOutcome>, DecodeError> {
    let (_, response) = decode_response::<AddPartitionsToTxnResponse<'_>>(frame.chunks(), version)?;
    let fallback = match response.error_code {
        ErrorCode::NONE => ErrorCode::NETWORK_EXCEPTION,
        // The missing permission is this broker's, not the client's.
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            error!(
                "failed to verify a transaction: this broker's principal lacks ClusterAction on the cluster"
            );
            ErrorCode::INVALID_TXN_STATE
        }
        error => error,
    };
    let mut errors = SortedMap::new();
    for transaction in &response.results_by_transaction {
        for topic in &transaction.topic_results {
            for partition in &topic.results_by_partition {
                let error = match partition.partition_error_code {
                    // The coordinator's metadata lacks another partition of the request.
                    ErrorCode::OPERATION_NOT_ATTEMPTED => ErrorCode::COORDINATOR_NOT_AVAILABLE,
                    error => error,
                };
                errors.insert(
                    (
                        &*transaction.transactional_id,
                        &*topic.name,
                        partition.partition_index,
                    ),
                    error,
                );
            }
        }
    }
    let results = requests.iter().map(|request| {
        if let Payload::Verification { verification, .. } = &request.payload
            && let Some(error) = errors.get(&(
                &*verification.transactional_id,
                &*request.topic,
                request.index.0,
            ))
        {
            return *error;
        }
        fallback
    });
    Ok(results.map(outcome_of).collect())
}

fn fail(requests: Vec<LeaderRequest>, shard: &mut Shard, context: &mut PeerContext<'_>) {
    if !requests.is_empty() {
        let results = requests
            .into_iter()
            .map(|request| (request, outcome_of(ErrorCode::NETWORK_EXCEPTION)));
        shard.on_leader_results(context.now, results.collect(), context.out);
    }
}

fn unfenced_epoch(image: &Image, node: NodeId) -> Option<i64> {
    image
        .broker(node)
        .filter(|broker| !broker.fenced)
        .map(|broker| broker.epoch)
}
