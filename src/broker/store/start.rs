//! The files of a log's agreed start (`log/agreed_start.rs` has the rules), and of a start that is moved back.

use super::files::{self, LEADER_EPOCHS};
use super::full_disk::replace_checkpoint;
use super::{Background, Store};
use crate::io::{Disk, OpenMode};
use crate::job::{Operations, jobs};
use crate::log::{self, AgreedStart, Epochs, FileKind, Log, Stage};
use crate::types::Offset;
use std::io;
use std::path::{Path, PathBuf};

pub(super) const AGREED_START: &str = "millstream-log-start";

jobs! {
    /// Replaces the file. If that fails it is removed, since an outdated one could bring deleted records back; the error comes
    /// with whether that has worked.
    WriteAgreedStart(disk, directory: PathBuf, content: Vec<u8>) in Bulk -> Result<(), (io::Error, bool)> {
        let path = directory.join(AGREED_START);
        replace_checkpoint(disk, &path, &content).map_err(|error| {
            let removed = files::unlink_if_there(disk, &path).and_then(|()| disk.sync_directory(&directory));
            (error, removed.is_ok())
        })
    }
}

/// What a directory says of its log's start, before opening the log trims the leader epochs.
pub(super) struct StoredStart {
    file: Vec<u8>,
    checkpoint: Option<Epochs>,
}

impl StoredStart {
    /// A file that cannot be read counts as missing.
    pub(super) fn read(disk: &dyn Disk, directory: &Path, names: &[String]) -> Option<StoredStart> {
        names.iter().find(|name| *name == AGREED_START)?;
        let read = |name| {
            files::read_if_there(disk, &directory.join(name))
                .ok()
                .flatten()
        };
        Some(StoredStart {
            file: read(AGREED_START)?,
            checkpoint: read(LEADER_EPOCHS)
                .and_then(|text| Epochs::parse(str::from_utf8(&text).ok()?)),
        })
    }

    pub(super) fn apply(self, directory: &Path, log: &mut Log) {
        log.agreed_start = AgreedStart::load(&self.file, self.checkpoint, log).map(Box::new);
        if log.agreed_start.is_none() {
            warn!(directory = %directory.display(), "{AGREED_START} is damaged and is written again");
        }
    }
}

/// Moves the start of a closed log back, to records that another replica or the remote tier has.
#[derive(Clone, Debug)]
pub(crate) struct Extension {
    pub(crate) log_start: Offset,
    /// The base offset of the first batch to copy; `None` if the records are in the remote tier.
    pub(crate) first_batch: Option<Offset>,
    pub(crate) epochs: Epochs,
    pub(crate) is_tiered: bool,
}

impl Extension {
    /// Leaves the directory as if its first segments were lost, so that they are copied like those (`store::gaps`).
    pub(super) fn prepare(&self, disk: &dyn Disk, directory: &Path) -> io::Result<()> {
        replace_checkpoint(
            disk,
            &directory.join(LEADER_EPOCHS),
            self.epochs.text().as_bytes(),
        )?;
        let names = disk.list(directory)?;
        let first = names
            .iter()
            .filter_map(|entry| match log::parse_file_name(&entry.name) {
                Some((base, FileKind::Log, Stage::Live)) => Some(base),
                _ => None,
            });
        let Some((base, first)) = self
            .first_batch
            .zip(first.min())
            .filter(|(base, first)| base < first)
        else {
            return Ok(());
        };
        let path = |base, kind| directory.join(log::file_name(base, kind));
        let modified_ms = disk
            .info(&disk.open(&path(first, FileKind::Log), OpenMode::Read)?)?
            .modified_ms;
        // An offset index without its segment marks a gap.
        if base.plus(1) < first {
            disk.open(&path(base.plus(1), FileKind::Index), OpenMode::Create)?;
            disk.sync_directory(directory)?;
        }
        // Retention goes by this time, and deletes no later segment before this one.
        disk.set_modified(
            &disk.open(&path(base, FileKind::Log), OpenMode::Create)?,
            modified_ms,
        )?;
        disk.sync_directory(directory)
    }
}

impl Store {
    #[inline]
    pub(crate) fn agreed_start(&self) -> &AgreedStart {
        &self.agreed_start
    }

    /// Changes the agreed start, and has its file follow.
    pub(crate) fn update_agreed_start<T>(
        &mut self,
        out: &mut Operations,
        change: impl FnOnce(&mut AgreedStart) -> T,
    ) -> T {
        let result = change(&mut self.agreed_start);
        self.write_agreed_start(out);
        result
    }

    /// Writes the file if it is outdated. A write that is under way is followed by another.
    pub(super) fn write_agreed_start(&mut self, out: &mut Operations) {
        if !self.is_shut()
            && !self.is_writing_agreed_start()
            && let Some(content) = self.agreed_start.begin_write(&self.log)
        {
            let job = WriteAgreedStart {
                directory: self.directory.clone(),
                content,
            };
            self.in_flight.submit(
                Background::AgreedStart(self.agreed_start.offset()),
                job,
                out,
            );
        }
    }

    pub(crate) fn is_writing_agreed_start(&self) -> bool {
        self.in_flight
            .has(|it| matches!(it, Background::AgreedStart(_)))
    }

    /// A write that has failed is repeated by the next check of retention.
    pub(super) fn agreed_start_written(
        &mut self,
        offset: Offset,
        result: Result<(), (io::Error, bool)>,
        out: &mut Operations,
    ) {
        match result {
            Ok(()) => {
                self.agreed_start.write_succeeded(offset);
                self.write_agreed_start(out);
            }
            Err((error, is_removed)) => {
                self.agreed_start.write_failed(is_removed);
                self.put_off("writing the log start offset", &error);
            }
        }
    }
}
