//! What a node knows: its configuration, the cluster's metadata, ACLs, and the rules of replication.
//!
//! This package is internal, and `pub` means visible to the workspace. `millstream-broker` re-exports the released
//! items. A released type gains no public method or field, so what other packages need of it is in an extension trait,
//! which [`prelude`] brings into scope.
//!
//! Log targets are released as `millstream::MODULE`, so each log statement names its target.

#![allow(missing_docs)]

pub mod config;
pub mod cost;
pub mod fixtures;
pub mod metadata;
pub mod mutation;
pub mod random;
pub mod replica;
pub mod security;
pub mod text;

use millstream_formats::{batch, limits, sorted, types, wire};

/// The extension traits of released types.
pub mod prelude {
    pub use crate::config::balancing::BrokerConfigExt as _;
    pub use crate::config::broker::BrokerConfigExt as _;
    pub use crate::config::dynamic::BrokerConfigExt as _;
    pub use crate::config::group::BrokerConfigExt as _;
    pub use crate::config::health::BrokerConfigExt as _;
    pub use crate::config::host::BrokerConfigExt as _;
    pub use crate::config::journal::BrokerConfigExt as _;
    pub use crate::config::page_cache::BrokerConfigExt as _;
    pub use crate::config::quorum::BrokerConfigExt as _;
    pub use crate::config::sasl::BrokerConfigExt as _;
    pub use crate::config::schema_registry::BrokerConfigExt as _;
    pub use crate::config::security::BrokerConfigExt as _;
    pub use crate::config::security::ListenerSpecExt as _;
    pub use crate::config::shard_cpus::BrokerConfigExt as _;
    pub use crate::config::share_groups::BrokerConfigExt as _;
    pub use crate::config::share_state::BrokerConfigExt as _;
    pub use crate::config::stalls::BrokerConfigExt as _;
    pub use crate::config::streams_groups::BrokerConfigExt as _;
    pub use crate::config::tiering::BrokerConfigExt as _;
    pub use crate::config::transactions::BrokerConfigExt as _;
    pub use crate::metadata::acls::AclIndexExt as _;
    pub use crate::metadata::acls::ImageExt as _;
    pub use crate::metadata::balancer::ImageExt as _;
    pub use crate::metadata::broker_marks::ImageExt as _;
    pub use crate::metadata::credentials::DelegationTokenExt as _;
    pub use crate::metadata::image::BrokerExt as _;
    pub use crate::metadata::image::ImageExt as _;
    pub use crate::metadata::image::PartitionExt as _;
    pub use crate::metadata::image::{LogPositionExt as _, PartitionIdExt as _};
    pub use crate::metadata::lineage::ImageExt as _;
    pub use crate::metadata::mirrors::ImageExt as _;
    pub use crate::metadata::partition_change::PartitionChangeExt as _;
    pub use crate::random::RandomExt as _;
    pub use crate::replica::fetcher::FetcherExt as _;
    pub use crate::replica::leadership::LeadershipExt as _;
    pub use crate::replica::membership::IsrChangeExt as _;
    pub use crate::security::authorizer::AuthorizerExt as _;
    pub use crate::security::authorizer::TopicFilterExt as _;
    pub use crate::security::bindings::AclFilterExt as _;
    pub use crate::security::principal::PrincipalExt as _;
    pub use crate::security::requester::RequesterExt as _;
    pub use crate::security::resource::ResourceTypeExt as _;
}
