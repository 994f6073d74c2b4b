//! The leader's side of share groups (KIP-932), without I/O or clocks: which member holds which record of a partition.
//!
//! `shard/shares` runs one [`SharePartition`] per group and partition, reads the log for it, and stores its state with the
//! share coordinator.

mod dead_letters;
mod partition;
#[cfg(test)]
mod tests;
mod truncation;

pub(crate) use dead_letters::{Cause, DeadLetter, Origin, encode_dead_letters};
pub(crate) use partition::SharePartition;
pub(crate) use truncation::{start_after_epoch_end, start_after_truncation};

use crate::types::Offset;
use std::sync::Arc;

/// A member of a share group, in one share session.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Member {
    pub(crate) group: Arc<str>,
    pub(crate) id: Box<str>,
    /// Unique on this broker. The end of a session releases only its own records, not those of a later one.
    pub(crate) session: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AcknowledgeType {
    /// The offset has no record.
    Gap,
    Accept,
    Release,
    Reject,
    Renew,
}

/// One acknowledge type for the offsets `first..=last`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Acknowledgement {
    pub(crate) first: Offset,
    pub(crate) last: Offset,
    pub(crate) kind: AcknowledgeType,
}

/// Offsets `first..=last` that a member has acquired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AcquiredRange {
    pub(crate) first: Offset,
    pub(crate) last: Offset,
    pub(crate) delivery_count: i16,
}

/// What the log holds from some offset up to `last`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(crate) last: Offset,
    /// The size of the batch, or `None` for offsets that are not delivered: gaps and aborted records.
    pub(crate) batch_bytes: Option<u32>,
    /// The batch holds a transaction marker.
    pub(crate) is_marker: bool,
}

/// What one ShareFetch may still acquire, over all of its partitions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub(crate) records: i64,
    pub(crate) bytes: i64,
    /// An acquired range ends with the batch in which it reaches this length.
    pub(crate) range_length: i64,
    /// KIP-1206's `record_limit` mode. Otherwise the last batch is acquired whole.
    pub(crate) is_strict: bool,
    /// Nothing is acquired yet, so a batch is sent whatever its size.
    pub(crate) is_unused: bool,
}

impl AcknowledgeType {
    pub(crate) fn from_code(code: i8) -> Option<AcknowledgeType> {
        use AcknowledgeType::*;
        [Gap, Accept, Release, Reject, Renew]
            .get(usize::try_from(code).ok()?)
            .copied()
    }
}

impl Budget {
    pub(crate) fn is_spent(&self) -> bool {
        self.records <= 0 || self.bytes <= 0
    }
}
