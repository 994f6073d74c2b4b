//! Adds the topics and partitions that exist as directories but in no copy of the metadata.

use super::planner::apply;
use super::source::unidentified_partitions;
use super::{RecoverError, Source, tiering};
use crate::config::BrokerConfig;
use crate::io::Disk;
use crate::metadata::{
    Image, NO_LEADER, OFFSETS_TOPIC_NAME, Resource, SCHEMAS_TOPIC_NAME, SHARE_STATE_TOPIC_NAME,
    config_record, topic_record,
};
use crate::mutation::bug::Bug;
use crate::random::Random;
use crate::sorted::{SortedMap, SortedSet};
use crate::txn;
use crate::types::{NodeId, PartitionIndex, TopicId, Uuid};
use crate::wire::{MetadataRecord, PartitionRecord};
use millstream_remote::METADATA_TOPIC;

/// Bounds the partitions that a directory's name can make the recovery create.
const PARTITIONS_MAX: i32 = 200_000;

/// These are never tiered.
const INTERNAL_TOPICS: [&str; 4] = [
    OFFSETS_TOPIC_NAME,
    txn::TOPIC_NAME,
    SHARE_STATE_TOPIC_NAME,
    METADATA_TOPIC,
];

/// The brokers that hold each partition of a topic.
type Holders = SortedMap<i32, SortedSet<NodeId>>;

/// Completes the image. Returns what had to be assumed.
pub(super) fn add_missing(
    config: &BrokerConfig,
    disk: &dyn Disk,
    image: &mut Image,
    sources: &[&Source],
    force: bool,
    random: &mut Random,
) -> Result<Vec<String>, RecoverError> {
    let unidentified = find_unidentified(disk, image, sources)?;
    let mut missing = find_missing(image, sources);
    // Keys and groups map to partitions by their count, so an empty partition matters too.
    for (name, index, node) in &unidentified {
        let name = name.as_str();
        let known = missing.keys().find(|key| key.0 == name).map(|key| key.1);
        let id = known.unwrap_or_else(|| Uuid::from_random(random.bytes()));
        let holders = missing.entry((name, id)).or_default();
        holders.entry(index.0).or_default().insert(*node);
    }
    let mut unknown = Vec::new();
    let mut rebuilt = Vec::new();
    for ((name, id), holders) in missing {
        match image.topic(name).map(|topic| topic.id) {
            Some(known) if known == id => {}
            Some(known) if rebuilt.contains(&name) => {
                return Err(RecoverError::Refused(format!(
                    "topic {name} has directories with the ids {known} and {id}, and no metadata says which was \
                     deleted: move the deleted topic's directories away (see their partition.metadata)"
                )));
            }
            // The controller's node applied metadata that may have reached no copy, such as the topic's re-creation.
            Some(known)
                if holders
                    .values()
                    .any(|nodes| nodes.contains(&config.node_id)) =>
            {
                check_has_no_logs(config.node_id, image, (known, id), sources)?;
                image.drop_topic(known).expect("just found");
                unknown.push(format!(
                    "topic {name} has id {known} in the metadata, but only directories with id {id} were found: it \
                     counts as deleted and created again"
                ));
                add_topic(config, image, name, id)?;
                rebuilt.push(name);
            }
            Some(known) => {
                unknown.push(format!(
                    "topic {name} has id {known} in the metadata: its directories with id {id} are not recovered"
                ));
                continue;
            }
            None => {
                add_topic(config, image, name, id)?;
                rebuilt.push(name);
            }
        }
        add_partitions(config, image, name, id, &holders)?;
    }
    if !rebuilt.is_empty() {
        unknown.push(format!(
            "the settings of {}: retention is turned off, and only internal topics are compacted",
            rebuilt.join(", ")
        ));
        unknown.push("whether those topics had more partitions or replicas than were found".into());
        let names = rebuilt
            .iter()
            .filter(|name| !INTERNAL_TOPICS.contains(name));
        let topics = Vec::from_iter(names.filter_map(|name| Some((*name, image.topic(name)?.id))));
        let tiering = tiering::find(config, disk, sources, &topics, force)?;
        unknown.extend(keep_tiered(config, image, &tiering.tiered)?);
        unknown.extend(tiering.unknown);
    }
    Ok(unknown)
}

/// Enables remote storage for these topics, and gives each its partitions up to that one. Returns what had to be assumed.
fn keep_tiered(
    config: &BrokerConfig,
    image: &mut Image,
    tiered: &[(&str, PartitionIndex)],
) -> Result<Option<String>, RecoverError> {
    if tiered.is_empty() || Bug::RecoveredUntiered.is_planted() {
        return Ok(None);
    }
    let list = Vec::from_iter(tiered.iter().map(|(name, _)| *name)).join(", ");
    if config.is_broker() && !config.has_tiered_storage() {
        return Ok(Some(format!(
            "where the remote segments of {list} are: these properties name no store, so only local records are recovered"
        )));
    }
    for &(name, last) in tiered {
        set(image, name, ("remote.storage.enable", "true"))?;
        let topic = image.topic(name).expect("it was rebuilt");
        let placed = topic.partitions.values().next_back();
        let nodes = placed.map(|it| SortedSet::from_iter(it.replicas.iter().copied()));
        let holders: Holders = nodes.map(|nodes| (last.0, nodes)).into_iter().collect();
        let id = topic.id;
        add_partitions(config, image, name, id, &holders)?;
    }
    Ok(Some(format!(
        "whether {list} were still tiered: they have remote segments, so remote.storage.enable is set"
    )))
}

/// Refuses to replace a topic in the metadata with its namesake on the controller's node while it may have logs.
fn check_has_no_logs(
    controller: NodeId,
    image: &Image,
    (known, other): (TopicId, TopicId),
    sources: &[&Source],
) -> Result<(), RecoverError> {
    let may_have_log = |node: NodeId| {
        let own = || sources.iter().filter(|source| source.node == node);
        let log_dirs = image
            .broker(node)
            .map_or(&[][..], |broker| &broker.log_dirs);
        // A running broker reports only the logs that it has open.
        let is_read = own().next().is_some()
            && own().all(|source| !source.is_running())
            && log_dirs
                .iter()
                .all(|id| own().any(|source| source.covers(*id)));
        let is_unread = node != controller && !is_read;
        let mut logs = own().flat_map(|source| &source.replicas);
        is_unread || logs.any(|replica| replica.id.topic == known)
    };
    let Some(topic) = image.topic_by_id(known) else {
        return Ok(());
    };
    let mut nodes = topic
        .partitions
        .values()
        .flat_map(|partition| &partition.replicas);
    match nodes.find(|node| may_have_log(**node)) {
        None => Ok(()),
        Some(node) => Err(RecoverError::Refused(format!(
            "topic {} has id {known} in the metadata, with replicas on broker {node}, but id {other} on this node, and \
             either may be a deleted one. To keep {known}, move this node's directories of the topic away. To keep \
             {other}, stop the brokers that have {known}, move its directories away, and name their log directories \
             with --directory",
            topic.name
        ))),
    }
}

fn find_missing<'a>(
    image: &Image,
    sources: &[&'a Source],
) -> SortedMap<(&'a str, TopicId), Holders> {
    let mut missing: SortedMap<_, Holders> = SortedMap::new();
    // An older copy knows the topic and the newest does not.
    let is_deleted = |id: TopicId| {
        let mut copies = sources.iter().filter_map(|source| source.metadata.as_ref());
        image.topic_by_id(id).is_none() && copies.any(|copy| copy.image.topic_by_id(id).is_some())
    };
    // A running broker has opened only logs that were in its metadata.
    for source in sources.iter().filter(|source| !source.is_running()) {
        for replica in &source.replicas {
            let id = replica.id;
            if image.partition(id.topic, id.index).is_none() && !is_deleted(id.topic) {
                let holders = missing
                    .entry((replica.topic.as_str(), id.topic))
                    .or_default();
                holders.entry(id.index.0).or_default().insert(source.node);
            }
        }
    }
    missing
}

/// The empty replicas without a topic id. Beside a copy of the metadata there are none: they may be a deleted topic's.
fn find_unidentified(
    disk: &dyn Disk,
    image: &Image,
    sources: &[&Source],
) -> Result<Vec<(String, PartitionIndex, NodeId)>, RecoverError> {
    let mut found = Vec::new();
    if sources.iter().any(|source| source.metadata.is_some()) {
        return Ok(found);
    }
    for (root, source) in tiering::directories(sources) {
        for (name, index) in unidentified_partitions(disk, root)? {
            if image.topic(&name).is_none() {
                found.push((name, index, source.node));
            }
        }
    }
    Ok(found)
}

/// The settings override the broker's defaults, which could delete records that the topic used to keep.
fn add_topic(
    config: &BrokerConfig,
    image: &mut Image,
    name: &str,
    topic_id: TopicId,
) -> Result<(), RecoverError> {
    let segment_bytes = config.offsets_topic_segment_bytes.to_string();
    let settings: &[(&str, &str)] = match name {
        OFFSETS_TOPIC_NAME => &[
            ("cleanup.policy", "compact"),
            ("compression.type", "producer"),
            ("segment.bytes", &segment_bytes),
        ],
        txn::TOPIC_NAME => &[("cleanup.policy", "compact")],
        _ if [METADATA_TOPIC, SCHEMAS_TOPIC_NAME, config.registry_topic()].contains(&name) => &[
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
            ("flush.messages", "1"),
        ],
        _ => &[
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
        ],
    };
    apply(image, topic_record(name, topic_id))?;
    settings
        .iter()
        .try_for_each(|setting| set(image, name, *setting))
}

fn set(image: &mut Image, topic: &str, (key, value): (&str, &str)) -> Result<(), RecoverError> {
    let record = config_record(Resource::TOPIC, topic, key, Some(value));
    apply(image, record)
}

/// Partitions have no gaps: one without a directory is placed like the topic's last one.
fn add_partitions(
    config: &BrokerConfig,
    image: &mut Image,
    name: &str,
    topic_id: TopicId,
    holders: &Holders,
) -> Result<(), RecoverError> {
    let Some((&last, last_holders)) = holders.last_key_value() else {
        return Ok(());
    };
    if last >= PARTITIONS_MAX {
        return Err(RecoverError::Refused(format!(
            "{name}-{last} implies more than {PARTITIONS_MAX} partitions: move that directory away"
        )));
    }
    let is_new = |index: &i32| image.partition(topic_id, PartitionIndex(*index)).is_none();
    let has_gaps = (0..last)
        .filter(is_new)
        .any(|index| !holders.contains_key(&index));
    // Coordinators are found by the partition count. Where some partitions are lost, the last ones may be too.
    let count = match name {
        OFFSETS_TOPIC_NAME if has_gaps => config.offsets_topic_partitions.max(last + 1),
        txn::TOPIC_NAME if has_gaps => config.transactions().log_partitions.max(last + 1),
        SHARE_STATE_TOPIC_NAME if has_gaps => config.share_state().log_partitions.max(last + 1),
        // Tiering pauses under any other count.
        METADATA_TOPIC if config.has_tiered_storage() => {
            config.remote_metadata_topic().partitions.max(last + 1)
        }
        _ => last + 1,
    };
    let indexes: Vec<i32> = (0..count).filter(is_new).collect();
    for index in indexes {
        let nodes = holders.get(&index).unwrap_or(last_holders);
        let mut replicas: Vec<i32> = nodes.iter().map(|node| node.0).collect();
        // Spreads the preferred leaders.
        replicas.rotate_left(index as usize % nodes.len());
        let record = PartitionRecord {
            partition_id: index,
            topic_id,
            replicas,
            leader: NO_LEADER.0,
            leader_epoch: 0,
            partition_epoch: 0,
            ..Default::default()
        };
        apply(image, MetadataRecord::Partition(record))?;
    }
    Ok(())
}
