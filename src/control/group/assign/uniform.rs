//! The uniform assignor: as even as the subscriptions allow, and then as sticky as it can be.
//!
//! 1. Every member keeps the partitions that it had and still wants.
//! 2. A free partition goes to the subscriber of its topic with the fewest partitions. Topics with the
//!    fewest subscribers come first.
//! 3. While a member has at least two partitions more than another one to which it could hand one on,
//!    directly or along a chain of members (A gives B one of a topic that both want, B gives C one that A
//!    does not want), it does. When no member can any more, the sum of the squares of all loads is the least
//!    there is: a chain that makes it smaller exists as long as it is not.
//!
//! If all want the same topics, chains have one link, and the loads differ by one at most. A member only
//! loses partitions above the even share: no more moves than must. That case has a path of its own, which takes
//! time for each partition and each member, and none for each pair of a member and a topic.

use super::{Subscriber, have_equal_subscriptions};
use crate::group::partitions::Partitions;
use crate::limits::ASSIGN_STEPS_MAX;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{PartitionIndex, TopicId};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

/// With equal subscriptions, the topics of which a member has most that are compared for each partition that it hands on.
const CANDIDATES_MAX: usize = 16;

/// Gives out all partitions that anybody wants.
pub(super) fn assign(
    topics: &SortedMap<TopicId, i32>,
    members: &[Subscriber<'_>],
) -> Vec<Partitions> {
    let mut table = Table::new(topics, members);
    table.keep(members);
    if have_equal_subscriptions(members) {
        table.deal_among_all(members);
        table.level_among_all();
    } else {
        table.find_subscribers(members);
        table.deal();
        table.level(ASSIGN_STEPS_MAX);
    }
    table.finish()
}

/// What a member has of a topic: what it had before, and what it did not.
#[derive(Clone, Default)]
struct Hand {
    kept: Vec<PartitionIndex>,
    new: Vec<PartitionIndex>,
}

impl Hand {
    fn len(&self) -> usize {
        self.kept.len() + self.new.len()
    }

    /// The higher, the sooner a partition of the topic is handed on.
    fn rank(&self, topic: usize) -> Rank {
        (!self.new.is_empty(), self.len(), Reverse(topic))
    }
}

type Rank = (bool, usize, Reverse<usize>);

/// Members and topics by their numbers, in the order of `members` and of the ids.
struct Table {
    ids: Vec<TopicId>,
    /// By topic: how many partitions it has.
    counts: Vec<i32>,
    /// By topic: the members that want it. Empty if all want the same.
    subscribers: Vec<Vec<usize>>,
    /// By topic: partitions without a member.
    free: Vec<Vec<PartitionIndex>>,
    /// By member: what it has of each topic.
    hands: Vec<SortedMap<usize, Hand>>,
    /// By member: how many partitions that is.
    loads: Vec<usize>,
}

impl Table {
    fn new(topics: &SortedMap<TopicId, i32>, members: &[Subscriber<'_>]) -> Table {
        Table {
            ids: topics.keys().copied().collect(),
            counts: topics.values().copied().collect(),
            subscribers: Vec::new(),
            free: Vec::new(),
            hands: vec![SortedMap::new(); members.len()],
            loads: vec![0; members.len()],
        }
    }

    /// Everybody keeps what it had and still wants; the rest is free.
    fn keep(&mut self, members: &[Subscriber<'_>]) {
        let counts = self
            .counts
            .iter()
            .map(|it| usize::try_from(*it).unwrap_or(0));
        let mut is_free: Vec<Vec<bool>> = counts.map(|count| vec![true; count]).collect();
        for (at, member) in members.iter().enumerate() {
            for (id, held) in member.held.topics() {
                let topic = self.ids.binary_search(&id).ok();
                let Some(topic) = topic.filter(|_| member.topics.contains(&id)) else {
                    continue;
                };
                let take = |index: &PartitionIndex| {
                    let index = usize::try_from(index.0).ok();
                    let is_free = index.and_then(|index| is_free[topic].get_mut(index));
                    is_free.is_some_and(std::mem::take)
                };
                let kept: Vec<PartitionIndex> = held.iter().copied().filter(take).collect();
                if !kept.is_empty() {
                    self.loads[at] += kept.len();
                    self.hands[at].entry(topic).or_default().kept = kept;
                }
            }
        }
        let free = is_free.into_iter().map(|is_free| {
            let free = is_free.into_iter().zip(0..).filter(|(is_free, _)| *is_free);
            free.map(|(_, index)| PartitionIndex(index)).collect()
        });
        self.free = free.collect();
    }

    /// [`Table::deal`] where all want the same topics.
    fn deal_among_all(&mut self, members: &[Subscriber<'_>]) {
        let mut least: BinaryHeap<_> = self.by_load().map(Reverse).collect();
        for topic in 0..self.ids.len() {
            let id = &self.ids[topic];
            if !members.first().is_some_and(|it| it.topics.contains(id)) {
                continue;
            }
            for index in std::mem::take(&mut self.free[topic]) {
                let Reverse((_, at)) = least.pop().expect("there is a member");
                self.hands[at].entry(topic).or_default().new.push(index);
                self.loads[at] += 1;
                least.push(Reverse((self.loads[at], at)));
            }
        }
    }

    /// [`Table::level`] where all want the same topics: the member with the most gives to the one with the fewest.
    fn level_among_all(&mut self) {
        let mut by_load: SortedSet<(usize, usize)> = self.by_load().collect();
        // The topics of each member that has given. It never takes afterwards.
        let mut ranks: SortedMap<usize, SortedSet<Rank>> = SortedMap::new();
        while let (Some((most, from)), Some((least, to))) =
            (by_load.pop_last(), by_load.pop_first())
            && most >= least + 2
        {
            let ranks = ranks.entry(from).or_insert_with(|| {
                let hands = self.hands[from].iter();
                hands.map(|(topic, hand)| hand.rank(*topic)).collect()
            });
            let candidates = ranks.iter().rev().take(CANDIDATES_MAX);
            let topic = self.best_to_hand_on(candidates.map(|(.., topic)| topic.0), from, to);
            let topic = topic.expect("it has at least two partitions");
            ranks.remove(&self.hands[from][&topic].rank(topic));
            self.move_partition(topic, from, to);
            let hand = &self.hands[from][&topic];
            if hand.len() > 0 {
                ranks.insert(hand.rank(topic));
            }
            (self.loads[from], self.loads[to]) = (most - 1, least + 1);
            by_load.extend([(most - 1, from), (least + 1, to)]);
        }
    }

    fn find_subscribers(&mut self, members: &[Subscriber<'_>]) {
        let subscribers = self.ids.iter().map(|topic| {
            let wants = |at: &usize| members[*at].topics.contains(topic);
            (0..members.len()).filter(wants).collect()
        });
        self.subscribers = subscribers.collect();
    }

    /// Gives each free partition to the subscriber with the fewest.
    fn deal(&mut self) {
        let mut order: Vec<usize> = (0..self.ids.len()).collect();
        order.sort_by_key(|topic| self.subscribers[*topic].len());
        for topic in order {
            let subscribers = self.subscribers[topic].iter();
            let mut least: BinaryHeap<Reverse<(usize, usize)>> = subscribers
                .map(|at| Reverse((self.loads[*at], *at)))
                .collect();
            for index in std::mem::take(&mut self.free[topic]) {
                let Some(Reverse((_, at))) = least.pop() else {
                    break;
                };
                self.hands[at].entry(topic).or_default().new.push(index);
                self.loads[at] += 1;
                least.push(Reverse((self.loads[at], at)));
            }
        }
    }

    /// Hands partitions on until nobody has two more than anybody that it can hand one to, or for so
    /// many steps.
    fn level(&mut self, mut steps: usize) {
        // Whose loads may still fall, the largest last, and all loads.
        let mut heavy: SortedSet<(usize, usize)> = self.by_load().collect();
        let mut all = heavy.clone();
        while let Some((load, from)) = heavy.last().copied() {
            let least = all.first().map_or(0, |(load, _)| *load);
            if load < least + 2 {
                return;
            }
            match self.search(from, least, &mut steps) {
                Found::Chain(chain) => {
                    let to = chain.last().map_or(from, |link| link.to);
                    for at in [from, to] {
                        heavy.remove(&(self.loads[at], at));
                        all.remove(&(self.loads[at], at));
                    }
                    self.hand_on(from, &chain);
                    for at in [from, to] {
                        heavy.insert((self.loads[at], at));
                        all.insert((self.loads[at], at));
                    }
                }
                // The members that it reaches reach no others, and none of those left has more partitions
                // than it. So none of them can hand one on either.
                Found::Nothing(reached) => {
                    for at in reached {
                        heavy.remove(&(self.loads[at], at));
                    }
                }
            }
            if steps == 0 {
                return;
            }
        }
    }

    fn by_load(&self) -> impl Iterator<Item = (usize, usize)> + '_ {
        self.loads.iter().enumerate().map(|(at, load)| (*load, at))
    }

    /// The way to the member with the fewest partitions among those that one could be handed on to, the
    /// nearest of them. No member has fewer than `least`.
    fn search(&self, from: usize, least: usize, steps: &mut usize) -> Found {
        let mut came_by: SortedMap<usize, Link> = SortedMap::new();
        let mut seen = vec![false; self.ids.len()];
        let mut reached = vec![from];
        let mut queue = VecDeque::from([from]);
        let mut best: Option<usize> = None;
        'search: while let Some(at) = queue.pop_front() {
            let mut topics: Vec<(Reverse<usize>, usize)> = self.hands[at]
                .iter()
                .filter(|(topic, hand)| !seen[**topic] && hand.len() > 0)
                .map(|(topic, hand)| (Reverse(hand.len()), *topic))
                .collect();
            topics.sort_unstable();
            for (_, topic) in topics {
                seen[topic] = true;
                for to in self.subscribers[topic].iter().copied() {
                    if *steps == 0 {
                        break 'search;
                    }
                    *steps -= 1;
                    if to == from || came_by.contains_key(&to) {
                        continue;
                    }
                    came_by.insert(
                        to,
                        Link {
                            giver: at,
                            topic,
                            to,
                        },
                    );
                    reached.push(to);
                    queue.push_back(to);
                    let is_better = best.is_none_or(|best| self.loads[to] < self.loads[best]);
                    if is_better && self.loads[to] + 2 <= self.loads[from] {
                        best = Some(to);
                        if self.loads[to] == least {
                            break 'search;
                        }
                    }
                }
            }
        }
        let Some(mut to) = best else {
            return Found::Nothing(reached);
        };
        let mut chain = Vec::new();
        while to != from {
            let link = came_by[&to];
            chain.push(link);
            to = link.giver;
        }
        chain.reverse();
        Found::Chain(chain)
    }

    /// Everybody in the chain hands one on.
    fn hand_on(&mut self, from: usize, chain: &[Link]) {
        for link in chain {
            let topic = self.topic_to_hand_on(link);
            self.move_partition(topic, link.giver, link.to);
        }
        self.loads[from] -= 1;
        if let Some(last) = chain.last() {
            self.loads[last.to] += 1;
        }
    }

    fn move_partition(&mut self, topic: usize, from: usize, to: usize) {
        let hand = self.hands[from].entry(topic).or_default();
        let index = hand.new.pop().or_else(|| hand.kept.pop());
        let index = index.expect("who hands on has one");
        self.hands[to].entry(topic).or_default().new.push(index);
    }

    /// Of which topic it is best that one goes: rather one of which a partition moves anyway; then that
    /// of which the giver has most more than the other.
    fn topic_to_hand_on(&self, link: &Link) -> usize {
        let hands = self.hands[link.giver].iter();
        let common = hands.filter(|(topic, hand)| {
            hand.len() > 0 && self.subscribers[**topic].binary_search(&link.to).is_ok()
        });
        let topics = common.map(|(topic, _)| *topic);
        let best = self.best_to_hand_on(topics, link.giver, link.to);
        best.unwrap_or(link.topic)
    }

    fn best_to_hand_on(
        &self,
        topics: impl Iterator<Item = usize>,
        from: usize,
        to: usize,
    ) -> Option<usize> {
        topics.max_by_key(|topic| {
            let hand = &self.hands[from][topic];
            let more =
                hand.len() as isize - self.hands[to].get(topic).map_or(0, Hand::len) as isize;
            (!hand.new.is_empty(), more, Reverse(*topic))
        })
    }

    fn finish(self) -> Vec<Partitions> {
        let ids = self.ids;
        let hands = self.hands.into_iter();
        hands
            .map(|hands| {
                Partitions::of(hands.into_iter().map(|(topic, mut hand)| {
                    hand.kept.append(&mut hand.new);
                    (ids[topic], hand.kept)
                }))
            })
            .collect()
    }
}

/// A partition of this topic is to go from one member to another.
#[derive(Clone, Copy)]
struct Link {
    giver: usize,
    topic: usize,
    to: usize,
}

enum Found {
    /// The links of the chain, in their order.
    Chain(Vec<Link>),
    /// The members that were reached.
    Nothing(Vec<usize>),
}
