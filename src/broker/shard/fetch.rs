//! Fetch, on the shard that owns the partitions: finds the bytes, and wakes long polls when there are more.
//!
//! What an ask finds in memory is answered at once; a part that needs headers or an index from the
//! disk becomes a [`LookUp`] and the answer waits for it.

use super::commit::Leadership;
use super::mail::{Answer, Elsewhere, Mail, ReadPart, ReadResult, Replicas};
use super::{Outbox, Partition, Partitions, Parts, ReturnTo, Waiting};
use crate::limits::SPARE_HEADER_BUFFERS_MAX;
use crate::log::{Isolation, ReadEnd, Sifted};
use crate::mutation::{Mutation, planted};
use crate::store::{Found, SCAN_BYTES, Scan, Slice, Task, TaskOutcome, Want};
use crate::types::{Few, LeaderEpoch, NodeId, Offset, PartitionId};
use crate::wire::ErrorCode;
use bytes::BytesMut;

/// A part of a fetch that waits for the disk.
pub(super) struct LookUp {
    to: To,
    want: Want,
    stage: Stage,
    /// Batches without records, passed over on the way here.
    emptied: Option<Slice>,
}

/// Where the result goes.
#[derive(Clone, Copy)]
pub(super) enum To {
    /// A fetch that asks this shard for one partition.
    Alone {
        to: ReturnTo,
        /// The part's place in the request.
        index: u32,
    },
    /// Any other fetch.
    Part {
        /// The answer in the making.
        gather: u64,
        /// The part's place in the request.
        index: u32,
    },
    /// The coordinator of that partition, which loads its groups, in that load.
    Groups(PartitionId, u64),
    /// A question for the time of a record.
    Time {
        /// The answer in the making.
        gather: u64,
        /// The part's place in the question.
        index: u32,
    },
}

impl LookUp {
    pub(super) fn new(to: To, want: Want) -> LookUp {
        LookUp {
            to,
            want,
            stage: Stage::New,
            emptied: None,
        }
    }

    fn is_of_follower(&self) -> bool {
        self.want.isolation == Isolation::Replica
            && matches!(self.to, To::Alone { .. } | To::Part { .. })
    }
}

/// A slice of a compacted segment that is looked through for batches without records.
pub(super) struct Sifting {
    id: PartitionId,
    lookup: LookUp,
    slice: Slice,
}

/// What it waits for.
#[derive(Clone, Copy)]
enum Stage {
    /// Nothing yet.
    New,
    /// Headers.
    Scan(Scan),
    /// The segment to be opened.
    Segment(Offset),
}

/// A long poll: woken once, when its partitions here have `bytes` more, which is positive until then.
pub(super) struct Watch {
    bytes: i64,
    slots: Few<u32>,
}

/// A long poll at one of its partitions.
pub(super) struct Watcher {
    from: ReturnTo,
    isolation: Isolation,
    /// What has been counted.
    seen: ReadEnd,
}

impl Partition {
    fn check_epoch(&self, client: LeaderEpoch) -> Result<(), ErrorCode> {
        match client {
            LeaderEpoch::UNKNOWN => Ok(()),
            epoch if epoch == self.epoch => Ok(()),
            epoch if epoch < self.epoch => Err(ErrorCode::FENCED_LEADER_EPOCH),
            _ => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
        }
    }
}

impl Partitions {
    pub(super) fn read(
        &mut self,
        from: ReturnTo,
        parts: Few<ReadPart>,
        isolation: Isolation,
        replicas: &Replicas,
        out: &mut Outbox,
    ) {
        let gather = (parts.len() != 1).then(|| {
            let results = Parts::Read(Few::with_capacity(parts.len()));
            self.open_gather(from, parts.len(), results)
        });
        for part in parts {
            let want = Want {
                offset: part.offset,
                bytes_max: part.bytes_max,
                isolation,
            };
            let index = part.index;
            let to = match gather {
                None => To::Alone { to: from, index },
                Some(gather) => To::Part { gather, index },
            };
            let lookup = LookUp::new(to, want);
            let slot = match replicas {
                Replicas::Leader => self.check_leader(part.partition, part.epoch),
                Replicas::Any | Replicas::InRack(_) => {
                    self.check_replica(part.partition, part.epoch)
                }
            };
            match slot {
                Err(error) => self.read_done(&lookup, ReadResult::refused(error), out),
                Ok(slot) => {
                    self.slot(slot).traffic.fetches += 1;
                    match self.nearer_replica(slot, replicas, part.offset) {
                        None => self.look_up(slot, lookup, out),
                        Some(nearer) => {
                            let state = read_state(self.slot(slot), isolation, ErrorCode::NONE);
                            let elsewhere = Some(Box::new(Elsewhere::Replica(nearer)));
                            let result = ReadResult { elsewhere, ..state };
                            self.read_done(&lookup, result, out);
                        }
                    }
                }
            }
        }
    }

    /// The partition's slot, if the client's leader epoch is ours (KIP-320).
    pub(super) fn check_leader(
        &mut self,
        id: PartitionId,
        epoch: LeaderEpoch,
    ) -> Result<u32, ErrorCode> {
        // As in Kafka the epoch comes first: a follower with outdated metadata may be the leader already.
        let (slot, partition) = self.serving(id)?;
        partition.check_epoch(epoch)?;
        match partition.leadership.leads() {
            true => Ok(slot),
            false => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    /// The same where a follower may answer, too.
    pub(super) fn check_replica(
        &mut self,
        id: PartitionId,
        epoch: LeaderEpoch,
    ) -> Result<u32, ErrorCode> {
        let (slot, partition) = self.serving(id)?;
        partition.check_epoch(epoch)?;
        Ok(slot)
    }

    /// Where a consumer is to read instead, if it tells its rack to the leader and a replica is nearer to it.
    fn nearer_replica(&self, slot: u32, replicas: &Replicas, offset: Offset) -> Option<NodeId> {
        let Replicas::InRack(rack) = replicas else {
            return None;
        };
        let partition = self.slots[slot as usize].as_ref()?;
        match &partition.leadership {
            Leadership::Leading(leadership) => leadership.read_from(rack, offset, &*self.image),
            Leadership::Alone | Leadership::Following { .. } => None,
        }
    }

    pub(super) fn look_up(&mut self, slot: u32, lookup: LookUp, out: &mut Outbox) {
        let found = self
            .slot(slot)
            .store
            .find(&lookup.want, &mut out.operations);
        self.go_on(slot, lookup, found, out);
    }

    fn go_on(&mut self, slot: u32, mut lookup: LookUp, found: Found, out: &mut Outbox) {
        let partition = self.slot(slot);
        let result = match found {
            // A replica needs batches without records, too: they hold their producers' sequences.
            Found::Slice(slice)
                if partition.store.log().may_hold_emptied(slice.segment)
                    && !lookup.is_of_follower() =>
            {
                let task = Task::Sift(slice.range.clone());
                let sifting = Sifting {
                    id: partition.id,
                    lookup,
                    slice,
                };
                return self.submit_task(Waiting::Sifted(sifting), task, out);
            }
            Found::Slice(slice) => read(partition, &lookup.want, slice),
            // Nothing follows them: with these a client gets to the end of the log.
            Found::End => match lookup.emptied.take() {
                Some(slice) => read(partition, &lookup.want, slice),
                None => read_state(partition, lookup.want.isolation, ErrorCode::NONE),
            },
            // As Kafka, which tells nothing of a partition with an error.
            Found::OutOfRange => ReadResult::refused(ErrorCode::OFFSET_OUT_OF_RANGE),
            Found::Corrupt => {
                let directory = partition.store.directory().display();
                let offset = lookup.want.offset.0;
                tracing::error!(%directory, offset, "there is no batch where one should be");
                partition.traffic.fetches_failed += 1;
                read_state(partition, lookup.want.isolation, ErrorCode::CORRUPT_MESSAGE)
            }
            Found::ReadHeaders(scan) => {
                let spare = self.header_buffers.pop();
                let buffer = spare.unwrap_or_else(|| BytesMut::with_capacity(SCAN_BYTES));
                let partition = self.slot(slot);
                let store = &mut partition.store;
                match store.read_headers(&scan, buffer, &mut out.operations) {
                    Ok(operation) => {
                        lookup.stage = Stage::Scan(scan);
                        partition.awaiting_headers.insert(operation, lookup);
                    }
                    Err(buffer) => {
                        self.header_buffers.push(buffer);
                        self.look_up(slot, lookup, out);
                    }
                }
                return;
            }
            Found::Opening(segment) => {
                lookup.stage = Stage::Segment(segment);
                partition.awaiting_segment.push(lookup);
                return;
            }
        };
        self.read_done(&lookup, result, out);
    }

    pub(super) fn sifted(&mut self, sifting: Sifting, outcome: TaskOutcome, out: &mut Outbox) {
        let TaskOutcome::Sifted(sifted) = outcome else {
            unreachable!("a slice was to be sifted")
        };
        let Sifting {
            id,
            mut lookup,
            mut slice,
        } = sifting;
        let (slot, partition) = match self.serving(id) {
            Ok(serving) => serving,
            Err(error) => return self.read_done(&lookup, ReadResult::refused(error), out),
        };
        if is_deleted(partition, &lookup) || slice.generation != partition.store.generation() {
            return self.look_up(slot, lookup, out);
        }
        match sifted {
            Ok(Sifted::Batches {
                position,
                length,
                first_batch,
            }) => {
                slice.range.position = position;
                slice.range.length = length;
                slice.first_batch = first_batch;
                let result = read(partition, &lookup.want, slice);
                self.read_done(&lookup, result, out);
            }
            Ok(Sifted::Emptied { next }) => {
                lookup.want.offset = next;
                slice.range.length = slice.range.length.min(slice.first_batch);
                lookup.emptied.get_or_insert(slice);
                self.look_up(slot, lookup, out);
            }
            Err(error) => {
                self.read_failed(id, &error, out);
                self.storage_failed(slot, &lookup, &error.to_string(), out);
            }
        }
    }

    pub(super) fn headers_read(
        &mut self,
        slot: u32,
        operation: u32,
        bytes: Result<BytesMut, String>,
        out: &mut Outbox,
    ) {
        let partition = self.slot(slot);
        let lookup = partition
            .awaiting_headers
            .remove(&operation)
            .expect("headers are asked for");
        let Stage::Scan(scan) = lookup.stage else {
            unreachable!("it waits for headers")
        };
        if is_deleted(partition, &lookup) {
            return self.look_up(slot, lookup, out);
        }
        match bytes {
            Ok(mut bytes) => {
                let store = &mut partition.store;
                let found = store.scanned(&scan, &bytes, &lookup.want, &mut out.operations);
                if self.header_buffers.len() < SPARE_HEADER_BUFFERS_MAX {
                    bytes.clear();
                    self.header_buffers.push(bytes);
                }
                self.go_on(slot, lookup, found, out);
            }
            Err(why) => self.storage_failed(slot, &lookup, &why, out),
        }
    }

    pub(super) fn segment_opened(
        &mut self,
        slot: u32,
        base: Offset,
        failed: Option<String>,
        out: &mut Outbox,
    ) {
        let waiting = std::mem::take(&mut self.slot(slot).awaiting_segment);
        let (ready, waiting): (Vec<_>, Vec<_>) = waiting
            .into_iter()
            .partition(|lookup| matches!(lookup.stage, Stage::Segment(segment) if segment == base));
        self.slot(slot).awaiting_segment = waiting;
        for lookup in ready {
            let is_deleted = is_deleted(self.slot(slot), &lookup);
            match &failed {
                Some(why) if !is_deleted => self.storage_failed(slot, &lookup, why, out),
                _ => self.look_up(slot, lookup, out),
            }
        }
    }

    fn storage_failed(&mut self, slot: u32, lookup: &LookUp, why: &str, out: &mut Outbox) {
        let partition = self.slot(slot);
        tracing::error!(directory = %partition.store.directory().display(), "reading: {why}");
        partition.traffic.fetches_failed += 1;
        let failed = read_state(
            partition,
            lookup.want.isolation,
            ErrorCode::KAFKA_STORAGE_ERROR,
        );
        if partition.store.has_read_fault() {
            let log_dir = partition.log_dir;
            self.tell_of_log_dir(log_dir, &format!("a read: {why}"), out);
        }
        self.read_done(lookup, failed, out);
    }

    pub(super) fn read_done(&mut self, lookup: &LookUp, result: ReadResult, out: &mut Outbox) {
        match lookup.to {
            To::Alone { to, index } => {
                out.answer(to, Answer::Read(Few::from_buf([(index, result)])));
            }
            To::Part { gather, index } => self.gather(gather, out, |parts| match parts {
                Parts::Read(parts) => parts.push((index, result)),
                _ => unreachable!("a read gathers reads"),
            }),
            To::Groups(id, number) => self.internal_reads.push(((id, number), result)),
            To::Time { gather, index } => {
                self.time_place_found((gather, index), lookup.want.offset, result, out);
            }
        }
    }

    /// Registers a long poll. It is woken at once if, since its read, a partition has got more records, a new leader
    /// epoch or a closed log.
    pub(super) fn watch(
        &mut self,
        from: ReturnTo,
        isolation: Isolation,
        seen: Few<(PartitionId, Offset)>,
        bytes: u64,
        out: &mut Outbox,
    ) {
        self.unwatch(from);
        let mut slots = Few::with_capacity(seen.len());
        let mut moved = false;
        let follows_commits =
            isolation == Isolation::Replica && self.config.replication.sends_to_racks;
        for (id, seen) in seen {
            match self.serving(id) {
                Ok((slot, partition)) => {
                    let log = partition.store.log();
                    let mut progress = log.bound(isolation);
                    if follows_commits {
                        progress = replication_progress(progress, log.high_watermark());
                    }
                    moved |= seen != progress && seen != in_epoch(progress, partition.epoch);
                    slots.push(slot);
                }
                Err(_) => moved = true,
            }
        }
        if moved && !planted(Mutation::LostWakeUp) {
            return wake(from, out);
        }
        for slot in &slots {
            let partition = self.slot(*slot);
            let seen = partition.store.log().read_end(isolation);
            partition.watchers.push(Watcher {
                from,
                isolation,
                seen,
            });
            if follows_commits {
                let isolation = Isolation::ReadUncommitted;
                let seen = partition.store.log().read_end(isolation);
                partition.watchers.push(Watcher {
                    from,
                    isolation,
                    seen,
                });
            }
        }
        self.watches.insert(
            from,
            Watch {
                bytes: bytes as i64,
                slots,
            },
        );
    }

    pub(super) fn unwatch(&mut self, from: ReturnTo) {
        let Some(watch) = self.watches.remove(&from) else {
            return;
        };
        for slot in watch.slots {
            if let Some(Some(partition)) = self.slots.get_mut(slot as usize) {
                partition.watchers.retain(|watcher| watcher.from != from);
            }
        }
    }

    /// Wakes the long polls that have waited for what can be read now, and publishes the change to fetch sessions.
    pub(super) fn wake_readers(&mut self, slot: u32, out: &mut Outbox) {
        if self.has_subscriptions(slot) {
            self.publish_changes(slot, out);
        }
        let partition = self.slots[slot as usize].as_mut();
        let partition = partition.expect("a slot in use");
        if partition.watchers.is_empty() {
            return;
        }
        let log = partition.store.log();
        let mut satisfied = Vec::new();
        for watcher in &mut partition.watchers {
            let more = log.more_since(&mut watcher.seen, watcher.isolation);
            if more == 0 {
                continue;
            }
            let watch = self.watches.get_mut(&watcher.from);
            let watch = watch.expect("watchers have watches");
            // A fetch that names a partition twice stands here twice.
            if watch.bytes > 0 {
                watch.bytes = watch.bytes.saturating_sub_unsigned(more);
                if watch.bytes <= 0 {
                    satisfied.push(watcher.from);
                }
            }
        }
        for watcher in satisfied {
            self.unwatch(watcher);
            wake(watcher, out);
        }
    }

    /// Wakes every long poll and fetch session on a partition that goes away or changes its leader epoch.
    pub(super) fn wake_watchers(&mut self, slot: u32, out: &mut Outbox) {
        self.invalidate_subscriptions(slot, out);
        for watcher in std::mem::take(&mut self.slot(slot).watchers) {
            // One that names the partition twice is woken once.
            if self.watches.contains_key(&watcher.from) {
                self.unwatch(watcher.from);
                wake(watcher.from, out);
            }
        }
    }
}

/// What a follower's long poll watches where consumers read from followers. Neither offset decreases on a leader, so the
/// sum changes whenever one of them does.
pub(crate) fn replication_progress(log_end: Offset, high_watermark: Offset) -> Offset {
    Offset(log_end.0.wrapping_add(high_watermark.0))
}

/// What [`Mail::Watch`] names as seen if the fetch is valid in one leader epoch only. The value differs between epochs
/// unless the log has moved by 2^40 offsets since the read. [`LeaderEpoch::UNKNOWN`] leaves `seen` as it is.
pub fn in_epoch(seen: Offset, epoch: LeaderEpoch) -> Offset {
    Offset(seen.0.wrapping_add((i64::from(epoch.0) + 1) << 40))
}

/// There is more to read.
pub(super) fn wake(from: ReturnTo, out: &mut Outbox) {
    let ticket = from.ticket;
    out.mail.push_back((from.shard, Mail::Moved { ticket }));
}

/// Whether what is looked for was deleted meanwhile, perhaps with its segment.
fn is_deleted(partition: &Partition, lookup: &LookUp) -> bool {
    lookup.want.offset < partition.store.log().log_start()
}

pub(super) fn read(partition: &Partition, want: &Want, slice: Slice) -> ReadResult {
    let log = partition.store.log();
    let end = slice.range.position + slice.range.length;
    ReadResult {
        is_sealed: log.is_settled(slice.segment, want.isolation),
        aborted: match want.isolation {
            Isolation::ReadCommitted => log.aborted_in(want.offset, slice.segment, end).into(),
            Isolation::ReadUncommitted | Isolation::Replica => Box::default(),
        },
        range: Some(slice.range),
        first_batch: slice.first_batch as u32,
        ..read_state(partition, want.isolation, ErrorCode::NONE)
    }
}

pub(super) fn read_state(
    partition: &Partition,
    isolation: Isolation,
    error: ErrorCode,
) -> ReadResult {
    let log = partition.store.log();
    ReadResult {
        error,
        high_watermark: log.high_watermark(),
        last_stable: log.last_stable(),
        log_start: log.log_start(),
        readable_to: log.bound(isolation),
        range: None,
        first_batch: 0,
        is_sealed: false,
        is_throttled: isolation == Isolation::Replica
            && partition.config.sent_throttled.contains(partition.id.index),
        aborted: Box::default(),
        elsewhere: None,
    }
}
