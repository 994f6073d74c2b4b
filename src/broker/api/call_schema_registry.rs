//! CallSchemaRegistry: hands a request of the REST API to this broker's schema registry.
//!
//! The registry checks the rights of the connection's user, as it does for those of its own listener.

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::mail::{Answer, Ask, RegistryCall, RegistryReply};
use crate::wire::DecodeError;
use millstream_formats::internal::{CallSchemaRegistryRequest, CallSchemaRegistryResponse};

/// The registry's largest body, with room for the rest of the request.
const FRAME_BYTES_MAX: usize = (2 << 20) + (64 << 10);

#[cold]
pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    if context.config.registry_address().is_none() {
        return Ok(reply(head, RegistryReply::default()));
    }
    if frame.len() > FRAME_BYTES_MAX {
        let refusal = RegistryReply::error(413, "The request is too large");
        return Ok(reply(head, refusal));
    }
    let request: CallSchemaRegistryRequest<'_> = head.decode(&frame)?;
    let call = RegistryCall {
        principal: context.session.principal().clone(),
        address: context.session.peer,
        method: request.method.to_string(),
        target: request.target.to_string(),
        body: request.body.to_vec(),
    };
    let own_shard = context.session.request.shard;
    (context.asks.asks).push((own_shard, Ask::SchemaRegistry(Box::new(call))));
    let head = *head;
    Ok(Progress::Wait(Pending::boxed(
        move |_, answer| match answer {
            Answer::SchemaRegistry(response) => reply(&head, *response),
            answer => unreachable!("CallSchemaRegistry did not request {answer:?}"),
        },
    )))
}

fn reply(head: &Head, response: RegistryReply) -> Progress {
    head.reply(&CallSchemaRegistryResponse {
        status: response.status as i16,
        body: response.body.into(),
    })
}
