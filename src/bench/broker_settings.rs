//! The brokers' effective settings, so that a comparison can say in which of them clusters differ.

use crate::Properties;
use crate::units::join_distinct;
use crate::workload::may_be_secret;
use millstream_client::admin::Admin;
use millstream_client::internal::{ConfigDetails, ConfigProperty, To, resource};
use millstream_formats::internal::ColdCollect;
use millstream_formats::types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The source of a property that has its default value.
const DEFAULT_CONFIG: i8 = 5;

/// Identities and addresses, which differ between any two brokers.
const IDENTITIES: [&str; 7] = [
    "node.id",
    "broker.id",
    "listeners",
    "advertised.listeners",
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
    "millstream.metrics.listener",
];

/// The values of all brokers, without secrets. Where brokers disagree, each distinct value is listed.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct BrokerSettings {
    /// Those that at least one broker overrides.
    pub(crate) configured: Properties,
    pub(crate) defaults: Properties,
}

/// All properties of a broker. `None` if it does not answer, or without the right to ask.
pub(crate) fn describe(admin: &mut Admin, node: i32) -> Option<Vec<ConfigProperty>> {
    let (to, details) = (To::Node(NodeId(node)), ConfigDetails::default());
    let described =
        admin
            .client()
            .describe_configs(to, resource::BROKER, &[node.to_string()], None, details);
    Some(described.ok()?.pop()?.1.value).filter(|properties| !properties.is_empty())
}

impl BrokerSettings {
    pub(crate) fn merge(brokers: &[Vec<ConfigProperty>]) -> BrokerSettings {
        let shown = brokers.iter().flatten().filter(|property| {
            let name: &str = &property.name;
            !(property.is_sensitive || may_be_secret(name) || IDENTITIES.contains(&name))
        });
        let overridden = shown
            .clone()
            .filter(|it| it.config_source != DEFAULT_CONFIG);
        let overridden: BTreeSet<&str> = overridden.map(|it| &*it.name).cold_collect();
        let values = shown.map(|it| (&*it.name, it.value.as_deref().unwrap_or("(unset)")));
        let (configured, defaults) = join_distinct(values)
            .into_iter()
            .partition(|(name, _)| overridden.contains(name.as_str()));
        BrokerSettings {
            configured,
            defaults,
        }
    }

    pub(crate) fn is_known(&self) -> bool {
        !self.configured.is_empty() || !self.defaults.is_empty()
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let value = self.configured.get(name).or(self.defaults.get(name));
        value.map(String::as_str)
    }

    /// The names of the settings that differ between the known clusters. A default counts only if all have the setting,
    /// because different products and releases know hundreds of different ones.
    pub(crate) fn differing<'a>(clusters: &[&'a BrokerSettings]) -> BTreeSet<&'a str> {
        let known = || clusters.iter().filter(|cluster| cluster.is_known());
        let configured = known().flat_map(|cluster| cluster.configured.keys());
        let defaults = known().flat_map(|cluster| cluster.defaults.keys());
        let common = defaults.filter(|name| known().all(|cluster| cluster.get(name).is_some()));
        let differs =
            |name: &&str| BTreeSet::from_iter(known().map(|cluster| cluster.get(name))).len() > 1;
        configured
            .chain(common)
            .map(String::as_str)
            .filter(differs)
            .cold_collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(configured: &[&'static str], defaults: &[&'static str]) -> Vec<ConfigProperty> {
        let property = |text: &'static str, config_source| {
            let (name, value) = text.split_once('=').unwrap();
            ConfigProperty {
                name: name.into(),
                value: Some(value.into()),
                config_source,
                ..Default::default()
            }
        };
        let configured = configured.iter().map(|text| property(text, 4));
        configured
            .chain(defaults.iter().map(|text| property(text, DEFAULT_CONFIG)))
            .collect()
    }

    #[test]
    fn differences_leave_out_identities_secrets_and_defaults_of_one_product() {
        let one = BrokerSettings::merge(&[
            broker(
                &["node.id=1", "shards=2", "a.password=x", "same=1"],
                &["flush=0", "own=1"],
            ),
            broker(
                &["node.id=2", "shards=4", "a.password=x", "same=1"],
                &["flush=0", "own=1"],
            ),
        ]);
        let other = BrokerSettings::merge(&[broker(&["node.id=3"], &["flush=1", "same=1"])]);
        assert_eq!(one.get("shards"), Some("2 or 4"));
        let unknown = BrokerSettings::default();
        let differing = BrokerSettings::differing(&[&one, &other, &unknown]);
        assert_eq!(Vec::from_iter(differing), ["flush", "shards"]);
    }
}
