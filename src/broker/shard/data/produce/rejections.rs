//! The errors of rejected batches, and their traces in metrics and diagnostics.

use crate::batch::Fault;
use crate::log::Refused;
use crate::mail::{Produced, WhyRefused};
use crate::metrics::Excess;
use crate::shard::data::partition::Partition;
use crate::shard::data::partitions::{PartitionSlot, Partitions};
use crate::types::Now;
use crate::wire::ErrorCode;

impl Partitions {
    /// Rejects an invalid batch of `bytes`, and records it if a size limit is the cause.
    #[cold]
    pub(super) fn reject_batch(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        fault: &Fault,
        bytes: usize,
    ) -> Produced {
        let excess = |limit, limit_bytes: usize, bytes: usize| Excess {
            limit,
            limit_bytes: limit_bytes as u64,
            bytes: bytes as u64,
        };
        match *fault {
            // This broker's clock may be the wrong one, so the producer is to retry until the cluster's time is known.
            Fault::Records {
                timestamp: true, ..
            } if self.env.clock.is_unconfirmed(now) => {
                return Produced::refused(ErrorCode::LEADER_NOT_AVAILABLE);
            }
            Fault::TooLarge { size, max } => {
                self.record_excess(now, slot, excess("max.message.bytes", max, size));
            }
            Fault::RecordTooLarge { bytes, most } => {
                let excess = excess("max.decompressed.message.bytes", most, bytes);
                self.record_excess(now, slot, excess);
            }
            _ => {}
        }
        refuse_in(self.slot(slot), fault, bytes)
    }

    /// Records a batch that the log has rejected, if its size is the cause.
    #[cold]
    pub(super) fn record_rejected_append(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        why: &Refused,
        bytes: u64,
    ) {
        if matches!(why, Refused::SegmentTooSmall) {
            let excess = Excess {
                limit: "segment.bytes",
                limit_bytes: u64::from(self.slot(slot).config.segment_bytes),
                bytes,
            };
            self.record_excess(now, slot, excess);
        }
    }

    fn record_excess(&mut self, now: Now, slot: PartitionSlot, excess: Excess) {
        let topic = self.slot(slot).topic.clone();
        self.metrics
            .oversized
            .record(now, excess, Some(&topic), None);
    }
}

/// Refuses a record set of so many bytes, and counts it as Kafka does.
fn refuse_in(partition: &mut Partition, fault: &Fault, bytes: usize) -> Produced {
    let mut refused = refuse_fault(fault);
    match refused.error {
        ErrorCode::MESSAGE_TOO_LARGE => partition.traffic.bytes_rejected += bytes as u64,
        // Nor does Kafka call this a failed request.
        ErrorCode::CORRUPT_MESSAGE => {}
        _ => {
            partition.traffic.produces_failed += 1;
            // Kafka tells where the log begins once a batch has got that far.
            if !matches!(
                fault,
                Fault::NoBatch | Fault::OldMagic(_) | Fault::TwoBatches
            ) {
                refused.log_start = partition.store.log().log_start();
            }
        }
    }
    refused
}

/// The table from what is wrong with a batch to Kafka's code for it.
fn refuse_fault(fault: &Fault) -> Produced {
    let error = match fault {
        Fault::Length(_) | Fault::UnknownMagic(_) | Fault::Size(_) | Fault::Crc { .. } => {
            ErrorCode::CORRUPT_MESSAGE
        }
        Fault::ZstdTooEarly { .. } => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
        Fault::TooLarge { .. } | Fault::TooLargeInflated { .. } => ErrorCode::MESSAGE_TOO_LARGE,
        Fault::UnknownCodec(_)
        | Fault::OffsetDelta { .. }
        | Fault::Undecodable(_)
        | Fault::UnsupportedFrame(_) => ErrorCode::UNKNOWN_SERVER_ERROR,
        Fault::Records {
            timestamp: true, ..
        } => ErrorCode::INVALID_TIMESTAMP,
        Fault::NoBatch
        | Fault::OldMagic(_)
        | Fault::TwoBatches
        | Fault::BaseOffset(_)
        | Fault::Count { .. }
        | Fault::Control
        | Fault::NoSequence
        | Fault::Records { .. }
        | Fault::BytesRemain
        | Fault::RecordsMissing
        | Fault::RecordLength
        | Fault::RecordTooLarge { .. }
        | Fault::Varint
        | Fault::RecordHeaders => ErrorCode::INVALID_RECORD,
    };
    let mut produced = Produced::refused(error);
    let records = match fault {
        Fault::Records { first, .. } => &first[..],
        _ => &[],
    };
    produced.why = Some(Box::new(WhyRefused {
        records: records
            .iter()
            .map(|record| (record.index, record.to_string()))
            .collect(),
        message: fault.to_string(),
    }));
    produced
}

/// The same for what the log refuses. A duplicate is not an error.
pub(crate) fn refuse(refused: &Refused) -> Produced {
    match refused {
        Refused::OutOfOrderSequence { .. } => {
            Produced::refused(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
        }
        Refused::BehindFailedBatch => Produced::refused(ErrorCode::KAFKA_STORAGE_ERROR),
        Refused::StaleEpoch { .. } => Produced::refused(ErrorCode::INVALID_PRODUCER_EPOCH),
        Refused::BesideTransaction => Produced::refused(ErrorCode::INVALID_TXN_STATE),
        Refused::SegmentTooSmall => Produced::refused(ErrorCode::RECORD_LIST_TOO_LARGE),
        Refused::Duplicate { .. } => unreachable!("a duplicate is answered like the original"),
    }
}

/// The error of a write to a mirror topic. No client retries it.
pub(crate) const READ_ONLY: ErrorCode = ErrorCode::POLICY_VIOLATION;

#[cold]
pub(super) fn read_only(topic: &str, mirror: &str) -> Produced {
    let message =
        format!("{topic} is read-only: it belongs to the mirror {mirror}, until that is promoted");
    Produced {
        why: Some(Box::new(WhyRefused {
            records: Vec::new(),
            message,
        })),
        ..Produced::refused(READ_ONLY)
    }
}
