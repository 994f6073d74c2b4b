//! The SASL logins of the listeners and their changes at run time, and the settings of delegation tokens.
//!
//! A change is validated by loading it, so that it cannot prevent the next start. The settings of OAUTHBEARER are
//! therefore fixed: loading them contacts the identity provider.

use super::BrokerConfig;
use super::dynamic::listener_property;
use super::security::{Credentials, ListenerRole, ListenerSpec, is_security_property};
use crate::sorted::SortedMap;
use millstream_auth::SecurityProtocol;
use millstream_auth::internal::{TokenHmac, kerberos, lock};
use millstream_auth::sasl::{ClientConfig, Mechanism, ScramCredential, ServerConfig, TokenKey};
use millstream_auth::tls::TlsUse;
use std::sync::Arc;
use std::{fmt, mem};

const JAAS: &str = "sasl.jaas.config";

/// Credentials by the mechanism's number and the user, as in the metadata.
pub type ScramUsers = SortedMap<(i8, String), ScramCredential>;

/// The SCRAM users that a voter's controller listeners accept until it has caught up.
#[derive(Default)]
pub struct InitialUsers {
    /// Its own login, which takes precedence over a stored credential.
    pub own: ScramUsers,
    /// Those of `kafka-storage format`, while it has no metadata at all.
    pub formatted: ScramUsers,
}

impl std::fmt::Debug for InitialUsers {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("InitialUsers")
    }
}

/// The `delegation.token.*` properties.
pub struct TokenConfig {
    pub key: TokenKey,
    /// The default and the longest period of one renewal.
    pub renewal_ms: i64,
    pub lifetime_ms_max: i64,
}

/// The two ends of a listener's SASL on this node.
#[derive(Default)]
pub(super) struct Logins {
    pub(super) server: Option<ServerConfig>,
    pub(super) client: Option<ClientConfig>,
}

/// A broker's dynamic settings of SASL, and of the config providers that they may refer to.
#[derive(Default, PartialEq)]
pub(super) struct LoginSettings(Vec<(String, String)>);

impl fmt::Debug for LoginSettings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.0.iter().map(|(name, _)| name);
        formatter.debug_list().entries(names).finish()
    }
}

impl BrokerConfig {
    /// Loads a listener's logins. With those that it is `running` with, the identity provider is not contacted.
    pub(super) fn load_logins(
        &self,
        spec: &ListenerSpec,
        running: Option<&Credentials>,
    ) -> Result<Logins, String> {
        let resolved = self.resolve_dynamic_secrets(spec)?;
        let lookup = |name: &str| resolved.value(name).map(str::to_owned);
        let mut logins = Logins::default();
        if spec.protocol.uses_sasl() && spec.usage != TlsUse::Client {
            logins.server = Some(
                match running.and_then(|running| running.sasl_server.as_ref()) {
                    Some(server) => server.successor(&spec.name, &lookup)?,
                    None => ServerConfig::load(&spec.name, &lookup)?,
                },
            );
        }
        if spec.protocol.uses_sasl() && spec.usage != TlsUse::Server {
            let property = match spec.role {
                ListenerRole::Controller => "sasl.mechanism.controller.protocol",
                _ => "sasl.mechanism.inter.broker.protocol",
            };
            let mechanism = self.value(property).unwrap_or_default().trim();
            let is_oauth = mechanism.eq_ignore_ascii_case(Mechanism::OAuthBearer.name());
            let client = match running.and_then(Credentials::sasl_client) {
                Some(client) if is_oauth != uses_oauth(&client) => {
                    return Err(format!(
                        "{property}: a change from or to OAUTHBEARER needs a restart"
                    ));
                }
                Some(client) if is_oauth => client,
                _ => ClientConfig::for_broker_with_kerberos(&spec.name, mechanism, &lookup)
                    .map_err(|error| format!("{property}={mechanism}: {error}"))?,
            };
            if let Some(server) = &logins.server
                && !server.mechanism_names().contains(&client.mechanism_name())
            {
                return Err(format!(
                    "{property}={mechanism} must be included in sasl.enabled.mechanisms"
                ));
            }
            logins.client = Some(client);
        }
        Ok(logins)
    }

    /// Checks that the running listeners can change to the login settings of `next`.
    pub(super) fn validate_login_change(&self, next: &BrokerConfig) -> Result<(), String> {
        let is_plaintext = |spec: &Arc<ListenerSpec>| spec.protocol == SecurityProtocol::Plaintext;
        if self.listener_specs.iter().all(is_plaintext) {
            return Ok(());
        }
        for (name, value) in &next.own {
            if self.own.get(name) != Some(value) && self.is_read_at_start_only(name) {
                return Err(format!(
                    "{name} cannot be changed while the broker runs: set it in server.properties and restart"
                ));
            }
        }
        if self.login_settings() == next.login_settings() {
            return Ok(());
        }
        let mut changes = Vec::new();
        for (spec, running) in self.sasl_listeners() {
            let logins = next.load_logins(spec, Some(running)).map_err(|cause| {
                format!("Invalid SASL settings for listener {}: {cause}", spec.name)
            })?;
            changes.push((&spec.name, running, logins));
        }
        // The nodes of a cluster usually share one login. A controller listener has one entry for each direction.
        for (name, accepting, next_accepting) in &changes {
            for (_, connecting, next_connecting) in changes.iter().filter(|other| other.0 == *name)
            {
                if let (Some(server), Some(client)) =
                    (&accepting.sasl_server, connecting.sasl_client())
                    && let (Some(next_server), Some(next_client)) =
                        (&next_accepting.server, &next_connecting.client)
                    && let Some(cause) = self.lockout((server, &client), (next_server, next_client))
                {
                    return Err(format!(
                        "Invalid SASL settings for listener {name}: {cause}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Why a change of a listener's two ends would keep the nodes from using it. It could not be undone on a node that
    /// has restarted with it.
    fn lockout(
        &self,
        (server, client): (&ServerConfig, &ClientConfig),
        (next_server, next_client): (&ServerConfig, &ClientConfig),
    ) -> Option<String> {
        if !server.rejects(client) && next_server.rejects(next_client) {
            return Some("it would reject this node's own login".to_owned());
        }
        let user = next_server.kerberos_user(next_client)?;
        let (principal, authorizer) = (format!("User:{user}"), self.authorizer.as_ref()?);
        let is_unchanged = server.kerberos_user(client) == Some(user);
        (!is_unchanged && !authorizer.super_users.contains(&principal)).then(|| {
            format!("this node would log in as {principal}: first add that to super.users")
        })
    }

    fn is_read_at_start_only(&self, name: &str) -> bool {
        let base = base_name(name);
        if !is_login_setting(name) {
            return is_security_property(base) && !base.starts_with("ssl.");
        }
        let affects_oauth = base.starts_with("sasl.oauthbearer.")
            || base.starts_with("sasl.login.")
            || (name.contains(".oauthbearer.") && base.starts_with("sasl."));
        affects_oauth
            && self.sasl_listeners().any(|(_, running)| {
                let mut accepted = running
                    .sasl_server
                    .iter()
                    .flat_map(ServerConfig::mechanisms);
                accepted.any(|used| used == Mechanism::OAuthBearer)
                    || running.sasl_client().as_ref().is_some_and(uses_oauth)
            })
    }

    /// Records that the logins are loaded from this configuration. Returns whether their settings have changed.
    pub(super) fn note_login_settings(&self) -> bool {
        let mut noted = lock(&self.shared_security.login_settings);
        mem::replace(&mut *noted, self.login_settings()) != *noted
    }

    fn login_settings(&self) -> LoginSettings {
        let dynamic = self.own.iter().chain(self.cluster.iter());
        let settings = dynamic
            .filter(|(name, _)| is_login_setting(name) || name.starts_with("config.providers"));
        LoginSettings(
            settings
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
        )
    }

    fn sasl_listeners(&self) -> impl Iterator<Item = (&ListenerSpec, &Credentials)> {
        let specs = self
            .listener_specs
            .iter()
            .filter(|spec| spec.protocol.uses_sasl());
        specs.filter_map(|spec| Some((&**spec, spec.credentials().ok()?)))
    }
}

#[doc(hidden)]
impl BrokerConfig {
    /// Applies the dynamic SASL settings to the running listeners, if they have changed. It may read files.
    pub fn reload_logins(&self) {
        if !self.note_login_settings() {
            return;
        }
        for (spec, running) in self.sasl_listeners() {
            match self.load_logins(spec, Some(running)) {
                Ok(Logins { server, client }) => {
                    if let (Some(running), Some(next)) = (&running.sasl_server, &server) {
                        running.replace(next);
                    }
                    running.set_sasl_client(client);
                    info!("reloaded the SASL settings of listener {}", spec.name);
                }
                Err(cause) => {
                    warn!("listener {} keeps its SASL settings: {cause}", spec.name);
                }
            }
        }
        for name in self.own.keys().filter(|name| base_name(name) == JAAS) {
            let is_used =
                |mechanism| name.ends_with(&format!(".{mechanism}.{JAAS}").to_lowercase());
            if !mechanism_names().any(is_used) {
                warn!("{name:?} has no effect: set listener.name.NAME.MECHANISM.{JAAS}");
            }
        }
    }

    /// `None` unless this node is a voter that logs in to the others.
    pub fn initial_users(&self) -> Option<&InitialUsers> {
        self.shared_security.initial_users.get()
    }

    pub fn set_initial_users(&self, users: InitialUsers) {
        self.shared_security.initial_users.get_or_init(|| users);
    }

    /// `None` if delegation tokens are disabled.
    pub fn delegation_tokens(&self) -> Option<TokenConfig> {
        Some(TokenConfig {
            key: TokenKey::new(self.value("delegation.token.secret.key")?)?,
            renewal_ms: self.number("delegation.token.expiry.time.ms"),
            lifetime_ms_max: self.number("delegation.token.max.lifetime.ms"),
        })
    }

    /// The HMACs of the tokens with these ascending ids; `None` if delegation tokens are disabled.
    pub fn token_hmacs<'a>(
        &self,
        ids: impl Iterator<Item = &'a String>,
    ) -> Option<Arc<[Arc<TokenHmac>]>> {
        let ids: Vec<&str> = ids.map(String::as_str).collect();
        let key = self.delegation_tokens()?.key;
        Some(self.shared_security.token_hmacs.of(&key, &ids))
    }

    pub fn tokens_per_user_max(&self) -> usize {
        self.number("millstream.delegation.token.max.per.user")
    }

    pub fn tokens_max(&self) -> usize {
        self.number("millstream.delegation.token.max.total")
    }

    pub fn token_expiry_check_interval_ms(&self) -> u64 {
        self.number("delegation.token.expiry.check.interval.ms")
    }

    pub fn failed_authentication_delay_ms(&self) -> u64 {
        self.number("connection.failed.authentication.delay.ms")
    }
}

/// Every supported mechanism.
pub(super) fn mechanism_names() -> impl Iterator<Item = &'static str> {
    let names = Mechanism::ALL.into_iter().map(Mechanism::name);
    names.chain([kerberos::NAME])
}

fn uses_oauth(client: &ClientConfig) -> bool {
    client.mechanism_name() == Mechanism::OAuthBearer.name()
}

/// The name without the prefixes of a listener and a mechanism.
fn base_name(name: &str) -> &str {
    listener_property(name).map_or(name, |property| property.name)
}

fn is_login_setting(name: &str) -> bool {
    let base = base_name(name);
    base.starts_with("sasl.") || base == "connections.max.reauth.ms"
}
