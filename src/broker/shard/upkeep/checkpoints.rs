//! What a partition's shard has written to the checkpoints, which shard 0 keeps.

use crate::mail::{ControlMessage, CutLog, HighWatermark, Outbox};
use crate::shard::data::{Activity, PartitionSlot, Partitions};
use crate::store::Remembered;
use crate::types::{Now, Offset, PartitionId};

/// The recovery point of a flush reaches shard 0 so much later at most, in milliseconds.
const REPORT_MS: u64 = 1_000;

/// A log of this shard is durable up to there, which shard 0 writes down.
pub(crate) fn durable(
    partitions: &mut Partitions,
    slot: PartitionSlot,
    recovery_point: Offset,
    out: &mut Outbox,
) {
    let partition = partitions.slot(slot);
    if partition.state.has_lowered_checkpoints() {
        return;
    }
    let mail = ControlMessage::Durable {
        log_dir: partition.log_dir,
        topic: partition.topic.clone(),
        partition: partition.id,
        recovery_point,
    };
    out.send_control(mail);
}

/// A sync has moved a log's recovery point. Shard 0 learns of a sealed segment at once, and of flushes from a timer.
#[inline]
pub(crate) fn recovery_point_moved(
    partitions: &mut Partitions,
    now: Now,
    slot: PartitionSlot,
    recovery_point: Offset,
    out: &mut Outbox,
) {
    let (partition, env) = partitions.slot_with_env(slot);
    if recovery_point <= partition.store.log().active_segment().base
        || !partition.state.is_serving()
    {
        return durable(partitions, slot, recovery_point, out);
    }
    let delay_ms = REPORT_MS.min(env.config.recovery_point_checkpoint_ms.into());
    partitions
        .flushes
        .report_by(slot, now.monotonic_us + delay_ms * 1000);
}

/// Sends the current recovery points of the logs that were flushed, which may have been truncated or replaced since.
pub(crate) fn report_recovery_points(partitions: &mut Partitions, out: &mut Outbox) {
    for slot in partitions.flushes.take_unreported() {
        if let Some(partition) = partitions.get(slot)
            && partition.state.is_serving()
            && !partition.state.is_running(Activity::Reopen)
        {
            let log = partition.store.log();
            let recovery_point = log.flushed().min(log.log_end());
            durable(partitions, slot, recovery_point, out);
        }
    }
}

/// Makes the start of a log durable without waiting for the checkpoint's interval.
pub(crate) fn checkpoint_log_start(
    partitions: &mut Partitions,
    slot: PartitionSlot,
    out: &mut Outbox,
) {
    let from = partitions.env().id;
    let partition = partitions.slot(slot);
    let log_start = partition.store.log().log_start();
    if partition.store.durable_log_start() < log_start {
        let request = ControlMessage::WriteLogStart {
            from,
            log_dir: partition.log_dir,
            partition: partition.id,
            log_start,
        };
        out.send_control(partition.log_start());
        out.send_control(request);
    }
    partitions.wake_readers(slot, out);
}

/// Suspends appends to a log that was just opened while its checkpoints point beyond its end. After a crash, new
/// records at those offsets would be taken for synced, committed or compacted.
pub(crate) fn correct_checkpoints(
    partitions: &mut Partitions,
    id: PartitionId,
    remembered: Remembered,
    out: &mut Outbox,
) {
    let from = partitions.env().id;
    let (slot, partition) = partitions.find(id).expect("just adopted");
    let end = partition.store.log().log_end();
    let entries = [
        remembered.recovery_point,
        remembered.high_watermark,
        remembered.cleaned,
    ];
    if entries.iter().any(|entry| *entry > end) {
        partition.store.suspend_appends();
        let log = CutLog {
            log_dir: partition.log_dir,
            topic: partition.topic.clone(),
            partition: id,
            at: end,
        };
        let request = ControlMessage::Lower {
            from,
            slot: slot.0,
            log,
        };
        out.send_control(request);
    }
}
/// Tells shard 0 how far partitions with several replicas are committed: a follower that starts again may lead.
pub(crate) fn tell_high_watermarks(partitions: &mut Partitions, out: &mut Outbox) {
    let slots = partitions
        .replica_timers_mut()
        .take_uncheckpointed()
        .into_iter();
    let changed = slots.filter_map(|slot| partitions.get(slot));
    let changed =
        changed.filter(|it| it.leadership.is_shared() && !it.state.has_lowered_checkpoints());
    let marks = changed.map(|partition| HighWatermark {
        log_dir: partition.log_dir,
        topic: partition.topic.clone(),
        partition: partition.id,
        offset: partition.store.log().high_watermark(),
    });
    let mail = ControlMessage::HighWatermarks(marks.collect());
    out.send_control(mail);
}
