//! `txns list` and `txns describe`.

use super::coordinators;
use super::partitions::open_transactions;
use crate::client::{At, Client, Connect};
use crate::failure::Failure;
use crate::groups::{parts_json, parts_text};
use crate::output::{Out, Table, known_json};
use crate::time;
use clap::{ArgGroup, Args};
use millstream_client::internal::{OPEN_STATES, Transaction, TransactionFilter};
use millstream_doctor::internal::OpenTransaction;
use serde_json::{Value, json};

/// Lists the transactional ids of all brokers.
#[derive(Args)]
pub(super) struct List {
    /// Only ids in one of these states: Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit, CompleteAbort.
    #[arg(long, value_name = "STATE,...", value_delimiter = ',')]
    state: Vec<String>,

    /// Only ids that have one of these producer ids.
    #[arg(long, value_name = "ID,...", value_delimiter = ',')]
    producer_id: Vec<i64>,

    /// Only transactions that have been open for longer than this, such as 30s or 5m.
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    older_than: Option<i64>,

    /// Only ids that match this regular expression as a whole.
    #[arg(long, value_name = "REGEX")]
    pattern: Option<String>,
}

/// Describes transactional ids, or the open transactions that block a topic's read_committed consumers.
#[derive(Args)]
#[command(group(ArgGroup::new("subject").required(true).args(["ids", "topic", "all_topics"])))]
pub(super) struct Describe {
    /// The transactional ids.
    #[arg(value_name = "TRANSACTIONAL-ID")]
    ids: Vec<String>,

    /// Show the open transactions in each partition of these topics.
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    topic: Vec<String>,

    /// Show the open transactions of all topics, internal ones included.
    #[arg(long)]
    all_topics: bool,
}

impl List {
    pub(super) fn run(mut self, connect: &Connect) -> Result<(), Failure> {
        if self.older_than.is_some() && self.state.is_empty() {
            // The duration filter alone also matches transactions that have ended.
            self.state = OPEN_STATES.map(String::from).into();
        }
        let states: Vec<&str> = self.state.iter().map(String::as_str).collect();
        let filters = TransactionFilter {
            states: &states,
            producer_ids: &self.producer_id,
            older_than_ms: self.older_than,
            pattern: self.pattern.as_deref(),
        };
        let transactions = coordinators::list(&mut Client::new(connect), &filters)?;
        print_transactions(&transactions, false, Out::new(connect.json))
    }
}

impl Describe {
    pub(super) fn run(mut self, connect: &Connect) -> Result<(), Failure> {
        let (mut client, out) = (Client::new(connect), Out::new(connect.json));
        if !self.ids.is_empty() {
            let described = self
                .ids
                .iter()
                .map(|id| coordinators::describe(&mut client, id));
            return print_transactions(&described.collect::<Result<Vec<_>, _>>()?, true, out);
        }
        if self.all_topics {
            self.topic = client
                .topics(None, false)?
                .into_iter()
                .map(|topic| topic.name)
                .collect();
        }
        let mut rows = Vec::new();
        for name in &self.topic {
            let open = open_transactions(&mut client, name, None)?;
            if open.is_empty() {
                continue;
            }
            let wanted = open
                .iter()
                .map(|open| (open.partition, At::Latest))
                .collect();
            let mut topic = client.topic(name, false)?;
            let ends = client.offsets(&mut topic, &wanted, false)?;
            rows.extend(open.into_iter().map(|open| {
                let end = ends[&open.partition].offset.map_or(0, |end| end.0);
                let blocked = (end - open.producer.current_txn_start_offset).max(0);
                (open, blocked)
            }));
        }
        print_open(&rows, out)
    }
}

fn print_transactions(
    transactions: &[Transaction],
    is_detailed: bool,
    mut out: Out,
) -> Result<(), Failure> {
    if out.json {
        let transactions = transactions.iter().map(|transaction| {
            json!({
                "transactional_id": transaction.id,
                "state": transaction.state,
                "producer_id": transaction.producer_id,
                "producer_epoch": transaction.producer_epoch,
                "coordinator": transaction.coordinator.0,
                "open_since_ms": transaction.open_since().map(|since| since.0),
                "timeout_ms": transaction.timeout_ms,
                "partitions": parts_json(&transaction.partitions),
            })
        });
        out.document(&json!({ "transactions": transactions.collect::<Value>() }))?;
        return out.flush();
    }
    let mut table = Table::of(transactions)
        .column("TRANSACTIONAL-ID", |it| &it.id)
        .column("STATE", |it| &it.state)
        .column(">PRODUCER", |it| it.producer_id)
        .column(">COORDINATOR", |it| it.coordinator)
        .optional("OPEN-SINCE", |it| it.open_since().map(time::format));
    if is_detailed {
        table = table
            .column(">EPOCH", |it| it.producer_epoch)
            .column(">TIMEOUT-MS", |it| it.timeout_ms)
            .column("PARTITIONS", |it| parts_text(&it.partitions));
    }
    out.table(&table.build())?;
    out.flush()
}

/// Each transaction comes with the number of offsets from its start to the high watermark.
fn print_open(rows: &[(OpenTransaction, i64)], mut out: Out) -> Result<(), Failure> {
    if out.json {
        let rows = rows.iter().map(|(open, blocked)| {
            json!({
                "topic": open.topic,
                "partition": open.partition,
                "start_offset": open.producer.current_txn_start_offset,
                "blocked_offsets": blocked,
                "transactional_id": open.owner.as_ref().map(|owner| &owner.id),
                "producer_id": open.producer.producer_id,
                "producer_epoch": open.producer.producer_epoch,
                "state": open.state(),
                "open_since_ms": known_json(open.since().0),
            })
        });
        out.document(&json!({ "open_transactions": rows.collect::<Value>() }))?;
        return out.flush();
    }
    let table = Table::of(rows)
        .column("TOPIC", |(open, _)| &open.topic)
        .column(">PARTITION", |(open, _)| open.partition)
        .column(">START-OFFSET", |(open, _)| {
            open.producer.current_txn_start_offset
        })
        .column(">BLOCKED", |(_, blocked)| blocked)
        .optional("TRANSACTIONAL-ID", |(open, _)| {
            open.owner.as_ref().map(|owner| &owner.id)
        })
        .column(">PRODUCER", |(open, _)| open.producer.producer_id)
        .column("STATE", |(open, _)| open.state())
        .column("OPEN-SINCE", |(open, _)| time::format(open.since()))
        .build();
    out.table(&table)?;
    out.flush()
}

fn duration_ms(text: &str) -> Result<i64, &'static str> {
    time::duration_ms(text).ok_or("expected a duration such as 30s, 5m or 1h30m")
}
