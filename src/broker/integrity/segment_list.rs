//! The list of a log's closed segments, and what it proves about the segments that are found when the log is opened.
//!
//! The list is only a witness. Apache Kafka and earlier releases ignore it, and a crash may precede its write, so
//! segments may have been deleted, compacted or truncated since. A difference counts as a loss only if none of those
//! explains it, and all that follows from a loss is that the other replicas are asked.
//!
//! | Bytes | Field, big-endian |
//! |---|---|
//! | 4 | Version: 1, or 2 once another broker is known to have used the directory |
//! | 4 | Number of closed segments |
//! | 8 | Base offset of the active segment |
//! | 32 each | Base offset, size, modification time in ms, and first missing offset after the segment or -1 |
//! | 4 | CRC-32C of all the above. Later bytes are ignored, so that the file can be rewritten in place |

use super::Integrity;
use crate::batch::crc32c;
use crate::log::{Corruption, Log, Segment};
use crate::types::{Offset, Timestamp};

const VERSION: u32 = 1;
const OUTDATED_VERSION: u32 = 2;
const HEAD_BYTES: usize = 16;
const ENTRY_BYTES: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Entry {
    base: Offset,
    size: u64,
    /// Compaction gives a segment the time of the last one that it replaces.
    modified: Timestamp,
    /// The start of a known gap after it, of which nothing has been copied yet.
    gap_start: Option<Offset>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SegmentList {
    /// In order. Each ends where the next begins.
    closed: Vec<Entry>,
    active: Offset,
    /// A broker that ignores the list has had the log open since it was written.
    pub(crate) is_outdated: bool,
}

/// How a closed segment, or what follows it, differs from the list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Difference {
    /// The records from this offset up to the next segment are lost, unless the segment has them.
    Missing(Offset),
    /// The segment has lost its end.
    Short,
    /// The same, unless compaction has rewritten it, and with it its indexes.
    ShortOrCompacted,
    /// The list does not describe the segment, so only its own files can tell.
    Unlisted,
}

impl SegmentList {
    pub(crate) fn new<'a>(
        log: &Log,
        gaps: impl IntoIterator<Item = &'a Corruption>,
    ) -> SegmentList {
        let active = log.active_segment().base;
        let entry = |segment: Segment| Entry {
            base: segment.base,
            size: segment.size,
            modified: segment.modified,
            gap_start: None,
        };
        let mut closed: Vec<Entry> = log
            .segments()
            .filter(|it| it.base < active)
            .map(entry)
            .collect();
        for gap in gaps {
            if let Ok(at) = closed.binary_search_by_key(&gap.segment, |it| it.base) {
                closed[at].gap_start = Some(gap.offsets.start);
            }
        }
        SegmentList {
            closed,
            active,
            is_outdated: false,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.closed.is_empty()
    }

    /// No segment before this offset belongs to the log: the list is written before any is deleted.
    pub(crate) fn start(&self) -> Offset {
        self.closed.first().map_or(self.active, |first| first.base)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEAD_BYTES + self.closed.len() * ENTRY_BYTES + 4);
        let version = if self.is_outdated {
            OUTDATED_VERSION
        } else {
            VERSION
        };
        bytes.extend(version.to_be_bytes());
        bytes.extend((self.closed.len() as u32).to_be_bytes());
        bytes.extend(self.active.0.to_be_bytes());
        for entry in &self.closed {
            let gap_start = entry.gap_start.map_or(-1, |start| start.0);
            for field in [entry.base.0, entry.size as i64, entry.modified.0, gap_start] {
                bytes.extend(field.to_be_bytes());
            }
        }
        bytes.extend(crc32c(&bytes).to_be_bytes());
        bytes
    }

    /// `None` if the file is corrupt, or of another version.
    pub(crate) fn parse(file: &[u8]) -> Option<SegmentList> {
        let word = |at: usize| Some(u32::from_be_bytes(*file.get(at..)?.first_chunk()?));
        let long = |at: usize| Some(i64::from_be_bytes(*file.get(at..)?.first_chunk()?));
        let end = (word(4)? as usize)
            .checked_mul(ENTRY_BYTES)?
            .checked_add(HEAD_BYTES)?;
        let version = word(0)?;
        if ![VERSION, OUTDATED_VERSION].contains(&version) || word(end)? != crc32c(&file[..end]) {
            return None;
        }
        let entry = |at: usize| {
            Some(Entry {
                base: Offset(long(at)?),
                size: long(at + 8)?.try_into().ok()?,
                modified: Timestamp(long(at + 16)?),
                gap_start: Some(Offset(long(at + 24)?)).filter(|start| start.0 >= 0),
            })
        };
        let list = SegmentList {
            closed: (HEAD_BYTES..end)
                .step_by(ENTRY_BYTES)
                .map(entry)
                .collect::<Option<_>>()?,
            active: Offset(long(8)?),
            is_outdated: version == OUTDATED_VERSION,
        };
        let is_ordered = list.bases().is_sorted_by(|a, b| a < b);
        (is_ordered && list.start() >= Offset(0) && list.active <= Offset::MAX).then_some(list)
    }

    fn bases(&self) -> impl Iterator<Item = Offset> {
        self.closed.iter().map(|it| it.base).chain([self.active])
    }

    fn entry(&self, base: Offset) -> Option<(usize, Entry)> {
        let at = self.closed.binary_search_by_key(&base, |it| it.base).ok()?;
        Some((at, self.closed[at]))
    }

    /// Whether the list has that segment with its present size.
    pub(crate) fn describes(&self, segment: &Segment) -> bool {
        self.size_of(segment.base) == Some(segment.size)
    }

    pub(crate) fn size_of(&self, base: Offset) -> Option<u64> {
        self.entry(base).map(|(_, entry)| entry.size)
    }

    /// The listed segments before the `first` one on disk, unless the list is known to be stale.
    ///
    /// Retention under another broker looks the same. If the caller has no second witness of where the log starts,
    /// the list counts only if it is not outdated and the log has not rolled since, so that `last` is still its active segment.
    pub(crate) fn missing_before(
        &self,
        first: Offset,
        last: Offset,
        has_witness: bool,
    ) -> Vec<Offset> {
        let is_current = !self.is_outdated && last == self.active;
        let is_usable = self.bases().any(|base| base == first) && (has_witness || is_current);
        self.bases()
            .take_while(|base| is_usable && *base < first)
            .collect()
    }

    /// The same for a list that no other broker has outdated. A crash may have kept it from naming the newest segments, so
    /// `first` may lie beyond it.
    pub(crate) fn missing_before_despite_rolls(&self, first: Offset) -> Vec<Offset> {
        match first > self.active {
            true => self.bases().collect(),
            false => self.missing_before(first, self.active, true),
        }
    }

    /// Compares the segments of an opened log. Returns the closed ones that differ, in order.
    pub(crate) fn compare(
        &self,
        found: &[Segment],
        may_be_compacted: bool,
    ) -> Vec<(Offset, Difference)> {
        // A copy of the directory, as from a backup, may have given every file a new time.
        let listed = found
            .iter()
            .filter_map(|it| Some((it, self.entry(it.base)?.1)));
        let has_original_times = listed.clone().count() < 2
            || listed
                .clone()
                .any(|(segment, entry)| segment.modified == entry.modified);
        let differences = found.windows(2).filter_map(|pair| {
            let (segment, next) = (&pair[0], pair[1].base);
            let (at, entry) = self.entry(segment.base)?;
            // This segment, and the listed ones that are gone after it.
            let covered = &self.closed[at..self.closed.partition_point(|it| it.base < next)];
            let last = covered[covered.len() - 1];
            let is_active_gone = self.active < next;
            let difference = if segment.size < entry.size {
                // Another broker may have truncated the segment, refilled it and then compacted it.
                let was_written_to = has_original_times
                    && !self.is_outdated
                    && !is_active_gone
                    && covered.iter().all(|it| segment.modified > it.modified);
                if !may_be_compacted || was_written_to {
                    Difference::Short
                } else {
                    Difference::ShortOrCompacted
                }
            } else if let Some(start) = entry
                .gap_start
                .filter(|it| (segment.base..next).contains(it))
            {
                Difference::Missing(start)
            } else {
                let gone = covered
                    .get(1)
                    .map(|it| it.base)
                    .or(is_active_gone.then_some(self.active))?;
                let is_unmerged = (segment.size, segment.modified) == (entry.size, entry.modified)
                    && (is_active_gone || last.modified != entry.modified);
                (!may_be_compacted || is_unmerged).then_some(Difference::Missing(gone))?
            };
            Some((segment.base, difference))
        });
        differences.collect()
    }
}

impl Integrity<'_> {
    pub(crate) fn segment_list(self) -> SegmentList {
        SegmentList::new(self.log, self.untouched_gaps())
    }
}

#[cfg(test)]
mod tests {
    use super::Difference::*;
    use super::*;

    /// Segments 0, 10 and 20 have 100 bytes each, and were last written at 1, 2 and 3.
    fn list() -> SegmentList {
        let entry = |number: i64| Entry {
            base: Offset(10 * number),
            size: 100,
            modified: Timestamp(number + 1),
            gap_start: None,
        };
        SegmentList {
            closed: (0..3).map(entry).collect(),
            active: Offset(30),
            is_outdated: false,
        }
    }

    fn segment((base, size, modified): (i64, u64, i64)) -> Segment {
        Segment {
            base: Offset(base),
            size,
            first_timestamp: Timestamp::NONE,
            max_timestamp: Timestamp::NONE,
            max_timestamp_offset: Offset(base),
            modified: Timestamp(modified),
        }
    }

    fn compare_compacted(found: &[(i64, u64, i64)]) -> Vec<(i64, Difference)> {
        let found: Vec<Segment> = found.iter().copied().map(segment).collect();
        let differences = list().compare(&found, true).into_iter();
        differences
            .map(|(base, difference)| (base.0, difference))
            .collect()
    }

    #[test]
    fn a_flipped_bit_or_a_lost_end_voids_the_list_and_a_stale_end_does_not() {
        let mut list = list();
        list.closed[1].gap_start = Some(Offset(15));
        let file = list.encode();
        assert_eq!(
            SegmentList::parse(&[&file[..], b"longer"].concat()),
            Some(list)
        );
        for bit in 0..8 * file.len() {
            let mut flipped = file.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SegmentList::parse(&flipped), None, "bit {bit}");
            assert_eq!(SegmentList::parse(&file[..bit / 8]), None);
        }
    }

    #[test]
    fn a_lost_segment_is_told_from_one_that_compaction_has_merged_away() {
        let lost = [(0, 100, 1), (20, 100, 3), (30, 0, 4)];
        assert_eq!(compare_compacted(&lost), [(0, Missing(Offset(10)))]);
        let lost_after_a_roll = [(0, 100, 1), (10, 100, 2), (20, 100, 3), (40, 0, 5)];
        assert_eq!(
            compare_compacted(&lost_after_a_roll),
            [(20, Missing(Offset(30)))]
        );
        let merged = [(0, 100, 2), (20, 100, 3), (30, 0, 4)];
        assert!(compare_compacted(&merged).is_empty());
    }

    #[test]
    fn a_later_write_proves_a_short_segment_unless_all_times_are_new() {
        let with_times = |[a, b, c]: [i64; 3]| {
            compare_compacted(&[(0, 100, a), (10, 50, b), (20, 100, c), (30, 0, 9)])
        };
        assert_eq!(with_times([1, 9, 3]), [(10, Short)]);
        assert_eq!(with_times([1, 2, 3]), [(10, ShortOrCompacted)]);
        assert_eq!(with_times([9, 9, 9]), [(10, ShortOrCompacted)]);
    }

    #[test]
    fn without_a_second_witness_a_list_says_nothing_of_a_log_that_has_rolled_since() {
        let missing = |first, last, has_witness| {
            list().missing_before(Offset(first), Offset(last), has_witness)
        };
        assert_eq!(missing(20, 30, false), [Offset(0), Offset(10)]);
        assert_eq!(missing(10, 40, true), [Offset(0)]);
        assert!(missing(10, 40, false).is_empty());
        assert!(missing(40, 50, true).is_empty());
    }

    #[test]
    fn an_outdated_list_proves_neither_a_deletion_nor_a_rewrite() {
        let outdated = SegmentList {
            is_outdated: true,
            ..list()
        };
        let list = SegmentList::parse(&outdated.encode()).unwrap();
        assert!(
            list.missing_before(Offset(20), Offset(30), false)
                .is_empty()
        );
        let found = [(0, 100, 1), (10, 50, 9), (20, 100, 3), (30, 0, 9)].map(segment);
        assert_eq!(list.compare(&found, true), [(Offset(10), ShortOrCompacted)]);
    }
}
