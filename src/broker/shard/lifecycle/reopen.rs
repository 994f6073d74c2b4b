//! A partition whose log was closed, for a truncation or a move, gets its new store or goes offline.

use super::missing::MissingPartition;
use crate::mail::Outbox;
use crate::shard::Shard;
use crate::shard::data::{Life, PartitionSlot};
use crate::shard::replication::{Step, follower_moved};
use crate::store::{LoadFault, Remembered};
use crate::types::Now;
use std::path::PathBuf;

impl Shard {
    /// Serves a truncated log again, or takes its partition offline.
    pub(crate) fn finish_truncation(&mut self, now: Now, step: Option<Step>, out: &mut Outbox) {
        match step {
            None => {}
            Some(Step::Serve { slot }) => self.serve_again(now, slot, out),
            Some(Step::Fail {
                slot,
                log,
                fault,
                required_end,
            }) => {
                if let Some(end) = required_end {
                    let id = self.partitions.slot(slot).id;
                    self.lifecycle.missing.require_end(id, end);
                }
                self.lose_store(now, slot, log, &fault, out);
            }
        }
    }

    pub(crate) fn serve_again(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        partition.state.enter(Life::Serving);
        let topic = partition.topic.clone();
        let image = self.partitions.env().newest_image.clone();
        let config = self.topic_config(&image, &topic);
        self.configure(now, slot, &config);
        self.review_open_replica(slot, out);
        if self.partitions.slot(slot).leadership.leads() {
            self.coordinators.coordinate(&mut self.partitions, slot);
        }
        self.partitions.commit(now, slot, out);
        follower_moved(&mut self.partitions, slot);
        self.replicator().take_turn_if_due(now, slot, out);
        self.slot_is_quiet(slot, out);
    }

    /// The log of a partition that was closed cannot be opened: that is tried again, with what is remembered of it.
    pub(crate) fn lose_store(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        (directory, remembered): (PathBuf, Remembered),
        fault: &LoadFault,
        out: &mut Outbox,
    ) {
        let partition = self.vacate(slot, out);
        self.partitions.env_mut().stop_fetching(partition.id);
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
