//! The topics in which brokers keep their own state, and the changes that would delete it.

use super::{AdminClient, ConfigChange, To, TopicState, resource};
use crate::{Error, Result};
use millstream_formats::types::NodeId;

/// The topic of the schema registry. To clients it is an ordinary one, because other registries write to it too.
pub const SCHEMAS_TOPIC_NAME: &str = "_schemas";

const REGISTRY_TOPIC: &str = "millstream.schema.registry.topic";

/// A topic that the tools guard. Brokers do not mark all of them as internal in the metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InternalTopic {
    Offsets,
    Transactions,
    ShareState,
    /// Brokers treat it as any other topic, because Apache Kafka writes it with an ordinary producer.
    RemoteMetadata,
    /// The same, because another registry may write it.
    Schemas,
}

/// The internal topics of one cluster: what listings hide, and what commands guard.
#[derive(Clone, Default, Debug)]
pub struct InternalTopics {
    /// The registry's topic, as the brokers are configured.
    registry: Option<String>,
}

impl InternalTopics {
    /// Those of a cluster whose registry uses this topic.
    pub fn with_registry(topic: &str) -> InternalTopics {
        InternalTopics {
            registry: Some(topic.trim().to_owned()),
        }
    }

    pub fn get(&self, topic: &str) -> Option<InternalTopic> {
        let is_registry = self.registry.as_deref() == Some(topic);
        InternalTopic::named(topic).or(is_registry.then_some(InternalTopic::Schemas))
    }

    /// Other products mark further topics as internal.
    pub fn contains(&self, topic: &TopicState) -> bool {
        topic.internal || self.get(&topic.name).is_some()
    }
}

impl AdminClient {
    /// Asks a broker, which names its registry's topic only to a user with DescribeConfigs on the cluster.
    pub fn internal_topics(&mut self) -> Result<InternalTopics> {
        let brokers = self.brokers()?;
        let connected = self.reach(To::Any)?;
        let is_connected = |node: &&NodeId| self.nodes.get(*node) == Some(&connected);
        let Some(&node) = brokers.iter().find(is_connected).or(brokers.first()) else {
            return Ok(InternalTopics::default());
        };
        let mut describe = |to: To, nodes: &[NodeId]| {
            let ids = Vec::from_iter(nodes.iter().map(NodeId::to_string));
            self.config_values(to, resource::BROKER, &ids, &[REGISTRY_TOPIC])
        };
        let described = match describe(To::Node(node), &[node]) {
            Ok(described) => described,
            Err(Error::Unsupported(_)) => Vec::new(),
            // Only the bootstrap server may be reachable. It refuses every id but its own.
            Err(_) => describe(To::Any, &brokers)?,
        };
        let topic = described
            .iter()
            .find_map(|(_, it)| it.value.get(REGISTRY_TOPIC));
        Ok(topic.map_or_else(InternalTopics::default, |it| {
            InternalTopics::with_registry(it)
        }))
    }
}

impl InternalTopic {
    /// By the names that all clusters use. [`InternalTopics`] also knows a registry's topic of another name.
    pub fn named(topic: &str) -> Option<InternalTopic> {
        match topic {
            "__consumer_offsets" => Some(InternalTopic::Offsets),
            "__transaction_state" => Some(InternalTopic::Transactions),
            "__share_group_state" => Some(InternalTopic::ShareState),
            "__remote_log_metadata" => Some(InternalTopic::RemoteMetadata),
            SCHEMAS_TOPIC_NAME => Some(InternalTopic::Schemas),
            _ => None,
        }
    }

    /// What its records are, for messages.
    pub fn contents(self) -> &'static str {
        match self {
            InternalTopic::Offsets => "the committed offsets of all groups",
            InternalTopic::Transactions => "the state of all transactions",
            InternalTopic::ShareState => "the progress of all share groups",
            InternalTopic::RemoteMetadata => "the list of all remote segments",
            InternalTopic::Schemas => "the schemas of the registry",
        }
    }

    /// Whether this change of a property lets brokers delete records that they need. A property that is reset follows
    /// the brokers' default, which is meant for other topics.
    pub fn is_endangered_by(self, property: &str, change: ConfigChange<'_>) -> bool {
        let is_compacted = !matches!(
            self,
            InternalTopic::ShareState | InternalTopic::RemoteMetadata
        );
        let wrong_policy = if is_compacted { "delete" } else { "compact" };
        match (property, change) {
            ("cleanup.policy", ConfigChange::Set(policies) | ConfigChange::Append(policies)) => {
                policies.split(',').any(|it| it.trim() == wrong_policy)
            }
            ("cleanup.policy", ConfigChange::Delete) => is_compacted,
            ("retention.ms" | "retention.bytes", ConfigChange::Set(limit)) => {
                !is_compacted && limit.trim().parse().is_ok_and(|limit: i64| limit >= 0)
            }
            ("retention.ms" | "retention.bytes", ConfigChange::Delete) => !is_compacted,
            // Brokers load their state from the local log.
            ("remote.storage.enable", ConfigChange::Set(value)) => {
                value.trim().eq_ignore_ascii_case("true")
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ConfigChange::{Append, Delete, Set, Subtract};
    use super::InternalTopic::{Offsets, RemoteMetadata};

    #[test]
    fn only_changes_that_can_delete_state_endanger_a_topic() {
        for (property, change, compacted, uncompacted) in [
            ("cleanup.policy", Set("compact"), false, true),
            ("cleanup.policy", Set("compact, delete"), true, true),
            ("cleanup.policy", Append("delete"), true, false),
            ("cleanup.policy", Subtract("delete"), false, false),
            ("cleanup.policy", Delete, true, false),
            ("retention.ms", Set("0"), false, true),
            ("retention.ms", Set("-1"), false, false),
            ("retention.bytes", Delete, false, true),
            ("remote.storage.enable", Set("TRUE"), true, true),
            ("flush.messages", Set("1"), false, false),
        ] {
            let found = [Offsets, RemoteMetadata].map(|it| it.is_endangered_by(property, change));
            assert_eq!(found, [compacted, uncompacted], "{property}");
        }
    }
}
