//! The messages by which shards get permission to serve `acks=1` (`cluster::acks_announcer`). None is answered.

use super::{Ask, Mail};
use crate::sorted::SortedSet;
use crate::types::{Desk, Now, ShardId, TopicId};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

#[derive(Clone, Debug)]
pub(crate) enum AcksMail {
    /// A produce waits for this topic to be announced (to shard 0).
    Request(TopicId),
    /// Exactly these topics are announced (from shard 0).
    Permit(Arc<SortedSet<TopicId>>),
    /// The broker's lease, at the start and whenever it is valid again (from shard 0).
    Lease(Lease),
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
    /// Like a handover, once a shutdown has no follower left to wait for.
    Departure,
}

/// The time until which no controller replaces this broker as the leader of an announced topic. Shard 0 sets it, and all shards
/// read it. The default never ends.
#[derive(Clone, Debug)]
pub(crate) struct Lease(Arc<LeaseEnd>);

#[derive(Debug)]
struct LeaseEnd {
    monotonic_us: AtomicU64,
    /// The monotonic clock stands still while the machine is suspended.
    wall_ms: AtomicI64,
}

impl Default for Lease {
    fn default() -> Lease {
        Lease(Arc::new(LeaseEnd {
            monotonic_us: u64::MAX.into(),
            wall_ms: i64::MAX.into(),
        }))
    }
}

impl Lease {
    #[inline(always)]
    pub(crate) fn is_valid(&self, now: Now) -> bool {
        now.monotonic_us < self.0.monotonic_us.load(Relaxed)
            && now.wall.0 < self.0.wall_ms.load(Relaxed)
    }

    /// `None` revokes it.
    pub(crate) fn set_end(&self, end: Option<Now>) {
        let (monotonic_us, wall_ms) = end.map_or((0, i64::MIN), |it| (it.monotonic_us, it.wall.0));
        self.0.monotonic_us.store(monotonic_us, Relaxed);
        self.0.wall_ms.store(wall_ms, Relaxed);
    }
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
