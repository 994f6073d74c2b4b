//! Finds the SASL properties and the JAAS login modules that apply to a listener and mechanism, or to a client.

use super::jaas::{self, LoginModule};
use super::{ConfigError, Mechanism, oauth};
use std::str::FromStr;
use std::time::Duration;

/// The package of the classes that Kafka ships.
const PACKAGE: &str = "org.apache.kafka.common.security.";
const JAAS_FILE_PROPERTY: &str = "java.security.auth.login.config";
pub(super) const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// Whether a login may come from the process's JAAS file, which `KAFKA_OPTS` names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum JaasFile {
    Read,
    Ignored,
}

/// A view of the properties in which the most specific prefix wins.
pub(super) struct Settings<'a> {
    lookup: &'a dyn Fn(&str) -> Option<String>,
    /// In lower case; `None` for a client.
    listener: Option<String>,
    /// Most specific first: those of the mechanism and of the listener, if any, and the empty one.
    prefixes: Vec<String>,
    jaas_file: JaasFile,
}

impl<'a> Settings<'a> {
    pub(super) fn client(lookup: &'a dyn Fn(&str) -> Option<String>, jaas_file: JaasFile) -> Self {
        Settings {
            lookup,
            listener: None,
            prefixes: vec![String::new()],
            jaas_file,
        }
    }

    pub(super) fn listener(
        lookup: &'a dyn Fn(&str) -> Option<String>,
        listener: &str,
        mechanism: Option<&str>,
    ) -> Self {
        let listener = listener.to_lowercase();
        let prefix = format!("listener.name.{listener}.");
        let specific = mechanism.map(|mechanism| format!("{prefix}{mechanism}.").to_lowercase());
        let prefixes = specific
            .into_iter()
            .chain([prefix, String::new()])
            .collect();
        Settings {
            lookup,
            listener: Some(listener),
            prefixes,
            jaas_file: JaasFile::Read,
        }
    }

    pub(super) fn is_broker(&self) -> bool {
        self.listener.is_some()
    }

    pub(super) fn jaas_file(&self) -> JaasFile {
        self.jaas_file
    }

    /// `connections.max.reauth.ms`, if it sets a limit.
    pub(super) fn session_lifetime_ms_max(&self) -> Result<Option<i64>, ConfigError> {
        let lifetime_ms = self.parse("connections.max.reauth.ms", 0)?;
        Ok((lifetime_ms > 0).then_some(lifetime_ms))
    }

    /// Refuses a class of the user's for the login.
    pub(super) fn require_built_in_login(&self) -> Result<(), ConfigError> {
        let logins = [
            "authenticator.DefaultLogin",
            "kerberos.KerberosLogin",
            oauth::LOGIN,
        ];
        self.require_built_in("sasl.login.class", &logins)?;
        self.require_built_in("sasl.login.callback.handler.class", oauth::LOGIN_HANDLERS)
    }

    /// The trimmed value, unless it is blank.
    pub(super) fn get(&self, key: &str) -> Option<String> {
        let value = self.get_untrimmed(key)?;
        Some(value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// The value, even if it is blank.
    pub(super) fn get_untrimmed(&self, key: &str) -> Option<String> {
        let lookup = |prefix: &String| (self.lookup)(&format!("{prefix}{key}"));
        let prefixes = match &self.prefixes[..] {
            // Kafka ignores such a line, so applying it could give a client another user's name.
            [of_mechanism, others @ ..]
                if others.len() == 2 && key.starts_with("sasl.kerberos.") =>
            {
                if lookup(of_mechanism).is_some() {
                    let remedy = format!("{}{key}", others[0]);
                    tracing::warn!("{of_mechanism}{key} has no effect, as in Kafka: set {remedy}");
                }
                others
            }
            all => all,
        };
        prefixes.iter().find_map(lookup)
    }

    pub(super) fn list(&self, key: &str) -> Vec<String> {
        let value = self.get(key).unwrap_or_default();
        let items = value
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty());
        items.map(str::to_owned).collect()
    }

    /// Parses a number or a boolean.
    pub(super) fn parse<T: FromStr>(&self, key: &str, default: T) -> Result<T, ConfigError> {
        let Some(value) = self.get(key) else {
            return Ok(default);
        };
        let parsed = value.to_ascii_lowercase().parse();
        parsed.map_err(|_| ConfigError(format!("{key}: invalid value {value:?}")))
    }

    pub(super) fn duration(&self, key: &str, default_ms: u64) -> Result<Duration, ConfigError> {
        self.parse(key, default_ms).map(Duration::from_millis)
    }

    /// Refuses a Java class other than those whose behaviour is built in: ignoring it would change who gets in.
    pub(super) fn require_built_in(&self, key: &str, built_in: &[&str]) -> Result<(), ConfigError> {
        match self.get(key) {
            Some(class)
                if !class
                    .strip_prefix(PACKAGE)
                    .is_some_and(|name| built_in.contains(&name)) =>
            {
                Err(ConfigError(format!(
                    "{key}: the class {class} is not supported"
                )))
            }
            _ => Ok(()),
        }
    }

    /// The full name of the JAAS property. Like Kafka, a broker ignores it without both prefixes.
    pub(super) fn jaas_property(&self) -> String {
        format!("{}sasl.jaas.config", self.prefixes[0])
    }

    /// Where [`Settings::login_modules`] looks, for error messages.
    pub(super) fn login_locations(&self) -> String {
        let property = self.jaas_property();
        match self.jaas_file {
            JaasFile::Read => format!("{property} or in the JAAS file named in KAFKA_OPTS"),
            JaasFile::Ignored => format!("{property}; the broker's JAAS file is not used"),
        }
    }

    /// The modules of the JAAS property, else those of the file named in `KAFKA_OPTS`, else none.
    pub(super) fn login_modules(&self) -> Result<Vec<LoginModule>, ConfigError> {
        let property = self.jaas_property();
        let modules = match (self.lookup)(&property).filter(|text| !text.trim().is_empty()) {
            Some(text) => {
                let module = jaas::parse_property(&text);
                vec![module.map_err(|error| ConfigError(format!("{property}: {error}")))?]
            }
            None if self.jaas_file == JaasFile::Ignored => Vec::new(),
            None => self.modules_from_file(&std::env::var("KAFKA_OPTS").unwrap_or_default())?,
        };
        for module in &modules {
            let known = Mechanism::ALL
                .iter()
                .any(|mechanism| module.implements(*mechanism));
            if !known && module.class != KERBEROS_MODULE {
                // Any other first word may be a secret.
                let is_class = module.class.contains('.') && module.class.ends_with("Module");
                let class = if is_class { &module.class } else { "class" };
                return Err(ConfigError(format!(
                    "the JAAS login module {class} is not supported"
                )));
            }
        }
        Ok(modules)
    }

    fn modules_from_file(&self, java_options: &str) -> Result<Vec<LoginModule>, ConfigError> {
        let Some(location) = system_property(java_options, JAAS_FILE_PROPERTY) else {
            return Ok(Vec::new());
        };
        // A second `=` tells Java to read no other file.
        let path = location.trim_start_matches('=');
        let path = path.strip_prefix("file:").unwrap_or(path);
        let failed =
            |cause: String| ConfigError(format!("JAAS file {path} (named in KAFKA_OPTS): {cause}"));
        let bytes = std::fs::read(path).map_err(|error| failed(error.to_string()))?;
        let mut sections = jaas::parse_file(&String::from_utf8_lossy(&bytes))
            .map_err(|error| failed(error.to_string()))?;
        sections.retain(|_, modules| !modules.is_empty());
        let section = match &self.listener {
            Some(listener) => sections
                .remove(&format!("{listener}.KafkaServer"))
                .or_else(|| sections.remove("KafkaServer")),
            None => sections.remove("KafkaClient"),
        };
        let mut modules = section.unwrap_or_default();
        for (name, value) in modules.iter_mut().flat_map(|module| &mut module.options) {
            *value = expand(value, java_options).ok_or_else(|| {
                failed(format!(
                    "{name} refers to a system property that KAFKA_OPTS does not set"
                ))
            })?;
        }
        Ok(modules)
    }
}

impl LoginModule {
    pub(super) fn implements(&self, mechanism: Mechanism) -> bool {
        self.class.strip_prefix(PACKAGE)
            == Some(match mechanism {
                Mechanism::Plain => "plain.PlainLoginModule",
                Mechanism::Scram(_) => "scram.ScramLoginModule",
                Mechanism::OAuthBearer => "oauthbearer.OAuthBearerLoginModule",
            })
    }
}

/// The last `-Dname=value` among the options, which Kafka's scripts split at white space.
pub(super) fn system_property<'a>(java_options: &'a str, name: &str) -> Option<&'a str> {
    let mut options = java_options.split_whitespace().rev();
    options.find_map(|option| {
        option
            .strip_prefix("-D")?
            .strip_prefix(name)?
            .strip_prefix('=')
    })
}

/// Replaces each `${name}` with its system property, as Java does in JAAS files.
fn expand(mut value: &str, java_options: &str) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, reference)) = value.split_once("${")
        && let Some((name, after)) = reference.split_once('}')
    {
        expanded.push_str(before);
        expanded.push_str(if name == "/" {
            name
        } else {
            system_property(java_options, name)?
        });
        value = after;
    }
    Some(expanded + value)
}
