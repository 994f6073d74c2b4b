//! Restores the producer snapshot at the local start of a tiered log from the remote tier.
//!
//! Without it, the log would forget the transactions that began in remote segments, and serve their aborted records. So it
//! stays offline until the snapshot has been downloaded. Each failed load starts a download, and the next load uses it.

use crate::log::{LostSnapshot, empty_snapshot};
use crate::mail::Outbox;
use crate::shard::Shard;
use crate::shard::replication::FetchSeed;
use crate::shard_env::topic_tiering;
use crate::sorted::SortedMap;
use crate::store::LoadFault;
use crate::tiers::epochs::epoch_in;
use crate::types::{Offset, PartitionId};
use millstream_remote::SegmentState;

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
        let finished = || {
            segments
                .iter()
                .filter(|it| it.state == SegmentState::CopyFinished)
        };
        let holders = finished().filter_map(|it| Some((epoch_in(it, lost.offset.plus(-1))?, it)));
        // Of the log's own history, the segment that ends first. If the checkpoint names none, the newest history.
        let holder = holders
            .max_by_key(|(epoch, it)| (Some(*epoch) == lost.epoch, *epoch, -it.end_offset.0));
        let (Some(first), Some((_, segment))) = (finished().next(), holder) else {
            let snapshot = match segments.has_gaps() {
                true => Err("the remote log metadata is incomplete".to_owned()),
                false => Ok(empty_snapshot()),
            };
            return self.snapshot_downloaded(id, lost, snapshot, logged);
        };
        let job = FetchSeed {
            storage,
            segments: segments.clone(),
            segment: segment.clone(),
            skipped: first.start_offset..lost.offset,
        };
        env.submit(job, out, move |shard: &mut Shard, _, _, seed, _| {
            let snapshot = seed.map(|seed| seed.into_snapshot());
            shard.snapshot_downloaded(id, lost, snapshot.map_err(|it| it.to_string()), logged);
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
                    tracing::error!(
                        "failed to restore the producer snapshot of {}-{} from the remote tier, will retry: {why}. If \
                         another replica is in sync, reassigning the partition away from this broker and back helps too",
                        topic.name,
                        id.index
                    );
                }
                *restore = Restore::Failed(why);
            }
        }
    }
}
