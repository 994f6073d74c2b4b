//! What administrators ask about a share group. The response to a change leaves when the share coordinator has made it.

use super::state::Purpose;
use super::{Profile, Share, ShareEntry};
use crate::group::context::Draft;
use crate::group::coordinator::{Context, Coordinator};
use crate::group::kind::GroupType;
use crate::group::partitions::Partitions;
use crate::group::request::{Refusal, Request, check_id};
use crate::security::Operation;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Offset, PartitionId, TopicId};
use std::sync::Arc;

/// The group epochs that a change of start offsets skips. A leader raises a partition's state epoch by one whenever
/// it finds state beyond its log, without telling the group coordinator, and the change needs a higher one.
const SKIPPED_EPOCHS: i32 = 100;

/// ShareGroupDescribe for one group.
#[derive(Debug)]
pub struct Describe(pub String);

pub struct Description {
    pub state: &'static str,
    pub epoch: i32,
    pub assignment_epoch: i32,
    pub members: Vec<MemberDescription>,
}

pub struct MemberDescription {
    pub id: Arc<str>,
    pub epoch: i32,
    pub profile: Arc<Profile>,
    pub assigned: Partitions,
}

impl Request for Describe {
    type Response = Description;

    const OPERATION: Operation = Operation::Describe;

    fn group(&self) -> &str {
        &self.0
    }

    fn handle(
        self,
        coordinator: &mut Coordinator,
        _: &mut Context<'_>,
        _: &mut Draft,
    ) -> Result<Description, Refusal> {
        check_id(&self.0)?;
        let (_, share) = coordinator.typed::<Share>(&self.0)?;
        let members = share
            .membership
            .members
            .iter()
            .map(|(id, member)| MemberDescription {
                id: id.clone(),
                epoch: member.current.epoch,
                profile: member.profile.clone(),
                assigned: member.current.assigned.clone(),
            });
        Ok(Description {
            state: share.state_name(),
            epoch: share.membership.epoch,
            assignment_epoch: share.membership.target_epoch.epoch,
            members: members.collect(),
        })
    }
}

/// The partitions that have state. As in Kafka, an unknown group has none.
#[derive(Debug)]
pub struct InitializedPartitions(pub String);

impl Request for InitializedPartitions {
    type Response = Partitions;

    const OPERATION: Operation = Operation::Describe;

    fn group(&self) -> &str {
        &self.0
    }

    fn handle(
        self,
        coordinator: &mut Coordinator,
        _: &mut Context<'_>,
        _: &mut Draft,
    ) -> Result<Partitions, Refusal> {
        let share = coordinator.typed::<Share>(&self.0).into_iter();
        let topics = share.flat_map(|(_, share)| &share.state.initialized);
        Ok(Partitions::of(topics.map(|(id, topic)| {
            (*id, topic.partitions.iter().copied().collect())
        })))
    }
}

/// AlterShareGroupOffsets. It creates the group if necessary.
#[derive(Debug)]
pub struct AlterOffsets {
    pub group: String,
    pub start_offsets: SortedMap<PartitionId, Offset>,
}

impl Request for AlterOffsets {
    type Response = ();

    const OPERATION: Operation = Operation::Read;

    fn group(&self) -> &str {
        &self.group
    }

    fn handle(
        self,
        coordinator: &mut Coordinator,
        context: &mut Context<'_>,
        draft: &mut Draft,
    ) -> Result<(), Refusal> {
        check_id(&self.group)?;
        let new = Share::default();
        let share = coordinator.share_or_free(&self.group)?.unwrap_or(&new);
        share.check_idle()?;
        if self.start_offsets.is_empty() {
            return Ok(());
        }
        let epoch = (
            share
                .membership
                .next_epoch()?
                .saturating_add(SKIPPED_EPOCHS),
            share.membership.metadata_hash,
        );
        coordinator.write_share(&self.group, &[ShareEntry::Epoch(Some(epoch))], draft)?;
        let start_offsets = self.start_offsets.into_iter().collect();
        coordinator.begin_initialization(
            context,
            &self.group,
            start_offsets,
            Purpose::AlterOffsets,
            draft,
        )
    }
}

/// DeleteShareGroupOffsets. The response has the topics that had state.
#[derive(Debug)]
pub struct DeleteOffsets {
    pub group: String,
    pub topics: SortedSet<TopicId>,
}

impl Request for DeleteOffsets {
    type Response = SortedSet<TopicId>;

    const OPERATION: Operation = Operation::Delete;

    fn group(&self) -> &str {
        &self.group
    }

    fn handle(
        mut self,
        coordinator: &mut Coordinator,
        context: &mut Context<'_>,
        draft: &mut Draft,
    ) -> Result<SortedSet<TopicId>, Refusal> {
        check_id(&self.group)?;
        let (_, share) = coordinator.typed::<Share>(&self.group)?;
        share.check_idle()?;
        let known = share.state.topic_ids();
        self.topics.retain(|id| known.contains(id));
        coordinator.begin_deletion(
            context,
            &self.group,
            &self.topics,
            Purpose::DeleteOffsets,
            draft,
        )?;
        Ok(self.topics)
    }
}
