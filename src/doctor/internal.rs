//! What the command line and the console need beyond the released API. It may change in any release.

pub use crate::finding::{Finding, Note, Report};
pub use crate::history::{
    CauseTotal, HISTORY_SECONDS, causes, detail, fold, longest, periods, total_us,
};
pub use crate::maintenance::Led;
pub use crate::open_transaction::{OpenTransaction, hides_transactions};

/// What a change will delete.
pub mod losses {
    pub use crate::losses::{Changes, Level, of_change, of_deletion, of_truncation};
}

/// Names that would not match what their author means.
pub mod mistakes {
    pub use crate::mistakes::{in_any_name, in_entity, in_principal, in_resource, in_user};
}

use crate::collect::topics::{disk, topic};
use crate::observation::{Broker, Marks, Observation};
use crate::{Options, collect, rules};
use millstream_client::admin::Admin;
use millstream_client::clock::wall_ms;
use millstream_client::internal::{Health, LogDir, TopicState};
use std::collections::BTreeMap;

/// [`crate::examine`] or, with `local`, [`crate::examine_from_broker`], with the kind of each finding.
///
/// # Errors
/// If no broker answers with the cluster's metadata.
pub fn examine(
    admin: &mut Admin,
    local: Option<(i32, Admin)>,
    options: &Options,
) -> millstream_client::Result<Report> {
    let (observation, skipped) = collect::observe(admin, local, options)?;
    Ok(Report {
        cluster_id: observation.cluster_id.clone(),
        brokers: observation.brokers.len(),
        topics: observation.topics.len(),
        groups: observation.groups.len() + observation.share_groups.len(),
        interval_ms: (observation.seconds() * 1e3) as u64,
        findings: rules::findings(&observation),
        notes: rules::notes(&observation),
        skipped,
    })
}

/// The findings about records, offline replicas, the store and voters in these brokers' reports, for `cluster health`.
pub fn reported(reports: BTreeMap<i32, Health>) -> Vec<Finding> {
    let brokers = reports.into_iter().map(|(node, health)| {
        let broker = Broker {
            health,
            ..Broker::default()
        };
        (node, broker)
    });
    rules::reported(&Observation {
        now_ms: wall_ms(),
        brokers: brokers.collect(),
        ..Observation::default()
    })
}

/// The findings about uneven leaders, replicas and disks at one moment. `log_dirs` has every live broker.
pub fn imbalances(
    topics: &BTreeMap<String, TopicState>,
    log_dirs: &BTreeMap<i32, Vec<LogDir>>,
    maintenance: &[i32],
    decommission: &[i32],
) -> Vec<crate::Finding> {
    let brokers = log_dirs.iter().map(|(node, dirs)| {
        let broker = Broker {
            disks: dirs.iter().filter_map(disk).collect(),
            ..Broker::default()
        };
        (*node, broker)
    });
    let findings = rules::imbalances(&Observation {
        brokers: brokers.collect(),
        topics: topics.values().map(topic).collect(),
        marks: Some(Marks {
            maintenance: maintenance.to_vec(),
            decommission: decommission.to_vec(),
        }),
        ..Observation::default()
    });
    findings.into_iter().map(Finding::released).collect()
}
