//! A queue that serves its owners in turn, so that one with a backlog delays the others by one item each.
//!
//! Items without an owner keep their order and get every second turn, however many owners wait.

use crate::sorted::SortedMap;
use std::collections::VecDeque;

pub(super) struct FairQueue<W> {
    /// The owners that have items, the next one first.
    turns: VecDeque<u32>,
    /// No queue is empty.
    items: SortedMap<u32, VecDeque<W>>,
    unowned: VecDeque<W>,
    is_unowned_next: bool,
}

impl<W> FairQueue<W> {
    pub(super) fn new() -> FairQueue<W> {
        FairQueue {
            turns: VecDeque::new(),
            items: SortedMap::new(),
            unowned: VecDeque::new(),
            is_unowned_next: true,
        }
    }

    pub(super) fn push(&mut self, owner: Option<u32>, item: W) {
        let Some(owner) = owner else {
            return self.unowned.push_back(item);
        };
        let items = self.items.entry(owner).or_default();
        if items.is_empty() {
            self.turns.push_back(owner);
        }
        items.push_back(item);
    }

    pub(super) fn pop(&mut self) -> Option<W> {
        if (self.is_unowned_next || self.turns.is_empty())
            && let Some(item) = self.unowned.pop_front()
        {
            self.is_unowned_next = false;
            return Some(item);
        }
        self.is_unowned_next = true;
        let owner = self.turns.pop_front()?;
        let items = self.items.get_mut(&owner)?;
        let item = items.pop_front();
        if items.is_empty() {
            self.items.remove(&owner);
        } else {
            self.turns.push_back(owner);
        }
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_take_turns_and_each_keeps_its_order() {
        let mut queue = FairQueue::new();
        for item in [11, 12, 13, 14, 21, 31, 22] {
            queue.push(Some(item / 10), item);
        }
        let served = Vec::from_iter(std::iter::from_fn(|| queue.pop()));
        assert_eq!(served, [11, 21, 31, 12, 22, 13, 14]);
        assert!(queue.items.is_empty());
    }

    #[test]
    fn items_without_an_owner_get_every_second_turn() {
        let mut queue = FairQueue::new();
        for item in [11, 12, 21, 1, 2, 3, 4, 5] {
            queue.push((item > 10).then_some(item / 10), item);
        }
        let served = Vec::from_iter(std::iter::from_fn(|| queue.pop()));
        assert_eq!(served, [1, 11, 2, 21, 3, 12, 4, 5]);
    }
}
