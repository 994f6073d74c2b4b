//! The calls that change something, and the preview of an offset reset. Each change is sent once, and logged.

use super::{Context, Failure, Output, Result, exact, finish, parse, parse_exact};
use crate::kafka::groups::OFFSETS_BY_NAME;
use crate::kafka::topics::{PerPartition, Place, TOPIC_RESOURCE};
use crate::kafka::{View, check};
use crate::limits::CHANGE_TIMEOUT;
use millstream::batch::Builder;
use millstream::types::{LeaderEpoch, Offset, Timestamp};
use millstream::wire::{
    ErrorCode, IncrementalAlterConfigsProperty, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource, IncrementalAlterConfigsResponse, OffsetCommitPartition,
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic, ProducePartition, ProduceRequest,
    ProduceResponse, ProduceTopic, Records,
};
use millstream_client::NEWEST;
use millstream_client::admin::{Admin, NewTopic};
use millstream_client::clock::wall_ms;
use millstream_client::partitioner::partition_for_key;
use serde::Deserialize;
use serde_json::{Value, json};
use std::slice;

/// The last version of Produce that names topics.
const PRODUCE_BY_NAME: i16 = 12;

impl Context {
    /// Logs a change that succeeded. Names must be formatted with `{:?}`, which escapes line breaks.
    fn audit(&self, change: std::fmt::Arguments<'_>) {
        let (user, peer) = (
            self.viewer.user.as_deref().unwrap_or("ANONYMOUS"),
            self.peer,
        );
        tracing::info!(target: "millstream::audit", "audit: console user {user:?} from {peer} {change}");
    }
}

fn connect(view: &View<'_>, node: Option<i32>, role: &str) -> Result<Admin> {
    let address = node.and_then(|node| view.brokers.get(&node));
    let address =
        address.ok_or_else(|| Failure::invalid(format!("The {role} is not available.")))?;
    Ok(view.client.for_change(Some(address)))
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
    context
        .viewer
        .client
        .for_change(None)
        .create_topic(&NewTopic {
            name: &request.topic,
            partitions: request.partitions.unwrap_or(-1),
            replication_factor: request.replication_factor.unwrap_or(-1),
            configs: &request.settings,
        })?;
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
    context
        .viewer
        .client
        .for_change(None)
        .grow_topic(&topic, partitions)?;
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
    let request = IncrementalAlterConfigsRequest {
        resources: vec![IncrementalAlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.as_str().into(),
            configs: vec![IncrementalAlterConfigsProperty {
                name: name.as_str().into(),
                // SET is 0, DELETE is 1.
                config_operation: i8::from(value.is_none()),
                value: value.as_deref().map(Into::into),
            }],
        }],
        validate_only: false,
    };
    let reply = context
        .viewer
        .client
        .for_change(None)
        .call(None, &request, NEWEST)?;
    for result in reply.body::<IncrementalAlterConfigsResponse>()?.responses {
        check(
            "change the setting",
            result.error_code,
            result.error_message.as_deref(),
        )?;
    }
    context.audit(format_args!("changed {name:?} of topic {topic:?}"));
    Ok(json!({}).into())
}

pub fn produce(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        topic: String,
        /// If absent, chosen by the key as the Java producer does, or at random.
        partition: Option<i32>,
        key: Option<String>,
        value: Option<String>,
        headers: Vec<(String, String)>,
    }

    let record: Request = parse(body)?;
    let topic = record.topic.as_str();
    let view = context.view(Some(&[topic]))?;
    let count = view.topic(topic)?.partitions.len().max(1);
    let key = record.key.as_deref().map(str::as_bytes);
    let partition = record.partition.unwrap_or_else(|| {
        let random = millstream::sys::random_bytes::<8>();
        partition_for_key(key.unwrap_or(&random), count) as i32
    });
    if view.topic(topic)?.partition(partition).is_none() {
        return Err(Failure::invalid("The topic has no such partition."));
    }
    let headers = record.headers.iter();
    let headers: Vec<(&[u8], Option<&[u8]>)> = headers
        .map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())))
        .collect();
    let mut batch = Builder::new(Offset(0), LeaderEpoch(-1));
    batch.push(
        Timestamp(wall_ms()),
        key,
        record.value.as_deref().map(str::as_bytes),
        &headers,
    );
    let data = ProducePartition {
        index: partition,
        records: Records::Bytes(batch.finish().into()),
    };
    let data = ProduceTopic {
        name: topic.into(),
        partition_data: [data].into_iter().collect(),
        ..Default::default()
    };
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: CHANGE_TIMEOUT.as_millis() as i32 / 2,
        topic_data: [data].into_iter().collect(),
    };
    let mut leader = connect(&view, view.leader(topic, partition), "partition's leader")?;
    let reply = leader.call(None, &request, PRODUCE_BY_NAME)?;
    let response: ProduceResponse = reply.body()?;
    let mut offset = None;
    for result in response
        .responses
        .iter()
        .flat_map(|topic| &topic.partition_responses)
    {
        check(
            "produce the record",
            result.error_code,
            result.error_message.as_deref(),
        )?;
        offset = Some(result.base_offset);
    }
    context.audit(format_args!(
        "produced a record to partition {partition} of topic {topic:?}"
    ));
    Ok(json!({ "partition": partition, "offset": exact(offset) }).into())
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
        /// Every partition of this topic. If absent, every partition with a committed offset.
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
    let committed = view
        .committed(slice::from_ref(&group))
        .remove(&id)
        .unwrap_or_default();
    let names: Vec<&str> = match &topic {
        Some(topic) => vec![topic.as_str()],
        None => committed.0.keys().map(String::as_str).collect(),
    };
    view.load(Some(&names))?;
    if let Some(topic) = &topic {
        view.topic(topic)?;
    }
    let mut partitions = view.partitions_of(&names);
    partitions.retain(|(name, index)| topic.is_some() || committed.get(name, *index).is_some());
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
                let missing = || Failure::invalid(format!("{name}-{index} has no committed offset to shift."));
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
    let mut request = OffsetCommitRequest {
        group_id: id.as_str().into(),
        ..Default::default()
    };
    for of_topic in offsets.chunk_by(|a, b| a.0 == b.0) {
        let partitions = of_topic.iter().map(|(_, index, offset)| {
            Ok(OffsetCommitPartition {
                partition_index: *index,
                committed_offset: parse_exact(offset)?,
                committed_metadata: Some("".into()),
                ..Default::default()
            })
        });
        request.topics.push(OffsetCommitTopic {
            name: of_topic[0].0.as_str().into(),
            partitions: partitions.collect::<Result<_>>()?,
            ..Default::default()
        });
    }
    let mut coordinator = connect(
        &view,
        Some(view.group(&id)?.coordinator),
        "group's coordinator",
    )?;
    let reply = coordinator.call(None, &request, OFFSETS_BY_NAME)?;
    let topics = reply.body::<OffsetCommitResponse>()?.topics;
    let results = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(move |partition| (&topic.name, partition.error_code))
    });
    let reset = results.clone().filter(|(_, code)| code.is_none()).count();
    if reset > 0 {
        context.audit(format_args!("reset {reset} offsets of group {id:?}"));
    }
    for (topic, code) in results {
        let message = (code == ErrorCode::UNKNOWN_MEMBER_ID)
            .then_some("the group has members; stop them first");
        let operation = format!(
            "reset the offsets of {topic} ({reset} of {} were reset)",
            offsets.len()
        );
        check(&operation, code, message)?;
    }
    Ok(json!({}).into())
}
