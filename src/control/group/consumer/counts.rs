//! How many members of a consumer group name each topic, regular expression and assignor.

use super::Profile;
use crate::sorted::{SortedMap, SortedSet};
use std::sync::Arc;

/// A number for each name, without zeros. In a plan they are differences, which may be negative.
#[derive(Clone, Default, Debug)]
pub(super) struct Counter(SortedMap<Arc<str>, isize>);

impl Counter {
    pub(super) fn get(&self, name: &str) -> isize {
        self.0.get(name).copied().unwrap_or(0)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.keys()
    }

    /// Returns whether a name has come or gone.
    fn add<'a>(&mut self, names: impl IntoIterator<Item = &'a Arc<str>>, amount: isize) -> bool {
        let mut has_changed = false;
        for name in names {
            let count = self.0.entry(name.clone()).or_default();
            has_changed |= *count == 0;
            *count += amount;
            if *count == 0 {
                has_changed = true;
                self.0.remove(name);
            }
        }
        has_changed
    }

    /// The names that these differences add.
    pub(super) fn gained<'a>(&'a self, changes: &'a Counter) -> impl Iterator<Item = &'a Arc<str>> {
        changes.names().filter(|name| self.get(name) == 0)
    }

    /// How many names they remove.
    pub(super) fn lost(&self, changes: &Counter) -> usize {
        let changes = changes.0.iter();
        changes
            .filter(|(name, it)| self.get(name) + **it == 0)
            .count()
    }
}

#[derive(Clone, Default, Debug)]
pub(super) struct Counts {
    /// A regular expression counts once for each of its topics, however many members name it.
    pub(super) topics: Counter,
    pub(super) regexes: Counter,
    pub(super) assignors: Counter,
}

impl Counts {
    /// Returns whether a topic has come or gone.
    pub(super) fn change_profile(&mut self, before: &Profile, after: &Profile) -> bool {
        self.regexes.add(&after.regex, 1);
        self.regexes.add(&before.regex, -1);
        self.assignors.add(&after.assignor, 1);
        self.assignors.add(&before.assignor, -1);
        self.change_topics(Some(&before.topics), Some(&after.topics))
    }

    /// Returns whether a topic has come or gone.
    pub(super) fn change_topics(
        &mut self,
        before: Option<&SortedSet<Arc<str>>>,
        after: Option<&SortedSet<Arc<str>>>,
    ) -> bool {
        if before == after {
            return false;
        }
        let has_gained = self.topics.add(after.into_iter().flatten(), 1);
        let has_lost = self.topics.add(before.into_iter().flatten(), -1);
        has_gained || has_lost
    }
}
