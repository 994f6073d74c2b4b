//! The unclean elections that follow from a setting alone, for partitions that are already offline.
//!
//! Kafka looks for those every `unclean.leader.election.interval.ms`, so a mistake that is undone at once seldom has an
//! effect. Here they wait for that interval after the change, or after the controller has taken over, so it never has.
//! As in Kafka, a broker that comes or goes meanwhile causes the elections of its partitions at once.

use super::{Cluster, ELECTIONS_MAX, Record, UNCLEAN_ELECTION, uncompared};
use crate::metadata::{Election, NO_LEADER, PartitionChange, Resource, Topic};
use crate::sorted::SortedMap;
use crate::types::Now;

/// The most partitions that a warning names.
const LOGGED_MAX: usize = 10;

pub(super) struct UncleanElections {
    /// When the controller took over, until the interval has passed. The configuration file may have changed.
    started_us: Option<u64>,
    /// The resources whose setting has changed within the interval, and when.
    changed_us: SortedMap<Resource, u64>,
    /// The partitions that are waiting have yet to be logged.
    has_news: bool,
    /// Elections may be left over from the last decision.
    is_unfinished: bool,
    /// When [`UncleanElections::decide_due`] is next due, in microseconds.
    due_us: Option<u64>,
}

impl UncleanElections {
    pub(super) fn new(now: Now) -> UncleanElections {
        UncleanElections {
            started_us: Some(now.monotonic_us),
            changed_us: SortedMap::new(),
            has_news: true,
            is_unfinished: false,
            due_us: Some(0),
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    pub(super) fn note_records(&mut self, now: Now, records: &[Record]) {
        for record in records {
            let Record::Config(setting) = record else {
                continue;
            };
            // A value that is deleted may uncover a default.
            let may_enable = setting.value.as_deref().is_none_or(super::is_true);
            if setting.name == UNCLEAN_ELECTION && may_enable {
                let resource = Resource {
                    kind: setting.resource_type,
                    name: setting.resource_name.to_string(),
                };
                self.changed_us.insert(resource, now.monotonic_us);
                (self.has_news, self.due_us) = (true, Some(0));
            }
        }
    }

    /// The records of the last decision could not be written.
    pub(super) fn retry(&mut self) {
        (self.is_unfinished, self.due_us) = (true, Some(0));
    }

    /// Elects leaders, and lets replicas truncate what their leaders lack, in the topics whose wait has ended.
    pub(super) fn decide_due(
        &mut self,
        cluster: Cluster<'_>,
        now: Now,
        interval_ms: u64,
    ) -> Vec<Record> {
        if self.due_us.is_none_or(|due_us| now.monotonic_us < due_us) {
            return Vec::new();
        }
        let end_us = |since_us: u64| since_us.saturating_add(interval_ms.saturating_mul(1000));
        let has_ended = |since_us: &mut u64| end_us(*since_us) <= now.monotonic_us;
        let waits = self.changed_us.len();
        self.changed_us.retain(|_, since_us| !has_ended(since_us));
        self.is_unfinished |=
            self.started_us.take_if(has_ended).is_some() || self.changed_us.len() < waits;
        if std::mem::take(&mut self.has_news) {
            self.log_waiting(cluster, interval_ms);
        }
        let mut records = Vec::new();
        if self.is_unfinished {
            let is_due = |topic: &Topic| cluster.is_unclean(topic) && !self.waits(cluster, topic);
            records = cluster.elect_uncleanly_in(is_due).records;
            let partitions = cluster.image.unsettled_partitions();
            let releases = partitions.filter_map(|(topic, index, partition)| {
                uncompared::release(topic, index, partition).filter(|_| is_due(topic))
            });
            records.extend(releases.take(ELECTIONS_MAX));
            self.is_unfinished = records.len() >= ELECTIONS_MAX;
        }
        let waits = self.changed_us.values().chain(&self.started_us);
        let ends = waits.map(|since_us| end_us(*since_us));
        self.due_us = ends.chain(self.is_unfinished.then_some(0)).min();
        records
    }

    /// Whether the setting that applies to the topic, or one that has hidden it, has changed within the interval.
    fn waits(&self, cluster: Cluster<'_>, topic: &Topic) -> bool {
        for place in cluster.unclean_settings(topic) {
            if self.changed_us.contains_key(&place) {
                return true;
            }
            if (cluster.image.config_value(&place, UNCLEAN_ELECTION)).is_some() {
                break;
            }
        }
        self.started_us.is_some()
    }

    fn log_waiting(&self, cluster: Cluster<'_>, interval_ms: u64) {
        let mut waiting =
            (cluster.image.unsettled_partitions()).filter(|(topic, index, partition)| {
                let has_candidate = || {
                    let mut change = PartitionChange::new(cluster.image, topic, *index, partition);
                    change.election = Election::Unclean;
                    change.record().is_some()
                };
                let is_affected = partition.leader == NO_LEADER && has_candidate()
                    || uncompared::release(topic, *index, partition).is_some();
                is_affected && cluster.is_unclean(topic) && self.waits(cluster, topic)
            });
        let named = waiting.by_ref().take(LOGGED_MAX);
        let names: Vec<String> = named
            .map(|(topic, index, _)| format!("{}-{index}", topic.name))
            .collect();
        if names.is_empty() {
            return;
        }
        let others = match waiting.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        warn!(
            "{UNCLEAN_ELECTION} lets {}{others} give up committed records within {} s, or sooner if a replica's broker \
             starts or stops: turn it off to keep them, or run `millstream cluster elect --unclean` to go ahead now",
            names.join(", "),
            interval_ms.div_ceil(1000)
        );
    }
}
