//! Starts downloads: first those that readers wait for, in order, and then read-ahead. Each needs a thread, room in the cache
//! and room in `remote.log.manager.fetch.max.bytes.per.second`.

use super::RemoteReads;
use super::cache::{ABANDONED_US, Download, Limits, State, key_of};
use super::downloads::{LoadChunk, LoadIndex, StoredLog};
use crate::config::BrokerConfig;
use crate::log::ChunkPlan;
use crate::mail::Outbox;
use crate::shard::data::fetch::Readers;
use crate::shard::data::partitions::Partitions;
use crate::sorted::SortedSet;
use crate::tiers::History;
use crate::tiers::pacing::{TransferPacer, TransferQuota};
use crate::types::{Now, Offset, PartitionId};
use crate::wire::ErrorCode;
use millstream_client::internal::DamagedSegment;
use millstream_remote::{Error, ErrorKind, SegmentMetadata, SegmentState};
use std::sync::Arc;

const LOG_TARGET: &str = "millstream::shard::data::readers::remote::scheduler";

/// The bounds of a chunk's size. S3 advises ranges of 8 to 16 MiB; a small cache needs smaller ones.
const CHUNK_BYTES: (u64, u64) = (64 << 10, 8 << 20);
/// A shard's share of the cache has room for at least so many chunks.
const CHUNKS_MIN: u64 = 16;
/// The bounds of the files that a shard's cache keeps open. Between them it has one for every 2 MiB.
const FILES: (u64, u64) = (64, 4096);
/// The most memory for a broker's indexes. They are thinned to one entry for each chunk.
const INDEX_BYTES_MAX: u64 = 64 << 20;
/// Read-ahead is so many times what the reader has read in sequence, and at most half of [`CHUNKS_MIN`].
const READ_AHEAD_FACTOR: u64 = 4;
/// How often entries expire and settings are read while the cache is in use, in microseconds.
const TICK_US: u64 = 500_000;
/// How soon a queued download is tried again.
const RETRY_US: u64 = 20_000;
/// The time between two logged failures, unless the second is a new damage.
const LOG_PAUSE_US: u64 = 5_000_000;
/// The damaged segments that a shard remembers for its diagnostics.
const DAMAGED_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Scheduler {
    pacer: TransferPacer,
    bytes_per_second: u64,
    quota_window_us: u64,
    throttled_until_us: u64,
    chunk_bytes: u64,
    threads: usize,
    /// A number for each running download, which names its file for a moment.
    running: SortedSet<usize>,
    tick_us: u64,
    /// The last failure in the log, and when the next may follow.
    logged: (String, u64),
    /// The last download that found damage or a missing object in each segment, oldest first.
    damaged: Vec<(Download, Error)>,
}

impl Scheduler {
    /// Remembers damage until the same download succeeds.
    fn record_outcome(&mut self, download: &Download, error: Option<&Error>) {
        let is_same_segment = |it: &Download| key_of(&it.segment) == key_of(&download.segment);
        match error {
            None => self
                .damaged
                .retain(|(it, _)| !is_same_segment(it) || it.position != download.position),
            Some(error)
                if matches!(error.kind(), ErrorKind::Damaged | ErrorKind::MissingObject) =>
            {
                self.damaged.retain(|(it, _)| !is_same_segment(it));
                if self.damaged.len() == DAMAGED_MAX {
                    self.damaged.remove(0);
                }
                self.damaged.push((download.clone(), error.clone()));
            }
            Some(_) => {}
        }
    }

    /// Counts a download against the quota, unless that is used up.
    fn charge(&mut self, bytes: u64, now_us: u64) -> bool {
        let (rate, window_us) = (self.bytes_per_second, self.quota_window_us);
        let charged = self.pacer.acquire(now_us, bytes, rate, window_us);
        self.throttled_until_us = charged.err().unwrap_or(now_us);
        charged.is_ok()
    }
}

impl RemoteReads {
    pub(super) fn configure(&mut self, config: &BrokerConfig, shares: u16) {
        let (settings, shards) = (config.tiering(), u64::from(shares));
        let bytes = config.remote_cache_bytes() / shards;
        self.cache.limits = Limits {
            bytes,
            files: (bytes >> 21).clamp(FILES.0, FILES.1) as usize,
            index_bytes: (settings.index_cache_bytes.min(INDEX_BYTES_MAX) / shards) as usize,
            index_ttl_us: u64::try_from(settings.index_cache_ttl_ms)
                .map_or(u64::MAX, |ms| ms.saturating_mul(1000)),
            queued: settings.pending_reads_max.max(1),
        };
        self.scheduler.bytes_per_second = settings.fetch_bytes_per_second;
        self.scheduler.quota_window_us = settings.fetch_quota_window_us;
        self.scheduler.chunk_bytes = (bytes / CHUNKS_MIN).clamp(CHUNK_BYTES.0, CHUNK_BYTES.1);
        self.scheduler.threads = settings.reader_threads.max(1);
    }

    /// The error for the readers of a segment that could not be read.
    pub(super) fn failed(&mut self, segment: &SegmentMetadata, error: &Error) -> ErrorCode {
        self.counters.fetch_errors += 1;
        let is_damage = matches!(error.kind(), ErrorKind::Damaged | ErrorKind::Unsupported);
        let (first, last) = (segment.start_offset, segment.end_offset);
        let message = format!(
            "failed to read remote segment {} of {}-{}, offsets {first} to {last}: {error}",
            segment.id, segment.topic, segment.partition.index
        );
        let (logged, pause_us) = &self.scheduler.logged;
        if self.cache.now_us >= *pause_us || is_damage && message != *logged {
            error!(target: LOG_TARGET, "{message}");
            self.scheduler.logged = (message, self.cache.now_us + LOG_PAUSE_US);
        }
        if error.kind() == ErrorKind::Local {
            self.cache.drop_chunks();
        }
        match is_damage {
            true => ErrorCode::CORRUPT_MESSAGE,
            false => ErrorCode::KAFKA_STORAGE_ERROR,
        }
    }

    fn plan_of(&self, download: &Download) -> Option<ChunkPlan> {
        match self.cache.peek_index(key_of(&download.segment))? {
            State::Ready(index) => index.chunks.plan_at(download.position?),
            _ => None,
        }
    }

    /// Starts a download if all that it needs is there.
    fn start(
        &mut self,
        partitions: &mut Partitions,
        download: &Download,
        is_read_ahead: bool,
        out: &mut Outbox,
    ) -> bool {
        let (key, plan) = (key_of(&download.segment), self.plan_of(download));
        let (scheduler, bytes) = (&mut self.scheduler, plan.map_or(0, |plan| plan.bytes()));
        // Read-ahead leaves threads to readers that come later.
        let reserved = usize::from(is_read_ahead) * scheduler.threads / 5;
        if scheduler.running.len() + reserved >= scheduler.threads
            || plan.is_some() && !self.cache.make_room(bytes, is_read_ahead)
            || !scheduler.charge(bytes, self.cache.now_us)
        {
            return false;
        }
        let number = (0..scheduler.threads)
            .find(|number| !scheduler.running.contains(number))
            .expect("a thread is free");
        scheduler.running.insert(number);
        self.counters.fetch_requests += 1;
        let log_dir = partitions.by_id(key.0).map_or(0, |it| it.log_dir);
        let (env, download) = (partitions.env_mut(), download.clone());
        let log = StoredLog {
            storage: env.remote_storage.clone().expect("it has remote segments"),
            segment: download.segment.clone(),
        };
        let (Some(plan), Some(State::Ready(index))) = (plan, self.cache.peek_index(key)) else {
            let chunk_bytes = scheduler.chunk_bytes;
            self.cache.set_index(key, State::Running(0));
            env.submit(
                LoadIndex { log, chunk_bytes },
                out,
                move |readers: &mut Readers, partitions, now, loaded, out| {
                    let remote = readers.remote.on_completion(now, number);
                    remote
                        .scheduler
                        .record_outcome(&download, loaded.as_ref().err());
                    let state = match loaded {
                        Ok(index) => State::Ready(index),
                        Err(error) => State::Failed(remote.failed(&download.segment, &error)),
                    };
                    remote.cache.set_index(key, state);
                    readers.wake_remote(partitions, key.0, out);
                },
            );
            return true;
        };
        let job = LoadChunk {
            log,
            manifest: index.manifest.clone(),
            plan,
            path: env.config.log_dirs[log_dir]
                .join(format!("remote-cache-{}-{number}.tmp", env.id)),
        };
        let chunk = (key, plan.position());
        self.cache.set_chunk(chunk, State::Running(bytes));
        env.submit(
            job,
            out,
            move |readers: &mut Readers, partitions, now, loaded, out| {
                let remote = readers.remote.on_completion(now, number);
                remote
                    .scheduler
                    .record_outcome(&download, loaded.as_ref().err());
                match loaded {
                    Ok((file, batches)) => {
                        remote.counters.fetch_bytes += batches.bytes();
                        remote.cache.add_chunk(chunk, file, batches);
                    }
                    Err(error) => {
                        let error = remote.failed(&download.segment, &error);
                        remote.cache.set_chunk(chunk, State::Failed(error));
                    }
                }
                readers.wake_remote(partitions, key.0, out);
            },
        );
        true
    }

    fn on_completion(&mut self, now: Now, number: usize) -> &mut RemoteReads {
        self.scheduler.running.remove(&number);
        (self.cache.now_us, self.due_us) = (now.monotonic_us, Some(0));
        self
    }

    /// Downloads what follows the chunk with `offset`, also in the next segments. `None` where it has to stop.
    fn read_ahead(
        &mut self,
        partitions: &mut Partitions,
        (id, mut offset): (PartitionId, Offset),
        read_bytes: u64,
        out: &mut Outbox,
    ) -> Option<()> {
        let segments = partitions.env().remote_segments(id)?.clone();
        let window_max = self.scheduler.chunk_bytes * CHUNKS_MIN / 2;
        let mut window = read_bytes.saturating_mul(READ_AHEAD_FACTOR).min(window_max);
        for step in 0..=CHUNKS_MIN {
            let log = partitions.by_id(id)?.store.log();
            let located = segments.locate(History::of(log), offset);
            let located = located.filter(|_| window > 0 && log.is_remote_only(offset))?;
            let (segment, end) = (located.segment.clone(), located.end);
            let key = key_of(&segment);
            let (mut bytes, mut next) = (u64::from(segment.size), Some(end));
            let lacking = match self.cache.peek_index(key) {
                None => Some(None),
                Some(State::Failed(_)) => return None,
                Some(State::Queued | State::Running(_)) => None,
                Some(State::Ready(index)) => {
                    let plan = index.chunks.plan(offset);
                    bytes = plan.map_or(0, |plan| plan.bytes());
                    next = plan.map_or(next, |plan| plan.next());
                    let position = plan.map(|plan| plan.position());
                    position
                        .filter(|position| !self.cache.has_chunk((key, *position)))
                        .map(Some)
                }
            };
            if let Some(position) = lacking {
                let download = Download { segment, position };
                self.start(partitions, &download, true, out).then_some(())?;
            }
            window = window.saturating_sub(if step == 0 { 0 } else { bytes });
            offset = next?.min(end);
        }
        Some(())
    }
}

impl Readers {
    /// The segments in which downloads have found damage or missed an object, unless their deletion has begun.
    pub(crate) fn damaged_remote_segments(&self, partitions: &Partitions) -> Vec<DamagedSegment> {
        let env = partitions.env();
        let damaged = self.remote.scheduler.damaged.iter();
        let listed = damaged.filter_map(|(Download { segment, .. }, error)| {
            let current = env.remote_segments(segment.partition)?;
            current
                .get(segment.start_offset, segment.id)
                .filter(|it| it.state == SegmentState::CopyFinished)?;
            Some(DamagedSegment {
                topic: segment.topic.to_string(),
                partition: segment.partition.index.0,
                first: segment.start_offset.0,
                last: segment.end_offset.0,
                bytes: segment.size.into(),
                key: env.remote_storage.as_ref()?.display_key(segment),
                cause: error.to_string(),
                is_missing: error.kind() == ErrorKind::MissingObject,
            })
        });
        listed.collect()
    }

    pub(crate) fn share_fetch_quota(&mut self, quota: Arc<TransferQuota>) {
        self.remote.scheduler.pacer = TransferPacer::new(quota);
    }

    /// The timer of remote reads. It fires after each of them and after each download.
    pub(crate) fn drive_remote(&mut self, partitions: &mut Partitions, now: Now, out: &mut Outbox) {
        let (remote, now_us) = (&mut self.remote, now.monotonic_us);
        (remote.cache.now_us, remote.due_us) = (now_us, None);
        let env = partitions.env();
        if env.is_stopping() {
            return;
        }
        if now_us >= remote.scheduler.tick_us {
            remote.scheduler.tick_us = now_us + TICK_US;
            remote.configure(&env.config, env.budget_shares());
            remote.cache.expire();
            remote
                .streams
                .retain(|_, it| now_us.saturating_sub(it.used_us) < ABANDONED_US);
        }
        let mut woken = Vec::new();
        if env.is_leaving {
            let parked = remote.waiting.iter().filter(|(_, it)| !it.is_empty());
            woken.extend(parked.map(|(id, _)| *id));
        }
        while let Some(download) = remote.cache.queue.pop_front() {
            if !remote.start(partitions, &download, false, out) {
                remote.cache.queue.push_front(download);
                break;
            }
        }
        for (place, read_bytes) in std::mem::take(&mut remote.to_read_ahead) {
            if remote.cache.queue.is_empty() {
                remote.read_ahead(partitions, place, read_bytes, out);
            }
        }
        if remote.cache.queue.len() <= remote.cache.limits.queued / 2 {
            woken.extend(std::mem::take(&mut remote.starved));
        }
        for id in woken {
            self.wake_remote(partitions, id, out);
        }
        let search_us = self.drive_searches(partitions, now, out);
        let remote = &mut self.remote;
        let tick_us = (remote.cache.index_count() > 0).then_some(remote.scheduler.tick_us);
        // Nothing tells when a response lets go of a chunk.
        let retry_us = (!remote.cache.queue.is_empty())
            .then(|| remote.scheduler.throttled_until_us.max(now_us + RETRY_US));
        let times = [remote.due_us, tick_us, retry_us, search_us];
        remote.due_us = times.into_iter().flatten().min();
    }
}
