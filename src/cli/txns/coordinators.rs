//! Requests to transaction coordinators.

use super::{Attempt, retry};
use crate::client::{Client, Parts, To};
use crate::failure::Failure;
use millstream::types::{NodeId, Timestamp};
use millstream::wire::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ErrorCode, FindCoordinatorRequest,
    FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse,
    ListTransactionsRequest, ListTransactionsResponse, Str,
};

/// FindCoordinator's key type for transactional ids.
const TRANSACTION: i8 = 1;
const IDS_PER_REQUEST: usize = 1000;
/// The states of a transaction whose markers are not all written.
pub(super) const OPEN_STATES: [&str; 4] = [
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
];

/// A transactional id with its current or last transaction.
#[derive(Clone)]
pub(super) struct Transaction {
    pub(super) id: String,
    pub(super) coordinator: NodeId,
    pub(super) state: String,
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) timeout_ms: i32,
    /// `None` if no transaction is open.
    pub(super) open_since: Option<Timestamp>,
    pub(super) partitions: Parts,
}

/// The transactions of all brokers that match the filters, sorted by id.
pub(super) fn list(
    client: &mut Client,
    filters: &ListTransactionsRequest<'_>,
) -> Result<Vec<Transaction>, Failure> {
    retry(client, "failed to list transactions", |client| {
        let mut all = Vec::new();
        for broker in client.brokers()? {
            let reply = client.call(To::Node(broker), filters)?;
            let response: ListTransactionsResponse = reply.body()?;
            if !response.error_code.is_none() {
                return Ok(Err(response.error_code));
            }
            if let Some(state) = response.unknown_state_filters.first() {
                return Err(Failure::new(format!("unknown transaction state '{state}'"))
                    .advise("`millstream txns list --help` names the states"));
            }
            for chunk in response.transaction_states.chunks(IDS_PER_REQUEST) {
                let ids = chunk.iter().map(|listed| listed.transactional_id.clone());
                match describe_at(client, broker, ids.collect())? {
                    Ok(described) => all.extend(described),
                    Err(error) => return Ok(Err(error)),
                }
            }
        }
        all.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(Ok(all))
    })
}

pub(super) fn describe(client: &mut Client, id: &str) -> Result<Transaction, Failure> {
    let mut described = at_coordinator(client, id, |client, coordinator| {
        describe_at(client, coordinator, vec![id.into()])
    })?;
    described.pop().ok_or_else(|| {
        Failure::missing(format!("there is no transactional id '{id}'"))
            .advise("`millstream txns list` shows the ids")
    })
}

/// Bumps the producer epoch, which aborts an ongoing transaction. Returns once its markers are written.
pub(super) fn fence(client: &mut Client, transaction: &Transaction) -> Result<(), Failure> {
    let request = InitProducerIdRequest {
        transactional_id: Some(transaction.id.as_str().into()),
        // No transaction runs at the new epoch, and every `transaction.max.timeout.ms` allows this value.
        transaction_timeout_ms: 1,
        ..Default::default()
    };
    at_coordinator(client, &transaction.id, |client, coordinator| {
        let reply = client.call(To::Node(coordinator), &request)?;
        let response: InitProducerIdResponse = reply.body()?;
        Ok(match response.error_code {
            ErrorCode::NONE => Ok(()),
            error => Err(error),
        })
    })
}

fn at_coordinator<T>(
    client: &mut Client,
    id: &str,
    attempt: impl Fn(&mut Client, NodeId) -> Attempt<T>,
) -> Result<T, Failure> {
    // Brokers that serve DescribeTransactions also serve the batched form.
    let request = FindCoordinatorRequest {
        key_type: TRANSACTION,
        coordinator_keys: vec![id.into()],
        ..Default::default()
    };
    retry(client, &format!("transactional id '{id}'"), |client| {
        let reply = client.call(To::Any, &request)?;
        let response: FindCoordinatorResponse = reply.body()?;
        match response.coordinators.first() {
            Some(found) if found.error_code.is_none() => attempt(client, NodeId(found.node_id)),
            Some(found) => Ok(Err(found.error_code)),
            None => Ok(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)),
        }
    })
}

/// Unknown ids are left out.
fn describe_at(
    client: &mut Client,
    coordinator: NodeId,
    transactional_ids: Vec<Str<'_>>,
) -> Attempt<Vec<Transaction>> {
    let reply = client.call(
        To::Node(coordinator),
        &DescribeTransactionsRequest { transactional_ids },
    )?;
    let response: DescribeTransactionsResponse = reply.body()?;
    let mut transactions = Vec::new();
    for described in response.transaction_states {
        match described.error_code {
            ErrorCode::NONE => {}
            ErrorCode::TRANSACTIONAL_ID_NOT_FOUND => continue,
            error => return Ok(Err(error)),
        }
        let is_open = OPEN_STATES.contains(&&*described.transaction_state);
        let partitions = described.topics.into_iter().map(|mut topic| {
            topic.partitions.sort_unstable();
            (topic.topic.into_owned(), topic.partitions)
        });
        transactions.push(Transaction {
            id: described.transactional_id.into_owned(),
            coordinator,
            state: described.transaction_state.into_owned(),
            producer_id: described.producer_id,
            producer_epoch: described.producer_epoch,
            timeout_ms: described.transaction_timeout_ms,
            open_since: is_open.then_some(Timestamp(described.transaction_start_time_ms)),
            partitions: partitions.collect(),
        });
    }
    Ok(Ok(transactions))
}
