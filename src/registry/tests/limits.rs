//! The stated limits.

use super::*;
use crate::limits::*;

#[test]
fn large_requests_are_refused() {
    let (topic, client) = start();
    client
        .send(
            "POST",
            "/subjects/s/versions",
            vec![b' '; REQUEST_BYTES_MAX + 1],
        )
        .fails(413);
    client
        .get(&format!("/subjects?{}", "x".repeat(URI_BYTES_MAX)))
        .fails(414);
    client
        .try_register(&"s".repeat(NAME_BYTES_MAX + 1), &numbered(1))
        .fails(42208);
    let metadata = json!({ "properties": { "k": "v".repeat(SETTINGS_BYTES_MAX) } });
    client
        .try_register("s", &with(numbered(1), json!({ "metadata": metadata })))
        .fails(42209);
    client
        .put("/config", json!({ "defaultMetadata": metadata }))
        .fails(413);
    let long = json!({ "type": "string", "description": "x".repeat(BATCH_BYTES_MAX) });
    client
        .try_register(
            "s",
            &json!({ "schemaType": "JSON", "schema": long.to_string() }),
        )
        .fails(42209);
    let nested = format!("{{\"metadata\":{}}}", "[".repeat(50_000));
    client
        .send("POST", "/subjects/s/versions", nested)
        .fails(400);
    let message = client
        .get(&format!("/subjects/s/versions/{}", "%41".repeat(2000)))
        .fails(42202);
    assert!(message.len() <= MESSAGE_BYTES_MAX);
    assert!(!topic.log().exists);
    client.register(&"s".repeat(NAME_BYTES_MAX), &numbered(1));
}

#[test]
fn references_are_bounded_in_depth_too() {
    let (topic, client) = start();
    let link = |n: usize| {
        with(
            numbered(1),
            json!({ "references": [{ "name": format!("n{n}"), "subject": format!("s{n}"), "version": 1 }] }),
        )
    };
    for n in 0..=REFERENCES_MAX {
        store(&topic, &format!("s{n}"), 1, n + 1, link(n + 1));
    }
    assert!(
        client
            .try_register("s", &link(0))
            .fails(42201)
            .contains("more than 100 references")
    );
}

#[test]
fn a_subject_has_a_bounded_number_of_versions() {
    let (topic, client) = start();
    let subject = "s".repeat(100);
    for number in 1..=VERSIONS_MAX {
        let key =
            format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{number},"magic":1}}"#);
        topic.log().push(
            key,
            Some(br#"{"id":1,"schema":"\"int\"","deleted":true}"#.to_vec()),
        );
    }
    assert!(
        client
            .try_register(&subject, &numbered(1))
            .fails(42205)
            .contains("10000 versions")
    );
    assert!(
        client
            .delete(&format!("/subjects/{subject}?permanent=true"))
            .fails(42205)
            .contains("bytes of records")
    );
    assert_eq!(
        client
            .get("/schemas?deleted=true")
            .ok()
            .as_array()
            .unwrap()
            .len(),
        SCHEMAS_PER_PAGE
    );
    client
        .delete(&format!("/subjects/{subject}/versions/1?permanent=true"))
        .ok();
    client.register(&subject, &numbered(1));
}

#[test]
fn large_responses_have_a_budget_until_they_are_sent() {
    let (topic, client) = start();
    let key = r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#;
    let value = format!(
        r#"{{"id":1,"schema":"{}"}}"#,
        "x".repeat(RESPONSES_BYTES_MAX / 64)
    );
    topic.log().push(key, Some(value.into()));
    let respond = || {
        let request = client
            .request("GET", "/schemas/ids/1/schema")
            .body(Body::empty());
        runtime()
            .block_on(client.router.clone().call(request.unwrap()))
            .unwrap()
    };
    let mut unsent = Vec::from_iter((0..64).map(|_| respond()));
    assert_eq!(respond().status(), 503);
    client.get("/subjects").ok();
    assert_eq!(unsent.pop().map(|response| response.status()).unwrap(), 200);
    assert_eq!(respond().status(), 200);
}

#[test]
fn a_full_registry_still_deletes() {
    let (topic, client) = start();
    // By estimate, a list of empty lists takes far more memory than its text.
    let lists = vec!["[]"; 100_000].join(",");
    for number in 0.. {
        let key = json!({ "keytype": "CONFIG", "subject": format!("c{number}"), "magic": 0 });
        topic
            .log()
            .push(key.to_string(), Some(format!("{{\"x\":[{lists}]}}").into()));
        client.registry.follow().unwrap();
        if client.registry.stats().bytes >= STATE_BYTES_MAX {
            break;
        }
    }
    assert!(
        client
            .try_register("s", &numbered(1))
            .fails(42205)
            .contains("512 MiB")
    );
    client
        .put("/mode/s", json!({ "mode": "READONLY" }))
        .fails(42205);
    client.delete("/config/c0").ok();
    client.register("s", &numbered(1));
}

#[test]
fn a_comparison_ends_with_the_requests_time() {
    use crate::decide::{Context, Submitted};
    let (topic, client) = start();
    client.register("s", &numbered(1));
    let mut state = crate::state::State::default();
    let records = topic.log().records.clone();
    state.apply(&records[0], crate::record::parse_all(&records).remove(0));
    let submitted = Submitted {
        content: state.versions("s")[0].content().clone(),
        normalize: false,
    };
    let allowance = crate::memory::Allowance::new(usize::MAX, usize::MAX);
    let context = Context::new(&state, &allowance, &User(None), &|| true);
    assert_eq!(
        context
            .test_compatibility("s", &submitted, None)
            .unwrap_err()
            .code as u32,
        50002
    );
}
