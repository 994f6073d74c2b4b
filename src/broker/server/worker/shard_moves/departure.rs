//! The source's part in a move. It polls the partitions, so that the path of a record has nothing to check.

use super::COORDINATOR;
use crate::config::Address;
use crate::mail::{Fence, HoldScope, MoveReason, Outbox, ShardMove, ShardMoveMail};
use crate::mutation::bug::Bug;
use crate::server::Worker;
use crate::shard::shard_moves::InFlight;
use crate::types::{NodeId, Now, PartitionId};
use std::sync::Arc;

/// How long a move prepares before it holds any request, in microseconds. It outlasts a fetch's default wait.
const PREPARE_US_MAX: u64 = 600_000;
/// How long requests are held at most, in microseconds.
pub(super) const HOLD_US_MAX: u64 = 500_000;
/// The shortest and the longest pause between two checks, in microseconds. It is an eighth of the time so far.
const POLL_US: (u64, u64) = (100, 20_000);

pub(super) struct Departure {
    planned: ShardMove,
    /// The partitions that may still leave.
    leaving: Vec<PartitionId>,
    /// How long each hold waits for the slowest of them after its fences.
    patience_us: u64,
    /// An image is waiting.
    is_hurried: bool,
    /// When it began to prepare, or to hold requests.
    since_us: u64,
    pub(super) poll_us: u64,
    /// `None` while it prepares.
    scope: Option<HoldScope>,
    /// Identifies the responses that it is waiting for: fences, or the target's `Expected`.
    fence: Fence,
    responses_missing: u32,
    /// When the last fence arrived.
    fenced_us: u64,
    /// The leaders of its followers, until the target is ready to fetch from them.
    leaders: Option<Arc<[(NodeId, Address)]>>,
}

impl Worker {
    pub(super) fn begin_departure(
        &mut self,
        now: Now,
        (planned, patience_us): (ShardMove, u64),
        out: &mut Outbox,
    ) {
        let mut leaving = planned.partitions.to_vec();
        leaving.retain(|id| self.shard.may_leave(*id));
        let leaders = self.shard.waiting_leaders(&leaving);
        let departure = Departure {
            planned,
            leaving,
            patience_us,
            is_hurried: false,
            since_us: now.monotonic_us,
            poll_us: now.monotonic_us,
            scope: None,
            fence: self.next_fence(),
            responses_missing: 0,
            fenced_us: 0,
            leaders: (!leaders.is_empty()).then(|| leaders.into()),
        };
        let before = self.shard_moves.departure.replace(departure);
        assert!(
            before.is_none(),
            "a shard is the source of one move at a time"
        );
        self.advance_departure(now, out);
    }

    fn next_fence(&mut self) -> Fence {
        self.next_ticket += 1;
        Fence {
            source: self.shard.id(),
            number: self.next_ticket - 1,
        }
    }

    /// Counts a response, which may belong to a departure that was given up. Returns the departure if it was its last.
    fn count_response(&mut self, fence: Fence) -> Option<&mut Departure> {
        let departure = self.shard_moves.departure.as_mut();
        let departure = departure.filter(|it| it.fence == fence)?;
        departure.responses_missing -= 1;
        Some(departure).filter(|it| it.responses_missing == 0)
    }

    pub(super) fn on_expected(&mut self, now: Now, fence: Fence, is_ready: bool, out: &mut Outbox) {
        if let Some(departure) = self.count_response(fence).filter(|_| is_ready) {
            departure.leaders = None;
            self.advance_departure(now, out);
        }
    }

    pub(super) fn on_fence(&mut self, now: Now, fence: Fence, out: &mut Outbox) {
        if let Some(departure) = self.count_response(fence) {
            departure.fenced_us = now.monotonic_us;
            self.advance_departure(now, out);
        }
    }

    /// Ends the move without waiting for any partition.
    pub(super) fn hurry_departure(&mut self, now: Now, out: &mut Outbox) {
        if let Some(departure) = &mut self.shard_moves.departure {
            (departure.patience_us, departure.is_hurried) = (0, true);
        }
        self.advance_departure(now, out);
    }

    pub(super) fn advance_departure(&mut self, now: Now, out: &mut Outbox) {
        let Some(mut departure) = self.shard_moves.departure.take() else {
            return;
        };
        self.keep_leaving(now, &mut departure, out, |worker, id| {
            worker.shard.may_leave(id)
        });
        if departure.leaving.is_empty() {
            return self.abandon_departure(departure, "the partition has other work", out);
        }
        let elapsed_us = now.monotonic_us.saturating_sub(departure.since_us);
        departure.poll_us = now.monotonic_us + (elapsed_us / 8).clamp(POLL_US.0, POLL_US.1);
        let is_step_over = match departure.scope {
            None => self.prepare_departure(now, &mut departure, elapsed_us, out),
            Some(scope) => self.await_drained(now, &mut departure, (scope, elapsed_us), out),
        };
        if departure.leaving.is_empty() {
            return self.abandon_departure(departure, "the partition's writes take too long", out);
        }
        match departure.scope {
            _ if !is_step_over => {}
            None => {
                let mut scope = HoldScope::All;
                for id in &departure.leaving {
                    self.shard.suspend_fetching(*id);
                    if self.shard.waits_for_followers(*id) {
                        scope = HoldScope::Writes;
                    }
                }
                departure.since_us = now.monotonic_us;
                self.hold_requests(now, &mut departure, scope, out);
            }
            Some(HoldScope::Writes) => self.hold_requests(now, &mut departure, HoldScope::All, out),
            Some(HoldScope::All) => return self.depart(now, &departure, out),
        }
        self.shard_moves.departure = Some(departure);
    }

    /// Does what would otherwise lengthen the holds. Returns whether they may begin.
    fn prepare_departure(
        &mut self,
        now: Now,
        departure: &mut Departure,
        elapsed_us: u64,
        out: &mut Outbox,
    ) -> bool {
        let (mut is_unstaged, mut is_any_ready) = (true, false);
        for id in &departure.leaving {
            is_unstaged &= self.shard.unstage(*id, out);
            is_any_ready |= self.shard.activity(*id) > InFlight::LongSync;
        }
        if let Some(leaders) = &departure.leaders
            && departure.responses_missing == 0
        {
            departure.responses_missing = 1;
            let expect = ShardMoveMail::Expect(departure.fence, leaders.clone());
            out.send_shard_move(departure.planned.target, expect);
        }
        let is_prepared = is_unstaged && is_any_ready && departure.leaders.is_none();
        if is_prepared || departure.is_hurried || elapsed_us >= PREPARE_US_MAX {
            self.keep_leaving(now, departure, out, |worker, id| {
                worker.shard.activity(id) > InFlight::LongSync
            });
            return true;
        }
        false
    }

    /// Waits for the fences, then for what the held requests' predecessors have begun. Returns whether the partitions
    /// that are left are through with that.
    fn await_drained(
        &mut self,
        now: Now,
        departure: &mut Departure,
        (scope, elapsed_us): (HoldScope, u64),
        out: &mut Outbox,
    ) -> bool {
        let is_overdue = elapsed_us >= HOLD_US_MAX;
        if departure.responses_missing > 0 && !Bug::ShardMoveUnfenced.is_planted() {
            self.keep_leaving(now, departure, out, |_, _| !is_overdue);
            return false;
        }
        let (hopeless, drained) = match scope {
            HoldScope::Writes => (InFlight::LongSync, InFlight::Other),
            // A marker may wait for followers, whose fetches are held now.
            HoldScope::All => (InFlight::ReplicatedAppends, InFlight::Idle),
        };
        let is_patient =
            !is_overdue && now.monotonic_us < departure.fenced_us + departure.patience_us;
        let mut is_drained = true;
        for id in &departure.leaving {
            self.shard.unstage(*id, out);
        }
        self.keep_leaving(now, departure, out, |worker, id| {
            let activity = worker.shard.activity(id);
            let is_awaited = is_patient && hopeless < activity && activity < drained;
            is_drained &= !is_awaited;
            is_awaited || activity >= drained
        });
        is_drained
    }

    /// Lets the other partitions stay. Requests that are held for them wait until the end of the move.
    fn keep_leaving(
        &mut self,
        now: Now,
        departure: &mut Departure,
        out: &mut Outbox,
        mut may_leave: impl FnMut(&Worker, PartitionId) -> bool,
    ) {
        departure.leaving.retain(|id| {
            if may_leave(self, *id) {
                return true;
            }
            self.shard.resume_staging(*id);
            if departure.scope.is_some() {
                self.shard.resume_fetching(now, *id, out);
            }
            false
        });
    }

    fn hold_requests(
        &mut self,
        now: Now,
        departure: &mut Departure,
        scope: HoldScope,
        out: &mut Outbox,
    ) {
        let (held, fence) = (
            departure.planned.only(&departure.leaving),
            self.next_fence(),
        );
        (departure.scope, departure.fence) = (Some(scope), fence);
        // Each shard sends one directly and one by way of the target.
        departure.responses_missing = 2 * u32::from(self.shards);
        departure.poll_us = now.monotonic_us + POLL_US.0;
        out.broadcast(self.shards, || {
            ShardMoveMail::Hold(held.clone(), scope, fence).into()
        });
    }

    fn depart(&mut self, now: Now, departure: &Departure, out: &mut Outbox) {
        let moved = departure.planned.only(&departure.leaving);
        self.shard_moves.counters.departed += moved.partitions.len() as u64;
        #[cfg(feature = "mutations")]
        self.shard_moves
            .departed
            .extend(moved.partitions.iter().copied());
        let partitions = moved.partitions.iter();
        let partitions = partitions.map(|id| self.shard.detach(now, *id, moved.target, out));
        let partitions = partitions.collect();
        out.send_shard_move(COORDINATOR, ShardMoveMail::Detached(moved, partitions));
    }

    /// Ends a move in which no partition is left.
    fn abandon_departure(&mut self, departure: Departure, why: &str, out: &mut Outbox) {
        let ShardMove { source, target, .. } = departure.planned;
        let first = departure.planned.partitions[0];
        if departure.planned.reason == MoveReason::Hot
            && let Some(topic) = self.shard.image().topic_by_id(first.topic)
        {
            let (topic, index) = (&topic.name, first.index);
            info!("not moving {topic}-{index} from shard {source} to shard {target}: {why}");
        }
        self.shard_moves.counters.abandoned += 1;
        if departure.scope.is_none() {
            return out.send_shard_move(COORDINATOR, ShardMoveMail::Refused(source));
        }
        let moved = departure.planned.only(&[]);
        out.broadcast(self.shards, || ShardMoveMail::Release(moved.clone()).into());
    }
}
