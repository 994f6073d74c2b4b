//! Gives each log the checkpoint entries that belong to it, when they are in another log directory.
//!
//! A partition directory that was moved by hand leaves its entries behind, and a redundant copy may know of a later log
//! start offset. The first image removes such entries from their old files, so the start writes them to the new ones.
//! If the old log directory is gone, or the log is a copy from elsewhere, only its own files tell what it has deleted or lacks.

use crate::config::BrokerConfig;
use crate::io::{Disk, Entry};
use crate::job::Job;
use crate::log::{self, FileKind, Stage};
use crate::server::boot::{Directory, StartError, at, parse_partition_directory};
use crate::server::duplicates::{Duplicates, Name, Places, find_duplicates, list_places};
use crate::shard::{CLEANED, HIGH_WATERMARKS, LOG_STARTS, RECOVERY_POINTS};
use crate::sorted::SortedSet;
use crate::store::Content;
use crate::store::checkpoints::WriteCheckpoint;
use crate::store::journal::marks_absent_journal;
use crate::store::side_files::{read_epochs, read_start_file, witnessed_start};
use crate::types::Offset;
use std::io;
use std::path::{Path, PathBuf};

/// The log start offsets are written first: the other entries make a partition count as checkpointed.
const CHECKPOINTS: [&str; 4] = [LOG_STARTS, CLEANED, HIGH_WATERMARKS, RECOVERY_POINTS];

#[derive(Debug)]
struct Offsets(log::OffsetCheckpoint);

impl Content for Offsets {
    fn bytes(self: Box<Self>) -> Vec<u8> {
        log::offsets_text(&self.0).into_bytes()
    }
}

/// Where the logs are, compared with where the checkpoints have them.
#[derive(Default)]
pub(in crate::server) struct MovedLogs {
    pub(super) duplicates: Duplicates,
    /// Symbolic links to a log that another log directory has too.
    pub(super) aliases: Vec<PathBuf>,
    /// The entries, by log directory, that a log in another one has taken over.
    pub(super) left_behind: SortedSet<(usize, Name)>,
    /// The log directories whose checkpoints have changed.
    changed: SortedSet<usize>,
}

impl MovedLogs {
    /// Changes the checkpoints only in memory.
    ///
    /// # Errors
    /// See [`find_duplicates`].
    pub(in crate::server) fn find(
        config: &BrokerConfig,
        disk: &dyn Disk,
        directories: &mut [Directory],
    ) -> Result<MovedLogs, StartError> {
        let (places, aliases) = list_places(disk, directories)?;
        let mut moved = MovedLogs {
            aliases,
            ..MovedLogs::default()
        };
        moved.adopt_entries(disk, directories, &places)?;
        let found = find_duplicates(config, disk, directories, &places)?;
        let duplicates = &mut moved.duplicates;
        duplicates.unclean.extend(found.unclean);
        duplicates.redundant.extend(found.redundant);
        for (log_dir, name, start) in found.log_starts {
            moved.raise(directories, log_dir, LOG_STARTS, &name, start);
        }
        for log_dir in 0..directories.len() {
            if !directories[log_dir].is_failed {
                moved.read_own_files(disk, directories, log_dir);
            }
        }
        Ok(moved)
    }

    /// Applies what the logs of a directory say of themselves. What cannot be read is reported when its log is opened.
    fn read_own_files(&mut self, disk: &dyn Disk, directories: &mut [Directory], log_dir: usize) {
        let root = directories[log_dir].path.clone();
        for partition in disk.list(&root).unwrap_or_default() {
            let path = root.join(&partition.name);
            let Some((topic, index)) = parse_partition_directory(&partition.name) else {
                continue;
            };
            if self.duplicates.redundant.contains(&path) || self.aliases.contains(&path) {
                continue;
            }
            let files = disk.list(&path).unwrap_or_default();
            if (files.iter()).any(|file| marks_absent_journal(disk, &root, &file.name)) {
                error!(
                    "{} may lack its newest acknowledged records: it was separated from the journals of its log \
                     directory before they were replayed. The last shutdown counts as unclean, and records that no \
                     other replica has are lost",
                    path.display()
                );
                directories[log_dir].clean = false;
            }
            let Some(start) = deleted_before(disk, &path) else {
                continue;
            };
            // A checkpoint has no entry for a log that starts with its first segment.
            let name = (topic.to_owned(), index.0);
            let is_listed = entry(&directories[log_dir], RECOVERY_POINTS, &name).is_some();
            if !is_listed || first_segment(&files).is_some_and(|base| base < start) {
                self.raise(directories, log_dir, LOG_STARTS, &name, start);
            }
        }
    }

    /// Call it after the checkpoints' repair, which restores what they had on disk.
    pub(in crate::server) fn write_checkpoints(&self, disk: &dyn Disk, directories: &[Directory]) {
        for directory in self.changed.iter().map(|log_dir| &directories[*log_dir]) {
            let written = CHECKPOINTS.iter().try_for_each(|name| {
                let write = WriteCheckpoint {
                    log_dir: None,
                    path: directory.path.join(name),
                    content: Box::new(Offsets(directory.checkpoints[*name].clone())),
                    is_lowering: true,
                };
                write.run(disk)
            });
            if let Err(error) = written {
                warn!(
                    "failed to write the checkpoints of the partitions that were moved to {}, so a crash may bring their \
                     deleted records back: {error}",
                    directory.path.display()
                );
            }
        }
    }

    fn adopt_entries(
        &mut self,
        disk: &dyn Disk,
        directories: &mut [Directory],
        places: &Places,
    ) -> Result<(), StartError> {
        for (name, places) in places {
            let sources = (0..directories.len()).filter(|source| {
                let mut checkpoints = directories[*source].checkpoints.values();
                places.iter().all(|(log_dir, _)| log_dir != source)
                    && checkpoints.any(|it| it.contains_key(name))
            });
            // The broker's own moves leave older entries in further directories.
            let newest = sources.max_by_key(|source| {
                [LOG_STARTS, RECOVERY_POINTS].map(|it| entry(&directories[*source], it, name))
            });
            let Some(source) = newest else {
                continue;
            };
            for (log_dir, path) in places {
                self.adopt(disk, directories, name, (source, *log_dir), path)
                    .map_err(|error| at(path, &error))?;
            }
        }
        Ok(())
    }

    fn adopt(
        &mut self,
        disk: &dyn Disk,
        directories: &mut [Directory],
        name: &Name,
        (source, log_dir): (usize, usize),
        path: &Path,
    ) -> io::Result<()> {
        let (from, to) = (&directories[source], &directories[log_dir]);
        let is_listed = entry(to, RECOVERY_POINTS, name).is_some();
        let start = entry(from, LOG_STARTS, name);
        if let Some(start) = start.filter(|it| Some(*it) > entry(to, LOG_STARTS, name))
            && witnessed_start(disk, path)?.map_or(is_listed, |witnessed| witnessed < start)
        {
            // The entries are those of another copy, or from before a truncation.
            return Ok(());
        }
        // A directory that was offline in the last run has the entries of an older copy.
        let was_offline = from.clean && to.is_formatted && !to.clean;
        let mut adopted = &CHECKPOINTS[..1];
        if !is_listed && !was_offline {
            adopted = &CHECKPOINTS[..];
            self.left_behind.insert((source, name.clone()));
            if !from.clean {
                self.duplicates.unclean.insert(path.to_owned());
            }
            let (path, from) = (path.display(), from.path.display());
            info!("{path} was moved from {from}, and takes its checkpoints along");
        }
        for checkpoint in adopted {
            if let Some(offset) = entry(&directories[source], checkpoint, name) {
                self.raise(directories, log_dir, checkpoint, name, offset);
            }
        }
        Ok(())
    }

    fn raise(
        &mut self,
        directories: &mut [Directory],
        log_dir: usize,
        checkpoint: &str,
        name: &Name,
        offset: Offset,
    ) {
        if let Some(entries) = directories[log_dir].checkpoints.get_mut(checkpoint)
            && entries.get(name).is_none_or(|own| *own < offset)
        {
            entries.insert(name.clone(), offset);
            self.changed.insert(log_dir);
        }
    }
}

fn entry(directory: &Directory, checkpoint: &str, name: &Name) -> Option<Offset> {
    directory.checkpoints[checkpoint].get(name).copied()
}

/// The offset before which a log's records were deleted on purpose, if it has any such. Two files have to agree: the leader
/// epochs have no checksum, and a broker that ignores the agreed start may have truncated the log since.
fn deleted_before(disk: &dyn Disk, path: &Path) -> Option<Offset> {
    let agreed = read_start_file(disk, path).ok()??.agreed;
    let first_epoch = read_epochs(disk, path).ok()?.entries().first()?.start;
    Some(agreed.min(first_epoch)).filter(|start| *start > Offset(0))
}

fn first_segment(files: &[Entry]) -> Option<Offset> {
    files
        .iter()
        .find_map(|file| match log::parse_file_name(&file.name)? {
            (base, FileKind::Log, Stage::Live) => Some(base),
            _ => None,
        })
}
