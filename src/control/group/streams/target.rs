//! What the assignor needs of a streams group, and the records of its result.

use super::assignor::{self, Candidate};
use super::tasks::{self, Current, Tasks};
use super::topology::{Configured, Layout};
use super::{Profile, Streams, TaskOffsets};
use crate::group::membership::{Membership, TargetEpoch};
use crate::group::offload::{Assigned, NewTarget, Snapshot};
use crate::metadata::Image;
use crate::sorted::SortedMap;
use millstream_formats::internal::{
    StreamsGroupTargetAssignmentMetadataValue, StreamsRecord, Text,
};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct StreamsSnapshot {
    configured: Arc<Configured>,
    standbys: usize,
    pub(super) members: SortedMap<Arc<str>, SnapshotMember>,
}

#[derive(Debug)]
pub(super) struct SnapshotMember {
    pub(super) profile: Arc<Profile>,
    pub(super) current: Arc<Current>,
    pub(super) offsets: Option<TaskOffsets>,
}

impl Streams {
    pub(super) fn snapshot(&self, configured: Arc<Configured>, standbys: usize) -> StreamsSnapshot {
        let members = self.membership.members.iter().map(|(id, member)| {
            let member = SnapshotMember {
                profile: member.profile.clone(),
                current: member.current.clone(),
                offsets: self.offsets.get(id).cloned(),
            };
            (id.clone(), member)
        });
        StreamsSnapshot {
            configured,
            standbys,
            members: members.collect(),
        }
    }
}

impl StreamsSnapshot {
    /// The target of every member.
    pub(super) fn targets(&self) -> Vec<NewTarget<Tasks>> {
        let candidates = self.members.values().map(|member| Candidate {
            process: &member.profile.process_id,
            assigned: &member.current.assigned,
            offsets: member.offsets.as_ref().map_or(&[], |it| &it.offsets),
        });
        let no_tasks = Layout::default();
        let layout = self.configured.layout.as_ref().unwrap_or(&no_tasks);
        let assigned = assignor::assign(layout, &candidates.collect::<Vec<_>>(), self.standbys);
        let members = self.members.iter().zip(assigned);
        members
            .map(|((id, member), target)| NewTarget {
                member: id.clone(),
                instance: member.profile.instance_id.as_ref().map(|it| it.0.clone()),
                target,
            })
            .collect()
    }
}

impl Snapshot for StreamsSnapshot {
    type Group = Streams;

    fn assign(&self, _image: &Image) -> Vec<NewTarget<Tasks>> {
        self.targets()
    }
}

impl Assigned for Streams {
    type Profile = Profile;
    type Current = Arc<Current>;
    type Target = Tasks;

    fn membership(&self) -> &Membership<Profile, Arc<Current>, Tasks> {
        &self.membership
    }

    fn membership_mut(&mut self) -> &mut Membership<Profile, Arc<Current>, Tasks> {
        &mut self.membership
    }

    fn static_member_id(&self, instance: &str) -> Option<&Arc<str>> {
        self.statics.get(instance)
    }

    fn target_size(target: &Tasks) -> usize {
        target.len()
    }

    fn target_entry(id: Arc<str>, target: &Tasks) -> StreamsRecord {
        StreamsRecord::Target(Text(id), Some(tasks::to_assignment(target)))
    }

    fn target_epoch_entry(epoch: TargetEpoch) -> StreamsRecord {
        StreamsRecord::TargetMetadata(Some(StreamsGroupTargetAssignmentMetadataValue {
            assignment_epoch: epoch.epoch,
            assignment_timestamp: epoch.computed.0,
        }))
    }
}
