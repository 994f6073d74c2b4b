//! The cluster as its metadata log tells it: what every shard and every API looks things up in.
//!
//! An image is immutable for its readers: the owner of the log replays records into its own copy and
//! hands out clones. A clone shares everything (each map and each topic is behind an [`Arc`]), and a
//! replay copies only the chunk of the map that it changes. All maps are ordered, so that two replays of one log look
//! alike in every walk over them.

use super::shared_map::SharedMap;
use super::table::Table;
use super::topic_index::{BrokerLoad, Subset, Topics};
use super::versions::KRAFT_VERSION;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionId, PartitionIndex, TopicId, Uuid};
use std::sync::{Arc, Weak};

/// The name of the feature whose level is the version of the metadata records themselves.
pub const METADATA_VERSION: &str = "metadata.version";
/// The name of the feature that keeps eligible leader replicas (KIP-966).
pub const ELR_VERSION: &str = "eligible.leader.replicas.version";
/// The feature that lets consumers use the protocol of KIP-848.
pub const GROUP_VERSION: &str = "group.version";
/// The feature that enables share groups (level 1) and their dead-letter queues (level 2).
pub const SHARE_VERSION: &str = "share.version";
/// The feature that enables streams groups.
pub const STREAMS_VERSION: &str = "streams.version";
/// Says of a replica that its broker cannot have its records now.
pub const LOST_DIRECTORY: Uuid = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]);
/// A directory of a replica that no broker has named yet.
pub const UNASSIGNED_DIRECTORY: Uuid = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
/// The directory of a replica that has lost its log. Other controllers take it for an offline directory.
pub const NO_LOG_DIRECTORY: Uuid = Uuid(*b"millstream-nolog");
/// The directory of a replica that an election by logs has passed over without an operator's consent. It keeps its committed
/// records. Other controllers take it for an offline directory.
pub const UNCOMPARED_DIRECTORY: Uuid = Uuid(*b"millstream-nocmp");
/// What a sick replica asks to be assigned to. Unless its partition needs it, it is then in [`LOST_DIRECTORY`].
pub const STEP_ASIDE_DIRECTORY: Uuid = Uuid(*b"millstream-aside");
/// A feature at level 0, by which a broker declares that its heartbeats report the logs of leaderless partitions.
pub const LOG_REPORTS: &str = "millstream.log.reports";
/// The leader of a partition that has none.
pub const NO_LEADER: NodeId = NodeId(-1);

/// SCRAM credentials by user and mechanism.
type ScramTable = Table<(String, i8), Scram, SortedMap<(i8, String), Scram>>;
/// Client quotas by entity.
pub type QuotaTable = Table<QuotaEntity, SortedMap<String, f64>>;

/// Everything that the metadata log has said.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Image {
    pub(super) topics: Arc<Topics>,
    pub(super) configs: Arc<SharedMap<Resource, Arc<SortedMap<String, String>>>>,
    pub(super) features: Arc<SortedMap<String, i16>>,
    /// The level of kraft.version, which control records of the quorum tell.
    pub(super) kraft_version: i16,
    /// Grows with every change of `features`, also over restarts: at each start it is at least the
    /// offset of the broker's registration, and every change is a record that takes an offset.
    pub(super) features_epoch: i64,
    pub(super) brokers: Arc<SortedMap<NodeId, Arc<Broker>>>,
    pub(super) controllers: Arc<SortedMap<NodeId, Arc<Controller>>>,
    pub(super) producer_ids: ProducerIds,
    pub(super) scram: Arc<ScramTable>,
    pub(super) acls: Arc<super::AclIndex>,
    pub(super) quotas: Arc<QuotaTable>,
    pub(super) tokens: Arc<Table<String, DelegationToken>>,
    /// The image with the records of an open metadata transaction (KIP-868) on top: it replaces this
    /// one when the transaction ends and is dropped when it is aborted.
    pub(super) pending: Option<Box<Image>>,
    pub(super) lineage: super::lineage::Lineage,
    pub(super) history: Arc<super::history::History>,

    /// A voter has read it from its disk and has not caught up since, so rights and users in it may have been revoked.
    pub(crate) is_stale: bool,
}

/// A topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topic {
    /// Its id, which a topic created later under the same name does not have.
    pub id: TopicId,
    /// Its name.
    pub name: Arc<str>,
    /// Its partitions, by index; without gaps once the batch that made the topic is replayed.
    pub partitions: SortedMap<PartitionIndex, Partition>,
}

/// A partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// The brokers that hold it, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The log directory of each replica, parallel to `replicas`; empty below metadata.version 17.
    pub directories: Vec<Uuid>,
    /// The replicas in sync.
    pub isr: Vec<NodeId>,
    /// The replicas that a reassignment takes away.
    pub removing: Vec<NodeId>,
    /// The replicas that a reassignment adds.
    pub adding: Vec<NodeId>,
    /// The leader, [`NO_LEADER`] if there is none.
    pub leader: NodeId,
    /// Whether the leader was elected without being in sync and has not yet recovered.
    pub recovering: bool,
    /// Counts the leaders.
    pub leader_epoch: LeaderEpoch,
    /// Counts the changes.
    pub partition_epoch: i32,
    /// Replicas out of sync that hold everything up to the high watermark (KIP-966).
    pub elr: Vec<NodeId>,
    /// The last leader, where no replica is known to hold everything.
    pub last_known_elr: Vec<NodeId>,
}

#[doc(hidden)]
impl Partition {
    /// The log directory of a broker's replica.
    pub fn directory_of(&self, node: NodeId) -> Option<Uuid> {
        let position = self.replicas.iter().position(|id| *id == node)?;
        self.directories.get(position).copied()
    }

    /// Whether the replica has lost its log while the partition had no leader to copy it from.
    pub fn has_lost_log(&self, node: NodeId) -> bool {
        self.directory_of(node) == Some(NO_LOG_DIRECTORY)
    }

    /// Whether the replica may have committed records that the leader lacks, and no operator has given them up.
    pub fn is_uncompared(&self, node: NodeId) -> bool {
        self.directory_of(node) == Some(UNCOMPARED_DIRECTORY) && !self.isr.contains(&node)
    }
}

/// What a configuration belongs to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Resource {
    /// Kafka's type: 2 topic, 4 broker, 16 client metrics, 32 group.
    pub kind: i8,
    /// The topic, the broker's id as text (`""`: all brokers), and so on.
    pub name: String,
}

impl Resource {
    /// Kafka's type of a topic's configuration.
    pub const TOPIC: i8 = 2;
    /// Kafka's type of a broker's configuration.
    pub const BROKER: i8 = 4;

    /// Kafka's type of a broker's loggers, which are not kept in the metadata.
    pub const BROKER_LOGGER: i8 = 8;
    /// Kafka's type of a client metrics subscription.
    pub const CLIENT_METRICS: i8 = 16;
    /// Kafka's type of a group's configuration.
    pub const GROUP: i8 = 32;

    /// A topic's configuration.
    pub fn topic(name: &str) -> Resource {
        Resource {
            kind: Resource::TOPIC,
            name: name.to_string(),
        }
    }

    /// A broker's configuration.
    pub fn broker(id: NodeId) -> Resource {
        Resource {
            kind: Resource::BROKER,
            name: id.to_string(),
        }
    }

    /// What all brokers have as default.
    pub fn cluster() -> Resource {
        Resource {
            kind: Resource::BROKER,
            name: String::new(),
        }
    }
}

/// A broker's registration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broker {
    /// The broker.
    pub id: NodeId,
    /// The id of this run of its process.
    pub incarnation: Uuid,
    /// The offset of its registration: a later registration has a higher one.
    pub epoch: i64,
    /// Where it listens.
    pub endpoints: Vec<Endpoint>,
    /// The features that it supports: name, lowest and highest level.
    pub features: Vec<(String, i16, i16)>,
    /// Its rack.
    pub rack: Option<String>,
    /// Whether it may not lead.
    pub fenced: bool,
    /// Whether it is on its way down.
    pub in_controlled_shutdown: bool,
    /// Its log directories.
    pub log_dirs: Vec<Uuid>,
    /// Those of them that take no new partitions (KIP-1066); nothing until the broker has said.
    pub cordoned_log_dirs: Option<Vec<Uuid>>,
}

impl Broker {
    /// Whether it may lead partitions and be in sync.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// Whether a replica in this directory can be read: not if the directory has failed. One that is not
    /// named yet counts as online.
    pub fn has_online(&self, directory: Uuid) -> bool {
        let is_named = directory != Uuid::ZERO && directory != UNASSIGNED_DIRECTORY;
        self.log_dirs.is_empty() || !is_named || self.log_dirs.contains(&directory)
    }

    /// Whether it has a log directory for new partitions.
    pub fn takes_partitions(&self) -> bool {
        match &self.cordoned_log_dirs {
            Some(cordoned) if !self.log_dirs.is_empty() => {
                self.log_dirs.iter().any(|it| !cordoned.contains(it))
            }
            _ => true,
        }
    }
}

#[doc(hidden)]
impl Broker {
    /// Whether a replica with this assignment may be elected. The controller's marks say nothing about a disk.
    pub fn may_serve_from(&self, directory: Uuid) -> bool {
        self.has_online(directory) || [NO_LOG_DIRECTORY, UNCOMPARED_DIRECTORY].contains(&directory)
    }
}

/// Where a node listens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// The listener's name.
    pub name: String,
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// A controller's registration (KIP-919).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Controller {
    /// The controller.
    pub id: NodeId,
    /// The id of this run of its process.
    pub incarnation: Uuid,
    /// Whether it can take over from ZooKeeper.
    pub zk_migration_ready: bool,
    /// Where it listens.
    pub endpoints: Vec<Endpoint>,
    /// The features that it supports: name, lowest and highest level.
    pub features: Vec<(String, i16, i16)>,
}

/// The blocks of producer ids given out so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerIds {
    /// The broker that got the last block.
    pub broker: NodeId,
    /// That broker's epoch.
    pub broker_epoch: i64,
    /// The first id of the next block.
    pub next: i64,
}

impl Default for ProducerIds {
    fn default() -> ProducerIds {
        ProducerIds {
            broker: NodeId(-1),
            broker_epoch: -1,
            next: 0,
        }
    }
}

/// A SCRAM credential (RFC 5802).
#[derive(Clone, PartialEq, Eq)]
pub struct Scram {
    /// The salt.
    pub salt: Vec<u8>,
    /// H(ClientKey).
    pub stored_key: Vec<u8>,
    /// The server's key.
    pub server_key: Vec<u8>,
    /// How often it was hashed.
    pub iterations: i32,
}

impl std::fmt::Debug for Scram {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Scram({} iterations, keys not shown)", self.iterations)
    }
}

/// An access control entry; the numbers are those of Kafka's protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acl {
    /// Kind of resource.
    pub resource_type: i8,
    /// Its name, prefix or `*`.
    pub resource_name: String,
    /// How the name is meant.
    pub pattern_type: i8,
    /// `User:name`.
    pub principal: String,
    /// Client address or `*`.
    pub host: String,
    /// What it is about to do.
    pub operation: i8,
    /// Allowed or denied.
    pub permission: i8,
}

/// The owner of a quota: pairs of kind (`user`, `client-id`, `ip`) and name (`None`: the default).
pub type QuotaEntity = Vec<(String, Option<String>)>;

/// A delegation token (KIP-48).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DelegationToken {
    /// The principal that it stands for.
    pub owner: String,
    /// The principal that asked for it.
    pub requester: String,
    /// The principals that may renew it.
    pub renewers: Vec<String>,
    /// When it was made, ms.
    pub issued: i64,
    /// When it expires, ms.
    pub expires: i64,
    /// The latest that it may be renewed to, ms.
    pub expires_max: i64,
}

impl Image {
    /// A cluster without anything.
    pub fn new() -> Image {
        Image::default()
    }

    /// The topic of this name.
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.by_id.get(self.topics.by_name.get(name)?)
    }

    /// The topic with this id.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.by_id.get(&id)
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics
            .by_name
            .iter()
            .filter_map(|(_, id)| self.topics.by_id.get(id))
    }

    /// The topics behind that name, by name.
    pub fn topics_after(&self, name: &str) -> impl Iterator<Item = &Arc<Topic>> {
        let ids = self.topics.by_name.after(name);
        ids.filter_map(|(_, id)| self.topics.by_id.get(id))
    }

    /// How many of the partitions that prefer `leader` have a replica on `follower`.
    pub(super) fn shared_partitions(&self, leader: NodeId, follower: NodeId) -> u32 {
        self.topics.shared(leader, follower)
    }

    /// How many topics there are.
    pub fn topic_count(&self) -> usize {
        self.topics.by_id.len()
    }

    /// What was set for this resource; what was not has its default.
    pub fn config(&self, resource: &Resource) -> Option<&Arc<SortedMap<String, String>>> {
        self.configs.get(resource)
    }

    /// What was set for all brokers.
    pub fn cluster_config(&self) -> &SortedMap<String, String> {
        static NOTHING: SortedMap<String, String> = SortedMap::new();
        self.config(&Resource::cluster())
            .map_or(&NOTHING, |set| &**set)
    }

    /// One value that was set for this resource.
    pub fn config_value(&self, resource: &Resource, key: &str) -> Option<&str> {
        self.configs.get(resource)?.get(key).map(String::as_str)
    }

    /// All resources with something set.
    pub fn configs(&self) -> impl Iterator<Item = (&Resource, &Arc<SortedMap<String, String>>)> {
        self.configs.iter()
    }

    /// The finalized features that are records of the log, and their levels, none of them 0.
    pub fn features(&self) -> &SortedMap<String, i16> {
        &self.features
    }

    /// All finalized features and their levels, as clients are told.
    pub fn finalized_features(&self) -> impl Iterator<Item = (&str, i16)> {
        let records = self.features.iter();
        let quorum = (self.kraft_version > 0).then_some((KRAFT_VERSION, self.kraft_version));
        records
            .map(|(name, level)| (name.as_str(), *level))
            .chain(quorum)
    }

    /// A number that is larger after every change of the features, by which clients tell which of two
    /// answers is the newer one.
    pub fn features_epoch(&self) -> i64 {
        self.features_epoch
    }

    /// The level of a feature, 0 if it is not finalized.
    pub fn feature(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// The level of metadata.version, 0 before the log has said.
    pub fn metadata_version(&self) -> i16 {
        self.feature(METADATA_VERSION)
    }

    /// Whether eligible leader replicas are kept.
    pub fn keeps_elr(&self) -> bool {
        self.feature(ELR_VERSION) > 0 && self.metadata_version() >= super::versions::ELR
    }

    /// A broker's registration.
    pub fn broker(&self, id: NodeId) -> Option<&Arc<Broker>> {
        self.brokers.get(&id)
    }

    /// All registered brokers.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers.values()
    }

    /// All registered controllers.
    pub fn controllers(&self) -> impl Iterator<Item = &Arc<Controller>> {
        self.controllers.values()
    }

    /// The producer ids given out so far.
    pub fn producer_ids(&self) -> ProducerIds {
        self.producer_ids
    }

    /// SCRAM credentials by mechanism (1 SHA-256, 2 SHA-512) and user. The first call after a change copies them.
    pub fn scram(&self) -> &SortedMap<(i8, String), Scram> {
        (self.scram).plain(|(user, mechanism), scram| ((*mechanism, user.clone()), scram.clone()))
    }

    /// Access control entries by id. The first call after a change copies them.
    pub fn acls(&self) -> &SortedMap<Uuid, Acl> {
        &self.acls
    }

    /// Client quotas by entity. The first call after a change copies them.
    pub fn quotas(&self) -> &SortedMap<QuotaEntity, SortedMap<String, f64>> {
        (self.quotas).plain(|entity, quotas| (entity.clone(), quotas.clone()))
    }

    /// Delegation tokens by id. The first call after a change copies them.
    pub fn tokens(&self) -> &SortedMap<String, DelegationToken> {
        self.tokens.plain(|id, token| (id.clone(), token.clone()))
    }

    /// Whether a metadata transaction has begun and not ended. Nothing of it shows here.
    pub fn in_transaction(&self) -> bool {
        self.pending.is_some()
    }

    /// A partition, with its topic.
    pub fn partition(
        &self,
        topic: TopicId,
        index: PartitionIndex,
    ) -> Option<(&Arc<Topic>, &Partition)> {
        let topic = self.topics.by_id.get(&topic)?;
        Some((topic, topic.partitions.get(&index)?))
    }

    /// This image, in which those partitions have no leader if it would be `node`.
    pub fn without_leaders(mut self, node: NodeId, of: &SortedSet<PartitionId>) -> Image {
        let topics = Arc::make_mut(&mut self.topics);
        for id in of {
            let topic = topics.by_id.get(&id.topic);
            let partition = topic.and_then(|it| it.partitions.get(&id.index));
            if partition.is_some_and(|it| it.leader == node) {
                topics.edit(id.topic, id.index, |it| it.leader = NO_LEADER);
            }
        }
        self
    }

    /// Whether that broker has a replica of the partition.
    pub fn has_replica(&self, id: PartitionId, node: NodeId) -> bool {
        let partition = self.partition(id.topic, id.index);
        partition.is_some_and(|(_, it)| it.replicas.contains(&node))
    }

    /// All partitions, by topic name and index.
    pub fn partitions(&self) -> impl Iterator<Item = (&Arc<Topic>, PartitionIndex, &Partition)> {
        partitions_in(self.topics())
    }
}

pub(super) fn partitions_in<'a>(
    topics: impl Iterator<Item = &'a Arc<Topic>>,
) -> impl Iterator<Item = (&'a Arc<Topic>, PartitionIndex, &'a Partition)> {
    topics.flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(move |(index, partition)| (topic, *index, partition))
    })
}

#[doc(hidden)]
impl Image {
    /// The topics, by name, in which that broker has any replica.
    pub fn topics_of_broker(&self, node: NodeId) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.with(Subset::Of(node))
    }

    /// [`Image::partitions`] of the [`Image::topics_of_broker`].
    pub fn partitions_of_broker(
        &self,
        node: NodeId,
    ) -> impl Iterator<Item = (&Arc<Topic>, PartitionIndex, &Partition)> {
        partitions_in(self.topics_of_broker(node))
    }

    /// The topics, by name, with a partition whose preferred replica does not lead, or that has eligible leaders, a
    /// reassignment or an uncompared replica.
    pub fn unsettled_topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.with(Subset::Unsettled)
    }

    /// [`Image::partitions`] of the [`Image::unsettled_topics`].
    pub fn unsettled_partitions(
        &self,
    ) -> impl Iterator<Item = (&Arc<Topic>, PartitionIndex, &Partition)> {
        partitions_in(self.unsettled_topics())
    }

    /// How many partitions each broker leads, if any.
    pub fn leaderships(&self) -> &SortedMap<NodeId, u32> {
        self.topics.leaderships()
    }

    /// The partition that follows `count` others from `first` on, in the order of their ids.
    pub fn partition_after(&self, first: PartitionId, mut count: usize) -> Option<PartitionId> {
        for (id, topic) in self.topics.by_id.seek(|id| *id < first.topic) {
            let from = if *id == first.topic {
                first.index
            } else {
                PartitionIndex(0)
            };
            for (index, _) in topic.partitions.range(from..) {
                if count == 0 {
                    return Some(PartitionId::new(*id, index.0));
                }
                count -= 1;
            }
        }
        None
    }

    /// [`Image::topic`] for a name from the wire. One that matches is valid UTF-8, so it needs no check.
    #[inline]
    pub fn topic_by_bytes(&self, name: &[u8]) -> Option<&Arc<Topic>> {
        let by_name = &self.topics.by_name;
        self.topic_by_id(*by_name.get_by(|other| other.as_bytes().cmp(name))?)
    }

    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// Identifies the topics, which clones share until one of them changes a topic.
    pub fn topics_identity(&self) -> Weak<dyn Send + Sync> {
        Arc::<Topics>::downgrade(&self.topics)
    }

    /// The replicas that are assigned to a broker.
    pub fn broker_load(&self, node: NodeId) -> BrokerLoad {
        self.topics.load(node)
    }

    /// How many of a partition's replicas are on active brokers, without those that a reassignment is adding.
    pub fn running_replicas(&self, partition: &Partition) -> usize {
        let is_running = |node: &&NodeId| {
            !partition.adding.contains(node) && self.broker(**node).is_some_and(|it| it.is_active())
        };
        partition.replicas.iter().filter(is_running).count()
    }

    /// The brokers that have replicas, registered or not.
    pub fn replica_holders(&self) -> impl Iterator<Item = NodeId> {
        self.topics.holders()
    }

    /// How many partitions there are.
    pub fn partition_count(&self) -> usize {
        self.topics.partition_count()
    }

    /// A group's own settings.
    pub fn group_configs(&self, group: &str) -> Option<&SortedMap<String, String>> {
        let resource = Resource {
            kind: Resource::GROUP,
            name: group.to_owned(),
        };
        self.config(&resource).map(|set| &**set)
    }

    /// Client quotas by entity. Images share the table until a quota changes.
    #[inline]
    pub fn shared_quotas(&self) -> &Arc<QuotaTable> {
        &self.quotas
    }

    /// SCRAM credentials by user and mechanism.
    pub fn shared_scram(&self) -> &SharedMap<(String, i8), Scram> {
        &self.scram
    }

    /// Delegation tokens by id.
    pub fn shared_tokens(&self) -> &SharedMap<String, DelegationToken> {
        &self.tokens
    }

    /// The settings of every resource that has any.
    pub fn shared_configs(&self) -> &SharedMap<Resource, Arc<SortedMap<String, String>>> {
        &self.configs
    }

    /// All topics by id, which is cheaper than by name.
    pub fn topics_by_id(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.by_id.values()
    }

    /// The topics from that name on, by name.
    pub fn topics_from<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<Topic>> {
        let ids = self.topics.by_name.seek(move |other| **other < *name);
        ids.filter_map(|(_, id)| self.topics.by_id.get(id))
    }

    /// All topics by name, for work that outlasts this image.
    pub fn topic_snapshot(&self) -> impl Iterator<Item = Arc<Topic>> + Send + use<> {
        let topics = self.topics.clone();
        let ids = self.topics.by_name.snapshot();
        ids.filter_map(move |(_, id)| topics.by_id.get(&id).cloned())
    }

    /// This image marked as stale, without delegation tokens, and with only the SCRAM users that `keeps` selects.
    pub fn to_stale(&self, keeps: impl Fn(&str) -> bool) -> Image {
        let mut image = self.clone();
        image.is_stale = true;
        image.tokens = Arc::default();
        let mut scram = ScramTable::default();
        for (key, credential) in self.scram.iter().filter(|((user, _), _)| keeps(user)) {
            scram.edit().insert(key.clone(), credential.clone());
        }
        image.scram = Arc::new(scram);
        image
    }
}

/// Where in the metadata log an image stands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LogPosition {
    /// The offset after the last record.
    pub end: Offset,
    /// The epoch of the last batch, 0 if there is none.
    pub epoch: LeaderEpoch,
}

#[doc(hidden)]
impl LogPosition {
    /// From the numbers in a message or a file.
    pub fn new(end: i64, epoch: i32) -> Self {
        let (end, epoch) = (Offset(end), LeaderEpoch(epoch));
        LogPosition { end, epoch }
    }
}
