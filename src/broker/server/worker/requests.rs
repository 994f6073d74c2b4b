//! A request from its frame to its response: runs the handler, sends its asks, and resumes it.

use super::large_requests::LargeRequests;
use super::{Lent, Request, Worker};
use crate::api::pending::Pending;
use crate::api::request::{Asks, Progress, WatchAsk};
use crate::api::{pending, request};
use crate::cost::{self, UnreadResponse};
use crate::mail::{Answer, Ask, Mail, Outbox, Produced};
use crate::metrics::{Arrival, Meter, WaitFor};
use crate::net::{Disconnect, Frame, Part, Reply, SlotId};
use crate::types::{Desk, Few, Now, ReturnTo, ShardId};
use crate::wire::ApiKey;
use millstream_formats::internal::TraceStage;

impl Worker {
    pub(super) fn begin(&mut self, now: Now, frame: Frame, out: &mut Outbox) {
        let (id, slot) = (frame.connection, frame.slot);
        let mut asks = Asks::default();
        let Some(live) = self.connections.get_mut(id) else {
            return;
        };
        // Requests pipelined after a rejected one are dropped, as are those of a closed connection.
        if !live.connection.awaits(slot) {
            return;
        }
        if live.connection.is_stream() {
            return self.on_push_frame(now, frame, out);
        }
        // Other nodes' requests to the controller are limited where they come from.
        let mut waiting_bytes = None;
        if frame.pieces.len() >= cost::LARGE_REQUEST_BYTES
            && live.session.listener < self.config.listeners.len()
        {
            waiting_bytes = LargeRequests::estimate(&frame);
            if waiting_bytes.is_some()
                && !self
                    .large_requests
                    .has_room(live.session.principal().as_owner())
            {
                return self.large_requests.defer(now, frame);
            }
        }
        let Frame {
            pieces, came_us, ..
        } = frame;
        let bytes = pieces.len();
        self.load_estimate.expect(bytes as u64);
        let ticket = self.pending.open();
        live.session.request = ReturnTo::request(self.shard.id(), ticket);
        let mut context = context_of!(self, now, live, asks);
        let (api, progress) = request::begin(&mut context, pieces);
        let meter = match api {
            Some((key, version)) => {
                live.session.activity.requested(key.0);
                self.metrics.begun(key.0, version, came_us, now)
            }
            None => Meter::default(),
        };
        // Requests that are pipelined or large would otherwise add up within one round of the event loop. A fetch that
        // opens a session is large, but the next ones are not.
        let is_large = bytes >= cost::LARGE_REQUEST_BYTES
            && !matches!(api, Some((ApiKey::FETCH, _)))
            && !live.session.is_follower;
        if !matches!(api, Some((ApiKey::PRODUCE, _)))
            && (is_large || live.connection.has_buffered_input())
        {
            live.connection.hold_back(now.monotonic_us + 1);
        }
        let waits = matches!(progress, Progress::Wait(_));
        if let Some(bytes) = waiting_bytes.filter(|_| waits) {
            self.large_requests
                .wait(ticket, bytes, live.session.principal().as_owner());
        }
        let reservation = live.connection.begun(slot, meter, waits);
        let lent = match (&progress, reservation) {
            (Progress::Wait(pending), Some(reservation)) if pending.lends_pieces() => Some(Lent {
                reservation,
                answers: asks.asks.len(),
            }),
            (_, Some(reservation)) => {
                self.budget.release(reservation);
                None
            }
            (_, None) => None,
        };
        let is_traced = live.session.wants_traces;
        if let Some(until_us) = live.session.held_until_us.take() {
            live.connection.hold_back(until_us);
            self.throttled(now, id, meter, until_us);
        }
        if is_traced {
            self.begin_trace(now, (ticket, id, slot), (api, came_us), &progress, &asks);
        }
        self.send_asks(now, ticket, &mut asks, out);
        if let Some((key, _)) = api
            && (bytes >= cost::LARGE_REQUEST_BYTES
                || !matches!(key, ApiKey::PRODUCE | ApiKey::FETCH))
        {
            self.end_request_lap(now, id, key);
        }
        let arrival = Arrival::new(came_us, now);
        let Progress::Wait(pending) = progress else {
            if self.metrics.slow.may_be_slow(arrival, now) {
                self.record_slow(now, (id, slot), arrival, None);
            }
            return self.go_on(now, (ticket, id, slot, arrival), lent, progress, out);
        };
        match self.answered_at_once(ticket, out) {
            // Most fetches are answered at once, and need not be kept.
            Some(answer) => {
                let event = pending::Event::Answer(answer);
                self.tell(now, (ticket, id, slot, arrival), pending, lent, event, out);
            }
            None => self.wait((ticket, id, slot, arrival), pending, lent),
        }
    }

    /// Stores one shard's results in a waiting produce. Only the last shard's resume it.
    #[inline(always)]
    pub(super) fn handle_produced(
        &mut self,
        now: Now,
        ticket: u64,
        parts: Few<(u32, Produced)>,
        out: &mut Outbox,
    ) {
        if let Some(Request {
            pending: Pending::Produce(produce),
            lent: Some(lent),
            ..
        }) = self.pending.get_mut(ticket)
            && produce.awaits_more_than(parts.len())
        {
            lent.answers -= 1;
            return produce.record(parts);
        }
        self.resume(
            now,
            ticket,
            pending::Event::Answer(Answer::Produce(parts)),
            out,
        );
    }

    /// Resumes a waiting request. If its connection has ended, only the memory of its frame is accounted
    /// for.
    pub(super) fn resume(
        &mut self,
        now: Now,
        ticket: u64,
        event: pending::Event,
        out: &mut Outbox,
    ) {
        let Some(request) = self.pending.take(ticket) else {
            return self.answered_orphan(ticket, &event);
        };
        let Request {
            connection: id,
            slot,
            arrival,
            pending,
            lent,
        } = request;
        if let Some(deadline) = pending.deadline_us() {
            self.deadlines.remove(&(deadline, ticket));
        }
        let is_timed = !matches!(
            pending,
            Pending::SingleProduce(_) | Pending::Produce(_) | Pending::Fetch(_)
        );
        let live = is_timed.then(|| self.connections.get_mut(id)).flatten();
        let key = live.map(|live| ApiKey(live.connection.meter(slot).api().into()));
        self.tell(now, (ticket, id, slot, arrival), pending, lent, event, out);
        if let Some(key) = key {
            self.end_request_lap(now, id, key);
        }
    }

    #[cold]
    fn throttled(&mut self, now: Now, id: u64, meter: Meter, until_us: u64) {
        self.metrics.held_back(meter, until_us - now.monotonic_us);
        self.metrics
            .waits
            .record(WaitFor::Quota(id), now.monotonic_us, until_us);
        if let Some(tracing) = self.tracing(id) {
            tracing.pause(TraceStage::Quota, now.monotonic_us..until_us);
        }
    }

    /// Gives a request the event that it waited for, and goes on with it. Inlined: a call would move the request
    /// and the answer once more.
    #[inline(always)]
    fn tell(
        &mut self,
        now: Now,
        (ticket, id, slot, arrival): (u64, u64, SlotId, Arrival),
        pending: Pending,
        mut lent: Option<Lent>,
        event: pending::Event,
        out: &mut Outbox,
    ) {
        if let (Some(lent), pending::Event::Answer(_)) = (&mut lent, &event) {
            lent.answers -= 1;
        }
        if self.metrics.slow.may_be_slow(arrival, now) {
            self.record_slow(now, (id, slot), arrival, Some(&pending));
        }
        let mut asks = Asks::default();
        let live = self
            .connections
            .get_mut(id)
            .expect("requests end with their connection");
        // What is answered at once is not in the list.
        if let Some(at) = live.tickets.iter().position(|it| *it == ticket) {
            live.tickets.remove(at);
        }
        let mut context = context_of!(self, now, live, asks);
        let progress = pending.handle(&mut context, event);
        if let Some(lent) = &mut lent {
            lent.answers += asks.asks.len();
        }
        let is_traced = live.session.wants_traces;
        if let Some(until_us) = live.session.held_until_us.take() {
            live.connection.hold_back(until_us);
            let meter = live.connection.meter(slot);
            self.throttled(now, id, meter, until_us);
        }
        if is_traced {
            self.continue_trace(now, (id, slot), &progress, &asks);
        }
        // Most requests wait once.
        if !asks.is_empty() {
            self.send_asks(now, ticket, &mut asks, out);
        }
        self.go_on(now, (ticket, id, slot, arrival), lent, progress, out);
    }

    /// The answer to the ask that this request has just made, if this shard gave it at once.
    fn answered_at_once(&self, ticket: u64, out: &mut Outbox) -> Option<Answer> {
        let own = self.shard.id();
        let is_answer = |(to, mail): &mut (ShardId, Mail)| match mail {
            Mail::Answer {
                desk: Desk::Requests,
                ticket: of,
                ..
            } => *of == ticket && *to == own,
            _ => false,
        };
        match out.mail.pop_front_if(is_answer) {
            Some((_, Mail::Answer { answer, .. })) => Some(answer),
            _ => None,
        }
    }

    fn answered_orphan(&mut self, ticket: u64, event: &pending::Event) {
        self.large_requests.end(ticket, &mut self.frames);
        if let Some(lent) = self.orphans.get_mut(&ticket)
            && matches!(event, pending::Event::Answer(_))
        {
            lent.answers -= 1;
            if lent.answers == 0 {
                let lent = self.orphans.remove(&ticket).expect("just seen");
                self.budget.release(lent.reservation);
            }
        }
    }

    fn go_on(
        &mut self,
        now: Now,
        (ticket, id, slot, arrival): (u64, u64, SlotId, Arrival),
        lent: Option<Lent>,
        progress: Progress,
        out: &mut Outbox,
    ) {
        let lent = match progress {
            Progress::Wait(_) => lent,
            _ => {
                self.pending.close(ticket);
                self.large_requests.end(ticket, &mut self.frames);
                if let Some(lent) = lent {
                    self.budget.release(lent.reservation);
                }
                None
            }
        };
        match progress {
            Progress::Wait(pending) => self.wait((ticket, id, slot, arrival), pending, lent),
            Progress::Reply(mut reply) => {
                let bytes = reply.len();
                self.load_estimate.answered(bytes);
                if bytes >= cost::LARGE_RESPONSE_BYTES as u64
                    && let Err(limit) = self.count_response_memory(now, id, &mut reply)
                {
                    return self.disconnect(now, id, slot, limit, out);
                }
                if let Some(refusal) = reply.refusal.take() {
                    self.refused(now, id, &refusal);
                    if let Some(tracing) = self.tracing(id) {
                        tracing.discard(slot);
                    }
                }
                self.answer(now, id, slot, reply);
            }
            Progress::NoReply => self.answer(now, id, slot, Reply::default()),
            Progress::ReplyAndDisconnect(reply, why) => {
                self.answer(now, id, slot, *reply);
                self.with_connection(now, id, out, |connection, context| {
                    connection.drain(Disconnect::Refused(why.into()), context);
                });
            }
            Progress::Disconnect(why) => self.disconnect(now, id, slot, why, out),
        }
    }

    /// Deferred frames fill the request budget, so they must not wait for requests that do not end.
    pub(super) fn refuse_stalled_requests(&mut self, now: Now, out: &mut Outbox) {
        for frame in self.large_requests.take_stalled(now) {
            self.disconnect(
                now,
                frame.connection,
                frame.slot,
                cost::waiting_limit(),
                out,
            );
        }
    }

    #[cold]
    fn disconnect(&mut self, now: Now, id: u64, slot: SlotId, why: String, out: &mut Outbox) {
        self.with_connection(now, id, out, |it, context| {
            it.refuse(slot, Disconnect::Refused(why), context);
        });
    }

    /// Counts the large buffers that only this response holds. The metadata log has a budget of its own, and replication
    /// counts as a principal.
    #[inline(never)]
    fn count_response_memory(
        &mut self,
        now: Now,
        id: u64,
        reply: &mut Reply,
    ) -> Result<(), String> {
        let Some(live) = self.connections.get_mut(id) else {
            return Ok(());
        };
        let session = &live.session;
        if session.is_follower {
            // Its signs of life must be read, however long it takes over the response.
            let in_memory = reply.parts.iter().map(|part| match part {
                Part::Bytes(bytes) => bytes.len(),
                _ => 0,
            });
            live.connection.keep_reading_during(in_memory.sum());
        }
        let mut memory_bytes = 0;
        for part in &mut reply.parts {
            let Part::Bytes(bytes) = part else { continue };
            let is_counted = bytes.len() >= cost::LARGE_RESPONSE_BYTES && bytes.is_unique();
            if is_counted && session.reads_metadata {
                let owner = session.principal().as_owner();
                *bytes = (self.client_memory).hold_metadata(owner, std::mem::take(bytes))?;
                continue;
            }
            // A follower may take its time over records that a cache holds anyway.
            if is_counted || !session.is_follower {
                memory_bytes += bytes.len();
            }
            if is_counted {
                let is_replica =
                    session.is_follower && session.listener < self.config.listeners.len();
                let owner: cost::Owner = match is_replica {
                    true => "replication".into(),
                    false => session.principal().as_owner().clone(),
                };
                *bytes = self
                    .client_memory
                    .hold_response(&owner, std::mem::take(bytes))?;
            }
        }
        if memory_bytes >= cost::LARGE_RESPONSE_BYTES {
            let memory = self.client_memory.clone();
            live.connection.watch_unread(UnreadResponse::new(
                memory,
                memory_bytes,
                now.monotonic_us,
            ));
        }
        Ok(())
    }

    /// Keeps a request until its answers or its deadline come.
    fn wait(
        &mut self,
        (ticket, id, slot, arrival): (u64, u64, SlotId, Arrival),
        pending: Pending,
        lent: Option<Lent>,
    ) {
        if let Some(deadline) = pending.deadline_us() {
            self.deadlines.insert((deadline, ticket));
        }
        let request = Request {
            connection: id,
            slot,
            arrival,
            pending,
            lent,
        };
        self.pending.put(ticket, request);
        if let Some(live) = self.connections.get_mut(id) {
            live.tickets.push(ticket);
        }
    }

    /// The answer leaves with others of its connection: [`Worker::flush_answers`].
    fn answer(&mut self, now: Now, id: u64, slot: SlotId, reply: Reply) {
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

    pub(super) fn send_asks(&mut self, now: Now, ticket: u64, asks: &mut Asks, out: &mut Outbox) {
        let from = ReturnTo::request(self.shard.id(), ticket);
        for to in asks.unwatches.drain(..) {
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
}
