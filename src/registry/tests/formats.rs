//! The topic: what we write, what other registries have written, and damaged records.

use super::*;

fn push(topic: &Memory, key: &str, value: Value) {
    topic
        .log()
        .push(key, (!value.is_null()).then(|| value.to_string().into()));
}

/// A registry that starts after compaction has done all that it may.
fn restarted(topic: &Memory) -> Client {
    topic.log().compact(true);
    Client::new(topic.clone(), PATIENT)
}

fn version(number: usize, id: usize) -> Value {
    with(
        json!({ "subject": "s", "version": number, "id": id, "deleted": false }),
        numbered(id),
    )
}

#[test]
fn records_have_confluents_keys_and_no_needless_field() {
    let (topic, client) = start();
    client.register("s", &numbered(1));
    client.register(
        "%C3%A4%22",
        &json!({ "schemaType": "JSON", "schema": "{}" }),
    );
    client
        .put("/config", json!({ "compatibility": "FULL" }))
        .ok();
    client
        .put("/config/s", json!({ "compatibility": "NONE" }))
        .ok();
    client.put("/mode/s", json!({ "mode": "READWRITE" })).ok();
    client.purge("s");
    let json_schema = json!({ "subject": "ä\"", "version": 1, "id": 2, "schemaType": "JSON", "schema": "{}", "deleted": false });
    let expected = [
        (
            r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#,
            version(1, 1),
        ),
        (
            r#"{"keytype":"SCHEMA","subject":"ä\"","version":1,"magic":1}"#,
            json_schema,
        ),
        (
            r#"{"keytype":"CONFIG","magic":0}"#,
            json!({ "compatibilityLevel": "FULL" }),
        ),
        (
            r#"{"keytype":"CONFIG","subject":"s","magic":0}"#,
            json!({ "compatibilityLevel": "NONE" }),
        ),
        (
            r#"{"keytype":"MODE","subject":"s","magic":0}"#,
            json!({ "mode": "READWRITE" }),
        ),
        (
            r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0}"#,
            json!({ "subject": "s", "version": 1 }),
        ),
        (
            r#"{"keytype":"NOOP","subject":"millstream-highest-id","magic":0}"#,
            json!({ "id": 2 }),
        ),
        (
            r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#,
            Value::Null,
        ),
        (r#"{"keytype":"MODE","subject":"s","magic":0}"#, Value::Null),
        (
            r#"{"keytype":"CONFIG","subject":"s","magic":0}"#,
            Value::Null,
        ),
    ];
    assert_eq!(
        written(&topic, 0),
        expected.map(|(key, value)| (key.to_owned(), value))
    );
}

#[test]
fn an_id_stays_used_after_its_deletion_and_compaction() {
    let (topic, client) = start();
    client.register("s", &numbered(1));
    client.purge("s");
    push(&topic, r#"{"keytype":"NOOP","magic":0}"#, Value::Null);
    assert_eq!(restarted(&topic).register("s", &numbered(2)), 2);
}

#[test]
fn a_damaged_record_of_the_highest_id_is_written_again() {
    let (topic, client) = start();
    client.register("a", &numbered(1));
    client.register("b", &numbered(2));
    client.purge("a");
    push(
        &topic,
        r#"{"keytype":"NOOP","subject":"millstream-highest-id","magic":0}"#,
        json!("damaged"),
    );
    client.purge("b");
    assert_eq!(restarted(&topic).register("c", &numbered(3)), 3);
}

#[test]
fn a_second_deletion_of_a_subject_covers_the_first() {
    let (topic, client) = start();
    store(&topic, "s", 5, 5, numbered(5));
    client.delete("/subjects/s").ok();
    store(&topic, "s", 1, 1, numbered(1));
    assert_eq!(client.delete("/subjects/s").ok(), json!([1]));
    assert_eq!(restarted(&topic).get("/subjects").ok(), json!([]));
}

#[test]
fn confluents_extras_are_kept() {
    let (topic, client) = start();
    let md5 = json!({ "md5": "AAECAwQFBgcICQoLDA0ODw==", "metadata": { "properties": { "k": "encrypted" } } });
    store(
        &topic,
        "s",
        1,
        1,
        with(
            with(numbered(1), md5.clone()),
            json!({ "offset": 0, "ts": 5, "schemaType": "AVRO" }),
        ),
    );
    store(
        &topic,
        "plugin",
        1,
        2,
        json!({ "schemaType": "XML", "schema": "<a/>" }),
    );
    store(&topic, ":.other:s", 1, 1, numbered(9));
    store(
        &topic,
        "cleared",
        1,
        3,
        with(numbered(3), json!({ "deleted": true })),
    );
    push(
        &topic,
        r#"{"keytype":"CLEAR_SUBJECT","magic":0}"#,
        json!({}),
    );
    let config = json!({ "subject": "s", "compatibilityLevel": "FULL", "validateFields": true, "offset": 5 });
    push(
        &topic,
        r#"{"keytype":"CONFIG","subject":"s","magic":0}"#,
        config,
    );

    assert_eq!(
        client.get("/subjects?deleted=true").ok(),
        json!(["plugin", "s"])
    );
    assert_eq!(
        client
            .get("/schemas/guids/00010203-0405-0607-0809-0a0b0c0d0e0f")
            .ok()["schema"],
        numbered(1)["schema"]
    );
    assert_eq!(
        client.get("/schemas/ids/2").ok(),
        json!({ "schemaType": "XML", "schema": "<a/>" })
    );
    assert_eq!(client.registry.stats().skipped_records, 2);
    client.delete("/subjects/s/versions/1").ok();
    client
        .put("/config/s", json!({ "compatibility": "NONE" }))
        .ok();
    let values: Vec<Value> = written(&topic, 6)
        .into_iter()
        .map(|(_, value)| value)
        .collect();
    let deleted = with(with(version(1, 1), md5), json!({ "deleted": true }));
    assert_eq!(
        values,
        [
            deleted,
            json!({ "compatibilityLevel": "NONE", "validateFields": true })
        ]
    );
}

#[test]
fn a_schema_in_another_registrys_formatting_is_found() {
    let (topic, client) = start();
    let sorted = r#"{"fields": [{"default": 0, "name": "f1", "type": "int"}], "name": "R", "type": "record"}"#;
    let proto = |text: &str| json!({ "schemaType": "PROTOBUF", "schema": text });
    let json_schema = |text: &str| json!({ "schemaType": "JSON", "schema": text });
    let cases = [
        (json!({ "schema": sorted }), numbered(1)),
        (
            json_schema(r#"{"title": "t", "type": "string"}"#),
            json_schema(r#"{"type":"string","title":"t"}"#),
        ),
        (
            proto("syntax = \"proto3\";\n\n\nmessage M {\n\tint32 a = 1;\n}\n"),
            proto("syntax=\"proto3\";message M{int32 a=1;}"),
        ),
    ];
    for (index, (stored, sent)) in cases.into_iter().enumerate() {
        let subject = format!("s{index}");
        store(&topic, &subject, 1, 7 + index, stored.clone());
        assert_eq!(
            client.post(&format!("/subjects/{subject}"), &sent).ok()["schema"],
            stored["schema"]
        );
        assert_eq!(client.register(&subject, &sent), 7 + index as i64);
        client.delete(&format!("/subjects/{subject}")).ok();
        assert_eq!(client.register(&subject, &sent), 7 + index as i64);
        assert_eq!(
            client.get(&format!("/schemas/ids/{}", 7 + index)).ok(),
            stored
        );
    }
}

#[test]
fn a_stored_schema_that_cannot_be_parsed_is_still_served_and_found() {
    let (topic, client) = start();
    let broken = json!({ "schema": "{ not Avro" });
    store(&topic, "s", 1, 1, broken.clone());
    assert_eq!(client.get("/schemas/ids/1").ok(), broken);
    assert_eq!(client.register("s", &broken), 1);
    assert!(
        client
            .try_register("s", &numbered(1))
            .fails(409)
            .contains("version 1 cannot be parsed")
    );
}

#[test]
fn redpandas_records_count_only_at_their_seq() {
    let (topic, client) = start();
    let key = |number, seq| {
        format!(
            r#"{{"keytype":"SCHEMA","subject":"s","version":{number},"magic":1,"seq":{seq},"node":0}}"#
        )
    };
    push(&topic, &key(1, 0), version(1, 1));
    push(&topic, &key(2, 1), version(2, 2));
    push(&topic, &key(2, 1).replace("e\":0", "e\":1"), version(2, 3));
    assert_eq!(client.get("/subjects/s/versions/2").ok()["id"], 2);
    client.get("/schemas/ids/3").fails(40403);
    let deletion = r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0,"seq":3,"node":0}"#;
    push(&topic, deletion, json!({ "subject": "s", "version": 0 }));
    push(&topic, &key(2, 1), Value::Null);
    assert_eq!(
        client.get("/subjects/s/versions?deletedOnly=true").ok(),
        json!([1])
    );
    assert_eq!(client.register("t", &numbered(9)), 4);
}

#[test]
fn a_deletion_covers_every_spelling_of_a_key() {
    let (topic, client) = start();
    let level = json!({ "compatibilityLevel": "NONE" });
    push(
        &topic,
        r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1,"seq":0,"node":0}"#,
        version(1, 1),
    );
    push(
        &topic,
        r#"{"subject":"s","version":2,"magic":1,"keytype":"SCHEMA"}"#,
        version(2, 2),
    );
    push(
        &topic,
        r#"{"subject":"s","version":2,"magic":0,"keytype":"SCHEMA"}"#,
        version(2, 2),
    );
    push(
        &topic,
        r#"{"subject":"s","magic":0,"keytype":"CONFIG"}"#,
        level.clone(),
    );
    push(
        &topic,
        r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
        level.clone(),
    );
    push(
        &topic,
        r#"{"keytype":"MODE","magic":0,"seq":5,"node":0}"#,
        json!({ "mode": "READONLY" }),
    );
    assert_eq!(client.get("/config").ok(), level);
    client.delete("/mode").ok();
    client.delete("/config").ok();
    client.purge("s");
    for client in [client, restarted(&topic)] {
        assert_eq!(client.get("/subjects?deleted=true").ok(), json!([]));
        assert_eq!(
            client.get("/config/s?defaultToGlobal=true").ok()["compatibilityLevel"],
            "BACKWARD"
        );
        assert_eq!(client.get("/mode").ok()["mode"], "READWRITE");
        assert_eq!(client.registry.stats().bytes, 0);
    }
}

#[test]
fn damaged_records_leave_the_same_state_before_and_after_compaction() {
    let (source, writer) = start();
    writer.register(
        "base",
        &with(
            numbered(1),
            json!({ "metadata": { "tags": { "f": ["PII"] } } }),
        ),
    );
    writer.register("user", &referring("S", "base"));
    writer.register("gone", &numbered(2));
    writer
        .put(
            "/config/base",
            json!({ "compatibility": "FULL", "alias": "user" }),
        )
        .ok();
    writer.put("/mode/user", json!({ "mode": "READONLY" })).ok();
    writer.purge("gone");
    let intact = source.log().records.clone();
    let pieces: [&[u8]; 8] = [
        b"",
        b"null",
        b"-1",
        b"2147483647",
        b"\"",
        b"\xff",
        b"[[[[",
        b"\\ud800",
    ];
    let mut random = fastrand::Rng::with_seed(1);
    for round in 0..100 {
        let topic = Memory::default();
        for record in &intact {
            topic.log().push(record.key.clone(), record.value.clone());
        }
        for _ in 0..3 {
            let mut record = intact[random.usize(..intact.len())].clone();
            let bytes = record
                .value
                .as_mut()
                .filter(|_| random.bool())
                .unwrap_or(&mut record.key);
            let start = random.usize(..bytes.len());
            bytes.splice(
                start..bytes.len().min(start + random.usize(..3)),
                pieces[random.usize(..8)].to_vec(),
            );
            topic.log().push(record.key, record.value);
        }
        let view = |client: Client| {
            let paths = ["/schemas?deleted=true", "/config/base", "/mode/user"];
            client.post("/compatibility/subjects/user/versions", &numbered(3));
            paths.map(|path| client.get(path).1)
        };
        let before = view(Client::new(topic.clone(), PATIENT));
        topic.log().compact(false);
        assert_eq!(before, view(Client::new(topic, PATIENT)), "round {round}");
    }
}

#[test]
fn an_id_with_two_schemas_is_reported() {
    let (topic, client) = start();
    store(&topic, "a", 1, 1, numbered(1));
    store(&topic, "b", 1, 1, numbered(1));
    store(&topic, "c", 1, 1, numbered(2));
    client.registry.follow().unwrap();
    assert_eq!(client.registry.stats().skipped_records, 0);
    let (records, mut state) = (topic.log().records.clone(), crate::state::State::default());
    let parsed = records.iter().zip(crate::record::parse_all(&records));
    let warnings = Vec::from_iter(parsed.filter_map(|(record, it)| state.apply(record, it)));
    assert_eq!(
        warnings,
        ["its id 1 already names another schema, of the subject a"]
    );
}

#[test]
fn the_id_in_a_damaged_record_is_not_given_again() {
    let (topic, client) = start();
    store(&topic, "s", 1, 41, json!({ "schema": 5 }));
    topic.log().push("", None);
    topic.log().push("[".repeat(50_000), Some(b"{}".to_vec()));
    assert_eq!(client.register("s", &numbered(1)), 42);
    assert_eq!(client.registry.stats().skipped_records, 3);
}

#[test]
fn references_in_a_circle_end() {
    let (topic, client) = start();
    store(&topic, "a-value", 1, 1, referring("A", "b-value"));
    store(&topic, "b-value", 1, 2, referring("B", "a-value"));
    client.try_register("a-value", &numbered(1)).fails(409);
    client.with_acls(&[]).get("/schemas/ids/1").fails(40301);
}
