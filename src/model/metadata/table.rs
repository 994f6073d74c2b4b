//! A [`SharedMap`] of the image that the released API hands out as a plain map.
//!
//! The plain map is a whole copy, made on first use after each change. Only programs that use the released accessors pay
//! for it; the broker reads the shared map.

use super::shared_map::SharedMap;
use crate::sorted::SortedMap;
use std::fmt;
use std::ops::Deref;
use std::sync::OnceLock;

/// Dereferences to the shared map.
pub struct Table<K, V, Plain = SortedMap<K, V>> {
    entries: SharedMap<K, V>,
    plain: OnceLock<Plain>,
}

impl<K: Ord + Clone, V: Clone, Plain> Table<K, V, Plain> {
    pub(super) fn edit(&mut self) -> &mut SharedMap<K, V> {
        self.plain.take();
        &mut self.entries
    }

    /// The plain map, whose entries `convert` makes.
    pub(super) fn plain<Entry>(&self, convert: impl Fn(&K, &V) -> Entry) -> &Plain
    where
        Plain: FromIterator<Entry>,
    {
        let entries = self.entries.iter().map(|(key, value)| convert(key, value));
        self.plain.get_or_init(|| entries.collect())
    }
}

impl<K, V, Plain> Deref for Table<K, V, Plain> {
    type Target = SharedMap<K, V>;

    #[inline]
    fn deref(&self) -> &SharedMap<K, V> {
        &self.entries
    }
}

impl<K, V, Plain> Default for Table<K, V, Plain> {
    fn default() -> Self {
        Table {
            entries: SharedMap::default(),
            plain: OnceLock::new(),
        }
    }
}

impl<K: Clone, V: Clone, Plain> Clone for Table<K, V, Plain> {
    fn clone(&self) -> Self {
        Table {
            entries: self.entries.clone(),
            plain: OnceLock::new(),
        }
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq, Plain> PartialEq for Table<K, V, Plain> {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl<K: Ord + Clone + fmt::Debug, V: Clone + fmt::Debug, Plain> fmt::Debug for Table<K, V, Plain> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.entries.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_map_follows_every_change_of_its_own_table() {
        let plain = |table: &Table<u8, u8>| {
            let plain = table.plain(|key, value| (*key, *value));
            Vec::from_iter(plain.values().copied())
        };
        let mut table = Table::default();
        table.edit().insert(1, 10);
        assert_eq!(plain(&table), [10]);
        let before = table.clone();
        table.edit().insert(2, 20);
        assert_eq!((plain(&before), plain(&table)), (vec![10], vec![10, 20]));
    }
}
