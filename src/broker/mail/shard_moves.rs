//! The messages by which a partition moves between shards. `server/worker/shard_moves` has the protocol.

use super::{Answer, Ask, InspectAsk, Inspected, Mail, Outbox, ProduceAsk, SessionRead};
use crate::types::{PartitionId, ShardId};
use std::any::Any;
use std::ops::Deref;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ShardMove {
    pub(crate) partition: PartitionId,
    pub(crate) source: ShardId,
    pub(crate) target: ShardId,
}

/// A shard's load since its last sample, in thousandths of a core.
#[derive(Clone, Debug)]
pub(crate) struct ShardSample {
    pub(crate) shard: ShardId,
    /// Measured, for all of its work.
    pub(crate) busy: f64,
    /// Estimated from their traffic, for all of its partitions.
    pub(crate) partitions: f64,
    /// The same for the busiest partitions that could move now.
    pub(crate) candidates: Vec<(PartitionId, f64)>,
}

/// The requests for a moving partition that shards hold back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HoldScope {
    Produces,
    All,
}

/// Follows everything that a shard has sent before a hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fence {
    pub(crate) source: ShardId,
    /// The source's number for the hold.
    pub(crate) number: u64,
}

/// A partition between two shards. Its type is private to them.
pub(crate) type DetachedPartition = Box<dyn Any + Send + Sync>;

#[derive(Debug)]
pub(crate) enum ShardMoveMail {
    /// To shard 0: the sender is busy.
    Busy,
    /// From shard 0. The response is `Sampled`.
    Sample,
    Sampled(ShardSample),
    /// To shard 0: make this move, whatever the load.
    #[cfg(feature = "mutations")]
    Force(ShardMove),
    /// From shard 0 to the source.
    Begin(ShardMove),
    /// From shard 0 to the source: give the move up, unless the partition has left.
    Cancel,
    /// To shard 0: the source has given up before any hold.
    Refused,
    /// From the source to all shards.
    Hold(ShardMove, HoldScope, Fence),
    /// To the source, directly or by way of the target.
    Fence(Fence),
    /// From the source to shard 0.
    Detached(ShardMove, DetachedPartition),
    /// From shard 0 to the target.
    Attach(ShardMove, DetachedPartition),
    /// From the partition's owner, old or new, to all shards: the hold is over.
    Release {
        owner: ShardId,
    },
    /// To shard 0.
    Released,
}

impl From<ShardMoveMail> for Mail {
    fn from(mail: ShardMoveMail) -> Mail {
        Mail::ShardMove(Box::new(mail))
    }
}

impl Mail {
    pub(crate) fn is_fence(&self) -> bool {
        matches!(self, Mail::ShardMove(mail) if matches!(**mail, ShardMoveMail::Fence(_)))
    }
}

impl Outbox {
    pub(crate) fn send_shard_move(&mut self, to: ShardId, mail: ShardMoveMail) {
        self.mail.push_back((to, mail.into()));
    }
}

/// How much of an ask concerns one partition.
pub(crate) enum Share {
    Nothing,
    Everything,
    /// These parts, which were taken out of it.
    Part(Ask),
}

impl Ask {
    pub(crate) fn is_produce(&self) -> bool {
        matches!(self, Ask::Produce(_) | Ask::TransactionalProduce(..))
    }

    /// Whether every shard is asked to list its partitions.
    pub(crate) fn lists_partitions(&self) -> bool {
        matches!(
            self,
            Ask::Inspect(InspectAsk::Sizes | InspectAsk::LogEnds | InspectAsk::Diagnostics(..))
        )
    }

    /// Takes a partition's parts out of an ask that names others too. [`Answer::merge`] joins the two answers.
    pub(crate) fn split_off(&mut self, id: PartitionId) -> Share {
        let produce = |ask: &ProduceAsk| {
            let (version, acks, timeout_ms) = (ask.version, ask.acks, ask.timeout_ms);
            move |parts| ProduceAsk {
                parts,
                version,
                acks,
                timeout_ms,
            }
        };
        match self {
            Ask::Produce(ask) => {
                let with = produce(ask);
                split(
                    &mut ask.parts,
                    |it| it.partition == id,
                    |parts| Ask::Produce(with(parts)),
                )
            }
            Ask::TransactionalProduce(transactional_id, ask) => {
                let with = produce(ask);
                split(
                    &mut ask.parts,
                    |it| it.partition == id,
                    |parts| {
                        Ask::TransactionalProduce(transactional_id.clone(), Box::new(with(parts)))
                    },
                )
            }
            Ask::WriteMarkers(parts) => split(parts, |it| it.partition == id, Ask::WriteMarkers),
            Ask::Read {
                parts,
                isolation,
                replicas,
            } => split(
                parts,
                |it| it.partition == id,
                |parts| Ask::Read {
                    parts,
                    isolation: *isolation,
                    replicas: replicas.clone(),
                },
            ),
            Ask::ReadCompared { parts, terms } => split(
                parts,
                |it| it.part.partition == id,
                |parts| Ask::ReadCompared {
                    parts,
                    terms: terms.clone(),
                },
            ),
            Ask::Replicate { follower, parts } => split(
                parts,
                |it| it.part.partition == id,
                |parts| Ask::Replicate {
                    follower: *follower,
                    parts,
                },
            ),
            Ask::ReadSession(SessionRead {
                feed,
                parts,
                is_first,
            }) => split(
                parts,
                |it| it.part.partition == id,
                |parts| {
                    Ask::ReadSession(SessionRead {
                        feed: feed.clone(),
                        parts,
                        is_first: *is_first,
                    })
                },
            ),
            Ask::Offsets { parts, isolation } => split(
                parts,
                |it| it.partition == id,
                |parts| Ask::Offsets {
                    parts,
                    isolation: *isolation,
                },
            ),
            Ask::OffsetsWithin(parts, isolation, timeout_ms) => split(
                parts,
                |it| it.partition == id,
                |parts| Ask::OffsetsWithin(parts, *isolation, *timeout_ms),
            ),
            Ask::DeleteRecords(parts, timeout_ms) => split(
                parts,
                |it| it.partition == id,
                |parts| Ask::DeleteRecords(parts, *timeout_ms),
            ),
            Ask::MoveReplicas(parts) => split(parts, |it| it.partition == id, Ask::MoveReplicas),
            Ask::Inspect(InspectAsk::EpochEnds(parts)) => split(
                parts,
                |it| it.partition == id,
                |parts| Ask::Inspect(InspectAsk::EpochEnds(parts)),
            ),
            Ask::Inspect(InspectAsk::Producers(parts)) => split(
                parts,
                |it| it.1 == id,
                |parts| Ask::Inspect(InspectAsk::Producers(parts)),
            ),
            // The others name no partition, or one of a coordinator, and those do not move.
            _ => Share::Nothing,
        }
    }
}

fn split<Part, Parts>(
    parts: &mut Parts,
    is_named: impl Fn(&Part) -> bool,
    ask: impl FnOnce(Parts) -> Ask,
) -> Share
where
    Parts: Default + Extend<Part> + IntoIterator<Item = Part> + Deref<Target = [Part]>,
{
    match parts.iter().filter(|part| is_named(part)).count() {
        0 => Share::Nothing,
        count if count == parts.len() => Share::Everything,
        _ => {
            let (named, others) = std::mem::take(parts).into_iter().partition(is_named);
            *parts = others;
            Share::Part(ask(named))
        }
    }
}

impl Answer {
    /// Adds the answer to the other half of an ask that was split.
    pub(crate) fn merge(&mut self, other: Answer) {
        use Answer::{
            Inspected as Of, MarkersWritten, Offsets, Produce, Read, RecordsDeleted, ReplicasMove,
        };
        match (self, other) {
            (Produce(parts), Produce(more)) => parts.extend(more),
            (MarkersWritten(parts), MarkersWritten(more))
            | (ReplicasMove(parts), ReplicasMove(more)) => parts.extend(more),
            (Read(parts), Read(more)) => parts.extend(more),
            (Offsets(parts), Offsets(more)) => parts.extend(more),
            (RecordsDeleted(parts), RecordsDeleted(more)) => parts.extend(more),
            (Of(Inspected::EpochEnds(parts)), Of(Inspected::EpochEnds(more))) => parts.extend(more),
            (Of(Inspected::Producers(parts)), Of(Inspected::Producers(more))) => parts.extend(more),
            (answer, other) => unreachable!("{answer:?} and {other:?} do not answer one ask"),
        }
    }
}
