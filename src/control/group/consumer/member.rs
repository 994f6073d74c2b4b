//! A member of a consumer group: what it wants, which only it changes, and what it has, which follows
//! from what it is to have and what it has given up.

use crate::group::call::Protocol;
use crate::group::membership;
use crate::group::partitions::Partitions;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{PartitionIndex, TopicId};
use crate::wire::ConsumerProtocolSubscription;
use std::sync::Arc;

pub(in crate::group) type Member = membership::Member<Profile, Current>;

/// What a member has said of itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::group) struct Profile {
    /// `group.instance.id` of a static member.
    pub(in crate::group) instance: Option<Arc<str>>,
    pub(in crate::group) rack: Option<Arc<str>>,
    pub(in crate::group) client_id: Arc<str>,
    pub(in crate::group) client_host: Arc<str>,
    /// The topics that it wants by name.
    pub(in crate::group) topics: SortedSet<Arc<str>>,
    /// The topics that it wants by a regular expression, which is not empty.
    pub(in crate::group) regex: Option<Arc<str>>,
    /// How long it may take to give up partitions; -1 if it did not say.
    pub(in crate::group) rebalance_timeout_ms: i32,
    /// The assignor that it votes for.
    pub(in crate::group) assignor: Option<Arc<str>>,
    /// What one that speaks the classic protocol has said.
    pub(in crate::group) classic: Option<ClassicProfile>,
}

impl Default for Profile {
    /// Of a member that has said nothing yet.
    fn default() -> Profile {
        Profile {
            instance: None,
            rack: None,
            client_id: "".into(),
            client_host: "".into(),
            topics: SortedSet::new(),
            regex: None,
            rebalance_timeout_ms: -1,
            assignor: None,
            classic: None,
        }
    }
}

/// What a member that speaks the classic protocol has said.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::group) struct ClassicProfile {
    pub(in crate::group) session_timeout_ms: i32,
    /// What it supports, the preferred one first, each name once.
    pub(in crate::group) protocols: Vec<Protocol>,
}

impl ClassicProfile {
    /// Whether it supports a protocol of that name.
    pub(in crate::group) fn supports(&self, name: &str) -> bool {
        self.protocols.iter().any(|protocol| protocol.name == name)
    }

    /// The protocol that it is told of, its first one. In a consumer group the broker assigns, so the
    /// name decides nothing.
    pub(in crate::group) fn protocol_name(&self) -> &str {
        self.protocols
            .first()
            .map_or("", |protocol| protocol.name.as_str())
    }

    /// The version in which it expects its assignment: that of its first protocol's subscription.
    pub(in crate::group) fn version(&self) -> i16 {
        let first = self.protocols.first();
        let read = first
            .and_then(|protocol| ConsumerProtocolSubscription::from_bytes(&protocol.metadata).ok());
        read.map_or(0, |(_, version)| version)
    }
}

/// What a member has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::group) struct Current {
    /// The epoch of the assignment that it has or is on its way to; `LEAVES_FOR_A_WHILE` of a static
    /// member that is away.
    pub(in crate::group) epoch: i32,
    /// The epoch before: a member that has not heard of the new one still says this one.
    pub(in crate::group) previous_epoch: i32,
    pub(in crate::group) state: State,
    /// The partitions that it may use.
    pub(in crate::group) assigned: Partitions,
    /// The partitions that it has yet to give up. They are nobody else's until it has.
    pub(in crate::group) revoking: Partitions,
    /// In which epoch it was given each of either.
    pub(in crate::group) since: Since,
}

/// The member epoch in which each partition of a member was given to it: offsets that the member commits
/// by that epoch or a later one are its own (KIP-1251).
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(in crate::group) struct Since(Arc<SortedMap<(TopicId, PartitionIndex), i32>>);

impl Since {
    /// All of these were given in one epoch.
    pub(in crate::group) fn all(partitions: &Partitions, epoch: i32) -> Since {
        partitions.iter().map(|it| (it, epoch)).collect()
    }

    /// The epoch of that partition; none if the member does not have it.
    pub(in crate::group) fn of(&self, topic: TopicId, index: PartitionIndex) -> Option<i32> {
        self.0.get(&(topic, index)).copied()
    }

    /// Of these partitions: those that were here keep their epochs, the others are given in this one.
    pub(in crate::group) fn moved_to(&self, partitions: &Partitions, epoch: i32) -> Since {
        let keeps_all = partitions.len() == self.0.len();
        if keeps_all && partitions.iter().all(|it| self.0.contains_key(&it)) {
            return self.clone();
        }
        let epoch_of = |(topic, index)| self.of(topic, index).unwrap_or(epoch);
        partitions.iter().map(|it| (it, epoch_of(it))).collect()
    }
}

impl FromIterator<((TopicId, PartitionIndex), i32)> for Since {
    fn from_iter<I: IntoIterator<Item = ((TopicId, PartitionIndex), i32)>>(given: I) -> Since {
        Since(Arc::new(given.into_iter().collect()))
    }
}

impl Default for Current {
    fn default() -> Current {
        Current::new()
    }
}

impl Current {
    /// Of a member that has just come.
    pub(in crate::group) fn new() -> Current {
        Current {
            epoch: 0,
            previous_epoch: -1,
            state: State::Stable,
            assigned: Partitions::new(),
            revoking: Partitions::new(),
            since: Since::default(),
        }
    }

    /// These are another member's from now on.
    pub(in crate::group) fn lose(&mut self, partitions: &Partitions) {
        self.assigned = self.assigned.without(partitions);
        self.revoking = self.revoking.without(partitions);
        self.since = self.since.moved_to(&self.owned(), self.epoch);
    }

    /// Whether the member has all that it is to have in that epoch.
    pub(in crate::group) fn is_at(&self, epoch: i32) -> bool {
        self.state == State::Stable && self.epoch == epoch
    }

    /// Everything that is nobody else's because of this member.
    pub(in crate::group) fn owned(&self) -> Partitions {
        self.assigned.or(&self.revoking)
    }
}

/// How far a member is on its way to its target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::group) enum State {
    /// It has all that it is to have.
    Stable,
    /// It has yet to give up partitions.
    Unrevoked,
    /// Others have yet to give up partitions that it is to have.
    Unreleased,
    /// A state of a Kafka newer than this.
    Unknown,
}

impl State {
    /// As Kafka writes it.
    pub(in crate::group) fn code(self) -> i8 {
        match self {
            State::Stable => 0,
            State::Unrevoked => 1,
            State::Unreleased => 2,
            State::Unknown => 127,
        }
    }

    /// As Kafka reads it.
    pub(in crate::group) fn from_code(code: i8) -> State {
        match code {
            0 => State::Stable,
            1 => State::Unrevoked,
            2 => State::Unreleased,
            _ => State::Unknown,
        }
    }
}
