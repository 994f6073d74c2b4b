//! SaslAuthenticate: failed logins, sessions that expire, and re-authentication (KIP-368).

use crate::client::versions;
use crate::metrics::metric;
use crate::sasl::{PASSWORD, PLAIN_MODULE, Secured, TOKEN_KEY, drive, password, wait_until};
use millstream::wire::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeConfigsResponse, ErrorCode,
};
use millstream_auth::sasl::ScramMechanism;
use millstream_client::handshake::Handshake;
use std::time::{Duration, Instant};

const JAAS: &str = "listener.name.sasl_plaintext.plain.sasl.jaas.config";

fn authentications(secured: &Secured, outcome: &str) -> u64 {
    let name = format!("kafka_server_socket_server_metrics_{outcome}_total");
    metric(&secured.broker, &name)
}

#[test]
fn every_version_logs_in_and_later_ones_get_the_session_lifetime() {
    let secured = Secured::start(&["connections.max.reauth.ms=3600000"]);
    for version in versions(ApiKey::SASL_AUTHENTICATE) {
        let mut client = secured.connect();
        client.sasl_handshake(1, "PLAIN");
        let response = client.sasl_authenticate(version, &format!("alice\0alice\0{PASSWORD}"));
        assert_eq!(
            response.session_lifetime_ms,
            if version == 0 { 0 } else { 3_600_000 }
        );
        assert!(client.is_served());
    }
    assert_eq!(authentications(&secured, "successful_authentication"), 3);
}

#[test]
fn wrong_password_is_delayed_logged_and_disconnected() {
    let secured = Secured::start(&["connection.failed.authentication.delay.ms=200"]);
    for (user, logged) in [
        ("alice", r#"user "alice": wrong password"#),
        ("eve\nforged", r#"user "eve\nforged": unknown user"#),
    ] {
        let began = Instant::now();
        let mut client = secured.connect();
        client.sasl_handshake(1, "PLAIN");
        let response = client.sasl_authenticate(2, &format!("\0{user}\0my-guess"));
        assert!(began.elapsed() >= Duration::from_millis(200));
        assert_eq!(response.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
        assert_eq!(
            response.error_message.unwrap(),
            "Authentication failed: Invalid username or password"
        );
        client.expect_end();
        secured.expect_log(&format!(
            "audit: failed authentication from 127.0.0.1: PLAIN: {logged}"
        ));
    }
    assert!(!secured.broker.said().contains("my-guess"));
    assert_eq!(authentications(&secured, "failed_authentication"), 2);
}

#[test]
fn requests_out_of_order_are_disconnected() {
    let secured = Secured::start(&[]);
    let (mut early, mut twice) = (secured.connect(), secured.connect());
    assert_eq!(
        early
            .sasl_authenticate(2, &format!("\0alice\0{PASSWORD}"))
            .error_code,
        ErrorCode::ILLEGAL_SASL_STATE
    );
    early.expect_end();
    twice.sasl_handshake(1, "PLAIN");
    assert_eq!(
        twice.sasl_handshake(1, "PLAIN").error_code,
        ErrorCode::ILLEGAL_SASL_STATE
    );
    twice.expect_end();
}

#[test]
fn api_versions_during_an_exchange_is_answered_with_illegal_sasl_state() {
    let secured = Secured::start(&[]);
    for version in versions(ApiKey::API_VERSIONS) {
        let mut client = secured.connect();
        client.sasl_handshake(1, "PLAIN");
        let response: ApiVersionsResponse = client.call(version, &ApiVersionsRequest::default());
        assert_eq!(response.error_code, ErrorCode::ILLEGAL_SASL_STATE);
        client.expect_end();
    }
}

#[test]
fn expired_session_is_disconnected_unless_it_reauthenticates() {
    let secured = Secured::start(&["connections.max.reauth.ms=3000"]);
    let alice = password("PLAIN", "alice", PASSWORD);
    let (mut idle, established) = secured.log_in(&alice).unwrap();
    let mut busy = secured.client("bob");
    wait_until("the session to expire", || !busy.is_served());
    secured.expect_log(r#"the SASL session of "User:bob" expired"#);
    drive(
        &mut idle,
        Handshake::reauthenticate("tests", &alice, established.versions).unwrap(),
    )
    .unwrap();
    assert!(idle.is_served());
    assert_eq!(
        metric(
            &secured.broker,
            "kafka_network_socketserver_expiredconnectionskilledcount"
        ),
        1
    );
    assert_eq!(authentications(&secured, "successful_reauthentication"), 1);
}

#[test]
fn reauthentication_must_keep_principal_and_mechanism_and_be_completed() {
    let secured = Secured::start(&["connections.max.reauth.ms=3600000"]);
    secured
        .broker
        .client()
        .set_scram_password("alice", ScramMechanism::Sha256, PASSWORD);
    for (config, cause) in [
        (
            password("PLAIN", "bob", PASSWORD),
            "Cannot change principals",
        ),
        (
            password("SCRAM-SHA-256", "alice", PASSWORD),
            "Cannot change the mechanism",
        ),
        (
            password("PLAIN", "alice", "wrong"),
            "Invalid username or password",
        ),
    ] {
        let (mut client, established) = secured
            .log_in(&password("PLAIN", "alice", PASSWORD))
            .unwrap();
        let error = drive(
            &mut client,
            Handshake::reauthenticate("tests", &config, established.versions).unwrap(),
        )
        .unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        client.expect_end();
    }
    let mut unfinished = secured.client("alice");
    assert_eq!(
        unfinished.sasl_handshake(1, "PLAIN").error_code,
        ErrorCode::NONE
    );
    assert!(!unfinished.is_served());
    assert_eq!(authentications(&secured, "failed_reauthentication"), 4);
}

#[test]
fn secrets_reach_neither_the_log_nor_describe_configs() {
    let secured = Secured::start(&["node.id=1", TOKEN_KEY]);
    let accounts = format!("{PLAIN_MODULE} user_alice='{PASSWORD}';");
    for malformed in [
        format!("{PASSWORD} required;"),
        format!("{accounts} {PASSWORD}"),
    ] {
        let error = secured.alter(JAAS, Some(&malformed)).unwrap_err();
        assert!(
            error.contains("Invalid SASL settings") && !error.contains(PASSWORD),
            "{error}"
        );
    }
    secured.alter(JAAS, Some(&accounts)).unwrap();
    secured.expect_log("reloaded the SASL settings");
    let resource = DescribeConfigsResource {
        resource_type: 4,
        resource_name: "1".into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        ..Default::default()
    };
    let response: DescribeConfigsResponse = secured.client("alice").call(4, &request);
    let (property, key) = TOKEN_KEY.split_once('=').unwrap();
    let described = format!("{response:?}");
    assert!(described.contains(property) && described.contains(JAAS));
    for text in [described, secured.broker.said()] {
        assert!(!text.contains(PASSWORD) && !text.contains(key));
    }
}

#[test]
fn altered_accounts_apply_to_logins_and_reauthentications_and_survive_a_restart() {
    let settings = ["node.id=1", "connections.max.reauth.ms=3600000"];
    let secured = Secured::start(&settings);
    let accepts =
        |secured: &Secured, user| secured.log_in(&password("PLAIN", user, PASSWORD)).is_ok();
    let bob = password("PLAIN", "bob", PASSWORD);
    let (mut open, established) = secured.log_in(&bob).unwrap();
    let mut removed = secured.client("carol");

    let accounts = format!("{PLAIN_MODULE} user_dave='{PASSWORD}' user_bob='rotated';");
    secured.alter(JAAS, Some(&accounts)).unwrap();
    wait_until("the new account", || accepts(&secured, "dave"));
    assert!(removed.frame().is_none());
    assert!(!accepts(&secured, "bob") && open.is_served());
    let again = Handshake::reauthenticate("tests", &bob, established.versions).unwrap();
    assert!(drive(&mut open, again).is_err());

    let secured = secured.restart(&settings);
    assert!(accepts(&secured, "dave") && !accepts(&secured, "bob"));
    secured.alter(JAAS, None).unwrap();
    wait_until("the accounts of the file", || accepts(&secured, "bob"));
    assert!(!accepts(&secured, "dave"));
}

#[test]
fn sasl_settings_are_refused_only_if_they_cannot_be_loaded() {
    let secured = Secured::start(&["node.id=1"]);
    for (name, value, cause) in [
        (JAAS, "x", "line 1: expected"),
        ("sasl.enabled.mechanisms", "GSSAPI", "Krb5LoginModule"),
        ("sasl.enabled.mechanisms", "NTLM", "not supported"),
        ("sasl.enabled.mechanisms", "OAUTHBEARER", "needs a restart"),
        (
            "listener.name.sasl_plaintext.plain.sasl.login.class",
            "a.Login",
            "not supported",
        ),
    ] {
        let error = secured.alter(name, Some(value)).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    secured
        .alter("sasl.kerberos.min.time.before.relogin", Some("58000"))
        .unwrap();
    assert!(secured.client("alice").is_served());
}
