//! How a broker has the topics of its coordinators created, and how many replicas they should have.

use super::support::marker_feature;
use crate::config::{BrokerConfig, Controllers, VoterConfig};
use crate::metadata::{
    Image, NewTopic, OFFSETS_TOPIC_NAME, SHARE_STATE_TOPIC_NAME, TRANSACTIONS_TOPIC_NAME,
};
use crate::types::NodeId;
use crate::wire::RegisteredFeature;

/// The prefix of a feature `PREFIX.FACTOR.TOPIC`.
const REPLICAS_FEATURE: &str = "millstream.replicas.";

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
/// and a cluster that sets none, use the brokers that there are or that are known to come.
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
    let brokers = usable.count() + starting_brokers(config, image);
    factor.min(i16::try_from(brokers).unwrap_or(i16::MAX).max(1))
}

/// The voters that have the broker role, but have not registered as brokers yet. The registration of a removed voter
/// stays, so no more are expected than the configuration lists.
fn starting_brokers(config: &BrokerConfig, image: &Image) -> usize {
    let Controllers::Others(listed) = &config.controllers else {
        return 0;
    };
    let combined = image.controllers().filter(|controller| {
        (controller.features.iter()).any(|(name, ..)| name == VoterConfig::BROKER_FEATURE)
    });
    let (registered, starting): (Vec<_>, Vec<_>) =
        combined.partition(|controller| image.broker(controller.id).is_some());
    (starting.len()).min(listed.len().saturating_sub(registered.len()))
}

/// The topics that may have been created with fewer replicas than configured, each with its configured factor.
pub fn replication_factors(config: &BrokerConfig) -> impl Iterator<Item = (&str, usize)> {
    let offsets = config.offsets_topic_replication_factor;
    let transactions = config.transactions().log_replication_factor;
    let shares = config.share_state().log_replication_factor;
    let schemas = config
        .registry_address()
        .map(|_| (config.registry_topic(), offsets));
    let of_coordinators = [
        (OFFSETS_TOPIC_NAME, offsets),
        (TRANSACTIONS_TOPIC_NAME, transactions),
        (SHARE_STATE_TOPIC_NAME, shares),
    ];
    let all = of_coordinators.into_iter().chain(schemas);
    all.map(|(name, factor)| (name, factor as usize))
}

/// The features by which a broker declares those factors. A controller without the broker role may have another file.
pub fn replication_features<'a>(config: &BrokerConfig) -> Vec<RegisteredFeature<'a>> {
    let factors = replication_factors(config).filter(|_| config.controllers != Controllers::Own);
    factors
        .map(|(name, factor)| marker_feature(format!("{REPLICAS_FEATURE}{factor}.{name}")))
        .collect()
}

/// The factors that a controller applies when a broker joins: its own if it is a broker too, or else that broker's.
pub(super) fn wanted_factors<'a>(
    config: &'a BrokerConfig,
    image: &'a Image,
    broker: NodeId,
) -> Vec<(&'a str, usize)> {
    if config.is_broker() {
        return replication_factors(config).collect();
    }
    let features = image.broker(broker).into_iter().flat_map(|it| &it.features);
    let declared = features.filter_map(|(feature, ..)| {
        let (factor, name) = feature.strip_prefix(REPLICAS_FEATURE)?.split_once('.')?;
        Some((name, factor.parse().ok()?))
    });
    declared.collect()
}

/// The fewest replicas of any partition of a topic, if that is below `factor`.
pub fn shortfall(image: &Image, name: &str, factor: usize) -> Option<usize> {
    let partitions = image.topic(name)?.partitions.values();
    let fewest = partitions.map(|it| it.replicas.len()).min()?;
    (fewest < factor).then_some(fewest)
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
