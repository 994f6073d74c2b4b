//! Maps and sets in the order of their keys, with the methods of the standard library's `BTreeMap` and `BTreeSet`.
//!
//! Each pair of types for which a `BTreeMap` is compiled brings thousands of lines of machine code: with some hundred
//! pairs that was half of what the compiler had to do for the broker. These bring a tenth of that, and find, insert and
//! remove as fast.
//!
//! # Layout
//!
//! Entries lie in order in blocks of at most `BLOCK`. No block is empty, and two neighbours together have more than
//! half a block, so a map of n entries has at most n / 32 blocks and a few. A change moves the entries behind it in its
//! block, and now and then the blocks behind that.

mod set;
#[cfg(test)]
mod tests;

pub use set::SortedSet;

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::ops::{Bound, Index, RangeBounds};
use std::{slice, vec};

/// Entries of a block before it is split.
const BLOCK: usize = 128;
/// Neighbours with no more entries than this together become one block.
const MERGE: usize = BLOCK / 2;

/// A map in the order of its keys.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    blocks: Vec<Vec<(K, V)>>,
    len: usize,
}

/// The place of an entry, or the one that it would have: there may be one behind the last entry of a block.
#[derive(Clone, Copy)]
struct At {
    block: usize,
    index: usize,
}

impl<K, V> SortedMap<K, V> {
    /// An empty map, without memory of its own.
    pub const fn new() -> SortedMap<K, V> {
        SortedMap {
            blocks: Vec::new(),
            len: 0,
        }
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.blocks.clear();
        self.len = 0;
    }

    /// All entries in order.
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter(Blocks::new(self.blocks.iter()))
    }

    /// All entries in order, whose values may be changed.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut(Blocks::new(self.blocks.iter_mut()))
    }

    /// All keys in order.
    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter())
    }

    /// All values in the order of their keys.
    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter())
    }

    /// All values in the order of their keys, to be changed.
    pub fn values_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    /// The keys, without their values.
    pub fn into_keys(self) -> impl DoubleEndedIterator<Item = K> {
        self.into_iter().map(|(key, _)| key)
    }

    /// The values, without their keys.
    pub fn into_values(self) -> impl DoubleEndedIterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    /// The entry with the least key.
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    /// The entry with the greatest key.
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }

    /// The entry with the least key, to be looked at and then taken.
    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        let at = At { block: 0, index: 0 };
        (self.len > 0).then_some(OccupiedEntry { map: self, at })
    }

    /// Takes out the entry with the least key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        (self.len > 0).then(|| self.take(At { block: 0, index: 0 }))
    }

    /// Takes out the entry with the greatest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let block = self.blocks.len().checked_sub(1)?;
        let index = self.blocks[block].len() - 1;
        Some(self.take(At { block, index }))
    }

    /// Keeps the entries of which `keep` says so, asked in order.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        for block in &mut self.blocks {
            block.retain_mut(|(key, value)| keep(key, value));
        }
        self.len = self.blocks.iter().map(Vec::len).sum();
        self.blocks.retain(|block| !block.is_empty());
        self.merge_all();
    }

    /// The entry at a place, if there is one.
    fn at(&self, at: At) -> Option<&(K, V)> {
        self.blocks.get(at.block)?.get(at.index)
    }

    /// Takes out the entry that is at a place.
    fn take(&mut self, at: At) -> (K, V) {
        let block = &mut self.blocks[at.block];
        let entry = block.remove(at.index);
        self.len -= 1;
        if block.is_empty() {
            self.blocks.remove(at.block);
        } else if block.len() <= MERGE {
            self.merge(at.block);
            self.merge(at.block.wrapping_sub(1));
        }
        entry
    }

    /// Makes one of a block and the next, if both are there and have few entries.
    fn merge(&mut self, block: usize) -> bool {
        let Some([one, next]) = self
            .blocks
            .get_mut(block..)
            .and_then(|rest| rest.first_chunk_mut())
        else {
            return false;
        };
        let few = one.len() + next.len() <= MERGE;
        if few {
            one.append(next);
            self.blocks.remove(block + 1);
        }
        few
    }

    /// Merges all neighbours that have few entries.
    fn merge_all(&mut self) {
        let mut block = 0;
        while block < self.blocks.len() {
            if !self.merge(block) {
                block += 1;
            }
        }
    }

    /// Puts an entry where [`find`](SortedMap::find) says that it belongs, and says where it is.
    fn put(&mut self, at: At, entry: (K, V)) -> At {
        let (mut block, mut index) = (at.block, at.index);
        if self.blocks.is_empty() {
            self.blocks.push(Vec::new());
        }
        if self.blocks[block].len() == BLOCK {
            // Keys that ascend fill their blocks.
            let is_last = index == BLOCK && block + 1 == self.blocks.len();
            let cut = if is_last { BLOCK } else { BLOCK / 2 };
            let rest = self.blocks[block].split_off(cut);
            self.blocks.insert(block + 1, rest);
            if index >= cut {
                (block, index) = (block + 1, index - cut);
            }
        }
        self.blocks[block].insert(index, entry);
        self.len += 1;
        At { block, index }
    }
}

fn index_of<K: Borrow<Q>, V, Q: Ord + ?Sized>(entries: &[(K, V)], key: &Q) -> Option<usize> {
    entries
        .binary_search_by(|(found, _)| found.borrow().cmp(key))
        .ok()
}

impl<K: Ord, V> SortedMap<K, V> {
    /// The block in which a key is, or else belongs.
    fn block_of<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        match self.blocks.len() {
            0 | 1 => 0,
            _ => self.search_blocks(key),
        }
    }

    #[inline(never)]
    fn search_blocks<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.blocks[1..].partition_point(|block| block[0].0.borrow() <= key)
    }

    /// Where a key is, or else where it belongs.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<At, At>
    where
        K: Borrow<Q>,
    {
        let block = self.block_of(key);
        let entries = self.blocks.get(block).map_or(&[][..], Vec::as_slice);
        match entries.binary_search_by(|(found, _)| found.borrow().cmp(key)) {
            Ok(index) => Ok(At { block, index }),
            Err(index) => Err(At { block, index }),
        }
    }

    /// The place behind all keys that are less than this one, or, with `past`, also behind this one.
    fn seek<Q: Ord + ?Sized>(&self, key: &Q, past: bool) -> At
    where
        K: Borrow<Q>,
    {
        match self.find(key) {
            Ok(At { block, index }) if past => At {
                block,
                index: index + 1,
            },
            Ok(at) | Err(at) => at,
        }
    }

    /// The value of a key.
    #[inline]
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let entries = self.blocks.get(self.block_of(key))?;
        Some(&entries[index_of(entries, key)?].1)
    }

    /// A key as it is in the map, and its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let at = self.find(key).ok()?;
        self.at(at).map(|(key, value)| (key, value))
    }

    /// The value of a key, to be changed.
    #[inline]
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let block = self.block_of(key);
        let entries = self.blocks.get_mut(block)?;
        let index = index_of(entries, key)?;
        Some(&mut entries[index].1)
    }

    /// Whether a key is there.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    /// Sets the value of a key, and gives back the one that it had. The key stays the one that was there first.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok(at) => Some(std::mem::replace(
                &mut self.blocks[at.block][at.index].1,
                value,
            )),
            Err(at) => {
                self.put(at, (key, value));
                None
            }
        }
    }

    /// Takes out a key and gives back its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let at = self.find(key).ok()?;
        Some(self.take(at).1)
    }

    /// The place of a key, to look at it and then to fill it.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        match self.find(&key) {
            Ok(at) => Entry::Occupied(OccupiedEntry { map: self, at }),
            Err(at) => Entry::Vacant(VacantEntry { map: self, at, key }),
        }
    }

    /// The entries whose keys lie in a range, in order.
    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let start = match range.start_bound() {
            Bound::Included(key) => self.seek(key, false),
            Bound::Excluded(key) => self.seek(key, true),
            Bound::Unbounded => At { block: 0, index: 0 },
        };
        let end = match range.end_bound() {
            Bound::Included(key) => self.seek(key, true),
            Bound::Excluded(key) => self.seek(key, false),
            Bound::Unbounded => At {
                block: self.blocks.len(),
                index: 0,
            },
        };
        let part = |block: usize, from: usize, to: usize| {
            let entries = self.blocks.get(block).map_or(&[][..], Vec::as_slice);
            entries
                .get(from..to.min(entries.len()))
                .unwrap_or_default()
                .iter()
        };
        Iter(match start.block.cmp(&end.block) {
            Ordering::Less => Blocks {
                front: part(start.block, start.index, BLOCK),
                between: self.blocks[start.block + 1..end.block].iter(),
                back: part(end.block, 0, end.index),
            },
            Ordering::Equal => Blocks {
                front: part(start.block, start.index, end.index),
                ..Blocks::default()
            },
            // The range ends before it starts.
            Ordering::Greater => Blocks::default(),
        })
    }

    /// Takes out all entries from a key on.
    pub fn split_off<Q: Ord + ?Sized>(&mut self, key: &Q) -> SortedMap<K, V>
    where
        K: Borrow<Q>,
    {
        let At { block, index } = self.seek(key, false);
        if self.is_empty() {
            return SortedMap::new();
        }
        let rest = self.blocks[block].split_off(index);
        let mut blocks = self.blocks.split_off(block + 1);
        if !rest.is_empty() {
            blocks.insert(0, rest);
        }
        if index == 0 {
            self.blocks.pop();
        }
        let len = blocks.iter().map(Vec::len).sum();
        self.len -= len;
        let mut above = SortedMap { blocks, len };
        above.merge(0);
        self.merge(self.blocks.len().wrapping_sub(2));
        above
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> SortedMap<K, V> {
        SortedMap::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &SortedMap<K, V>) -> bool {
        self.len == other.len && self.iter().eq(other)
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: PartialOrd, V: PartialOrd> PartialOrd for SortedMap<K, V> {
    fn partial_cmp(&self, other: &SortedMap<K, V>) -> Option<Ordering> {
        self.iter().partial_cmp(other)
    }
}

impl<K: Ord, V: Ord> Ord for SortedMap<K, V> {
    fn cmp(&self, other: &SortedMap<K, V>) -> Ordering {
        self.iter().cmp(other)
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the key is there")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> SortedMap<K, V> {
        let mut map = SortedMap::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> SortedMap<K, V> {
        entries.into_iter().collect()
    }
}

// -- entries

/// The place of a key in a map.
pub enum Entry<'a, K, V> {
    /// The key is there.
    Occupied(OccupiedEntry<'a, K, V>),
    /// It is not.
    Vacant(VacantEntry<'a, K, V>),
}

/// A key that is there.
pub struct OccupiedEntry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    at: At,
}

/// A key that is not there.
pub struct VacantEntry<'a, K, V> {
    map: &'a mut SortedMap<K, V>,
    at: At,
    key: K,
}

impl<'a, K, V> Entry<'a, K, V> {
    /// The value; this one, if there was none.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    /// The value; what the function gives, if there was none.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        match self {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(make()),
        }
    }

    /// The value; what the function makes of the key, if there was none.
    pub fn or_insert_with_key(self, make: impl FnOnce(&K) -> V) -> &'a mut V {
        match self {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let value = make(&entry.key);
                entry.insert(value)
            }
        }
    }

    /// The value; its type's default, if there was none.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}

impl<'a, K, V> OccupiedEntry<'a, K, V> {
    /// Its value, as long as the map is borrowed.
    pub fn into_mut(self) -> &'a mut V {
        &mut self.map.blocks[self.at.block][self.at.index].1
    }

    /// The key as it is in the map.
    pub fn key(&self) -> &K {
        &self.map.blocks[self.at.block][self.at.index].0
    }

    /// Its value.
    pub fn get(&self) -> &V {
        &self.map.blocks[self.at.block][self.at.index].1
    }

    /// Takes it out of the map and gives back its value.
    pub fn remove(self) -> V {
        self.map.take(self.at).1
    }
}

impl<'a, K, V> VacantEntry<'a, K, V> {
    /// Fills it.
    pub fn insert(self, value: V) -> &'a mut V {
        let at = self.map.put(self.at, (self.key, value));
        &mut self.map.blocks[at.block][at.index].1
    }
}

// -- going through a map

/// Goes through blocks from both ends: `B` gives blocks, `I` the entries of one.
#[derive(Clone, Default)]
struct Blocks<B, I> {
    front: I,
    between: B,
    back: I,
}

impl<B, I> Blocks<B, I>
where
    B: DoubleEndedIterator<Item: IntoIterator<IntoIter = I>>,
    I: ExactSizeIterator + DoubleEndedIterator + Default,
{
    fn new(mut blocks: B) -> Blocks<B, I> {
        let front = blocks.next().map(IntoIterator::into_iter);
        let back = blocks.next_back().map(IntoIterator::into_iter);
        Blocks {
            front: front.unwrap_or_default(),
            between: blocks,
            back: back.unwrap_or_default(),
        }
    }

    fn next(&mut self) -> Option<I::Item> {
        loop {
            if let Some(entry) = self.front.next() {
                return Some(entry);
            }
            match self.between.next() {
                Some(block) => self.front = block.into_iter(),
                None => return self.back.next(),
            }
        }
    }

    fn next_back(&mut self) -> Option<I::Item> {
        loop {
            if let Some(entry) = self.back.next_back() {
                return Some(entry);
            }
            match self.between.next_back() {
                Some(block) => self.back = block.into_iter(),
                None => return self.front.next_back(),
            }
        }
    }

    /// Exact for up to two blocks.
    fn size_hint(&self) -> (usize, Option<usize>) {
        let least = self.front.len() + self.back.len();
        let is_all = self.between.size_hint().1 == Some(0);
        (least, is_all.then_some(least))
    }
}

type Shared<'a, K, V> = Blocks<slice::Iter<'a, Vec<(K, V)>>, slice::Iter<'a, (K, V)>>;
type Exclusive<'a, K, V> = Blocks<slice::IterMut<'a, Vec<(K, V)>>, slice::IterMut<'a, (K, V)>>;
type Owned<K, V> = Blocks<vec::IntoIter<Vec<(K, V)>>, vec::IntoIter<(K, V)>>;

/// Goes through the entries of a map.
pub struct Iter<'a, K, V>(Shared<'a, K, V>);

/// Goes through the entries of a map, whose values may be changed.
pub struct IterMut<'a, K, V>(Exclusive<'a, K, V>);

/// Goes through the entries that a map had.
pub struct IntoIter<K, V>(Owned<K, V>);

/// Goes through the keys of a map.
pub struct Keys<'a, K, V>(Iter<'a, K, V>);

/// Goes through the values of a map, in the order of their keys.
pub struct Values<'a, K, V>(Iter<'a, K, V>);

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Iter(self.0.clone())
    }
}

macro_rules! entries {
    ($iterator:ty, $item:ty, [$($life:lifetime)?]) => {
        impl<$($life,)? K, V> Iterator for $iterator {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                self.0.next().map(|(key, value)| (key as _, value))
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                self.0.size_hint()
            }
        }

        impl<$($life,)? K, V> DoubleEndedIterator for $iterator {
            fn next_back(&mut self) -> Option<$item> {
                self.0.next_back().map(|(key, value)| (key as _, value))
            }
        }
    };
}

entries!(Iter<'a, K, V>, (&'a K, &'a V), ['a]);
entries!(IterMut<'a, K, V>, (&'a K, &'a mut V), ['a]);
entries!(IntoIter<K, V>, (K, V), []);

macro_rules! parts {
    ($iterator:ident, $part:ident, $at:tt) => {
        impl<K, V> Clone for $iterator<'_, K, V> {
            fn clone(&self) -> Self {
                $iterator(self.0.clone())
            }
        }

        impl<'a, K, V> Iterator for $iterator<'a, K, V> {
            type Item = &'a $part;

            fn next(&mut self) -> Option<&'a $part> {
                Some(self.0.next()?.$at)
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                self.0.size_hint()
            }
        }

        impl<'a, K, V> DoubleEndedIterator for $iterator<'a, K, V> {
            fn next_back(&mut self) -> Option<&'a $part> {
                Some(self.0.next_back()?.$at)
            }
        }
    };
}

parts!(Keys, K, 0);
parts!(Values, V, 1);

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(self) -> IntoIter<K, V> {
        IntoIter(Blocks::new(self.blocks.into_iter()))
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Iter<'a, K, V> {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> IterMut<'a, K, V> {
        self.iter_mut()
    }
}
