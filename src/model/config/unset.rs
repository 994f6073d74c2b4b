//! The broker properties whose default behaves differently when it is written out, for `serve --help`.

const FEWER_BROKERS: &str =
    "a cluster with fewer brokers creates the topic with fewer replicas, and does not wait";
const CLUSTER_MINIMUM: &str =
    "the cluster's min.insync.replicas applies if the topic is created with fewer replicas";
const CONTROLLERS_VALUE: &str = "automatically created topics get the controller's value";
const LESS_MEMORY: &str = "it shrinks on a host with little memory";
const NO_DELAY: &str = "only the assignments of large groups are delayed";

/// What happens only while the property is not set.
pub(super) fn behaviour_if_unset(name: &str) -> Option<&'static str> {
    Some(match name {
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
            "an election waits without a limit for committed records that are known to be missing. Setting it accepts their loss"
        }
        "leader.imbalance.check.interval.seconds" => "preferred leaders return within seconds",
        "initial.broker.registration.timeout.ms" => "a voter waits for its quorum without a limit",
        "offsets.topic.replication.factor"
        | "transaction.state.log.replication.factor"
        | "share.coordinator.state.topic.replication.factor" => FEWER_BROKERS,
        "transaction.state.log.min.isr" | "share.coordinator.state.topic.min.isr" => {
            CLUSTER_MINIMUM
        }
        "num.partitions" | "default.replication.factor" => CONTROLLERS_VALUE,
        "log.cleaner.dedupe.buffer.size" | "millstream.staging.bytes" => LESS_MEMORY,
        "group.consumer.assignment.interval.ms" | "group.share.assignment.interval.ms" => NO_DELAY,
        _ => return None,
    })
}
