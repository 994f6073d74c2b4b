//! `topics list` and `topics describe`.

use crate::client::{Client, Connect, Part, Snapshot, To, TopicState, resource, unknown};
use crate::failure::Failure;
use crate::output::{Out, Table, list};
use clap::Args;
use millstream::sorted::SortedMap;
use millstream::wire::{ApiKey, ErrorCode};
use millstream_client::internal::PartitionState;
use serde_json::{Map, Value, json};

/// A value that was set on the topic itself.
const SET_ON_TOPIC: i8 = 1;

/// Lists the topics.
#[derive(Args)]
pub(super) struct List {
    /// Exclude internal topics such as __consumer_offsets.
    #[arg(long)]
    exclude_internal: bool,
}

impl List {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut topics = Client::new(connect).topics(None, false)?;
        topics.retain(|topic| !(self.exclude_internal && topic.holds_broker_state()));
        let mut out = Out::new(connect.json);
        if out.json {
            let topics: Vec<Value> = topics
                .iter()
                .map(|topic| {
                    json!({
                        "name": topic.name,
                        "id": topic.id.to_string(),
                        "internal": topic.internal,
                        "partitions": topic.partitions.len(),
                        "replication_factor": replication_factor(topic),
                    })
                })
                .collect();
            out.document(&json!({ "topics": topics }))?;
            return out.flush();
        }
        let table = Table::of(&topics)
            .column("TOPIC", |topic| &topic.name)
            .column(">PARTITIONS", |topic| topic.partitions.len())
            .column(">REPLICAS", replication_factor)
            .column("ID", |topic| topic.id)
            .build();
        out.table(&table)?;
        out.flush()
    }
}

/// Shows topics with their configuration, and each partition's leader, replicas and ISR.
#[derive(Args)]
pub(super) struct Describe {
    /// The topics; all of them if none is named.
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,

    #[arg(long, hide = true)]
    topic: Vec<String>,

    /// Only under-replicated partitions.
    #[arg(long, alias = "under-replicated-partitions")]
    under_replicated: bool,

    /// Only partitions without a leader.
    #[arg(long, alias = "unavailable-partitions")]
    unavailable: bool,
}

impl Describe {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let names = self.topics.iter().chain(&self.topic);
        let names: Vec<&str> = names.map(String::as_str).collect();
        let mut topics = client.topics((!names.is_empty()).then_some(&names[..]), false)?;
        for topic in &topics {
            match topic.error {
                ErrorCode::NONE | ErrorCode::LEADER_NOT_AVAILABLE => {}
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => return Err(unknown(&topic.name)),
                code => {
                    let subject = format!("topic '{}'", topic.name);
                    return Err(Failure::refused(&subject, code, None));
                }
            }
        }
        if self.under_replicated || self.unavailable {
            let mut snapshot = Snapshot::default();
            if self.under_replicated {
                let by_name = topics.iter().map(|it| (it.name.clone(), it.clone()));
                snapshot.topics.extend(by_name);
                snapshot.load_new_replicas(&mut client);
            }
            for topic in &mut topics {
                topic.partitions.retain(|partition| {
                    self.under_replicated && snapshot.is_under_replicated(&topic.name, partition)
                        || self.unavailable && partition.leader.is_none()
                });
            }
            topics.retain(|topic| !topic.partitions.is_empty());
        }
        let configs = overrides(&mut client, &topics)?;
        let eligible = client.eligible_leaders(&topics)?;
        let mut out = Out::new(connect.json);
        if out.json {
            let topics: Vec<Value> = topics
                .iter()
                .map(|topic| describe_json(topic, configs.get(&topic.name), eligible.as_ref()))
                .collect();
            out.document(&json!({ "topics": topics }))?;
            return out.flush();
        }
        for (at, topic) in topics.iter().enumerate() {
            if at > 0 {
                out.line("")?;
            }
            describe_text(&mut out, topic, configs.get(&topic.name), eligible.as_ref())?;
        }
        out.flush()
    }
}

type Configs = SortedMap<String, String>;
/// Replicas out of sync that may lead all the same.
type Eligible = SortedMap<Part, Vec<i32>>;

fn describe_json(
    topic: &TopicState,
    configs: Option<&Configs>,
    eligible: Option<&Eligible>,
) -> Value {
    let partitions: Vec<Value> = topic
        .partitions
        .iter()
        .map(|partition| {
            json!({
                "partition": partition.index,
                "leader": partition.leader.map(|leader| leader.0),
                "leader_epoch": partition.leader_epoch.0,
                "replicas": partition.replicas,
                "in_sync": partition.in_sync,
                "offline": partition.offline,
                "eligible_leaders": eligible.map(|it| it.get(&topic.part(partition.index))),
            })
        })
        .collect();
    let configs: Map<String, Value> = configs
        .into_iter()
        .flatten()
        .map(|(name, value)| (name.clone(), value.clone().into()))
        .collect();
    json!({
        "name": topic.name,
        "id": topic.id.to_string(),
        "internal": topic.internal,
        "partitions": partitions,
        "configs": configs,
    })
}

fn describe_text(
    out: &mut Out,
    topic: &TopicState,
    configs: Option<&Configs>,
    eligible: Option<&Eligible>,
) -> Result<(), Failure> {
    let mut heading = format!("{}  id {}", topic.name, topic.id);
    if topic.holds_broker_state() {
        heading.push_str("  internal");
    }
    out.line(heading)?;
    for (name, value) in configs.into_iter().flatten() {
        out.line(format!("  {name}={value}"))?;
    }
    let leader = |it: &PartitionState| it.leader.map_or("none".to_owned(), |id| id.to_string());
    let mut table = Table::of(&topic.partitions)
        .column(">PARTITION", |it| it.index)
        .column(">LEADER", leader)
        .column(">EPOCH", |it| it.leader_epoch)
        .column("REPLICAS", |it| list(&it.replicas))
        .column("IN-SYNC", |it| list(&it.in_sync))
        .column("OFFLINE", |it| list(&it.offline));
    // Where there is one replica, no other may take the lead.
    if replication_factor(topic) > 1 {
        table = table.column("ELIGIBLE", |it| {
            let eligible = eligible.and_then(|all| all.get(&topic.part(it.index)));
            list(eligible.map_or(&[][..], |it| it))
        });
    }
    out.table(&table.build())
}

/// What was set on each topic itself. Empty where the broker does not tell configurations.
fn overrides(
    client: &mut Client,
    topics: &[TopicState],
) -> Result<SortedMap<String, Configs>, Failure> {
    if topics.is_empty() || !client.serves(To::Any, ApiKey::DESCRIBE_CONFIGS)? {
        return Ok(SortedMap::new());
    }
    let names: Vec<&String> = topics.iter().map(|topic| &topic.name).collect();
    let described =
        client.describe_configs(To::Any, resource::TOPIC, &names, None, Default::default())?;
    let configs = described.into_iter().map(|(name, result)| {
        let set = result
            .value
            .iter()
            .filter(|property| property.config_source == SET_ON_TOPIC)
            .map(|property| {
                let value = property.value.as_deref().unwrap_or("(hidden)");
                (property.name.to_string(), value.to_owned())
            });
        (name, set.collect())
    });
    Ok(configs.collect())
}

fn replication_factor(topic: &TopicState) -> usize {
    let replicas = topic.partitions.iter().map(|it| it.replicas.len());
    replicas.max().unwrap_or(0)
}
