//! The `millstream.console.*` properties, and the choice of the Kafka listener that the console connects to.

use crate::limits::REGISTRY_TIMEOUT;
use crate::token::Token;
use millstream::config::{Address, BrokerConfig, ListenerSpec};
use millstream_auth::SecurityProtocol;
use millstream_auth::sasl::Mechanism;
use millstream_auth::tls::TlsConnector;
use millstream_client::internal::InternalTopics;
use millstream_schemas::{Registry, RegistrySettings};
use std::sync::Arc;

const LISTENER: &str = "millstream.console.listener.name";
const REGISTRY: &str = "millstream.console.schema.registry";
pub const OWN_REGISTRY: &str = "millstream.schema.registry.listener";
const PASSWORD: &str = "millstream.console.password";

/// How a browser gets in.
pub enum Gate {
    /// It does not, for this reason.
    Closed(String),
    /// With the link that the broker prints.
    Token(Token),
    /// With `millstream.console.password`.
    Password(String),
    /// As a Kafka user.
    Sasl(ListenerSasl),
}

/// The console's configuration.
pub struct Settings {
    pub node: i32,
    pub is_writable: bool,
    pub gate: Gate,
    /// Host names of the console besides `localhost`, in lower case.
    pub hosts: Vec<String>,
    /// `None` on a node that is only a controller.
    pub target: Option<Target>,
    /// Where schemas come from. No call can name another place.
    pub registry: Arc<Registry>,
    pub internal_topics: InternalTopics,
}

/// The Kafka listener that the console connects to.
pub struct Target {
    /// Its index in `listeners`.
    pub index: usize,
    pub advertised: Address,
    pub tls: Option<ListenerTls>,
}

/// The TLS stores of a listener, which follow its reloads.
#[derive(Clone)]
pub struct ListenerTls {
    config: Arc<BrokerConfig>,
    index: usize,
}

impl ListenerTls {
    /// It never presents the broker's certificate.
    pub fn connector(&self) -> Result<TlsConnector, String> {
        let tls = self.config.listener(self.index).tls();
        tls.ok_or("the listener has no TLS stores")?
            .anonymous_connector()
    }
}

/// The SASL settings of a listener, which follow its dynamic configuration.
pub struct ListenerSasl {
    config: Arc<BrokerConfig>,
    index: usize,
}

impl ListenerSasl {
    /// The enabled mechanisms that take a password, or why nobody can log in. The node must be running.
    pub fn mechanisms(&self) -> Result<Vec<Mechanism>, String> {
        let listener = self.config.listener(self.index);
        let credentials = listener.credentials().ok();
        let server = credentials.and_then(|credentials| credentials.sasl_server.as_ref());
        let mut mechanisms = server.map_or_else(Vec::new, |server| server.mechanisms().collect());
        mechanisms.retain(|mechanism| *mechanism != Mechanism::OAuthBearer);
        if mechanisms.is_empty() {
            return Err(unusable(listener, "accepts no passwords"));
        }
        Ok(mechanisms)
    }
}

impl Settings {
    /// `None` if the console is off.
    pub fn new(config: &BrokerConfig) -> Result<Option<Settings>, String> {
        let mode = config.value("millstream.console.mode").unwrap_or_default();
        if mode == "off" {
            return Ok(None);
        }
        let password = config.value(PASSWORD).map(str::trim);
        if password == Some("") {
            return Err(format!(
                "{PASSWORD} is empty: set a password or remove the property"
            ));
        }
        let (gate, target) = match choose_listener(config)? {
            Some(index) => match connect_to(config, index, password) {
                Ok((gate, target)) => (gate, Some(target)),
                Err(reason) => (Gate::Closed(reason), None),
            },
            None => {
                let reason = "This node is only a controller. Open the console of a broker.";
                (Gate::Closed(reason.into()), None)
            }
        };
        if password.is_some() && matches!(gate, Gate::Sasl(_)) {
            tracing::warn!("{PASSWORD} has no effect: the console logs in as a Kafka user");
        }
        Ok(Some(Settings {
            node: config.node_id.0,
            is_writable: mode == "read-write",
            gate,
            hosts: known_hosts(config),
            target,
            registry: Arc::new(registry(config)?),
            internal_topics: InternalTopics::with_registry(config.registry_topic()),
        }))
    }
}

/// The names of this node, in lower case.
pub fn known_hosts(config: &BrokerConfig) -> Vec<String> {
    let named = config.value("millstream.console.hosts").unwrap_or_default();
    let listeners = config.listeners.iter().chain(&config.advertised_listeners);
    let hosts = listeners
        .map(|listener| &*listener.host)
        .chain(config.metrics_listener.iter().map(|address| &*address.host))
        .chain(named.split(','))
        .map(|host| host.trim().to_ascii_lowercase())
        .filter(|host| !host.is_empty());
    hosts.collect()
}

fn registry(config: &BrokerConfig) -> Result<Registry, String> {
    let value = |name: &str| {
        let value = config.value(name).map(str::trim);
        value.filter(|value| !value.is_empty()).map(str::to_owned)
    };
    let url = value(&format!("{REGISTRY}.url"));
    // DescribeConfigs shows the URL, but no password.
    if url.as_ref().is_some_and(|url| url.contains('@')) {
        return Err(format!(
            "{REGISTRY}.url has credentials: move them to {REGISTRY}.basic.auth.user.info"
        ));
    }
    let topic = value("millstream.console.schema.topic")
        .ok_or("millstream.console.schema.topic is empty")?;
    let settings = RegistrySettings {
        url,
        asks_broker: value(OWN_REGISTRY).is_some() && topic == "_schemas",
        user_info: value(&format!("{REGISTRY}.basic.auth.user.info")),
        ca_file: value(&format!("{REGISTRY}.ssl.ca.location")).map(Into::into),
        topic,
        timeout: REGISTRY_TIMEOUT,
    };
    Registry::new(settings).map_err(|error| format!("{REGISTRY}.*: {error}"))
}

/// Prefers a secured listener: a plaintext one beside it is usually internal, and its anonymous user privileged.
fn choose_listener(config: &BrokerConfig) -> Result<Option<usize>, String> {
    let mut indexes = 0..config.listeners.len();
    if !config.is_broker() {
        return Ok(None);
    }
    if let Some(name) = config.value(LISTENER).map(str::trim) {
        let found = indexes.find(|index| config.listener(*index).name.eq_ignore_ascii_case(name));
        return found
            .map(Some)
            .ok_or_else(|| format!("{LISTENER}: listeners has no listener named {name}"));
    }
    Ok(
        indexes.min_by_key(|index| match config.listener(*index).protocol {
            SecurityProtocol::SaslSsl | SecurityProtocol::SaslPlaintext => 0,
            SecurityProtocol::Ssl => 1,
            SecurityProtocol::Plaintext => 2,
        }),
    )
}

fn unusable(listener: &ListenerSpec, why: &str) -> String {
    format!(
        "The console cannot use listener {}, which {why}. Add a listener with SCRAM or PLAIN, or set {LISTENER}.",
        listener.name
    )
}

fn connect_to(
    config: &BrokerConfig,
    index: usize,
    password: Option<&str>,
) -> Result<(Gate, Target), String> {
    let listener = config.listener(index);
    let prefix = format!("listener.name.{}.", listener.name.to_ascii_lowercase());
    let prefixed = |name: &str| config.value(&format!("{prefix}{name}"));
    let value = |name: &str| prefixed(name).or_else(|| config.value(name));
    let shared = Arc::new(config.clone());
    let mut tls = None;
    if listener.protocol.uses_tls() {
        // KIP-684: only its own setting makes a SASL listener ask for certificates.
        let client_auth = if listener.protocol.uses_sasl() {
            prefixed("ssl.client.auth")
        } else {
            value("ssl.client.auth")
        };
        if client_auth.is_some_and(|mode| mode.trim().eq_ignore_ascii_case("required")) {
            return Err(unusable(listener, "requires client certificates"));
        }
        tls = Some(ListenerTls {
            config: shared.clone(),
            index,
        });
    }
    let gate = if listener.protocol.uses_sasl() {
        Gate::Sasl(ListenerSasl {
            config: shared,
            index,
        })
    } else {
        match password {
            Some(password) => Gate::Password(password.into()),
            None => Gate::Token(Token::of_this_process()),
        }
    };
    let advertised = &config.advertised_listeners[index];
    let advertised = Address {
        host: advertised.host.clone(),
        port: advertised.port,
    };
    let target = Target {
        index,
        advertised,
        tls,
    };
    Ok((gate, target))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(properties: &[(&str, &str)]) -> Result<Option<Settings>, String> {
        Settings::new(&BrokerConfig::of(properties).unwrap())
    }

    #[test]
    fn secured_listener_is_preferred_to_a_plaintext_one() {
        let chosen = |listeners, more: (&str, &str)| {
            let settings = settings(&[("listeners", listeners), more]);
            settings.unwrap().unwrap()
        };
        let sasl = "PLAINTEXT://127.0.0.1:1,SASL_PLAINTEXT://127.0.0.1:2";
        let plain = chosen(sasl, ("sasl.enabled.mechanisms", "OAUTHBEARER,PLAIN"));
        assert!(matches!(plain.gate, Gate::Sasl(_)));
        assert_eq!(plain.target.unwrap().index, 1);

        let tls = "PLAINTEXT://127.0.0.1:1,SSL://127.0.0.1:2";
        let mutual = chosen(tls, ("ssl.client.auth", "required"));
        assert!(matches!(mutual.gate, Gate::Closed(_)));
        let named = chosen(sasl, (LISTENER, "plaintext"));
        assert!(matches!(named.gate, Gate::Token(_)));
    }

    #[test]
    fn mistakes_stop_the_start() {
        assert!(settings(&[(PASSWORD, " ")]).is_err());
        assert!(settings(&[(LISTENER, "absent")]).is_err());
        for url in ["registry:8081", "file:///a", "http://user:secret@registry"] {
            let error = settings(&[(&format!("{REGISTRY}.url"), url)])
                .err()
                .unwrap();
            assert!(
                error.starts_with(REGISTRY) && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
