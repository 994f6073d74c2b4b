//! Writes a broker's copy of the metadata log: one snapshot, and one segment that starts where the snapshot ends.
//!
//! A crash at any step leaves a directory that Apache Kafka opens. Kafka adds the indexes, the leader epochs and
//! `partition.metadata`. With that file, a release that keeps no copy would rename the directory as a stray partition.

use super::{Content, files};
use crate::io::{Disk, OpenMode};
use crate::job::{Job, Pool};
use crate::log::{self, FileKind};
use crate::types::Offset;
use bytes::Bytes;
use std::io::Result;
use std::path::{Path, PathBuf};

/// One write to the copy.
#[derive(Debug)]
pub struct MetadataWrite {
    pub(crate) directory: PathBuf,
    /// Replaces the directory's content first.
    pub(crate) reset: Option<MetadataReset>,
    /// The segment's base offset.
    pub(crate) segment: Offset,
    /// Where in the segment the batches go, in bytes.
    pub(crate) position: u64,
    pub(crate) batches: Bytes,
    pub(crate) sync: bool,
}

/// The files that a copy starts with, by name.
#[derive(Debug)]
pub(crate) struct MetadataReset {
    /// A copy that starts at offset 0 has none.
    pub(crate) snapshot: Option<(String, Box<dyn Content>)>,
    pub(crate) quorum_state: (&'static str, String),
}

impl Job for MetadataWrite {
    type Output = Result<()>;

    fn pool(&self) -> Pool {
        Pool::Control
    }

    fn run(self, disk: &dyn Disk) -> Result<()> {
        let is_new = self.reset.is_some();
        if let Some(reset) = self.reset {
            reset.run(disk, &self.directory)?;
        }
        let path = self
            .directory
            .join(log::file_name(self.segment, FileKind::Log));
        let mode = if is_new {
            OpenMode::Create
        } else {
            OpenMode::Write
        };
        let file = disk.open(&path, mode)?;
        files::write_all_at(disk, &file, self.position, &self.batches)?;
        if self.sync {
            disk.sync(&file)?;
        }
        if is_new {
            files::sync_names(disk, &self.directory)?;
        }
        Ok(())
    }
}

impl MetadataReset {
    fn run(self, disk: &dyn Disk, directory: &Path) -> Result<()> {
        files::make_directory(disk, directory)?;
        let (quorum_file, quorum_state) = self.quorum_state;
        let mut kept = vec![quorum_file.to_owned()];
        if let Some((name, content)) = self.snapshot {
            files::write_beside(disk, &directory.join(&name), ".part", &content.bytes())?;
            kept.push(name);
        }
        for entry in disk.list(directory)? {
            if !entry.is_directory && !kept.contains(&entry.name) {
                disk.unlink(&directory.join(entry.name))?;
            }
        }
        // The quorum state declares all segments committed, so those of a Kafka broker must be gone first.
        disk.sync_directory(directory)?;
        let path = directory.join(quorum_file);
        if files::read_if_there(disk, &path)?.as_deref() != Some(quorum_state.as_bytes()) {
            files::replace(disk, &path, quorum_state.as_bytes())?;
        }
        Ok(())
    }
}
