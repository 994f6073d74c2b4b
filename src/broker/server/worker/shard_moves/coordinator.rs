//! Shard 0's part in moves: samples the loads, announces the active shards, and runs the moves between the installs of
//! images.
//!
//! A *sweep* takes every replica to the shard where it belongs. Further ones follow until one finds no misplaced replica.
//! Retries back off exponentially, and each may hold requests for longer.

use super::activation::Activation;
use super::departure::HOLD_US_MAX;
use super::planner::{HotMove, Planner, SAMPLE_US};
use crate::mail::{ActiveShards, MoveReason, Outbox, ShardMove, ShardMoveMail, ShardSample};
use crate::prelude::*;
use crate::server::Worker;
use crate::sorted::SortedMap;
use crate::types::{Now, ShardId};
use millstream_formats::internal::ColdSort;

/// More partitions in one move would lengthen its holds.
const MOVE_PARTITIONS_MAX: usize = 128;
/// How long the holds of a first sweep wait for their slowest partition, in microseconds. Each retry quadruples it.
const PATIENCE_US: u64 = 5_000;
/// The pause before the first retry, which each one doubles, and the longest.
const RETRY_US: (u64, u64) = (25_000, 60_000_000);

#[derive(Default)]
pub(super) struct Coordinator {
    planner: Planner,
    activation: Activation,
    /// The shards that are being sampled, and their responses so far.
    samples: Option<(ActiveShards, Vec<ShardSample>)>,
    /// No sample is taken before this time, in microseconds.
    next_sample_us: u64,
    /// Whether they are taken without a busy shard, to find out whether fewer shards would do.
    keeps_sampling: bool,
    /// By source.
    moves: SortedMap<ShardId, CurrentMove>,
    sweep: Option<Sweep>,
    /// The sweeps since the placement last changed, and when the next one is due.
    retries: u32,
    retry_us: Option<u64>,
}

struct Sweep {
    /// The moves that have not begun, by source.
    queued: SortedMap<ShardId, Vec<ShardMove>>,
    has_found_any: bool,
}

struct CurrentMove {
    planned: ShardMove,
    /// The partitions that have left.
    moved: ShardMove,
    /// Shards that have yet to end their hold.
    releases_missing: u16,
}

impl Coordinator {
    pub(super) fn due_us(&self) -> Option<u64> {
        let is_sample_next = self.keeps_sampling && self.samples.is_none();
        let sample_us = is_sample_next.then_some(self.next_sample_us + SAMPLE_US / 10);
        sample_us.into_iter().chain(self.retry_us).min()
    }
}

impl Worker {
    pub(super) fn handle_coordinator_timeout(&mut self, now: Now, out: &mut Outbox) {
        if self.shard_moves.coordinator.keeps_sampling {
            self.begin_sampling(now, out);
        }
        self.review_placement(now, out);
    }

    pub(super) fn begin_sampling(&mut self, now: Now, out: &mut Outbox) {
        let coordinator = &mut self.shard_moves.coordinator;
        if coordinator.samples.is_some() || now.monotonic_us < coordinator.next_sample_us {
            return;
        }
        // A little early, because the next message of the same shard may travel faster than this one.
        coordinator.next_sample_us = now.monotonic_us + SAMPLE_US - SAMPLE_US / 10;
        coordinator.samples = Some((self.active_shards, Vec::new()));
        for shard in self.active_shards.ids() {
            out.send_shard_move(shard, ShardMoveMail::Sample);
        }
    }

    pub(super) fn on_sampled(&mut self, now: Now, load: ShardSample, out: &mut Outbox) {
        let (coordinator, now_us) = (&mut self.shard_moves.coordinator, now.monotonic_us);
        let (sampled, loads) = coordinator.samples.as_mut().expect("it has asked");
        loads.push(load);
        if loads.len() < sampled.count().into() {
            return;
        }
        let (active, loads) = coordinator.samples.take().expect("just seen");
        if active != self.active_shards || coordinator.sweep.is_some() {
            return;
        }
        let wait_us = self.config.shard_gather_ms() * 1000;
        if coordinator.keeps_sampling
            && let Some(fewer) = (coordinator.activation).gather(now_us, active, &loads, wait_us)
        {
            self.activate_shards(now, fewer, out);
        } else if coordinator.moves.is_empty()
            && let Some(planned) = coordinator.planner.plan(now_us, &loads)
        {
            self.begin_hot_move(now, planned, out);
        }
    }

    pub(super) fn on_overloaded(&mut self, now: Now, out: &mut Outbox) {
        let (coordinator, now_us) = (&mut self.shard_moves.coordinator, now.monotonic_us);
        let mean = self.utilization.mean(self.active_shards, now_us);
        if (coordinator.sweep.is_none() || coordinator.retries > 0)
            && let Some(more) = (coordinator.activation).spread(now_us, self.active_shards, mean)
        {
            self.activate_shards(now, more, out);
        }
    }

    pub(super) fn activate_shards(&mut self, now: Now, active: ActiveShards, out: &mut Outbox) {
        if let Some(installer) = self.cluster.installer() {
            installer.assigner.activate(active);
        }
        self.review_placement(now, out);
    }

    /// Announces the active shards if they have changed, and begins the moves that are due.
    pub(in crate::server::worker) fn review_placement(&mut self, now: Now, out: &mut Outbox) {
        self.announce_active_shards(out);
        self.advance_sweep(now, out);
        self.shard_moves.update_deadline();
    }

    fn announce_active_shards(&mut self, out: &mut Outbox) {
        let Some(installer) = self.cluster.installer() else {
            return;
        };
        let active = installer.assigner.active();
        self.shard_moves.coordinator.keeps_sampling =
            installer.assigner.may_gather() && self.draining.is_none();
        if active != self.active_shards {
            let (before, after) = (self.active_shards.count(), active.count());
            tracing::info!("the number of active shards changes from {before} to {after}");
            self.shard_moves.counters.activations += 1;
            self.set_active_shards(active);
            for shard in (1..self.shards).map(ShardId) {
                out.send_shard_move(shard, ShardMoveMail::Activate(active));
            }
        }
    }

    fn advance_sweep(&mut self, now: Now, out: &mut Outbox) {
        let (coordinator, now_us) = (&mut self.shard_moves.coordinator, now.monotonic_us);
        let is_retry_due = coordinator.retry_us.take_if(|it| *it <= now_us).is_some();
        let installer = self.cluster.installer();
        let Some(installer) = installer.filter(|_| self.draining.is_none()) else {
            return;
        };
        if !installer.allows_moves() {
            // The end of the install has this called again.
            coordinator.retry_us =
                (coordinator.retry_us).or(is_retry_due.then_some(now_us + RETRY_US.0));
            return;
        }
        let has_changed = installer.assigner.take_changed();
        if has_changed || is_retry_due {
            coordinator.retries = if has_changed {
                0
            } else {
                coordinator.retries + 1
            };
            coordinator.retry_us = None;
            let mut queued: SortedMap<ShardId, Vec<ShardMove>> = SortedMap::new();
            for ((source, target), mut ids) in installer.misplaced() {
                ids.cold_sort_by_key(|id| *id);
                let moves = ids.chunks(MOVE_PARTITIONS_MAX).map(|ids| ShardMove {
                    partitions: ids.into(),
                    source,
                    target,
                    reason: MoveReason::Placement,
                });
                queued.entry(source).or_default().extend(moves);
            }
            coordinator.sweep = Some(Sweep {
                has_found_any: !queued.is_empty(),
                queued,
            });
        }
        let Some(sweep) = &mut coordinator.sweep else {
            return;
        };
        let patience_us = HOLD_US_MAX.min(PATIENCE_US << (2 * coordinator.retries.min(8)));
        sweep.queued.retain(|source, queued| {
            while !coordinator.moves.contains_key(source)
                && let Some(planned) = queued.pop()
            {
                if let Some(planned) = installer.begin_shard_move(&planned) {
                    let current = CurrentMove::begin(planned, patience_us, self.shards, out);
                    coordinator.moves.insert(*source, current);
                }
            }
            !queued.is_empty()
        });
        if coordinator.moves.is_empty() {
            let pause_us = RETRY_US.1.min(RETRY_US.0 << coordinator.retries.min(16));
            coordinator.retry_us = sweep.has_found_any.then_some(now_us + pause_us);
            coordinator.sweep = None;
            if coordinator.retries == 0 {
                coordinator.activation.on_placed(now_us);
            }
        }
    }

    pub(super) fn begin_hot_move(&mut self, now: Now, hot: HotMove, out: &mut Outbox) {
        let planned = ShardMove {
            partitions: [hot.partition].into(),
            source: hot.source,
            target: hot.target,
            reason: MoveReason::Hot,
        };
        let coordinator = &mut self.shard_moves.coordinator;
        let installer = self.cluster.installer().filter(|_| self.draining.is_none());
        match installer.and_then(|it| it.begin_shard_move(&planned)) {
            Some(planned) => {
                let current = CurrentMove::begin(planned, HOLD_US_MAX, self.shards, out);
                coordinator.moves.insert(hot.source, current);
            }
            None => coordinator.planner.on_failure(now.monotonic_us, hot),
        }
    }

    pub(super) fn on_detached(&mut self, moved: &ShardMove) {
        self.current_move(moved.source).moved = moved.clone();
    }

    pub(super) fn on_released(&mut self, now: Now, source: ShardId, out: &mut Outbox) {
        let current = self.current_move(source);
        current.releases_missing -= 1;
        if current.releases_missing == 0 {
            self.end_shard_move(now, source, out);
        }
    }

    pub(super) fn end_shard_move(&mut self, now: Now, source: ShardId, out: &mut Outbox) {
        let coordinator = &mut self.shard_moves.coordinator;
        let current = coordinator.moves.remove(&source);
        let CurrentMove { planned, moved, .. } = current.expect("a move ends once");
        if planned.reason == MoveReason::Hot {
            let hot = HotMove {
                partition: planned.partitions[0],
                source,
                target: planned.target,
            };
            match moved.partitions.is_empty() {
                false => coordinator.planner.on_success(now.monotonic_us, hot),
                true => coordinator.planner.on_failure(now.monotonic_us, hot),
            }
        }
        self.with_cluster(now, out, |cluster, shard, context| {
            cluster.end_shard_move(&moved, shard, context);
        });
        self.review_placement(now, out);
    }

    fn current_move(&mut self, source: ShardId) -> &mut CurrentMove {
        let current = self.shard_moves.coordinator.moves.get_mut(&source);
        current.expect("a move lasts until all shards have released it")
    }
}

impl CurrentMove {
    fn begin(planned: ShardMove, patience_us: u64, shards: u16, out: &mut Outbox) -> CurrentMove {
        let begin = ShardMoveMail::Begin(planned.clone(), patience_us);
        out.send_shard_move(planned.source, begin);
        CurrentMove {
            moved: planned.only(&[]),
            planned,
            releases_missing: shards,
        }
    }
}
