//! `topics list` and `topics describe`.

use crate::client::{Client, Connect, Part, Snapshot, To, TopicState, resource, unknown};
use crate::cluster::survey::{Offsets, Patience, Survey};
use crate::failure::{Failure, warn};
use crate::output::{Out, Table, known, known_json, list, or_none};
use crate::text::name_pattern;
use clap::Args;
use millstream::sorted::SortedMap;
use millstream::wire::{ApiKey, ErrorCode};
use millstream_client::internal::{InternalTopics, PartitionState, ReplicaOffset, group_by_topic};
use serde_json::{Map, Value, json};

/// A value that was set on the topic itself.
const SET_ON_TOPIC: i8 = 1;

/// Lists the topics.
#[derive(Args)]
pub(super) struct List {
    /// Only the topics whose whole name matches one of these regular expressions, such as 'orders.*'.
    #[arg(value_name = "PATTERN")]
    patterns: Vec<String>,

    #[arg(long, hide = true)]
    topic: Vec<String>,

    /// Exclude internal topics such as __consumer_offsets.
    #[arg(long)]
    exclude_internal: bool,
}

impl List {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let texts = [self.patterns, self.topic].concat();
        let patterns: Result<Vec<_>, _> = texts.iter().map(|it| name_pattern(it)).collect();
        let patterns = patterns.map_err(Failure::new)?;
        let mut client = Client::new(connect);
        let mut topics = client.topics(None, false)?;
        let internal = match self.exclude_internal || connect.json {
            true => client.internal_topics()?,
            false => InternalTopics::default(),
        };
        topics.retain(|topic| !(self.exclude_internal && internal.contains(topic)));
        if !patterns.is_empty() {
            topics.retain(|topic| patterns.iter().any(|it| it.is_match(&topic.name)));
        }
        for (text, pattern) in texts.iter().zip(&patterns) {
            if !topics.iter().any(|topic| pattern.is_match(&topic.name)) {
                warn(format_args!(
                    "no topic matches '{text}'; a pattern is a regular expression for the whole name, such as 'orders.*'"
                ));
            }
        }
        let mut out = Out::new(connect.json);
        if out.json {
            let topics: Vec<Value> = topics
                .iter()
                .map(|topic| {
                    json!({
                        "name": topic.name,
                        "id": topic.id.to_string(),
                        "internal": internal.contains(topic),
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

/// Shows topics with their configuration, and each partition's leader, replicas, ISR and offsets.
#[derive(Args)]
#[command(
    after_help = "Consumers read up to HIGH-WATERMARK, or with read_committed up to LAST-STABLE. LOG-END and LAG have a value for\n\
    each of REPLICAS, in that order. A leader that does not respond within a tenth of --timeout is skipped."
)]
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
        let cluster = client.metadata(To::Any, (!names.is_empty()).then_some(&names[..]))?;
        let mut topics = cluster.topics;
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
        let mut snapshot = Snapshot {
            brokers: cluster.brokers,
            ..Snapshot::default()
        };
        let by_name = |topics: &[TopicState]| {
            let named = topics.iter().map(|it| (it.name.clone(), it.clone()));
            named.collect()
        };
        if self.under_replicated || self.unavailable {
            if self.under_replicated {
                snapshot.topics = by_name(&topics);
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
        snapshot.topics = by_name(&topics);
        let configs = overrides(&mut client, &topics)?;
        let eligible = client.eligible_leaders(&topics)?;
        let internal = client.internal_topics()?;
        let mut survey = Survey::new(&mut client, &snapshot, Patience::Short);
        let details = Details {
            configs,
            eligible,
            internal,
            offsets: survey.offsets(&snapshot, Patience::Short),
        };
        let mut out = Out::new(connect.json);
        if out.json {
            let topics: Vec<Value> = topics.iter().map(|it| details.document(it)).collect();
            out.document(&json!({ "topics": topics }))?;
            return out.flush();
        }
        let groups = group_by_topic(&topics, |topic| topic.name.as_str());
        for (at, topic) in groups.iter().flat_map(|it| &it.partitions).enumerate() {
            if at > 0 {
                out.line("")?;
            }
            details.show(&mut out, topic)?;
        }
        out.flush()
    }
}

type Configs = SortedMap<String, String>;

/// What is shown beside the metadata.
struct Details {
    /// By topic.
    configs: SortedMap<String, Configs>,
    /// Replicas out of sync that may lead all the same. `None` if the broker does not report them.
    eligible: Option<SortedMap<Part, Vec<i32>>>,
    internal: InternalTopics,
    offsets: Offsets,
}

impl Details {
    fn document(&self, topic: &TopicState) -> Value {
        let partitions = topic.partitions.iter();
        let partitions = partitions.map(|it| self.partition_document(topic, it));
        let configs = self.configs.get(&topic.name).into_iter().flatten();
        let configs: Map<String, Value> = configs
            .map(|(name, value)| (name.clone(), value.clone().into()))
            .collect();
        json!({
            "name": topic.name,
            "id": topic.id.to_string(),
            "internal": self.internal.contains(topic),
            "partitions": Vec::from_iter(partitions),
            "configs": configs,
        })
    }

    fn partition_document(&self, topic: &TopicState, partition: &PartitionState) -> Value {
        let part = topic.part(partition.index);
        let offsets = self.offsets.get(&part);
        let replicas = partition.replicas.iter().map(|&broker| {
            let replica = offsets.and_then(|it| it.replica(broker));
            json!({
                "broker": broker,
                "log_end_offset": replica.and_then(|it| it.log_end_offset),
                "lag": replica.and_then(|it| it.lag),
                "ms_since_caught_up": replica.and_then(|it| it.lag_ms),
            })
        });
        json!({
            "partition": partition.index,
            "leader": partition.leader.map(|leader| leader.0),
            "leader_epoch": partition.leader_epoch.0,
            "replicas": partition.replicas,
            "in_sync": partition.in_sync,
            "offline": partition.offline,
            "eligible_leaders": self.eligible.as_ref().map(|all| all.get(&part)),
            "log_start_offset": offsets.map(|it| known_json(it.log_start_offset)),
            "last_stable_offset": offsets.map(|it| known_json(it.last_stable_offset)),
            "high_watermark": offsets.map(|it| known_json(it.high_watermark)),
            "log_end_offset": offsets.map(|it| it.log_end_offset),
            "replica_offsets": Vec::from_iter(replicas),
        })
    }

    fn show(&self, out: &mut Out, topic: &TopicState) -> Result<(), Failure> {
        let mut heading = format!("{}  id {}", topic.name, topic.id);
        if self.internal.contains(topic) {
            heading.push_str("  internal");
        }
        out.line(heading)?;
        for (name, value) in self.configs.get(&topic.name).into_iter().flatten() {
            out.line(format!("  {name}={value}"))?;
        }
        out.table(&self.table(topic))
    }

    fn table(&self, topic: &TopicState) -> Table {
        let is_replicated = replication_factor(topic) > 1;
        let leader = |it: &PartitionState| it.leader.map_or("none".to_owned(), |id| id.to_string());
        let offsets = |it: &PartitionState| self.offsets.get(&topic.part(it.index));
        let of_replicas = |it: &PartitionState, cell: fn(&ReplicaOffset) -> Option<i64>| {
            let offsets = offsets(it)?;
            let cells = it.replicas.iter();
            let cells = cells.map(|&broker| or_none(offsets.replica(broker).and_then(cell)));
            Some(list(&Vec::from_iter(cells)))
        };
        let mut table = Table::of(&topic.partitions)
            .column(">PARTITION", |it| it.index)
            .column(">LEADER", leader)
            .column(">EPOCH", |it| it.leader_epoch)
            .column("REPLICAS", |it| list(&it.replicas))
            .column("IN-SYNC", |it| list(&it.in_sync))
            .column("OFFLINE", |it| list(&it.offline));
        if is_replicated {
            table = table.column("ELIGIBLE", |it| {
                let all = self.eligible.as_ref();
                let eligible = all.and_then(|all| all.get(&topic.part(it.index)));
                list(eligible.map_or(&[][..], |it| it))
            });
        }
        table = table
            .optional(">LAST-STABLE", |it| {
                Some(known(offsets(it)?.last_stable_offset))
            })
            .optional(">HIGH-WATERMARK", |it| {
                Some(known(offsets(it)?.high_watermark))
            })
            .optional(">LOG-END", |it| of_replicas(it, |it| it.log_end_offset));
        if is_replicated {
            table = table.optional(">LAG", |it| of_replicas(it, |it| it.lag));
        }
        table.build()
    }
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
