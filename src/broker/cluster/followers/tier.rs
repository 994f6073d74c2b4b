//! The requests of a [`TierInquiry`], and the restart of the log that follows it.
//!
//! Like those after OFFSET_OUT_OF_RANGE, they name the topic, and are only sent on the connection that has just answered a fetch.

use super::{EARLIEST, Followers, offsets, partition_name};
use crate::cluster::Question;
use crate::cluster::peers::{PeerContext, PeerId, Peers};
use crate::io::Pieces;
use crate::replica::{TierInquiry, TierQuery, TierStep};
use crate::shard::Shard;
use crate::types::{LeaderEpoch, Offset, PartitionId};
use crate::wire::{
    DecodeError, ErrorCode, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, OffsetForLeaderPartition, OffsetForLeaderTopic, decode_response,
};

/// Every broker of Apache Kafka 4 knows these versions. KIP-1023's own name for an offset, -6, would need Kafka 4.2, and tells
/// no more than the last tiered offset.
const LIST_OFFSETS: i16 = 9;
const OFFSET_FOR_LEADER_EPOCH: i16 = 4;

const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

impl Followers {
    /// Returns whether an inquiry has begun. One that is not required takes the place of an empty log's first append.
    pub(super) fn begin_tier_inquiry(
        &mut self,
        peer: PeerId,
        (id, is_required): (PartitionId, bool),
        shard: &Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> bool {
        let follows_last_tiered = || shard.config().tiering().follows_last_tiered_offset;

        let fetcher = self.fetcher(id);
        let Some(ticket) =
            fetcher.and_then(|it| it.await_tier(context.now, id, is_required, follows_last_tiered))
        else {
            return false;
        };
        let inquiry = TierInquiry::new(ticket, follows_last_tiered());
        self.ask_tier(peer, inquiry, shard, peers, context);
        true
    }

    fn ask_tier(
        &mut self,
        peer: PeerId,
        inquiry: TierInquiry,
        shard: &Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let (id, epoch) = (inquiry.ticket.id, inquiry.ticket.leader_epoch);
        let question = Question::Tier(Box::new(inquiry));
        let topic = shard.newest_image().topic_by_id(id.topic);
        let Some(topic) = topic.filter(|_| peers.is_connected(peer)) else {
            return self.lost(peer, &[question], context.now);
        };
        let which = match inquiry.query {
            TierQuery::LogStart => EARLIEST,
            TierQuery::LocalStart => EARLIEST_LOCAL,
            TierQuery::LastTiered => LATEST_TIERED,
            TierQuery::EpochEnd(wanted) => {
                let request = OffsetForLeaderEpochRequest {
                    replica_id: self.node.0,
                    topics: vec![OffsetForLeaderTopic {
                        topic: (&*topic.name).into(),
                        partitions: vec![OffsetForLeaderPartition {
                            partition: id.index.0,
                            current_leader_epoch: epoch.0,
                            leader_epoch: wanted.0,
                        }],
                    }],
                };
                return peers.ask(peer, OFFSET_FOR_LEADER_EPOCH, &request, question, context);
            }
        };
        let request = offsets(self.node, &topic.name, id.index, epoch, which);
        peers.ask(peer, LIST_OFFSETS, &request, question, context);
    }

    pub(in crate::cluster) fn tier_told(
        &mut self,
        peer: PeerId,
        inquiry: TierInquiry,
        frame: &Pieces,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> Result<(), DecodeError> {
        let (answer, ticket) = (answer_of(inquiry.query, frame)?, inquiry.ticket);
        let fetcher = self.led_by(peer).map(|led| &mut led.fetcher);
        let Some(fetcher) = fetcher.filter(|it| it.awaits_tier(ticket)) else {
            return Ok(());
        };
        match answer.map(|(epoch, offset)| inquiry.on_answer(epoch, offset)) {
            None | Some(TierStep::GiveUp) => fetcher.give_up_tier(context.now, ticket),
            Some(TierStep::Ask(inquiry)) => self.ask_tier(peer, inquiry, shard, peers, context),
            Some(TierStep::Restart(start)) => {
                shard.replicator().fetch_seed(ticket, start, context.out)
            }
        }
        Ok(())
    }

    /// Restarts the logs whose leader epochs and producer snapshots have arrived.
    pub(super) fn take_seeds(&mut self, shard: &mut Shard, context: &mut PeerContext<'_>) {
        while let Some((ticket, seed)) = shard.replicator().pop_seed() {
            let fetcher = self.fetcher(ticket.id);
            let Some(fetcher) = fetcher.filter(|it| it.may_restart_after_tier(ticket)) else {
                continue;
            };
            match seed.map(|seed| shard.replicator().restart_log(ticket.id, seed, context.out)) {
                Some(Ok(())) => {
                    fetcher.restart_after_tier(ticket.id);
                    let partition = partition_name(shard, ticket.id);
                    info!("restarting {partition} after the records in the remote tier");
                }
                None | Some(Err(_)) => fetcher.give_up_tier(context.now, ticket),
            }
        }
    }
}

/// The epoch and offset of the only partition in a response; `None` for an error.
fn answer_of(
    query: TierQuery,
    frame: &Pieces,
) -> Result<Option<(LeaderEpoch, Offset)>, DecodeError> {
    let answer = if let TierQuery::EpochEnd(_) = query {
        let version = OFFSET_FOR_LEADER_EPOCH;
        let (_, response) =
            decode_response::<OffsetForLeaderEpochResponse<'_>>(frame.chunks(), version)?;
        let partition = response.topics.first().and_then(|it| it.partitions.first());
        partition.map(|it| (it.error_code, it.leader_epoch, it.end_offset))
    } else {
        let (_, response) =
            decode_response::<ListOffsetsResponse<'_>>(frame.chunks(), LIST_OFFSETS)?;
        let partition = response.topics.first().and_then(|it| it.partitions.first());
        partition.map(|it| (it.error_code, it.leader_epoch, it.offset))
    };
    let answer = answer.filter(|(error, ..)| *error == ErrorCode::NONE);
    Ok(answer.map(|(_, epoch, offset)| (LeaderEpoch(epoch), Offset(offset))))
}
