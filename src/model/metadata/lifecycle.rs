//! What a node that is its own quorum writes into the metadata log in the course of its life: the
//! first start, every start, every stop, and blocks of producer ids. Record for record what Apache
//! Kafka 4.2 writes as a combined node, so that the log reads alike to either.

use super::image::{Broker, Controller, Endpoint, Image, Partition, Resource};
use super::log::State;
use super::partition_change::{BrokerEvent, PartitionChange, change_partitions};
use super::records::{config_record, feature_record};
use super::snapshot::{register_broker, register_controller};
use super::versions::{CONTROLLED_SHUTDOWN, CONTROLLER_REGISTRATION, ELR, FEATURES, KRAFT_VERSION};
use crate::limits;
use crate::types::{NodeId, PartitionIndex, ProducerId, Timestamp, TopicId, Uuid};
use crate::wire::{
    AbortTransactionRecord, BeginTransactionRecord, BrokerRegistrationChangeRecord,
    EndTransactionRecord, MetadataRecord, PartitionChangeRecord, ProducerIdsRecord,
};
use std::ops::Range;

/// Producer ids in one block, as in Kafka.
pub const PRODUCER_ID_BLOCK: i64 = 1000;

/// This run of this node, as it registers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// `node.id`.
    pub node: NodeId,
    /// A new random id for every run.
    pub incarnation: Uuid,
    /// The advertised listeners of the broker.
    pub endpoints: Vec<Endpoint>,
    /// Where the controller listens, or would.
    pub controller_endpoints: Vec<Endpoint>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The ids of the log directories.
    pub log_dirs: Vec<Uuid>,
    /// Those of them that take no new partitions.
    pub cordoned_log_dirs: Vec<Uuid>,
}

/// [`bootstrap_for`] a cluster with Kafka's default of `min.insync.replicas`.
pub fn bootstrap<'a>(from: &[MetadataRecord<'a>]) -> Vec<MetadataRecord<'a>> {
    bootstrap_for(from, 1)
}

/// The records that a new log begins with, after its control records: one batch. `from` are those of
/// `bootstrap.checkpoint`; without any the features are the newest that we know. `insync_replicas_min` is what the
/// controller's own configuration says.
pub fn bootstrap_for<'a>(
    from: &[MetadataRecord<'a>],
    insync_replicas_min: u32,
) -> Vec<MetadataRecord<'a>> {
    let mut records = vec![MetadataRecord::BeginTransaction(BeginTransactionRecord {
        name: Some("Bootstrap records".into()),
    })];
    if from.is_empty() {
        records.extend(bootstrap_features());
    } else {
        records.extend(from.iter().cloned());
    }
    let elr = records.iter().any(|record| {
        matches!(record, MetadataRecord::FeatureLevel(feature)
            if feature.name == super::image::ELR_VERSION && feature.feature_level > 0)
    });
    if elr {
        // With ELR the minimum must be known to the controller, so it is set for the whole cluster.
        records.push(config_record(
            Resource::BROKER,
            "",
            "min.insync.replicas",
            Some(&insync_replicas_min.to_string()),
        ));
    }
    records.push(MetadataRecord::EndTransaction(EndTransactionRecord {}));
    records
}

/// Drops what a transaction has begun that nobody ends any more.
pub fn abort_transaction() -> MetadataRecord<'static> {
    MetadataRecord::AbortTransaction(AbortTransactionRecord {
        reason: Some("Controller failover".into()),
    })
}

/// The features of a new cluster, as `bootstrap.checkpoint` holds them: metadata.version first.
pub fn bootstrap_features() -> Vec<MetadataRecord<'static>> {
    FEATURES
        .iter()
        .filter(|(name, ..)| *name != KRAFT_VERSION)
        .map(|(name, _, _, level)| feature_record(name, *level))
        .collect()
}

/// What a controller writes when it starts, one vector per batch.
pub fn start_controller(image: &Image, identity: &Identity) -> Vec<Vec<MetadataRecord<'static>>> {
    let mut batches = Vec::new();
    if image.in_transaction() {
        batches.push(vec![abort_transaction()]);
    }
    if image.metadata_version() >= CONTROLLER_REGISTRATION {
        batches.push(vec![register_controller(&Controller {
            id: identity.node,
            incarnation: identity.incarnation,
            zk_migration_ready: false,
            endpoints: identity.controller_endpoints.clone(),
            features: supported_features(),
        })]);
    }
    batches
}

/// What a start writes, one vector per batch, to be appended in order and at once: nothing else may
/// come between, because the broker's epoch is the offset of its registration. The log must hold its
/// features already ([`bootstrap`]).
///
/// For tools that build a log offline; a running broker registers through its controller.
///
/// What only we hold gets us as its leader, in a new epoch, whether the last stop was clean or not. Where
/// other brokers have replicas in sync, a stop that was not clean costs us the lead.
///
/// Panics if the log's metadata.version is older than [`super::check_state`] lets pass.
pub fn start(state: &State, identity: &Identity) -> Vec<Vec<MetadataRecord<'static>>> {
    let image = &state.image;
    let version = image.metadata_version();
    assert!(
        version >= CONTROLLED_SHUTDOWN,
        "a start needs a log with its features"
    );
    let mut batches = start_controller(image, identity);
    let before: usize = batches.iter().map(Vec::len).sum();
    let broker = Broker {
        id: identity.node,
        incarnation: identity.incarnation,
        epoch: state.position.end.plus(before as i64).0,
        endpoints: identity.endpoints.clone(),
        features: supported_features(),
        rack: identity.rack.clone(),
        fenced: true,
        in_controlled_shutdown: false,
        log_dirs: identity.log_dirs.clone(),
        cordoned_log_dirs: Some(identity.cordoned_log_dirs.clone()),
    };
    batches.push(vec![register_broker(&broker, version)]);
    let mut changes = vec![registration_change(&broker, |change| change.fenced = -1)];
    changes.extend(leaders_after_start(image, identity));
    put_batches(&mut batches, changes);
    batches
}

/// What a clean stop writes, one vector per batch: others lead what we led, where they can, then we are
/// fenced. Nothing if this node is not registered.
pub fn stop(image: &Image, node: NodeId) -> Vec<Vec<MetadataRecord<'static>>> {
    let Some(broker) = image.broker(node) else {
        return Vec::new();
    };
    assert!(image.metadata_version() >= CONTROLLED_SHUTDOWN);
    let mut batches = Vec::new();
    let mut changes = vec![registration_change(broker, |change| {
        change.in_controlled_shutdown = 1;
    })];
    let event = BrokerEvent::Leaves(node);
    changes.extend(change_partitions(image, event, &|_| false));
    put_batches(&mut batches, changes);
    batches.push(vec![registration_change(broker, |change| {
        change.fenced = 1
    })]);
    batches
}

/// Gives this node the next block of producer ids. They are its own once the record is on disk.
///
/// # Errors
/// `None` if the node is not registered, or all ids are used up.
pub fn allocate_producer_ids(
    image: &Image,
    node: NodeId,
) -> Option<(Vec<MetadataRecord<'static>>, Range<ProducerId>)> {
    allocate_producer_ids_from(image, node, ProducerId(0))
}

/// A producer id above all that were issued before that time, as long as they were issued at less than a block a
/// millisecond.
pub fn producer_id_by_clock(now: Timestamp) -> ProducerId {
    ProducerId(
        now.0
            .saturating_mul(PRODUCER_ID_BLOCK)
            .clamp(0, i64::MAX / 2),
    )
}

/// [`allocate_producer_ids`], but none below `lowest`.
pub fn allocate_producer_ids_from(
    image: &Image,
    node: NodeId,
    lowest: ProducerId,
) -> Option<(Vec<MetadataRecord<'static>>, Range<ProducerId>)> {
    let broker = image.broker(node)?;
    let first = image.producer_ids().next.max(lowest.0);
    let next = first.checked_add(PRODUCER_ID_BLOCK)?;
    let record = MetadataRecord::ProducerIds(ProducerIdsRecord {
        broker_id: node.0,
        broker_epoch: broker.epoch,
        next_producer_id: next,
    });
    Some((vec![record], ProducerId(first)..ProducerId(next)))
}

/// The directories that replicas of ours turned out to lie in, where the log says otherwise: one
/// record per partition.
pub fn assign_directories(
    image: &Image,
    node: NodeId,
    found: &[(TopicId, PartitionIndex, Uuid)],
) -> Vec<MetadataRecord<'static>> {
    if image.metadata_version() < super::versions::DIRECTORIES {
        return Vec::new();
    }
    found
        .iter()
        .filter_map(|(topic, index, directory)| {
            let (_, partition) = image.partition(*topic, *index)?;
            let at = partition.replicas.iter().position(|id| *id == node)?;
            let mut directories = partition.directories.clone();
            if directories[at] == *directory {
                return None;
            }
            directories[at] = *directory;
            Some(MetadataRecord::PartitionChange(PartitionChangeRecord {
                partition_id: index.0,
                topic_id: *topic,
                directories: Some(directories),
                ..Default::default()
            }))
        })
        .collect()
}

/// The leaders after a start of that broker.
fn leaders_after_start(image: &Image, identity: &Identity) -> Vec<MetadataRecord<'static>> {
    let node = identity.node;
    // A clean shutdown ends with the fence, and vouches only for the log directories that it had.
    let was_clean = image.broker(node).is_none_or(|broker| {
        broker.fenced
            && broker
                .log_dirs
                .iter()
                .all(|id| identity.log_dirs.contains(id))
    });
    let event = match was_clean {
        true => BrokerEvent::Joins(node),
        false => BrokerEvent::StoppedUncleanly(node),
    };
    let ours = image
        .partitions_of_broker(node)
        .filter(|(.., partition)| partition.replicas.contains(&node));
    ours.filter_map(|(topic, index, partition)| {
        if partition.replicas.len() == 1 {
            return Some(elect(image, topic.id, index, partition, node));
        }
        PartitionChange::new(image, topic, index, partition)
            .after(event)
            .record()
    })
    .collect()
}

/// Makes `node` the leader: from the replicas in sync, else from those eligible, else as the last one
/// known, which may have lost something and says so.
fn elect(
    image: &Image,
    topic_id: TopicId,
    index: PartitionIndex,
    partition: &Partition,
    node: NodeId,
) -> MetadataRecord<'static> {
    let whole = partition.isr.contains(&node) || partition.elr.contains(&node);
    let has_elr = image.metadata_version() >= ELR;
    let emptied = |nodes: &[NodeId]| (has_elr && !nodes.is_empty()).then(Vec::new);
    MetadataRecord::PartitionChange(PartitionChangeRecord {
        partition_id: index.0,
        topic_id,
        leader: node.0,
        isr: (partition.isr != [node]).then(|| vec![node.0]),
        eligible_leader_replicas: emptied(&partition.elr),
        last_known_elr: emptied(&partition.last_known_elr),
        leader_recovery_state: if whole { -1 } else { 1 },
        ..Default::default()
    })
}

/// A change of a broker's registration; what `set` leaves alone stays.
pub fn registration_change(
    broker: &Broker,
    set: impl FnOnce(&mut BrokerRegistrationChangeRecord),
) -> MetadataRecord<'static> {
    let mut change = BrokerRegistrationChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch,
        ..Default::default()
    };
    set(&mut change);
    MetadataRecord::BrokerRegistrationChange(change)
}

/// The features that we register with. Kafka wants kraft.version among them (KAFKA-17305).
pub fn supported_features() -> Vec<(String, i16, i16)> {
    FEATURES
        .iter()
        .map(|(name, min, max, _)| (name.to_string(), *min, *max))
        .collect()
}

/// Cuts records into batches of the size that Kafka allows.
pub fn put_batches(
    batches: &mut Vec<Vec<MetadataRecord<'static>>>,
    mut records: Vec<MetadataRecord<'static>>,
) {
    while records.len() > limits::METADATA_BATCH_RECORDS_MAX {
        let rest = records.split_off(limits::METADATA_BATCH_RECORDS_MAX);
        batches.push(std::mem::replace(&mut records, rest));
    }
    batches.push(records);
}
