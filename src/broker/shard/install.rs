//! A new image takes force on a shard: partitions are made, changed and deleted.
//!
//! A shard shows the image to its clients only when the partitions that it owns in it are ready. Those of other
//! shards may still be opening, and give a retriable error until then.
//!
//! Only a metadata record deletes a log. A log that is merely absent from an image that came from a snapshot is
//! quarantined.

use super::admin::Change;
use super::commit::{Leadership, Waiters};
use super::missing::MissingPartition;
use super::quarantine::QuarantineEvent;
use super::replication::ReplicaNews;
use super::strays::{AfterQuarantine, Inventory};
use super::{Answer, Life, Outbox, Partition, Partitions, ReturnTo, Shard, Waiting};
use crate::batch::TimeSampling;
use crate::config::{BrokerConfig, TopicConfig};
use crate::limits;
use crate::log::LogConfig;
use crate::metadata::{
    self, Image, NO_LEADER, NO_LOG_DIRECTORY, Resource, Topic, UNASSIGNED_DIRECTORY,
};
use crate::metrics::Traffic;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::quarantine::{self, Reason};
use crate::store::{LogToLoad, OpenedLog, Remembered, Store, Task, TaskOutcome};
use crate::types::{
    LeaderEpoch, NodeId, Now, Offset, PartitionId, PartitionIndex, Timestamp, Uuid,
};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

/// The log directories of this broker, in the order of `log.dirs`.
#[derive(Clone, Debug)]
pub struct Placement {
    /// Path and id of each.
    pub log_dirs: Vec<(PathBuf, Uuid)>,
}

impl Placement {
    /// The index of a log directory by its id; nothing for the ids that name none.
    pub fn find(&self, id: Uuid) -> Option<usize> {
        self.log_dirs.iter().position(|(_, known)| *known == id)
    }

    /// `<log dir>/<topic>-<partition>`.
    pub fn partition_directory(
        &self,
        log_dir: usize,
        topic: &str,
        index: PartitionIndex,
    ) -> PathBuf {
        self.log_dirs[log_dir].0.join(format!("{topic}-{index}"))
    }
}

/// A change on its way into force.
pub(super) struct Install {
    from: ReturnTo,
    change: Arc<Change>,
    missing: usize,
    /// When it began, if the image does not follow from the previous one by records: logs that it lacks are quarantined.
    inferred_at: Option<Timestamp>,
}

/// A partition being made, or opened.
pub(super) struct Creation {
    install: u64,
    partition: MissingPartition,
}

/// A partition as the start found it on disk.
pub struct FoundPartition {
    /// Which.
    pub id: PartitionId,
    /// Its topic's name.
    pub topic: Arc<str>,
    /// Its topic's settings.
    pub config: Arc<TopicConfig>,
    /// The log directory's index.
    pub log_dir: usize,
    /// Where.
    pub directory: PathBuf,
    /// Its log.
    pub opened: OpenedLog,
    /// As far as the checkpoint says.
    pub high_watermark: Offset,
    /// The epoch of its leader.
    pub epoch: LeaderEpoch,
    /// How many replicas it has.
    pub replicas: usize,
}

impl Partitions {
    /// How many partitions of this shard lie in each log directory, or are being made there.
    fn partitions_by_log_dir(&self) -> Vec<usize> {
        let mut counts = vec![0; self.placement.log_dirs.len()];
        if counts.len() == 1 {
            // There is nothing to balance.
            return counts;
        }
        for partition in self.slots.iter().flatten() {
            counts[partition.log_dir] += 1;
        }
        for waiting in self.waiting.values() {
            if let Waiting::Created(creation) = waiting {
                counts[creation.partition.log_dir] += 1;
            }
        }
        counts
    }

    /// The image that the partitions have their roles and settings from. It may not be in force for clients yet.
    pub(super) fn newest_image(&self) -> &Arc<Image> {
        &self.newest_image
    }

    /// Whether this broker has a replica of the partition, by that image.
    pub(super) fn holds(&self, id: PartitionId) -> bool {
        self.newest_image().has_replica(id, self.config.node_id)
    }

    pub(super) fn removed(&mut self, outcome: TaskOutcome) {
        if let TaskOutcome::Finished(Err(error)) = outcome
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!("a deleted partition's files stay until the next start: {error}");
        }
    }

    fn free_slot(&mut self) -> u32 {
        self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() as u32 - 1
        })
    }
}

impl Shard {
    /// Takes over a partition whose log is open.
    pub fn adopt(&mut self, found: FoundPartition) {
        let slot = self.partitions.free_slot();
        let config = self.topic_configs.share(found.config);
        let OpenedLog {
            mut log,
            active,
            recovery_point,
            ..
        } = found.opened;
        if found.replicas > 1 {
            // The others may not have what lies behind.
            log.begin_high_watermark(found.high_watermark);
        }
        let log_config = self.log_configs.share(log.config().clone());
        let mut store = Store::new(slot, found.directory, log, active, recovery_point);
        store.configure(log_config);
        let partition = Partition {
            id: found.id,
            topic: found.topic,
            log_dir: found.log_dir,
            config,
            epoch: found.epoch,
            store,
            leadership: Leadership::Alone,
            turn: None,
            waiters: Waiters::default(),
            acks_due_us: None,
            converting: VecDeque::new(),
            times: TimeSampling::default(),
            watchers: Vec::new(),
            awaiting_segment: Vec::new(),
            awaiting_headers: SortedMap::new(),
            flush_due_us: None,
            is_to_drive: false,
            traffic: Traffic::default(),
            groups: None,
            life: Life::Serving,
            is_being_opened: false,
        };
        self.partitions.slots[slot as usize] = Some(partition);
        self.partitions.roster.insert(found.id, slot);
        self.coordinators.coordinate(&mut self.partitions, slot);
    }

    /// A topic's settings in this image, in the copy that all who have the same share.
    pub(super) fn topic_config(&mut self, image: &Image, topic: &str) -> Arc<TopicConfig> {
        let config = topic_config(&self.partitions.config, image, topic);
        self.topic_configs.share(config)
    }

    /// Puts its topic's settings into force for a partition.
    pub(super) fn configure(&mut self, slot: u32, config: &Arc<TopicConfig>) {
        let id = self.partitions.slot(slot).id;
        let log_config = log_config(&self.partitions.config, config, id);
        let log_config = self.log_configs.share(log_config);
        let partition = self.partitions.slot(slot);
        partition.store.configure(log_config);
        let before = std::mem::replace(&mut partition.config, config.clone());
        if !config.has_retention_of(&before) {
            self.retention.look_again(slot);
        }
        self.partitions.configure_coordinator(slot);
    }

    pub(super) fn install(
        &mut self,
        now: Now,
        from: ReturnTo,
        change: Arc<Change>,
        out: &mut Outbox,
    ) {
        self.partitions.newest_image = change.image.clone();
        let has_other_settings = self.take_settings(&change.image);
        if self.partitions.image_offset.0 < 0 {
            self.plan_opening(now, &change.image);
        }
        let mut crowds = self.partitions.partitions_by_log_dir();
        self.partitions.tickets += 1;
        let install = self.partitions.tickets;
        let is_replayed = change.image.shares_lineage_with(&self.partitions.image);
        self.installs.insert(
            install,
            Install {
                from,
                change: change.clone(),
                missing: 1,
                inferred_at: (!is_replayed).then_some(now.wall),
            },
        );
        let mut missing = 0;
        for id in &change.touched {
            match change.image.topic_by_id(*id) {
                Some(topic) => {
                    missing +=
                        self.install_topic(now, install, topic, &change.image, &mut crowds, out);
                    missing += self.remove_surplus_partitions(install, topic, out);
                }
                None => missing += self.remove_topic(install, *id, out),
            }
        }
        missing += usize::from(
            self.control
                .forget_departed(&self.partitions, install, &change),
        );
        self.found = Inventory::default();
        if has_other_settings || !change.image.shares_brokers_with(&self.partitions.image) {
            self.partitions.meet_brokers(now, &change.image, out);
        }
        self.installs
            .get_mut(&install)
            .expect("just inserted")
            .missing += missing;
        self.one_less(install, out);
    }

    /// Removes the partitions that a topic no longer has, as after a recovery of older metadata; returns how many.
    fn remove_surplus_partitions(
        &mut self,
        install: u64,
        topic: &Topic,
        out: &mut Outbox,
    ) -> usize {
        let before = self.partitions.image.topic_by_id(topic.id);
        let Some(before) = before
            .filter(|before| before.partitions.len() > topic.partitions.len())
            .cloned()
        else {
            return 0;
        };
        let mut removed = 0;
        for &index in before.partitions.keys() {
            let id = PartitionId {
                topic: topic.id,
                index,
            };
            if !topic.partitions.contains_key(&index)
                && self.partitions.owner(id) == self.partitions.id
            {
                removed += self.remove_partition(install, id, out);
            }
        }
        removed
    }

    /// Applies settings and epochs to the partitions that are there, makes those that are not;
    /// returns how many are being made.
    fn install_topic(
        &mut self,
        now: Now,
        install: u64,
        topic: &Arc<Topic>,
        image: &Image,
        crowds: &mut [usize],
        out: &mut Outbox,
    ) -> usize {
        let config = self.topic_config(image, &topic.name);
        let before = self.partitions.image.topic_by_id(topic.id).cloned();
        let mut missing = 0;
        for (index, assigned) in &topic.partitions {
            let id = PartitionId {
                topic: topic.id,
                index: *index,
            };
            let is_ours = assigned.replicas.contains(&self.partitions.config.node_id);
            let preferred = is_ours
                .then(|| self.preferred_dirs.take(&topic.name, *index))
                .flatten();
            if self.partitions.owner(id) != self.partitions.id {
                continue;
            }
            if !is_ours {
                missing += self.remove_partition(install, id, out);
                continue;
            }
            if let Some(slot) = self.partitions.roster.get(id) {
                let partition = self.partitions.slot(slot);
                let is_current = partition.epoch == assigned.leader_epoch
                    && Arc::ptr_eq(&partition.config, &config)
                    && before
                        .as_ref()
                        .and_then(|topic| topic.partitions.get(index))
                        == Some(assigned);
                if !is_current {
                    self.configure(slot, &config);
                    self.take_role(now, slot, assigned, image, out);
                }
                continue;
            }
            if self.missing.has(id) {
                continue;
            }
            // With several log directories the metadata leaves it to us where a new partition goes. The start finds
            // it by looking.
            let assigned_to = assigned
                .directory_of(self.partitions.config.node_id)
                .unwrap_or_default();
            let there = self
                .found
                .find(topic, id.index, self.partitions.config.node_id)
                .cloned();
            // A replica that the start has not found may be in a directory that it could not read.
            let unreadable = { self.partitions.failed_dirs.first().copied() }
                .filter(|_| self.partitions.image_offset.0 < 0)
                .filter(|_| {
                    !is_new_follower(assigned, self.partitions.config.node_id, assigned_to)
                });
            let log_dir = { there.as_ref() }
                .map(|it| it.log_dir)
                // The assignment lags behind a move, and an only replica cannot be fetched again.
                .or(unreadable.filter(|_| assigned.replicas.len() == 1))
                .or(preferred.filter(|log_dir| {
                    !self.partitions.failed_dirs.contains(log_dir)
                        && !self.partitions.config.cordoned_log_dirs.contains(log_dir)
                }))
                .or_else(|| self.partitions.placement.find(assigned_to))
                .or(unreadable)
                .unwrap_or_else(|| {
                    emptiest(
                        crowds,
                        &self.partitions.config,
                        &self.partitions.failed_dirs,
                    )
                });
            crowds[log_dir] += 1;
            let directory =
                self.partitions
                    .placement
                    .partition_directory(log_dir, &topic.name, id.index);
            let remembered = there
                .as_ref()
                .map_or(Remembered::default(), |it| it.remembered);
            // It may have been here before: then its records are.
            let load = LogToLoad {
                directory: directory.clone(),
                topic: topic.id,
                config: log_config(&self.partitions.config, &config, id),
                remembered,
                is_replicated: assigned.replicas.len() > 1,
                cut: None,
                now: now.wall,
            };
            let creation = Creation {
                install,
                partition: MissingPartition {
                    id,
                    topic: topic.name.clone(),
                    log_dir,
                    directory,
                    remembered: Remembered {
                        // One that never was keeps no stop from being a clean one.
                        clean: there.is_none() || remembered.clean,
                        ..remembered
                    },
                    why: String::new(),
                },
            };
            if self.opening.over_limit.remove(&id) || self.partitions.failed_dirs.contains(&log_dir)
            {
                self.keep_offline(now, creation.partition, image, out);
                continue;
            }
            self.load_log(Box::new(creation), Box::new(load), out);
            missing += 1;
        }
        missing
    }

    pub(super) fn created(
        &mut self,
        now: Now,
        creation: Creation,
        outcome: TaskOutcome,
        out: &mut Outbox,
    ) {
        let TaskOutcome::Loaded(loaded) = outcome else {
            unreachable!("a partition was to be opened")
        };
        let Creation {
            install,
            mut partition,
        } = creation;
        self.opening.count_opened(self.partitions.id, now);
        self.load_next_log(out);
        let image = self.installs[&install].change.image.clone();
        match self.partitions.unless_failed(&[partition.log_dir], *loaded) {
            Ok(opened) => self.take_in(now, partition, opened, &image, out),
            Err(fault) => {
                partition.why = fault.to_string();
                self.not_made(now, partition, &fault, &image, out);
            }
        }
        self.one_less(install, out);
    }

    /// Takes over a partition whose log could be opened after the start, in the role that the image gives it.
    pub(super) fn take_in(
        &mut self,
        now: Now,
        partition: MissingPartition,
        opened: OpenedLog,
        image: &Image,
        out: &mut Outbox,
    ) {
        if opened.log.has_quarantined {
            QuarantineEvent::Admitted.send(out);
        }
        let config = topic_config(&self.partitions.config, image, &partition.topic);
        let id = partition.id;
        let assigned = image.partition(id.topic, id.index);
        let (epoch, replicas) = assigned.map_or((LeaderEpoch(0), 1), |(_, assigned)| {
            (assigned.leader_epoch, assigned.replicas.len())
        });
        self.adopt(FoundPartition {
            id,
            topic: partition.topic,
            config: config.into(),
            log_dir: partition.log_dir,
            directory: partition.directory,
            opened,
            high_watermark: partition.remembered.high_watermark,
            epoch,
            replicas,
        });
        self.partitions
            .correct_checkpoints(id, partition.remembered, out);
        self.begin_role(now, id, image, out);
    }

    /// Lets the image say what this broker is to a partition whose log was just opened.
    fn begin_role(&mut self, now: Now, id: PartitionId, image: &Image, out: &mut Outbox) {
        let (slot, partition) = self.partitions.find(id).expect("just adopted");
        // Until then it does not lead.
        partition.epoch = LeaderEpoch::UNKNOWN;
        partition.leadership = Leadership::Following {
            high_watermark: partition.store.log().high_watermark(),
        };
        let log_dir = partition.log_dir;
        self.coordinators
            .give_groups_up(&mut self.partitions, slot, out);
        // One that was missing is shown without a leader: the next image has its role.
        if let Some((_, assigned)) = { image.partition(id.topic, id.index) }
            && assigned.leader != NO_LEADER
        {
            let assigned = assigned.clone();
            self.take_role(now, slot, &assigned, image, out);
        }
        self.partitions.note_directory(id, Some(log_dir), image);
    }

    pub(super) fn one_less(&mut self, install: u64, out: &mut Outbox) {
        let open = self
            .installs
            .get_mut(&install)
            .expect("it waits for this one");
        open.missing -= 1;
        if open.missing == 0 {
            self.in_force(install, out);
        }
    }

    fn in_force(&mut self, install: u64, out: &mut Outbox) {
        let done = self.installs.remove(&install).expect("installs end once");
        let before = std::mem::replace(&mut self.partitions.image, done.change.image.clone());
        self.partitions.image_offset = done.change.offset;
        for id in &done.change.touched {
            self.coordinators.topic_news.has_any = true;
            match (
                before.topic_by_id(*id),
                self.partitions.image.topic_by_id(*id),
            ) {
                (Some(gone), None) => {
                    self.coordinators
                        .topic_news
                        .gone
                        .push(gone.name.to_string());
                }
                (None, Some(_)) => self.coordinators.topic_news.has_created = true,
                _ => {}
            }
        }
        out.answer(done.from, Answer::Installed);
    }

    /// Takes the partitions of a topic out of service; returns how many directories are on their way
    /// out of the way. The deletion is answered when they are: a topic of the same name may come next.
    fn remove_topic(&mut self, install: u64, topic: Uuid, out: &mut Outbox) -> usize {
        let gone = self.partitions.roster.remove(topic);
        for slot in &gone {
            self.retire(install, *slot, out);
        }
        gone.len() + self.remove_missing_if(install, |id| id.topic == topic, out)
    }

    /// Takes a partition that others hold now out of service; returns how many directories are on their way out
    /// of the way.
    fn remove_partition(&mut self, install: u64, id: PartitionId, out: &mut Outbox) -> usize {
        let Some(slot) = self.partitions.roster.get(id) else {
            return self.remove_missing_if(install, |it| it == id, out);
        };
        self.partitions.roster.remove_one(id);
        self.retire(install, slot, out);
        1
    }

    fn retire(&mut self, install: u64, slot: u32, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        partition.life = Life::Dying { install };
        let id = partition.id;
        self.partitions.replica_news.push(ReplicaNews::Unfollow(id));
        self.partitions.wake_watchers(slot, out);
        self.coordinators
            .give_groups_up(&mut self.partitions, slot, out);
        self.bury_when_quiet(slot, out);
    }

    /// Sets the directory of a dying partition aside once nothing of it is in flight.
    pub(super) fn bury_when_quiet(&mut self, slot: u32, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        let Life::Dying { install } = partition.life else {
            return;
        };
        if !partition.is_quiet() {
            return;
        }
        let partition = self.vacate(slot, out);
        let directory = partition.store.directory().to_owned();
        self.put_aside(install, directory, &partition.topic, partition.id, out);
    }

    /// Has a deleted partition's directory renamed, then removed; or quarantined, if no record has deleted it.
    pub(super) fn put_aside(
        &mut self,
        install: u64,
        directory: PathBuf,
        topic: &str,
        id: PartitionId,
        out: &mut Outbox,
    ) {
        if let Some(now) = self.installs[&install].inferred_at {
            let logs = vec![(directory, Reason::Unassigned)];
            let waiting = Waiting::Quarantined(AfterQuarantine::Install(install));
            return self
                .partitions
                .submit_task(waiting, Task::Quarantine { logs, now }, out);
        }
        let name = deleted_name(topic, id, self.partitions.tickets);
        let renamed = directory.with_file_name(name);
        let waiting = Waiting::SetAside {
            install,
            renamed: renamed.clone(),
        };
        self.partitions
            .submit_task(waiting, Task::SetAside { directory, renamed }, out);
    }

    pub(super) fn set_aside(
        &mut self,
        install: u64,
        renamed: PathBuf,
        outcome: TaskOutcome,
        out: &mut Outbox,
    ) {
        match outcome {
            TaskOutcome::Finished(Ok(())) => {
                self.partitions.submit_task(
                    Waiting::Removed,
                    Task::Remove { directory: renamed },
                    out,
                );
            }
            // The next start finds it without a topic and sets it aside.
            TaskOutcome::Finished(Err(error)) => {
                tracing::error!("{}: a deleted partition stays: {error}", renamed.display());
            }
            outcome => unreachable!("a renaming does not end with {outcome:?}"),
        }
        self.one_less(install, out);
    }

    /// Takes a partition out of its slot. No client is left waiting for it.
    pub(super) fn vacate(&mut self, slot: u32, out: &mut Outbox) -> Partition {
        self.send_clients_away(slot, out);
        let partition = self.partitions.slots[slot as usize]
            .take()
            .expect("a slot in use");
        self.partitions.metrics.forget(partition.traffic);
        self.partitions.free_slots.push(slot);
        self.cleaner.forget_store(partition.id);
        self.moves.forget_store(partition.id);
        self.handovers.forget(partition.id);
        partition
    }
}

/// Whether a replica was never placed in a log directory or has lost its log, and cannot be elected before it has fetched the log.
fn is_new_follower(partition: &metadata::Partition, node: NodeId, directory: Uuid) -> bool {
    [UNASSIGNED_DIRECTORY, NO_LOG_DIRECTORY].contains(&directory)
        && partition.replicas.len() > 1
        && !is_candidate(partition, node)
}

/// Whether a replica leads, or can be elected without an operator's consent.
pub(super) fn is_candidate(partition: &metadata::Partition, node: NodeId) -> bool {
    let candidates = [&partition.isr, &partition.elr, &partition.last_known_elr];
    candidates.iter().any(|nodes| nodes.contains(&node))
}

/// The log directory for a new partition: where the fewest are, as in Kafka, but for those that are cordoned or have
/// failed.
pub fn emptiest(crowds: &[usize], config: &BrokerConfig, failed: &SortedSet<usize>) -> usize {
    let cordoned = &config.cordoned_log_dirs;
    let dirs = (0..crowds.len()).filter(|log_dir| !failed.contains(log_dir));
    let open = dirs.clone().filter(|log_dir| !cordoned.contains(log_dir));
    // It may have been assigned just before the last one was cordoned.
    let least = open.min_by_key(|log_dir| crowds[*log_dir]);
    least.or_else(|| dirs.min()).unwrap_or(0)
}

/// A topic's settings: the broker's defaults with the topic's own on top.
pub fn topic_config(broker: &BrokerConfig, image: &Image, topic: &str) -> TopicConfig {
    let none = SortedMap::new();
    let own = image.config(&Resource::topic(topic));
    TopicConfig::in_force(broker, own.map_or(&none, |set| &**set))
}

/// The settings of a partition's log, by those of its topic.
pub fn log_config(broker: &BrokerConfig, topic: &TopicConfig, id: PartitionId) -> LogConfig {
    let segment_ms = match topic.cleanup_policy.compact {
        true => topic.segment_ms.min(topic.compaction_lag_ms_max),
        false => topic.segment_ms,
    };
    let jitter_seed = match topic.segment_jitter_ms {
        // Without jitter the seed is unused. 0 keeps the settings equal, so that logs share one copy.
        0 => 0,
        _ => u64::from(id.index.0.unsigned_abs()) ^ u64::from(id.topic.0[15]) << 32,
    };
    LogConfig {
        segment_bytes: topic.segment_bytes.into(),
        segment_ms,
        segment_jitter_ms: topic.segment_jitter_ms,
        jitter_seed,
        index_interval_bytes: topic.index_interval_bytes.into(),
        index_bytes_max: topic.segment_index_bytes as usize,
        compact: topic.cleanup_policy.compact,
        producer_expiration_ms: broker.producer_id_expiration_ms,
        flush_messages: topic.flush_messages,
        recent_batches: limits::RECENT_BATCHES,
        index_cache_bytes: limits::INDEX_CACHE_BYTES,
    }
}

/// `<topic>-<partition>.<32 hex>-delete`, cut to what a file name may have, as Kafka does. The hex
/// digits differ from those of any other deletion: the topic's id, and a count within this run.
pub(super) fn deleted_name(topic: &str, id: PartitionId, count: u64) -> String {
    let unique = u128::from_be_bytes(id.topic.0) ^ u128::from(count);
    let suffix = format!(".{unique:032x}-delete");
    quarantine::with_suffix(&format!("{topic}-{}", id.index), &suffix)
}
