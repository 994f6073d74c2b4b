//! What the handlers of transactional requests share: routing a call to its coordinator, and fetching a producer id
//! when the coordinator needs one.

use super::pending::Pending;
use super::request::{Context, Progress};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::mail::{Answer, Ask};
use crate::txn::{self, Call, End, InitProducer, Producer, Reply};
use crate::wire::ErrorCode;

/// Sends a call to the shard of its coordinator. After an error no answer will come.
pub(super) fn send(context: &mut Context<'_>, call: Call) -> Result<(), ErrorCode> {
    let id = call.transactional_id();
    if id.is_empty() {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let partition =
        txn::coordinator_partition(context.image, id).ok_or(ErrorCode::NOT_COORDINATOR)?;
    let owner = context.owner(partition);
    context.asks.asks.push((
        owner,
        Ask::Transaction {
            partition,
            call: Box::new(call),
        },
    ));
    Ok(())
}

/// Waits for the next reply of a coordinator.
pub(super) fn wait(
    resume: impl FnOnce(&mut Context<'_>, Reply) -> Progress + Send + 'static,
) -> Progress {
    Progress::Wait(Pending::boxed(|context, answer| {
        resume(context, reply(answer))
    }))
}

/// The reply in a coordinator's answer.
pub(super) fn reply(answer: Answer) -> Reply {
    match answer {
        Answer::Transaction(reply) => *reply,
        answer => unreachable!("{answer:?} is not from a transaction coordinator"),
    }
}

/// Makes a call that returns a producer id and epoch. `respond` gets [`Producer::NONE`] with an error.
pub(super) fn request_producer(
    context: &mut Context<'_>,
    call: Call,
    respond: impl FnOnce(ErrorCode, Producer) -> Progress + Send + 'static,
) -> Progress {
    if let Err(error) = send(context, call.clone()) {
        return respond(error, Producer::NONE);
    }
    wait(|context, reply| match reply {
        Reply::Producer(Ok(producer)) => respond(ErrorCode::NONE, producer),
        Reply::Producer(Err(error)) => respond(error, Producer::NONE),
        Reply::NeedsProducerId => retry_with_fresh_id(context, call, respond),
        reply => unreachable!("{reply:?} does not answer {call:?}"),
    })
}

fn retry_with_fresh_id(
    context: &mut Context<'_>,
    mut call: Call,
    respond: impl FnOnce(ErrorCode, Producer) -> Progress + Send + 'static,
) -> Progress {
    context.ask_controller(Ask::Admin(AdminAsk::ProducerId));
    Progress::Wait(Pending::boxed(move |context, answer| {
        let Answer::Admin(AdminAnswer::ProducerId(Ok(id))) = answer else {
            return respond(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, Producer::NONE);
        };
        if let Call::InitProducer(InitProducer { fresh_id, .. }) | Call::End(End { fresh_id, .. }) =
            &mut call
        {
            *fresh_id = Some(id);
        }
        request_producer(context, call, respond)
    }))
}

/// Request versions from before KIP-588 report a fenced producer as INVALID_PRODUCER_EPOCH.
pub(super) fn client_error(error: ErrorCode, knows_producer_fenced: bool) -> ErrorCode {
    match error {
        ErrorCode::PRODUCER_FENCED if !knows_producer_fenced => ErrorCode::INVALID_PRODUCER_EPOCH,
        error => error,
    }
}
