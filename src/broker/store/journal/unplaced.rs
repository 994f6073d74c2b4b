//! The quarantine entries with journaled batches that fit no log.
//!
//! An entry never expires. It shrinks when its log turns out to have some of its batches or can take them, and goes when
//! none is left.

use super::by_offset::{Place, StoredLog};
use super::ledger::name_of;
use super::names::UNPLACED_SUFFIX;
use super::spool::intact_bytes;
use super::window::{SPAN_BYTES, Span};
use crate::batch::{self, Crc, Header};
use crate::io::{Disk, Entry, OpenMode};
use crate::log::{self, FileKind, Stage};
use crate::sorted::SortedMap;
use crate::store::files;
use crate::store::quarantine::{self, EntryName};
use crate::types::{Offset, PartitionId, TopicId};
use std::io::{Error, ErrorKind, Result};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Passes the same batches to its argument each time that it is called.
pub(super) type Batches<'a> =
    dyn FnMut(&mut dyn FnMut(&Header, &[u8]) -> Result<()>) -> Result<()> + 'a;

/// Describes the batches of an entry.
#[derive(Clone, Debug)]
pub(super) struct Kept {
    pub(super) offsets: Range<Offset>,
    bytes: u64,
    crc: u32,
}

impl Kept {
    /// `None` if there are no batches.
    pub(super) fn measure(batches: &mut Batches<'_>) -> Result<Option<Kept>> {
        let (mut offsets, mut bytes, mut crc) = (None::<Range<Offset>>, 0, Crc::new());
        batches(&mut |header, batch| {
            let offsets = offsets.get_or_insert(header.base_offset..header.base_offset);
            offsets.end = offsets.end.max(header.next_offset());
            bytes += batch.len() as u64;
            crc.update(batch);
            Ok(())
        })?;
        Ok(offsets.map(|offsets| Kept {
            offsets,
            bytes,
            crc: crc.value(),
        }))
    }

    /// The name follows from the content, so a repeated replay adds no second entry.
    pub(super) fn entry(&self, log_dir: &Path, partition: &str) -> PathBuf {
        let suffix = format!(".{:08x}{:08x}{UNPLACED_SUFFIX}", self.bytes, self.crc);
        log_dir.join(quarantine::with_suffix(partition, &suffix))
    }
}

/// Unplaced records of a partition, in an entry or still in a journal.
#[derive(Clone, Debug)]
pub(super) struct Unplaced {
    pub(super) path: PathBuf,
    pub(super) end: Offset,
}

/// Writes an entry, and returns its segment, which needs a [`sync`].
pub(super) fn write_entry(
    disk: &dyn Disk,
    entry: &Path,
    topic: Option<TopicId>,
    kept: &Kept,
    batches: &mut Batches<'_>,
) -> Result<PathBuf> {
    files::make_directory(disk, entry)?;
    if let Some(topic) = topic {
        let text = log::partition_metadata_text(topic);
        files::note(
            disk,
            &entry.join(files::PARTITION_METADATA),
            text.as_bytes(),
        )?;
    }
    let segment = entry.join(log::file_name(kept.offsets.start, FileKind::Log));
    let file = disk.open(&segment, OpenMode::Create)?;
    let (mut buffer, mut position) = (Vec::new(), 0);
    batches(&mut |_, batch| {
        buffer.extend_from_slice(batch);
        if buffer.len() >= SPAN_BYTES {
            files::write_all_at(disk, &file, position, &buffer)?;
            position += buffer.len() as u64;
            buffer.clear();
        }
        Ok(())
    })?;
    files::write_all_at(disk, &file, position, &buffer)?;
    warn!(
        "{} journaled bytes from offset {} fit no log, and are kept in {}; see `millstream log quarantine`",
        kept.bytes,
        kept.offsets.start,
        entry.display()
    );
    Ok(segment)
}

/// Syncs a segment that a replay has written, and perhaps the names on the way to it.
pub(super) fn sync(disk: &dyn Disk, segment: &Path, with_names: bool) -> Result<()> {
    disk.sync(&disk.open(segment, OpenMode::Write)?)?;
    match segment.parent() {
        Some(directory) if with_names => files::sync_names(disk, directory),
        _ => Ok(()),
    }
}

/// The partition of an entry. `None` if it has no topic id, as one with an earlier release's batches.
pub(super) fn partition_of(disk: &dyn Disk, entry: &Path) -> Option<PartitionId> {
    let index = EntryName::parse(&name_of(entry))?.partition;
    let topic = files::topic_of(disk, entry).ok()??;
    Some(PartitionId { topic, index })
}

/// Removes what is left of an entry whose removal was interrupted. Returns whether it was such a rest.
pub(super) fn remove_if_empty(disk: &dyn Disk, entry: &Path) -> bool {
    let is_own = |it: &Entry| it.name == files::PARTITION_METADATA;
    disk.list(entry).is_ok_and(|it| it.iter().all(is_own))
        && files::remove_directory_with_files(disk, entry).is_ok()
}

/// Reads an entry in spans. Fails unless it has one segment, of intact batches.
pub(super) fn read_entry(
    disk: &dyn Disk,
    entry: &Path,
    take: &mut dyn FnMut(Span<'_>) -> Result<()>,
) -> Result<()> {
    let mut names = disk.list(entry)?;
    names.retain(|it| {
        matches!(
            log::parse_file_name(&it.name),
            Some((_, FileKind::Log, Stage::Live))
        )
    });
    let damaged = || Error::new(ErrorKind::InvalidData, "it is damaged, or was changed");
    let [segment] = &names[..] else {
        return Err(damaged());
    };
    let file = disk.open(&entry.join(&segment.name), OpenMode::Read)?;
    let (length, mut position) = (disk.info(&file)?.length, 0);
    let mut buffer = vec![0; length.min(4 * SPAN_BYTES as u64) as usize];
    while position < length {
        let bytes = files::read_into(disk, &file, position, &mut buffer)?;
        let bytes = Some(&bytes[..intact_bytes(bytes)])
            .filter(|it| !it.is_empty())
            .ok_or_else(damaged)?;
        take(Span { position, bytes })?;
        position += bytes.len() as u64;
    }
    Ok(())
}

/// The offset after an entry's last intact batch.
pub(super) fn end_of(disk: &dyn Disk, entry: &Path) -> Offset {
    let mut end = Offset(0);
    // What follows damage is unknown.
    let _ = read_entry(disk, entry, &mut |span| {
        end = batch::scan(span.bytes)
            .map(|(_, it)| it.next_offset())
            .fold(end, Offset::max);
        Ok(())
    });
    end
}

/// What is left of an entry after [`adopt`].
pub(super) struct Adopted {
    pub(super) appended_bytes: u64,
    pub(super) rest: Option<Unplaced>,
}

/// Appends an entry's batches that continue the log, if it `may_append`, and takes all that the log has out of the entry.
pub(super) fn adopt(
    disk: &dyn Disk,
    entry: &Path,
    directory: &Path,
    mut may_append: bool,
) -> Result<Adopted> {
    let mut log = StoredLog::open(disk, directory)?;
    let mut stored_bytes = 0;
    let compared = read_entry(disk, entry, &mut |span| {
        log.compare(span, None, &mut may_append, &mut |place, _, batch| {
            stored_bytes += batch.len() * usize::from(place == Place::Stored);
            Ok(())
        })
    });
    if let Err(error) =
        compared.and_then(|()| log.relied_on.iter().try_for_each(|it| sync(disk, it, true)))
    {
        log.undo_appends()?;
        return Err(error);
    }
    if stored_bytes == 0 && quarantine::segment_bytes(disk, entry)? > 0 {
        let rest = Some(Unplaced {
            path: entry.to_owned(),
            end: end_of(disk, entry),
        });
        return Ok(Adopted {
            appended_bytes: 0,
            rest,
        });
    }
    let mut batches = |take: &mut dyn FnMut(&Header, &[u8]) -> Result<()>| {
        read_entry(disk, entry, &mut |span| {
            log.compare(span, None, &mut false, &mut |place, header, batch| {
                if place == Place::Stored {
                    Ok(())
                } else {
                    take(header, batch)
                }
            })
        })
    };
    let mut rest = None;
    if let Some(kept) = Kept::measure(&mut batches)? {
        let path = kept.entry(
            entry.parent().expect("it is in a log directory"),
            &name_of(directory),
        );
        let topic = files::topic_of(disk, entry)?;
        sync(
            disk,
            &write_entry(disk, &path, topic, &kept, &mut batches)?,
            true,
        )?;
        rest = Some(Unplaced {
            path,
            end: kept.offsets.end,
        });
    }
    if rest.as_ref().is_none_or(|it| it.path != entry) {
        files::remove_directory_with_files(disk, entry)?;
        files::sync_parent(disk, entry)?;
        info!(
            "{} has {stored_bytes} bytes that were kept in {}",
            directory.display(),
            entry.display()
        );
    }
    Ok(Adopted {
        appended_bytes: log.appended_bytes,
        rest,
    })
}

/// Adopts each entry, again after another has filled a gap. Returns what is left, and whether the log has grown.
pub(super) fn adopt_all(
    disk: &dyn Disk,
    entries: Vec<PathBuf>,
    directory: &Path,
) -> (Vec<Unplaced>, bool) {
    let mut left = Vec::from_iter(entries.into_iter().map(|path| Unplaced {
        path,
        end: Offset(0),
    }));
    let (mut has_grown, mut is_growing) = (false, true);
    while std::mem::take(&mut is_growing) {
        for Unplaced { path, .. } in std::mem::take(&mut left) {
            match adopt(disk, &path, directory, true) {
                Ok(adopted) => {
                    is_growing |= adopted.appended_bytes > 0;
                    left.extend(adopted.rest);
                }
                Err(error) => {
                    warn!(
                        "cannot compare {} with {}: {error}",
                        path.display(),
                        directory.display()
                    );
                    // A write may have succeeded before the error.
                    has_grown = true;
                    left.push(Unplaced {
                        end: end_of(disk, &path),
                        path,
                    });
                }
            }
        }
        has_grown |= is_growing;
    }
    (left, has_grown)
}

/// Finds the entries whose records their logs have got since, as a follower does from its leader.
#[derive(Default, Debug)]
pub(crate) struct Refetched {
    /// The entries that are settled, or else the last segment and its length when their log was found too short.
    compared: SortedMap<PathBuf, Option<(Offset, u64)>>,
}

impl Refetched {
    /// Takes what the logs have out of these entries. It only reads the logs, which may be in service.
    pub(crate) fn sweep(&mut self, disk: &dyn Disk, log_dirs: &[PathBuf], entries: &[PathBuf]) {
        self.compared.retain(|entry, _| entries.contains(entry));
        for entry in entries {
            // A log may be truncated or deleted meanwhile. The next sweep tries again.
            let _ = self.compare(disk, log_dirs, entry);
        }
    }

    fn compare(&mut self, disk: &dyn Disk, log_dirs: &[PathBuf], entry: &Path) -> Result<()> {
        let (name, before) = (name_of(entry), self.compared.get(entry).copied());
        let (Some(name), false) = (EntryName::parse(&name), before == Some(None)) else {
            return Ok(());
        };
        let topic = files::topic_of(disk, entry)?;
        let mut directories = log_dirs
            .iter()
            .map(|it| it.join(format!("{}-{}", name.topic, name.partition)));
        let is_own =
            |it: &PathBuf| topic.is_some() && files::topic_of(disk, it).is_ok_and(|it| it == topic);
        let Some(directory) = directories.find(is_own) else {
            return Ok(());
        };
        let base = super::by_position::last_segment(disk, &directory)?.unwrap_or_default();
        let file = disk.open(
            &directory.join(log::file_name(base, FileKind::Log)),
            OpenMode::Read,
        )?;
        let tail = Some((base, disk.info(&file)?.length));
        if before == Some(tail) {
            return Ok(());
        }
        self.compared.insert(entry.to_owned(), tail);
        if log::next_offset(base, &files::FileSource::new(disk, file)?)? >= end_of(disk, entry)
            && let Some(rest) = adopt(disk, entry, &directory, false)?.rest
        {
            self.compared.insert(rest.path, None);
        }
        Ok(())
    }
}
