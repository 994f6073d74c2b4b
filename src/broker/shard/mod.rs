//! A shard: owns partitions, answers what other shards and its own connections ask of them.
//!
//! | Folder | Holds | Uses |
//! |---|---|---|
//! | `data` | The partitions, appends, commits and reads | |
//! | `coordinators` | The runtime of group and transaction coordinators | `data` |
//! | `shares` | The share partitions of share groups | `data` |
//! | `integrity` | Scrubs, repairs from other replicas, and salvages from the quarantine | `data` |
//! | `upkeep` | Retention, compaction, DeleteRecords, moves between log directories | `data`, `integrity` |
//! | `tiers` | Tiered storage: the metadata of remote segments, uploads and remote retention | `data`, `integrity`, `upkeep` |
//! | `control` | What exists once per broker, on shard 0 | |
//! | `replication` | Roles, in-sync sets, fetched records, truncation | `data`, `integrity`, `upkeep`, `tiers`, `coordinators` |
//! | `lifecycle` | Installing an image: opening, reopening, failing, deleting and closing logs; moves between shards | all above |
//! | `reports` | Metrics, diagnostics and read-only requests | all above |
//!
//! All but the last two own their state and never see the [`Shard`]. Those coordinate several of them, so they have
//! methods of it. `tests/tidy.rs` checks the imports, but not what a method reaches through the shard's fields.
//!
//! Before a service works on a partition, it asks whether its activity may begin. `data/activity.rs` has the table.
//!
//! The shard never waits. What needs the disk is an operation of a partition's store, or a job that is submitted with
//! its continuation (`ShardEnv::submit`).
//!
//! # Work on much state
//!
//! A shard's other clients wait for whatever it is doing, so work on stored state is divided. `tests/growth` checks that.
//!
//! | Work | How it is divided |
//! |---|---|
//! | A change of one ACL, quota, credential, token or setting | It copies one chunk of up to 64 entries of each index, and the list of chunks |
//! | Authorization | It looks only at the ACLs of the client's principal and of `User:*` |
//! | Metadata for all topics; listings of ACLs, quotas, users, configuration resources and reassignments | They run in turns of about 1 ms. Clients that may see all topics share one Metadata response, and the work for it |
//! | A changed broker setting or cluster default; a broker that registers or is fenced | A turn takes 256 partitions. The response to the change follows the last turn |
//! | A scrape, and the other pages of the metrics listener | A turn takes 512 logs, or 1,000 offsets or open transactions and their partitions |
//! | A new or changed topic | Only the shards that have its replicas install it, 256 partitions in a turn |
//! | A decision of the controller, such as the fencing of a broker | It is made and replayed on the `metadata-0` thread, and still commits as a whole |
//! | Changes of the ISR | An AlterPartition request has up to 500 partitions |
//! | Checkpoints | The thread that writes a file also formats it |
//!
//! A shard whose rounds exceed 4 ms reports more logs in a turn of a scrape, for about a quarter of the time that the turn has
//! waited. Of the controller's work, only routine heartbeats are answered on shard 0. They wait for a decision that is under way.
//!
//! This work is not divided:
//!
//! - in a scrape, the offline replicas, the prepared transactions, and the sums over share partitions and waiting purges;
//! - the removal of the replicas that a change takes from a broker, and the first image after a start.
//!
//! A request still takes time for each partition that it names, also when a follower opens a fetch session. A few timers visit
//! all replicas of a shard. That is why a broker activates a shard for every 2,048 replicas.

mod control;
mod coordinators;
mod data;
mod dispatch;
mod integrity;
mod lifecycle;
mod metadata;
mod quota_usage;
mod quotas;
mod replication;
mod reports;
mod schema_registry;
mod services;
mod shared_limits;
mod shares;
mod tiers;
mod timers;
mod upkeep;

pub(crate) use control::{Accepted, Candidate, serves_nodes};
pub use control::{
    CLEANED, Checkpoint, Checkpoints, HIGH_WATERMARKS, Known, LOCK, LOG_STARTS, RECOVERY_POINTS,
};
pub(crate) use data::push;
pub(crate) use data::{
    IdLookup, LOG_ENDS_ELSEWHERE, RecordPart, RegisteredIds, SchemaId, conditional_base_offset,
};
pub(crate) use data::{
    LeaderRequest, PRODUCE_TIMEOUT_MS, Payload, RequestKind, offset_outcome, outcome_of,
};
pub use lifecycle::{FoundDirectory, FoundPartition, MissingPartition, effective};
pub(crate) use lifecycle::{LogCounts, shard_moves};
pub(crate) use replication::StartTicket;
pub use replication::address_of;
pub(crate) use reports::{LogSurvey, count_partitions};
pub(crate) use shared_limits::SharedLimits;

pub use crate::compat::shard::*;

use crate::config::BrokerConfig;
use crate::log::Isolation;
use crate::mail;
use crate::metadata::Image;
use crate::shard_env::{ExpiryClock, ShardEnv};
use crate::types::{Now, Offset, PartitionId, Prefetch, ShardId, Timestamp};
use control::ControlPlane;
use coordinators::Coordinators;
use data::{Partitions, Readers};
use integrity::{IntegrityService, Repairer};
use lifecycle::Lifecycle;
use quotas::Quotas;
use replication::{Follower, ReplicaView, ReplicationService, Replicator};
use shares::{ShareContext, Shares};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tiers::Tiers;
use upkeep::Upkeep;

/// A shard's partitions and what waits for them.
pub struct Shard {
    partitions: Partitions,
    readers: Readers,
    coordinators: Coordinators,
    shares: Shares,
    integrity: IntegrityService,
    upkeep: Upkeep,
    tiers: Tiers,
    control: ControlPlane,
    replication: ReplicationService,
    lifecycle: Lifecycle,
    quotas: Quotas,
}

impl Shard {
    /// A shard with the partitions that the start found for it; the image comes with the offset of the
    /// last record in it, `seed` is all its randomness.
    pub fn new(
        id: ShardId,
        config: Arc<BrokerConfig>,
        (image, image_offset): (Arc<Image>, Offset),
        placement: Placement,
        controller: Option<Controller>,
        checkpoints: Checkpoints,
        seed: u64,
    ) -> Shard {
        Shard {
            quotas: Quotas::new(&config),
            upkeep: Upkeep::new(config.log_dirs.len()),
            control: ControlPlane::new(&config, controller, checkpoints),
            partitions: Partitions::new(ShardEnv::new(
                id,
                config,
                (image, image_offset),
                placement,
                seed,
            )),
            readers: Readers::default(),
            coordinators: Coordinators::default(),
            shares: Shares::default(),
            integrity: IntegrityService::default(),
            tiers: Tiers::default(),
            replication: ReplicationService::default(),
            lifecycle: Lifecycle::default(),
        }
    }

    pub(crate) fn set_crc(&mut self, crc: crate::io::Crc32c) {
        self.partitions.set_crc(crc);
    }

    /// Sets the function that brings memory into the processor's caches ahead of its use.
    pub fn prefetch_with(&mut self, prefetch: Prefetch) {
        self.partitions.prefetch_with(prefetch);
    }

    /// Sets the flag that is raised while a hanging disk blocks a shard of this broker.
    /// The shard's expiry time begins with `clock`.
    pub(crate) fn watch_machine(&mut self, flag: Arc<AtomicBool>, clock: ExpiryClock) {
        let env = self.partitions.env_mut();
        env.has_hung_write = flag;
        env.clock = clock;
    }

    /// Whether a hanging disk blocks a shard of this broker.
    pub(crate) fn has_hung_write(&self) -> bool {
        self.partitions.env().has_hung_write.load(Ordering::Relaxed)
    }

    /// This shard's id.
    pub fn id(&self) -> ShardId {
        self.partitions.env().id
    }

    /// The broker's configuration, dynamic settings included.
    pub fn config(&self) -> &Arc<BrokerConfig> {
        &self.partitions.env().config
    }

    /// The cluster as this shard knows it.
    pub fn image(&self) -> &Arc<Image> {
        &self.partitions.env().image
    }

    /// The image that the partitions have their roles from. Clients may not see it yet.
    pub(crate) fn newest_image(&self) -> &Arc<Image> {
        &self.partitions.env().newest_image
    }

    /// The offset of the last metadata record in [`Shard::image`].
    pub(crate) fn image_offset(&self) -> Offset {
        self.partitions.env().image_offset
    }

    /// The shard that owns a partition.
    pub fn owner(&self, partition: PartitionId) -> ShardId {
        self.partitions.env().owner(partition)
    }

    /// The wall clock without its jumps.
    pub(crate) fn steady_time(&mut self, now: Now) -> Timestamp {
        let env = self.partitions.env_mut();
        // Heartbeats ask often, so a jump is logged at once.
        env.expiry_time(now);
        env.clock.steady_time(now)
    }

    /// The shards of the replicas in [`Shard::image`].
    pub(crate) fn owners(&self) -> &mail::Owners {
        &self.partitions.env().owners
    }

    /// The integrity service. A step that it returns goes to [`Replicator::continue_repair`].
    #[inline]
    pub(crate) fn repairer(&mut self) -> Repairer<'_> {
        Repairer {
            service: &mut self.integrity,
            partitions: &mut self.partitions,
            readers: &mut self.readers,
        }
    }

    #[inline]
    pub(crate) fn replicas(&self) -> ReplicaView<'_> {
        let partitions = &self.partitions;
        ReplicaView { partitions }
    }

    #[inline]
    pub(crate) fn follower(&mut self) -> Follower<'_> {
        let partitions = &mut self.partitions;
        Follower { partitions }
    }

    /// The replication service. A step that it returns goes to [`Shard::finish_truncation`].
    #[inline]
    pub(crate) fn replicator(&mut self) -> Replicator<'_> {
        Replicator {
            service: &mut self.replication,
            partitions: &mut self.partitions,
            coordinators: &mut self.coordinators,
            integrity: &mut self.integrity,
            cleaner: &mut self.upkeep.cleaner,
            tiers: &mut self.tiers,
            shutdown: &mut self.lifecycle,
        }
    }

    /// Whether the partition's log is there to be read and written.
    pub fn is_served(&mut self, id: PartitionId) -> bool {
        self.partitions.serving(id).is_ok()
    }

    /// What has become of partitions that other brokers have, since this was last asked.
    pub fn take_replica_news(&mut self) -> Vec<mail::ReplicaNews> {
        std::mem::take(&mut self.partitions.env_mut().replica_news)
    }

    /// Whether [`Shard::take_replica_news`] would return any.
    #[inline]
    pub fn has_replica_news(&self) -> bool {
        !self.partitions.env().replica_news.is_empty()
    }

    /// Lends the share partitions what they work with.
    fn with_shares<T>(
        &mut self,
        now: Now,
        out: &mut mail::Outbox,
        act: impl FnOnce(&mut Shares, &mut ShareContext<'_>) -> T,
    ) -> T {
        let (partitions, readers) = (&mut self.partitions, &mut self.readers);
        act(
            &mut self.shares,
            &mut ShareContext {
                now,
                partitions,
                readers,
                out,
            },
        )
    }

    pub(crate) fn share_counters(&self) -> crate::metrics::ShareCounters {
        self.shares.counters()
    }

    /// What a long poll would see of a partition now, if it is served here.
    pub(crate) fn seen(&mut self, id: PartitionId, isolation: Isolation) -> Option<mail::Seen> {
        let follows_commits = self.partitions.follows_commits(isolation);
        let (_, partition) = self.partitions.serving(id).ok()?;
        let log = partition.store.log();
        Some(mail::Seen {
            partition: id,
            readable_to: log.bound(isolation),
            high_watermark: follows_commits.then_some(log.high_watermark()),
            epoch: partition.epoch,
        })
    }
}
