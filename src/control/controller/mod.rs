//! What the controller of a Millstream quorum decides about its brokers and their partitions: who belongs
//! to the cluster, who leads, who is in sync, and what is on the move.
//!
//! ```text
//! request + image + time -> Decision { records, outcome } -> appended, replayed -> next decision
//! ```
//!
//! Invariants:
//! - A decision changes no image. Its records follow from the image that it was made on, so they are
//!   appended and replayed before the next decision is made.
//! - Only [`Sessions`] changes while deciding. It knows what no log tells: when each broker was last heard
//!   of, and how far it is. A controller that takes over begins with [`Sessions::new`].
//! - A request that is refused as a whole has no records.
//!
//! The log's epoch and the offsets come from its owner, who may one day be a voter of a larger quorum.
//! How leaders and in-sync sets follow from each other is in [`crate::metadata::PartitionChange`]. Errors and
//! their order are those of Apache Kafka 4.4, in ClusterControlManager and ReplicationControlManager.
//!
//! Records of one decision may be more than a batch takes: [`crate::metadata::put_batches`] cuts them.

pub mod active;
pub mod admin;
mod assign;
pub mod balancer;
pub mod brokers;
mod capacity;
mod early_failover;
mod elect;
mod events;
mod flapping;
mod handovers;
mod heartbeat;
mod in_sync;
pub mod internal_topics;
mod leaders;
mod letter_case;
mod log_election;
mod lost_logs;
mod offsets_topic;
mod pending_requests;
mod reassign;
mod register;
pub(crate) mod sessions;
pub mod settings;
pub mod shortage;
mod stand_ins;
mod status;
mod support;
#[cfg(test)]
mod tests;
mod unclean;
mod uncompared;

pub use capacity::open_files_feature;
pub use early_failover::Loss;
pub use elect::{ELECTIONS_MAX, Elected, ElectionKind, with_all_topics};
pub use log_election::partition_of;
pub use lost_logs::may_become_candidate;
pub use reassign::Reassignment;
pub use register::Registration;
pub use sessions::{Observer, Sessions};
pub use status::{BrokerStatus, LOGS_PER_HEARTBEAT_MAX, StatusResponse, status_features};
pub use support::{cannot_serve, lacking_features, mirrors_feature};

use crate::metadata::{BrokerEvent, Decision, Image, Refusal, Resource, Topic};
use crate::types::NodeId;
use crate::wire::{ErrorCode, MetadataRecord};

/// The setting that lets a partition without any in-sync replica lose records rather than have no leader.
pub const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// A metadata record that borrows nothing.
pub type Record = MetadataRecord<'static>;

/// The outcome of a request that can be refused as a whole.
pub type Answer<T> = Decision<Result<T, Refusal>>;

/// What the controller's own configuration says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rules {
    /// `cluster.id`.
    pub cluster_id: String,
    /// `node.id` of the controller, whose settings in the metadata count for it.
    pub node: NodeId,
    /// `unclean.leader.election.enable`, where the metadata does not say otherwise.
    pub unclean_leader_election: bool,
}

/// The cluster as the controller sees it. Its methods are the decisions.
#[derive(Clone, Copy)]
pub struct Cluster<'a> {
    /// The newest image.
    pub image: &'a Image,
    /// The configuration.
    pub rules: &'a Rules,
}

impl<'a> Cluster<'a> {
    fn new(image: &'a Image, rules: &'a Rules) -> Self {
        Cluster { image, rules }
    }

    /// Whether a topic would rather lose records than have no leader.
    fn is_unclean(&self, topic: &Topic) -> bool {
        let places = self.unclean_settings(topic);
        let mut set = places
            .iter()
            .filter_map(|place| self.image.config_value(place, UNCLEAN_ELECTION));
        set.next()
            .map_or(self.rules.unclean_leader_election, is_true)
    }

    /// Where that may be set, in order of precedence.
    fn unclean_settings(&self, topic: &Topic) -> [Resource; 3] {
        [
            Resource::topic(&topic.name),
            Resource::broker(self.rules.node),
            Resource::cluster(),
        ]
    }

    /// Requests of brokers name their registration.
    ///
    /// # Errors
    /// STALE_BROKER_EPOCH.
    fn check_broker_epoch(&self, id: NodeId, epoch: i64) -> Result<(), Refusal> {
        let why = match self.image.broker(id) {
            None => format!("No broker registration found for broker id {id}"),
            Some(broker) if broker.epoch != epoch => format!(
                "Expected broker epoch {epoch}, but found broker epoch {}",
                broker.epoch
            ),
            Some(_) => return Ok(()),
        };
        Err(Refusal::new(ErrorCode::STALE_BROKER_EPOCH, why))
    }
}

fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

fn refused<T>(why: Refusal) -> Answer<T> {
    Decision {
        records: Vec::new(),
        outcome: Err(why),
    }
}

/// A decision in several steps, each of which sees what the ones before it decided.
struct Draft {
    image: Image,
    records: Vec<Record>,
}

impl Draft {
    fn new(image: &Image) -> Draft {
        Draft {
            image: image.clone(),
            records: Vec::new(),
        }
    }

    /// Copies a topic only if it is shared, so a caller must not hold a clone of it: every record would copy it again.
    fn add(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            self.image
                .replay(&record)
                .expect("it was decided on this image");
            self.records.push(record);
        }
    }

    /// Adds what becomes of the partitions after something happened to a broker.
    fn after(&mut self, rules: &Rules, event: BrokerEvent) {
        let records = self.cluster(rules).after(event);
        self.add(records);
    }

    fn cluster<'a>(&'a self, rules: &'a Rules) -> Cluster<'a> {
        Cluster::new(&self.image, rules)
    }

    fn decide<T>(self, outcome: T) -> Decision<T> {
        Decision {
            records: self.records,
            outcome,
        }
    }
}
