//! Requests to transaction coordinators.

use super::{Attempt, retry};
use crate::client::{Client, To};
use crate::failure::Failure;
use millstream::types::NodeId;
use millstream::wire::{ErrorCode, InitProducerIdRequest, InitProducerIdResponse};
use millstream_client::internal::{CoordinatorKey, Outcome, Transaction, TransactionFilter};

const IDS_PER_REQUEST: usize = 1000;

/// The transactions of all brokers that match the filters, sorted by id.
pub(super) fn list(
    client: &mut Client,
    filters: &TransactionFilter<'_>,
) -> Result<Vec<Transaction>, Failure> {
    retry(client, "failed to list transactions", |client| {
        let mut all = Vec::new();
        for broker in client.brokers()? {
            let listed = match client.list_transactions(broker, filters)?.result() {
                Ok(listed) => listed,
                Err(error) => return Ok(Err(error)),
            };
            if let Some(state) = listed.unknown_states.first() {
                return Err(Failure::new(format!("unknown transaction state '{state}'"))
                    .advise("`millstream txns list --help` names the states"));
            }
            for ids in listed.ids.chunks(IDS_PER_REQUEST) {
                match describe_at(client, broker, ids)? {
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
        describe_at(client, coordinator, &[id])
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
    let key = CoordinatorKey::Transaction(id.into());
    retry(
        client,
        &format!("transactional id '{id}'"),
        |client| match client.find_coordinator(&key)?.result() {
            Ok(coordinator) => attempt(client, coordinator),
            Err(error) => Ok(Err(error)),
        },
    )
}

/// Unknown ids are left out.
fn describe_at(
    client: &mut Client,
    coordinator: NodeId,
    ids: &[impl AsRef<str>],
) -> Attempt<Vec<Transaction>> {
    let mut described = client.describe_transactions(To::Node(coordinator), ids)?;
    described.retain(|it| it.code != ErrorCode::TRANSACTIONAL_ID_NOT_FOUND);
    Ok(described.into_iter().map(Outcome::result).collect())
}
