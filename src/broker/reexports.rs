//! The modules of `millstream-model` and `millstream-control` that have released items.
//!
//! This crate sees all of each module. Other crates see only the released items, which are listed by name.

/// Configuration under Kafka's names.
pub mod config {
    pub(crate) use millstream_model::config::*;
    pub use millstream_model::config::{
        AUTO, Address, AppendMode, AuthorizerConfig, BrokerConfig, Check, CleanerConfig,
        CleanupPolicy, Compression, ConfigError, Configured, ConsumerGroups, Controllers, Entry,
        FetchColdMode, Importance, Kind, Listener, ListenerRole, ListenerSpec, Loaded, Machine,
        Note, Outside, PROPERTIES, Property, QuarantineConfig, Refusal, Replication,
        RetentionClock, Scope, Source, Support, Synonym, ThrottledPartitions, TimestampType,
        TopicConfig, Unfit, Update, broker_property, client_metrics_property, describe_broker,
        describe_client_metrics, describe_cluster, describe_group, describe_topic, group_property,
        help, leftovers, list_default, load, topic_property, validate_broker,
        validate_client_metrics, validate_group, validate_other_broker, validate_topic,
    };

    /// The properties of a Kafka client.
    pub mod client {
        pub use millstream_model::config::client::parse;
    }
}

/// The controller's decisions about brokers and partitions.
pub mod controller {
    pub(crate) use millstream_control::controller::*;
    pub use millstream_control::controller::{
        Answer, Cluster, ELECTIONS_MAX, Elected, ElectionKind, Observer, Reassignment,
        Registration, Rules, Sessions, UNCLEAN_ELECTION,
    };
}

/// The group coordinator.
pub mod group {
    pub(crate) use millstream_control::group::*;
    pub use millstream_control::group::{
        Assignor, Bookmark, Call, Commit, CommitPartition, CommitTopic, Committed, CommittedTopic,
        ConsumerBeat, ConsumerDescribe, ConsumerDescribed, ConsumerDescribedMember,
        ConsumerHeartbeat, Context, Coordinator, Delete, DeleteOffsets, Describe, Described,
        DescribedMember, DescribedTopic, Fault, FetchOffsets, FetchTopic, FetchedOffset,
        FetchedTopic, GroupConfig, Heartbeat, Join, Joined, JoinedMember, Leave, Leaving, Left,
        LeftMember, ListFilter, ListedGroup, Migration, OffsetsDeleted, OffsetsFetched, Owner,
        Partitions, Protocol, Record, Reply, Standing, StandingOffset, StandingPage, Step, Sync,
        Synced, Told, TxnCommit,
    };
}

/// The cluster's metadata, as KRaft keeps it.
pub mod metadata {
    pub(crate) use millstream_model::metadata::*;
    pub use millstream_model::metadata::{
        Acl, AclIndex, BOOTSTRAP_FILE, Broker, BrokerEvent, CLIENT_ID, CONSUMER_BYTE_RATE,
        CORDONED_LOG_DIRS, CleanShutdown, ConfigChange, ConfigCheck, ConfigEdit, ConfigRules,
        ConfigStep, Controller, CreatedTopic, CredentialChange, DIRECTORY, Decision,
        DelegationToken, ELR_VERSION, Election, Endpoint, FeatureUpdate, FileFault, GROUP_VERSION,
        IP, Identity, Image, LOST_DIRECTORY, LogFault, LogPosition, METADATA_TOPIC_NAME,
        METADATA_VERSION, MetaProperties, MorePartitions, NO_LEADER, NewTopic, OFFSETS_TOPIC_NAME,
        PRODUCER_BYTE_RATE, PRODUCER_ID_BLOCK, Partition, PartitionChange, ProducerIds, Quorum,
        QuorumState, QuotaChange, QuotaEntity, QuotaMatch, QuotaOwner, QuotasOf,
        REQUEST_PERCENTAGE, Refusal, Refused, ReplayError, Resource, Scram, SettingsCheck,
        Snapshot, SnapshotRules, Snapshots, State, TOPIC_NAME_BYTES_MAX, Topic, TopicDefaults,
        UNASSIGNED_DIRECTORY, USER, UpgradeType, VoterNode, abort_transaction,
        allocate_producer_ids, alter_client_quotas, alter_configs, announced_acks,
        assign_directories, bootstrap, bootstrap_features, bootstrap_for, change_partitions,
        check_assignment, check_bootstrap, check_directories, check_state, check_topic_name,
        client_quota, coordinating_partition, cordon_directories, create_topics, delete_topics,
        describe_client_quotas, encode_batch, encode_control_batch, grow_topics,
        is_left_of_snapshot, leader_change, leftover_quotas, parse_snapshot_name, put_batches,
        read_bootstrap, register_broker, registered_endpoints, registered_features,
        registration_change, snapshot_name, snapshot_records, start, stop, supported_features,
        topic_id, unregister_broker, update_features, write_bootstrap,
    };

    /// What each `metadata.version` allows.
    pub mod versions {
        pub use millstream_model::metadata::versions::{
            CONTROLLED_SHUTDOWN, CONTROLLER_REGISTRATION, CORDONED_DIRECTORIES, DIRECTORIES, ELR,
            FEATURES, KRAFT_VERSION, LATEST, LEADER_EPOCH_KEPT_ON_SHRINK, MIGRATION, NEW_CLUSTER,
            TRANSACTIONS, record_version,
        };
    }
}

/// Planted bugs for the simulation.
pub mod mutation {
    #[cfg(feature = "mutations")]
    pub use millstream_model::mutation::plant;
    pub(crate) use millstream_model::mutation::*;
    pub use millstream_model::mutation::{Mutation, planted};
}

/// Replication of partitions.
pub mod replica {
    pub(crate) use millstream_model::replica::*;
    pub use millstream_model::replica::{
        Acknowledgement, Brokers, ChangeAnswer, Comparison, EpochEnd, FetchPartition, FetchPlan,
        FetchRefusal, Fetcher, FetcherConfig, FollowerFetch, FollowerState, InSyncBroker,
        IsrChange, LeaderOffsets, Leadership, LeadershipConfig, Marks, MinInSync,
        NotEnoughReplicas, PartitionAnswer, Position, Step, compare,
    };
}

/// Principals and authorization.
pub mod security {
    pub use millstream_model::security::{
        AUDIT, AclFilter, Authorizer, CLUSTER_NAME, Operation, Principal, Requester, ResourceType,
        Rule, TopicFilter, host_address,
    };
}

/// Decoding of text files.
pub mod text {
    pub use millstream_model::text::{BadText, Decoder, decode, marked};
}

/// The transaction coordinator.
pub mod txn {
    pub(crate) use millstream_control::txn::*;
    pub use millstream_control::txn::{
        AddMode, AddPartitions, Call, Described, End, InitProducer, ListFilter, Listed, Outcome,
        Producer, Reply, State, TOPIC_NAME, TopicPartition, coordinator_partition,
    };
}
