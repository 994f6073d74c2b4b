//! `--command-config`: a Kafka client's properties file.
//!
//! A key counts as applied when a command has read it. The others are named in one warning before the first connection,
//! so a command reads its properties before it connects. No message has a value, which may be a secret.

use super::librdkafka;
use super::options::address;
use crate::failure::{Failure, warn};
use crate::machine;
use millstream::internal::ClientFile;
use millstream_client::ClientSecurity;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::Read;
use std::sync::{Arc, Mutex, MutexGuard, Once, OnceLock, PoisonError};

/// Far more than a file with inline PEM certificates needs.
const FILE_BYTES_MAX: u64 = 16 << 20;
pub(super) const SERVERS: &str = "bootstrap.servers";
/// TLS settings that are parsed for a client too, but only affect a listener.
const LISTENER_PROPERTIES: [&str; 4] = [
    "ssl.client.auth",
    "ssl.principal.mapping.rules",
    "ssl.allow.dn.changes",
    "ssl.allow.san.changes",
];

/// Clones share what has been read and reported.
#[derive(Clone)]
pub(super) struct CommandConfig(Arc<Contents>);

struct Contents {
    path: String,
    /// By Java's names.
    properties: BTreeMap<String, String>,
    /// As written, in the order of the file.
    keys: Vec<Key>,
    warnings: Vec<(usize, String)>,
    applied: Mutex<BTreeSet<String>>,
    reported: Once,
    /// Loaded once, for the first connection: it reads key stores and may fetch an OAuth token.
    security: OnceLock<Result<ClientSecurity, String>>,
}

struct Key {
    /// What messages call it.
    label: String,
    /// The property that it sets.
    property: String,
}

impl CommandConfig {
    pub(super) fn read(path: &str) -> Result<CommandConfig, String> {
        let mut bytes = Vec::new();
        let read =
            File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        if read.map_err(|error| error.to_string())? as u64 == FILE_BYTES_MAX {
            return Err("too large for a properties file".into());
        }
        CommandConfig::parse(path, &bytes)
    }

    pub(super) fn parse(path: &str, bytes: &[u8]) -> Result<CommandConfig, String> {
        let ClientFile {
            mut properties,
            lines,
            warnings,
        } = ClientFile::parse(bytes, &machine::this().outside)?;
        let mut written: Vec<(usize, String, String)> = lines
            .into_iter()
            .map(|(key, line)| (line, label(&key, &properties[&key], line), key))
            .collect();
        written.sort_unstable();
        let translated = librdkafka::translate(&mut properties)?;
        let keys = written.into_iter().map(|(_, label, key)| Key {
            label,
            property: translated
                .get(key.as_str())
                .map_or(key.clone(), |java| (*java).to_owned()),
        });
        Ok(CommandConfig::new(
            path,
            properties,
            keys.collect(),
            warnings,
        ))
    }

    /// Properties that come from no one file, and are not reported.
    pub(super) fn merged(properties: BTreeMap<String, String>) -> CommandConfig {
        CommandConfig::new("the client properties", properties, Vec::new(), Vec::new())
    }

    fn new(
        path: &str,
        properties: BTreeMap<String, String>,
        keys: Vec<Key>,
        warnings: Vec<(usize, String)>,
    ) -> CommandConfig {
        CommandConfig(Arc::new(Contents {
            path: path.to_owned(),
            properties,
            keys,
            warnings,
            applied: Mutex::default(),
            reported: Once::new(),
            security: OnceLock::new(),
        }))
    }

    /// All properties, without counting any as applied.
    pub(super) fn properties(&self) -> &BTreeMap<String, String> {
        &self.0.properties
    }

    /// A property, which counts as applied.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        if !LISTENER_PROPERTIES.contains(&name) {
            self.applied().insert(name.to_owned());
        }
        self.0.properties.get(name).cloned()
    }

    fn applied(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0
            .applied
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The bootstrap servers; none only if no key seems meant to name any.
    pub(super) fn servers(&self) -> Result<Vec<String>, Failure> {
        let refuse = |key: &Key, why: &str| {
            let failure = Failure::new(format!("{}: {} {why}", self.0.path, key.label));
            Err(failure.advise(format!(
                "write {SERVERS}=host:port,... or use --bootstrap-server"
            )))
        };
        let mut keys = self.0.keys.iter();
        let Some(key) = keys.clone().find(|key| key.property == SERVERS) else {
            return match keys.find(|key| seems_to_name_servers(&key.property)) {
                Some(key) => refuse(key, "is not supported"),
                None => Ok(Vec::new()),
            };
        };
        match self.get(SERVERS).and_then(|list| parse_servers(&list)) {
            Some(servers) => Ok(servers),
            None => refuse(key, "is not a list of addresses"),
        }
    }

    pub(super) fn security(&self) -> Result<ClientSecurity, Failure> {
        let load = || ClientSecurity::from_properties(&|name| self.get(name));
        let security = self.0.security.get_or_init(load).clone();
        security
            .map_err(|error| Failure::new(format!("{}: {}", self.0.path, self.as_written(error))))
    }

    /// A message with the file's own names for the properties.
    fn as_written(&self, message: String) -> String {
        let set = self.0.keys.iter().filter(|key| {
            key.property.starts_with("ssl.") && self.0.properties.contains_key(&key.property)
        });
        let renamed = set.filter(|key| key.label.starts_with("ssl."));
        renamed.fold(message, |message, key| {
            message.replace(&key.property, &key.label)
        })
    }

    /// Prints the warnings, once.
    pub(super) fn report(&self) {
        self.0
            .reported
            .call_once(|| self.warnings().into_iter().for_each(warn));
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let path = &self.0.path;
        let lines = self.0.warnings.iter();
        let mut warnings: Vec<String> = lines
            .map(|(line, text)| format!("{path}:{line}: {text}"))
            .collect();
        // Loading stops at the first error, before it has read every key that would apply.
        let has_failed = matches!(self.0.security.get(), Some(Err(_)));
        let applied = self.applied();
        let ignored = self.0.keys.iter().filter(|key| {
            let is = |prefix| key.property.starts_with(prefix);
            let may_apply = is("config.providers") || has_failed && (is("ssl.") || is("sasl."));
            !may_apply && !applied.contains(&key.property)
        });
        let ignored: Vec<&str> = ignored.map(|key| key.label.as_str()).collect();
        if !ignored.is_empty() {
            warnings.push(format!(
                "{path}: these client properties have no effect on this command: {}",
                ignored.join(", ")
            ));
        }
        warnings
    }
}

/// Omits the properties, which may hold passwords.
impl fmt::Debug for CommandConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CommandConfig").field(&self.0.path).finish()
    }
}

/// The key, or its line if it may be part of a secret: a line of a value becomes a key if the one before is not continued.
fn label(key: &str, value: &str, line: usize) -> String {
    let is_word = |text: &str| {
        text.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    let has_value = !value.trim_start_matches('=').is_empty();
    let is_dotted = key.contains('.') && !key.contains(|it: char| it.is_ascii_uppercase());
    if (1..=100).contains(&key.len()) && is_word(key) && (has_value || is_dotted) {
        key.to_owned()
    } else {
        format!("line {line}")
    }
}

/// Such as `bootstrap.server`, `BOOTSTRAP_SERVERS` and `spring.kafka.bootstrap-servers`.
fn seems_to_name_servers(key: &str) -> bool {
    let letters = key
        .to_ascii_lowercase()
        .replace(|it: char| !it.is_ascii_alphabetic(), "");
    let endings = [
        "bootstrap",
        "bootstrapserver",
        "bootstrapservers",
        "bootstrapcontrollers",
        "brokerlist",
        "brokers",
    ];
    // Every line `export NAME=VALUE` of a shell script reads as the same key.
    key == "export"
        || !key.starts_with("controller.quorum.")
            && endings.iter().any(|ending| letters.ends_with(ending))
}

/// As in Kafka's clients, a listener name in front is ignored. As in librdkafka, the port defaults to 9092.
pub(super) fn parse_servers(list: &str) -> Option<Vec<String>> {
    let servers = list
        .split([',', ' ', '\t'])
        .filter(|server| !server.is_empty());
    let servers = servers.map(|server| {
        let server = server.rsplit("://").next()?;
        let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]%".contains(&byte);
        if !server.bytes().all(is_host) {
            None
        } else if server.contains(':') && !server.ends_with(']') {
            address(server).ok()
        } else {
            address(&format!("{server}:9092")).ok()
        }
    });
    servers
        .collect::<Option<Vec<String>>>()
        .filter(|servers| !servers.is_empty())
}
