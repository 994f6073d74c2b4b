//! `read_committed` reads of records whose aborted transactions only an unverified index tells (`log::unconfirmed`).
//!
//! Batches outside transactions are served once their headers have shown that. Any others wait until the segments with
//! their markers have been verified.

use super::Readers;
use super::read::LookUp;
use crate::mail::{Outbox, ReadResult};
use crate::shard::data::partitions::{PartitionSlot, Partitions};
use crate::store::integrity::FindTransactions;
use crate::store::{Found, Slice};
use crate::types::{Offset, PartitionId};
use crate::wire::ErrorCode;
use std::io;
use std::ops::Range;

impl Readers {
    #[cold]
    pub(super) fn read_unconfirmed(
        &mut self,
        partitions: &mut Partitions,
        slot: PartitionSlot,
        lookup: LookUp,
        slice: Slice,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, range) = (partition.id, slice.range.clone());
        self.submit(
            env,
            (id, partition.log_dir),
            FindTransactions { range },
            out,
            move |readers: &mut Readers, partitions, _, found, out| {
                readers.slice_searched(partitions, id, lookup, slice, found, out);
            },
        );
    }

    fn slice_searched(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        lookup: LookUp,
        slice: Slice,
        has_transactions: io::Result<bool>,
        out: &mut Outbox,
    ) {
        let Some((slot, mut lookup)) = self.if_unchanged(partitions, id, lookup, &slice, out)
        else {
            return;
        };
        match has_transactions {
            Ok(true) => {
                let log = partitions.slot(slot).store.log();
                let offsets = log.rest_of_segment(lookup.want.offset.max(slice.segment));
                self.await_aborts(id, offsets, lookup);
            }
            Ok(false) => {
                lookup.has_no_transactions = true;
                self.go_on(partitions, slot, lookup, Found::Slice(slice), out);
            }
            Err(error) => self.verification_failed(partitions, slot, &lookup, &error, out),
        }
    }

    /// Parks a read until it is known which records with these offsets are aborted.
    pub(super) fn await_aborts(&mut self, id: PartitionId, offsets: Range<Offset>, lookup: LookUp) {
        self.awaiting_aborts.entry(id).or_default().push(lookup);
        self.wanted_aborts.push((id, offsets));
    }

    /// A verification for the partition's parked reads has ended. Those that need another segment are parked again.
    pub(crate) fn resume_unconfirmed_reads(
        &mut self,
        partitions: &mut Partitions,
        id: PartitionId,
        is_confirmed: bool,
        out: &mut Outbox,
    ) {
        for lookup in self.awaiting_aborts.remove(&id).unwrap_or_default() {
            let serving = match partitions.env().is_leaving {
                true => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
                false => partitions.serving(id).map(|(slot, _)| slot),
            };
            match serving {
                Ok(slot) if is_confirmed => self.look_up(partitions, slot, lookup, out),
                serving => {
                    let error = serving.err().unwrap_or(ErrorCode::KAFKA_STORAGE_ERROR);
                    self.read_done(partitions, &lookup, ReadResult::refused(error), out);
                }
            }
        }
    }

    /// Answers all parked reads with a retriable error. Their verifications continue.
    pub(crate) fn refuse_unconfirmed_reads(
        &mut self,
        partitions: &mut Partitions,
        out: &mut Outbox,
    ) {
        for id in self.awaiting_aborts.keys().copied().collect::<Vec<_>>() {
            self.resume_unconfirmed_reads(partitions, id, false, out);
        }
    }
}
