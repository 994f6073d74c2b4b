//! A partition's append queue: the batches that have arrived and cannot go to the log yet. It performs no I/O.
//!
//! Entries leave in arrival order, and any head but a ready batch blocks the queue. Only a batch that is rejected for its
//! schema ids leaves out of turn.
//!
//! While the log is closed for a switch of log directories, batches are *parked* beside the entries. The switch cannot
//! finish before the queue is empty, so parked batches do not count as entries.

use super::Recipient;
use super::verification::{TransactionalBatch, error_after};
use crate::batch::{Checked, Fault};
use crate::io::Pieces;
use crate::log::TxnMarker;
use crate::mail::ProducePart;
use crate::types::{ProducerEpoch, ProducerId};
use crate::wire::ErrorCode;
use std::collections::VecDeque;

#[derive(Default)]
pub(in crate::shard::data) struct AppendQueue {
    entries: VecDeque<Entry>,
    parked: Option<Box<Parked>>,
}

// Nearly every entry is a batch, and a box would cost each an allocation.
#[allow(clippy::large_enum_variant)]
enum Entry {
    Batch(QueuedBatch, Stage),
    Paused(PauseReason),
}

enum Stage {
    /// A job has the records.
    Validating(ValidationId),
    /// The schema registry is asked for an id that the records use.
    AwaitingSchemaIds(ValidationId, Records),
    Ready(Result<Records, Fault>),
}

/// Why all later batches wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PauseReason {
    /// A new leader compares its log with the remote tier.
    RemoteTierCheck,
    /// The log closes for a switch of log directories as soon as the earlier batches are written.
    DirectorySwitch,
}

/// Names a queued batch to the job or the lookup that it waits for. A shard uses each id once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ValidationId(pub(super) u64);

/// The bytes of a batch, and what validation has found in them.
pub(super) struct Records {
    pub(super) checked: Checked,
    pub(super) pieces: Pieces,
}

impl Records {
    pub(super) fn take(checked: &Checked, pieces: &mut Pieces) -> Records {
        Records {
            checked: *checked,
            pieces: std::mem::take(pieces),
        }
    }
}

/// What the queue keeps of a batch at every stage.
pub(super) struct QueuedBatch {
    recipient: Recipient,
    is_compressed: bool,
    /// The producer of a transactional batch.
    transaction: Option<(ProducerId, ProducerEpoch)>,
    /// The error that the batch gets because its transaction or the leadership has ended while it was queued.
    cancellation: Option<ErrorCode>,
}

impl QueuedBatch {
    pub(super) fn new(recipient: Recipient, checked: &Checked) -> Self {
        let header = &checked.header;
        QueuedBatch {
            recipient,
            is_compressed: header.codec_id() != 0,
            transaction: (header.is_transactional())
                .then_some((header.producer_id, header.producer_epoch)),
            cancellation: None,
        }
    }

    pub(super) fn recipient(&self) -> Recipient {
        self.recipient
    }

    pub(super) fn cancellation(&self) -> Option<ErrorCode> {
        self.cancellation
    }
}

/// A batch whose validation has ended and whose turn has come.
pub(super) struct ReadyBatch {
    pub(super) batch: QueuedBatch,
    pub(super) result: Result<Records, Fault>,
}

/// A record set that has found the log closed. It starts over when the switch has ended.
pub(super) enum Unvalidated {
    /// With the version of its request.
    Plain(Recipient, ProducePart, i16),
    Transactional(TransactionalBatch),
}

impl Unvalidated {
    pub(super) fn recipient(&self) -> Recipient {
        match self {
            Unvalidated::Plain(recipient, ..) => *recipient,
            Unvalidated::Transactional(batch) => batch.recipient,
        }
    }
}

/// The batches that wait for a closed log.
#[derive(Default)]
pub(super) struct Parked {
    /// These were queued before the log closed, so they precede the others.
    pub(super) validated: Vec<ReadyBatch>,
    pub(super) unvalidated: Vec<Unvalidated>,
}

impl AppendQueue {
    /// Whether the queue has no entry, so that a new batch may go straight to an open log.
    #[inline(always)]
    pub(in crate::shard::data) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Queues a batch that waits only for its turn.
    pub(super) fn push_ready(&mut self, batch: QueuedBatch, records: Records) {
        let stage = Stage::Ready(Ok(records));
        self.entries.push_back(Entry::Batch(batch, stage));
    }

    /// Queues a batch whose records are validated elsewhere, until [`AppendQueue::complete`] or [`AppendQueue::remove`].
    pub(super) fn push_validating(&mut self, id: ValidationId, batch: QueuedBatch) {
        let stage = Stage::Validating(id);
        self.entries.push_back(Entry::Batch(batch, stage));
    }

    /// Ends a validation, and returns whether the batch came compressed. Returns `None`, and changes nothing, if no batch is
    /// being validated under that id.
    #[must_use]
    pub(super) fn complete(
        &mut self,
        id: ValidationId,
        result: Result<Records, Fault>,
    ) -> Option<bool> {
        let (_, batch, stage) = self.validating(id)?;
        *stage = Stage::Ready(result);
        Some(batch.is_compressed)
    }

    /// Ends a validation by taking its batch out of the queue.
    pub(super) fn remove(&mut self, id: ValidationId) -> Option<Recipient> {
        let (position, batch, _) = self.validating(id)?;
        let recipient = batch.recipient;
        self.entries.remove(position);
        Some(recipient)
    }

    /// Keeps the records of a batch in validation during a lookup of schema ids. Returns whether there is such a batch.
    #[must_use]
    pub(super) fn await_schema_ids(&mut self, id: ValidationId, records: Records) -> bool {
        self.validating(id)
            .map(|(_, _, stage)| *stage = Stage::AwaitingSchemaIds(id, records))
            .is_some()
    }

    /// Returns the records of a batch that has waited for schema ids. Its validation continues.
    pub(super) fn resume_validation(&mut self, id: ValidationId) -> Option<Records> {
        let (_, _, stage) = self
            .batches()
            .find(|(_, _, stage)| matches!(stage, Stage::AwaitingSchemaIds(it, _) if *it == id))?;
        match std::mem::replace(stage, Stage::Validating(id)) {
            Stage::AwaitingSchemaIds(_, records) => Some(records),
            _ => unreachable!("the stage was just matched"),
        }
    }

    /// Takes the head, if it is a ready batch.
    pub(super) fn pop_ready(&mut self) -> Option<ReadyBatch> {
        let is_ready = |entry: &mut Entry| matches!(entry, Entry::Batch(_, Stage::Ready(_)));
        match self.entries.pop_front_if(is_ready)? {
            Entry::Batch(batch, Stage::Ready(result)) => Some(ReadyBatch { batch, result }),
            _ => unreachable!("the entry was just matched"),
        }
    }

    /// Blocks the batches that arrive from now on, until [`AppendQueue::resume`].
    pub(super) fn pause(&mut self, reason: PauseReason) {
        self.entries.push_back(Entry::Paused(reason));
    }

    /// Whether that pause is the head: all earlier batches have left.
    pub(super) fn is_paused_by(&self, reason: PauseReason) -> bool {
        matches!(self.entries.front(), Some(Entry::Paused(head)) if *head == reason)
    }

    /// Ends that pause if it is the head, and returns whether it was.
    pub(super) fn resume(&mut self, reason: PauseReason) -> bool {
        self.is_paused_by(reason) && self.entries.pop_front().is_some()
    }

    /// Has every queued batch fail with that error when its turn comes.
    pub(super) fn cancel_all(&mut self, error: ErrorCode) {
        for (_, batch, _) in self.batches() {
            batch.cancellation = Some(error);
        }
    }

    /// Cancels the queued batches of the transaction that a marker ends. Markers bypass the queue.
    pub(super) fn on_marker(&mut self, marker: &TxnMarker) {
        for (_, batch, _) in self.batches() {
            if let Some((producer, epoch)) = batch.transaction
                && producer == marker.producer_id
                && marker.may_end(epoch)
            {
                batch.cancellation = Some(error_after(marker, epoch));
            }
        }
    }

    pub(super) fn has_transactional_batch(&self, producer: ProducerId) -> bool {
        self.entries.iter().any(|entry| match entry {
            Entry::Batch(batch, _) => batch.transaction.is_some_and(|(id, _)| id == producer),
            Entry::Paused(_) => false,
        })
    }

    /// Parks a batch from [`AppendQueue::pop_ready`] that has found the log closed.
    pub(super) fn park(&mut self, ready: ReadyBatch) {
        self.parked.get_or_insert_default().validated.push(ready);
    }

    pub(super) fn park_unvalidated(&mut self, batch: Unvalidated) {
        self.parked.get_or_insert_default().unvalidated.push(batch);
    }

    /// Queues the validated of the parked batches again. Returns the others, which the caller submits after them.
    pub(super) fn unpark(&mut self) -> Vec<Unvalidated> {
        let parked = self.take_parked();
        for ReadyBatch { batch, result } in parked.validated {
            let stage = Stage::Ready(result);
            self.entries.push_back(Entry::Batch(batch, stage));
        }
        parked.unvalidated
    }

    pub(super) fn take_parked(&mut self) -> Parked {
        self.parked.take().map_or_else(Parked::default, |it| *it)
    }

    /// The queued batches with their positions.
    fn batches(&mut self) -> impl Iterator<Item = (usize, &mut QueuedBatch, &mut Stage)> {
        let entries = self.entries.iter_mut().enumerate();
        entries.filter_map(|(position, entry)| match entry {
            Entry::Batch(batch, stage) => Some((position, batch, stage)),
            Entry::Paused(_) => None,
        })
    }

    fn validating(&mut self, id: ValidationId) -> Option<(usize, &mut QueuedBatch, &mut Stage)> {
        self.batches()
            .find(|(_, _, stage)| matches!(stage, Stage::Validating(it) if *it == id))
    }
}

#[cfg(test)]
mod tests;
