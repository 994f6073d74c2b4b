//! Keeps the in-sync sets of led partitions in line with the metadata and with their followers' progress.

use super::silence::check_silence;
use crate::mail::Outbox;
use crate::metadata::{self, Image};
use crate::replica::LeadershipConfig;
use crate::shard::data::push::Pusher;
use crate::shard::data::{Leadership, PartitionSlot, Partitions};
use crate::types::Now;
use std::ops::Range;

/// The shortest time between two checks of a partition's followers, in microseconds.
const FOLLOWERS_PAUSE_US: u64 = 10_000;

/// A leader takes in what the metadata say of its followers and its settings, in the epoch in which it leads.
pub(super) fn take_followers(
    partitions: &mut Partitions,
    now: Now,
    slot: PartitionSlot,
    assigned: &metadata::Partition,
    image: &Image,
    out: &mut Outbox,
) {
    let config = leadership_config(partitions, slot);
    if let Leadership::Leading(leadership) = &mut partitions.slot(slot).leadership
        && leadership.leader_epoch() == assigned.leader_epoch
    {
        leadership.configure(now, config);
        leadership.install(now, assigned, image);
        let changes = leadership.take_changes();
        partitions.metrics_mut().in_sync_sets_changed(changes);
        // A follower may have been removed or registered again, and a consumer may have a nearer replica.
        partitions.invalidate_subscriptions(slot, out);
        Pusher(partitions).review_followers(slot);
        partitions.commit(now, slot, out);
        partitions.want_change(now, slot);
    }
}

pub(super) fn leadership_config(
    partitions: &mut Partitions,
    slot: PartitionSlot,
) -> LeadershipConfig {
    let min_insync = partitions.slot(slot).config.insync_replicas_min;
    LeadershipConfig {
        lag_ms_max: u32::try_from(partitions.env().config.replication.lag_ms_max)
            .unwrap_or(u32::MAX),
        min_insync: u16::try_from(min_insync).unwrap_or(u16::MAX),
    }
}

/// Brokers or their settings have changed, though nothing was said of the partitions themselves. Where this broker
/// leads, replicas may join the in-sync set now or not any more, and `min.insync.replicas` may be another.
pub(crate) fn meet_brokers(
    partitions: &mut Partitions,
    now: Now,
    slots: Range<u32>,
    image: &Image,
    out: &mut Outbox,
) {
    for slot in slots.map(PartitionSlot) {
        let Some(partition) = partitions.get(slot) else {
            continue;
        };
        if let Leadership::Leading(_) = partition.leadership
            && let Some((_, assigned)) = image.partition(partition.id.topic, partition.id.index)
        {
            take_followers(partitions, now, slot, assigned, image, out);
        }
    }
}

/// Followers may have fallen behind, or a change may have to be asked for again.
pub(crate) fn look_after_followers(partitions: &mut Partitions, now: Now, out: &mut Outbox) {
    check_silence(partitions, now);
    let config = partitions.env().config.clone();
    for slot in partitions.replica_timers_mut().take_isr_checks(&config) {
        let Some(partition) = partitions.get_mut(slot) else {
            continue;
        };
        let Leadership::Leading(leadership) = &mut partition.leadership else {
            continue;
        };
        let Some(due_us) = leadership.poll_timeout() else {
            continue;
        };
        if due_us <= now.monotonic_us {
            leadership.handle_timeout(now);
            partitions.commit(now, slot, out);
            partitions.want_change(now, slot);
        }
        let next_us = due_us.max(now.monotonic_us + FOLLOWERS_PAUSE_US);
        partitions
            .replica_timers_mut()
            .schedule_isr_check(now, slot, next_us);
    }
}
