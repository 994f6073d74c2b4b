//! The states of a partition's remote tier that an operator should know of, in the words that all tools use.

use super::{AdminClient, OffsetRange};
use millstream_formats::types::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The topic setting under which replicas move their log start offsets back over condemned segments.
pub const RECLAIM_ENABLE: &str = "millstream.remote.reclaim.enable";

/// What the leader of a tiered partition reports.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ArchiveIssue {
    /// The state.
    pub kind: ArchiveIssueKind,
    /// The offsets that it is about.
    pub range: OffsetRange,
    /// The failure that prolongs it.
    pub cause: Option<String>,
    /// The number of condemned segments.
    pub segments: u64,
    /// Their size.
    pub bytes: u64,
    /// The log start offset after a reclaim, if one is possible.
    pub reclaimable_from: Option<i64>,
}

/// See [`ArchiveIssue`].
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ArchiveIssueKind {
    /// The replica does not lead until it knows where the remote tier ends.
    Waiting,
    /// The metadata topic lacks the offsets, and the store has yet to be searched.
    Rebuilding,
    /// The store lacks them too.
    Missing,
    /// The log start offset has passed them for no known reason.
    Condemned,
    /// The log has other records at these offsets, or ends before them.
    Hidden,
    /// A state of a later release.
    #[default]
    #[serde(other)]
    Unknown,
}

impl ArchiveIssue {
    /// What an operator can do.
    pub fn remedy(&self) -> String {
        let OffsetRange {
            topic,
            partition,
            last,
            ..
        } = &self.range;
        let delete = format!(
            "`millstream topics delete-records {topic} -p {partition} --before {}`",
            last.saturating_add(1)
        );
        match self.kind {
            ArchiveIssueKind::Waiting => "Make the store and __remote_log_metadata available, and repair the objects that \
                 `millstream tiers verify` names. Turning tiering off lets the partition lead without its remote records."
                .to_owned(),
            ArchiveIssueKind::Rebuilding => "Wait until the leader has read their manifests, which needs the store and \
                 __remote_log_metadata."
                .to_owned(),
            ArchiveIssueKind::Missing => format!(
                "Check the bucket's name and rsm.config.key.prefix, and put back the objects that `millstream tiers verify` \
                 names; the leader finds them within minutes. Otherwise {delete} gives up these records AND ALL OLDER ONES."
            ),
            ArchiveIssueKind::Condemned if self.reclaimable_from.is_some() => format!(
                "If they were deleted on purpose, which Apache Kafka and Millstream 0.1.3 do not record, {delete} confirms \
                 that. Otherwise `millstream tiers reclaim -t {topic} --execute` makes them readable again."
            ),
            ArchiveIssueKind::Condemned => format!(
                "They do not adjoin the log, so copy their objects if you need them. {delete} deletes them now."
            ),
            ArchiveIssueKind::Hidden => "They stay in the store until retention passes their offsets. If you need them, \
                 download the `.log` objects of those offsets, drop the id from their names, and read them with `millstream log dump`."
                .to_owned(),
            ArchiveIssueKind::Unknown => "See the broker's log.".to_owned(),
        }
    }
}

impl fmt::Display for ArchiveIssue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = &self.range;
        match self.kind {
            ArchiveIssueKind::Waiting => write!(
                f,
                "{}-{} may have lost its log, and waits to continue after its remote segments",
                range.topic, range.partition
            ),
            ArchiveIssueKind::Rebuilding => write!(
                f,
                "__remote_log_metadata lacks {range}, and is being rebuilt from the store"
            ),
            ArchiveIssueKind::Missing => write!(f, "no remote segment has {range}"),
            ArchiveIssueKind::Condemned => write!(
                f,
                "the remote {range} are condemned: the log starts after them, and no known deletion explains that"
            ),
            ArchiveIssueKind::Hidden => write!(
                f,
                "older remote records with {range} are hidden: a restored or uncleanly elected replica has not kept them"
            ),
            ArchiveIssueKind::Unknown => write!(f, "the remote {range} need attention"),
        }
    }
}

impl AdminClient {
    /// What a broker reports. Nothing if it does not answer, is not Millstream's, or denies Describe on the cluster.
    pub fn archive_issues(&mut self, node: NodeId) -> Vec<ArchiveIssue> {
        let health = self.reported_health(node, true);
        health.map_or_else(Vec::new, |it| it.remote.archives)
    }
}
