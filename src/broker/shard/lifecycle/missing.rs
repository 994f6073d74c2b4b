//! Partitions whose logs this broker does not have, though it should: making or opening them has failed,
//! because a disk was full or the process had too many files open, or hangs.
//!
//! They are tried again, one at a time and with growing pauses, until they are there. Until then the cluster
//! tells of them without a leader ([`Image::without_leaders`]), as of any partition that is offline.

use super::install::is_led_by_another;
use super::missing_disks::Holds;
use super::snapshots::SnapshotRestores;
use crate::job::Stall;
use crate::mail::{ClosedLog, Mail, Outbox, QuarantineEvent, ReplicaNews};
use crate::metadata::{Image, NO_LEADER, NO_LOG_DIRECTORY};
use crate::metrics::{LogReport, Unsynced};
use crate::shard::Shard;
use crate::shard_env::{is_electable, log_config, topic_config};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::exhaustion::advice;
use crate::store::journal::LogChange;
use crate::store::{
    LoadFault, LoadWithSnapshot, LogToLoad, OpenedLog, Remembered, is_log_dir_unwritable,
};
use crate::types::{NodeId, Now, Offset, Outlook, PartitionId, ShardId};
use millstream_client::internal::{OfflineReason, OfflineReplica};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

/// The pause after the first failure, and the longest one.
const PAUSE_MS: (u64, u64) = (250, 4000);
/// A partition that goes offline this soon after the last one continues its backoff.
const RELAPSE_US: u64 = 60_000_000;

/// A partition whose log is not there.
#[derive(Clone, Debug)]
pub struct MissingPartition {
    /// Which.
    pub id: PartitionId,
    /// Its topic's name.
    pub topic: Arc<str>,
    /// The log directory's index.
    pub log_dir: usize,
    /// Where it belongs.
    pub directory: PathBuf,
    /// What the checkpoints say of it.
    pub remembered: Remembered,
    /// Why it is not there.
    pub why: String,
}

/// A missing partition's load that is in flight.
struct Load {
    log_dir: usize,
    stall: Option<Stall>,
    /// The install that deletes the partition meanwhile.
    deleted_by: Option<u64>,
}

/// The missing partitions of a shard.
#[derive(Default)]
pub(crate) struct Missing {
    waiting: VecDeque<MissingPartition>,
    /// At most one retry in each log directory, and the loads of stalled installs.
    trying: SortedMap<PartitionId, Load>,
    /// The log end offsets that others rely on, of replicas that went offline in a move or a repair.
    required_ends: SortedMap<PartitionId, Offset>,
    /// Those that fell short of it. They are fetched again once they cannot be elected, at the latest after the next start,
    /// which reports an unclean shutdown.
    damaged: SortedSet<PartitionId>,
    /// Those whose directories have records but no topic id. Once another broker leads, they are quarantined and fetched again.
    unidentified: SortedSet<PartitionId>,
    pub(super) snapshots: SnapshotRestores,
    pub(super) holds: Holds,
    pause_ms: u64,
    due_us: Option<u64>,
    /// When a partition last went offline, and the pause before its first retry.
    last_outage: Option<(u64, u64)>,
}

impl Missing {
    /// When the next one is to be tried.
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// All that wait to be tried again.
    pub(crate) fn ids(&self) -> Vec<PartitionId> {
        self.waiting.iter().map(|it| it.id).collect()
    }

    /// Keeps a replica offline if its log ends before that offset when it opens.
    pub(super) fn require_end(&mut self, id: PartitionId, end: Offset) {
        self.required_ends.insert(id, end);
    }

    /// Keeps a replica offline, without a change of its assignment, while its log directory is awaited.
    pub(super) fn hold(&mut self, partition: MissingPartition, out: &mut Outbox) {
        tell_of_missing(partition.id, true, out);
        self.waiting.push_back(partition);
    }

    /// Ends the pause: one of them has become usable.
    pub(super) fn retry_now(&mut self) {
        self.due_us = Some(0);
    }

    /// Whether it is one of them.
    pub(super) fn has(&self, id: PartitionId) -> bool {
        self.trying.contains_key(&id) || self.waiting.iter().any(|it| it.id == id)
    }

    /// Adds a partition whose load is in flight, and ends with [`Shard::loaded`].
    pub(super) fn await_load(&mut self, id: PartitionId, log_dir: usize, stall: Option<Stall>) {
        let load = Load {
            log_dir,
            stall,
            deleted_by: None,
        };
        self.trying.insert(id, load);
    }

    pub(super) fn stalled(&self) -> impl Iterator<Item = PartitionId> {
        let loads = self.trying.iter().filter(|(_, load)| load.stall.is_some());
        loads.map(|(id, _)| *id)
    }

    fn is_loading_in(&self, log_dir: usize) -> bool {
        self.trying.values().any(|load| load.log_dir == log_dir)
    }

    /// As logs that have nothing more to say than what their checkpoints say.
    pub(super) fn closed(&mut self) -> impl Iterator<Item = ClosedLog> {
        self.due_us = None;
        self.waiting.drain(..).map(|it| ClosedLog {
            log_dir: it.log_dir,
            topic: it.topic,
            partition: it.id,
            first_segment: Offset(0),
            remembered: Remembered {
                clean: it.remembered.clean && !self.required_ends.contains_key(&it.id),
                ..it.remembered
            },
        })
    }

    /// For the console.
    pub(crate) fn reports(&self, image: &Image, me: NodeId) -> impl Iterator<Item = LogReport> {
        let is_led = move |id: PartitionId| {
            let known = image.partition(id.topic, id.index);
            known.is_none_or(|(_, partition)| partition.leader == me)
        };
        self.waiting.iter().map(move |it| LogReport {
            topic: it.topic.clone(),
            topic_id: it.id.topic,
            partition: it.id.index.0,
            bytes: 0,
            log_start: it.remembered.log_start,
            high_watermark: it.remembered.log_start,
            log_end: it.remembered.log_start,
            segments: 0,
            unsynced: Unsynced::default(),
            is_offline: true,
            replicas: 1,
            insync_replicas: 0,
            insync_replicas_min: 1,
            is_led: is_led(it.id),
            is_reassigning: false,
            lag: 0,
            followers: Vec::new(),
            log_dir: it.log_dir,
            retention_percent: 0,
            outlook: Outlook::default(),
        })
    }

    /// Schedules the first retry. A log that opens but fails again, as in a truncation, must not flap at full speed.
    fn begin_outage(&mut self, now: Now) {
        if let Some((began_us, pause_ms)) = self.last_outage
            && now.monotonic_us < began_us + RELAPSE_US
        {
            self.pause_ms = self.pause_ms.max(pause_ms);
        }
        self.pause(now);
        self.last_outage = Some((now.monotonic_us, self.pause_ms));
    }

    fn pause(&mut self, now: Now) {
        let (shortest, longest) = PAUSE_MS;
        self.pause_ms = (self.pause_ms * 2).clamp(shortest, longest);
        self.due_us = Some(now.monotonic_us + self.pause_ms * 1000);
    }
}

impl Shard {
    /// Takes note of a partition that the start could not open.
    pub fn miss(&mut self, partition: MissingPartition) {
        self.lifecycle.missing.waiting.push_back(partition);
        self.lifecycle.missing.due_us = Some(0);
    }

    /// The replicas whose logs do not open. A failed log directory and a missing store are reported by themselves.
    pub(crate) fn offline_replicas(&self) -> impl Iterator<Item = OfflineReplica> {
        let (missing, env) = (&self.lifecycle.missing, self.partitions.env());
        let waiting = missing.waiting.iter().filter(move |it| {
            !env.failed_dirs.contains(&it.log_dir) && !self.cannot_serve(&it.topic)
        });
        let failed = waiting.map(move |it| {
            let directory = missing.holds.directory(it.id).map(|id| id.to_string());
            let (reason, cause) = match missing.snapshots.obstacle(it.id) {
                _ if let Some(id) = &directory => (OfflineReason::MissingDirectory, id.as_str()),
                _ if missing.damaged.contains(&it.id) => (OfflineReason::ShortLog, ""),
                Some(obstacle) => (OfflineReason::Snapshot, obstacle),
                None => (OfflineReason::Other, it.why.as_str()),
            };
            OfflineReplica {
                topic: it.topic.to_string(),
                partition: it.id.index.0,
                reason,
                cause: cause.to_owned(),
            }
        });
        let postponed = env
            .postponed
            .iter()
            .copied()
            .filter(move |id| env.owner(*id) == env.id);
        failed.chain(missing.stalled().chain(postponed).filter_map(move |id| {
            Some(OfflineReplica {
                topic: env.newest_image.topic_by_id(id.topic)?.name.to_string(),
                partition: id.index.0,
                reason: OfflineReason::Other,
                cause: match env.postponed.contains(&id) {
                    true => "a stalled log directory delays the deletion of an earlier log of this partition",
                    false => "its log directory is stalled",
                }
                .to_owned(),
            })
        }))
    }

    /// The process may open no more files than for the partitions that are here or were tried: another one
    /// comes only when one of these goes.
    pub fn limit_partitions(&mut self) {
        let tried = self.lifecycle.missing.waiting.len();
        let max = self.partitions.listed().count() + tried;
        self.partitions.env_mut().partitions_max = Some(max);
    }

    /// [`is_electable`] for this broker's replica, by the newest image.
    fn is_electable(&self, id: PartitionId) -> bool {
        let env = self.partitions.env();
        let assigned = env.newest_image.partition(id.topic, id.index);
        assigned.is_none_or(|(_, it)| is_electable(it, env.config.node_id))
    }

    /// Takes damaged replicas out of the ELR once another leads. They would stay in it for as long as the ISR is too small
    /// without them.
    fn withdraw_damaged(&mut self) {
        let env = self.partitions.env_mut();
        let (image, me) = (env.newest_image.clone(), env.config.node_id);
        for &id in self.lifecycle.missing.damaged.iter() {
            let assigned = image.partition(id.topic, id.index);
            if assigned.is_some_and(|(_, it)| it.leader != NO_LEADER && it.elr.contains(&me)) {
                let directory = NO_LOG_DIRECTORY;
                env.replica_news.push(ReplicaNews::Lies { id, directory });
            }
        }
    }

    /// A partition could not be made.
    pub(super) fn not_made(
        &mut self,
        now: Now,
        partition: MissingPartition,
        fault: &LoadFault,
        image: &Image,
        out: &mut Outbox,
    ) {
        let why = match fault {
            LoadFault::Io(error) => advice(error),
            LoadFault::Log(error) => error.to_string(),
        };
        let directory = partition.directory.display();
        error!(%directory, "the partition cannot be opened and is tried again: {why}");
        let id = partition.id;
        self.keep_offline(now, partition, image, out);
        self.restore_snapshot(id, fault, out);
    }

    /// Keeps a replica offline, and its files as they are, while no other broker leads.
    pub(super) fn hold_unidentified(
        &mut self,
        now: Now,
        mut partition: MissingPartition,
        image: &Image,
        out: &mut Outbox,
    ) {
        partition.why = format!(
            "{directory}/partition.metadata has no topic id. If the records there are this topic's, run `printf 'version: 0\\ntopic_id: {}' \
             > '{directory}/partition.metadata'`. If they are an earlier topic's, move the directory away. Then restart the broker",
            partition.id.topic,
            directory = partition.directory.display(),
        );
        error!(
            "{}-{} stays offline here until another replica leads: {}",
            partition.topic, partition.id.index, partition.why
        );
        self.lifecycle.missing.unidentified.insert(partition.id);
        self.keep_offline(now, partition, image, out);
    }

    fn is_held_unidentified(&self, id: PartitionId) -> bool {
        let env = self.partitions.env();
        self.lifecycle.missing.unidentified.contains(&id)
            && (env.newest_image.partition(id.topic, id.index))
                .is_none_or(|(_, it)| !is_led_by_another(it, env.config.node_id))
    }

    /// Reports a replica as offline, and retries it unless its log directory has failed.
    pub(super) fn keep_offline(
        &mut self,
        now: Now,
        partition: MissingPartition,
        image: &Image,
        out: &mut Outbox,
    ) {
        // The attempt may have quarantined records before it failed.
        QuarantineEvent::Admitted.send(out);
        QuarantineEvent::WriteFailed.send(out);
        tell_of_missing(partition.id, true, out);
        // The controller knows of a failed directory, and an assignment to it tells where the records are.
        let env = self.partitions.env();
        let assigned = image.partition(partition.id.topic, partition.id.index);
        let assigned_dir =
            assigned.and_then(|(_, it)| env.placement.find(it.directory_of(env.config.node_id)?));
        let lags_behind_move =
            assigned_dir.is_some_and(|log_dir| !env.failed_dirs.contains(&log_dir));
        if !env.failed_dirs.contains(&partition.log_dir) || lags_behind_move {
            self.partitions
                .env_mut()
                .note_directory(partition.id, None, image);
        }
        let missing = &mut self.lifecycle.missing;
        if missing.due_us.is_none() && !missing.is_loading_in(partition.log_dir) {
            missing.begin_outage(now);
        }
        missing.waiting.push_back(partition);
    }

    /// Tries the next one.
    pub(crate) fn try_missing(&mut self, now: Now, out: &mut Outbox) {
        self.lifecycle.missing.due_us = None;
        if self.partitions.env().is_stopping() || self.lifecycle.missing.waiting.is_empty() {
            return;
        }
        let has = self.partitions.count();
        if self
            .partitions
            .env()
            .partitions_max
            .is_some_and(|max| has >= max)
        {
            return self.lifecycle.missing.pause(now);
        }
        self.withdraw_damaged();
        let usable = self.lifecycle.missing.waiting.iter().position(|partition| {
            let is_damaged = self.lifecycle.missing.damaged.contains(&partition.id);
            let awaits_election = is_damaged && self.is_electable(partition.id);
            !self
                .partitions
                .env()
                .failed_dirs
                .contains(&partition.log_dir)
                && !self.lifecycle.missing.is_loading_in(partition.log_dir)
                && !awaits_election
                && !self.is_held_unidentified(partition.id)
                && self
                    .lifecycle
                    .missing
                    .holds
                    .directory(partition.id)
                    .is_none()
                && !self.cannot_serve(&partition.topic)
        });
        let waiting = &mut self.lifecycle.missing.waiting;
        let Some(next) = usable.and_then(|position| waiting.remove(position)) else {
            let missing = &mut self.lifecycle.missing;
            if !missing.damaged.is_empty() || !missing.unidentified.is_empty() {
                missing.pause(now);
            }
            return;
        };
        self.lifecycle
            .missing
            .await_load(next.id, next.log_dir, None);
        let config = topic_config(
            &self.partitions.env().config,
            &self.partitions.env().newest_image,
            &next.topic,
        );
        let assigned = self
            .partitions
            .env()
            .newest_image
            .partition(next.id.topic, next.id.index);
        let load = LogToLoad {
            directory: next.directory.clone(),
            topic: next.id.topic,
            config: log_config(&self.partitions.env().config, &config, next.id),
            remembered: Remembered {
                // Of a log that no checkpoint knows, it is not known either how it was closed.
                clean: next.remembered.clean && next.remembered.recovery_point > Offset(0),
                ..next.remembered
            },
            is_replicated: assigned.is_some_and(|(_, it)| it.replicas.len() > 1),
            cut: None,
            now: now.wall,
        };
        let is_tiered = self.may_have_remote_records(&next.topic);
        let Some((offset, snapshot)) = self.lifecycle.missing.snapshots.take(next.id) else {
            let env = self.partitions.env_mut();
            return env.open_log(
                next.id,
                load,
                is_tiered,
                out,
                |shard: &mut Shard, _, now, loaded, out| shard.loaded(now, next, loaded, out),
            );
        };
        let directories = [load.directory.clone()];
        let job = LoadWithSnapshot {
            load,
            is_tiered,
            offset,
            snapshot,
        };
        let env = self.partitions.env_mut();
        env.submit_change(
            LogChange::Open,
            &directories,
            job,
            out,
            |shard: &mut Shard, _, now, loaded, out| shard.loaded(now, next, loaded, out),
        );
    }

    /// It is there, or it is tried again after a longer pause.
    pub(super) fn loaded(
        &mut self,
        now: Now,
        mut partition: MissingPartition,
        loaded: Result<OpenedLog, LoadFault>,
        out: &mut Outbox,
    ) {
        let trying = self.lifecycle.missing.trying.remove(&partition.id);
        if let Some(install) = trying.expect("it is being tried").deleted_by {
            self.lifecycle.missing.due_us = Some(0);
            return self.remove_missing(install, partition, out);
        }
        if self.partitions.env().is_stopping() {
            return self.lifecycle.missing.waiting.push_back(partition);
        }
        if self.cannot_serve(&partition.topic) {
            self.lifecycle.missing.waiting.push_back(partition);
            return self.lifecycle.missing.pause(now);
        }
        let directory = partition.directory.display();
        let opened = match self
            .partitions
            .env()
            .unless_failed(&[partition.log_dir], loaded)
        {
            Ok(opened) => opened,
            Err(fault) => {
                let why = fault.to_string();
                if matches!(&fault, LoadFault::Io(error) if is_log_dir_unwritable(error)) {
                    let cause = format!("creating a partition: {why}");
                    (self.partitions.env()).tell_of_log_dir(partition.log_dir, &cause, out);
                }
                if why != partition.why {
                    warn!(%directory, "the partition is still not there: {why}");
                    partition.why = why;
                }
                let id = partition.id;
                self.lifecycle.missing.waiting.push_back(partition);
                self.lifecycle.missing.pause(now);
                return self.restore_snapshot(id, &fault, out);
            }
        };
        let (id, end) = (partition.id, opened.log.log_end());
        if let Some(&required) = self.lifecycle.missing.required_ends.get(&id)
            && end < required
            && self.is_electable(id)
        {
            error!(
                %directory,
                "partition is offline until another replica leads, or the next start: its log is corrupt, and ends at {end} instead of {required}"
            );
            QuarantineEvent::Admitted.send(out);
            self.lifecycle.missing.damaged.insert(id);
            self.lifecycle.missing.waiting.push_back(partition);
            return self.lifecycle.missing.pause(now);
        }
        self.lifecycle.missing.required_ends.remove(&id);
        self.lifecycle.missing.damaged.remove(&id);
        self.lifecycle.missing.unidentified.remove(&id);
        self.lifecycle.missing.snapshots.forget(id);
        info!(%directory, "the partition is there now");
        let image = self.partitions.env().newest_image.clone();
        self.take_in(now, partition, opened, &image, out);
        tell_of_missing(id, false, out);
        // Where there is room for one there is room for more, as a rule.
        self.lifecycle.missing.pause_ms = 0;
        self.lifecycle.missing.due_us = Some(0);
    }

    /// Partitions are deleted, or moved to other brokers: what has been made of the missing ones goes. Returns how many
    /// directories are on their way out.
    pub(super) fn remove_missing_if(
        &mut self,
        install: u64,
        is_gone: impl Fn(PartitionId) -> bool,
        out: &mut Outbox,
    ) -> usize {
        let mut loading = Vec::new();
        for (id, load) in self.lifecycle.missing.trying.iter_mut() {
            // An earlier install may have stalled on its removal.
            if load.deleted_by.is_none() && is_gone(*id) {
                load.deleted_by = Some(install);
                loading.push(*id);
            }
        }
        let mut count = loading.len();
        for id in loading {
            self.note_removal(install, id, None);
        }
        let waiting = std::mem::take(&mut self.lifecycle.missing.waiting);
        let (gone, stay): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|it| is_gone(it.id));
        self.lifecycle.missing.waiting = stay.into();
        for partition in gone {
            self.remove_missing(install, partition, out);
            count += 1;
        }
        count
    }

    fn remove_missing(&mut self, install: u64, partition: MissingPartition, out: &mut Outbox) {
        self.lifecycle.missing.required_ends.remove(&partition.id);
        self.lifecycle.missing.damaged.remove(&partition.id);
        self.lifecycle.missing.unidentified.remove(&partition.id);
        self.lifecycle.unserved.remove(partition.id);
        self.lifecycle.missing.snapshots.forget(partition.id);
        tell_of_missing(partition.id, false, out);
        self.put_aside(
            install,
            partition.directory,
            &partition.topic,
            partition.id,
            out,
        );
    }
}

pub(super) fn tell_of_missing(partition: PartitionId, is_missing: bool, out: &mut Outbox) {
    let mail = Mail::Missing {
        partition,
        is_missing,
    };
    out.mail.push_back((ShardId(0), mail));
}
