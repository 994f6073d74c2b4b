//! Raft's messages and entries in Millstream's wire format.
//!
//! The library trusts its input and panics on an impossible message, so everything is validated here.

use super::history::EpochHistory;
use super::members::{self, Member, MemberId};
use super::storage::Applied;
use crate::limits::METADATA_BYTES_MAX;
use crate::metadata::State;
use crate::sorted::SortedMap;
use crate::types::LeaderEpoch;
use crate::wire::{
    self, QuorumMembers, QuorumRequest, RaftBundle, RaftEntry, RaftMessage, Reader, Writer,
};
use bytes::Bytes;
use raft::CAMPAIGN_TRANSFER;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

/// The types that travel between voters. The others are local, or belong to features that are not used.
const REMOTE_TYPES: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

/// A message from another voter, with what travels beside it.
pub(super) struct Received {
    pub(super) message: Message,
    /// The checkpoint of a snapshot. It has its metadata after [`Received::load_snapshot`].
    pub(super) checkpoint: Option<Applied>,
    snapshot: Vec<u8>,
    /// The CRC of the first batch of the message's `log_term` in the sender's log.
    pub(super) epoch_crc: Option<u32>,
}

impl Received {
    /// `None` if it has a malformed snapshot.
    pub(super) fn load_snapshot(mut self) -> Option<Received> {
        if let Some(applied) = &mut self.checkpoint {
            let snapshot = std::mem::take(&mut self.snapshot);
            applied.state = State::from_snapshot(&snapshot, applied.state.position).ok()?;
        }
        Some(self)
    }
}

pub(super) fn encode<'a, M: wire::Message<'a>>(message: &M) -> Vec<u8> {
    let mut writer = Writer::new();
    message
        .encode(&mut writer, 0)
        .expect("version 0 has every field");
    writer.finish().0.into()
}

pub(super) fn decode<'a, M: wire::Message<'a>>(bytes: &'a [u8]) -> Option<M> {
    M::decode(&mut Reader::new([bytes]), 0).ok()
}

/// An index that leaves room for arithmetic.
pub(super) fn index(value: i64) -> Option<u64> {
    u64::try_from(value).ok().filter(|index| *index < 1 << 62)
}

/// A term that leaves room for further leader epochs.
pub(super) fn term(value: i32) -> Option<u64> {
    u64::try_from(value)
        .ok()
        .filter(|_| value < i32::MAX - (1 << 20))
}

pub(super) fn encode_members(members: &[Member]) -> Vec<u8> {
    encode(&QuorumMembers {
        members: members.iter().map(Member::to_wire).collect(),
    })
}

pub(super) fn decode_members(bytes: &[u8]) -> Option<Vec<Member>> {
    members::from_wire(&decode::<QuorumMembers<'_>>(bytes)?.members)
}

/// A membership entry has the whole new list as its context; the library reads only its data.
pub(super) fn entry_to_wire(entry: &Entry) -> RaftEntry<'_> {
    let is_membership = entry.entry_type != EntryType::EntryNormal;
    let payload: &[u8] = if is_membership {
        &entry.context
    } else {
        &entry.data
    };
    RaftEntry {
        index: entry.index as i64,
        term: entry.term as i32,
        is_membership,
        payload: payload.into(),
    }
}

pub(super) fn entry_from_wire(wire: &RaftEntry<'_>) -> Option<Entry> {
    let mut entry = Entry {
        index: index(wire.index)?,
        term: term(wire.term)?,
        ..Default::default()
    };
    let payload = Bytes::copy_from_slice(&wire.payload);
    if wire.is_membership {
        decode_members(&payload)?;
        (entry.entry_type, entry.context) = (EntryType::EntryConfChange, payload);
    } else {
        entry.data = payload;
    }
    Some(entry)
}

pub(super) fn encode_bundle(to: MemberId, messages: &[Message], epochs: &EpochHistory) -> Vec<u8> {
    let messages = messages.iter().map(|message| RaftMessage {
        kind: message.msg_type as i8,
        term: message.term as i32,
        index: message.index as i64,
        log_term: message.log_term as i32,
        commit: message.commit as i64,
        commit_term: message.commit_term as i32,
        reject: message.reject,
        reject_hint: message.reject_hint as i64,
        is_transfer: message.context == CAMPAIGN_TRANSFER,
        entries: message.entries.iter().map(entry_to_wire).collect(),
        checkpoint: message.get_snapshot().get_data().into(),
        epoch_crc: (message.msg_type == MessageType::MsgAppend)
            .then_some(LeaderEpoch(message.log_term as i32))
            .and_then(|epoch| epochs.crc(epoch))
            .map_or(-1, i64::from),
    });
    encode(&RaftBundle {
        to: to as i64,
        messages: messages.collect(),
    })
}

/// The messages of a bundle; `None` if any is malformed.
pub(super) fn decode_bundle(from: MemberId, bytes: &[u8]) -> Option<Vec<Received>> {
    let bundle: RaftBundle<'_> = decode(bytes)?;
    bundle
        .messages
        .iter()
        .map(|message| message_from_wire(from, bundle.to as u64, message))
        .collect()
}

fn message_from_wire(from: MemberId, to: MemberId, wire: &RaftMessage<'_>) -> Option<Received> {
    let mut message = Message {
        msg_type: REMOTE_TYPES
            .into_iter()
            .find(|kind| *kind as i8 == wire.kind)?,
        from,
        to,
        term: term(wire.term).filter(|term| *term > 0)?,
        index: index(wire.index)?,
        log_term: term(wire.log_term)?,
        commit: index(wire.commit)?,
        commit_term: term(wire.commit_term)?,
        reject: wire.reject,
        reject_hint: index(wire.reject_hint)?,
        ..Default::default()
    };
    let (mut checkpoint, mut snapshot) = (None, Vec::new());
    match message.msg_type {
        MessageType::MsgRequestVote if wire.is_transfer => {
            message.context = CAMPAIGN_TRANSFER.into()
        }
        MessageType::MsgAppend => {
            let entries: Vec<Entry> = wire
                .entries
                .iter()
                .map(entry_from_wire)
                .collect::<Option<_>>()?;
            // Term 0 would match every index that the receiver lacks.
            let mut last = (message.log_term > 0).then_some((message.index, message.log_term))?;
            for entry in &entries {
                last = (entry.index == last.0 + 1 && entry.term >= last.1)
                    .then_some((entry.index, entry.term))?;
            }
            message.entries = (last.1 <= message.term).then_some(entries)?.into();
        }
        MessageType::MsgSnapshot => {
            let (applied, bytes) = Applied::decode(&wire.checkpoint)
                .filter(|(applied, _)| applied.term <= message.term)?;
            message.set_snapshot(applied.raft_snapshot());
            (checkpoint, snapshot) = (Some(applied), bytes);
        }
        _ => {}
    }
    Some(Received {
        message,
        checkpoint,
        snapshot,
        epoch_crc: u32::try_from(wire.epoch_crc).ok(),
    })
}

/// Puts bundles together that arrive in several requests.
#[derive(Default)]
pub struct Reassembly(SortedMap<MemberId, (i64, Vec<u8>)>);

impl Reassembly {
    /// Returns the bundle that this request completes. A bundle with a missing part is dropped, and Raft sends again.
    pub fn add(&mut self, from: MemberId, request: &QuorumRequest<'_>) -> Option<Vec<u8>> {
        let size = usize::try_from(request.bundle_size)
            .ok()
            .filter(|size| (1..=METADATA_BYTES_MAX).contains(size))?;
        let (id, mut bytes) = self
            .0
            .remove(&from)
            .filter(|_| request.position > 0)
            .unwrap_or((request.bundle_id, Vec::new()));
        if id != request.bundle_id || usize::try_from(request.position) != Ok(bytes.len()) {
            return None;
        }
        bytes.extend_from_slice(&request.part);
        if bytes.len() >= size {
            return Some(bytes);
        }
        // Only a leader sends large bundles, so at most its predecessor's is still arriving.
        if self.0.len() >= 2 {
            self.0 = SortedMap::new();
        }
        self.0.insert(from, (id, bytes));
        None
    }
}
