//! A voter's connections to the other controllers, on their controller listeners.
//!
//! Every request and response carries its sender's status, so a connection knows which member is at its other end.
//! Raft's messages go to that member only, whatever the configuration says of the address, and are dropped while there
//! is no connection or it is congested: Raft sends again.

use super::Question;
use super::peers::{PeerContext, PeerId, Peers};
use crate::config::Address;
use crate::io::Pieces;
use crate::quorum::{MemberId, Status, Voter};
use crate::shard::Shard;
use crate::wire::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, ErrorCode, QuorumRequest, QuorumResponse,
    decode_response,
};
use bytes::Bytes;
use std::collections::VecDeque;

/// How often an idle connection carries a status, in microseconds; more often on a node that belongs to no quorum yet.
const STATUS_US: u64 = 250_000;
const JOINING_STATUS_US: u64 = 50_000;
/// The size of a bundle's parts, unless that is more than half of `socket.request.max.bytes`.
const PART_BYTES_MAX: usize = 256 * 1024;
/// A full part waits while this many requests are in flight. A request's timeout includes those before it, so a whole
/// snapshot would otherwise have to arrive within one.
const PARTS_IN_FLIGHT_MAX: usize = 4;
/// With this many requests in flight or unsent, a connection takes no further bundle.
const IN_FLIGHT_MAX: usize = 256;
/// How long a connection outlives the last mention of its address, in microseconds.
const LINGER_US: u64 = 10_000_000;

struct Contact {
    address: Address,
    peer: PeerId,
    /// Whether ApiVersions has shown a controller of Millstream on this connection.
    is_ready: bool,
    /// Who has answered last, and whether on this connection.
    member: Option<(MemberId, bool)>,
    sent_us: u64,
    wanted_us: u64,
    /// The last complaint about it, which is logged once.
    complaint: Option<String>,
    unsent: VecDeque<Part>,
}

/// A part of a bundle, with the status of the member that the bundle is from.
struct Part {
    status: Bytes,
    bundle_id: i64,
    bundle_size: usize,
    position: usize,
    bytes: Bytes,
    is_full: bool,
}

impl Contact {
    fn send_parts(&mut self, cluster_id: &str, peers: &mut Peers, context: &mut PeerContext<'_>) {
        while peers.is_connected(self.peer) {
            let has_room = peers.in_flight(self.peer) < PARTS_IN_FLIGHT_MAX;
            let next = self.unsent.pop_front_if(|part| has_room || !part.is_full);
            let Some(part) = next else {
                return;
            };
            let request = QuorumRequest {
                cluster_id: cluster_id.into(),
                status: part.status[..].into(),
                bundle_id: part.bundle_id,
                bundle_size: part.bundle_size as i32,
                position: part.position as i32,
                part: part.bytes[..].into(),
            };
            peers.ask(self.peer, 0, &request, Question::VoterStatus, context);
        }
    }
}

#[derive(Default)]
pub(super) struct Voters {
    contacts: Vec<Contact>,
    due_us: Option<u64>,
    bundles: i64,
}

impl Voters {
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// Whether some controllers are down, and all others accept this node.
    pub(super) fn are_only_down(&self, peers: &Peers) -> bool {
        let is_down = |contact: &Contact| peers.is_down(contact.peer);
        let accepts = |contact: &Contact| contact.is_ready && contact.complaint.is_none();
        self.contacts.iter().any(is_down)
            && self.contacts.iter().all(|it| is_down(it) || accepts(it))
    }

    fn contact(&mut self, peer: PeerId) -> Option<&mut Contact> {
        self.contacts
            .iter_mut()
            .find(|contact| contact.peer == peer)
    }

    pub(super) fn connected(
        &mut self,
        peer: PeerId,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if self.contact(peer).is_some() && peers.is_connected(peer) {
            peers.ask(
                peer,
                0,
                &ApiVersionsRequest::default(),
                Question::VoterVersions,
                context,
            );
        }
    }

    pub(super) fn lost(
        &mut self,
        peer: PeerId,
        shard: &mut Shard,
        peers: &Peers,
        context: &mut PeerContext<'_>,
    ) {
        let (Some(contact), Some((voter, _))) = (self.contact(peer), shard.voter_mut()) else {
            return;
        };
        contact.is_ready = false;
        contact.unsent.clear();
        contact.member = contact.member.map(|(member, _)| (member, false));
        voter.on_unreachable(
            context.now,
            &contact.address,
            contact.member.map(|(member, _)| member),
            peers.refuses(peer),
        );
        shard.advance_voter(context.now, context.out);
    }

    pub(super) fn on_response(
        &mut self,
        peer: PeerId,
        question: &Question,
        frame: &Pieces,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let (Some(contact), Some((voter, _))) = (self.contact(peer), shard.voter_mut()) else {
            return;
        };
        let handled = if matches!(question, Question::VoterVersions) {
            check_versions(frame).map(|()| None)
        } else {
            decode_status(frame, |member| {
                voter.on_damage_reported(context.now, member)
            })
        };
        match handled {
            Ok(None) if !contact.is_ready => (contact.is_ready, contact.sent_us) = (true, 0),
            Ok(None) => {}
            Ok(Some(status)) => {
                if let Some((former, _)) = contact
                    .member
                    .filter(|(member, _)| *member != status.member.id)
                {
                    voter.on_unreachable(context.now, &contact.address, Some(former), false);
                }
                (contact.member, contact.complaint) = (Some((status.member.id, true)), None);
                if voter.on_status(context.now, Some(&contact.address), status) {
                    peers.retry_refused();
                }
            }
            Err(why) => {
                if contact.complaint.as_ref() != Some(&why) {
                    error!(
                        "the controller at {} cannot join this quorum: {why}",
                        contact.address
                    );
                }
                contact.complaint = Some(why);
                voter.on_unreachable(
                    context.now,
                    &contact.address,
                    contact.member.take().map(|(member, _)| member),
                    false,
                );
            }
        }
    }

    /// Sends Raft's messages and the statuses that are due. Runs after every event of the cluster.
    pub(super) fn drive(
        &mut self,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if shard
            .voter_host_mut()
            .is_some_and(|host| host.take_new_peer())
        {
            peers.retry_refused();
            self.due_us = None;
        }
        let (now_us, timeout_ms) = (
            context.now.monotonic_us,
            shard.config().replication.controller_timeout_ms,
        );
        let part_bytes =
            PART_BYTES_MAX.min(shard.config().socket_request_bytes_max.div_ceil(2) as usize);
        let Some((voter, cluster_id)) = shard.voter_mut() else {
            self.due_us = None;
            return;
        };
        let interval_us = if voter.is_member() {
            STATUS_US.min(voter.election_timeout_us() / 4)
        } else {
            JOINING_STATUS_US
        };
        if self.due_us.is_none_or(|due_us| due_us <= now_us) {
            self.due_us = Some(now_us + interval_us);
            self.update_contacts(voter, timeout_ms, peers, context);
        }
        for contact in &mut self.contacts {
            contact.send_parts(cluster_id, peers, context);
        }
        let is_due = |contact: &Contact, peers: &Peers| {
            contact.is_ready
                && peers.is_connected(contact.peer)
                && !peers.is_asked(contact.peer)
                && contact.sent_us + interval_us <= now_us
        };
        if !voter.has_messages() && !self.contacts.iter().any(|contact| is_due(contact, peers)) {
            return;
        }
        let status = voter.status().map(|status| Bytes::from(status.encode()));
        let request = QuorumRequest {
            cluster_id: cluster_id.into(),
            status: status.as_deref().unwrap_or_default().into(),
            ..Default::default()
        };
        for bundle in voter.take_bundles() {
            let mut routes = self
                .contacts
                .iter_mut()
                .filter(|contact| contact.member == Some((bundle.to, true)));
            let route = routes.find(|contact| {
                status.is_some()
                    && peers.is_connected(contact.peer)
                    && peers.in_flight(contact.peer) + contact.unsent.len() < IN_FLIGHT_MAX
            });
            voter.on_sent(&bundle, route.is_some());
            let Some(contact) = route else {
                continue;
            };
            (contact.sent_us, self.bundles) = (now_us, self.bundles + 1);
            let bytes = Bytes::from(bundle.bytes);
            for position in (0..bytes.len()).step_by(part_bytes) {
                contact.unsent.push_back(Part {
                    status: status.clone().unwrap_or_default(),
                    bundle_id: self.bundles,
                    bundle_size: bytes.len(),
                    position,
                    bytes: bytes.slice(position..bytes.len().min(position + part_bytes)),
                    is_full: position + part_bytes <= bytes.len(),
                });
            }
            contact.send_parts(cluster_id, peers, context);
        }
        for contact in self.contacts.iter_mut().filter(|_| status.is_some()) {
            if is_due(contact, peers) {
                contact.sent_us = now_us;
                peers.ask(contact.peer, 0, &request, Question::VoterStatus, context);
            }
        }
    }

    fn update_contacts(
        &mut self,
        voter: &Voter,
        timeout_ms: u64,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let now_us = context.now.monotonic_us;
        for address in voter.addresses(context.now) {
            match self
                .contacts
                .iter_mut()
                .find(|contact| contact.address == address)
            {
                Some(contact) => contact.wanted_us = now_us,
                None => self.contacts.push(Contact {
                    peer: peers.add_controller_with_timeout(address.clone(), timeout_ms, context),
                    address,
                    is_ready: false,
                    member: None,
                    sent_us: 0,
                    wanted_us: now_us,
                    complaint: None,
                    unsent: VecDeque::new(),
                }),
            }
        }
        for contact in self
            .contacts
            .extract_if(.., |contact| contact.wanted_us + LINGER_US < now_us)
        {
            peers.remove(contact.peer, context);
        }
    }
}

/// Why a controller that advertises these APIs cannot be a voter here.
pub(crate) fn check_voter_apis(response: &ApiVersionsResponse<'_>) -> Result<(), String> {
    let serves = |key: ApiKey| response.api_keys.iter().any(|api| api.api_key == key.0);
    if serves(ApiKey::VOTE) {
        return Err("it is a controller of Apache Kafka, and Java and Millstream voters cannot share a quorum: stop all of Kafka's controllers first".into());
    }
    if serves(ApiKey::METADATA) {
        return Err("that is a listener for clients, not a controller listener".into());
    }
    Ok(())
}

fn check_versions(frame: &Pieces) -> Result<(), String> {
    let (_, response) = decode_response::<ApiVersionsResponse<'_>>(frame.chunks(), 0)
        .map_err(|error| error.to_string())?;
    check_voter_apis(&response)
}

/// A voter with a damaged journal has no status, and names its member id to `on_damage`.
fn decode_status(
    frame: &Pieces,
    on_damage: impl FnOnce(MemberId),
) -> Result<Option<Status>, String> {
    let (_, response) = decode_response::<QuorumResponse<'_>>(frame.chunks(), 0)
        .map_err(|error| error.to_string())?;
    match response.error_code {
        ErrorCode::NONE if response.status.is_empty() => Ok(None),
        ErrorCode::CORRUPT_MESSAGE if let Ok(member) = <[u8; 8]>::try_from(&response.status[..]) => {
            on_damage(MemberId::from_be_bytes(member));
            Ok(None)
        }
        ErrorCode::NONE => Status::decode(&response.status).map(Some).ok_or_else(|| "its status is malformed".into()),
        ErrorCode::INCONSISTENT_CLUSTER_ID => Err("it belongs to another cluster: compare cluster.id in the meta.properties of both nodes".into()),
        ErrorCode::NOT_CONTROLLER => Err("it runs as a single controller: restart it with all controllers in its quorum settings".into()),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Err("this node's principal lacks ClusterAction there: add it to super.users".into()),
        error => Err(error.name().into()),
    }
}
