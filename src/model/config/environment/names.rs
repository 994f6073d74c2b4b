//! What a variable means, judged by its name.

use crate::config::broker_property;
use crate::config::dynamic::LISTENER_PREFIX;
use crate::config::load::{closest, removed};
use crate::config::providers;
use crate::config::sasl::mechanism_names;
use crate::config::security::is_security_property;

/// In Bitnami's order of precedence.
pub(super) const CLUSTER_IDS: [&str; 3] =
    ["KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID", "CLUSTER_ID"];

/// Bitnami's variables for logins and stores, apart from `KAFKA_TLS_LISTENER_CLIENT_AUTH`.
const BITNAMI_SECURITY: [&str; 12] = [
    "KAFKA_BROKER_PASSWORD",
    "KAFKA_BROKER_USER",
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_CLIENT_USERS",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_TLS_CLIENT_AUTH",
    "KAFKA_TLS_TRUSTSTORE_FILE",
    "KAFKA_TLS_TYPE",
];

const BITNAMI_OTHERS: [&str; 3] = [
    "KAFKA_INITIAL_CONTROLLERS",
    "KAFKA_MOUNTED_CONF_DIR",
    "KAFKA_SKIP_KRAFT_STORAGE_INIT",
];

pub(super) const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// Every node has one of these, so their prefix tells which image an environment was written for. Other `KAFKA_CFG_*`
/// variables are often copied into other images' files.
const ESSENTIALS: [&str; 5] = [
    "ADVERTISED_LISTENERS",
    "CONTROLLER_LISTENER_NAMES",
    "LISTENERS",
    "LISTENER_SECURITY_PROTOCOL_MAP",
    "PROCESS_ROLES",
];

/// Settings of the JVM, of logging, of the clients in the images, and of their directory layout.
const WITHOUT_EFFECT: [&str; 21] = [
    "ALLOW_PLAINTEXT_LISTENER",
    "JMX_PORT",
    "KAFKA_BASE_DIR",
    "KAFKA_CERTS_DIR",
    "KAFKA_CLIENT_LISTENER",
    "KAFKA_CLIENT_LISTENER_NAME",
    "KAFKA_CLIENT_SASL_MECHANISM",
    "KAFKA_CONF_DIR",
    "KAFKA_CONF_FILE",
    "KAFKA_DAEMON_GROUP",
    "KAFKA_DAEMON_USER",
    "KAFKA_DATA_DIR",
    "KAFKA_DATA_DIRS",
    "KAFKA_DEBUG",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_HOME",
    "KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS",
    "KAFKA_KRAFT_VERSION",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_VERSION",
    "KAFKA_VOLUME_DIR",
];
const PREFIXES_WITHOUT_EFFECT: [&str; 3] = ["KAFKA_JMX_", "KAFKA_LOG4J_", "CONFLUENT_"];

/// The settings of tiered storage's store and metadata.
const PLUGIN_PREFIXES: [&str; 2] = ["rsm.config.", "rlmm.config."];

/// The endings of the properties that name a file in `/etc/kafka/secrets`, and of those that they stand for.
pub(super) const SECRET_FILES: [(&str, &str); 5] = [
    ("ssl.keystore.filename", "ssl.keystore.location"),
    ("ssl.keystore.credentials", "ssl.keystore.password"),
    ("ssl.key.credentials", "ssl.key.password"),
    ("ssl.truststore.filename", "ssl.truststore.location"),
    ("ssl.truststore.credentials", "ssl.truststore.password"),
];

#[derive(PartialEq, Debug)]
pub(super) enum Meaning {
    /// It is not Kafka's, or Kubernetes has set it for a service.
    Unrelated,
    WithoutEffect,
    JavaOptions,
    /// A shell command whose output is the value of another variable.
    Command,
    /// The path of a file that has the value of this other variable.
    FileOf(String),
    /// An input of the images' scripts.
    Script,
    /// A property, known or not.
    Property(String),
}

pub(super) fn meaning(name: &str, value: &str, is_bitnami: bool) -> Meaning {
    if is_service_variable(name, value) {
        return Meaning::Unrelated;
    }
    if CLUSTER_IDS.contains(&name) || BITNAMI_OTHERS.contains(&name) || is_bitnami_security(name) {
        return Meaning::Script;
    }
    let has_prefix = |prefix: &&str| name.starts_with(prefix);
    if WITHOUT_EFFECT.contains(&name) || PREFIXES_WITHOUT_EFFECT.iter().any(has_prefix) {
        return Meaning::WithoutEffect;
    }
    let spelled = match name {
        "EXTRA_ARGS" | "JAVA_TOOL_OPTIONS" | "JDK_JAVA_OPTIONS" => return Meaning::JavaOptions,
        "BROKER_ID_COMMAND" => return Meaning::Command,
        "KAFKA_OPTS_FILE" => return Meaning::FileOf("KAFKA_OPTS".into()),
        // Bitnami's directory for log4j, and its former names.
        "KAFKA_LOG_DIR" if is_bitnami => return Meaning::WithoutEffect,
        "KAFKA_LOGS_DIRS" if is_bitnami => "LOG_DIRS",
        "KAFKA_MAX_MESSAGE_BYTES" if is_bitnami => "MESSAGE_MAX_BYTES",
        "KAFKA_SEGMENT_BYTES" if is_bitnami => "LOG_SEGMENT_BYTES",
        _ => match name.strip_prefix("KAFKA_") {
            Some(rest) => rest.strip_prefix("CFG_").unwrap_or(rest),
            None => return Meaning::Unrelated,
        },
    };
    if name.ends_with("_OPTS") {
        return Meaning::JavaOptions;
    }
    if name.ends_with("_COMMAND") {
        return Meaning::Command;
    }
    let property = spelled
        .to_ascii_lowercase()
        .replace("___", "-")
        .split("__")
        .map(|part| part.replace('_', "."))
        .collect::<Vec<_>>()
        .join("_");
    match name.strip_suffix("_FILE") {
        Some(other) if !is_path_setting(&property) && has_effect(other, "") => {
            Meaning::FileOf(other.to_owned())
        }
        _ => Meaning::Property(property),
    }
}

/// Whether the ending `.file` belongs to the property's own name. The plugins' settings are known only by their prefix.
fn is_path_setting(property: &str) -> bool {
    match PLUGIN_PREFIXES.iter().any(|it| property.starts_with(it)) {
        true => property.ends_with(".credentials.file"),
        false => is_known(property),
    }
}

/// Whether the variable configures a broker. Applications have `KAFKA_*` variables of their own.
pub(super) fn has_effect(name: &str, value: &str) -> bool {
    match meaning(name, value, false) {
        Meaning::Script | Meaning::FileOf(_) => true,
        Meaning::Property(property) => is_known(&property),
        Meaning::Unrelated | Meaning::WithoutEffect | Meaning::JavaOptions | Meaning::Command => {
            false
        }
    }
}

/// Whether only Bitnami's image has the variable, and its rules for logins and TLS are therefore wanted.
pub(super) fn implies_bitnami(name: &str) -> bool {
    is_essential(name, BITNAMI_PREFIX) || is_bitnami_security(without_file_suffix(name))
}

/// Whether the variable is one of the [`ESSENTIALS`], spelled with this prefix.
pub(super) fn is_essential(name: &str, prefix: &str) -> bool {
    let spelled = without_file_suffix(name).strip_prefix(prefix);
    spelled.is_some_and(|spelled| ESSENTIALS.contains(&spelled))
}

fn without_file_suffix(name: &str) -> &str {
    name.strip_suffix("_FILE").unwrap_or(name)
}

fn is_bitnami_security(name: &str) -> bool {
    BITNAMI_SECURITY.contains(&name)
        || name.starts_with("KAFKA_TLS_") && name.ends_with("_CLIENT_AUTH")
}

/// Kubernetes sets `S_SERVICE_HOST`, `S_SERVICE_PORT[_NAME]`, `S_PORT=tcp://...` and `S_PORT_9092_TCP[_...]` for each
/// service `S` of the namespace.
fn is_service_variable(name: &str, value: &str) -> bool {
    const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];
    let is_protocol = |word: &str| PROTOCOLS.iter().any(|it| it.eq_ignore_ascii_case(word));
    let words: Vec<&str> = name.split('_').collect();
    let names_port = words
        .windows(3)
        .any(|it| it[0] == "PORT" && it[1].parse::<u16>().is_ok() && is_protocol(it[2]));
    let is_url = value
        .split_once("://")
        .is_some_and(|(scheme, _)| is_protocol(scheme));
    names_port
        || name.ends_with("_PORT") && is_url
        || name.ends_with("_SERVICE_HOST")
        || words.windows(2).any(|it| it == ["SERVICE", "PORT"])
}

fn is_known(property: &str) -> bool {
    let is_secret_file = |name| SECRET_FILES.iter().any(|(file, _)| *file == name);
    property.starts_with(providers::PREFIX)
        || PLUGIN_PREFIXES.iter().any(|it| property.starts_with(it))
        || ["super.users", "allow.everyone.if.no.acl.found"].contains(&property)
        || without_listener_prefixes(property)
            .any(|name| broker_property(name).is_some() || is_secret_file(name))
}

/// The property itself and, if it is a listener's, each ending that may be the name without the prefixes.
pub(super) fn without_listener_prefixes(property: &str) -> impl Iterator<Item = &str> {
    let rest = property.strip_prefix(LISTENER_PREFIX).unwrap_or_default();
    let endings = rest.match_indices('.').map(move |(at, _)| &rest[at + 1..]);
    std::iter::once(property).chain(endings)
}

/// The property of security or of the data's location of which this unknown one seems to be a misspelling.
pub(super) fn critical_near_miss(property: &str) -> Option<&'static str> {
    const CRITICAL: [&str; 5] = [
        "authorizer.class.name",
        "listener.security.protocol.map",
        "log.dir",
        "log.dirs",
        "metadata.log.dir",
    ];
    if is_known(property) || removed(property).is_some() {
        return None;
    }
    if property.starts_with("authori") {
        return Some(CRITICAL[0]);
    }
    without_listener_prefixes(property)
        .filter_map(closest)
        .find(|close| is_security_property(close) || CRITICAL.contains(close))
}

/// Restores the `_` and `-` in the names of a listener and a mechanism, which `_` has turned into dots:
/// `listener.name.sasl.ssl.scram.sha.256.sasl.jaas.config`.
pub(super) fn with_listener_name(property: &str, listeners: &[String]) -> String {
    let dotted = |name: &str| name.to_ascii_lowercase().replace(['_', '-'], ".");
    let is_setting = |name: &str| is_known(name) && !name.starts_with(LISTENER_PREFIX);
    let Some(rest) = property.strip_prefix(LISTENER_PREFIX) else {
        return property.to_owned();
    };
    let rest = dotted(rest);
    let readings = listeners.iter().filter_map(|listener| {
        let setting = rest.strip_prefix(&format!("{}.", dotted(listener)))?;
        let of_mechanism = || {
            mechanism_names().find_map(|mechanism| {
                let name = setting.strip_prefix(&format!("{}.", dotted(mechanism)))?;
                is_setting(name).then(|| format!("{mechanism}.{name}"))
            })
        };
        let setting = Some(setting.to_owned())
            .filter(|setting| is_setting(setting))
            .or_else(of_mechanism)?;
        Some(format!("{LISTENER_PREFIX}{listener}.{setting}").to_ascii_lowercase())
    });
    let readings: Vec<String> = readings.collect();
    match readings.first() {
        Some(reading) if !readings.iter().any(|it| it == property) => reading.clone(),
        _ => property.to_owned(),
    }
}
