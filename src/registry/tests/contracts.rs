//! Metadata and rules.

use super::*;

fn properties(properties: Value) -> Value {
    json!({ "metadata": { "properties": properties } })
}

fn rules(names: &[&str]) -> Value {
    let rule = |name| json!({ "name": name, "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "true", "disabled": false });
    json!({ "domainRules": Value::from_iter(names.iter().map(rule)) })
}

#[test]
fn null_is_no_contract() {
    let (_, client) = start();
    let nulls = json!({ "metadata": null, "ruleSet": null, "references": null, "schemaType": null, "id": null, "version": 0 });
    assert_eq!(
        client.register("a", &with(numbered(1), nulls)),
        client.register("b", &numbered(1))
    );
}

#[test]
fn a_contract_is_part_of_a_version_and_is_inherited() {
    let (_, client) = start();
    let contract = with(
        properties(json!({ "owner": "ann" })),
        json!({ "ruleSet": rules(&["positive"]) }),
    );
    client.register("s", &numbered(1));
    assert_eq!(client.register("s", &contract), 2);
    assert_eq!(
        client.get("/schemas/ids/2").ok(),
        with(numbered(1), contract.clone())
    );
    assert_eq!(client.register("s", &numbered(1)), 1);
    for _ in 0..2 {
        assert_eq!(client.register("s", &numbered(2)), 3);
    }
    assert_eq!(
        client.post("/subjects/s", &numbered(2)).ok()["ruleSet"],
        contract["ruleSet"]
    );
    client.register(
        "s",
        &with(numbered(3), properties(json!({ "owner": "bob" }))),
    );
    assert_eq!(
        client.get("/subjects/s/metadata?key=owner&value=ann").ok()["version"],
        3
    );
    client
        .get("/subjects/s/metadata?key=owner&value=eve")
        .fails(40403);
    assert_eq!(
        client
            .get("/schemas?ruleType=CEL")
            .ok()
            .as_array()
            .unwrap()
            .len(),
        3
    );
}

#[test]
fn the_guid_covers_references_metadata_and_rules() {
    let (topic, client) = start();
    let mut rule_set = rules(&["r"]);
    rule_set["domainRules"][0] = with(
        rule_set["domainRules"][0].clone(),
        json!({ "tags": ["t"], "params": { "p": "q" } }),
    );
    let metadata =
        json!({ "tags": { "f": ["B", "A"] }, "properties": { "k": "v" }, "sensitive": ["k"] });
    let references = json!([{ "name": "n", "subject": "b", "version": 258 }]);
    store(
        &topic,
        "s",
        1,
        1,
        json!({ "schema": "\"int\"", "references": references, "metadata": metadata, "ruleSet": rule_set }),
    );
    // printf '"int"nb\0\0\1\2\1fABkvk\1rCONDITIONWRITECELtpqtrue' | md5sum
    assert_eq!(
        client.with_details().get("/schemas/ids/1").ok()["guid"],
        "fe464f38-85f7-3a68-b993-080dae70c2b7"
    );
}

#[test]
fn defaults_and_overrides_are_merged_in() {
    let (_, client) = start();
    let default = json!({ "properties": { "a": "default", "b": "default" } });
    client
        .put(
            "/config",
            json!({ "defaultMetadata": default, "defaultRuleSet": rules(&["one", "two"]) }),
        )
        .ok();
    client
        .put(
            "/config/s",
            json!({ "overrideMetadata": { "properties": { "c": "override" } } }),
        )
        .ok();
    let own = with(
        properties(json!({ "b": "own", "c": "own" })),
        json!({ "ruleSet": rules(&["one"]) }),
    );
    for _ in 0..2 {
        assert_eq!(client.register("s", &with(numbered(1), own.clone())), 1);
    }
    let stored = client.get("/schemas/ids/1").ok();
    assert_eq!(
        stored["metadata"]["properties"],
        json!({ "a": "default", "b": "own", "c": "override" })
    );
    assert_eq!(stored["ruleSet"], rules(&["two", "one"]));
}

#[test]
fn rules_that_others_could_not_read_are_refused() {
    let (_, client) = start();
    let mut migration = rules(&["r"]);
    migration["domainRules"][0]["mode"] = json!("UPGRADE");
    for rule_set in [
        rules(&["r", "r"]),
        rules(&[""]),
        migration,
        json!({ "enableAt": "HOME" }),
        json!(5),
    ] {
        client
            .try_register("s", &with(numbered(1), json!({ "ruleSet": rule_set })))
            .fails(42210);
    }
    client
        .put("/config", json!({ "overrideRuleSet": rules(&["r", "r"]) }))
        .fails(42210);
}

#[test]
fn a_compatibility_group_separates_versions() {
    let (_, client) = start();
    let major = |body, number: &str| with(body, properties(json!({ "major": number })));
    client
        .put("/config/s", json!({ "compatibilityGroup": "major" }))
        .ok();
    client.register("s", &major(numbered(1), "1"));
    client.try_register("s", &demanding()).fails(409);
    client.register("s", &major(demanding(), "2"));
}

#[test]
fn a_version_in_the_request_makes_an_old_schema_the_latest() {
    let (_, client) = start();
    let at = |version: i32| with(numbered(1), json!({ "version": version }));
    client.register("s", &numbered(1));
    client.register("s", &numbered(2));
    client.try_register("s", &at(4)).fails(42201);
    for version in [-1, -1, 3] {
        assert_eq!(client.register("s", &at(version)), 3);
    }
    assert_eq!(
        client.get("/schemas/ids/3").ok()["metadata"]["properties"],
        json!({ "confluent:version": "3" })
    );
    assert_eq!(client.post("/subjects/s", &numbered(1)).ok()["version"], 1);
}
