//! Finds common mistakes in a cluster and its clients, for `millstream doctor` and the console.
//!
//! `collect` watches the cluster for an interval and produces an `Observation`; `rules` are pure functions of it. Most
//! facts come from Kafka's APIs, and the rest from Millstream's diagnostics. A check whose facts are missing is listed in
//! [`Report::skipped`], so that the absence of a finding means something.

mod collect;
mod finding;
mod history;
#[doc(hidden)]
pub mod internal;
mod losses;
mod maintenance;
mod mistakes;
mod observation;
mod open_transaction;
mod report;
mod rules;
mod text;

pub use report::{Check, Finding, Report, Setting, Severity, Skipped};

use millstream_client::admin::Admin;
use std::time::Duration;

/// How a cluster is examined.
#[derive(Clone, Debug)]
pub struct Options {
    /// How long offsets are sampled. Lag is judged between two commits, and the default spans two automatic ones.
    pub interval: Duration,
    /// The memory of a broker's page cache. By default, all the memory that a Millstream broker reports.
    pub page_cache_bytes: Option<u64>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            interval: Duration::from_secs(12),
            page_cache_bytes: None,
        }
    }
}

/// Examines the cluster. It blocks for the interval, and changes nothing.
///
/// # Errors
/// If no broker answers with the cluster's metadata.
pub fn examine(admin: &mut Admin, options: &Options) -> millstream_client::Result<Report> {
    internal::examine(admin, None, options).map(finding::Report::released)
}

/// [`examine`] on the machine of broker `node`, which is reached through `direct`. Its advertised address may be a port
/// mapping that works only from outside.
///
/// # Errors
/// If no broker answers with the cluster's metadata.
pub fn examine_from_broker(
    admin: &mut Admin,
    node: i32,
    direct: Admin,
    options: &Options,
) -> millstream_client::Result<Report> {
    internal::examine(admin, Some((node, direct)), options).map(finding::Report::released)
}
