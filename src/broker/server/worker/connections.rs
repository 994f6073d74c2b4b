//! Opens, drives and closes the client connections of a shard.

use super::admission::{Standing, count_node_connection};
use super::{Live, Worker};
use crate::api::request::Asks;
use crate::api::{Session, share_sessions};
use crate::config::FetchColdMode;
use crate::io::Socket;
use crate::mail::{Ask, Mail, Outbox, QuorumAsk};
use crate::net::{ColdMode, Connection, ConnectionContext, ConnectionSettings, Disconnect};
use crate::server::requests::RequestId;
use crate::shard::serves_nodes;
use crate::types::{Desk, Now, Places, ShardId};
use smallvec::SmallVec;
use std::net::SocketAddr;

/// Identifies a connection on its shard. `net` and the tokens of its operations carry the bare number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::server) struct ConnectionId(pub(in crate::server) u64);

/// The connections of a shard. The id of one that has closed or migrated finds nothing.
#[derive(Default)]
pub(super) struct ConnectionTable(Places<Live>);

impl ConnectionTable {
    /// Allocates an id for [`ConnectionTable::put`], because a connection must know its own.
    pub(super) fn allocate(&mut self) -> ConnectionId {
        ConnectionId(self.0.open())
    }

    pub(super) fn put(&mut self, id: ConnectionId, live: Live) {
        self.0.put(id.0, live);
    }

    #[inline(always)]
    pub(super) fn get_mut(&mut self, id: ConnectionId) -> Option<&mut Live> {
        self.0.get_mut(id.0)
    }

    pub(super) fn remove(&mut self, id: ConnectionId) -> Option<Live> {
        self.0.remove(id.0)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Live> {
        self.0.iter().map(|(_, live)| live)
    }

    /// In a deterministic order.
    pub(super) fn ids(&self) -> Vec<ConnectionId> {
        self.0.iter().map(|(id, _)| ConnectionId(id)).collect()
    }
}

impl Worker {
    pub(super) fn welcome(
        &mut self,
        now: Now,
        socket: Socket,
        peer: SocketAddr,
        listener: usize,
        out: &mut Outbox,
    ) {
        let standing = match serves_nodes(listener, &self.config) {
            true => Standing::Unidentified,
            false => Standing::Client,
        };
        let id = self.connections.allocate();
        self.open_connection(now, id, (socket, peer, listener), standing, out);
    }

    pub(super) fn open_connection(
        &mut self,
        now: Now,
        id: ConnectionId,
        (socket, peer, listener): (Socket, SocketAddr, usize),
        standing: Standing,
        out: &mut Outbox,
    ) {
        let settings = ConnectionSettings {
            request_bytes_max: self.config.socket_request_bytes_max as usize,
            idle_us: self.idle_us(standing),
            cold_mode: match self.config.fetch_cold_mode {
                FetchColdMode::Read => ColdMode::Read,
                FetchColdMode::Splice => ColdMode::Splice,
            },
        };
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        let mut session = Session::new(listener, peer.ip(), (self.random >> 32) as i32);
        session.client_memory = self.client_memory.clone();
        session.share_sessions = self.share_sessions.clone();
        let connection = Connection::new(id.0, socket, peer, settings, now);
        let mut live = Live {
            connection,
            session,
            standing,
            suspended: SmallVec::new(),
            timer: None,
            is_answered: false,
            migrates_to: None,
            placed_among: self.active_shards,
        };
        let secured = live.secure(&self.config, now);
        self.metrics.counters.connections_opened += 1;
        self.metrics.turnover.entry(listener).or_default().opened += 1;
        self.connections.put(id, live);
        self.with_connection(now, id, out, |connection, context| match secured {
            Ok(()) => connection.start(context),
            Err(why) => connection.close(Disconnect::Refused(why), context),
        });
        if self.draining.is_some() {
            self.with_connection(now, id, out, |connection, context| {
                connection.close(Disconnect::Drained, context);
            });
        }
    }

    /// Lends a connection what it works with, then sees to its timer and its end.
    pub(super) fn with_connection(
        &mut self,
        now: Now,
        id: ConnectionId,
        out: &mut Outbox,
        act: impl FnOnce(&mut Connection, &mut ConnectionContext<'_, crate::job::BoxedJob>),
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
        if self.metrics.needs_attribution {
            live.attribute(now, &mut self.metrics);
        }
        if live.connection.is_finished() {
            self.finish(now, id, out);
            return;
        }
        if let Some(target) = live.migrates_to
            && live.connection.is_quiescent()
        {
            return self.emigrate(id, target, out);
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

    fn finish(&mut self, now: Now, id: ConnectionId, out: &mut Outbox) {
        let mut live = self.connections.remove(id).expect("it has just been used");
        self.metrics.counters.connections_closed += 1;
        let turnover = self.metrics.turnover.entry(live.session.listener);
        turnover.or_default().closed += 1;
        self.diagnostics.connection_closed(now, &live);
        if let Some(timer) = live.timer {
            self.timers.remove(&(timer, id));
        }
        self.requests.large_mut().connection_closed(id);
        if let Some(link) = live.session.push.as_ref().and_then(|push| push.link) {
            self.shard.replicator().into_pusher().close(link);
        }
        for request in std::mem::take(&mut live.suspended) {
            let handler = self
                .requests
                .abandon(request, &mut self.budget, &mut self.frames);
            let mut asks = Asks::default();
            handler.abandon(&mut context_of!(self, now, live, asks));
            self.send_asks(now, request, &mut asks, out);
        }
        if live.session.share_connection.is_some() {
            let mut asks = Asks::default();
            share_sessions::close_all(&mut context_of!(self, now, live, asks));
            // These asks get no answer, so the id is not used.
            self.send_asks(now, RequestId(0), &mut asks, out);
        }
        let peer = live.connection.peer();
        let (listener, address) = (live.session.listener, peer.ip());
        if live.standing == Standing::Node {
            count_node_connection(self.shard.id(), (listener, address), -1, out);
        }
        if live.standing == Standing::Candidate {
            self.candidates.remove(id);
        } else {
            let left = Mail::LeftListener { listener, address };
            out.mail.push_back((ShardId(0), left));
        }
        if let Some(why) = live.connection.disconnect() {
            if let Some(mut pulse) = live.session.pulse.take().filter(|_| why.is_by_peer()) {
                pulse.is_closed = true;
                let from = Desk::Cluster.of(self.shard.id());
                let ask = Ask::Quorum(Box::new(QuorumAsk::Pulse(*pulse)));
                out.mail.push_back((ShardId(0), Mail::Ask { from, ask }));
            }
            let client = live.session.client_id.as_deref().unwrap_or("");
            if let Some((file, error)) = why.unreadable_file() {
                self.shard.report_unreadable(file, error, out);
            }
            if why.is_ordinary() {
                debug!(%peer, client, "connection ended: {why}");
            } else if self.complaints.may_say(now) {
                warn!(%peer, client, "connection ended: {why}");
            }
        }
    }
}
