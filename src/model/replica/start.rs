//! Finds out whether another replica has undeleted records below this replica's log start offset.
//!
//! The queries are, in order: the source's log start offset, its first unexpired offset, its local log start offset, and the
//! first batch to copy. Records count as expired only if the last batch confirms what the source's time index says.

use crate::types::{Offset, Timestamp};
use std::ops::Range;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StartQuery {
    LogStart,
    /// The first record with at least that timestamp.
    Unexpired(Timestamp),
    /// The base offset of the batch at that offset. If all its records are older than that, the finding is `Expired`.
    UnexpiredBatch(Offset, Timestamp),
    LocalStart,
    /// The base offset of the first batch at or after that offset.
    Batch(Offset),
}

#[derive(Clone, Debug)]
pub struct StartInquiry {
    pub query: StartQuery,
    /// The offsets in doubt that the source may still have.
    pub offsets: Range<Offset>,
    /// Older records are past `retention.ms`.
    pub expired_before: Option<Timestamp>,
    /// The remote tier has all offsets from there to the log start offset.
    pub remote_start: Option<Offset>,
    /// Only records that the source has on its disk count.
    pub needs_local: bool,
}

/// What the source has of the offsets in doubt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StartFinding {
    Deleted,
    Expired,
    Lacks,
    Refuses,
    /// It serves them from that offset on, and the remote tier has them.
    Remote(Offset),
    /// They can be copied from `start` on, which lies in or after the batch at `first_batch`.
    Local {
        start: Offset,
        first_batch: Offset,
    },
}

impl StartInquiry {
    /// Takes the offset with which the source has answered the query, if it has found one. Returns nothing if there is a next
    /// query.
    pub fn on_answer(&mut self, answer: Option<Offset>) -> Option<StartFinding> {
        let Some(offset) = answer.filter(|offset| *offset < self.offsets.end) else {
            return Some(match self.query {
                StartQuery::LogStart => StartFinding::Deleted,
                StartQuery::Unexpired(time) => {
                    self.query = StartQuery::UnexpiredBatch(self.offsets.end.plus(-1), time);
                    return None;
                }
                // A source that is still copying the records finds none of them in its time index either.
                StartQuery::UnexpiredBatch(..) | StartQuery::LocalStart | StartQuery::Batch(_) => {
                    StartFinding::Lacks
                }
            });
        };
        // Expired records before an unexpired one are copied too: retention deletes whole segments.
        if !matches!(
            self.query,
            StartQuery::Unexpired(_) | StartQuery::UnexpiredBatch(..)
        ) {
            self.offsets.start = self.offsets.start.max(offset);
        }
        let start = self.offsets.start;
        self.query = match (self.query, self.expired_before, self.remote_start) {
            (StartQuery::LogStart, Some(time), _) => StartQuery::Unexpired(time),
            (
                StartQuery::LogStart | StartQuery::Unexpired(_) | StartQuery::UnexpiredBatch(..),
                _,
                Some(remote),
            ) if !self.needs_local => {
                return Some(StartFinding::Remote(start.max(remote)));
            }
            (
                StartQuery::LogStart | StartQuery::Unexpired(_) | StartQuery::UnexpiredBatch(..),
                ..,
            ) => StartQuery::LocalStart,
            (StartQuery::LocalStart, _, Some(remote)) => {
                return Some(StartFinding::Remote(start.max(remote)));
            }
            (StartQuery::LocalStart, _, None) => StartQuery::Batch(start),
            (StartQuery::Batch(_), ..) => {
                return Some(StartFinding::Local {
                    start,
                    first_batch: offset,
                });
            }
        };
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The finding about offsets 10 to 99 after these answers, in which -1 is none.
    fn finding(
        remote_start: Option<i64>,
        needs_local: bool,
        answers: &[i64],
    ) -> Option<StartFinding> {
        let mut inquiry = StartInquiry {
            query: StartQuery::LogStart,
            offsets: Offset(10)..Offset(100),
            expired_before: Some(Timestamp(1)),
            remote_start: remote_start.map(Offset),
            needs_local,
        };
        answers
            .iter()
            .find_map(|it| inquiry.on_answer((*it >= 0).then_some(Offset(*it))))
    }

    #[test]
    fn only_records_that_are_neither_deleted_nor_expired_are_copied() {
        let local = |start, first_batch| {
            Some(StartFinding::Local {
                start: Offset(start),
                first_batch: Offset(first_batch),
            })
        };
        assert_eq!(finding(None, false, &[100]), Some(StartFinding::Deleted));
        assert_eq!(
            finding(None, false, &[0, 0, 100]),
            Some(StartFinding::Lacks)
        );
        assert_eq!(
            finding(None, false, &[0, 0, 0, -1]),
            Some(StartFinding::Lacks)
        );
        assert_eq!(finding(None, false, &[0, -1, 95, 0, 8]), local(10, 8));
        assert_eq!(finding(None, false, &[0, 50, 0, 8]), local(10, 8));
        assert_eq!(finding(None, false, &[20, 20, 30, 35]), local(35, 35));
    }

    #[test]
    fn records_that_the_source_has_yet_to_copy_are_not_taken_for_expired() {
        for answers in [[0, 100, -1], [0, -1, 100]] {
            assert_eq!(finding(None, false, &answers), Some(StartFinding::Lacks));
        }
    }

    #[test]
    fn records_that_were_only_remote_when_tiering_ended_stay_deleted() {
        let remote = |start| Some(StartFinding::Remote(Offset(start)));
        assert_eq!(finding(Some(20), false, &[0, 0]), remote(20));
        assert_eq!(finding(Some(20), true, &[0, 0, 60]), remote(60));
        assert_eq!(
            finding(Some(20), true, &[0, 0, 100]),
            Some(StartFinding::Lacks)
        );
    }
}
