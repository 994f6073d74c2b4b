//! Loads a coordinator from its log, one range at a time. Ranges are read and decompressed off the shard.
//!
//! Calls and markers are refused meanwhile, so the log does not grow. The cleaner swaps no segments either.

use super::{Coordinators, StateMachine};
use crate::batch::{self, Header};
use crate::shard::fetch::{LookUp, To};
use crate::shard::{Outbox, Partitions, ReadResult, Waiting};

use crate::limits::GROUP_LOAD_BYTES;
use crate::log::Isolation;
use crate::store::{Task, TaskOutcome, Want};
use crate::types::{Now, Offset, PartitionId};
use crate::wire::{ControlRecord, ErrorCode, control_type};

/// The progress of a load.
#[derive(Default)]
pub(in crate::shard) struct Load {
    /// Tells it from earlier loads of the same partition, which may have been given up with a read in flight.
    number: u64,
    next: Offset,
    records: u64,
    /// Records that were passed over.
    skipped: u64,
}

impl Coordinators {
    /// Whether a load can take its next step.
    #[inline]
    pub(in crate::shard) fn has_ready_loads(&self, partitions: &Partitions) -> bool {
        !self.ready_loads.is_empty() || !partitions.internal_reads.is_empty()
    }

    /// Starts a load, which takes its first step at the end of the round.
    pub(super) fn start_load(&mut self, partitions: &mut Partitions, slot: u32) {
        let partition = partitions.slot(slot);
        let next = partition.store.log().log_start();
        let id = partition.id;
        partitions.tickets += 1;
        let number = partitions.tickets;
        partitions.runtime(slot).loading = Some(Load {
            number,
            next,
            ..Load::default()
        });
        self.ready_loads.push((id, number));
    }

    /// Takes the next step of each load.
    pub(in crate::shard) fn go_on_loading_groups(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) {
        // A shutdown does not wait for loads.
        if partitions.is_stopping() || partitions.is_leaving {
            self.ready_loads.clear();
            partitions.internal_reads.clear();
        }
        while let Some(this) = self.ready_loads.pop() {
            let Some(slot) = partitions.loading(this) else {
                continue;
            };
            let log = partitions.slot(slot).store.log();
            let (log_start, log_end) = (log.log_start(), log.log_end());
            let Some(load) = &mut partitions.runtime(slot).loading else {
                continue;
            };
            load.next = load.next.max(log_start);
            if load.next >= log_end {
                self.finish_load(partitions, now, slot, out);
                continue;
            }
            let want = Want {
                offset: load.next,
                bytes_max: GROUP_LOAD_BYTES,
                isolation: Isolation::Replica,
            };
            let (id, number) = this;
            partitions.look_up(slot, LookUp::new(To::Groups(id, number), want), out);
        }
        while let Some((load, result)) = partitions.internal_reads.pop() {
            self.on_range_found(partitions, load, result, out);
        }
    }

    /// Reads the range that a lookup has found.
    fn on_range_found(
        &mut self,
        partitions: &mut Partitions,
        load: (PartitionId, u64),
        result: ReadResult,
        out: &mut Outbox,
    ) {
        let Some(slot) = partitions.loading(load) else {
            return;
        };
        match result.range {
            Some(range) => {
                let waiting = Waiting::GroupBatches(load.0, load.1);
                partitions.submit_task(waiting, Task::ReadBatches(range), out);
            }
            None if result.error == ErrorCode::NONE => {
                // Nothing but batches that have lost their records: that is the end.
                let log_end = partitions.slot(slot).store.log().log_end();
                if let Some(load) = &mut partitions.runtime(slot).loading {
                    load.next = log_end;
                }
                self.ready_loads.push(load);
            }
            None => partitions.abandon_load(load.0, &format!("{:?}", result.error)),
        }
    }

    /// Replays the batches of a range.
    pub(in crate::shard) fn group_batches_read(
        &mut self,
        partitions: &mut Partitions,
        of: (PartitionId, u64),
        outcome: TaskOutcome,
        out: &mut Outbox,
    ) {
        let Some(slot) = partitions.loading(of) else {
            return;
        };
        let id = of.0;
        let TaskOutcome::Batches(batches) = outcome else {
            unreachable!("batches were to be read")
        };
        let batches = match batches {
            Ok(batches) => batches,
            Err(error) => {
                partitions.read_failed(id, &error, out);
                return partitions.abandon_load(id, &error.to_string());
            }
        };
        let directory = partitions.slot(slot).store.directory().to_owned();
        let runtime = partitions.runtime(slot);
        let Some(load) = &mut runtime.loading else {
            return;
        };
        let before = load.next;
        for (header, records) in &batches {
            load.next = header.next_offset();
            let taken = load.take(header, records, &mut *runtime.machine);
            if let Err(why) = taken {
                let offset = header.base_offset.0;
                tracing::error!(directory = %directory.display(), offset, "the coordinator skipped a batch: {why}");
            }
        }
        if load.next == before {
            return partitions.abandon_load(id, "there is no batch where one should be");
        }
        self.ready_loads.push(of);
    }

    fn finish_load(&mut self, partitions: &mut Partitions, now: Now, slot: u32, out: &mut Outbox) {
        let load = partitions
            .runtime(slot)
            .loading
            .take()
            .expect("it was loading");
        let log = partitions.slot(slot).store.log();
        let (log_end, high_watermark) = (log.log_end(), log.high_watermark());
        let runtime = partitions.runtime(slot);
        // The previous leader may have left decisions that another failover would take back.
        if high_watermark < log_end && runtime.machine.waits_for_loaded_records() {
            runtime.uncommitted = Some(Offset(log_end.0 - 1));
        }
        let directory = partitions.slot(slot).store.directory().display();
        if load.skipped > 0 {
            tracing::warn!(
                %directory,
                records = load.skipped,
                "the coordinator skipped damaged or unsupported records"
            );
        }
        tracing::debug!(%directory, records = load.records, "loaded the coordinator");
        self.run_any(partitions, now, slot, out, |coordinator, context| {
            coordinator.loaded(context)
        });
    }
}

impl Partitions {
    /// The partition's slot, if that load is still under way.
    fn loading(&mut self, (id, number): (PartitionId, u64)) -> Option<u32> {
        let (slot, partition) = self.serving(id).ok()?;
        let loading = partition.groups.as_ref()?.loading.as_ref()?;
        (loading.number == number).then_some(slot)
    }

    /// The log is unreadable: calls get NOT_COORDINATOR.
    fn abandon_load(&mut self, id: PartitionId, why: &str) {
        if let Ok((_, partition)) = self.serving(id) {
            let directory = partition.store.directory().display();
            tracing::error!(%directory, "failed to load the coordinator: {why}");
            partition.groups = None;
        }
    }
}

impl Load {
    /// Takes in the records of one batch, in order; those of a transaction when it is committed.
    fn take(
        &mut self,
        header: &Header,
        bytes: &[u8],
        coordinator: &mut dyn StateMachine,
    ) -> Result<(), batch::Fault> {
        if header.is_control() {
            let marker = batch::records(bytes).next().transpose()?;
            let kind = marker.and_then(|it| ControlRecord::decode_key(it.key?).ok());
            coordinator.replay_marker(header.producer_id, kind == Some(control_type::COMMIT));
            return Ok(());
        }
        for record in batch::records(bytes) {
            let record = record?;
            let Some(key) = record.key else {
                self.skipped += 1;
                continue;
            };
            let transaction = header.is_transactional().then_some(header.producer_id);
            self.count(coordinator.replay(transaction, key, record.value));
        }
        Ok(())
    }

    fn count(&mut self, taken: Result<(), String>) {
        self.records += 1;
        if let Err(fault) = taken {
            self.skipped += 1;
            tracing::debug!("the coordinator skipped a record: {fault}");
        }
    }
}
