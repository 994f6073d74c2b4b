//! Copies a partition's files into another log directory while the log goes on, and has the copy take its place.
//!
//! The copy is made in `<topic>-<partition>.<32 hex>-future`, as in Kafka: the oldest segment first and the files
//! derived from it behind it, so that what is there is the beginning of a log at any time. Segments that are closed and
//! durable do not change any more, compaction apart, which pauses meanwhile. When little is missing the log is closed,
//! and the last step copies the rest, makes all of it durable and renames both directories. A process that dies between
//! the two leaves two equal logs, of which the next start takes the copy.

use super::files::{self, FileSource};
use super::load::{LoadFault, LogToLoad, OpenedLog};
use super::{Store, segment_list, side_files};
use crate::io::{Disk, OpenMode};
use crate::job::{Job, Pool};
use crate::log::{self, FileKind, Stage, Tier};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::Offset;
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};

/// Bytes that are read and written at once.
const COPY_BYTES: usize = 1 << 20;

/// A segment as its log has it now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LivePart {
    /// Its first offset.
    pub base: Offset,
    /// Bytes of its batches.
    pub size: u64,
    /// It is closed, and all its files are durable.
    pub is_sealed: bool,
}

/// A log that is being copied.
#[derive(Debug)]
pub struct Relocation {
    from: PathBuf,
    to: PathBuf,
    /// There is such a directory.
    is_made: bool,
    /// Bytes of the batches that are there, by segment.
    copied: SortedMap<Offset, u64>,
    /// Segments of which everything is there.
    whole: SortedSet<Offset>,
    /// Segments that a step has not found.
    vanished: SortedSet<Offset>,
    /// The log may have records in the remote tier.
    pub(crate) is_tiered: bool,
}

/// One step of copying.
#[derive(Debug)]
pub struct CopyStep {
    /// What is done so far.
    pub relocation: Relocation,
    /// The log's segments, in order.
    pub parts: Vec<LivePart>,
    /// Bytes to copy at most.
    pub bytes_max: u64,
}

/// The last step, with the log closed.
#[derive(Debug)]
pub struct TakePlace {
    /// What is done so far.
    pub relocation: Relocation,
    /// The log's segments, in order.
    pub parts: Vec<LivePart>,
    /// The partition's directory from now on.
    pub directory: PathBuf,
    /// The new name of its old one.
    pub aside: PathBuf,
    /// How to open it, wherever it is then.
    pub load: LogToLoad,
}

/// How the last step ended.
#[derive(Debug)]
pub struct Placed {
    /// Why the log is where it was or, if it has moved, why the source's new name is not durable.
    pub moved: Result<()>,
    /// Where it is now.
    pub directory: PathBuf,
    /// What is left of the other one.
    pub left: PathBuf,
    /// The log.
    pub opened: std::result::Result<OpenedLog, LoadFault>,
}

impl Store {
    /// The segments, as [`Relocation`] copies them.
    pub fn live_parts(&self) -> Vec<LivePart> {
        let segments: Vec<_> = self.log.segments().collect();
        let unsealed_end = self.durability.first_unsealed_end();
        let ends = segments.iter().skip(1).map(|next| (next.base, true));
        let ends = ends.chain([(self.log.log_end(), false)]);
        { segments.iter().zip(ends) }
            .map(|(segment, (end, is_closed))| LivePart {
                base: segment.base,
                size: segment.size,
                is_sealed: is_closed && end <= self.log.flushed() && end < unsealed_end,
            })
            .collect()
    }
}

impl Relocation {
    /// Of the log in `from`, by way of the directory `to`. The first step only makes that.
    pub fn new(from: PathBuf, to: PathBuf) -> Relocation {
        Relocation {
            from,
            to,
            is_made: false,
            copied: SortedMap::new(),
            whole: SortedSet::new(),
            vanished: SortedSet::new(),
            is_tiered: false,
        }
    }

    /// Where the copy is made.
    pub fn directory(&self) -> &Path {
        &self.to
    }

    /// Whether there is such a directory.
    pub fn is_made(&self) -> bool {
        self.is_made
    }

    /// Bytes of batches that are there.
    pub fn bytes(&self) -> u64 {
        self.copied.values().sum()
    }

    /// Bytes of batches that are missing.
    pub fn missing_bytes(&self, parts: &[LivePart]) -> u64 {
        parts.iter().map(|it| it.size - self.copied_of(it)).sum()
    }

    /// Whether only batches of the active segment may be missing.
    pub fn is_close(&self, parts: &[LivePart]) -> bool {
        let mut sealed = parts.iter().filter(|it| it.is_sealed);
        sealed.all(|it| self.whole.contains(&it.base))
    }

    fn copied_of(&self, part: &LivePart) -> u64 {
        self.copied
            .get(&part.base)
            .copied()
            .unwrap_or(0)
            .min(part.size)
    }

    /// Makes the directory, by which the next start knows of the move. There may be one with an older copy.
    fn make(&mut self, disk: &dyn Disk) -> Result<()> {
        files::make_directory(disk, &self.to)?;
        self.is_made = true;
        files::sync_parent(disk, &self.to)?;
        for entry in disk.list(&self.to)? {
            if entry.name != files::PARTITION_METADATA {
                disk.unlink(&self.to.join(entry.name))?;
            }
        }
        let identity = files::read_whole(disk, &self.from.join(files::PARTITION_METADATA))?;
        files::note(disk, &self.to.join(files::PARTITION_METADATA), &identity)
    }

    /// Copies what comes next, durably. Returns how many bytes.
    fn step(&mut self, disk: &dyn Disk, parts: &[LivePart], bytes_max: u64) -> Result<u64> {
        if !self.is_made {
            return self.make(disk).map(|()| 0);
        }
        self.forget_gone(disk, parts)?;
        let mut bytes = 0;
        for part in parts {
            if self.whole.contains(&part.base) {
                continue;
            }
            match self.copy_part(disk, part, bytes_max - bytes) {
                Ok(count) => bytes += count,
                // Retention has taken it meanwhile, unless the next step is asked for it again.
                Err(error)
                    if error.kind() == ErrorKind::NotFound
                        && (part.size == 0 || self.vanished.insert(part.base)) =>
                {
                    continue;
                }
                Err(error) => return Err(error),
            }
            if bytes >= bytes_max {
                break;
            }
            if part.is_sealed {
                for kind in DERIVED {
                    self.copy_whole(disk, &log::file_name(part.base, kind))?;
                }
                self.whole.insert(part.base);
            }
        }
        Ok(bytes)
    }

    /// Copies the rest of a log that is closed, and has the copy take its place. After a failure the source still has
    /// its name.
    fn finish(
        &mut self,
        disk: &dyn Disk,
        parts: &[LivePart],
        directory: &Path,
        aside: &Path,
    ) -> Result<()> {
        self.step(disk, parts, u64::MAX)?;
        self.check_complete(disk, parts)?;
        let bases: SortedSet<Offset> = parts.iter().map(|it| it.base).collect();
        for entry in disk.list(&self.from)? {
            let is_missing = match log::parse_file_name(&entry.name) {
                Some((_, FileKind::Log, _)) => false,
                Some((base, FileKind::Snapshot, Stage::Live)) => !self.whole.contains(&base),
                Some((base, _, Stage::Live)) => {
                    bases.contains(&base) && !self.whole.contains(&base)
                }
                Some(_) => false,
                None => [
                    files::LEADER_EPOCHS,
                    segment_list::FILE_NAME,
                    log::abort_checksums::FILE_NAME,
                ]
                .contains(&&*entry.name),
            };
            if is_missing {
                self.copy_whole(disk, &entry.name)?;
            }
        }
        super::letter_case::check(disk, directory)?;
        side_files::count_move(disk, &self.from, &self.to)?;
        files::sync_names(disk, &self.to)?;
        let placed = files::set_aside(disk, &self.to, directory)
            .and_then(|()| disk.rename(&self.from, aside));
        placed.inspect_err(|_| {
            // The old one goes on, and the next start must not find two.
            match files::set_aside(disk, directory, &self.to) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    error!(
                        "failed to roll back the move to {}: {error}; delete that directory before the next start",
                        directory.display()
                    );
                }
                _ => {}
            }
        })
    }

    /// Checks the copy's segments on disk, because the source is deleted on the strength of them.
    fn check_complete(&self, disk: &dyn Disk, parts: &[LivePart]) -> Result<()> {
        for part in parts.iter().filter(|part| part.size > 0) {
            let path = self.to.join(log::file_name(part.base, FileKind::Log));
            let length = disk.info(&disk.open(&path, OpenMode::Read)?)?.length;
            if length != part.size {
                let (path, size) = (path.display(), part.size);
                let why = format!("{path} has {length} bytes instead of {size}");
                return Err(Error::other(why));
            }
        }
        Ok(())
    }

    /// What the log does not have any more, the copy does not need.
    fn forget_gone(&mut self, disk: &dyn Disk, parts: &[LivePart]) -> Result<()> {
        let bases: SortedSet<Offset> = parts.iter().map(|it| it.base).collect();
        let gone = self.copied.keys().filter(|base| !bases.contains(base));
        let gone: Vec<Offset> = gone.copied().collect();
        if gone.is_empty() {
            return Ok(());
        }
        for base in &gone {
            self.copied.remove(base);
            self.whole.remove(base);
        }
        files::remove_segments(disk, &self.to, &gone)
    }

    fn copy_part(&mut self, disk: &dyn Disk, part: &LivePart, bytes_max: u64) -> Result<u64> {
        let name = log::file_name(part.base, FileKind::Log);
        let from = disk.open(&self.from.join(&name), OpenMode::Read)?;
        let start = self.copied_of(part);
        // A copy that was deleted meanwhile must not come back with a hole.
        let mode = if start == 0 {
            OpenMode::Create
        } else {
            OpenMode::Write
        };
        let to = disk.open(&self.to.join(&name), mode)?;
        let end = part.size.min(start.saturating_add(bytes_max));
        let mut buffer = vec![0; COPY_BYTES.min((end - start) as usize)];
        let mut position = start;
        while position < end {
            let wanted = buffer.len().min((end - position) as usize);
            let count = disk.read_at(&from, position, &mut buffer[..wanted])?;
            if count == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            files::write_all_at(disk, &to, position, &buffer[..count])?;
            position += count as u64;
        }
        disk.sync(&to)?;
        // Retention of records without a time goes by it.
        disk.set_modified(&to, disk.info(&from)?.modified_ms)?;
        self.copied.insert(part.base, end);
        Ok(end - start)
    }

    /// Copies a file that is small, if it is there.
    fn copy_whole(&self, disk: &dyn Disk, name: &str) -> Result<()> {
        match files::read_if_there(disk, &self.from.join(name))? {
            Some(content) => files::write_whole(disk, &self.to.join(name), &content),
            None => Ok(()),
        }
    }
}

/// The files of a segment besides its batches.
const DERIVED: [FileKind; 4] = [
    FileKind::Index,
    FileKind::TimeIndex,
    FileKind::TxnIndex,
    FileKind::Snapshot,
];

impl Job for CopyStep {
    type Output = (Relocation, Result<u64>);

    fn pool(&self) -> Pool {
        Pool::Bulk
    }

    fn run(mut self, disk: &dyn Disk) -> (Relocation, Result<u64>) {
        let result = self.relocation.step(disk, &self.parts, self.bytes_max);
        (self.relocation, result)
    }
}

impl Job for TakePlace {
    type Output = Placed;

    fn pool(&self) -> Pool {
        Pool::Disk
    }

    fn run(mut self, disk: &dyn Disk) -> Placed {
        let tier = Tier::of(self.relocation.is_tiered);
        let mut moved = self
            .relocation
            .finish(disk, &self.parts, &self.directory, &self.aside);
        let left = match moved {
            Ok(()) => {
                // There is no way back: on a disk that fails this sync, renaming the source again may not last.
                moved = files::sync_parent(disk, &self.aside);
                self.load.directory.clone_from(&self.directory);
                self.aside
            }
            Err(_) => self.relocation.to,
        };
        Placed {
            moved,
            directory: self.load.directory.clone(),
            left,
            opened: self.load.open(disk, tier),
        }
    }
}

/// Whether two directories hold the same log, as a process leaves them that dies between the last two steps: the same
/// segments, each as long as the other.
pub fn is_same_log(disk: &dyn Disk, one: &Path, other: &Path) -> Result<bool> {
    let segments = |directory: &Path| -> Result<Vec<(Offset, u64)>> {
        let mut found = Vec::new();
        for entry in disk.list(directory)? {
            if let Some((base, FileKind::Log, Stage::Live)) = log::parse_file_name(&entry.name) {
                let file = disk.open(&directory.join(&entry.name), OpenMode::Read)?;
                found.push((base, log::Source::length(&FileSource::new(disk, file)?)));
            }
        }
        Ok(found)
    };
    Ok(segments(one)? == segments(other)?)
}
