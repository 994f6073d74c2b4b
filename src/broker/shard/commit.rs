//! How far a partition is committed, and what goes on then: the answers to producers, the groups' replies, long
//! polls. Code that moves a log or hears of a follower calls [`Partitions::commit`], the one place where the partition's
//! leadership is asked.

use super::checkpoints::HighWatermark;
use super::mail::Produced;
use super::produce::PendingAck;
use super::{ControlMessage, Outbox, Partitions, Shard};
use crate::metrics::FollowerReport;
use crate::replica;
use crate::types::{Now, Offset};
use crate::wire::ErrorCode;
use std::collections::VecDeque;

/// The replicas that must have a record before it is committed.
#[derive(Debug)]
pub(super) enum Leadership {
    /// This replica, which is the only one.
    Alone,
    /// This replica and followers that are in sync.
    Leading(Box<replica::Leadership>),
    /// Another broker leads, and has said that everything before is committed.
    Following {
        /// As it said.
        high_watermark: Offset,
    },
}

impl Leadership {
    /// The high watermark, where this replica stands there.
    #[inline]
    fn high_watermark(&mut self, now: Now, replica_end: Offset) -> Offset {
        match self {
            Leadership::Alone => replica_end,
            Leadership::Leading(leadership) => leadership.appended(now, replica_end),
            Leadership::Following { high_watermark } => replica_end.min(*high_watermark),
        }
    }

    /// Whether this broker leads the partition.
    #[inline]
    pub(super) fn leads(&self) -> bool {
        !matches!(self, Leadership::Following { .. })
    }

    /// Whether a producer's records may be appended that are to be acknowledged so.
    #[inline]
    pub(super) fn accepts(&self, acks: Acks) -> Result<(), ErrorCode> {
        match self {
            Leadership::Alone => Ok(()),
            Leadership::Leading(leadership) => {
                let acks = if acks == Acks::Leader { 1 } else { -1 };
                let accepted = leadership.accepts(acks);
                accepted.map_err(|_| ErrorCode::NOT_ENOUGH_REPLICAS)
            }
            Leadership::Following { .. } => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    /// Whether everything is committed here that an earlier leader may have told a consumer (KIP-207).
    pub(super) fn has_proven_end(&self) -> bool {
        match self {
            Leadership::Leading(leadership) => leadership.proven_high_watermark().is_some(),
            Leadership::Alone | Leadership::Following { .. } => true,
        }
    }

    /// Whether what is committed is on as many brokers as `min.insync.replicas` wants.
    pub(super) fn has_enough_replicas(&self) -> bool {
        match self {
            Leadership::Leading(leadership) => leadership.in_sync() != replica::MinInSync::Under,
            Leadership::Alone | Leadership::Following { .. } => true,
        }
    }

    /// Committed records that a follower lacks whose log ends there.
    pub(super) fn lag(&self, end: Offset) -> u64 {
        match self {
            Leadership::Following { high_watermark } => {
                u64::try_from(high_watermark.0 - end.0).unwrap_or(0)
            }
            Leadership::Alone | Leadership::Leading(_) => 0,
        }
    }

    /// How far the followers are.
    pub(super) fn followers(&self, now: Now) -> Vec<FollowerReport> {
        let Leadership::Leading(leadership) = self else {
            return Vec::new();
        };
        let followers = leadership.followers(now).map(|it| FollowerReport {
            broker: it.id,
            records: it.lag_records.unsigned_abs(),
            ms: it.lag_ms,
        });
        followers.collect()
    }

    /// Whether other brokers have the partition, too.
    #[inline]
    pub(super) fn is_shared(&self) -> bool {
        !matches!(self, Leadership::Alone)
    }

    /// Whether a record may have to wait for other brokers.
    #[inline]
    pub(super) fn waits_for_others(&self) -> bool {
        matches!(self, Leadership::Leading(_))
    }
}

/// What a producer waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Acks {
    /// acks=1, and acks=0 too: this replica has the batch.
    Leader,
    /// acks=-1: it is committed, before that time if others are to be waited for.
    All { until_us: u64 },
}

impl Acks {
    /// As a request says it.
    #[inline]
    pub(super) fn new(acks: i16, timeout_ms: i32, now: Now) -> Acks {
        match acks {
            -1 => {
                let timeout_us = u64::from(timeout_ms.max(0).unsigned_abs()) * 1000;
                Acks::All {
                    until_us: now.monotonic_us + timeout_us,
                }
            }
            _ => Acks::Leader,
        }
    }
}

/// A partition's produces that wait, by the last offset of their batch.
#[derive(Default)]
pub(super) struct Waiters {
    /// For the high watermark.
    committed: VecDeque<PendingAck>,
    /// For this replica.
    written: VecDeque<PendingAck>,
}

impl Waiters {
    pub(super) fn insert(&mut self, ack: PendingAck) {
        let queue = match ack.acks {
            Acks::All { .. } => &mut self.committed,
            Acks::Leader => &mut self.written,
        };
        // Only the duplicate of a batch still in flight arrives out of order.
        if queue.back().is_none_or(|newest| newest.last <= ack.last) {
            return queue.push_back(ack);
        }
        let at = queue.partition_point(|before| before.last <= ack.last);
        queue.insert(at, ack);
    }

    /// The next one that is to be answered, where this replica stands there and the high watermark here.
    #[inline]
    fn pop(&mut self, replica_end: Offset, high_watermark: Offset) -> Option<PendingAck> {
        let is_below = |bound: Offset| move |ack: &mut PendingAck| ack.last < bound;
        match self.committed.pop_front_if(is_below(high_watermark)) {
            None => self.written.pop_front_if(is_below(replica_end)),
            ack => ack,
        }
    }

    /// All of them: their batches are not in the log.
    pub(super) fn take(&mut self) -> impl Iterator<Item = PendingAck> + use<> {
        let Waiters { committed, written } = std::mem::take(self);
        committed.into_iter().chain(written)
    }

    /// Those whose batches do not lie before that offset.
    pub(super) fn take_from(&mut self, end: Offset) -> impl Iterator<Item = PendingAck> + use<> {
        let take = |queue: &mut VecDeque<PendingAck>| {
            let (lost, kept) = std::mem::take(queue)
                .into_iter()
                .partition::<VecDeque<_>, _>(|ack| ack.last >= end);
            *queue = kept;
            lost
        };
        let committed = take(&mut self.committed);
        committed.into_iter().chain(take(&mut self.written))
    }

    /// Takes out those that this replica has and that have waited for others until now.
    fn take_late(&mut self, replica_end: Offset, now_us: u64) -> Vec<PendingAck> {
        let (late, waiting) = std::mem::take(&mut self.committed)
            .into_iter()
            .partition(|ack| ack.last < replica_end && ack.until_us() <= now_us);
        self.committed = waiting;
        late.into()
    }

    /// When the first of them has waited too long.
    fn due_us(&self) -> Option<u64> {
        self.committed.iter().map(PendingAck::until_us).min()
    }
}

/// So much later those are looked at again that wait for this broker's own disk, microseconds.
const LOOK_AGAIN_US: u64 = 100_000;

impl Partitions {
    /// The log has gone on, or a replica that counts: what is committed now is told to the log, and what has waited
    /// for it goes on.
    pub(super) fn commit(&mut self, now: Now, slot: u32, out: &mut Outbox) {
        let partition = self.slot(slot);
        let replica_end = partition.store.log().replica_end();
        let committed = partition.leadership.high_watermark(now, replica_end);
        partition.store.set_high_watermark(committed);
        if partition.leadership.is_shared() {
            self.schedule_replica_timers(now, slot);
        }
        self.group_steps_committed(slot, out);
        loop {
            let partition = self.slot(slot);
            let high_watermark = partition.store.log().high_watermark();
            let Some(ack) = partition.waiters.pop(replica_end, high_watermark) else {
                break;
            };
            self.metrics.acknowledged(ack.since_us, now.monotonic_us);
            let mut produced = ack.produced;
            if ack.acks != Acks::Leader && !self.slot(slot).leadership.has_enough_replicas() {
                produced.error = ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND;
            }
            self.produced(ack.place, produced, out);
        }
        self.wake_readers(slot, out);
    }

    /// Every event of a replicated partition ends in a commit, so the timers need to visit no other partitions.
    fn schedule_replica_timers(&mut self, now: Now, slot: u32) {
        self.uncheckpointed.insert(slot);
        if self.high_watermarks_due_us.is_none() {
            let interval_ms = self.config.high_watermark_checkpoint_ms.unsigned_abs();
            let due_us = now.monotonic_us.saturating_add(interval_ms * 1000);
            self.high_watermarks_due_us = Some(due_us);
        }
        if self.slot(slot).leadership.waits_for_others() {
            self.schedule_isr_check(now, slot);
        }
    }

    /// Has a produce wait that its partition has queued.
    pub(super) fn await_commit(&mut self, slot: u32, ack: PendingAck, out: &mut Outbox) {
        let is_leaving = self.is_leaving;
        let partition = self.slot(slot);
        if is_leaving && ack.acks != Acks::Leader && partition.leadership.waits_for_others() {
            return self.produced(ack.place, elsewhere(), out);
        }
        let due_us = ack.until_us();
        partition.waiters.insert(ack);
        let is_first = partition.acks_due_us.is_none_or(|first| due_us < first);
        if partition.leadership.waits_for_others() && is_first && due_us < u64::MAX {
            self.set_acks_due(slot, Some(due_us));
        }
    }

    /// Followers do not come any more: producers that wait for them send their records to the next leader, which may
    /// have them.
    pub(super) fn give_shared_acks_up(&mut self, out: &mut Outbox) {
        for slot in 0..self.slots.len() as u32 {
            let Some(partition) = &mut self.slots[slot as usize] else {
                continue;
            };
            if partition.leadership.waits_for_others() {
                for ack in std::mem::take(&mut partition.waiters.committed) {
                    self.produced(ack.place, elsewhere(), out);
                }
            }
        }
    }

    /// Answers produces that have waited for followers as long as they may. Their batches are in the log, and may
    /// be committed later.
    pub(super) fn give_late_acks_up(&mut self, now: Now, out: &mut Outbox) {
        while let Some((due_us, slot)) = self.late_acks.first().copied()
            && due_us <= now.monotonic_us
        {
            self.late_acks.pop_first();
            // The partition may be gone, and another one in its slot.
            let partition = self.slots.get_mut(slot as usize).and_then(Option::as_mut);
            let Some(partition) = partition.filter(|it| it.acks_due_us == Some(due_us)) else {
                continue;
            };
            let replica_end = partition.store.log().replica_end();
            let late = partition.waiters.take_late(replica_end, now.monotonic_us);
            let next = partition.waiters.due_us();
            let next = next.map(|next| next.max(now.monotonic_us + LOOK_AGAIN_US));
            self.set_acks_due(slot, next);
            for ack in late {
                let mut produced = ack.produced;
                produced.error = ErrorCode::REQUEST_TIMED_OUT;
                self.produced(ack.place, produced, out);
            }
        }
    }

    /// Tells shard 0 how far partitions with several replicas are committed: a follower that starts again may lead.
    pub(super) fn tell_high_watermarks(&mut self, now: Now, out: &mut Outbox) {
        if self
            .high_watermarks_due_us
            .is_none_or(|due_us| now.monotonic_us < due_us)
        {
            return;
        }
        self.high_watermarks_due_us = None;
        let slots = self.uncheckpointed.take().into_iter();
        let partitions = slots.filter_map(|slot| self.slots.get(slot as usize)?.as_ref());
        let partitions =
            partitions.filter(|it| it.leadership.is_shared() && !it.has_lowered_checkpoints());
        let marks = partitions.map(|partition| HighWatermark {
            log_dir: partition.log_dir,
            topic: partition.topic.clone(),
            partition: partition.id,
            offset: partition.store.log().high_watermark(),
        });
        let mail = ControlMessage::HighWatermarks(marks.collect());
        out.send_control(mail);
    }

    fn set_acks_due(&mut self, slot: u32, due_us: Option<u64>) {
        let before = std::mem::replace(&mut self.slot(slot).acks_due_us, due_us);
        if let Some(before) = before {
            self.late_acks.remove(&(before, slot));
        }
        if let Some(due_us) = due_us {
            self.late_acks.insert((due_us, slot));
        }
    }
}

impl Shard {
    /// The partition is not served here any more: producers, readers and groups that wait for it look for its leader.
    pub(super) fn send_clients_away(&mut self, slot: u32, out: &mut Outbox) {
        for ack in self.partitions.slot(slot).waiters.take() {
            self.partitions.produced(ack.place, elsewhere(), out);
        }
        self.partitions.wake_watchers(slot, out);
        self.coordinators
            .give_groups_up(&mut self.partitions, slot, out);
    }
}

/// The answer that has a producer look for the leader and send again.
fn elsewhere() -> Produced {
    Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER)
}

#[cfg(test)]
mod tests {
    use super::super::produce::Place;
    use super::*;
    use crate::shard::ReturnTo;
    use crate::types::ShardId;

    fn waiters(acks: &[(i64, Acks)]) -> Waiters {
        let mut waiters = Waiters::default();
        for (last, acks) in acks {
            waiters.insert(PendingAck {
                last: Offset(*last),
                since_us: 0,
                place: Place::Alone {
                    to: ReturnTo::request(ShardId(0), 1),
                    index: 0,
                },
                acks: *acks,
                produced: Produced::refused(ErrorCode::NONE),
            });
        }
        waiters
    }

    /// The batches of the produces that are answered at these marks.
    fn answered(waiters: &mut Waiters, replica_end: i64, high_watermark: i64) -> Vec<i64> {
        let next = || waiters.pop(Offset(replica_end), Offset(high_watermark));
        std::iter::from_fn(next).map(|ack| ack.last.0).collect()
    }

    const ALL: Acks = Acks::All { until_us: 50 };

    #[test]
    fn a_produce_waits_for_the_mark_that_its_acks_name() {
        let mut waiters = waiters(&[(0, ALL), (1, Acks::Leader), (3, ALL), (2, Acks::Leader)]);
        assert!(answered(&mut waiters, 0, 0).is_empty());
        assert_eq!(answered(&mut waiters, 2, 0), [1]);
        assert_eq!(answered(&mut waiters, 9, 3), [0, 2]);
        assert_eq!(answered(&mut waiters, 9, 4), [3]);
    }

    #[test]
    fn what_is_in_the_log_waits_on_when_later_batches_are_lost() {
        let mut waiters = waiters(&[(0, ALL), (1, Acks::Leader), (2, ALL), (3, Acks::Leader)]);
        let lost = waiters.take_from(Offset(2));
        assert_eq!(lost.map(|ack| ack.last.0).collect::<Vec<_>>(), [2, 3]);
        assert_eq!(answered(&mut waiters, 9, 9), [0, 1]);
    }

    #[test]
    fn only_what_this_replica_has_waits_for_others_in_vain() {
        let later = Acks::All { until_us: 90 };
        let mut waiters = waiters(&[(0, later), (1, ALL), (2, Acks::Leader), (3, ALL)]);
        assert_eq!(waiters.due_us(), Some(50));
        assert!(waiters.take_late(Offset(3), 49).is_empty());
        let late = waiters.take_late(Offset(3), 50);
        assert_eq!(late.iter().map(|ack| ack.last.0).collect::<Vec<_>>(), [1]);
        assert_eq!(answered(&mut waiters, 9, 9), [0, 3, 2]);
    }
}
