//! Protobuf's text, descriptors and rules.

use super::{assert_invalid, assert_verdicts, conflicts, parse};
use crate::compatibility::SchemaType::Protobuf;
use crate::compatibility::{Dependency, ParsedSchema};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::DescriptorPool;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;

pub const ORDER: &str = r#"// An order.
syntax = 'proto3'; package shop.v1;
option java_package = "com." "shop";
import "google/protobuf/timestamp.proto";
enum State { NEW = 0; GONE = -0x1 [deprecated = true]; reserved 5 to max; }
message Order {
  /* Nested. */ message Item { optional State state = 1; }
  oneof payment { string card = 5; bytes cash = 4; }
  map<string, Item> items_by_name = 3;
  google.protobuf.Timestamp placed = 1 [json_name = "at", (confluent.field_meta).tags = "P\x49I", (confluent.field_meta).doc = "a\n"];
  reserved 9, 6 to 7; reserved "old";
}
service Shop { rpc Place(stream Order) returns (Order.Item) { option deprecated = true; } }
"#;

pub const LEGACY: &str = r#"
message A {
  required bytes a = 1 [default = "\377\0"];
  optional double b = 2 [default = -1.5e+3];
  repeated group Pair = 3 { optional int32 c = 4 [default = 0x10]; }
  extensions 100 to max;
}
extend A { optional A more = 100; }
"#;

fn proto3(body: &str) -> String {
    format!("syntax = \"proto3\"; package p; {body}")
}

#[test]
fn canonical_text_has_confluents_layout() {
    let expected = r#"syntax = "proto3";
package shop.v1;

import "google/protobuf/timestamp.proto";

option java_package = "com.shop";

message Order {
  reserved 9, 6 to 7;
  reserved "old";

  map<string, Item> items_by_name = 3;
  google.protobuf.Timestamp placed = 1 [
    (confluent.field_meta).tags = "PII",
    (confluent.field_meta).doc = "a\n",
    json_name = "at"
  ];

  oneof payment {
    string card = 5;
    bytes cash = 4;
  }

  message Item {
    optional State state = 1;
  }
}
enum State {
  reserved 5 to max;
  NEW = 0;
  GONE = -1 [deprecated = true];
}

service Shop {
  rpc Place (stream Order) returns (Order.Item) {
    option deprecated = true;
  };
}
"#;
    assert_eq!(parse(Protobuf, ORDER).canonical(), expected);
}

#[test]
fn normalized_text_has_full_names_and_one_order() {
    let normalized = parse(Protobuf, ORDER).normalized();
    let expected = r#"message Order {
  reserved 6 to 7;
  reserved 9;
  reserved "old";

  .google.protobuf.Timestamp placed = 1 [
    (confluent.field_meta) = {
      doc: "a\n",
      tags: "PII"
    },
    json_name = "at"
  ];
  map<string, .shop.v1.Order.Item> items_by_name = 3;

  oneof payment {
    bytes cash = 4;
    string card = 5;
  }
"#;
    assert!(normalized.contains(expected), "{normalized}");
}

#[test]
fn normalized_enum_begins_with_zero() {
    let normalized = parse(Protobuf, ORDER).normalized();
    let [zero, negative] = ["NEW = 0", "GONE = -1"].map(|it| normalized.find(it).unwrap());
    assert!(zero < negative, "{normalized}");
}

#[test]
fn a_descriptor_with_too_many_values_is_refused() {
    let file = FileDescriptorProto {
        public_dependency: vec![0; 200_000],
        ..Default::default()
    };
    assert_invalid(
        Protobuf,
        &STANDARD.encode(file.encode_to_vec()),
        "100000 values",
    );
}

#[test]
fn a_descriptor_is_valid_and_means_the_same_as_its_text() {
    for text in [ORDER, LEGACY] {
        let schema = parse(Protobuf, text);
        let serialized = schema.serialized().unwrap();
        let file = FileDescriptorProto::decode(&STANDARD.decode(&serialized).unwrap()[..]);
        DescriptorPool::global()
            .add_file_descriptor_proto(file.unwrap())
            .unwrap();
        let again = parse(Protobuf, &serialized);
        assert_eq!(again.normalized(), schema.normalized());
        assert_eq!(conflicts(&again, &schema) + &conflicts(&schema, &again), "");
        let stored = parse(Protobuf, again.canonical());
        assert_eq!(stored.serialized().unwrap(), serialized);
    }
}

#[test]
fn faults_that_other_registries_accept_are_refused_only_in_new_schemas() {
    for (text, part) in [
        (proto3("message A { B b = 1; }"), "type B is in neither"),
        (
            proto3("message A { int32 a = 1; oneof o { int32 b = 1; } }"),
            "two fields with the number 1",
        ),
        (proto3("message A { int32 a = 0; }"), "out of range"),
        (
            proto3("message A { required int32 a = 1; }"),
            "cannot be required",
        ),
        (
            proto3("message A { map<float, A> a = 1; }"),
            "cannot have keys",
        ),
        (proto3("message A {} enum A {}"), "p.A is defined twice"),
        (
            "message A {\n int32 a = 1; }".into(),
            "line 2: the field a needs a label",
        ),
    ] {
        assert_invalid(Protobuf, &text, part);
        let stored = ParsedSchema::parse_stored(Protobuf, &text, &[]).unwrap();
        assert_eq!(conflicts(&stored, &stored), "");
    }
    assert_invalid(
        Protobuf,
        "edition = \"2023\";",
        "editions are not supported",
    );
    assert_invalid(Protobuf, "/* a */ // b\rmessage A {}", "only comments");
    assert_invalid(Protobuf, "message A {", "found the end");
    assert_invalid(Protobuf, "nonsense", "neither .proto text nor a descriptor");
    parse(
        Protobuf,
        &proto3("message A { google.type.Month a = 1; confluent.type.Decimal b = 2; }"),
    );
}

#[test]
fn fields_are_matched_by_number() {
    let table = "
        int32 a = 1; | bool b = 1; string c = 2; |
        int32 a = 1; | |
        int32 a = 1; | sint32 a = 1; | FIELD_SCALAR_KIND_CHANGED M.a
        int32 a = 1; | E a = 1; enum E { Z = 0; } |
        bytes a = 1; | M a = 1; | FIELD_KIND_CHANGED M.a
        optional string a = 1; | repeated bytes a = 1; |
        optional int32 a = 1; | repeated int32 a = 1; | FIELD_NUMERIC_LABEL_CHANGED M.a
        M a = 1; | .p.M a = 1; |
        M a = 1; | N a = 1; message N {} | FIELD_NAMED_TYPE_CHANGED M.a
        map<string, int32> a = 1; | map<string, float> a = 1; | FIELD_SCALAR_KIND_CHANGED M.a
        message N { float f = 1; } | message N { double f = 1; } | FIELD_SCALAR_KIND_CHANGED M.N.f
        message N {} | | MESSAGE_REMOVED M.N
        oneof o { int32 a = 1; int32 b = 2; } | oneof o { int32 a = 1; } | ONEOF_FIELD_REMOVED M.b
        oneof o { int32 a = 1; int32 b = 2; } | |
        oneof o { int32 a = 1; int32 b = 2; } | oneof q { int32 a = 1; int32 c = 3; } int32 b = 2; |
        int32 a = 1; | oneof o { int32 a = 1; int32 b = 2; } |
        int32 a = 1; int32 b = 2; | oneof o { int32 a = 1; int32 b = 2; } | MULTIPLE_FIELDS_MOVED_TO_ONEOF M.o
        int32 a = 1; oneof o { int32 b = 2; } | oneof o { int32 a = 1; int32 b = 2; } | FIELD_MOVED_TO_EXISTING_ONEOF M.o
    ";
    assert_verdicts(
        Protobuf,
        |it| proto3(&format!("message M {{ {it} }}")),
        table,
    );
}

#[test]
fn map_is_compatible_with_a_list_of_its_entries() {
    let table = "
        repeated AEntry a = 1; ENTRY | map<string, int64> a = 1; |
        map<string, int64> a = 1; | repeated AEntry a = 1; ENTRY |
        repeated AEntry a = 1; ENTRY | map<string, float> a = 1; | FIELD_SCALAR_KIND_CHANGED M.a
        AEntry a = 1; ENTRY | map<string, int32> a = 1; | FIELD_KIND_CHANGED M.a
        repeated AEntry a = 1; ENTRY | | MESSAGE_REMOVED M.AEntry
        map<string, int32> a = 1; | repeated AEntry a = 1; message AEntry { string key = 2; int32 value = 1; } | FIELD_KIND_CHANGED M.a
    ";
    let entry = "message AEntry { string key = 1; int32 value = 2; }";
    let complete = |it: &str| proto3(&format!("message M {{ {it} }}")).replace("ENTRY", entry);
    assert_verdicts(Protobuf, complete, table);
}

#[test]
fn packages_and_required_fields_must_stay() {
    let table = "
        package a; | package b; | PACKAGE_CHANGED
        message M {} | message M { required int32 a = 1; } | REQUIRED_FIELD_ADDED M.a
        message M { required int32 a = 1; } | message M {} | REQUIRED_FIELD_REMOVED M.a
        message M {} message N {} enum E { A = 0; } | message N {} message M {} |
    ";
    assert_verdicts(Protobuf, str::to_owned, table);
}

#[test]
fn referenced_messages_are_compared() {
    let text = proto3("import \"item.proto\"; message M { q.Item item = 1; }");
    let [int, long, float] = ["int32", "int64", "float"].map(|kind| {
        let item = format!("package q; message Item {{ optional {kind} n = 1; }}");
        ParsedSchema::parse(
            Protobuf,
            &text,
            &[Dependency {
                name: "item.proto",
                text: &item,
            }],
        )
        .unwrap()
    });
    assert_eq!(conflicts(&long, &int), "");
    assert_eq!(conflicts(&float, &int), "FIELD_NAMED_TYPE_CHANGED M.item.n");
}
