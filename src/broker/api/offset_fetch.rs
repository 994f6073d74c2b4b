//! OffsetFetch: what groups have committed; of one group, or (version 8 on, KIP-709) of several. A
//! partition without an offset is answered with -1 and without an error, whether it exists or not.

use super::group_calls;
use super::request::{Context, Head, Progress};
use crate::group::{Call, FetchOffsets, FetchTopic, FetchedOffset, OffsetsFetched, Reply};
use crate::io::Pieces;
use crate::security::{Operation, ResourceType};
use crate::types::{Offset, PartitionIndex};
use crate::wire::{
    DecodeError, ErrorCode, OffsetFetchGroup, OffsetFetchGroupResponse,
    OffsetFetchPartitionResponse, OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic,
    OffsetFetchTopicResponse,
};

/// A group of the request.
struct Asked {
    group: String,
    /// Until the coordinator is asked.
    call: Option<FetchOffsets>,
    /// Unknown ids and denied topics: the coordinator does not hear of them.
    refused: Vec<(FetchTopic, ErrorCode)>,
    /// What was asked of the coordinator; kept for version 1 alone, which has to be told an error of the
    /// group at each partition.
    partitions: Vec<FetchTopic>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: OffsetFetchRequest<'_> = head.decode(&frame)?;
    if let Some(refused) = context.limit_topics(head, most_topics(&request)) {
        return Ok(refused);
    }
    let (version, require_stable) = (head.version, request.require_stable);
    if version >= 8 {
        let groups = request.groups.into_iter();
        let groups = groups
            .map(|group| Asked::new(group, require_stable))
            .collect();
        return Ok(group_calls::make_each(
            context,
            head,
            OffsetFetchResponse::default(),
            groups,
            move |context, asked| asked.take_call(context, version),
            move |context, listing, asked, reply| {
                listing.push(&response(context, version, asked, &offsets(reply)));
            },
        ));
    }
    let group = OffsetFetchGroup {
        group_id: request.group_id,
        topics: request.topics,
        ..Default::default()
    };
    let mut asked = Asked::new(group, require_stable);
    let call = asked.take_call(context, version);
    let respond = move |context: &Context<'_>, head: &Head, reply| {
        let fetched = offsets(reply);
        let group = response(context, version, &asked, &fetched);
        head.reply(&OffsetFetchResponse {
            topics: group.topics,
            error_code: group.error_code,
            ..Default::default()
        })
    };
    Ok(group_calls::make_in_context(context, head, call, respond))
}

/// The most topics that the request lists for one group.
fn most_topics(request: &OffsetFetchRequest<'_>) -> usize {
    let lists = request
        .groups
        .iter()
        .map(|group| &group.topics)
        .chain([&request.topics]);
    lists.flatten().map(Vec::len).max().unwrap_or(0)
}

impl Asked {
    fn new(group: OffsetFetchGroup<'_>, require_stable: bool) -> Asked {
        let topic = |topic: OffsetFetchTopic<'_>| FetchTopic {
            name: topic.name.into_owned(),
            id: topic.topic_id,
            partitions: topic
                .partition_indexes
                .into_iter()
                .map(PartitionIndex)
                .collect(),
        };
        Asked {
            group: String::new(),
            refused: Vec::new(),
            partitions: Vec::new(),
            call: Some(FetchOffsets {
                group: group.group_id.into_owned(),
                member: group.member_id.map(Into::into),
                member_epoch: group.member_epoch,
                topics: group
                    .topics
                    .map(|topics| topics.into_iter().map(topic).collect()),
                require_stable,
            }),
        }
    }

    /// The call for the topics that the caller may describe.
    fn take_call(&mut self, context: &Context<'_>, version: i16) -> Call {
        let mut call = self.call.take().expect("a group is asked for once");
        self.group = call.group.clone();
        call.topics = call.topics.map(|topics| {
            let known = topics.into_iter().filter_map(|topic| {
                let found = fetch_topic(context, version, topic);
                found.map_err(|topic| self.refused.push(topic)).ok()
            });
            known.collect()
        });
        if version < 2 {
            self.partitions = call.topics.clone().unwrap_or_default();
        }
        Call::Fetch(call)
    }
}

fn offsets(reply: Reply) -> OffsetsFetched {
    match reply {
        Reply::OffsetsFetched(fetched) => fetched,
        reply => unreachable!("a fetch of offsets is not answered by {reply:?}"),
    }
}

/// The topic as the coordinator is asked for it, or why it is not.
fn fetch_topic(
    context: &Context<'_>,
    version: i16,
    mut topic: FetchTopic,
) -> Result<FetchTopic, (FetchTopic, ErrorCode)> {
    let checked = match version {
        10.. => context
            .topic_by_id(Operation::Describe, topic.id)
            .map(|known| topic.name = known.name.to_string()),
        _ => context.authorize(Operation::Describe, ResourceType::Topic, &topic.name),
    };
    match checked {
        Ok(()) => Ok(topic),
        Err(error) => Err((topic, error)),
    }
}

fn response<'a>(
    context: &Context<'_>,
    version: i16,
    asked: &'a Asked,
    fetched: &'a OffsetsFetched,
) -> OffsetFetchGroupResponse<'a> {
    match (version, fetched.error) {
        (..2, error) if error != ErrorCode::NONE => OffsetFetchGroupResponse {
            topics: asked
                .partitions
                .iter()
                .chain(asked.refused.iter().map(|(topic, _)| topic))
                .map(|it| failed(it, error))
                .collect(),
            ..Default::default()
        },
        (_, error) => OffsetFetchGroupResponse {
            group_id: asked.group.as_str().into(),
            topics: match error {
                ErrorCode::NONE => topics(context, version, asked, fetched),
                _ => Vec::new(),
            },
            error_code: error,
        },
    }
}

/// A topic with that error at each partition.
fn failed(topic: &FetchTopic, error: ErrorCode) -> OffsetFetchTopicResponse<'_> {
    let partitions = topic
        .partitions
        .iter()
        .map(|index| no_offset(index.0, error));
    OffsetFetchTopicResponse {
        name: topic.name.as_str().into(),
        topic_id: topic.id,
        partitions: partitions.collect(),
    }
}

fn no_offset(partition_index: i32, error_code: ErrorCode) -> OffsetFetchPartitionResponse<'static> {
    OffsetFetchPartitionResponse {
        partition_index,
        committed_offset: Offset::UNKNOWN.0,
        error_code,
        ..Default::default()
    }
}

/// The group's topics; refused ones stand last, as in Kafka.
fn topics<'a>(
    context: &Context<'_>,
    version: i16,
    asked: &'a Asked,
    fetched: &'a OffsetsFetched,
) -> Vec<OffsetFetchTopicResponse<'a>> {
    let visible = fetched
        .topics
        .iter()
        .filter(|topic| context.may(Operation::Describe, ResourceType::Topic, &topic.name));
    let known = visible.filter_map(|topic| {
        // Where everything is asked for, a topic is found by its name; one that has no id any more
        // cannot be told.
        let topic_id = match topic.id.is_zero() {
            true if version >= 10 => context.image.topic(&topic.name)?.id,
            _ => topic.id,
        };
        Some(OffsetFetchTopicResponse {
            name: topic.name.as_ref().into(),
            topic_id,
            partitions: topic.partitions.iter().map(partition).collect(),
        })
    });
    let refused = asked
        .refused
        .iter()
        .map(|(topic, error)| failed(topic, *error));
    known.chain(refused).collect()
}

fn partition(fetched: &FetchedOffset) -> OffsetFetchPartitionResponse<'_> {
    OffsetFetchPartitionResponse {
        partition_index: fetched.index.0,
        committed_offset: fetched.offset.0,
        committed_leader_epoch: fetched.leader_epoch.0,
        metadata: Some(fetched.metadata.as_str().into()),
        error_code: fetched.error,
    }
}
