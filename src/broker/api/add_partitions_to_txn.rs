//! AddPartitionsToTxn. A transaction gets all its partitions or none. The transactions of a broker's batch (version 4
//! and later) run concurrently, except those that share a transactional id.

use super::request::{Context, Head, Progress, partition_of};
use super::{internal_topics, txn_calls};
use crate::io::Pieces;
use crate::security::Operation;
use crate::sorted::SortedMap;
use crate::txn::{AddMode, AddPartitions, Call, Producer, Reply};
use crate::types::PartitionIndex;
use crate::wire::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
    DecodeError, ErrorCode,
};
use std::collections::VecDeque;
use std::sync::Arc;

/// A request that waits for coordinators.
struct Batch {
    head: Head,
    entries: Vec<Entry>,
    /// The unanswered entries of each transactional id. The first is in flight.
    queues: SortedMap<Arc<str>, VecDeque<usize>>,
}

/// One transaction of the request, with a code for each of its partitions.
struct Entry {
    call: AddPartitions,
    codes: Vec<ErrorCode>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: AddPartitionsToTxnRequest<'_> = head.decode(&frame)?;
    if let Some(refused) = context.limit_topics(head, request.v3_and_below_topics.len()) {
        return Ok(refused);
    }
    let is_from_client = head.version < 4;
    let transactions = if is_from_client {
        vec![AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        }]
    } else if let Err(error_code) = context.authorize_cluster(Operation::ClusterAction) {
        return Ok(head.reply(&AddPartitionsToTxnResponse {
            error_code,
            ..Default::default()
        }));
    } else {
        request.transactions
    };
    let mut batch = Batch {
        head: *head,
        entries: Vec::new(),
        queues: SortedMap::new(),
    };
    for transaction in transactions {
        let (entry, is_valid) = validate(context, transaction, is_from_client);
        if is_valid {
            let queue = batch
                .queues
                .entry(entry.call.transactional_id.clone())
                .or_default();
            queue.push_back(batch.entries.len());
        }
        batch.entries.push(entry);
    }
    batch
        .queues
        .retain(|_, queue| send_next(context, queue, &mut batch.entries));
    Ok(batch.resume())
}

/// Returns the entry with the codes of a rejection, and whether it goes to the coordinator instead.
fn validate(
    context: &Context<'_>,
    transaction: AddPartitionsToTxnTransaction<'_>,
    is_from_client: bool,
) -> (Entry, bool) {
    let (mode, authorized) = if is_from_client {
        (
            AddMode::Add,
            context.authorize_transactional_id(Operation::Write, &transaction.transactional_id),
        )
    } else if transaction.verify_only {
        (AddMode::Verify, Ok(()))
    } else {
        (AddMode::AddImplicitly, Ok(()))
    };
    let mut is_valid = authorized.is_ok();
    let (mut partitions, mut codes) = (Vec::new(), Vec::new());
    for requested in transaction.topics {
        let name: Arc<str> = requested.name.into();
        let topic = authorized.and_then(|()| {
            if !is_from_client {
                context
                    .image
                    .topic(&name)
                    .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            } else if internal_topics::is_internal(&name) {
                Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
            } else {
                context.topic(Operation::Write, &name)
            }
        });
        for index in requested.partitions {
            let error = topic.and_then(|topic| partition_of(topic, index)).err();
            is_valid &= error.is_none();
            codes.push(error.unwrap_or(ErrorCode::OPERATION_NOT_ATTEMPTED));
            partitions.push((name.clone(), PartitionIndex(index)));
        }
    }
    let call = AddPartitions {
        transactional_id: transaction.transactional_id.into(),
        producer: Producer::new(transaction.producer_id, transaction.producer_epoch),
        partitions,
        mode,
    };
    (Entry { call, codes }, is_valid)
}

/// Returns whether an entry of the queue is in flight afterwards.
fn send_next(
    context: &mut Context<'_>,
    queue: &mut VecDeque<usize>,
    entries: &mut [Entry],
) -> bool {
    while let Some(entry) = queue.front().map(|index| &mut entries[*index]) {
        match txn_calls::send(context, Call::AddPartitions(entry.call.clone())) {
            Ok(()) => return true,
            Err(error) => entry.codes.fill(error),
        }
        queue.pop_front();
    }
    false
}

impl Batch {
    fn resume(mut self) -> Progress {
        if self.queues.is_empty() {
            return self.respond();
        }
        txn_calls::wait(move |context, reply| {
            let Reply::Partitions(id, codes) = reply else {
                unreachable!("{reply:?} does not answer AddPartitions")
            };
            let queue = self.queues.get_mut(&id).expect("a call is in flight");
            self.entries[queue.pop_front().expect("no queue is empty")].codes = codes;
            if !send_next(context, queue, &mut self.entries) {
                self.queues.remove(&id);
            }
            self.resume()
        })
    }

    fn respond(&self) -> Progress {
        let version = self.head.version;
        let results = self.entries.iter().map(|entry| AddPartitionsToTxnResult {
            transactional_id: (&*entry.call.transactional_id).into(),
            topic_results: entry.topic_results(version),
        });
        let mut response = AddPartitionsToTxnResponse::default();
        if version < 4 {
            response.results_by_topic_v3_and_below =
                results.flat_map(|result| result.topic_results).collect();
        } else {
            response.results_by_transaction = results.collect();
        }
        self.head.reply(&response)
    }
}

impl Entry {
    fn topic_results(&self, version: i16) -> Vec<AddPartitionsToTxnTopicResult<'_>> {
        let mut codes = self.codes.iter();
        let topics = self
            .call
            .partitions
            .chunk_by(|a, b| Arc::ptr_eq(&a.0, &b.0))
            .map(|partitions| {
                let results = partitions
                    .iter()
                    .zip(codes.by_ref())
                    .map(|((_, index), code)| AddPartitionsToTxnPartitionResult {
                        partition_index: index.0,
                        partition_error_code: txn_calls::client_error(*code, version >= 2),
                    });
                AddPartitionsToTxnTopicResult {
                    name: (&*partitions[0].0).into(),
                    results_by_partition: results.collect(),
                }
            });
        topics.collect()
    }
}
