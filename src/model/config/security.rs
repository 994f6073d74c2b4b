//! The security of each listener: its protocol, its `listener.name.NAME.*` settings, and its keys and logins.
//!
//! Files are read by [`BrokerConfig::load_security`], and afterwards when dynamic settings change. Until it is
//! loaded, a secured listener starts no connection in either direction.

use super::broker::BrokerConfig;
use super::dynamic::{LISTENER_PREFIX, listener_property};
use super::listeners::{Listeners, is_loopback};
use super::load::{ConfigError, Note, Settings};
use super::providers;
use super::quorum::Controllers;
use super::sasl::{InitialUsers, LoginSettings};
use millstream_auth::internal::lock;
use millstream_auth::tls::{ReloadableTls, TlsConnector, TlsSettings, TlsUse};
use millstream_auth::{ClientSecurity, SecurityProtocol, sasl};
use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, OnceLock};

/// The name under which the metrics listener has its `listener.name.*` settings.
const METRICS: &str = "METRICS";
const METRICS_PASSWORD: &str = "millstream.metrics.password";
const PRINCIPAL_BUILDER: &str = "principal.builder.class";

/// Who connects to a listener.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListenerRole {
    /// Kafka clients.
    Client,
    /// Other brokers, and possibly clients.
    InterBroker,
    /// Nodes that call their controller.
    Controller,
    /// HTTP clients.
    Metrics,
}

/// How connections to a listener are secured.
#[derive(Debug)]
pub struct ListenerSpec {
    /// Its name, in upper case.
    pub name: String,
    /// From `listener.security.protocol.map`.
    pub protocol: SecurityProtocol,
    /// Who connects to it.
    pub role: ListenerRole,
    pub(super) usage: TlsUse,
    credentials: OnceLock<Credentials>,
    /// The name that the controllers share. Certificates at IP addresses are checked against it, listed or not.
    shared_name: OnceLock<String>,
}

/// What a listener's protocol needs on this node.
#[derive(Debug, Default)]
pub struct Credentials {
    pub tls: Option<ReloadableTls>,
    pub sasl_server: Option<sasl::ServerConfig>,
    sasl_client: Mutex<Option<sasl::ClientConfig>>,
}

impl Credentials {
    /// This node's own login.
    pub fn sasl_client(&self) -> Option<sasl::ClientConfig> {
        lock(&self.sasl_client).clone()
    }

    pub(super) fn set_sasl_client(&self, client: Option<sasl::ClientConfig>) {
        *lock(&self.sasl_client) = client;
    }
}

/// The security state of the node as a whole.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// The dynamic settings from which the logins were last loaded, successfully or not.
    pub(super) login_settings: Mutex<LoginSettings>,
    pub(super) initial_users: OnceLock<InitialUsers>,
    pub(super) token_hmacs: millstream_auth::internal::TokenHmacs,
    reloader: OnceLock<SyncSender<()>>,
}

impl ListenerSpec {
    fn new(
        name: &str,
        protocol: SecurityProtocol,
        role: ListenerRole,
        usage: TlsUse,
    ) -> Arc<ListenerSpec> {
        let credentials = match protocol {
            SecurityProtocol::Plaintext => OnceLock::from(Credentials::default()),
            _ => OnceLock::new(),
        };
        Arc::new(ListenerSpec {
            name: name.to_owned(),
            protocol,
            role,
            usage,
            credentials,
            shared_name: OnceLock::new(),
        })
    }
}

#[doc(hidden)]
impl ListenerSpec {
    /// The name that the certificate of that host must have.
    pub fn server_name<'a>(&'a self, host: &'a str) -> &'a str {
        match (self.shared_name.get(), host.parse::<IpAddr>()) {
            (Some(name), Ok(_)) => name,
            _ => host,
        }
    }

    /// # Errors
    /// They have not been loaded.
    pub fn credentials(&self) -> Result<&Credentials, String> {
        let missing = || {
            format!(
                "the {} settings of listener {} are not loaded",
                self.protocol, self.name
            )
        };
        self.credentials.get().ok_or_else(missing)
    }

    /// The contexts of a loaded TLS listener.
    pub fn tls(&self) -> Option<&ReloadableTls> {
        self.credentials.get()?.tls.as_ref()
    }
}

/// The listeners for clients, those of the controller, and then those that are not opened as Kafka listeners.
pub(super) fn resolve(
    settings: &Settings,
    listeners: &Listeners,
    controllers: &Controllers,
    notes: &mut Vec<Note>,
) -> Result<Vec<Arc<ListenerSpec>>, ConfigError> {
    let spec = |name: &str, role, usage| {
        ListenerSpec::new(
            name,
            listeners.protocols.get(name).copied().unwrap_or_default(),
            role,
            usage,
        )
    };
    let is_alone = *controllers == Controllers::Own && listeners.controller.is_empty();
    let mut specs = Vec::new();
    for listener in &listeners.opened {
        specs.push(if listener.name != listeners.inter_broker {
            spec(&listener.name, ListenerRole::Client, TlsUse::Server)
        } else if is_alone {
            spec(&listener.name, ListenerRole::InterBroker, TlsUse::Server)
        } else {
            spec(
                &listener.name,
                ListenerRole::InterBroker,
                TlsUse::InterBroker,
            )
        });
    }
    let are_clients_secured = specs
        .iter()
        .any(|spec| spec.protocol != SecurityProtocol::Plaintext);
    for listener in &listeners.controller {
        specs.push(spec(
            &listener.name,
            ListenerRole::Controller,
            TlsUse::Server,
        ));
    }
    if *controllers != Controllers::Own {
        let name = listeners
            .controller_names
            .first()
            .map_or("CONTROLLER", String::as_str);
        specs.push(spec(name, ListenerRole::Controller, TlsUse::Client));
    }
    if are_clients_secured {
        refuse_implicit_plaintext(settings, listeners, &specs)?;
    }
    if settings.flag("millstream.metrics.ssl.enable") {
        specs.push(ListenerSpec::new(
            METRICS,
            SecurityProtocol::Ssl,
            ListenerRole::Metrics,
            TlsUse::Server,
        ));
    }
    check_settings(settings, &specs, notes)?;
    Ok(specs)
}

/// A secured node talks plaintext to other nodes only where its configuration says so.
fn refuse_implicit_plaintext(
    settings: &Settings,
    listeners: &Listeners,
    specs: &[Arc<ListenerSpec>],
) -> Result<(), ConfigError> {
    const INTER_BROKER: &str = "security.inter.broker.protocol";
    if let Some(spec) = specs
        .iter()
        .find(|spec| !listeners.protocols.contains_key(&spec.name))
    {
        let reason = format!("controller listener {} is missing", spec.name);
        return Err(settings.refuse("listener.security.protocol.map", reason));
    }
    match settings.explicit(INTER_BROKER) {
        Some(name) if name != listeners.inter_broker => {
            Err(settings.refuse(INTER_BROKER, format!("no listener is named {name}")))
        }
        _ => Ok(()),
    }
}

/// Refuses security settings that cannot be honored, and warns of those that apply to no listener.
fn check_settings(
    settings: &Settings,
    specs: &[Arc<ListenerSpec>],
    notes: &mut Vec<Note>,
) -> Result<(), ConfigError> {
    let is_secured = specs
        .iter()
        .any(|spec| spec.protocol != SecurityProtocol::Plaintext)
        || settings
            .get("authorizer.class.name")
            .is_some_and(|class| !class.is_empty());
    if is_secured && let Some(error) = &settings.unresolved_secret {
        return Err(error.clone());
    }
    if settings
        .get(METRICS_PASSWORD)
        .is_some_and(|password| password.trim().is_empty())
    {
        return Err(settings.refuse(
            METRICS_PASSWORD,
            "is empty: set a password or remove the property",
        ));
    }
    for (name, value) in settings.iter() {
        let Some(property) = super::broker_property(name).or_else(|| listener_property(name))
        else {
            continue;
        };
        let is_prefixed = name != property.name;
        let mut affected = specs
            .iter()
            .filter(|spec| !is_prefixed || name.starts_with(&prefixed(&spec.name, "")));
        // Loading checks only the properties without a prefix.
        if is_prefixed
            && is_security_property(name)
            && affected
                .clone()
                .any(|spec| spec.protocol != SecurityProtocol::Plaintext)
            && let Err(refusal) = property.normalise(value)
        {
            return Err(settings.refuse(name, refusal.to_user(property, value)));
        }
        let warning = if property.name == PRINCIPAL_BUILDER
            && Some(value.trim()) != property.default
        {
            let reason =
                format!("the Java class {value} is not supported: use ssl.principal.mapping.rules");
            if is_secured {
                return Err(settings.refuse(name, reason));
            }
            reason
        } else if is_prefixed && affected.clone().next().is_none() {
            "has no effect: this node has no such listener (write its name in lower case)".into()
        } else if property.name.starts_with("ssl.")
            && !affected.any(|spec| spec.protocol.uses_tls())
        {
            "has no effect without an SSL or SASL_SSL listener".into()
        } else if property.name.starts_with("sasl.")
            && !affected.any(|spec| spec.protocol.uses_sasl())
        {
            "has no effect without a SASL_SSL or SASL_PLAINTEXT listener".into()
        } else if name == "ssl.client.auth"
            && value != "none"
            && let Some(key) = specs
                .iter()
                .filter(|spec| {
                    spec.protocol == SecurityProtocol::SaslSsl && spec.usage != TlsUse::Client
                })
                .map(|spec| prefixed(&spec.name, name))
                .find(|key| settings.explicit(key).is_none())
        {
            format!("does not apply to SASL_SSL listeners: set {key}")
        } else {
            continue;
        };
        notes.push(Note::Warn(settings.refuse(name, warning).to_string()));
    }
    Ok(())
}

/// Whether the property, with or without a listener prefix, configures TLS, authentication or authorization.
pub(super) fn is_security_property(name: &str) -> bool {
    let base = listener_property(name).map_or(name, |property| property.name);
    ["ssl.", "sasl.", "delegation.token."]
        .iter()
        .any(|family| base.starts_with(family))
        || [
            PRINCIPAL_BUILDER,
            "connections.max.reauth.ms",
            "super.users",
            "allow.everyone.if.no.acl.found",
        ]
        .contains(&base)
}

fn prefixed(listener: &str, name: &str) -> String {
    format!("{LISTENER_PREFIX}{}.{name}", listener.to_ascii_lowercase())
}

impl BrokerConfig {
    /// The listener of this index: those of `listeners` are followed by those of `controller_listeners`.
    pub fn listener(&self, index: usize) -> &ListenerSpec {
        &self.listener_specs[index]
    }

    /// Lets a node connect by the controller listener with that index to the addresses of a bootstrap name.
    pub(super) fn add_controller_client(&mut self, index: usize, name: &str) {
        let opened = self.listener(self.listeners.len() + index);
        let spec = ListenerSpec::new(&opened.name, opened.protocol, opened.role, TlsUse::Client);
        spec.shared_name.get_or_init(|| name.to_owned());
        self.listener_specs.push(spec);
    }

    /// A property's value for one listener: the prefixed one, else the broker's.
    pub(crate) fn listener_value(&self, listener: &str, name: &str) -> Option<&str> {
        self.prefixed_value(listener, name)
            .or_else(|| self.value(name))
    }

    /// Loads the key stores, trust stores and JAAS settings of all listeners, for this configuration and its clones.
    ///
    /// # Errors
    /// A message that names the listener and the property at fault.
    pub fn load_security(&self) -> Result<(), String> {
        let for_clients = &self.listener_specs[..self.listeners.len()];
        let can_serve_alone = self.is_broker()
            && self.controllers == Controllers::Own
            && for_clients
                .iter()
                .all(|spec| spec.protocol == SecurityProtocol::Plaintext);
        self.note_login_settings();
        for spec in self
            .listener_specs
            .iter()
            .filter(|spec| spec.credentials.get().is_none())
        {
            match self.load_credentials(spec) {
                Ok(credentials) => drop(spec.credentials.set(credentials)),
                Err(cause) if can_serve_alone && spec.role == ListenerRole::Controller => {
                    warn!(
                        "listener {} refuses all connections, so no broker can join: {cause}",
                        spec.name
                    );
                }
                Err(cause) => return Err(format!("listener {}: {cause}", spec.name)),
            }
        }
        Ok(())
    }

    fn load_credentials(&self, spec: &ListenerSpec) -> Result<Credentials, String> {
        // Apache Kafka may have left one among the dynamic settings.
        let default_builder =
            super::broker_property(PRINCIPAL_BUILDER).and_then(|property| property.default);
        if let Some(class) = self.listener_value(&spec.name, PRINCIPAL_BUILDER)
            && Some(class.trim()) != default_builder
        {
            return Err(format!(
                "{PRINCIPAL_BUILDER}: the Java class {class} is not supported"
            ));
        }
        let mut credentials = Credentials::default();
        if spec.protocol.uses_tls() {
            let settings = self.tls_settings(spec)?;
            let tls = match spec.role {
                ListenerRole::Controller => ReloadableTls::between_nodes(settings, spec.usage),
                _ => ReloadableTls::new(settings, spec.usage),
            };
            credentials.tls.insert(tls).refresh()?;
        }
        let logins = self.load_logins(spec, None)?;
        credentials.sasl_server = logins.server;
        credentials.set_sasl_client(logins.client);
        Ok(credentials)
    }

    /// This configuration with the references in a listener's dynamic secrets resolved (KIP-421). Other values stay as
    /// they are: error messages quote them, which would reveal any file to the client that sets them.
    pub(super) fn resolve_dynamic_secrets(
        &self,
        spec: &ListenerSpec,
    ) -> Result<Cow<'_, Self>, String> {
        let prefix = prefixed(&spec.name, "");
        let mut resolved = Cow::Borrowed(self);
        for (name, value) in &self.own {
            if name.starts_with(&prefix)
                && listener_property(name).is_some_and(|property| property.is_sensitive())
                && let Some(secret) =
                    providers::fill_in(value, &|key| self.value(key), &self.outside)
                        .map_err(|cause| format!("{name}: {cause}"))?
            {
                resolved.to_mut().own.insert(name.clone(), secret);
            }
        }
        Ok(resolved)
    }

    /// Checks that the running TLS listeners can change to the settings of `next`.
    pub(super) fn validate_tls_change(&self, next: &BrokerConfig) -> Result<(), String> {
        for spec in &self.listener_specs {
            let Some(tls) = spec.tls() else { continue };
            let settings = next.tls_settings(spec);
            if settings != self.tls_settings(spec) {
                settings
                    .and_then(|settings| tls.validate(settings))
                    .map_err(|cause| {
                        format!("Invalid TLS settings for listener {}: {cause}", spec.name)
                    })?;
            }
        }
        Ok(())
    }

    pub(super) fn requires_certificate(&self, spec: &ListenerSpec) -> bool {
        self.tls_settings(spec)
            .is_ok_and(|settings| settings.requires_client_certificate())
    }
}

#[doc(hidden)]
impl BrokerConfig {
    /// Every listener that this node opens or connects to.
    pub fn listener_specs(&self) -> &[Arc<ListenerSpec>] {
        &self.listener_specs
    }

    /// The names of the static properties that only one of the two has, or whose values differ.
    pub fn static_differences<'a>(
        &'a self,
        other: &'a BrokerConfig,
    ) -> impl Iterator<Item = &'a str> {
        let changed =
            (self.set.iter()).filter(|(name, value)| other.set.get(*name) != Some(*value));
        let added = (other.set.iter()).filter(|(name, _)| !self.set.contains_key(*name));
        changed.chain(added).map(|(name, _)| name.as_str())
    }

    /// Whether both have the same static and dynamic properties.
    pub fn has_settings_of(&self, other: &BrokerConfig) -> bool {
        self.set == other.set && self.has_dynamic(&other.cluster, &other.own)
    }

    /// This configuration as it was before [`load_security`](Self::load_security). It shares no credentials with this one.
    pub fn without_credentials(&self) -> BrokerConfig {
        let specs = self.listener_specs.iter().map(|spec| {
            let unloaded = ListenerSpec::new(&spec.name, spec.protocol, spec.role, spec.usage);
            if let Some(name) = spec.shared_name.get() {
                unloaded.shared_name.get_or_init(|| name.clone());
            }
            unloaded
        });
        BrokerConfig {
            listener_specs: specs.collect(),
            shared_security: Arc::default(),
            ..self.clone()
        }
    }

    /// [`load_security`](Self::load_security) as in a new process, which has no Kerberos tickets.
    pub fn load_security_apart(&self) -> Result<(), String> {
        self.load_security()?;
        for credentials in self
            .listener_specs
            .iter()
            .filter_map(|it| it.credentials.get())
        {
            let login = credentials.sasl_client().map(|it| it.without_tickets());
            credentials.set_sasl_client(login.transpose()?);
        }
        Ok(())
    }

    /// The listener with this role by which this node connects to others, else the first.
    pub fn listener_with_role(&self, role: ListenerRole) -> Option<&Arc<ListenerSpec>> {
        let specs = self.listener_specs.iter().filter(|spec| spec.role == role);
        specs.min_by_key(|spec| spec.usage == TlsUse::Server)
    }

    /// The value of `listener.name.LISTENER.NAME`.
    pub fn prefixed_value(&self, listener: &str, name: &str) -> Option<&str> {
        self.value(&prefixed(listener, name))
    }

    /// The `ssl.*` settings of a listener.
    pub fn tls_settings(&self, spec: &ListenerSpec) -> Result<TlsSettings, String> {
        // KIP-684: a listener with passwords asks for certificates only if its own setting says so.
        let has_passwords = spec.protocol.uses_sasl() || spec.role == ListenerRole::Metrics;
        let resolved = self.resolve_dynamic_secrets(spec)?;
        TlsSettings::from_properties(&|name| {
            let value = match name {
                "ssl.client.auth" if has_passwords => self.prefixed_value(&spec.name, name),
                // SASL names the user, so a certificate need not match any rule.
                "ssl.principal.mapping.rules" if has_passwords => None,
                _ => resolved.listener_value(&spec.name, name),
            };
            value.map(str::to_owned)
        })
    }

    /// How this broker connects to the inter-broker listener as a client, also if it is alone and has never needed to.
    /// It reads files.
    pub fn own_client_security(&self) -> Result<ClientSecurity, String> {
        let spec = self.listener_with_role(ListenerRole::InterBroker);
        let spec = spec.ok_or("this node has no inter-broker listener")?;
        let connector = |tls: &ReloadableTls| {
            if spec.usage == TlsUse::Server && !self.requires_certificate(spec) {
                tls.anonymous_connector()
            } else {
                TlsConnector::new(&self.tls_settings(spec)?)
            }
        };
        let mut sasl = spec.credentials()?.sasl_client();
        if spec.protocol.uses_sasl() && sasl.is_none() {
            const MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
            let resolved = self.resolve_dynamic_secrets(spec)?;
            let lookup = |name: &str| resolved.value(name).map(str::to_owned);
            let mechanism = self.value(MECHANISM).unwrap_or_default();
            let login =
                sasl::ClientConfig::for_broker_with_kerberos(&spec.name, mechanism, &lookup);
            sasl = Some(login.map_err(|error| format!("{MECHANISM}={mechanism}: {error}"))?);
        }
        Ok(ClientSecurity {
            tls: spec.tls().map(connector).transpose()?,
            sasl,
        })
    }

    /// `sasl.server.max.receive.size` of a listener.
    pub fn sasl_frame_bytes_max(&self, spec: &ListenerSpec) -> usize {
        let value = self.listener_value(&spec.name, "sasl.server.max.receive.size");
        value
            .and_then(|bytes| bytes.trim().parse().ok())
            .unwrap_or(0)
    }

    pub fn login_timeout_us(&self) -> u64 {
        self.number::<u64>("millstream.login.timeout.ms") * 1000
    }

    pub fn tls_records_per_key(&self) -> u64 {
        self.number("millstream.ssl.key.update.records")
    }

    /// Sets where [`wake_security_reloader`](Self::wake_security_reloader) sends to.
    pub fn set_security_reloader(&self, wake: SyncSender<()>) {
        self.shared_security.reloader.get_or_init(|| wake);
    }

    /// Has changed dynamic settings applied to the listeners, off the shard.
    pub fn wake_security_reloader(&self) {
        if let Some(reloader) = self.shared_security.reloader.get() {
            // A full channel means that a reload is already due.
            let _ = reloader.try_send(());
        }
    }

    /// One warning for each listener beyond loopback that lacks encryption or authentication.
    pub fn exposure_warnings(&self) -> Vec<String> {
        let opened = self
            .listeners
            .iter()
            .chain(&self.controller_listeners)
            .zip(&self.listener_specs);
        let mut warnings = Vec::new();
        for (listener, spec) in opened.filter(|(listener, _)| !is_loopback(&listener.host)) {
            let (lack, remedy) = match spec.protocol {
                SecurityProtocol::Plaintext => (
                    "encryption or authentication",
                    "bind it to 127.0.0.1 or use SASL_SSL",
                ),
                SecurityProtocol::SaslPlaintext => ("encryption", "use SASL_SSL"),
                SecurityProtocol::Ssl if !self.requires_certificate(spec) => (
                    "authentication",
                    "set ssl.client.auth=required or use SASL_SSL",
                ),
                SecurityProtocol::Ssl | SecurityProtocol::SaslSsl => continue,
            };
            warnings.push(format!("listener {listener} is open to the network without {lack}: {remedy} (docs/security.md)"));
        }
        if let Some(address) = self
            .metrics_listener
            .as_ref()
            .filter(|address| !is_loopback(&address.host))
            && self.metrics_login().is_none()
            && !self
                .listener_with_role(ListenerRole::Metrics)
                .is_some_and(|spec| self.requires_certificate(spec))
        {
            let shown = match self.authorizer {
                Some(_) => "pseudonyms instead of topic and group names",
                None => "topic and group names",
            };
            warnings.push(format!(
                "the metrics listener {address} is open to the network without authentication and shows {shown}: \
                 set millstream.metrics.password and millstream.metrics.ssl.enable (docs/security.md)"
            ));
        }
        warnings.extend(self.registry_exposure());
        warnings
    }

    /// The user name and password that the metrics listener demands.
    pub fn metrics_login(&self) -> Option<(&str, &str)> {
        Some((
            self.value("millstream.metrics.username")?.trim(),
            self.value(METRICS_PASSWORD)?.trim(),
        ))
    }
}
