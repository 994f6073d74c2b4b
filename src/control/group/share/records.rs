//! Between a share group's own data and the records of `__consumer_offsets`.

use super::state::{StatePartitions, StateTopic, StateTopics};
use super::{Current, Profile};
use crate::group::coordinator::{Fault, Record};
use crate::group::membership::TargetEpoch;
use crate::group::partitions::Partitions;
use crate::types::{PartitionIndex, Timestamp};
use crate::wire::{
    ConsumerGroupKey, ConsumerGroupMemberKey, ConsumerGroupRecordTopic,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataValue, Str,
};
use millstream_formats::internal::{
    ShareGroupCurrentMemberAssignmentValue, ShareGroupDeletingTopic, ShareGroupMemberMetadataValue,
    ShareGroupMetadataValue, ShareGroupRecord, ShareGroupStatePartitionMetadataValue,
    ShareGroupStateTopic,
};
use std::sync::Arc;

/// What a record says of a share group; none in a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::group) enum ShareEntry {
    /// The group's epoch and metadata hash.
    Epoch(Option<(i32, i64)>),
    Member(Arc<str>, Option<Profile>),
    TargetEpoch(Option<TargetEpoch>),
    Target(Arc<str>, Option<Partitions>),
    Current(Arc<str>, Option<Current>),
    State(Option<StatePartitions>),
}

/// None if something in it is too long for its format.
pub(super) fn encode(group: &str, entry: &ShareEntry) -> Option<Record> {
    let key = || ConsumerGroupKey {
        group_id: group.into(),
    };
    let member_key = |member: &str| ConsumerGroupMemberKey {
        group_id: group.into(),
        member_id: member.to_owned().into(),
    };
    let record = match entry {
        ShareEntry::Epoch(epoch) => {
            let value = epoch.map(|(epoch, metadata_hash)| ShareGroupMetadataValue {
                epoch,
                metadata_hash,
            });
            ShareGroupRecord::Group(key(), value)
        }
        ShareEntry::Member(id, profile) => {
            let value = profile
                .as_ref()
                .map(|profile| ShareGroupMemberMetadataValue {
                    rack_id: profile.rack.as_deref().map(Into::into),
                    client_id: (&*profile.client_id).into(),
                    client_host: (&*profile.client_host).into(),
                    subscribed_topic_names: profile
                        .topics
                        .iter()
                        .map(|name| (&**name).into())
                        .collect(),
                });
            ShareGroupRecord::Member(member_key(id), value)
        }
        ShareEntry::TargetEpoch(target) => {
            let value = target.map(|target| ConsumerGroupTargetAssignmentMetadataValue {
                assignment_epoch: target.epoch,
                assignment_timestamp: target.computed.0,
            });
            ShareGroupRecord::TargetEpoch(key(), value)
        }
        ShareEntry::Target(id, target) => {
            let value = target
                .as_ref()
                .map(|target| ConsumerGroupTargetAssignmentMemberValue {
                    topic_partitions: encode_partitions(target),
                });
            ShareGroupRecord::Target(member_key(id), value)
        }
        ShareEntry::Current(id, current) => {
            let value = current
                .as_ref()
                .map(|current| ShareGroupCurrentMemberAssignmentValue {
                    member_epoch: current.epoch,
                    previous_member_epoch: current.previous_epoch,
                    state: 0,
                    assigned_partitions: encode_partitions(&current.assigned),
                });
            ShareGroupRecord::Current(member_key(id), value)
        }
        ShareEntry::State(state) => {
            ShareGroupRecord::StatePartitions(key(), state.as_ref().map(encode_state))
        }
    };
    let (key, value) = record.encode().ok()?;
    Some(Record {
        key: key.into(),
        value: value.map(Into::into),
    })
}

fn encode_partitions(partitions: &Partitions) -> Vec<ConsumerGroupRecordTopic> {
    let topics = partitions
        .topics()
        .map(|(topic_id, indexes)| ConsumerGroupRecordTopic {
            topic_id,
            partitions: indexes.iter().map(|index| index.0).collect(),
        });
    topics.collect()
}

fn encode_state(state: &StatePartitions) -> ShareGroupStatePartitionMetadataValue<'_> {
    let deleting = state
        .deleting
        .iter()
        .map(|(id, name)| ShareGroupDeletingTopic {
            topic_id: *id,
            topic_name: (&**name).into(),
        });
    ShareGroupStatePartitionMetadataValue {
        initializing_topics: encode_topics(&state.initializing),
        initialized_topics: encode_topics(&state.initialized),
        deleting_topics: deleting.collect(),
    }
}

fn encode_topics(topics: &StateTopics) -> Vec<ShareGroupStateTopic<'_>> {
    let topics = topics.iter().map(|(id, topic)| ShareGroupStateTopic {
        topic_id: *id,
        topic_name: (&*topic.name).into(),
        partitions: topic.partitions.iter().map(|index| index.0).collect(),
    });
    topics.collect()
}

/// Reads a record of the types 10 to 15. Returns the group's id, too.
pub(in crate::group) fn decode(
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<(String, ShareEntry), Fault> {
    let record = ShareGroupRecord::decode(key, value);
    let record = record.map_err(|error| Fault::Malformed(error.to_string()))?;
    let (group, entry) = match record.expect("the caller has checked the type") {
        ShareGroupRecord::Group(key, value) => {
            let epoch = value.map(|value| (value.epoch, value.metadata_hash));
            (key.group_id, ShareEntry::Epoch(epoch))
        }
        ShareGroupRecord::Member(key, value) => {
            let profile = value.map(|value| Profile {
                rack: value.rack_id.as_ref().map(shared),
                client_id: shared(&value.client_id),
                client_host: shared(&value.client_host),
                topics: value.subscribed_topic_names.iter().map(shared).collect(),
            });
            (
                key.group_id,
                ShareEntry::Member(shared(&key.member_id), profile),
            )
        }
        ShareGroupRecord::TargetEpoch(key, value) => {
            let epoch = value.map(|value| TargetEpoch {
                epoch: value.assignment_epoch,
                computed: Timestamp(value.assignment_timestamp),
            });
            (key.group_id, ShareEntry::TargetEpoch(epoch))
        }
        ShareGroupRecord::Target(key, value) => {
            let target = value.map(|value| decode_partitions(value.topic_partitions));
            (
                key.group_id,
                ShareEntry::Target(shared(&key.member_id), target),
            )
        }
        ShareGroupRecord::Current(key, value) => {
            let current = value.map(|value| Current {
                epoch: value.member_epoch,
                previous_epoch: value.previous_member_epoch,
                assigned: decode_partitions(value.assigned_partitions),
            });
            (
                key.group_id,
                ShareEntry::Current(shared(&key.member_id), current),
            )
        }
        ShareGroupRecord::StatePartitions(key, value) => {
            let state = value.map(|value| {
                let deleting = value.deleting_topics.iter();
                StatePartitions {
                    initializing: decode_topics(&value.initializing_topics),
                    initialized: decode_topics(&value.initialized_topics),
                    deleting: deleting
                        .map(|topic| (topic.topic_id, shared(&topic.topic_name)))
                        .collect(),
                }
            });
            (key.group_id, ShareEntry::State(state))
        }
    };
    Ok((group.into_owned(), entry))
}

fn shared(text: &Str<'_>) -> Arc<str> {
    Arc::from(&**text)
}

fn decode_partitions(topics: Vec<ConsumerGroupRecordTopic>) -> Partitions {
    Partitions::of(topics.into_iter().map(|topic| {
        let indexes = topic.partitions.into_iter().map(PartitionIndex);
        (topic.topic_id, indexes.collect())
    }))
}

fn decode_topics(topics: &[ShareGroupStateTopic<'_>]) -> StateTopics {
    let topics = topics.iter().map(|topic| {
        let name = shared(&topic.topic_name);
        let partitions = topic
            .partitions
            .iter()
            .copied()
            .map(PartitionIndex)
            .collect();
        (topic.topic_id, StateTopic { name, partitions })
    });
    topics.collect()
}
