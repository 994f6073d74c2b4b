//! `millstream produce`: records from lines of a file or of standard input.
//!
//! Lines are sent when a batch is full or when the next line has not come yet: a pipe that trickles is
//! sent at once, a file in large batches.

mod encode;
mod input;
mod json;
mod key;
mod key_hash;
mod partition_of;
mod partitioner;
mod raw_json;
mod receipts;
mod send;

pub use partition_of::PartitionOf;

use super::client::{Client, Connect, Partitions};
use super::consume::schemas::SchemaOptions;
use super::failure::{Failure, warn};
use super::output::{Out, plural};
use super::{key_value, text};
use clap::{Args, ValueEnum};
use encode::{Encoding, refuse_decoded};
use input::{Ends, Lines, NewRecord, Next, Syntax};
use millstream::batch::Codec;
use millstream::sys::{clock, random_bytes};
use millstream_schemas::{Format, Side};
use partitioner::{Chooser, Partitioner};
use receipts::Receipts;
use send::{Rules, Sender};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{Read, stdin};
use std::path::PathBuf;

const BATCH_BYTES_DEFAULT: u32 = 512 * 1024;

/// The lines of an input that comes in these parts.
pub fn lines_of(parts: Vec<Vec<u8>>, delimiter: Option<&[u8]>) -> Result<Vec<Vec<u8>>, String> {
    /// Gives its parts one read at a time, or what there is room for.
    struct Parts(VecDeque<Vec<u8>>);

    impl Read for Parts {
        fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
            let Some(mut part) = self.0.pop_front() else {
                return Ok(0);
            };
            let count = part.len().min(into.len());
            let rest = part.split_off(count);
            into[..count].copy_from_slice(&part);
            if !rest.is_empty() {
                self.0.push_front(rest);
            }
            Ok(count)
        }
    }

    let parts = parts.into_iter().filter(|part| !part.is_empty());
    let parts = Parts(parts.collect());
    let ends = delimiter.map_or(Ends::Never, |it| Ends::At(it.to_vec()));
    let mut lines = Lines::new(Box::new(parts), ends, false);
    let mut found = Vec::new();
    loop {
        match lines.next() {
            Next::Line(line) => found.push(line),
            Next::Wait => lines.fill().map_err(|failure| failure.to_string())?,
            Next::End => return Ok(found),
        }
    }
}

/// What a line is: a JSON object, or headers, a key up to a colon and a value.
pub fn record_of(line: &[u8], json: bool) -> Result<(), String> {
    let syntax = Syntax {
        key_separator: Some(b":".to_vec()),
        headers: true,
        null: Some(b"NULL".to_vec()),
        json,
    };
    syntax.record(line).map(|_| ())
}

/// Produces each line of the input as a record.
#[derive(Args)]
pub struct Produce {
    #[command(flatten)]
    connect: Connect,

    /// The topic.
    #[arg(value_name = "TOPIC", required_unless_present = "named_topic")]
    topic: Option<String>,

    /// Kafka's spelling of the topic.
    #[arg(
        long = "topic",
        hide = true,
        value_name = "TOPIC",
        conflicts_with = "topic"
    )]
    named_topic: Option<String>,

    /// The file to read; standard input if not given.
    file: Option<PathBuf>,

    /// The input format: text, or one JSON object per line as printed by `consume --json`, kcat -J, kaf, rpk and
    /// kafkactl.
    #[arg(long, value_enum, default_value = "text")]
    input: Input,

    /// The record delimiter, by default \n or \r\n; escapes such as \t, \0 and \xNN work. With this option the input is
    /// kept byte for byte, including a byte order mark.
    #[arg(short, long, value_name = "TEXT", value_parser = text::separator)]
    delimiter: Option<Bytes>,

    /// Send the whole input as one record, byte for byte.
    #[arg(long, conflicts_with = "delimiter")]
    whole: bool,

    /// The text between key and value; a line without it has no key.
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = text::separator)]
    key_separator: Option<Bytes>,

    /// The key of all records.
    #[arg(short, long, value_name = "KEY", conflicts_with = "key_separator")]
    key: Option<String>,

    /// Each line begins with headers: name:value,name:value and a tab.
    #[arg(long)]
    headers: bool,

    /// A header for all records; repeatable.
    #[arg(short = 'H', long = "header", value_name = "name=value", value_parser = key_value)]
    header: Vec<(String, String)>,

    /// Send a key or value that equals this text as null. A null value is a tombstone, which deletes its key from a
    /// compacted topic.
    #[arg(long, value_name = "TEXT", value_parser = text::unescape)]
    null: Option<Bytes>,

    /// The compression codec [default: compression.type of --command-config, or none].
    #[arg(short = 'z', long, aliases = ["compression", "compression-codec"], value_enum)]
    codec: Option<CodecName>,

    /// The required acknowledgements: all in-sync replicas (all), the leader (1), or none (0) [default: acks of
    /// --command-config, or all].
    #[arg(
        long,
        alias = "request-required-acks",
        value_enum,
        allow_negative_numbers = true
    )]
    acks: Option<AcksName>,

    /// Send all records to this partition, regardless of their keys.
    #[arg(short, long, value_name = "NUMBER", conflicts_with = "partitioner")]
    partition: Option<i32>,

    /// The partitioner, which also overrides the partitions of JSON input [default: murmur2].
    #[arg(long, value_enum)]
    partitioner: Option<Partitioner>,

    /// The batch size before compression [default: batch.size of --command-config, or 524288].
    #[arg(long, alias = "batch-size", value_name = "BYTES", value_parser = crate::size::bytes::<u32>)]
    batch_bytes: Option<u32>,

    /// Disable idempotence, so that retries may write duplicates; implied by --acks 1 and --acks 0.
    #[arg(long)]
    no_idempotence: bool,

    /// Print the partition, offset and key of each record once it is acknowledged, in the order of the input. With
    /// --json, these lines replace the summary.
    #[arg(long)]
    print_offsets: bool,

    /// Do not print the summary.
    #[arg(short, long)]
    quiet: bool,

    /// With --input json: encode keys and values by the key_schema_id and value_schema_id of each line, as printed by
    /// `consume --decode --json`.
    #[arg(long, help_heading = "Schemas")]
    encode: bool,

    #[command(flatten)]
    schemas: SchemaOptions,
}

/// What clap makes of text with escapes; an alias, or it would look for several values.
type Bytes = std::vec::Vec<u8>;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Input {
    Text,
    Json,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum CodecName {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum AcksName {
    #[value(name = "0")]
    Nobody,
    #[value(name = "1")]
    Leader,
    #[value(name = "all", alias = "-1")]
    All,
}

impl Produce {
    pub fn run(self) -> Result<(), Failure> {
        let source: Box<dyn Read> = match &self.file {
            None => Box::new(stdin().lock()),
            Some(path) => Box::new(
                File::open(path)
                    .map_err(|error| Failure::new(format!("{}: {error}", path.display())))?,
            ),
        };
        let rules = self.rules();
        let mut encoding = self.encoding()?;
        let mut client = Client::new(&self.connect);
        let topic = client.topic(self.topic(), true)?;
        if let Some(partition) = self.partition {
            topic.partition(partition)?;
        }
        let partitions = topic.partitions.len() as u32;
        let seed = u64::from_le_bytes(random_bytes());
        let mut chooser = Chooser::new(
            self.partitioner.unwrap_or(Partitioner::Murmur2),
            partitions,
            seed,
        );
        let mut sender = Sender::new(client, topic, rules)?;
        sender.receipts =
            (self.print_offsets).then(|| Receipts::new(self.topic(), self.connect.json));
        let ends = match &self.delimiter {
            _ if self.whole => Ends::Never,
            Some(delimiter) => Ends::At(delimiter.clone()),
            None => Ends::Lines,
        };
        let mut lines = Lines::new(source, ends, self.input == Input::Json);
        let result = self.pump(&mut lines, &mut sender, &mut chooser, &mut encoding);
        if result.is_ok() || !sender.producer.written().is_empty() {
            self.conclude(&sender)?;
        }
        result
    }

    /// Sends line by line until the end.
    fn pump(
        &self,
        lines: &mut Lines,
        sender: &mut Sender,
        chooser: &mut Chooser,
        encoding: &mut Option<Encoding>,
    ) -> Result<(), Failure> {
        let syntax = self.syntax();
        let mut number: u64 = 0;
        loop {
            let line = match lines.next() {
                Next::Line(line) => line,
                Next::Wait | Next::End if !sender.producer.is_idle() => {
                    sender.flush()?;
                    chooser.next_batch();
                    continue;
                }
                Next::Wait => {
                    lines.fill()?;
                    continue;
                }
                Next::End => return Ok(()),
            };
            number += 1;
            if syntax.skips(&line) {
                continue;
            }
            let in_line = |why: String| Failure::new(format!("line {number}: {why}"));
            let record = match self.record(&syntax, &line, encoding) {
                Ok(record) => record,
                // A blank line is a value only for a type that has one, such as a string.
                Err(_) if encoding.is_some() && !self.whole && line.trim_ascii().is_empty() => {
                    continue;
                }
                Err(why) => {
                    // What came before is not held back by it.
                    sender.flush()?;
                    return Err(in_line(why));
                }
            };
            if let Some(rounding) = encoding.as_mut().and_then(Encoding::take_first_rounding) {
                warn(format!(
                    "line {number}: {rounding}; further roundings are not reported"
                ));
            }
            let partition = self
                .partition
                .or(record.partition.filter(|_| self.partitioner.is_none()));
            let partition = partition.unwrap_or_else(|| chooser.choose(record.key.as_deref()));
            if sender.push(partition, &record, clock().wall)? {
                chooser.next_batch();
            }
            if let Some(receipts) = &mut sender.receipts {
                receipts.add(number, partition, record.key);
            }
        }
    }

    fn record(
        &self,
        syntax: &Syntax,
        line: &[u8],
        encoding: &mut Option<Encoding>,
    ) -> Result<NewRecord, String> {
        let mut record = syntax.record(line)?;
        if let Some(key) = &self.key {
            record.key = Some(key.clone().into_bytes());
        }
        let constant = self.header.iter();
        record
            .headers
            .extend(constant.map(|(name, value)| {
                (name.clone().into_bytes(), Some(value.clone().into_bytes()))
            }));
        for side in [Side::Key, Side::Value] {
            let is_replaced = side == Side::Key && self.key.is_some();
            if syntax.json && !is_replaced && !self.schemas.chooses(side) {
                refuse_decoded(line, side, encoding.as_ref())?;
            }
        }
        if let Some(encoding) = encoding {
            encoding.apply(&mut record, syntax.json.then_some(line), self.key.is_none())?;
        }
        Ok(record)
    }

    fn topic(&self) -> &str {
        let topic = self.topic.as_ref().or(self.named_topic.as_ref());
        topic.expect("clap requires one of them")
    }

    fn encoding(&self) -> Result<Option<Encoding>, Failure> {
        let default = if self.encode {
            Format::Auto
        } else {
            Format::Raw
        };
        let Some(formats) = self.schemas.formats(&default)? else {
            return match self.schemas.names_registry() || self.schemas.framing().is_some() {
                true => Err(Failure::new("no schema is chosen")
                    .advise("add --value-schema, --key-schema or --encode")),
                false => Ok(None),
            };
        };
        if self.input != Input::Json && formats.iter().any(|it| matches!(it, Format::Auto)) {
            return Err(Failure::new("only JSON lines can name their schemas")
                .advise("add --input json, or choose a schema with --value-schema"));
        }
        let framing = self.schemas.framing();
        let catalog = self.schemas.catalog(&self.connect)?;
        Encoding::new(formats, catalog, self.topic(), framing, self.encode).map(Some)
    }

    /// Says what was written, also if not all could be.
    fn conclude(&self, sender: &Sender) -> Result<(), Failure> {
        let written = sender.producer.written();
        let records: u64 = written.values().map(|it| it.records).sum();
        if self.connect.json && !self.print_offsets {
            let partitions: Vec<Value> = written
                .iter()
                .map(|(partition, it)| {
                    json!({
                        "partition": partition,
                        "records": it.records,
                        "first_offset": it.first.map(|offset| offset.0),
                        "last_offset": it.last.map(|offset| offset.0),
                    })
                })
                .collect();
            let mut out = Out::new(true);
            out.document(&json!({
                "topic": self.topic(),
                "records": records,
                "partitions": partitions,
            }))?;
            return out.flush();
        }
        if !self.quiet && !self.connect.json {
            let partitions = written.len() as u64;
            eprintln!(
                "{records} {} written to {partitions} {} of '{}'",
                plural(records, "record"),
                plural(partitions, "partition"),
                self.topic()
            );
        }
        Ok(())
    }

    fn rules(&self) -> Rules {
        let connect = &self.connect;
        let acks = connect.setting(self.acks, "acks", |name| {
            AcksName::from_str(name, true).ok()
        });
        let acks = acks.unwrap_or(AcksName::All);
        let codec = connect.setting(self.codec, "compression.type", |name| {
            CodecName::from_str(name, true).ok()
        });
        let batch_bytes =
            connect.setting(self.batch_bytes, "batch.size", |bytes| bytes.parse().ok());
        let is_ruled_out = self.no_idempotence || acks != AcksName::All;
        let idempotent = connect.setting(
            is_ruled_out.then_some(false),
            "enable.idempotence",
            |value| value.to_ascii_lowercase().parse().ok(),
        );
        Rules {
            acks: match acks {
                AcksName::Nobody => 0,
                AcksName::Leader => 1,
                AcksName::All => -1,
            },
            codec: match codec.unwrap_or(CodecName::None) {
                CodecName::None => Codec::None,
                CodecName::Gzip => Codec::Gzip,
                CodecName::Snappy => Codec::Snappy,
                CodecName::Lz4 => Codec::Lz4,
                CodecName::Zstd => Codec::Zstd,
            },
            batch_bytes: batch_bytes.unwrap_or(BATCH_BYTES_DEFAULT).max(1) as usize,
            idempotent: idempotent.unwrap_or(true),
        }
    }

    fn syntax(&self) -> Syntax {
        Syntax {
            key_separator: self.key_separator.clone(),
            headers: self.headers,
            null: self.null.clone(),
            json: self.input == Input::Json,
        }
    }
}

/// Writes values to the partitions that they name, in order and with acks=all. A retry may repeat some.
pub fn write_values(
    client: Client,
    topic: super::client::TopicState,
    values: impl Iterator<Item = (i32, Vec<u8>)>,
) -> Result<(), Failure> {
    let rules = Rules {
        acks: -1,
        codec: Codec::None,
        batch_bytes: 256 << 10,
        idempotent: false,
    };
    let mut sender = Sender::new(client, topic, rules)?;
    for (partition, value) in values {
        let record = NewRecord {
            value: Some(value),
            ..NewRecord::default()
        };
        sender.push(partition, &record, clock().wall)?;
    }
    sender.flush()
}
