//! The topics that the broker keeps for itself: which they are, how they are created,
//! and the coordinator of a group.

use super::request::Context;
use crate::controller::internal_topics::{
    offsets_topic, schemas_topic, share_state_log, transaction_log,
};
use crate::metadata::{self, NewTopic, OFFSETS_TOPIC_NAME, Topic};
use crate::types::PartitionId;
use crate::wire::ErrorCode;
use crate::{share_state, txn};
use std::sync::Arc;

/// Whether clients are told that the topic is internal, and are kept from writing to it.
pub(super) fn is_internal(topic: &str) -> bool {
    topic.starts_with("__")
        && (matches!(
            topic,
            OFFSETS_TOPIC_NAME | txn::TOPIC_NAME | share_state::TOPIC_NAME
        ) || topic == metadata::METADATA_TOPIC_NAME)
}

/// Whether the topic, which does not exist, is made for a client that asks for it by a name that is allowed. Tiered
/// storage creates its own topic, with its own settings.
pub(super) fn may_be_made(topic: &str) -> bool {
    ![metadata::METADATA_TOPIC_NAME, "__remote_log_metadata"].contains(&topic)
}

/// An automatically created topic: an internal one as its settings say, others by the defaults that this broker's
/// file sets, else by the controller's (KIP-1211).
pub(super) fn made_on_the_way(context: &Context<'_>, name: String) -> NewTopic {
    let (config, image) = (context.config, context.image);
    match name.as_str() {
        OFFSETS_TOPIC_NAME => return offsets_topic(config, image),
        txn::TOPIC_NAME => return transaction_log(config, image),
        share_state::TOPIC_NAME => return share_state_log(config, image),
        name if name == config.registry_topic() && config.registry_address().is_some() => {
            return schemas_topic(config, image);
        }
        _ => {}
    }
    let partitions = config
        .is_set("num.partitions")
        .then_some(config.partitions_default);
    let factor = config
        .is_set("default.replication.factor")
        .then_some(config.replication_factor_default);
    NewTopic {
        name,
        partitions: partitions.unwrap_or(-1),
        replication_factor: factor.unwrap_or(-1),
        ..NewTopic::default()
    }
}

/// The topic that holds the groups, and the partition where this one is coordinated.
///
/// # Errors
/// NOT_COORDINATOR, as in Kafka, while the topic does not exist: FindCoordinator creates it.
pub(super) fn coordinator<'a>(
    context: &'a Context<'_>,
    group: &str,
) -> Result<(&'a Arc<Topic>, PartitionId), ErrorCode> {
    let topic = context.image.topic(OFFSETS_TOPIC_NAME);
    topic
        .and_then(|topic| Some((topic, metadata::coordinator_in(topic, group)?)))
        .ok_or(ErrorCode::NOT_COORDINATOR)
}
