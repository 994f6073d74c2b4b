//! Removes the objects of deleted topics.
//!
//! Every replica does it, the leader first, and so does one other broker: a replica that is down never sees the record
//! that removes the topic, and a topic's mere absence deletes nothing. No index lists the segments of a deleted
//! topic, so the partition's prefix is listed, and once more when late puts have completed. Until then the file
//! `<topic id>-<partition>.remote-delete` in a log directory, which holds the topic's name, lets the next start resume.
//! It is also removed if the topic exists again, so that a later image that lacks the topic by mistake deletes nothing.

use super::deletion::{BATCH_SEGMENTS, DeleteObjects};
use super::{Copier, Failures, RETRY_US, Task, in_state};
use crate::io::Disk;
use crate::job::jobs;
use crate::mail::Outbox;
use crate::metadata::Image;
use crate::shard::data::Partitions;
use crate::shard::tiers::Tiers;
use crate::shard_env::{ShardEnv, topic_tiering};
use crate::sorted::SortedMap;
use crate::store::files;
use crate::store::jobs::Replace;
use crate::types::{NodeId, Now, PartitionId, PartitionIndex, ShardId, TopicId, Uuid};
use millstream_formats::internal::ColdSort;
use millstream_remote::{Error, RemoteStorage, SegmentMetadata, SegmentState, StoredSegment};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

const SUFFIX: &str = ".remote-delete";

#[derive(Default)]
pub(super) struct Purges {
    /// By when they continue.
    waiting: SortedMap<(u64, PartitionId), Purge>,
    /// Those with a job, or whose deletions are being recorded.
    running: usize,
    /// `remote.log.manager.expiration.thread.pool.size`, which bounds `running` and the jobs of all shards together.
    threads: usize,
    jobs: PurgeJobs,
    /// When it looks again whether the jobs of other shards leave it a thread, in microseconds.
    retry_us: u64,
}

/// The number of a broker's purge jobs in flight. Clones refer to the same.
#[derive(Clone, Default)]
pub(crate) struct PurgeJobs(Arc<AtomicUsize>);

/// Counts as a job until it is dropped.
struct Permit(PurgeJobs);

impl PurgeJobs {
    fn try_acquire(&self, max: usize) -> Option<Permit> {
        let add = |count| (count < max).then_some(count + 1);
        self.0.try_update(Relaxed, Relaxed, add).ok()?;
        Some(Permit(self.clone()))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Relaxed);
    }
}

struct Purge {
    id: PartitionId,
    topic: Arc<str>,
    marker: PathBuf,
    /// The segments whose deletion this broker records. Their objects may lie under other prefixes.
    known: Vec<Arc<SegmentMetadata>>,
    /// What remains of the latest listing.
    listed: Vec<StoredSegment>,
    /// No put completes after this.
    quiet_us: u64,
    /// The latest listing began after `quiet_us`.
    is_listing_final: bool,
    failures: Failures,
}

jobs! {
    /// Returns what remains of `listed`, and the result of [`purge_batch`].
    PurgePrefix(
        _disk, storage: RemoteStorage, topic: Arc<str>, id: PartitionId, listed: Vec<StoredSegment>
    ) in RemoteWrite -> (Vec<StoredSegment>, (usize, Option<Error>)) {
        let mut listed = listed;
        let result = purge_batch(&storage, &topic, id, &mut listed);
        (listed, result)
    }

    /// Reads the markers that an earlier process has left.
    FindPurges(disk, log_dir: PathBuf) in Bulk -> io::Result<Vec<(PartitionId, String, PathBuf)>> {
        find_markers(disk, &log_dir)
    }
}

/// Deletes the last segments of a listing of the partition's prefix, which is made first if `listed` is empty. Uploads
/// share the threads, so it stops after one batch. The deletion marks go last. Returns how many are gone, and why not the next.
fn purge_batch(
    storage: &RemoteStorage,
    topic: &str,
    id: PartitionId,
    listed: &mut Vec<StoredSegment>,
) -> (usize, Option<Error>) {
    if listed.is_empty() {
        match storage.list_partition(topic, id) {
            Ok(stored) => *listed = stored,
            Err(error) => return (0, Some(error)),
        }
    }
    let mut count = 0;
    let mut batch = listed.iter().rev().take(BATCH_SEGMENTS);
    let result = batch.try_for_each(|segment| storage.delete_stored(segment).map(|()| count += 1));
    listed.truncate(listed.len() - count);
    if result.is_err() || !listed.is_empty() {
        return (count, result.err());
    }
    let delete = |mark| storage.delete_mark(topic, id, mark);
    let marks = storage.list_marks(topic, id);
    let result = marks.and_then(|marks| marks.into_iter().try_for_each(delete));
    (count, result.err())
}

fn find_markers(
    disk: &dyn Disk,
    log_dir: &Path,
) -> io::Result<Vec<(PartitionId, String, PathBuf)>> {
    let parse = |name: &str| {
        let (topic, index) = name.strip_suffix(SUFFIX)?.rsplit_once('-')?;
        Some(PartitionId {
            topic: Uuid::parse(topic)?,
            index: PartitionIndex(index.parse().ok()?),
        })
    };
    let mut found = Vec::new();
    for entry in disk.list(log_dir)? {
        if let Some(id) = parse(&entry.name) {
            let path = log_dir.join(&entry.name);
            let topic = String::from_utf8_lossy(&files::read_whole(disk, &path)?).into_owned();
            found.push((id, topic, path));
        }
    }
    Ok(found)
}

/// The unfenced broker without a replica that purges a partition too.
fn stand_in(image: &Image, index: PartitionIndex, replicas: &[NodeId]) -> Option<NodeId> {
    let others = || {
        let brokers = image.brokers();
        brokers.filter(|broker| !broker.fenced && !replicas.contains(&broker.id))
    };
    let position = (index.0 as usize).checked_rem(others().count())?;
    others().nth(position).map(|broker| broker.id)
}

/// Removes the purge's marker if a recovery of the metadata has brought its topic back. Returns whether it has.
fn cancel_if_recovered(purge: &Purge, env: &mut ShardEnv, out: &mut Outbox) -> bool {
    let is_recovered = env.newest_image.topic_by_id(purge.id.topic).is_some();
    if is_recovered {
        let consequence = "a recovered topic stays marked for deletion from the remote tier";
        env.submit_cleanup(purge.marker_removal(), consequence, out);
    }
    is_recovered
}

impl Purge {
    fn marker_removal(&self) -> Replace {
        Replace {
            files: Vec::new(),
            unlink: vec![self.marker.clone()],
        }
    }
}

impl Purges {
    pub(super) fn cancel_recovered(&mut self, env: &mut ShardEnv, out: &mut Outbox) {
        self.waiting
            .retain(|_, purge| !cancel_if_recovered(purge, env, out));
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        let first = self
            .waiting
            .keys()
            .next()
            .filter(|_| self.running < self.threads);
        first.map(|(due_us, _)| self.retry_us.max(*due_us))
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = &Failures> {
        self.waiting.values().map(|purge| &purge.failures)
    }
}

impl Copier {
    pub(crate) fn share_purge_jobs(&mut self, jobs: PurgeJobs) {
        self.purges.jobs = jobs;
    }

    pub(super) fn find_purges(&mut self, env: &mut ShardEnv, out: &mut Outbox) {
        if env.id != ShardId(0) {
            return;
        }
        for index in 0..env.placement.log_dirs.len() {
            let log_dir = env.placement.log_dirs[index].0.clone();
            env.submit_in(
                index,
                FindPurges { log_dir },
                out,
                |tiers: &mut Tiers, _: &mut Partitions, now: Now, found: io::Result<Vec<_>>, _| {
                    let found = found.inspect_err(|error| {
                        warn!("failed to look for deleted tiered topics: {error}")
                    });
                    for (id, topic, marker) in found.unwrap_or_default() {
                        let purge = tiers.copier.new_purge(now, id, Arc::from(topic), marker);
                        tiers.copier.defer_purge(purge, now.monotonic_us);
                    }
                },
            );
        }
    }

    fn new_purge(&self, now: Now, id: PartitionId, topic: Arc<str>, marker: PathBuf) -> Purge {
        Purge {
            id,
            topic,
            marker,
            known: Vec::new(),
            listed: Vec::new(),
            quiet_us: now.monotonic_us.saturating_add(self.late_put_us()),
            is_listing_final: false,
            failures: Failures::default(),
        }
    }

    /// Purges the partitions that the new image removes and for which this broker is the stand-in.
    pub(super) fn purge_for_replicas(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        departing: &[TopicId],
        out: &mut Outbox,
    ) {
        let (Some((before, _)), ShardId(0)) = (&self.applied, env.id) else {
            return;
        };
        let (before, image) = (before.clone(), env.image.clone());
        let mut log_dirs = 0..env.placement.log_dirs.len();
        let Some(log_dir) = log_dirs.find(|index| !env.failed_dirs.contains(index)) else {
            return;
        };
        if !image.shares_lineage_with(&before) {
            return;
        }
        let mut removed = departing.to_vec();
        removed.retain(|id| image.topic_by_id(*id).is_none());
        removed.cold_sort();
        removed.dedup();
        for topic_id in removed {
            let Some(topic) = before.topic_by_id(topic_id) else {
                continue;
            };
            if topic_tiering(&env.config, &before, &topic.name).is_none() {
                continue;
            }
            for (&index, partition) in topic.partitions.iter() {
                if stand_in(&image, index, &partition.replicas) == Some(env.config.node_id) {
                    let id = PartitionId {
                        topic: topic_id,
                        index,
                    };
                    self.begin_purge(env, now, (id, topic.name.clone(), log_dir), None, out);
                }
            }
        }
    }

    pub(super) fn purge_replica(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        id: PartitionId,
        task: Task,
        out: &mut Outbox,
    ) {
        let led = task.is_leader.then(|| {
            let remote = env.remote_segments(id).or(task.last_index.as_ref());
            remote.map_or_else(Vec::new, |remote| remote.iter().cloned().collect())
        });
        self.begin_purge(env, now, (id, task.topic, task.log_dir), led, out);
    }

    /// `led` are the partition's segments if this broker was its leader.
    fn begin_purge(
        &mut self,
        env: &mut ShardEnv,
        now: Now,
        (id, topic, log_dir): (PartitionId, Arc<str>, usize),
        led: Option<Vec<Arc<SegmentMetadata>>>,
        out: &mut Outbox,
    ) {
        let name = format!("{}-{}{SUFFIX}", id.topic, id.index);
        let marker = env.placement.log_dirs[log_dir].0.join(name);
        let delay_us = if led.is_some() { 0 } else { self.interval_us() };
        let mut purge = self.new_purge(now, id, topic.clone(), marker.clone());
        purge.known = led.unwrap_or_default();
        let job = Replace {
            files: vec![(marker, topic.as_bytes().to_vec())],
            unlink: Vec::new(),
        };
        env.submit_in(log_dir, job, out, move |tiers: &mut Tiers, _, now: Now, result: io::Result<()>, _| {
            if let Err(error) = result {
                let (topic, index) = (&purge.topic, id.index);
                warn!("a restart would not resume deleting the remote segments of {topic}-{index}: {error}");
            }
            tiers.copier.defer_purge(purge, now.monotonic_us.saturating_add(delay_us));
        });
    }

    fn defer_purge(&mut self, purge: Purge, due_us: u64) {
        self.purges.waiting.insert((due_us, purge.id), purge);
        self.note_deadline(due_us);
    }

    pub(super) fn advance_purges(&mut self, env: &mut ShardEnv, now: Now, out: &mut Outbox) {
        if let Some((_, settings)) = &self.applied {
            self.purges.threads = settings.expiration_threads;
        }
        while self
            .purges
            .poll_timeout()
            .is_some_and(|due_us| due_us <= now.monotonic_us)
        {
            let Some(permit) = self.purges.jobs.try_acquire(self.purges.threads) else {
                self.purges.retry_us = now.monotonic_us + RETRY_US;
                return;
            };
            let (_, mut purge) = self.purges.waiting.pop_first().expect("it is due");
            if cancel_if_recovered(&purge, env, out) {
                continue;
            }
            self.purges.running += 1;
            let storage = env
                .remote_storage
                .clone()
                .expect("purges begin with an image");
            if !purge.known.is_empty() {
                let batch = purge.known.iter().rev().take(BATCH_SEGMENTS);
                let segments = batch.cloned().collect();
                env.submit(
                    DeleteObjects { storage, segments },
                    out,
                    move |tiers: &mut Tiers, partitions, now, result, out| {
                        drop(permit);
                        tiers.copier.purged(partitions, now, purge, result, out);
                    },
                );
                continue;
            }
            if purge.listed.is_empty() {
                purge.is_listing_final = now.monotonic_us >= purge.quiet_us;
            }
            let job = PurgePrefix {
                storage,
                topic: purge.topic.clone(),
                id: purge.id,
                listed: std::mem::take(&mut purge.listed),
            };
            env.submit(
                job,
                out,
                move |tiers: &mut Tiers, partitions, now, (listed, result), out| {
                    drop(permit);
                    purge.listed = listed;
                    tiers.copier.purged(partitions, now, purge, result, out);
                },
            );
        }
    }

    fn purged(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mut purge: Purge,
        (count, error): (usize, Option<Error>),
        out: &mut Outbox,
    ) {
        let env = partitions.env_mut();
        self.count_deletions(count, error.is_some());
        let is_listing_done = purge.known.is_empty() && purge.listed.is_empty();
        let deleted = purge
            .known
            .split_off(purge.known.len().saturating_sub(count));
        // Records are committed from the last to the first.
        let states = [SegmentState::DeleteFinished, SegmentState::DeleteStarted];
        let records = deleted
            .iter()
            .flat_map(|it| states.map(|state| in_state(it, state, env, now)))
            .collect();
        let due_us = if let Some(error) = error {
            let (topic, index) = (&purge.topic, purge.id.index);
            let message = format!(
                "failed to delete the remote segments of the deleted {topic}-{index}: {error}"
            );
            purge.failures.note(env, now, &self.settings(), message);
            Some(
                purge
                    .failures
                    .backoff
                    .pending(now.monotonic_us)
                    .unwrap_or(now.monotonic_us),
            )
        } else if is_listing_done && purge.is_listing_final {
            env.submit_cleanup(
                purge.marker_removal(),
                "the next start looks for a deleted topic's objects again",
                out,
            );
            None
        } else {
            purge.failures = Failures::default();
            Some(if is_listing_done {
                purge.quiet_us
            } else {
                now.monotonic_us
            })
        };
        self.record_all(
            partitions,
            now,
            records,
            out,
            Box::new(move |copier, _, now, _| {
                copier.purges.running -= 1;
                copier.purges.retry_us = 0;
                copier.note_deadline(now.monotonic_us);
                if let Some(due_us) = due_us {
                    copier.defer_purge(purge, due_us);
                }
            }),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::test_partition;
    use millstream_remote::{MemoryStore, ObjectStore, RemoteConfig};

    #[test]
    fn prefix_is_purged_in_batches_and_other_partitions_stay() {
        let config = RemoteConfig::from_properties([
            (
                "rsm.config.storage.backend.class",
                "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
            ),
            ("rsm.config.storage.root", "unused"),
        ]);
        let store = Arc::new(MemoryStore::default());
        let storage = RemoteStorage::new(&config.unwrap(), store.clone());
        let [purged, kept] = [1, 10].map(|index| test_partition(1, index));
        for PartitionId { topic, index } in [purged, kept] {
            for start in 0..=BATCH_SEGMENTS {
                let key = format!("t-{topic}/{index}/{start:020}-{}.log", Uuid([2; 16]));
                store.put(&key, 0, &mut io::empty()).unwrap();
            }
        }
        let stored = |id| storage.list_partition("t", id).unwrap();
        let mut listed = Vec::new();
        for wanted in [BATCH_SEGMENTS, 1, 0] {
            let (count, error) = purge_batch(&storage, "t", purged, &mut listed);
            assert!(error.is_none());
            assert_eq!((count, &listed), (wanted, &stored(purged)));
        }
        assert_eq!(stored(kept).len(), BATCH_SEGMENTS + 1);
    }
}
