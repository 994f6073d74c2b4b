//! `cluster replicas`: how far each replica has come.

use super::lag::{Lag, Lags};
use super::survey::{Patience, Survey};
use crate::client::{Client, Connect, Snapshot, unknown};
use crate::failure::Failure;
use crate::output::{Out, Table, known, known_json, seconds};
use clap::Args;
use millstream::types::NodeId;
use millstream::wire::ErrorCode;
use millstream_client::internal::{
    PartitionOffsets, PartitionState, ReplicaOffset, group_by_topic,
};
use serde_json::{Value, json};

/// Shows each replica's ISR state, log end and lag, as its leader sees them.
#[derive(Args)]
#[command(after_help = "Columns:\n\
    \x20 LAST-STABLE      read_committed consumers read up to here; an open transaction holds it back\n\
    \x20 HIGH-WATERMARK   other consumers read up to here; the slowest in-sync replica holds it back\n\
    \x20 LOG-END          the offset of the replica's next record\n\
    \x20 LAG, LAG-BYTES   what the replica lacks of the leader's log\n\
    \x20 LAG-SECONDS      the age of the first committed record that it lacks\n\
    \x20 CAUGHT-UP        when it last had the leader's whole log; Apache Kafka does not report this\n\n\
    A dash is unknown. A leader that does not respond within a tenth of --timeout is skipped.")]
pub(super) struct Replicas {
    /// The topics; all of them if none is named.
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,

    /// Only replicas that lag or whose lag is unknown.
    #[arg(long)]
    behind: bool,
}

/// A replica.
struct Row<'a> {
    topic: &'a str,
    partition: &'a PartitionState,
    broker: i32,
    offsets: Option<&'a PartitionOffsets>,
    lag: Lag,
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
        let mut survey = Survey::new(&mut client, &snapshot, Patience::Short);
        let offsets = survey.offsets(&snapshot, Patience::Full);
        if survey.patience == Patience::Short {
            survey.patience = Patience::Minimal;
        }
        let lags = Lags::measure(survey, &mut snapshot, &offsets)?;
        let mut rows = Vec::new();
        for (topic, partition) in snapshot.partitions() {
            let part = topic.part(partition.index);
            rows.extend(partition.replicas.iter().map(|&broker| Row {
                topic: &topic.name,
                partition,
                broker,
                offsets: offsets.get(&part),
                lag: lags.get(&(part.clone(), NodeId(broker))),
            }));
        }
        rows.retain(|row| !self.behind || row.lag.records != Some(0));
        let mut out = Out::new(connect.json);
        if out.json {
            let documents: Vec<Value> = rows.iter().map(Row::document).collect();
            out.document(&json!({ "replicas": documents }))?;
        } else {
            out.table(&table(&rows))?;
        }
        out.flush()
    }
}

fn table(rows: &[Row<'_>]) -> Table {
    let topics = group_by_topic(rows, |row| row.topic);
    Table::of(topics.into_iter().flat_map(|topic| topic.partitions))
        .column("TOPIC", |row| row.topic)
        .column(">PARTITION", |row| row.partition.index)
        .column(">BROKER", |row| row.broker)
        .column("STATE", Row::state)
        .optional(">LAG", |row| row.lag.records)
        .optional(">LAG-BYTES", |row| row.lag.bytes)
        .optional(">LAG-SECONDS", |row| row.lag.ms.map(seconds))
        .optional(">LAST-STABLE", |row| {
            Some(known(row.offsets?.last_stable_offset))
        })
        .optional(">HIGH-WATERMARK", |row| {
            Some(known(row.offsets?.high_watermark))
        })
        .optional(">LOG-END", |row| row.replica()?.log_end_offset)
        .optional("CAUGHT-UP", Row::caught_up)
        .build()
}

impl Row<'_> {
    fn replica(&self) -> Option<&ReplicaOffset> {
        self.offsets?.replica(self.broker)
    }

    fn state(&self) -> &'static str {
        if self.partition.leader == Some(NodeId(self.broker)) {
            "leader"
        } else if self.partition.offline.contains(&self.broker) {
            "offline"
        } else if self.partition.in_sync.contains(&self.broker) {
            "in sync"
        } else {
            "out of sync"
        }
    }

    fn caught_up(&self) -> Option<String> {
        Some(match self.replica()?.lag_ms? {
            0 => "now".to_owned(),
            ms => format!("{} s ago", seconds(ms)),
        })
    }

    fn document(&self) -> Value {
        let (offsets, replica) = (self.offsets, self.replica());
        json!({
            "topic": self.topic,
            "partition": self.partition.index,
            "broker": self.broker,
            "state": self.state(),
            "lag": self.lag.records,
            "lag_bytes": self.lag.bytes,
            "lag_seconds": self.lag.seconds(),
            "last_stable_offset": offsets.map(|it| known_json(it.last_stable_offset)),
            "high_watermark": offsets.map(|it| known_json(it.high_watermark)),
            "leader_log_end_offset": offsets.map(|it| it.log_end_offset),
            "log_end_offset": replica.and_then(|it| it.log_end_offset),
            "ms_since_caught_up": replica.and_then(|it| it.lag_ms),
        })
    }
}
