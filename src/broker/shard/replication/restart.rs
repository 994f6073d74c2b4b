//! A follower whose log ends before its leader's log start offset restarts there.
//!
//! The leader has usually deleted the records in between, and the follower's go with them. But a leader that was elected
//! uncleanly may have written and deleted other records at those offsets, and trimming its leader epochs hides that.
//! Unless the follower can rule that out, its committed records go to the quarantine.

use super::Replicator;
use crate::log::{Cut, Log};
use crate::mail::Outbox;
use crate::shard::data::{Activity, Partition};
use crate::shard::upkeep::applied_retention_rules;
use crate::store::quarantine::Swap;
use crate::types::{Now, Offset, PartitionId};
use crate::wire::ErrorCode;

impl Replicator<'_> {
    /// Empties the log, like [`Replicator::truncate_log`].
    pub(crate) fn restart_at_leader_start(
        &mut self,
        now: Now,
        id: PartitionId,
        start: Offset,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let clock = self.partitions.env().config.retention_clock;
        let (_, partition) = self.partitions.serving(id)?;
        let log = partition.store.log();
        let is_deleted = leader_had_the_records(partition)
            || applied_retention_rules(partition, clock)
                .is_some_and(|rules| has_expired(log, rules.ms, now));
        let is_tiered = log.is_tiered();
        let swap = is_deleted.then_some(Swap::Discard { is_tiered });
        self.begin_truncation(id, Cut::All(start), swap, out)
    }
}

/// Whether no leader was elected since the log's latest epoch. Its leader has not restarted then, so only a deletion can
/// have moved its log start offset. Even a single election may have been unclean: the controller's settings at that time
/// decide, and the metadata keeps no trace of it.
fn leader_had_the_records(partition: &Partition) -> bool {
    partition.store.log().epochs().latest() == Some(partition.epoch)
        && !partition.state.is_running(Activity::PassedOver)
}

/// Whether every segment is past `retention.ms` by both its largest timestamp and its modification time.
fn has_expired(log: &Log, retention_ms: i64, now: Now) -> bool {
    let mut segments = log.segments().filter(|segment| segment.size > 0);
    retention_ms >= 0
        && segments.all(|segment| {
            let newest = segment.largest_timestamp().max(segment.modified);
            now.wall.0.saturating_sub(newest.0) > retention_ms
        })
}
