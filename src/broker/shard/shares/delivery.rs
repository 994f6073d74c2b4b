//! The fetches that wait at a share partition, in the order of their arrival, and the reads of the log that serve them.
//!
//! At most one read is in flight, and no fetch depends on it: a fetch is answered by whichever of its partitions has
//! records first, or by its deadline.
//!
//! Delivery stops before a corrupt or missing batch until that is repaired, however long it takes. Its records are neither
//! acquired nor archived.

use super::batches::{BatchIndex, ScanBatches, ScanPlan, Span};
use super::collection::answer_or_collect;
use super::{Entry, RETRY_US, ShareContext, Shares, answer, is_damaged, may_be_repaired};
use crate::log::Flaw;
use crate::mail::{Delivery, Outbox, ReadResult, Seen, ShareFetch, ShareOutcome};
use crate::metadata::Refusal;
use crate::shard::data::{LookUp, PartitionSlot, Partitions, To};
use crate::share::{Budget, Member};
use crate::store::Want;
use crate::store::integrity::{Verified, VerifyOffset};
use crate::types::{Desk, Few, Now, Offset, ReturnTo};
use crate::wire::ErrorCode;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

/// How much of the log one read indexes.
const READ_BYTES_MAX: u64 = 4 << 20;
/// A read is dropped without a result when its log is closed. After this long another one may begin.
const READ_TIMEOUT_US: u64 = 30_000_000;

/// For how long a batch counts as intact once it was appended, or once deliveries from its scan have begun.
const INTACT_US: u64 = 1_000_000;

/// The fewest offsets that are scanned ahead of the members.
const READ_AHEAD_MIN: i64 = 128;

/// A fetch that does not wait leaves before its read ends. The result is kept for the next one, about ten minutes at most.
const UNUSED_READ_SWEEPS: u32 = 120;

#[derive(Default)]
pub(super) struct Deliveries {
    /// Includes fetches that were answered elsewhere.
    waiters: VecDeque<(ReturnTo, Arc<ShareFetch>)>,
    /// At this length those are dropped.
    prune_at: usize,
    pub(super) is_watching: bool,
    batches: BatchIndex,
    /// The store's when `batches` were found.
    generation: u32,
    /// How many more sweeps `batches` survive without use. They keep files open.
    sweeps_left: u32,
    /// When `batches` have to be scanned again. It is set by the first delivery, so every scan serves some fetch.
    expires_us: Option<u64>,
    /// The offsets that were acquired since the batches last expired.
    acquired: i64,
    /// The same for the period before; `None` until they have expired once.
    acquired_before: Option<i64>,
    /// An end of the log, and when it was seen.
    log_end_seen: Option<(Offset, u64)>,
    /// The log's verifier has found nothing wrong at this offset since the last scan.
    verified: Option<Offset>,
    read: Option<Read>,
    reads: u64,
    /// A read from the first offset found nothing while the log was readable up to the second.
    found_nothing: Option<(Offset, Offset)>,
    /// Why the last load or read failed. It is reported along with other partitions' records until one succeeds.
    pub(super) failure: Option<Refusal>,
    /// It also ends the waits that there are. Later fetches wait for the next attempt, so that clients do not spin.
    is_failure_new: bool,
    pub(super) retry_us: u64,
}

#[derive(Clone, Copy)]
struct Read {
    id: u64,
    from: Offset,
    readable_to: Offset,
    began_us: u64,
}

impl Deliveries {
    pub(super) fn park(&mut self, from: ReturnTo, fetch: Arc<ShareFetch>) {
        if self.waiters.len() >= self.prune_at {
            self.prune();
        }
        self.waiters.push_back((from, fetch));
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.waiters.iter().any(|(_, fetch)| !fetch.is_claimed())
    }

    /// A session may be closed on one connection while its fetch waits on another.
    pub(super) fn end_cancelled_waits(&self, out: &mut Outbox) {
        for (from, fetch) in &self.waiters {
            if fetch.is_cancelled() && fetch.claim() {
                answer(out, *from, None, ShareOutcome::Fetched(Vec::new()));
            }
        }
    }

    pub(super) fn adopt_waiters(&mut self, other: Deliveries) {
        self.waiters = other.waiters;
    }

    pub(super) fn fail(&mut self, failure: Refusal) {
        (self.failure, self.is_failure_new) = (Some(failure), true);
    }

    pub(super) fn forget_batches(&mut self) {
        (self.batches, self.read, self.found_nothing) = (BatchIndex::default(), None, None);
        (self.expires_us, self.verified) = (None, None);
    }

    /// Precedes deliveries to fetches that can wait for a new scan.
    pub(super) fn forget_expired_batches(&mut self, now: Now) {
        if self
            .expires_us
            .is_some_and(|due_us| due_us <= now.monotonic_us)
        {
            self.forget_batches();
            self.acquired_before = Some(std::mem::take(&mut self.acquired));
        }
    }

    /// How many offsets to scan ahead. Batches that expire undelivered are verified again, so slow members get less than a
    /// window: twice what they acquire in a period.
    fn read_ahead(&self, window: i32) -> i64 {
        let pace = self.acquired_before.unwrap_or(i64::MAX).max(self.acquired);
        pace.saturating_mul(2)
            .max(READ_AHEAD_MIN)
            .min(window.into())
    }

    /// Whether a fetch waits for the batches from that offset on, and they have only just been appended.
    fn is_awaited_append(&self, offset: Offset, now: Now) -> bool {
        let is_new = |(end, seen_us)| offset >= end && now.monotonic_us < seen_us + INTACT_US;
        self.log_end_seen.is_some_and(is_new) && self.has_waiters()
    }

    pub(super) fn sweep(&mut self, now: Now) {
        self.prune();
        self.read
            .take_if(|read| read.began_us + READ_TIMEOUT_US <= now.monotonic_us);
        match self.sweeps_left.checked_sub(1) {
            Some(left) => self.sweeps_left = left,
            None => (self.batches, self.expires_us) = (BatchIndex::default(), None),
        }
    }

    fn prune(&mut self) {
        self.waiters.retain(|(_, fetch)| !fetch.is_claimed());
        self.prune_at = self.waiters.len() * 2 + 2;
    }
}

impl Entry {
    pub(super) fn serve_waiters(&mut self, context: &mut ShareContext<'_>) {
        let mut at = 0;
        while let Some((_, fetch)) = self.delivery.waiters.get(at) {
            if !fetch.is_claimed() {
                let bytes_min = fetch.bytes_min;
                self.delivery.forget_expired_batches(context.now);
                match self.has_records(context, bytes_min) {
                    None => return,
                    Some(false) => {
                        at += 1;
                        continue;
                    }
                    Some(true) => {}
                }
            }
            let (from, fetch) = self.delivery.waiters.remove(at).expect("it was just seen");
            if fetch.claim() {
                let mut budget = fetch.budget;
                let delivery = self.acquire(context, &fetch.member, &mut budget);
                let parts =
                    Vec::from_iter(delivery.map(|delivery| (self.key.partition, Ok(delivery))));
                let lock_duration_ms = Some(self.settings.lock_duration_ms);
                answer_or_collect(context.out, (from, &fetch), lock_duration_ms, parts, budget);
            }
        }
    }

    /// Whether a load, a write of the start offset or a read is in flight, whose records would be for the next fetch.
    pub(super) fn is_unready(&self) -> bool {
        let has_start = (self.window.as_ref()).is_some_and(|it| it.stored_start().is_some());
        let is_busy = !self.state.is_loaded() || !has_start || self.delivery.read.is_some();
        is_busy && !self.delivery.has_waiters()
    }

    /// Has the log wake the fetches that still wait, unless they must learn of a failure.
    pub(super) fn keep_waiting(&mut self, context: &mut ShareContext<'_>) {
        if std::mem::take(&mut self.delivery.is_failure_new)
            && let Some(failure) = self.delivery.failure.clone()
        {
            self.refuse_waiters(&failure, context.out);
        }
        if self.delivery.is_watching || self.delivery.waiters.is_empty() {
            return;
        }
        let (id, isolation) = (self.key.partition, self.isolation());
        match context.partitions.leading(id) {
            Ok((_, partition)) => {
                let readable_to = partition.store.log().bound(isolation);
                let seen = Seen {
                    partition: id,
                    readable_to,
                    high_watermark: None,
                    epoch: partition.epoch,
                };
                let watcher = self.watcher(context.partitions);
                self.delivery.is_watching = true;
                context
                    .partitions
                    .watch(watcher, isolation, Few::from_buf([seen]), 1, context.out);
            }
            Err(error) => self.refuse_waiters(&Refusal::new(error, ""), context.out),
        }
    }

    pub(super) fn unwatch(&mut self, context: &mut ShareContext<'_>) {
        if std::mem::take(&mut self.delivery.is_watching) {
            let watcher = self.watcher(context.partitions);
            context.partitions.unwatch(watcher);
        }
    }

    pub(super) fn refuse_waiters(&mut self, refusal: &Refusal, out: &mut Outbox) {
        for (from, fetch) in self.delivery.waiters.drain(..) {
            if fetch.claim() {
                answer(
                    out,
                    from,
                    None,
                    ShareOutcome::Fetched(vec![(self.key.partition, Err(refusal.clone()))]),
                );
            }
        }
    }

    /// `None` if no record can be acquired now, else whether there are enough to end a wait for `bytes_min`. Reads the log
    /// up to one window ahead.
    pub(super) fn has_records(
        &mut self,
        context: &mut ShareContext<'_>,
        bytes_min: u64,
    ) -> Option<bool> {
        if !self.state.is_loaded() {
            return None;
        }
        let (isolation, now_us) = (self.isolation(), context.now.monotonic_us);
        let (slot, partition) = context.partitions.leading(self.key.partition).ok()?;
        // A share partition never returns to the offsets before a log start that it has seen.
        if let Some(held) = partition.store.agreed_start().held_for_readers()
            && self.window.as_ref()?.start() < held.end
        {
            return None;
        }
        let (log, generation) = (partition.store.log(), partition.store.generation());
        let (log_start, readable_to) = (log.log_start(), log.bound(isolation));
        let log_end = log.log_end();
        if std::mem::replace(&mut self.delivery.generation, generation) != generation {
            self.delivery.forget_batches();
        }
        let (window, delivery) = (self.window.as_mut()?, &mut self.delivery);
        let next = window.next_offset(
            log_start,
            |offset| delivery.batches.extent_at(offset),
            now_us,
        )?;
        delivery.batches.forget_below(window.start());
        let window_end = window.end();
        let from = if delivery.batches.covers(next) {
            delivery.batches.end()
        } else {
            next
        };
        if from < readable_to.min(next.plus(delivery.read_ahead(self.settings.record_locks_max)))
            && delivery.read.is_none()
            && delivery.retry_us <= now_us
            && delivery.found_nothing != Some((from, readable_to))
        {
            self.read(context, slot, from, readable_to);
        }
        let delivery = &mut self.delivery;
        if delivery
            .log_end_seen
            .is_none_or(|(_, seen_us)| seen_us + INTACT_US / 2 <= now_us)
        {
            delivery.log_end_seen = Some((log_end, now_us));
        }
        let batches = &delivery.batches;
        batches.extent_at(next)?.batch_bytes?;
        delivery.sweeps_left = 1;
        let has_more = batches.end() < readable_to && delivery.read.is_none();
        Some(next < window_end || has_more || batches.has_bytes(next, bytes_min))
    }

    pub(super) fn acquire(
        &mut self,
        context: &mut ShareContext<'_>,
        member: &Arc<Member>,
        budget: &mut Budget,
    ) -> Option<Delivery> {
        let (window, batches) = (self.window.as_mut()?, &self.delivery.batches);
        let number = self
            .verifications
            .next_number(context.partitions, self.key.partition);
        let acquired = window.acquire(
            member,
            number,
            budget,
            |offset| batches.extent_at(offset),
            context.now.monotonic_us,
        );
        if acquired.is_empty() {
            return None;
        }
        let counts = acquired
            .iter()
            .map(|range| range.last.0 - range.first.0 + 1);
        self.delivery.acquired = counts.fold(self.delivery.acquired, i64::saturating_add);
        self.delivery
            .expires_us
            .get_or_insert(context.now.monotonic_us + INTACT_US);
        let mut repairs = 0;
        if let Some((_, partition)) = context.partitions.find(self.key.partition) {
            partition.traffic.fetches += 1;
            repairs = partition.repairs;
        }
        let delivery = Delivery {
            batches: batches.batches_of(&acquired),
            acquired,
        };
        if number.is_some() {
            self.verifications.add(window, &delivery, repairs);
        }
        Some(delivery)
    }

    fn read(
        &mut self,
        context: &mut ShareContext<'_>,
        slot: PartitionSlot,
        from: Offset,
        readable_to: Offset,
    ) {
        self.delivery.reads += 1;
        let id = self.delivery.reads;
        self.delivery.read = Some(Read {
            id,
            from,
            readable_to,
            began_us: context.now.monotonic_us,
        });
        let want = Want {
            offset: from,
            bytes_max: READ_BYTES_MAX,
            isolation: self.isolation(),
        };
        let lookup = LookUp::new(To::Share(self.number, id), want);
        context
            .readers
            .look_up(context.partitions, slot, lookup, context.out);
        if let Some(result) = context.readers.take_share_read((self.number, id)) {
            self.on_read(context, id, result, true);
        }
    }

    /// A range is located. Unless that `is_immediate`, the log may have changed since.
    pub(super) fn on_read(
        &mut self,
        context: &mut ShareContext<'_>,
        id: u64,
        result: ReadResult,
        is_immediate: bool,
    ) {
        let Some(read) = self.delivery.read.filter(|read| read.id == id) else {
            return;
        };
        // Logs that are being closed are not read any more.
        let partition = context
            .partitions
            .by_id(self.key.partition)
            .filter(|_| !context.partitions.env().is_leaving);
        let Some((range, partition)) = result.range.zip(partition) else {
            let spans = match result.error {
                ErrorCode::NONE => Ok(Vec::new()),
                error => Err(error),
            };
            return self.end_read(context.partitions, context.now, read, spans);
        };
        let readable_to = result.readable_to;
        if is_immediate
            && result.aborted.is_empty()
            && self.delivery.is_awaited_append(read.from, context.now)
            && self.delivery.batches.extend_from_memory(
                partition.store.log(),
                read.from,
                &range,
                readable_to,
            )
        {
            (self.delivery.read, self.delivery.failure) = (None, None);
            return;
        }
        let (number, log_dir) = (self.number, partition.log_dir);
        let trusts_first = self.delivery.verified.take() == Some(read.from)
            || read.from < partition.store.log().local_log_start();
        let plan = ScanPlan {
            from: read.from,
            until: read
                .from
                .plus(self.delivery.read_ahead(self.settings.record_locks_max)),
            readable_to,
            aborted: result.aborted,
            expects_gaps: partition.config.is_compacted(),
            trusts_first,
        };
        context.partitions.env_mut().submit_read(
            (self.key.partition.topic, log_dir),
            ScanBatches { range, plan },
            context.out,
            move |shares: &mut Shares, partitions: &mut Partitions, now, spans, out| {
                let Some(entry) = shares.resume(number).filter(|it| it.is_reading(read)) else {
                    return;
                };
                let spans = match spans {
                    Ok(Some(spans)) => Ok(spans),
                    Ok(None) if !trusts_first => return entry.verify(partitions, now, read, out),
                    Ok(None) => Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "there is no intact batch",
                    )),
                    Err(error) => Err(error),
                };
                entry.on_scanned(partitions, now, read, spans, out);
            },
        );
    }

    fn is_reading(&self, read: Read) -> bool {
        self.delivery.read.is_some_and(|it| it.id == read.id)
    }

    /// Has the log's verifier decide on the first batch of a read, with its predecessor in view.
    fn verify(&mut self, partitions: &mut Partitions, now: Now, read: Read, out: &mut Outbox) {
        let partition = partitions.by_id(self.key.partition);
        let Some(partition) = partition.filter(|_| !partitions.env().is_leaving) else {
            return self.postpone_read(now);
        };
        let (number, log_dir) = (self.number, partition.log_dir);
        let job = VerifyOffset {
            verification: partition.store.verify_from(read.from),
            offset: read.from,
        };
        partitions.env_mut().submit_read(
            (self.key.partition.topic, log_dir),
            job,
            out,
            move |shares: &mut Shares, partitions: &mut Partitions, now, verified, out| {
                if let Some(entry) = shares.resume(number).filter(|it| it.is_reading(read)) {
                    entry.on_verified(partitions, now, read, verified, out);
                }
            },
        );
    }

    fn on_verified(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        read: Read,
        verified: Verified,
        out: &mut Outbox,
    ) {
        let partition = partitions.find(self.key.partition);
        let Some((slot, _)) =
            partition.filter(|(_, it)| it.store.is_subject_of(&verified.verification))
        else {
            return self.postpone_read(now);
        };
        let corruption = match verified.found {
            Ok(corruption) => corruption,
            Err(error) => return self.on_scanned(partitions, now, read, Err(error), out),
        };
        if let Some(corruption) = corruption {
            let is_first = corruption.offsets.start <= read.from && corruption.flaw != Flaw::Epoch;
            partitions.add_corruption(slot, corruption);
            if is_first {
                return self.end_read(partitions, now, read, Err(ErrorCode::CORRUPT_MESSAGE));
            }
        }
        (self.delivery.read, self.delivery.verified) = (None, Some(read.from));
    }

    fn postpone_read(&mut self, now: Now) {
        (self.delivery.read, self.delivery.retry_us) = (None, now.monotonic_us + RETRY_US);
    }

    fn on_scanned(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        read: Read,
        spans: io::Result<Vec<Span>>,
        out: &mut Outbox,
    ) {
        let spans = spans.map_err(|error| {
            if self.delivery.failure.is_none() {
                error!(
                    "failed to read {} at offset {}: {error}",
                    self.name(partitions),
                    read.from
                );
            }
            partitions.read_failed(self.key.partition, &error, out);
            match error.kind() {
                io::ErrorKind::InvalidData => ErrorCode::CORRUPT_MESSAGE,
                _ => ErrorCode::KAFKA_STORAGE_ERROR,
            }
        });
        // Consumers pass a gap for which a replica is overdue. They can read it again, and a queue cannot.
        let spans = spans.and_then(|spans| match spans.first() {
            Some(first) if is_damaged(partitions, self.key.partition, read.from..=first.last()) => {
                Err(ErrorCode::KAFKA_STORAGE_ERROR)
            }
            _ => Ok(spans),
        });
        self.end_read(partitions, now, read, spans);
    }

    fn end_read(
        &mut self,
        partitions: &Partitions,
        now: Now,
        read: Read,
        spans: Result<Vec<Span>, ErrorCode>,
    ) {
        let delivery = &mut self.delivery;
        (delivery.read, delivery.failure) = (None, None);
        match spans {
            Ok(spans) if spans.is_empty() => {
                delivery.found_nothing = Some((read.from, read.readable_to))
            }
            Ok(spans) => {
                delivery.batches.extend(read.from, spans);
                delivery.sweeps_left = UNUSED_READ_SWEEPS;
            }
            Err(error) => {
                delivery.retry_us = now.monotonic_us + RETRY_US;
                // Retention has overtaken the read, which the next attempt sees.
                if error != ErrorCode::OFFSET_OUT_OF_RANGE {
                    // Clients retry this error by themselves, and raise the other to the application.
                    let error = match error {
                        ErrorCode::CORRUPT_MESSAGE
                            if may_be_repaired(partitions, self.key.partition) =>
                        {
                            ErrorCode::KAFKA_STORAGE_ERROR
                        }
                        error => error,
                    };
                    delivery.fail(Refusal::new(
                        error,
                        format!("The log cannot be read at offset {}.", read.from),
                    ));
                }
            }
        }
    }

    fn watcher(&self, partitions: &Partitions) -> ReturnTo {
        ReturnTo {
            shard: partitions.env().id,
            desk: Desk::Leaders,
            ticket: self.number,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::at_us;

    #[test]
    fn read_ahead_follows_the_pace_of_the_members() {
        let mut delivery = Deliveries::default();
        assert_eq!(delivery.read_ahead(2000), 2000);
        for (acquired, expected) in [(3, 128), (500, 1000), (50_000, 2000), (1, 128)] {
            (delivery.acquired, delivery.expires_us) = (acquired, Some(0));
            delivery.forget_expired_batches(at_us(0));
            assert_eq!(delivery.read_ahead(2000), expected);
        }
        // A burst widens it within the period.
        delivery.acquired = 300;
        assert_eq!(delivery.read_ahead(2000), 600);
        assert_eq!(delivery.read_ahead(100), 100);
    }
}
