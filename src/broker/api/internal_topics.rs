//! The topics that the broker keeps for itself: which they are, how they are created,
//! and the coordinator of a group.

use super::request::Context;
use crate::config::Controllers;
use crate::metadata::{self, NewTopic, OFFSETS_TOPIC_NAME, Topic};
use crate::txn;
use crate::types::PartitionId;
use crate::wire::ErrorCode;
use std::sync::Arc;

/// Whether clients are told that the topic is internal, and are kept from writing to it.
pub(super) fn is_internal(topic: &str) -> bool {
    topic.starts_with("__")
        && (matches!(
            topic,
            OFFSETS_TOPIC_NAME | txn::TOPIC_NAME | "__share_group_state"
        ) || topic == metadata::METADATA_TOPIC_NAME)
}

/// Whether the topic, which does not exist, is made for a client that asks for it by a name that is
/// allowed. Share groups are not served.
pub(super) fn may_be_made(topic: &str) -> bool {
    matches!(topic, OFFSETS_TOPIC_NAME | txn::TOPIC_NAME) || !is_internal(topic)
}

/// An automatically created topic: an internal one as its settings say, others by the defaults that this broker's
/// file sets, else by the controller's (KIP-1211).
pub(super) fn made_on_the_way(context: &Context<'_>, name: String) -> NewTopic {
    let config = context.config;
    if name == txn::TOPIC_NAME {
        return transaction_log(context);
    }
    if name != OFFSETS_TOPIC_NAME {
        let partitions = config
            .is_set("num.partitions")
            .then_some(config.partitions_default);
        let factor = config
            .is_set("default.replication.factor")
            .then_some(config.replication_factor_default);
        return NewTopic {
            name,
            partitions: partitions.unwrap_or(-1),
            replication_factor: factor.unwrap_or(-1),
            ..NewTopic::default()
        };
    }
    let segment_bytes = config.offsets_topic_segment_bytes.to_string();
    let configs = [
        ("cleanup.policy", "compact"),
        ("compression.type", "producer"),
        ("segment.bytes", segment_bytes.as_str()),
    ];
    NewTopic {
        name,
        partitions: config.offsets_topic_partitions,
        replication_factor: replication_factor(
            context,
            "offsets.topic.replication.factor",
            config.offsets_topic_replication_factor,
        ),
        configs: configs
            .map(|(key, value)| (key.to_owned(), Some(value.to_owned())))
            .into(),
        ..NewTopic::default()
    }
}

fn transaction_log(context: &Context<'_>) -> NewTopic {
    let settings = context.config.transactions();
    let factor = replication_factor(
        context,
        "transaction.state.log.replication.factor",
        settings.log_replication_factor,
    );
    let (min_isr, segment_bytes) = (
        settings.log_min_isr.to_string(),
        settings.log_segment_bytes.to_string(),
    );
    let mut configs = vec![
        ("cleanup.policy", "compact"),
        ("compression.type", "uncompressed"),
        ("segment.bytes", segment_bytes.as_str()),
        ("unclean.leader.election.enable", "false"),
    ];
    // The default minimum belongs to the default factor: with fewer replicas, the cluster's minimum applies.
    if factor == settings.log_replication_factor
        || context.config.is_set("transaction.state.log.min.isr")
    {
        configs.push(("min.insync.replicas", &min_isr));
    }
    NewTopic {
        name: txn::TOPIC_NAME.to_owned(),
        partitions: settings.log_partitions,
        replication_factor: factor,
        configs: configs
            .into_iter()
            .map(|(key, value)| (key.to_owned(), Some(value.to_owned())))
            .collect(),
        ..NewTopic::default()
    }
}

/// In a cluster, a factor that is set holds as in Kafka: creation fails until there are enough brokers. A single node,
/// and a cluster that sets none, use the brokers that there are.
fn replication_factor(context: &Context<'_>, property: &str, factor: i16) -> i16 {
    if is_in_cluster(context) && context.config.is_set(property) {
        return factor;
    }
    let usable = context
        .image
        .brokers()
        .filter(|it| it.takes_partitions() && (it.fenced || !it.in_controlled_shutdown));
    factor.min(i16::try_from(usable.count()).unwrap_or(i16::MAX).max(1))
}

fn is_in_cluster(context: &Context<'_>) -> bool {
    let config = context.config;
    config.controllers != Controllers::Own
        || context
            .image
            .brokers()
            .any(|broker| broker.id != config.node_id)
}

/// The topic that holds the groups, and the partition where this one is coordinated.
///
/// # Errors
/// NOT_COORDINATOR, as in Kafka, while the topic does not exist: FindCoordinator creates it.
pub(super) fn coordinator<'a>(
    context: &'a Context<'_>,
    group: &str,
) -> Result<(&'a Arc<Topic>, PartitionId), ErrorCode> {
    let topic = context
        .image
        .topic(OFFSETS_TOPIC_NAME)
        .filter(|topic| !topic.partitions.is_empty())
        .ok_or(ErrorCode::NOT_COORDINATOR)?;
    let partition = PartitionId {
        topic: topic.id,
        index: metadata::coordinating_partition(group, topic.partitions.len() as i32),
    };
    Ok((topic, partition))
}
