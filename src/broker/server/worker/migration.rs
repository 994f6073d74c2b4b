//! Moves a connection to the shard that owns most of its records, so that its requests need no messages.
//!
//! The connection stops admitting requests, finishes those in flight, and travels with its session when no operation on
//! its socket is outstanding. The order of its requests is therefore kept, and the client notices nothing.

use super::{Live, Worker};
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
    /// Ends a connection's window, and begins its migration if another shard suits it better.
    #[cold]
    pub(super) fn review_affinity(&mut self, now: Now, id: u64) {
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
            self.shard.id(),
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
    pub(super) fn emigrate(&mut self, id: u64, target: ShardId, out: &mut Outbox) {
        let mut live = self
            .connections
            .remove(id)
            .expect("the caller has just used it");
        debug_assert!(
            live.tickets.is_empty(),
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
        let id = self.connections.open();
        live.connection.resume_as(id);
        live.migrates_to = None;
        live.is_answered = false;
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
    }
}
