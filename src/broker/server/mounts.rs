//! Notes on which mount point each of a node's directories was, so that a start without that disk is refused.
//!
//! An empty mount point looks like a new directory, so the note has to be on another file system. It names the mount point
//! and no device: devices are renumbered, and a disk that was emptied or replaced in its place may be formatted again.

use super::StartError;
use super::dry_run::check_writable;
use super::format::directories;
use super::temporary_dirs::{TEMPORARY_ROOTS, resolve};
use crate::batch::crc32c;
use crate::config::BrokerConfig;
use crate::metadata::MetaProperties;
use crate::store::files;
use crate::sys::Files;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

const EXTENSION: &str = "mount";

/// Where a directory is. A note has one line for each field.
#[derive(PartialEq, Debug)]
struct Location {
    /// As configured, because a link in it may be on the missing disk.
    directory: PathBuf,
    mount_point: PathBuf,
    /// The directory's inode, or 0 if it is not formatted.
    inode: u64,
}

impl Location {
    fn of(directory: &Path, mountinfo: &str) -> Option<Location> {
        let is_formatted = directory.join(MetaProperties::NAME).try_exists().ok()?;
        Some(Location {
            directory: std::path::absolute(directory).ok()?.components().collect(),
            mount_point: mount_point(&resolve(directory)?, mountinfo),
            inode: match is_formatted {
                true => fs::metadata(directory).ok()?.ino(),
                false => 0,
            },
        })
    }

    fn read(note: &Path) -> Option<Location> {
        let text = fs::read_to_string(note).ok()?;
        let mut lines = text.lines();
        Some(Location {
            directory: lines.next()?.into(),
            mount_point: lines.next()?.into(),
            inode: lines.next()?.parse().ok()?,
        })
    }

    fn text(&self) -> String {
        let (directory, point) = (self.directory.display(), self.mount_point.display());
        format!("{directory}\n{point}\n{}\n", self.inode)
    }

    fn note_in(&self, folder: &Path) -> PathBuf {
        let hash = crc32c(self.directory.as_os_str().as_encoded_bytes());
        folder.join(format!("{hash:08x}.{EXTENSION}"))
    }

    /// Whether this is what lies beneath the mount point of `earlier`. A sandbox may stop mounting a directory onto itself.
    fn is_beneath(&self, earlier: &Location) -> bool {
        self.mount_point != earlier.mount_point
            && earlier.mount_point.starts_with(&self.mount_point)
            && self.inode != earlier.inode
            && resolve(&self.directory) == resolve(&earlier.directory)
    }

    /// The note of a file system that is missing here, and its content. It may spell the directory differently.
    fn missing_disk(&self, folders: &[PathBuf]) -> Option<(PathBuf, Location)> {
        let mut all = folders.iter().flat_map(|folder| notes(folder));
        all.find(|(_, earlier)| self.is_beneath(earlier))
    }

    /// The root file system is never missing, and nothing lasts on a temporary one.
    fn needs_note(&self) -> bool {
        let is_temporary = (TEMPORARY_ROOTS.iter()).any(|it| self.mount_point == Path::new(it));
        self.mount_point.parent().is_some() && !is_temporary
    }
}

/// The innermost mount point above a resolved path. The format of `mountinfo` is that of proc_pid_mountinfo(5).
fn mount_point(path: &Path, mountinfo: &str) -> PathBuf {
    let points = mountinfo.lines().filter_map(|line| line.split(' ').nth(4));
    points
        .map(|point| PathBuf::from(point.replace("\\040", " ")))
        .filter(|point| path.starts_with(point))
        .max_by_key(|point| point.iter().count())
        .unwrap_or("/".into())
}

/// Empty if the mounts are unknown.
fn locations(config: &BrokerConfig) -> Vec<Location> {
    // Looking at a directory may trigger an automount, so that comes first.
    let directories = directories(config).into_iter();
    let resolvable = Vec::from_iter(directories.filter(|it| resolve(it).is_some()));
    let Ok(mountinfo) = fs::read_to_string("/proc/self/mountinfo") else {
        return Vec::new();
    };
    let locations = resolvable.iter().map(|it| Location::of(it, &mountinfo));
    locations.flatten().collect()
}

/// The folders for notes, the best one first. The last one serves users without a home that they can write to.
fn folders() -> Vec<PathBuf> {
    let variable = |name| {
        let first = std::env::split_paths(&std::env::var_os(name)?).next()?;
        first.is_absolute().then_some(first)
    };
    if let Some(chosen) = variable("XDG_STATE_HOME") {
        return vec![chosen.join("millstream")];
    }
    let home = std::env::home_dir().filter(|it| it.is_absolute());
    let user = Files::owner();
    let shared = PathBuf::from(format!("/var/tmp/millstream-{user}"));
    // Anyone can create that name.
    let is_foreign = fs::symlink_metadata(&shared).is_ok_and(|it| it.uid() != user || !it.is_dir());
    let folders = [
        variable("STATE_DIRECTORY"),
        home.map(|it| it.join(".local/state/millstream")),
        (!is_foreign).then_some(shared),
    ];
    folders.into_iter().flatten().collect()
}

/// Changes no file. A directory that cannot be written takes no records, and is offline instead.
///
/// # Errors
/// The file system that had one of the node's directories is not mounted.
pub(super) fn check(config: &BrokerConfig) -> Result<(), StartError> {
    let folders = folders();
    for location in locations(config) {
        if let Some((note, earlier)) = location.missing_disk(&folders)
            && let Some(existing) = location.directory.ancestors().find(|it| it.exists())
            && check_writable(existing).is_ok()
        {
            return Err(StartError(format!(
                "{} was on a file system at {}, which is not mounted: mount it or, to go on without it, remove {}",
                location.directory.display(),
                earlier.mount_point.display(),
                note.display()
            )));
        }
    }
    Ok(())
}

/// Notes where the formatted directories are. The returned locks keep systemd-tmpfiles from removing old notes.
pub(super) fn note(config: &BrokerConfig) -> Vec<File> {
    let (folders, mut locks) = (folders(), Vec::new());
    let own = Vec::from_iter(directories(config).into_iter().filter_map(resolve));
    let mountinfo = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    for location in locations(config) {
        if location.inode == 0 || location.missing_disk(&folders).is_some() {
            continue;
        }
        // Apache Kafka refuses a log directory with a foreign folder.
        let is_elsewhere = |folder: PathBuf| {
            !mount_point(&folder, &mountinfo).starts_with(&location.mount_point)
                && !own.iter().any(|it| folder.starts_with(it))
        };
        let mut is_due = location.needs_note();
        for folder in &folders {
            if is_due
                && resolve(folder).is_some_and(is_elsewhere)
                && let Ok(lock) = write_note(folder, &location)
            {
                is_due = false;
                locks.push(lock);
            } else if Location::read(&location.note_in(folder))
                .is_some_and(|it| it.directory == location.directory && it != location)
            {
                let _ = fs::remove_file(location.note_in(folder));
            }
        }
        if is_due {
            info!(
                "there is no place outside {} to note that it has this node's data: if it may be mounted late, set \
                 XDG_STATE_HOME to a writable directory on another file system",
                location.mount_point.display()
            );
        }
    }
    locks
}

fn write_note(folder: &Path, location: &Location) -> io::Result<File> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o700).create(folder)?;
    let lock = File::open(folder)?;
    let _ = lock.try_lock_shared();
    let note = location.note_in(folder);
    if Location::read(&note).as_ref() != Some(location) {
        files::replace(&Files, &note, location.text().as_bytes())?;
        prune(folder, &location.mount_point);
    }
    Ok(lock)
}

/// The notes in a folder, each with its content.
fn notes(folder: &Path) -> impl Iterator<Item = (PathBuf, Location)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|it| it == EXTENSION))
        .filter_map(|note| Location::read(&note).map(|noted| (note, noted)))
}

/// Removes the notes of directories that were deleted from a file system that is mounted.
fn prune(folder: &Path, mount_point: &Path) {
    for (note, noted) in notes(folder) {
        if noted.mount_point == mount_point
            && fs::symlink_metadata(noted.directory)
                .is_err_and(|error| error.kind() == ErrorKind::NotFound)
        {
            let _ = fs::remove_file(note);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn innermost_mount_point_counts() {
        let mountinfo =
            "22 1 8:3 / /mnt/b\\040c rw - xfs /dev/sde rw\n20 1 8:1 / /mnt rw - ext4 /dev/sda1 rw";
        for (path, expected) in [
            ("/mnt/b c/kafka", "/mnt/b c"),
            ("/mnt/b cd", "/mnt"),
            ("/srv", "/"),
        ] {
            assert_eq!(mount_point(Path::new(path), mountinfo), Path::new(expected));
        }
    }

    #[test]
    fn only_another_directory_on_an_outer_file_system_is_beneath_a_disk() {
        let at = |mount_point: &str, inode| Location {
            directory: "/mnt/a/kafka".into(),
            mount_point: mount_point.into(),
            inode,
        };
        let earlier = at("/mnt/a", 7);
        assert!(at("/", 0).is_beneath(&earlier));
        assert!(at("/mnt", 8).is_beneath(&earlier));
        for usable in [at("/", 7), at("/mnt/a", 0), at("/mnt/a/kafka", 0)] {
            assert!(!usable.is_beneath(&earlier), "{usable:?}");
        }
    }
}
