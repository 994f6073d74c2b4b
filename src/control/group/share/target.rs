//! When and where the target of a share group is computed.

use super::assignor::{self, Subscriber};
use super::{Current, Profile, Share, ShareEntry};
use crate::group::context::Draft;
use crate::group::coordinator::{Context, Coordinator};
use crate::group::existing::existing_topics;
use crate::group::membership::{JOINS, Membership, TargetEpoch};
use crate::group::offload::{Assigned, LargeGroups, NewTarget, Snapshot};
use crate::group::pace::{Times, Wait};
use crate::group::partitions::Partitions;
use crate::group::request::Refusal;
use crate::metadata::Image;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::TopicId;
use std::sync::Arc;

/// What the assignor needs of a share group.
#[derive(Debug)]
struct ShareSnapshot {
    assignable: Partitions,
    members: Vec<(Arc<str>, Arc<Profile>, Option<Partitions>)>,
}

impl Snapshot for ShareSnapshot {
    type Group = Share;

    fn assign(&self, image: &Image) -> Vec<NewTarget<Partitions>> {
        // Mostly all members have the same subscription, which is then looked up once.
        let mut subscriptions: SortedMap<_, Arc<SortedSet<TopicId>>> = SortedMap::new();
        let mut subscribers = Vec::with_capacity(self.members.len());
        for (_, profile, target) in &self.members {
            let names = &profile.topics;
            let topics = subscriptions.entry(names).or_insert_with(|| {
                let topics =
                    existing_topics(names.iter(), names.len(), |it| names.contains(it), image);
                Arc::new(topics.into_iter().map(|topic| topic.id).collect())
            });
            subscribers.push(Subscriber {
                topics: topics.clone(),
                held: target.clone().unwrap_or_default(),
            });
        }
        let assigned = assignor::assign(&self.assignable, &subscribers);
        let members = self.members.iter().zip(assigned);
        members
            .filter(|((.., before), target)| before.as_ref() != Some(target))
            .map(|((id, ..), target)| NewTarget {
                member: id.clone(),
                instance: None,
                target,
            })
            .collect()
    }
}

impl Share {
    fn snapshot(&self, image: &Image) -> ShareSnapshot {
        let members = self.membership.members.iter().map(|(id, member)| {
            let target = self.membership.target.get(id).cloned();
            (id.clone(), member.profile.clone(), target)
        });
        ShareSnapshot {
            assignable: self.assignable(image),
            members: members.collect(),
        }
    }

    /// Without any target, a new member would stay in the epoch by which it joins.
    fn lacks_first_target(&self) -> bool {
        self.membership.target_epoch.epoch <= JOINS
    }

    /// Whether a job computes the next target.
    fn is_large(&self, large_groups: &LargeGroups, image: &Image) -> bool {
        let partitions = || {
            let topics = self.subscriptions.topics(image);
            topics.map(|(topic, _)| topic.partitions.len()).sum()
        };
        let (members, topics) = (self.membership.members.len(), self.subscriptions.len());
        !self.lacks_first_target() && large_groups.include(members, topics, partitions)
    }

    /// What the next target waits for.
    pub(super) fn target_wait(
        &self,
        context: &Context<'_>,
        times: &Times,
        large_groups: &LargeGroups,
    ) -> Wait {
        if !self.membership.needs_target() {
            return Wait::Nothing;
        }
        if self.lacks_first_target() {
            return Wait::OVER;
        }
        let is_large = self.is_large(large_groups, context.image);
        (self.membership).target_wait(context.now.wall, times, is_large, Partitions::is_empty)
    }
}

impl Coordinator {
    /// Computes the next target if it is due, or begins the job that does.
    pub(super) fn assign_share_group(
        &mut self,
        context: &Context<'_>,
        group: &str,
        times: &Times,
        draft: &mut Draft,
    ) -> Result<(), Refusal> {
        let (number, share) = self.typed::<Share>(group)?;
        if share.target_wait(context, times, &self.large_groups) != Wait::OVER {
            return Ok(());
        }
        let snapshot = share.snapshot(context.image);
        if share.is_large(&self.large_groups, context.image) {
            self.offload_assignment(context.now, number, snapshot);
            return Ok(());
        }
        let epoch = Share::target_epoch_entry(TargetEpoch {
            epoch: share.membership.epoch,
            computed: context.now.wall,
        });
        let targets = snapshot.assign(context.image).into_iter();
        let targets = targets.map(|new| ShareEntry::Target(new.member, Some(new.target)));
        self.write_share(group, &targets.chain([epoch]).collect::<Vec<_>>(), draft)
    }
}

impl Assigned for Share {
    type Profile = Profile;
    type Current = Current;
    type Target = Partitions;

    fn membership(&self) -> &Membership<Profile, Current, Partitions> {
        &self.membership
    }

    fn membership_mut(&mut self) -> &mut Membership<Profile, Current, Partitions> {
        &mut self.membership
    }

    fn static_member_id(&self, _instance: &str) -> Option<&Arc<str>> {
        None
    }

    fn target_size(target: &Partitions) -> usize {
        target.len()
    }

    fn target_entry(id: Arc<str>, target: &Partitions) -> ShareEntry {
        ShareEntry::Target(id, Some(target.clone()))
    }

    fn target_epoch_entry(epoch: TargetEpoch) -> ShareEntry {
        ShareEntry::TargetEpoch(Some(epoch))
    }
}
