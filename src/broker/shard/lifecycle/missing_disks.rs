//! Replicas whose log directory is missing at the start, because its disk is not mounted or was replaced.
//!
//! The metadata names each replica's directory by id. Where that id is none of this broker's, and no other replica is known
//! to have the records, the replica is *held*: it stays offline, no empty log takes its place, and its assignment stays. The
//! controller elects no replica in an unregistered directory, so the records are served again when the disk is back.
//!
//! A hold ends when another replica leads, or when `millstream.lost.directory.ids` gives the directory up. That works with
//! any controller. As at the start, a replicated partition's loss is committed before its empty log is created.

use super::install::is_relied_on;
use crate::config::BrokerConfig;
use crate::controller::may_become_candidate;
use crate::mail::ReplicaNews;
use crate::metadata::{
    Image, LOST_DIRECTORY, NO_LOG_DIRECTORY, Partition, UNASSIGNED_DIRECTORY, UNCOMPARED_DIRECTORY,
};
use crate::shard::Shard;
use crate::shard_env::{ShardEnv, emptiest};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{PartitionId, ShardId, Uuid};
use millstream_client::internal::LOST_DIRECTORY_IDS;

/// Assignments that name no directory.
const MARKS: [Uuid; 5] = [
    Uuid::ZERO,
    UNASSIGNED_DIRECTORY,
    LOST_DIRECTORY,
    NO_LOG_DIRECTORY,
    UNCOMPARED_DIRECTORY,
];

/// The held replicas of the whole broker. Every shard derives the same from the images.
#[derive(Default)]
pub(super) struct Holds {
    replicas: SortedMap<PartitionId, Hold>,
    /// The log directories that this start has formatted. Each may be the mount point of a missing disk.
    formatted: SortedSet<usize>,
}

struct Hold {
    directory: Uuid,
    /// The partition epoch at which the loss was last reported to the controller.
    reported_epoch: Option<i32>,
}

impl Holds {
    /// The missing directory of a held replica.
    pub(super) fn directory(&self, id: PartitionId) -> Option<Uuid> {
        self.replicas.get(&id).map(|hold| hold.directory)
    }

    /// The log directory for a new replica. An only replica avoids a possible mount point, whose disk would hide it.
    /// A stalled directory counts as more crowded than any other.
    pub(super) fn place(
        &self,
        env: &ShardEnv,
        crowds: &[usize],
        id: PartitionId,
        partition: &Partition,
    ) -> usize {
        let crowds = &Vec::from_iter(crowds.iter().zip(&env.disks).map(|(crowd, disk)| {
            if disk.is_stalled() {
                usize::MAX / 2 + crowd
            } else {
                *crowd
            }
        }));
        if partition.replicas.len() == 1
            && !self.replicas.is_empty()
            && self.directory(id).is_none()
        {
            let avoided = env.failed_dirs.iter().chain(self.formatted.iter());
            let avoided: SortedSet<usize> = avoided.copied().collect();
            if avoided.len() < crowds.len() {
                return emptiest(crowds, &env.config, &avoided);
            }
        }
        emptiest(crowds, &env.config, &env.failed_dirs)
    }
}

/// The missing directory for which a replica is held if the start has not found its log.
pub(super) fn awaited_directory(env: &ShardEnv, partition: &Partition) -> Option<Uuid> {
    let node = env.config.node_id;
    let directory = partition.directory_of(node)?;
    // An unreadable directory may have that id, and keeps such replicas offline by itself.
    let is_missing = env.failed_dirs.is_empty() && is_unknown(env, directory);
    (is_missing && is_relied_on(partition, node) && !is_given_up(&env.config, directory))
        .then_some(directory)
}

fn is_unknown(env: &ShardEnv, directory: Uuid) -> bool {
    !MARKS.contains(&directory) && env.placement.find(directory).is_none()
}

fn in_unknown_directories(env: &ShardEnv, image: &Image) -> Vec<PartitionId> {
    let partitions = image
        .partitions_of_broker(env.config.node_id)
        .filter(|(.., partition)| {
            let directory = partition.directory_of(env.config.node_id);
            directory.is_some_and(|it| is_unknown(env, it))
        });
    let ids = partitions.map(|(topic, index, _)| PartitionId::new(topic.id, index.0));
    ids.collect()
}

fn is_given_up(config: &BrokerConfig, directory: Uuid) -> bool {
    let (ids, id) = (config.value(LOST_DIRECTORY_IDS), directory.to_string());
    ids.is_some_and(|ids| ids.split(',').any(|it| it == "*" || it == id))
}

impl Shard {
    /// Finds the replicas to hold in the first image. It runs before that image's dynamic settings apply, like the report of lost
    /// logs, so that each lost log is either reported or held.
    pub(super) fn find_holds(&mut self, image: &Image) {
        let (env, found) = (self.partitions.env(), &self.lifecycle.found);
        let holds = &mut self.lifecycle.missing.holds;
        let mut counts: SortedMap<Uuid, usize> = SortedMap::new();
        for id in found
            .elsewhere
            .get_or_init(|| in_unknown_directories(env, image))
        {
            let Some((topic, partition)) = image.partition(id.topic, id.index) else {
                continue;
            };
            if let Some(directory) = awaited_directory(env, partition)
                && found.find(topic, id.index, env.config.node_id).is_none()
            {
                let hold = Hold {
                    directory,
                    reported_epoch: None,
                };
                holds.replicas.insert(*id, hold);
                *counts.entry(directory).or_default() += 1;
            }
        }
        holds.formatted = found.formatted.clone();
        if env.id != ShardId(0) {
            return;
        }
        for (directory, count) in counts {
            error!(
                "log directory {directory} is missing, and no other broker is known to have the records of {count} of its \
             replicas, which stay offline. Mount its disk and restart this broker, or give the records up with \
             `millstream cluster log-dirs give-up --broker {} --accept-data-loss`",
                env.config.node_id
            );
        }
    }

    /// Ends the holds that an image and its settings make unnecessary.
    pub(super) fn review_holds(&mut self, image: &Image) {
        let (env, missing) = (self.partitions.env_mut(), &mut self.lifecycle.missing);
        let (node, before) = (env.config.node_id, missing.holds.replicas.len());
        missing.holds.replicas.retain(|id, hold| {
            let found = image.partition(id.topic, id.index);
            let Some((_, partition)) =
                found.filter(|(_, it)| it.directory_of(node) == Some(hold.directory))
            else {
                return false;
            };
            if is_relied_on(partition, node) && !is_given_up(&env.config, hold.directory) {
                return true;
            }
            let must_withdraw = may_become_candidate(partition, node);
            let epoch = Some(partition.partition_epoch);
            if must_withdraw
                && env.owner(*id) == env.id
                && std::mem::replace(&mut hold.reported_epoch, epoch) != epoch
            {
                env.replica_news.push(ReplicaNews::Lies {
                    id: *id,
                    directory: NO_LOG_DIRECTORY,
                });
            }
            must_withdraw
        });
        if missing.holds.replicas.len() < before {
            missing.retry_now();
        }
    }
}
