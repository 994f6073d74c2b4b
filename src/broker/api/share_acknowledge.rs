//! ShareAcknowledge: acknowledges records in an open share session, or closes it.

use super::leaders::Leaders;
use super::request::{Context, Head, Progress};
use super::share_requests::{ShareRequest, current_leader, endpoints, error_of};
use super::share_sessions::{self, FINAL_EPOCH};
use crate::io::Pieces;
use crate::types::Few;
use crate::wire::DecodeError;
use millstream_formats::internal::{
    ShareAcknowledgePartitionResponse, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: ShareAcknowledgeRequest<'_> = head.decode(&frame)?;
    if let Some(refused) = context.limit_topics(head, request.topics.len()) {
        return Ok(refused);
    }
    let epoch = request.share_session_epoch;
    let session = share_sessions::identify(
        context,
        request.group_id.as_deref(),
        request.member_id.as_deref(),
    )
    .and_then(|(group, member_id)| share_sessions::advance(context, group, member_id, epoch));
    let Ok(session) = session else {
        let (error_code, error_message) = error_of(&session);
        return Ok(head.reply(&ShareAcknowledgeResponse {
            error_code,
            error_message,
            ..Default::default()
        }));
    };
    let mut pending = ShareRequest::new(head, session.clone());
    pending.acknowledge(context, &request.topics, request.is_renew_ack);
    if epoch == FINAL_EPOCH {
        share_sessions::close(context, &session);
    }
    Ok(pending.progress(context))
}

pub(super) fn respond(context: &mut Context<'_>, request: &ShareRequest) -> Progress {
    let mut leaders = Leaders::default();
    let mut topics = Few::<ShareAcknowledgeTopicResponse<'_>>::new();
    for (&id, part) in request.parts.iter() {
        let (error_code, error_message) = error_of(&part.acknowledged);
        let partition = ShareAcknowledgePartitionResponse {
            partition_index: id.index.0,
            error_code,
            error_message,
            current_leader: current_leader(context, &mut leaders, id, error_code),
        };
        match topics.last_mut() {
            Some(topic) if topic.topic_id == id.topic => topic.partitions.push(partition),
            _ => topics.push(ShareAcknowledgeTopicResponse {
                topic_id: id.topic,
                partitions: Few::from_buf([partition]),
            }),
        }
    }
    let response = ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: request.lock_duration_ms,
        responses: topics,
        node_endpoints: endpoints(&leaders),
        ..Default::default()
    };
    request.head.reply_from(context.pool, &response)
}
