//! A replica gives up what its leader does not have.
//!
//! The log is closed as for a stop, what waits for it ends with an error that has clients look for the leader, the
//! checkpoints are lowered, and only then is the log truncated and reopened, in the same slot.
//!
//! The high watermark checkpoint is the exception. It decides which records are quarantined, also when an interrupted
//! truncation is repeated, so it is lowered after the truncation and before the partition is served again. After a
//! crash in between, `correct_checkpoints` lowers it. Either way, no checkpoint covers an offset at which
//! a new record is appended.

use super::{FinishedJob, ReplicationService, Replicator, Step};
use crate::log::{Cut, LogSeed, PendingSkip};
use crate::mail::{CheckpointMail, ControlMessage, Outbox, QuarantineEvent};
use crate::shard::data::{Activity, CutStep, Leadership, Life, PartitionSlot};
use crate::shard::replication::events::record_truncation;
use crate::shard::upkeep::checkpoint_log_start;
use crate::shard_env::{Stopping, is_candidate};
use crate::store::journal::{LoadBesideUnplaced, LogChange};
use crate::store::quarantine::{Swap, SwapAndLoad};
use crate::store::{LoadFault, LogToLoad, OpenedLog, Store};
use crate::types::{Now, Offset, PartitionId, ShardId, Timestamp};
use crate::wire::ErrorCode;
use std::io;
use std::path::PathBuf;

impl Replicator<'_> {
    /// Has a partition's log end before what its leader does not have. Until that is done the partition is not
    /// served.
    ///
    /// # Errors
    /// It is not served here.
    pub(crate) fn truncate_log(
        &mut self,
        id: PartitionId,
        cut: Cut,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        self.begin_truncation(id, cut, None, out)
    }

    /// Empties a tiered log, which then continues after a remote segment. Otherwise like [`Replicator::truncate_log`].
    pub(crate) fn restart_log(
        &mut self,
        id: PartitionId,
        seed: LogSeed,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let cut = Cut::All(seed.start());
        self.begin_truncation(id, cut, Some(Swap::Restart(Box::new(seed))), out)
    }

    /// Reopens a log so that it skips the offsets of its lost and unplaced records. A tiered one has been compared with the
    /// remote tier.
    pub(super) fn skip_unplaced(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        let (id, beyond) = (partition.id, partition.store.log().log_end().plus(1));
        // A replica that is busy goes on waiting, and is cleared again.
        if self.truncate_log(id, Cut::From(beyond), out).is_ok() {
            self.partitions.slot(slot).store.make_skip_due();
        }
    }

    pub(super) fn begin_truncation(
        &mut self,
        id: PartitionId,
        cut: Cut,
        swap: Option<Swap>,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let (slot, partition) = self.partitions.serving(id)?;
        if !partition.may_begin(Activity::Truncation) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        partition.state.enter(Life::Cutting(CutStep::Emptying(cut)));
        (partition.store).shut_for_truncation(partition.epoch);
        match swap {
            Some(swap) => self.service.recopies.swaps.insert(id, swap),
            None => self.service.recopies.swaps.remove(&id),
        };
        self.send_clients_away(slot, out);
        self.cleaner.give_compaction_up(self.partitions, slot, out);
        self.advance_truncation(slot, out);
        Ok(())
    }

    /// Continues a truncation if the partition has nothing in flight. A shutdown abandons it.
    fn advance_truncation(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        let (partition, env) = self.partitions.slot_with_env(slot);
        let Life::Cutting(step) = partition.state.life() else {
            return;
        };
        if partition.store.is_staging() {
            partition.store.close_staging(&mut out.operations);
        }
        if !partition.is_quiet() {
            return;
        }
        match env.stopping {
            Stopping::Closing { .. } => self.shutdown.close_log(self.partitions, slot, out),
            Stopping::No | Stopping::Ended => self.go_on_cutting(slot, step, out),
        }
    }

    /// The checkpoints that a truncation waits for are on disk.
    pub(crate) fn cut_noted(
        &mut self,
        now: Now,
        id: PartitionId,
        out: &mut Outbox,
    ) -> Option<Step> {
        // The broker may have begun to stop, or the topic may be gone.
        let (slot, partition) = self.partitions.find(id)?;
        match partition.state.life() {
            Life::Cutting(CutStep::Noting(cut)) => {
                partition
                    .state
                    .enter(Life::Cutting(CutStep::Noted(cut, now.wall)));
                self.advance_truncation(slot, out);
            }
            Life::Cutting(CutStep::Truncated) if partition.store.is_offline() => {
                self.advance_truncation(slot, out);
            }
            Life::Cutting(CutStep::Truncated) => {
                partition.store.resume_serving();
                return Some(Step::Serve { slot });
            }
            _ => {}
        }
        None
    }

    /// The log is there again, shorter; or it is not, and is tried again like one that the start has not opened.
    pub(super) fn reopened(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        cut: Cut,
        loaded: Result<OpenedLog, LoadFault>,
        out: &mut Outbox,
    ) -> Option<Step> {
        self.partitions.end(slot, Activity::Reopen);
        let partition = self.partitions.slot(slot);
        if partition.state.is_running(Activity::Deletion) {
            return None;
        }
        let log_dir = partition.log_dir;
        let loaded = self.partitions.env().unless_failed(&[log_dir], loaded);
        let damage = loaded.as_ref().ok().and_then(|it| it.log.damage.as_ref());
        let required_end = self.required_end(slot, cut, damage.is_some_and(|it| it.is_cut_short));
        let loaded = loaded.and_then(|opened| match required_end {
            Some(end) if opened.log.log_end() < end => {
                Err(io::Error::other("its log has lost records to damage").into())
            }
            _ => Ok(opened),
        });
        let (partition, env) = self.partitions.slot_with_env(slot);
        match loaded {
            Ok(opened) => {
                let directory = partition.store.directory().to_owned();
                let swap = self.service.recopies.swaps.get(&partition.id);
                record_truncation(env, now, partition, (cut, swap), opened.log.log_end());
                let is_extended = matches!(swap, Some(Swap::Extend(_)));
                self.install_store(slot, directory, opened, out);
                if is_extended {
                    let partition = self.partitions.slot(slot);
                    partition.store.forget_checkpointed_start();
                    out.send_control(partition.log_start());
                    checkpoint_log_start(self.partitions, slot, out);
                }
                self.lower_high_watermark_checkpoint(slot, out);
                None
            }
            Err(fault) => {
                // Some of it may be gone.

                let directory = partition.store.directory().to_owned();
                let (id, before) = (partition.id, partition.store.remembered());
                let mut remembered = before.without(cut);
                if !self.service.recopies.is_restoring(id) {
                    remembered.high_watermark = before.high_watermark;
                }
                let log = (directory, remembered);
                Some(Step::Fail {
                    slot,
                    log,
                    fault,
                    required_end,
                })
            }
        }
    }

    /// The log end offset that an electable replica must keep when it is reopened. Recovery truncates at undetected
    /// corruption, and a leader with a shorter log would reuse committed offsets. A truncation may also end early at the
    /// start of a batch, so it counts only if it `is_cut_short`.
    fn required_end(
        &mut self,
        slot: PartitionSlot,
        cut: Cut,
        is_cut_short: bool,
    ) -> Option<Offset> {
        let (partition, env) = self.partitions.slot_with_env(slot);
        let (id, end) = (partition.id, partition.store.log().log_end());
        let (_, assigned) = env.newest_image.partition(id.topic, id.index)?;
        let is_relied_on =
            assigned.replicas.len() > 1 && is_candidate(assigned, env.config.node_id);
        match cut {
            Cut::From(offset) if is_relied_on && (offset > end || is_cut_short) => {
                Some(offset.min(end))
            }
            Cut::From(_) | Cut::All(_) => None,
        }
    }

    /// Gives a partition the store of its reopened log, and ends the swap that the reopening has made.
    pub(crate) fn install_store(
        &mut self,
        slot: PartitionSlot,
        directory: PathBuf,
        opened: OpenedLog,
        out: &mut Outbox,
    ) {
        let id = self.partitions.slot(slot).id;
        let swap = self.service.recopies.take_swap(id);
        let (partition, env) = self.partitions.slot_with_env(slot);
        let before = &partition.store;
        if opened.log.has_quarantined {
            QuarantineEvent::Admitted.send(out);
        }
        // The new store does not know the corrupt ranges that are left.
        for corruption in before.integrity().corruptions() {
            let unverified = &mut partition.unverified.offsets;
            unverified.start = unverified.start.min(corruption.segment);
        }
        let mut log = opened.log;
        if before.log().pending_skip == PendingSkip::AfterComparison {
            log.pending_skip = PendingSkip::AfterComparison;
        }
        log.begin_high_watermark(match swap {
            Some(Swap::Restore(outdated)) => outdated.high_watermark(),
            _ => before.log().high_watermark(),
        });
        let mut store = Store::new(slot.0, directory, log, opened.active, opened.recovery_point);
        let ledger = env.ledgers[partition.log_dir].clone();
        let known = env.known_log_dir(partition.log_dir);
        store.set_log_dir(partition.log_dir, known, ledger, id);
        store.inherit(before, &mut out.operations);
        // After an unclean election other records take the place of committed ones.
        if let Leadership::Following { high_watermark } = &mut partition.leadership {
            *high_watermark = store.log().high_watermark();
        }
        partition.store = store;
        self.integrity.on_log_opened(self.partitions, slot);
    }

    /// Keeps a truncated log shut until no checkpoint lies beyond its end. On a full disk the write is retried.
    fn lower_high_watermark_checkpoint(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        let from = self.partitions.env().id;
        let partition = self.partitions.slot(slot);
        partition.state.enter(Life::Cutting(CutStep::Truncated));
        partition.store.shut();
        let log = partition.cut_log(partition.store.log().log_end());
        out.send_control(ControlMessage::Cut { from, log });
        self.advance_truncation(slot, out);
    }

    /// Nothing of the partition is in flight.
    pub(crate) fn go_on_cutting(&mut self, slot: PartitionSlot, step: CutStep, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        if partition.store.is_offline() {
            partition.state.enter(Life::Serving);
            return;
        }
        let cut = match step {
            CutStep::Emptying(cut) if partition.store.begin_close(&mut out.operations) => {
                partition.state.enter(Life::Cutting(CutStep::Closing(cut)));
                return;
            }
            CutStep::Emptying(cut) | CutStep::Closing(cut) => cut,
            CutStep::Noting(_) | CutStep::Truncated => return,
            CutStep::Noted(cut, noted) => return self.reopen_truncated(noted, slot, cut, out),
        };
        partition.state.enter(Life::Cutting(CutStep::Noting(cut)));
        let log = partition.cut_log(cut.at());
        let from = self.partitions.env().id;
        if self.service.recopies.is_restoring(log.partition) {
            out.send_control(ControlMessage::Cut { from, log });
        } else {
            let request = CheckpointMail::PrepareTruncation { from, log };
            out.mail.push_back((ShardId(0), request.into()));
        }
    }

    fn reopen_truncated(
        &mut self,
        now: Timestamp,
        slot: PartitionSlot,
        cut: Cut,
        out: &mut Outbox,
    ) {
        let partition = self.partitions.slot(slot);
        let id = partition.id;
        partition.state.begin(Activity::Reopen);
        let load = LogToLoad {
            directory: partition.store.directory().to_owned(),
            topic: id.topic,
            config: partition.store.log().config().clone(),
            remembered: partition
                .store
                .remembered_for_truncation(partition.state.is_running(Activity::PassedOver)),
            is_replicated: true,
            cut: Some(cut),
            now,
        };
        let is_tiered = partition.store.log().is_tiered();
        let is_skipping = partition.store.log().pending_skip == PendingSkip::Due;
        // One batch skips them, and its segment's index has 31 bits for an offset.
        let limit = (partition.store.log().active_segment().base).plus(i32::MAX.into());
        let lost_ends = partition.store.integrity().lost_ranges().map(|it| it.end);
        let lost_end = lost_ends
            .filter(|it| *it <= limit)
            .max()
            .unwrap_or_default();
        let then = move |_: &mut ReplicationService, job: &mut _, _, loaded, _: &mut Outbox| {
            let loaded = Box::new(loaded);
            *job = Some(FinishedJob::Reopen { slot, cut, loaded });
        };
        let env = self.partitions.env_mut();
        match self.service.recopies.swaps.get(&id).cloned() {
            Some(swap) => {
                let directories = [load.directory.clone()];
                let job = SwapAndLoad { swap, load };
                env.submit_change(LogChange::Open, &directories, job, out, then);
            }
            None if is_skipping => {
                let directories = [load.directory.clone()];
                let assigned = env.newest_image.partition(id.topic, id.index);
                let is_replicated = assigned.is_some_and(|(_, it)| it.replicas.len() > 1);
                let job = LoadBesideUnplaced {
                    load: LogToLoad {
                        is_replicated,
                        cut: None,
                        ..load
                    },
                    is_tiered,
                    is_compared: true,
                    lost_end,
                    id,
                    ledgers: env.ledgers.clone(),
                };
                env.submit_change(LogChange::Open, &directories, job, out, then);
            }
            None => env.open_log(id, load, is_tiered, out, then),
        }
    }
}
