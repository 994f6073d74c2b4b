//! The readers that wait at a partition: long polls, fetch sessions and push links.

use crate::log::Isolation;
use crate::mail::{Outbox, ReadPart, ReadResult, Seen, SessionFeed};
use crate::mutation::{Mutation, planted};
use crate::shard::data::fetch::{Watch, wake};
use crate::shard::data::partitions::{PartitionSlot, Partitions, occupied};
use crate::types::{Few, PartitionId, ReturnTo};
use std::sync::Arc;

impl Partitions {
    /// Registers a long poll. It is woken at once if, since its read, a partition has got more records, a new leader
    /// epoch or a closed log.
    pub(crate) fn watch(
        &mut self,
        from: ReturnTo,
        isolation: Isolation,
        seen: Few<Seen>,
        bytes: u64,
        out: &mut Outbox,
    ) {
        self.unwatch(from);
        let mut slots = Few::with_capacity(seen.len());
        let mut moved = false;
        let follows_commits = self.follows_commits(isolation);
        for seen in seen {
            let awaits_download = seen.readable_to == ReadResult::AWAITS_DOWNLOAD
                && self.watches.downloading.contains(&seen.partition);
            match self.serving(seen.partition) {
                Ok((slot, partition)) => {
                    let log = partition.store.log();
                    moved |= seen.readable_to != log.bound(isolation) && !awaits_download
                        || seen
                            .high_watermark
                            .is_some_and(|seen| seen != log.high_watermark())
                        || partition.check_epoch(seen.epoch).is_err();
                    slots.push(slot);
                }
                Err(_) => moved = true,
            }
        }
        if moved && !planted(Mutation::LostWakeUp) {
            return wake(from, out);
        }
        let watch = Watch::new(bytes, slots);
        self.watches
            .add(&mut self.slots, from, watch, isolation, follows_commits);
    }

    /// Whether such a reader is a follower that serves consumers, and so also waits for commits.
    pub(crate) fn follows_commits(&self, isolation: Isolation) -> bool {
        isolation == Isolation::Replica && self.env.config.replication.sends_to_racks
    }

    pub(crate) fn unwatch(&mut self, from: ReturnTo) {
        self.watches.remove(&mut self.slots, from);
    }

    /// Subscribes a fetch session to a partition, if that is served here. The flag makes it streaming.
    #[inline]
    pub(crate) fn subscribe(
        &mut self,
        slot: PartitionSlot,
        feed: &Arc<SessionFeed>,
        read: (ReadPart, bool),
    ) {
        if let Some(partition) = &mut self.slots[slot.index()]
            && !partition.store.is_shut()
        {
            self.subscriptions.subscribe(slot, partition, feed, read);
        }
    }

    /// Publishes nothing of a partition to a session that is about to read it and to subscribe again.
    #[inline]
    pub(crate) fn pause_subscription(&mut self, slot: PartitionSlot, feed: &Arc<SessionFeed>) {
        self.subscriptions.pause(slot, feed);
    }

    /// Ends a partition's subscriptions, and has their sessions read it again.
    pub(crate) fn invalidate_subscriptions(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        self.subscriptions.invalidate(slot, out);
    }

    /// Wakes the long polls that have waited for what can be read now, and publishes the change to fetch sessions.
    #[inline(always)]
    pub(crate) fn wake_readers(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        if self.subscriptions.has_any(slot) {
            let partition = self.slots[slot.index()].as_mut().expect("a slot in use");
            self.subscriptions.publish_changes(slot, partition, out);
        }
        if self.push_links.has_any(slot) {
            let follows_commits = self.follows_commits(Isolation::Replica);
            let store = &occupied(&mut self.slots, slot).store;
            self.push_links.on_change(slot, store, follows_commits);
        }
        if !occupied(&mut self.slots, slot).watchers.is_empty() {
            self.watches.wake_satisfied(&mut self.slots, slot, out);
        }
    }

    /// A fetch has been told to wait for records from the remote tier.
    pub(crate) fn await_download(&mut self, id: PartitionId) {
        self.watches.downloading.insert(id);
    }

    pub(crate) fn end_download(&mut self, id: PartitionId, out: &mut Outbox) {
        if self.watches.downloading.remove(&id)
            && let Some(slot) = self.slot_of(id)
        {
            self.subscriptions.invalidate(slot, out);
            self.watches.wake_all(&mut self.slots, slot, out);
        }
    }

    /// Wakes every long poll and fetch session on a partition that goes away or changes its leader epoch, and ends its pushes.
    pub(crate) fn wake_watchers(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        self.push_links.end_for(slot, |_, _| true);
        self.subscriptions.invalidate(slot, out);
        self.watches.wake_all(&mut self.slots, slot, out);
    }
}
