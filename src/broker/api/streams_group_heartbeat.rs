//! StreamsGroupHeartbeat: the one request by which members of streams groups join, stay and leave (KIP-1071).
//!
//! The coordinator names the internal topics that are missing. They are created here, with the caller's rights and
//! quota, before the response is sent, so that its status can say why a creation has failed.

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use super::{attribution, group_calls, internal_topics};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::group::{
    Refusal, StreamsBeat, StreamsHeartbeat, StreamsSettings, summarize, validate_streams_heartbeat,
};
use crate::io::Pieces;
use crate::limits::HEARTBEAT_INTERVAL_MS_WAITING;
use crate::mail::{Answer, Ask};
use crate::metadata::{STREAMS_VERSION, check_topic_name};
use crate::security::{Operation, ResourceType};
use crate::sorted::SortedSet;
use crate::wire::{DecodeError, ErrorCode};
use millstream_formats::internal::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, StreamsStatus, Text,
};

/// Bytes of a topic's name or a controller's message that a response repeats.
const QUOTED_BYTES_MAX: usize = 500;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: StreamsGroupHeartbeatRequest = head.decode(&frame)?;
    if let Err(refusal) = admit(context, &request) {
        return Ok(refuse(head, &refusal));
    }
    let activity = &mut context.session.activity;
    match request.member_epoch {
        0 => activity.joined_group(&request.group_id, context.metrics),
        -1 => activity.left_group(context.now, &request.group_id, &request.member_id),
        _ => {}
    }
    let beat = StreamsHeartbeat {
        client_id: context.session.client_id_or_empty().into(),
        client_host: context.session.client_host().into(),
        principal: context.session.principal().as_owner().clone(),
        knows_missing_tags: head.version >= 1,
        settings: settings(context, &request.group_id),
        request,
    };
    let head = *head;
    Ok(group_calls::request(
        context,
        beat,
        move |context, outcome| match outcome {
            Ok(beat) if beat.to_create.is_empty() => head.reply(&beat.response),
            Ok(beat) => create_topics(context, head, beat),
            Err(refusal) => refuse(&head, &refusal),
        },
    ))
}

/// Whether the broker's settings and the cluster's feature enable streams groups.
pub(super) fn are_served(context: &Context<'_>) -> bool {
    context.config.serves_streams_groups() && context.image.feature(STREAMS_VERSION) > 0
}

fn admit(context: &Context<'_>, request: &StreamsGroupHeartbeatRequest) -> Result<(), Refusal> {
    if !are_served(context) {
        return Err(ErrorCode::UNSUPPORTED_VERSION.into());
    }
    context.authorize_group(Operation::Read, &request.group_id)?;
    validate_streams_heartbeat(request)?;
    let topics = request.topology.iter().flat_map(|it| it.topics());
    let topics: SortedSet<&Text> = topics.collect();
    for topic in &topics {
        let fault = match check_topic_name(topic) {
            Err(_) => "is not a valid topic name",
            Ok(()) if internal_topics::is_internal(topic) => "is an internal topic of the cluster",
            Ok(()) => continue,
        };
        let message = format!("'{}' {fault}.", clip(topic));
        return Err(Refusal::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, message));
    }
    for topic in topics {
        context.authorize(Operation::Describe, ResourceType::Topic, topic)?;
    }
    Ok(())
}

fn settings(context: &Context<'_>, group: &str) -> StreamsSettings {
    let (config, own) = (context.config, context.image.group_configs(group));
    StreamsSettings {
        session_timeout_ms: config.group_setting(own, "streams.session.timeout.ms"),
        heartbeat_interval_ms: config.group_setting(own, "streams.heartbeat.interval.ms"),
        assignment_interval_ms: config.group_setting(own, "streams.assignment.interval.ms"),
        initial_rebalance_delay_ms: config.group_setting(own, "streams.initial.rebalance.delay.ms"),
        task_offset_interval_ms: config.group_setting(own, "streams.task.offset.interval.ms"),
        acceptable_recovery_lag: config.group_setting(own, "streams.acceptable.recovery.lag"),
        standby_replicas: config.group_setting(own, "streams.num.standby.replicas"),
        rack_aware_tags: config.streams_rack_aware_tags(own),
        size_max: config.streams_group_size_max(),
    }
}

/// As in Kafka, none of the topics is created unless the caller may create all of them.
fn create_topics(context: &mut Context<'_>, mut head: Head, beat: StreamsBeat) -> Progress {
    let StreamsBeat {
        mut response,
        to_create,
    } = beat;
    let names = to_create.iter().map(|topic| &topic.name);
    let mut denied = names
        .filter(|name| context.authorize_topic_creation(name).is_err())
        .peekable();
    if denied.peek().is_some() {
        let cause = format!("not authorized to create {}", summarize(denied));
        explain(&mut response, &cause);
        return head.reply(&response);
    }
    let ask = AdminAsk::CreateTopics {
        topics: to_create,
        validate_only: false,
    };
    let asks = &mut context.asks.asks;
    asks.push((Context::CONTROLLER, Ask::Admin(ask)));
    attribution::attribute_changes(context, &head);
    Progress::Wait(Pending::boxed(move |context, answer| {
        let Answer::Admin(answer) = answer else {
            unreachable!("{answer:?} is not from the controller")
        };
        let AdminAnswer::Created(results) = attribution::apply_throttle(context, &mut head, answer)
        else {
            unreachable!("a creation is answered by its results")
        };
        let failures = results.iter().filter_map(|(name, result)| {
            // Another member may have been first.
            let refusal = result.as_ref().err();
            let refusal = refusal.filter(|it| it.code != ErrorCode::TOPIC_ALREADY_EXISTS)?;
            Some(format!("{name} ({})", clip(&refusal.message)))
        });
        let mut failures = failures.peekable();
        if failures.peek().is_some() {
            explain(
                &mut response,
                &format!("failed to create {}", summarize(failures)),
            );
        } else {
            let soon_ms = HEARTBEAT_INTERVAL_MS_WAITING as i32;
            response.heartbeat_interval_ms = response.heartbeat_interval_ms.min(soon_ms);
        }
        head.reply(&response)
    }))
}

/// Adds to the status that reports the missing topics.
fn explain(response: &mut StreamsGroupHeartbeatResponse, cause: &str) {
    for status in response.status.iter_mut().flatten() {
        if status.status_code == StreamsStatus::MISSING_INTERNAL_TOPICS {
            status.status_detail = format!("{}; {cause}", status.status_detail).into();
        }
    }
}

fn clip(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)]
}

fn refuse(head: &Head, refusal: &Refusal) -> Progress {
    head.reply(&StreamsGroupHeartbeatResponse {
        error_code: refusal.code,
        error_message: refusal.message().map(Text::from),
        ..Default::default()
    })
}
