//! Where a broker has spent the time of one Produce or Fetch request: a tagged field of Millstream's own.
//!
//! A client asks by putting [`TRACE_REQUEST`] into the header of any request. From then on, each flexible Produce and
//! Fetch response on that connection ends with the field, unless it reports an error. Other brokers ignore the tag.
//!
//! The field is the last one of the frame, so that it can include the time in which the records were read and sent.
//! Its value has a fixed layout, and can be found from the end of the frame:
//!
//! ```text
//! int64   start_us      on the broker's monotonic clock
//! uint32  arrival_us    after the start
//! int32   follower      -1 if none
//! steps   int8 stage, uint16 shard, uint32 duration_us
//! uint8   the number of steps
//! ```

use bytes::{Buf, BufMut};
use smallvec::SmallVec;

/// Tag 19795, as a varint.
const TAG: [u8; 3] = [0xd3, 0x9a, 0x01];
/// The tagged fields of a request header that asks for traces: one field, without a value.
pub const TRACE_REQUEST: [u8; 5] = [1, TAG[0], TAG[1], TAG[2], 0];
/// With no more steps, the size of the value takes one byte.
pub const TRACE_STEPS_MAX: usize = 15;

const PREFIX_BYTES: usize = 5;
const FIXED_BYTES: usize = 17;
const STEP_BYTES: usize = 7;

/// What a request was doing or waiting for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum TraceStage {
    /// A stage of a later release.
    Unknown,
    /// From the first bytes of a request to its last.
    Socket,
    /// The connection waited for room in `queued.max.request.bytes`.
    RequestMemory,
    /// The connection was throttled.
    Quota,
    /// The request waited for the connection's shard.
    Queue,
    /// It was on its way to the partition's shard, or back.
    OtherShard,
    /// A batch waited for decompression, schema ids, or the verification of its transaction.
    Validation,
    /// Until all its batches were in their logs.
    Append,
    /// Until they were synced.
    Sync,
    /// Until the followers in the ISR had them.
    Follower,
    /// The search for a fetch's batches.
    Lookup,
    /// A fetch waited for records.
    LongPoll,
    /// A fetch waited for the remote tier.
    RemoteRead,
    /// The response waited for those of earlier requests.
    EarlierRequests,
    /// Records were read into memory.
    DiskRead,
    /// The response waited for room in the socket.
    FullSocket,
    /// The rest of the time until its last bytes were sent.
    Send,
}

impl TraceStage {
    const ALL: [TraceStage; 17] = [
        TraceStage::Unknown,
        TraceStage::Socket,
        TraceStage::RequestMemory,
        TraceStage::Quota,
        TraceStage::Queue,
        TraceStage::OtherShard,
        TraceStage::Validation,
        TraceStage::Append,
        TraceStage::Sync,
        TraceStage::Follower,
        TraceStage::Lookup,
        TraceStage::LongPoll,
        TraceStage::RemoteRead,
        TraceStage::EarlierRequests,
        TraceStage::DiskRead,
        TraceStage::FullSocket,
        TraceStage::Send,
    ];
}

/// One stage of a request. It begins where the previous one ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TraceStep {
    /// The stage.
    pub stage: TraceStage,
    /// The shard that ended it. If several took part, the last of them.
    pub shard: u16,
    /// Its duration.
    pub duration_us: u32,
}

/// The path of one request through a broker.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct RequestTrace {
    /// When the first step began, on the broker's monotonic clock. A throttle time or a wait for memory may have begun
    /// before the request was sent.
    pub start_us: u64,
    /// When the request's last bytes arrived, counted from the start.
    pub arrival_us: u32,
    /// The follower that came last.
    pub follower: Option<i32>,
    /// At most [`TRACE_STEPS_MAX`].
    pub steps: SmallVec<[TraceStep; TRACE_STEPS_MAX]>,
}

impl RequestTrace {
    /// The sum of the steps.
    pub fn duration_us(&self) -> u64 {
        let durations = self.steps.iter().map(|step| u64::from(step.duration_us));
        durations.sum()
    }

    /// The tagged fields of a response that has no others.
    pub fn encode(&self) -> Vec<u8> {
        assert!(self.steps.len() <= TRACE_STEPS_MAX);
        let size = FIXED_BYTES + STEP_BYTES * self.steps.len();
        let mut bytes = Vec::with_capacity(PREFIX_BYTES + size);
        bytes.put_slice(&prefix(size));
        bytes.put_u64(self.start_us);
        bytes.put_u32(self.arrival_us);
        bytes.put_i32(self.follower.unwrap_or(-1));
        for step in &self.steps {
            bytes.put_u8(step.stage as u8);
            bytes.put_u16(step.shard);
            bytes.put_u32(step.duration_us);
        }
        bytes.put_u8(self.steps.len() as u8);
        bytes
    }

    /// The length of the tagged fields of a flexible Produce or Fetch response, if they are a trace. Without one, the
    /// last byte is 0.
    pub fn length_in(frame: &[u8]) -> Option<usize> {
        let count = usize::from(*frame.last()?);
        let size = FIXED_BYTES + STEP_BYTES * count;
        let before = &frame[..frame.len().checked_sub(size)?];
        let is_trace = (1..=TRACE_STEPS_MAX).contains(&count) && before.ends_with(&prefix(size));
        is_trace.then_some(PREFIX_BYTES + size)
    }

    /// The trace at the end of such a response.
    pub fn find(frame: &[u8]) -> Option<RequestTrace> {
        let mut value = &frame[frame.len() - RequestTrace::length_in(frame)? + PREFIX_BYTES..];
        let count = (value.len() - FIXED_BYTES) / STEP_BYTES;
        let (start_us, arrival_us, follower) = (value.get_u64(), value.get_u32(), value.get_i32());
        let steps = (0..count).map(|_| TraceStep {
            stage: (TraceStage::ALL.get(usize::from(value.get_u8())))
                .map_or(TraceStage::Unknown, |stage| *stage),
            shard: value.get_u16(),
            duration_us: value.get_u32(),
        });
        Some(RequestTrace {
            start_us,
            arrival_us,
            follower: (follower >= 0).then_some(follower),
            steps: steps.collect(),
        })
    }
}

/// The number of tagged fields, the tag, and the size of the value.
fn prefix(size: usize) -> [u8; PREFIX_BYTES] {
    [1, TAG[0], TAG[1], TAG[2], size as u8]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{ProduceResponse, decode_response, encode_response};

    #[test]
    fn a_trace_is_a_tagged_field_that_other_decoders_skip() {
        let step = |stage: &TraceStage| TraceStep {
            stage: *stage,
            shard: 300,
            duration_us: 70_000,
        };
        let response = ProduceResponse {
            throttle_time_ms: 7,
            ..Default::default()
        };
        let plain = encode_response(13, 1, &response).unwrap().bytes;
        assert_eq!(RequestTrace::find(&plain), None);
        for stages in TraceStage::ALL.chunks(TRACE_STEPS_MAX) {
            let trace = RequestTrace {
                start_us: 1 << 40,
                arrival_us: 5,
                follower: Some(2),
                steps: stages.iter().map(step).collect(),
            };
            let frame = [&plain[4..plain.len() - 1], &trace.encode()].concat();
            let (_, decoded) = decode_response::<ProduceResponse>([&frame[..]], 13).unwrap();
            assert_eq!(decoded.throttle_time_ms, 7);
            assert_eq!(RequestTrace::find(&frame).as_ref(), Some(&trace));
            let field = trace.encode();
            assert!((1..field.len()).all(|cut| RequestTrace::find(&field[cut..]).is_none()));
        }
    }
}
