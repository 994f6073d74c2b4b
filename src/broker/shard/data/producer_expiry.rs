//! Expires the producer ids of a shard's partitions in steps, between which the shard serves requests.

use super::partitions::Partitions;
use crate::log::ExpiryCursor;
use crate::types::Now;

/// The most producers that one step examines.
const STEP_PRODUCERS_MAX: usize = 2048;
const STEP_PAUSE_US: u64 = 1000;

#[derive(Default)]
pub(super) struct ProducerExpiry {
    pub(super) due_us: u64,
    /// The slot at which an unfinished pass continues. A partition that takes an earlier slot waits for the next pass.
    resume: Option<(usize, ExpiryCursor)>,
}

impl Partitions {
    /// Takes one step of the pass that `producer.id.expiration.check.interval.ms` starts.
    pub(crate) fn expire_producers(&mut self, now: Now) {
        let now = self.env.expiry_time(now);
        let (expiry, config) = (&mut self.producer_expiry, &self.env.config);
        let (first, mut cursor) = expiry.resume.take().unwrap_or_else(|| {
            let expiration_ms = config.producer_id_expiration_ms.unsigned_abs();
            self.verifications.expire(now, expiration_ms);
            (0, ExpiryCursor::START)
        });
        cursor.allow(STEP_PRODUCERS_MAX);
        for (slot, partition) in self.slots.iter_mut().enumerate().skip(first) {
            if let Some(partition) = partition
                && !partition.store.expire_producers_from(&mut cursor, now)
            {
                expiry.resume = Some((slot, cursor));
                expiry.due_us = now.monotonic_us + STEP_PAUSE_US;
                return;
            }
        }
        expiry.due_us = now.monotonic_us + config.producer_id_expiration_check_ms * 1000;
    }
}
