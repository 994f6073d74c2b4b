//! AddOffsetsToTxn: adds the group's partition of `__consumer_offsets` to the transaction.

use super::request::{Context, Head, Progress};
use super::{internal_topics, txn_calls};
use crate::io::Pieces;
use crate::metadata::{OFFSETS_TOPIC_NAME, coordinating_partition};
use crate::security::Operation;
use crate::txn::{AddMode, AddPartitions, Call, Producer, Reply};
use crate::wire::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, DecodeError, ErrorCode};

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: AddOffsetsToTxnRequest<'_> = head.decode(&frame)?;
    let head = *head;
    let respond = move |error| {
        head.reply(&AddOffsetsToTxnResponse {
            error_code: txn_calls::client_error(error, head.version >= 2),
            ..Default::default()
        })
    };
    if let Err(error) = send(context, request) {
        return Ok(respond(error));
    }
    Ok(txn_calls::wait(move |_, reply| match reply {
        Reply::Partitions(_, codes) => respond(codes[0]),
        reply => unreachable!("{reply:?} does not answer AddPartitions"),
    }))
}

fn send(context: &mut Context<'_>, request: AddOffsetsToTxnRequest<'_>) -> Result<(), ErrorCode> {
    context.authorize_transactional_id(Operation::Write, &request.transactional_id)?;
    context.authorize_group(Operation::Read, &request.group_id)?;
    let index = match internal_topics::coordinator(context, &request.group_id) {
        Ok((_, partition)) => partition.index,
        // The producer's FindCoordinator, which comes next, creates the topic.
        Err(_) => {
            coordinating_partition(&request.group_id, context.config.offsets_topic_partitions)
        }
    };
    let call = AddPartitions {
        transactional_id: request.transactional_id.into(),
        producer: Producer::new(request.producer_id, request.producer_epoch),
        partitions: vec![(OFFSETS_TOPIC_NAME.into(), index)],
        mode: AddMode::Add,
    };
    txn_calls::send(context, Call::AddPartitions(call))
}
