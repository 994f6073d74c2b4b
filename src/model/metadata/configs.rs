//! The controller's decisions about settings: changes in, ConfigRecords out.
//!
//! Checks and their order are those of Apache Kafka 4.2's ConfigurationControlManager. What a setting
//! means is not known here: [`ConfigRules`] says which are lists and judges what a resource would have.

use super::image::{ELR_VERSION, Image, NO_LEADER, Resource};
use super::mirrors::{follow_change, is_mirror_setting};
use super::partition_change::ids;
use super::records::config_record;
use super::topics::{Decision, Refusal};
use super::versions::CORDONED_DIRECTORIES;
use crate::limits;
use crate::mutation::{Mutation, planted};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::NodeId;
use crate::wire::{ClearElrRecord, ErrorCode, MetadataRecord, PartitionChangeRecord};
use millstream_client::internal::SCHEMA_ID_FLOOR;

/// The changes of one resource's settings. A resource is changed as a whole or not at all.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigChange {
    /// Whose.
    pub resource: Resource,
    /// What.
    pub edit: ConfigEdit,
}

/// How settings change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConfigEdit {
    /// These, and no others (AlterConfigs).
    Replace(SortedMap<String, String>),
    /// One by one (IncrementalAlterConfigs); each name stands once.
    Each(Vec<(String, ConfigStep)>),
}

/// What happens to one setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConfigStep {
    /// It gets this value.
    Set(String),
    /// It gets its default back.
    Delete,
    /// A list gets these elements, separated by commas, where it lacks them.
    Append(String),
    /// A list loses these elements.
    Subtract(String),
}

/// What the decisions need to know of the settings' meaning.
pub struct ConfigRules<'a> {
    /// The default of a setting that is a list; nothing if it is none. By the resource's kind and the
    /// setting's name.
    pub list: &'a dyn Fn(i8, &str) -> Option<&'static str>,
    /// Judges all settings that a resource would have.
    pub check: &'a SettingsCheck<'a>,
}

/// Judges all settings of a resource together.
pub type SettingsCheck<'a> =
    dyn Fn(&Resource, &SortedMap<String, String>) -> Result<(), Refusal> + 'a;

/// Kafka's longest value of a setting, UTF-16 units there, bytes here.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;

/// Decides about changes of settings, one answer per change, in their order; no resource stands twice.
pub fn alter_configs(
    image: &Image,
    changes: &[ConfigChange],
    validate_only: bool,
    rules: &ConfigRules<'_>,
) -> Decision<Vec<(Resource, Result<(), Refusal>)>> {
    let (mut records, mut cleared) = (Vec::new(), Vec::new());
    let mut outcome = Vec::with_capacity(changes.len());
    for change in changes {
        let result = alter_one(image, change, rules).and_then(|new| {
            // A new minimum and its ClearElr record must commit in one batch.
            let settings = new
                .iter()
                .filter(|it| matches!(it, MetadataRecord::Config(_)));
            let count = new.len() + settings.count();
            if records.len() + cleared.len() + count > limits::METADATA_BATCH_RECORDS_MAX {
                return Err(Refusal::new(
                    ErrorCode::POLICY_VIOLATION,
                    "Unable to perform excessively large batch operation.",
                ));
            }
            if image.keeps_elr() {
                cleared.extend(new.iter().filter_map(clear_elr));
            }
            records.extend(new);
            Ok(())
        });
        outcome.push((change.resource.clone(), result));
    }
    if validate_only {
        records.clear();
    } else {
        records.extend(cleared);
        records.extend(restore_candidates(image, &records));
    }
    Decision { records, outcome }
}

fn alter_one(
    image: &Image,
    change: &ConfigChange,
    rules: &ConfigRules<'_>,
) -> Result<Vec<MetadataRecord<'static>>, Refusal> {
    let resource = &change.resource;
    let none = SortedMap::new();
    let current = image.config(resource).map_or(&none, |set| &**set);
    let (explicit, implicit) = match &change.edit {
        ConfigEdit::Replace(wanted) => {
            // DescribeConfigs hides the state of mirrors, so a client cannot send it back.
            let is_replaced = |name: &str| !is_mirror_setting(resource.kind, name);
            let gone = current
                .keys()
                .filter(|name| is_replaced(name) && !wanted.contains_key(*name));
            (
                wanted
                    .iter()
                    .filter(|(name, _)| is_replaced(name))
                    .map(|(name, value)| (name.clone(), Some(value.clone())))
                    .collect(),
                gone.cloned().collect(),
            )
        }
        ConfigEdit::Each(steps) => (edited(resource, current, steps, rules)?, Vec::new()),
    };
    let mut then = current.clone();
    for (name, value) in explicit
        .iter()
        .map(|(name, value)| (name, value.as_ref()))
        .chain(implicit.iter().map(|name| (name, None)))
    {
        check_transition(image, resource, name, value)?;
        match value {
            None => then.remove(name),
            Some(value) => then.insert(name.clone(), value.clone()),
        };
    }
    (rules.check)(resource, &then)?;
    check_exists(image, resource)?;
    let consequences = follow_change(image, resource, current, &then)?;
    let changed = explicit
        .into_iter()
        // A broker's settings are written even if nothing changes: a sign to load files anew.
        .filter(|(name, value)| {
            resource.kind == Resource::BROKER || current.get(name) != value.as_ref()
        })
        .chain(implicit.into_iter().map(|name| (name, None)));
    let records = changed
        .map(|(name, value)| config_record(resource.kind, &resource.name, &name, value.as_deref()));
    Ok(records.chain(consequences).collect())
}

/// The values that the steps lead to.
fn edited(
    resource: &Resource,
    current: &SortedMap<String, String>,
    steps: &[(String, ConfigStep)],
    rules: &ConfigRules<'_>,
) -> Result<Vec<(String, Option<String>)>, Refusal> {
    let elements = |name: &str, verb: &str| match (rules.list)(resource.kind, name) {
        None => Err(Refusal::new(
            ErrorCode::INVALID_CONFIG,
            format!("Can't {verb} to key {name} because its type is not LIST."),
        )),
        Some(default) => {
            let list = current.get(name).map_or(default, String::as_str);
            let elements = list.split(',').filter(|element| !element.is_empty());
            Ok(elements.map(str::to_owned).collect::<Vec<_>>())
        }
    };
    let mut values = Vec::with_capacity(steps.len());
    for (name, step) in steps {
        let value = match step {
            // Brokers raise it concurrently, so their requests may arrive out of order.
            ConfigStep::Set(value) if name == SCHEMA_ID_FLOOR => {
                let both = current.get(name).into_iter().chain([value]);
                both.max_by_key(|it| it.trim().parse::<i32>().ok()).cloned()
            }
            ConfigStep::Set(value) => Some(value.clone()),
            ConfigStep::Delete => None,
            ConfigStep::Append(more) => {
                let mut list = elements(name, "APPEND")?;
                let mut known: SortedSet<&str> = list.iter().map(String::as_str).collect();
                let added = more.split(',').filter(|element| known.insert(element));
                let added: Vec<String> = added.map(str::to_owned).collect();
                list.extend(added);
                Some(list.join(","))
            }
            ConfigStep::Subtract(less) => {
                let mut list = elements(name, "SUBTRACT")?;
                // Each mention removes one occurrence, the first.
                let mut mentions: SortedMap<&str, usize> = SortedMap::new();
                for element in less.split(',') {
                    *mentions.entry(element).or_default() += 1;
                }
                list.retain(|element| {
                    let left = mentions.get_mut(element.as_str()).filter(|left| **left > 0);
                    left.map(|left| *left -= 1).is_none()
                });
                Some(list.join(","))
            }
        };
        values.push((name.clone(), value));
    }
    Ok(values)
}

fn check_transition(
    image: &Image,
    resource: &Resource,
    name: &str,
    value: Option<&String>,
) -> Result<(), Refusal> {
    let refuse = |why: String| Err(Refusal::new(ErrorCode::INVALID_CONFIG, why));
    let is_broker_min_isr = resource.kind == Resource::BROKER && name == MIN_ISR;
    if is_broker_min_isr && image.feature(ELR_VERSION) > 0 {
        if !resource.name.is_empty() {
            return refuse(format!(
                "Broker-level {MIN_ISR} cannot be altered while ELR is enabled."
            ));
        }
        if value.is_none() {
            return refuse(format!(
                "Cluster-level {MIN_ISR} cannot be removed while ELR is enabled."
            ));
        }
    }
    let is_cordon = resource.kind == Resource::BROKER && name == CORDONED_LOG_DIRS;
    if is_cordon && image.metadata_version() < CORDONED_DIRECTORIES {
        return refuse(format!(
            "The {CORDONED_LOG_DIRS} configuration value cannot be set because it requires \
             metadata.version >= 4.3-IV0, which is level {CORDONED_DIRECTORIES}."
        ));
    }
    if value.is_some_and(|value| value.len() > VALUE_BYTES_MAX) {
        return refuse(format!(
            "The configuration value cannot be added because it exceeds the maximum value size of \
             {VALUE_BYTES_MAX} bytes."
        ));
    }
    Ok(())
}

fn check_exists(image: &Image, resource: &Resource) -> Result<(), Refusal> {
    let name = &resource.name;
    match resource.kind {
        Resource::TOPIC if image.topic(name).is_none() => Err(Refusal::new(
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            format!("The topic '{name}' does not exist."),
        )),
        Resource::BROKER if !name.is_empty() => {
            let known = name.parse().is_ok_and(|id| {
                let id = NodeId(id);
                image.broker(id).is_some() || image.controllers().any(|it| it.id == id)
            });
            match known {
                true => Ok(()),
                false => Err(Refusal::new(
                    ErrorCode::BROKER_ID_NOT_REGISTERED,
                    format!("No node with id {name} found."),
                )),
            }
        }
        _ => Ok(()),
    }
}

const MIN_ISR: &str = "min.insync.replicas";
/// The setting that keeps new partitions out of directories (KIP-1066).
pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// A change of min.insync.replicas clears the eligible leader replicas (KIP-966).
fn clear_elr(record: &MetadataRecord<'static>) -> Option<MetadataRecord<'static>> {
    let MetadataRecord::Config(config) = record else {
        return None;
    };
    if config.name != MIN_ISR {
        return None;
    }
    let topic_name = match config.resource_type {
        Resource::TOPIC => config.resource_name.clone(),
        _ => "".into(), // all topics
    };
    Some(MetadataRecord::ClearElr(ClearElrRecord { topic_name }))
}

/// Restores the candidates that `records` clear from leaderless partitions. Nothing is committed without a leader,
/// so they still have every committed record, and without them only an unclean election could end the outage.
fn restore_candidates(
    image: &Image,
    records: &[MetadataRecord<'static>],
) -> Vec<MetadataRecord<'static>> {
    let cleared: SortedSet<&str> = records
        .iter()
        .filter_map(|record| match record {
            MetadataRecord::ClearElr(record) => Some(&*record.topic_name),
            _ => None,
        })
        .collect();
    if cleared.is_empty() || planted(Mutation::ElectedWithoutCandidates) {
        return Vec::new();
    }
    let leaderless = image
        .unsettled_partitions()
        .filter(|(topic, _, partition)| {
            partition.leader == NO_LEADER
                && (cleared.contains(&"") || cleared.contains(&&*topic.name))
        });
    leaderless
        .map(|(topic, index, partition)| {
            MetadataRecord::PartitionChange(PartitionChangeRecord {
                partition_id: index.0,
                topic_id: topic.id,
                eligible_leader_replicas: Some(ids(&partition.elr)),
                last_known_elr: Some(ids(&partition.last_known_elr)),
                ..Default::default()
            })
        })
        .collect()
}
