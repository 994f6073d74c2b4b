//! Verifies the segments whose time index or transaction index someone is about to act on (`log::unconfirmed`), and those of
//! a replica that is about to replace all others (`replication::replacement`).
//!
//! Unlike a scrub this is not throttled, because retention, compaction, a reassignment or a reader waits for it. Each has
//! its own queue in every log directory, so that none waits behind another's work or for another disk.

use super::rewrite_indexes;
use crate::log::RetentionRules;
use crate::mail::Outbox;
use crate::shard::data::{Activity, Partition, PartitionSlot, Partitions, Readers};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::integrity::{Verification, Verified, VerifyStep};
use crate::types::{Now, Offset, PartitionId, Timestamp};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::ops::Range;

/// How long a read waits for a large segment, in microseconds. Then it gets a retriable error, so that the other
/// partitions of its fetch are served.
const READ_WAIT_US_MAX: u64 = 2_000_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Waiter {
    Retention,
    Compaction,
    Reassignment,
    Readers,
}

impl Waiter {
    /// The partitions of a shard and log directory that are verified for it at once. Each pass holds a segment's indexes in memory.
    fn passes_max(self) -> usize {
        match self {
            Waiter::Retention | Waiter::Compaction | Waiter::Reassignment => 1,
            Waiter::Readers => 4,
        }
    }
}

#[derive(Debug)]
enum Goal {
    /// The ages of the segments that these rules would delete at that time.
    Ages(RetentionRules, Timestamp),
    /// Which records with these offsets are aborted.
    Aborts(Range<Offset>),
    /// Whether the batches are intact that the log had when it was opened.
    Batches,
}

#[derive(Debug)]
struct Request {
    waiter: Waiter,
    /// Where the partition was at the time of the request.
    log_dir: usize,
    id: PartitionId,
    goal: Goal,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Request>,
    running: usize,
}

/// The verification of one segment for a request.
struct Pass {
    request: Request,
    /// The largest timestamp by the time index, if the pass only reads from its batch on.
    indexed_time: Option<Timestamp>,
    /// The segment's file has not changed within the retention time.
    is_file_expired: bool,
    /// [`Partition::repairs`] when it began.
    repairs: u64,
}

#[derive(Default)]
pub(crate) struct Confirmations {
    /// By log directory.
    queues: SortedMap<(Waiter, usize), Queue>,
    /// The waiting and the running requests.
    requested: SortedSet<(Waiter, PartitionId)>,
    /// Requests that have ended, each with whether it has reached its goal.
    ended: Vec<(Request, bool)>,
    /// When the reads that wait now are refused.
    reads_due_us: u64,
    has_overdue_reads: bool,
    is_due: bool,
}

impl Confirmations {
    /// Whether retention by age may delete what these rules say. If not, it is woken when it may.
    pub(crate) fn admits_retention(
        &mut self,
        partition: &Partition,
        rules: &RetentionRules,
        now: Timestamp,
    ) -> bool {
        let is_confirmed = partition.store.log().next_age_check(rules, now).is_none();
        if !is_confirmed {
            self.request(
                Waiter::Retention,
                partition.id,
                partition.log_dir,
                Goal::Ages(*rules, now),
            );
        }
        is_confirmed
    }

    /// Whether the log may be compacted. If not, the cleaner is woken when it may. It would let an aborted record that it
    /// takes for a committed one replace its key's value.
    pub(crate) fn admits_compaction(&mut self, partition: &Partition) -> bool {
        let all = Offset(0)..Offset(i64::MAX);
        let is_confirmed = partition
            .store
            .log()
            .next_abort_check(all.clone())
            .is_none();
        if !is_confirmed {
            self.request(
                Waiter::Compaction,
                partition.id,
                partition.log_dir,
                Goal::Aborts(all),
            );
        }
        is_confirmed && !partition.store.integrity().has_undecided_transactions()
    }

    /// Reads back what the log had when it was opened, and then wakes the partition's pending role.
    pub(crate) fn verify_batches(&mut self, partition: &Partition) {
        let (id, log_dir) = (partition.id, partition.log_dir);
        self.request(Waiter::Reassignment, id, log_dir, Goal::Batches);
    }

    fn request(&mut self, waiter: Waiter, id: PartitionId, log_dir: usize, goal: Goal) {
        if self.requested.insert((waiter, id)) {
            let queue = self.queues.entry((waiter, log_dir)).or_default();
            queue.waiting.push_back(Request {
                waiter,
                log_dir,
                id,
                goal,
            });
            self.is_due = true;
        }
    }

    #[inline]
    pub(crate) fn poll_timeout(&self, readers: &Readers) -> Option<u64> {
        (self.is_due || !readers.wanted_aborts.is_empty()).then_some(0)
    }

    /// Begins queued requests and resumes readers. Returns the other waiters that may go on, each with its slot.
    pub(crate) fn handle_timeout(
        &mut self,
        partitions: &mut Partitions,
        readers: &mut Readers,
        now: Now,
        out: &mut Outbox,
    ) -> Vec<(Waiter, PartitionSlot)> {
        if std::mem::take(&mut self.has_overdue_reads) {
            readers.refuse_unconfirmed_reads(partitions, out);
        }
        // Readers sort last.
        if (self.requested.last()).is_none_or(|(waiter, _)| *waiter != Waiter::Readers) {
            self.reads_due_us = now.monotonic_us + READ_WAIT_US_MAX;
        }
        for (id, offsets) in std::mem::take(&mut readers.wanted_aborts) {
            let log_dir = partitions.log_dir_of(id).unwrap_or(0);
            self.request(Waiter::Readers, id, log_dir, Goal::Aborts(offsets));
        }
        for (waiter, log_dir) in Vec::from_iter(self.queues.keys().copied()) {
            while let Some(queue) = self.queues.get_mut(&(waiter, log_dir))
                && queue.running < waiter.passes_max()
                && let Some(request) = queue.waiting.pop_front()
            {
                queue.running += 1;
                self.begin_pass(partitions, request, out);
            }
        }
        self.is_due = false;
        let mut woken = Vec::new();
        for (Request { waiter, id, .. }, is_confirmed) in std::mem::take(&mut self.ended) {
            if waiter == Waiter::Readers {
                readers.resume_unconfirmed_reads(partitions, id, is_confirmed, out);
            } else if is_confirmed {
                woken.extend(partitions.slot_of(id).map(|slot| (waiter, slot)));
            }
        }
        woken
    }

    /// Begins the next segment that a request needs, or ends the request.
    fn begin_pass(&mut self, partitions: &mut Partitions, request: Request, out: &mut Outbox) {
        let partition = partitions.by_id(request.id);
        let Some(partition) = partition.filter(|it| it.may_begin(Activity::Scrub)) else {
            return self.end(request, false);
        };
        let (store, log) = (&partition.store, partition.store.log());
        let (mut indexed_time, mut is_file_expired) = (None, false);
        let verification = match &request.goal {
            Goal::Aborts(offsets) => log
                .next_abort_check(offsets.clone())
                .map(|base| store.confirm_segment(base)),
            Goal::Batches => partition
                .first_unverified_offset()
                .map(|offset| store.confirm_segment(offset)),
            Goal::Ages(rules, now) => log.next_age_check(rules, *now).map(|segment| {
                // A file that is old as well has no recent batch before the one that the index names.
                is_file_expired = now.0.saturating_sub(segment.modified.0) > rules.ms;
                indexed_time = is_file_expired.then_some(segment.max_timestamp);
                match is_file_expired {
                    true => store.verify_from_largest_time(&segment),
                    false => store.confirm_segment(segment.base),
                }
            }),
        };
        let Some(verification) = verification else {
            return self.end(request, true);
        };
        let pass = Pass {
            request,
            indexed_time,
            is_file_expired,
            repairs: partition.repairs,
        };
        self.step(partitions, pass, verification, out);
    }

    fn step(
        &mut self,
        partitions: &mut Partitions,
        pass: Pass,
        verification: Box<Verification>,
        out: &mut Outbox,
    ) {
        if partitions.env().is_stopping() {
            return self.end(pass.request, false);
        }
        let log_dir = partitions.log_dir_of(pass.request.id);
        partitions.env_mut().submit_in(
            log_dir,
            VerifyStep { verification },
            out,
            move |confirmations: &mut Confirmations, partitions, now, verified, out| {
                confirmations.stepped(partitions, now, pass, verified, out);
            },
        );
    }

    fn stepped(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mut pass: Pass,
        verified: Verified,
        out: &mut Outbox,
    ) {
        let Verified {
            verification,
            found,
            ..
        } = verified;
        let partition = partitions.find(pass.request.id);
        let Some((slot, partition)) =
            partition.filter(|(_, it)| it.store.is_subject_of(&verification))
        else {
            return self.begin_pass(partitions, pass.request, out);
        };
        let (store, verifier) = (&mut partition.store, &verification.verifier);
        let base = verifier.offsets().start;
        let corruption = match found {
            Ok(corruption) => corruption,
            Err(error) => {
                let directory = store.directory().display();
                error!(%directory, "failed to verify segment {base}: {error}");
                if matches!(pass.request.goal, Goal::Batches) {
                    partition.unverified.is_unreadable = true;
                    return self.end(pass.request, true);
                }
                if !pass.is_file_expired {
                    if error.kind() == ErrorKind::NotFound {
                        partitions.request_file_check(slot);
                    }
                    return self.end(pass.request, false);
                }
                // An unreadable segment must not keep all later ones for ever.
                store.corroborate_age(base);
                return self.begin_pass(partitions, pass.request, out);
            }
        };
        let is_for_aborts = matches!(pass.request.goal, Goal::Aborts(_));
        let is_for_batches = matches!(pass.request.goal, Goal::Batches);
        let is_outdated = !verifier.is_intact() && pass.repairs != partition.repairs;
        if is_outdated
            || is_for_aborts
                && verifier.lacks_open_transactions()
                && store.await_previous_segment(base)
        {
            return self.begin_pass(partitions, pass.request, out);
        }
        // What is about to be deleted needs no repair, but readers rely on this pass if the segment stays.
        let needs_repair = is_for_aborts || is_for_batches || verifier.has_undecided_transactions();
        if let Some(corruption) = corruption.filter(|_| needs_repair) {
            partitions.add_corruption(slot, corruption);
        }
        if !verifier.is_at_end() {
            if pass.request.waiter == Waiter::Readers && now.monotonic_us >= self.reads_due_us {
                self.reads_due_us = now.monotonic_us + READ_WAIT_US_MAX;
                (self.has_overdue_reads, self.is_due) = (true, true);
            }
            return self.step(partitions, pass, verification, out);
        }
        let partition = partitions.slot(slot);
        if is_for_batches {
            partition.unverified.offsets.start = verifier.offsets().end;
        }
        let store = &mut partition.store;
        match pass.indexed_time.take() {
            Some(time) if time == verifier.largest_timestamp() => store.corroborate_age(base),
            Some(_) => {
                let verification = store.confirm_segment(base);
                return self.step(partitions, pass, verification, out);
            }
            None => {
                store.confirm(verifier.summary());
                if store.integrity().has_undecided_transactions() {
                    partitions.want_repair(pass.request.id);
                }
                if let Some(gap) = verifier
                    .missing()
                    .filter(|_| is_for_aborts || is_for_batches)
                {
                    partitions.add_gap(slot, gap);
                }
                let indexes = verification.correct_indexes();
                if !indexes.is_empty() {
                    rewrite_indexes(partitions, slot, base, indexes, out);
                }
            }
        }
        self.begin_pass(partitions, pass.request, out);
    }

    fn end(&mut self, request: Request, is_confirmed: bool) {
        let queue = self.queues.get_mut(&(request.waiter, request.log_dir));
        queue.expect("it came from there").running -= 1;
        self.requested.remove(&(request.waiter, request.id));
        self.ended.push((request, is_confirmed));
        self.is_due = true;
    }
}
