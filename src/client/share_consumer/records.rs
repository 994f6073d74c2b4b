//! The acquired records of one partition in a ShareFetch response, and their acknowledgements.

use super::{Delivery, ShareListener, Verdict};
use millstream_formats::batch::{Rest, contents, records, scan};
use millstream_formats::internal::{ShareAcknowledgementBatch, ShareAcquiredRecords};

/// The numbers are those of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    /// The offset has no record for consumers.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
}

impl Outcome {
    fn finishes_record(self) -> bool {
        matches!(self, Outcome::Accept | Outcome::Reject)
    }
}

/// Ascending ranges of offsets, each with its last offset.
#[derive(Default)]
pub(super) struct Acknowledgements(Vec<(i64, i64, Outcome)>);

impl Acknowledgements {
    fn push(&mut self, first: i64, last: i64, outcome: Outcome) {
        match self.0.last_mut() {
            Some((_, end, same)) if *same == outcome && end.checked_add(1) == Some(first) => {
                *end = last;
            }
            _ => self.0.push((first, last, outcome)),
        }
    }

    /// Includes the rejected records.
    pub(super) fn accepted(&self) -> u64 {
        let accepted = self.0.iter().filter(|range| range.2.finishes_record());
        accepted
            .map(|(first, last, _)| last.abs_diff(*first) + 1)
            .sum()
    }

    /// Releases what was accepted or rejected.
    pub(super) fn release(&mut self) {
        for range in self.0.iter_mut().filter(|range| range.2.finishes_record()) {
            range.2 = Outcome::Release;
        }
    }

    pub(super) fn into_batches(self) -> Vec<ShareAcknowledgementBatch> {
        let batch =
            |(first_offset, last_offset, outcome): (i64, i64, Outcome)| ShareAcknowledgementBatch {
                first_offset,
                last_offset,
                acknowledge_types: vec![outcome as i8],
            };
        self.0.into_iter().map(batch).collect()
    }
}

/// The acquired offsets that have no outcome yet.
struct Cursor<'a> {
    ranges: &'a [ShareAcquiredRecords],
    next: i64,
    acknowledgements: &'a mut Acknowledgements,
}

impl Cursor<'_> {
    /// Gives the outcome to all of them below `end`.
    fn settle_below(&mut self, end: i64, outcome: Outcome) {
        while let Some((range, rest)) = self.ranges.split_first() {
            let first = range.first_offset.max(self.next);
            let last = range.last_offset.min(end.saturating_sub(1));
            if first <= last {
                self.acknowledgements.push(first, last, outcome);
                self.next = last + 1;
            }
            if range.last_offset >= end {
                return;
            }
            self.ranges = rest;
        }
    }

    fn starts_at(&self, offset: i64) -> bool {
        (self.ranges.first()).is_some_and(|range| range.first_offset.max(self.next) == offset)
    }
}

/// Delivers the acquired records of whole batches. Acquired offsets up to the end of the last batch that have no record
/// are gaps. Later ones are released, because acknowledging a gap would discard a record that nobody has seen.
pub(super) fn deliver(
    (topic, partition): (&str, i32),
    bytes: &[u8],
    acquired: &[ShareAcquiredRecords],
    acknowledgements: &mut Acknowledgements,
    listener: &mut dyn ShareListener,
) -> Result<(), String> {
    let mut cursor = Cursor {
        ranges: acquired,
        next: 0,
        acknowledgements,
    };
    let mut batches = scan(bytes);
    for (start, header) in &mut batches {
        let batch = &bytes[start..start + header.size()];
        if cursor.ranges.is_empty() {
            return Ok(());
        }
        if !header.crc_holds(batch) {
            return Err("CRC mismatch".into());
        }
        if !header.is_control() {
            listener.received(batch.len());
            let contents = contents(&header, batch).map_err(|fault| fault.to_string())?;
            for record in records(&contents.records) {
                let record = record.map_err(|fault| fault.to_string())?;
                let offset = contents.header.offset_of(&record);
                cursor.settle_below(offset.0, Outcome::Gap);
                if !cursor.starts_at(offset.0) {
                    continue;
                }
                let is_processed = listener.record(&Delivery {
                    topic,
                    partition,
                    offset,
                    timestamp: contents.header.time_of(&record),
                    is_append_time: header.is_log_append_time(),
                    record: &record,
                });
                let outcome = match is_processed.then(|| listener.verdict()) {
                    Some(Verdict::Accept) => Outcome::Accept,
                    Some(Verdict::Reject) => Outcome::Reject,
                    Some(Verdict::Release) | None => Outcome::Release,
                };
                cursor.settle_below(offset.0.saturating_add(1), outcome);
            }
        }
        cursor.settle_below(header.next_offset().0, Outcome::Gap);
    }
    cursor.settle_below(i64::MAX, Outcome::Release);
    match batches.rest() {
        Rest::Implausible(_) => Err("invalid batch header".into()),
        Rest::Nothing | Rest::PartOfHeader | Rest::PartOfBatch(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome::*;
    use super::*;
    use crate::Error;
    use millstream_formats::batch::Builder;
    use millstream_formats::types::{LeaderEpoch, Offset, Timestamp};

    /// Accepts the records below an offset.
    struct Below(i64, Vec<i64>);

    impl ShareListener for Below {
        fn record(&mut self, delivery: &Delivery<'_>) -> bool {
            self.1.push(delivery.offset.0);
            delivery.offset.0 < self.0
        }

        fn fetched(&mut self, _: u64) -> bool {
            true
        }

        fn unacknowledged(&mut self, _: u64, _: &Error) {}
    }

    #[test]
    fn only_acquired_records_are_delivered_and_unseen_offsets_are_released() {
        let mut bytes = Vec::new();
        for first in [0, 10, 20] {
            let mut batch = Builder::new(Offset(first), LeaderEpoch(0));
            for _ in 0..5 {
                batch.push(Timestamp(1), None, Some(b"v"), &[]);
            }
            bytes.extend_from_slice(&batch.finish());
        }
        bytes.pop();
        let acquired = [(1, 1), (3, 11), (13, 22)].map(|(first, last)| ShareAcquiredRecords {
            first_offset: first,
            last_offset: last,
            delivery_count: 1,
        });
        let (mut sent, mut listener) = (Acknowledgements::default(), Below(14, Vec::new()));
        deliver(("t", 0), &bytes, &acquired, &mut sent, &mut listener).unwrap();
        assert_eq!(listener.1, [1, 3, 4, 10, 11, 13, 14]);
        let expected = [
            (1, 1, Accept),
            (3, 4, Accept),
            (5, 9, Gap),
            (10, 11, Accept),
            (13, 13, Accept),
            (14, 22, Release),
        ];
        assert_eq!((sent.accepted(), &sent.0[..]), (6, &expected[..]));
    }
}
