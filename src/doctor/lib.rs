//! Finds what is wrong with a cluster and its clients, for `millstream doctor`, `cluster health` and the console.
//!
//! `rules` are pure functions of an `Observation`, and each [`Tool`] shows a selection of their findings. [`examine`] watches
//! the cluster for an interval, and a [`Status`] is the cluster at one moment. Most facts come from Kafka's APIs, and the rest
//! from Millstream's diagnostics. A check whose facts are missing is listed in [`Report::skipped`], so that the absence of a
//! finding means something.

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
mod quorum;
mod report;
mod rules;
mod status;
mod text;

pub use finding::Finding;
pub use report::{Check, Note, Report, Setting, Severity, Skipped};
pub use rules::Tool;
pub use status::Status;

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
/// On a broker's machine, `local` is that broker and a client that reaches it directly. Its advertised address may be a port
/// mapping that works only from outside.
///
/// # Errors
/// If no broker answers with the cluster's metadata.
pub fn examine(
    admin: &mut Admin,
    local: Option<(i32, Admin)>,
    options: &Options,
) -> millstream_client::Result<Report> {
    let (observation, skipped) = collect::observe(admin, local, options)?;
    let mut findings = rules::findings(&observation, Tool::Doctor);
    findings.sort_by_key(|finding| (finding.severity, finding.check));
    Ok(Report {
        cluster_id: observation.cluster_id.clone(),
        brokers: observation.brokers.len(),
        topics: observation.topics.len(),
        groups: observation.groups.len() + observation.share_groups.len(),
        interval_ms: (observation.seconds() * 1e3) as u64,
        findings,
        notes: rules::notes(&observation),
        skipped,
    })
}
