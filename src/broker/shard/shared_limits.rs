//! The limits that hold for all shards of a broker together, and what they share of its disks.

use super::Shard;
use super::quotas::Quotas;
use crate::config::BrokerConfig;
use crate::group::StreamsBudget;
use crate::job::DiskActivity;
use crate::mail::data_shards;
use crate::shard::data::SharedJournal;
use crate::shard::tiers::PurgeJobs;
use crate::shard::upkeep::{Cleaner, CleanerResources};
use crate::tiers::pacing::{TransferPacer, TransferQuota};
use std::sync::Arc;

/// The quota ledgers, the quotas and purges of tiered storage, the cleaner's resources and the memory of streams groups. Clones refer to the same.
#[derive(Clone)]
pub(crate) struct SharedLimits {
    quotas: Quotas,
    cleaner: CleanerResources,
    streams: StreamsBudget,
    copy_quota: Arc<TransferQuota>,
    fetch_quota: Arc<TransferQuota>,
    purge_jobs: PurgeJobs,
    /// By log directory.
    journals: Vec<SharedJournal>,
    disks: Vec<Arc<DiskActivity>>,
}

impl SharedLimits {
    pub(crate) fn new(config: &BrokerConfig) -> SharedLimits {
        SharedLimits {
            quotas: Quotas::new(config),
            cleaner: CleanerResources::new(config.log_dirs.len()),
            streams: StreamsBudget::for_shards(data_shards(config.shards).len()),
            copy_quota: Arc::default(),
            fetch_quota: Arc::default(),
            purge_jobs: PurgeJobs::default(),
            journals: config.log_dirs.iter().map(|_| Default::default()).collect(),
            disks: config.log_dirs.iter().map(|_| Default::default()).collect(),
        }
    }
}

impl Shard {
    /// Replaces the shard's own limits. Call it before the first event.
    pub(crate) fn share_limits(&mut self, limits: SharedLimits) {
        self.quotas = limits.quotas;
        self.partitions.journals.share(&limits.journals);
        for (own, shared) in self.partitions.env_mut().disks.iter_mut().zip(limits.disks) {
            *own = shared;
        }
        self.readers.share_fetch_quota(limits.fetch_quota);
        self.upkeep.cleaner = Cleaner::new(limits.cleaner);
        self.coordinators.streams_budget = limits.streams;
        self.tiers.copier.pacer = TransferPacer::new(limits.copy_quota);
        self.tiers.copier.share_purge_jobs(limits.purge_jobs);
    }

    /// By log directory.
    pub(crate) fn disk_activities(&self) -> Vec<Arc<DiskActivity>> {
        self.partitions.env().disks.clone()
    }
}
