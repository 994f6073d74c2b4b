//! A shard's part in replication. The rules are in [`crate::replica`], the connections in [`crate::cluster`].

mod archive;
mod cut;
mod following;
mod handovers;
mod health;
mod isr;
mod mirrored;
mod recopy;
mod restore;
mod roles;
mod silence;
mod start;
mod tier;

pub(crate) use following::{follower_appended, follower_failed, follower_moved};
pub(crate) use health::Symptom;
pub(crate) use isr::{look_after_followers, meet_brokers};
pub use roles::address_of;
pub(crate) use start::StartTicket;
pub(crate) use tier::FetchSeed;

use crate::log::LogSeed;
use crate::replica::TierTicket;
use crate::sorted::SortedMap;
use crate::types::PartitionId;
use handovers::Handovers;
use health::Health;
use recopy::Recopies;

#[derive(Default)]
pub(super) struct ReplicaState {
    pub(super) handovers: Handovers,
    pub(super) health: Health,
    pub(super) recopies: Recopies,
    /// Partitions whose log start is to be reviewed.
    doubted_starts: Vec<PartitionId>,
    /// For the fetchers: what logs restart with, or nothing where that could not be had.
    seeds: Vec<(TierTicket, Option<LogSeed>)>,
    /// The inquiries whose seed is being downloaded. That may outlast an inquiry, so the partition's next one takes it over.
    downloading_seeds: SortedMap<PartitionId, TierTicket>,
}
