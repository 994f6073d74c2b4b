//! Refuses what a registered broker cannot serve: a tiered replica without a store, ACLs without an authorizer, and a mirror
//! topic that it would let clients write to.
//!
//! As in `capacity`, a broker declares what it lacks by features at level 0. Apache Kafka and older releases declare
//! nothing, and their controllers do not check, so a broker must still expect such metadata.

use super::{Cluster, Record};
use crate::config::{BrokerConfig, TIERED_STORAGE_FEATURE, enables_remote_storage};
use crate::metadata::{Broker, Image, MIRRORS_FEATURE, Refusal, Resource};
use crate::sorted::SortedMap;
use crate::types::NodeId;
use crate::wire::{ConfigRecord, ErrorCode, RegisteredFeature};
use millstream_client::internal::{MIRROR_PREFIX, MirrorState, mirror_key, mirror_topic};

const NO_STORE: &str = "millstream.lacks.tiered.storage";
const NO_AUTHORIZER: &str = "millstream.lacks.authorizer";

/// A feature without levels, whose name says everything.
pub(super) fn marker_feature<'a>(name: impl Into<String>) -> RegisteredFeature<'a> {
    RegisteredFeature {
        name: name.into().into(),
        min_supported_version: 0,
        max_supported_version: 0,
    }
}

/// The features by which a broker declares what it neither serves nor ignores.
pub fn lacking_features<'a>(config: &BrokerConfig) -> Vec<RegisteredFeature<'a>> {
    let lacks_authorizer = config.authorizer.is_none() && !config.ignores_unsupported("acls");
    let all = [
        (NO_STORE, refuses_tiered_topics(config)),
        (NO_AUTHORIZER, lacks_authorizer),
    ];
    let lacking = all.into_iter().filter(|(_, is_lacking)| *is_lacking);
    lacking.map(|(name, _)| marker_feature(name)).collect()
}

/// The feature by which a broker declares that it serves mirror topics.
pub fn mirrors_feature<'a>() -> RegisteredFeature<'a> {
    marker_feature(MIRRORS_FEATURE)
}

/// Whether this broker keeps its replicas of the topic offline. If it led one without a store, the records that are only
/// remote would be lost.
pub fn cannot_serve(config: &BrokerConfig, image: &Image, topic: &str) -> bool {
    is_tiered(image, topic) && refuses_tiered_topics(config)
}

fn refuses_tiered_topics(config: &BrokerConfig) -> bool {
    !config.has_tiered_storage() && !config.ignores_unsupported(TIERED_STORAGE_FEATURE)
}

pub(super) fn is_tiered(image: &Image, topic: &str) -> bool {
    let settings = image.config(&Resource::topic(topic));
    settings.is_some_and(|settings| enables_remote_storage(settings))
}

pub(super) fn lacks_store(broker: &Broker) -> bool {
    declares(broker, NO_STORE)
}

fn declares(broker: &Broker, feature: &str) -> bool {
    broker.features.iter().any(|(name, ..)| name == feature)
}

/// Checks that these brokers can have replicas of a tiered topic.
///
/// # Errors
/// `code`.
pub(super) fn check_stores(
    image: &Image,
    topic: &str,
    replicas: impl IntoIterator<Item = NodeId>,
    code: ErrorCode,
) -> Result<(), Refusal> {
    let mut brokers = replicas.into_iter().filter_map(|id| image.broker(id));
    match brokers.find(|broker| lacks_store(broker)) {
        None => Ok(()),
        Some(broker) => Err(Refusal::new(
            code,
            format!(
                "Broker {} has no tiered storage, so it cannot have a replica of {topic} with \
                 remote.storage.enable=true. Set remote.log.storage.system.enable=true and the store's rsm.config.* \
                 properties on that broker, and restart it.",
                broker.id
            ),
        )),
    }
}

impl Cluster<'_> {
    /// Checks the partitions and ACLs that these records create. Settings and reassignments are checked one by one.
    ///
    /// # Errors
    /// INVALID_REPLICA_ASSIGNMENT, SECURITY_DISABLED.
    pub(super) fn check_support(&self, records: &[Record]) -> Result<(), Refusal> {
        // A new topic's records come in this order: the topic, its settings, its partitions.
        let (mut created, mut settings) = (None, SortedMap::new());
        for record in records {
            if let Record::Config(setting) = record {
                self.check_mirror(setting)?;
            }
            match record {
                Record::Topic(topic) => (created, settings) = (Some(topic), SortedMap::new()),
                Record::Config(setting) if created.is_some() => {
                    let value = setting.value.as_deref().unwrap_or_default();
                    settings.insert(setting.name.to_string(), value.to_owned());
                }
                Record::Partition(new) => {
                    let tiered: Option<&str> = match self.image.topic_by_id(new.topic_id) {
                        Some(topic) => is_tiered(self.image, &topic.name).then_some(&*topic.name),
                        None => created
                            .filter(|_| enables_remote_storage(&settings))
                            .map(|topic| &*topic.name),
                    };
                    if let Some(topic) = tiered {
                        let replicas = new.replicas.iter().copied().map(NodeId);
                        let code = ErrorCode::INVALID_REPLICA_ASSIGNMENT;
                        check_stores(self.image, topic, replicas, code)?;
                    }
                }
                Record::AccessControlEntry(_) => return self.check_authorizers(),
                _ => {}
            }
        }
        Ok(())
    }

    /// A topic only joins a mirror that is copying: a late request of its service must not undo a promotion.
    fn check_mirror(&self, setting: &ConfigRecord<'_>) -> Result<(), Refusal> {
        let refuse = |why: String| Err(Refusal::new(ErrorCode::INVALID_CONFIG, why));
        let Some(value) = &setting.value else {
            return Ok(());
        };
        let joins =
            setting.resource_type == Resource::TOPIC && setting.name == mirror_topic::MIRROR;
        let defines = setting.resource_type == Resource::BROKER
            && (setting.name.strip_prefix(MIRROR_PREFIX))
                .and_then(|rest| rest.split_once('.'))
                .is_some_and(|(_, key)| key == mirror_key::SOURCE);
        if joins && (self.image.mirror(value)).is_none_or(|it| it.state != MirrorState::Copying) {
            return refuse(format!("No mirror named {value} is copying."));
        }
        let mut brokers = self.image.brokers().filter(|_| joins || defines);
        match brokers.find(|broker| !declares(broker, MIRRORS_FEATURE)) {
            None => Ok(()),
            Some(broker) => refuse(format!(
                "Broker {} does not know mirrors, and would let clients write to their topics. Upgrade or unregister it.",
                broker.id
            )),
        }
    }

    /// A broker without an authorizer stops when it sees an ACL. A fenced one may have done so already.
    fn check_authorizers(&self) -> Result<(), Refusal> {
        let mut brokers = self.image.brokers();
        match brokers.find(|broker| !broker.fenced && declares(broker, NO_AUTHORIZER)) {
            None => Ok(()),
            Some(broker) => Err(Refusal::new(
                ErrorCode::SECURITY_DISABLED,
                format!(
                    "Broker {} has no authorizer, and would stop. Set authorizer.class.name on that broker, and restart it.",
                    broker.id
                ),
            )),
        }
    }
}
