//! The metadata and rules of a schema, which Confluent calls its data contract. The registry stores and merges them;
//! only clients execute rules.

use md5::{Digest, Md5};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The property that makes a schema differ from an otherwise equal version.
const VERSION_PROPERTY: &str = "confluent:version";

#[derive(Clone, Default, PartialEq, Debug)]
pub struct Contract {
    pub metadata: Option<Box<Metadata>>,
    pub rule_set: Option<Box<RuleSet>>,
}

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Metadata {
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    sensitive: BTreeSet<String>,
}

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RuleSet {
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    migration_rules: Vec<Rule>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    domain_rules: Vec<Rule>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    encoding_rules: Vec<Rule>,
    #[serde(skip_serializing_if = "is_default")]
    enable_at: Option<String>,
}

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    name: String,
    #[serde(skip_serializing_if = "is_default")]
    doc: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    kind: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    mode: Option<String>,
    r#type: String,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    tags: BTreeSet<String>,
    #[serde(deserialize_with = "nullable", skip_serializing_if = "is_default")]
    params: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    expr: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    on_success: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    on_failure: Option<String>,
    #[serde(deserialize_with = "nullable")]
    disabled: bool,
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// Reads `null` like a missing field.
pub fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Contract {
    pub fn property(&self, name: &str) -> Option<&str> {
        Some(self.metadata.as_ref()?.properties.get(name)?)
    }

    pub fn version(&self) -> Option<&str> {
        self.property(VERSION_PROPERTY)
    }

    pub fn set_version(&mut self, number: i32) {
        let properties = &mut self.metadata.get_or_insert_default().properties;
        properties.insert(VERSION_PROPERTY.into(), number.to_string());
    }

    /// Whether a request with this contract means the stored one of version `number`.
    pub fn matches(&self, stored: &Contract, number: i32) -> bool {
        let (no_metadata, no_rules) = (Metadata::default(), RuleSet::default());
        let [own, other] = [self, stored].map(|it| it.metadata.as_deref().unwrap_or(&no_metadata));
        let [own_rules, rules] =
            [self, stored].map(|it| it.rule_set.as_deref().unwrap_or(&no_rules));
        let [own_properties, properties] = [own, other]
            .map(|it| (it.properties.iter()).filter(|(name, _)| *name != VERSION_PROPERTY));
        let is_equal = || {
            (&own.tags, &own.sensitive, own_rules) == (&other.tags, &other.sensitive, rules)
                && own_properties.eq(properties)
        };
        let is_version = |wanted: &str| match stored.version() {
            Some(version) => wanted == version,
            None => wanted == number.to_string(),
        };
        self == stored || self.version().is_none_or(is_version) && is_equal()
    }

    /// Takes each part that is missing from `other`.
    pub fn or(&self, other: &Contract) -> Contract {
        Contract {
            metadata: self.metadata.as_ref().or(other.metadata.as_ref()).cloned(),
            rule_set: self.rule_set.as_ref().or(other.rule_set.as_ref()).cloned(),
        }
    }

    /// Adds the entries of `upper`, which replace those of the same name.
    pub fn merge(mut self, upper: Contract) -> Contract {
        if let Some(upper) = upper.metadata {
            let metadata = self.metadata.get_or_insert_default();
            metadata.tags.extend(upper.tags);
            metadata.properties.extend(upper.properties);
            metadata.sensitive.extend(upper.sensitive);
        }
        if let Some(upper) = upper.rule_set {
            let set = self.rule_set.get_or_insert_default();
            for (rules, upper) in [
                (&mut set.migration_rules, upper.migration_rules),
                (&mut set.domain_rules, upper.domain_rules),
                (&mut set.encoding_rules, upper.encoding_rules),
            ] {
                rules.retain(|rule| upper.iter().all(|other| other.name != rule.name));
                rules.extend(upper);
            }
            set.enable_at = upper.enable_at.or(set.enable_at.take());
        }
        self
    }

    pub fn has_rule_of_type(&self, name: &str) -> bool {
        let mut rules = self.rule_set.iter().flat_map(|set| set.rules());
        rules.any(|rule| rule.r#type == name)
    }

    /// Its part of a GUID.
    pub fn hash(&self, md5: &mut Md5) {
        if let Some(metadata) = &self.metadata {
            md5.update([1]);
            for (path, tags) in &metadata.tags {
                md5.update(path);
                tags.iter().for_each(|tag| md5.update(tag));
            }
            hash_pairs(&metadata.properties, md5);
            metadata.sensitive.iter().for_each(|name| md5.update(name));
        }
        if let Some(set) = &self.rule_set {
            md5.update([1]);
            set.rules().for_each(|rule| rule.hash(md5));
            set.enable_at.iter().for_each(|place| md5.update(place));
        }
    }

    /// Its size in memory, by estimate.
    pub fn bytes(&self) -> usize {
        match self {
            Contract {
                metadata: None,
                rule_set: None,
            } => 0,
            _ => bytes_of(&(&self.metadata, &self.rule_set)),
        }
    }
}

/// The memory that a tree of short strings takes, by estimate.
pub fn bytes_of(value: &impl Serialize) -> usize {
    let text = serde_json::to_vec(value).unwrap_or_default();
    let count = |wanted: &[u8]| text.iter().filter(|byte| wanted.contains(byte)).count();
    text.len() + 64 * count(b",:") + 512 * count(b"[{")
}

fn hash_pairs(pairs: &BTreeMap<String, String>, md5: &mut Md5) {
    for (name, value) in pairs {
        md5.update(name);
        md5.update(value);
    }
}

impl RuleSet {
    fn rules(&self) -> impl Iterator<Item = &Rule> {
        let rules = self.migration_rules.iter().chain(&self.domain_rules);
        rules.chain(&self.encoding_rules)
    }

    /// Refuses what Confluent's registry and clients could not read back.
    pub fn validate(&self) -> Result<(), String> {
        let check = |field: &str, value: &str, allowed: &[&str]| match allowed.contains(&value) {
            true => Ok(()),
            false => Err(format!("{field} must be one of {}", allowed.join(", "))),
        };
        let mut names = BTreeSet::new();
        for (index, rule) in self.rules().enumerate() {
            let name = &rule.name;
            if name.is_empty() || rule.r#type.is_empty() {
                return Err("a rule needs a name and a type".into());
            }
            if !names.insert(name) {
                return Err(format!("two rules have the name '{name}'"));
            }
            let modes = match index < self.migration_rules.len() {
                true => ["UPGRADE", "DOWNGRADE", "UPDOWN"],
                false => ["WRITE", "READ", "WRITEREAD"],
            };
            check(&format!("the mode of rule '{name}'"), rule.mode(), &modes)?;
            let kinds = ["TRANSFORM", "CONDITION"];
            check(&format!("the kind of rule '{name}'"), rule.kind(), &kinds)?;
        }
        let places = ["ALL", "CLIENT", "GATEWAY", "SERVER", "NONE"];
        check(
            "enableAt",
            self.enable_at.as_deref().unwrap_or("ALL"),
            &places,
        )
    }
}

impl Rule {
    fn kind(&self) -> &str {
        self.kind.as_deref().unwrap_or("TRANSFORM")
    }

    fn mode(&self) -> &str {
        self.mode.as_deref().unwrap_or("WRITEREAD")
    }

    fn hash(&self, md5: &mut Md5) {
        let doc = self.doc.as_deref().unwrap_or_default();
        for text in [&self.name, doc, self.kind(), self.mode(), &self.r#type] {
            md5.update(text);
        }
        self.tags.iter().for_each(|tag| md5.update(tag));
        hash_pairs(&self.params, md5);
        let actions = [&self.expr, &self.on_success, &self.on_failure];
        actions
            .into_iter()
            .flatten()
            .for_each(|text| md5.update(text));
        if self.disabled {
            md5.update([1]);
        }
    }
}
