//! Partition directories that the start has found, until the first image says which are this broker's.
//!
//! A directory belongs to a replica if its name and its topic id both match, the id but for a flipped bit. Without an id
//! the name suffices only for an only replica, whose id earlier releases did not sync. Any other replica with records but
//! without an id stays offline beside its files until another broker leads. All other directories are strays.
//! Shard 0 sets them aside before any shard gets the image, so their names are free for new partitions: as deleted logs if
//! a record has deleted them, and otherwise in the quarantine.

use super::install::{is_led_by_another, is_relied_on, own_delete_delay_ms};
use super::missing_disks::awaited_directory;
use crate::log::is_near_topic_id;
use crate::mail::{Change, Outbox, QuarantineEvent};
use crate::metadata::{Image, Partition, Topic};
use crate::mutation::{Mutation, planted};
use crate::shard::Shard;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::Remembered;
use crate::store::jobs::Quarantine;
use crate::store::journal::LogChange;
use crate::store::quarantine::{Reason, SetAsideAll, deleted_log_name};
use crate::types::{NodeId, Now, PartitionId, PartitionIndex, ReturnTo, Timestamp, Uuid};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

/// A partition's directory.
#[derive(Clone, PartialEq, Debug)]
pub struct FoundDirectory {
    /// The topic's name, by the directory's.
    pub topic: Arc<str>,
    /// The log directory's index.
    pub log_dir: usize,
    /// What the checkpoints say of the partition.
    pub remembered: Remembered,
    /// It has or had records, but no topic id.
    pub is_unidentified: bool,
}

impl FoundDirectory {
    /// Whether its replica stays offline: the records may be an earlier topic's, or the best copy of this one's.
    pub(super) fn is_held(&self, partition: &Partition, node: NodeId) -> bool {
        self.is_unidentified
            && partition.replicas.len() > 1
            && !is_led_by_another(partition, node)
            && !planted(Mutation::AdoptedWithoutTopicId)
    }
}

/// The directories of one name, at most one in each log directory. A missing topic id is [`Uuid::ZERO`].
type Candidates = Vec<(PartitionId, FoundDirectory)>;

/// All directories. The shards share them, because only the first image says who owns which.
#[derive(Clone, Default)]
pub(super) struct Inventory {
    by_name: Arc<SortedMap<(Arc<str>, PartitionIndex), Candidates>>,
    /// Interrupted moves, each with its target log directory and its partial copy.
    pub(super) moves: Vec<(PartitionId, usize, PathBuf)>,
    /// Replicas whose directory has lost all its records.
    wiped: SortedSet<PartitionId>,
    /// The checkpointed offsets of the partitions that have no directory, by name.
    vanished: SortedMap<(Arc<str>, PartitionIndex), Remembered>,
    /// Directories of which an equal copy is kept in another log directory.
    duplicates: Candidates,
    /// The log directories that this start has formatted.
    pub(super) formatted: SortedSet<usize>,
    /// The replicas of the first image whose directory ids are none of this broker's. One shard finds them for all.
    pub(super) elsewhere: Arc<OnceLock<Vec<PartitionId>>>,
}

impl Inventory {
    /// What the checkpoints say of a replica whose directory is gone, unless another replica is known to have its records.
    pub(super) fn vanished(
        &self,
        topic: &Topic,
        index: PartitionIndex,
        node: NodeId,
    ) -> Option<Remembered> {
        let remembered = self.vanished.get(&(topic.name.clone(), index))?;
        is_relied_on(topic.partitions.get(&index)?, node).then_some(*remembered)
    }

    /// The directory of the replica that `node` has of a partition.
    pub(crate) fn find(
        &self,
        topic: &Topic,
        index: PartitionIndex,
        node: NodeId,
    ) -> Option<&FoundDirectory> {
        let candidates = self.by_name.get(&(topic.name.clone(), index))?;
        let partition = topic.partitions.get(&index)?;
        let replicas = &partition.replicas;
        let with_id = |wanted| candidates.iter().find(|(id, _)| id.topic == wanted);
        let name_suffices = replicas.len() == 1 || planted(Mutation::AdoptedWithoutTopicId);
        let is_near = |(id, _): &&(PartitionId, _)| is_near_topic_id(id.topic, topic.id);
        let (_, found) = with_id(topic.id)
            .or_else(|| candidates.iter().find(is_near))
            .or_else(|| with_id(Uuid::ZERO).filter(|_| name_suffices))
            .or_else(|| {
                candidates
                    .iter()
                    .find(|(_, it)| it.is_held(partition, node))
            })?;
        replicas.contains(&node).then_some(found)
    }
}

impl IntoIterator for Inventory {
    type Item = (PartitionId, FoundDirectory);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        let all = self.by_name.values().flatten().cloned();
        all.chain(self.duplicates).collect::<Vec<_>>().into_iter()
    }
}

/// What waits for logs to enter the quarantine.
pub(super) enum AfterQuarantine {
    FirstImage(ReturnTo, Arc<Change>),
    Install(u64, PartitionId),
}

impl Shard {
    /// The start has found a partition's directory. Its topic id is [`Uuid::ZERO`] if it has none.
    pub fn remember(&mut self, id: PartitionId, found: FoundDirectory) {
        let name = (found.topic.clone(), id.index);
        Arc::make_mut(&mut self.lifecycle.found.by_name)
            .entry(name)
            .or_default()
            .push((id, found));
    }

    /// The start has read the metadata that this node had stored (shard 0).
    pub(crate) fn note_known_image(&mut self, image: Image) {
        self.lifecycle.known_image = image;
    }

    /// Registers a move between log directories, which the replica's owner resumes with the first image.
    pub(crate) fn note_interrupted_move(&mut self, id: PartitionId, log_dir: usize, copy: PathBuf) {
        self.lifecycle.found.moves.push((id, log_dir, copy));
    }

    /// Registers a redundant copy of a log, which is quarantined with the strays (shard 0).
    pub(crate) fn note_duplicate(&mut self, id: PartitionId, found: FoundDirectory) {
        self.lifecycle.found.duplicates.push((id, found));
    }

    /// The start has found all directories, the `wiped` ones without the records that they had. The `checkpointed`
    /// partitions should each have one, and the `formatted` log directories are new (shard 0).
    pub(crate) fn note_lost_logs(
        &mut self,
        wiped: SortedSet<PartitionId>,
        checkpointed: Vec<((Arc<str>, PartitionIndex), Remembered)>,
        formatted: SortedSet<usize>,
    ) {
        let found = &mut self.lifecycle.found;
        found.formatted = formatted;
        found.wiped = wiped;
        for (name, remembered) in checkpointed {
            if !found.by_name.contains_key(&name) {
                // A move leaves an older entry in its source directory.
                let newest = found.vanished.entry(name).or_default();
                // Records that were never synced are missing too.
                let end = remembered.recovery_point.max(remembered.high_watermark);
                newest.recovery_point = newest.recovery_point.max(end);
                newest.high_watermark = newest.high_watermark.max(remembered.high_watermark);
                newest.log_start = newest.log_start.max(remembered.log_start);
            }
        }
    }

    /// Whether the start has not found a replica's log, and no failed or missing directory may hold it (shard 0, before
    /// the first image).
    pub(crate) fn has_lost_log(&self, topic: &Topic, index: PartitionIndex) -> bool {
        let node = self.partitions.env().config.node_id;
        let partition = &topic.partitions[&index];
        let mut assigned = partition.replicas.iter().zip(&partition.directories);
        let was_searched = self.partitions.env().failed_dirs.is_empty()
            || !is_relied_on(partition, node)
                && assigned.any(|(id, directory)| {
                    *id == node && self.partitions.env().placement.find(*directory).is_some()
                });
        let id = PartitionId {
            topic: topic.id,
            index,
        };
        self.lifecycle.found.wiped.contains(&id)
            || was_searched
                && self.lifecycle.found.find(topic, index, node).is_none()
                && awaited_directory(self.partitions.env(), partition).is_none()
    }

    /// Sets the strays of the first image aside, then removes them from the checkpoints (shard 0).
    pub(crate) fn quarantine_strays(
        &mut self,
        now: Now,
        from: ReturnTo,
        change: Arc<Change>,
        out: &mut Outbox,
    ) {
        let inventory = std::mem::take(&mut self.lifecycle.found);
        let known = std::mem::take(&mut self.lifecycle.known_image);
        let (mut logs, mut deleted) = (Vec::new(), Vec::new());
        for (id, found) in &inventory.duplicates {
            let placement = &self.partitions.env().placement;
            let directory = placement.partition_directory(found.log_dir, &found.topic, id.index);
            logs.push((directory, Reason::Duplicate));
        }
        for (stored, found) in inventory.by_name.values().flatten() {
            let index = stored.index;
            if let Some(topic) = change.image.topic(&found.topic)
                && inventory.find(topic, index, self.partitions.env().config.node_id) == Some(found)
            {
                self.note_found(
                    PartitionId {
                        topic: topic.id,
                        index,
                    },
                    found,
                );
                continue;
            }
            let env = self.partitions.env_mut();
            let directory = (env.placement).partition_directory(found.log_dir, &found.topic, index);
            if stored.topic == Uuid::ZERO {
                logs.push((directory, Reason::Unidentified));
            } else if (change.image).has_deleted_log(*stored, env.config.node_id, &known) {
                let delay_ms = own_delete_delay_ms(&known, &found.topic);
                let log = (&*found.topic, *stored);
                let name = deleted_log_name(log, now.wall, delay_ms, env.next_ticket());
                let renamed = directory.with_file_name(name);
                deleted.push((directory, renamed));
            } else {
                logs.push((directory, Reason::Unassigned));
            }
        }
        self.lifecycle.found = inventory;
        if deleted.is_empty() {
            return self.quarantine_at_start(now, logs, (from, change), out);
        }
        let directories = Vec::from_iter(deleted.iter().map(|(path, _)| path.clone()));
        self.partitions.env_mut().submit_change(
            LogChange::Delete,
            &directories,
            SetAsideAll { logs: deleted },
            out,
            move |shard: &mut Shard, _, now, result: io::Result<()>, out| {
                if let Err(error) = result {
                    error!("a deleted log stays until the next start: {error}");
                }
                QuarantineEvent::Admitted.send(out);
                shard.quarantine_at_start(now, logs, (from, change), out);
            },
        );
    }

    fn quarantine_at_start(
        &mut self,
        now: Now,
        logs: Vec<(PathBuf, Reason)>,
        (from, change): (ReturnTo, Arc<Change>),
        out: &mut Outbox,
    ) {
        if logs.is_empty() {
            return self.control.checkpoints.forget_strays(
                self.partitions.env(),
                from,
                &change.image,
                out,
            );
        }
        self.quarantine(
            logs,
            now.wall,
            AfterQuarantine::FirstImage(from, change),
            out,
        );
    }

    pub(super) fn quarantine(
        &mut self,
        logs: Vec<(PathBuf, Reason)>,
        now: Timestamp,
        next: AfterQuarantine,
        out: &mut Outbox,
    ) {
        let directories = Vec::from_iter(logs.iter().map(|(path, _)| path.clone()));
        self.partitions.env_mut().submit_change(
            LogChange::Quarantine,
            &directories,
            Quarantine { logs, now },
            out,
            |shard: &mut Shard, _, _, result, out| shard.quarantined(next, result, out),
        );
    }

    /// A log that could not be quarantined stays where it is. Opening a partition checks the topic id again, so it is
    /// never served. A duplicate would pass that check at a later start, when it may be stale, so it stops the broker.
    fn quarantined(&mut self, next: AfterQuarantine, result: io::Result<()>, out: &mut Outbox) {
        if let Err(error) = result {
            warn!("quarantining stray logs failed and is retried at the next start: {error}");
            if let AfterQuarantine::FirstImage(..) = next
                && let Some((id, found)) = self.lifecycle.found.duplicates.first()
            {
                self.partitions.env_mut().fail(format!(
                    "{}-{} was in two log directories, and quarantining failed: {error}",
                    found.topic, id.index
                ));
            }
        }
        QuarantineEvent::Admitted.send(out);
        match next {
            AfterQuarantine::FirstImage(from, change) => self.control.checkpoints.forget_strays(
                self.partitions.env(),
                from,
                &change.image,
                out,
            ),
            AfterQuarantine::Install(install, id) => self.end_removal(install, id, out),
        }
    }

    /// The start of a member has found a partition's directory (shard 0).
    pub fn note_found(&mut self, id: PartitionId, found: &FoundDirectory) {
        self.control
            .checkpoints
            .note_found(id, found.log_dir, found.topic.clone());
    }

    /// The start has found a `-stray` directory (shard 0).
    pub(crate) fn note_quarantine_entry(&mut self) {
        self.control.sweeper.handle_event(QuarantineEvent::Admitted);
    }
}
