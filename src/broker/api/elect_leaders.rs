//! ElectLeaders: the controller elects leaders of the partitions that are named, or of all that need it.

use super::off_shard;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::controller::{Elected, ElectionKind, with_all_topics};
use crate::io::Pieces;
use crate::mail::Ask;
use crate::metadata::Refusal;
use crate::types::PartitionIndex;
use crate::wire::{
    DecodeError, ElectLeadersPartitionResult, ElectLeadersRequest, ElectLeadersResponse,
    ElectLeadersTopicResult, ErrorCode,
};

/// A request that waits for the elections.
pub struct ElectLeaders {
    head: Head,
    /// The topics that are named, for a request that fails as a whole.
    topics: Vec<(String, Vec<i32>)>,
    is_for_all: bool,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: ElectLeadersRequest<'_> = head.decode(&frame)?;
    if let Some(refused) =
        context.limit_topics(head, request.topic_partitions.as_ref().map_or(0, Vec::len))
    {
        return Ok(refused);
    }
    let named = request.topic_partitions.as_ref();
    let topics = named.into_iter().flatten();
    let topics = topics.map(|asked| (asked.topic.to_string(), asked.partitions.clone()));
    let waiting = ElectLeaders {
        head: *head,
        topics: topics.collect(),
        is_for_all: named.is_none(),
    };
    let Some(kind) = ElectionKind::from_code(request.election_type) else {
        let why = format!("Unknown election type {}", request.election_type);
        return Ok(waiting.refused(ErrorCode::INVALID_REQUEST, &why));
    };
    let partitions = named.map(|_| {
        let topics = waiting.topics.iter().map(|(topic, indexes)| {
            let indexes = indexes.iter().copied();
            (topic.clone(), indexes.map(PartitionIndex).collect())
        });
        topics.collect()
    });
    let ask = Ask::Admin(AdminAsk::ElectLeaders { kind, partitions });
    context.ask_controller(ask);
    Ok(Progress::Wait(Pending::ElectLeaders(waiting)))
}

impl ElectLeaders {
    /// The leaders are elected, or not.
    pub(super) fn answered(self, context: &mut Context<'_>, answer: AdminAnswer) -> Progress {
        let elected = match answer {
            AdminAnswer::Elected(Ok(elected)) => elected,
            AdminAnswer::Elected(Err(why)) => return self.refused(why.code, &why.message),
            answer => unreachable!("elections are not answered by {answer:?}"),
        };
        if !self.is_for_all {
            return self.respond(&elected);
        }
        let image = context.image.clone();
        off_shard::respond(context, move || {
            self.respond(&with_all_topics(&image, elected))
        })
    }

    fn respond(&self, elected: &[Elected]) -> Progress {
        let response = ElectLeadersResponse {
            replica_election_results: { elected.iter() }
                .map(|(topic, results)| ElectLeadersTopicResult {
                    topic: topic.as_str().into(),
                    partition_result: results.iter().map(result_of).collect(),
                })
                .collect(),
            ..Default::default()
        };
        self.head.reply(&response)
    }

    /// The whole request fails: every partition that it names says so, too.
    fn refused(&self, code: ErrorCode, why: &str) -> Progress {
        let topics = self.topics.iter();
        let response = ElectLeadersResponse {
            error_code: match self.head.version {
                0 => ErrorCode::NONE,
                _ => code,
            },
            replica_election_results: topics
                .map(|(topic, partitions)| ElectLeadersTopicResult {
                    topic: topic.as_str().into(),
                    partition_result: partitions
                        .iter()
                        .map(|index| result(*index, code, why))
                        .collect(),
                })
                .collect(),
            ..Default::default()
        };
        self.head.reply(&response)
    }
}

fn result_of(
    (index, outcome): &(PartitionIndex, Result<(), Refusal>),
) -> ElectLeadersPartitionResult<'_> {
    match outcome {
        Ok(()) => ElectLeadersPartitionResult {
            partition_id: index.0,
            ..Default::default()
        },
        Err(why) => result(index.0, why.code, &why.message),
    }
}

fn result(partition_id: i32, code: ErrorCode, why: &str) -> ElectLeadersPartitionResult<'_> {
    ElectLeadersPartitionResult {
        partition_id,
        error_code: code,
        error_message: Some(why.into()),
    }
}
