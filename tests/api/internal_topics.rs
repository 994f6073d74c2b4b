//! The commands do not delete the records of an internal topic by accident.

use crate::broker::{Broker, Directory};
use crate::create_acls::AUTHORIZER;
use crate::members::until;
use crate::schema_registry::LISTENER;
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

const CREATE_SCHEMAS: &str = "topics create _schemas -p 1 -c cleanup.policy=compact";

#[test]
fn topic_of_the_brokers_registry_is_deleted_only_with_force() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[LISTENER, AUTHORIZER[0], AUTHORIZER[1]]);
    run(&broker, "topics delete _schemas --if-exists").ok();
    run(&broker, CREATE_SCHEMAS).ok();
    let expect_refusal = |command: &str| {
        let error = run(&broker, command).failed(1);
        assert!(error.contains("--force"), "{error}");
    };
    expect_refusal("configs alter topic _schemas --set cleanup.policy=delete");
    expect_refusal("topics delete-records _schemas --before end");
    expect_refusal("topics delete _schemas");

    for acl in [
        "--allow ANONYMOUS --operation all",
        "--deny ANONYMOUS --operation describe-configs",
    ] {
        run(&broker, &format!("acls add {acl} --cluster")).ok();
    }
    let describe = || run(&broker, "configs describe broker").code;
    until(describe, |code| *code == 1);
    expect_refusal("topics delete _schemas");
    run(&broker, "topics delete _schemas --force").ok();
}

#[test]
fn program_is_only_warned_of_a_schemas_topic_that_the_brokers_do_not_use() {
    let elsewhere = [LISTENER, "millstream.schema.registry.topic=kafkastore"];
    for settings in [&elsewhere[..], &[]] {
        let directory = Directory::new();
        let broker = Broker::start(&directory, settings);
        run(&broker, CREATE_SCHEMAS).ok();
        let deleted = run(&broker, "topics delete _schemas");
        assert!(
            deleted.code == 0 && deleted.err.contains("is internal"),
            "{deleted:?}"
        );
    }
}
