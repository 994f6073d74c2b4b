//! A shard's part in the clean stop, which `control/stop.rs` leads, and what else waits until a partition has nothing in
//! flight.

use super::Lifecycle;
use crate::mail::{ClosedLog, Mail, Outbox, StopStep};
use crate::shard::Shard;
use crate::shard::data::{Activity, Life, PartitionSlot, Partitions};
use crate::shard::replication::Shutdown;
use crate::shard_env::Stopping;
use crate::types::{Now, Offset, ShardId};

fn close_when_quiet(partitions: &mut Partitions, slot: PartitionSlot, out: &mut Outbox) {
    let partition = partitions.slot(slot);
    partition.store.close_staging(&mut out.operations);
    if !partition.is_quiet() || !partition.may_begin(Activity::Shutdown) {
        return;
    }
    partition.state.enter(Life::Closing);
    if !partition.store.begin_close(&mut out.operations) {
        partition.state.enter(Life::Closed);
    }
}

/// Whether the stop has closed every log. This is asked once for each, so the search resumes where it ended.
fn has_closed_all(partitions: &mut Partitions) -> bool {
    let Stopping::Closing { open_slot } = partitions.env().stopping else {
        return false;
    };
    let open = (open_slot..partitions.slot_count())
        .chain(0..open_slot)
        .find(|slot| {
            partitions
                .get(PartitionSlot(*slot))
                .is_some_and(|partition| {
                    partition.state.life() != Life::Closed || !partition.is_quiet()
                })
        });
    partitions.env_mut().stopping = Stopping::Closing {
        open_slot: open.unwrap_or(0),
    };
    open.is_none()
}

impl Shard {
    /// The broker stops, and its connections are about to end. What waits for other brokers or for members of
    /// groups would wait in vain.
    pub(crate) fn begin_shutdown(&mut self, out: &mut Outbox) {
        self.partitions.env_mut().is_leaving = true;
        self.coordinators
            .give_all_groups_up(&mut self.partitions, out);
        self.partitions.give_shared_acks_up(out);
        self.shares.begin_shutdown();
        self.partitions.reject_held_batches(out);
    }

    /// This shard has no connection left.
    pub(crate) fn on_drained(&mut self, out: &mut Outbox) {
        // No further image is installed, and other shards' clients must not wait for one.
        self.release_admin_responses(Offset(i64::MAX), out);
        out.mail
            .push_back((ShardId(0), Mail::Stop(StopStep::Drained)));
    }

    /// The epoch of this broker's registration, for the next start (shard 0).
    pub fn set_broker_epoch(&mut self, epoch: i64) {
        self.control.broker_epoch = epoch;
    }

    /// Whether the thread may end.
    pub fn has_ended(&self) -> bool {
        matches!(self.partitions.env().stopping, Stopping::Ended)
    }

    pub(crate) fn stop_step(&mut self, now: Now, step: StopStep, out: &mut Outbox) {
        match step {
            StopStep::Drained => self.control.on_drained(self.partitions.env_mut(), out),
            StopStep::Close => {
                self.partitions.env_mut().drop_detached();
                self.partitions.env_mut().stopping = Stopping::Closing { open_slot: 0 };
                let slots: Vec<PartitionSlot> =
                    self.partitions.listed().map(|(slot, _)| slot).collect();
                for slot in slots {
                    self.upkeep
                        .cleaner
                        .give_compaction_up(&mut self.partitions, slot, out);
                    close_when_quiet(&mut self.partitions, slot, out);
                }
                self.lifecycle.report_closed(&mut self.partitions, out);
            }
            StopStep::Closed(logs) => {
                self.control
                    .on_closed(self.partitions.env_mut(), now, logs, out)
            }
            StopStep::Drain => unreachable!("connections are the worker's"),
            StopStep::End => self.partitions.env_mut().stopping = Stopping::Ended,
        }
    }

    /// Goes on with what waited for this partition to have nothing in flight.
    pub(crate) fn slot_is_quiet(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        let stopping = matches!(self.partitions.env().stopping, Stopping::Closing { .. });
        let partition = self.partitions.slot(slot);
        if partition.store.is_staging() && (stopping || !partition.state.is_serving()) {
            partition.store.close_staging(&mut out.operations);
        }
        if !partition.is_quiet()
            && (partition.state.is_serving() || !self.shut_to_move_if_written(slot, out))
        {
            return;
        }
        let partition = self.partitions.slot(slot);
        match partition.state.life() {
            Life::Serving | Life::Cutting(_) | Life::Moving(_) if stopping => {
                self.lifecycle.close_log(&mut self.partitions, slot, out);
            }
            Life::Serving => {}
            Life::Cutting(step) => self.replicator().go_on_cutting(slot, step, out),
            Life::Moving(step) => self.go_on_placing(slot, step, out),
            // A read was begun before, or went on, when its log was closed already.
            Life::Closed => self.lifecycle.report_closed(&mut self.partitions, out),
            Life::Closing => {
                partition.state.enter(Life::Closed);
                self.lifecycle.report_closed(&mut self.partitions, out);
            }
            Life::Dying { .. } => {
                self.bury_when_quiet(slot, out);
                self.lifecycle.report_closed(&mut self.partitions, out);
            }
        }
    }

    /// Callers that wait for other members are told to look for another coordinator, and so are all later ones.
    /// Replies that wait for the disk leave as usual; those that wait for other brokers would wait in vain.
    pub(crate) fn unload_coordinators(&mut self, out: &mut Outbox) {
        self.coordinators
            .give_all_groups_up(&mut self.partitions, out)
    }
}

impl Shutdown for Lifecycle {
    fn close_log(&mut self, partitions: &mut Partitions, slot: PartitionSlot, out: &mut Outbox) {
        close_when_quiet(partitions, slot, out);
        self.report_closed(partitions, out);
    }
}

impl Lifecycle {
    /// Tells shard 0 once all partitions are closed and nothing is in flight, neither theirs nor a task.
    pub(crate) fn report_closed(&mut self, partitions: &mut Partitions, out: &mut Outbox) {
        if !has_closed_all(partitions) || partitions.env().has_jobs() {
            return;
        }
        let (staging, context) = &mut partitions.staging_with_context();
        if staging.close(context, out) {
            return;
        }
        let logs = partitions.drain(out).map(|partition| {
            let first_segment = partition.store.implied_log_start();
            ClosedLog {
                log_dir: partition.log_dir,
                topic: partition.topic.clone(),
                partition: partition.id,
                first_segment,
                remembered: partition.store.remembered(),
            }
        });
        // Before the first image no log was opened: the files go on saying what they said.
        let found = (partitions.env().id == ShardId(0)).then(|| std::mem::take(&mut self.found));
        let found = found.into_iter().flatten().map(|(id, found)| ClosedLog {
            log_dir: found.log_dir,
            topic: found.topic,
            partition: id,
            first_segment: Offset(0),
            remembered: found.remembered,
        });
        let logs = logs.chain(self.missing.closed()).chain(found).collect();

        partitions.env_mut().stopping = Stopping::No;
        out.mail
            .push_back((ShardId(0), Mail::Stop(StopStep::Closed(logs))));
    }
}
