//! Says before a command runs which records it will delete, and when.
//!
//! The notices go to stderr and never keep a command from running: what a broker does not answer soon, or the user may
//! not describe, is left out.

use crate::client::{At, Client, Connect, Part, To, TopicState, group_by, resource};
use crate::failure::warn;
use crate::output::{counted, size};
use millstream::sorted::SortedMap;
use millstream::types::{NodeId, Offset, Timestamp};
use millstream_client::clock::wall_ms;
use millstream_client::internal::{ConfigChange, ConfigDetails, ConfigProperty, Visibility};
use std::time::Duration;

/// How long one of the requests may take.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A broker's default can affect thousands of topics. So many are examined.
const TOPICS_MAX: usize = 20;

const CHECK_INTERVAL: &str = "log.retention.check.interval.ms";
const BACKOFF: &str = "log.cleaner.backoff.ms";
const DELETE_DELAY: &str = "log.segment.delete.delay.ms";
const OWN_DELETE_DELAY: &str = "file.delete.delay.ms";
const TIERING: &str = "remote.storage.enable";
/// The static defaults of `retention.ms` in other units, which are not among its synonyms. The first one wins.
const STATIC_RETENTION: [(&str, i64); 2] = [
    ("log.retention.minutes", 60_000),
    ("log.retention.hours", 3_600_000),
];
/// Only the releases of Millstream that have the delays describe it.
const AUTO_FORMAT: &str = "millstream.auto.format.enable";

/// A topic property that deletes records.
#[derive(Clone, Copy)]
struct Deleting<'a> {
    name: &'static str,
    /// The dynamic broker property that is its default.
    synonym: &'static str,
    default: &'a str,
}

const DELETING: [Deleting<'static>; 5] = [
    Deleting {
        name: "cleanup.policy",
        synonym: "log.cleanup.policy",
        default: "delete",
    },
    Deleting {
        name: "retention.ms",
        synonym: "log.retention.ms",
        default: "604800000",
    },
    Deleting {
        name: "retention.bytes",
        synonym: "log.retention.bytes",
        default: "-1",
    },
    Deleting {
        name: "min.compaction.lag.ms",
        synonym: "log.cleaner.min.compaction.lag.ms",
        default: "0",
    },
    Deleting {
        name: "delete.retention.ms",
        synonym: "log.cleaner.delete.retention.ms",
        default: "86400000",
    },
];

/// Where a setting is changed. The numbers are Kafka's sources of a value, of which the lowest wins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Level {
    Topic = 1,
    Broker = 2,
    AllBrokers = 3,
}

type Changes<'a> = [(&'a str, ConfigChange<'a>)];

/// Where the records end that a command deletes.
#[derive(Clone, Copy)]
enum Until {
    End,
    Time(Timestamp),
    Offset(Offset),
}

/// What a topic's settings delete. `None` is no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Cleanup {
    compacts: bool,
    ms: Option<u64>,
    bytes: Option<u64>,
    /// The ages from which compaction removes replaced values, and tombstones.
    lag_ms: Option<u64>,
    tombstone_ms: Option<u64>,
}

impl Cleanup {
    fn of([policy, ms, bytes, lag_ms, tombstone_ms]: [String; 5]) -> Cleanup {
        let has = |word| elements(&policy).any(|it| it == word);
        let limit = |text: String| text.trim().parse().ok().filter(|_| has("delete"));
        let age = |text: String| text.trim().parse().ok().filter(|_| has("compact"));
        Cleanup {
            compacts: has("compact"),
            ms: limit(ms),
            bytes: limit(bytes),
            lag_ms: age(lag_ms),
            tombstone_ms: age(tombstone_ms),
        }
    }

    /// The parts that delete more than `before` did, if any.
    fn beyond(self, before: Cleanup) -> Option<Cleanup> {
        let shorter =
            |new: Option<u64>, old: Option<u64>| new.filter(|new| old.is_none_or(|old| *new < old));
        let added = Cleanup {
            compacts: self.compacts && !before.compacts,
            ms: shorter(self.ms, before.ms),
            bytes: shorter(self.bytes, before.bytes),
            lag_ms: shorter(self.lag_ms, before.lag_ms).filter(|_| before.compacts),
            tombstone_ms: shorter(self.tombstone_ms, before.tombstone_ms)
                .filter(|_| before.compacts),
        };
        let limits = [added.ms, added.bytes, added.lag_ms, added.tombstone_ms];
        (added.compacts || limits.iter().any(Option::is_some)).then_some(added)
    }
}

/// Announces the deletion of topics that have records.
pub(crate) fn announce_deletion(connect: &Connect, names: &[impl AsRef<str>]) {
    let mut survey = Survey::new(connect);
    let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    let topics = survey.client.topics(Some(&names), false);
    let topics = topics.unwrap_or_default();
    let counts = survey.records_before(&topics, Until::End);
    for (name, count) in counts {
        let own = survey.topic_values(&name);
        let delay_ms = survey.broker_ms(DELETE_DELAY);
        let own_ms = own.get(OWN_DELETE_DELAY).and_then(|it| it.parse().ok());
        let mut when = match delay_ms {
            Some(ms) if survey.all_brokers_wait() => format!(
                "for {}, while `millstream log quarantine export` can read them",
                duration(ms.max(own_ms.unwrap_or(0)))
            ),
            Some(ms) => format!("for {} at most", duration(ms)),
            None => format!("for {DELETE_DELAY}"),
        };
        if own.get(TIERING).is_some_and(|it| it == "true") {
            when += "; remote segments go at once";
        }
        let records = counted(count, "record");
        warn(format!(
            "this deletes '{name}' with up to {records}; its files stay {when}"
        ));
    }
}

/// Announces a DeleteRecords request for these partitions. `None` is the end of each log.
pub(crate) fn announce_truncation(
    connect: &Connect,
    (topic, partitions): (&TopicState, &[i32]),
    before: Option<Offset>,
) {
    let mut topic = topic.clone();
    topic.partitions.retain(|it| partitions.contains(&it.index));
    let until = before.map_or(Until::End, Until::Offset);
    for (name, count) in Survey::new(connect).records_before(&[topic], until) {
        let records = counted(count, "record");
        warn(format!("this deletes up to {records} of '{name}' at once"));
    }
}

/// Announces what changed settings will delete, of `topic` or else of all topics. `to` is a broker that they concern.
pub(crate) fn announce_change(
    connect: &Connect,
    (level, to): (Level, To),
    topic: Option<&str>,
    changes: &Changes<'_>,
) {
    let is_changed = |it: &Deleting<'_>| changes.iter().any(|(name, _)| *name == it.name_at(level));
    if !DELETING.iter().any(is_changed) {
        return;
    }
    let mut survey = Survey::new(connect);
    let only = topic.map(|name| [name]);
    let topics = (survey.client).topics(only.as_ref().map(|it| &it[..]), false);
    let topics = topics.unwrap_or_default();
    let names: Vec<&str> = topics.iter().map(|it| it.name.as_str()).collect();
    let details = ConfigDetails {
        synonyms: true,
        documentation: false,
    };
    let keys = DELETING.map(|it| it.name);
    let described =
        (survey.client).describe_configs(to, resource::TOPIC, &names, Some(&keys), details);
    let described = described.unwrap_or_default().into_iter();
    let static_ms = survey.static_retention_ms().map(|ms| ms.to_string());
    let deleting = DELETING.map(|it| match (it.name, &static_ms) {
        ("retention.ms", Some(default)) => Deleting { default, ..it },
        _ => it,
    });
    let mut affected = described.filter_map(|(name, properties)| {
        let properties = properties.ok()?;
        let values = |changes: &Changes<'_>| {
            Cleanup::of(deleting.map(|it| it.value(&properties, level, changes)))
        };
        Some((name, values(changes).beyond(values(&[]))?))
    });
    for (name, added) in affected.by_ref().take(TOPICS_MAX) {
        if let Some(topic) = topics.iter().find(|it| it.name == name) {
            survey.announce(topic, added);
        }
    }
    if let more @ 1.. = affected.count() {
        let topics = counted(more, "more topic");
        warn(format!("this can delete records of {topics}"));
    }
}

impl Deleting<'_> {
    fn name_at(&self, level: Level) -> &'static str {
        match level {
            Level::Topic => self.name,
            Level::Broker | Level::AllBrokers => self.synonym,
        }
    }

    /// A topic's value after the changes.
    fn value(&self, properties: &[ConfigProperty], level: Level, changes: &Changes<'_>) -> String {
        let property = properties.iter().find(|it| it.name == self.name);
        let current = property.and_then(|it| it.value.as_deref());
        let current = current.unwrap_or(self.default).to_owned();
        let change = changes.iter().find(|it| it.0 == self.name_at(level));
        let (Some(property), Some((_, change))) = (property, change) else {
            return current;
        };
        if (1..level as i8).contains(&property.config_source) {
            return current;
        }
        match *change {
            ConfigChange::Set(value) => value.to_owned(),
            ConfigChange::Append(added) => format!("{current},{added}"),
            ConfigChange::Subtract(removed) => {
                let kept =
                    elements(&current).filter(|it| elements(removed).all(|gone| gone != *it));
                kept.collect::<Vec<_>>().join(",")
            }
            ConfigChange::Delete if property.config_source != level as i8 => current,
            ConfigChange::Delete => {
                let mut inherited = property
                    .synonyms
                    .iter()
                    .filter(|it| it.source > level as i8);
                let found = inherited.find(|it| it.name == self.synonym);
                let value = found.and_then(|it| it.value.as_deref());
                value.unwrap_or(self.default).to_owned()
            }
        }
    }
}

fn elements(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

fn duration(ms: u64) -> String {
    let units = [
        (86_400_000, "d"),
        (3_600_000, "h"),
        (60_000, "min"),
        (1000, "s"),
    ];
    let unit = (units.into_iter()).find(|(unit_ms, _)| ms > 0 && ms.is_multiple_of(*unit_ms));
    let (unit_ms, name) = unit.unwrap_or((1, "ms"));
    format!("{} {name}", ms / unit_ms)
}

fn values_of(
    client: &mut Client,
    node: NodeId,
    keys: &[&str],
) -> Option<SortedMap<String, String>> {
    let names = [node.to_string()];
    let described = client.config_values(To::Node(node), resource::BROKER, &names, keys);
    described.ok()?.pop()?.1.ok()
}

/// The questions to the cluster, on connections of their own.
struct Survey {
    client: Client,
    /// The settings of one broker, once they were asked for.
    broker: Option<SortedMap<String, String>>,
    all_wait: Option<bool>,
}

impl Survey {
    fn new(connect: &Connect) -> Survey {
        Survey {
            client: Client::new(&connect.with_timeout_max(TIMEOUT)),
            broker: None,
            all_wait: None,
        }
    }

    fn announce(&mut self, topic: &TopicState, added: Cleanup) {
        let (name, topics) = (&topic.name, std::slice::from_ref(topic));
        if let Some(ms) = added.ms {
            let since = Timestamp(wall_ms().saturating_sub_unsigned(ms).max(0));
            if let Some(count) = self.records_before(topics, Until::Time(since)).get(name) {
                let (records, age) = (counted(*count, "record"), duration(ms));
                let when = self.when(CHECK_INTERVAL, 0);
                warn(format!(
                    "this deletes up to {records} of '{name}', those older than {age}, {when}"
                ));
            }
        }
        if let Some(bytes) = added.bytes
            && let excess @ 1.. = self.bytes_beyond(topic, bytes)
        {
            let (excess, when) = (size(excess), self.when(CHECK_INTERVAL, 0));
            warn(format!(
                "this deletes up to the oldest {excess} of '{name}' from the disks {when}"
            ));
        }
        for (ms, what) in [
            (added.lag_ms, "replaced values"),
            (added.tombstone_ms, "tombstones"),
        ] {
            if let Some(age) = ms.map(duration)
                && self.records_before(topics, Until::End).contains_key(name)
            {
                let when = self.when(BACKOFF, 0);
                warn(format!(
                    "this deletes the {what} of '{name}' that are older than {age}, {when}"
                ));
            }
        }
        if added.compacts
            && let Some(count) = self.records_before(topics, Until::End).get(name)
        {
            let own = self.topic_values(name);
            let own_ms = own.get(OWN_DELETE_DELAY).and_then(|it| it.parse().ok());
            let when = self.when(BACKOFF, own_ms.unwrap_or(0));
            let records = counted(*count, "record");
            warn(format!(
                "of up to {records} in '{name}', this deletes all but the newest of each key, and those without a key, {when}"
            ));
        }
    }

    /// When a change that waits for the `interval` begins to delete. Millstream waits for `more_ms` too.
    fn when(&mut self, interval: &str, more_ms: u64) -> String {
        match self.broker_ms(interval) {
            Some(ms) if self.all_brokers_wait() => format!(
                "in {} unless you undo it",
                duration(ms.saturating_add(more_ms))
            ),
            Some(ms) => format!("at any moment within {}", duration(ms)),
            None => format!("within {interval}"),
        }
    }

    fn static_retention_ms(&mut self) -> Option<i64> {
        let values = self.broker_values();
        STATIC_RETENTION.iter().find_map(|(name, unit_ms)| {
            let number: i64 = values.get(*name)?.parse().ok()?;
            Some(number.saturating_mul(*unit_ms))
        })
    }

    /// Whether every broker is known to wait for whole delays. Apache Kafka and Millstream 0.1.5 do not.
    fn all_brokers_wait(&mut self) -> bool {
        let client = &mut self.client;
        *self.all_wait.get_or_insert_with(|| {
            let brokers = client.brokers().unwrap_or_default();
            let waits = |node| {
                values_of(client, node, &[AUTO_FORMAT])
                    .is_some_and(|it| it.contains_key(AUTO_FORMAT))
            };
            !brokers.is_empty() && brokers.into_iter().all(waits)
        })
    }

    fn broker_ms(&mut self, name: &str) -> Option<u64> {
        self.broker_values().get(name)?.parse().ok()
    }

    fn broker_values(&mut self) -> &SortedMap<String, String> {
        let client = &mut self.client;
        let mut describe = || {
            let node = *client.brokers().ok()?.first()?;
            let mut keys = vec![CHECK_INTERVAL, BACKOFF, DELETE_DELAY];
            keys.extend(STATIC_RETENTION.map(|(name, _)| name));
            values_of(client, node, &keys)
        };
        (self.broker).get_or_insert_with(|| describe().unwrap_or_default())
    }

    fn topic_values(&mut self, name: &str) -> SortedMap<String, String> {
        let keys = [OWN_DELETE_DELAY, TIERING];
        let described = (self.client).config_values(To::Any, resource::TOPIC, &[name], &keys);
        let values = described.ok().and_then(|mut all| all.pop()?.1.ok());
        values.unwrap_or_default()
    }

    /// How many offsets each topic has before that point, if it has any.
    fn records_before(&mut self, topics: &[TopicState], until: Until) -> SortedMap<String, usize> {
        let led = topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.filter_map(|it| Some((it.leader?, (topic.name.as_str(), it.index))))
        });
        let mut counts = SortedMap::new();
        for (leader, parts) in group_by(led) {
            let mut offsets = |at| self.offsets(To::Node(leader), &parts, at);
            let ends = offsets(At::Latest);
            if ends.is_empty() {
                continue;
            }
            let mut starts = offsets(At::Earliest);
            // The offsets that compaction has left unused at the start are no old records.
            if matches!(until, Until::Time(_)) {
                starts.extend(offsets(At::Time(Timestamp(0))));
            }
            let found = match until {
                Until::End => SortedMap::new(),
                Until::Time(time) => offsets(At::Time(time)),
                Until::Offset(Offset(offset)) => {
                    // An offset beyond the end is refused.
                    let valid = |(part, end): (&Part, &i64)| {
                        (part.clone(), if offset > *end { 0 } else { offset })
                    };
                    ends.iter().map(valid).collect()
                }
            };
            for (part, end) in ends {
                let start = starts.get(&part).unwrap_or(&0);
                if let Ok(count @ 1..) = usize::try_from(found.get(&part).unwrap_or(&end) - start) {
                    let total: &mut usize = counts.entry(part.0).or_default();
                    *total = total.saturating_add(count);
                }
            }
        }
        counts
    }

    fn offsets(&mut self, to: To, parts: &[(&str, i32)], at: At) -> SortedMap<Part, i64> {
        let wanted: Vec<_> = parts.iter().map(|&(name, it)| (name, it, at)).collect();
        let timeout_ms = TIMEOUT.as_millis() as i32 / 2;
        let listed = (self.client).list_offsets(to, &wanted, Visibility::HighWatermark, timeout_ms);
        let listed = listed.unwrap_or_default().into_iter();
        listed
            .filter_map(|(part, it)| Some((part, it.ok()?.offset?.0)))
            .collect()
    }

    /// By how much the leaders' local logs exceed `limit`, in all.
    fn bytes_beyond(&mut self, topic: &TopicState, limit: u64) -> u64 {
        let led = topic.partitions.iter();
        let mut excess = 0u64;
        for (leader, indexes) in group_by(led.filter_map(|it| Some((it.leader?, it.index)))) {
            let parts = [(topic.name.clone(), indexes)].into_iter().collect();
            let described = (self.client).describe_log_dirs(To::Node(leader), Some(&parts));
            for log_dir in described.ok().and_then(|it| it.ok()).unwrap_or_default() {
                for (_, _, bytes) in log_dir.sizes() {
                    let bytes = u64::try_from(bytes).unwrap_or(0);
                    excess = excess.saturating_add(bytes.saturating_sub(limit));
                }
            }
        }
        excess
    }
}
