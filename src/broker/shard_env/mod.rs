//! What all services of a shard share: the configuration, the metadata, the state of the log directories and the
//! progress of a shutdown, and the way to run a job.

mod clock;
mod descriptors;
mod failures;
mod jobs;
mod log_config;
mod mirrors;
mod placement;
mod tiers;

pub(crate) use clock::{ExpiryClock, StoredClock};
pub(crate) use descriptors::Descriptors;
pub(crate) use failures::{is_candidate, is_electable};
pub(crate) use jobs::Service;
pub(crate) use log_config::required_ids;
pub use log_config::{log_config, topic_config};
pub use placement::{Placement, emptiest};
pub(crate) use tiers::topic_tiering;

use crate::config::BrokerConfig;
use crate::job::DiskActivity;
use crate::mail::{ActiveShards, Mail, Outbox, Owners, ReplicaNews, TopicOwners};
use crate::metadata::Image;
use crate::random::Random;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::journal::{Ledger, Pending};
use crate::store::log_dir_check::KnownDirectory;
use crate::tiers::RemoteSegments;
use crate::types::{Now, Offset, PartitionId, ShardId};
use jobs::Continuation;
use millstream_remote::{DeletionMark, RemoteStorage};
use mirrors::MirrorNotes;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub(crate) struct ShardEnv {
    pub(crate) id: ShardId,
    pub(crate) shards: u16,
    /// As shard 0 has last announced them.
    pub(crate) active_shards: ActiveShards,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) image: Arc<Image>,
    /// The offset of the last metadata record in it.
    pub(crate) image_offset: Offset,
    /// The image that the partitions have their roles and settings from. It may not be in force for clients yet.
    pub(crate) newest_image: Arc<Image>,
    /// The shards of the replicas in `image`, and in `newest_image`.
    pub(crate) owners: Owners,
    pub(crate) newest_owners: Owners,
    /// Its replicas that have no log yet: see [`Change::postponed`](crate::mail::Change::postponed).
    pub(crate) postponed: Arc<SortedSet<PartitionId>>,
    pub(crate) placement: Placement,
    /// By log directory. The shards of a broker share them.
    pub(crate) ledgers: Vec<Arc<Ledger>>,
    /// The log directories and that of the metadata log, as the start has opened them.
    pub(crate) known_dirs: SortedMap<PathBuf, KnownDirectory>,
    pub(crate) disks: Vec<Arc<DiskActivity>>,
    /// Log directories whose disk has failed, by index.
    pub(crate) failed_dirs: SortedSet<usize>,
    /// Partitions that the shard may have: the process can open no more files.
    pub(crate) partitions_max: Option<usize>,
    /// What has become of partitions with several replicas.
    pub(crate) replica_news: Vec<ReplicaNews>,
    pub(crate) mirrors: MirrorNotes,
    /// Replicas that are sick, and have asked to leave their ISR.
    pub(crate) aside: SortedSet<PartitionId>,
    /// A hanging disk blocks a shard of this broker.
    pub(crate) has_hung_write: Arc<AtomicBool>,
    pub(crate) events: crate::events::EventRecorder,
    pub(crate) clock: ExpiryClock,
    /// For ids.
    pub(crate) random: Random,
    /// The broker stops: clients that need it for longer look for another one.
    pub(crate) is_leaving: bool,
    pub(crate) stopping: Stopping,
    /// Why the broker cannot go on (shard 0).
    failure: Option<String>,
    tickets: u64,
    /// The continuations of the jobs in flight, by ticket.
    continuations: SortedMap<u64, Continuation>,
    /// Those that a shutdown does not wait for. `None` once it has begun to close the logs.
    detached: Option<SortedMap<u64, Continuation>>,
    /// The remote tier, if this broker has one.
    pub(crate) remote_storage: Option<RemoteStorage>,
    remote_segments: SortedMap<PartitionId, Arc<RemoteSegments>>,
    /// Users' deletions that the store has yet to note, each with until when its request waits for that.
    unmarked_deletions: SortedMap<PartitionId, (DeletionMark, u64)>,
}

/// How far the stop has come on this shard.
#[derive(Default)]
pub(crate) enum Stopping {
    /// Not at all.
    #[default]
    No,
    /// Logs are being closed. This slot was the last one found open.
    Closing { open_slot: u32 },
    /// All is said; the thread may end.
    Ended,
}

impl ShardEnv {
    pub(crate) fn known_log_dir(&self, log_dir: usize) -> Option<KnownDirectory> {
        self.known_dirs
            .get(&self.placement.log_dirs[log_dir].0)
            .cloned()
    }

    pub(crate) fn new(
        id: ShardId,
        config: Arc<BrokerConfig>,
        (image, image_offset): (Arc<Image>, Offset),
        placement: Placement,
        seed: u64,
    ) -> ShardEnv {
        let log_dirs = placement.log_dirs.iter();
        let unique = [&seed.to_be_bytes()[..], &id.0.to_be_bytes()].concat();
        let log_dirs = log_dirs.map(|(path, _)| (path.clone(), Pending::default()));
        let ledgers = Ledger::for_log_dirs(log_dirs.collect(), &unique);
        ShardEnv {
            id,
            shards: config.shards,
            active_shards: ActiveShards::new(config.shards, config.active_shards_min()),
            remote_storage: config.remote_storage().cloned(),
            config,
            newest_image: image.clone(),
            image,
            image_offset,
            owners: Owners::default(),
            newest_owners: Owners::default(),
            postponed: Arc::default(),
            ledgers,
            known_dirs: SortedMap::new(),
            disks: placement.log_dirs.iter().map(|_| Arc::default()).collect(),
            placement,
            failed_dirs: SortedSet::new(),
            partitions_max: None,
            replica_news: Vec::new(),
            mirrors: MirrorNotes::default(),
            aside: SortedSet::new(),
            has_hung_write: Arc::default(),
            events: crate::events::EventRecorder::default(),
            clock: ExpiryClock::default(),
            random: Random::new(seed),
            is_leaving: false,
            stopping: Stopping::No,
            failure: None,
            tickets: 0,
            continuations: SortedMap::new(),
            detached: Some(SortedMap::new()),
            remote_segments: SortedMap::new(),
            unmarked_deletions: SortedMap::new(),
        }
    }

    /// The shard that owns a partition.
    pub(crate) fn owner(&self, partition: PartitionId) -> ShardId {
        TopicOwners::new(&self.newest_owners, partition.topic, self.shards).get(partition.index)
    }

    /// Among how many shards this one divides a rate or a cache of the broker.
    pub(crate) fn budget_shares(&self) -> u16 {
        self.active_shards.budget_shares(self.id)
    }

    /// Whether this broker has a replica of the partition, by that image. What is reported of a postponed one is of the
    /// log before it.
    pub(crate) fn holds(&self, id: PartitionId) -> bool {
        self.newest_image.has_replica(id, self.config.node_id) && !self.postponed.contains(&id)
    }

    /// Whether this shard closes its logs, or has.
    pub(crate) fn is_stopping(&self) -> bool {
        !matches!(self.stopping, Stopping::No)
    }

    /// `now` with the time by which records, offsets and producers expire.
    pub(crate) fn expiry_time(&mut self, now: Now) -> Now {
        let was_ahead = self.clock.ahead_ms() > 0;
        let trusted = self.clock.read(now);
        match (was_ahead, self.clock.ahead_ms() / 1000) {
            _ if self.id != ShardId(0) => {}
            (false, seconds @ 1..) => error!(
                "the clock is {seconds} s ahead of the time that has passed or of the other brokers, so retention does \
                 not follow it: correct it; if it is right, wait an hour"
            ),
            (true, 0) => info!("retention follows the clock again"),
            _ => {}
        }
        if let Some(behind_ms) = self.clock.newly_behind_ms(now)
            && self.id == ShardId(0)
        {
            error!(
                "the clock is {} s behind the time that has passed or the other brokers: correct it or, if it is \
                 right, restart this broker",
                behind_ms / 1000
            );
        }
        trusted
    }

    /// A number that nothing else on this shard has.
    pub(crate) fn next_ticket(&mut self) -> u64 {
        self.tickets += 1;
        self.tickets
    }

    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    pub(crate) fn tell_all(&self, mail: impl Fn() -> Mail, out: &mut Outbox) {
        out.broadcast(self.shards, mail);
    }

    /// Removes a partition from its replica fetcher.
    pub(crate) fn stop_fetching(&mut self, id: PartitionId) {
        self.replica_news.push(ReplicaNews::Unfollow(id));
    }

    /// Tells the replica fetcher that the log did not take what was fetched.
    pub(crate) fn fail_fetch(&mut self, id: PartitionId) {
        self.replica_news.push(ReplicaNews::Failed(id));
    }
}
