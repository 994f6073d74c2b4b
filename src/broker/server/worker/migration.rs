//! Moves a connection to the shard that owns most of its records, so that its requests need no messages, or among the
//! active shards when their number has changed.
//!
//! The connection stops admitting requests, finishes those in flight, and travels with its session when no operation on
//! its socket is outstanding. The order of its requests is therefore kept, and the client notices nothing.

use super::admission::Standing;
use super::{ConnectionId, Live, Worker};
use crate::mail::{Mail, Outbox};
use crate::net::Disconnect;
use crate::types::{Now, Offset, ShardId};
use std::any::Any;

/// A connection between two shards.
struct Migrant {
    live: Live,
    /// The metadata that it has been served from.
    image_offset: Offset,
}

impl Worker {
    /// Chooses a shard for a connection that has had its first response since the active shards changed. Busy connections
    /// come first, so the new shards get equal numbers of them.
    #[cold]
    pub(super) fn deal_connection(&mut self, id: ConnectionId) {
        let (own, active) = (self.shard.id(), self.active_shards);
        let Some(live) = self.connections.get_mut(id) else {
            return;
        };
        let before = std::mem::replace(&mut live.placed_among, active);
        // The controller and the acceptor are on shard 0.
        if live.session.listener >= self.config.listeners.len()
            || live.standing == Standing::Candidate
        {
            return;
        }
        let mut target = active.fold(own);
        if active.count() > before.count() {
            let mut heirs = active
                .ids()
                .filter(|it| before.fold(*it) == before.fold(own));
            let turn = self.dealt % heirs.clone().count();
            target = heirs.nth(turn).expect("it has counted them");
            self.dealt += 1;
        }
        if target != own || live.migrates_to.is_some() {
            live.migrates_to = Some(target);
            live.connection.pause();
        }
    }

    /// Ends a connection's window, and begins its migration if another shard suits it better.
    #[cold]
    pub(super) fn review_affinity(&mut self, now: Now, id: ConnectionId) {
        let Some(live) = self
            .connections
            .get_mut(id)
            .filter(|live| live.migrates_to.is_none())
        else {
            return;
        };
        let window = std::mem::take(&mut live.session.affinity);
        let permille = window.expected_permille(now) * self.load_estimate.slowness();
        live.migrates_to = self.utilization.choose(
            (self.shard.id(), self.active_shards),
            window.main_shard(),
            permille.ceil() as u64,
            now.monotonic_us,
        );
        if live.migrates_to.is_some() {
            live.connection.pause();
        }
    }

    /// Sends a quiescent connection to its target.
    #[cold]
    pub(super) fn emigrate(&mut self, id: ConnectionId, target: ShardId, out: &mut Outbox) {
        let mut live = self
            .connections
            .remove(id)
            .expect("the caller has just used it");
        debug_assert!(
            live.suspended.is_empty(),
            "a quiescent connection has no request"
        );
        if let Some(timer) = live.timer.take() {
            self.timers.remove(&(timer, id));
        }
        let migrant = Migrant {
            live,
            image_offset: self.shard.image_offset(),
        };
        out.mail
            .push_back((target, Mail::Migrate(Box::new(migrant))));
    }

    #[cold]
    pub(super) fn immigrate(
        &mut self,
        now: Now,
        from: ShardId,
        migrant: Box<dyn Any + Send + Sync>,
        out: &mut Outbox,
    ) {
        let migrant: Box<Migrant> = migrant.downcast().expect("only workers send connections");
        out.connection_migrated(from, self.shard.id());
        if self.shard.image_offset() < migrant.image_offset {
            // A client must not see metadata or ACLs go backwards. It tries again after its next window.
            return out.mail.push_back((from, Mail::Migrate(migrant)));
        }
        let mut live = migrant.live;
        let id = self.connections.allocate();
        live.connection.resume_as(id.0);
        live.migrates_to = None;
        live.is_answered = false;
        if !self.active_shards.contains(self.shard.id()) {
            // It was sent back, or the active shards have changed meanwhile: it is dealt again.
            live.placed_among = self.active_shards.at_least(usize::MAX);
        }
        self.connections.put(id, live);
        self.metrics.shard_traffic.connections_migrated += 1;
        let is_draining = self.draining.is_some();
        self.with_connection(now, id, out, |connection, context| {
            if is_draining {
                connection.close(Disconnect::Drained, context);
            } else {
                connection.proceed(context);
            }
        });
        // It was on no shard if they have just reviewed their connections.
        self.close_if_revoked(now, id, out);
    }
}
