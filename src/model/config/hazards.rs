//! Settings that have no effect here, and whose owner relies on one: Apache Kafka would obey them or refuse to start.
//!
//! Loading accepts them, because releases did. The start refuses them on a node that Millstream has not run yet.

use super::broker::BrokerConfig;
use super::load::closest;
use super::{Controllers, IGNORE_UNSUPPORTED, broker_property};
use std::net::IpAddr;

const VOTERS: &str = "controller.quorum.voters";
const QUORUM: &[&str] = &[VOTERS, "controller.quorum.bootstrap.servers"];

/// The settings that say which cluster a node belongs to and where its data is. Those of a group replace each other.
const FOUNDING: [&[&str]; 4] = [
    &["process.roles"],
    QUORUM,
    &["log.dirs", "log.dir"],
    &["metadata.log.dir"],
];

/// A message for each such setting, with the way on. None contains a value.
pub fn hazards(config: &BrokerConfig) -> Vec<String> {
    let mut found = Vec::new();
    if has_value(config, "zookeeper.connect")
        && config.controllers == Controllers::Own
        && !QUORUM.iter().any(|name| has_value(config, name))
    {
        found.push(format!(
            "zookeeper.connect is set, but there is no ZooKeeper, so each node with this file is a cluster of its own. \
             For a new cluster, replace it with process.roles and {VOTERS} (docs/clusters.md); for a single node, remove \
             it. Migrate an existing ZooKeeper cluster to KRaft with Apache Kafka 3.9 first"
        ));
    }
    // Only controllers apply policies.
    let policies = config.is_controller();
    for (name, applies, feature, harm) in [
        (
            "create.topic.policy.class.name",
            policies,
            "policies",
            "topics that it forbids are created",
        ),
        (
            "alter.config.policy.class.name",
            policies,
            "policies",
            "settings that it forbids are accepted",
        ),
        (
            "client.quota.callback.class",
            true,
            "quota-callback",
            "its quotas are not enforced",
        ),
    ] {
        if applies && has_value(config, name) && !config.ignores_unsupported(feature) {
            found.push(format!(
                "{name} is set, but there is no JVM to run the class, so {harm}. Remove it, or accept that by adding \
                 {feature} to {IGNORE_UNSUPPORTED}"
            ));
        }
    }
    found
}

/// An unknown property that resembles an unset one of those which decide whether a new cluster is founded, and that one.
pub fn misspelled_founding_setting(config: &BrokerConfig) -> Option<(&str, &'static str)> {
    let names = config.set.keys();
    let mut unknown = names.filter(|name| broker_property(name).is_none());
    unknown.find_map(|name| {
        let meant = resembled(name)?;
        let group = FOUNDING.iter().find(|group| group.contains(&meant))?;
        let is_unset = !group.iter().any(|name| has_value(config, name));
        is_unset.then_some((name.as_str(), meant))
    })
}

impl BrokerConfig {
    /// A setting that only makes sense among several nodes, if there are no quorum settings.
    pub fn sign_of_a_forgotten_quorum(&self) -> Option<String> {
        if QUORUM.iter().any(|name| has_value(self, name)) {
            return None;
        }
        let is_local = |host: &str| {
            host.eq_ignore_ascii_case("localhost")
                || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
        };
        let open = self
            .controller_listeners
            .iter()
            .find(|it| !is_local(&it.host));
        match (open, self.replication_factor_default) {
            (Some(listener), _) => Some(format!(
                "the controller listener {} is open to other machines",
                listener.name
            )),
            (None, factor @ 2..) => Some(format!("default.replication.factor is {factor}")),
            (None, _) => None,
        }
    }
}

/// Also recognizes the name of an environment variable, and a list of voters under another name.
fn resembled(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase().replace(['_', '-'], ".");
    let name = name.trim_start_matches("kafka.").trim_start_matches("cfg.");
    let names_quorum =
        name.ends_with("voters") || name.contains("quorum") && name.contains("server");
    closest(name).or(names_quorum.then_some(VOTERS))
}

fn has_value(config: &BrokerConfig, name: &str) -> bool {
    config
        .explicit(name)
        .is_some_and(|it| !it.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: [(&str, &str); 2] = [("process.roles", "broker"), (VOTERS, "9@a:1")];

    fn count(settings: &[(&str, &str)]) -> usize {
        hazards(&BrokerConfig::of(settings).unwrap()).len()
    }

    #[test]
    fn zookeeper_is_a_hazard_only_without_quorum_settings() {
        let connect = ("zookeeper.connect", "zk:2181");
        assert_eq!(count(&[connect]), 1);
        assert_eq!(count(&[connect, ("process.roles", "broker,controller")]), 1);
        assert_eq!(count(&[connect, (VOTERS, "1@localhost:9093")]), 0);
        assert_eq!(count(&[connect, MEMBER[0], MEMBER[1]]), 0);
        assert_eq!(count(&[("zookeeper.connect", "")]), 0);
    }

    #[test]
    fn class_is_a_hazard_where_kafka_would_run_it() {
        let policy = ("alter.config.policy.class.name", "a.Policy");
        let callback = ("client.quota.callback.class", "a.Callback");
        assert_eq!(count(&[policy, callback]), 2);
        assert_eq!(count(&[policy, MEMBER[0], MEMBER[1]]), 0);
        assert_eq!(count(&[callback, MEMBER[0], MEMBER[1]]), 1);
        let accepted = (IGNORE_UNSUPPORTED, "policies,quota-callback");
        assert_eq!(count(&[policy, callback, accepted]), 0);
    }

    #[test]
    fn settings_for_several_nodes_need_a_quorum() {
        let has_sign = |settings: &[(&str, &str)]| {
            let config = BrokerConfig::of(settings).unwrap();
            config.sign_of_a_forgotten_quorum().is_some()
        };
        let replicas = ("default.replication.factor", "3");
        let names = ("controller.listener.names", "CONTROLLER");
        let open = ("listeners", "PLAINTEXT://a:9092,CONTROLLER://a:9093");
        let local = (
            "listeners",
            "PLAINTEXT://a:9092,CONTROLLER://127.0.0.1:9093",
        );
        assert!(has_sign(&[replicas]) && has_sign(&[names, open]));
        assert!(!has_sign(&[]) && !has_sign(&[names, local]));
        assert!(!has_sign(&[replicas, names, open, (VOTERS, "1@a:9093")]));
    }

    #[test]
    fn misspelling_matters_only_if_the_real_setting_is_missing() {
        let meant = |settings: &[(&str, &str)]| {
            let config = BrokerConfig::of(settings).unwrap();
            misspelled_founding_setting(&config).map(|(_, meant)| meant)
        };
        for (name, expected) in [
            ("controler.quorum.voters", Some(VOTERS)),
            ("quorum.voters", Some(VOTERS)),
            ("KAFKA_PROCESS_ROLES", Some("process.roles")),
            ("logs.dirs", Some("log.dirs")),
            ("num.partition", None),
            ("plugin.bootstrap.servers", None),
        ] {
            assert_eq!(meant(&[(name, "x")]), expected, "{name}");
        }
        assert_eq!(meant(&[("logs.dirs", "x"), ("log.dir", "y")]), None);
    }
}
