//! CreateTopics: handed to the shard that owns the metadata log, answered when every shard knows the
//! new topics.

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use super::{attribution, listing};
use crate::config;
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::io::Pieces;
use crate::mail::Ask;
use crate::metadata::{CreatedTopic, METADATA_TOPIC_NAME, NewTopic, Refusal};
use crate::security::{Operation, ResourceType};
use crate::sorted::SortedSet;
use crate::types::{NodeId, PartitionIndex};
use crate::wire::{
    CreateTopicResult, CreateTopicResultConfig, CreateTopicsRequest, CreateTopicsResponse,
    DecodeError, ErrorCode,
};

/// A request that waits for its topics.
pub struct CreateTopics {
    head: Head,
    /// Topics that the controller is not asked for.
    refused: Vec<(String, Result<CreatedTopic, Refusal>)>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: CreateTopicsRequest<'_> = head.decode(&frame)?;
    let topics = request.topics.iter().map(|topic| NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic
            .assignments
            .iter()
            .map(|assigned| {
                let brokers = assigned.broker_ids.iter().copied().map(NodeId).collect();
                (PartitionIndex(assigned.partition_index), brokers)
            })
            .collect(),
        configs: topic
            .configs
            .iter()
            .map(|config| {
                (
                    config.name.to_string(),
                    config.value.as_deref().map(String::from),
                )
            })
            .collect(),
    });
    let repeated = repeated(request.topics.iter().map(|topic| &*topic.name));
    let (mut allowed, mut refused) = (Vec::new(), Vec::new());
    for topic in topics {
        let settings = topic.configs.iter().map(|(name, _)| name.as_str());
        let authorized = authorize(context, &topic.name, &repeated)
            .and_then(|()| super::call_mirrors::authorize_settings(context, settings));
        match authorized {
            Ok(()) => allowed.push(topic),
            Err(refusal) => refused.push((topic.name, Err(refusal))),
        }
    }
    let ask = AdminAsk::CreateTopics {
        topics: allowed,
        validate_only: request.validate_only,
    };
    context.ask_controller(Ask::Admin(ask));
    Ok(Progress::Wait(Pending::CreateTopics(CreateTopics {
        head: *head,
        refused,
    })))
}

/// The names that occur more than once.
pub(super) fn repeated<'a>(names: impl Iterator<Item = &'a str>) -> SortedSet<&'a str> {
    let mut seen = SortedSet::new();
    names.filter(|name| !seen.insert(*name)).collect()
}

/// Repeated names and the metadata log pass: the controller rejects them as invalid for every caller.
fn authorize(context: &Context<'_>, name: &str, repeated: &SortedSet<&str>) -> Result<(), Refusal> {
    if repeated.contains(name) || name == METADATA_TOPIC_NAME {
        return Ok(());
    }
    context
        .authorize_topic_creation(name)
        .map_err(|error| Refusal::new(error, "Authorization failed."))
}

impl CreateTopics {
    /// The topics are made, or refused.
    pub(super) fn answered(mut self, context: &mut Context<'_>, answer: AdminAnswer) -> Progress {
        let answer = attribution::apply_throttle(context, &mut self.head, answer);
        let AdminAnswer::Created(created) = answer else {
            unreachable!("a creation is answered by its results")
        };
        let topics = created.into_iter().chain(self.refused).collect();
        let empty = CreateTopicsResponse::default();
        listing::respond(
            context,
            &self.head,
            empty,
            topics,
            |context, listing, (name, result), _| {
                listing.push(&topic_result(context, name, result));
            },
        )
    }
}

fn topic_result<'a>(
    context: &Context<'_>,
    name: &'a str,
    result: &'a Result<CreatedTopic, Refusal>,
) -> CreateTopicResult<'a> {
    match result {
        Err(refusal) => CreateTopicResult {
            name: name.into(),
            error_code: refusal.code,
            error_message: Some(refusal.message.as_str().into()),
            configs: None,
            ..Default::default()
        },
        Ok(topic) if !context.may(Operation::DescribeConfigs, ResourceType::Topic, name) => {
            CreateTopicResult {
                name: name.into(),
                topic_id: topic.id,
                topic_config_error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                configs: Some(Vec::new()),
                ..Default::default()
            }
        }
        Ok(topic) => {
            let configs = config::describe_topic(&topic.configs, context.config);
            let configs = configs.into_iter().map(|config| CreateTopicResultConfig {
                name: config.name.into(),
                value: config.value.map(Into::into),
                read_only: config.is_read_only,
                config_source: config.source as i8,
                is_sensitive: config.is_sensitive,
            });
            CreateTopicResult {
                name: name.into(),
                topic_id: topic.id,
                num_partitions: topic.partitions,
                replication_factor: topic.replication_factor,
                configs: Some(configs.collect()),
                ..Default::default()
            }
        }
    }
}
