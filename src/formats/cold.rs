//! Sorting that generates little code, for data that is not on a hot path.
//!
//! The standard library compiles several kilobytes of sorting code for every comparison closure, and for every iterator
//! that is collected into a `BTreeMap` or `BTreeSet`. Here all callers share one sort over indexes. It costs an
//! indirect call per comparison, and an allocation unless the slice is already sorted.

use std::cmp::Ordering;

/// Stable sorts with the same results as the slice methods without the prefix.
pub trait ColdSort<T> {
    /// Like [`slice::sort_by`].
    fn cold_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Like [`slice::sort_by_cached_key`].
    fn cold_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);

    /// Like [`slice::sort_by_key`].
    fn cold_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.cold_sort_by(|a, b| key(a).cmp(&key(b)));
    }

    /// Like [`slice::sort`].
    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        self.cold_sort_by(T::cmp);
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = sorting_swaps(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        apply(swaps, self);
    }

    fn cold_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        apply(
            sorting_swaps(keys.len(), &mut |a, b| keys[a].cmp(&keys[b])),
            self,
        );
    }
}

/// Collects into a `BTreeMap` or `BTreeSet` without compiling a sort.
pub trait ColdCollect: Iterator + Sized {
    /// Like [`Iterator::collect`], but inserts the items one at a time.
    fn cold_collect<C: Default + Extend<Self::Item> + FromIterator<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> ColdCollect for I {}

/// The swaps that sort a slice when they are applied in order.
#[inline(never)]
fn sorting_swaps(
    len: usize,
    compare: &mut dyn FnMut(usize, usize) -> Ordering,
) -> Vec<(usize, usize)> {
    let mut swaps = Vec::new();
    if (1..len).all(|index| compare(index - 1, index).is_le()) {
        return swaps;
    }
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|a, b| compare(*a, *b));
    swaps.reserve_exact(len);
    // Follows each cycle of the permutation. A finished position becomes its own source.
    for start in 0..len {
        let mut position = start;
        loop {
            let source = std::mem::replace(&mut sources[position], position);
            if source == start {
                break;
            }
            swaps.push((position, source));
            position = source;
        }
    }
    swaps
}

fn apply<T>(swaps: Vec<(usize, usize)>, items: &mut [T]) {
    for (a, b) in swaps {
        items.swap(a, b);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn assert_sorts_like_std(keys: impl Iterator<Item = usize>) {
        let items: Vec<(usize, usize)> = keys.zip(0..).collect();
        let [mut expected, mut by_key, mut cached, mut whole] = [(); 4].map(|()| items.clone());
        expected.sort_by_key(|item| item.0);
        by_key.cold_sort_by_key(|item| item.0);
        cached.cold_sort_by_cached_key(|item| item.0);
        whole.cold_sort();
        assert_eq!([&by_key, &cached, &whole], [&expected; 3]);
    }

    #[test]
    fn every_short_sequence_is_sorted_stably() {
        for len in 0..=5 {
            for digits in 0..5usize.pow(len) {
                assert_sorts_like_std((0..len).map(|place| digits / 5usize.pow(place) % 5));
            }
        }
    }

    #[test]
    fn long_sequences_are_sorted_stably() {
        assert_sorts_like_std((0..10_000).map(|index| index * 7919 % 101));
        assert_sorts_like_std((0..10_000).rev());
        assert_sorts_like_std((1..10_000).chain([0]));
    }

    #[test]
    fn the_last_value_of_a_key_is_collected() {
        let entries = [(2, 'a'), (1, 'b'), (2, 'c')];
        let map: BTreeMap<_, _> = entries.into_iter().cold_collect();
        assert_eq!(map, BTreeMap::from(entries));
    }
}
