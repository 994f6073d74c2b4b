//! `topics offsets`: where the logs begin and end, or where a time lies in them.

use crate::client::{At, Client, Connect, OffsetAt};
use crate::failure::Failure;
use crate::output::{Out, Table};
use crate::time;
use clap::Args;
use millstream::sorted::SortedMap;
use millstream::sys::clock;
use millstream::types::Timestamp;
use serde_json::{Value, json};

/// Shows each partition's start and end offsets, or the offset for a timestamp.
#[derive(Args)]
pub(super) struct Offsets {
    /// The topics.
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,

    /// Only these partitions.
    #[arg(short, long, value_name = "NUMBER", value_delimiter = ',')]
    partition: Vec<i32>,

    /// Find the first record at or after this time: 2026-11-22T10:00:00Z, @1800000000000 (ms since 1970) or -2h (two
    /// hours ago); max-timestamp finds the record with the largest timestamp.
    #[arg(long, value_name = "TIME", value_parser = moment, allow_hyphen_values = true)]
    at: Option<At>,
}

impl Offsets {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let mut rows = Vec::new();
        for name in &self.topics {
            let mut topic = client.topic(name, false)?;
            let partitions: Vec<i32> = match self.partition.is_empty() {
                true => topic.partitions.iter().map(|it| it.index).collect(),
                false => self.partition.clone(),
            };
            let mut ask = |at: At| {
                let wanted: SortedMap<i32, At> = partitions.iter().map(|it| (*it, at)).collect();
                client.offsets(&mut topic, &wanted, false)
            };
            match self.at {
                Some(at) => {
                    let found = ask(at)?;
                    rows.extend(found.into_iter().map(|(index, it)| (name, index, it, None)));
                }
                None => {
                    let ends = ask(At::Latest)?;
                    let starts = ask(At::Earliest)?;
                    let both = starts
                        .into_iter()
                        .map(|(index, start)| (name, index, start, Some(ends[&index])));
                    rows.extend(both);
                }
            }
        }
        let mut out = Out::new(connect.json);
        match out.json {
            true => {
                let rows: Vec<Value> = rows.iter().map(json_row).collect();
                out.document(&json!({ "offsets": rows }))?;
            }
            false => out.table(&table(&rows, self.at.is_some()))?,
        }
        out.flush()
    }
}

/// Topic, partition, the offset asked for or the start, and the end unless a time was asked for.
type Row<'a> = (&'a String, i32, OffsetAt, Option<OffsetAt>);

fn table(rows: &[Row<'_>], at: bool) -> Table {
    let number = |it: &OffsetAt| {
        it.offset
            .map_or("none".to_owned(), |offset| offset.to_string())
    };
    let table = Table::of(rows)
        .column("TOPIC", |(topic, ..)| topic)
        .column(">PARTITION", |(_, index, ..)| index);
    let table = match at {
        true => table
            .column(">OFFSET", |(.., found, _)| number(found))
            .column("TIMESTAMP", |(.., found, _)| {
                time::format(found.timestamp.unwrap_or(Timestamp::NONE))
            }),
        false => table
            .column(">START", |(.., start, _)| number(start))
            .optional(">END", |(.., end)| end.as_ref().map(number))
            .optional(">OFFSETS", |&(.., start, end)| {
                Some(end?.offset?.0 - start.offset?.0)
            }),
    };
    table.build()
}

fn json_row((topic, index, first, end): &Row<'_>) -> Value {
    let offset = |it: &OffsetAt| it.offset.map(|offset| offset.0);
    match end {
        None => json!({
            "topic": topic,
            "partition": index,
            "offset": offset(first),
            "timestamp": first.timestamp.map(|timestamp| timestamp.0),
        }),
        Some(end) => json!({
            "topic": topic,
            "partition": index,
            "start": offset(first),
            "end": offset(end),
        }),
    }
}

fn moment(text: &str) -> Result<At, String> {
    match text {
        "max-timestamp" => return Ok(At::MaxTimestamp),
        "earliest" => return Ok(At::Earliest),
        "latest" => return Ok(At::Latest),
        _ => {}
    }
    time::parse(text, clock().wall)
        .map(At::Time)
        .ok_or_else(|| "not a time such as 2026-11-22T10:00:00Z, @1800000000000 or -2h".into())
}
