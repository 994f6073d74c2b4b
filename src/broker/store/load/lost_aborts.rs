//! The aborted transactions whose markers an only replica has lost with their segment.
//!
//! Their records may lie in earlier segments, and only the orphaned transaction index says that they are aborted. Its
//! entries move to the index of the segment before the gap, where recovery and the verifier keep them.

use crate::io::{Disk, OpenMode};
use crate::log::{self, ABORTED_ENTRY_BYTES, Aborted, FileKind, Stage, parse_aborted};
use crate::sorted::SortedSet;
use crate::store::files::{self, FileSource};
use crate::store::is_disk_full;
use crate::types::Offset;
use millstream_formats::internal::ColdSort;
use std::io::Result;
use std::path::Path;

/// Precedes the removal of orphaned files. Adds the indexes that it creates to `names`.
pub(super) fn adopt(disk: &dyn Disk, directory: &Path, names: &mut Vec<String>) -> Result<()> {
    let (mut segments, mut indexes) = (SortedSet::new(), SortedSet::new());
    for (base, kind, stage) in names.iter().filter_map(|name| log::parse_file_name(name)) {
        match (kind, stage) {
            // A swap deletes each segment before its indexes.
            (_, Stage::Swap) => return Ok(()),
            (FileKind::Log, Stage::Live) => segments.insert(base),
            (FileKind::TxnIndex, Stage::Live) => indexes.insert(base),
            _ => continue,
        };
    }
    let path = |base: Offset, kind: FileKind| directory.join(log::file_name(base, kind));
    let read = |base: Offset| -> Result<Vec<Aborted>> {
        let bytes = files::read_if_there(disk, &path(base, FileKind::TxnIndex))?;
        let bytes = bytes.unwrap_or_default();
        // A full disk may have cut the last entry short.
        let whole = &bytes[..bytes.len() - bytes.len() % ABORTED_ENTRY_BYTES];
        Ok(parse_aborted(base, whole).unwrap_or_default())
    };
    for &lost in indexes.iter().filter(|base| !segments.contains(base)) {
        let previous = segments.iter().rfind(|base| **base < lost);
        let next = segments.iter().find(|base| **base > lost);
        let (Some(&previous), Some(&next)) = (previous, next) else {
            continue;
        };
        let mut entries = read(previous)?;
        let own = entries.len();
        let has_records = |it: &Aborted| it.first < lost && it.marker < next;
        entries.extend(read(lost)?.into_iter().filter(has_records));
        if entries.len() == own {
            continue;
        }
        let file = disk.open(&path(previous, FileKind::Log), OpenMode::Read)?;
        if log::next_offset(previous, &FileSource::new(disk, file)?)? > lost {
            // Compaction has merged the two.
            continue;
        }
        // An interrupted start may have adopted them already.
        entries.cold_sort_by_key(|it| it.marker);
        entries.dedup_by_key(|it| it.marker);
        let index: Vec<u8> = entries.iter().flat_map(Aborted::encode).collect();
        let name = log::file_name(previous, FileKind::TxnIndex);
        let target = directory.join(&name);
        match files::write_beside(disk, &target, ".cleaned", &index) {
            // Only an open log can free space, so the entries go into blocks that exist.
            Err(error) if is_disk_full(&error) && own == 0 => {
                disk.rename(&path(lost, FileKind::TxnIndex), &target)?;
                disk.sync_directory(directory)?;
            }
            Err(error) if is_disk_full(&error) => files::write_in_place(disk, &target, &index)?,
            written => written?,
        }
        if !names.contains(&name) {
            names.push(name);
        }
    }
    Ok(())
}
