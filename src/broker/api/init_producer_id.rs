//! InitProducerId (KIP-98, KIP-360). An idempotent producer always gets a new id; a transactional one asks its
//! coordinator.

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use super::txn_calls;
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::io::Pieces;
use crate::mail::Ask;
use crate::security::Operation;
use crate::txn::{Call, InitProducer, Producer};
use crate::wire::{DecodeError, ErrorCode, InitProducerIdRequest, InitProducerIdResponse};

/// A request that waits for a producer id.
pub struct InitProducerId {
    head: Head,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: InitProducerIdRequest<'_> = head.decode(&frame)?;
    let head = *head;
    if let Err(error) = check(context, &request) {
        return Ok(respond(&head, error, Producer::NONE));
    }
    if let Some(id) = request.transactional_id {
        let expected = Producer::new(request.producer_id, request.producer_epoch);
        let call = Call::InitProducer(InitProducer {
            transactional_id: id.into(),
            timeout_ms: request.transaction_timeout_ms,
            expected: (expected != Producer::NONE).then_some(expected),
            fresh_id: None,
        });
        return Ok(txn_calls::request_producer(
            context,
            call,
            move |error, producer| respond(&head, error, producer),
        ));
    }
    context.ask_controller(Ask::Admin(AdminAsk::ProducerId));
    Ok(Progress::Wait(Pending::InitProducerId(InitProducerId {
        head,
    })))
}

impl InitProducerId {
    /// Here is the id, or why there is none.
    pub(super) fn answered(self, answer: AdminAnswer) -> Progress {
        match answer {
            AdminAnswer::ProducerId(Ok(id)) => {
                respond(&self.head, ErrorCode::NONE, Producer::new(id.0, 0))
            }
            AdminAnswer::ProducerId(Err(error)) => respond(&self.head, error, Producer::NONE),
            answer => unreachable!("nobody asked for {answer:?}"),
        }
    }
}

fn check(context: &Context<'_>, request: &InitProducerIdRequest<'_>) -> Result<(), ErrorCode> {
    let id = request.transactional_id.as_deref();
    match id {
        Some(id) => context.authorize_transactional_id(Operation::Write, id)?,
        None => context.authorize_idempotent_write()?,
    }
    if id == Some("") || (request.producer_id == -1) != (request.producer_epoch == -1) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let timeouts_ms = 1..=context.config.transaction_timeout_ms_max;
    if id.is_some() && !timeouts_ms.contains(&request.transaction_timeout_ms) {
        return Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT);
    }
    Ok(())
}

fn respond(head: &Head, error: ErrorCode, producer: Producer) -> Progress {
    head.reply(&InitProducerIdResponse {
        error_code: txn_calls::client_error(error, head.version >= 4),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0,
        ..Default::default()
    })
}
