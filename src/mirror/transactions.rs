//! What a failover does with transactions, and which of them it cannot vouch for. It does no I/O.
//!
//! A source writes a transaction's markers after all its records are committed. So a transaction that has a commit marker
//! in the copy is whole there if each other partition was complete at a later time. One without any commit marker is
//! aborted everywhere, and is invisible as a whole. Only the commits in between are in doubt.
//!
//! A marker names its transaction only where every transaction has its own producer epoch (KIP-890). Elsewhere an open
//! transaction cannot be matched to a commit in another partition, and is aborted.

use crate::cluster::Batch;
use millstream_client::internal::Part;
use millstream_formats::batch::{HEADER_BYTES, records};
use millstream_formats::internal::ColdSort;
use millstream_formats::wire::{ControlRecord, control_type};
use serde::Serialize;
use std::collections::BTreeMap;

/// How far the clocks of the two clusters may differ, and how long the source may take to write all markers of a
/// transaction, together.
pub const MARGIN_MS: i64 = 1000;

/// An offset of a partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Place {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
}

impl Place {
    pub(crate) fn new((topic, partition): &Part, offset: i64) -> Place {
        let (topic, partition) = (topic.clone(), *partition);
        Place {
            topic,
            partition,
            offset,
        }
    }

    fn is_in(&self, part: &Part) -> bool {
        (&self.topic, self.partition) == (&part.0, part.1)
    }
}

/// A commit marker in the copy.
#[derive(Clone, Debug)]
pub(crate) struct Commit {
    pub(crate) producer_id: i64,
    /// That of its transaction's records, as far as that is known.
    pub(crate) producer_epoch: i16,
    /// Whether the marker's own epoch is higher, so that this one belongs to no other transaction.
    pub(crate) is_unique: bool,
    /// Whether records of that producer and epoch, from before the marker, are still open in another partition.
    pub(crate) may_be_open: bool,
    pub(crate) place: Place,
    pub(crate) time_ms: i64,
}

/// A transaction that the copy has left open.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Ending {
    /// Its producer.
    pub producer_id: i64,
    /// The epoch of its records.
    pub producer_epoch: i16,
    /// Whether it is committed, because another partition has its commit marker. Otherwise it is aborted.
    pub is_commit: bool,
    /// Its first record in each partition where it is open.
    pub open_at: Vec<Place>,
}

/// A committed transaction of which records may be missing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Doubt {
    /// Its producer.
    pub producer_id: i64,
    /// The epoch of its records.
    pub producer_epoch: i16,
    /// The time of its first marker, on the source's clock.
    pub committed_ms: i64,
    /// Its commit markers in the copy.
    pub markers: Vec<Place>,
}

/// Whether a batch is a commit marker or an abort marker.
pub(crate) fn outcome_of(batch: &Batch) -> Option<bool> {
    let body = batch
        .bytes
        .get(HEADER_BYTES..)
        .filter(|_| batch.header.is_control())?;
    match ControlRecord::decode_key(records(body).next()?.ok()?.key?).ok()? {
        control_type::COMMIT => Some(true),
        control_type::ABORT => Some(false),
        _ => None,
    }
}

/// Decides the open transactions, each given as its producer's id and epoch and its first record in one partition.
pub(crate) fn endings(
    open: impl IntoIterator<Item = (i64, i16, Place)>,
    commits: &[Commit],
) -> Vec<Ending> {
    let mut transactions: BTreeMap<(i64, i16), Vec<Place>> = BTreeMap::new();
    for (id, epoch, place) in open {
        transactions.entry((id, epoch)).or_default().push(place);
    }
    let endings = transactions.into_iter().map(|(producer, open_at)| Ending {
        producer_id: producer.0,
        producer_epoch: producer.1,
        is_commit: commits
            .iter()
            .any(|it| it.is_unique && (it.producer_id, it.producer_epoch) == producer),
        open_at,
    });
    endings.collect()
}

/// The commits that came too late for some partition. `complete` has the time up to which each is complete.
pub(crate) fn doubts(mut commits: Vec<Commit>, complete: &BTreeMap<Part, i64>) -> Vec<Doubt> {
    let mut by_time = Vec::from_iter(
        complete
            .iter()
            .map(|(part, complete_ms)| (*complete_ms, part)),
    );
    by_time.cold_sort();
    commits.cold_sort_by_key(|it| (it.producer_id, it.producer_epoch, it.time_ms));
    let mut doubts = Vec::new();
    for mut rest in commits
        .chunk_by(|a, b| (a.producer_id, a.producer_epoch) == (b.producer_id, b.producer_epoch))
    {
        // Without an epoch of its own, the next transaction shows by a partition that is named again.
        while let Some(first) = rest.first() {
            let is_repeated = |at: &usize| {
                let place = &rest[*at].place;
                rest[..*at].iter().any(|it| {
                    (&it.place.topic, it.place.partition) == (&place.topic, place.partition)
                })
            };
            let (markers, later) =
                rest.split_at((1..rest.len()).find(is_repeated).unwrap_or(rest.len()));
            rest = later;
            let is_late = |time_ms: i64, has_marker: &dyn Fn(&Part) -> bool| {
                let slowest = by_time.iter().find(|(_, part)| !has_marker(part));
                slowest.is_some_and(|(complete_ms, _)| {
                    *complete_ms < time_ms.saturating_add(MARGIN_MS)
                })
            };
            let is_doubted = match markers.iter().any(|it| it.is_unique) {
                true => is_late(first.time_ms, &|part| {
                    markers.iter().any(|it| it.place.is_in(part))
                }),
                false => markers.iter().any(|marker| {
                    marker.may_be_open || is_late(marker.time_ms, &|part| marker.place.is_in(part))
                }),
            };
            doubts.extend(is_doubted.then(|| Doubt {
                producer_id: first.producer_id,
                producer_epoch: first.producer_epoch,
                committed_ms: first.time_ms,
                markers: markers.iter().map(|it| it.place.clone()).collect(),
            }));
        }
    }
    doubts.cold_sort_by_key(|doubt| doubt.committed_ms);
    doubts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(partition: i32) -> Place {
        Place::new(&("t".into(), partition), 9)
    }

    fn commit(producer_epoch: i16, is_unique: bool, partition: i32, time_ms: i64) -> Commit {
        let place = place(partition);
        Commit {
            producer_id: 7,
            producer_epoch,
            is_unique,
            may_be_open: false,
            place,
            time_ms,
        }
    }

    fn doubted(commits: &[Commit], complete_ms: [i64; 2]) -> Vec<(i64, usize)> {
        let complete = (0..)
            .zip(complete_ms)
            .map(|(index, ms)| (("t".to_owned(), index), ms));
        let doubts = doubts(commits.to_vec(), &complete.collect());
        doubts
            .iter()
            .map(|it| (it.committed_ms, it.markers.len()))
            .collect()
    }

    #[test]
    fn an_open_transaction_is_committed_only_by_a_marker_that_names_it() {
        let is_commit = |commit| endings([(7, 3, place(1))], &[commit])[0].is_commit;
        assert!(is_commit(commit(3, true, 0, 0)));
        assert!(
            !is_commit(commit(2, true, 0, 0)),
            "that is the transaction before"
        );
        assert!(
            !is_commit(commit(3, false, 0, 0)),
            "that may be the transaction before"
        );
    }

    #[test]
    fn a_commit_is_in_doubt_until_every_other_partition_has_been_complete_after_it() {
        let one = [commit(3, true, 0, 5000)];
        assert_eq!(doubted(&one, [0, 6000]), []);
        assert_eq!(doubted(&one, [9000, 5999]), [(5000, 1)]);
        assert_eq!(
            doubted(
                &[commit(3, true, 0, 5000), commit(3, true, 1, 5001)],
                [0, 0]
            ),
            []
        );
    }

    #[test]
    fn a_commit_is_in_doubt_while_earlier_records_of_its_epoch_are_open() {
        let early = commit(0, false, 0, 1000);
        assert_eq!(doubted(std::slice::from_ref(&early), [9000, 9000]), []);
        assert_eq!(
            doubted(
                &[Commit {
                    may_be_open: true,
                    ..early
                }],
                [9000, 9000]
            ),
            [(1000, 1)]
        );
    }

    #[test]
    fn markers_without_an_epoch_of_their_own_do_not_vouch_for_each_other() {
        let commits = [(0, 1000), (1, 1001), (1, 5000), (0, 5001), (0, 5100)]
            .map(|(at, ms)| commit(0, false, at, ms));
        assert_eq!(doubted(&commits, [5200, 5200]), [(5000, 2), (5100, 1)]);
    }
}
