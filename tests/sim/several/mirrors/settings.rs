//! The settings that hold a mirror's state. They are stored in the metadata, so their names are spelled out here.

use millstream::metadata::{Image, Resource, Topic};
use millstream::types::{TopicId, Uuid};
use std::sync::Arc;

/// The mirror's name.
pub const NAME: &str = "other";

pub const MIRROR: &str = "millstream.mirror";
pub const SOURCE_ID: &str = "millstream.mirror.source.id";
pub const EPOCH: &str = "millstream.mirror.epoch";
pub const SEALED: &str = "millstream.mirror.sealed";
pub const SINCE_MS: &str = "millstream.mirror.since.ms";
pub const REALIGN: &str = "millstream.mirror.realign";
pub const CUTS: &str = "millstream.mirror.cuts";
pub const SKIPS: &str = "millstream.mirror.skips";
/// All settings of a mirror topic.
pub const OF_TOPIC: [&str; 8] = [
    MIRROR, SOURCE_ID, EPOCH, SEALED, SINCE_MS, REALIGN, CUTS, SKIPS,
];
pub const PRODUCER_ID_FLOOR: &str = "millstream.producer.id.floor";

/// How far a copy's leader epoch is set above its source's.
const EPOCH_HEADROOM: i32 = 10_000;

/// A setting, and its new value unless it is deleted.
pub type Change = (String, Option<String>);

/// A change that sets a value.
pub fn set(key: &str, value: impl ToString) -> Change {
    (key.to_owned(), Some(value.to_string()))
}

/// A change that deletes a setting.
pub fn unset(key: &str) -> Change {
    (key.to_owned(), None)
}

/// The whole name of one of the mirror's own settings.
pub fn mirror_key(key: &str) -> String {
    format!("{MIRROR}.{NAME}.{key}")
}

/// A topic's own setting.
pub fn value<'a>(image: &'a Image, topic: &str, key: &str) -> Option<&'a str> {
    image.config_value(&Resource::topic(topic), key)
}

/// Whether a topic is compacted.
pub fn is_compacted(image: &Image, topic: &str) -> bool {
    value(image, topic, "cleanup.policy") == Some("compact")
}

/// The mirror topics, each with the id of its source.
pub fn mirror_topics(image: &Image) -> impl Iterator<Item = (&Arc<Topic>, TopicId)> {
    image.topics().filter_map(|topic| {
        let id = value(image, &topic.name, SOURCE_ID)?;
        Some((topic, Uuid::parse(id).expect("a topic id")))
    })
}

/// The settings that make a topic the copy of that one.
pub fn membership(original: &Topic) -> Vec<Change> {
    let epochs = original.partitions.iter().map(|(_, it)| it.leader_epoch.0);
    vec![
        set(MIRROR, NAME),
        set(SOURCE_ID, original.id),
        set(EPOCH, epochs.max().unwrap_or(0) + EPOCH_HEADROOM),
    ]
}
