//! The batches that arrive while a leader's log is closed to switch to another log directory.
//!
//! The leader does not change, so they wait instead of failing: a producer with `acks=0` would never learn of the error.
//!
//! 1. New batches queue behind a barrier until the earlier ones are written, because a closed store drops what it has queued.
//! 2. The store is closed. The batches behind the barrier and all later ones are held here.
//! 3. They take the usual path in their order of arrival when the switch has ended or has taken too long. A log that is
//!    still closed then refuses them.

use super::Converting;
use super::Sender;
use super::verification::Batch;
use crate::mail::{Outbox, ProducePart, Produced};
use crate::shard::data::partitions::{Partitions, occupied};
use crate::shard::data::responses::Responses;
use crate::shard::data::waiters::{Acks, Place};
use crate::shard::data::{Life, Partition};
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, Now, PartitionId};
use crate::wire::ErrorCode;

/// Well below the request timeout of clients.
const HOLD_US_MAX: u64 = 10_000_000;
/// For all partitions of a shard. Held batches also count towards the broker's memory for requests.
const HELD_BYTES_MAX: usize = 32 << 20;
/// What a batch counts besides its bytes.
const OVERHEAD_BYTES: usize = 512;
/// How often a switch is checked for an end other than success.
const CHECK_US: u64 = 100_000;
/// Stands for that check among the deadlines of produces.
pub(super) const SWITCH_CHECK_SLOT: u32 = u32::MAX;

pub(in crate::shard::data) enum Unchecked {
    Plain((Place, Acks), ProducePart, Sender),
    Transactional(Batch),
}

impl Unchecked {
    fn place(&self) -> Place {
        match self {
            Unchecked::Plain((place, _), ..) => *place,
            Unchecked::Transactional(batch) => batch.place,
        }
    }
}

/// The switches of a shard. `T` is a batch.
pub(in crate::shard::data) struct Switches<T = Unchecked> {
    all: SortedMap<PartitionId, Switch<T>>,
}

struct Switch<T> {
    epoch: LeaderEpoch,
    until_us: u64,
    /// These had been accepted when the store was closed, so they precede the others.
    checked: Vec<Converting>,
    unchecked: Vec<T>,
    bytes: usize,
    /// A batch was refused, and no later one may take its place.
    is_full: bool,
}

impl<T> Switches<T> {
    pub(in crate::shard::data) fn new() -> Switches<T> {
        Switches {
            all: SortedMap::new(),
        }
    }

    fn begin(&mut self, id: PartitionId, epoch: LeaderEpoch, now_us: u64) {
        self.all.entry(id).or_insert(Switch {
            epoch,
            until_us: now_us + HOLD_US_MAX,
            checked: Vec::new(),
            unchecked: Vec::new(),
            bytes: 0,
            is_full: false,
        });
    }

    /// The queue for a batch of that size, if it may wait.
    fn reserve(&mut self, id: PartitionId, bytes: usize) -> Option<&mut Vec<T>> {
        let held: usize = self.all.values().map(|it| it.bytes).sum();
        let (switch, bytes) = (self.all.get_mut(&id)?, bytes + OVERHEAD_BYTES);
        switch.is_full |= held + bytes > HELD_BYTES_MAX;
        if switch.is_full {
            return None;
        }
        switch.bytes += bytes;
        Some(&mut switch.unchecked)
    }

    /// The switches whose batches must not wait any longer.
    fn due(&self, now_us: u64, is_running: impl Fn(PartitionId) -> bool) -> Vec<PartitionId> {
        let due = (self.all.iter()).filter(|(id, it)| it.until_us <= now_us || !is_running(**id));
        due.map(|(id, _)| *id).collect()
    }
}

impl Switches {
    /// Shuts the store if all batches before the barrier are written. Returns whether it has.
    fn shut_if_written(
        &mut self,
        partition: &mut Partition,
        responses: &mut Responses,
        out: &mut Outbox,
    ) -> bool {
        let is_written = partition.store.log().staged() == 0 || partition.store.is_shut();
        if !is_written || !(partition.converting.front()).is_some_and(Converting::is_barrier) {
            return false;
        }
        partition.store.shut();
        partition.converting.pop_front();
        while let Some(batch) = partition.converting.pop_front_if(|it| it.is_ready()) {
            self.hold_checked(partition, responses, batch, out);
        }
        true
    }

    /// Takes a queued batch that has found the store shut.
    #[cold]
    pub(super) fn hold_checked(
        &mut self,
        partition: &Partition,
        responses: &mut Responses,
        batch: Converting,
        out: &mut Outbox,
    ) {
        let (id, error) = (partition.id, partition.check_open().err());
        match self.all.get_mut(&id) {
            Some(switch) => {
                switch.bytes += batch.bytes() + OVERHEAD_BYTES;
                switch.checked.push(batch);
            }
            None => {
                let error = error.unwrap_or(ErrorCode::NOT_LEADER_OR_FOLLOWER);
                responses.add(batch.place(), Produced::refused(error), out);
            }
        }
    }

    /// The entry for the next check among the deadlines of produces.
    fn next_check(&self, now: Now) -> Option<(u64, u32)> {
        // Rounded, so that switches share their checks.
        let due_us = (now.monotonic_us + 1).next_multiple_of(CHECK_US);
        (!self.all.is_empty()).then_some((due_us, SWITCH_CHECK_SLOT))
    }
}

/// The queue for a record set that was refused with that error, if a switch is the cause and there is room.
pub(super) fn switch_queue<'a>(
    partitions: &'a mut Partitions,
    part: &ProducePart,
    error: ErrorCode,
) -> Option<&'a mut Vec<Unchecked>> {
    let id = part.partition;
    if error != ErrorCode::NOT_LEADER_OR_FOLLOWER || !partitions.by_id(id)?.store.is_shut() {
        return None;
    }
    partitions.switches.reserve(id, part.records.len())
}

impl Partitions {
    /// Has a leader's new batches wait until [`Partitions::end_switch`]. [`Partitions::shut_for_switch`] comes next.
    pub(crate) fn begin_switch(&mut self, now: Now, slot: u32) {
        let partition = self.slot(slot);
        partition.converting.push_back(Converting::barrier());
        let (id, epoch) = (partition.id, partition.epoch);
        self.switches.begin(id, epoch, now.monotonic_us);
        self.late_acks.extend(self.switches.next_check(now));
    }

    /// See [`Switches::shut_if_written`].
    #[cold]
    pub(crate) fn shut_for_switch(&mut self, slot: u32, out: &mut Outbox) -> bool {
        let partition = occupied(&mut self.slots, slot);
        self.switches
            .shut_if_written(partition, &mut self.responses, out)
    }

    /// Answers a record set that was not taken, unless it can wait for a switch.
    #[cold]
    #[inline(never)]
    pub(super) fn refuse_or_hold(
        &mut self,
        client: (Place, Acks),
        part: &mut ProducePart,
        sender: &Sender,
        refused: Produced,
        out: &mut Outbox,
    ) {
        match switch_queue(self, part, refused.error) {
            Some(queue) => {
                let records = std::mem::take(&mut part.records);
                let part = ProducePart { records, ..*part };
                queue.push(Unchecked::Plain(client, part, sender.clone()));
            }
            None => {
                self.verifications.late_starts.on_refused(part);
                self.responses.add(client.0, refused, out);
            }
        }
    }

    /// Appends or refuses the batches that are held for a partition.
    pub(crate) fn end_switch(&mut self, now: Now, id: PartitionId, out: &mut Outbox) {
        let Some(switch) = self.switches.all.remove(&id) else {
            return;
        };
        // As for a new batch, the role that accepted them must not have changed.
        let slot = self.leading(id).ok().and_then(|(slot, it)| {
            (it.epoch == switch.epoch && !it.state.has_pending_role()).then_some(slot)
        });
        if let Some(slot) = slot {
            self.slot(slot).converting.extend(switch.checked);
            self.append_ready(now, slot, out);
        } else if !switch.checked.is_empty() {
            // A new role could accept the later batches, which would overtake these.
            let later = switch.unchecked.iter().map(Unchecked::place);
            for place in switch.checked.iter().map(Converting::place).chain(later) {
                let refused = Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER);
                self.responses.add(place, refused, out);
            }
            return;
        }
        for batch in switch.unchecked {
            match batch {
                Unchecked::Plain(client, part, sender) => {
                    self.produce_part(now, client, part, &sender, out);
                }
                Unchecked::Transactional(batch) => self.append_or_hold(now, batch, out),
            }
        }
    }

    #[cold]
    pub(super) fn check_switches(&mut self, now: Now, out: &mut Outbox) {
        let is_running = |id| {
            let partition = self.by_id(id).filter(|_| !self.env.is_leaving);
            partition.is_some_and(|it| {
                matches!(it.state.life(), Life::Moving(_)) && !it.store.is_offline()
            })
        };
        for id in self.switches.due(now.monotonic_us, is_running) {
            self.end_switch(now, id, out);
        }
        self.late_acks.extend(self.switches.next_check(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::test_partition;

    fn two_switches() -> (Switches<()>, [PartitionId; 2]) {
        let mut switches = Switches::new();
        let ids = [0, 1].map(|index| test_partition(1, index));
        switches.begin(ids[0], LeaderEpoch(0), 0);
        switches.begin(ids[1], LeaderEpoch(0), 1000);
        (switches, ids)
    }

    #[test]
    fn switches_share_one_memory_limit_and_no_batch_overtakes_a_refused_one() {
        let (mut switches, [first, second]) = two_switches();
        assert!(switches.reserve(first, HELD_BYTES_MAX / 2).is_some());
        assert!(switches.reserve(second, HELD_BYTES_MAX / 2).is_none());
        assert!(switches.reserve(second, 1).is_none());
        let empty = std::iter::from_fn(|| switches.reserve(first, 0).map(drop));
        assert_eq!(empty.count(), HELD_BYTES_MAX / 2 / OVERHEAD_BYTES - 1);
    }

    #[test]
    fn batches_wait_until_their_switch_ends_or_its_time_is_up() {
        let (switches, [first, second]) = two_switches();
        assert_eq!(switches.due(HOLD_US_MAX - 1, |_| true), []);
        assert_eq!(switches.due(HOLD_US_MAX, |_| true), [first]);
        assert_eq!(switches.due(0, |id| id == first), [second]);
    }
}
