//! Start-up, cluster membership and controlled shutdown.

use super::Worker;
use crate::api::pending;
use crate::cluster::peers::PeerContext;
use crate::cluster::{Cluster, Phase};
use crate::mail::{Mail, Outbox, StopStep};
use crate::net::Disconnect;
use crate::server::Progress;
use crate::server::restart_trial::Trials;
use crate::shard::Shard;
use crate::shard_env::ExpiryClock;
use crate::types::Now;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// How long a clean stop waits for clients to take what they are owed.
const DRAIN_US_MAX: u64 = 10_000_000;

/// How long controllers may take to give a stopping broker's partitions other leaders.
const LEAVE_US_MAX: u64 = 30_000_000;

impl Worker {
    /// See [`Shard::limit_loads`].
    pub(crate) fn limit_loads(&mut self, loads_max: usize, progress: &Progress) {
        self.shard.limit_loads(loads_max, progress.counts());
    }

    /// See [`Shard::watch_machine`].
    pub(crate) fn watch_machine(&mut self, flag: Arc<AtomicBool>, clock: ExpiryClock) {
        self.shard.watch_machine(flag, clock);
    }

    pub(crate) fn report_restart_trials(&mut self, trials: Arc<Trials>) {
        self.restart_trials = Some(trials);
    }

    /// Joins the cluster; connections are accepted once the node is ready.
    pub(crate) fn on_start(&mut self, now: Now, out: &mut Outbox) {
        self.shard.assume_roles(now, out);
        let (joining, config) = (self.joining.take(), self.config.clone());
        let is_controller = self.shard.has_controller() || self.shard.voter_host().is_some();
        if self.shard.voter_host().is_some() {
            // The quorum has to work before any broker can register.
            self.shard
                .acceptor_mut()
                .open_from(config.listeners.len(), out);
        } else if joining.is_none() && !is_controller {
            self.shard.acceptor_mut().open(out);
        }
        self.with_cluster(now, out, |cluster, shard, context| {
            match joining.map(|boxed| *boxed) {
                Some((joining, stored)) => cluster.join_from(&config, joining, stored, context),
                None if is_controller => cluster.observe(shard),
                None => {}
            }
            cluster.on_news(shard, context);
        });
        self.settle(now, out);
    }

    /// Whether the node has started and accepts connections. Known to shard 0.
    pub fn is_ready(&self) -> bool {
        self.shard.is_accepting()
    }

    /// See [`Cluster::are_controllers_down`].
    pub(crate) fn are_controllers_down(&self, now: Now) -> bool {
        self.cluster.are_controllers_down(now, &self.shard)
    }

    /// The node's metadata voter, if it has one. Known to shard 0.
    #[cfg(feature = "mutations")]
    pub fn voter_probe(&self) -> Option<crate::quorum::VoterProbe<'_>> {
        self.shard
            .voter_host()
            .map(|host| host.voter())
            .map(crate::quorum::VoterProbe::new)
    }

    /// The image that this shard has applied, which lags behind [`Worker::image`] on a controller's node.
    #[cfg(feature = "mutations")]
    pub fn applied_image(&self) -> &crate::metadata::Image {
        self.shard.image()
    }

    /// Why the broker stops by itself, if it does. Known to shard 0.
    pub fn failure(&self) -> Option<&str> {
        self.shard.failure().or_else(|| self.cluster.failure())
    }

    /// Whether the clean stop is complete.
    pub fn is_stopped(&self) -> bool {
        self.shard.has_ended()
    }

    /// Lends the cluster what it works with, and does what has become of the broker's place in it. Kept out of its
    /// callers, which every request passes: their frames would grow by it.
    #[cold]
    #[inline(never)]
    pub(super) fn with_cluster(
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
        // The controllers' time begins when the followers have had theirs.
        if self.cluster.awaits_followers()
            && let Some(until_us) = &mut self.leave_until_us
        {
            *until_us = now.monotonic_us + LEAVE_US_MAX;
        }
        match self.cluster.phase() {
            _ if self.stop_asked => {}
            _ if self
                .shard
                .voter_host()
                .is_some_and(|host| host.is_resigning()) =>
            {
                self.stop(out)
            }
            Some(Phase::Leaving)
                if !self.cluster.awaits_followers()
                    && self
                        .shard
                        .voter_host()
                        .is_some_and(|host| host.voter().lacks_majority()) =>
            {
                let until_us = self.cluster.follows_until_us();
                if now.monotonic_us < until_us {
                    self.leave_until_us = self.leave_until_us.map(|at_us| at_us.min(until_us));
                } else {
                    info!(
                        "stopping without a controlled shutdown: this node does not reach a majority of the metadata quorum"
                    );
                    self.stop(out);
                }
            }
            _ if !self.shard.is_accepting() && self.cluster.is_ready() => {
                self.shard.acceptor_mut().open(out);
                self.shard.resume_controller();
            }
            Some(Phase::Gone) => self.stop(out),
            _ => {}
        }
    }

    /// The broker is to stop, after others have taken over what it leads.
    pub(super) fn leave(&mut self, now: Now, out: &mut Outbox) {
        // A controller that does not listen yet would wait for the other brokers' heartbeats in vain.
        let leads = matches!(self.cluster.phase(), Some(Phase::Joining | Phase::Serving))
            && (self.is_ready() || self.cluster.has_controllers());
        if !leads || !self.config.replication.hands_leaders_over {
            return self.stop(out);
        }
        self.leave_until_us = Some(now.monotonic_us + LEAVE_US_MAX);
        self.with_cluster(now, out, |cluster, shard, context| {
            cluster.begin_leaving(shard, context);
        });
    }

    /// Has all shards begin the clean stop, once this node no longer leads the metadata quorum.
    pub(super) fn stop(&mut self, out: &mut Outbox) {
        self.leave_until_us = None;
        if self.failure().is_none()
            && !self
                .shard
                .voter_host_mut()
                .is_none_or(|host| host.begin_resigning())
        {
            return;
        }
        self.stop_asked = true;
        if let Some(epoch) = self.cluster.shutdown_epoch() {
            self.shard.set_broker_epoch(epoch);
        }
        out.broadcast(self.shards, || Mail::Stop(StopStep::Drain));
    }

    pub(super) fn drain(&mut self, now: Now, out: &mut Outbox) {
        if self.draining.is_some() {
            return;
        }
        self.draining = Some(now.monotonic_us + DRAIN_US_MAX);
        self.shard.acceptor_mut().close(out);
        self.shard.close_voter(now, out);
        self.cluster.begin_drain(now);
        // Long polls are answered with what there is.
        for id in Vec::from_iter(self.requests.iter().map(|it| it.request.id)) {
            self.resume_request(now, id, pending::Event::Timeout, out);
        }
        for id in self.connections.ids() {
            self.with_connection(now, id, out, |connection, context| {
                connection.drain(Disconnect::Drained, context);
            });
        }
    }
}
