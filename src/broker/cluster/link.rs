//! The transport between a broker and its active controller: connections to another node, or messages to the
//! controller in this process. The requests and responses are the same either way.

use super::Question;
use super::peers::{PeerContext, PeerId, Peers};
use super::quorum_link::QuorumLink;
use crate::controller::admin::AdminAsk;
use crate::controller::brokers::{BrokerAnswer, BrokerAsk};
use crate::controller::{BrokerStatus, Registration};
use crate::io::Pieces;
use crate::mail::{Ask, Mail};
use crate::metadata::Image;
use crate::shard::Shard;
use crate::types::{Desk, Offset, ShardId};
use crate::wire::{
    AllocateProducerIdsRequest, AlterPartitionRequest, AssignReplicasToDirsRequest,
    BrokerHeartbeatRequest, BrokerRegistrationRequest, DecodeError, decode_response,
};
use millstream_formats::internal::ExtendedHeartbeatRequest;
use std::collections::VecDeque;

/// Request versions; Apache Kafka 4.2 and later support them.
const REGISTRATION: i16 = 4;
const HEARTBEAT: i16 = 1;
/// The first version with cordoned log directories, used from the metadata version on that has them.
const HEARTBEAT_WITH_CORDONED: i16 = 2;
const ALTER_PARTITION: i16 = 3;
const ASSIGN_REPLICAS: i16 = 0;
const ALLOCATE_PRODUCER_IDS: i16 = 0;

/// A request of a broker to its controller.
pub(super) enum Request<'a> {
    Register(BrokerRegistrationRequest<'a>),
    Heartbeat(BrokerHeartbeatRequest, Box<BrokerStatus>),
    AlterPartition(AlterPartitionRequest),
    AssignReplicas(AssignReplicasToDirsRequest),
    AllocateProducerIds(AllocateProducerIdsRequest),
}

/// Where the controller is.
pub(super) enum Link {
    Remote(Box<QuorumLink>),
    Local(Box<LocalLink>),
}

/// The link to the controller on this shard.
pub(super) struct LocalLink {
    image: Image,
    applied: Offset,
    /// The controller responds in order.
    in_flight: VecDeque<Question>,
}

impl Link {
    pub(super) fn local() -> Link {
        Link::Local(Box::new(LocalLink {
            image: Image::new(),
            applied: Offset(-1),
            in_flight: VecDeque::new(),
        }))
    }

    pub(super) fn remote(&self) -> Option<&QuorumLink> {
        match self {
            Link::Remote(link) => Some(link),
            Link::Local(_) => None,
        }
    }

    pub(super) fn remote_mut(&mut self) -> Option<&mut QuorumLink> {
        match self {
            Link::Remote(link) => Some(link),
            Link::Local(_) => None,
        }
    }

    /// The newest committed image, and the offset of its last record.
    pub(super) fn committed(&self) -> (&Image, Offset) {
        match self {
            Link::Remote(link) => (link.image(), link.applied()),
            Link::Local(link) => (&link.image, link.applied),
        }
    }

    /// Follows the metadata log. Returns the requests that will get no response.
    pub(super) fn follow(
        &mut self,
        shard: &Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> Vec<Question> {
        match self {
            Link::Remote(link) => {
                link.follow_successor(shard, peers, context);
                link.drive(peers, context);
                link.take_unanswered()
            }
            Link::Local(link) => {
                if link.applied != shard.committed_offset() {
                    link.applied = shard.committed_offset();
                    link.image = shard.committed_image().clone();
                }
                Vec::new()
            }
        }
    }

    /// Whether a registration or a heartbeat can be sent now.
    pub(super) fn can_heartbeat(&self, peers: &Peers) -> bool {
        self.remote()
            .is_none_or(|link| link.heartbeat_peer(peers).is_some())
    }

    /// Whether any other request can be sent now.
    pub(super) fn can_request(&self, peers: &Peers) -> bool {
        self.remote().is_none() || self.request_peer(peers).is_some()
    }

    /// The connection for requests that are forwarded to a remote controller.
    pub(super) fn request_peer(&self, peers: &Peers) -> Option<PeerId> {
        self.remote()?.request_peer(peers)
    }

    /// Sends a request. The caller has checked that it can be sent.
    pub(super) fn send(
        &mut self,
        request: Request<'_>,
        question: Question,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let link = match self {
            Link::Remote(link) => link,
            Link::Local(link) => {
                link.in_flight.push_back(question);
                let from = Desk::Cluster.of(ShardId(0));
                let (status, ask) = request.into_asks();
                let asks = status
                    .map(Ask::BrokerStatus)
                    .into_iter()
                    .chain([Ask::Admin(AdminAsk::Broker(ask))]);
                return context
                    .out
                    .mail
                    .extend(asks.map(|ask| (from.shard, Mail::Ask { from, ask })));
            }
        };
        let peer = match request {
            Request::Register(_) | Request::Heartbeat(..) => link.heartbeat_peer(peers),
            _ => link.request_peer(peers),
        };
        let peer = peer.expect("the caller has checked the connection");
        let frame = match &request {
            Request::Register(body) => peers.frame(peer, REGISTRATION, body),
            Request::Heartbeat(body, status) => {
                let extended = ExtendedHeartbeatRequest {
                    broker_id: body.broker_id,
                    broker_epoch: body.broker_epoch,
                    current_metadata_offset: body.current_metadata_offset,
                    want_fence: body.want_fence,
                    want_shut_down: body.want_shut_down,
                    offline_log_dirs: body.offline_log_dirs.clone(),
                    cordoned_log_dirs: body.cordoned_log_dirs.clone(),
                    clock_ms: status.clock.0.max(0),
                    logs: status.logs.clone(),
                    load: status.load.clone(),
                    acks: status.acks.clone(),
                    is_stalled: status.is_stalled,
                };
                peers.frame(peer, heartbeat_version(body), &extended)
            }
            Request::AlterPartition(body) => peers.frame(peer, ALTER_PARTITION, body),
            Request::AssignReplicas(body) => peers.frame(peer, ASSIGN_REPLICAS, body),
            Request::AllocateProducerIds(body) => peers.frame(peer, ALLOCATE_PRODUCER_IDS, body),
        };
        peers.send(peer, frame, question, context);
    }

    /// The request that the local controller's next response belongs to.
    pub(super) fn pop_in_flight(&mut self) -> Option<Question> {
        match self {
            Link::Remote(_) => None,
            Link::Local(link) => link.in_flight.pop_front(),
        }
    }
}

impl Request<'_> {
    fn into_asks(self) -> (Option<Box<BrokerStatus>>, BrokerAsk) {
        let ask = match self {
            Request::Register(body) => BrokerAsk::Register(Box::new(Registration::from(&body))),
            Request::Heartbeat(body, status) => return (Some(status), BrokerAsk::Beat(body)),
            Request::AlterPartition(body) => BrokerAsk::AlterPartitions(body),
            Request::AssignReplicas(body) => BrokerAsk::AssignReplicas(body),
            Request::AllocateProducerIds(body) => BrokerAsk::AllocateProducerIds(body),
        };
        (None, ask)
    }
}

/// The lowest version that holds all of this heartbeat.
pub(super) fn heartbeat_version(request: &BrokerHeartbeatRequest) -> i16 {
    if request.cordoned_log_dirs.is_some() {
        HEARTBEAT_WITH_CORDONED
    } else {
        HEARTBEAT
    }
}

/// Decodes a remote controller's response to a [`Request`].
pub(super) fn decode(question: &Question, frame: &Pieces) -> Result<BrokerAnswer, DecodeError> {
    let bytes = frame.chunks();
    Ok(match question {
        Question::Registration => BrokerAnswer::Registered(decode_response(bytes, REGISTRATION)?.1),
        Question::Heartbeat(version) => BrokerAnswer::Beaten(decode_response(bytes, *version)?.1),
        Question::InSyncSets(_) => {
            BrokerAnswer::Altered(decode_response(bytes, ALTER_PARTITION)?.1)
        }
        Question::Directories(_) => {
            BrokerAnswer::Assigned(decode_response(bytes, ASSIGN_REPLICAS)?.1)
        }
        Question::ProducerIds => {
            BrokerAnswer::ProducerIds(decode_response(bytes, ALLOCATE_PRODUCER_IDS)?.1)
        }
        question => unreachable!("{question:?} is not sent through the link"),
    })
}
