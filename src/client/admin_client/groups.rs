//! Groups at their coordinators: their members and committed offsets.

use super::{
    AdminClient, ByName, ByPartition, MemberTasks, Outcome, Parts, To, by_topic, sorted_parts,
    strings,
};
use crate::Result;
use millstream_formats::types::{LeaderEpoch, NodeId, Offset};
use millstream_formats::wire::{
    ApiKey, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    DescribedConsumerAssignment, DescribedConsumerMember, DescribedGroupMember, ListGroupsRequest,
    ListGroupsResponse, OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse,
    OffsetCommitTopic, OffsetFetchGroup, OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic,
    OffsetFetchTopicResponse,
};

/// The newest versions of OffsetCommit and OffsetFetch that name topics.
const OFFSETS_BY_NAME: i16 = 9;
/// The protocol type of groups of consumers.
const CONSUMER: &str = "consumer";

/// A group in a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedGroup {
    pub id: String,
    /// `consumer`, `connect` ...; empty for a group that only keeps offsets.
    pub protocol_type: String,
    /// Empty where the broker is older than Kafka 2.6.
    pub state: String,
    /// `classic`, `consumer` ...; empty where the broker is older than Kafka 3.8.
    pub kind: String,
    pub coordinator: NodeId,
}

impl ListedGroup {
    /// The kind for [`AdminClient::describe_groups`].
    pub fn described_as(&self) -> GroupKind {
        let mut kinds = [GroupKind::Consumer, GroupKind::Share, GroupKind::Streams].into_iter();
        let named = kinds.find(|kind| self.kind.eq_ignore_ascii_case(kind.name()));
        named.unwrap_or(GroupKind::Classic)
    }

    /// Whether it is a group of consumers, or only keeps offsets.
    pub fn is_of_consumers(&self) -> bool {
        matches!(self.protocol_type.as_str(), CONSUMER | "")
            && matches!(
                self.kind.to_ascii_lowercase().as_str(),
                "classic" | CONSUMER | ""
            )
    }
}

/// By which protocol a group is coordinated.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum GroupKind {
    /// Its leader assigns.
    #[default]
    Classic,
    /// The broker assigns (KIP-848).
    Consumer,
    /// Members share partitions, and acknowledge each record (KIP-932).
    Share,
    /// The broker assigns the tasks of a Kafka Streams application (KIP-1071).
    Streams,
}

impl GroupKind {
    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            GroupKind::Classic => "classic",
            GroupKind::Consumer => CONSUMER,
            GroupKind::Share => "share",
            GroupKind::Streams => "streams",
        }
    }
}

/// A group with its members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Group {
    pub id: String,
    pub kind: GroupKind,
    /// Kafka's name.
    pub state: String,
    pub protocol_type: String,
    /// Empty if none is chosen.
    pub assignor: String,
    /// The group's epoch and that of its assignment, where the broker assigns.
    pub epochs: Option<(i32, i32)>,
    pub coordinator: NodeId,
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupMember {
    pub id: String,
    /// Its `group.instance.id`.
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    pub host: String,
    /// Where the broker assigns.
    pub epoch: Option<i32>,
    /// Whether it speaks the classic protocol in a group that the broker assigns; unknown before
    /// Kafka 4.0.
    pub is_classic: Option<bool>,
    /// The topics that it wants, by name.
    pub topics: Vec<String>,
    /// What it wants by a regular expression.
    pub regex: Option<String>,
    pub assigned: Parts,
    /// What it is to have, where the broker assigns.
    pub target: Option<Parts>,
    /// In a streams group.
    pub tasks: Option<MemberTasks>,
}

/// What a group has left for a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommittedOffset {
    /// None where a client has committed -1, by which it says that there is none.
    pub offset: Option<Offset>,
    pub epoch: LeaderEpoch,
    pub metadata: String,
}

/// Who commits, or asks for what is committed.
#[derive(Clone, Copy, Debug)]
pub struct Committer<'a> {
    /// The member, empty from outside of the group.
    pub member: &'a str,
    /// Its generation or epoch, -1 from outside of the group.
    pub epoch: i32,
    /// Whether it is a member of a group that the broker assigns.
    pub has_epoch: bool,
}

impl Committer<'_> {
    /// No member.
    pub const OUTSIDE: Committer<'static> = Committer {
        member: "",
        epoch: -1,
        has_epoch: false,
    };
}

impl AdminClient {
    /// ListGroups at one coordinator; only groups of these states and types, if any are given.
    pub fn list_groups(
        &mut self,
        coordinator: NodeId,
        states: &[String],
        types: &[String],
    ) -> Result<Outcome<Vec<ListedGroup>>> {
        let request = ListGroupsRequest {
            states_filter: strings(states),
            types_filter: strings(types),
        };
        let reply = self.call(To::Node(coordinator), &request)?;
        let response: ListGroupsResponse = reply.body()?;
        let groups = response.groups.into_iter().map(|group| ListedGroup {
            id: group.group_id.into_owned(),
            protocol_type: group.protocol_type.into_owned(),
            state: group.group_state.into_owned(),
            kind: group.group_type.into_owned(),
            coordinator,
        });
        Ok(Outcome::new(response.error_code, None, groups.collect()))
    }

    /// The describe request for this kind of groups. Without ids nothing is sent.
    pub fn describe_groups(
        &mut self,
        coordinator: NodeId,
        kind: GroupKind,
        ids: &[impl AsRef<str>],
    ) -> Result<Vec<Outcome<Group>>> {
        match kind {
            _ if ids.is_empty() => Ok(Vec::new()),
            GroupKind::Classic => self.describe_classic_groups(coordinator, ids),
            GroupKind::Consumer => self.describe_consumer_groups(coordinator, ids),
            GroupKind::Share => self.describe_share_groups(coordinator, ids),
            GroupKind::Streams => self.describe_streams_groups(coordinator, ids),
        }
    }

    fn describe_classic_groups(
        &mut self,
        coordinator: NodeId,
        ids: &[impl AsRef<str>],
    ) -> Result<Vec<Outcome<Group>>> {
        let request = DescribeGroupsRequest {
            groups: strings(ids),
            ..Default::default()
        };
        let reply = self.call(To::Node(coordinator), &request)?;
        let response: DescribeGroupsResponse = reply.body()?;
        let groups = response.groups.into_iter().map(|it| {
            let group = Group {
                id: it.group_id.into_owned(),
                kind: GroupKind::Classic,
                state: it.group_state.into_owned(),
                protocol_type: it.protocol_type.into_owned(),
                assignor: it.protocol_data.into_owned(),
                epochs: None,
                coordinator,
                members: it.members.into_iter().map(classic_member).collect(),
            };
            Outcome::new(it.error_code, it.error_message, group)
        });
        Ok(groups.collect())
    }

    fn describe_consumer_groups(
        &mut self,
        coordinator: NodeId,
        ids: &[impl AsRef<str>],
    ) -> Result<Vec<Outcome<Group>>> {
        let request = ConsumerGroupDescribeRequest {
            group_ids: strings(ids),
            ..Default::default()
        };
        let reply = self.call(To::Node(coordinator), &request)?;
        let response: ConsumerGroupDescribeResponse = reply.body()?;
        let groups = response.groups.into_iter().map(|it| {
            let group = Group {
                id: it.group_id.into_owned(),
                kind: GroupKind::Consumer,
                state: it.group_state.into_owned(),
                protocol_type: CONSUMER.to_owned(),
                assignor: it.assignor_name.into_owned(),
                epochs: Some((it.group_epoch, it.assignment_epoch)),
                coordinator,
                members: it.members.into_iter().map(consumer_member).collect(),
            };
            Outcome::new(it.error_code, it.error_message, group)
        });
        Ok(groups.collect())
    }

    /// OffsetFetch: what each group has committed for these partitions, or for all. Before version 8 each group takes
    /// a request.
    pub fn fetch_offsets(
        &mut self,
        coordinator: NodeId,
        ids: &[impl AsRef<str>],
        who: Committer<'_>,
        parts: Option<&Parts>,
    ) -> Result<ByName<ByPartition<CommittedOffset>>> {
        self.request_offsets(To::Node(coordinator), ids, who, parts, false)
    }

    /// All offsets of each group. One that an open transaction is about to change is UNSTABLE_OFFSET_COMMIT, where the
    /// broker can tell (KIP-447).
    pub fn fetch_stable_offsets(
        &mut self,
        coordinator: NodeId,
        ids: &[impl AsRef<str>],
    ) -> Result<ByName<ByPartition<CommittedOffset>>> {
        let to = To::Node(coordinator);
        let require_stable = self.newest(to, ApiKey::OFFSET_FETCH)? >= 7;
        self.request_offsets(to, ids, Committer::OUTSIDE, None, require_stable)
    }

    fn request_offsets(
        &mut self,
        to: To,
        ids: &[impl AsRef<str>],
        who: Committer<'_>,
        parts: Option<&Parts>,
        require_stable: bool,
    ) -> Result<ByName<ByPartition<CommittedOffset>>> {
        let topics = || {
            let topics = parts?.iter().map(|(name, partitions)| OffsetFetchTopic {
                name: name.into(),
                partition_indexes: partitions.clone(),
                ..Default::default()
            });
            Some(topics.collect())
        };
        let ids = ids.iter().map(AsRef::as_ref);
        if self.newest(to, ApiKey::OFFSET_FETCH)? < 8 {
            let groups = ids.map(|id| {
                let request = OffsetFetchRequest {
                    group_id: id.into(),
                    topics: topics(),
                    require_stable,
                    ..Default::default()
                };
                let reply = self.call(to, &request)?;
                let it: OffsetFetchResponse = reply.body()?;
                let outcome = Outcome::new(it.error_code, None, committed(it.topics));
                Ok((id.to_owned(), outcome))
            });
            return groups.collect();
        }
        let groups = ids.map(|id| OffsetFetchGroup {
            group_id: id.into(),
            member_id: who.has_epoch.then(|| who.member.into()),
            member_epoch: if who.has_epoch { who.epoch } else { -1 },
            topics: topics(),
        });
        let request = OffsetFetchRequest {
            groups: groups.collect(),
            require_stable,
            ..Default::default()
        };
        let reply = self.call_up_to(to, &request, OFFSETS_BY_NAME)?;
        let response: OffsetFetchResponse = reply.body()?;
        let groups = response.groups.into_iter().map(|it| {
            let outcome = Outcome::new(it.error_code, None, committed(it.topics));
            (it.group_id.into_owned(), outcome)
        });
        Ok(groups.collect())
    }

    /// OffsetCommit, for partitions that are sorted by topic.
    pub fn commit_offsets(
        &mut self,
        coordinator: NodeId,
        group: &str,
        who: Committer<'_>,
        offsets: &[(&str, i32, Offset)],
    ) -> Result<ByPartition<()>> {
        let offsets = offsets.iter();
        let commits = offsets
            .map(|&(topic, index, offset)| (topic, index, (offset, LeaderEpoch::UNKNOWN, "")));
        self.commit_offsets_with(coordinator, group, who, &Vec::from_iter(commits))
    }

    /// The same with the leader epoch and the metadata of each offset.
    pub fn commit_offsets_with(
        &mut self,
        coordinator: NodeId,
        group: &str,
        who: Committer<'_>,
        offsets: &[(&str, i32, (Offset, LeaderEpoch, &str))],
    ) -> Result<ByPartition<()>> {
        let topics = by_topic(offsets, |partition_index, (offset, epoch, metadata)| {
            OffsetCommitPartition {
                partition_index,
                committed_offset: offset.0,
                committed_leader_epoch: epoch.0,
                committed_metadata: Some(metadata.into()),
                ..Default::default()
            }
        });
        let topics = topics.map(|(name, partitions)| OffsetCommitTopic {
            name,
            partitions,
            ..Default::default()
        });
        let request = OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: who.epoch,
            member_id: who.member.into(),
            topics: topics.collect(),
            ..Default::default()
        };
        let reply = self.call_up_to(To::Node(coordinator), &request, OFFSETS_BY_NAME)?;
        let mut results = Vec::new();
        for topic in reply.body::<OffsetCommitResponse>()?.topics {
            results.extend(topic.partitions.iter().map(|it| {
                let part = (topic.name.to_string(), it.partition_index);
                (part, Outcome::new(it.error_code, None, ()))
            }));
        }
        Ok(results)
    }

    /// DeleteGroups.
    pub fn delete_groups(&mut self, coordinator: NodeId, ids: &[&str]) -> Result<ByName<()>> {
        let request = DeleteGroupsRequest {
            groups_names: strings(ids),
        };
        let reply = self.call(To::Node(coordinator), &request)?;
        let response: DeleteGroupsResponse = reply.body()?;
        let results = response.results.into_iter().map(|it| {
            let outcome = Outcome::new(it.error_code, it.error_message, ());
            (it.group_id.into_owned(), outcome)
        });
        Ok(results.collect())
    }
}

fn committed(topics: Vec<OffsetFetchTopicResponse<'_>>) -> ByPartition<CommittedOffset> {
    let mut committed = Vec::new();
    for topic in topics {
        committed.extend(topic.partitions.into_iter().map(|it| {
            let offset = CommittedOffset {
                offset: Some(Offset(it.committed_offset)).filter(|offset| offset.0 >= 0),
                epoch: LeaderEpoch(it.committed_leader_epoch),
                metadata: it.metadata.unwrap_or_default().into_owned(),
            };
            let part = (topic.name.to_string(), it.partition_index);
            (part, Outcome::new(it.error_code, None, offset))
        }));
    }
    committed
}

fn consumer_member(member: DescribedConsumerMember<'_>) -> GroupMember {
    let parts = |assignment: DescribedConsumerAssignment<'_>| {
        let topics = assignment.topic_partitions.into_iter();
        sorted_parts(topics.map(|topic| (topic.topic_name, topic.partitions)))
    };
    let regex = member.subscribed_topic_regex;
    let topics = member.subscribed_topic_names.into_iter();
    GroupMember {
        id: member.member_id.into_owned(),
        instance: member.instance_id.map(Into::into),
        rack: member.rack_id.map(Into::into),
        client_id: member.client_id.into_owned(),
        host: member.client_host.into_owned(),
        epoch: Some(member.member_epoch),
        is_classic: match member.member_type {
            0 => Some(true),
            1 => Some(false),
            _ => None,
        },
        topics: topics.map(Into::into).collect(),
        regex: regex.filter(|regex| !regex.is_empty()).map(Into::into),
        assigned: parts(member.assignment),
        target: Some(parts(member.target_assignment)),
        tasks: None,
    }
}

/// What a classic member's bytes say, if they are a consumer's.
fn classic_member(member: DescribedGroupMember<'_>) -> GroupMember {
    let assigned = ConsumerProtocolAssignment::from_bytes(&member.member_assignment);
    let assigned = assigned.map_or_else(|_| Vec::new(), |(it, _)| it.assigned_partitions);
    let wanted = ConsumerProtocolSubscription::from_bytes(&member.member_metadata);
    let topics = wanted.map_or_else(|_| Vec::new(), |(wanted, _)| wanted.topics);
    GroupMember {
        id: member.member_id.into_owned(),
        instance: member.group_instance_id.map(Into::into),
        rack: None,
        client_id: member.client_id.into_owned(),
        host: member.client_host.into_owned(),
        epoch: None,
        is_classic: Some(true),
        topics: topics.into_iter().map(Into::into).collect(),
        regex: None,
        assigned: sorted_parts(assigned.into_iter().map(|it| (it.topic, it.partitions))),
        target: None,
        tasks: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_formats::wire::ConsumerProtocolTopic;

    #[test]
    fn a_classic_members_bytes_say_what_it_wants_and_has() {
        let assignment = ConsumerProtocolAssignment {
            assigned_partitions: vec![ConsumerProtocolTopic {
                topic: "t".into(),
                partitions: vec![2, 0],
            }],
            user_data: None,
        };
        let subscription = ConsumerProtocolSubscription {
            topics: vec!["t".into(), "u".into()],
            ..Default::default()
        };
        let metadata = subscription.to_bytes(1).unwrap();
        let assignment = assignment.to_bytes(1).unwrap();
        let member = classic_member(DescribedGroupMember {
            member_id: "m".into(),
            member_metadata: (&metadata[..]).into(),
            member_assignment: (&assignment[..]).into(),
            ..Default::default()
        });
        assert_eq!(member.topics, ["t", "u"]);
        assert_eq!(member.assigned, Parts::from([("t".into(), vec![0, 2])]));
        // Connect's workers say something else.
        let other = classic_member(DescribedGroupMember {
            member_metadata: (&[9u8, 9][..]).into(),
            ..Default::default()
        });
        assert_eq!((other.topics.len(), other.assigned.len()), (0, 0));
    }

    #[test]
    fn groups_of_others_are_not_groups_of_consumers() {
        let listed = |protocol_type: &str, kind: &str| ListedGroup {
            id: "g".into(),
            protocol_type: protocol_type.into(),
            state: "Stable".into(),
            kind: kind.into(),
            coordinator: NodeId(1),
        };
        for (protocol_type, kind, expected) in [
            ("consumer", "Classic", true),
            ("consumer", "consumer", true),
            ("", "classic", true),
            ("consumer", "", true),
            ("connect", "classic", false),
            ("share", "share", false),
            ("", "share", false),
        ] {
            let is = listed(protocol_type, kind).is_of_consumers();
            assert_eq!(is, expected, "{protocol_type} {kind}");
        }
    }
}
