//! The status of a cluster's mirrors, put together from the reports of its brokers.

use crate::protocol::{BrokerReport, Request, TopicStatus, call};
use millstream_client::Result;
use millstream_client::clock::wall_ms;
use millstream_client::internal::{
    AdminClient, CopyState, MirrorDefinition, MirroredPartition, To, in_parallel,
};
use serde::Serialize;
use std::collections::BTreeMap;

const OLD_COORDINATOR: &str = "the mirror's coordinator runs Millstream 0.1.4, which overlooks records that groups would skip, and with --acls deletes ACLs that the source lacks; upgrade all brokers";

/// One mirror.
#[derive(Clone, Debug, Serialize)]
pub struct MirrorStatus {
    /// Without its secrets.
    #[serde(flatten)]
    pub definition: MirrorDefinition,
    /// The broker that has topics, settings, offsets and ACLs follow.
    pub coordinator: Option<i32>,
    /// What does not follow, and why.
    pub problems: Vec<String>,
    /// What follows only in part.
    pub notes: Vec<String>,
    /// The number of groups whose offsets follow.
    pub copied_groups: usize,
    /// How long ago the source's groups had the offsets that were copied last.
    pub offsets_age_ms: Option<u64>,
    /// Of all partitions.
    pub lag_records: u64,
    /// Of the slowest partition.
    pub lag_ms: u64,
    /// By name.
    #[serde(rename = "mirrored_topics")]
    pub topics: Vec<TopicStatus>,
    /// Every partition of those, also if no leader has reported it.
    pub partitions: Vec<MirroredPartition>,
    #[serde(skip)]
    pub(crate) ledger_keys: Vec<String>,
    /// Warnings about the groups that may skip records after a failover.
    #[serde(skip)]
    pub(crate) endangered_groups: Vec<String>,
    /// The note that the coordinator lacks this version's checks.
    #[serde(skip)]
    pub version_warning: Option<&'static str>,
    /// When the reports were asked for.
    #[serde(skip)]
    asked_ms: i64,
    /// The lowest id that this cluster's registry may give out.
    #[serde(skip)]
    pub(crate) schema_id_floor: i32,
}

impl MirrorStatus {
    /// The partitions in that state.
    pub fn partitions_in(&self, state: CopyState) -> impl Iterator<Item = &MirroredPartition> {
        self.partitions.iter().filter(move |it| it.state == state)
    }

    /// A time, in ms, at which the source had nothing in that partition that the copy lacks now.
    pub(crate) fn complete_ms_of(&self, partition: &MirroredPartition) -> Option<i64> {
        let seen_ms = partition
            .complete_ago_ms
            .map(|ago_ms| self.asked_ms.saturating_sub_unsigned(ago_ms));
        // The stored time says nothing about a topic that has joined later.
        let position = (self.topics).binary_search_by(|it| it.name.cmp(&partition.topic));
        let since_ms = position.ok().and_then(|at| self.topics[at].since_ms);
        let stored_ms = self.definition.complete_ms;
        seen_ms.max(stored_ms.filter(|ms| since_ms.is_some_and(|since_ms| since_ms <= *ms)))
    }

    /// The age of the copied offsets, unless a topic has joined or was realigned after they were read.
    pub(crate) fn offsets_age_of_all_topics_ms(&self) -> Option<u64> {
        let read_ms = self.asked_ms.saturating_sub_unsigned(self.offsets_age_ms?);
        let is_covered = |topic: &TopicStatus| topic.since_ms.is_some_and(|ms| ms <= read_ms);
        self.offsets_age_ms
            .filter(|_| self.topics.iter().all(is_covered))
    }

    /// The earliest [`MirrorStatus::complete_ms_of`] of all partitions.
    pub(crate) fn complete_ms(&self) -> Option<i64> {
        self.partitions
            .iter()
            .map(|it| self.complete_ms_of(it))
            .min()?
    }
}

/// All mirrors of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Statuses {
    /// By name.
    pub mirrors: Vec<MirrorStatus>,
    pub(crate) next_producer_id: i64,
}

impl Statuses {
    /// Puts the reports of [`broker_status`] together. The first one says which mirrors and topics exist.
    pub fn of(reports: impl IntoIterator<Item = Report>) -> Statuses {
        let reports = Vec::from_iter(reports);
        let mut led: BTreeMap<(&str, i32), &MirroredPartition> = BTreeMap::new();
        for partition in reports.iter().flat_map(|it| &it.document.partitions) {
            let known = led
                .entry((&partition.topic, partition.partition))
                .or_insert(partition);
            if partition.leader_epoch > known.leader_epoch {
                *known = partition;
            }
        }
        let Some(first) = reports.first() else {
            return Statuses::default();
        };
        let mirrors = first.document.mirrors.iter().map(|mirror| {
            let name = &mirror.definition.name;
            let same = reports
                .iter()
                .flat_map(|it| &it.document.mirrors)
                .filter(|it| it.definition.name == *name);
            let coordinating = same.clone().find(|it| it.following.is_some());
            let mut following = coordinating
                .and_then(|it| it.following.clone())
                .unwrap_or_default();
            let version_warning = coordinating
                .filter(|it| it.endangered_groups.is_none())
                .map(|_| OLD_COORDINATOR);
            following.notes.extend(version_warning.map(str::to_owned));
            // Millstream 0.1.4 reports no ledger.
            let with_ledger = { same }
                .find(|it| it.endangered_groups.is_some())
                .unwrap_or(mirror);
            let indexes = mirror
                .topics
                .iter()
                .flat_map(|topic| (0..topic.partitions).map(move |index| (topic, index)));
            let partitions =
                Vec::from_iter(indexes.map(
                    |(topic, index)| match led.get(&(&*topic.name, index)) {
                        Some(partition) => (*partition).clone(),
                        None => MirroredPartition {
                            mirror: name.clone(),
                            topic: topic.name.clone(),
                            partition: index,
                            reason: Some("it has no leader here that responds".into()),
                            end: -1,
                            ..MirroredPartition::default()
                        },
                    },
                ));
            MirrorStatus {
                definition: mirror.definition.clone(),
                coordinator: mirror.coordinator,
                problems: following.problems,
                notes: following.notes,
                copied_groups: following.groups,
                offsets_age_ms: following.offsets_age_ms,
                lag_records: partitions
                    .iter()
                    .filter_map(MirroredPartition::lag_records)
                    .fold(0, u64::saturating_add),
                lag_ms: partitions
                    .iter()
                    .filter_map(|it| it.lag_ms)
                    .max()
                    .unwrap_or(0),
                topics: mirror.topics.clone(),
                partitions,
                ledger_keys: with_ledger.ledger_keys.clone(),
                endangered_groups: with_ledger.endangered_groups.clone().unwrap_or_default(),
                version_warning,
                asked_ms: first.asked_ms,
                schema_id_floor: first.document.schema_id_floor,
            }
        });
        Statuses {
            mirrors: mirrors.collect(),
            next_producer_id: first.document.next_producer_id,
        }
    }

    /// Takes the mirror of that name out.
    ///
    /// # Errors
    /// There is none.
    pub fn take(&mut self, name: &str) -> crate::Result<MirrorStatus> {
        let position = self
            .mirrors
            .iter()
            .position(|it| it.definition.name == name);
        Ok(self
            .mirrors
            .remove(position.ok_or_else(|| format!("there is no mirror named '{name}'"))?))
    }
}

/// One broker's report.
#[derive(Debug)]
pub struct Report {
    document: BrokerReport,
    asked_ms: i64,
}

impl Report {
    /// Whether the broker knows no mirror.
    pub fn is_empty(&self) -> bool {
        self.document.mirrors.is_empty()
    }
}

/// Asks one broker.
///
/// # Errors
/// It does not respond, refuses, or has no mirror service.
pub fn broker_status(admin: &mut AdminClient, to: To) -> Result<Report> {
    let asked_ms = wall_ms();
    let document = call(admin, to, &Request::Status)?;
    Ok(Report { document, asked_ms })
}

/// Asks all brokers. The partitions of one that does not respond are waiting.
///
/// # Errors
/// As [`broker_status`], for the broker that the client sticks to.
pub fn statuses(admin: &mut AdminClient) -> Result<Statuses> {
    let brokers = admin.brokers()?;
    let mut first = broker_status(admin, To::Any)?;
    if first.is_empty() {
        return Ok(Statuses::of([first]));
    }
    first.document.partitions.clear();
    let admin = &*admin;
    let others = in_parallel(&brokers, |node| {
        broker_status(&mut admin.aside(), To::Node(*node)).ok()
    });
    Ok(Statuses::of(
        [first].into_iter().chain(others.into_iter().flatten()),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::MirrorReport;

    #[test]
    fn old_coordinator_is_named_and_the_ledger_comes_from_another_broker() {
        let report = |text: &str| Report {
            document: serde_json::from_str(text).unwrap(),
            asked_ms: 0,
        };
        let old = r#"{"mirrors": [{"following": {}}]}"#;
        let new =
            r#"{"mirrors": [{"following": {}, "ledger_keys": ["k"], "endangered_groups": []}]}"#;
        let status = &Statuses::of([old, new].map(report)).mirrors[0];
        assert_eq!(status.notes, [OLD_COORDINATOR]);
        assert_eq!(status.ledger_keys, ["k"]);
        assert!(Statuses::of([report(new)]).mirrors[0].notes.is_empty());
    }

    #[test]
    fn stored_time_does_not_count_for_a_topic_that_has_joined_later() {
        let topic = |name: &str, since_ms| TopicStatus {
            name: name.into(),
            partitions: 1,
            since_ms: Some(since_ms),
            ..TopicStatus::default()
        };
        let mirror = MirrorReport {
            definition: MirrorDefinition {
                complete_ms: Some(5000),
                ..MirrorDefinition::default()
            },
            topics: vec![topic("new", 6000), topic("old", 1000)],
            ..MirrorReport::default()
        };
        let document = BrokerReport {
            mirrors: vec![mirror],
            ..BrokerReport::default()
        };
        let asked_ms = 7000;
        let status = &Statuses::of([Report { document, asked_ms }]).mirrors[0];
        let times = status.partitions.iter().map(|it| status.complete_ms_of(it));
        assert_eq!(Vec::from_iter(times), [None, Some(5000)]);
    }
}
