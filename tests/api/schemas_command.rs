//! `millstream schemas`, and how `consume` and `produce` find the brokers' registry.

use crate::broker::{Broker, Directory};
use crate::command_line::{Ran, run_at};
use crate::create_acls::{AUTHORIZER, create, topic_acl};
use crate::decoded_records;
use crate::http_listener::console_token;
use crate::members::until;
use crate::sasl::{PASSWORD, Secured};
use crate::schema_registry::{LISTENER, Registry};
use millstream::metadata::Acl;
use millstream::security::Operation;
use millstream::wire::{AclCreation, ErrorCode};
use serde_json::{Value, json};
use std::process::Command;

const ORDER: &str = r#"// An order.
{"type": "record", "name": "Order", "namespace": "shop", "fields": [{"name": "to", "type": "Address"}MORE]}"#;
const ADDRESS: &str =
    r#"{"type": "record", "name": "shop.Address", "fields": [{"name": "city", "type": "string"}]}"#;

fn write(directory: &Directory, name: &str, text: &str) -> String {
    let path = directory.path().join(name);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// The first outcome that is not a timeout of a stalled machine.
fn run(broker: &Broker, line: &str, input: &str) -> Ran {
    let arguments: Vec<&str> = line.split(' ').collect();
    loop {
        let ran = run_at(broker, &arguments, input.as_bytes());
        if !ran.err.contains("The registry's topic cannot be read") {
            return ran;
        }
    }
}

fn document(ran: Ran) -> Value {
    serde_json::from_str(&ran.ok()).unwrap()
}

#[test]
fn subject_is_registered_checked_listed_and_deleted_through_a_broker_or_a_url() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[LISTENER, "num.shards=2"]);
    write(&directory, "Address.avsc", ADDRESS);
    let [first, second, wrong] = [
        ("first", ""),
        ("second", r#", {"name": "n", "type": "int", "default": 0}"#),
        ("wrong", r#", {"name": "age", "type": "int"}"#),
    ]
    .map(|(name, more)| {
        write(
            &directory,
            &format!("{name}.avsc"),
            &ORDER.replace("MORE", more),
        )
    });
    let url = format!(" --schema-registry {}", Registry::of(&broker).url());
    for (subject, place) in [("a/b?", ""), ("by-url", &url)] {
        let schemas = |line: &str| {
            let line = format!("schemas {}{place}", line.replace("SUBJECT", subject));
            run(&broker, &line, "")
        };
        let unknown = schemas(&format!("check SUBJECT {first}")).ok();
        assert!(unknown.contains("has no version"), "{unknown}");
        let register = |file: &str| schemas(&format!("register SUBJECT {file}")).ok();
        assert_eq!(
            register(&first),
            format!("registered version 1 of '{subject}', id 1\n")
        );
        assert!(register(&first).starts_with("unchanged: version 1 "));
        let refused = schemas(&format!("check SUBJECT {wrong}"));
        assert!(
            refused.code == 3 && refused.out.contains("Order.age"),
            "{}",
            refused.out
        );
        let refused = schemas(&format!("register SUBJECT {wrong}")).failed(1);
        assert!(refused.contains("Order.age"), "{refused}");
        register(&second);

        assert_eq!(schemas("list").ok(), format!("SUBJECT\n{subject}\n"));
        let text: Value = document(schemas("get SUBJECT 1"));
        assert_eq!(text["fields"][0]["type"]["fields"][0]["name"], "city");
        assert_eq!(document(schemas("get --id 1")), text);
        assert_eq!(document(schemas("get SUBJECT --json"))["version"], 2);

        schemas("delete SUBJECT latest --permanent").failed(1);
        let deleted = schemas("delete SUBJECT latest").ok();
        assert_eq!(deleted, format!("soft-deleted version 2 of '{subject}'\n"));
        assert_eq!(
            schemas("list SUBJECT --deleted").ok(),
            "compatibility: BACKWARD\nVERSION  ID  TYPE  NOTE\n      1   1  AVRO\n      2   2  AVRO  deleted\n"
        );
        // The ids outlive the subject.
        let kept = format!("schemas register kept {first}");
        run(&broker, &kept, "").ok();
        run(&broker, &kept.replace(&first, &second), "").ok();
        let deleted = document(schemas("delete SUBJECT --permanent --json"));
        assert_eq!(deleted["versions"], json!([1, 2]));
        assert!(schemas("get SUBJECT").failed(1).contains("not found"));
        run(&broker, "schemas delete kept", "").ok();
    }
}

#[test]
fn stored_subjects_that_a_path_cannot_carry_are_listed_read_and_deleted() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[LISTENER]);
    let registry = Registry::of(&broker);
    registry.register("orders-value", "a");
    // Another registry may have stored any name. The last is too long for a request.
    let long = "x".repeat(20_000);
    for subject in ["", ".", "..", long.as_str()] {
        decoded_records::register(&broker, "_schemas", subject, 2);
    }
    let ids = || {
        let page = decoded_records::call(
            &broker,
            "subjects",
            &console_token(&broker),
            &json!({"paging": {}}),
        );
        let page: Value = serde_json::from_str(&page).unwrap();
        let rows = page["rows"].as_array().into_iter().flatten();
        Vec::from_iter(rows.map(|row| row["id"].as_i64()))
    };
    until(ids, |ids| {
        ids[..] == [Some(2), Some(2), Some(2), Some(1), None]
    });

    let url = format!(" --schema-registry {}", registry.url());
    let file = write(&directory, "Address.avsc", ADDRESS);
    for (subject, place) in [("", ""), (".", ""), ("..", url.as_str())] {
        let schemas = |line: &str| {
            let line = format!("schemas {}{place}", line.replace("SUBJECT", subject));
            run(&broker, &line, "")
        };
        let listed = document(schemas("list SUBJECT --json"));
        assert_eq!(listed["versions"][0]["id"], 2);
        let refused = schemas(&format!("register SUBJECT {file}")).failed(1);
        assert!(refused.contains("is not a valid name"), "{refused}");
        schemas("delete SUBJECT --permanent").ok();
    }
    until(ids, |ids| ids[..] == [Some(1), None]);
}

#[test]
fn imports_become_subjects_and_records_find_them() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[LISTENER]);
    let cases = [
        (
            "money.proto",
            "syntax = \"proto3\"; message Money { map<string, int32> cents = 1; }",
            "p.proto",
            "syntax = \"proto3\"; import \"money.proto\"; message Order { Money total = 1; }",
        ),
        (
            "money.json",
            r#"{"type": "object", "required": ["cents"]} // A comment."#,
            "j.json",
            r#"{"type": "object", "properties": {"total": {"$ref": "./money.json"}}}"#,
        ),
    ];
    let record = "{\"total\":{\"cents\":{\"EUR\":5}}}\n";
    for (import, imported, name, text) in cases {
        write(&directory, import, imported);
        let (file, topic) = (write(&directory, name, text), &name[..1]);
        let refused = run(&broker, &format!("schemas check {topic}-value {file}"), "").failed(1);
        assert!(
            refused.contains(&format!("the import {import} ")),
            "{refused}"
        );
        let line = format!("schemas register {topic}-value {file} --json");
        assert_eq!(
            document(run(&broker, &line, ""))["imports"][0]["subject"],
            import
        );
        run(&broker, &format!("schemas check {topic}-value {file}"), "").ok();

        broker.topic_with(topic, 1, &[("confluent.value.schema.validation", "true")]);
        let refused = run(&broker, &format!("produce {topic}"), record).failed(1);
        assert!(refused.contains("--value-schema"), "{refused}");
        for framing in ["prefix", "header"] {
            let line = format!("produce {topic} --value-schema subject --framing {framing}");
            run(&broker, &line, record).ok();
        }
        let line = format!("consume {topic} --decode --from-beginning -n 2");
        assert_eq!(run(&broker, &line, "").ok(), record.repeat(2));
    }
}

#[test]
fn user_of_the_connection_needs_no_right_on_the_topic_of_the_registry() {
    let secured = Secured::start(&[LISTENER, AUTHORIZER[0], "super.users=User:ANONYMOUS"]);
    let (broker, directory) = (&secured.broker, Directory::new());
    let file = write(&directory, "Address.avsc", ADDRESS);
    broker.topic("orders", 1);
    run(broker, &format!("schemas register secret-value {file}"), "").ok();
    let as_alice = |line: &str| {
        let login = format!(
            "-b 127.0.0.1:{} --user alice --sasl-mechanism PLAIN",
            secured.port
        );
        let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
        command.args(line.split(' ')).args(login.split(' '));
        Ran::of(
            command
                .env("MILLSTREAM_PASSWORD", PASSWORD)
                .output()
                .unwrap(),
        )
    };
    let register = format!("schemas register orders-value {file}");
    let refused = as_alice(&register).failed(1);
    assert!(refused.contains("User:alice needs"), "{refused}");
    let acls = [Operation::Read, Operation::Write].map(|operation| AclCreation {
        principal: "User:alice".into(),
        ..topic_acl("orders", operation, Acl::ALLOW)
    });
    assert_eq!(create(&mut broker.client(), 3, &acls), [ErrorCode::NONE; 2]);
    until(|| as_alice(&register).code, |code| *code == 0);
    assert_eq!(as_alice("schemas list").ok(), "SUBJECT\norders-value\n");
    let record = "{\"city\":\"Oslo\"}\n";
    run(broker, "produce orders --value-schema subject", record).ok();
    assert_eq!(
        as_alice("consume orders --decode --from-beginning -n 1").ok(),
        record
    );

    // Only a Deny protects the subjects of TopicRecordNameStrategy.
    as_alice(&format!("schemas register pay-eu-shop.Address {file}")).ok();
    let deny = AclCreation {
        principal: "User:alice".into(),
        ..topic_acl("pay-eu", Operation::All, Acl::DENY)
    };
    assert_eq!(create(&mut broker.client(), 3, &[deny]), [ErrorCode::NONE]);
    let mut number = 0;
    let add_subject = || {
        number += 1;
        as_alice(&format!("schemas register pay-eu-shop.R{number} {file}")).err
    };
    until(add_subject, |it| it.contains("Write on the topic pay-eu "));
}

#[test]
fn command_names_the_property_if_the_registry_is_off() {
    let refused = run(crate::broker::shared(), "schemas list", "").failed(1);
    assert!(
        refused.contains("set millstream.schema.registry.listener"),
        "{refused}"
    );
}
