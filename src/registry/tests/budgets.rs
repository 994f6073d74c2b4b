//! The memory of the state and of requests, on small machines.

use super::*;
use crate::Budgets;

fn on_machine(topic: &Memory, mebibytes: usize) -> Client {
    with_budgets(topic, Budgets::new(mebibytes << 20, None))
}

fn with_budgets(topic: &Memory, budgets: Budgets) -> Client {
    Client::with_settings(
        topic.clone(),
        Settings {
            budgets,
            timeout: PATIENT,
            ..Settings::default()
        },
    )
}

fn large(number: usize) -> Value {
    let schema = format!(r#"{{"title":"{number}{}"}}"#, "x".repeat(500_000));
    json!({ "schemaType": "JSON", "schema": schema })
}

#[test]
fn stored_schemas_load_beyond_the_budget_but_not_beyond_the_machine() {
    let topic = Memory::default();
    for id in 1..=7 {
        store(&topic, &format!("s{id}"), 1, id, large(id));
    }
    let client = on_machine(&topic, 24);
    assert_eq!(client.get("/schemas/ids/7").ok(), large(7));
    assert_eq!(client.register("s7", &large(7)), 7);
    assert!(
        client
            .try_register("new", &numbered(1))
            .fails(42205)
            .contains("3 MiB")
    );
    assert_eq!(client.registry.stats().exhausted_bytes, Some(3 << 20));
    client.purge("s1");
    client.register("new", &numbered(1));

    let raised = with_budgets(&topic, Budgets::new(10 << 20, Some(4 << 20)));
    raised.registry.follow().unwrap();

    let tiny = on_machine(&topic, 10).registry;
    assert!(tiny.follow().unwrap_err().0.contains("more memory"));
    let stats = tiny.stats();
    assert!(stats.bytes == 0 && stats.exhausted_bytes.is_some());
    tiny.follow().unwrap_err();
    assert_eq!(tiny.stats().generation, stats.generation);
    topic.log().exists = false;
    tiny.follow().unwrap();
}

#[test]
fn schema_of_several_subjects_counts_once() {
    let (topic, client) = start();
    let subjects = ["a", "b", "c"];
    for subject in subjects {
        store(&topic, subject, 1, 1, large(1));
    }
    client.registry.follow().unwrap();
    for subject in subjects {
        assert!((500_000..510_000).contains(&client.registry.stats().bytes));
        client.purge(subject);
    }
    assert_eq!(client.registry.stats().bytes, 0);
}

#[test]
fn schema_is_parsed_only_where_it_fits() {
    let fields = Vec::from_iter((1..2000).map(|it| format!("int32 f{it} = {it};"))).concat();
    let proto = |fields: &str| {
        let text = format!("syntax = \"proto3\"; message M {{ {fields} }}");
        json!({ "schemaType": "PROTOBUF", "schema": text })
    };
    let topic = Memory::default();
    // It needs the thread for large requests here.
    let roomy = on_machine(&topic, 256);
    assert_eq!(roomy.register("s", &proto(&fields)), 1);
    roomy.get("/schemas/ids/1?format=serialized").ok();

    let small = on_machine(&topic, 24);
    small.get("/schemas/ids/1").ok();
    small.get("/schemas/ids/1?format=serialized").fails(42209);
    small.try_register("t", &proto(&fields)).fails(42209);
    // A version that was not parsed is neither different nor incompatible.
    small.post("/subjects/s", &proto("")).fails(42209);
    small.try_register("s", &proto("")).fails(42209);
    assert_eq!(topic.log().end, 1);
}

#[test]
fn omitted_reference_is_parsed_only_where_it_fits() {
    let proto = |text: &str| json!({ "schemaType": "PROTOBUF", "schema": text });
    let fields = Vec::from_iter((1..800).map(|it| format!("int32 f{it} = {it};"))).concat();
    let date = format!("syntax = 'proto3'; package google.type; message Date {{ {fields} }}");
    let order = proto("import 'google/type/date.proto'; message M {}");
    let reference = json!({ "name": "google/type/date.proto", "subject": "date", "version": 1 });
    let topic = Memory::default();
    store(&topic, "date", 1, 1, proto(&date));
    store(
        &topic,
        "s",
        1,
        2,
        with(order.clone(), json!({ "references": [reference] })),
    );
    let client = on_machine(&topic, 16);
    // This caches the version's fingerprint, so that the next lookup parses only the reference.
    client.post("/subjects/s", &order).fails(40403);
    for id in 3..=6 {
        store(&topic, &format!("s{id}"), 1, id, large(id));
    }
    client.post("/subjects/s", &order).fails(42209);
}

#[test]
fn paths_of_options_count_towards_the_memory_of_a_request() {
    let proto = |depth: usize| {
        let path = ".next".repeat(depth);
        let fields = (1..400).map(|it| format!("int32 f{it} = {it} [(rule){path}.min = 1];"));
        let text = format!(
            "syntax = 'proto3'; message Rule {{ Rule next = 1; int32 min = 2; }}
             extend google.protobuf.FieldOptions {{ Rule rule = 5000; }} message M {{ {} }}",
            String::from_iter(fields)
        );
        json!({ "schemaType": "PROTOBUF", "schema": text })
    };
    let client = on_machine(&Memory::default(), 24);
    client.register("flat", &proto(0));
    client.try_register("deep", &proto(25)).fails(42209);
}
