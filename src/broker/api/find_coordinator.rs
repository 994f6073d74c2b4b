//! FindCoordinator. The first authorized request for a group, a transactional id or a share partition creates the topic
//! of its coordinators. Kafka tells the client to retry meanwhile; here the answer waits for the topic.

use super::brokers::Reachable;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use super::{internal_topics, listing};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::cost;
use crate::io::Pieces;
use crate::mail::Ask;
use crate::metadata::{OFFSETS_TOPIC_NAME, Refusal, coordinating_partition};
use crate::security::{Operation, ResourceType};
use crate::share_state::{self, ShareKey};
use crate::txn;
use crate::wire::{
    DecodeError, ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, FindCoordinatorResult,
};
use std::borrow::Cow;

/// Kafka's types of what is coordinated.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// A request that waits for the coordinators' topic to be created.
pub struct FindCoordinator {
    head: Head,
    keys: Vec<String>,
    topic: &'static str,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: FindCoordinatorRequest<'_> = head.decode(&frame)?;
    let keys: Vec<String> = match head.version {
        4.. => request
            .coordinator_keys
            .iter()
            .map(|key| key.to_string())
            .collect(),
        _ => vec![request.key.to_string()],
    };
    let topic = match (request.key_type, head.version) {
        (GROUP, _) => OFFSETS_TOPIC_NAME,
        (TRANSACTION, _) => txn::TOPIC_NAME,
        (SHARE, 6..) => share_state::TOPIC_NAME,
        (kind, _) => {
            let why = format!("there is no coordinator of type {kind}");
            return Ok(refuse(
                context,
                head,
                keys,
                Refusal::new(ErrorCode::INVALID_REQUEST, why),
            ));
        }
    };
    let find = FindCoordinator {
        head: *head,
        keys,
        topic,
    };
    let is_authorized = |key: &String| match topic {
        OFFSETS_TOPIC_NAME => context.may(Operation::Describe, ResourceType::Group, key),
        txn::TOPIC_NAME => context.may(Operation::Describe, ResourceType::TransactionalId, key),
        _ => context.may_on_cluster(Operation::ClusterAction) && ShareKey::parse(key).is_some(),
    };
    let may_find = find
        .keys
        .iter()
        .take(cost::BATCH_ENTRIES_MAX)
        .any(is_authorized);
    let has_topic = context.image.topic(topic).is_some();
    if has_topic && may_find {
        let usage = &mut context.session.activity.usage;
        usage.lookups.record(context.now, 1);
    }
    if has_topic || !may_find {
        return Ok(find.respond(
            context,
            ErrorCode::COORDINATOR_NOT_AVAILABLE.message().into(),
        ));
    }
    let ask = AdminAsk::CreateTopics {
        topics: vec![internal_topics::made_on_the_way(context, topic.to_owned())],
        validate_only: false,
    };
    context.ask_controller(Ask::Admin(ask));
    Ok(Progress::Wait(Pending::FindCoordinator(find)))
}

impl FindCoordinator {
    /// The topic is made, or could not be.
    pub(super) fn answered(self, context: &mut Context<'_>, made: AdminAnswer) -> Progress {
        let AdminAnswer::Created(mut made) = made else {
            unreachable!("a creation is answered by its results")
        };
        let (topic, made) = made.pop().expect("one topic was to be made");
        let why = match made {
            // Another request may have created it first.
            _ if context.image.topic(self.topic).is_some() => {
                ErrorCode::COORDINATOR_NOT_AVAILABLE.message().to_owned()
            }
            Err(refusal) => format!("{topic} cannot be made: {}", refusal.message),
            Ok(_) => format!("{topic} was deleted as soon as it was made"),
        };
        self.respond(context, why)
    }

    /// `why_unavailable` is the message for keys that have no coordinator.
    fn respond(self, context: &mut Context<'_>, why_unavailable: String) -> Progress {
        respond(context, &self.head, self.keys, move |context, key| {
            let key = hashed_key(context, self.topic, key)
                .map_err(|code| Refusal::new(code, code.message()))?;
            let topic = context.image.topic(self.topic);
            let leader = topic
                .filter(|topic| !topic.partitions.is_empty())
                .and_then(|topic| {
                    let index = coordinating_partition(&key, topic.partitions.len() as i32);
                    context.reachable_broker(topic.partitions.get(&index)?.leader)
                });
            leader
                .ok_or_else(|| Refusal::new(ErrorCode::COORDINATOR_NOT_AVAILABLE, &why_unavailable))
        })
    }
}

/// The text whose hash names the key's partition of `topic`, if the caller may look it up.
fn hashed_key<'a>(
    context: &Context<'_>,
    topic: &str,
    key: &'a str,
) -> Result<Cow<'a, str>, ErrorCode> {
    match topic {
        OFFSETS_TOPIC_NAME => context.authorize(Operation::Describe, ResourceType::Group, key)?,
        txn::TOPIC_NAME => {
            context.authorize(Operation::Describe, ResourceType::TransactionalId, key)?
        }
        _ => {
            context.authorize_cluster(Operation::ClusterAction)?;
            let key = ShareKey::parse(key).ok_or(ErrorCode::INVALID_REQUEST)?;
            return Ok(key.to_string().into());
        }
    }
    Ok(key.into())
}

fn refuse(context: &mut Context<'_>, head: &Head, keys: Vec<String>, refusal: Refusal) -> Progress {
    respond(context, head, keys, move |_, _| Err(refusal.clone()))
}

fn respond(
    context: &mut Context<'_>,
    head: &Head,
    keys: Vec<String>,
    find: impl for<'a> Fn(&'a Context<'_>, &str) -> Result<Reachable<'a>, Refusal> + Send + 'static,
) -> Progress {
    let version = head.version;
    if version >= 4 {
        let empty = FindCoordinatorResponse::default();
        return listing::respond(
            context,
            head,
            empty,
            keys,
            move |context, listing, key, _| {
                listing.push(&result(version, key, find(context, key)));
            },
        );
    }
    let only = result(version, &keys[0], find(context, &keys[0]));
    head.reply(&FindCoordinatorResponse {
        error_code: only.error_code,
        error_message: only.error_message,
        node_id: only.node_id,
        host: only.host,
        port: only.port,
        ..Default::default()
    })
}

fn result<'a>(
    version: i16,
    key: &'a str,
    leader: Result<Reachable<'a>, Refusal>,
) -> FindCoordinatorResult<'a> {
    let found = FindCoordinatorResult {
        key: key.into(),
        ..Default::default()
    };
    match leader {
        Ok(leader) => FindCoordinatorResult {
            node_id: leader.broker.id.0,
            host: leader.endpoint.host.as_str().into(),
            port: leader.endpoint.port.into(),
            // As in Kafka: before version 4 a message comes with success, too, from then on an
            // empty one.
            error_message: match version {
                4.. => Some("".into()),
                _ => Some(ErrorCode::NONE.name().into()),
            },
            ..found
        },
        Err(refusal) => FindCoordinatorResult {
            node_id: -1,
            port: -1,
            error_code: refusal.code,
            error_message: Some(refusal.message.into()),
            ..found
        },
    }
}
