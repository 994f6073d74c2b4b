//! Appends transaction markers to the partitions that this shard leads. A marker is acknowledged like a produce
//! with acks=all.

use super::READ_ONLY;
use super::queue::PauseReason;
use crate::batch::{Checked, Header, TimestampType};
use crate::config;
use crate::io::Pieces;
use crate::log::Fenced;
use crate::mail::{MarkerPart, Outbox, Produced};
use crate::shard::data::partitions::{PartitionSlot, Partitions};
use crate::shard::data::waiters::{Acks, Appended, PendingAck, Place};
use crate::store::Rejected;
use crate::types::{Now, Offset, ReturnTo};
use crate::wire::ErrorCode;

/// How long a marker waits for followers. It is below Kafka's default request timeout, so that a coordinator gets
/// the results of the other markers in its request.
const REPLICATION_TIMEOUT_MS: i32 = 15_000;

impl Partitions {
    pub(crate) fn write_markers(
        &mut self,
        now: Now,
        from: ReturnTo,
        parts: &[MarkerPart],
        out: &mut Outbox,
    ) {
        let gather = self.responses.open_markers(from, parts.len());
        let acks = Acks::new(-1, REPLICATION_TIMEOUT_MS, now);
        for part in parts {
            let place = Place::Marker {
                gather,
                index: part.index,
            };
            match self.append_marker(now, part, acks) {
                Ok((slot, offset)) => {
                    if let Some(coordinator) = &mut self.slot(slot).groups {
                        coordinator.on_marker(&part.marker, offset);
                    }
                    self.invalidate_verification(now, slot, &part.marker, out);
                    let ack = PendingAck {
                        last: offset,
                        since_us: now.monotonic_us,
                        place,
                        acks,
                        appended: Appended::MARKER,
                    };
                    self.await_commit(slot, ack, out);
                }
                Err(error) => self.responses.add(place, Produced::refused(error), out),
            }
        }
    }

    /// Returns the partition's slot and the marker's offset.
    fn append_marker(
        &mut self,
        now: Now,
        part: &MarkerPart,
        acks: Acks,
    ) -> Result<(PartitionSlot, Offset), ErrorCode> {
        let (slot, partition) = self.leading(part.partition)?;
        if partition.is_copy() {
            return Err(READ_ONLY);
        }
        partition.leadership.accepts(acks)?;
        // No connection keeps the logs open for the markers of a local coordinator.
        if partition.state.has_pending_role()
            || partition
                .append_queue
                .is_paused_by(PauseReason::RemoteTierCheck)
            || partition
                .groups
                .as_ref()
                .is_some_and(|it| !it.accepts_marker())
            || self.env.is_leaving
        {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let partition = self.slot(slot);
        let origin = match partition.store.log().check_marker(&part.marker) {
            Ok(origin) => origin,
            Err(Fenced::Producer) => return Err(ErrorCode::INVALID_PRODUCER_EPOCH),
            Err(Fenced::Coordinator) => return Err(ErrorCode::TRANSACTION_COORDINATOR_FENCED),
        };
        let bytes = part.marker.encode(now.wall);
        let checked = Checked {
            header: Header::read(&bytes).expect("a batch starts with a header"),
            size: bytes.len(),
            max_timestamp: now.wall,
            timestamp_type: match partition.config.timestamp_type {
                config::TimestampType::CreateTime => TimestampType::CreateTime,
                config::TimestampType::LogAppendTime => TimestampType::LogAppendTime,
            },
            has_doubtful_times: false,
        };
        let admitted = partition
            .store
            .append_from(
                origin,
                &checked,
                &mut Pieces::from(&bytes[..]),
                partition.epoch,
                now,
            )
            .map_err(|rejected| match rejected {
                Rejected::Offline => ErrorCode::KAFKA_STORAGE_ERROR,
                Rejected::Closing => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                Rejected::Refused(_) => ErrorCode::RECORD_LIST_TOO_LARGE,
            })?;
        partition.traffic.messages_in += 1;
        partition.traffic.bytes_in += bytes.len() as u64;
        self.note_drive(slot);
        Ok((slot, admitted.last))
    }
}
