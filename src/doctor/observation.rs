//! The facts that the rules judge: a cluster over an interval, or at one moment.

use crate::history::CauseTotal;
use crate::open_transaction::OpenTransaction;
use crate::quorum::QuorumState;
use millstream_client::Error;
use millstream_client::diagnostics::Diagnostics;
use millstream_client::internal::{
    GroupKind, Health, Marks, RemoteHealth, ShareOffset, SharePartitionWindow, Snapshot, present,
};
use millstream_mirror::MirrorStatus;
use std::collections::BTreeMap;

/// A topic's name and a partition's index.
pub(crate) type TopicPartition = (String, i32);

#[derive(Default)]
pub(crate) struct Observation {
    pub(crate) cluster_id: String,
    /// The end of the interval, on a broker's clock if one reports it.
    pub(crate) now_ms: i64,
    /// When each sample of offsets was taken, in seconds from the first.
    pub(crate) samples: Vec<f64>,
    /// At the end of the interval.
    pub(crate) snapshot: Snapshot,
    /// All brokers, including the fenced ones where the cluster lists them.
    pub(crate) registered: Vec<i32>,
    /// Those that were unfenced at the start of the interval.
    pub(crate) brokers: BTreeMap<i32, Broker>,
    pub(crate) topics: BTreeMap<String, Topic>,
    pub(crate) groups: BTreeMap<String, Group>,
    pub(crate) share_groups: BTreeMap<String, ShareGroup>,
    /// Transactions that were open for the whole interval, by partition and start offset.
    pub(crate) blockers: Vec<OpenTransaction>,
    /// `None` if it could not be observed.
    pub(crate) quorum: Option<QuorumState>,
    /// At the end of the interval.
    pub(crate) mirrors: Vec<MirrorStatus>,
    /// See [`crate::Status::to_drain`].
    pub(crate) to_drain: Option<i32>,
}

#[derive(Default)]
pub(crate) struct Broker {
    /// As advertised to the tool.
    pub(crate) address: String,
    /// Why the tool cannot reach the broker there.
    pub(crate) failure: Option<Error>,
    /// At the start and at the end of the interval.
    pub(crate) diagnostics: Option<[Diagnostics; 2]>,
    pub(crate) page_cache_bytes: Option<u64>,
    /// At the end of the interval.
    pub(crate) health: Health,
    /// `None` if it has not reported them.
    pub(crate) share_windows: Option<Vec<SharePartitionWindow>>,
    /// At the start of the interval, if a topic is tiered.
    pub(crate) first_remote: Option<RemoteHealth>,
    /// Its online log directories of known capacity.
    pub(crate) disks: Vec<Disk>,
    pub(crate) stalls: Stalls,
}

/// The stalls and waits in a broker's history; none if it keeps no history.
#[derive(Default)]
pub(crate) struct Stalls {
    /// The most that were active.
    pub(crate) shards: u16,
    /// The end of the history, on the broker's clock.
    pub(crate) now_ms: i64,
    pub(crate) length_ms: u64,
    /// The part of it in which any shard was mostly busy.
    pub(crate) loaded_ms: u64,
    pub(crate) causes: Vec<CauseTotal>,
}

/// A log directory.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) path: String,
    pub(crate) is_cordoned: bool,
    /// The size of its file system.
    pub(crate) total_bytes: f64,
    /// The size of all its logs, and of the largest.
    pub(crate) log_bytes: f64,
    pub(crate) largest_log_bytes: f64,
}

#[derive(Default)]
pub(crate) struct Topic {
    pub(crate) configs: BTreeMap<String, String>,
    pub(crate) partitions: BTreeMap<i32, Partition>,
}

#[derive(Default)]
pub(crate) struct Partition {
    pub(crate) leader: Option<i32>,
    pub(crate) replicas: Vec<i32>,
    /// The replicas that were out of sync at both ends of the interval.
    pub(crate) out_of_sync: Vec<i32>,
    /// Whether it had no leader at both ends of the interval.
    pub(crate) is_offline: bool,
    /// Whether its leader or its replicas changed during the interval.
    pub(crate) has_moved: bool,
    /// The high watermark at every sample, or empty.
    pub(crate) ends: Vec<i64>,
    pub(crate) start: Option<i64>,
    pub(crate) bytes: Option<u64>,
    /// The first offset whose record is younger than [`RETENTION_WARNING`] of `retention.ms`.
    pub(crate) first_safe: Option<i64>,
}

/// The part of its retention that an unread record may use up.
pub(crate) const RETENTION_WARNING: f64 = 0.8;

#[derive(Default)]
pub(crate) struct Group {
    pub(crate) coordinator: i32,
    pub(crate) kind: GroupKind,
    /// At the start and at the end of the interval.
    pub(crate) memberships: [Membership; 2],
    /// The committed offset at every sample.
    pub(crate) commits: BTreeMap<TopicPartition, Vec<i64>>,
}

#[derive(Clone, Default)]
pub(crate) struct Membership {
    /// Whether its members are consumers, and no rebalance is running.
    pub(crate) is_stable: bool,
    pub(crate) members: Vec<Member>,
}

#[derive(Clone, Default)]
pub(crate) struct Member {
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) assignment: Vec<TopicPartition>,
}

#[derive(Default)]
pub(crate) struct ShareGroup {
    pub(crate) coordinator: i32,
    /// By id, at the start and at the end of the interval.
    pub(crate) members: [BTreeMap<String, Member>; 2],
    /// At the start and at the end of the interval, if the group has members.
    pub(crate) offsets: [BTreeMap<TopicPartition, ShareOffset>; 2],
}

impl Observation {
    /// The length of the interval.
    pub(crate) fn seconds(&self) -> f64 {
        self.samples.last().copied().unwrap_or(0.0)
    }

    /// The brokers that an operator is draining. `None` if the cluster's settings cannot be read.
    pub(crate) fn marks(&self) -> Option<&Marks> {
        present(self.snapshot.marks.as_ref())
    }

    pub(crate) fn has_tiered_topics(&self) -> bool {
        let mut values = self
            .topics
            .values()
            .filter_map(|topic| topic.configs.get("remote.storage.enable"));
        values.any(|value| value == "true")
    }

    pub(crate) fn partition(&self, (topic, index): &TopicPartition) -> Option<&Partition> {
        self.topics.get(topic)?.partitions.get(index)
    }

    pub(crate) fn partition_mut(&mut self, topic: &str, index: i32) -> Option<&mut Partition> {
        self.topics.get_mut(topic)?.partitions.get_mut(&index)
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&str, i32, &Partition)> {
        self.topics.iter().flat_map(|(name, topic)| {
            let partitions = topic.partitions.iter();
            partitions.map(move |(index, partition)| (name.as_str(), *index, partition))
        })
    }

    /// The diagnostics at the end of the interval.
    pub(crate) fn diagnostics(&self) -> impl Iterator<Item = &Diagnostics> {
        let brokers = self.brokers.values();
        brokers.filter_map(|broker| Some(&broker.diagnostics.as_ref()?[1]))
    }
}

impl Broker {
    /// Whether it has accepted the connection, and then closed it.
    pub(crate) fn has_closed(&self) -> bool {
        matches!(self.failure, Some(Error::Closed { .. }))
    }
}

impl Topic {
    pub(crate) fn number(&self, setting: &str) -> Option<i64> {
        self.configs.get(setting)?.parse().ok()
    }

    /// Whether tiering is off, with the setting that turning it off requires.
    pub(crate) fn has_ended_tiering(&self) -> bool {
        let is_set = |setting: &str| self.configs.get(setting).is_some_and(|it| it == "true");
        is_set("remote.log.delete.on.disable") && !is_set("remote.storage.enable")
    }

    /// `retention.ms` or `retention.bytes`, if it is set and the cleanup policy applies it.
    pub(crate) fn retention(&self, setting: &str) -> Option<i64> {
        let deletes = self.configs.get("cleanup.policy")?.contains("delete");
        self.number(setting).filter(|limit| deletes && *limit >= 0)
    }
}

impl Partition {
    /// The records written between two samples.
    pub(crate) fn growth(&self, from: usize, to: usize) -> Option<i64> {
        Some(self.ends.get(to)? - self.ends.get(from)?)
    }

    /// The size of `records` at the partition's average.
    pub(crate) fn estimate_bytes(&self, records: i64) -> Option<f64> {
        let retained = self.ends.last()? - self.start?;
        let bytes = self.bytes.filter(|_| retained > 0)?;
        Some(bytes as f64 * records.min(retained) as f64 / retained as f64)
    }
}

impl Group {
    /// The members at the end of the interval.
    pub(crate) fn members(&self) -> &[Member] {
        &self.memberships[1].members
    }
}
