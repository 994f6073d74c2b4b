//! A shard's access to the metadata of remote segments. Shard 0 reads and writes it (`shard/tiers/catalog.rs`).

use super::{Service, ShardEnv};
use crate::config::{BrokerConfig, TopicTiering};
use crate::mail::{MetadataWaiter, Outbox, TiersMail};
use crate::metadata::{Image, Resource};
use crate::tiers::RemoteSegments;
use crate::types::{Now, PartitionId, ShardId};
use millstream_remote::{DeletionMark, SegmentMetadata};
use std::sync::Arc;

/// How long a DeleteRecords request waits for a store that does not answer, in microseconds.
const MARK_WAIT_US: u64 = 5_000_000;

/// A topic's settings of tiered storage. `None` if it has nothing to do with the remote tier, or this broker has none.
pub(crate) fn topic_tiering(
    broker: &BrokerConfig,
    image: &Image,
    topic: &str,
) -> Option<TopicTiering> {
    if !broker.has_tiered_storage() {
        return None;
    }
    TopicTiering::in_force(broker, image.config(&Resource::topic(topic))?)
}

impl ShardEnv {
    /// `None` unless this broker has a replica of the partition, it is tiered, and its metadata has been loaded.
    pub(crate) fn remote_segments(&self, id: PartitionId) -> Option<&Arc<RemoteSegments>> {
        self.remote_segments.get(&id)
    }

    /// Returns the previous index.
    pub(crate) fn replace_remote_segments(
        &mut self,
        id: PartitionId,
        segments: Option<Arc<RemoteSegments>>,
    ) -> Option<Arc<RemoteSegments>> {
        match segments {
            Some(segments) => self.remote_segments.insert(id, segments),
            None => self.remote_segments.remove(&id),
        }
    }

    /// Records a segment's state, for as long as that takes. `then` runs once [`ShardEnv::remote_segments`] has seen the
    /// record, which is dropped there if another leader's has made it invalid. A shutdown does not wait.
    pub(crate) fn write_remote_metadata<S: Service>(
        &mut self,
        segment: Arc<SegmentMetadata>,
        out: &mut Outbox,
        then: impl FnOnce(&mut S, &mut S::Context, Now, &mut Outbox) + Send + Sync + 'static,
    ) {
        TiersMail::Write(segment, self.await_metadata(then)).send(ShardId(0), out);
    }

    /// Runs `then` once [`ShardEnv::remote_segments`] has seen every record of the partition that is committed now.
    pub(crate) fn refresh_remote_metadata<S: Service>(
        &mut self,
        id: PartitionId,
        out: &mut Outbox,
        then: impl FnOnce(&mut S, &mut S::Context, Now, &mut Outbox) + Send + Sync + 'static,
    ) {
        TiersMail::Refresh(id, self.await_metadata(then)).send(ShardId(0), out);
    }

    /// Has a user's deletion noted in the store, so that neither a restore nor a reclaim brings its records back.
    pub(crate) fn mark_deletion(
        &mut self,
        now: Now,
        id: PartitionId,
        mark: DeletionMark,
        out: &mut Outbox,
    ) {
        let until_us = now.monotonic_us + MARK_WAIT_US;
        self.unmarked_deletions.insert(id, (mark, until_us));
        TiersMail::RecordsDeleted(id, mark).send(self.id, out);
    }

    /// Whether the partition's last deletion is still worth waiting for.
    pub(crate) fn is_marking_deletion(&self, now: Now, id: PartitionId) -> bool {
        let unmarked = self.unmarked_deletions.get(&id);
        unmarked.is_some_and(|(_, until_us)| now.monotonic_us < *until_us)
    }

    /// The store has the mark, or fails.
    pub(crate) fn end_marking_deletion(&mut self, id: PartitionId, mark: DeletionMark) {
        if self
            .unmarked_deletions
            .get(&id)
            .is_some_and(|(last, _)| *last == mark)
        {
            self.unmarked_deletions.remove(&id);
        }
    }

    fn await_metadata<S: Service>(
        &mut self,
        then: impl FnOnce(&mut S, &mut S::Context, Now, &mut Outbox) + Send + Sync + 'static,
    ) -> MetadataWaiter {
        let ticket = self.next_ticket();
        self.keep_detached(
            ticket,
            Box::new(move |shard, now, _, out| {
                S::resume(shard, now, out, |service, context, out| {
                    then(service, context, now, out)
                });
            }),
        );
        (self.id, ticket)
    }
}
