//! Which records the cluster owes its consumers. It knows only what producers have sent and were told, and what the
//! incidents have destroyed or deleted.

use super::scenario::{KEYS, Topic};
use crate::history::RecordId;
use crate::several::transactions::client::Target;
use std::collections::{BTreeMap, BTreeSet};

/// Keys that are written again and again.
const HOT_KEYS: u64 = 8;

/// A record at its offset.
pub type Record = (Target, i64, RecordId);

/// When a batch was sent.
#[derive(Clone, Copy)]
pub struct Sent {
    timestamp_ms: i64,
    /// The bytes that were sent to its topic up to its end.
    end_bytes: i64,
}

/// See the module.
#[derive(Default)]
pub struct Oracle {
    topics: Vec<Topic>,
    sent_bytes: BTreeMap<&'static str, i64>,
    acknowledged: BTreeMap<Record, Sent>,
    /// Records that a user has deleted, or whose last intact copy an incident has destroyed.
    released: BTreeSet<Record>,
}

impl Oracle {
    pub fn new(topics: &[Topic]) -> Oracle {
        Oracle {
            topics: topics.to_vec(),
            ..Oracle::default()
        }
    }

    /// A batch is sent, and may be appended whatever the response.
    pub fn on_sent(&mut self, topic: &'static str, bytes: usize, timestamp_ms: i64) -> Sent {
        let total = self.sent_bytes.entry(topic).or_default();
        *total += bytes as i64;
        Sent {
            timestamp_ms,
            end_bytes: *total,
        }
    }

    pub fn on_acknowledged(&mut self, record: Record, sent: Sent) {
        self.acknowledged.insert(record, sent);
    }

    /// The acknowledged records of the scenario's own topics.
    pub fn acknowledged(&self) -> impl Iterator<Item = Record> {
        self.acknowledged.keys().copied()
    }

    /// These records need not be served any more.
    pub fn release(&mut self, records: impl IntoIterator<Item = Record>) {
        self.released.extend(records);
    }

    /// Whether a committed record must be served at that time, unless it is superseded.
    pub fn is_owed(&self, record: &Record, now_ms: i64) -> bool {
        !self.released.contains(record) && !self.has_expired(record, now_ms)
    }

    fn has_expired(&self, record: &Record, now_ms: i64) -> bool {
        let topic = self.topics.iter().find(|it| it.name == record.0.0);
        let Some((topic, sent)) = topic.zip(self.acknowledged.get(record)) else {
            return false;
        };
        let exceeds = |setting, value| topic.limit(setting).is_some_and(|limit| value >= limit);
        exceeds("retention.ms", now_ms - sent.timestamp_ms)
            || exceeds(
                "retention.bytes",
                self.sent_bytes[topic.name] - sent.end_bytes,
            )
    }
}

/// A record's key. Every other one is unique, so that compaction leaves records in each segment.
pub fn key(id: RecordId) -> u64 {
    if id.number.is_multiple_of(2) {
        id.number
    } else {
        id.number % HOT_KEYS
    }
}

/// Whether compaction may have removed a record, because a later one with its key is served.
pub fn is_superseded(&(target, offset, id): &Record, served: &BTreeMap<i64, RecordId>) -> bool {
    let mut later = served.range(offset + 1..);
    target.0 == KEYS && later.any(|(_, other)| key(*other) == key(id))
}

/// Records as ranges of offsets, for people.
pub fn describe(records: impl IntoIterator<Item = Record>) -> String {
    let mut ranges: Vec<(Target, i64, i64)> = Vec::new();
    for (target, offset, _) in records {
        match ranges.last_mut() {
            Some((of, _, last)) if *of == target && offset <= *last + 1 => *last = offset,
            _ => ranges.push((target, offset, offset)),
        }
    }
    let groups = ranges.chunk_by(|a, b| a.0 == b.0).map(|ranges| {
        let offsets = ranges.iter().map(|(_, first, last)| match first == last {
            true => first.to_string(),
            false => format!("{first}-{last}"),
        });
        let ((topic, index), ..) = ranges[0];
        format!(
            "{topic}-{index} at {}",
            offsets.collect::<Vec<_>>().join(" ")
        )
    });
    groups.collect::<Vec<_>>().join(", ")
}
