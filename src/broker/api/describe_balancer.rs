//! DescribeBalancer: the active controller's plan and progress, through any broker.
//!
//! The request needs Describe on the cluster. The document names a topic only if the caller may describe it.

use super::forwarded;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::mail::{Answer, Ask, BalancerAsk};
use crate::metadata::Refusal;
use crate::security::{Operation, ResourceType};
use crate::wire::{DecodeError, ErrorCode};
use millstream_client::internal::BalancerStatus;
use millstream_formats::internal::{DescribeBalancerRequest, DescribeBalancerResponse};

#[cold]
pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let DescribeBalancerRequest { dry_run } = head.decode(&frame)?;
    if forwarded::has_others(context) {
        forwarded::ask(context, frame.to_vec().into());
    } else {
        let ask = Ask::Balancer(Box::new(BalancerAsk::Describe { dry_run }));
        context.ask_controller(ask);
    }
    let head = *head;
    Ok(Progress::Wait(Pending::boxed(
        move |context, answer| match answer {
            Answer::Balancer(status) => match *status {
                Ok(status) => reply(context, &head, status),
                Err(refusal) => refuse(&head, refusal),
            },
            Answer::Forwarded(Some(response)) => forwarded::relay(response),
            Answer::Forwarded(None) => {
                let why = "No controller of the cluster answers.";
                refuse(&head, Refusal::new(ErrorCode::REQUEST_TIMED_OUT, why))
            }
            answer => unreachable!("DescribeBalancer did not request {answer:?}"),
        },
    )))
}

pub(super) fn denied(head: &Head, _: &Pieces) -> Result<Progress, DecodeError> {
    let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    Ok(refuse(
        head,
        Refusal::new(code, "Cluster authorization failed."),
    ))
}

fn reply(context: &Context<'_>, head: &Head, mut status: BalancerStatus) -> Progress {
    let listed = status.moves.len();
    (status.moves).retain(|it| context.may(Operation::Describe, ResourceType::Topic, &it.topic));
    status.moves_omitted += (listed - status.moves.len()) as u64;
    let document = serde_json::to_vec(&status).expect("the document has only strings as keys");
    head.reply(&DescribeBalancerResponse {
        document: document.into(),
        ..Default::default()
    })
}

fn refuse(head: &Head, refusal: Refusal) -> Progress {
    head.reply(&DescribeBalancerResponse {
        error_code: refusal.code,
        error_message: Some(refusal.message.into()),
        ..Default::default()
    })
}
