//! The settings that hold the state of mirrors. Apache Kafka keeps them without understanding them.
//!
//! A mirror is a set of dynamic defaults of the cluster, `millstream.mirror.NAME.KEY`. Its topics have the settings of
//! [`mirror_topic`]. Leaders read both, the mirror service and the command line write them, and the controller guards
//! their changes.

use millstream_auth::ClientSecurity;
use millstream_formats::sorted::SortedMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// What the keys of all mirrors begin with.
pub const MIRROR_PREFIX: &str = "millstream.mirror.";
/// No new producer gets a lower id. It is a dynamic default of the cluster, and outlives the mirrors.
pub const PRODUCER_ID_FLOOR: &str = "millstream.producer.id.floor";
/// The same for the registry's new schemas.
pub const SCHEMA_ID_FLOOR: &str = "millstream.schema.id.floor";

/// How far a copy's leader epoch is set above its source's, so that copied batches and those written later never share an
/// epoch, and clients that come from the source accept the copy's metadata.
pub const EPOCH_HEADROOM: i32 = 10_000;
/// A partition is not copied with less headroom than this.
pub const EPOCH_HEADROOM_MIN: i32 = 1_000;

/// The settings of a mirror topic.
pub mod mirror_topic {
    /// The mirror's name. The topic is read-only while this is set.
    pub const MIRROR: &str = "millstream.mirror";
    /// The id of the topic at the source, if that has ids.
    pub const SOURCE_ID: &str = "millstream.mirror.source.id";
    /// The lowest leader epoch of its partitions.
    pub const EPOCH: &str = "millstream.mirror.epoch";
    /// Set once copying has ended: leaders begin their own epoch, and take markers but no records.
    pub const SEALED: &str = "millstream.mirror.sealed";
    /// A time, in ms, before which no tombstone was missed or the operator has accepted that.
    pub const SINCE_MS: &str = "millstream.mirror.since.ms";
    /// Set while the topic waits for the mirror service to compare it with the source. Nothing is copied meanwhile.
    pub const REALIGN: &str = "millstream.mirror.realign";
    /// `partition:offset:first:last,...`: a new leader truncates its log there if the record has the leader epoch `first`,
    /// and none has one after `last`.
    pub const CUTS: &str = "millstream.mirror.cuts";
    /// `partition:offset,...`: a log that ends there may go on behind records that the source has deleted.
    ///
    /// It has two other kinds of entries, which 0.1.4 ignores; its controller would refuse another setting.
    /// - `whole:first-last`: the source had these partitions from offset 0 when the topic joined or was realigned.
    /// - `compacted:partition:offset`: the operator has accepted missed tombstones before that offset.
    pub const SKIPS: &str = "millstream.mirror.skips";

    /// All of them.
    pub const ALL: [&str; 8] = [
        MIRROR, SOURCE_ID, EPOCH, SEALED, SINCE_MS, REALIGN, CUTS, SKIPS,
    ];
}

/// The keys of a mirror, after its name.
pub mod mirror_key {
    pub const SOURCE: &str = "source";
    pub const CLUSTER_ID: &str = "cluster.id";
    pub const SECURITY: &str = "security";
    pub const TOPICS: &str = "topics";
    pub const EXCLUDE: &str = "exclude";
    pub const GROUPS: &str = "groups";
    pub const ACLS: &str = "acls";
    pub const FAILBACK: &str = "failback";
    pub const REPLICATION_FACTOR: &str = "replication.factor";
    pub const TOPIC_CONFIGS: &str = "topic.configs";
    pub const THROTTLE: &str = "bytes.per.second";
    pub const CONNECTIONS: &str = "connections";
    pub const STATE: &str = "state";
    pub const COMPLETE_MS: &str = "complete.ms";

    /// The whole name of a setting.
    pub fn of(mirror: &str, key: &str) -> String {
        format!("{}{mirror}.{key}", super::MIRROR_PREFIX)
    }
}

/// What a mirror does.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorState {
    #[default]
    Copying,
    Paused,
    /// A promotion or a failover has begun.
    Closing,
}

impl MirrorState {
    pub fn name(self) -> &'static str {
        match self {
            MirrorState::Copying => "copying",
            MirrorState::Paused => "paused",
            MirrorState::Closing => "closing",
        }
    }
}

/// The properties of a Kafka client that secure its connections. They are never printed.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretProperties(pub BTreeMap<String, String>);

impl fmt::Debug for SecretProperties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} hidden properties", self.0.len())
    }
}

/// One mirror.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorDefinition {
    pub name: String,
    /// Bootstrap servers, as `host:port`.
    pub source: Vec<String>,
    /// The source's. No other cluster is believed.
    pub cluster_id: String,
    #[serde(skip_serializing_if = "SecretProperties::is_empty")]
    pub security: SecretProperties,
    /// Regular expressions for whole names. An empty one matches nothing.
    pub topics: String,
    pub exclude: String,
    pub groups: String,
    pub acls: bool,
    /// Whether existing topics that share their history with the source's become mirror topics.
    pub failback: bool,
    pub replication_factor: Option<i16>,
    /// Topic settings that take precedence over the source's.
    pub topic_configs: BTreeMap<String, String>,
    /// For each broker.
    pub bytes_per_second: Option<u64>,
    /// From each shard to each broker of the source.
    pub connections: u32,
    pub state: MirrorState,
    /// A time, in ms, at which the source had nothing that the copy lacks now. It is stored about once a minute.
    pub complete_ms: Option<i64>,
}

impl SecretProperties {
    /// Loads the stores and the login that they name. The broker's own credentials are never used.
    pub fn load(&self) -> Result<crate::ClientSecurity, String> {
        ClientSecurity::for_other_cluster(&|name| self.0.get(name).cloned())
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl MirrorDefinition {
    /// The most connections from a shard to one broker.
    pub const CONNECTIONS_MAX: u32 = 32;

    /// The mirror of that name among the cluster's dynamic defaults. One with an unknown state is paused.
    pub fn read(settings: &SortedMap<String, String>, name: &str) -> Option<MirrorDefinition> {
        use mirror_key as key;
        let get = |key: &str| settings.get(&key::of(name, key)).map(String::as_str);
        let text = |key: &str| get(key).unwrap_or_default().to_owned();
        let map = |key: &str| serde_json::from_str(get(key).unwrap_or("{}")).ok();
        let (security, topic_configs) = (map(key::SECURITY), map(key::TOPIC_CONFIGS));
        let state = match get(key::STATE) {
            Some("copying") if security.is_some() => MirrorState::Copying,
            Some("closing") => MirrorState::Closing,
            _ => MirrorState::Paused,
        };
        let connections = get(key::CONNECTIONS).and_then(|it| it.parse().ok());
        Some(MirrorDefinition {
            name: name.to_owned(),
            source: get(key::SOURCE)?.split(',').map(str::to_owned).collect(),
            cluster_id: text(key::CLUSTER_ID),
            security: SecretProperties(security.unwrap_or_default()),
            topics: text(key::TOPICS),
            exclude: text(key::EXCLUDE),
            groups: text(key::GROUPS),
            acls: get(key::ACLS) == Some("true"),
            failback: get(key::FAILBACK) == Some("true"),
            replication_factor: get(key::REPLICATION_FACTOR).and_then(|it| it.parse().ok()),
            topic_configs: topic_configs.unwrap_or_default(),
            bytes_per_second: get(key::THROTTLE)
                .and_then(|it| it.parse().ok().filter(|it| *it > 0)),
            connections: connections.unwrap_or(1).clamp(1, Self::CONNECTIONS_MAX),
            state,
            complete_ms: get(key::COMPLETE_MS).and_then(|it| it.parse().ok()),
        })
    }

    /// The names of all mirrors among the cluster's dynamic defaults.
    pub fn names(settings: &SortedMap<String, String>) -> impl Iterator<Item = &str> {
        settings.keys().filter_map(|key| {
            let (name, key) = key.strip_prefix(MIRROR_PREFIX)?.split_once('.')?;
            (key == mirror_key::SOURCE).then_some(name)
        })
    }

    /// Every setting of the mirror by its whole name, with its value if it has one.
    pub fn settings(&self) -> Vec<(String, Option<String>)> {
        use mirror_key as key;
        let json = |map: &BTreeMap<String, String>| serde_json::to_string(map).ok();
        let values = [
            (key::SOURCE, Some(self.source.join(","))),
            (key::CLUSTER_ID, Some(self.cluster_id.clone())),
            (key::SECURITY, json(&self.security.0)),
            (key::TOPICS, Some(self.topics.clone())),
            (key::EXCLUDE, Some(self.exclude.clone())),
            (key::GROUPS, Some(self.groups.clone())),
            (key::ACLS, Some(self.acls.to_string())),
            (key::FAILBACK, Some(self.failback.to_string())),
            (
                key::REPLICATION_FACTOR,
                self.replication_factor.map(|it| it.to_string()),
            ),
            (key::TOPIC_CONFIGS, json(&self.topic_configs)),
            (
                key::THROTTLE,
                self.bytes_per_second.map(|it| it.to_string()),
            ),
            (key::CONNECTIONS, Some(self.connections.to_string())),
            (key::STATE, Some(self.state.name().to_owned())),
            (key::COMPLETE_MS, self.complete_ms.map(|it| it.to_string())),
        ];
        Vec::from(values.map(|(key, value)| (key::of(&self.name, key), value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_is_read_from_its_settings_and_hides_its_secrets() {
        let definition = MirrorDefinition {
            name: "east".into(),
            source: vec!["a:1".into(), "[::1]:2".into()],
            security: SecretProperties([("sasl.jaas.config".into(), "hunter2".into())].into()),
            topics: "orders|.*-changelog".into(),
            bytes_per_second: Some(7),
            connections: 4,
            state: MirrorState::Closing,
            ..MirrorDefinition::default()
        };
        let settings = definition.settings().into_iter();
        let settings = settings
            .filter_map(|(key, value)| Some((key, value?)))
            .collect();
        assert_eq!(Vec::from_iter(MirrorDefinition::names(&settings)), ["east"]);
        assert_eq!(
            MirrorDefinition::read(&settings, "east").as_ref(),
            Some(&definition)
        );
        assert_eq!(MirrorDefinition::read(&settings, "west"), None);
        assert!(!format!("{definition:?}").contains("hunter2"));
    }
}
