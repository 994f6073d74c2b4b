//! Finds the partitions whose followers cannot reach their leader here.
//!
//! Such a leader still sends heartbeats, so nothing fences it, and it can commit nothing. It asks the controller to
//! elect one of the followers instead ([`crate::replica::Leadership::check_followers`]).

use super::commit::Leadership;
use super::{Partitions, ReplicaNews};
use crate::config::Replication;
use crate::replica::SILENT_CHECKS;
use crate::sorted::SortedSet;
use crate::types::Now;

/// The shortest silence, in ms. It is longer than the age of a heartbeat by which the controller trusts a successor.
const SILENCE_MS_MIN: u64 = 4_000;

/// A shard's periodic check of its followers.
#[derive(Default)]
pub(super) struct SilenceCheck {
    /// When the last check was made, in microseconds; `None` while no replicated partition is led here.
    last_us: Option<u64>,
}

impl SilenceCheck {
    /// A replicated partition is led here.
    pub(super) fn start(&mut self, now: Now) {
        self.last_us.get_or_insert(now.monotonic_us);
    }

    /// When the next check is due, in microseconds. The checks end before followers would leave the ISR.
    pub(super) fn due_us(&self, config: &Replication) -> Option<u64> {
        let long_poll_ms = u64::from(config.fetch_wait_ms_max.unsigned_abs());
        let pause_ms = long_poll_ms.saturating_add(config.fetch_backoff_ms);
        let silence_ms = (config.lag_ms_max / 2)
            .max(pause_ms.saturating_mul(2))
            .max(SILENCE_MS_MIN);
        let interval_us = silence_ms.saturating_mul(1000) / u64::from(SILENT_CHECKS);
        Some(self.last_us?.saturating_add(interval_us))
    }
}

/// Makes the check if it is due.
pub(super) fn check(partitions: &mut Partitions, now: Now) {
    let due_us = partitions.silence.due_us(&partitions.config.replication);
    if due_us.is_none_or(|due_us| now.monotonic_us < due_us) {
        return;
    }
    let since_us = partitions.silence.last_us.take().unwrap_or_default();
    // A follower that fetches any partition reaches this broker, even if it has yet to open the others.
    let mut heard = SortedSet::new();
    for partition in partitions.slots.iter().flatten() {
        if let Leadership::Leading(leadership) = &partition.leadership {
            partitions.silence.start(now);
            heard.extend(leadership.followers_heard_since(since_us));
        }
    }
    for (slot, partition) in (0..).zip(&mut partitions.slots) {
        let Some(partition) = partition else {
            continue;
        };
        let Leadership::Leading(leadership) = &mut partition.leadership else {
            continue;
        };
        // The ISR may shrink again after this check.
        if leadership.is_resigning() {
            partitions.isr_checks.insert(slot);
        }
        if let Some(change) = leadership.check_followers(&heard) {
            let id = partition.id;
            partitions
                .replica_news
                .push(ReplicaNews::Change { id, change });
        }
    }
}
