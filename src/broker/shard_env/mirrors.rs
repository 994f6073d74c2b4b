//! What a shard tells those that run its mirrors: its own copiers, and the broker's mirror service.

use super::ShardEnv;
use crate::mail::{FetchedBatches, RecordRead, ReplicaNews};
use crate::sorted::SortedSet;
use crate::types::PartitionId;
use millstream_client::internal::MirrorService;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct MirrorNotes {
    /// A mirror or the role of one of its partitions has changed since the copiers last looked.
    pub(crate) has_changed: bool,
    /// The partitions that are about to leave for another shard, and so take no copied batches.
    pub(crate) departing: SortedSet<PartitionId>,
    /// Records that were read for the copiers, and that they have yet to take.
    pub(crate) records: Vec<(RecordRead, Result<FetchedBatches, String>)>,
    /// `None` in a program without one.
    pub(crate) service: Option<Arc<dyn MirrorService>>,
}

impl ShardEnv {
    pub(crate) fn note_mirror_change(&mut self) {
        if !std::mem::replace(&mut self.mirrors.has_changed, true) {
            // `ReplicaNews` is released and gains no variant. This one only has all services of the cluster driven.
            self.replica_news.push(ReplicaNews::LeaderRequests);
        }
    }

    pub(crate) fn note_mirror_record(
        &mut self,
        read: RecordRead,
        result: Result<FetchedBatches, String>,
    ) {
        self.mirrors.records.push((read, result));
        self.note_mirror_change();
    }

    /// An image is in force that has mirrors, or has ended the last one.
    pub(crate) fn note_mirror_image(&mut self) {
        self.note_mirror_change();
        if let Some(service) = self.mirrors.service.as_ref().filter(|_| self.id.0 == 0) {
            service.wake();
        }
    }
}
