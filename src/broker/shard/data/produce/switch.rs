//! The batches that arrive while a leader's log is closed to switch to another log directory.
//!
//! The leader does not change, so they wait instead of failing: a producer with `acks=0` would never learn of the error.
//!
//! 1. The append queue is paused until the earlier batches are written, because a closed store drops what it has queued.
//! 2. The store is closed. The batches behind the pause and all later ones are parked in the append queue.
//! 3. They take the usual path in their order of arrival when the switch has ended or has taken too long. A log that is
//!    still closed then rejects them.

use super::Recipient;
use super::queue::{AppendQueue, Parked, PauseReason, ReadyBatch, Unvalidated};
use crate::mail::{Outbox, ProducePart, Produced};
use crate::shard::data::Life;
use crate::shard::data::partitions::{PartitionSlot, Partitions, occupied};
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, Now};
use crate::wire::ErrorCode;

/// Well below the request timeout of clients.
const PARKED_US_MAX: u64 = 10_000_000;
/// For all partitions of a shard. Parked batches also count towards the broker's memory for requests.
const PARKED_BYTES_MAX: usize = 32 << 20;
/// What a batch counts besides its bytes.
const OVERHEAD_BYTES: usize = 512;
/// How often a switch is checked for an end other than success.
const CHECK_US: u64 = 100_000;

/// The limits on the time and the memory of a shard's parked batches.
#[derive(Default)]
pub(crate) struct Switches {
    running: SortedMap<PartitionSlot, Switch>,
    check_us: Option<u64>,
}

struct Switch {
    epoch: LeaderEpoch,
    until_us: u64,
    parked_bytes: usize,
    /// A batch was rejected, and no later one may take its place.
    is_full: bool,
}

impl Switches {
    #[inline]
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.check_us
    }

    fn begin(&mut self, slot: PartitionSlot, epoch: LeaderEpoch, now_us: u64) {
        self.running.entry(slot).or_insert(Switch {
            epoch,
            until_us: now_us + PARKED_US_MAX,
            parked_bytes: 0,
            is_full: false,
        });
        self.check_us.get_or_insert(next_check_us(now_us));
    }

    /// Counts a new batch of that size, if it may be parked.
    fn reserve(&mut self, slot: PartitionSlot, bytes: usize) -> bool {
        let parked: usize = self.running.values().map(|it| it.parked_bytes).sum();
        let Some(switch) = self.running.get_mut(&slot) else {
            return false;
        };
        switch.is_full |= parked + bytes + OVERHEAD_BYTES > PARKED_BYTES_MAX;
        !switch.is_full && self.charge(slot, bytes)
    }

    /// Counts a batch regardless of the limit. Returns whether the partition has a switch.
    fn charge(&mut self, slot: PartitionSlot, bytes: usize) -> bool {
        let switch = self.running.get_mut(&slot);
        switch
            .map(|it| it.parked_bytes += bytes + OVERHEAD_BYTES)
            .is_some()
    }

    /// The switches whose batches must not wait any longer.
    fn due(&self, now_us: u64, is_moving: impl Fn(PartitionSlot) -> bool) -> Vec<PartitionSlot> {
        let due =
            (self.running.iter()).filter(|(slot, it)| it.until_us <= now_us || !is_moving(**slot));
        due.map(|(slot, _)| *slot).collect()
    }
}

/// The time is rounded, so that switches share their checks.
fn next_check_us(now_us: u64) -> u64 {
    (now_us + 1).next_multiple_of(CHECK_US)
}

impl Partitions {
    /// Has a leader's new batches wait until [`Partitions::end_switch`]. [`Partitions::shut_for_switch`] comes next.
    pub(crate) fn begin_switch(&mut self, now: Now, slot: PartitionSlot) {
        let partition = occupied(&mut self.slots, slot);
        partition.append_queue.pause(PauseReason::DirectorySwitch);
        self.switches.begin(slot, partition.epoch, now.monotonic_us);
    }

    /// Shuts the store if all batches before the pause are written. Returns whether it has.
    #[cold]
    pub(crate) fn shut_for_switch(&mut self, slot: PartitionSlot, out: &mut Outbox) -> bool {
        let partition = self.slot(slot);
        let is_written = partition.store.log().staged() == 0 || partition.store.is_shut();
        if !is_written || !partition.append_queue.resume(PauseReason::DirectorySwitch) {
            return false;
        }
        partition.store.shut();
        while let Some(ready) = self.slot(slot).append_queue.pop_ready() {
            self.park_or_reject(slot, ready, out);
        }
        true
    }

    /// Parks a queued batch that has found the store shut, if a switch is the cause.
    #[cold]
    pub(super) fn park_or_reject(
        &mut self,
        slot: PartitionSlot,
        ready: ReadyBatch,
        out: &mut Outbox,
    ) {
        let partition = occupied(&mut self.slots, slot);
        let bytes = ready.result.as_ref().map_or(0, |it| it.pieces.len());
        if self.switches.charge(slot, bytes) {
            return partition.append_queue.park(ready);
        }
        let error = partition.check_open().err();
        let rejection = Produced::refused(error.unwrap_or(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        self.responses
            .add(ready.batch.recipient().place, rejection, out);
    }

    /// Responds for a record set that was not accepted, unless it can wait for a switch.
    #[cold]
    #[inline(never)]
    pub(super) fn reject_or_park(
        &mut self,
        recipient: &Recipient,
        part: &mut ProducePart,
        version: i16,
        rejection: Produced,
        out: &mut Outbox,
    ) {
        match self.reserve_parking(part, rejection.error) {
            Some(queue) => {
                let records = std::mem::take(&mut part.records);
                let part = ProducePart { records, ..*part };
                queue.park_unvalidated(Unvalidated::Plain(*recipient, part, version));
            }
            None => {
                self.verifications.late_starts.on_refused(part);
                self.responses.add(recipient.place, rejection, out);
            }
        }
    }

    /// The queue that parks a record set with that error, if a switch is the cause and the memory limit allows it.
    pub(super) fn reserve_parking(
        &mut self,
        part: &ProducePart,
        error: ErrorCode,
    ) -> Option<&mut AppendQueue> {
        let slot = self.slot_of(part.partition)?;
        let may_park = error == ErrorCode::NOT_LEADER_OR_FOLLOWER
            && self.get(slot)?.store.is_shut()
            && self.switches.reserve(slot, part.records.len());
        may_park.then(|| &mut self.slot(slot).append_queue)
    }

    /// Appends or rejects the parked batches of a partition, if it has a switch.
    pub(crate) fn end_switch(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        let Some(switch) = self.switches.running.remove(&slot) else {
            return;
        };
        // As for a new batch, the role that accepted them must not have changed.
        let id = self.slot(slot).id;
        let has_same_role = self.leading(id).is_ok_and(|(listed, it)| {
            listed == slot && it.epoch == switch.epoch && !it.state.has_pending_role()
        });
        let queue = &mut self.slot(slot).append_queue;
        let unvalidated = if has_same_role {
            let unvalidated = queue.unpark();
            self.append_ready(now, slot, out);
            unvalidated
        } else {
            let parked = queue.take_parked();
            if !parked.validated.is_empty() {
                // A new role could accept the later batches, which would overtake these.
                return self.reject_parked(parked, out);
            }
            parked.unvalidated
        };
        for batch in unvalidated {
            match batch {
                Unvalidated::Plain(recipient, part, version) => {
                    self.produce_part(now, recipient, part, version, out);
                }
                Unvalidated::Transactional(batch) => self.verify_and_produce(now, batch, out),
            }
        }
    }

    /// Rejects the parked batches of a partition that is about to leave its slot.
    pub(in crate::shard::data) fn cancel_switch(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        if self.switches.running.remove(&slot).is_none() {
            return;
        }
        let parked = self.slot(slot).append_queue.take_parked();
        if parked.validated.is_empty() {
            for batch in &parked.unvalidated {
                if let Unvalidated::Plain(_, part, _) = batch {
                    self.verifications.late_starts.on_refused(part);
                }
            }
        }
        self.reject_parked(parked, out);
    }

    fn reject_parked(&mut self, parked: Parked, out: &mut Outbox) {
        let validated = parked.validated.iter().map(|it| it.batch.recipient());
        for recipient in validated.chain(parked.unvalidated.iter().map(Unvalidated::recipient)) {
            let rejection = Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            self.responses.add(recipient.place, rejection, out);
        }
    }

    /// Ends the switches that have failed or taken too long.
    #[cold]
    pub(crate) fn check_switches(&mut self, now: Now, out: &mut Outbox) {
        let is_moving = |slot| {
            let partition = self.get(slot).filter(|_| !self.env.is_leaving);
            partition.is_some_and(|it| {
                matches!(it.state.life(), Life::Moving(_)) && !it.store.is_offline()
            })
        };
        for slot in self.switches.due(now.monotonic_us, is_moving) {
            self.end_switch(now, slot, out);
        }
        let has_switches = !self.switches.running.is_empty();
        self.switches.check_us = has_switches.then(|| next_check_us(now.monotonic_us));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_switches() -> (Switches, [PartitionSlot; 2]) {
        let mut switches = Switches::default();
        let slots = [0, 1].map(PartitionSlot);
        switches.begin(slots[0], LeaderEpoch(0), 0);
        switches.begin(slots[1], LeaderEpoch(0), 1000);
        (switches, slots)
    }

    #[test]
    fn switches_share_one_memory_limit_and_no_batch_overtakes_a_refused_one() {
        let (mut switches, [first, second]) = two_switches();
        assert!(switches.reserve(first, PARKED_BYTES_MAX / 2));
        assert!(!switches.reserve(second, PARKED_BYTES_MAX / 2));
        assert!(!switches.reserve(second, 1));
        let empty = std::iter::from_fn(|| switches.reserve(first, 0).then_some(()));
        assert_eq!(empty.count(), PARKED_BYTES_MAX / 2 / OVERHEAD_BYTES - 1);
    }

    #[test]
    fn batches_wait_until_their_switch_ends_or_its_time_is_up() {
        let (switches, [first, second]) = two_switches();
        assert!(switches.due(PARKED_US_MAX - 1, |_| true).is_empty());
        assert_eq!(switches.due(PARKED_US_MAX, |_| true), [first]);
        assert_eq!(switches.due(0, |slot| slot == first), [second]);
    }
}
