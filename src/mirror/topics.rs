//! New topics and partitions of the source, and its effective topic settings, follow.

use crate::cutover::set_topic;
use crate::link::{Link, TOPICS_PER_REQUEST};
use crate::protocol::Following;
use crate::reconcile::Clusters;
use crate::reconcile::settings::{self, DELETING, Described, Settings};
use crate::timer::Timer;
use crate::{Result, label, log_starts, realign};
use millstream_client::Error;
use millstream_client::admin::NewTopic;
use millstream_client::clock::wall_ms;
use millstream_client::internal::{
    ConfigChange, Deadline, EPOCH_HEADROOM, MirrorTopic, To, TopicState, mirror_topic, resource,
};
use millstream_formats::internal::ColdCollect;
use millstream_formats::wire::ErrorCode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The settings that follow. The others describe a cluster rather than its data, as those of tiered storage do.
const COPIED: [&str; 18] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "flush.messages",
    "flush.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
    "unclean.leader.election.enable",
];
const SETTINGS_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a failed attempt with a topic, which may have read the whole of it.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// A controller refuses changes with more than 10,000 records.
const PARTITIONS_PER_STEP: usize = 5000;

#[derive(Default)]
pub(crate) struct Topics {
    settings_timer: Timer,
    /// The source's settings of each topic.
    wanted: BTreeMap<String, Described>,
    /// Values that this cluster has refused, by topic and setting.
    refused: BTreeMap<(String, String), (String, String)>,
    /// The topics and settings that a failback has kept in this round.
    kept: Vec<(String, String)>,
    /// Why a topic has failed, and when it is tried again.
    failures: BTreeMap<String, (String, Deadline)>,
    /// Why the last attempt to follow the source's deletions has failed.
    deletion_failure: Option<String>,
    losses: log_starts::Losses,
}

impl Topics {
    /// Both clusters' metadata must be fresh.
    pub(crate) fn follow(&mut self, link: &mut Link, report: &mut Following) -> Result<()> {
        let new = link
            .selected()
            .filter(|topic| link.topic(&topic.name).is_none());
        let new = Vec::from_iter(new.cloned());
        self.kept.clear();
        link.store(&link.ledger.record_failback(&link.definition))?;
        let is_due = self.settings_timer.tick(SETTINGS_INTERVAL);
        self.read_settings(link, &new, is_due);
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
            let result = match link.ledger.may_adopt(&link.definition) {
                true => self.attempt(name, |_| realign::adopt(link, topic)),
                false if link.definition.failback => Err(format!(
                    "{name} is not taken over, because an abandoned promotion or failover may have opened it; exclude it, or give it a mirror of its own"
                )),
                false => Err(format!(
                    "{name} is not mirrored, because this cluster has a topic of that name; delete or exclude it, or use --failback"
                )),
            };
            report.problems.extend(result.err());
        }
        for topics in absent.chunks(TOPICS_PER_REQUEST) {
            self.create(link, topics, report)?;
        }
        if is_due {
            self.deletion_failure = self.follow_log_starts(link, false).err();
        }
        report.problems.extend(self.deletion_failure.clone());
        report.notes.extend(self.losses.iter().map(|(part, lost)| {
            let (part, first, last) = (label(part), lost.start, lost.end - 1);
            format!("the source has lost offsets {first} to {last} of {part}, which the copy keeps; `mirror alter -c retention.ms=TIME` keeps them across restarts too")
        }));
        self.report_undescribed(link, report);
        report.notes.extend(under_replicated(link));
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

    /// Deletes what the source has deleted since the last round. The topics must be sealed.
    pub(crate) fn finish(&mut self, link: &mut Link) -> Result<()> {
        self.read_settings(link, &[], false);
        self.follow_log_starts(link, true)
    }

    fn follow_log_starts(&mut self, link: &mut Link, is_final: bool) -> Result<()> {
        let mut parts = link.parts();
        parts.retain(|(name, _)| {
            link.topic(name).is_some_and(|topic| {
                let (source, own) = (self.wanted.get(name), &topic.settings);
                !own.contains_key(mirror_topic::REALIGN)
                    && settings::follows_log_start(&link.definition, &link.ledger, source, own)
            })
        });
        log_starts::follow(link, &parts, &mut self.losses, is_final)
            .map_err(|why| format!("deletions of records do not follow: {why}"))
    }

    /// Reads the settings that are not known yet, or with `is_due` all.
    fn read_settings(&mut self, link: &mut Link, new: &[TopicState], is_due: bool) {
        let mirrored = link
            .topics
            .iter()
            .filter(|topic| link.original(topic).is_ok());
        let all: BTreeSet<String> = mirrored
            .map(|it| it.name.clone())
            .chain(new.iter().map(|it| it.name.clone()))
            .cold_collect();
        self.wanted.retain(|name, _| all.contains(name));
        self.refused.retain(|(name, _), _| all.contains(name));
        let names = Vec::from_iter(all.iter().filter(|name| {
            is_due || matches!(self.wanted.get(*name), None | Some(Described::Failed(..)))
        }));
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let response =
                link.source
                    .admin
                    .config_values(To::Any, resource::TOPIC, names, &COPIED);
            let mut response = response.map(BTreeMap::from_iter);
            for &name in names {
                let failure = |error: &Error| match error.is_retriable()
                    || error.code() == Some(ErrorCode::UNKNOWN_SERVER_ERROR)
                {
                    true => Described::Failed(error.to_string()),
                    false => Described::Refused(error.to_string()),
                };
                let outcome = response
                    .as_mut()
                    .map(|all| Some(all.remove(name)?.check("describe the settings")));
                let described = match outcome {
                    Ok(Some(Ok(values))) => Described::Settings(
                        values
                            .into_iter()
                            .filter(|(key, _)| COPIED.contains(&&**key))
                            .collect(),
                    ),
                    Ok(Some(Err(error))) => failure(&error),
                    Ok(None) => Described::Failed("the response omits the topic".into()),
                    Err(error) => failure(error),
                };
                self.wanted.insert(name.clone(), described);
            }
        }
    }

    /// A topic that is not copied is a problem, and so is an error that may pass. A promotion waits for both.
    fn report_undescribed(&self, link: &Link, report: &mut Following) {
        let (mut absent, mut refused, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for (name, described) in &self.wanted {
            match described {
                Described::Settings(_) => {}
                Described::Refused(why) | Described::Failed(why)
                    if link.topic(name).is_none() && !self.is_creatable(link, name) =>
                {
                    absent.push((name, why))
                }
                Described::Refused(why) => refused.push((name, why)),
                Described::Failed(why) => failed.push((name, why)),
            }
        }
        report.problems.extend(absent.first().map(|(name, why)| {
            let others = and_more(absent.len() - 1);
            format!("{name}{others} is not mirrored, because its settings are unknown: {why}; allow DescribeConfigs at the source, or set cleanup.policy with `mirror alter -c`")
        }));
        for (topics, lines) in [(refused, &mut report.notes), (failed, &mut report.problems)] {
            lines.extend(topics.first().map(|(name, why)| {
                let others = and_more(topics.len() - 1);
                format!("the settings of {name}{others} do not follow without DescribeConfigs at the source: {why}")
            }));
        }
    }

    /// The settings that a topic with that replication factor is to have, as far as this cluster accepts them.
    fn settings_of(&self, link: &Link, topic: &str, factor: usize) -> Settings {
        let mut settings = settings::wanted(&link.definition, self.wanted.get(topic));
        let of_source = link.source.topics.get(topic).map_or(factor, replicas);
        settings::leave_spare_replica(&link.definition, &mut settings, of_source, factor);
        settings.retain(|key, value| {
            self.refused
                .get(&(topic.to_owned(), key.clone()))
                .is_none_or(|(refused, _)| refused != value)
        });
        settings
    }

    fn is_creatable(&self, link: &Link, topic: &str) -> bool {
        settings::is_creatable(&link.definition, self.wanted.get(topic))
    }

    /// A retention that is unknown, or that this cluster refuses, deletes nothing.
    fn create(
        &mut self,
        link: &mut Link,
        topics: &[&TopicState],
        report: &mut Following,
    ) -> Result<()> {
        let default_factor = default_replication_factor(link, &topics[0].name)?;
        let mut pending = Vec::from_iter(
            topics
                .iter()
                .copied()
                .filter(|topic| self.is_creatable(link, &topic.name)),
        );
        let whole = realign::whole_partitions(&mut link.source, &pending);
        for uses_source_settings in [true, false] {
            let configs = Vec::from_iter(pending.iter().map(|topic| {
                let mut settings = settings::unlimited(&topic.name);
                if uses_source_settings {
                    let factor = replication_factor(link, topic, default_factor);
                    settings.extend(self.settings_of(link, &topic.name, factor as usize));
                }
                settings.extend(membership(link, topic));
                settings.insert(mirror_topic::SINCE_MS.into(), wall_ms().to_string());
                settings.insert(mirror_topic::SKIPS.into(), whole[&topic.name].clone());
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
                            replication_factor: replication_factor(link, topic, default_factor),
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

    fn update_settings(&mut self, link: &mut Link, topic: &MirrorTopic) -> Result<()> {
        let name = &topic.name;
        let factor = link.local.topics.get(name).map_or(usize::MAX, replicas);
        let mut settings = self.settings_of(link, name, factor);
        settings.retain(|key, value| topic.settings.get(key) != Some(value));
        if DELETING.iter().any(|key| settings.contains_key(*key)) {
            let effective = link.local.call(|admin| {
                let found = admin
                    .config_values(To::Any, resource::TOPIC, &[name], &DELETING)?
                    .pop();
                found
                    .map(|(_, it)| it.check("describe the settings"))
                    .transpose()
            })?;
            let effective = Settings::from_iter(effective.into_iter().flatten());
            let kept =
                settings::keep_history(&link.definition, &link.ledger, &effective, &mut settings);
            self.kept
                .extend(kept.into_iter().map(|key| (name.clone(), key.to_owned())));
        }
        let changes = Vec::from_iter(
            settings
                .iter()
                .map(|(key, value)| (key.as_str(), Some(value.as_str()))),
        );
        if changes.is_empty() || set_topic(&mut link.local.admin, name, &changes).is_ok() {
            return Ok(());
        }
        for (key, value) in &settings {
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

fn replication_factor(link: &Link, original: &TopicState, default: i16) -> i16 {
    settings::replication_factor(
        link.definition.replication_factor,
        replicas(original),
        default,
        link.registered_brokers,
    )
}

fn replicas(topic: &TopicState) -> usize {
    topic
        .partitions
        .iter()
        .map(|it| it.replicas.len())
        .min()
        .unwrap_or(1)
}

/// The larger of this broker's default and the controller's, which only the validation of a new topic shows.
fn default_replication_factor(link: &mut Link, topic: &str) -> Result<i16> {
    let probe = NewTopic {
        name: topic,
        partitions: 1,
        replication_factor: -1,
        configs: &[],
    };
    let outcome = link
        .local
        .call(|admin| admin.create_topics(&[probe], &[], true))?
        .pop();
    let of_controller = outcome
        .and_then(|(_, it)| it.ok())
        .map_or(1, |it| it.replication_factor);
    Ok(link.default_replication_factor.max(of_controller))
}

/// Names the topics with fewer replicas than this cluster's default, unless the operator has chosen their number.
fn under_replicated(link: &Link) -> Option<String> {
    let default = usize::try_from(link.default_replication_factor).ok()?;
    let topics = link
        .topics
        .iter()
        .filter_map(|it| link.local.topics.get(&it.name));
    let mut topics =
        topics.filter(|it| link.definition.replication_factor.is_none() && replicas(it) < default);
    let (name, others) = (&topics.next()?.name, and_more(topics.count()));
    Some(format!(
        "the replication factor of {name}{others} is below default.replication.factor={default}"
    ))
}

fn and_more(count: usize) -> String {
    match count {
        0 => String::new(),
        _ => format!(" and {count} more"),
    }
}
