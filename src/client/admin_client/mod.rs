//! The blocking admin client of the command line, the console and the doctor.
//!
//! ```text
//! connections    connections by address, and routing to a node, the controller or any broker
//! coordinators   coordinator lookup, and retries while a coordinator moves
//! deadline       time limits and the backoff between attempts
//! outcome        error codes as data
//! aborted        the batches that `read_committed` skips
//! parallel       queries to several brokers at once
//! snapshot       the state of a cluster, put together from several calls
//! the others     the calls, one file per subject
//! ```
//!
//! A call is a method of [`AdminClient`] that builds one request, sends it once to the broker that the caller names,
//! and returns owned results. `Err` means that no response was read. The error codes of a response are returned as
//! [`Outcome`]s, because the tools word them differently, and some carry on without the failed part.

mod aborted;
mod archives;
mod balancer;
mod cluster;
mod configs;
mod connections;
mod coordinators;
mod deadline;
mod events;
mod groups;
mod health;
mod history;
mod internal_topics;
mod log_dirs;
mod marks;
mod mirror_settings;
mod mirrors;
mod named;
mod offsets;
mod outcome;
mod parallel;
mod quorum_health;
mod quotas;
mod records;
mod replica_offsets;
mod replicas;
mod restart_trial;
mod schema_registry;
mod security;
mod share_groups;
mod share_windows;
mod snapshot;
mod streams_groups;
#[cfg(test)]
mod tests;
mod timeline;
mod topic_groups;
mod topics;
mod transactions;
mod writeback;

pub use aborted::Aborted;
pub use archives::{ArchiveIssue, ArchiveIssueKind, RECLAIM_ENABLE};
pub use balancer::{BalancerStatus, BrokerBalance, BrokerShare, PartitionMove};
pub use cluster::{Cluster, ClusterState, Quorum, describe_controllers};
pub use configs::{ConfigChange, ConfigDetails, ConfigProperty, resource};
pub use connections::{AdminClient, Routing, Sent, Settings, To, Unreachable};
pub use coordinators::{CoordinatorKey, is_moving};
pub use deadline::{Deadline, RETRY_BACKOFF};
pub use events::{AffectedPartition, AffectedTopic, Event, EventKind, EventPage, RebalanceDetails};
pub use groups::{CommittedOffset, Committer, Group, GroupKind, GroupMember, ListedGroup};
pub use health::{
    CertificateExpiry, DamagedSegment, DoubtedStart, ExtendedDiagnostics, HEALTH_SECTION, Health,
    LOST_DIRECTORY_IDS, OfflineReason, OfflineReplica, OffsetRange, RemoteHealth, RemovedFile,
    Repair, ShortTopic, SickReplica, UnplacedRecords, UnrenewedTicket, UploadBacklog,
};
pub use history::{History, HistoryEvent, Second, Stage, StagePercentiles, Stall, StallCause};
pub use internal_topics::{InternalTopic, InternalTopics, SCHEMAS_TOPIC_NAME};
pub use log_dirs::LogDir;
pub use marks::{DECOMMISSION, MAINTENANCE, Marks};
pub use mirror_settings::{
    EPOCH_HEADROOM, EPOCH_HEADROOM_MIN, MIRROR_PREFIX, MirrorDefinition, MirrorState,
    PRODUCER_ID_FLOOR, SCHEMA_ID_FLOOR, SecretProperties, mirror_key, mirror_topic,
};
pub use mirrors::{
    CopyState, MirrorCall, MirrorHost, MirrorMetrics, MirrorReply, MirrorService, MirrorTopic,
    MirrorView, MirroredPartition,
};
pub(crate) use offsets::list_offsets_request;
pub use offsets::{At, OffsetAt, Visibility, is_stale};
pub use outcome::{ByName, ByPartition, Outcome, check_all};
pub use parallel::in_parallel;
pub use quorum_health::{QUORUM_TIMEOUT, QuorumHealth};
pub use quotas::{ClientQuota, QuotaEntity};
pub use records::{FetchLimits, Fetched, Produced, Wanted};
pub use replica_offsets::{LeaderReports, PartitionOffsets, ReplicaOffset};
pub use replicas::{EligibleLeaders, Reassignment, Reassignments};
pub use restart_trial::{RestartTrial, TRIAL_SECTION, TrialFailure, TrialStep};
pub use schema_registry::{RestRequest, RestResponse};
pub use security::AclBinding;
pub use share_groups::ShareOffset;
pub use share_windows::{OldestShareRecord, SHARE_WINDOWS_MAX, SharePartitionWindow};
pub use snapshot::{
    Availability, Degraded, MIN_ISR, OffsetLookup, ReplicaCounts, Snapshot, Source, present,
};
pub use streams_groups::MemberTasks;
pub use timeline::{EventFilter, EventReader, IncompleteNode, MissingNode, Timeline};
pub use topic_groups::{TopicGroup, group_by_topic};
pub use topics::{CreatedTopic, PartitionState, TopicState};
pub use transactions::{ListedTransactions, OPEN_STATES, Transaction, TransactionFilter};
pub use writeback::{LogDirWriteback, WRITEBACK_SECTION, Writeback};

use millstream_formats::internal::ColdSort;
use millstream_formats::sorted::SortedMap;
use millstream_formats::wire::Str;

/// A partition by its topic's name.
pub type Part = (String, i32);
/// Partitions by topic.
pub type Parts = SortedMap<String, Vec<i32>>;

/// Groups values by key, such as partitions by leader. Each group keeps its order.
pub fn group_by<K: Ord, V>(pairs: impl IntoIterator<Item = (K, V)>) -> SortedMap<K, Vec<V>> {
    let mut groups: SortedMap<K, Vec<V>> = SortedMap::new();
    for (key, value) in pairs {
        groups.entry(key).or_default().push(value);
    }
    groups
}

/// The topics of a request: one for each run of partitions with the same topic name.
fn by_topic<'a, V: Copy, P>(
    partitions: &[(&'a str, i32, V)],
    entry: impl Fn(i32, V) -> P,
) -> impl Iterator<Item = (Str<'a>, Vec<P>)> {
    partitions.chunk_by(|a, b| a.0 == b.0).map(move |run| {
        let entries = run.iter().map(|&(_, index, value)| entry(index, value));
        (run[0].0.into(), entries.collect())
    })
}

/// Merges the entries of each topic, and sorts its partitions.
fn sorted_parts<'a>(topics: impl IntoIterator<Item = (Str<'a>, Vec<i32>)>) -> Parts {
    let mut parts = Parts::new();
    for (name, indexes) in topics {
        let known = parts.entry(name.into_owned()).or_default();
        known.extend(indexes);
        known.cold_sort();
    }
    parts
}

fn strings(names: &[impl AsRef<str>]) -> Vec<Str<'_>> {
    names.iter().map(|name| name.as_ref().into()).collect()
}

fn owned(text: Str<'_>) -> Str<'static> {
    text.into_owned().into()
}
