//! What replication needs of a store besides appends: a log start that survives a crash, a leader epoch for an empty
//! log, and tombstones that reach every replica.

use super::load::UNKNOWN_HIGH_WATERMARK;
use super::{Lane, Remembered, Store};
use crate::batch::{HEADER_BYTES, Header};
use crate::io::Pieces;
use crate::job::Operations;
use crate::log::{PendingSkip, StartCause};
use crate::types::{LeaderEpoch, NodeId, Now, Offset};

/// State that is carried over when a log is closed and opened again by the same process.
#[derive(Clone, Copy)]
pub(super) struct ReplicaState {
    /// The log start that `log-start-offset-checkpoint` is known to cover.
    checkpointed_start: Offset,
    /// The epoch of the leader for which the log is being truncated.
    truncated_in: Option<LeaderEpoch>,
    /// The end of the records that were on disk when this process first opened the log.
    recovered_end: Offset,
}

impl ReplicaState {
    pub(super) fn new(checkpointed_start: Offset, recovered_end: Offset) -> ReplicaState {
        ReplicaState {
            checkpointed_start,
            truncated_in: None,
            recovered_end,
        }
    }
}

impl Store {
    /// Where the log would start after a crash.
    pub(crate) fn durable_log_start(&self) -> Offset {
        let start = self.log.log_start();
        if self.replica.checkpointed_start >= start {
            return start;
        }
        let durable = self
            .replica
            .checkpointed_start
            .max(self.implied_log_start());
        durable.min(start)
    }

    /// No crash brings records before this offset back, nor does another replica afterwards.
    pub(crate) fn durably_deleted_end(&self) -> Offset {
        let start = self.durable_log_start();
        self.agreed_start
            .lagging_offset()
            .map_or(start, |agreed| agreed.min(start))
    }

    /// The log was opened with an earlier start than `log-start-offset-checkpoint` has.
    pub(crate) fn forget_checkpointed_start(&mut self) {
        self.replica.checkpointed_start = Offset(0);
    }

    /// Where the log starts if `log-start-offset-checkpoint` has no entry for it.
    pub(crate) fn implied_log_start(&self) -> Offset {
        if self.log.is_tiered() {
            Offset(0)
        } else {
            self.first_segment()
        }
    }

    /// Applies `remote.storage.enable`.
    pub(crate) fn set_tiered(&mut self, is_tiered: bool) {
        if is_tiered != self.log.is_tiered() {
            let epochs = self.log.epochs().clone();
            if self.log.set_tiered(is_tiered) {
                self.durability.epochs_mut().mark_stale();
                self.agreed_start.start_moved(
                    self.log.log_start(),
                    &epochs,
                    StartCause::TieringEnded,
                );
            }
            if is_tiered {
                // Its entry is removed whenever the log starts with its first segment.
                self.replica.checkpointed_start = Offset(0);
            }
        }
    }

    /// See [`crate::log::AgreedStart::expect_answers`].
    pub(crate) fn expect_start_answers(&mut self, replicas: Vec<NodeId>) {
        self.agreed_start.expect_answers(replicas);
    }

    /// Takes remote records back that the log start offset has passed. The caller writes the checkpoint.
    pub(crate) fn reclaim_from(&mut self, log_start: Offset, out: &mut Operations) {
        self.log.reclaim_from(log_start);
        self.replica.checkpointed_start = self.replica.checkpointed_start.min(log_start);
        let before = self.agreed_start.clone();
        self.update_agreed_start(out, |agreed| agreed.inherit(&before, log_start));
    }

    /// The checkpoint on disk covers this log start.
    pub(crate) fn log_start_checkpointed(&mut self, log_start: Offset) {
        let start = self.replica.checkpointed_start.max(log_start);
        self.replica.checkpointed_start = start.min(self.log.log_start());
    }

    /// Shuts the store, whose log is to be truncated to match the leader of that epoch.
    pub(crate) fn shut_for_truncation(&mut self, epoch: LeaderEpoch) {
        self.replica.truncated_in = Some(epoch).filter(|epoch| epoch.0 >= 0);
        self.shut();
    }

    /// Has the next reopening of the log skip the offsets of its unplaced records.
    pub(crate) fn make_skip_due(&mut self) {
        self.log.pending_skip = PendingSkip::Due;
    }

    /// [`Store::remembered`] for the load that truncates the log. The high watermark is unknown if the log was found with
    /// records and neither a checkpoint nor a leader has raised it above the log start offset since. It also counts as unknown
    /// if corruption has held it back, or an election has passed the replica over, so that the records after it are quarantined.
    pub(crate) fn remembered_for_truncation(&self, is_passed_over: bool) -> Remembered {
        let mut remembered = self.remembered();
        if is_passed_over
            || remembered.high_watermark <= self.log.local_log_start()
                && remembered.high_watermark < self.replica.recovered_end
            || self
                .integrity()
                .corruptions()
                .any(|it| it.offsets.end > remembered.high_watermark)
        {
            remembered.high_watermark = UNKNOWN_HIGH_WATERMARK;
        }
        remembered
    }

    /// Reverts [`Store::shut`], unless the store is offline.
    pub(crate) fn resume_serving(&mut self) {
        self.health.resume();
    }

    /// Takes over from the store that had the log before it was reopened. A log that a truncation has emptied notes the
    /// epoch of the leader that it matches, so that a later leader can detect a divergence.
    pub(crate) fn inherit(&mut self, before: &Store, out: &mut Operations) {
        self.succeed(before);
        self.damage.inherit(&before.damage);
        // Their segments may have been truncated or replaced, so the ranges are verified again instead of copied.
        for corruption in before.integrity().corruptions() {
            if !corruption.bytes.is_empty() && corruption.offsets.start < self.log.log_end() {
                let damage = self.log.damage.get_or_insert_default();
                damage.formerly_corrupt.push(corruption.offsets.start);
            }
        }
        self.replica.recovered_end = before.replica.recovered_end.min(self.log.log_end());
        let start = self.log.log_start();
        self.replica.checkpointed_start = before.durable_log_start().min(start);
        self.update_agreed_start(out, |agreed| agreed.inherit(&before.agreed_start, start));
        if let Some(epoch) = before.replica.truncated_in
            && start > Offset(0)
            && start == self.log.log_end()
        {
            self.begin_epoch(epoch, out);
        }
    }

    /// Queues appends without writing them until [`Store::resume_appends`]. The store must be new.
    pub(crate) fn suspend_appends(&mut self) {
        assert!(self.is_quiet(), "a new store has nothing in flight");
        self.lane = Lane::Suspended;
    }

    /// Ends [`Store::suspend_appends`]. `Store::start_appends` comes next.
    pub(crate) fn resume_appends(&mut self) {
        assert!(matches!(self.lane, Lane::Suspended));
        self.lane = Lane::Idle;
        if self.is_shut() {
            self.forget_queued();
        }
    }

    /// Sets whether the next compaction keeps expired tombstones and transaction markers.
    pub(crate) fn keep_tombstones(&mut self, keeps: bool) {
        self.log.keep_tombstones(keeps);
    }

    /// Whether the leader may have removed a tombstone or marker from `records` that applies to records in this log:
    /// it has compacted them, and both this log's newest record and the last time that it was caught up are older than
    /// `delete_retention_ms`.
    pub(crate) fn may_miss_tombstones(
        &self,
        records: &Pieces,
        delete_retention_ms: i64,
        now: Now,
    ) -> bool {
        !self.was_caught_up_within(delete_retention_ms, now)
            && self.log.may_be_older_than(delete_retention_ms, now.wall)
            && skips_offsets(records, self.log.next_offset())
    }
}

/// Whether the batches lack a record for an offset from `next` on. Messages of the old formats do not tell.
pub(crate) fn skips_offsets(records: &Pieces, mut next: Offset) -> bool {
    let mut position = 0;
    while position + HEADER_BYTES <= records.len() {
        let mut bytes = [0; HEADER_BYTES];
        records.copy_at(position, &mut bytes);
        let Some(header) = Header::find(&bytes) else {
            break;
        };
        let is_thinned = header.is_thinned() && header.last_offset() >= next;
        if !header.is_legacy() && (header.base_offset > next || is_thinned) {
            return true;
        }
        next = next.max(Offset(header.last_offset().0.saturating_add(1)));
        position += header.size();
    }
    false
}
