//! Reads, creates and writes `_schemas`, wherever its leader is. Every call blocks for a few seconds at most.

use super::{Host, View};
use crate::batch::{Builder, Header};
use crate::controller::internal_topics::schemas_topic;
use crate::log::Isolation;
use crate::mail::{CreateTopic, FetchBatches, LeaderCall, LeaderResult, ListOffset, ProduceBatch};
use crate::metadata::{Refusal, SCHEMAS_TOPIC_NAME as TOPIC, Topic};
use crate::prelude::*;
use crate::shard::{LOG_ENDS_ELSEWHERE, conditional_base_offset};
use crate::shard_env::topic_config;
use crate::sys::{clock, monotonic_us};
use crate::types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, ShardId, TopicId};
use crate::wire::ErrorCode;
use bytes::Bytes;
use crossbeam_channel::bounded;
use std::thread::sleep;
use std::time::Duration;

/// The time for one read or append, in which a dead leader is usually replaced.
const CALL_US: u64 = 4_000_000;
/// How long after that the shard may take to say that the time is over.
const SHARD_PATIENCE: Duration = Duration::from_secs(1);
const FETCH_BYTES_MAX: u32 = 4 << 20;
/// The pause between two looks at something that is about to change.
const POLL: Duration = Duration::from_millis(5);
/// The pause after another broker has not confirmed the leader.
const CONFIRM_PAUSE_US: u64 = 25_000;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The result of one read.
pub struct Batches {
    /// Tells a recreated topic from its predecessor.
    pub topic_id: TopicId,
    /// As this broker knows it after the read.
    pub leader_epoch: LeaderEpoch,
    /// The log start offset.
    pub log_start: Offset,
    /// It covers every append that was acknowledged before the read began.
    pub high_watermark: Offset,
    /// No new schema may get a lower id.
    pub id_floor: i32,
    /// Committed batches with their decompressed records. There is one at least if the offset is within those bounds.
    pub batches: Vec<(Header, Bytes)>,
}

/// Why an append is not known to be committed.
pub enum AppendFailure {
    /// The log ends elsewhere, possibly because an earlier attempt of this append has succeeded.
    Conflict,
    /// The batch may be committed, now or later, or never.
    Unknown(String),
    /// Trying again is useless.
    Refused(String),
}

impl Host {
    /// Reads from an offset on, without waiting for new records. `None` if the topic does not exist.
    ///
    /// # Errors
    /// If no leader answers, or a batch is corrupt.
    pub fn read(&self, from: Offset) -> Result<Option<Batches>, String> {
        let deadline_us = monotonic_us() + CALL_US;
        let view = self.confirmed_view(deadline_us)?;
        let Some(partition) = view.image.topic(TOPIC).map(|it| first_partition(it)) else {
            return Ok(None);
        };
        let failed = |refusal: Refusal| format!("failed to read {TOPIC}: {}", refusal.message);
        let bound = |timestamp| {
            let call = ListOffset {
                partition,
                timestamp,
                isolation: Isolation::ReadUncommitted,
            };
            self.call(call, deadline_us).map_err(failed)
        };
        // Unlike a fetch, this fails while a new leader's high watermark may lag behind its predecessor's (KIP-207).
        let (mut high_watermark, log_start) = (bound(LATEST)?, bound(EARLIEST)?);
        let mut batches = Vec::new();
        while (log_start..high_watermark).contains(&from) {
            let call = FetchBatches {
                partition,
                offset: from,
                bytes_max: FETCH_BYTES_MAX,
            };
            batches = self.call(call, deadline_us).map_err(failed)?.batches;
            if let Some((last, _)) = batches.last() {
                high_watermark = high_watermark.max(last.next_offset());
                break;
            }
            // A leader may hold records back, for example under a quota.
            sleep(POLL);
        }
        let image = self.view()?.image;
        let current = image.partition(partition.topic, partition.index);
        let (_, current) = current.ok_or_else(|| format!("{TOPIC} has been deleted"))?;
        Ok(Some(Batches {
            topic_id: partition.topic,
            leader_epoch: current.leader_epoch,
            log_start,
            high_watermark,
            id_floor: image.schema_id_floor(),
            batches,
        }))
    }

    /// A view that has the leader of every append that was acknowledged before this call.
    fn confirmed_view(&self, deadline_us: u64) -> Result<View, String> {
        loop {
            let view = self.view()?;
            match self.witness.confirm(&view, deadline_us) {
                Ok(()) => return Ok(view),
                Err(why) if monotonic_us() + CONFIRM_PAUSE_US >= deadline_us => return Err(why),
                Err(_) => sleep(Duration::from_micros(CONFIRM_PAUSE_US)),
            }
        }
    }

    /// Commits keys and values as one batch, if the log ends at `expected_end`. A missing topic is created.
    ///
    /// # Errors
    /// See [`AppendFailure`].
    pub fn append<'a>(
        &self,
        expected_end: Offset,
        records: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<(), AppendFailure> {
        let deadline_us = monotonic_us() + CALL_US;
        let partition = self.writable_partition(expected_end, deadline_us)?;
        let (mut builder, now) = (Builder::new(Offset(0), LeaderEpoch::UNKNOWN), clock().wall);
        records.for_each(|(key, value)| builder.push(now, Some(key), value, &[]));
        if builder.is_empty() {
            return Ok(());
        }
        let mut batch = builder.finish();
        let base_offset = conditional_base_offset(expected_end).0.to_be_bytes();
        batch[..base_offset.len()].copy_from_slice(&base_offset);
        let records = batch.into();
        match self.call(ProduceBatch { partition, records }, deadline_us) {
            Ok(base) if base == expected_end => Ok(()),
            Ok(base) => Err(AppendFailure::Refused(format!(
                "the leader of {TOPIC} has appended at offset {base} instead of {expected_end}"
            ))),
            Err(refusal) if refusal.code == LOG_ENDS_ELSEWHERE => Err(AppendFailure::Conflict),
            // Only a leader without conditional appends finds fault with this batch.
            Err(refusal) if refusal.code == ErrorCode::INVALID_RECORD => {
                Err(AppendFailure::Refused(format!(
                    "the leader of {TOPIC} is Apache Kafka or an older Millstream: upgrade it, or move the partition"
                )))
            }
            Err(refusal) => Err(failure("write to", &refusal)),
        }
    }

    fn writable_partition(
        &self,
        expected_end: Offset,
        deadline_us: u64,
    ) -> Result<PartitionId, AppendFailure> {
        let mut is_created = false;
        loop {
            let View { image, config } = self.view().map_err(AppendFailure::Unknown)?;
            match image.topic(TOPIC) {
                Some(topic) => {
                    let settings = topic_config(&config, &image, TOPIC);
                    let expires = settings.retention_ms >= 0 || settings.retention_bytes >= 0;
                    if settings.cleanup_policy.delete && expires {
                        return Err(AppendFailure::Refused(format!(
                            "the retention of {TOPIC} would delete schemas: set its cleanup.policy to compact"
                        )));
                    }
                    self.check_other_partitions(topic, deadline_us)?;
                    return Ok(first_partition(topic));
                }
                None if expected_end > Offset(0) => return Err(AppendFailure::Conflict),
                None if !is_created => {
                    let topic = schemas_topic(&config, &image);
                    self.call(CreateTopic { topic }, deadline_us)
                        .map_err(|refusal| failure("create", &refusal))?;
                    is_created = true;
                }
                None if monotonic_us() < deadline_us => sleep(POLL),
                None => {
                    let why = format!("this broker has not learned of the new topic {TOPIC} yet");
                    return Err(AppendFailure::Unknown(why));
                }
            }
        }
    }

    /// Partitions cannot be removed, so those that were added by mistake are tolerated while they are empty.
    fn check_other_partitions(&self, topic: &Topic, deadline_us: u64) -> Result<(), AppendFailure> {
        for index in (1..topic.partitions.len() as i32).map(PartitionIndex) {
            let call = ListOffset {
                partition: PartitionId {
                    topic: topic.id,
                    index,
                },
                timestamp: LATEST,
                isolation: Isolation::ReadUncommitted,
            };
            let end = self.call(call, deadline_us);
            if end.map_err(|refusal| failure("read", &refusal))? > Offset(0) {
                return Err(AppendFailure::Refused(format!(
                    "partition {} of {TOPIC} has records, but the registry reads only partition 0",
                    index.0
                )));
            }
        }
        Ok(())
    }

    /// Calls a leader, on this broker or with its identity on another, and retries until the deadline.
    fn call<C: LeaderCall>(&self, call: C, deadline_us: u64) -> LeaderResult<C> {
        let timed_out = |why: &str| Refusal::new(ErrorCode::REQUEST_TIMED_OUT, why);
        let shards = self.shards().map_err(|why| timed_out(&why))?;
        let timeout_ms = deadline_us.saturating_sub(monotonic_us()) / 1000;
        if timeout_ms == 0 {
            return Err(timed_out("its leader does not answer in time"));
        }
        let (sender, outcomes) = bounded(1);
        shards.run(ShardId(0), move |worker, now, _| {
            let reply = move |outcomes| drop(sender.send(outcomes));
            (worker.engine()).call_leader(now, call.into_ask(), timeout_ms, reply);
        });
        let outcomes = outcomes.recv_timeout(Duration::from_millis(timeout_ms) + SHARD_PATIENCE);
        let result = outcomes
            .ok()
            .and_then(|outcomes| C::results(outcomes).pop());
        result.unwrap_or_else(|| Err(timed_out("this broker is stalled or stopping")))
    }
}

fn first_partition(topic: &Topic) -> PartitionId {
    PartitionId {
        topic: topic.id,
        index: PartitionIndex(0),
    }
}

/// Only the last attempt's error is known. After one that may pass, an earlier attempt may have been appended.
fn failure(verb: &str, refusal: &Refusal) -> AppendFailure {
    let why = format!("failed to {verb} {TOPIC}: {}", refusal.message);
    match refusal.code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
        | ErrorCode::INVALID_REPLICATION_FACTOR
        | ErrorCode::INVALID_TOPIC_EXCEPTION
        | ErrorCode::INVALID_CONFIG
        | ErrorCode::INVALID_TIMESTAMP
        | ErrorCode::MESSAGE_TOO_LARGE
        | ErrorCode::RECORD_LIST_TOO_LARGE
        | ErrorCode::POLICY_VIOLATION => AppendFailure::Refused(why),
        _ => AppendFailure::Unknown(why),
    }
}
