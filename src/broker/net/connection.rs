//! One connection: completions in, operations and frames out. How to drive it stands in the module's
//! page ([`super`]).
//!
//! Requests take effect in the order in which they came: the next one is handed out when those before it
//! are answered, or when it and they are produces.
//!
//! Reading stops (so that TCP pushes the peer back) while its next frame waits for that or for the budget, while
//! `PIPELINED_REQUESTS_MAX` requests and replies are open, and while `UNSENT_BYTES_MAX` of replies wait
//! for it to read them.
//!
//! How it ends:
//! - `close`, an error of the socket, the timeouts: at once; what was owed is dropped.
//! - The peer's end of stream, `drain`, `refuse`, an impossible length: no new requests; what was
//!   asked before is answered; then it is closed. (Kafka reads one request at a time, so it too has
//!   answered what came before the offending bytes.)
//!
//! Invariant: once closed, it holds no byte of the budget, and it is finished when its last operation
//! has completed. (Pieces of its requests may then still be in the hands of an append that is in
//! flight; the request that waits for it has taken over their reservation.)

mod admission;
mod secure;
mod stream;
mod traces;

pub(crate) use self::traces::{Phase, Tracing};

use self::admission::Body;
use self::secure::PendingLogin;
use super::budget::{Budget, Reservation};
use super::disconnect::Disconnect;
use super::frames::{BadLength, LENGTH_BYTES, is_produce, whole_frame};
use super::link::Link;
use super::pool::Pool;
use super::replies::{Reply, SlotId, Slots};
use super::sender::ColdMode;
use crate::cost::UnreadResponse;
use crate::io::{Interest, Operation, Outcome, Pieces, Socket, Task, Token};
use crate::limits::{PIPELINED_REQUESTS_MAX, UNSENT_BYTES_MAX};
use crate::metrics::{Meter, Requests, WaitFor};
use crate::types::Now;
use bytes::{Buf, BytesMut};
use millstream_formats::internal::TraceStage;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;

/// What a connection works with during one call: lent by its event loop.
pub struct ConnectionContext<'a, T: Task> {
    /// The time.
    pub now: Now,
    /// Since when the events of this round have been there, microseconds of the monotonic clock.
    pub came_us: u64,
    /// The shard's pieces.
    pub pool: &'a mut Pool,
    /// The shard's byte budget.
    pub budget: &'a mut Budget,
    /// The shard's figures.
    pub metrics: &'a mut Requests,
    /// To be submitted.
    pub operations: &'a mut Vec<(Token, Operation<T>)>,
    /// To be answered.
    pub frames: &'a mut Vec<Frame>,
}

/// A whole request.
#[derive(Debug)]
pub struct Frame {
    /// The connection that it came from.
    pub connection: u64,
    /// Where its reply belongs.
    pub slot: SlotId,
    /// Its bytes, without the four of the length.
    pub pieces: Pieces,
    /// When its socket became readable, microseconds of the monotonic clock.
    pub came_us: u64,
}

/// What the configuration says about connections.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionSettings {
    /// Bytes of the largest request, `socket.request.max.bytes`.
    pub request_bytes_max: usize,
    /// Microseconds without a byte after which a connection is closed, `connections.max.idle.ms`.
    pub idle_us: Option<u64>,
    /// How ranges of files that are not in the page cache are sent.
    pub cold_mode: ColdMode,
}

/// A connection to a client or another broker.
pub struct Connection {
    id: u64,
    peer: SocketAddr,
    settings: ConnectionSettings,
    link: Link,
    login: Option<Box<PendingLogin>>,
    body: Option<Body>,
    slots: Slots,
    unread: Option<Box<UnreadResponse>>,
    /// Set on a stream: the most bytes that may wait for its peer.
    stream_unsent_max: Option<NonZeroUsize>,
    /// Reading stops while so many bytes of replies in memory wait for the peer.
    unsent_bytes_max: usize,
    /// In the budget's line.
    parked: bool,
    /// Its last frame that came in parts took long, so it may not use the budget's reserve.
    is_slow: bool,
    /// No new requests until it has migrated to another shard.
    is_paused: bool,
    /// No new requests until then: the peer is over its quota.
    held_until_us: Option<u64>,
    /// No new requests; closed when all is answered.
    ending: Option<Disconnect>,
    closed: Option<Disconnect>,
    /// Slots from here on are refused; their replies are dropped.
    refused_from: SlotId,
    active_us: u64,
    /// When the socket last became readable: what is received from then on came at that time.
    readable_us: u64,
    /// Its next request waits for the response to an earlier one.
    awaits_turn: bool,
    /// When such a wait last ended. Requests count as having arrived no earlier, as in Kafka, which reads one at a time.
    turn_us: u64,
    /// When its last wait for request memory began.
    parked_us: u64,
    /// When its sender's last read ended.
    read_us: u64,
    tracing: Option<Box<Tracing>>,
}

/// Why no more frames can be cut.
#[derive(PartialEq, Eq)]
enum Stop {
    NeedsBytes,
    MustWait,
}

impl Connection {
    /// A connection that was accepted. `id` is its token's, never used twice.
    pub fn new(
        id: u64,
        socket: Socket,
        peer: SocketAddr,
        settings: ConnectionSettings,
        now: Now,
    ) -> Connection {
        Connection {
            id,
            peer,
            settings,
            link: Link::new(socket, settings.cold_mode),
            login: None,
            body: None,
            slots: Slots::default(),
            unread: None,
            stream_unsent_max: None,
            unsent_bytes_max: UNSENT_BYTES_MAX,
            parked: false,
            is_slow: false,
            is_paused: false,
            held_until_us: None,
            ending: None,
            closed: None,
            refused_from: SlotId(u64::MAX),
            active_us: now.monotonic_us,
            readable_us: now.monotonic_us,
            awaits_turn: false,
            turn_us: 0,
            parked_us: 0,
            read_us: 0,
            tracing: None,
        }
    }

    /// Begins to read.
    pub fn start<T: Task>(&mut self, context: &mut ConnectionContext<'_, T>) {
        self.proceed(context);
    }

    /// Takes the completion of one of its operations.
    pub fn handle<T: Task>(
        &mut self,
        outcome: Outcome<T::Outcome>,
        context: &mut ConnectionContext<'_, T>,
    ) {
        let now_us = context.now.monotonic_us;
        let metrics = &mut *context.metrics;
        let sent = match outcome {
            Outcome::Ready(Interest::Readable) => {
                self.link.readable();
                self.readable_us = context.came_us;
                // What it waited for has come, and nothing else has: unless it may not go on, it receives.
                if self.closed.is_none() && self.ending.is_none() && self.may_admit() {
                    return self.read_more(context);
                }
                Ok(0)
            }
            Outcome::Received { buffers, result } => self.received(buffers, result, context),
            Outcome::Ready(Interest::Writable) => {
                metrics.socket_writable(self.id, now_us);
                if let Some(tracing) = &mut self.tracing {
                    tracing.end_wait(TraceStage::FullSocket, now_us);
                }
                self.link.writable().map(|()| 0).map_err(Disconnect::from)
            }
            Outcome::Sent(result) => self.link.sent(result, metrics, now_us),
            Outcome::SentFile(result) => self.link.sender.sent_file(result, metrics, now_us),
            Outcome::Read { buffer, result } => {
                self.record_read(metrics, now_us);
                let ended = self
                    .link
                    .sender
                    .read_ended(buffer, result, context.pool, metrics);
                ended.map(|()| 0)
            }
            Outcome::Filled(result) => {
                self.record_read(metrics, now_us);
                self.link.sender.filled(result, metrics).map(|()| 0)
            }
            Outcome::Drained { pipe, result } => {
                self.link.sender.drained(pipe, result, metrics, now_us)
            }
            Outcome::ShutDown => {
                self.link.was_shut_down();
                Ok(0)
            }
            Outcome::Done(outcome) => self.handshake_stepped(outcome, context).map(|()| 0),
            Outcome::Accepted(_) | Outcome::Connecting(_) | Outcome::Appended { .. } => {
                panic!("a connection asks for no such operation: {outcome:?}")
            }
        };
        match sent {
            Ok(0) => {}
            Ok(_) => self.active_us = context.now.monotonic_us,
            Err(why) => self.close(why, context),
        }
        self.proceed(context);
    }

    /// A read has ended. It began with a response, a send or the end of another read, so sends need not note the time.
    #[inline]
    fn record_read(&mut self, metrics: &mut Requests, now_us: u64) {
        let since_us = std::mem::replace(&mut self.read_us, now_us);
        let since_us = since_us.max(self.active_us).min(now_us);
        if metrics.waits.is_long(since_us, now_us) {
            metrics.waits.record(WaitFor::Read, since_us, now_us);
        }
        if let Some(tracing) = &mut self.tracing {
            tracing.end_wait(TraceStage::DiskRead, now_us);
        }
    }

    /// The budget has room for the frame that waits: called when [`Budget::next_admitted`] names this
    /// connection.
    pub fn handle_admitted<T: Task>(&mut self, context: &mut ConnectionContext<'_, T>) {
        assert!(self.parked, "connection {} was not in line", self.id);
        self.unpark(context);
        self.proceed(context);
        if !self.parked {
            // It may have had to stop for another reason: then it joins the line again later.
            context.budget.cancel(self.id);
        }
    }

    /// Answers a request, with nothing if it wants no reply (produce with acks=0). The reply leaves when
    /// those before it have, from the next [`Connection::proceed`] on.
    ///
    /// Panics if the request was answered before: our own mistake.
    pub fn reply(
        &mut self,
        slot: SlotId,
        mut reply: Reply,
        now: Now,
        metrics: &mut Requests,
        budget: &mut Budget,
    ) {
        if !self.awaits(slot) {
            return;
        }
        if let Some(tracing) = &mut self.tracing {
            tracing.attach(slot, &mut reply, now.monotonic_us);
        }
        let is_empty = reply.is_empty();
        let meter = self.slots.fill(slot, reply, now, budget);
        match is_empty {
            true => metrics.sent(meter, now.monotonic_us),
            false => metrics.counters.replies += 1,
        }
        self.active_us = now.monotonic_us;
    }

    /// A request's handler has begun; `meter` is what is measured of it. If it waits, hands over the bytes
    /// that it has of the budget, to be given back when its pieces are dropped: that is before it is
    /// answered for a long poll, and may be after the connection is gone for a produce.
    pub fn begun(&mut self, slot: SlotId, meter: Meter, waits: bool) -> Option<Reservation> {
        match self.awaits(slot) {
            true => self.slots.begun(slot, meter, waits),
            false => None,
        }
    }

    /// What is measured of a request that has begun and whose reply has not left.
    pub fn meter(&mut self, slot: SlotId) -> Meter {
        match self.awaits(slot) {
            true => self.slots.meter(slot),
            false => Meter::default(),
        }
    }

    /// Says that a request cannot be answered: what was asked before it is answered, it and what
    /// follows is dropped, and the connection is closed.
    pub fn refuse<T: Task>(
        &mut self,
        slot: SlotId,
        why: Disconnect,
        context: &mut ConnectionContext<'_, T>,
    ) {
        if !self.awaits(slot) {
            return;
        }
        self.refused_from = slot;
        self.slots.truncate(slot, context.budget);
        self.ending = None;
        self.end(why, context);
        self.proceed(context);
    }

    /// Begins no more requests until that time, microseconds of the monotonic clock: what the peer
    /// sends meanwhile stays in the socket (KIP-219). Answers leave as ever.
    pub fn hold_back(&mut self, until_us: u64) {
        self.held_until_us = self.held_until_us.max(Some(until_us));
    }

    /// Sets after how much silence it is closed, in microseconds.
    pub(crate) fn set_idle_us(&mut self, idle_us: Option<u64>) {
        self.settings.idle_us = idle_us;
    }

    /// Its next response counts against the broker's memory for large responses.
    pub(crate) fn watch_unread(&mut self, unread: UnreadResponse) {
        self.unread = Some(Box::new(unread));
    }

    /// Goes on reading while one response with so many bytes in memory waits for the peer.
    pub(crate) fn keep_reading_during(&mut self, response_bytes: usize) {
        self.unsent_bytes_max = UNSENT_BYTES_MAX + response_bytes;
    }

    /// Whether it has received bytes beyond the requests that it has handed out.
    pub(crate) fn has_buffered_input(&self) -> bool {
        !self.link.frames.is_empty()
    }

    /// Admits no more requests, so that the connection becomes quiescent when the next one arrives.
    pub(crate) fn pause(&mut self) {
        self.is_paused = true;
    }

    /// Whether it is open and has no request, response, reservation or operation: it can migrate to another shard.
    pub(crate) fn is_quiescent(&self) -> bool {
        self.closed.is_none()
            && self.ending.is_none()
            && self.body.is_none()
            && !self.parked
            && self.slots.len() + self.link.sender.replies() == 0
            && !self.link.in_flight()
            && !self.link.has_tls_output()
    }

    /// Ends the pause, under the id that its new shard gives it.
    pub(crate) fn resume_as(&mut self, id: u64) {
        (self.id, self.is_paused) = (id, false);
    }

    /// Takes no more requests, answers those it has, then closes.
    pub fn drain<T: Task>(&mut self, why: Disconnect, context: &mut ConnectionContext<'_, T>) {
        if self.is_stream() {
            self.close(why, context);
        } else if self.closed.is_none() {
            self.end(why, context);
            self.proceed(context);
        }
    }

    /// Closes at once. Everything it holds is given back; replies that come later are dropped.
    pub fn close<T: Task>(&mut self, why: Disconnect, context: &mut ConnectionContext<'_, T>) {
        if self.closed.is_some() {
            return;
        }
        self.end(why, context);
        self.slots.clear(context.budget);
        if let Some(operation) = self.link.stop_sending() {
            self.submit(operation, context);
        }
        self.closed = self.ending.take();
        let operation = self.link.shut_down();
        self.submit(operation, context);
    }

    /// Whether `handle_timeout` may be due sooner than it was last time: only what is not idleness comes nearer.
    #[inline]
    pub fn may_hurry(&self) -> bool {
        self.body.is_some() || self.held_until_us.is_some() || self.unread.is_some()
    }

    /// When `handle_timeout` is next due, in microseconds of the monotonic clock.
    pub fn poll_timeout(&self) -> Option<u64> {
        if self.closed.is_some() {
            return None;
        }
        let slow = self.body.as_ref().map(|body| body.check_us);
        let login = self.login.as_ref().map(|login| login.deadline_us);
        let unread = self.unread.as_ref().map(|unread| unread.due_us);
        let all = [slow, login, unread, self.idle_at_us(), self.held_until_us];
        let due_us = all.map(|at| at.unwrap_or(u64::MAX)).into_iter().min();
        due_us.filter(|due_us| *due_us < u64::MAX)
    }

    /// Closes it if it is idle, or too slow while others wait. Harmless when called early.
    pub fn handle_timeout<T: Task>(&mut self, context: &mut ConnectionContext<'_, T>) {
        let now_us = context.now.monotonic_us;
        if self.poll_timeout().is_none_or(|due_us| due_us > now_us) {
            return;
        }
        if self
            .login
            .as_ref()
            .is_some_and(|login| login.deadline_us <= now_us)
        {
            return self.close(self.login_timed_out(), context);
        }
        if let Some(unread) = self
            .unread
            .as_mut()
            .filter(|unread| unread.due_us <= now_us)
        {
            let unsent_bytes = self.link.sender.unsent_bytes();
            if unsent_bytes == 0 {
                self.unread = None;
            } else if let Err(why) = unread.check(unsent_bytes, now_us) {
                return self.close(Disconnect::Refused(why), context);
            }
        }
        if let Some(until_us) = self.held_until_us.take_if(|until_us| *until_us <= now_us) {
            if let Some(tracing) = &mut self.tracing {
                tracing.resume(until_us, now_us);
            }
            // Its idleness counts from here, and what it has sent meanwhile has waited for this.
            self.active_us = now_us;
            self.readable_us = now_us;
            self.proceed(context);
            return;
        }
        if self.idle_at_us().is_some_and(|due_us| due_us <= now_us) {
            let why = match self.link.sender.replies() {
                0 => Disconnect::Idle,
                _ => Disconnect::Stalled,
            };
            return self.close(why, context);
        }
        if self.is_too_slow(now_us, context.budget) {
            self.close(Disconnect::TooSlow, context);
        }
    }

    /// Whether it is closed and nothing of it is in flight: it may be dropped.
    pub fn is_finished(&self) -> bool {
        self.closed.is_some() && !self.link.in_flight()
    }

    /// Why it was closed, once it was.
    pub fn disconnect(&self) -> Option<&Disconnect> {
        self.closed.as_ref()
    }

    /// Whether this request still wants an answer: frames behind a refused one, or of a closed
    /// connection, need not be looked at.
    pub fn awaits(&self, slot: SlotId) -> bool {
        self.closed.is_none() && slot < self.refused_from
    }

    /// Its number, that of its tokens.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The other end.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Requests handed out and not answered.
    pub fn requests_waiting(&self) -> usize {
        self.slots.waiting()
    }

    /// Responses that are ready and have not left as a whole.
    pub(crate) fn responses_waiting(&self) -> usize {
        self.slots.len() - self.slots.waiting() + self.link.sender.replies()
    }

    /// Does whatever can be done now: to be called when its requests have been answered.
    pub fn proceed<T: Task>(&mut self, context: &mut ConnectionContext<'_, T>) {
        if self.closed.is_some() || self.is_at_rest() {
            return;
        }
        while let Some((reply, meter)) = self.slots.next() {
            (context.metrics).record_dequeue(meter, context.now.monotonic_us);
            self.link.sender.push(reply, meter);
        }
        let stop = self.cut_frames(context);
        if self.link.end_of_stream && stop == Stop::NeedsBytes {
            self.end(Disconnect::PeerClosed, context);
        }
        if let Some(tracing) = &mut self.tracing {
            let now_us = context.now.monotonic_us;
            tracing.refresh(&mut self.link.sender, self.slots.first(), now_us);
        }
        if let Some(operation) = self.link.next_send(context.pool) {
            if matches!(operation, Operation::Poll { .. }) {
                (context.metrics).socket_full(self.id, context.now.monotonic_us);
            }
            self.submit(operation, context);
        }
        let sender = &self.link.sender;
        let owes = self.slots.len() + sender.replies() > 0 || sender.in_flight();
        if !owes
            && self.ending.is_some()
            && !self.link.has_tls_output()
            && let Some(why) = self.ending.take()
        {
            return self.close(why, context);
        }
        if !self.link.is_reading() && stop == Stop::NeedsBytes && self.ending.is_none() {
            self.read_more(context);
        }
    }

    /// Whether it waits for bytes and has nothing to send. While it waits for bytes there is no frame to be cut:
    /// none was when it began to, and nothing has come since.
    fn is_at_rest(&self) -> bool {
        self.link.is_reading()
            && self.ending.is_none()
            && self.link.sender.replies() == 0
            && !self.link.sender.in_flight()
            && !self.slots.is_next_ready()
            && !self.link.has_tls_output()
    }

    /// Hands out the frames that are there.
    #[inline(always)]
    fn cut_frames<T: Task>(&mut self, context: &mut ConnectionContext<'_, T>) -> Stop {
        let has_none = self.link.frames.is_empty() && self.body.is_none();
        if has_none && !self.parked && self.ending.is_none() && self.may_admit() {
            return Stop::NeedsBytes;
        }
        self.cut_what_came(context)
    }

    /// The same, where there is something, or something is in the way: admits one after the other.
    #[inline(never)]
    fn cut_what_came<T: Task>(&mut self, context: &mut ConnectionContext<'_, T>) -> Stop {
        while self.ending.is_none() && !self.parked {
            if self.body.is_some() {
                match self.take_body(context) {
                    Some((pieces, reservation)) => self.hand_out(pieces, reservation, context),
                    None if !self.parked => return Stop::NeedsBytes,
                    None => {}
                }
                continue;
            }
            if !self.may_admit() {
                return Stop::MustWait;
            }
            let length_max = self.settings.request_bytes_max;
            match self.link.frames.next_length(length_max) {
                Ok(None) => return Stop::NeedsBytes,
                Ok(Some(length))
                    if !self
                        .slots
                        .is_turn_of(|| self.link.frames.is_produce_next(length)) =>
                {
                    self.awaits_turn = true;
                    return Stop::MustWait;
                }
                Ok(Some(length)) => {
                    if self.awaits_turn {
                        let now_us = context.now.monotonic_us;
                        (self.awaits_turn, self.turn_us, self.readable_us) =
                            (false, now_us, now_us);
                    }
                    self.begin_body(length, context);
                }
                // After SaslHandshake v0, a client of GSSAPI may send an empty token as a frame.
                Err(BadLength(0)) if self.is_logging_in() => {
                    if !self.slots.is_turn_of(|| false) {
                        return Stop::MustWait;
                    }
                    self.begin_body(0, context);
                }
                Err(BadLength(length)) => self.end(self.bad_length(length), context),
            }
        }
        Stop::MustWait
    }

    /// Whether another request may be begun, as far as those before it are concerned.
    fn may_admit(&self) -> bool {
        self.held_until_us.is_none()
            && !self.is_paused
            && (self.slots.len() + self.link.sender.replies() < PIPELINED_REQUESTS_MAX
                && self.link.sender.unsent_bytes() < self.unsent_bytes_max
                || self.is_stream())
    }

    fn read_more<T: Task>(&mut self, context: &mut ConnectionContext<'_, T>) {
        let operation = self.link.next_receive(context.pool);
        self.submit(operation, context);
    }

    /// Takes what a receive brought.
    fn received<T: Task>(
        &mut self,
        mut buffers: Vec<BytesMut>,
        result: io::Result<usize>,
        context: &mut ConnectionContext<'_, T>,
    ) -> Result<usize, Disconnect> {
        let result = self.link.received(result);
        let is_over = self.closed.is_some() || self.ending.is_some();
        let count = match result {
            Ok(count) if count > 0 && !is_over => count,
            Err(error) if !is_over => {
                context.pool.give_back(buffers);
                return Err(Disconnect::Broken(error));
            }
            _ => {
                context.pool.give_back(buffers);
                return Ok(0);
            }
        };
        context.metrics.counters.bytes_received += count as u64;
        context.metrics.counters.receives += 1;
        if let Some(arrival_us) = self.link.take_arrival_us() {
            self.readable_us = arrival_us.max(self.turn_us).min(context.now.monotonic_us);
        }
        if self.link.uses_tls() {
            return self.received_ciphertext(buffers, context).map(|()| count);
        }
        if self.take_whole(&mut buffers, context) {
            context.pool.give_back(buffers);
            return Ok(count);
        }
        self.link.keep(&mut buffers);
        context.pool.give_back(buffers);
        self.cut_frames(context);
        self.link.frames.settle(count);
        Ok(count)
    }

    /// Most receives bring one request and nothing else: hands it out as it is, if nothing is in the way.
    #[inline]
    fn take_whole<T: Task>(
        &mut self,
        buffers: &mut [BytesMut],
        context: &mut ConnectionContext<'_, T>,
    ) -> bool {
        let [buffer] = buffers else { return false };
        let has_none = self.link.frames.is_empty() && self.body.is_none();
        let is_free = has_none && !self.parked && self.ending.is_none() && self.may_admit();
        let Some(length) = whole_frame(buffer).filter(|_| is_free) else {
            return false;
        };
        let is_turn = self
            .slots
            .is_turn_of(|| is_produce(length, |at| buffer[LENGTH_BYTES + at]));
        if length > self.settings.request_bytes_max || !is_turn {
            return false;
        }
        let Some(reservation) = context.budget.reserve(self.id, length) else {
            return false;
        };
        let mut frame = buffer.split();
        frame.advance(LENGTH_BYTES);
        self.link.usual_bytes = LENGTH_BYTES + length;
        self.hand_out(frame.into(), reservation, context);
        true
    }

    fn hand_out<T: Task>(
        &mut self,
        pieces: Pieces,
        reservation: Reservation,
        context: &mut ConnectionContext<'_, T>,
    ) {
        context.metrics.counters.frames += 1;
        let slot = if self.is_stream() {
            context.budget.release(reservation);
            SlotId(0)
        } else {
            let is_produce = is_produce(pieces.len(), |at| pieces.byte_at(at));
            self.slots.open(reservation, is_produce)
        };
        context.frames.push(Frame {
            connection: self.id,
            slot,
            pieces,
            came_us: self.readable_us,
        });
    }

    /// Begins no more requests. The first reason stands.
    fn end<T: Task>(&mut self, why: Disconnect, context: &mut ConnectionContext<'_, T>) {
        self.link.frames.clear();
        if let Some(body) = self.body.take() {
            context.budget.release(body.reservation);
        }
        context.budget.cancel(self.id);
        if std::mem::take(&mut self.parked) {
            (context.metrics).end_memory_wait(self.id, context.now.monotonic_us);
        }
        self.ending.get_or_insert(why);
    }

    /// When it counts as idle. What it asked and the broker has not answered is not its idleness; a
    /// reply that it does not take is.
    fn idle_at_us(&self) -> Option<u64> {
        let idle_us = self.settings.idle_us?;
        let waits_for_us = self.slots.waiting() > 0 || self.parked || self.held_until_us.is_some();
        (!waits_for_us).then_some(self.active_us + idle_us)
    }

    fn submit<T: Task>(&self, operation: Operation<T>, context: &mut ConnectionContext<'_, T>) {
        context
            .operations
            .push((Token::Connection(self.id), operation));
    }
}

#[cfg(test)]
mod tests;
