//! The members of a Millstream broker's diagnostics that the released `Diagnostics` has no fields for.

use super::{AdminClient, QuorumHealth, To, resource};
use crate::Result;
use crate::diagnostics::Sections;
use millstream_formats::internal::ColdSort;
use millstream_formats::types::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The section of DescribeDiagnostics that holds the [`ExtendedDiagnostics`].
pub const HEALTH_SECTION: Sections = Sections(1 << 7);

/// Each member is missing from the releases before it.
#[derive(Deserialize)]
pub struct ExtendedDiagnostics {
    /// `io_uring` or `epoll`.
    pub io_backend: Option<String>,
    /// The state of its replicas and its clock.
    pub health: Option<Health>,
    /// The share partitions that it leads and has loaded: at most 1,000, those with trouble first.
    #[serde(default)]
    pub share_partitions: Vec<super::SharePartitionWindow>,
}

/// What one broker knows to be wrong with its replicas and its clock.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// Corrupt records that are not repaired yet.
    pub corrupt: Vec<OffsetRange>,
    /// Records of lost segments that no other replica has.
    pub lost: Vec<OffsetRange>,
    /// Journaled records that a replay could not place in a log.
    pub unplaced: Vec<UnplacedRecords>,
    /// Files that were taken away under the broker, and that it has not restored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<RemovedFile>,
    /// The newest repairs since the broker's start.
    pub repairs: Vec<Repair>,
    /// Replicas whose disk is stalled or full.
    pub sick: Vec<SickReplica>,
    /// The log directories that complete no writes, or do not report their free space.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stalled_log_dirs: Vec<String>,
    /// Replicas whose logs do not open, although their log directories work.
    pub offline: Vec<OfflineReplica>,
    /// Partitions that it leads, and whose oldest records may be only on replicas that do not answer.
    pub doubted_starts: Vec<DoubtedStart>,
    /// The metadata quorum, if the node is also one of several controllers.
    pub quorum: Option<QuorumHealth>,
    /// Logs with closed segments of which no complete scrub is known.
    pub unscrubbed_logs: u64,
    /// The oldest end of any other log's last complete scrub.
    pub oldest_scrub_at_ms: Option<i64>,
    /// How far the clock is ahead of the time that retention goes by.
    pub clock_ahead_ms: u64,
    /// How far it is behind the time that has passed, or the other brokers.
    pub clock_behind_ms: u64,
    /// The memory budget of its schema registry in bytes, if the schemas have used it up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exhausted_registry_bytes: Option<u64>,
    /// The stores of its TLS listeners.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<CertificateExpiry>,
    /// The listeners for which it cannot renew the Kerberos tickets that it logs in to other nodes with.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unrenewed_tickets: Vec<UnrenewedTicket>,
    /// A line for each listener whose keytab cannot be used.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unusable_keytabs: Vec<String>,
    /// Its last trial of a restart. Releases before 0.1.6 make none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart_trial: Option<super::RestartTrial>,
    /// A line for each setting that it ignores, and that would prevent a first start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignored_settings: Vec<String>,
    /// The coordinators' topics with fewer replicas than it is configured for, although there are enough brokers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub short_internal_topics: Vec<ShortTopic>,
    /// Its work with remote storage.
    pub remote: RemoteHealth,
}

/// The certificate that limits one store of a listener.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateExpiry {
    /// The listener's name.
    pub listener: String,
    /// Whether other nodes connect by that listener.
    pub is_between_nodes: bool,
    /// `key` or `trust`.
    pub store: String,
    /// The certificate's subject, quoted.
    pub subject: String,
    /// The start of its validity, in seconds since the Unix epoch.
    pub not_before: i64,
    /// The end.
    pub not_after: i64,
    /// The seconds until then by the node's clock. Negative once it has expired.
    pub remaining_seconds: i64,
    /// Why the listener's store files are not loaded, and would not work after a restart either.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unusable_renewal: Option<String>,
}

impl CertificateExpiry {
    /// Whether peers reject it.
    pub fn has_expired(&self) -> bool {
        self.remaining_seconds < 0
    }

    /// Whether less than 30 days and less than a fifth of its lifetime are left. Issuers of short-lived certificates renew
    /// them before that.
    pub fn is_due(&self) -> bool {
        let lifetime = self.not_after.saturating_sub(self.not_before);
        self.remaining_seconds < (lifetime / 5).clamp(0, 30 * 86_400)
    }
}

/// A node's Kerberos ticket whose last renewal has failed.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct UnrenewedTicket {
    /// The listener's name.
    pub listener: String,
    /// The error, with its remedy.
    pub cause: String,
    /// The seconds until the ticket expires, or 0 afterwards.
    pub remaining_seconds: u64,
}

/// A broker's uploads to remote storage and its downloads.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoteHealth {
    /// Partitions whose last upload or deletion has failed.
    pub failing_partitions: u64,
    /// One of those failures. It may name any topic of `backlogs`.
    pub last_error: Option<String>,
    /// Downloads that have failed since the broker's start.
    pub read_errors: u64,
    /// Remote segments in which a download has found damage, or of which an object is missing.
    pub damaged: Vec<DamagedSegment>,
    /// An entry for each tiered topic and each shard that leads partitions of it.
    pub backlogs: Vec<UploadBacklog>,
    /// The partitions that it leads whose remote tier needs attention.
    pub archives: Vec<super::ArchiveIssue>,
    /// The topics, sorted, whose replicas it keeps offline because it has no store.
    pub unserved_topics: Vec<String>,
}

/// A remote segment that cannot be read although the store responds.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct DamagedSegment {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// The bytes of the segment file.
    pub bytes: u64,
    /// The key of its objects, without their suffixes.
    pub key: String,
    /// What the download found.
    pub cause: String,
    /// Whether that is a missing object.
    pub is_missing: bool,
}

/// Closed segments that are not uploaded yet.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct UploadBacklog {
    /// Their topic.
    pub topic: String,
    /// Their number.
    pub segments: u64,
    /// Their size.
    pub bytes: u64,
    /// The size of the segments that are in remote storage. Releases before 0.1.4 do not report it.
    pub uploaded_bytes: Option<u64>,
}

/// Records of one partition.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct OffsetRange {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
}

/// Journaled records that fit no log.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct UnplacedRecords {
    /// The topic, or its id if the name is unknown.
    pub topic: String,
    /// Their quarantine entry, or their journal if none could be written.
    pub path: String,
}

/// Corrupt records that were replaced.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Repair {
    /// Which.
    pub range: OffsetRange,
    /// The broker that had them intact.
    pub source: i32,
    /// When.
    pub at_ms: i64,
}

/// A replica that cannot write.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct SickReplica {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// `stalled` or `full`.
    pub state: String,
}

/// A file that was removed or replaced while a broker had it in use.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RemovedFile {
    /// The topic, if it is a partition's segment.
    pub topic: Option<String>,
    /// Where it belongs.
    pub path: String,
    /// Why it is not restored.
    pub cause: String,
}

/// A topic with too few replicas.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ShortTopic {
    /// The topic.
    pub topic: String,
    /// The fewest replicas of any of its partitions.
    pub replicas: u32,
    /// The configured replication factor.
    pub wanted: u32,
}

/// The broker property that gives up the records of missing log directories.
pub const LOST_DIRECTORY_IDS: &str = "millstream.lost.directory.ids";

/// A replica whose log does not open.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct OfflineReplica {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// What it waits for.
    pub reason: OfflineReason,
    /// The last failure, the id of the missing log directory, or empty.
    pub cause: String,
}

/// See [`OfflineReplica`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OfflineReason {
    /// It needs a producer snapshot from the remote tier.
    Snapshot,
    /// It has lost records that others rely on, and waits for a restart.
    ShortLog,
    /// Its log directory is missing, and no other replica is known to have its records.
    MissingDirectory,
    /// Opening it is retried.
    #[default]
    #[serde(other)]
    Other,
}

/// Offsets before a leader's log start offset that nothing is known to have deleted.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct DoubtedStart {
    /// The offsets.
    pub range: OffsetRange,
    /// The brokers of the replicas that may have them.
    pub awaited: Vec<i32>,
}

impl fmt::Display for OffsetRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "offsets {} to {} of {}-{}",
            self.first, self.last, self.topic, self.partition
        )
    }
}

impl Health {
    /// Adds the part of another shard.
    pub fn add(&mut self, other: &Health) {
        self.corrupt.extend_from_slice(&other.corrupt);
        self.lost.extend_from_slice(&other.lost);
        self.unplaced.extend_from_slice(&other.unplaced);
        self.removed.extend_from_slice(&other.removed);
        self.repairs.extend_from_slice(&other.repairs);
        self.sick.extend_from_slice(&other.sick);
        self.stalled_log_dirs
            .extend_from_slice(&other.stalled_log_dirs);
        self.offline.extend_from_slice(&other.offline);
        self.doubted_starts.extend_from_slice(&other.doubted_starts);
        self.certificates.extend_from_slice(&other.certificates);
        self.unusable_keytabs
            .extend_from_slice(&other.unusable_keytabs);
        self.unrenewed_tickets
            .extend_from_slice(&other.unrenewed_tickets);
        self.ignored_settings
            .extend_from_slice(&other.ignored_settings);
        self.short_internal_topics
            .extend_from_slice(&other.short_internal_topics);
        self.quorum = self.quorum.take().or_else(|| other.quorum.clone());
        self.restart_trial = (self.restart_trial.take()).or_else(|| other.restart_trial.clone());
        self.unscrubbed_logs += other.unscrubbed_logs;
        self.oldest_scrub_at_ms = self
            .oldest_scrub_at_ms
            .into_iter()
            .chain(other.oldest_scrub_at_ms)
            .min();
        self.clock_ahead_ms = self.clock_ahead_ms.max(other.clock_ahead_ms);
        self.clock_behind_ms = self.clock_behind_ms.max(other.clock_behind_ms);
        self.exhausted_registry_bytes = self
            .exhausted_registry_bytes
            .or(other.exhausted_registry_bytes);
        let (remote, other) = (&mut self.remote, &other.remote);
        remote.failing_partitions += other.failing_partitions;
        remote.last_error = remote
            .last_error
            .take()
            .or_else(|| other.last_error.clone());
        remote.read_errors += other.read_errors;
        remote.damaged.extend_from_slice(&other.damaged);
        remote.backlogs.extend_from_slice(&other.backlogs);
        remote.archives.extend_from_slice(&other.archives);
        remote
            .unserved_topics
            .extend_from_slice(&other.unserved_topics);
        remote.unserved_topics.cold_sort();
        remote.unserved_topics.dedup();
    }
}

impl AdminClient {
    /// The extended diagnostics of a broker that serves them.
    ///
    /// # Errors
    /// The request has failed, or needs Describe on the cluster.
    pub fn extended_diagnostics(&mut self, to: To) -> Result<ExtendedDiagnostics> {
        self.with_connection(to, |connection| {
            connection.describe_diagnostics(HEALTH_SECTION, None)
        })
    }

    /// What a broker reports; `None` if it does not answer, is not Millstream's, or denies Describe on the cluster.
    ///
    /// Apache Kafka logs a request for diagnostics as an error, so a property of Millstream's is looked up first. If the
    /// broker denies that, it is asked only if it `is_suspect`.
    pub fn reported_health(&mut self, node: NodeId, is_suspect: bool) -> Option<Health> {
        let (names, keys) = ([node.to_string()], ["num.shards"]);
        let described = self.config_values(To::Node(node), resource::BROKER, &names, &keys);
        let may_ask = described.ok()?.iter().all(|(_, it)| {
            if it.code.is_none() {
                !it.value.is_empty()
            } else {
                is_suspect
            }
        });
        if !may_ask {
            return None;
        }
        self.extended_diagnostics(To::Node(node)).ok()?.health
    }
}
