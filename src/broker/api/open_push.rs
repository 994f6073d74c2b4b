//! OpenPush: turns a follower's connection into a push link (`shard/data/push`).

use super::request::{Context, Head, Progress, partition_of};
use crate::io::Pieces;
use crate::security::Operation;
use crate::types::{NodeId, ShardId};
use crate::wire::{DecodeError, ErrorCode};
use millstream_formats::internal::{OpenPushRequest, OpenPushResponse};

/// What a follower has asked for.
#[derive(Debug)]
pub(crate) struct PushSession {
    pub(crate) follower: NodeId,
    pub(crate) window_bytes: i32,
    pub(crate) heartbeat_ms: i32,
    /// Where the connection migrates.
    pub(crate) shard: ShardId,
    /// The link, from the first frame on.
    pub(crate) link: Option<u32>,
    /// The ACLs under which the follower was last authorized.
    grants_epoch: u64,
}

#[cold]
pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: OpenPushRequest<'_> = head.decode(&frame)?;
    let shard = match find_shard(context, &request) {
        Ok(shard) => shard,
        Err(error) => return Ok(refuse(head, error)),
    };
    context.session.is_follower = true;
    context.session.push = Some(Box::new(PushSession {
        follower: NodeId(request.replica_id),
        window_bytes: request.window_bytes,
        heartbeat_ms: request.heartbeat_ms,
        shard,
        link: None,
        grants_epoch: context.grants_epoch(),
    }));
    Ok(head.reply(&OpenPushResponse {
        error_code: ErrorCode::NONE,
        shard: shard.0.into(),
    }))
}

fn find_shard(context: &Context<'_>, request: &OpenPushRequest<'_>) -> Result<ShardId, ErrorCode> {
    if !context.config.is_push_enabled() {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    if (request.cluster_id.as_deref()).is_some_and(|id| *id != *context.identity.cluster_id) {
        return Err(ErrorCode::INCONSISTENT_CLUSTER_ID);
    }
    let topic = context.image.topic_by_id(request.topic_id);
    let topic = topic.ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    Ok(context.owner(partition_of(topic, request.partition)?))
}

pub(super) fn denied(head: &Head, _: &Pieces) -> Result<Progress, DecodeError> {
    Ok(refuse(head, ErrorCode::CLUSTER_AUTHORIZATION_FAILED))
}

fn refuse(head: &Head, error_code: ErrorCode) -> Progress {
    head.reply(&OpenPushResponse {
        error_code,
        shard: -1,
    })
}

/// Whether the follower may send another frame. Each needs what a Fetch request does: a login that has not expired, and
/// CLUSTER_ACTION.
#[inline]
pub(crate) fn is_authorized(context: &mut Context<'_>) -> bool {
    let epoch = context.grants_epoch();
    let push = context.session.push.as_mut();
    let previous = push.map(|push| std::mem::replace(&mut push.grants_epoch, epoch));
    context.session.login.is_valid(context.now)
        && (previous == Some(epoch) || context.authorize_cluster(Operation::ClusterAction).is_ok())
}
