//! An ordered map whose clones share memory in chunks. A change copies one chunk and the list of chunks, and a
//! comparison of two versions skips the chunks that they share.

use crate::cost::count_step;
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::sync::Arc;

/// A chunk with more entries is split.
const CHUNK_ENTRIES_MAX: usize = 64;

#[derive(Clone, Debug)]
pub struct SharedMap<K, V> {
    /// In key order; none is empty.
    chunks: Vec<Arc<Vec<(K, V)>>>,
    len: usize,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap {
            chunks: Vec::new(),
            len: 0,
        }
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The chunk that has the key or would get it, and the result of searching that chunk.
    #[inline]
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        self.search_by(|other| other.borrow().cmp(key))
    }

    /// The same for the key that `compare` finds equal. It must order the keys as they do themselves.
    #[inline]
    fn search_by(&self, compare: impl Fn(&K) -> Ordering) -> (usize, Result<usize, usize>) {
        let Some((_, rest)) = self.chunks.split_first() else {
            return (0, Err(0));
        };
        let chunk = rest.partition_point(|chunk| compare(&chunk[0].0).is_le());
        (
            chunk,
            self.chunks[chunk].binary_search_by(|entry| compare(&entry.0)),
        )
    }

    #[inline]
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (chunk, found) = self.search(key);
        found.ok().map(|index| &self.chunks[chunk][index].1)
    }

    /// See [`SharedMap::search_by`].
    #[inline]
    pub(super) fn get_by(&self, compare: impl Fn(&K) -> Ordering) -> Option<&V> {
        let (chunk, found) = self.search_by(compare);
        found.ok().map(|index| &self.chunks[chunk][index].1)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (chunk, found) = self.search(key);
        found
            .ok()
            .map(|index| &mut Arc::make_mut(&mut self.chunks[chunk])[index].1)
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    pub fn insert(&mut self, key: K, value: V) {
        let (chunk, found) = self.search(&key);
        if self.chunks.is_empty() {
            self.chunks.push(Arc::default());
        }
        let entries = Arc::make_mut(&mut self.chunks[chunk]);
        match found {
            Ok(index) => entries[index].1 = value,
            Err(index) => {
                entries.insert(index, (key, value));
                self.len += 1;
            }
        }
        if entries.len() > CHUNK_ENTRIES_MAX {
            let upper = entries.split_off(CHUNK_ENTRIES_MAX / 2);
            // With ascending keys, the lower half never grows again.
            entries.shrink_to_fit();
            self.chunks.insert(chunk + 1, Arc::new(upper));
        }
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (chunk, found) = self.search(key);
        let index = found.ok()?;
        let (_, value) = Arc::make_mut(&mut self.chunks[chunk]).remove(index);
        if self.chunks[chunk].is_empty() {
            self.chunks.remove(chunk);
        }
        self.len -= 1;
        Some(value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.iter_from(0, 0)
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Clones of the current entries, for work that outlasts this version of the map.
    pub fn snapshot(&self) -> impl Iterator<Item = (K, V)> + use<K, V> {
        self.chunks.clone().into_iter().flat_map(|chunk| {
            (0..chunk.len()).map(move |index| {
                count_step();
                chunk[index].clone()
            })
        })
    }

    /// The position of the first key that is not `is_before`. All keys that are must precede the others.
    fn partition_point(&self, is_before: impl Fn(&K) -> bool) -> (usize, usize) {
        let (chunk, found) = self.search_by(|key| match is_before(key) {
            true => Ordering::Less,
            false => Ordering::Greater,
        });
        (chunk, found.unwrap_or_else(|index| index))
    }

    /// The entries from the first key for which `is_before` is false.
    pub fn seek<F: Fn(&K) -> bool>(&self, is_before: F) -> impl Iterator<Item = (&K, &V)> {
        let (chunk, index) = self.partition_point(is_before);
        self.iter_from(chunk, index)
    }

    /// The entry before the [`SharedMap::partition_point`].
    pub(super) fn last_where(&self, is_before: impl Fn(&K) -> bool) -> Option<(&K, &V)> {
        let (chunk, index) = self.partition_point(is_before);
        let index = index.checked_sub(1)?;
        let (key, value) = &self.chunks[chunk][index];
        Some((key, value))
    }

    /// The entries with greater keys.
    pub fn after<'a, Q: Ord + ?Sized>(
        &'a self,
        key: &Q,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V, Q>
    where
        K: Borrow<Q>,
    {
        let (chunk, found) = self.search(key);
        self.iter_from(chunk, found.map_or_else(|next| next, |index| index + 1))
    }

    /// The last entry whose key is not greater.
    pub fn floor(&self, key: &K) -> Option<(&K, &V)> {
        let (chunk, found) = self.search(key);
        let index = found.map_or_else(|next| next.checked_sub(1), Some)?;
        let (key, value) = &self.chunks[chunk][index];
        Some((key, value))
    }

    fn iter_from(&self, chunk: usize, index: usize) -> impl Iterator<Item = (&K, &V)> {
        let entries = self.chunks[chunk..].iter().flat_map(|chunk| chunk.iter());
        entries.skip(index).map(|(key, value)| {
            count_step();
            (key, value)
        })
    }
}

impl<K: Ord, V> SharedMap<K, Arc<V>> {
    /// In order, the keys that only one map has or whose value the maps do not share.
    pub(super) fn changed_keys<'a>(&'a self, other: &'a Self) -> Vec<&'a K> {
        let mut changed = Vec::new();
        let (mut left_chunks, mut right_chunks) = (self.chunks.iter(), other.chunks.iter());
        let mut left: &[(K, Arc<V>)] = &[];
        let mut right = left;
        loop {
            if left.is_empty()
                && let Some(chunk) = left_chunks.next()
            {
                left = chunk;
            }
            if right.is_empty()
                && let Some(chunk) = right_chunks.next()
            {
                right = chunk;
            }
            let (key, order, is_shared) = match (left.first(), right.first()) {
                (None, None) => return changed,
                _ if std::ptr::eq(left, right) => {
                    (left, right) = (&[], &[]);
                    continue;
                }
                (Some(a), None) => (&a.0, Ordering::Less, false),
                (None, Some(b)) => (&b.0, Ordering::Greater, false),
                (Some(a), Some(b)) => match a.0.cmp(&b.0) {
                    Ordering::Greater => (&b.0, Ordering::Greater, false),
                    order => (&a.0, order, order.is_eq() && Arc::ptr_eq(&a.1, &b.1)),
                },
            };
            if !is_shared {
                changed.push(key);
            }
            left = &left[usize::from(order.is_le())..];
            right = &right[usize::from(order.is_ge())..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sorted::SortedMap;

    #[test]
    fn matches_a_plain_map_and_reports_exactly_the_changed_keys() {
        let (mut map, mut model) = (SharedMap::default(), SortedMap::new());
        let mut step = 0_u64;
        for round in 0..400 {
            let (before, model_before) = (map.clone(), model.clone());
            for _ in 0..round % 40 {
                step += 1;
                let key = step * 7919 % 1000;
                if round > 300 || step.is_multiple_of(3) {
                    assert_eq!(map.remove(&key), model.remove(&key));
                } else {
                    map.insert(key, Arc::new(step));
                    model.insert(key, Arc::new(step));
                }
                assert_eq!(map.get(&key), model.get(&key));
                assert_eq!(map.get_by(|other| other.cmp(&key)), model.get(&key));
            }
            assert_eq!(map.len(), model.len());
            assert!(before.iter().eq(model_before.iter()));
            assert!(map.after(&round).eq(model.range(round + 1..)));
            assert_eq!(map.floor(&round), model.range(..=round).next_back());
            assert!(map.seek(|key| *key < round).eq(model.range(round..)));
            let last = map.last_where(|key| *key < round);
            assert_eq!(last, model.range(..round).next_back());
            assert!(map.snapshot().eq(model.clone()));
            let changed = (0..1000).filter(|key| model.get(key) != model_before.get(key));
            assert!(map.changed_keys(&before).into_iter().copied().eq(changed));
        }
        assert!(map.chunks.is_empty());
    }
}
