//! How a connection's next frame gets its memory from the [`Budget`].

use super::{Connection, ConnectionContext};
use crate::io::{Pieces, Task};
use crate::limits::{SLOW_FRAME_BYTES_PER_SECOND, SLOW_FRAME_US};
use crate::mutation::{Mutation, planted};
use crate::net::budget::{Budget, Reservation};
use crate::net::frames::LENGTH_BYTES;
use crate::wire::ApiKey;
use millstream_formats::internal::TraceStage;

/// The APIs that brokers call on each other and on their controller with requests that can be large.
const CLUSTER_APIS: [ApiKey; 6] = [
    ApiKey::FETCH,
    ApiKey::LIST_OFFSETS,
    ApiKey::OFFSET_FOR_LEADER_EPOCH,
    ApiKey::ALTER_PARTITION,
    ApiKey::ASSIGN_REPLICAS_TO_DIRS,
    ApiKey::ENVELOPE,
];

/// A frame that takes longer to arrive shows a slow link, in microseconds.
const PROMPT_FRAME_US: u64 = 250_000;

/// The frame that is being read.
pub(super) struct Body {
    pub(super) reservation: Reservation,
    /// The frame's length while the reservation is partial. The frame is admitted to the link's frames only after that.
    partial_of: Option<u32>,
    admitted_us: u64,
    /// When its rate is checked next, and what had come by the last check.
    pub(super) check_us: u64,
    come: u64,
}

impl Connection {
    /// Reserves memory for the next frame, or queues the connection for it.
    #[inline]
    pub(super) fn begin_body<T: Task>(
        &mut self,
        length: usize,
        context: &mut ConnectionContext<'_, T>,
    ) {
        let arrived = self.link.frames.len() - LENGTH_BYTES;
        let is_partial = arrived < length && !self.is_logging_in() && !self.is_stream();
        let partial = is_partial.then(|| context.budget.reserve_partial(arrived));
        let (reservation, partial_of) = match partial.flatten() {
            Some(reservation) => (reservation, Some(length as u32)),
            None => {
                let Some(reservation) = self.reserve(length, context.budget) else {
                    return self.park(context);
                };
                self.admit(length);
                (reservation, None)
            }
        };
        self.body = Some(Body {
            reservation,
            partial_of,
            admitted_us: context.now.monotonic_us,
            check_us: context.now.monotonic_us + SLOW_FRAME_US,
            come: self.link.bytes_received,
        });
    }

    /// The frame with its reservation, once it is whole. The connection may have to queue for the rest of its memory.
    #[inline]
    pub(super) fn take_body<T: Task>(
        &mut self,
        context: &mut ConnectionContext<'_, T>,
    ) -> Option<(Pieces, Reservation)> {
        if let Some(length) = self.body.as_ref()?.partial_of {
            self.charge_arrived(length as usize, context);
        }
        let pieces = self.link.frames.take_complete()?;
        let body = self.body.take()?;
        if body.come != self.link.bytes_received {
            self.is_slow = context.now.monotonic_us > body.admitted_us + PROMPT_FRAME_US;
            if let Some(tracing) = &mut self.tracing {
                tracing.receive_in_parts(self.slots.next_id(), body.admitted_us);
            }
        }
        Some((pieces, body.reservation))
    }

    /// Extends a partial reservation by what has arrived, or else replaces it with one of the whole length.
    #[inline(never)]
    fn charge_arrived<T: Task>(&mut self, length: usize, context: &mut ConnectionContext<'_, T>) {
        let Some(mut body) = self.body.take() else {
            return;
        };
        let arrived = (self.link.frames.len() - LENGTH_BYTES).min(length);
        if !context.budget.grow(&mut body.reservation, arrived) {
            self.is_slow |= context.now.monotonic_us > body.admitted_us + PROMPT_FRAME_US;
            if let Some(whole) = self.reserve(length, context.budget) {
                let partial = std::mem::replace(&mut body.reservation, whole);
                context.budget.release(partial);
                body.partial_of = None;
            } else {
                self.park(context);
            }
        } else if arrived == length {
            context.budget.complete(&mut body.reservation);
            body.partial_of = None;
        }
        match body.partial_of {
            Some(_) => self.link.usual_bytes = (length - arrived).max(1),
            None => self.admit(length),
        }
        self.body = Some(body);
    }

    #[inline]
    fn admit(&mut self, length: usize) {
        self.link.usual_bytes = LENGTH_BYTES + length;
        self.link.frames.admit(length);
    }

    fn park<T: Task>(&mut self, context: &mut ConnectionContext<'_, T>) {
        (self.parked, self.parked_us) = (true, context.now.monotonic_us);
        (context.metrics).begin_memory_wait(self.id, context.now.monotonic_us);
    }

    /// Ends a wait for memory, which does not count against the peer's rate.
    pub(super) fn unpark<T: Task>(&mut self, context: &mut ConnectionContext<'_, T>) {
        let now_us = context.now.monotonic_us;
        self.parked = false;
        context.metrics.end_memory_wait(self.id, now_us);
        if let Some(tracing) = &mut self.tracing {
            tracing.pause(TraceStage::RequestMemory, self.parked_us..now_us);
        }
        if let Some(body) = &mut self.body {
            (body.admitted_us, body.check_us) = (now_us, now_us + SLOW_FRAME_US);
        }
    }

    /// Checks the frame's rate if that is due: whether it holds memory that others wait for, and hardly grows.
    pub(super) fn is_too_slow(&mut self, now_us: u64, budget: &Budget) -> bool {
        let Some(body) = self.body.as_mut().filter(|body| body.check_us <= now_us) else {
            return false;
        };
        let came = self.link.bytes_received - body.come;
        body.come = self.link.bytes_received;
        body.check_us = now_us + SLOW_FRAME_US;
        !self.parked
            && budget.is_contended()
            && came < SLOW_FRAME_BYTES_PER_SECOND * SLOW_FRAME_US / 1_000_000
    }

    /// Reserves the bytes of the next frame, or queues the connection for them.
    #[inline]
    fn reserve(&self, length: usize, budget: &mut Budget) -> Option<Reservation> {
        if self.is_logging_in() || self.is_stream() {
            // A frame that came whole may have queued it already.
            budget.cancel(self.id);
            return Some(Reservation::NOTHING);
        }
        budget
            .reserve(self.id, length)
            .or_else(|| self.skip_line(length, budget))
    }

    /// Admits a request although the budget is exhausted: the produces that hold it may be waiting for this one, or for
    /// slow links.
    #[cold]
    fn skip_line(&self, length: usize, budget: &mut Budget) -> Option<Reservation> {
        let api = self.link.frames.next_api(length)?;
        if api == ApiKey::PRODUCE && self.is_prompt(length) {
            return budget.reserve_prompt(self.id, length);
        }
        if api == ApiKey::PRODUCE
            || length > budget.headroom()
            || planted(Mutation::FollowersWaitForBudget)
        {
            return None;
        }
        // Its bytes are in memory already, and a connection has one such request at a time.
        if self.link.frames.is_next_complete(length) {
            budget.cancel(self.id);
            return Some(Reservation::NOTHING);
        }
        if !CLUSTER_APIS.contains(&api) {
            return None;
        }
        budget.reserve_priority(self.id, length)
    }

    /// Whether the next frame has arrived, or the peer has sent as much before without being slow.
    fn is_prompt(&self, length: usize) -> bool {
        let frames = &self.link.frames;
        let earlier_bytes = (self.link.bytes_received).saturating_sub(frames.len() as u64);
        frames.is_next_complete(length) || !self.is_slow && earlier_bytes >= length as u64
    }
}
