//! `topics create` and `topics delete`.

use crate::client::{Client, Connect, To};
use crate::failure::Failure;
use crate::key_value;
use crate::output::{Out, known, known_json};
use clap::Args;
use millstream::wire::{
    CreateTopic, CreateTopicAssignment, CreateTopicConfig, CreateTopicsRequest,
    CreateTopicsResponse, DeleteTopic, DeleteTopicsRequest, DeleteTopicsResponse, ErrorCode,
};
use serde_json::{Value, json};

/// Creates topics.
#[derive(Args)]
pub(super) struct Create {
    /// The topics.
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,

    /// The number of partitions; by default num.partitions.
    #[arg(short, long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,

    /// The replication factor; by default default.replication.factor.
    #[arg(short, long, value_name = "NUMBER", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,

    /// The replicas of each partition, in Kafka's format: 1:2,2:1 is two partitions with two replicas each.
    #[arg(long, value_name = "1:2,2:1", conflicts_with_all = ["partitions", "replication_factor"], value_parser = assignment)]
    replica_assignment: Option<Assignment>,

    /// A topic property; repeatable.
    #[arg(short, long = "config", value_name = "key=value", value_parser = key_value)]
    configs: Vec<(String, String)>,

    /// Validate the request without creating anything.
    #[arg(long)]
    validate_only: bool,

    /// Ignore topics that already exist.
    #[arg(long)]
    if_not_exists: bool,
}

/// The brokers of each partition.
#[derive(Clone, Debug)]
struct Assignment(Vec<Vec<i32>>);

impl Create {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let request = CreateTopicsRequest {
            topics: self.topics.iter().map(|name| self.topic(name)).collect(),
            timeout_ms: client.timeout_ms(),
            validate_only: self.validate_only,
        };
        let reply = client.call(To::Controller, &request)?;
        let response: CreateTopicsResponse = reply.body()?;
        let created = response
            .topics
            .iter()
            .filter(|result| !self.validate_only && result.error_code.is_none());
        let created: Vec<&str> = created.map(|result| &*result.name).collect();
        client.await_topics(&created, |topic| topic.is_some());
        let mut out = Out::new(connect.json);
        let mut failures = Vec::new();
        let mut done = Vec::new();
        for result in &response.topics {
            let existed = result.error_code == ErrorCode::TOPIC_ALREADY_EXISTS;
            let fine = result.error_code.is_none() || existed && self.if_not_exists;
            if !fine {
                let message = result.error_message.as_deref();
                let subject = format!("topic '{}'", result.name);
                failures.push(Failure::refused(&subject, result.error_code, message));
                continue;
            }
            if out.json {
                done.push(json!({
                    "name": result.name,
                    "id": (!result.topic_id.is_zero()).then(|| result.topic_id.to_string()),
                    "created": !existed && !self.validate_only,
                    "partitions": known_json(result.num_partitions.into()),
                    "replication_factor": known_json(result.replication_factor.into()),
                }));
                continue;
            }
            out.line(match (existed, self.validate_only) {
                (true, _) => format!("'{}' exists", result.name),
                (false, true) => format!("'{}' could be created", result.name),
                (false, false) => format!(
                    "created '{}': partitions {}, replicas {}, id {}",
                    result.name,
                    known(result.num_partitions.into()),
                    known(result.replication_factor.into()),
                    result.topic_id,
                ),
            })?;
        }
        conclude(out, done, failures)
    }

    fn topic<'a>(&'a self, name: &'a str) -> CreateTopic<'a> {
        CreateTopic {
            name: name.into(),
            num_partitions: self.partitions.unwrap_or(-1),
            replication_factor: self.replication_factor.unwrap_or(-1),
            assignments: self.assignments(),
            configs: self
                .configs
                .iter()
                .map(|(name, value)| CreateTopicConfig {
                    name: name.into(),
                    value: Some(value.into()),
                })
                .collect(),
        }
    }

    fn assignments(&self) -> Vec<CreateTopicAssignment> {
        let partitions = self.replica_assignment.iter().flat_map(|it| &it.0);
        partitions
            .zip(0..)
            .map(|(brokers, index)| CreateTopicAssignment {
                partition_index: index,
                broker_ids: brokers.clone(),
            })
            .collect()
    }
}

/// Deletes topics and their records.
#[derive(Args)]
pub(super) struct Delete {
    /// The topics.
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,

    /// Ignore topics that do not exist.
    #[arg(long)]
    if_exists: bool,
}

impl Delete {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let request = DeleteTopicsRequest {
            // From version 6 on the one, before it the other.
            topics: Vec::new(),
            topic_names: self.topics.iter().map(Into::into).collect(),
            timeout_ms: client.timeout_ms(),
        };
        let by_id = client.newest(To::Controller, &request)? >= 6;
        let request = match by_id {
            true => DeleteTopicsRequest {
                topics: self
                    .topics
                    .iter()
                    .map(|name| DeleteTopic {
                        name: Some(name.into()),
                        ..Default::default()
                    })
                    .collect(),
                ..request
            },
            false => request,
        };
        let reply = client.call(To::Controller, &request)?;
        let response: DeleteTopicsResponse = reply.body()?;
        let deleted = response
            .responses
            .iter()
            .filter(|result| result.error_code.is_none());
        let (names, ids): (Vec<&str>, Vec<_>) = deleted
            .filter_map(|result| Some((result.name.as_deref()?, result.topic_id)))
            .unzip();
        // A client may have created it again.
        client.await_topics(&names, |topic| {
            topic.is_none_or(|topic| !ids.contains(&topic.id))
        });
        let mut out = Out::new(connect.json);
        let mut failures = Vec::new();
        let mut done = Vec::new();
        for result in &response.responses {
            let name = result.name.as_deref().unwrap_or_default();
            let missing = result.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            let fine = result.error_code.is_none() || missing && self.if_exists;
            if !fine {
                let message = result.error_message.as_deref();
                let subject = format!("topic '{name}'");
                failures.push(Failure::refused(&subject, result.error_code, message));
            } else if out.json {
                done.push(json!({ "name": name, "deleted": !missing }));
            } else if missing {
                out.line(format!("there is no '{name}'"))?;
            } else {
                out.line(format!("deleted '{name}'"))?;
            }
        }
        conclude(out, done, failures)
    }
}

/// Shows what was done, then what was not: all failures but the last on stderr here.
pub(super) fn conclude(
    mut out: Out,
    done: Vec<Value>,
    mut failures: Vec<Failure>,
) -> Result<(), Failure> {
    if out.json {
        out.document(&json!({ "topics": done }))?;
    }
    out.flush()?;
    let Some(last) = failures.pop() else {
        return Ok(());
    };
    for failure in failures {
        failure.report();
    }
    Err(last)
}

fn assignment(text: &str) -> Result<Assignment, String> {
    let partition = |brokers: &str| {
        brokers
            .split(':')
            .map(|broker| broker.parse::<i32>().ok().filter(|id| *id >= 0))
            .collect::<Option<Vec<i32>>>()
    };
    let partitions: Option<Vec<Vec<i32>>> = text.split(',').map(partition).collect();
    partitions
        .map(Assignment)
        .ok_or_else(|| "not of the form 1:2,2:1".into())
}
