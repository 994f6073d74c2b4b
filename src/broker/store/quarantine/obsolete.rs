//! Finds the entries whose records were deleted after they had entered, and gives them the names of deleted logs.
//!
//! A topic's deletion takes all its entries along, except those that an operator has named. A deletion of records takes the
//! entries that lie wholly below it. The offsets in a `damaged` entry are unknown, and an `outdated` one goes with its copy.

use super::{EntryName, Reason, deleted_log_name, prepare_deletion};
use crate::io::{Disk, OpenMode};
use crate::log::{self, FileKind, Stage};
use crate::sorted::SortedMap;
use crate::store::files::{self, FileSource};
use crate::store::journal::is_unplaced_entry;
use crate::types::{Offset, PartitionId, Timestamp, TopicId};
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

/// What has been deleted.
pub(crate) struct Deletions<'a> {
    pub(crate) is_topic_deleted: &'a dyn Fn(TopicId) -> bool,
    /// The offsets below which partitions' records were deleted since the last sweep.
    pub(crate) ends: &'a SortedMap<PartitionId, Offset>,
    pub(crate) now: Timestamp,
}

#[derive(Default, Debug)]
pub(crate) struct Obsolete {
    /// The topic of each entry, once it is known.
    topics: SortedMap<PathBuf, TopicId>,
    renames: u64,
}

impl Obsolete {
    /// Returns whether any of these entries has got a new name. The next sweep tries again after a failure.
    pub(crate) fn sweep<'a>(
        &mut self,
        disk: &dyn Disk,
        entries: impl Iterator<Item = &'a PathBuf>,
        deletions: &Deletions<'_>,
    ) -> bool {
        let (known, mut has_renamed) = (std::mem::take(&mut self.topics), false);
        for entry in entries {
            let Some(name) = name_by_a_broker(entry) else {
                continue;
            };
            let topic = known.get(entry).copied();
            let Some(topic) = topic.or_else(|| topic_of(disk, entry, name)) else {
                continue;
            };
            self.topics.insert(entry.clone(), topic);
            let id = PartitionId::new(topic, name.partition.0);
            let has_offsets = matches!(
                name.admitted,
                Some((_, Reason::Truncated | Reason::Duplicate))
            );
            let deleted_end = deletions.ends.get(&id).filter(|_| has_offsets);
            let is_passed = |deleted: &Offset| end_of(disk, entry).is_ok_and(|end| end <= *deleted);
            if !(deletions.is_topic_deleted)(topic) && !deleted_end.is_some_and(is_passed) {
                continue;
            }
            self.renames += 1;
            let renamed = deleted_log_name((name.topic, id), deletions.now, 0, !self.renames);
            let result = prepare_deletion(disk, entry)
                .and_then(|()| files::set_aside(disk, entry, &entry.with_file_name(renamed)));
            if result.is_ok() {
                info!(
                    "deleting {} from quarantine: its records were deleted",
                    entry.display()
                );
                has_renamed = true;
            }
        }
        has_renamed
    }
}

/// Apache Kafka marks a stray with 32 hex digits.
fn name_by_a_broker(entry: &Path) -> Option<EntryName<'_>> {
    let text = entry.file_name()?.to_str()?;
    let (_, mark) = text.strip_suffix("-stray")?.rsplit_once('.')?;
    let is_kafkas = mark.len() == 32 && mark.bytes().all(|byte| byte.is_ascii_hexdigit());
    EntryName::parse(text)
        .filter(|it| it.admitted.is_some() || is_kafkas || is_unplaced_entry(text))
}

/// An entry with corrupt bytes has no topic id of its own. They come from the log beside it.
fn topic_of(disk: &dyn Disk, entry: &Path, name: EntryName<'_>) -> Option<TopicId> {
    files::topic_of(disk, entry).ok()?.or_else(|| {
        name.admitted.filter(|it| it.1 == Reason::Damaged)?;
        let log = entry.with_file_name(format!("{}-{}", name.topic, name.partition));
        files::topic_of(disk, &log).ok()?
    })
}

/// The offset after an entry's last batch.
fn end_of(disk: &dyn Disk, entry: &Path) -> Result<Offset> {
    let names = disk.list(entry)?;
    let bases = (names.iter()).filter_map(|it| match log::parse_file_name(&it.name)? {
        (base, FileKind::Log, Stage::Live) => Some(base),
        _ => None,
    });
    let base = bases.max().ok_or(ErrorKind::NotFound)?;
    let file = disk.open(
        &entry.join(log::file_name(base, FileKind::Log)),
        OpenMode::Read,
    )?;
    log::next_offset(base, &FileSource::new(disk, file)?)
}
