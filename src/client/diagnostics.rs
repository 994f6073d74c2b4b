//! A Millstream broker's diagnostics: the JSON document of DescribeDiagnostics, and the call that fetches it.
//!
//! Counters and histograms run from the broker's start, so a reader subtracts two documents for a rate. Times named
//! `*_at_ms` are milliseconds since the epoch on the broker's clock. Missing fields take their defaults and unknown ones
//! are ignored, so that brokers and tools of different versions understand each other.

use crate::admin::Admin;
use crate::admin_client::{AdminClient, To};
use crate::blocking::Connection;
use crate::error::check;
use crate::{Error, Result};
use millstream_formats::internal::ColdSort;
use millstream_formats::wire::{Body, DescribeDiagnosticsRequest, DescribeDiagnosticsResponse};
use serde::{Deserialize, Serialize};
use std::ops::BitOr;

/// The parts of [`Diagnostics`] to fill in. Combine them with `|`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sections(pub i32);

impl Sections {
    /// Only what every document has: the broker's identity, traffic and shards.
    pub const NONE: Sections = Sections(0);
    /// `apis` and `stages`.
    pub const LATENCY: Sections = Sections(1);
    /// `slow_requests`.
    pub const SLOW_REQUESTS: Sections = Sections(1 << 1);
    /// `rebalances`.
    pub const REBALANCES: Sections = Sections(1 << 2);
    /// `partitions`. Its cost grows with their number.
    pub const PARTITIONS: Sections = Sections(1 << 3);
    /// `clients` and `oversized`. Its cost grows with the number of connections.
    pub const CLIENTS: Sections = Sections(1 << 4);
    /// `topics`. Its cost grows with the number of partitions.
    pub const TOPICS: Sections = Sections(1 << 5);
    /// `log_dirs`. Its cost grows with the number of partitions.
    pub const LOG_DIRS: Sections = Sections(1 << 6);

    /// Whether all of `other` are included.
    pub fn contains(self, other: Sections) -> bool {
        self.0 & other.0 == other.0
    }
}

impl BitOr for Sections {
    type Output = Sections;

    fn bitor(self, other: Sections) -> Sections {
        Sections(self.0 | other.0)
    }
}

/// One broker at one moment. Topics and groups that the user may not describe are left out.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Diagnostics {
    /// The broker's version.
    pub version: String,
    /// Its `node.id`.
    pub node: i32,
    /// Its cluster.
    pub cluster_id: String,
    /// Its wall clock.
    pub now_ms: i64,
    /// Its monotonic clock, for rates.
    pub monotonic_us: u64,
    /// The memory of its machine or control group, which bounds the page cache.
    pub memory_bytes: Option<u64>,
    /// The traffic of all topics, deleted ones included, without replication.
    pub traffic: Traffic,
    /// By shard id.
    pub shards: Vec<ShardLoad>,
    /// Every API that has had a request, by name.
    pub apis: Vec<ApiLatency>,
    /// Every stage of every class of requests.
    pub stages: Vec<StageLatency>,
    /// The slowest requests of each recent minute: the newest minute first, and in it the slowest request first.
    pub slow_requests: Vec<SlowRequest>,
    /// The last rebalances of the groups that this broker coordinates, oldest first.
    pub rebalances: Vec<Rebalance>,
    /// The partitions that this broker leads.
    pub partitions: Vec<PartitionLoad>,
    /// The clients that are connected, or were in the last five to ten minutes.
    pub clients: Vec<ClientActivity>,
    /// Whether there were more clients than the broker keeps track of.
    pub clients_truncated: bool,
    /// Batches and requests rejected for their size.
    pub oversized: Vec<Oversized>,
    /// By name.
    pub topics: Vec<TopicTraffic>,
    /// In the order of `log.dirs`.
    pub log_dirs: Vec<LogDirForecast>,
}

/// Counters of produced and fetched records.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Traffic {
    /// Records appended.
    pub records_in: u64,
    /// Bytes appended.
    pub bytes_in: u64,
    /// Bytes of records sent to consumers.
    pub bytes_out: u64,
}

/// Counters of one shard.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardLoad {
    /// Time that its event loop has worked. Its growth over that of `monotonic_us` is the utilization.
    pub busy_us: u64,
    /// Open connections.
    pub connections: u64,
    /// Replicas that it owns.
    pub partitions: u64,
    /// Requests received.
    pub requests: u64,
    /// Bytes received.
    pub bytes_received: u64,
    /// Bytes sent.
    pub bytes_sent: u64,
    /// Ranges of fetch responses that were not in the page cache.
    pub page_cache_misses: u64,
}

/// A distribution of durations, accurate to 1 %.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Histogram {
    /// The upper bound in nanoseconds and the count of each bucket that is not empty, ascending.
    pub buckets: Vec<(u64, u64)>,
}

impl Histogram {
    /// The number of values.
    pub fn count(&self) -> u64 {
        self.buckets
            .iter()
            .fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    /// The nanoseconds that this fraction of the values does not exceed, if there are any.
    pub fn quantile_ns(&self, quantile: f64) -> Option<u64> {
        let rank = (quantile.min(1.0) * self.count() as f64).ceil().max(1.0) as u64;
        let mut seen = 0u64;
        let bucket = self.buckets.iter().find(|(_, count)| {
            seen = seen.saturating_add(*count);
            seen >= rank
        });
        bucket.map(|(bound, _)| *bound)
    }

    /// Adds the values of another histogram.
    pub fn add(&mut self, other: &Histogram) {
        self.buckets.extend(&other.buckets);
        self.buckets.cold_sort_by_key(|(bound, _)| *bound);
        self.buckets.dedup_by(|next, kept| {
            let is_same = next.0 == kept.0;
            if is_same {
                kept.1 = kept.1.saturating_add(next.1);
            }
            is_same
        });
    }

    /// The values recorded since an earlier reading of the same histogram.
    pub fn since(&self, earlier: &Histogram) -> Histogram {
        let buckets = self.buckets.iter().filter_map(|&(bound, count)| {
            let before = earlier
                .buckets
                .binary_search_by_key(&bound, |(bound, _)| *bound)
                .map_or(0, |index| earlier.buckets[index].1);
            (count > before).then(|| (bound, count - before))
        });
        Histogram {
            buckets: buckets.collect(),
        }
    }
}

/// The latency of one API, from the arrival of a request to the last byte of its response.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiLatency {
    /// Kafka's name, or `FetchFollower`.
    pub api: String,
    /// Responses with an error.
    pub errors: u64,
    /// One value for each request.
    pub latency: Histogram,
}

/// The latency of one stage, as `millstream stats --help` describes them.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct StageLatency {
    /// `queue`, `crc`, `append`, `acknowledge`, `fetch_wait`, `send` or `throttle`.
    pub stage: String,
    /// `produce`, `fetch`, `follower` or `other`; empty for a stage of partitions.
    pub class: String,
    /// The durations.
    pub latency: Histogram,
}

/// One of the slowest requests of a minute.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct SlowRequest {
    /// When it was found to be slow.
    pub at_ms: i64,
    /// Kafka's name, or `FetchFollower`.
    pub api: String,
    /// The shard of its connection.
    pub shard: u16,
    /// Its client id.
    pub client_id: String,
    /// The client's IP address.
    pub client_host: String,
    /// The topic of `partition`.
    pub topic: Option<String>,
    /// For a produce, a partition that was acknowledged last; for a fetch, the last one that the connection read.
    pub partition: Option<i32>,
    /// The sum of the stages except `wait_us`.
    pub total_us: u64,
    /// From its arrival to its handler. If only the send was slow, this is unknown and part of the next stage.
    pub queue_us: Option<u64>,
    /// From its handler to its response: for a produce, the append and the replication.
    pub process_us: u64,
    /// The same for a request that waits by design: Fetch, JoinGroup and SyncGroup.
    pub wait_us: u64,
    /// From its response to the last byte in the socket, disk reads included. Unknown until then.
    pub send_us: Option<u64>,
}

/// What made a group rebalance.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RebalanceCause {
    /// A new member joined.
    Join,
    /// A member left.
    Leave,
    /// A member sent no heartbeat within its session timeout.
    SessionTimeout,
    /// A member reported that it exceeded `max.poll.interval.ms`, or did not rejoin or revoke partitions within it.
    MaxPollInterval,
    /// A member changed its subscription.
    SubscriptionChange,
    /// The subscribed topics changed.
    MetadataChange,
    /// A member of a classic group asked for it, as in the second round of a cooperative rebalance.
    Rejoin,
    /// A cause that this version does not know.
    #[default]
    #[serde(other)]
    Other,
}

/// An event that started a rebalance, or the removal of a member during one.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Rebalance {
    /// When.
    pub at_ms: i64,
    /// The group id.
    pub group: String,
    /// `classic` or `consumer`.
    pub protocol: String,
    /// The generation or group epoch that it ended.
    pub generation: i32,
    /// Why.
    pub cause: RebalanceCause,
    /// The member that caused it, or for `metadata_change` that noticed it.
    pub member_id: String,
    /// Its client id.
    pub client_id: String,
    /// Its IP address.
    pub client_host: String,
    /// The session timeout for `session_timeout`, otherwise the member's `max.poll.interval.ms`.
    pub timeout_ms: i32,
    /// The client's own words (KIP-800).
    pub reason: Option<String>,
    /// For `leave`: the client joined again on the same connection, so it had not shut down. Clients that give no
    /// reason do this when they exceed `max.poll.interval.ms`.
    pub rejoined: bool,
}

/// Counters of a partition on its leader.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionLoad {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The shard that owns it.
    pub shard: u16,
    /// Batches produced.
    pub batches_in: u64,
    /// Records appended.
    pub records_in: u64,
    /// Bytes appended.
    pub bytes_in: u64,
}

/// The connections of one client id from one host to one listener.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientActivity {
    /// The client id.
    pub client_id: String,
    /// Its IP address.
    pub client_host: String,
    /// The listener's name.
    pub listener: String,
    /// The `host:port` that this broker advertises for the listener.
    pub advertised: String,
    /// Whether it has sent more than the requests of bootstrapping.
    pub is_active: bool,
    /// How often it was told the address of a leader to produce to, or of a coordinator.
    pub lookups: u64,
    /// The first of `lookups`, or 0.
    pub first_lookup_at_ms: i64,
    /// The last of `lookups`, or 0.
    pub last_lookup_at_ms: i64,
    /// Ranges of its fetch responses that were not in the page cache. Followers are not counted.
    pub page_cache_misses: u64,
    /// The last of `page_cache_misses`, or 0.
    pub last_miss_at_ms: i64,
}

impl ClientActivity {
    /// Adds the activity of the client's other connections.
    pub fn add(&mut self, other: &ClientActivity) {
        if self.lookups == 0
            || (other.lookups > 0 && other.first_lookup_at_ms < self.first_lookup_at_ms)
        {
            self.first_lookup_at_ms = other.first_lookup_at_ms;
        }
        self.is_active |= other.is_active;
        self.lookups = self.lookups.saturating_add(other.lookups);
        self.last_lookup_at_ms = self.last_lookup_at_ms.max(other.last_lookup_at_ms);
        self.page_cache_misses = self
            .page_cache_misses
            .saturating_add(other.page_cache_misses);
        self.last_miss_at_ms = self.last_miss_at_ms.max(other.last_miss_at_ms);
    }
}

/// The rejections of one topic or client for one limit.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Oversized {
    /// The name of the setting.
    pub limit: String,
    /// Its value at the last rejection.
    pub limit_bytes: u64,
    /// The topic, for a topic's limit.
    pub topic: Option<String>,
    /// The client id, for `socket.request.max.bytes`.
    pub client_id: Option<String>,
    /// The number of rejections.
    pub count: u64,
    /// The largest size that was rejected.
    pub largest_bytes: u64,
    /// The last rejection.
    pub last_at_ms: i64,
}

/// The traffic of one topic on one broker.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicTraffic {
    /// The topic.
    pub topic: String,
    /// Records appended.
    pub records_in: u64,
    /// Bytes appended.
    pub bytes_in: u64,
    /// Bytes of records sent to consumers.
    pub bytes_out: u64,
}

/// A log directory and its disk.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct LogDirForecast {
    /// Its absolute path.
    pub path: String,
    /// The size of its disk, unless it is offline.
    pub total_bytes: Option<u64>,
    /// The free space there.
    pub free_bytes: Option<u64>,
    /// Its growth before retention, unless a log is too young to tell.
    pub bytes_per_day: Option<u64>,
    /// When the disk is full at that rate, unless retention keeps up.
    pub full_at_ms: Option<i64>,
}

/// The part of a client's text that a broker keeps: its first 255 bytes.
pub fn clip(text: &str) -> &str {
    &text[..text.floor_char_boundary(255)]
}

impl Connection {
    /// The broker's diagnostics; with `group`, only that group's rebalances. It needs Describe on the cluster.
    ///
    /// Returns `None` if the broker closes the connection instead, as Apache Kafka and older versions do. They log an
    /// error each time, so do not poll such a broker.
    pub fn diagnostics(
        &mut self,
        sections: Sections,
        group: Option<&str>,
    ) -> Result<Option<Diagnostics>> {
        unless_unserved(self.describe_diagnostics(sections, group))
    }

    pub(crate) fn describe_diagnostics<T: serde::de::DeserializeOwned>(
        &mut self,
        sections: Sections,
        group: Option<&str>,
    ) -> Result<T> {
        let request = DescribeDiagnosticsRequest {
            sections: sections.0,
            group_id: group.map(Into::into),
        };
        self.send_as(0, &request)?;
        let reply = self.receive()?;
        let response: DescribeDiagnosticsResponse = reply.body()?;
        check(response.error_code, None, || {
            "describe the diagnostics".into()
        })?;
        serde_json::from_slice(&response.document)
            .map_err(|error| Error::Protocol(format!("the diagnostics are malformed: {error}")))
    }
}

impl Admin {
    /// [`Connection::diagnostics`] of a broker of the latest metadata, or of any broker.
    pub fn diagnostics(
        &mut self,
        node: Option<i32>,
        sections: Sections,
        group: Option<&str>,
    ) -> Result<Option<Diagnostics>> {
        let to = self.route(node)?;
        self.client.diagnostics(to, sections, group)
    }
}

impl AdminClient {
    /// [`Connection::diagnostics`] of a broker.
    pub fn diagnostics(
        &mut self,
        to: To,
        sections: Sections,
        group: Option<&str>,
    ) -> Result<Option<Diagnostics>> {
        unless_unserved(self.with_connection(to, |connection| {
            connection.describe_diagnostics(sections, group)
        }))
    }
}

fn unless_unserved(result: Result<Diagnostics>) -> Result<Option<Diagnostics>> {
    match result {
        Err(Error::Closed {
            api: Some(DescribeDiagnosticsRequest::KEY),
            ..
        }) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(buckets: &[(u64, u64)]) -> Histogram {
        Histogram {
            buckets: buckets.to_vec(),
        }
    }

    #[test]
    fn histograms_add_and_subtract_by_bucket() {
        let earlier = histogram(&[(10, 1), (30, 2)]);
        let recent = histogram(&[(20, 97), (30, 2), (40, 1)]);
        let mut all = earlier.clone();
        all.add(&recent);
        assert_eq!(all, histogram(&[(10, 1), (20, 97), (30, 4), (40, 1)]));
        assert_eq!(all.since(&earlier), recent);
        assert_eq!(
            [0.0, 0.5, 0.99, 1.0].map(|quantile| recent.quantile_ns(quantile)),
            [20, 20, 30, 40].map(Some)
        );
        assert_eq!(earlier.since(&all).quantile_ns(0.5), None);
    }

    #[test]
    fn clipped_text_ends_at_a_character() {
        assert_eq!(clip("short"), "short");
        assert_eq!(clip(&"é".repeat(200)), "é".repeat(127));
    }

    #[test]
    fn document_of_another_version_is_readable() {
        let text = r#"{"node":3,"new":1,"rebalances":[{"cause":"new"}]}"#;
        let document: Diagnostics = serde_json::from_str(text).unwrap();
        assert_eq!(document.node, 3);
        assert_eq!(document.rebalances[0].cause, RebalanceCause::Other);
    }
}
