//! Deleting topics, their records, and groups. Each call repeats the name as a confirmation.

use super::changes::{connect, users_topic};
use super::{Context, Failure, Output, Result, confirm, parse};
use crate::kafka::{View, check};
use millstream::wire::ErrorCode;
use millstream_client::internal::{To, check_all, group_by};
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
struct Topic {
    topic: String,
    confirmation: String,
}

fn confirmed_topic(body: &[u8]) -> Result<String> {
    let request: Topic = parse(body)?;
    confirm(&request.topic, &request.confirmation)?;
    Ok(request.topic)
}

pub fn delete_topic(context: &Context, body: &[u8]) -> Result<Output> {
    let topic = confirmed_topic(body)?;
    users_topic(context, &context.view(Some(&[&topic]))?, &topic)?;
    let results = context.admin().delete_topics(&[&topic])?;
    check_all(results, &format!("delete topic {topic}"))?;
    context.audit(format_args!("deleted topic {topic:?}"));
    Ok(json!({}).into())
}

/// Deletes the records below the high watermarks. Nothing is deleted while a partition has no leader.
pub fn empty_topic(context: &Context, body: &[u8]) -> Result<Output> {
    let topic = confirmed_topic(body)?;
    let view = context.view(Some(&[&topic]))?;
    let leaders = users_topic(context, &view, &topic)?.indexes().map(|index| {
        let offline = || {
            Failure::invalid(format!(
                "Partition {index} has no leader. Nothing was deleted."
            ))
        };
        Ok((view.leader(&topic, index).ok_or_else(offline)?, index))
    });
    let leaders = leaders.collect::<Result<Vec<_>>>()?;
    let (total, mut emptied) = (leaders.len(), 0);
    let result = group_by(leaders)
        .into_iter()
        .try_for_each(|(leader, partitions)| {
            delete_records(&view, leader, &topic, &partitions, &mut emptied)
        });
    if emptied > 0 {
        context.audit(format_args!(
            "emptied {emptied} of {total} partitions of topic {topic:?}"
        ));
    }
    result.map_err(|mut failure| {
        if emptied > 0 {
            failure.message += &format!(" ({emptied} of {total} partitions were emptied)");
        }
        failure
    })?;
    Ok(json!({}).into())
}

fn delete_records(
    view: &View<'_>,
    leader: i32,
    topic: &str,
    partitions: &[i32],
    emptied: &mut usize,
) -> Result<()> {
    let mut admin = connect(view, Some(leader), "leader of a partition")?;
    let results = admin.delete_records(To::Any, topic, partitions, None)?;
    *emptied += results.iter().filter(|(_, it)| it.code.is_none()).count();
    for (index, result) in results {
        let message = (result.code == ErrorCode::POLICY_VIOLATION)
            .then_some("its cleanup.policy does not include delete");
        check(&format!("empty {topic}-{index}"), result.code, message)?;
    }
    Ok(())
}

pub fn delete_group(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        group: String,
        confirmation: String,
    }

    let Request {
        group: id,
        confirmation,
    } = parse(body)?;
    confirm(&id, &confirmation)?;
    let view = context.view(Some(&[]))?;
    let node = view.group(&id)?.coordinator;
    let mut coordinator = connect(&view, Some(node.0), "group's coordinator")?;
    for (_, result) in coordinator.delete_groups(node, &[&id])? {
        let message = (result.code == ErrorCode::NON_EMPTY_GROUP)
            .then_some("the group has members; stop them first");
        check(&format!("delete group {id}"), result.code, message)?;
    }
    context.audit(format_args!("deleted group {id:?}"));
    Ok(json!({}).into())
}
