//! Replicates several small produce requests at once while the shard competes for its core.
//!
//! Each round of appends costs a write, a response to every follower and their next fetches, and its commit causes
//! responses to consumers. So batches that wait for followers anyway may stay queued in their stores for a moment. The
//! first request in the second half of that time takes them along, which saves a wake-up. [`Trials`] decides when.

mod trials;

use super::Partitions;
use crate::config::BrokerConfig;
use crate::types::{Now, Offset, PartitionId};
use trials::Trials;

/// So many bytes are replicated without further delay.
const LINGER_BYTES_MAX: u64 = 32 * 1024;

#[derive(Default)]
pub(super) struct Linger {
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

/// The state of [`Partitions`] before a request.
pub(super) struct Before {
    to_drive: usize,
    gathered_bytes: u64,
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
}

impl Partitions {
    /// The shard's thread has lately waited for its core for that share of the time.
    pub(crate) fn set_contention(&mut self, percent: u64) {
        let (wait_us, percent_min) = self.env.config.replica_linger();
        // Lingering lowers the contention that has caused it.
        let weight = if self.linger.wait_us > 0 { 2 } else { 1 };
        self.linger.wait_us = if weight * percent >= percent_min {
            wait_us
        } else {
            0
        };
    }

    /// What [`Partitions::linger`] needs to know, if anything may linger.
    #[inline(always)]
    pub(super) fn before_lingering(&self) -> Option<Before> {
        (self.linger.wait_us > 0).then_some(Before {
            to_drive: self.to_drive.len(),
            gathered_bytes: self.gathered_bytes,
        })
    }

    /// Follows a request with `acks=all` whose first partition is that. Holds its appends back, or releases the earlier ones.
    #[inline(never)]
    pub(super) fn linger(&mut self, now: Now, first: PartitionId, before: Before) {
        let is_replicated = |slot: &u32| {
            self.get(*slot)
                .is_some_and(|it| it.leadership.waits_for_others())
        };
        let Some(slot) = self.slot_of(first).filter(is_replicated) else {
            return;
        };
        let are_all_replicated = self.to_drive[before.to_drive..].iter().all(is_replicated);
        let end = self.slot(slot).store.log().next_offset();
        let (previous_slot, previous_end) =
            std::mem::replace(&mut self.linger.previous, (slot, end));
        let overlaps = (self.get(previous_slot))
            .is_some_and(|it| it.store.log().high_watermark() < previous_end);
        let (linger, bytes) = (
            &mut self.linger,
            self.gathered_bytes - before.gathered_bytes,
        );
        let trials = linger.trials.as_mut();
        let is_allowed =
            trials.is_none_or(|it| it.on_request(now, bytes, overlaps, linger.wait_us));
        let due_us = *linger
            .due_us
            .get_or_insert(now.monotonic_us + linger.wait_us);
        linger.bytes += bytes;
        let is_early =
            now.monotonic_us + linger.wait_us / 2 < due_us && linger.bytes < LINGER_BYTES_MAX;
        if is_allowed && is_early && are_all_replicated {
            linger.slots.extend(self.to_drive.drain(before.to_drive..));
        } else {
            self.end_lingering();
        }
    }

    pub(crate) fn linger_due_us(&self) -> Option<u64> {
        self.linger.due_us
    }

    /// The appends begin at the end of this round.
    pub(crate) fn end_lingering(&mut self) {
        self.to_drive.append(&mut self.linger.slots);
        (self.linger.bytes, self.linger.due_us) = (0, None);
    }
}
