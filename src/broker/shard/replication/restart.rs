//! A follower whose log ends before its leader's log start offset restarts there.
//!
//! A leader announces only a start that a deletion has moved, so the follower's records go too. But a leader that was elected
//! uncleanly may have written and deleted other records at those offsets. The follower's committed records then go to the
//! quarantine.

use super::Replicator;
use crate::log::{Cut, Log};
use crate::mail::Outbox;
use crate::metadata::Image;
use crate::shard::data::{Activity, Partition};
use crate::shard::upkeep::applied_retention_rules;
use crate::store::quarantine::Swap;
use crate::types::{LeaderEpoch, Now, Offset, PartitionId};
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
        let image = self.partitions.env().newest_image.clone();
        let (_, partition) = self.partitions.serving(id)?;
        let log = partition.store.log();
        let is_deleted = leader_had_the_records(partition, &image)
            || applied_retention_rules(partition, clock)
                .is_some_and(|rules| has_expired(log, rules.ms, now));
        let is_tiered = log.is_tiered();
        let swap = is_deleted.then_some(Swap::Discard { is_tiered });
        self.begin_truncation(id, Cut::All(start), swap, out)
    }
}

/// Whether the leader's history continues that of the log, as far as the metadata knows.
fn leader_had_the_records(partition: &Partition, image: &Image) -> bool {
    let latest = partition.store.log().epochs().latest();
    !image.had_unclean_election(partition.id, latest.unwrap_or(LeaderEpoch::UNKNOWN))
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
