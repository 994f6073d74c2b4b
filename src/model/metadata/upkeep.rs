//! When the metadata log is snapshotted, and what may go afterwards: Kafka's rules (SnapshotGenerator,
//! KafkaRaftLog), decided without a disk.
//!
//! A snapshot is due when enough bytes lie behind the newest one, or when that is old and something lies
//! behind it. With two snapshots or more, the oldest goes while all of them and the log are larger than
//! allowed or it is older than allowed, and the log then begins at the one after it. So there is always a
//! snapshot where the log's start is not offset 0.

use super::image::LogPosition;
use super::log::parse_snapshot_name;
use crate::types::{Now, Offset, Timestamp};

/// What the settings say.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotRules {
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub bytes_between: u64,
    /// `metadata.log.max.snapshot.interval.ms`; 0 for no snapshots by time.
    pub interval_ms: u64,
    /// `metadata.max.retention.bytes`, below 0 for no limit.
    pub retention_bytes: i64,
    /// `metadata.max.retention.ms`, below 0 for no limit.
    pub retention_ms: i64,
}

/// A snapshot on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// What it holds: everything before.
    pub position: LogPosition,
    /// Its size.
    pub bytes: u64,
    /// The time of its first batch.
    pub made: Timestamp,
}

/// The snapshots of a metadata log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Snapshots {
    /// By position.
    kept: Vec<Snapshot>,
    /// Bytes of the log that are not in the newest one, nor in one that is being written.
    behind: u64,
    /// When the newest one was begun, or this process started; microseconds on the monotonic clock.
    begun_us: u64,
}

impl Snapshots {
    /// Those that a start finds, by position, and how many bytes of the log lie behind the newest.
    pub fn new(kept: Vec<Snapshot>, behind: u64, now: Now) -> Snapshots {
        debug_assert!(kept.is_sorted_by_key(|it| it.position));
        Snapshots {
            kept,
            behind,
            begun_us: now.monotonic_us,
        }
    }

    /// The offset that the newest one ends at, 0 if there is none.
    pub fn end(&self) -> Offset {
        self.kept.last().map_or(Offset(0), |it| it.position.end)
    }

    /// The log has grown.
    pub fn appended(&mut self, bytes: u64) {
        self.behind += bytes;
    }

    /// When the next one is due, microseconds on the monotonic clock; nothing if there is nothing new.
    pub fn due_us(&self, rules: &SnapshotRules) -> Option<u64> {
        if self.behind >= rules.bytes_between {
            return Some(0);
        }
        let interval_us = rules.interval_ms.saturating_mul(1000);
        (self.behind > 0 && interval_us > 0).then(|| self.begun_us.saturating_add(interval_us))
    }

    /// One of the whole log is being written.
    pub fn begin(&mut self, now: Now) {
        self.behind = 0;
        self.begun_us = now.monotonic_us;
    }

    /// It is durable.
    pub fn add(&mut self, snapshot: Snapshot) {
        debug_assert!(self.end() <= snapshot.position.end);
        self.kept.retain(|it| it.position != snapshot.position);
        self.kept.push(snapshot);
    }

    /// Takes out the snapshots that may go. The log is then to begin at the first one that stays.
    /// `log` tells the base and size of each segment, ascending.
    pub fn expire(
        &mut self,
        rules: &SnapshotRules,
        log: &[(Offset, u64)],
        now: Timestamp,
    ) -> Vec<LogPosition> {
        let mut gone = Vec::new();
        while let [oldest, next, ..] = &self.kept[..] {
            let from = gone.last().map_or(Offset(0), |_| oldest.position.end);
            let snapshots: u64 = self.kept.iter().map(|it| it.bytes).sum();
            let bytes = snapshots.saturating_add(size_from(log, from));
            let too_large = u64::try_from(rules.retention_bytes).is_ok_and(|max| bytes > max);
            let age_ms = now.0.saturating_sub(oldest.made.0);
            let too_old = rules.retention_ms >= 0 && age_ms > rules.retention_ms;
            if !too_large && !too_old {
                break;
            }
            debug_assert!(oldest.position < next.position);
            gone.push(self.kept.remove(0).position);
        }
        gone
    }

    /// Where the log may begin: at the oldest one.
    pub fn start(&self) -> Offset {
        self.kept.first().map_or(Offset(0), |it| it.position.end)
    }
}

/// The size of the segments that are left when a log begins there: only whole ones go.
fn size_from(log: &[(Offset, u64)], start: Offset) -> u64 {
    let ends = log.iter().skip(1).map(|(base, _)| *base);
    let ends = ends.chain([Offset::MAX]);
    let left = log.iter().zip(ends).filter(|(_, end)| *end > start);
    left.map(|((_, size), _)| size).sum()
}

/// Whether a file is what a snapshot that was being written, or deleted, has left.
pub fn is_left_of_snapshot(name: &str) -> bool {
    [PART_SUFFIX, ".deleted"].iter().any(|suffix| {
        name.strip_suffix(suffix)
            .is_some_and(|name| parse_snapshot_name(name).is_some())
    })
}

/// What is behind the name of a snapshot while it is written.
const PART_SUFFIX: &str = ".part";

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: SnapshotRules = SnapshotRules {
        bytes_between: 1000,
        interval_ms: 60_000,
        retention_bytes: 5000,
        retention_ms: 600_000,
    };

    fn now(seconds: u64) -> Now {
        Now {
            wall: Timestamp(seconds as i64 * 1000),
            monotonic_us: seconds * 1_000_000,
        }
    }

    fn of(end: i64, bytes: u64, made: u64) -> Snapshot {
        Snapshot {
            position: LogPosition::new(end, 1),
            bytes,
            made: now(made).wall,
        }
    }

    #[test]
    fn a_snapshot_is_due_by_size_and_by_time_if_there_is_something_new() {
        let mut log = Snapshots::new(Vec::new(), 0, now(10));
        assert_eq!(log.due_us(&RULES), None);
        log.appended(999);
        assert_eq!(log.due_us(&RULES), Some(70_000_000));
        let never = SnapshotRules {
            interval_ms: 0,
            ..RULES
        };
        assert_eq!(log.due_us(&never), None);
        log.appended(1);
        assert_eq!(log.due_us(&never), Some(0));
        log.begin(now(20));
        assert_eq!(log.due_us(&RULES), None);
        log.appended(1);
        assert_eq!(log.due_us(&RULES), Some(80_000_000));
    }

    #[test]
    fn the_oldest_go_while_all_is_too_large_and_the_newest_stays() {
        let segments = [(Offset(0), 2000), (Offset(20), 2000), (Offset(30), 2000)];
        let kept = vec![of(20, 500, 0), of(30, 500, 0), of(35, 500, 0)];
        let mut log = Snapshots::new(kept, 0, now(0));
        // All is 7500. The log that begins at the second one has 2000, with two snapshots 3000.
        let gone = log.expire(&RULES, &segments, now(1).wall);
        assert_eq!(gone, [of(20, 0, 0).position]);
        assert_eq!((log.start(), log.end()), (Offset(30), Offset(35)));
        let tiny = SnapshotRules {
            retention_bytes: 0,
            retention_ms: 0,
            ..RULES
        };
        let gone = log.expire(&tiny, &segments, now(9999).wall);
        assert_eq!(gone, [of(30, 0, 0).position]);
        assert_eq!((log.start(), log.end()), (Offset(35), Offset(35)));
    }

    #[test]
    fn the_oldest_go_when_they_are_old() {
        let kept = vec![of(20, 5, 0), of(30, 5, 500), of(40, 5, 1000)];
        let mut log = Snapshots::new(kept, 0, now(0));
        let segments = [(Offset(0), 10)];
        assert!(log.expire(&RULES, &segments, now(600).wall).is_empty());
        let gone = log.expire(&RULES, &segments, now(601).wall);
        assert_eq!(gone, [of(20, 0, 0).position]);
        let unlimited = SnapshotRules {
            retention_bytes: -1,
            retention_ms: -1,
            ..RULES
        };
        assert!(
            log.expire(&unlimited, &segments, now(99_999).wall)
                .is_empty()
        );
    }

    #[test]
    fn only_what_is_left_of_snapshots_is_taken_for_that() {
        for left in [
            "00000000000000000100-0000000003.checkpoint.part",
            "00000000000000000100-0000000003.checkpoint.deleted",
        ] {
            assert!(is_left_of_snapshot(left), "{left}");
        }
        for other in [
            "00000000000000000100-0000000003.checkpoint",
            "quorum-state.part",
            "00000000000000000100.log.deleted",
        ] {
            assert!(!is_left_of_snapshot(other), "{other}");
        }
    }
}
