//! Matches without a wildcard and struct literals, which compile only while no variant or field is added or removed.

use millstream::store::{Task, TaskOutcome};

macro_rules! matches_exhaustively {
    ($($module:ident::$name:ident $(<$argument:ty>)? { $($variant:ident),* })*) => {
        $(const _: () = {
            let _ = |value: millstream::$module::$name $(<$argument>)?| match value {
                $(millstream::$module::$name::$variant { .. } => stringify!($variant),)*
            };
        };)*
    };
}

macro_rules! builds_by_literal {
    ($($module:ident::$name:ident $(<$argument:ty>)? { $($field:ident),* })*) => {
        $(const _: () = {
            let _ = |value: millstream::$module::$name $(<$argument>)?| {
                let _copy = millstream::$module::$name { $($field: value.$field),* };
            };
        };)*
    };
}

matches_exhaustively! {
    api::Event { Answer, Moved, Timeout }
    api::Pending {
        Admission, AlterClientQuotas, AlterConfigs, AlterPartitionReassignments, AlterReplicaLogDirs, Boxed,
        CreatePartitions, CreateTopics, DeleteRecords, DeleteTopics, DescribeLogDirs, DescribeProducers, DescribeQuorum,
        ElectLeaders, FailedLogin, Fetch, FindCoordinator, Forwarded, FromBroker, Groups, InitProducerId, ListGroups,
        ListOffsets, Metadata, OffsetForLeaderEpoch, Produce, SingleProduce, UnregisterBroker, UpdateFeatures
    }
    api::Progress { Disconnect, NoReply, Reply, ReplyAndDisconnect, Wait }
    cluster::Phase { CatchingUp, Gone, Joining, Leaving, Opening, Registering, Serving }
    io::Interest { Readable, Writable }
    io::OpenMode { Create, CreateNew, Read, Write }
    io::Operation<Task> { Accept, Append, Connect, Drain, Fill, Poll, Read, Receive, Send, SendFile, Shutdown, Task }
    io::Outcome<TaskOutcome> {
        Accepted, Appended, Connecting, Done, Drained, Filled, Read, Ready, Received, Sent, SentFile, ShutDown
    }
    io::Patience { Cold, Hot }
    io::Token { Caller, Connection, Listener, Partition, Ticket }
    mutation::Mutation {
        AcknowledgedBeforeWritten, AdoptedWithoutTopicId, AnyControllerObeyed, AppendAcknowledgedBeforeSync,
        BrokerEpochFromImage, CancelDropsEligibleReplica, CommittedBeforeFollowers, CommittedBeforeWritten,
        CompactedGapKept, DeposedControllerResponds, ElectedWithoutCandidates, EligibleTakenBlindly,
        EmptiedLogNamesNoEpoch, EmptyVoterVotes, EpochNotBumped, FetchedPastDivergence, FlushNotAwaited,
        FollowersWaitForBudget, HighWatermarkEarly, InSyncWithoutEpochs, LossUnderstated, LostLogElected, LostWakeUp,
        MarkerLostAtCrash, NewestCompactedAway, OffsetsVisibleEarly, OldLeaderAcknowledges, OwnShutdownAssumedClean,
        QuorumFoundedByMajority, RepliesSwapped, ResponseBeforeCommit, RetainedByFirstRecord, SessionNotInvalidated,
        SessionNotNotified, SessionWakeUpLost, ShortWriteNotResumed, ShrunkBeforeImage, StableBeforeMarkerCommitted,
        StaleIndex, TombstoneMissed, TruncatedToHighWatermark, VoteNotSynced, WrongOffsetPatched
    }
    net::ColdMode { Read, Splice }
    net::Disconnect { Broken, Drained, File, FrameLength, Idle, PeerClosed, Refused, Stalled, TooSlow }
    net::Hangup { AnswerLate, AnswerLength, Broken, Closed, OtherAnswer, PeerClosed, Unasked, Unreachable }
    net::Heard { Answer, Connected, Ended }
    net::Part { Bytes, File }
    server::Event { Completion, Image, Mail, Report, Standings, Stop, Supplement, Timeout, Times, Transactions }
    shard::AdminAnswer {
        AclsDeleted, Altered, Broker, Configured, Created, Deleted, Elected, ForClient, Grown, ProducerId
    }
    shard::AdminAsk {
        Alter, AlterConfigs, Broker, CreatePartitions, CreateTopics, DeleteAcls, DeleteTopics, ElectLeaders, ForClient,
        Forward, ProducerId
    }
    shard::Alteration { CreateAcls, Credentials, Features, Quotas, Reassign, Unregister }
    shard::Answer {
        Admin, Charged, Forwarded, Group, InSyncSet, Inspected, Installed, MarkersWritten, MetadataLog,
        MetadataSnapshot, Offsets, Produce, Quorum, Read, RecordsDeleted, ReplicasMove, StraysForgotten, Transaction
    }
    shard::Ask {
        Admin, ChangeInSyncSet, Charge, ChargeReplicas, DeleteRecords, ForgetStrays, Forward, Group, Inspect, Install,
        ListTransactions, MetadataLog, MetadataSnapshot, MoveReplicas, NoteDirectory, ObserveMetadataLog, Offsets,
        Produce, Quorum, Read, ReadSession, Replicate, Transaction, TransactionalProduce, WriteMarkers
    }
    shard::BrokerAnswer { Altered, Assigned, Beaten, OwnInSyncSet, ProducerIds, Registered }
    shard::BrokerAsk { AllocateProducerIds, AlterPartitions, AssignReplicas, Beat, OwnInSyncSet, OwnReplica, Register }
    shard::Elsewhere { Diverging, Replica }
    shard::InspectAsk {
        CommittedMetadata, Diagnostics, EpochEnds, Groups, LogEnds, Producers, Quorum, QuorumProgress, Sizes, Space,
        Times
    }
    shard::Inspected {
        CommittedMetadata, Diagnostics, EpochEnds, Groups, LogEnds, Producers, Quorum, QuorumProgress, Sizes, Space,
        Times
    }
    shard::LogAnswer { Batches, Diverging, Snapshot }
    shard::Mail {
        Answer, Ask, Checkpoint, Cleaned, Connection, Control, Cut, CutNoted, Durable, HighWatermarks, Left,
        LeftListener, LogDirFailed, LogStart, Migrate, Missing, Moved, Place, PlaceNoted, Stop, Unreadable, Unwatch,
        Watch
    }
    shard::QuarantineEvent { Admitted, WriteFailed }
    shard::ReplicaNews {
        Appended, BeginsEarlier, Brokers, Change, Failed, Follow, LeaderRequests, Lies, Moved, Unfollow
    }
    shard::Replicas { Any, InRack, Leader }
    shard::Resource { Fetched, Produced, Time }
    shard::StopStep { Close, Closed, Drain, Drained, End }
    shard::TopicName { Id, Name }
    shard::Way { In, Out }
    store::CompactionFault { Io, Segment, TooLarge }
    store::Event {
        Appended, AppendsFailed, CompactionEnded, CompactionStepped, Durable, Headers, Offline, Segment, SegmentsDeleted
    }
    store::FetchFault { Crc, Misplaced, NoBatch, Unavailable }
    store::Found { Corrupt, End, Opening, OutOfRange, ReadHeaders, Slice }
    store::LoadFault { Io, Log }
    store::Rejected { Closing, Offline, Refused }
    store::Stepped { Done, More, Swap }
    store::Task {
        Allocate, Compact, Convert, CopyLog, CreatePartition, DeleteSegments, Flush, Load, LookUpTime, LowerCheckpoint,
        MeasureSpace, Note, OpenNext, OpenSegment, Quarantine, ReadBatches, Remove, RemoveCleaned, RemoveSegments,
        Replace, Resolve, Seal, SetAside, Sift, SwapAndLoad, SwapSegments, SweepQuarantine, Sync, SyncTopicId,
        TakePlace, TellTime, TlsHandshake, Truncate, UnlinkDeleted, Write, WriteMetadataCopy, WriteVoterFiles
    }
    store::TaskOutcome {
        Batches, Compacted, Converted, Copied, Finished, Found, Loaded, Opened, Placed, Resolved, Segment, Sifted,
        Space, Swept, Time, TlsHandshake, Written
    }
    sys::AppendMode { Auto, Inline, Uring }
    sys::Residency { Cachestat, Mincore, Unknown }
    types::Desk { Cluster, Console, Leaders, Metadata, Requests }
    types::Keeper { Compaction, FutureRecord, NoBound, OpenTransaction, Policy }
}

builds_by_literal! {
    api::Asks { asks, unwatches, watches }
    api::Context {
        asks, config, identity, image, metadata_cache, metrics, now, pool, session, shards, slowness, spare_fetches,
        spare_produces
    }
    api::Endpoint { host, port }
    api::Identity { advertised, cluster_id, controller_epoch, node }
    api::WatchAsk { bytes, isolation, seen, shard }
    cluster::Joining { cluster_id, identity, previous_epoch, servers }
    cluster::Leader { address, epoch, node }
    cluster::PeerContext { metrics, now, out, pool }
    cluster::Proposal { change, from, id }
    io::Completion<TaskOutcome> { outcome, token }
    io::Entry { is_directory, name }
    io::FileInfo { length, modified_ms }
    io::FileRange { file, length, position }
    io::Space { total, usable }
    net::CallerSettings { connect_us, request_timeout_us, response_bytes_max }
    net::ConnectionSettings { cold_mode, idle_us, request_bytes_max }
    net::Frame { came_us, connection, pieces, slot }
    net::Reply { parts, refusal }
    server::Listening { advertised, socket }
    server::Seat { cluster_id, servers }
    shard::Change { image, offset, touched }
    shard::ClosedLog { first_segment, log_dir, partition, remembered, topic }
    shard::ControllerSeed {
        balance_interval_ms, epoch, files_max, missing, node, now, rules, seed, session_timeout_ms, snapshots, state,
        store
    }
    shard::CutLog { at, log_dir, partition, topic }
    shard::Debit { amount, bound, only_if_free, owner, resource }
    shard::DeletePart { index, offset, partition }
    shard::EpochPart { current, index, partition, wanted }
    shard::FoundDirectory { log_dir, remembered, topic }
    shard::FoundPartition { config, directory, epoch, high_watermark, id, log_dir, opened, replicas, topic }
    shard::HighWatermark { log_dir, offset, partition, topic }
    shard::LogAsk { after, until_us }
    shard::LogSize { bytes, future_lag, log_dir, partition, topic }
    shard::MissingPartition { directory, id, log_dir, remembered, topic, why }
    shard::MovePart { index, log_dir, partition }
    shard::OffsetPart { epoch, index, of_leader, partition, timestamp }
    shard::OffsetResult { epoch, error, offset, timestamp }
    shard::Outbox { mail, operations }
    shard::Placement { log_dirs }
    shard::ProduceAsk { acks, parts, timeout_ms, version }
    shard::ProducePart { index, partition, records }
    shard::Produced { append_time, base, error, log_start, why }
    shard::QuorumState { epoch, leader, log_end, observers, voters }
    shard::ReadPart { bytes_max, epoch, index, offset, partition }
    shard::ReadResult {
        aborted, elsewhere, error, first_batch, high_watermark, is_sealed, is_throttled, last_stable, log_start, range,
        readable_to
    }
    shard::ReplicaPart { last_epoch, log_start, part }
    shard::SnapshotPart { bytes, size }
    shard::TimePart { index, offset, partition }
    shard::TopicDeleted { asked, result }
    shard::WhyRefused { message, records }
    store::Admitted { append_time, base, last }
    store::Compacted { bytes, pass, result }
    store::CompactionMeans { buffer_bytes, map_bytes_max, map_load, seed, step_bytes }
    store::Conversion { checked, only_time, pieces, rules, target }
    store::CopyStep { bytes_max, parts, relocation }
    store::Fetched { bytes, next }
    store::HeldSegment { index, log, timeindex }
    store::LivePart { base, is_sealed, size }
    store::LogToLoad { config, cut, directory, is_replicated, now, remembered, topic }
    store::OpenedLog { active, log, recovery_point, scanned }
    store::Placed { directory, left, moved, opened }
    store::Remembered { clean, cleaned, high_watermark, log_start, recovery_point }
    store::Seal { directory, doubted, file, sealed }
    store::SegmentSwap { base, gone, has_txnindex }
    store::Slice { first_batch, generation, range, segment }
    store::TakePlace { aside, directory, load, parts, relocation }
    store::Unsynced { bytes, records, since }
    store::Want { bytes_max, isolation, offset }
    sys::KernelConfig {
        append_mode, receive_buffer_bytes, ring_entries, send_buffer_bytes, spin_us, worker_cores, workers
    }
    types::InSyncChanges { expands, failures, shrinks }
    types::Now { monotonic_us, wall }
    types::Outlook { bytes_max, bytes_per_second, kept_by, next }
    types::PartitionId { index, topic }
    types::ReturnTo { desk, shard, ticket }
}
