//! Finds the segments that a replica has lost, by what is left of them, so that `store::gaps` copies them again.
//!
//! No reader would notice these: a compacted log has gaps anyway, and a lost first segment looks like retention. The evidence
//! is the list of segments, an index without its segment, or leader epochs that begin before the log. An offset index
//! stays until its gap is filled. A segment that the list does not describe is compared with its own indexes.

use crate::batch::Header;
use crate::integrity::{Difference, SegmentList};
use crate::io::{Disk, OpenMode};
use crate::log::{
    self, Corruption, Epochs, FileKind, Flaw, Log, OFFSET_ENTRY_BYTES, OffsetEntry, OffsetIndex,
    Segment, Source, Stage, TIME_ENTRY_BYTES, TimeIndex, Walk,
};
use crate::sorted::SortedSet;
use crate::store::files::{self, FileSource};
use crate::store::{is_disk_full, segment_list};
use crate::types::Offset;
use millstream_formats::internal::ColdSort;
use std::io::{ErrorKind, Result};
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
    /// A sole replica believes only the list, or its indexes if it is tiered and has no list.
    is_replicated: bool,
    /// Another replica or the remote tier may have what is lost. Otherwise the loss is only logged. A tiered log needs its
    /// gaps even if nothing fills them, because no reader passes offsets that are in neither a local nor a remote segment.
    has_sources: bool,
    has_list_file: bool,
    /// `None` if the file is missing, unreadable or corrupt, or a swap of segments was interrupted.
    list: Option<SegmentList>,
    /// The base offsets of the segments that seem lost, in order.
    bases: Vec<Offset>,
    /// The offsets before the first segment of a log without sources, if they are lost.
    lost_start: Option<Range<Offset>>,
    /// A swap of segments was interrupted, so indexes may belong to other files.
    has_swap: bool,
}

/// What the batch headers of a segment say, from some position on.
pub(super) struct Extent {
    /// The position and the offset after the last whole batch.
    pub(super) position: u64,
    pub(super) end: Offset,
    pub(super) last: Option<Header>,
    /// No batch begins before its predecessor ends.
    pub(super) is_ordered: bool,
    /// Every offset has a record, as in a segment that was never compacted.
    is_dense: bool,
}

impl Extent {
    pub(super) fn of(file: &dyn Source, base: Offset, position: u64) -> Result<Extent> {
        let mut walk = Walk::headers(file, file.length());
        let mut extent = Extent {
            position,
            end: base,
            last: None,
            is_ordered: true,
            is_dense: true,
        };
        while let Some(header) = walk.header(extent.position)? {
            extent.is_ordered &= header.base_offset >= extent.end;
            extent.is_dense &= !header.is_legacy()
                && header.base_offset == extent.end
                && i64::from(header.record_count) == i64::from(header.last_offset_delta) + 1;
            extent.position += header.size() as u64;
            extent.end = header.next_offset();
            extent.last = Some(header);
        }
        Ok(extent)
    }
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
            has_sources: is_replicated || matches!(evidence, Evidence::Indexes),
            has_list_file: names.iter().any(|name| name == segment_list::FILE_NAME),
            list: None,
            bases: Vec::new(),
            lost_start: None,
            has_swap: false,
        };
        if lost.has_sources || lost.has_list_file {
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
                (_, Stage::Swap) => {
                    self.has_swap = true;
                    return Ok(());
                }
                (FileKind::Log, Stage::Deleted) => deleted.insert(base),
                (FileKind::Log, Stage::Live) => segments.insert(base),
                (FileKind::Index | FileKind::TimeIndex | FileKind::TxnIndex, Stage::Live) => {
                    indexes.insert(base)
                }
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
            // A sole tiered replica has no epochs to go by, and a mistake only costs it a download.
            let is_believed = self.has_sources && !self.is_replicated && !list.is_outdated;
            match is_believed {
                true => list.missing_before_despite_rolls(first),
                false => list.missing_before(first, last, has_witness),
            }
        });
        // Segments are deleted oldest first.
        let last_deleted = deleted.iter().copied().rfind(|base| *base < first);
        listed.retain(|base| Some(*base) > last_deleted);

        if !self.is_replicated && (list.is_some() || !self.has_sources) {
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
            Some(base) if self.has_sources => self.stand_in(base, first, names)?,
            Some(_) => {
                self.report(start..first);
                self.lost_start = Some(start..first);
            }
            None => {}
        }
        if !self.has_sources {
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
        if !self.is_replicated && !self.has_list_file && self.bases.is_empty() {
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
        let claimed: SortedSet<Offset> = claims.iter().map(|(base, _)| *base).collect();
        for pair in segments.windows(2) {
            let (segment, next) = (&pair[0], pair[1].base);
            let is_listed = self.list.as_ref().is_some_and(|it| it.describes(segment));
            if !is_listed && !self.has_swap && next > log.local_log_start() {
                // A segment that cannot be read is left to the scrubber.
                let difference = self.examine_unlisted(segment, next, may_be_compacted);
                claims.extend(difference.ok().flatten().map(|it| (segment.base, it)));
            }
        }
        // Of several claims after one segment, the one that begins earliest comes first.
        claims.cold_sort_by_key(|(segment, difference)| match difference {
            Difference::Missing(start) => (*segment, *start),
            _ => (*segment, Offset::UNKNOWN),
        });
        let mut gaps: Vec<Corruption> = Vec::new();
        let mut lost = Vec::from_iter(self.lost_start.clone());
        for (base, difference) in claims {
            let at = segments.partition_point(|segment| segment.base < base);
            if let [segment, next, ..] = &segments[at..]
                && next.base > log.local_log_start()
                && gaps.last().is_none_or(|gap| gap.segment != base)
                && let Some(gap) = self.gap_after(segment, next.base, difference)?
            {
                // Without any evidence, the topic may have been compacted once. The other replicas are asked anyway.
                if difference != Difference::Unlisted || claimed.contains(&base) {
                    self.report(gap.offsets.clone());
                    lost.push(gap.offsets.clone());
                }
                gaps.push(gap);
            }
        }
        for &base in &self.bases {
            let has_records = segments.iter().any(|it| it.base == base && it.size > 0);
            if !has_records && gaps.iter().all(|gap| !gap.offsets.contains(&base)) {
                files::unlink_if_there(self.disk, &self.path(base, FileKind::Index))?;
            }
        }
        if !self.has_sources {
            gaps.clear();
            if !lost.is_empty() {
                log.damage.get_or_insert_default().lost = lost;
            }
        }
        let list = SegmentList::new(log, &gaps);
        if self.list.as_ref() != Some(&list) && (self.has_list_file || !list.is_empty()) {
            // The first start after an upgrade writes a list for every log, and losing one of those does no harm.
            let is_synced = self.has_list_file || !gaps.is_empty();
            let list = segment_list::if_needed(list, log);
            segment_list::write(self.disk, self.directory, list, is_synced)?;
        }
        if !gaps.is_empty() {
            log.damage.get_or_insert_default().gaps = gaps;
        }
        Ok(())
    }

    fn open_segment(&self, base: Offset) -> Result<FileSource<'a>> {
        let path = self.path(base, FileKind::Log);
        FileSource::new(self.disk, self.disk.open(&path, OpenMode::Read)?)
    }

    /// The size that the list has for a segment.
    pub(super) fn listed_size(&self, base: Offset) -> Option<u64> {
        self.list.as_ref()?.size_of(base)
    }

    /// The batches of a segment from the last entry of its offset index on.
    pub(super) fn tail(&self, file: &dyn Source, base: Offset) -> Result<Extent> {
        let indexed = self.last_offset_entry(base)?.map(|it| it.position);
        let from = indexed.filter(|it| *it < file.length()).unwrap_or(0);
        Extent::of(file, base, from)
    }

    /// How a segment may end early that the list does not describe. Of most segments only the last batches are read.
    fn examine_unlisted(
        &self,
        segment: &Segment,
        next: Offset,
        may_be_compacted: bool,
    ) -> Result<Option<Difference>> {
        let file = self.open_segment(segment.base)?;
        let tail = self.tail(&file, segment.base)?;
        let is_whole = tail.position == segment.size;
        if is_whole && tail.end >= next {
            return Ok(None);
        }
        let has_evidence = !is_whole || self.is_indexed(segment.base, tail.end..next)?;
        if !has_evidence && may_be_compacted {
            return Ok(None);
        }
        let all = Extent::of(&file, segment.base, 0)?;
        Ok(match has_evidence {
            true => all.is_ordered.then_some(Difference::ShortOrCompacted),
            false => all.is_dense.then_some(Difference::Unlisted),
        })
    }

    /// The gap between a segment and the `next`, if the segment's batches confirm it.
    fn gap_after(
        &self,
        segment: &Segment,
        next: Offset,
        difference: Difference,
    ) -> Result<Option<Corruption>> {
        let file = self.open_segment(segment.base)?;
        let Extent { position, end, .. } = Extent::of(&file, segment.base, 0)?;
        // Bytes that intact batches follow are corrupt, not cut off. They are left to the scrubber.
        let is_torn =
            position < segment.size && !log::has_intact_batch(&file, segment.base, position)?;
        let is_whole = position == segment.size;
        let start = match difference {
            Difference::Missing(_) if segment.size == 0 => end,
            Difference::Missing(start) if start >= end => start,
            Difference::Short | Difference::Unlisted if is_torn || is_whole => end,
            Difference::ShortOrCompacted
                if is_torn || is_whole && self.is_indexed(segment.base, end..next)? =>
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

    /// Whether the last entry of a segment's offset index or time index has one of these offsets.
    pub(super) fn is_indexed(&self, base: Offset, offsets: Range<Offset>) -> Result<bool> {
        let by_offset = self.last_offset_entry(base)?.map(|entry| entry.offset);
        let times = self.last_entry(base, FileKind::TimeIndex, TIME_ENTRY_BYTES)?;
        let by_time = TimeIndex::new(base, &times).last().map(|it| it.offset);
        let mut indexed = by_offset.into_iter().chain(by_time);
        Ok(indexed.any(|offset| offsets.contains(&offset)))
    }

    fn last_offset_entry(&self, base: Offset) -> Result<Option<OffsetEntry>> {
        let entry = self.last_entry(base, FileKind::Index, OFFSET_ENTRY_BYTES)?;
        Ok(OffsetIndex::new(base, &entry).last())
    }

    /// Empty if the index is missing or has no entry.
    fn last_entry(&self, base: Offset, kind: FileKind, entry_bytes: usize) -> Result<Vec<u8>> {
        match self.disk.open(&self.path(base, kind), OpenMode::Read) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            file => log::last_entry(&FileSource::new(self.disk, file?)?, entry_bytes),
        }
    }

    fn report(&self, offsets: Range<Offset>) {
        let outcome = if self.is_replicated {
            "is copied from another replica if one has it"
        } else if self.has_sources {
            "is copied from tiered storage if it was uploaded"
        } else {
            "the partition has no other replica"
        };
        error!(
            directory = %self.directory.display(),
            "the segment with offsets {} to {} is lost, and {outcome}",
            offsets.start,
            offsets.end.0 - 1
        );
    }
}
