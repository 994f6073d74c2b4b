//! Features of Apache Kafka that this node lacks or has turned off, and that cannot be ignored without harm to data
//! or access.
//!
//! A node stops before it applies ACLs without an authorizer. Without a store, only the replicas of tiered topics are
//! offline (`shard/lifecycle/unserved.rs`). A node that names the feature in `millstream.ignore.unsupported` warns and
//! serves.

use crate::config::{
    BrokerConfig, IGNORE_UNSUPPORTED, TIERED_STORAGE_FEATURE, enables_remote_storage,
};
use crate::metadata::{Image, Resource};
use crate::mutation::bug::Bug;

/// Checks a node's images before they are applied, and warns once of each feature that it ignores.
pub(crate) struct FeatureGate {
    config: BrokerConfig,
    warned: Vec<&'static str>,
}

/// An unsupported feature in use.
struct Finding {
    /// Its name in `millstream.ignore.unsupported`.
    feature: &'static str,
    cause: String,
    harm: &'static str,
    remedy: &'static str,
}

impl FeatureGate {
    pub(crate) fn new(config: &BrokerConfig) -> FeatureGate {
        FeatureGate {
            config: config.clone(),
            warned: Vec::new(),
        }
    }

    /// # Errors
    /// Why the node must stop instead of applying `image`.
    pub(crate) fn check(&mut self, image: &Image) -> Result<(), String> {
        let findings = findings(&self.config, image);
        refuse(&self.config, &findings)?;
        for Finding {
            feature,
            cause,
            harm,
            remedy,
        } in findings
        {
            if !self.warned.contains(&feature) {
                self.warned.push(feature);
                warn!("{cause}, but {harm}. {remedy}");
            }
        }
        Ok(())
    }
}

fn refuse(config: &BrokerConfig, findings: &[Finding]) -> Result<(), String> {
    let refused = findings
        .iter()
        .filter(|finding| !config.ignores_unsupported(finding.feature));
    let reasons: Vec<String> = refused
        .map(|finding| {
            format!(
                "{}, but {}. {}",
                finding.cause, finding.harm, finding.remedy
            )
        })
        .collect();
    if reasons.is_empty() {
        return Ok(());
    }
    let features: Vec<&str> = findings.iter().map(|finding| finding.feature).collect();
    Err(format!(
        "{}, or accept that with {IGNORE_UNSUPPORTED}={}",
        reasons.join("; "),
        features.join(",")
    ))
}

fn findings(config: &BrokerConfig, image: &Image) -> Vec<Finding> {
    let all = [tiered_storage(config, image), acls(config, image)];
    all.into_iter().flatten().collect()
}

fn tiered_storage(config: &BrokerConfig, image: &Image) -> Option<Finding> {
    let is_offline = !config.ignores_unsupported(TIERED_STORAGE_FEATURE)
        && !Bug::MissingStoreEndsNode.is_planted();
    if config.has_tiered_storage() || is_offline {
        return None;
    }
    let tiered = image.configs().filter(|(resource, settings)| {
        resource.kind == Resource::TOPIC && enables_remote_storage(settings)
    });
    let topic = tiered
        .filter_map(|(resource, _)| image.topic(&resource.name))
        .find(|topic| {
            let mut partitions = topic.partitions.values();
            partitions.any(|partition| partition.replicas.contains(&config.node_id))
        })?;
    Some(Finding {
        feature: TIERED_STORAGE_FEATURE,
        cause: format!(
            "topic {} has remote.storage.enable=true and a replica on this broker",
            topic.name
        ),
        harm: "tiered storage is off on this broker: once it has led the topic, the records that are only in the remote tier are lost",
        remedy: "Set remote.log.storage.system.enable=true and the store's rsm.config.* properties",
    })
}

fn acls(config: &BrokerConfig, image: &Image) -> Option<Finding> {
    (config.authorizer.is_none() && image.acl_index().by_id().next().is_some()).then(|| Finding {
        feature: "acls",
        cause: "the cluster has ACLs".into(),
        harm: "this node has no authorizer: every client can read, write and delete everything through it",
        remedy: "Set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{config_record, topic_record};
    use crate::types::Uuid;
    use crate::wire::{AccessControlEntryRecord, MetadataRecord};
    use millstream_model::fixtures::new_partition;

    fn member(setting: (&str, &str)) -> BrokerConfig {
        BrokerConfig::of(&[
            ("process.roles", "broker"),
            ("controller.quorum.voters", "9@a:1"),
            setting,
        ])
        .unwrap()
    }

    fn with_topic(name: &str, replica: i32, is_tiered: &str) -> Image {
        let topic_id = Uuid([7; 16]);
        let mut image = Image::new();
        for record in [
            topic_record(name, topic_id),
            new_partition(topic_id, 0, &[replica]),
            config_record(
                Resource::TOPIC,
                name,
                "remote.storage.enable",
                Some(is_tiered),
            ),
        ] {
            image.replay(&record).unwrap();
        }
        image
    }

    #[test]
    fn acls_are_refused_unless_they_are_named() {
        let mut with_acl = Image::new();
        with_acl
            .replay(&MetadataRecord::AccessControlEntry(
                AccessControlEntryRecord::default(),
            ))
            .unwrap();
        let check = |config| FeatureGate::new(&config).check(&with_acl);
        let refusal = check(member((IGNORE_UNSUPPORTED, "tiered-storage"))).unwrap_err();
        assert!(
            refusal.contains("has ACLs")
                && refusal.ends_with(&format!("{IGNORE_UNSUPPORTED}=acls")),
            "{refusal}"
        );
        assert_eq!(check(member((IGNORE_UNSUPPORTED, "acls"))), Ok(()));
        assert_eq!(check(BrokerConfig::of(&[]).unwrap()), Err(refusal));
    }

    #[test]
    fn tiered_topic_stops_no_node_and_is_warned_of_where_it_is_served() {
        for (ignored, replica, is_tiered, is_warned) in [
            ("", 1, "true", false),
            ("tiered-storage", 1, "TRUE", true),
            ("tiered-storage", 2, "true", false),
            ("tiered-storage", 1, "false", false),
        ] {
            let mut gate = FeatureGate::new(&member((IGNORE_UNSUPPORTED, ignored)));
            assert_eq!(gate.check(&with_topic("t", replica, is_tiered)), Ok(()));
            assert_eq!(!gate.warned.is_empty(), is_warned);
        }
    }
}
