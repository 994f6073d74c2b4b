//! Replicas that move to another log directory of this broker (AlterReplicaLogDirs).
//!
//! ```text
//! copying, step by step, while the log goes on -> the new directory's checkpoints know it -> closed -> in its new place
//! ```
//!
//! A shard copies one replica at a time for each source and destination, so all disks work at once, and one that hangs
//! holds back only its own moves. The future log's directory is the only durable record of a move: its name identifies the
//! partition, and its parent is the destination. After a restart the copy starts over.
//!
//! As in Kafka, a response waits until the request's future logs have been created or, for a cancellation, removed.

use super::compaction::Cleaner;
use crate::mail::{Answer, ClosedLog, ControlMessage, LogSize, MovePart, Outbox};
use crate::metadata::Partition as Assigned;
use crate::shard::data::{Activity, Life, MoveStep, Partition, PartitionSlot, Partitions};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::jobs::SetAside;
use crate::store::quarantine::deleted_log_name;
use crate::store::{CopyStep, LogToLoad, Relocation, TakePlace};
use crate::types::{Now, Offset, PartitionId, ReturnTo};
use crate::wire::ErrorCode;
use std::io;
use std::path::{Path, PathBuf};

/// Bytes of one step at most. Under a throttle a step takes what a quarter of a second allows.
const STEP_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Bytes that may be missing when the log is closed: some ten milliseconds.
const LAST_BYTES: u64 = 4 * 1024 * 1024;
/// After so long a replica that could not go on is looked at again, microseconds.
const AGAIN_US: u64 = 100_000;
/// The dynamic setting of how many bytes a second are copied.
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// A replica on its way.
struct Move {
    to: usize,
    /// The directory of a copy that the start has found.
    found: Option<PathBuf>,
    /// Nothing while a step is under way.
    relocation: Option<Relocation>,
    /// The [`files_generation`] that is copied; none if its store is gone.
    generation: Option<(u32, u64)>,
    /// Bytes that are copied.
    bytes: u64,
    checkpoints: Checkpointed,
}

/// What the checkpoints of the destination say of a replica. The offset is its log start offset there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Checkpointed {
    Nothing,
    Writing(Offset),
    Written(Offset),
}

/// A response to AlterReplicaLogDirs that waits for the disk.
struct PendingResponse {
    to: ReturnTo,
    results: Vec<(MovePart, ErrorCode)>,
}

/// The future log of a cancelled or failed move, with its path before and after the rename.
struct DiscardedCopy {
    id: PartitionId,
    copy: PathBuf,
    renamed: PathBuf,
}

/// The replicas of a shard that move.
#[derive(Default)]
pub(crate) struct Moves {
    /// Each has a claim of [`Activity::DirectoryMove`].
    all: SortedMap<PartitionId, Move>,
    /// When to go on, if there is something to do.
    due_us: Option<u64>,
    copying: SortedMap<Route, Copying>,
    throttle: Throttle,
    /// Requested moves that have no directory yet.
    unrecorded: SortedSet<PartitionId>,
    /// Cancelled or failed moves that still have a `-future` directory, or a copy step that may create one. Each of
    /// these and of the leftovers has a claim of [`Activity::FutureLogRemoval`].
    discarding: SortedSet<PartitionId>,
    /// Future logs that could not be removed. The partition's next request tries again, unless their disk is offline.
    leftovers: SortedMap<PartitionId, PathBuf>,
    responses: Vec<PendingResponse>,
}

/// The bytes that were copied ahead of the rate. The next step waits until time has paid for them.
#[derive(Default)]
struct Throttle {
    owed_bytes: f64,
    settled_us: u64,
    /// The rate at that time.
    bytes_per_second: f64,
}

impl Throttle {
    /// Credits the time since the last call at the higher of its rate and this one. Returns the wait that remains, in
    /// microseconds.
    fn settle(&mut self, now: Now, bytes_per_second: f64) -> u64 {
        let elapsed_us = now.monotonic_us.saturating_sub(self.settled_us);
        let paid_bytes = elapsed_us as f64 / 1e6 * self.bytes_per_second.max(bytes_per_second);
        (self.settled_us, self.bytes_per_second) = (now.monotonic_us, bytes_per_second);
        self.owed_bytes = (self.owed_bytes - paid_bytes).max(0.0);
        (self.owed_bytes / bytes_per_second * 1e6) as u64
    }
}

/// The log directories from which and to which a replica moves.
type Route = (usize, usize);

/// A step that is under way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Copying {
    Of(PartitionId),
    /// Its move was called off.
    InVain(PartitionId),
}

impl Moves {
    /// When the next step is due.
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// A replica is to lie in that log directory. The start may have `found` an older copy of it.
    pub(crate) fn resume_move(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        to: usize,
        found: Option<PathBuf>,
    ) {
        let moving = Move {
            to,
            found,
            relocation: None,
            generation: None,
            bytes: 0,
            checkpoints: Checkpointed::Nothing,
        };
        if self.all.insert(id, moving).is_none() {
            partitions.claim(id, Activity::DirectoryMove);
        }
        self.due_us = self.due_us.or(Some(0));
    }

    /// The replica stays where it is.
    fn cancel_move(&mut self, partitions: &mut Partitions, id: PartitionId, out: &mut Outbox) {
        let step = self.copying.values_mut().find(|it| **it == Copying::Of(id));
        if let Some(step) = step {
            *step = Copying::InVain(id);
            self.begin_discarding(partitions, id);
        }
        let Some(cancelled) = self.all.remove(&id) else {
            return;
        };
        partitions.release(id, Activity::DirectoryMove);
        self.unrecorded.remove(&id);
        if let Some(copy) = cancelled.found {
            self.discard_copy(partitions, id, copy, out);
        }
        if let Some(relocation) = cancelled.relocation.filter(Relocation::is_made) {
            self.discard_copy(partitions, id, relocation.directory().to_owned(), out);
        }
    }

    /// Cancels a move that cannot go on, and fails the requests for it that are not yet answered.
    fn fail_move(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        error: ErrorCode,
        out: &mut Outbox,
    ) {
        let to = self.all.get(&id).map(|moving| moving.to);
        self.fail_requests(
            |part| part.partition == id && Some(part.log_dir) == to,
            error,
        );
        self.cancel_move(partitions, id, out);
    }

    fn fail_requests(&mut self, has_failed: impl Fn(&MovePart) -> bool, error: ErrorCode) {
        for (part, result) in self.responses.iter_mut().flat_map(|it| &mut it.results) {
            if has_failed(part) && *result == ErrorCode::NONE {
                *result = error;
            }
        }
    }

    /// Renames a future log before deleting it, so that a crash during the slow deletion does not resume the move.
    pub(crate) fn discard_copy(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        copy: PathBuf,
        out: &mut Outbox,
    ) {
        let name = copy.file_name().unwrap_or_default().to_string_lossy();
        let renamed = copy.with_file_name(format!("{}-delete", name.trim_end_matches("-future")));
        let job = SetAside {
            directory: copy.clone(),
            renamed: renamed.clone(),
        };
        self.begin_discarding(partitions, id);
        let (path, discarded) = (copy.clone(), DiscardedCopy { id, copy, renamed });
        partitions.env_mut().submit_at(
            &path,
            job,
            out,
            |moves: &mut Moves, partitions, _, result, out| {
                moves.handle_discarded(partitions, discarded, result, out)
            },
        );
    }

    fn begin_discarding(&mut self, partitions: &mut Partitions, id: PartitionId) {
        if self.discarding.insert(id) {
            partitions.claim(id, Activity::FutureLogRemoval);
        }
    }

    /// A leftover future log would resume its move at the next start, so the partition's pending requests fail.
    fn handle_discarded(
        &mut self,
        partitions: &mut Partitions,
        DiscardedCopy { id, copy, renamed }: DiscardedCopy,
        result: io::Result<()>,
        out: &mut Outbox,
    ) {
        if let Err(error) = result {
            error!(
                "failed to remove the future log {}: {error}",
                copy.display()
            );
            if self.leftovers.insert(id, copy).is_none() {
                partitions.claim(id, Activity::FutureLogRemoval);
            }
            self.fail_requests(|part| part.partition == id, ErrorCode::KAFKA_STORAGE_ERROR);
            self.cancel_move(partitions, id, out);
        } else {
            partitions.env_mut().remove_directory(renamed, out);
        }
        self.copy_discarded(partitions, id, out);
    }

    fn copy_discarded(&mut self, partitions: &mut Partitions, id: PartitionId, out: &mut Outbox) {
        if self.discarding.remove(&id) {
            partitions.release(id, Activity::FutureLogRemoval);
        }
        if self.unrecorded.contains(&id) {
            self.due_us = Some(0);
        }
        self.respond_if_recorded(out);
    }

    /// Sends each pending response whose accepted moves have a future log, and whose cancelled ones have none.
    fn respond_if_recorded(&mut self, out: &mut Outbox) {
        let is_recorded = |(part, error): &(MovePart, ErrorCode)| {
            let id = &part.partition;
            *error != ErrorCode::NONE
                || !self.unrecorded.contains(id) && !self.discarding.contains(id)
        };
        let ready = self
            .responses
            .extract_if(.., |response| response.results.iter().all(is_recorded));
        for PendingResponse { to, results } in ready {
            let results = results.iter().map(|(part, error)| (part.index, *error));
            out.answer(to, Answer::ReplicasMove(results.collect()));
        }
    }

    /// The partition's store is gone. The next one may hold other records, so the copy begins again.
    pub(crate) fn forget_store(&mut self, id: PartitionId) {
        if let Some(moving) = self.all.get_mut(&id) {
            moving.generation = None;
        }
    }

    /// The copies that are made, each with about as many offsets to go as its share of bytes.
    pub(crate) fn copies(&self, partitions: &Partitions) -> impl Iterator<Item = LogSize> {
        self.all.iter().filter_map(|(id, moving)| {
            let partition = partitions.by_id(*id)?;
            let log = partition.store.log();
            let missing = log.size().saturating_sub(moving.bytes);
            let records = log.log_end().0.abs_diff(log.local_log_start().0);
            let lag = u128::from(records) * u128::from(missing);
            let lag = lag.div_ceil(u128::from(log.size().max(1)));
            Some(LogSize {
                log_dir: moving.to,
                topic: partition.topic.clone(),
                partition: *id,
                bytes: moving.bytes,
                future_lag: Some(lag as u64),
            })
        })
    }

    /// Does the next step of a move.
    /// Returns the slot of a partition whose copy is ready to replace it.
    pub(crate) fn go_on_moving(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) -> Option<PartitionSlot> {
        self.due_us = None;
        if partitions.env().is_stopping() || self.all.is_empty() {
            return None;
        }
        let ids: Vec<PartitionId> = self.all.keys().copied().collect();
        let (mut next, mut has_others) = (None, false);
        for id in ids {
            let Some(slot) = partitions.slot_of(id) else {
                // Before the first image it is not known what is here.
                let assigned = partitions.env().image.partition(id.topic, id.index);
                let is_ours =
                    |it: &Assigned| it.replicas.contains(&partitions.env().config.node_id);
                let is_known = partitions.env().image_offset >= Offset(0);
                let has_left = is_known && !assigned.is_some_and(|(_, it)| is_ours(it));
                if has_left || self.unrecorded.contains(&id) {
                    self.fail_move(partitions, id, ErrorCode::REPLICA_NOT_AVAILABLE, out);
                }
                continue;
            };
            let partition = partitions.slot(slot);
            if partition.state.is_running(Activity::DirectorySwitch) {
                // Its log is closed, and only the last step opens it again.
                continue;
            }
            let (is_there, is_offline) = (partition.log_dir, partition.store.is_offline());
            let may_copy = partition.may_begin(Activity::DirectoryCopy);
            let to = self.all[&id].to;
            let awaits_disk = self.copying.contains_key(&(is_there, to))
                || matches!(self.all[&id].checkpoints, Checkpointed::Writing(_));
            if is_there == to {
                self.cancel_move(partitions, id, out);
            } else if is_offline || partitions.env().failed_dirs.contains(&to) {
                self.fail_move(partitions, id, ErrorCode::KAFKA_STORAGE_ERROR, out);
            } else if self.discarding.contains(&id) {
                // A redirected move waits until its old future log is gone, so that startup never finds two.
                continue;
            } else if !awaits_disk && (may_copy || self.unrecorded.contains(&id)) {
                // First each gets its directory, so that a start knows of all.
                if !self.has_future_log(id) {
                    (next, has_others) = (Some((slot, id)), true);
                    break;
                }
                has_others |= next.is_some();
                next = next.or(Some((slot, id)));
            }
        }
        self.respond_if_recorded(out);
        let wait_us = self.throttle.settle(now, move_bytes_per_second(partitions));
        // The throttle does not delay a pending response, and is read again soon because it may change.
        if wait_us > 0 && next.is_some_and(|(_, id)| self.has_future_log(id)) {
            self.due_us = Some(now.monotonic_us + wait_us.min(AGAIN_US));
            return None;
        }
        if let Some((slot, id)) = next
            && !self.copy_on(partitions, slot, id, out)
        {
            // The others must not depend on this step, whose disk may hang.
            let pause_us = if has_others { 1 } else { AGAIN_US };
            self.due_us = (self.all.len() > 1).then_some(now.monotonic_us + pause_us);
            return None;
        }
        // Also beside a last step, which never ends if its replica is removed or fails.
        let is_waiting = !self.all.is_empty();
        self.due_us = is_waiting.then_some(now.monotonic_us + AGAIN_US);
        next.map(|(slot, _)| slot)
    }

    fn has_future_log(&self, id: PartitionId) -> bool {
        let relocation = self.all[&id].relocation.as_ref();
        relocation.is_some_and(Relocation::is_made) && !self.unrecorded.contains(&id)
    }

    /// Returns whether the copy is ready to replace the log.
    fn copy_on(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        id: PartitionId,
        out: &mut Outbox,
    ) -> bool {
        let partition = partitions.slot(slot);
        let (parts, generation) = (partition.store.live_parts(), files_generation(partition));
        let log_start = partition.store.log().log_start();
        let moving = self.all.get_mut(&id).expect("it moves");
        let before = moving.relocation.take();
        let relocation = match before {
            Some(relocation) if moving.generation == Some(generation) => relocation,
            // The log was truncated, compacted or repaired since, so the copy starts over.
            before => {
                (moving.generation, moving.checkpoints) = (Some(generation), Checkpointed::Nothing);
                let known = before.map(|it| it.directory().to_owned());
                let known = known.or_else(|| moving.found.take());
                let to = known.unwrap_or_else(|| self.future_directory(partitions, slot, id));
                Relocation::new(partitions.slot(slot).store.directory().to_owned(), to)
            }
        };
        let bytes_max = ((move_bytes_per_second(partitions) / 4.0) as u64).clamp(1, STEP_BYTES_MAX);
        let missing_bytes = relocation.missing_bytes(&parts);
        let is_close = relocation.is_made()
            && relocation.is_close(&parts)
            && missing_bytes <= LAST_BYTES.min(bytes_max);
        let moving = self.all.get_mut(&id).expect("it moves");
        match is_close {
            true => {
                moving.relocation = Some(relocation);
                match moving.checkpoints {
                    // A DeleteRecords request that came meanwhile is durable only in the source.
                    Checkpointed::Written(start) if start == log_start => {
                        self.throttle.owed_bytes += missing_bytes as f64;
                        return true;
                    }
                    Checkpointed::Writing(_) => {}
                    Checkpointed::Nothing | Checkpointed::Written(_) => {
                        moving.checkpoints = Checkpointed::Writing(log_start);
                        tell_of_place(partitions, slot, moving.to, out);
                    }
                }
            }
            false => {
                let route = (partitions.slot(slot).log_dir, moving.to);
                self.copying.insert(route, Copying::Of(id));
                let step = CopyStep {
                    relocation,
                    parts,
                    bytes_max,
                };
                partitions.env_mut().submit_in(
                    moving.to,
                    step,
                    out,
                    move |moves: &mut Moves, partitions, _, copied, out| {
                        moves.copied(partitions, route, copied, out)
                    },
                );
            }
        }
        false
    }

    /// `<topic>-<partition>.<32 hex>-future` in the new log directory.
    fn future_directory(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        id: PartitionId,
    ) -> PathBuf {
        let unique = u128::from_be_bytes(partitions.env_mut().random.bytes());
        let (to, topic) = (self.all[&id].to, partitions.slot(slot).topic.clone());
        let place = partitions
            .env()
            .placement
            .partition_directory(to, &topic, id.index);
        let name = format!("{topic}-{}.{unique:032x}-future", id.index);
        place.with_file_name(name)
    }

    /// A step has ended: the next follows when what this one has copied is within the rate.
    fn copied(
        &mut self,
        partitions: &mut Partitions,
        route: Route,
        (relocation, result): (Relocation, io::Result<u64>),
        out: &mut Outbox,
    ) {
        self.throttle.owed_bytes += *result.as_ref().unwrap_or(&0) as f64;
        let mut pause_us = 0;
        match self
            .copying
            .remove(&route)
            .expect("a copy step was in flight")
        {
            Copying::Of(id) => {
                let moving = self.all.get_mut(&id).expect("it moves");
                // A truncation does not wait for a step, whose source may thus have shrunk or gone.
                let is_outdated = relocation.is_made()
                    && partitions.find(id).is_none_or(|(_, partition)| {
                        !partition.state.is_serving()
                            || moving.generation != Some(files_generation(partition))
                    });
                moving.bytes = relocation.bytes();
                moving.relocation = Some(relocation);
                if result.is_ok() {
                    self.unrecorded.remove(&id);
                }
                match result {
                    Ok(_) => {}
                    Err(_) if is_outdated => (moving.generation, pause_us) = (None, AGAIN_US),
                    Err(error) => self.give_move_up(partitions, id, &error.to_string(), out),
                }
            }
            Copying::InVain(id) if relocation.is_made() => {
                self.discard_copy(partitions, id, relocation.directory().to_owned(), out);
            }
            Copying::InVain(id) => self.copy_discarded(partitions, id, out),
        }
        self.due_us = Some(self.throttle.settled_us + pause_us);
        self.respond_if_recorded(out);
    }

    fn give_move_up(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        why: &str,
        out: &mut Outbox,
    ) {
        if let Some((_, partition)) = partitions.find(id) {
            let directory = partition.store.directory().display();
            error!(%directory, "the partition stays in its log directory: {why}");
        }
        self.fail_move(partitions, id, ErrorCode::KAFKA_STORAGE_ERROR, out);
    }

    /// They know it, or could not be written.
    pub(crate) fn place_noted(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        is_written: bool,
        out: &mut Outbox,
    ) {
        if let Some(moving) = self.all.get_mut(&id)
            && let Checkpointed::Writing(log_start) = moving.checkpoints
        {
            moving.checkpoints = Checkpointed::Written(log_start);
            if !is_written {
                let why = "the checkpoints there cannot be written";
                self.give_move_up(partitions, id, why, out);
            }
        }
        self.due_us = Some(0);
    }

    /// Nothing of the partition is in flight. Returns the last step once its log is closed, with its log directory.
    pub(crate) fn go_on_placing(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        step: MoveStep,
        out: &mut Outbox,
    ) -> Option<(TakePlace, usize)> {
        let partition = partitions.slot(slot);
        if partition.store.is_offline() {
            partition.state.enter(Life::Serving);
            return None;
        }
        let (MoveStep::Emptying(now) | MoveStep::Closing(now)) = step;
        if matches!(step, MoveStep::Emptying(_)) {
            // What is in the log is acknowledged when it lies in its new place.
            partitions.send_unwritten_away(slot, out);
            let partition = partitions.slot(slot);
            partition.state.enter(Life::Moving(MoveStep::Closing(now)));
            if partition.store.begin_close(&mut out.operations) {
                return None;
            }
        }
        let partition = partitions.slot(slot);
        let (id, topic) = (partition.id, partition.topic.clone());
        partition.state.begin(Activity::Reopen);
        let from = partition.store.directory().to_owned();
        let load = LogToLoad {
            directory: from.clone(),
            topic: id.topic,
            config: partition.store.log().config().clone(),
            remembered: partition.store.remembered(),
            is_replicated: partition.leadership.is_shared(),
            cut: None,
            now,
        };
        let parts = partition.store.live_parts();
        let mut moving = self.all.remove(&id).expect("it moves");
        let mut relocation = moving.relocation.take().expect("no step is under way");
        relocation.is_tiered = partition.store.log().is_tiered();
        partitions.release(id, Activity::DirectoryMove);
        let log_dir = moving.to;
        let directory = partitions
            .env()
            .placement
            .partition_directory(log_dir, &topic, id.index);
        let aside = from.with_file_name(deleted_log_name(
            (&topic, id),
            now,
            0,
            partitions.env_mut().next_ticket(),
        ));
        let take_place = TakePlace {
            relocation,
            parts,
            directory,
            aside,
            load,
        };
        Some((take_place, log_dir))
    }

    pub(crate) fn move_replicas(
        &mut self,
        partitions: &mut Partitions,
        cleaner: &mut Cleaner,
        now: Now,
        from: ReturnTo,
        parts: &[MovePart],
        out: &mut Outbox,
    ) {
        let results = parts.iter().map(|part| {
            let result =
                self.begin_move(partitions, cleaner, now, part.partition, part.log_dir, out);
            (*part, result.err().unwrap_or(ErrorCode::NONE))
        });
        let results = results.collect();
        self.responses.push(PendingResponse { to: from, results });
        self.respond_if_recorded(out);
    }

    /// REPLICA_NOT_AVAILABLE, KAFKA_STORAGE_ERROR, INVALID_REPLICA_ASSIGNMENT.
    fn begin_move(
        &mut self,
        partitions: &mut Partitions,
        cleaner: &mut Cleaner,
        now: Now,
        id: PartitionId,
        to: usize,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let known = self.all.get(&id).map(|it| it.to);
        let is_cordoned = partitions.env().config.cordoned_log_dirs.contains(&to);
        let has_failed = partitions.env().failed_dirs.contains(&to);
        let (slot, partition) = partitions
            .find(id)
            .ok_or(ErrorCode::REPLICA_NOT_AVAILABLE)?;
        let is_there = partition.log_dir == to;
        if has_failed || partition.store.is_offline() {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        if !partition.may_begin(Activity::DirectoryMove) {
            // It is about to lie elsewhere, from where it can be moved.
            return Err(ErrorCode::REPLICA_NOT_AVAILABLE);
        }
        if let Some(copy) = self.leftovers.remove(&id) {
            partitions.release(id, Activity::FutureLogRemoval);
            if !is_in_offline_dir(partitions, &copy) {
                self.discard_copy(partitions, id, copy, out);
            }
        }
        if known == Some(to) || is_there && known.is_none() {
            return Ok(());
        }
        if is_cordoned && !is_there {
            return Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT);
        }
        if !is_there && !partitions.env().failed_dirs.is_empty() {
            // As in Kafka: the offline directory may hold a future log of the partition.
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        self.cancel_move(partitions, id, out);
        if !is_there {
            cleaner.give_compaction_up(partitions, slot, out);
            self.resume_move(partitions, id, to, None);
            self.unrecorded.insert(id);
            self.due_us = Some(now.monotonic_us);
        }
        Ok(())
    }

    /// The last step of a move has ended, so the next one may begin.
    pub(crate) fn on_placed(&mut self) {
        self.due_us = Some(0);
    }
}

/// Changes whenever bytes that may have been copied already are replaced.
fn files_generation(partition: &Partition) -> (u32, u64) {
    (partition.store.generation(), partition.repairs)
}

fn is_in_offline_dir(partitions: &Partitions, copy: &Path) -> bool {
    let mut offline = partitions.env().failed_dirs.iter();
    offline.any(|index| copy.parent() == Some(&partitions.env().placement.log_dirs[*index].0))
}

/// This shard's share.
fn move_bytes_per_second(partitions: &Partitions) -> f64 {
    let rate = partitions
        .env()
        .config
        .value(RATE)
        .and_then(|it| it.trim().parse().ok());
    rate.unwrap_or(f64::MAX).max(1.0) / f64::from(partitions.env().budget_shares())
}

/// The checkpoints of the new log directory are to know the replica before it lies there: what they say of one that
/// lay there long ago may be wrong.
fn tell_of_place(partitions: &mut Partitions, slot: PartitionSlot, to: usize, out: &mut Outbox) {
    let partition = partitions.slot(slot);
    let log = ClosedLog {
        log_dir: to,
        topic: partition.topic.clone(),
        partition: partition.id,
        first_segment: partition.store.implied_log_start(),
        remembered: partition.store.remembered(),
    };
    let (from, log) = (partitions.env().id, Box::new(log));
    out.send_control(ControlMessage::Place { from, log });
}
