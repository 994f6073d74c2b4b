//! The leader's side of push replication: its links, and how far each partition has been sent on them.

use super::protocol::{
    FollowerMessage, FrameWriter, Handle, Join, LeaderMessage, MESSAGE_BYTES_MAX, MalformedFrame,
    OutgoingFrame, Records, window_bytes,
};
use crate::io::{AppendedBytes, FileRange, Pieces, Residence};
use crate::log::Isolation;
use crate::mail::{Outbox, ReadPart, ReplicaPart, TopicOwners};
use crate::mutation::bug::Bug;
use crate::replica::{FollowerFetch, LastFetch};
use crate::shard::data::partitions::{PartitionSlot, Partitions, occupied};
use crate::shard::data::{Leadership, Partition};
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::store::{Found, Store, Want};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, ShardId};
use std::collections::VecDeque;
use std::sync::Arc;

/// A frame takes no further partition beyond this size, so that the follower appends while the next one travels.
const FRAME_BYTES: usize = 256 * 1024;
/// The bounds of the heartbeat interval. A follower has to be heard in each check for silent followers.
const HEARTBEAT_MS: (i32, i32) = (10, 500);
/// High watermarks travel with their partition's records. Those of other partitions join a frame at this interval.
const OFFSETS_INTERVAL_US: u64 = 50_000;
/// A link is closed if its window stays full for this long. Fetch then separates the stalled partitions from the others.
const STALL_US: u64 = 500_000;
/// No partition takes the whole window: it pauses at the first fraction of it, and is fetched if its backlog of several
/// batches exceeds the second.
const PAUSE_DIVISOR: u64 = 4;
const BACKLOG_DIVISOR: u64 = 2;

/// The push links of a shard.
#[derive(Default)]
pub(crate) struct PushLinks {
    links: Vec<Option<Link>>,
    /// By slot.
    cursors: Vec<Vec<Cursor>>,
    /// The links that may have output.
    due: Vec<u32>,
    timeout_us: Option<u64>,
    pub(crate) frames_sent: u64,
}

struct Link {
    connection: u64,
    follower: NodeId,
    window_bytes: u64,
    unconfirmed_bytes: u64,
    /// What ended pushes have of those bytes until the follower releases them, by serial number.
    unreleased: SortedMap<u32, u64>,
    /// When records were last sent or confirmed.
    progress_us: u64,
    /// Slots with unsent records, and some whose push has ended since.
    ready: VecDeque<PartitionSlot>,
    /// Slots with an unsent high watermark or log start offset, and when a frame takes them along.
    outdated: Vec<PartitionSlot>,
    offsets_due_us: u64,
    heartbeat_interval_us: u64,
    heartbeat_due_us: u64,
    /// The follower's last frame, which counts as a fetch of all its partitions.
    last_frame: LastFetch,
    unanswered_heartbeats: u64,
    has_timed_out: bool,
    writer: FrameWriter,
    is_due: bool,
}

/// One partition on one link.
struct Cursor {
    link: u32,
    /// The follower's.
    handle: Handle,
    follower: NodeId,
    broker_epoch: i64,
    /// The first offset that has not been sent.
    next: Offset,
    /// As last sent.
    high_watermark: Offset,
    log_start: Offset,
    /// Whether the link's `ready` and `outdated` have the slot.
    is_ready: bool,
    is_outdated: bool,
    /// The end offset of each unconfirmed message, and its share of the window.
    unconfirmed: VecDeque<(Offset, u64)>,
    unconfirmed_bytes: u64,
    /// A copy of the last small append that was not staged.
    appended: Option<Arc<AppendedBytes>>,
}

/// What a link needs of its connection.
pub(crate) enum LinkOutput {
    Send {
        frame: OutgoingFrame,
        record_bytes: u64,
    },
    /// The follower has been silent for `replica.socket.timeout.ms`, or is stalled.
    Close,
}

#[inline(always)]
fn open(links: &mut [Option<Link>], id: u32) -> &mut Link {
    links[id as usize].as_mut().expect("the link is open")
}

#[inline(always)]
fn find(cursors: &mut [Vec<Cursor>], slot: PartitionSlot, link: u32) -> Option<&mut Cursor> {
    let mut cursors = cursors.get_mut(slot.index())?.iter_mut();
    cursors.find(|cursor| cursor.link == link)
}

impl Link {
    #[inline]
    fn wake(&mut self, id: u32, due: &mut Vec<u32>) {
        if !std::mem::replace(&mut self.is_due, true) {
            due.push(id);
        }
    }

    #[inline]
    fn has_room(&self) -> bool {
        self.unconfirmed_bytes < self.window_bytes
    }
}

impl Cursor {
    #[inline]
    fn has_old_offsets(&self, store: &Store) -> bool {
        self.high_watermark != store.log().high_watermark()
            || self.log_start != store.agreed_start().offset()
    }

    /// Queues the slot if it has unsent records and room for them. Returns whether it has done so.
    #[inline(always)]
    fn enqueue(&mut self, slot: PartitionSlot, store: &Store, link: &mut Link) -> bool {
        let is_due = self.next < store.log().log_end()
            && !self.is_ready
            && self.unconfirmed_bytes <= link.window_bytes / PAUSE_DIVISOR;
        if is_due {
            self.is_ready = true;
            link.ready.push_back(slot);
        }
        is_due
    }

    /// Writes the header of the records up to `end`.
    #[inline(always)]
    fn advance(&mut self, store: &Store, end: Offset, bytes: u32, writer: &mut FrameWriter) {
        self.high_watermark = store.log().high_watermark();
        self.log_start = store.agreed_start().offset();
        let records = Records {
            base: std::mem::replace(&mut self.next, end),
            end,
            high_watermark: self.high_watermark,
            log_start: self.log_start,
            bytes,
        };
        LeaderMessage::Records(self.handle, records).write(writer);
    }

    /// Sends the rest of a segment, and returns its size. `None` if that is too large, is corrupt or takes a read
    /// to find.
    #[inline]
    fn send(
        &mut self,
        now: Now,
        store: &mut Store,
        link: &mut Link,
        out: &mut Outbox,
    ) -> Option<u64> {
        let want = Want {
            offset: self.next,
            bytes_max: u64::MAX,
            isolation: Isolation::Replica,
        };
        let Found::Slice(slice) = store.locate(&want, &mut out.operations) else {
            return None;
        };
        let (log, bytes) = (store.log(), slice.range.length);
        let active = log.active_segment();
        let (segment_bytes, end) = if slice.segment == active.base {
            (active.size, log.log_end())
        } else {
            let end = log.first_of_next(slice.segment).unwrap_or(log.log_end());
            (log.segment_size(slice.segment), end)
        };
        let bytes_max = slice
            .first_batch
            .clamp(link.window_bytes / BACKLOG_DIVISOR, link.window_bytes);
        if slice.range.position + bytes != segment_bytes || bytes > bytes_max {
            return None;
        }
        self.advance(store, end, bytes as u32, &mut link.writer);
        write_records(slice.range, self.appended.take(), &mut link.writer);
        link.progress_us = now.monotonic_us;
        let share = bytes + MESSAGE_BYTES_MAX as u64;
        self.unconfirmed.push_back((end, share));
        self.unconfirmed_bytes += share;
        link.unconfirmed_bytes += share;
        Some(bytes)
    }
}

/// Copies the records that are in memory into the frame. The others are sent from the file.
#[inline]
fn write_records(mut range: FileRange, copy: Option<Arc<AppendedBytes>>, writer: &mut FrameWriter) {
    if let Some(bytes) = copy.as_ref().and_then(|copy| copy.get(&range)) {
        return writer.put(bytes);
    }
    if let Some(staged) = range.file.staged()
        && let Residence::Memory(copied) = staged.read(range.position, range.length, |bytes| {
            writer.put(bytes);
            bytes.len() as u64
        })
    {
        range.position += copied;
        range.length -= copied;
    }
    if range.length > 0 {
        writer.put_range(range);
    }
}

#[inline]
fn is_throttled(partition: &Partition, env: &ShardEnv) -> bool {
    env.config.replication.sent_rate_max.is_some()
        && partition.config.sent_throttled.contains(partition.id.index)
}

impl PushLinks {
    #[inline]
    pub(crate) fn has_any(&self, slot: PartitionSlot) -> bool {
        (self.cursors.get(slot.index())).is_some_and(|cursors| !cursors.is_empty())
    }

    #[inline]
    pub(crate) fn has_output(&self) -> bool {
        !self.due.is_empty()
    }

    pub(crate) fn share_append(&mut self, slot: PartitionSlot, copy: &Arc<AppendedBytes>) {
        for cursor in self.cursors.get_mut(slot.index()).into_iter().flatten() {
            cursor.appended = Some(copy.clone());
        }
    }

    /// An offset of a pushed partition may have moved. Followers that serve consumers need each high watermark at once, and
    /// DeleteRecords waits for the log start offset.
    #[inline(never)]
    pub(crate) fn on_change(&mut self, slot: PartitionSlot, store: &Store, follows_commits: bool) {
        for cursor in &mut self.cursors[slot.index()] {
            let link = open(&mut self.links, cursor.link);
            if cursor.enqueue(slot, store, link) {
                link.wake(cursor.link, &mut self.due);
            } else if cursor.has_old_offsets(store) {
                if !std::mem::replace(&mut cursor.is_outdated, true) {
                    link.outdated.push(slot);
                }
                if follows_commits || cursor.log_start != store.agreed_start().offset() {
                    link.offsets_due_us = 0;
                    link.wake(cursor.link, &mut self.due);
                }
            }
        }
    }

    /// Returns a partition to Fetch for the followers, with their broker epochs, that `should_end` selects.
    #[inline]
    pub(crate) fn end_for(
        &mut self,
        slot: PartitionSlot,
        should_end: impl Fn(NodeId, i64) -> bool,
    ) {
        if self.has_any(slot) {
            self.end(slot, &|cursor| {
                should_end(cursor.follower, cursor.broker_epoch)
            });
        }
    }

    /// Ends all pushes of a partition that moves, and tells the followers its new shard.
    pub(crate) fn redirect(&mut self, slot: PartitionSlot, owner: ShardId) {
        self.end_with(slot, Some(owner), &|_| true);
    }

    fn end(&mut self, slot: PartitionSlot, should_end: &dyn Fn(&Cursor) -> bool) {
        self.end_with(slot, None, should_end);
    }

    #[cold]
    fn end_with(
        &mut self,
        slot: PartitionSlot,
        owner: Option<ShardId>,
        should_end: &dyn Fn(&Cursor) -> bool,
    ) {
        let Some(cursors) = self.cursors.get_mut(slot.index()) else {
            return;
        };
        for cursor in cursors.extract_if(.., |cursor| should_end(cursor)) {
            let link = open(&mut self.links, cursor.link);
            if cursor.unconfirmed_bytes > 0 {
                *link.unreleased.entry(cursor.handle.serial).or_default() +=
                    cursor.unconfirmed_bytes;
            }
            if !Bug::PushEndedSilently.is_planted() {
                LeaderMessage::End(cursor.handle, owner).write(&mut link.writer);
            }
            link.wake(cursor.link, &mut self.due);
        }
    }

    fn leave(&mut self, id: u32, handle: Handle) {
        self.end(handle.slot, &|cursor| {
            (cursor.link, cursor.handle.serial) == (id, handle.serial)
        });
    }

    #[cold]
    fn release(&mut self, id: u32, handle: Handle) {
        self.leave(id, handle);
        let link = open(&mut self.links, id);
        link.unconfirmed_bytes -= link.unreleased.remove(&handle.serial).unwrap_or(0);
        link.wake(id, &mut self.due);
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.timeout_us
    }
}

/// The push links with the partitions that they read.
pub(crate) struct Pusher<'a>(pub(crate) &'a mut Partitions);

impl Pusher<'_> {
    /// Opens a link on a connection, with the window and the heartbeat interval that the follower has requested.
    #[cold]
    pub(crate) fn open(
        &mut self,
        now: Now,
        connection: u64,
        follower: NodeId,
        window: i32,
        heartbeat_ms: i32,
    ) -> u32 {
        let push = &mut self.0.push_links;
        let link = Link {
            connection,
            follower,
            window_bytes: window_bytes(window),
            unconfirmed_bytes: 0,
            unreleased: SortedMap::new(),
            progress_us: 0,
            ready: VecDeque::new(),
            outdated: Vec::new(),
            offsets_due_us: 0,
            heartbeat_interval_us: heartbeat_ms.clamp(HEARTBEAT_MS.0, HEARTBEAT_MS.1) as u64 * 1000,
            heartbeat_due_us: now.monotonic_us,
            last_frame: LastFetch::default(),
            unanswered_heartbeats: 0,
            has_timed_out: false,
            writer: FrameWriter::default(),
            is_due: false,
        };
        push.timeout_us = Some(now.monotonic_us);
        let id = push
            .links
            .iter()
            .position(Option::is_none)
            .unwrap_or_else(|| {
                push.links.push(None);
                push.links.len() - 1
            });
        push.links[id] = Some(link);
        id as u32
    }

    /// The link's connection is closed.
    #[cold]
    pub(crate) fn close(&mut self, id: u32) {
        let push = &mut self.0.push_links;
        push.links[id as usize] = None;
        push.due.retain(|due| *due != id);
        for cursors in &mut push.cursors {
            cursors.retain(|cursor| cursor.link != id);
        }
    }

    /// Handles a follower's frame.
    pub(crate) fn on_frame(
        &mut self,
        now: Now,
        id: u32,
        mut frame: Pieces,
        out: &mut Outbox,
    ) -> Result<(), MalformedFrame> {
        let link = open(&mut self.0.push_links.links, id);
        link.last_frame.set(now);
        link.unanswered_heartbeats = 0;
        while !frame.is_empty() {
            match FollowerMessage::read(&mut frame)? {
                FollowerMessage::Heartbeat => {}
                FollowerMessage::Join(handle, join) => self.join(now, id, handle, &join, out),
                FollowerMessage::Confirm(handle, end, log_start) => {
                    self.confirm(now, id, handle, (end, log_start), out)?;
                }
                FollowerMessage::Leave(handle) => self.0.push_links.leave(id, handle),
                FollowerMessage::Release(handle) => self.0.push_links.release(id, handle),
            }
        }
        Ok(())
    }

    #[cold]
    fn join(&mut self, now: Now, id: u32, handle: Handle, join: &Join, out: &mut Outbox) {
        let follower = open(&mut self.0.push_links.links, id).follower;
        let admitted = self.admit(now, follower, join, out);
        let Partitions {
            push_links: push,
            slots,
            env,
            ..
        } = &mut *self.0;
        let link = open(&mut push.links, id);
        link.wake(id, &mut push.due);
        let Some(slot) = admitted else {
            let owner = (env.image.partition(join.id.topic, join.id.index)).map(|_| {
                TopicOwners::new(&env.owners, join.id.topic, env.shards).get(join.id.index)
            });
            let other = owner.filter(|owner| *owner != env.id);
            return LeaderMessage::End(handle, other).write(&mut link.writer);
        };
        LeaderMessage::Joined(handle, slot).write(&mut link.writer);
        let partition = occupied(slots, slot);
        if let Leadership::Leading(leadership) = &mut partition.leadership {
            leadership.track_session((follower, join.broker_epoch), &link.last_frame);
        }
        if push.cursors.len() <= slot.index() {
            push.cursors.resize_with(slot.index() + 1, Vec::new);
        }
        push.cursors[slot.index()].reserve_exact(1);
        push.cursors[slot.index()].push(Cursor {
            link: id,
            handle,
            follower,
            broker_epoch: join.broker_epoch,
            next: join.offset,
            high_watermark: Offset::UNKNOWN,
            log_start: Offset::UNKNOWN,
            is_ready: false,
            is_outdated: false,
            unconfirmed: VecDeque::new(),
            unconfirmed_bytes: 0,
            appended: None,
        });
        push.on_change(slot, &partition.store, true);
    }

    /// Checks a join and records the follower's position, both as for a fetch. Returns the partition's slot.
    fn admit(
        &mut self,
        now: Now,
        follower: NodeId,
        join: &Join,
        out: &mut Outbox,
    ) -> Option<PartitionSlot> {
        let partition = self.0.by_id(join.id)?;
        let Leadership::Leading(leadership) = &partition.leadership else {
            return None;
        };
        if join.leader_epoch == LeaderEpoch::UNKNOWN
            || !leadership.is_in_sync(follower, join.broker_epoch)
            || is_throttled(partition, &self.0.env)
        {
            return None;
        }
        let part = ReplicaPart {
            part: ReadPart {
                index: 0,
                partition: join.id,
                offset: join.offset,
                bytes_max: 0,
                epoch: join.leader_epoch,
            },
            last_epoch: join.last_epoch,
            log_start: join.log_start,
        };
        let slot = self
            .0
            .check_follower(now, (follower, join.broker_epoch), &part, out)?;
        // If the join was delayed on a link that the follower has given up, its fetch session reports its position again.
        self.0.invalidate_subscriptions(slot, out);
        Some(slot)
    }

    #[inline]
    fn confirm(
        &mut self,
        now: Now,
        id: u32,
        Handle { slot, serial }: Handle,
        (offset, log_start): (Offset, Offset),
        out: &mut Outbox,
    ) -> Result<(), MalformedFrame> {
        let push = &mut self.0.push_links;
        let cursor = find(&mut push.cursors, slot, id);
        let Some(cursor) = cursor.filter(|cursor| cursor.handle.serial == serial) else {
            return Ok(());
        };
        if offset > cursor.next || offset < Offset(0) {
            return Err(MalformedFrame);
        }
        let link = open(&mut push.links, id);
        while let Some((_, share)) = cursor.unconfirmed.pop_front_if(|(end, _)| *end <= offset) {
            link.unconfirmed_bytes -= share;
            cursor.unconfirmed_bytes -= share;
            link.progress_us = now.monotonic_us;
        }
        let partition = occupied(&mut self.0.slots, slot);
        cursor.enqueue(slot, &partition.store, link);
        if !link.ready.is_empty() {
            link.wake(id, &mut push.due);
        }
        let position = FollowerFetch {
            follower: cursor.follower,
            broker_epoch: cursor.broker_epoch,
            offset: match Bug::UnconfirmedPushCommitted.is_planted() {
                true => cursor.next,
                false => offset,
            },
            log_start,
        };
        let high_watermark = match &mut partition.leadership {
            Leadership::Leading(leadership) => leadership.confirmed(now, position).ok(),
            Leadership::Alone | Leadership::Following { .. } => None,
        };
        match high_watermark {
            Some(offset) if offset > partition.store.log().high_watermark() => {
                self.0.commit(now, slot, out);
            }
            // Without a lease, `acks=1` waits for the followers even while too few are in sync to commit.
            Some(_) if partition.waiters.has_leader_acks() => self.0.commit(now, slot, out),
            Some(_) => {}
            None => push.end(slot, &|cursor| cursor.link == id),
        }
        Ok(())
    }

    /// The next output of any link, with its connection.
    pub(crate) fn next_output(&mut self, now: Now, out: &mut Outbox) -> Option<(u64, LinkOutput)> {
        while let Some(id) = self.0.push_links.due.pop() {
            let record_bytes = self.write_ready(now, id, out);
            let push = &mut self.0.push_links;
            let link = open(&mut push.links, id);
            link.is_due = false;
            if link.has_timed_out {
                return Some((link.connection, LinkOutput::Close));
            }
            if link.offsets_due_us <= now.monotonic_us {
                link.offsets_due_us = now.monotonic_us + OFFSETS_INTERVAL_US;
                for slot in link.outdated.drain(..) {
                    let Some(cursor) = find(&mut push.cursors, slot, id) else {
                        continue;
                    };
                    cursor.is_outdated = false;
                    let store = &occupied(&mut self.0.slots, slot).store;
                    if cursor.has_old_offsets(store) {
                        cursor.advance(store, cursor.next, 0, &mut link.writer);
                    }
                }
            }
            if !link.ready.is_empty() && link.has_room() {
                link.wake(id, &mut push.due);
            }
            if let Some(frame) = link.writer.take() {
                push.frames_sent += 1;
                return Some((
                    link.connection,
                    LinkOutput::Send {
                        frame,
                        record_bytes,
                    },
                ));
            }
        }
        None
    }

    /// Adds unsent records to a link's frame, and returns their size.
    #[inline]
    fn write_ready(&mut self, now: Now, id: u32, out: &mut Outbox) -> u64 {
        let Partitions {
            push_links: push,
            slots,
            env,
            ..
        } = &mut *self.0;
        let mut record_bytes = 0;
        while let link = open(&mut push.links, id)
            && link.has_room()
            && link.writer.frame_bytes() < FRAME_BYTES
            && let Some(slot) = link.ready.pop_front()
        {
            let Some(cursor) = find(&mut push.cursors, slot, id).filter(|it| it.is_ready) else {
                continue;
            };
            let partition = occupied(slots, slot);
            cursor.is_ready = false;
            if !(partition.store.is_shut() || is_throttled(partition, env))
                && let Some(bytes) = cursor.send(now, &mut partition.store, link, out)
            {
                record_bytes += bytes;
                cursor.enqueue(slot, &partition.store, link);
            } else {
                push.end(slot, &|cursor| cursor.link == id);
            }
        }
        record_bytes
    }

    /// Ends the pushes to followers that have left the ISR or registered again. Only a fetch lets them back in.
    pub(crate) fn review_followers(&mut self, slot: PartitionSlot) {
        if let Leadership::Leading(leadership) = &occupied(&mut self.0.slots, slot).leadership {
            let has_left = |follower, epoch| !leadership.is_in_sync(follower, epoch);
            self.0.push_links.end_for(slot, has_left);
        }
    }

    /// Sends heartbeats, and gives up silent and stalled links.
    pub(crate) fn handle_timeout(&mut self, now: Now) {
        let silence_us_max = self.0.env.config.replication.socket_timeout_ms * 1000;
        let (push, now_us) = (&mut self.0.push_links, now.monotonic_us);
        for id in 0..push.links.len() as u32 {
            let link = push.links[id as usize].as_mut();
            let Some(link) = link.filter(|link| link.heartbeat_due_us <= now_us) else {
                continue;
            };
            // Links with equal intervals share a wake-up.
            link.heartbeat_due_us = (now_us + 1).next_multiple_of(link.heartbeat_interval_us);
            let is_stalled = !link.has_room() && link.progress_us + STALL_US <= now_us;
            link.has_timed_out = is_stalled
                || link.unanswered_heartbeats * link.heartbeat_interval_us > silence_us_max;
            link.unanswered_heartbeats += 1;
            link.offsets_due_us = 0;
            LeaderMessage::Heartbeat.write(&mut link.writer);
            link.wake(id, &mut push.due);
        }
        let links = push.links.iter().flatten();
        push.timeout_us = links.map(|link| link.heartbeat_due_us).min();
    }
}
