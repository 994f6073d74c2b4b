//! Values and schemas as other tools write them. `tests/schemas/differential` compares with those tools themselves.

use super::*;
use millstream_formats::internal::{
    StreamsAssignment, StreamsKeyValue, StreamsRecord, StreamsSubtopology, StreamsTaskIds,
    StreamsTopicInfo, StreamsTopology,
};

const PREFIX: [u8; 5] = [0, 0, 0, 0, 1];

fn registry_with(schemas: &[(&str, &str)]) -> Catalog<'static> {
    let records = (1..).zip(schemas).map(|(id, (kind, text))| {
        version(
            "t-value",
            id,
            json!({ "id": id, "schemaType": kind, "schema": text }),
        )
    });
    catalog(records.collect())
}

fn payload(side: Side, bytes: &[u8]) -> Payload<'_> {
    Payload {
        topic: "t",
        side,
        bytes,
        key: None,
        id_header: None,
    }
}

fn decoder(catalog: Catalog<'_>, format: Format, framing: Option<Framing>) -> Decoder<'_> {
    Decoder {
        catalog,
        key: format.clone(),
        value: format,
        framings: [framing; 2],
    }
}

fn read(
    decoder: &mut Decoder<'_>,
    payload: &Payload<'_>,
) -> Result<(String, Option<Doubt>), String> {
    match decoder.decode(payload) {
        Outcome::Decoded(decoded) => Ok((decoded.text, decoded.doubt)),
        Outcome::Failed(reason) => Err(reason.to_string()),
        Outcome::Raw => Err("raw".into()),
    }
}

/// What comes back of `json`, and whether a rounding was reported.
#[track_caller]
fn stored(format: &Format, json: &str) -> (String, bool) {
    let encoder = Encoder::new(format, &mut catalog(Vec::new()), "t", Side::Value);
    let encoded = encoder
        .unwrap()
        .unwrap()
        .encode(json.as_bytes(), Framing::Bare)
        .unwrap();
    (
        decode(format, &encoded.bytes).unwrap(),
        encoded.rounding.is_some(),
    )
}

fn proto3(body: &str) -> Format {
    compile(&format!("syntax = 'proto3'; {body}"))
}

#[test]
fn framing_decides_where_a_datum_fits_with_and_without_a_prefix() {
    let schema = r#"{"type":"record","name":"R","fields":[{"name":"n","type":"int"},{"name":"x","type":"float"},
        {"name":"s","type":"string"}]}"#;
    let both = [&PREFIX[..], &[14, 0, 0, 0, 0, 4, b'a', b'b']].concat();
    let (bare, prefixed) = (
        r#"{"n":0,"x":2.3509887e-38,"s":"\u0000\u0000\u0000\u0000\u0004ab"}"#,
        r#"{"n":7,"x":0.0,"s":"ab"}"#,
    );
    let only_prefixed = [&PREFIX[..], &[0; 6]].concat();
    let by = |format: &Format, framing, bytes: &[u8]| {
        let mut decoder = decoder(registry_with(&[("AVRO", schema)]), format.clone(), framing);
        read(&mut decoder, &payload(Side::Value, bytes))
    };
    let (file, subject) = (compile(schema), Format::Registered(None, None));
    for format in [&file, &subject] {
        assert_fails(by(format, None, &both), "with and without a prefix");
        for (framing, text) in [(Framing::Bare, bare), (Framing::Prefix, prefixed)] {
            assert_eq!(by(format, Some(framing), &both), Ok((text.into(), None)));
        }
    }
    assert_eq!(by(&file, None, &only_prefixed).unwrap().1, None);
    assert_fails(
        by(&file, Some(Framing::Bare), &only_prefixed),
        "bytes are left",
    );
    assert_fails(
        by(&file, Some(Framing::Prefix), &both[5..]),
        "no schema id in a prefix",
    );
    assert_fails(
        by(&file, Some(Framing::Header), &both),
        "no schema id in a header",
    );
}

#[test]
fn a_record_of_another_avro_schema_than_the_chosen_one_is_doubtful() {
    let catalog = registry_with(&[("AVRO", r#""int""#), ("AVRO", r#""boolean""#)]);
    let mut latest = decoder(catalog, Format::Registered(None, None), None);
    let mut doubt = |id| {
        read(&mut latest, &payload(Side::Value, &[0, 0, 0, 0, id, 1]))
            .unwrap()
            .1
    };
    assert_eq!(
        (doubt(1), doubt(2)),
        (Some(Doubt::Schema(SchemaId::Number(1))), None)
    );
}

#[test]
fn the_schema_bytes_has_a_length_only_without_an_id() {
    let catalog = || registry_with(&[("AVRO", r#""bytes""#)]);
    let encoder = Encoder::new(
        &Format::Registered(None, None),
        &mut catalog(),
        "t",
        Side::Value,
    );
    let encoder = encoder.unwrap().unwrap();
    for (framing, bytes) in [
        (Framing::Prefix, &b"\0\0\0\0\x01\x08abcd"[..]),
        (Framing::Header, b"\x08abcd"),
        (Framing::Bare, b"\x0a\x08abcd"),
    ] {
        let encoded = encoder.encode(br#""CGFiY2Q=""#, framing).unwrap();
        assert_eq!(encoded.bytes, bytes);
        let (format, header) = (Format::Registered(None, None), encoded.id_header.as_deref());
        assert_eq!(
            decode_with(catalog(), format, bytes, header).unwrap(),
            r#""CGFiY2Q=""#
        );
    }
}

#[test]
fn a_scale_is_applied_or_the_bytes_are_shown() {
    for (scale, shown) in [
        ("-2", "1990E+2"),
        (r#""2""#, "19.90"),
        (r#""-2""#, "1990E+2"),
        ("2.5", "B8Y="),
        ("null", "B8Y="),
        (r#""two""#, "B8Y="),
        ("10", "B8Y="),
        ("-9223372036854775808", "B8Y="),
    ] {
        let format = compile(&format!(
            r#"{{"type":"bytes","logicalType":"decimal","precision":9,"scale":{scale}}}"#
        ));
        let json = json::quote(shown);
        assert_eq!(
            decode(&format, &[4, 0x07, 0xc6]),
            Ok(json.clone()),
            "{scale}"
        );
        assert_eq!(encode(&format, &json), Ok(vec![4, 0x07, 0xc6]), "{scale}");
    }
    let hundreds = compile(
        r#"{"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":4,"scale":-2}"#,
    );
    assert_eq!(encode(&hundreds, "199000"), Ok(vec![0x07, 0xc6]));
    assert_fails(encode(&hundreds, "199001"), "scale -2");
}

#[test]
fn a_union_takes_the_branch_that_changes_a_value_least() {
    let decimal = r#"[{"type":"bytes","logicalType":"decimal","precision":9,"scale":2},"string"]"#;
    let records = r#"[{"type":"record","name":"A","fields":[{"name":"x","type":"float"}]},
        {"type":"record","name":"B","fields":[{"name":"x","type":["null","long"]}]}]"#;
    for (schema, json, expected) in [
        (
            r#"["null","float","long"]"#,
            "1798608765123",
            r#"{"long":1798608765123}"#,
        ),
        (
            r#"["float","long"]"#,
            "1798608800000",
            r#"{"long":1798608800000}"#,
        ),
        (
            r#"["double","long"]"#,
            "9007199254740993",
            r#"{"long":9007199254740993}"#,
        ),
        (
            r#"["float","double"]"#,
            "52.520008123456",
            r#"{"double":52.520008123456}"#,
        ),
        (r#"["float","double"]"#, "0.1", r#"{"double":0.1}"#),
        (r#"["float","double"]"#, "1.5", r#"{"float":1.5}"#),
        (r#"["int","double"]"#, "1.0", r#"{"double":1.0}"#),
        (r#"["int","string"]"#, "1.0", r#"{"int":1}"#),
        (r#"["bytes","string"]"#, r#""Rome""#, r#"{"string":"Rome"}"#),
        (r#"["double","string"]"#, r#""NaN""#, r#"{"string":"NaN"}"#),
        (
            r#"[{"type":"int","logicalType":"date"},"long"]"#,
            "5",
            r#"{"long":5}"#,
        ),
        (decimal, r#""007""#, r#"{"string":"007"}"#),
        (records, r#"{"x":16777217}"#, r#"{"B":{"x":16777217}}"#),
    ] {
        assert_eq!(
            stored(&compile(schema), json),
            (expected.into(), false),
            "{schema}"
        );
    }
}

#[test]
fn a_number_that_loses_digits_is_reported() {
    let value = proto3(
        "import 'google/protobuf/struct.proto'; message A { google.protobuf.Value v = 1; float f = 2; }",
    );
    for (format, json, is_rounded) in [
        (compile(r#""float""#), "0.1", false),
        (compile(r#""float""#), "0.10000000149011612", false),
        (compile(r#""float""#), "16777217", true),
        (compile(r#""float""#), "1e-60", true),
        (compile(r#""double""#), "0.1000000000000000055511", false),
        (compile(r#""double""#), "9007199254740993", true),
        (
            compile(r#""double""#),
            &format!("0.{}", "3".repeat(70_000)),
            true,
        ),
        (compile(r#"["null","float"]"#), "52.520008123456", true),
        (
            compile(r#"["float","double"]"#),
            r#"{"float":52.520008123456}"#,
            true,
        ),
        (Format::Scalar(Scalar::Float), "52.520008123456", true),
        (Format::Scalar(Scalar::Double), "52.520008123456", false),
        (value.clone(), r#"{"v":{"id":[9007199254740993]}}"#, true),
        (value.clone(), r#"{"f":"16777217"}"#, true),
        (value, r#"{"v":0.9856906946328695}"#, false),
    ] {
        assert_eq!(stored(&format, json).1, is_rounded, "{json:.40}");
    }
    let default = r#"{"type":"record","name":"R","fields":[{"name":"x","type":"double","default":0.9856906946328695},
        {"name":"u","type":["float","double"],"default":0.1}]}"#;
    assert_eq!(
        stored(&compile(default), "{}").0,
        r#"{"x":0.9856906946328695,"u":{"float":0.1}}"#
    );
}

#[test]
fn no_part_of_a_time_is_dropped() {
    let avro =
        |base: &str, name: &str| compile(&json!({ "type": base, "logicalType": name }).to_string());
    let protobuf = proto3(
        "import 'google/protobuf/timestamp.proto'; import 'google/protobuf/duration.proto';
         message A { google.protobuf.Timestamp t = 1; google.protobuf.Duration d = 2; }",
    );
    for (format, json) in [
        (
            avro("long", "local-timestamp-millis"),
            r#""2026-11-22T10:00:00+02:00""#,
        ),
        (
            avro("long", "timestamp-millis"),
            r#""2016-12-31T23:59:60Z""#,
        ),
        (avro("int", "date"), r#""2026-11-22T00:00:00-05:00""#),
        (avro("int", "time-millis"), r#""2026-11-22T10:00:00""#),
        (
            protobuf.clone(),
            r#"{"t":"2026-11-22T10:00:00.0000000001Z"}"#,
        ),
        (protobuf, r#"{"d":"1.0000000001s"}"#),
    ] {
        assert_fails(encode(&format, json), "expected");
    }
}

#[test]
fn avro_schemas_that_registries_hold_are_read() {
    let inner = json!({ "type": "enum", "name": "1st", "symbols": ["in-stock", "_x41"] });
    let plain = json!({ "type": "fixed", "name": "Plain", "namespace": "", "size": 1 });
    let schema = json!({ "type": "record", "name": "Größe", "namespace": "shop-prod.3m.Outer$", "fields": [
        { "name": "ahead", "type": ["int", "1st"] },
        { "name": "größe", "type": inner },
        { "name": "a b", "type": inner },
        { "name": "", "type": plain },
        { "name": "plain", "type": "Plain" },
        { "name": "never", "type": { "type": "array", "items": [] } },
    ] });
    let format = compile(&format!("// A \"comment\".\n/* / */ {schema} // end"));
    let json = r#"{"ahead":{"shop-prod.3m.Outer$.1st":"_x41"},"größe":"in-stock","a b":"_x41","":"AQ==","plain":"Ag==","never":[]}"#;
    assert_eq!(decode(&format, &[2, 2, 0, 2, 1, 2, 0]).unwrap(), json);
    assert_eq!(encode(&format, json).unwrap(), [2, 2, 0, 2, 1, 2, 0]);
    let twice = json!([inner, { "type": "fixed", "name": "1st", "size": 1 }]);
    assert_eq!(
        encode(&compile(&twice.to_string()), r#"{"1st":"AQ=="}"#),
        Ok(vec![2, 1])
    );
    assert_fails(
        Schema::from_text(r#"["null","shop.Missing"]"#),
        "the type shop.Missing is not defined",
    );
}

#[test]
fn protobuf_schemas_that_registries_hold_are_read() {
    for (body, bytes, json) in [
        (
            "message M { repeated .M.TagsEntry tags = 1;
               message TagsEntry { option map_entry = true; string key = 1; string value = 2; } }",
            &b"\x0a\x05\x0a\x01k\x12\x00"[..],
            r#"{"tags":{"k":""}}"#,
        ),
        (
            "message M { int32 url = 1; int32 URL = 2; int32 a_b = 3; int32 aB = 4; }",
            b"\x10\x01\x20\x02",
            r#"{"url":0,"URL":1,"a_b":0,"aB":2}"#,
        ),
        (
            "enum A { NONE = 0; } enum B { NONE = 0; M = 1; } message M { A a = 1; repeated B b = 2 [packed = false]; }",
            b"\x10\x00\x10\x01",
            r#"{"a":"NONE","b":["NONE","M"]}"#,
        ),
        (
            "import 'google/type/color.proto'; import 'confluent/type/variant.proto';
             message M { google.type.Color c = 1; confluent.type.Variant v = 2; }",
            b"\x0a\x02\x22\x00",
            r#"{"c":{"red":0.0,"green":0.0,"blue":0.0,"alpha":0.0}}"#,
        ),
        (
            "message M { google.type.TimeZone z = 1; .google.protobuf.Duration d = 2; }",
            b"\x12\x02\x08\x01",
            r#"{"d":"1s"}"#,
        ),
    ] {
        assert_eq!(decode(&proto3(body), bytes).unwrap(), json);
        assert_eq!(encode(&proto3(body), json).unwrap(), bytes);
    }
    assert_fails(
        Schema::from_text("message M { optional int32 a = 1; optional int32 a = 2; }"),
        "twice",
    );
}

#[test]
fn message_indexes_count_what_the_schema_lists() {
    let text = |map: &str| {
        format!("syntax = 'proto3'; message M {{ {map} message A {{}} message B {{}} }}")
    };
    let implied = text("map<int32, int32> m = 1;");
    let listed = text(
        "repeated MEntry m = 1; message MEntry { option map_entry = true; int32 key = 1; int32 value = 2; }",
    );
    let file: FileDescriptorProto = protox::file::File::from_source("a", &implied)
        .unwrap()
        .into();
    for (schema, message, doubt) in [
        (implied, "M.B", Some(Doubt::Message("M.A".into()))),
        (listed, "M.A", None),
        (STANDARD.encode(file.encode_to_vec()), "M.A", None),
    ] {
        let bytes = [&PREFIX[..], &[4, 0, 2]].concat();
        let mut decoder = decoder(registry_with(&[("PROTOBUF", &schema)]), Format::Auto, None);
        let Outcome::Decoded(decoded) = decoder.decode(&payload(Side::Value, &bytes)) else {
            panic!("{schema}");
        };
        assert_eq!(
            (decoded.message.as_deref(), decoded.doubt),
            (Some(message), doubt)
        );
        let format = Format::Registered(None, decoded.message);
        let encoder = Encoder::new(&format, &mut decoder.catalog, "t", Side::Value)
            .unwrap()
            .unwrap();
        assert_eq!(encoder.encode(b"{}", Framing::Prefix).unwrap().bytes, bytes);
    }
}

#[test]
fn every_spelling_of_protobufs_json_is_taken() {
    let format = proto3(
        r#"import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
           enum E { X = 0; Y = 1; }
           message M { oneof all { int64 order_id = 1 [deprecated = true, /* ] */ json_name = "orderID"]; double d = 2;
             bytes b = 3; E e = 4; google.protobuf.NullValue n = 5; google.protobuf.Any a = 6; } }"#,
    );
    let any = r#"{"a":{"@type":"t/google.protobuf.StringValue","value":"Rome!"}}"#;
    for (json, expected) in [
        (r#"{"orderID":1001.0}"#, r#"{"order_id":"1001"}"#),
        (
            r#"{"orderId":"-9.007199254740993e15"}"#,
            r#"{"order_id":"-9007199254740993"}"#,
        ),
        (r#"{"d":"2.25"}"#, r#"{"d":2.25}"#),
        (r#"{"b":"-_8"}"#, r#"{"b":"+/8="}"#),
        (r#"{"e":"1"}"#, r#"{"e":"Y"}"#),
        (r#"{"n":null}"#, r#"{"n":null}"#),
        (r#"{"a":{}}"#, r#"{"a":{}}"#),
        (any, any),
    ] {
        assert_eq!(stored(&format, json), (expected.into(), false));
    }
    for json in [
        r#"{"order_id":1.5}"#,
        r#"{"order_id":1e19}"#,
        r#"{"order_id":1e999999999}"#,
        r#"{"d":"1e999"}"#,
        r#"{"d":"inf"}"#,
    ] {
        assert_fails(encode(&format, json), "expected");
    }
}

#[test]
fn patterns_are_those_of_ecma_262() {
    let check = |pattern: &str, text: &str| {
        let format = compile(&json!({ "type": "string", "pattern": pattern }).to_string());
        encode(&format, &json::quote(text))
    };
    for (pattern, fits, other) in [
        (r"^\w{1,256}$", "abc", "müller"),
        (r"^\d+$", "12", "١٢"),
        (r"^(?!\s*$).+", "a", " \u{feff}"),
        (r"^[\w-.]+$", "a-.b", "a,b"),
        (r"^(?:[a-z]+(?:-[a-z]+)?)+$", "aa-bb-cc", "a-b-c"),
        (r"^(?:\w+-?\w*)+$", "a-b", "a--b"),
        (r"^[^\W_]$", "a", "_"),
        (r"\bber\b", "über", "aber"),
        (r"^.$", "😀", "\r"),
        (r"^a$", "a", "a\n"),
        (r"^{\w+}]$", "{a}]", "a"),
        (r"^[[&&~~]+\/\<$", "[&~/<", "a/<"),
        (r"^[^]$|[]", "\n", "ab"),
        (r"^\ud83d\ude00\u00fc\x41\cJ\0$", "😀üA\n\0", ""),
        (r"^[\u0020-\ud900]+$", "ü", "😀"),
        (r"^(?<q>['x])\p{L}+\k<q>$", "'ü'", "'üx"),
    ] {
        check(pattern, fits).expect(pattern);
        assert_fails(check(pattern, other), "does not match");
    }
    for pattern in [r"\Qa\E", "[a", "[z-a]", "(", "\\"] {
        assert_fails(check(pattern, "a"), "is not supported");
    }
    assert_fails(
        check(r"^(a|aa|(?=a)a)+\1$", &format!("{}!", "a".repeat(60))),
        "takes too long",
    );
}

#[test]
fn schema_files_take_types_from_their_neighbours() {
    let folder =
        std::env::temp_dir().join(format!("millstream-schema-files-{}", std::process::id()));
    std::fs::create_dir_all(folder.join("common")).unwrap();
    let write = |name: &str, text: &[u8]| std::fs::write(folder.join(name), text).unwrap();
    let record = |name: &str, kind: Value| {
        let fields = [json!({ "name": "f", "type": kind })];
        json!({ "type": "record", "name": name, "namespace": "shop", "fields": fields }).to_string()
    };
    let load = |name: &str| {
        Schema::from_file(&folder.join(name)).map(|it| Format::Schema(Arc::new(it), None))
    };

    write(
        "order.avsc",
        &[
            b"/* Gr\xf6\xdfe */",
            record("Order", json!("Customer")).as_bytes(),
        ]
        .concat(),
    );
    write(
        "people.avsc",
        record("Customer", json!(["int", "Order", "shop.Address"])).as_bytes(),
    );
    write("broken.avsc", b"{");
    assert_fails(load("order.avsc"), "the type shop.Address is not defined");
    write("address-1.avsc", record("Address", json!("int")).as_bytes());
    write(
        "address-2.avsc",
        record("Address", json!("string")).as_bytes(),
    );
    assert_fails(
        load("order.avsc"),
        "differs between address-1.avsc, address-2.avsc",
    );
    write(
        "Address.avsc",
        record("Address", json!("boolean")).as_bytes(),
    );
    assert_eq!(
        encode(&load("order.avsc").unwrap(), r#"{"f":{"f":{"f":true}}}"#),
        Ok(vec![4, 1])
    );
    write(
        "latin.avsc",
        b"{\"type\":\"enum\",\"name\":\"E\",\"symbols\":[\"\xf6\"]}",
    );
    assert_fails(load("latin.avsc"), "not UTF-8");

    write("order.json", br##"// Orders.
        {"properties":{"a":{"$ref":"./common/a.json#/$defs/a"},"b":{"$ref":"https://shop.example/id.json"}}}"##);
    write("common/a.json", br#"{"$defs":{"a":{"items":{"$ref":"id.json"},"properties":{"up":{"$ref":"../order.json"}}}}}"#);
    write("common/id.json", br#"{"type":"integer"}"#);
    write(
        "id.json",
        br#"{"$id":"https://shop.example/id.json","type":"string"}"#,
    );
    let format = load("order.json").unwrap();
    encode(&format, r#"{"a":{"up":{"a":[1]}},"b":"x"}"#).unwrap();
    assert_fails(
        encode(&format, r#"{"a":{"up":{"a":["x"]}}}"#),
        "field a.up.a[0]: expected \"integer\"",
    );
    assert_fails(
        encode(&format, r#"{"b":1}"#),
        "field b: expected \"string\"",
    );

    write(
        "order.proto",
        b"// Gr\xf6\xdfe\nmessage Order { optional int32 size = 1; }",
    );
    assert_eq!(
        encode(&load("order.proto").unwrap(), r#"{"size":1}"#),
        Ok(vec![8, 1])
    );
    std::fs::remove_dir_all(folder).unwrap();
}

#[test]
fn keys_that_look_like_unknown_ids_do_not_stop_the_lookups_for_values() {
    let mut decoder = decoder(registry_with(&[("AVRO", r#""int""#)]), Format::Auto, None);
    // Failures expire, so on a stalled machine it takes more keys to reach the limit.
    let is_stopped = (2..100_000_i64).any(|id| {
        let reason =
            read(&mut decoder, &payload(Side::Key, &(id << 24).to_be_bytes())).unwrap_err();
        reason == "too many schema ids are unknown"
    });
    assert!(is_stopped);
    assert_eq!(
        read(&mut decoder, &payload(Side::Value, &[0, 0, 0, 0, 1, 2])),
        Ok(("1".into(), None))
    );
}

#[test]
fn the_records_of_streams_groups_are_decoded() {
    let tasks = StreamsAssignment {
        standby_tasks: vec![StreamsTaskIds {
            subtopology_id: "0".into(),
            partitions: vec![1],
        }],
        ..Default::default()
    };
    let changelog = StreamsTopicInfo {
        name: "counts".into(),
        topic_configs: vec![StreamsKeyValue {
            key: "a".into(),
            value: "b".into(),
        }],
        ..Default::default()
    };
    let subtopology = StreamsSubtopology {
        state_changelog_topics: vec![changelog],
        ..Default::default()
    };
    let topology = StreamsTopology {
        subtopologies: vec![subtopology],
        ..Default::default()
    };
    for (record, name, part) in [
        (
            StreamsRecord::Metadata(Some(Default::default())),
            "Metadata",
            r#""validated_topology_epoch":-1"#,
        ),
        (
            StreamsRecord::Member("m".into(), Some(Default::default())),
            "MemberMetadata",
            r#""endpoint":"#,
        ),
        (
            StreamsRecord::TargetMetadata(Some(Default::default())),
            "TargetAssignmentMetadata",
            r#""assignment_epoch":0"#,
        ),
        (
            StreamsRecord::Target("m".into(), Some(tasks)),
            "TargetAssignmentMember",
            r#""standby":[{"subtopology":"0","partitions":[1]}]"#,
        ),
        (
            StreamsRecord::Current("m".into(), Some(Default::default())),
            "CurrentMemberAssignment",
            r#""member_epoch":0"#,
        ),
        (
            StreamsRecord::Topology(Some(topology)),
            "Topology",
            r#""configs":{"a":"b"}"#,
        ),
    ] {
        let (key, value) = record.encode("app").unwrap();
        let decode = |value| group_records::decode("__consumer_offsets", &key, value).unwrap();
        assert!(
            decode(None).starts_with(&format!(r#"{{"type":"StreamsGroup{name}","group":"app""#)),
            "{name}"
        );
        assert!(decode(value.as_deref()).contains(part), "{name}");
    }
    assert_fails(
        group_records::decode("__consumer_offsets", &[0, 99], None),
        "type 99 is not known",
    );
}
