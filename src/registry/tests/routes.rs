//! Every route, on one registry.

use super::*;

const ADDRESS: &str = "syntax = \"proto3\"; package shop; message Address { string city = 1; }";
const ORDER: &str = "syntax = \"proto3\"; package shop; import \"address.proto\"; message Order { Address to = 1; }";

#[test]
fn an_empty_registry_answers_without_creating_its_topic() {
    let (topic, client) = start();
    assert_eq!(client.get("/").ok(), json!({}));
    assert_eq!(client.send("HEAD", "/subjects", ()).0, 200);
    assert_eq!(client.get("/subjects/").ok(), json!([]));
    assert_eq!(client.get("/schemas").ok(), json!([]));
    assert_eq!(
        client.get("/schemas/types").ok(),
        json!(["AVRO", "JSON", "PROTOBUF"])
    );
    assert_eq!(client.get("/contexts").ok(), json!(["."]));
    assert_eq!(
        client.get("/config").ok(),
        json!({ "compatibilityLevel": "BACKWARD" })
    );
    assert_eq!(client.get("/mode").ok(), json!({ "mode": "READWRITE" }));
    assert_eq!(
        client.get("/subjects/s/versions").fails(40401),
        "Subject 's' not found."
    );
    client.get("/subjects/s/versions/latest").fails(40401);
    client.post("/subjects/s", &numbered(1)).fails(40401);
    client.delete("/subjects/s").fails(40401);
    for path in [
        "ids/1",
        "ids/x",
        "ids/1/schema",
        "ids/1/subjects",
        "ids/1/versions",
        "guids/1",
    ] {
        client.get(&format!("/schemas/{path}")).fails(40403);
    }
    assert!(!topic.log().exists);
}

#[test]
fn a_schema_has_one_id_and_one_version_in_each_subject() {
    let (topic, client) = start();
    assert_eq!(
        client.try_register("a", &numbered(1)).ok(),
        json!({ "id": 1 })
    );
    assert_eq!(client.register("a", &numbered(2)), 2);
    assert_eq!(client.register("b%2Fc.proto", &numbered(2)), 2);
    let spaced = numbered(1)["schema"].as_str().unwrap().replace(',', ", ");
    assert_eq!(client.register("a", &json!({ "schema": spaced })), 1);
    assert_eq!(topic.log().end, 3);

    let second = with(
        json!({ "subject": "a", "version": 2, "id": 2 }),
        numbered(2),
    );
    for version in ["2", "latest", "-1"] {
        assert_eq!(
            client.get(&format!("/subjects/a/versions/{version}")).ok(),
            second
        );
    }
    assert_eq!(client.post("/subjects/a", &numbered(2)).ok(), second);
    client.post("/subjects/a", &numbered(3)).fails(40403);
    assert_eq!(
        client.get("/subjects/a/versions/3").fails(40402),
        "Version 3 not found."
    );
    for version in ["0", "-2", "first", "2147483648"] {
        client
            .get(&format!("/subjects/a/versions/{version}"))
            .fails(42202);
    }
    assert_eq!(client.get("/subjects").ok(), json!(["a", "b/c.proto"]));
    assert_eq!(client.get("/subjects/a/versions").ok(), json!([1, 2]));
    assert_eq!(client.get("/schemas/ids/2?subject=other").ok(), numbered(2));
    assert_eq!(
        client.get("/schemas/ids/1?fetchMaxId=true").ok()["maxId"],
        2
    );
    assert_eq!(
        client.get("/schemas/ids/2/subjects").ok(),
        json!(["a", "b/c.proto"])
    );
    let places =
        json!([{ "subject": "a", "version": 2 }, { "subject": "b/c.proto", "version": 1 }]);
    assert_eq!(client.get("/schemas/ids/2/versions").ok(), places);
    for path in ["/schemas/ids/2/schema", "/subjects/a/versions/2/schema"] {
        assert_eq!(client.get(path).ok().to_string(), numbered(2)["schema"]);
    }
    let stats = client.registry.stats();
    assert_eq!((stats.subjects, stats.versions, stats.schemas), (2, 3, 2));
}

#[test]
fn a_guid_is_the_md5_of_the_schema_and_goes_to_clients_that_accept_it() {
    let client = start().1.with_details();
    let guid = "095d71cf-1255-6b9d-5e33-0ad575b3df5d";
    let registered = client
        .try_register("s", &json!({ "schema": "{\"type\": \"string\"}" }))
        .ok();
    let schema =
        json!({ "guid": guid, "schemaType": "AVRO", "schema": "\"string\"", "deleted": false });
    assert_eq!(
        registered,
        with(schema.clone(), json!({ "id": 1, "version": 1 }))
    );
    let stored = with(schema, json!({ "ts": 1000 }));
    assert_eq!(client.get(&format!("/schemas/guids/{guid}")).ok(), stored);
    assert_eq!(
        client.get("/schemas/ids/1").ok(),
        with(stored, json!({ "subject": "s", "version": 1 }))
    );
    assert_eq!(
        client.get(&format!("/schemas/guids/{guid}/ids")).ok(),
        json!([{ "context": ".", "id": 1 }])
    );
    let unknown = guid.replace('5', "6");
    client
        .get(&format!("/schemas/guids/{unknown}"))
        .fails(40403);
    assert_eq!(
        client.get(&format!("/schemas/guids/{unknown}/ids")).ok(),
        json!([])
    );
    let ids: Vec<String> = client
        .registry
        .ids_of("s")
        .unwrap()
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(ids, ["1", guid]);
}

#[test]
fn a_changed_comment_or_default_is_a_new_version() {
    let (_, client) = start();
    let field = json!({ "name": "f", "type": "int", "default": 0 });
    for (id, more) in [
        json!({}),
        json!({ "doc": "new" }),
        json!({ "default": 1 }),
        json!({ "x": 1 }),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(
            client.register("s", &record("R", json!([with(field.clone(), more)]))),
            id as i64 + 1
        );
    }
}

#[test]
fn invalid_requests_are_refused() {
    let (topic, client) = start();
    for body in [
        json!({}),
        json!({ "schema": " " }),
        json!({ "schema": 5 }),
        json!({ "schema": "{\"type\": \"nothing\"}" }),
        json!({ "schema": "{", "schemaType": "JSON" }),
        json!({ "schema": "message {", "schemaType": "PROTOBUF" }),
        json!({ "schema": "\"int\"", "schemaType": "XML" }),
        referring("S", "missing"),
    ] {
        client.try_register("s", &body).fails(42201);
    }
    client.send("POST", "/subjects/s/versions", "{").fails(400);
    client.send("POST", "/subjects/s/versions", "[]").fails(400);
    client.send("POST", "/subjects/s/versions", ()).fails(422);
    client.try_register("a%0Ab", &numbered(1)).fails(42208);
    client.try_register("%FF", &numbered(1)).fails(400);
    client.get("/subjects?limit=many").fails(400);
    client.send("PUT", "/subjects/s/versions", ()).fails(405);
    client.get("/nothing").fails(404);
    let form = client
        .request("POST", "/subjects/s/versions")
        .header("content-type", "text/plain");
    let form = form.body(numbered(1).to_string().into()).unwrap();
    runtime().block_on(client.respond(form)).fails(415);
    runtime()
        .block_on(client.respond(Request::new(Body::empty())))
        .fails(401);
    assert!(!topic.log().exists);
}

#[test]
fn what_is_not_built_is_refused_by_name() {
    let (_, client) = start();
    client.register(":.:s", &numbered(1));
    client.register("t", &referring("T", "s"));
    assert_eq!(
        client.get("/contexts/./subjects?subjectPrefix=:*:s").ok(),
        json!(["s"])
    );
    for (path, word) in [
        ("/subjects/:.other:s/versions", "contexts"),
        ("/subjects?subjectPrefix=:.other:", "contexts"),
        ("/schemas/ids/1?subject=:.other:s", "contexts"),
        ("/contexts/.other/subjects", "contexts"),
        ("/config/:.other:", "contexts"),
        ("/schemas/ids/2?format=other", "other"),
        ("/schemas/ids/1?findTags=PII", "findTags"),
        ("/schemas?lifecycle=STRONG", "lifecycle"),
    ] {
        assert!(client.get(path).fails(42205).contains(word), "{path}");
    }
    client
        .post("/subjects/s/versions/1/tags", &json!({}))
        .fails(42205);
    client
        .try_register(
            "s",
            &with(numbered(2), json!({ "propagateSchemaTags": true })),
        )
        .fails(42205);
    for setting in [
        json!({ "validateFields": true }),
        json!({ "compatibilityPolicy": "LENIENT" }),
        json!({ "x": 1 }),
    ] {
        client.put("/config", setting).fails(42205);
    }
    client
        .put(
            "/config",
            json!({ "validateFields": false, "compatibilityPolicy": "STRICT" }),
        )
        .ok();
    for path in [
        "/associations/resources/-/orders",
        "/exporters",
        "/dek-registry/v1/keks",
    ] {
        assert!(client.get(path).fails(404).contains("does not support"));
    }
}

#[test]
fn lists_have_prefixes_and_pages() {
    let (_, client) = start();
    for (number, subject) in ["a1", "a2", "a2", "a2", "a3", "b"].into_iter().enumerate() {
        client.register(subject, &numbered(number));
    }
    client.delete("/subjects/a3").ok();
    client.delete("/subjects/a2/versions/3").ok();
    let ids = |query: &str| {
        let list = client.get(&format!("/schemas?{query}")).ok();
        Value::from_iter(list.as_array().unwrap().iter().map(|it| it["id"].clone()))
    };
    assert_eq!(ids(""), json!([1, 2, 3, 6]));
    assert_eq!(ids("latestOnly=true&subjectPrefix=a"), json!([1, 3]));
    assert_eq!(ids("latestOnly=true&deleted=true"), json!([1, 4, 5, 6]));
    assert_eq!(ids("deleted=True&offset=2&limit=3"), json!([3, 4, 5]));
    for (path, expected) in [
        ("/subjects?subjectPrefix=a", json!(["a1", "a2"])),
        (
            "/subjects?deleted=true&offset=2&limit=-1",
            json!(["a3", "b"]),
        ),
        ("/subjects?deletedOnly=true", json!(["a3"])),
        ("/subjects?deleted=False&limit=1", json!(["a1"])),
        ("/subjects/a2/versions?offset=1", json!([2])),
        ("/subjects/a2/versions?deleted=true", json!([1, 2, 3])),
        ("/subjects/a2/versions?deletedOnly=true", json!([3])),
        (
            "/subjects/a2/versions?deletedAsNegative=true",
            json!([1, 2, -3]),
        ),
        ("/schemas/ids/5/subjects", json!([])),
        ("/schemas/ids/5/subjects?deleted=true", json!(["a3"])),
    ] {
        assert_eq!(client.get(path).ok(), expected, "{path}");
    }
}

#[test]
fn a_version_is_deleted_in_two_steps() {
    let (_, client) = start();
    for number in 1..=3 {
        client.register("s", &numbered(number));
    }
    client.delete("/subjects/s/versions/4").fails(40402);
    client
        .delete("/subjects/s/versions/3?permanent=true")
        .fails(40407);
    assert_eq!(client.delete("/subjects/s/versions/latest").ok(), 3);
    client.delete("/subjects/s/versions/3").fails(40406);
    client.get("/subjects/s/versions/3").fails(40402);
    client.post("/subjects/s", &numbered(3)).fails(40403);
    assert_eq!(
        client.post("/subjects/s?deleted=true", &numbered(3)).ok()["version"],
        3
    );
    assert_eq!(
        client.get("/subjects/s/versions/3?deleted=true").ok()["id"],
        3
    );
    assert_eq!(client.get("/subjects/s/versions/latest").ok()["id"], 2);
    assert_eq!(client.get("/schemas/ids/3").ok(), numbered(3));
    assert_eq!(client.registry.ids_of("s").unwrap().len(), 6);

    // It returns with its id, as a new version that replaces the deleted one.
    assert_eq!(client.register("s", &numbered(3)), 3);
    assert_eq!(
        client.get("/subjects/s/versions?deleted=true").ok(),
        json!([1, 2, 4])
    );
    client.delete("/subjects/s/versions/4").ok();
    assert_eq!(
        client
            .delete("/subjects/s/versions/latest?permanent=true")
            .ok(),
        4
    );
    client.get("/schemas/ids/3").fails(40403);
    assert_eq!(client.register("s", &numbered(3)), 4);
}

#[test]
fn a_subject_is_deleted_in_two_steps_and_its_settings_with_the_second() {
    let (_, client) = start();
    client.register("s", &numbered(1));
    client.register("s", &numbered(2));
    client
        .put("/config/s", json!({ "compatibility": "FULL" }))
        .ok();
    client.put("/mode/s", json!({ "mode": "READWRITE" })).ok();
    client.delete("/subjects/s?permanent=true").fails(40405);
    assert_eq!(client.delete("/subjects/s").ok(), json!([1, 2]));
    client.delete("/subjects/s").fails(40404);
    client.get("/subjects/s/versions").fails(40401);
    client.get("/config/s").ok();
    assert_eq!(client.register("s", &demanding()), 3);
    assert_eq!(client.delete("/subjects/s").ok(), json!([3]));
    assert_eq!(
        client.delete("/subjects/s?permanent=true").ok(),
        json!([1, 2, 3])
    );
    client.get("/config/s").fails(40408);
    client.get("/mode/s").fails(40409);
    assert_eq!(client.registry.stats().bytes, 0);
    assert_eq!(client.register("s", &numbered(1)), 4);
    assert_eq!(client.get("/subjects/s/versions").ok(), json!([1]));
}

#[test]
fn a_referenced_version_outlives_its_referrers() {
    let (_, client) = start();
    client.register("base", &numbered(1));
    let mut latest = referring("S", "base");
    latest["references"][0]["version"] = json!(-1);
    assert_eq!(client.register("user", &latest), 2);
    assert_eq!(client.get("/schemas/ids/2").ok(), referring("S", "base"));
    assert_eq!(
        client
            .get("/subjects/base/versions/latest/referencedby")
            .ok(),
        json!([2])
    );
    assert_eq!(
        client.delete("/subjects/base").fails(42206),
        "One or more references exist to the schema {magic=1,keytype=SCHEMA,subject=base,version=1}."
    );
    client.delete("/subjects/base/versions/1").fails(42206);
    client.delete("/subjects/user").ok();
    assert_eq!(
        client.get("/subjects/base/versions/1/referencedby").ok(),
        json!([])
    );
    assert_eq!(
        client
            .get("/subjects/base/versions/1/referencedby?deleted=true")
            .ok(),
        json!([2])
    );
    client.delete("/subjects/base").ok();
    assert!(
        client
            .try_register("other", &referring("T", "base"))
            .fails(42201)
            .contains("deleted")
    );
    client.delete("/subjects/base?permanent=true").fails(42206);
    client.delete("/subjects/user?permanent=true").ok();
    client.delete("/subjects/base?permanent=true").ok();
}

#[test]
fn protobuf_is_served_and_found_as_text_and_as_a_descriptor() {
    let (_, client) = start();
    client.register(
        "address.proto",
        &json!({ "schemaType": "PROTOBUF", "schema": ADDRESS }),
    );
    let references = json!([{ "name": "address.proto", "subject": "address.proto", "version": 1 }]);
    let order = json!({ "schemaType": "PROTOBUF", "schema": ORDER, "references": references });
    assert_eq!(client.register("orders-value", &order), 2);
    assert!(
        client
            .get("/schemas/ids/2/schema")
            .ok()
            .as_str()
            .unwrap()
            .contains("message Order")
    );
    let descriptor = client.get("/schemas/ids/2?format=serialized").ok();
    assert!(!descriptor["schema"].as_str().unwrap().contains(' '));
    assert_eq!(descriptor["references"], references);
    assert_eq!(
        client
            .post("/subjects/orders-value?normalize=true", &descriptor)
            .ok()["id"],
        2
    );
    assert_eq!(
        client.register("orders-value", &descriptor),
        client.register("orders-value", &descriptor)
    );
    let changed = with(
        order,
        json!({ "schema": ORDER.replace("Address to", "int32 to") }),
    );
    client.try_register("orders-value", &changed).fails(409);
    let mixed = with(numbered(1), json!({ "references": references }));
    assert!(
        client
            .try_register("avro", &mixed)
            .fails(42201)
            .contains("PROTOBUF")
    );
}

#[test]
fn a_long_topic_is_applied_in_order() {
    let (topic, client) = start();
    for id in 1..=2000 {
        store(&topic, "s", id % 7 + 1, id, numbered(id));
    }
    for id in 1994..=2000 {
        let version = client
            .get(&format!("/subjects/s/versions/{}", id % 7 + 1))
            .ok();
        assert_eq!(
            (&version["id"], &version["schema"]),
            (&json!(id), &numbered(id)["schema"])
        );
    }
}

#[test]
fn a_serializer_without_the_header_gets_the_guid() {
    let (_, client) = start();
    assert_eq!(
        client.try_register("s", &numbered(1)).ok(),
        json!({ "id": 1 })
    );
    let registered = client
        .post("/subjects/s/versions?normalize=false", &numbered(1))
        .ok();
    let stored = client.with_details().get("/subjects/s/versions/1").ok();
    assert!(registered["guid"].is_string() && registered["guid"] == stored["guid"]);
}

#[test]
fn an_avro_schema_with_its_references_inlined_is_the_same_version() {
    let (_, client) = start();
    client.register("r", &numbered(1));
    let id = client.register("t", &referring("T", "r"));
    let inner: Value = serde_json::from_str(numbered(1)["schema"].as_str().unwrap()).unwrap();
    let inlined = record("T", json!([{ "name": "r", "type": inner }]));
    assert_eq!(client.post("/subjects/t", &inlined).ok()["id"], id);
    assert_eq!(client.register("t", &inlined), id);
    let resolved = client
        .get(&format!("/schemas/ids/{id}?format=resolved"))
        .ok();
    assert_eq!(resolved["schema"], inlined["schema"]);
}

#[test]
fn normalization_is_asked_for_by_a_parameter_or_a_setting() {
    let (_, client) = start();
    let schema = |text: &str| json!({ "schemaType": "JSON", "schema": text });
    let (one, other) = (
        schema(r#"{"type":"string","title":"t"}"#),
        schema(r#"{"title":"t","type":"string"}"#),
    );
    assert_eq!(
        client
            .post("/subjects/a/versions?normalize=True", &one)
            .ok()["id"],
        1
    );
    client.put("/config/b", json!({ "normalize": true })).ok();
    assert_eq!(client.register("b", &one), 1);
    assert_eq!(client.register("c", &one), 2);
    assert_eq!(client.get("/schemas/ids/1").ok(), other);
}

#[test]
fn each_level_checks_its_direction_and_its_versions() {
    let field = |kind: &str| record("R", json!([{ "name": "f", "type": kind }]));
    // The history is a long and then a float; a reader may only widen int to long to float to double.
    for (level, accepted) in [
        ("NONE", "int long float double string"),
        ("BACKWARD", "float double"),
        ("FORWARD", "int long float"),
        ("FORWARD_TRANSITIVE", "int long"),
        ("FULL", "float"),
        ("FULL_TRANSITIVE", ""),
    ] {
        let (_, client) = start();
        client.register("s", &field("long"));
        client.register("s", &field("float"));
        client
            .put("/config", json!({ "compatibility": level.to_lowercase() }))
            .ok();
        let is_accepted = |kind: &&str| {
            client
                .post("/compatibility/subjects/s/versions", &field(kind))
                .ok()
                == json!({ "is_compatible": true })
        };
        let found: Vec<&str> = ["int", "long", "float", "double", "string"]
            .into_iter()
            .filter(is_accepted)
            .collect();
        assert_eq!(found.join(" "), accepted, "{level}");
    }
    let (_, client) = start();
    client.register("s", &field("double"));
    client
        .post("/subjects/s/versions?force=true", &field("int"))
        .ok();
    client
        .put(
            "/config/s",
            json!({ "compatibility": "BACKWARD_TRANSITIVE" }),
        )
        .ok();
    assert!(
        client
            .try_register("s", &field("long"))
            .fails(409)
            .contains("data of version 1")
    );
    client.delete("/subjects/s/versions/1").ok();
    client.register("s", &field("long"));
}

#[test]
fn a_refusal_names_the_field_and_the_reason() {
    let (_, client) = start();
    let check = |version: &str, body: &Value| {
        client.post(
            &format!("/compatibility/subjects/s/versions/{version}"),
            body,
        )
    };
    assert_eq!(
        check("latest", &demanding()).ok(),
        json!({ "is_compatible": true })
    );
    check("1", &demanding()).fails(40402);
    client.register("s", &numbered(1));
    let message = client.try_register("s", &demanding()).fails(409);
    for words in [
        "BACKWARD",
        "the new schema cannot read the data of version 1",
        "age",
        "default",
    ] {
        assert!(message.contains(words), "{message}");
    }
    let verdict = check("1?verbose=true", &demanding()).ok();
    assert_eq!(verdict["is_compatible"], false);
    assert!(message.ends_with(verdict["messages"][0].as_str().unwrap()));
    check("1", &json!({ "schema": "{" })).fails(42201);
    assert_eq!(
        check("1?verbose=true", &json!({ "schema": "{" })).ok()["is_compatible"],
        false
    );
    let json_schema = json!({ "schemaType": "JSON", "schema": "{}" });
    assert!(
        client
            .try_register("s", &json_schema)
            .fails(409)
            .contains("has the type AVRO")
    );
}

#[test]
fn settings_are_changed_one_by_one_and_inherited() {
    let (_, client) = start();
    client.get("/config/s").fails(40408);
    client.delete("/config/s").fails(40401);
    client
        .put("/config", json!({ "compatibility": "SOME" }))
        .fails(42203);
    client
        .put("/config", json!({ "normalize": "yes" }))
        .fails(422);
    let full = json!({ "compatibility": "FULL" });
    assert_eq!(
        client
            .put(
                "/config/:.:",
                with(full.clone(), json!({ "compatibilityLevel": null }))
            )
            .ok(),
        full
    );
    assert_eq!(
        client.get("/config/s?defaultToGlobal=true").ok(),
        json!({ "compatibilityLevel": "FULL" })
    );
    client.put("/config/s", json!({ "normalize": true })).ok();
    let both = json!({ "normalize": true, "compatibility": "NONE" });
    assert_eq!(
        client
            .put("/config/s", json!({ "compatibility": "NONE" }))
            .ok(),
        both
    );
    client
        .put("/config/s", json!({ "compatibility": null }))
        .ok();
    let inherited = json!({ "normalize": true, "compatibilityLevel": "FULL" });
    assert_eq!(client.get("/config/s").ok(), inherited);
    assert_eq!(client.delete("/config/s").ok(), inherited);
    assert_eq!(
        client.delete("/config").ok(),
        json!({ "compatibilityLevel": "FULL" })
    );
    assert_eq!(
        client.get("/config").ok(),
        json!({ "compatibilityLevel": "BACKWARD" })
    );
}

#[test]
fn an_alias_stands_for_its_subject() {
    let (_, client) = start();
    client.put("/config/new", json!({ "alias": "old" })).ok();
    client.register("new", &numbered(1));
    assert_eq!(client.get("/subjects").ok(), json!(["old"]));
    assert_eq!(
        client.get("/subjects/new/versions/1").ok()["subject"],
        "old"
    );
    assert_eq!(
        client.get("/schemas?subjectPrefix=n&aliases=true").ok()[0]["aliases"],
        json!(["new"])
    );
    assert_eq!(client.registry.ids_of("new"), client.registry.ids_of("old"));
}

#[test]
fn a_read_only_subject_answers_producers_but_does_not_change() {
    let (_, client) = start();
    client.register("s", &numbered(1));
    client
        .put("/mode", json!({ "mode": "FORWARD" }))
        .fails(42204);
    assert_eq!(
        client.put("/mode", json!({ "mode": "readonly" })).ok(),
        json!({ "mode": "READONLY" })
    );
    assert_eq!(
        client.get("/mode/s?defaultToGlobal=true").ok(),
        json!({ "mode": "READONLY" })
    );
    assert_eq!(client.register("s", &numbered(1)), 1);
    client.try_register("s", &numbered(2)).fails(42205);
    client.delete("/subjects/s").fails(42205);
    client.delete("/subjects/s/versions/1").fails(42205);
    client
        .put("/config/s", json!({ "compatibility": "NONE" }))
        .fails(42205);
    client.put("/mode/s", json!({ "mode": "READWRITE" })).ok();
    client.register("s", &numbered(2));
    client
        .put("/mode", json!({ "mode": "READONLY_OVERRIDE" }))
        .ok();
    client.try_register("s", &numbered(3)).fails(42205);
    assert_eq!(
        client.delete("/mode/s").ok(),
        json!({ "mode": "READWRITE" })
    );
    client.delete("/mode/s").fails(40401);
    client.delete("/mode").ok();
    client.register("s", &numbered(3));
}

#[test]
fn an_import_keeps_ids_versions_and_texts() {
    let (_, client) = start();
    let at =
        |body: Value, id: i32, version: i32| with(body, json!({ "id": id, "version": version }));
    client.register("old", &numbered(0));
    client
        .try_register("s", &at(numbered(1), 50, 3))
        .fails(42205);
    client
        .put("/mode", json!({ "mode": "IMPORT" }))
        .fails(42205);
    client.delete("/subjects/old").ok();
    client.put("/mode", json!({ "mode": "IMPORT" })).ok();
    client.get("/schemas/ids/1").fails(40403);

    let spaced = json!({ "schema": "{ \"type\": \"string\" }" });
    for _ in 0..2 {
        assert_eq!(client.register("s", &at(spaced.clone(), 50, 3)), 50);
        assert_eq!(client.register("s", &at(demanding(), 1, 1)), 1);
    }
    assert_eq!(
        client.register("t", &at(json!({ "schema": "\"string\"" }), 50, 7)),
        50
    );
    assert_eq!(
        client.get("/subjects/t/versions/7").ok()["schema"],
        spaced["schema"]
    );
    assert_eq!(client.get("/subjects/s/versions").ok(), json!([1, 3]));
    assert!(
        client
            .try_register("u", &at(numbered(2), 50, 1))
            .fails(42205)
            .contains("Overwrite")
    );
    client
        .try_register("s", &at(numbered(2), 51, 3))
        .fails(42205);
    client.try_register("s", &numbered(2)).fails(42205);

    client.put("/mode", json!({ "mode": "READWRITE" })).ok();
    assert_eq!(client.register("u", &numbered(2)), 51);
    client
        .put("/mode/u?force=true", json!({ "mode": "IMPORT" }))
        .ok();
    client.register("u", &at(numbered(3), i32::MAX, i32::MAX));
    assert!(
        client
            .try_register("v", &numbered(4))
            .fails(42205)
            .contains("highest")
    );
    client.delete("/mode/u").ok();
    assert!(
        client
            .try_register("u", &numbered(0))
            .fails(42205)
            .contains("version numbers")
    );
}
