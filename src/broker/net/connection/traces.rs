//! The traces of a connection whose client has asked for them.
//!
//! A trace ends its response. It is rewritten until the sender takes it, so that it includes the reads of the records
//! before it, and the waits for the socket.

use super::Connection;
use crate::metrics::{Milestones, Timeline};
use crate::net::replies::{Part, Reply, SlotId};
use crate::net::sender::Sender;
use crate::types::ReturnTo;
use bytes::{Buf, Bytes};
use millstream_formats::internal::TraceStage;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// The kernel reports the arrival of the last bytes that a receive has brought, and more come as soon as a pause ends.
/// So a request that has arrived this much later has waited for the pause too.
const PAUSE_SLACK_US: u64 = 1000;

/// What a traced request does at the moment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The owners of its partitions have its batches.
    Producing,
    /// They search for its records.
    LookingUp,
    /// It is a fetch, and waits in that stage.
    Waiting(TraceStage),
}

/// See the module. Times are microseconds on the monotonic clock.
#[derive(Default)]
pub(crate) struct Tracing {
    /// The last time in which the connection was not read, and why.
    pause: Option<(TraceStage, Range<u64>)>,
    /// When it was read again, which may be later than planned.
    resumed_us: u64,
    /// The last request that took several receives, with the time of the first.
    received_in_parts: Option<(SlotId, u64)>,
    requests: VecDeque<Request>,
    responses: Vec<Response>,
    /// When the sender last had no operation in flight, or ended a wait.
    sender_idle_us: u64,
}

struct Request {
    slot: SlotId,
    timeline: Timeline,
    milestones: Awaited,
    phase: Phase,
}

/// Lets the owners forget a request when it ends, in whatever way.
struct Awaited(Arc<Milestones>);

impl Drop for Awaited {
    fn drop(&mut self) {
        self.0.end();
    }
}

struct Response {
    slot: SlotId,
    timeline: Timeline,
    answered_us: u64,
    /// When it went to the sender.
    dequeued_us: Option<u64>,
    read_us: u64,
    blocked_us: u64,
    /// Its last part, and the time as of which that is written.
    trailer: Bytes,
    written_us: u64,
}

impl Connection {
    /// Turns tracing on, if it is not.
    pub(crate) fn tracing(&mut self) -> &mut Tracing {
        self.tracing.get_or_insert_default()
    }
}

impl Tracing {
    /// No request is read in that time, which may lie ahead.
    pub(crate) fn pause(&mut self, stage: TraceStage, mut time: Range<u64>) {
        if let Some((_, earlier)) = self.pause.take().filter(|it| it.0 == stage)
            && earlier.end >= time.start
        {
            time = earlier.start..earlier.end.max(time.end);
        }
        self.resumed_us = time.end;
        self.pause = Some((stage, time));
    }

    /// A hold that was to last until `planned_us` has ended.
    pub(super) fn resume(&mut self, planned_us: u64, now_us: u64) {
        if self.resumed_us == planned_us {
            self.resumed_us = now_us;
        }
    }

    pub(super) fn receive_in_parts(&mut self, slot: SlotId, since_us: u64) {
        self.received_in_parts = Some((slot, since_us));
    }

    /// Traces a request that has waited for its handler during `queued`.
    pub(crate) fn begin(&mut self, slot: SlotId, from: ReturnTo, queued: Range<u64>, phase: Phase) {
        let receiving_us = self.received_in_parts.filter(|it| it.0 == slot);
        let first_us = receiving_us.map_or(queued.start, |it| it.1.min(queued.start));
        let has_waited = first_us <= self.resumed_us + PAUSE_SLACK_US;
        let pause = (self.pause.clone()).filter(|(_, time)| has_waited && time.end <= queued.end);
        let start_us = pause
            .as_ref()
            .map_or(first_us, |it| it.1.start.min(first_us));
        let mut timeline = Timeline::new(from.shard, start_us, queued.start);
        if let Some((stage, time)) = pause {
            timeline.extend(TraceStage::Queue, time.start);
            timeline.extend(stage, time.end);
            timeline.extend(TraceStage::Queue, self.resumed_us.min(queued.end));
        }
        timeline.extend(TraceStage::Socket, queued.start);
        timeline.extend(TraceStage::Queue, queued.end);
        self.requests.push_back(Request {
            slot,
            timeline,
            milestones: Awaited(Arc::new(Milestones::new(from))),
            phase,
        });
    }

    /// Where the owners of its partitions note their progress, if the request is traced.
    pub(crate) fn milestones(&self, slot: SlotId) -> Option<&Arc<Milestones>> {
        let request = self.requests.iter().find(|it| it.slot == slot)?;
        Some(&request.milestones.0)
    }

    pub(crate) fn enter(&mut self, slot: SlotId, phase: Phase, now_us: u64) {
        if let Some(request) = self.requests.iter_mut().find(|it| it.slot == slot)
            && request.phase != phase
        {
            request.end_phase(now_us);
            request.phase = phase;
        }
    }

    /// A response with an error may have other tagged fields, and gets no trace.
    pub(crate) fn discard(&mut self, slot: SlotId) {
        self.requests.retain(|it| it.slot != slot);
    }

    /// Puts the request's trace in the place of its response's empty tagged fields.
    #[cold]
    #[inline(never)]
    pub(super) fn attach(&mut self, slot: SlotId, reply: &mut Reply, now_us: u64) {
        let at = self.requests.iter().position(|it| it.slot == slot);
        let Some(mut request) = at.and_then(|at| self.requests.remove(at)) else {
            return;
        };
        request.end_phase(now_us);
        let trailer = Bytes::from(request.timeline.with_response([0; 4]).encode());
        if replace_tagged_fields(reply, &trailer).is_some() {
            self.responses.push(Response {
                slot,
                answered_us: now_us.max(request.timeline.end_us()),
                timeline: request.timeline,
                dequeued_us: None,
                read_us: 0,
                blocked_us: 0,
                trailer,
                written_us: now_us,
            });
        }
    }

    /// The sender has waited for a read or for the socket.
    #[cold]
    #[inline(never)]
    pub(super) fn end_wait(&mut self, stage: TraceStage, now_us: u64) {
        let time = std::mem::replace(&mut self.sender_idle_us, now_us)..now_us;
        for response in &mut self.responses {
            let since_us = response.dequeued_us.unwrap_or(u64::MAX).max(time.start);
            let waited_us = time.end.saturating_sub(since_us);
            match stage {
                TraceStage::DiskRead => response.read_us += waited_us,
                _ => response.blocked_us += waited_us,
            }
        }
    }

    /// Brings the traces up to date that the sender has yet to take. It has the responses before `first_kept`.
    #[cold]
    #[inline(never)]
    pub(super) fn refresh(&mut self, sender: &mut Sender, first_kept: SlotId, now_us: u64) {
        if !sender.in_flight() {
            self.sender_idle_us = now_us;
        }
        self.responses.retain_mut(|response| {
            if response.slot >= first_kept {
                return true;
            }
            let earliest_us = now_us.max(response.answered_us);
            let dequeued_us = *response.dequeued_us.get_or_insert(earliest_us);
            let Some(queued) = sender.find_untaken(&response.trailer) else {
                return false;
            };
            if std::mem::replace(&mut response.written_us, now_us) != now_us {
                let (read_us, blocked_us) = (response.read_us, response.blocked_us);
                let trace = response.timeline.with_response([
                    dequeued_us - response.answered_us,
                    read_us,
                    blocked_us,
                    now_us.saturating_sub(dequeued_us + read_us + blocked_us),
                ]);
                response.trailer = Bytes::from(trace.encode());
                queued.clone_from(&response.trailer);
            }
            true
        });
    }
}

impl Request {
    fn end_phase(&mut self, now_us: u64) {
        match self.phase {
            Phase::Producing => self.timeline.end_produce(&self.milestones.0, now_us),
            Phase::LookingUp => self.timeline.end_lookup(&self.milestones.0, now_us),
            Phase::Waiting(stage) => self.timeline.end_wait(stage, now_us),
        }
    }
}

/// The reply must have no tagged fields. Its last byte does not prove that, but only errors bring any.
///
/// Leaves the reply as it is and returns `None` if it is empty, or would grow beyond the largest frame.
fn replace_tagged_fields(reply: &mut Reply, fields: &Bytes) -> Option<()> {
    const SIZE_BYTES: usize = size_of::<i32>();
    let size = (reply.len() + fields.len() as u64).checked_sub(SIZE_BYTES as u64 + 1)?;
    let size = i32::try_from(size).ok()?;
    let (Part::Bytes(first), Part::Bytes(last)) = (reply.parts.first()?, reply.parts.last()?)
    else {
        return None;
    };
    if first.len() <= SIZE_BYTES || last.last() != Some(&0) {
        return None;
    }
    if let Some(Part::Bytes(last)) = reply.parts.last_mut() {
        last.truncate(last.len() - 1);
    }
    if let Some(Part::Bytes(first)) = reply.parts.first_mut() {
        first.advance(SIZE_BYTES);
    }
    let size = Bytes::copy_from_slice(&size.to_be_bytes());
    reply.parts.reserve(2);
    reply.parts.insert(0, Part::Bytes(size));
    reply.parts.push(Part::Bytes(fields.clone()));
    Some(())
}
