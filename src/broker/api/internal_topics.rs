//! The topics that the broker keeps for itself: which they are, what `__consumer_offsets` is made like,
//! and the coordinator of a group.

use super::Context;
use crate::config::{Controllers, IGNORE_UNSUPPORTED};
use crate::metadata::{self, NewTopic, OFFSETS_TOPIC_NAME, Refusal, Topic};
use crate::types::PartitionId;
use crate::wire::ErrorCode;
use std::sync::Arc;

/// The log of Apache Kafka's transaction coordinators.
pub(super) const TRANSACTIONS_TOPIC_NAME: &str = "__transaction_state";

/// Whether clients are told that the topic is internal, and are kept from writing to it.
pub(super) fn is_internal(topic: &str) -> bool {
    topic.starts_with("__")
        && (matches!(
            topic,
            OFFSETS_TOPIC_NAME | TRANSACTIONS_TOPIC_NAME | "__share_group_state"
        ) || topic == metadata::METADATA_TOPIC_NAME)
}

/// Whether the topic, which does not exist, is made for a client that asks for it by a name that is
/// allowed. The logs of transactions and of share groups come with those.
pub(super) fn may_be_made(topic: &str) -> bool {
    topic == OFFSETS_TOPIC_NAME || !is_internal(topic)
}

/// An automatically created topic: `__consumer_offsets` as its settings say, others by the defaults that this broker's
/// file sets, else by the controller's (KIP-1211).
pub(super) fn made_on_the_way(context: &Context<'_>, name: String) -> NewTopic {
    let config = context.config;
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
        replication_factor: offsets_replication_factor(context),
        configs: configs
            .map(|(key, value)| (key.to_owned(), Some(value.to_owned())))
            .into(),
        ..NewTopic::default()
    }
}

/// In a cluster, a factor that is set holds as in Kafka: creation fails until there are enough brokers. A single node,
/// and a cluster that sets none, use the brokers that there are.
fn offsets_replication_factor(context: &Context<'_>) -> i16 {
    let factor = context.config.offsets_topic_replication_factor;
    if is_in_cluster(context) && context.config.is_set("offsets.topic.replication.factor") {
        return factor;
    }
    let usable = context
        .image
        .brokers()
        .filter(|broker| broker.takes_partitions() && !broker.in_controlled_shutdown);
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

/// Refuses to create the transaction log in a cluster, whose Millstream brokers would stop because of it.
pub(super) fn check_creation(context: &Context<'_>, name: &str) -> Result<(), Refusal> {
    if name != TRANSACTIONS_TOPIC_NAME
        || !is_in_cluster(context)
        || context.config.ignores_unsupported("transactions")
    {
        return Ok(());
    }
    let why = format!(
        "This release of Millstream cannot complete transactions. To create {name} anyway, set \
         {IGNORE_UNSUPPORTED}=transactions on every Millstream node."
    );
    Err(Refusal::new(ErrorCode::POLICY_VIOLATION, why))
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
