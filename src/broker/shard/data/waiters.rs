//! Produces that wait for their batch to be written or committed.

use crate::mail::Produced;
use crate::types::{Now, Offset, Prefetch, ReturnTo, Timestamp};
use crate::wire::ErrorCode;
use std::collections::VecDeque;

/// How long `acks=1` waits for other replicas, in microseconds. Kafka ignores the timeout of such a request, so clients need
/// not set it. This is the default of their `request.timeout.ms`.
const LEADER_ACKS_TIMEOUT_US: u64 = 30_000_000;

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
    pub(crate) fn new(acks: i16, timeout_ms: i32, now: Now) -> Acks {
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

/// A produce that waits for its batch to be written, or committed.
pub(super) struct PendingAck {
    pub(super) last: Offset,
    /// When it went to the store.
    pub(super) since_us: u64,
    pub(super) place: Place,
    pub(super) acks: Acks,
    pub(super) appended: Appended,
}

/// What a response says of an accepted batch.
#[derive(Clone, Copy)]
pub(super) struct Appended {
    pub(super) base: Offset,
    pub(super) append_time: Timestamp,
    pub(super) log_start: Offset,
}

impl Appended {
    /// A marker's response has only an error code.
    pub(super) const MARKER: Appended = Appended {
        base: Offset::UNKNOWN,
        append_time: Timestamp::NONE,
        log_start: Offset::UNKNOWN,
    };

    #[inline]
    pub(super) fn result(self, error: ErrorCode) -> Produced {
        Produced {
            error,
            base: self.base,
            append_time: self.append_time,
            log_start: self.log_start,
            why: None,
        }
    }
}

impl PendingAck {
    /// Until when it waits for other replicas.
    pub(super) fn until_us(&self) -> u64 {
        match self.acks {
            Acks::All { until_us } => until_us,
            Acks::Leader => self.since_us + LEADER_ACKS_TIMEOUT_US,
        }
    }
}

/// Where the answer for one record set belongs.
#[derive(Clone, Copy)]
pub(crate) enum Place {
    /// By itself: the shard was asked for one record set, as by most requests.
    Alone { to: ReturnTo, index: u32 },
    /// In one answer with other record sets.
    Gathered { gather: u64, index: u32 },
    /// In the answer to a request with markers.
    Marker { gather: u64, index: u32 },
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
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.written.is_empty()
    }

    /// Whether a produce with `acks=1` waits.
    pub(super) fn has_leader_acks(&self) -> bool {
        !self.written.is_empty()
    }

    pub(super) fn prefetch(&self, prefetch: Prefetch) {
        let first = self.committed.as_slices().0.as_ptr();
        prefetch(first.cast(), size_of::<PendingAck>());
    }

    #[inline(always)]
    pub(crate) fn insert(&mut self, ack: PendingAck) {
        let queue = match ack.acks {
            Acks::All { .. } => &mut self.committed,
            Acks::Leader => &mut self.written,
        };
        // Only the duplicate of a batch still in flight arrives out of order.
        let is_out_of_order = queue.back().is_some_and(|newest| newest.last > ack.last);
        queue.push_back(ack);
        if is_out_of_order {
            Waiters::move_newest_into_order(queue);
        }
    }

    #[cold]
    fn move_newest_into_order(queue: &mut VecDeque<PendingAck>) {
        let ack = queue.pop_back().expect("just inserted");
        let at = queue.partition_point(|before| before.last <= ack.last);
        queue.insert(at, ack);
    }

    /// Removes those that are to be answered, where this replica stands there and the high watermark here.
    #[inline(always)]
    pub(crate) fn release(
        &mut self,
        replica_end: Offset,
        high_watermark: Offset,
        mut answer: impl FnMut(&PendingAck),
    ) {
        Waiters::release_below(&mut self.committed, high_watermark, &mut answer);
        Waiters::release_below(&mut self.written, replica_end, &mut answer);
    }

    #[inline(always)]
    fn release_below(
        queue: &mut VecDeque<PendingAck>,
        end: Offset,
        answer: &mut impl FnMut(&PendingAck),
    ) {
        while let Some(ack) = queue.front().filter(|it| it.last < end) {
            answer(ack);
            if queue.len() == 1 {
                // The next one then takes the same cache lines.
                return queue.clear();
            }
            queue.pop_front();
        }
    }

    /// Those whose batches end before that offset.
    pub(super) fn below(&self, end: Offset) -> impl Iterator<Item = &PendingAck> {
        let queues = [&self.committed, &self.written].into_iter();
        queues.flat_map(move |queue| queue.iter().take_while(move |ack| ack.last < end))
    }

    /// All of them: their batches are not in the log.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = PendingAck> + use<> {
        let Waiters { committed, written } = std::mem::take(self);
        committed.into_iter().chain(written)
    }

    /// Those that wait for the high watermark, as `acks=1` does while it is held.
    pub(super) fn take_uncommitted(&mut self, holds_acks: bool) -> VecDeque<PendingAck> {
        if holds_acks {
            self.committed.append(&mut self.written);
        }
        std::mem::take(&mut self.committed)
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
    pub(super) fn take_late(&mut self, replica_end: Offset, now_us: u64) -> Vec<PendingAck> {
        let mut late = Vec::new();
        for queue in [&mut self.committed, &mut self.written] {
            for ack in std::mem::take(queue) {
                match ack.last < replica_end && ack.until_us() <= now_us {
                    true => late.push(ack),
                    false => queue.push_back(ack),
                }
            }
        }
        late
    }

    /// When the first of them has waited too long.
    pub(crate) fn due_us(&self) -> Option<u64> {
        let all = self.committed.iter().chain(&self.written);
        all.map(PendingAck::until_us).min()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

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
                appended: Appended::MARKER,
            });
        }
        waiters
    }

    /// The batches of the produces that are answered at these marks.
    fn answered(waiters: &mut Waiters, replica_end: i64, high_watermark: i64) -> Vec<i64> {
        let mut batches = Vec::new();
        waiters.release(Offset(replica_end), Offset(high_watermark), |ack| {
            batches.push(ack.last.0)
        });
        batches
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
    fn acks_1_does_not_wait_for_other_replicas_forever() {
        let mut waiters = waiters(&[(0, Acks::Leader), (1, Acks::Leader)]);
        let due_us = waiters.due_us().unwrap();
        assert!(waiters.take_late(Offset(1), due_us - 1).is_empty());
        assert_eq!(waiters.take_late(Offset(1), due_us).len(), 1);
        assert_eq!(answered(&mut waiters, 9, 0), [1]);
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
