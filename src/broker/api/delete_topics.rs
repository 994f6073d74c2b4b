//! DeleteTopics, by name or (version 6) by id.
//!
//! A topic that a request names twice, or by a name and an id, stays: it may be a mistake, and a deletion
//! cannot be undone.

use super::attribution;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::controller::admin::{AdminAnswer, AdminAsk, TopicName};
use crate::io::Pieces;
use crate::mail::Ask;
use crate::security::{Operation, ResourceType};
use crate::sorted::SortedMap;
use crate::types::Uuid;
use crate::wire::{
    DecodeError, DeleteTopicResult, DeleteTopicsRequest, DeleteTopicsResponse, ErrorCode,
};

/// A request that waits for its topics to be gone.
pub struct DeleteTopics {
    head: Head,
    /// Those that are not deleted.
    refused: Vec<DeleteTopicResult<'static>>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DeleteTopicsRequest<'_> = head.decode(&frame)?;
    let (mut topics, mut refused) = chosen(context, &request);
    if !context.config.delete_topic_enable {
        let error = match head.version {
            3.. => ErrorCode::TOPIC_DELETION_DISABLED,
            _ => ErrorCode::INVALID_REQUEST,
        };
        let kept = topics.iter().map(|topic| {
            let (name, topic_id) = topic.parts();
            refuse(name, topic_id, error, "Topic deletion is disabled.")
        });
        let response = DeleteTopicsResponse {
            responses: kept.chain(refused).collect(),
            ..Default::default()
        };
        return Ok(head.reply(&response));
    }
    if !context.may_on_cluster(Operation::Delete) {
        topics.retain(|topic| {
            denial(context, topic)
                .map(|result| refused.push(result))
                .is_none()
        });
    }
    context.ask_controller(Ask::Admin(AdminAsk::DeleteTopics { topics }));
    Ok(Progress::Wait(Pending::DeleteTopics(DeleteTopics {
        head: *head,
        refused,
    })))
}

fn may_delete(context: &Context<'_>, name: &str) -> bool {
    context.may_on_cluster(Operation::Delete)
        || context.may(Operation::Delete, ResourceType::Topic, name)
}

/// The result for a topic that the caller cannot delete. Only Describe reveals its name, or that it does not exist.
fn denial(context: &Context<'_>, topic: &TopicName) -> Option<DeleteTopicResult<'static>> {
    let (name, id) = topic.parts();
    let (name, error) = match name {
        Some(name) => {
            let topic = context.topic(Operation::Describe, name);
            (
                Some(name),
                topic
                    .and_then(|topic| context.authorize_topic(Operation::Delete, topic))
                    .err()?,
            )
        }
        None => {
            let error = context.topic_by_id(Operation::Delete, id).err()?;
            let name = context.image.topic_by_id(id).map(|topic| &*topic.name);
            (
                name.filter(|name| context.may(Operation::Describe, ResourceType::Topic, name)),
                error,
            )
        }
    };
    Some(refuse(name, id, error, error.message()))
}

/// The topics that a request means to delete, and those on which it contradicts itself.
fn chosen(
    context: &Context<'_>,
    request: &DeleteTopicsRequest<'_>,
) -> (Vec<TopicName>, Vec<DeleteTopicResult<'static>>) {
    let mut refused = Vec::new();
    let mut wrong = |name: Option<&str>, id, why| {
        refused.push(refuse(name, id, ErrorCode::INVALID_REQUEST, why));
    };
    let mut names: SortedMap<&str, usize> = SortedMap::new();
    let mut ids: SortedMap<Uuid, usize> = SortedMap::new();
    for name in &request.topic_names {
        *names.entry(name).or_default() += 1;
    }
    for topic in &request.topics {
        match (topic.name.as_deref(), topic.topic_id) {
            (None, Uuid::ZERO) => wrong(None, Uuid::ZERO, "Neither topic name nor id is given."),
            (None, id) => *ids.entry(id).or_default() += 1,
            (Some(name), Uuid::ZERO) => *names.entry(name).or_default() += 1,
            (name, id) => wrong(name, id, "Both topic name and id are given."),
        }
    }
    let mut chosen = Vec::with_capacity(names.len() + ids.len());
    for (name, times) in names {
        let id = context
            .image
            .topic(name)
            .filter(|_| may_delete(context, name))
            .map(|topic| topic.id);
        match id.and_then(|id| Some((id, ids.get_mut(&id)?))) {
            _ if times > 1 => wrong(Some(name), Uuid::ZERO, "Duplicate topic name."),
            Some((id, by_id)) => {
                wrong(Some(name), id, "The topic is given by its id, too.");
                // That one answer is for both, unless the id has an error of its own.
                *by_id = if *by_id > 1 { *by_id } else { 0 };
            }
            None => chosen.push(TopicName::Name(name.to_owned())),
        }
    }
    for (id, times) in ids {
        match times {
            0 => {}
            1 => chosen.push(TopicName::Id(id)),
            _ => wrong(None, id, "Duplicate topic id."),
        }
    }
    (chosen, refused)
}

fn refuse(
    name: Option<&str>,
    topic_id: Uuid,
    error_code: ErrorCode,
    why: &'static str,
) -> DeleteTopicResult<'static> {
    DeleteTopicResult {
        name: name.map(|name| name.to_owned().into()),
        topic_id,
        error_code,
        error_message: Some(why.into()),
    }
}

impl DeleteTopics {
    /// The topics are gone, or never were.
    pub(super) fn answered(mut self, context: &mut Context<'_>, answer: AdminAnswer) -> Progress {
        let answer = attribution::apply_throttle(context, &mut self.head, answer);
        let AdminAnswer::Deleted(deleted) = answer else {
            unreachable!("a deletion is answered by its results")
        };
        let responses = deleted.iter().map(|topic| match &topic.result {
            Ok((id, name)) => DeleteTopicResult {
                name: Some(name.as_str().into()),
                topic_id: *id,
                ..Default::default()
            },
            Err(refusal) => {
                let (name, topic_id) = topic.asked.parts();
                DeleteTopicResult {
                    name: name.map(Into::into),
                    topic_id,
                    error_code: refusal.code,
                    error_message: Some(refusal.message.as_str().into()),
                }
            }
        });
        let response = DeleteTopicsResponse {
            responses: responses.chain(self.refused).collect(),
            ..Default::default()
        };
        self.head.reply(&response)
    }
}
