//! Moves partitions from one shard, the *source*, to another, the *target*, without an error for their clients. They
//! move when the number of active shards changes (`activation`), and one by one when they are hot (`planner`).
//!
//! ```text
//! shard 0   Begin      to the source. No image is installed, and no other move from there begins, until the end
//! source    Expect     to the target, which connects to the leaders of the followers among the partitions
//! source               writes their staged records to their segments
//! source    Hold       to all: they keep the partitions' writes, and send fences behind those that have left
//! source               waits for the fences, then until every produce is answered. Followers still fetch
//! source    Hold       to all: they keep every other request for them too, and send fences again
//! source               waits for the fences, then until nothing is in flight
//! source    Detached   to shard 0, with the partitions
//! shard 0   Attach     to the target
//! target    Release    to all: they change their table of owners, and send what they have kept, in order
//! all       Released   to shard 0
//! ```
//!
//! - A request waits on the shard of its connection, and is never forwarded. The source has handled all earlier requests
//!   before the target gets any, so none overtakes another.
//! - The first hold is skipped if no partition waits for followers.
//! - A fence also passes the target, so a request that lists all shards' partitions finds each exactly once.
//! - The partitions pass shard 0, so the source's checkpoint entries arrive there before the target's.
//! - A partition stays if it stops being movable, or if a step takes it too long; none is waited for once shard 0 has an
//!   image to install. If all stay, the source sends the `Release` itself.
//! - Writes are produces, calls to coordinators, and the acknowledgements of share groups.
//! - Markers, verifications and share state from this broker's own shards are not held. One that misses its partition is
//!   retried. Nor are share fetches: one that misses a partition ends without its records.

mod activation;
mod coordinator;
mod departure;
mod hold;
mod planner;
mod sweeps;

use super::Worker;
use crate::mail::{
    ActiveShards, DetachedPartition, MoveReason, Outbox, ShardMove, ShardMoveMail, ShardSample,
};
use crate::metrics::ShardMoveCounters;
use crate::server::shared::pool_pieces;
use crate::types::{Now, ShardId};
use activation::{OVERLOAD_MEASUREMENTS, OVERLOAD_MIN};
use coordinator::Coordinator;
use departure::Departure;
use hold::Holds;

/// The shard that decides on moves.
const COORDINATOR: ShardId = ShardId(0);

/// One shard's part in moves.
#[derive(Default)]
pub(super) struct ShardMoves {
    pub(super) holds: Holds,
    departure: Option<Departure>,
    /// Used on shard 0 only.
    coordinator: Coordinator,
    /// The earliest deadline of all that, in microseconds.
    pub(super) due_us: Option<u64>,
    /// What shard 0 is about to be told of this shard's load.
    reports: Vec<ShardMoveMail>,
    /// Shard 0 is not told again before this time that the shard is busy.
    next_busy_us: u64,
    /// How many measurements in a row have found an overload.
    overloads: u32,
    /// When the last sample was taken, and how long the shard had worked by then, in microseconds.
    sampled_us: (u64, u64),
    pub(super) counters: ShardMoveCounters,
    /// The partitions that have left this shard.
    #[cfg(feature = "mutations")]
    departed: crate::sorted::SortedSet<crate::types::PartitionId>,
}

impl ShardMoves {
    fn update_deadline(&mut self) {
        let report_us = (!self.reports.is_empty()).then_some(0);
        let poll_us = self.departure.as_ref().map(|it| it.poll_us);
        let deadlines = [report_us, poll_us, self.coordinator.due_us()];
        self.due_us = deadlines.into_iter().flatten().min();
    }
}

impl Worker {
    /// The shard has measured its utilization, in thousandths. Only a busy shard tells shard 0.
    #[cold]
    pub(super) fn on_utilization(&mut self, permille: u64) {
        let moves = &mut self.shard_moves;
        if self.shards == 1 || !self.active_shards.contains(self.shard.id()) {
            return;
        }
        moves.overloads = match permille >= OVERLOAD_MIN {
            true => moves.overloads.saturating_add(1),
            false => 0,
        };
        if moves.overloads >= OVERLOAD_MEASUREMENTS && !self.active_shards.is_all() {
            moves.reports.push(ShardMoveMail::Overloaded);
        }
        if permille as f64 >= planner::BUSY_MIN && moves.next_busy_us <= self.came_us {
            moves.next_busy_us = self.came_us + planner::SAMPLE_US;
            if self.active_shards.count() > 1 && self.shard.config().balances_shards() {
                moves.reports.push(ShardMoveMail::Busy);
            }
        }
        moves.update_deadline();
    }

    #[cold]
    pub(super) fn handle_shard_move_timeout(&mut self, now: Now, out: &mut Outbox) {
        for report in self.shard_moves.reports.drain(..) {
            out.send_shard_move(COORDINATOR, report);
        }
        self.advance_departure(now, out);
        self.handle_coordinator_timeout(now, out);
    }

    #[cold]
    #[inline(never)]
    pub(super) fn handle_shard_move_mail(
        &mut self,
        now: Now,
        mail: ShardMoveMail,
        out: &mut Outbox,
    ) {
        match mail {
            ShardMoveMail::Busy => self.begin_sampling(now, out),
            ShardMoveMail::Overloaded => self.on_overloaded(now, out),
            ShardMoveMail::Sample => {
                let load = self.sample_load(now);
                out.send_shard_move(COORDINATOR, ShardMoveMail::Sampled(load));
            }
            ShardMoveMail::Sampled(load) => self.on_sampled(now, load, out),
            ShardMoveMail::Activate(active) => self.set_active_shards(active),
            #[cfg(feature = "mutations")]
            ShardMoveMail::ForceMove(partition, source, target) => {
                let planned = crate::mail::ShardMove::hot(partition, source, target);
                self.begin_hot_move(now, planned, out);
            }
            #[cfg(feature = "mutations")]
            ShardMoveMail::ForceActive(count) => {
                self.activate_shards(now, ActiveShards::new(self.shards, count), out);
            }
            ShardMoveMail::Begin(planned, patience_us) => {
                self.begin_departure(now, (planned, patience_us), out);
            }
            ShardMoveMail::Hurry => self.hurry_departure(now, out),
            ShardMoveMail::Refused(source) => self.end_shard_move(now, source, out),
            ShardMoveMail::Expect(fence, leaders) => {
                let mut is_ready = true;
                if self.draining.is_none() {
                    self.with_cluster(now, out, |cluster, _, context| {
                        is_ready = cluster.expect_followers(&leaders, context);
                    });
                }
                out.send_shard_move(fence.source, ShardMoveMail::Expected(fence, is_ready));
            }
            ShardMoveMail::Expected(fence, is_ready) => self.on_expected(now, fence, is_ready, out),
            ShardMoveMail::Hold(planned, scope, fence) => {
                out.send_shard_move(planned.source, ShardMoveMail::Fence(fence));
                out.send_shard_move(planned.target, ShardMoveMail::Fence(fence));
                self.shard_moves.holds.begin(planned, scope);
            }
            ShardMoveMail::Fence(fence) if fence.source == self.shard.id() => {
                self.on_fence(now, fence, out)
            }
            ShardMoveMail::Fence(fence) => out.send_shard_move(fence.source, mail),
            ShardMoveMail::Detached(moved, partitions) => {
                self.on_detached(&moved);
                out.send_shard_move(moved.target, ShardMoveMail::Attach(moved, partitions));
            }
            ShardMoveMail::Attach(moved, partitions) => self.attach(now, moved, partitions, out),
            ShardMoveMail::Release(moved) => {
                let moves = &mut self.shard_moves;
                // A shard that has drained has no connection left, and the owner may be closing its logs.
                let since_us =
                    (moves.holds).release(&moved, !self.drained, &mut self.next_ticket, out);
                let waited_us = since_us.map_or(0, |it| now.monotonic_us.saturating_sub(it));
                moves.counters.longest_wait_us = moves.counters.longest_wait_us.max(waited_us);
                self.shard.set_owners(&moved);
                out.send_shard_move(COORDINATOR, ShardMoveMail::Released(moved.source));
            }
            ShardMoveMail::Released(source) => self.on_released(now, source, out),
        }
        self.shard_moves.update_deadline();
    }

    fn attach(
        &mut self,
        now: Now,
        moved: ShardMove,
        partitions: Vec<DetachedPartition>,
        out: &mut Outbox,
    ) {
        let ShardMove { source, target, .. } = moved;
        for (id, partition) in moved.partitions.iter().zip(partitions) {
            let (topic, index) = (self.shard.attach(now, partition, out), id.index);
            match moved.reason {
                MoveReason::Hot => {
                    info!("moved {topic}-{index} from shard {source} to shard {target}");
                }
                MoveReason::Placement => {
                    debug!("moved {topic}-{index} from shard {source} to shard {target}");
                }
            }
            self.shard_moves.counters.arrived += 1;
            #[cfg(feature = "mutations")]
            self.shard_moves.departed.remove(id);
        }
        out.broadcast(self.shards, || ShardMoveMail::Release(moved.clone()).into());
    }

    /// Connections follow after their next response.
    fn set_active_shards(&mut self, active: ActiveShards) {
        let own = self.shard.id();
        (self.active_shards, self.dealt, self.shard_moves.overloads) = (active, 0, 0);
        self.shard.set_active_shards(active);
        if !active.contains(own) {
            self.pool.keep_at_most(0);
        }
        let pieces = pool_pieces(&self.config, active.budget_shares(own));
        self.pool.keep_at_most(pieces);
    }

    fn sample_load(&mut self, now: Now) -> ShardSample {
        let sample = (now.monotonic_us, self.metrics.counters.worked_us);
        let last = std::mem::replace(&mut self.shard_moves.sampled_us, sample);
        let elapsed_us = sample.0.saturating_sub(last.0).max(1) as f64;
        let (total_ns, candidates) = self.shard.sample_work();
        let candidates = candidates
            .into_iter()
            .map(|(id, ns)| (id, ns as f64 / elapsed_us));
        ShardSample {
            shard: self.shard.id(),
            busy: (sample.1 - last.1) as f64 * 1000.0 / elapsed_us,
            partitions: total_ns as f64 / elapsed_us,
            candidates: candidates.collect(),
        }
    }

    /// Has one of this shard's partitions move to another shard. `draw` chooses both.
    #[cfg(feature = "mutations")]
    pub(in crate::server) fn force_shard_move(&mut self, draw: u64, out: &mut Outbox) {
        let (source, partitions) = (self.shard.id(), self.shard.partition_ids());
        let targets: Vec<u16> = crate::mail::data_shards(self.shards)
            .filter(|it| *it != source.0)
            .collect();
        if !partitions.is_empty() && !targets.is_empty() {
            let partition = partitions[(draw >> 32) as usize % partitions.len()];
            let target = ShardId(targets[draw as u32 as usize % targets.len()]);
            out.send_shard_move(
                COORDINATOR,
                ShardMoveMail::ForceMove(partition, source, target),
            );
        }
    }

    /// Asserts that a client's ask names no partition that has left. In a cluster, clients could not tell the error that
    /// it would get from a change of leaders.
    #[cfg(feature = "mutations")]
    pub(super) fn assert_routed(
        &self,
        from: crate::types::ReturnTo,
        mut ask: crate::mail::Ask,
    ) -> crate::mail::Ask {
        // Once the move is over the topic may be deleted, and a waiting fetch then asks the shard of its hash.
        let has_left = |id| {
            self.shard_moves.departed.contains(&id)
                && (self.shard_moves.holds.is_held(id)
                    || crate::mail::owner_of(id, self.shards) != self.shard.id())
        };
        assert!(
            from.desk == crate::types::Desk::Leaders
                || self.shard_moves.departed.is_empty()
                || matches!(ask.split_off(&has_left), crate::mail::Share::Nothing),
            "a request has reached a shard that its partition has left: {ask:?}"
        );
        ask
    }

    /// How many shards are active, as far as this one knows.
    #[cfg(feature = "mutations")]
    pub fn active_shards(&self) -> u16 {
        self.active_shards.count()
    }

    /// How many partitions this shard has taken over from others.
    #[cfg(feature = "mutations")]
    pub fn partitions_arrived(&self) -> u64 {
        self.shard_moves.counters.arrived
    }
}
