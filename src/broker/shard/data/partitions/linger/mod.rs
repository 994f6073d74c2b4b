//! Replicates several small produce requests at once while the shard competes for its core.
//!
//! Each round of appends costs a write, a response to every follower and their next fetches, and its commit causes
//! responses to consumers. So batches that wait for followers anyway may stay queued in their stores for a moment. The
//! first request in the second half of that time takes them along, which saves a wake-up. [`Trials`] decides when.

mod trials;

use super::{Partitions, Slots};
use crate::config::BrokerConfig;
use crate::prelude::*;
use crate::types::{Now, Offset};
use trials::Trials;

/// So many bytes are replicated without further delay.
const LINGER_BYTES_MAX: u64 = 32 * 1024;

#[derive(Default)]
pub(crate) struct Linger {
    /// The longest wait in microseconds; 0 while nothing may linger.
    wait_us: u64,
    /// `None` if appends linger whatever the load.
    trials: Option<Trials>,
    /// The partitions whose queued batches are held back, and the size of their requests.
    slots: Vec<u32>,
    bytes: u64,
    due_us: Option<u64>,
    /// A partition of the previous request, and the offset that has to be committed for it.
    previous: (u32, Offset),
}

/// What a produce request has queued.
pub(super) struct Request {
    /// Its first partition.
    pub(super) slot: u32,
    /// Where its entries begin among the partitions to drive.
    pub(super) queued_from: usize,
    pub(super) bytes: u64,
}

impl Linger {
    pub(super) fn new(config: &BrokerConfig) -> Linger {
        let (wait_us, contention_percent) = config.replica_linger();
        match contention_percent {
            0 => Linger {
                wait_us,
                ..Linger::default()
            },
            _ => Linger {
                trials: Some(Trials::default()),
                ..Linger::default()
            },
        }
    }

    /// The shard's thread has lately waited for its core for that share of the time.
    pub(crate) fn set_contention(&mut self, config: &BrokerConfig, percent: u64) {
        let (wait_us, percent_min) = config.replica_linger();
        // Lingering lowers the contention that has caused it.
        let weight = if self.wait_us > 0 { 2 } else { 1 };
        self.wait_us = if weight * percent >= percent_min {
            wait_us
        } else {
            0
        };
    }

    #[inline(always)]
    pub(super) fn is_on(&self) -> bool {
        self.wait_us > 0
    }

    /// Follows a request with `acks=all`. Holds its appends back, or releases the earlier ones.
    #[inline(never)]
    pub(super) fn on_request(
        &mut self,
        slots: &Slots,
        to_drive: &mut Vec<u32>,
        now: Now,
        request: Request,
    ) {
        let Request {
            slot,
            queued_from,
            bytes,
        } = request;
        let get = |slot: u32| slots.get(slot as usize)?.as_ref();
        let replicated = |slot| get(slot).filter(|it| it.leadership.waits_for_others());
        let Some(first) = replicated(slot) else {
            return;
        };
        let are_all_replicated = to_drive[queued_from..]
            .iter()
            .all(|slot| replicated(*slot).is_some());
        let end = first.store.log().next_offset();
        let (previous_slot, previous_end) = std::mem::replace(&mut self.previous, (slot, end));
        let overlaps =
            get(previous_slot).is_some_and(|it| it.store.log().high_watermark() < previous_end);
        let trials = self.trials.as_mut();
        let is_allowed = trials.is_none_or(|it| it.on_request(now, bytes, overlaps, self.wait_us));
        let due_us = *self.due_us.get_or_insert(now.monotonic_us + self.wait_us);
        self.bytes += bytes;
        let is_early =
            now.monotonic_us + self.wait_us / 2 < due_us && self.bytes < LINGER_BYTES_MAX;
        if is_allowed && is_early && are_all_replicated {
            self.slots.extend(to_drive.drain(queued_from..));
        } else {
            self.release(to_drive);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    fn release(&mut self, to_drive: &mut Vec<u32>) {
        to_drive.append(&mut self.slots);
        (self.bytes, self.due_us) = (0, None);
    }
}

impl Partitions {
    /// The appends begin at the end of this round.
    pub(crate) fn end_lingering(&mut self) {
        self.linger.release(&mut self.to_drive);
    }
}
