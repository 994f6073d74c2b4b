//! Fills the response of a fetch that has found records with those of its other partitions, on all of their shards.

use super::{ShareContext, Shares, answer};
use crate::mail::{
    Ask, Delivery, Mail, Outbox, ShareAsk, ShareCollection, ShareFetch, ShareOutcome,
};
use crate::metadata::Refusal;
use crate::share::Budget;
use crate::types::{Few, PartitionId, ReturnTo};
use std::sync::Arc;

/// Answers a claimed fetch, unless it has records and room for more. `budget` is what is left.
pub(super) fn answer_or_collect(
    out: &mut Outbox,
    (from, fetch): (ReturnTo, &Arc<ShareFetch>),
    lock_duration_ms: Option<i32>,
    parts: Vec<(PartitionId, Result<Delivery, Refusal>)>,
    budget: Budget,
) {
    let partitions: usize = fetch.owners.iter().map(|(_, ids)| ids.len()).sum();
    let has_records = parts.iter().any(|(_, part)| part.is_ok());
    if !has_records || budget.is_spent() || parts.len() == partitions {
        return answer(out, from, lock_duration_ms, ShareOutcome::Fetched(parts));
    }
    let collection = Box::new(ShareCollection {
        fetch: fetch.clone(),
        hop: 0,
        budget,
        parts: parts.into_iter().collect(),
        unready: Few::new(),
        lock_duration_ms,
    });
    forward(out, from, collection);
}

fn forward(out: &mut Outbox, from: ReturnTo, collection: Box<ShareCollection>) {
    let fetch = &collection.fetch;
    match fetch.owners.get(collection.hop) {
        Some(&(shard, _)) if !collection.budget.is_spent() && !fetch.is_cancelled() => {
            let ask = Ask::Share(ShareAsk::Collect(collection));
            out.mail.push_back((shard, Mail::Ask { from, ask }));
        }
        _ => answer(
            out,
            from,
            collection.lock_duration_ms,
            ShareOutcome::Collected(collection),
        ),
    }
}

impl Shares {
    pub(super) fn collect(
        &mut self,
        context: &mut ShareContext<'_>,
        from: ReturnTo,
        mut collection: Box<ShareCollection>,
    ) {
        let fetch = collection.fetch.clone();
        for &id in &fetch.owners[collection.hop].1 {
            if collection.budget.is_spent() || fetch.is_cancelled() {
                break;
            }
            if collection.parts.contains_key(&id) || self.has_moved(context.partitions, id) {
                continue;
            }
            self.make_room(context, 1);
            let number = match self.enter(context, &fetch.member, id) {
                Ok(number) => number,
                Err(refusal) => {
                    collection.parts.insert(id, Err(refusal));
                    continue;
                }
            };
            let entry = self.entries.get_mut(number).expect("it was just entered");
            if fetch.waits {
                entry.delivery.forget_expired_batches(context.now);
            }
            // Members that have waited come first.
            entry.serve_waiters(context);
            if entry.has_records(context, 0).is_some() {
                if let Some(delivery) =
                    entry.acquire(context, &fetch.member, &mut collection.budget)
                {
                    collection.parts.insert(id, Ok(delivery));
                }
            } else if let Some(failure) = &entry.delivery.failure {
                collection.parts.insert(id, Err(failure.clone()));
            } else if entry.is_unready() {
                collection.unready.push(id);
            }
            self.advance(context, number);
        }
        collection.hop += 1;
        forward(context.out, from, collection);
    }
}
