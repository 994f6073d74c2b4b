//! Records as a file: JSON lines that `millstream produce --input json` reads, or CSV for spreadsheets.
//!
//! Decoded JSON lines are those of `millstream consume --decode --json`, which `produce` reads with `--encode`.
//!
//! A call returns one piece of the file, and the spans that continue it. So a file may have any size, and the broker
//! keeps nothing between two calls.

use super::records::{Query, spans_json};
use super::{Context, Failure, Output, Result, finish, parse};
use crate::kafka::scan::{Field, Record, Scan, Span};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream_client::internal::Deadline;
use millstream_schemas::Side;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::time::Duration;

/// Headers of one record.
const HEADERS_MAX: usize = 10_000;
/// A piece ends with the scan that takes it beyond this size or this time.
const PIECE_BYTES: usize = 4 << 20;
const PIECE_TIME: Duration = Duration::from_secs(1);

const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
const OTHER_SEPARATORS: [char; 4] = [';', '\t', '\r', '\n'];
/// With the byte order mark, Excel reads UTF-8.
const CSV_HEAD: &str = "\u{feff}\"partition\",\"offset\",\"timestamp\",\"key\",\"key_encoding\",\"value\",\"value_encoding\",\"headers\"\n";

#[derive(Deserialize)]
struct Request {
    format: Format,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Format {
    Json,
    Csv,
}

/// Writes the next matches in full, by partition and offset. It fails rather than leave out a partition or a record.
pub fn export(context: &Context, body: &[u8]) -> Result<Output> {
    let (query, Request { format }): (Query, _) = (parse(body)?, parse(body)?);
    let view = context.view(Some(&[&query.topic]))?;
    let incomplete = || {
        let causes = view.warnings().join(" ");
        Failure::invalid(format!("The export would be incomplete. {causes}"))
    };
    let scan = Scan {
        records_max: usize::MAX,
        bytes_max: PIECE_BYTES,
        field_bytes_max: usize::MAX,
        headers_max: HEADERS_MAX,
        ..query.scan(context)?
    };
    let mut rest = VecDeque::from(query.spans(&view, &query.bounds(&view)?)?);
    let mut text = String::new();
    // Later, a partition without a leader fails its own scan, and retention is no reason to give up.
    if !query.is_continued() {
        if !view.warnings().is_empty() {
            return Err(incomplete());
        }
        if matches!(format, Format::Csv) {
            text += CSV_HEAD;
        }
    }
    let (deadline, mut count) = (Deadline::after(PIECE_TIME), 0);
    while let Some(span) = rest.pop_front() {
        let (partition, offsets) = (span.partition, span.offsets.clone());
        let mut outcome = scan.run(&view, vec![span])?;
        if outcome.has_failed {
            return Err(incomplete());
        }
        let mut left = outcome.rest.pop();
        if let Some(decoded) = outcome.exhausted_after {
            outcome.records.truncate(decoded);
            let last = outcome.records.last();
            let start = last.map_or(offsets.start, |it| it.offset.saturating_add(1));
            left = Some(Span::new(partition, start..offsets.end));
        }
        let records = &outcome.records;
        count += records.len();
        if (outcome.exhausted_after.is_some() && count == 0)
            || records.iter().any(|it| it.header_count > HEADERS_MAX)
        {
            let message = "A record is too large to export here. Use millstream consume --json.";
            return Err(Failure::invalid(message));
        }
        text += &match format {
            Format::Json => json_lines(&query.topic, records),
            Format::Csv => csv(records),
        };
        if let Some(left) = left {
            rest.push_front(left);
            break;
        }
        if text.len() >= PIECE_BYTES || deadline.left().is_none() {
            break;
        }
    }
    let rest = spans_json(rest.make_contiguous());
    finish(
        &view,
        json!({ "text": text, "records": count, "rest": rest }),
    )
}

fn json_lines(topic: &str, records: &[Record]) -> String {
    let mut lines = String::new();
    for record in records {
        let object = json!({
            "topic": topic,
            "partition": record.partition,
            "offset": record.offset,
            "timestamp": record.timestamp,
            "timestamp_type": if record.batch.is_log_append_time() { "append" } else { "create" },
        });
        // Decoded JSON is joined as text, because parsing it would round its numbers.
        let mut line = object.to_string();
        line.pop();
        for (side, field) in [(Side::Key, &record.key), (Side::Value, &record.value)] {
            line += &members(side, field.as_ref());
        }
        line += &format!(",\"headers\":{}}}", headers(record));
        lines += &line;
        lines.push('\n');
    }
    lines
}

/// The members for a key or a value, each after a comma.
fn members(side: Side, field: Option<&Field>) -> String {
    let (name, mut object) = (side.name(), json!({}));
    match field.and_then(|field| Some((field, field.decoded.as_deref()?))) {
        Some((_, Ok(text))) => return text.decoded.json_members(side),
        Some((field, Err(reason))) => {
            object[format!("{name}_base64")] = STANDARD.encode(&field.bytes).into();
            object[format!("{name}_error")] = reason.as_str().into();
        }
        None => put(&mut object, name, field),
    }
    let text = object.to_string();
    format!(",{}", &text[1..text.len() - 1])
}

fn headers(record: &Record) -> Value {
    let headers = record.headers.iter().map(|(name, value)| {
        let mut header = json!({});
        put(&mut header, "key", Some(name));
        put(&mut header, "value", value.as_ref());
        header
    });
    headers.collect()
}

/// Text goes under `name`, other bytes under `name_base64`.
fn put(object: &mut Value, name: &str, field: Option<&Field>) {
    match encode(field) {
        (_, "null") => object[name] = Value::Null,
        (text, "text") => object[name] = text.into(),
        (text, encoding) => object[format!("{name}_{encoding}")] = text.into(),
    }
}

/// A field as text, and the name of its encoding.
fn encode(field: Option<&Field>) -> (String, &'static str) {
    if let Some(Ok(text)) = field.and_then(|field| field.decoded.as_deref()) {
        return (text.decoded.text.clone(), "decoded");
    }
    match field.map(|field| (std::str::from_utf8(&field.bytes), field)) {
        None => (String::new(), "null"),
        Some((Ok(text), _)) => (text.to_owned(), "text"),
        Some((Err(_), field)) => (STANDARD.encode(&field.bytes), "base64"),
    }
}

fn csv(records: &[Record]) -> String {
    let mut writer = csv::WriterBuilder::new()
        .quote_style(csv::QuoteStyle::Always)
        .from_writer(Vec::new());
    for record in records {
        let (key, key_encoding) = encode_cell(record.key.as_ref());
        let (value, value_encoding) = encode_cell(record.value.as_ref());
        let time = jiff::Timestamp::from_millisecond(record.timestamp).ok();
        let time = time.filter(|_| record.timestamp >= 0);
        let row = [
            record.partition.to_string(),
            record.offset.to_string(),
            time.map_or_else(|| record.timestamp.to_string(), |time| format!("{time:.3}")),
            as_text(key),
            key_encoding.into(),
            as_text(value),
            value_encoding.into(),
            // JSON has tabs and line breaks escaped already.
            headers(record).to_string().replace(';', "\\u003b"),
        ];
        writer.write_record(row).expect("memory takes every row");
    }
    let bytes = writer.into_inner().expect("memory takes every row");
    String::from_utf8(bytes).expect("every cell is text")
}

/// Text that hides a formula is encoded like other bytes, which loses nothing.
fn encode_cell(field: Option<&Field>) -> (String, &'static str) {
    match (encode(field), field) {
        ((text, _), Some(field)) if hides_formula(&text) => {
            (STANDARD.encode(&field.bytes), "base64")
        }
        (encoded, _) => encoded,
    }
}

/// A spreadsheet that expects another separator ignores the quotes, so it also begins a cell after each such separator and line
/// break. Ordinary text has the other signs there too, as in a list, so they count only before a function or a link to a program.
fn hides_formula(text: &str) -> bool {
    text.split(OTHER_SEPARATORS).skip(1).any(|part| {
        let part =
            part.trim_start_matches(|it: char| it.is_whitespace() || it.is_control() || it == '"');
        let has_call =
            || (part.match_indices('(')).any(|(at, _)| part[..at].ends_with(char::is_alphanumeric));
        let has_link = || part.contains(['|', '\\', '[']) && part.contains('!');
        part.starts_with(['=', '＝'])
            || part.starts_with(FORMULA_SIGNS) && (has_call() || has_link())
    })
}

/// Puts an apostrophe before what a spreadsheet would run as a formula or change as a number or a date, and before
/// another apostrophe.
fn as_text(cell: String) -> String {
    let trimmed = cell.trim();
    let is_numeric = trimmed.contains(|it: char| it.is_ascii_digit())
        && !trimmed.starts_with(['e', 'E'])
        && (trimmed.chars()).all(|it| it.is_ascii_digit() || " .,-+/:%$()eE".contains(it));
    let stays = cell.len() <= 15 && cell.parse::<f64>().is_ok_and(|it| it.to_string() == cell);
    let is_changed = trimmed.starts_with(FORMULA_SIGNS) || (is_numeric && !stays);
    match is_changed || cell.starts_with(['\t', '\r', '\n', '\'']) {
        true => format!("'{cell}"),
        false => cell,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formula_after_another_separator_is_found() {
        for text in [
            "a;=1",
            "a\n =A1",
            "a\t\"＝1",
            "a;-1+SUM(A1)",
            "a\r@SUM(A1)",
            "a;+program|x!A0",
        ] {
            assert!(hides_formula(text), "{text}");
        }
        for text in [
            "=1",
            "a=1;b=2",
            "a; -1",
            "list\n- item (optional)\n- done!",
            "a;f(x)",
            "{\n \"@id\": 1\n}",
        ] {
            assert!(!hides_formula(text), "{text}");
        }
    }

    #[test]
    fn formulas_and_long_numbers_stay_text() {
        for cell in [
            "=1+1",
            " @SUM(A1)",
            "-2",
            "\t1",
            "9007199254740993",
            "007",
            "1e5",
            "1-2",
            "19.90",
            "'quoted",
        ] {
            assert_eq!(as_text(cell.into()), format!("'{cell}"));
        }
        for cell in ["", "0", "42", "1.5", "a=b", "{\"a\":1}", "a; -1", "a\n- b"] {
            assert_eq!(as_text(cell.into()), cell);
        }
    }
}
