//! What the controller listener of a quorum of several serves differently from that of a single controller: the
//! voters' own exchange, and every response that depends on who leads.

use super::pending::Pending;
use super::quorum::{CONTROLLER_ENDPOINTS, Leader, is_foreign, report_pulse, routine};
use super::request::{Context, Head, Progress};
use crate::io::Pieces;
use crate::mail::{Answer, Ask, PulseSource, QuorumAnswer, QuorumAsk, QuorumView};
use crate::metadata::METADATA_TOPIC_NAME;
use crate::quorum::{ReplicaView, Status, VoterChange};
use crate::types::{LeaderEpoch, Uuid};
use crate::wire::{
    DecodeError, DescribeClusterBroker, DescribeClusterResponse, DescribeQuorumListener,
    DescribeQuorumNode, DescribeQuorumPartitionResult, DescribeQuorumResponse,
    DescribeQuorumTopicResult, ErrorCode, QuorumReplica, QuorumRequest, QuorumResponse,
};

/// How long a change of the voters may wait, in ms: other forwarded requests queue behind it.
const CHANGE_TIMEOUT_MS_MAX: i32 = 10_000;

/// Sends the changes that a handler has requested to this node's voter, not to its broker's link to the controllers.
pub(super) fn route_to_voter(context: &mut Context<'_>) {
    for (shard, ask) in std::mem::take(&mut context.asks.asks) {
        let ask = match ask {
            Ask::Admin(ask) => Ask::Quorum(Box::new(QuorumAsk::Admin(ask))),
            ask => ask,
        };
        context.asks.asks.push((shard, ask));
    }
}

fn ask(
    context: &mut Context<'_>,
    ask: QuorumAsk,
    then: impl FnOnce(&mut Context<'_>, QuorumAnswer) -> Progress + Send + 'static,
) -> Progress {
    context.ask_controller(Ask::Quorum(Box::new(ask)));
    Progress::Wait(Pending::boxed(|context, answer| match answer {
        Answer::Quorum(answer) => then(context, *answer),
        answer => unreachable!("nobody asked for {answer:?}"),
    }))
}

pub(super) fn with_view(
    context: &mut Context<'_>,
    committed_epoch: Option<LeaderEpoch>,
    then: impl FnOnce(&mut Context<'_>, QuorumView) -> Progress + Send + 'static,
) -> Progress {
    ask(
        context,
        QuorumAsk::View(committed_epoch),
        |context, answer| match answer {
            QuorumAnswer::View(view) => then(context, view),
            answer => unreachable!("nobody asked for {answer:?}"),
        },
    )
}

fn listener_name<'a>(context: &Context<'a>) -> &'a str {
    &context.config.controller_listeners[context.session.listener - context.config.listeners.len()]
        .name
}

pub(super) fn leader(context: &Context<'_>, view: &QuorumView) -> Leader {
    let node = view.leader.as_ref().and_then(|leader| {
        let address = leader.address(listener_name(context))?;
        Some((leader.node, address.host, address.port))
    });
    Leader {
        epoch: view.epoch,
        node,
        is_local: view.is_serving,
    }
}

/// Another controller's status and Raft messages.
pub(super) fn exchange(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: QuorumRequest<'_> = head.decode(&frame)?;
    // The sender logs the cause, once.
    let refuse = |error_code| {
        Ok(routine(head.reply(&QuorumResponse {
            error_code,
            ..Default::default()
        })))
    };
    if is_foreign(context, Some(&request.cluster_id)) {
        return refuse(ErrorCode::INCONSISTENT_CLUSTER_ID);
    }
    if !context.is_for_voter() {
        return refuse(ErrorCode::NOT_CONTROLLER);
    }
    let Some(status) = Status::decode(&request.status) else {
        return refuse(ErrorCode::INVALID_REQUEST);
    };
    let (node, incarnation) = (status.member.node, status.incarnation);
    report_pulse(context, node, PulseSource::Voter { incarnation });
    let part = QuorumRequest {
        bundle_id: request.bundle_id,
        bundle_size: request.bundle_size,
        position: request.position,
        part: request.part.into_owned().into(),
        ..Default::default()
    };
    let head = *head;
    Ok(ask(
        context,
        QuorumAsk::Exchange(status, part),
        move |_, answer| match answer {
            QuorumAnswer::Status(status) => head.reply(&QuorumResponse {
                error_code: ErrorCode::NONE,
                status: status
                    .map_or_else(Vec::new, |status| status.encode())
                    .into(),
            }),
            // The error keeps earlier releases from reading the member id as a status.
            QuorumAnswer::Damaged(member) => routine(head.reply(&QuorumResponse {
                error_code: ErrorCode::CORRUPT_MESSAGE,
                status: member.to_be_bytes().to_vec().into(),
            })),
            answer => unreachable!("nobody asked for {answer:?}"),
        },
    ))
}

/// Adds or removes a voter. `reply` encodes the outcome.
pub(super) fn change(
    context: &mut Context<'_>,
    cluster_id: Option<&str>,
    change: VoterChange,
    timeout_ms: i32,
    reply: impl FnOnce(ErrorCode, Option<&str>) -> Progress + Send + 'static,
) -> Progress {
    if is_foreign(context, cluster_id) {
        return reply(
            ErrorCode::INCONSISTENT_CLUSTER_ID,
            Some("The request names another cluster."),
        );
    }
    if !context.is_for_voter() {
        let (error, why) = if change.is_addition {
            let why = "This node runs as a single controller: restart it with all controllers in controller.quorum.bootstrap.servers.";
            (ErrorCode::UNSUPPORTED_VERSION, why.to_owned())
        } else if change.node == context.identity.node {
            (
                ErrorCode::INVALID_REQUEST,
                format!("Node {} is the only voter.", change.node),
            )
        } else {
            (
                ErrorCode::VOTER_NOT_FOUND,
                format!("Node {} is not a voter.", change.node),
            )
        };
        return reply(error, Some(&why));
    }
    let deadline_us =
        context.now.monotonic_us + timeout_ms.clamp(0, CHANGE_TIMEOUT_MS_MAX) as u64 * 1000;
    ask(
        context,
        QuorumAsk::ChangeVoter(change, deadline_us),
        |_, answer| match answer {
            QuorumAnswer::VoterChanged(Ok(())) => reply(ErrorCode::NONE, None),
            QuorumAnswer::VoterChanged(Err(why)) => reply(why.code, Some(&why.message)),
            answer => unreachable!("nobody asked for {answer:?}"),
        },
    )
}

pub(super) fn describe_cluster(
    context: &mut Context<'_>,
    head: &Head,
    include_operations: bool,
) -> Progress {
    let head = *head;
    with_view(context, None, move |context, view| {
        let controllers = view
            .replicas
            .iter()
            .filter(|replica| replica.member.is_voter())
            .filter_map(|replica| {
                let address = replica.member.address(listener_name(context))?;
                Some(DescribeClusterBroker {
                    broker_id: replica.member.node.0,
                    host: address.host.into(),
                    port: address.port.into(),
                    rack: None,
                    is_fenced: false,
                })
            });
        head.reply(&DescribeClusterResponse {
            endpoint_type: CONTROLLER_ENDPOINTS,
            cluster_id: context.identity.cluster_id.as_ref().into(),
            controller_id: view.leader.as_ref().map_or(-1, |leader| leader.node.0),
            cluster_authorized_operations: context.cluster_operations(include_operations),
            brokers: controllers.collect(),
            ..Default::default()
        })
    })
}

pub(super) fn describe_quorum(context: &mut Context<'_>, head: &Head) -> Progress {
    let head = *head;
    ask(context, QuorumAsk::LeaderView, move |_, answer| {
        let QuorumAnswer::LeaderView(view) = answer else {
            unreachable!("nobody asked for {answer:?}")
        };
        let mut response = DescribeQuorumResponse {
            error_message: super::describe_quorum::no_error_message(),
            ..Default::default()
        };
        let partition = if let Some(view) = &view {
            let voters = view
                .replicas
                .iter()
                .filter(|replica| replica.member.is_voter() && head.version >= 2);
            response.nodes = voters.map(quorum_node).collect();
            quorum_partition(view, head.version)
        } else {
            let error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            DescribeQuorumPartitionResult {
                error_code,
                error_message: (head.version >= 2).then(|| error_code.message().into()),
                ..Default::default()
            }
        };
        response.topics = vec![DescribeQuorumTopicResult {
            topic_name: METADATA_TOPIC_NAME.into(),
            partitions: vec![partition],
        }];
        head.reply(&response)
    })
}

fn quorum_node(replica: &ReplicaView) -> DescribeQuorumNode<'_> {
    let listeners = replica
        .member
        .endpoints
        .iter()
        .map(|endpoint| DescribeQuorumListener {
            name: endpoint.name.as_str().into(),
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
        });
    DescribeQuorumNode {
        node_id: replica.member.node.0,
        listeners: listeners.collect(),
    }
}

fn quorum_partition(view: &QuorumView, version: i16) -> DescribeQuorumPartitionResult<'static> {
    let directory = |id: Uuid| if version >= 2 { id } else { Uuid::ZERO };
    let members = |is_voter| {
        view.replicas
            .iter()
            .filter(move |replica| replica.member.is_voter() == is_voter)
            .map(|replica| QuorumReplica {
                replica_id: replica.member.node.0,
                replica_directory_id: directory(replica.member.directory),
                log_end_offset: replica.log_end.map_or(-1, |end| end.0),
                last_fetch_timestamp: replica.fetched.map_or(-1, |time| time.0),
                last_caught_up_timestamp: replica.caught_up.map_or(-1, |time| time.0),
            })
    };
    // The broker of a combined node fetches like any other, but the node is listed once.
    let brokers = view.readers.iter().filter(|reader| {
        view.replicas
            .iter()
            .all(|replica| replica.member.node != reader.id)
    });
    let brokers = brokers.map(|reader| QuorumReplica {
        replica_id: reader.id.0,
        replica_directory_id: directory(reader.directory),
        log_end_offset: reader.log_end.0,
        last_fetch_timestamp: reader.fetched.0,
        last_caught_up_timestamp: reader.caught_up.map_or(-1, |time| time.0),
    });
    DescribeQuorumPartitionResult {
        leader_id: view.leader.as_ref().map_or(-1, |leader| leader.node.0),
        leader_epoch: view.epoch.0,
        high_watermark: view.high_watermark.0,
        current_voters: members(true).collect(),
        observers: members(false).chain(brokers).collect(),
        error_message: super::describe_quorum::no_error_message(),
        ..Default::default()
    }
}
