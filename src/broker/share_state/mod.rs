//! The share coordinator (KIP-932), without I/O or clocks: the durable state of share partitions.
//!
//! Each partition of `__share_group_state` has a `Coordinator` for the share partitions that hash to it. Group
//! coordinators initialize, summarize and delete them; the leaders of their partitions read and write them.
//!
//! The log is not compacted. It holds a snapshot of each share partition and the updates since, and is deleted up to the
//! oldest snapshot that is needed. Quiet share partitions get a new snapshot, so that they do not hold the log back.
//!
//! # Invariants
//!
//! - A reply leaves once its record and all earlier ones are committed.
//! - Once a leader has read a share partition, no earlier leader can read or write it, until it is deleted.
//! - The start offset falls only by an initialization.
//! - Writes commute and may be repeated: on an overlap the higher delivery count wins, then the higher state.
//!
//! # Differences from Apache Kafka 4.4
//!
//! - Every read is written down, so a deposed coordinator cannot answer it with old state.
//! - A write is also fenced if its state epoch is too high: it is meant for a deleted group of the same name.
//! - An initialization with the current state epoch changes nothing, and is fenced if the state differs from it.
//! - An initialization keeps the stored leader epoch, so the fence outlasts the pruning of the log.
//! - A state records the partition's leader epoch, so that a leader notices when the log has lost what the state covers.
//! - The log is pruned only of what snapshots on disk replace.

mod batches;
mod call;
mod coordinator;
mod records;
pub(crate) mod rpc;

pub(crate) use call::*;
pub(crate) use coordinator::{Config, Coordinator, Pruning, Step};

use crate::metadata::{Image, SHARE_STATE_TOPIC_NAME, coordinator_in};
use crate::types::PartitionId;

/// The topic that holds the coordinators' state.
pub(crate) const TOPIC_NAME: &str = SHARE_STATE_TOPIC_NAME;

/// The partition whose leader coordinates a share partition, if the topic exists.
pub(crate) fn coordinator_partition(image: &Image, key: &ShareKey) -> Option<PartitionId> {
    coordinator_in(image.topic(TOPIC_NAME)?, &key.to_string())
}
