//! ListTransactions: asks every coordinator, and lists the ids that the caller may describe, sorted.

use super::coordinator_pages::{Awaited, Pages};
use super::id_pattern::IdPattern;
use super::listing;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::mail::{Answer, PageFilter};
use crate::security::{Operation, ResourceType};
use crate::txn::{ListFilter, Listed, State, TOPIC_NAME};
use crate::types::{ProducerId, Timestamp};
use crate::wire::{
    DecodeError, ErrorCode, ListTransactionsRequest, ListTransactionsResponse, ListedTransaction,
};
use std::sync::Arc;

/// Valid filters that match nothing: Kafka's coordinator passes through these states without storing them.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// A request that waits for the coordinators.
struct Gathering {
    head: Head,
    unknown_states: Vec<String>,
    pattern: Option<IdPattern>,
    pages: Pages<Listed>,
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
        pages: Pages::new(context, TOPIC_NAME, PageFilter::Transactions(filter)),
    };
    Ok(gathering.ask(context))
}

fn refuse(head: &Head, error_code: ErrorCode) -> Progress {
    head.reply(&ListTransactionsResponse {
        error_code,
        ..Default::default()
    })
}

impl Gathering {
    fn ask(mut self, context: &mut Context<'_>) -> Progress {
        self.pages.ask(context);
        self.proceed(context)
    }

    fn proceed(mut self, context: &mut Context<'_>) -> Progress {
        Progress::Wait(match self.pages.awaited() {
            Awaited::Page => Pending::boxed(move |context, answer| {
                let Answer::TransactionPage(page) = answer else {
                    unreachable!("{answer:?} is not a listing")
                };
                self.pages.add(*page);
                self.proceed(context)
            }),
            Awaited::Turn => Pending::next_turn(context.now, |context| self.ask(context)),
            Awaited::Nothing => return self.respond(context),
        })
    }

    fn respond(self, context: &mut Context<'_>) -> Progress {
        let (head, mut pattern) = (self.head, self.pattern);
        let mut listed = match self.pages.merge(|entry| &entry.transactional_id) {
            Ok(listed) => listed,
            Err(error) => return refuse(&head, error),
        };
        let empty = ListTransactionsResponse {
            unknown_state_filters: self.unknown_states.into_iter().map(Into::into).collect(),
            ..Default::default()
        };
        listing::respond(
            context,
            &head,
            empty,
            listed.items(),
            move |context, listing, _, _| {
                let entry = listed.pop();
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
