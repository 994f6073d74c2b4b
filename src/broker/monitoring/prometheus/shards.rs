//! Metrics of each shard's connections and load. Kafka's label for a shard is `networkProcessor`.

use super::exposition::Text;
use super::{Scrape, Table};
use crate::metrics::StallTotal;
use crate::metrics::table::metric_table;
use crate::monitoring::window::Count;
use crate::types::ShardId;

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    Connections {
        Gauge kafka_server_socket_server_metrics_connection_count {listener, networkProcessor}
            "Connections that are open." => connections(scrape);
    }
    /// Connections accepted and closed
    Connections {
        Counter kafka_server_socket_server_metrics_connection_creation_total {networkProcessor}
            "Connections accepted." => scrape.per_shard(|it| it.counters.connections_opened);
        Counter kafka_server_socket_server_metrics_connection_close_total {networkProcessor}
            "Connections ended." => scrape.per_shard(|it| it.counters.connections_closed);
    }
    /// Connections accepted and closed per second, over the last minute
    Connections {
        Gauge kafka_server_socket_server_metrics_connection_creation_rate {listener, networkProcessor}
            "Connections accepted per second." => connection_rates(scrape, Count::Opened);
        Gauge kafka_server_socket_server_metrics_connection_close_rate {listener, networkProcessor}
            "Connections closed per second." => connection_rates(scrape, Count::Closed);
    }
    /// Open connections by client library. Each shard lists up to 64 kinds of client, and counts the rest as `other`
    Connections {
        Gauge kafka_server_socket_server_metrics_connections_software
            {clientSoftwareName, clientSoftwareVersion, listener, networkProcessor}
            "Open connections by client library." => software(scrape);
    }
    Connections {
        Counter kafka_network_acceptor_acceptorblockedpercent_count {listener}
            "Nanoseconds for which accepting was paused, by a connection rate limit or after an error."
            => accept_pauses_ns(scrape);
    }
    /// Bytes and requests received, and bytes and responses sent
    Connections {
        Counter kafka_server_socket_server_metrics_incoming_byte_total {networkProcessor}
            "Bytes received." => scrape.per_shard(|it| it.counters.bytes_received);
        Counter kafka_server_socket_server_metrics_request_total {networkProcessor}
            "Requests received." => scrape.per_shard(|it| it.counters.frames);
        Counter kafka_server_socket_server_metrics_outgoing_byte_total {networkProcessor}
            "Bytes sent." => scrape.per_shard(|it| it.counters.bytes_sent + it.counters.bytes_sent_by_sendfile);
        Counter kafka_server_socket_server_metrics_response_total {networkProcessor}
            "Responses sent." => scrape.per_shard(|it| it.counters.replies);
    }
    /// Socket reads that returned data, and socket writes that found the send buffer full
    Connections {
        Counter millstream_receives_total {shard}
            "Receives that brought something." => scrape.per_shard(|it| it.counters.receives);
        Counter millstream_sends_blocked_total {shard}
            "Sends that found no room in the socket." => scrape.per_shard(|it| it.counters.sends_blocked);
    }
    Connections {
        Counter millstream_requests_parked_total {shard}
            "Requests that had to wait for memory because of queued.max.request.bytes."
            => scrape.per_shard(|it| it.counters.frames_parked);
    }

    /// Whether the shard responded to this scrape in time, and how long it has been busy
    Shards {
        Gauge millstream_shard_up {shard}
            "Whether the shard answered this question in time."
            => scrape.said.iter().map(|it| (it.report.core.shard, it.answers));
        Counter millstream_shard_busy_seconds_total {shard}
            "Time that the shard worked." => scrape.per_shard(|it| it.counters.worked_us as f64 / 1e6);
    }
    Shards {
        Gauge millstream_shard_move_wait_max_seconds {shard}
            "The longest that a request has waited for a move between shards, since the broker started."
            => scrape.said.iter().map(|it| (it.report.core.shard, it.report.shard_moves.longest_wait_us as f64 / 1e6));
    }
    /// The number of a shard's [stalls](../latency.md) and their total duration. Each stall is counted under its main
    /// cause, but its duration is divided among all its causes
    Shards {
        Counter millstream_stalls_total {shard, cause}
            "Stalls of the shard, by their main cause." => stalls(scrape, false, |it| it.count as f64);
        Counter millstream_stall_seconds_total {shard, cause}
            "Time in stalls of the shard." => stalls(scrape, false, |it| it.us as f64 / 1e6);
    }
    Shards {
        Counter millstream_wait_seconds_total {shard, cause}
            "Time that requests have spent in long waits for a disk, a follower, a quota or a full socket."
            => stalls(scrape, true, |it| it.us as f64 / 1e6);
    }
    /// The idle ratio of the shards, from the second scrape on
    Shards {
        Gauge kafka_network_socketserver_networkprocessoravgidle_percent
            "The share of their time that shards sleep or look for work." => 1.0 - scrape.recent.busy?;
        Gauge kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent
            "The share of their time that shards sleep or look for work." => 1.0 - scrape.recent.busy?;
        Gauge kafka_server_kafkarequesthandlerpool_brokerrequesthandleravgidle_percent
            "The share of their time that shards sleep or look for work." => 1.0 - scrape.recent.busy?;
    }
    /// Bytes that were sent from files. The three metrics count those sent by `sendfile`, those spliced through a pipe,
    /// and those read into memory first
    Shards {
        Counter millstream_sendfile_bytes_total {shard}
            "Bytes sent from files by the kernel." => scrape.per_shard(|it| it.counters.bytes_sent_by_sendfile);
        Counter millstream_spliced_bytes_total {shard}
            "Bytes of files sent through a pipe, not being in the page cache."
            => scrape.per_shard(|it| it.counters.bytes_spliced);
        Counter millstream_read_bytes_total {shard}
            "Bytes of files read into memory to be sent." => scrape.per_shard(|it| it.counters.bytes_read);
    }
    /// Reads that missed the page cache
    Shards {
        Counter millstream_cold_ranges_total {shard}
            "Stretches of files that were not in the page cache." => scrape.per_shard(|it| it.counters.cold_ranges);
    }
};

fn connections(scrape: &Scrape) -> impl Iterator<Item = (&String, ShardId, u64)> {
    scrape.reports().flat_map(|report| {
        let listeners = scrape.watched.listeners.iter().zip(&report.connections);
        listeners.map(|(listener, count)| (listener, report.shard, *count))
    })
}

fn connection_rates(
    scrape: &Scrape,
    count: fn(ShardId, usize) -> Count,
) -> Vec<(&str, ShardId, Option<f64>)> {
    let mut samples = Vec::new();
    for report in scrape.reports() {
        for (index, listener) in scrape.watched.listeners.iter().enumerate() {
            let rate = scrape.recent.rate(count(report.shard, index));
            samples.push((listener.as_str(), report.shard, rate));
        }
    }
    samples
}

/// Controller listeners are left out, as in the other metrics of listeners.
fn software(scrape: &Scrape) -> Vec<(&str, &str, &str, ShardId, u64)> {
    let mut samples = Vec::new();
    for said in &scrape.said {
        let shard = said.report.core.shard;
        for (index, software, count) in &said.report.software {
            if let Some(listener) = scrape.watched.listeners.get(*index) {
                let (name, version) = (software.name.as_str(), software.version.as_str());
                samples.push((name, version, listener.as_str(), shard, *count));
            }
        }
    }
    samples
}

fn accept_pauses_ns(scrape: &Scrape) -> impl Iterator<Item = (&String, u64)> {
    let pauses_us = scrape
        .said
        .iter()
        .flat_map(|it| &it.report.accept_pauses_us);
    let listeners = scrape.watched.listeners.iter();
    listeners.zip(pauses_us.map(|us| *us * 1_000))
}

fn stalls(
    scrape: &Scrape,
    of_waits: bool,
    value: fn(&StallTotal) -> f64,
) -> impl Iterator<Item = (ShardId, &'static str, f64)> {
    scrape.said.iter().flat_map(move |said| {
        let totals = said.report.stalls.iter().filter(move |it| it.0 == of_waits);
        totals.map(move |(_, cause, total)| (said.report.core.shard, cause.name(), value(total)))
    })
}
