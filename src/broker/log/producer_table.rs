//! The producers of a log by their ids, in a form that a job can read while the shard goes on appending.
//!
//! [`ProducerTable::freeze`] shares all entries in constant time. Later changes collect in a second map, which hides the
//! frozen entries with the same ids. The first insertion after the job has let go merges the two, while the second is small.

use super::producers::Producer;
use crate::sorted::SortedMap;
use crate::types::ProducerId;
use std::sync::Arc;

type Entries = SortedMap<ProducerId, Producer>;

#[derive(Clone, Default, Debug)]
pub(super) struct ProducerTable {
    current: Entries,
    frozen: Option<Arc<Entries>>,
}

impl ProducerTable {
    /// The entries that an append finds without a detour.
    #[inline]
    pub(super) fn current(&self) -> &Entries {
        &self.current
    }

    /// `None` also for a producer that has not changed since the table was frozen.
    #[inline]
    pub(super) fn current_mut(&mut self, id: ProducerId) -> Option<&mut Producer> {
        self.current.get_mut(&id)
    }

    #[inline]
    pub(super) fn get(&self, id: ProducerId) -> Option<&Producer> {
        self.current.get(&id).or_else(|| self.get_frozen(id))
    }

    #[cold]
    fn get_frozen(&self, id: ProducerId) -> Option<&Producer> {
        self.frozen.as_ref()?.get(&id)
    }

    pub(super) fn get_or_insert_with(
        &mut self,
        id: ProducerId,
        new: impl FnOnce() -> Producer,
    ) -> &mut Producer {
        if self.frozen.is_some() && !self.is_shared() {
            self.merged();
        }
        let frozen = || self.frozen.as_ref()?.get(&id).copied();
        let entry = self.current.entry(id);
        entry.or_insert_with(|| frozen().unwrap_or_else(new))
    }

    pub(super) fn insert(&mut self, id: ProducerId, producer: Producer) {
        *self.get_or_insert_with(id, || producer) = producer;
    }

    pub(super) fn len(&self) -> usize {
        let Some(frozen) = &self.frozen else {
            return self.current.len();
        };
        let added = self.current.keys().filter(|id| !frozen.contains_key(*id));
        frozen.len() + added.count()
    }

    /// In the order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&ProducerId, &Producer)> {
        let mut frozen = self.frozen.iter().flat_map(|it| it.iter()).peekable();
        let mut current = self.current.iter().peekable();
        std::iter::from_fn(move || {
            let Some(&(next, _)) = current.peek() else {
                return frozen.next();
            };
            frozen.next_if(|(id, _)| *id == next);
            frozen
                .next_if(|(id, _)| *id < next)
                .or_else(|| current.next())
        })
    }

    /// Whether a job still reads the frozen entries.
    pub(super) fn is_shared(&self) -> bool {
        (self.frozen.as_ref()).is_some_and(|it| Arc::strong_count(it) > 1)
    }

    /// All entries in one map. It copies them if the table is shared.
    pub(super) fn merged(&mut self) -> &mut Entries {
        if let Some(frozen) = self.frozen.take() {
            let changes = std::mem::replace(&mut self.current, Arc::unwrap_or_clone(frozen));
            self.current.extend(changes);
        }
        &mut self.current
    }

    pub(super) fn freeze(&mut self) -> Arc<Entries> {
        let entries = Arc::new(std::mem::take(self.merged()));
        self.frozen.insert(entries).clone()
    }
}

impl PartialEq for ProducerTable {
    fn eq(&self, other: &ProducerTable) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for ProducerTable {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;
    use crate::types::ProducerEpoch;

    #[test]
    fn table_equals_a_plain_map_and_frozen_entries_never_change() {
        let mut random = Random::new(1);
        let (mut table, mut plain) = (ProducerTable::default(), Entries::new());
        let mut jobs: Vec<(Arc<Entries>, Entries)> = Vec::new();
        for step in 0..3000 {
            let id = ProducerId(random.below(300) as i64);
            let new = || Producer::new(ProducerEpoch(step));
            match random.below(40) {
                0 => jobs.push((table.freeze(), plain.clone())),
                1..4 => jobs.drain(..).for_each(|(it, then)| assert_eq!(*it, then)),
                4..20 => {
                    table.insert(id, new());
                    plain.insert(id, new());
                }
                _ => {
                    table.get_or_insert_with(id, new).coordinator_epoch += 1;
                    plain.entry(id).or_insert_with(new).coordinator_epoch += 1;
                }
            }
            assert_eq!((table.len(), table.get(id)), (plain.len(), plain.get(&id)));
            assert!(table.iter().eq(plain.iter()));
        }
    }
}
