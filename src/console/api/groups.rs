//! The list of consumer groups, and one group's members, lag and rebalances.

use super::doctor::banners;
use super::{Context, Output, Paging, Result, exact, finish, parse};
use crate::kafka::groups::{PerGroup, group_json};
use crate::kafka::lags::GroupLags;
use crate::kafka::refusal;
use crate::kafka::topics::PerPartition;
use millstream::types::Timestamp;
use millstream::wire::ErrorCode;
use millstream_auth::internal::lock;
use millstream_client::clock::wall_ms;
use millstream_client::diagnostics::Sections;
use millstream_client::internal::{GroupKind, GroupMember, SharePartitionWindow};
use millstream_doctor::Tool;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::slice;

#[derive(Deserialize)]
struct ListRequest {
    #[serde(default)]
    paging: Paging,
    /// Only groups with offsets of this topic, and only their lag in it.
    topic: Option<String>,
}

#[derive(Deserialize)]
struct GroupRequest {
    group: String,
    #[serde(default)]
    paging: Paging,
}

pub fn list(context: &Context, body: &[u8]) -> Result<Output> {
    let ListRequest { paging, topic } = parse(body)?;
    let mut view = context.view(Some(&[]))?;
    let mut groups = view.groups();
    groups.retain(|group| paging.matches(&group.id));
    if paging.sort == "state" {
        groups.sort_by(|a, b| a.state.cmp(&b.state));
    }
    let needs_all_offsets = paging.sort == "lag" || topic.is_some();
    let shown = match needs_all_offsets {
        true => groups.clone(),
        false => paging.select(groups.clone()).rows,
    };
    let (mut committed, share_lags) = view.committed(&shown);
    if let Some(topic) = &topic {
        committed.retain(|_, offsets| {
            offsets.0.retain(|name, _| name == topic);
            !offsets.0.is_empty()
        });
        groups.retain(|group| committed.contains_key(&group.id));
    }
    let mut lags = BTreeMap::new();
    if paging.sort == "lag" {
        let ends = view.high_watermarks(&committed)?;
        lags = view.lags(&committed, &share_lags, &ends);
        groups.sort_by_cached_key(|group| lags.get(group.id.as_str())?.known_total());
    }
    let selection = paging.select(groups);
    let described = view.describe_groups(&selection.rows);
    let consumed = selection.rows.iter().filter_map(|group| {
        let members = described.get(&group.id).map_or(&[][..], |it| &it.members);
        let mut offsets = with_assigned(committed.get(&group.id)?, members);
        (offsets.0).retain(|name, _| topic.as_ref().is_none_or(|it| it == name));
        let is_known = lags.contains_key(group.id.as_str()) && offsets.0 == committed[&group.id].0;
        (!is_known).then(|| (group.id.clone(), offsets))
    });
    let consumed: PerGroup = consumed.collect();
    let ends = view.high_watermarks(&consumed)?;
    lags.retain(|id, _| selection.rows.iter().any(|group| group.id == *id));
    lags.extend(view.lags(&consumed, &share_lags, &ends));
    view.find_waiting(lags.values_mut(), |_, lag| lag.may_be_markers());
    let history = lock(&context.viewer.history);
    let document = selection.document(|group| {
        let topics: Vec<&String> = committed
            .get(&group.id)
            .into_iter()
            .flat_map(|offsets| offsets.0.keys())
            .collect();
        let series = history.lag_records.get(&group.id);
        let series = series.filter(|_| topic.is_none() && committed.contains_key(&group.id));
        let mut row = group_json(group);
        row["members"] = described
            .get(&group.id)
            .map(|group| group.members.len())
            .into();
        row["topics"] = json!(topics[..topics.len().min(3)]);
        row["topic_count"] = topics.len().into();
        let lags = lags.get(group.id.as_str());
        row["lag"] = lags.and_then(GroupLags::total).into();
        row["known_lag"] = lags.and_then(GroupLags::known_total).into();
        row["lags"] = series.map_or(json!([]), |it| it.points());
        row
    });
    finish(&view, document)
}

pub fn describe(context: &Context, body: &[u8]) -> Result<Output> {
    let GroupRequest { group: id, paging } = parse(body)?;
    let mut view = context.view(Some(&[]))?;
    let group = view.group(&id)?;
    let described = view.describe_groups(slice::from_ref(&group)).remove(&id);
    let (mut committed, share_lags) = view.committed(slice::from_ref(&group));
    // Whoever may describe the cluster is listed every group, also those that are denied.
    if described.is_none() && committed.is_empty() && view.warnings().is_empty() {
        return Err(refusal(
            format!("describe group {id}"),
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
            None,
        )
        .into());
    }
    let members = described.as_ref().map_or(&[][..], |group| &group.members);
    let mut owners: BTreeMap<(&str, i32), &GroupMember> = BTreeMap::new();
    for member in members {
        for (topic, partitions) in &member.assigned {
            owners.extend(
                partitions
                    .iter()
                    .map(|index| ((topic.as_str(), *index), member)),
            );
        }
    }
    let offsets = committed.remove(&id).unwrap_or_default();
    committed.insert(id.clone(), with_assigned(&offsets, members));
    let ends = view.high_watermarks(&committed)?;
    let mut lags = view.lags(&committed, &share_lags, &ends);
    let mut lags = lags.remove(id.as_str()).unwrap_or_default();
    let share_lags = share_lags.get(&id);
    let windows = match group.described_as() {
        GroupKind::Share => view.share_windows(&id),
        _ => Vec::new(),
    };
    let windows: BTreeMap<(&str, i32), &SharePartitionWindow> = windows
        .iter()
        .map(|it| ((it.topic.as_str(), it.partition), it))
        .collect();
    let rows = committed
        .values()
        .flat_map(PerPartition::iter)
        .map(|(topic, index, _)| (topic, index));
    let mut rows: Vec<(&str, i32)> = rows.filter(|(topic, _)| paging.matches(topic)).collect();
    if paging.sort == "lag" {
        rows.sort_by_cached_key(|&(topic, index)| lags.records(topic, index));
    }
    let selection = paging.select(rows);
    view.find_waiting([&mut lags], |id, lag| {
        lag.may_be_markers() || selection.rows.contains(&id)
    });
    for (topic, index, _) in offsets.iter() {
        if lags
            .of(topic, index)
            .is_some_and(|lag| lag.beyond_end() > 0)
        {
            view.warn(format!(
                "The committed offset lies beyond the end of {topic}-{index}."
            ));
        }
    }
    let diagnostics = view.diagnostics([group.coordinator.0], Sections::REBALANCES, Some(&id));
    let unread = committed.values().flat_map(PerPartition::iter);
    let unread = unread.filter(|&(topic, index, offset)| Some(offset) < ends.get(topic, index));
    let mut blockers =
        view.open_transactions(unread.map(|(topic, index, _)| (topic, index)).collect());
    // A group that has passed a transaction's start reads uncommitted records.
    blockers.retain(|it| {
        offsets.get(&it.topic, it.partition) <= Some(it.producer.current_txn_start_offset)
    });
    let now_ms = wall_ms();

    let mut document = group_json(&group);
    document["findings"] = banners(view.client.status_with(blockers).findings(Tool::Console));
    document["table"] = selection.document(|&(topic, index)| {
        let records = lags.records(topic, index);
        let age_ms = (lags.of(topic, index)).and_then(|lag| lag.age_ms(Timestamp(now_ms)));
        let window = windows.get(&(topic, index)).copied();
        // Of the members that share a partition, the holder of the oldest record is shown.
        let holder = window.and_then(|window| window.oldest.as_ref()?.member.as_ref());
        let owner = match share_lags {
            Some(_) => members.iter().find(|member| Some(&member.id) == holder),
            None => owners.get(&(topic, index)).copied(),
        };
        json!({
            "topic": topic,
            "partition": index,
            "committed": exact(offsets.get(topic, index)),
            "end": exact(ends.get(topic, index)),
            "lag": records,
            "lag_ms": if records == Some(0) { Some(0) } else { age_ms },
            "client_id": owner.map(|member| &member.client_id),
            "host": owner.map(|member| &member.host),
            "window": window.map(window_json),
        })
    });
    document["now_ms"] = now_ms.into();
    document["assignor"] = json!(described.as_ref().map(|group| &group.assignor));
    document["members"] = members.iter().map(member_json).collect();
    document["topics"] = offsets.0.keys().map(String::as_str).collect();
    document["lag"] = lags.total().into();
    document["known_lag"] = lags.known_total().into();
    document["rebalances"] = json!(
        diagnostics
            .get(&group.coordinator.0)
            .map(|broker| &broker.rebalances)
    );
    let mut history = lock(&context.viewer.history);
    document["lags"] = history
        .lag_records
        .get(&id)
        .map_or(Value::Array(Vec::new()), |lags| lags.points());
    document["lag_seconds"] = history.watch(&id).points();
    finish(&view, document)
}

/// The committed offsets, and -1 for each assigned partition before its first commit.
fn with_assigned(committed: &PerPartition, members: &[GroupMember]) -> PerPartition {
    let mut offsets = PerPartition(committed.0.clone());
    for (topic, indexes) in members.iter().flat_map(|member| &member.assigned) {
        for index in indexes {
            offsets.insert(topic, *index, committed.get(topic, *index).unwrap_or(-1));
        }
    }
    offsets
}

fn window_json(window: &SharePartitionWindow) -> Value {
    json!({
        "in_flight": window.in_flight,
        "delayed": window.delayed,
        "blocked": window.blocked,
        "dead_letter_error": window.dead_letter_error,
        "oldest": window.oldest.as_ref().map(|oldest| json!({
            "offset": exact(oldest.offset),
            "state": oldest.state,
            "attempts": oldest.attempts,
            "age_ms": oldest.age_ms,
        })),
    })
}

fn member_json(member: &GroupMember) -> Value {
    json!({
        "id": member.id,
        "instance_id": member.instance,
        "client_id": member.client_id,
        "host": member.host,
        "assignment": BTreeMap::from_iter(&member.assigned),
        "tasks": member.tasks.as_ref().map(|tasks| json!({
            "active": BTreeMap::from_iter(&tasks.active),
            "standby": BTreeMap::from_iter(&tasks.standby),
        })),
    })
}
