//! Fetch, on the shard that owns the partitions: finds the bytes, and wakes long polls when there are more.
//!
//! What an ask finds in memory is answered at once; a part that needs headers or an index from the
//! disk becomes a [`LookUp`] and the answer waits for it.

use super::Readers;
use super::followers::Fetcher;
use super::order::Order;
use super::results::{read_end, read_slice, read_state};
use crate::integrity::{Admission, Read, Reader};
use crate::limits::SPARE_HEADER_BUFFERS_MAX;
use crate::log::{Isolation, Sifted};
use crate::mail::{
    Answer, Elsewhere, FetchParams, Outbox, ReadPart, ReadResult, ReplicaPart, Replicas,
    SessionRead,
};
use crate::replica::{Comparison, compare};
use crate::shard::data::leadership::Leadership;
use crate::shard::data::partition::Partition;
use crate::shard::data::partitions::{PartitionSlot, Partitions};
use crate::store::jobs::Sift;
use crate::store::{Found, SCAN_BYTES, Scan, Slice, Want};
use crate::types::{Few, NodeId, Now, Offset, PartitionId, ReturnTo};
use crate::wire::ErrorCode;
use bytes::BytesMut;
use std::io;

const LOG_TARGET: &str = "millstream::shard::data::readers::fetch";

/// A part of a fetch that waits for the disk.
pub(crate) struct LookUp {
    to: To,
    pub(super) want: Want,
    /// Batches without records, passed over on the way here.
    emptied: Option<Slice>,
    /// See [`Replicas::LeaderWithRecords`].
    needs_records: bool,
    /// A follower may answer it, even if another replica asks.
    is_for_any_replica: bool,
    /// A follower asks for these records again, perhaps because it has rejected them.
    pub(super) is_repeated: bool,
    /// The batches that were just found begin after the wanted offset, in a log without gaps.
    begins_late: bool,
    /// Their headers have shown that none belongs to a transaction.
    pub(super) has_no_transactions: bool,
    pub(super) order: Order,
}

/// Where the result goes.
#[derive(Clone, Copy)]
pub(crate) enum To {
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
    /// The share partition of that number, and the number of its read.
    Share(u64, u64),
    /// A question for the time of a record.
    Time {
        /// The answer in the making.
        gather: u64,
        /// The part's place in the question.
        index: u32,
    },
}

impl To {
    /// For a part of a fetch, which has no gather if it is the only one.
    #[inline]
    pub(super) fn part_of(from: ReturnTo, gather: Option<u64>, index: u32) -> To {
        match gather {
            None => To::Alone { to: from, index },
            Some(gather) => To::Part { gather, index },
        }
    }
}

impl LookUp {
    pub(crate) fn new(to: To, want: Want) -> LookUp {
        LookUp {
            to,
            want,

            emptied: None,
            needs_records: false,
            is_for_any_replica: false,
            is_repeated: false,
            begins_late: false,
            has_no_transactions: false,
            order: Order::Unchecked,
        }
    }

    #[inline]
    fn reader(&self) -> Reader {
        match (self.is_of_follower(), self.is_for_any_replica) {
            (false, _) => Reader::Consumer,
            (true, false) => Reader::Follower {
                is_repeated: self.is_repeated,
            },
            (true, true) => Reader::Repair,
        }
    }

    pub(super) fn is_of_repair(&self) -> bool {
        self.is_for_any_replica && self.is_of_follower()
    }

    pub(super) fn is_of_follower(&self) -> bool {
        self.want.isolation == Isolation::Replica && self.is_of_fetch()
    }

    pub(super) fn is_of_fetch(&self) -> bool {
        matches!(self.to, To::Alone { .. } | To::Part { .. })
    }
}

/// A slice of a compacted segment that is looked through for batches without records.
struct Sifting {
    id: PartitionId,
    lookup: LookUp,
    slice: Slice,
}

impl Readers {
    pub(crate) fn read(
        &mut self,
        partitions: &mut Partitions,
        from: ReturnTo,
        parts: Few<ReadPart>,
        isolation: Isolation,
        replicas: &Replicas,
        out: &mut Outbox,
    ) {
        let gather = self.open_read(from, parts.len());
        for part in &parts {
            let to = To::part_of(from, gather, part.index);
            self.read_part(partitions, to, part, isolation, replicas, out);
        }
    }

    /// [`Readers::read`] for a consumer that names the epochs of its last records.
    pub(crate) fn read_compared(
        &mut self,
        partitions: &mut Partitions,
        from: ReturnTo,
        parts: &[ReplicaPart],
        (isolation, replicas): &(Isolation, Replicas),
        out: &mut Outbox,
    ) {
        let gather = self.open_read(from, parts.len());
        for part in parts {
            let to = To::part_of(from, gather, part.part.index);
            self.read_compared_part(partitions, to, part, (*isolation, replicas), out);
        }
    }

    /// [`Readers::read_part`], unless the consumer has read records that this log lacks (KIP-595).
    #[inline(never)]
    fn read_compared_part(
        &mut self,
        partitions: &mut Partitions,
        to: To,
        ReplicaPart {
            part, last_epoch, ..
        }: &ReplicaPart,
        (isolation, replicas): (Isolation, &Replicas),
        out: &mut Outbox,
    ) -> Option<PartitionSlot> {
        let slot = partitions.check_served(part, replicas);
        if let Ok(slot) = slot
            && let partition = partitions.slot(slot)
            && partition.leadership.leads()
            && part.offset >= partition.store.log().log_start()
        {
            let result = match compare(*last_epoch, part.offset, partition.epoch_end(*last_epoch)) {
                Comparison::Agree => None,
                Comparison::OutOfRange => Some(ReadResult::refused(ErrorCode::OFFSET_OUT_OF_RANGE)),
                Comparison::Diverging(known) => Some(ReadResult {
                    elsewhere: Some(Box::new(Elsewhere::Diverging(known.epoch, known.end))),
                    ..read_state(partition, isolation, ErrorCode::NONE)
                }),
            };
            if let Some(result) = result {
                let want = Want {
                    offset: part.offset,
                    bytes_max: part.bytes_max,
                    isolation,
                };
                self.read_done(partitions, &LookUp::new(to, want), result, out);
                return Some(slot);
            }
        }
        self.read_checked_part(partitions, to, part, slot, (isolation, replicas), out)
    }

    /// The gather for the results of that many parts, unless there is only one.
    #[inline]
    pub(super) fn open_read(&mut self, from: ReturnTo, parts: usize) -> Option<u64> {
        (parts != 1).then(|| self.reads.open(from, parts))
    }

    /// Returns the partition's slot, unless the read is refused before it begins.
    #[inline(always)]
    fn read_part(
        &mut self,
        partitions: &mut Partitions,
        to: To,
        part: &ReadPart,
        isolation: Isolation,
        replicas: &Replicas,
        out: &mut Outbox,
    ) -> Option<PartitionSlot> {
        let slot = partitions.check_served(part, replicas);
        self.read_checked_part(partitions, to, part, slot, (isolation, replicas), out)
    }

    #[inline(always)]
    fn read_checked_part(
        &mut self,
        partitions: &mut Partitions,
        to: To,
        part: &ReadPart,
        slot: Result<PartitionSlot, ErrorCode>,
        (isolation, replicas): (Isolation, &Replicas),
        out: &mut Outbox,
    ) -> Option<PartitionSlot> {
        let want = Want {
            offset: part.offset,
            bytes_max: part.bytes_max,
            isolation,
        };
        let lookup = LookUp {
            is_for_any_replica: matches!(replicas, Replicas::Any | Replicas::InRack(_)),
            needs_records: matches!(replicas, Replicas::LeaderWithRecords),
            ..LookUp::new(to, want)
        };
        match slot {
            Err(error) => self.read_done(partitions, &lookup, ReadResult::refused(error), out),
            Ok(slot) => {
                partitions.slot(slot).traffic.fetches += 1;
                match partitions.nearer_replica(slot, replicas, part.offset) {
                    None => self.begin_look_up(partitions, slot, lookup, out),
                    Some(nearer) => {
                        let state = read_state(partitions.slot(slot), isolation, ErrorCode::NONE);
                        let elsewhere = Some(Box::new(Elsewhere::Replica(nearer)));
                        let result = ReadResult { elsewhere, ..state };
                        self.read_done(partitions, &lookup, result, out);
                    }
                }
            }
        }
        slot.ok()
    }

    /// [`Readers::look_up`] for a new part of a fetch. Most readers are at the end of the log.
    #[inline(always)]
    pub(super) fn begin_look_up(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        lookup: LookUp,
        out: &mut Outbox,
    ) {
        let partition = partitions.slot(slot);
        match (
            partition.store.locate(&lookup.want, &mut out.operations),
            lookup.to,
        ) {
            (Found::End, To::Part { gather, index }) => {
                self.gather_read(gather, index, read_end(partition, &lookup.want), out);
            }
            (found, _) => self.go_on(partitions, slot, lookup, found, out),
        }
    }

    #[inline(always)]
    fn gather_read(&mut self, gather: u64, index: u32, result: ReadResult, out: &mut Outbox) {
        if let Some((to, parts)) = self.reads.add(gather, index, result) {
            out.answer(to, Answer::Read(parts));
        }
    }

    pub(crate) fn look_up(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        mut lookup: LookUp,
        out: &mut Outbox,
    ) {
        lookup.order = Order::Unchecked;
        let found = partitions
            .slot(slot)
            .store
            .locate(&lookup.want, &mut out.operations);
        self.go_on(partitions, slot, lookup, found, out);
    }

    pub(super) fn go_on(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        mut lookup: LookUp,
        found: Found,
        out: &mut Outbox,
    ) {
        let partition = partitions.slot(slot);
        let may_be_aborted = lookup.want.isolation == Isolation::ReadCommitted
            && !std::mem::take(&mut lookup.has_no_transactions);
        let result = match found {
            // Replicas, coordinators and share partitions check the batches themselves.
            Found::Slice(slice)
                if lookup.order == Order::Unchecked
                    && lookup.is_of_fetch()
                    && !lookup.is_of_follower()
                    && !self.trusts_order(partition.store.log(), &slice, lookup.want.offset) =>
            {
                return self.check_order(partitions, slot, lookup, slice, out);
            }
            Found::Slice(slice)
                if may_be_aborted
                    && partition
                        .store
                        .log()
                        .has_unconfirmed_aborts(lookup.want.offset.max(slice.segment)) =>
            {
                if lookup.order == Order::Unchecked {
                    lookup.order = Order::Checked;
                }
                return self.read_unconfirmed(partitions, slot, lookup, slice, out);
            }
            // A replica needs batches without records, too: they hold their producers' sequences.
            Found::Slice(slice)
                if partition.store.log().may_hold_emptied(slice.segment)
                    && !lookup.is_of_follower()
                    && lookup.order != Order::Doubted =>
            {
                let (id, log_dir, range) = (partition.id, partition.log_dir, slice.range.clone());
                return self.submit(
                    partitions.env_mut(),
                    (id, log_dir),
                    Sift {
                        range,
                        offset: lookup.want.offset,
                    },
                    out,
                    move |readers: &mut Readers, partitions, _, sifted, out| {
                        readers.sifted(partitions, Sifting { id, lookup, slice }, sifted, out);
                    },
                );
            }
            Found::Slice(slice) => {
                let (reader, offset) = (lookup.reader(), lookup.want.offset);
                let read = Read::Batches {
                    offset,
                    segment: slice.segment,
                    begins_late: lookup.begins_late || lookup.order == Order::Doubted,
                };
                match partition.store.integrity().admit(reader, read) {
                    Admission::Serve if reader != Reader::Consumer => {
                        read_slice(partition, &lookup.want, slice)
                    }
                    Admission::Serve => {
                        if slice.segment < partition.store.log().active_segment().base {
                            self.suspects.sample(partition.id, offset);
                        } else {
                            self.suspects.sample_if_repeated(
                                partition.id,
                                offset,
                                &mut partition.last_read,
                            );
                        }
                        read_slice(partition, &lookup.want, slice)
                    }
                    Admission::Verify => {
                        lookup.begins_late = false;
                        return self.verify_slice(partitions, slot, lookup, slice, out);
                    }
                    Admission::Refuse => ReadResult::refused(ErrorCode::OFFSET_OUT_OF_RANGE),
                }
            }
            // Nothing follows them: with these a client gets to the end of the log.
            Found::End => match lookup.emptied.take() {
                Some(slice) => read_slice(partition, &lookup.want, slice),
                None => read_end(partition, &lookup.want),
            },
            Found::OutOfRange if partition.store.log().is_remote_only(lookup.want.offset) => {
                return self.read_remote(partitions, slot, lookup, out);
            }
            Found::OutOfRange
                if !lookup.is_of_repair()
                    && partition
                        .store
                        .agreed_start()
                        .holds_read(lookup.want.offset) =>
            {
                ReadResult::refused(ErrorCode::KAFKA_STORAGE_ERROR)
            }
            // It may be about to continue after the remote tier, and a consumer would reset its position.
            Found::OutOfRange
                if partition.is_tiered()
                    && partition.state.has_pending_role()
                    && !partition.leadership.leads() =>
            {
                ReadResult::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            // As Kafka, which tells nothing of a partition with an error.
            Found::OutOfRange => ReadResult::refused(ErrorCode::OFFSET_OUT_OF_RANGE),
            Found::Corrupt => {
                if !partition.store.integrity().is_corrupt_at(&lookup.want) {
                    let directory = partition.store.directory().display();
                    let offset = lookup.want.offset.0;
                    error!(target: LOG_TARGET, %directory, offset, "there is no batch where one should be");
                    self.suspect(partition.id, lookup.want.offset);
                }
                partition.traffic.fetches_failed += 1;
                read_state(partition, lookup.want.isolation, ErrorCode::CORRUPT_MESSAGE)
            }
            Found::ReadHeaders(scan) => {
                let spare = self.header_buffers.pop();
                let buffer = spare.unwrap_or_else(|| BytesMut::with_capacity(SCAN_BYTES));
                let store = &mut partition.store;
                match store.begin_scan(&scan, buffer, &mut out.operations) {
                    Ok(operation) => {
                        self.awaiting_headers
                            .insert((slot, operation), (lookup, scan));
                    }
                    Err(buffer) => {
                        self.header_buffers.push(buffer);
                        self.look_up(partitions, slot, lookup, out);
                    }
                }
                return;
            }
            Found::Opening(segment) => {
                self.awaiting_segment
                    .entry((slot, segment))
                    .or_default()
                    .push(lookup);
                return;
            }
        };
        self.read_done(partitions, &lookup, result, out);
    }

    /// The partition's slot, if a slice still holds after a job. Otherwise the read is refused or begins again.
    pub(super) fn if_unchanged(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        lookup: LookUp,
        slice: &Slice,
        out: &mut Outbox,
    ) -> Option<(PartitionSlot, LookUp)> {
        // A follower of an earlier epoch must not be sent a former leader's records and high watermark.
        let serving = if lookup.is_of_follower() && !lookup.is_of_repair() {
            partitions.leading(id)
        } else {
            partitions.serving(id)
        };
        match serving {
            Err(error) => self.read_done(partitions, &lookup, ReadResult::refused(error), out),
            Ok((slot, partition))
                if is_deleted(partition, &lookup)
                    || slice.generation != partition.store.generation() =>
            {
                self.look_up(partitions, slot, lookup, out);
            }
            Ok((slot, _)) => return Some((slot, lookup)),
        }
        None
    }

    fn sifted(
        &mut self,
        partitions: &mut Partitions,
        sifting: Sifting,
        sifted: io::Result<Sifted>,
        out: &mut Outbox,
    ) {
        let Sifting {
            id,
            lookup,
            mut slice,
        } = sifting;
        let Some((slot, mut lookup)) = self.if_unchanged(partitions, id, lookup, &slice, out)
        else {
            return;
        };
        let partition = partitions.slot(slot);
        match sifted {
            Ok(Sifted::Batches {
                position,
                length,
                first_batch,
            }) => {
                slice.range.position = position;
                slice.range.length = length;
                slice.first_batch = first_batch;
                // Sifting reads only headers, so a consumer may still meet a corrupt batch.
                self.suspects.sample(id, lookup.want.offset);
                let result = read_slice(partition, &lookup.want, slice);
                self.read_done(partitions, &lookup, result, out);
            }
            Ok(Sifted::Emptied { next }) => {
                lookup.want.offset = next;
                slice.range.length = slice.range.length.min(slice.first_batch);
                if !lookup.needs_records {
                    lookup.emptied.get_or_insert(slice);
                }
                self.look_up(partitions, slot, lookup, out);
            }
            Err(error) => {
                partitions.read_failed(id, &error, out);
                self.storage_failed(partitions, slot, &lookup, &error.to_string(), out);
            }
        }
    }

    pub(crate) fn headers_read(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        operation: u32,
        bytes: Result<BytesMut, String>,
        out: &mut Outbox,
    ) {
        let partition = partitions.slot(slot);
        let (mut lookup, scan) = self
            .awaiting_headers
            .remove(&(slot, operation))
            .expect("headers are asked for");
        if is_deleted(partition, &lookup) {
            return self.look_up(partitions, slot, lookup, out);
        }
        match bytes {
            Ok(mut bytes) => {
                let store = &mut partition.store;
                let found = store.on_scanned(&scan, &bytes, &lookup.want, &mut out.operations);
                lookup.begins_late = matches!(&found, Found::Slice(slice) if store.has_odd_gap(&scan, &bytes, &lookup.want, slice));
                if self.header_buffers.len() < SPARE_HEADER_BUFFERS_MAX {
                    bytes.clear();
                    self.header_buffers.push(bytes);
                }
                let has_left_segment = match &found {
                    Found::Slice(Slice { segment, .. })
                    | Found::ReadHeaders(Scan { segment, .. })
                    | Found::Opening(segment) => *segment > scan.segment,
                    _ => false,
                };
                if has_left_segment {
                    let segment = scan.segment;
                    match store
                        .integrity()
                        .admit(lookup.reader(), Read::PastEnd { segment })
                    {
                        Admission::Serve => {}
                        Admission::Verify => {
                            return self.verify_gap(partitions, slot, lookup, segment, out);
                        }
                        Admission::Refuse => {
                            let refused = ReadResult::refused(ErrorCode::KAFKA_STORAGE_ERROR);
                            return self.read_done(partitions, &lookup, refused, out);
                        }
                    }
                }
                // The newest batches are found without a scan, and have hardly had time to rot.
                if scan.segment == store.log().active_segment().base && !lookup.is_of_follower() {
                    self.suspects.sample(partition.id, lookup.want.offset);
                }
                self.go_on(partitions, slot, lookup, found, out);
            }
            Err(why) => self.storage_failed(partitions, slot, &lookup, &why, out),
        }
    }

    pub(crate) fn segment_opened(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        base: Offset,
        failed: Option<String>,
        out: &mut Outbox,
    ) {
        for lookup in self
            .awaiting_segment
            .remove(&(slot, base))
            .unwrap_or_default()
        {
            let is_deleted = is_deleted(partitions.slot(slot), &lookup);
            match &failed {
                Some(why) if !is_deleted => {
                    partitions.request_file_check(slot);
                    self.storage_failed(partitions, slot, &lookup, why, out)
                }
                _ => self.look_up(partitions, slot, lookup, out),
            }
        }
    }

    pub(super) fn storage_failed(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        lookup: &LookUp,
        why: &str,
        out: &mut Outbox,
    ) {
        let partition = partitions.slot(slot);
        error!(target: LOG_TARGET, directory = %partition.store.directory().display(), "reading: {why}");
        partition.traffic.fetches_failed += 1;
        let failed = read_state(
            partition,
            lookup.want.isolation,
            ErrorCode::KAFKA_STORAGE_ERROR,
        );
        if partition.store.health().has_read_fault() {
            let log_dir = partition.log_dir;
            partitions
                .env()
                .tell_of_log_dir(log_dir, &format!("a read: {why}"), out);
        }
        self.read_done(partitions, lookup, failed, out);
    }

    pub(super) fn read_done(
        &mut self,
        partitions: &mut Partitions,
        lookup: &LookUp,
        result: ReadResult,
        out: &mut Outbox,
    ) {
        match lookup.to {
            To::Alone { to, index } => {
                out.answer(to, Answer::Read(Few::from_buf([(index, result)])));
            }
            To::Part { gather, index } => self.gather_read(gather, index, result, out),
            To::Groups(id, number) => self.internal_reads.push(((id, number), result)),
            To::Share(number, read) => self.share_reads.push(((number, read), result)),
            To::Time { gather, index } => {
                self.time_place_found(partitions, (gather, index), lookup.want.offset, result, out);
            }
        }
    }

    pub(crate) fn read_session(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        from: ReturnTo,
        read: SessionRead,
        out: &mut Outbox,
    ) {
        let SessionRead {
            feed,
            parts,
            is_first,
            is_streaming,
        } = read;
        let FetchParams {
            isolation,
            ref replicas,
            follower,
            ..
        } = feed.params;
        let follower = follower.filter(|_| is_first);
        // The results report the commits that a follower's own fetch causes. But changes in the feed are applied after
        // the results, so one that is there already has to be followed by the newer offsets.
        let renewed = (follower.is_some() && feed.is_drained()).then_some(&feed);
        let gather = self.open_read(from, parts.len());
        for replica in &parts {
            let to = To::part_of(from, gather, replica.part.index);
            let slot = match follower {
                Some(follower) => {
                    let fetcher = Fetcher {
                        now,
                        follower,
                        renewed,
                    };
                    self.read_replica_part(partitions, to, &fetcher, replica, out)
                }
                None if replica.last_epoch.0 >= 0 && feed.params.follower.is_none() => {
                    self.read_compared_part(partitions, to, replica, (isolation, replicas), out)
                }
                None => self.read_part(partitions, to, &replica.part, isolation, replicas, out),
            };
            if let Some(slot) = slot.or_else(|| partitions.slot_of(replica.part.partition)) {
                partitions.subscribe(slot, &feed, (replica.part, is_streaming));
            }
        }
    }
}

impl Partitions {
    /// The partition's slot, if this replica may answer the fetch.
    #[inline(always)]
    fn check_served(
        &mut self,
        part: &ReadPart,
        replicas: &Replicas,
    ) -> Result<PartitionSlot, ErrorCode> {
        match replicas {
            Replicas::Leader | Replicas::LeaderWithRecords => {
                self.check_leader(part.partition, part.epoch)
            }
            Replicas::Any | Replicas::InRack(_) => self.check_replica(part.partition, part.epoch),
        }
    }

    /// Where a consumer is to read instead, if it tells its rack to the leader and a replica is nearer to it.
    #[inline]
    fn nearer_replica(
        &self,
        slot: PartitionSlot,
        replicas: &Replicas,
        offset: Offset,
    ) -> Option<NodeId> {
        let Replicas::InRack(rack) = replicas else {
            return None;
        };
        let partition = self.get(slot)?;
        match &partition.leadership {
            Leadership::Leading(leadership) => {
                leadership.read_from(rack, offset, &*self.env().image)
            }
            Leadership::Alone | Leadership::Following { .. } => None,
        }
    }
}

/// Whether what is looked for was deleted meanwhile, perhaps with its segment.
fn is_deleted(partition: &Partition, lookup: &LookUp) -> bool {
    lookup.want.offset < partition.store.log().local_log_start()
}
