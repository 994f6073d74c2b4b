//! What comes in by a controller's listener: brokers that belong to the cluster or want to, and requests that they
//! hand on.
//!
//! The metadata log is read by Fetch and FetchSnapshot, as from any of Kafka's controllers. Requests for the
//! controller are the same as at a broker, and are answered by the same handlers.

use super::forwarded::OriginalClient;
use super::pending::{Event, Pending};
use super::request::{Context, Head, Progress};
use super::table::Forwarding;
use super::{table, voters};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::controller::brokers::{BrokerAnswer, BrokerAsk};
use crate::controller::{BrokerStatus, Registration};
use crate::io::Pieces;
use crate::mail::{
    Answer, Ask, LogAnswer, LogAsk, LogReader, Pulse, PulseSource, QuorumAsk, SnapshotPart,
};
use crate::metadata::{LogPosition, METADATA_TOPIC_NAME};
use crate::net::{Part, Reply};
use crate::security::Requester;
use crate::types::{Few, LeaderEpoch, NodeId, Offset, Timestamp, TopicId};
use crate::wire::{
    ApiKey, BrokerHeartbeatRequest, BrokerRegistrationRequest, DecodeError, DescribeClusterBroker,
    DescribeClusterRequest, DescribeClusterResponse, EnvelopeRequest, EnvelopeResponse, ErrorCode,
    FetchEpochEndOffset, FetchLeader, FetchNodeEndpoint, FetchPartitionResponse, FetchRequest,
    FetchResponse, FetchSnapshotId, FetchSnapshotLeader, FetchSnapshotNodeEndpoint,
    FetchSnapshotPartitionResponse, FetchSnapshotRequest, FetchSnapshotResponse,
    FetchSnapshotTopicResponse, FetchTopicResponse, Octets, Reader, Records, RequestHeader,
};
use bytes::BytesMut;
use millstream_formats::internal::{ExtendedHeartbeatRequest, ExtendedHeartbeatResponse};

/// The kind of endpoints that controllers have (KIP-919).
pub(super) const CONTROLLER_ENDPOINTS: i8 = 2;

/// A broker's question that waits for the controller.
pub enum FromBroker {
    /// For a decision.
    Decision(Head),
    /// For the answer to a request that was handed on.
    Envelope(Head, Box<OriginalClient>, Box<Pending>),
}

/// Passes a broker's request to the controller.
pub(super) fn decide(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let ask = match head.key {
        ApiKey::BROKER_REGISTRATION => {
            let request = head.decode::<BrokerRegistrationRequest<'_>>(&frame)?;
            BrokerAsk::Register(Box::new(Registration::from(&request)))
        }
        ApiKey::BROKER_HEARTBEAT => return Ok(heartbeat(context, head, head.decode(&frame)?)),
        ApiKey::ALTER_PARTITION => BrokerAsk::AlterPartitions(head.decode(&frame)?),
        ApiKey::ALLOCATE_PRODUCER_IDS => BrokerAsk::AllocateProducerIds(head.decode(&frame)?),
        ApiKey::ASSIGN_REPLICAS_TO_DIRS => BrokerAsk::AssignReplicas(head.decode(&frame)?),
        _ => return Ok(head.not_served()),
    };
    let ask = Ask::Admin(AdminAsk::Broker(ask));
    context.ask_controller(ask);
    Ok(wait(FromBroker::Decision(*head)))
}

/// Tells the controller's watch that a node lives, and on which connection. The worker reports that connection's end.
pub(super) fn report_pulse(context: &mut Context<'_>, node: NodeId, source: PulseSource) {
    let last = context.session.pulse.as_deref();
    let pulse = Pulse {
        node,
        source,
        connection: last.map_or(context.now.monotonic_us, |last| last.connection),
        is_closed: false,
    };
    context.session.pulse = Some(Box::new(pulse));
    let ask = Ask::Quorum(Box::new(QuorumAsk::Pulse(pulse)));
    context.ask_controller(ask);
}

/// A heartbeat of Millstream's broker is two asks, which are answered in their order: its status, and Kafka's fields.
fn heartbeat(
    context: &mut Context<'_>,
    head: &Head,
    request: ExtendedHeartbeatRequest,
) -> Progress {
    let (head, broker, broker_epoch) = (*head, NodeId(request.broker_id), request.broker_epoch);
    report_pulse(
        context,
        broker,
        PulseSource::Broker {
            epoch: broker_epoch,
        },
    );
    let is_extended = request.clock_ms >= 0;
    if is_extended {
        let status = BrokerStatus {
            broker,
            broker_epoch,
            clock: Timestamp(request.clock_ms),
            logs: request.logs,
            load: request.load,
            acks: request.acks,
            is_stalled: request.is_stalled,
        };
        context.ask_controller(Ask::BrokerStatus(Box::new(status)));
    }
    let ask = BrokerAsk::Beat(BrokerHeartbeatRequest {
        broker_id: request.broker_id,
        broker_epoch,
        current_metadata_offset: request.current_metadata_offset,
        want_fence: request.want_fence,
        want_shut_down: request.want_shut_down,
        offline_log_dirs: request.offline_log_dirs,
        cordoned_log_dirs: request.cordoned_log_dirs,
    });
    context.ask_controller(Ask::Admin(AdminAsk::Broker(ask)));
    if !is_extended {
        return wait(FromBroker::Decision(head));
    }
    let session_ms = context.config.replication.session_timeout_ms as i64;
    Progress::Wait(Pending::boxed(move |_, first| {
        Progress::Wait(Pending::boxed(move |_, second| {
            let (
                Answer::ClusterTime(status),
                Answer::Admin(AdminAnswer::Broker(BrokerAnswer::Beaten(response))),
            ) = (first, second)
            else {
                unreachable!("a status is answered before its heartbeat")
            };
            head.reply(&ExtendedHeartbeatResponse {
                throttle_time_ms: response.throttle_time_ms,
                error_code: response.error_code,
                is_caught_up: response.is_caught_up,
                is_fenced: response.is_fenced,
                should_shut_down: response.should_shut_down,
                is_extended: true,
                cluster_time_ms: status.cluster_time.map_or(-1, |time| time.0),
                load_request: status.load_request as i8,
                records_acks: true,
                wants_handover: status.wants_handover,
                session_ms,
            })
        }))
    }))
}

fn wait(question: FromBroker) -> Progress {
    Progress::Wait(Pending::FromBroker(question))
}

impl FromBroker {
    pub(super) fn handle(self, context: &mut Context<'_>, event: Event) -> Progress {
        match (self, event) {
            (FromBroker::Envelope(head, mut client, pending), event) => {
                let progress = client.run(context, |context| pending.handle(context, event));
                seal(&head, client, progress)
            }
            (FromBroker::Decision(head), Event::Answer(Answer::Admin(AdminAnswer::Broker(it)))) => {
                match it {
                    BrokerAnswer::Registered(response) => head.reply(&response),
                    BrokerAnswer::Beaten(response) => head.reply(&response),
                    BrokerAnswer::Altered(response) => head.reply(&response),
                    BrokerAnswer::Assigned(response) => head.reply(&response),
                    BrokerAnswer::ProducerIds(response) => head.reply(&response),
                    answer @ BrokerAnswer::OwnInSyncSet(..) => {
                        unreachable!("no broker elsewhere has asked for {answer:?}")
                    }
                }
            }
            (_, Event::Answer(answer)) => unreachable!("nobody asked for {answer:?}"),
            (waiting, Event::Moved | Event::Timeout) => wait(waiting),
        }
    }
}

// -- the metadata log

pub(super) fn fetch(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: FetchRequest<'_> = head.decode(&frame)?;
    if is_foreign(context, request.cluster_id.as_deref()) {
        return Ok(head.reply(&FetchResponse {
            error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
            ..Default::default()
        }));
    }
    let topic = request.topics.first();
    let asked = topic.and_then(|topic| topic.partitions.first());
    let Some(asked) =
        asked.filter(|_| topic.is_some_and(|it| it.topic_id == TopicId::METADATA_TOPIC))
    else {
        return Ok(head.reply(&FetchResponse {
            error_code: ErrorCode::INVALID_REQUEST,
            ..Default::default()
        }));
    };
    // The field's default stands for a high watermark that is not given.
    let names_committed =
        request.cluster_id.is_some() && (1..i64::MAX).contains(&asked.high_watermark);
    let reader = LogReader {
        id: NodeId(request.replica_state.replica_id),
        directory: asked.replica_directory_id,
        committed: names_committed.then_some(Offset(asked.high_watermark)),
    };
    let wait_us = u64::from(request.max_wait_ms.max(0).unsigned_abs()) * 1000;
    let ask = LogAsk {
        after: LogPosition::new(asked.fetch_offset, asked.last_fetched_epoch),
        until_us: context.now.monotonic_us + wait_us,
    };
    // Records of a later epoch show that this log is outdated, which its owner has to learn.
    let committed_epoch = names_committed.then_some(ask.after.epoch);
    let (head, known) = (*head, LeaderEpoch(asked.current_leader_epoch));
    Ok(with_leader(
        context,
        committed_epoch,
        move |context, leader| {
            if !leader.is_local {
                return routine(lead_elsewhere(
                    &head,
                    &leader,
                    ErrorCode::NOT_LEADER_OR_FOLLOWER,
                ));
            }
            if known != leader.epoch && committed_epoch.is_none_or(|epoch| epoch <= leader.epoch) {
                let error = if known < leader.epoch {
                    ErrorCode::FENCED_LEADER_EPOCH
                } else {
                    ErrorCode::UNKNOWN_LEADER_EPOCH
                };
                return routine(lead_elsewhere(&head, &leader, error));
            }
            let reader = (reader.id.0 >= 0).then_some(reader);
            let ask = match reader {
                _ if context.is_for_voter() => {
                    Ask::Quorum(Box::new(QuorumAsk::Log(leader.epoch, ask, reader)))
                }
                Some(reader) => Ask::ObserveMetadataLog(ask, Box::new(reader)),
                None => Ask::MetadataLog(ask),
            };
            context.ask_controller(ask);
            Progress::Wait(Pending::boxed(move |_, answer| match answer {
                Answer::MetadataLog(answer) => log_answered(&leader, &head, &answer),
                _ => routine(lead_elsewhere(
                    &head,
                    &Leader::unknown(leader.epoch),
                    ErrorCode::NOT_LEADER_OR_FOLLOWER,
                )),
            }))
        },
    ))
}

/// The active controller, as this node knows it.
pub(super) struct Leader {
    pub(super) epoch: LeaderEpoch,
    /// With its host and port for the listener that the request came in by.
    pub(super) node: Option<(NodeId, String, u16)>,
    /// Whether this node is the leader and serves.
    pub(super) is_local: bool,
}

impl Leader {
    fn unknown(epoch: LeaderEpoch) -> Leader {
        Leader {
            epoch,
            node: None,
            is_local: false,
        }
    }

    /// A broker of Apache Kafka that learns of a leader without its endpoint halts.
    fn endpoints(&self) -> Vec<FetchNodeEndpoint<'_>> {
        let endpoints = self.node.iter().map(|(id, host, port)| FetchNodeEndpoint {
            node_id: id.0,
            host: host.as_str().into(),
            port: (*port).into(),
            rack: None,
        });
        endpoints.collect()
    }

    /// Kafka's brokers take a response without it for one of an earlier epoch.
    fn to_wire(&self) -> FetchLeader {
        FetchLeader {
            leader_id: self.node.as_ref().map_or(-1, |(id, ..)| id.0),
            leader_epoch: self.epoch.0,
        }
    }
}

/// Continues a request once the leader is known. The sender has committed a batch of that epoch.
fn with_leader(
    context: &mut Context<'_>,
    committed_epoch: Option<LeaderEpoch>,
    then: impl FnOnce(&mut Context<'_>, Leader) -> Progress + Send + 'static,
) -> Progress {
    if context.is_for_voter() {
        return voters::with_view(context, committed_epoch, |context, view| {
            let leader = voters::leader(context, &view);
            then(context, leader)
        });
    }
    let identity = context.identity;
    let own = &identity.advertised[context.session.listener];
    let node = Some((identity.node, own.host.clone(), own.port));
    then(
        context,
        Leader {
            epoch: identity.controller_epoch,
            node,
            is_local: true,
        },
    )
}

/// Whether a request names another cluster. As in Kafka, it need not name any.
pub(super) fn is_foreign(context: &Context<'_>, cluster_id: Option<&str>) -> bool {
    cluster_id.is_some_and(|id| *id != *context.identity.cluster_id)
}

/// Keeps an error out of the log that is a normal step of the protocol: by it a broker learns the leader's epoch.
pub(super) fn routine(mut progress: Progress) -> Progress {
    if let Progress::Reply(reply) = &mut progress {
        reply.refusal = None;
    }
    progress
}

/// Tells the sender who leads the quorum.
fn lead_elsewhere(head: &Head, leader: &Leader, error: ErrorCode) -> Progress {
    head.reply(&FetchResponse {
        responses: metadata_topic(FetchPartitionResponse {
            error_code: error,
            high_watermark: -1,
            current_leader: leader.to_wire(),
            ..Default::default()
        }),
        node_endpoints: leader.endpoints(),
        ..Default::default()
    })
}

fn metadata_topic(partition: FetchPartitionResponse<'_>) -> Few<FetchTopicResponse<'_>> {
    Few::from_buf([FetchTopicResponse {
        topic_id: TopicId::METADATA_TOPIC,
        partitions: Few::from_buf([partition]),
        ..Default::default()
    }])
}

fn log_answered(leader: &Leader, head: &Head, answer: &LogAnswer) -> Progress {
    let partition = match answer {
        LogAnswer::Batches(bytes, committed) => FetchPartitionResponse {
            high_watermark: committed.0,
            current_leader: leader.to_wire(),
            log_start_offset: 0,
            records: Records::Bytes(bytes[..].into()),
            ..Default::default()
        },
        LogAnswer::Diverging(shared) => FetchPartitionResponse {
            high_watermark: -1,
            current_leader: leader.to_wire(),
            log_start_offset: 0,
            diverging_epoch: FetchEpochEndOffset {
                epoch: shared.epoch.0,
                end_offset: shared.end.0,
            },
            ..Default::default()
        },
        LogAnswer::Snapshot(id) => FetchPartitionResponse {
            high_watermark: id.end.0,
            current_leader: leader.to_wire(),
            log_start_offset: 0,
            snapshot_id: snapshot_id(*id),
            ..Default::default()
        },
    };
    head.reply(&FetchResponse {
        responses: metadata_topic(partition),
        node_endpoints: leader.endpoints(),
        ..Default::default()
    })
}

fn snapshot_id(position: LogPosition) -> FetchSnapshotId {
    FetchSnapshotId {
        end_offset: position.end.0,
        epoch: position.epoch.0,
    }
}

pub(super) fn fetch_snapshot(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: FetchSnapshotRequest<'_> = head.decode(&frame)?;
    if is_foreign(context, request.cluster_id.as_deref()) {
        return Ok(head.reply(&FetchSnapshotResponse {
            error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
            ..Default::default()
        }));
    }
    let asked = request.topics.first().and_then(|it| it.partitions.first());
    let Some(asked) = asked else {
        return Ok(head.reply(&FetchSnapshotResponse {
            error_code: ErrorCode::INVALID_REQUEST,
            ..Default::default()
        }));
    };
    let id = LogPosition::new(asked.snapshot_id.end_offset, asked.snapshot_id.epoch);
    let position = usize::try_from(asked.position).unwrap_or(usize::MAX);
    let (head, bytes_max) = (*head, request.max_bytes.max(1) as usize);
    Ok(with_leader(context, None, move |context, leader| {
        if !leader.is_local {
            return routine(snapshot_answered(&leader, &head, id, position, None));
        }
        let ask = if context.is_for_voter() {
            Ask::Quorum(Box::new(QuorumAsk::Snapshot(id, position)))
        } else {
            Ask::MetadataSnapshot(id, position)
        };
        context.ask_controller(ask);
        Progress::Wait(Pending::boxed(move |_, answer| {
            let Answer::MetadataSnapshot(mut part) = answer else {
                unreachable!("nobody asked for {answer:?}")
            };
            if let Some(part) = &mut part {
                part.bytes.truncate(bytes_max);
            }
            snapshot_answered(&leader, &head, id, position, part.as_ref())
        }))
    }))
}

fn snapshot_answered(
    leader: &Leader,
    head: &Head,
    id: LogPosition,
    position: usize,
    part: Option<&SnapshotPart>,
) -> Progress {
    let FetchLeader {
        leader_id,
        leader_epoch,
    } = leader.to_wire();
    let mut partition = FetchSnapshotPartitionResponse {
        snapshot_id: snapshot_id(id),
        current_leader: FetchSnapshotLeader {
            leader_id,
            leader_epoch,
        },
        ..Default::default()
    };
    match part {
        Some(part) if position >= part.size => {
            partition.error_code = ErrorCode::POSITION_OUT_OF_RANGE;
        }
        Some(part) => {
            partition.size = part.size as i64;
            partition.position = position as i64;
            partition.unaligned_records = Records::Bytes(part.bytes[..].into());
        }
        None if leader.is_local => partition.error_code = ErrorCode::SNAPSHOT_NOT_FOUND,
        None => partition.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER,
    }
    let endpoints = leader.node.iter().filter(|_| head.version >= 1);
    let endpoints = endpoints.map(|(id, host, port)| FetchSnapshotNodeEndpoint {
        node_id: id.0,
        host: host.as_str().into(),
        port: *port,
    });
    head.reply(&FetchSnapshotResponse {
        topics: vec![FetchSnapshotTopicResponse {
            name: METADATA_TOPIC_NAME.into(),
            partitions: vec![partition],
        }],
        node_endpoints: endpoints.collect(),
        ..Default::default()
    })
}

// -- the rest

pub(super) fn describe_cluster(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeClusterRequest = head.decode(&frame)?;
    if request.endpoint_type != CONTROLLER_ENDPOINTS {
        return Ok(head.reply(&DescribeClusterResponse {
            error_code: ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            error_message: Some("this listener serves controllers' endpoints only".into()),
            ..Default::default()
        }));
    }
    if context.is_for_voter() {
        return Ok(voters::describe_cluster(
            context,
            head,
            request.include_cluster_authorized_operations,
        ));
    }
    let identity = context.identity;
    let own = &identity.advertised[context.session.listener];
    Ok(head.reply(&DescribeClusterResponse {
        endpoint_type: CONTROLLER_ENDPOINTS,
        cluster_id: identity.cluster_id.as_ref().into(),
        controller_id: identity.node.0,
        cluster_authorized_operations: context
            .cluster_operations(request.include_cluster_authorized_operations),
        brokers: vec![DescribeClusterBroker {
            broker_id: identity.node.0,
            host: own.host.as_str().into(),
            port: own.port.into(),
            rack: None,
            is_fenced: false,
        }],
        ..Default::default()
    }))
}

/// Takes a request out of its envelope and begins it.
pub(super) fn envelope(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let envelope: EnvelopeRequest<'_> = head.decode(&frame)?;
    let refuse = |error_code| {
        Ok(head.reply(&EnvelopeResponse {
            error_code,
            ..Default::default()
        }))
    };
    // The client's rights are not known yet, and such a voter does not lead.
    if context.image.is_stale() {
        return refuse(ErrorCode::NOT_CONTROLLER).map(routine);
    }
    let requester = match Requester::of_envelope(&envelope) {
        Ok(requester) => requester,
        Err(error) => return refuse(error),
    };
    let inner = Pieces::from(&envelope.request_data[..]);
    let mut reader = Reader::new(inner.chunks());
    let Ok(header) = RequestHeader::decode(&mut reader) else {
        return refuse(ErrorCode::UNSUPPORTED_VERSION);
    };
    let mut client = OriginalClient::new(requester, header.client_id.as_deref());
    let inside = Head {
        key: header.api_key,
        version: header.api_version,
        correlation_id: header.correlation_id,
        throttle_time_ms: 0,
        body: reader.position(),
        is_forwarded: true,
    };
    drop(reader);
    let api = table::find(context, inside.key);
    let Some(api) = api.filter(|api| api.forwarding != Forwarding::Never) else {
        return refuse(ErrorCode::INVALID_REQUEST);
    };
    let progress = client.run(context, |context| api.enter(context, inside, inner));
    Ok(seal(head, client, progress))
}

/// Puts the answer to a request that was handed on into an envelope.
fn seal(head: &Head, client: Box<OriginalClient>, progress: Progress) -> Progress {
    let reply = match progress {
        Progress::Wait(pending) => {
            return wait(FromBroker::Envelope(*head, client, Box::new(pending)));
        }
        // The forwarding broker then asks the active controller.
        Progress::Reply(reply)
            if reply.refusal.as_ref().is_some_and(|refusal| {
                matches!(
                    refusal.code,
                    ErrorCode::NOT_CONTROLLER | ErrorCode::NOT_LEADER_OR_FOLLOWER
                )
            }) =>
        {
            return routine(head.reply(&EnvelopeResponse {
                error_code: ErrorCode::NOT_CONTROLLER,
                ..Default::default()
            }));
        }
        Progress::Reply(reply) => reply,
        // One client's malformed request must not close the connection that all clients of its broker share.
        Progress::Disconnect(why) => {
            let response = EnvelopeResponse {
                error_code: ErrorCode::UNSUPPORTED_VERSION,
                ..Default::default()
            };
            return head.refuse(&response, why);
        }
        end => return end,
    };
    let mut response = BytesMut::with_capacity(reply.len() as usize);
    for part in &reply.parts {
        match part {
            Part::Bytes(bytes) => response.extend_from_slice(bytes),
            Part::File(_) => unreachable!("the controller's answers have no records"),
        }
    }
    let response = &response[SIZE_BYTES..];
    let sealed = head.reply(&EnvelopeResponse {
        response_data: Some(Octets::from(response)),
        ..Default::default()
    });
    match sealed {
        Progress::Reply(sealed) => Progress::Reply(Reply {
            refusal: reply.refusal,
            ..sealed
        }),
        end => end,
    }
}

/// The size that a response begins with.
const SIZE_BYTES: usize = 4;
