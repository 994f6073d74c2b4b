//! The members of a share group by the names that they subscribe to.
//!
//! Members may name millions of topics that do not exist. A join or a leave therefore takes time only for the member's own
//! names and for the topics that exist.

use crate::group::existing::existing_topics;
use crate::group::timers::MemberNumber;
use crate::metadata::{Image, Topic};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Few, TopicId};
use std::sync::Arc;

type Names = SortedSet<Arc<str>>;

#[derive(Default, Debug)]
pub(super) struct Subscriptions {
    members: SortedMap<Arc<str>, Few<MemberNumber>>,
    /// The names that have come and gone since the last [`Subscriptions::take_created`].
    added: Names,
    removed: Names,
    /// The subscribed topics that existed then.
    seen: SortedSet<TopicId>,
}

impl Subscriptions {
    pub(super) fn update(&mut self, member: MemberNumber, before: &Names, after: &Names) {
        for name in before.difference(after) {
            let members = self.members.get_mut(name).expect("it has subscribed");
            members.retain(|it| *it != member);
            if members.is_empty() {
                self.members.remove(name);
                if !self.added.remove(name) {
                    self.removed.insert(name.clone());
                }
            }
        }
        for name in after.difference(before) {
            let members = self.members.entry(name.clone()).or_default();
            if members.is_empty() && !self.removed.remove(name) {
                self.added.insert(name.clone());
            }
            members.push(member);
        }
    }

    /// The number of subscribed names.
    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// The subscribed topics that exist, in the order of their names, each with its subscribers.
    pub(super) fn topics<'a>(
        &'a self,
        image: &'a Image,
    ) -> impl Iterator<Item = (&'a Arc<Topic>, &'a [MemberNumber])> {
        let topics = existing_topics(
            self.members.keys(),
            self.members.len(),
            |name| self.members.contains_key(name),
            image,
        );
        topics
            .into_iter()
            .map(|topic| (topic, &self.members[&topic.name][..]))
    }

    /// The names of those topics, apart from the ones to which only `member` subscribes.
    pub(super) fn topics_without(&self, member: Option<MemberNumber>, image: &Image) -> Names {
        let topics = self.topics(image);
        let others = topics.filter(|(_, members)| members.iter().any(|it| Some(*it) != member));
        others.map(|(topic, _)| topic.name.clone()).collect()
    }

    /// The topics that were created since the last call, under a name that was subscribed to then.
    pub(super) fn take_created(&mut self, image: &Image) -> Vec<TopicId> {
        let (added, removed) = (
            std::mem::take(&mut self.added),
            std::mem::take(&mut self.removed),
        );
        let subscribed: Vec<_> = self.topics(image).map(|(topic, _)| topic).collect();
        let kept = subscribed
            .iter()
            .copied()
            .filter(|topic| !added.contains(&topic.name));
        let known = kept.chain(removed.iter().filter_map(|name| image.topic(name)));
        let created = known
            .map(|topic| topic.id)
            .filter(|id| !self.seen.contains(id))
            .collect();
        self.seen = subscribed.iter().map(|topic| topic.id).collect();
        created
    }
}
