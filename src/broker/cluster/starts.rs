//! The requests of [`StartInquiry`]s, with Kafka's replica id for debugging. Each source has one connection while there is
//! something to ask it, and one inquiry at a time.
//!
//! A follower's retention often runs before its leader's. Such doubts are found by a periodic check, and most have ended
//! when they are reviewed one `log.retention.check.interval.ms` later.

use super::followers::offsets;
use super::peers::{PeerContext, PeerId, Peers};
use super::{Question, debug_fetch};
use crate::batch::{HEADER_BYTES, Header};
use crate::io::Pieces;
use crate::replica::{StartFinding, StartInquiry, StartQuery};
use crate::shard::{Shard, StartTicket, address_of};
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionId};
use crate::wire::{
    ErrorCode, FetchPartition, FetchRequest, ListOffsetsResponse, Records, decode_response,
};

/// Every broker of Apache Kafka 4 knows this version.
const LIST_OFFSETS: i16 = 9;
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;

/// The first pause between two reviews of a partition, and the longest for a leader and a follower, in microseconds.
const PAUSE_US: u64 = 100_000;
const LEADER_PAUSE_US_MAX: u64 = 1_000_000;
const FOLLOWER_PAUSE_US_MAX: u64 = 30_000_000;

#[derive(Default)]
pub(super) struct Starts {
    /// When each partition is reviewed next, in microseconds, and how often it has been.
    reviews: SortedMap<PartitionId, (u64, u32)>,
    /// No review is due earlier.
    due_us: Option<u64>,
    /// The next periodic check, while this shard follows a leader.
    check_us: Option<u64>,
    sources: SortedMap<NodeId, Source>,
}

struct Source {
    peer: PeerId,
    waiting: SortedMap<PartitionId, (StartTicket, StartInquiry)>,
    /// The inquiry whose query is under way.
    asked: Option<(PartitionId, StartTicket, StartInquiry)>,
}

enum Reply {
    Offset(Option<Offset>),
    Expired,
    Refused,
    /// The next review asks again.
    Failed,
}

impl Starts {
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us.into_iter().chain(self.check_us).min()
    }

    /// Begins the reviews that are due.
    pub(super) fn drive(
        &mut self,
        is_following: bool,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let now_us = context.now.monotonic_us;
        while let Some(id) = shard.replicator().pop_start_review() {
            self.schedule(id, now_us, 0);
        }
        if self
            .check_us
            .map_or(is_following, |check_us| check_us <= now_us)
        {
            let interval_us = shard.config().retention_check_ms.saturating_mul(1000);
            let next_us = now_us.saturating_add(interval_us.max(PAUSE_US));
            self.check_us = is_following.then_some(next_us);
            for id in shard.replicas().doubted_starts() {
                if !self.reviews.contains_key(&id) {
                    self.schedule(id, next_us, 0);
                }
            }
        }
        if self.due_us.take_if(|due_us| *due_us <= now_us).is_some() {
            for (id, (due_us, count)) in std::mem::take(&mut self.reviews) {
                match due_us <= now_us {
                    true => self.review(id, count, shard, peers, context),
                    false => self.schedule(id, due_us, count),
                }
            }
        }
    }

    fn schedule(&mut self, id: PartitionId, due_us: u64, count: u32) {
        self.reviews.insert(id, (due_us, count));
        self.due_us = Some(self.due_us.map_or(due_us, |first_us| first_us.min(due_us)));
    }

    fn review(
        &mut self,
        id: PartitionId,
        count: u32,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let Some(review) = shard
            .replicator()
            .review_start(context.now, id, context.out)
        else {
            return;
        };
        let pause_us = (PAUSE_US << count.min(16)).min(match review.is_leader {
            true => LEADER_PAUSE_US_MAX,
            false => FOLLOWER_PAUSE_US_MAX,
        });
        // Rounding lets the reviews of many partitions share a wake-up.
        let due_us = (context.now.monotonic_us + pause_us).next_multiple_of(PAUSE_US);
        self.schedule(id, due_us, count.saturating_add(1));
        for (node, ticket, inquiry) in review.inquiries {
            let Some(address) = address_of(
                shard.newest_image(),
                node,
                &shard.config().inter_broker_listener,
            ) else {
                continue;
            };
            let source = self.sources.entry(node).or_insert_with(|| Source {
                peer: peers.add_quietly(address, context),
                waiting: SortedMap::new(),
                asked: None,
            });
            if source.asked.as_ref().is_none_or(|(asked, ..)| *asked != id) {
                source.waiting.insert(id, (ticket, inquiry));
            }
        }
    }

    fn source_of(&mut self, peer: PeerId) -> Option<(NodeId, &mut Source)> {
        let found = self
            .sources
            .iter_mut()
            .find(|(_, source)| source.peer == peer);
        found.map(|(node, source)| (*node, source))
    }

    /// Sends the next query on that connection, or closes it if there is none.
    pub(super) fn ask_next(
        &mut self,
        peer: PeerId,
        shard: &Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let Some((_, source)) = self
            .source_of(peer)
            .filter(|_| peers.is_connected(peer) && !peers.is_asked(peer))
        else {
            return;
        };
        while let Some((id, ticket, inquiry)) = source.asked.take().or_else(|| {
            let (id, (ticket, inquiry)) = source.waiting.pop_first()?;
            Some((id, ticket, inquiry))
        }) {
            if let Some(topic) = shard.newest_image().topic_by_id(id.topic) {
                ask(peer, (id, &topic.name), inquiry.query, peers, context);
                source.asked = Some((id, ticket, inquiry));
                return;
            }
        }
        self.close(peer, peers, context);
    }

    pub(super) fn on_response(
        &mut self,
        peer: PeerId,
        frame: &Pieces,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let Some((node, source)) = self.source_of(peer) else {
            return;
        };
        let Some((id, ticket, mut inquiry)) = source.asked.take() else {
            return;
        };
        let finding = match reply(inquiry.query, frame) {
            Some(Reply::Offset(offset)) => {
                let finding = inquiry.on_answer(offset);
                source.asked = finding.is_none().then(|| (id, ticket.clone(), inquiry));
                finding
            }
            Some(Reply::Expired) => Some(StartFinding::Expired),
            Some(Reply::Refused) => Some(StartFinding::Refuses),
            Some(Reply::Failed) | None => None,
        };
        if let Some(finding) = finding {
            shard
                .replicator()
                .on_start_finding(id, &ticket, (node, finding), context.out);
            // Readers may wait for this answer. New inquiries are left to the next scheduled review.
            shard
                .replicator()
                .review_start(context.now, id, context.out);
        }
        self.ask_next(peer, shard, peers, context);
    }

    /// Drops a connection with its inquiries.
    pub(super) fn close(&mut self, peer: PeerId, peers: &mut Peers, context: &mut PeerContext<'_>) {
        if let Some((node, _)) = self.source_of(peer) {
            self.sources.remove(&node);
            peers.remove(peer, context);
        }
    }
}

fn ask(
    peer: PeerId,
    (id, topic): (PartitionId, &str),
    query: StartQuery,
    peers: &mut Peers,
    context: &mut PeerContext<'_>,
) {
    let timestamp = match query {
        StartQuery::LogStart => EARLIEST,
        StartQuery::Unexpired(time) => time.0,
        StartQuery::LocalStart => EARLIEST_LOCAL,
        StartQuery::Batch(offset) | StartQuery::UnexpiredBatch(offset, _) => {
            // The first batch is sent whatever the limit.
            let partition = FetchPartition {
                partition: id.index.0,
                fetch_offset: offset.0,
                partition_max_bytes: 1,
                ..Default::default()
            };
            let request = FetchRequest {
                max_bytes: 1,
                ..debug_fetch::request(id.topic, partition, 0)
            };
            return peers.ask(
                peer,
                debug_fetch::VERSION,
                &request,
                Question::Start,
                context,
            );
        }
    };
    let replica = NodeId(debug_fetch::DEBUGGING_REPLICA_ID);
    let request = offsets(replica, topic, id.index, LeaderEpoch::UNKNOWN, timestamp);
    peers.ask(peer, LIST_OFFSETS, &request, Question::Start, context);
}

/// `None` for a malformed response.
fn reply(query: StartQuery, frame: &Pieces) -> Option<Reply> {
    let (error, offset) = if let StartQuery::Batch(_) | StartQuery::UnexpiredBatch(..) = query {
        let partition = debug_fetch::partition_of(frame)?;
        match (partition.error_code, &partition.records) {
            (ErrorCode::NONE, &Records::Range { start, length }) if length > 0 => {
                let mut bytes = [0; HEADER_BYTES];
                let bytes = &mut bytes[..length.min(HEADER_BYTES)];
                frame.copy_at(start, bytes);
                let header = Header::find(bytes)?;
                if let StartQuery::UnexpiredBatch(_, time) = query {
                    return Some(match header.max_timestamp >= time {
                        true => Reply::Offset(Some(header.base_offset)),
                        false => Reply::Expired,
                    });
                }
                if header.is_legacy() || header.base_offset < Offset(0) {
                    return Some(Reply::Refused);
                }
                (ErrorCode::NONE, Some(header.base_offset))
            }
            (ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE, _) => {
                (ErrorCode::NONE, None)
            }
            // The record may be only remote.
            (ErrorCode::KAFKA_STORAGE_ERROR, _)
                if matches!(query, StartQuery::UnexpiredBatch(..)) =>
            {
                (ErrorCode::NONE, None)
            }
            (error, _) => (error, None),
        }
    } else {
        let (_, response) =
            decode_response::<ListOffsetsResponse<'_>>(frame.chunks(), LIST_OFFSETS).ok()?;
        let partition = response.topics.first()?.partitions.first()?;
        (
            partition.error_code,
            (partition.offset >= 0).then_some(Offset(partition.offset)),
        )
    };
    Some(match error {
        // Every log has a start.
        ErrorCode::NONE
            if offset.is_none()
                && matches!(query, StartQuery::LogStart | StartQuery::LocalStart) =>
        {
            Reply::Failed
        }
        ErrorCode::NONE => Reply::Offset(offset),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            Reply::Refused
        }
        _ => Reply::Failed,
    })
}
