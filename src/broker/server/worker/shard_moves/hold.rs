//! The asks that wait for moving partitions, on the shard of their connection.
//!
//! An ask that names other partitions too is split. Those go on at once, and the request gets one answer for both halves.

use crate::mail::{Answer, Ask, HoldScope, Mail, Outbox, ShardMove, Share};
use crate::mutation::bug::Bug;
use crate::sorted::SortedMap;
use crate::types::{Desk, Few, Now, ReturnTo, ShardId};

#[derive(Default)]
pub(in crate::server::worker) struct Holds {
    /// By source.
    current: SortedMap<ShardId, Hold>,
    /// Asks for all partitions of a shard, which wait while any partition may be between two shards.
    listings: Vec<(ShardId, Mail)>,
    /// By ticket: who waits for an ask that was split, and the answer to one half.
    splits: SortedMap<u64, (ReturnTo, Option<Answer>)>,
}

struct Hold {
    /// The partitions whose writes wait, and those whose other requests do.
    writes: ShardMove,
    others: Option<ShardMove>,
    /// In the order of their requests, and when the first arrived.
    held: Vec<(ReturnTo, Ask)>,
    since_us: Option<u64>,
}

impl Holds {
    #[inline]
    pub(in crate::server::worker) fn is_holding(&self) -> bool {
        !self.current.is_empty()
    }

    #[cfg(feature = "mutations")]
    pub(super) fn is_held(&self, partition: crate::types::PartitionId) -> bool {
        self.current
            .values()
            .any(|it| it.writes.contains(partition))
    }

    pub(super) fn begin(&mut self, planned: ShardMove, scope: HoldScope) {
        let hold = self.current.entry(planned.source).or_insert_with(|| Hold {
            writes: planned.clone(),
            others: None,
            held: Vec::new(),
            since_us: None,
        });
        hold.others = (scope == HoldScope::All).then_some(planned);
    }

    fn holds_listings(&self) -> bool {
        self.current.values().any(|hold| hold.others.is_some())
    }

    /// Takes what has to wait out of a request's asks.
    #[cold]
    #[inline(never)]
    pub(in crate::server::worker) fn intercept(
        &mut self,
        now: Now,
        from: ReturnTo,
        asks: &mut Few<(ShardId, Ask)>,
        next_ticket: &mut u64,
        out: &mut Outbox,
    ) {
        for (to, mut ask) in std::mem::take(asks) {
            if ask.lists_partitions() && self.holds_listings() {
                self.listings.push((to, Mail::Ask { from, ask }));
                continue;
            }
            let moving = self.current.get(&to).and_then(|hold| match ask.is_write() {
                true => Some(&hold.writes),
                false => hold.others.as_ref(),
            });
            let held =
                match moving.map_or(Share::Nothing, |it| ask.split_off(&|id| it.contains(id))) {
                    Share::Nothing => {
                        asks.push((to, ask));
                        continue;
                    }
                    Share::Everything => (from, ask),
                    Share::Part(part) => {
                        let from = self.split(from, &ask, next_ticket);
                        out.mail.push_back((to, Mail::Ask { from, ask }));
                        (from, part)
                    }
                };
            let hold = self.current.get_mut(&to).expect("it has the partitions");
            hold.since_us.get_or_insert(now.monotonic_us);
            hold.held.push(held);
        }
    }

    /// Where the two halves of an ask are answered: at [`Desk::Console`], under a ticket from `next_ticket`.
    fn split(&mut self, from: ReturnTo, half: &Ask, next_ticket: &mut u64) -> ReturnTo {
        if !half.is_answered() {
            return from;
        }
        let ticket = std::mem::replace(next_ticket, *next_ticket + 1);
        self.splits.insert(ticket, (from, None));
        ReturnTo {
            shard: from.shard,
            desk: Desk::Console,
            ticket,
        }
    }

    /// Ends a source's hold, and sends its asks if they are `wanted`. Returns when the first of them arrived.
    pub(super) fn release(
        &mut self,
        moved: &ShardMove,
        wanted: bool,
        next_ticket: &mut u64,
        out: &mut Outbox,
    ) -> Option<u64> {
        let hold = self.current.remove(&moved.source);
        let Hold {
            mut held, since_us, ..
        } = hold.expect("a release follows a hold");
        if Bug::HeldRequestsReversed.is_planted() {
            held.reverse();
        }
        for (mut from, mut ask) in held.into_iter().filter(|_| wanted) {
            let to = match ask.split_off(&|id| moved.contains(id)) {
                Share::Nothing => moved.source,
                Share::Everything => moved.target,
                Share::Part(ask) => {
                    from = self.split(from, &ask, next_ticket);
                    out.mail.push_back((moved.target, Mail::Ask { from, ask }));
                    moved.source
                }
            };
            out.mail.push_back((to, Mail::Ask { from, ask }));
        }
        if !self.holds_listings() {
            out.mail.extend(self.listings.drain(..).filter(|_| wanted));
        }
        since_us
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
    use crate::mail::{InspectAsk, Inspected, MoveReason};
    use crate::types::PartitionId;
    use millstream_model::fixtures::{at_us, test_partition};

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

    fn moving(source: ShardId, indexes: &[i32]) -> ShardMove {
        ShardMove {
            partitions: indexes.iter().copied().map(partition).collect(),
            source,
            target: TARGET,
            reason: MoveReason::Placement,
        }
    }

    #[test]
    fn only_the_moving_partitions_wait_and_the_request_gets_one_answer() {
        let (mut holds, out, ticket) = (Holds::default(), &mut Outbox::default(), &mut 0);
        let parts = (0..3).map(|index| (index as u32, partition(index)));
        let ask = Ask::Inspect(InspectAsk::Producers(parts.collect()));
        let mut asks = Few::from_buf([(SOURCE, ask)]);
        holds.begin(moving(SOURCE, &[1, 2]), HoldScope::Writes);
        holds.intercept(at_us(5), REQUEST, &mut asks, ticket, out);
        assert_eq!(
            (asks.len(), out.mail.len()),
            (1, 0),
            "only writes wait so far"
        );

        holds.begin(moving(SOURCE, &[1, 2]), HoldScope::All);
        holds.intercept(at_us(7), REQUEST, &mut asks, ticket, out);
        assert_eq!(answer_next(&mut holds, out), (SOURCE, vec![partition(0)]));
        assert!(asks.is_empty() && out.mail.is_empty());

        // Partition 2 has stayed.
        assert_eq!(
            holds.release(&moving(SOURCE, &[1]), true, ticket, out),
            Some(7)
        );
        assert_eq!(answer_next(&mut holds, out), (TARGET, vec![partition(1)]));
        assert_eq!(answer_next(&mut holds, out), (SOURCE, vec![partition(2)]));
        let Some((_, Mail::Answer { ticket, answer, .. })) = out.mail.pop_front() else {
            panic!("the held half has no answer");
        };
        assert!(holds.on_answer(ticket, answer, out).is_none());
        assert!(matches!(
            out.mail.make_contiguous(),
            [(_, Mail::Answer { desk: Desk::Requests, ticket: 9, answer: Answer::Inspected(Inspected::Producers(all)) })]
                if all.len() == 3
        ));
    }

    #[test]
    fn a_listing_waits_for_all_moves_and_then_goes_to_the_shard_that_it_was_meant_for() {
        let (mut holds, out) = (Holds::default(), &mut Outbox::default());
        let all = crate::mail::PartitionRange::all();
        let sections = millstream_client::diagnostics::Sections::TOPICS;
        let listings = [
            Ask::LogSizes(Box::new(all)),
            Ask::Diagnose(Box::new((sections, None, all))),
        ];
        let mut asks = Few::from_iter(listings.map(|ask| (SOURCE, ask)));
        let moves = [moving(SOURCE, &[1]), moving(ShardId(3), &[2])];
        for planned in &moves {
            holds.begin(planned.clone(), HoldScope::All);
        }
        holds.intercept(at_us(0), REQUEST, &mut asks, &mut 0, out);
        holds.release(&moves[0], true, &mut 0, out);
        assert!(asks.is_empty() && out.mail.is_empty());
        holds.release(&moves[1], true, &mut 0, out);
        assert!(matches!(
            out.mail.make_contiguous(),
            [(SOURCE, Mail::Ask { .. }), (SOURCE, Mail::Ask { .. })]
        ));
    }
}
