//! The shard's entry points for the acceptor and for the controller or voter that it runs.

use super::Shard;
use crate::controller::Loss;
use crate::controller_host::single::Controller;
use crate::controller_host::voter::VoterHost;
use crate::io::Socket;
use crate::mail::{ActiveShards, Origin, Outbox};
use crate::metadata::Image;
use crate::quorum::Voter;
use crate::shard::control::{Accepted, Acceptor};
use crate::shard::lifecycle::open_replicas_max;
use crate::shard_env::Descriptors;
use crate::types::{NodeId, Now, Offset, ShardId};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

impl Shard {
    pub(crate) fn acceptor_mut(&mut self) -> &mut Acceptor {
        &mut self.control.acceptor
    }

    /// As shard 0 has last announced them.
    pub(crate) fn active_shards(&self) -> ActiveShards {
        self.partitions.env().active_shards
    }

    /// Whether the node has begun to accept connections.
    pub(crate) fn is_accepting(&self) -> bool {
        self.control.acceptor.is_open()
    }

    /// Handles a completed accept.
    pub(crate) fn accepted(
        &mut self,
        now: Now,
        listener: usize,
        result: io::Result<(Socket, SocketAddr)>,
        out: &mut Outbox,
    ) -> Accepted {
        let env = self.partitions.env();
        let limits = (&*env.config, env.active_shards, self.descriptors());
        (self.control.acceptor).accepted(now, listener, result, limits, &env.image, out)
    }

    /// Admits a candidate by its listener and address, and names a shard for it. Returns the limit that refuses it.
    pub(crate) fn admit(
        &mut self,
        now: Now,
        source: (usize, IpAddr),
        (origin, is_charged): (Origin, bool),
    ) -> Result<ShardId, String> {
        let env = self.partitions.env();
        let limits = (&*env.config, env.active_shards, self.descriptors());
        let acceptor = &mut self.control.acceptor;
        acceptor.admit_candidate(now, source, (origin, is_charged), limits, &env.image)
    }

    fn descriptors(&self) -> Descriptors {
        let env = self.partitions.env();
        let limit = self.open_files_max();
        let assigned = env.image.broker_load(env.config.node_id).replicas as usize;
        Descriptors {
            limit,
            replicas: assigned.min(open_replicas_max(limit, env.shards)),
        }
    }

    /// What the metadata log has committed, where it is kept here; otherwise what this shard was given last.
    pub fn committed_image(&self) -> &Image {
        self.control
            .committed()
            .map_or(self.image(), |state| &state.image)
    }

    /// The offset of the last record in [`Shard::committed_image`].
    pub(crate) fn committed_offset(&self) -> Offset {
        let committed = self.control.committed();
        committed.map_or(self.partitions.env().image_offset, |state| {
            Offset(state.position.end.0 - 1)
        })
    }

    /// Frees an image that no shard has any more, off this shard.
    pub(crate) fn discard_image(&mut self, image: Image, out: &mut Outbox) {
        self.partitions.env_mut().discard(image, out);
    }

    /// Whether the controller runs on this shard.
    pub(crate) fn has_controller(&self) -> bool {
        self.control.controller.is_some()
    }

    /// Stops the broker.
    pub(crate) fn fail(&mut self, why: String) {
        self.partitions.env_mut().fail(why);
    }

    /// Runs the controller on this shard.
    pub(crate) fn host_controller(&mut self, controller: Controller) {
        self.control.controller = Some(controller);
    }

    /// The listeners are open, so brokers' sessions may expire from now on.
    pub(crate) fn resume_controller(&mut self) {
        if let Some(controller) = &mut self.control.controller {
            controller.resume();
        }
    }

    /// All shards have applied the metadata up to that offset.
    pub(crate) fn release_admin_responses(&mut self, applied: Offset, out: &mut Outbox) {
        if let Some(controller) = &mut self.control.controller {
            controller.release_responses(applied, out);
        }
    }

    /// The process of a broker that had registered with this epoch has ended: it is fenced at once.
    pub fn process_ended(&mut self, id: NodeId, epoch: i64) {
        self.control.report_lost_broker(id, epoch, Loss::Ended);
    }

    /// The machine of such a broker does not answer. If it led the quorum, the election does not wait for a timeout.
    pub(crate) fn machine_died(&mut self, now: Now, id: NodeId, epoch: i64, out: &mut Outbox) {
        self.control
            .report_lost_broker(id, epoch, Loss::Unreachable);
        if let Some((voter, _)) = self.voter_mut() {
            voter.on_machine_died(now, id);
            self.advance_voter(now, out);
        }
    }

    pub(crate) fn host_voter(&mut self, host: VoterHost) {
        self.control.voter = Some(Box::new(host));
    }

    pub(crate) fn voter_host(&self) -> Option<&VoterHost> {
        self.control.voter.as_deref()
    }

    pub(crate) fn voter_host_mut(&mut self) -> Option<&mut VoterHost> {
        self.control.voter.as_deref_mut()
    }

    /// The image that the requests of a listener see.
    #[inline(always)]
    pub(crate) fn image_for(&self, listener: usize) -> &Arc<Image> {
        self.voter_host()
            .and_then(|host| host.image_for(listener))
            .unwrap_or(self.image())
    }

    /// The voter for the connections to its peers, with the cluster's id, while it takes part in the quorum.
    pub(crate) fn voter_mut(&mut self) -> Option<(&mut Voter, &str)> {
        self.voter_host_mut()?.open_voter()
    }

    /// Does what follows from a change that was made through [`Shard::voter_mut`].
    pub(crate) fn advance_voter(&mut self, now: Now, out: &mut Outbox) {
        if let Some(host) = &mut self.control.voter {
            host.advance(self.partitions.env_mut(), now, out);
        }
    }

    /// The node's connections are about to end, so it takes no further part in the quorum.
    pub(crate) fn close_voter(&mut self, now: Now, out: &mut Outbox) {
        if let Some(host) = &mut self.control.voter {
            host.close(self.partitions.env_mut(), now, out);
        }
    }
}
