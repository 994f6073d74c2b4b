//! The rules that a batch must meet, and the validation that is too slow for the shard's thread.
//!
//! The shard checks the header and the CRC of every batch, and the records of an uncompressed one. A job decompresses and
//! checks the others, or converts a batch to its topic's codec. The batch keeps its place in the append queue meanwhile.
//!
//! With `millstream.produce.validation=batch`, a compressed batch goes to a job only if a rule of its topic concerns single
//! records, or if its maximum timestamp is implausible.

use super::queue::{QueuedBatch, Records, ValidationId};
use crate::batch::{Checked, Codec, Fault, Look, Rules, Target, TimestampType};
use crate::config::{self, Compression, TopicConfig};
use crate::io::Pieces;
use crate::job::Job;
use crate::limits::INFLATED_BYTES_MAX;
use crate::mail::{Outbox, Produced};
use crate::metrics::WaitFor;
use crate::shard::data::partitions::{PartitionSlot, Partitions};
use crate::shard_env::ShardEnv;
use crate::store::Conversion;
use crate::types::{Now, Timestamp, TopicId};

/// How the batches of one request are validated for one topic.
pub(super) struct TopicRules {
    /// The configuration that the rules come from. The pointer is only compared: no configuration is replaced during a
    /// request.
    pub(super) config: *const TopicConfig,
    pub(super) rules: Rules,
    /// The codec that the topic demands.
    pub(super) target: Option<Target>,
}

impl TopicRules {
    #[inline]
    pub(super) fn new(config: &TopicConfig, env: &ShardEnv, now: Now, version: i16) -> TopicRules {
        let validate_all = env.config.validate_records;
        // To a clock that is behind, every record would come from the future.
        let behind_ms = env.clock.behind_ms(now);
        let target = target(config);
        // Larger records are not inflated anyway.
        let is_bounded = (config.record_bytes_max as usize) < INFLATED_BYTES_MAX;
        // A header has the largest timestamp, but not the smallest.
        let limits_age = config.timestamp_before_max_ms < i64::MAX
            && config.timestamp_type == config::TimestampType::CreateTime;
        let inspects = validate_all || config.cleanup_policy.compact || is_bounded || limits_age;
        let rules = Rules {
            max_message_bytes: config.max_message_bytes as usize,
            record_bytes_max: config.record_bytes_max as usize,
            compacted: config.cleanup_policy.compact,
            timestamp_type: match config.timestamp_type {
                config::TimestampType::CreateTime => TimestampType::CreateTime,
                config::TimestampType::LogAppendTime => TimestampType::LogAppendTime,
            },
            timestamp_before_max_ms: config.timestamp_before_max_ms,
            timestamp_after_max_ms: config.timestamp_after_max_ms.saturating_add(behind_ms),
            // Records with an early stamp would expire as soon as the clock is corrected.
            now: match config.timestamp_type {
                config::TimestampType::CreateTime => now.wall,
                config::TimestampType::LogAppendTime => {
                    Timestamp(now.wall.0.saturating_add(behind_ms))
                }
            },
            produce_version: version,
            compressed: match inspects || target.is_some() {
                true => Look::Later,
                false => Look::Header,
            },
        };
        TopicRules {
            config,
            rules,
            target,
        }
    }
}

/// The codec that a topic wants for its batches, if it wants one.
fn target(config: &TopicConfig) -> Option<Target> {
    let target = |codec, level| Some(Target { codec, level });
    match config.compression {
        Compression::Producer => None,
        Compression::Uncompressed => Some(Target::new(Codec::None)),
        Compression::Gzip => target(Codec::Gzip, config.gzip_level),
        Compression::Snappy => Some(Target::new(Codec::Snappy)),
        Compression::Lz4 => target(Codec::Lz4, config.lz4_level),
        Compression::Zstd => target(Codec::Zstd, config.zstd_level),
    }
}

impl Partitions {
    /// Queues a batch whose validation is not complete. Later batches wait for it.
    pub(super) fn begin_validation(
        &mut self,
        slot: PartitionSlot,
        batch: QueuedBatch,
    ) -> ValidationId {
        let id = ValidationId(self.env.next_ticket());
        self.slot(slot).append_queue.push_validating(id, batch);
        id
    }

    /// Queues a batch, and has a job validate its records and convert them to the topic's codec.
    pub(super) fn validate_in_job(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        batch: QueuedBatch,
        conversion: Conversion,
        out: &mut Outbox,
    ) {
        let id = self.begin_validation(slot, batch);
        let (partition, env) = self.slot_with_env(slot);
        let then = move |partitions: &mut Partitions, now, result: JobResult, out: &mut Outbox| {
            let result = result.map(|(checked, pieces)| Records { checked, pieces });
            partitions.complete_validation(now, slot, id, result, out);
        };
        submit_validation(env, now, partition.id.topic, slot, conversion, out, then);
    }

    /// Records the result of a validation, and appends the batches that have waited for it.
    pub(super) fn complete_validation(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        id: ValidationId,
        result: Result<Records, Fault>,
        out: &mut Outbox,
    ) {
        let is_faulty = result.as_ref().is_err_and(|fault| match fault {
            // Neither a size limit nor this broker's clock says anything about the client.
            Fault::TooLarge { .. }
            | Fault::TooLargeInflated { .. }
            | Fault::RecordTooLarge { .. } => false,
            Fault::Records {
                timestamp: true, ..
            } => !self.env.clock.is_unconfirmed(now),
            _ => true,
        });
        let is_compressed = self.slot(slot).append_queue.complete(id, result);
        if is_compressed.expect(STAYS_QUEUED) {
            self.metrics.batches_inspected += 1;
            self.metrics.batches_faulty += u64::from(is_faulty);
        }
        self.append_ready(now, slot, out);
    }

    /// Rejects a batch in validation at once, and appends the batches that have waited for it.
    pub(super) fn fail_validation(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        id: ValidationId,
        rejection: Produced,
        out: &mut Outbox,
    ) {
        let recipient = self.slot(slot).append_queue.remove(id).expect(STAYS_QUEUED);
        self.responses.add(recipient.place, rejection, out);
        self.append_ready(now, slot, out);
    }
}

/// A partition leaves its slot only with an empty queue, and a cancelled batch waits for its turn.
pub(super) const STAYS_QUEUED: &str = "a batch stays queued until its validation ends";

type JobResult = Result<(Checked, Pieces), Fault>;

/// Runs a job on a batch of the partition in that slot, in its topic's turn, and records the wait for the history.
pub(super) fn submit_validation<J: Job>(
    env: &mut ShardEnv,
    now: Now,
    topic: TopicId,
    slot: PartitionSlot,
    job: J,
    out: &mut Outbox,
    then: impl FnOnce(&mut Partitions, Now, J::Output, &mut Outbox) + Send + Sync + 'static,
) {
    let queued_us = now.monotonic_us;
    env.submit_for(
        topic,
        job,
        out,
        move |partitions: &mut Partitions, _, now, result, out| {
            let waits = &mut partitions.metrics.waits;
            waits.record(WaitFor::Compression, queued_us, now.monotonic_us);
            then(partitions, now, result, out);
            partitions.wake(slot);
        },
    );
}
