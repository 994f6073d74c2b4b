//! New topics and partitions of the source, and its effective topic settings, follow.

use crate::cutover::set_topic;
use crate::link::{Link, TOPICS_PER_REQUEST};
use crate::protocol::Following;
use crate::timer::Timer;
use crate::{Result, realign};
use millstream_client::admin::NewTopic;
use millstream_client::clock::wall_ms;
use millstream_client::internal::{
    ConfigChange, Deadline, EPOCH_HEADROOM, InternalTopic, MirrorTopic, To, TopicState,
    mirror_topic, resource,
};
use millstream_formats::internal::ColdCollect;
use millstream_formats::wire::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The settings that follow. The others describe a cluster rather than its data, as `min.insync.replicas` does.
const COPIED: [&str; 14] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];
/// Those that decide which records a topic keeps.
const DELETING: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];
const SETTINGS_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a failed attempt with a topic, which may have read the whole of it.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// A controller refuses changes with more than 10,000 records.
const PARTITIONS_PER_STEP: usize = 5000;

type Settings = BTreeMap<String, String>;

#[derive(Default)]
pub(crate) struct Topics {
    settings_timer: Timer,
    /// The settings that each topic is to have; `None` if the source does not show them.
    wanted: BTreeMap<String, Option<Settings>>,
    /// Values that this cluster has refused, by topic and setting.
    refused: BTreeMap<(String, String), (String, String)>,
    /// The topics and settings that a failback has kept in this round.
    kept: Vec<(String, String)>,
    /// Why a topic has failed, and when it is tried again.
    failures: BTreeMap<String, (String, Deadline)>,
}

impl Topics {
    /// Both clusters' metadata must be fresh.
    pub(crate) fn follow(&mut self, link: &mut Link, report: &mut Following) -> Result<()> {
        let new = link
            .selected()
            .filter(|topic| link.topic(&topic.name).is_none());
        let new = Vec::from_iter(new.cloned());
        self.kept.clear();
        self.read_settings(link, &new)?;
        self.failures.retain(|_, (_, retry)| retry.left().is_some());
        for topic in link.topics.clone() {
            let result = self.attempt(&topic.name, |this| this.update(link, &topic));
            report.problems.extend(result.err());
        }
        let (existing, absent): (Vec<_>, Vec<_>) = new
            .iter()
            .partition(|it| link.local.topics.contains_key(&it.name));
        for topic in existing {
            let name = &topic.name;
            let result = match link.definition.failback {
                true => self.attempt(name, |_| realign::adopt(link, topic)),
                false => Err(format!(
                    "{name} is not mirrored, because this cluster has a topic of that name; delete or exclude it, or use --failback"
                )),
            };
            report.problems.extend(result.err());
        }
        for topics in absent.chunks(TOPICS_PER_REQUEST) {
            self.create(link, topics, report)?;
        }
        let hidden = self
            .wanted
            .iter()
            .filter(|(_, settings)| settings.is_none());
        if let Some((name, _)) = hidden.clone().next() {
            let others = Some(hidden.count() - 1).filter(|count| *count > 0);
            let others = others
                .map(|count| format!(" and {count} more"))
                .unwrap_or_default();
            report.notes.push(format!(
                "the settings of {name}{others} do not follow without DescribeConfigs at the source"
            ));
        }
        report.notes.extend(self.kept.drain(..).map(|(topic, key)| {
            format!("{key} of {topic} does not follow, because it may delete records that only this cluster has; `mirror alter -c` sets it")
        }));
        let refused = self.refused.iter();
        report
            .notes
            .extend(refused.map(|((topic, key), (_, why))| {
                format!("{key} of {topic} does not follow: {why}")
            }));
        Ok(())
    }

    /// Runs `work` unless it has failed recently.
    fn attempt(&mut self, topic: &str, work: impl FnOnce(&mut Topics) -> Result<()>) -> Result<()> {
        if let Some((why, _)) = self.failures.get(topic) {
            return Err(why.clone());
        }
        work(self).inspect_err(|why| {
            self.failures.insert(
                topic.to_owned(),
                (why.clone(), Deadline::after(RETRY_INTERVAL)),
            );
        })
    }

    /// Has the next round read the settings of all topics.
    pub(crate) fn hurry(&mut self) {
        self.settings_timer.expire();
        self.failures.clear();
    }

    fn read_settings(&mut self, link: &mut Link, new: &[TopicState]) -> Result<()> {
        let mirrored = link
            .topics
            .iter()
            .filter(|topic| link.original(topic).is_ok());
        let all: BTreeSet<String> = mirrored
            .map(|it| it.name.clone())
            .chain(new.iter().map(|it| it.name.clone()))
            .cold_collect();
        if self.settings_timer.tick(SETTINGS_INTERVAL) {
            self.wanted.clear();
        }
        self.wanted.retain(|name, _| all.contains(name));
        self.refused.retain(|(name, _), _| all.contains(name));
        let names = Vec::from_iter(all.iter().filter(|name| !self.wanted.contains_key(*name)));
        for names in names.chunks(TOPICS_PER_REQUEST) {
            for (name, outcome) in link
                .source
                .call(|admin| admin.config_values(To::Any, resource::TOPIC, names, &COPIED))?
            {
                let settings = match outcome.result() {
                    Ok(values) => Some(
                        values
                            .into_iter()
                            .filter(|(key, _)| COPIED.contains(&&**key))
                            .collect(),
                    ),
                    Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => None,
                    Err(_) => continue,
                };
                self.wanted.insert(name, settings);
            }
        }
        Ok(())
    }

    /// The source's settings under the mirror's own. Compacted topics cannot be tiered.
    fn settings_of(&self, link: &Link, topic: &str) -> Settings {
        let mut settings = self
            .wanted
            .get(topic)
            .cloned()
            .flatten()
            .unwrap_or_default();
        settings.extend(link.definition.topic_configs.clone());
        if settings
            .get("cleanup.policy")
            .is_some_and(|policy| policy.contains("compact"))
        {
            settings.retain(|key, _| {
                !key.starts_with("remote.") && !key.starts_with("local.retention.")
            });
        }
        settings.retain(|key, value| {
            self.refused
                .get(&(topic.to_owned(), key.clone()))
                .is_none_or(|(refused, _)| refused != value)
        });
        settings
    }

    /// A topic whose settings are unknown or refused begins with ones that delete nothing.
    fn create(
        &mut self,
        link: &mut Link,
        topics: &[&TopicState],
        report: &mut Following,
    ) -> Result<()> {
        let mut pending = Vec::from_iter(
            topics
                .iter()
                .copied()
                .filter(|topic| self.wanted.contains_key(&topic.name)),
        );
        for uses_source_settings in [true, false] {
            let configs = Vec::from_iter(pending.iter().map(|topic| {
                let is_registry = InternalTopic::named(&topic.name) == Some(InternalTopic::Schemas);
                let policy = if is_registry { "compact" } else { "delete" };
                let safe = [
                    ("cleanup.policy", policy),
                    ("retention.ms", "-1"),
                    ("retention.bytes", "-1"),
                ];
                let mut settings =
                    Settings::from(safe.map(|(key, value)| (key.to_owned(), value.to_owned())));
                if uses_source_settings {
                    settings.extend(self.settings_of(link, &topic.name));
                }
                settings.extend(membership(link, topic));
                settings.insert(mirror_topic::SINCE_MS.into(), wall_ms().to_string());
                Vec::from_iter(settings)
            }));
            let requested =
                Vec::from_iter(
                    pending
                        .iter()
                        .zip(&configs)
                        .map(|(topic, configs)| NewTopic {
                            name: &topic.name,
                            partitions: topic.partitions.len().min(PARTITIONS_PER_STEP) as i32,
                            replication_factor: replication_factor(link, topic),
                            configs,
                        }),
                );
            if requested.is_empty() {
                break;
            }
            let mut again = BTreeSet::new();
            for (name, outcome) in link
                .local
                .call(|admin| admin.create_topics(&requested, &[], false))?
            {
                match outcome.code {
                    ErrorCode::NONE => {
                        tracing::info!("mirror {} has created {name}", link.definition.name)
                    }
                    // The last round has created it.
                    ErrorCode::TOPIC_ALREADY_EXISTS => {}
                    ErrorCode::INVALID_CONFIG if uses_source_settings => drop(again.insert(name)),
                    _ => report.problems.extend(
                        outcome
                            .check(&format!("create {name}"))
                            .err()
                            .map(|it| it.to_string()),
                    ),
                }
            }
            pending.retain(|topic| again.contains(&topic.name));
        }
        Ok(())
    }

    fn update(&mut self, link: &mut Link, topic: &MirrorTopic) -> Result<()> {
        let (name, original) = (&topic.name, link.original(topic)?);
        let (count, floor) = (original.partitions.len(), epoch_floor(original));
        // The floor goes first: new partitions begin with it.
        let stored = topic
            .settings
            .get(mirror_topic::EPOCH)
            .and_then(|epoch| epoch.parse().ok());
        if stored.unwrap_or(0) < floor - EPOCH_HEADROOM / 2 {
            set_topic(
                &mut link.local.admin,
                name,
                &[(mirror_topic::EPOCH, Some(&floor.to_string()))],
            )?;
        }
        if count > topic.epochs.len() {
            let count = count.min(topic.epochs.len() + PARTITIONS_PER_STEP);
            let grown = link
                .local
                .call(|admin| admin.create_partitions(&[name], count as i32, false))?;
            for (_, outcome) in grown
                .into_iter()
                .filter(|(_, it)| it.code != ErrorCode::INVALID_PARTITIONS)
            {
                outcome
                    .check(&format!("add partitions to {name}"))
                    .map_err(|error| error.to_string())?;
            }
        }
        self.update_settings(link, topic)?;
        match topic.settings.contains_key(mirror_topic::REALIGN) {
            true => realign::realign(link, topic),
            false => Ok(()),
        }
    }

    /// Removes the source's settings that would delete more than the topic's own. A second site may have kept less.
    fn keep_history(
        &mut self,
        link: &mut Link,
        topic: &MirrorTopic,
        settings: &mut Settings,
    ) -> Result<()> {
        let keys = Vec::from_iter(DELETING.into_iter().filter(|key| {
            settings
                .get(*key)
                .is_some_and(|value| topic.settings.get(*key) != Some(value))
                && !link.definition.topic_configs.contains_key(*key)
        }));
        if keys.is_empty() {
            return Ok(());
        }
        let own = link.local.call(|admin| {
            let found = admin
                .config_values(To::Any, resource::TOPIC, &[&topic.name], &keys)?
                .pop();
            found
                .map(|(_, it)| it.check("describe the settings"))
                .transpose()
        })?;
        for key in keys {
            let own = own.as_ref().and_then(|own| own.get(key));
            if own.is_none_or(|own| deletes_more(&settings[key], own)) {
                settings.remove(key);
                self.kept.push((topic.name.clone(), key.to_owned()));
            }
        }
        Ok(())
    }

    fn update_settings(&mut self, link: &mut Link, topic: &MirrorTopic) -> Result<()> {
        let (name, mut settings) = (&topic.name, self.settings_of(link, &topic.name));
        if link.definition.failback {
            self.keep_history(link, topic, &mut settings)?;
        }
        let changed = settings
            .iter()
            .filter(|(key, value)| topic.settings.get(*key) != Some(value));
        let changes =
            Vec::from_iter(changed.map(|(key, value)| (key.as_str(), Some(value.as_str()))));
        if changes.is_empty() || set_topic(&mut link.local.admin, name, &changes).is_ok() {
            return Ok(());
        }
        for (key, value) in settings
            .iter()
            .filter(|(key, _)| changes.iter().any(|(changed, _)| changed == key))
        {
            let change = [(key.as_str(), ConfigChange::Set(value))];
            let outcome = link.local.call(|admin| {
                admin.alter_configs(To::Any, resource::TOPIC, name, &change, false)
            })?;
            if outcome.code == ErrorCode::INVALID_CONFIG {
                let why = outcome.message.unwrap_or_default();
                self.refused
                    .insert((name.clone(), key.clone()), (value.clone(), why));
            } else {
                outcome
                    .check(&format!("set {key} of {name}"))
                    .map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }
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

/// The settings that make a topic the copy of that one.
pub(crate) fn membership(link: &Link, original: &TopicState) -> Settings {
    let mut settings = Settings::from([
        (mirror_topic::MIRROR.into(), link.definition.name.clone()),
        (
            mirror_topic::EPOCH.into(),
            epoch_floor(original).to_string(),
        ),
    ]);
    if !original.id.is_zero() {
        settings.insert(mirror_topic::SOURCE_ID.into(), original.id.to_string());
    }
    settings
}

fn epoch_floor(original: &TopicState) -> i32 {
    let highest = original.partitions.iter().map(|it| it.leader_epoch.0).max();
    highest.unwrap_or(0).max(0).saturating_add(EPOCH_HEADROOM)
}

/// The mirror's, or else the source's as far as this cluster has brokers.
fn replication_factor(link: &Link, original: &TopicState) -> i16 {
    let replicas = original
        .partitions
        .iter()
        .map(|it| it.replicas.len())
        .min()
        .unwrap_or(1);
    let possible = replicas.clamp(1, link.registered_brokers.max(1));
    link.definition
        .replication_factor
        .unwrap_or(possible.try_into().unwrap_or(1))
}
