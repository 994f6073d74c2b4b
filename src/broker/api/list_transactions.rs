//! ListTransactions: asks every shard, and lists the ids that the caller may describe, sorted.

use super::{Context, Head, Progress, txn_calls};
use crate::group::compile_regex;
use crate::io::Pieces;
use crate::limits::REGEX_PROGRAM_BYTES_MAX;
use crate::security::{Operation, ResourceType};
use crate::shard::Ask;
use crate::txn::{IdPattern, ListFilter, Listed, Reply, State};
use crate::types::{ProducerId, ShardId, Timestamp};
use crate::wire::{
    DecodeError, ErrorCode, ListTransactionsRequest, ListTransactionsResponse, ListedTransaction,
};
use regex::RegexBuilder;
use std::sync::Arc;

/// Valid filters that match nothing: Kafka's coordinator passes through these states without storing them.
const TRANSIENT_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// A request that waits for every shard.
struct Listing {
    head: Head,
    unknown_states: Vec<String>,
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
    let Ok(pattern) = pattern.map(compile).transpose() else {
        return Ok(refuse(head, ErrorCode::INVALID_REGULAR_EXPRESSION));
    };
    let (names, ids) = (&request.state_filters, &request.producer_id_filters);
    let states = State::ALL
        .into_iter()
        .filter(|state| names.iter().any(|name| name == state.name()));
    let filter = Arc::new(ListFilter {
        states: (!names.is_empty()).then(|| states.collect()),
        producer_ids: (!ids.is_empty()).then(|| ids.iter().copied().map(ProducerId).collect()),
        started_before: (request.duration_filter >= 0)
            .then(|| Timestamp(context.now.wall.0.saturating_sub(request.duration_filter))),
        pattern,
    });
    for shard in 0..context.shards {
        context
            .asks
            .asks
            .push((ShardId(shard), Ask::ListTransactions(filter.clone())));
    }
    let is_known = |name: &str| {
        TRANSIENT_STATES.contains(&name) || State::ALL.iter().any(|state| state.name() == name)
    };
    let listing = Listing {
        head: *head,
        unknown_states: names
            .iter()
            .filter(|name| !is_known(name))
            .map(|name| name.to_string())
            .collect(),
        listed: Ok(Vec::new()),
        missing: context.shards,
    };
    Ok(listing.wait())
}

fn compile(pattern: &str) -> Result<IdPattern, String> {
    let ascii = compile_regex(pattern)?;
    let unicode = RegexBuilder::new(&format!(r"\A(?:{pattern})\z"))
        .size_limit(REGEX_PROGRAM_BYTES_MAX)
        .dfa_size_limit(REGEX_PROGRAM_BYTES_MAX)
        .build()
        .ok();
    Ok(IdPattern { ascii, unicode })
}

fn refuse(head: &Head, error_code: ErrorCode) -> Progress {
    head.reply(&ListTransactionsResponse {
        error_code,
        ..Default::default()
    })
}

impl Listing {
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

    fn respond(self, context: &Context<'_>) -> Progress {
        let mut listed = match self.listed {
            Ok(listed) => listed,
            Err(error) => return refuse(&self.head, error),
        };
        listed.retain(|entry| {
            context.may(
                Operation::Describe,
                ResourceType::TransactionalId,
                &entry.transactional_id,
            )
        });
        listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        let states = listed.iter().map(|entry| ListedTransaction {
            transactional_id: (&*entry.transactional_id).into(),
            producer_id: entry.producer_id.0,
            transaction_state: entry.state.name().into(),
        });
        self.head.reply(&ListTransactionsResponse {
            unknown_state_filters: self.unknown_states.into_iter().map(Into::into).collect(),
            transaction_states: states.collect(),
            ..Default::default()
        })
    }
}
