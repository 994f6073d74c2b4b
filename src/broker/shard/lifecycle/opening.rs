//! Opening the logs of the first image: which of them stay offline, and how far the others have come.

use super::install::Creation;
use super::settings::Resolved;
use crate::config::BrokerConfig;
use crate::limits;
use crate::mail::{Change, Outbox};
use crate::metadata::{Image, Resource, Topic};
use crate::shard::Shard;
use crate::shard::control::Checkpoints;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::journal::Ledger;
use crate::store::log_dir_check::KnownDirectory;
use crate::store::quarantine::OutdatedLog;
use crate::store::{LoadFault, LogToLoad, OpenedLog};
use crate::types::{NodeId, Now, PartitionId, ShardId};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// A start that takes longer logs its progress at this interval, in microseconds.
const PROGRESS_US: u64 = 2_000_000;

/// The logs of the first image on all shards.
#[derive(Debug, Default)]
pub(crate) struct LogCounts {
    pub(crate) open: AtomicUsize,
    pub(crate) all: AtomicUsize,
}

#[derive(Default)]
pub(crate) struct Opening {
    /// The process's limit of open files.
    files_max: Option<usize>,
    /// This shard's replicas for which no file descriptor is left.
    pub(super) over_limit: SortedSet<PartitionId>,
    expected: usize,
    opened: usize,
    logged_us: u64,
    counts: Arc<LogCounts>,
    /// How many more logs of the first image may load at once, if that is limited. It is the broker's limit until that
    /// image tells this shard's share of the replicas.
    loads_left: Option<usize>,
    /// The number of loads in flight, by log directory.
    pub(super) loading: SortedMap<usize, usize>,
    /// The loads beyond that limit. Each load that ends starts one of them.
    queued: VecDeque<(Creation, LogToLoad)>,
}

/// How many replicas a broker opens under a limit of open files. The others stay offline.
pub(crate) fn open_replicas_max(files_max: usize, shards: u16) -> usize {
    files_max.saturating_sub(limits::FILES_BESIDE_PARTITIONS + 8 * usize::from(shards))
}

fn replicas_on(topic: &Arc<Topic>, node: NodeId) -> impl Iterator<Item = PartitionId> {
    let partitions = topic.partitions.iter();
    let partitions = partitions.filter(move |(_, it)| it.replicas.contains(&node));
    partitions.map(|(index, _)| PartitionId::new(topic.id, index.0))
}

/// Apache Kafka ignores `flush.ms` unless its scheduler has an interval, so a forgotten setting may cost syncs only here.
fn log_timed_flushes(resolved: &mut Resolved, config: &Arc<BrokerConfig>, image: &Image) {
    if config.is_set("log.flush.scheduler.interval.ms") {
        return;
    }
    let topics = image.topics();
    let timed =
        topics.filter(|topic| resolved.get(config, image, &topic.name).flush_ms != i64::MAX);
    let count = timed
        .flat_map(|topic| topic.partitions.values())
        .filter(|partition| partition.replicas.contains(&config.node_id))
        .count();
    if count > 0 {
        info!(
            "flush.ms or log.flush.interval.ms syncs {count} of this broker's partitions by time. Apache Kafka would \
             not, because log.flush.scheduler.interval.ms is not set"
        );
    }
}

impl Opening {
    pub(super) fn count_opened(&mut self, shard: ShardId, now: Now) {
        self.opened += 1;
        let (opened, expected) = (self.opened, self.expected);
        if opened <= expected {
            self.counts.open.fetch_add(1, Relaxed);
        }
        if opened < expected && now.monotonic_us >= self.logged_us + PROGRESS_US {
            self.logged_us = now.monotonic_us;
            info!("starting: {opened} of {expected} partition logs are open on shard {shard}");
        }
    }
}

impl Shard {
    /// Sets what the start has found: the limit of open files, and the log directories that are unusable.
    pub(crate) fn set_start_conditions(
        &mut self,
        files_max: usize,
        failed_dirs: SortedSet<usize>,
        ledgers: Vec<Arc<Ledger>>,
        known_dirs: SortedMap<PathBuf, KnownDirectory>,
    ) {
        self.partitions.env_mut().known_dirs = known_dirs;
        self.partitions.env_mut().ledgers = ledgers;
        self.lifecycle.opening.files_max = Some(files_max);
        self.partitions.open_segments.files_max = Some(files_max);
        self.partitions.env_mut().failed_dirs = failed_dirs;
    }

    /// Registers an outdated log that the start has found.
    pub(crate) fn note_outdated_log(&mut self, id: PartitionId, log: &OutdatedLog) {
        self.replication.recopies.note_outdated_log(id, log);
    }

    /// The broker starts as its own controller: its replicas take their roles, or are reported as offline.
    pub(crate) fn assume_roles(&mut self, now: Now, out: &mut Outbox) {
        let image = self.image().clone();
        self.replicator().assume_roles(now, out);
        for id in self.lifecycle.missing.ids() {
            self.partitions.env_mut().note_directory(id, None, &image);
        }
    }

    /// Limits this shard to its share of `loads_max` concurrent loads during the start, and counts them in `counts`.
    pub(crate) fn limit_loads(&mut self, loads_max: usize, counts: Arc<LogCounts>) {
        self.lifecycle.opening.loads_left = Some(loads_max);
        self.lifecycle.opening.counts = counts;
    }

    /// Starts to load a partition's log, or queues it behind the other loads of the first image.
    pub(super) fn load_log(&mut self, creation: Creation, load: LogToLoad, out: &mut Outbox) {
        let is_starting = self.partitions.env().image_offset.0 < 0;
        match &mut self.lifecycle.opening.loads_left {
            Some(0) if is_starting => {
                return self.lifecycle.opening.queued.push_back((creation, load));
            }
            Some(left) if is_starting => *left -= 1,
            _ => {}
        }
        self.submit_load(creation, load, out);
    }

    fn submit_load(&mut self, creation: Creation, load: LogToLoad, out: &mut Outbox) {
        let (id, log_dir) = (creation.partition.id, creation.partition.log_dir);
        *self.lifecycle.opening.loading.entry(log_dir).or_default() += 1;
        let is_tiered = self.may_have_remote_records(&creation.partition.topic);
        let then = move |shard: &mut Shard,
                         _: &mut (),
                         now: Now,
                         loaded: Result<OpenedLog, LoadFault>,
                         out: &mut Outbox| {
            *shard.lifecycle.opening.loading.entry(log_dir).or_default() -= 1;
            shard.created(now, creation, loaded, out);
        };
        self.partitions
            .env_mut()
            .open_log(id, load, is_tiered, out, then);
    }

    /// Whether a topic is tiered, or was until `remote.log.delete.on.disable` ended that. This does not depend on the
    /// broker's settings: a log that is opened as a local one forgets its remote records.
    pub(super) fn may_have_remote_records(&self, topic: &str) -> bool {
        let image = &self.partitions.env().newest_image;
        image.config(&Resource::topic(topic)).is_some_and(|config| {
            ["remote.storage.enable", "remote.log.delete.on.disable"]
                .iter()
                .filter_map(|name| config.get(*name))
                .any(|value| value.trim().eq_ignore_ascii_case("true"))
        })
    }

    pub(super) fn load_next_log(&mut self, out: &mut Outbox) {
        if let Some((creation, load)) = self.lifecycle.opening.queued.pop_front() {
            self.submit_load(creation, load, out);
        }
    }

    /// Returns a constructor of another shard that knows what the start has told this one.
    pub(crate) fn sibling(&self, id: ShardId, seed: u64) -> impl FnOnce() -> Shard + Send + use<> {
        let own = self.partitions.env();
        let (config, placement) = (own.config.clone(), own.placement.clone());
        let image = (own.image.clone(), own.image_offset);
        let (files_max, failed_dirs) = (self.open_files_max(), own.failed_dirs.clone());
        let (ledgers, known_dirs) = (own.ledgers.clone(), own.known_dirs.clone());
        let install_steps = self.lifecycle.install_watch.steps.clone();
        let (found, recopies, salvages) = (
            self.lifecycle.found.clone(),
            self.replication.recopies.clone(),
            self.integrity.salvages.found(),
        );
        move || {
            let mut shard = Shard::new(
                id,
                config,
                image,
                placement,
                None,
                Checkpoints::default(),
                seed,
            );
            shard.set_start_conditions(files_max, failed_dirs, ledgers, known_dirs);
            shard.lifecycle.found = found;
            shard.lifecycle.install_watch.steps = install_steps;
            shard.replication.recopies = recopies;
            shard
                .integrity
                .salvages
                .inherit(&mut shard.partitions, salvages);
            shard
        }
    }

    pub(crate) fn open_files_max(&self) -> usize {
        self.lifecycle.opening.files_max.unwrap_or(usize::MAX)
    }

    /// Chooses the replicas to open. All shards make the same choice.
    pub(super) fn plan_opening(&mut self, now: Now, change: &Change) {
        let image = &*change.image;
        for (id, log_dir, copy) in std::mem::take(&mut self.lifecycle.found.moves) {
            if self.owner(id) == self.id() {
                self.resume_move(id, log_dir, Some(copy));
            }
        }
        let files = self.open_files_max();
        let (env, opening) = (self.partitions.env(), &mut self.lifecycle.opening);
        if env.id == ShardId(0) {
            log_timed_flushes(&mut self.lifecycle.resolved, &env.config, image);
        }
        let all = image.broker_load(env.config.node_id).replicas as usize;
        let within = all.min(open_replicas_max(files, env.shards));
        let is_owned = |id: &PartitionId| env.owner(*id) == env.id;
        let replicas_of = |topic| replicas_on(topic, env.config.node_id);
        if within < all {
            // Internal topics come first, because groups depend on them.
            let (internal, others): (Vec<_>, Vec<_>) =
                image.topics().partition(|it| it.name.starts_with("__"));
            let replicas = internal.into_iter().chain(others).flat_map(replicas_of);
            opening.over_limit = replicas.skip(within).filter(is_owned).collect();
        }
        let topics = change.touched_on(env.id).iter();
        let topics = topics.filter_map(|id| image.topic_by_id(*id));
        let owned = topics.flat_map(replicas_of).filter(is_owned);
        opening.expected = owned.filter(|id| !opening.over_limit.contains(id)).count();
        opening.logged_us = now.monotonic_us;
        if let Some(loads) = &mut opening.loads_left {
            let share = loads.saturating_mul(opening.expected) / within.max(1);
            *loads = share.max(1);
        }
        self.lifecycle
            .opening
            .counts
            .all
            .fetch_add(self.lifecycle.opening.expected, Relaxed);
        if within == all {
            return;
        }
        self.partitions.env_mut().partitions_max = Some(self.lifecycle.opening.expected);
        if self.partitions.env().id == ShardId(0) {
            error!(
                "{all} partitions and {files} open files: {} partitions stay offline. Raise the limit of \
                 open files (ulimit -n, LimitNOFILE= of a systemd unit) and start again",
                all - within
            );
        }
    }
}
