//! How a broker has the topics of its coordinators created.

use crate::config::{BrokerConfig, Controllers};
use crate::metadata::{
    Image, NewTopic, OFFSETS_TOPIC_NAME, SHARE_STATE_TOPIC_NAME, TRANSACTIONS_TOPIC_NAME,
};
use crate::prelude::*;

/// `__consumer_offsets`.
pub fn offsets_topic(config: &BrokerConfig, image: &Image) -> NewTopic {
    let segment_bytes = config.offsets_topic_segment_bytes.to_string();
    let configs = [
        ("cleanup.policy", "compact"),
        ("compression.type", "producer"),
        ("segment.bytes", &segment_bytes),
    ];
    let factor = replication_factor(
        config,
        image,
        "offsets.topic.replication.factor",
        config.offsets_topic_replication_factor,
    );
    let partitions = config.offsets_topic_partitions;
    new_topic(OFFSETS_TOPIC_NAME, partitions, factor, &configs)
}

/// `__transaction_state`.
pub fn transaction_log(config: &BrokerConfig, image: &Image) -> NewTopic {
    let settings = config.transactions();
    let factor = replication_factor(
        config,
        image,
        "transaction.state.log.replication.factor",
        settings.log_replication_factor,
    );
    let min_isr = settings.log_min_isr.to_string();
    let segment_bytes = settings.log_segment_bytes.to_string();
    let mut configs = vec![
        ("cleanup.policy", "compact"),
        ("compression.type", "uncompressed"),
        ("segment.bytes", &segment_bytes),
        ("unclean.leader.election.enable", "false"),
    ];
    // The default minimum belongs to the default factor: with fewer replicas, the cluster's minimum applies.
    if factor == settings.log_replication_factor || config.is_set("transaction.state.log.min.isr") {
        configs.push(("min.insync.replicas", &min_isr));
    }
    let partitions = settings.log_partitions;
    new_topic(TRANSACTIONS_TOPIC_NAME, partitions, factor, &configs)
}

/// `__share_group_state`. Only its coordinators know which records may be deleted.
pub fn share_state_log(config: &BrokerConfig, image: &Image) -> NewTopic {
    let settings = config.share_state();
    let factor = replication_factor(
        config,
        image,
        "share.coordinator.state.topic.replication.factor",
        settings.log_replication_factor,
    );
    let min_isr = settings.log_min_isr.to_string();
    let segment_bytes = settings.log_segment_bytes.to_string();
    let mut configs = vec![
        ("cleanup.policy", "delete"),
        ("compression.type", "producer"),
        ("segment.bytes", &segment_bytes),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
    ];
    if factor == settings.log_replication_factor
        || config.is_set("share.coordinator.state.topic.min.isr")
    {
        configs.push(("min.insync.replicas", &min_isr));
    }
    let partitions = settings.log_partitions;
    new_topic(SHARE_STATE_TOPIC_NAME, partitions, factor, &configs)
}

/// `_schemas`. Records cannot be decoded without their schemas, so neither a power failure nor an election may lose one.
pub fn schemas_topic(config: &BrokerConfig, image: &Image) -> NewTopic {
    let configs = [
        ("cleanup.policy", "compact"),
        ("compression.type", "producer"),
        ("flush.messages", "1"),
        ("max.message.bytes", "1048588"),
        ("unclean.leader.election.enable", "false"),
    ];
    let factor = replication_factor(
        config,
        image,
        "offsets.topic.replication.factor",
        config.offsets_topic_replication_factor,
    );
    new_topic(config.registry_topic(), 1, factor, &configs)
}

/// In a cluster, a factor that is set holds as in Kafka: creation fails until there are enough brokers. A single node,
/// and a cluster that sets none, use the brokers that there are.
pub fn replication_factor(
    config: &BrokerConfig,
    image: &Image,
    property: &str,
    factor: i16,
) -> i16 {
    let is_in_cluster = config.controllers != Controllers::Own
        || image.brokers().any(|broker| broker.id != config.node_id);
    if is_in_cluster && config.is_set(property) {
        return factor;
    }
    let usable = image
        .brokers()
        .filter(|it| it.takes_partitions() && (it.fenced || !it.in_controlled_shutdown));
    factor.min(i16::try_from(usable.count()).unwrap_or(i16::MAX).max(1))
}

fn new_topic(
    name: &str,
    partitions: i32,
    replication_factor: i16,
    configs: &[(&str, &str)],
) -> NewTopic {
    let configs = configs
        .iter()
        .map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())));
    NewTopic {
        name: name.to_owned(),
        partitions,
        replication_factor,
        configs: configs.collect(),
        ..NewTopic::default()
    }
}
