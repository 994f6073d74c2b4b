//! What is to be expected of retention: when each partition's next segment goes or what keeps it, how large
//! topics become, and when a log directory's disk is full if records go on coming as they have.

use super::{Said, Watched};
use crate::metrics::{Growth, LogReport, full_after};
use crate::sorted::SortedMap;
use crate::types::Timestamp;
use millstream_formats::internal::ColdSort;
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
    partitions.cold_sort_by(|a, b| {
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
    said.iter().flat_map(|said| &said.report.core.logs)
}

fn per_day(bytes_per_second: f64) -> u64 {
    (bytes_per_second * 86_400.0) as u64
}
