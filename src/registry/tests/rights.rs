//! What the ACLs of topics allow.

use super::*;
use Operation::{AlterConfigs, Delete, Read, Write};

#[test]
fn a_producer_and_a_consumer_need_only_their_usual_acls() {
    let (_, admin) = start();
    let (producer, consumer) = (
        admin.with_acls(&[(Write, "orders")]),
        admin.with_acls(&[(Read, "orders")]),
    );
    producer.register("shared", &numbered(1));
    producer.register("orders-key", &numbered(2));
    let id = producer.register("orders-value", &referring("Order", "shared"));
    for client in [&producer, &consumer] {
        client
            .get(&format!("/schemas/ids/{id}?subject=orders-value"))
            .ok();
        client.get("/subjects/shared/versions/1").ok();
        client.get("/subjects/orders-value/versions/latest").ok();
        client.post("/subjects/orders-key", &numbered(2)).ok();
        client
            .post("/compatibility/subjects/orders-key/versions", &numbered(3))
            .ok();
        client.get("/config/orders-key?defaultToGlobal=true").ok();
        client.get("/config").ok();
        client.delete("/subjects/orders-key").fails(40301);
        client
            .delete("/subjects/orders-key/versions/1")
            .fails(40301);
        client
            .put("/config/orders-key", json!({ "compatibility": "NONE" }))
            .fails(40301);
        client
            .put("/mode/orders-key", json!({ "mode": "READONLY" }))
            .fails(40301);
    }
    let message = consumer
        .try_register("orders-key", &numbered(2))
        .fails(40301);
    assert_eq!(
        message,
        "User:test needs Write on the topic orders for subject 'orders-key'"
    );
    consumer.try_register("shared", &numbered(3)).fails(40301);
    producer
        .try_register("other-value", &numbered(3))
        .fails(40301);
    producer
        .post("/subjects/orders-key/versions?force=true", &demanding())
        .fails(40301);
    admin
        .with_acls(&[])
        .get("/subjects/shared/versions")
        .fails(40301);
}

#[test]
fn other_topics_stay_hidden() {
    let admin = start().1.with_details();
    admin.register("secret-value", &numbered(1));
    admin.register("secret-value", &numbered(2));
    admin.register("orders-value", &numbered(2));
    let guid = admin.get("/schemas/ids/1").ok()["guid"]
        .as_str()
        .unwrap()
        .to_owned();
    let user = admin.with_acls(&[(Write, "orders"), (AlterConfigs, "orders")]);
    user.put("/config/orders-key", json!({ "alias": "secret-value" }))
        .ok();
    for subject in ["secret-value", "orders-key"] {
        for path in [
            "metadata",
            "versions",
            "versions/1",
            "versions/9",
            "versions/1/schema",
            "versions/1/referencedby",
        ] {
            user.get(&format!("/subjects/{subject}/{path}"))
                .fails(40301);
        }
        user.post(&format!("/subjects/{subject}"), &numbered(1))
            .fails(40301);
        user.post(
            &format!("/compatibility/subjects/{subject}/versions"),
            &numbered(1),
        )
        .fails(40301);
        user.try_register(subject, &numbered(1)).fails(40301);
    }
    for path in [
        "ids/1?subject=orders-key",
        "ids/1/schema",
        "ids/1/versions",
        &format!("guids/{guid}"),
    ] {
        user.get(&format!("/schemas/{path}")).fails(40301);
    }
    user.get("/config/secret-value").fails(40301);
    user.get("/mode/secret-value").fails(40301);
    user.try_register("shared", &referring("Leak", "secret-value"))
        .fails(40301);
    assert_eq!(user.get("/subjects").ok(), json!(["orders-value"]));
    assert_eq!(
        user.get("/schemas?aliases=true")
            .ok()
            .as_array()
            .unwrap()
            .len(),
        1
    );
    assert_eq!(
        user.get("/schemas/ids/2/subjects").ok(),
        json!(["orders-value"])
    );
    assert_eq!(
        user.get("/schemas/ids/2?subject=secret-value").ok()["subject"],
        "orders-value"
    );
}

#[test]
fn what_a_readable_version_references_is_readable() {
    let (_, admin) = start();
    admin.register("users-value", &numbered(1));
    admin.register("users-value", &numbered(2));
    admin.register("orders-value", &referring("Order", "users-value"));
    let consumer = admin.with_acls(&[(Read, "orders")]);
    consumer.get("/subjects/users-value/versions/1").ok();
    consumer.get("/schemas/ids/1").ok();
    consumer
        .get("/subjects/users-value/versions/2")
        .fails(40301);
    consumer.get("/schemas/ids/2").fails(40301);
}

#[test]
fn what_affects_everybody_needs_the_cluster() {
    let (_, root) = start();
    root.register("shared", &numbered(1));
    let owner = root.with_acls(&[(Write, "t"), (Delete, "t"), (AlterConfigs, "t")]);
    let admin = root.with_acls(&[(AlterConfigs, "")]);
    owner.register("t-value", &numbered(2));
    owner
        .put("/config/t-value", json!({ "compatibility": "NONE" }))
        .ok();
    owner.purge("t-value");
    for path in ["/config", "/config/shared"] {
        owner
            .put(path, json!({ "compatibility": "NONE" }))
            .fails(40301);
        admin.put(path, json!({ "compatibility": "NONE" })).ok();
        owner.delete(path).fails(40301);
    }
    owner.delete("/subjects/shared").fails(40301);
    admin.purge("shared");
    owner
        .put("/mode/t-value", json!({ "mode": "IMPORT" }))
        .fails(40301);
    admin.put("/mode", json!({ "mode": "IMPORT" })).ok();
    owner.delete("/mode").fails(40301);
    owner
        .try_register("t-value", &with(numbered(3), json!({ "id": i32::MAX })))
        .fails(40301);
}

/// A user with a Deny on the topic `pay-eu`.
struct Denied(User);

impl Caller for Denied {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.may(operation, resource)
    }

    fn is_denied_write(&self, topic: &str) -> bool {
        topic == "pay-eu"
    }
}

#[test]
fn deny_on_a_topic_stops_new_versions_of_its_record_subjects() {
    let (root, subject) = (start().1, "pay-eu-shop.R");
    let [producer, admin] = [(Write, "clicks"), (AlterConfigs, "")].map(|acl| Client {
        user: Arc::new(Denied(User(Some(vec![acl])))),
        ..root.clone()
    });
    admin.register(subject, &numbered(1));
    root.put("/config/other", json!({ "alias": subject })).ok();
    for name in [subject, "other", "pay-eu-shop.New"] {
        producer.try_register(name, &numbered(2)).fails(40301);
    }
    assert_eq!(producer.register(subject, &numbered(1)), 1);
    producer.register("clicks-value", &referring("Click", subject));
    for name in ["pay-shop.R", "pay-eu-west-shop.R", "pay-eu-types.proto"] {
        producer.register(name, &numbered(2));
    }
}
