//! The settings of a broker that has others beside it.

use super::load::Settings;

/// How a broker keeps up with its controllers and with the leaders that it follows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replication {
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: u64,
    /// `broker.session.timeout.ms`: a broker that its controller has not heard of for so long is fenced.
    pub session_timeout_ms: u64,
    /// `unclean.leader.election.enable`.
    pub elects_uncleanly: bool,
    /// `leader.imbalance.check.interval.seconds` in ms; `None` without `auto.leader.rebalance.enable`.
    pub balance_interval_ms: Option<u64>,
    /// `initial.broker.registration.timeout.ms`: a broker that no controller has taken by then ends.
    pub registration_timeout_ms: u64,
    /// `controller.quorum.request.timeout.ms`: how long a controller may take for an answer.
    pub controller_timeout_ms: u64,
    /// `controller.quorum.fetch.max.bytes`.
    pub metadata_fetch_bytes_max: i32,
    /// `controller.quorum.fetch.snapshot.max.bytes`.
    pub snapshot_fetch_bytes_max: i32,
    /// `replica.lag.time.max.ms`: a follower that has not caught up for so long is out of sync.
    pub lag_ms_max: u64,
    /// `replica.fetch.max.bytes`: of one partition.
    pub fetch_partition_bytes_max: i32,
    /// `replica.fetch.min.bytes`.
    pub fetch_bytes_min: i32,
    /// `replica.fetch.wait.max.ms`.
    pub fetch_wait_ms_max: i32,
    /// `replica.fetch.response.max.bytes`.
    pub fetch_bytes_max: i32,
    /// `replica.fetch.backoff.ms`.
    pub fetch_backoff_ms: u64,
    /// `replica.socket.timeout.ms`: how long another broker may take for an answer.
    pub socket_timeout_ms: u64,
    /// `socket.connection.setup.timeout.ms`.
    pub connect_timeout_ms: u64,
    /// `replica.selector.class` is Kafka's that has consumers read in their own rack.
    pub sends_to_racks: bool,
    /// `controlled.shutdown.enable`.
    pub hands_leaders_over: bool,
    /// `replication.quota.window.num`, at least 1.
    pub quota_samples: u32,
    /// `replication.quota.window.size.seconds` in ms, at least 1000.
    pub quota_window_ms: u64,
    /// `leader.replication.throttled.rate`: bytes a second of throttled partitions that go to replicas out of sync.
    pub sent_rate_max: Option<u64>,
    /// `follower.replication.throttled.rate`: the same of what is fetched.
    pub fetched_rate_max: Option<u64>,
}

impl Replication {
    pub(super) fn new(settings: &Settings) -> Replication {
        Replication {
            heartbeat_interval_ms: at_least_1(settings, "broker.heartbeat.interval.ms"),
            session_timeout_ms: at_least_1(settings, "broker.session.timeout.ms"),
            elects_uncleanly: settings.flag("unclean.leader.election.enable"),
            balance_interval_ms: settings
                .flag("auto.leader.rebalance.enable")
                .then(|| at_least_1(settings, "leader.imbalance.check.interval.seconds") * 1000),
            registration_timeout_ms: at_least_1(settings, "initial.broker.registration.timeout.ms"),
            controller_timeout_ms: at_least_1(settings, "controller.quorum.request.timeout.ms"),
            metadata_fetch_bytes_max: settings.number("controller.quorum.fetch.max.bytes"),
            snapshot_fetch_bytes_max: settings.number("controller.quorum.fetch.snapshot.max.bytes"),
            lag_ms_max: at_least_1(settings, "replica.lag.time.max.ms"),
            fetch_partition_bytes_max: settings.number("replica.fetch.max.bytes"),
            fetch_bytes_min: settings.number("replica.fetch.min.bytes"),
            fetch_wait_ms_max: settings.number("replica.fetch.wait.max.ms"),
            fetch_bytes_max: settings.number("replica.fetch.response.max.bytes"),
            fetch_backoff_ms: settings.number("replica.fetch.backoff.ms"),
            socket_timeout_ms: at_least_1(settings, "replica.socket.timeout.ms"),
            connect_timeout_ms: at_least_1(settings, "socket.connection.setup.timeout.ms"),
            sends_to_racks: settings.get("replica.selector.class") == Some(RACK_SELECTOR),
            hands_leaders_over: settings.flag("controlled.shutdown.enable"),
            quota_samples: settings.number("replication.quota.window.num"),
            quota_window_ms: settings.number::<u64>("replication.quota.window.size.seconds") * 1000,
            // Only the metadata log holds them.
            sent_rate_max: None,
            fetched_rate_max: None,
        }
    }
}

/// The only one of Kafka's selectors that does anything.
const RACK_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// Kafka takes any number for these, and 0 or less would keep the broker busy.
fn at_least_1(settings: &Settings, name: &str) -> u64 {
    settings.number::<i64>(name).max(1) as u64
}
