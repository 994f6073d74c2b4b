//! Enforces the quarantine's limits of age, size and free disk space, and measures what remains.

use super::{EntryName, prepare_deletion, reserve, segment_bytes};
use crate::io::{Disk, OpenMode};
use crate::job::{Job, Pool};
use crate::limits;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::files;
use crate::store::full_disk::is_disk_full;
use crate::types::Timestamp;
use millstream_formats::internal::ColdSort;
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};

/// A file that exists for a moment, to find out whether a log directory accepts writes.
const PROBE: &str = ".quarantine-probe";

/// The parameters of the next pass over the log directories, and the findings of the previous ones.
#[derive(Debug, Default)]
pub struct Sweep {
    /// The log directories that are online.
    pub log_dirs: Vec<PathBuf>,
    /// Entries from before this time are deleted.
    pub expired_before: Option<Timestamp>,
    /// The most that one log directory keeps.
    pub bytes_max: Option<u64>,
    /// A write has failed. Free space does not show an exhausted quota or a lack of inodes, so the pass tries a write.
    pub probes: bool,
    /// The entries that expire, with their bytes. They are measured once.
    pub entries: SortedMap<PathBuf, u64>,
    /// The same for `-stray` directories that never expire.
    pub permanent: SortedMap<PathBuf, u64>,
    /// Entries that all passes have deleted.
    pub evictions: Evictions,
    /// Paths on which the last pass failed. A lasting failure is logged once.
    pub failed: SortedSet<PathBuf>,
}

/// Counts of deleted entries, by the limit that they exceeded.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Evictions {
    /// Too old.
    pub age: u64,
    /// Too many bytes.
    pub size: u64,
    /// The disk was nearly full.
    pub disk: u64,
}

struct Entry {
    since: Option<Timestamp>,
    path: PathBuf,
    log_dir: usize,
    bytes: u64,
}

impl Sweep {
    /// Makes one pass. The oldest entries go first across all log directories, which may share a volume.
    pub fn run(&mut self, disk: &dyn Disk) {
        let mut failures = Vec::new();
        let mut found = self.list(disk, &mut failures);
        found.cold_sort_by_key(|entry| entry.since);
        let mut held = vec![0; self.log_dirs.len()];
        for entry in found.iter().filter(|entry| entry.since.is_some()) {
            held[entry.log_dir] += entry.bytes;
        }
        let mut rooms: Vec<Room> = self.log_dirs.iter().map(|_| Room::default()).collect();
        (self.entries, self.permanent) = Default::default();
        for Entry {
            since,
            path,
            log_dir,
            bytes,
        } in found
        {
            let Some(since) = since else {
                self.permanent.insert(path, bytes);
                continue;
            };
            let (count, cause) = if self.expired_before.is_some_and(|limit| since < limit) {
                (
                    &mut self.evictions.age,
                    "it is older than millstream.quarantine.retention.ms",
                )
            } else if self.bytes_max.is_some_and(|limit| held[log_dir] > limit) {
                (
                    &mut self.evictions.size,
                    "millstream.quarantine.retention.bytes is exceeded",
                )
            } else if rooms[log_dir].is_short(disk, &self.log_dirs[log_dir], self.probes) {
                (&mut self.evictions.disk, "the disk is nearly full")
            } else {
                self.entries.insert(path, bytes);
                continue;
            };
            held[log_dir] -= bytes;
            let removed = prepare_deletion(disk, &path)
                .and_then(|()| files::remove_directory_with_files(disk, &path));
            match removed {
                Ok(()) => {
                    *count += 1;
                    rooms[log_dir].freed += bytes;
                    tracing::warn!(
                        "deleted {} ({bytes} bytes) from quarantine: {cause}",
                        path.display()
                    );
                }
                Err(error) => {
                    self.entries.insert(path.clone(), bytes);
                    failures.push((path, error));
                }
            }
        }
        self.log_failures(failures);
    }

    fn list(&self, disk: &dyn Disk, failures: &mut Vec<(PathBuf, Error)>) -> Vec<Entry> {
        let mut found = Vec::new();
        for (log_dir, directory) in self.log_dirs.iter().enumerate() {
            let children = disk.list(directory).unwrap_or_else(|error| {
                failures.push((directory.clone(), error));
                Vec::new()
            });
            for child in children.iter().filter(|child| child.is_directory) {
                let Some(name) = EntryName::parse(&child.name) else {
                    continue;
                };
                let since = name.admitted.map(|(since, _)| since);
                let path = directory.join(&child.name);
                let known = self
                    .entries
                    .get(&path)
                    .or_else(|| self.permanent.get(&path));
                match known.map_or_else(|| segment_bytes(disk, &path), |bytes| Ok(*bytes)) {
                    Ok(bytes) => found.push(Entry {
                        since,
                        path,
                        log_dir,
                        bytes,
                    }),
                    Err(error) => failures.push((path, error)),
                }
            }
        }
        found
    }

    fn log_failures(&mut self, failures: Vec<(PathBuf, Error)>) {
        let logged = std::mem::take(&mut self.failed);
        for (path, error) in failures {
            // An operator may purge an entry at any time.
            if error.kind() != ErrorKind::NotFound && !logged.contains(&path) {
                tracing::warn!(
                    "cannot apply the quarantine's limits to {}: {error}",
                    path.display()
                );
            }
            self.failed.insert(path);
        }
    }
}

/// The free space of one log directory during a pass.
#[derive(Default)]
struct Room {
    /// Bytes that this pass has deleted. XFS, Btrfs and ZFS report them as free only later.
    freed: u64,
    /// The free bytes at the first look.
    usable: Option<u64>,
    is_settled: bool,
}

impl Room {
    fn is_short(&mut self, disk: &dyn Disk, log_dir: &Path, probes: bool) -> bool {
        if self.is_settled {
            return false;
        }
        let is_low = disk.space(log_dir).is_ok_and(|space| {
            let before = *self.usable.get_or_insert(space.usable);
            space.usable.max(before.saturating_add(self.freed)) < reserve(space)
        });
        let probes = probes && self.freed < limits::QUARANTINE_PROBE_BYTES;
        self.is_settled =
            !(is_low || probes && probe(disk, log_dir).is_err_and(|error| is_disk_full(&error)));
        !self.is_settled
    }
}

fn probe(disk: &dyn Disk, log_dir: &Path) -> Result<()> {
    let path = log_dir.join(PROBE);
    let file = disk.open(&path, OpenMode::Create)?;
    let zeros = vec![0; limits::QUARANTINE_PROBE_BYTES as usize];
    files::write_all_at(disk, &file, 0, &zeros).and(disk.unlink(&path))
}

impl Job for Sweep {
    type Output = Sweep;

    fn pool(&self) -> Pool {
        Pool::Bulk
    }

    fn run(mut self, disk: &dyn Disk) -> Self::Output {
        Sweep::run(&mut self, disk);
        self
    }
}
