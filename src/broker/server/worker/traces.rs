//! Follows the Produce and Fetch requests of connections that have asked for traces.

use super::{ConnectionId, Worker};
use crate::api::pending::Pending;
use crate::api::request::{Asks, Progress};
use crate::mail::{Ask, Mail};
use crate::net::{Phase, Tracing};
use crate::server::requests::Request;
use crate::types::Now;
use crate::wire::ApiKey;
use millstream_formats::internal::TraceStage;

impl Worker {
    /// The traces of a connection, if it has asked for them.
    #[inline(never)]
    pub(super) fn tracing(&mut self, id: ConnectionId) -> Option<&mut Tracing> {
        let live = self.connections.get_mut(id)?;
        (live.session.wants_traces).then(|| live.connection.tracing())
    }

    /// Traces a request whose handler has just run, if its response has tagged fields.
    #[cold]
    #[inline(never)]
    pub(super) fn begin_trace(
        &mut self,
        now: Now,
        request: Request,
        api: Option<(ApiKey, i16)>,
        came_us: u64,
        progress: &Progress,
        asks: &Asks,
    ) {
        let phase = match api {
            Some((ApiKey::PRODUCE, 9..)) => Phase::Producing,
            Some((ApiKey::FETCH, 12..)) => Phase::LookingUp,
            _ => return,
        };
        let from = request.id.reply_target(self.shard.id());
        // The time of an event does not include the handlers that have run before it in the same round.
        let began_us = now.monotonic_us.max(self.history.laps.ended_us());
        if let Some(tracing) = self.tracing(request.connection) {
            tracing.begin(request.slot, from, came_us..began_us, phase);
        }
        self.continue_trace(now, request, progress, asks);
    }

    /// Notes what a request waits for next, and tells the shards that it is about to ask.
    #[cold]
    #[inline(never)]
    pub(super) fn continue_trace(
        &mut self,
        now: Now,
        request: Request,
        progress: &Progress,
        asks: &Asks,
    ) {
        let Some(live) = self.connections.get_mut(request.connection) else {
            return;
        };
        let tracing = live.connection.tracing();
        if let Progress::Wait(Pending::Fetch(fetch)) = progress {
            let phase = match (fetch.is_looking_up(), fetch.awaits_download()) {
                (true, _) => Phase::LookingUp,
                (false, true) => Phase::Waiting(TraceStage::RemoteRead),
                (false, false) => Phase::Waiting(TraceStage::LongPoll),
            };
            tracing.enter(request.slot, phase, now.monotonic_us);
        }
        let Some(milestones) = tracing.milestones(request.slot) else {
            return;
        };
        for (to, ask) in &asks.asks {
            let is_local = *to == self.shard.id();
            match ask {
                Ask::Charge(_) => {}
                Ask::Produce(_) | Ask::TransactionalProduce(..) if is_local => {
                    self.shard.trace(now, milestones.clone());
                }
                _ if is_local => {}
                _ => self.post.route(*to, Mail::Trace(milestones.clone())),
            }
        }
    }
}
