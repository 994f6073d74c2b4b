//! The rules that a batch must meet, and the validation that is too slow for the shard's thread.
//!
//! The shard checks the header and the CRC of every batch, and the records of an uncompressed one. A job decompresses a
//! batch if its topic demands that or another codec, or if the batch is a sample of its connection or its partition. The
//! batch keeps its place in the append queue meanwhile.

use super::queue::{Inspection, QueuedBatch, Records, ValidationId};
use crate::batch::{Checked, Codec, Fault, Look, Rules, Target, TimestampType};
use crate::config::{self, Compression, TopicConfig};
use crate::io::Pieces;
use crate::job::Job;
use crate::limits::INFLATED_BYTES_MAX;
use crate::mail::{Outbox, Produced};
use crate::metrics::WaitFor;
use crate::shard::data::partitions::{PartitionSlot, Partitions, occupied};
use crate::shard_env::ShardEnv;
use crate::store::Conversion;
use crate::store::jobs::Inspect;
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
        let (topic, checked, rules) = (partition.id.topic, conversion.checked, conversion.rules);
        let then = after_job(slot, id, rules);
        if rules.compressed == Look::Later || checked.has_doubtful_times {
            submit_validation(env, now, topic, slot, conversion, out, then);
        } else {
            let pieces = conversion.pieces;
            let job = Inspect {
                pieces,
                checked,
                rules,
            };
            submit_validation(env, now, topic, slot, job, out, then);
        }
    }

    /// Inspects the compressed batches that were queued on the strength of their headers behind a faulty one.
    fn inspect_skipped(&mut self, now: Now, slot: PartitionSlot, rules: Rules, out: &mut Outbox) {
        let (partition, env) = self.slot_with_env(slot);
        let topic = partition.id.topic;
        partition
            .append_queue
            .inspect_skipped(|Records { checked, pieces }| {
                let id = ValidationId(env.next_ticket());
                let job = Inspect {
                    pieces,
                    checked,
                    rules,
                };
                submit_validation(env, now, topic, slot, job, out, after_job(slot, id, rules));
                id
            });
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
        let partition = occupied(&mut self.slots, slot);
        let completed = partition.append_queue.complete(id, result);
        let (inspection, result) = completed.expect(STAYS_QUEUED);
        if let Ok(Records { checked, .. }) = result
            && checked.timestamp_type == TimestampType::CreateTime
        {
            partition.times.saw(&checked.header, checked.max_timestamp);
        }
        if let Inspection::Full(checks) = inspection {
            self.metrics.batches_inspected += 1;
            match result {
                Ok(records) => {
                    if let Some(checks) = checks {
                        checks.record_pass(&records.checked.header);
                    }
                }
                // Neither a size limit nor this broker's clock says anything about the client.
                Err(
                    Fault::TooLarge { .. }
                    | Fault::TooLargeInflated { .. }
                    | Fault::RecordTooLarge { .. },
                ) => {}
                Err(Fault::Records {
                    timestamp: true, ..
                }) if self.env.clock.is_unconfirmed(now) => {}
                Err(fault) => {
                    self.metrics.batches_faulty += 1;
                    if let Some(checks) = checks {
                        checks.record_fault(now, &partition.topic, fault);
                    }
                }
            }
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

/// The continuation of the job that validates a queued batch.
fn after_job(
    slot: PartitionSlot,
    id: ValidationId,
    rules: Rules,
) -> impl FnOnce(&mut Partitions, Now, JobResult, &mut Outbox) + Send + Sync + 'static {
    move |partitions, now, result, out| {
        if result.is_err() {
            partitions.inspect_skipped(now, slot, rules, out);
        }
        let result = result.map(|(checked, pieces)| Records { checked, pieces });
        partitions.complete_validation(now, slot, id, result, out);
    }
}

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
