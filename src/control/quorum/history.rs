//! The leader epochs of the committed metadata log, by which a voter tells a fork from a log that continues its own.
//!
//! Voters that have forgotten an election may hold it again, so an epoch's number does not identify it. The CRC of its
//! first batch does, because it covers the leader and the time of the election. Within an epoch the log only grows.

use crate::batch::Header;
use crate::metadata::LogPosition;
use crate::types::{LeaderEpoch, Offset};
use crate::wire::QuorumEpochStart;

/// How many epochs are remembered.
const EPOCHS_MAX: usize = 1000;

#[derive(Clone, Copy, Debug)]
struct EpochStart {
    epoch: LeaderEpoch,
    offset: Offset,
    crc: u32,
}

/// The latest epochs of a log, in order and without gaps. A checkpoint may have none, and then they begin after it.
#[derive(Clone, Debug, Default)]
pub(super) struct EpochHistory(Vec<EpochStart>);

impl EpochHistory {
    /// Records the first batch of an epoch.
    pub(super) fn begin(&mut self, first: &Header) {
        self.push(EpochStart {
            epoch: first.leader_epoch,
            offset: first.base_offset,
            crc: first.crc,
        });
    }

    fn push(&mut self, start: EpochStart) {
        self.0.push(start);
        self.0.drain(..self.0.len().saturating_sub(EPOCHS_MAX));
    }

    /// The CRC of that epoch's first batch, if it is known.
    pub(super) fn crc(&self, epoch: LeaderEpoch) -> Option<u32> {
        let start = self.0.iter().rfind(|start| start.epoch == epoch)?;
        Some(start.crc)
    }

    /// Whether this history shows that its log, which ends at `end`, lacks the log of `other` up to `position`.
    /// What it does not remember is no evidence.
    pub(super) fn lacks(
        &self,
        end: LogPosition,
        other: &EpochHistory,
        position: LogPosition,
    ) -> bool {
        let epoch = position.epoch;
        let (found, epoch_end) = self.end_offset_for(epoch, end.end);
        let crcs = self.crc(epoch).zip(other.crc(epoch));
        epoch > end.epoch
            || found != epoch
            || position.end > epoch_end
            || crcs.is_some_and(|(own, others)| own != others)
    }

    /// The largest epoch up to `epoch` and its end offset, as in OffsetForLeaderEpoch. An epoch before the history is
    /// assumed to have lasted until the history begins.
    pub(super) fn end_offset_for(
        &self,
        epoch: LeaderEpoch,
        log_end: Offset,
    ) -> (LeaderEpoch, Offset) {
        let (older, newer) = self
            .0
            .split_at(self.0.partition_point(|start| start.epoch <= epoch));
        (
            older.last().map_or(epoch, |start| start.epoch),
            newer.first().map_or(log_end, |start| start.offset),
        )
    }

    pub(super) fn to_wire(&self) -> Vec<QuorumEpochStart> {
        let starts = self.0.iter().map(|start| QuorumEpochStart {
            epoch: start.epoch.0,
            offset: start.offset.0,
            crc: start.crc as i32,
        });
        starts.collect()
    }

    /// `None` unless the epochs can be those of a log that ends at `end`.
    pub(super) fn from_wire(starts: &[QuorumEpochStart], end: LogPosition) -> Option<EpochHistory> {
        let is_valid = starts.len() <= EPOCHS_MAX
            && starts.is_sorted_by(|older, newer| {
                older.epoch < newer.epoch && older.offset < newer.offset
            })
            && starts
                .last()
                .is_none_or(|last| last.epoch == end.epoch.0 && last.offset < end.end.0);
        let starts = starts.iter().map(|start| EpochStart {
            epoch: LeaderEpoch(start.epoch),
            offset: Offset(start.offset),
            crc: start.crc as u32,
        });
        is_valid.then(|| EpochHistory(starts.collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From the epoch, the offset and the CRC of each first batch.
    fn history(starts: &[(i32, i64, u32)]) -> EpochHistory {
        let mut history = EpochHistory::default();
        for &(epoch, offset, crc) in starts {
            history.push(EpochStart {
                epoch: LeaderEpoch(epoch),
                offset: Offset(offset),
                crc,
            });
        }
        history
    }

    fn at(end: i64, epoch: i32) -> LogPosition {
        LogPosition::new(end, epoch)
    }

    #[test]
    fn a_fork_is_told_from_a_continuation() {
        let own = history(&[(2, 5, 20), (4, 10, 40)]);
        for (starts, end, is_fork) in [
            (vec![(2, 5, 20), (4, 10, 40)], at(15, 4), false),
            (vec![(4, 10, 40), (5, 15, 50)], at(99, 5), false),
            // Epoch 4 is shorter.
            (vec![(2, 5, 20), (4, 10, 40)], at(14, 4), true),
            (vec![(4, 10, 40), (5, 14, 50)], at(99, 5), true),
            (vec![(5, 14, 50)], at(99, 5), true),
            // It is missing.
            (vec![(2, 5, 20), (5, 30, 50)], at(99, 5), true),
            (vec![], at(99, 3), true),
            // It was elected a second time.
            (vec![(2, 5, 20), (4, 10, 41)], at(99, 4), true),
            (vec![(4, 10, 41), (5, 30, 50)], at(99, 5), true),
        ] {
            let lacks = history(&starts).lacks(end, &own, at(15, 4));
            assert_eq!(lacks, is_fork, "{starts:?} up to {end:?}");
        }
    }

    #[test]
    fn an_impossible_history_is_refused() {
        let decodes =
            |starts: &[_]| EpochHistory::from_wire(&history(starts).to_wire(), at(15, 4)).is_some();
        assert!(decodes(&[]) && decodes(&[(2, 5, 0), (4, 14, 0)]));
        assert!(!decodes(&[(4, 5, 0), (4, 10, 0)]) && !decodes(&[(2, 10, 0), (4, 5, 0)]));
        assert!(!decodes(&[(3, 10, 0)]) && !decodes(&[(4, 15, 0)]));
    }

    #[test]
    fn a_checkpoint_without_epochs_is_no_evidence() {
        let (none, some) = (history(&[]), history(&[(4, 10, 40)]));
        assert!(!none.lacks(at(99, 7), &some, at(15, 4)));
        assert!(!some.lacks(at(99, 4), &none, at(15, 4)));
    }

    #[test]
    fn forgotten_epochs_are_no_evidence() {
        let starts: Vec<_> = (1..=EPOCHS_MAX as i32 + 5)
            .map(|epoch| (epoch, 10 * i64::from(epoch), epoch as u32))
            .collect();
        let (long, end) = (history(&starts), at(99_999, EPOCHS_MAX as i32 + 5));
        assert_eq!(long.0.len(), EPOCHS_MAX);
        for known in 1..10_usize {
            let position = at(10 * known as i64 + 10, known as i32);
            assert!(!long.lacks(end, &history(&starts[..known]), position));
        }
    }
}
