//! The commands do not delete the records of an internal topic by accident.

use crate::broker::{Broker, Directory};
use crate::decoded_records::call;
use crate::http_listener::console_token;
use crate::members::until;
use crate::schema_registry::{LISTENER, Registry};
use crate::tiers_command::{Bucket, archived, run};
use millstream_remote::METADATA_TOPIC;
use serde_json::{Value, json};

#[test]
fn remote_metadata_is_deleted_only_with_force() {
    let (directory, bucket) = (Directory::new(), Bucket::new());
    let broker = Broker::start(&directory, &bucket.settings());
    archived(&broker, "events", 1);
    let listed = run(&broker, "topics list --exclude-internal").ok();
    assert!(
        listed.contains("events") && !listed.contains(METADATA_TOPIC),
        "{listed}"
    );
    let commands = [
        format!("configs alter topic {METADATA_TOPIC} --set retention.ms=86400000"),
        format!("topics delete-records {METADATA_TOPIC} --before end"),
        format!("topics delete {METADATA_TOPIC}"),
    ];
    for command in &commands {
        let error = run(&broker, command).failed(1);
        assert!(
            error.contains("is internal") && error.contains("--force"),
            "{error}"
        );
    }
    run(
        &broker,
        &format!("configs alter topic {METADATA_TOPIC} --set retention.ms=-1"),
    )
    .ok();
    for command in &commands {
        run(&broker, &format!("{command} --force")).ok();
    }
}

#[test]
fn program_deletes_a_coordinators_topic_only_with_force() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    run(
        &broker,
        "topics create orders __consumer_offsets -c cleanup.policy=compact",
    )
    .ok();
    let alter = "configs alter topic orders __consumer_offsets --set cleanup.policy=delete";
    let error = run(&broker, alter).failed(1);
    assert!(
        error.contains("the committed offsets of all groups"),
        "{error}"
    );
    let among = run(&broker, "topics delete orders __consumer_offsets");
    assert_eq!((among.code, among.out.as_str()), (1, "deleted 'orders'\n"));
    let alone = run(&broker, "topics delete __consumer_offsets").failed(1);
    assert!(alone.contains("is internal"), "{alone}");
    run(&broker, "topics delete __consumer_offsets --force").ok();
}

#[test]
fn registrys_topic_is_hidden_and_guarded_under_any_name_and_ids_continue() {
    for topic in ["_schemas", "catalog"] {
        let directory = Directory::new();
        let setting = format!("millstream.schema.registry.topic={topic}");
        let broker = Broker::start(&directory, &[LISTENER, &setting]);
        let registry = Registry::of(&broker);
        assert_eq!(registry.register("a-value", "First"), 1);
        assert!(run(&broker, "topics list").ok().contains(topic));
        assert!(
            !run(&broker, "topics list --exclude-internal")
                .ok()
                .contains(topic)
        );
        for command in ["topics list --json", "topics describe --json"] {
            let shown: Value = serde_json::from_str(&run(&broker, command).ok()).unwrap();
            assert_eq!(shown["topics"][0]["internal"], true, "{shown}");
        }
        for command in [
            format!("configs alter topic {topic} --set cleanup.policy=delete"),
            format!("topics delete-records {topic} --before end"),
            format!("topics delete {topic}"),
        ] {
            let error = run(&broker, &command).failed(1);
            assert!(error.contains("the schemas of the registry"), "{error}");
        }
        let page = call(&broker, "topics", &console_token(&broker), &json!({}));
        assert!(page.contains(r#""total":0"#), "{page}");

        run(&broker, &format!("topics delete {topic} --force")).ok();
        until(
            || registry.call("GET /subjects", "").1,
            |all| *all == json!([]),
        );
        assert_eq!(registry.register("a-value", "Second"), 2);
    }
}

#[test]
fn refusal_of_more_partitions_does_not_say_that_they_can_be_added() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    run(&broker, "topics create __consumer_offsets -p 5").ok();
    for count in [2, 9] {
        let error = run(
            &broker,
            &format!("topics alter __consumer_offsets -p {count}"),
        )
        .failed(1);
        assert!(error.contains("keeps the partition count"), "{error}");
        assert!(!error.contains("can be added"), "{error}");
    }
}
