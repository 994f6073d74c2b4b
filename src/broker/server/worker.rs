//! One shard with its connections: the machine that an event loop drives.
//!
//! Events come in through [`Worker::on_event`]; operations and mail go out through the [`Outbox`].
//! Between the two, everything that can be settled on this shard is settled: frames become requests,
//! requests ask, local asks are answered, answers become replies. The order is fixed, so a worker is
//! a function of its events.

use super::complaints::Complaints;
use super::load_estimate::LoadEstimate;
use super::post::Post;
use super::requests::{RequestId, RequestTable};
use super::shared::{Shared, pool_pieces};
use super::utilization::Utilization;
use crate::api::pending;
use crate::api::share_sessions::ShareSessions;
use crate::api::{Fetch, Identity, MetadataCache, Produce, Session, Spares};
use crate::cluster::{Cluster, Joining, StoredMetadata};
use crate::config::BrokerConfig;
use crate::cost::{ClientMemory, ENVELOPE_BYTES_MAX};
use crate::io::{Completion, Socket};
use crate::job::JobOutput;
use crate::limits;
use crate::mail::{ActiveShards, Outbox};
use crate::metadata::Image;
use crate::metrics::Requests;
use crate::net::{Budget, Connection, Disconnect, Frame, Pool};
use crate::shard::Shard;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Now, PartitionId, Prefetch, ShardId};
use crossbeam_channel::Sender;
use smallvec::SmallVec;
use std::fmt;
use std::sync::Arc;

/// How often a shard checks whether a broker-wide budget has granted its loan.
const LOAN_POLL_US: u64 = 5_000;

/// Stands for the drain's end once that has passed: connections that are still open are being closed.
const DRAIN_IS_OVER: u64 = u64::MAX;

/// When records were written, by their place in the question; nothing where that is unknown.
pub type Times = Vec<(u32, Option<Waiting>)>;

/// What happens to a worker, besides messages from other shards.
#[derive(Debug)]
pub(crate) enum Event {
    /// An operation of its shard ended.
    Completion(Completion<JobOutput>),
    /// The time of [`Worker::poll_timeout`] has come.
    Timeout,
    /// The broker is to stop; sent to shard 0.
    Stop,
    /// Another thread, such as the console's, wants something of the shard.
    Call(Call),
}

/// A function that runs on a shard between two events.
pub(crate) struct Call(pub(crate) Box<CallFn>);

type CallFn = dyn FnOnce(&mut Worker, Now, &mut Outbox) + Send;

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Call")
    }
}

impl Event {
    /// Sends the result of `read` to a thread that may have stopped waiting.
    pub(crate) fn query<T: Send + 'static>(
        to: Sender<T>,
        read: impl FnOnce(&mut Worker, Now) -> T + Send + 'static,
    ) -> Event {
        Event::Call(Call(Box::new(move |worker, now, _| {
            let _ = to.send(read(worker, now));
        })))
    }

    /// Asks for the current metadata.
    pub(crate) fn image(to: Sender<Arc<Image>>) -> Event {
        Event::query(to, |worker, _| worker.shard.image().clone())
    }
}

/// What a handler is given: the worker's fields one by one, because the connection is borrowed beside
/// them.
macro_rules! context_of {
    ($worker:ident, $now:ident, $live:ident, $asks:ident) => {
        crate::api::request::Context {
            now: $now,
            image: $worker.shard.image_for($live.session.listener),
            owners: $worker.shard.owners(),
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

// Declared after the macro, which they use.
mod admission;
mod connections;
mod console;
mod diagnostics;
mod history;
mod lifecycle;
mod migration;
mod mirrors;
mod push;
mod refusals;
pub(super) mod report_steps;
mod requests;
mod response_memory;
mod routing;
mod schema_registry;
mod security;
mod shard_moves;
mod traces;

pub(super) use connections::ConnectionId;
use connections::ConnectionTable;
pub(super) use history::{Figures, Lap, Totals};
use millstream_formats::internal::Waiting;
pub(super) use schema_registry::RegistryFigures;

/// One shard with its connections.
pub struct Worker {
    shard: Shard,
    config: Arc<BrokerConfig>,
    identity: Arc<Identity>,
    shards: u16,
    active_shards: ActiveShards,
    /// The connections that have been dealt out since the active shards last changed.
    dealt: usize,
    random: u64,
    cluster: Cluster,
    /// What makes this broker a part of its cluster, until it starts.
    joining: Option<Box<(Joining, Option<StoredMetadata>)>>,
    /// Until when controllers may take their time to let the broker stop, microseconds.
    leave_until_us: Option<u64>,
    connections: ConnectionTable,
    candidates: admission::Candidates,
    pool: Pool,
    budget: Budget,
    client_memory: ClientMemory,
    share_sessions: ShareSessions,
    /// When loans are checked next, if any is awaited.
    loan_poll_us: u64,
    utilization: Utilization,
    metrics: Requests,
    diagnostics: diagnostics::State,
    history: history::State,
    schema_registry: schema_registry::State,
    /// Absent unless the node runs on real threads.
    restart_trials: Option<Arc<super::restart_trial::Trials>>,
    mirrors: mirrors::State,
    complaints: Complaints,
    load_estimate: LoadEstimate,
    metadata_cache: MetadataCache,
    spare_fetches: Spares<Fetch>,
    spare_produces: Spares<Produce>,
    /// When the events of this round were there.
    came_us: u64,
    requests: RequestTable,
    /// By ticket: where the console waits for times.
    times_asked: SortedMap<u64, Sender<Times>>,
    /// The next of `times_asked`, and of what `shard_moves` numbers.
    next_ticket: u64,
    /// When each connection wants its next timeout, in microseconds.
    timers: SortedSet<(u64, ConnectionId)>,
    /// Requests that have been received, and have not begun.
    frames: Vec<Frame>,
    /// Connections with answers that have not been given to the socket.
    answered: Vec<ConnectionId>,
    post: Post,
    shard_moves: shard_moves::ShardMoves,
    /// The stop has begun, here on shard 0.
    stop_asked: bool,
    draining: Option<u64>,
    drained: bool,
}

/// A connection and what belongs to it.
struct Live {
    connection: Connection,
    session: Session,
    standing: admission::Standing,
    /// Its suspended requests, oldest first. They are few, and the first usually resumes next.
    suspended: SmallVec<[RequestId; 4]>,
    timer: Option<u64>,
    /// It is in `answered`.
    is_answered: bool,
    /// Where the connection goes once it is quiescent.
    migrates_to: Option<ShardId>,
    /// The active shards among which its shard was chosen.
    placed_among: ActiveShards,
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
        Worker::with_shared(
            Shared::new(&config),
            shard,
            config,
            identity,
            listeners,
            seed,
        )
    }

    /// A worker that shares its budgets and quotas with the other workers of its broker.
    pub(super) fn with_shared(
        shared: Shared,
        mut shard: Shard,
        config: Arc<BrokerConfig>,
        identity: Arc<Identity>,
        listeners: Vec<Socket>,
        seed: u64,
    ) -> Worker {
        shard.acceptor_mut().listen(listeners);
        let shards = config.shards;
        let (id, active_shards) = (
            shard.id(),
            ActiveShards::new(shards, config.active_shards_min()),
        );
        shard.share_limits(shared.limits);

        Worker {
            shard,
            shards,
            active_shards,
            dealt: 0,
            random: seed,
            cluster: Cluster::new(&config)
                .with_cluster_id(&identity.cluster_id)
                .with_budget(shared.responses.for_shard(0))
                .with_throttles(shared.mirror_throttles),
            joining: None,
            leave_until_us: None,
            connections: ConnectionTable::default(),
            candidates: Default::default(),
            pool: Pool::new(pool_pieces(&config, active_shards.budget_shares(id))),
            budget: shared
                .requests
                .for_clients(limits::REQUEST_HEADROOM_BYTES + ENVELOPE_BYTES_MAX),
            client_memory: shared.client_memory,
            share_sessions: shared.share_sessions,
            loan_poll_us: 0,
            utilization: shared.utilization,
            metrics: Requests::default(),
            diagnostics: diagnostics::State::default(),
            history: history::State::default(),
            schema_registry: schema_registry::State::default(),
            restart_trials: None,
            mirrors: mirrors::State::default(),
            complaints: Complaints::default(),
            load_estimate: LoadEstimate::default(),
            metadata_cache: MetadataCache::default(),
            spare_fetches: Spares::default(),
            spare_produces: Spares::default(),
            came_us: 0,
            requests: RequestTable::default(),
            times_asked: SortedMap::new(),
            next_ticket: 0,
            timers: SortedSet::new(),
            frames: Vec::new(),
            answered: Vec::new(),
            post: Post::new(shards),
            shard_moves: Default::default(),
            stop_asked: false,
            draining: None,
            drained: false,
            config,
            identity,
        }
    }

    /// The id of the cluster that it serves.
    pub fn cluster_id(&self) -> Arc<str> {
        self.identity.cluster_id.clone()
    }

    /// The cluster as its controller has committed it, if that is here, or as this shard knows it.
    pub fn image(&self) -> &Image {
        self.shard.committed_image()
    }

    /// The shard that owns a partition.
    pub fn owner(&self, partition: PartitionId) -> ShardId {
        self.shard.owner(partition)
    }

    pub(super) fn config(&self) -> &BrokerConfig {
        &self.config
    }

    pub(crate) fn engine(&mut self) -> &mut Shard {
        &mut self.shard
    }

    /// How many appends of this shard have gone through a staging journal.
    #[cfg(feature = "mutations")]
    pub fn staged_appends(&self) -> u64 {
        self.shard.staged_appends()
    }

    /// This worker's shard.
    pub fn shard(&self) -> ShardId {
        self.shard.id()
    }

    /// When it wants [`Event::Timeout`](crate::server::Event::Timeout), microseconds on the monotonic clock.
    pub fn poll_timeout(&self) -> Option<u64> {
        [
            self.requests.next_deadline_us(),
            self.timers.first().map(|(at, _)| *at),
            self.cluster.poll_timeout(),
            (self.budget.awaits_loan() || self.cluster.awaits_loan()).then_some(self.loan_poll_us),
            self.leave_until_us,
            self.requests.large().stalled_us(),
            self.shard_moves.due_us,
            self.draining.filter(|at| *at != DRAIN_IS_OVER),
            self.shard.poll_timeout(),
        ]
        .map(|due_us| due_us.unwrap_or(u64::MAX))
        .into_iter()
        .min()
    }

    /// Has shard 0 register as a broker when it starts.
    pub fn join(&mut self, joining: Joining) {
        self.join_from(joining, None);
    }

    /// Like [`Worker::join`], starting from the broker's copy of the metadata log.
    pub(super) fn join_from(&mut self, joining: Joining, stored: Option<StoredMetadata>) {
        self.joining = Some(Box::new((joining, stored)));
    }

    /// The event loop has worked for so long, microseconds, since it last said so.
    pub fn worked(&mut self, us: u64) {
        self.load_estimate.worked(us);
        if let Some(permille) = self.utilization.worked(self.shard.id(), self.came_us, us) {
            self.on_utilization(permille);
        }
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
        self.metrics.slow.tick(now);
        self.shard.begin_round(now);
    }

    /// Takes one event. What earlier events of the same round left in the outbox stays there.
    pub(crate) fn on_event(&mut self, now: Now, event: Event, out: &mut Outbox) {
        self.keep_routed(out);
        match event {
            Event::Completion(completion) => self.handle_completion(now, completion, out),

            Event::Timeout => self.handle_timeout(now, out),
            Event::Stop => self.leave(now, out),
            Event::Call(Call(call)) => {
                call(self, now, out);
                self.history.laps.end(now, "a request for metrics", || None);
            }
        }
        // An append for another shard's request leaves only its answer, which needs nothing else of `settle_all`.
        if self.shards > 1 {
            self.post.route_answers(self.shard.id(), out);
        }
        self.settle(now, out);
    }

    /// What earlier events left for other shards has been routed, and paid for: once is enough.
    #[inline(always)]
    fn keep_routed(&mut self, out: &mut Outbox) {
        if !out.mail.is_empty() {
            self.post.keep(out);
        }
    }

    /// Sends the answers that events have brought, those of one connection together.
    #[inline(always)]
    pub(crate) fn flush_answers(&mut self, now: Now, out: &mut Outbox) {
        if self.has_push_output() || !self.answered.is_empty() || self.requests.has_woken() {
            self.flush_output(now, out);
        }
    }

    #[inline(never)]
    fn flush_output(&mut self, now: Now, out: &mut Outbox) {
        loop {
            // Followers come first: acknowledgements wait for them.
            if self.has_push_output() {
                self.flush_pushes(now, out);
            }
            if self.answered.is_empty() && !self.requests.has_woken() {
                return;
            }
            while let Some(id) = self.requests.pop_woken() {
                self.keep_routed(out);
                self.resume_request(now, id, pending::Event::Moved, out);
                self.settle(now, out);
            }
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
    pub(crate) fn finish_round(&mut self, now: Now, out: &mut Outbox) {
        self.flush_answers(now, out);
        self.shard.finish_round(now, out);
        self.complete_unjournaled(now, out);
    }

    /// Whether `Worker::start_appends` would find something to do.
    pub fn wants_drive(&self) -> bool {
        self.shard.wants_drive()
    }

    /// Whether so much waits to be appended that waiting for the end of the round brings nothing more.
    pub fn is_worth_a_write(&self) -> bool {
        self.shard.is_worth_a_write()
    }

    /// Begins the appends that have gathered.
    pub(crate) fn start_appends(&mut self, now: Now, out: &mut Outbox) {
        self.shard.start_appends(now, out);
        self.complete_unjournaled(now, out);
    }

    /// Appends that need no write have no completion, so this stands for their event.
    #[inline(always)]
    fn complete_unjournaled(&mut self, now: Now, out: &mut Outbox) {
        #[inline(never)]
        fn complete(worker: &mut Worker, now: Now, out: &mut Outbox) {
            worker.keep_routed(out);
            worker.shard.complete_unjournaled(now, out);
            worker.settle(now, out);
        }
        if self.shard.has_unjournaled() {
            complete(self, now, out);
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        if self
            .shard_moves
            .due_us
            .is_some_and(|due_us| due_us <= now.monotonic_us)
        {
            self.handle_shard_move_timeout(now, out);
        }
        while let Some(id) = self.requests.pop_expired(now) {
            self.resume_request(now, id, pending::Event::Timeout, out);
        }
        while let Some(&(due_us, id)) = self.timers.first()
            && due_us <= now.monotonic_us
        {
            self.timers.pop_first();
            if let Some(live) = self.connections.get_mut(id) {
                live.timer = None;
            }
            self.with_connection(now, id, out, |connection, context| {
                connection.handle_timeout(context)
            });
        }
        self.reject_stalled_frames(now, out);
        self.loan_poll_us = now.monotonic_us + LOAN_POLL_US;
        self.budget.release_unused_loan();
        let due_us = self.cluster.poll_timeout();
        if due_us.is_some_and(|due_us| due_us <= now.monotonic_us) || self.cluster.awaits_loan() {
            self.with_cluster(now, out, |cluster, shard, context| {
                cluster.on_timeout(shard, context);
            });
            self.history.laps.end(now, "the cluster's timers", || None);
        }
        if self.leave_until_us.is_some_and(|at| at <= now.monotonic_us) {
            warn!("the controller does not let this broker go: it stops all the same");
            self.stop(out);
        }
        if self.draining.is_some_and(|at| at <= now.monotonic_us) {
            self.draining = Some(DRAIN_IS_OVER);
            if self.shard.id() == ShardId(0) {
                info!(
                    "still stopping: closing the remaining connections, and waiting for any disk that does not respond. Another signal ends the broker at once"
                );
            }
            for id in self.connections.ids() {
                self.with_connection(now, id, out, |connection, context| {
                    connection.close(Disconnect::Drained, context);
                });
            }
        }
        let fired = |name| self.history.laps.end(now, name, || None);
        self.shard.on_timeout(now, out, fired);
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
                if to == self.shard.id() || routing::is_served_locally(&mail) {
                    self.handle_mail(now, self.shard.id(), mail, out);
                } else {
                    self.post.route(to, mail);
                }
            } else if self.shard.has_replica_news() {
                self.with_cluster(now, out, |cluster, shard, context| {
                    cluster.on_news(shard, context);
                });
            } else if !self.frames.is_empty() {
                // What comes meanwhile stands behind them.
                let mut frames = std::mem::take(&mut self.frames);
                for frame in frames.drain(..) {
                    self.begin_request(now, frame, out);
                }
                frames.append(&mut self.frames);
                self.frames = frames;
            } else if let Some(id) = self.budget.next_admitted().map(ConnectionId) {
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
                self.shard.on_drained(out);
            } else {
                break;
            }
        }
        self.post.hand_over(out);
    }
}
