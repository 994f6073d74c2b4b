//! Settings that change while the broker runs: which may, at which level, and what they lead to.
//!
//! A broker's setting has four places, the first that has it counts: this broker's own dynamic
//! settings, the dynamic defaults of the whole cluster, `server.properties` with its overrides, the
//! table's default (Kafka's DynamicBrokerConfig). The first two come from the metadata log.

use super::broker::{
    BrokerConfig, CORDONED_LOG_DIRS, RetentionClock, cordoned_log_dirs, parse_per_ip_overrides,
};
use super::cleaner::CleanerConfig;
use super::consumer_groups::assignment_interval_ms;
use super::leftovers::take;
use super::property::{Property, Scope, Update, list_elements};
use super::topic::TopicConfig;
use super::{PROPERTIES, broker_property, client_metrics_property};
use crate::sorted::{SortedMap, SortedSet};
use millstream_client::internal::{MIRROR_PREFIX, PRODUCER_ID_FLOOR, SCHEMA_ID_FLOOR};

/// Why settings are refused, by the error that Kafka answers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unfit {
    /// INVALID_REQUEST.
    Request(String),
    /// INVALID_CONFIG.
    Config(String),
}

/// Settings that only brokers have, that only the metadata log holds and `server.properties` does
/// not: bytes a second, at least 0.
pub(super) const THROTTLES: [&str; 3] = [
    OF_FOLLOWER,
    OF_LEADER,
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

const OF_FOLLOWER: &str = "follower.replication.throttled.rate";
const OF_LEADER: &str = "leader.replication.throttled.rate";

/// Files and secrets of TLS: to be changed for one listener at a time, under its prefix.
pub(super) const BY_LISTENER_ONLY: [&str; 10] = [
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Counts of threads, which may grow to twice and shrink to half of what they are at a time.
const THREADS: [&str; 8] = [
    "background.threads",
    "log.cleaner.threads",
    "num.io.threads",
    "num.network.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.reader.threads",
];

/// What a listener's own settings begin with.
pub(super) const LISTENER_PREFIX: &str = "listener.name.";

impl BrokerConfig {
    /// This configuration under these dynamic settings: the cluster's defaults and this broker's own.
    /// As in Kafka, those that may not be there are ignored.
    pub fn with_dynamic(
        &self,
        cluster: &SortedMap<String, String>,
        own: &SortedMap<String, String>,
    ) -> BrokerConfig {
        let mut config = BrokerConfig {
            cluster: applicable(cluster, false),
            own: applicable(own, true),
            ..self.clone()
        };
        config.connections_max = config.number("max.connections");
        config.connections_per_ip_max = config.number("max.connections.per.ip");
        let overrides = config.value("max.connections.per.ip.overrides");
        if let Ok(overrides) = parse_per_ip_overrides(overrides.unwrap_or("")) {
            config.connections_per_ip_overrides = overrides;
        }
        let cordoned = config.value(CORDONED_LOG_DIRS).unwrap_or("");
        if let Ok(cordoned) = cordoned_log_dirs(cordoned, &config.log_dirs) {
            config.cordoned_log_dirs = cordoned;
        }
        config.recovery_threads_per_dir = config.number("num.recovery.threads.per.data.dir");
        config.producer_id_expiration_ms = config.number("producer.id.expiration.ms");
        config.consumer_groups.assignment_interval_ms =
            assignment_interval_ms(|name| config.explicit(name));
        config.cleaner = config.fitted_cleaner();
        config.replication.sent_rate_max = config.throttle(OF_LEADER);
        config.replication.fetched_rate_max = config.throttle(OF_FOLLOWER);
        config.retention_clock = RetentionClock::of(config.value(RetentionClock::NAME));
        config.topic_defaults = TopicConfig::in_force(&config, &SortedMap::new());
        config
    }

    /// Whether `other` stands under the same dynamic settings.
    pub fn has_dynamic(
        &self,
        cluster: &SortedMap<String, String>,
        own: &SortedMap<String, String>,
    ) -> bool {
        self.cluster == applicable(cluster, false) && self.own == applicable(own, true)
    }

    /// A throttle in bytes a second, if one is set. A file has none.
    fn throttle(&self, name: &str) -> Option<u64> {
        let set = self.own.get(name).or_else(|| self.cluster.get(name));
        set?.trim().parse().ok()
    }

    /// A number that is set or has a default, of whatever type fits its bounds.
    pub(super) fn number<T: TryFrom<i64>>(&self, name: &str) -> T {
        let text = self.value(name).expect("it has a default");
        let number: i64 = text.parse().expect("normalised");
        match T::try_from(number) {
            Ok(number) => number,
            Err(_) => panic!("{name}={number}: its bounds in the table do not fit its field"),
        }
    }
}

#[doc(hidden)]
impl BrokerConfig {
    /// `listener.name.NAME.max.connections` and its value, if it is set. Controller listeners are numbered after the
    /// others.
    pub fn listener_connections_max(&self, listener: usize) -> Option<(String, u32)> {
        let mut all = self.listeners.iter().chain(&self.controller_listeners);
        let name = all.nth(listener)?.name.to_ascii_lowercase();
        let property = format!("{LISTENER_PREFIX}{name}.max.connections");
        let most = self.value(&property)?.trim().parse().ok()?;
        Some((property, most))
    }
}

/// Whether a broker (`own`), or all of them, may have these dynamic settings and no others. Says in
/// Kafka's words why not; the error is INVALID_REQUEST.
pub fn validate_broker(
    broker: &BrokerConfig,
    settings: &SortedMap<String, String>,
    own: bool,
) -> Result<(), String> {
    validate_other_broker(settings, own)?;
    let (cluster, own) = match own {
        true => (&broker.cluster, settings),
        false => (settings, &broker.own),
    };
    check_together(broker, &broker.with_dynamic(cluster, own))
}

/// The same of a broker elsewhere, as far as the settings say it by themselves: it has looked at the rest.
pub fn validate_other_broker(
    settings: &SortedMap<String, String>,
    own: bool,
) -> Result<(), String> {
    let names = |which: &dyn Fn(&str) -> bool| -> Vec<&str> {
        let names = settings.keys().map(String::as_str);
        names.filter(|name| which(name)).collect()
    };
    let none_of = |names: Vec<&str>, why: &str| match names.is_empty() {
        true => Ok(()),
        false => Err(format!("{why}: [{}]", names.join(", "))),
    };
    let is_static = |name: &str| {
        broker_property(name).is_some_and(|property| property.update == Update::ReadOnly)
    };
    none_of(names(&is_static), "Cannot update these configs dynamically")?;
    none_of(
        names(&|name| BY_LISTENER_ONLY.contains(&name)),
        "These security configs can be dynamically updated only per-listener using the listener prefix",
    )?;
    for (name, value) in settings {
        check_value(name, value)?;
    }
    if !own {
        none_of(
            names(&is_per_broker),
            "Cannot update these configs at default cluster level, broker id must be specified",
        )?;
    }
    Ok(())
}

/// The prefix of the dynamic properties in which the balancer keeps its progress.
pub(super) const BALANCER_STATE: &str = "millstream.balancer.state.";

/// The settings in normal form, without those that may not be there.
fn applicable(settings: &SortedMap<String, String>, own: bool) -> SortedMap<String, String> {
    settings
        .iter()
        .filter_map(|(name, value)| {
            if BY_LISTENER_ONLY.contains(&name.as_str()) || (!own && is_per_broker(name)) {
                return None;
            }
            let value = match broker_property(name) {
                Some(property) if property.update == Update::ReadOnly => return None,
                Some(property) => take(property, value).ok()?,
                // The balancer's progress changes often, and reconfigures nothing.
                None if name.starts_with(BALANCER_STATE) => return None,
                // Nor do mirrors, whose secrets are never described.
                None if name.starts_with(MIRROR_PREFIX) => return None,
                None if name == PRODUCER_ID_FLOOR || name == SCHEMA_ID_FLOOR => return None,
                None => value.clone(),
            };
            Some((name.clone(), value))
        })
        .collect()
}

/// The property that `listener.name.NAME.PROPERTY` sets for one listener.
pub(super) fn listener_property(name: &str) -> Option<&'static Property> {
    let (_, base) = name.strip_prefix(LISTENER_PREFIX)?.split_once('.')?;
    // SASL settings have the name of their mechanism in between.
    let of_mechanism = || {
        let (_, base) = base.split_once('.')?;
        broker_property(base)
            .filter(|_| base.starts_with("sasl.") || base == "connections.max.reauth.ms")
    };
    broker_property(base).or_else(of_mechanism)
}

fn is_per_broker(name: &str) -> bool {
    if let Some(rest) = name.strip_prefix(LISTENER_PREFIX) {
        let base = rest.split_once('.').map_or("", |(_, base)| base);
        return !["max.connections", "max.connection.creation.rate"].contains(&base);
    }
    broker_property(name).is_some_and(|property| property.update == Update::PerBroker)
}

/// The type and the bounds. Unknown names may be set: plug-ins have their own.
fn check_value(name: &str, value: &str) -> Result<(), String> {
    if THROTTLES.contains(&name) {
        return match value.trim().parse::<i64>() {
            Err(_) => Err(format!(
                "Invalid value {value} for configuration {name}: Not a number of type LONG"
            )),
            Ok(bytes) if bytes < 0 => Err(format!(
                "Invalid value {value} for configuration {name}: Value must be at least 0"
            )),
            Ok(_) => Ok(()),
        };
    }
    let Some(property) = broker_property(name).or_else(|| listener_property(name)) else {
        return Ok(());
    };
    take(property, value).map(|_| ())
}

/// What holds between a broker's settings as they are and as they would be.
fn check_together(now: &BrokerConfig, then: &BrokerConfig) -> Result<(), String> {
    for name in THREADS {
        let (old, new): (i64, i64) = (now.number(name), then.number(name));
        let failed = |why: String| {
            Err(format!(
                "Dynamic thread count update validation failed for {name}={new}, {why}"
            ))
        };
        if new != old && new < 1 {
            return failed("value should be at least 1".into());
        }
        if new < old / 2 {
            return failed(format!(
                "value should be at least half the current value {old}"
            ));
        }
        if new > old * 2 {
            return failed(format!(
                "value should not be greater than double the current value {old}"
            ));
        }
    }
    for name in ["listeners", "listener.security.protocol.map"] {
        if now.value(name) != then.value(name) {
            return Err(format!(
                "{name} cannot be changed while the broker runs: this release opens its listeners \
                 at start only"
            ));
        }
    }
    check_requirements(now, then)?;
    now.validate_login_change(then)?;
    now.validate_tls_change(then)?;
    let cordoned = then.value(CORDONED_LOG_DIRS).unwrap_or("");
    cordoned_log_dirs(cordoned, &then.log_dirs)
        .map_err(|why| format!("{CORDONED_LOG_DIRS}: {why}"))?;
    let overrides = then.value("max.connections.per.ip.overrides").unwrap_or("");
    if then.connections_per_ip_max == 0 && overrides.is_empty() {
        return Err(
            "max.connections.per.ip can be set to zero only if max.connections.per.ip.overrides \
             property is set."
                .into(),
        );
    }
    super::tiering::check_defaults(then)?;
    TopicConfig::resolve(then, &SortedMap::new())
        .map(|_| ())
        .map_err(|error| error.to_string())
}

/// Kafka's requirements of single values that their bounds do not tell.
fn check_requirements(now: &BrokerConfig, then: &BrokerConfig) -> Result<(), String> {
    let topics = &then.topic_defaults;
    let for_keys = |broker: &BrokerConfig| -> (i64, i64) {
        let bytes = broker.number("log.cleaner.dedupe.buffer.size");
        (bytes, broker.number("log.cleaner.threads"))
    };
    let (bytes, threads) = for_keys(then);
    let requirements = [
        (
            topics.segment_ms >= 1,
            "log.roll.ms must be greater than or equal to 1",
        ),
        (
            topics.segment_jitter_ms >= 0,
            "log.roll.jitter.ms must be greater than or equal to 0",
        ),
        (
            topics.retention_ms >= 1 || topics.retention_ms == -1,
            "log.retention.ms must be unlimited (-1) or, greater than or equal to 1",
        ),
        (
            // What the file says is not held against another change.
            CleanerConfig::is_enough_for_keys(bytes, threads) || for_keys(now) == (bytes, threads),
            "log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread.",
        ),
    ];
    match requirements.iter().find(|(is_met, _)| !is_met) {
        Some((_, requirement)) => Err(format!("requirement failed: {requirement}")),
        None => Ok(()),
    }
}

/// Whether a client metrics subscription may have these settings.
pub fn validate_client_metrics(settings: &SortedMap<String, String>) -> Result<(), Unfit> {
    for name in settings.keys() {
        if client_metrics_property(name).is_none() {
            return Err(Unfit::Request(format!(
                "Unknown client metrics configuration: {name}"
            )));
        }
    }
    for (name, value) in settings {
        let property = client_metrics_property(name).expect("just looked up");
        let number_of_type = property
            .normalise(value)
            .map_err(|refusal| Unfit::Config(refusal.to_kafka(property, value)))?;
        match name.as_str() {
            "interval.ms" => {
                let interval: i64 = number_of_type.parse().expect("normalised");
                if !(100..=3_600_000).contains(&interval) {
                    return Err(Unfit::Request(format!(
                        "Invalid value {interval} for interval.ms, interval must be between 100 and \
                         3600000 (1 hour)"
                    )));
                }
            }
            "match" => {
                for pattern in list_elements(value) {
                    check_pattern(pattern)?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// `selector=expression`.
fn check_pattern(pattern: &str) -> Result<(), Unfit> {
    const SELECTORS: [&str; 6] = [
        "client_id",
        "client_instance_id",
        "client_software_name",
        "client_software_version",
        "client_source_address",
        "client_source_port",
    ];
    let mut parts = pattern.split('=');
    let selector = parts.next().unwrap_or("").trim();
    let expression = parts.next().unwrap_or("");
    let sound = SELECTORS.contains(&selector) && !expression.is_empty() && parts.next().is_none();
    match sound {
        true => Ok(()),
        false => Err(Unfit::Config(format!(
            "Illegal client matching pattern: {pattern}"
        ))),
    }
}

/// The default of a setting that is a list, by Kafka's type of its resource; nothing if it is none.
pub fn list_default(kind: i8, name: &str) -> Option<&'static str> {
    let of_kind = |scope: &Scope| match scope {
        Scope::Broker => kind == 4,
        Scope::Topic(_) => kind == 2,
        Scope::ClientMetrics => kind == 16,
        Scope::Group(_) => kind == 32,
    };
    let is_it = |it: &&Property| it.name == name && of_kind(&it.scope);
    let property = PROPERTIES.iter().find(is_it)?;
    match property.kind {
        super::Kind::List => Some(property.default.unwrap_or("")),
        _ => None,
    }
}

/// The dynamic settings of all brokers whose names the table does not hold.
pub(super) fn unlisted_dynamic(broker: &BrokerConfig) -> SortedSet<&String> {
    let names = broker.own.keys().chain(broker.cluster.keys());
    names
        .filter(|name| broker_property(name).is_none())
        .collect()
}
