//! One coordinator's page of ListGroups or ListTransactions.

use super::runtime::StateMachine;
use crate::mail::{Answer, Page, PageAsk, PageFilter};
use crate::shard::data::Partitions;
use crate::types::PartitionId;
use crate::wire::ErrorCode;
use crate::{group, txn};
use std::sync::Arc;

pub(crate) fn list_page(partitions: &mut Partitions, id: PartitionId, ask: &PageAsk) -> Answer {
    let (after, limit) = (ask.after.as_deref(), ask.limit);
    match &ask.filter {
        PageFilter::Groups(filter) => {
            let list = |it: &group::Coordinator| it.list_page(filter, after, limit);
            Answer::GroupPage(page(partitions, id, list))
        }
        PageFilter::Transactions(filter) => {
            let list = |it: &txn::Coordinator| it.list_page(filter, after, limit);
            Answer::TransactionPage(page(partitions, id, list))
        }
    }
}

/// Fails while the coordinator is loading, because the listing would be incomplete.
fn page<M: StateMachine, T>(
    partitions: &mut Partitions,
    partition: PartitionId,
    list: impl FnOnce(&M) -> (Vec<T>, Option<Arc<str>>),
) -> Box<Page<T>> {
    let is_leaving = partitions.env().is_leaving;
    let runtime = partitions.find(partition).and_then(|(_, it)| it.runtime());
    let (entries, next) = match runtime.map(|runtime| runtime.machine().map(list)) {
        _ if is_leaving => (Err(ErrorCode::COORDINATOR_NOT_AVAILABLE), None),
        Some(Ok((entries, next))) => (Ok(entries), next),
        None | Some(Err(ErrorCode::NOT_COORDINATOR)) => (Ok(Vec::new()), None),
        Some(Err(error)) => (Err(error), None),
    };
    Box::new(Page {
        partition,
        entries,
        next,
    })
}
