//! A partition whose log was closed, for a truncation or a move, gets its new store or goes offline.

use super::missing::MissingPartition;
use crate::mail::{Outbox, QuarantineEvent, ReplicaNews};
use crate::shard::Shard;
use crate::shard::data::{Activity, Leadership, Life};
use crate::shard::replication::follower_moved;
use crate::store::quarantine::Swap;
use crate::store::{LoadFault, OpenedLog, Remembered, Store};
use crate::types::Now;
use std::path::PathBuf;

impl Shard {
    /// The log of a partition that was closed is open again, in that directory.
    pub(crate) fn replace_store(
        &mut self,
        now: Now,
        slot: u32,
        directory: PathBuf,
        opened: OpenedLog,
        out: &mut Outbox,
    ) {
        self.install_store(slot, directory, opened, out);
        let state = &self.partitions.slot(slot).state;
        if !state.is_running(Activity::Deletion) {
            self.serve_again(now, slot, out);
        }
    }

    pub(crate) fn install_store(
        &mut self,
        slot: u32,
        directory: PathBuf,
        opened: OpenedLog,
        out: &mut Outbox,
    ) {
        let id = self.partitions.slot(slot).id;
        let swap = self.replication.recopies.take_swap(id);
        let partition = self.partitions.slot(slot);
        let before = &partition.store;
        if opened.log.has_quarantined {
            QuarantineEvent::Admitted.send(out);
        }
        let mut log = opened.log;
        log.begin_high_watermark(match swap {
            Some(Swap::Restore(outdated)) => outdated.high_watermark(),
            _ => before.log().high_watermark(),
        });
        let mut store = Store::new(slot, directory, log, opened.active, opened.recovery_point);
        store.set_log_dir(partition.log_dir);
        store.inherit(before, &mut out.operations);
        // After an unclean election other records take the place of committed ones.
        if let Leadership::Following { high_watermark } = &mut partition.leadership {
            *high_watermark = store.log().high_watermark();
        }
        partition.store = store;
        self.integrity.on_log_opened(&mut self.partitions, slot);
    }

    pub(crate) fn serve_again(&mut self, now: Now, slot: u32, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        partition.state.enter(Life::Serving);
        let topic = partition.topic.clone();
        let image = self.partitions.env().newest_image.clone();
        let config = self.topic_config(&image, &topic);
        self.configure(slot, &config);
        self.review_open_replica(slot, out);
        if self.partitions.slot(slot).leadership.leads() {
            self.coordinators.coordinate(&mut self.partitions, slot);
        }
        self.partitions.commit(now, slot, out);
        follower_moved(&mut self.partitions, slot);
        self.take_turn_if_due(now, slot, out);
        self.slot_is_quiet(slot, out);
    }

    /// The log of a partition that was closed cannot be opened: that is tried again, with what is remembered of it.
    pub(crate) fn lose_store(
        &mut self,
        now: Now,
        slot: u32,
        (directory, remembered): (PathBuf, Remembered),
        fault: &LoadFault,
        out: &mut Outbox,
    ) {
        let partition = self.vacate(slot, out);
        self.partitions
            .env_mut()
            .replica_news
            .push(ReplicaNews::Unfollow(partition.id));
        self.partitions.unlist(partition.id);
        self.replication.recopies.abandon_swap(partition.id);
        let missing = MissingPartition {
            id: partition.id,
            topic: partition.topic,
            log_dir: partition.log_dir,
            directory,
            remembered,
            why: fault.to_string(),
        };
        self.not_made(
            now,
            missing,
            fault,
            &self.partitions.env().image.clone(),
            out,
        );
    }
}
