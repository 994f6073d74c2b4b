//! The path of a request, from its frame to its response.
//!
//! 1. [`Worker::begin_request`] gives a frame to its API's handler (`api/request.rs`). A handler never blocks and never
//!    touches a partition. It returns a response, or its own state together with *asks*: messages to the shards that own
//!    the partitions.
//! 2. [`Worker::send_asks`] delivers those, and [`Worker::suspend`] stores the state in the
//!    [request table](crate::server::requests).
//! 3. [`Worker::resume_request`] runs the handler again for each answer, for new records, and at its deadline. A produce
//!    resumes only with the last shard's answer. The partitions' owners answer as its `acks` demand, and enforce its timeout.
//! 4. [`Worker::respond`] puts the response into the connection's slot for it. [`Worker::flush_answers`] then sends the
//!    responses that are ready, in the order of their requests.
//!
//! If a connection closes first, `connections.rs` abandons its suspended requests.

use super::{ConnectionId, Worker};
use crate::api::pending::{Event, Pending};
use crate::api::request::{self, Asks, Progress, WatchAsk};
use crate::cost;
use crate::mail::{Answer, Ask, Mail, Outbox, Produced};
use crate::metrics::{Arrival, Meter, WaitFor};
use crate::net::{Disconnect, Frame, Reply, SlotId};
use crate::server::requests::{LargeRequests, LentFrame, Request, RequestId, Suspended};
use crate::types::{Desk, Few, Now, ShardId};
use crate::wire::ApiKey;
use millstream_formats::internal::TraceStage;

impl Worker {
    /// Runs the handler of a new request until it responds or suspends.
    pub(super) fn begin_request(&mut self, now: Now, frame: Frame, out: &mut Outbox) {
        let (connection, slot) = (ConnectionId(frame.connection), frame.slot);
        let mut asks = Asks::default();
        let Some(mut live) = self.connections.get_mut(connection) else {
            return;
        };
        // Requests pipelined after a rejected one are dropped, as are those of a closed connection.
        if !live.connection.awaits(slot) {
            return;
        }
        if live.connection.is_stream() {
            return self.on_push_frame(now, frame, out);
        }
        if live.standing.is_pending() {
            if !self.review_standing(now, &frame, out) {
                return;
            }
            live = self.connections.get_mut(connection).expect("it is served");
        }

        // A large request waits for memory, unless `large.rs` exempts its API.
        // Other nodes' requests to the controller are limited where they come from.
        let mut large_bytes = None;
        if frame.pieces.len() >= cost::LARGE_REQUEST_BYTES
            && live.session.listener < self.config.listeners.len()
        {
            large_bytes = LargeRequests::estimate(&frame);
            let (large, owner) = (self.requests.large_mut(), live.session.principal());
            if large_bytes.is_some() && !large.has_room(owner.as_owner()) {
                return large.defer(now, frame);
            }
        }

        let Frame {
            pieces, came_us, ..
        } = frame;
        let bytes = pieces.len();
        self.load_estimate.expect(bytes as u64);
        let id = self.requests.begin();
        live.session.request = id.reply_target(self.shard.id());
        let (api, progress) = request::begin(&mut context_of!(self, now, live, asks), pieces);
        let meter = match api {
            Some((key, version)) => {
                live.session.activity.requested(key.0);
                self.metrics.begun(key.0, version, came_us, now)
            }
            None => Meter::default(),
        };

        // The connection yields until the next round of the event loop, so that pipelined or large requests do not add up
        // within one. A fetch that opens a session is large, but the next ones are not.
        let is_large = bytes >= cost::LARGE_REQUEST_BYTES
            && !matches!(api, Some((ApiKey::FETCH, _)))
            && !live.session.is_follower;
        if !matches!(api, Some((ApiKey::PRODUCE, _)))
            && (is_large || live.connection.has_buffered_input())
        {
            live.connection.hold_back(now.monotonic_us + 1);
        }

        // A request that suspends takes its frame's reservation over from the connection, and keeps it only if it still
        // needs the frame's buffers.
        let suspends = matches!(progress, Progress::Wait(_));
        if let Some(bytes) = large_bytes.filter(|_| suspends) {
            let owner = live.session.principal().as_owner();
            self.requests.large_mut().wait(id, bytes, owner);
        }
        let lent = match (&progress, live.connection.begun(slot, meter, suspends)) {
            (Progress::Wait(handler), Some(reservation)) if handler.lends_pieces() => {
                Some(LentFrame::new(reservation, asks.asks.len()))
            }
            (_, Some(reservation)) => {
                self.budget.release(reservation);
                None
            }
            (_, None) => None,
        };

        let request = Request {
            id,
            connection,
            slot,
            arrival: Arrival::new(came_us, now),
        };
        let is_traced = live.session.wants_traces;
        if let Some(until_us) = live.session.held_until_us.take() {
            live.connection.hold_back(until_us);
            self.record_throttle(now, connection, meter, until_us);
        }
        if is_traced {
            self.begin_trace(now, request, api, came_us, &progress, &asks);
        }
        self.send_asks(now, id, &mut asks, out);
        if let Some((key, _)) = api
            && (bytes >= cost::LARGE_REQUEST_BYTES
                || !matches!(key, ApiKey::PRODUCE | ApiKey::FETCH))
        {
            self.end_request_lap(now, connection, key);
        }

        let Progress::Wait(handler) = progress else {
            if self.metrics.slow.may_be_slow(request.arrival, now) {
                self.record_slow(now, request, None);
            }
            return self.apply_progress(now, request, lent, progress, out);
        };
        match self.take_local_answer(id, out) {
            // Most fetches are answered at once, and are never suspended.
            Some(answer) => {
                self.run_handler(now, request, handler, lent, Event::Answer(answer), out);
            }
            None => self.suspend(request, handler, lent),
        }
    }

    /// Routes the messages that a handler has produced. Their answers return to the request `id`.
    pub(super) fn send_asks(&mut self, now: Now, id: RequestId, asks: &mut Asks, out: &mut Outbox) {
        let from = id.reply_target(self.shard.id());
        for &to in &asks.unwatches {
            out.mail.push_back((to, Mail::Unwatch { from }));
        }
        if self.shard_moves.holds.is_holding() {
            let holds = &mut self.shard_moves.holds;
            holds.intercept(now, from, &mut asks.asks, &mut self.next_ticket, out);
        }
        for (to, ask) in asks.asks.drain(..) {
            // With no mail queued before it, an ask to our own shard is handled at once, and a produce joins its batch.
            if to == from.shard && out.mail.is_empty() {
                self.handle_ask(now, from, ask, out);
            } else if out.mail.is_empty()
                && matches!(ask, Ask::Produce(_))
                && let Some(batch) = self.post.pay_for_produce(to)
            {
                batch.push(Mail::Ask { from, ask });
            } else {
                out.mail.push_back((to, Mail::Ask { from, ask }));
            }
        }
        if asks.watches.is_empty() {
            return;
        }
        for watch in asks.watches.drain(..) {
            let WatchAsk {
                shard,
                isolation,
                seen,
                bytes,
            } = watch;
            let watch = Mail::Watch {
                from,
                isolation,
                seen,
                bytes,
            };
            out.mail.push_back((shard, watch));
        }
    }

    /// Takes the answer to the ask that a request has just sent, if this shard has given it at once.
    fn take_local_answer(&self, id: RequestId, out: &mut Outbox) -> Option<Answer> {
        let own = self.shard.id();
        let is_answer = |(to, mail): &mut (ShardId, Mail)| match mail {
            Mail::Answer {
                desk: Desk::Requests,
                ticket,
                ..
            } => RequestId(*ticket) == id && *to == own,
            _ => false,
        };
        match out.mail.pop_front_if(is_answer) {
            Some((_, Mail::Answer { answer, .. })) => Some(answer),
            _ => None,
        }
    }

    /// Keeps a request until its next event.
    fn suspend(&mut self, request: Request, handler: Pending, lent: Option<LentFrame>) {
        self.requests.suspend(request, handler, lent);
        if let Some(live) = self.connections.get_mut(request.connection) {
            live.suspended.push(request.id);
        }
    }

    /// Takes one shard's results for a produce. Only those of the last shard resume it.
    #[inline(always)]
    pub(super) fn on_produce_results(
        &mut self,
        now: Now,
        id: RequestId,
        results: Few<(u32, Produced)>,
        out: &mut Outbox,
    ) {
        match self.requests.on_partial_answer(id, results.len()) {
            Some(produce) => produce.record(results),
            None => self.resume_request(now, id, Event::Answer(Answer::Produce(results)), out),
        }
    }

    /// Delivers an event to a suspended request, which may have ended since the event was sent.
    pub(super) fn resume_request(
        &mut self,
        now: Now,
        id: RequestId,
        event: Event,
        out: &mut Outbox,
    ) {
        let Some(Suspended {
            request,
            handler,
            lent,
        }) = self.requests.resume(id)
        else {
            return (self.requests).on_late_event(id, &event, &mut self.budget, &mut self.frames);
        };
        // Produce and Fetch are too frequent for a reading of the clock after each.
        let is_timed = !matches!(
            handler,
            Pending::SingleProduce(_) | Pending::Produce(_) | Pending::Fetch(_)
        );
        let connection = request.connection;
        let live = is_timed.then(|| self.connections.get_mut(connection));
        let key =
            (live.flatten()).map(|live| ApiKey(live.connection.meter(request.slot).api().into()));
        self.run_handler(now, request, handler, lent, event, out);
        if let Some(key) = key {
            self.end_request_lap(now, connection, key);
        }
    }

    /// Runs a handler on the event that it has waited for, until it responds or suspends again. Inlined, because a call
    /// would copy the handler and the event.
    #[inline(always)]
    fn run_handler(
        &mut self,
        now: Now,
        request: Request,
        handler: Pending,
        mut lent: Option<LentFrame>,
        event: Event,
        out: &mut Outbox,
    ) {
        if let Some(lent) = &mut lent {
            lent.on_event(&event);
        }
        if self.metrics.slow.may_be_slow(request.arrival, now) {
            self.record_slow(now, request, Some(&handler));
        }
        let mut asks = Asks::default();
        let live = self
            .connections
            .get_mut(request.connection)
            .expect("requests end with their connection");
        // A request that was answered at once is not in the list.
        if let Some(at) = live.suspended.iter().position(|id| *id == request.id) {
            live.suspended.remove(at);
        }
        let progress = handler.handle(&mut context_of!(self, now, live, asks), event);
        if let Some(lent) = &mut lent {
            lent.on_asks(asks.asks.len());
        }
        let is_traced = live.session.wants_traces;
        if let Some(until_us) = live.session.held_until_us.take() {
            live.connection.hold_back(until_us);
            let meter = live.connection.meter(request.slot);
            self.record_throttle(now, request.connection, meter, until_us);
        }
        if is_traced {
            self.continue_trace(now, request, &progress, &asks);
        }
        // Most requests suspend only once.
        if !asks.is_empty() {
            self.send_asks(now, request.id, &mut asks, out);
        }
        self.apply_progress(now, request, lent, progress, out);
    }

    /// Acts on what a handler has returned: suspends its request, or finishes it with a response or a disconnect.
    fn apply_progress(
        &mut self,
        now: Now,
        request: Request,
        mut lent: Option<LentFrame>,
        progress: Progress,
        out: &mut Outbox,
    ) {
        let (connection, slot) = (request.connection, request.slot);
        if !matches!(progress, Progress::Wait(_)) {
            (self.requests).finish(request.id, lent.take(), &mut self.budget, &mut self.frames);
        }
        match progress {
            Progress::Wait(handler) => self.suspend(request, handler, lent),
            Progress::Reply(mut reply) => {
                let bytes = reply.len();
                self.load_estimate.answered(bytes);
                if bytes >= cost::LARGE_RESPONSE_BYTES as u64
                    && let Err(limit) = self.count_response_memory(now, connection, &mut reply)
                {
                    return self.reject(now, connection, slot, limit, out);
                }
                if let Some(refusal) = reply.refusal.take() {
                    self.refused(now, connection, &refusal);
                    if let Some(tracing) = self.tracing(connection) {
                        tracing.discard(slot);
                    }
                }
                self.respond(now, connection, slot, reply);
            }
            Progress::NoReply => self.respond(now, connection, slot, Reply::default()),
            Progress::ReplyAndDisconnect(reply, why) => {
                self.respond(now, connection, slot, *reply);
                self.with_connection(now, connection, out, |connection, context| {
                    connection.drain(Disconnect::Refused(why.into()), context);
                });
            }
            Progress::Disconnect(why) => self.reject(now, connection, slot, why, out),
        }
    }

    /// Queues a response, which [`Worker::flush_answers`] sends together with the connection's others. A connection also
    /// begins to change its role or its shard here.
    fn respond(&mut self, now: Now, id: ConnectionId, slot: SlotId, reply: Reply) {
        let Some(live) = self.connections.get_mut(id) else {
            return;
        };
        if live.connection.is_logging_in() && live.session.is_authenticated() {
            live.connection.complete_login();
        }
        live.connection
            .reply(slot, reply, now, &mut self.metrics, &mut self.budget);
        if !std::mem::replace(&mut live.is_answered, true) {
            self.answered.push(id);
        }
        if live.session.push.is_some() {
            live.become_push_link(self.shard.id());
        } else if live.placed_among.count() != self.active_shards.count() {
            self.deal_connection(id);
        } else if live.session.affinity.is_due(now) {
            self.review_affinity(now, id);
        }
    }

    /// Closes a connection without a response to the request in `slot`, after those to its earlier requests.
    #[cold]
    fn reject(&mut self, now: Now, id: ConnectionId, slot: SlotId, why: String, out: &mut Outbox) {
        self.with_connection(now, id, out, |connection, context| {
            connection.refuse(slot, Disconnect::Refused(why), context);
        });
    }

    /// Deferred frames fill the request budget, so they must not wait for large requests that do not end.
    pub(super) fn reject_stalled_frames(&mut self, now: Now, out: &mut Outbox) {
        for frame in self.requests.large_mut().take_stalled(now) {
            let connection = ConnectionId(frame.connection);
            self.reject(now, connection, frame.slot, cost::waiting_limit(), out);
        }
    }

    /// Records that a quota has muted a connection until that time.
    #[cold]
    fn record_throttle(&mut self, now: Now, id: ConnectionId, meter: Meter, until_us: u64) {
        self.metrics.held_back(meter, until_us - now.monotonic_us);
        self.metrics
            .waits
            .record(WaitFor::Quota(id.0), now.monotonic_us, until_us);
        if let Some(tracing) = self.tracing(id) {
            tracing.pause(TraceStage::Quota, now.monotonic_us..until_us);
        }
    }
}
