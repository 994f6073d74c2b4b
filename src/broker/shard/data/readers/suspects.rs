//! Keeps corrupt batches from replicas, and names the reads that the scrubber is to check.
//!
//! Records go from the file to the socket unread. A follower that catches up gets only verified batches, because it could
//! not tell a wrong base offset from a gap. Consumers check CRCs themselves, so a sample of what they read, other than
//! the newest batches, is verified afterwards. The newest are verified when a reader keeps asking for them.

use super::Readers;
use super::fetch::LookUp;
use super::results::read_slice;
use crate::log::IntactPrefix;
use crate::mail::{Outbox, ReadResult};
use crate::shard::data::partition::Partition;
use crate::shard::data::partitions::Partitions;
use crate::store::Slice;
use crate::store::integrity::{Verified, VerifyOffset, VerifySlice};
use crate::types::{Offset, PartitionId};
use crate::wire::ErrorCode;
use std::io;

/// The newest reads that wait to be checked.
const SUSPECTS_MAX: usize = 8;

/// So many reads in a row of one offset are more than a few groups at the log's end account for.
const REPEATED_READS_MIN: u32 = 16;

/// A read that may have met corruption.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Suspect {
    pub(crate) id: PartitionId,
    pub(crate) offset: Offset,
}

impl Readers {
    pub(crate) fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    pub(crate) fn pop_suspect(&mut self) -> Option<Suspect> {
        self.suspects.pop_front()
    }

    /// A consumer has read older batches. A repeated read is checked only once.
    #[inline]
    pub(super) fn sample(&mut self, id: PartitionId, offset: Offset) {
        if self.last_sample != Some(Suspect { id, offset }) {
            self.last_sample = Some(Suspect { id, offset });
            self.suspect(id, offset);
        }
    }

    /// A consumer has read the active segment. One that rejects a batch reads it again and again.
    #[inline]
    pub(super) fn sample_if_repeated(&mut self, partition: &mut Partition, offset: Offset) {
        let (last, reads) = partition.last_read;
        let reads = if last == offset {
            reads.wrapping_add(1)
        } else {
            1
        };
        partition.last_read = (offset, reads);
        if reads >= REPEATED_READS_MIN && reads.is_power_of_two() {
            self.suspect(partition.id, offset);
        }
    }

    pub(super) fn suspect(&mut self, id: PartitionId, offset: Offset) {
        let suspect = Suspect { id, offset };
        if self.suspects.back() != Some(&suspect) {
            if self.suspects.len() == SUSPECTS_MAX {
                self.suspects.pop_front();
            }
            self.suspects.push_back(suspect);
        }
    }

    /// Answers a reader with the intact batches at the start of a slice.
    #[cold]
    pub(super) fn verify_slice(
        &mut self,
        partitions: &mut Partitions,
        slot: u32,
        lookup: LookUp,
        slice: Slice,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        // The replica that is being repaired would take the gap for compaction.
        if lookup.is_of_repair()
            && partition
                .store
                .integrity()
                .has_passed_gap(lookup.want.offset, slice.segment)
        {
            return self.read_done(
                partitions,
                &lookup,
                ReadResult::refused(ErrorCode::OFFSET_OUT_OF_RANGE),
                out,
            );
        }
        let (id, range) = (partition.id, &slice.range);
        let job = VerifySlice {
            verifier: Box::new(partition.store.log().verifier(slice.segment)),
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
        // A compaction that is swapping segments has made the gap itself.
        if prefix.length > 0 && (prefix.has_offset || !partition.store.is_verifiable()) {
            let result = read_slice(partition, &lookup.want, slice);
            return self.read_done(partitions, &lookup, result, out);
        }
        let offset = lookup.want.offset;
        let job = VerifyOffset {
            verification: partition.store.verify_from(offset),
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

    /// The slice has no intact batch, or begins behind a gap.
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
                partitions.add_corruption(slot, corruption);
                false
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
        slot: u32,
        lookup: LookUp,
        segment: Offset,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let unavailable = || ReadResult::refused(ErrorCode::KAFKA_STORAGE_ERROR);
        if partition.store.integrity().is_gap_known(segment) {
            return self.read_done(partitions, &lookup, unavailable(), out);
        }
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
            readers.read_done(partitions, &lookup, unavailable(), out);
        };
        self.submit(env, (id, partition.log_dir), job, out, then);
    }

    fn verification_failed(
        &mut self,
        partitions: &mut Partitions,
        slot: u32,
        lookup: &LookUp,
        error: &io::Error,
        out: &mut Outbox,
    ) {
        let id = partitions.slot(slot).id;
        partitions.read_failed(id, error, out);
        self.storage_failed(partitions, slot, lookup, &error.to_string(), out);
    }
}
