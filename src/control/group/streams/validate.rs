//! What can be wrong with a heartbeat whatever the state of its group, and the limits that bound a group's work.

use crate::group::membership::{JOINS, LEAVES_FOR_A_WHILE};
use crate::group::request::Refusal;
use crate::sorted::SortedSet;
use crate::wire::ErrorCode;
use millstream_formats::internal::{
    StreamsGroupHeartbeatRequest, StreamsSubtopology, StreamsTopology, Text,
};

/// Subtopologies of a topology. Resolving repartition topics takes up to one pass over the topology for each.
const SUBTOPOLOGIES_MAX: usize = 1000;

/// Topics that a topology names, counted each time, with the entries of its copartition groups.
const TOPOLOGY_TOPICS_MAX: usize = 10_000;

/// Bytes of a subtopology's id, by which tasks are compared.
const SUBTOPOLOGY_ID_BYTES_MAX: usize = 255;

/// The sum, over the subtopologies, of tasks times input topics. It bounds the assignor and the list of endpoints, and
/// lets the records of one member with all tasks fit into a batch of the default size.
pub(super) const TASK_INPUTS_MAX: usize = 50_000;

/// Task offsets that a group keeps for all its members.
pub(super) const TASK_OFFSETS_MAX: usize = 4 * TASK_INPUTS_MAX;

/// Bytes of a member's ids, rack, endpoint and tags, in which a tag counts as at least `TAG_BYTES_MIN`.
const MEMBER_BYTES_MAX: usize = 16 * 1024;
const TAG_BYTES_MIN: usize = 64;

/// Checks a request before it is sent to the coordinator.
pub fn validate_streams_heartbeat(request: &StreamsGroupHeartbeatRequest) -> Result<(), Refusal> {
    let is_blank = |text: &Text| text.trim().is_empty();
    let joins = request.member_epoch == JOINS;
    let owned = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    let is_empty = |tasks: &&Option<Vec<_>>| tasks.as_ref().is_some_and(Vec::is_empty);
    let reported = owned.iter().filter(|tasks| tasks.is_some()).count();
    let mut subtopologies = request.topology.iter().flat_map(|it| &it.subtopologies);
    let rules = [
        (is_blank(&request.member_id), "The member id is empty."),
        (is_blank(&request.group_id), "The group id is empty."),
        (
            request.instance_id.as_ref().is_some_and(is_blank),
            "The instance id is empty.",
        ),
        (
            request.rack_id.as_ref().is_some_and(is_blank),
            "The rack id is empty.",
        ),
        (
            joins && request.rebalance_timeout_ms == -1,
            "A joining member must send its rebalance timeout.",
        ),
        (
            joins && !owned.iter().all(is_empty),
            "A joining member must send empty lists of tasks.",
        ),
        (
            joins != request.topology.is_some(),
            "A member must send the topology when it joins, and only then.",
        ),
        (
            request.member_epoch == LEAVES_FOR_A_WHILE && request.instance_id.is_none(),
            "Only a static member can leave temporarily.",
        ),
        (
            request.member_epoch < LEAVES_FOR_A_WHILE,
            "The member epoch is below -2.",
        ),
        (
            reported != 0 && reported != owned.len(),
            "Active, standby and warm-up tasks must be sent together.",
        ),
        (
            subtopologies.any(|it| !it.source_topic_regex.is_empty()),
            "Regular expressions for source topics are not supported.",
        ),
    ];
    if let Some((_, message)) = rules.into_iter().find(|(is_broken, _)| *is_broken) {
        return Err(Refusal::new(ErrorCode::INVALID_REQUEST, message));
    }
    if member_bytes(request) > MEMBER_BYTES_MAX {
        let message = format!(
            "The member's ids, endpoint and tags exceed the limit of {MEMBER_BYTES_MAX} bytes."
        );
        return Err(Refusal::new(ErrorCode::INVALID_REQUEST, message));
    }
    match &request.topology {
        None => Ok(()),
        Some(topology) if topology.epoch < 0 => Err(Refusal::new(
            ErrorCode::STREAMS_INVALID_TOPOLOGY_EPOCH,
            "The topology epoch is negative.",
        )),
        Some(topology) => check_topology(topology)
            .map_err(|message| Refusal::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, message)),
    }
}

fn member_bytes(request: &StreamsGroupHeartbeatRequest) -> usize {
    let texts = [
        Some(&request.member_id),
        request.instance_id.as_ref(),
        request.rack_id.as_ref(),
        request.process_id.as_ref(),
        request.user_endpoint.as_ref().map(|it| &it.host),
    ];
    let tags = request.client_tags.iter().flatten();
    let tags = tags.map(|tag| (tag.key.len() + tag.value.len()).max(TAG_BYTES_MIN));
    let texts = texts.into_iter().flatten().map(|text| text.len());
    texts.chain(tags).sum()
}

fn check_topology(topology: &StreamsTopology) -> Result<(), String> {
    let subtopologies = &topology.subtopologies;
    if subtopologies.len() > SUBTOPOLOGIES_MAX {
        return Err(format!(
            "The topology exceeds the limit of {SUBTOPOLOGIES_MAX} subtopologies."
        ));
    }
    let groups = subtopologies.iter().flat_map(|it| &it.copartition_groups);
    let indexes =
        groups.map(|it| (it.source_topics.len() + it.repartition_source_topics.len()).max(1));
    if topology.topics().count() + indexes.sum::<usize>() > TOPOLOGY_TOPICS_MAX {
        return Err(format!(
            "The topology exceeds the limit of {TOPOLOGY_TOPICS_MAX} references to topics."
        ));
    }
    let mut ids = SortedSet::new();
    for subtopology in subtopologies {
        let id = &subtopology.subtopology_id;
        if id.len() > SUBTOPOLOGY_ID_BYTES_MAX {
            return Err(format!(
                "A subtopology id exceeds the limit of {SUBTOPOLOGY_ID_BYTES_MAX} bytes."
            ));
        }
        if !ids.insert(id) {
            return Err(format!("Subtopology {id} occurs twice."));
        }
        if let Some(fault) = fault_of(subtopology) {
            return Err(format!("Subtopology {id} {fault}."));
        }
    }
    Ok(())
}

fn fault_of(subtopology: &StreamsSubtopology) -> Option<&'static str> {
    let repartitioned = &subtopology.repartition_source_topics;
    let are_below = |indexes: &[i16], count: usize| {
        let mut indexes = indexes.iter();
        indexes.all(|index| usize::try_from(*index).is_ok_and(|index| index < count))
    };
    let has_valid_groups = subtopology.copartition_groups.iter().all(|group| {
        are_below(&group.source_topics, subtopology.source_topics.len())
            && are_below(&group.repartition_source_topics, repartitioned.len())
    });
    let mut changelogs = subtopology.state_changelog_topics.iter();
    if subtopology.input_topics().next().is_none() {
        Some("has no source topics")
    } else if changelogs.any(|topic| topic.partitions != 0) {
        Some("sets the partition count of a changelog topic")
    } else if repartitioned.iter().any(|topic| topic.partitions < 0) {
        Some("has a repartition topic with a negative partition count")
    } else if !has_valid_groups {
        Some("has a copartition group that refers to no topic")
    } else {
        None
    }
}
