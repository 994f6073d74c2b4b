//! Which segments are too old or too many (Kafka's `UnifiedLog.deleteOldSegments`), and what is to be
//! expected of that: when the next segment goes, what keeps it, how large the log becomes.
//!
//! Segments go from the oldest on, each while the log without it still has `retention.bytes`, or when its
//! newest record is older than `retention.ms`. None goes that reaches over the high watermark. An open
//! transaction keeps no segment: its records go like others.
//!
//! A record whose timestamp lies in the future keeps its segment, and all behind it, until that time has
//! come and `retention.ms` has passed. [`AgeClock::Appends`] does not look at timestamps.

use super::machine::Log;
use super::segment::Segment;
use crate::mutation::{Mutation, planted};
use crate::types::{Keeper, Offset, Outlook, Timestamp};

/// What a topic demands of retention.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetentionRules {
    /// `retention.bytes`; below 0 the size has no bound.
    pub bytes: i64,
    /// `retention.ms`; below 0 the age has no bound.
    pub ms: i64,
    /// From when on a segment's age counts.
    pub clock: AgeClock,
}

/// From when on a segment's age counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AgeClock {
    /// From the largest timestamp of its records, as in Kafka.
    Records,
    /// From when its last record was appended.
    Appends,
}

impl AgeClock {
    fn of(self, segment: &Segment) -> Timestamp {
        match self {
            AgeClock::Records if planted(Mutation::RetainedByFirstRecord) => {
                segment.first_timestamp
            }
            AgeClock::Records => segment.largest_timestamp(),
            AgeClock::Appends => segment.modified,
        }
    }
}

impl Log {
    /// Where the local log begins when everything is gone that is past retention: its present start, the base of
    /// a segment, or the log's end.
    pub fn retained_from(&self, rules: &RetentionRules, now: Timestamp) -> Offset {
        let mut excess = match rules.bytes {
            0.. => self.retained().map(|(it, _)| it.size as i64).sum::<i64>() - rules.bytes,
            _ => -1,
        };
        let mut start = self.local_start;
        for (segment, next) in self.retained() {
            let is_too_much = excess >= segment.size as i64;
            let age_ms = now.0.saturating_sub(rules.clock.of(&segment).0);
            let is_too_old = rules.ms >= 0 && age_ms > rules.ms;
            if next > self.high.offset || !(is_too_much || is_too_old) {
                break;
            }
            excess -= segment.size as i64;
            start = next;
        }
        start
    }

    /// The first segment that only its age takes past retention, and whose age only its time index tells.
    pub(crate) fn next_age_check(&self, rules: &RetentionRules, now: Timestamp) -> Option<Segment> {
        if rules.clock != AgeClock::Records || rules.ms < 0 || !self.has_indexed_ages() {
            return None;
        }
        let by_size = self.retained_from(&RetentionRules { ms: -1, ..*rules }, now);
        let by_both = self.retained_from(rules, now);
        let mut expired = self.retained().take_while(|(_, next)| *next <= by_both);
        let found = expired.find(|(it, next)| *next > by_size && self.has_indexed_age(it.base));
        found.map(|(segment, _)| segment)
    }

    /// Whether the active segment has been written to for longer than `segment.ms` and has had no record for
    /// `idle_ms`. Kafka looks at `segment.ms` only when a record comes; here a log at rest rolls, too, so
    /// that its records can be compacted and deleted when it is their time.
    pub fn is_due_to_roll(&self, idle_ms: i64, now: Timestamp) -> bool {
        let tail = &self.active.tail;
        let idle = now.0.saturating_sub(self.active.modified.0);
        // Record timestamps may be far behind the wall clock, so the idle time is added to them.
        let record_time = Timestamp(tail.max_timestamp.0.saturating_add(idle));
        self.staged() == 0
            && idle >= idle_ms
            && tail.is_past_its_time(&self.config, record_time, now)
    }

    /// Whether the log has records, and its newest is at least so old. One that was written after `now` shows that the clock has
    /// gone back, so it may have any age.
    pub(crate) fn may_be_older_than(&self, ms: i64, now: Timestamp) -> bool {
        let newest = self.segments().rfind(|segment| segment.size > 0);
        let is_old = newest.is_some_and(|segment| {
            let written = segment.largest_timestamp().min(segment.modified);
            !(0..ms).contains(&now.0.saturating_sub(written.0))
        });
        is_old && self.log_start < self.log_end
    }

    /// What is to be expected, where old segments are deleted by these rules, or else by none.
    pub fn outlook(&self, rules: Option<&RetentionRules>, now: Timestamp) -> Outlook {
        let rate = self.bytes_per_second(now);
        let mut outlook = Outlook {
            next: None,
            kept_by: None,
            bytes_per_second: rate,
            bytes_max: None,
        };
        let Some(rules) = rules else {
            outlook.kept_by = Some(match (self.config.compact, self.producers.first_open()) {
                (true, Some(open)) => Keeper::OpenTransaction(open),
                (true, None) => Keeper::Compaction,
                (false, _) => Keeper::Policy,
            });
            return outlook;
        };
        if rules.ms < 0 && rules.bytes < 0 {
            outlook.kept_by = Some(Keeper::NoBound);
            return outlook;
        }
        let size: u64 = self.retained().map(|(segment, _)| segment.size).sum();
        let Some((oldest, _)) = self.retained().find(|(segment, _)| segment.size > 0) else {
            outlook.bytes_max = Some(0);
            return outlook;
        };
        // Without a rate the next segment goes when it does with no further record.
        let bytes_per_second = rate.unwrap_or(0.0);
        // Milliseconds from now until so many more bytes have come.
        let until = |bytes: f64| match bytes_per_second > 0.0 {
            _ if bytes <= 0.0 => 0.0,
            true => bytes / bytes_per_second * 1000.0,
            false => f64::INFINITY,
        };
        let config = &self.config;
        // How long a segment is written to.
        let segment_ms = until(config.segment_bytes as f64).min(config.segment_ms as f64);
        let by_size = (rules.bytes >= 0)
            .then(|| until((rules.bytes as u64 + oldest.size) as f64 - size as f64));
        // Further records in the active segment can only make it later.
        let by_age = (rules.ms >= 0)
            .then(|| ((rules.clock.of(&oldest).0 - now.0) as f64 + rules.ms as f64).max(0.0));
        let after = by_size
            .unwrap_or(f64::INFINITY)
            .min(by_age.unwrap_or(f64::INFINITY));
        // Beyond what a calendar has it is never.
        outlook.next =
            (after < LONGEST_MS).then(|| Timestamp(now.0.saturating_add(after.ceil() as i64)));
        if rules.clock == AgeClock::Records && oldest.max_timestamp > now && rules.ms >= 0 {
            outlook.kept_by = Some(Keeper::FutureRecord(oldest.max_timestamp));
        }
        let bytes_in = |ms: f64| ms / 1000.0 * bytes_per_second;
        let size_by_age = by_age.filter(|_| rate.is_some()).map(|next| {
            let steady = bytes_in(rules.ms as f64 + segment_ms);
            steady.max(size as f64 + bytes_in(next))
        });
        let size_by_size =
            (rules.bytes >= 0).then(|| rules.bytes as f64 + config.segment_bytes as f64);
        let size_max = match (size_by_age, size_by_size) {
            (Some(age), Some(size)) => Some(age.min(size)),
            (age, size) => age.or(size),
        };
        outlook.bytes_max = size_max.filter(|it| it.is_finite()).map(|it| it as u64);
        outlook
    }

    /// The segments with records that are not deleted, each with the offset behind it.
    pub(super) fn retained(&self) -> impl Iterator<Item = (Segment, Offset)> + '_ {
        let ends = self.segments().skip(1).map(|segment| segment.base);
        let all = self.segments().zip(ends.chain([self.log_end]));
        all.skip_while(|(_, next)| *next <= self.local_start && *next < self.log_end)
    }

    /// Bytes a second, by the newest segments that reach back [`RATE_MS`], or all there are; nothing where these
    /// do not reach back [`RATE_MS_MIN`]. A log without records gets none.
    fn bytes_per_second(&self, now: Timestamp) -> Option<f64> {
        let (mut bytes, mut span_ms) = (0, 0);
        for segment in self.segments().rev() {
            if segment.size == 0 {
                continue;
            }
            let begun = match segment.first_timestamp.0 {
                0.. => segment.first_timestamp,
                _ => segment.largest_timestamp(),
            };
            bytes += segment.size;
            span_ms = span_ms.max(now.0.saturating_sub(begun.0));
            if span_ms >= RATE_MS {
                break;
            }
        }
        match span_ms {
            _ if bytes == 0 => Some(0.0),
            ..RATE_MS_MIN => None,
            _ => Some(bytes as f64 * 1000.0 / span_ms as f64),
        }
    }
}

/// A rate is of an hour at least, where the log has one.
const RATE_MS: i64 = 60 * 60 * 1000;
/// From less than ten minutes a forecast of days would be a guess.
const RATE_MS_MIN: i64 = 10 * 60 * 1000;
/// A hundred years.
const LONGEST_MS: f64 = 100.0 * 365.0 * 86_400_000.0;
