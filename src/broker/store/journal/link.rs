//! Begins and ends a segment's stream in the durable journal.

use super::block::Label;
use super::ledger::Ledger;
use super::names::JournalKind;
use crate::io::File;
use crate::job::jobs;
use crate::mutation::bug::Bug;
use crate::random::Random;
use crate::store::{files, topic_id};
use crate::types::PartitionId;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Tells the streams of a store apart in memory, before the ledger gives them their labels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::store) struct StreamKey(u64);

impl StreamKey {
    pub(in crate::store) fn draw(random: &mut Random) -> StreamKey {
        StreamKey(random.draw())
    }
}

/// What ties a store on a shard to the journals of its log directory.
pub(in crate::store) struct Link {
    pub(in crate::store) ledger: Arc<Ledger>,
    pub(in crate::store) partition: PartitionId,
    /// The latest stream.
    stream: Option<(StreamKey, Label)>,
}

impl Link {
    pub(in crate::store) fn new(ledger: Arc<Ledger>, partition: PartitionId) -> Link {
        ledger.note_opened_log();
        Link {
            ledger,
            partition,
            stream: None,
        }
    }

    pub(in crate::store) fn of(link: &mut Option<Box<Link>>) -> &mut Link {
        link.as_mut()
            .expect("only a store on a shard uses a journal")
    }

    #[inline]
    pub(in crate::store) fn label(&self, id: StreamKey) -> Label {
        self.stream
            .filter(|it| it.0 == id)
            .expect("the stream has begun")
            .1
    }

    pub(in crate::store) fn begin_stream(
        &mut self,
        id: StreamKey,
        directory: &Path,
        with_names: bool,
    ) -> CreateMarker {
        if self.stream.is_none_or(|it| it.0 != id) {
            self.stream = Some((
                id,
                self.ledger
                    .assign(JournalKind::Durable, self.partition, directory),
            ));
        }
        CreateMarker {
            ledger: self.ledger.clone(),
            directory: directory.to_owned(),
            label: self.label(id),
            with_names,
        }
    }

    pub(in crate::store) fn sync_segment(
        &self,
        file: File,
        directory: &Path,
        end: Option<StreamKey>,
    ) -> SyncSegment {
        let end = end.map(|id| (self.ledger.clone(), directory.to_owned(), self.label(id)));
        SyncSegment { file, end }
    }
}

jobs! {
    /// Begins a stream, and makes it and the names of its partition's segments durable. `with_names` adds the partition's
    /// topic id and the name of its directory. DescribeHistory reports the job under this name.
    CreateMarker(disk, ledger: Arc<Ledger>, directory: PathBuf, label: Label, with_names: bool) in Disk -> Result<()> {
        let begun = ledger.begin(disk, &directory, label);
        if Bug::JournalMarkerNotSynced.is_planted() {
            return begun;
        }
        if with_names {
            topic_id::sync_content(disk, &directory)?;
        }
        disk.sync_directory(&directory)?;
        if with_names {
            files::sync_parent(disk, &directory)?;
        }
        match begun {
            // Another job has probably made room meanwhile.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                ledger.begin(disk, &directory, label)?;
                disk.sync_directory(&directory)?;
            }
            begun => begun?,
        }
        ledger.sync_beginnings(disk)
    }

    /// Syncs a segment, which then needs none of its journal entries, and ends that stream. The seal or truncation that
    /// follows makes the end durable.
    SyncSegment(disk, file: File, end: Option<(Arc<Ledger>, PathBuf, Label)>) in Disk -> Result<()> {
        if end.is_none() || !Bug::JournalMarkerRemovedEarly.is_planted() {
            files::write_again(disk, &file, 0..0)?;
        }
        end.map_or(Ok(()), |(ledger, directory, label)| ledger.end(disk, &directory, label))
    }
}
