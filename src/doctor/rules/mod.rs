//! The rules, which are pure functions from an observation to findings, and the kinds of finding that they report.

mod archives;
mod balance;
mod brokers;
mod certificates;
mod clients;
mod groups;
mod health;
mod kerberos;
mod lag;
#[cfg(test)]
mod manual;
mod mirrors;
pub(crate) mod partitions;
pub(crate) mod quorum;
mod registry;
mod replicas;
mod replication;
mod restarts;
mod shares;
mod stalls;
#[cfg(test)]
mod tests;
mod tiers;
mod topics;
mod transactions;

pub(crate) use stalls::notes;

use crate::finding::Finding;
use crate::observation::Observation;
use crate::report::{Check, Severity};
use serde::Serialize;

/// Older events that brokers remember are not reported.
const RECENT_MS: i64 = 15 * 60_000;

/// Who shows findings. Each selects some kinds, and may have names of its own for them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tool {
    /// `millstream doctor`, and its page in the console.
    Doctor,
    /// `millstream cluster health`.
    Health,
    /// The console's pages of the cluster and of a group.
    Console,
    /// The check of `millstream cluster maintenance enable`.
    Maintenance,
}

/// A row has the kind, its name in JSON, the check that includes it, its lowest severity, the type of its resource, and the
/// tools that show it, each with its own name for it if that differs. Its doc comment is its line in
/// docs/reference/findings.md, where `\*` marks the need for diagnostics.
macro_rules! kinds {
    ($(
        $(#[doc = $when:literal])+
        $kind:ident $name:literal $check:ident $severity:ident $resource:literal [$($tool:ident $($alias:literal)?),+];
    )+) => {
        /// What exactly a finding is about.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
        pub(crate) enum Kind {
            $(#[serde(rename = $name)] $kind,)+
        }

        impl Kind {
            pub(crate) fn row(self) -> (Check, Severity, &'static str) {
                match self {
                    $(Kind::$kind => (Check::$check, Severity::$severity, $resource),)+
                }
            }

            /// `None` if the tool does not show it.
            pub(crate) fn name_in(self, tool: Tool) -> Option<&'static str> {
                match (self, tool) {
                    $($((Kind::$kind, Tool::$tool) => Some([$($alias,)? $name][0]),)+)+
                    _ => None,
                }
            }
        }

        #[cfg(test)]
        const DESCRIPTIONS: &[(Kind, &str, &str)] = &[$((Kind::$kind, $name, concat!($($when),+))),+];
    };
}

kinds! {
    /// A stable group has more members than partitions
    IdleConsumers "idle_consumers" IdleConsumers Warning "group" [Doctor];
    /// Members have missed their session timeout twice\*
    SessionTimeout "session_timeout" SessionTimeout Warning "group" [Doctor];
    /// A member has exceeded `max.poll.interval.ms`. `doctor` also reports this if consumers have twice left the group
    /// and rejoined, although they did not restart\*
    MaxPollInterval "max_poll_interval" MaxPollInterval Warning "group" [Doctor];
    /// A group's lag is over 5 seconds and growing, or the lag is over 2 minutes and its members do not commit.
    /// `doctor` sees growth only if its sampling interval (`-i`) is more than twice as long as the group's commit
    /// interval
    GrowingLag "growing_lag" GrowingLag Warning "group" [Doctor];
    /// A share group's [window](../queues.md#delivery) is full, and one unfinished record has blocked it for 10
    /// seconds\*
    BlockedShareWindow "blocked_share_window" GrowingLag Warning "group" [Doctor];
    /// A share group's members [do not fetch](../queues.md#operate-a-share-group) a partition with records\*
    UnfetchedSharePartition "unfetched_share_partition" GrowingLag Warning "group" [Doctor];
    /// [Dead letters](../queues.md#dead-letters) cannot be written\*
    FailingDeadLetters "failing_dead_letters" GrowingLag Warning "group" [Doctor];
    /// A group's unread records have reached 80 percent of `retention.ms` in age, or 80 percent of `retention.bytes` in size
    LagNearRetention "lag_near_retention" LagNearRetention Warning "group" [Doctor];
    /// Retention has deleted records that a group had not read
    UnreadRecordsDeleted "unread_records_deleted" LagNearRetention Warning "group" [Doctor];
    /// A group's committed offset lies beyond the end of its partition
    OffsetBeyondEnd "offset_beyond_end" LagNearRetention Warning "group" [Doctor];
    /// A group's unread records on one broker add up to at least half of that broker's memory\*
    LagBeyondPageCache "lag_beyond_page_cache" LagBeyondPageCache Warning "group" [Doctor];
    /// Fetches miss the page cache. This is detected only on connections without TLS\*
    ReadsFromDisk "reads_from_disk" LagBeyondPageCache Warning "client" [Doctor];
    /// A busy partition receives at least four times as many records as the topic's other partitions do on average
    HotPartition "hot_partition" HotPartition Warning "topic" [Doctor];
    /// The number of partitions that a broker leads differs from the brokers' average by more than 50 percent and by more than
    /// ten partitions
    SkewedLeaders "skewed_leaders" HotPartition Warning "cluster" [Doctor, Console];
    /// A broker has no replicas, although an even spread would give it at least ten
    EmptyBroker "empty_broker" HotPartition Warning "broker" [Doctor, Console];
    /// One broker's disks are at least 20 percentage points fuller than another broker's. Only the space that partition
    /// logs take is counted. The fuller broker must also store at least 1.25 times as many bytes. A gap that is due to
    /// a single large log is not reported
    UnevenBrokerDisks "uneven_broker_disks" HotPartition Warning "broker" [Doctor, Console];
    /// One of a broker's disks is at least 20 percentage points fuller than another. Only the space that partition logs
    /// take is counted. The fuller disk must also store at least 1.25 times as many bytes. A gap that is due to a
    /// single large log is not reported
    UnevenLogDirs "uneven_log_dirs" HotPartition Warning "broker" [Doctor, Console];
    /// A partition receives at least 250 batches per second, and the average batch has fewer than two records and is under
    /// 1 KiB\*
    SmallBatches "small_batches" SmallBatches Warning "topic" [Doctor];
    /// A topic rejected records for their size\*
    OversizedRecords "oversized_records" OversizedRecords Critical "topic" [Doctor];
    /// A broker disconnected a client for the size of a request\*
    OversizedRequests "oversized_requests" OversizedRecords Critical "client" [Doctor];
    /// A topic has one replica, though the cluster has several brokers
    SingleReplica "single_replica" WeakReplication Warning "cluster" [Doctor];
    /// An [internal topic](../clusters.md#internal-topics) has fewer replicas than configured\*
    ShortInternalTopic "short_internal_topic" WeakReplication Warning "cluster" [Doctor, Health, Console];
    /// A replicated topic has `min.insync.replicas=1`, though the cluster has three brokers or more
    MinIsrTooLow "min_isr_too_low" WeakReplication Warning "cluster" [Doctor];
    /// A replicated topic needs all its replicas to meet `min.insync.replicas`, so restarting one broker stops writes with
    /// `acks=all`
    MinIsrTooHigh "min_isr_too_high" WeakReplication Warning "cluster" [Doctor];
    /// Partitions have no leader
    OfflinePartitions "offline_partitions" UnavailableReplicas Critical "cluster"
        [Doctor, Health "offline", Console "offline", Maintenance];
    /// Partitions have fewer in-sync replicas than `min.insync.replicas`, so they reject `acks=all`
    UnderMinIsr "under_min_isr" UnavailableReplicas Critical "cluster"
        [Doctor, Health "under_min_in_sync", Console "below_min_isr", Maintenance];
    /// Partitions have a replica out of sync, but still meet `min.insync.replicas`. Replicas that a reassignment is adding do
    /// not count
    UnderReplicated "under_replicated" UnavailableReplicas Degraded "cluster" [Doctor, Health, Console, Maintenance];
    /// No controller answers
    NoActiveController "no_active_controller" UnavailableReplicas Critical "cluster"
        [Doctor, Health "controller", Console, Maintenance];
    /// A voter is down, or lags behind the active controller
    LaggingVoters "quorum" UnavailableReplicas Degraded "cluster" [Doctor, Health, Console, Maintenance];
    /// The quorum has two voters, so it stops if either of them fails
    TwoVoters "two_voters" WeakReplication Note "cluster" [Health];
    /// A broker is fenced, does not respond, or refuses the tool's connections
    BrokersDown "brokers_down" UnavailableReplicas Degraded "cluster" [Doctor, Health, Console, Maintenance];
    /// A broker is running, but refuses the command or closes its connections, as at a connection limit. It also counts as down
    ClientRefused "client_refused" AdvertisedAddress Note "broker" [Health];
    /// A broker is in maintenance mode
    Maintenance "maintenance" UnavailableReplicas Note "cluster" [Health, Console];
    /// A reassignment is running
    Reassignment "reassignment" UnavailableReplicas Note "cluster" [Health];
    /// Some leaders are not the preferred ones
    DisplacedLeaders "leaders" HotPartition Note "cluster" [Health];
    /// A log directory is offline
    OfflineLogDir "log_dir" UnavailableReplicas Critical "broker" [Doctor, Health, Console, Maintenance];
    /// A log directory's free space is below 1 percent of the disk. That threshold is at least 1 MiB and at most 64 MiB
    FullLogDir "log_dir_full" UnavailableReplicas Critical "broker" [Doctor, Health, Console, Maintenance];
    /// A log directory is [stalled](../recovery.md#a-disk-is-stalled-or-full)\*
    StalledLogDir "log_dir_stalled" UnavailableReplicas Degraded "broker" [Doctor, Health, Console];
    /// The end of a voter's [journal](../quorum.md#files) is damaged\*
    DamagedVoterJournal "damaged_voter_journal" UnavailableReplicas Critical "cluster" [Doctor, Health, Console];
    /// A broker's [clock](../recovery.md#a-clock-is-wrong) has jumped, or differs from the others'\*
    WrongClock "wrong_clock" UnavailableReplicas Warning "broker" [Doctor, Health, Console];
    /// A broker has [corrupt records](../recovery.md#records-are-corrupt)\*
    CorruptRecords "corrupt_records" UnavailableReplicas Critical "broker" [Doctor, Health, Console];
    /// A segment is lost, and no replica has it\*
    LostRecords "lost_records" UnavailableReplicas Warning "broker" [Doctor, Health, Console];
    /// While [replaying its journal](../durability.md#replay), a broker found records that fit none of its logs, and has
    /// kept them\*
    UnplacedRecords "unplaced_records" UnavailableReplicas Critical "broker" [Doctor, Health, Console];
    /// A broker cannot restore [files that were taken away](../recovery.md#files-are-taken-away)\*
    RemovedFiles "removed_files" UnavailableReplicas Critical "broker" [Doctor, Health, Console];
    /// A broker has repaired corrupt records within a day\*
    RepairedRecords "repaired_records" UnavailableReplicas Warning "broker" [Doctor];
    /// A partition's [oldest records](../recovery.md#a-replica-starts-later-than-the-others) may exist only on a replica
    /// that does not answer\*
    DoubtedLogStart "doubted_log_start" UnavailableReplicas Warning "broker" [Doctor, Health, Console];
    /// A replica's log does not open\*
    OfflineReplicas "offline_replicas" UnavailableReplicas Critical "broker" [Doctor, Health, Console];
    /// Replicas wait for a [missing log directory](../operations.md#replace-a-disk)\*
    MissingLogDir "missing_log_dir" UnavailableReplicas Critical "broker" [Doctor, Health, Console];
    /// A broker ignores one of its settings. A new node with the same setting would [refuse to
    /// start](../kafka.md#refused-features)\*
    IgnoredSetting "ignored_setting" UnavailableReplicas Warning "broker" [Doctor, Health, Console];
    /// A replica is offline until its producer snapshot is restored from tiered storage\*
    AwaitedSnapshot "awaited_snapshot" UnavailableReplicas Critical "broker" [Doctor, Health, Console];
    /// A replica's disk is [stalled or full](../recovery.md#a-disk-is-stalled-or-full)\*
    StalledOrFullDisk "stalled_or_full_disk" UnavailableReplicas Warning "broker" [Doctor];
    /// A broker has no tiered storage configured, so it keeps its replicas of tiered topics offline\*
    MissingRemoteStorage "missing_remote_storage" UnavailableReplicas Critical "broker" [Doctor, Health, Console, Maintenance];
    /// Transfers to or from [tiered storage](../tiered-storage.md) fail\*
    FailingRemoteStorage "failing_remote_storage" UnavailableReplicas Warning "broker" [Doctor, Health, Console];
    /// More than two segments per partition are waiting to be uploaded, and the backlog does not shrink\*
    UploadBacklog "upload_backlog" UnavailableReplicas Warning "broker" [Doctor];
    /// An object in tiered storage is damaged or missing\*
    DamagedRemoteObject "damaged_remote_object" UnavailableReplicas Critical "broker" [Doctor, Health, Console];
    /// A tiered partition's older records are not in any known remote segment\*
    MissingRemoteSegments "missing_remote_segments" UnavailableReplicas Critical "broker"
        [Doctor, Health "remote_segments", Console, Maintenance];
    /// A replica [cannot lead](../tiered-storage.md#a-lost-log) until it learns where its records in tiered storage end\*
    AwaitedRemoteStorage "awaited_remote_storage" UnavailableReplicas Critical "broker"
        [Doctor, Health "remote_segments", Console, Maintenance];
    /// Remote segments are [condemned](../tiered-storage.md#condemned-segments) or hidden\*
    CondemnedRemoteSegments "condemned_remote_segments" UnavailableReplicas Warning "broker"
        [Doctor, Health "remote_segments", Console, Maintenance];
    /// The source of a [mirror](../mirroring.md#when-the-source-contradicts-the-copy) contradicts the copy\*
    StoppedMirror "stopped_mirror" UnavailableReplicas Critical "cluster" [Doctor];
    /// A mirror is more than a minute behind its source, or fails to copy topics, group offsets or ACLs\*
    LaggingMirror "lagging_mirror" GrowingLag Warning "cluster" [Doctor];
    /// The schema registry has used up its [memory](../registry.md#memory)\*
    FullSchemaRegistry "full_schema_registry" UnavailableReplicas Critical "broker" [Doctor, Health, Console];
    /// A [certificate](../security.md#expiry) has expired, or is due for renewal\*
    ExpiringCertificate "expiring_certificate" UnavailableReplicas Warning "broker" [Doctor, Health, Console];
    /// A [new key store or trust store](../security.md#replacing-certificates) is refused, and would not work after a restart\*
    UnusableRenewal "unusable_renewal" UnavailableReplicas Warning "broker" [Doctor, Health, Console];
    /// A node cannot renew its [Kerberos](sasl.md#kerberos) ticket\*
    UnrenewedTicket "unrenewed_ticket" UnavailableReplicas Warning "broker" [Doctor, Health, Console];
    /// A listener's keytab cannot be used\*
    UnusableKeytab "unusable_keytab" UnavailableReplicas Critical "broker" [Doctor, Health, Console];
    /// A node's [trial of a restart](../clusters.md#restart-trials) has failed twice\*
    FailedRestartTrial "failed_restart_trial" UnavailableReplicas Critical "broker" [Doctor, Health, Console];
    /// `doctor` cannot reach an advertised address
    UnreachableBroker "unreachable_broker" AdvertisedAddress Critical "broker" [Doctor];
    /// Clients bootstrap, but never reach an advertised address\*
    StrandedClients "stranded_clients" AdvertisedAddress Critical "cluster" [Doctor];
    /// A transaction has blocked consumers for 30 seconds
    BlockingTransaction "blocking_transaction" BlockingTransaction Warning "transaction" [Doctor, Console];
    /// A transaction has blocked consumers for 30 seconds, and no transaction coordinator lists it
    HangingTransaction "hanging_transaction" BlockingTransaction Critical "transaction" [Doctor, Console];
}

/// Causes come before their effects. A rule that needs an interval finds nothing at one moment.
const RULES: &[fn(&Observation) -> Vec<Finding>] = &[
    quorum::no_active_controller,
    quorum::voters,
    brokers::down,
    brokers::refusals,
    brokers::log_dirs,
    partitions::unavailable,
    tiers::missing_stores,
    archives::archives,
    groups::idle_consumers,
    groups::session_timeouts,
    groups::poll_timeouts,
    lag::growing,
    lag::near_retention,
    lag::beyond_end,
    lag::beyond_page_cache,
    clients::reading_from_disk,
    topics::hot_partitions,
    balance::skewed_leaders,
    balance::empty_brokers,
    balance::uneven_brokers,
    balance::uneven_directories,
    topics::small_batches,
    topics::oversized_records,
    replication::weak_settings,
    replication::short_internal_topics,
    health::ignored_settings,
    quorum::damaged_journals,
    health::sick_brokers,
    replicas::corrupt_records,
    replicas::lost_records,
    replicas::unplaced_records,
    replicas::removed_files,
    replicas::doubted_starts,
    replicas::offline,
    clients::unreachable_brokers,
    clients::stranded,
    registry::full,
    certificates::expiring,
    certificates::unusable_renewals,
    kerberos::unrenewed_tickets,
    kerberos::unusable_keytabs,
    restarts::failed_trials,
    transactions::blocking,
    shares::blocked_windows,
    shares::failing_dead_letters,
    shares::unfetched_partitions,
    tiers::remote_storage,
    mirrors::mirrors,
    brokers::in_maintenance,
    partitions::displaced,
];

/// The findings that this tool shows, in the order of the rules.
pub(crate) fn findings(seen: &Observation, tool: Tool) -> Vec<Finding> {
    let all = RULES.iter().flat_map(|rule| rule(seen));
    all.filter(|it| it.kind_in(tool).is_some()).collect()
}
