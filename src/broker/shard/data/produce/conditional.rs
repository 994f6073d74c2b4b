//! Conditional appends, which the schema registries of all brokers use instead of electing a writer.
//!
//! A batch for `_schemas` may name in its base offset where it expects the log to end. That offset is negative, and
//! Apache Kafka and older releases refuse every base offset but 0, so no leader appends such a batch unconditionally.
//!
//! The log's end includes batches that are staged or not yet committed. A writer knows only committed ones, so it cannot
//! succeed while another batch is on its way, whichever leader accepted that.

use crate::batch::{Checked, Codec, Rules, check};
use crate::io::Pieces;
use crate::mail::{Produced, WhyRefused};
use crate::shard::data::partitions::{PartitionSlot, Partitions};
use crate::shard::data::waiters::Acks;
use crate::types::{Now, Offset};
use crate::wire::ErrorCode;

/// The error of a condition that does not hold. No other produce gets it.
pub(crate) const LOG_ENDS_ELSEWHERE: ErrorCode = ErrorCode::OFFSET_OUT_OF_RANGE;

/// Leaves out the small negative offsets that a faulty producer might send.
const END_MAX: i64 = 1 << 62;
const BASE_OFFSET_BYTES: usize = size_of::<i64>();

/// The base offset of a batch that is to be appended only if the log ends at `end`.
pub(crate) fn conditional_base_offset(end: Offset) -> Offset {
    Offset(i64::MIN + end.0.clamp(0, END_MAX))
}

/// The condition of a record set, if it has one.
pub(super) fn expected_end(records: &Pieces) -> Option<Offset> {
    if records.len() < BASE_OFFSET_BYTES {
        return None;
    }
    let mut base_offset = [0; BASE_OFFSET_BYTES];
    records.copy_at(0, &mut base_offset);
    let end = i64::from_be_bytes(base_offset).checked_sub(i64::MIN)?;
    (end <= END_MAX).then_some(Offset(end))
}

impl Partitions {
    /// Whether the partition is one of the registry's topic.
    pub(in crate::shard::data) fn takes_conditions(&mut self, slot: PartitionSlot) -> bool {
        let (partition, env) = self.slot_with_env(slot);
        *partition.topic == *env.config.registry_topic()
    }

    /// Returns the batch without its condition if that holds. The caller must append it at once.
    pub(super) fn check_condition(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        acks: Acks,
        records: &Pieces,
        expected_end: Offset,
        rules: &Rules,
    ) -> Result<(Checked, Pieces), Produced> {
        let refused = |error, message: String| Produced {
            why: Some(Box::new(WhyRefused {
                records: Vec::new(),
                message,
            })),
            ..Produced::refused(error)
        };
        let mut bytes = records.to_vec();
        bytes[..BASE_OFFSET_BYTES].fill(0);
        let checked = check([&bytes[..]].into_iter(), bytes.len(), rules)
            .map_err(|fault| self.reject_batch(now, slot, &fault, bytes.len()))?;
        let header = &checked.header;
        // Any other batch may have to wait, or be answered as a duplicate.
        let is_plain = header.codec() == Some(Codec::None)
            && !header.has_producer()
            && !header.is_transactional();
        if !is_plain || acks == Acks::Leader {
            let message = "a conditional append needs acks=all, and an uncompressed batch without a producer id";
            return Err(refused(ErrorCode::INVALID_RECORD, message.into()));
        }
        let partition = self.slot(slot);
        if !partition.append_queue.is_empty() {
            let message = "other batches wait to be appended";
            return Err(refused(ErrorCode::LEADER_NOT_AVAILABLE, message.into()));
        }
        let end = partition.store.log().next_offset();
        if end != expected_end {
            let message = format!("the log ends at offset {end}, not at {expected_end}");
            return Err(refused(LOG_ENDS_ELSEWHERE, message));
        }
        Ok((checked, Pieces::from(&bytes[..checked.size])))
    }
}
