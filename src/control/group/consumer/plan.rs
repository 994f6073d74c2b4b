//! A consumer group with changes that are not in the log yet: what a call wants to write, and the group
//! as it will be then. If it comes to nothing, the group is as it was.
//!
//! A plan holds only the differences, so that a change costs the same in a group of any size.

use super::counts::Counts;
use super::{Consumer, ConsumerEntry, Current, GroupEpoch, Member, Profile, Resolved};
use crate::group::existing::existing_topics;
use crate::group::membership::TargetEpoch;
use crate::group::partitions::Partitions;
use crate::group::request::Refusal;
use crate::group::timers::Numbers;
use crate::metadata::{Image, Topic};
use crate::sorted::SortedMap;
use millstream_formats::internal::ColdSort;
use std::sync::Arc;

/// Changes in the making.
pub(in crate::group) struct Plan<'a> {
    /// The group as it is in the log.
    pub(super) before: &'a Consumer,
    entries: Vec<ConsumerEntry>,
    pub(super) epoch: GroupEpoch,
    pub(super) target_epoch: TargetEpoch,
    pub(super) member_count: usize,
    /// In these three, `None` stands for a removal.
    members: SortedMap<Arc<str>, Option<Member>>,
    targets: SortedMap<Arc<str>, Option<Partitions>>,
    regexes: SortedMap<Arc<str>, Option<Arc<Resolved>>>,
    /// What is added to the group's.
    counts: Counts,
    /// Members that are only planned have numbers of the plan's own.
    numbers: Numbers,
}

impl<'a> Plan<'a> {
    /// None yet.
    pub(super) fn of(group: &'a Consumer) -> Plan<'a> {
        let membership = &group.membership;
        Plan {
            before: group,
            entries: Vec::new(),
            epoch: GroupEpoch {
                epoch: membership.epoch,
                hash: membership.metadata_hash,
            },
            target_epoch: membership.target_epoch,
            member_count: membership.members.len(),
            members: SortedMap::new(),
            targets: SortedMap::new(),
            regexes: SortedMap::new(),
            counts: Counts::default(),
            numbers: Numbers::apart(),
        }
    }

    /// One more change. It may move partitions from a static member to its successor, or free them, but whether a
    /// partition has an owner is still looked up in [`Plan::before`].
    pub(super) fn write(&mut self, entry: ConsumerEntry) {
        match &entry {
            ConsumerEntry::Epoch(Some(epoch)) => self.epoch = *epoch,
            ConsumerEntry::TargetEpoch(Some(epoch)) => self.target_epoch = *epoch,
            ConsumerEntry::Member(id, profile) => self.set_profile(id, profile.as_ref()),
            ConsumerEntry::Target(id, target) => {
                self.targets.insert(id.clone(), target.clone());
            }
            ConsumerEntry::Current(id, Some(current)) => {
                let member = self.find(id).map(|member| Member {
                    current: current.clone(),
                    ..member.clone()
                });
                self.members.insert(id.clone(), member);
            }
            ConsumerEntry::Regex(regex, resolved) => {
                let before = self.resolved(regex).cloned();
                let before = before.as_ref().map(|it| &it.topics);
                let after = resolved.as_ref().map(|it| &it.topics);
                self.counts.change_topics(before, after);
                let resolved = resolved.clone().map(Arc::new);
                self.regexes.insert(regex.clone(), resolved);
            }
            // The member's own tombstone follows that of its current assignment, and no plan ends its group.
            ConsumerEntry::Current(_, None)
            | ConsumerEntry::Epoch(None)
            | ConsumerEntry::TargetEpoch(None)
            | ConsumerEntry::PartitionMetadata(_) => {}
        }
        self.entries.push(entry);
    }

    fn set_profile(&mut self, id: &Arc<str>, profile: Option<&Profile>) {
        let (before, nobody) = (self.find(id).cloned(), Profile::default());
        let old = before.as_ref().map_or(&nobody, |it| &*it.profile);
        self.counts.change_profile(old, profile.unwrap_or(&nobody));
        self.member_count += usize::from(profile.is_some());
        self.member_count -= usize::from(before.is_some());
        let after = profile.map(|profile| Member {
            number: self.numbers.member(),
            profile: Arc::new(profile.clone()),
            current: before.map_or_else(Current::new, |it| it.current),
        });
        self.members.insert(id.clone(), after);
    }

    /// What is to be written.
    pub(super) fn finish(self) -> Vec<ConsumerEntry> {
        self.entries
    }

    /// A copy of the whole group as it will be.
    pub(super) fn to_group(&self) -> Consumer {
        let (mut group, mut numbers) = (self.before.clone(), Numbers::apart());
        for entry in &self.entries {
            group.apply(entry.clone(), &mut numbers);
        }
        group
    }

    // -- the group as it will be

    pub(super) fn find(&self, id: &str) -> Option<&Member> {
        match self.members.get(id) {
            Some(changed) => changed.as_ref(),
            None => self.before.membership.members.get(id),
        }
    }

    pub(super) fn member(&self, id: &str) -> Result<&Member, Refusal> {
        self.find(id).ok_or_else(|| Refusal::unknown_member(id))
    }

    /// By id.
    pub(super) fn members(&self) -> Vec<(&Arc<str>, &Member)> {
        let kept = self.before.membership.members.iter();
        let kept = kept.filter(|(id, _)| !self.members.contains_key(*id));
        let changed = self.members.iter();
        let changed = changed.filter_map(|(id, member)| Some((id, member.as_ref()?)));
        let mut members: Vec<_> = kept.chain(changed).collect();
        members.cold_sort_by_key(|(id, _)| *id);
        members
    }

    pub(super) fn target(&self, id: &str) -> Option<&Partitions> {
        match self.targets.get(id) {
            Some(changed) => changed.as_ref(),
            None => self.before.membership.target.get(id),
        }
    }

    /// Whether the group epoch was raised since the target was computed.
    pub(super) fn needs_target(&self) -> bool {
        self.epoch.epoch > self.target_epoch.epoch
    }

    pub(super) fn resolved(&self, regex: &str) -> Option<&Arc<Resolved>> {
        match self.regexes.get(regex) {
            Some(changed) => changed.as_ref(),
            None => self.before.regexes.get(regex),
        }
    }

    /// How many members name that regular expression.
    pub(super) fn regex_members(&self, regex: &str) -> isize {
        self.before.counts.regexes.get(regex) + self.counts.regexes.get(regex)
    }

    /// The regular expressions that members name.
    pub(super) fn named_regexes(&self) -> impl Iterator<Item = &Arc<str>> {
        let before = &self.before.counts.regexes;
        let kept = before.names().filter(|it| self.regex_members(it) > 0);
        kept.chain(before.gained(&self.counts.regexes))
    }

    /// How many members vote for that assignor.
    pub(super) fn votes(&self, assignor: &str) -> isize {
        self.before.counts.assignors.get(assignor) + self.counts.assignors.get(assignor)
    }

    /// Whether the group will subscribe to other names than it does.
    pub(super) fn changes_topics(&self) -> bool {
        let (before, changes) = (&self.before.counts.topics, &self.counts.topics);
        before.gained(changes).next().is_some() || before.lost(changes) > 0
    }

    /// The number of subscribed names, whether or not the topics exist.
    pub(super) fn topic_count(&self) -> usize {
        let (before, changes) = (&self.before.counts.topics, &self.counts.topics);
        before.len() + before.gained(changes).count() - before.lost(changes)
    }

    /// The subscribed topics that exist, by name.
    pub(super) fn topics<'i>(&self, image: &'i Image) -> Vec<&'i Arc<Topic>> {
        let (before, changes) = (&self.before.counts.topics, &self.counts.topics);
        let is_subscribed = |name: &str| before.get(name) > 0;
        let mut topics = existing_topics(before.names(), before.len(), is_subscribed, image);
        if changes.len() > 0 {
            topics.retain(|topic| before.get(&topic.name) + changes.get(&topic.name) > 0);
            topics.extend(before.gained(changes).filter_map(|name| image.topic(name)));
            topics.cold_sort_by(|a, b| a.name.cmp(&b.name));
        }
        topics
    }
}
