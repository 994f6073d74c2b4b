//! Groups: their members and committed offsets, from their coordinators.

use super::{BATCH, Collector, LAG_CHECKS};
use crate::observation::{Group, Member, Membership};
use crate::report::Check;
use millstream_client::NEWEST;
use millstream_formats::wire::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerProtocolAssignment,
    DescribeGroupsRequest, DescribeGroupsResponse, ListGroupsRequest, ListGroupsResponse,
    OffsetFetchGroup, OffsetFetchRequest, OffsetFetchResponse,
};

/// The last version of OffsetFetch with the names of topics.
const OFFSET_FETCH_VERSION: i16 = 9;

const MEMBER_CHECKS: &[Check] = &[Check::IdleConsumers, Check::GrowingLag];

impl Collector<'_> {
    pub(super) fn list_groups(&mut self) {
        let checks = [LAG_CHECKS, &[Check::IdleConsumers]].concat();
        let request = ListGroupsRequest::default();
        for node in self.reachable() {
            self.ask(Some(node), (&request, NEWEST), &checks, |this, reply| {
                let response: ListGroupsResponse = reply.body()?;
                let subject = format_args!("the groups of broker {node}");
                this.is_ok(response.error_code, &checks, subject);
                for listed in response.groups {
                    // Groups of other protocols, such as Connect's, have no partitions.
                    if matches!(&*listed.protocol_type, "" | "consumer" | "streams") {
                        let group = Group {
                            coordinator: node,
                            is_consumer_protocol: listed
                                .group_type
                                .eq_ignore_ascii_case("consumer"),
                            ..Group::default()
                        };
                        this.seen.groups.insert(listed.group_id.into_owned(), group);
                    }
                }
                Ok(())
            });
        }
    }

    /// The ids of the groups that pass `filter`, in batches by coordinator.
    fn group_batches(&self, filter: impl Fn(&Group) -> bool) -> Vec<(i32, Vec<String>)> {
        let mut batches = Vec::new();
        for node in self.reachable() {
            let groups = self.seen.groups.iter();
            let ids: Vec<String> = groups
                .filter(|(_, group)| group.coordinator == node && filter(group))
                .map(|(id, _)| id.clone())
                .collect();
            batches.extend(ids.chunks(BATCH).map(|ids| (node, ids.to_vec())));
        }
        batches
    }

    /// Fills in that element of each group's `memberships`.
    pub(super) fn describe_groups(&mut self, moment: usize) {
        let mut described = Vec::new();
        for (node, ids) in self.group_batches(|group| !group.is_consumer_protocol) {
            described.extend(self.describe_classic_groups(node, &ids).unwrap_or_default());
        }
        for (node, ids) in self.group_batches(|group| group.is_consumer_protocol) {
            described.extend(
                self.describe_consumer_groups(node, &ids)
                    .unwrap_or_default(),
            );
        }
        for (id, membership) in described {
            if let Some(group) = self.seen.groups.get_mut(&id) {
                group.memberships[moment] = membership;
            }
        }
    }

    fn describe_classic_groups(
        &mut self,
        node: i32,
        ids: &[String],
    ) -> Option<Vec<(String, Membership)>> {
        let request = DescribeGroupsRequest {
            groups: ids.iter().map(Into::into).collect(),
            ..Default::default()
        };
        self.ask(
            Some(node),
            (&request, NEWEST),
            MEMBER_CHECKS,
            |this, reply| {
                let groups = reply.body::<DescribeGroupsResponse>()?.groups.into_iter();
                let described = groups.filter_map(|group| {
                    let subject = format_args!("the members of group {}", group.group_id);
                    this.is_ok(group.error_code, MEMBER_CHECKS, subject)
                        .then_some(())?;
                    let members = group.members.iter().map(|member| {
                        let topics =
                            ConsumerProtocolAssignment::from_bytes(&member.member_assignment)
                                .map(|(assignment, _)| assignment.assigned_partitions)
                                .unwrap_or_default();
                        let assignment = topics.iter().flat_map(|topic| {
                            let partitions = topic.partitions.iter();
                            partitions.map(|index| (topic.topic.to_string(), *index))
                        });
                        Member {
                            client_id: member.client_id.to_string(),
                            client_host: member.client_host.to_string(),
                            assignment: assignment.collect(),
                        }
                    });
                    let membership = Membership {
                        is_stable: group.group_state == "Stable"
                            && group.protocol_type == "consumer",
                        members: members.collect(),
                    };
                    Some((group.group_id.to_string(), membership))
                });
                Ok(described.collect())
            },
        )
    }

    fn describe_consumer_groups(
        &mut self,
        node: i32,
        ids: &[String],
    ) -> Option<Vec<(String, Membership)>> {
        let request = ConsumerGroupDescribeRequest {
            group_ids: ids.iter().map(Into::into).collect(),
            ..Default::default()
        };
        self.ask(
            Some(node),
            (&request, NEWEST),
            MEMBER_CHECKS,
            |this, reply| {
                let groups = reply
                    .body::<ConsumerGroupDescribeResponse>()?
                    .groups
                    .into_iter();
                let described = groups.filter_map(|group| {
                    let subject = format_args!("the members of group {}", group.group_id);
                    this.is_ok(group.error_code, MEMBER_CHECKS, subject)
                        .then_some(())?;
                    let members = group.members.iter().map(|member| {
                        let assignment =
                            member.assignment.topic_partitions.iter().flat_map(|topic| {
                                let partitions = topic.partitions.iter();
                                partitions.map(|index| (topic.topic_name.to_string(), *index))
                            });
                        Member {
                            client_id: member.client_id.to_string(),
                            client_host: member.client_host.to_string(),
                            assignment: assignment.collect(),
                        }
                    });
                    let membership = Membership {
                        is_stable: group.group_state == "Stable",
                        members: members.collect(),
                    };
                    Some((group.group_id.to_string(), membership))
                });
                Ok(described.collect())
            },
        )
    }

    pub(super) fn sample_commits(&mut self) {
        for (node, ids) in self.group_batches(|_| true) {
            let groups = ids.iter().map(|id| OffsetFetchGroup {
                group_id: id.into(),
                topics: None,
                ..Default::default()
            });
            let request = OffsetFetchRequest {
                groups: groups.collect(),
                ..Default::default()
            };
            let request = (&request, OFFSET_FETCH_VERSION);
            self.ask(Some(node), request, LAG_CHECKS, |this, reply| {
                for fetched in reply.body::<OffsetFetchResponse>()?.groups {
                    let subject = format_args!("the offsets of group {}", fetched.group_id);
                    this.is_ok(fetched.error_code, LAG_CHECKS, subject);
                    let Some(group) = this.seen.groups.get_mut(&*fetched.group_id) else {
                        continue;
                    };
                    for topic in &fetched.topics {
                        for partition in &topic.partitions {
                            if partition.error_code.is_none() && partition.committed_offset >= 0 {
                                let id = (topic.name.to_string(), partition.partition_index);
                                let commits = group.commits.entry(id).or_default();
                                commits.push(partition.committed_offset);
                            }
                        }
                    }
                }
                Ok(())
            });
        }
    }
}
