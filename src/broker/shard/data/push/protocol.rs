//! The frames of a push link: a length of four bytes, then messages. A message is a byte for its kind and the fields below
//! in their order, big-endian. The version of OpenPush is the version of this format.

use crate::io::{FileRange, Pieces};
use crate::shard::data::PartitionSlot;
use crate::types::{Few, LeaderEpoch, Offset, PartitionId, ShardId, Uuid};
use bytes::BytesMut;

/// A leader closes a link that brings a longer frame.
pub(crate) const FOLLOWER_FRAME_BYTES_MAX: usize = 16 * 1024;
/// Without the records that follow it, no message is longer.
pub(super) const MESSAGE_BYTES_MAX: usize = 64;

const LENGTH_BYTES: usize = 4;
const WINDOW_BYTES_MAX: i32 = 64 << 20;

const HEARTBEAT: u8 = 0;
const JOIN: u8 = 1;
const JOINED: u8 = 2;
const RECORDS: u8 = 3;
const CONFIRM: u8 = 4;
const END: u8 = 5;
const LEAVE: u8 = 6;
const RELEASE: u8 = 7;

/// The window that a follower gets for the one that it has requested.
pub(crate) fn window_bytes(requested: i32) -> u64 {
    requested.clamp(1, WINDOW_BYTES_MAX) as u64
}

/// A frame violates the protocol, which ends its link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MalformedFrame;

/// Identifies a partition's push on one side of a link. Messages for a push that has ended are ignored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Handle {
    /// The partition's slot on that side.
    pub(crate) slot: PartitionSlot,
    /// The follower's number for the join.
    pub(crate) serial: u32,
}

/// What a Fetch request would say of the partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Join {
    pub(crate) id: PartitionId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(super) broker_epoch: i64,
    pub(crate) offset: Offset,
    pub(crate) last_epoch: LeaderEpoch,
    pub(crate) log_start: Offset,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FollowerMessage {
    /// Opens the link, and responds to the leader's heartbeats.
    Heartbeat,
    /// With the follower's handle. The other messages carry the leader's.
    Join(Handle, Join),
    /// The follower's end offset and log start offset.
    Confirm(Handle, Offset, Offset),
    /// Ends a push.
    Leave(Handle),
    /// The same, once the follower holds none of its records in memory. That frees their share of the window.
    Release(Handle),
}

/// The header of whole batches. Without any, it only updates the high watermark and the log start offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Records {
    /// Where the follower's log ends before and after the batches.
    pub(crate) base: Offset,
    pub(crate) end: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) log_start: Offset,
    pub(crate) bytes: u32,
}

/// Handles are the follower's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeaderMessage {
    Heartbeat,
    /// With the leader's slot.
    Joined(Handle, PartitionSlot),
    Records(Handle, Records),
    /// Refuses a join or ends a push, and names the shard that owns the partition if that is another one.
    End(Handle, Option<ShardId>),
}

/// One message, on its way into or out of a frame.
struct Fields {
    bytes: [u8; MESSAGE_BYTES_MAX],
    position: usize,
}

impl Fields {
    #[inline(always)]
    fn new() -> Fields {
        Fields {
            bytes: [0; MESSAGE_BYTES_MAX],
            position: 0,
        }
    }

    #[inline(always)]
    fn put<const N: usize>(&mut self, field: [u8; N]) -> &mut Fields {
        self.bytes[self.position..][..N].copy_from_slice(&field);
        self.position += N;
        self
    }

    #[inline(always)]
    fn put_head(&mut self, kind: u8, handle: Handle) -> &mut Fields {
        self.put([kind])
            .put(handle.slot.0.to_be_bytes())
            .put(handle.serial.to_be_bytes())
    }

    /// The start of a frame, padded with zeros. [`Fields::consume`] tells whether the message was complete.
    #[inline(always)]
    fn peek(frame: &Pieces) -> Fields {
        let mut fields = Fields::new();
        match frame.first_chunk().first_chunk() {
            Some(bytes) => fields.bytes = *bytes,
            None => frame.copy_at(0, &mut fields.bytes[..frame.len().min(MESSAGE_BYTES_MAX)]),
        }
        fields
    }

    #[inline(always)]
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let mut field = [0; N];
        field.copy_from_slice(&self.bytes[self.position..][..N]);
        self.position += N;
        field
    }

    #[inline(always)]
    fn handle(&mut self) -> Handle {
        Handle {
            slot: PartitionSlot(u32::from_be_bytes(self.take())),
            serial: u32::from_be_bytes(self.take()),
        }
    }

    #[inline(always)]
    fn offset(&mut self) -> Offset {
        Offset(i64::from_be_bytes(self.take()))
    }

    /// Removes what was taken from the frame, in which `following` bytes must remain.
    #[inline(always)]
    fn consume(&self, frame: &mut Pieces, following: u32) -> Result<(), MalformedFrame> {
        if frame.len() < self.position + following as usize {
            return Err(MalformedFrame);
        }
        frame.advance(self.position);
        Ok(())
    }
}

impl FollowerMessage {
    #[inline(always)]
    pub(super) fn write(self, writer: &mut FrameWriter) {
        let mut fields = Fields::new();
        match self {
            FollowerMessage::Heartbeat => fields.put([HEARTBEAT]),
            FollowerMessage::Join(handle, join) => fields
                .put_head(JOIN, handle)
                .put(join.id.topic.0)
                .put(join.id.index.0.to_be_bytes())
                .put(join.leader_epoch.0.to_be_bytes())
                .put(join.broker_epoch.to_be_bytes())
                .put(join.offset.0.to_be_bytes())
                .put(join.last_epoch.0.to_be_bytes())
                .put(join.log_start.0.to_be_bytes()),
            FollowerMessage::Confirm(handle, end, log_start) => fields
                .put_head(CONFIRM, handle)
                .put(end.0.to_be_bytes())
                .put(log_start.0.to_be_bytes()),
            FollowerMessage::Leave(handle) => fields.put_head(LEAVE, handle),
            FollowerMessage::Release(handle) => fields.put_head(RELEASE, handle),
        };
        if writer.frame_bytes() + MESSAGE_BYTES_MAX > FOLLOWER_FRAME_BYTES_MAX {
            writer.end_frame();
        }
        writer.put(&fields.bytes[..fields.position]);
    }

    /// The messages in whole frames that this process has written.
    pub(crate) fn read_all(mut frames: &[u8]) -> Vec<FollowerMessage> {
        let mut messages = Vec::new();
        while let Some((length, rest)) = frames.split_first_chunk::<LENGTH_BYTES>() {
            let (frame, rest) = rest.split_at(u32::from_be_bytes(*length) as usize);
            let mut frame = Pieces::from(frame);
            while !frame.is_empty() {
                messages.push(FollowerMessage::read(&mut frame).expect("it was written here"));
            }
            frames = rest;
        }
        messages
    }

    /// Removes the first message from a frame.
    #[inline]
    pub(super) fn read(frame: &mut Pieces) -> Result<FollowerMessage, MalformedFrame> {
        let mut fields = Fields::peek(frame);
        let message = match fields.take() {
            [CONFIRM] => {
                FollowerMessage::Confirm(fields.handle(), fields.offset(), fields.offset())
            }
            [HEARTBEAT] => FollowerMessage::Heartbeat,
            [JOIN] => FollowerMessage::Join(
                fields.handle(),
                Join {
                    id: PartitionId::new(Uuid(fields.take()), i32::from_be_bytes(fields.take())),
                    leader_epoch: LeaderEpoch(i32::from_be_bytes(fields.take())),
                    broker_epoch: i64::from_be_bytes(fields.take()),
                    offset: fields.offset(),
                    last_epoch: LeaderEpoch(i32::from_be_bytes(fields.take())),
                    log_start: fields.offset(),
                },
            ),
            [LEAVE] => FollowerMessage::Leave(fields.handle()),
            [RELEASE] => FollowerMessage::Release(fields.handle()),
            _ => return Err(MalformedFrame),
        };
        fields.consume(frame, 0)?;
        Ok(message)
    }
}

impl LeaderMessage {
    #[inline(always)]
    pub(super) fn write(self, writer: &mut FrameWriter) {
        let mut fields = Fields::new();
        match self {
            LeaderMessage::Heartbeat => fields.put([HEARTBEAT]),
            LeaderMessage::Joined(handle, slot) => {
                fields.put_head(JOINED, handle).put(slot.0.to_be_bytes())
            }
            LeaderMessage::Records(handle, records) => fields
                .put_head(RECORDS, handle)
                .put(records.base.0.to_be_bytes())
                .put(records.end.0.to_be_bytes())
                .put(records.high_watermark.0.to_be_bytes())
                .put(records.log_start.0.to_be_bytes())
                .put(records.bytes.to_be_bytes()),
            LeaderMessage::End(handle, owner) => fields
                .put_head(END, handle)
                .put(owner.map_or(-1, |shard| i32::from(shard.0)).to_be_bytes()),
        };
        writer.put(&fields.bytes[..fields.position]);
    }

    /// Its bytes within a frame.
    pub(crate) fn to_bytes(self) -> BytesMut {
        let mut writer = FrameWriter::default();
        self.write(&mut writer);
        writer.bytes.split_off(LENGTH_BYTES)
    }

    /// Removes the first message from a frame. After [`LeaderMessage::Records`], the frame begins with all their bytes.
    #[inline]
    pub(crate) fn read(frame: &mut Pieces) -> Result<LeaderMessage, MalformedFrame> {
        let mut fields = Fields::peek(frame);
        let mut following = 0;
        let message = match fields.take() {
            [RECORDS] => {
                let handle = fields.handle();
                let records = Records {
                    base: fields.offset(),
                    end: fields.offset(),
                    high_watermark: fields.offset(),
                    log_start: fields.offset(),
                    bytes: u32::from_be_bytes(fields.take()),
                };
                following = records.bytes;
                LeaderMessage::Records(handle, records)
            }
            [HEARTBEAT] => LeaderMessage::Heartbeat,
            [JOINED] => LeaderMessage::Joined(
                fields.handle(),
                PartitionSlot(u32::from_be_bytes(fields.take())),
            ),
            [END] => {
                let handle = fields.handle();
                let owner = u16::try_from(i32::from_be_bytes(fields.take()));
                LeaderMessage::End(handle, owner.ok().map(ShardId))
            }
            _ => return Err(MalformedFrame),
        };
        fields.consume(frame, following)?;
        Ok(message)
    }
}

/// Bytes for a link's socket.
pub(crate) struct OutgoingFrame {
    pub(crate) bytes: BytesMut,
    /// Records that are sent from their files, each with its position in `bytes`.
    pub(crate) ranges: Few<(usize, FileRange)>,
}

/// Collects the messages of a round. Its memory is reused once they are sent.
#[derive(Default)]
pub(super) struct FrameWriter {
    bytes: BytesMut,
    /// Where the open frame begins in `bytes`.
    start: usize,
    ranges: Few<(usize, FileRange)>,
    range_bytes: usize,
}

impl FrameWriter {
    /// The size of the open frame.
    #[inline]
    pub(super) fn frame_bytes(&self) -> usize {
        self.bytes.len() - self.start + self.range_bytes
    }

    #[inline(always)]
    pub(super) fn put(&mut self, bytes: &[u8]) {
        if self.bytes.len() == self.start {
            self.bytes.extend_from_slice(&[0; LENGTH_BYTES]);
        }
        self.bytes.extend_from_slice(bytes);
    }

    pub(super) fn put_range(&mut self, range: FileRange) {
        self.range_bytes += range.length as usize;
        self.ranges.push((self.bytes.len(), range));
    }

    fn end_frame(&mut self) {
        let length = (self.frame_bytes() - LENGTH_BYTES) as u32;
        self.bytes[self.start..][..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        (self.start, self.range_bytes) = (self.bytes.len(), 0);
    }

    /// Everything that was written since the last call.
    #[inline]
    pub(super) fn take(&mut self) -> Option<OutgoingFrame> {
        if self.bytes.is_empty() {
            return None;
        }
        self.end_frame();
        self.start = 0;
        Some(OutgoingFrame {
            bytes: self.bytes.split(),
            ranges: std::mem::take(&mut self.ranges),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Buf;

    const HANDLE: Handle = Handle {
        slot: PartitionSlot(7),
        serial: 9,
    };

    fn frames(mut writer: FrameWriter) -> Vec<BytesMut> {
        let mut bytes = writer.take().unwrap().bytes;
        let mut frames = Vec::new();
        while !bytes.is_empty() {
            let length = bytes.get_u32();
            frames.push(bytes.split_to(length as usize));
        }
        frames
    }

    #[test]
    fn follower_messages_are_split_into_frames_that_a_leader_accepts() {
        let join = Join {
            id: PartitionId::new(Uuid([3; 16]), 4),
            leader_epoch: LeaderEpoch(5),
            broker_epoch: 6,
            offset: Offset(70),
            last_epoch: LeaderEpoch(2),
            log_start: Offset(10),
        };
        let messages = [
            FollowerMessage::Heartbeat,
            FollowerMessage::Join(HANDLE, join),
            FollowerMessage::Confirm(HANDLE, Offset(80), Offset(11)),
            FollowerMessage::Leave(HANDLE),
            FollowerMessage::Release(HANDLE),
        ]
        .repeat(1000);
        let mut writer = FrameWriter::default();
        messages.iter().for_each(|it| it.write(&mut writer));
        let mut read = Vec::new();
        for frame in frames(writer) {
            assert!(frame.len() <= FOLLOWER_FRAME_BYTES_MAX);
            let mut frame = Pieces::from(frame);
            while !frame.is_empty() {
                read.push(FollowerMessage::read(&mut frame).unwrap());
            }
        }
        assert_eq!(read, messages);
    }

    #[test]
    fn leader_messages_are_read_across_pieces_and_refused_when_cut_short() {
        let records = Records {
            base: Offset(5),
            end: Offset(8),
            high_watermark: Offset(4),
            log_start: Offset(1),
            bytes: 100,
        };
        for (message, payload) in [
            (LeaderMessage::Heartbeat, 0),
            (LeaderMessage::Joined(HANDLE, PartitionSlot(3)), 0),
            (LeaderMessage::Records(HANDLE, records), 100),
            (LeaderMessage::End(HANDLE, None), 0),
            (LeaderMessage::End(HANDLE, Some(ShardId(2))), 0),
        ] {
            let mut writer = FrameWriter::default();
            message.write(&mut writer);
            writer.put(&vec![1; payload]);
            let frame = &frames(writer)[0];
            for cut in 0..frame.len() {
                let mut pieces = Pieces::from(&frame[..cut]);
                assert_eq!(LeaderMessage::read(&mut pieces), Err(MalformedFrame));
                pieces.push(frame[cut..].into());
                assert_eq!(LeaderMessage::read(&mut pieces), Ok(message));
                assert_eq!(pieces.len(), payload);
            }
        }
    }
}
