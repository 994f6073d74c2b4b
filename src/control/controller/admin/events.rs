//! The events of a client's metadata change. They say what the audit log says, with topics and groups apart from the text.

use super::audit;
use crate::controller::Record;
use crate::metadata::{Image, Resource};
use crate::security::Requester;
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, PartitionIndex};
use crate::wire::{ConfigRecord, PartitionChangeRecord};
use millstream_client::diagnostics::clip;
use millstream_client::internal::{DECOMMISSION, Event, EventKind, MAINTENANCE};
use millstream_formats::internal::ColdSort;

/// A request with more distinct changes of one cause gets one event for the rest.
const EVENTS_PER_CAUSE_MAX: usize = 10;

/// What a record is about.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Subject<'a> {
    Cluster,
    Broker(i32),
    Group(&'a str),
    Topic(&'a str),
    Partition(&'a str, i32),
}

pub(super) fn of_change(
    now: Now,
    image: &Image,
    records: &[Record],
    (requester, client_id): (&Requester, Option<&str>),
) -> Vec<Event> {
    let is_small = records.len() <= EVENTS_PER_CAUSE_MAX;
    // A topic's creation comes before its settings.
    let mut changes: SortedMap<(bool, &str), SortedMap<String, Vec<Subject<'_>>>> =
        SortedMap::new();
    let has_created = records.iter().any(|it| matches!(it, Record::Topic(_)));
    for (cause, mut text, subject) in records
        .iter()
        .filter_map(|it| describe(image, it, is_small))
    {
        // The broker chooses the settings of a new internal topic.
        if has_created
            && cause == "config"
            && matches!(subject, Subject::Topic(name) if name.starts_with("__"))
        {
            continue;
        }
        // A forwarded automatic creation is a CreateTopics request too, so only its client tells it from a deliberate one.
        if let ("create_topic", Some(id)) = (cause, client_id) {
            text = format!("{text} for client {:?}", clip(id));
        }
        let texts = changes.entry((cause == "config", cause)).or_default();
        if texts.len() >= EVENTS_PER_CAUSE_MAX && !texts.contains_key(&text) {
            text = format!("made further changes of the kind {cause} in the same request");
        }
        texts.entry(text).or_default().push(subject);
    }
    let changes = changes.into_iter();
    let events = changes.flat_map(|((_, cause), texts)| {
        texts.into_iter().map(move |(text, mut subjects)| {
            subjects.cold_sort();
            let event = Event::new(now.wall.0, EventKind::AdminChange, cause, text);
            subjects
                .into_iter()
                .fold(requester.attribute(event), add_subject)
        })
    });
    events.collect()
}

fn add_subject(event: Event, subject: Subject<'_>) -> Event {
    match subject {
        Subject::Cluster => event,
        Subject::Broker(id) if event.brokers.last() == Some(&id) => event,
        Subject::Broker(id) => event.of_brokers([id]),
        Subject::Group(group) => event.of_group(group),
        Subject::Topic(topic) => event.of_topic(topic, None),
        Subject::Partition(topic, index) => event.of_partition(topic, index, None),
    }
}

/// Only a small request's texts have what differs from partition to partition.
fn describe<'a>(
    image: &'a Image,
    record: &'a Record,
    is_small: bool,
) -> Option<(&'static str, String, Subject<'a>)> {
    let topic = |id| image.topic_by_id(id).map(|topic| &*topic.name);
    let as_audited = |cause, subject| Some((cause, audit::describe(image, record)?, subject));
    match record {
        Record::Topic(record) => Some((
            "create_topic",
            "created".into(),
            Subject::Topic(&record.name),
        )),
        Record::RemoveTopic(record) => {
            let text = "deleted, with all records".into();
            Some((
                "delete_topic",
                text,
                Subject::Topic(topic(record.topic_id)?),
            ))
        }
        Record::Partition(record) if record.partition_epoch == 0 => {
            let subject = Subject::Partition(topic(record.topic_id)?, record.partition_id);
            Some(("create_partitions", "added partitions".into(), subject))
        }
        Record::PartitionChange(record) => {
            let (cause, text) = partition_change(image, record, is_small)?;
            let subject = Subject::Partition(topic(record.topic_id)?, record.partition_id);
            Some((cause, text, subject))
        }
        Record::Config(record) => config_change(image, record),
        Record::AccessControlEntry(_) | Record::RemoveAccessControlEntry(_) => {
            as_audited("acl", Subject::Cluster)
        }
        Record::ClientQuota(_) => as_audited("quota", Subject::Cluster),
        Record::UserScramCredential(_) | Record::RemoveUserScramCredential(_) => {
            as_audited("credential", Subject::Cluster)
        }
        // Describe on the cluster does not reveal tokens.
        Record::DelegationToken(_) | Record::RemoveDelegationToken(_) => {
            let text = "created, renewed or expired a delegation token".into();
            Some(("credential", text, Subject::Cluster))
        }
        Record::FeatureLevel(_) => as_audited("feature", Subject::Cluster),
        Record::UnregisterBroker(it) => {
            as_audited("unregister_broker", Subject::Broker(it.broker_id))
        }
        _ => None,
    }
}

fn partition_change(
    image: &Image,
    record: &PartitionChangeRecord,
    is_small: bool,
) -> Option<(&'static str, String)> {
    if record.replicas.is_none() && record.removing_replicas.is_none() {
        return (record.leader >= 0).then(|| ("elect_leaders", "changed leaders".into()));
    }
    let (_, before) = image.partition(record.topic_id, PartitionIndex(record.partition_id))?;
    let ids = |changed: &Option<Vec<i32>>, kept: &[NodeId]| {
        changed
            .clone()
            .unwrap_or_else(|| kept.iter().map(|id| id.0).collect())
    };
    let removing = ids(&record.removing_replicas, &before.removing);
    let is_running =
        !removing.is_empty() || !ids(&record.adding_replicas, &before.adding).is_empty();
    let was_running = !before.removing.is_empty() || !before.adding.is_empty();
    let mut text = String::from(match (is_running, was_running) {
        (true, _) => "began a reassignment",
        (false, true) => "cancelled a running reassignment",
        (false, false) => "reassigned at once",
    });
    if is_small {
        let mut target = ids(&record.replicas, &before.replicas);
        target.retain(|id| !removing.contains(id));
        text += &format!(", to the replicas {target:?}");
    }
    Some(("reassignment", text))
}

/// The first broker that a change adds to a list of brokers, or removes from it.
fn marked_broker(image: &Image, record: &ConfigRecord<'_>) -> Option<i32> {
    let ids = |list: Option<&str>| -> Vec<i32> {
        let elements = list.unwrap_or_default().split(',');
        elements.filter_map(|id| id.trim().parse().ok()).collect()
    };
    let before = ids(image.config_value(&Resource::cluster(), &record.name));
    let after = ids(record.value.as_deref());
    let is_changed = |id: &&i32| before.contains(id) != after.contains(id);
    after.iter().chain(&before).find(is_changed).copied()
}

fn config_change<'a>(
    image: &Image,
    record: &'a ConfigRecord<'_>,
) -> Option<(&'static str, String, Subject<'a>)> {
    let (key, name) = (&record.name, &*record.resource_name);
    let subject = match record.resource_type {
        Resource::TOPIC => Subject::Topic(name),
        Resource::GROUP => Subject::Group(name),
        kind => {
            let broker = match name {
                _ if kind != Resource::BROKER => None,
                "" if [MAINTENANCE, DECOMMISSION].contains(&&**key) => marked_broker(image, record),
                id => id.parse().ok(),
            };
            let subject = broker.map_or(Subject::Cluster, Subject::Broker);
            return Some(("config", audit::config_change(record), subject));
        }
    };
    let text = match &record.value {
        Some(value) => format!("set {key:?} to {value:?}"),
        None => format!("removed the setting {key:?}"),
    };
    Some(("config", text, subject))
}
