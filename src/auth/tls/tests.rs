//! Stores made by keytool and openssl, and results recorded from Java: see `fixtures/generate`.

use super::context::Stores;
use super::*;

fn fixture(name: &str) -> String {
    format!("tls/fixtures/{name}")
}

/// Parses `name=value` pairs separated by `;`. Names lack `ssl.`, and locations name fixtures.
pub(super) fn settings(text: &str) -> Result<TlsSettings, String> {
    TlsSettings::from_properties(&|name| {
        let mut pairs = text.split(';').filter_map(|pair| pair.split_once('='));
        let short = name.trim_start_matches("millstream.").strip_prefix("ssl.");
        let (_, value) = pairs.rfind(|(key, _)| short == Some(key))?;
        Some(if name.ends_with(".location") {
            fixture(value)
        } else {
            value.into()
        })
    })
}

pub(super) const BROKER: &str = "keystore.location=broker.pem";
pub(super) const TRUST: &str = "truststore.location=root.crt";

/// The sessions of a client and a server. Where both libraries can run them, they must come to the same result.
pub(super) fn connect(
    client: &str,
    server: &str,
    host: &str,
) -> Result<(TlsSession, TlsSession), TlsError> {
    let acceptor = |more: &str| TlsAcceptor::new(&settings(&format!("{server};{more}")).unwrap());
    let connector = TlsConnector::new(&settings(client).unwrap()).unwrap();
    let run = |connector: &TlsConnector, acceptor: Result<TlsAcceptor, String>| {
        shake_hands(
            connector.connect_with_fallback(host)?,
            acceptor.unwrap().accept()?,
        )
    };
    let outcome = |sessions: &Result<(TlsSession, TlsSession), TlsError>| match sessions {
        Ok((_, server)) => Ok(server.principal_name()),
        Err(TlsError::Protocol(_)) => Err(None),
        Err(other) => Err(Some(other.clone())),
    };
    let with_openssl = run(&connector, acceptor("library=openssl"));
    let with_rustls = run(&node_connector(client), acceptor(""));
    // A node that finds only TLS 1.2 reconnects.
    if outcome(&with_rustls) != Err(None) {
        assert_eq!(outcome(&with_rustls), outcome(&with_openssl));
    }
    let mixed = run(&connector, acceptor(""));
    assert_eq!(outcome(&mixed), outcome(&with_openssl));
    mixed
}

pub(super) fn node_connector(text: &str) -> TlsConnector {
    let settings = settings(text).unwrap();
    TlsConnector::for_nodes(&settings, &Stores::load(&settings).unwrap()).unwrap()
}

pub(super) fn shake_hands(
    mut client: TlsSession,
    mut server: TlsSession,
) -> Result<(TlsSession, TlsSession), TlsError> {
    while !(client.handshake()? & server.handshake()?) {
        server.feed(client.take_output());
        client.feed(server.take_output());
    }
    Ok((client, server))
}

#[test]
fn key_stores_of_every_format_yield_the_whole_chain() {
    for file in [
        "broker.pem",
        "pbes2.pem",
        "3des.pem",
        "traditional.pem",
        "rc2.p12",
        "broker.p12",
        "both.p12",
        "key-password.p12",
        "two-keys.p12",
        "two-keys.jks",
        "broker.jks",
    ] {
        let server = format!(
            "keystore.location={file};keystore.password=store-secret;key.password=key-secret"
        );
        let (client, _) = connect(TRUST, &server, "broker.test").expect(file);
        let chain = client
            .ssl()
            .unwrap()
            .peer_cert_chain()
            .unwrap()
            .iter()
            .filter_map(distinguished_name::subject);
        assert_eq!(
            chain.collect::<Vec<_>>(),
            ["CN=broker.test,O=Example", "CN=intermediate", "CN=root"],
            "{file}"
        );
    }
}

#[test]
fn inline_pem_may_have_any_line_ends() {
    let text = std::fs::read_to_string(fixture("pbes2.pem")).unwrap();
    for line_end in [" ", "", "\r\n"] {
        let text = text.replace('\n', line_end);
        let (key, chain) = text.split_at(text.find("-----BEGIN CERTIFICATE").unwrap());
        let server = format!(
            "keystore.key={key};keystore.certificate.chain={chain};key.password=key-secret"
        );
        connect(
            &format!("truststore.certificates={chain}"),
            &server,
            "broker.test",
        )
        .unwrap();
    }
}

#[test]
fn trust_stores_trust_their_entries_but_not_the_issuers_of_a_key() {
    for (file, trusts_root) in [
        ("trust.jks", true),
        ("trust.p12", true),
        ("passwordless.p12", true),
        ("both.p12", true),
        ("key-password.p12", true),
        ("two-keys.p12", false),
        ("broker.jks", false),
        ("broker.p12", false),
        ("rc2.p12", false),
    ] {
        let client = format!("truststore.location={file};truststore.password=store-secret");
        connect(&client, BROKER, "broker.test").expect(file);
        assert_eq!(
            connect(&client, "keystore.location=named.pem", "127.0.0.1").is_ok(),
            trusts_root,
            "{file}"
        );
    }
    connect("truststore.location=trust.jks", BROKER, "broker.test").unwrap();
    assert!(matches!(
        connect("", BROKER, "broker.test"),
        Err(TlsError::Certificate(_))
    ));
}

#[test]
fn common_name_counts_only_without_dns_names() {
    for (file, host, matches) in [
        ("broker.pem", "Broker.Test", true),
        ("broker.pem", "other.test", false),
        ("broker.pem", "127.0.0.1", false),
        ("broker.pem", "", false),
        ("broker.pem", ".test", false),
        ("named.pem", "a.kafka.test", true),
        ("named.pem", "a.b.kafka.test", false),
        ("named.pem", "broker.test", false),
        ("named.pem", "127.0.0.2", false),
    ] {
        assert_eq!(
            connect(TRUST, &format!("keystore.location={file}"), host).is_ok(),
            matches,
            "{file} {host}"
        );
    }
    connect(
        &format!("{TRUST};endpoint.identification.algorithm="),
        BROKER,
        "other.test",
    )
    .unwrap();
}

#[test]
fn principal_comes_from_a_verified_certificate() {
    let with_key = format!("{TRUST};{BROKER}");
    let principal = |client: &str, auth: &str| {
        connect(
            client,
            &format!("{with_key};client.auth={auth}"),
            "broker.test",
        )?
        .1
        .principal_name()
    };
    let subject = "CN=broker.test,O=Example";
    assert_eq!(principal(&with_key, "none"), Ok(None));
    assert_eq!(principal(TRUST, "requested"), Ok(None));
    assert_eq!(principal(&with_key, "requested"), Ok(Some(subject.into())));
    assert!(principal(TRUST, "required").is_err());
    assert!(matches!(
        principal(&with_key, "requested;truststore.location=named.pem"),
        Err(TlsError::Certificate(_))
    ));
    assert_eq!(
        principal(&with_key, "required;principal.mapping.rules=RULE:a/b/"),
        Err(TlsError::NoMappingRule(subject.into()))
    );
}

#[test]
fn protocols_and_cipher_suites_are_limited_by_their_java_names() {
    let obsolete = "TLS_ECDH_ECDSA_WITH_AES_256_GCM_SHA384,SSL_RSA_WITH_3DES_EDE_CBC_SHA,SSL_RSA_WITH_RC4_128_SHA";
    for suite in [
        "TLS_CHACHA20_POLY1305_SHA256",
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    ] {
        let (client, _) = connect(
            TRUST,
            &format!("{BROKER};cipher.suites={obsolete},{suite}"),
            "broker.test",
        )
        .unwrap();
        assert_eq!(
            client
                .ssl()
                .unwrap()
                .current_cipher()
                .unwrap()
                .standard_name(),
            Some(suite)
        );
    }
    let (client, _) = connect(
        TRUST,
        &format!("{BROKER};enabled.protocols=TLSv1.2,TLSv1.1,TLSv1"),
        "broker.test",
    )
    .unwrap();
    assert_eq!(client.ssl().unwrap().version_str(), "TLSv1.2");
    assert!(
        connect(
            &format!("{TRUST};protocol=TLSv1.2"),
            &format!("{BROKER};enabled.protocols=TLSv1.3"),
            "broker.test"
        )
        .is_err()
    );
}

#[test]
fn errors_name_the_cause_and_no_secret() {
    for (text, expected) in [
        ("", "needs ssl.keystore.location"),
        ("keystore.location=absent", "No such file"),
        ("keystore.location=.", "not a regular file"),
        (
            "keystore.location=names.tsv",
            "not in JKS, PKCS12 or PEM format",
        ),
        ("keystore.location=root.crt", "no private key"),
        (
            "keystore.location=broker.p12;keystore.password=secret",
            "store password is wrong",
        ),
        (
            "keystore.location=broker.jks;keystore.password=secret",
            "store password is wrong",
        ),
        (
            "keystore.location=broker.jks;keystore.password=store-secret",
            "ssl.key.password is wrong",
        ),
        (
            "keystore.location=key-password.p12;keystore.password=store-secret",
            "ssl.key.password is wrong",
        ),
        (
            "keystore.location=key-password.p12;keystore.password=secret;key.password=key-secret",
            "store password is wrong",
        ),
        ("keystore.location=pbes2.pem", "ssl.key.password is wrong"),
        (
            "keystore.location=traditional.pem",
            "ssl.key.password is wrong",
        ),
        (
            "keystore.location=broker.p12;keystore.password=secret\0",
            "NUL",
        ),
        ("keystore.key=secret", "must be set together"),
        ("keystore.type=PKCS11", "PKCS11 is not supported"),
        ("enabled.protocols=TLSv1.1", "neither TLSv1.2 nor TLSv1.3"),
        (
            "cipher.suites=TLS_DH_anon_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_NULL_SHA",
            "neither TLSv1.2 nor TLSv1.3",
        ),
        ("cipher.suites=ALL", "unsupported cipher suite"),
        ("client.auth=true", "ssl.client.auth"),
        (
            "engine.factory.class=a.Factory",
            "a.Factory is not supported",
        ),
    ] {
        let error = settings(text)
            .and_then(|settings| TlsAcceptor::new(&settings))
            .unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("secret"),
            "{text}: {error}"
        );
    }
}

#[test]
fn new_stores_must_keep_names_and_stay_trusted_between_brokers() {
    let tls = ReloadableTls::new(
        settings(&format!("{TRUST};keystore.location=named.pem")).unwrap(),
        TlsUse::InterBroker,
    );
    assert!(tls.accept().is_err());
    assert_eq!((tls.refresh(), tls.refresh()), (Ok(true), Ok(false)));
    let validate =
        |more: &str| tls.validate(settings(&format!("{TRUST};{BROKER};{more}")).unwrap());
    assert!(validate("").unwrap_err().contains("*.kafka.test"));
    assert_eq!(validate("allow.san.changes=true"), Ok(()));
    assert!(
        validate("allow.san.changes=true;truststore.location=broker.jks")
            .unwrap_err()
            .contains("the old and the new")
    );
}

#[test]
fn distinguished_names_equal_those_of_java() {
    for line in include_str!("fixtures/names.tsv").lines() {
        let (expected, hex) = line.split_once('\t').unwrap();
        let der = openssl::bn::BigNum::from_hex_str(hex).unwrap().to_vec();
        assert_eq!(distinguished_name::format(&der).as_deref(), Some(expected));
    }
}

#[test]
fn legacy_string_types_are_decoded_without_loss() {
    for (value, expected) in [(b"\x1e\x02\x00\xf8", "CN=ø"), (b"\x14\x02J\xf8", "CN=Jø")] {
        let der = [&b"\x30\x0d\x31\x0b\x30\x09\x06\x03\x55\x04\x03"[..], value].concat();
        assert_eq!(distinguished_name::format(&der).as_deref(), Some(expected));
    }
}

#[test]
fn mapping_rules_give_the_results_of_kafka() {
    for line in include_str!("fixtures/rules.tsv").lines() {
        let [rules, subject, expected] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let mapped = match PrincipalMapper::parse(rules) {
            Ok(mapper) => mapper.map(subject).unwrap_or_else(|| "(no match)".into()),
            Err(_) => "(invalid)".into(),
        };
        assert_eq!(mapped, expected, "{line}");
    }
}
