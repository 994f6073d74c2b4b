//! Partition directories that are symbolic links, usually to another disk.
//!
//! The link is what a deletion, a move or the quarantine renames, so the records stay for the same delay as any others.
//! Removing it then removes the log's own files in the target, and neither other files nor the target itself.
//!
//! [`Disk`] knows no links, so they are resolved on the real file system. A disk in memory has none.

use crate::io::Disk;
use crate::store::files::{self, PARTITION_METADATA};
use crate::store::side_files::is_log_file;
use millstream_formats::internal::ColdSort;
use std::io::Result;
use std::path::{Path, PathBuf};

/// Where `path` leads, if it is a symbolic link.
pub fn target(path: &Path) -> Option<PathBuf> {
    match path.is_symlink() {
        true => path.canonicalize().ok(),
        false => None,
    }
}

/// Whether `path` is a symbolic link that needs the link `other` to reach its target.
pub(crate) fn leads_through(path: &Path, other: &Path) -> bool {
    /// The most links that Linux follows.
    const LINKS_MAX: usize = 40;
    let located = |path: &Path| Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    let follow = |link: &PathBuf| located(&link.parent()?.join(link.read_link().ok()?));
    let other = located(other);
    let chain = std::iter::successors(located(path), follow);
    chain.take(LINKS_MAX).any(|it| Some(it) == other)
}

/// Removes a log that is out of service. A link's target keeps its files if it is in a log directory, or if another link
/// beside `path` or in `log_dirs` leads there too, as that of a topic which was created again may.
///
/// # Errors
/// A file cannot be removed. A link stays then, so that the removal can be repeated.
pub(crate) fn remove_log(disk: &dyn Disk, path: &Path, log_dirs: &[PathBuf]) -> Result<()> {
    if let Some(target) = target(path).filter(|target| target.is_dir()) {
        let (link, shown) = (path.display(), target.display());
        if is_in_use(disk, path, &target, log_dirs)? {
            warn!("removing only the link {link}: its target {shown} is in use under another name");
        } else {
            remove_log_files(disk, &target)?;
            info!("removed the log's files from {shown}, the target of the link {link}");
        }
    }
    files::remove_directory_with_files(disk, path)
}

fn is_in_use(disk: &dyn Disk, link: &Path, shared: &Path, log_dirs: &[PathBuf]) -> Result<bool> {
    if shared.with_file_name("meta.properties").exists() {
        return Ok(true);
    }
    let others = log_dirs.iter().map(PathBuf::as_path);
    for log_dir in link.parent().into_iter().chain(others) {
        let entries = disk.list(log_dir)?.into_iter();
        let mut paths = entries
            .filter(|it| it.is_directory)
            .map(|it| log_dir.join(it.name));
        if paths.any(|path| path != link && target(&path).is_some_and(|it| it == shared)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// In the order of [`files::remove_directory_with_files`].
fn remove_log_files(disk: &dyn Disk, directory: &Path) -> Result<()> {
    let mut entries = disk.list(directory)?;
    entries.retain(|entry| !entry.is_directory && is_log_file(&entry.name));
    entries.reverse();
    entries.cold_sort_by_key(|entry| entry.name == PARTITION_METADATA);
    for entry in entries {
        files::unlink_if_there(disk, &directory.join(entry.name))?;
    }
    disk.sync_directory(directory)
}
