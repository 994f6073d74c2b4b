//! Shard 0's part in moves: samples the loads, announces the active shards, and runs the moves between the installs of
//! images.

use super::activation::Activation;
use super::departure::HOLD_US_MAX;
use super::planner::{Planner, SAMPLE_US};
use super::sweeps::Sweeps;
use crate::mail::{ActiveShards, MoveReason, Outbox, ShardMove, ShardMoveMail, ShardSample};
use crate::server::Worker;
use crate::sorted::SortedMap;
use crate::types::{Now, ShardId};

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
    sweeps: Sweeps,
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
        sample_us.into_iter().chain(self.sweeps.retry_us()).min()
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
        if active != self.active_shards || coordinator.sweeps.is_running() {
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
        if !coordinator.sweeps.is_first_running()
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
            info!("the number of active shards changes from {before} to {after}");
            self.shard_moves.counters.activations += 1;
            self.set_active_shards(active);
            for shard in (1..self.shards).map(ShardId) {
                out.send_shard_move(shard, ShardMoveMail::Activate(active));
            }
        }
    }

    fn advance_sweep(&mut self, now: Now, out: &mut Outbox) {
        let (coordinator, now_us) = (&mut self.shard_moves.coordinator, now.monotonic_us);
        let (sweeps, moves) = (&mut coordinator.sweeps, &mut coordinator.moves);
        let is_retry_due = sweeps.take_due_retry(now_us);
        let installer = self.cluster.installer();
        let Some(installer) = installer.filter(|_| self.draining.is_none()) else {
            return;
        };
        if !installer.allows_moves() {
            // The end of the install has this called again.
            if is_retry_due {
                sweeps.postpone_retry(now_us);
            }
            return;
        }
        let has_changed = installer.assigner.take_changed();
        if has_changed || is_retry_due {
            sweeps.begin(installer.misplaced(), !has_changed);
        }
        if !sweeps.is_running() {
            return;
        }
        let patience_us = sweeps.patience_us();
        for (source, queued) in sweeps.queues() {
            while !moves.contains_key(source)
                && let Some(planned) = queued.pop()
            {
                if let Some(planned) = installer.begin_shard_move(&planned) {
                    let current = CurrentMove::begin(planned, patience_us, self.shards, out);
                    moves.insert(*source, current);
                }
            }
        }
        if moves.is_empty() {
            if sweeps.is_first_running() {
                coordinator.activation.on_placed(now_us);
            }
            sweeps.end(now_us);
        }
    }

    pub(super) fn begin_hot_move(&mut self, now: Now, hot: ShardMove, out: &mut Outbox) {
        let coordinator = &mut self.shard_moves.coordinator;
        let installer = self.cluster.installer().filter(|_| self.draining.is_none());
        match installer.and_then(|it| it.begin_shard_move(&hot)) {
            Some(planned) => {
                let current = CurrentMove::begin(planned, HOLD_US_MAX, self.shards, out);
                coordinator.moves.insert(hot.source, current);
            }
            None => coordinator.planner.on_failure(now.monotonic_us, &hot),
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
            match moved.partitions.is_empty() {
                false => coordinator.planner.on_success(now.monotonic_us, &planned),
                true => coordinator.planner.on_failure(now.monotonic_us, &planned),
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
