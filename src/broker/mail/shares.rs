//! Messages between share sessions, on the shards of their connections, and the shards that lead their partitions.
//!
//! A fetch visits the owners of its partitions one after the other. An owner without records keeps it waiting and passes
//! it on. The first owner that has records or an error claims the fetch; otherwise it times out. So a new record wakes one
//! member, not all. If the records leave room in the response, a [`ShareCollection`] visits the owners once more for what
//! else they have. So the limits of a fetch hold over all shards.

use crate::io::FileRange;
use crate::metadata::Refusal;
use crate::share::{Acknowledgement, AcquiredRange, Budget, Member};
use crate::sorted::SortedMap;
use crate::types::{Few, PartitionId, ShardId};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug)]
pub(crate) enum ShareAsk {
    /// For `fetch.owners[hop]`. Answered once by one of the owners, unless the request has claimed it.
    Fetch { fetch: Arc<ShareFetch>, hop: usize },
    /// For `fetch.owners[hop]` of the collection. Answered by the last owner that it visits.
    Collect(Box<ShareCollection>),
    /// Answered when the outcome is stored.
    Acknowledge {
        member: Arc<Member>,
        partition: PartitionId,
        acknowledgements: Few<Acknowledgement>,
    },
    /// The session has dropped these partitions or, with `releases`, has ended. It is not answered.
    Leave {
        member: Arc<Member>,
        partitions: Few<PartitionId>,
        releases: bool,
    },
    /// From the shard itself: the log of the share partition with the sender's ticket has changed. It is not answered.
    Wake,
}

#[derive(Debug)]
pub(crate) struct ShareFetch {
    pub(crate) member: Arc<Member>,
    pub(crate) owners: Few<(ShardId, Few<PartitionId>)>,
    pub(crate) budget: Budget,
    /// The bytes that one partition must have to end the wait.
    pub(crate) bytes_min: u64,
    /// Otherwise the last owner answers it, with or without records.
    pub(crate) waits: bool,
    /// Set before the [`ShareAsk::Leave`] of a session that is closed or opened again. The fetch then gets no records.
    pub(crate) cancelled: Arc<AtomicBool>,
    /// It guards no other memory, so relaxed ordering suffices.
    pub(crate) claimed: AtomicBool,
}

/// A claimed fetch that has acquired records.
#[derive(Debug)]
pub(crate) struct ShareCollection {
    pub(crate) fetch: Arc<ShareFetch>,
    pub(crate) hop: usize,
    /// What is left of the fetch's.
    pub(crate) budget: Budget,
    pub(crate) parts: SortedMap<PartitionId, Result<Delivery, Refusal>>,
    /// Partitions that may have records as soon as their state is loaded or their log is read.
    pub(crate) unready: Few<PartitionId>,
    /// For its [`ShareAnswer`].
    pub(crate) lock_duration_ms: Option<i32>,
}

#[derive(Debug)]
pub(crate) struct ShareAnswer {
    /// The group's setting, if a share partition was at hand.
    pub(crate) lock_duration_ms: Option<i32>,
    pub(crate) outcome: ShareOutcome,
}

#[derive(Debug)]
pub(crate) enum ShareOutcome {
    Fetched(Vec<(PartitionId, Result<Delivery, Refusal>)>),
    Collected(Box<ShareCollection>),
    Acknowledged(PartitionId, Result<(), Refusal>),
}

/// Acquired records, and the batches that hold them.
#[derive(Default, Debug)]
pub(crate) struct Delivery {
    pub(crate) acquired: Vec<AcquiredRange>,
    pub(crate) batches: Few<FileRange>,
}

impl ShareFetch {
    /// Whether the caller is the first, and so has to answer.
    pub(crate) fn claim(&self) -> bool {
        !self.claimed.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed)
    }

    pub(crate) fn is_claimed(&self) -> bool {
        self.claimed.load(Ordering::Relaxed)
    }
}

impl Delivery {
    pub(crate) fn bytes(&self) -> u64 {
        self.batches.iter().map(|range| range.length).sum()
    }
}
