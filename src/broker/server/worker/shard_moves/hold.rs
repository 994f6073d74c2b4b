//! The asks that wait for a moving partition, on the shard of their connection.
//!
//! An ask that names other partitions too is split. Those go on at once, and the request gets one answer for both halves.

use crate::mail::{Answer, Ask, HoldScope, Mail, Outbox, Share};
use crate::mutation::bug::Bug;
use crate::sorted::SortedMap;
use crate::types::{Desk, Few, PartitionId, ReturnTo, ShardId};

#[derive(Default)]
pub(in crate::server::worker) struct Holds {
    current: Option<(PartitionId, HoldScope)>,
    /// In the order of their requests.
    held: Vec<Held>,
    /// By ticket: who waits for an ask that was split, and the answer to one half.
    splits: SortedMap<u64, (ReturnTo, Option<Answer>)>,
}

struct Held {
    /// `None` for the partition's owner.
    to: Option<ShardId>,
    from: ReturnTo,
    ask: Ask,
}

impl Holds {
    #[inline]
    pub(in crate::server::worker) fn is_holding(&self) -> bool {
        self.current.is_some()
    }

    #[cfg(feature = "mutations")]
    pub(super) fn is_held(&self, partition: PartitionId) -> bool {
        self.current.is_some_and(|(held, _)| held == partition)
    }

    pub(super) fn begin(&mut self, partition: PartitionId, scope: HoldScope) {
        let before = self.current.replace((partition, scope));
        assert!(
            before.is_none_or(|(held, _)| held == partition),
            "one partition moves at a time"
        );
    }

    /// Takes what has to wait out of a request's asks. The halves of a split one are answered at [`Desk::Console`], under a
    /// ticket from `next_ticket`.
    #[cold]
    #[inline(never)]
    pub(in crate::server::worker) fn intercept(
        &mut self,
        from: ReturnTo,
        asks: &mut Few<(ShardId, Ask)>,
        next_ticket: &mut u64,
        out: &mut Outbox,
    ) {
        let Some((partition, scope)) = self.current else {
            return;
        };
        for (to, mut ask) in std::mem::take(asks) {
            if scope == HoldScope::Produces && !ask.is_produce() {
                asks.push((to, ask));
                continue;
            }
            match ask.split_off(partition) {
                Share::Nothing if ask.lists_partitions() => self.held.push(Held {
                    to: Some(to),
                    from,
                    ask,
                }),
                Share::Nothing => asks.push((to, ask)),
                Share::Everything => self.held.push(Held {
                    to: None,
                    from,
                    ask,
                }),
                Share::Part(part) => {
                    let ticket = std::mem::replace(next_ticket, *next_ticket + 1);
                    self.splits.insert(ticket, (from, None));
                    let from = ReturnTo {
                        shard: from.shard,
                        desk: Desk::Console,
                        ticket,
                    };
                    self.held.push(Held {
                        to: None,
                        from,
                        ask: part,
                    });
                    out.mail.push_back((to, Mail::Ask { from, ask }));
                }
            }
        }
    }

    /// Ends the hold, and sends its asks if they are `wanted`. Returns the partition.
    pub(super) fn release(
        &mut self,
        owner: ShardId,
        wanted: bool,
        out: &mut Outbox,
    ) -> PartitionId {
        let mut held = std::mem::take(&mut self.held);
        if Bug::HeldRequestsReversed.is_planted() {
            held.reverse();
        }
        for Held { to, from, ask } in held.into_iter().filter(|_| wanted) {
            out.mail
                .push_back((to.unwrap_or(owner), Mail::Ask { from, ask }));
        }
        self.current.take().expect("a release follows a hold").0
    }

    /// Takes the answer to half of a split ask. Gives any other answer back.
    pub(in crate::server::worker) fn on_answer(
        &mut self,
        ticket: u64,
        mut answer: Answer,
        out: &mut Outbox,
    ) -> Option<Answer> {
        match self.splits.remove(&ticket) {
            None => return Some(answer),
            Some((to, None)) => {
                self.splits.insert(ticket, (to, Some(answer)));
            }
            Some((to, Some(first))) => {
                answer.merge(first);
                out.answer(to, answer);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mail::{InspectAsk, Inspected};
    use millstream_model::fixtures::test_partition;

    const REQUEST: ReturnTo = ReturnTo {
        shard: ShardId(0),
        desk: Desk::Requests,
        ticket: 9,
    };
    const SOURCE: ShardId = ShardId(1);
    const TARGET: ShardId = ShardId(2);

    fn partition(index: i32) -> PartitionId {
        test_partition(1, index)
    }

    /// Answers the next ask for producers. Returns its shard and the partitions that it names.
    fn answer_next(holds: &mut Holds, out: &mut Outbox) -> (ShardId, Vec<PartitionId>) {
        let Some((
            to,
            Mail::Ask {
                from,
                ask: Ask::Inspect(InspectAsk::Producers(parts)),
            },
        )) = out.mail.pop_front()
        else {
            panic!("no such ask");
        };
        let results = parts.iter().map(|(index, _)| (*index, Ok(Vec::new())));
        let answer = Answer::Inspected(Inspected::Producers(results.collect()));
        assert!(holds.on_answer(from.ticket, answer, out).is_none());
        (to, parts.into_iter().map(|(_, id)| id).collect())
    }

    #[test]
    fn only_the_moving_partition_waits_and_the_request_gets_one_answer() {
        let (mut holds, out) = (Holds::default(), &mut Outbox::default());
        let ask = Ask::Inspect(InspectAsk::Producers(vec![
            (0, partition(0)),
            (1, partition(1)),
        ]));
        let mut asks = Few::from_buf([(SOURCE, ask)]);
        holds.begin(partition(1), HoldScope::Produces);
        holds.intercept(REQUEST, &mut asks, &mut 0, out);
        assert_eq!(
            (asks.len(), out.mail.len()),
            (1, 0),
            "only produces wait so far"
        );

        holds.begin(partition(1), HoldScope::All);
        holds.intercept(REQUEST, &mut asks, &mut 0, out);
        assert_eq!(answer_next(&mut holds, out), (SOURCE, vec![partition(0)]));
        assert!(asks.is_empty() && out.mail.is_empty());

        holds.release(TARGET, true, out);
        assert_eq!(answer_next(&mut holds, out), (TARGET, vec![partition(1)]));
        assert!(matches!(
            out.mail.make_contiguous(),
            [(_, Mail::Answer { desk: Desk::Requests, ticket: 9, answer: Answer::Inspected(Inspected::Producers(all)) })]
                if all.len() == 2
        ));
    }

    #[test]
    fn a_listing_waits_and_then_goes_to_the_shard_that_it_was_meant_for() {
        let (mut holds, out) = (Holds::default(), &mut Outbox::default());
        let mut asks = Few::from_buf([(SOURCE, Ask::Inspect(InspectAsk::Sizes))]);
        holds.begin(partition(1), HoldScope::All);
        holds.intercept(REQUEST, &mut asks, &mut 0, out);
        assert!(asks.is_empty() && out.mail.is_empty());
        holds.release(TARGET, true, out);
        assert!(matches!(
            out.mail.make_contiguous(),
            [(SOURCE, Mail::Ask { .. })]
        ));
    }
}
