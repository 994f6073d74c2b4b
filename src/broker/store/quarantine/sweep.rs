//! Enforces the quarantine's limits of age, size and free disk space, and measures what remains. The same pass removes
//! the deleted logs whose delay is over.
//!
//! A disk that is short of its reserve costs only old entries. One that is full costs deleted logs and young entries
//! too. Neither costs a log that the metadata does not know, or a symbolic link, whose records are on another disk.

use super::deleted::{DeletedLogs, DeletedName, links};
use super::{EntryName, Reason, prepare_deletion, reserve, segment_bytes};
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

/// With fewer free bytes, a failed write is put down to the disk even if the probe fits: an append can be larger.
const FAILED_WRITE_BYTES: u64 = 16 << 20;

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

/// What a sweep spares although it exceeds a limit.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Protections {
    /// Logs that the metadata does not know do not expire by age.
    pub(crate) keeps_unknown_logs: bool,
    /// Entries from this time on give way only on a disk that is full.
    pub(crate) young_since: Option<Timestamp>,
    /// A log directory has failed. It may have a link to any target, so symbolic links and their targets stay.
    pub(crate) keeps_links: bool,
}

/// A sweep of the quarantine and of the deleted logs.
#[derive(Default, Debug)]
pub(crate) struct SweepAll {
    pub(crate) quarantine: Sweep,
    pub(crate) protections: Protections,
    pub(crate) deleted: DeletedLogs,
}

struct Entry {
    admitted: Option<(Timestamp, Reason)>,
    path: PathBuf,
    log_dir: usize,
    bytes: u64,
}

/// A `-delete` directory.
struct Deleted {
    path: PathBuf,
    log_dir: usize,
    own_delay_ms: u64,
}

/// The state of one pass.
struct Pass<'a> {
    disk: &'a dyn Disk,
    log_dirs: Vec<PathBuf>,
    keeps_links: bool,
    /// By log directory.
    rooms: Vec<Room>,
    failures: Vec<(PathBuf, Error)>,
}

impl Sweep {
    /// Makes one pass. The oldest entries go first across all log directories, which may share a volume.
    pub fn run(&mut self, disk: &dyn Disk) {
        self.sweep(disk, Protections::default(), None);
    }

    fn sweep(
        &mut self,
        disk: &dyn Disk,
        protections: Protections,
        deleted: Option<&mut DeletedLogs>,
    ) {
        let rooms = self.log_dirs.iter().map(|it| Room::new(it, self.probes));
        let mut pass = Pass {
            disk,
            log_dirs: self.log_dirs.clone(),
            keeps_links: protections.keeps_links,
            rooms: rooms.collect(),
            failures: Vec::new(),
        };
        let (mut found, found_deleted) = self.list(&mut pass);
        if let Some(deleted) = deleted {
            pass.remove_deleted_logs(deleted, found_deleted);
        }
        found.cold_sort_by_key(|entry| entry.admitted.map(|(since, _)| since));
        (self.entries, self.permanent) = Default::default();
        let kept = self.apply_limits(&mut pass, protections, found);
        self.make_room(&mut pass, protections, kept);
        self.log_failures(pass.failures);
    }

    /// Deletes what is too old or too much, and returns the other entries that can expire.
    fn apply_limits(
        &mut self,
        pass: &mut Pass<'_>,
        protections: Protections,
        found: Vec<Entry>,
    ) -> Vec<Entry> {
        let mut held = vec![0; self.log_dirs.len()];
        for entry in found.iter().filter(|entry| entry.admitted.is_some()) {
            held[entry.log_dir] += entry.bytes;
        }
        let mut kept = Vec::new();
        for entry in found {
            let Some((since, reason)) = entry.admitted else {
                self.permanent.insert(entry.path, entry.bytes);
                continue;
            };
            let has_expired = self.expired_before.is_some_and(|limit| since < limit)
                && !(protections.keeps_unknown_logs && reason.is_unknown_log());
            let (count, cause) = if has_expired {
                (
                    &mut self.evictions.age,
                    "it is older than millstream.quarantine.retention.ms",
                )
            } else if self
                .bytes_max
                .is_some_and(|limit| held[entry.log_dir] > limit)
            {
                (
                    &mut self.evictions.size,
                    "millstream.quarantine.retention.bytes is exceeded",
                )
            } else {
                kept.push(entry);
                continue;
            };
            held[entry.log_dir] -= entry.bytes;
            if pass.evict(&entry, cause) {
                *count += 1;
            } else {
                self.entries.insert(entry.path, entry.bytes);
            }
        }
        kept
    }

    /// Deletes entries from disks that are short of space, first those whose records are elsewhere too.
    fn make_room(&mut self, pass: &mut Pass<'_>, protections: Protections, mut kept: Vec<Entry>) {
        kept.cold_sort_by_key(|entry| {
            let (since, reason) = entry.admitted?;
            Some((
                !matches!(reason, Reason::Outdated | Reason::Duplicate),
                since,
            ))
        });
        for entry in kept {
            let room = &mut pass.rooms[entry.log_dir];
            let gives_way = entry.admitted.is_some_and(|(since, reason)| {
                let is_young = protections.young_since.is_some_and(|limit| since >= limit);
                !reason.is_unknown_log()
                    && links::target(&entry.path).is_none()
                    && (!is_young || room.is_full(pass.disk))
                    && room.is_short(pass.disk)
            });
            if gives_way && pass.evict(&entry, "the disk is nearly full") {
                self.evictions.disk += 1;
            } else {
                self.entries.insert(entry.path, entry.bytes);
            }
        }
    }

    fn list(&self, pass: &mut Pass<'_>) -> (Vec<Entry>, Vec<Deleted>) {
        let (disk, failures) = (pass.disk, &mut pass.failures);
        let (mut found, mut deleted) = (Vec::new(), Vec::new());
        for (log_dir, directory) in self.log_dirs.iter().enumerate() {
            let children = disk.list(directory).unwrap_or_else(|error| {
                failures.push((directory.clone(), error));
                Vec::new()
            });
            for child in children.iter().filter(|child| child.is_directory) {
                if let Some(name) = DeletedName::parse(&child.name) {
                    deleted.push(Deleted {
                        path: directory.join(&child.name),
                        log_dir,
                        own_delay_ms: name.delay_ms,
                    });
                }
                let Some(name) = EntryName::parse(&child.name) else {
                    continue;
                };
                let path = directory.join(&child.name);
                let known = self
                    .entries
                    .get(&path)
                    .or_else(|| self.permanent.get(&path));
                match known.map_or_else(|| segment_bytes(disk, &path), |bytes| Ok(*bytes)) {
                    Ok(bytes) => found.push(Entry {
                        admitted: name.admitted,
                        path,
                        log_dir,
                        bytes,
                    }),
                    Err(error) => failures.push((path, error)),
                }
            }
        }
        (found, deleted)
    }

    fn log_failures(&mut self, failures: Vec<(PathBuf, Error)>) {
        let logged = std::mem::take(&mut self.failed);
        for (path, error) in failures {
            // An operator may purge an entry at any time.
            if error.kind() != ErrorKind::NotFound && !logged.contains(&path) {
                warn!("cannot measure or delete {}: {error}", path.display());
            }
            self.failed.insert(path);
        }
    }
}

impl Pass<'_> {
    fn check_removable(&self, is_link: bool) -> Result<()> {
        match is_link && self.keeps_links {
            true => Err(Error::other(
                "it is a link, and a log directory that has failed may use its target",
            )),
            false => Ok(()),
        }
    }

    /// Returns whether the entry is gone.
    fn evict(&mut self, entry: &Entry, cause: &str) -> bool {
        let Entry { path, bytes, .. } = entry;
        let is_link = links::target(path).is_some();
        let removed = self
            .check_removable(is_link)
            .and_then(|()| prepare_deletion(self.disk, path))
            .and_then(|()| links::remove_log(self.disk, path, &self.log_dirs));
        if let Err(error) = removed {
            self.failures.push((path.clone(), error));
            return false;
        }
        if !is_link {
            self.rooms[entry.log_dir].freed += bytes;
        }
        let path = path.display();
        warn!("deleted {path} ({bytes} bytes) from quarantine: {cause}");
        true
    }

    /// Removes the deleted logs that are empty or have waited for their delay, and on a full disk the oldest others.
    fn remove_deleted_logs(&mut self, deleted: &mut DeletedLogs, mut found: Vec<Deleted>) {
        let (disk, before) = (self.disk, std::mem::take(&mut deleted.kept));
        found.cold_sort_by_key(|it| {
            let since_us = before.get(&it.path).and_then(|log| log.since_us);
            since_us.unwrap_or(u64::MAX)
        });
        for it in found {
            let known = before.get(&it.path).copied();
            let log = known.unwrap_or_else(|| deleted.new_log(it.own_delay_ms));
            let room = &mut self.rooms[it.log_dir];
            let is_due = deleted.is_due(log)
                || known.is_none() && segment_bytes(disk, &it.path).is_ok_and(|bytes| bytes == 0);
            let is_link = links::target(&it.path).is_some();
            if !(is_due || !is_link && room.is_full(disk) && room.is_short(disk)) {
                deleted.kept.insert(it.path, log);
                continue;
            }
            let bytes = match is_link {
                true => 0,
                false => segment_bytes(disk, &it.path).unwrap_or(0),
            };
            let removable = self.check_removable(is_link);
            match removable.and_then(|()| links::remove_log(disk, &it.path, &self.log_dirs)) {
                Ok(()) => {
                    self.rooms[it.log_dir].freed += bytes;
                    if !is_due {
                        let path = it.path.display();
                        warn!("removed {path} before its delay: the disk is full");
                    }
                }
                Err(error) => {
                    deleted.kept.insert(it.path.clone(), log);
                    self.failures.push((it.path, error));
                }
            }
        }
    }
}

/// The free space of one log directory during a pass.
#[derive(Default)]
struct Room {
    log_dir: PathBuf,
    /// See [`Sweep::probes`].
    probes: bool,
    /// Bytes that this pass has deleted. XFS, Btrfs and ZFS report them as free only later.
    freed: u64,
    /// The free bytes at the first look.
    usable: Option<u64>,
    is_full: Option<bool>,
    is_settled: bool,
}

impl Room {
    fn new(log_dir: &Path, probes: bool) -> Room {
        Room {
            log_dir: log_dir.to_owned(),
            probes,
            ..Room::default()
        }
    }

    /// Whether appends failed at the first look. The write that asks for a probe may have failed for another reason.
    fn is_full(&mut self, disk: &dyn Disk) -> bool {
        let (log_dir, probes) = (&self.log_dir, self.probes);
        *self.is_full.get_or_insert_with(|| {
            let needed = match probes {
                true => FAILED_WRITE_BYTES,
                false => limits::QUARANTINE_PROBE_BYTES,
            };
            (disk.space(log_dir)).is_ok_and(|space| space.total > 0 && space.usable < needed)
                || probes && refuses_writes(disk, log_dir)
        })
    }

    /// Whether the disk still lacks its reserve.
    fn is_short(&mut self, disk: &dyn Disk) -> bool {
        if self.is_settled {
            return false;
        }
        let is_low = disk.space(&self.log_dir).is_ok_and(|space| {
            let before = *self.usable.get_or_insert(space.usable);
            space.usable.max(before.saturating_add(self.freed)) < reserve(space)
        });
        let probes = self.probes && self.freed < limits::QUARANTINE_PROBE_BYTES;
        self.is_settled = !(is_low || probes && refuses_writes(disk, &self.log_dir));
        !self.is_settled
    }
}

fn refuses_writes(disk: &dyn Disk, log_dir: &Path) -> bool {
    probe(disk, log_dir).is_err_and(|error| is_disk_full(&error))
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

impl Job for SweepAll {
    type Output = SweepAll;

    fn pool(&self) -> Pool {
        Pool::Bulk
    }

    fn run(mut self, disk: &dyn Disk) -> Self::Output {
        (self.quarantine).sweep(disk, self.protections, Some(&mut self.deleted));
        self
    }
}
