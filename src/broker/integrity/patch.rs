//! Decides how records fetched from another replica repair a damaged range.

use super::Integrity;
use crate::batch::{self, Header};
use crate::log::{Corruption, Epochs, Flaw, agreed_length};
use crate::types::Offset;
use std::ops::Range;

/// The most bytes that a splice removes or inserts. Both are held in memory.
const SPLICE_BYTES_MAX: u64 = 16 << 20;

/// The next step of a repair. `length` bytes at the start of the records are used, and they end before `next`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Patch {
    /// They overwrite corrupt bytes.
    Overwrite { length: usize, next: Offset },
    /// They become a new segment.
    Fill { length: usize, next: Offset },
    /// They do not continue the log at its gap. They begin at `first`, unless there are none.
    Lacking { first: Option<Offset> },
}

impl Integrity<'_> {
    /// Chooses the next repair step for fetched `records`. Returns `None` if the range has been repaired already, or if the
    /// records do not match it. `is_in_sync` says that they come from a member of the ISR.
    pub(crate) fn patch(
        self,
        range: &Corruption,
        records: &[u8],
        is_compacted: bool,
        is_in_sync: bool,
    ) -> Option<Patch> {
        if self.corruptions().all(|known| known != range) {
            return None;
        }
        let epochs = self.log.epochs();
        let fill = |(length, next)| Patch::Fill { length, next };
        if range.flaw == Flaw::Missing {
            let hidden = is_in_sync
                .then(|| hidden_epochs(&range.offsets, records, epochs, is_compacted))
                .flatten();
            let epochs = hidden.as_ref().unwrap_or(epochs);
            let first = Header::find(records).map(|header| header.base_offset);
            let search = self.search(range);
            let filling = match search.lacked {
                None => {
                    let may_skip = is_compacted || range.offsets.start < self.log.log_start();
                    filling(range.offsets.clone(), records, epochs, may_skip)
                }
                Some(_) if is_compacted => search
                    .is_at_lowest(&self.undeleted(range))
                    .then(|| filling(range.offsets.clone(), records, epochs, true))
                    .flatten(),
                Some(lacked) => first
                    .filter(|first| (range.offsets.start..=lacked.plus(1)).contains(first))
                    .and_then(|first| filling(first..range.offsets.end, records, epochs, false)),
            };
            return Some(filling.map_or(Patch::Lacking { first }, fill));
        }
        if let Some((length, next)) = range.usable_part(records, epochs, is_compacted) {
            return Some(Patch::Overwrite { length, next });
        }
        let is_torn = |(length, _): &(usize, Offset)| {
            *length as u64 > range.bytes.end - range.bytes.start && self.may_be_torn(range)
        };
        filling(range.offsets.clone(), records, epochs, false)
            .filter(is_torn)
            .map(fill)
    }

    /// Whether a corrupt range may be replaced with batches of another size (`store::splice`). Replicas differ in size where
    /// they have compacted, and where they have erased part of a batch.
    fn may_splice(self, range: &Corruption) -> bool {
        let mut in_segment = self.corruptions().filter(|it| it.segment == range.segment);
        (self.log.config().compact || range.offsets.start < self.log.log_start())
            && in_segment.next() == Some(range)
            && in_segment.next().is_none()
            && range.segment < self.log.active_segment().base
            && !range.offsets.is_empty()
            && range.offsets.end <= self.log.high_watermark()
            && range.bytes.end - range.bytes.start <= SPLICE_BYTES_MAX
            // Finishing a swap discards the evidence of gaps.
            && self.known_gaps().next().is_none()
            && !self.has_pending_file_check()
    }

    /// If another replica's `records` end before they show all that it has of a compacted range: the length of their
    /// whole batches, and the offset from which to fetch more.
    pub(crate) fn continuation(
        self,
        range: &Corruption,
        records: &[u8],
    ) -> Option<(usize, Offset)> {
        let epochs = self.log.epochs();
        if !self.may_splice(range) || covering(range.offsets.clone(), records, epochs).is_some() {
            return None;
        }
        filling(range.offsets.clone(), records, epochs, true)
            .filter(|(length, _)| (*length as u64) < SPLICE_BYTES_MAX / 2)
    }

    /// The length of the batches at the start of `records` that replace a range which the other replica has compacted
    /// or erased differently. It is 0 if compaction has left nothing of the range there.
    pub(crate) fn splice(self, range: &Corruption, records: &[u8]) -> Option<usize> {
        let (offsets, epochs) = (&range.offsets, self.log.epochs());
        if !self.may_splice(range) {
            return None;
        }
        if self.log.config().compact {
            return covering(offsets.clone(), records, epochs);
        }
        // Only deleted records may be missing.
        let first = Header::find(records)?.base_offset;
        let (length, next) = filling(first..offsets.end, records, epochs, false)?;
        ((offsets.start..=self.log.log_start()).contains(&first) && next == offsets.end)
            .then_some(length)
    }
}

/// The length of the batches that another replica has of these offsets, if its records prove that it has no further ones.
fn covering(offsets: Range<Offset>, records: &[u8], epochs: &Epochs) -> Option<usize> {
    let (length, next) =
        filling(offsets.clone(), records, epochs, true).unwrap_or((0, offsets.start));
    // With the same epoch at a later offset, the two logs have not diverged before it.
    let is_passed = Header::find(&records[length..]).is_some_and(|following| {
        !following.is_legacy()
            && following.base_offset >= offsets.end
            && epochs
                .epoch_of(following.base_offset)
                .is_none_or(|epoch| epoch == following.leader_epoch)
    });
    (next == offsets.end || is_passed).then_some(length)
}

/// The epochs of a gap according to another replica's records, if ours may lack some: the next one begins where a rebuilt
/// checkpoint would have it, at the first batch after the gap. They lie between our epochs before and after the gap.
fn hidden_epochs(
    gap: &Range<Offset>,
    records: &[u8],
    epochs: &Epochs,
    is_compacted: bool,
) -> Option<Epochs> {
    let next = epochs.entries().iter().find(|it| it.start > gap.start)?;
    if next.start < gap.end || next.start > gap.end && !is_compacted {
        return None;
    }
    let (mut hidden, mut latest) = (Epochs::default(), epochs.epoch_of(gap.start)?);
    hidden.assign(latest, gap.start);
    for (_, header) in batch::scan(records) {
        if gap.contains(&header.base_offset) && (latest..=next.epoch).contains(&header.leader_epoch)
        {
            latest = header.leader_epoch;
            hidden.assign(latest, header.base_offset);
        }
    }
    hidden.assign(next.epoch, next.start);
    Some(hidden)
}

/// The intact batches with which another replica's records begin to fill these offsets: their bytes, and the offset
/// after them. They have no gap unless `may_skip`.
fn filling(
    offsets: Range<Offset>,
    records: &[u8],
    epochs: &Epochs,
    may_skip: bool,
) -> Option<(usize, Offset)> {
    let (mut length, mut next) = (0, offsets.start);
    let agreed_length = agreed_length(records, epochs.epoch_of(offsets.end));
    // A message of format 0 or 1 has no leader epoch, and a compressed one has the offset of its last record.
    while let Some(header) = Header::find(&records[length..])
        && let Some(batch) = records[length..].get(..header.size())
        && (header.base_offset == next
            || (may_skip || header.is_legacy()) && header.base_offset > next)
        && header.last_offset() < offsets.end
        && header.crc_holds(batch)
        && (length < agreed_length || epochs.other_than(&header).is_none())
    {
        (length, next) = (length + batch.len(), header.next_offset());
    }
    (length > 0).then_some((length, next))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::Builder;
    use crate::types::{LeaderEpoch, Timestamp};

    /// How far batches of these epochs fill the offsets 10 to 12 of a log with epoch 1 before them and epoch 4 after.
    fn filled_to(batch_epochs: &[i32], is_in_sync: bool) -> Option<i64> {
        let mut epochs = Epochs::default();
        epochs.assign(LeaderEpoch(1), Offset(0));
        epochs.assign(LeaderEpoch(4), Offset(13));
        let mut records = Vec::new();
        for (offset, epoch) in (10..).zip(batch_epochs) {
            let mut builder = Builder::new(Offset(offset), LeaderEpoch(*epoch));
            builder.push(Timestamp(0), None, Some(b"value"), &[]);
            records.extend(builder.finish());
        }
        let gap = Offset(10)..Offset(13);
        if is_in_sync {
            epochs = hidden_epochs(&gap, &records, &epochs, false).unwrap();
        }
        filling(gap, &records, &epochs, false).map(|(_, next)| next.0)
    }

    #[test]
    fn epochs_that_began_in_a_gap_are_taken_from_a_replica_that_has_the_epoch_after_it() {
        assert_eq!(filled_to(&[1, 4, 4], false), Some(13));
        assert_eq!(filled_to(&[2, 3, 3, 4], false), Some(13));
        assert_eq!(
            filled_to(&[1, 2, 2, 2], false),
            Some(11),
            "that replica diverges"
        );
        assert_eq!(filled_to(&[5, 4, 4], false), None);
    }

    #[test]
    fn an_in_sync_replica_supplies_the_epochs_that_lie_wholly_in_a_gap() {
        assert_eq!(filled_to(&[2, 2], false), None);
        assert_eq!(filled_to(&[2, 2], true), Some(12));
        assert_eq!(filled_to(&[1, 2, 3], true), Some(13));
        assert_eq!(filled_to(&[2, 5], true), Some(11));
        assert_eq!(filled_to(&[0, 1], true), None);
    }
}
