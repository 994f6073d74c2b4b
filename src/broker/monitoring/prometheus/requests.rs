//! Metrics of throughput, requests and their latency.

use super::exposition::{Text, Totalled};
use super::{Scrape, Table};
use crate::metrics::table::metric_table;
use crate::metrics::{ApiReport, Class, FETCH_OF_FOLLOWER, Row, Snapshot, Traffic};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::ShardId;
use std::iter::once;

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    /// Records and bytes produced, and bytes consumed, in total and per topic
    Throughput {
        Counter kafka_server_brokertopicmetrics_messagesin_total {topic}
            "Records appended." => traffic(scrape, |it| it.messages_in);
        Counter kafka_server_brokertopicmetrics_bytesin_total {topic}
            "Bytes of records produced." => traffic(scrape, |it| it.bytes_in);
        Counter kafka_server_brokertopicmetrics_bytesout_total {topic}
            "Bytes of records sent to clients." => traffic(scrape, |it| it.bytes_out);
    }
    /// The first metric counts writes to a partition, and the second those that were refused for their content. The
    /// third counts the bytes that were refused as too large
    Throughput {
        Counter kafka_server_brokertopicmetrics_totalproducerequests_total {topic}
            "Record sets produced." => traffic(scrape, |it| it.produces);
        Counter kafka_server_brokertopicmetrics_failedproducerequests_total {topic}
            "Record sets refused for what is in them." => traffic(scrape, |it| it.produces_failed);
        Counter kafka_server_brokertopicmetrics_bytesrejected_total {topic}
            "Bytes of record sets that were too large." => traffic(scrape, |it| it.bytes_rejected);
    }
    /// Partitions that fetches asked for, and those that could not be read
    Throughput {
        Counter kafka_server_brokertopicmetrics_totalfetchrequests_total {topic}
            "Partitions asked for by fetches." => traffic(scrape, |it| it.fetches);
        Counter kafka_server_brokertopicmetrics_failedfetchrequests_total {topic}
            "Partitions that could not be read." => traffic(scrape, |it| it.fetches_failed);
    }
    /// Requests, and responses with an error. A fetch counts as `Fetch`, and as `FetchConsumer` or `FetchFollower`
    Throughput {
        Counter kafka_network_requestmetrics_requests_total {request, version}
            "Requests begun." => versions(scrape);
        Counter kafka_network_requestmetrics_errors_total {request, error}
            "Responses by the first error that they tell." => errors(scrape);
    }
    /// Milliseconds from a request's arrival to the last byte of its response
    Throughput {
        Gauge kafka_network_requestmetrics_totaltimems {request, quantile}
            "From the arrival of a request to the last byte of its answer." => quantiles(total_times(scrape));
        Counter kafka_network_requestmetrics_totaltimems_count {request}
            "How many of them." => counts(total_times(scrape));
    }
    /// Milliseconds from a request's arrival until the broker begins to handle it
    Throughput {
        Gauge kafka_network_requestmetrics_requestqueuetimems {request, quantile}
            "From the arrival of a request to its handler." => quantiles(joined_times(scrape, QUEUE));
        Counter kafka_network_requestmetrics_requestqueuetimems_count {request}
            "How many of them." => counts(joined_times(scrape, QUEUE));
    }
    /// For a produce request, milliseconds until its batch is committed. For a fetch, milliseconds until it has read
    /// its partitions for the first time
    Throughput {
        Gauge kafka_network_requestmetrics_localtimems {request, quantile}
            "Until a batch is committed, or a fetch has read its partitions once." => quantiles(joined_times(scrape, LOCAL));
        Counter kafka_network_requestmetrics_localtimems_count {request}
            "How many of them." => counts(joined_times(scrape, LOCAL));
    }
    /// Milliseconds that a fetch waits for records, or that a batch with `acks=all` waits for followers
    Throughput {
        Gauge kafka_network_requestmetrics_remotetimems {request, quantile}
            "How long a fetch waits for records, or a batch for followers." => quantiles(joined_times(scrape, REMOTE));
        Counter kafka_network_requestmetrics_remotetimems_count {request}
            "How many of them." => counts(joined_times(scrape, REMOTE));
    }
    /// Milliseconds that a response waits behind the responses to earlier requests on the same connection
    Throughput {
        Gauge kafka_network_requestmetrics_responsequeuetimems {request, quantile}
            "How long a response waits for earlier ones." => quantiles(stage_times(scrape, "response_queue"));
        Counter kafka_network_requestmetrics_responsequeuetimems_count {request}
            "How many of them." => counts(stage_times(scrape, "response_queue"));
    }
    /// Milliseconds to send a response
    Throughput {
        Gauge kafka_network_requestmetrics_responsesendtimems {request, quantile}
            "From an answer to its last byte in the socket." => quantiles(stage_times(scrape, "send"));
        Counter kafka_network_requestmetrics_responsesendtimems_count {request}
            "How many of them." => counts(stage_times(scrape, "send"));
    }
    /// Milliseconds for which clients over their quota are throttled
    Throughput {
        Gauge kafka_network_requestmetrics_throttletimems {request, quantile}
            "For how long clients over their quota are held back." => quantiles(stage_times(scrape, "throttle"));
        Counter kafka_network_requestmetrics_throttletimems_count {request}
            "How many of them." => counts(stage_times(scrape, "throttle"));
    }
    /// A histogram of the latency of each stage of a request
    Throughput {
        Histogram millstream_stage_seconds {shard, stage, class}
            "How long the stages of requests take." => stage_histograms(scrape);
    }
    /// Fetch and produce requests that are waiting
    Throughput {
        Gauge kafka_server_delayedoperationpurgatory_purgatorysize {delayedOperation}
            "Requests that wait: for records, for the log."
            => [("Fetch", scrape.sum(|it| it.fetches_waiting)), ("Produce", scrape.sum(|it| it.produces_waiting))];
    }
    Throughput {
        Gauge kafka_server_fetchsessioncache_numincrementalfetchsessions
            "Fetch sessions that are open." => scrape.sum(|it| it.fetch_sessions);
    }
};

/// Kafka's quantiles, as the exporter writes them.
const QUANTILES: [(&str, f64); 6] = [
    ("0.50", 0.5),
    ("0.75", 0.75),
    ("0.95", 0.95),
    ("0.98", 0.98),
    ("0.99", 0.99),
    ("0.999", 0.999),
];

/// The stages that stand for one of Kafka's. No request is in both of a pair.
const QUEUE: [&str; 2] = ["queue", "metadata_queue"];
const LOCAL: [&str; 2] = ["acknowledge", "fetch_read"];
const REMOTE: [&str; 2] = ["replicate", "fetch_wait"];

/// Kafka's key of Fetch.
const FETCH: i16 = 1;
const FETCH_CONSUMER: &str = "FetchConsumer";

/// The total, which includes deleted topics, and then each topic.
fn traffic(scrape: &Scrape, value: fn(&Traffic) -> u64) -> impl Iterator<Item = (&str, Totalled)> {
    let mut topics: SortedMap<&str, u64> = SortedMap::new();
    for (topic, traffic) in scrape.reports().flat_map(|report| &report.topics) {
        *topics.entry(topic).or_default() += value(traffic);
    }
    let deleted: u64 = scrape.reports().map(|report| value(&report.gone)).sum();
    let total = Totalled::Total(deleted + topics.values().sum::<u64>());
    let topics = topics.into_iter();
    once(("", total)).chain(topics.map(|(topic, sum)| (topic, Totalled::Part(sum))))
}

/// Each shard's report of each API, with the API's name and, for a fetch, the name for its sender.
fn apis(scrape: &Scrape) -> impl Iterator<Item = (&ApiReport, &'static str, Option<&'static str>)> {
    let name = scrape.watched.api_name;
    let apis = scrape.reports().flat_map(|report| &report.apis);
    apis.map(move |api| match api.key {
        FETCH => (api, name(FETCH), Some(FETCH_CONSUMER)),
        FETCH_OF_FOLLOWER => (api, name(FETCH), Some(name(FETCH_OF_FOLLOWER))),
        key => (api, name(key), None),
    })
}

fn versions(scrape: &Scrape) -> impl Iterator<Item = (&'static str, i16, u64)> {
    let mut counts: SortedMap<(&str, i16), u64> = SortedMap::new();
    for (api, name, by_sender) in apis(scrape) {
        for request in once(name).chain(by_sender) {
            for (version, count) in &api.versions {
                *counts.entry((request, *version)).or_default() += count;
            }
        }
    }
    let counts = counts.into_iter();
    counts.map(|((request, version), count)| (request, version, count))
}

fn errors(scrape: &Scrape) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
    let mut counts: SortedMap<(&str, i16), u64> = SortedMap::new();
    for (api, request, _) in apis(scrape) {
        for (code, count) in &api.errors {
            *counts.entry((request, *code)).or_default() += count;
        }
    }
    let (counts, error_name) = (counts.into_iter(), scrape.watched.error_name);
    counts.map(move |((request, code), count)| (request, error_name(code), count))
}

/// The latency of the requests with one name.
struct Times {
    request: &'static str,
    recent_us: Snapshot,
    /// Since the start.
    count: u64,
}

fn total_times(scrape: &Scrape) -> Vec<Times> {
    let mut requests: SortedMap<&str, (SortedSet<i16>, u64)> = SortedMap::new();
    for (api, name, by_sender) in apis(scrape) {
        for request in once(name).chain(by_sender) {
            let (keys, count) = requests.entry(request).or_default();
            keys.insert(api.key);
            *count += api.total_us.count();
        }
    }
    let times = requests.into_iter().map(|(request, (keys, count))| Times {
        request,
        recent_us: merge(keys.iter().map(|key| scrape.recent.api(*key))),
        count,
    });
    times.collect()
}

fn joined_times(scrape: &Scrape, stages: [&'static str; 2]) -> Vec<Times> {
    let stages = stages.into_iter();
    stages
        .flat_map(|stage| stage_times(scrape, stage))
        .collect()
}

fn stage_times(scrape: &Scrape, stage: &'static str) -> Vec<Times> {
    let requests: &[(&str, &[Option<Class>])] = match stage {
        // Only produces are acknowledged, so these stages have no classes.
        "acknowledge" | "replicate" => &[("Produce", &[None])],
        "metadata_queue" => &[("Metadata", &[None])],
        _ => &[
            ("Produce", &[Some(Class::Produce)]),
            ("Fetch", &[Some(Class::Fetch), Some(Class::Follower)]),
            (FETCH_CONSUMER, &[Some(Class::Fetch)]),
            ("FetchFollower", &[Some(Class::Follower)]),
        ],
    };
    let times = requests.iter().filter_map(|&(request, classes)| {
        let names = || classes.iter().map(|class| class.map_or("", Class::name));
        let rows = scrape.said.iter().flat_map(|said| said.report.all_rows());
        let rows = rows.filter(|row| row.stage == stage && names().any(|name| name == row.class));
        let recent = classes.iter().map(|it| scrape.recent.stage(stage, *it));
        Some(Times {
            request,
            count: rows.map(|row| row.values.count()).reduce(|a, b| a + b)?,
            recent_us: merge(recent),
        })
    });
    times.collect()
}

fn merge(snapshots: impl Iterator<Item = Snapshot>) -> Snapshot {
    let mut merged = Snapshot::default();
    snapshots.for_each(|snapshot| merged.add(&snapshot));
    merged
}

/// In milliseconds.
fn quantiles(times: Vec<Times>) -> impl Iterator<Item = (&'static str, &'static str, f64)> {
    times.into_iter().flat_map(|times| {
        let ms = |quantile| times.recent_us.value_at(quantile) as f64 / 1e3;
        QUANTILES.map(|(label, quantile)| (times.request, label, ms(quantile)))
    })
}

fn counts(times: Vec<Times>) -> impl Iterator<Item = (&'static str, u64)> {
    times.into_iter().map(|times| (times.request, times.count))
}

fn stage_histograms(scrape: &Scrape) -> impl Iterator<Item = (ShardId, &str, &str, &Row)> {
    scrape.reports().flat_map(|report| {
        let rows = report.rows.iter().filter(|row| row.values.count() > 0);
        rows.map(|row| (report.shard, row.stage, row.class, row))
    })
}
