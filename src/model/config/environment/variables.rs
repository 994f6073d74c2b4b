//! Sorts the variables by their meaning, reads their values, and refuses those that cannot be honoured.

use super::FileView;
use super::names::{self, BITNAMI_PREFIX, Meaning};
use crate::config::java_properties;
use crate::sorted::SortedMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

const JAAS_OPTION: &str = "-Djava.security.auth.login.config";
const KERBEROS_OPTION: &str = "-Djava.security.krb5.conf";

/// Options by which a JVM chooses whom to trust and which algorithms to allow.
const SECURITY_OPTIONS: [&str; 6] = [
    "-Dcom.sun.net.ssl.checkRevocation",
    "-Djava.security.policy",
    "-Djava.security.properties",
    "-Djavax.net.ssl.",
    "-Djdk.certpath.",
    "-Djdk.tls.",
];

/// Properties that name Java classes which enforce something. Loading a file with them only causes a warning.
const JAVA_ONLY: [&str; 4] = [
    "alter.config.policy.class.name",
    "create.topic.policy.class.name",
    "security.providers",
    "ssl.provider",
];

/// The images' scripts treat these as unset when they are empty.
const UNSET_IF_EMPTY: [&str; 3] = ["advertised.listeners", "listeners", "log.dirs"];

#[derive(Clone)]
pub(super) struct Variable {
    /// As the user has spelled it.
    pub(super) name: String,
    pub(super) value: String,
}

#[derive(Default)]
pub(super) struct Variables {
    pub(super) is_bitnami: bool,
    /// Whether the listeners or roles are spelled as for Bitnami's image.
    has_bitnami_essentials: bool,
    /// Whether they are spelled as for apache/kafka and Confluent.
    has_plain_essentials: bool,
    /// Whether a variable begins with `KAFKA_CFG_`.
    has_cfg_prefix: bool,
    /// By the name of the property.
    pub(super) properties: SortedMap<String, Variable>,
    /// The inputs of the images' scripts that are not empty, by their names without `_FILE`.
    pub(super) script: SortedMap<String, Variable>,
    /// The JAAS file that `KAFKA_OPTS` names, which listeners without a JAAS setting read themselves.
    pub(super) jaas_file: Option<String>,
    pub(super) without_effect: Vec<String>,
}

impl Variables {
    pub(super) fn read(
        all: &SortedMap<String, OsString>,
        files: &dyn FileView,
    ) -> Result<Variables, String> {
        let has_essentials = |prefix| all.keys().any(|name| names::is_essential(name, prefix));
        let mut variables = Variables {
            has_bitnami_essentials: has_essentials(BITNAMI_PREFIX),
            has_plain_essentials: has_essentials("KAFKA_"),
            is_bitnami: all.keys().any(|name| names::implies_bitnami(name)),
            has_cfg_prefix: all.keys().any(|name| name.starts_with(BITNAMI_PREFIX)),
            ..Variables::default()
        };
        for (name, value) in all {
            variables
                .add(name, value, files)
                .map_err(|cause| format!("{name}: {cause}"))?;
        }
        Ok(variables)
    }

    /// Whether the environment is Bitnami's by more than stray variables. Only then do that image's weaker defaults
    /// apply.
    pub(super) fn has_bitnami_properties(&self) -> bool {
        self.is_bitnami && self.has_cfg_prefix && !self.is_for_other_images()
    }

    /// Whether the variable has Bitnami's spelling, in an environment for images that give it no effect.
    pub(super) fn is_stray(&self, name: &str) -> bool {
        name.starts_with(BITNAMI_PREFIX) && self.is_for_other_images()
    }

    fn is_for_other_images(&self) -> bool {
        self.has_plain_essentials && !self.has_bitnami_essentials
    }

    fn add(&mut self, name: &str, value: &OsStr, files: &dyn FileView) -> Result<(), String> {
        let text = || value.to_str().ok_or("the value is not valid UTF-8");
        match names::meaning(name, &value.to_string_lossy(), self.is_bitnami) {
            Meaning::Unrelated => {}
            Meaning::Command | Meaning::FileOf(_) if value.is_empty() => {}
            Meaning::WithoutEffect => self.without_effect.push(name.to_owned()),
            Meaning::JavaOptions => self.add_java_options(name, text()?)?,
            Meaning::Command => {
                return Err(
                    "commands are not run: set the value itself, or pass it with --override".into(),
                );
            }
            Meaning::Script => self.add_script(name, name, text()?.trim()),
            Meaning::Property(property) if property.starts_with("millstream.") => {
                self.add_property(property, name, text()?.trim())?;
            }
            Meaning::Property(property) => {
                self.add_property(property, name, &unescape(text()?)?)?;
            }
            Meaning::FileOf(other) => {
                let value = read_secret(files, Path::new(text()?))?;
                match names::meaning(&other, "", self.is_bitnami) {
                    Meaning::Script => self.add_script(&other, name, &value),
                    Meaning::Property(property) => {
                        // As in Bitnami's image, the file takes precedence.
                        self.properties.retain(|_, earlier| earlier.name != other);
                        self.add_property(property, name, &value)?;
                    }
                    _ => return Err(format!("is not supported: set {other} itself")),
                }
            }
        }
        Ok(())
    }

    fn add_script(&mut self, key: &str, name: &str, value: &str) {
        if !value.is_empty() {
            let (name, value) = (name.to_owned(), value.to_owned());
            self.script.insert(key.to_owned(), Variable { name, value });
        }
    }

    fn add_property(&mut self, property: String, name: &str, value: &str) -> Result<(), String> {
        if value.is_empty() && UNSET_IF_EMPTY.contains(&property.as_str()) {
            return Ok(());
        }
        if !value.is_empty()
            && names::without_listener_prefixes(&property).any(|it| JAVA_ONLY.contains(&it))
        {
            return Err(
                "there is no JVM to run this: remove the variable to start without it".into(),
            );
        }
        if let Some(meant) = names::critical_near_miss(&property) {
            return Err(format!(
                "{property} is not a known property; did you mean {meant}?"
            ));
        }
        if let Some(other) = self.properties.get(&property)
            && other.value != value
        {
            return Err(format!(
                "{} sets {property} to another value: remove one of them",
                other.name
            ));
        }
        let (name, value) = (name.to_owned(), value.to_owned());
        self.properties.insert(property, Variable { name, value });
        Ok(())
    }

    fn add_java_options(&mut self, name: &str, options: &str) -> Result<(), String> {
        let mut has_others = false;
        for option in options.split_whitespace() {
            // The value may be a password.
            let (option, value) = option.split_once('=').unwrap_or((option, ""));
            if option == JAAS_OPTION && name == "KAFKA_OPTS" {
                self.jaas_file = Some(value.trim_start_matches('=').to_owned());
            } else if option == JAAS_OPTION {
                return Err(format!("move {JAAS_OPTION} to KAFKA_OPTS"));
            } else if option == KERBEROS_OPTION && name == "KAFKA_OPTS" {
                // It is read with the SASL settings.
            } else if SECURITY_OPTIONS.iter().any(|it| option.starts_with(it)) {
                return Err(format!(
                    "there is no JVM to apply {option}: remove it, and use the ssl.* properties"
                ));
            } else {
                has_others = true;
            }
        }
        if has_others {
            self.without_effect
                .push(match name == "KAFKA_OPTS" && self.jaas_file.is_some() {
                    true => format!("{name} (except its JAAS file)"),
                    false => name.to_owned(),
                });
        }
        Ok(())
    }
}

/// The trimmed text of a file. Errors leave out its path, where users put the password itself by mistake.
pub(super) fn read_secret(files: &dyn FileView, path: &Path) -> Result<String, String> {
    let bytes = files
        .read(path)
        .map_err(|error| format!("cannot read the file that it names: {error}"))?;
    let text = str::from_utf8(&bytes).map_err(|_| "the file that it names is not valid UTF-8")?;
    Ok(text.trim().to_owned())
}

/// The images write values into a properties file, so backslashes start escapes and continue lines. Other line breaks
/// are kept.
pub(super) fn unescape(value: &str) -> Result<String, String> {
    let mut text = String::from("key=");
    for line in value.lines() {
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        text += line;
        text += if backslashes % 2 == 1 { "\n" } else { "\\n" };
    }
    let pairs =
        java_properties::parse_text(&text).map_err(|_| "\\u needs four hexadecimal digits")?;
    match pairs.as_slice() {
        [pair] => Ok(pair.value.trim().to_owned()),
        _ => Err("the value has a carriage return that ends no line".into()),
    }
}
