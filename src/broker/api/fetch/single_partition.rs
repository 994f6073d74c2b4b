//! Fetch of one partition outside of a session: the shorter way from [`wire::SingleFetch`], and to the answer where
//! that tells of no error. What lies between is any fetch's.

use super::session::{FINAL_EPOCH, Key};
use super::{Access, Fetch, FetchPart, SessionPart, Terms, replicas};
use crate::api::request::{Context, Head, Progress, isolation, partition_of};
use crate::io::Pieces;
use crate::limits;
use crate::log::Isolation;
use crate::mail::ReadPart;
use crate::net::{Part, Parts, Reply};
use crate::security::Operation;
use crate::types::{Few, LeaderEpoch, Offset, Uuid};
use crate::wire::{self, ApiKey, ErrorCode, SingleFetched, SingleTopic};
use std::sync::Arc;

/// Begins such a request, and tells its version.
#[inline]
pub(in crate::api) fn begin(context: &mut Context<'_>, frame: &Pieces) -> Option<(i16, Progress)> {
    let bytes = frame.first_chunk();
    let request = wire::SingleFetch::read(bytes).filter(|_| bytes.len() == frame.len())?;
    // It may name a rack.
    if !context.is_as_before(&request.head) || context.config.replication.sends_to_racks {
        return None;
    }
    let isolation = isolation(request.isolation_level)?;
    let topic = context.lone_topic(&request.topic)?;
    if !context.may_use_topic(Operation::Read, topic) {
        return None;
    }
    let partition = partition_of(topic, request.partition).ok()?;
    let key = match request.topic {
        SingleTopic::Id(topic_id) => Key {
            topic: Arc::default(),
            topic_id,
            partition: request.partition,
        },
        SingleTopic::Name(_) => Key {
            topic: topic.name.clone(),
            topic_id: Uuid::ZERO,
            partition: request.partition,
        },
    };
    let bytes_max = (request.max_bytes.max(0) as u64).min(context.config.fetch_bytes_max);
    let part = FetchPart {
        key,
        target: Ok(ReadPart {
            index: 0,
            partition,
            offset: Offset(request.offset),
            bytes_max: (request.partition_max_bytes.max(0) as u64).min(bytes_max),
            epoch: LeaderEpoch(request.leader_epoch),
        }),
        replica: (LeaderEpoch::UNKNOWN, Offset::UNKNOWN),
        result: None,
        appended: None,
        is_held_back: false,
        session: SessionPart::default(),
    };
    let terms = Terms {
        isolation,
        replicas: replicas(request.head.version, FINAL_EPOCH),
        follower: None,
        access: Access::PerTopic,
        bytes_max,
        min_bytes: request.min_bytes,
        max_wait_ms: request.max_wait_ms,
        session_id: 0,
        incremental: false,
    };
    let head = Head::of_lone(ApiKey::FETCH, &request.head);
    let progress = terms.begin(context, &head, Few::from_buf([part]));
    Some((request.head.version, progress))
}

impl Fetch {
    /// The answer to a fetch of one partition outside of a session, if it tells of no error and no aborted
    /// transaction, and nobody counts its bytes before it leaves.
    pub(super) fn lone_reply(&mut self, context: &mut Context<'_>) -> Option<Reply> {
        let [part] = &self.parts[..] else { return None };
        let (Ok(target), Some(result)) = (&part.target, &part.result) else {
            return None;
        };
        let is_plain = self.session_id == 0
            && self.sent.is_none()
            && self.follower.is_none()
            && result.error == ErrorCode::NONE
            && result.aborted.is_empty()
            && result.elsewhere.is_none();
        if !is_plain {
            return None;
        }
        let range = part.allowed(self.bytes_max, true);
        let length = range.as_ref().map_or(0, |range| range.length);
        if length > 0 {
            context.metrics.bytes_out(target.partition.topic, length);
            context.record_transfer(target.partition, length);
        }
        let fetched = SingleFetched {
            version: self.head.version,
            correlation_id: self.head.correlation_id,
            topic: match part.key.topic_id {
                Uuid::ZERO => SingleTopic::Name(part.key.topic.as_bytes()),
                id => SingleTopic::Id(id),
            },
            partition: part.key.partition,
            high_watermark: result.high_watermark,
            last_stable: result.last_stable,
            log_start: result.log_start,
            reads_committed: self.isolation == Isolation::ReadCommitted,
            records: length as usize,
        };
        let mut memory = context.pool.lend_for_read(limits::REPLY_BYTES_USUAL);
        let mut records_at = fetched.write(&mut memory);
        let range = range.map(|range| {
            let (base_offset, range) = part.split_base_offset(range);
            if let Some(field) = &base_offset {
                // The frame has only zeros after the records: the ends of its structures.
                let length = memory.len() + field.len();
                memory.resize(length, 0);
                memory[records_at..][..field.len()].copy_from_slice(field);
                records_at += field.len();
            }
            range
        });
        let mut bytes = memory.split();
        context.pool.give_back_read(memory, false);
        let Some(range) = range else {
            return Some(Reply::from(bytes.freeze()));
        };
        let behind = bytes.split_off(records_at);
        let mut parts = Parts::new();
        parts.push(Part::Bytes(bytes.freeze()));
        parts.push(Part::File(range));
        if !behind.is_empty() {
            parts.push(Part::Bytes(behind.freeze()));
        }
        Some(Reply::from(parts))
    }
}
