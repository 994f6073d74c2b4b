//! Reads, creates and writes `_schemas`, wherever its leader is. Every call blocks for a few seconds at most.

use super::{Host, View};
use crate::batch::{Builder, Header};
use crate::controller::internal_topics::schemas_topic;
use crate::log::Isolation;
use crate::mail::{CreateTopic, FetchBatches, LeaderCall, LeaderResult, ListOffset, ProduceBatch};
use crate::metadata::{Refusal, Topic};
use crate::shard::{LOG_ENDS_ELSEWHERE, conditional_base_offset};
use crate::shard_env::topic_config;
use crate::sys::{clock, monotonic_us};
use crate::types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, ShardId, TopicId};
use crate::wire::ErrorCode;
use bytes::Bytes;
use crossbeam_channel::bounded;
use millstream_auth::internal::lock;
use millstream_client::internal::mirror_topic;
use std::ops::Range;
use std::sync::Mutex;
use std::thread::sleep;
use std::time::Duration;

/// The time for one read or append, in which a dead leader is usually replaced.
const CALL_US: u64 = 4_000_000;
/// How long after that the shard may take to say that the time is over.
const SHARD_PATIENCE: Duration = Duration::from_secs(1);
const FETCH_BYTES_MAX: usize = 4 << 20;
/// A fetch takes this fraction of the memory at most, because several threads each keep room for its copies.
const FETCHES_PER_MEMORY: usize = 1024;
/// The pause between two looks at something that is about to change.
const POLL: Duration = Duration::from_millis(5);
/// The pause after another broker has not confirmed the leader.
const CONFIRM_PAUSE_US: u64 = 25_000;
/// How long a corrupt batch is fetched again before it is skipped. Repeated fetches make the leader verify and report it,
/// and then repair it if there is another replica.
const VERIFY_US: u64 = 500_000;
const REPAIR_US: u64 = 8_000_000;
/// Corrupt offsets that one read skips. Each takes a fetch, because the header of a corrupt batch cannot be trusted.
const SKIPPED_OFFSETS_MAX: i64 = 64;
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
    /// Records that the log has lost at its end, and whose ids the floor does not cover.
    pub lost_records: i64,
    /// The offsets from the requested one on that are corrupt. If there are any, there are no batches.
    pub corrupt: Range<Offset>,
    /// Committed batches with their decompressed records. There is one at least if an intact offset is within those bounds.
    pub batches: Vec<(Header, Bytes)>,
}

/// When a read first met corruption under the current leader, in microseconds.
#[derive(Default)]
pub(super) struct FirstCorruption(Mutex<Option<((TopicId, LeaderEpoch), u64)>>);

impl FirstCorruption {
    /// Whether the leader has had its time to repair the log.
    fn is_overdue(&self, topic: &Topic) -> bool {
        let Some(partition) = topic.partitions.get(&PartitionIndex(0)) else {
            return false;
        };
        let (leader, now_us) = ((topic.id, partition.leader_epoch), monotonic_us());
        let mut first = lock(&self.0);
        first.take_if(|(earlier, _)| *earlier != leader);
        let patience_us = match partition.replicas.len() {
            1 => VERIFY_US,
            _ => REPAIR_US,
        };
        first.get_or_insert((leader, now_us)).1 + patience_us <= now_us
    }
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
    /// If no leader answers, or a corrupt batch may yet be repaired.
    pub fn read(&self, from: Offset) -> Result<Option<Batches>, String> {
        let deadline_us = monotonic_us() + CALL_US;
        let view = self.confirmed_view(deadline_us)?;
        self.id_floor.observe(view.image.schema_id_floor());
        let name = &self.topic;
        let Some(topic) = view.image.topic(name) else {
            return Ok(None);
        };
        let partition = first_partition(topic);
        let failed = |refusal: Refusal| format!("failed to read {name}: {}", refusal.message);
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
        let bytes_max = FETCH_BYTES_MAX.min(self.memory_bytes / FETCHES_PER_MEMORY) as u32;
        let (mut batches, mut offset) = (Vec::new(), from);
        while (log_start..high_watermark).contains(&offset)
            && offset.0 - from.0 < SKIPPED_OFFSETS_MAX
        {
            let call = FetchBatches {
                partition,
                offset,
                // After a corrupt offset, the fetch only looks for an intact one.
                bytes_max: if offset == from { bytes_max } else { 1 },
            };
            let mut fetched = match self.call(call, deadline_us) {
                // A leader may hold records back, for example under a quota.
                Ok(fetched) if fetched.batches.is_empty() => {
                    sleep(POLL);
                    continue;
                }
                Ok(fetched) => fetched.batches,
                Err(refusal) if refusal.code == ErrorCode::CORRUPT_MESSAGE => Vec::new(),
                Err(refusal) => return Err(failed(refusal)),
            };
            // No CRC covers a base offset, so a batch is no evidence of the log's end.
            if count_below(&fetched, high_watermark) < fetched.len() {
                high_watermark = bound(LATEST)?;
                fetched.truncate(count_below(&fetched, high_watermark));
            }
            if fetched.iter().any(|(it, _)| it.next_offset() > offset) {
                if offset == from {
                    batches = fetched;
                }
                break;
            }
            match self.first_corruption.is_overdue(topic) {
                true => offset.0 += 1,
                false => sleep(POLL),
            }
        }
        let image = self.view()?.image;
        let current = image.partition(partition.topic, partition.index);
        let (_, current) = current.ok_or_else(|| format!("{name} has been deleted"))?;
        Ok(Some(Batches {
            topic_id: partition.topic,
            leader_epoch: current.leader_epoch,
            log_start,
            high_watermark,
            lost_records: self.id_floor.lost_records(high_watermark),
            corrupt: from..offset,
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

    /// After a success, reads see the id floor that a failover has set.
    ///
    /// # Errors
    /// While the topic belongs to a mirror.
    pub fn check_writable(&self) -> Result<(), String> {
        let (name, image) = (&self.topic, self.view()?.image);
        let settings = image.mirror_settings(name);
        match settings.and_then(|it| it.get(mirror_topic::MIRROR)) {
            Some(mirror) => Err(format!(
                "{name} is read-only: it belongs to the mirror {mirror}, until that is promoted"
            )),
            None => Ok(()),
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
        let name = &self.topic;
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
                "the leader of {name} has appended at offset {base} instead of {expected_end}"
            ))),
            Err(refusal) if refusal.code == LOG_ENDS_ELSEWHERE => Err(AppendFailure::Conflict),
            // Only a leader without conditional appends finds fault with this batch.
            Err(refusal) if refusal.code == ErrorCode::INVALID_RECORD => {
                Err(AppendFailure::Refused(format!(
                    "the leader of {name} is Apache Kafka or an older Millstream: upgrade it, or move the partition"
                )))
            }
            Err(refusal) => Err(failure("write to", name, &refusal)),
        }
    }

    fn writable_partition(
        &self,
        expected_end: Offset,
        deadline_us: u64,
    ) -> Result<PartitionId, AppendFailure> {
        let name = &self.topic;
        let mut is_created = false;
        loop {
            let View { image, config } = self.view().map_err(AppendFailure::Unknown)?;
            match image.topic(name) {
                Some(topic) => {
                    let settings = topic_config(&config, &image, name);
                    let expires = settings.retention_ms >= 0 || settings.retention_bytes >= 0;
                    if settings.cleanup_policy.delete && expires {
                        return Err(AppendFailure::Refused(format!(
                            "the retention of {name} would delete schemas: set its cleanup.policy to compact"
                        )));
                    }
                    self.check_other_partitions(topic, deadline_us)?;
                    return Ok(first_partition(topic));
                }
                None if expected_end > Offset(0) => return Err(AppendFailure::Conflict),
                None if !is_created => {
                    let topic = schemas_topic(&config, &image);
                    self.call(CreateTopic { topic }, deadline_us)
                        .map_err(|refusal| failure("create", name, &refusal))?;
                    is_created = true;
                }
                None if monotonic_us() < deadline_us => sleep(POLL),
                None => {
                    let why = format!("this broker has not learned of the new topic {name} yet");
                    return Err(AppendFailure::Unknown(why));
                }
            }
        }
    }

    /// Partitions cannot be removed, so those that were added by mistake are tolerated while they are empty.
    fn check_other_partitions(&self, topic: &Topic, deadline_us: u64) -> Result<(), AppendFailure> {
        let name = &self.topic;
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
            if end.map_err(|refusal| failure("read", name, &refusal))? > Offset(0) {
                return Err(AppendFailure::Refused(format!(
                    "partition {} of {name} has records, but the registry reads only partition 0",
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

/// How many of the first batches end at or before `end`.
fn count_below(batches: &[(Header, Bytes)], end: Offset) -> usize {
    let is_below = |it: &Header| it.base_offset < end && it.next_offset() <= end;
    batches.iter().take_while(|(it, _)| is_below(it)).count()
}

fn first_partition(topic: &Topic) -> PartitionId {
    PartitionId {
        topic: topic.id,
        index: PartitionIndex(0),
    }
}

/// Only the last attempt's error is known. After one that may pass, an earlier attempt may have been appended.
fn failure(verb: &str, name: &str, refusal: &Refusal) -> AppendFailure {
    let why = format!("failed to {verb} {name}: {}", refusal.message);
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
