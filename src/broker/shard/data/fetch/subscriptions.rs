//! Fetch sessions at the shard that owns their partitions. Reading a partition subscribes the session to it, and the
//! owner publishes every later change to the session's [`SessionFeed`]. An idle partition is not read again.
//!
//! Code that moves an offset of a log calls `Partitions::wake_readers`. Code that changes anything else in the outcome
//! of a read (the role, the leader epoch, the store) calls `Partitions::wake_watchers`.
//!
//! A small append is copied, and the copy travels with the change that announces its records, so the response needs no
//! read of the file.
//!
//! A consumer on another shard would pay two messages for each read, so its subscription is *streaming*: it follows the
//! end of the log by itself, and publishes each stretch of new records.
//!
//! Sessions do not unsubscribe. A subscription ends after [`CHANGES_MAX`] changes or, unless it is streaming, with the
//! first records that no request waits for. Those of closed sessions are dropped before a partition's list grows.

use super::results::{offsets_of, read_slice_at};
use super::watches::wake;
use crate::io::AppendedBytes;
use crate::log::{Isolation, ReadEnd};
use crate::mail::{
    LogOffsets, Outbox, PartitionChange, ReadPart, ReadResult, Replicas, SessionFeed, TailRecords,
};
use crate::mutation::{Mutation, planted};
use crate::shard::data::PartitionSlot;
use crate::shard::data::leadership::Leadership;
use crate::shard::data::partition::Partition;
use crate::store::{Found, Store, Want};
use crate::types::{Offset, Prefetch};
use std::sync::{Arc, Weak};

/// The weight of a change that wakes a request whatever its `min_bytes`.
const URGENT: u64 = u64::MAX;

/// Changes that a subscription publishes before the session has to renew it by a read. This bounds the feed.
const CHANGES_MAX: u8 = 32;

/// The processor prefetches the rest of a longer list by itself.
const PREFETCHED_MAX: usize = 4;

/// A session's subscription to one partition.
struct Subscription {
    feed: Weak<SessionFeed>,
    /// If it is streaming, the offset is where the last read or change has ended.
    part: ReadPart,
    is_streaming: bool,
    /// The state of the log at the last read or publication.
    read_end: ReadEnd,
    offsets: LogOffsets,
    /// Changes since the last read.
    published: u8,
    /// A read that renews it is under way, and reports the changes itself.
    is_paused: bool,
    /// The last small append, until the session may read it.
    appended: Option<Arc<AppendedBytes>>,
}

/// The fetch sessions of each slot.
#[derive(Default)]
pub(crate) struct Subscriptions(Vec<Vec<Subscription>>);

impl Subscriptions {
    pub(crate) fn subscribe(
        &mut self,
        slot: PartitionSlot,
        partition: &mut Partition,
        feed: &Arc<SessionFeed>,
        (mut part, is_streaming): (ReadPart, bool),
    ) {
        let slot = slot.index();
        if let Some(follower) = feed.params.follower
            && let Leadership::Leading(leadership) = &mut partition.leadership
        {
            leadership.track_session(follower, &feed.last_fetch);
        }
        if self.0.len() <= slot {
            self.0.resize_with(slot + 1, Vec::new);
        }
        let subscriptions = &mut self.0[slot];
        let (store, isolation) = (&partition.store, feed.params.isolation);
        debug_assert!(
            subscriptions
                .iter()
                .all(|subscription| subscription.is_paused || subscription.is_current(store)),
            "a change of {:?} was not published",
            part.partition
        );
        let (read_end, offsets) = (
            store.log().read_end(isolation),
            offsets_of(store, isolation),
        );
        if is_streaming {
            part.offset = store.log().bound(isolation);
        }
        if let Some(own) = find(subscriptions, feed) {
            (own.part, own.read_end, own.offsets) = (part, read_end, offsets);
            (own.published, own.is_paused, own.is_streaming) = (0, false, is_streaming);
            return;
        }
        if subscriptions.len() == subscriptions.capacity() {
            subscriptions.retain(|subscription| subscription.feed.strong_count() > 0);
        }
        subscriptions.push(Subscription {
            feed: Arc::downgrade(feed),
            part,
            is_streaming,
            read_end,
            offsets,
            published: 0,
            is_paused: false,
            appended: None,
        });
    }

    /// Holds back a session's changes until its next [`Subscriptions::subscribe`].
    #[inline]
    pub(crate) fn pause(&mut self, slot: PartitionSlot, feed: &Arc<SessionFeed>) {
        if let Some(subscriptions) = self.0.get_mut(slot.index())
            && let Some(own) = find(subscriptions, feed)
        {
            own.is_paused = true;
        }
    }

    #[inline]
    pub(crate) fn has_any(&self, slot: PartitionSlot) -> bool {
        self.0
            .get(slot.index())
            .is_some_and(|list| !list.is_empty())
    }

    pub(crate) fn prefetch(&self, slot: PartitionSlot, prefetch: Prefetch) {
        if let Some(list) = self.0.get(slot.index()) {
            let first = &list[..list.len().min(PREFETCHED_MAX)];
            prefetch(first.as_ptr().cast(), size_of_val(first));
        }
    }

    /// Gives a partition's subscriptions a copy of the append that a write has completed, before the store takes it.
    #[inline(never)]
    pub(crate) fn share_append(&mut self, slot: PartitionSlot, copy: &Arc<AppendedBytes>) {
        for subscription in self.0.get_mut(slot.index()).into_iter().flatten() {
            subscription.appended = Some(copy.clone());
        }
    }

    /// Publishes the new records and offsets of a partition that has subscriptions.
    #[inline(never)]
    pub(crate) fn publish_changes(
        &mut self,
        slot: PartitionSlot,
        partition: &mut Partition,
        out: &mut Outbox,
    ) {
        self.0[slot.index()].retain_mut(|subscription| {
            subscription.is_paused || subscription.publish(partition, out)
        });
    }

    /// Ends a partition's subscriptions, and has their sessions read it again.
    pub(crate) fn invalidate(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        let Some(subscriptions) = self.0.get_mut(slot.index()) else {
            return;
        };
        for Subscription { feed, part, .. } in std::mem::take(subscriptions) {
            if let Some(feed) = feed.upgrade()
                && !planted(Mutation::SessionNotInvalidated)
                && let Some(request) =
                    feed.publish(part.index, PartitionChange::Stale, None, URGENT)
            {
                wake(request, out);
            }
        }
    }
}

impl Subscription {
    /// Publishes what has changed, if anything. Returns whether the subscription continues.
    fn publish(&mut self, partition: &mut Partition, out: &mut Outbox) -> bool {
        let Some(feed) = self.feed.upgrade() else {
            return false;
        };
        let mut bytes = partition
            .store
            .log()
            .more_since(&mut self.read_end, feed.params.isolation);
        let offsets = offsets_of(&partition.store, feed.params.isolation);
        let before = std::mem::replace(&mut self.offsets, offsets);
        let wait = feed.current_wait();
        if (bytes == 0 && before == offsets)
            || (planted(Mutation::SessionNotNotified) && wait.is_none())
        {
            return true;
        }
        let appended = self.appended.take_if(|_| bytes > 0);
        self.published += 1;
        let ends = self.published == CHANGES_MAX
            || self.part.offset < offsets.log_start
            || (bytes > 0 && wait.is_none() && !self.is_streaming);
        let change = if ends {
            // A request may have begun to wait meanwhile, and would miss the changes after this one.
            bytes = URGENT;
            PartitionChange::Stale
        } else if bytes == 0 {
            PartitionChange::Offsets(offsets)
        } else {
            match (self.locate(&feed, partition, out), wait) {
                (result, _) if self.is_streaming => {
                    self.continue_tail(result, partition.store.log().bound(feed.params.isolation))
                }
                (Some(result), Some(wait)) => PartitionChange::Records(result, wait),
                _ => PartitionChange::Stale,
            }
        };
        if feed.params.follows_commits && before.high_watermark != offsets.high_watermark {
            bytes = URGENT;
        }
        if let Some(request) = feed.publish(self.part.index, change, appended, bytes) {
            wake(request, out);
        }
        !ends
    }

    /// The change that takes a streaming subscription to the offset `to`.
    #[inline(never)]
    fn continue_tail(&mut self, located: Option<ReadResult>, to: Offset) -> PartitionChange {
        let from = std::mem::replace(&mut self.part.offset, to);
        match located.filter(|result| result.aborted.is_empty()) {
            Some(ReadResult {
                range: Some(range),
                first_batch,
                base_offset,
                is_sealed,
                ..
            }) => PartitionChange::Tail(TailRecords {
                from,
                to,
                offsets: self.offsets,
                file: range.file.identity(),
                position: range.position,
                length: range.length,
                first_batch,
                base_offset,
                is_sealed,
            }),
            _ => PartitionChange::Stale,
        }
    }

    /// The records for a waiting request, which saves it a round trip. `None` if they take a disk read or the choice of
    /// a replica. A request waits only after successful reads, whose checks hold until the subscription is invalidated.
    fn locate(
        &self,
        feed: &SessionFeed,
        partition: &mut Partition,
        out: &mut Outbox,
    ) -> Option<ReadResult> {
        let may_redirect = matches!(feed.params.replicas, Replicas::InRack(_))
            && partition.leadership.waits_for_others();
        let is_unconfirmed = feed.params.isolation == Isolation::ReadCommitted
            && partition
                .store
                .log()
                .has_unconfirmed_aborts(self.part.offset);
        // The end of a long transaction releases records whose base offsets have to be checked.
        let is_old = feed.params.isolation != Isolation::Replica
            && !(partition.store.log()).is_among_last_appends(self.part.offset);
        if may_redirect || is_unconfirmed || is_old || partition.store.is_shut() {
            return None;
        }
        let want = Want {
            offset: self.part.offset,
            bytes_max: self.part.bytes_max,
            isolation: feed.params.isolation,
        };
        match partition.store.locate(&want, &mut out.operations) {
            Found::Slice(slice) if !partition.store.log().may_hold_emptied(slice.segment) => {
                Some(read_slice_at(partition, &want, slice, self.offsets))
            }
            _ => None,
        }
    }

    fn is_current(&self, store: &Store) -> bool {
        self.feed.upgrade().is_none_or(|feed| {
            self.offsets == offsets_of(store, feed.params.isolation)
                && store
                    .log()
                    .more_since(&mut { self.read_end }, feed.params.isolation)
                    == 0
        })
    }
}

#[inline]
fn find<'a>(
    subscriptions: &'a mut [Subscription],
    feed: &Arc<SessionFeed>,
) -> Option<&'a mut Subscription> {
    let mut subscriptions = subscriptions.iter_mut();
    subscriptions.find(|subscription| subscription.feed.as_ptr() == Arc::as_ptr(feed))
}
