//! Moves a partition from one shard, the *source*, to another, the *target*, without an error for its clients.
//!
//! ```text
//! shard 0   Begin      to the source. No image is installed and no other move begins until the end
//! source               syncs what only its journal has, and waits for a roll to end
//! source    Hold       to all: they keep the partition's produces, and send fences behind those that have left
//! source               waits for the fences, then until every produce is answered. Followers still fetch
//! source    Hold       to all: they keep every other request for it too, and send fences again
//! source               waits for the fences, then until nothing is in flight
//! source    Detached   to shard 0, with the partition
//! shard 0   Attach     to the target
//! target    Release    to all: they change their table of owners, and send what they have kept, in order
//! all       Released   to shard 0
//! ```
//!
//! - A request waits on the shard of its connection, and is never forwarded. The source has handled all earlier requests
//!   before the target gets any, so none overtakes another.
//! - A fence also passes the target, so a request that lists all shards' partitions finds the partition exactly once.
//! - The partition passes shard 0, so the source's checkpoint entries arrive there before the target's.
//! - Until the partition leaves, the source may give up and send the `Release` itself. It does so when the partition
//!   stops being movable, when a step takes too long, and when shard 0 has an image to install.
//! - Markers of a local coordinator are not held. One that misses the partition is retried.

mod coordinator;
mod departure;
mod hold;
mod planner;

use super::Worker;
use crate::mail::{Outbox, ShardMove, ShardMoveMail, ShardSample};
use crate::metrics::ShardMoveCounters;
use crate::prelude::*;
use crate::types::{Now, ShardId};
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
    /// When the departure is checked next or, if that is 0, shard 0 is told that this shard is busy. In microseconds.
    pub(super) due_us: Option<u64>,
    /// Shard 0 is not told again before this time.
    next_busy_us: u64,
    /// When the last sample was taken, and how long the shard had worked by then, in microseconds.
    sampled_us: (u64, u64),
    pub(super) counters: ShardMoveCounters,
    /// The partitions that have left this shard.
    #[cfg(feature = "mutations")]
    departed: crate::sorted::SortedSet<crate::types::PartitionId>,
}

impl Worker {
    /// The shard has measured its utilization, in thousandths. Only a busy shard has the loads sampled.
    #[cold]
    pub(super) fn on_utilization(&mut self, permille: u64) {
        let moves = &mut self.shard_moves;
        if self.shards > 1
            && permille as f64 >= planner::BUSY_MIN
            && moves.next_busy_us <= self.came_us
        {
            moves.next_busy_us = self.came_us + planner::SAMPLE_US;
            if self.shard.config().balances_shards() {
                moves.due_us.get_or_insert(0);
            }
        }
    }

    #[cold]
    pub(super) fn handle_shard_move_timeout(&mut self, now: Now, out: &mut Outbox) {
        if self.shard_moves.due_us.take() == Some(0) {
            out.send_shard_move(COORDINATOR, ShardMoveMail::Busy);
        }
        self.advance_departure(now, out);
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
            ShardMoveMail::Sample => {
                let load = self.sample_load(now);
                out.send_shard_move(COORDINATOR, ShardMoveMail::Sampled(load));
            }
            ShardMoveMail::Sampled(load) => self.on_sampled(now, load, out),
            #[cfg(feature = "mutations")]
            ShardMoveMail::Force(planned) => self.begin_shard_move(now, planned, out),
            ShardMoveMail::Begin(planned) => self.begin_departure(now, planned, out),
            ShardMoveMail::Cancel => self.abandon_departure(now, "the metadata has changed", out),
            ShardMoveMail::Refused => self.end_shard_move(now, out),
            ShardMoveMail::Hold(planned, scope, fence) => {
                self.shard_moves.holds.begin(planned.partition, scope);
                out.send_shard_move(planned.source, ShardMoveMail::Fence(fence));
                out.send_shard_move(planned.target, ShardMoveMail::Fence(fence));
            }
            ShardMoveMail::Fence(fence) if fence.source == self.shard.id() => {
                self.on_fence(now, fence, out)
            }
            ShardMoveMail::Fence(fence) => out.send_shard_move(fence.source, mail),
            ShardMoveMail::Detached(planned, partition) => {
                self.on_detached(planned);
                out.send_shard_move(planned.target, ShardMoveMail::Attach(planned, partition));
            }
            ShardMoveMail::Attach(
                ShardMove {
                    partition: id,
                    source,
                    target,
                },
                partition,
            ) => {
                let topic = self.shard.attach(now, partition, out);
                tracing::info!(
                    "moved {topic}-{} from shard {source} to shard {target}",
                    id.index
                );
                self.shard_moves.counters.arrived += 1;
                #[cfg(feature = "mutations")]
                self.shard_moves.departed.remove(&id);
                out.broadcast(self.shards, || {
                    ShardMoveMail::Release { owner: target }.into()
                });
            }
            ShardMoveMail::Release { owner } => {
                // A shard that has drained has no connection left, and the owner may be closing its logs.
                let partition = self.shard_moves.holds.release(owner, !self.drained, out);
                self.shard.set_owner(partition, owner);
                out.send_shard_move(COORDINATOR, ShardMoveMail::Released);
            }
            ShardMoveMail::Released => self.on_released(now, out),
        }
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
            let planned = ShardMove {
                partition: partitions[(draw >> 32) as usize % partitions.len()],
                source,
                target: ShardId(targets[draw as u32 as usize % targets.len()]),
            };
            out.send_shard_move(COORDINATOR, ShardMoveMail::Force(planned));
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
        if from.desk != crate::types::Desk::Leaders {
            for id in &self.shard_moves.departed {
                // Once the move is over the topic may be deleted, and a waiting fetch then asks the shard of its hash.
                if !self.shard_moves.holds.is_held(*id)
                    && crate::mail::owner_of(*id, self.shards) == self.shard.id()
                {
                    continue;
                }
                let is_named = !matches!(ask.split_off(*id), crate::mail::Share::Nothing);
                assert!(
                    !is_named,
                    "a request has reached the shard that {id:?} has left"
                );
            }
        }
        ask
    }

    /// How many partitions this shard has taken over from others.
    #[cfg(feature = "mutations")]
    pub fn partitions_arrived(&self) -> u64 {
        self.shard_moves.counters.arrived
    }
}
