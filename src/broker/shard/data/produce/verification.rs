//! Transactional produce (KIP-890). A batch that opens a transaction in a partition is held until the coordinator
//! confirms that it will write a marker there. Without that check a delayed batch would open a transaction that never
//! ends, and block all read_committed consumers.
//!
//! - A producer's later batches wait behind the held one. Other producers do not wait.
//! - A confirmation is void once the transaction's marker is staged or the leader epoch changes.

use super::Recipient;
use super::late_starts::LateStarts;
use super::queue::Unvalidated;
use crate::batch::Header;
use crate::log::TxnMarker;
use crate::mail::{Outbox, ProduceAsk, ProducePart, Produced, WhyRefused, transactional_header};
use crate::shard::data::Partition;
use crate::shard::data::leader_channel::{LeaderChannel, Requester, Verification};
use crate::shard::data::partitions::{PartitionSlot, Partitions, occupied};
use crate::shard::data::responses::Responses;
use crate::shard::data::waiters::{Acks, Place};
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, Now, PartitionId, ProducerEpoch, ProducerId, ReturnTo};
use crate::wire::ErrorCode;
use std::sync::Arc;

/// The first version of Produce whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;
/// The first version of Produce that adds partitions to the transaction implicitly.
const IMPLICIT_ADD_FROM: i16 = 12;

type Key = (PartitionId, ProducerId);

/// A shard's batches that wait for a transaction coordinator.
#[derive(Default)]
pub(crate) struct Verifications {
    held: SortedMap<Key, Held>,
    /// A producer without state in the log may start at any sequence. If its first batch fails with a retriable
    /// error, the next one must not take its place.
    first_sequences: SortedMap<Key, FirstSequence>,
    pub(super) late_starts: LateStarts,
    /// Batches that were rejected after a request to their coordinator.
    failures: u64,
}

struct Held {
    ticket: u64,
    leader_epoch: LeaderEpoch,
    /// The batch that is being verified.
    first: TransactionalBatch,
    later: Vec<TransactionalBatch>,
}

#[derive(Clone, Copy)]
struct FirstSequence {
    epoch: ProducerEpoch,
    sequence: i32,
    seen_us: u64,
}

/// The first sequences of a partition that moves between shards.
pub(crate) struct FirstSequences(Vec<(Key, FirstSequence)>, LateStarts);

pub(super) struct TransactionalBatch {
    transactional_id: Arc<str>,
    /// Not validated yet: as in Kafka, verification comes first.
    header: Header,
    part: ProducePart,
    /// Of its request.
    version: i16,
    pub(super) recipient: Recipient,
}

impl TransactionalBatch {
    fn key(&self) -> Key {
        (self.part.partition, self.header.producer_id)
    }

    fn adds_partition(&self) -> bool {
        self.version >= IMPLICIT_ADD_FROM
    }

    /// Whether the batch has to wait for its coordinator. Fails if it would have to, and cannot succeed.
    fn needs_verification(&self, partition: &Partition, env: &ShardEnv) -> Result<bool, ErrorCode> {
        let (id, epoch) = (self.header.producer_id, self.header.producer_epoch);
        let log = partition.store.log();
        if log.has_open_transaction(id, epoch)
            || !self.adds_partition() && !env.config.verifies_transactions()
        {
            Ok(false)
        } else if partition.state.has_pending_role() || env.is_leaving {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        } else if log.producer_epoch(id) > Some(epoch) {
            Err(ErrorCode::INVALID_PRODUCER_EPOCH)
        } else {
            Ok(true)
        }
    }

    fn reject(&self, responses: &mut Responses, error: ErrorCode, out: &mut Outbox) {
        responses.add(self.recipient.place, Produced::refused(error), out);
    }
}

impl Verifications {
    pub(in crate::shard::data) fn restore(&mut self, first_sequences: FirstSequences) {
        self.first_sequences.extend(first_sequences.0);
        self.late_starts.restore(first_sequences.1);
    }

    /// Forgets the producers that never retried their first batch.
    pub(crate) fn expire(&mut self, now: Now, expiration_ms: u64) {
        self.late_starts.expire(now);
        self.first_sequences.retain(|_, first| {
            now.monotonic_us.saturating_sub(first.seen_us) / 1000 < expiration_ms
        });
    }

    /// Records the batch of a producer without state, and returns the sequence that the producer has to start at.
    fn first_sequence(&mut self, now: Now, batch: &TransactionalBatch) -> i32 {
        if batch.adds_partition() {
            // Each transaction has its own epoch.
            return 0;
        }
        self.note_first(now, batch.part.partition, &batch.header)
    }

    /// Keeps the lowest sequence of the producer's latest epoch, and returns it.
    pub(super) fn note_first(&mut self, now: Now, partition: PartitionId, header: &Header) -> i32 {
        let seen = FirstSequence {
            epoch: header.producer_epoch,
            sequence: header.base_sequence,
            seen_us: now.monotonic_us,
        };
        let key = (partition, header.producer_id);
        let first = self.first_sequences.entry(key).or_insert(seen);
        if seen.epoch > first.epoch || seen.epoch == first.epoch && seen.sequence < first.sequence {
            *first = seen;
        }
        first.sequence
    }

    /// Asks the batch's coordinator, and keeps the batch until the response.
    fn hold(
        &mut self,
        partition: &Partition,
        env: &mut ShardEnv,
        leaders: &mut LeaderChannel,
        now: Now,
        batch: TransactionalBatch,
    ) {
        let key @ (id, producer_id) = batch.key();
        let is_known = partition.store.log().producer_epoch(producer_id).is_some();
        if !is_known && batch.header.base_sequence >= 0 {
            self.first_sequence(now, &batch);
        }
        let ticket = env.next_ticket();
        let verification = Verification {
            transactional_id: batch.transactional_id.clone(),
            producer_id,
            producer_epoch: batch.header.producer_epoch,
            adds_partition: batch.adds_partition(),
        };
        let led = (partition.topic.clone(), id);
        leaders.verify(env, now, ticket, Requester::Produce, verification, led);
        let held = Held {
            ticket,
            leader_epoch: partition.epoch,
            first: batch,
            later: Vec::new(),
        };
        self.held.insert(key, held);
    }

    /// Whether the batch would open its producer's state ahead of an earlier one that is going to be retried.
    #[inline]
    pub(super) fn overtakes_retry(&self, partition: &Partition, header: &Header) -> bool {
        let first_sequences = &self.first_sequences;
        if first_sequences.is_empty() {
            return false;
        }

        let first = first_sequences.get(&(partition.id, header.producer_id));
        first.is_some_and(|it| {
            it.epoch == header.producer_epoch && it.sequence < header.base_sequence
        }) && (partition.store.log().producer_epoch(header.producer_id)).is_none()
    }

    fn check_verified(
        &mut self,
        partition: &Partition,
        now: Now,
        leader_epoch: LeaderEpoch,
        batch: &TransactionalBatch,
    ) -> Result<(), ErrorCode> {
        let producer_id = batch.header.producer_id;
        if partition.epoch != leader_epoch {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let is_known = partition.store.log().producer_epoch(producer_id).is_some()
            || partition.append_queue.has_transactional_batch(producer_id);
        let sequence = batch.header.base_sequence;
        if !is_known && sequence > 0 && sequence > self.first_sequence(now, batch) {
            return Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
        }
        Ok(())
    }

    fn take_held(&mut self, key: Key, condition: impl FnOnce(&Held) -> bool) -> Option<Held> {
        let held = &mut self.held;
        condition(held.get(&key)?).then(|| held.remove(&key))?
    }

    /// Whether batches of that partition wait for a coordinator.
    pub(crate) fn is_verifying(&self, id: PartitionId) -> bool {
        self.held.keys().any(|key| key.0 == id)
    }

    pub(crate) fn take_first_sequences(&mut self, id: PartitionId) -> FirstSequences {
        let mut taken = Vec::new();
        self.first_sequences.retain(|key, first| {
            taken.extend((key.0 == id).then_some((*key, *first)));
            key.0 != id
        });
        FirstSequences(taken, self.late_starts.take(id))
    }

    /// The number of batches that were rejected after a request to their coordinator.
    pub(crate) fn failures(&self) -> u64 {
        self.failures
    }
}

impl Partitions {
    /// Handles this shard's part of a Produce request with a transactional id.
    pub(crate) fn produce_transactional(
        &mut self,
        now: Now,
        from: ReturnTo,
        transactional_id: &Arc<str>,
        ask: ProduceAsk,
        out: &mut Outbox,
    ) {
        let gather = self.responses.open_produce(from, ask.parts.len());
        let acks = Acks::new(ask.acks, ask.timeout_ms, now);
        let version = ask.version;
        for part in ask.parts {
            let place = Place::Gathered {
                gather,
                index: part.index,
            };
            let recipient = Recipient { place, acks };
            match transactional_header(&part.records, 0, part.records.len()) {
                Some(header) => {
                    let batch = TransactionalBatch {
                        transactional_id: transactional_id.clone(),
                        header,
                        part,
                        version,
                        recipient,
                    };
                    self.verify_and_produce(now, batch, out);
                }
                None => self.produce_part(now, recipient, part, version, out),
            }
        }
    }

    /// Produces a transactional batch, once its coordinator has confirmed the transaction if that is necessary.
    pub(super) fn verify_and_produce(
        &mut self,
        now: Now,
        batch: TransactionalBatch,
        out: &mut Outbox,
    ) {
        if let Some(held) = self.verifications.held.get_mut(&batch.key()) {
            return held.later.push(batch);
        }
        let partition = match self.leading(batch.part.partition) {
            Ok((slot, _)) => occupied(&mut self.slots, slot),
            Err(error) => return self.reject_or_await_switch(batch, error, out),
        };
        let (env, leaders) = (&mut self.env, &mut self.leader_channel);
        match batch.needs_verification(partition, env) {
            Ok(true) => self.verifications.hold(partition, env, leaders, now, batch),
            Ok(false) => self.produce_part(now, batch.recipient, batch.part, batch.version, out),
            Err(error) => batch.reject(&mut self.responses, error, out),
        }
    }

    /// Takes the coordinator's response for a held batch.
    pub(crate) fn on_batch_verified(
        &mut self,
        now: Now,
        ticket: u64,
        key: Key,
        error: ErrorCode,
        out: &mut Outbox,
    ) {
        let Some(held) = self
            .verifications
            .take_held(key, |held| held.ticket == ticket)
        else {
            return;
        };
        let batch = held.first;
        if error != ErrorCode::NONE {
            self.verifications.failures += 1;
            self.responses.add(
                batch.recipient.place,
                verification_failure(error, &batch),
                out,
            );
        } else {
            let slot = self.leading(key.0).map(|(slot, _)| slot);
            let checked = slot.and_then(|slot| {
                let partition = occupied(&mut self.slots, slot);
                self.verifications
                    .check_verified(partition, now, held.leader_epoch, &batch)
            });
            match checked {
                Ok(()) => self.produce_part(now, batch.recipient, batch.part, batch.version, out),
                Err(error) => self.reject_or_await_switch(batch, error, out),
            }
        }
        for batch in held.later {
            self.verify_and_produce(now, batch, out);
        }
    }

    /// A marker is staged: no batch of its transaction may follow it.
    pub(super) fn invalidate_verification(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        marker: &TxnMarker,
        out: &mut Outbox,
    ) {
        let partition = self.slot(slot);
        partition.append_queue.on_marker(marker);
        let key = (partition.id, marker.producer_id);
        self.verifications.first_sequences.remove(&key);
        let is_ended = |batch: &TransactionalBatch| marker.may_end(batch.header.producer_epoch);
        let Some(held) = self
            .verifications
            .take_held(key, |held| is_ended(&held.first))
        else {
            return;
        };
        for batch in std::iter::once(held.first).chain(held.later) {
            // WriteTxnMarkers v1 does not say whether the epoch was bumped. For a producer that bumps it, the marker
            // may belong to the previous transaction, so the coordinator is asked again.
            if is_ended(&batch) && !batch.adds_partition() {
                batch.reject(
                    &mut self.responses,
                    error_after(marker, batch.header.producer_epoch),
                    out,
                );
            } else {
                self.verify_and_produce(now, batch, out);
            }
        }
    }

    /// The broker stops: producers retry at the next leader.
    pub(crate) fn reject_held_batches(&mut self, out: &mut Outbox) {
        for held in std::mem::take(&mut self.verifications.held).into_values() {
            for batch in std::iter::once(held.first).chain(held.later) {
                batch.reject(&mut self.responses, ErrorCode::NOT_LEADER_OR_FOLLOWER, out);
            }
        }
    }

    /// A batch that waits for a switch of log directories is verified afterwards.
    #[cold]
    fn reject_or_await_switch(
        &mut self,
        batch: TransactionalBatch,
        error: ErrorCode,
        out: &mut Outbox,
    ) {
        match self.reserve_parking(&batch.part, error) {
            Some(queue) => queue.park_unvalidated(Unvalidated::Transactional(batch)),
            None => batch.reject(&mut self.responses, error, out),
        }
    }
}

/// The error for a batch that its transaction's marker has overtaken.
pub(super) fn error_after(marker: &TxnMarker, epoch: ProducerEpoch) -> ErrorCode {
    if epoch < marker.producer_epoch {
        ErrorCode::INVALID_PRODUCER_EPOCH
    } else {
        ErrorCode::INVALID_TXN_STATE
    }
}

/// Translates a coordinator's error into one that producers handle in a produce response.
fn verification_failure(cause: ErrorCode, batch: &TransactionalBatch) -> Produced {
    let error = match cause {
        ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::TRANSACTION_ABORTABLE if batch.version < ABORTABLE_FROM => {
            ErrorCode::INVALID_TXN_STATE
        }
        ErrorCode::CONCURRENT_TRANSACTIONS if batch.adds_partition() => cause,
        // Every client retries this one, and without a metadata refresh.
        ErrorCode::CONCURRENT_TRANSACTIONS
        | ErrorCode::NETWORK_EXCEPTION
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::NOT_COORDINATOR => ErrorCode::NOT_ENOUGH_REPLICAS,
        _ => cause,
    };
    let message = match error {
        ErrorCode::INVALID_TXN_STATE => {
            "the partition is not part of an ongoing transaction".to_owned()
        }
        ErrorCode::NOT_ENOUGH_REPLICAS => format!(
            "failed to verify the transaction with its coordinator: {}",
            cause.name()
        ),
        _ => return Produced::refused(error),
    };
    Produced {
        why: Some(Box::new(WhyRefused {
            records: Vec::new(),
            message,
        })),
        ..Produced::refused(error)
    }
}
