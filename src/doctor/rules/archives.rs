//! Tiered partitions that wait for the store, lack remote segments, or hide some.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::text::{count, size};
use millstream_client::internal::{ArchiveIssue, ArchiveIssueKind};

pub(super) fn archives(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().flat_map(|(&node, broker)| {
        let issues = broker.health.remote.archives.iter();
        issues.map(move |issue| finding(node, issue))
    });
    findings.collect()
}

fn finding(node: i32, issue: &ArchiveIssue) -> Finding {
    let kind = match issue.kind {
        ArchiveIssueKind::Waiting => Kind::AwaitedRemoteStorage,
        ArchiveIssueKind::Condemned | ArchiveIssueKind::Hidden => Kind::CondemnedRemoteSegments,
        ArchiveIssueKind::Rebuilding | ArchiveIssueKind::Missing | ArchiveIssueKind::Unknown => {
            Kind::MissingRemoteSegments
        }
    };
    let kept = (issue.segments > 0).then(|| {
        format!(
            "the store keeps {} with {}",
            count(issue.segments, "segment"),
            size(issue.bytes as f64)
        )
    });
    Finding::new(
        kind,
        &node.to_string(),
        format!("On broker {node}, {issue}."),
    )
    .critical_if(issue.reclaimable_from.is_some())
    .evidence(issue.cause.iter().cloned().chain(kept))
    .fix(issue.remedy(), &[])
}
