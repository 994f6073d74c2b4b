//! Round trips, and schemas and payloads that are built to do harm. Test threads have the console's 2 MiB of stack.

mod avro_oracle;
mod submission;
mod values;

use super::*;
use crate::framing::write_zigzag;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream_client::Error;
use millstream_client::internal::{Fetched, RestRequest, RestResponse};
use millstream_formats::batch::Builder;
use millstream_formats::types::{LeaderEpoch, Offset, Timestamp, TopicId};
use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::encode_varint;
use prost_reflect::prost_types::FileDescriptorProto;
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A registry's topic with these keys and values.
struct Log(Vec<(Value, Option<Value>)>);

impl Cluster for Log {
    fn call_registry(&mut self, _: RestRequest<'_>) -> Result<Option<RestResponse>, Error> {
        Ok(None)
    }

    fn locate(&mut self, _: &str) -> Result<(TopicId, Range<i64>), Error> {
        Ok((TopicId::default(), 0..self.0.len() as i64))
    }

    fn fetch(&mut self, _: &str, _: i64) -> Result<Vec<Fetched>, Error> {
        let mut batch = Builder::new(Offset(0), LeaderEpoch(0));
        for (key, value) in &self.0 {
            let (key, value) = (key.to_string(), value.as_ref().map(Value::to_string));
            batch.push(
                Timestamp(0),
                Some(key.as_bytes()),
                value.as_ref().map(String::as_bytes),
                &[],
            );
        }
        let bytes = batch.finish().into();
        Ok(vec![Fetched {
            bytes,
            ..Default::default()
        }])
    }
}

fn catalog(records: Vec<(Value, Option<Value>)>) -> Catalog<'static> {
    let registry = Registry::new(RegistrySettings {
        url: None,
        asks_broker: true,
        user_info: None,
        ca_file: None,
        topic: "_schemas".into(),
        timeout: Duration::from_secs(60),
    });
    Catalog::new(Arc::new(registry.unwrap()), Log(records))
}

fn version(subject: &str, version: i32, value: Value) -> (Value, Option<Value>) {
    (
        json!({ "keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1 }),
        Some(value),
    )
}

fn compile(schema: &str) -> Format {
    Format::Schema(Arc::new(Schema::from_text(schema).unwrap()), None)
}

fn decode_with(
    catalog: Catalog<'_>,
    value: Format,
    bytes: &[u8],
    id_header: Option<&[u8]>,
) -> Result<String, String> {
    let (key, side) = (Format::Raw, Side::Value);
    let payload = Payload {
        topic: "t",
        side,
        bytes,
        key: None,
        id_header,
    };
    match (Decoder {
        catalog,
        key,
        value,
        framings: [None; 2],
    })
    .decode(&payload)
    {
        Outcome::Decoded(decoded) => Ok(decoded.text),
        Outcome::Failed(reason) => Err(reason.to_string()),
        Outcome::Raw => Err("raw".into()),
    }
}

fn decode(format: &Format, bytes: &[u8]) -> Result<String, String> {
    decode_with(catalog(Vec::new()), format.clone(), bytes, None)
}

fn encode(format: &Format, json: &str) -> Result<Vec<u8>, String> {
    let encoder = Encoder::new(format, &mut catalog(Vec::new()), "t", Side::Value)?.unwrap();
    Ok(encoder.encode(json.as_bytes(), Framing::Bare)?.bytes)
}

#[track_caller]
fn assert_fails<T>(result: Result<T, String>, reason: &str) {
    let error = result.err().expect(reason);
    assert!(error.contains(reason), "{error}");
}

#[test]
fn values_that_a_type_cannot_hold_are_refused() {
    let float = Format::Scalar(Scalar::Float);
    assert_fails(encode(&float, "1e39"), "expected float");
    assert_eq!(encode(&float, "Infinity"), Ok(vec![0x7f, 0x80, 0, 0]));
    let string = compile(r#"{"type":"string"}"#);
    assert!(encode(&string, "null").is_err());
    assert!(encode(&string, r#""null""#).is_ok());
}

fn zigzag(number: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_zigzag(number, &mut bytes);
    bytes
}

/// A length-delimited Protobuf field.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    encode_varint(content.len() as u64, &mut bytes);
    [&bytes, content].concat()
}

const ALL_AVRO: &str = r#"{"type":"record","name":"All","namespace":"a","aliases":["B"],"fields":[
    {"name":"long","type":"long"},
    {"name":"double","type":{"type":"array","items":"double"}},
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":40,"scale":2}},
    {"name":"day","type":{"type":"int","logicalType":"date"}},
    {"name":"at","type":{"type":"map","values":{"type":"long","logicalType":"timestamp-micros"}}},
    {"name":"either","type":["null","string","bytes",{"type":"enum","name":"E","symbols":["X","Y"]}]},
    {"name":"only","type":["E"],"default":"Y"},
    {"name":"tag","type":{"type":"fixed","name":"Tag","size":2},"default":"\u00ff\u0000"},
    {"name":"next","type":["null","All"],"default":null}]}"#;
const ALL_AVRO_JSON: &str = r#"{"long":-9223372036854775808,"double":[0.9856906946328695,"NaN","-Infinity"],"price":"-12345678901234567890123456789012345678.90","day":"1969-12-31","at":{"never":"9999-12-31T23:59:59.999999Z","old":"1969-12-31T23:59:59.999999Z","far":9223372036854775807},"either":{"bytes":"/w=="},"only":"Y","tag":"/wA=","next":null}"#;

const ALL_PROTO: &str = r#"syntax = "proto3"; package a;
    import "google/protobuf/any.proto"; import "google/protobuf/struct.proto"; import "google/protobuf/timestamp.proto";
    import "google/type/date.proto"; import "missing/options.proto";
    option (missing.option) = { a: { b: "c" } };
    message All { // ünïcode
      uint64 big_number = 1 [(missing.rule).in = "]"]; map<int32, All> children = 2; repeated double doubles = 3;
      oneof choice { string text = 4; bytes data = 5; } enum E { X = 0; Y = 1; } E symbol = 6;
      repeated google.protobuf.Any any = 7; google.protobuf.Timestamp at = 8; google.protobuf.Value value = 9;
      google.type.Date date = 10; }"#;
const ALL_PROTO_JSON: &str = r#"{"big_number":"18446744073709551615","children":{"-1":{"big_number":"0","children":{},"doubles":[],"text":"","symbol":7,"any":[]}},"doubles":[0.9856906946328695,"NaN"],"data":"/w==","symbol":"Y","any":[{"@type":"t/google.type.Date","year":1,"month":0,"day":0},{"@type":"t/google.protobuf.Timestamp","value":"1970-01-01T00:00:01Z"},{"@type":"t/Other","value":"CAE="}],"at":"2026-11-22T10:00:00.500Z","value":{"a":[null,true]},"@unknown":"eAE="}"#;

#[test]
fn what_is_encoded_decodes_to_the_same_text() {
    for (schema, json) in [
        (ALL_AVRO, ALL_AVRO_JSON),
        (ALL_PROTO, ALL_PROTO_JSON),
        (
            r#"{"type":"bytes","logicalType":"big-decimal"}"#,
            r#""-0.00120""#,
        ),
        (
            r#"{"type":"int","logicalType":"time-millis"}"#,
            r#""23:59:59.001""#,
        ),
        (
            r#"{"type":"long","logicalType":"local-timestamp-nanos"}"#,
            r#""2026-11-22T10:00:00.000000001""#,
        ),
        (
            r#"{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}"#,
            r#""00112233-4455-6677-8899-aabbccddeeff""#,
        ),
        (
            r#"{"type":"fixed","name":"D","size":12,"logicalType":"duration"}"#,
            r#"{"months":1,"days":2,"milliseconds":3}"#,
        ),
        (r#"["null",{"type":"map","values":"int"}]"#, r#"{"map":1}"#),
        (
            "message A { optional group G = 1 { required int32 x = 2; } }",
            r#"{"g":{"x":0}}"#,
        ),
        (
            "syntax = 'proto3'; message A { float f = 1; double d = 2; }",
            r#"{"f":-0.0,"d":-0.0}"#,
        ),
        (
            r#"{"type":"object"}"#,
            r#"{"a \\":123456789012345678901234567890.10}"#,
        ),
    ] {
        let format = compile(schema);
        assert_eq!(
            decode(&format, &encode(&format, json).unwrap()).unwrap(),
            json
        );
    }
}

#[test]
fn decimals_are_twos_complement_and_never_rounded() {
    let format = compile(r#"{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}"#);
    for (json, bytes) in [
        ("0", &[0][..]),
        ("1.28", &[0, 0x80]),
        ("-1.280", &[0x80]),
        ("-129e-2", &[0xff, 0x7f]),
    ] {
        assert_eq!(encode(&format, json).unwrap()[1..], *bytes, "{json}");
    }
    for json in ["1.001", "100", "1e30000", "\"x\""] {
        assert_fails(encode(&format, json), "precision 4 and scale 2");
    }
}

#[test]
fn defaults_and_both_forms_of_a_union_are_encoded() {
    let format = compile(ALL_AVRO);
    let short = ALL_AVRO_JSON.replace(r#","only":"Y","tag":"/wA=","next":null"#, "");
    assert_eq!(encode(&format, &short), encode(&format, ALL_AVRO_JSON));
    let format = compile(r#"["null","long","string"]"#);
    for json in [r#""a""#, r#"{"string":"a"}"#, "a"] {
        assert_eq!(encode(&format, json).unwrap(), [4, 2, b'a']);
    }
}

#[test]
fn a_mismatch_names_its_field() {
    let json_schema = r##"{"properties":{"items":{"items":{"$ref":"#/$defs/item"},"maxItems":2},"new":{"unevaluatedItems":false}},
        "additionalProperties":false,"$defs":{"item":{"required":["n"],"properties":{"n":{"type":"integer","minimum":1},
        "s":{"oneOf":[{"type":"null"},{"type":"string","pattern":"^a"}]}}}}}"##;
    for (schema, json, reason) in [
        (
            ALL_AVRO,
            ALL_AVRO_JSON.replace("\"NaN\"", "true"),
            "field double[1]: expected a floating-point number",
        ),
        (
            ALL_AVRO,
            ALL_AVRO_JSON.replace(":null", ":{}"),
            "field next.long: it is missing",
        ),
        (
            ALL_AVRO,
            ALL_AVRO_JSON.replace("only", "olny"),
            "field olny: the schema has no such field",
        ),
        (
            ALL_AVRO,
            ALL_AVRO_JSON.replace("9Z", "91Z"),
            "field at.never: expected a time within",
        ),
        (
            ALL_PROTO,
            r#"{"children":{"1":{"bigNumber":-1}}}"#.into(),
            "field children.1.value.bigNumber: expected a uint64",
        ),
        (
            ALL_PROTO,
            r#"{"children":{"1":null}}"#.into(),
            "field children.1: a map cannot hold null",
        ),
        (
            ALL_PROTO,
            r#"{"text":"","data":""}"#.into(),
            "field data: text is set already",
        ),
        (
            json_schema,
            r#"{"items":[{"n":1},{"n":0}]}"#.into(),
            "field items[1].n: 0 is beyond the minimum",
        ),
        (
            json_schema,
            r#"{"items":[{}]}"#.into(),
            "field items[0].n: it is required",
        ),
        (
            json_schema,
            r#"{"items":[{"n":1,"s":"b"}]}"#.into(),
            "field items[0].s: it fits no alternative",
        ),
        (
            json_schema,
            r#"{"items":[1,2,3]}"#.into(),
            "field items: maxItems is 2",
        ),
        (
            json_schema,
            r#"{"other":1}"#.into(),
            "field other: the schema does not allow it",
        ),
        (
            json_schema,
            r#"{"new":[]}"#.into(),
            "unevaluatedItems is not supported",
        ),
        (
            json_schema,
            r#"{"\u0024serde_json::private::RawValue":"1"}"#.into(),
            "RawValue",
        ),
        (
            json_schema,
            r#"{"new":1,"\u0024serde_json::private::RawValue":"1"}"#.into(),
            "is reserved",
        ),
        (
            r##"{"not":{"$ref":"#"},"$schema":""}"##,
            "1".into(),
            "nested deeper",
        ),
    ] {
        assert_fails(encode(&compile(schema), &json), reason);
    }
    encode(&compile(json_schema), r#"{"items":[{"n":1.0,"s":"ab"}]}"#).unwrap();
}

#[test]
fn hostile_avro_payloads_are_refused() {
    let list = r#"{"type":"record","name":"L","fields":[{"name":"n","type":["null","L"]}]}"#;
    let endless = r#"{"type":"record","name":"L","fields":[{"name":"n","type":"L"}]}"#;
    let name = "n".repeat(500);
    let wordy = json!({ "type": "array", "items": { "type": "record", "name": "R", "fields": [{ "name": name, "type": "null" }] } });
    // Each record has two of the one before: 2^30 values in no bytes.
    let doubling = (0..30).fold(json!("null"), |inner, level| {
        let again = inner.get("name").unwrap_or(&inner).clone();
        let fields = [
            json!({ "name": "a", "type": inner }),
            json!({ "name": "b", "type": again }),
        ];
        json!({ "type": "record", "name": format!("R{level}"), "fields": fields })
    });
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":9}"#;
    for (schema, bytes, reason) in [
        (list, vec![2; 1 << 20], "nested deeper"),
        (endless, vec![], "nested deeper"),
        (
            r#"{"type":"array","items":"null"}"#,
            zigzag(i64::MAX),
            "more than 500000 values",
        ),
        (
            r#"{"type":"array","items":"int"}"#,
            [zigzag(i64::MIN), vec![0]].concat(),
            "truncated",
        ),
        (&wordy.to_string(), zigzag(100_000), "MiB of JSON"),
        (&doubling.to_string(), vec![], "more than 500000 values"),
        (r#""bytes""#, zigzag(i64::MAX), "are needed"),
        (r#""string""#, zigzag(-1), "negative"),
        (
            r#"{"type":"fixed","name":"F","size":18446744073709551615}"#,
            vec![1],
            "are needed",
        ),
        (
            decimal,
            [zigzag(1 << 20), vec![1; 1 << 20]].concat(),
            "too many digits",
        ),
        (
            r#"{"type":"bytes","logicalType":"big-decimal"}"#,
            [&[24, 2, 1][..], &zigzag(i64::MIN)].concat(),
            "too many digits",
        ),
        (r#""int""#, vec![2, 2], "1 bytes are left"),
    ] {
        assert_fails(decode(&compile(schema), &bytes), reason);
    }
    decode(&compile(list), &[vec![2; 60], vec![0]].concat()).unwrap();
}

#[test]
fn hostile_protobuf_payloads_are_refused() {
    let format = compile(ALL_PROTO);
    let nest = |levels, wrap: &dyn Fn(&[u8]) -> Vec<u8>| {
        (0..levels).fold(Vec::new(), |inner, _| wrap(&inner))
    };
    let child = |inner: &[u8]| field(2, &field(2, inner));
    let any = |inner: &[u8]| field(7, &[field(1, b"t/a.All"), field(2, inner)].concat());
    let list = |inner: &[u8]| field(6, &field(1, inner));
    for (bytes, reason) in [
        (nest(2000, &child), "nested deeper"),
        (nest(2000, &any), "nested deeper"),
        (field(9, &nest(2000, &list)), "nested deeper"),
        (vec![15 << 3 | 3; 1 << 20], "nested deeper"),
        (field(3, &vec![0; 8 << 20]), "more than 500000 values"),
        ([7 << 3 | 2, 0].repeat(1 << 20), "more than 500000 values"),
        (vec![2 << 3, 0], "wire type"),
        (vec![4 << 3 | 2, 0xff, 0xff, 0xff, 0xff, 0x7f], "are needed"),
        (
            field(8, &[8, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]),
            "out of range",
        ),
        (
            vec![0, 0, 0, 0, 1, 2, 0xfe, 0xff, 0xff, 0x0f],
            "no message at the indexes",
        ),
    ] {
        assert_fails(decode(&format, &bytes), reason);
    }
    for deepest in [nest(31, &child), nest(30, &any), field(9, &nest(31, &list))] {
        decode(&format, &deepest).unwrap();
    }
}

#[test]
fn hostile_schemas_are_refused_or_harmless() {
    let descriptor = |change: &dyn Fn(&mut FileDescriptorProto)| {
        let text =
            "syntax = 'proto2'; message A { map<int32, int32> m = 1; optional bytes b = 2; }";
        let mut file = protox::file::File::from_source("a", text).unwrap().into();
        change(&mut file);
        STANDARD.encode(file.encode_to_vec())
    };
    let record = |fields: Vec<Value>| json!({ "type": "record", "name": "R", "fields": fields });
    let wide = |count| {
        record(
            (0..count)
                .map(|n| json!({ "name": format!("f{n}"), "type": "int" }))
                .collect(),
        )
    };
    let deep_and_wide = (0..35).fold(wide(10_000), |inner, level| {
        json!({ "type": "record", "name": format!("R{level}"), "fields": [{ "name": "f", "type": inner }] })
    });
    for (schema, reason) in [
        ("[".repeat(500_000), "recursion limit"),
        (
            r#"{"\u0024serde_json::private::RawValue":"\"int\""}"#.into(),
            "is not a type",
        ),
        ("message é {}".into(), "outside of a string"),
        (" ".repeat(2 << 20), "larger than"),
        (wide(25_000).to_string(), "too many"),
        (deep_and_wide.to_string(), "too many"),
        (
            json!({ "type": "enum", "name": "E", "namespace": "n".repeat(9999), "symbols": [] })
                .to_string(),
            "longer than",
        ),
        ("message A { ".repeat(20_000), "nested"),
        ("message A {} ".repeat(50_000), "tokens"),
        (format!("package {}a;", "a.".repeat(9999)), "longer than"),
        ("message A { optional B b = 1; }".into(), "B"),
        ("message A {\n  int32 }".into(), "schema:2:"),
        (
            descriptor(&|file| file.syntax = Some("editions".into())),
            "not supported",
        ),
        (
            descriptor(&|file| file.message_type[0].name = None),
            "not a name",
        ),
        (
            descriptor(&|file| file.message_type[0].nested_type[0].field.clear()),
            "map entry",
        ),
        (
            descriptor(&|file| file.message_type[0].nested_type[0].field[0].r#type = Some(1)),
            "map entry",
        ),
        (
            descriptor(&|file| file.message_type[0].field[1].oneof_index = Some(7)),
            "oneof",
        ),
        (STANDARD.encode([4 << 3 | 2, 0].repeat(300_000)), "values"),
    ] {
        assert_fails(Schema::from_text(&schema), reason);
    }
    let mut aliased = wide(1000);
    aliased["aliases"] = (0..50_000).map(|n| format!("a{n}")).collect();
    let ranges = "1,".repeat(20_000);
    for schema in [
        aliased.to_string(),
        r#"{"type":"record","name":"L","fields":[{"name":"a","type":{"type":"record","name":"M","fields":[
            {"name":"m","type":"M","default":{}}]}},{"name":"b","type":"M","default":{}}]}"#.into(),
        format!("option (a) = {}{}; message A {{}}", "{a:".repeat(20_000), "}".repeat(20_000)),
        format!("message A {{ extensions {ranges}1 [{}a=1]; }}", "a=1,".repeat(100_000)),
        format!("// {0}\noption a = '{0}'; message A {{}}", "é".repeat(200_000)),
        format!("option (a) = {{ # {}\n }}; message A {{}}", "é".repeat(90_000)),
        format!("{}{} message A {{}}", " \n".repeat(200_000), " ".repeat(500_000)),
        format!("{}{}", "message A { ".repeat(30), "}".repeat(30)),
        format!("{}\"int\"{}", r#"{"type":"array","items":"#.repeat(126), "}".repeat(126)),
        descriptor(&|file| file.message_type[0].field[1].default_value = Some("\\xé".into())),
    ] {
        Schema::from_text(&schema).unwrap();
    }
}

#[test]
fn mutated_schemas_and_payloads_cause_no_panic() {
    let mut seed = 0x2545_f491_4f6c_dd1d_u64;
    let mut mutate = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        for _ in 0..=seed % 3 {
            seed = seed
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            let (at, other) = (
                (seed >> 33) as usize % bytes.len(),
                (seed >> 12) as usize % bytes.len(),
            );
            match seed >> 62 {
                0 => bytes[at] = (seed >> 24) as u8,
                1 => bytes[at] ^= 1 << (other % 8),
                2 => bytes[at] = bytes[other],
                _ => drop(bytes.remove(at)),
            }
        }
        bytes
    };
    let mut file: FileDescriptorProto = protox::file::File::from_source("a", ALL_PROTO)
        .unwrap()
        .into();
    file.source_code_info = None;
    let rounds = std::env::var("SCHEMA_MUTATIONS").map_or(200, |it| it.parse().unwrap());
    for (schema, json) in [(ALL_AVRO, ALL_AVRO_JSON), (ALL_PROTO, ALL_PROTO_JSON)] {
        let format = compile(schema);
        let payload = encode(&format, json).unwrap();
        let mut decoded = 0;
        for _ in 0..rounds {
            for _ in 0..10 {
                if let Ok(text) = decode(&format, &mutate(&payload)) {
                    json::parse(text.as_bytes()).unwrap();
                    decoded += 1;
                }
            }
            let text = String::from_utf8_lossy(&mutate(schema.as_bytes())).into_owned();
            for text in [text, STANDARD.encode(mutate(&file.encode_to_vec()))] {
                if let Ok(schema) = Schema::from_text(&text) {
                    drop(decode(&Format::Schema(Arc::new(schema), None), &payload));
                }
            }
        }
        assert!((1..10 * rounds).contains(&decoded));
    }
}

#[test]
fn the_topic_keeps_soft_deleted_versions_and_drops_tombstones() {
    let guid = "00000000-0000-0000-0000-000000000009";
    let records = vec![
        (json!({ "keytype": "NOOP", "magic": 0 }), None),
        version(
            "t-value",
            1,
            json!({ "id": 1, "guid": guid, "schema": "\"int\"" }),
        ),
        version(
            "t-value",
            2,
            json!({ "id": 2, "schema": "\"boolean\"", "deleted": true }),
        ),
        version("other", 1, json!({ "id": 1, "schema": "\"int\"" })),
        version("gone", 1, json!({ "id": 3, "schema": "\"int\"" })),
        version(":.context:a", 1, json!({ "id": 3, "schema": "\"int\"" })),
        (version("gone", 1, Value::Null).0, None),
        (version("other", 1, Value::Null).0, None),
        version("broken", 1, json!([1])),
    ];
    let decode = |format, bytes: &[u8], header: Option<&[u8]>| {
        decode_with(catalog(records.clone()), format, bytes, header)
    };
    assert_eq!(
        decode(Format::Auto, &[0, 0, 0, 0, 1, 2], None).unwrap(),
        "1"
    );
    assert_eq!(
        decode(Format::Auto, &[0, 0, 0, 0, 2, 1], None).unwrap(),
        "true"
    );
    assert_fails(
        decode(Format::Auto, &[0, 0, 0, 0, 3, 2], None),
        "has no schema 3",
    );
    assert_eq!(
        decode(Format::Registered(None, None), &[1], None).unwrap(),
        "-1"
    );
    let header = SchemaId::parse(guid).unwrap().to_bytes();
    assert_eq!(decode(Format::Auto, &[4], Some(&header)).unwrap(), "2");
    assert_fails(decode(Format::Auto, &7i64.to_be_bytes(), None), "raw");
}

#[test]
fn references_are_resolved_and_their_cycles_and_chains_end() {
    let schema = |id: i32, text: String, next: i32| {
        let references =
            json!([{ "name": format!("{next}.proto"), "subject": "s", "version": next }]);
        let references = if next > 0 { references } else { Value::Null };
        version(
            "s",
            id,
            json!({ "id": id, "schemaType": "PROTOBUF", "schema": text, "references": references }),
        )
    };
    let mut records = vec![
        schema(
            1,
            "import '2.proto'; message A { message N { optional B b = 1; } }".into(),
            2,
        ),
        schema(2, "message B { optional int32 n = 1; }".into(), 0),
        schema(3, "message C { optional D d = 1; }".into(), 4),
        schema(4, "message D { optional C c = 1; }".into(), 3),
    ];
    records.extend((5..200).map(|id| schema(id, format!("message M{id} {{}}"), (id + 1) % 200)));
    let decode = |bytes: &[u8]| decode_with(catalog(records.clone()), Format::Auto, bytes, None);
    assert_eq!(
        decode(&[0, 0, 0, 0, 1, 4, 0, 0, 10, 2, 8, 7]).unwrap(),
        r#"{"b":{"n":7}}"#
    );
    assert_fails(decode(&[0, 0, 0, 0, 3, 0]), "invalid Protobuf schema");
    assert_fails(decode(&[0, 0, 0, 0, 5, 0]), "more than 100 references");
    assert_eq!(decode(&[0, 0, 0, 0, 100, 0]).unwrap(), "{}");
}

#[test]
fn a_record_that_lost_a_race_in_redpanda_does_not_count() {
    let record = |subject: &str, seq: i64, id: i32, kind: &str| {
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "seq": seq});
        (
            key,
            Some(json!({"id": id, "schema": format!("\"{kind}\"")})),
        )
    };
    let mut catalog = catalog(vec![
        record("winner", 0, 1, "int"),
        record("a-loser", 0, 1, "nonsense"),
        record("winner", 0, 1, "nonsense"),
        record("copied", 70, 2, "long"),
    ]);
    for id in [1, 2] {
        catalog.find(&Selector::Id(SchemaId::Number(id))).unwrap();
    }
    (catalog.find(&Selector::Subject("winner".into(), None))).unwrap();
}

#[test]
fn indenting_keeps_strings_digits_and_empty_containers() {
    let text = r#"{"a": [1.10, {}, "x,\":{"], "b":[]}"#;
    let expected = "{\n  \"a\": [\n    1.10,\n    {},\n    \"x,\\\":{\"\n  ],\n  \"b\": []\n}";
    assert_eq!(indented(text), expected);
    assert_eq!(indented("message A {}"), "message A {}");
}
