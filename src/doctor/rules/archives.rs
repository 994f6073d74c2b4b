//! Tiered partitions that wait for the store, lack remote segments, or hide some.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::text::{count, size};
use millstream_client::internal::{ArchiveIssue, ArchiveIssueKind};
use serde_json::json;

/// A finding for each broker and state.
pub(super) fn archives(seen: &Observation) -> Vec<Finding> {
    let state = |it: &ArchiveIssue| (it.kind as u8, it.reclaimable_from.is_none());
    let mut findings = Vec::new();
    for (&node, broker) in &seen.brokers {
        let mut issues = Vec::from_iter(&broker.health.remote.archives);
        issues.sort_by_key(|&it| (state(it), &it.range.topic, it.range.partition));
        let alike = issues.chunk_by(|a, b| state(a) == state(b));
        findings.extend(alike.map(|issues| finding(node, issues)));
    }
    findings
}

/// The remedy is for the first partition.
fn finding(node: i32, issues: &[&ArchiveIssue]) -> Finding {
    let (issue, others) = (issues[0], &issues[1..]);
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
    let likewise = match others.len() {
        0 => String::new(),
        more => format!(", and likewise {}", count(more, "more partition")),
    };
    Finding::new(
        kind,
        &node.to_string(),
        format!("On broker {node}, {issue}{likewise}."),
    )
    .critical_if(issue.reclaimable_from.is_some())
    .detailed(json!({"partitions": issues}))
    .evidence(issue.cause.iter().cloned().chain(kept))
    .evidence(others.iter().map(ToString::to_string))
    .fix(issue.remedy(), &[])
}
