//! Messages between the reader and writer of `__remote_log_metadata`, on shard 0, and the other shards.

use super::{Mail, Outbox};
use crate::tiers::RemoteSegments;
use crate::types::{PartitionId, ShardId};
use millstream_remote::{DeletionMark, SegmentMetadata};
use std::sync::Arc;

/// A continuation that waits for [`TiersMail::Done`]: its shard and its ticket.
pub(crate) type MetadataWaiter = (ShardId, u64);

#[derive(Debug)]
pub(crate) enum TiersMail {
    /// To shard 0: record a segment's state.
    Write(Arc<SegmentMetadata>, MetadataWaiter),
    /// To shard 0: read a partition's records to their end.
    Refresh(PartitionId, MetadataWaiter),
    /// To all shards: a partition's new index, or that it is no longer followed.
    Published(PartitionId, Option<Arc<RemoteSegments>>),
    /// To the partition's own shard: note a user's deletion in the store.
    RecordsDeleted(PartitionId, DeletionMark),
    /// The write or refresh with this ticket has been published.
    Done(u64),
}

impl TiersMail {
    pub(crate) fn send(self, to: ShardId, out: &mut Outbox) {
        out.mail.push_back((to, Mail::Tiers(Box::new(self))));
    }
}
