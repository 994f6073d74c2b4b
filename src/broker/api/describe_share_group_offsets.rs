//! DescribeShareGroupOffsets: start offsets and lag (KIP-932, KIP-1226).
//!
//! The group coordinator names the partitions unless the request does, the share coordinator has their start offsets,
//! and their leaders have the end offsets. Each of the last two is asked once for all groups.
//!
//! A state that the current leader has not loaded may cover records that the log has lost. It is compared with the leader's
//! epochs, so the start offset is the one at which delivery will resume.

use super::pending::Pending;
use super::request::{Context, Head, Progress, partition_of};
use super::share_group_heartbeat::check_enabled;
use super::{group_calls, leader_calls};
use crate::cost;
use crate::group::Partitions;
use crate::group::share::InitializedPartitions;
use crate::io::Pieces;
use crate::log::Isolation;
use crate::mail::{FindEpochEnd, LeaderResult, ListOffset};
use crate::security::Operation;
use crate::share::start_after_epoch_end;
use crate::share_state::{ReadState, ReadStateSummary, ShareKey, StoredState};
use crate::types::{PartitionId, TopicId};
use crate::wire::{DecodeError, ErrorCode};
use millstream_formats::internal::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, ShareOffsetsGroup,
    ShareOffsetsPartition, ShareOffsetsRequestTopic, ShareOffsetsTopic,
};
use std::sync::Arc;

/// For each of the four calls. Clients wait 30 s for a response.
const TIMEOUT_MS: u64 = 5_000;
const LATEST: i64 = -1;

/// The indexes of a group, a topic and a partition in the response.
type Place = (usize, usize, usize);

/// A response that is being filled in.
struct Lookup {
    head: Head,
    groups: Vec<ShareOffsetsGroup<'static>>,
    /// The groups whose partitions their coordinator has yet to name, the next one last.
    unlisted: Vec<usize>,
    summaries: Vec<(Place, ReadStateSummary)>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeShareGroupOffsetsRequest<'_> = head.decode(&frame)?;
    let topics = request
        .groups
        .iter()
        .flat_map(|group| group.topics.iter().flatten());
    let entries: usize = topics.map(|topic| topic.partitions.len().max(1)).sum();
    if context
        .limit_topics(head, request.groups.len() + entries)
        .is_some()
    {
        let groups = request.groups.into_iter().map(|group| ShareOffsetsGroup {
            group_id: group.group_id,
            error_code: ErrorCode::POLICY_VIOLATION,
            ..Default::default()
        });
        let response = DescribeShareGroupOffsetsResponse {
            groups: groups.collect(),
            ..Default::default()
        };
        let limit = "The request names too many groups or partitions.";
        return Ok(head.refuse(&response, limit.into()));
    }
    let mut lookup = Lookup {
        head: *head,
        groups: Vec::with_capacity(request.groups.len()),
        unlisted: Vec::new(),
        summaries: Vec::new(),
    };
    for (at, group) in request.groups.iter().enumerate() {
        lookup.groups.push(ShareOffsetsGroup {
            group_id: group.group_id.to_string().into(),
            ..Default::default()
        });
        let authorized = check_enabled(context)
            .and_then(|()| context.authorize_group(Operation::Describe, &group.group_id));
        match (authorized, &group.topics) {
            (Err(error), _) => lookup.groups[at].error_code = error,
            (Ok(()), Some(topics)) => lookup.add_named(context, at, topics),
            (Ok(()), None) => lookup.unlisted.push(at),
        }
    }
    lookup.unlisted.reverse();
    Ok(lookup.list_partitions(context))
}

impl Lookup {
    fn add_named(
        &mut self,
        context: &Context<'_>,
        group: usize,
        topics: &[ShareOffsetsRequestTopic<'_>],
    ) {
        let id: Arc<str> = (&*self.groups[group].group_id).into();
        for named in topics {
            let topic = context.topic(Operation::Describe, &named.topic_name);
            let partitions = named.partitions.iter();
            let partitions = partitions
                .map(|index| (*index, topic.and_then(|topic| partition_of(topic, *index))));
            let topic_id = topic.map_or(TopicId::ZERO, |topic| topic.id);
            self.add_topic((group, &id), &named.topic_name, topic_id, partitions);
        }
    }

    /// Topics that the caller may not describe are left out.
    fn add_listed(&mut self, context: &Context<'_>, group: usize, partitions: &Partitions) {
        let id: Arc<str> = (&*self.groups[group].group_id).into();
        for (topic_id, indexes) in partitions.topics() {
            if let Some(topic) = context.image.topic_by_id(topic_id)
                && context.may_use_topic(Operation::Describe, topic)
            {
                let partitions = indexes
                    .iter()
                    .map(|index| (index.0, partition_of(topic, index.0)));
                self.add_topic((group, &id), &topic.name, topic_id, partitions);
            }
        }
    }

    fn add_topic(
        &mut self,
        (group, id): (usize, &Arc<str>),
        name: &str,
        topic_id: TopicId,
        partitions: impl Iterator<Item = (i32, Result<PartitionId, ErrorCode>)>,
    ) {
        let topic = self.groups[group].topics.len();
        let mut entries = Vec::new();
        for (partition_index, partition) in partitions {
            let mut entry = ShareOffsetsPartition {
                partition_index,
                start_offset: -1,
                ..Default::default()
            };
            match partition {
                Ok(partition) => {
                    let key = ShareKey {
                        group: id.clone(),
                        partition,
                    };
                    self.summaries
                        .push(((group, topic, entries.len()), ReadStateSummary { key }));
                }
                Err(error) => fail(&mut entry, error),
            }
            entries.push(entry);
        }
        self.groups[group].topics.push(ShareOffsetsTopic {
            topic_name: name.to_owned().into(),
            topic_id,
            partitions: entries,
        });
    }

    fn list_partitions(mut self, context: &mut Context<'_>) -> Progress {
        while let Some(group) = self.unlisted.pop() {
            if self.summaries.len() > cost::BATCH_ENTRIES_MAX {
                let why =
                    "The groups before this one have too many partitions: describe fewer at once.";
                self.groups[group].error_code = ErrorCode::POLICY_VIOLATION;
                self.groups[group].error_message = Some(why.into());
                continue;
            }
            let request = InitializedPartitions(self.groups[group].group_id.to_string());
            if let Err(refusal) = group_calls::send_request(context, request) {
                self.groups[group].error_code = refusal.code;
                continue;
            }
            return Progress::Wait(Pending::boxed(move |context, answer| {
                match group_calls::result_of::<InitializedPartitions>(answer) {
                    Ok(partitions) => self.add_listed(context, group, &partitions),
                    Err(refusal) => self.groups[group].error_code = refusal.code,
                }
                self.list_partitions(context)
            }));
        }
        let calls = self
            .summaries
            .iter()
            .map(|(_, call)| call.clone())
            .collect();
        leader_calls::call::<ReadStateSummary>(context, calls, TIMEOUT_MS, |context, results| {
            self.read_unchecked_states(context, results)
        })
    }

    fn read_unchecked_states(
        self,
        context: &mut Context<'_>,
        results: Vec<LeaderResult<ReadStateSummary>>,
    ) -> Progress {
        let (mut indexes, mut calls) = (Vec::new(), Vec::new());
        for (index, ((_, call), result)) in self.summaries.iter().zip(&results).enumerate() {
            let id = call.key.partition;
            if let Ok(summary) = result
                && let Some((_, partition)) = context.image.partition(id.topic, id.index)
                && summary.start_offset.0 >= 0
                && partition.leader.0 >= 0
                && (0..partition.leader_epoch.0).contains(&summary.leader_epoch.0)
            {
                indexes.push(index);
                // Passing the stored leader epoch leaves it unchanged, so this read does not fence a leader.
                calls.push(ReadState {
                    key: call.key.clone(),
                    leader_epoch: summary.leader_epoch,
                });
            }
        }
        leader_calls::call::<ReadState>(context, calls, TIMEOUT_MS, |context, states| {
            let states = indexes.into_iter().zip(states);
            let states = states.filter_map(|(index, state)| Some((index, state.ok()?)));
            self.compare_epochs(context, results, states.collect())
        })
    }

    /// Each state comes with its index in `results`. A summary whose comparison fails stays as it is stored.
    fn compare_epochs(
        self,
        context: &mut Context<'_>,
        mut results: Vec<LeaderResult<ReadStateSummary>>,
        mut states: Vec<(usize, StoredState)>,
    ) -> Progress {
        states.retain(|(_, state)| state.log_epoch.is_some());
        let calls = states.iter().filter_map(|(index, state)| {
            Some(FindEpochEnd {
                partition: self.summaries[*index].1.key.partition,
                epoch: state.log_epoch?.epoch,
            })
        });
        let calls = calls.collect();
        leader_calls::call::<FindEpochEnd>(context, calls, TIMEOUT_MS, move |context, ends| {
            for ((index, state), end) in states.into_iter().zip(ends) {
                if let Some(start) = end.ok().and_then(|end| start_after_epoch_end(&state, end))
                    && let Ok(summary) = &mut results[index]
                {
                    (summary.start_offset, summary.delivery_complete_count) = (start, 0);
                }
            }
            self.read_end_offsets(context, results)
        })
    }

    fn read_end_offsets(
        mut self,
        context: &mut Context<'_>,
        results: Vec<LeaderResult<ReadStateSummary>>,
    ) -> Progress {
        // With the offset that the end would have without any lag.
        let mut places: Vec<(Place, i64)> = Vec::new();
        let mut calls = Vec::new();
        for ((place, call), result) in std::mem::take(&mut self.summaries).into_iter().zip(results)
        {
            let has_lag = self.head.version >= 1;
            let entry = self.entry(place);
            let summary = match result {
                Ok(summary) => summary,
                Err(refusal) => {
                    fail(entry, refusal.code);
                    continue;
                }
            };
            (entry.start_offset, entry.leader_epoch) =
                (summary.start_offset.0, summary.leader_epoch.0);
            if has_lag && entry.start_offset >= 0 && summary.delivery_complete_count >= 0 {
                places.push((
                    place,
                    entry
                        .start_offset
                        .saturating_add(summary.delivery_complete_count.into()),
                ));
                calls.push(ListOffset {
                    partition: call.key.partition,
                    timestamp: LATEST,
                    isolation: Isolation::ReadUncommitted,
                });
            }
        }
        leader_calls::call::<ListOffset>(context, calls, TIMEOUT_MS, move |_, results| {
            for ((place, finished), result) in places.into_iter().zip(results) {
                match result {
                    Ok(end) => self.entry(place).lag = end.0.saturating_sub(finished).max(0),
                    Err(refusal) => fail(self.entry(place), refusal.code),
                }
            }
            self.head.reply(&DescribeShareGroupOffsetsResponse {
                groups: self.groups,
                ..Default::default()
            })
        })
    }

    fn entry(&mut self, (group, topic, partition): Place) -> &mut ShareOffsetsPartition<'static> {
        &mut self.groups[group].topics[topic].partitions[partition]
    }
}

/// As in Kafka, a partition that does not exist has no offset and no error.
fn fail(entry: &mut ShareOffsetsPartition<'_>, error: ErrorCode) {
    if error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
        entry.error_code = error;
        entry.error_message = Some(error.message().into());
    }
}
