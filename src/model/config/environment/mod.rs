//! Kafka's environment variables, as the apache/kafka, Confluent and Bitnami images apply them.
//!
//! Later sources take precedence: the file, a `server.properties` mounted where one of those images reads it, the
//! variables, `--override`. Then come the images' rules for what is still unset: listeners, stores, logins and the data
//! directory.
//!
//! What those images honour and Millstream cannot is refused if it bears on security or on the location of data, and
//! otherwise named in the log. No message quotes a secret. Files are only read, through a [`FileView`].

mod bitnami;
mod data;
mod logins;
mod names;
mod secrets;
mod strays;
#[cfg(test)]
mod tests;
mod translation;
mod variables;

use super::load::{Loaded, Machine, Note, Place, Settings};
use crate::sorted::SortedMap;
use millstream_auth::sasl::ClientConfig;
use std::ffi::OsString;
use std::io;
use std::path::Path;
use translation::Translation;
use variables::Variables;

/// Read access to the container's files.
pub trait FileView {
    /// A file's bytes.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// The names in a directory; none if it cannot be listed.
    fn list(&self, directory: &Path) -> Vec<String>;
}

/// A process's environment variables, and the files that they may refer to.
pub struct Environment<'a> {
    variables: SortedMap<String, OsString>,
    files: &'a dyn FileView,
}

/// A configuration with the variables applied.
pub struct Applied {
    /// The configuration, and the lines for the log.
    pub loaded: Loaded,
    /// What new log directories are formatted with.
    pub format: Format,
    /// For errors that only the start finds.
    pub origins: Origins,
}

/// The arguments with which the images run `kafka-storage format`.
#[derive(Default)]
pub struct Format {
    pub cluster_id: Option<ClusterId>,
    pub scram_users: Vec<ClientConfig>,
}

pub struct ClusterId {
    pub id: String,
    pub variable: String,
    /// Whether directories of another cluster are refused. Bitnami's image keeps their id instead.
    pub must_match: bool,
}

/// The variable that set each property.
pub struct Origins(Vec<(String, String)>);

impl<'a> Environment<'a> {
    /// Takes all variables; most are not Kafka's.
    pub fn new(
        variables: impl IntoIterator<Item = (OsString, OsString)>,
        files: &'a dyn FileView,
    ) -> Environment<'a> {
        let variables = variables
            .into_iter()
            .map(|(name, value)| (name.to_string_lossy().into_owned(), value))
            .collect();
        Environment { variables, files }
    }

    /// Like [`load`](super::load()), with the variables between the file and the overrides.
    ///
    /// # Errors
    /// One line that names the variable or file at fault.
    pub fn apply(
        &self,
        file: Option<(&str, &[u8])>,
        overrides: &[(String, String)],
        machine: &Machine,
    ) -> Result<Applied, String> {
        let variables = Variables::read(&self.except_referenced(file, overrides), self.files)?;
        let mut translation = Translation::new(variables, self.files);
        translation.merge_sources(file, overrides, &machine.outside)?;
        let format = translation.apply_image_rules()?;
        let (settings, notes) = translation.finish();
        let origins = Origins::of(&settings);
        match settings.into_loaded(machine, notes) {
            Ok(loaded) => Ok(Applied {
                loaded,
                format,
                origins,
            }),
            Err(error) => Err(origins.annotate(error.to_string())),
        }
    }

    /// For a start without the variables: names those that [`apply`](Self::apply) would act on.
    pub fn warning_if_unused(
        &self,
        file: Option<(&str, &[u8])>,
        overrides: &[(String, String)],
    ) -> Option<Note> {
        let unused: Vec<&str> = (self.variables.iter())
            .filter(|(name, value)| names::has_effect(name, &value.to_string_lossy()))
            .map(|(name, _)| name.as_str())
            .filter(|name| !is_referenced(name, file, overrides))
            .collect();
        (!unused.is_empty()).then(|| {
            Note::Warn(format!(
                "ignoring the environment variables {}: add --kafka-env to apply them (docs/environment.md)",
                unused.join(", ")
            ))
        })
    }

    /// Leaves out variables that only a config provider has a use for, such as `${env:KAFKA_STORE_SECRET}`.
    fn except_referenced(
        &self,
        file: Option<(&str, &[u8])>,
        overrides: &[(String, String)],
    ) -> SortedMap<String, OsString> {
        let is_referenced = |name: &str| {
            let reference = format!(":{name}}}");
            let mut values = self.variables.values();
            is_referenced(name, file, overrides)
                || values.any(|value| value.to_string_lossy().contains(&reference))
        };
        let mut variables = self.variables.clone();
        variables.retain(|name, value| {
            names::has_effect(name, &value.to_string_lossy()) || !is_referenced(name)
        });
        variables
    }
}

/// Whether the file or an override reads the variable through a config provider.
fn is_referenced(name: &str, file: Option<(&str, &[u8])>, overrides: &[(String, String)]) -> bool {
    let reference = format!(":{name}}}");
    file.is_some_and(|(_, bytes)| String::from_utf8_lossy(bytes).contains(&reference))
        || overrides
            .iter()
            .any(|(_, value)| value.contains(&reference))
}

impl Origins {
    fn of(settings: &Settings) -> Origins {
        let origins =
            settings
                .iter()
                .filter_map(|(property, _)| match settings.place(property)? {
                    Place::Variable(variable) => Some((property.to_owned(), variable.clone())),
                    _ => None,
                });
        Origins(origins.collect())
    }

    /// Appends the variables behind the properties that an error message mentions.
    pub fn annotate(&self, message: String) -> String {
        let words: Vec<&str> = message
            .split(|symbol: char| !symbol.is_ascii_alphanumeric() && !"._-".contains(symbol))
            .map(|word| word.trim_end_matches('.'))
            .collect();
        let is_mentioned = |property: &str| {
            let mut forms = names::without_listener_prefixes(property);
            forms.any(|form| {
                // An error about a store's password names only its location.
                let is_its_store = words.contains(&form.replace(".password", ".location").as_str());
                (words.contains(&form) || is_its_store && words.contains(&"password"))
                    && (form == property || form.contains('.'))
            })
        };
        let origins: Vec<String> = (self.0.iter())
            .filter(|(property, variable)| {
                is_mentioned(property) && !words.contains(&variable.as_str())
            })
            .map(|(property, variable)| format!("{variable} sets {property}"))
            .collect();
        if origins.is_empty() {
            return message;
        }
        format!("{message} ({})", origins.join(", "))
    }
}
