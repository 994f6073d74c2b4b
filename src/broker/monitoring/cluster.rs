//! The console's access to the rest of the cluster. A group's coordinator need not have a replica of the partitions
//! that the group consumes, so lag comes from their leaders.

use crate::metadata::Image;
use crate::metrics::TransactionReport;
use crate::sorted::SortedMap;
use crate::types::{Offset, PartitionId, ShardId};
use millstream_formats::internal::Waiting;
use std::ops::Range;
use std::sync::Arc;

/// Calls block for a bounded time, and omit what they could not learn in it.
pub(crate) trait Cluster: Send + Sync {
    /// This broker's current metadata.
    fn image(&self) -> Option<Arc<Image>>;

    /// This broker's transactions. `None` unless every shard responds, so that no counter goes back.
    fn transactions(&self) -> Option<TransactionReport>;

    /// This broker's online replicas of these partitions.
    fn local_logs(&self, partitions: &[PartitionId]) -> Vec<LocalLog>;

    /// The offsets of partitions from log start to high watermark, according to their leaders.
    fn offsets(
        &self,
        image: &Arc<Image>,
        partitions: &[PartitionId],
    ) -> SortedMap<PartitionId, Range<Offset>>;

    /// The first unconsumed record at each offset, fetched from the leaders in the given order.
    fn timestamps(
        &self,
        image: &Arc<Image>,
        records: &[(PartitionId, Offset)],
    ) -> Vec<((PartitionId, Offset), Waiting)>;
}

/// A replica on this broker.
pub(crate) struct LocalLog {
    pub(crate) id: PartitionId,
    pub(crate) shard: ShardId,
    /// From the log start to the high watermark.
    pub(crate) readable: Range<Offset>,
    pub(crate) is_led: bool,
}

/// The cluster during one scrape.
pub(super) struct ClusterView<'a> {
    pub(super) cluster: &'a dyn Cluster,
    pub(super) image: Arc<Image>,
}
