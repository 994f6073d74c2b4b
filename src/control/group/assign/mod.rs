//! Who gets which partitions, where the broker assigns them (KIP-848). Pure functions of the topics, the
//! members, what they want and what they were to have before.
//!
//! - [`Assignor::Uniform`]: all members get about the same number, and partitions move only if they must.
//! - [`Assignor::Range`]: of each topic a range, in the order of the members' names, so that the member with
//!   partition 3 of one topic has that of the others, too. It does not avoid moves.
//!
//! # Invariants
//!
//! Each partition of a topic with subscribers is given to exactly one of them.

mod range;
mod uniform;

#[cfg(test)]
mod tests;

use super::partitions::Partitions;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::TopicId;
use std::sync::Arc;

/// A way to assign, one of `group.consumer.assignors`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Assignor {
    /// Evenly and sticky.
    Uniform,
    /// By ranges.
    Range,
}

impl Assignor {
    /// All of them.
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// The one of that name.
    pub fn parse(name: &str) -> Option<Assignor> {
        Assignor::ALL
            .into_iter()
            .find(|assignor| assignor.name() == name)
    }

    /// Gives out all partitions that anybody wants. `topics` says how many partitions a topic has;
    /// topics that are not there are not given out. Returns what each of the members gets.
    pub(in crate::group) fn assign(
        self,
        topics: &SortedMap<TopicId, i32>,
        members: &[Subscriber<'_>],
    ) -> Vec<Partitions> {
        let assigned = match self {
            Assignor::Uniform => uniform::assign(topics, members),
            Assignor::Range => range::assign(topics, members),
        };
        if cfg!(debug_assertions) {
            check(topics, members, &assigned);
        }
        assigned
    }
}

/// A member that wants partitions.
#[derive(Clone, Debug)]
pub(in crate::group) struct Subscriber<'a> {
    /// The member's id.
    pub(in crate::group) id: &'a str,
    /// `group.instance.id` of a static member.
    pub(in crate::group) instance: Option<&'a str>,
    /// The topics that it wants.
    pub(in crate::group) topics: Arc<SortedSet<TopicId>>,
    /// What it was to have until now.
    pub(in crate::group) held: Partitions,
}

/// Whether all members want the same topics.
fn have_equal_subscriptions(members: &[Subscriber<'_>]) -> bool {
    let mut pairs = members.windows(2).map(|it| (&it[0].topics, &it[1].topics));
    pairs.all(|(a, b)| Arc::ptr_eq(a, b) || a == b)
}

/// The invariant.
fn check(topics: &SortedMap<TopicId, i32>, members: &[Subscriber<'_>], assigned: &[Partitions]) {
    assert_eq!(members.len(), assigned.len());
    let mut given = SortedSet::new();
    for (member, partitions) in members.iter().zip(assigned) {
        for (topic, index) in partitions.iter() {
            assert!(member.topics.contains(&topic));
            assert!((0..topics[&topic]).contains(&index.0));
            assert!(
                given.insert((topic, index)),
                "{topic:?}-{index} is given twice"
            );
        }
    }
    let wanted: SortedSet<TopicId> = members
        .iter()
        .flat_map(|member| member.topics.iter().copied())
        .collect();
    let wanted = wanted.iter().filter_map(|topic| topics.get(topic));
    let wanted: usize = wanted
        .map(|count| usize::try_from(*count).unwrap_or(0))
        .sum();
    assert_eq!(given.len(), wanted, "everything that is wanted is given");
}
