//! Finds the segments that a replica has lost, by what is left of them, so that `store::gaps` copies them again.
//!
//! No reader would notice these: a compacted log has gaps anyway, and a lost first segment looks like retention. The evidence
//! is the list of segments, an offset index without its segment, which stays until the gap is filled, or leader epochs that
//! begin before the log.

use crate::integrity::{Difference, SegmentList};
use crate::io::{Disk, OpenMode};
use crate::log::{
    self, Corruption, Epochs, FileKind, Flaw, Log, OffsetIndex, Segment, Source, Stage, TimeIndex,
    Walk,
};
use crate::sorted::SortedSet;
use crate::store::files::{self, FileSource};
use crate::store::{is_disk_full, segment_list};
use crate::types::Offset;
use std::io::Result;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// What tells a lost first segment from a deleted one.
#[derive(Clone, Copy)]
pub(super) enum Evidence<'a> {
    Epochs {
        checkpoint: Option<&'a str>,
        is_clean_start: bool,
    },
    /// The epochs of a tiered log begin before its first segment anyway.
    Indexes,
}

/// What a log's directory says about lost segments, from before the log is loaded until after.
pub(super) struct LostSegments<'a> {
    disk: &'a dyn Disk,
    directory: &'a Path,
    /// A sole replica has nowhere to copy from. It only logs what the list proves, and serves what it has.
    is_replicated: bool,
    has_list_file: bool,
    /// `None` if the file is missing, unreadable or corrupt, or a swap of segments was interrupted.
    list: Option<SegmentList>,
    /// The base offsets of the segments that seem lost, in order.
    bases: Vec<Offset>,
}

impl<'a> LostSegments<'a> {
    /// A lost first segment gets an empty file, which is added to `names`, so that the log starts where it did.
    pub(super) fn find(
        disk: &'a dyn Disk,
        directory: &'a Path,
        names: &mut Vec<String>,
        is_replicated: bool,
        log_start: Offset,
        evidence: Evidence<'_>,
    ) -> Result<LostSegments<'a>> {
        let mut lost = LostSegments {
            disk,
            directory,
            is_replicated,
            has_list_file: names.iter().any(|name| name == segment_list::FILE_NAME),
            list: None,
            bases: Vec::new(),
        };
        if is_replicated || lost.has_list_file {
            lost.search(names, log_start, evidence)?;
        }
        Ok(lost)
    }

    /// The segments whose offset indexes have to stay.
    pub(super) fn bases(&self) -> &[Offset] {
        &self.bases
    }

    fn path(&self, base: Offset, kind: FileKind) -> PathBuf {
        self.directory.join(log::file_name(base, kind))
    }

    fn search(
        &mut self,
        names: &mut Vec<String>,
        log_start: Offset,
        evidence: Evidence<'_>,
    ) -> Result<()> {
        let (mut segments, mut indexes, mut deleted) =
            (SortedSet::new(), SortedSet::new(), SortedSet::new());
        for (base, kind, stage) in names.iter().filter_map(|name| log::parse_file_name(name)) {
            match (kind, stage) {
                // A swap deletes each segment before its indexes.
                (_, Stage::Swap) => return Ok(()),
                (FileKind::Log, Stage::Deleted) => deleted.insert(base),
                (FileKind::Log, Stage::Live) => segments.insert(base),
                (FileKind::Index, Stage::Live) => indexes.insert(base),
                _ => continue,
            };
        }
        let (Some(&first), Some(&last)) = (segments.first(), segments.iter().next_back()) else {
            return Ok(());
        };
        if self.has_list_file {
            let file = files::read_whole(self.disk, &self.directory.join(segment_list::FILE_NAME));
            self.list = file.ok().and_then(|file| SegmentList::parse(&file));
        }
        let (epochs_start, is_clean_start) = match evidence {
            // The epoch checkpoint is not synced, so it may be older than a recent deletion.
            Evidence::Epochs {
                checkpoint,
                is_clean_start,
            } => {
                let epochs = checkpoint.and_then(Epochs::parse).unwrap_or_default();
                (epochs.entries().first().map(|it| it.start), is_clean_start)
            }
            Evidence::Indexes => (None, false),
        };
        // Every broker trims the epochs when it deletes records. Messages of the old formats have none.
        let has_witness = epochs_start.is_some_and(|start| start <= first);
        let list = self.list.as_ref();
        let mut listed = list.map_or_else(Vec::new, |list| {
            list.missing_before(first, last, has_witness)
        });
        // Segments are deleted oldest first.
        let last_deleted = deleted.iter().copied().rfind(|base| *base < first);
        listed.retain(|base| Some(*base) > last_deleted);

        if !self.is_replicated {
            indexes = SortedSet::new();
        }
        for base in &listed {
            indexes.insert(*base);
        }
        let is_lost =
            |base: &Offset| !segments.contains(base) && !deleted.contains(base) && *base < last;
        self.bases = indexes.iter().copied().filter(is_lost).collect();

        let start = match evidence {
            Evidence::Indexes => self.bases.first().copied(),
            Evidence::Epochs { .. } if has_witness => epochs_start.max(listed.first().copied()),
            Evidence::Epochs { .. } => listed.first().copied(),
        };
        let start = start.unwrap_or(first).max(log_start);
        let start = list.map_or(start, |list| start.max(list.start()));
        let indexed = self.bases.iter().copied().rfind(|base| *base <= start);
        let is_unexplained = self.is_replicated && is_clean_start && deleted.is_empty();
        let base = indexed.or(is_unexplained.then_some(start));
        match base.filter(|_| start < first) {
            Some(base) if self.is_replicated => self.stand_in(base, first, names)?,
            Some(_) => self.report(start..first),
            None => {}
        }
        if !self.is_replicated {
            self.bases.clear();
        }
        Ok(())
    }

    /// Creates an empty segment at `base`, before the `first` one on disk.
    fn stand_in(&mut self, base: Offset, first: Offset, names: &mut Vec<String>) -> Result<()> {
        let disk = self.disk;
        // The empty file claims its own index, so the evidence for the next start is one offset further on.
        let created = disk
            .open(&self.path(base.plus(1), FileKind::Index), OpenMode::Create)
            .and_then(|_| disk.open(&self.path(base, FileKind::Log), OpenMode::Create));
        let file = match created {
            Err(error) if is_disk_full(&error) => return Ok(()),
            file => file?,
        };
        // Retention goes by this time, and deletes no later segment before this one.
        let next = disk.open(&self.path(first, FileKind::Log), OpenMode::Read)?;
        disk.set_modified(&file, disk.info(&next)?.modified_ms)?;
        names.push(log::file_name(base, FileKind::Log));
        self.bases.retain(|other| *other > base);
        self.bases.insert(0, base);
        Ok(())
    }

    /// Notes the gaps of the loaded log, removes the indexes that turn out to stand for none, and brings the list up to
    /// date. This precedes the changes that loading has decided on, which rebuild indexes and remove segments.
    pub(super) fn note_gaps(self, log: &mut Log, was_compacted: bool) -> Result<()> {
        if !self.is_replicated && !self.has_list_file {
            return Ok(());
        }
        let segments: Vec<Segment> = log.segments().collect();
        let may_be_compacted = was_compacted || log.config().compact;
        let mut claims = self
            .list
            .as_ref()
            .map_or_else(Vec::new, |list| list.compare(&segments, may_be_compacted));
        for &base in &self.bases {
            let before = segments.iter().rfind(|segment| segment.base <= base);
            claims.extend(before.map(|before| (before.base, Difference::Missing(base))));
        }
        // Of several claims after one segment, the one that begins earliest comes first.
        claims.sort_by_key(|(segment, difference)| match difference {
            Difference::Missing(start) => (*segment, *start),
            Difference::Short | Difference::ShortOrCompacted => (*segment, Offset::UNKNOWN),
        });
        let mut gaps: Vec<Corruption> = Vec::new();
        for (base, difference) in claims {
            let at = segments.partition_point(|segment| segment.base < base);
            if let [segment, next, ..] = &segments[at..]
                && next.base > log.local_log_start()
                && gaps.last().is_none_or(|gap| gap.segment != base)
            {
                gaps.extend(self.gap_after(segment, next.base, difference)?);
            }
        }
        for &base in &self.bases {
            let has_records = segments.iter().any(|it| it.base == base && it.size > 0);
            if !has_records && gaps.iter().all(|gap| !gap.offsets.contains(&base)) {
                files::unlink_if_there(self.disk, &self.path(base, FileKind::Index))?;
            }
        }
        gaps.iter().for_each(|gap| self.report(gap.offsets.clone()));
        if !self.is_replicated {
            gaps.clear();
        }
        let list = SegmentList::new(log, &gaps);
        if self.list.as_ref() != Some(&list) && (self.has_list_file || !list.is_empty()) {
            // The first start after an upgrade writes a list for every log, and losing one of those does no harm.
            let is_synced = self.has_list_file || !gaps.is_empty();
            segment_list::write(self.disk, self.directory, &list, is_synced)?;
        }
        if !gaps.is_empty() {
            log.damage.get_or_insert_default().gaps = gaps;
        }
        Ok(())
    }

    /// The gap between a segment and the `next`, if the segment's batches confirm it.
    fn gap_after(
        &self,
        segment: &Segment,
        next: Offset,
        difference: Difference,
    ) -> Result<Option<Corruption>> {
        let file = self
            .disk
            .open(&self.path(segment.base, FileKind::Log), OpenMode::Read)?;
        let file = FileSource::new(self.disk, file)?;
        let mut walk = Walk::headers(&file, file.length());
        let (mut position, mut end) = (0, segment.base);
        while let Some(header) = walk.header(position)? {
            (position, end) = (position + header.size() as u64, header.next_offset());
        }
        // Bytes that intact batches follow are corrupt, not cut off. They are left to the scrubber.
        let is_torn =
            position < segment.size && !log::has_intact_batch(&file, segment.base, position)?;
        let is_whole = position == segment.size;
        let start = match difference {
            Difference::Missing(_) if segment.size == 0 => end,
            Difference::Missing(start) if start >= end => start,
            Difference::Short if is_torn || is_whole => end,
            Difference::ShortOrCompacted
                if is_torn || is_whole && self.is_indexed(segment.base, end)? =>
            {
                end
            }
            _ => return Ok(None),
        };
        let is_cut_off = is_torn && start == end;
        Ok((segment.base..next).contains(&start).then_some(Corruption {
            segment: segment.base,
            bytes: if is_cut_off { position } else { segment.size }..segment.size,
            offsets: start..next,
            flaw: Flaw::Missing,
        }))
    }

    /// Whether a segment's indexes know of a record at or after that offset.
    fn is_indexed(&self, base: Offset, offset: Offset) -> Result<bool> {
        let read = |kind| {
            files::read_if_there(self.disk, &self.path(base, kind)).map(Option::unwrap_or_default)
        };
        let (offsets, times) = (read(FileKind::Index)?, read(FileKind::TimeIndex)?);
        let by_offset = OffsetIndex::new(base, &offsets)
            .last()
            .map(|entry| entry.offset);
        let by_time = TimeIndex::new(base, &times)
            .last()
            .map(|entry| entry.offset);
        Ok(by_offset.max(by_time) >= Some(offset))
    }

    fn report(&self, offsets: Range<Offset>) {
        let outcome = if self.is_replicated {
            "is copied from another replica if one has it"
        } else {
            "the partition has no other replica"
        };
        tracing::error!(
            directory = %self.directory.display(),
            "the segment with offsets {} to {} is lost, and {outcome}",
            offsets.start,
            offsets.end.0 - 1
        );
    }
}
