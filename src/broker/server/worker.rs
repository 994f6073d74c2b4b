//! One shard with its connections: the machine that an event loop drives.
//!
//! Events come in through [`Worker::handle`]; operations and mail go out through the [`Outbox`].
//! Between the two, everything that can be settled on this shard is settled: frames become requests,
//! requests ask, local asks are answered, answers become replies. The order is fixed, so a worker is
//! a function of its events.

use super::complaints::Complaints;
use super::entrance::Entrance;
use super::load_estimate::LoadEstimate;
use super::post::Post;
use crate::api::{
    self, Asks, Context, Fetch, Identity, MetadataCache, Pending, Produce, Progress, Session,
    Spares, WatchAsk,
};
use crate::cluster::{Cluster, Joining, PeerContext, Phase, Proposal, StoredMetadata};
use crate::config::{BrokerConfig, FetchColdMode};
use crate::group::{Bookmark, StandingPage};
use crate::io::{Completion, Outcome, Socket, Token};
use crate::limits;
use crate::metadata::Image;
use crate::metrics::{LogReport, Meter, Replicated, Report, Requests, Traffic};
use crate::net::{
    Budget, ColdMode, Connection, ConnectionContext, ConnectionSettings, Disconnect, Frame, Pool,
    Reply, Reservation, SlotId,
};
use crate::shard::{
    AdminAsk, Answer, Ask, InspectAsk, Inspected, Mail, Outbox, ReturnTo, Shard, StopStep, TimePart,
};
use crate::sorted::{SortedMap, SortedSet};
use crate::store::TaskOutcome;
use crate::types::{Desk, InSyncChanges, Now, Places, Prefetch, ShardId, Timestamp};
use crate::wire::{ApiKey, ErrorCode, Refusal};
use crossbeam_channel::Sender;
use smallvec::SmallVec;
use std::net::SocketAddr;
use std::sync::Arc;

/// How long a clean stop waits for clients to take what they are owed.
const DRAIN_US_MAX: u64 = 10_000_000;

/// How long controllers may take to give a stopping broker's partitions other leaders.
const LEAVE_US_MAX: u64 = 30_000_000;

/// Stands for the drain's end once that has passed: connections that are still open are being closed.
const DRAIN_IS_OVER: u64 = u64::MAX;

/// When records were written, by their place in the question; nothing where that is unknown.
pub type Times = Vec<(u32, Option<Timestamp>)>;

/// What happens to a worker.
#[derive(Debug)]
pub enum Event {
    /// An operation of its shard ended.
    Completion(Completion<TaskOutcome>),
    /// A message from another shard.
    Mail(ShardId, Mail),
    /// The time of [`Worker::poll_timeout`] has come.
    Timeout,
    /// The broker is to stop; sent to shard 0.
    Stop,
    /// The console wants the shard's figures.
    Report(Sender<Report>),
    /// The console wants the current metadata.
    Image(Sender<Arc<Image>>),
    /// The console wants to know how far groups have come, from that place on.
    Standings(Option<Bookmark>, Sender<StandingPage>),
    /// The console wants to know when records were written.
    Times(Vec<TimePart>, Sender<Times>),
}

/// What a handler is given: the worker's fields one by one, because the connection is borrowed beside
/// them.
macro_rules! context_of {
    ($worker:ident, $now:ident, $live:ident, $asks:ident) => {
        Context {
            now: $now,
            image: $worker.shard.image(),
            config: $worker.shard.config(),
            identity: &$worker.identity,
            session: &mut $live.session,
            shards: $worker.shards,
            metadata_cache: &mut $worker.metadata_cache,
            spare_fetches: &mut $worker.spare_fetches,
            spare_produces: &mut $worker.spare_produces,
            slowness: $worker.load_estimate.slowness(),
            metrics: &mut $worker.metrics,
            pool: &mut $worker.pool,
            asks: &mut $asks,
        }
    };
}

/// One shard with its connections.
pub struct Worker {
    shard: Shard,
    config: Arc<BrokerConfig>,
    identity: Arc<Identity>,
    shards: u16,
    random: u64,
    entrance: Entrance,
    cluster: Cluster,
    /// What makes this broker a part of its cluster, until it starts.
    joining: Option<Box<(Joining, Option<StoredMetadata>)>>,
    /// Until when controllers may take their time to let the broker stop, microseconds.
    leave_until_us: Option<u64>,
    connections: Places<Live>,
    pool: Pool,
    budget: Budget,
    metrics: Requests,
    complaints: Complaints,
    load_estimate: LoadEstimate,
    metadata_cache: MetadataCache,
    spare_fetches: Spares<Fetch>,
    spare_produces: Spares<Produce>,
    /// When the events of this round were there.
    came_us: u64,
    /// Requests that wait, by their tickets: a request has one from its beginning to its end.
    pending: Places<Request>,
    /// By ticket: requests whose connection ended while shards hold pieces of their frames.
    orphans: SortedMap<u64, Lent>,
    /// By ticket: where the console waits for times.
    times_asked: SortedMap<u64, Sender<Times>>,
    /// The next of `times_asked`.
    next_ticket: u64,
    deadlines: SortedSet<(u64, u64)>,
    timers: SortedSet<(u64, u64)>,
    frames: Vec<Frame>,
    /// Connections with answers that have not been given to the socket.
    answered: Vec<u64>,
    post: Post,
    /// The stop has begun, here on shard 0.
    stop_asked: bool,
    draining: Option<u64>,
    drained: bool,
}

/// A connection and what belongs to it.
struct Live {
    connection: Connection,
    session: Session,
    /// Requests that wait; few, and most often the first of them ends.
    tickets: SmallVec<[u64; 4]>,
    timer: Option<u64>,
    /// It is in `answered`.
    is_answered: bool,
}

/// A request that waits for answers.
struct Request {
    connection: u64,
    slot: SlotId,
    pending: Pending,
    lent: Option<Lent>,
}

/// The bytes of a request whose pieces other shards hold.
struct Lent {
    reservation: Reservation,
    /// Answers that are missing.
    answers: usize,
}

impl Worker {
    /// A worker around a shard. `listeners` are given to shard 0 only; `seed` is its randomness.
    pub fn new(
        shard: Shard,
        config: Arc<BrokerConfig>,
        identity: Arc<Identity>,
        listeners: Vec<Socket>,
        seed: u64,
    ) -> Worker {
        let shards = config.shards;
        let budget_bytes = request_budget_bytes(&config);
        Worker {
            shard,
            shards,
            random: seed,
            entrance: Entrance::new(listeners, shards),
            cluster: Cluster::new(&config).with_cluster_id(&identity.cluster_id),
            joining: None,
            leave_until_us: None,
            connections: Places::default(),
            pool: Pool::new(limits::POOL_PIECES_KEPT),
            budget: Budget::with_headroom(budget_bytes, limits::REQUEST_HEADROOM_BYTES),
            metrics: Requests::default(),
            complaints: Complaints::default(),
            load_estimate: LoadEstimate::default(),
            metadata_cache: MetadataCache::default(),
            spare_fetches: Spares::default(),
            spare_produces: Spares::default(),
            came_us: 0,
            pending: Places::default(),
            orphans: SortedMap::new(),
            times_asked: SortedMap::new(),
            next_ticket: 0,
            deadlines: SortedSet::new(),
            timers: SortedSet::new(),
            frames: Vec::new(),
            answered: Vec::new(),
            post: Post::new(shards),
            stop_asked: false,
            draining: None,
            drained: false,
            config,
            identity,
        }
    }

    /// The shard's figures, for the console.
    pub fn report(&mut self, now: Now) -> Report {
        let image = self.shard.image();
        let name = |id| Some(image.topic_by_id(id)?.name.clone());
        let (bytes_out, bytes_out_gone) = self.metrics.bytes_out_by_topic(name);
        let mut connections = vec![0; self.identity.advertised.len()];
        let mut fetch_sessions = 0;
        for (_, live) in self.connections.iter() {
            connections[live.session.listener] += 1;
            fetch_sessions += u64::from(live.session.fetch_session.is_some());
        }
        let waiting = |is: fn(&Pending) -> bool| {
            let pending = self.pending.iter();
            pending.filter(|(_, request)| is(&request.pending)).count() as u64
        };
        let mut rows = self.metrics.rows();
        rows.extend(self.shard.stages());
        let mut report = Report {
            shard: self.shard.id(),
            at_us: now.monotonic_us,
            counters: self.metrics.counters,
            connections,
            produces_waiting: waiting(|it| matches!(it, Pending::Produce(_))),
            fetches_waiting: waiting(|it| matches!(it, Pending::Fetch(_))),
            fetch_sessions,
            rows,
            apis: self.metrics.apis(),
            topics: SortedMap::new(),
            gone: Traffic {
                bytes_out: bytes_out_gone,
                ..Traffic::default()
            },
            logs: Vec::new(),
            segments_deleted: 0,
            replicated: Replicated::default(),
            in_sync_changes: InSyncChanges::default(),
            member: None,
            cluster: None,
        };
        for (topic, bytes) in bytes_out {
            report.topics.entry(topic).or_default().bytes_out += bytes;
        }
        self.shard.report(now, &mut report);
        report
    }

    /// The figures of its logs alone, without the cost of histograms.
    pub fn log_reports(&self, now: Now) -> Vec<LogReport> {
        self.shard.log_reports(now)
    }

    /// The id of the cluster that it serves.
    pub fn cluster_id(&self) -> Arc<str> {
        self.identity.cluster_id.clone()
    }

    /// The cluster as its controller has committed it, if that is here, or as this shard knows it.
    pub fn image(&self) -> &Image {
        self.shard.committed_image()
    }

    /// This worker's shard.
    pub fn shard(&self) -> ShardId {
        self.shard.id()
    }

    /// Joins the cluster; connections are accepted once the node is ready.
    pub fn start(&mut self, now: Now, out: &mut Outbox) {
        self.shard.take_roles(now, out);
        let (joining, config) = (self.joining.take(), self.config.clone());
        if joining.is_none() && !self.shard.has_controller() {
            self.entrance.open(out);
        }
        self.with_cluster(now, out, |cluster, shard, context| {
            match joining.map(|boxed| *boxed) {
                Some((joining, stored)) => cluster.join_from(&config, joining, stored, context),
                None if shard.has_controller() => cluster.observe(shard),
                None => {}
            }
            cluster.take_news(shard, context);
        });
        self.settle(now, out);
    }

    /// Whether the node has started and accepts connections. Known to shard 0.
    pub fn is_ready(&self) -> bool {
        self.entrance.is_open()
    }

    /// When it wants [`Event::Timeout`], microseconds on the monotonic clock.
    pub fn poll_timeout(&self) -> Option<u64> {
        let first = |set: &SortedSet<(u64, u64)>| set.first().map(|(at, _)| *at);
        [
            first(&self.deadlines),
            first(&self.timers),
            self.entrance.poll_timeout(),
            self.cluster.poll_timeout(),
            self.leave_until_us,
            self.draining.filter(|at| *at != DRAIN_IS_OVER),
            self.shard.poll_timeout(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Why the broker stops by itself, if it does. Known to shard 0.
    pub fn failure(&self) -> Option<&str> {
        self.shard.failure().or_else(|| self.cluster.failure())
    }

    /// Has shard 0 register as a broker when it starts.
    pub fn join(&mut self, joining: Joining) {
        self.join_from(joining, None);
    }

    /// Like [`Worker::join`], starting from the broker's copy of the metadata log.
    pub(super) fn join_from(&mut self, joining: Joining, stored: Option<StoredMetadata>) {
        self.joining = Some(Box::new((joining, stored)));
    }

    /// The newest metadata on this node's disk, before the worker starts.
    pub(super) fn stored_image(&self) -> &Image {
        match self.joining.as_deref() {
            Some((_, Some(stored))) => stored.image(),
            _ => self.image(),
        }
    }

    /// Whether the clean stop is complete.
    pub fn is_stopped(&self) -> bool {
        self.shard.has_ended()
    }

    /// The event loop has worked for so long, microseconds, since it last said so.
    pub fn worked(&mut self, us: u64) {
        self.load_estimate.worked(us);
        self.metrics.counters.worked_us += us;
    }

    /// Sets the function that brings memory into the processor's caches ahead of its use.
    pub fn prefetch_with(&mut self, prefetch: Prefetch) {
        self.shard.prefetch_with(prefetch);
    }

    /// Has checks of record sets timed with that clock, which tells nanoseconds.
    pub fn measure_with(&mut self, clock: fn() -> u64) {
        self.shard.measure_with(clock);
    }

    /// The events that follow were there at `now`, however long each of them waits for those before it.
    pub fn begin_round(&mut self, now: Now) {
        self.came_us = now.monotonic_us;
    }

    /// Takes one event. What earlier events of the same round left in the outbox stays there.
    pub fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        self.keep_routed(out);
        match event {
            Event::Completion(completion) => self.handle_completion(now, completion, out),
            Event::Mail(from, mail) => self.handle_mail(now, from, mail, out),
            Event::Timeout => self.handle_timeout(now, out),
            Event::Stop => self.leave(now, out),
            Event::Report(to) => {
                // The console may have stopped waiting.
                let _ = to.send(self.report(now));
            }
            Event::Image(to) => {
                let _ = to.send(self.shard.image().clone());
            }
            Event::Standings(from, to) => {
                let _ = to.send(self.shard.group_standings(now, from));
            }
            Event::Times(parts, to) => self.ask_times(parts, to, out),
        }
        self.settle(now, out);
    }

    /// What earlier events left for other shards has been routed, and paid for: once is enough.
    fn keep_routed(&mut self, out: &mut Outbox) {
        if !out.mail.is_empty() {
            self.post.keep(out);
        }
    }

    /// Sends the answers that events have brought, those of one connection together.
    pub fn send_answers(&mut self, now: Now, out: &mut Outbox) {
        while !self.answered.is_empty() {
            self.keep_routed(out);
            let mut answered = std::mem::take(&mut self.answered);
            for id in answered.drain(..) {
                if let Some(live) = self.connections.get_mut(id) {
                    live.is_answered = false;
                }
                self.with_connection(now, id, out, |connection, context| {
                    connection.proceed(context)
                });
            }
            answered.append(&mut self.answered);
            self.answered = answered;
            self.settle(now, out);
        }
    }

    /// A round of events has been dealt with: to be called before what is in the outbox is submitted.
    pub fn end_round(&mut self, now: Now, out: &mut Outbox) {
        self.send_answers(now, out);
        self.shard.end_round(now, out);
    }

    /// Whether [`Worker::drive`] would find something to do.
    pub fn wants_drive(&self) -> bool {
        self.shard.wants_drive()
    }

    /// Whether so much waits to be appended that waiting for the end of the round brings nothing more.
    pub fn is_worth_a_write(&self) -> bool {
        self.shard.is_worth_a_write()
    }

    /// Begins the appends that have gathered.
    pub fn drive(&mut self, now: Now, out: &mut Outbox) {
        self.shard.drive(now, out);
    }

    /// Has the shard look up times; the answer goes to `to`.
    fn ask_times(&mut self, parts: Vec<TimePart>, to: Sender<Times>, out: &mut Outbox) {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.times_asked.insert(ticket, to);
        let shard = self.shard.id();
        let from = ReturnTo {
            shard,
            desk: Desk::Console,
            ticket,
        };
        let ask = Ask::Inspect(InspectAsk::Times(parts));
        out.mail.push_back((shard, Mail::Ask { from, ask }));
    }

    /// The console may have stopped waiting.
    fn answer_console(&mut self, ticket: u64, answer: Answer) {
        if let Answer::Inspected(Inspected::Times(times)) = answer
            && let Some(to) = self.times_asked.remove(&ticket)
        {
            let _ = to.send(times);
        }
    }

    /// Lends the cluster what it works with, and does what has become of the broker's place in it. Kept out of its
    /// callers, which every request passes: their frames would grow by it.
    #[cold]
    #[inline(never)]
    fn with_cluster(
        &mut self,
        now: Now,
        out: &mut Outbox,
        act: impl FnOnce(&mut Cluster, &mut Shard, &mut PeerContext<'_>),
    ) {
        let mut context = PeerContext {
            now,
            pool: &mut self.pool,
            metrics: &mut self.metrics,
            out,
        };
        act(&mut self.cluster, &mut self.shard, &mut context);
        match self.cluster.phase() {
            _ if self.stop_asked => {}
            _ if !self.entrance.is_open() && self.cluster.is_ready() => {
                self.entrance.open(out);
                self.shard.resume_controller();
            }
            Some(Phase::Gone) => self.stop(out),
            _ => {}
        }
    }

    /// The broker is to stop, after others have taken over what it leads.
    fn leave(&mut self, now: Now, out: &mut Outbox) {
        // A controller that does not listen yet would wait for the other brokers' heartbeats in vain.
        let leads = matches!(self.cluster.phase(), Some(Phase::Joining | Phase::Serving))
            && (self.is_ready() || self.cluster.has_controllers());
        if !leads || !self.config.replication.hands_leaders_over {
            return self.stop(out);
        }
        self.leave_until_us = Some(now.monotonic_us + LEAVE_US_MAX);
        self.with_cluster(now, out, |cluster, shard, context| {
            cluster.leave(shard, context);
        });
    }

    /// Has all shards begin the clean stop.
    fn stop(&mut self, out: &mut Outbox) {
        self.stop_asked = true;
        self.leave_until_us = None;
        if let Some(epoch) = self.cluster.shutdown_epoch() {
            self.shard.set_broker_epoch(epoch);
        }
        for shard in 0..self.shards {
            let drain = Mail::Stop(StopStep::Drain);
            out.mail.push_back((ShardId(shard), drain));
        }
    }

    fn handle_completion(
        &mut self,
        now: Now,
        completion: Completion<TaskOutcome>,
        out: &mut Outbox,
    ) {
        match completion.token {
            Token::Listener(index) => match completion.outcome {
                Outcome::Accepted(result) => {
                    let config = self.shard.config();
                    let complaints = &mut self.complaints;
                    self.entrance
                        .accepted(now, index as usize, result, config, complaints, out);
                }
                // The listener was shut down for the clean stop.
                Outcome::ShutDown => {}
                outcome => unreachable!("a listener does not end with {outcome:?}"),
            },
            Token::Connection(id) => {
                self.with_connection(now, id, out, |connection, context| {
                    connection.handle(completion.outcome, context);
                });
            }
            Token::Caller(token) => {
                self.with_cluster(now, out, |cluster, shard, context| {
                    cluster.handle(token, completion.outcome, shard, context);
                });
            }
            Token::Partition { .. } | Token::Ticket(_) => {
                self.shard.handle_completion(now, completion, out);
            }
        }
    }

    fn handle_mail(&mut self, now: Now, from: ShardId, mail: Mail, out: &mut Outbox) {
        if let Mail::Answer {
            answer: Answer::Produce(_),
            ..
        } = &mail
            && from != self.shard.id()
        {
            self.post.give_credit_back(from);
        }
        match mail {
            Mail::Connection {
                socket,
                peer,
                listener,
            } => {
                self.welcome(now, socket, peer, listener, out);
            }
            Mail::Left { address } => self.entrance.left(from, 0, address),
            Mail::LeftListener { listener, address } => self.entrance.left(from, listener, address),
            Mail::Stop(StopStep::Drain) => {
                self.shard.begin_leaving(out);
                self.drain(now, out);
            }
            Mail::Answer {
                desk: Desk::Requests,
                ticket,
                answer,
            } => self.resume(now, ticket, api::Event::Answer(answer), out),
            Mail::Answer {
                desk: Desk::Console,
                ticket,
                answer,
            } => self.answer_console(ticket, answer),
            Mail::Answer {
                desk: Desk::Cluster,
                answer,
                ..
            } => self.with_cluster(now, out, |cluster, shard, context| {
                cluster.answered(answer, shard, context);
            }),
            Mail::Ask {
                from,
                ask: Ask::ChangeInSyncSet { id, change },
            } => self.with_cluster(now, out, |cluster, shard, context| {
                cluster.propose(Proposal { from, id, change }, shard, context);
            }),
            Mail::Ask {
                ask: Ask::NoteDirectory { id, directory },
                ..
            } => self.with_cluster(now, out, |cluster, shard, context| {
                cluster.note_directory(id, directory, shard, context);
            }),
            Mail::Ask {
                from,
                ask:
                    ask @ (Ask::Forward { .. }
                    | Ask::Admin(_)
                    | Ask::Inspect(InspectAsk::CommittedMetadata)),
            } if self.cluster.has_controllers()
                || matches!(ask, Ask::Admin(AdminAsk::ProducerId)) =>
            {
                self.with_cluster(now, out, |cluster, shard, context| {
                    cluster.decide(from, ask, shard, context);
                });
            }
            Mail::Missing {
                partition,
                is_missing,
            } => self.with_cluster(now, out, |cluster, shard, context| {
                cluster.set_offline(partition, is_missing, shard, context);
            }),
            Mail::Moved { ticket } => self.resume(now, ticket, api::Event::Moved, out),
            mail => self.shard.handle_mail(now, mail, out),
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        while let Some((_, ticket)) = pop_due(&mut self.deadlines, now) {
            self.resume(now, ticket, api::Event::Timeout, out);
        }
        while let Some((_, id)) = pop_due(&mut self.timers, now) {
            if let Some(live) = self.connections.get_mut(id) {
                live.timer = None;
            }
            self.with_connection(now, id, out, |connection, context| {
                connection.handle_timeout(context)
            });
        }
        self.entrance.handle_timeout(now, out);
        let due_us = self.cluster.poll_timeout();
        if due_us.is_some_and(|due_us| due_us <= now.monotonic_us) {
            self.with_cluster(now, out, |cluster, shard, context| {
                cluster.handle_timeout(shard, context);
            });
        }
        if self.leave_until_us.is_some_and(|at| at <= now.monotonic_us) {
            tracing::warn!("the controller does not let this broker go: it stops all the same");
            self.stop(out);
        }
        if self.draining.is_some_and(|at| at <= now.monotonic_us) {
            self.draining = Some(DRAIN_IS_OVER);
            for id in numbers(&self.connections) {
                self.with_connection(now, id, out, |connection, context| {
                    connection.close(Disconnect::Drained, context);
                });
            }
        }
        self.shard.handle_timeout(now, out);
    }

    /// Does all that can be done without another event; what is left in the outbox is for others.
    ///
    /// Most events leave nothing to do, and what does it has a large frame to set up: one is looked for first.
    #[inline]
    fn settle(&mut self, now: Now, out: &mut Outbox) {
        let is_settled = out.mail.is_empty()
            && self.frames.is_empty()
            && self.post.is_empty()
            && self.budget.waiting() == 0
            && self.failure().is_none()
            && !self.shard.has_replica_news()
            && self.draining.is_none();
        if !is_settled {
            self.settle_all(now, out);
        }
    }

    #[inline(never)]
    fn settle_all(&mut self, now: Now, out: &mut Outbox) {
        loop {
            if let Some((to, mail)) = out.mail.pop_front() {
                if to == self.shard.id() {
                    self.handle_mail(now, to, mail, out);
                } else {
                    self.post.route(to, mail);
                }
            } else if self.shard.has_replica_news() {
                self.with_cluster(now, out, |cluster, shard, context| {
                    cluster.take_news(shard, context);
                });
            } else if !self.frames.is_empty() {
                // What comes meanwhile stands behind them.
                let mut frames = std::mem::take(&mut self.frames);
                for frame in frames.drain(..) {
                    self.begin(now, frame, out);
                }
                frames.append(&mut self.frames);
                self.frames = frames;
            } else if let Some(id) = self.budget.next_admitted() {
                self.with_connection(now, id, out, |connection, context| {
                    connection.handle_admitted(context);
                });
            } else if self.failure().is_some() && !self.stop_asked {
                self.stop(out);
            } else if self.draining.is_some()
                && !self.drained
                && self.connections.is_empty()
                && self.cluster.end_installs()
            {
                self.drained = true;
                // No connection is left, so unsent asks are obsolete. Other shards may already be closing
                // their logs.
                self.post.forget_unpaid();
                self.shard.drained(out);
            } else {
                break;
            }
        }
        self.post.hand_over(out);
    }

    // -- requests

    fn begin(&mut self, now: Now, frame: Frame, out: &mut Outbox) {
        let Frame {
            connection: id,
            slot,
            pieces,
            came_us,
        } = frame;
        let mut asks = Asks::default();
        let Some(live) = self.connections.get_mut(id) else {
            return;
        };
        // What came behind a refused request is dropped with it.
        if !live.connection.awaits(slot) {
            return;
        }
        self.load_estimate.expect(pieces.len() as u64);
        let ticket = self.pending.open();
        let mut context = context_of!(self, now, live, asks);
        let (api, progress) = api::begin(&mut context, pieces);
        let meter = match api {
            Some((key, version)) => self.metrics.begun(key.0, version, came_us, now),
            None => Meter::default(),
        };
        let waits = matches!(progress, Progress::Wait(_));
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
        if let Some(until_us) = live.session.held_until_us.take() {
            live.connection.hold_back(until_us);
            self.metrics.held_back(meter, until_us - now.monotonic_us);
        }
        self.send_asks(now, ticket, &mut asks, out);
        let Progress::Wait(pending) = progress else {
            return self.go_on(now, (ticket, id, slot), lent, progress, out);
        };
        match self.answered_at_once(ticket, out) {
            // Most fetches are answered at once, and need not be kept.
            Some(answer) => {
                let event = api::Event::Answer(answer);
                self.tell(now, (ticket, id, slot), pending, lent, event, out);
            }
            None => self.wait((ticket, id, slot), pending, lent),
        }
    }

    /// Resumes a waiting request. If its connection has ended, only the memory of its frame is accounted
    /// for.
    fn resume(&mut self, now: Now, ticket: u64, event: api::Event, out: &mut Outbox) {
        let Some(request) = self.pending.take(ticket) else {
            return self.answered_orphan(ticket, &event);
        };
        let Request {
            connection: id,
            slot,
            pending,
            lent,
        } = request;
        if let Some(deadline) = pending.deadline_us() {
            self.deadlines.remove(&(deadline, ticket));
        }
        self.tell(now, (ticket, id, slot), pending, lent, event, out);
    }

    /// Gives a request the event that it waited for, and goes on with it. Inlined: a call would move the request
    /// and the answer once more.
    #[inline(always)]
    fn tell(
        &mut self,
        now: Now,
        (ticket, id, slot): (u64, u64, SlotId),
        pending: Pending,
        mut lent: Option<Lent>,
        event: api::Event,
        out: &mut Outbox,
    ) {
        if let (Some(lent), api::Event::Answer(_)) = (&mut lent, &event) {
            lent.answers -= 1;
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
        if let Some(until_us) = live.session.held_until_us.take() {
            live.connection.hold_back(until_us);
            let meter = live.connection.meter(slot);
            self.metrics.held_back(meter, until_us - now.monotonic_us);
        }
        // Most requests wait once.
        if !asks.is_empty() {
            self.send_asks(now, ticket, &mut asks, out);
        }
        self.go_on(now, (ticket, id, slot), lent, progress, out);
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

    fn answered_orphan(&mut self, ticket: u64, event: &api::Event) {
        if let Some(lent) = self.orphans.get_mut(&ticket)
            && matches!(event, api::Event::Answer(_))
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
        (ticket, id, slot): (u64, u64, SlotId),
        lent: Option<Lent>,
        progress: Progress,
        out: &mut Outbox,
    ) {
        let lent = match progress {
            Progress::Wait(_) => lent,
            _ => {
                self.pending.close(ticket);
                if let Some(lent) = lent {
                    self.budget.release(lent.reservation);
                }
                None
            }
        };
        match progress {
            Progress::Wait(pending) => self.wait((ticket, id, slot), pending, lent),
            Progress::Reply(mut reply) => {
                self.load_estimate.answered(reply.len());
                if let Some(refusal) = reply.refusal.take() {
                    self.refused(now, id, &refusal);
                }
                self.answer(now, id, slot, reply);
            }
            Progress::NoReply => self.answer(now, id, slot, Reply::default()),
            Progress::Disconnect(why) => {
                self.with_connection(now, id, out, |it, context| {
                    it.refuse(slot, Disconnect::Refused(why), context);
                });
            }
        }
    }

    /// Keeps a request until its answers or its deadline come.
    fn wait(
        &mut self,
        (ticket, id, slot): (u64, u64, SlotId),
        pending: Pending,
        lent: Option<Lent>,
    ) {
        if let Some(deadline) = pending.deadline_us() {
            self.deadlines.insert((deadline, ticket));
        }
        let request = Request {
            connection: id,
            slot,
            pending,
            lent,
        };
        self.pending.put(ticket, request);
        if let Some(live) = self.connections.get_mut(id) {
            live.tickets.push(ticket);
        }
    }

    /// The answer leaves with others of its connection: [`Worker::send_answers`].
    fn answer(&mut self, now: Now, id: u64, slot: SlotId, reply: Reply) {
        let Some(live) = self.connections.get_mut(id) else {
            return;
        };
        live.connection
            .reply(slot, reply, now, &mut self.metrics, &mut self.budget);
        if !std::mem::replace(&mut live.is_answered, true) {
            self.answered.push(id);
        }
    }

    /// A request was refused: counted, and said once in the broker's log.
    fn refused(&mut self, now: Now, connection: u64, refusal: &Refusal) {
        let Some(live) = self.connections.get_mut(connection) else {
            return;
        };
        let (api, code) = (refusal.api, refusal.code);
        let counted_as = live.session.counted_as(api);
        self.metrics.refused(counted_as.0, code.0);
        let client = live.session.client_id.as_deref();
        // With that refusal a newer client learns which version to ask with (KIP-511).
        let negotiates = api == ApiKey::API_VERSIONS && code == ErrorCode::UNSUPPORTED_VERSION;
        // Brokers apply a metadata change at different times. A follower logs these errors itself if they persist.
        let is_metadata_lag = live.session.is_follower
            && matches!(
                code,
                ErrorCode::FENCED_LEADER_EPOCH
                    | ErrorCode::UNKNOWN_LEADER_EPOCH
                    | ErrorCode::UNKNOWN_TOPIC_ID
                    | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                    | ErrorCode::INCONSISTENT_TOPIC_ID
            );
        if negotiates
            || is_metadata_lag
            || code.is_ordinary()
            || !self.complaints.is_news(now, client, api, code)
        {
            return;
        }
        if self.complaints.may_say(now) {
            let peer = live.connection.peer();
            if code == ErrorCode::INCONSISTENT_CLUSTER_ID {
                tracing::error!(
                    %peer,
                    "{} refused: INCONSISTENT_CLUSTER_ID: the sender belongs to another cluster than {}. If this \
                     node was its controller and has lost its disk, stop it now, before clients write to it, and run \
                     `millstream cluster recover`; otherwise correct the sender's configuration",
                    api.name(),
                    self.identity.cluster_id,
                );
                return;
            }
            tracing::warn!(
                %peer,
                client = client.unwrap_or(""),
                "{} refused: {}: {}{}",
                api.name(),
                code.name(),
                code.message(),
                refusal.details(),
            );
        }
    }

    fn send_asks(&mut self, now: Now, ticket: u64, asks: &mut Asks, out: &mut Outbox) {
        let from = ReturnTo::request(self.shard.id(), ticket);
        for to in asks.unwatches.drain(..) {
            out.mail.push_back((to, Mail::Unwatch { from }));
        }
        for (to, ask) in asks.asks.drain(..) {
            let mail = Mail::Ask { from, ask };
            // With no mail queued before it, an ask to our own shard is handled at once.
            match to == from.shard && out.mail.is_empty() {
                true => self.shard.handle_mail(now, mail, out),
                false => out.mail.push_back((to, mail)),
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

    // -- connections

    fn welcome(
        &mut self,
        now: Now,
        socket: Socket,
        peer: SocketAddr,
        listener: usize,
        out: &mut Outbox,
    ) {
        let id = self.connections.open();
        let settings = ConnectionSettings {
            request_bytes_max: self.config.socket_request_bytes_max as usize,
            idle_us: self
                .config
                .connections_idle_ms_max
                .map(|ms| ms.saturating_mul(1000)),
            cold_mode: match self.config.fetch_cold_mode {
                FetchColdMode::Read => ColdMode::Read,
                FetchColdMode::Splice => ColdMode::Splice,
            },
        };
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        let session = Session::new(listener, peer.ip(), (self.random >> 32) as i32);
        let connection = Connection::new(id, socket, peer, settings, now);
        let live = Live {
            connection,
            session,
            tickets: SmallVec::new(),
            timer: None,
            is_answered: false,
        };
        self.metrics.counters.connections_opened += 1;
        self.connections.put(id, live);
        self.with_connection(now, id, out, |connection, context| {
            connection.start(context)
        });
        if self.draining.is_some() {
            self.with_connection(now, id, out, |connection, context| {
                connection.close(Disconnect::Drained, context);
            });
        }
    }

    /// Lends a connection what it works with, then sees to its timer and its end.
    fn with_connection(
        &mut self,
        now: Now,
        id: u64,
        out: &mut Outbox,
        act: impl FnOnce(&mut Connection, &mut ConnectionContext<'_, crate::store::Task>),
    ) {
        let Some(live) = self.connections.get_mut(id) else {
            return;
        };
        let mut context = ConnectionContext {
            now,
            came_us: self.came_us,
            pool: &mut self.pool,
            budget: &mut self.budget,
            metrics: &mut self.metrics,
            operations: &mut out.operations,
            frames: &mut self.frames,
        };
        act(&mut live.connection, &mut context);
        if live.connection.is_finished() {
            self.finish(now, id, out);
            return;
        }
        // A timer that comes too early finds nothing due and is set again: only a later-than-wanted
        // one has to be moved.
        if live.timer.is_some() && !live.connection.may_hurry() {
            return;
        }
        if let Some(wanted) = live.connection.poll_timeout()
            && live.timer.is_none_or(|set| wanted < set)
        {
            if let Some(set) = live.timer.replace(wanted) {
                self.timers.remove(&(set, id));
            }
            self.timers.insert((wanted, id));
        }
    }

    fn finish(&mut self, now: Now, id: u64, out: &mut Outbox) {
        let mut live = self.connections.remove(id).expect("it has just been used");
        self.metrics.counters.connections_closed += 1;
        if let Some(timer) = live.timer {
            self.timers.remove(&(timer, id));
        }
        for ticket in std::mem::take(&mut live.tickets) {
            let request = self
                .pending
                .remove(ticket)
                .expect("its requests are pending");
            if let Some(deadline) = request.pending.deadline_us() {
                self.deadlines.remove(&(deadline, ticket));
            }
            if let Some(lent) = request.lent {
                self.orphans.insert(ticket, lent);
            }
            let mut asks = Asks::default();
            let mut context = context_of!(self, now, live, asks);
            request.pending.abandon(&mut context);
            self.send_asks(now, ticket, &mut asks, out);
        }
        let peer = live.connection.peer();
        let left = Mail::LeftListener {
            listener: live.session.listener,
            address: peer.ip(),
        };
        out.mail.push_back((ShardId(0), left));
        if let Some(why) = live.connection.disconnect() {
            let client = live.session.client_id.as_deref().unwrap_or("");
            if let Some((file, error)) = why.unreadable_file() {
                self.shard.report_unreadable(file, error, out);
            }
            if why.is_ordinary() {
                tracing::debug!(%peer, client, "connection ended: {why}");
            } else if self.complaints.may_say(now) {
                tracing::warn!(%peer, client, "connection ended: {why}");
            }
        }
    }

    // -- stop

    fn drain(&mut self, now: Now, out: &mut Outbox) {
        if self.draining.is_some() {
            return;
        }
        self.draining = Some(now.monotonic_us + DRAIN_US_MAX);
        self.entrance.close(out);
        // Long polls are answered with what there is.
        for ticket in numbers(&self.pending) {
            self.resume(now, ticket, api::Event::Timeout, out);
        }
        for id in numbers(&self.connections) {
            self.with_connection(now, id, out, |connection, context| {
                connection.drain(Disconnect::Drained, context);
            });
        }
    }
}

/// The bytes of requests that a shard holds at once: `queued.max.request.bytes` divided among the
/// shards, and room for at least the largest request.
fn request_budget_bytes(config: &BrokerConfig) -> usize {
    let all = config
        .queued_request_bytes_max
        .unwrap_or(limits::REQUEST_BUDGET_BYTES as u64);
    let share = (all / u64::from(config.shards)) as usize;
    share.max(config.socket_request_bytes_max as usize)
}

/// The numbers of what is there, in an order that is the same each time.
fn numbers<T>(places: &Places<T>) -> Vec<u64> {
    places.iter().map(|(number, _)| number).collect()
}

fn pop_due(set: &mut SortedSet<(u64, u64)>, now: Now) -> Option<(u64, u64)> {
    match set.first() {
        Some((at, _)) if *at <= now.monotonic_us => set.pop_first(),
        _ => None,
    }
}
