//! An image as the records that make it, in Kafka's order.

use super::image::{Broker, Controller, Image, METADATA_VERSION, Partition, Topic};
use super::records::{
    acl_record, config_record, endpoints_to_wire, feature_record, features_to_wire, scram_record,
    topic_record,
};
use super::versions::{CONTROLLED_SHUTDOWN, CORDONED_DIRECTORIES, DIRECTORIES, ELR};
use crate::types::{NodeId, PartitionIndex};
use crate::wire::{
    ClientQuotaRecord, ClientQuotaRecordEntity, MetadataRecord, PartitionRecord, ProducerIdsRecord,
    RegisterBrokerRecord, RegisterControllerRecord,
};

/// The records from which [`Image::replay`] makes this image again. An open transaction is left out.
pub fn snapshot_records(image: &Image) -> Vec<MetadataRecord<'static>> {
    let mut records: Vec<MetadataRecord<'static>> = Vec::new();
    let version = image.metadata_version();
    // metadata.version first: it says how the rest is written.
    let (first, others): (Vec<_>, Vec<_>) = image
        .features()
        .iter()
        .partition(|(name, _)| *name == METADATA_VERSION);
    let features = first.into_iter().chain(others);
    records.extend(features.map(|(name, level)| feature_record(name, *level)));
    records.extend(
        image
            .brokers()
            .map(|broker| register_broker(broker, version)),
    );
    records.extend(
        image
            .controllers()
            .map(|controller| register_controller(controller)),
    );
    for topic in image.topics() {
        records.push(topic_record(&topic.name, topic.id));
        for (index, partition) in &topic.partitions {
            records.push(partition_record(topic, *index, partition, version));
        }
    }
    for (resource, config) in image.configs() {
        for (key, value) in config.iter() {
            records.push(config_record(
                resource.kind,
                &resource.name,
                key,
                Some(value),
            ));
        }
    }
    records.extend(image.history.records());
    for (entity, quotas) in image.shared_quotas().iter() {
        for (key, value) in quotas {
            let part = |(kind, name): &(String, Option<String>)| ClientQuotaRecordEntity {
                entity_type: kind.clone().into(),
                entity_name: name.clone().map(Into::into),
            };
            records.push(MetadataRecord::ClientQuota(ClientQuotaRecord {
                entity: entity.iter().map(part).collect(),
                key: key.clone().into(),
                value: *value,
                remove: false,
            }));
        }
    }
    if image.producer_ids().next > 0 {
        records.push(MetadataRecord::ProducerIds(ProducerIdsRecord {
            broker_id: -1,
            broker_epoch: -1,
            next_producer_id: image.producer_ids().next,
        }));
    }
    for (id, acl) in image.acl_index().by_id() {
        records.push(acl_record(*id, acl));
    }
    for ((user, mechanism), scram) in image.shared_scram().iter() {
        records.push(scram_record(user.clone(), *mechanism, scram.clone()));
    }
    for (id, token) in image.shared_tokens().iter() {
        records.push(token.to_record(id));
    }
    records
}

/// A registration as its record.
pub fn register_broker(broker: &Broker, version: i16) -> MetadataRecord<'static> {
    MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id: broker.id.0,
        is_migrating_zk_broker: false,
        incarnation_id: broker.incarnation,
        broker_epoch: broker.epoch,
        end_points: endpoints_to_wire(&broker.endpoints),
        features: features_to_wire(&broker.features),
        rack: broker.rack.clone().map(Into::into),
        fenced: broker.fenced,
        in_controlled_shutdown: broker.in_controlled_shutdown && version >= CONTROLLED_SHUTDOWN,
        log_dirs: if version >= DIRECTORIES {
            broker.log_dirs.clone()
        } else {
            Vec::new()
        },
        cordoned_log_dirs: match version {
            CORDONED_DIRECTORIES.. => broker.cordoned_log_dirs.clone(),
            _ => None,
        },
    })
}

/// A controller's registration as its record.
pub fn register_controller(controller: &Controller) -> MetadataRecord<'static> {
    MetadataRecord::RegisterController(RegisterControllerRecord {
        controller_id: controller.id.0,
        incarnation_id: controller.incarnation,
        zk_migration_ready: controller.zk_migration_ready,
        end_points: endpoints_to_wire(&controller.endpoints),
        features: features_to_wire(&controller.features),
    })
}

pub(super) fn partition_record(
    topic: &Topic,
    index: PartitionIndex,
    partition: &Partition,
    version: i16,
) -> MetadataRecord<'static> {
    let some = |nodes: &[NodeId]| (version >= ELR && !nodes.is_empty()).then(|| ids(nodes));
    MetadataRecord::Partition(PartitionRecord {
        partition_id: index.0,
        topic_id: topic.id,
        replicas: ids(&partition.replicas),
        isr: ids(&partition.isr),
        removing_replicas: ids(&partition.removing),
        adding_replicas: ids(&partition.adding),
        leader: partition.leader.0,
        leader_recovery_state: i8::from(partition.recovering),
        leader_epoch: partition.leader_epoch.0,
        partition_epoch: partition.partition_epoch,
        directories: if version >= DIRECTORIES {
            partition.directories.clone()
        } else {
            Vec::new()
        },
        eligible_leader_replicas: some(&partition.elr),
        last_known_elr: some(&partition.last_known_elr),
    })
}

fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}
