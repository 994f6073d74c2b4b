//! The record browser: a page from a position, the next page, or what is new since the last look.

use super::{Context, Failure, Output, Result, exact, finish, parse, parse_exact};
use crate::filter;
use crate::kafka::View;
use crate::kafka::records::Decoding;
use crate::kafka::scan::{Field, Record, SCAN_BYTES_MAX, Scan, Span, Text};
use crate::kafka::topics::Place;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream_schemas::{Format, Framing, Scalar, Schema, SchemaId, Side};
use regex::bytes::RegexBuilder;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

const RECORDS_MAX: usize = 100;
const SEARCH_BYTES_MAX: usize = 256;
/// Bytes of each key, value and header in a list of records, and of those of a single record.
const PREVIEW_BYTES: usize = 2 << 10;
const DETAIL_BYTES: usize = 1 << 20;
const HEADERS_MAX: usize = 100;

/// A [`Span`]: a partition, a first and an end offset, and a timestamp.
#[derive(Deserialize)]
struct SpanText(i32, String, String, #[serde(default)] Option<String>);

/// Which records of a topic to read, for a page or for an export.
#[derive(Deserialize)]
pub struct Query {
    pub topic: String,
    /// All if absent.
    partition: Option<i32>,
    from: Start,
    #[serde(default)]
    search: String,
    /// A condition on fields, which records must satisfy too.
    #[serde(default)]
    filter: String,
    #[serde(default)]
    committed_only: bool,
    decode: Option<Formats>,
}

#[derive(Deserialize)]
struct Page {
    /// With 0, the matches are only counted.
    limit: usize,
    /// Whether the page shows a single record in full.
    #[serde(default)]
    detail: bool,
}

/// How to decode keys and values.
#[derive(Default, Deserialize)]
pub struct Formats {
    #[serde(default)]
    key: FormatChoice,
    #[serde(default)]
    value: FormatChoice,
}

/// It names no URL, file, subject or id: a user reaches only the schemas of the topic and of its records.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct FormatChoice {
    /// `auto` if empty.
    pub format: String,
    /// For the format `schema`.
    schema: String,
    /// A Protobuf message.
    message: String,
    /// For a chosen schema: `prefix`, `header`, `none`, or empty.
    framing: String,
}

impl Formats {
    pub fn decoding<'a>(&self, context: &'a Context) -> Result<Mutex<Decoding<'a>>> {
        let (key, value) = (self.key.load("key")?, self.value.load("value")?);
        let registry = context.server.access.settings.registry.clone();
        Ok(Mutex::new(Decoding::new(
            &context.viewer.client,
            registry,
            key,
            value,
            [self.key.framing("key")?, self.value.framing("value")?],
        )))
    }
}

impl FormatChoice {
    pub fn framing(&self, side: &str) -> Result<Option<Framing>> {
        let name = self.framing.as_str();
        match Framing::from_name(name) {
            None if !name.is_empty() => Err(Failure::invalid(format!(
                "The {side} framing '{name:.40}' is unknown."
            ))),
            framing => Ok(framing),
        }
    }

    pub fn message(&self) -> Option<String> {
        Some(self.message.trim().to_owned()).filter(|name| !name.is_empty())
    }

    pub fn load(&self, side: &str) -> Result<Format> {
        let message = self.message();
        let invalid =
            |reason| Failure::invalid(format!("The {side} format cannot be used: {reason}"));
        match self.format.as_str() {
            "" | "auto" => Ok(Format::Auto),
            "raw" => Ok(Format::Raw),
            "subject" => Ok(Format::Registered(None, message)),
            "schema" => {
                let schema = Schema::from_text(&self.schema).map_err(invalid)?;
                schema.check_message(message.as_deref()).map_err(invalid)?;
                Ok(Format::Schema(Arc::new(schema), message))
            }
            name => Scalar::named(name)
                .map(Format::Scalar)
                .ok_or_else(|| invalid(format!("'{name:.40}' is unknown"))),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Start {
    Newest,
    Oldest,
    Offset(String),
    Time(i64),
    /// The newest records after the `ends` of an earlier response.
    After(Vec<(i32, String)>),
    /// The `rest` of an earlier response that went forwards.
    Forward(Vec<SpanText>),
    Backward(Vec<SpanText>),
}

pub fn read(context: &Context, body: &[u8]) -> Result<Output> {
    let (query, page): (Query, Page) = (parse(body)?, parse(body)?);
    let (records_max, field_bytes_max) = match page.detail {
        true => (1, DETAIL_BYTES),
        false => (page.limit.min(RECORDS_MAX), PREVIEW_BYTES),
    };
    let view = context.view(Some(&[&query.topic]))?;
    let scan = Scan {
        is_backward: matches!(
            query.from,
            Start::Newest | Start::After(_) | Start::Backward(_)
        ),
        records_max,
        field_bytes_max,
        ..query.scan(context)?
    };
    let bounds = query.bounds(&view)?;
    let outcome = scan.run(&view, query.spans(&view, &bounds)?)?;
    let batch_of = |record: &Record| (record.partition, record.batch.base_offset.0);
    let records = outcome.records.iter();
    let doubtful = records.filter(|it| !query.committed_only && it.batch.is_transactional());
    let aborted = view.aborted(&query.topic, &doubtful.map(batch_of).collect());
    let records = outcome.records.iter();
    let document = json!({
        "records": records.map(|it| record(it, aborted.contains(&batch_of(it)))).collect::<Value>(),
        "backward": scan.is_backward,
        "rest": spans_json(&outcome.rest),
        "ends": bounds.iter().map(|(index, range)| json!([index, exact(range.end)])).collect::<Value>(),
        "matches": outcome.matches,
        "scanned_records": outcome.scanned_records,
        "scanned_bytes": outcome.scanned_bytes,
        "failed": outcome.has_failed,
    });
    finish(&view, document)
}

/// What a later request sends back to continue.
pub fn spans_json(spans: &[Span]) -> Value {
    let spans = spans.iter().map(|span| {
        let Range { start, end } = span.offsets;
        json!([
            span.partition,
            exact(start),
            exact(end),
            exact(span.reached)
        ])
    });
    spans.collect()
}

/// The schema by which the key or the value at this topic, partition and offset is decoded.
pub fn schema_of_record(
    context: &Context,
    view: &View<'_>,
    (topic, partition, offset): (&str, i32, i64),
    side: Side,
) -> Result<Option<SchemaId>> {
    let scan = Scan {
        topic,
        is_backward: false,
        is_committed_only: false,
        pattern: None,
        filter: None,
        records_max: 1,
        bytes_max: SCAN_BYTES_MAX,
        field_bytes_max: 0,
        headers_max: 0,
        decoding: Some(Formats::default().decoding(context)?),
    };
    let span = Span::new(partition, offset..offset.saturating_add(1));
    let mut outcome = scan.run(view, vec![span])?;
    let field = outcome.records.pop().and_then(|record| match side {
        Side::Key => record.key,
        Side::Value => record.value,
    });
    let text = field.and_then(|field| field.decoded?.ok());
    Ok(text.and_then(|text| text.decoded.schema_id))
}

/// By partition.
type Bounds = BTreeMap<i32, Range<i64>>;

impl Query {
    /// A forward scan for a page of its matches.
    pub fn scan<'a>(&'a self, context: &'a Context) -> Result<Scan<'a>> {
        if self.search.len() > SEARCH_BYTES_MAX {
            let message = format!("The search text is longer than {SEARCH_BYTES_MAX} bytes.");
            return Err(Failure::invalid(message));
        }
        let pattern = (!self.search.is_empty()).then(|| {
            let pattern = regex::escape(&self.search);
            RegexBuilder::new(&pattern).case_insensitive(true).build()
        });
        let filter = (!self.filter.trim().is_empty()).then(|| filter::parse(&self.filter));
        let decoding = self.decode.as_ref().map(|it| it.decoding(context));
        Ok(Scan {
            topic: &self.topic,
            is_backward: false,
            is_committed_only: self.committed_only,
            pattern: pattern
                .transpose()
                .map_err(|error| Failure::invalid(error.to_string()))?,
            filter: filter
                .transpose()
                .map_err(|reason| Failure::invalid(format!("The filter is not valid: {reason}")))?,
            records_max: RECORDS_MAX,
            bytes_max: SCAN_BYTES_MAX,
            field_bytes_max: PREVIEW_BYTES,
            headers_max: HEADERS_MAX,
            decoding: decoding.transpose()?,
        })
    }

    /// Whether it continues an earlier request.
    pub fn is_continued(&self) -> bool {
        matches!(self.from, Start::Forward(_) | Start::Backward(_))
    }

    /// The readable offsets of one partition or of all. Those whose leader does not answer are left out, with a warning.
    pub fn bounds(&self, view: &View<'_>) -> Result<Bounds> {
        let (topic, partition) = (self.topic.as_str(), self.partition);
        let indexes = view.topic(topic)?.indexes();
        let indexes = indexes.filter(|index| partition.is_none_or(|only| only == *index));
        let partitions: Vec<(&str, i32)> = indexes.map(|index| (topic, index)).collect();
        if partitions.is_empty() {
            return Err(Failure::invalid("The topic has no such partition."));
        }
        let end = if self.committed_only {
            Place::LastStable
        } else {
            Place::HighWatermark
        };
        let (starts, ends) = (
            view.offsets(&partitions, Place::Start),
            view.offsets(&partitions, end),
        );
        let bounds = starts
            .iter()
            .filter_map(|(_, index, start)| Some((index, start..ends.get(topic, index)?)));
        let bounds: Bounds = bounds.collect();
        if bounds.len() < partitions.len() {
            let missing = partitions.len() - bounds.len();
            view.warn(format!(
                "Partitions without a reachable leader are left out: {missing} of {}.",
                partitions.len()
            ));
        }
        Ok(bounds)
    }

    /// What there is to read within these bounds.
    pub fn spans(&self, view: &View<'_>, bounds: &Bounds) -> Result<Vec<Span>> {
        let topic = self.topic.as_str();
        let from = |start: &dyn Fn(i32) -> i64| {
            let spans = bounds.iter().map(|(&index, bounds)| {
                Span::new(index, bounds.start.max(start(index))..bounds.end)
            });
            spans.collect()
        };
        Ok(match &self.from {
            Start::Newest | Start::Oldest => from(&|_| 0),
            Start::Offset(text) => {
                let offset = parse_exact(text)?;
                from(&|_| offset)
            }
            Start::Time(ms) => {
                let partitions = Vec::from_iter(bounds.keys().map(|index| (topic, *index)));
                let found = view.offsets(&partitions, Place::Time(*ms));
                let start = |index| found.get(topic, index).filter(|offset| *offset >= 0);
                from(&|index| start(index).unwrap_or(i64::MAX))
            }
            Start::After(ends) => {
                let ends = ends
                    .iter()
                    .map(|(index, end)| Ok((*index, parse_exact(end)?)));
                let ends: BTreeMap<i32, i64> = ends.collect::<Result<_>>()?;
                let spans = bounds.iter().map(|(&index, bounds)| {
                    let start = ends.get(&index).unwrap_or(&bounds.start);
                    Span::new(index, *start..bounds.end)
                });
                clamp(view, spans.collect(), bounds)
            }
            Start::Forward(rest) | Start::Backward(rest) => {
                let spans = rest.iter().map(|SpanText(partition, start, end, reached)| {
                    Ok(Span {
                        partition: *partition,
                        offsets: parse_exact(start)?..parse_exact(end)?,
                        reached: reached.as_deref().map(parse_exact).transpose()?,
                    })
                });
                clamp(view, spans.collect::<Result<_>>()?, bounds)
            }
        })
    }
}

/// Limits spans to what retention has left, and warns of the gap. A span of an unavailable partition stays, so that it
/// can be retried.
fn clamp(view: &View<'_>, mut spans: Vec<Span>, bounds: &Bounds) -> Vec<Span> {
    for span in &mut spans {
        let bounds = bounds.get(&span.partition).cloned().unwrap_or(0..i64::MAX);
        let Range { start, end } = span.offsets;
        if start.max(0) < bounds.start.min(end) {
            let (partition, last) = (span.partition, bounds.start.min(end) - 1);
            view.warn(format!(
                "Offsets {start} to {last} of partition {partition} were deleted before they were read."
            ));
        }
        span.offsets = start.max(bounds.start)..end.min(bounds.end);
    }
    spans
}

fn field(field: &Field) -> Value {
    let mut object = json!({ "base64": STANDARD.encode(&field.bytes), "size": field.size });
    match field.decoded.as_deref() {
        None => {}
        Some(Err(reason)) => object["error"] = reason.as_str().into(),
        Some(Ok(Text { decoded, size })) => {
            object["decoded"] = json!({
                "text": decoded.text,
                "is_cut": decoded.text.len() < *size,
                "format": decoded.format,
                "schema_id": decoded.schema_id.map(|id| id.to_string()),
                "message": decoded.message,
            });
        }
    }
    object
}

fn record(record: &Record, is_aborted: bool) -> Value {
    let headers = record.headers.iter();
    let batch = &record.batch;
    json!({
        "partition": record.partition,
        "offset": exact(record.offset),
        "timestamp": exact(record.timestamp),
        "timestamp_type": if batch.is_log_append_time() { "LogAppendTime" } else { "CreateTime" },
        "compression": batch.codec().map(|codec| codec.name()),
        "producer_id": exact(batch.has_producer().then_some(batch.producer_id.0)),
        "transactional": batch.is_transactional(),
        "aborted": is_aborted,
        "key": record.key.as_ref().map(field),
        "value": record.value.as_ref().map(field),
        "headers": headers.map(|(name, value)| json!([field(name), value.as_ref().map(field)])).collect::<Value>(),
        "header_count": record.header_count,
    })
}
