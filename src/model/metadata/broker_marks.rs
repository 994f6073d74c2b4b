//! The brokers that an operator has marked. The marks are dynamic settings of the whole cluster, so any broker can
//! change them, also for one that is down, and Apache Kafka keeps them without understanding them.

use super::image::{Broker, Image, Resource};
use crate::types::NodeId;

impl Image {
    fn marked_brokers(&self, setting: &str) -> impl Iterator<Item = NodeId> {
        let ids = self.config_value(&Resource::cluster(), setting);
        let ids = ids.into_iter().flat_map(|ids| ids.split(','));
        ids.filter_map(|id| id.trim().parse().ok().map(NodeId))
    }
}

#[doc(hidden)]
impl Image {
    /// These lead a partition only if no other replica can.
    pub fn brokers_in_maintenance(&self) -> impl Iterator<Item = NodeId> {
        self.marked_brokers("millstream.maintenance.brokers")
    }

    /// The balancer drains these, even while it is disabled.
    pub fn brokers_to_decommission(&self) -> impl Iterator<Item = NodeId> {
        self.marked_brokers("millstream.decommission.brokers")
    }

    /// Whether the controller may choose the broker for a new replica.
    pub fn gets_new_replicas(&self, broker: &Broker) -> bool {
        broker.takes_partitions() && self.brokers_to_decommission().all(|id| id != broker.id)
    }
}
