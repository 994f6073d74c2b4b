//! Holds Apache Kafka's election against the files of a quorum that was shut down cleanly.
//!
//! Kafka reads no journal. A voter is elected by any majority in which no log is newer than its own, by last epoch and
//! then by end offset.

use super::ledger::is_same;
use crate::disk::SimDisk;
use crate::several::cluster::LOG_DIRS;
use millstream::batch::scan;
use millstream::io::Disk;
use millstream::metadata::{DIRECTORY, State, parse_snapshot_name};
use millstream::types::{LeaderEpoch, Offset};
use std::path::Path;

/// Panics if a log could be elected that does not continue `head`.
pub fn check(disks: &[&SimDisk], head: &State) {
    let logs: Vec<_> = disks.iter().map(|disk| read(disk, head)).collect();
    for (end, has_head) in &logs {
        let votes = logs.iter().filter(|(other, _)| other <= end).count();
        assert!(
            *has_head || 2 * votes <= logs.len(),
            "Kafka could elect the log that ends at {end:?}, which lacks {:?}: {logs:?}",
            head.position
        );
    }
}

/// Where the durable log ends, and whether it leads through `head`.
fn read(disk: &SimDisk, head: &State) -> ((LeaderEpoch, Offset), bool) {
    let directory = Path::new(LOG_DIRS[0]).join(DIRECTORY);
    let entries = disk.list(&directory).unwrap_or_default();
    let content = |name: &str| disk.durable_from(&directory.join(name), 0);
    let snapshot = entries.iter().rev().find_map(|entry| {
        let position = parse_snapshot_name(&entry.name)?;
        Some(State::from_snapshot(&content(&entry.name), position).expect("a sound snapshot"))
    });
    let mut state = snapshot.unwrap_or_default();
    let mut has_head = is_same(&state, head);
    for entry in entries.iter().filter(|entry| entry.name.ends_with(".log")) {
        let bytes = content(&entry.name);
        for (start, header) in scan(&bytes) {
            let replayed = state.replay_log(&bytes[start..start + header.size()]);
            assert_eq!(replayed, Ok(header.size()), "{}", entry.name);
            has_head |= is_same(&state, head);
        }
    }
    ((state.position.epoch, state.position.end), has_head)
}
