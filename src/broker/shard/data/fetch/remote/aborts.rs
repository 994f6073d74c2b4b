//! The aborted transactions of remote records, for `read_committed`.
//!
//! An abort is indexed in the segment of its marker, so the search goes on through later remote segments and then the local
//! log, until an entry's last stable offset has passed the records. A segment keeps what its search has found.
//!
//! The segment's own producer snapshot can show that no search is needed. Those of later segments prove nothing: one that
//! was rebuilt at its upload may know only the producers with records in its segment.

use super::cache::{Cache, Stall};
use crate::log::{Aborted, Log, last_stable_of_snapshot, parse_aborted};
use crate::mutation::bug::Bug;
use crate::tiers::{History, Located, RemoteSegments};
use crate::types::{LeaderEpoch, Offset};
use crate::wire::ErrorCode;
use millstream_remote::SegmentIndexes;
use std::ops::Range;

/// The segments that a search passes before it lets the shard do other work.
const STEPS_MAX: usize = 4096;

/// What a segment's indexes say of transactions.
#[derive(Debug)]
pub(super) struct Transactions {
    /// By their markers.
    aborted: Vec<Aborted>,
    /// The offset after the segment, and the last stable offset there.
    end: Offset,
    last_stable: Option<Offset>,
    search: Option<Search>,
}

/// The search in later segments for transactions that are open at a segment's end.
#[derive(Debug)]
struct Search {
    /// After an unclean election other segments may follow, and transactions may end otherwise.
    epoch: LeaderEpoch,
    bound: Offset,
    found: Vec<Aborted>,
    /// Where it goes on; `None` once it is complete.
    next: Option<Offset>,
}

impl Transactions {
    /// `None` if the transaction index is damaged.
    pub(super) fn parse(offsets: Range<Offset>, indexes: &SegmentIndexes) -> Option<Transactions> {
        let index = indexes.transaction.as_deref().unwrap_or_default();
        let mut aborted = parse_aborted(offsets.start, index)?;
        let is_plausible = |it: &Aborted| {
            it.first <= it.marker && it.marker < offsets.end && it.last_stable <= offsets.end
        };
        if !aborted.iter().all(is_plausible) {
            return None;
        }
        // A follower of Apache Kafka that appends a marker together with later batches may record where another producer's
        // next transaction begins. That passes over one of the aborting producer, so it must not end a search.
        for entry in &mut aborted {
            if entry.last_stable > entry.marker.plus(1) {
                entry.last_stable = Offset(0);
            }
        }
        Some(Transactions {
            aborted,
            end: offsets.end,
            last_stable: last_stable_of_snapshot(offsets.end, &indexes.producer_snapshot),
            search: None,
        })
    }

    pub(super) fn heap_size(&self) -> usize {
        size_of_val(&self.aborted[..])
    }

    /// Adds those with a marker in `markers` that begin below `bound`. Returns whether no later marker ends such a one.
    fn collect(&self, markers: Range<Offset>, bound: Offset, found: &mut Vec<Aborted>) -> bool {
        let skipped = self.aborted.partition_point(|it| it.marker < markers.start);
        let aborted = self.aborted[skipped..].iter();
        for aborted in aborted.take_while(|it| it.marker < markers.end) {
            found.extend((aborted.first < bound).then_some(aborted));
            if aborted.last_stable >= bound {
                return true;
            }
        }
        false
    }

    /// Whether all transactions with records of this segment below `bound` have ended by `end`.
    fn is_decided(&self, end: Offset, bound: Offset) -> bool {
        end == self.end && self.last_stable >= Some(bound)
    }
}

/// The transactions of which `offsets`, which are in `located` and below the last stable offset, may have aborted records.
/// Also the offset from which the local log may have further ones.
pub(super) fn aborted_in(
    cache: &mut Cache,
    (log, epoch): (&Log, LeaderEpoch),
    segments: &RemoteSegments,
    located: &Located<'_>,
    offsets: Range<Offset>,
) -> Result<(Vec<Aborted>, Option<Offset>), Stall> {
    let mut found = Vec::new();
    let own = &mut cache.index(located.segment)?.transactions;
    if own.collect(offsets.start..located.end, offsets.end, &mut found)
        || own.is_decided(located.end, offsets.end)
        || Bug::RemoteAbortMissed.is_planted()
    {
        return Ok((found, None));
    }
    let kept = own.search.take();
    let mut search = kept
        .filter(|it| (it.epoch, it.bound) == (epoch, located.end))
        .unwrap_or(Search {
            epoch,
            bound: located.end,
            found: Vec::new(),
            next: Some(located.end),
        });
    let searched = search.advance(cache, log, segments);
    found.extend(search.found.iter().filter(|it| it.first < offsets.end));
    let next = search.next;
    cache.index(located.segment)?.transactions.search = Some(search);
    searched?;
    Ok((found, next))
}

impl Search {
    /// Goes on until it is complete or has reached the local log.
    fn advance(
        &mut self,
        cache: &mut Cache,
        log: &Log,
        segments: &RemoteSegments,
    ) -> Result<(), Stall> {
        for _ in 0..STEPS_MAX {
            let Some(next) = self.next.filter(|next| *next < log.local_log_start()) else {
                return Ok(());
            };
            let located = segments.locate(History::of(log), next);
            let located = located.ok_or(Stall::Failed(ErrorCode::KAFKA_STORAGE_ERROR))?;
            let is_complete = !located.segment.txn_index_empty && {
                let transactions = &cache.index(located.segment)?.transactions;
                transactions.collect(next..located.end, self.bound, &mut self.found)
            };
            self.next = (!is_complete).then_some(located.end);
        }
        Err(Stall::Busy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_segments_snapshot_does_not_end_a_search() {
        let later = Transactions {
            aborted: Vec::new(),
            end: Offset(20),
            last_stable: Some(Offset(20)),
            search: None,
        };
        assert!(!later.collect(Offset(10)..Offset(20), Offset(10), &mut Vec::new()));
        assert!(later.is_decided(Offset(20), Offset(15)));
    }

    #[test]
    fn last_stable_offset_of_a_kafka_follower_is_accepted_and_hides_no_later_abort() {
        // The markers of those that have records before offset 4.
        let markers_found = |last_stable| {
            let entries = [(0, 1, last_stable), (2, 6, 4)].map(|(first, marker, last_stable)| {
                let entry = Aborted {
                    producer: crate::types::ProducerId(7),
                    first: Offset(first),
                    marker: Offset(marker),
                    last_stable: Offset(last_stable),
                };
                entry.encode()
            });
            let indexes = SegmentIndexes {
                transaction: Some(entries.concat()),
                ..SegmentIndexes::default()
            };
            let mut found = Vec::new();
            let transactions = Transactions::parse(Offset(0)..Offset(10), &indexes)?;
            assert!(transactions.collect(Offset(0)..Offset(10), Offset(4), &mut found));
            Some(Vec::from_iter(found.iter().map(|it| it.marker.0)))
        };
        assert_eq!(markers_found(2), Some(vec![1, 6]));
        assert_eq!(markers_found(4), Some(vec![1, 6]));
        assert_eq!(markers_found(11), None);
    }
}
