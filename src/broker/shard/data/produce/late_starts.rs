//! Idempotent producers that begin in the middle of their sequence on a log that was never written.
//!
//! Either their earlier batches went to a topic of the same name that has been deleted, and this batch must be accepted.
//! Or an earlier batch was refused and will be retried, and accepting this one would lose it (KAFKA-15591). The refusal
//! may have come from any broker, so only the producer knows. It retries its batches in order, and so tells: such a batch
//! gets a retriable error, and is accepted when it comes again without an earlier one before it.
//!
//! Until then the producer's later batches get the same error, even if other producers have written to the log.

use crate::batch::{HEADER_BYTES, Header};
use crate::log::Log;
use crate::mail::{ProducePart, Produced, WhyRefused};
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, Now, Offset, PartitionId, ProducerEpoch, ProducerId};
use crate::wire::ErrorCode;

/// How long later batches wait for the retry of one that its producer may have given up.
const RETRY_WAIT_US: u64 = 60_000_000;
/// For each shard. Further producers start at any sequence, as in Apache Kafka 4.4.
const PRODUCERS_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct LateStarts(SortedMap<(PartitionId, ProducerId), Deferred>);

/// The earliest batch of a producer that was deferred.
#[derive(Clone, Copy)]
struct Deferred {
    epoch: ProducerEpoch,
    sequence: i32,
    /// The leader epoch in which its retry is accepted. In another, an earlier batch may have been refused again.
    accepted_in: Option<LeaderEpoch>,
    until_us: u64,
}

impl LateStarts {
    /// Whether the batch needs [`LateStarts::admit`].
    #[inline(always)]
    pub(super) fn concerns(&self, log: &Log, header: &Header) -> bool {
        header.has_producer() && (!self.0.is_empty() || log.next_offset() == Offset(0))
    }

    /// Decides whether a batch may go to the log now.
    #[cold]
    pub(super) fn admit(
        &mut self,
        now: Now,
        id: PartitionId,
        leader_epoch: LeaderEpoch,
        log: &Log,
        header: &Header,
    ) -> Result<(), Produced> {
        let (key, sequence) = ((id, header.producer_id), header.base_sequence);
        let deferred = self.0.get(&key).filter(|it| {
            it.epoch == header.producer_epoch
                && now.monotonic_us < it.until_us
                && log.producer_epoch(header.producer_id).is_none()
        });
        if deferred.is_some_and(|it| it.sequence < sequence) {
            return Err(retry());
        }
        let is_retry = deferred
            .is_some_and(|it| (it.sequence, it.accepted_in) == (sequence, Some(leader_epoch)));
        let is_late = sequence > 0 && (deferred.is_some() || log.next_offset() == Offset(0));
        self.0.remove(&key);
        if !is_late || is_retry || self.0.len() >= PRODUCERS_MAX {
            return Ok(());
        }
        let deferred = Deferred {
            epoch: header.producer_epoch,
            sequence,
            accepted_in: Some(leader_epoch),
            until_us: now.monotonic_us + RETRY_WAIT_US,
        };
        self.0.insert(key, deferred);
        Err(retry())
    }

    /// A record set was refused before it got to the log. If it precedes a deferred batch, that batch's retry proves nothing.
    pub(super) fn on_refused(&mut self, part: &ProducePart) {
        if self.0.is_empty() || part.records.len() < HEADER_BYTES {
            return;
        }
        let mut bytes = [0; HEADER_BYTES];
        part.records.copy_at(0, &mut bytes);
        if let Some(header) = Header::read(&bytes)
            && let Some(deferred) = self.0.get_mut(&(part.partition, header.producer_id))
            && header.base_sequence < deferred.sequence
        {
            deferred.accepted_in = None;
        }
    }

    pub(super) fn expire(&mut self, now: Now) {
        self.0.retain(|_, it| now.monotonic_us < it.until_us);
    }

    /// Removes the entries of a partition that moves to another shard.
    pub(super) fn take(&mut self, id: PartitionId) -> LateStarts {
        let mut taken = LateStarts::default();
        self.0.retain(|key, deferred| {
            taken.0.extend((key.0 == id).then_some((*key, *deferred)));
            key.0 != id
        });
        taken
    }

    pub(super) fn restore(&mut self, taken: LateStarts) {
        self.0.extend(taken.0);
    }
}

/// Every client retries this error. aiokafka 0.5 does not retry NOT_ENOUGH_REPLICAS.
fn retry() -> Produced {
    let message = "the producer's first batch for this log does not have sequence 0, as after a topic is created again; \
                   its retry is accepted";
    Produced {
        why: Some(Box::new(WhyRefused {
            records: Vec::new(),
            message: message.to_owned(),
        })),
        ..Produced::refused(ErrorCode::LEADER_NOT_AVAILABLE)
    }
}
