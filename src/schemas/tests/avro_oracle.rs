//! Compares the Avro parser's lenient mode with the `apache-avro` crate, and covers schemas that only we accept.

use super::*;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value as Datum;

#[test]
fn apache_avro_reads_the_logical_types_that_we_encode() {
    let (utc, local) = ("1970-01-01T00:00:01Z", "1970-01-01T00:00:01");
    for (base, name, text, expected) in [
        ("int", "date", "1970-01-03", Datum::Date(2)),
        ("int", "time-millis", "00:00:01", Datum::TimeMillis(1000)),
        (
            "long",
            "time-micros",
            "00:00:00.001",
            Datum::TimeMicros(1000),
        ),
        (
            "long",
            "timestamp-millis",
            utc,
            Datum::TimestampMillis(1000),
        ),
        (
            "long",
            "timestamp-micros",
            utc,
            Datum::TimestampMicros(1_000_000),
        ),
        (
            "long",
            "local-timestamp-nanos",
            local,
            Datum::LocalTimestampNanos(1_000_000_000),
        ),
        ("string", "date", "a", Datum::String("a".into())),
    ] {
        let schema = json!({ "type": base, "logicalType": name });
        let schema = schema.to_string();
        let bytes = encode(&compile(&schema), &json::quote(text)).unwrap();
        let oracle = apache_avro::Schema::parse_str(&schema).unwrap();
        let reader = GenericDatumReader::builder(&oracle).build().unwrap();
        assert_eq!(reader.read_value(&mut &bytes[..]).unwrap(), expected);
    }
}

#[test]
fn ambiguous_schemas_are_refused_as_by_apache_avro() {
    for schema in [
        r#"["int",{"type":"int","logicalType":"date"}]"#,
        r#"["null",["int","long"]]"#,
        r#"[{"type":"fixed","name":"F","size":1},"F"]"#,
        r#"{"type":"enum","name":"E","symbols":["A","A"]}"#,
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int"},{"name":"a","type":"int"}]}"#,
    ] {
        assert!(apache_avro::Schema::parse_str(schema).is_err(), "{schema}");
        assert_fails(Schema::from_text(schema), "invalid Avro schema");
    }
}

#[test]
fn a_union_may_have_both_bytes_and_a_big_decimal() {
    let schema = r#"["bytes",{"type":"bytes","logicalType":"big-decimal"}]"#;
    apache_avro::Schema::parse_str(schema).unwrap();
    Schema::from_text(schema).unwrap();
}

#[test]
fn a_reference_means_the_preceding_definition_or_else_the_last() {
    let format = compile(
        r#"{"type":"record","name":"int","aliases":7,"fields":[{"name":"a","type":"E"},
            {"name":"b","type":{"type":"enum","name":"E","symbols":["X"]}},{"name":"c","type":".E"},
            {"name":"d","type":{"type":"enum","name":"E","symbols":["Y"]}}]}"#,
    );
    let expected = r#"{"a":"Y","b":"X","c":"X","d":"Y"}"#;
    assert_eq!(decode(&format, &[0; 4]).unwrap(), expected);
}
