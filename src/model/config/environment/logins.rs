//! The SASL logins of Bitnami's image: each listener's JAAS setting, and the SCRAM users of a new cluster.
//!
//! The image gives an account without a password a public one. Here such an account stops the start.

use super::bitnami;
use super::translation::Translation;
use crate::config::load::Note;
use crate::config::quorum::has_role;
use crate::sorted::SortedMap;
use millstream_auth::sasl::jaas::{self, LoginModule};
use millstream_auth::sasl::{ClientConfig, Mechanism};
use millstream_formats::internal::ColdCollect;
use std::collections::BTreeMap;
use std::path::Path;

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const DEFAULT_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";
const GENERATED_JAAS_FILES: [&str; 2] = [
    "/opt/bitnami/kafka/config/kafka_jaas.conf",
    "/opt/bitnami/kafka/conf/kafka_jaas.conf",
];

/// Who logs in at a listener.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Client,
    Broker,
    Controller,
}

impl Role {
    /// The variables for the users and for their passwords, in the order of precedence.
    fn variables(self) -> [&'static [&'static str]; 2] {
        match self {
            Role::Client => [
                &["KAFKA_BROKER_USER", "KAFKA_CLIENT_USERS"],
                &["KAFKA_BROKER_PASSWORD", "KAFKA_CLIENT_PASSWORDS"],
            ],
            Role::Broker => [
                &["KAFKA_INTER_BROKER_USER"],
                &["KAFKA_INTER_BROKER_PASSWORD"],
            ],
            Role::Controller => [&["KAFKA_CONTROLLER_USER"], &["KAFKA_CONTROLLER_PASSWORD"]],
        }
    }

    fn mechanism_property(self) -> &'static str {
        match self {
            Role::Client => MECHANISMS,
            Role::Broker => "sasl.mechanism.inter.broker.protocol",
            Role::Controller => "sasl.mechanism.controller.protocol",
        }
    }
}

/// The users of one role with their passwords.
#[derive(Clone, Default)]
struct Accounts {
    passwords: Vec<(String, String)>,
    /// A variable that gives them; `None` if there are none.
    variable: Option<String>,
}

struct Logins<'t, 'a> {
    translation: &'t mut Translation<'a>,
    /// Whether a JAAS file or setting provides accounts.
    has_own_accounts: bool,
    /// Those that have been asked for so far.
    accounts: SortedMap<Role, Accounts>,
}

/// Configures the SASL listeners, and returns the SCRAM users.
pub(super) fn apply(translation: &mut Translation<'_>) -> Result<Vec<ClientConfig>, String> {
    let listeners = sasl_listeners(translation);
    // A dedicated controller creates the users of the brokers' listeners.
    if listeners.is_empty()
        && (has_role(&translation.settings, "broker") || !is_given(translation, Role::Client))
    {
        return Ok(Vec::new());
    }
    if !listeners.is_empty() {
        translation.supply(MECHANISMS, DEFAULT_MECHANISMS, None);
    }
    for (listener, _) in listeners.iter().filter(|it| it.1 == Role::Controller) {
        let settings = &translation.settings;
        if let Some(mechanism) = settings.explicit(Role::Controller.mechanism_property()) {
            let mechanism = mechanism.to_owned();
            let property = format!("listener.name.{listener}.{MECHANISMS}");
            translation.supply(&property, &mechanism, None);
        }
    }
    let has_file = apply_jaas_file(translation)? || names_own_jaas_file(translation)?;
    let has_setting = (translation.settings.iter()).any(|it| it.0.ends_with(".sasl.jaas.config"));
    let mut logins = Logins {
        has_own_accounts: has_file || has_setting,
        translation,
        accounts: SortedMap::new(),
    };
    if !has_file {
        for (listener, role) in &listeners {
            logins.configure(listener, *role)?;
        }
    }
    logins.scram_users()
}

/// Whether `KAFKA_OPTS` names a JAAS file of the user's. Older images write theirs from the variables, so compose files
/// name its path without mounting anything there.
fn names_own_jaas_file(translation: &Translation<'_>) -> Result<bool, String> {
    match translation.variables.jaas_file.as_deref() {
        Some(path) if GENERATED_JAAS_FILES.contains(&path) => {
            Ok(translation.read_optional(Path::new(path))?.is_some())
        }
        path => Ok(path.is_some()),
    }
}

/// Turns a mounted `kafka_jaas.conf` into the listeners' JAAS settings. Returns whether there is one.
pub(super) fn apply_jaas_file(translation: &mut Translation<'_>) -> Result<bool, String> {
    let listeners = sasl_listeners(translation);
    if listeners.is_empty() {
        return Ok(false);
    }
    let Some((path, bytes)) = bitnami::find(translation, "kafka_jaas.conf")? else {
        return Ok(false);
    };
    let sections = jaas::parse_file(&String::from_utf8_lossy(&bytes))
        .map_err(|error| format!("{path}: {error}"))?;
    for (listener, _) in listeners {
        let modules = (sections.get(&format!("{listener}.KafkaServer")))
            .or_else(|| sections.get("KafkaServer"))
            .ok_or_else(|| format!("{path} has no KafkaServer section for listener {listener}"))?;
        for module in modules {
            check_module(module).map_err(|cause| format!("{path}: {cause}"))?;
        }
        for mechanism in enabled_mechanisms(translation, &listener) {
            let text = render(mechanism, &options_for(mechanism, modules));
            translation.supply(&jaas_property(&listener, mechanism), &text, None);
        }
    }
    let line = format!("applying {path}");
    translation.notes.push(Note::Info(line));
    Ok(true)
}

impl Logins<'_, '_> {
    fn configure(&mut self, listener: &str, role: Role) -> Result<(), String> {
        for mechanism in enabled_mechanisms(self.translation, listener) {
            let property = jaas_property(listener, mechanism);
            let is_set = self.translation.settings.explicit(&property).is_some();
            if mechanism == Mechanism::OAuthBearer || is_set && !is_given(self.translation, role) {
                continue;
            }
            if role == Role::Client && !self.has_own_accounts && !is_given(self.translation, role) {
                return Err(self.missing_password(role));
            }
            let mut options = BTreeMap::new();
            let mut variable = None;
            // Clients may also use the inter-broker listener.
            let roles = match role {
                Role::Broker => &[Role::Client, Role::Broker][..],
                _ => &[role],
            };
            for &role in roles {
                let accounts = self.accounts(role)?;
                variable = accounts.variable.or(variable);
                for (user, password) in accounts.passwords {
                    if role != Role::Client {
                        options.insert("username".to_owned(), user.clone());
                        options.insert("password".to_owned(), password.clone());
                    }
                    if mechanism == Mechanism::Plain {
                        options.insert(format!("user_{user}"), password);
                    }
                }
            }
            let text = render(mechanism, &options);
            (self.translation).supply(&property, &text, variable.as_deref());
        }
        Ok(())
    }

    fn scram_users(&mut self) -> Result<Vec<ClientConfig>, String> {
        let mut users = SortedMap::new();
        for role in [Role::Client, Role::Broker, Role::Controller] {
            let is_needed = is_given(self.translation, role)
                || self.accounts.contains_key(&role)
                || !self.has_own_accounts;
            let names = match self
                .translation
                .settings
                .explicit(role.mechanism_property())
            {
                None if role == Role::Client => DEFAULT_MECHANISMS,
                names => names.unwrap_or_default(),
            };
            for mechanism in parse_mechanisms(names) {
                if is_needed && let Mechanism::Scram(scram) = mechanism {
                    for (user, password) in self.accounts(role)?.passwords {
                        let login = ClientConfig::with_password(mechanism, &user, &password);
                        users.insert((scram.id(), user), login);
                    }
                }
            }
        }
        Ok(users.into_values().flatten().collect())
    }

    fn accounts(&mut self, role: Role) -> Result<Accounts, String> {
        if !self.accounts.contains_key(&role) {
            let accounts = self.read_accounts(role)?;
            self.accounts.insert(role, accounts);
        }
        Ok(self.accounts[&role].clone())
    }

    fn missing_password(&self, role: Role) -> String {
        let [_, name] = role.variables().map(|keys| keys[keys.len() - 1]);
        let alternative = match self.translation.variables.has_bitnami_properties() {
            true => "",
            false => ", or remove Bitnami's variables for logins and TLS",
        };
        format!(
            "{name} is not set, and Bitnami's public default does not apply: set it{alternative}"
        )
    }

    fn read_accounts(&mut self, role: Role) -> Result<Accounts, String> {
        if role == Role::Client && !is_given(self.translation, role) {
            return Ok(Accounts::default());
        }
        let [users, passwords] = role
            .variables()
            .map(|keys| keys.iter().find_map(|key| self.translation.take(key)));
        let [users_name, _] = role.variables().map(|keys| keys[keys.len() - 1]);
        let passwords = passwords.ok_or_else(|| self.missing_password(role))?;
        let split = |text: &str| -> Vec<String> {
            let is_separator = |symbol: char| {
                role == Role::Client && (symbol.is_whitespace() || ",;".contains(symbol))
            };
            let words = text.split(is_separator).filter(|word| !word.is_empty());
            words.map(str::to_owned).collect()
        };
        let default_user = match role {
            Role::Controller => "controller_user",
            Role::Client | Role::Broker => "user",
        };
        let names = split(users.as_ref().map_or(default_user, |it| &it.value));
        let secrets = split(&passwords.value);
        if names.len() != secrets.len() {
            return Err(format!(
                "{} has {} users, but {} has {} passwords",
                users.as_ref().map_or(users_name, |it| &it.name),
                names.len(),
                passwords.name,
                secrets.len()
            ));
        }
        Ok(Accounts {
            passwords: names.into_iter().zip(secrets).collect(),
            variable: Some(passwords.name),
        })
    }
}

fn is_given(translation: &Translation<'_>, role: Role) -> bool {
    let mut keys = role.variables().into_iter().flatten();
    keys.any(|key| translation.variables.script.contains_key(*key))
}

/// Their names in lower case, as in the prefixes of properties.
fn sasl_listeners(translation: &Translation<'_>) -> Vec<(String, Role)> {
    let settings = &translation.settings;
    let inter_broker = (settings.explicit("inter.broker.listener.name"))
        .or(settings.explicit("security.inter.broker.protocol"))
        .unwrap_or("INTERNAL");
    let of_controllers = translation.list("controller.listener.names");
    let with_role = |name: String| {
        let role = if of_controllers
            .iter()
            .any(|it| it.eq_ignore_ascii_case(&name))
        {
            Role::Controller
        } else if inter_broker.trim().eq_ignore_ascii_case(&name) {
            Role::Broker
        } else {
            Role::Client
        };
        (name.to_ascii_lowercase(), role)
    };
    (translation.listeners().into_iter())
        .filter(|(_, protocol)| protocol.uses_sasl())
        .map(|(name, _)| with_role(name))
        .collect()
}

fn enabled_mechanisms(translation: &Translation<'_>, listener: &str) -> Vec<Mechanism> {
    let settings = &translation.settings;
    let own = settings.explicit(&format!("listener.name.{listener}.{MECHANISMS}"));
    parse_mechanisms(own.or(settings.get(MECHANISMS)).unwrap_or_default())
}

/// Unsupported names are refused when the listener is loaded.
fn parse_mechanisms(names: &str) -> Vec<Mechanism> {
    let is_named = |mechanism: &Mechanism| {
        (names.split(',')).any(|name| name.trim().eq_ignore_ascii_case(mechanism.name()))
    };
    Mechanism::ALL.into_iter().filter(is_named).collect()
}

fn jaas_property(listener: &str, mechanism: Mechanism) -> String {
    let mechanism = mechanism.name().to_ascii_lowercase();
    format!("listener.name.{listener}.{mechanism}.sasl.jaas.config")
}

fn module_class(mechanism: Mechanism) -> &'static str {
    match mechanism {
        Mechanism::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
        Mechanism::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule",
        Mechanism::OAuthBearer => {
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
        }
    }
}

fn check_module(module: &LoginModule) -> Result<(), &'static str> {
    if !(Mechanism::ALL.into_iter()).any(|mechanism| module.class == module_class(mechanism)) {
        return Err("only Kafka's login modules for PLAIN, SCRAM and OAUTHBEARER are supported");
    }
    if module.options.values().any(|value| value.contains("${")) {
        return Err("system properties are only expanded in the JAAS file that KAFKA_OPTS names");
    }
    Ok(())
}

/// As in Java, the first module that has an option wins, and any module may provide the node's own login.
fn options_for(mechanism: Mechanism, modules: &[LoginModule]) -> BTreeMap<String, String> {
    let is_own = |module: &&LoginModule| module.class == module_class(mechanism);
    let all = modules.iter().rev();
    let logins = (all.clone().flat_map(|module| &module.options))
        .filter(|(name, _)| ["username", "password"].contains(&name.as_str()));
    logins
        .chain(all.filter(is_own).flat_map(|module| &module.options))
        .map(|(name, value)| (name.clone(), value.clone()))
        .cold_collect()
}

fn render(mechanism: Mechanism, options: &BTreeMap<String, String>) -> String {
    let quote = |text: &str| {
        let text = text.replace('\\', "\\\\").replace('"', "\\\"");
        format!("\"{}\"", text.replace('\n', "\\n").replace('\r', "\\r"))
    };
    let options: String = options
        .iter()
        .map(|(name, value)| format!(" {}={}", quote(name), quote(value)))
        .collect();
    format!("{} required{options};", module_class(mechanism))
}
