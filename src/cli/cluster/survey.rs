//! Queries to all brokers at once about the offsets of their replicas.

use crate::client::{At, Client, Part, Snapshot, To, TopicState};
use crate::failure::warn;
use crate::output::counted;
use millstream::sorted::SortedMap;
use millstream::types::NodeId;
use millstream_client::Error;
use millstream_client::internal::{
    AdminClient, OffsetLookup, PartitionOffsets, PartitionState, ReplicaOffset, Settings, Source,
    Visibility, in_parallel,
};
use std::time::Duration;

/// The shortest time that a broker gets to respond, unless `--timeout` is shorter.
const PATIENCE_MIN: Duration = Duration::from_secs(1);

/// A partition's log on a broker.
pub(super) type Replica = (Part, NodeId);
/// The partitions whose leaders have responded. An offset that a leader has not reported is -1.
pub(crate) type Offsets = SortedMap<Part, PartitionOffsets>;
type Partition<'a> = (&'a TopicState, &'a PartitionState);

/// How long a survey waits for a broker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// Until `--timeout` ends, or the cluster fences the broker.
    Full,
    /// Until `--timeout` ends, on a new connection whose failure is reported as it is.
    Probe,
    /// A tenth of `--timeout`, for offsets that are shown beside the metadata.
    Short,
    /// A thirtieth of `--timeout`, for details from followers that are known to lag.
    Minimal,
}

/// Each request has a connection of its own. A broker that does not respond is not queried again.
pub(crate) struct Survey<'a> {
    pub(super) client: &'a mut Client,
    pub(super) patience: Patience,
    /// The addresses of the live brokers.
    brokers: SortedMap<NodeId, String>,
    /// The live brokers that did not respond.
    pub(super) silent: SortedMap<NodeId, Error>,
}

impl<'a> Survey<'a> {
    pub(crate) fn new(client: &'a mut Client, snapshot: &Snapshot, patience: Patience) -> Self {
        Survey {
            client,
            patience,
            brokers: snapshot.brokers.clone(),
            silent: SortedMap::new(),
        }
    }

    /// The offsets of all partitions as their leaders see them. Where a leader cannot report its followers, as in Apache
    /// Kafka, every replica is asked, with the patience `otherwise`. Warns of each leader that does not respond.
    pub(crate) fn offsets(&mut self, snapshot: &Snapshot, otherwise: Patience) -> Offsets {
        let wanted = snapshot.partitions();
        let wanted = wanted.map(|(topic, it)| (topic.name.as_str(), it.index));
        let reports = snapshot.replica_offsets(self, wanted);
        let mut offsets = reports.partitions;
        let is_unreported = |(_, it): &Partition<'_>| {
            it.leader
                .is_some_and(|leader| reports.unsupported.contains(&leader.0))
        };
        let unreported: Vec<_> = snapshot.partitions().filter(is_unreported).collect();
        if !unreported.is_empty() {
            self.patience = otherwise;
            offsets.extend(self.list_offsets(&unreported));
        }
        for (node, error) in &self.silent {
            let missing = snapshot.partitions().filter(|(topic, it)| {
                it.leader == Some(*node) && !offsets.contains_key(&topic.part(it.index))
            });
            if let count @ 1.. = missing.count() {
                let partitions = counted(count, "partition");
                warn(format_args!(
                    "the offsets of {partitions} that broker {node} leads are unknown: {error}"
                ));
            }
        }
        offsets
    }

    /// The offsets that ListOffsets reports. They are read in ascending order, so that they stay in order while records
    /// arrive.
    fn list_offsets(&mut self, partitions: &[Partition<'_>]) -> Offsets {
        let leaders: Vec<Replica> = partitions.iter().filter_map(leader).collect();
        let starts = self.look_up(&leaders, At::Earliest, Visibility::OwnLog);
        let stable = self.look_up(&leaders, At::Latest, Visibility::LastStable);
        let committed = self.look_up(&leaders, At::Latest, Visibility::HighWatermark);
        let mut offsets = self.log_ends(partitions);
        for leader in &leaders {
            if let Some(it) = offsets.get_mut(&leader.0) {
                [
                    it.log_start_offset,
                    it.last_stable_offset,
                    it.high_watermark,
                ] = [&starts, &stable, &committed].map(|all| *all.get(leader).unwrap_or(&-1));
            }
        }
        offsets
    }

    /// Asks every replica where its log ends. The leaders come first, so records that arrive meanwhile are no lag.
    pub(super) fn log_ends(&mut self, partitions: &[Partition<'_>]) -> Offsets {
        let leaders: Vec<Replica> = partitions.iter().filter_map(leader).collect();
        let followers: Vec<Replica> = partitions.iter().flat_map(followers).collect();
        let mut ends = self.look_up(&leaders, At::Latest, Visibility::OwnLog);
        ends.extend(self.look_up(&followers, At::Latest, Visibility::OwnLog));
        let found = partitions.iter().filter_map(|it| {
            let (leader, partition) = (leader(it)?, it.1);
            let leader_end = *ends.get(&leader)?;
            let replicas = partition.replicas.iter().map(|&broker| {
                let end = ends.get(&(leader.0.clone(), NodeId(broker))).copied();
                let lag = end.map(|end| (leader_end - end).max(0));
                ReplicaOffset {
                    broker,
                    in_sync: partition.in_sync.contains(&broker),
                    log_end_offset: end,
                    lag,
                    lag_ms: (lag == Some(0)).then_some(0),
                }
            });
            let offsets = PartitionOffsets {
                log_start_offset: -1,
                last_stable_offset: -1,
                high_watermark: -1,
                log_end_offset: leader_end,
                replicas: replicas.collect(),
            };
            Some((leader.0, offsets))
        });
        found.collect()
    }

    /// One offset of each of these replicas, which are sorted by topic.
    pub(super) fn look_up(
        &mut self,
        replicas: &[Replica],
        at: At,
        visibility: Visibility,
    ) -> SortedMap<Replica, i64> {
        let lookup = OffsetLookup {
            visibility,
            partitions_per_request: usize::MAX,
            remote_timeout_ms: self.client.timeout_ms(),
        };
        let wanted = replicas
            .iter()
            .map(|((topic, index), node)| (node.0, (&**topic, *index, at)));
        let mut offsets = SortedMap::new();
        for (node, found) in lookup.run(self, wanted) {
            let found = found.into_iter().flatten();
            offsets.extend(
                found.filter_map(|(part, it)| Some(((part, NodeId(node)), it.ok()?.offset?.0))),
            );
        }
        offsets
    }

    fn client_for(&self, node: NodeId) -> Result<AdminClient, Error> {
        let share = match self.patience {
            Patience::Full => return Ok(self.client.aside()),
            Patience::Probe => self.client.timeout(),
            Patience::Short => self.client.timeout() / 10,
            Patience::Minimal => self.client.timeout() / 30,
        };
        let options = self.client.options();
        let config = Settings::config(&options.with_timeout_max(share.max(PATIENCE_MIN)))?;
        Ok(AdminClient::pinned(config, self.brokers[&node].clone()))
    }
}

impl Source for Survey<'_> {
    fn query_any<T>(
        &mut self,
        query: impl Fn(&mut AdminClient) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.client.query_any(query)
    }

    fn query_brokers<W: Sync, T: Send>(
        &mut self,
        mut requests: Vec<(i32, W)>,
        query: impl Fn(&mut AdminClient, To, &W) -> Result<T, Error> + Sync,
    ) -> Vec<(i32, Result<T, Error>)> {
        let responds = |node| self.brokers.contains_key(&node) && !self.silent.contains_key(&node);
        requests.retain(|(node, _)| responds(NodeId(*node)));
        let survey = &*self;
        let results = in_parallel(&requests, |(id, request)| {
            let (node, client) = (NodeId(*id), survey.client_for(NodeId(*id)));
            let result = client.and_then(|mut client| query(&mut client, To::Node(node), request));
            (*id, result)
        });
        for (node, result) in &results {
            if let Err(error) = result
                && error.code().is_none()
            {
                self.silent.insert(NodeId(*node), error.clone());
            }
        }
        results
    }
}

fn leader((topic, partition): &Partition<'_>) -> Option<Replica> {
    Some((topic.part(partition.index), partition.leader?))
}

fn followers(&(topic, partition): &Partition<'_>) -> Vec<Replica> {
    let brokers = partition.replicas.iter().copied().map(NodeId);
    let followers = brokers.filter(|id| partition.leader.is_some_and(|leader| leader != *id));
    followers
        .map(|id| (topic.part(partition.index), id))
        .collect()
}
