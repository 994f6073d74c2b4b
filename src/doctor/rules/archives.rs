//! Tiered partitions that wait for the store, lack remote segments, or are about to lose some.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::text::{count, duration, size};
use millstream_client::internal::{ArchiveIssue, ArchiveIssueKind};

pub(super) fn archives(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().flat_map(|(&node, broker)| {
        let issues = broker.health.remote.archives.iter();
        issues.map(move |issue| finding(seen, node, issue))
    });
    findings.collect()
}

fn finding(seen: &Observation, node: i32, issue: &ArchiveIssue) -> Finding {
    let kind = match issue.kind {
        ArchiveIssueKind::Waiting => Kind::AwaitedRemoteStorage,
        ArchiveIssueKind::Condemned | ArchiveIssueKind::Hidden => Kind::CondemnedRemoteSegments,
        ArchiveIssueKind::Rebuilding | ArchiveIssueKind::Missing | ArchiveIssueKind::Unknown => {
            Kind::MissingRemoteSegments
        }
    };
    let deletion = issue.deleted_at_ms.map(|at_ms| {
        format!(
            "the deletion of {} with {} begins in {}",
            count(issue.segments, "segment"),
            size(issue.bytes as f64),
            duration(at_ms.saturating_sub(seen.now_ms).max(0) as f64 / 1e3)
        )
    });
    Finding::new(
        kind,
        &node.to_string(),
        format!("On broker {node}, {issue}."),
    )
    .critical_if(issue.reclaimable_from.is_some())
    .evidence(issue.cause.iter().cloned().chain(deletion))
    .fix(issue.remedy(), &[])
}
