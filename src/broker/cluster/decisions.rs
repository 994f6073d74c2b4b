//! What clients and this broker want that only the controller may decide: requests handed on as they came
//! (KIP-590), topics that are made on the way, producer ids. Questions wait here while no controller leads.

use super::Question;
use super::controllers::AGAIN_US;
use super::link::{Link, Request};
use super::peers::{PeerContext, Peers};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::io::Pieces;
use crate::mail::{Answer, Outbox};
use crate::metadata::{ConfigEdit, ConfigStep, CreatedTopic, Image, NewTopic, Refusal, Resource};
use crate::security::Requester;
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, ProducerId, ReturnTo};
use crate::wire::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, Body, CreateTopic, CreateTopicConfig,
    CreateTopicsRequest, CreateTopicsResponse, DecodeError, EnvelopeResponse, ErrorCode,
    IncrementalAlterConfigsProperty, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource, IncrementalAlterConfigsResponse, decode_response,
    encode_request,
};
use bytes::Bytes;
use millstream_formats::internal::DescribeBalancerRequest;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

const CREATE_TOPICS: i16 = 7;
const ENVELOPE: i16 = 0;
const INCREMENTAL_ALTER_CONFIGS: i16 = 1;

/// How long a client waits for a controller, in microseconds.
const PATIENCE_US: u64 = 30_000_000;
/// How long it waits for one to make topics on the way: its produces and fetches wait behind that.
const TOPICS_PATIENCE_US: u64 = 500_000;
/// How long a topic that was made may take to be known here.
const KNOWN_US: u64 = 5_000_000;
/// How long anything still waits once the broker drains its connections: enough to find the successor of a controller
/// that has handed over.
const DRAIN_PATIENCE_US: u64 = 500_000;

/// What is asked of the controller.
#[derive(Debug)]
pub(super) enum Wish {
    /// A client's request, with its header.
    Request {
        /// Where the answer goes.
        from: ReturnTo,
        /// The request without its size.
        frame: Bytes,
        /// The client.
        client: Box<Requester>,
        /// Until when the client waits, microseconds.
        until_us: u64,
    },
    /// Topics.
    Topics {
        /// Where the answer goes.
        from: ReturnTo,
        /// Which.
        topics: Vec<NewTopic>,
        /// The client whose rights and quota apply, with its id; otherwise this broker's do.
        client: Option<Box<(Requester, Option<Arc<str>>)>>,
    },
    /// A default for all brokers, which this broker sets with its own rights.
    ClusterSetting {
        from: ReturnTo,
        name: String,
        value: String,
    },
    /// A block of producer ids.
    ProducerIds,
}

/// Requests that wait for the controller's answer, or for its decision to be in force here.
#[derive(Default)]
pub(super) struct Decisions {
    /// Each with the time until which it may wait, microseconds.
    waiting: VecDeque<(u64, Wish)>,
    /// The controller has said that it is none any more: nothing is asked before this time.
    again_us: Option<u64>,
    /// Ids that the controller has given and no producer has yet.
    producer_ids: Range<i64>,
    /// The floor of producer ids when they were last checked against it.
    producer_id_floor: i64,
    /// Producers that wait for an id.
    wanted_ids: VecDeque<ReturnTo>,
    is_asked_for_ids: bool,
    /// Topics that were made and that no image has yet.
    made: Vec<(u64, ReturnTo, AdminAnswer)>,
    /// Nothing waits beyond this time, in microseconds.
    drain_until_us: Option<u64>,
}

impl Decisions {
    fn forward_as(&mut self, now: Now, from: ReturnTo, frame: Bytes, client: Box<Requester>) {
        let until_us = now.monotonic_us + PATIENCE_US;
        let wish = Wish::Request {
            from,
            frame,
            client,
            until_us,
        };
        self.waiting.push_back((until_us, wish));
    }

    /// This broker itself wants something.
    pub(super) fn ask(&mut self, now: Now, from: ReturnTo, ask: AdminAsk, out: &mut Outbox) {
        let (ask, client) = match ask {
            AdminAsk::ForClient(change) => {
                let (ask, requester, client_id) = change.into_parts();
                (ask, Some(Box::new((requester, client_id))))
            }
            ask => (ask, None),
        };
        match ask {
            AdminAsk::Forward { frame, requester } => self.forward_as(now, from, frame, requester),
            AdminAsk::ProducerId => {
                self.wanted_ids.push_back(from);
                self.give_ids(now, out);
            }
            AdminAsk::CreateTopics { topics, .. } => {
                let wish = Wish::Topics {
                    from,
                    topics,
                    client,
                };
                self.waiting
                    .push_back((now.monotonic_us + TOPICS_PATIENCE_US, wish));
            }
            AdminAsk::AlterConfigs {
                ref changes,
                validate_only: false,
            } if client.is_none()
                && let [change] = &changes[..]
                && change.resource == Resource::cluster()
                && let ConfigEdit::Each(steps) = &change.edit
                && let [(name, ConfigStep::Set(value))] = &steps[..] =>
            {
                let (name, value) = (name.clone(), value.clone());
                let wish = Wish::ClusterSetting { from, name, value };
                self.waiting
                    .push_back((now.monotonic_us + TOPICS_PATIENCE_US, wish));
            }
            ask => unreachable!("a client's {ask:?} is handed on as it came"),
        }
    }

    /// Gives out the ids that there are, and asks for more when none is left.
    fn give_ids(&mut self, now: Now, out: &mut Outbox) {
        while !self.wanted_ids.is_empty()
            && let Some(id) = self.producer_ids.next()
        {
            let to = self.wanted_ids.pop_front().expect("just seen");
            let answer = AdminAnswer::ProducerId(Ok(ProducerId(id)));
            out.answer(to, Answer::Admin(answer));
        }
        if !self.wanted_ids.is_empty() && !self.is_asked_for_ids {
            self.is_asked_for_ids = true;
            self.waiting
                .push_back((now.monotonic_us + PATIENCE_US, Wish::ProducerIds));
        }
    }

    /// The broker drains its connections, which a missing controller must not hold up: clients retry elsewhere.
    pub(super) fn begin_drain(&mut self, now: Now) {
        self.drain_until_us = Some(now.monotonic_us + DRAIN_PATIENCE_US);
    }

    fn deadline_us(&self, until_us: u64) -> u64 {
        until_us.min(self.drain_until_us.unwrap_or(u64::MAX))
    }

    /// When something has waited too long, microseconds.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        let made = self.made.iter().map(|(until_us, ..)| *until_us);
        let waiting = self.waiting.iter().map(|(until_us, _)| *until_us);
        let deadlines = made.chain(waiting).map(|us| self.deadline_us(us));
        deadlines.chain(self.again_us).min()
    }

    /// Gives up what has waited too long, and answers what the image here shows now.
    pub(super) fn settle(&mut self, now: Now, image: &Image, out: &mut Outbox) {
        self.again_us.take_if(|us| *us <= now.monotonic_us);
        let floor = image.producer_id_floor();
        // Only once for each floor: a controller that does not know it never gives out higher ids.
        if std::mem::replace(&mut self.producer_id_floor, floor) != floor
            && self.producer_ids.start < floor
        {
            self.producer_ids = 0..0;
        }
        for (until_us, wish) in std::mem::take(&mut self.waiting) {
            match self.deadline_us(until_us) <= now.monotonic_us {
                true => self.refuse(wish, out),
                false => self.waiting.push_back((until_us, wish)),
            }
        }
        let is_known = |answer: &AdminAnswer| {
            let AdminAnswer::Created(topics) = answer else {
                return true;
            };
            let mut made = topics.iter().filter(|(_, result)| result.is_ok());
            made.all(|(name, _)| image.topic(name).is_some())
        };
        let made = std::mem::take(&mut self.made);
        for (until_us, from, answer) in made {
            match self.deadline_us(until_us) <= now.monotonic_us || is_known(&answer) {
                true => out.answer(from, Answer::Admin(answer)),
                false => self.made.push((until_us, from, answer)),
            }
        }
    }

    /// Asks the active controller for all that waits.
    pub(super) fn ask_controller(
        &mut self,
        (node, broker_epoch): (NodeId, i64),
        link: &mut Link,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if self
            .again_us
            .is_some_and(|us| context.now.monotonic_us < us)
        {
            return;
        }
        for (_, wish) in std::mem::take(&mut self.waiting) {
            match (&wish, link.request_peer(peers)) {
                (Wish::Request { frame, client, .. }, Some(controller)) => {
                    let frame = client
                        .envelope(frame)
                        .map(|request| peers.frame(controller, ENVELOPE, &request));
                    match frame {
                        Ok(frame) => {
                            peers.send(controller, frame, Question::Decision(wish), context)
                        }
                        Err(_) => self.refuse(wish, context.out),
                    }
                }
                (
                    Wish::Topics {
                        topics,
                        client: Some(client),
                        ..
                    },
                    Some(controller),
                ) => {
                    let (client, id) = &**client;
                    let frame = encode_request(CREATE_TOPICS, 0, id.as_deref(), &creation(topics))
                        .and_then(|inner| {
                            let request = client.envelope(&inner.bytes[size_of::<u32>()..])?;
                            Ok(peers.frame(controller, ENVELOPE, &request))
                        });
                    match frame {
                        Ok(frame) => {
                            peers.send(controller, frame, Question::Decision(wish), context)
                        }
                        Err(_) => self.refuse(wish, context.out),
                    }
                }
                (Wish::Topics { topics, .. }, Some(controller)) => {
                    let request = creation(topics);
                    let frame = peers.frame(controller, CREATE_TOPICS, &request);
                    peers.send(controller, frame, Question::Decision(wish), context);
                }
                (Wish::ClusterSetting { name, value, .. }, Some(controller)) => {
                    let request = setting_request(name, value);
                    let frame = peers.frame(controller, INCREMENTAL_ALTER_CONFIGS, &request);
                    peers.send(controller, frame, Question::Decision(wish), context);
                }
                (Wish::ProducerIds, _) => {
                    let request = AllocateProducerIdsRequest {
                        broker_id: node.0,
                        broker_epoch,
                    };
                    link.send(
                        Request::AllocateProducerIds(request),
                        Question::ProducerIds,
                        peers,
                        context,
                    );
                }
                (_, None) => self.refuse(wish, context.out),
            }
        }
    }

    /// The controller has decided.
    pub(super) fn answered(
        &mut self,
        wish: Wish,
        frame: &Pieces,
        context: &mut PeerContext<'_>,
    ) -> Result<(), DecodeError> {
        let (now, out) = (context.now, &mut *context.out);
        match wish {
            Wish::Request {
                from,
                until_us,
                frame: ref request,
                ..
            } => {
                let (_, response) =
                    decode_response::<EnvelopeResponse<'_>>(frame.chunks(), ENVELOPE)?;
                // Nothing was done: its successor is asked.
                if response.error_code == ErrorCode::NOT_CONTROLLER {
                    self.again_us = Some(now.monotonic_us + AGAIN_US);
                    self.waiting.push_back((until_us, wish));
                    return Ok(());
                }
                let is_unknown = [ErrorCode::UNSUPPORTED_VERSION, ErrorCode::INVALID_REQUEST]
                    .contains(&response.error_code);
                if is_unknown && request.starts_with(&DescribeBalancerRequest::KEY.0.to_be_bytes())
                {
                    let why = "The active controller has no balancer: it runs Apache Kafka or an older release of Millstream.";
                    let refusal = Refusal::new(ErrorCode::UNSUPPORTED_VERSION, why);
                    out.answer(from, Answer::Balancer(Box::new(Err(refusal))));
                    return Ok(());
                }
                let data = unwrap_envelope(&response).map(Bytes::copy_from_slice);
                out.answer(from, Answer::Forwarded(data));
            }
            Wish::Topics {
                from,
                client: Some(_),
                ..
            } => {
                let (_, envelope) =
                    decode_response::<EnvelopeResponse<'_>>(frame.chunks(), ENVELOPE)?;
                let Some(inner) = unwrap_envelope(&envelope) else {
                    self.refuse(wish, out);
                    return Ok(());
                };
                let (_, response) =
                    decode_response::<CreateTopicsResponse<'_>>([inner], CREATE_TOPICS)?;
                let answer = AdminAnswer::Created(created(&response));
                self.made.push((now.monotonic_us + KNOWN_US, from, answer));
            }
            Wish::Topics { from, .. } => {
                let (_, response) =
                    decode_response::<CreateTopicsResponse<'_>>(frame.chunks(), CREATE_TOPICS)?;
                let answer = AdminAnswer::Created(created(&response));
                self.made.push((now.monotonic_us + KNOWN_US, from, answer));
            }
            Wish::ClusterSetting { from, .. } => {
                let decoded = decode_response::<IncrementalAlterConfigsResponse<'_>>(
                    frame.chunks(),
                    INCREMENTAL_ALTER_CONFIGS,
                );
                let result = decoded
                    .as_ref()
                    .ok()
                    .and_then(|(_, it)| it.responses.first());
                let code = result.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |it| it.error_code);
                out.answer(from, setting_answer(code));
            }
            Wish::ProducerIds => unreachable!("producer ids are requested through the link"),
        }
        Ok(())
    }

    /// Handles the response to AllocateProducerIds.
    pub(super) fn producer_ids_allocated(
        &mut self,
        now: Now,
        response: &AllocateProducerIdsResponse,
        out: &mut Outbox,
    ) {
        if response.error_code != ErrorCode::NONE {
            return self.refuse(Wish::ProducerIds, out);
        }
        self.is_asked_for_ids = false;
        let first = response.producer_id_start;
        self.producer_ids = first..first.saturating_add(response.producer_id_len.into());
        self.give_ids(now, out);
    }

    /// There is no answer to be had.
    pub(super) fn refuse(&mut self, wish: Wish, out: &mut Outbox) {
        match wish {
            Wish::Request { from, .. } => out.answer(from, Answer::Forwarded(None)),
            Wish::Topics { from, topics, .. } => {
                let why = "no controller of the cluster answers";
                let refusal = || Refusal::new(ErrorCode::REQUEST_TIMED_OUT, why);
                let results = topics.into_iter().map(|topic| (topic.name, Err(refusal())));
                let answer = AdminAnswer::Created(results.collect());
                out.answer(from, Answer::Admin(answer));
            }
            Wish::ClusterSetting { from, .. } => {
                out.answer(from, setting_answer(ErrorCode::REQUEST_TIMED_OUT))
            }
            Wish::ProducerIds => {
                self.is_asked_for_ids = false;
                for to in self.wanted_ids.drain(..) {
                    let none =
                        AdminAnswer::ProducerId(Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
                    out.answer(to, Answer::Admin(none));
                }
            }
        }
    }
}

/// The response inside, if the controller accepted the Envelope.
fn unwrap_envelope<'a>(envelope: &'a EnvelopeResponse<'_>) -> Option<&'a [u8]> {
    if envelope.error_code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
        warn!(
            "failed to forward a request: this broker's principal lacks ClusterAction on the controller"
        );
    }
    envelope
        .response_data
        .as_deref()
        .filter(|_| envelope.error_code == ErrorCode::NONE)
}

fn setting_request<'a>(name: &'a str, value: &'a str) -> IncrementalAlterConfigsRequest<'a> {
    const SET: i8 = 0;
    let property = IncrementalAlterConfigsProperty {
        name: name.into(),
        config_operation: SET,
        value: Some(value.into()),
    };
    let resource = IncrementalAlterConfigsResource {
        resource_type: Resource::BROKER,
        resource_name: "".into(),
        configs: vec![property],
    };
    IncrementalAlterConfigsRequest {
        resources: vec![resource],
        validate_only: false,
    }
}

fn setting_answer(code: ErrorCode) -> Answer {
    let result = match code {
        ErrorCode::NONE => Ok(()),
        _ => Err(Refusal::new(code, code.message())),
    };
    Answer::Admin(AdminAnswer::Configured(vec![(Resource::cluster(), result)]))
}

fn creation(topics: &[NewTopic]) -> CreateTopicsRequest<'_> {
    let topics = topics.iter().map(|topic| CreateTopic {
        name: topic.name.as_str().into(),
        num_partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: topic
            .configs
            .iter()
            .map(|(name, value)| CreateTopicConfig {
                name: name.as_str().into(),
                value: value.as_deref().map(Into::into),
            })
            .collect(),
        ..Default::default()
    });
    CreateTopicsRequest {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn created(response: &CreateTopicsResponse<'_>) -> Vec<(String, Result<CreatedTopic, Refusal>)> {
    let topics = response.topics.iter().map(|topic| {
        let result = match topic.error_code {
            ErrorCode::NONE => Ok(CreatedTopic {
                id: topic.topic_id,
                partitions: topic.num_partitions,
                replication_factor: topic.replication_factor,
                configs: SortedMap::new(),
            }),
            code => {
                let message = topic.error_message.as_deref();
                Err(Refusal::new(code, message.unwrap_or(code.message())))
            }
        };
        (topic.name.to_string(), result)
    });
    topics.collect()
}
