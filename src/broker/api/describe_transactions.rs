//! DescribeTransactions: asks the coordinator of each distinct id in turn, and omits topics that the caller may not
//! describe.

use super::{Context, Head, Progress, txn_calls};
use crate::io::Pieces;
use crate::security::{Operation, ResourceType};
use crate::sorted::SortedSet;
use crate::txn::{Call, Described, Reply};
use crate::wire::{
    DecodeError, DescribeTransactionsRequest, DescribeTransactionsResponse, DescribedTransaction,
    DescribedTransactionTopic, ErrorCode,
};
use std::sync::Arc;

/// A request that waits for coordinators.
struct Describe {
    head: Head,
    ids: Vec<Arc<str>>,
    results: Vec<Result<Described, ErrorCode>>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeTransactionsRequest<'_> = head.decode(&frame)?;
    // Repeating the id of a large transaction must not multiply the response.
    let mut seen = SortedSet::new();
    let ids = request
        .transactional_ids
        .iter()
        .map(|id| &**id)
        .filter(|id| seen.insert(*id));
    let describe = Describe {
        head: *head,
        ids: ids.map(Arc::from).collect(),
        results: Vec::new(),
    };
    Ok(describe.resume(context))
}

impl Describe {
    fn resume(mut self, context: &mut Context<'_>) -> Progress {
        while let Some(id) = self.ids.get(self.results.len()) {
            let authorized = context.authorize_transactional_id(Operation::Describe, id);
            if let Err(error) =
                authorized.and_then(|()| txn_calls::send(context, Call::Describe(id.clone())))
            {
                self.results.push(Err(error));
                continue;
            }
            return txn_calls::wait(move |context, reply| {
                let Reply::Described(result) = reply else {
                    unreachable!("{reply:?} does not answer Describe")
                };
                self.results.push(result);
                self.resume(context)
            });
        }
        let states = self
            .ids
            .iter()
            .zip(&self.results)
            .map(|(id, result)| match result {
                Ok(described) => transaction_state(context, id, described),
                Err(error) => DescribedTransaction {
                    error_code: *error,
                    transactional_id: (&**id).into(),
                    ..Default::default()
                },
            });
        self.head.reply(&DescribeTransactionsResponse {
            transaction_states: states.collect(),
            ..Default::default()
        })
    }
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
