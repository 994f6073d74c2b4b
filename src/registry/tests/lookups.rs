//! Which version a lookup or a repeated registration finds, also among those of another registry.

use super::*;
use millstream_schemas::{ParsedSchema, SchemaType};

const ORDER: &str = "syntax = 'proto3'; package shop; option optimize_for = CODE_SIZE;
    message Order {
      option deprecated = true;
      map<string, State> states = 1;
      repeated int32 item_ids = 2 [packed = false, json_name = 'itemIds'];
    }
    enum State { option allow_alias = true; reserved 5; NEW = 0; FRESH = 0 [deprecated = true]; }
    service Shop { rpc Place(Order) returns (Order); }";
/// What Karapace keeps of that file's descriptor.
const ORDER_IN_KARAPACE: &str = "syntax = 'proto3'; package shop; option optimize_for = 2;
    message Order {
      repeated .shop.Order.StatesEntry states = 1;
      repeated int32 item_ids = 2;
      message StatesEntry { string key = 1; .shop.State value = 2; }
    }
    enum State { NEW = 0; FRESH = 0 [deprecated = true]; }";

fn text(schema: &str) -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": schema })
}

fn descriptor(schema: &str) -> Value {
    let parsed = ParsedSchema::parse(SchemaType::Protobuf, schema, &[]).unwrap();
    text(&parsed.serialized().unwrap())
}

fn after_karapace() -> (Memory, Client) {
    let (topic, client) = start();
    let value = json!({ "schema": ORDER_IN_KARAPACE, "schemaType": "PROTOBUF" });
    store(&topic, "s", 1, 7, value);
    (topic, client)
}

#[track_caller]
fn assert_found(client: &Client, query: &str, body: &Value, id: i64) {
    for path in ["/subjects/s", "/subjects/s/versions"] {
        assert_eq!(client.post(&format!("{path}{query}"), body).ok()["id"], id);
    }
}

#[test]
fn descriptor_finds_the_text_that_karapace_made_of_it() {
    let (topic, client) = after_karapace();
    for query in ["", "?normalize=true"] {
        assert_found(&client, query, &descriptor(ORDER), 7);
    }
    assert!(written(&topic, 1).is_empty());
}

#[test]
fn text_is_found_although_karapace_has_quoted_its_options() {
    let file = |body: &str| {
        format!(
            "syntax = 'proto3'; message Rule {{ repeated int32 in = 1; string id = 2; }}
             extend google.protobuf.EnumOptions {{ Rule rule = 5000; }} enum E {{ {body} A = 0; }}"
        )
    };
    let (topic, client) = start();
    let stored = file("option (rule) = { in: ['1', '2'], id: '1' };");
    store(
        &topic,
        "s",
        1,
        7,
        json!({ "schema": stored, "schemaType": "PROTOBUF" }),
    );
    let sent = file("option (rule) = { in: [1, 2], id: '1' }; reserved 5;");
    assert_found(&client, "", &text(&sent), 7);
    for other in [sent.replace("'1'", "'01'"), sent + "service S {}"] {
        client.post("/subjects/s", &text(&other)).fails(40403);
    }
}

#[test]
fn changed_descriptor_gets_a_new_id_after_karapace() {
    for (old, new) in [
        ("int32", "int64"),
        ("states = 1;", "states = 1; bool paid = 3;"),
    ] {
        let (client, changed) = (after_karapace().1, descriptor(&ORDER.replace(old, new)));
        client.post("/subjects/s", &changed).fails(40403);
        assert_eq!(client.register("s", &changed), 8, "{new}");
        assert_found(&client, "", &descriptor(ORDER), 7);
    }
}

#[test]
fn descriptor_finds_its_version_without_the_options_that_karapace_dropped_until_it_is_registered() {
    for (old, new) in [
        ("'itemIds'", "'items'"),
        ("packed = false", "(confluent.field_meta).tags = 'PII'"),
    ] {
        let (client, whole) = (after_karapace().1, descriptor(&ORDER.replace(old, new)));
        assert_eq!(client.post("/subjects/s", &whole).ok()["id"], 7, "{new}");
        assert_eq!(client.register("s", &whole), 8, "{new}");
        assert_found(&client, "", &whole, 8);
        assert_found(&client, "", &descriptor(ORDER), 7);
    }
}

/// The descriptors are those of `protoc`. The texts are what Karapace makes of them since it keeps the options of messages.
#[test]
fn descriptor_finds_the_text_of_a_later_karapace() {
    // It has a map, `[packed = false, json_name = 'items']`, `[deprecated = true]`, a service and an enum with aliases.
    let proto3 = (
        "CgdvLnByb3RvEgRzaG9wIt0BCgVPcmRlchIvCgZzdGF0ZXMYASADKAsyFy5zaG9wLk9yZGVyLlN0YXRlc0VudHJ5UgZzdGF0ZXMSGwoIaXRlbV9pZHMY\
         AiADKAVCAhAAUgVpdGVtcxIbCgRub3RlGAMgASgJQgIYAUgAUgRub3RliAEBGkYKC1N0YXRlc0VudHJ5EhAKA2tleRgBIAEoCVIDa2V5EiEKBXZhbHVl\
         GAIgASgOMgsuc2hvcC5TdGF0ZVIFdmFsdWU6AjgBGgcKAU46AhgAIgsKAkluEgUKAUEQADoCGAFCBwoFX25vdGUqKQoFU3RhdGUSBwoDTkVXEAASDQoF\
         RlJFU0gQABoCCAEaAhABIgQIBRAFMikKBFNob3ASIQoFUGxhY2USCy5zaG9wLk9yZGVyGgsuc2hvcC5PcmRlckICSAJiBnByb3RvMw==",
        "syntax = 'proto3'; package shop; option optimize_for = 2;
         enum State { NEW = 0; FRESH = 0 [deprecated = true]; }
         message Order {
           option deprecated = true;
           repeated .shop.Order.StatesEntry states = 1; repeated int32 item_ids = 2; optional string note = 3;
           message StatesEntry { option map_entry = true; string key = 1; .shop.State value = 2; }
           message N {}
           enum In { A = 0; }
         }",
    );
    // It has a default, a map and an extension field.
    let proto2 = (
        "CgdwLnByb3RvEgRzaG9wInYKBU9yZGVyEg8KAWEYASABKAU6ATVSAWESIAoBbRgEIAMoCzISLnNob3AuT3JkZXIuTUVudHJ5UgFtGjQKBk1FbnRyeRIQ\
         CgNrZXkYASABKAVSA2tleRIUCgV2YWx1ZRgCIAEoBVIFdmFsdWU6AjgBKgQIChAVOhkKAWUSCy5zaG9wLk9yZGVyGAogASgFUgFl",
        "package shop;
         message Order {
           int32 a = 1; repeated .shop.Order.MEntry m = 4;
           message MEntry { option map_entry = true; int32 key = 1; int32 value = 2; }
         }",
    );
    for (sent, stored) in [proto3, proto2] {
        let (topic, client) = start();
        store(
            &topic,
            "s",
            1,
            7,
            json!({ "schema": stored, "schemaType": "PROTOBUF" }),
        );
        assert_eq!(
            client.post("/subjects/s", &text(sent)).ok()["id"],
            7,
            "{stored}"
        );
    }
}

#[test]
fn what_karapace_drops_counts_in_other_versions() {
    let (_, client) = start();
    client.register("s", &text(ORDER_IN_KARAPACE));
    assert_eq!(client.register("s", &descriptor(ORDER)), 2);
}

#[test]
fn equal_version_is_preferred_to_an_equivalent_one() {
    let (topic, client) = after_karapace();
    let contract = json!({ "metadata": { "properties": { "owner": "ann" } } });
    store(&topic, "s", 2, 8, with(descriptor(ORDER), contract));
    assert_found(&client, "", &descriptor(ORDER), 8);
}

#[test]
fn spelling_of_a_compiler_or_another_registry_is_ignored() {
    let plain = "package p; message M { optional M next_one = 1; map<int32, M> all = 2; }";
    let respelled = plain.replace(
        "M next_one = 1",
        ".p.M next_one = 1 [json_name = 'nextOne']",
    );
    let (_, client) = start();
    client.register("s", &text(plain));
    assert_found(&client, "", &descriptor(&respelled), 1);
    assert_found(&client, "?normalize=true", &text(&respelled), 1);
    assert_eq!(client.register("s", &text(&respelled)), 2);

    let (topic, client) = start();
    store(&topic, "s", 1, 7, text(&respelled));
    assert_found(&client, "", &text(plain), 7);
}

#[test]
fn schemas_that_read_records_differently_are_not_equivalent() {
    let entry_first = "repeated AEntry a = 1;
        message AEntry { option map_entry = true; optional bool key = 1; optional bool value = 2; } message N {}";
    for pair in [
        ["enum E { A = 1; B = 2; }", "enum E { B = 2; A = 1; }"],
        ["message A {} message B {}", "message B {} message A {}"],
        ["map<bool, bool> a = 1; message N {}", entry_first],
        [
            "optional int32 a = 1;",
            "optional int32 a = 1 [default = 1];",
        ],
        [
            "optional float a = 1 [default = 0.0];",
            "optional float a = 1 [default = -0.0];",
        ],
        [
            "optional int32 a_b = 1;",
            "optional int32 a_b = 1 [json_name = 'a_b'];",
        ],
    ] {
        let [stored, sent] = pair.map(|it| format!("message M {{ {it} }}"));
        let (topic, client) = start();
        store(&topic, "s", 1, 7, text(&stored));
        assert_found(&client, "", &descriptor(&stored), 7);
        client.post("/subjects/s", &descriptor(&sent)).fails(40403);
    }
}

#[test]
fn option_that_confluent_has_split_is_merged_unless_it_is_repeated() {
    let file = |label: &str, options: &str| {
        text(&format!(
            "syntax = 'proto3'; package p; message Size {{ int32 min = 1; int32 max = 2; }}
             message Rule {{ {label} Size size = 1; }} extend google.protobuf.FieldOptions {{ Rule rule = 5000; }}
             message M {{ string a = 1 [{options}]; }}"
        ))
    };
    let split = "(p.rule) = { size: [{ min: 1 }, { max: 9 }] }";
    let (topic, client) = start();
    store(&topic, "s", 1, 7, file("", split));
    store(&topic, "s", 2, 8, file("repeated", split));
    let sent = file("", "(rule).size.min = 1, (rule).size.max = 9");
    assert_found(&client, "?normalize=true", &sent, 7);
    for other in [
        file("", "(rule).size.min = 1, (rule).size.max = 8"),
        file("repeated", "(rule) = { size: { min: 1, max: 9 } }"),
    ] {
        client
            .post("/subjects/s?normalize=true", &other)
            .fails(40403);
    }
}

#[test]
fn reference_to_an_unchanged_built_in_file_may_be_omitted() {
    let date = "syntax = 'proto3'; package google.type; option go_package = 'date';
        message Date { int32 year = 1; int32 month = 2; int32 day = 3; }";
    let order =
        text("import 'google/type/date.proto'; message M { optional google.type.Date day = 1; }");
    let references = json!({ "references": [{ "name": "google/type/date.proto", "subject": "date", "version": 1 }] });
    for (date, status) in [(date, 200), (&date.replace("int32", "string"), 404)] {
        let (_, client) = start();
        client.register("date", &text(date));
        client.register("s", &with(order.clone(), references.clone()));
        assert_eq!(client.post("/subjects/s", &order).0, status);
    }
}

#[test]
fn version_with_the_exact_metadata_is_preferred() {
    let (_, client) = start();
    client.register("s", &numbered(1));
    client.register("s", &with(numbered(1), json!({ "version": 2 })));
    assert_found(&client, "", &numbered(1), 1);
    client.delete("/subjects/s/versions/1").ok();
    assert_found(&client, "", &numbered(1), 2);
}
