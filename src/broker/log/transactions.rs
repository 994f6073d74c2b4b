//! A leader's checks for transactional batches and markers. They take staged batches into account.

use super::machine::Log;
use super::producers::Marker;
use crate::batch::Builder;
use crate::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

/// A coordinator's decision to commit or abort a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TxnMarker {
    /// The producer.
    pub producer_id: ProducerId,
    /// The producer's epoch after the transaction.
    pub producer_epoch: ProducerEpoch,
    /// The leader epoch of the coordinator's partition of `__transaction_state`.
    pub coordinator_epoch: i32,
    /// Commit or abort.
    pub is_commit: bool,
    /// From 2 on, `producer_epoch` is above that of the transaction's records (KIP-890). It is not stored.
    pub transaction_version: i8,
}

/// The source of a batch, which selects the checks that apply to it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AppendOrigin {
    /// Epoch, sequence numbers and duplicates are checked.
    Client,
    /// A group coordinator's batches all start at sequence 0, so only the epoch is checked.
    Coordinator,
    /// A control batch that has passed [`Log::check_marker`].
    Marker(Marker),
}

/// The epoch that is outdated in a marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fenced {
    Producer,
    Coordinator,
}

impl TxnMarker {
    /// The control batch, without offset and leader epoch.
    pub(crate) fn encode(&self, now: Timestamp) -> Vec<u8> {
        let mut batch = Builder::new(Offset(0), LeaderEpoch::UNKNOWN)
            .producer(self.producer_id, self.producer_epoch, -1)
            .transactional()
            .control();
        // Version 0, then the coordinator epoch.
        let mut value = [0; 6];
        value[2..].copy_from_slice(&self.coordinator_epoch.to_be_bytes());
        batch.push_control(now, self.is_commit.into(), &value);
        batch.finish()
    }

    /// Whether it can end a transaction whose records have this epoch.
    pub(crate) fn may_end(&self, epoch: ProducerEpoch) -> bool {
        // The largest epoch cannot be bumped.
        if self.transaction_version >= 2 && epoch.0 < i16::MAX {
            self.producer_epoch > epoch
        } else {
            self.producer_epoch >= epoch
        }
    }
}

impl Log {
    /// The producer of the first open transaction, and the timestamp of its last batch.
    pub(crate) fn blocking_producer(&self) -> Option<(ProducerId, Timestamp)> {
        self.producers.first_open_producer()
    }

    /// The producer's epoch, if the log has state for it.
    pub(crate) fn producer_epoch(&self, id: ProducerId) -> Option<ProducerEpoch> {
        self.staged_producer(id).map(|producer| producer.epoch)
    }

    /// Whether the producer is at this epoch and has records that no marker follows.
    pub(crate) fn has_open_transaction(&self, id: ProducerId, epoch: ProducerEpoch) -> bool {
        self.staged_producer(id)
            .is_some_and(|producer| producer.epoch == epoch && producer.open_since.is_some())
    }

    /// Validates a marker, and returns the origin to stage it with. A repeated marker is accepted while no
    /// transaction is open: coordinators retry, and resend their markers after a failover (KAFKA-19999).
    pub(crate) fn check_marker(&self, marker: &TxnMarker) -> Result<AppendOrigin, Fenced> {
        if let Some(producer) = self.staged_producer(marker.producer_id) {
            let is_repeat =
                marker.producer_epoch == producer.epoch && producer.open_since.is_none();
            if !marker.may_end(producer.epoch) && !is_repeat {
                return Err(Fenced::Producer);
            }
            if marker.coordinator_epoch < producer.coordinator_epoch {
                return Err(Fenced::Coordinator);
            }
        }
        Ok(AppendOrigin::Marker(Marker {
            commit: marker.is_commit,
            coordinator_epoch: marker.coordinator_epoch,
        }))
    }
}
