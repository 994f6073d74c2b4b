//! The idempotent producers that have lost a batch to a failed append, until they send it again.
//!
//! The batches that such a producer has pipelined behind the failed one get the same retriable error. Accepting one would
//! lose the failed batch, and reporting a gap makes librdkafka bump its epoch and resend the unacknowledged batches of all
//! partitions, which duplicates them. Kafka does neither, because its log goes offline.

use super::machine::{ProducerAhead, Refused, StagedBatch};
use crate::batch::Header;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, ProducerEpoch, ProducerId, Timestamp};
use std::collections::VecDeque;

/// How long after the failed batches those behind them may arrive. Later gaps are reported as such, because the producer may
/// have given the failed batch up.
const PIPELINED_MS_MAX: u64 = 10_000;

#[derive(Clone, Debug, Default)]
pub(super) struct FailedBatches(SortedMap<ProducerId, Failed>);

/// A producer's first failed batch.
#[derive(Clone, Copy, Debug)]
struct Failed {
    epoch: ProducerEpoch,
    sequence: i32,
    /// Another leader may have taken the retry.
    leader_epoch: LeaderEpoch,
    /// When the last batch of the failed append arrived.
    time: Timestamp,
}

impl Failed {
    fn is_awaited(&self, leader_epoch: LeaderEpoch, now: Timestamp) -> bool {
        self.leader_epoch == leader_epoch && now.0.abs_diff(self.time.0) < PIPELINED_MS_MAX
    }
}

impl FailedBatches {
    #[inline(always)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// None of these batches has reached the log.
    pub(super) fn add(&mut self, batches: &VecDeque<StagedBatch>) {
        let Some(last) = batches.back() else { return };
        let (leader_epoch, time) = (last.header.leader_epoch, last.now);
        self.0.retain(|_, it| it.is_awaited(leader_epoch, time));
        for batch in batches.iter().rev() {
            let header = &batch.header;
            if batch.producer != ProducerAhead::Untracked && header.base_sequence >= 0 {
                let failed = Failed {
                    epoch: header.producer_epoch,
                    sequence: header.base_sequence,
                    leader_epoch: header.leader_epoch,
                    time,
                };
                self.0.insert(header.producer_id, failed);
            }
        }
    }

    /// Refuses a batch that would overtake a failed one of its producer.
    #[cold]
    pub(super) fn admit(
        &mut self,
        batch: &Header,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<(), Refused> {
        self.0.retain(|_, it| it.is_awaited(leader_epoch, now));
        let failed = self.0.get(&batch.producer_id);
        let Some(failed) = failed.filter(|it| it.epoch == batch.producer_epoch) else {
            return Ok(());
        };
        // Sequence numbers wrap around to 0.
        let ahead = batch.base_sequence.wrapping_sub(failed.sequence) & i32::MAX;
        if ahead == 0 {
            self.0.remove(&batch.producer_id);
        }
        match (1..i32::MAX / 2).contains(&ahead) {
            true => Err(Refused::BehindFailedBatch),
            false => Ok(()),
        }
    }
}
