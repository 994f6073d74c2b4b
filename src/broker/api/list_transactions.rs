//! ListTransactions: asks every shard, and lists the ids that the caller may describe, sorted.

use super::id_pattern::IdPattern;
use super::request::{Context, Head, Progress};
use super::{listing, txn_calls};
use crate::io::Pieces;
use crate::mail::Ask;
use crate::security::{Operation, ResourceType};
use crate::txn::{ListFilter, Listed, Reply, State};
use crate::types::{ProducerId, ShardId, Timestamp};
use crate::wire::{
    DecodeError, ErrorCode, ListTransactionsRequest, ListTransactionsResponse, ListedTransaction,
};
use millstream_formats::internal::ColdSort;
use std::sync::Arc;

/// Valid filters that match nothing: Kafka's coordinator passes through these states without storing them.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// A request that waits for every shard.
struct Gathering {
    head: Head,
    unknown_states: Vec<String>,
    pattern: Option<IdPattern>,
    listed: Result<Vec<Listed>, ErrorCode>,
    missing: u16,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: ListTransactionsRequest<'_> = head.decode(&frame)?;
    let pattern = request
        .transactional_id_pattern
        .as_deref()
        .filter(|pattern| !pattern.is_empty());
    let Ok(pattern) = pattern.map(IdPattern::new).transpose() else {
        return Ok(refuse(head, ErrorCode::INVALID_REGULAR_EXPRESSION));
    };
    let (names, ids) = (&request.state_filters, &request.producer_id_filters);
    let states = State::ALL
        .into_iter()
        .filter(|state| names.iter().any(|name| name == state.name()));
    let filter = Arc::new(ListFilter::new(
        (!names.is_empty()).then(|| states.collect()),
        (!ids.is_empty()).then(|| ids.iter().copied().map(ProducerId).collect()),
        (request.duration_filter >= 0)
            .then(|| Timestamp(context.now.wall.0.saturating_sub(request.duration_filter))),
    ));
    for shard in 0..context.shards {
        context
            .asks
            .asks
            .push((ShardId(shard), Ask::ListTransactions(filter.clone())));
    }
    let is_known = |name: &str| {
        TRANSIENT_STATES.contains(&name) || State::ALL.iter().any(|state| state.name() == name)
    };
    let gathering = Gathering {
        head: *head,
        unknown_states: names
            .iter()
            .filter(|name| !is_known(name))
            .map(|name| name.to_string())
            .collect(),
        pattern,
        listed: Ok(Vec::new()),
        missing: context.shards,
    };
    Ok(gathering.wait())
}

fn refuse(head: &Head, error_code: ErrorCode) -> Progress {
    head.reply(&ListTransactionsResponse {
        error_code,
        ..Default::default()
    })
}

impl Gathering {
    fn wait(mut self) -> Progress {
        txn_calls::wait(move |context, reply| {
            let Reply::Listed(part) = reply else {
                unreachable!("{reply:?} is not a listing")
            };
            match (&mut self.listed, part) {
                (Ok(listed), Ok(part)) => listed.extend(part),
                (_, Err(error)) => self.listed = Err(error),
                (Err(_), Ok(_)) => {}
            }
            self.missing -= 1;
            if self.missing > 0 {
                self.wait()
            } else {
                self.respond(context)
            }
        })
    }

    fn respond(self, context: &mut Context<'_>) -> Progress {
        let (head, mut pattern) = (self.head, self.pattern);
        let mut listed = match self.listed {
            Ok(listed) => listed,
            Err(error) => return refuse(&head, error),
        };
        listed.cold_sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        let empty = ListTransactionsResponse {
            unknown_state_filters: self.unknown_states.into_iter().map(Into::into).collect(),
            ..Default::default()
        };
        listing::respond(
            context,
            &head,
            empty,
            listed,
            move |context, listing, entry, _| {
                let id = &*entry.transactional_id;
                if !context.may(Operation::Describe, ResourceType::TransactionalId, id) {
                    return;
                }
                let matches = listing
                    .check_room()
                    .map_err(|limit| limit.message)
                    .and_then(|()| {
                        pattern
                            .as_mut()
                            .map_or(Ok(true), |pattern| pattern.matches(id, listing))
                    });
                match matches {
                    Ok(true) => listing.push(&ListedTransaction {
                        transactional_id: id.into(),
                        producer_id: entry.producer_id.0,
                        transaction_state: entry.state.name().into(),
                    }),
                    Ok(false) => {}
                    Err(limit) => {
                        let refused = ListTransactionsResponse {
                            error_code: ErrorCode::POLICY_VIOLATION,
                            ..Default::default()
                        };
                        listing.fail(head.refuse(&refused, limit));
                    }
                }
            },
        )
    }
}
