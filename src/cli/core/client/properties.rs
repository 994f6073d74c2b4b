//! `--command-config` and profiles: a Kafka client's properties file.
//!
//! A key counts as applied when a command has read it. The others are named in one warning before the first connection,
//! so a command reads its properties before it connects. No message has a value, which may be a secret.

use super::librdkafka;
use super::login::{self, JAAS, LoginFlags, PASSWORD, PROTOCOL, USERNAME};
use super::options::address;
use crate::failure::{Failure, warn};
use millstream::config::Outside;
use millstream::internal::ClientFile;
use millstream_auth::internal::lock;
use millstream_client::ClientSecurity;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, Once, OnceLock};

/// The environment variables and files that config providers read.
pub const OUTSIDE: Outside = Outside {
    variable: |name| std::env::var(name).ok(),
    read: |path| std::fs::read(path),
    real_path: |path| path.canonicalize(),
};

/// Far more than a file with inline PEM certificates needs.
const FILE_BYTES_MAX: u64 = 16 << 20;
pub const SERVERS: &str = "bootstrap.servers";
/// TLS settings that are parsed for a client too, but only affect a listener.
const LISTENER_PROPERTIES: [&str; 4] = [
    "ssl.client.auth",
    "ssl.principal.mapping.rules",
    "ssl.allow.dn.changes",
    "ssl.allow.san.changes",
];

/// Values by name.
pub type Properties = BTreeMap<String, String>;

/// Clones share what has been read and reported.
#[derive(Clone)]
pub struct CommandConfig(Arc<Contents>);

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
    reports_unused: bool,
    /// Whether a `sasl.username` without a password leads to a prompt.
    asks_for_password: bool,
    /// Completed once, when it is first needed.
    login_module: OnceLock<Result<Option<String>, String>>,
}

#[derive(Clone)]
struct Key {
    /// What messages call it.
    label: String,
    /// The property that it sets; empty if a flag overrides it.
    property: String,
}

impl Contents {
    fn new(
        path: &str,
        properties: Properties,
        keys: Vec<Key>,
        warnings: Vec<(usize, String)>,
    ) -> Contents {
        Contents {
            path: path.to_owned(),
            properties,
            keys,
            warnings,
            applied: Mutex::default(),
            reported: Once::new(),
            security: OnceLock::new(),
            reports_unused: true,
            asks_for_password: false,
            login_module: OnceLock::new(),
        }
    }

    /// A copy for a profile or for login flags, which may both lack the password.
    fn with(&self, properties: Properties) -> Contents {
        let (keys, warnings) = (self.keys.clone(), self.warnings.clone());
        Contents {
            reports_unused: self.reports_unused,
            asks_for_password: true,
            ..Contents::new(&self.path, properties, keys, warnings)
        }
    }
}

impl CommandConfig {
    pub fn read(path: &str) -> Result<CommandConfig, String> {
        CommandConfig::parse(path, &read_file(Path::new(path))?)
    }

    pub fn parse(path: &str, bytes: &[u8]) -> Result<CommandConfig, String> {
        let ClientFile {
            mut properties,
            lines,
            warnings,
        } = ClientFile::parse(bytes, &OUTSIDE)?;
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
        let contents = Contents::new(path, properties, keys.collect(), warnings);
        Ok(CommandConfig(Arc::new(contents)))
    }

    /// Properties that come from no one file, and are not reported.
    pub(super) fn merged(properties: BTreeMap<String, String>) -> CommandConfig {
        let contents = Contents::new("the client properties", properties, Vec::new(), Vec::new());
        CommandConfig(Arc::new(contents))
    }

    /// This file as a profile, which serves every command, so that no warning names the keys that one does not use.
    pub(super) fn as_profile(&self) -> CommandConfig {
        let mut contents = self.0.with(self.0.properties.clone());
        contents.reports_unused = false;
        CommandConfig(Arc::new(contents))
    }

    /// This file with the properties that the flags stand for.
    pub(super) fn with_login(&self, flags: &LoginFlags) -> Result<CommandConfig, String> {
        let mut properties = self.0.properties.clone();
        flags.apply(&mut properties)?;
        librdkafka::translate(&mut properties)?;
        let mut contents = self.0.with(properties);
        for key in &mut contents.keys {
            let name = &key.property;
            if name != PROTOCOL && contents.properties.get(name) != self.0.properties.get(name) {
                key.property.clear();
            }
        }
        Ok(CommandConfig(Arc::new(contents)))
    }

    /// All properties, with a login module if the password had to be asked for.
    pub fn properties_with_password(&self) -> Result<Properties, Failure> {
        let mut properties = self.0.properties.clone();
        let module = self.login_module()?;
        properties.extend(module.map(|module| (JAAS.to_owned(), module)));
        Ok(properties)
    }

    fn login_module(&self) -> Result<Option<String>, Failure> {
        if !self.0.asks_for_password {
            return Ok(None);
        }
        let complete = || login::missing_login_module(&self.0.properties);
        let module = self.0.login_module.get_or_init(complete).clone()?;
        if module.is_some() {
            self.applied()
                .extend([USERNAME, PASSWORD].map(String::from));
        }
        Ok(module)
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
        lock(&self.0.applied)
    }

    /// The bootstrap servers; none only if no key seems meant to name any.
    pub fn servers(&self) -> Result<Vec<String>, Failure> {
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
        let module = self.login_module()?;
        let get = |name: &str| match &module {
            Some(module) if name == JAAS => Some(module.clone()),
            _ => self.get(name),
        };
        let load = || ClientSecurity::with_kerberos(&get);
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
        let has_failed = matches!(self.0.security.get(), Some(Err(_)))
            || matches!(self.0.login_module.get(), Some(Err(_)));
        let applied = self.applied();
        let ignored = self.0.keys.iter().filter(|key| {
            let is = |prefix| key.property.starts_with(prefix);
            let may_apply = is("config.providers") || has_failed && (is("ssl.") || is("sasl."));
            !may_apply && !applied.contains(&key.property)
        });
        let ignored: Vec<&str> = ignored.map(|key| key.label.as_str()).collect();
        if self.0.reports_unused && !ignored.is_empty() {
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

fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 == FILE_BYTES_MAX {
        return Err("too large for a properties file".into());
    }
    Ok(bytes)
}

/// A file's properties as they are written, without consulting config providers.
pub fn read_unresolved(path: &Path) -> Result<Properties, String> {
    let properties = read_file(path).and_then(|bytes| ClientFile::unresolved(&bytes));
    properties.map_err(|error| format!("{}: {error}", path.display()))
}

/// The same for a copy, which cannot be warned of later: prints the warnings of lines that are probably misread.
pub fn import(path: &Path) -> Result<Properties, String> {
    let at_path = |error| format!("{}: {error}", path.display());
    let bytes = read_file(path).map_err(at_path)?;
    if let Ok(file) = ClientFile::parse(&bytes, &OUTSIDE) {
        for (line, text) in file.warnings {
            warn(format_args!("{}:{line}: {text}", path.display()));
        }
    }
    ClientFile::unresolved(&bytes).map_err(at_path)
}

/// The text of a properties file, in ASCII.
pub fn to_text(properties: &Properties) -> String {
    let escape = |text: &str, special: &str| -> String {
        let units = text.encode_utf16().map(|unit| match u8::try_from(unit) {
            Ok(byte) if special.as_bytes().contains(&byte) => format!("\\{}", char::from(byte)),
            Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
            _ => format!("\\u{unit:04x}"),
        });
        units.collect()
    };
    let mut text = String::new();
    for (name, value) in properties {
        text += &format!("{}={}\n", escape(name, "\\ =:#!"), escape(value, "\\"));
    }
    text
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
