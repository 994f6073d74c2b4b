//! `/metrics`: the rows of all [tables](crate::metrics::table), in Prometheus' text format.
//!
//! Names in `kafka_` are those that the JMX exporter's usual configuration for Kafka gives (its
//! `kafka-kraft-3_0_0.yml`, and Strimzi's), so that existing dashboards and alerts find them: the MBean's type and name
//! in lower case, `_total` for a counter, and for a histogram a gauge by `quantile`, in ms. `kafka-names.txt` has what
//! Apache Kafka 4.2.0 gives with either configuration, and the tests compare our names with it.
//! docs/reference/metrics.md lists where the values differ. `spelling` adds the names of other configurations.
//!
//! Names in `millstream_` are our own, and those in `process_` follow Prometheus' client libraries.

mod exposition;
mod groups;
#[cfg(test)]
pub(super) mod manual;
mod process;
mod quorum;
mod quotas;
mod replication;
mod requests;
mod shards;
mod shares;
mod spelling;
mod storage;
mod tiers;
mod transactions;

use super::groups::Lags;
use super::retention::DirForecast;
use super::window::Recent;
use super::{Audience, Said, Watched};
use crate::metadata::Image;
use crate::metrics::table::{self, Readings};
use crate::metrics::{LogReport, Report, ShardReport, TransactionReport};
use crate::types::{ShardId, Timestamp};
use exposition::Text;
use spelling::Spelling;
use std::fmt::Display;
use std::sync::Arc;

type Table = table::Table<Scrape, Text>;

const TABLES: [Table; 11] = [
    requests::METRICS,
    quotas::METRICS,
    shards::METRICS,
    replication::METRICS,
    quorum::METRICS,
    groups::METRICS,
    shares::METRICS,
    transactions::METRICS,
    storage::METRICS,
    tiers::METRICS,
    process::METRICS,
];

/// What the readers of one page see.
pub(super) struct Scrape {
    pub(super) watched: Watched,
    pub(super) said: Vec<Said>,
    /// False for a node that a program has made from [`Report`]s alone.
    pub(super) has_shard_reports: bool,
    pub(super) recent: Recent,
    pub(super) lags: Lags,
    pub(super) log_dirs: Vec<DirForecast>,
    pub(super) image: Option<Arc<Image>>,
    /// Only if every shard has responded.
    pub(super) transactions: Option<TransactionReport>,
    pub(super) quota_owners: quotas::QuotaOwners,
    pub(super) now: Timestamp,
}

impl Scrape {
    pub(super) fn page(&self, audience: Audience) -> String {
        let spelling = self
            .said
            .iter()
            .find_map(|it| it.report.spelling.as_deref());
        let mut text = Text::new(spelling.map(Spelling::named).unwrap_or_default(), audience);
        for metric in TABLES.into_iter().flatten().flat_map(|block| block.metrics) {
            text.family(&metric.family, |text| (metric.read)(self, text));
        }
        let mut readings = Readings::default();
        for said in &self.said {
            readings.add(&said.report.readings);
        }
        for (family, samples) in readings.iter() {
            text.family(family, |text| {
                for (labels, value) in samples.iter() {
                    let labels = labels.iter().map(|label| label as &dyn Display);
                    text.put(&Vec::from_iter(labels), *value);
                }
                Some(())
            });
        }
        text.into_page()
    }

    fn reports(&self) -> impl Iterator<Item = &Report> {
        self.said.iter().map(|said| &said.report.core)
    }

    /// `None` unless some shard has reported more than its [`Report`].
    fn shard_reports(&self) -> Option<impl Iterator<Item = &ShardReport>> {
        let reports = self.said.iter().map(|said| &said.report);
        (self.has_shard_reports && !self.said.is_empty()).then_some(reports)
    }

    fn logs(&self) -> impl Iterator<Item = &LogReport> {
        self.reports().flat_map(|report| &report.logs)
    }

    fn sum(&self, value: fn(&Report) -> u64) -> u64 {
        self.reports().map(value).sum()
    }

    fn per_shard<V>(&self, value: fn(&Report) -> V) -> impl Iterator<Item = (ShardId, V)> {
        self.reports()
            .map(move |report| (report.shard, value(report)))
    }

    fn per_log<V>(&self, value: fn(&LogReport) -> V) -> impl Iterator<Item = (&str, i32, V)> {
        self.logs()
            .map(move |log| (&*log.topic, log.partition, value(log)))
    }
}

fn seconds(ms: i64) -> f64 {
    ms as f64 / 1e3
}
