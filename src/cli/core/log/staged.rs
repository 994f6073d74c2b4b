//! The records that a segment's file lacks because they are only in a journal of its log directory.

use super::batches::Batches;
use crate::failure::{Failure, warn};
use millstream::internal::{Unwritten, read_journals};
use millstream::metadata::MetaProperties;
use millstream::shard::LOCK;
use millstream::sys::Files;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{self, Path, PathBuf};

/// How often a journal is read if a running broker removes files meanwhile.
const ATTEMPTS: usize = 3;

/// Opens segments with their staged records. Reads the journals of each log directory once.
#[derive(Default)]
pub(super) struct Staged {
    log_dirs: BTreeSet<PathBuf>,
    /// By the segment's canonical path.
    unwritten: BTreeMap<PathBuf, Unwritten>,
    /// The log directories whose journals could not all be read, and why.
    unreadable: Vec<(PathBuf, String)>,
    without_ledger: Vec<PathBuf>,
}

impl Staged {
    /// The batches that a file would have after `log replay`.
    pub(super) fn open(&mut self, path: &Path) -> Result<Batches, Failure> {
        let unreadable = |error| Failure::new(format!("{}: {error}", path.display()));
        let canonical = fs::canonicalize(path).map_err(unreadable)?;
        // A partition's directory may be a symbolic link, either in a log directory or into one.
        for segment in [&path::absolute(path).map_err(unreadable)?, &canonical] {
            if let Some(log_dir) = segment.ancestors().nth(2)
                && let Err(error) = self.read_journals(log_dir)
            {
                self.unreadable
                    .push((log_dir.to_owned(), error.to_string()));
            }
        }
        Batches::open(path, self.unwritten.get(&canonical)).map_err(unreadable)
    }

    /// Fails if the opened segments may lack records of a journal that could not be read.
    pub(super) fn finish(self) -> Result<(), Failure> {
        self.unreadable.first().map_or(Ok(()), |(log_dir, why)| {
            Err(Failure::new(format!(
                "{}: cannot read staged records: {why}",
                log_dir.display()
            )))
        })
    }

    /// What keeps a replay from restoring all records.
    pub(super) fn into_problems(self) -> impl Iterator<Item = (PathBuf, String)> {
        let why = "its ledger is missing or damaged: a replay appends the records that continue a log, and quarantines the others";
        let without_ledger = self
            .without_ledger
            .into_iter()
            .map(move |it| (it, why.to_owned()));
        self.unreadable.into_iter().chain(without_ledger)
    }

    fn read_journals(&mut self, log_dir: &Path) -> io::Result<()> {
        if !self.log_dirs.insert(fs::canonicalize(log_dir)?)
            || !log_dir.join(MetaProperties::NAME).exists()
        {
            return Ok(());
        }
        let mut attempt = 1;
        let found = loop {
            match read_journals(&Files, log_dir) {
                Err(error) if error.kind() == ErrorKind::NotFound && attempt < ATTEMPTS => {
                    attempt += 1;
                }
                result => break result?,
            }
        };
        let missing = (found.missing).filter(|_| !Files::is_locked(&log_dir.join(LOCK)));
        for warning in found.warnings.into_iter().chain(missing) {
            warn(warning);
        }
        self.unreadable.extend(
            found
                .unreadable
                .into_iter()
                .map(|why| (log_dir.to_owned(), why)),
        );
        self.without_ledger.extend(found.without_ledger);
        for it in found.unwritten {
            if let Ok(segment) = fs::canonicalize(&it.segment) {
                self.unwritten.insert(segment, it);
            }
        }
        Ok(())
    }
}
