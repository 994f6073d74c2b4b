//! The source's part in a move. It polls the partition, so that the path of a record has nothing to check.

use super::COORDINATOR;
use crate::mail::{Fence, HoldScope, Outbox, ShardMove, ShardMoveMail};
use crate::mutation::bug::Bug;
use crate::server::Worker;
use crate::shard::InFlight;
use crate::types::Now;

/// How long a move waits for a sync before it holds any request, in microseconds.
const PREPARE_US_MAX: u64 = 5_000_000;
/// How long requests are held before the move is given up, in microseconds.
const HOLD_US_MAX: u64 = 500_000;
/// The shortest and the longest pause between two checks, in microseconds. It is a quarter of the time so far.
const POLL_US: (u64, u64) = (50, 20_000);

pub(super) struct Departure {
    planned: ShardMove,
    /// When it began to prepare, or to hold requests, in microseconds.
    since_us: u64,
    hold: Option<(HoldScope, Fence)>,
    fences_missing: u32,
}

impl Worker {
    pub(super) fn begin_departure(&mut self, now: Now, planned: ShardMove, out: &mut Outbox) {
        let departure = Departure {
            planned,
            since_us: now.monotonic_us,
            hold: None,
            fences_missing: 0,
        };
        let before = self.shard_moves.departure.replace(departure);
        assert!(before.is_none(), "one partition moves at a time");
        if self.shard.may_leave(planned.partition) {
            self.shard.checkpoint_journaled(planned.partition, out);
        }
        self.advance_departure(now, out);
    }

    pub(super) fn on_fence(&mut self, now: Now, fence: Fence, out: &mut Outbox) {
        // It may belong to a move that was given up.
        let departure = self.shard_moves.departure.as_mut();
        if let Some(departure) =
            departure.filter(|it| it.hold.is_some_and(|(_, awaited)| awaited == fence))
        {
            departure.fences_missing -= 1;
            if departure.fences_missing == 0 {
                self.advance_departure(now, out);
            }
        }
    }

    pub(super) fn advance_departure(&mut self, now: Now, out: &mut Outbox) {
        let Some(departure) = &self.shard_moves.departure else {
            return;
        };
        let (planned, scope) = (departure.planned, departure.hold.map(|(scope, _)| scope));
        let elapsed_us = now.monotonic_us.saturating_sub(departure.since_us);
        let is_fenced = departure.fences_missing == 0 || Bug::ShardMoveUnfenced.is_planted();
        if !self.shard.may_leave(planned.partition) {
            return self.abandon_departure(now, "the partition has other work", out);
        }
        if scope.is_some() && is_fenced {
            self.shard.checkpoint_journaled(planned.partition, out);
        }
        match (scope, self.shard.activity(planned.partition)) {
            (None, activity) if activity > InFlight::LongSync => {
                self.shard.suspend_fetching(planned.partition);
                self.hold_requests(now, HoldScope::Produces, out);
            }
            (Some(HoldScope::Produces), activity) if is_fenced && activity > InFlight::Appends => {
                self.hold_requests(now, HoldScope::All, out);
            }
            (Some(HoldScope::All), InFlight::Idle) if is_fenced => {
                self.shard_moves.departure = None;
                self.shard_moves.counters.departed += 1;
                #[cfg(feature = "mutations")]
                self.shard_moves.departed.insert(planned.partition);
                let partition = self.shard.detach(planned.partition, out);
                out.send_shard_move(COORDINATOR, ShardMoveMail::Detached(planned, partition));
            }
            (Some(HoldScope::All), InFlight::ReplicatedAppends) => {
                self.abandon_departure(
                    now,
                    "a marker waits for followers, whose fetches are held",
                    out,
                );
            }
            _ if elapsed_us >= scope.map_or(PREPARE_US_MAX, |_| HOLD_US_MAX) => {
                self.abandon_departure(now, "the partition's writes take too long", out);
            }
            _ => {
                self.shard_moves.due_us =
                    Some(now.monotonic_us + (elapsed_us / 4).clamp(POLL_US.0, POLL_US.1))
            }
        }
    }

    fn hold_requests(&mut self, now: Now, scope: HoldScope, out: &mut Outbox) {
        let departure = self
            .shard_moves
            .departure
            .as_mut()
            .expect("a partition is leaving");
        let planned = departure.planned;
        let fence = Fence {
            source: planned.source,
            number: self.next_ticket,
        };
        self.next_ticket += 1;
        if departure.hold.replace((scope, fence)).is_none() {
            departure.since_us = now.monotonic_us;
        }
        // Each shard sends one directly and one by way of the target.
        departure.fences_missing = 2 * u32::from(self.shards);
        self.shard_moves.due_us = Some(now.monotonic_us + POLL_US.0);
        out.broadcast(self.shards, || {
            ShardMoveMail::Hold(planned, scope, fence).into()
        });
    }

    /// Keeps the partition here, unless it has left.
    pub(super) fn abandon_departure(&mut self, now: Now, why: &str, out: &mut Outbox) {
        let Some(Departure { planned, hold, .. }) = self.shard_moves.departure.take() else {
            return;
        };
        let ShardMove {
            partition,
            source,
            target,
        } = planned;
        if let Some(topic) = self.shard.image().topic_by_id(partition.topic) {
            tracing::info!(
                "not moving {}-{} from shard {source} to shard {target}: {why}",
                topic.name,
                partition.index
            );
        }
        self.shard_moves.counters.abandoned += 1;
        if hold.is_none() {
            return out.send_shard_move(COORDINATOR, ShardMoveMail::Refused);
        }
        self.shard.resume_fetching(now, partition, out);
        out.broadcast(self.shards, || {
            ShardMoveMail::Release { owner: source }.into()
        });
    }
}
