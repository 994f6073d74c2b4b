//! The released entry points of a [`Cluster`].

use super::convert::{engine_answer, engine_ask, with_outbox};
use super::messages::{Answer, Ask, Outbox};
use super::task::{TaskOutcome, engine_outcome};
use crate::cluster::{Cluster, Joining, Proposal, peers};
use crate::config::BrokerConfig;
use crate::io::Outcome;
use crate::metrics::Requests;
use crate::net::Pool;
use crate::shard::Shard;
use crate::types::{Now, PartitionId, ReturnTo, Uuid};

/// What peers work with during one call: lent by their event loop.
pub struct PeerContext<'a> {
    /// The time.
    pub now: Now,
    /// The shard's pieces.
    pub pool: &'a mut Pool,
    /// Where bytes are counted.
    pub metrics: &'a mut Requests,
    /// Operations to be submitted, and mail for shards.
    pub out: &'a mut Outbox,
}

impl PeerContext<'_> {
    fn lend(&mut self, act: impl FnOnce(&mut peers::PeerContext<'_>)) {
        let PeerContext {
            now,
            pool,
            metrics,
            out,
        } = self;
        with_outbox(out, |out| {
            act(&mut peers::PeerContext {
                now: *now,
                pool,
                metrics,
                out,
            })
        });
    }
}

impl Cluster {
    /// Begins to talk with the controllers (shard 0).
    pub fn join(&mut self, config: &BrokerConfig, joining: Joining, context: &mut PeerContext<'_>) {
        context.lend(|context| self.join_from(config, joining, None, context));
    }

    /// The broker is to stop, once others lead what it leads.
    pub fn leave(&mut self, shard: &mut Shard, context: &mut PeerContext<'_>) {
        context.lend(|context| self.begin_leaving(shard, context));
    }

    /// Does what has become due.
    pub fn handle_timeout(&mut self, shard: &mut Shard, context: &mut PeerContext<'_>) {
        context.lend(|context| self.on_timeout(shard, context));
    }

    /// Takes the completion of an operation under that token.
    pub fn handle(
        &mut self,
        token: u64,
        outcome: Outcome<TaskOutcome>,
        shard: &mut Shard,
        context: &mut PeerContext<'_>,
    ) {
        context.lend(|context| self.on_completion(token, engine_outcome(outcome), shard, context));
    }

    /// Takes the answer of a shard.
    pub fn answered(&mut self, answer: Answer, shard: &mut Shard, context: &mut PeerContext<'_>) {
        context.lend(|context| self.on_answer(engine_answer(answer), shard, context));
    }

    /// A leader on any shard wants another in-sync set (shard 0).
    pub fn propose(
        &mut self,
        proposal: Proposal,
        shard: &mut Shard,
        context: &mut PeerContext<'_>,
    ) {
        context.lend(|context| self.on_proposal(proposal, shard, context));
    }

    /// A replica on any shard lies in that directory (shard 0).
    pub fn note_directory(
        &mut self,
        id: PartitionId,
        directory: Uuid,
        shard: &mut Shard,
        context: &mut PeerContext<'_>,
    ) {
        context.lend(|context| self.on_directory(id, directory, shard, context));
    }

    /// A client's request, or a wish of this broker's own, is the controller's to decide (shard 0).
    pub fn decide(
        &mut self,
        from: ReturnTo,
        ask: Ask,
        shard: &mut Shard,
        context: &mut PeerContext<'_>,
    ) {
        context.lend(|context| self.on_ask(from, engine_ask(ask), shard, context));
    }

    /// Takes in what has become of the shard's partitions that other brokers have, too.
    pub fn take_news(&mut self, shard: &mut Shard, context: &mut PeerContext<'_>) {
        context.lend(|context| self.on_news(shard, context));
    }
}
