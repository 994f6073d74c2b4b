//! `cluster log-dirs`: what lies in each broker's log directories.

use super::dir_moves::MoveReplicas;
use super::give_up::GiveUp;
use crate::client::{Client, Connect, Parts, To, accepted};
use crate::failure::{Failure, warn};
use crate::output::{Out, Table, known, known_json, or_none};
use clap::{Args, Subcommand};
use millstream::types::NodeId;
use millstream::wire::ErrorCode;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Shows the log directories of the brokers, with the sizes of the partitions in them, or moves replicas between them.
#[derive(Args)]
pub(super) struct LogDirs {
    /// Only these brokers.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    broker: Vec<i32>,

    /// Only these topics.
    #[arg(short, long, value_name = "TOPIC", value_delimiter = ',')]
    topic: Vec<String>,

    /// List each partition, not only the totals.
    #[arg(short, long)]
    partitions: bool,

    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    Move(MoveReplicas),
    GiveUp(GiveUp),
}

impl LogDirs {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let has_options = !self.broker.is_empty() || !self.topic.is_empty() || self.partitions;
        match self.command {
            Some(Command::Move(_)) if has_options => {
                return Err(Failure::new("the options of a move belong after `move`"));
            }
            Some(Command::GiveUp(_)) if has_options => {
                return Err(Failure::new("the options belong after `give-up`"));
            }
            Some(Command::Move(replicas)) => return replicas.run(connect),
            Some(Command::GiveUp(directories)) => return directories.run(connect),
            None => {}
        }
        let mut client = Client::new(connect);
        let brokers: Vec<NodeId> = match self.broker.is_empty() {
            true => live_brokers(&mut client)?,
            false => self.broker.iter().map(|id| NodeId(*id)).collect(),
        };
        let mut parts = Parts::new();
        for name in &self.topic {
            parts.insert(name.clone(), client.topic(name, false)?.indexes().collect());
        }
        let parts = (!parts.is_empty()).then_some(&parts);
        let mut directories = Table::new(&[
            ">BROKER",
            "DIRECTORY",
            "STATE",
            ">PARTITIONS",
            ">BYTES",
            ">DISK BYTES",
            ">FREE BYTES",
        ]);
        let mut partitions = Table::new(&[
            ">BROKER",
            "DIRECTORY",
            "TOPIC",
            ">PARTITION",
            ">BYTES",
            ">LAG",
        ]);
        let mut documents: Vec<Value> = Vec::new();
        let (has_several, mut first_failure) = (brokers.len() > 1, None);
        for broker in brokers {
            let mut describe = || -> Result<_, Failure> {
                let described = client.describe_log_dirs(To::Node(broker), parts)?;
                let described = accepted(described, &format!("broker {broker}"))?;
                Ok((described, symptoms(&mut client, broker)?))
            };
            let (described, symptoms) = match describe() {
                Ok(described) => described,
                Err(error) if has_several => {
                    warn(format!(
                        "the log directories of broker {broker} are not shown"
                    ));
                    first_failure.get_or_insert(error);
                    continue;
                }
                Err(error) => return Err(error),
            };
            for directory in described {
                let mut held: Vec<_> = directory
                    .replicas
                    .iter()
                    .flat_map(|(name, replicas)| replicas.iter().map(move |it| (name, it)))
                    .collect();
                held.sort_by_key(|(name, it)| (name.to_string(), it.partition_index));
                let bytes: i64 = held.iter().map(|(_, it)| it.partition_size).sum();
                let symptom = symptoms.get(&directory.path).map(String::as_str);
                let state = state_of(directory.error, symptom, directory.is_cordoned);
                directories.row([
                    broker.to_string(),
                    directory.path.clone(),
                    state.to_owned(),
                    held.len().to_string(),
                    bytes.to_string(),
                    known(directory.total_bytes),
                    known(directory.usable_bytes),
                ]);
                for (name, it) in &held {
                    let future = if it.is_future_key { " (future)" } else { "" };
                    // A broker reports no lag for a current replica, however far a stalled one has fallen behind.
                    let is_lag_known = it.is_future_key || state != "stalled";
                    partitions.row([
                        broker.to_string(),
                        directory.path.clone(),
                        name.to_string(),
                        format!("{}{future}", it.partition_index),
                        it.partition_size.to_string(),
                        or_none(is_lag_known.then_some(it.offset_lag)),
                    ]);
                }
                let held = held.iter().map(|(name, it)| {
                    json!({
                        "topic": name,
                        "partition": it.partition_index,
                        "bytes": it.partition_size,
                        "offset_lag": it.offset_lag,
                        "future": it.is_future_key,
                    })
                });
                documents.push(json!({
                    "broker": broker.0,
                    "directory": directory.path,
                    "state": state,
                    "bytes": bytes,
                    "total_bytes": known_json(directory.total_bytes),
                    "usable_bytes": known_json(directory.usable_bytes),
                    "partitions": held.collect::<Vec<Value>>(),
                }));
            }
        }
        let mut out = Out::new(connect.json);
        match (out.json, self.partitions) {
            (true, _) => out.document(&json!({ "log_dirs": documents }))?,
            (false, true) => out.table(&partitions)?,
            (false, false) => out.table(&directories)?,
        }
        out.flush()?;
        first_failure.map_or(Ok(()), Err)
    }
}

fn state_of(error: ErrorCode, symptom: Option<&str>, is_cordoned: bool) -> &str {
    match (error, symptom) {
        (ErrorCode::NONE, Some(symptom)) => symptom,
        (ErrorCode::NONE, None) if is_cordoned => "cordoned",
        (ErrorCode::NONE, None) => "ok",
        (ErrorCode::KAFKA_STORAGE_ERROR, _) => "offline",
        (code, _) => code.name(),
    }
}

/// `stalled` or `full`, by the path of each directory that cannot be written. DescribeLogDirs has no error for that.
pub(super) fn symptoms(
    client: &mut Client,
    broker: NodeId,
) -> Result<BTreeMap<String, String>, Failure> {
    let health = client.reported_health(broker, false).unwrap_or_default();
    let mut found = BTreeMap::new();
    for state in ["full", "stalled"] {
        let mut parts = Parts::new();
        for replica in health.sick.iter().filter(|it| it.state == state) {
            let indexes = parts.entry(replica.topic.clone()).or_default();
            indexes.push(replica.partition);
        }
        if parts.is_empty() {
            continue;
        }
        let described = client.describe_log_dirs(To::Node(broker), Some(&parts))?;
        for directory in accepted(described, &format!("broker {broker}"))? {
            if directory.sizes().next().is_some() {
                found.insert(directory.path.clone(), state.to_owned());
            }
        }
    }
    let stalled = health.stalled_log_dirs.into_iter();
    found.extend(stalled.map(|path| (path, "stalled".to_owned())));
    Ok(found)
}

/// The live brokers. Warns of the others that have replicas.
fn live_brokers(client: &mut Client) -> Result<Vec<NodeId>, Failure> {
    let snapshot = client.snapshot()?;
    let assigned = snapshot.replica_counts().into_keys();
    for id in assigned.filter(|id| !snapshot.brokers.contains_key(&NodeId(*id))) {
        warn(format!(
            "broker {id} is down: its log directories are not shown"
        ));
    }
    Ok(snapshot.brokers.into_keys().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_directory_is_listed_as_such_unless_it_is_offline() {
        for (error, symptom, is_cordoned, expected) in [
            (ErrorCode::NONE, None, false, "ok"),
            (ErrorCode::NONE, None, true, "cordoned"),
            (ErrorCode::NONE, Some("stalled"), false, "stalled"),
            (ErrorCode::NONE, Some("stalled"), true, "stalled"),
            (
                ErrorCode::KAFKA_STORAGE_ERROR,
                Some("stalled"),
                false,
                "offline",
            ),
        ] {
            assert_eq!(state_of(error, symptom, is_cordoned), expected);
        }
    }
}
