//! SaslHandshake, and what a connection may do before it has logged in.

use crate::broker::{self, Broker, Directory};
use crate::client::{FETCH, PRODUCE, fetch_request, produce_request};
use crate::records::batch;
use crate::sasl::{PASSWORD, PLAIN_MODULE, Secured, password};
use millstream::wire::{ApiKey, ErrorCode};
use millstream_auth::sasl::{ClientStep, ScramMechanism};
use std::io::Write;

#[test]
fn disabled_mechanism_gets_the_list_and_is_disconnected() {
    let secured = Secured::start(&["sasl.enabled.mechanisms=SCRAM-SHA-512"]);
    for (version, mechanism) in [(0, "GSSAPI"), (1, "PLAIN")] {
        let mut client = secured.connect();
        let response = client.sasl_handshake(version, mechanism);
        assert_eq!(response.error_code, ErrorCode::UNSUPPORTED_SASL_MECHANISM);
        assert_eq!(response.mechanisms, ["SCRAM-SHA-512"]);
        client.expect_end();
        secured.expect_log(&format!("{mechanism:?} is not in sasl.enabled.mechanisms"));
    }
}

#[test]
fn superfluous_sasl_requests_leave_the_connection_usable() {
    let secured = Secured::start(&[]);
    for mut client in [secured.broker.client(), secured.client("alice")] {
        assert_eq!(
            client.sasl_handshake(1, "PLAIN").error_code,
            ErrorCode::ILLEGAL_SASL_STATE
        );
        assert_eq!(
            client.sasl_authenticate(2, "").error_code,
            ErrorCode::ILLEGAL_SASL_STATE
        );
        assert!(client.is_served());
    }
}

#[test]
fn no_other_api_is_served_before_or_during_the_login() {
    let secured = Secured::start(&[]);
    let topic = secured.broker.topic("guarded", 1);
    let allowed = [
        ApiKey::API_VERSIONS,
        ApiKey::SASL_HANDSHAKE,
        ApiKey::SASL_AUTHENTICATE,
    ];
    for during in [false, true] {
        let connect = || {
            let mut client = secured.connect();
            if during {
                client.sasl_handshake(1, "PLAIN");
            } else {
                // The fast paths take only requests whose client id the session already has.
                client.send_raw(ApiKey::API_VERSIONS, 0, &[]);
                client.frame().unwrap();
            }
            client
        };
        for api in millstream::api::APIS
            .iter()
            .filter(|api| !allowed.contains(&api.key))
        {
            let mut client = connect();
            client.send_raw(api.key, api.parsed_from, &[0; 64]);
            client.expect_end();
            let line = format!(": {} request before the SASL login", api.key.name());
            assert!(
                secured.broker.said().matches(&line).count() > usize::from(during),
                "{line}"
            );
        }
        let (mut producer, mut consumer) = (connect(), connect());
        producer.send(
            PRODUCE,
            &produce_request(1, &topic, vec![(0, batch(&["intruder"]))]),
        );
        producer.expect_end();
        consumer.send(FETCH, &fetch_request(&topic, &[(0, 0)]));
        consumer.expect_end();
    }
    assert_eq!(
        secured.client("alice").append(&topic, 0, batch(&["first"])),
        0
    );
}

#[test]
fn frame_size_and_time_are_bounded_only_before_the_login() {
    let secured = Secured::start(&[
        "sasl.server.max.receive.size=1000",
        "millstream.login.timeout.ms=1500",
    ]);
    let (topic, mut alice) = (secured.broker.topic("bounded", 1), secured.client("alice"));
    let (mut large, mut slow) = (secured.connect(), secured.connect());
    large.stream.write_all(&1001u32.to_be_bytes()).unwrap();
    slow.sasl_handshake(1, "PLAIN");
    large.expect_end();
    secured.expect_log("a frame of 1001 bytes before authentication");
    slow.expect_end();
    secured.expect_log("SASL authentication not completed");
    alice.append(&topic, 0, batch(&[&"x".repeat(5000)]));
}

#[test]
fn version_0_is_followed_by_bare_tokens() {
    let secured = Secured::start(&[]);
    secured
        .broker
        .client()
        .set_scram_password("alice", ScramMechanism::Sha256, PASSWORD);
    let log_in = |mechanism, secret| {
        let mut client = secured.connect();
        assert_eq!(
            client.sasl_handshake(0, mechanism).error_code,
            ErrorCode::NONE
        );
        let (first, exchange) = password(mechanism, "alice", secret).start();
        let mut step = ClientStep::Respond(first, exchange);
        while let ClientStep::Respond(token, exchange) = step {
            client
                .stream
                .write_all(&[&(token.len() as u32).to_be_bytes()[..], &token].concat())
                .unwrap();
            step = exchange.step(&client.frame()?).unwrap();
        }
        Some(client)
    };
    for mechanism in ["PLAIN", "SCRAM-SHA-256"] {
        assert!(log_in(mechanism, PASSWORD).unwrap().is_served());
        assert!(log_in(mechanism, "wrong").is_none());
    }
}

#[test]
fn jaas_file_from_kafka_opts_prefers_the_listeners_section() {
    let directory = Directory::new();
    let file = directory.path().join("jaas.conf");
    let sections = format!(
        "KafkaServer {{ {PLAIN_MODULE} user_general=\"x\"; }};\n\
         sasl_plaintext.KafkaServer {{ {PLAIN_MODULE} user_specific=\"${{secret}}\"; }};"
    );
    std::fs::write(&file, sections).unwrap();
    let mut command = broker::command(
        &directory.data(),
        &[
            "listeners=SASL_PLAINTEXT://127.0.0.1:0",
            "sasl.enabled.mechanisms=PLAIN",
        ],
    );
    command.env(
        "KAFKA_OPTS",
        format!(
            "-Xmx1g -Dsecret=x -Djava.security.auth.login.config={}",
            file.display()
        ),
    );
    let broker = Broker::run(&directory, command);
    for (user, expected) in [
        ("specific", ErrorCode::NONE),
        ("general", ErrorCode::SASL_AUTHENTICATION_FAILED),
    ] {
        let mut client = broker.client();
        client.sasl_handshake(1, "PLAIN");
        assert_eq!(
            client
                .sasl_authenticate(2, &format!("\0{user}\0x"))
                .error_code,
            expected
        );
    }
}
