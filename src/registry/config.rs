//! The configuration and the mode of a subject, or of the whole registry.

use crate::contract::{Contract, Metadata, RuleSet, is_default};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::fmt;
use std::str::FromStr;

/// Which earlier versions a new schema must be compatible with, and in which direction.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[allow(missing_docs)]
pub enum Compatibility {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl Compatibility {
    /// Whether the new schema must read the data of earlier ones.
    pub(crate) fn is_backward(self) -> bool {
        !matches!(self, Self::None | Self::Forward | Self::ForwardTransitive)
    }

    /// Whether earlier schemas must read the data of the new one.
    pub(crate) fn is_forward(self) -> bool {
        !matches!(self, Self::None | Self::Backward | Self::BackwardTransitive)
    }

    /// How many versions are checked, from the latest one back.
    pub(crate) fn depth(self) -> usize {
        match self {
            Self::None => 0,
            Self::Backward | Self::Forward | Self::Full => 1,
            Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive => usize::MAX,
        }
    }
}

impl FromStr for Compatibility {
    type Err = String;

    fn from_str(name: &str) -> Result<Compatibility, String> {
        serde_json::from_value(name.to_ascii_uppercase().into()).map_err(|_| {
            "Invalid compatibility level. Valid values are none, backward, forward, full, backward_transitive, \
             forward_transitive, and full_transitive"
                .into()
        })
    }
}

impl fmt::Display for Compatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Mode {
    #[default]
    Readwrite,
    Readonly,
    /// As the global mode, it also holds for subjects that have their own.
    ReadonlyOverride,
    Import,
    /// Confluent's registry forwards writes to another one. Here nothing is written.
    Forward,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The value of a CONFIG record.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Config {
    #[serde(skip_serializing_if = "is_default")]
    pub alias: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub normalize: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub validate_new_schemas: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub compatibility_level: Option<Compatibility>,
    /// The name of a metadata property. A schema is checked only against versions in which it has the same value.
    #[serde(skip_serializing_if = "is_default")]
    pub compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub default_metadata: Option<Box<Metadata>>,
    #[serde(skip_serializing_if = "is_default")]
    pub override_metadata: Option<Box<Metadata>>,
    #[serde(skip_serializing_if = "is_default")]
    pub default_rule_set: Option<Box<RuleSet>>,
    #[serde(skip_serializing_if = "is_default")]
    pub override_rule_set: Option<Box<RuleSet>>,
    /// Settings without effect here, which are kept for the registry that wrote them.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

impl Config {
    /// Takes each setting that is missing from the global ones, except the alias.
    pub fn or(self, global: Config) -> Config {
        let mut other = global.other;
        other.extend(self.other);
        Config {
            alias: self.alias,
            normalize: self.normalize.or(global.normalize),
            validate_new_schemas: self.validate_new_schemas.or(global.validate_new_schemas),
            compatibility_level: self.compatibility_level.or(global.compatibility_level),
            compatibility_group: self.compatibility_group.or(global.compatibility_group),
            default_metadata: self.default_metadata.or(global.default_metadata),
            override_metadata: self.override_metadata.or(global.override_metadata),
            default_rule_set: self.default_rule_set.or(global.default_rule_set),
            override_rule_set: self.override_rule_set.or(global.override_rule_set),
            other,
        }
    }

    pub fn defaults(&self) -> Contract {
        Contract {
            metadata: self.default_metadata.clone(),
            rule_set: self.default_rule_set.clone(),
        }
    }

    pub fn overrides(&self) -> Contract {
        Contract {
            metadata: self.override_metadata.clone(),
            rule_set: self.override_rule_set.clone(),
        }
    }

    /// The settings that ask for something that this registry does not do.
    pub fn unsupported(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.other
            .iter()
            .filter(|(name, value)| match name.as_str() {
                "validateFields" | "validateRules" => **value != false,
                "compatibilityPolicy" => **value != "STRICT",
                _ => true,
            })
    }
}
