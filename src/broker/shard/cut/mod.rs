//! A replica gives up what its leader does not have.
//!
//! The log is closed as for a stop, what waits for it ends with an error that has clients look for the leader, the
//! checkpoints are lowered, and only then is the log truncated and reopened, in the same slot.
//!
//! The high watermark checkpoint is the exception. It decides which records are quarantined, also when an interrupted
//! truncation is repeated, so it is lowered after the truncation and before the partition is served again. After a
//! crash in between, [`Partitions::correct_checkpoints`] lowers it. Either way, no checkpoint covers an offset at which
//! a new record is appended.

mod recopy;

pub(super) use recopy::Recopies;

use super::checkpoints::{CheckpointMail, CutLog};
use super::commit::Leadership;
use super::missing::MissingPartition;
use super::{ControlMessage, Life, Outbox, Partition, Partitions, ReplicaNews, Shard, Waiting};
use crate::log::Cut;
use crate::store::quarantine::{Swap, SwapAndLoad};
use crate::store::{LoadFault, LogToLoad, OpenedLog, Remembered, Store, Task, TaskOutcome};
use crate::types::{Now, Offset, PartitionId, ShardId, Timestamp};
use crate::wire::ErrorCode;
use std::path::PathBuf;

/// What a truncation is waiting for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Whatever is in flight.
    Emptying(Cut),
    /// The log's closing.
    Closing(Cut),
    /// The checkpoints' being written.
    Noting(Cut),
    /// Operations that began while the checkpoints were written, which ended at that time.
    Noted(Cut, Timestamp),
    /// The write of the high watermark checkpoint. The log is truncated, and its new store is shut.
    Truncated,
}

impl Partition {
    /// Whether its checkpoint entries are lowered for a truncation, and must not rise before that is done.
    pub(super) fn has_lowered_checkpoints(&self) -> bool {
        matches!(self.life, Life::Cutting(Step::Noting(_) | Step::Noted(..)))
    }

    /// Whether retention may delete segments. It goes on while a truncation waits for its checkpoints, which may need
    /// the room, unless it could move the log start past the truncation.
    pub(super) fn allows_retention(&self) -> bool {
        match self.life {
            Life::Serving | Life::Cutting(Step::Truncated) => true,
            Life::Cutting(Step::Noting(cut)) => cut.at() >= self.store.log().high_watermark(),
            _ => false,
        }
    }

    fn cut_log(&self, at: Offset) -> CutLog {
        CutLog {
            log_dir: self.log_dir,
            topic: self.topic.clone(),
            partition: self.id,
            at,
        }
    }
}

impl Partitions {
    /// Nothing of the partition is in flight.
    pub(super) fn go_on_cutting(&mut self, slot: u32, out: &mut Outbox) {
        let partition = self.slots[slot as usize].as_mut();
        let partition = partition.expect("a slot in use");
        let Life::Cutting(step) = partition.life else {
            unreachable!("it is to be cut")
        };
        if partition.store.is_offline() {
            partition.life = Life::Serving;
            return;
        }
        let cut = match step {
            Step::Emptying(cut) if partition.store.close(&mut out.operations) => {
                partition.life = Life::Cutting(Step::Closing(cut));
                return;
            }
            Step::Emptying(cut) | Step::Closing(cut) => cut,
            Step::Noting(_) | Step::Truncated => return,
            Step::Noted(cut, noted) => return self.reopen_truncated(noted, slot, cut, out),
        };
        partition.life = Life::Cutting(Step::Noting(cut));
        let log = partition.cut_log(cut.at());
        let from = self.id;
        if self.recopies.is_restoring(log.partition) {
            out.send_control(ControlMessage::Cut { from, log });
        } else {
            let request = CheckpointMail::PrepareTruncation { from, log };
            out.mail.push_back((ShardId(0), request.into()));
        }
    }

    fn reopen_truncated(&mut self, now: Timestamp, slot: u32, cut: Cut, out: &mut Outbox) {
        let partition = self.slot(slot);
        let id = partition.id;
        partition.is_being_opened = true;
        let load = LogToLoad {
            directory: partition.store.directory().to_owned(),
            topic: id.topic,
            config: partition.store.log().config().clone(),
            remembered: partition.store.remembered_for_truncation(),
            is_replicated: true,
            cut: Some(cut),
            now,
        };
        let task = match self.recopies.swaps.get(&id).cloned() {
            Some(swap) => Task::SwapAndLoad(Box::new(SwapAndLoad { swap, load })),
            None => Task::Load(Box::new(load)),
        };
        self.submit_task(Waiting::Reopened(slot), task, out);
    }
}

impl Shard {
    /// Has a partition's log end before what its leader does not have. Until that is done the partition is not
    /// served: [`Shard::is_served`].
    ///
    /// # Errors
    /// It is not served here.
    pub fn truncate(
        &mut self,
        id: PartitionId,
        cut: Cut,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        self.begin_truncation(id, cut, None, out)
    }

    fn begin_truncation(
        &mut self,
        id: PartitionId,
        cut: Cut,
        swap: Option<Swap>,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let (slot, partition) = self.partitions.serving(id)?;
        if partition.life != Life::Serving {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        partition.life = Life::Cutting(Step::Emptying(cut));
        partition.store.shut_for_truncation(partition.epoch);
        match swap {
            Some(swap) => self.partitions.recopies.swaps.insert(id, swap),
            None => self.partitions.recopies.swaps.remove(&id),
        };
        self.send_clients_away(slot, out);
        self.cleaner
            .give_compaction_up(&mut self.partitions, slot, out);
        self.slot_is_quiet(slot, out);
        Ok(())
    }

    /// Whether the partition's log is there to be read and written.
    pub fn is_served(&mut self, id: PartitionId) -> bool {
        self.partitions.serving(id).is_ok()
    }

    /// The checkpoints that a truncation waits for are on disk.
    pub(super) fn cut_noted(&mut self, now: Now, id: PartitionId, out: &mut Outbox) {
        // The broker may have begun to stop, or the topic may be gone.
        let Some((slot, partition)) = self.partitions.find(id) else {
            return;
        };
        match partition.life {
            Life::Cutting(Step::Noting(cut)) => {
                partition.life = Life::Cutting(Step::Noted(cut, now.wall));
                self.slot_is_quiet(slot, out);
            }
            Life::Cutting(Step::Truncated) if partition.store.is_offline() => {
                self.slot_is_quiet(slot, out);
            }
            Life::Cutting(Step::Truncated) => {
                partition.store.resume_serving();
                self.serve_again(now, slot, out);
            }
            _ => {}
        }
    }

    /// The log is there again, shorter; or it is not, and is tried again like one that the start has not opened.
    pub(super) fn reopened(&mut self, now: Now, slot: u32, outcome: TaskOutcome, out: &mut Outbox) {
        let TaskOutcome::Loaded(loaded) = outcome else {
            unreachable!("a log was to be opened")
        };
        let partition = self.partitions.slot(slot);
        partition.is_being_opened = false;
        if !matches!(partition.life, Life::Cutting(_)) {
            return self.slot_is_quiet(slot, out);
        }
        let log_dir = partition.log_dir;
        let loaded = self.partitions.unless_failed(&[log_dir], *loaded);
        let partition = self.partitions.slot(slot);
        match loaded {
            Ok(opened) => {
                let before = &partition.store;
                let directory = before.directory().to_owned();
                let (log_end, was) = (opened.log.log_end(), before.log().log_end());
                tracing::info!(directory = %directory.display(), "the log was cut from {was} to {log_end}");
                self.install_store(slot, directory, opened, out);
                self.lower_high_watermark_checkpoint(slot, out);
            }
            Err(fault) => {
                // Some of it may be gone.
                let Life::Cutting(Step::Noted(cut, _)) = partition.life else {
                    unreachable!("its files were being cut")
                };
                let directory = partition.store.directory().to_owned();
                let (id, before) = (partition.id, partition.store.remembered());
                let mut remembered = before.without(cut);
                if !self.partitions.recopies.is_restoring(id) {
                    remembered.high_watermark = before.high_watermark;
                }
                self.lose_store(now, slot, (directory, remembered), &fault, out);
            }
        }
    }

    /// Keeps a truncated log shut until no checkpoint lies beyond its end. On a full disk the write is retried.
    fn lower_high_watermark_checkpoint(&mut self, slot: u32, out: &mut Outbox) {
        let from = self.partitions.id;
        let partition = self.partitions.slot(slot);
        partition.life = Life::Cutting(Step::Truncated);
        partition.store.shut();
        let log = partition.cut_log(partition.store.log().log_end());
        out.send_control(ControlMessage::Cut { from, log });
        self.slot_is_quiet(slot, out);
    }

    /// The log of a partition that was closed is open again, in that directory.
    pub(super) fn replace_store(
        &mut self,
        now: Now,
        slot: u32,
        directory: PathBuf,
        opened: OpenedLog,
        out: &mut Outbox,
    ) {
        self.install_store(slot, directory, opened, out);
        if matches!(self.partitions.slot(slot).life, Life::Dying { .. }) {
            return self.slot_is_quiet(slot, out);
        }
        self.serve_again(now, slot, out);
    }

    fn install_store(
        &mut self,
        slot: u32,
        directory: PathBuf,
        opened: OpenedLog,
        out: &mut Outbox,
    ) {
        let id = self.partitions.slot(slot).id;
        let swap = self.partitions.recopies.swaps.remove(&id);
        let partition = self.partitions.slot(slot);
        let before = &partition.store;
        if opened.log.has_quarantined {
            super::QuarantineEvent::Admitted.send(out);
        }
        let mut log = opened.log;
        log.begin_high_watermark(match swap {
            Some(Swap::Restore(outdated)) => outdated.high_watermark(),
            _ => before.log().high_watermark(),
        });
        let mut store = Store::new(slot, directory, log, opened.active, opened.recovery_point);
        store.inherit(before, &mut out.operations);
        // After an unclean election other records take the place of committed ones.
        if let Leadership::Following { high_watermark } = &mut partition.leadership {
            *high_watermark = store.log().high_watermark();
        }
        partition.store = store;
    }

    fn serve_again(&mut self, now: Now, slot: u32, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        partition.life = Life::Serving;
        let topic = partition.topic.clone();
        let image = self.partitions.newest_image().clone();
        let config = self.topic_config(&image, &topic);
        self.configure(slot, &config);
        if self.partitions.slot(slot).leadership.leads() {
            self.coordinators.coordinate(&mut self.partitions, slot);
        }
        self.partitions.commit(now, slot, out);
        self.partitions.follower_moved(slot);
        self.take_turn_if_due(now, slot, out);
        self.slot_is_quiet(slot, out);
    }

    /// The log of a partition that was closed cannot be opened: that is tried again, with what is remembered of it.
    pub(super) fn lose_store(
        &mut self,
        now: Now,
        slot: u32,
        (directory, remembered): (PathBuf, Remembered),
        fault: &LoadFault,
        out: &mut Outbox,
    ) {
        let partition = self.vacate(slot, out);
        self.partitions
            .replica_news
            .push(ReplicaNews::Unfollow(partition.id));
        self.partitions.roster.remove_one(partition.id);
        self.partitions.recopies.abandon_swap(partition.id);
        let missing = MissingPartition {
            id: partition.id,
            topic: partition.topic,
            log_dir: partition.log_dir,
            directory,
            remembered,
            why: fault.to_string(),
        };
        self.not_made(now, missing, fault, &self.partitions.image.clone(), out);
    }
}
