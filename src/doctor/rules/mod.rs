//! The rules, which are pure functions from an observation to findings, and the kinds of finding that they report.

mod archives;
mod balance;
mod certificates;
mod clients;
mod groups;
mod health;
mod kerberos;
mod lag;
#[cfg(test)]
mod manual;
mod mirrors;
mod quorum;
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

/// A row has the kind, its name in JSON, the released check that includes it, its lowest severity, and the type of its
/// resource. Its doc comment is its line in docs/reference/findings.md, where `\*` marks the need for diagnostics.
macro_rules! kinds {
    ($($(#[doc = $when:literal])+ $kind:ident $name:literal $check:ident $severity:ident $resource:literal;)+) => {
        /// What exactly a finding is about. It succeeds [`Check`], which is released and gains no variant.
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
        }

        #[cfg(test)]
        const DESCRIPTIONS: &[(&str, Check, &str)] = &[$(($name, Check::$check, concat!($($when),+))),+];
    };
}

kinds! {
    /// A stable group has more members than partitions
    IdleConsumers "idle_consumers" IdleConsumers Warning "group";
    /// Members have missed their session timeout twice\*
    SessionTimeout "session_timeout" SessionTimeout Warning "group";
    /// A member has exceeded `max.poll.interval.ms`. `doctor` also reports this if consumers have twice left the group
    /// and rejoined, although they did not restart\*
    MaxPollInterval "max_poll_interval" MaxPollInterval Warning "group";
    /// A group's lag is over 5 seconds and growing, or the lag is over 2 minutes and the group does not commit.
    /// `doctor` sees growth only if its sampling interval (`-i`) is more than twice as long as the group's commit
    /// interval
    GrowingLag "growing_lag" GrowingLag Warning "group";
    /// A share group's [window](../queues.md#delivery) is full, and one unfinished record has blocked it for 10
    /// seconds\*
    BlockedShareWindow "blocked_share_window" GrowingLag Warning "group";
    /// A share group's members [do not fetch](../queues.md#operate-a-share-group) a partition with records\*
    UnfetchedSharePartition "unfetched_share_partition" GrowingLag Warning "group";
    /// [Dead letters](../queues.md#dead-letters) cannot be written\*
    FailingDeadLetters "failing_dead_letters" GrowingLag Warning "group";
    /// A group's unread records have reached 80 percent of `retention.ms` in age, or 80 percent of `retention.bytes` in size
    LagNearRetention "lag_near_retention" LagNearRetention Warning "group";
    /// Retention has deleted records that a group had not read
    UnreadRecordsDeleted "unread_records_deleted" LagNearRetention Warning "group";
    /// A group's committed offset lies beyond the end of its partition
    OffsetBeyondEnd "offset_beyond_end" LagNearRetention Warning "group";
    /// A group's unread records on one broker add up to at least half of that broker's memory\*
    LagBeyondPageCache "lag_beyond_page_cache" LagBeyondPageCache Warning "group";
    /// Fetches miss the page cache. This is detected only on connections without TLS\*
    ReadsFromDisk "reads_from_disk" LagBeyondPageCache Warning "client";
    /// A busy partition receives at least four times as many records as the topic's other partitions do on average
    HotPartition "hot_partition" HotPartition Warning "topic";
    /// The number of partitions that a broker leads differs from the brokers' average by more than 50 percent and by more than
    /// ten partitions
    SkewedLeaders "skewed_leaders" HotPartition Warning "cluster";
    /// A broker has no replicas, although an even spread would give it at least ten
    EmptyBroker "empty_broker" HotPartition Warning "broker";
    /// One broker's disks are at least 20 percentage points fuller than another broker's. Only the space that partition
    /// logs take is counted. The fuller broker must also store at least 1.25 times as many bytes. A gap that is due to
    /// a single large log is not reported
    UnevenBrokerDisks "uneven_broker_disks" HotPartition Warning "broker";
    /// One of a broker's disks is at least 20 percentage points fuller than another. Only the space that partition logs
    /// take is counted. The fuller disk must also store at least 1.25 times as many bytes. A gap that is due to a
    /// single large log is not reported
    UnevenLogDirs "uneven_log_dirs" HotPartition Warning "broker";
    /// A partition receives at least 250 batches per second, and the average batch has fewer than two records and is under
    /// 1 KiB\*
    SmallBatches "small_batches" SmallBatches Warning "topic";
    /// A topic rejected records for their size\*
    OversizedRecords "oversized_records" OversizedRecords Critical "topic";
    /// A broker disconnected a client for the size of a request\*
    OversizedRequests "oversized_requests" OversizedRecords Critical "client";
    /// A topic has one replica, though the cluster has several brokers
    SingleReplica "single_replica" WeakReplication Warning "cluster";
    /// An [internal topic](../clusters.md#internal-topics) has fewer replicas than configured\*
    ShortInternalTopic "short_internal_topic" WeakReplication Warning "cluster";
    /// A replicated topic has `min.insync.replicas=1`, though the cluster has three brokers or more
    MinIsrTooLow "min_isr_too_low" WeakReplication Warning "cluster";
    /// A replicated topic needs all its replicas to meet `min.insync.replicas`, so restarting one broker stops writes with
    /// `acks=all`
    MinIsrTooHigh "min_isr_too_high" WeakReplication Warning "cluster";
    /// Partitions stay without a leader
    OfflinePartitions "offline_partitions" UnavailableReplicas Critical "cluster";
    /// Partitions stay below `min.insync.replicas`
    UnderMinIsr "under_min_isr" UnavailableReplicas Critical "cluster";
    /// Partitions stay under-replicated, but still meet `min.insync.replicas`
    UnderReplicated "under_replicated" UnavailableReplicas Warning "cluster";
    /// No controller answers
    NoActiveController "no_active_controller" UnavailableReplicas Critical "cluster";
    /// The end of a voter's [journal](../quorum.md#files) is damaged\*
    DamagedVoterJournal "damaged_voter_journal" UnavailableReplicas Critical "cluster";
    /// A broker's [clock](../recovery.md#a-clock-is-wrong) has jumped, or differs from the others'\*
    WrongClock "wrong_clock" UnavailableReplicas Warning "broker";
    /// A broker has [corrupt records](../recovery.md#records-are-corrupt)\*
    CorruptRecords "corrupt_records" UnavailableReplicas Critical "broker";
    /// A segment is lost, and no replica has it\*
    LostRecords "lost_records" UnavailableReplicas Warning "broker";
    /// While [replaying its journal](../durability.md#replay), a broker found records that fit none of its logs, and has
    /// kept them\*
    UnplacedRecords "unplaced_records" UnavailableReplicas Critical "broker";
    /// A broker cannot restore [files that were taken away](../recovery.md#files-are-taken-away)\*
    RemovedFiles "removed_files" UnavailableReplicas Critical "broker";
    /// A broker has repaired corrupt records within a day\*
    RepairedRecords "repaired_records" UnavailableReplicas Warning "broker";
    /// A partition's [oldest records](../recovery.md#a-replica-starts-later-than-the-others) may exist only on a replica
    /// that does not answer\*
    DoubtedLogStart "doubted_log_start" UnavailableReplicas Warning "broker";
    /// A replica's log does not open\*
    OfflineReplicas "offline_replicas" UnavailableReplicas Critical "broker";
    /// Replicas wait for a [missing log directory](../operations.md#replace-a-disk)\*
    MissingLogDir "missing_log_dir" UnavailableReplicas Critical "broker";
    /// A broker ignores one of its settings. A new node with the same setting would [refuse to
    /// start](../kafka.md#refused-features)\*
    IgnoredSetting "ignored_setting" UnavailableReplicas Warning "broker";
    /// A replica is offline until its producer snapshot is restored from tiered storage\*
    AwaitedSnapshot "awaited_snapshot" UnavailableReplicas Critical "broker";
    /// A replica's disk is [stalled or full](../recovery.md#a-disk-is-stalled-or-full)\*
    StalledOrFullDisk "stalled_or_full_disk" UnavailableReplicas Warning "broker";
    /// A broker has no tiered storage configured, so it keeps its replicas of tiered topics offline\*
    MissingRemoteStorage "missing_remote_storage" UnavailableReplicas Critical "broker";
    /// Transfers to or from [tiered storage](../tiered-storage.md) fail\*
    FailingRemoteStorage "failing_remote_storage" UnavailableReplicas Warning "broker";
    /// More than two segments per partition are waiting to be uploaded, and the backlog does not shrink\*
    UploadBacklog "upload_backlog" UnavailableReplicas Warning "broker";
    /// An object in tiered storage is damaged or missing\*
    DamagedRemoteObject "damaged_remote_object" UnavailableReplicas Critical "broker";
    /// A tiered partition's older records are not in any known remote segment\*
    MissingRemoteSegments "missing_remote_segments" UnavailableReplicas Critical "broker";
    /// A replica [cannot lead](../tiered-storage.md#a-lost-log) until it learns where its records in tiered storage end\*
    AwaitedRemoteStorage "awaited_remote_storage" UnavailableReplicas Critical "broker";
    /// Remote segments are [condemned](../tiered-storage.md#condemned-segments) or hidden\*
    CondemnedRemoteSegments "condemned_remote_segments" UnavailableReplicas Warning "broker";
    /// The source of a [mirror](../mirroring.md#when-the-source-contradicts-the-copy) contradicts the copy\*
    StoppedMirror "stopped_mirror" UnavailableReplicas Critical "cluster";
    /// A mirror is more than a minute behind its source, or fails to copy topics, group offsets or ACLs\*
    LaggingMirror "lagging_mirror" GrowingLag Warning "cluster";
    /// The schema registry has used up its [memory](../registry.md#memory)\*
    FullSchemaRegistry "full_schema_registry" UnavailableReplicas Critical "broker";
    /// A [certificate](../security.md#expiry) has expired, or is due for renewal\*
    ExpiringCertificate "expiring_certificate" UnavailableReplicas Warning "broker";
    /// A [new key store or trust store](../security.md#replacing-certificates) is refused, and would not work after a restart\*
    UnusableRenewal "unusable_renewal" UnavailableReplicas Warning "broker";
    /// A node cannot renew its [Kerberos](sasl.md#kerberos) ticket\*
    UnrenewedTicket "unrenewed_ticket" UnavailableReplicas Warning "broker";
    /// A listener's keytab cannot be used\*
    UnusableKeytab "unusable_keytab" UnavailableReplicas Critical "broker";
    /// A node's [trial of a restart](../clusters.md#restart-trials) has failed twice\*
    FailedRestartTrial "failed_restart_trial" UnavailableReplicas Critical "broker";
    /// `doctor` cannot reach an advertised address
    UnreachableBroker "unreachable_broker" AdvertisedAddress Critical "broker";
    /// Clients bootstrap, but never reach an advertised address\*
    StrandedClients "stranded_clients" AdvertisedAddress Critical "cluster";
    /// A transaction has blocked consumers for 30 seconds
    BlockingTransaction "blocking_transaction" BlockingTransaction Warning "transaction";
    /// A transaction has blocked consumers for 30 seconds, and no transaction coordinator lists it
    HangingTransaction "hanging_transaction" BlockingTransaction Critical "transaction";
}

const RULES: &[fn(&Observation) -> Vec<Finding>] = &[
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
    replication::unavailable_replicas,
    quorum::no_active_controller,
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
    archives::archives,
    tiers::missing_stores,
    mirrors::mirrors,
];

pub(crate) fn findings(seen: &Observation) -> Vec<Finding> {
    let mut findings: Vec<Finding> = RULES.iter().flat_map(|rule| rule(seen)).collect();
    findings.sort_by_key(|finding| (finding.severity, finding.check));
    findings
}

/// Only the findings about records, voters, settings and credentials that the brokers' reports show at one moment.
pub(crate) fn reported(seen: &Observation) -> Vec<Finding> {
    let rules = [
        quorum::damaged_journals,
        replicas::corrupt_records,
        replicas::lost_records,
        replicas::unplaced_records,
        replicas::removed_files,
        replicas::doubted_starts,
        replicas::offline,
        replication::short_internal_topics,
        health::ignored_settings,
        health::wrong_clocks,
        tiers::remote_storage,
        registry::full,
        certificates::expiring,
        certificates::unusable_renewals,
        kerberos::unrenewed_tickets,
        kerberos::unusable_keytabs,
        restarts::failed_trials,
    ];
    rules.iter().flat_map(|rule| rule(seen)).collect()
}

/// Only the findings about uneven leaders, replicas and bytes, which need no interval.
pub(crate) fn imbalances(seen: &Observation) -> Vec<Finding> {
    let rules = [
        balance::skewed_leaders,
        balance::empty_brokers,
        balance::uneven_brokers,
        balance::uneven_directories,
    ];
    rules.iter().flat_map(|rule| rule(seen)).collect()
}
