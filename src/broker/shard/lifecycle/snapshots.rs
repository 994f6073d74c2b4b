//! Restores the producer snapshot at the local start of a tiered log from the remote tier.
//!
//! Without it, the log would forget the transactions that began in remote segments, and serve their aborted records. So it
//! stays offline until the snapshot has been downloaded. Each failed load starts a download, and the next load uses it.

use crate::job::jobs;
use crate::log::{LostSnapshot, empty_snapshot};
use crate::mail::Outbox;
use crate::shard::Shard;
use crate::shard::replication::FetchSeed;
use crate::shard_env::{ShardEnv, topic_tiering};
use crate::sorted::SortedMap;
use crate::store::LoadFault;
use crate::tiers::epochs::epoch_in;
use crate::tiers::{RemoteSegments, SegmentIndexer};
use crate::types::{Offset, PartitionId};
use millstream_remote::{ErrorKind, RemoteStorage, SegmentState};
use std::sync::Arc;

/// The manifests that are compared at a time. Segments overlap only where the leader has changed.
const MANIFESTS_PER_BATCH: usize = 16;

/// The restores of a shard's offline partitions.
#[derive(Default)]
pub(super) struct SnapshotRestores {
    by_partition: SortedMap<PartitionId, Restore>,
}

enum Restore {
    /// The remote metadata is still being loaded.
    Postponed,
    Downloading(LostSnapshot),
    Downloaded(Offset, Vec<u8>),
    /// Its cause has been logged.
    Failed(String),
}

impl SnapshotRestores {
    /// The snapshot to write before the partition's next load, and its offset.
    pub(super) fn take(&mut self, id: PartitionId) -> Option<(Offset, Vec<u8>)> {
        match self.by_partition.remove(&id)? {
            Restore::Downloaded(offset, snapshot) => Some((offset, snapshot)),
            other => {
                self.by_partition.insert(id, other);
                None
            }
        }
    }

    /// What the partition waits for, if it needs a snapshot.
    pub(super) fn obstacle(&self, id: PartitionId) -> Option<&str> {
        Some(match self.by_partition.get(&id)? {
            Restore::Postponed => "__remote_log_metadata is not loaded",
            Restore::Downloading(_) => "the download has not finished",
            Restore::Downloaded(..) => "the log has not been reopened",
            Restore::Failed(why) => why.as_str(),
        })
    }

    pub(super) fn forget(&mut self, id: PartitionId) {
        self.by_partition.remove(&id);
    }
}

jobs! {
    /// Looks in the store for the segment before a lost snapshot.
    FindSeed(_disk, storage: RemoteStorage, topic: Arc<str>, id: PartitionId, lost: LostSnapshot)
        in RemoteRead -> Result<Option<FetchSeed>, String>
    {
        find_seed(&storage, &topic, id, lost)
    }
}

/// Reads manifests from the newest back, until one has the record before the snapshot in the log's own history. Any
/// unreadable manifest may be that one, so neither another history nor the lack of a segment is inferred past it.
fn find_seed(
    storage: &RemoteStorage,
    topic: &str,
    id: PartitionId,
    lost: LostSnapshot,
) -> Result<Option<FetchSeed>, String> {
    let mut listed = storage
        .list_partition(topic, id)
        .map_err(|error| error.to_string())?;
    listed.retain(|it| it.manifest_size.is_some() && it.start_offset < lost.offset);
    let (mut indexer, mut found) = (SegmentIndexer::default(), None);
    for batch in listed.rchunks(MANIFESTS_PER_BATCH) {
        let mut unreadable = None;
        for stored in batch {
            match storage.describe(stored) {
                Ok((segment, _)) => indexer.add_finished(&segment),
                Err(error) => match error.kind() {
                    // It has been deleted since the listing.
                    ErrorKind::MissingObject => {}
                    ErrorKind::Damaged | ErrorKind::Unsupported => {
                        unreadable = Some(format!("{} may have it: {error}", stored.name()));
                    }
                    _ => return Err(error.to_string()),
                },
            }
        }
        found = seed_job(storage, indexer.segments(), listed[0].start_offset, lost);
        let is_own = |job: &FetchSeed| {
            lost.epoch.is_none() || epoch_in(&job.segment, lost.offset.plus(-1)) == lost.epoch
        };
        if found.as_ref().is_some_and(is_own) {
            break;
        }
        if let Some(why) = unreadable {
            return Err(why);
        }
    }
    Ok(found)
}

/// The download of a lost snapshot, if a segment has the record before it. The archive begins at `start`.
fn seed_job(
    storage: &RemoteStorage,
    segments: &Arc<RemoteSegments>,
    start: Offset,
    lost: LostSnapshot,
) -> Option<FetchSeed> {
    let finished = segments
        .iter()
        .filter(|it| it.state == SegmentState::CopyFinished);
    let holders = finished.filter_map(|it| Some((epoch_in(it, lost.offset.plus(-1))?, it)));
    // Of the log's own history, the segment that ends first. If the checkpoint names none, the newest history.
    let (_, segment) =
        holders.max_by_key(|(epoch, it)| (Some(*epoch) == lost.epoch, *epoch, -it.end_offset.0))?;
    Some(FetchSeed {
        storage: storage.clone(),
        segments: segments.clone(),
        segment: segment.clone(),
        skipped: start..lost.offset,
    })
}

fn fetch_snapshot(
    env: &mut ShardEnv,
    job: FetchSeed,
    (id, lost): (PartitionId, LostSnapshot),
    logged: Option<String>,
    out: &mut Outbox,
) {
    env.submit(job, out, move |shard: &mut Shard, _, _, seed, _| {
        let snapshot = seed.map(|seed| seed.into_snapshot());
        shard.snapshot_downloaded(id, lost, snapshot.map_err(|it| it.to_string()), logged);
    });
}

impl Shard {
    /// Begins to restore the snapshot that a load has failed for, if any.
    pub(super) fn restore_snapshot(
        &mut self,
        id: PartitionId,
        fault: &LoadFault,
        out: &mut Outbox,
    ) {
        let LoadFault::Log(error) = fault else {
            return;
        };
        let Some(lost) = error.lost_snapshot() else {
            return;
        };
        let restores = &mut self.lifecycle.missing.snapshots.by_partition;
        let logged = match restores.get(&id) {
            None | Some(Restore::Postponed) => None,
            Some(Restore::Failed(why)) => Some(why.clone()),
            Some(Restore::Downloading(_) | Restore::Downloaded(..)) => return,
        };
        restores.insert(id, Restore::Downloading(lost));
        let env = self.partitions.env_mut();
        let topic = env.newest_image.topic_by_id(id.topic);
        let tiering = topic.and_then(|it| topic_tiering(&env.config, &env.newest_image, &it.name));
        if !tiering.is_some_and(|tiering| tiering.is_enabled) {
            return self.snapshot_downloaded(id, lost, Ok(empty_snapshot()), logged);
        }
        env.refresh_remote_metadata(id, out, move |shard: &mut Shard, _: &mut (), _, out| {
            shard.download_snapshot(id, lost, logged, out)
        });
    }

    fn download_snapshot(
        &mut self,
        id: PartitionId,
        lost: LostSnapshot,
        logged: Option<String>,
        out: &mut Outbox,
    ) {
        let env = self.partitions.env_mut();
        let (Some(segments), Some(storage)) =
            (env.remote_segments(id).cloned(), env.remote_storage.clone())
        else {
            let restores = &mut self.lifecycle.missing.snapshots.by_partition;
            if let Some(restore) = restores.get_mut(&id) {
                *restore = Restore::Postponed;
            }
            return;
        };
        let first = segments
            .iter()
            .find(|it| it.state == SegmentState::CopyFinished);
        if let Some(job) = first.and_then(|it| seed_job(&storage, &segments, it.start_offset, lost))
        {
            return fetch_snapshot(env, job, (id, lost), logged, out);
        }
        // Only an open log has its lost metadata rebuilt, so the manifests stand in for it here.
        let Some(topic) = env
            .newest_image
            .topic_by_id(id.topic)
            .map(|it| it.name.clone())
        else {
            return self.snapshot_downloaded(
                id,
                lost,
                Err("the topic is deleted".to_owned()),
                logged,
            );
        };
        let job = FindSeed {
            storage,
            topic,
            id,
            lost,
        };
        env.submit(job, out, move |shard: &mut Shard, _, _, found, out| {
            let snapshot = match found {
                Ok(Some(job)) => {
                    return fetch_snapshot(
                        shard.partitions.env_mut(),
                        job,
                        (id, lost),
                        logged,
                        out,
                    );
                }
                Err(why) => Err(why),
                Ok(None) if segments.has_gaps() => {
                    Err("the remote log metadata is incomplete".to_owned())
                }
                Ok(None) => Ok(empty_snapshot()),
            };
            shard.snapshot_downloaded(id, lost, snapshot, logged);
        });
    }

    fn snapshot_downloaded(
        &mut self,
        id: PartitionId,
        lost: LostSnapshot,
        snapshot: Result<Vec<u8>, String>,
        logged: Option<String>,
    ) {
        let missing = &mut self.lifecycle.missing;
        let restore = missing.snapshots.by_partition.get_mut(&id);
        let Some(restore) =
            restore.filter(|it| matches!(**it, Restore::Downloading(of) if of == lost))
        else {
            return;
        };
        match snapshot {
            Ok(snapshot) => {
                *restore = Restore::Downloaded(lost.offset, snapshot);
                missing.retry_now();
            }
            Err(why) => {
                let topic = self.partitions.env().newest_image.topic_by_id(id.topic);
                if let Some(topic) = topic.filter(|_| logged.as_ref() != Some(&why)) {
                    error!(
                        "failed to restore the producer snapshot of {}-{} from the remote tier, will retry: {why}. If \
                         another replica is in sync, reassigning the partition away from this broker and back helps too",
                        topic.name, id.index
                    );
                }
                *restore = Restore::Failed(why);
            }
        }
    }
}
