//! Planted bugs that the simulation must catch (DESIGN.md 10). Compiled to `false` unless the crate
//! is built with the feature `mutations`, which only tests do.

/// A bug that can be switched on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutation {
    /// A short write counts as whole.
    ShortWriteNotResumed,
    /// A produce is acknowledged when its append is submitted.
    AcknowledgedBeforeWritten,
    /// The high watermark moves when a batch is queued.
    HighWatermarkEarly,
    /// The second batch of one append gets the first one's base offset.
    WrongOffsetPatched,
    /// A waiting long poll does not learn of new records on another shard.
    LostWakeUp,
    /// Two pipelined replies leave in the wrong order.
    RepliesSwapped,
    /// A produce is acknowledged before the flush that its topic's `flush.messages` demands.
    FlushNotAwaited,
    /// A group's offsets count as committed when their append is submitted.
    CommittedBeforeWritten,
    /// Recovery keeps an index that points beyond the cut log.
    StaleIndex,
    /// Compaction drops the newest record of each key and keeps those before it.
    NewestCompactedAway,
    /// What an earlier process has left unsynced is not counted among what a power cut would take.
    LossUnderstated,
    /// A segment's age counts from its first record.
    RetainedByFirstRecord,
    /// A leader's high watermark does not wait for the followers.
    CommittedBeforeFollowers,
    /// A follower that has diverged cuts its log to its high watermark.
    TruncatedToHighWatermark,
    /// Broker epochs and partition epochs do not count in changes of the in-sync set.
    InSyncWithoutEpochs,
    /// A leader whose change of the in-sync set is refused takes it for made.
    OldLeaderAcknowledges,
    /// An eligible leader replica is elected although it has lost the end of its log.
    EligibleTakenBlindly,
    /// A broker follows a controller of another cluster, or one with older metadata.
    AnyControllerObeyed,
    /// A leader does not compare the epochs of a follower's log with its own.
    FetchedPastDivergence,
    /// A follower whose records are all deleted fetches without a last epoch, and misses a divergence.
    EmptiedLogNamesNoEpoch,
    /// A compacted replica keeps the gap where a power failure has taken the end of a segment.
    CompactedGapKept,
    /// Tombstones are removed while a replica is away, and it does not notice when it returns.
    TombstoneMissed,
    /// The topic id is not synced, and a directory that has lost it is adopted by its name.
    AdoptedWithoutTopicId,
    /// The shutdown of the controller's own broker counts as clean whatever its log directories say.
    OwnShutdownAssumedClean,
    /// A replaced broker keeps running and fetches with its successor's broker epoch.
    BrokerEpochFromImage,
    /// A reassignment is cancelled although only an added replica has all committed records.
    CancelDropsEligibleReplica,
    /// A change of `min.insync.replicas` leaves a leaderless partition without candidates, and any replica is elected.
    ElectedWithoutCandidates,
    /// A broker that has lost a log or a disk does not report it, counts as shut down cleanly, and is elected with an empty log.
    LostLogElected,
    /// A follower's fetch waits for the request budget behind the produces that wait for it.
    FollowersWaitForBudget,
    /// A fetch session does not learn of a change that comes between two of its requests.
    SessionNotNotified,
    /// A fetch in a session begins to wait although a change was published during its reads.
    SessionWakeUpLost,
    /// A fetch session is not told that an idle partition has another leader or leader epoch.
    SessionNotInvalidated,
    /// The last stable offset passes a transaction whose marker is not committed.
    StableBeforeMarkerCommitted,
    /// A new coordinator completes prepared transactions without resending their markers.
    MarkerLostAtCrash,
    /// EndTxn keeps the producer epoch under transaction version 2.
    EpochNotBumped,
    /// Offsets that are committed in a transaction take effect before its marker.
    OffsetsVisibleEarly,
    /// A metadata voter grants its vote without syncing it.
    VoteNotSynced,
    /// A metadata voter acknowledges entries before they are synced.
    AppendAcknowledgedBeforeSync,
    /// A metadata voter that has lost its disk votes as the member that it was.
    EmptyVoterVotes,
    /// Voters without a disk found a quorum although another voter cannot be asked.
    QuorumFoundedByMajority,
    /// The active controller responds before a change is committed.
    ResponseBeforeCommit,
    /// A deposed controller responds as if its successor's commits were its own.
    DeposedControllerResponds,
    /// A leader applies an ISR shrink before it has the `min.insync.replicas` that the controller decided it under.
    ShrunkBeforeImage,
}

pub mod bug {
    /// The successor of [`Mutation`](super::Mutation), which is released and cannot grow.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Bug {
        /// One of the released bugs.
        Released(super::Mutation),
        /// A shard handles the messages of a batch last to first.
        BatchReversed,
        /// A partition leaves its shard while requests for it are still on their way there.
        ShardMoveUnfenced,
        /// The requests that a move between shards has held are released last to first.
        HeldRequestsReversed,
        /// A partition leaves its shard, and no shard syncs its records before their journal entries are overwritten.
        ShardMoveSkipsCheckpoint,
        /// A fetch gets a streaming subscription's records although it has asked for earlier ones.
        StreamedRecordsSkipped,
        /// A group commit is acknowledged without a sync of the journal.
        JournalNotSynced,
        /// The journal is overwritten without a sync of the segments that have entries in it.
        JournalRecycledEarly,
        /// A replay applies torn blocks.
        JournalChecksumIgnored,
        /// A segment's marker is used before it is durable.
        JournalMarkerNotSynced,
        /// A segment's marker is removed before the segment is synced.
        JournalMarkerRemovedEarly,
        /// A segment's marker outlives a truncation or a compaction.
        JournalMarkerKept,
        /// A write of the journal is acknowledged while an earlier one is in flight.
        JournalWritesEndUnordered,
        /// The journal is written where zeros have yet to be written.
        JournalWriteOvertakesFill,
        /// The journal wraps onto a write that is still in flight.
        JournalLapsWriteInFlight,
        /// Of a partition's batches in a round, only the first is copied into the staging journal.
        OnlyFirstBatchJournaled,
        /// The staging journal is overwritten before its entries are in their segments.
        StagingRecycledEarly,
        /// A segment's staging marker is removed without a write of its staged bytes.
        UnstagedWithoutWrite,
        /// A segment is synced without its staged bytes.
        SyncSkipsStaged,
        /// A flush trims its segment to the length that it has just read, which cuts off an append in between.
        TrimmedToStaleLength,
        /// An election by logs takes the first replica that has reported.
        LogsNotCompared,
        /// The controller ignores a replica's request to step aside.
        SickReplicaStays,
        /// A new log gets its directory while a hanging disk delays the removal of the old one.
        StalledRemovalNotAwaited,
        /// No log is scrubbed, so only a read can meet corruption.
        LogsNotScrubbed,
        /// Retention deletes a segment by its time index alone.
        TimeIndexTrusted,
        /// Readers and compaction go by a transaction index that has not been verified.
        TxnIndexTrusted,
        /// A corrupt range is not fetched from another replica.
        CorruptionNotRepaired,
        /// Records expire by the wall clock, whatever it shows.
        ClockTrusted,
        /// A broker whose machine does not answer keeps its session.
        DeadMachineAwaited,
        /// A leader waits `replica.lag.time.max.ms` for followers that cannot reach it.
        SilentFollowerAwaited,
        /// The intact batches after a corrupt one stay in quarantine.
        TailNotSalvaged,
        /// A local segment is deleted before its copy in the remote tier is confirmed.
        LocalDeletionBeforeCopy,
        /// The leader epochs of a tiered log are trimmed to its local start.
        EpochsTrimmedToLocalStart,
        /// Segments that the metadata topic has lost are not recorded again from their manifests.
        RemoteMetadataNotRebuilt,
        /// A replica that has lost its log leads without looking at the remote tier.
        ArchiveIgnored,
        /// The log start offset alone deletes remote segments.
        CondemnedDeletedAtOnce,
        /// A remote read reports only the aborts whose markers are in the segment that it reads.
        RemoteAbortMissed,
        /// A replica takes every move of its own log start offset for the partition's, and announces it when it leads.
        OwnLogStartAnnounced,
        /// The balancer removes a replica before its successor is in sync.
        ReplicaRemovedBeforeCopy,
        /// Records are delivered before the first start offset is stored.
        ShareStartNotStored,
        /// A record is archived before its dead letter is committed.
        ShareArchiveBeforeDeadLetter,
        /// A record that one member holds is delivered to another.
        ShareDoubleAcquire,
        /// An acknowledgement is answered before its state is stored.
        ShareAckBeforeWrite,
        /// A share group that reads committed records is given aborted ones.
        ShareAbortedDelivered,
        /// A new leader redelivers a released record without its pause.
        SharePauseForgotten,
        /// A share coordinator takes the writes of a deposed leader.
        ShareLeaderNotFenced,
        /// A share coordinator's log is pruned of snapshots that are still needed.
        ShareSnapshotPruned,
        /// A controller responds to a request that changes nothing without proving that it still leads.
        LeadershipNotConfirmed,
        /// A damaged last frame of a voter's journal passes for a torn write.
        DamagedFrameTruncated,
        /// A share consumer is sent batches whose CRC and offsets were not checked.
        ShareBatchNotVerified,
        /// A tiered log is replayed without the producer snapshot at its local start.
        SnapshotLossIgnored,
        /// Only the last batch is compared with `leader-epoch-checkpoint`.
        EpochsNotChecked,
        /// `cluster recover` makes the tiered topics that it rebuilds local.
        RecoveredUntiered,
        /// A broker without a store stops when it has a replica of a tiered topic.
        MissingStoreEndsNode,
        /// A mirror goes on copying without comparing its last epoch with the source's log.
        SourceNotCompared,
        /// A mirror skips the records that its source has deleted.
        DroppedRecordsSkipped,
        /// A mirror appends behind batches whose write has failed.
        LostAppendIgnored,
        /// A follower appends what the leader of an earlier epoch pushes.
        DeposedLeaderPushes,
        /// A follower confirms pushed records before the sync that `flush.messages` demands.
        PushConfirmedBeforeSync,
        /// A confirmation counts for all records that the leader has pushed.
        UnconfirmedPushCommitted,
        /// A leader stops pushing a partition without telling the follower.
        PushEndedSilently,
        /// A leader that is unreachable or refuses connections is replaced at once although it serves `acks=1`.
        UnreachableLeaderReplaced,
        /// A follower counts as silent while it receives a large response or frame.
        TransferCountsAsSilence,
        /// A leader resigns although it serves `acks=1`.
        ResignedDespiteAcks,
        /// A leader that serves `acks=1` is replaced on purpose without a handover.
        HandoverSkipped,
        /// Reopening a failback turns it into an ordinary mirror.
        ReopenDropsFailback,
        /// An ACL that both clusters have counts as created by the mirror.
        SharedAclClaimed,
        /// A mirror ignores a group with members here, whatever they consume.
        ActiveGroupIgnored,
        /// A mirror assumes that an offset it has copied once is still there.
        CopiedOffsetTrusted,
        /// A mirror does not read the source's groups while a snapshot waits.
        PendingSnapshotReused,
        /// A promotion compares only the ends of the logs.
        LogStartsIgnored,
        /// A mirror takes an offset of unknown origin for copied.
        UnknownOffsetRewound,
        /// A mirror creates a topic whose settings the source refuses to describe.
        UnknownSettingsGuessed,
    }

    #[cfg(feature = "mutations")]
    thread_local! {
        static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
    }

    impl Bug {
        /// Switches one bug on, or all off, for this thread.
        #[cfg(feature = "mutations")]
        pub fn plant(bug: Option<Bug>) {
            PLANTED.set(bug);
        }

        /// Whether this bug is switched on.
        #[inline(always)]
        pub fn is_planted(self) -> bool {
            #[cfg(feature = "mutations")]
            return PLANTED
                .get()
                .is_some_and(|bug| bug == self || bug.companion() == Some(self));
            #[cfg(not(feature = "mutations"))]
            false
        }

        /// The bug that is planted with this one, because a second defence would save the records otherwise.
        #[cfg(feature = "mutations")]
        #[inline(always)]
        fn companion(self) -> Option<Bug> {
            match self {
                Bug::TimeIndexTrusted => Some(Bug::OwnLogStartAnnounced),
                Bug::RecoveredUntiered => Some(Bug::CondemnedDeletedAtOnce),
                Bug::TransferCountsAsSilence => Some(Bug::ResignedDespiteAcks),
                _ => None,
            }
        }
    }
}

#[cfg(feature = "mutations")]
thread_local! {
    static TURN_LENGTH_MAX: std::cell::Cell<usize> = const { std::cell::Cell::new(usize::MAX) };
}

/// Has this thread divide work into shorter turns, so that a simulation with few partitions interleaves them too.
#[cfg(feature = "mutations")]
pub fn limit_turns(length: usize) {
    TURN_LENGTH_MAX.set(length);
}

/// The usual length of a turn, unless a test has limited it.
#[inline(always)]
pub fn turn_length(usual: usize) -> usize {
    #[cfg(feature = "mutations")]
    return usual.min(TURN_LENGTH_MAX.get());
    #[cfg(not(feature = "mutations"))]
    usual
}

/// Switches one bug on, or all off, for this thread.
#[cfg(feature = "mutations")]
pub fn plant(mutation: Option<Mutation>) {
    bug::Bug::plant(mutation.map(bug::Bug::Released));
}

/// Whether this bug is switched on.
#[cfg(feature = "mutations")]
pub fn planted(mutation: Mutation) -> bool {
    bug::Bug::Released(mutation).is_planted()
}

/// Whether this bug is switched on: never, in this build.
#[cfg(not(feature = "mutations"))]
#[inline(always)]
pub const fn planted(_mutation: Mutation) -> bool {
    false
}
