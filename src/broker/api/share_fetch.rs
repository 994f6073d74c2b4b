//! ShareFetch: opens or continues a share session, acknowledges records and acquires more. Batches leave by sendfile.

use super::leaders::Leaders;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use super::share_requests::{ShareRequest, current_leader, endpoints, error_of};
use super::share_sessions::{self, FINAL_EPOCH, INITIAL_EPOCH, ShareSession};
use super::throttle;
use crate::io::Pieces;
use crate::metadata::Refusal;
use crate::net::{Part, Parts, Reply};
use crate::share::Budget;
use crate::types::{Few, PartitionId};
use crate::wire::{DecodeError, ErrorCode, Records};
use millstream_formats::internal::{
    ShareAcquiredRecords, ShareFetchPartitionResponse, ShareFetchRequest, ShareFetchResponse,
    ShareFetchTopicResponse,
};
use std::sync::Arc;

/// `ShareAcquireMode` (KIP-1206).
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

/// Roughly what a response takes for a partition, besides its records.
const PARTITION_HEADER_BYTES: usize = 64;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: ShareFetchRequest<'_> = head.decode(&frame)?;
    if let Some(refused) = context.limit_topics(
        head,
        request.topics.len() + request.forgotten_topics_data.len(),
    ) {
        return Ok(refused);
    }
    let wait_us = request.max_wait_ms.max(0) as u64 * 1000;
    let session = match enter_session(context, &request) {
        Ok(session) => session,
        // As in Kafka: clients ask again at once.
        Err(refusal) if refusal.code == ErrorCode::SHARE_SESSION_LIMIT_REACHED => {
            let (head, due_us) = (*head, context.now.monotonic_us + wait_us);
            return Ok(Progress::Wait(Pending::at(due_us, move |_| {
                refuse(&head, refusal)
            })));
        }
        Err(refusal) => return Ok(refuse(head, refusal)),
    };
    let mut pending = ShareRequest::new(head, session.clone());
    pending.acknowledge(context, &request.topics, request.is_renew_ack);
    if request.share_session_epoch == FINAL_EPOCH {
        share_sessions::close(context, &session);
    } else if !request.is_renew_ack {
        let bytes_max = (request.max_bytes.max(0) as u64)
            .min(context.config.fetch_bytes_max)
            .min(throttle::fetch_bytes_max(context).map_or(u64::MAX, |bytes| bytes.max(1)));
        let budget = Budget {
            records: request.max_records.into(),
            bytes: bytes_max as i64,
            range_length: request.batch_size.into(),
            is_strict: request.share_acquire_mode == RECORD_LIMIT,
            is_unused: true,
        };
        pending.fetch(
            context,
            budget,
            bytes_max.min(request.min_bytes.max(0) as u64),
            wait_us,
        );
    }
    Ok(pending.progress(context))
}

/// Checks the request as a whole and applies it to its session.
fn enter_session(
    context: &mut Context<'_>,
    request: &ShareFetchRequest<'_>,
) -> Result<Arc<ShareSession>, Refusal> {
    let (group, member_id) = share_sessions::identify(
        context,
        request.group_id.as_deref(),
        request.member_id.as_deref(),
    )?;
    let invalid = |why: &str| Err(Refusal::new(ErrorCode::INVALID_REQUEST, why));
    if request.is_renew_ack
        && [
            request.max_bytes,
            request.min_bytes,
            request.max_records,
            request.max_wait_ms,
        ] != [0; 4]
    {
        return invalid(
            "MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0 if IsRenewAck is set.",
        );
    }
    if !matches!(request.share_acquire_mode, BATCH_OPTIMIZED | RECORD_LIMIT) {
        return invalid("Unknown share acquire mode.");
    }
    let named = || {
        request
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(move |it| (topic.topic_id, it)))
    };
    let session = match request.share_session_epoch {
        INITIAL_EPOCH
            if named().any(|(_, partition)| !partition.acknowledgement_batches.is_empty()) =>
        {
            return invalid("A request that opens a share session cannot acknowledge records.");
        }
        INITIAL_EPOCH => share_sessions::open(context, group, member_id)?,
        epoch => share_sessions::advance(context, group, member_id, epoch)?,
    };
    let added =
        named().map(|(topic, partition)| PartitionId::new(topic, partition.partition_index));
    share_sessions::add(context, &session, added)?;
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|index| PartitionId::new(topic.topic_id, *index))
    });
    share_sessions::forget(context, &session, forgotten.collect());
    Ok(session)
}

fn refuse(head: &Head, refusal: Refusal) -> Progress {
    let result = Err::<(), _>(refusal);
    let (error_code, error_message) = error_of(&result);
    head.reply(&ShareFetchResponse {
        error_code,
        error_message,
        ..Default::default()
    })
}

pub(super) fn respond(context: &mut Context<'_>, request: &ShareRequest) -> Progress {
    let mut leaders = Leaders::default();
    let mut topics = Few::<ShareFetchTopicResponse<'_>>::new();
    for (&id, part) in request.parts.iter() {
        let (error_code, error_message) = error_of(&part.fetched);
        let (acknowledge_error_code, acknowledge_error_message) = error_of(&part.acknowledged);
        let bytes = part.fetched.as_ref().map_or(0, |delivery| delivery.bytes());
        if bytes > 0 {
            context.record_transfer(id, bytes);
            context.metrics.bytes_out(id.topic, bytes);
        }
        let acquired = part
            .fetched
            .iter()
            .flat_map(|delivery| &delivery.acquired)
            .map(|range| ShareAcquiredRecords {
                first_offset: range.first.0,
                last_offset: range.last.0,
                delivery_count: range.delivery_count,
            });
        let any_error = if error_code == ErrorCode::NONE {
            acknowledge_error_code
        } else {
            error_code
        };
        let partition = ShareFetchPartitionResponse {
            partition_index: id.index.0,
            error_code,
            error_message,
            acknowledge_error_code,
            acknowledge_error_message,
            current_leader: current_leader(context, &mut leaders, id, any_error),
            records: Records::Hole(bytes as usize),
            acquired_records: acquired.collect(),
        };
        match topics.last_mut() {
            Some(topic) if topic.topic_id == id.topic => topic.partitions.push(partition),
            _ => topics.push(ShareFetchTopicResponse {
                topic_id: id.topic,
                partitions: Few::from_buf([partition]),
            }),
        }
    }
    let response = ShareFetchResponse {
        acquisition_lock_timeout_ms: request.lock_duration_ms,
        responses: topics,
        node_endpoints: endpoints(&leaders),
        ..Default::default()
    };
    let frame = match request.head.encode_from(
        context.pool,
        request.parts.len() * PARTITION_HEADER_BYTES,
        &response,
    ) {
        Ok(frame) => frame,
        Err(why) => return Progress::Disconnect(why),
    };
    let deliveries = request
        .parts
        .values()
        .flat_map(|part| &part.fetched)
        .filter(|it| !it.batches.is_empty());
    let (mut bytes, mut at) = (frame.bytes.freeze(), 0);
    let mut parts = Parts::new();
    for (hole, delivery) in frame
        .holes
        .iter()
        .filter(|hole| hole.length > 0)
        .zip(deliveries)
    {
        parts.push(Part::Bytes(bytes.split_to(hole.at - at)));
        parts.extend(delivery.batches.iter().cloned().map(Part::File));
        at = hole.at;
    }
    parts.push(Part::Bytes(bytes));
    Progress::Reply(Reply {
        refusal: frame.refusal,
        ..Reply::from(parts)
    })
}
