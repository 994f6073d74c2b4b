//! DescribeTransactions: asks the coordinator of each distinct id in turn, and omits topics that the caller may not
//! describe.

use super::listing::{self, Listing};
use super::request::{Context, Head, Progress};
use super::{repeats, txn_calls};
use crate::io::Pieces;
use crate::mail::Answer;
use crate::security::{Operation, ResourceType};
use crate::txn::{Call, Described, Reply};
use crate::wire::{
    DecodeError, DescribeTransactionsRequest, DescribeTransactionsResponse, DescribedTransaction,
    DescribedTransactionTopic, ErrorCode,
};
use std::sync::Arc;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeTransactionsRequest<'_> = head.decode(&frame)?;
    // Repeating the id of a large transaction must not multiply the response.
    let ids: Vec<Arc<str>> = repeats::distinct(&request.transactional_ids)
        .map(Arc::from)
        .collect();
    let empty = DescribeTransactionsResponse::default();
    Ok(listing::respond(context, head, empty, ids, describe))
}

fn describe(
    context: &mut Context<'_>,
    listing: &mut Listing,
    id: &mut Arc<str>,
    answer: Option<Answer>,
) {
    let result = match answer.map(txn_calls::reply) {
        Some(Reply::Described(result)) => result,
        Some(reply) => unreachable!("{reply:?} does not answer Describe"),
        None => {
            let sent = listing
                .check_room()
                .map_err(|limit| limit.code)
                .and_then(|()| context.authorize_transactional_id(Operation::Describe, id))
                .and_then(|()| txn_calls::send(context, Call::Describe(id.clone())));
            let Err(error) = sent else { return };
            Err(error)
        }
    };
    listing.push(&match &result {
        Ok(described) => transaction_state(context, id, described),
        Err(error) => DescribedTransaction {
            error_code: *error,
            transactional_id: (&**id).into(),
            ..Default::default()
        },
    });
}

fn transaction_state<'a>(
    context: &Context<'_>,
    id: &'a str,
    described: &'a Described,
) -> DescribedTransaction<'a> {
    let topics = described
        .partitions
        .chunk_by(|a, b| a.0 == b.0)
        .map(|partitions| DescribedTransactionTopic {
            topic: (&*partitions[0].0).into(),
            partitions: partitions.iter().map(|(_, index)| index.0).collect(),
        });
    DescribedTransaction {
        error_code: ErrorCode::NONE,
        transactional_id: id.into(),
        transaction_state: described.state.name().into(),
        transaction_timeout_ms: described.timeout_ms,
        transaction_start_time_ms: described.started.0,
        producer_id: described.producer.id.0,
        producer_epoch: described.producer.epoch.0,
        topics: topics
            .filter(|topic| context.may(Operation::Describe, ResourceType::Topic, &topic.topic))
            .collect(),
    }
}
