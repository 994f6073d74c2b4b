//! Every public path of a released library still resolves. Add the new paths of each release; never remove one.
//!
//! Covered releases: ff7e6b3 and e0c0ccb. The package `millstream` re-exports `millstream-broker`, which re-exports
//! `millstream-formats`, so one list checks all three.

#![allow(deprecated, unused_imports)]

mod root {
    use millstream::{
        api, batch, cli, cluster, config, console, controller, group, io, limits, log, metadata,
        metrics, mutation, net, quota, replica, server, shard, sorted, store, sys, text, types,
        wire,
    };
}

mod api {
    use millstream::api::{
        APIS, Admission, Api, Asks, Context, Endpoint, Event, Fetch, Head, Identity, MetadataCache,
        Pending, Produce, Progress, Session, Spares, WatchAsk, begin, expected_ns,
    };
}

mod batch {
    use millstream::batch::{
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

mod cli {
    use millstream::cli::{foreign, main};
}

mod cli_foreign {
    use millstream::cli::foreign::{log, produce_line, produce_lines};
}

mod cluster {
    use millstream::cluster::{
        Cluster, Controllers, Joining, Leader, PeerContext, Phase, Proposal,
    };
}

mod config {
    use millstream::config::{
        Address, AppendMode, BrokerConfig, Check, CleanerConfig, CleanupPolicy, Compression,
        ConfigError, Configured, ConsumerGroups, Controllers, Entry, FetchColdMode, Importance,
        Kind, Listener, Loaded, Machine, Note, Outside, PROPERTIES, Property, Refusal, Replication,
        RetentionClock, Scope, Source, Support, Synonym, ThrottledPartitions, TimestampType,
        TopicConfig, Unfit, Update, broker_property, client_metrics_property, describe_broker,
        describe_client_metrics, describe_cluster, describe_group, describe_topic, group_property,
        help, leftovers, list_default, load, topic_property, validate_broker,
        validate_client_metrics, validate_group, validate_other_broker, validate_topic,
    };
}

mod console {
    use millstream::console::{
        AskStandings, AskTimes, LogDirRoom, Watched, histograms, start, stats,
    };
}

mod console_histograms {
    use millstream::console::histograms::HistogramLog;
}

mod console_stats {
    use millstream::console::stats::{ApiStats, ShardStats, StageStats, Stats};
}

mod controller {
    use millstream::controller::{
        Answer, Cluster, ELECTIONS_MAX, Elected, ElectionKind, Observer, Reassignment,
        Registration, Rules, Sessions, UNCLEAN_ELECTION,
    };
}

mod group {
    use millstream::group::{
        Assignor, Bookmark, Call, Commit, CommitPartition, CommitTopic, Committed, CommittedTopic,
        ConsumerBeat, ConsumerDescribe, ConsumerDescribed, ConsumerDescribedMember,
        ConsumerHeartbeat, Context, Coordinator, Delete, DeleteOffsets, Describe, Described,
        DescribedMember, DescribedTopic, Fault, FetchOffsets, FetchTopic, FetchedOffset,
        FetchedTopic, GroupConfig, Heartbeat, Join, Joined, JoinedMember, Leave, Leaving, Left,
        LeftMember, ListFilter, ListedGroup, Migration, OffsetsDeleted, OffsetsFetched, Owner,
        Partitions, Protocol, Record, Reply, Standing, StandingOffset, StandingPage, Step, Sync,
        Synced, Told,
    };
}

mod io {
    use millstream::io::{
        Closer, Completion, Disk, Entry, File, FileInfo, FileRange, Interest, OpenMode, Operation,
        Outcome, Patience, Pieces, Pipe, Socket, Space, Task, Token, literal_address,
    };
}

mod limits {
    use millstream::limits::{
        API_KEYS, API_VERSIONS, ASSIGN_STEPS_MAX, CHECKS_PER_TIMED, COLD_BUFFERS_MAX,
        COLD_READ_BYTES_MAX, COMPACTION_BUFFER_BYTES_MIN, COMPACTION_RETRY_US,
        COMPACTION_STEP_BYTES_MAX, COMPACTION_STEP_BYTES_MIN, DESCRIPTION_BYTES_MAX,
        EVENTS_BETWEEN_MAIL, EXPIRY_GROUPS_PER_TURN, FETCH_SESSION_PARTITIONS_MAX,
        FILE_NAME_BYTES_MAX, FILES_BESIDE_PARTITIONS, GATHER_BYTES_MAX, GATHERED_BYTES_MAX,
        GROUP_LOAD_BYTES, GROUP_OFFSETS_SHOWN_MAX, GROUP_RECORD_OVERHEAD_BYTES, GROUP_REGEXES_MAX,
        GROUP_STANDINGS_PER_PAGE, GROUP_TIMERS_PER_TURN, GROUP_TIMES_PER_PAGE,
        GROUP_TIMES_PER_TURN, GROUP_TURN_PAUSE_US, HEARTBEAT_INTERVAL_MS_IDLE,
        HEARTBEAT_INTERVAL_MS_WAITING, HEARTBEATS_PER_SECOND_IDLE, HEARTBEATS_PER_SECOND_WAITING,
        HEARTBEATS_PER_SESSION_MIN, HISTOGRAM_DIVISION_BITS, INDEX_CACHE_BYTES, INFLATED_BYTES_MAX,
        IOVECS_MAX, LOOKOUT_SOCKETS_MAX, MAIL_AT_ONCE, MAIL_CREDIT, METADATA_ANSWER_BYTES,
        METADATA_BATCH_RECORDS_MAX, METADATA_BYTES_MAX, NEW_MEMBER_JOIN_TIMEOUT_MS,
        PARTITIONS_PER_REQUEST_MAX, PEER_ANSWER_BYTES_MAX, PEER_BUDGET_BYTES, PENDING_MEMBERS_MAX,
        PIECE_BYTES, PIECES_PER_RECEIVE, PIPELINED_REQUESTS_MAX, POLLED_SOCKETS_MAX,
        POOL_PIECES_KEPT, PRODUCER_WINDOW_BATCHES, PUBLISHED_METADATA_BYTES,
        REBALANCE_RETRY_MS_MIN, RECEIVE_COPY_BYTES_MAX, RECEIVE_SPACE_BYTES_MIN, RECEIVES_PER_TURN,
        RECENT_BATCHES, RECORD_ERRORS_MAX, REGEX_BYTES_MAX, REGEX_MATCHES_PER_TURN,
        REGEX_PROGRAM_BYTES_MAX, REGEX_REFRESH_MS_MIN, REMOVAL_RETRY_MS, REPLY_BYTES_USUAL,
        REQUEST_BUDGET_BYTES, REQUEST_BYTE_COST_NS, REQUEST_COST_NS, REQUEST_ELEMENTS_MAX,
        RETENTION_NEED_US, RETENTION_PARTITIONS_PER_TURN, RETENTION_RETRY_US,
        RETENTION_TURN_PAUSE_US, SENDFILE_BYTES_MIN, SLOW_FRAME_BYTES_PER_SECOND, SLOW_FRAME_US,
        SNAPSHOT_BATCH_RECORDS, SNAPSHOT_FRONT_BYTES, SPARE_HEADER_BUFFERS_MAX, SPARE_REQUESTS_MAX,
        STEPS_AT_ONCE_MAX, TOGETHER_BYTES, TOGETHER_EVENTS_MAX, UNADMITTED_BYTES_MAX,
        UNSENT_BYTES_MAX, files_beside_new_partitions,
    };
}

mod log {
    use millstream::log::{
        ABORTED_ENTRY_BYTES, Aborted, AgeClock, Cleaner, CompactionPlan, CompactionRules,
        CompactionSource, Completed, Cut, EpochStart, Epochs, Fate, Fault, FetchedBatch, FileKind,
        Files, Found, Isolation, LoadError, Loaded, Located, Log, LogConfig, Misplaced,
        OFFSET_ENTRY_BYTES, OffsetCheckpoint, OffsetEntry, OffsetIndex, OffsetMap, ProducerState,
        ReadEnd, Rebuilt, Refused, Replacement, RetentionRules, Rewriting, ScanStep, Sealed,
        Segment, SegmentFiles, Sifted, Slice, Source, Stage, Staged, Stretch, TIME_ENTRY_BYTES,
        TakeBatch, TidyPlan, TimeEntry, TimeFound, TimeIndex, TimeLookup, TimeTarget, Unreadable,
        each_batch, file_name, load, next_offset, offsets_text, parse_aborted, parse_file_name,
        parse_offsets, parse_partition_metadata, partition_metadata_text, plan_tidy, scan_headers,
        sift, staged_file_name, swaps_to_finish, time_at,
    };
}

mod metadata {
    use millstream::metadata::{
        Acl, BOOTSTRAP_FILE, Broker, BrokerEvent, CLIENT_ID, CONSUMER_BYTE_RATE, CORDONED_LOG_DIRS,
        CleanShutdown, ConfigChange, ConfigCheck, ConfigEdit, ConfigRules, ConfigStep, Controller,
        CreatedTopic, DIRECTORY, Decision, DelegationToken, ELR_VERSION, Election, Endpoint,
        FeatureUpdate, FileFault, GROUP_VERSION, IP, Identity, Image, LOST_DIRECTORY, LogFault,
        LogPosition, METADATA_TOPIC_NAME, METADATA_VERSION, MetaProperties, MorePartitions,
        NO_LEADER, NewTopic, OFFSETS_TOPIC_NAME, PRODUCER_BYTE_RATE, PRODUCER_ID_BLOCK, Partition,
        PartitionChange, ProducerIds, Quorum, QuorumState, QuotaChange, QuotaEntity, QuotaMatch,
        QuotaOwner, QuotasOf, REQUEST_PERCENTAGE, Refusal, Refused, ReplayError, Resource, Scram,
        SettingsCheck, Snapshot, SnapshotRules, Snapshots, State, TOPIC_NAME_BYTES_MAX, Topic,
        TopicDefaults, UNASSIGNED_DIRECTORY, USER, UpgradeType, VoterNode, abort_transaction,
        allocate_producer_ids, alter_client_quotas, alter_configs, assign_directories, bootstrap,
        bootstrap_features, bootstrap_for, change_partitions, check_assignment, check_bootstrap,
        check_directories, check_state, check_topic_name, client_quota, coordinating_partition,
        cordon_directories, create_topics, delete_topics, describe_client_quotas, encode_batch,
        encode_control_batch, grow_topics, is_left_of_snapshot, leader_change, leftover_quotas,
        parse_snapshot_name, place_replicas, put_batches, read_bootstrap, register_broker,
        registered_endpoints, registered_features, registration_change, snapshot_name,
        snapshot_records, start, stop, supported_features, topic_id, unregister_broker,
        update_features, versions, write_bootstrap,
    };
}

mod metadata_versions {
    use millstream::metadata::versions::{
        CONTROLLED_SHUTDOWN, CONTROLLER_REGISTRATION, CORDONED_DIRECTORIES, DIRECTORIES, ELR,
        FEATURES, KRAFT_VERSION, LATEST, LEADER_EPOCH_KEPT_ON_SHRINK, MIGRATION, NEW_CLUSTER,
        TRANSACTIONS, record_version,
    };
}

mod metrics {
    use millstream::metrics::{
        ApiReport, Class, ClusterReport, Counters, FETCH_OF_FOLLOWER, FollowerReport, Histogram,
        LogReport, Logs, MemberReport, Meter, Replicated, Report, Requests, Row, Snapshot, Timing,
        Traffic, Unsynced,
    };
}

mod mutation {
    use millstream::mutation::{Mutation, planted};
}

mod net {
    use millstream::net::{
        Budget, Caller, CallerContext, CallerSettings, ColdMode, Connection, ConnectionContext,
        ConnectionSettings, Disconnect, Frame, Hangup, Heard, Part, Parts, Pool, Reply,
        Reservation, SlotId, Turn,
    };
}

mod quota {
    use millstream::quota::{Least, Ledger, UsedUp, Window};
}

mod replica {
    use millstream::replica::{
        Acknowledgement, Brokers, ChangeAnswer, Comparison, EpochEnd, FetchPartition, FetchPlan,
        FetchRefusal, Fetcher, FetcherConfig, FollowerFetch, FollowerState, InSyncBroker,
        IsrChange, LeaderOffsets, Leadership, LeadershipConfig, Marks, MinInSync,
        NotEnoughReplicas, PartitionAnswer, Position, Step, compare,
    };
}

mod server {
    use millstream::server::{
        Event, Listening, Progress, Seat, StartError, Worker, boot, boot_member,
        chosen_buffer_bytes, notify, serve,
    };
}

mod server_notify {
    use millstream::server::notify::{READY, SOCKET};
}

mod shard {
    use millstream::shard::{
        AdminAnswer, AdminAsk, Alteration, Answer, Ask, BrokerAnswer, BrokerAsk, CLEANED, Change,
        Checkpoint, Checkpoints, ClosedLog, Controller, ControllerSeed, CutLog, Debit, DeletePart,
        EMFILE, Elsewhere, EpochEnd, EpochPart, FoundDirectory, FoundPartition, HIGH_WATERMARKS,
        HighWatermark, InspectAsk, Inspected, Known, LOCK, LOG_STARTS, LogAnswer, LogAsk, LogSize,
        Mail, MissingPartition, MovePart, OffsetPart, OffsetResult, Outbox, Placement, ProduceAsk,
        ProducePart, Produced, QuorumState, RECOVERY_POINTS, Random, ReadPart, ReadResult,
        ReplicaNews, ReplicaPart, Replicas, Resource, ReturnTo, Shard, SnapshotPart, StopStep,
        TimePart, TopicDeleted, TopicName, Way, WhyRefused, address_of, advice, alteration,
        alteration_answered, by_directory, effective, emptiest, is_for_want_of_room, judge,
        log_config, owner_of, topic_config,
    };
}

mod sorted {
    use millstream::sorted::{
        Entry, IntoIter, Iter, IterMut, Keys, OccupiedEntry, SortedMap, SortedSet, VacantEntry,
        Values,
    };
}

mod store {
    use millstream::store::{
        Admitted, Compacted, Compaction, CompactionFault, CompactionMeans, Content, Conversion,
        CopyStep, Event, FetchFault, Fetched, Found, HeldSegment, LivePart, LoadFault, LogToLoad,
        OpenedLog, Placed, Rejected, Relocation, Remembered, SCAN_BYTES, Scan, Seal, SegmentSwap,
        Slice, Stepped, Store, Submissions, TakePlace, Task, TaskOutcome, Unsynced, Want, files,
        is_same_log, open_partition, swap_segments,
    };
}

mod store_files {
    use millstream::store::files::{
        FileSource, LEADER_EPOCHS, NotSynced, PARTITION_METADATA, create_partition,
        delete_segments, look_up_time, look_up_time_in, make_directory, note, open_next,
        open_segment, read_batches, read_if_there, read_open, read_whole,
        remove_directory_with_files, remove_segments, replace, replace_all, seal, set_aside, sift,
        stray_path, sync_names, time_at, topic_of, unlink_deleted, unlink_if_there, write_again,
        write_all_at, write_beside, write_whole,
    };
}

mod sys {
    use millstream::sys::{
        AppendMode, Files, Kernel, KernelConfig, KernelError, Residency, TaskThreads, Waker,
        append, clock, connect, cpu, listen, local_address, monotonic_ns, monotonic_us, prefetch,
        random_bytes, rlimit, signals,
    };
}

mod sys_append {
    use millstream::sys::append::{AppendMode, Judge, RingWrites, Way};
}

mod sys_cpu {
    use millstream::sys::cpu::{allowed_cores, pin, worthwhile_threads};
}

mod sys_rlimit {
    use millstream::sys::rlimit::{
        Descriptors, descriptors, locked_memory_bytes, raise_descriptors,
    };
}

mod sys_signals {
    use millstream::sys::signals::{block, on_stop};
}

mod text {
    use millstream::text::{BadText, Decoder, decode, marked};
}

mod types {
    use millstream::types::{
        Desk, Few, InSyncChanges, Keeper, LeaderEpoch, NodeId, Now, Offset, Outlook, PartitionId,
        PartitionIndex, Places, Prefetch, ProducerEpoch, ProducerId, ReturnTo, ShardId, Timestamp,
        TopicId, Uuid,
    };
}

mod wire {
    use millstream::wire::{
        APIS, AbortTransactionRecord, AccessControlEntryRecord, AclCreation, AclCreationResult,
        AclDescription, AllocateProducerIdsRequest, AllocateProducerIdsResponse,
        AlterClientQuotasRequest, AlterClientQuotasResponse, AlterConfigsProperty,
        AlterConfigsRequest, AlterConfigsResource, AlterConfigsResponse, AlterConfigsResult,
        AlterPartitionChange, AlterPartitionReassignmentsRequest,
        AlterPartitionReassignmentsResponse, AlterPartitionRequest, AlterPartitionResponse,
        AlterPartitionResult, AlterPartitionTopic, AlterPartitionTopicResult, AlterQuota,
        AlterQuotaEntry, AlterQuotaEntryResult, AlterReplicaLogDir,
        AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopic, AlterReplicaLogDirTopicResult,
        AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, Api, ApiKey, ApiVersion,
        ApiVersionsFinalized, ApiVersionsRequest, ApiVersionsResponse, ApiVersionsSupported,
        AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, AssignedDirectory,
        AssignedDirectoryResult, AssignedPartition, AssignedPartitionResult, AssignedTopic,
        AssignedTopicResult, BeginTransactionRecord, Body, BrokerHeartbeatRequest,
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
        CreateAclsRequest, CreateAclsResponse, CreatePartitionsAssignment, CreatePartitionsRequest,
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
        DescribeConfigsResult, DescribeConfigsSynonym, DescribeGroupsRequest,
        DescribeGroupsResponse, DescribeLogDirsPartition, DescribeLogDirsRequest,
        DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
        DescribeProducersPartitionResult, DescribeProducersRequest, DescribeProducersResponse,
        DescribeProducersTopic, DescribeProducersTopicResult, DescribeQuorumListener,
        DescribeQuorumNode, DescribeQuorumPartition, DescribeQuorumPartitionResult,
        DescribeQuorumRequest, DescribeQuorumResponse, DescribeQuorumTopic,
        DescribeQuorumTopicResult, DescribeTopicPartitionsCursor,
        DescribeTopicPartitionsNextCursor, DescribeTopicPartitionsPartition,
        DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
        DescribeTopicPartitionsTopic, DescribeTopicPartitionsTopicResponse,
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
        DescribedConsumerAssignment, DescribedConsumerGroup, DescribedConsumerMember,
        DescribedConsumerTopic, DescribedGroup, DescribedGroupMember, DescribedProducer,
        ElectLeadersPartitionResult, ElectLeadersRequest, ElectLeadersResponse, ElectLeadersTopic,
        ElectLeadersTopicResult, EncodeError, EndTransactionRecord, EnvelopeRequest,
        EnvelopeResponse, EpochEndOffset, ErrorCode, FeatureLevelRecord, FeatureUpdate,
        FeatureUpdateResult, FenceBrokerRecord, FetchAbortedTransaction, FetchEpochEndOffset,
        FetchForgotten, FetchLeader, FetchNodeEndpoint, FetchPartition, FetchPartitionResponse,
        FetchReplicaState, FetchRequest, FetchResponse, FetchSnapshotId, FetchSnapshotLeader,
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
        ListPartitionReassignmentsResponse, ListPartitionReassignmentsTopic, ListedGroup,
        LoneAnswer, LoneFetch, LoneFetched, LoneHead, LoneProduce, LoneTopic, Message,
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
        QuorumReplica, QuotaEntityPart, QuotaFilter, QuotaOfEntity, QuotaValue, Reader,
        ReassignablePartition, ReassignablePartitionResponse, ReassignableTopic,
        ReassignableTopicResponse, Records, Refusal, RegisterBrokerRecord,
        RegisterControllerRecord, RegisteredEndpoint, RegisteredFeature,
        RemoveAccessControlEntryRecord, RemoveDelegationTokenRecord, RemoveTopicRecord,
        RemoveUserScramCredentialRecord, RequestHeader, Row, ScramCredentialInfo, ScramUserName,
        ScramUserResult, SingleAnswer, SingleFetch, SingleFetched, SingleHead, SingleProduce,
        SingleTopic, SnapshotFooterRecord, SnapshotHeaderRecord, Str, SyncGroupAssignment,
        SyncGroupRequest, SyncGroupResponse, TopicRecord, UnfenceBrokerRecord,
        UnregisterBrokerRecord, UnregisterBrokerRequest, UnregisterBrokerResponse,
        UnregisterControllerRecord, UpdateFeaturesRequest, UpdateFeaturesResponse,
        UserScramCredentialRecord, Versions, Voter, VoterEndpoint, VoterKRaftVersions,
        VotersRecord, Writer, ZkMigrationStateRecord, control_type, decode_body, decode_response,
        decode_response_header, encode_request, encode_response, encode_response_header,
        encode_response_into,
    };
}

mod wire_control_type {
    use millstream::wire::control_type::{
        ABORT, COMMIT, KRAFT_VERSION, KRAFT_VOTERS, LEADER_CHANGE, SNAPSHOT_FOOTER, SNAPSHOT_HEADER,
    };
}

mod cli_package {
    use millstream_cli::foreign::{log, produce_line, produce_lines};
}

const _: fn() -> std::process::ExitCode = millstream::cli::main;
const _: fn(&'static str) -> std::process::ExitCode = millstream_cli::main;
const _: () = {
    use millstream::shard::{Answer, Ask, Placement, Shard};
    let _ = (
        Answer::waited_for_clients,
        Ask::waits_for_clients,
        Placement::index_of,
        Shard::give_all_groups_up,
    );
};

// `millstream` has a `serve` of its own, with the console.
const _: [fn(broker::config::BrokerConfig) -> Result<(), broker::server::StartError>; 2] =
    [broker::server::serve, millstream::server::serve];
const _: fn(&broker::config::Address, broker::console::Watched) = broker::console::start;

/// Compiles only while each struct has exactly these fields, as the struct literals of programs require.
macro_rules! exact_fields {
    ($($module:ident::$name:ident { $($field:ident),* })*) => {
        $(const _: fn(&millstream::$module::$name) = |value| {
            let millstream::$module::$name { $($field: _),* } = value;
        };)*
    };
}

// As in e0c0ccb. New figures belong in `metrics::Supplement`.
exact_fields! {
    metrics::Report {
        shard, at_us, counters, connections, produces_waiting, fetches_waiting, fetch_sessions, rows, apis,
        topics, gone, logs, segments_deleted, replicated, in_sync_changes, member, cluster
    }
    metrics::LogReport {
        topic, topic_id, partition, bytes, log_start, high_watermark, log_end, unsynced, segments, is_offline,
        replicas, insync_replicas, insync_replicas_min, is_led, is_reassigning, lag, followers, log_dir,
        retention_percent, outlook
    }
    metrics::MemberReport {
        state, log_dirs_offline
    }
    metrics::ClusterReport {
        brokers_active, brokers_fenced, topics, partitions, epoch, log_end, partitions_offline,
        partitions_elsewhere
    }
    metrics::Counters {
        connections_opened, connections_closed, bytes_received, receives, frames, replies, bytes_sent,
        bytes_sent_by_sendfile, bytes_spliced, bytes_read, sends_blocked, cold_ranges, frames_parked,
        bytes_replicated, bytes_replicated_throttled, worked_us
    }
    console::Watched {
        node, cluster_id, listeners, clock, wall, log_dirs, api_name, error_name, ask, standings, times
    }
    store::OpenedLog {
        log, active, recovery_point, scanned
    }
}

const _: fn(&millstream::shard::ClosedLog, &millstream::shard::FoundPartition) = |closed, found| {
    let _ = (
        closed.log_start,
        closed.high_watermark,
        closed.cleaned,
        closed.recovery_point,
        closed.clean,
    );
    let _ = (&found.log, &found.active, found.recovery_point);
};

#[test]
fn released_tasks_create_a_partition_and_remove_its_segment() {
    use millstream::io::Task as _;
    use millstream::store::{Task, TaskOutcome};
    use millstream::sys::Files;
    use millstream::types::{Offset, Uuid};

    let log_dir = crate::broker::Directory::new();
    let directory = log_dir.path().join("t-0");
    let segment = directory.join("00000000000000000000.log");
    let create = Task::CreatePartition {
        directory: directory.clone(),
        topic: Uuid([7; 16]),
    };
    assert!(matches!(create.run(&Files), TaskOutcome::Opened(Ok(_))));
    assert!(segment.exists());
    let remove = Task::RemoveSegments {
        directory,
        segments: vec![Offset(0)],
    };
    assert!(matches!(remove.run(&Files), TaskOutcome::Finished(Ok(()))));
    assert!(!segment.exists());
}

#[test]
fn connect_reaches_a_listener() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = millstream::sys::connect(listener.local_addr().unwrap()).unwrap();
    let (_, peer) = listener.accept().unwrap();
    assert_eq!(millstream::sys::local_address(&socket).unwrap(), peer);
}

/// These were `Send` and `Sync` in e0c0ccb. A `Cell`, a `RefCell` or a boxed closure in a private field takes that away.
const _: () = {
    const fn assert_send_sync<T: Send + Sync>() {}
    assert_send_sync::<millstream::api::Context<'static>>();
    assert_send_sync::<millstream::api::Session>();
    assert_send_sync::<millstream::server::Event>();
    assert_send_sync::<millstream::server::Progress>();
    assert_send_sync::<millstream::shard::Mail>();
    assert_send_sync::<millstream::shard::Shard>();
};
