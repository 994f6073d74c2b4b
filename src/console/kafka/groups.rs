//! Consumer groups: their members, committed offsets and lag.

use super::topics::{PerPartition, Place};
use super::{View, check, refusal};
use millstream::wire::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerProtocolAssignment,
    DescribeGroupsRequest, DescribeGroupsResponse, ErrorCode, ListGroupsRequest,
    ListGroupsResponse, OffsetFetchGroup, OffsetFetchRequest, OffsetFetchResponse,
};
use millstream_client::admin::Admin;
use millstream_client::{NEWEST, Result};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The last version of OffsetFetch and OffsetCommit that names topics.
pub const OFFSETS_BY_NAME: i16 = 9;
const GROUPS_PER_REQUEST: usize = 50;
/// Committed offsets that one call loads. The lag of further groups is unknown.
const OFFSETS_MAX: usize = 500_000;

/// A group as ListGroups shows it.
#[derive(Clone, Serialize)]
pub struct Group {
    pub id: String,
    pub state: String,
    /// `classic`, `consumer`, or another type of Apache Kafka's.
    pub kind: String,
    pub coordinator: i32,
}

pub struct Description {
    pub assignor: String,
    pub members: Vec<Member>,
}

#[derive(Serialize)]
pub struct Member {
    pub id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    /// Partitions by topic.
    pub assignment: BTreeMap<String, Vec<i32>>,
}

impl View<'_> {
    /// The groups of all coordinators, by id.
    pub fn groups(&self) -> Vec<Group> {
        let listed = self.query_all(|admin| {
            let reply = admin.call(None, &ListGroupsRequest::default(), NEWEST)?;
            let response: ListGroupsResponse = reply.body()?;
            check("list the groups", response.error_code, None)?;
            let groups = response.groups.into_iter().map(|group| Group {
                id: group.group_id.into_owned(),
                state: group.group_state.into_owned(),
                kind: group.group_type.to_ascii_lowercase(),
                coordinator: -1,
            });
            Ok(groups.collect::<Vec<_>>())
        });
        let mut groups = Vec::new();
        for (coordinator, listed) in listed {
            groups.extend(listed.into_iter().map(|group| Group {
                coordinator,
                ..group
            }));
        }
        groups.sort_by(|a, b| a.id.cmp(&b.id));
        groups.dedup_by(|a, b| a.id == b.id);
        groups
    }

    /// Unlike FindCoordinator, this never creates the offsets topic.
    pub fn group(&self, id: &str) -> Result<Group> {
        let found = self.groups().into_iter().find(|group| group.id == id);
        found.ok_or_else(|| {
            let message = "it does not exist, its coordinator is down, or you may not describe it";
            let operation = format!("find group {id}");
            refusal(operation, ErrorCode::GROUP_ID_NOT_FOUND, Some(message))
        })
    }

    /// The members of those groups that the viewer may describe.
    pub fn describe_groups(&self, groups: &[Group]) -> BTreeMap<String, Description> {
        let described = self.query_each(&by_coordinator(groups), |admin, groups| {
            let mut described = describe_classic(admin, groups)?;
            described.extend(describe_consumer(admin, groups)?);
            Ok(described)
        });
        described.into_values().flatten().collect()
    }

    /// The committed offsets of those groups that the viewer may describe.
    pub fn committed(&self, groups: &[Group]) -> BTreeMap<String, PerPartition> {
        let loaded = AtomicUsize::new(0);
        let committed = self.query_each(&by_coordinator(groups), |admin, groups| {
            let mut committed = Vec::new();
            for groups in groups.chunks(GROUPS_PER_REQUEST) {
                if loaded.load(Ordering::Relaxed) > OFFSETS_MAX {
                    self.warn("There are too many offsets to show the lag of every group.".into());
                    break;
                }
                for (group, offsets) in fetch_offsets(admin, groups)? {
                    loaded.fetch_add(offsets.iter().count(), Ordering::Relaxed);
                    committed.push((group, offsets));
                }
            }
            Ok(committed)
        });
        committed.into_values().flatten().collect()
    }

    /// Loads the topics that these offsets belong to, and returns the high watermarks of their partitions.
    pub fn high_watermarks(
        &mut self,
        committed: &BTreeMap<String, PerPartition>,
    ) -> Result<PerPartition> {
        let offsets = committed.values().flat_map(PerPartition::iter);
        let partitions: Vec<(&str, i32)> =
            offsets.map(|(topic, index, _)| (topic, index)).collect();
        let names = committed.values().flat_map(|offsets| offsets.0.keys());
        let mut names: Vec<&str> = names.map(String::as_str).collect();
        names.sort_unstable();
        names.dedup();
        self.load(Some(&names))?;
        Ok(self.offsets(&partitions, Place::HighWatermark))
    }
}

/// Records from a committed offset to the high watermark.
pub fn lag(committed: i64, end: i64) -> i64 {
    end.saturating_sub(committed).max(0)
}

/// The lag of a group, unless it has no offsets or the end of a partition is unknown.
pub fn total_lag(committed: &PerPartition, ends: &PerPartition) -> Option<i64> {
    committed.iter().next()?;
    committed
        .iter()
        .try_fold(0i64, |sum, (topic, index, offset)| {
            Some(sum.saturating_add(lag(offset, ends.get(topic, index)?)))
        })
}

fn by_coordinator(groups: &[Group]) -> BTreeMap<i32, Vec<&Group>> {
    let mut shares: BTreeMap<i32, Vec<&Group>> = BTreeMap::new();
    for group in groups {
        shares.entry(group.coordinator).or_default().push(group);
    }
    shares
}

fn fetch_offsets(admin: &mut Admin, groups: &[&Group]) -> Result<Vec<(String, PerPartition)>> {
    let groups = groups.iter().map(|group| OffsetFetchGroup {
        group_id: group.id.as_str().into(),
        topics: None,
        ..Default::default()
    });
    let request = OffsetFetchRequest {
        groups: groups.collect(),
        ..Default::default()
    };
    let reply = admin.call(None, &request, OFFSETS_BY_NAME)?;
    let groups = reply.body::<OffsetFetchResponse>()?.groups.into_iter();
    let groups = groups
        .filter(|group| group.error_code.is_none())
        .map(|group| {
            let mut offsets = PerPartition::default();
            for topic in &group.topics {
                for partition in &topic.partitions {
                    if partition.error_code.is_none() && partition.committed_offset >= 0 {
                        offsets.insert(
                            &topic.name,
                            partition.partition_index,
                            partition.committed_offset,
                        );
                    }
                }
            }
            (group.group_id.into_owned(), offsets)
        });
    Ok(groups.collect())
}

fn describe_classic(admin: &mut Admin, groups: &[&Group]) -> Result<Vec<(String, Description)>> {
    let groups = groups.iter().filter(|group| group.kind != "consumer");
    let request = DescribeGroupsRequest {
        groups: groups.map(|group| group.id.as_str().into()).collect(),
        include_authorized_operations: false,
    };
    if request.groups.is_empty() {
        return Ok(Vec::new());
    }
    let reply = admin.call(None, &request, NEWEST)?;
    let groups = reply.body::<DescribeGroupsResponse>()?.groups.into_iter();
    let groups = groups
        .filter(|group| group.error_code.is_none())
        .map(|group| {
            let is_consumer = group.protocol_type == "consumer";
            let members = group.members.iter().map(|member| {
                let assignment = ConsumerProtocolAssignment::from_bytes(&member.member_assignment);
                let topics = assignment.into_iter().filter(|_| is_consumer);
                let topics = topics.flat_map(|(assignment, _)| assignment.assigned_partitions);
                Member {
                    id: member.member_id.to_string(),
                    instance_id: member.group_instance_id.as_deref().map(str::to_owned),
                    client_id: member.client_id.to_string(),
                    host: member.client_host.to_string(),
                    assignment: topics
                        .map(|topic| (topic.topic.into_owned(), topic.partitions))
                        .collect(),
                }
            });
            let description = Description {
                assignor: group.protocol_data.to_string(),
                members: members.collect(),
            };
            (group.group_id.to_string(), description)
        });
    Ok(groups.collect())
}

fn describe_consumer(admin: &mut Admin, groups: &[&Group]) -> Result<Vec<(String, Description)>> {
    let groups = groups.iter().filter(|group| group.kind == "consumer");
    let request = ConsumerGroupDescribeRequest {
        group_ids: groups.map(|group| group.id.as_str().into()).collect(),
        include_authorized_operations: false,
    };
    if request.group_ids.is_empty() {
        return Ok(Vec::new());
    }
    let reply = admin.call(None, &request, NEWEST)?;
    let groups = reply
        .body::<ConsumerGroupDescribeResponse>()?
        .groups
        .into_iter();
    let groups = groups
        .filter(|group| group.error_code.is_none())
        .map(|group| {
            let members = group.members.into_iter().map(|member| {
                let topics = member.assignment.topic_partitions.into_iter();
                Member {
                    id: member.member_id.into_owned(),
                    instance_id: member.instance_id.map(Into::into),
                    client_id: member.client_id.into_owned(),
                    host: member.client_host.into_owned(),
                    assignment: topics
                        .map(|topic| (topic.topic_name.into_owned(), topic.partitions))
                        .collect(),
                }
            });
            let description = Description {
                assignor: group.assignor_name.into_owned(),
                members: members.collect(),
            };
            (group.group_id.into_owned(), description)
        });
    Ok(groups.collect())
}
