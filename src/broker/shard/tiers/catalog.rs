//! Reads and writes `__remote_log_metadata` for the whole broker, on shard 0, wherever its partitions are led.
//!
//! Each of its partitions has at most one pass of its replay and one write in flight, and none waits for another. A write
//! is retried until it is committed, and answered after the next pass. A broker without tiered replicas does nothing here.

use super::Tiers;
use crate::batch::Builder;
use crate::config::MetadataTopic;
use crate::controller::internal_topics::replication_factor;
use crate::log::Isolation;
use crate::mail::{
    CreateTopic, FetchBatches, ListOffset, MetadataWaiter, Outbox, ProduceBatch, TiersMail,
};
use crate::metadata::{NewTopic, Refusal};
use crate::shard::data::Partitions;
use crate::shard_env::{ShardEnv, topic_tiering};
use crate::sorted::{SortedMap, SortedSet};
use crate::tiers::{MetadataReplay, NextRead};
use crate::types::{LeaderEpoch, Now, Offset, PartitionId, PartitionIndex, ShardId, TopicId};
use crate::wire::ErrorCode;
use millstream_remote::{
    METADATA_TOPIC, SegmentMetadata, SegmentState, encode_record, metadata_partition,
};
use std::collections::VecDeque;

/// The longest pause between passes and before a retry, in ms. It bounds how far a follower's index lags.
const POLL_MS_MAX: u64 = 1000;
const CALL_TIMEOUT_MS: u64 = 10_000;
/// Small enough to be decoded without delaying the shard's requests.
const FETCH_BYTES_MAX: u32 = 256 << 10;
/// Writes are merged up to this size.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// The least time between two warnings, in microseconds.
const WARNING_INTERVAL_US: u64 = 30_000_000;
/// How long a replay waits for the repair of a corrupt batch that another replica may have, in microseconds.
const REPAIR_WAIT_US: u64 = 30_000_000;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

#[derive(Default)]
pub(super) struct Catalog {
    logs: SortedMap<PartitionIndex, MetadataLog>,
    /// The followed partitions, and whether remote storage is enabled for each.
    followed: SortedMap<PartitionId, bool>,
    /// Those that have not been published yet, and the segments of the others since there were none such.
    loading: SortedSet<PartitionId>,
    loaded_segments: usize,
    poll_us: Option<u64>,
    is_creating_topic: bool,
    quiet_until_us: u64,
}

/// One partition of the topic.
#[derive(Default)]
struct MetadataLog {
    replay: MetadataReplay,
    /// The waiters that the pass in flight answers.
    pass: Option<Vec<MetadataWaiter>>,
    next_waiters: Vec<MetadataWaiter>,
    is_pass_wanted: bool,
    writes: VecDeque<Write>,
    /// How many of the first writes are in flight.
    writing: usize,
    /// Since when passes have failed at a corrupt batch.
    corrupt_since_us: Option<u64>,
}

struct Write {
    partition: PartitionId,
    value: Vec<u8>,
    waiter: Option<MetadataWaiter>,
}

impl Catalog {
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.poll_us
    }

    pub(super) fn handle_timeout(&mut self, partitions: &mut Partitions, now: Now) {
        if self
            .poll_us
            .take_if(|due_us| *due_us <= now.monotonic_us)
            .is_none()
        {
            return;
        }
        for log in self.logs.values_mut() {
            log.is_pass_wanted |= !log.replay.is_empty() || !log.next_waiters.is_empty();
        }
        self.advance_all(partitions, now);
    }

    /// Follows the tiered replicas of these topics, and no others of theirs.
    pub(super) fn on_image(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        touched: &[TopicId],
        out: &mut Outbox,
    ) {
        let env = partitions.env();
        if env.id != ShardId(0) {
            return;
        }
        let count = env.config.remote_metadata_topic().partitions;
        for &topic in touched {
            let mut replicas = tiered_replicas(env, topic);
            let partition = |index| PartitionId {
                topic,
                index: PartitionIndex(index),
            };
            let known = self.followed.range(partition(0)..=partition(i32::MAX));
            let gone: Vec<_> = known
                .map(|(id, _)| *id)
                .filter(|id| !replicas.contains_key(id))
                .collect();
            for id in gone {
                self.followed.remove(&id);
                self.loading.remove(&id);
                self.log(metadata_partition(id, count)).replay.unfollow(id);
                (0..env.shards)
                    .for_each(|shard| TiersMail::Published(id, None).send(ShardId(shard), out));
            }
            while let Some((id, (epoch, is_enabled))) = replicas.pop_first() {
                if self.followed.insert(id, is_enabled).is_none() {
                    self.loading.insert(id);
                }
                let log = self.log(metadata_partition(id, count));
                log.is_pass_wanted |= log.replay.follow(id, epoch);
            }
        }
        self.advance_all(partitions, now);
    }

    pub(super) fn write(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        segment: &SegmentMetadata,
        waiter: MetadataWaiter,
    ) {
        let index = log_index(partitions.env(), segment.partition);
        self.log(index).queue(segment, Some(waiter));
        self.advance(partitions, now, index);
    }

    pub(super) fn follows(&self, id: PartitionId) -> bool {
        self.followed.contains_key(&id)
    }

    pub(super) fn refresh(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        id: PartitionId,
        waiter: MetadataWaiter,
    ) {
        let index = log_index(partitions.env(), id);
        self.log(index).await_pass(waiter);
        self.advance(partitions, now, index);
    }

    fn log(&mut self, index: PartitionIndex) -> &mut MetadataLog {
        self.logs.entry(index).or_default()
    }

    fn advance_all(&mut self, partitions: &mut Partitions, now: Now) {
        let indexes: Vec<_> = self.logs.keys().copied().collect();
        for index in indexes {
            self.advance(partitions, now, index);
        }
    }

    /// Starts the pass and the write that are due.
    fn advance(&mut self, partitions: &mut Partitions, now: Now, index: PartitionIndex) {
        let log = self.log(index);
        let is_idle = log.replay.is_empty() && log.writes.is_empty() && log.next_waiters.is_empty();
        if is_idle || partitions.env().is_closing_logs() {
            return;
        }
        self.poll_later(partitions.env(), now);
        let Some(topic) = self.find_topic(partitions, now) else {
            return;
        };
        let (partition, log) = (PartitionId { topic, index }, self.log(index));
        if log.writing == 0 && !log.writes.is_empty() {
            let records = log.next_batch(now).into();
            partitions.call_leader(
                now,
                ProduceBatch { partition, records },
                CALL_TIMEOUT_MS,
                move |tiers: &mut Tiers, partitions, now, result, out| {
                    tiers
                        .catalog
                        .on_written(partitions, now, index, result, out);
                },
            );
        }
        if log.pass.is_none() && std::mem::take(&mut log.is_pass_wanted) {
            log.pass = Some(std::mem::take(&mut log.next_waiters));
            log.replay.begin_pass();
            list_offset(partitions, now, partition, LATEST, |log, end| {
                let is_awaited = log.pass.as_ref().is_some_and(|waiters| !waiters.is_empty());
                Some(log.replay.on_end_offset(end, is_awaited))
            });
        }
    }

    fn poll_later(&mut self, env: &ShardEnv, now: Now) {
        self.poll_us.get_or_insert_with(|| {
            now.monotonic_us + env.config.tiering().task_interval_ms.min(POLL_MS_MAX) * 1000
        });
    }

    /// The topic's id if it can be used. Creates it if it is needed.
    fn find_topic(&mut self, partitions: &mut Partitions, now: Now) -> Option<TopicId> {
        let env = partitions.env();
        let settings = env.config.remote_metadata_topic();
        match env.image.topic(METADATA_TOPIC) {
            Some(topic) if topic.partitions.len() == settings.partitions as usize => {
                return Some(topic.id);
            }
            // With another count, every partition's records would be looked for in the wrong place.
            Some(topic) => {
                let why = format!(
                    "it has {} partitions, but {} is {}; tiered storage stays paused until that names the number with \
                     which the topic was created",
                    topic.partitions.len(),
                    settings.partitions_property,
                    settings.partitions
                );
                self.warn(now, "use", &why);
            }
            None if self.is_creating_topic || !self.needs_topic() => {}
            None => {
                self.is_creating_topic = true;
                let topic = new_topic(env, settings);
                partitions.call_leader(
                    now,
                    CreateTopic { topic },
                    CALL_TIMEOUT_MS,
                    |tiers: &mut Tiers, _, now, result, _| {
                        tiers.catalog.is_creating_topic = false;
                        if let Err(refusal) = result {
                            tiers.catalog.warn(now, "create", &cause(&refusal));
                        }
                    },
                );
            }
        }
        None
    }

    fn needs_topic(&self) -> bool {
        self.followed.values().any(|is_enabled| *is_enabled)
            || self.logs.values().any(|log| !log.writes.is_empty())
    }

    fn on_written(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        index: PartitionIndex,
        result: Result<Offset, Refusal>,
        out: &mut Outbox,
    ) {
        let log = self.log(index);
        let count = std::mem::take(&mut log.writing);
        if let Err(refusal) = result {
            return self.warn(
                now,
                &format!("write to partition {index} of"),
                &cause(&refusal),
            );
        }
        for write in log.writes.drain(..count).collect::<Vec<_>>() {
            match write.waiter {
                Some(waiter) if log.replay.follows(write.partition) => log.await_pass(waiter),
                Some((shard, ticket)) => TiersMail::Done(ticket).send(shard, out),
                None => {}
            }
        }
        self.advance(partitions, now, index);
    }

    /// Takes the next step of a pass.
    fn continue_pass(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        partition: PartitionId,
        next: Result<Option<NextRead>, Refusal>,
        out: &mut Outbox,
    ) {
        let index = partition.index;
        let why = match next {
            Ok(Some(NextRead::Fetch(offset))) => return fetch(partitions, now, partition, offset),
            Ok(Some(NextRead::Finish)) => return self.finish_pass(partitions, now, index, out),
            // A new leader's high watermark may still be behind.
            Ok(None) => "its leader does not return records that are committed".to_owned(),
            Err(refusal) => cause(&refusal),
        };
        // The next poll tries again.
        let log = self.log(index);
        log.next_waiters
            .extend(log.pass.take().into_iter().flatten());
        self.poll_later(partitions.env(), now);
        self.warn(now, &format!("read partition {index} of"), &why);
    }

    fn finish_pass(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        index: PartitionIndex,
        out: &mut Outbox,
    ) {
        let log = self.log(index);
        log.corrupt_since_us = None;
        let result = log.replay.finish_pass(|id| {
            let env = partitions.env();
            let assigned = env.newest_image.partition(id.topic, id.index);
            assigned.is_some_and(|(_, it)| it.leader == env.config.node_id)
        });
        if let Some((first, count)) = result.skipped {
            error!(
                "skipped unreadable records of {METADATA_TOPIC}-{index} in {count} places, and looking for their \
                 segments in the store; the first: {first}"
            );
        }
        if result.has_diverged {
            error!(
                "{METADATA_TOPIC}-{index} has lost committed records; writing those of {} segments again",
                result.lost.len()
            );
        }
        for segment in result.lost {
            let started = SegmentMetadata {
                state: SegmentState::CopyStarted,
                ..(*segment).clone()
            };
            log.queue(&started, None);
            if segment.state != SegmentState::CopyStarted {
                log.queue(&segment, None);
            }
        }
        let waiters = log.pass.take();
        for (id, segments) in result.changed {
            self.note_loaded(id, segments.len());
            for shard in 0..partitions.env().shards {
                TiersMail::Published(id, Some(segments.clone())).send(ShardId(shard), out);
            }
        }
        for (shard, ticket) in waiters.into_iter().flatten() {
            TiersMail::Done(ticket).send(shard, out);
        }
        self.advance(partitions, now, index);
    }

    fn note_loaded(&mut self, id: PartitionId, segments: usize) {
        if self.loading.remove(&id) {
            self.loaded_segments += segments;
            if self.loading.is_empty() {
                let segments = std::mem::take(&mut self.loaded_segments);
                info!("loaded the metadata of {segments} remote segments");
            }
        }
    }

    fn warn(&mut self, now: Now, operation: &str, cause: &str) {
        if now.monotonic_us >= self.quiet_until_us {
            self.quiet_until_us = now.monotonic_us + WARNING_INTERVAL_US;
            warn!("failed to {operation} {METADATA_TOPIC}, retrying: {cause}");
        }
    }
}

impl MetadataLog {
    fn queue(&mut self, segment: &SegmentMetadata, waiter: Option<MetadataWaiter>) {
        self.writes.push_back(Write {
            partition: segment.partition,
            value: encode_record(segment),
            waiter,
        });
    }

    fn await_pass(&mut self, waiter: MetadataWaiter) {
        self.next_waiters.push(waiter);
        self.is_pass_wanted = true;
    }

    /// Whether to pass a corrupt batch instead of trying again. The store has all that it said of finished segments.
    fn gives_up_repair(&mut self, env: &ShardEnv, now: Now, id: PartitionId) -> bool {
        let since_us = *self.corrupt_since_us.get_or_insert(now.monotonic_us);
        let assigned = env.image.partition(id.topic, id.index);
        assigned.is_some_and(|(_, it)| it.replicas.len() == 1)
            || self.replay.is_at_known_gap()
            || now.monotonic_us - since_us >= REPAIR_WAIT_US
    }

    /// Puts the first writes in flight.
    fn next_batch(&mut self, now: Now) -> Vec<u8> {
        let (mut builder, mut bytes) = (Builder::new(Offset(0), LeaderEpoch::UNKNOWN), 0);
        for write in &self.writes {
            bytes += write.value.len();
            if self.writing > 0 && bytes > BATCH_BYTES_MAX {
                break;
            }
            builder.push(now.wall, None, Some(&write.value), &[]);
            self.writing += 1;
        }
        builder.finish()
    }
}

/// A step of a pass that asks for one of the log's ends.
fn list_offset(
    partitions: &mut Partitions,
    now: Now,
    partition: PartitionId,
    timestamp: i64,
    take: fn(&mut MetadataLog, Offset) -> Option<NextRead>,
) {
    let call = ListOffset {
        partition,
        timestamp,
        isolation: Isolation::ReadUncommitted,
    };
    partitions.call_leader(
        now,
        call,
        CALL_TIMEOUT_MS,
        move |tiers: &mut Tiers, partitions, now, result, out| {
            let log = tiers.catalog.log(partition.index);
            let next = result.map(|offset| (offset.0 >= 0).then(|| take(log, offset)).flatten());
            tiers
                .catalog
                .continue_pass(partitions, now, partition, next, out);
        },
    );
}

fn fetch(partitions: &mut Partitions, now: Now, partition: PartitionId, offset: Offset) {
    let call = FetchBatches {
        partition,
        offset,
        bytes_max: FETCH_BYTES_MAX,
    };
    partitions.call_leader(
        now,
        call,
        CALL_TIMEOUT_MS,
        move |tiers: &mut Tiers, partitions, now, result, out| {
            if matches!(&result, Err(refusal) if refusal.code == ErrorCode::OFFSET_OUT_OF_RANGE) {
                return list_offset(partitions, now, partition, EARLIEST, |log, start| {
                    log.replay.on_log_start(start)
                });
            }
            let log = tiers.catalog.log(partition.index);
            let next = match result {
                Err(refusal)
                    if refusal.code == ErrorCode::CORRUPT_MESSAGE
                        && log.gives_up_repair(partitions.env(), now, partition) =>
                {
                    Ok(Some(log.replay.skip_corrupt()))
                }
                result => result.map(|fetched| log.replay.on_batches(&fetched.batches)),
            };
            tiers
                .catalog
                .continue_pass(partitions, now, partition, next, out);
        },
    );
}

fn log_index(env: &ShardEnv, id: PartitionId) -> PartitionIndex {
    metadata_partition(id, env.config.remote_metadata_topic().partitions)
}

/// This broker's replicas of a topic if that is tiered, each with its leader epoch and `remote.storage.enable`.
fn tiered_replicas(env: &ShardEnv, id: TopicId) -> SortedMap<PartitionId, (LeaderEpoch, bool)> {
    let Some(topic) = env.image.topic_by_id(id) else {
        return SortedMap::new();
    };
    let Some(tiering) = topic_tiering(&env.config, &env.image, &topic.name) else {
        return SortedMap::new();
    };
    let partitions = topic.partitions.iter();
    partitions
        .filter(|(_, partition)| partition.replicas.contains(&env.config.node_id))
        .map(|(&index, partition)| {
            (
                PartitionId { topic: id, index },
                (partition.leader_epoch, tiering.is_enabled),
            )
        })
        .collect()
}

fn new_topic(env: &ShardEnv, settings: &MetadataTopic) -> NewTopic {
    let factor = replication_factor(
        &env.config,
        &env.image,
        &settings.factor_property,
        settings.replication_factor,
    );
    let configs = [
        ("cleanup.policy", "delete".to_owned()),
        ("retention.ms", settings.retention_ms.to_string()),
        // A size limit for all topics must not forget the archive.
        ("retention.bytes", "-1".to_owned()),
        // Local segments are deleted on the strength of these records, so they must survive a power failure.
        ("flush.messages", "1".to_owned()),
        ("unclean.leader.election.enable", "false".to_owned()),
        ("remote.storage.enable", "false".to_owned()),
        ("min.insync.replicas", settings.min_isr(factor).to_string()),
    ];
    NewTopic {
        name: METADATA_TOPIC.to_owned(),
        partitions: settings.partitions,
        replication_factor: factor,
        configs: configs
            .map(|(name, value)| (name.to_owned(), Some(value)))
            .into(),
        ..NewTopic::default()
    }
}

fn cause(refusal: &Refusal) -> String {
    format!("{}: {}", refusal.code.name(), refusal.message)
}
