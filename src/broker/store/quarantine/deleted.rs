//! The logs of deleted topics and of removed replicas, which wait in `<topic>-<partition>.<32 hex>-delete` directories.
//!
//! As in Kafka, such a directory stays for `log.segment.delete.delay.ms`, and a restart begins that delay again, so the
//! wall clock has no say. A topic's own `file.delete.delay.ms` can extend the delay. The topic's settings are gone with
//! it, so that value is among the name's digits, which mean nothing to Kafka.

pub(crate) mod links;

use super::name::with_suffix;
use crate::job::jobs;
use crate::sorted::SortedMap;
use crate::store::files;
use crate::types::{PartitionId, PartitionIndex, Timestamp};
use std::io::{Error, Result};
use std::path::PathBuf;

/// Begins the digits that [`deleted_log_name`] writes. Those of Kafka and of earlier releases are random.
const MARK: &str = "de1e7ed";
/// The widths of the fields after it, in hex digits.
const TIME_DIGITS: usize = 11;
const DELAY_DIGITS: usize = 7;
const UNIQUE_DIGITS: usize = 7;
const DIGITS: usize = 32;

const _: () = assert!(MARK.len() + TIME_DIGITS + DELAY_DIGITS + UNIQUE_DIGITS == DIGITS);

/// What the name of a `-delete` directory says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeletedName<'a> {
    /// The topic. A name of more than about 200 characters is shortened.
    pub topic: &'a str,
    /// The partition.
    pub partition: PartitionIndex,
    /// When it was deleted, if the name tells.
    pub since: Option<Timestamp>,
    /// The topic's own `file.delete.delay.ms`, or 0.
    pub delay_ms: u64,
}

impl DeletedName<'_> {
    /// `None` unless a broker has given the name. An operator's `do-not-delete` is not such a name.
    pub fn parse(name: &str) -> Option<DeletedName<'_>> {
        let (partition, digits) = name.strip_suffix("-delete")?.rsplit_once('.')?;
        if digits.len() != DIGITS || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return None;
        }
        let (topic, index) = partition.rsplit_once('-')?;
        let fields = digits.strip_prefix(MARK);
        let field = |start: usize, digits: usize| {
            u64::from_str_radix(&fields?[start..start + digits], 16).ok()
        };
        Some(DeletedName {
            topic,
            partition: PartitionIndex(index.parse().ok()?),
            since: field(0, TIME_DIGITS).map(|ms| Timestamp(ms as i64)),
            delay_ms: field(TIME_DIGITS, DELAY_DIGITS).map_or(0, |seconds| seconds * 1000),
        })
    }
}

/// The name for a log that is deleted `now`. `count` differs from that of the shard's other deletions.
pub(crate) fn deleted_log_name(
    (topic, id): (&str, PartitionId),
    now: Timestamp,
    delay_ms: u64,
    count: u64,
) -> String {
    let max = |digits: usize| (1u64 << (4 * digits)) - 1;
    let time = u64::try_from(now.0).unwrap_or(0).min(max(TIME_DIGITS));
    let seconds = delay_ms.div_ceil(1000).min(max(DELAY_DIGITS));
    let unique = (u128::from_be_bytes(id.topic.0) as u64 ^ count) & max(UNIQUE_DIGITS);
    let suffix = format!(
        ".{MARK}{time:0TIME_DIGITS$x}{seconds:0DELAY_DIGITS$x}{unique:0UNIQUE_DIGITS$x}-delete"
    );
    with_suffix(&format!("{topic}-{}", id.index), &suffix)
}

jobs! {
    /// Gives logs the names of deleted ones, durably. A failure does not keep the remaining ones in place.
    SetAsideAll(disk, logs: Vec<(PathBuf, PathBuf)>) in Disk -> Result<()> {
        let mut result = Ok(());
        for (directory, renamed) in &logs {
            if let Err(error) = files::rename_or_remove(disk, directory, renamed) {
                result = Err(Error::new(error.kind(), format!("{}: {error}", directory.display())));
            }
        }
        result
    }
}

/// A `-delete` directory with records that a sweep has left.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeptLog {
    /// The end of the first sweep that saw it with the broker's settings known.
    pub(super) since_us: Option<u64>,
    /// It stays at least so long, whatever `log.segment.delete.delay.ms` is.
    pub(super) delay_ms_min: u64,
}

/// The deleted logs that wait, and the parameters of the next sweep.
#[derive(Default, Debug)]
pub(crate) struct DeletedLogs {
    pub(super) kept: SortedMap<PathBuf, KeptLog>,
    /// `log.segment.delete.delay.ms`. It is dynamic, and so unknown before the first image.
    delay_ms: Option<u64>,
    /// `log.initial.task.delay.ms`, the least delay of the logs that an earlier process has left.
    initial_delay_ms: u64,
    now_us: u64,
}

impl DeletedLogs {
    pub(crate) fn is_empty(&self) -> bool {
        self.kept.is_empty()
    }

    pub(crate) fn begin_sweep(&mut self, now_us: u64, delay_ms: Option<u64>, initial_ms: u64) {
        (self.now_us, self.delay_ms, self.initial_delay_ms) = (now_us, delay_ms, initial_ms);
    }

    /// Starts the delay of the logs that are new, and returns when the next delay ends.
    pub(crate) fn end_sweep(&mut self, now_us: u64) -> Option<u64> {
        let delay_ms = self.delay_ms?;
        let due = self.kept.values_mut().map(|log| {
            let since_us = *log.since_us.get_or_insert(now_us);
            since_us.saturating_add(delay_ms.max(log.delay_ms_min).saturating_mul(1000))
        });
        due.min()
    }

    /// The state of a log that no sweep has seen before.
    pub(super) fn new_log(&self, own_delay_ms: u64) -> KeptLog {
        KeptLog {
            since_us: None,
            delay_ms_min: match self.delay_ms {
                Some(_) => own_delay_ms,
                None => own_delay_ms.max(self.initial_delay_ms),
            },
        }
    }

    pub(super) fn is_due(&self, log: KeptLog) -> bool {
        let waited_us = (log.since_us).map_or(0, |since_us| self.now_us.saturating_sub(since_us));
        (self.delay_ms).is_some_and(|delay_ms| waited_us / 1000 >= delay_ms.max(log.delay_ms_min))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::FILE_NAME_BYTES_MAX;
    use crate::types::Uuid;

    #[test]
    fn name_keeps_the_time_and_the_topics_delay() {
        let id = PartitionId {
            topic: Uuid([255; 16]),
            index: PartitionIndex(12),
        };
        let now = Timestamp(1_800_000_000_000);
        for topic in ["t", &"x".repeat(249)] {
            for (delay_ms, kept_ms) in [(0, 0), (1, 1000), (u64::MAX, 0xfff_ffff * 1000)] {
                let name = deleted_log_name((topic, id), now, delay_ms, 7);
                assert!(name.len() <= FILE_NAME_BYTES_MAX);
                let parsed = DeletedName::parse(&name).unwrap();
                assert_eq!(
                    (parsed.partition, parsed.since, parsed.delay_ms),
                    (id.index, Some(now), kept_ms)
                );
            }
        }
    }

    #[test]
    fn kafkas_names_have_no_delay_of_their_own_and_other_names_are_no_deleted_logs() {
        let parsed = DeletedName::parse("t-0.0123456789abcdef0123456789abcdef-delete").unwrap();
        assert_eq!((parsed.since, parsed.delay_ms), (None, 0));
        for name in ["do-not-delete", "t-0.do-not-delete", "t-0.1-delete"] {
            assert_eq!(DeletedName::parse(name), None);
        }
    }
}
