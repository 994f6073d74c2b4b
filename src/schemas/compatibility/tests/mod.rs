//! Tests of the interface. `tests/schemas/compatibility` compares it with other implementations.

mod avro;
mod hostile;
mod json_schema;
mod protobuf;

use super::{Dependency, ParsedSchema, SchemaType};
use serde_json::{Value, json};

fn parse(kind: SchemaType, text: &str) -> ParsedSchema {
    ParsedSchema::parse(kind, text, &[]).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

#[track_caller]
fn assert_invalid(kind: SchemaType, text: &str, part: &str) {
    let error = ParsedSchema::parse(kind, text, &[])
        .err()
        .unwrap_or_default();
    assert!(
        error.contains(part),
        "{text:.200}: '{error}' lacks '{part}'"
    );
}

/// Each as `CODE path`.
fn conflicts(reader: &ParsedSchema, writer: &ParsedSchema) -> String {
    let found = reader.cannot_read(writer).into_iter();
    let found: Vec<String> = found.map(|it| format!("{} {}", it.code, it.path)).collect();
    found.join(", ").trim().to_owned()
}

/// Each line is `writer | reader | conflicts`, and `complete` makes schemas of the first two.
#[track_caller]
fn assert_verdicts(kind: SchemaType, complete: impl Fn(&str) -> String, table: &str) {
    for line in table.trim().lines() {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [writer, reader] = [0, 1].map(|index| parse(kind, &complete(cells[index])));
        assert_eq!(conflicts(&reader, &writer), cells[2], "{line}");
        assert_eq!(conflicts(&reader, &reader), "", "{line}");
    }
}

#[test]
fn schemas_of_different_types_are_incompatible() {
    fn is_shared<T: Send + Sync>(_: &T) {}
    let text = r#"{"type":"string"}"#;
    let [avro, json] = [SchemaType::Avro, SchemaType::Json].map(|kind| parse(kind, text));
    is_shared(&avro);
    assert_eq!(conflicts(&avro, &json), "SCHEMA_TYPE_CHANGED");
    assert_eq!((avro.serialized(), json.serialized()), (None, None));
}

/// Our side of `tests/schemas/compatibility/run`: a line of `ANSWERS` for each line of `PAIRS`.
#[test]
#[ignore = "tests/schemas/compatibility/run calls it"]
fn answer_generated_pairs() {
    let answer = |pair: Value| {
        let kind = match pair["type"].as_str().unwrap() {
            "avro" => SchemaType::Avro,
            "protobuf" => SchemaType::Protobuf,
            _ => SchemaType::Json,
        };
        let references = pair["references"].as_array().into_iter().flatten();
        let references: Vec<_> = references
            .map(|it| Dependency {
                name: "reference",
                text: it.as_str().unwrap(),
            })
            .collect();
        let parse =
            |side: &str| ParsedSchema::parse(kind, pair[side].as_str().unwrap(), &references);
        let (reader, writer) = (parse("reader")?, parse("writer")?);
        let codes: Vec<_> = reader
            .cannot_read(&writer)
            .iter()
            .map(|it| it.code)
            .collect();
        let wants_all = pair["all_forms"] == true;
        Ok(json!({
            "codes": codes,
            "canonical": reader.canonical(),
            "normalized": wants_all.then(|| reader.normalized()),
            "serialized": wants_all.then(|| reader.serialized()),
        }))
    };
    let [pairs, answers] = ["PAIRS", "ANSWERS"].map(|name| std::env::var(name).unwrap());
    let mut lines = String::new();
    for line in std::fs::read_to_string(pairs).unwrap().lines() {
        let answer = answer(serde_json::from_str(line).unwrap());
        lines += &answer
            .unwrap_or_else(|error: String| json!({ "invalid": error }))
            .to_string();
        lines.push('\n');
    }
    std::fs::write(answers, lines).unwrap();
}
