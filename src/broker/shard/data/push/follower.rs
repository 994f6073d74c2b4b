//! The follower's side of push replication: which replicas are on which link, and the messages for their leaders.
//! `shard/replication/pushed.rs` appends what arrives.

use super::protocol::{FollowerMessage, FrameWriter, Handle, Join};
use crate::replica::FetchPartition;
use crate::shard::data::PartitionSlot;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{LeaderEpoch, Offset, PartitionId};
use bytes::Bytes;

/// The replicas of a shard that have left their fetch sessions for a link.
#[derive(Default)]
pub(crate) struct PushedReplicas {
    /// By slot.
    replicas: Vec<Option<PushedReplica>>,
    slots: SortedMap<PartitionId, PartitionSlot>,
    links: Links,
    serial: u32,
    /// Slots whose log start offset cannot be reported yet, and when they are checked next.
    pub(crate) unreported_starts: SortedSet<PartitionSlot>,
    pub(crate) starts_due_us: Option<u64>,
    /// Pushes that have ended while their replica kept its leader.
    pub(crate) fallbacks: u64,
}

pub(crate) struct PushedReplica {
    pub(crate) id: PartitionId,
    pub(crate) leader_epoch: LeaderEpoch,
    /// `None` once that is closed.
    link: Option<u32>,
    /// Cleared when the push ends, while its last appends complete.
    is_active: bool,
    serial: u32,
    /// `None` until the leader has accepted the join.
    leader_slot: Option<PartitionSlot>,
    /// The end offset and the log start offset that the leader knows.
    confirmed: Offset,
    reported_start: Offset,
    /// The leader's log start offset, as far as the log has been told it.
    pub(crate) leader_start: Offset,
    /// Bytes received since the last confirmation.
    pub(crate) received_bytes: u64,
}

#[derive(Default)]
struct Links {
    all: Vec<Option<Link>>,
    /// Those with unsent messages.
    due: Vec<u32>,
}

struct Link {
    connection: u64,
    replicas: usize,
    writer: FrameWriter,
}

impl Links {
    #[inline(always)]
    fn get(&mut self, id: u32) -> &mut Link {
        self.all[id as usize].as_mut().expect("the link is open")
    }

    #[inline(always)]
    fn send(&mut self, id: u32, message: FollowerMessage) {
        let writer = &mut self.get(id).writer;
        let is_first = writer.frame_bytes() == 0;
        message.write(writer);
        if is_first {
            self.due.push(id);
        }
    }
}

impl PushedReplica {
    /// The link and the leader's handle, if both exist.
    #[inline]
    fn address(&self) -> Option<(u32, Handle)> {
        let (slot, serial) = (self.leader_slot?, self.serial);
        Some((self.link?, Handle { slot, serial }))
    }

    #[inline(always)]
    fn report(&self, links: &mut Links) {
        if let Some((link, handle)) = self.address() {
            let message = FollowerMessage::Confirm(handle, self.confirmed, self.reported_start);
            links.send(link, message);
        }
    }
}

impl PushedReplicas {
    /// Opens a link on a connection whose OpenPush has succeeded.
    pub(crate) fn open(&mut self, connection: u64) -> u32 {
        let links = &mut self.links.all;
        let id = links.iter().position(Option::is_none).unwrap_or_else(|| {
            links.push(None);
            links.len() - 1
        });
        links[id] = Some(Link {
            connection,
            replicas: 0,
            writer: FrameWriter::default(),
        });
        self.send_heartbeat(id as u32);
        id as u32
    }

    /// Closes a link, and returns the slots whose pushes have ended with it.
    pub(crate) fn close(&mut self, link: u32) -> Vec<PartitionSlot> {
        let is_on_link =
            |slot: &PartitionSlot| self.get(*slot).is_some_and(|it| it.link == Some(link));
        let slots: Vec<PartitionSlot> = self.slots.values().copied().filter(is_on_link).collect();
        for slot in &slots {
            self.end(*slot);
            if let Some(replica) = &mut self.replicas[slot.index()] {
                replica.link = None;
            }
        }
        self.links.all[link as usize] = None;
        self.links.due.retain(|due| *due != link);
        slots
    }

    /// The number of replicas on a link.
    pub(crate) fn replicas_on(&mut self, link: u32) -> usize {
        self.links.get(link).replicas
    }

    pub(crate) fn send_heartbeat(&mut self, link: u32) {
        self.links.send(link, FollowerMessage::Heartbeat);
    }

    /// Asks the leader to push from the position that the next fetch would have had.
    pub(crate) fn join(
        &mut self,
        link: u32,
        slot: PartitionSlot,
        fetch: &FetchPartition,
        broker_epoch: i64,
    ) {
        self.serial = self.serial.wrapping_add(1);
        let serial = self.serial;
        if self.replicas.len() <= slot.index() {
            self.replicas.resize_with(slot.index() + 1, || None);
        }
        self.replicas[slot.index()] = Some(PushedReplica {
            id: fetch.id,
            leader_epoch: fetch.leader_epoch,
            link: Some(link),
            is_active: true,
            serial,
            leader_slot: None,
            confirmed: fetch.offset,
            reported_start: fetch.log_start,
            leader_start: Offset(0),
            received_bytes: 0,
        });
        self.slots.insert(fetch.id, slot);
        self.links.get(link).replicas += 1;
        let join = Join {
            id: fetch.id,
            leader_epoch: fetch.leader_epoch,
            broker_epoch,
            offset: fetch.offset,
            last_epoch: fetch.last_epoch,
            log_start: fetch.log_start,
        };
        let message = FollowerMessage::Join(Handle { slot, serial }, join);
        self.links.send(link, message);
    }

    pub(crate) fn on_joined(&mut self, link: u32, handle: Handle, slot: PartitionSlot) {
        match self.find(link, handle) {
            Some(replica) => replica.leader_slot = Some(slot),
            None => (self.links).send(link, FollowerMessage::Release(Handle { slot, ..handle })),
        }
    }

    #[inline]
    pub(crate) fn get(&self, slot: PartitionSlot) -> Option<&PushedReplica> {
        self.replicas.get(slot.index())?.as_ref()
    }

    /// The replica that a leader's message is for, unless that push has ended.
    #[inline]
    pub(crate) fn find(&mut self, link: u32, handle: Handle) -> Option<&mut PushedReplica> {
        let replica = self.replicas.get_mut(handle.slot.index())?.as_mut();
        replica.filter(|it| it.is_active && (it.link, it.serial) == (Some(link), handle.serial))
    }

    /// Confirms the records before `end`. Returns whether the push continues.
    #[inline]
    pub(crate) fn confirm(&mut self, slot: PartitionSlot, end: Offset) -> bool {
        let Some(Some(replica)) = self.replicas.get_mut(slot.index()) else {
            return false;
        };
        if end > replica.confirmed {
            (replica.confirmed, replica.received_bytes) = (end, 0);
            replica.report(&mut self.links);
        }
        replica.is_active
    }

    pub(crate) fn report_start(&mut self, slot: PartitionSlot, log_start: Offset) {
        if let Some(Some(replica)) = self.replicas.get_mut(slot.index())
            && std::mem::replace(&mut replica.reported_start, log_start) != log_start
        {
            replica.report(&mut self.links);
        }
    }

    /// Ends a push. The replica stays known until [`PushedReplicas::forget`].
    pub(crate) fn end(&mut self, slot: PartitionSlot) {
        if let Some(Some(replica)) = self.replicas.get_mut(slot.index())
            && std::mem::take(&mut replica.is_active)
            && let Some((link, handle)) = replica.address()
        {
            self.links.send(link, FollowerMessage::Leave(handle));
            self.fallbacks += 1;
        }
    }

    /// Removes a replica that returns to Fetch or stops following its leader, and releases its share of the window.
    #[inline]
    pub(crate) fn forget(&mut self, id: PartitionId) {
        if let Some(slot) = self.slots.remove(&id)
            && let Some(replica) = self.replicas[slot.index()].take()
        {
            if let Some((link, handle)) = replica.address() {
                self.links.send(link, FollowerMessage::Release(handle));
            }
            if let Some(link) = replica.link {
                self.links.get(link).replicas -= 1;
            }
            self.unreported_starts.remove(&slot);
        }
    }

    /// The number of replicas whose leaders push to them.
    pub(crate) fn count(&self) -> u64 {
        let replicas = self.replicas.iter().flatten();
        replicas
            .filter(|it| it.is_active && it.leader_slot.is_some())
            .count() as u64
    }

    #[inline]
    pub(crate) fn has_output(&self) -> bool {
        !self.links.due.is_empty()
    }

    /// The unsent frames of any link, with its connection.
    #[inline]
    pub(crate) fn next_output(&mut self) -> Option<(u64, Bytes)> {
        let id = self.links.due.pop()?;
        let link = self.links.get(id);
        Some((link.connection, link.writer.take()?.bytes.freeze()))
    }
}
