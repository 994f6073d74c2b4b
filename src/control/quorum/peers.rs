//! What a voter knows of the other controllers from their statuses. None of it is in the log.

use super::codec;
use super::founding::Format;
use super::members::{MEMBERS_MAX, Member, MemberId};
use crate::config::{Address, VoterConfig};
use crate::metadata::{
    Endpoint, LogPosition, endpoints_to_wire, features_to_wire, registered_endpoints,
    registered_features,
};
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, Timestamp, Uuid};
use crate::wire::{Message, QuorumStatus, Reader};

/// How long a status counts as current, in microseconds.
pub(super) const CURRENT_US: u64 = 2_000_000;
/// How large a status may be.
const STATUS_BYTES_MAX: usize = 16 * 1024;
/// A bit in the optional byte of flags that follows a [`QuorumStatus`]. Releases that do not know it ignore that byte.
const DISK_FULL: u8 = 1;

/// What a controller says of itself with every request and response.
#[derive(Clone, PartialEq, Debug)]
pub struct Status {
    pub member: Member,
    pub incarnation: Uuid,
    pub features: Vec<(String, i16, i16)>,
    /// `None` if it belongs to no quorum.
    pub(super) quorum_id: Option<Uuid>,
    /// The highest epoch that it has seen.
    pub(super) epoch: u64,
    pub(super) log: LogPosition,
    pub(super) format: Format,
    pub(super) has_partitions: bool,
    pub(super) auto_join: bool,
    pub(super) is_disk_full: bool,
    pub(super) leader: Vec<Endpoint>,
}

impl Status {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = codec::encode(&QuorumStatus {
            member: self.member.to_wire(),
            incarnation_id: self.incarnation,
            features: features_to_wire(&self.features),
            quorum_id: self.quorum_id.unwrap_or(Uuid::ZERO),
            epoch: self.epoch as i32,
            log_end: self.log.end.0,
            log_epoch: self.log.epoch.0,
            format: self.format as i8,
            has_partitions: self.has_partitions,
            auto_join: self.auto_join,
            leader: endpoints_to_wire(&self.leader),
        });
        bytes.extend(self.is_disk_full.then_some(DISK_FULL));
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Option<Status> {
        let mut reader = (bytes.len() <= STATUS_BYTES_MAX).then(|| Reader::new([bytes]))?;
        let status = QuorumStatus::decode(&mut reader, 0).ok()?;
        let flags = bytes.get(reader.position());
        Some(Status {
            member: Member::from_wire(&status.member)?,
            incarnation: status.incarnation_id,
            features: registered_features(&status.features),
            quorum_id: Some(status.quorum_id).filter(|id| *id != Uuid::ZERO),
            epoch: codec::term(status.epoch)?,
            log: LogPosition::new(status.log_end, status.log_epoch),
            format: *[Format::None, Format::Bootstrap, Format::InitialVoters]
                .get(usize::try_from(status.format).ok()?)?,
            has_partitions: status.has_partitions,
            auto_join: status.auto_join,
            is_disk_full: flags.is_some_and(|flags| flags & DISK_FULL != 0),
            leader: registered_endpoints(&status.leader),
        })
    }
}

pub(super) struct Peer {
    pub(super) status: Status,
    pub(super) first_heard_us: u64,
    pub(super) heard_us: u64,
    /// When its last Raft message arrived, on the monotonic clock in microseconds and on the wall clock.
    pub(super) replied: Option<(u64, Timestamp)>,
    /// When it last had every committed entry.
    pub(super) caught_up: Option<Timestamp>,
    /// The last attempt to reach it failed.
    pub(super) is_unreachable: bool,
}

/// The outcome of the last attempt to reach a configured address.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Probe {
    Untried,
    Failed,
    Answered(MemberId),
}

pub(super) struct Peers {
    by_member: SortedMap<MemberId, Peer>,
    pub(super) servers: Vec<(Address, Probe)>,
    /// When each member last said that its journal is damaged, in microseconds. Such a member sends no status.
    pub(super) damaged: SortedMap<MemberId, u64>,
}

impl Peers {
    pub(super) fn new(config: &VoterConfig) -> Peers {
        let servers = config
            .servers
            .iter()
            .map(|address| (address.clone(), Probe::Untried));
        Peers {
            by_member: SortedMap::new(),
            servers: servers.collect(),
            damaged: SortedMap::new(),
        }
    }

    pub(super) fn get(&self, id: MemberId) -> Option<&Peer> {
        self.by_member.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: MemberId) -> Option<&mut Peer> {
        self.by_member.get_mut(&id)
    }

    pub(super) fn set_probe(&mut self, address: &Address, probe: Probe) {
        for (_, known) in self
            .servers
            .iter_mut()
            .filter(|(server, _)| server == address)
        {
            *known = probe;
        }
    }

    pub(super) fn insert(&mut self, now: Now, status: Status) {
        let (id, heard_us) = (status.member.id, now.monotonic_us);
        if let Some(peer) = self.by_member.get_mut(&id) {
            (peer.status, peer.heard_us, peer.is_unreachable) = (status, heard_us, false);
            return;
        }
        if self.by_member.len() >= 2 * MEMBERS_MAX
            && let Some(oldest) = self
                .by_member
                .iter()
                .min_by_key(|(_, peer)| peer.heard_us)
                .map(|(id, _)| *id)
        {
            self.by_member.remove(&oldest);
        }
        self.by_member.insert(
            id,
            Peer {
                status,
                first_heard_us: heard_us,
                heard_us,
                replied: None,
                caught_up: None,
                is_unreachable: false,
            },
        );
    }

    /// The statuses of the controllers that are running.
    pub(super) fn current(&self, now: Now) -> impl Iterator<Item = &Status> {
        self.current_peers(now).map(|peer| &peer.status)
    }

    fn current_peers(&self, now: Now) -> impl Iterator<Item = &Peer> {
        self.by_member.values().filter(move |peer| {
            !peer.is_unreachable && now.monotonic_us < peer.heard_us + CURRENT_US
        })
    }

    /// The newest current status of that node.
    pub(super) fn of_node(&self, now: Now, node: NodeId) -> Option<&Status> {
        let peers = self
            .current_peers(now)
            .filter(|peer| peer.status.member.node == node);
        peers
            .max_by_key(|peer| peer.heard_us)
            .map(|peer| &peer.status)
    }
}
