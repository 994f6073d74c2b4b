//! The state of a cluster, as the command line, the console and the doctor observe it.
//!
//! A [`Snapshot`] starts with the metadata. Every other part is loaded on request, so a tool sends only the requests
//! that it needs, and needs only their rights. A part is absent until then, and afterwards holds its value or the
//! reason why there is none: [`Error::Broker`](crate::Error::Broker) for a refusal, and any other error if no response
//! was read. Loading a part again replaces it. Each tool decides which failures end it, and how to word them.
//!
//! `partitions` derives states from the parts, without I/O. A state that several tools name is defined there.

mod partitions;
#[cfg(test)]
mod tests;

pub use partitions::{Availability, Degraded, MIN_ISR, ReplicaCounts};

use super::{
    AdminClient, At, ByPartition, EligibleLeaders, ExtendedDiagnostics, LogDir, Marks, OffsetAt,
    Parts, Reassignments, To, TopicState, Visibility, group_by, resource,
};
use crate::Result;
use millstream_formats::sorted::SortedMap;
use millstream_formats::types::NodeId;
use millstream_formats::wire::ErrorCode;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a view of the cluster waits for the controller, which it can do without.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

/// How a tool reaches the brokers: over which connections, in parallel or in turn, and which it has given up on.
pub trait Source {
    /// Runs a query that any broker can answer.
    fn query_any<T>(&mut self, query: impl Fn(&mut AdminClient) -> Result<T>) -> Result<T>;

    /// Runs a query for each request at its broker. A broker that the source has given up on may have no result.
    fn query_brokers<W: Sync, T: Send>(
        &mut self,
        requests: Vec<(i32, W)>,
        query: impl Fn(&mut AdminClient, To, &W) -> Result<T> + Sync,
    ) -> Vec<(i32, Result<T>)> {
        let results = requests.into_iter().map(|(node, request)| {
            let to = To::Node(NodeId(node));
            (node, self.query_any(|client| query(client, to, &request)))
        });
        results.collect()
    }
}

/// The parts of a cluster's state that have been requested.
#[derive(Default)]
pub struct Snapshot {
    /// `host:port` of each unfenced broker.
    pub brokers: SortedMap<NodeId, String>,
    /// The requested topics that exist and that the user may describe.
    pub topics: BTreeMap<String, TopicState>,
    /// Why the other requested topics are missing.
    pub topic_errors: SortedMap<String, ErrorCode>,
    /// The effective values by topic and property.
    pub topic_configs: SortedMap<String, Result<SortedMap<String, String>>>,
    pub marks: Option<Result<Marks>>,
    pub reassignments: Option<Result<Reassignments>>,
    /// The value is `None` if the broker is too old to report them.
    pub eligible_leaders: Option<Result<Option<EligibleLeaders>>>,
    /// By broker.
    pub log_dirs: SortedMap<i32, Result<Vec<LogDir>>>,
    /// By broker.
    pub diagnostics: SortedMap<i32, Result<ExtendedDiagnostics>>,
}

impl Snapshot {
    /// A snapshot with only the metadata, as [`Snapshot::load_metadata`] reads it.
    pub fn new(
        source: &mut impl Source,
        topics: Option<&[&str]>,
        is_usable: fn(ErrorCode) -> bool,
    ) -> Result<Snapshot> {
        let mut snapshot = Snapshot::default();
        snapshot.load_metadata(source, topics, is_usable)?;
        Ok(snapshot)
    }

    /// Adds the brokers, and these topics or all. A topic counts as present if its error code `is_usable`.
    pub fn load_metadata(
        &mut self,
        source: &mut impl Source,
        topics: Option<&[&str]>,
        is_usable: fn(ErrorCode) -> bool,
    ) -> Result<()> {
        let cluster = source.query_any(|client| client.metadata(To::Any, topics))?;
        self.brokers.extend(cluster.brokers);
        for topic in cluster.topics {
            if is_usable(topic.error) {
                self.topics.insert(topic.name.clone(), topic);
            } else {
                self.topic_errors.insert(topic.name, topic.error);
            }
        }
        Ok(())
    }

    /// Loads some properties of these topics with one request. If that fails, its error is also that of each topic.
    pub fn load_topic_configs(
        &mut self,
        source: &mut impl Source,
        topics: &[impl AsRef<str>],
        keys: &[&str],
    ) -> Result<()> {
        let described = source
            .query_any(|client| client.config_values(To::Any, resource::TOPIC, topics, keys))
            .inspect_err(|error| {
                let names = topics.iter().map(|name| name.as_ref().to_owned());
                self.topic_configs
                    .extend(names.map(|name| (name, Err(error.clone()))));
            })?;
        for (name, values) in described {
            self.topic_configs
                .insert(name, values.check("describe the settings"));
        }
        Ok(())
    }

    /// It needs DescribeConfigs on the cluster.
    pub fn load_marks(&mut self, source: &mut impl Source) -> &Result<Marks> {
        let marks = source.query_any(|client| client.marks()?.check("describe the settings"));
        self.marks.insert(marks)
    }

    /// It needs Describe on the cluster, and an active controller.
    pub fn load_reassignments(&mut self, source: &mut impl Source) -> &Result<Reassignments> {
        let list =
            |client: &mut AdminClient| client.list_reassignments()?.check("list the reassignments");
        self.reassignments.insert(source.query_any(list))
    }

    /// Loads the reassignments if one may explain why a replica is out of sync. If that fails, the replica counts as missing.
    pub fn load_new_replicas(&mut self, source: &mut impl Source) {
        let may_be_copying = self
            .partitions()
            .any(|(_, it)| !it.is_offline() && it.is_under_replicated());
        if may_be_copying {
            self.reassignments = Some(source.query_any(|client| {
                let listed = client.list_reassignments_within(To::Any, CONTROLLER_TIMEOUT)?;
                listed.check("list the reassignments")
            }));
        }
    }

    /// Loads the eligible leaders of these topics.
    pub fn load_eligible_leaders(
        &mut self,
        source: &mut impl Source,
        topics: &[impl AsRef<str>],
    ) -> &Result<Option<EligibleLeaders>> {
        let eligible = source.query_any(|client| client.eligible_leaders(topics));
        self.eligible_leaders.insert(eligible)
    }

    /// Loads the log directories of some brokers, each with the replicas of these partitions or of all. It needs
    /// Describe on the cluster.
    pub fn load_log_dirs<'a>(
        &mut self,
        source: &mut impl Source,
        brokers: impl IntoIterator<Item = (i32, Option<&'a Parts>)>,
    ) {
        let requests = brokers.into_iter().collect();
        let described = source.query_brokers(requests, |client, to, parts| {
            let dirs = client.describe_log_dirs(to, *parts)?;
            dirs.check("describe the log directories")
        });
        self.log_dirs.extend(described);
    }

    /// Only for brokers that are known to serve diagnostics: the others close the connection and log an error. It needs
    /// Describe on the cluster.
    pub fn load_diagnostics(
        &mut self,
        source: &mut impl Source,
        brokers: impl IntoIterator<Item = i32>,
    ) {
        let requests = brokers.into_iter().map(|node| (node, ())).collect();
        let described =
            source.query_brokers(requests, |client, to, ()| client.extended_diagnostics(to));
        self.diagnostics.extend(described);
    }

    /// Looks up offsets at the leaders, and leaves out partitions without one. Offsets change too fast to be kept.
    pub fn leader_offsets<'a>(
        &self,
        source: &mut impl Source,
        lookup: OffsetLookup,
        wanted: impl IntoIterator<Item = (&'a str, i32, At)>,
    ) -> Vec<(i32, Result<ByPartition<OffsetAt>>)> {
        let wanted = wanted.into_iter();
        lookup.run(
            source,
            wanted.filter_map(|it| Some((self.leader(it.0, it.1)?, it))),
        )
    }

    /// The value of a topic's property, if it is loaded and set.
    pub fn topic_config(&self, topic: &str, key: &str) -> Option<&str> {
        Some(present(self.topic_configs.get(topic))?.get(key)?)
    }
}

/// The value of a part, unless it was not requested or has failed.
pub fn present<T>(part: Option<&Result<T>>) -> Option<&T> {
    part?.as_ref().ok()
}

/// How offsets are looked up at several brokers.
#[derive(Clone, Copy)]
pub struct OffsetLookup {
    pub visibility: Visibility,
    /// A larger request holds up the broker's other clients for longer.
    pub partitions_per_request: usize,
    /// As for [`AdminClient::list_offsets`].
    pub remote_timeout_ms: i32,
}

impl OffsetLookup {
    /// Looks up each offset at its broker, and returns the result of each request. `wanted` is sorted by topic.
    pub fn run<'a>(
        self,
        source: &mut impl Source,
        wanted: impl IntoIterator<Item = (i32, (&'a str, i32, At))>,
    ) -> Vec<(i32, Result<ByPartition<OffsetAt>>)> {
        let by_broker = group_by(wanted);
        let requests = by_broker.iter().flat_map(|(node, wanted)| {
            let batches = wanted.chunks(self.partitions_per_request);
            batches.map(move |batch| (*node, batch))
        });
        source.query_brokers(requests.collect(), |client, to, batch| {
            client.list_offsets(to, batch, self.visibility, self.remote_timeout_ms)
        })
    }
}
