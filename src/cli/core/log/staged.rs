//! The records that a segment's file lacks because they are only in a staging journal of its log directory.

use super::batches::Batches;
use crate::failure::Failure;
use millstream::internal::{Unwritten, read_staged};
use millstream::metadata::MetaProperties;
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
}

impl Staged {
    /// The batches that a file would have after `log replay`.
    pub(super) fn open(&mut self, path: &Path) -> Result<Batches, Failure> {
        let unreadable = |error| Failure::new(format!("{}: {error}", path.display()));
        let canonical = fs::canonicalize(path).map_err(unreadable)?;
        // A partition's directory may be a symbolic link, either in a log directory or into one.
        for segment in [&path::absolute(path).map_err(unreadable)?, &canonical] {
            if let Some(log_dir) = segment.ancestors().nth(2) {
                self.read_journals(log_dir).map_err(|error| {
                    let log_dir = log_dir.display();
                    Failure::new(format!("{log_dir}: cannot read staged records: {error}"))
                })?;
            }
        }
        Batches::open(path, self.unwritten.get(&canonical)).map_err(unreadable)
    }

    fn read_journals(&mut self, log_dir: &Path) -> io::Result<()> {
        if !self.log_dirs.insert(log_dir.to_owned()) || !log_dir.join(MetaProperties::NAME).exists()
        {
            return Ok(());
        }
        let mut attempt = 1;
        let found = loop {
            match read_staged(&Files, log_dir) {
                Err(error) if error.kind() == ErrorKind::NotFound && attempt < ATTEMPTS => {
                    attempt += 1;
                }
                result => break result?,
            }
        };
        for it in found {
            if let Ok(segment) = fs::canonicalize(&it.segment) {
                self.unwritten.insert(segment, it);
            }
        }
        Ok(())
    }
}
