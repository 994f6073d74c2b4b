//! The last step of a move between log directories, during which the partition is closed.

use crate::mail::Outbox;
use crate::shard::Shard;
use crate::shard::data::{Activity, Life, MoveStep, PartitionSlot, Partitions};
use crate::shard::replication::follower_failed;
use crate::shard::upkeep::durable;
use crate::shard_env::is_candidate;
use crate::store::{Placed, is_of_the_disk};
use crate::types::{Now, Offset, PartitionId};
use std::io;
use std::path::PathBuf;

impl Shard {
    /// A replica is to lie in that log directory. The start may have `found` an older copy of it.
    pub fn resume_move(&mut self, id: PartitionId, to: usize, found: Option<PathBuf>) {
        self.upkeep
            .moves
            .resume_move(&mut self.partitions, id, to, found)
    }

    /// Closes the log. A leader first writes the batches that it has accepted, and holds later ones. Readers come again.
    pub(crate) fn close_to_move(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        // The replica steps aside if the switch hangs.
        self.partitions.writers.insert(now, slot);
        let partition = self.partitions.slot(slot);
        partition
            .state
            .enter(Life::Moving(MoveStep::Emptying(now.wall)));
        if partition.leadership.leads() {
            self.partitions.begin_switch(now, slot);
        } else {
            partition.store.shut();
            self.on_shut_to_move(slot, out);
        }
        self.coordinators
            .give_groups_up(&mut self.partitions, slot, out);
        self.slot_is_quiet(slot, out);
    }

    /// Closes a leader's log that has waited for its last batches. Returns whether the partition has become quiet.
    #[cold]
    pub(super) fn shut_to_move_if_written(
        &mut self,
        slot: PartitionSlot,
        out: &mut Outbox,
    ) -> bool {
        if !self.partitions.shut_for_switch(slot, out) {
            return false;
        }
        self.on_shut_to_move(slot, out);
        self.partitions.slot(slot).is_quiet()
    }

    fn on_shut_to_move(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        if self.partitions.slot(slot).store.log().staged() == 0 {
            follower_failed(&mut self.partitions, slot);
        }
        self.partitions.wake_watchers(slot, out);
    }

    /// Nothing of the partition is in flight.
    pub(crate) fn go_on_placing(&mut self, slot: PartitionSlot, step: MoveStep, out: &mut Outbox) {
        if let Some((job, log_dir)) =
            self.upkeep
                .moves
                .go_on_placing(&mut self.partitions, slot, step, out)
        {
            self.partitions.env_mut().submit_in(
                log_dir,
                job,
                out,
                move |shard: &mut Shard, _, now, placed, out| {
                    shard.placed(now, slot, log_dir, placed, out)
                },
            );
        }
    }

    /// The log lies in its new place; or it does not, and goes on where it was.
    fn placed(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        log_dir: usize,
        placed: Placed,
        out: &mut Outbox,
    ) {
        let Placed {
            moved,
            opened,
            directory,
            left,
        } = placed;
        self.partitions.end(slot, Activity::Reopen);
        let partition = self.partitions.slot(slot);
        let (id, source, shown) = (partition.id, partition.log_dir, directory.display());
        let has_moved = directory != partition.store.directory();
        if has_moved {
            info!("a partition has moved to {shown}");
            partition.log_dir = log_dir;
        }
        // A failed source has taken the replica offline, and a retry brings it back from the destination.
        let log_dirs = [source, partition.log_dir];
        let opened = self.partitions.env().unless_failed(&log_dirs, opened);
        match moved {
            Ok(()) => {}
            Err(error) if has_moved && is_of_the_disk(&error) => {
                let why = format!("a sync: {error}");
                self.partitions.env().tell_of_log_dir(source, &why, out);
            }
            Err(error) if has_moved => {
                warn!("failed to sync the removal of {}: {error}", left.display());
            }
            Err(error) => {
                error!("{shown}: the partition stays in its log directory: {error}");
            }
        }
        if has_moved {
            self.partitions.env_mut().remove_directory(left, out);
        } else {
            self.upkeep
                .moves
                .discard_copy(&mut self.partitions, id, left, out);
        }
        self.upkeep.moves.on_placed();
        let required_end = required_end(&mut self.partitions, slot);
        let opened = opened.and_then(|opened| match opened.log.log_end() < required_end {
            true => Err(io::Error::other("its log is shorter than before the move").into()),
            false => Ok(opened),
        });
        match (opened, self.partitions.slot(slot).state.life()) {
            (Ok(opened), _) => {
                self.replicator()
                    .install_store(slot, directory, opened, out);
                let state = &self.partitions.slot(slot).state;
                if !state.is_running(Activity::Deletion) {
                    self.serve_again(now, slot, out);
                }
            }
            (Err(_), Life::Dying { install }) => {
                // The closed store still names the source.
                let topic = self.vacate(slot, out).topic;
                self.put_aside(install, directory, &topic, id, out);
            }
            (Err(fault), _) => {
                let remembered = self.partitions.slot(slot).store.remembered();
                self.lifecycle.missing.require_end(id, required_end);
                self.lose_store(now, slot, (directory, remembered), &fault, out);
            }
        }
        if let Some((slot, partition)) = self.partitions.find(id) {
            let (log_dir, log) = (partition.log_dir, partition.store.log());
            // It may have moved on since the checkpoints there were written.
            let flushed = log.flushed();
            out.send_control(partition.log_start());
            durable(&mut self.partitions, slot, flushed, out);
            let image = self.partitions.env().image.clone();
            self.partitions
                .env_mut()
                .note_directory(id, Some(log_dir), &image);
        }
        self.partitions.end_switch(now, slot, out);
    }
}

/// Where a replica's log must end after it was reopened. One outside the ISR and the ELR just fetches what it has lost.
fn required_end(partitions: &mut Partitions, slot: PartitionSlot) -> Offset {
    let partition = partitions.slot(slot);
    let (id, end) = (partition.id, partition.store.log().log_end());
    let assigned = partitions.env().newest_image.partition(id.topic, id.index);
    match assigned.is_some_and(|(_, it)| is_candidate(it, partitions.env().config.node_id)) {
        true => end,
        false => Offset(0),
    }
}
