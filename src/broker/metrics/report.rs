//! What a shard tells of itself: plain data that a reader may keep, add and compare.

use super::histogram::{Histogram, Snapshot};
use super::listeners::{Software, Turnover};
use super::logs::{Replicated, Traffic};
use super::remote_writes::RemoteWriteReport;
use super::requests::{Authentications, Counters, ShardTraffic};
use super::table::Readings;
use crate::sorted::SortedMap;
use crate::types::{InSyncChanges, LeaderEpoch, NodeId, Offset, Outlook, ShardId, TopicId};
use millstream_client::internal::Health;
use std::ops::AddAssign;
use std::sync::Arc;

/// All metrics of one shard. A new counter needs no field here: a row of a [table](super::table) puts it in `readings`.
#[derive(Clone, Debug)]
pub(crate) struct ShardReport {
    pub(crate) core: Report,
    pub(crate) readings: Readings,
    /// Times besides those of `core.rows`, for Kafka's request metrics.
    pub(crate) substages: Vec<Row>,
    /// By the listener's index.
    pub(crate) turnover: Vec<Turnover>,
    /// A listener's index, a client software, and its open connections there.
    pub(crate) software: Vec<(usize, Software, u64)>,
    /// By the listener's index: the microseconds for which accepting was paused (shard 0).
    pub(crate) accept_pauses_us: Vec<u64>,
    /// The fetch responses and pushed frames from each leader, since the shard began to follow it.
    pub(crate) leader_responses: Vec<(NodeId, u64)>,
    /// The outcomes of logins.
    pub(crate) authentications: Authentications,
    /// Its exchanges with other shards.
    pub(crate) shard_traffic: ShardTraffic,
    pub(crate) shard_moves: ShardMoveCounters,
    pub(crate) io_backend: Option<&'static str>,
    pub(crate) shares: super::ShareReport,
    /// The topic and index of each partition whose compaction has failed or has had to skip a batch.
    pub(crate) uncleanable: Vec<(Arc<str>, i32)>,
    /// The disk space that spare segments hold ahead of their records.
    pub(crate) spare_bytes: u64,
    /// The broker's quarantine (shard 0).
    pub(crate) quarantine: Option<QuarantineReport>,
    /// The counters of the controller, on the shard that runs it.
    pub(crate) controller: Option<ControllerCounters>,
    /// The same counters of a controller in a quorum, whether it is active or not.
    pub(crate) voter: Option<ControllerCounters>,
    /// On the shard that runs a member of a quorum.
    pub(crate) quorum: Option<millstream_formats::internal::QuorumFigures>,
    pub(crate) client_quotas: Option<Arc<dyn super::QuotaSource>>,
    /// `millstream.metrics.names`.
    pub(crate) spelling: Option<String>,
    pub(crate) health: Health,
    pub(crate) remote_writes: RemoteWriteReport,
    /// Whether they are waits, their cause, and their total.
    pub(crate) stalls: Vec<(
        bool,
        millstream_client::internal::StallCause,
        super::StallTotal,
    )>,
}

impl ShardReport {
    /// The stages and their parts.
    pub(crate) fn all_rows(&self) -> impl Iterator<Item = &Row> {
        self.core.rows.iter().chain(&self.substages)
    }
}

impl From<Report> for ShardReport {
    fn from(core: Report) -> ShardReport {
        ShardReport {
            core,
            readings: Readings::default(),
            substages: Vec::new(),
            turnover: Vec::new(),
            software: Vec::new(),
            accept_pauses_us: Vec::new(),
            leader_responses: Vec::new(),
            authentications: Authentications::default(),
            shard_traffic: ShardTraffic::default(),
            shard_moves: ShardMoveCounters::default(),
            io_backend: None,
            shares: Default::default(),
            uncleanable: Vec::new(),
            spare_bytes: 0,
            quarantine: None,
            controller: None,
            voter: None,
            quorum: None,
            client_quotas: None,
            spelling: None,
            health: Health::default(),
            remote_writes: RemoteWriteReport::default(),
            stalls: Vec::new(),
        }
    }
}

/// The partitions that have moved between this shard and others since the start.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct ShardMoveCounters {
    pub(crate) arrived: u64,
    pub(crate) departed: u64,
    /// Departures that were given up.
    pub(crate) abandoned: u64,
    /// The longest time for which this shard has held a request.
    pub(crate) longest_wait_us: u64,
    /// On shard 0: the number of active shards, and how often it has changed.
    pub(crate) active_shards: u16,
    pub(crate) activations: u64,
}

/// Reads of the remote tier since the start, and the size of their cache.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct RemoteReadCounters {
    pub(crate) fetch_requests: u64,
    pub(crate) fetch_errors: u64,
    pub(crate) fetch_bytes: u64,
    pub(crate) cache_hits: u64,
    pub(crate) cache_misses: u64,
    pub(crate) cache_bytes: u64,
    pub(crate) cached_indexes: u64,
}

/// Group commits since the start.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct JournalCounters {
    pub(crate) commits: u64,
    /// Flushes of partitions that the commits have served.
    pub(crate) flushes: u64,
    pub(crate) bytes: u64,
    /// Flushes that bypassed a journal because it was full or could not be written.
    pub(crate) overflows: u64,
}

/// What a shard has staged.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct StagingCounters {
    pub(crate) appends: u64,
    pub(crate) journal_writes: u64,
    pub(crate) segment_writes: u64,
    /// Appends that bypassed a journal because it was full.
    pub(crate) overflows: u64,
}

/// What has happened since the controller started.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ControllerCounters {
    /// Unclean leader elections.
    pub unclean_elections: u64,
    /// Failed writes of the metadata log and its snapshots.
    pub metadata_errors: u64,
}

/// One shard, at one moment.
#[derive(Clone, Debug)]
pub struct Report {
    /// Which.
    pub shard: ShardId,
    /// When, microseconds on the monotonic clock.
    pub at_us: u64,
    /// What its connections have moved.
    pub counters: Counters,
    /// Connections that are open, by listener.
    pub connections: Vec<u64>,
    /// Produce requests that wait for their batches.
    pub produces_waiting: u64,
    /// Fetch requests that wait for records.
    pub fetches_waiting: u64,
    /// Fetch sessions that are open.
    pub fetch_sessions: u64,
    /// How long things took.
    pub rows: Vec<Row>,
    /// Every API that was asked for.
    pub apis: Vec<ApiReport>,
    /// Every topic with a partition here, or of which records left from here.
    pub topics: SortedMap<Arc<str>, Traffic>,
    /// The traffic of topics that are gone.
    pub gone: Traffic,
    /// Every partition here.
    pub logs: Vec<LogReport>,
    /// Old segments that were deleted.
    pub segments_deleted: u64,
    /// Records that came from leaders.
    pub replicated: Replicated,
    /// Changes of in-sync sets.
    pub in_sync_changes: InSyncChanges,
    /// This broker, as the cluster knows it (shard 0).
    pub member: Option<MemberReport>,
    /// The cluster as its controller knows it (shard 0).
    pub cluster: Option<ClusterReport>,
}

/// How long one stage took.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Row {
    /// The stage, as in [`crate::metrics`].
    pub stage: &'static str,
    /// The requests that it is of; empty where it is of all.
    pub class: &'static str,
    /// What one unit of the values is, in nanoseconds.
    pub unit_ns: u64,
    /// How often which time.
    pub values: Snapshot,
}

impl Row {
    pub(super) fn of_us(stage: &'static str, class: &'static str, values: &Histogram) -> Row {
        Row {
            stage,
            class,
            unit_ns: 1_000,
            values: values.snapshot(),
        }
    }

    pub(super) fn of_ns(stage: &'static str, values: &Histogram) -> Row {
        Row {
            unit_ns: 1,
            ..Row::of_us(stage, "", values)
        }
    }
}

/// One API.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ApiReport {
    /// Kafka's number for it.
    pub key: i16,
    /// Requests begun, by version.
    pub versions: Vec<(i16, u64)>,
    /// Responses that tell an error, by the code of the first.
    pub errors: Vec<(i16, u64)>,
    /// From the arrival of a request to the last byte of its answer, microseconds.
    pub total_us: Snapshot,
}

/// One partition.
#[derive(Clone, PartialEq, Debug)]
pub struct LogReport {
    /// Its topic's name.
    pub topic: Arc<str>,
    /// Its topic's id.
    pub topic_id: TopicId,
    /// Its index.
    pub partition: i32,
    /// Bytes of its segments.
    pub bytes: u64,
    /// First offset.
    pub log_start: Offset,
    /// Offset behind the last record that may be read.
    pub high_watermark: Offset,
    /// Offset behind the last record.
    pub log_end: Offset,
    /// What of it a power cut would take.
    pub unsynced: Unsynced,
    /// Its segments.
    pub segments: usize,
    /// Whether its storage has failed.
    pub is_offline: bool,
    /// Its replicas.
    pub replicas: usize,
    /// Those in sync.
    pub insync_replicas: usize,
    /// How many are to be in sync: `min.insync.replicas`, or all replicas if those are fewer.
    pub insync_replicas_min: usize,
    /// Whether this broker leads it.
    pub is_led: bool,
    /// Whether a reassignment gives it other replicas.
    pub is_reassigning: bool,
    /// Committed records that this replica lacks, where another broker leads it.
    pub lag: u64,
    /// The replicas that follow this one.
    pub followers: Vec<FollowerReport>,
    /// The index of its log directory.
    pub log_dir: usize,
    /// Its size in percent of `retention.bytes`; 0 without that bound.
    pub retention_percent: u64,
    /// What is to be expected of it.
    pub outlook: Outlook,
}

/// A replica on another broker, as the leader knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerReport {
    /// The broker.
    pub broker: NodeId,
    /// Records that it lacks.
    pub records: u64,
    /// Milliseconds since it had everything; nothing if it never had, under this leader.
    pub ms: Option<u64>,
}

/// What is acknowledged and not known to be on the disk: a power cut would take it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Unsynced {
    /// Records.
    pub records: u64,
    /// Their bytes.
    pub bytes: u64,
    /// For how long the oldest of them has been so, milliseconds.
    pub ms: u64,
}

impl AddAssign for Unsynced {
    fn add_assign(&mut self, other: Unsynced) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.ms = self.ms.max(other.ms);
    }
}

/// The quarantine of all log directories, as the last sweep left it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct QuarantineReport {
    /// Entries that will expire.
    pub entries: usize,
    /// The bytes of their segments.
    pub bytes: u64,
    /// The same of `-stray` directories that never expire.
    pub permanent_bytes: u64,
    /// Entries deleted for their age.
    pub evicted_by_age: u64,
    /// Entries deleted for the size limit.
    pub evicted_by_size: u64,
    /// Entries deleted because the disk was nearly full.
    pub evicted_by_disk: u64,
}

/// This broker among others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberReport {
    /// Kafka's number: 1 starting, 3 running, 6 about to leave.
    pub state: u8,
    /// Log directories whose disk has failed.
    pub log_dirs_offline: usize,
}

/// The cluster, of which this broker is the controller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterReport {
    /// Brokers in service.
    pub brokers_active: usize,
    /// Brokers out of service.
    pub brokers_fenced: usize,
    /// Topics.
    pub topics: usize,
    /// Partitions of all topics.
    pub partitions: usize,
    /// The epoch of the metadata log's leader.
    pub epoch: LeaderEpoch,
    /// The metadata log's end.
    pub log_end: Offset,
    /// Partitions without a leader.
    pub partitions_offline: usize,
    /// Partitions not led by their first replica.
    pub partitions_elsewhere: usize,
}
