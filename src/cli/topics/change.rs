//! `topics create` and `topics delete`.

use super::Names;
use super::guard::Guard;
use super::losses::announce;
use crate::client::{Client, Connect};
use crate::failure::Failure;
use crate::output::{Out, known, known_json};
use crate::size;
use clap::Args;
use millstream::wire::ErrorCode;
use millstream_client::admin::NewTopic;
use millstream_client::internal::Outcome;
use millstream_doctor::internal::losses;
use serde_json::json;

/// Creates topics.
#[derive(Args)]
pub(super) struct Create {
    #[command(flatten)]
    names: Names,

    /// The number of partitions; by default num.partitions.
    #[arg(short, long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,

    /// The replication factor; by default default.replication.factor.
    #[arg(short, long, alias = "replicas", value_name = "NUMBER", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,

    /// The replicas of each partition, in Kafka's format: 1:2,2:1 is two partitions with two replicas each.
    #[arg(long, value_name = "1:2,2:1", conflicts_with_all = ["partitions", "replication_factor"], value_parser = assignment)]
    replica_assignment: Option<Assignment>,

    /// A topic property; repeatable. Sizes and times may have a unit, as in retention.bytes=10G or retention.ms=7d.
    #[arg(short, long = "config", alias = "topic-config", value_name = "key=value", value_parser = size::property)]
    configs: Vec<(String, String)>,

    /// Validate the request without creating anything.
    #[arg(long, aliases = ["dry", "dry-run"])]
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
        let topics = self.names.all().into_iter().map(|name| NewTopic {
            name,
            partitions: self.partitions.unwrap_or(-1),
            replication_factor: self.replication_factor.unwrap_or(-1),
            configs: &self.configs,
        });
        let assignment = self.replica_assignment.as_ref().map_or(&[][..], |it| &it.0);
        let results =
            client.create_topics(&Vec::from_iter(topics), assignment, self.validate_only)?;
        let created = results
            .iter()
            .filter(|(_, result)| !self.validate_only && result.code.is_none());
        let created: Vec<&str> = created.map(|(name, _)| name.as_str()).collect();
        client.await_topics(&created, |topic| topic.is_some());
        let mut out = Out::new(connect.json);
        let mut failures = Vec::new();
        let mut done = Vec::new();
        for (name, result) in &results {
            let existed = result.code == ErrorCode::TOPIC_ALREADY_EXISTS;
            let fine = result.code.is_none() || existed && self.if_not_exists;
            if !fine {
                failures.push(refused(name, result));
                continue;
            }
            let result = &result.value;
            if out.json {
                done.push(json!({
                    "name": name,
                    "id": (!result.id.is_zero()).then(|| result.id.to_string()),
                    "created": !existed && !self.validate_only,
                    "partitions": known_json(result.partitions.into()),
                    "replication_factor": known_json(result.replication_factor.into()),
                }));
                continue;
            }
            out.line(match (existed, self.validate_only) {
                (true, _) => format!("'{name}' exists"),
                (false, true) => format!("'{name}' could be created"),
                (false, false) => format!(
                    "created '{name}': partitions {}, replicas {}, id {}",
                    known(result.partitions.into()),
                    known(result.replication_factor.into()),
                    result.id,
                ),
            })?;
        }
        out.conclude(|| json!({ "topics": done }), failures)
    }
}

/// Deletes topics and their records.
#[derive(Args)]
pub(super) struct Delete {
    #[command(flatten)]
    names: Names,

    /// Ignore topics that do not exist.
    #[arg(long)]
    if_exists: bool,

    #[command(flatten)]
    guard: Guard,
}

impl Delete {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut names = self.names.all();
        let mut client = Client::new(connect);
        let (protected, mut failures) = (self.guard.protected(&mut client)?, Vec::new());
        names.retain(|name| {
            let checked = protected.check(name);
            checked.map_err(|failure| failures.push(failure)).is_ok()
        });
        if names.is_empty() {
            return Out::new(connect.json).conclude(|| json!({ "topics": [] }), failures);
        }
        let doomed = Vec::from_iter(names.iter().map(AsRef::<str>::as_ref));
        announce(connect, |client| losses::of_deletion(client, &doomed));
        let results = client.delete_topics(&names)?;
        let deleted = results.iter().filter(|(_, result)| result.code.is_none());
        let (names, ids): (Vec<&str>, Vec<_>) =
            deleted.map(|(name, it)| (name.as_str(), it.value)).unzip();
        // A client may have created it again.
        client.await_topics(&names, |topic| {
            topic.is_none_or(|topic| !ids.contains(&topic.id))
        });
        let mut out = Out::new(connect.json);
        let mut done = Vec::new();
        for (name, result) in &results {
            let missing = result.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            let fine = result.code.is_none() || missing && self.if_exists;
            if !fine {
                failures.push(refused(name, result));
            } else if out.json {
                done.push(json!({ "name": name, "deleted": !missing }));
            } else if missing {
                out.line(format!("there is no '{name}'"))?;
            } else {
                out.line(format!("deleted '{name}'"))?;
            }
        }
        out.conclude(|| json!({ "topics": done }), failures)
    }
}

pub(super) fn refused<T>(topic: &str, result: &Outcome<T>) -> Failure {
    let subject = format!("topic '{topic}'");
    Failure::refused(&subject, result.code, result.message.as_deref())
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
