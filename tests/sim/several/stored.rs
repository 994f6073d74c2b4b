//! Reads a replica from its machine's disk.

use super::cluster::LOG_DIRS;
use crate::disk::SimDisk;
use crate::history::RecordId;
use crate::records::identify;
use crate::staging;
use millstream::batch::{HEADER_BYTES, records, scan, verify};
use millstream::log::Epochs;
use millstream::metrics::LogReport;
use millstream::store::files::LEADER_EPOCHS;
use std::path::{Path, PathBuf};

/// A record in a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stored {
    /// Its offset.
    pub offset: i64,
    /// The leader epoch that wrote it.
    pub epoch: i32,
    /// Its key.
    pub key: Option<u64>,
    /// Its value; `None` for a tombstone and for what brokers write.
    pub id: Option<RecordId>,
}

/// The directory of an open log. The last step of a move renames it before the shard reports the new one.
pub fn directory(disk: &SimDisk, log: &LogReport) -> PathBuf {
    let name = format!("{}-{}", log.topic, log.partition);
    let [reported, other] =
        [log.log_dir, 1 - log.log_dir].map(|at| Path::new(LOG_DIRS[at]).join(&name));
    match disk.names(&reported) {
        Some(_) => reported,
        None => other,
    }
}

/// Whether any log directory has that partition.
pub fn exists(disk: &SimDisk, topic: &str, index: i32) -> bool {
    let name = format!("{topic}-{index}");
    LOG_DIRS
        .iter()
        .any(|log_dir| disk.names(&Path::new(log_dir).join(&name)).is_some())
}

/// The segments of a log, concatenated. A compacted segment that is being swapped in replaces those that it covers, as it
/// does after a restart. Flipped bits are set right.
pub fn segments(disk: &SimDisk, log: &LogReport) -> Vec<u8> {
    let directory = directory(disk, log);
    let names = disk.names(&directory).unwrap_or_default();
    let (mut bytes, mut covered_below) = (Vec::new(), 0);
    for name in &names {
        let Some(base) = name.strip_suffix(".log") else {
            continue;
        };
        let swap = format!("{name}.swap");
        if names.contains(&swap) {
            let content = disk.content(&directory.join(swap)).expect("a file");
            let last = scan(&content).last();
            covered_below = last.map_or(0, |(_, header)| header.next_offset().0);
            bytes.extend(content);
        } else if base.parse::<i64>().expect("an offset") >= covered_below {
            let path = directory.join(name);
            let content = disk.content_without_flips(&path).expect("a file");
            bytes.extend(staging::extended(disk, &path, content));
        }
    }
    bytes
}

/// The records between the log's start and end offsets.
pub fn read(disk: &SimDisk, log: &LogReport) -> Vec<Stored> {
    read_from(log, &segments(disk, log))
}

/// The replica's `leader-epoch-checkpoint`; empty if that is missing or damaged.
pub fn epochs(disk: &SimDisk, log: &LogReport) -> Epochs {
    let text = disk.content(&directory(disk, log).join(LEADER_EPOCHS));
    Epochs::parse(&String::from_utf8_lossy(&text.unwrap_or_default())).unwrap_or_default()
}

/// Like [`read`], from the bytes of the log's segments.
pub fn read_from(log: &LogReport, bytes: &[u8]) -> Vec<Stored> {
    // A staging write that is still in flight may have left part of a batch after the log's end.
    let unwritten = scan(bytes).find(|(_, header)| header.base_offset >= log.log_end);
    let end = unwritten.map_or(bytes.len(), |(position, _)| position);
    let mut stored = decode(&log.topic, &bytes[..end]);
    stored.retain(|record| (log.log_start.0..log.log_end.0).contains(&record.offset));
    stored
}

/// What a disk holds of a partition without compaction or deletions, up to the first damage. No process need run.
pub fn read_intact(disk: &SimDisk, topic: &str, index: i32, is_tiered: bool) -> Vec<Stored> {
    decode(topic, &intact_batches(disk, topic, index, is_tiered))
}

/// The batches of [`read_intact`].
pub fn intact_batches(disk: &SimDisk, topic: &str, index: i32, is_tiered: bool) -> Vec<u8> {
    let copies = LOG_DIRS.iter().map(|log_dir| {
        let directory = Path::new(log_dir).join(format!("{topic}-{index}"));
        let names = disk.names(&directory).unwrap_or_default();
        let first = names
            .iter()
            .find_map(|name| name.strip_suffix(".log")?.parse().ok());
        let (mut intact, mut next) = (Vec::new(), first.filter(|_| is_tiered).unwrap_or(0));
        for name in names.iter().filter(|name| name.ends_with(".log")) {
            let bytes = staging::segment(disk, &directory.join(name));
            for (position, header) in scan(&bytes) {
                let batch = &bytes[position..position + header.size()];
                if header.base_offset.0 != next || verify(batch).is_err() {
                    break;
                }
                next = header.next_offset().0;
                intact.extend_from_slice(batch);
            }
        }
        intact
    });
    copies.max_by_key(Vec::len).unwrap_or_default()
}

fn decode(topic: &str, bytes: &[u8]) -> Vec<Stored> {
    let mut stored = Vec::new();
    for (position, header) in scan(bytes) {
        let batch = &bytes[position..position + header.size()];
        verify(batch).unwrap_or_else(|fault| panic!("{topic}: {fault:?} {header:?}"));
        let is_from_client = !header.is_control() && !topic.starts_with("__");
        stored.extend(records(&batch[HEADER_BYTES..]).map(|record| {
            let record = record.expect("a valid record");
            let key = record.key.and_then(|key| key.try_into().ok());
            Stored {
                offset: header.base_offset.0 + i64::from(record.offset_delta),
                epoch: header.leader_epoch.0,
                key: key.map(u64::from_be_bytes),
                id: record.value.filter(|_| is_from_client).map(identify),
            }
        }));
    }
    stored
}

/// The record at that offset.
pub fn find(records: &[Stored], offset: i64) -> Option<&Stored> {
    let index = records.binary_search_by_key(&offset, |record| record.offset);
    index.ok().map(|index| &records[index])
}
