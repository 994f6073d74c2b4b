//! Whether a copy has its source's records. It does no I/O.
//!
//! Batches are equal if their headers are, and each has the CRC that its header names. Each side compacts by itself, so
//! there a record may be missing on the other side, if its own side has a later record with the same key, or if it is a
//! tombstone or was aborted. Each side also erases its deleted records by itself, which may be part of the first batch.

use crate::Result;
use crate::cluster::Batch;
use millstream_formats::batch::{Header, Record, records};
use millstream_formats::internal::inflate;
use millstream_formats::wire::{ControlRecord, control_type};
use std::cmp::Ordering;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// About 100 MiB.
const UNEXPLAINED_MAX: usize = 3_000_000;
const SOURCE: usize = 0;
const COPY: usize = 1;
const SIDES: [&str; 2] = ["the source", "the copy"];

/// The offset, the key's hash, a hash of the whole record, and whether it is a tombstone.
type Digest = (i64, Option<u64>, u64, bool);

/// Whether either side compacts a topic.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum Compaction {
    #[default]
    No,
    /// The source does not show its settings. Only records with keys may be missing.
    Unknown,
    Yes,
}

/// One partition. The batches of both sides come in the order of their offsets.
#[derive(Default)]
pub(crate) struct Comparison {
    compaction: Compaction,
    /// Records before this offset are not compared.
    pub(crate) start: i64,
    /// For each side, the offset of the record of each key that the other side lacks and nothing has replaced yet.
    unexplained: [HashMap<u64, i64>; 2],
    /// Those among them of each producer's open transaction: the side, the key and the offset.
    uncommitted: HashMap<i64, Vec<(usize, u64, i64)>>,
    pub(crate) batches: u64,
    pub(crate) bytes: u64,
}

impl Comparison {
    pub(crate) fn new(compaction: Compaction) -> Comparison {
        Comparison {
            compaction,
            ..Comparison::default()
        }
    }

    /// Takes the next batch of each side that has one. Returns which of them it is done with, or a difference.
    pub(crate) fn step(
        &mut self,
        source: Option<&Batch>,
        copy: Option<&Batch>,
    ) -> Result<[bool; 2]> {
        let last = |batch: Option<&Batch>| batch.map_or(i64::MAX, |it| it.header.last_offset().0);
        let pair = match last(source).cmp(&last(copy)) {
            Ordering::Less => [source, None],
            Ordering::Equal => [source, copy],
            Ordering::Greater => [None, copy],
        };
        for (side, Batch { header, bytes }) in (0..2).filter_map(|side| Some((side, pair[side]?))) {
            if !header.crc_holds(bytes) {
                return Err(format!(
                    "the batch at offset {} is corrupt in {}",
                    header.base_offset, SIDES[side]
                ));
            }
        }
        let Some(first) = pair[SOURCE].or(pair[COPY]) else {
            return Ok([false; 2]);
        };
        (self.batches, self.bytes) = (self.batches + 1, self.bytes + first.bytes.len() as u64);
        let offset = first.header.base_offset;
        match pair {
            [Some(source), Some(copy)] if source.header == copy.header => {
                self.explain_by(source)?
            }
            _ if self.compaction != Compaction::No => self.compare_records(pair)?,
            [Some(source), Some(copy)]
                if (source.header.is_thinned() || copy.header.is_thinned())
                    && self.digests(source)? == self.digests(copy)? => {}
            _ if source.is_some() && copy.is_some() => {
                return Err(format!("the batches at offset {offset} differ"));
            }
            _ => {
                return Err(format!(
                    "only {} has offset {offset}",
                    SIDES[usize::from(source.is_none())]
                ));
            }
        }
        Ok(pair.map(|batch| batch.is_some()))
    }

    /// Takes a batch that both sides have, or that the copy has yet to get.
    pub(crate) fn explain_by(&mut self, batch: &Batch) -> Result<()> {
        if !self.has_unexplained() {
            return Ok(());
        }
        for key in self
            .digests(batch)?
            .into_iter()
            .filter_map(|(_, key, ..)| key)
        {
            self.unexplained
                .iter_mut()
                .for_each(|side| _ = side.remove(&key));
        }
        Ok(())
    }

    pub(crate) fn has_unexplained(&self) -> bool {
        self.unexplained.iter().any(|side| !side.is_empty())
    }

    /// The verdict, once the source has been read to its end.
    pub(crate) fn finish(&self) -> Result<()> {
        let first = (0..2)
            .filter_map(|side| Some((*self.unexplained[side].values().min()?, side)))
            .min();
        first.map_or(Ok(()), |(offset, side)| {
            let (count, name) = (self.unexplained[side].len(), SIDES[side]);
            Err(format!(
                "only {name} has the last values of {count} keys, the first at offset {offset}"
            ))
        })
    }

    fn compare_records(&mut self, pair: [Option<&Batch>; 2]) -> Result<()> {
        let mut digests = [Vec::new(), Vec::new()];
        for side in 0..2 {
            digests[side] = pair[side]
                .map(|batch| self.digests(batch))
                .transpose()?
                .unwrap_or_default();
        }
        for side in 0..2 {
            let other: HashMap<i64, u64> = digests[1 - side]
                .iter()
                .map(|(offset, _, whole, _)| (*offset, *whole))
                .collect();
            let header = pair[side].map(|batch| &batch.header);
            for &(offset, key, whole, is_tombstone) in &digests[side] {
                if other.get(&offset).is_some_and(|other| *other != whole) {
                    return Err(format!("the records at offset {offset} differ"));
                }
                let Some(key) = key else {
                    if self.compaction == Compaction::Unknown && !other.contains_key(&offset) {
                        return Err(format!("only {} has offset {offset}", SIDES[side]));
                    }
                    continue;
                };
                if other.contains_key(&offset) || is_tombstone {
                    self.unexplained[side].remove(&key);
                    continue;
                }
                self.unexplained[side].insert(key, offset);
                if let Some(header) = header.filter(|header| header.is_transactional()) {
                    self.uncommitted
                        .entry(header.producer_id.0)
                        .or_default()
                        .push((side, key, offset));
                }
            }
        }
        let uncommitted: usize = self.uncommitted.values().map(Vec::len).sum();
        match self.unexplained[SOURCE].len() + self.unexplained[COPY].len() + uncommitted
            > UNEXPLAINED_MAX
        {
            true => Err(format!(
                "over {UNEXPLAINED_MAX} keys are compacted on only one side; compare again later"
            )),
            false => Ok(()),
        }
    }

    /// The records of a batch. A marker has none, and ends its transaction.
    fn digests(&mut self, batch: &Batch) -> Result<Vec<Digest>> {
        let corrupt = |why: String| {
            format!(
                "the batch at offset {} cannot be read: {why}",
                batch.header.base_offset
            )
        };
        let contents =
            inflate(&batch.header, &batch.bytes).map_err(|fault| corrupt(fault.to_string()))?;
        let (header, mut digests) = (&contents.header, Vec::new());
        for record in records(&contents.records) {
            let record = record.map_err(|fault| corrupt(fault.to_string()))?;
            if !header.is_control() {
                digests.extend(
                    Some(digest(header, &record)).filter(|(offset, ..)| *offset >= self.start),
                );
                continue;
            }
            let ended = self
                .uncommitted
                .remove(&header.producer_id.0)
                .unwrap_or_default();
            if record
                .key
                .is_some_and(|key| ControlRecord::decode_key(key) == Ok(control_type::ABORT))
            {
                for (side, key, offset) in ended {
                    if self.unexplained[side].get(&key) == Some(&offset) {
                        self.unexplained[side].remove(&key);
                    }
                }
            }
        }
        Ok(digests)
    }
}

fn digest(header: &Header, record: &Record<'_>) -> Digest {
    let whole = (
        record.key,
        record.value,
        header.time_of(record).0,
        Vec::from_iter(record.headers),
    );
    (
        header.offset_of(record).0,
        record.key.map(hash),
        hash(whole),
        record.value.is_none(),
    )
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_formats::batch::Builder;
    use millstream_formats::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

    /// `offset key=value`; a tombstone without the value. A `+` before it is transactional, and `abort` ends that.
    fn batch(text: &str) -> Batch {
        let (offset, record) = text.split_once(' ').unwrap();
        let mut builder = Builder::new(Offset(offset.parse().unwrap()), LeaderEpoch(1));
        if record.starts_with('+') || record == "abort" {
            builder = builder
                .producer(ProducerId(7), ProducerEpoch(0), 0)
                .transactional();
        }
        if record == "abort" {
            builder = builder.control();
            builder.push_control(Timestamp(0), control_type::ABORT, &[0; 6]);
        } else {
            let mut fields = record.trim_start_matches('+').split('=').map(str::as_bytes);
            builder.push(Timestamp(0), fields.next(), fields.next(), &[]);
        }
        let bytes = bytes::Bytes::from(builder.finish());
        Batch {
            header: Header::read(&bytes).unwrap(),
            bytes,
        }
    }

    fn compare(is_compacted: bool, source: &[&str], copy: &[&str]) -> Result<()> {
        let mut comparison = Comparison::new(if is_compacted {
            Compaction::Yes
        } else {
            Compaction::No
        });
        let mut sides = [source, copy].map(|side| side.iter().map(|text| batch(text)).peekable());
        loop {
            let [source, copy] = &mut sides;
            let done = comparison.step(source.peek(), copy.peek())?;
            if done == [false; 2] {
                return comparison.finish();
            }
            (0..2)
                .filter(|side| done[*side])
                .for_each(|side| _ = sides[side].next());
        }
    }

    #[test]
    fn logs_without_compaction_have_the_same_batches() {
        assert_eq!(
            compare(false, &["0 a=1", "1 a=2"], &["0 a=1", "1 a=2"]),
            Ok(())
        );
        assert_eq!(
            compare(false, &["0 a=1", "1 a=2"], &["0 a=1", "1 a=3"]),
            Err("the batches at offset 1 differ".into())
        );
        assert_eq!(
            compare(false, &["0 a=1", "1 a=2"], &["0 a=1"]),
            Err("only the source has offset 1".into())
        );
        assert!(compare(false, &["0 a=1", "1 a=2"], &["1 a=2"]).is_err());
    }

    #[test]
    fn a_flipped_bit_is_a_difference_although_the_headers_agree() {
        let (source, mut copy) = (batch("0 a=1"), batch("0 a=1"));
        let mut bytes = copy.bytes.to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        copy.bytes = bytes.into();
        let verdict = Comparison::new(Compaction::No).step(Some(&source), Some(&copy));
        assert_eq!(
            verdict,
            Err("the batch at offset 0 is corrupt in the copy".into())
        );
    }

    #[test]
    fn compaction_explains_replaced_deleted_and_aborted_records() {
        let whole = [
            "0 a=1", "1 b=1", "2 +c=1", "3 abort", "4 a=2", "5 b", "6 d=1",
        ];
        assert_eq!(compare(true, &whole, &["4 a=2", "6 d=1"]), Ok(()));
        assert_eq!(compare(true, &["4 a=2", "5 b", "6 d=1"], &whole), Ok(()));
    }

    #[test]
    fn compaction_explains_neither_a_missed_tombstone_nor_a_lost_value() {
        let stale = compare(true, &["6 d=1"], &["1 b=1", "6 d=1"]);
        assert_eq!(
            stale,
            Err("only the copy has the last values of 1 keys, the first at offset 1".into())
        );
        assert!(compare(true, &["0 a=1", "6 d=1"], &["6 d=1"]).is_err());
        assert!(compare(true, &["0 a=1"], &["0 a=2"]).is_err());
    }
}
