//! The time in which a change of a topic's settings can be undone without losing a record.
//!
//! Kafka applies a shorter retention at its next periodic check, and so forgives most mistakes. Here the previous
//! limits hold for a whole interval, so that the outcome does not depend on the phase of a timer. A longer retention
//! applies at once.
//!
//! Nothing of this is stored. After a restart `log.initial.task.delay.ms` is the delay, as in Kafka.

use crate::config::{TopicConfig, TopicTiering};
use crate::log::RetentionRules;

/// Superseded limits that a partition tells apart. Further ones extend the newest.
const SUPERSEDED_MAX: usize = 8;

/// A bound on a log's age and size. `u64::MAX` is none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Limit {
    ms: u64,
    bytes: u64,
}

impl Limit {
    const NONE: Limit = Limit::new(-1, -1);
    const ZERO: Limit = Limit::new(0, 0);

    const fn new(ms: i64, bytes: i64) -> Limit {
        Limit {
            ms: if ms < 0 { u64::MAX } else { ms as u64 },
            bytes: if bytes < 0 { u64::MAX } else { bytes as u64 },
        }
    }

    /// Keeps whatever either of them keeps.
    fn widen(self, other: Limit) -> Limit {
        Limit {
            ms: self.ms.max(other.ms),
            bytes: self.bytes.max(other.bytes),
        }
    }
}

/// What retention keeps of a partition, in all tiers and on the local disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RetentionLimits {
    total: Limit,
    local: Limit,
}

impl RetentionLimits {
    pub(crate) fn of(config: &TopicConfig, tiering: Option<&TopicTiering>) -> RetentionLimits {
        let total = match config.cleanup_policy.delete {
            true => Limit::new(config.retention_ms, config.retention_bytes),
            false => Limit::NONE,
        };
        let copying = tiering.filter(|it| it.is_enabled && !it.is_copy_disabled);
        let local = copying.map_or(total, |it| {
            Limit::new(it.local_retention_ms, it.local_retention_bytes)
        });
        RetentionLimits { total, local }
    }

    /// The same limits of size, and none of age.
    pub(crate) fn without_age(mut self) -> RetentionLimits {
        (self.total.ms, self.local.ms) = (u64::MAX, u64::MAX);
        self
    }

    /// Whether `other` keeps anything that these limits delete.
    pub(crate) fn is_shorter_than(self, other: RetentionLimits) -> bool {
        self.widen(other) != self
    }

    fn widen(self, other: RetentionLimits) -> RetentionLimits {
        RetentionLimits {
            total: self.total.widen(other.total),
            local: self.local.widen(other.local),
        }
    }
}

/// What a partition's recent changes of settings postpone. Most partitions have had none.
#[derive(Default)]
pub(crate) struct CleanupDelays(Option<Box<Delays>>);

#[derive(Default)]
struct Delays {
    /// Limits that were shortened, each with the time until which it holds.
    superseded: Vec<(u64, RetentionLimits)>,
    /// No pass of compaction begins earlier.
    compaction_from_us: u64,
    /// When `cleanup.policy` last gained `compact`.
    compacted_since_us: u64,
}

impl CleanupDelays {
    /// Keeps what `limits` keep until then.
    pub(crate) fn hold_retention(&mut self, limits: RetentionLimits, until_us: u64) {
        let superseded = &mut self.0.get_or_insert_default().superseded;
        let is_full = superseded.len() == SUPERSEDED_MAX;
        match superseded.last_mut().filter(|_| is_full) {
            Some(last) => *last = (last.0.max(until_us), last.1.widen(limits)),
            None => superseded.push((until_us, limits)),
        }
    }

    /// Drops the limits whose time is over, and returns when the next one ends.
    pub(crate) fn expire(&mut self, now_us: u64) -> Option<u64> {
        let superseded = &mut self.0.as_mut()?.superseded;
        superseded.retain(|(until_us, _)| *until_us > now_us);
        superseded.iter().map(|(until_us, _)| *until_us).min()
    }

    /// When the current settings alone decide about retention, unless they do already.
    pub(crate) fn retention_held_until_us(&self) -> Option<u64> {
        self.superseded().map(|(until_us, _)| *until_us).max()
    }

    /// The disk is full. Deleting remote segments would not help, so only the local limits of a log that is copied end.
    pub(crate) fn release_disk(&mut self, is_copied: bool) {
        for (_, limits) in self.0.iter_mut().flat_map(|it| &mut it.superseded) {
            limits.local = Limit::ZERO;
            if !is_copied {
                limits.total = Limit::ZERO;
            }
        }
    }

    /// The rules that apply to the whole log, given the configured ones.
    pub(crate) fn total(&self, rules: RetentionRules) -> RetentionRules {
        widened(rules, self.superseded().map(|(_, limits)| limits.total))
    }

    /// The same for the local segments of a tiered log.
    pub(crate) fn local(&self, rules: RetentionRules) -> RetentionRules {
        widened(rules, self.superseded().map(|(_, limits)| limits.local))
    }

    pub(crate) fn hold_compaction(&mut self, until_us: u64) {
        let from_us = &mut self.0.get_or_insert_default().compaction_from_us;
        *from_us = until_us.max(*from_us);
    }

    pub(crate) fn allows_compaction(&self, now_us: u64) -> bool {
        (self.0.as_ref()).is_none_or(|it| it.compaction_from_us <= now_us)
    }

    pub(crate) fn note_compaction_enabled(&mut self, now_us: u64) {
        self.0.get_or_insert_default().compacted_since_us = now_us;
    }

    /// 0 if the policy has not gained `compact` since the log was opened.
    pub(crate) fn compacted_since_us(&self) -> u64 {
        self.0.as_ref().map_or(0, |it| it.compacted_since_us)
    }

    fn superseded(&self) -> impl Iterator<Item = &(u64, RetentionLimits)> {
        self.0.iter().flat_map(|it| &it.superseded)
    }
}

fn widened(rules: RetentionRules, held: impl Iterator<Item = Limit>) -> RetentionRules {
    let limit = held.fold(Limit::new(rules.ms, rules.bytes), Limit::widen);
    RetentionRules {
        ms: limit.ms.try_into().unwrap_or(-1),
        bytes: limit.bytes.try_into().unwrap_or(-1),
        ..rules
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::AgeClock;

    const SHORT: RetentionRules = RetentionRules {
        ms: 1,
        bytes: 1,
        clock: AgeClock::Records,
    };

    fn limits(ms: i64, bytes: i64) -> RetentionLimits {
        let limit = Limit::new(ms, bytes);
        RetentionLimits {
            total: limit,
            local: limit,
        }
    }

    fn applied(delays: &CleanupDelays) -> (i64, i64) {
        (delays.total(SHORT).ms, delays.total(SHORT).bytes)
    }

    #[test]
    fn each_superseded_limit_holds_for_its_own_time() {
        let mut delays = CleanupDelays::default();
        delays.hold_retention(limits(-1, 5), 100);
        delays.hold_retention(limits(70, 9), 200);
        assert_eq!((delays.expire(99), applied(&delays)), (Some(100), (-1, 9)));
        assert_eq!((delays.expire(100), applied(&delays)), (Some(200), (70, 9)));
        assert_eq!((delays.expire(200), applied(&delays)), (None, (1, 1)));
    }

    #[test]
    fn many_changes_shorten_no_delay_and_take_bounded_memory() {
        let mut delays = CleanupDelays::default();
        for step in 0..100 {
            delays.hold_retention(limits(1000 - step, 1), 1 + step as u64);
        }
        assert_eq!(delays.superseded().count(), SUPERSEDED_MAX);
        delays.expire(50);
        assert!(applied(&delays).0 >= 950);
    }

    #[test]
    fn full_disk_does_not_hasten_the_deletion_of_remote_segments() {
        let mut delays = CleanupDelays::default();
        delays.hold_retention(limits(-1, -1), 100);
        assert_eq!(delays.local(SHORT).ms, -1);
        delays.release_disk(true);
        assert_eq!((delays.local(SHORT), applied(&delays)), (SHORT, (-1, -1)));
        delays.release_disk(false);
        assert_eq!(applied(&delays), (1, 1));
    }
}
