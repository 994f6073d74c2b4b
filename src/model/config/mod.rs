//! Configuration under Kafka's names.
//!
//! [`PROPERTIES`] is one table: name, type, default, bounds, documentation, and what Millstream does
//! with the property. The loader (`load`), DescribeConfigs ([`describe_topic`], [`describe_broker`]),
//! `millstream configs` and the README all read it.
//!
//! `load` takes the text of a `server.properties` and the `--override`s and gives a [`BrokerConfig`]:
//! plain typed fields. [`TopicConfig::resolve`] puts a topic's own settings over the broker's. Apart
//! from `security`, nothing here reads a file, the environment or a clock;
//! what the machine knows comes in as [`Machine`].

mod authorizer;
mod auto;
pub(crate) mod balancing;
pub(crate) mod broker;
mod cleaner;
pub mod client;
pub mod client_file;
mod consumer_groups;
mod describe;
pub(crate) mod dynamic;
pub mod environment;
pub(crate) mod group;
mod hazards;
pub(crate) mod health;
pub(crate) mod host;
mod java_properties;
pub(crate) mod journal;
mod leftovers;
mod listeners;
mod load;
pub(crate) mod page_cache;
mod properties;
mod property;
mod providers;
mod quarantine;
pub(crate) mod quorum;
mod replication;
pub(crate) mod sasl;
pub(crate) mod schema_registry;
pub(crate) mod security;
pub mod shard_cpus;
pub(crate) mod share_groups;
pub(crate) mod share_state;
pub(crate) mod stalls;
pub(crate) mod streams_groups;
mod throttled;
pub(crate) mod tiering;
mod tolerated;
mod topic;
pub(crate) mod transactions;

#[cfg(test)]
mod tests;

pub use authorizer::AuthorizerConfig;
pub use auto::AUTO;
pub use balancing::BalancerConfig;
pub use broker::{Address, AppendMode, BrokerConfig, FetchColdMode, RetentionClock};
pub use cleaner::CleanerConfig;
pub use consumer_groups::ConsumerGroups;
pub use describe::{
    Entry, Source, Synonym, describe_broker, describe_client_metrics, describe_cluster,
    describe_group, describe_topic, help,
};
pub use dynamic::{
    Unfit, list_default, validate_broker, validate_client_metrics, validate_other_broker,
};
pub use group::validate_group;
pub use hazards::{hazards, misspelled_founding_setting};
pub use health::Heartbeats;
pub use host::Host;
pub use leftovers::{Configured, leftovers};
pub use listeners::Listener;
pub use load::unknown_own_property;
pub use load::{ConfigError, Loaded, Machine, Note, load};
pub use properties::PROPERTIES;
pub use property::{Check, Importance, Kind, Property, Refusal, Scope, Support, Update};
pub use providers::{MISSING_VARIABLE, Outside};
pub use quarantine::QuarantineConfig;
pub use quorum::Controllers;
pub use quorum::IGNORE_UNSUPPORTED;
pub use quorum::VoterConfig;
pub use replication::Replication;
pub use sasl::TokenConfig;
pub use sasl::{InitialUsers, ScramUsers};
pub use schema_registry::RequiredIds;
pub use security::{ListenerRole, ListenerSpec};
pub use shard_cpus::ShardCpus;
pub use share_groups::{OffsetReset, ShareDelivery};
pub use throttled::ThrottledPartitions;
pub use tiering::{
    MetadataTopic, TIERED_STORAGE_FEATURE, TieringSettings, TopicTiering, check_tiering_change,
    enables_remote_storage,
};
pub use topic::{CleanupPolicy, Compression, TimestampType, TopicConfig, validate_topic};

use crate::sorted::SortedMap;
use std::sync::LazyLock;

/// The broker property of this name.
pub fn broker_property(name: &str) -> Option<&'static Property> {
    static TABLE: LazyLock<Table> = LazyLock::new(|| table(|scope| *scope == Scope::Broker));
    TABLE.get(name).copied()
}

/// Whether clients must not see the value of this broker setting: it is sensitive, or unknown.
pub fn may_be_secret(name: &str) -> bool {
    !dynamic::THROTTLES.contains(&name) && broker_property(name).is_none_or(Property::is_sensitive)
}

/// The topic property of this name.
pub fn topic_property(name: &str) -> Option<&'static Property> {
    static TABLE: LazyLock<Table> = LazyLock::new(|| table(|it| matches!(it, Scope::Topic(_))));
    TABLE.get(name).copied()
}

/// The group property of this name.
pub fn group_property(name: &str) -> Option<&'static Property> {
    static TABLE: LazyLock<Table> = LazyLock::new(|| table(|it| matches!(it, Scope::Group(_))));
    TABLE.get(name).copied()
}

/// The property of client metrics subscriptions of this name.
pub fn client_metrics_property(name: &str) -> Option<&'static Property> {
    static TABLE: LazyLock<Table> = LazyLock::new(|| table(|it| *it == Scope::ClientMetrics));
    TABLE.get(name).copied()
}

type Table = SortedMap<&'static str, &'static Property>;

fn table(has: impl Fn(&Scope) -> bool) -> Table {
    PROPERTIES
        .iter()
        .filter(|property| has(&property.scope))
        .map(|property| (property.name, property))
        .collect()
}
