//! Millstream as a library: the released items of the broker, and the command line.
//!
//! The code is in the packages `src/formats`, `src/broker`, `src/console` and `src/cli`. `src/broker/lib.rs` describes the
//! architecture. Items are listed one by one, so that none becomes public by accident; `tests/public_api/check` compares
//! them with the last release.

#![allow(deprecated)]

/// What tests and benchmarks need beyond the released API. It is unstable: any release may change it.
#[doc(hidden)]
pub use broker::internal;

/// The command line.
pub mod cli {
    #[doc(hidden)]
    pub use millstream_cli::foreign;

    /// Parses the arguments of the process and runs the command.
    pub fn main() -> std::process::ExitCode {
        broker::internal::enable_key_choice();
        millstream_cli::main(env!("MILLSTREAM_VERSION"))
    }
}

/// The handlers of Kafka's APIs.
pub mod api {
    pub use broker::api::{
        APIS, APIS_OF_ALL_LISTENERS, Access, Admission, Api, Asks, Context, Endpoint, Event, Fetch,
        Head, Identity, Listeners, MetadataCache, Pending, Produce, Progress, Session, Spares,
        WatchAsk, begin, expected_ns,
    };
}

/// Record batches.
pub mod batch {
    pub use broker::batch::{
        ATTRIBUTES, ATTRIBUTES_AT, BASE_OFFSET, BASE_SEQUENCE, BASE_TIMESTAMP, Builder, CONTROL,
        CRC, CRC_START, Checked, Codec, Contents, Crc, DELETE_HORIZON, Fault, HEADER_BYTES, Header,
        Headers, LAST_OFFSET_DELTA, LEADER_EPOCH, LEGACY_BYTES_MIN, LENGTH, LENGTH_END,
        LOG_APPEND_TIME, Look, MAGIC, MAGIC_V2, MAX_TIMESTAMP, PRODUCER_EPOCH, PRODUCER_ID,
        RECORD_COUNT, Record, RecordError, RecordFault, Records, Rest, Rules, STAMP_BYTES, Scan,
        Stamp, TRANSACTIONAL, Target, TimeSampling, TimestampType, check, compress, compress_to,
        contents, convert, crc32c, decompress, emptied, is_transactional, may_be_transactional,
        put_varint, put_varlong, records, scan, thin, verify,
    };
}

/// A broker's links to controllers and other brokers.
pub mod cluster {
    pub use broker::cluster::{
        Cluster, Controllers, Joining, Leader, PeerContext, Phase, Proposal, StoredMetadata,
    };
}

/// Configuration under Kafka's names.
pub mod config {
    pub use broker::config::{
        Address, AppendMode, AuthorizerConfig, BrokerConfig, Check, CleanerConfig, CleanupPolicy,
        Compression, ConfigError, Configured, ConsumerGroups, Controllers, Entry, FetchColdMode,
        Importance, Kind, Listener, ListenerRole, ListenerSpec, Loaded, Machine, Note, Outside,
        PROPERTIES, Property, QuarantineConfig, Refusal, Replication, RetentionClock, Scope,
        Source, Support, Synonym, ThrottledPartitions, TimestampType, TopicConfig, Unfit, Update,
        broker_property, client_metrics_property, describe_broker, describe_client_metrics,
        describe_cluster, describe_group, describe_topic, group_property, help, leftovers,
        list_default, load, topic_property, validate_broker, validate_client_metrics,
        validate_group, validate_other_broker, validate_topic,
    };

    /// The properties of a Kafka client.
    pub mod client {
        pub use broker::config::client::parse;
    }
}

/// The pages of metrics.
pub mod console {
    pub use broker::console::{
        AskStandings, AskTimes, LogDirRoom, Node, Page, Protection, Watched, start,
    };

    /// Latencies as an HdrHistogram log.
    pub mod histograms {
        pub use broker::console::histograms::HistogramLog;
    }

    /// Reports as JSON.
    pub mod stats {
        pub use broker::console::stats::{ApiStats, ShardStats, StageStats, Stats};
    }
}

/// The controller's decisions about brokers and partitions.
pub mod controller {
    pub use broker::controller::{
        Answer, Cluster, ELECTIONS_MAX, Elected, ElectionKind, Observer, Reassignment,
        Registration, Rules, Sessions, UNCLEAN_ELECTION,
    };
}

/// The group coordinator.
pub mod group {
    pub use broker::group::{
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

/// Operations and their completions, as plain data.
pub mod io {
    pub use broker::io::{
        Closer, Completion, Disk, Entry, File, FileInfo, FileRange, HandshakeStep, Interest,
        OpenMode, Operation, Outcome, Patience, Pieces, Pipe, Socket, Space, Task, Token,
        literal_address,
    };
}

/// The bounds of queues, buffers and loops.
pub mod limits {
    pub use broker::limits::{
        API_KEYS, API_VERSIONS, ASSIGN_STEPS_MAX, CHECKS_PER_TIMED, COLD_BUFFERS_MAX,
        COLD_READ_BYTES_MAX, COMPACTION_BUFFER_BYTES_MIN, COMPACTION_RETRY_US,
        COMPACTION_STEP_BYTES_MAX, COMPACTION_STEP_BYTES_MIN, COPIED_APPEND_BYTES_MAX,
        DESCRIPTION_BYTES_MAX, EVENTS_BETWEEN_MAIL, EXPIRY_GROUPS_PER_TURN,
        FETCH_SESSION_PARTITIONS_MAX, FILE_NAME_BYTES_MAX, FILES_BESIDE_PARTITIONS,
        GATHER_BYTES_MAX, GATHERED_BYTES_MAX, GROUP_LOAD_BYTES, GROUP_OFFSETS_SHOWN_MAX,
        GROUP_RECORD_OVERHEAD_BYTES, GROUP_REGEXES_MAX, GROUP_STANDINGS_PER_PAGE,
        GROUP_TIMERS_PER_TURN, GROUP_TIMES_PER_PAGE, GROUP_TIMES_PER_TURN, GROUP_TURN_PAUSE_US,
        HEARTBEAT_INTERVAL_MS_IDLE, HEARTBEAT_INTERVAL_MS_WAITING, HEARTBEATS_PER_SECOND_IDLE,
        HEARTBEATS_PER_SECOND_WAITING, HEARTBEATS_PER_SESSION_MIN, HISTOGRAM_DIVISION_BITS,
        INDEX_CACHE_BYTES, INFLATED_BYTES_MAX, IOVECS_MAX, MAIL_AT_ONCE, MAIL_CREDIT,
        METADATA_ANSWER_BYTES, METADATA_BATCH_RECORDS_MAX, METADATA_BYTES_MAX,
        NEW_MEMBER_JOIN_TIMEOUT_MS, PARTITIONS_PER_REQUEST_MAX, PEER_ANSWER_BYTES_MAX,
        PEER_BUDGET_BYTES, PENDING_MEMBERS_MAX, PIECE_BYTES, PIECES_PER_RECEIVE,
        PIPELINED_REQUESTS_MAX, POLLED_SOCKETS_MAX, POOL_PIECES_KEPT, PRODUCER_WINDOW_BATCHES,
        PUBLISHED_METADATA_BYTES, QUARANTINE_IDLE_SWEEP_US, QUARANTINE_PROBE_BYTES,
        QUARANTINE_RESERVE_BYTES_MAX, QUARANTINE_RESERVE_PERCENT, QUARANTINE_SWEEP_PAUSE_US,
        QUARANTINE_SWEEP_US, REBALANCE_RETRY_MS_MIN, RECEIVE_COPY_BYTES_MAX,
        RECEIVE_SPACE_BYTES_MIN, RECEIVES_PER_TURN, RECENT_BATCHES, RECORD_ERRORS_MAX,
        REGEX_BYTES_MAX, REGEX_MATCHES_PER_TURN, REGEX_PROGRAM_BYTES_MAX, REGEX_REFRESH_MS_MIN,
        REMOVAL_RETRY_MS, REPLY_BYTES_USUAL, REQUEST_BUDGET_BYTES, REQUEST_BYTE_COST_NS,
        REQUEST_COST_NS, REQUEST_ELEMENTS_MAX, REQUEST_HEADROOM_BYTES, RETENTION_NEED_US,
        RETENTION_PARTITIONS_PER_TURN, RETENTION_RETRY_US, RETENTION_TURN_PAUSE_US,
        SENDFILE_BYTES_MIN, SESSION_COPIED_BYTES_MAX, SLOW_FRAME_BYTES_PER_SECOND, SLOW_FRAME_US,
        SNAPSHOT_BATCH_RECORDS, SNAPSHOT_FRONT_BYTES, SPARE_HEADER_BUFFERS_MAX, SPARE_REQUESTS_MAX,
        STEPS_AT_ONCE_MAX, TOGETHER_BYTES, TOGETHER_EVENTS_MAX, UNADMITTED_BYTES_MAX,
        UNSENT_BYTES_MAX, files_beside_new_partitions,
    };

    /// A number of sockets that a shard polls directly.
    #[deprecated(note = "the broker does not use this limit")]
    pub const LOOKOUT_SOCKETS_MAX: usize = 8;
}

/// A partition's log as a state machine.
pub mod log {
    pub use broker::log::{
        ABORTED_ENTRY_BYTES, Aborted, AgeClock, Cleaner, CompactionPlan, CompactionRules,
        CompactionSource, Completed, Cut, EpochStart, Epochs, Fate, Fault, FetchedBatch, FileKind,
        Files, Found, Isolation, LoadError, Loaded, Located, Log, LogConfig, Misplaced,
        OFFSET_ENTRY_BYTES, OffsetCheckpoint, OffsetEntry, OffsetIndex, OffsetMap, ProducerState,
        ReadEnd, Rebuilt, Refused, Replacement, RetentionRules, Rewriting, ScanStep, Sealed,
        Segment, SegmentFiles, Sifted, Slice, Source, Stage, Staged, Stretch, TIME_ENTRY_BYTES,
        TakeBatch, TidyPlan, TimeEntry, TimeFound, TimeIndex, TimeLookup, TimeTarget, TxnMarker,
        Unreadable, each_batch, file_name, load, next_offset, offsets_text, parse_aborted,
        parse_file_name, parse_offsets, parse_partition_metadata, partition_metadata_text,
        plan_tidy, scan_headers, sift, staged_file_name, swaps_to_finish, time_at,
    };
}

/// The cluster's metadata, as KRaft keeps it.
pub mod metadata {
    pub use broker::metadata::{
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
        allocate_producer_ids, alter_client_quotas, alter_configs, assign_directories, bootstrap,
        bootstrap_features, bootstrap_for, change_partitions, check_assignment, check_bootstrap,
        check_directories, check_state, check_topic_name, client_quota, coordinating_partition,
        cordon_directories, create_topics, delete_topics, describe_client_quotas, encode_batch,
        encode_control_batch, grow_topics, is_left_of_snapshot, leader_change, leftover_quotas,
        parse_snapshot_name, place_replicas, put_batches, read_bootstrap, register_broker,
        registered_endpoints, registered_features, registration_change, snapshot_name,
        snapshot_records, start, stop, supported_features, topic_id, unregister_broker,
        update_features, write_bootstrap,
    };

    /// What each `metadata.version` allows.
    pub mod versions {
        pub use broker::metadata::versions::{
            CONTROLLED_SHUTDOWN, CONTROLLER_REGISTRATION, CORDONED_DIRECTORIES, DIRECTORIES, ELR,
            FEATURES, KRAFT_VERSION, LATEST, LEADER_EPOCH_KEPT_ON_SHRINK, MIGRATION, NEW_CLUSTER,
            TRANSACTIONS, record_version,
        };
    }
}

/// Counters and histograms.
pub mod metrics {
    pub use broker::metrics::{
        ApiReport, Authentications, Class, ClusterReport, ControllerCounters, Counters,
        FETCH_OF_FOLLOWER, FollowerReport, Histogram, LogReport, Logs, MemberReport, Meter,
        QuarantineReport, Replicated, Report, Requests, Row, ShardDiagnostics, ShardTraffic,
        Snapshot, Supplement, Timing, Traffic, TransactionReport, Unsynced,
    };
}

/// Planted bugs for the simulation.
pub mod mutation {
    #[cfg(feature = "mutations")]
    pub use broker::mutation::plant;
    pub use broker::mutation::{Mutation, planted};
}

/// Connections: frames in, responses out.
pub mod net {
    pub use broker::net::{
        Budget, Caller, CallerContext, CallerSettings, ColdMode, Connection, ConnectionContext,
        ConnectionSettings, Disconnect, Frame, Hangup, Heard, Part, Parts, Pool, Reply,
        Reservation, SlotId,
    };

    /// An alias of [`ConnectionContext`].
    #[deprecated(note = "use `ConnectionContext`")]
    pub type Turn<'a, T> = ConnectionContext<'a, T>;
}

/// The arithmetic of quotas.
pub mod quota {
    pub use broker::quota::{Least, Ledger, UsedUp, Window};
}

/// Rebuilding a lost metadata log.
pub mod recover {
    pub use broker::recover::{
        Options, Origin, Outcome, Plan, RecoverError, RecoveredPartition, Replica, Source, plan,
        read_directory,
    };
}

/// Replication of partitions.
pub mod replica {
    pub use broker::replica::{
        Acknowledgement, Brokers, ChangeAnswer, Comparison, EpochEnd, FetchPartition, FetchPlan,
        FetchRefusal, Fetcher, FetcherConfig, FollowerFetch, FollowerState, InSyncBroker,
        IsrChange, LeaderOffsets, Leadership, LeadershipConfig, Marks, MinInSync,
        NotEnoughReplicas, PartitionAnswer, Position, Step, compare,
    };
}

/// Principals and authorization.
pub mod security {
    pub use broker::security::{
        AUDIT, AclFilter, Authorizer, CLUSTER_NAME, Operation, Principal, Requester, ResourceType,
        Rule, TopicFilter, host_address,
    };
}

/// The broker as a whole.
pub mod server {
    pub use broker::server::{
        Event, Listening, Progress, Seat, StartError, Worker, boot, boot_member,
        chosen_buffer_bytes,
    };
    #[cfg(feature = "mutations")]
    pub use broker::server::{VoterProbe, VoterProgress};
    pub use millstream_console::serve;

    /// The HTTP listener.
    #[doc(hidden)]
    pub mod http {
        pub use broker::server::http::{
            Extension, Peer, Server, acquire, challenge, page, plain, respond, run_blocking, serve,
            serve_extended, start,
        };
    }

    /// Notifications for systemd.
    pub mod notify {
        pub use broker::server::notify::{READY, SOCKET};
    }
}

/// A shard's partitions, and the messages between shards.
pub mod shard {
    pub use broker::shard::{
        AdminAnswer, AdminAsk, Alteration, Answer, Ask, BrokerAnswer, BrokerAsk, CLEANED, Change,
        Checkpoint, Checkpoints, ClosedLog, Controller, ControllerSeed, CutLog, Debit, DeletePart,
        EMFILE, Elsewhere, EpochEnd, EpochPart, FoundDirectory, FoundPartition, HIGH_WATERMARKS,
        HighWatermark, InspectAsk, Inspected, Known, LOCK, LOG_STARTS, LogAnswer, LogAsk,
        LogReader, LogSize, Mail, MarkerPart, MissingPartition, MovePart, OffsetPart, OffsetResult,
        Outbox, Placement, ProduceAsk, ProducePart, Produced, QuarantineEvent, QuorumState,
        RECOVERY_POINTS, Random, ReadPart, ReadResult, ReaderProgress, ReplicaNews, ReplicaPart,
        Replicas, Resource, ReturnTo, Shard, SnapshotPart, StopStep, TimePart, TopicDeleted,
        TopicName, Way, WhyRefused, address_of, advice, alteration, alteration_answered,
        by_directory, effective, emptiest, in_epoch, is_for_want_of_room, judge, log_config,
        owner_of, topic_config,
    };
}

/// Ordered maps and sets.
pub mod sorted {
    pub use broker::sorted::{
        Entry, IntoIter, Iter, IterMut, Keys, OccupiedEntry, SortedMap, SortedSet, VacantEntry,
        Values,
    };
}

/// A partition's files, and the order in which they change.
pub mod store {
    pub use broker::store::{
        Admitted, Compacted, Compaction, CompactionFault, CompactionMeans, Content, Conversion,
        CopyStep, Event, FetchFault, Fetched, Found, HeldSegment, LivePart, LoadFault, LogToLoad,
        MetadataWrite, OpenedLog, Placed, Rejected, Relocation, Remembered, SCAN_BYTES, Scan, Seal,
        SegmentSwap, Slice, Stepped, Store, Submissions, TakePlace, Task, TaskOutcome, Unsynced,
        Want, is_same_log, open_partition, swap_segments,
    };

    /// Blocking access to the files of partitions and log directories.
    pub mod files {
        pub use broker::store::files::{
            FileSource, LEADER_EPOCHS, NotSynced, PARTITION_METADATA, create_partition,
            delete_segments, look_up_time, look_up_time_in, make_directory, note, open_next,
            open_segment, read_batches, read_if_there, read_open, read_whole,
            remove_directory_with_files, remove_segments, replace, replace_all, seal, set_aside,
            sift, stray_path, sync_names, time_at, topic_of, unlink_deleted, unlink_if_there,
            write_again, write_all_at, write_beside, write_whole,
        };
    }

    /// Logs that the broker removed from service.
    pub mod quarantine {
        pub use broker::store::quarantine::{
            EntryName, Evictions, Reason, Sweep, prepare_deletion, segment_bytes,
        };
    }
}

/// System calls.
pub mod sys {
    pub use broker::sys::{
        AppendMode, Files, Kernel, KernelConfig, KernelError, Residency, TaskThreads, Waker, clock,
        connect, listen, local_address, monotonic_ns, monotonic_us, prefetch, random_bytes,
        shard_cpu_order,
    };

    /// The choice between io_uring and `pwritev` for appends.
    pub mod append {
        pub use broker::sys::append::{AppendMode, Judge, RingWrites, Way};
    }

    /// Cores and thread affinity.
    pub mod cpu {
        pub use broker::sys::cpu::{
            allowed_cores, lower_priority, pin, worthwhile_threads, yield_to_all,
        };
    }

    /// The process's resource limits.
    pub mod rlimit {
        pub use broker::sys::rlimit::{
            Descriptors, descriptors, locked_memory_bytes, raise_descriptors,
        };
    }

    /// Signal handling.
    pub mod signals {
        pub use broker::sys::signals::{block, on_stop};
    }
}

/// Decoding of text files.
pub mod text {
    pub use broker::text::{BadText, Decoder, decode, marked};
}

/// The transaction coordinator.
pub mod txn {
    pub use broker::txn::{
        AddMode, AddPartitions, Call, Described, End, InitProducer, ListFilter, Listed, Outcome,
        Producer, Reply, State, TOPIC_NAME, TopicPartition, coordinator_partition,
    };
}

/// The ids and quantities of Kafka's model.
pub mod types {
    pub use broker::types::{
        Desk, Few, InSyncChanges, Keeper, LeaderEpoch, NodeId, Now, Offset, Outlook, PartitionId,
        PartitionIndex, Places, Prefetch, ProducerEpoch, ProducerId, ReturnTo, ShardId, Timestamp,
        TopicId, Uuid,
    };
}

/// Kafka's messages.
pub mod wire {
    pub use broker::wire::{
        APIS, AbortTransactionRecord, AccessControlEntryRecord, AclCreation, AclCreationResult,
        AclDescription, AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
        AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
        AddPartitionsToTxnTransaction, AddRaftVoterListener, AddRaftVoterRequest,
        AddRaftVoterResponse, AllocateProducerIdsRequest, AllocateProducerIdsResponse,
        AlterClientQuotasRequest, AlterClientQuotasResponse, AlterConfigsProperty,
        AlterConfigsRequest, AlterConfigsResource, AlterConfigsResponse, AlterConfigsResult,
        AlterPartitionChange, AlterPartitionReassignmentsRequest,
        AlterPartitionReassignmentsResponse, AlterPartitionRequest, AlterPartitionResponse,
        AlterPartitionResult, AlterPartitionTopic, AlterPartitionTopicResult, AlterQuota,
        AlterQuotaEntry, AlterQuotaEntryResult, AlterReplicaLogDir,
        AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopic, AlterReplicaLogDirTopicResult,
        AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, AlterUserScramCredentialsRequest,
        AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult, Api, ApiKey,
        ApiVersion, ApiVersionsFinalized, ApiVersionsRequest, ApiVersionsResponse,
        ApiVersionsSupported, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
        AssignedDirectory, AssignedDirectoryResult, AssignedPartition, AssignedPartitionResult,
        AssignedTopic, AssignedTopicResult, BeginTransactionRecord, Body, BrokerHeartbeatRequest,
        BrokerHeartbeatResponse, BrokerRegistrationChangeRecord, BrokerRegistrationRequest,
        BrokerRegistrationResponse, ClassicMemberMetadata, ClassicMemberProtocol, ClearElrRecord,
        ClientQuotaRecord, ClientQuotaRecordEntity, ConfigRecord, ConsumerGroupAssignment,
        ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupDescribeRequest,
        ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
        ConsumerGroupHeartbeatResponse, ConsumerGroupKey, ConsumerGroupMemberKey,
        ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataValue, ConsumerGroupOwnedTopic,
        ConsumerGroupPartitionMetadataValue, ConsumerGroupPartitionRacks, ConsumerGroupRecordTopic,
        ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue,
        ConsumerGroupSubscribedTopic, ConsumerGroupTargetAssignmentMemberValue,
        ConsumerGroupTargetAssignmentMetadataValue, ConsumerGroupTopicPartitions,
        ConsumerProtocolAssignment, ConsumerProtocolSubscription, ConsumerProtocolTopic,
        ControlRecord, ControllerRegistrationRequest, ControllerRegistrationResponse,
        CreateAclsRequest, CreateAclsResponse, CreateDelegationTokenRequest,
        CreateDelegationTokenResponse, CreatePartitionsAssignment, CreatePartitionsRequest,
        CreatePartitionsResponse, CreatePartitionsResult, CreatePartitionsTopic, CreateTopic,
        CreateTopicAssignment, CreateTopicConfig, CreateTopicResult, CreateTopicResultConfig,
        CreateTopicsRequest, CreateTopicsResponse, DecodeError, DelegationTokenRecord,
        DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
        DeleteAclsResponse, DeleteGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
        DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
        DeleteRecordsResponse, DeleteRecordsTopic, DeleteRecordsTopicResult, DeleteTopic,
        DeleteTopicResult, DeleteTopicsRequest, DeleteTopicsResponse, DescribableLogDirTopic,
        DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
        DescribeClientQuotasRequest, DescribeClientQuotasResponse, DescribeClusterBroker,
        DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsProperty,
        DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
        DescribeConfigsResult, DescribeConfigsSynonym, DescribeDelegationTokenRequest,
        DescribeDelegationTokenResponse, DescribeDiagnosticsRequest, DescribeDiagnosticsResponse,
        DescribeGroupsRequest, DescribeGroupsResponse, DescribeLogDirsPartition,
        DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
        DescribeLogDirsTopic, DescribeProducersPartitionResult, DescribeProducersRequest,
        DescribeProducersResponse, DescribeProducersTopic, DescribeProducersTopicResult,
        DescribeQuorumListener, DescribeQuorumNode, DescribeQuorumPartition,
        DescribeQuorumPartitionResult, DescribeQuorumRequest, DescribeQuorumResponse,
        DescribeQuorumTopic, DescribeQuorumTopicResult, DescribeTopicPartitionsCursor,
        DescribeTopicPartitionsNextCursor, DescribeTopicPartitionsPartition,
        DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
        DescribeTopicPartitionsTopic, DescribeTopicPartitionsTopicResponse,
        DescribeTransactionsRequest, DescribeTransactionsResponse,
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
        DescribedConsumerAssignment, DescribedConsumerGroup, DescribedConsumerMember,
        DescribedConsumerTopic, DescribedDelegationToken, DescribedGroup, DescribedGroupMember,
        DescribedProducer, DescribedTransaction, DescribedTransactionTopic,
        ElectLeadersPartitionResult, ElectLeadersRequest, ElectLeadersResponse, ElectLeadersTopic,
        ElectLeadersTopicResult, EncodeError, EndTransactionRecord, EndTxnRequest, EndTxnResponse,
        EnvelopeRequest, EnvelopeResponse, EpochEndOffset, ErrorCode, ExpireDelegationTokenRequest,
        ExpireDelegationTokenResponse, FeatureLevelRecord, FeatureUpdate, FeatureUpdateResult,
        FenceBrokerRecord, FetchAbortedTransaction, FetchEpochEndOffset, FetchForgotten,
        FetchLeader, FetchNodeEndpoint, FetchPartition, FetchPartitionResponse, FetchReplicaState,
        FetchRequest, FetchResponse, FetchSnapshotId, FetchSnapshotLeader,
        FetchSnapshotNodeEndpoint, FetchSnapshotPartition, FetchSnapshotPartitionResponse,
        FetchSnapshotRequest, FetchSnapshotResponse, FetchSnapshotTopic,
        FetchSnapshotTopicResponse, FetchTopic, FetchTopicResponse, Field, FindCoordinatorRequest,
        FindCoordinatorResponse, FindCoordinatorResult, Form, Frame, GroupLogRecord,
        GroupMetadataKey, GroupMetadataMember, GroupMetadataValue, GroupRecord, HeartbeatRequest,
        HeartbeatResponse, Hole, InSyncReplica, IncrementalAlterConfigsProperty,
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResource,
        IncrementalAlterConfigsResponse, IncrementalAlterConfigsResult, InitProducerIdRequest,
        InitProducerIdResponse, JoinGroupMember, JoinGroupProtocol, JoinGroupRequest,
        JoinGroupResponse, KRaftVersionRecord, Kind, LeaderChangeMessage, LeaderChangeVoter,
        LeaveGroupMember, LeaveGroupMemberResult, LeaveGroupRequest, LeaveGroupResponse,
        LegacyOffsetCommitValue, ListConfigResourcesItem, ListConfigResourcesRequest,
        ListConfigResourcesResponse, ListGroupsRequest, ListGroupsResponse, ListOffsetsPartition,
        ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
        ListOffsetsTopicResponse, ListPartitionReassignmentsRequest,
        ListPartitionReassignmentsResponse, ListPartitionReassignmentsTopic,
        ListTransactionsRequest, ListTransactionsResponse, ListedGroup, ListedTransaction, Message,
        MetadataBroker, MetadataPartitionResponse, MetadataRecord, MetadataRequest,
        MetadataResponse, MetadataTopic, MetadataTopicResponse, NoOpRecord, Nullable, Obstacle,
        Octets, OffsetCommitKey, OffsetCommitPartition, OffsetCommitPartitionResponse,
        OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic, OffsetCommitTopicResponse,
        OffsetCommitValue, OffsetDeletePartition, OffsetDeletePartitionResult, OffsetDeleteRequest,
        OffsetDeleteResponse, OffsetDeleteTopic, OffsetDeleteTopicResult, OffsetFetchGroup,
        OffsetFetchGroupResponse, OffsetFetchPartitionResponse, OffsetFetchRequest,
        OffsetFetchResponse, OffsetFetchTopic, OffsetFetchTopicResponse,
        OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
        OffsetForLeaderTopic, OffsetForLeaderTopicResult, OngoingPartitionReassignment,
        OngoingTopicReassignment, PartitionChangeRecord, PartitionRecord, Problem, ProduceLeader,
        ProduceNodeEndpoint, ProducePartition, ProducePartitionResponse, ProduceRecordError,
        ProduceRequest, ProduceResponse, ProduceTopic, ProduceTopicResponse, ProducerIdsRecord,
        QuorumCheckpoint, QuorumEpochStart, QuorumJournalFrame, QuorumMember, QuorumMembers,
        QuorumReplica, QuorumRequest, QuorumResponse, QuorumStatus, QuotaEntityPart, QuotaFilter,
        QuotaOfEntity, QuotaValue, RaftBundle, RaftEntry, RaftMessage, Reader,
        ReassignablePartition, ReassignablePartitionResponse, ReassignableTopic,
        ReassignableTopicResponse, Records, RecoveryStateLog, RecoveryStateRequest,
        RecoveryStateResponse, Refusal, RegisterBrokerRecord, RegisterControllerRecord,
        RegisteredEndpoint, RegisteredFeature, RemoveAccessControlEntryRecord,
        RemoveDelegationTokenRecord, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
        RemoveTopicRecord, RemoveUserScramCredentialRecord, RenewDelegationTokenRequest,
        RenewDelegationTokenResponse, RequestHeader, Row, SaslAuthenticateRequest,
        SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
        ScramCredentialDeletion, ScramCredentialInfo, ScramCredentialUpsertion, ScramUserName,
        ScramUserResult, SingleAnswer, SingleFetch, SingleFetched, SingleHead, SingleProduce,
        SingleTopic, SnapshotFooterRecord, SnapshotHeaderRecord, Str, SyncGroupAssignment,
        SyncGroupRequest, SyncGroupResponse, TokenPrincipal, TopicRecord, TransactionLogKey,
        TransactionLogTopic, TransactionLogValue, TxnOffsetCommitPartition,
        TxnOffsetCommitPartitionResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
        TxnOffsetCommitTopic, TxnOffsetCommitTopicResponse, UnfenceBrokerRecord,
        UnregisterBrokerRecord, UnregisterBrokerRequest, UnregisterBrokerResponse,
        UnregisterControllerRecord, UpdateFeaturesRequest, UpdateFeaturesResponse,
        UserScramCredentialRecord, Versions, Voter, VoterEndpoint, VoterKRaftVersions,
        VotersRecord, WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
        WritableTxnMarkerTopic, WritableTxnMarkerTopicResult, WriteTxnMarkersRequest,
        WriteTxnMarkersResponse, Writer, ZkMigrationStateRecord, decode_body, decode_response,
        decode_response_header, encode_request, encode_response, encode_response_header,
        encode_response_into,
    };

    /// An alias of [`SingleAnswer`].
    #[deprecated(note = "use `SingleAnswer`")]
    pub type LoneAnswer = SingleAnswer;

    /// An alias of [`SingleFetch`].
    #[deprecated(note = "use `SingleFetch`")]
    pub type LoneFetch<'a> = SingleFetch<'a>;

    /// An alias of [`SingleFetched`].
    #[deprecated(note = "use `SingleFetched`")]
    pub type LoneFetched<'a> = SingleFetched<'a>;

    /// An alias of [`SingleHead`].
    #[deprecated(note = "use `SingleHead`")]
    pub type LoneHead<'a> = SingleHead<'a>;

    /// An alias of [`SingleProduce`].
    #[deprecated(note = "use `SingleProduce`")]
    pub type LoneProduce<'a> = SingleProduce<'a>;

    // A type alias would not let `use` import the variants.
    pub use broker::wire::SingleTopic as LoneTopic;

    /// The types of control records.
    pub mod control_type {
        pub use broker::wire::control_type::{
            ABORT, COMMIT, KRAFT_VERSION, KRAFT_VOTERS, LEADER_CHANGE, SNAPSHOT_FOOTER,
            SNAPSHOT_HEADER,
        };
    }
}
