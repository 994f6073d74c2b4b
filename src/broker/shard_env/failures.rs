//! Reports of failed disks and of the log directories that hold replicas, to other shards and to the controller.

use super::ShardEnv;
use crate::config::Controllers;
use crate::mail::{Mail, Outbox, ReplicaNews};
use crate::metadata::{Image, LOST_DIRECTORY, NO_LEADER, Partition, versions};
use crate::store::{LoadFault, OpenedLog};
use crate::types::{NodeId, PartitionId};
use std::io;
use std::sync::Arc;

/// Whether a replica leads, or can be elected without an operator's consent.
pub(crate) fn is_candidate(partition: &Partition, node: NodeId) -> bool {
    is_eligible(partition, node) || partition.last_known_elr.contains(&node)
}

/// Whether a replica is the only one, or could be elected now. Under a leader, the last known ELR only names the logs
/// that a later election compares.
pub(crate) fn is_electable(partition: &Partition, node: NodeId) -> bool {
    match partition.leader {
        _ if partition.replicas.len() == 1 => true,
        NO_LEADER => is_candidate(partition, node),
        _ => is_eligible(partition, node),
    }
}

fn is_eligible(partition: &Partition, node: NodeId) -> bool {
    partition.isr.contains(&node) || partition.elr.contains(&node)
}

impl ShardEnv {
    /// The broker cannot go on.
    pub(crate) fn fail(&mut self, why: String) {
        if self.failure.is_none() {
            error!("the broker stops: {why}");
            self.failure = Some(why);
        }
    }

    /// The disk under the metadata log has failed; partitions may lie there, too.
    pub(crate) fn metadata_disk_failed(&mut self, why: &str, out: &mut Outbox) {
        let mut log_dirs = self.placement.log_dirs.iter();
        let metadata_dir = &self.config.metadata_log_dir;
        if let Some(log_dir) = log_dirs.position(|(path, _)| path == metadata_dir) {
            self.tell_of_log_dir(log_dir, why, out);
        }
    }

    /// Discards an opened log if one of these log directories has failed while the task ran.
    pub(crate) fn unless_failed(
        &self,
        log_dirs: &[usize],
        opened: Result<OpenedLog, LoadFault>,
    ) -> Result<OpenedLog, LoadFault> {
        if log_dirs.iter().any(|at| self.failed_dirs.contains(at)) {
            let error = io::Error::other("a log directory failed while the log was being opened");
            return Err(LoadFault::Io(error));
        }
        opened
    }

    pub(crate) fn tell_of_log_dir(&self, log_dir: usize, why: &str, out: &mut Outbox) {
        let why: Arc<str> = why.into();
        let mail = || Mail::LogDirFailed {
            log_dir,
            why: why.clone(),
        };
        out.broadcast(self.shards, mail);
    }

    /// A leader's log takes nothing, as a rule because its disk is full. Where another replica is in sync that one is
    /// to lead: the controller hears that there is none here, and with the next image where it
    /// lies.
    pub(crate) fn hand_over(&mut self, id: PartitionId) {
        let me = self.config.node_id;
        let image = self.image.clone();
        let is_active = |id: &NodeId| image.broker(*id).is_some_and(|it| it.is_active());
        let has_successor = image.partition(id.topic, id.index).is_some_and(|(_, it)| {
            it.leader == me && it.isr.iter().any(|other| *other != me && is_active(other))
        });
        if has_successor {
            self.note_directory(id, None, &image);
        }
    }

    /// A replica lies in that log directory, or cannot be had: the controller hears of it where `image` says
    /// otherwise. The only node of a cluster does not report offline replicas: no other needs to know.
    pub(crate) fn note_directory(
        &mut self,
        id: PartitionId,
        log_dir: Option<usize>,
        image: &Image,
    ) {
        let Some((_, assigned)) = image.partition(id.topic, id.index) else {
            return;
        };
        let is_alone = log_dir.is_none()
            && image.brokers().count() == 1
            && self.config.controllers == Controllers::Own;
        let mut replicas = assigned.replicas.iter();
        let at = replicas.position(|node| *node == self.config.node_id);
        let directory = log_dir.map_or(LOST_DIRECTORY, |at| self.placement.log_dirs[at].1);
        let is_known = at.is_none_or(|at| assigned.directories.get(at) == Some(&directory));
        let is_aside = log_dir.is_some() && self.aside.contains(&id);
        if !is_alone && !is_known && !is_aside && image.metadata_version() >= versions::DIRECTORIES
        {
            self.replica_news.push(ReplicaNews::Lies { id, directory });
        }
    }
}
