//! The messages by which partitions move between shards. `server/worker/shard_moves` has the protocol.

use super::{
    ActiveShards, Answer, Ask, InspectAsk, Inspected, Mail, Outbox, ProduceAsk, SessionRead,
    ShareAsk,
};
use crate::config::Address;
use crate::types::{NodeId, PartitionId, ShardId};
use std::any::Any;
use std::ops::Deref;
use std::sync::Arc;

/// Partitions that move together. A shard is the source of one move at a time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ShardMove {
    /// In ascending order.
    pub(crate) partitions: Arc<[PartitionId]>,
    pub(crate) source: ShardId,
    pub(crate) target: ShardId,
    pub(crate) reason: MoveReason,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MoveReason {
    /// A hot partition gets a new home.
    Hot,
    /// The target is the active shard that does the work of their homes.
    Placement,
}

impl ShardMove {
    pub(crate) fn hot(partition: PartitionId, source: ShardId, target: ShardId) -> ShardMove {
        ShardMove {
            partitions: [partition].into(),
            source,
            target,
            reason: MoveReason::Hot,
        }
    }

    pub(crate) fn contains(&self, id: PartitionId) -> bool {
        self.partitions.binary_search(&id).is_ok()
    }

    /// The same move of some of its partitions.
    pub(crate) fn only(&self, partitions: &[PartitionId]) -> ShardMove {
        ShardMove {
            partitions: partitions.into(),
            ..*self
        }
    }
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

/// The requests for moving partitions that shards hold back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HoldScope {
    Writes,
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
    /// To shard 0: the sender is busy, so a hot partition may have to move.
    Busy,
    /// To shard 0: the sender has been overloaded for a while, so more shards may be needed.
    Overloaded,
    /// From shard 0. The response is `Sampled`.
    Sample,
    Sampled(ShardSample),
    /// From shard 0 to all shards.
    Activate(ActiveShards),
    /// To shard 0: make this move, or activate that many shards, whatever the load.
    #[cfg(feature = "mutations")]
    ForceMove(PartitionId, ShardId, ShardId),
    #[cfg(feature = "mutations")]
    ForceActive(u16),
    /// From shard 0 to the source, with how long each hold may wait for the slowest partition, in microseconds.
    Begin(ShardMove, u64),
    /// From shard 0 to the source: an image is waiting, so wait for no partition.
    Hurry,
    /// To shard 0: that source has given up before any hold.
    Refused(ShardId),
    /// From a source to its target: followers of these leaders will arrive. The response is `Expected`.
    Expect(Fence, Arc<[(NodeId, Address)]>),
    /// Whether the target could fetch from all of them at once.
    Expected(Fence, bool),
    /// From the source to all shards.
    Hold(ShardMove, HoldScope, Fence),
    /// To the source, directly or by way of the target.
    Fence(Fence),
    /// From the source to shard 0, with the partitions that have left.
    Detached(ShardMove, Vec<DetachedPartition>),
    /// From shard 0 to the target.
    Attach(ShardMove, Vec<DetachedPartition>),
    /// To all shards: the source's hold is over, and these partitions have moved. The source sends it if none has.
    Release(ShardMove),
    /// To shard 0, naming the source.
    Released(ShardId),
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

/// How much of an ask concerns some partitions.
pub(crate) enum Share {
    Nothing,
    Everything,
    /// These parts, which were taken out of it.
    Part(Ask),
}

impl Ask {
    /// Whether its answer may wait for followers, so that it has to be held before their fetches are. A member's
    /// [`ShareAsk::Leave`] stays behind its acknowledgements.
    pub(crate) fn is_write(&self) -> bool {
        matches!(
            self,
            Ask::Produce(_)
                | Ask::TransactionalProduce(..)
                | Ask::Group { .. }
                | Ask::GroupRequest { .. }
                | Ask::Transaction { .. }
                | Ask::ShareState { .. }
                | Ask::Share(ShareAsk::Acknowledge { .. } | ShareAsk::Leave { .. })
        )
    }

    /// Whether the halves of it, once split, get answers.
    pub(crate) fn is_answered(&self) -> bool {
        !matches!(self, Ask::Share(ShareAsk::Leave { .. }))
    }

    /// Whether every shard is asked to list its partitions.
    pub(crate) fn lists_partitions(&self) -> bool {
        matches!(
            self,
            Ask::LogSizes(_)
                | Ask::Diagnose(_)
                | Ask::Inspect(
                    InspectAsk::Sizes | InspectAsk::LogEnds | InspectAsk::Diagnostics(..)
                )
        )
    }

    /// Takes the parts of some partitions out of an ask that names others too. [`Answer::merge`] joins the two answers.
    pub(crate) fn split_off(&mut self, is_meant: &dyn Fn(PartitionId) -> bool) -> Share {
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
                    |it| is_meant(it.partition),
                    |parts| Ask::Produce(with(parts)),
                )
            }
            Ask::TransactionalProduce(transactional_id, ask) => {
                let with = produce(ask);
                split(
                    &mut ask.parts,
                    |it| is_meant(it.partition),
                    |parts| {
                        Ask::TransactionalProduce(transactional_id.clone(), Box::new(with(parts)))
                    },
                )
            }
            Ask::WriteMarkers(parts) => {
                split(parts, |it| is_meant(it.partition), Ask::WriteMarkers)
            }
            Ask::Read {
                parts,
                isolation,
                replicas,
            } => split(
                parts,
                |it| is_meant(it.partition),
                |parts| Ask::Read {
                    parts,
                    isolation: *isolation,
                    replicas: replicas.clone(),
                },
            ),
            Ask::ReadCompared { parts, terms } => split(
                parts,
                |it| is_meant(it.part.partition),
                |parts| Ask::ReadCompared {
                    parts,
                    terms: terms.clone(),
                },
            ),
            Ask::Replicate { follower, parts } => split(
                parts,
                |it| is_meant(it.part.partition),
                |parts| Ask::Replicate {
                    follower: *follower,
                    parts,
                },
            ),
            Ask::ReadSession(SessionRead {
                feed,
                parts,
                is_first,
                is_streaming,
            }) => split(
                parts,
                |it| is_meant(it.part.partition),
                |parts| {
                    Ask::ReadSession(SessionRead {
                        feed: feed.clone(),
                        parts,
                        is_first: *is_first,
                        is_streaming: *is_streaming,
                    })
                },
            ),
            Ask::Offsets { parts, isolation } => split(
                parts,
                |it| is_meant(it.partition),
                |parts| Ask::Offsets {
                    parts,
                    isolation: *isolation,
                },
            ),
            Ask::OffsetsWithin(parts, isolation, timeout_ms) => split(
                parts,
                |it| is_meant(it.partition),
                |parts| Ask::OffsetsWithin(parts, *isolation, *timeout_ms),
            ),
            Ask::DeleteRecords(parts, timeout_ms) => split(
                parts,
                |it| is_meant(it.partition),
                |parts| Ask::DeleteRecords(parts, *timeout_ms),
            ),
            Ask::MoveReplicas(parts) => {
                split(parts, |it| is_meant(it.partition), Ask::MoveReplicas)
            }
            Ask::ReplicaOffsets(parts) => split(parts, |it| is_meant(it.1), Ask::ReplicaOffsets),
            Ask::Inspect(InspectAsk::EpochEnds(parts)) => split(
                parts,
                |it| is_meant(it.partition),
                |parts| Ask::Inspect(InspectAsk::EpochEnds(parts)),
            ),
            Ask::Inspect(InspectAsk::Producers(parts)) => split(
                parts,
                |it| is_meant(it.1),
                |parts| Ask::Inspect(InspectAsk::Producers(parts)),
            ),
            Ask::Share(ShareAsk::Leave {
                member,
                partitions,
                releases,
            }) => split(
                partitions,
                |id| is_meant(*id),
                |partitions| {
                    Ask::Share(ShareAsk::Leave {
                        member: member.clone(),
                        partitions,
                        releases: *releases,
                    })
                },
            ),
            Ask::Group { partition, .. }
            | Ask::GroupRequest { partition, .. }
            | Ask::Transaction { partition, .. }
            | Ask::ShareState { partition, .. }
            | Ask::ListPage { partition, .. }
            | Ask::Share(ShareAsk::Acknowledge { partition, .. })
                if is_meant(*partition) =>
            {
                Share::Everything
            }
            // A share fetch goes from owner to owner, and ends without records at one that a partition has left.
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
            (Answer::ReplicaOffsets(parts), Answer::ReplicaOffsets(more)) => parts.extend(more),
            (Of(Inspected::EpochEnds(parts)), Of(Inspected::EpochEnds(more))) => parts.extend(more),
            (Of(Inspected::Producers(parts)), Of(Inspected::Producers(more))) => parts.extend(more),
            (answer, other) => unreachable!("{answer:?} and {other:?} do not answer one ask"),
        }
    }
}
