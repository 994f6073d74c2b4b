//! A replica whose disk is stalled or full steps aside: it gives up its leadership and leaves the ISR, instead of holding
//! producers up for `replica.lag.time.max.ms`.
//!
//! It asks to be assigned to no directory, so that no election chooses it and no leader waits for it. It goes on
//! following, and names its directory again after a pause without symptoms. A replica that its partition cannot spare
//! stays, or returns at once.
//!
//! Kafka rides a stall out, so stepping aside for one must cost nothing: the leader has no uncommitted records that it
//! has acknowledged, two replicas remain to commit, and the pause stays short. Only that of a full disk grows.

use super::stalls::{StallDetector, Writer};
use crate::mail::{Outbox, ReplicaNews};
use crate::metadata::{LOST_DIRECTORY, NO_LEADER, STEP_ASIDE_DIRECTORY, versions};
use crate::shard::data::{Activity, Life, PartitionSlot, Partitions, WRITE_CHECK_US};
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::types::{Now, PartitionId};

/// The first and the longest pause before a replica returns, in microseconds.
const PAUSE_US: (u64, u64) = (5_000_000, 320_000_000);
/// A replica that falls sick this soon after its return has relapsed, in microseconds.
const RELAPSE_US: u64 = 600_000_000;
/// A request to step aside that has had no effect is repeated after this time, in microseconds.
const REPEAT_US: u64 = 1_000_000;
/// Symptoms that are further apart belong to different stalls, in microseconds.
const SAME_STALL_US: u64 = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Symptom {
    /// Writes do not complete.
    Stalled,
    /// Appends fail, as a rule for lack of space.
    Full,
    /// A follower waits at a corrupt batch that cannot be repaired here. The replica only gives up its leadership.
    Corrupt,
}

struct Sickness {
    symptom: Symptom,
    pause_us: u64,
    /// When the replica counts as well again.
    until_us: u64,
    /// Before this time it does not ask to step aside.
    ask_us: u64,
    /// The first and the latest symptom of the current stall.
    symptoms_us: (u64, u64),
    /// Until then the leader holds `acks=1`: its request may have taken effect although it has not heard of that.
    hold_until_us: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Health {
    stalls: StallDetector,
    /// Each has a claim of [`Activity::Sickness`].
    sick: SortedMap<PartitionId, Sickness>,
    /// Replicas that have been sick: their last pause, and when it ended.
    recovered: SortedMap<PartitionId, (u64, u64)>,
    due_us: Option<u64>,
}

impl Health {
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    pub(crate) fn symptom(&self, id: PartitionId) -> Option<Symptom> {
        self.sick.get(&id).map(|sickness| sickness.symptom)
    }

    pub(crate) fn forget(&mut self, partitions: &mut Partitions, id: PartitionId) {
        if self.sick.remove(&id).is_some() {
            partitions.release(id, Activity::Sickness);
        }
        self.recovered.remove(&id);
        partitions.env_mut().aside.remove(&id);
    }

    /// Looks for writes that do not complete. Returns the slots of the replicas that have been stalled for long, and may
    /// hand over their leadership.
    pub(crate) fn check_writes(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) -> Vec<PartitionSlot> {
        let (mut writers, mut switching) = (Vec::new(), Vec::new());
        for slot in partitions.writers.take() {
            let Some(partition) = partitions.get(slot) else {
                continue;
            };
            let (log_dir, awaited) = (partition.log_dir, partition.store.awaited_write());
            let is_switching = matches!(partition.state.life(), Life::Moving(_));
            if awaited.is_some() || is_switching {
                partitions.writers.insert(now, slot);
            }
            if is_switching {
                switching.push(slot);
                // A closed log does not show that its directory completes writes.
                if awaited.is_none() {
                    continue;
                }
            }
            writers.push(Writer {
                slot,
                log_dir,
                awaited,
            });
        }
        let were_stalled = self.stalls.stalled_directories();
        self.stalls.check(&writers, &partitions.env().disks);
        self.stalls.check_switches(&switching);
        let (stalled, mut overdue) = (
            self.stalls.stalled_directories(),
            self.stalls.overdue_slots(),
        );
        log_changes(partitions.env(), &were_stalled, &stalled);
        let mut slots = overdue.clone();
        if !stalled.is_empty() {
            let affected = partitions
                .listed()
                .filter(|(_, partition)| stalled.contains(&partition.log_dir));
            slots.extend(affected.map(|(slot, _)| slot));
        }
        for slot in slots {
            self.on_symptom(partitions, now, slot, Symptom::Stalled, out);
        }
        overdue.retain(|slot| {
            let sickness = self.sick.get_mut(&partitions.slot(*slot).id);
            sickness.is_some_and(|it| it.prepare_to_leave(partitions, now, *slot, out))
        });
        overdue
    }

    pub(crate) fn on_symptom(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        symptom: Symptom,
        out: &mut Outbox,
    ) {
        let (id, now_us) = (partitions.slot(slot).id, now.monotonic_us);
        if symptom == Symptom::Corrupt && self.sick.contains_key(&id) {
            return;
        }
        let sickness = self.sick.entry(id).or_insert_with(|| {
            partitions.claim(id, Activity::Sickness);
            Sickness {
                symptom,
                pause_us: next_pause_us(self.recovered.remove(&id), symptom, now_us),
                until_us: 0,
                ask_us: 0,
                symptoms_us: (now_us, now_us),
                hold_until_us: None,
            }
        });
        let (first_us, latest_us) = sickness.symptoms_us;
        let is_same_stall = now_us <= latest_us + SAME_STALL_US;
        sickness.symptoms_us = (if is_same_stall { first_us } else { now_us }, now_us);
        sickness.symptom = symptom;
        sickness.until_us = now_us + sickness.pause_us;
        sickness.update_assignment(partitions, now, id, out);
        self.due_us.get_or_insert(now_us + WRITE_CHECK_US);
    }

    /// Lets the replicas return that are well or needed.
    pub(crate) fn review(&mut self, partitions: &mut Partitions, now: Now, out: &mut Outbox) {
        let now_us = now.monotonic_us;
        self.sick.retain(|id, sickness| {
            let has_room = sickness.symptom == Symptom::Full
                && partitions
                    .by_id(*id)
                    .is_some_and(|it| !it.store.health().is_failing());
            if has_room {
                sickness.until_us = sickness.until_us.min(now_us + PAUSE_US.0);
            }
            if now_us < sickness.until_us {
                sickness.update_assignment(partitions, now, *id, out);
                return true;
            }
            let has_asked = std::mem::take(&mut sickness.ask_us) > 0;
            if partitions.env_mut().aside.remove(id) || has_asked {
                name_directory(partitions, *id);
            }
            if let (Some(until_us), Some(slot)) = (sickness.hold_until_us, partitions.slot_of(*id))
            {
                if now_us < until_us && partitions.slot(slot).leadership.leads() {
                    return true;
                }
                partitions.hold_leader_acks(now, slot, false, out);
            }
            self.recovered.insert(*id, (sickness.pause_us, now_us));
            partitions.release(*id, Activity::Sickness);
            false
        });
        self.due_us = (!self.sick.is_empty()).then_some(now_us + WRITE_CHECK_US);
    }
}

impl Sickness {
    /// Steps aside if the other replicas can do without this one, and back in if they cannot.
    fn update_assignment(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        id: PartitionId,
        out: &mut Outbox,
    ) {
        let Some((slot, partition)) = partitions.find(id) else {
            return;
        };
        let insync_min = partition.config.insync_replicas_min as usize;
        if self.symptom == Symptom::Corrupt {
            return self.hand_over(partitions, now, slot, out);
        }
        let env = partitions.env_mut();
        let (image, me) = (env.newest_image.clone(), env.config.node_id);
        let Some((_, assigned)) = image.partition(id.topic, id.index) else {
            return;
        };
        let others = assigned.isr.iter().filter(|node| **node != me).count();
        let is_dispensable = assigned.leader != NO_LEADER
            && others >= insync_min.max(1)
            && 2 * others >= image.running_replicas(assigned)
            && image.metadata_version() >= versions::DIRECTORIES;
        if !is_dispensable {
            return step_back_in(partitions, id);
        }
        if !self.prepare_to_leave(partitions, now, slot, out) {
            return;
        }
        let env = partitions.env_mut();
        env.aside.insert(id);
        if assigned.directory_of(me) != Some(LOST_DIRECTORY) && self.ask_us <= now.monotonic_us {
            self.ask_us = now.monotonic_us + REPEAT_US;
            env.replica_news.push(ReplicaNews::Lies {
                id,
                directory: STEP_ASIDE_DIRECTORY,
            });
        }
    }

    /// Holds `acks=1`, and lets another replica lead once the followers have what was acknowledged.
    fn hand_over(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        let (id, has_uncommitted_acks) = (partition.id, partition.has_uncommitted_acks());
        let assigned = env.newest_image.partition(id.topic, id.index);
        let can_commit = assigned
            .is_some_and(|(_, it)| it.isr.len() >= partition.config.insync_replicas_min as usize);
        if !partition.leadership.leads() || has_uncommitted_acks && !can_commit {
            return;
        }
        self.hold_acks(partitions, now, slot, out);
        if !has_uncommitted_acks && self.ask_us <= now.monotonic_us {
            let env = partitions.env_mut();
            let until_us = now.monotonic_us + env.config.replication.session_timeout_ms * 1000;
            self.hold_until_us = self.hold_until_us.and(Some(until_us));
            self.ask_us = now.monotonic_us + REPEAT_US;
            env.hand_over(id);
        }
    }

    fn hold_acks(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        out: &mut Outbox,
    ) {
        let (partition, env) = partitions.slot_with_env(slot);
        if partition.leadership.waits_for_others() && self.hold_until_us.is_none() {
            let timeout_ms = env.config.replication.session_timeout_ms;
            self.hold_until_us = Some(now.monotonic_us + timeout_ms * 1000);
            partitions.hold_leader_acks(now, slot, true, out);
        }
    }

    /// Returns whether the replica may leave the ISR now. A stalled leader then holds `acks=1`, because its disk may
    /// recover before the election.
    fn prepare_to_leave(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        slot: PartitionSlot,
        out: &mut Outbox,
    ) -> bool {
        let (partition, env) = partitions.slot_with_env(slot);
        if self.symptom == Symptom::Full {
            return !partition.has_uncommitted_acks();
        }
        let (id, replication) = (partition.id, &env.config.replication);
        let assigned = env.newest_image.partition(id.topic, id.index);
        let leaves_one_copy = partition.config.insync_replicas_min <= 1
            && assigned
                .is_some_and(|(_, it)| it.isr.len() == 2 && it.isr.contains(&env.config.node_id));
        let (first_us, latest_us) = self.symptoms_us;
        let is_lagging = latest_us - first_us >= replication.lag_ms_max * 1000;
        if leaves_one_copy && !is_lagging || partition.has_uncommitted_acks() {
            return false;
        }
        self.hold_acks(partitions, now, slot, out);
        true
    }
}

/// How long a replica stays aside after its last symptom. `recovered` is its last pause, and when that ended.
fn next_pause_us(recovered: Option<(u64, u64)>, symptom: Symptom, now_us: u64) -> u64 {
    match recovered {
        Some((pause_us, ended_us))
            if symptom == Symptom::Full && now_us < ended_us + RELAPSE_US =>
        {
            (2 * pause_us).min(PAUSE_US.1)
        }
        _ => PAUSE_US.0,
    }
}

fn log_changes(env: &ShardEnv, were_stalled: &[usize], stalled: &[usize]) {
    for (log_dir, (path, _)) in env.placement.log_dirs.iter().enumerate() {
        let (path, shard) = (path.display(), env.id);
        match (were_stalled.contains(&log_dir), stalled.contains(&log_dir)) {
            (false, true) => warn!(
                "log directory {path} is stalled: no write of shard {shard} completes, so its replicas step aside where others are in sync"
            ),
            (true, false) => {
                info!("log directory {path} completes the writes of shard {shard} again");
            }
            _ => {}
        }
    }
}

fn step_back_in(partitions: &mut Partitions, id: PartitionId) {
    if partitions.env_mut().aside.remove(&id) {
        name_directory(partitions, id);
    }
}

/// Reports an online replica's log directory, even if the image shows it. This replaces a queued request to step aside,
/// which is safe only while `acks=1` is held.
fn name_directory(partitions: &mut Partitions, id: PartitionId) {
    let online = partitions.by_id(id).filter(|it| !it.store.is_offline());
    let Some(log_dir) = online.map(|partition| partition.log_dir) else {
        return;
    };
    let env = partitions.env_mut();
    let image = &env.newest_image;
    if image.has_replica(id, env.config.node_id)
        && image.metadata_version() >= versions::DIRECTORIES
    {
        let directory = env.placement.log_dirs[log_dir].1;
        env.replica_news.push(ReplicaNews::Lies { id, directory });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pauses of a replica that falls sick eight times, each so long after its return, in seconds.
    fn pauses(symptom: Symptom, healthy_us: u64) -> [u64; 8] {
        let (mut recovered, mut now_us) = (None, 0);
        [(); 8].map(|()| {
            let pause_us = next_pause_us(recovered, symptom, now_us);
            recovered = Some((pause_us, now_us + pause_us));
            now_us += pause_us + healthy_us;
            pause_us / 1_000_000
        })
    }

    #[test]
    fn pause_grows_only_while_a_full_disk_relapses() {
        assert_eq!(pauses(Symptom::Stalled, 1), [5; 8]);
        assert_eq!(pauses(Symptom::Full, 1), [5, 10, 20, 40, 80, 160, 320, 320]);
        assert_eq!(pauses(Symptom::Full, RELAPSE_US), [5; 8]);
    }
}
