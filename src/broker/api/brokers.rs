//! The brokers of the cluster as clients are told of them: where they listen by the client's own listener's
//! name, and which replicas cannot be reached.

use super::request::Context;
use crate::metadata::{Broker, Endpoint, NO_LEADER, Partition};
use crate::types::NodeId;

/// A broker that clients can be sent to.
#[derive(Clone, Copy)]
pub(super) struct Reachable<'a> {
    pub(super) broker: &'a Broker,
    /// Where it listens for clients like this one.
    pub(super) endpoint: &'a Endpoint,
}

impl Context<'_> {
    /// The brokers that are not fenced and have a listener of the name by which the client came.
    pub(super) fn reachable_brokers(&self) -> impl Iterator<Item = Reachable<'_>> {
        self.known_brokers().filter(|it| !it.broker.fenced)
    }

    /// The same with those that are fenced.
    pub(super) fn known_brokers(&self) -> impl Iterator<Item = Reachable<'_>> {
        let brokers = self.image.brokers();
        brokers.filter_map(|broker| self.reach(broker))
    }

    /// That broker, if it is one of them.
    pub(super) fn reachable_broker(&self, id: NodeId) -> Option<Reachable<'_>> {
        self.image
            .broker(id)
            .filter(|broker| !broker.fenced)
            .and_then(|broker| self.reach(broker))
    }

    /// Whether the broker is registered without a listener of the name by which the client came.
    pub(super) fn lacks_listener(&self, id: NodeId) -> bool {
        self.image
            .broker(id)
            .is_some_and(|broker| self.reach(broker).is_none())
    }

    /// A partition's leader, unless the client cannot connect to it.
    pub(super) fn visible_leader(&self, partition: &Partition) -> NodeId {
        if self.lacks_listener(partition.leader) {
            NO_LEADER
        } else {
            partition.leader
        }
    }

    fn reach<'a>(&self, broker: &'a Broker) -> Option<Reachable<'a>> {
        let listener = self.config.listeners.get(self.session.listener);
        let name = &listener.or(self.config.listeners.first())?.name;
        let endpoint = broker.endpoints.iter().find(|it| it.name == *name)?;
        Some(Reachable { broker, endpoint })
    }
}

/// The replicas that cannot be read, as clients are told: those of brokers that are gone, fenced or without
/// the client's listener, those in a failed directory, and the only one where it has no leader,
/// because its disk or its broker has no room for it.
pub(super) fn offline_replicas(context: &Context<'_>, partition: &Partition) -> Vec<i32> {
    let is_lost = partition.leader == NO_LEADER && partition.replicas.len() == 1;
    let is_offline = |(at, id): &(usize, &NodeId)| {
        let directory = partition.directories.get(*at).copied().unwrap_or_default();
        let has_failed = |it: &Broker| !it.has_online(directory) && !partition.isr.contains(id);
        is_lost
            || context
                .image
                .broker(**id)
                .is_none_or(|it| it.fenced || has_failed(it) || context.reach(it).is_none())
    };
    let replicas = partition.replicas.iter().enumerate();
    replicas.filter(is_offline).map(|(_, id)| id.0).collect()
}
