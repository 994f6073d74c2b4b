//! CallMirrors: hands a request to this broker's mirror service.

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::mail::{Answer, Ask, MirrorRequest};
use crate::metadata::{Refusal, Resource, is_mirror_setting};
use crate::security::Operation;
use crate::wire::{DecodeError, ErrorCode};
use millstream_client::internal::MirrorReply;
use millstream_formats::internal::{CallMirrorsRequest, CallMirrorsResponse};

/// A definition with inline certificates is the largest request.
const FRAME_BYTES_MAX: usize = 256 << 10;

#[cold]
pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    if frame.len() > FRAME_BYTES_MAX {
        let why = format!("The request has more than {FRAME_BYTES_MAX} bytes.");
        return Ok(reply(head, Err((ErrorCode::INVALID_REQUEST, why))));
    }
    let request: CallMirrorsRequest<'_> = head.decode(&frame)?;
    let request = MirrorRequest {
        document: request.document.to_vec(),
        may_alter: context.may_on_cluster(Operation::AlterConfigs),
    };
    let own_shard = context.session.request.shard;
    (context.asks.asks).push((own_shard, Ask::Mirrors(Box::new(request))));
    let head = *head;
    Ok(Progress::Wait(Pending::boxed(
        move |_, answer| match answer {
            Answer::Mirrors(response) => reply(&head, *response),
            answer => unreachable!("CallMirrors did not request {answer:?}"),
        },
    )))
}

pub(super) fn denied(head: &Head, _: &Pieces) -> Result<Progress, DecodeError> {
    let why = "Mirrors need DescribeConfigs on the cluster.".to_owned();
    Ok(reply(
        head,
        Err((ErrorCode::CLUSTER_AUTHORIZATION_FAILED, why)),
    ))
}

fn reply(head: &Head, response: MirrorReply) -> Progress {
    head.reply(&match response {
        Ok(document) => CallMirrorsResponse {
            document: document.into(),
            ..Default::default()
        },
        Err((error_code, why)) => CallMirrorsResponse {
            error_code,
            error_message: Some(Refusal::new(error_code, why).message.into()),
            ..Default::default()
        },
    })
}

/// Requires AlterConfigs on the cluster for a topic's mirror settings. They let the topic read the source with the
/// mirror's credentials, so rights on the topic alone are not enough.
pub(super) fn authorize_settings<'a>(
    context: &Context<'_>,
    mut names: impl Iterator<Item = &'a str>,
) -> Result<(), Refusal> {
    let Some(name) = names.find(|name| is_mirror_setting(Resource::TOPIC, name)) else {
        return Ok(());
    };
    let refusal = |error| {
        Refusal::new(
            error,
            format!("Changing {name} requires AlterConfigs on the cluster."),
        )
    };
    context
        .authorize_cluster(Operation::AlterConfigs)
        .map_err(refusal)
}
