//! The settings and the replication factor of a mirror topic. A setting that is unknown deletes nothing.

use super::ledger::Ledger;
use millstream_client::internal::{InternalTopic, MirrorDefinition};
use millstream_formats::sorted::SortedMap;
use millstream_model::mutation::bug::Bug;
use std::collections::BTreeMap;

pub type Settings = BTreeMap<String, String>;

/// The settings that decide which records a topic keeps.
pub const DELETING: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];
/// The durability settings at their weakest, which do not replace this cluster's defaults.
const WEAKEST: [(&str, &str); 4] = [
    ("flush.messages", "9223372036854775807"),
    ("flush.ms", "9223372036854775807"),
    ("min.insync.replicas", "1"),
    ("unclean.leader.election.enable", "true"),
];

/// The source's response to DescribeConfigs for a topic.
#[derive(Clone, Debug)]
pub enum Described {
    Settings(Settings),
    /// An error that a retry does not change.
    Refused(String),
    /// A retriable error.
    Failed(String),
}

/// Whether a topic can be created. A guessed cleanup policy would compact a log, or keep the keys that the source has deleted.
pub fn is_creatable(definition: &MirrorDefinition, source: Option<&Described>) -> bool {
    matches!(source, Some(Described::Settings(_)))
        || definition.topic_configs.contains_key("cleanup.policy")
        || Bug::UnknownSettingsGuessed.is_planted()
}

/// Whether a topic with the settings `own` deletes the records before the source's log start. DeleteRecords looks like
/// retention there, so a topic that is to keep more than its source does not. Nor does a failback, whose source may
/// never have had this cluster's older records.
pub fn follows_log_start(
    definition: &MirrorDefinition,
    ledger: &Ledger,
    source: Option<&Described>,
    own: &SortedMap<String, String>,
) -> bool {
    let Some(Described::Settings(source)) = source else {
        return false;
    };
    let follows = |key: &&str| {
        let values = source.get(*key).zip(own.get(*key));
        !definition.topic_configs.contains_key(*key)
            && values.is_some_and(|(source, own)| !deletes_more(source, own))
    };
    let deletes = own
        .get("cleanup.policy")
        .is_some_and(|it| it.contains("delete"));
    deletes && !ledger.is_failback(definition) && DELETING.iter().all(follows)
}

/// The source's settings under the mirror's own. Compacted topics cannot be tiered.
pub fn wanted(definition: &MirrorDefinition, source: Option<&Described>) -> Settings {
    let mut settings = match source {
        Some(Described::Settings(settings)) => settings.clone(),
        _ => Settings::new(),
    };
    settings.retain(|key, value| !WEAKEST.contains(&(key, value)));
    settings.extend(definition.topic_configs.clone());
    if settings
        .get("cleanup.policy")
        .is_some_and(|it| it.contains("compact"))
    {
        settings
            .retain(|key, _| !key.starts_with("remote.") && !key.starts_with("local.retention."));
    }
    settings
}

/// Lowers the source's `min.insync.replicas` for a copy with fewer replicas, so that it too can lose a broker. Acknowledged
/// records stay on two brokers.
pub fn leave_spare_replica(
    definition: &MirrorDefinition,
    settings: &mut Settings,
    source: usize,
    copy: usize,
) {
    const KEY: &str = "min.insync.replicas";
    if copy < source
        && !definition.topic_configs.contains_key(KEY)
        && let Some(value) = settings.get_mut(KEY)
        && let Ok(minimum) = value.parse::<usize>()
    {
        *value = minimum.min(copy.max(3) - 1).to_string();
    }
}

/// What a new topic has in place of this cluster's defaults.
pub fn unlimited(topic: &str) -> Settings {
    let is_registry = InternalTopic::named(topic) == Some(InternalTopic::Schemas);
    let policy = if is_registry { "compact" } else { "delete" };
    let mut settings = vec![
        ("cleanup.policy", policy),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
    ];
    // The registry writes to the copy once the mirror has ended, and sets these only on a topic that it creates.
    if is_registry {
        settings.push(("flush.messages", "1"));
        settings.push(("unclean.leader.election.enable", "false"));
    }
    settings
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// Removes the changes by which a failback would delete more than the topic's `effective` settings do, and returns
/// their keys. A second site may have kept less.
pub fn keep_history(
    definition: &MirrorDefinition,
    ledger: &Ledger,
    effective: &Settings,
    changes: &mut Settings,
) -> Vec<&'static str> {
    let kept = Vec::from_iter(DELETING.into_iter().filter(|key| {
        let is_harmful = |value: &String| {
            effective
                .get(*key)
                .is_none_or(|own| deletes_more(value, own))
        };
        ledger.is_failback(definition)
            && !definition.topic_configs.contains_key(*key)
            && changes.get(*key).is_some_and(is_harmful)
    }));
    changes.retain(|key, _| !kept.contains(&key.as_str()));
    kept
}

/// Whether a value of one of [`DELETING`] removes records that the other keeps.
fn deletes_more(value: &str, other: &str) -> bool {
    match (value.parse::<i64>(), other.parse::<i64>()) {
        (Ok(limit), Ok(other)) => limit >= 0 && (other < 0 || limit < other),
        _ => value
            .split(',')
            .any(|policy| !other.contains(policy.trim())),
    }
}

/// The `configured` one, or else the larger of the source's and this cluster's default, as far as there are brokers. A
/// source that keeps its records in an object store reports one replica.
pub fn replication_factor(
    configured: Option<i16>,
    source: usize,
    default: i16,
    brokers: usize,
) -> i16 {
    let saturate = |count: usize| i16::try_from(count).unwrap_or(i16::MAX);
    configured.unwrap_or(saturate(source).max(default).min(saturate(brokers)).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_factor_is_at_least_the_default_unless_configured() {
        assert_eq!(replication_factor(None, 1, 3, 5), 3);
        assert_eq!(replication_factor(None, 4, 3, 5), 4);
        assert_eq!(replication_factor(None, 1, 3, 2), 2);
        assert_eq!(replication_factor(Some(1), 3, 3, 5), 1);
    }
}
