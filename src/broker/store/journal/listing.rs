//! The journals, ledgers and subdirectories that a log directory has.

use super::block::Format;
use super::names::{self, JournalKind, RunId};
use super::{fence, markers, staging};
use crate::io::{Disk, OpenMode};
use crate::store::files;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) struct Listing {
    pub(super) log_dir: PathBuf,
    /// The durable ones first.
    pub(super) journals: Vec<Arc<Journal>>,
    pub(super) ledgers: Vec<RunId>,
    pub(super) subdirectories: Vec<String>,
    /// The names of the other files.
    files: Vec<String>,
}

impl Listing {
    pub(super) fn read(disk: &dyn Disk, log_dir: &Path) -> Result<Listing> {
        let (mut journals, mut ledgers, mut subdirectories) = (Vec::new(), Vec::new(), Vec::new());
        let mut files = Vec::new();
        for entry in disk.list(log_dir)? {
            if let Some((kind, run)) = names::parse_journal(&entry) {
                let path = log_dir.join(entry.name);
                journals.push(Arc::new(Journal { path, kind, run }));
            } else if entry.is_directory {
                subdirectories.push(entry.name);
            } else if let Some(run) = RunId::of_ledger(&entry.name) {
                ledgers.push(run);
            } else {
                files.push(entry.name);
            }
        }
        Ok(Listing {
            log_dir: log_dir.to_owned(),
            journals,
            ledgers,
            subdirectories,
            files,
        })
    }

    pub(super) fn has_file(&self, name: &str) -> bool {
        self.files.iter().any(|it| it == name)
    }

    /// Whether it has neither a journal nor a ledger.
    pub(super) fn is_empty(&self) -> bool {
        self.journals.is_empty() && self.ledgers.is_empty()
    }

    /// Whether it has a journal that earlier releases would ignore.
    pub(super) fn needs_fence(&self) -> bool {
        self.journals.iter().any(|it| it.run.is_some())
    }

    pub(super) fn unplaced_entries(&self) -> impl Iterator<Item = PathBuf> {
        let names = self.subdirectories.iter();
        names
            .filter(|it| names::is_unplaced_entry(it))
            .map(|it| self.log_dir.join(it))
    }

    /// Journals must not outlive the fence or their ledgers, so they go first, durably.
    pub(super) fn remove_journals(&self, disk: &dyn Disk) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        markers::forget_journal(disk, self)?;
        for journal in &self.journals {
            files::remove_directory_with_files(disk, &journal.path).map_err(at(&journal.path))?;
        }
        disk.sync_directory(&self.log_dir)
    }

    /// Lifts the fence, and removes the ledgers.
    pub(super) fn release(&self, disk: &dyn Disk) -> Result<()> {
        fence::lift(disk, &self.log_dir)?;
        for run in &self.ledgers {
            disk.unlink(&self.log_dir.join(run.ledger_name()))?;
        }
        Ok(())
    }

    /// Keeps the fence for the journals of another log directory. An empty ledger shows that none was lost here.
    pub(super) fn empty_ledgers(&self, disk: &dyn Disk) -> Result<()> {
        for run in &self.ledgers {
            let path = self.log_dir.join(run.ledger_name());
            disk.truncate(&disk.open(&path, OpenMode::Write)?, 0)?;
        }
        Ok(())
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Journal {
    pub(super) kind: JournalKind,
    /// Its file, or the directory of a staging journal.
    pub(super) path: PathBuf,
    pub(super) run: Option<RunId>,
}

impl Journal {
    pub(super) fn log_dir(&self) -> &Path {
        self.path.parent().expect("it is in a log directory")
    }

    pub(super) fn file(&self) -> PathBuf {
        match self.kind {
            JournalKind::Durable => self.path.clone(),
            JournalKind::Staging => self.path.join(staging::JOURNAL),
        }
    }

    pub(super) fn format(&self) -> Format {
        self.run.map_or(Format::Legacy, |_| Format::Labeled)
    }

    /// Adds the remedy to the error of an unreadable journal.
    pub(super) fn explain(&self, error: &Error) -> String {
        format!(
            "{error}; repair it, or move {} out of the log directory to give up its records. A running broker then needs a restart",
            self.path.display()
        )
    }

    pub(super) fn warning(&self, invalid_blocks: u64) -> Option<String> {
        (invalid_blocks > 0 && self.kind == JournalKind::Durable).then(|| {
            format!(
                "{} is torn or corrupt. A power failure tears only unacknowledged writes; otherwise check the disk, because \
                 records that no other replica has may be lost",
                self.path.display()
            )
        })
    }
}

pub(super) fn at(path: &Path) -> impl Fn(Error) -> Error {
    move |error| {
        let message = format!("cannot replay the journal: {}: {error}", path.display());
        Error::new(error.kind(), message)
    }
}
