//! Verifies what a read has found, where `integrity::reads` demands that before it is served.

use super::Readers;
use super::order::Order;
use super::read::LookUp;
use super::results::read_slice;
use crate::integrity::Suspect;
use crate::log::IntactPrefix;
use crate::mail::{Outbox, ReadResult};
use crate::shard::data::partitions::{PartitionSlot, Partitions};
use crate::store::Slice;
use crate::store::integrity::{Verified, VerifyOffset, VerifySlice};
use crate::types::{Offset, PartitionId};
use crate::wire::ErrorCode;
use std::io;

impl Readers {
    /// Has the scrubber verify the batches at that offset.
    pub(crate) fn suspect(&mut self, id: PartitionId, offset: Offset) {
        self.suspects.push(Suspect { id, offset });
    }

    /// Answers a reader with the intact batches at the start of a slice.
    #[cold]
    pub(super) fn verify_slice(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        lookup: LookUp,
        slice: Slice,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, range) = (partition.id, &slice.range);
        let mut verifier = Box::new(partition.store.log().verifier(slice.segment));
        verifier.trusts_cached_neighbours = partition.leadership.waits_for_others();
        let job = VerifySlice {
            verifier,
            file: range.file.clone(),
            bytes: range.position..range.position + range.length,
            offset: lookup.want.offset,
        };
        self.submit(
            env,
            (id, partition.log_dir),
            job,
            out,
            move |readers: &mut Readers, partitions, _, prefix, out| {
                readers.slice_verified(partitions, id, lookup, slice, prefix, out);
            },
        );
    }

    fn slice_verified(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        lookup: LookUp,
        mut slice: Slice,
        prefix: io::Result<IntactPrefix>,
        out: &mut Outbox,
    ) {
        let Some((slot, lookup)) = self.if_unchanged(partitions, id, lookup, &slice, out) else {
            return;
        };
        let prefix = match prefix {
            Ok(prefix) => prefix,
            Err(error) => return self.verification_failed(partitions, slot, &lookup, &error, out),
        };
        let (partition, env) = partitions.slot_with_env(slot);
        slice.range.length = prefix.length;
        let is_placed = prefix.has_offset && lookup.order != Order::Doubted;
        // A compaction that is swapping segments has made the gap itself.
        if prefix.length > 0 && (is_placed || !partition.store.is_verifiable()) {
            let result = read_slice(partition, &lookup.want, slice);
            return self.read_done(partitions, &lookup, result, out);
        }
        let offset = lookup.want.offset;
        let mut verification = partition.store.verify_from(offset);
        verification.verifier.trusts_cached_neighbours = partition.leadership.waits_for_others();
        let job = VerifyOffset {
            verification,
            offset,
        };
        self.submit(
            env,
            (id, partition.log_dir),
            job,
            out,
            move |readers: &mut Readers, partitions, _, verified, out| {
                readers.offset_verified(partitions, id, lookup, slice, verified, out);
            },
        );
    }

    /// The slice has no intact batch, begins behind a gap, or contradicts a neighbour.
    fn offset_verified(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        lookup: LookUp,
        mut slice: Slice,
        verified: Verified,
        out: &mut Outbox,
    ) {
        let Some((slot, lookup)) = self.if_unchanged(partitions, id, lookup, &slice, out) else {
            return;
        };
        let is_current = partitions
            .slot(slot)
            .store
            .is_subject_of(&verified.verification);
        let is_intact = match verified.found {
            Ok(Some(corruption)) if is_current => {
                // In a compacted log, intact batches before a corrupt one may begin behind a gap.
                let is_later = corruption.segment == slice.segment
                    && corruption.bytes.start >= slice.range.position + slice.range.length;
                partitions.add_corruption(slot, corruption);
                is_later && slice.range.length > 0
            }
            Err(error) if is_current => {
                return self.verification_failed(partitions, slot, &lookup, &error, out);
            }
            // With its predecessor in view, the first batch has turned out to be intact.
            Ok(None)
                if is_current
                    && slice.range.length == 0
                    && verified.verification.verifier.offsets().start == slice.segment =>
            {
                slice.range.length = slice.first_batch;
                true
            }
            _ => slice.range.length > 0,
        };
        if !is_intact {
            // Behind a gap, the corruption may begin in the next segment.
            self.suspect(id, slice.segment.max(lookup.want.offset));
        }
        let result = if is_intact {
            read_slice(partitions.slot(slot), &lookup.want, slice)
        } else {
            ReadResult::refused(ErrorCode::CORRUPT_MESSAGE)
        };
        self.read_done(partitions, &lookup, result, out);
    }

    /// The wanted offset lies behind the last batch of that closed segment. The reader tries again, and passes once the
    /// gap is filled or accepted.
    #[cold]
    pub(super) fn verify_gap(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        lookup: LookUp,
        segment: Offset,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        // Signs of compaction may lie anywhere in the segment.
        let (id, offset) = (partition.id, lookup.want.offset.max(segment));
        let job = VerifyOffset {
            verification: partition.store.verify_segment(segment),
            offset,
        };
        let then = move |readers: &mut Readers,
                         partitions: &mut Partitions,
                         _,
                         verified: Verified,
                         out: &mut Outbox| {
            if let Some((slot, partition)) = partitions.find(id)
                && partition.store.is_subject_of(&verified.verification)
            {
                match (verified.found, verified.verification.verifier.missing()) {
                    (Err(error), _) => {
                        return readers.verification_failed(partitions, slot, &lookup, &error, out);
                    }
                    (Ok(Some(corruption)), _) => partitions.add_corruption(slot, corruption),
                    (Ok(None), Some(gap)) => partitions.add_gap(slot, gap),
                    (Ok(None), None) => partition.store.repairs().accept_gap(segment),
                }
            }
            let refused = ReadResult::refused(ErrorCode::KAFKA_STORAGE_ERROR);
            readers.read_done(partitions, &lookup, refused, out);
        };
        self.submit(env, (id, partition.log_dir), job, out, then);
    }

    pub(super) fn verification_failed(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        lookup: &LookUp,
        error: &io::Error,
        out: &mut Outbox,
    ) {
        let id = partitions.slot(slot).id;
        partitions.read_failed(id, error, out);
        self.storage_failed(partitions, slot, lookup, &error.to_string(), out);
    }
}
