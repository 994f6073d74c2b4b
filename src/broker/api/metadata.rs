//! Metadata: brokers, topics, partitions and their leaders.
//!
//! A topic that is asked for by name and does not exist is made on the way where the broker's
//! `auto.create.topics.enable` and the request both allow it (KIP-204 keeps the default on). Kafka
//! answers such a request with an error and the client comes again; here the answer waits for the
//! topic, so the first one is already usable.

use super::brokers::offline_replicas;
use super::metadata_cache::{Key, SharedAnswer};
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use super::{attribution, internal_topics, listing, repeats};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::cost;
use crate::io::Pieces;
use crate::mail::Ask;
use crate::metadata::{self, NO_LEADER, Partition, Topic};
use crate::security::{Operation, ResourceType};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{NodeId, PartitionIndex, Uuid};
use crate::wire::{
    DecodeError, ErrorCode, MetadataBroker, MetadataPartitionResponse, MetadataRequest,
    MetadataResponse, MetadataTopicResponse,
};

/// Estimated time to authorize every operation on a topic.
const TOPIC_OPERATIONS_NS: usize = 6_000;

/// A request that waits for topics to be made.
pub struct AutoCreate {
    head: Head,
    asked: Asked,
}

/// What was asked, kept while topics are made.
struct Asked {
    topics: Option<Vec<(Uuid, Option<String>)>>,
    with_cluster_operations: bool,
    with_topic_operations: bool,
    /// Missing topics that the client may describe, but not create.
    uncreatable: SortedSet<String>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: MetadataRequest<'_> = head.decode(&frame)?;
    let mut topics = request.topics.iter().flatten();
    if matches!(head.version, 10 | 11) && topics.any(|topic| !topic.topic_id.is_zero()) {
        return Ok(refuse_ids(head, &request));
    }
    let topics = request.topics.as_ref().map(|topics| {
        let asked = topics.iter().map(|topic| {
            // Java's client leaves the name empty, not null, when it asks by id.
            let name = topic.name.as_deref().filter(|_| topic.topic_id.is_zero());
            (topic.topic_id, name.map(String::from))
        });
        asked.collect::<Vec<_>>()
    });
    let mut asked = Asked {
        // Version 0 has no null: an empty list asks for all.
        topics: topics.filter(|topics| head.version > 0 || !topics.is_empty()),
        with_cluster_operations: request.include_cluster_authorized_operations,
        with_topic_operations: request.include_topic_authorized_operations,
        uncreatable: SortedSet::new(),
    };
    // Producers allow topic creation and admin clients do not, so this client is about to connect to a leader.
    if request.allow_auto_topic_creation && names_existing_topic(context, &asked) {
        let usage = &mut context.session.activity.usage;
        usage.lookups.record(context.now, 1);
    }
    if context.config.auto_create_topics && request.allow_auto_topic_creation {
        let missing = missing_topics(context, &mut asked);
        if !missing.is_empty() {
            let missing = missing.into_iter();
            let made = missing.map(|name| internal_topics::made_on_the_way(context, name));
            let ask = AdminAsk::CreateTopics {
                topics: made.collect(),
                validate_only: false,
            };
            context.ask_controller(Ask::Admin(ask));
            attribution::attribute_changes(context, head);
            return Ok(Progress::Wait(Pending::Metadata(AutoCreate {
                head: *head,
                asked,
            })));
        }
    }
    Ok(answer(context, head, asked, SortedMap::new()))
}

/// Refuses a request that names topics by id in a version that has the field, but not yet its meaning
/// (KAFKA-12701).
fn refuse_ids(head: &Head, request: &MetadataRequest<'_>) -> Progress {
    let topics = request.topics.iter().flatten().map(|topic| {
        let name = topic.name.as_deref().unwrap_or_default();
        not_found(topic.topic_id, Some(name), ErrorCode::INVALID_REQUEST)
    });
    head.reply(&MetadataResponse {
        topics: topics.collect(),
        ..Default::default()
    })
}

fn names_existing_topic(context: &Context<'_>, asked: &Asked) -> bool {
    let topics = asked.topics.iter().flatten();
    topics
        .take(cost::AUTO_CREATED_TOPICS_MAX)
        .filter_map(|(_, name)| context.image.topic(name.as_deref()?))
        .any(|topic| context.may(Operation::Describe, ResourceType::Topic, &topic.name))
}

/// Names without a topic that may become one.
fn missing_topics(context: &Context<'_>, asked: &mut Asked) -> SortedSet<String> {
    let names = asked
        .topics
        .iter()
        .flatten()
        .filter_map(|(_, name)| name.as_ref());
    let (allowed, denied): (Vec<&String>, Vec<&String>) = names
        .filter(|name| context.image.topic(name).is_none())
        .take(cost::AUTO_CREATED_TOPICS_MAX)
        .filter(|name| context.may(Operation::Describe, ResourceType::Topic, name))
        .partition(|name| context.authorize_topic_creation(name).is_ok());
    asked.uncreatable.extend(denied.into_iter().cloned());
    allowed
        .into_iter()
        .filter(|name| metadata::check_topic_name(name).is_ok())
        .filter(|name| internal_topics::may_be_made(name))
        .cloned()
        .collect()
}

impl AutoCreate {
    /// The topics are made, or could not be.
    pub(super) fn answered(self, context: &mut Context<'_>, answer: AdminAnswer) -> Progress {
        // The mutation quota delays the topic, not the client's other requests.
        let answer = match answer {
            AdminAnswer::ForClient(result) => result.into_answer(),
            answer => answer,
        };
        let AdminAnswer::Created(created) = answer else {
            unreachable!("a creation is answered by its results")
        };
        // The topic is just unknown then, and the client asks again.
        let passing = [
            ErrorCode::TOPIC_ALREADY_EXISTS,
            ErrorCode::REQUEST_TIMED_OUT,
            ErrorCode::NOT_CONTROLLER,
            ErrorCode::THROTTLING_QUOTA_EXCEEDED,
        ];
        let errors = created
            .into_iter()
            .filter_map(|(name, result)| Some((name, result.err()?.code)))
            .filter(|(_, error)| !passing.contains(error))
            .collect();
        self::answer(context, &self.head, self.asked, errors)
    }
}

fn answer(
    context: &mut Context<'_>,
    head: &Head,
    mut asked: Asked,
    failed: SortedMap<String, ErrorCode>,
) -> Progress {
    let cluster_operations = context.cluster_operations(asked.with_cluster_operations);
    let version = head.version;
    let operations_ns = usize::from(asked.with_topic_operations) * TOPIC_OPERATIONS_NS;
    if let Some(topics) = asked.topics.take() {
        let (empty, topics) = (
            without_topics(context, cluster_operations),
            distinct(context, topics),
        );
        return listing::respond(
            context,
            head,
            empty,
            topics,
            move |context, listing, (id, name), _| {
                listing.spend(operations_ns);
                listing.push(&match name {
                    Some(name) => named_topic(context, version, name, &asked, &failed),
                    None => match context.topic_by_id(Operation::Describe, *id) {
                        Ok(topic) => topic_response(context, version, topic, &asked),
                        Err(error) if version >= 12 => not_found(*id, None, error),
                        // Ids are for version 12 on: before, an answer cannot do without a name.
                        Err(_) => not_found(*id, Some(""), ErrorCode::INVALID_REQUEST),
                    },
                });
            },
        );
    }
    let key = Key {
        version,
        listener: context.session.listener,
        with_topic_operations: asked.with_topic_operations,
        cluster_operations,
    };
    // An answer with a throttle time, or one that ACLs filter, is made for its client alone.
    if head.throttle_time_ms > 0 || !context.is_unrestricted() {
        let empty = without_topics(context, cluster_operations);
        let topics = context.image.topic_snapshot();
        return listing::respond_from(
            context,
            head,
            empty,
            topics,
            move |context, listing, topic, _| {
                if context.may(Operation::Describe, ResourceType::Topic, &topic.name) {
                    listing.spend(operations_ns);
                    listing.push(&topic_response(context, version, topic, &asked));
                }
            },
        );
    }
    let shared = context.metadata_cache.find(context.image, key);
    let shared = shared.unwrap_or_else(|| {
        let empty = without_topics(context, cluster_operations);
        context.metadata_cache.begin(context.image, key, empty)
    });
    respond_with_all(context, *head, asked, shared)
}

/// Responds with the shared answer, and helps to encode it until it is complete.
fn respond_with_all(
    context: &mut Context<'_>,
    head: Head,
    asked: Asked,
    shared: SharedAnswer,
) -> Progress {
    let response = shared.advance(context.now, &head, |topic, encoder| {
        let entry = topic_response(context, head.version, topic, &asked);
        let operations_ns = usize::from(asked.with_topic_operations) * TOPIC_OPERATIONS_NS;
        encoder.push(&entry).map(|()| operations_ns)
    });
    response.unwrap_or_else(|| {
        let resume =
            move |context: &mut Context<'_>| respond_with_all(context, head, asked, shared);
        Progress::Wait(Pending::next_turn(context.now, resume))
    })
}

fn without_topics(
    context: &Context<'_>,
    cluster_authorized_operations: i32,
) -> MetadataResponse<'static> {
    // All are fenced when a whole cluster stops, and librdkafka forgets the brokers that a response does not list.
    let are_all_fenced = context.reachable_brokers().next().is_none();
    let brokers = context
        .known_brokers()
        .filter(|it| are_all_fenced || !it.broker.fenced)
        .map(|it| MetadataBroker {
            node_id: it.broker.id.0,
            host: it.endpoint.host.clone().into(),
            port: i32::from(it.endpoint.port),
            rack: it.broker.rack.clone().map(Into::into),
        });
    MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(context.identity.cluster_id.to_string().into()),
        controller_id: context.identity.node.0,
        cluster_authorized_operations,
        ..Default::default()
    }
}

/// A topic that is asked for twice, perhaps by name and by id, is answered once.
fn distinct(
    context: &Context<'_>,
    mut topics: Vec<(Uuid, Option<String>)>,
) -> Vec<(Uuid, Option<String>)> {
    let has_ids = topics.iter().any(|(_, name)| name.is_none());
    let firsts = repeats::first_indexes(topics.iter().map(|(id, name)| {
        let name = name.as_deref();
        let known = name
            .filter(|_| has_ids)
            .and_then(|name| context.image.topic(name));
        match known.filter(|topic| context.may_use_topic(Operation::Describe, topic)) {
            Some(topic) => (None, topic.id),
            None => (name.map(repeats::name_key), *id),
        }
    }));
    let mut is_first = firsts
        .into_iter()
        .enumerate()
        .map(|(index, first)| index == first);
    topics.retain(|_| is_first.next() == Some(true));
    topics
}

fn named_topic<'a, 'c: 'a>(
    context: &Context<'c>,
    version: i16,
    name: &'a str,
    asked: &Asked,
    failed: &SortedMap<String, ErrorCode>,
) -> MetadataTopicResponse<'a> {
    const DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    let refuse = |error| not_found(Uuid::ZERO, Some(name), error);
    match context.topic(Operation::Describe, name) {
        Ok(topic) => topic_response(context, version, topic, asked),
        Err(DENIED) => MetadataTopicResponse {
            is_internal: false,
            ..refuse(DENIED)
        },
        Err(_) if asked.uncreatable.contains(name) => refuse(DENIED),
        Err(_) => MetadataTopicResponse {
            topic_authorized_operations: topic_operations(context, name, asked),
            ..refuse(name_error(name, failed))
        },
    }
}

fn topic_operations(context: &Context<'_>, name: &str, asked: &Asked) -> i32 {
    if asked.with_topic_operations {
        context.authorized_operations(ResourceType::Topic, name)
    } else {
        i32::MIN
    }
}

fn topic_response<'a>(
    context: &Context<'_>,
    version: i16,
    topic: &'a Topic,
    asked: &Asked,
) -> MetadataTopicResponse<'a> {
    let partitions = topic
        .partitions
        .iter()
        .map(|(index, partition)| partition_response(context, version, *index, partition));
    MetadataTopicResponse {
        error_code: ErrorCode::NONE,
        name: Some(topic.name.as_ref().into()),
        topic_id: topic.id,
        is_internal: internal_topics::is_internal(&topic.name),
        partitions: partitions.collect(),
        topic_authorized_operations: topic_operations(context, &topic.name, asked),
    }
}

fn partition_response(
    context: &Context<'_>,
    version: i16,
    index: PartitionIndex,
    partition: &Partition,
) -> MetadataPartitionResponse {
    let (mut replica_nodes, mut isr_nodes) = (ids(&partition.replicas), ids(&partition.isr));
    // Clients of version 0 expect every replica in the list of brokers.
    if version == 0 {
        let is_reachable = |id: &i32| context.reachable_broker(NodeId(*id)).is_some();
        replica_nodes.retain(is_reachable);
        isr_nodes.retain(is_reachable);
    }
    let leader = context.visible_leader(partition);
    let error_code = if leader != partition.leader && version >= 6 {
        ErrorCode::LISTENER_NOT_FOUND
    } else if leader == NO_LEADER {
        ErrorCode::LEADER_NOT_AVAILABLE
    } else if replica_nodes.len() < partition.replicas.len() {
        ErrorCode::REPLICA_NOT_AVAILABLE
    } else {
        ErrorCode::NONE
    };
    MetadataPartitionResponse {
        error_code,
        partition_index: index.0,
        leader_id: leader.0,
        leader_epoch: partition.leader_epoch.0,
        replica_nodes,
        isr_nodes,
        offline_replicas: offline_replicas(context, partition),
    }
}

fn not_found<'a>(id: Uuid, name: Option<&'a str>, error: ErrorCode) -> MetadataTopicResponse<'a> {
    MetadataTopicResponse {
        error_code: error,
        name: name.map(Into::into),
        topic_id: id,
        is_internal: name.is_some_and(internal_topics::is_internal),
        ..Default::default()
    }
}

fn name_error(name: &str, failed: &SortedMap<String, ErrorCode>) -> ErrorCode {
    match failed.get(name) {
        Some(error) => *error,
        None if metadata::check_topic_name(name).is_ok() => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        None => ErrorCode::INVALID_TOPIC_EXCEPTION,
    }
}

pub(super) fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}
