//! The HTTP listener under hostile peers, and the console on a listener with TLS or SASL.

use crate::broker::{Broker, Directory, free_port};
use crate::client::connect_from;
use crate::command_line::run_at;
use crate::create_acls::AUTHORIZER;
use crate::members::until;
use crate::sasl::{PASSWORD, PLAIN_MODULE, Secured, wait_until};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream_auth::BasicAuth;
use openssl::asn1::Asn1Time;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::ssl::{SslConnector, SslMethod, SslVerifyMode};
use openssl::x509::extension::SubjectAlternativeName;
use openssl::x509::{X509, X509Name};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::process::Command;
use std::time::{Duration, Instant};

/// The status and the body of the response.
fn response(mut stream: impl Read) -> (u16, String) {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").expect("a response");
    (head[9..12].parse().unwrap(), body.to_owned())
}

fn send<S: Write>(mut stream: S, request: &str) -> S {
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

fn call(broker: &Broker, name: &str, token: &str, body: &Value) -> (u16, String) {
    let body = body.to_string();
    let request = format!(
        "POST /console/api/{name} HTTP/1.1\r\nHost: localhost\r\nX-Millstream-Session: {token}\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    response(send(connect_from(1, broker.metrics_port()), &request))
}

/// The token in the link that the broker logs.
pub fn console_token(broker: &Broker) -> String {
    let said = until(|| broker.said(), |said| said.contains("/console/#token="));
    let (_, rest) = said.rsplit_once("/console/#token=").unwrap();
    rest.lines().next().unwrap().to_owned()
}

/// Writes a new key with a self-signed certificate, and returns the setting that names the file.
pub fn write_key_store(directory: &Directory) -> String {
    let group = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
    let key = PKey::from_ec_key(EcKey::generate(&group).unwrap()).unwrap();
    let mut name = X509Name::builder().unwrap();
    name.append_entry_by_text("CN", "broker").unwrap();
    let name = name.build();
    let mut builder = X509::builder().unwrap();
    builder.set_version(2).unwrap();
    builder.set_subject_name(&name).unwrap();
    builder.set_issuer_name(&name).unwrap();
    builder.set_pubkey(&key).unwrap();
    builder
        .set_not_before(&Asn1Time::from_unix(0).unwrap())
        .unwrap();
    builder
        .set_not_after(&Asn1Time::days_from_now(1).unwrap())
        .unwrap();
    let context = builder.x509v3_context(None, None);
    let address = SubjectAlternativeName::new()
        .ip("127.0.0.1")
        .build(&context);
    builder.append_extension(address.unwrap()).unwrap();
    builder.sign(&key, MessageDigest::sha256()).unwrap();
    let pem = [
        key.private_key_to_pem_pkcs8().unwrap(),
        builder.build().to_pem().unwrap(),
    ];
    let [next, path] = ["next.pem", "broker.pem"].map(|name| directory.path().join(name));
    std::fs::write(&next, pem.concat()).unwrap();
    std::fs::rename(&next, &path).unwrap();
    format!("ssl.keystore.location={}", path.display())
}

#[test]
fn probes_are_answered_beside_any_number_of_idle_and_slow_connections() {
    let slow_body = "POST /console/api/login HTTP/1.1\r\nHost: localhost\r\nX-Millstream-Session: -\r\n\
                     Content-Length: 100\r\n\r\n{";
    let mut tls = SslConnector::builder(SslMethod::tls_client()).unwrap();
    tls.set_verify(SslVerifyMode::NONE);
    let tls = tls.build();
    for (uses_tls, beginnings) in [
        (false, &["", "GET /live HT", slow_body][..]),
        (true, &["", "\x16\x03\x01"]),
    ] {
        let (directory, port) = (Directory::new(), free_port());
        let settings = [
            "num.shards=1",
            &format!("millstream.metrics.listener=127.0.0.1:{port}"),
            &format!("millstream.metrics.ssl.enable={uses_tls}"),
            &write_key_store(&directory),
        ];
        // The listener then keeps 64 connections.
        let _broker = Broker::start_with_files(&directory, 1024, &settings);
        let probe = |path| {
            let (stream, request) = (
                connect_from(1, port),
                format!("GET {path} HTTP/1.1\r\n\r\n"),
            );
            match uses_tls {
                true => response(send(tls.connect("localhost", stream).unwrap(), &request)).0,
                false => response(send(stream, &request)).0,
            }
        };
        until(|| probe("/ready"), |status| *status == 200);
        for host in [2, 1] {
            for beginning in beginnings {
                let _flood: Vec<_> = (0..100)
                    .map(|_| send(connect_from(host, port), beginning))
                    .collect();
                assert_eq!(probe("/live"), 200, "{beginning:?} from {host}");
                until(|| probe("/ready"), |status| *status == 200);
            }
        }
    }
}

#[test]
fn guesses_at_the_metrics_password_are_slow_and_lock_nobody_out() {
    let directory = Directory::new();
    let broker = Broker::start(
        &directory,
        &["num.shards=1", "millstream.metrics.password=right"],
    );
    let request = |host, line: &str, password: &str| {
        let login = BasicAuth::new("metrics", password).header();
        let request =
            format!("{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {login}\r\n\r\n");
        send(connect_from(host, broker.metrics_port()), &request)
    };
    let failures = || {
        broker
            .said()
            .matches("audit: failed authentication from 127.0.0.2: metrics")
            .count()
    };

    // Neither concurrent guesses nor abandoned ones are faster.
    let began = Instant::now();
    for line in ["GET /metrics", "GET /", "GET /groups"] {
        drop(request(2, line, line));
    }
    let guesses = ["a", "b"].map(|guess| request(2, "GET /stats", guess));
    assert_eq!(guesses.map(|guess| response(guess).0), [401; 2]);
    wait_until("every guess is audited", || failures() == 5);
    assert_eq!(response(request(2, "GET /metrics", "right")).0, 200);
    assert!(began.elapsed() >= 5 * Duration::from_millis(250));

    // These take longer than a connection may last.
    let _guesses: Vec<_> = (0..200)
        .map(|guess| request(2, "GET /metrics", &format!("{guess}")))
        .collect();
    assert_eq!(response(request(1, "GET /metrics", "right")).0, 200);
    assert_eq!(response(request(2, "GET /live", "wrong")).0, 200);
    assert!(failures() < 205);
}

#[test]
fn console_without_sasl_opens_only_with_the_token_of_this_start() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    run_at(&broker, &["produce", "payments"], b"card\n").ok();
    let request = json!({ "topic": "payments", "from": "oldest", "limit": 1 });
    let read = |broker: &Broker, token: &str| call(broker, "records", token, &request).0;
    let token = console_token(&broker);
    for wrong in ["-", "", &token[1..]] {
        assert_eq!(read(&broker, wrong), 401, "{wrong:?}");
    }
    assert_eq!(read(&broker, &token), 200);

    let bundle = directory.path().join("bundle.tar.gz");
    let log = directory.path().join("stderr");
    let [bundle, log] = [&bundle, &log].map(|path| path.to_str().unwrap());
    let arguments = [
        "debug",
        "bundle",
        "-i",
        "1",
        "-o",
        bundle,
        "--log-file",
        log,
    ];
    run_at(&broker, &arguments, b"").ok();
    let unpacked = Command::new("tar").args(["-xzOf", bundle]).output();
    let unpacked = String::from_utf8(unpacked.unwrap().stdout).unwrap();
    assert!(unpacked.contains("console at") && !unpacked.contains(&token));
    assert_eq!(broker.said().matches(&token).count(), 1);

    broker.stop();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    assert_eq!(read(&broker, &token), 401);
}

#[test]
fn with_an_authorizer_no_page_names_a_topic_or_group_to_a_stranger() {
    let directory = Directory::new();
    let settings = [
        AUTHORIZER[0],
        "super.users=User:ANONYMOUS",
        "num.shards=1",
        "offsets.topic.num.partitions=1",
    ];
    let broker = Broker::start(&directory, &settings);
    run_at(&broker, &["produce", "secret-topic"], b"a\n").ok();
    let commit = "groups reset secret-group --topic secret-topic --to-earliest --execute";
    run_at(&broker, &Vec::from_iter(commit.split(' ')), b"").ok();
    let get = |broker: &Broker, path: &str, header: &str| {
        let request = format!("GET {path} HTTP/1.1\r\n{header}\r\n\r\n");
        response(send(connect_from(1, broker.metrics_port()), &request))
    };
    let pages = [
        ("/metrics", 200),
        ("/stats", 200),
        ("/groups", 403),
        ("/retention", 403),
    ];
    let lag = "kafka_consumergroup_lag_sum{consumergroup=\"hidden-";
    until(
        || get(&broker, "/metrics", "Host: localhost").1,
        |page| page.contains(lag),
    );
    let others = [
        ("/groups?group=secret-group", 403),
        ("/", 200),
        ("/histograms", 200),
        ("/live", 200),
        ("/ready", 200),
    ];
    // A plain reverse proxy on the broker's machine sends the second.
    for stranger in ["Host: broker.example", "Host: 127.0.0.1"] {
        for (path, expected) in pages.into_iter().chain(others) {
            let (status, page) = get(&broker, path, stranger);
            assert!(
                status == expected && !page.contains("secret"),
                "{path}: {status} {page}"
            );
        }
        let (_, page) = get(&broker, "/metrics", stranger);
        assert!(page.contains(lag) && page.contains("request=\"Produce\""));
    }

    broker.stop();
    let broker = Broker::start(
        &directory,
        &[&settings[..], &["millstream.metrics.password=right"]].concat(),
    );
    let login = BasicAuth::new("metrics", "right").header();
    let scraper = format!("Host: broker.example\r\nAuthorization: {login}");
    run_at(&broker, &["produce", "secret-topic"], b"b\n").ok();
    for (path, _) in pages {
        until(
            || get(&broker, path, &scraper).1,
            |page| page.contains("secret-topic"),
        );
    }
}

#[test]
fn console_trusts_its_listeners_current_certificate_and_audits_failed_logins() {
    let directory = Directory::new();
    let settings = [
        "num.shards=1",
        "listeners=SASL_SSL://127.0.0.1:0",
        "sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN",
        &format!(
            "listener.name.sasl_ssl.plain.sasl.jaas.config={PLAIN_MODULE} user_admin='right';"
        ),
        "millstream.console.mode=read-write",
        &write_key_store(&directory),
    ];
    let broker = Broker::start(&directory, &settings);
    let log_in = |user, password| {
        call(
            &broker,
            "login",
            "-",
            &json!({ "user": user, "password": password }),
        )
    };
    let (status, body) = log_in("admin", "right");
    assert_eq!(status, 200, "{body}");
    let session: Value = serde_json::from_str(&body).unwrap();

    assert_eq!(log_in("mal\nlory", "guessed").0, 401);
    let line = r#"audit: failed authentication from 127.0.0.1: console: user "mal\nlory""#;
    wait_until(line, || broker.said().contains(line));
    assert!(!broker.said().contains("guessed"));

    write_key_store(&directory);
    wait_until("the reload", || {
        broker.said().contains("reloaded the TLS stores")
    });
    // A change opens a new connection.
    let topic = json!({ "topic": "rotated", "settings": [] });
    let (status, body) = call(
        &broker,
        "create-topic",
        session["token"].as_str().unwrap(),
        &topic,
    );
    assert_eq!(status, 200, "{body}");
}

#[test]
fn console_follows_its_listeners_enabled_mechanisms() {
    const ENABLED: &str = "listener.name.sasl_plaintext.sasl.enabled.mechanisms";
    let await_mechanisms = |secured: &Secured, expected: Value| {
        wait_until("the mechanisms", || {
            let (_, body) = call(&secured.broker, "session", "-", &json!({}));
            serde_json::from_str::<Value>(&body).unwrap()["mechanisms"] == expected
        });
    };
    let log_in = |secured: &Secured| {
        let form = json!({ "user": "alice", "password": PASSWORD });
        call(&secured.broker, "login", "-", &form).0
    };
    let settings = ["node.id=1", "sasl.enabled.mechanisms=SCRAM-SHA-512"];
    let secured = Secured::start(&settings);
    assert_eq!(log_in(&secured), 401);

    secured.alter(ENABLED, Some("SCRAM-SHA-512,PLAIN")).unwrap();
    await_mechanisms(&secured, json!(["SCRAM-SHA-512", "PLAIN"]));
    assert_eq!(log_in(&secured), 200);

    let secured = secured.restart(&settings);
    await_mechanisms(&secured, json!(["SCRAM-SHA-512", "PLAIN"]));
    assert_eq!(log_in(&secured), 200);

    secured.alter(ENABLED, None).unwrap();
    await_mechanisms(&secured, json!(["SCRAM-SHA-512"]));
    assert_eq!(log_in(&secured), 401);
}

#[test]
fn console_never_presents_the_brokers_certificate() {
    let directory = Directory::new();
    let key_store = write_key_store(&directory);
    let settings = [
        "num.shards=1",
        "listeners=SSL://127.0.0.1:0",
        "ssl.client.auth=requested",
        &key_store,
        &key_store.replace("keystore", "truststore"),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:CN=broker",
    ];
    let broker = Broker::start(&directory, &settings);
    assert_eq!(
        call(&broker, "acls", &console_token(&broker), &json!({})).0,
        403
    );
    let line = r#""User:ANONYMOUS" from 127.0.0.1 was denied"#;
    wait_until(line, || broker.said().contains(line));
}

#[test]
fn csv_export_guards_the_beginning_of_a_cell_and_encodes_a_hidden_formula() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    let texts = [
        "=1", "a;=1;b", "a; +1", "a;\"-1", "a\t@1", "a\n=1", "a\r＝1", "a;'=1", "a;b=1",
    ];
    let records = texts.map(|text| {
        json!({ "key": text, "value": text, "headers": [{ "key": text, "value": text }] })
            .to_string()
            + "\n"
    });
    run_at(
        &broker,
        &["produce", "t", "--input", "json"],
        records.concat().as_bytes(),
    )
    .ok();
    let request = json!({ "topic": "t", "from": "oldest", "format": "csv" });
    let (status, piece) = call(&broker, "export", &console_token(&broker), &request);
    assert_eq!(status, 200, "{piece}");
    let piece: Value = serde_json::from_str(&piece).unwrap();
    let file = piece["text"].as_str().unwrap();
    for text in texts {
        let guard = if text == "=1" { "'" } else { "" };
        let cell = match text {
            "a;=1;b" | "a\n=1" | "a\r＝1" => format!("\"{}\",\"base64\"", STANDARD.encode(text)),
            _ => format!("\"{guard}{}\",\"text\"", text.replace('"', "\"\"")),
        };
        let cells = format!("{cell},{cell}");
        assert!(file.contains(&cells), "{cells} in {file}");
    }
    assert!(file.contains(r#"""a\u003b=1\u003bb"""#), "{file}");

    // Programs read this file back, so its names stay as they are.
    let export = |group| {
        let arguments = [
            "groups",
            "reset",
            "plain",
            group,
            "--topic",
            "t",
            "--to-earliest",
            "--export",
        ];
        until(|| run_at(&broker, &arguments, b""), |ran| ran.code == 0)
    };
    let (risky, harmless) = (export("a;=1"), export("a=1"));
    assert!(
        risky.out.contains("a;=1,t,0,0\n") && risky.err.contains("formula"),
        "{risky:?}"
    );
    assert!(!harmless.err.contains("formula"), "{harmless:?}");
}
