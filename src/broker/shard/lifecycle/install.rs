//! A new image takes force on a shard: partitions are made, changed and deleted.
//!
//! A shard shows the image to its clients only when the partitions that it owns in it are ready. Those of other
//! shards may still be opening, and give a retriable error until then. `stalled_installs` limits that wait.
//!
//! Only a metadata record deletes a log, whose files then wait for their delay (`store::quarantine`). A log that is absent
//! from a snapshot is quarantined, unless the snapshot's history tells of such a record.

use super::missing::MissingPartition;
use super::stalled_installs::report_stall;
use super::strays::AfterQuarantine;
use crate::config::TopicConfig;
use crate::job::Stall;
use crate::mail::{Answer, Change, InstallStall, Outbox, QuarantineEvent};
use crate::metadata::{
    self, Image, MirrorRole, NO_LEADER, NO_LOG_DIRECTORY, Resource, Topic, UNASSIGNED_DIRECTORY,
};
use crate::mutation::{Mutation, planted};
use crate::shard::Shard;
use crate::shard::coordinators::configure_coordinator;
use crate::shard::data::{Activity, Flushes, Leadership, Life, Partition, PartitionSlot};
use crate::shard::replication::record_changes;
use crate::shard::upkeep::{
    DeletionCause, correct_checkpoints, delay_compaction, delay_retention, record_deletion,
};
use crate::shard_env::{is_candidate, log_config, required_ids, topic_tiering};
use crate::sorted::SortedMap;
use crate::store::jobs::SetAside;
use crate::store::journal::LogChange;
use crate::store::quarantine::{Reason, deleted_log_name};
use crate::store::{LoadFault, LogToLoad, OpenedLog, Remembered, Store};
use crate::types::{
    Desk, LeaderEpoch, NodeId, Now, Offset, PartitionId, PartitionIndex, ReturnTo, Timestamp, Uuid,
};
use millstream_remote::METADATA_TOPIC;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A change on its way into force.
pub(crate) struct Install {
    from: ReturnTo,
    pub(super) change: Arc<Change>,
    pub(super) missing: usize,
    /// The partitions whose logs it is waiting for, with their log directories.
    pub(super) loading: SortedMap<PartitionId, usize>,
    /// The partitions whose logs still have their names, each with its log directory once the rename has been submitted.
    pub(super) removing: SortedMap<PartitionId, Option<usize>>,
    /// The renames that were in flight when it stalled, and have not ended.
    pub(super) stalls: SortedMap<PartitionId, Stall>,
    /// Its image has been applied although steps are missing.
    pub(super) is_stalled: bool,
    began_at: Timestamp,
    /// The image does not follow from the previous one by records, so only its history deletes logs.
    is_inferred: bool,
}

/// A partition being made, or opened.
pub(super) struct Creation {
    install: u64,
    pub(super) partition: MissingPartition,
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

impl Shard {
    /// Takes over a partition whose log is open.
    pub fn adopt(&mut self, found: FoundPartition) {
        let config = self.lifecycle.topic_configs.share(found.config);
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
        let log_config = self.lifecycle.log_configs.share(log.config().clone());
        let ledger = self.partitions.env().ledgers[found.log_dir].clone();
        let known = self.partitions.env().known_log_dir(found.log_dir);
        let slot = self.partitions.insert(|slot| {
            let mut store = Store::new(slot.0, found.directory, log, active, recovery_point);
            store.set_log_dir(found.log_dir, known, ledger, found.id);
            store.configure(log_config);
            Partition::new(
                found.id,
                found.topic,
                found.log_dir,
                config,
                found.epoch,
                store,
            )
        });
        self.configure_batch_rules(slot);
        self.configure_tiering(slot);
        self.integrity.on_log_opened(&mut self.partitions, slot);
        self.coordinators.coordinate(&mut self.partitions, slot);
    }

    /// Puts its topic's settings into force for a partition.
    pub(crate) fn configure(&mut self, now: Now, slot: PartitionSlot, config: &Arc<TopicConfig>) {
        let id = self.partitions.slot(slot).id;
        let log_config = log_config(&self.partitions.env().config, config, id);
        let log_config = self.lifecycle.log_configs.share(log_config);
        let partition = self.partitions.slot(slot);
        partition.store.configure(log_config);
        let start_before = partition.store.log().log_start();
        let limits_before = partition.retention_limits();
        let before = std::mem::replace(&mut partition.config, config.clone());
        Flushes::on_configured(&mut self.partitions, slot, &before);
        self.configure_batch_rules(slot);
        self.configure_tiering(slot);
        let (partition, env) = self.partitions.slot_with_env(slot);
        let deleted = start_before..partition.store.log().log_start();
        record_deletion(
            env,
            now,
            partition,
            deleted,
            &DeletionCause::TieringDisabled,
        );
        delay_compaction(partition, &before, &env.config, now);
        if delay_retention(partition, limits_before, &env.config, now) {
            self.upkeep.retention.look_again(slot);
        }
        configure_coordinator(&mut self.partitions, slot);
    }

    fn configure_batch_rules(&mut self, slot: PartitionSlot) {
        let (partition, env) = self.partitions.slot_with_env(slot);
        let required = required_ids(&env.config, &env.newest_image, &partition.topic);
        let settings = env.newest_image.mirror_settings(&partition.topic);
        let mirror = settings.and_then(|settings| MirrorRole::of(settings, partition.id.index));
        if mirror.is_some() || partition.mirror().is_some() {
            env.note_mirror_change();
        }
        let takes_conditions = *partition.topic == *env.config.registry_topic();
        partition.set_batch_rules(required, mirror, takes_conditions);
    }

    fn configure_tiering(&mut self, slot: PartitionSlot) {
        let (partition, env) = self.partitions.slot_with_env(slot);
        let tiering = topic_tiering(&env.config, &env.newest_image, &partition.topic);
        if partition.tiering.as_deref() != tiering.as_ref() {
            partition.tiering = tiering.map(Arc::new);
            self.upkeep.retention.look_again(slot);
        }
        let is_tiered = partition.is_tiered();
        let (id, store) = (partition.id, &mut partition.store);
        let log_start = store.log().log_start();
        store.set_tiered(is_tiered);
        if is_tiered && store.durable_log_start() < store.log().log_start() {
            self.upkeep.retention.look_again(slot);
        }
        if store.log().log_start() > log_start {
            if let Some((_, assigned)) = env.newest_image.partition(id.topic, id.index) {
                let replicas = assigned.replicas.iter().copied();
                let others = replicas.filter(|node| *node != env.config.node_id);
                store.expect_start_answers(others.collect());
            }
            self.replicator().want_start_review(id);
        }
    }

    pub(crate) fn install(
        &mut self,
        now: Now,
        from: ReturnTo,
        change: Arc<Change>,
        out: &mut Outbox,
    ) {
        self.finish_install_turns(now, out);
        self.partitions.env_mut().newest_image = change.image.clone();
        self.partitions.env_mut().newest_owners = change.owners.clone();
        self.partitions.env_mut().postponed = change.postponed.clone();
        if self.partitions.env().image_offset.0 < 0 {
            self.find_holds(&change.image);
        }
        let new_config = self.take_settings(&change.image);
        let has_same_brokers = (change.image).shares_brokers_with(&self.partitions.env().image);
        if new_config.is_some() || !has_same_brokers {
            self.begin_review(new_config);
        }
        self.review_holds(&change.image);
        if self.partitions.env().image_offset.0 < 0 {
            self.plan_opening(now, &change);
        }
        let install = self.partitions.env_mut().next_ticket();
        let is_replayed = change
            .image
            .shares_lineage_with(&self.partitions.env().image);
        self.lifecycle.installs.insert(
            install,
            Install {
                from,
                change: change.clone(),
                missing: 1,
                loading: SortedMap::new(),
                removing: SortedMap::new(),
                stalls: SortedMap::new(),
                is_stalled: false,
                began_at: now.wall,
                is_inferred: !is_replayed,
            },
        );
        // A broker is fenced until it has its first image, whose logs may take long to recover.
        if from.desk == Desk::Cluster && self.partitions.env().image_offset.0 >= 0 {
            self.lifecycle.install_watch.begin(now, install);
        }
        self.begin_install_turns(now, install, out);
    }

    /// Removes the replicas that a change takes from this shard; returns how many. A topic may also lose partitions, as
    /// after a recovery of older metadata.
    pub(super) fn remove_departed(
        &mut self,
        install: u64,
        change: &Change,
        out: &mut Outbox,
    ) -> usize {
        let (before, mut removed) = (self.partitions.env().image.clone(), 0);
        for &topic in &change.departing {
            let Some(after) = change.image.topic_by_id(topic) else {
                removed += self.remove_topic(install, topic, out);
                continue;
            };
            let longer = before
                .topic_by_id(topic)
                .filter(|it| it.partitions.len() > after.partitions.len());
            for &index in longer.unwrap_or(after).partitions.keys() {
                let (id, env) = (PartitionId { topic, index }, self.partitions.env());
                if env.owner(id) == env.id && !change.image.has_replica(id, env.config.node_id) {
                    removed += self.remove_partition(install, id, out);
                }
            }
        }
        removed
    }

    /// Records the events of a partition that an install's image changes.
    fn record_changes(&mut self, now: Now, install: u64, slot: PartitionSlot, image: &Image) {
        let (partition, env) = self.partitions.slot_with_env(slot);
        if env.events.is_recording() {
            // An earlier image may still wait for its logs.
            let earlier = self.lifecycle.installs.range(..install).next_back();
            let earlier = earlier.map(|(_, it)| it).filter(|it| !it.is_stalled);
            let before = earlier.map_or(&env.image, |it| &it.change.image);
            record_changes(env, now, partition, (before, image));
        }
    }

    /// Applies settings and epochs to the partitions that are there, makes those that are not;
    /// returns how many are being made.
    pub(super) fn install_topic<'a>(
        &mut self,
        now: Now,
        install: u64,
        (topic, partitions): (
            &Topic,
            impl Iterator<Item = (&'a PartitionIndex, &'a metadata::Partition)>,
        ),
        image: &Image,
        crowds: &mut Option<Vec<usize>>,
        out: &mut Outbox,
    ) -> usize {
        let config = self.topic_config(image, &topic.name);
        let tiering = topic_tiering(&self.partitions.env().config, image, &topic.name);
        let required = required_ids(&self.partitions.env().config, image, &topic.name);
        let mirror_settings = image.mirror_settings(&topic.name);
        let before = self.partitions.env().image.topic_by_id(topic.id).cloned();
        let cannot_serve = self.cannot_serve(&topic.name);
        let mut missing = 0;
        for (index, assigned) in partitions {
            let id = PartitionId {
                topic: topic.id,
                index: *index,
            };
            let is_ours = assigned
                .replicas
                .contains(&self.partitions.env().config.node_id);
            let preferred = is_ours
                .then(|| self.upkeep.preferred_dirs.take(&topic.name, *index))
                .flatten();
            if !is_ours || self.partitions.env().owner(id) != self.partitions.env().id {
                continue;
            }
            if self.partitions.env().postponed.contains(&id) {
                continue;
            }
            if let Some(slot) = self.partitions.slot_of(id) {
                if cannot_serve {
                    self.review_open_replica(slot, out);
                }
                let partition = self.partitions.slot(slot);
                let is_current = partition.epoch == assigned.leader_epoch
                    && Arc::ptr_eq(&partition.config, &config)
                    && partition.tiering.as_deref() == tiering.as_ref()
                    && partition.required_ids() == required
                    && partition.mirror()
                        == mirror_settings
                            .and_then(|it| MirrorRole::of(it, *index))
                            .as_ref()
                    && before
                        .as_ref()
                        .and_then(|topic| topic.partitions.get(index))
                        == Some(assigned);
                if !is_current {
                    self.record_changes(now, install, slot, image);
                    self.configure(now, slot, &config);
                    self.delete_superseded_log(slot, assigned, out);
                    self.replicator().take_role(now, slot, assigned, image, out);
                }
                continue;
            }
            let is_unserved = self.review_closed_replica(id, &topic.name);
            if self.lifecycle.missing.has(id) {
                continue;
            }
            // With several log directories the metadata leaves it to us where a new partition goes. The start finds
            // it by looking.
            let assigned_to = assigned
                .directory_of(self.partitions.env().config.node_id)
                .unwrap_or_default();
            let (env, found) = (self.partitions.env(), &self.lifecycle.found);
            let (node, is_first_image) = (env.config.node_id, env.image_offset.0 < 0);
            // A later image may have a new topic under a name that the start has found.
            let there = (found.find(topic, id.index, node))
                .filter(|it| is_first_image || !it.is_held(assigned, node))
                .cloned();
            let vanished = (found.vanished(topic, id.index, node)).filter(|_| is_first_image);
            let crowds = crowds.get_or_insert_with(|| self.partitions_by_log_dir());
            // A replica that the start has not found may be in a directory that it could not read.
            let unreadable = { self.partitions.env().failed_dirs.first().copied() }
                .filter(|_| self.partitions.env().image_offset.0 < 0)
                .filter(|_| {
                    !is_new_follower(assigned, self.partitions.env().config.node_id, assigned_to)
                });
            let log_dir = { there.as_ref() }
                .map(|it| it.log_dir)
                // The assignment lags behind a move, and no other replica may have all that this one had.
                .or(unreadable
                    .filter(|_| is_relied_on(assigned, self.partitions.env().config.node_id)))
                .or(preferred.filter(|log_dir| {
                    !self.partitions.env().failed_dirs.contains(log_dir)
                        && !self
                            .partitions
                            .env()
                            .config
                            .cordoned_log_dirs
                            .contains(log_dir)
                }))
                .or_else(|| self.partitions.env().placement.find(assigned_to))
                .or(unreadable)
                .unwrap_or_else(|| {
                    let holds = &self.lifecycle.missing.holds;
                    holds.place(self.partitions.env(), crowds, id, assigned)
                });
            crowds[log_dir] += 1;
            let directory =
                self.partitions
                    .env()
                    .placement
                    .partition_directory(log_dir, &topic.name, id.index);
            let remembered = there
                .as_ref()
                .map_or(Remembered::default(), |it| it.remembered);
            // It may have been here before: then its records are.
            let load = LogToLoad {
                directory: directory.clone(),
                topic: topic.id,
                config: log_config(&self.partitions.env().config, &config, id),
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
                        ..vanished.unwrap_or(remembered)
                    },
                    why: String::new(),
                },
            };
            if self.lifecycle.missing.holds.directory(id).is_some() {
                self.lifecycle.missing.hold(creation.partition, out);
                continue;
            }
            if there.is_some_and(|it| it.is_held(assigned, node)) {
                self.hold_unidentified(now, creation.partition, image, out);
                continue;
            }
            if self.lifecycle.opening.over_limit.remove(&id)
                || is_unserved
                || self.partitions.env().failed_dirs.contains(&log_dir)
            {
                self.keep_offline(now, creation.partition, image, out);
                continue;
            }
            self.load_log(creation, load, out);
            let open = self.lifecycle.installs.get_mut(&install);
            open.expect("it is being installed")
                .loading
                .insert(id, log_dir);
            missing += 1;
        }
        missing
    }

    pub(super) fn created(
        &mut self,
        now: Now,
        creation: Creation,
        loaded: Result<OpenedLog, LoadFault>,
        out: &mut Outbox,
    ) {
        let Creation {
            install,
            mut partition,
        } = creation;
        self.lifecycle
            .opening
            .count_opened(self.partitions.env().id, now);
        self.load_next_log(out);
        let open = self.lifecycle.installs.get_mut(&install);
        let open = open.expect("it waits for this one");
        if open.is_stalled {
            self.loaded(now, partition, loaded, out);
            return self.one_less(install, out);
        }
        open.loading.remove(&partition.id);
        let image = open.change.image.clone();
        match self
            .partitions
            .env()
            .unless_failed(&[partition.log_dir], loaded)
        {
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
        let config = self.topic_config(image, &partition.topic);
        let is_registry = *partition.topic == *self.partitions.env().config.registry_topic();
        let id = partition.id;
        let assigned = image.partition(id.topic, id.index);
        let (epoch, replicas) = assigned.map_or((LeaderEpoch(0), 1), |(_, assigned)| {
            (assigned.leader_epoch, assigned.replicas.len())
        });
        self.adopt(FoundPartition {
            id,
            topic: partition.topic,
            config,
            log_dir: partition.log_dir,
            directory: partition.directory,
            opened,
            high_watermark: partition.remembered.high_watermark,
            epoch,
            replicas,
        });
        correct_checkpoints(&mut self.partitions, id, partition.remembered, out);
        let (slot, adopted) = self.partitions.find(id).expect("just adopted");
        if replicas == 1 {
            report_lost_end(adopted, partition.remembered, is_registry);
        }
        let Remembered {
            high_watermark,
            recovery_point,
            ..
        } = partition.remembered;
        let has_lost_records = adopted.store.log().log_end() < high_watermark.max(recovery_point)
            && !planted(Mutation::LostLogElected);
        if replicas > 1
            && (has_lost_records || assigned.is_some_and(|(_, it)| it.leader == NO_LEADER))
        {
            self.replicator().report_log(
                slot,
                epoch,
                has_lost_records.then_some(partition.remembered),
                out,
            );
        }
        self.begin_role(now, id, image, out);
    }

    /// Lets the image say what this broker is to a partition whose log was just opened.
    fn begin_role(&mut self, now: Now, id: PartitionId, image: &Image, out: &mut Outbox) {
        let me = self.partitions.env().config.node_id;
        let (slot, partition) = self.partitions.find(id).expect("just adopted");
        // Until then it does not lead.
        partition.epoch = LeaderEpoch::UNKNOWN;
        partition.leadership = Leadership::Following {
            high_watermark: partition.store.log().high_watermark(),
        };
        // Also without a leader, and so without a role.
        let assigned = image.partition(id.topic, id.index);
        let is_uncompared = assigned.is_some_and(|(_, it)| it.is_uncompared(me));
        partition.state.update_passed_over(is_uncompared, false);
        let may_salvage = partition.state.is_running(Activity::Salvage);
        let (log_dir, is_empty) = (
            partition.log_dir,
            partition.store.log().log_end() == Offset(0),
        );
        let own_directories = &self.partitions.env().placement.log_dirs;
        if is_empty
            && let Some((topic, assigned)) = assigned
            && was_only_on_another_disk(assigned, me, own_directories)
        {
            warn!(
                "{}-{} restarts empty: its only replica was in a log directory that this broker no longer has, \
                 or could not be created",
                topic.name, id.index.0
            );
        }
        self.coordinators
            .give_groups_up(&mut self.partitions, slot, out);
        // One that was missing is shown without a leader: the next image has its role.
        if let Some((_, assigned)) = assigned
            && (assigned.leader != NO_LEADER || may_salvage && assigned.isr.is_empty())
        {
            let assigned = assigned.clone();
            self.replicator()
                .take_role(now, slot, &assigned, image, out);
        }
        self.partitions
            .env_mut()
            .note_directory(id, Some(log_dir), image);
    }

    pub(crate) fn one_less(&mut self, install: u64, out: &mut Outbox) {
        let open = self
            .lifecycle
            .installs
            .get_mut(&install)
            .expect("it waits for this one");
        open.missing -= 1;
        self.lifecycle.install_watch.count_step();
        if open.missing > 0 {
            return;
        }
        if open.is_stalled {
            report_stall(self.partitions.env(), InstallStall::Ended, out);
        } else {
            self.lifecycle.install_watch.end(install);
            self.in_force(install, out);
        }
        self.lifecycle.installs.remove(&install);
    }

    pub(crate) fn in_force(&mut self, install: u64, out: &mut Outbox) {
        let done = &self.lifecycle.installs[&install];
        let before = std::mem::replace(
            &mut self.partitions.env_mut().image,
            done.change.image.clone(),
        );
        self.partitions.env_mut().image_offset = done.change.offset;
        self.partitions.env_mut().owners = done.change.owners.clone();
        self.upkeep.retention.on_image();
        self.coordinators.note_topics(&before, &done.change);
        if self.partitions.env().config.has_tiered_storage() {
            self.tiers
                .note_image(self.partitions.env().id, &done.change);
        }
        if before.has_mirrors() || done.change.image.has_mirrors() {
            self.partitions.env_mut().note_mirror_image();
        }
        self.coordinators
            .delete_share_state(&mut self.partitions, &done.change.departing);
        out.answer(done.from, Answer::Installed);
    }

    /// Takes the partitions of a topic out of service; returns how many directories are on their way
    /// out of the way. The deletion is answered when they are: a topic of the same name may come next.
    fn remove_topic(&mut self, install: u64, topic: Uuid, out: &mut Outbox) -> usize {
        let gone = self.partitions.unlist_topic(topic);
        for slot in &gone {
            self.retire(install, *slot, out);
        }
        gone.len() + self.remove_missing_if(install, |id| id.topic == topic, out)
    }

    /// Takes a partition that others hold now out of service; returns how many directories are on their way out
    /// of the way.
    fn remove_partition(&mut self, install: u64, id: PartitionId, out: &mut Outbox) -> usize {
        let Some(slot) = self.partitions.slot_of(id) else {
            return self.remove_missing_if(install, |it| it == id, out);
        };
        self.partitions.unlist(id);
        self.retire(install, slot, out);
        1
    }

    fn retire(&mut self, install: u64, slot: PartitionSlot, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        partition.state.enter(Life::Dying { install });
        let id = partition.id;
        self.note_removal(install, id, None);
        self.lifecycle.unserved.remove(id);
        self.partitions.env_mut().stop_fetching(id);
        self.partitions.wake_watchers(slot, out);
        self.coordinators
            .give_groups_up(&mut self.partitions, slot, out);
        self.bury_when_quiet(slot, out);
    }

    /// Records that an install waits for a log's removal, and for the disk of `directory` if that is about to be renamed.
    pub(super) fn note_removal(&mut self, install: u64, id: PartitionId, directory: Option<&Path>) {
        let log_dir = directory.and_then(|it| self.partitions.env().placement.log_dir_of(it));
        let open = self.lifecycle.installs.get_mut(&install);
        let open = open.expect("it waits for this one");
        open.removing.insert(id, log_dir);
    }

    pub(super) fn end_removal(&mut self, install: u64, id: PartitionId, out: &mut Outbox) {
        let open = self.lifecycle.installs.get_mut(&install);
        let open = open.expect("it waits for this one");
        open.removing.remove(&id);
        open.stalls.remove(&id);
        self.one_less(install, out);
    }

    /// Sets the directory of a dying partition aside once nothing of it is in flight.
    pub(super) fn bury_when_quiet(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        let Life::Dying { install } = partition.state.life() else {
            return;
        };
        partition.store.close_staging(&mut out.operations);
        if !partition.is_quiet() {
            return;
        }
        let mut partition = self.vacate(slot, out);
        let directory = partition.store.directory().to_owned();
        let is_reassigned = self
            .partitions
            .env()
            .newest_image
            .topic_by_id(partition.id.topic)
            .is_some();
        if partition.state.is_running(Activity::PassedOver) && is_reassigned {
            return self.quarantine_unassigned(install, directory, partition.id, out);
        }
        if !self.lifecycle.installs[&install].is_inferred {
            partition.store.discard_staged();
        }
        self.put_aside(install, directory, &partition.topic, partition.id, out);
    }

    fn quarantine_unassigned(
        &mut self,
        install: u64,
        directory: PathBuf,
        id: PartitionId,
        out: &mut Outbox,
    ) {
        self.note_removal(install, id, Some(directory.as_path()));
        let now = self.lifecycle.installs[&install].began_at;
        self.quarantine(
            vec![(directory, Reason::Unassigned)],
            now,
            AfterQuarantine::Install(install, id),
            out,
        );
    }

    /// Has a deleted partition's directory renamed for a later sweep; or quarantined, if no record has deleted it.
    pub(super) fn put_aside(
        &mut self,
        install: u64,
        directory: PathBuf,
        topic: &str,
        id: PartitionId,
        out: &mut Outbox,
    ) {
        let (open, env) = (&self.lifecycle.installs[&install], self.partitions.env());
        if open.is_inferred
            && !(open.change.image).has_deleted_log(id, env.config.node_id, &env.image)
        {
            return self.quarantine_unassigned(install, directory, id, out);
        }
        self.note_removal(install, id, Some(directory.as_path()));
        let (now, env) = (
            self.lifecycle.installs[&install].began_at,
            self.partitions.env_mut(),
        );
        let delay_ms = own_delete_delay_ms(&env.image, topic);
        let name = deleted_log_name((topic, id), now, delay_ms, env.next_ticket());
        let renamed = directory.with_file_name(name);
        let directories = [directory.clone()];
        let job = SetAside {
            directory,
            renamed: renamed.clone(),
        };
        self.partitions.env_mut().submit_change(
            LogChange::Delete,
            &directories,
            job,
            out,
            move |shard: &mut Shard, _, _, result, out| {
                shard.set_aside(install, id, renamed, result, out)
            },
        );
    }

    fn set_aside(
        &mut self,
        install: u64,
        id: PartitionId,
        renamed: PathBuf,
        result: io::Result<()>,
        out: &mut Outbox,
    ) {
        match result {
            Ok(()) => QuarantineEvent::Admitted.send(out),
            // The next start finds it without a topic and sets it aside.
            Err(error) => {
                error!("{}: a deleted partition stays: {error}", renamed.display());
            }
        }
        self.end_removal(install, id, out);
    }

    /// Takes a partition out of its slot. No client is left waiting for it.
    pub(super) fn vacate(&mut self, slot: PartitionSlot, out: &mut Outbox) -> Partition {
        self.replicator().send_clients_away(slot, out);
        self.upkeep.cleaner.forget_store(&mut self.partitions, slot);
        let partition = self.partitions.remove(slot, out);
        self.readers.forget(slot);
        self.upkeep.moves.forget_store(partition.id);
        self.integrity.forget(&mut self.partitions, partition.id);
        self.replication.handovers.forget(partition.id);
        self.replication
            .health
            .forget(&mut self.partitions, partition.id);
        partition
    }

    /// How many partitions of this shard lie in each log directory, or are being made there.
    fn partitions_by_log_dir(&self) -> Vec<usize> {
        let mut counts = vec![0; self.partitions.env().placement.log_dirs.len()];
        if counts.len() == 1 {
            // There is nothing to balance.
            return counts;
        }
        for (_, partition) in self.partitions.iter() {
            counts[partition.log_dir] += 1;
        }
        for (log_dir, loads) in &self.lifecycle.opening.loading {
            counts[*log_dir] += loads;
        }
        counts
    }
}

/// A topic's own `file.delete.delay.ms` in an image from before its deletion, or 0.
pub(super) fn own_delete_delay_ms(before: &Image, topic: &str) -> u64 {
    let delay_ms = before.config_value(&Resource::topic(topic), "file.delete.delay.ms");
    delay_ms.and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}

/// Whether a replica was never placed in a log directory or has lost its log, and cannot be elected before it has fetched the log.
fn is_new_follower(partition: &metadata::Partition, node: NodeId, directory: Uuid) -> bool {
    [UNASSIGNED_DIRECTORY, NO_LOG_DIRECTORY].contains(&directory)
        && partition.replicas.len() > 1
        && !is_candidate(partition, node)
}

/// Whether the partition has no other replica, and the metadata places this one in none of these directories.
fn was_only_on_another_disk(
    partition: &metadata::Partition,
    node: NodeId,
    log_dirs: &[(PathBuf, Uuid)],
) -> bool {
    let is_elsewhere = |directory: Uuid| {
        ![Uuid::default(), UNASSIGNED_DIRECTORY].contains(&directory)
            && log_dirs.iter().all(|(_, id)| *id != directory)
    };
    partition.replicas == [node] && partition.directory_of(node).is_some_and(is_elsewhere)
}

/// Reports the synced records that are missing from the end of a sole replica's log, which may be all of them, and has their
/// offsets skipped before it leads. The schema registry counts its lost ids by the log's end, so its log stays short.
fn report_lost_end(partition: &mut Partition, before: Remembered, is_registry: bool) {
    let end = partition.store.log().log_end();
    let lost = end.max(before.log_start)..before.recovery_point;
    if lost.is_empty() {
        return;
    }
    error!(
        directory = %partition.store.directory().display(),
        "offsets {} to {} of {}-{} are missing, and the partition has no other replica: its local log ends at offset {end}",
        lost.start,
        lost.end.0 - 1,
        partition.topic,
        partition.id.index
    );
    // These logs get their records again, from the remote store or from the source.
    let is_refilled = *partition.topic == *METADATA_TOPIC || partition.mirror().is_some();
    if !is_refilled && !is_registry {
        partition.store.skip_before_leading();
    }
    partition.store.repairs().add_lost_range(lost);
}

/// Whether committed records may be lost if a replica starts again with an empty log.
pub(super) fn is_relied_on(partition: &metadata::Partition, node: NodeId) -> bool {
    partition.replicas.len() == 1
        || is_candidate(partition, node) && !is_led_by_another(partition, node)
}

pub(super) fn is_led_by_another(partition: &metadata::Partition, node: NodeId) -> bool {
    ![node, NO_LEADER].contains(&partition.leader)
}
