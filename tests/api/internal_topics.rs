//! The commands do not delete the records of an internal topic by accident.

use crate::broker::{Broker, Directory};
use crate::members::until;
use crate::schema_registry::{LISTENER, Registry};
use crate::tiers_command::{Bucket, archived, run};
use millstream_remote::METADATA_TOPIC;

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
fn program_deletes_a_coordinators_topic_only_by_naming_it_alone() {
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
    let alone = run(&broker, "topics delete __consumer_offsets");
    assert!(
        alone.code == 0 && alone.err.contains("is internal"),
        "{alone:?}"
    );
}

#[test]
fn program_deletes_the_registrys_topic_with_or_without_force_and_ids_continue() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[LISTENER]);
    let registry = Registry::of(&broker);
    assert_eq!(registry.register("a-value", "First"), 1);
    let among_others = run(&broker, "topics delete _schemas other --if-exists");
    assert!(among_others.code == 1 && among_others.err.contains("--force"));
    for (flag, name, id) in [("", "Second", 2), (" --force", "Third", 3)] {
        let deleted = run(&broker, &format!("topics delete _schemas{flag}"));
        assert_eq!(deleted.code, 0, "{deleted:?}");
        assert_eq!(deleted.err.contains("is internal"), flag.is_empty());
        until(
            || registry.call("GET /subjects", "").1,
            |all| *all == serde_json::json!([]),
        );
        assert_eq!(registry.register("a-value", name), id);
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
