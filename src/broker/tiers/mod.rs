//! Tiered storage (KIP-405) without I/O: what is known of a partition's remote segments, and what follows from it.
//!
//! Leaders record the life of each remote segment in `__remote_log_metadata`. Shard 0 of every broker replays the
//! partitions of that topic that cover its replicas ([`MetadataReplay`]), and gives all shards an immutable index of each
//! tiered partition ([`RemoteSegments`]). `shard/tiers` performs the I/O.

pub(crate) mod copy;
pub(crate) mod epochs;
pub(crate) mod expiry;
pub(crate) mod grace;
mod index;
pub(crate) mod pacing;
pub(crate) mod rebuild;
mod replay;
mod restore;

#[cfg(test)]
mod tests;

pub use index::{History, Located, RemoteSegments, SegmentIndexer};
pub(crate) use replay::{MetadataReplay, NextRead};
pub use restore::{
    SegmentRun, TailSegment, check_indexes, newest_segment, segment_runs, tail_segment,
};
