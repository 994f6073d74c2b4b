//! The cluster's metadata, as KRaft keeps it (KIP-500, KIP-631): records in `__cluster_metadata-0`,
//! the image that they lead to, and the decisions that append to them.
//!
//! ```text
//! log bytes, snapshots -> State::replay_log -> State { image, quorum, position }
//! request + image      -> create_topics, delete_topics, start, stop ... -> records + answer
//! records              -> State::batch_of -> bytes to append and sync -> State::replay_appended
//! ```
//!
//! Invariants:
//! - The image changes by [`Image::replay`] alone; live traffic, recovery and snapshots share it.
//! - Deciding changes nothing. A decision holds for the image that it was made on: its records are
//!   appended before the next one is made.
//! - We write Kafka's records, in the versions of the log's own metadata.version, and nothing else: a
//!   log that we have written is one that Apache Kafka starts on.
//! - Everything that the log has said is kept, understood by the broker or not, and is in a snapshot.

pub(crate) mod acls;
pub mod announced_acks;
pub(crate) mod balancer;
pub(crate) mod broker_marks;
mod brokers;
mod configs;
mod coordination;
pub(crate) mod credentials;
mod difference;
mod features;
mod files;
mod history;
pub(crate) mod image;
mod lifecycle;
pub(crate) mod lineage;
mod log;
pub(crate) mod mirrors;
pub(crate) mod partition_change;
mod placement;
mod quotas;
mod records;
mod replay;
pub mod restore;
mod shared_map;
mod snapshot;
mod successors;
mod table;
mod takeover;
mod topic_index;
mod topics;
mod upkeep;
pub mod versions;

pub use acls::{AclIndex, PatternAcls};
pub use balancer::{BALANCER_COPIES_MAX, ReplicaCopy, record_balancer_state};
pub use brokers::unregister_broker_with;
pub use brokers::{cordon_directories, unregister_broker};
pub use configs::{
    CORDONED_LOG_DIRS, ConfigChange, ConfigEdit, ConfigRules, ConfigStep, SettingsCheck,
    alter_configs,
};
pub use coordination::{coordinating_partition, coordinator_in, java_hash};
pub use credentials::CredentialChange;
pub use credentials::{TokenLimits, alter_credentials, remove_expired_tokens};
pub use features::{FeatureUpdate, UpgradeType, update_features};
pub use features::{check_controller_support, update_features_for};
pub use files::{CleanShutdown, FileFault, MetaProperties, QuorumState};
pub use image::{
    Acl, Broker, Controller, DelegationToken, ELR_VERSION, Endpoint, GROUP_VERSION, Image,
    LOST_DIRECTORY, LogPosition, METADATA_VERSION, NO_LEADER, Partition, ProducerIds, QuotaEntity,
    Resource, Scram, Topic, UNASSIGNED_DIRECTORY,
};
pub use image::{LOG_REPORTS, NO_LOG_DIRECTORY, STEP_ASIDE_DIRECTORY, UNCOMPARED_DIRECTORY};
pub use image::{QuotaTable, SHARE_VERSION, STREAMS_VERSION};
pub use lifecycle::start_controller;
pub use lifecycle::{
    Identity, PRODUCER_ID_BLOCK, abort_transaction, allocate_producer_ids, assign_directories,
    bootstrap, bootstrap_features, bootstrap_for, put_batches, registration_change, start, stop,
    supported_features,
};
pub use lifecycle::{allocate_producer_ids_from, producer_id_by_clock};
pub use log::{
    BOOTSTRAP_FILE, DIRECTORY, LogFault, Quorum, State, VoterNode, encode_batch,
    encode_control_batch, leader_change, parse_snapshot_name, read_bootstrap, snapshot_name,
    write_bootstrap,
};
pub use millstream_client::internal::SCHEMAS_TOPIC_NAME;
pub use mirrors::{MIRRORS_FEATURE, MirrorRole, is_mirror_setting};
pub use partition_change::elects_by_logs;
pub use partition_change::{BrokerEvent, Election, PartitionChange, change_partitions};
pub use placement::{Placed, place_replicas};
pub use quotas::EntityFilter;
pub use quotas::{
    CLIENT_ID, CONSUMER_BYTE_RATE, IP, PRODUCER_BYTE_RATE, QuotaChange, QuotaMatch, QuotaOwner,
    QuotasOf, REQUEST_PERCENTAGE, USER, alter_client_quotas, client_quota, describe_client_quotas,
    leftover_quotas,
};
pub use records::*;
pub use replay::{ReplayError, registered_endpoints, registered_features};
pub use shared_map::SharedMap;
pub use snapshot::register_controller;
pub use snapshot::{register_broker, snapshot_records};
pub use successors::{FEW_LEADERSHIPS, Successors};
pub use takeover::check_features;
pub use takeover::{Refused, check_bootstrap, check_directories, check_state};
pub use topics::{
    ConfigCheck, CreatedTopic, Decision, METADATA_TOPIC_NAME, MorePartitions, NewTopic,
    OFFSETS_TOPIC_NAME, Refusal, TOPIC_NAME_BYTES_MAX, TopicDefaults, check_assignment,
    check_topic_name, create_topics, delete_topics, grow_topics, topic_id,
};
pub use topics::{SHARE_STATE_TOPIC_NAME, TRANSACTIONS_TOPIC_NAME, check_replicas};
pub use upkeep::{Snapshot, SnapshotRules, Snapshots, is_left_of_snapshot};

#[cfg(test)]
mod tests;
