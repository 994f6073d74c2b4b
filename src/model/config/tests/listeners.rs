//! Controller listeners, advertised addresses and the settings of single listeners.

use super::*;

const COMBINED: &str = "listeners=PLAINTEXT://:9092,C://:9093\ncontroller.listener.names=C\n";
const CONTROLLER: &str =
    "process.roles=controller\nlisteners=C://:9093\ncontroller.listener.names=C\n";

#[test]
fn controller_only_node_has_no_client_listeners() {
    let controller = config(&format!(
        "{CONTROLLER}advertised.listeners=C://localhost:9093\ninter.broker.listener.name=INNER\n\
         controller.quorum.bootstrap.servers=localhost:9093"
    ));
    assert!(!controller.is_broker() && config(COMBINED).is_broker());
    assert_eq!(controller.controllers, Controllers::Own);
    assert_eq!(controller.controller_listeners[0].port, 9093);
}

#[test]
fn advertised_listener_without_host_gets_the_host_name() {
    let config = config(&format!(
        "{COMBINED}advertised.listeners=PLAINTEXT://:1,C://:2"
    ));
    assert_eq!(
        config.advertised_listeners[0].to_string(),
        "PLAINTEXT://mill.example:1"
    );
    assert_eq!(
        config.advertised_controller_listeners[0].to_string(),
        "C://mill.example:2"
    );
}

#[test]
fn controller_never_advertises_a_wildcard_address() {
    for (host, setting, expected) in [
        ("0.0.0.0", "controller.quorum.voters=1@one:7", "one:7"),
        ("", "controller.quorum.voters=1@one:7", "one:7"),
        ("[::]", "controller.quorum.bootstrap.servers=one:3", "one:3"),
        (
            "0.0.0.0",
            "controller.quorum.voters=1@0.0.0.0:3",
            "mill.example:3",
        ),
        (
            "0.0.0.0",
            "advertised.listeners=C://0.0.0.0:4",
            "mill.example:4",
        ),
        (
            "",
            "controller.quorum.voters=1@localhost:3",
            "mill.example:3",
        ),
        ("two", "controller.quorum.voters=1@one:7", "two:3"),
    ] {
        let config = config(&format!("{CONTROLLER}listeners=C://{host}:3\n{setting}"));
        let advertised = config.advertised_controller_listeners[0].to_string();
        assert_eq!(advertised, format!("C://{expected}"), "{host} {setting}");
    }
}

#[test]
fn secured_controller_listener_is_never_served_in_plaintext() {
    let broker =
        "process.roles=broker\ncontroller.listener.names=C\ncontroller.quorum.voters=2@a:1\n";
    for protocol in ["SSL", "SASL_SSL", "SASL_PLAINTEXT"] {
        let map = format!("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:{protocol}");
        for roles in [COMBINED, CONTROLLER, broker] {
            let config = config(&format!("{roles}{map}"));
            // A TLS client needs no key. Of the other nodes, only one that can serve alone starts without.
            let is_tls_client = roles == broker && protocol == "SSL";
            assert_eq!(
                config.load_security().is_ok(),
                roles == COMBINED || is_tls_client
            );
            let listener = config.listener(config.listeners.len());
            assert_eq!(listener.protocol.name(), protocol);
            assert_eq!(listener.credentials().is_ok(), is_tls_client);
            assert_eq!(listener.tls().is_some(), is_tls_client);
        }
    }
}

#[test]
fn listener_settings_are_described_like_their_base_property() {
    let cases = [
        ("listener.name.a.max.connections", Kind::Int, Some("500")),
        (
            "listener.name.a.ssl.truststore.type",
            Kind::String,
            Some("500"),
        ),
        ("listener.name.a.ssl.key.password", Kind::Password, None),
        (
            "listener.name.a.plain.sasl.jaas.config",
            Kind::Password,
            None,
        ),
    ];
    for (name, kind, value) in cases {
        let dynamic = config("").with_dynamic(&SortedMap::new(), &overrides(&[(name, "500")]));
        for broker in [dynamic, config(&format!("{name}=500"))] {
            let entries = describe_broker(&broker);
            let entry = entries.iter().find(|entry| entry.name == name).unwrap();
            assert_eq!(
                (entry.kind, entry.value.as_deref()),
                (kind as i8, value),
                "{name}"
            );
            assert_eq!(entry.synonyms[0].value.as_deref(), value, "{name}");
        }
    }
}

#[test]
fn ignored_policy_classes_cause_a_warning() {
    for name in [
        "create.topic.policy.class.name",
        "alter.config.policy.class.name",
    ] {
        assert!(
            warnings(&format!("{name}=a.Policy"))
                .concat()
                .contains(name)
        );
    }
}

#[test]
fn controller_address_may_begin_with_a_listener_name() {
    let controllers = |setting| {
        config(&format!(
            "process.roles=broker\ncontroller.quorum.{setting}"
        ))
        .controllers
    };
    for setting in ["bootstrap.servers=C://one:3", "voters=9@C://one:3"] {
        assert_eq!(controllers(setting), controllers("voters=9@one:3"));
    }
}

#[test]
fn listener_beyond_loopback_is_reported_unless_it_is_secured() {
    for (text, lack) in [
        ("", None),
        ("listeners=PLAINTEXT://[::1]:1", None),
        (
            "listeners=PLAINTEXT://:1",
            Some("without encryption or authentication"),
        ),
        ("listeners=SASL_PLAINTEXT://:1", Some("without encryption:")),
        (
            "listeners=SSL://:1\nssl.client.auth=requested",
            Some("without authentication"),
        ),
        (
            "listeners=SSL://:1\nlistener.name.ssl.ssl.client.auth=required",
            None,
        ),
        ("listeners=SASL_SSL://:1", None),
        (
            "millstream.metrics.listener=:2",
            Some("millstream.metrics.password"),
        ),
        (
            "millstream.metrics.listener=:2\nmillstream.metrics.password=a",
            None,
        ),
    ] {
        let warnings = config(text).exposure_warnings();
        assert_eq!(warnings.len(), usize::from(lack.is_some()), "{text}");
        assert!(
            lack.is_none_or(|lack| warnings[0].contains(lack)),
            "{warnings:?}"
        );
    }
}

#[test]
fn sasl_listener_asks_for_certificates_only_by_its_own_setting() {
    for (prefix, requires) in [
        ("", false),
        ("listener.name.SASL_SSL.", false),
        ("listener.name.sasl_ssl.", true),
    ] {
        let text = format!("listeners=SASL_SSL://:1\n{prefix}ssl.client.auth=required");
        let config = config(&text);
        let settings = config.tls_settings(config.listener(0)).unwrap();
        assert_eq!(settings.requires_client_certificate(), requires, "{prefix}");
        assert_eq!(warnings(&text).is_empty(), requires, "{prefix}");
    }
}

#[test]
fn secured_node_refuses_settings_that_it_cannot_honor() {
    for (text, cause) in [
        (
            "listener.name.ssl.principal.builder.class=a.Builder",
            "a.Builder is not supported",
        ),
        (
            "listener.name.ssl.ssl.key.password=${vault:a:b}",
            "config.providers",
        ),
        (
            "security.inter.broker.protocol=SASL_SSL",
            "no listener is named SASL_SSL",
        ),
        (
            "listeners=SSL://:1,C://:2\ncontroller.listener.names=C",
            "controller listener C is missing",
        ),
        ("millstream.metrics.password=", "is empty"),
        (
            "listener.name.ssl.ssl.allow.dn.changes=yes",
            "neither true nor false",
        ),
        (
            "listeners=SASL_SSL://:1\nlistener.name.sasl_ssl.sasl.server.max.receive.size=1MB",
            "'1MB' is not a number",
        ),
    ] {
        let error = refused(&format!("listeners=SSL://:1\n{text}"));
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn inter_broker_mechanism_must_be_enabled() {
    let load = |enabled: &str| {
        config(&format!(
            "listeners=I://:1,C://:2\ncontroller.listener.names=C\n\
             listener.security.protocol.map=I:SASL_PLAINTEXT,C:PLAINTEXT\n\
             listener.name.i.sasl.enabled.mechanisms={enabled}\n\
             sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\n\
             listener.name.i.scram-sha-512.sasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required username=a password=b;"
        ))
        .load_security()
    };
    assert_eq!(load("SCRAM-SHA-256,SCRAM-SHA-512"), Ok(()));
    let error = load("SCRAM-SHA-256").unwrap_err();
    assert!(error.contains("must be included in"), "{error}");
}

#[test]
fn unresolved_reference_in_a_dynamic_login_never_becomes_the_password() {
    let login =
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_a='${vault:a:b}';";
    let name = "listener.name.sasl_plaintext.plain.sasl.jaas.config";
    let error = config("listeners=SASL_PLAINTEXT://:1\nsasl.enabled.mechanisms=PLAIN")
        .with_dynamic(&SortedMap::new(), &overrides(&[(name, login)]))
        .load_security()
        .unwrap_err();
    assert!(error.contains("does not name vault"), "{error}");
}

#[test]
fn stray_line_of_a_private_key_is_not_logged() {
    let line = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg";
    let warning = warnings(line).concat();
    assert!(
        warning.contains("backslash") && !warning.contains(line),
        "{warning}"
    );
}
