//! A *relay* fetches from one leader for several shards with little traffic ([`sharing`](super::sharing)), over one connection.
//!
//! To the leader it is an ordinary fetcher. To the shards it is a leader that pushes (`shard/data/push`), with mail for a
//! link. So it owns no log, and like push it has no error handling of its own: whatever is unusual returns a partition to
//! its shard's own fetcher. It asks only for offsets that the shard has confirmed.

use super::{FETCH, Followers, RecordSets, request, take_apart};
use crate::cluster::Question;
use crate::cluster::peers::{PeerContext, PeerId, Peers};
use crate::config::Address;
use crate::io::Pieces;
use crate::mail::{Outbox, RelayMail};
use crate::replica::{EpochEnd, FetchPlan, Fetcher, Marks, PartitionAnswer, Position, Step};
use crate::shard::push::{FollowerMessage, Handle, Join, LeaderMessage, Records};
use crate::sorted::SortedMap;
use crate::store::header_at;
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId, ShardId};
use crate::wire::{DecodeError, ErrorCode, FetchResponse, decode_response};
use bytes::Bytes;

/// A partition that joins, or a new log start offset, waits for the request in flight. So while those are expected, fetches
/// wait only this long.
const BUSY_US: u64 = 3_000_000;
const BUSY_WAIT_MS: i32 = 25;
/// A relay closes if it is transferring for this share of the time: its shards then have little traffic because of it.
const UTILIZATION_MAX: f64 = 0.3;

/// A shard, and its number for the link.
type LinkId = (ShardId, u64);

pub(super) struct Relay {
    pub(super) leader: NodeId,
    pub(super) peer: PeerId,
    /// The shard that it runs on.
    own: ShardId,
    fetcher: Fetcher,
    links: SortedMap<LinkId, Link>,
    cursors: SortedMap<PartitionId, Cursor>,
    /// The links with a frame to send, and those that wait for [`RelayMail::Ready`].
    due: Vec<LinkId>,
    opening: Vec<LinkId>,
    /// Partitions whose log start offset the next request reports.
    new_starts: Vec<PartitionId>,
    /// Partitions that have left during the request in flight.
    departed: SortedMap<ShardId, Vec<PartitionId>>,
    busy_until_us: u64,
    /// When the last fetch stops waiting for records; 0 before the first.
    pub(super) wait_ends_us: u64,
    /// The connection's transfer time at the last sample.
    sampled_us: u64,
    /// It closes after the request in flight.
    is_overloaded: bool,
    responses: u64,
}

#[derive(Default)]
struct Link {
    /// By the serial numbers of their joins.
    partitions: SortedMap<u32, PartitionId>,
    frame: Pieces,
}

struct Cursor {
    link: LinkId,
    handle: Handle,
    /// As the shard has confirmed them.
    end: Offset,
    log_start: Offset,
    /// The end of the records that it has been sent since, and the epoch of their last batch.
    unconfirmed: Option<(Offset, LeaderEpoch)>,
    /// The leader's log start offset, as last sent.
    leader_start: Offset,
}

/// Cuts a batch that is not whole off the records. Returns their end, and the epoch of the last batch if it names one.
fn keep_whole_batches(records: &mut Pieces) -> Option<(Offset, LeaderEpoch)> {
    let (mut length, mut last) = (0, None);
    while length < records.len()
        && let Some(header) = header_at(records, length)
        && header.size() <= records.len() - length
    {
        (length, last) = (length + header.size(), Some(header));
    }
    let last = last.filter(|it| it.leader_epoch >= LeaderEpoch(0))?;
    let next = (last.base_offset.0).checked_add(i64::from(last.last_offset_delta) + 1)?;
    *records = records.split_to(length);
    Some((Offset(next), last.leader_epoch))
}

impl Relay {
    pub(super) fn poll_timeout(&self, peers: &Peers) -> Option<u64> {
        let is_free = peers.is_connected(self.peer) && !peers.is_asked(self.peer);
        self.fetcher.poll_timeout().filter(|_| is_free)
    }

    /// Its leader and the responses so far, while it has something to fetch.
    pub(super) fn responses(&self) -> Option<(NodeId, u64)> {
        (!self.cursors.is_empty()).then_some((self.leader, self.responses))
    }

    fn send(&mut self, id: LinkId, message: LeaderMessage, records: Pieces) {
        let link = self.links.get_mut(&id).expect("the link is open");
        if link.frame.is_empty() {
            self.due.push(id);
        }
        link.frame.push(message.to_bytes());
        link.frame.append(records);
    }

    fn on_frames(&mut self, now: Now, link: LinkId, frames: &Bytes, is_asked: bool) {
        for message in FollowerMessage::read_all(frames) {
            let find = |handle: Handle| self.links[&link].partitions.get(&handle.serial).copied();
            match message {
                FollowerMessage::Heartbeat => {}
                FollowerMessage::Join(handle, join) => self.join(now, link, handle, &join),
                FollowerMessage::Confirm(handle, end, log_start) => {
                    if let Some(id) = find(handle) {
                        self.confirm(id, end, log_start);
                    }
                }
                FollowerMessage::Leave(handle) | FollowerMessage::Release(handle) => {
                    if let Some(id) = find(handle) {
                        self.leave(id, is_asked);
                    }
                }
            }
        }
    }

    fn join(&mut self, now: Now, link: LinkId, handle: Handle, join: &Join) {
        // The partition has moved to another shard, whose mail has come first.
        self.end(join.id);
        let position = Position {
            end: join.offset,
            last_epoch: join.last_epoch,
            log_start: join.log_start,
            high_watermark: Offset(0),
        };
        self.fetcher.follow(join.id, join.leader_epoch, position);
        let cursor = Cursor {
            link,
            handle,
            end: join.offset,
            log_start: join.log_start,
            unconfirmed: None,
            leader_start: join.log_start,
        };
        self.cursors.insert(join.id, cursor);
        let joined = self.links.get_mut(&link).expect("the link is open");
        joined.partitions.insert(handle.serial, join.id);
        let message = LeaderMessage::Joined(handle, handle.slot);
        self.send(link, message, Pieces::new());
        self.busy_until_us = now.monotonic_us + BUSY_US;
    }

    fn confirm(&mut self, id: PartitionId, end: Offset, log_start: Offset) {
        let cursor = self.cursors.get_mut(&id).expect("it has joined");
        if std::mem::replace(&mut cursor.log_start, log_start) != log_start {
            self.new_starts.push(id);
        }
        if let Some((end, epoch)) = cursor.unconfirmed.take_if(|(sent, _)| *sent == end) {
            cursor.end = end;
            // The shard has had the leader's offsets with the records.
            self.fetcher.appended(id, end, epoch);
        }
    }

    fn remove(&mut self, id: PartitionId) -> Option<Cursor> {
        let cursor = self.cursors.remove(&id)?;
        self.fetcher.unfollow(id);
        let link = self.links.get_mut(&cursor.link).expect("the link is open");
        link.partitions.remove(&cursor.handle.serial);
        Some(cursor)
    }

    /// The shard has taken a partition back.
    fn leave(&mut self, id: PartitionId, is_asked: bool) {
        if let Some(cursor) = self.remove(id).filter(|_| is_asked) {
            self.departed.entry(cursor.link.0).or_default().push(id);
        }
    }

    /// Gives a partition back.
    fn end(&mut self, id: PartitionId) {
        if let Some(Cursor { link, handle, .. }) = self.remove(id) {
            self.send(link, LeaderMessage::End(handle, None), Pieces::new());
        }
    }

    fn close_link(&mut self, link: LinkId, is_asked: bool) {
        for id in Vec::from_iter(self.links[&link].partitions.values().copied()) {
            self.leave(id, is_asked);
        }
        self.links.remove(&link);
        self.due.retain(|it| *it != link);
        self.opening.retain(|it| *it != link);
    }

    /// Sends a partition the leader's offsets, and the records of a response if it has any.
    fn forward(&mut self, now: Now, id: PartitionId, marks: Marks, mut records: Pieces) {
        let Some(cursor) = self.cursors.get_mut(&id) else {
            return;
        };
        if !records.is_empty() {
            cursor.unconfirmed = keep_whole_batches(&mut records).filter(|it| it.0 > cursor.end);
            if cursor.unconfirmed.is_none() {
                return self.end(id);
            }
        }
        if marks.log_start > cursor.leader_start {
            (cursor.leader_start, self.busy_until_us) =
                (marks.log_start, now.monotonic_us + BUSY_US);
        }
        let header = Records {
            base: cursor.end,
            end: cursor.unconfirmed.map_or(cursor.end, |(end, _)| end),
            high_watermark: marks.high_watermark,
            log_start: marks.log_start,
            bytes: records.len() as u32,
        };
        let (link, message) = (cursor.link, LeaderMessage::Records(cursor.handle, header));
        self.send(link, message, records);
    }

    /// Returns whether the leader has accepted the request as a whole, or has only lost its session.
    fn on_response(&mut self, now: Now, frame: &mut Pieces) -> Result<bool, DecodeError> {
        let (error, session, answers, sets) = {
            let (_, response) = decode_response::<FetchResponse<'_>>(frame.chunks(), FETCH)?;
            let (answers, sets) = take_apart(&response, |topic| Some(topic.topic_id));
            (response.error_code, response.session_id, answers, sets)
        };
        self.responses += 1;
        let mut marks = SortedMap::new();
        for answer in &answers {
            let PartitionAnswer {
                high_watermark,
                log_start,
                ..
            } = *answer;
            let told = Marks {
                high_watermark,
                log_start,
            };
            let is_repeated = marks.insert(answer.id, told).is_some();
            if is_repeated || answer.error != ErrorCode::NONE.0 || answer.diverging.is_some() {
                self.end(answer.id);
            }
        }
        let unknown = |_, _| EpochEnd {
            epoch: LeaderEpoch::UNKNOWN,
            end: Offset::UNKNOWN,
        };
        let steps = (self.fetcher).answered(now, error.0, session, answers, unknown);
        let mut sets = RecordSets::new(frame, sets);
        for step in steps {
            match step {
                Step::Append(id) => match sets.take(id) {
                    records if records.is_empty() => self.end(id),
                    records => self.forward(now, id, marks[&id], records),
                },
                Step::Mark(id, marks) => self.forward(now, id, marks, Pieces::new()),
                Step::Cut(id, _) | Step::BeginAt(id, _) | Step::AskOffsets(id, _) => self.end(id),
            }
        }
        Ok(matches!(
            error,
            ErrorCode::NONE
                | ErrorCode::FETCH_SESSION_ID_NOT_FOUND
                | ErrorCode::INVALID_FETCH_SESSION_EPOCH
        ))
    }

    fn next_request(&mut self, now: Now) -> Option<FetchPlan> {
        for id in self.new_starts.drain(..) {
            self.fetcher.name_again(id);
        }
        let mut plan = self.fetcher.next_request(now)?;
        for partition in &mut plan.partitions {
            partition.log_start = self.cursors[&partition.id].log_start;
        }
        if now.monotonic_us < self.busy_until_us {
            plan.wait_ms_max = plan.wait_ms_max.min(BUSY_WAIT_MS);
        }
        self.wait_ends_us = now.monotonic_us + plan.wait_ms_max.max(0) as u64 * 1000;
        Some(plan)
    }

    fn report_departed(&mut self, out: &mut Outbox) {
        while let Some((shard, ids)) = self.departed.pop_first() {
            RelayMail::Overtaken(ids).send(self.own, shard, out);
        }
    }

    /// Sends the shards what has gathered for them.
    fn flush(&mut self, peers: &Peers, context: &mut PeerContext<'_>) {
        for id in self.due.drain(..) {
            let frame = std::mem::take(&mut self.links.get_mut(&id).expect("it is open").frame);
            RelayMail::Frame(id.1, frame).send(self.own, id.0, context.out);
        }
        if !peers.is_connected(self.peer) || peers.is_asked(self.peer) {
            return;
        }
        self.report_departed(context.out);
        for (shard, link) in self.opening.drain(..) {
            self.busy_until_us = context.now.monotonic_us + BUSY_US;
            RelayMail::Ready(link).send(self.own, shard, context.out);
        }
    }
}

impl Followers {
    pub(super) fn open_relay_link(
        &mut self,
        (own, link): (ShardId, LinkId),
        (leader, address): (NodeId, Address),
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let is_known = |it: &Relay| it.leader == leader && *peers.address(it.peer) == address;
        let index = self.relays.iter().position(is_known).unwrap_or_else(|| {
            self.relays.push(Relay {
                leader,
                peer: peers.add_unlogged(address, context),
                own,
                fetcher: Fetcher::new(self.config),
                links: SortedMap::new(),
                cursors: SortedMap::new(),
                due: Vec::new(),
                opening: Vec::new(),
                new_starts: Vec::new(),
                departed: SortedMap::new(),
                busy_until_us: 0,
                wait_ends_us: 0,
                sampled_us: 0,
                is_overloaded: false,
                responses: 0,
            });
            self.relays.len() - 1
        });
        let relay = &mut self.relays[index];
        relay.links.entry(link).or_default();
        if !relay.opening.contains(&link) {
            relay.opening.push(link);
        }
    }

    /// Handles a shard's frames or, without any, the end of its link.
    pub(super) fn on_relay_link(
        &mut self,
        now: Now,
        link: LinkId,
        frames: Option<Bytes>,
        peers: &Peers,
    ) {
        let mut relays = self.relays.iter_mut();
        let Some(relay) = relays.find(|it| it.links.contains_key(&link)) else {
            return;
        };
        let is_asked = peers.is_asked(relay.peer);
        match frames {
            Some(frames) => relay.on_frames(now, link, &frames, is_asked),
            None => relay.close_link(link, is_asked),
        }
    }

    pub(super) fn is_relay(&self, peer: PeerId) -> bool {
        self.relays.iter().any(|it| it.peer == peer)
    }

    /// Handles a fetch response, if it is a relay's.
    #[cold]
    pub(super) fn on_relayed(
        &mut self,
        peer: PeerId,
        frame: &mut Pieces,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) -> Result<(), DecodeError> {
        if let Some(relay) = self.relays.iter_mut().find(|it| it.peer == peer)
            && !relay.on_response(context.now, frame)?
        {
            self.close_relays(|it, _| it.peer == peer, peers, context);
        }
        Ok(())
    }

    /// Returns all partitions of the relays that `should_close` selects to their shards.
    pub(super) fn close_relays(
        &mut self,
        mut should_close: impl FnMut(&mut Relay, &Peers) -> bool,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let closed = Vec::from_iter(self.relays.extract_if(.., |it| should_close(it, peers)));
        for mut relay in closed {
            peers.remove(relay.peer, context);
            relay.report_departed(context.out);
            for (shard, link) in relay.links.keys() {
                RelayMail::Closed(*link).send(relay.own, *shard, context.out);
            }
        }
    }

    /// Finds the relays that have been too busy since the last sample.
    pub(super) fn sample_relays(&mut self, elapsed_us: u64, peers: &Peers) {
        for relay in &mut self.relays {
            let (_, transfer_us) = peers.transferred(relay.peer);
            let before_us = std::mem::replace(&mut relay.sampled_us, transfer_us);
            let busy_us = transfer_us.saturating_sub(before_us);
            relay.is_overloaded |= busy_us as f64 >= UTILIZATION_MAX * elapsed_us as f64;
        }
    }

    #[inline(never)]
    pub(super) fn drive_relays(
        &mut self,
        broker_epoch: i64,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        for relay in &mut self.relays {
            relay.flush(peers, context);
            if peers.is_connected(relay.peer)
                && !(peers.is_asked(relay.peer) || relay.is_overloaded)
                && let Some(plan) = relay.next_request(context.now)
            {
                let request = request(self.cluster_id.as_deref(), self.node, broker_epoch, &plan);
                peers.ask(relay.peer, FETCH, &request, Question::Records, context);
            }
        }
        let is_over = |it: &mut Relay, peers: &Peers| {
            (it.links.is_empty() || it.is_overloaded) && !peers.is_asked(it.peer)
        };
        self.close_relays(is_over, peers, context);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::HEADER_BYTES;

    fn batch(base: i64, epoch: i32) -> Vec<u8> {
        let mut bytes = vec![0; HEADER_BYTES + 10];
        bytes[..8].copy_from_slice(&base.to_be_bytes());
        bytes[8..12].copy_from_slice(&(HEADER_BYTES as i32 - 2).to_be_bytes());
        bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
        (bytes[16], bytes[HEADER_BYTES - 1]) = (2, 1);
        bytes
    }

    #[test]
    fn only_whole_batches_with_an_epoch_are_relayed() {
        let (bytes, one) = ([batch(7, 3), batch(8, 4)].concat(), HEADER_BYTES + 10);
        for length in 1..=bytes.len() {
            let mut records = Pieces::from(&bytes[..length]);
            let kept = keep_whole_batches(&mut records).map(|it| (it.0.0, it.1.0, records.len()));
            let expected = [None, Some((8, 3, one)), Some((9, 4, 2 * one))];
            assert_eq!(kept, expected[length / one], "{length}");
        }
        for bytes in [batch(7, -1), batch(i64::MAX, 3)] {
            assert_eq!(keep_whole_batches(&mut Pieces::from(&bytes[..])), None);
        }
    }
}
