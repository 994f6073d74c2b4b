//! Keeps partitions whose names differ only in case apart where the file system does not.
//!
//! There the path of `orders-0` leads into `Orders-0`. Only the listing of the log directory tells whose directory it is.

use crate::io::{Disk, OpenMode};
use std::io::{Error, ErrorKind, Result};
use std::path::Path;

/// The name of the directory that `path` leads to, if that is spelled in another case.
pub(super) fn other_spelling(disk: &dyn Disk, path: &Path) -> Result<Option<String>> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name().and_then(|it| it.to_str()))
    else {
        return Ok(None);
    };
    // This spares a file system that tells case apart the listing, which may be long.
    let swapped = disk.open(&parent.join(swap_case(name)), OpenMode::Read);
    if swapped.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        return Ok(None);
    }
    let mut alike = disk.list(parent)?;
    alike.retain(|entry| entry.name.eq_ignore_ascii_case(name));
    if alike.iter().any(|entry| entry.name == name) {
        return Ok(None);
    }
    match disk.open(path, OpenMode::Read) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        _ => Ok(alike.pop().map(|entry| entry.name)),
    }
}

/// Fails if a partition's path leads into the directory of another.
pub(super) fn check(disk: &dyn Disk, directory: &Path) -> Result<()> {
    other_spelling(disk, directory)?.map_or(Ok(()), |other| {
        let why = format!(
            "the file system ignores case, and the directory belongs to {other}: delete one of the two topics, or \
             move one of the replicas to another broker"
        );
        Err(Error::new(ErrorKind::AlreadyExists, why))
    })
}

pub(crate) fn swap_case(name: &str) -> String {
    let swap = |letter: char| match letter.is_ascii_lowercase() {
        true => letter.to_ascii_uppercase(),
        false => letter.to_ascii_lowercase(),
    };
    name.chars().map(swap).collect()
}
