//! The replicated partitions that timers have to visit. Every event of such a partition ends in a commit, which notes
//! it here, so the timers need to visit no others.

use super::slot_set::SlotSet;
use crate::config::BrokerConfig;
use crate::replica::SILENT_CHECKS;
use crate::shard::data::PartitionSlot;
use crate::types::Now;

/// How often followers that may have fallen behind are looked for at least, in microseconds.
const FOLLOWERS_LOOK_US: u64 = 500_000;

/// The shortest silence, in ms. It is longer than the age of a heartbeat by which the controller trusts a successor.
const SILENCE_MS_MIN: u64 = 4_000;

#[derive(Default)]
pub(crate) struct ReplicaTimers {
    /// Led partitions that have changed since the last ISR check, or had a deadline then.
    isr_checks: SlotSet,
    /// When followers that may have fallen behind are looked for, microseconds.
    followers_due_us: Option<u64>,
    /// When followers were last checked for silence; `None` while no replicated partition is led here.
    silence_checked_us: Option<u64>,
    /// Replicated partitions whose high watermark may differ from the checkpoint's.
    uncheckpointed: SlotSet,
    /// When shard 0 is to hear how far they are committed.
    high_watermarks_due_us: Option<u64>,
}

impl ReplicaTimers {
    /// The high watermark of a replicated partition may have moved.
    pub(crate) fn on_commit(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        is_led: bool,
        config: &BrokerConfig,
    ) {
        self.uncheckpointed.insert(slot);
        if self.high_watermarks_due_us.is_none() {
            let interval_ms = config.high_watermark_checkpoint_ms.unsigned_abs();
            let due_us = now.monotonic_us.saturating_add(interval_ms * 1000);
            self.high_watermarks_due_us = Some(due_us);
        }
        if is_led {
            self.schedule_isr_check(now, slot, u64::MAX);
        }
    }

    /// Includes a led partition in the next ISR check, which is made by `due_us` at the latest.
    pub(crate) fn schedule_isr_check(&mut self, now: Now, slot: PartitionSlot, due_us: u64) {
        self.isr_checks.insert(slot);
        self.silence_checked_us.get_or_insert(now.monotonic_us);
        let due_us = due_us.min(now.monotonic_us + FOLLOWERS_LOOK_US);
        self.followers_due_us = Some(
            self.followers_due_us
                .map_or(due_us, |known| known.min(due_us)),
        );
    }

    pub(crate) fn followers_due_us(&self) -> Option<u64> {
        self.followers_due_us
    }

    /// Begins an ISR check, and returns the partitions that it visits.
    pub(crate) fn take_isr_checks(&mut self, config: &BrokerConfig) -> Vec<PartitionSlot> {
        self.followers_due_us = self.silence_due_us(config);
        self.isr_checks.take()
    }

    /// Begins the check for silent followers if it is due, and returns the time of the previous one.
    pub(crate) fn take_silence_check(&mut self, now: Now, config: &BrokerConfig) -> Option<u64> {
        self.silence_due_us(config)
            .filter(|due_us| *due_us <= now.monotonic_us)?;
        self.silence_checked_us.take()
    }

    /// A replicated partition is still led here, so the checks for silent followers go on.
    pub(crate) fn continue_silence_checks(&mut self, now: Now) {
        self.silence_checked_us = Some(now.monotonic_us);
    }

    /// When the next check for silent followers is due, in microseconds. The checks end before followers would leave the ISR.
    fn silence_due_us(&self, config: &BrokerConfig) -> Option<u64> {
        let (is_quick, config) = (config.detects_silent_followers(), &config.replication);
        let patience_ms = if is_quick { 0 } else { config.lag_ms_max / 2 };
        let long_poll_ms = u64::from(config.fetch_wait_ms_max.unsigned_abs());
        let pause_ms = long_poll_ms.saturating_add(config.fetch_backoff_ms);
        let silence_ms = patience_ms
            .max(pause_ms.saturating_mul(2))
            .max(SILENCE_MS_MIN);
        let interval_us = silence_ms.saturating_mul(1000) / u64::from(SILENT_CHECKS);
        Some(self.silence_checked_us?.saturating_add(interval_us))
    }

    pub(crate) fn high_watermarks_due_us(&self) -> Option<u64> {
        self.high_watermarks_due_us
    }

    pub(crate) fn take_uncheckpointed(&mut self) -> Vec<PartitionSlot> {
        self.high_watermarks_due_us = None;
        self.uncheckpointed.take()
    }
}
