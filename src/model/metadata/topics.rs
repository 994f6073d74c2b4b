//! The controller's decisions about topics: requests in, records out. Nothing changes here: the image
//! changes when the controller has appended the records and replays them.
//!
//! Checks and their order are those of Apache Kafka 4.2's ReplicationControlManager, so that a request
//! with several faults gets the same error.

use super::image::{Image, NO_LEADER, Resource};
use super::mirrors::epoch_floor;
use super::placement::{Placed, place_replicas};
use super::records::{config_record, topic_record};
use super::topic_index::collision_key;
use crate::limits;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{NodeId, PartitionIndex, TopicId, Uuid};
use crate::wire::{ClearElrRecord, ErrorCode, MetadataRecord, PartitionRecord, RemoveTopicRecord};

/// The longest name of a topic; with "-", the partition and ".<32 hex>-delete" it still fits into 255
/// bytes.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The topic that holds the metadata log; not made by anyone.
pub const METADATA_TOPIC_NAME: &str = "__cluster_metadata";

/// The topic that holds the groups and what they have committed.
pub const OFFSETS_TOPIC_NAME: &str = "__consumer_offsets";

/// The topic that holds the state of transactional ids.
pub const TRANSACTIONS_TOPIC_NAME: &str = "__transaction_state";

/// The topic that holds the state of share partitions.
pub const SHARE_STATE_TOPIC_NAME: &str = "__share_group_state";

/// Records that belong into one batch, and what the request made of it.
#[derive(Clone, PartialEq, Debug)]
pub struct Decision<T> {
    /// To be appended and replayed together; empty if nothing changes.
    pub records: Vec<MetadataRecord<'static>>,
    /// What to answer once they are.
    pub outcome: T,
}

/// Why a request, or one item of it, was refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// Kafka's code.
    pub code: ErrorCode,
    /// One line for the person behind the client.
    pub message: String,
}

/// What a refusal says at most.
const MESSAGE_BYTES_MAX: usize = 4096;

impl Refusal {
    /// A refusal with this code and these words.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Refusal {
        let mut message = message.into();
        // It may quote what the client sent, which old versions cannot take back: their strings end at
        // 32,767 bytes.
        if message.len() > MESSAGE_BYTES_MAX {
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
            message.push('…');
        }
        Refusal { code, message }
    }
}

/// A topic that is to be created.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// How many partitions, -1 for the default.
    pub partitions: i32,
    /// How many replicas, -1 for the default.
    pub replication_factor: i16,
    /// Which brokers hold which partition, instead of the two above.
    pub assignments: Vec<(PartitionIndex, Vec<NodeId>)>,
    /// Settings; one without a value is refused.
    pub configs: Vec<(String, Option<String>)>,
}

/// A topic that was made, or would have been.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatedTopic {
    /// Its id, zero if it was only validated.
    pub id: TopicId,
    /// How many partitions.
    pub partitions: i32,
    /// How many replicas.
    pub replication_factor: i16,
    /// What was set for it.
    pub configs: SortedMap<String, String>,
}

/// The broker's defaults for new topics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicDefaults {
    /// `num.partitions`.
    pub partitions: i32,
    /// `default.replication.factor`.
    pub replication_factor: i16,
}

/// Judges all settings of a topic together; an error says what is wrong.
pub type ConfigCheck<'a> = dyn Fn(&SortedMap<String, String>) -> Result<(), String> + 'a;

/// Decides about new topics, one answer per topic, in the request's order. `check_config` judges all
/// settings of a topic together; `random` gives the bits of a topic's id.
pub fn create_topics(
    image: &Image,
    topics: &[NewTopic],
    validate_only: bool,
    defaults: TopicDefaults,
    check_config: &ConfigCheck<'_>,
    random: &mut dyn FnMut() -> [u8; 16],
) -> Decision<Vec<(String, Result<CreatedTopic, Refusal>)>> {
    let mut records = Vec::new();
    let mut outcome = Vec::with_capacity(topics.len());
    let mut times = SortedMap::new();
    for topic in topics {
        *times.entry(topic.name.as_str()).or_insert(0) += 1;
    }
    let mut taken: SortedMap<String, String> = SortedMap::new();
    let mut answered = SortedSet::new();
    let (mut budget, mut placed) = (PartitionBudget::default(), Placed::default());
    for topic in topics {
        if !answered.insert(topic.name.as_str()) {
            continue; // the answer has one entry per name
        }
        let mut one = || {
            if times[topic.name.as_str()] > 1 {
                return Err(Refusal::new(
                    ErrorCode::INVALID_REQUEST,
                    "Duplicate topic name.",
                ));
            }
            let assignment = check_new_topic(image, topic, defaults, &taken, &placed, &mut budget)?;
            let lacking = topic.configs.iter().filter(|(_, value)| value.is_none());
            let lacking: Vec<&str> = lacking.map(|(key, _)| key.as_str()).collect();
            if !lacking.is_empty() {
                let names = lacking.join(",");
                let why = format!("Null value not supported for topic configs: {names}");
                return Err(Refusal::new(ErrorCode::INVALID_CONFIG, why));
            }
            let configs: SortedMap<String, String> = topic
                .configs
                .iter()
                .filter_map(|(key, value)| Some((key.clone(), value.clone()?)))
                .collect();
            check_config(&configs).map_err(|why| Refusal::new(ErrorCode::INVALID_CONFIG, why))?;
            if let Some(key) = collision_key(&topic.name) {
                taken.insert(key, topic.name.to_string());
            }
            let created = CreatedTopic {
                id: if validate_only {
                    Uuid::ZERO
                } else {
                    new_id(image, random)
                },
                partitions: assignment.len() as i32,
                replication_factor: assignment[0].len() as i16,
                configs,
            };
            let of_topic = topic_records(image, &topic.name, &created, &assignment);
            if records.len() + of_topic.len() > limits::METADATA_BATCH_RECORDS_MAX {
                return Err(Refusal::new(
                    ErrorCode::POLICY_VIOLATION,
                    "Unable to perform excessively large batch operation.",
                ));
            }
            if !validate_only {
                records.extend(of_topic);
            }
            placed.add(&assignment);
            Ok(created)
        };
        let answer = one();
        outcome.push((topic.name.clone(), answer));
    }
    Decision { records, outcome }
}

/// Decides to delete topics by id; each answer names the topic.
pub fn delete_topics(
    image: &Image,
    ids: &[TopicId],
) -> Decision<Vec<(TopicId, Result<String, Refusal>)>> {
    let mut records = Vec::new();
    let mut outcome = Vec::with_capacity(ids.len());
    let mut seen = SortedSet::new();
    for &id in ids {
        if !seen.insert(id) {
            continue;
        }
        let answer = match image.topic_by_id(id) {
            None => Err(Refusal::new(
                ErrorCode::UNKNOWN_TOPIC_ID,
                "This server does not host this topic ID.",
            )),
            Some(topic) => {
                records.push(MetadataRecord::RemoveTopic(RemoveTopicRecord {
                    topic_id: id,
                }));
                Ok(topic.name.to_string())
            }
        };
        outcome.push((id, answer));
    }
    Decision { records, outcome }
}

/// The id of the topic of this name, for requests by name.
///
/// # Errors
/// UNKNOWN_TOPIC_OR_PARTITION.
pub fn topic_id(image: &Image, name: &str) -> Result<TopicId, Refusal> {
    image
        .topic(name)
        .map(|topic| topic.id)
        .ok_or_else(unknown_topic)
}

fn unknown_topic() -> Refusal {
    Refusal::new(
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        "This server does not host this topic-partition.",
    )
}

/// A topic that is to get more partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MorePartitions {
    /// Its name.
    pub name: String,
    /// How many it is to have in all.
    pub count: i32,
    /// Which brokers hold each of the new ones; the cluster chooses if there is nothing.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// Decides about more partitions, one answer per name.
pub fn grow_topics(
    image: &Image,
    topics: &[MorePartitions],
    validate_only: bool,
) -> Decision<Vec<(String, Result<(), Refusal>)>> {
    let mut by_name: SortedMap<&str, Vec<&MorePartitions>> = SortedMap::new();
    for topic in topics {
        by_name.entry(&topic.name).or_default().push(topic);
    }
    let mut records = Vec::new();
    let (mut budget, mut placed) = (PartitionBudget::default(), Placed::default());
    let outcome = by_name.into_iter().map(|(name, wanted)| {
        let mut one = || {
            let [topic] = wanted[..] else {
                let why = "Duplicate topic name.";
                return Err(Refusal::new(ErrorCode::INVALID_REQUEST, why));
            };
            records.extend(create_partitions(image, topic, &mut placed, &mut budget)?);
            Ok(())
        };
        (name.to_string(), one())
    });
    let outcome = outcome.collect();
    if validate_only {
        records.clear();
    }
    Decision { records, outcome }
}

/// UNKNOWN_TOPIC_OR_PARTITION, INVALID_PARTITIONS, INVALID_REPLICA_ASSIGNMENT,
/// INVALID_REPLICATION_FACTOR, in Kafka's order.
fn create_partitions(
    image: &Image,
    wanted: &MorePartitions,
    request: &mut Placed,
    budget: &mut PartitionBudget,
) -> Result<Vec<MetadataRecord<'static>>, Refusal> {
    let MorePartitions {
        name,
        count,
        assignments,
    } = wanted;
    let count = *count;
    let topic = image.topic(name).ok_or_else(unknown_topic)?;
    let present = topic.partitions.len() as i32;
    if count == present {
        return Err(Refusal::new(
            ErrorCode::INVALID_PARTITIONS,
            format!("Topic already has {present} partition(s)."),
        ));
    }
    if count < present {
        return Err(Refusal::new(
            ErrorCode::INVALID_PARTITIONS,
            format!(
                "The topic {name} currently has {present} partition(s); {count} would not be an \
                 increase."
            ),
        ));
    }
    // Kafka accepts this, and its brokers remap the ids as they restart.
    let harm = match &*topic.name {
        TRANSACTIONS_TOPIC_NAME => {
            Some("transactional ids would move to coordinators that do not know their transactions")
        }
        OFFSETS_TOPIC_NAME => {
            Some("groups would move to coordinators that do not have their committed offsets")
        }
        SHARE_STATE_TOPIC_NAME => {
            Some("share partitions would move to coordinators that do not have their state")
        }
        "__remote_log_metadata" => {
            Some("brokers would no longer find the remote segments of tiered topics")
        }
        _ => None,
    };
    if let Some(harm) = harm {
        return Err(Refusal::new(
            ErrorCode::INVALID_PARTITIONS,
            format!("The partition count of {name} cannot change: {harm}."),
        ));
    }
    let more = (count - present) as usize;
    if let Some(assignments) = assignments
        && assignments.len() != more
    {
        return Err(Refusal::new(
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            format!(
                "Attempted to add {more} additional partition(s), but only {} assignment(s) were \
                 specified.",
                assignments.len()
            ),
        ));
    }
    // Kafka also counts the replicas that a reassignment is removing, but it starts none by itself, as the balancer does.
    let replicas = topic.partitions.values().next().map_or(1, |first| {
        let staying = first.replicas.len().saturating_sub(first.removing.len());
        staying.max(1)
    });
    let placed = budget.place(more, || {
        let Some(assignments) = assignments else {
            return place_replicas(image, request, more, replicas);
        };
        for (at, assignment) in assignments.iter().enumerate() {
            check_assignment(image, present + at as i32, assignment, Some(replicas))?;
        }
        Ok(assignments.clone())
    })?;
    request.add(&placed);
    let epoch = image.mirror_settings(name).map_or(0, |it| epoch_floor(it));
    Ok(placed
        .iter()
        .enumerate()
        .map(|(at, replicas)| {
            partition_record(image, topic.id, present + at as i32, replicas, epoch)
        })
        .collect())
}

/// Whether Kafka allows this name for a topic.
///
/// # Errors
/// What is wrong with it, in Kafka's words.
pub fn check_topic_name(name: &str) -> Result<(), String> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    let why = match name {
        "" => "the empty string is not allowed".to_string(),
        "." => "'.' is not allowed".to_string(),
        ".." => "'..' is not allowed".to_string(),
        _ if name.len() > TOPIC_NAME_BYTES_MAX => format!(
            "the length of '{name}' is longer than the max allowed length {TOPIC_NAME_BYTES_MAX}"
        ),
        _ if !name.bytes().all(legal) => format!(
            "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and \
             '-'"
        ),
        _ => return Ok(()),
    };
    Err(format!("Topic name is invalid: {why}"))
}

/// The assignment of a topic that may be made.
fn check_new_topic(
    image: &Image,
    topic: &NewTopic,
    defaults: TopicDefaults,
    taken: &SortedMap<String, String>,
    request: &Placed,
    budget: &mut PartitionBudget,
) -> Result<Vec<Vec<NodeId>>, Refusal> {
    let name = &topic.name;
    if name == METADATA_TOPIC_NAME {
        return Err(Refusal::new(
            ErrorCode::INVALID_REQUEST,
            "The metadata log is not a topic for clients.",
        ));
    }
    check_topic_name(name).map_err(|why| Refusal::new(ErrorCode::INVALID_TOPIC_EXCEPTION, why))?;
    if image.topic(name).is_some() {
        return Err(Refusal::new(
            ErrorCode::TOPIC_ALREADY_EXISTS,
            format!("Topic '{name}' already exists."),
        ));
    }
    if let Some(key) = collision_key(name)
        && let Some(other) = taken
            .get(&key)
            .map(String::as_str)
            .or_else(|| image.topics.colliding(&key))
    {
        return Err(Refusal::new(
            ErrorCode::INVALID_TOPIC_EXCEPTION,
            format!("Topic '{name}' collides with existing topic: {other}"),
        ));
    }
    if !topic.assignments.is_empty() {
        let placed = check_assignments(image, topic)?;
        return budget.place(placed.len(), || Ok(placed));
    }
    if topic.replication_factor < -1 || topic.replication_factor == 0 {
        return Err(Refusal::new(
            ErrorCode::INVALID_REPLICATION_FACTOR,
            "Replication factor must be larger than 0, or -1 to use the default value.",
        ));
    }
    if topic.partitions < -1 || topic.partitions == 0 {
        return Err(Refusal::new(
            ErrorCode::INVALID_PARTITIONS,
            "Number of partitions was set to an invalid non-positive value.",
        ));
    }
    let or_default = |asked: i32, default: i32| if asked == -1 { default } else { asked };
    let partitions = or_default(topic.partitions, defaults.partitions);
    let replicas = or_default(
        i32::from(topic.replication_factor),
        i32::from(defaults.replication_factor),
    );
    let (partitions, replicas) = (partitions.max(1) as usize, replicas.max(1) as usize);
    budget.place(partitions, || {
        place_replicas(image, request, partitions, replicas)
    })
}

fn check_assignments(image: &Image, topic: &NewTopic) -> Result<Vec<Vec<NodeId>>, Refusal> {
    if topic.replication_factor != -1 {
        return Err(Refusal::new(
            ErrorCode::INVALID_REQUEST,
            "A manual partition assignment was specified, but replication factor was not set to -1.",
        ));
    }
    if topic.partitions != -1 {
        return Err(Refusal::new(
            ErrorCode::INVALID_REQUEST,
            "A manual partition assignment was specified, but numPartitions was not set to -1.",
        ));
    }
    let mut placed = SortedMap::new();
    let mut replicas = None;
    for (index, assignment) in &topic.assignments {
        if placed.contains_key(&index.0) {
            return Err(Refusal::new(
                ErrorCode::INVALID_REPLICA_ASSIGNMENT,
                format!("Found multiple manual partition assignments for partition {index}"),
            ));
        }
        check_assignment(image, index.0, assignment, replicas)?;
        replicas = Some(assignment.len());
        placed.insert(index.0, assignment.clone());
    }
    if placed.keys().copied().ne(0..placed.len() as i32) {
        return Err(Refusal::new(
            ErrorCode::INVALID_REPLICA_ASSIGNMENT,
            "partitions should be a consecutive 0-based integer sequence",
        ));
    }
    Ok(placed.into_values().collect())
}

/// Judges the brokers that a request wants a partition on; `replicas` is how many those before had.
///
/// # Errors
/// INVALID_REPLICA_ASSIGNMENT.
pub fn check_assignment(
    image: &Image,
    index: i32,
    assignment: &[NodeId],
    replicas: Option<usize>,
) -> Result<(), Refusal> {
    check_replicas(image, assignment)?;
    let refuse = |why: String| Err(Refusal::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, why));
    if let Some(replicas) = replicas
        && replicas != assignment.len()
    {
        return refuse(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is \
             not consistent with previous partitions, which have {replicas} replica(s).",
            assignment.len()
        ));
    }
    if !assignment.iter().any(|broker| is_active(image, *broker)) {
        return refuse(format!(
            "All brokers specified in the manual partition assignment for partition {index} are \
             fenced or in controlled shutdown."
        ));
    }
    Ok(())
}

/// Validates a replica list. Its brokers may be fenced: a reassignment waits for them.
pub fn check_replicas(image: &Image, assignment: &[NodeId]) -> Result<(), Refusal> {
    let refuse = |why: String| Err(Refusal::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, why));
    if assignment.is_empty() {
        return refuse("The manual partition assignment includes an empty replica list.".into());
    }
    let mut seen = SortedSet::new();
    for broker in assignment {
        if image.broker(*broker).is_none() {
            return refuse(format!(
                "The manual partition assignment includes broker {broker}, but no such broker is \
                 registered."
            ));
        }
        if image
            .broker(*broker)
            .is_some_and(|it| !it.takes_partitions())
        {
            return refuse(format!(
                "The manual partition assignment includes broker {broker}, but all its log \
                 directories are cordoned."
            ));
        }
        if !seen.insert(broker) {
            return refuse(format!(
                "The manual partition assignment includes the broker {broker} more than once."
            ));
        }
    }
    Ok(())
}

/// The partitions that a request has placed, even if their topics are only validated or fail a later check. Kafka
/// refuses to place more than 10,000 by one request (KAFKA-17870), which also bounds the batch.
#[derive(Default)]
struct PartitionBudget {
    placed: usize,
}

impl PartitionBudget {
    fn place(
        &mut self,
        count: usize,
        place: impl FnOnce() -> Result<Vec<Vec<NodeId>>, Refusal>,
    ) -> Result<Vec<Vec<NodeId>>, Refusal> {
        let total = self.placed + count;
        if total > limits::PARTITIONS_PER_REQUEST_MAX {
            return Err(Refusal::new(
                ErrorCode::POLICY_VIOLATION,
                format!(
                    "Excessively large number of partitions per request: {total}, at most {} are allowed.",
                    limits::PARTITIONS_PER_REQUEST_MAX
                ),
            ));
        }
        let assignment = place()?;
        self.placed = total;
        Ok(assignment)
    }
}

fn is_active(image: &Image, broker: NodeId) -> bool {
    image
        .broker(broker)
        .is_some_and(|broker| broker.is_active())
}

fn topic_records(
    image: &Image,
    name: &str,
    topic: &CreatedTopic,
    assignment: &[Vec<NodeId>],
) -> Vec<MetadataRecord<'static>> {
    let mut records = Vec::with_capacity(1 + topic.configs.len() + assignment.len());
    records.push(topic_record(name, topic.id));
    for (key, value) in &topic.configs {
        records.push(config_record(Resource::TOPIC, name, key, Some(value)));
    }
    if image.keeps_elr() && topic.configs.contains_key("min.insync.replicas") {
        records.push(MetadataRecord::ClearElr(ClearElrRecord {
            topic_name: name.to_string().into(),
        }));
    }
    let leader_epoch =
        super::restore::first_leader_epoch(&topic.configs).max(epoch_floor(&topic.configs));
    for (index, replicas) in assignment.iter().enumerate() {
        records.push(partition_record(
            image,
            topic.id,
            index as i32,
            replicas,
            leader_epoch,
        ));
    }
    records
}

fn partition_record(
    image: &Image,
    topic_id: TopicId,
    index: i32,
    replicas: &[NodeId],
    leader_epoch: i32,
) -> MetadataRecord<'static> {
    let isr: Vec<i32> = replicas
        .iter()
        .filter(|replica| is_active(image, **replica))
        .map(|replica| replica.0)
        .collect();
    let directories = if image.metadata_version() >= super::versions::DIRECTORIES {
        replicas
            .iter()
            .map(|replica| super::versions::directory_of(image, *replica))
            .collect()
    } else {
        Vec::new()
    };
    MetadataRecord::Partition(PartitionRecord {
        partition_id: index,
        topic_id,
        replicas: replicas.iter().map(|replica| replica.0).collect(),
        leader: isr.first().copied().unwrap_or(NO_LEADER.0),
        isr,
        leader_epoch,
        partition_epoch: 0,
        directories,
        ..Default::default()
    })
}

fn new_id(image: &Image, random: &mut dyn FnMut() -> [u8; 16]) -> TopicId {
    loop {
        let id = Uuid::from_random(random());
        if image.topic_by_id(id).is_none() {
            return id;
        }
    }
}
