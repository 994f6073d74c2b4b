//! Loading the groups of a partition from its log: stretch by stretch, read and inflated off the shard,
//! taken in between other work. Until all of it is read, calls are told COORDINATOR_LOAD_IN_PROGRESS; so
//! nothing is appended meanwhile, and the log's end stands still.
//! Nor are segments swapped by compaction: see `compaction`.

use super::fetch::{LookUp, To};
use super::mail::ReadResult;
use super::{Coordinators, Outbox, Partitions, Waiting};
use crate::batch::{self, Header};
use crate::group::{Coordinator, Fault};
use crate::limits::GROUP_LOAD_BYTES;
use crate::log::Isolation;
use crate::store::{Task, TaskOutcome, Want};
use crate::types::{Now, Offset, PartitionId, Timestamp};
use crate::wire::{ControlRecord, ErrorCode, control_type};

/// How far a partition's groups are loaded.
#[derive(Default)]
pub(super) struct Load {
    /// Tells it from earlier loads of the same partition, which may have been given up with a stretch under way.
    number: u64,
    next: Offset,
    records: u64,
    /// Records that were passed over.
    strange: u64,
}

impl Coordinators {
    /// Whether a load can take its next step.
    #[inline]
    pub(super) fn has_ready_loads(&self, partitions: &Partitions) -> bool {
        !self.group_loads.is_empty() || !partitions.internal_reads.is_empty()
    }

    /// Begins to load a partition's groups; they go on with the round's end.
    pub(super) fn load_groups(&mut self, partitions: &mut Partitions, slot: u32) {
        let partition = partitions.slot(slot);
        let next = partition.store.log().log_start();
        let id = partition.id;
        partitions.tickets += 1;
        let number = partitions.tickets;
        partitions.groups_mut(slot).loading = Some(Load {
            number,
            next,
            ..Load::default()
        });
        self.group_loads.push((id, number));
    }

    /// Goes on with what is being loaded.
    pub(super) fn go_on_loading_groups(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) {
        // Nobody asks for groups any more, and the stop does not wait for them.
        if partitions.is_stopping() {
            self.group_loads.clear();
            partitions.internal_reads.clear();
        }
        while let Some(this) = self.group_loads.pop() {
            let Some(slot) = partitions.loading(this) else {
                continue;
            };
            let log = partitions.slot(slot).store.log();
            let (log_start, log_end) = (log.log_start(), log.log_end());
            let Some(load) = &mut partitions.groups_mut(slot).loading else {
                continue;
            };
            load.next = load.next.max(log_start);
            if load.next >= log_end {
                self.groups_loaded(partitions, now, slot, out);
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
            self.group_stretch_found(partitions, load, result, out);
        }
    }

    /// Here is where the next stretch lies.
    fn group_stretch_found(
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
                if let Some(load) = &mut partitions.groups_mut(slot).loading {
                    load.next = log_end;
                }
                self.group_loads.push(load);
            }
            None => partitions.groups_unreadable(load.0, &format!("{:?}", result.error)),
        }
    }

    /// Here is a stretch.
    pub(super) fn group_batches_read(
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
                return partitions.groups_unreadable(id, &error.to_string());
            }
        };
        let directory = partitions.slot(slot).store.directory().to_owned();
        let groups = partitions.groups_mut(slot);
        let Some(load) = &mut groups.loading else {
            return;
        };
        let before = load.next;
        for (header, records) in &batches {
            load.next = header.next_offset();
            let taken = load.take(header, records, &mut groups.coordinator);
            if let Err(why) = taken {
                let offset = header.base_offset.0;
                tracing::error!(directory = %directory.display(), offset, "groups: a batch is passed over: {why}");
            }
        }
        if load.next == before {
            return partitions.groups_unreadable(id, "there is no batch where one should be");
        }
        self.group_loads.push(of);
    }

    fn groups_loaded(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: u32,
        out: &mut Outbox,
    ) {
        let load = partitions
            .groups_mut(slot)
            .loading
            .take()
            .expect("it was loading");
        for group in partitions.groups_mut(slot).coordinator.unstable_groups() {
            tracing::warn!(
                "group {group} has offsets in an open transaction, which this broker cannot complete: its consumers \
                 wait until Apache Kafka coordinates the group, or until `millstream groups reset` sets the offsets"
            );
        }
        let directory = partitions.slot(slot).store.directory().display();
        if load.strange > 0 {
            tracing::warn!(
                %directory,
                records = load.strange,
                "records of groups that are not served here, or damaged, were passed over"
            );
        }
        tracing::debug!(%directory, records = load.records, "groups are loaded");
        self.with_coordinator(partitions, now, slot, out, |coordinator, context| {
            coordinator.loaded(context)
        });
    }
}

impl Partitions {
    /// The partition's slot, if that load of its groups is still under way.
    fn loading(&mut self, (id, number): (PartitionId, u64)) -> Option<u32> {
        let (slot, partition) = self.serving(id).ok()?;
        let loading = partition.groups.as_ref()?.loading.as_ref()?;
        (loading.number == number).then_some(slot)
    }

    /// Its groups are not to be had: calls go on being told that they are loaded, and the log says why.
    fn groups_unreadable(&mut self, id: PartitionId, why: &str) {
        if let Ok((_, partition)) = self.serving(id) {
            let directory = partition.store.directory().display();
            tracing::error!(%directory, "the groups cannot be loaded: {why}");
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
        coordinator: &mut Coordinator,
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
                self.strange += 1;
                continue;
            };
            if header.is_transactional() {
                self.count(coordinator.replay_transactional(header.producer_id, key, record.value));
                continue;
            }
            let delta = record.timestamp_delta;
            let timestamp = Timestamp(header.base_timestamp.0.wrapping_add(delta));
            self.count(coordinator.replay(key, record.value, timestamp));
        }
        Ok(())
    }

    fn count(&mut self, taken: Result<(), Fault>) {
        self.records += 1;
        if let Err(fault) = taken {
            self.strange += 1;
            tracing::debug!("groups: {fault}");
        }
    }
}
