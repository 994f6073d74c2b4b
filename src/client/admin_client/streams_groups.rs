//! Streams groups (KIP-1071): their members' tasks, and the partitions that those read.

use super::{AdminClient, Group, GroupKind, GroupMember, Outcome, Parts, To, sorted_parts};
use crate::Result;
use crate::metadata::address;
use millstream_formats::internal::{
    DescribedStreamsGroup, DescribedStreamsMember, StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse, StreamsTaskIds,
};
use millstream_formats::sorted::{SortedMap, SortedSet};
use millstream_formats::types::NodeId;

/// What a member of a streams group has besides partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberTasks {
    /// The instance of the application. Each of its threads is a member.
    pub process: String,
    /// Its `application.server`.
    pub endpoint: Option<String>,
    /// Partitions by subtopology.
    pub active: Parts,
    pub standby: Parts,
}

/// The topics that each subtopology reads.
type Inputs<'a> = SortedMap<&'a str, Vec<&'a str>>;
type PartitionCounts = SortedMap<String, usize>;

impl AdminClient {
    pub(super) fn describe_streams_groups(
        &mut self,
        coordinator: NodeId,
        ids: &[impl AsRef<str>],
    ) -> Result<Vec<Outcome<Group>>> {
        let request = StreamsGroupDescribeRequest {
            group_ids: ids.iter().map(|id| id.as_ref().into()).collect(),
            ..Default::default()
        };
        let reply = self.call(To::Node(coordinator), &request)?;
        let response: StreamsGroupDescribeResponse = reply.body()?;
        // The inputs of a subtopology may differ in their numbers of partitions.
        let counts = self.count_input_partitions(&response.groups)?;
        let groups = response.groups.iter().map(|it| {
            let inputs = inputs(it);
            let members = it.members.iter();
            let group = Group {
                id: it.group_id.to_string(),
                kind: GroupKind::Streams,
                state: it.group_state.to_string(),
                protocol_type: GroupKind::Streams.name().to_owned(),
                assignor: it.assignor_name.as_deref().unwrap_or_default().to_owned(),
                epochs: Some((it.group_epoch, it.assignment_epoch)),
                coordinator,
                members: members.map(|it| member(it, &inputs, &counts)).collect(),
            };
            Outcome::new(
                it.error_code,
                it.error_message.as_deref().map(Into::into),
                group,
            )
        });
        Ok(groups.collect())
    }

    fn count_input_partitions(
        &mut self,
        groups: &[DescribedStreamsGroup],
    ) -> Result<PartitionCounts> {
        let names = groups.iter().flat_map(|group| inputs(group).into_values());
        let names = Vec::from_iter(SortedSet::from_iter(names.flatten()));
        if names.is_empty() {
            return Ok(PartitionCounts::new());
        }
        let topics = self.topics(Some(&names), false)?.into_iter();
        Ok(topics.map(|it| (it.name, it.partitions.len())).collect())
    }
}

fn inputs(group: &DescribedStreamsGroup) -> Inputs<'_> {
    let subtopologies = group
        .topology
        .iter()
        .flat_map(|it| it.subtopologies.iter().flatten());
    let inputs = subtopologies.map(|it| {
        let repartitioned = it.repartition_source_topics.iter().map(|topic| &topic.name);
        let topics = it.source_topics.iter().chain(repartitioned);
        (&*it.subtopology_id, topics.map(|name| &**name).collect())
    });
    inputs.collect()
}

fn member(
    member: &DescribedStreamsMember,
    inputs: &Inputs<'_>,
    counts: &PartitionCounts,
) -> GroupMember {
    let partitions = |tasks: &[StreamsTaskIds]| {
        let mut read = Vec::new();
        for it in tasks {
            for topic in inputs.get(&*it.subtopology_id).into_iter().flatten() {
                let count = counts.get(*topic).copied().unwrap_or(0);
                let indexes = it
                    .partitions
                    .iter()
                    .filter(|index| (**index as usize) < count);
                read.push(((*topic).into(), Vec::from_iter(indexes.copied())));
            }
        }
        sorted_parts(read.into_iter().filter(|(_, indexes)| !indexes.is_empty()))
    };
    let by_subtopology = |tasks: &[StreamsTaskIds]| {
        sorted_parts(
            tasks
                .iter()
                .map(|it| ((&*it.subtopology_id).into(), it.partitions.clone())),
        )
    };
    let topics = SortedSet::from_iter(inputs.values().flatten().copied());
    let endpoint = member.user_endpoint.as_ref();
    GroupMember {
        id: member.member_id.to_string(),
        instance: member.instance_id.as_deref().map(Into::into),
        rack: member.rack_id.as_deref().map(Into::into),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        epoch: Some(member.member_epoch),
        is_classic: Some(member.is_classic),
        topics: topics.into_iter().map(Into::into).collect(),
        regex: None,
        assigned: partitions(&member.assignment.active_tasks),
        target: Some(partitions(&member.target_assignment.active_tasks)),
        tasks: Some(MemberTasks {
            process: member.process_id.to_string(),
            endpoint: endpoint.map(|it| address(&it.host, it.port.into())),
            active: by_subtopology(&member.assignment.active_tasks),
            standby: by_subtopology(&member.assignment.standby_tasks),
        }),
    }
}
