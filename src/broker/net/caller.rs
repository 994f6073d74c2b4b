//! A connection that asks: begun by this broker, to another broker or to a controller. How to drive it stands in
//! the module's page ([`super`]).
//!
//! Requests leave at once. Their answers are handed out in the order of the requests, which Kafka promises. Of what
//! it carries it knows only the correlation id that each answer begins with.
//!
//! It ends when no connection comes about in time, when an answer is late, when the peer closes, when an answer is
//! too long or belongs to another request, and when it is closed. It says so once, with [`Heard::Ended`], and
//! forgets the requests that have no answer. To try again takes another caller.
//!
//! Invariants:
//! - An answer is taken from the budget before it is read, unless it is so short that it has come already.
//! - Once ended, it holds no byte of the budget, and it is finished when its last operation has completed.

use super::budget::{Budget, Reservation};
use super::frames::{BadLength, LENGTH_BYTES};
use super::hangup::Hangup;
use super::link::Link;
use super::pool::Pool;
use super::replies::{Part, Parts, Reply};
use super::sender::ColdMode;
use super::transfer_time::TransferTime;
use crate::io::{Interest, Operation, Outcome, Pieces, Socket, Task, Token};
use crate::limits::UNADMITTED_BYTES_MAX;
use crate::metrics::{Meter, Requests};
use crate::types::Now;
use bytes::{Bytes, BytesMut};
use millstream_auth::tls::TlsSession;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;

/// A stream ends if its peer leaves more bytes unread.
const STREAM_UNSENT_BYTES_MAX: usize = 8 << 20;

/// The interval of [`Caller::take_slow_progress`], in microseconds. A leader checks its followers every second.
const PROGRESS_INTERVAL_US: u64 = 500_000;

/// What a caller works with during one call: lent by its event loop.
pub struct CallerContext<'a, T: Task> {
    /// The time.
    pub now: Now,
    /// The shard's pieces.
    pub pool: &'a mut Pool,
    /// The bytes that answers may take. Not the budget of the clients' requests: in that line answers would wait
    /// for slow clients.
    pub budget: &'a mut Budget,
    /// Where its bytes are counted.
    pub metrics: &'a mut Requests,
    /// To be submitted.
    pub operations: &'a mut Vec<(Token, Operation<T>)>,
    /// What callers have heard, each by its id.
    pub heard: &'a mut Vec<(u64, Heard)>,
}

/// What a caller hears of its peer.
#[derive(Debug)]
pub enum Heard {
    /// The connection stands.
    Connected,
    /// The answer to the oldest request that had none.
    Answer {
        /// The number of the request.
        correlation: i32,
        /// The response without its size, header included.
        frame: Pieces,
        /// Its bytes in the budget, to be released when the frame is dropped.
        reservation: Reservation,
    },
    /// It is over, and no other answer comes.
    Ended(Hangup),
}

/// What the configuration says about callers.
#[derive(Clone, Copy, Debug)]
pub struct CallerSettings {
    /// Microseconds until the connection must stand, `socket.connection.setup.timeout.ms`.
    pub connect_us: u64,
    /// Microseconds that a peer may take for an answer, `request.timeout.ms`.
    pub request_timeout_us: u64,
    /// Bytes of the largest answer.
    pub response_bytes_max: usize,
}

/// A connection to another broker, on which this one asks.
pub struct Caller {
    id: u64,
    address: SocketAddr,
    settings: CallerSettings,
    stage: Stage,
    /// There as soon as there is a socket.
    link: Option<Link>,
    /// The TLS session, until the link takes it.
    tls: Option<TlsSession>,
    /// Requests from before that.
    early: Vec<Reply>,
    /// Requests without an answer, the oldest first.
    asked: VecDeque<Asked>,
    /// The bytes of the answer that is being read.
    admitted: Option<Reservation>,
    /// In the budget's line.
    parked: bool,
    connect_by_us: u64,
    /// See [`Caller::begin_stream`].
    is_stream: bool,
    /// From when on further bytes of the answer that is being read count as slow progress.
    progress_due_us: u64,
    has_slow_progress: bool,
    transfer_time: TransferTime,
}

/// A request without an answer.
struct Asked {
    correlation: i32,
    due_us: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Not begun.
    New,
    /// Waits for a socket.
    Opening,
    /// Waits until the connection stands.
    Connecting,
    /// Performs the TLS handshake.
    Handshaking,
    Standing,
    /// Over, and waits for a socket that it no longer wants.
    EndedOpening,
    Ended,
}

impl Caller {
    /// A caller of that peer. `id` is its token's, never used twice.
    pub fn new(id: u64, address: SocketAddr, settings: CallerSettings, now: Now) -> Caller {
        Caller {
            id,
            address,
            settings,
            stage: Stage::New,
            link: None,
            tls: None,
            early: Vec::new(),
            asked: VecDeque::new(),
            admitted: None,
            parked: false,
            connect_by_us: now.monotonic_us + settings.connect_us,
            is_stream: false,
            progress_due_us: 0,
            has_slow_progress: false,
            transfer_time: TransferTime::default(),
        }
    }

    /// Uses TLS if there is a session. The connection then stands when the handshake is complete.
    pub(crate) fn with_tls(self, tls: Option<TlsSession>) -> Caller {
        Caller { tls, ..self }
    }

    /// Begins to connect.
    pub fn start<T: Task>(&mut self, context: &mut CallerContext<'_, T>) {
        assert_eq!(self.stage, Stage::New, "caller {} begins once", self.id);
        self.stage = Stage::Opening;
        let address = self.address;
        self.submit(Operation::Connect { address }, context);
    }

    /// Sends a request, given as a whole frame with its size. Before the connection stands it is kept; after the
    /// end it is dropped.
    pub fn ask<T: Task>(
        &mut self,
        parts: SmallVec<[Bytes; 2]>,
        correlation: i32,
        context: &mut CallerContext<'_, T>,
    ) {
        if self.is_over() {
            return;
        }
        self.asked.push_back(Asked {
            correlation,
            due_us: context.now.monotonic_us + self.settings.request_timeout_us,
        });
        let request = Reply::from(parts.into_iter().map(Part::Bytes).collect::<Parts>());
        match &mut self.link {
            Some(link) => link.sender.push(request, Meter::default()),
            None => self.early.push(request),
        }
        self.proceed(context);
    }

    /// From now on the peer sends frames without requests. Each is heard as an answer. That much silence ends the stream.
    pub(crate) fn begin_stream(&mut self, now: Now, silence_us: u64) {
        self.settings.request_timeout_us = silence_us;
        self.is_stream = true;
        self.asked.push_back(Asked {
            correlation: 0,
            due_us: now.monotonic_us + silence_us,
        });
    }

    /// Whether bytes have arrived of an answer that takes long, which is reported at intervals. The peer sees nothing of
    /// that progress, because socket buffers and proxies have taken the bytes long before.
    #[inline]
    pub(crate) fn take_slow_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_slow_progress) && self.admitted.is_some()
    }

    /// The bytes received so far, while it waits for the peer's response.
    pub(crate) fn progress(&self) -> Option<u64> {
        let is_waiting = self.stage == Stage::Standing && !self.parked && !self.asked.is_empty();
        let link = self.link.as_ref().filter(|_| is_waiting)?;
        Some(link.bytes_received)
    }

    /// The bytes received so far, and the microseconds in which a frame had arrived in part.
    pub(crate) fn transferred(&self) -> (u64, u64) {
        let bytes = self.link.as_ref().map_or(0, |link| link.bytes_received);
        (bytes, self.transfer_time.total_us())
    }

    /// When the attempt to connect began, in microseconds.
    pub(crate) fn started_us(&self) -> u64 {
        self.connect_by_us - self.settings.connect_us
    }

    /// Sends whole frames on a stream.
    pub(crate) fn send_frames<T: Task>(
        &mut self,
        frames: Bytes,
        context: &mut CallerContext<'_, T>,
    ) {
        if self.is_over() {
            return;
        }
        let sender = &mut self.link().sender;
        if sender.unsent_bytes() > STREAM_UNSENT_BYTES_MAX {
            return self.end(Hangup::AnswerLate, context);
        }
        sender.push(Reply::from(frames), Meter::default());
        self.proceed(context);
    }

    /// Takes the completion of one of its operations.
    pub fn handle<T: Task>(
        &mut self,
        outcome: Outcome<T::Outcome>,
        context: &mut CallerContext<'_, T>,
    ) {
        let result = match outcome {
            Outcome::Connecting(result) => self.opened(result, context),
            Outcome::Ready(Interest::Writable) => {
                let link = self.link();
                link.expect_bytes();
                link.writable().map_err(Hangup::from)
            }
            Outcome::Ready(Interest::Readable) => {
                self.link().readable();
                Ok(())
            }
            Outcome::Received { buffers, result } => {
                let result = self.received(buffers, result, context);
                let is_within_frame = self.admitted.is_some();
                (self.transfer_time).on_receive(context.now.monotonic_us, is_within_frame);
                result
            }
            Outcome::Sent(result) => {
                let now_us = context.now.monotonic_us;
                let sent = self.link().sent(result, context.metrics, now_us);
                sent.map(|_| ()).map_err(Hangup::from)
            }
            Outcome::ShutDown => {
                self.link().was_shut_down();
                Ok(())
            }
            Outcome::Done(outcome) => self.handshake_stepped(outcome, context),
            other => panic!("a caller asks for no such operation: {other:?}"),
        };
        self.go_on(result, context);
    }

    /// The budget has room for the answer that waits: called when [`Budget::next_admitted`] names this caller.
    pub fn handle_admitted<T: Task>(&mut self, context: &mut CallerContext<'_, T>) {
        assert!(self.parked, "caller {} was not in line", self.id);
        self.parked = false;
        // The peer was not read meanwhile, which is no fault of its.
        self.count_from(context.now);
        self.transfer_time.skip();
        let result = self.cut_answers(context);
        self.go_on(result, context);
    }

    /// Closes it at once.
    pub fn close<T: Task>(&mut self, context: &mut CallerContext<'_, T>) {
        self.end(Hangup::Closed, context);
    }

    /// When `handle_timeout` is next due, in microseconds of the monotonic clock.
    pub fn poll_timeout(&self) -> Option<u64> {
        match self.stage {
            Stage::Opening | Stage::Connecting | Stage::Handshaking => Some(self.connect_by_us),
            Stage::Standing if !self.parked => self.asked.front().map(|asked| asked.due_us),
            Stage::New | Stage::Standing | Stage::EndedOpening | Stage::Ended => None,
        }
    }

    /// Ends it if the connection or an answer is late. Harmless when called early.
    pub fn handle_timeout<T: Task>(&mut self, context: &mut CallerContext<'_, T>) {
        let now_us = context.now.monotonic_us;
        if self.poll_timeout().is_none_or(|due_us| due_us > now_us) {
            return;
        }
        let why = match self.stage {
            Stage::Standing => Hangup::AnswerLate,
            Stage::Handshaking => {
                Hangup::Unreachable(io::Error::other("the TLS handshake timed out"))
            }
            _ => Hangup::Unreachable(io::ErrorKind::TimedOut.into()),
        };
        self.end(why, context);
    }

    /// Whether it has ended and nothing of it is in flight.
    pub fn is_finished(&self) -> bool {
        self.stage == Stage::Ended && self.link.as_ref().is_none_or(|link| !link.in_flight())
    }

    /// Its number, that of its tokens.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The other end.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Requests without an answer.
    pub fn requests_waiting(&self) -> usize {
        self.asked.len()
    }

    fn is_over(&self) -> bool {
        matches!(self.stage, Stage::EndedOpening | Stage::Ended)
    }

    fn link(&mut self) -> &mut Link {
        let link = self.link.as_mut();
        link.expect("what has ended was an operation on its socket")
    }

    /// There is a socket, or none can be had.
    fn opened<T: Task>(
        &mut self,
        result: io::Result<Socket>,
        context: &mut CallerContext<'_, T>,
    ) -> Result<(), Hangup> {
        if self.stage == Stage::EndedOpening {
            // The socket closes with this.
            self.stage = Stage::Ended;
            return Ok(());
        }
        assert_eq!(self.stage, Stage::Opening);
        self.stage = Stage::Connecting;
        let mut link = Link::new(result.map_err(Hangup::Unreachable)?, ColdMode::default());
        if let Some(session) = self.tls.take() {
            link.enable_tls(session);
        }
        for request in self.early.drain(..) {
            link.sender.push(request, Meter::default());
        }
        let operation = link.await_connection();
        self.link = Some(link);
        self.submit(operation, context);
        Ok(())
    }

    /// A receive has ended. The first one tells whether the connection stands.
    fn received<T: Task>(
        &mut self,
        mut buffers: Vec<BytesMut>,
        result: io::Result<usize>,
        context: &mut CallerContext<'_, T>,
    ) -> Result<(), Hangup> {
        if self.is_stream && matches!(result, Ok(1..)) {
            self.count_from(context.now);
        }
        let now_us = context.now.monotonic_us;
        if self.admitted.is_some() && self.progress_due_us <= now_us && matches!(result, Ok(1..)) {
            (self.has_slow_progress, self.progress_due_us) = (true, now_us + PROGRESS_INTERVAL_US);
        }
        let is_over = self.is_over();
        let link = self.link();
        let result = link.received(result);
        if !is_over && link.uses_tls() {
            for buffer in &buffers {
                self.transfer_time.on_ciphertext(buffer);
            }
            self.link().feed_tls(buffers, context.pool);
            return self.received_ciphertext(result, context);
        }
        if !is_over {
            link.keep(&mut buffers);
        }
        context.pool.give_back(buffers);
        if is_over {
            return Ok(());
        }
        let is_first = self.stage == Stage::Connecting;
        let count = result.map_err(match is_first {
            true => Hangup::Unreachable,
            false => Hangup::Broken,
        })?;
        if is_first {
            self.on_connected(context);
        }
        if self.link().end_of_stream {
            return Err(Hangup::PeerClosed);
        }
        if count > 0 {
            context.metrics.counters.bytes_received += count as u64;
            context.metrics.counters.receives += 1;
            self.cut_answers(context)?;
            self.link().frames.settle(count);
        }
        Ok(())
    }

    fn on_connected<T: Task>(&mut self, context: &mut CallerContext<'_, T>) {
        self.stage = Stage::Standing;
        self.count_from(context.now);
        context.heard.push((self.id, Heard::Connected));
    }

    fn received_ciphertext<T: Task>(
        &mut self,
        result: io::Result<usize>,
        context: &mut CallerContext<'_, T>,
    ) -> Result<(), Hangup> {
        if self.stage == Stage::Standing {
            let count = result.map_err(Hangup::Broken)?;
            context.metrics.counters.bytes_received += count as u64;
            context.metrics.counters.receives += u64::from(count > 0);
            return self.decrypt(context);
        }
        result.map_err(Hangup::Unreachable)?;
        if self.link().end_of_stream {
            let cause = "the peer closed the connection during the TLS handshake: does it use TLS?";
            return Err(Hangup::Unreachable(io::Error::other(cause)));
        }
        self.stage = Stage::Handshaking;
        if let Some(step) = self
            .link()
            .begin_handshake_step(None, context.now.monotonic_us)
        {
            self.submit(step, context);
        }
        Ok(())
    }

    fn handshake_stepped<T: Task>(
        &mut self,
        outcome: T::Outcome,
        context: &mut CallerContext<'_, T>,
    ) -> Result<(), Hangup> {
        self.link().end_handshake_step::<T>(outcome)?;
        if self.is_over() || self.link().is_handshaking() {
            return Ok(());
        }
        self.on_connected(context);
        self.decrypt(context)
    }

    fn decrypt<T: Task>(&mut self, context: &mut CallerContext<'_, T>) -> Result<(), Hangup> {
        let count = self.link().decrypt(context.pool)?;
        self.cut_answers(context)?;
        self.link().frames.settle(count);
        if self.link().end_of_stream {
            return Err(Hangup::PeerClosed);
        }
        Ok(())
    }

    /// Hands out the answers that are there.
    fn cut_answers<T: Task>(&mut self, context: &mut CallerContext<'_, T>) -> Result<(), Hangup> {
        let max = self.settings.response_bytes_max;
        while !self.parked {
            let frames = &mut self.link().frames;
            if let Some(frame) = frames.take_complete() {
                self.hand_out(frame, context)?;
                continue;
            }
            if frames.is_empty() || self.admitted.is_some() {
                return Ok(());
            }
            if self.asked.is_empty() {
                return Err(Hangup::Unasked);
            }
            let length = match self.link().frames.next_length(max) {
                Ok(Some(length)) => length,
                Ok(None) => return Ok(()),
                Err(BadLength(length)) => return Err(Hangup::AnswerLength { length, max }),
            };
            // All of a short one has come, so there is nothing left to hold back.
            self.admitted = match length <= UNADMITTED_BYTES_MAX {
                true => Some(Reservation::NOTHING),
                false => context.budget.reserve(self.id, length),
            };
            match self.admitted {
                Some(_) => {
                    self.progress_due_us = context.now.monotonic_us + PROGRESS_INTERVAL_US;
                    let link = self.link();
                    link.usual_bytes = LENGTH_BYTES + length;
                    link.frames.admit(length);
                }
                None => self.parked = true,
            }
        }
        Ok(())
    }

    /// Hands out an answer, if it is the one that is due.
    fn hand_out<T: Task>(
        &mut self,
        frame: Pieces,
        context: &mut CallerContext<'_, T>,
    ) -> Result<(), Hangup> {
        let correlation = if self.is_stream {
            0
        } else {
            self.match_request(&frame)?
        };
        let reservation = self.admitted.take();
        let answer = Heard::Answer {
            correlation,
            frame,
            reservation: reservation.expect("it was admitted"),
        };
        context.heard.push((self.id, answer));
        Ok(())
    }

    /// Removes the oldest request, which the frame must respond to, and returns its correlation id.
    fn match_request(&mut self, frame: &Pieces) -> Result<i32, Hangup> {
        let mut number = [0; 4];
        let has_number = frame.len() >= number.len();
        if has_number {
            frame.copy_at(0, &mut number);
        }
        let due = self.asked.front().map(|asked| asked.correlation);
        let came = has_number.then(|| i32::from_be_bytes(number));
        let Some(correlation) = came.filter(|_| came == due) else {
            return Err(Hangup::OtherAnswer { due, came });
        };
        self.asked.pop_front();
        Ok(correlation)
    }

    fn go_on<T: Task>(&mut self, result: Result<(), Hangup>, context: &mut CallerContext<'_, T>) {
        match result {
            Ok(()) => self.proceed(context),
            Err(why) => self.end(why, context),
        }
    }

    /// Sends and receives whatever can be now.
    fn proceed<T: Task>(&mut self, context: &mut CallerContext<'_, T>) {
        let is_standing = matches!(self.stage, Stage::Handshaking | Stage::Standing);
        if !is_standing && self.stage != Stage::Connecting {
            return;
        }
        if is_standing && let Some(operation) = self.link().next_send(context.pool) {
            self.submit(operation, context);
        }
        let has_room = !self.parked;
        let link = self.link();
        // Until the connection stands, the sender waits for that.
        let may_read = is_standing || !link.sender.in_flight();
        if has_room && may_read && !link.is_reading() {
            let operation = link.next_receive(context.pool);
            self.submit(operation, context);
        }
    }

    /// The time that requests may take begins now.
    fn count_from(&mut self, now: Now) {
        let due_us = now.monotonic_us + self.settings.request_timeout_us;
        self.asked
            .iter_mut()
            .for_each(|asked| asked.due_us = due_us);
    }

    /// Ends it, unless it is over.
    fn end<T: Task>(&mut self, why: Hangup, context: &mut CallerContext<'_, T>) {
        if self.is_over() {
            return;
        }
        self.stage = match self.stage {
            Stage::Opening => Stage::EndedOpening,
            _ => Stage::Ended,
        };
        self.early.clear();
        self.asked.clear();
        if let Some(reservation) = self.admitted.take() {
            context.budget.release(reservation);
        }
        context.budget.cancel(self.id);
        self.parked = false;
        if let Some(link) = &mut self.link {
            link.frames.clear();
            let operations = [link.stop_sending(), Some(link.shut_down())];
            for operation in operations.into_iter().flatten() {
                self.submit(operation, context);
            }
        }
        context.heard.push((self.id, Heard::Ended(why)));
    }

    fn submit<T: Task>(&self, operation: Operation<T>, context: &mut CallerContext<'_, T>) {
        context.operations.push((Token::Caller(self.id), operation));
    }
}

#[cfg(test)]
mod tests;
