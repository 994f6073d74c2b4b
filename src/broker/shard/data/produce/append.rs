//! Appends valid batches to the log: directly, or from the head of the append queue.

use super::Recipient;
use super::queue::{PauseReason, Records};
use super::rejections::refuse;
use crate::batch::{Checked, TimestampType};
use crate::io::Pieces;
use crate::log::{AppendOrigin, Refused};
use crate::mail::{Outbox, Produced};
use crate::mutation::{Mutation, planted};
use crate::shard::data::partitions::{PartitionSlot, Partitions, occupied};
use crate::shard::data::waiters::{Acks, Appended, PendingAck};
use crate::store::{Admitted, Rejected};
use crate::types::{Now, Timestamp};
use crate::wire::ErrorCode;

impl Partitions {
    /// Queues the new batches of a partition that is at rest, and rejects its markers, while its log is compared with the
    /// remote tier. The partition is not at rest until [`Partitions::resume_appends`] or [`Partitions::cancel_appends`].
    pub(crate) fn pause_appends(&mut self, slot: PartitionSlot) {
        let queue = &mut self.slot(slot).append_queue;
        debug_assert!(queue.is_empty(), "the partition is not at rest");
        queue.pause(PauseReason::RemoteTierCheck);
    }

    /// Ends [`Partitions::pause_appends`], and appends the queued batches.
    pub(crate) fn resume_appends(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        let queue = &mut self.slot(slot).append_queue;
        if queue.resume(PauseReason::RemoteTierCheck) {
            self.append_ready(now, slot, out);
            self.wake(slot);
        }
    }

    /// Ends [`Partitions::pause_appends`], and has the producers of the queued batches look for the leader.
    pub(crate) fn cancel_appends(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        let queue = &mut self.slot(slot).append_queue;
        if queue.is_paused_by(PauseReason::RemoteTierCheck) {
            queue.cancel_all(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            self.resume_appends(now, slot, out);
        }
    }

    /// Appends or rejects the queued batches up to the first entry that blocks the queue.
    pub(super) fn append_ready(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        while let Some(ready) = self.slot(slot).append_queue.pop_ready() {
            let partition = occupied(&mut self.slots, slot);
            let (recipient, cancellation) = (ready.batch.recipient(), ready.batch.cancellation());
            if cancellation.is_none() && ready.result.is_ok() && partition.store.is_shut() {
                self.park_or_reject(slot, ready, out);
                continue;
            }
            let rejection = match (cancellation, ready.result) {
                (Some(error), _) => Produced::refused(error),
                (None, Err(fault)) => self.reject_batch(now, slot, &fault, 0),
                (None, Ok(Records { checked, .. }))
                    if self
                        .verifications
                        .overtakes_retry(partition, &checked.header) =>
                {
                    Produced::refused(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
                }
                (
                    None,
                    Ok(Records {
                        checked,
                        mut pieces,
                    }),
                ) => {
                    self.append(now, slot, &recipient, &checked, &mut pieces, out);
                    continue;
                }
            };
            self.responses.add(recipient.place, rejection, out);
        }
    }

    /// Gives a batch its offsets and hands it to the store. The response waits for the write or the commit, as `acks` says.
    #[inline(always)]
    pub(super) fn append(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        recipient: &Recipient,
        checked: &Checked,
        pieces: &mut Pieces,
        out: &mut Outbox,
    ) {
        let Recipient { place, acks } = *recipient;
        let partition = occupied(&mut self.slots, slot);
        if !partition.leadership.leads() {
            // The leader has stepped down while the batch was queued.
            let moved = Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            return self.responses.add(place, moved, out);
        }
        let (late_starts, log) = (&mut self.verifications.late_starts, partition.store.log());
        if late_starts.concerns(log, &checked.header)
            && let Err(deferred) =
                late_starts.admit(now, partition.id, partition.epoch, log, &checked.header)
        {
            return self.responses.add(place, deferred, out);
        }
        let bytes = pieces.len() as u64;
        let (store, epoch) = (&mut partition.store, partition.epoch);
        let appended = store.append_from(AppendOrigin::Client, checked, pieces, epoch, now);
        if partition.claim_drive() {
            self.to_drive.push(slot);
        }
        let admitted = match appended {
            Ok(admitted) => {
                let records = admitted.last.0 - admitted.base.0 + 1;
                partition.traffic.messages_in += records as u64;
                self.metrics.records_in += records as u64;
                partition.traffic.bytes_in += bytes;
                self.gathered_bytes += bytes;
                admitted
            }
            // The batch only looks like one that a mirror has copied. Its producer starts over with a new epoch.
            Err(Rejected::Refused(Refused::Duplicate {
                base_offset,
                append_time,
                ..
            })) if self.env.newest_image.producer_id_floor() > 0
                && partition
                    .collides_with_copied(base_offset, append_time == checked.max_timestamp) =>
            {
                let refused = Produced::refused(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
                return self.responses.add(place, refused, out);
            }
            // A retry gets the response of the original batch, and waits for its commit.
            Err(Rejected::Refused(Refused::Duplicate {
                base_offset,
                last_offset,
                append_time,
                ..
            })) => Admitted {
                base: base_offset,
                last: last_offset,
                append_time: match checked.timestamp_type {
                    TimestampType::CreateTime => Timestamp::NONE,
                    TimestampType::LogAppendTime => append_time,
                },
            },
            Err(Rejected::Offline) => {
                let failed = Produced::refused(ErrorCode::KAFKA_STORAGE_ERROR);
                return self.responses.add(place, failed, out);
            }
            Err(Rejected::Closing) => {
                let elsewhere = Produced::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER);
                return self.responses.add(place, elsewhere, out);
            }
            Err(Rejected::Refused(refused)) => {
                partition.traffic.produces_failed += 1;
                let mut produced = refuse(&refused);
                produced.log_start = partition.store.log().log_start();
                self.record_rejected_append(now, slot, &refused, bytes);
                return self.responses.add(place, produced, out);
            }
        };
        let log = partition.store.log();
        let appended = Appended {
            base: admitted.base,
            append_time: admitted.append_time,
            log_start: log.log_start(),
        };
        let reached = match acks {
            Acks::All { .. } => log.high_watermark(),
            Acks::Leader => partition.answered_end(now, &self.announced),
        };
        if admitted.last < reached || planted(Mutation::AcknowledgedBeforeWritten) {
            return self
                .responses
                .add(place, appended.result(ErrorCode::NONE), out);
        }
        let ack = PendingAck {
            last: admitted.last,
            since_us: now.monotonic_us,
            place,
            acks,
            appended,
        };
        match partition.leadership.waits_for_others() {
            true => self.await_commit(slot, ack, out),
            false => partition.waiters.insert(ack),
        }
    }
}
