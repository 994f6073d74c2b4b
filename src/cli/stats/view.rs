//! What came between two looks, as lines for people and as JSON.

use crate::failure::Failure;
pub(crate) use crate::output::fractional_size as size;
use crate::output::{Out, Table, plural};
use millstream::config::Address;
use millstream::console::histograms::HistogramLog;
use millstream::console::stats::{ApiStats, StageStats, Stats};
use millstream::metrics::{Snapshot, Traffic, Unsynced};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::io::{self, Write};
use std::time::Duration;

/// The quantiles that are shown.
const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];

/// What came between two looks.
pub(super) struct Change<'a> {
    now: &'a Stats,
    seconds: f64,
    /// The share of the time that each shard worked.
    busy: Vec<f64>,
    /// The number of active shards, and how often it has changed since the broker's start.
    pub(super) active_shards: Option<(u64, u64)>,
    bytes_in: u64,
    bytes_out: u64,
    apis: Vec<(&'a str, ApiStats)>,
    stages: Vec<StageStats>,
    traffic: Traffic,
    topics: Vec<(&'a str, Traffic)>,
}

impl<'a> Change<'a> {
    /// What came between. Where the broker was started again meanwhile, which its counters tell, that
    /// is everything since.
    pub(super) fn between(before: &Stats, now: &'a Stats) -> Change<'a> {
        let us = now.at_us.saturating_sub(before.at_us).max(1);
        let nothing = Stats::default();
        let again = bytes(now).0 < bytes(before).0;
        let before = if again { &nothing } else { before };
        let busy = now.shards.iter().enumerate().map(|(at, shard)| {
            let worked = before.shards.get(at).map_or(0, |it| it.worked_us);
            let share = shard.worked_us.saturating_sub(worked) as f64 / us as f64;
            share.min(1.0)
        });
        let apis = now.apis.iter().map(|(name, api)| {
            let before = before.apis.get(name);
            let change = before.map_or_else(
                || api.clone(),
                |before| ApiStats {
                    errors: api.errors.saturating_sub(before.errors),
                    total_us: api.total_us.since(&before.total_us),
                },
            );
            (name.as_str(), change)
        });
        let stages = now.stages.iter().map(|stage| StageStats {
            times: times_since(stage, before),
            ..stage.clone()
        });
        let topics = now.topics.iter().map(|(name, traffic)| {
            let before = before.topics.get(name).copied().unwrap_or_default();
            (name.as_str(), since(*traffic, before))
        });
        Change {
            now,
            seconds: us as f64 / 1e6,
            busy: busy.collect(),
            active_shards: None,
            bytes_in: bytes(now).0 - bytes(before).0,
            bytes_out: bytes(now).1.saturating_sub(bytes(before).1),
            apis: apis.collect(),
            stages: stages.collect(),
            traffic: since(now.traffic, before.traffic),
            topics: topics.collect(),
        }
    }

    fn rate(&self, count: u64) -> f64 {
        count as f64 / self.seconds
    }

    /// For readers of histograms.
    pub(super) fn log(&self, log: &mut HistogramLog<'_, impl Write>) -> io::Result<()> {
        let length = Duration::from_secs_f64(self.seconds);
        let apis = self.apis.iter().map(|(name, api)| (*name, api));
        log.interval(length, apis, &self.stages)
    }

    /// For programs.
    pub(super) fn json(&self) -> Value {
        let apis = self.apis.iter().map(|(name, api)| {
            let mut object = times(&api.total_us, 1_000);
            object["api"] = (*name).into();
            object["per_second"] = self.rate(api.total_us.count()).into();
            object["errors_per_second"] = self.rate(api.errors).into();
            object
        });
        let stages = self.stages.iter().map(|stage| {
            let mut object = times(&stage.times, stage.unit_ns);
            object["stage"] = stage.stage.as_str().into();
            object["class"] = stage.class.as_str().into();
            object["per_second"] = self.rate(stage.times.count()).into();
            object
        });
        let topics = self.topics.iter().map(|(name, traffic)| {
            let mut object = self.traffic(traffic);
            object["topic"] = (*name).into();
            let unsynced = self.now.unsynced.get(*name).copied().unwrap_or_default();
            tell_unsynced(&mut object, unsynced);
            object
        });
        let shards = self.now.shards.iter().zip(&self.busy);
        let shards = shards.map(|(shard, busy)| {
            json!({
                "answers": shard.answers,
                "busy": busy,
                "connections": shard.connections,
            })
        });
        let mut object = json!({
            "node": self.now.node,
            "cluster_id": self.now.cluster_id,
            "seconds": self.seconds,
            "partitions": self.now.partitions,
            "partitions_offline": self.now.partitions_offline,
            "log_bytes": self.now.log_bytes,
            "socket_bytes_in_per_second": self.rate(self.bytes_in),
            "socket_bytes_out_per_second": self.rate(self.bytes_out),
            "traffic": self.traffic(&self.traffic),
            "shards": shards.collect::<Vec<_>>(),
            "apis": apis.collect::<Vec<_>>(),
            "stages": stages.collect::<Vec<_>>(),
            "topics": topics.collect::<Vec<_>>(),
        });
        tell_unsynced(&mut object, self.unsynced());
        if let Some((count, changes)) = self.active_shards {
            object["active_shards"] = count.into();
            object["active_shards_changes"] = changes.into();
        }
        object
    }

    /// What a power cut would take of all topics.
    fn unsynced(&self) -> Unsynced {
        let mut all = Unsynced::default();
        self.now.unsynced.values().for_each(|it| all += *it);
        all
    }

    fn traffic(&self, traffic: &Traffic) -> Value {
        json!({
            "messages_in_per_second": self.rate(traffic.messages_in),
            "bytes_in_per_second": self.rate(traffic.bytes_in),
            "bytes_out_per_second": self.rate(traffic.bytes_out),
            "produces_per_second": self.rate(traffic.produces),
            "produces_failed_per_second": self.rate(traffic.produces_failed),
            "fetches_per_second": self.rate(traffic.fetches),
            "fetches_failed_per_second": self.rate(traffic.fetches_failed),
        })
    }

    /// For people: the broker, its requests, their stages, its busiest topics.
    pub(super) fn show(&self, out: &mut Out, at: &Address, topics: usize) -> Result<(), Failure> {
        self.show_broker(out, at)?;
        let head = [">PER S", ">P50", ">P99", ">P99.9", ">MAX"];
        let mut table = Table::new(&[&["REQUEST"], &head[..], &[">ERRORS/S"]].concat());
        let active = self.apis.iter().filter(|it| it.1.total_us.count() > 0);
        for (name, api) in active {
            let times = self.row(&api.total_us, 1_000);
            let errors = whole(self.rate(api.errors));
            table.row(
                [(*name).to_owned()]
                    .into_iter()
                    .chain(times)
                    .chain([errors]),
            );
        }
        out.line("")?;
        out.table(&table)?;

        let mut table = Table::new(&[&["STAGE", "OF"], &head[..]].concat());
        let active = self.stages.iter().filter(|it| it.times.count() > 0);
        for stage in active {
            let times = self.row(&stage.times, stage.unit_ns);
            let of = [stage.stage.clone(), stage.class.clone()];
            table.row(of.into_iter().chain(times));
        }
        out.line("")?;
        out.table(&table)?;
        self.show_topics(out, topics)
    }

    fn show_broker(&self, out: &mut Out, at: &Address) -> Result<(), Failure> {
        let now = self.now;
        let connections: u64 = now.shards.iter().map(|shard| shard.connections).sum();
        let shards = now.shards.iter().zip(&self.busy);
        let busy: Vec<String> = shards
            .map(|(shard, busy)| match shard.answers {
                true => format!("{:.0} %", busy * 100.0),
                false => "silent".to_owned(),
            })
            .collect();
        out.line(format!(
            "node {} of cluster {} at {at}, the last {:.1} s, shards busy {}",
            now.node,
            now.cluster_id,
            self.seconds,
            busy.join(", "),
        ))?;
        if let Some((count, changes)) = self.active_shards.filter(|_| now.shards.len() > 1) {
            let shards = now.shards.len();
            out.line(format!(
                "{count} of {shards} shards active, changes since the start: {changes}"
            ))?;
        }
        out.line(format!(
            "{} {}, {} {} with {}, {} messages/s, {}/s in, {}/s out",
            connections,
            plural(connections, "connection"),
            now.partitions,
            plural(now.partitions, "partition"),
            size(now.log_bytes as f64),
            whole(self.rate(self.traffic.messages_in)),
            size(self.rate(self.bytes_in)),
            size(self.rate(self.bytes_out)),
        ))?;
        let unsynced = self.unsynced();
        out.line(match unsynced.records {
            0 => "unsynced: no records".to_owned(),
            records => format!(
                "unsynced: {} {} ({}), the oldest {} old",
                thousands(records),
                plural(records, "record"),
                size(unsynced.bytes as f64),
                age(unsynced.ms),
            ),
        })?;
        match now.partitions_offline {
            0 => Ok(()),
            1 => out.line("1 PARTITION IS OFFLINE"),
            offline => out.line(format!("{offline} PARTITIONS ARE OFFLINE")),
        }
    }

    fn show_topics(&self, out: &mut Out, most: usize) -> Result<(), Failure> {
        let volume = |traffic: &Traffic| traffic.bytes_in + traffic.bytes_out;
        let mut busiest: Vec<_> = self.topics.iter().filter(|it| volume(&it.1) > 0).collect();
        busiest.sort_by_key(|(_, traffic)| Reverse(volume(traffic)));
        busiest.truncate(most);
        if busiest.is_empty() {
            return self.show_unsynced(out, most);
        }
        let table = Table::of(busiest)
            .column("TOPIC", |(name, _)| name)
            .column(">MESSAGES/S", |(_, it)| whole(self.rate(it.messages_in)))
            .column(">IN/S", |(_, it)| size(self.rate(it.bytes_in)))
            .column(">OUT/S", |(_, it)| size(self.rate(it.bytes_out)))
            .build();
        out.line("")?;
        out.table(&table)?;
        self.show_unsynced(out, most)
    }

    /// The topics that a power cut would cost most.
    fn show_unsynced(&self, out: &mut Out, most: usize) -> Result<(), Failure> {
        let mut topics: Vec<_> = self.now.unsynced.iter().collect();
        topics.sort_by_key(|(_, unsynced)| Reverse(unsynced.bytes));
        topics.truncate(most);
        if topics.is_empty() {
            return Ok(());
        }
        let table = Table::of(topics)
            .column("UNSYNCED", |(name, _)| name)
            .column(">RECORDS", |(_, unsynced)| thousands(unsynced.records))
            .column(">BYTES", |(_, unsynced)| size(unsynced.bytes as f64))
            .column(">OLDEST", |(_, unsynced)| age(unsynced.ms))
            .build();
        out.line("")?;
        out.table(&table)
    }

    fn row(&self, times: &Snapshot, unit_ns: u64) -> Vec<String> {
        let quantiles = QUANTILES.iter().map(|(_, quantile)| {
            let ms = times.value_at(*quantile) as f64 * unit_ns as f64 / 1e6;
            milliseconds(ms)
        });
        let rate = whole(self.rate(times.count()));
        [rate].into_iter().chain(quantiles).collect()
    }
}

/// The times that a stage has recorded since `before`.
pub(crate) fn times_since(stage: &StageStats, before: &Stats) -> Snapshot {
    let same = |it: &&StageStats| it.stage == stage.stage && it.class == stage.class;
    match before.stages.iter().find(same) {
        Some(before) => stage.times.since(&before.times),
        None => stage.times.clone(),
    }
}

/// Bytes that sockets have brought and taken.
fn bytes(stats: &Stats) -> (u64, u64) {
    let shards = stats.shards.iter();
    shards.fold((0, 0), |(received, sent), shard| {
        (received + shard.bytes_received, sent + shard.bytes_sent)
    })
}

/// Quantiles in microseconds, for programs.
fn times(times: &Snapshot, unit_ns: u64) -> Value {
    let mut object = json!({});
    for (name, quantile) in QUANTILES {
        let us = times.value_at(quantile) as f64 * unit_ns as f64 / 1e3;
        object[format!("{name}_us")] = us.into();
    }
    object
}

fn since(now: Traffic, before: Traffic) -> Traffic {
    let less = u64::saturating_sub;
    Traffic {
        messages_in: less(now.messages_in, before.messages_in),
        bytes_in: less(now.bytes_in, before.bytes_in),
        bytes_out: less(now.bytes_out, before.bytes_out),
        bytes_rejected: less(now.bytes_rejected, before.bytes_rejected),
        produces: less(now.produces, before.produces),
        produces_failed: less(now.produces_failed, before.produces_failed),
        fetches: less(now.fetches, before.fetches),
        fetches_failed: less(now.fetches_failed, before.fetches_failed),
    }
}

/// Three digits that matter, at least.
fn milliseconds(ms: f64) -> String {
    match ms {
        ms if ms < 1.0 => format!("{ms:.4}"),
        ms if ms < 10.0 => format!("{ms:.3}"),
        ms if ms < 100.0 => format!("{ms:.2}"),
        ms => format!("{ms:.1}"),
    }
}

/// A number without what is behind the point, its thousands apart; a small one with it.
pub(super) fn whole(number: f64) -> String {
    if number > 0.0 && number < 10.0 {
        return format!("{number:.1}");
    }
    millstream_bench::internal::count(number.round_ties_even())
}

/// A count, its thousands apart.
fn thousands(count: u64) -> String {
    millstream_bench::internal::count(count as f64)
}

/// A time in the unit that suits it.
fn age(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..100_000 => format!("{:.1} s", ms as f64 / 1e3),
        100_000..6_000_000 => format!("{} min", ms / 60_000),
        _ => format!("{} h", ms / 3_600_000),
    }
}

/// For programs: what a power cut would take.
fn tell_unsynced(object: &mut Value, unsynced: Unsynced) {
    object["unsynced_records"] = unsynced.records.into();
    object["unsynced_bytes"] = unsynced.bytes.into();
    object["unsynced_ms"] = unsynced.ms.into();
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream::console::stats::ShardStats;
    use millstream::metrics::Histogram;

    fn snapshot(values: &[u64]) -> Snapshot {
        let mut histogram = Histogram::default();
        values.iter().for_each(|value| histogram.record(*value));
        histogram.snapshot()
    }

    /// A broker after so many seconds, in which each of these produces has taken so long.
    fn stats(seconds: u64, values: &[u64]) -> Stats {
        let mut stats = Stats {
            at_us: seconds * 1_000_000,
            shards: vec![ShardStats {
                answers: true,
                worked_us: seconds * 500_000,
                bytes_received: values.len() as u64 * 1_000,
                ..ShardStats::default()
            }],
            ..Stats::default()
        };
        let api = ApiStats {
            errors: 0,
            total_us: snapshot(values),
        };
        stats.apis.insert("Produce".into(), api);
        stats.stages.push(StageStats {
            stage: "append".into(),
            unit_ns: 1,
            times: snapshot(values),
            ..StageStats::default()
        });
        stats.traffic.messages_in = values.len() as u64;
        stats.topics.insert("a".into(), stats.traffic);
        let unsynced = Unsynced {
            records: 7,
            bytes: 700,
            ms: seconds * 1_000,
        };
        stats.unsynced = ["a", "idle"].map(|it| (it.into(), unsynced)).into();
        stats
    }

    #[test]
    fn what_is_shown_came_between_the_looks() {
        let before = stats(10, &[5, 5]);
        let now = stats(12, &[5, 5, 100, 100, 100, 100]);
        let json = Change::between(&before, &now).json();
        assert_eq!(json["seconds"], 2.0);
        assert_eq!(json["apis"][0]["api"], "Produce");
        assert_eq!(json["apis"][0]["per_second"], 2.0);
        assert_eq!(json["apis"][0]["p50_us"], 100.0);
        assert_eq!(json["stages"][0]["max_us"], 0.1);
        assert_eq!(json["shards"][0]["busy"], 0.5);
        assert_eq!(json["traffic"]["messages_in_per_second"], 2.0);
        assert_eq!(json["topics"][0]["messages_in_per_second"], 2.0);
        assert_eq!(json["socket_bytes_in_per_second"], 2000.0);
    }

    #[test]
    fn what_a_power_cut_would_take_is_as_of_now() {
        let (before, now) = (stats(10, &[5]), stats(12, &[5]));
        let json = Change::between(&before, &now).json();
        let topic = &json["topics"][0];
        assert_eq!(
            (&topic["topic"], &topic["unsynced_records"]),
            (&"a".into(), &7.into())
        );
        assert_eq!(
            (&topic["unsynced_bytes"], &topic["unsynced_ms"]),
            (&700.into(), &12_000.into())
        );
        assert_eq!(
            (&json["unsynced_records"], &json["unsynced_ms"]),
            (&14.into(), &12_000.into())
        );
    }

    #[test]
    fn a_broker_that_was_started_again_begins_at_nothing() {
        let before = stats(1_000, &[5; 50]);
        let now = stats(1_004, &[7; 8]);
        let json = Change::between(&before, &now).json();
        assert_eq!(json["seconds"], 4.0);
        assert_eq!(json["apis"][0]["per_second"], 2.0);
        assert_eq!(json["apis"][0]["p50_us"], 7.0);
    }

    #[test]
    fn numbers_are_as_long_as_one_can_read() {
        let numbers = [0.0, 0.04, 9.99, 10.4, 999.6, 1_234_567.0].map(whole);
        assert_eq!(numbers, ["0", "0.0", "10.0", "10", "1,000", "1,234,567"]);
        let sizes = [0.0, 999.0, 1e3, 12_345.0, 123_456.0, 999_600.0, 5e13].map(size);
        assert_eq!(
            sizes,
            [
                "0 B", "999 B", "1.00 kB", "12.3 kB", "123 kB", "1.00 MB", "50.0 TB"
            ]
        );
        let times = [0.0, 0.00123, 1.5, 12.345, 250.0].map(milliseconds);
        assert_eq!(times, ["0.0000", "0.0012", "1.500", "12.35", "250.0"]);
        let ages = [0, 999, 12_345, 100_000, 5_999_999, 6_000_000].map(age);
        assert_eq!(ages, ["0 ms", "999 ms", "12.3 s", "1 min", "99 min", "1 h"]);
    }
}
