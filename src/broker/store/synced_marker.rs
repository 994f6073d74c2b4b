//! Positive evidence that a replica has acknowledged only synced records, so that a crash has taken none of them.
//!
//! The file `millstream.synced` names the process, by its incarnation id, of which that holds. Invariants:
//!
//! - It is written only while the log is intact, has `flush.messages=1` and has synced all that it has acknowledged.
//! - It is removed durably before a laxer `flush.messages` applies, and before a truncation of anything but a torn write.
//! - The next process believes it only if the controller names its writer as the predecessor. An older backup, and one after
//!   which another broker has run, name a different process.
//! - A backup from the predecessor's own time is recognized by the files' change times, which no copy preserves. A snapshot of
//!   the whole device is not, so the controller still compares the logs, and protects those that it passes over.

use super::files::FileSource;
use super::{Background, Event, Store, files, is_of_the_disk};
use crate::batch::crc32c;
use crate::io::{Disk, OpenMode};
use crate::job::{Operations, jobs};
use crate::log::{self, FileKind, Found, Loaded, LogConfig, Stage};
use crate::mutation::bug::Bug;
use crate::types::{Offset, Uuid};
use std::io::Result;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const FILE_NAME: &str = "millstream.synced";

/// The file states a time by which it was complete. Writing it may take this long, in milliseconds.
const WRITE_MS_MAX: i64 = 100;
const WRITE_ATTEMPTS: u32 = 3;

/// What an image with this process's registration says of its replica.
pub(crate) struct Standing {
    pub(crate) incarnation: Uuid,
    /// The process that has registered before this one, unless the replica has lost its log.
    pub(crate) predecessor: Option<Uuid>,
    pub(crate) is_replicated: bool,
    pub(crate) is_in_isr: bool,
    pub(crate) is_in_elr: bool,
    /// It has been a candidate, and may have lost records since.
    pub(crate) is_suspect: bool,
}

/// Whether the log has every record that this replica has acknowledged and that may be committed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
enum Trust {
    /// No image with this process's registration has been seen.
    #[default]
    Unknown,
    Intact,
    /// The same, by the file of the previous process.
    Inherited,
    /// It may have lost records. A leader that adds it to the ISR has checked that it has them again.
    Doubted {
        has_left_isr: bool,
    },
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
enum OnDisk {
    #[default]
    Absent,
    /// The file may be there, and may name this process. A write or a removal has failed, or has not ended.
    Possible,
    /// The load has found it, with this incarnation id.
    Found(Uuid),
    Written,
}

#[derive(Default)]
pub(super) struct SyncedMarker {
    trust: Trust,
    on_disk: OnDisk,
    /// This process's, while the partition has other replicas.
    incarnation: Option<Uuid>,
    /// The settings that apply once the file is gone.
    deferred: Option<Arc<LogConfig>>,
    /// The offset from which the leader has no use for this log's records.
    diverges_at: Option<Offset>,
    /// A truncation waits for the removal.
    is_withdrawn: bool,
    /// The next sync may change what is due.
    pub(super) awaits_sync: bool,
}

impl SyncedMarker {
    pub(super) fn new(found: Option<Uuid>) -> SyncedMarker {
        SyncedMarker {
            on_disk: found.map_or(OnDisk::Absent, OnDisk::Found),
            ..SyncedMarker::default()
        }
    }

    /// Stores the configuration, and returns the one that the log has to use meanwhile.
    pub(super) fn configure(&mut self, config: Arc<LogConfig>) -> Arc<LogConfig> {
        self.deferred = None;
        if self.on_disk == OnDisk::Absent || is_synced_each_time(&config) {
            return config;
        }
        let held = LogConfig {
            flush_messages: 1,
            ..LogConfig::clone(&config)
        };
        self.deferred = Some(config);
        Arc::new(held)
    }
}

fn is_synced_each_time(config: &LogConfig) -> bool {
    config.flush_messages == 1 || Bug::UnsyncedReplicaElected.is_planted()
}

impl Store {
    /// The log was opened without records that it has had, or may have had.
    pub(crate) fn doubt_records(&mut self) {
        let has_left_isr = false;
        self.synced.trust = Trust::Doubted { has_left_isr };
    }

    /// The next truncation removes only what the leader lacks.
    pub(crate) fn note_divergence(&mut self, offset: Offset) {
        self.synced.diverges_at = Some(offset);
    }

    /// This replica begins to lead, so its log is the partition's.
    pub(crate) fn trust_records(&mut self, out: &mut Operations) {
        self.synced.trust = Trust::Intact;
        self.update_synced_marker(out);
    }

    pub(crate) fn review_standing(&mut self, standing: &Standing, out: &mut Operations) {
        let marker = &mut self.synced;
        marker.incarnation = standing.is_replicated.then_some(standing.incarnation);
        let (is_in_isr, is_suspect) = (standing.is_in_isr, standing.is_suspect);
        let is_relied_on = is_in_isr || is_suspect || standing.is_in_elr;
        let is_inherited = standing.predecessor.map(OnDisk::Found) == Some(marker.on_disk);
        let doubted = Trust::Doubted {
            has_left_isr: !is_in_isr,
        };
        marker.trust = match marker.trust {
            Trust::Unknown if is_inherited => Trust::Inherited,
            Trust::Unknown if is_suspect => doubted,
            Trust::Inherited => Trust::Inherited,
            Trust::Doubted { has_left_isr: true } if is_in_isr => Trust::Intact,
            Trust::Doubted { .. } if is_relied_on => doubted,
            _ => Trust::Intact,
        };
        self.update_synced_marker(out);
    }

    /// Takes over from the store that had the log before it was reopened.
    pub(super) fn inherit_trust(&mut self, before: &Store) {
        let needed_end = before.log.log_end();
        let needed_end = (before.synced.diverges_at).map_or(needed_end, |it| it.min(needed_end));
        self.synced.incarnation = before.synced.incarnation;
        self.synced.trust = before.synced.trust;
        if self.log.log_end() < needed_end {
            self.doubt_records();
        }
    }

    /// Writes or removes the file if that is due. After a failure, the next change of the partition tries again.
    #[inline(never)]
    pub(crate) fn update_synced_marker(&mut self, out: &mut Operations) {
        let marker = &mut self.synced;
        marker.awaits_sync = false;
        if self.health.is_shut()
            || marker.trust == Trust::Unknown && marker.deferred.is_none()
            || self.in_flight.has(Background::is_synced_marker)
        {
            return;
        }
        let is_wanted = matches!(marker.trust, Trust::Intact | Trust::Inherited)
            && marker.deferred.is_none()
            && is_synced_each_time(self.log.config());
        match marker.incarnation.filter(|_| is_wanted) {
            Some(_) if marker.on_disk == OnDisk::Written => {}
            Some(_)
                if self.log.flushed() < self.log.replica_end()
                    && !Bug::UnsyncedReplicaElected.is_planted() =>
            {
                marker.awaits_sync = true;
            }
            Some(incarnation) => {
                let is_new = !matches!(marker.on_disk, OnDisk::Found(_));
                marker.on_disk = OnDisk::Possible;
                let job = WriteMarker {
                    directory: self.directory.clone(),
                    incarnation,
                    is_new,
                };
                (self.in_flight).submit(Background::WritingSyncedMarker, job, out);
            }
            None => self.remove_synced_marker(out),
        }
    }

    /// Has the file removed before the log is closed for a truncation.
    pub(super) fn withdraw_synced_marker(&mut self, out: &mut Operations) {
        self.synced.is_withdrawn = true;
        if !self.is_offline() && !self.in_flight.has(Background::is_synced_marker) {
            self.remove_synced_marker(out);
        }
    }

    fn remove_synced_marker(&mut self, out: &mut Operations) {
        if self.synced.on_disk != OnDisk::Absent {
            self.synced.on_disk = OnDisk::Possible;
            let directory = self.directory.clone();
            let job = RemoveMarker { directory };
            (self.in_flight).submit(Background::RemovingSyncedMarker, job, out);
        }
    }

    /// Takes the result of a write, after which the file `is_there`, or of a removal.
    pub(super) fn synced_marker_changed(
        &mut self,
        is_there: bool,
        result: Result<()>,
        out: &mut Operations,
    ) -> Option<Event> {
        match result {
            Ok(()) if is_there => self.synced.on_disk = OnDisk::Written,
            Ok(()) => {
                self.synced.on_disk = OnDisk::Absent;
                if let Some(config) = self.synced.deferred.take() {
                    self.log.set_config(config);
                }
            }
            Err(error) if is_of_the_disk(&error) => {
                return Some(self.fail_for_good("updating millstream.synced", &error, true));
            }
            Err(error) => {
                debug!(directory = %self.directory.display(), "cannot update {FILE_NAME}: {error}");
                if !is_there || self.synced.deferred.is_none() && !self.synced.is_withdrawn {
                    return None;
                }
            }
        }
        match self.synced.is_withdrawn {
            true => self.withdraw_synced_marker(out),
            false => self.update_synced_marker(out),
        }
        None
    }
}

jobs! {
    WriteMarker(disk, directory: PathBuf, incarnation: Uuid, is_new: bool) in Bulk -> Result<()> {
        write(disk, &directory, incarnation)?;
        match is_new {
            true => files::sync_names(disk, &directory),
            false => Ok(()),
        }
    }

    /// It is in the pool of the syncs, because a truncation waits for it.
    RemoveMarker(disk, directory: PathBuf) in Disk -> Result<()> {
        remove(disk, &directory)
    }
}

/// Writes the file, and makes it durable but for its name.
pub(super) fn write(disk: &dyn Disk, directory: &Path, incarnation: Uuid) -> Result<()> {
    let file = disk.open(&directory.join(FILE_NAME), OpenMode::Create)?;
    // The first write only reads the file system's clock.
    let mut complete_ms = 0;
    for _ in 0..=WRITE_ATTEMPTS {
        files::write_all_at(disk, &file, 0, encode(incarnation, complete_ms).as_bytes())?;
        let modified_ms = disk.info(&file)?.modified_ms;
        if modified_ms <= complete_ms {
            break;
        }
        complete_ms = modified_ms + WRITE_MS_MAX;
    }
    disk.sync(&file)
}

pub(super) fn remove(disk: &dyn Disk, directory: &Path) -> Result<()> {
    files::unlink_if_there(disk, &directory.join(FILE_NAME))?;
    disk.sync_directory(directory)
}

/// The incarnation id in the existing file of a log that is being opened. One that is damaged or cannot be read names no process.
/// The file is removed instead if recovery is about to truncate records that may have been synced.
pub(super) fn review(disk: &dyn Disk, directory: &Path, loaded: &Loaded) -> Result<Option<Uuid>> {
    if may_lose_synced_records(disk, directory, loaded)? {
        return remove(disk, directory).map(|()| None);
    }
    let content = files::read_whole(disk, &directory.join(FILE_NAME)).unwrap_or_default();
    Ok(Some(parse(&content).map_or(Uuid::ZERO, |it| it.0)))
}

/// A torn write was never synced in its segment, so what was acknowledged of it is in the journal, and the replay has restored that.
/// A segment that others follow may have been synced.
fn may_lose_synced_records(disk: &dyn Disk, directory: &Path, loaded: &Loaded) -> Result<bool> {
    let has_later_bytes =
        (loaded.found.iter()).any(|it| matches!(it, Found::Dropped { bytes: 1.., .. }));
    let cut = loaded.found.iter().find_map(|found| match *found {
        Found::Cut {
            segment, position, ..
        } => Some((segment, position)),
        _ => None,
    });
    let Some((segment, position)) = cut.filter(|_| !has_later_bytes) else {
        return Ok(has_later_bytes);
    };
    let path = directory.join(log::file_name(segment, FileKind::Log));
    let file = FileSource::new(disk, disk.open(&path, OpenMode::Read)?)?;
    Ok(!log::is_torn_write(&file, segment, position)?)
}

/// What a start finds in a partition's directory, before it changes any file there.
pub(super) enum Finding {
    Absent,
    Genuine(Uuid),
    /// It is damaged, or it or the last segment is a copy.
    Void,
}

pub(super) fn inspect(disk: &dyn Disk, directory: &Path) -> Finding {
    let path = directory.join(FILE_NAME);
    let check = |content: &[u8]| {
        let (incarnation, complete_ms) = parse(content)?;
        let entries = disk.list(directory).ok()?;
        let last = entries.iter().rfind(|it| {
            matches!(
                log::parse_file_name(&it.name),
                Some((_, FileKind::Log, Stage::Live))
            )
        });
        let segment = Times::of(disk, &directory.join(&last?.name))?;
        // A replay backdates the segments that it writes, and then renews the file.
        let is_segment_copied = segment.is_backdated() && segment.changed_ms > complete_ms;
        (Times::of(disk, &path)?.changed_ms <= complete_ms && !is_segment_copied)
            .then_some(incarnation)
    };
    match files::read_if_there(disk, &path) {
        Ok(Some(content)) => check(&content).map_or(Finding::Void, Finding::Genuine),
        Ok(None) => Finding::Absent,
        // The load reports a directory that cannot be read.
        Err(_) => Finding::Void,
    }
}

/// A file's times in milliseconds since the Unix epoch.
pub(super) struct Times {
    modified_ms: i64,
    /// The last change of its content or its attributes. Programs cannot set it.
    changed_ms: i64,
}

impl Times {
    pub(super) fn of(disk: &dyn Disk, path: &Path) -> Option<Times> {
        let file = disk.open(path, OpenMode::Read).ok()?;
        let modified_ms = disk.info(&file).ok()?.modified_ms;
        let changed_ms = match file.inodes() {
            Some(inodes) => (inodes.of_file)(&file).ok()?.changed_ns / 1_000_000,
            None => modified_ms,
        };
        Some(Times {
            modified_ms,
            changed_ms,
        })
    }

    /// Whether its last change was no write, as after `cp -a` or `rsync -a`.
    pub(super) fn is_backdated(&self) -> bool {
        self.changed_ms > self.modified_ms
    }
}

/// `INCARNATION MILLISECONDS CRC`, always of the same length.
fn encode(incarnation: Uuid, complete_ms: i64) -> String {
    let fields = format!("{incarnation} {complete_ms:020}");
    format!("{fields} {:08x}\n", crc32c(fields.as_bytes()))
}

fn parse(content: &[u8]) -> Option<(Uuid, i64)> {
    let text = str::from_utf8(content).ok()?;
    let mut fields = text.split(' ');
    let (incarnation, complete_ms) = (Uuid::parse(fields.next()?)?, fields.next()?.parse().ok()?);
    (text == encode(incarnation, complete_ms)).then_some((incarnation, complete_ms))
}
