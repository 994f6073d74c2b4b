//! What the schema registry's threads have a shard do.

use super::Shard;
use super::coordinators::list_groups;
use super::data::{IdLookup, Partitions, RegisteredIds};
use crate::group::{ListFilter, ListedGroup};
use crate::mail::{LeaderAsk, LeaderOutcome, Outbox};
use crate::shard_env::Service;
use crate::types::{Now, TopicId};
use crate::wire::ErrorCode;

impl Shard {
    /// [`Partitions::call_leader`] for a caller outside the shard.
    pub(crate) fn call_leader(
        &mut self,
        now: Now,
        ask: LeaderAsk,
        timeout_ms: u64,
        then: impl FnOnce(Vec<LeaderOutcome>) + Send + Sync + 'static,
    ) {
        let (leaders, env) = self.partitions.leader_channel_with_env();
        leaders.call(env, now, vec![ask], timeout_ms, |_, _, outcomes, _| {
            then(outcomes)
        });
    }

    /// The groups that this shard coordinates.
    pub(crate) fn list_groups(&self, filter: &ListFilter) -> Result<Vec<ListedGroup>, ErrorCode> {
        list_groups(&self.partitions, filter)
    }

    /// Sets where lookups of schema ids go. `send` must not block.
    pub(crate) fn look_up_ids_with(&mut self, send: impl Fn(IdLookup) + Send + Sync + 'static) {
        let id = self.id();
        self.partitions
            .schema_ids
            .look_up_ids_with(id, Box::new(send));
    }

    /// Takes the response to a lookup.
    pub(crate) fn on_registered_ids(
        &mut self,
        now: Now,
        topic: TopicId,
        ids: RegisteredIds,
        out: &mut Outbox,
    ) {
        <Partitions as Service>::resume(self, now, out, |partitions, _, out| {
            partitions.on_registered_ids(now, topic, ids, out);
        });
    }
}
