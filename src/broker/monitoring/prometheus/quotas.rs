//! Metrics of the clients that have a quota.

use super::exposition::Text;
use super::{Scrape, Table};
use crate::metrics::QuotaKind::{self, Fetch, Produce, Request};
use crate::metrics::QuotaUsage;
use crate::metrics::table::metric_table;
use std::cell::OnceCell;

pub(super) const METRICS: Table = metric_table! { scrape: Scrape => Text;
    /// How much each owner of a quota has used within the quota window. `byte_rate` is in bytes per second, and
    /// `request_time` is in percent of one thread's time. `throttle_time` is the mean throttle time in milliseconds. Each
    /// metric lists at most 100 owners, and gives priority to those that are throttled
    Throughput {
        Gauge kafka_server_produce_byte_rate {user, client_id}
            "Bytes per second produced." => usage(scrape, Produce, |it| it.rate)?;
        Gauge kafka_server_produce_throttle_time {user, client_id}
            "The mean throttle time of produce requests." => usage(scrape, Produce, |it| it.throttle_ms)?;
        Gauge kafka_server_fetch_byte_rate {user, client_id}
            "Bytes per second fetched." => usage(scrape, Fetch, |it| it.rate)?;
        Gauge kafka_server_fetch_throttle_time {user, client_id}
            "The mean throttle time of fetch requests." => usage(scrape, Fetch, |it| it.throttle_ms)?;
        Gauge kafka_server_request_request_time {user, client_id}
            "Percent of a thread's time used." => usage(scrape, Request, |it| it.rate)?;
        Gauge kafka_server_request_throttle_time {user, client_id}
            "The mean throttle time for request_percentage." => usage(scrape, Request, |it| it.throttle_ms)?;
    }
};

/// By [`QuotaKind`], the owners that one page lists. The ledger is scanned once for each kind.
#[derive(Default)]
pub(in crate::monitoring) struct QuotaOwners([OnceCell<Vec<QuotaUsage>>; 3]);

fn usage(
    scrape: &Scrape,
    kind: QuotaKind,
    value: fn(&QuotaUsage) -> f64,
) -> Option<impl Iterator<Item = (&str, &str, f64)>> {
    let report = scrape.shard_reports()?.max_by_key(|it| it.core.at_us)?;
    let ledger = report.client_quotas.as_ref()?;
    let scan = || ledger.usage(kind, report.core.at_us / 1000);
    let owners = scrape.quota_owners.0[kind as usize].get_or_init(scan);
    let samples = (owners.iter()).map(move |it| (&*it.user, &*it.client_id, value(it)));
    (!owners.is_empty()).then_some(samples)
}
