//! Routes and codes of Confluent's newer releases.

use super::*;

#[test]
fn metadata_names_the_cluster_and_the_version() {
    let (_, client) = start();
    let id = client.get("/v1/metadata/id").ok();
    assert_eq!(id["scope"]["clusters"]["kafka-cluster"], "cluster");
    assert_eq!(
        client.get("/v1/metadata/version").ok()["version"],
        env!("CARGO_PKG_VERSION")
    );
    client.delete("/v1/metadata/id").fails(405);
}

#[test]
fn null_mode_clears_the_mode() {
    let (_, client) = start();
    client.put("/mode/s", json!({ "mode": "READONLY" })).ok();
    for _ in 0..2 {
        client
            .with_acls(&[])
            .put("/mode/s", json!({ "mode": null }))
            .fails(40301);
        client.put("/mode/s", json!({ "mode": null })).ok();
        client.get("/mode/s").fails(40409);
    }
}

#[test]
fn code_of_an_incompatible_schema_follows_the_client() {
    let (_, client) = start();
    client.register("s", &numbered(1));
    client.try_register("s", &demanding()).fails(409);
    client
        .with_details()
        .try_register("s", &demanding())
        .fails(40901);
}
