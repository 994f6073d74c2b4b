//! How many bytes of requests a shard may hold at once.
//!
//! A frame that is still arriving is charged for the bytes that have come. Such partial reservations share a limit that
//! leaves room for one frame of the largest size. A frame that would exceed it reserves its whole length instead, so
//! frames that are read by halves cannot deadlock.
//!
//! Connections that find no room wait in one line, served in order: none overtakes, so a large frame is not
//! starved by small ones. A frame larger than the whole budget takes all of it, that is, it is
//! admitted alone.
//!
//! A produce with acks=all holds its bytes until followers have its batches, so their requests must not wait for it. They
//! go to the front of the line and may use the headroom, which other requests leave free.
//!
//! Frames that arrive slowly can hold the whole budget for a long time. A small reserve therefore admits the frames that
//! will not: their connections wait in a second line as well, and leave both when either serves them.
//!
//! With several shards, a frame that does not fit borrows its whole length from the broker's overflow budget. A shard
//! queues there for one frame at a time, and holds no part of a loan while it waits for the rest.
//!
//! Invariants:
//! - `free <= capacity + headroom`; what is not free is the sum of the [`Reservation`]s, each given back exactly
//!   once.
//! - `partial <= partial_max`, and the rest of the capacity, or the overflow budget, admits any frame.
//! - A connection waits at most once in each line, and in that for the reserve only while it is in the other.

use crate::io::{Loan, Semaphore};
use std::collections::VecDeque;

/// The bytes that one shard may hold in requests.
pub struct Budget {
    capacity: usize,
    headroom: usize,
    /// Includes the headroom.
    free: usize,
    /// Connections, each with the value of `free` that admits it: at most `headroom` for priority requests, more for
    /// all others.
    waiting: VecDeque<(u64, usize)>,
    overflow: Option<Semaphore>,
    /// Requested from `overflow` and not yet used.
    loan: Option<Loan>,
    reserve: Reserve,
    /// The sum of the partial reservations.
    partial: usize,
    partial_max: usize,
}

#[derive(Default)]
struct Reserve {
    capacity: usize,
    free: usize,
    /// Connections with the lengths of their frames.
    waiting: VecDeque<(u64, usize)>,
}

/// What a [`Reservation`] was taken from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Own,
    /// Like `Own`, for the bytes of a frame that have come so far.
    Partial,
    Overflow,
    Reserve,
}

/// Bytes taken from a [`Budget`], to be given back with [`Budget::release`].
#[must_use]
#[derive(Debug, PartialEq, Eq)]
pub struct Reservation {
    bytes: u32,
    origin: Origin,
}

impl Reservation {
    /// Of no bytes: nothing need be taken for it.
    pub(super) const NOTHING: Reservation = Reservation::own(0);

    /// The length of a frame is an `i32`.
    const fn own(bytes: usize) -> Reservation {
        Reservation {
            bytes: bytes as u32,
            origin: Origin::Own,
        }
    }
}

impl Budget {
    /// A budget of `capacity` bytes, `queued.max.request.bytes`.
    pub fn new(capacity: usize) -> Budget {
        Budget::with_headroom(capacity, 0)
    }

    /// A budget with `headroom` more bytes for [`Budget::reserve_priority`].
    pub(crate) fn with_headroom(capacity: usize, headroom: usize) -> Budget {
        assert!(capacity > 0);
        Budget {
            capacity,
            headroom,
            free: capacity + headroom,
            waiting: VecDeque::new(),
            overflow: None,
            loan: None,
            reserve: Reserve::default(),
            partial: 0,
            partial_max: 0,
        }
    }

    /// Allows partial reservations, as far as frames of up to `frame_max` bytes can still complete.
    pub(crate) fn with_partial_frames(mut self, frame_max: usize) -> Budget {
        let kept = match self.overflow {
            Some(_) => 0,
            None => frame_max,
        };
        self.partial_max = (self.capacity / 2).min(self.capacity.saturating_sub(kept));
        self
    }

    /// Adds so many bytes for [`Budget::reserve_prompt`].
    pub(crate) fn with_reserve(mut self, bytes: usize) -> Budget {
        (self.reserve.capacity, self.reserve.free) = (bytes, bytes);
        self
    }

    /// Sets the budget that it borrows from.
    pub(crate) fn with_overflow(self, overflow: Option<Semaphore>) -> Budget {
        Budget { overflow, ..self }
    }

    /// Whether it has requested a loan from the overflow budget. A grant sends no wake-up, so the shard has to poll
    /// [`Budget::release_unused_loan`] and [`Budget::next_admitted`].
    pub(crate) fn awaits_loan(&self) -> bool {
        self.loan.is_some()
    }

    /// Returns a granted loan whose frame was admitted otherwise, or is gone.
    pub(crate) fn release_unused_loan(&mut self) {
        let is_wanted = self
            .waiting
            .front()
            .is_some_and(|(_, needed)| *needed > self.headroom);
        self.loan.take_if(|loan| !is_wanted && loan.is_granted());
    }

    /// Whether a frame waits for memory on any shard.
    pub(super) fn is_contended(&self) -> bool {
        !self.waiting.is_empty() || self.overflow.as_ref().is_some_and(Semaphore::has_waiters)
    }

    /// The connection to be told `handle_admitted`, because its frame may go on: the first in line, if
    /// there is room for it. It stays the first in line until it is told.
    pub fn next_admitted(&self) -> Option<u64> {
        let (who, bytes) = *self.waiting.front()?;
        let may_borrow = self.overflow.is_some()
            && bytes > self.headroom
            && self.loan.as_ref().is_none_or(Loan::is_granted);
        if bytes <= self.free || may_borrow {
            return Some(who);
        }
        let (who, bytes) = *self.reserve.waiting.front()?;
        (bytes <= self.reserve.free).then_some(who)
    }

    /// Bytes in all.
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Bytes that are free.
    pub fn free(&self) -> usize {
        self.free.saturating_sub(self.headroom)
    }

    /// Bytes of the largest request that may skip the line.
    pub(super) fn headroom(&self) -> usize {
        self.headroom
    }

    /// Connections in line.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Takes `bytes` for connection `who`, or puts it in line.
    #[inline]
    pub(crate) fn reserve(&mut self, who: u64, bytes: usize) -> Option<Reservation> {
        if self.waiting.is_empty() && bytes + self.headroom <= self.free {
            self.free -= bytes;
            return Some(Reservation::own(bytes));
        }
        self.reserve_in_line(who, bytes)
    }

    #[cold]
    fn reserve_in_line(&mut self, who: u64, bytes: usize) -> Option<Reservation> {
        let bytes = bytes.min(
            self.overflow
                .as_ref()
                .map_or(self.capacity, Semaphore::capacity),
        );
        let needed = bytes + self.headroom;
        let reservation = if self.waiting.front().is_some_and(|(first, _)| *first != who) {
            None
        } else if needed <= self.free {
            self.free -= bytes;
            Some(Reservation::own(bytes))
        } else {
            self.borrow(bytes)
        };
        if reservation.is_some() {
            self.waiting.pop_front();
            self.reserve.waiting.retain(|(waits, _)| *waits != who);
        } else if !self.waiting.iter().any(|(waits, _)| *waits == who) {
            self.waiting.push_back((who, needed));
        }
        reservation
    }

    fn borrow(&mut self, bytes: usize) -> Option<Reservation> {
        let overflow = self.overflow.as_ref()?;
        // The loan may have been requested for an earlier frame.
        self.loan
            .take_if(|loan| loan.units() < bytes && loan.is_granted());
        self.loan.get_or_insert_with(|| overflow.request(bytes));
        let loan = self
            .loan
            .take_if(|loan| loan.units() >= bytes && loan.is_granted())?;
        overflow.release(loan.into_units() - bytes);
        Some(Reservation {
            bytes: bytes as u32,
            origin: Origin::Overflow,
        })
    }

    /// Takes the first `arrived` bytes of a frame, unless others wait or the frame has to reserve its whole length.
    pub(super) fn reserve_partial(&mut self, arrived: usize) -> Option<Reservation> {
        let mut reservation = Reservation {
            bytes: 0,
            origin: Origin::Partial,
        };
        (self.waiting.is_empty() && self.grow(&mut reservation, arrived)).then_some(reservation)
    }

    /// Extends a partial reservation to `arrived` bytes, if there is room. It may overtake the line, which no new frame
    /// does.
    pub(super) fn grow(&mut self, reservation: &mut Reservation, arrived: usize) -> bool {
        debug_assert_eq!(reservation.origin, Origin::Partial);
        let more = arrived - reservation.bytes as usize;
        let fits = self.partial + more <= self.partial_max && more <= self.free();
        if fits {
            self.partial += more;
            self.free -= more;
            reservation.bytes = arrived as u32;
        }
        fits
    }

    /// The frame of a partial reservation has arrived whole.
    pub(super) fn complete(&mut self, reservation: &mut Reservation) {
        debug_assert_eq!(reservation.origin, Origin::Partial);
        self.partial -= reservation.bytes as usize;
        reservation.origin = Origin::Own;
    }

    /// Takes `bytes`, at most the headroom, ahead of ordinary requests, or queues `who` in front of them.
    pub(super) fn reserve_priority(&mut self, who: u64, bytes: usize) -> Option<Reservation> {
        assert!(bytes <= self.headroom);
        self.cancel(who);
        if bytes > self.free {
            let at = self
                .waiting
                .partition_point(|(_, needed)| *needed <= self.headroom);
            self.waiting.insert(at, (who, bytes));
            return None;
        }
        self.free -= bytes;
        Some(Reservation::own(bytes))
    }

    /// Takes `bytes` from the reserve for a connection that [`Budget::reserve`] has just queued, or queues it there too.
    pub(super) fn reserve_prompt(&mut self, who: u64, bytes: usize) -> Option<Reservation> {
        let reserve = &mut self.reserve;
        if bytes > reserve.capacity {
            return None;
        }
        if bytes > reserve.free || reserve.waiting.front().is_some_and(|it| it.0 != who) {
            if !reserve.waiting.iter().any(|(waits, _)| *waits == who) {
                reserve.waiting.push_back((who, bytes));
            }
            return None;
        }
        reserve.free -= bytes;
        self.cancel(who);
        Some(Reservation {
            bytes: bytes as u32,
            origin: Origin::Reserve,
        })
    }

    /// Gives bytes back.
    #[inline]
    pub fn release(&mut self, reservation: Reservation) {
        if reservation.origin != Origin::Own {
            return self.release_foreign(&reservation);
        }
        self.free += reservation.bytes as usize;
        assert!(
            self.free <= self.capacity + self.headroom,
            "more given back than taken"
        );
    }

    #[cold]
    fn release_foreign(&mut self, reservation: &Reservation) {
        let bytes = reservation.bytes as usize;
        match (reservation.origin, &self.overflow) {
            (Origin::Overflow, Some(overflow)) => overflow.release(bytes),
            (Origin::Partial, _) => {
                self.partial -= bytes;
                self.free += bytes;
            }
            _ => self.reserve.free += bytes,
        }
    }

    /// Takes connection `who` out of both lines.
    pub(super) fn cancel(&mut self, who: u64) {
        self.waiting.retain(|(waits, _)| *waits != who);
        self.reserve.waiting.retain(|(waits, _)| *waits != who);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_shards() -> [Budget; 2] {
        let overflow = Semaphore::new(100);
        [(); 2].map(|()| Budget::with_headroom(10, 5).with_overflow(Some(overflow.clone())))
    }

    #[test]
    fn shards_borrow_from_one_overflow_budget() {
        let [mut first, mut second] = two_shards();
        let large = first.reserve(1, 80).unwrap();
        assert_eq!(
            (second.reserve(1, 100), second.next_admitted()),
            (None, None)
        );
        assert!(first.is_contended());
        let _own = first.reserve(2, 10).unwrap();
        assert_eq!(first.reserve(3, 10), None);
        first.release(large);
        assert_eq!(
            (first.next_admitted(), second.next_admitted()),
            (None, Some(1))
        );
        let largest = second.reserve(1, 100).unwrap();
        second.release(largest);
        assert_eq!(first.next_admitted(), Some(3));
    }

    #[test]
    fn loan_of_a_closed_connection_is_returned() {
        let [mut first, mut second] = two_shards();
        let large = first.reserve(1, 80).unwrap();
        assert_eq!(second.reserve(1, 80), None);
        second.cancel(1);
        second.release_unused_loan();
        assert!(second.awaits_loan());
        first.release(large);
        second.release_unused_loan();
        assert!(!second.awaits_loan() && first.reserve(1, 100).is_some());
    }

    #[test]
    fn who_waits_is_served_in_order() {
        let mut budget = Budget::new(100);
        let first = budget.reserve(1, 80).unwrap();
        assert_eq!(budget.reserve(2, 50), None);
        assert_eq!(budget.reserve(3, 10), None, "nobody overtakes");
        assert_eq!(budget.next_admitted(), None);
        budget.release(first);
        assert_eq!(budget.next_admitted(), Some(2));
        let second = budget.reserve(2, 50).unwrap();
        assert_eq!(budget.next_admitted(), Some(3));
        let third = budget.reserve(3, 10).unwrap();
        assert_eq!((budget.next_admitted(), budget.free()), (None, 40));
        budget.release(third);
        budget.release(second);
        assert_eq!((budget.free(), budget.waiting()), (100, 0));
    }

    #[test]
    fn a_frame_larger_than_the_budget_is_admitted_alone() {
        let mut budget = Budget::new(100);
        let small = budget.reserve(1, 1).unwrap();
        assert_eq!(budget.reserve(2, 1000), None);
        budget.release(small);
        let large = budget.reserve(2, 1000).unwrap();
        assert_eq!(budget.free(), 0);
        assert_eq!(budget.reserve(3, 1), None);
        budget.release(large);
        assert_eq!(budget.free(), 100);
    }

    #[test]
    fn who_leaves_the_line_lets_the_next_one_pass() {
        let mut budget = Budget::new(100);
        let held = budget.reserve(1, 60).unwrap();
        assert_eq!(budget.reserve(2, 90), None);
        assert_eq!(budget.reserve(2, 90), None, "in line only once");
        assert_eq!(budget.reserve(3, 30), None);
        budget.cancel(2);
        assert_eq!(budget.next_admitted(), Some(3));
        let taken = budget.reserve(3, 30).unwrap();
        budget.release(taken);
        budget.release(held);
        assert_eq!((budget.free(), budget.waiting()), (100, 0));
    }

    #[test]
    fn prompt_frames_pass_slow_ones_and_are_served_by_either_line() {
        let mut budget = Budget::new(100).with_reserve(10);
        let prompt = |budget: &mut Budget, who, bytes| {
            let reserved = budget.reserve(who, bytes);
            reserved.or_else(|| budget.reserve_prompt(who, bytes))
        };
        let slow = budget.reserve(1, 100).unwrap();
        assert_eq!(budget.reserve(2, 50), None);
        assert_eq!(prompt(&mut budget, 3, 11), None);
        let first = prompt(&mut budget, 4, 8).unwrap();
        assert_eq!(prompt(&mut budget, 5, 8), None);
        assert_eq!(prompt(&mut budget, 6, 3), None);
        assert_eq!(budget.next_admitted(), None);
        budget.release(first);
        assert_eq!(budget.next_admitted(), Some(5));
        let second = prompt(&mut budget, 5, 8).unwrap();
        assert_eq!(budget.next_admitted(), None);

        budget.release(slow);
        for (who, bytes) in [(2, 50), (3, 11), (6, 3)] {
            assert_eq!(budget.next_admitted(), Some(who));
            let reservation = budget.reserve(who, bytes).unwrap();
            budget.release(reservation);
        }
        budget.release(second);
        assert!(budget.waiting.is_empty() && budget.reserve.waiting.is_empty());
        assert_eq!((budget.free(), budget.reserve.free), (100, 10));
    }

    #[test]
    fn partial_frames_leave_room_for_the_largest_frame() {
        let mut budget = Budget::new(100).with_partial_frames(70);
        let mut first = budget.reserve_partial(10).unwrap();
        let mut second = budget.reserve_partial(10).unwrap();
        assert!(budget.grow(&mut first, 20) && !budget.grow(&mut second, 11));
        let whole = budget.reserve(2, 70).unwrap();
        budget.release(second);
        assert_eq!(budget.reserve(3, 20), None);
        assert_eq!(budget.reserve_partial(1), None, "nobody overtakes");

        assert!(budget.grow(&mut first, 25));
        budget.complete(&mut first);
        assert_eq!((budget.free(), budget.partial), (5, 0));
        budget.release(first);
        budget.release(whole);
        assert_eq!((budget.free(), budget.next_admitted()), (100, Some(3)));
    }

    #[test]
    fn priority_requests_wait_only_for_each_other() {
        let mut budget = Budget::with_headroom(100, 20);
        let produce = budget.reserve(1, 100).unwrap();
        assert_eq!(budget.reserve(2, 1), None, "the headroom is not for it");
        let first = budget.reserve_priority(3, 15).unwrap();
        assert_eq!(budget.reserve_priority(4, 15), None);
        assert_eq!(budget.next_admitted(), None);
        budget.release(first);
        assert_eq!(budget.next_admitted(), Some(4));
        let second = budget.reserve_priority(4, 15).unwrap();
        budget.release(second);
        assert_eq!(budget.next_admitted(), None);
        budget.release(produce);
        assert_eq!((budget.next_admitted(), budget.free()), (Some(2), 100));
    }
}
