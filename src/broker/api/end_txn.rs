//! EndTxn: answered when the decision is committed. The markers follow.

use super::request::{Context, Head, Progress};
use super::txn_calls;
use crate::io::Pieces;
use crate::security::Operation;
use crate::txn::{Call, End, Outcome, Producer};
use crate::wire::{DecodeError, EndTxnRequest, EndTxnResponse};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: EndTxnRequest<'_> = head.decode(&frame)?;
    let head = *head;
    let respond = move |error, producer: Producer| {
        head.reply(&EndTxnResponse {
            error_code: txn_calls::client_error(error, head.version >= 2),
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            ..Default::default()
        })
    };
    if let Err(error) =
        context.authorize_transactional_id(Operation::Write, &request.transactional_id)
    {
        return Ok(respond(error, Producer::NONE));
    }
    let call = Call::End(End {
        transactional_id: request.transactional_id.into(),
        producer: Producer::new(request.producer_id, request.producer_epoch),
        outcome: if request.committed {
            Outcome::Commit
        } else {
            Outcome::Abort
        },
        bumps_epoch: head.version >= 5,
        fresh_id: None,
    });
    Ok(txn_calls::request_producer(context, call, respond))
}
