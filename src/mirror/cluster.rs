//! A client of one cluster that finds the leaders of partitions, and retries while they move.

use crate::{Result, label};
use bytes::Bytes;
use millstream_client::Error;
use millstream_client::internal::{
    AdminClient, At, Deadline, FetchLimits, Fetched, Outcome, Part, PartitionState, To, TopicState,
    Visibility, Wanted, group_by, is_stale, resource,
};
use millstream_formats::batch::{Header, scan};
use millstream_formats::types::{LeaderEpoch, NodeId, Offset};
use millstream_formats::wire::ErrorCode;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// How long a partition may be without a reachable leader.
const PATIENCE: Duration = Duration::from_secs(15);
const FETCH_BYTES: usize = 4 << 20;
/// Larger requests hold up a broker's other clients.
const PARTITIONS_PER_REQUEST: usize = 2000;
/// How long a reader gets empty responses before it looks for a gap at the log's end.
const GAP_SUSPECTED: Duration = Duration::from_secs(2);
const SOURCE: &str = "the source";

pub(crate) struct Cluster {
    pub(crate) admin: AdminClient,
    /// How messages name it.
    pub(crate) name: &'static str,
    /// Empty until it is known. Metadata of another cluster is an error.
    pub(crate) id: String,
    pub(crate) brokers: Vec<NodeId>,
    pub(crate) topics: Arc<BTreeMap<String, TopicState>>,
    /// The offsets at the end of each log at which compaction was last found to have left no batch.
    gaps: BTreeMap<Part, Range<i64>>,
    /// Whether the last fetch exceeded a quota.
    is_throttled: bool,
}

/// A whole batch.
#[derive(Clone)]
pub(crate) struct Batch {
    pub(crate) header: Header,
    pub(crate) bytes: Bytes,
}

impl Cluster {
    pub(crate) fn source(admin: AdminClient, id: &str) -> Cluster {
        Cluster {
            name: SOURCE,
            ..Cluster::local(admin, id)
        }
    }

    pub(crate) fn local(admin: AdminClient, id: &str) -> Cluster {
        Cluster {
            admin,
            name: "this cluster",
            id: id.to_owned(),
            brokers: Vec::new(),
            topics: Arc::default(),
            gaps: BTreeMap::new(),
            is_throttled: false,
        }
    }

    /// Another client with connections of its own.
    pub(crate) fn aside(&self) -> Cluster {
        Cluster {
            admin: self.admin.aside(),
            name: self.name,
            id: self.id.clone(),
            brokers: self.brokers.clone(),
            topics: self.topics.clone(),
            gaps: BTreeMap::new(),
            is_throttled: false,
        }
    }

    /// Makes a call, and words its failure.
    pub(crate) fn call<T>(
        &mut self,
        call: impl FnOnce(&mut AdminClient) -> millstream_client::Result<T>,
    ) -> Result<T> {
        call(&mut self.admin).map_err(|error| format!("{}: {error}", self.name))
    }

    /// Reads the metadata of all topics.
    pub(crate) fn refresh(&mut self) -> Result<()> {
        let topics = self.metadata(None)?.into_iter();
        self.topics = Arc::new(topics.map(|topic| (topic.name.clone(), topic)).collect());
        Ok(())
    }

    pub(crate) fn refresh_topic(&mut self, name: &str) -> Result<()> {
        let found = self.metadata(Some(&[name]))?.pop();
        Arc::make_mut(&mut self.topics).extend(found.map(|topic| (topic.name.clone(), topic)));
        Ok(())
    }

    fn metadata(&mut self, names: Option<&[&str]>) -> Result<Vec<TopicState>> {
        // An idle connection may have been closed.
        let read = |admin: &mut AdminClient| admin.metadata(To::Any, names);
        let mut state = self.call(|admin| {
            read(admin).or_else(|error| {
                if error.is_retriable() {
                    read(admin)
                } else {
                    Err(error)
                }
            })
        })?;
        if self.id.is_empty() {
            self.id.clone_from(&state.cluster_id);
        }
        if state.cluster_id != self.id {
            let (name, found, id) = (self.name, &state.cluster_id, &self.id);
            self.admin = self.admin.aside();
            return Err(format!(
                "the cluster {found:.64?} answers in place of {name}, which is {id}"
            ));
        }
        self.brokers = state.brokers.keys().copied().collect();
        state.topics.retain(|topic| !topic.partitions.is_empty());
        Ok(state.topics)
    }

    pub(crate) fn partition(&self, (topic, index): &Part) -> Option<&PartitionState> {
        self.topics.get(topic)?.get(*index)
    }

    /// Makes a call at a partition's leader. An error code that does not pass is returned.
    pub(crate) fn try_at_leader<T>(
        &mut self,
        part: &Part,
        mut call: impl FnMut(&mut AdminClient, To, &TopicState) -> millstream_client::Result<Outcome<T>>,
    ) -> Result<Outcome<T>> {
        let deadline = Deadline::after(PATIENCE);
        loop {
            let (topics, leader) = (
                self.topics.clone(),
                self.partition(part).and_then(|it| it.leader),
            );
            let result = match leader {
                Some(leader) => call(&mut self.admin, To::Node(leader), &topics[&part.0]),
                None => Err(Error::Network("it has no leader".into())),
            };
            drop(topics);
            let is_transient = match &result {
                Ok(outcome) => {
                    is_stale(outcome.code) || outcome.code == ErrorCode::UNKNOWN_TOPIC_ID
                }
                Err(error) => error.is_retriable(),
            };
            if !(is_transient && deadline.back_off()) {
                return result
                    .map_err(|error| format!("{} at {}: {error}", label(part), self.name));
            }
            self.refresh_topic(&part.0)?;
        }
    }

    /// The same where every error code is an error.
    pub(crate) fn at_leader<T>(
        &mut self,
        part: &Part,
        call: impl FnMut(&mut AdminClient, To, &TopicState) -> millstream_client::Result<Outcome<T>>,
    ) -> Result<T> {
        let outcome = self.try_at_leader(part, call)?;
        outcome.result().map_err(|code| self.refusal(part, code))
    }

    fn refusal(&self, part: &Part, code: ErrorCode) -> String {
        format!("{} at {}: {}", label(part), self.name, code.name())
    }

    /// `None` if no record is as new as the time.
    pub(crate) fn find_offset(&mut self, part: &Part, at: At) -> Result<Option<i64>> {
        self.at_leader(part, |admin, to, _| {
            let found = admin
                .list_offsets(to, &[(&part.0, part.1, at)], Visibility::HighWatermark, 0)?
                .pop();
            let (code, offset) = found
                .map_or((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None), |(_, it)| {
                    (it.code, it.value.offset)
                });
            Ok(Outcome::new(code, None, offset.map(|offset| offset.0)))
        })
    }

    /// The log start and the high watermark.
    pub(crate) fn bounds(&mut self, part: &Part) -> Result<(i64, i64)> {
        let start = self.find_offset(part, At::Earliest)?.unwrap_or(0);
        Ok((start, self.find_offset(part, At::Latest)?.unwrap_or(start)))
    }

    /// One offset of each of these sorted partitions. Those whose leader does not answer are left out.
    pub(crate) fn offsets(
        &mut self,
        parts: &[Part],
        at: At,
        visibility: Visibility,
    ) -> BTreeMap<Part, i64> {
        let led = parts
            .iter()
            .filter_map(|part| Some((self.partition(part)?.leader?, (&*part.0, part.1, at))));
        let mut offsets = BTreeMap::new();
        for (leader, wanted) in group_by(led) {
            for wanted in wanted.chunks(PARTITIONS_PER_REQUEST) {
                let Ok(found) = self
                    .admin
                    .list_offsets(To::Node(leader), wanted, visibility, 0)
                else {
                    break;
                };
                offsets.extend(
                    found
                        .into_iter()
                        .filter_map(|(part, it)| Some((part, it.ok()?.offset?.0))),
                );
            }
        }
        offsets
    }

    /// Deletes the records before these offsets. A leader that fails does not hold up the others.
    pub(crate) fn delete_records(&mut self, before: &BTreeMap<Part, i64>) -> Result<()> {
        let (mut led, mut result) = (Vec::new(), Ok(()));
        for (part, offset) in before {
            match self.partition(part).and_then(|it| it.leader) {
                Some(leader) => led.push((leader, (&*part.0, part.1, Some(Offset(*offset))))),
                None => result = Err(self.refusal(part, ErrorCode::LEADER_NOT_AVAILABLE)),
            }
        }
        for (leader, wanted) in group_by(led) {
            let deleted = wanted
                .chunks(PARTITIONS_PER_REQUEST)
                .try_for_each(|wanted| {
                    let to = To::Node(leader);
                    let outcomes = self.call(|admin| admin.delete_records_before(to, wanted))?;
                    let refused = outcomes.iter().find(|(_, it)| !it.code.is_none());
                    refused.map_or(Ok(()), |(part, it)| Err(self.refusal(part, it.code)))
                });
            result = result.and(deleted);
        }
        result
    }

    /// The high watermarks, as [`Cluster::offsets`] finds them.
    pub(crate) fn ends(&mut self, parts: &[Part]) -> BTreeMap<Part, i64> {
        self.offsets(parts, At::Latest, Visibility::HighWatermark)
    }

    /// The newest epoch of a log up to that one, and its end.
    pub(crate) fn epoch_end(&mut self, part: &Part, epoch: i32) -> Result<Option<(i32, i64)>> {
        let found = self.at_leader(part, |admin, to, _| {
            admin.epoch_end(to, (&part.0, part.1), LeaderEpoch(epoch))
        })?;
        Ok(found.map(|(epoch, end)| (epoch.0, end.0)))
    }

    /// By producer, the first offset of each transaction that is open at that offset and is aborted later.
    pub(crate) fn aborted_across(
        &mut self,
        part: &Part,
        offset: i64,
    ) -> Result<BTreeMap<i64, i64>> {
        let aborted = self
            .fetch(part, offset, 1, true)?
            .unwrap_or_default()
            .aborted;
        let open = aborted.iter().filter(|it| it.first_offset < offset);
        Ok(open.map(|it| (it.producer_id, it.first_offset)).collect())
    }

    /// Whether compaction has removed every batch from the first of these offsets on, as Redpanda's can. A quota and a
    /// read from the remote tier cause empty responses too, but the first is reported, and Kafka tiers no compacted topic.
    pub(crate) fn is_compacted_away(&mut self, part: &Part, offsets: Range<i64>) -> Result<bool> {
        const POLICY: &str = "cleanup.policy";
        if self.gaps.get(part) == Some(&offsets) {
            return Ok(true);
        }
        let described = self
            .admin
            .config_values(To::Any, resource::TOPIC, &[&part.0], &[POLICY]);
        let policy = described
            .ok()
            .and_then(|mut it| it.pop()?.1.ok()?.remove(POLICY));
        if !policy.is_some_and(|it| it.contains("compact")) {
            return Ok(false);
        }
        // The first fetch is cheap for a copy that merely lags.
        for bytes_max in [1, FETCH_BYTES, FETCH_BYTES] {
            let fetched = self.fetch(part, offsets.start, bytes_max, false)?;
            if self.is_throttled
                || !fetched
                    .is_some_and(|it| it.bytes.is_empty() && it.high_watermark >= offsets.end)
            {
                return Ok(false);
            }
        }
        self.gaps.insert(part.clone(), offsets);
        Ok(true)
    }

    /// Batches from that offset on. `None` if the offset is out of range.
    fn fetch(
        &mut self,
        part: &Part,
        offset: i64,
        bytes_max: usize,
        read_committed: bool,
    ) -> Result<Option<Fetched>> {
        let wanted = Wanted {
            partition: part.1,
            offset,
            bytes_max,
        };
        let limits = FetchLimits {
            wait_ms: 500,
            bytes_max: bytes_max as i32,
            read_committed,
        };
        let mut is_throttled = false;
        let outcome = self.try_at_leader(part, |admin, to, topic| {
            let sent = admin.send_fetch(to, (&topic.name, topic.id), &[wanted], limits)?;
            let (mut response, throttle) = admin.receive_fetch(sent)?;
            is_throttled = !throttle.is_zero();
            let fetched = response.value.pop().unwrap_or_default();
            let code = if response.code.is_none() {
                fetched.error
            } else {
                response.code
            };
            Ok(Outcome::new(code, None, fetched))
        })?;
        self.is_throttled = is_throttled;
        match outcome.result() {
            Ok(fetched) => Ok(Some(fetched)),
            Err(ErrorCode::OFFSET_OUT_OF_RANGE) => Ok(None),
            Err(code) => Err(self.refusal(part, code)),
        }
    }
}

/// The batches of a range of offsets below the high watermark, including those of open transactions.
pub(crate) struct Reader<'a> {
    cluster: &'a mut Cluster,
    part: &'a Part,
    next: i64,
    end: i64,
    batches: VecDeque<Batch>,
    /// Retention has deleted the next records. No batch follows.
    pub(crate) is_overtaken: bool,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(cluster: &'a mut Cluster, part: &'a Part, offsets: Range<i64>) -> Reader<'a> {
        Reader {
            cluster,
            part,
            next: offsets.start,
            end: offsets.end,
            batches: VecDeque::new(),
            is_overtaken: false,
        }
    }

    pub(crate) fn peek(&mut self) -> Result<Option<&Batch>> {
        // A throttled client, and one that reads from the remote tier, gets empty responses for a while.
        let deadline = Deadline::after(4 * PATIENCE);
        let gap_suspected = Deadline::after(GAP_SUSPECTED);
        while self.batches.is_empty() && self.next < self.end && !self.is_overtaken {
            let bytes_max = if self.end - self.next == 1 {
                1
            } else {
                FETCH_BYTES
            };
            let Some(Fetched { bytes, .. }) =
                self.cluster.fetch(self.part, self.next, bytes_max, false)?
            else {
                self.is_overtaken = true;
                break;
            };
            let before = self.next;
            for (position, header) in scan(&bytes) {
                if header.last_offset().0 < self.next {
                    continue;
                }
                self.next = header.last_offset().0.saturating_add(1);
                if header.base_offset.0 < self.end {
                    let bytes = bytes.slice(position..position + header.size());
                    self.batches.push_back(Batch { header, bytes });
                }
            }
            if self.next == before
                && self.cluster.name == SOURCE
                && gap_suspected.left().is_none()
                && self
                    .cluster
                    .is_compacted_away(self.part, before..self.end)?
            {
                self.next = self.end;
            }
            if self.next == before && !deadline.back_off() {
                return Err(format!(
                    "{} at {} has no batch at offset {before}",
                    label(self.part),
                    self.cluster.name
                ));
            }
        }
        Ok(self.batches.front())
    }

    pub(crate) fn next(&mut self) -> Result<Option<Batch>> {
        self.peek()?;
        Ok(self.batches.pop_front())
    }
}
