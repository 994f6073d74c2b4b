//! The messages by which shards get permission to serve `acks=1` (`cluster::acks_announcer`). None is answered.

use super::{Ask, Mail};
use crate::sorted::SortedSet;
use crate::types::{Desk, ShardId, TopicId};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(crate) enum AcksMail {
    /// A produce waits for this topic to be announced (to shard 0).
    Request(TopicId),
    /// Exactly these topics are announced (from shard 0).
    Permit(Arc<SortedSet<TopicId>>),
    /// Give up the topics that are not needed, and report the others (from shard 0).
    Review(Review),
    /// The topics that a shard still needs (to shard 0).
    Reviewed(Vec<TopicId>),
}

/// Which topics a shard still needs, given those with acknowledged records that are not committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Review {
    /// Also those that have had a produce with `acks=1` since the last review.
    Idle,
    /// No others. Until the next permission, `acks=1` waits for replication in all topics.
    Handover,
    /// Like a handover, but only those whose records a follower can still fetch.
    Shutdown,
}

impl AcksMail {
    pub(crate) fn is_for_announcer(&self) -> bool {
        matches!(self, AcksMail::Request(_) | AcksMail::Reviewed(_))
    }

    pub(crate) fn sent_by(self, shard: ShardId) -> Mail {
        let (from, ask) = (Desk::Cluster.of(shard), Ask::Acks(self));
        Mail::Ask { from, ask }
    }
}
