//! The progress of a traced request on the shards that own its partitions.

use crate::types::{NodeId, ReturnTo, ShardId};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64};

/// What the owners of a request's partitions have done with it.
#[derive(Clone, Copy)]
pub(crate) enum Milestone {
    Received,
    Validated,
    Written,
    Synced,
    Committed,
}

/// When the last of a request's partitions reached each [`Milestone`], and on which shard.
///
/// The owners write before they answer, and the connection's shard reads after it has the answers. That mail orders the
/// accesses.
#[derive(Debug)]
pub(crate) struct Milestones {
    pub(crate) request: ReturnTo,
    /// Microseconds on the monotonic clock in the upper 48 bits, and the shard in the others.
    reached: [AtomicU64; 5],
    follower: AtomicI32,
    is_awaited: AtomicBool,
}

impl Milestones {
    pub(crate) fn new(request: ReturnTo) -> Milestones {
        Milestones {
            request,
            reached: Default::default(),
            follower: AtomicI32::new(-1),
            is_awaited: AtomicBool::new(true),
        }
    }

    /// Whether the request has yet to end.
    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited.load(Relaxed)
    }

    pub(crate) fn end(&self) {
        self.is_awaited.store(false, Relaxed);
    }

    /// Returns whether no partition has reached it as late before.
    pub(crate) fn reach(&self, milestone: Milestone, shard: ShardId, at_us: u64) -> bool {
        let (latest, packed) = (
            &self.reached[milestone as usize],
            at_us << 16 | u64::from(shard.0),
        );
        // The partitions of one shard mostly have the same time, and a load is cheaper.
        latest.load(Relaxed) < packed && latest.fetch_max(packed, Relaxed) < packed
    }

    pub(crate) fn set_follower(&self, follower: NodeId) {
        self.follower.store(follower.0, Relaxed);
    }

    pub(super) fn follower(&self) -> Option<NodeId> {
        let follower = self.follower.load(Relaxed);
        (follower >= 0).then_some(NodeId(follower))
    }

    pub(super) fn get(&self, milestone: Milestone) -> Option<(ShardId, u64)> {
        let packed = self.reached[milestone as usize].load(Relaxed);
        (packed > 0).then_some((ShardId(packed as u16), packed >> 16))
    }
}
