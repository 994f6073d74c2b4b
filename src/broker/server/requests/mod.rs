//! The table of a shard's requests in flight. It performs no I/O and runs no handler: `worker/requests.rs` does that.
//!
//! ```text
//!                  suspend                 abandon
//! begin ─> running ───────> suspended ─────────────────> orphaned, while its frame is lent
//!             │    <───────            (connection closed)    │ on_late_event, with the last answer
//!             │     resume                                    v
//!             └─> finish                               frame released
//! ```
//!
//! Invariants:
//!
//! - An id is valid from `begin` until `finish` or `abandon`. A late event for it finds no request, although the id's slot
//!   in the table may be in use again.
//! - A deadline is registered exactly while its request is suspended. The state of a running request is with the caller.
//! - A [`LentFrame`] stays charged to the request budget until its request finishes. If the request is abandoned, it stays
//!   charged until no answer is outstanding.

mod large;

pub(super) use large::LargeRequests;

use super::worker::ConnectionId;
use crate::api::Produce;
use crate::api::pending::{Event, Pending};
use crate::metrics::Arrival;
use crate::net::{Budget, Frame, Reservation, SlotId};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Now, Places, ReturnTo, ShardId};
use std::collections::VecDeque;

/// Identifies a request on its shard. Messages between shards carry it as their `ticket`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct RequestId(pub(super) u64);

impl RequestId {
    /// The address at which the request receives answers, if `shard` is its own.
    #[inline]
    pub(super) fn reply_target(self, shard: ShardId) -> ReturnTo {
        ReturnTo::request(shard, self.0)
    }
}

/// What stays the same from a request's frame to its response.
#[derive(Clone, Copy)]
pub(super) struct Request {
    pub(super) id: RequestId,
    pub(super) connection: ConnectionId,
    /// The position of its response among those of the connection.
    pub(super) slot: SlotId,
    pub(super) arrival: Arrival,
}

/// A request whose handler waits for an answer, for records or for its deadline.
pub(super) struct Suspended {
    pub(super) request: Request,
    pub(super) handler: Pending,
    pub(super) lent: Option<LentFrame>,
}

/// The budget reservation of a frame whose buffers are still in use after its handler has returned, such as the record
/// batches of a produce, which are appended without a copy.
pub(super) struct LentFrame {
    reservation: Reservation,
    outstanding_answers: usize,
}

impl LentFrame {
    /// The request has sent so many asks, each of which is answered once.
    #[inline]
    pub(super) fn new(reservation: Reservation, asks: usize) -> LentFrame {
        LentFrame {
            reservation,
            outstanding_answers: asks,
        }
    }

    #[inline]
    pub(super) fn on_asks(&mut self, asks: usize) {
        self.outstanding_answers += asks;
    }

    #[inline]
    pub(super) fn on_event(&mut self, event: &Event) {
        if let Event::Answer(_) = event {
            self.outstanding_answers -= 1;
        }
    }
}

/// The requests of a shard that have begun and not finished, and the frames that wait to begin.
#[derive(Default)]
pub(super) struct RequestTable {
    /// The slot of a running request is allocated, but empty.
    suspended: Places<Suspended>,
    /// In microseconds on the monotonic clock.
    deadlines: SortedSet<(u64, RequestId)>,
    woken: VecDeque<RequestId>,
    orphans: SortedMap<RequestId, LentFrame>,
    large: LargeRequests,
}

impl RequestTable {
    /// Allocates the id of a request whose handler is about to run.
    #[inline]
    pub(super) fn begin(&mut self) -> RequestId {
        RequestId(self.suspended.open())
    }

    /// Stores the state of a running request, and registers its deadline.
    #[inline(always)]
    pub(super) fn suspend(&mut self, request: Request, handler: Pending, lent: Option<LentFrame>) {
        if let Some(deadline_us) = handler.deadline_us() {
            self.deadlines.insert((deadline_us, request.id));
        }
        let suspended = Suspended {
            request,
            handler,
            lent,
        };
        self.suspended.put(request.id.0, suspended);
    }

    /// Takes out the state of a suspended request, which the caller must suspend again or finish. If there is none, the
    /// caller's event belongs to [`RequestTable::on_late_event`].
    #[inline(always)]
    pub(super) fn resume(&mut self, id: RequestId) -> Option<Suspended> {
        if let Some(deadline_us) = self.suspended.get_mut(id.0)?.handler.deadline_us() {
            self.deadlines.remove(&(deadline_us, id));
        }
        self.suspended.take(id.0)
    }

    /// Counts an answer for so many `partitions` if a suspended produce needs others too, and returns that produce. It
    /// stays suspended, and the caller records the results in place.
    #[inline(always)]
    pub(super) fn on_partial_answer(
        &mut self,
        id: RequestId,
        partitions: usize,
    ) -> Option<&mut Produce> {
        match self.suspended.get_mut(id.0)? {
            Suspended {
                handler: Pending::Produce(produce),
                lent: Some(lent),
                ..
            } if produce.awaits_more_than(partitions) => {
                lent.outstanding_answers -= 1;
                Some(produce)
            }
            _ => None,
        }
    }

    /// Ends a running request. Deferred frames that may begin now are appended to `frames`.
    #[inline(always)]
    pub(super) fn finish(
        &mut self,
        id: RequestId,
        lent: Option<LentFrame>,
        budget: &mut Budget,
        frames: &mut Vec<Frame>,
    ) {
        self.suspended.close(id.0);
        self.large.end(id, frames);
        if let Some(lent) = lent {
            budget.release(lent.reservation);
        }
    }

    /// Ends a suspended request whose connection has closed, and returns its handler for clean-up.
    pub(super) fn abandon(
        &mut self,
        id: RequestId,
        budget: &mut Budget,
        frames: &mut Vec<Frame>,
    ) -> Pending {
        let Suspended { handler, lent, .. } = self.resume(id).expect("the request is suspended");
        self.suspended.close(id.0);
        // A request without a deadline has left copies with the shards that it asked, until they answer.
        if handler.deadline_us().is_some() {
            self.large.end(id, frames);
        }
        match lent {
            Some(lent) if lent.outstanding_answers == 0 => budget.release(lent.reservation),
            Some(lent) => drop(self.orphans.insert(id, lent)),
            None => {}
        }
        handler
    }

    /// Accounts for an event whose request has ended: an answer may free memory that an abandoned request has left.
    pub(super) fn on_late_event(
        &mut self,
        id: RequestId,
        event: &Event,
        budget: &mut Budget,
        frames: &mut Vec<Frame>,
    ) {
        self.large.end(id, frames);
        if let (Some(lent), Event::Answer(_)) = (self.orphans.get_mut(&id), event) {
            lent.on_event(event);
            if lent.outstanding_answers == 0 {
                let lent = self.orphans.remove(&id).expect("it was just found");
                budget.release(lent.reservation);
            }
        }
    }

    /// The earliest deadline, in microseconds on the monotonic clock.
    #[inline]
    pub(super) fn next_deadline_us(&self) -> Option<u64> {
        self.deadlines.first().map(|(deadline_us, _)| *deadline_us)
    }

    /// Takes the earliest deadline if it has passed. The caller resumes its request.
    #[inline]
    pub(super) fn pop_expired(&mut self, now: Now) -> Option<RequestId> {
        if self.next_deadline_us()? > now.monotonic_us {
            return None;
        }
        self.deadlines.pop_first().map(|(_, id)| id)
    }

    /// Queues a fetch for which records have arrived. Woken fetches resume after all events at hand, so that one response
    /// carries the records of all partitions that were appended to together.
    #[inline]
    pub(super) fn wake(&mut self, id: RequestId) {
        self.woken.push_back(id);
    }

    #[inline]
    pub(super) fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    /// The fetch that was woken first. It may have ended since.
    #[inline]
    pub(super) fn pop_woken(&mut self) -> Option<RequestId> {
        self.woken.pop_front()
    }

    /// The suspended requests, in a deterministic order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Suspended> {
        self.suspended.iter().map(|(_, suspended)| suspended)
    }

    #[inline]
    pub(super) fn large(&self) -> &LargeRequests {
        &self.large
    }

    #[inline]
    pub(super) fn large_mut(&mut self) -> &mut LargeRequests {
        &mut self.large
    }
}

#[cfg(test)]
mod tests;
