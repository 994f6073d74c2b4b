//! What is to be expected of retention: when each partition's next segment goes or what keeps it, how large
//! topics become, and when a log directory's disk is full if records go on coming as they have.

use super::{Said, Watched};
use crate::metrics::LogReport;
use crate::sorted::SortedMap;
use crate::types::{Outlook, Timestamp};
use serde_json::{Value, json};

/// A log directory and the room on its disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogDirRoom {
    /// Its path.
    pub path: String,
    /// Bytes of the disk and those that are free; nothing where it does not say.
    pub room: Option<(u64, u64)>,
}

/// What is to be expected of a log directory.
pub(super) struct DirForecast {
    pub dir: LogDirRoom,
    /// Bytes that come in a second; nothing where a log is too young to tell.
    pub bytes_per_second: Option<f64>,
    /// When its disk is full, by the logs that are old enough to tell; nothing where retention keeps up.
    pub full: Option<Timestamp>,
}

/// One for each log directory.
pub(super) fn forecast(watched: &Watched, said: &[Said]) -> Vec<DirForecast> {
    let now = (watched.wall)();
    let dirs = (watched.log_dirs)();
    let dirs = dirs.into_iter().enumerate().map(|(index, dir)| {
        let here = || logs(said).filter(|log| log.log_dir == index);
        let growths: Vec<Growth> = here()
            .map(|log| Growth::of(log.bytes, &log.outlook))
            .collect();
        let after = dir.room.and_then(|(_, free)| full_after(free, &growths));
        DirForecast {
            dir,
            bytes_per_second: here().map(|log| log.outlook.bytes_per_second).sum(),
            full: after.map(|seconds| Timestamp(now.0.saturating_add((seconds * 1e3) as i64))),
        }
    });
    dirs.collect()
}

/// The largest size that each topic comes to; nothing where it grows without end.
pub(super) fn sizes(said: &[Said]) -> SortedMap<&str, Option<u64>> {
    let mut sizes = SortedMap::new();
    for log in logs(said) {
        let sum = sizes.entry(&*log.topic).or_insert(Some(0));
        *sum = sum.zip(log.outlook.bytes_max).map(|(sum, max)| sum + max);
    }
    sizes
}

/// Everything, for `millstream topics retention`.
pub(super) fn document(watched: &Watched, said: &[Said]) -> Value {
    let partitions = logs(said).map(|log| {
        let outlook = &log.outlook;
        let keeper = outlook.kept_by.as_ref();
        json!({
            "topic": &*log.topic,
            "partition": log.partition,
            "bytes": log.bytes,
            "segments": log.segments,
            "bytes_per_day": outlook.bytes_per_second.map(per_day),
            "next_ms": outlook.next.map(|next| next.0),
            "kept_by": keeper.map(|it| it.name()),
            "kept_by_offset": keeper.and_then(|it| it.offset()).map(|it| it.0),
            "kept_by_time_ms": keeper.and_then(|it| it.time()).map(|it| it.0),
            "bytes_max": outlook.bytes_max,
        })
    });
    let mut partitions: Vec<Value> = partitions.collect();
    partitions.sort_by(|a, b| {
        let key = |it: &Value| (it["topic"].to_string(), it["partition"].as_i64());
        key(a).cmp(&key(b))
    });
    let log_dirs = forecast(watched, said).into_iter().map(|it| {
        json!({
            "path": it.dir.path,
            "bytes": it.dir.room.map(|(all, _)| all),
            "bytes_free": it.dir.room.map(|(_, free)| free),
            "bytes_per_day": it.bytes_per_second.map(per_day),
            "full_ms": it.full.map(|full| full.0),
        })
    });
    json!({
        "node": watched.node,
        "cluster_id": &*watched.cluster_id,
        "partitions": partitions,
        "log_dirs": log_dirs.collect::<Vec<_>>(),
    })
}

fn logs(said: &[Said]) -> impl Iterator<Item = &LogReport> {
    said.iter().flat_map(|said| &said.report.logs)
}

fn per_day(bytes_per_second: f64) -> u64 {
    (bytes_per_second * 86_400.0) as u64
}

/// How a log grows: at a rate, until it has grown by so much.
struct Growth {
    bytes_per_second: f64,
    bytes_max: f64,
}

impl Growth {
    fn of(bytes: u64, outlook: &Outlook) -> Growth {
        let left = |max: u64| max.saturating_sub(bytes) as f64;
        Growth {
            bytes_per_second: outlook.bytes_per_second.unwrap_or(0.0),
            bytes_max: outlook.bytes_max.map_or(f64::INFINITY, left),
        }
    }

    fn ends_after(&self) -> f64 {
        match self.bytes_per_second > 0.0 {
            true => self.bytes_max / self.bytes_per_second,
            false => 0.0,
        }
    }
}

/// Seconds after which all of them together have taken so many bytes; nothing where they never do.
fn full_after(free: u64, growths: &[Growth]) -> Option<f64> {
    let mut ends: Vec<(f64, f64)> = growths
        .iter()
        .map(|it| (it.ends_after(), it.bytes_per_second))
        .collect();
    ends.sort_by(|a, b| a.0.total_cmp(&b.0));
    let mut free = free as f64;
    let mut at = 0.0;
    let mut rate: f64 = ends.iter().map(|(_, rate)| rate).sum();
    for (end, rate_until) in ends {
        let full = at + free / rate;
        if full <= end {
            return Some(full).filter(|it| *it < LONGEST_SECONDS);
        }
        free -= (end - at) * rate;
        at = end;
        rate = (rate - rate_until).max(0.0);
    }
    None
}

/// A hundred years: what lies behind is never.
const LONGEST_SECONDS: f64 = 100.0 * 365.0 * 86_400.0;

#[cfg(test)]
mod tests {
    use super::*;

    fn growth(bytes_per_second: f64, bytes_max: f64) -> Growth {
        Growth {
            bytes_per_second,
            bytes_max,
        }
    }

    #[test]
    fn a_disk_is_full_when_all_logs_together_have_taken_it() {
        let endless = || growth(10.0, f64::INFINITY);
        assert_eq!(full_after(100, &[endless()]), Some(10.0));
        assert_eq!(full_after(100, &[endless(), endless()]), Some(5.0));
        // The second one stops growing after a second.
        let bounded = growth(10.0, 10.0);
        assert_eq!(full_after(100, &[endless(), bounded]), Some(9.0));
    }

    #[test]
    fn a_disk_on_which_retention_keeps_up_is_never_full() {
        assert_eq!(full_after(100, &[]), None);
        assert_eq!(full_after(100, &[growth(0.0, f64::INFINITY)]), None);
        assert_eq!(
            full_after(100, &[growth(5.0, 40.0), growth(1.0, 50.0)]),
            None
        );
        let slow = growth(1e-9, f64::INFINITY);
        assert_eq!(full_after(1 << 40, &[slow]), None);
    }
}
