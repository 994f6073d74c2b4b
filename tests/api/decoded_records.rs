//! Decoded records in `consume`, `produce` and the console, and `consume` of several topics. `tests/schemas` compares
//! them with Confluent's serializers and a real registry.

use crate::broker::{Broker, Directory, free_port, of_groups, shared};
use crate::command_line::{Ran, Running, run_at};
use crate::create_acls::AUTHORIZER;
use crate::http_listener::{console_token, write_key_store};
use crate::members::until;
use crate::sasl::{PASSWORD, Secured};
use openssl::ssl::{SslAcceptor, SslFiletype, SslMethod};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[
    {"name":"id","type":"long"},{"name":"day","type":{"type":"int","logicalType":"date"}}]}"#;
const FIRST: &str = r#"{"id":9007199254740993,"day":"2026-11-22"}"#;

fn run(broker: &Broker, arguments: &str, input: &str) -> Ran {
    let arguments: Vec<&str> = arguments.split(' ').collect();
    run_at(broker, &arguments, input.as_bytes())
}

/// The output of a `consume` that has met records which it cannot decode.
fn partly_decoded(ran: Ran) -> String {
    let is_failure = ran.code == 1 && ran.err.ends_with("some records were not decoded\n");
    assert!(is_failure, "{ran:?}");
    ran.out
}

/// Writes `ORDER` into a registry's topic.
pub fn register(broker: &Broker, topic: &str, subject: &str, id: i32) {
    let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1 });
    let value =
        json!({ "subject": subject, "version": 1, "id": id, "schema": ORDER, "deleted": false });
    let line = json!({ "key": key, "value": value }).to_string();
    run(broker, &format!("produce {topic} --input json"), &line).ok();
}

pub fn call(broker: &Broker, name: &str, token: &str, body: &Value) -> String {
    let body = body.to_string();
    let mut stream = TcpStream::connect(("127.0.0.1", broker.metrics_port())).unwrap();
    let head = format!(
        "Host: localhost\r\nX-Millstream-Session: {token}\r\nContent-Length: {}",
        body.len()
    );
    write!(
        stream,
        "POST /console/api/{name} HTTP/1.1\r\n{head}\r\n\r\n{body}"
    )
    .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
}

fn page(broker: &Broker, token: &str, topic: &str, search: &str, decode: Value) -> Value {
    let request = json!({ "topic": topic, "from": "oldest", "limit": 100, "search": search, "decode": decode });
    serde_json::from_str(&call(broker, "records", token, &request)).unwrap()
}

/// A registry with canned responses, which keeps the heads of its requests.
fn mock_registry(tls: Option<SslAcceptor>) -> (u16, Arc<Mutex<Vec<String>>>) {
    fn serve(stream: impl Read + Write, requests: &Mutex<Vec<String>>) {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head).is_ok_and(|length| length > 2) {}
        let (status, body) = match head.split(' ').nth(1) {
            Some(path) if path.starts_with("/broken/") => {
                ("500 Internal Server Error", String::new())
            }
            _ if !head.contains("Basic YW5uOnNAY3JldA==") => ("401 Unauthorized", String::new()),
            Some("/api/schemas/ids/1") => ("200 OK", json!({ "schema": ORDER }).to_string()),
            Some("/api/schemas/ids/2") => ("200 OK", " ".repeat(5 << 20)),
            Some("/api/schemas/ids/4") => ("302 Found\r\nLocation: /elsewhere", String::new()),
            _ => ("404 Not Found", String::new()),
        };
        requests.lock().unwrap().push(head);
        // The client hangs up on a response that is too large.
        let _ = write!(
            stream.get_mut(),
            "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, requests) = (
        listener.local_addr().unwrap().port(),
        Arc::new(Mutex::new(Vec::new())),
    );
    let seen = requests.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            match &tls {
                Some(tls) => tls
                    .accept(stream)
                    .into_iter()
                    .for_each(|stream| serve(stream, &seen)),
                None => serve(stream, &seen),
            }
        }
    });
    (port, requests)
}

/// For each id, a value with its prefix and the datum of an `ORDER`.
fn produce_prefixed(broker: &Broker, topic: &str, ids: &[u8]) {
    let lines: Vec<u8> = ids
        .iter()
        .flat_map(|id| [0, 0, 0, 0, *id, 2, 0, b'|'])
        .collect();
    run_at(broker, &["produce", topic, "-d", "|"], &lines).ok();
}

#[test]
fn produce_takes_what_consume_prints() {
    let run = |arguments: &str, input: &str| {
        run(
            shared(),
            &format!("{arguments} --schema-topic copy-schemas"),
            input,
        )
    };
    for topic in ["copy-schemas", "copy-from", "copy-to"] {
        shared().topic(topic, 1);
    }
    register(shared(), "copy-schemas", "copy-from-value", 7);
    let produce = "produce copy-from -K ; --key-format int64 --value-schema subject --null NULL";
    run(produce, &format!("-1;{FIRST}\n2;NULL\n")).ok();
    run(
        &format!("{produce} --framing header"),
        &format!("3;{FIRST}\n"),
    )
    .ok();
    let refused = run(
        produce,
        "4;{\"id\":1,\"day\":0}\n5;{\"id\":1,\"day\":\"noon\"}\n",
    );
    assert!(
        refused
            .err
            .contains("line 2: value: field day: expected a time such as 2026-11-22"),
        "{refused:?}"
    );
    produce_prefixed(shared(), "copy-from", &[8]);

    let printed = run("consume copy-from -e -s key --key-format int64", "");
    let unknown = "offset 4: the value is not decoded: the topic copy-schemas has no schema 8\n";
    assert!(printed.err.contains(unknown), "{printed:?}");
    let fourth = r#"{"id":1,"day":"1970-01-01"}"#;
    assert_eq!(
        partly_decoded(printed),
        format!("-1\t{FIRST}\n2\t\n3\t{FIRST}\n4\t{fourth}\n\t00000000080200\n")
    );

    partly_decoded(run("consume copy-from -e --group copiers", ""));
    let lines = partly_decoded(run("consume copy-from -e --json --key-format int64", ""));
    assert!(
        lines.contains(&format!(
            r#""key":-1,"key_decoded":"int64","value":{FIRST},"value_schema_id":7,"value_decoded":"Avro","headers":[]"#
        )),
        "{lines}"
    );
    run(
        "produce copy-to --input json --encode --key-format int64",
        &lines,
    )
    .ok();
    let raw = |topic: &str| {
        run_at(shared(), &["consume", topic, "-e", "--json"], b"")
            .ok()
            .replace(topic, "")
    };
    assert_eq!(raw("copy-to"), raw("copy-from"));
}

#[test]
fn decoded_lines_are_written_as_text_only_on_request() {
    let directory = Directory::new();
    let file = directory.path().join("order.avsc");
    std::fs::write(&file, ORDER).unwrap();
    let schema = format!("--value-schema {}", file.display());
    shared().topic("marked", 1);
    run(shared(), &format!("produce marked {schema}"), FIRST).ok();
    let by_file = run(shared(), &format!("consume marked -e --json {schema}"), "").ok();
    let by_id = r#"{"value":1,"value_schema_id":7,"value_decoded":"Avro"}"#;
    let number = r#"{"key":1,"key_decoded":"int64","value":"v"}"#;
    let produce = |flags: &str, line: &str| {
        run(
            shared(),
            format!("produce marked --input json {flags}").trim_end(),
            line,
        )
    };
    for (flags, line, remedy) in [
        ("", by_file.as_str(), "add --value-schema FILE"),
        ("--encode", by_file.as_str(), "add --value-schema FILE"),
        ("", by_id, "add --encode"),
        ("--key-format int64", by_id, "add --encode"),
        ("--encode", number, "add --key-format int64"),
    ] {
        let refused = produce(flags, line).failed(1);
        assert!(refused.contains(remedy), "{flags} {line}: {refused}");
    }
    produce(&schema, &by_file).ok();
    let decoded = run(shared(), &format!("consume marked -e {schema}"), "").ok();
    assert_eq!(decoded, format!("{FIRST}\n{FIRST}\n"));
    produce("--value-format raw", by_id).ok();
    let of_kcat = r#"{"payload":{"id":1},"value_schema_id":7}"#;
    produce("", of_kcat).ok();
}

#[test]
fn a_copy_through_a_schema_file_keeps_nulls_ids_and_messages() {
    let directory = Directory::new();
    // In base64: Avro's null; it with the prefix of schema 7; a `B`; and that with the prefix and its index.
    let avro = r#"{"key_base64":"AA==","value_base64":"AA=="}
        {"key":null,"value":null}
        {"value_base64":"AAAAAAcA"}
        {"value_base64":"AA==","headers":[{"key":"__value_schema_id","value_base64":"AAAAAAc="}]}"#;
    let protobuf = r#"{"value_base64":"EAU="}
        {"value_base64":"AAAAAAcCAhAF"}"#;
    let messages = "syntax = 'proto3'; message A { int32 n = 1; } message B { int32 n = 2; }";
    for (name, schema, records, message) in [
        ("nullable.avsc", r#"["null","string"]"#, avro, ""),
        ("two.proto", messages, protobuf, " --value-message B"),
    ] {
        let file = directory.path().join(name);
        std::fs::write(&file, schema).unwrap();
        let flags = format!("--key-schema {0} --value-schema {0}", file.display());
        let [from, to, bare] = ["from", "to", "bare"].map(|it| format!("{name}-{it}"));
        for topic in [&from, &to, &bare] {
            shared().topic(topic, 1);
        }
        run(shared(), &format!("produce {from} --input json"), records).ok();
        let consume = format!("consume {from} -e --json {flags}{message}");
        let lines = run(shared(), &consume, "").ok();
        assert!(!lines.contains("_error"), "{lines}");
        let produce = |rest: &str| {
            let arguments = format!("produce --input json {flags} {rest}");
            run(shared(), &arguments, &lines)
        };
        let raw = |topic: &str| {
            let printed = run(shared(), &format!("consume {topic} -e --json"), "");
            printed.ok().replace(topic, "")
        };
        produce(&format!("{to} --encode")).ok();
        assert_eq!(raw(&to), raw(&from));
        let refused = produce(&bare);
        assert!(
            refused.code == 1 && refused.err.contains("names schema 7; add --encode"),
            "{refused:?}"
        );
        produce(&format!("{bare} --framing none")).ok();
        let decoded = run(shared(), &format!("consume {bare} -e --json {flags}"), "").ok();
        assert!(!decoded.contains("schema_id"), "{decoded}");
    }
}

#[test]
fn a_schema_file_needs_no_registry() {
    let directory = Directory::new();
    let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
    write(
        "money.proto",
        "syntax = 'proto3'; message Money { int64 cents = 1; }",
    );
    write(
        "order.proto",
        "syntax = 'proto3'; import 'money.proto'; message A {} message Order { Money total = 1; }",
    );
    let schema = format!(
        "--value-schema {}/order.proto --value-message",
        directory.path().display()
    );
    let line = "{\"total\":{\"cents\":\"5\"}}\n";
    run(shared(), &format!("produce from-file {schema} Order"), line).ok();
    assert_eq!(
        run(shared(), "consume from-file -e", "").ok(),
        "\n\x02\x08\x05\n"
    );
    assert_eq!(
        run(
            shared(),
            &format!("consume from-file -e {schema} Order"),
            ""
        )
        .ok(),
        line
    );
    let unknown = run(shared(), &format!("consume from-file -e {schema} Oder"), "").failed(1);
    assert_eq!(
        unknown,
        "millstream: the schema has no message Oder, but A, Order\n"
    );
}

#[test]
fn a_registry_is_asked_once_per_schema_and_its_failures_are_named() {
    let (port, requests) = mock_registry(None);
    shared().topic("by-url", 1);
    produce_prefixed(shared(), "by-url", &[1, 1, 2, 2, 3, 3, 4, 5, 1]);
    let consume = |url: &str| {
        run(
            shared(),
            &format!("consume by-url -e --schema-registry {url}"),
            "",
        )
    };
    let closed = format!("http://127.0.0.1:{}", free_port());
    let printed = consume(&format!(
        "{closed},http://ann:s%40cret@127.0.0.1:{port}/api/"
    ));
    for reason in ["too large a response for schema 2", "has no schema 3"] {
        assert!(
            printed.err.contains(reason) && !printed.err.contains("cret"),
            "{printed:?}"
        );
    }
    let decoded = printed.out.lines().map(|line| line.starts_with('{'));
    assert_eq!(
        decoded.collect::<Vec<_>>(),
        [true, true, false, false, false, false, false, false, true]
    );
    // The redirect is not followed, and makes the registry unavailable for a while.
    assert_eq!(requests.lock().unwrap().len(), 4);

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for (url, reason) in [
        (closed, "is unreachable: Connection refused"),
        (
            format!("http://{} --timeout 1", silent.local_addr().unwrap()),
            "is unreachable: the request timed out",
        ),
        (
            format!("http://127.0.0.1:{port}/api"),
            "needs other credentials",
        ),
    ] {
        let printed = consume(&url);
        assert!(
            printed.err.contains(reason) && printed.err.lines().count() == 2,
            "{printed:?}"
        );
        assert!(partly_decoded(printed).starts_with("00000000010200\n"));
    }
    silent.set_nonblocking(true).unwrap();
    assert_eq!(silent.incoming().map_while(Result::ok).count(), 1);
}

#[test]
fn a_registry_that_fails_a_request_is_replaced_by_the_next() {
    let (port, _) = mock_registry(None);
    shared().topic("fail-over", 1);
    produce_prefixed(shared(), "fail-over", &[1]);
    let [broken, intact] =
        ["broken", "api"].map(|path| format!("http://ann:s%40cret@127.0.0.1:{port}/{path}"));
    let consume = |urls: &str| {
        run(
            shared(),
            &format!("consume fail-over -e --schema-registry {urls}"),
            "",
        )
    };
    assert!(consume(&broken).err.contains("status 500 for schema 1"));
    assert_eq!(
        consume(&format!("{broken},{intact}")).ok(),
        "{\"id\":1,\"day\":\"1970-01-01\"}\n"
    );
}

#[test]
fn roundings_and_doubts_are_reported_once_and_blank_lines_are_skipped() {
    let directory = Directory::new();
    let file = directory.path().join("reading.avsc");
    let schema = r#"{"type":"record","name":"R","fields":[{"name":"n","type":"int"},{"name":"x","type":"float"},
        {"name":"s","type":"string"}]}"#;
    std::fs::write(&file, schema).unwrap();
    shared().topic("doubts", 1);
    let with_file = |arguments: &str, input: &str| {
        run(
            shared(),
            &format!("{arguments} --value-schema {}", file.display()),
            input,
        )
    };
    // Its first five bytes look like a prefix, and the rest fits the schema too.
    let line = r#"{"n":0,"x":1.23456789012,"s":"abcd\u0004ef"}"#;
    let produced = with_file("produce doubts -q", &format!("{line}\n\n{line}\n \n"));
    assert_eq!(
        (produced.code, produced.err.as_str()),
        (
            0,
            "millstream: line 1: value: 1.23456789012 is rounded to the float 1.2345679; further roundings are not reported\n"
        )
    );
    let stored = format!("{}\n", line.replace("1.23456789012", "1.2345679")).repeat(2);
    let ambiguous = with_file("consume doubts -e", "");
    let reason = "offset 0: the value is not decoded: it fits the schema with and without a prefix";
    assert!(ambiguous.err.contains(reason), "{ambiguous:?}");
    assert!(!partly_decoded(ambiguous).contains('{'));
    let decided = with_file("consume doubts -e --framing none", "");
    assert_eq!((decided.out, decided.err), (stored, String::new()));
    assert!(
        with_file("consume doubts -e --framing prefix", "")
            .ok()
            .starts_with(r#"{"n":7,"#)
    );
    let refused = run(shared(), "consume doubts -e --decode --framing none", "").failed(1);
    assert!(refused.contains("needs a chosen schema"), "{refused}");
}

#[test]
fn a_registry_with_tls_is_trusted_only_by_its_authority() {
    let directory = Directory::new();
    write_key_store(&directory);
    let pem = directory.path().join("broker.pem");
    let mut tls = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls()).unwrap();
    tls.set_private_key_file(&pem, SslFiletype::PEM).unwrap();
    tls.set_certificate_chain_file(&pem).unwrap();
    let (port, _) = mock_registry(Some(tls.build()));
    let settings = [
        format!("schema.registry.url=https://127.0.0.1:{port}/api"),
        "schema.registry.basic.auth.user.info=ann:s@cret".into(),
        format!("schema.registry.ssl.ca.location={}", pem.display()),
    ];
    let [url, user, authority] = settings
        .each_ref()
        .map(|it| format!("millstream.console.{it}"));
    let broker = Broker::start(&directory, &["num.shards=1", &url, &user, &authority]);
    produce_prefixed(&broker, "orders", &[1]);
    let expected = r#"{"id":1,"day":"1970-01-01"}"#;
    // On a busy machine a handshake may outlast the console's timeout, after which it tries again.
    until(
        || page(&broker, &console_token(&broker), "orders", "", json!({})),
        |page| page["records"][0]["value"]["decoded"]["text"] == expected,
    );

    let file = directory.path().join("client.properties");
    let consume = |settings: &[String]| {
        std::fs::write(&file, settings.join("\n")).unwrap();
        run(
            &broker,
            &format!(
                "consume orders -e --decode --command-config {}",
                file.display()
            ),
            "",
        )
    };
    let trusted = consume(&settings);
    assert_eq!(
        (trusted.out.trim_end(), trusted.err.as_str()),
        (expected, "")
    );
    let untrusted = consume(&settings[..2]);
    assert!(untrusted.err.contains("certificate"), "{untrusted:?}");
}

#[test]
fn console_reads_schemas_under_each_users_acls() {
    let secured = Secured::start(&AUTHORIZER);
    let broker = &secured.broker;
    register(broker, "_schemas", "orders-value", 1);
    run(broker, "produce orders --value-schema subject", FIRST).ok();
    run(broker, "produce orders", "plain").ok();
    run(
        broker,
        "acls add --allow alice --allow bob --operation describe --topic _schemas",
        "",
    )
    .ok();
    run(
        broker,
        "acls add --allow alice --operation read --topic _schemas",
        "",
    )
    .ok();
    let [alice, bob] = ["alice", "bob"].map(|user| {
        let session = call(
            broker,
            "login",
            "-",
            &json!({ "user": user, "password": PASSWORD }),
        );
        serde_json::from_str::<Value>(&session).unwrap()["token"]
            .as_str()
            .unwrap()
            .to_owned()
    });
    let value = |token: &str, decode: Value| {
        page(broker, token, "orders", "", decode)["records"][0]["value"].take()
    };
    let decoded = until(
        || value(&alice, json!({}))["decoded"].take(),
        Value::is_object,
    );
    assert_eq!(
        (&decoded["text"], &decoded["schema_id"]),
        (&json!(FIRST), &json!("1"))
    );
    assert_eq!(
        value(&alice, Value::Null).as_object().unwrap().len(),
        2,
        "decoding is not asked for"
    );

    let found = |token: &str| {
        page(broker, token, "orders", "2026-11", json!({}))["records"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!((found(&alice), found(&bob)), (1, 0));
    let denied = "the schemas in _schemas cannot be read: that needs Read on the topic";
    for decode in [json!({}), json!({ "value": { "format": "subject" } })] {
        assert_eq!(value(&bob, decode)["error"], denied);
    }
    let pasted = json!({ "value": { "format": "schema", "schema": ORDER } });
    assert_eq!(value(&bob, pasted)["decoded"]["text"], FIRST);
    let bare = json!({ "value": { "format": "schema", "schema": ORDER, "framing": "none" } });
    assert!(value(&bob, bare)["error"].is_string());

    let export = |format: &str| {
        let request =
            json!({ "topic": "orders", "from": "oldest", "format": format, "decode": {} });
        let piece: Value = serde_json::from_str(&call(broker, "export", &alice, &request)).unwrap();
        piece["text"].as_str().unwrap().to_owned()
    };
    assert!(export("json").contains(&format!(
        r#""key":null,"value":{FIRST},"value_schema_id":1,"value_decoded":"Avro","headers":[]}}"#
    )));
    assert!(export("csv").contains(&format!("\"{}\",\"decoded\"", FIRST.replace('"', "\"\""))));

    run(
        broker,
        "acls add --deny alice --operation read --topic _schemas",
        "",
    )
    .ok();
    until(
        || value(&alice, json!({}))["error"].take(),
        |error| error == denied,
    );
}

#[test]
fn console_survives_hostile_schemas_and_names_an_unreachable_registry() {
    let directory = Directory::new();
    let url = format!(
        "millstream.console.schema.registry.url=http://127.0.0.1:{}",
        free_port()
    );
    let broker = Broker::start(&directory, &["num.shards=1", &url]);
    produce_prefixed(&broker, "orders", &[1, 2]);
    let unreachable = page(&broker, &console_token(&broker), "orders", "", json!({}));
    assert!(
        unreachable["warnings"][0]
            .as_str()
            .unwrap()
            .contains("is unreachable"),
        "{unreachable}"
    );
    assert_eq!(unreachable["records"][1]["value"]["base64"], "AAAAAAICAA==");

    let endless = r#"{"type":"record","name":"L","fields":[{"name":"n","type":"L"}]}"#;
    for (format, schema, reason) in [
        ("schema", endless.to_owned(), "nested deeper than 64 levels"),
        (
            "schema",
            "message A { ".repeat(20_000),
            "The value format cannot be used",
        ),
        (
            "schema",
            "[".repeat(100_000),
            "The value format cannot be used",
        ),
        ("order.avsc", String::new(), "is unknown"),
    ] {
        for search in ["", "needle"] {
            let response = page(
                &broker,
                &console_token(&broker),
                "orders",
                search,
                json!({ "value": { "format": format, "schema": schema } }),
            );
            let is_empty = !search.is_empty() && response["records"] == json!([]);
            assert!(
                is_empty || response.to_string().contains(reason),
                "{response}"
            );
        }
    }
    broker.stop();
}

#[test]
fn committed_offsets_and_groups_are_decoded() {
    let directory = Directory::new();
    let settings = [
        "num.shards=1",
        "offsets.topic.num.partitions=1",
        "share.coordinator.state.topic.num.partitions=1",
        "group.initial.rebalance.delay.ms=0",
    ];
    let broker = Broker::start(&directory, &settings);
    run(&broker, "produce orders", "a\nb\n").ok();
    for protocol in ["classic", "consumer"] {
        run(
            &broker,
            &format!("consume orders -e -g {protocol} --group-protocol {protocol}"),
            "",
        )
        .ok();
    }
    run(&broker, "consume orders -e --share-group workers", "").ok();
    let state = until(
        || {
            run(
                &broker,
                "consume __share_group_state -e -s key --decode",
                "",
            )
        },
        |state| !state.out.is_empty(),
    );
    assert!(
        state.err.is_empty()
            && state
                .out
                .starts_with(r#"{"type":"ShareSnapshot","group":"workers","#)
            && state.out.contains("start_offset"),
        "{state:?}"
    );
    let printed = run(&broker, "consume __consumer_offsets -e -s key --decode", "");
    assert_eq!(printed.err, "");
    for text in [
        "{\"type\":\"OffsetCommit\",\"group\":\"classic\",\"topic\":\"orders\",\"partition\":0}\t{\"offset\":2,",
        r#""topics":["orders"],"assignment":[{"topic":"orders","partitions":[0]}]"#,
        r#"{"type":"ConsumerGroupMemberMetadata","group":"consumer","#,
        r#"{"type":"ShareGroupMemberMetadata","group":"workers","#,
    ] {
        assert!(printed.out.contains(text), "{text} in {}", printed.out);
    }
}

#[test]
fn consume_takes_several_topics_in_others_spellings() {
    for topic in ["several-a", "several-b", "several-bb"] {
        run(
            shared(),
            &format!("produce --topic {topic} --request-required-acks -1 --compression lz4"),
            topic,
        )
        .ok();
    }
    for arguments in [
        "several-b several-a -e",
        "-r several-[ab] -e",
        "--include several-. --from-beginning --max-messages 2 --isolation-level read_committed",
        "--topic several-a --topic several-b --offset start --num 2",
    ] {
        let printed = run(shared(), &format!("consume -s topic {arguments}"), "").ok();
        assert_eq!(
            printed, "several-a\tseveral-a\nseveral-b\tseveral-b\n",
            "{arguments}"
        );
    }
    assert!(
        run(shared(), "consume several-a several-c -e", "")
            .failed(1)
            .contains("no topic 'several-c'")
    );
    assert!(
        run(shared(), "consume -r several -e", "")
            .failed(1)
            .contains("no topic matches")
    );
    assert!(
        run(shared(), "consume -r a)|(b -e", "")
            .failed(1)
            .contains("not a regular expression")
    );
}

#[test]
fn a_pattern_follows_created_and_deleted_topics() {
    let broker = of_groups();
    for topic in ["follow-a", "follow-b"] {
        run(broker, &format!("topics create {topic}"), "").ok();
    }
    run(broker, "produce follow-a", "first").ok();
    let mut consumers = [
        "",
        " -g follow-classic --group-protocol classic",
        " -g follow-consumer --group-protocol consumer",
    ]
    .map(|group| {
        Running::start(
            broker,
            &format!("consume -r follow-.{group}")
                .split(' ')
                .collect::<Vec<_>>(),
        )
    });
    let mut expect = |line: &str| {
        consumers
            .iter_mut()
            .for_each(|it| assert_eq!(it.read_line(), line))
    };
    expect("first\n");
    run(broker, "topics delete follow-b", "").ok();
    run(broker, "produce follow-c", "second").ok();
    expect("second\n");
    run(broker, "produce follow-a", "third").ok();
    expect("third\n");
    let [_, classic, consumer] = consumers;
    for (name, member) in [("follow-classic", classic), ("follow-consumer", consumer)] {
        assert_eq!(member.interrupt().ok(), "");
        assert_eq!(
            run(
                broker,
                &format!("consume follow-a follow-c -e -g {name}"),
                ""
            )
            .ok(),
            "",
            "all is committed"
        );
    }
}
