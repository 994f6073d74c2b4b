//! What the clients and the checks share: the controller's metadata, the promises made about each partition, and the
//! requests by which the operator has given records up. A broken promise is a panic: the run ends there.

use super::member::Assignments;
use super::promises::Promises;
use super::stored::Stored;
use super::{COMPACTED, SCRATCH};
use crate::history::RecordId;
use millstream::metadata::{Image, Resource};
use millstream::types::{PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::AddAssign;

/// A topic's id and a partition's index.
pub type PartitionKey = (TopicId, i32);

const CLOCK_LAG_MS: i64 = 50;

/// What the clients are to do.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Phase {
    /// Produce, consume and commit.
    #[default]
    Running,
    /// Get rid of what is produced, consume to the end, look at what is committed.
    Finishing,
}

/// How often each kind of event has happened.
#[derive(Clone, Default, Debug)]
pub struct Counts(pub BTreeMap<&'static str, u64>);

impl Counts {
    /// Counts events of one kind.
    pub fn add(&mut self, kind: &'static str, count: u64) {
        if count > 0 {
            *self.0.entry(kind).or_default() += count;
        }
    }

    /// Panics unless the runs of that many seeds have seen each kind of event.
    pub fn assert_covers(&self, kinds: &[&str], seeds: u64) {
        for kind in kinds {
            assert!(self.0.contains_key(kind), "no {kind} in {seeds} seeds");
        }
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        for (kind, count) in other.0 {
            self.add(kind, count);
        }
    }
}

/// The leader epochs that all shards of a machine have reached.
#[derive(Default)]
pub struct View {
    /// The machine's `node.id`.
    pub node: i32,
    /// The epoch of each partition.
    pub epochs: BTreeMap<PartitionKey, i32>,
}

impl View {
    /// The machine no longer acts in an epoch before this one.
    pub fn epoch(&self, key: PartitionKey) -> i32 {
        self.epochs.get(&key).copied().unwrap_or(0)
    }
}

/// The recipient of a request, as it was when the request was sent.
#[derive(Clone, Copy, Debug)]
pub struct Recipient {
    /// The partition that the request is about.
    pub key: PartitionKey,
    node: i32,
    epoch: i32,
}

/// A DeleteRecords request for [`SCRATCH`].
struct Deletion {
    offset: i64,
    /// The topic and its leader epoch when the response came. Until then the request may hit any.
    completed: Option<(TopicId, i32)>,
}

/// See the module.
#[derive(Default)]
pub struct Ledger {
    /// What the clients are to do.
    pub phase: Phase,
    /// The operator has stopped, while the clients go on.
    pub is_steady: bool,
    /// Clients that have done what the phase asks of them.
    pub done: BTreeSet<u32>,
    /// What the run amounted to.
    pub counts: Counts,
    /// The controller's durable metadata.
    pub image: Image,
    /// What each machine knows of it.
    pub views: Vec<View>,
    /// Requests for an unclean election that may still take effect: topic and partition.
    pub unclean_requests: Vec<(String, i32)>,
    /// Producers whose records stand once each and in order.
    pub idempotent: BTreeSet<u32>,
    /// When each partition has last acknowledged a record with acks=all, in microseconds.
    pub acknowledged_us: BTreeMap<i32, u64>,
    /// Partitions of which a replica has had a bit flipped.
    pub flipped: BTreeSet<i32>,
    /// What the members of the consumer group have been assigned.
    pub assignments: Assignments,
    /// The main topic's `retention.ms`, if records expire within the run.
    pub retention_ms: Option<i64>,
    /// The calendar, kept while records can expire. It lags by less than [`CLOCK_LAG_MS`].
    pub now_ms: i64,
    /// The timestamp with which each record of the main topic was first sent.
    pub sent_ms: BTreeMap<(PartitionKey, RecordId), i64>,
    /// Where each partition's log was last seen to start on a leader.
    pub log_starts: BTreeMap<PartitionKey, i64>,
    partitions: BTreeMap<PartitionKey, Promises>,
    deletions: Vec<Deletion>,
}

impl Ledger {
    /// The controller has made a decision.
    pub fn install(&mut self, image: Image) {
        for (topic, index, partition) in image.partitions() {
            let promises = self.promises((topic.id, index.0));
            if promises.led(partition.leader_epoch.0, partition.leader.0) {
                promises.name = format!("{}-{index}", topic.name);
                self.counts.add("leader epochs", 1);
            }
        }
        self.image = image;
    }

    /// The promises about a partition.
    pub fn promises(&mut self, key: PartitionKey) -> &mut Promises {
        self.partitions.entry(key).or_default()
    }

    /// Whether the partition has no committed record.
    pub fn is_empty(&self, key: PartitionKey) -> bool {
        let promises = &self.partitions[&key];
        promises.high_watermark == 0 && promises.end() == 0
    }

    /// The broker at that host (see `Brokers`), which is sent a request now.
    pub fn recipient(&self, host: i32, key: PartitionKey) -> Recipient {
        let view = &self.views[host as usize - 1];
        Recipient {
            key,
            node: view.node,
            epoch: view.epoch(key),
        }
    }

    /// The oldest epoch in which the recipient can have responded as the leader. It follows from the broker's own
    /// metadata, however stale the client's is.
    pub fn response_epoch(&self, recipient: Recipient) -> i32 {
        self.partitions[&recipient.key].epoch_led_by(recipient.node, recipient.epoch)
    }

    /// Whether the operator has accepted that the partition loses records to get a leader.
    pub fn allows_unclean_election(&self, topic: &str, index: i32) -> bool {
        let setting = "unclean.leader.election.enable";
        self.image.config_value(&Resource::topic(topic), setting) == Some("true")
            || self.unclean_requests.contains(&(topic.to_owned(), index))
    }

    /// A request to delete the records of [`SCRATCH`] before that offset is sent. Returns its number.
    pub fn begin_deletion(&mut self, offset: i64) -> usize {
        self.deletions.push(Deletion {
            offset,
            completed: None,
        });
        self.deletions.len() - 1
    }

    /// That request has its response, so it cannot delete what a later leader writes.
    pub fn complete_deletion(&mut self, number: usize) {
        let current = self.image.topic(SCRATCH).and_then(|topic| {
            let partition = topic.partitions.get(&PartitionIndex(0))?;
            Some((topic.id, partition.leader_epoch.0))
        });
        self.deletions[number].completed = Some(current.unwrap_or_default());
    }

    /// The highest offset before which the records of [`SCRATCH`] were to be deleted.
    pub fn deleted_before(&self) -> i64 {
        self.deletions.iter().map(|it| it.offset).max().unwrap_or(0)
    }

    /// Whether retention may have deleted a record.
    pub fn has_expired(&self, key: PartitionKey, id: Option<RecordId>) -> bool {
        let sent_ms = id.and_then(|id| self.sent_ms.get(&(key, id)));
        sent_ms
            .zip(self.retention_ms)
            .is_some_and(|(sent_ms, retention_ms)| {
                sent_ms + retention_ms <= self.now_ms + CLOCK_LAG_MS
            })
    }

    /// Releases a partition from its promises about such records.
    pub fn forget_expired(&mut self, key: PartitionKey) {
        let mut promises = std::mem::take(self.promises(key));
        promises.forget(|id| self.has_expired(key, id));
        *self.promises(key) = promises;
    }

    /// Checks the records of an in-sync replica.
    pub fn check_replica(&self, topic: &str, key: PartitionKey, records: &[Stored], node: i32) {
        let promises = &self.partitions[&key];
        if topic == COMPACTED {
            return promises.check_keys(records, node);
        }
        let is_deleted = |record: &Stored| {
            let covers = |deletion: &Deletion| {
                let is_in_time = |(id, epoch)| id == key.0 && record.epoch <= epoch;
                record.offset < deletion.offset && deletion.completed.is_none_or(is_in_time)
            };
            topic == SCRATCH && self.deletions.iter().rev().any(covers)
                || self.has_expired(key, record.id)
        };
        promises.check_records(records, is_deleted, node);
    }

    /// Checks the final log of the leader of `epoch`.
    pub fn check_log(&mut self, key: PartitionKey, records: &[Stored], epoch: i32) {
        self.forget_expired(key);
        let promises = &self.partitions[&key];
        let lost = promises.check_written(records, epoch);
        self.counts.add("acks=1 records lost", lost);
        if promises.has_lost() {
            return;
        }
        for producer in &self.idempotent {
            let ids = records.iter().filter_map(|record| record.id);
            let mut ids = ids.filter(|id| id.producer == *producer).peekable();
            let first = ids
                .peek()
                .filter(|_| self.retention_ms.is_some())
                .map_or(0, |id| id.number);
            for (expected, id) in (first..).zip(ids) {
                assert_eq!(
                    id.number, expected,
                    "{}: the records of idempotent producer {producer}",
                    promises.name
                );
            }
        }
    }
}
