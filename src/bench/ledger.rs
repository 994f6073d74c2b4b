//! Which records were acknowledged and which were consumed. A healthy run needs one range of sequence numbers per
//! producer and partition, however long it lasts.

use std::collections::BTreeMap;
use std::ops::Range;

/// A producer and a partition of its topic.
pub(crate) type Stream = (u32, usize);

/// A topic, and one of its groups or, with `None`, its producers.
pub(crate) type Owner = (usize, Option<usize>);

/// One range of one ledger.
pub(crate) type Entry = (Owner, Stream, Range<u64>);

/// The ledgers of a run.
#[derive(Default)]
pub(crate) struct Ledgers(BTreeMap<Owner, Ledger>);

impl Ledgers {
    pub(crate) fn of(&mut self, owner: Owner) -> &mut Ledger {
        self.0.entry(owner).or_default()
    }

    pub(crate) fn into_entries(self) -> impl Iterator<Item = Entry> {
        self.0.into_iter().flat_map(|(owner, mut ledger)| {
            ledger.close_range();
            let entries = ledger
                .streams
                .into_iter()
                .flat_map(move |(stream, ranges)| {
                    ranges.into_iter().map(move |range| (owner, stream, range))
                });
            // An empty range stands for the owner itself: a group that has consumed nothing lacks every record.
            entries.chain([(owner, (0, 0), 0..0)])
        })
    }

    /// The numbers of missing and of duplicate records, summed over the groups.
    pub(crate) fn audit(mut self) -> (u64, u64) {
        let duplicates = self.0.values_mut().map(Ledger::deduplicate).sum();
        let groups = self.0.iter().filter(|((_, group), _)| group.is_some());
        let missing = groups.filter_map(|((topic, _), consumed)| {
            Some(self.0.get(&(*topic, None))?.missing_from(consumed))
        });
        (missing.sum(), duplicates)
    }
}

/// A multiset of sequence numbers per stream.
#[derive(Default)]
pub(crate) struct Ledger {
    streams: BTreeMap<Stream, Vec<Range<u64>>>,
    /// The latest range, kept outside the map so that the records of a batch need no lookup.
    open: Option<(Stream, Range<u64>)>,
}

impl Ledger {
    pub(crate) fn add(&mut self, stream: Stream, range: Range<u64>) {
        match &mut self.open {
            Some((open_stream, open)) if *open_stream == stream && open.end == range.start => {
                open.end = range.end
            }
            _ => {
                self.close_range();
                self.open = Some((stream, range));
            }
        }
    }

    /// The end of the range that was last added to a stream.
    pub(crate) fn end_of(&self, stream: Stream) -> Option<u64> {
        match &self.open {
            Some((open_stream, open)) if *open_stream == stream => Some(open.end),
            _ => Some(self.streams.get(&stream)?.last()?.end),
        }
    }

    pub(crate) fn merge(&mut self, mut other: Ledger) {
        other.close_range();
        for (stream, ranges) in other.streams {
            self.streams.entry(stream).or_default().extend(ranges);
        }
    }

    /// Removes the duplicates and returns their number.
    fn deduplicate(&mut self) -> u64 {
        self.close_range();
        self.streams.values_mut().map(coalesce).sum()
    }

    /// How many of these records `consumed` lacks. Both must be deduplicated.
    fn missing_from(&self, consumed: &Ledger) -> u64 {
        let missing = self.streams.iter().map(|(stream, ranges)| {
            let total: u64 = ranges.iter().map(|range| range.end - range.start).sum();
            let both = ranges
                .iter()
                .chain(consumed.streams.get(stream).into_iter().flatten());
            total - coalesce(&mut both.cloned().collect())
        });
        missing.sum()
    }

    fn close_range(&mut self) {
        if let Some((stream, range)) = self.open.take() {
            let ranges = self.streams.entry(stream).or_default();
            match ranges.last_mut() {
                Some(last) if last.end == range.start => last.end = range.end,
                _ => ranges.push(range),
            }
        }
    }
}

/// Sorts and joins ranges. Returns the total length of their overlaps.
fn coalesce(ranges: &mut Vec<Range<u64>>) -> u64 {
    let mut overlap = 0;
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches {
            overlap += kept.end.min(next.end) - next.start;
            kept.end = kept.end.max(next.end);
        }
        touches
    });
    overlap
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;
    use std::collections::BTreeSet;

    #[test]
    fn entries_keep_duplicates_and_groups_without_records() {
        let (mut sent, mut received) = (Ledgers::default(), Ledgers::default());
        sent.of((0, None)).add((0, 0), 0..10);
        sent.of((0, Some(0))).add((0, 0), 0..6);
        sent.of((0, Some(0))).add((0, 0), 4..9);
        sent.of((0, Some(1)));
        for (owner, stream, range) in sent.into_entries() {
            received.of(owner).add(stream, range);
        }
        assert_eq!(received.audit(), (11, 2));
    }

    #[test]
    fn counts_match_a_set_of_single_records() {
        let mut random = Random::new(3);
        for _ in 0..200 {
            let [(acknowledged, sent), (consumed, received)] = [(); 2].map(|()| {
                let mut members = [Ledger::default(), Ledger::default()];
                let (mut set, mut duplicates) = (BTreeSet::new(), 0);
                for _ in 0..random.below(20) {
                    let (stream, start) = ((0, random.below(2) as usize), random.below(30));
                    let range = start..start + 1 + random.below(6);
                    duplicates += range
                        .clone()
                        .filter(|sequence| !set.insert((stream, *sequence)))
                        .count();
                    members[random.below(2) as usize].add(stream, range);
                }
                let [mut ledger, other] = members;
                ledger.merge(other);
                assert_eq!(ledger.deduplicate(), duplicates as u64);
                (ledger, set)
            });
            assert_eq!(
                acknowledged.missing_from(&consumed),
                sent.difference(&received).count() as u64
            );
        }
    }
}
