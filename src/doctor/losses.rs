//! Says before a change which records it will delete, and when.
//!
//! Each notice is a sentence in lower case. What a broker does not answer, or the user may not describe, is left out.

use crate::text::{count, size};
use millstream_client::Result;
use millstream_client::clock::wall_ms;
use millstream_client::internal::{
    AdminClient, At, ConfigChange, ConfigDetails, ConfigProperty, Part, Source, To, TopicState,
    Visibility, group_by, resource,
};
use millstream_formats::sorted::SortedMap;
use millstream_formats::types::{NodeId, Offset, Timestamp};

/// How long a broker may look for an offset in remote storage.
const REMOTE_TIMEOUT_MS: i32 = 1500;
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
pub enum Level {
    /// A topic's own value.
    Topic = 1,
    /// One broker's default.
    Broker = 2,
    /// The default of all brokers.
    AllBrokers = 3,
}

/// By the name of a setting.
pub type Changes<'a> = [(&'a str, ConfigChange<'a>)];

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

/// The notices for the deletion of those of these topics that have records.
pub fn of_deletion(source: &mut impl Source, names: &[&str]) -> Vec<String> {
    let mut survey = Survey::new(source);
    let topics = survey.topics(Some(names));
    let counts = survey.records_before(&topics, Until::End);
    for (name, records) in counts {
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
        let records = count(records, "record");
        survey.notices.push(format!(
            "this deletes '{name}' with up to {records}; its files stay {when}"
        ));
    }
    survey.notices
}

/// The notice for a DeleteRecords request for these partitions. `None` is the end of each log.
pub fn of_truncation(
    source: &mut impl Source,
    (topic, partitions): (&TopicState, &[i32]),
    before: Option<Offset>,
) -> Option<String> {
    let mut topic = topic.clone();
    topic.partitions.retain(|it| partitions.contains(&it.index));
    let until = before.map_or(Until::End, Until::Offset);
    let counts = Survey::new(source).records_before(&[topic], until);
    let (name, records) = counts.into_iter().next()?;
    let records = count(records, "record");
    Some(format!("this deletes up to {records} of '{name}' at once"))
}

/// The notices for changed settings, of `topic` or else of all topics. `to` is a broker that they concern.
pub fn of_change(
    source: &mut impl Source,
    (level, to): (Level, To),
    topic: Option<&str>,
    changes: &Changes<'_>,
) -> Vec<String> {
    let is_changed = |it: &Deleting<'_>| changes.iter().any(|(name, _)| *name == it.name_at(level));
    if !DELETING.iter().any(is_changed) {
        return Vec::new();
    }
    let mut survey = Survey::new(source);
    let only = topic.map(|name| [name]);
    let topics = survey.topics(only.as_ref().map(|it| &it[..]));
    let names: Vec<&str> = topics.iter().map(|it| it.name.as_str()).collect();
    let details = ConfigDetails {
        synonyms: true,
        documentation: false,
    };
    let keys = DELETING.map(|it| it.name);
    let described = survey.ask(to, |client, to| {
        client.describe_configs(to, resource::TOPIC, &names, Some(&keys), details)
    });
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
        let topics = count(more, "more topic");
        (survey.notices).push(format!("this can delete records of {topics}"));
    }
    survey.notices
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

/// The questions to the cluster.
struct Survey<'a, S> {
    source: &'a mut S,
    /// The settings of one broker, once they were asked for.
    broker: Option<SortedMap<String, String>>,
    all_wait: Option<bool>,
    notices: Vec<String>,
}

impl<'a, S: Source> Survey<'a, S> {
    fn new(source: &'a mut S) -> Survey<'a, S> {
        Survey {
            source,
            broker: None,
            all_wait: None,
            notices: Vec::new(),
        }
    }

    fn ask<T: Send>(
        &mut self,
        to: To,
        query: impl Fn(&mut AdminClient, To) -> Result<T> + Sync,
    ) -> Option<T> {
        let To::Node(NodeId(node)) = to else {
            return self.source.query_any(|client| query(client, to)).ok();
        };
        let requests = vec![(node, ())];
        let mut results = (self.source).query_brokers(requests, |client, to, ()| query(client, to));
        results.pop()?.1.ok()
    }

    fn topics(&mut self, names: Option<&[&str]>) -> Vec<TopicState> {
        let topics = self.source.query_any(|client| client.topics(names, false));
        topics.unwrap_or_default()
    }

    fn brokers(&mut self) -> Vec<NodeId> {
        (self.source.query_any(AdminClient::brokers)).unwrap_or_default()
    }

    fn values(&mut self, to: To, kind: i8, name: &str, keys: &[&str]) -> SortedMap<String, String> {
        let described = self.ask(to, |client, to| {
            client.config_values(to, kind, &[name], keys)
        });
        let values = described.and_then(|mut all| all.pop()?.1.ok());
        values.unwrap_or_default()
    }

    fn values_of(&mut self, node: NodeId, keys: &[&str]) -> SortedMap<String, String> {
        self.values(To::Node(node), resource::BROKER, &node.to_string(), keys)
    }

    fn announce(&mut self, topic: &TopicState, added: Cleanup) {
        let (name, topics) = (&topic.name, std::slice::from_ref(topic));
        if let Some(ms) = added.ms {
            let since = Timestamp(wall_ms().saturating_sub_unsigned(ms).max(0));
            if let Some(records) = self.records_before(topics, Until::Time(since)).get(name) {
                let (records, age) = (count(*records, "record"), duration(ms));
                let when = self.when(CHECK_INTERVAL, 0);
                self.notices.push(format!(
                    "this deletes up to {records} of '{name}', those older than {age}, {when}"
                ));
            }
        }
        if let Some(bytes) = added.bytes
            && let excess @ 1.. = self.bytes_beyond(topic, bytes)
        {
            let (excess, when) = (size(excess as f64), self.when(CHECK_INTERVAL, 0));
            self.notices.push(format!(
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
                self.notices.push(format!(
                    "this deletes the {what} of '{name}' that are older than {age}, {when}"
                ));
            }
        }
        if added.compacts
            && let Some(records) = self.records_before(topics, Until::End).get(name)
        {
            let own = self.topic_values(name);
            let own_ms = own.get(OWN_DELETE_DELAY).and_then(|it| it.parse().ok());
            let when = self.when(BACKOFF, own_ms.unwrap_or(0));
            let records = count(*records, "record");
            self.notices.push(format!(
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
        let all_wait = self.all_wait.unwrap_or_else(|| {
            let brokers = self.brokers();
            let waits = |node| (self.values_of(node, &[AUTO_FORMAT])).contains_key(AUTO_FORMAT);
            !brokers.is_empty() && brokers.into_iter().all(waits)
        });
        *self.all_wait.insert(all_wait)
    }

    fn broker_ms(&mut self, name: &str) -> Option<u64> {
        self.broker_values().get(name)?.parse().ok()
    }

    fn broker_values(&mut self) -> &SortedMap<String, String> {
        let values = self.broker.take().unwrap_or_else(|| {
            let mut keys = vec![CHECK_INTERVAL, BACKOFF, DELETE_DELAY];
            keys.extend(STATIC_RETENTION.map(|(name, _)| name));
            let first = self.brokers().first().copied();
            first.map_or_else(SortedMap::new, |node| self.values_of(node, &keys))
        });
        self.broker.insert(values)
    }

    fn topic_values(&mut self, name: &str) -> SortedMap<String, String> {
        self.values(To::Any, resource::TOPIC, name, &[OWN_DELETE_DELAY, TIERING])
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
                if let Ok(offsets @ 1..) = usize::try_from(found.get(&part).unwrap_or(&end) - start)
                {
                    let total: &mut usize = counts.entry(part.0).or_default();
                    *total = total.saturating_add(offsets);
                }
            }
        }
        counts
    }

    fn offsets(&mut self, to: To, parts: &[(&str, i32)], at: At) -> SortedMap<Part, i64> {
        let wanted: Vec<_> = parts.iter().map(|&(name, it)| (name, it, at)).collect();
        let listed = self.ask(to, |client, to| {
            client.list_offsets(to, &wanted, Visibility::HighWatermark, REMOTE_TIMEOUT_MS)
        });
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
            let described = self.ask(To::Node(leader), |client, to| {
                client.describe_log_dirs(to, Some(&parts))
            });
            for log_dir in described.and_then(|it| it.ok()).unwrap_or_default() {
                for (_, _, bytes) in log_dir.sizes() {
                    let bytes = u64::try_from(bytes).unwrap_or(0);
                    excess = excess.saturating_add(bytes.saturating_sub(limit));
                }
            }
        }
        excess
    }
}
