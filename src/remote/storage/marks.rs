//! What a partition's leaders have noted in the store about the start of its log.
//!
//! A mark is an empty object, `PREFIX` `topic-TOPIC_ID/partition.marks/END-NUMBER.kind`. Its key says everything, so one
//! listing reads all marks of a partition, and a put that completes late overwrites nothing. Aiven's plugin never lists,
//! and so does not see them.

use super::RemoteStorage;
use crate::{Error, ErrorKind, Result};
use millstream_formats::types::{LeaderEpoch, Offset, PartitionId, Timestamp};

const FOLDER_SUFFIX: &str = ".marks/";
const DELETED: &str = "deleted";
const CONDEMNED: &str = "condemned";

/// Why the log does not have the records before `end`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeletionMark {
    /// A user has deleted them.
    Deleted {
        /// The offset of the DeleteRecords request.
        end: Offset,
        /// The leader epoch of the request. After an unclean election, later epochs may reuse the offsets.
        epoch: LeaderEpoch,
    },
    /// The log start offset has passed them for no known reason. Only releases up to 0.1.6 write this mark.
    Condemned {
        /// The log start offset.
        end: Offset,
        /// When a leader noticed it.
        at: Timestamp,
    },
}

impl DeletionMark {
    /// The offset before which a user has deleted the records of a history. `epochs` ascend, each with its first offset.
    pub fn deleted_end(
        marks: &[DeletionMark],
        epochs: impl Iterator<Item = (LeaderEpoch, Offset)> + Clone,
    ) -> Offset {
        let ends = marks.iter().filter_map(|mark| match *mark {
            DeletionMark::Deleted { end, epoch } => {
                let later = epochs.clone().find(|(other, _)| *other > epoch);
                Some(later.map_or(end, |(_, start)| start.min(end)))
            }
            DeletionMark::Condemned { .. } => None,
        });
        ends.max().unwrap_or(Offset(0))
    }

    fn name(self) -> String {
        match self {
            DeletionMark::Deleted { end, epoch } => format!("{:020}-{}.{DELETED}", end.0, epoch.0),
            DeletionMark::Condemned { end, at } => format!("{:020}-{}.{CONDEMNED}", end.0, at.0),
        }
    }

    fn parse(name: &str) -> Option<DeletionMark> {
        let (numbers, kind) = name.rsplit_once('.')?;
        let (end, number) = numbers.split_once('-')?;
        let end = Offset(end.parse().ok()?);
        let mark = match kind {
            DELETED => DeletionMark::Deleted {
                end,
                epoch: LeaderEpoch(number.parse().ok()?),
            },
            CONDEMNED => DeletionMark::Condemned {
                end,
                at: Timestamp(number.parse().ok()?),
            },
            _ => return None,
        };
        (end <= Offset::MAX && mark.name() == name).then_some(mark)
    }
}

/// Whether a key is that of any partition's mark.
pub(super) fn is_mark(key: &str) -> bool {
    let name = key.rsplit_once(FOLDER_SUFFIX);
    name.is_some_and(|(_, name)| DeletionMark::parse(name).is_some())
}

impl RemoteStorage {
    /// Adds a mark to a partition. It can be repeated.
    pub fn put_mark(&self, topic: &str, partition: PartitionId, mark: DeletionMark) -> Result<()> {
        let key = self.marks_folder(topic, partition) + &mark.name();
        self.store.put(&key, 0, &mut std::io::empty())
    }

    /// Removes a mark if it exists.
    pub fn delete_mark(
        &self,
        topic: &str,
        partition: PartitionId,
        mark: DeletionMark,
    ) -> Result<()> {
        let key = self.marks_folder(topic, partition) + &mark.name();
        self.store.delete(&key)
    }

    /// The marks of a partition, by their ends.
    pub fn list_marks(&self, topic: &str, partition: PartitionId) -> Result<Vec<DeletionMark>> {
        let folder = self.marks_folder(topic, partition);
        let (mut marks, mut token) = (Vec::new(), None);
        loop {
            let page = self.store.list(&folder, token.as_deref())?;
            let keys = page.objects.iter().map(|object| &object.key);
            marks.extend(keys.filter_map(|key| DeletionMark::parse(key.strip_prefix(&folder)?)));
            if page.next.is_none() {
                return Ok(marks);
            }
            if page.next == token {
                let message = format!("cannot list the marks of {topic}: the store repeats a page");
                return Err(Error::new(ErrorKind::Retriable, message));
            }
            token = page.next;
        }
    }

    fn marks_folder(&self, topic: &str, PartitionId { topic: id, index }: PartitionId) -> String {
        format!("{}{topic}-{id}/{index}{FOLDER_SUFFIX}", self.prefix)
    }
}
