//! Keeps the next schema id in the cluster's metadata, where it survives any loss of records in the registry's topic.
//!
//! A registration waits for that after its record is committed. It does not fail without a controller: the id is in the
//! topic, and every broker that follows the topic retries.
//!
//! Until a cluster has a floor, as at its first start after an upgrade, the evidence of a loss is a replica's checkpoint.

use super::Host;
use crate::config::BrokerConfig;
use crate::mail::{LeaderCall, LeaderResult, RaiseSchemaIdFloor};
use crate::shard::RECOVERY_POINTS;
use crate::store::checkpoints::{IfMissing, StoredCheckpoint};
use crate::sys::{Files, monotonic_us};
use crate::types::{Offset, ShardId};
use crossbeam_channel::bounded;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI32, AtomicI64, AtomicU64};
use std::time::Duration;

/// The time that the controller gets.
const CALL_MS: u64 = 3_000;
/// The pause after a failure.
const RETRY_US: u64 = 5_000_000;

#[derive(Default)]
pub(super) struct IdFloor {
    recorded: AtomicI32,
    /// The time of the next attempt, or 0 unless the last one has failed.
    retry_us: AtomicU64,
    /// The recovery point of this broker's replica before the start, or 0 once there is a floor.
    recovery_point: AtomicI64,
}

impl IdFloor {
    /// Called before the logs are recovered, which lowers their checkpoints.
    pub(super) fn read_checkpoints(&self, config: &BrokerConfig) {
        let partition = (config.registry_topic().to_owned(), 0);
        for directory in &config.log_dirs {
            let stored =
                StoredCheckpoint::read(&Files, directory.join(RECOVERY_POINTS), IfMissing::Restore);
            let point = stored
                .ok()
                .and_then(|it| it.offsets().get(&partition).copied());
            self.recovery_point
                .fetch_max(point.map_or(0, |it| it.0), Relaxed);
        }
    }

    /// How many records a log with this end has lost, if no floor covers their ids.
    pub(super) fn lost_records(&self, end: Offset) -> i64 {
        self.recovery_point
            .load(Relaxed)
            .saturating_sub(end.0)
            .max(0)
    }

    /// Takes the floor of a metadata image. It is lower if an operator has deleted it.
    pub(super) fn observe(&self, floor: i32) {
        self.recorded.store(floor, Relaxed);
        if floor > 0 {
            self.recovery_point.store(0, Relaxed);
        }
    }

    fn on_result(&self, floor: i32, result: LeaderResult<RaiseSchemaIdFloor>) {
        let Err(refusal) = result else {
            self.recorded.fetch_max(floor, Relaxed);
            return self.retry_us.store(0, Relaxed);
        };
        if self.retry_us.swap(monotonic_us() + RETRY_US, Relaxed) == 0 {
            warn!(
                "failed to record the next schema id in the cluster's metadata, retrying: {}",
                refusal.message
            );
        }
    }
}

impl Host {
    /// No new schema may get a lower id. It is as recent as the last read.
    pub fn id_floor(&self) -> i32 {
        self.id_floor.recorded.load(Relaxed)
    }

    /// Has the controller raise the floor. With `waits`, it blocks for the result, unless an attempt has just failed.
    pub fn raise_id_floor(&self, floor: i32, waits: bool) {
        let is_needed = self.address.is_some() && floor > self.id_floor();
        let is_due = self.id_floor.retry_us.load(Relaxed) <= monotonic_us();
        let (true, Ok(shards)) = (is_needed && is_due, self.shards()) else {
            return;
        };
        let (state, (pending, ended)) = (self.id_floor.clone(), bounded::<()>(0));
        shards.run(ShardId(0), move |worker, now, _| {
            let reply = move |outcomes| {
                for result in RaiseSchemaIdFloor::results(outcomes) {
                    state.on_result(floor, result);
                }
                drop(pending);
            };
            let ask = RaiseSchemaIdFloor(floor).into_ask();
            worker.engine().call_leader(now, ask, CALL_MS, reply);
        });
        if waits {
            let _ = ended.recv_timeout(Duration::from_millis(CALL_MS));
        }
    }
}
