//! Verifies the batches of a delivery again before any of its records is given up.
//!
//! A batch can be damaged between its scan and its delivery. The consumer then rejects it, and may take the batches after
//! it for gaps. If that has happened, those records are delivered again, and the acknowledgement that gave them up fails.
//! A delivery is verified once at most, and only if its partition may have another copy.

use super::batches::VerifyDelivery;
use super::{Entry, ShareContext, Shares, is_damaged};
use crate::mail::{Delivery, Outbox};
use crate::metadata::Refusal;
use crate::mutation::bug::Bug;
use crate::shard::data::Partitions;
use crate::share::{Acknowledgement, SharePartition};
use crate::types::{Now, Offset, PartitionId, ReturnTo};
use crate::wire::ErrorCode;
use std::ops::RangeInclusive;

#[derive(Default)]
pub(super) struct Verifications {
    /// In ascending order of their numbers. Settled deliveries stay until the next prune.
    sent: Vec<Sent>,
    /// At this length those are dropped.
    prune_at: usize,
    next_number: u64,
    /// Requests, and the deliveries that they wait for.
    acknowledgements: Vec<(ReturnTo, Vec<u64>)>,
}

struct Sent {
    number: u64,
    offsets: RangeInclusive<Offset>,
    /// The partition's count at the time. A repair overwrites the bytes that were sent.
    repairs: u64,
    status: Status,
}

enum Status {
    Unverified(VerifyDelivery),
    InFlight,
    Verified { is_intact: bool },
}

impl Verifications {
    /// The number of the next delivery, if a repair could restore its batches.
    pub(super) fn next_number(&self, partitions: &Partitions, id: PartitionId) -> Option<u64> {
        let assigned = partitions.env().image.partition(id.topic, id.index);
        let may_have_copy = assigned.is_some_and(|(_, it)| it.replicas.len() > 1)
            || partitions.by_id(id).is_some_and(|it| it.is_tiered());
        (may_have_copy && !Bug::ShareBatchNotVerified.is_planted()).then_some(self.next_number)
    }

    /// Remembers the delivery with the next number.
    pub(super) fn add(&mut self, window: &SharePartition, delivery: &Delivery, repairs: u64) {
        if self.sent.len() >= self.prune_at {
            self.prune(window);
        }
        let acquired = &delivery.acquired;
        self.sent.push(Sent {
            number: self.next_number,
            offsets: acquired[0].first..=acquired[acquired.len() - 1].last,
            repairs,
            status: Status::Unverified(VerifyDelivery {
                batches: delivery.batches.clone(),
                acquired: acquired.clone(),
            }),
        });
        self.next_number += 1;
    }

    /// Closes the files of the deliveries that have no record left to give up.
    pub(super) fn prune(&mut self, window: &SharePartition) {
        let pending = window.pending_deliveries();
        self.sent.retain(|it| pending.contains(&it.number));
        self.prune_at = self.sent.len() * 2 + 8;
    }

    /// Keeps a request that has just given records up until they are verified. Returns whether it has.
    pub(super) fn defers(
        &mut self,
        window: &SharePartition,
        from: ReturnTo,
        acknowledgements: &[Acknowledgement],
    ) -> bool {
        if self.sent.is_empty() {
            return false;
        }
        let deliveries = window.unverified_deliveries(|offset| {
            let index = acknowledgements.partition_point(|it| it.last < offset);
            acknowledgements
                .get(index)
                .is_some_and(|it| it.first <= offset)
        });
        if deliveries.is_empty() {
            return false;
        }
        self.acknowledgements.push((from, deliveries));
        true
    }

    pub(super) fn is_in_flight(&self) -> bool {
        (self.sent.iter()).any(|it| matches!(it.status, Status::InFlight))
    }

    fn find(&mut self, number: u64) -> &mut Sent {
        let index = self.sent.binary_search_by_key(&number, |it| it.number);
        &mut self.sent[index.expect("a pending delivery is kept")]
    }
}

impl Entry {
    /// Verifies the deliveries of which records were given up.
    pub(super) fn verify_deliveries(&mut self, context: &mut ShareContext<'_>) {
        let window = self.window.as_ref();
        let Some(window) = window.filter(|_| !self.verifications.sent.is_empty()) else {
            return;
        };
        for delivery in window.unverified_deliveries(|_| true) {
            let sent = self.verifications.find(delivery);
            match std::mem::replace(&mut sent.status, Status::InFlight) {
                Status::Unverified(job) => self.submit_verification(context, delivery, job),
                Status::InFlight => {}
                Status::Verified { is_intact } => {
                    self.settle(context.now, delivery, is_intact, context.out);
                }
            }
        }
    }

    /// The entry is unloaded.
    pub(super) fn fail_deferred_acknowledgements(&mut self, refusal: &Refusal, out: &mut Outbox) {
        for (from, _) in std::mem::take(&mut self.verifications.acknowledgements) {
            self.answer_acknowledgement(from, Err(refusal.clone()), out);
        }
    }

    fn submit_verification(
        &self,
        context: &mut ShareContext<'_>,
        delivery: u64,
        job: VerifyDelivery,
    ) {
        let (number, id) = (self.number, self.key.partition);
        let partition = context.partitions.by_id(id);
        let log_dir = partition.expect("the entry was just refreshed").log_dir;
        context.partitions.env_mut().submit_read(
            (id.topic, log_dir),
            job,
            context.out,
            move |shares: &mut Shares, partitions: &mut Partitions, now, result, out| {
                if let Some(entry) = shares.resume(number) {
                    // The next scan reports an I/O error.
                    let is_intact = matches!(result, Ok(true));
                    entry.on_delivery_verified(partitions, now, delivery, is_intact, out);
                }
            },
        );
    }

    fn on_delivery_verified(
        &mut self,
        partitions: &Partitions,
        now: Now,
        delivery: u64,
        is_intact: bool,
        out: &mut Outbox,
    ) {
        let (id, sent) = (self.key.partition, self.verifications.find(delivery));
        let (offsets, repairs) = (sent.offsets.clone(), sent.repairs);
        let is_intact = is_intact
            && partitions.by_id(id).is_some_and(|it| it.repairs == repairs)
            && !is_damaged(partitions, id, offsets.clone());
        if !is_intact {
            warn!(
                "offsets {} to {} of {} may have been delivered corrupt: those that are given up are delivered again",
                offsets.start(),
                offsets.end(),
                self.name(partitions)
            );
            // The next scan finds the damage, and has it repaired.
            self.delivery.forget_batches();
        }
        self.settle(now, delivery, is_intact, out);
    }

    fn settle(&mut self, now: Now, delivery: u64, is_intact: bool, out: &mut Outbox) {
        self.verifications.find(delivery).status = Status::Verified { is_intact };
        let window = self.window.as_mut().expect("it has delivered");
        let version = window.on_verified(delivery, is_intact, now.monotonic_us);
        for (from, mut awaited) in std::mem::take(&mut self.verifications.acknowledgements) {
            if !is_intact && awaited.contains(&delivery) {
                let why = "A batch may have been delivered corrupt. The records that were given up are delivered again.";
                let refusal = Refusal::new(ErrorCode::INVALID_RECORD_STATE, why);
                self.answer_acknowledgement(from, Err(refusal), out);
                continue;
            }
            awaited.retain(|it| *it != delivery);
            if awaited.is_empty() {
                self.state.await_write(version, from);
            } else {
                self.verifications.acknowledgements.push((from, awaited));
            }
        }
    }
}
