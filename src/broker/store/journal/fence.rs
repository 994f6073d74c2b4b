//! Keeps other brokers from opening a log directory that has journals.
//!
//! Apache Kafka and every release read `meta.properties` before they touch a log, in every role. The fence is a second
//! `version` line in it, which overrides the first: they reject that version and print it. `MetaProperties::parse` skips the
//! line. Lifting the fence truncates the file, which needs no free space and keeps its owner.

use super::listing::Listing;
use crate::io::{Disk, OpenMode};
use crate::store::files;
use std::io::Result;
use std::path::Path;

const FILE: &str = "meta.properties";
const START: &str = "\nversion=fenced";
const ADVICE: &str = " (journals in this directory may hold acknowledged records. If Millstream is running, a clean \
    stop is all that is needed. Otherwise start the version of Millstream that ran last, 0.1.5 or later, or \
    run its `millstream log replay` with all log \
    directories. Ignore other advice: do not move the journals, edit or restore this file, or replace the disk)\n";

/// Where the fence begins in the content of `meta.properties`.
pub(crate) fn position(content: &[u8]) -> Option<usize> {
    content
        .windows(START.len())
        .position(|it| it == START.as_bytes())
}

/// Whether another broker could open the directory.
pub(super) fn is_lifted(disk: &dyn Disk, log_dir: &Path) -> Result<bool> {
    let content = files::read_if_there(disk, &log_dir.join(FILE))?;
    Ok(content.is_some_and(|it| position(&it).is_none()))
}

/// Makes the fence and the names in the directory durable.
pub(super) fn raise(disk: &dyn Disk, log_dir: &Path) -> Result<()> {
    let path = log_dir.join(FILE);
    match files::read_if_there(disk, &path)? {
        Some(content) if position(&content).is_none() => files::replace(
            disk,
            &path,
            &[&content, START.as_bytes(), ADVICE.as_bytes()].concat(),
        ),
        _ => disk.sync_directory(log_dir),
    }
}

/// Replaces `meta.properties`. Journals keep their fence, unless it was removed by hand: a replay needs to see that.
pub(crate) fn write_identity(disk: &dyn Disk, log_dir: &Path, identity: &str) -> Result<()> {
    let content = match Listing::read(disk, log_dir)?.needs_fence() && !is_lifted(disk, log_dir)? {
        true => &[identity, START, ADVICE].concat(),
        false => identity,
    };
    files::replace(disk, &log_dir.join(FILE), content.as_bytes())
}

/// The warning for a fence without any journal or ledger.
pub(super) fn orphan_warning(log_dir: &Path) -> String {
    format!(
        "{} was fenced, but has no journal: if its journals were removed, their records are lost",
        log_dir.display()
    )
}

/// Whether the directory has the fence.
pub(super) fn is_raised(disk: &dyn Disk, log_dir: &Path) -> Result<bool> {
    let content = files::read_if_there(disk, &log_dir.join(FILE))?;
    Ok(content.is_some_and(|it| position(&it).is_some()))
}

/// The removal of all journals has to be durable.
pub(super) fn lift(disk: &dyn Disk, log_dir: &Path) -> Result<()> {
    let path = log_dir.join(FILE);
    let content = files::read_if_there(disk, &path)?.unwrap_or_default();
    let Some(start) = position(&content) else {
        return Ok(());
    };
    let mut lines = content[start + 1..].splitn(2, |byte| *byte == b'\n');
    if let Some(added @ [_, ..]) = lines.nth(1) {
        return files::replace(disk, &path, &[&content[..=start], added].concat());
    }
    let file = disk.open(&path, OpenMode::Write)?;
    disk.truncate(&file, start as u64)?;
    disk.sync(&file)
}
