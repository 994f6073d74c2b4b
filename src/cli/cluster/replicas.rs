//! `cluster replicas`: how far each replica has come.

use super::lag::Lags;
use crate::client::{Client, Connect, Snapshot, unknown};
use crate::failure::Failure;
use crate::output::{Out, Table, or_none, seconds};
use clap::Args;
use millstream::types::NodeId;
use millstream::wire::ErrorCode;
use serde_json::{Value, json};

/// Shows each replica's ISR state and its lag behind the leader.
#[derive(Args)]
pub(super) struct Replicas {
    /// The topics; all of them if none is named.
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,

    /// Only replicas that lag or whose lag is unknown.
    #[arg(long)]
    behind: bool,
}

impl Replicas {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let names: Vec<&str> = self.topics.iter().map(String::as_str).collect();
        let names = (!names.is_empty()).then_some(&names[..]);
        let exists = |code| code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let mut snapshot = Snapshot::new(&mut client, names, exists)?;
        if let Some(name) = snapshot.topic_errors.keys().next() {
            return Err(unknown(name));
        }
        let lags = Lags::of(&mut client, &mut snapshot)?;
        let mut out = Out::new(connect.json);
        let mut documents: Vec<Value> = Vec::new();
        let mut table = Table::new(&[
            "TOPIC",
            ">PARTITION",
            ">BROKER",
            "STATE",
            ">LAG",
            ">LAG-BYTES",
            ">LAG-SECONDS",
        ]);
        for (topic, partition) in snapshot.partitions() {
            for id in &partition.replicas {
                let replica = ((topic.name.clone(), partition.index), NodeId(*id));
                let lag = lags.get(&replica);
                if self.behind && lag.records == Some(0) {
                    continue;
                }
                let state = match partition.leader == Some(NodeId(*id)) {
                    true => "leader",
                    false if partition.offline.contains(id) => "offline",
                    false if partition.in_sync.contains(id) => "in sync",
                    false => "out of sync",
                };
                if out.json {
                    documents.push(json!({
                        "topic": topic.name,
                        "partition": partition.index,
                        "broker": id,
                        "state": state,
                        "lag": lag.records,
                        "lag_bytes": lag.bytes,
                        "lag_seconds": lag.seconds(),
                    }));
                    continue;
                }
                table.row([
                    topic.name.clone(),
                    partition.index.to_string(),
                    id.to_string(),
                    state.to_owned(),
                    or_none(lag.records),
                    or_none(lag.bytes),
                    or_none(lag.ms.map(seconds)),
                ]);
            }
        }
        match out.json {
            true => out.document(&json!({ "replicas": documents }))?,
            false => out.table(&table)?,
        }
        out.flush()
    }
}
