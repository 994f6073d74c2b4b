//! The calls that change something, and the preview of an offset reset. Each change is sent once, and logged.

use super::{Context, Failure, Output, Result, exact, finish, parse, parse_exact};
use crate::kafka::topics::{PerPartition, Place};
use crate::kafka::{View, check};
use millstream::types::Offset;
use millstream::wire::ErrorCode;
use millstream_client::admin::NewTopic;
use millstream_client::internal::{
    AdminClient, Committer, ConfigChange, GroupKind, To, TopicState, check_all, resource,
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::slice;

/// A topic that is not internal.
pub fn users_topic<'v>(
    context: &Context,
    view: &'v View<'_>,
    name: &str,
) -> Result<&'v TopicState> {
    let topic = view.topic(name)?;
    if context.internal_topics().contains(topic) {
        return Err(Failure::invalid(format!(
            "Topic {name} is internal: the brokers keep their own state in it."
        )));
    }
    Ok(topic)
}

/// A connection for one change. `role` names the broker in the error.
pub fn connect(view: &View<'_>, node: Option<i32>, role: &str) -> Result<AdminClient> {
    let address = node.and_then(|node| view.brokers.get(&node));
    let address =
        address.ok_or_else(|| Failure::invalid(format!("The {role} is not available.")))?;
    Ok(view.client.for_change(Some(address)))
}

pub fn alter_config(
    mut admin: AdminClient,
    (kind, resource): (i8, &str),
    name: &str,
    change: ConfigChange<'_>,
) -> Result<()> {
    let result = admin.alter_configs(To::Any, kind, resource, &[(name, change)], false)?;
    Ok(result.check("change the setting")?)
}

pub fn create_topic(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        topic: String,
        /// The broker's default if absent.
        partitions: Option<i32>,
        replication_factor: Option<i16>,
        settings: Vec<(String, String)>,
    }

    let request: Request = parse(body)?;
    let topic = NewTopic {
        name: &request.topic,
        partitions: request.partitions.unwrap_or(-1),
        replication_factor: request.replication_factor.unwrap_or(-1),
        configs: &request.settings,
    };
    let mut admin = context.admin();
    let results = admin.create_topics(&[topic], &[], false)?;
    check_all(results, &format!("create topic {}", request.topic))?;
    context.audit(format_args!("created topic {:?}", request.topic));
    Ok(json!({}).into())
}

pub fn add_partitions(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        topic: String,
        /// The new total.
        partitions: i32,
    }

    let Request { topic, partitions } = parse(body)?;
    users_topic(context, &context.view(Some(&[&topic]))?, &topic)?;
    let mut admin = context.admin();
    let results = admin.create_partitions(&[&topic], partitions, false)?;
    let operation = format!("grow topic {topic} to {partitions} partitions");
    check_all(results, &operation)?;
    context.audit(format_args!(
        "grew topic {topic:?} to {partitions} partitions"
    ));
    Ok(json!({}).into())
}

pub fn alter_setting(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        topic: String,
        name: String,
        /// Absent to return to the default.
        value: Option<String>,
    }

    let Request { topic, name, value } = parse(body)?;
    let change = value
        .as_deref()
        .map_or(ConfigChange::Delete, ConfigChange::Set);
    if let Some(internal) = context.internal_topics().get(&topic)
        && internal.is_endangered_by(&name, change)
    {
        return Err(Failure::invalid(format!(
            "Topic {topic} is internal: this change can delete {}.",
            internal.contents()
        )));
    }
    alter_config(context.admin(), (resource::TOPIC, &topic), &name, change)?;
    context.audit(format_args!("changed {name:?} of topic {topic:?}"));
    Ok(json!({}).into())
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Reset {
    Earliest,
    Latest,
    Offset(String),
    Shift(String),
    Time(i64),
}

/// The offsets that a reset would commit, as `millstream groups reset` computes them.
pub fn preview_reset(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        group: String,
        /// Every partition of this topic. If absent, those of every topic with a committed offset.
        topic: Option<String>,
        to: Reset,
    }

    let Request {
        group: id,
        topic,
        to,
    } = parse(body)?;
    let mut view = context.view(Some(&[]))?;
    let group = view.group(&id)?;
    let (mut committed, _) = view.committed(slice::from_ref(&group));
    let committed = committed.remove(&id).unwrap_or_default();
    let names: Vec<&str> = match &topic {
        Some(topic) => vec![topic.as_str()],
        None => committed.0.keys().map(String::as_str).collect(),
    };
    view.load(Some(&names))?;
    if let Some(topic) = &topic {
        view.topic(topic)?;
    }
    let mut partitions = view.partitions_of(&names);
    if topic.is_none() && matches!(to, Reset::Shift(_)) {
        partitions.retain(|(name, index)| committed.get(name, *index).is_some());
    }
    let starts = view.offsets(&partitions, Place::Start);
    let ends = view.offsets(&partitions, Place::HighWatermark);
    let at_time = match to {
        Reset::Time(ms) => view.offsets(&partitions, Place::Time(ms)),
        _ => PerPartition::default(),
    };
    let rows = partitions.iter().map(|&(name, index)| {
        let unavailable = || Failure::invalid(format!("The leader of {name}-{index} is not available."));
        let (start, end) = starts.get(name, index).zip(ends.get(name, index)).ok_or_else(unavailable)?;
        let current = committed.get(name, index);
        let wanted = match &to {
            Reset::Earliest => start,
            Reset::Latest => end,
            Reset::Offset(offset) => parse_exact(offset)?,
            Reset::Shift(by) => {
                let missing = || Failure::invalid(format!("Partition {name}-{index} has no committed offset to shift."));
                current.ok_or_else(missing)?.saturating_add(parse_exact(by)?)
            }
            Reset::Time(_) => match at_time.get(name, index).ok_or_else(unavailable)? {
                ..0 => end,
                found => found,
            },
        };
        let new = wanted.min(end).max(start);
        Ok(json!({ "topic": name, "partition": index, "current": exact(current), "new": exact(new) }))
    });
    let rows = rows.collect::<Result<Value>>()?;
    finish(&view, json!({ "state": group.state, "rows": rows }))
}

/// Commits exactly the offsets of a preview. The coordinator rejects them if the group has members.
pub fn reset_offsets(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        group: String,
        offsets: Vec<(String, i32, String)>,
    }

    let Request { group: id, offsets } = parse(body)?;
    let view = context.view(Some(&[]))?;
    let offsets = offsets
        .iter()
        .map(|(topic, index, offset)| Ok((topic.as_str(), *index, Offset(parse_exact(offset)?))));
    let offsets = offsets.collect::<Result<Vec<_>>>()?;
    let group = view.group(&id)?;
    let node = group.coordinator;
    let mut coordinator = connect(&view, Some(node.0), "group's coordinator")?;
    let results = match group.described_as() {
        GroupKind::Share => coordinator.alter_share_offsets(node, &id, &offsets)?,
        _ => coordinator.commit_offsets(node, &id, Committer::OUTSIDE, &offsets)?,
    };
    let results = results.iter().map(|((topic, _), it)| (topic, it.code));
    let reset = results.clone().filter(|(_, code)| code.is_none()).count();
    if reset > 0 {
        context.audit(format_args!("reset {reset} offsets of group {id:?}"));
    }
    for (topic, code) in results {
        let message = matches!(
            code,
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::NON_EMPTY_GROUP
        )
        .then_some("the group has members; stop them first");
        let operation = format!(
            "reset the offsets of {topic} ({reset} of {} were reset)",
            offsets.len()
        );
        check(&operation, code, message)?;
    }
    Ok(json!({}).into())
}
