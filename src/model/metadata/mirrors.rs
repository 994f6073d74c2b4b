//! Mirrors in the metadata: what their settings mean for a partition, and which changes the controller allows.
//!
//! A copy's log has only the source's leader epochs, and the partition's own epoch stays above them. Whatever changes
//! the way in which a leader treats its log begins a new leader epoch, so that no two ways meet within one.

use super::image::{Image, Resource};
use super::snapshot::partition_record;
use super::topics::Refusal;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId, Uuid};
use crate::wire::{ErrorCode, MetadataRecord, ProducerIdsRecord};
use millstream_client::internal::{
    MIRROR_PREFIX, MirrorDefinition, PRODUCER_ID_FLOOR, SCHEMA_ID_FLOOR, mirror_topic as key,
};
use std::sync::Arc;

type Settings = SortedMap<String, String>;

/// A feature at level 0, by which a broker declares that it keeps mirror topics read-only.
pub const MIRRORS_FEATURE: &str = "millstream.mirrors";

/// What the settings of a mirror topic say of one partition. `mirror_topic` in the client's package explains each.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorRole {
    pub mirror: Arc<str>,
    /// Zero if the source has no topic ids.
    pub source_id: TopicId,
    pub is_sealed: bool,
    pub awaits_realignment: bool,
    pub since: Timestamp,
    pub cut: Option<(Offset, LeaderEpoch, LeaderEpoch)>,
    pub skip: Option<Offset>,
    /// Whether the source had the partition from offset 0 while it was mirrored. 0.1.4 does not record that.
    pub was_whole: Option<bool>,
    /// Missed tombstones before this offset are accepted.
    pub compacted_before: Offset,
}

impl MirrorRole {
    /// `None` unless these are the settings of a mirror topic.
    pub fn of(settings: &Settings, index: PartitionIndex) -> Option<MirrorRole> {
        let mirror = settings.get(key::MIRROR)?;
        let entries = |key: &str, kind: &'static str| {
            let all = settings
                .get(key)
                .into_iter()
                .flat_map(|list| list.split(','));
            all.filter_map(move |entry| entry.strip_prefix(kind))
        };
        let entry = |key: &str, kind| {
            entries(key, kind).find_map(|entry| {
                let (partition, rest) = entry.split_once(':')?;
                (partition.parse() == Ok(index.0)).then_some(rest)
            })
        };
        let offset = |text: &str| text.parse().ok().filter(|it| *it >= 0).map(Offset);
        let cut = entry(key::CUTS, "").and_then(|entry| {
            let (at, epochs) = entry.split_once(':')?;
            let (first, last) = epochs.split_once(':')?;
            let epoch = |text: &str| text.parse().ok().map(LeaderEpoch);
            Some((offset(at)?, epoch(first)?, epoch(last)?))
        });
        let whole = entries(key::SKIPS, "whole:").filter_map(|range| {
            let (first, last) = range.split_once('-')?;
            Some((first.parse::<i32>().ok()?..=last.parse().ok()?).contains(&index.0))
        });
        let source_id = settings.get(key::SOURCE_ID).and_then(|id| Uuid::parse(id));
        Some(MirrorRole {
            mirror: mirror.as_str().into(),
            source_id: source_id.unwrap_or(Uuid::ZERO),
            is_sealed: settings.contains_key(key::SEALED),
            awaits_realignment: settings.contains_key(key::REALIGN),
            since: Timestamp(number(settings, key::SINCE_MS).unwrap_or(0)),
            cut,
            skip: entry(key::SKIPS, "").and_then(offset),
            was_whole: whole.max(),
            compacted_before: entry(key::SKIPS, "compacted:")
                .and_then(offset)
                .unwrap_or(Offset(0)),
        })
    }
}

fn number<T: std::str::FromStr>(settings: &Settings, key: &str) -> Option<T> {
    settings.get(key)?.trim().parse().ok()
}

/// The lowest leader epoch of a topic with these settings.
pub(super) fn epoch_floor(settings: &Settings) -> i32 {
    number(settings, key::EPOCH).unwrap_or(0)
}

/// Whether a setting of that kind of resource holds the state of a mirror.
pub fn is_mirror_setting(kind: i8, name: &str) -> bool {
    match kind {
        Resource::TOPIC => key::ALL.contains(&name),
        Resource::BROKER => {
            name.starts_with(MIRROR_PREFIX) || [PRODUCER_ID_FLOOR, SCHEMA_ID_FLOOR].contains(&name)
        }
        _ => false,
    }
}

#[doc(hidden)]
impl Image {
    pub fn has_mirrors(&self) -> bool {
        MirrorDefinition::names(self.cluster_config())
            .next()
            .is_some()
    }

    pub fn mirror(&self, name: &str) -> Option<MirrorDefinition> {
        MirrorDefinition::read(self.cluster_config(), name)
    }

    /// The settings of a topic, if it is a mirror topic.
    pub fn mirror_settings(&self, topic: &str) -> Option<&Arc<Settings>> {
        let settings = self.config(&Resource::topic(topic));
        settings.filter(|settings| settings.contains_key(key::MIRROR))
    }

    /// The id below which brokers give none to a new producer.
    pub fn producer_id_floor(&self) -> i64 {
        number(self.cluster_config(), PRODUCER_ID_FLOOR).unwrap_or(0)
    }

    /// The id below which the registry gives none to a new schema.
    pub fn schema_id_floor(&self) -> i32 {
        number(self.cluster_config(), SCHEMA_ID_FLOOR).unwrap_or(0)
    }
}

/// Checks a change of a resource's settings, and returns the records that have to be committed with it.
///
/// # Errors
/// INVALID_CONFIG.
pub(super) fn follow_change(
    image: &Image,
    resource: &Resource,
    before: &Settings,
    after: &Settings,
) -> Result<Vec<MetadataRecord<'static>>, Refusal> {
    let has_changed = |key: &str| before.get(key) != after.get(key);
    if *resource == Resource::cluster() && has_changed(PRODUCER_ID_FLOOR) {
        return Ok(Vec::from_iter(skip_producer_ids(image, after)));
    }
    let topic = match resource.kind {
        Resource::TOPIC if key::ALL.into_iter().any(has_changed) => image.topic(&resource.name),
        _ => None,
    };
    let Some(topic) = topic else {
        return Ok(Vec::new());
    };
    let refuse = |why: String| Err(Refusal::new(ErrorCode::INVALID_CONFIG, why));
    let (name, was_sealed) = (&topic.name, before.contains_key(key::SEALED));
    match (before.get(key::MIRROR), after.get(key::MIRROR)) {
        (Some(mirror), other) if other != Some(mirror) && (other.is_some() || !was_sealed) => {
            return refuse(format!(
                "{name} belongs to the mirror {mirror}. Only millstream mirror promote and failover end that."
            ));
        }
        (_, None) if key::ALL.iter().any(|key| after.contains_key(*key)) => {
            return refuse(format!("{name} is not a mirror topic."));
        }
        (_, None) => return Ok(Vec::new()),
        _ => {}
    }
    let has_new_cuts = has_changed(key::CUTS) && after.contains_key(key::CUTS);
    if has_new_cuts && after.contains_key(key::SEALED) {
        return refuse(format!("{name} is sealed, and is not truncated any more."));
    }
    let step = i32::from(has_changed(key::MIRROR) || has_changed(key::SEALED) || has_new_cuts);
    let floor = epoch_floor(after);
    let records = topic.partitions.iter().filter_map(|(index, partition)| {
        let epoch = LeaderEpoch(floor.max(partition.leader_epoch.0.saturating_add(step)));
        (epoch > partition.leader_epoch).then(|| {
            // A PartitionChangeRecord can only add one.
            let mut raised = partition.clone();
            raised.leader_epoch = epoch;
            raised.partition_epoch = raised.partition_epoch.saturating_add(1);
            partition_record(topic, *index, &raised, image.metadata_version())
        })
    });
    Ok(records.collect())
}

/// Moves the next block of producer ids up to the floor, where Apache Kafka's controller continues too.
fn skip_producer_ids(image: &Image, settings: &Settings) -> Option<MetadataRecord<'static>> {
    let ids = image.producer_ids();
    let floor: i64 = number(settings, PRODUCER_ID_FLOOR)?;
    let record = ProducerIdsRecord {
        broker_id: ids.broker.0,
        broker_epoch: ids.broker_epoch,
        next_producer_id: floor,
    };
    (ids.next < floor && floor <= i64::MAX / 4 * 3).then_some(MetadataRecord::ProducerIds(record))
}
