//! When a full disk ends the delay of a shorter retention.
//!
//! A leader's log start spreads to its followers, and a follower may lead soon. So one full disk must not decide for
//! replicas that have room: Kafka would fail that directory, and they would wait. A replica with others in sync deletes
//! early only when its disk holds producers up for long: a replica on it keeps failing, and its partition cannot do without it.

use crate::limits::RETENTION_NEED_US;
use crate::mail::{Ask, Mail, Outbox, Shortage};
use crate::shard::data::Partition;
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::types::{Desk, LeaderEpoch, Now, PartitionId};

/// The time between two reports of a shard about one directory, in microseconds.
const REPORT_US: u64 = 5_000_000;
/// A replica that is still needed after its appends have failed for this long has no substitute, in microseconds.
const STUCK_US: u64 = 10_000_000;

#[derive(Default)]
pub(crate) struct FullDisks {
    /// Until when each shortage of a log directory counts.
    until_us: SortedMap<(usize, Shortage), u64>,
    /// When this shard may next report it.
    report_us: SortedMap<(usize, Shortage), u64>,
    failing: SortedMap<PartitionId, FailingReplica>,
}

struct FailingReplica {
    epoch: LeaderEpoch,
    first_us: u64,
    latest_us: u64,
}

impl FullDisks {
    /// An append has failed for lack of space. All shards are told, because any may have the log that can shrink.
    pub(crate) fn on_failed_append(
        &mut self,
        partition: &Partition,
        env: &ShardEnv,
        now: Now,
        out: &mut Outbox,
    ) {
        let (log_dir, now_us) = (partition.log_dir, now.monotonic_us);
        let shortage = match is_needed_by_others(partition, env)
            && self.note_failure(partition, now_us) >= STUCK_US
        {
            true => Shortage::Blocking,
            false => Shortage::Local,
        };
        let due_us = self.report_us.entry((log_dir, shortage)).or_insert(0);
        if *due_us <= now_us {
            *due_us = now_us + REPORT_US;
            self.failing
                .retain(|_, it| now_us < it.latest_us + STUCK_US);
            out.broadcast(env.config.shards, || Mail::Ask {
                from: Desk::Cluster.of(env.id),
                ask: Ask::NoteFullDisk { log_dir, shortage },
            });
        }
    }

    /// Returns for how long this replica's appends have kept failing, in microseconds.
    fn note_failure(&mut self, partition: &Partition, now_us: u64) -> u64 {
        let first_us = (self.failing.get(&partition.id))
            .filter(|it| it.epoch == partition.epoch && now_us < it.latest_us + STUCK_US)
            .map_or(now_us, |it| it.first_us);
        let failing = FailingReplica {
            epoch: partition.epoch,
            first_us,
            latest_us: now_us,
        };
        self.failing.insert(partition.id, failing);
        now_us - first_us
    }

    pub(super) fn on_report(&mut self, now: Now, log_dir: usize, shortage: Shortage) {
        let until_us = now.monotonic_us + RETENTION_NEED_US;
        self.until_us.insert((log_dir, shortage), until_us);
    }

    pub(super) fn ends_delays(&self, partition: &Partition, env: &ShardEnv, now: Now) -> bool {
        let counts = |shortage| {
            let until_us = self.until_us.get(&(partition.log_dir, shortage));
            until_us.is_some_and(|until_us| now.monotonic_us < *until_us)
        };
        counts(Shortage::Blocking) || counts(Shortage::Local) && !has_others_in_sync(partition, env)
    }
}

fn has_others_in_sync(partition: &Partition, env: &ShardEnv) -> bool {
    let assigned = (env.newest_image).partition(partition.id.topic, partition.id.index);
    assigned.is_some_and(|(_, it)| it.isr.iter().any(|node| *node != env.config.node_id))
}

/// Whether a replicated partition waits for this replica, or lacks `min.insync.replicas` without it.
fn is_needed_by_others(partition: &Partition, env: &ShardEnv) -> bool {
    let assigned = (env.newest_image).partition(partition.id.topic, partition.id.index);
    assigned.is_some_and(|(_, it)| {
        let is_short = it.isr.len() < partition.config.insync_replicas_min as usize;
        it.replicas.len() > 1 && (is_short || it.isr.contains(&env.config.node_id))
    })
}
