//! The topic setting by which `millstream tiers restore` creates a topic.

use crate::sorted::SortedMap;

/// The first leader epoch of a topic that is created with it. While it is set, leaders start their empty logs after the
/// restored segments.
pub const RESTORE_LEADER_EPOCH: &str = "millstream.restore.leader.epoch";

/// The leader epoch of the partitions of a new topic with these settings.
pub(super) fn first_leader_epoch(settings: &SortedMap<String, String>) -> i32 {
    let epoch = settings.get(RESTORE_LEADER_EPOCH);
    epoch
        .and_then(|epoch| epoch.trim().parse().ok())
        .unwrap_or(0)
}
