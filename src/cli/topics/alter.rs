//! `topics alter` and `topics delete-records`.

use super::change::refused;
use super::guard::Guard;
use super::losses::announce;
use crate::client::{At, Client, Connect, Partitions, To, group_by, is_stale};
use crate::failure::Failure;
use crate::output::{Out, Table, counted};
use clap::Args;
use millstream::sorted::SortedMap;
use millstream::types::Offset;
use millstream::wire::ErrorCode;
use millstream_client::internal::InternalTopic;
use millstream_doctor::internal::losses;
use serde_json::{Value, json};

/// Adds partitions to topics, which can change the partition that a key maps to.
#[derive(Args)]
pub(super) struct Alter {
    /// The topics.
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,

    /// The new total number of partitions.
    #[arg(short, long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,

    /// Validate the request without changing anything.
    #[arg(long)]
    validate_only: bool,
}

impl Alter {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let results =
            client.create_partitions(&self.topics, self.partitions, self.validate_only)?;
        let altered = results
            .iter()
            .filter(|(_, result)| !self.validate_only && result.code.is_none());
        let altered: Vec<&str> = altered.map(|(name, _)| name.as_str()).collect();
        client.await_topics(&altered, |topic| {
            topic.is_some_and(|topic| topic.partitions.len() >= self.partitions as usize)
        });
        let mut out = Out::new(connect.json);
        let mut failures = Vec::new();
        let mut done = Vec::new();
        for (name, result) in &results {
            let is_fixed =
                InternalTopic::named(name).is_some_and(|it| it != InternalTopic::Schemas);
            if result.code == ErrorCode::INVALID_PARTITIONS && is_fixed {
                let advice = "an internal topic keeps the partition count that it was created with";
                failures.push(refused(name, result).advise(advice));
            } else if !result.code.is_none() {
                failures.push(refused(name, result));
            } else if out.json {
                done.push(json!({
                    "name": name,
                    "partitions": self.partitions,
                    "altered": !self.validate_only,
                }));
            } else {
                let verb = if self.validate_only {
                    "could have"
                } else {
                    "has"
                };
                let partitions = counted(self.partitions as usize, "partition");
                out.line(format!("'{name}' {verb} {partitions}"))?;
            }
        }
        out.conclude(|| json!({ "topics": done }), failures)
    }
}

/// Deletes the records before an offset, which becomes the log start offset.
#[derive(Args)]
pub(super) struct DeleteRecords {
    /// The topic.
    topic: String,

    /// The first offset to keep, or `end` to keep none.
    #[arg(long, value_name = "OFFSET", value_parser = before)]
    before: Before,

    /// Only these partitions.
    #[arg(short, long, value_name = "NUMBER", value_delimiter = ',')]
    partition: Vec<i32>,

    #[command(flatten)]
    guard: Guard,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Before {
    Offset(Offset),
    End,
}

impl DeleteRecords {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        self.guard.protected(&mut client)?.check(&self.topic)?;
        let mut topic = client.topic(&self.topic, false)?;
        let mut left: Vec<i32> = match self.partition.is_empty() {
            true => topic.partitions.iter().map(|it| it.index).collect(),
            false => self.partition.clone(),
        };
        let before = match self.before {
            Before::Offset(offset) => Some(offset),
            Before::End => None,
        };
        announce(connect, |client| {
            losses::of_truncation(client, (&topic, &left), before)
        });
        let mut starts = SortedMap::new();
        let mut attempts = 0;
        while !left.is_empty() {
            let led = left.iter().map(|&index| Ok((topic.leader(index)?, index)));
            for (leader, partitions) in group_by(led.collect::<Result<Vec<_>, Failure>>()?) {
                let to = To::Node(leader);
                for (index, start) in client.delete_records(to, &self.topic, &partitions, before)? {
                    if start.code.is_none() {
                        starts.insert(index, start.value.0);
                        left.retain(|it| *it != index);
                    } else if !is_stale(start.code) || attempts == ATTEMPTS_MAX {
                        let subject = format!("'{}' partition {index}", self.topic);
                        return Err(Failure::refused(&subject, start.code, None));
                    }
                }
            }
            attempts += 1;
            if !left.is_empty() {
                if attempts > ATTEMPTS_MAX {
                    return Err(Failure::new("the broker left partitions out of its answer"));
                }
                topic = client.topic_again(&self.topic)?;
            }
        }
        let ends = {
            let wanted = starts.keys().map(|index| (*index, At::Latest)).collect();
            client.offsets(&mut topic, &wanted, false)?
        };
        let end = |index: &i32| ends[index].offset.map_or(-1, |offset| offset.0);
        let mut out = Out::new(connect.json);
        if out.json {
            let partitions: Vec<Value> = starts
                .iter()
                .map(|(index, start)| json!({ "partition": index, "start": start, "end": end(index) }))
                .collect();
            out.document(&json!({ "topic": self.topic, "partitions": partitions }))?;
            return out.flush();
        }
        let table = Table::of(&starts)
            .column("TOPIC", |_| &self.topic)
            .column(">PARTITION", |(index, _)| index)
            .column(">START", |(_, start)| start)
            .column(">END", |(index, _)| end(index))
            .build();
        out.table(&table)?;
        out.flush()
    }
}

/// How often leaders that have moved are looked for, 100 ms apart.
const ATTEMPTS_MAX: u32 = 50;

fn before(text: &str) -> Result<Before, String> {
    match text {
        "end" | "latest" => Ok(Before::End),
        _ => text
            .parse()
            .ok()
            .filter(|offset: &i64| *offset >= 0)
            .map(|offset| Before::Offset(Offset(offset)))
            .ok_or_else(|| "neither an offset nor end".into()),
    }
}
