//! Advances a partition's high watermark, and releases what waits for it: the responses to producers, the replies of
//! coordinators, and fetches. Code that extends a log or hears from a follower calls [`Partitions::commit`], the only
//! place that derives the high watermark from the partition's leadership.
//!
//! A replicated batch passes here at least twice. Its completed write wakes the log's readers (`fetch/wake.rs`), which
//! queues its push. Each follower's confirmation, or its next fetch, may then advance the high watermark.

use crate::mail::{Outbox, Produced, ReplicaNews, WhyRefused};
use crate::metrics::{Logs, WaitFor};
use crate::shard::data::leadership::Leadership;
use crate::shard::data::partitions::{PartitionSlot, Partitions, occupied};
use crate::shard::data::waiters::{Acks, PendingAck};
use crate::types::{Now, Offset};
use crate::wire::ErrorCode;

/// How soon an expired produce is checked again while it still waits for this broker's own disk.
const RECHECK_US: u64 = 100_000;

impl Partitions {
    /// Updates the high watermark after the log or a replica has advanced, and releases the produces and fetches that
    /// have waited for it.
    pub(crate) fn commit(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        self.commit_inline(now, slot, out);
    }

    /// [`Partitions::commit`] for the completion of appends.
    #[inline(always)]
    pub(crate) fn commit_inline(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        let partition = self.slots[slot.index()].as_mut().expect("a slot in use");
        let replica_end = partition.store.log().replica_end();
        let committed = partition.leadership.high_watermark(now, replica_end);
        let before = partition.store.log().high_watermark();
        partition.store.set_high_watermark(committed);
        if partition.leadership.is_shared() {
            self.replica_timers.on_commit(
                now,
                slot,
                partition.leadership.waits_for_others(),
                &self.env.config,
            );
            if partition.config.cleanup_policy.compact
                && committed > before
                && !matches!(partition.leadership, Leadership::Following { high_watermark } if high_watermark > committed)
            {
                let retention_ms = partition.config.delete_retention_ms;
                partition
                    .store
                    .note_caught_up(retention_ms, now, &mut out.operations);
            }
        }
        if let Some(coordinator) = &mut partition.groups {
            coordinator.on_high_watermark(
                partition.store.log().high_watermark(),
                &mut self.leader_channel,
                out,
            );
        }
        if self.traces.is_active() {
            self.traces
                .on_commit(now, self.env.id, slot, partition, &mut self.responses);
        }
        let high_watermark = partition.store.log().high_watermark();
        let answered_end = match partition.waiters.has_leader_acks() {
            true => partition.answered_end(now, &self.announced),
            false => high_watermark,
        };
        partition.waiters.release(
            answered_end,
            high_watermark,
            #[inline(always)]
            |ack| {
                self.metrics.acknowledged(ack.since_us, now.monotonic_us);
                if partition.leadership.waits_for_others() && ack.acks != Acks::Leader {
                    self.metrics
                        .record_replication(ack.since_us, now.monotonic_us);
                }
                if self.metrics.waits.is_long(ack.since_us, now.monotonic_us) {
                    let (leadership, acks) = (&partition.leadership, ack.acks);
                    record_wait(
                        &mut self.metrics,
                        leadership,
                        acks,
                        ack.last,
                        ack.since_us,
                        now,
                    );
                }
                let error =
                    match partition.leadership.has_enough_replicas() || ack.acks == Acks::Leader {
                        true => ErrorCode::NONE,
                        false => ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
                    };
                self.responses.acknowledge(ack, error, out);
            },
        );
        if !partition.watchers.is_empty()
            || self.subscriptions.has_any(slot)
            || self.push_links.has_any(slot)
        {
            self.wake_readers(slot, out);
        }
    }

    /// Has the response for an appended batch wait for [`Partitions::commit`], or for its request's timeout.
    #[inline(always)]
    pub(super) fn await_commit(&mut self, slot: PartitionSlot, ack: PendingAck, out: &mut Outbox) {
        let is_leaving = self.env.is_leaving;
        let partition = occupied(&mut self.slots, slot);
        let awaits_followers = ack.acks != Acks::Leader || partition.leader_acks.is_held();
        if is_leaving && awaits_followers && partition.leadership.waits_for_others() {
            return self.responses.add(ack.place, not_leader(), out);
        }
        if ack.acks == Acks::Leader {
            partition.leader_acks.on_append(ack.last);
            if awaits_followers {
                self.announced.request(partition.id.topic, self.env.id, out);
            }
        }
        let due_us = ack.until_us();
        partition.waiters.insert(ack);
        let is_first = partition.acks_due_us.is_none_or(|first| due_us < first);
        if partition.leadership.waits_for_others() && is_first {
            self.set_acks_due(slot, Some(due_us));
        }
    }

    /// The broker stops, so followers fetch no more. The producers that wait for them retry at the next leader, which may
    /// have their records.
    pub(crate) fn give_shared_acks_up(&mut self, out: &mut Outbox) {
        for slot in self.all_slots() {
            let Some(partition) = &mut self.slots[slot.index()] else {
                continue;
            };
            if partition.leadership.waits_for_others() {
                let is_held = partition.leader_acks.is_held();
                for ack in partition.waiters.take_uncommitted(is_held) {
                    self.responses.add(ack.place, not_leader(), out);
                }
            }
        }
    }

    /// Answers produces that have waited for followers as long as they may. Their batches are in the log, and may
    /// be committed later.
    pub(crate) fn give_late_acks_up(&mut self, now: Now, out: &mut Outbox) {
        while let Some((due_us, slot)) = self.late_acks.first().copied()
            && due_us <= now.monotonic_us
        {
            self.late_acks.pop_first();
            // The partition may be gone, and another one in its slot.
            let partition = self.slots.get_mut(slot.index()).and_then(Option::as_mut);
            let Some(partition) = partition.filter(|it| it.acks_due_us == Some(due_us)) else {
                continue;
            };
            let replica_end = partition.store.log().replica_end();
            let late = partition.waiters.take_late(replica_end, now.monotonic_us);
            for ack in &late {
                record_wait(
                    &mut self.metrics,
                    &partition.leadership,
                    ack.acks,
                    ack.last,
                    ack.since_us,
                    now,
                );
            }
            let next = partition.waiters.due_us();
            let next = next.map(|next| next.max(now.monotonic_us + RECHECK_US));
            self.set_acks_due(slot, next);
            for ack in late {
                let produced = ack.appended.result(ErrorCode::REQUEST_TIMED_OUT);
                self.responses.add(ack.place, produced, out);
            }
        }
    }

    fn set_acks_due(&mut self, slot: PartitionSlot, due_us: Option<u64>) {
        let before = std::mem::replace(&mut self.slot(slot).acks_due_us, due_us);
        if let Some(before) = before {
            self.late_acks.remove(&(before, slot));
        }
        if let Some(due_us) = due_us {
            self.late_acks.insert((due_us, slot));
        }
    }

    pub(crate) fn acks_due_us(&self) -> Option<u64> {
        self.late_acks.first().map(|(due_us, _)| *due_us)
    }

    /// Has all producers that wait for a partition look for its leader.
    pub(crate) fn send_producers_away(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        for ack in self.slot(slot).waiters.take() {
            self.responses.add(ack.place, not_leader(), out);
        }
    }

    /// Has the producers whose batches are not yet written look for the partition's leader.
    pub(crate) fn send_unwritten_away(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        let partition = self.slot(slot);
        for ack in partition.waiters.take_from(partition.store.log().log_end()) {
            self.responses.add(ack.place, not_leader(), out);
        }
    }

    /// Fails the produces whose batches are not written. Written batches keep waiting for the other replicas, unless the
    /// log is offline.
    pub(crate) fn fail_appends(&mut self, slot: PartitionSlot, why: &str, out: &mut Outbox) {
        let partition = self.slot(slot);
        let log_end = match partition.store.is_offline() {
            true => Offset(0),
            false => partition.store.log().log_end(),
        };
        for ack in partition.waiters.take_from(log_end) {
            let mut failed = Produced::refused(ErrorCode::KAFKA_STORAGE_ERROR);
            failed.why = Some(Box::new(WhyRefused {
                records: Vec::new(),
                message: format!("the broker cannot write to its disk: {why}"),
            }));
            self.responses.add(ack.place, failed, out);
        }
    }

    /// Sends AlterPartition to the controller if the leader wants another ISR.
    pub(crate) fn want_change(&mut self, now: Now, slot: PartitionSlot) {
        let partition = self.slot(slot);
        let id = partition.id;
        // Followers of a log that has failed fall behind, and one of them is to lead.
        if let Leadership::Leading(leadership) = &mut partition.leadership
            && !partition.store.is_offline()
            && let Some(change) = leadership.change_wanted(now)
        {
            self.env
                .replica_news
                .push(ReplicaNews::Change { id, change });
        }
    }
}

#[cold]
#[inline(never)]
fn record_wait(
    metrics: &mut Logs,
    leadership: &Leadership,
    acks: Acks,
    last: Offset,
    since_us: u64,
    now: Now,
) {
    let what = match leadership {
        Leadership::Leading(leadership) if acks != Acks::Leader => {
            WaitFor::Replication(leadership.slowest_follower(last, now))
        }
        _ => WaitFor::LocalCommit,
    };
    metrics.waits.record(what, since_us, now.monotonic_us);
}

/// The response that has a producer look for the leader and retry.
fn not_leader() -> Produced {
    Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER)
}
