//! From the text of `server.properties` and the overrides to a [`BrokerConfig`]. Whatever is wrong is
//! named with its place: file and line, environment variable, or `--override`.

use super::broker::BrokerConfig;
use super::dynamic::{BALANCER_STATE, listener_property};
use super::java_properties::{self, BadEscape};
use super::properties::{FAMILIES, REMOVED, SECURITY};
use super::property::{Kind, Property, Scope, Support, without_last_comma};
use super::providers::{self, Outside};
use super::security::is_security_property;
use super::tiering::{fit_defaults, is_plugin_setting, plugin_prefixes};
use super::{PROPERTIES, broker_property, tolerated};
use crate::sorted::{SortedMap, SortedSet};
use millstream_formats::internal::ColdSort;
use std::fmt;

/// Reads a configuration: `file` is the name to show and the bytes of a `server.properties`, and each
/// of `overrides` is a name and a value that goes before it. Without either the broker serves
/// 127.0.0.1:9092 with its data in `./data`.
pub fn load(
    file: Option<(&str, &[u8])>,
    overrides: &[(String, String)],
    machine: &Machine,
) -> Result<Loaded, ConfigError> {
    let mut settings = Settings::default();
    let mut notes = Vec::new();
    if let Some((name, bytes)) = file {
        settings.read_file(name, bytes, &mut notes)?;
    }
    settings.set_overrides(overrides);
    settings.fill_in(&machine.outside)?;
    settings.into_loaded(machine, notes)
}

/// What the configuration cannot know by itself.
#[derive(Clone, Debug)]
pub struct Machine {
    /// Finds the name under which other machines reach this one, advertised for a listener without a
    /// host. Asked only then: it may take a while.
    pub host_name: fn() -> String,
    /// The cores this process may use, at least 1: the default of `num.shards`.
    pub cores: usize,
    /// Where values may come from that the file only refers to.
    pub outside: Outside,
}

/// A configuration, and notes on it for the operator.
#[derive(Clone, Debug)]
pub struct Loaded {
    /// The configuration.
    pub config: BrokerConfig,
    /// In the order of the file, then of the broker's conclusions.
    pub notes: Vec<Note>,
}

/// A line for the log at start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Note {
    /// Something is probably not as its owner thinks.
    Warn(String),
    /// Worth knowing.
    Info(String),
}

/// Why a configuration cannot be served: one line, with the place.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigError {
    pub(super) place: Place,
    pub(super) property: Option<String>,
    pub(super) reason: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shown(&self.place))?;
        if let Some(property) = &self.property {
            write!(f, "{property}: ")?;
        }
        f.write_str(&self.reason)
    }
}

impl std::error::Error for ConfigError {}

/// Where a value was set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Place {
    File(String, usize),
    Variable(String),
    Override,
    Default,
    Topic,
}

/// What was set, later settings over earlier ones.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings {
    values: SortedMap<String, (Place, String)>,
    /// The properties that normalising has found at their default. They are described as set, and act as unset.
    defaults: SortedSet<String>,
    /// The first security setting whose reference leads nowhere: an error if the node is secured.
    pub(super) unresolved_secret: Option<ConfigError>,
    /// The first such setting of tiered storage's plugins, which makes the store unusable.
    pub(super) unresolved_plugin_setting: Option<ConfigError>,
}

impl Settings {
    pub(super) fn set(&mut self, place: Place, name: String, value: String) {
        self.defaults.remove(&name);
        self.values.insert(name, (place, value));
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.values.remove(name);
    }

    /// Where the property was set, if it was.
    pub(super) fn place(&self, name: &str) -> Option<&Place> {
        self.values.get(name).map(|(place, _)| place)
    }

    /// Sets what a properties file sets.
    pub(super) fn read_file(
        &mut self,
        name: &str,
        bytes: &[u8],
        notes: &mut Vec<Note>,
    ) -> Result<(), ConfigError> {
        let fault = |line: usize, reason: String| ConfigError {
            place: Place::File(name.to_owned(), line),
            property: None,
            reason,
        };
        let text = java_properties::text_of(bytes).map_err(|why| fault(1, why.to_string()))?;
        let pairs = java_properties::parse_text(&text).map_err(|BadEscape { line }| {
            fault(line, "\\u needs four hexadecimal digits".into())
        })?;
        for misread in java_properties::misread_utf8(bytes, &pairs) {
            let warning = misread.warning(has_public_value(&misread.key));
            notes.push(Note::Warn(format!("{name}:{}: {warning}", misread.line)));
        }
        for pair in pairs {
            let place = Place::File(name.to_owned(), pair.line);
            self.set(place, pair.key, pair.value);
        }
        Ok(())
    }

    pub(super) fn set_overrides(&mut self, overrides: &[(String, String)]) {
        for (name, value) in overrides {
            self.set(Place::Override, name.clone(), value.clone());
        }
    }

    /// Validates the settings, whose references have been filled in.
    pub(super) fn into_loaded(
        mut self,
        machine: &Machine,
        mut notes: Vec<Note>,
    ) -> Result<Loaded, ConfigError> {
        tolerated::drop_narrowed(&mut self, &mut notes);
        self.normalise(&mut notes)?;
        tolerated::fit_groups(&mut self, &mut notes);
        let mut config = BrokerConfig::from_settings(self, machine, &mut notes)?;
        fit_defaults(&mut config, &mut notes);
        Ok(Loaded { config, notes })
    }

    /// Fills in what the values refer to. A reference that leads nowhere is left where the value has no
    /// effect.
    pub(super) fn fill_in(&mut self, outside: &Outside) -> Result<(), ConfigError> {
        if !self.values.values().any(|(_, value)| value.contains("${")) {
            return Ok(());
        }
        let plugins = plugin_prefixes(self);
        let as_set = self.values.clone();
        let setting = |name: &str| as_set.get(name).map(|(_, value)| value.as_str());
        for (name, (place, value)) in &mut self.values {
            if name.starts_with(providers::PREFIX) {
                continue;
            }
            let matters = broker_property(name).is_some_and(|property| {
                let is_text = matches!(
                    property.kind,
                    Kind::String | Kind::Class | Kind::Password | Kind::List
                );
                property.support == Support::Used || !is_text
            });
            let is_plugins = plugins
                .as_ref()
                .is_some_and(|it| is_plugin_setting(name, it));
            let filled = providers::fill_in(value, &setting, outside);
            match filled.map_err(|reason| ConfigError {
                place: place.clone(),
                property: Some(name.clone()),
                reason,
            }) {
                Ok(None) => {}
                Ok(Some(filled)) => *value = filled,
                Err(error) if is_security_property(name) => {
                    self.unresolved_secret.get_or_insert(error);
                }
                Err(error) if matters => return Err(error),
                Err(error) if is_plugins => {
                    self.unresolved_plugin_setting.get_or_insert(error);
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Brings every known value into its normal form and notes what has no effect.
    fn normalise(&mut self, notes: &mut Vec<Note>) -> Result<(), ConfigError> {
        self.values
            .retain(|name, (_, value)| !broker_property(name).is_some_and(|it| it.is_auto(value)));
        let plugins = plugin_prefixes(self);
        let mut in_order: Vec<_> = self.values.iter_mut().collect();
        in_order.cold_sort_by_key(|(_, (place, _))| match place {
            Place::File(_, line) => *line,
            _ => usize::MAX,
        });
        for (name, (place, value)) in in_order {
            if name.starts_with(providers::PREFIX) {
                continue;
            }
            let is_plugins = plugins
                .as_ref()
                .is_some_and(|it| is_plugin_setting(name, it));
            if broker_property(name).is_none() && (is_plugins || is_used_without_row(name, value)) {
                continue;
            }
            let Some(property) = broker_property(name) else {
                notes.push(Note::Warn(format!("{}{}", shown(place), unknown(name))));
                continue;
            };
            let text = match property.kind {
                Kind::List => without_last_comma(value),
                _ => value,
            };
            *value = property.normalise(text).map_err(|refusal| ConfigError {
                place: place.clone(),
                property: Some(name.clone()),
                reason: refusal.to_user(property, value),
            })?;
            let is_default = property.is_default(value);
            if is_default {
                self.defaults.insert(name.clone());
            }
            match property.support {
                Support::Later(reason) if !is_default => {
                    let note = format!(
                        "{}{name} has no effect in this release: {reason}",
                        shown(place)
                    );
                    // A security setting without effect is a warning: the operator counts on its protection.
                    notes.push(match reason {
                        SECURITY => Note::Warn(note),
                        _ if name.ends_with(".policy.class.name") => Note::Warn(note),
                        _ => Note::Info(note),
                    });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The value of a broker property: as set, else its default, else null.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        match self.values.get(name) {
            Some((_, value)) => Some(value),
            None => known(name).default,
        }
    }

    /// The value, if it was set. Once the settings are normalised, a default counts as unset.
    pub(super) fn explicit(&self, name: &str) -> Option<&str> {
        let (_, value) = self.values.get(name)?;
        (!self.defaults.contains(name)).then_some(value)
    }

    /// The names and values that were set.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values
            .iter()
            .map(|(name, (_, value))| (name.as_str(), value.as_str()))
    }

    /// A number that is set or has a default, of whatever type fits its bounds.
    pub(super) fn number<T: TryFrom<i64>>(&self, name: &str) -> T {
        self.number_or_null(name)
            .unwrap_or_else(|| panic!("{name} has a default"))
    }

    /// A number, or nothing if it is null.
    pub(super) fn number_or_null<T: TryFrom<i64>>(&self, name: &str) -> Option<T> {
        let text = self.get(name)?;
        let number: i64 = text.parse().expect("normalised");
        match T::try_from(number) {
            Ok(number) => Some(number),
            Err(_) => panic!("{name}={number}: its bounds in the table do not fit its field"),
        }
    }

    /// A boolean; every one has a default.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.get(name) == Some("true")
    }

    /// An error about a property that is well-formed but cannot be served.
    pub(super) fn refuse(&self, name: &str, reason: impl Into<String>) -> ConfigError {
        ConfigError {
            place: match self.values.get(name) {
                Some((place, _)) => place.clone(),
                None => Place::Default,
            },
            property: Some(name.to_owned()),
            reason: reason.into(),
        }
    }

    /// What was set, for DescribeConfigs.
    pub(super) fn into_values(self) -> SortedMap<String, String> {
        self.values
            .into_iter()
            .map(|(name, (_, value))| (name, value))
            .collect()
    }
}

/// Whether a setting has an effect although the table does not list it: a listener's own, or the authorizer's.
fn is_used_without_row(name: &str, value: &str) -> bool {
    match listener_property(name) {
        Some(base) if ["max.connections", "max.connection.creation.rate"].contains(&base.name) => {
            base.normalise(value).is_ok()
        }
        Some(base) => is_security_property(name) && !matches!(base.support, Support::Later(_)),
        None => ["super.users", "allow.everyone.if.no.acl.found"].contains(&name),
    }
}

/// Whether a setting is known not to be a secret.
fn has_public_value(name: &str) -> bool {
    let property = broker_property(name).or_else(|| listener_property(name));
    name == "super.users" || property.is_some_and(|property| !property.is_sensitive())
}

fn known(name: &str) -> &'static Property {
    broker_property(name).unwrap_or_else(|| panic!("{name} is not in the table"))
}

fn shown(place: &Place) -> String {
    match place {
        Place::File(name, line) => format!("{name}:{line}: "),
        Place::Variable(name) => format!("{name}: "),
        Place::Override => "--override ".into(),
        Place::Default | Place::Topic => String::new(),
    }
}

/// What replaces a property of an older Kafka, for the warning that names it.
pub(super) fn removed(name: &str) -> Option<&'static str> {
    entry_of(REMOVED, name)
}

/// The reason beside this name, or beside a family that it is of.
fn entry_of(list: &'static [(&str, &str)], name: &str) -> Option<&'static str> {
    list.iter()
        .find(|(entry, _)| *entry == name || entry.ends_with('.') && name.starts_with(entry))
        .map(|(_, reason)| *reason)
}

/// The warning for a dynamic broker property that begins with `millstream.` and is unknown. Brokers store such a name,
/// as Kafka does for plugins.
pub fn unknown_own_property(name: &str) -> Option<String> {
    let is_own = name.starts_with("millstream.") && !name.starts_with(BALANCER_STATE);
    (is_own && broker_property(name).is_none()).then(|| unknown(name))
}

/// A word on a property that the table does not hold.
fn unknown(name: &str) -> String {
    // A line of a private key becomes a name if the line before it is not continued.
    if name.len() >= 24
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte))
    {
        return "ignoring a line of base64: end each line of a PEM value but the last with a backslash".into();
    }
    if let Some(reason) = removed(name) {
        return format!("{name} is ignored: {reason}");
    }
    if let Some(reason) = entry_of(FAMILIES, name) {
        return format!("{name} has no effect in this release: {reason}");
    }
    match closest(name) {
        Some(close) => format!("{name} is not a known property; did you mean {close}?"),
        None => format!("{name} is not a known property"),
    }
}

/// The broker property whose name differs least, if that is little enough to be a slip.
pub(super) fn closest(name: &str) -> Option<&'static str> {
    const SLIPS_MAX: usize = 3;
    if name.len() > 100 {
        return None;
    }
    PROPERTIES
        .iter()
        .filter(|property| property.scope == Scope::Broker)
        .map(|property| (distance(name, property.name), property.name))
        .min()
        .filter(|(slips, close)| *slips <= SLIPS_MAX && *slips * 3 < close.len())
        .map(|(_, close)| close)
        .or_else(|| {
            // A topic's name in a broker's file.
            let property = PROPERTIES.iter().find(|property| property.name == name)?;
            match property.scope {
                Scope::Topic(synonyms) => synonyms.first().copied(),
                Scope::Broker | Scope::Group(_) | Scope::ClientMetrics => None,
            }
        })
}

/// The number of characters to change, insert or drop (Levenshtein).
fn distance(a: &str, b: &str) -> usize {
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.bytes().enumerate() {
            let change = diagonal + usize::from(x != y);
            diagonal = row[j + 1];
            row[j + 1] = change.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}
