//! StreamsGroupDescribe, and which partitions each member's endpoint serves for interactive queries.

use super::tasks::{self, Role, Tasks};
use super::topology::{Layout, Topology, by_id};
use super::{Streams, assignor};
use crate::group::context::Draft;
use crate::group::coordinator::{Context, Coordinator};
use crate::group::kind::GroupType;
use crate::group::request::{Refusal, Request, check_id};
use crate::security::Operation;
use millstream_formats::internal::{
    ColdSort, DescribedStreamsGroup, DescribedStreamsMember, DescribedStreamsSubtopology,
    DescribedStreamsTopology, StreamsEndpointPartitions, StreamsTopicInfo, StreamsTopicPartitions,
    Text,
};

/// StreamsGroupDescribe of the group with this id.
#[derive(Debug)]
pub struct StreamsDescribe(pub Text);

impl Request for StreamsDescribe {
    type Response = DescribedStreamsGroup;
    const OPERATION: Operation = Operation::Describe;

    fn group(&self) -> &str {
        &self.0
    }

    fn handle(
        self,
        coordinator: &mut Coordinator,
        _: &mut Context<'_>,
        _: &mut Draft,
    ) -> Result<DescribedStreamsGroup, Refusal> {
        check_id(&self.0)?;
        let (_, group) = coordinator.typed::<Streams>(&self.0)?;
        Ok(group.describe(self.0))
    }
}

impl Streams {
    fn describe(&self, group_id: Text) -> DescribedStreamsGroup {
        let members = self.membership.members.iter().map(|(id, member)| {
            let profile = &member.profile;
            let offsets = self.offsets.get(id).cloned().unwrap_or_default();
            let target = self.membership.target.get(id).map(tasks::to_assignment);
            DescribedStreamsMember {
                member_id: Text(id.clone()),
                member_epoch: member.current.epoch,
                instance_id: profile.instance_id.clone(),
                rack_id: profile.rack_id.clone(),
                client_id: profile.client_id.clone(),
                client_host: profile.client_host.clone(),
                topology_epoch: profile.topology_epoch,
                process_id: profile.process_id.clone(),
                user_endpoint: profile.user_endpoint.clone(),
                client_tags: profile.client_tags.clone(),
                task_offsets: offsets.offsets.to_vec(),
                task_end_offsets: offsets.end_offsets.to_vec(),
                assignment: tasks::to_assignment(&member.current.assigned),
                target_assignment: target.unwrap_or_default(),
                is_classic: false,
            }
        });
        let layout = self.configured.as_ref();
        let layout = layout.and_then(|(_, configured)| configured.layout.as_ref().ok());
        DescribedStreamsGroup {
            group_id,
            group_state: self.state_name().into(),
            group_epoch: self.membership.epoch,
            assignment_epoch: self.assignment_epoch(),
            topology: (self.topology.as_ref()).map(|topology| describe_topology(topology, layout)),
            members: members.collect(),
            assignor_name: Some(assignor::NAME.into()),
            ..Default::default()
        }
    }

    /// One entry for each member that has an endpoint.
    pub(super) fn endpoints(&self, layout: Option<&Layout>) -> Vec<StreamsEndpointPartitions> {
        let members = self.membership.members.values();
        let endpoints = members.filter_map(|member| {
            let partitions = |role| input_partitions(&member.current.assigned, role, layout);
            Some(StreamsEndpointPartitions {
                user_endpoint: member.profile.user_endpoint.clone()?,
                active_partitions: partitions(Role::Active),
                standby_partitions: [Role::Standby, Role::Warmup].map(partitions).concat(),
            })
        });
        endpoints.collect()
    }
}

/// An input topic that is narrower than its subtopology has no partitions for the higher tasks.
fn input_partitions(
    assigned: &Tasks,
    role: Role,
    layout: Option<&Layout>,
) -> Vec<StreamsTopicPartitions> {
    let mut topics = Vec::new();
    for ids in tasks::to_list(assigned, role) {
        let subtopology = layout.and_then(|layout| layout.subtopologies.get(&ids.subtopology_id));
        for (topic, count) in subtopology.into_iter().flat_map(|it| &it.inputs) {
            let existing = ids
                .partitions
                .partition_point(|partition| partition < count);
            if existing > 0 {
                topics.push(StreamsTopicPartitions {
                    topic: topic.clone(),
                    partitions: ids.partitions[..existing].to_vec(),
                });
            }
        }
    }
    topics
}

/// With a layout, the internal topics have their partition counts.
fn describe_topology(topology: &Topology, layout: Option<&Layout>) -> DescribedStreamsTopology {
    let names = |names: &[Text]| {
        let mut names = names.to_vec();
        names.cold_sort();
        names
    };
    let internal = |topics: &[StreamsTopicInfo]| {
        let mut topics = topics.to_vec();
        topics.cold_sort_by(|left, right| left.name.cmp(&right.name));
        for topic in &mut topics {
            let count = layout.and_then(|layout| layout.internal_topics.get(&topic.name));
            topic.partitions = count.copied().unwrap_or(topic.partitions);
        }
        topics
    };
    let subtopologies = by_id(&topology.subtopologies).into_values();
    let subtopologies = subtopologies.map(|subtopology| DescribedStreamsSubtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: names(&subtopology.source_topics),
        repartition_sink_topics: names(&subtopology.repartition_sink_topics),
        state_changelog_topics: internal(&subtopology.state_changelog_topics),
        repartition_source_topics: internal(&subtopology.repartition_source_topics),
    });
    DescribedStreamsTopology {
        epoch: topology.epoch,
        subtopologies: Some(subtopologies.collect()),
    }
}
