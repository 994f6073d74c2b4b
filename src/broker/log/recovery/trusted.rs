//! What a load takes from a segment's indexes instead of its batches.

use super::{LoadError, Loading, Read, SegmentFiles, failed, follows, last_entry};
use crate::log::aborted::{Aborted, parse_aborted};
use crate::log::index::{Indexes, OFFSET_ENTRY_BYTES, OffsetIndex, TIME_ENTRY_BYTES, TimeIndex};
use crate::log::names::FileKind;
use crate::log::producers::Producers;
use crate::log::scan::{Source, Walk, first_header, read_all};
use crate::log::segment::Segment;
use crate::log::time::largest_time;
use crate::types::{LeaderEpoch, Offset, Timestamp};

impl Loading<'_> {
    /// Which index of a segment is missing, or cannot belong to it. Only its end is looked at.
    pub(super) fn damaged_index(&self, at: usize) -> Result<Option<FileKind>, LoadError> {
        let files = &self.files.segments[at];
        let base = files.base;
        let next = self.files.segments.get(at + 1).map(|next| next.base);
        let within = |offset: Offset| offset >= base && next.is_none_or(|next| offset < next);
        let size = files.log.length();
        let has_none = files.index.is_none() && files.timeindex.is_none();
        if size == 0 && has_none && files.txnindex.is_none() {
            // A partition gets its indexes with its first batch.
            return Ok(None);
        }
        let (Some(index), Some(timeindex)) = (files.index, files.timeindex) else {
            return Ok(Some(match files.index {
                None => FileKind::Index,
                Some(_) => FileKind::TimeIndex,
            }));
        };
        let bytes = last_entry(index, OFFSET_ENTRY_BYTES);
        let bytes = bytes.map_err(failed(base, FileKind::Index))?;
        if let Some(last) = OffsetIndex::new(base, &bytes).last()
            && (!within(last.offset) || last.position == 0 || last.position >= size)
        {
            return Ok(Some(FileKind::Index));
        }
        let bytes = last_entry(timeindex, TIME_ENTRY_BYTES);
        let bytes = bytes.map_err(failed(base, FileKind::TimeIndex))?;
        let entries = timeindex.length() / TIME_ENTRY_BYTES as u64;
        if let Some(last) = TimeIndex::new(base, &bytes).last() {
            // Zeros behind the entries: the file was not trimmed.
            let padded = entries > 1 && last.timestamp.0 == 0;
            if !within(last.offset) || last.timestamp.0 < 0 || padded || size == 0 {
                return Ok(Some(FileKind::TimeIndex));
            }
        }
        if entries == 0 && size > 0 {
            // Made by headers that do not tell when their records were written.
            let first = first_header(files.log).map_err(failed(base, FileKind::Log))?;
            if first.is_some_and(|first| first.contradicts_its_times()) {
                return Ok(Some(FileKind::TimeIndex));
            }
        }
        if let Some(txnindex) = files.txnindex {
            let bytes = read_all(txnindex).map_err(failed(base, FileKind::TxnIndex))?;
            let aborted = parse_aborted(base, &bytes);
            if !aborted.is_some_and(|all| all.last().is_none_or(|last| within(last.marker))) {
                return Ok(Some(FileKind::TxnIndex));
            }
        }
        Ok(None)
    }

    /// What was aborted in a segment, as its file says.
    pub(super) fn trusted_aborted(&self, at: usize) -> Result<Vec<Aborted>, LoadError> {
        let files = &self.files.segments[at];
        let Some(txnindex) = files.txnindex else {
            return Ok(Vec::new());
        };
        let bytes = read_all(txnindex).map_err(failed(files.base, FileKind::TxnIndex))?;
        Ok(parse_aborted(files.base, &bytes).unwrap_or_default())
    }

    /// The max timestamp of the first batch. Only compaction needs it.
    fn first_timestamp(&self, files: &SegmentFiles<'_>) -> Result<Timestamp, LoadError> {
        if !self.config.compact {
            return Ok(Timestamp::NONE);
        }
        let first = first_header(files.log).map_err(failed(files.base, FileKind::Log))?;
        Ok(first.map_or(Timestamp::NONE, |first| first.max_timestamp))
    }

    /// A sealed segment as its files say.
    pub(super) fn trust(&self, at: usize) -> Result<Segment, LoadError> {
        let files = &self.files.segments[at];
        let mut segment = Segment {
            base: files.base,
            size: files.log.length(),
            first_timestamp: self.first_timestamp(files)?,
            max_timestamp: Timestamp::NONE,
            max_timestamp_offset: files.base,
            modified: files.modified,
        };
        if let Some(timeindex) = files.timeindex {
            let bytes = last_entry(timeindex, TIME_ENTRY_BYTES);
            let bytes = bytes.map_err(failed(files.base, FileKind::TimeIndex))?;
            if let Some(last) = TimeIndex::new(files.base, &bytes).last() {
                segment.max_timestamp = last.timestamp;
                segment.max_timestamp_offset = last.offset;
            }
        }
        Ok(segment)
    }

    /// The last segment as its files say, its end by walking from the last index entry on. `None` if
    /// that does not come out at the file's end.
    pub(super) fn trust_last(&self, at: usize) -> Result<Option<Read>, LoadError> {
        let files = &self.files.segments[at];
        let base = files.base;
        let mut segment = self.trust(at)?;
        let all = |source: Option<&dyn Source>, kind| {
            let read = source.map_or(Ok(Vec::new()), read_all);
            read.map_err(failed(base, kind))
        };
        let indexes = Indexes {
            offsets: all(files.index, FileKind::Index)?,
            times: all(files.timeindex, FileKind::TimeIndex)?,
        };
        let index = OffsetIndex::new(base, &indexes.offsets);
        if !index.fits(segment.size)
            || !indexes.offsets.len().is_multiple_of(OFFSET_ENTRY_BYTES)
            || !indexes.times.len().is_multiple_of(TIME_ENTRY_BYTES)
        {
            return Ok(None);
        }
        let mut walk = Walk::headers(files.log, segment.size);
        let first = walk.header(0).map_err(failed(base, FileKind::Log))?;
        let start = index.last().map_or(0, |last| last.position);
        let mut position = start;
        let mut expected = index.last().map(|last| last.offset);
        let (mut end, mut epoch, mut lone_batch) = (base, LeaderEpoch::UNKNOWN, None);
        while position < segment.size {
            let header = walk.header(position).map_err(failed(base, FileKind::Log))?;
            let Some(header) = header.filter(|header| {
                let indexed = expected
                    .take()
                    .is_none_or(|last| last == header.last_offset());
                let is_last = position + header.size() as u64 == segment.size;
                let has_predecessor = position > start || position == 0;
                let is_doubtful = is_last && has_predecessor && self.is_doubtful_end(header, end);
                indexed && follows(header, base, end) && !is_doubtful
            }) else {
                return Ok(None);
            };
            // Elections compare log end offsets, so one that the checkpoint does not confirm needs the CRC.
            if position + header.size() as u64 == segment.size
                && header.next_offset() != self.files.recovery_point
                && !walk
                    .crc_holds(position, &header)
                    .map_err(failed(base, FileKind::Log))?
            {
                return Ok(None);
            }
            let time = largest_time(files.log, position, &header);
            let time = time.map_err(failed(base, FileKind::Log))?;
            if time > segment.max_timestamp {
                segment.max_timestamp = time;
                segment.max_timestamp_offset = header.last_offset();
            }
            lone_batch = (header.leader_epoch != epoch).then_some(header);
            (end, epoch) = (header.next_offset(), header.leader_epoch);
            position += header.size() as u64;
        }
        Ok(Some(Read {
            segment,
            end,
            indexes,
            aborted: self.trusted_aborted(at)?,
            first_timestamp: first.map(|header| header.max_timestamp),
            lone_batch,
            fault: None,
        }))
    }

    /// Keeps the stored entries whose markers lay in the gap after a segment that has just been recovered. An only replica
    /// has no other record of those aborts.
    pub(super) fn keep_aborts_in_gap(
        &mut self,
        at: usize,
        read: &mut Read,
        producers: &mut Producers,
    ) -> Result<(), LoadError> {
        let gap = read.end..self.files.segments[at + 1].base;
        if self.files.is_replicated || gap.is_empty() {
            return Ok(());
        }
        for entry in self.trusted_aborted(at)? {
            if gap.contains(&entry.marker) {
                producers.forget_transaction(entry.first);
                read.aborted.push(entry);
            }
        }
        let rebuilt = self.rebuilt.last_mut().expect("the segment was recovered");
        rebuilt.txnindex = read.txnindex();
        Ok(())
    }
}
