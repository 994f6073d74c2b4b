//! Avro's text, validation and resolution.

use super::{assert_invalid, assert_verdicts, conflicts, parse};
use crate::compatibility::SchemaType::Avro;
use crate::compatibility::{Dependency, ParsedSchema};

pub const ORDER: &str = r#"// An order.
{ "zone": {"b": 1.50, "a": 1e3}, "aliases": ["old.Sale", "Deal"], "name": "shop.Order", "doc": "", "type": "record",
  "fields": [
    {"default": 1, "type": {"type": "double"}, "name": "weight", "order": "ASCENDING", "aliases": ["z", "a"]},
    {"name": "total", "type": {"scale": 2, "connect": "x", "type": "bytes", "logicalType": "decimal", "precision": 9}},
    {"name": "state", "type": {"type": "enum", "name": "State", "namespace": "", "symbols": ["NEW"], "default": "NEW"}},
    {"name": "next", "type": ["null", "shop.Order"], "default": null}, /* the last */
    {"name": "ids", "type": {"type": "map", "values": {"type": "fixed", "name": "Id", "size": 2}}, "default": {"k": "\u001f"}}
] }"#;

fn record(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#)
}

#[test]
fn canonical_text_has_javas_order_and_numbers() {
    assert_eq!(
        parse(Avro, r#"{"type": "string"}"#).canonical(),
        r#""string""#
    );
    let expected = concat!(
        r#"{"type":"record","name":"Order","namespace":"shop","doc":"","fields":["#,
        r#"{"name":"weight","type":"double","default":1,"aliases":["z","a"]},"#,
        r#"{"name":"total","type":{"type":"bytes","scale":2,"connect":"x","logicalType":"decimal","precision":9}},"#,
        r#"{"name":"state","type":{"type":"enum","name":"State","namespace":"","symbols":["NEW"],"default":"NEW"}},"#,
        r#"{"name":"next","type":["null","Order"],"default":null},"#,
        r#"{"name":"ids","type":{"type":"map","values":{"type":"fixed","name":"Id","size":2}},"default":{"k":"\u001F"}}],"#,
        r#""zone":{"b":1.5,"a":1000.0},"aliases":["old.Sale","Deal"]}"#
    );
    assert_eq!(parse(Avro, ORDER).canonical(), expected);
    let moved = r#"{"type":"fixed","name":"F","namespace":"a","size":1,"aliases":[".F"]}"#;
    assert_eq!(parse(Avro, moved).canonical(), moved);
}

#[test]
fn normalized_text_sorts_properties_and_aliases_and_types_defaults() {
    let normalized = parse(Avro, ORDER).normalized();
    for part in [
        r#""namespace":"shop","fields""#,
        r#""default":1.0,"aliases":["a","z"]"#,
        r#""logicalType":"decimal","precision":9,"scale":2,"connect":"x""#,
        r#""zone":{"a":1000.0,"b":1.5}"#,
    ] {
        assert!(normalized.contains(part), "{normalized} lacks {part}");
    }
}

#[test]
fn faults_that_other_registries_accept_are_refused_only_in_new_schemas() {
    for (text, part) in [
        (
            record(r#"{"name":"a","type":"int","default":null}"#),
            "default null of the field R.a",
        ),
        (
            record(r#"{"name":"a","type":"int","default":3000000000}"#),
            "does not fit",
        ),
        (
            record(r#"{"name":"a","type":"R","default":{}}"#),
            "recursive",
        ),
        (record(r#"{"name":"a-b","type":"int"}"#), "not a name"),
        (
            record(r#"{"name":"a","type":"int"},{"name":"a","type":"int"}"#),
            "field a occurs twice",
        ),
        (
            record(r#"{"name":"a","type":{"type":"fixed","name":"R","size":1}}"#),
            "two different",
        ),
        (
            r#"{"type":"fixed","name":"my-shop.F","size":1}"#.into(),
            "not a name",
        ),
        (
            r#"{"type":"enum","name":"E","symbols":["A"],"default":"B"}"#.into(),
            "not a symbol",
        ),
        (r#"["int","int"]"#.into(), "branch int occurs twice"),
        (r#"["int",["null"]]"#.into(), "contains a union"),
        (r#""int" x"#.into(), "text after"),
        (record(r#"{"name":"a","type":".R"}"#), "begins with a dot"),
        (r#"{"type":["null","int"]}"#.into(), "not a string"),
        (
            record(r#"{"name":"a","type":"float","default":NaN}"#),
            "expected a JSON value",
        ),
    ] {
        assert_invalid(Avro, &text, part);
        let stored = ParsedSchema::parse_stored(Avro, &text, &[]).unwrap();
        assert_eq!(conflicts(&stored, &stored), "");
    }
    parse(
        Avro,
        &record(r#"{"name":"a","type":["null","int"],"default":1}"#),
    );
    parse(
        Avro,
        &record(r#"{"name":"a","type":"float","default":"NaN"}"#),
    );
}

#[test]
fn referenced_types_are_compared_and_only_named_in_the_text() {
    let text = record(r#"{"name":"a","type":"x.Item"}"#);
    assert_invalid(Avro, &text, "x.Item is not defined");
    let [narrow, wide] = ["int", "long"].map(|kind| {
        let item = format!(
            r#"{{"type":"record","name":"x.Item","fields":[{{"name":"n","type":"{kind}"}}]}}"#
        );
        ParsedSchema::parse(
            Avro,
            &text,
            &[Dependency {
                name: "x.Item",
                text: &item,
            }],
        )
        .unwrap()
    });
    assert_eq!(narrow.canonical(), text);
    assert_eq!(conflicts(&wide, &narrow), "");
    assert_eq!(conflicts(&narrow, &wide), "TYPE_MISMATCH R.a.n");
}

#[test]
fn an_inner_type_of_a_reference_is_defined_again_in_the_text() {
    let inner = r#"{"type":"fixed","name":"Id","size":2}"#;
    let outer =
        format!(r#"{{"type":"record","name":"Item","fields":[{{"name":"id","type":{inner}}}]}}"#);
    let dependencies = [Dependency {
        name: "Item",
        text: &outer,
    }];
    let schema = ParsedSchema::parse(Avro, r#"["Id","Item"]"#, &dependencies).unwrap();
    assert_eq!(schema.canonical(), format!(r#"[{inner},"Item"]"#));
    ParsedSchema::parse(Avro, schema.canonical(), &dependencies).unwrap();
}

#[test]
fn types_resolve_as_in_java() {
    let table = r#"
        "int" | "double" |
        "double" | "float" | TYPE_MISMATCH R.a
        "string" | "bytes" |
        "int" | ["null","long"] |
        ["null","int"] | "int" | TYPE_MISMATCH R.a
        ["null","int"] | ["int","string"] | MISSING_UNION_BRANCH R.a
        {"type":"array","items":"long"} | ["null",{"type":"array","items":"int"}] | MISSING_UNION_BRANCH R.a[]
        {"type":"map","values":"long"} | {"type":"map","values":"int"} | TYPE_MISMATCH R.a{}
        {"type":"fixed","name":"x.F","size":1} | {"type":"fixed","name":"y.F","size":1} |
        {"type":"fixed","name":"F","size":1} | {"type":"fixed","name":"F","size":2} | FIXED_SIZE_MISMATCH R.a
        {"type":"fixed","name":"x.F","size":1} | {"type":"fixed","name":"x.G","aliases":["F"],"size":1} |
        {"type":"fixed","name":"x.F","size":1} | {"type":"fixed","name":"y.G","aliases":["F"],"size":1} | NAME_MISMATCH R.a
        {"type":"enum","name":"E","symbols":["A","B"]} | {"type":"enum","name":"E","symbols":["A"]} | MISSING_ENUM_SYMBOLS R.a
        {"type":"enum","name":"E","symbols":["A","B"]} | {"type":"enum","name":"E","symbols":["A"],"default":"A"} |
        ["null","R"] | ["null","R","int"] |
    "#;
    assert_verdicts(
        Avro,
        |it| record(&format!(r#"{{"name":"a","type":{it}}}"#)),
        table,
    );
}

#[test]
fn fields_resolve_by_name_alias_and_default() {
    let table = r#"
        {"name":"a","type":"int"} | |
        | {"name":"a","type":"int","default":0} |
        | {"name":"a","type":["null","int"]} | READER_FIELD_MISSING_DEFAULT_VALUE R.a
        {"name":"a","type":"int"} | {"name":"b","type":"int","aliases":["a"]} |
        {"name":"a","type":"int"},{"name":"b","type":"int"} | {"name":"b","type":"int","aliases":["a"]} | AMBIGUOUS_ALIAS R.b
        {"name":"n","type":["null","R"]} | {"name":"n","type":["null","R"]},{"name":"b","type":"int"} | READER_FIELD_MISSING_DEFAULT_VALUE R.b
    "#;
    assert_verdicts(Avro, record, table);
}

#[test]
fn a_reason_names_both_types() {
    let [writer, reader] = ["string", "int"]
        .map(|it| parse(Avro, &record(&format!(r#"{{"name":"a","type":"{it}"}}"#))));
    assert_eq!(
        reader.cannot_read(&writer)[0].reason,
        "the writer's string cannot be read as int"
    );
}
