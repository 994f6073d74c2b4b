//! The topics for which each broker serves `acks=1`.
//!
//! A leader answers such a produce before its followers have the records, so an election can lose them. A broker
//! therefore announces a topic before it does that, and waits for replication until its metadata have the announcement.
//! The metadata log orders announcements and elections: either the controller sees the announcement, or the broker sees
//! that it was replaced.
//!
//! An announcement is a setting of Kafka's resource type `UNKNOWN`, which no request can describe or alter, and which
//! Apache Kafka and earlier releases replay without effect.

use super::image::{Broker, Image, Resource};
use super::records::config_record;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{NodeId, TopicId, Uuid};
use crate::wire::MetadataRecord;
use millstream_formats::internal::AcksAnnouncement;

/// A feature at level 0. A broker with it announces `acks=1`, and keeps in touch with its leaders while it receives a
/// large response.
pub const EARLY_FAILOVER_FEATURE: &str = "millstream.early.failover";

/// A broker with more topics announces all.
pub const ANNOUNCED_TOPICS_MAX: usize = 256;

const RESOURCE_TYPE: i8 = 0;
/// Its settings are named by broker id. Their values are `incarnation:version:topics`.
const RESOURCE_NAME: &str = "millstream.acks";
const ALL_TOPICS: &str = "*";

pub fn supports_early_failover(broker: &Broker) -> bool {
    let mut features = broker.features.iter();
    features.any(|(name, ..)| name == EARLY_FAILOVER_FEATURE)
}

/// The version and the list of topics that the broker's current process has announced.
fn recorded<'a>(image: &'a Image, broker: &Broker) -> Option<(i64, &'a str)> {
    let resource = Resource {
        kind: RESOURCE_TYPE,
        name: RESOURCE_NAME.to_owned(),
    };
    let value = image.config_value(&resource, &broker.id.to_string())?;
    let mut fields = value.splitn(3, ':');
    Uuid::parse(fields.next()?).filter(|incarnation| *incarnation == broker.incarnation)?;
    Some((fields.next()?.parse().ok()?, fields.next()?))
}

/// The version of the broker's announcement in this image.
pub fn announced_version(image: &Image, node: NodeId) -> i64 {
    let recorded = image.broker(node).and_then(|it| recorded(image, it));
    recorded.map_or(0, |(version, _)| version)
}

/// Whether a leader has to withdraw this topic before it is replaced on purpose. A broker that cannot announce never has to.
pub fn needs_handover(image: &Image, leader: NodeId, topic: TopicId) -> bool {
    let recorded = image.broker(leader).and_then(|it| recorded(image, it));
    recorded.is_some_and(|(_, list)| list == ALL_TOPICS || list.contains(&topic.to_string()))
}

/// The record of an announcement, unless the image has it or a later one.
pub fn announcement_record(
    image: &Image,
    broker: &Broker,
    announcement: &AcksAnnouncement,
) -> Option<MetadataRecord<'static>> {
    let version = announcement.version;
    if version <= announced_version(image, broker.id) {
        return None;
    }
    let topics = if announcement.has_all_topics || announcement.topics.len() > ANNOUNCED_TOPICS_MAX
    {
        ALL_TOPICS.to_owned()
    } else {
        let ids: Vec<String> = announcement.topics.iter().map(Uuid::to_string).collect();
        ids.join(",")
    };
    let value = format!("{}:{version}:{topics}", broker.incarnation);
    let name = broker.id.to_string();
    Some(config_record(
        RESOURCE_TYPE,
        RESOURCE_NAME,
        &name,
        Some(&value),
    ))
}

/// The broker whose announcement a record is.
pub fn announcing_broker(record: &MetadataRecord<'_>) -> Option<NodeId> {
    match record {
        MetadataRecord::Config(setting)
            if setting.resource_type == RESOURCE_TYPE && setting.resource_name == RESOURCE_NAME =>
        {
            setting.name.parse().ok().map(NodeId)
        }
        _ => None,
    }
}

/// The announcements of all brokers, parsed for one decision. A broker that is missing may serve `acks=1` for any topic.
pub struct AnnouncedAcks(SortedMap<NodeId, SortedSet<TopicId>>);

impl AnnouncedAcks {
    pub fn of(image: &Image) -> AnnouncedAcks {
        let brokers = image.brokers().filter(|it| supports_early_failover(it));
        let lists = brokers.filter_map(|broker| {
            let list = recorded(image, broker).map_or("", |(_, list)| list);
            let ids = list.split_terminator(',').map(Uuid::parse);
            Some((broker.id, ids.collect::<Option<_>>()?))
        });
        AnnouncedAcks(lists.collect())
    }

    /// Whether a leader of this topic on this broker may have acknowledged records that are not committed.
    pub fn covers(&self, node: NodeId, topic: TopicId) -> bool {
        (self.0.get(&node)).is_none_or(|topics| topics.contains(&topic))
    }
}
