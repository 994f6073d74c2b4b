//! Limits the memory of the large requests that a shard has begun and not yet answered.
//!
//! A request gives its bytes back to `queued.max.request.bytes` when it begins, although it then holds many times as
//! much. One that has to wait for room stays a frame, and so stays within that budget.

use super::RequestId;
use crate::cost::{DEFERRED_US_MAX, ELEMENT_BYTES, Owner, WAITING_REQUEST_BYTES};
use crate::limits::REQUEST_ELEMENTS_MAX;
use crate::net::Frame;
use crate::server::worker::ConnectionId;
use crate::sorted::SortedMap;
use crate::types::Now;
use crate::wire::ApiKey;

/// A request's bytes are held decoded, and a forwarded one's also in its Envelope.
const COPIES: usize = 3;

/// These wait for other clients' requests, which therefore must not wait for them. Each has a limit of its own.
const EXEMPT: [ApiKey; 4] = [
    ApiKey::PRODUCE,
    ApiKey::FETCH,
    ApiKey::JOIN_GROUP,
    ApiKey::SYNC_GROUP,
];

struct Waiting {
    /// An estimate.
    bytes: usize,
    owner: Owner,
    /// It began beyond the limit.
    is_in_reserve: bool,
}

#[derive(Default)]
pub(in crate::server) struct LargeRequests {
    waiting: SortedMap<RequestId, Waiting>,
    waiting_bytes: usize,
    deferred: Vec<Frame>,
    /// When the deferred frames are refused unless a request ends first, in microseconds.
    stalled_us: Option<u64>,
}

impl LargeRequests {
    /// The memory that a large request may hold while it waits, or `None` if it is exempt.
    pub(in crate::server) fn estimate(frame: &Frame) -> Option<usize> {
        let key = ApiKey(i16::from_be_bytes(
            [0, 1].map(|at| frame.pieces.byte_at(at)),
        ));
        let bytes = frame.pieces.len();
        (!EXEMPT.contains(&key))
            .then(|| bytes * COPIES + bytes.min(REQUEST_ELEMENTS_MAX) * ELEMENT_BYTES)
    }

    /// Beyond the limit, and up to twice as much, each other principal may begin one request at a time.
    #[cold]
    pub(in crate::server) fn has_room(&self, owner: &Owner) -> bool {
        self.waiting_bytes < WAITING_REQUEST_BYTES
            || self.waiting_bytes < 2 * WAITING_REQUEST_BYTES
                && self.waiting.values().all(|it| it.owner != *owner)
    }

    pub(in crate::server) fn deferred_count(&self) -> usize {
        self.deferred.len()
    }

    /// When [`LargeRequests::take_stalled`] is due, in microseconds on the monotonic clock.
    #[inline]
    pub(in crate::server) fn stalled_us(&self) -> Option<u64> {
        self.stalled_us
    }

    pub(in crate::server) fn take_stalled(&mut self, now: Now) -> Vec<Frame> {
        match self
            .stalled_us
            .take_if(|due_us| *due_us <= now.monotonic_us)
        {
            Some(_) => std::mem::take(&mut self.deferred),
            None => Vec::new(),
        }
    }

    pub(in crate::server) fn defer(&mut self, now: Now, frame: Frame) {
        self.stalled_us
            .get_or_insert(now.monotonic_us + DEFERRED_US_MAX);
        self.deferred.push(frame);
    }

    #[cold]
    pub(in crate::server) fn wait(&mut self, id: RequestId, bytes: usize, owner: &Owner) {
        let waiting = Waiting {
            bytes,
            owner: owner.clone(),
            is_in_reserve: self.waiting_bytes >= WAITING_REQUEST_BYTES,
        };
        self.waiting.insert(id, waiting);
        self.waiting_bytes += bytes;
    }

    /// A request has ended. If it was a large one, the deferred frames get another try, in their order.
    #[inline]
    pub(super) fn end(&mut self, id: RequestId, frames: &mut Vec<Frame>) {
        if self.waiting_bytes > 0 {
            self.release(id, frames);
        }
    }

    #[cold]
    fn release(&mut self, id: RequestId, frames: &mut Vec<Frame>) {
        if let Some(ended) = self.waiting.remove(&id) {
            self.waiting_bytes -= ended.bytes;
            // Requests that pass through the reserve do not show that those within the limit make progress.
            if !ended.is_in_reserve || self.waiting_bytes < WAITING_REQUEST_BYTES {
                self.stalled_us = None;
            }
            frames.append(&mut self.deferred);
        }
    }

    pub(in crate::server) fn connection_closed(&mut self, id: ConnectionId) {
        self.deferred.retain(|frame| frame.connection != id.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_in_the_reserve_do_not_postpone_the_refusal_of_stalled_ones() {
        let [eve, bob] = ["User:eve", "User:bob"].map(Owner::from);
        let mut requests = LargeRequests::default();
        requests.wait(RequestId(1), WAITING_REQUEST_BYTES, &eve);
        requests.stalled_us = Some(7);
        requests.wait(RequestId(2), 1, &bob);
        requests.end(RequestId(2), &mut Vec::new());
        assert_eq!(requests.stalled_us, Some(7));
        requests.end(RequestId(1), &mut Vec::new());
        assert_eq!(requests.stalled_us, None);
    }

    #[test]
    fn a_principal_that_has_reached_the_limit_does_not_defer_the_request_of_another() {
        let [eve, bob, joe] = ["User:eve", "User:bob", "User:joe"].map(Owner::from);
        let mut requests = LargeRequests::default();
        requests.wait(RequestId(1), WAITING_REQUEST_BYTES, &eve);
        assert!(!requests.has_room(&eve) && requests.has_room(&bob));
        requests.wait(RequestId(2), 1, &bob);
        assert!(!requests.has_room(&bob) && requests.has_room(&joe));
        requests.wait(RequestId(3), WAITING_REQUEST_BYTES, &eve);
        assert!(!requests.has_room(&joe));
    }
}
