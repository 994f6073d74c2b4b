//! The properties whose default is `auto`, because the broker then does more than apply one value.
//!
//! Setting a property to its default is the same as leaving it unset. The value in the table of such a property is what
//! `auto` starts from. DescribeConfigs reports that value, because Kafka's clients parse it by its type, and `auto` as the
//! default among its synonyms.

use super::property::Property;

/// The default of these properties.
pub const AUTO: &str = "auto";

const FEWER_BROKERS: &str =
    "a cluster with fewer brokers creates the topic with fewer replicas, and does not wait";
const CLUSTER_MINIMUM: &str =
    "the cluster's min.insync.replicas applies if the topic is created with fewer replicas";
const CONTROLLERS_VALUE: &str = "automatically created topics get the controller's value";
const LESS_MEMORY: &str = "it shrinks on a host with little memory";
const NO_DELAY: &str = "only the assignments of large groups are delayed";

impl Property {
    /// How `auto` differs from the table's value; `None` if the default is that value.
    pub(super) fn auto_behaviour(&self) -> Option<&'static str> {
        Some(match self.name {
            "node.id" => "broker.id applies if it is set",
            "listeners" => "the broker listens at advertised.listeners if they are set",
            "broker.heartbeat.interval.ms" => {
                "250 applies in a cluster with Millstream's controllers, except on a single controller's own node"
            }
            "broker.session.timeout.ms" => {
                "partitions without acks=1 fail over sooner from an unreachable machine"
            }
            "controller.quorum.fetch.timeout.ms" => {
                "a silent controller is replaced after one or two election timeouts, or sooner if it is unreachable"
            }
            "replica.lag.time.max.ms" => "a follower that stops fetching leaves the ISR sooner",
            "millstream.unclean.recovery.timeout.ms" => {
                "an election waits without a limit for committed records that are known to be missing. A number accepts their loss"
            }
            "millstream.quarantine.retention.ms" => {
                "logs that may be the only copy of their records stay until they are purged"
            }
            "millstream.replica.connection.sharing.ms" => {
                "shards share connections only if the broker would otherwise need many"
            }
            "leader.imbalance.check.interval.seconds" => "preferred leaders return within seconds",
            "initial.broker.registration.timeout.ms" => {
                "a voter waits for its quorum without a limit"
            }
            "offsets.topic.replication.factor"
            | "transaction.state.log.replication.factor"
            | "share.coordinator.state.topic.replication.factor" => FEWER_BROKERS,
            "transaction.state.log.min.isr" | "share.coordinator.state.topic.min.isr" => {
                CLUSTER_MINIMUM
            }
            "num.partitions" | "default.replication.factor" => CONTROLLERS_VALUE,
            "log.cleaner.dedupe.buffer.size" | "millstream.staging.bytes" => LESS_MEMORY,
            "group.consumer.assignment.interval.ms"
            | "group.share.assignment.interval.ms"
            | "consumer.assignment.interval.ms"
            | "share.assignment.interval.ms" => NO_DELAY,
            _ => return None,
        })
    }

    /// The default that users see. Setting it is the same as leaving the property unset.
    pub fn shown_default(&self) -> Option<&'static str> {
        self.auto_behaviour().map(|_| AUTO).or(self.default)
    }

    /// Whether setting this normalised value is the same as leaving the property unset.
    pub(super) fn is_default(&self, value: &str) -> bool {
        self.shown_default() == Some(value)
    }

    /// Whether `value` is `auto`, and stands for no value of this property.
    pub fn is_auto(&self, value: &str) -> bool {
        value.trim() == AUTO && self.auto_behaviour().is_some()
    }
}
