//! Which chains and names are accepted. Every result is Java's, unless the test says otherwise.

use super::certificate::is_current;
use super::host::Host;
use super::openssl_session::OpenSslSession;
use super::session::Library;
use super::tests::{connect, node_connector, settings, shake_hands};
use super::verify::{self, Peer, Trust};
use super::{ReloadableTls, TlsAcceptor, TlsError, TlsSession, TlsSettings, TlsUse};
use jks::{Certificate, KeyStore, KeyStoreOptions, PrivateKeyEntry};
use openssl::asn1::Asn1Time;
use openssl::bn::BigNum;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{Ssl, SslContext, SslMethod, SslVerifyMode};
use openssl::x509::{X509, X509Extension, X509Name};
use std::fs::File;
use std::time::Duration;

const CA: &str = "basicConstraints=CA:true";

struct Party {
    key: PKey<Private>,
    certificate: X509,
}

/// `options` are extensions in OpenSSL's syntax, `expired`, `imminent`, `soon` and `sha1`. Without extensions it is X.509 v1.
fn issue(common_names: &str, issuer: Option<&Party>, options: &[&str]) -> Party {
    let curve = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
    let key = PKey::from_ec_key(EcKey::generate(&curve).unwrap()).unwrap();
    certify(key, common_names, issuer, options)
}

fn certify(
    key: PKey<Private>,
    common_names: &str,
    issuer: Option<&Party>,
    options: &[&str],
) -> Party {
    let mut subject = X509Name::builder().unwrap();
    for name in common_names.split(',') {
        subject.append_entry_by_nid(Nid::COMMONNAME, name).unwrap();
    }
    let subject = subject.build();
    let now = Asn1Time::days_from_now(0).unwrap();
    let since = Asn1Time::from_unix(0).unwrap().diff(&now).unwrap();
    let today = since.days;
    let day = |days: i32| Asn1Time::from_unix(i64::from(today + days) * 86_400).unwrap();
    let serial = BigNum::from_slice(&crate::sasl::random_bytes::<8>()).unwrap();
    let mut builder = X509::builder().unwrap();
    builder
        .set_serial_number(&serial.to_asn1_integer().unwrap())
        .unwrap();
    builder.set_subject_name(&subject).unwrap();
    builder
        .set_issuer_name(issuer.map_or(&subject, |issuer| issuer.certificate.subject_name()))
        .unwrap();
    builder.set_pubkey(&key).unwrap();
    builder.set_not_before(&day(-2)).unwrap();
    let end = options.iter().find_map(|option| match *option {
        "expired" => Some(day(-1)),
        "imminent" => {
            Asn1Time::from_unix(i64::from(today) * 86_400 + i64::from(since.secs) + 2).ok()
        }
        "soon" => Some(day(2)),
        _ => None,
    });
    builder.set_not_after(&end.unwrap_or(day(3))).unwrap();
    for (name, value) in options.iter().filter_map(|option| option.split_once('=')) {
        builder.set_version(2).unwrap();
        #[expect(deprecated, reason = "its successors cover only some extensions")]
        let extension =
            X509Extension::new(None, Some(&builder.x509v3_context(None, None)), name, value);
        builder.append_extension(extension.unwrap()).unwrap();
    }
    let digest = match options.contains(&"sha1") {
        true => MessageDigest::sha1(),
        false => MessageDigest::sha256(),
    };
    builder
        .sign(issuer.map_or(&key, |issuer| &issuer.key), digest)
        .unwrap();
    Party {
        key,
        certificate: builder.build(),
    }
}

fn pem(parties: &[&Party]) -> String {
    let blocks = parties
        .iter()
        .flat_map(|party| party.certificate.to_pem().unwrap());
    String::from_utf8(blocks.collect()).unwrap()
}

fn key_store(chain: &[&Party]) -> String {
    let key = String::from_utf8(chain[0].key.private_key_to_pem_pkcs8().unwrap()).unwrap();
    format!(
        "keystore.key={key};keystore.certificate.chain={}",
        pem(chain)
    )
}

/// What a server that trusts `trusted` makes of a client's chain. TLS 1.2 and 1.3 must agree.
fn verify_client(chain: &[&Party], trusted: &[&Party]) -> Result<(), TlsError> {
    let [old, new] = ["TLSv1.2", "TLSv1.3"].map(|protocol| {
        let client = format!(
            "truststore.location=root.crt;enabled.protocols={protocol};{}",
            key_store(chain)
        );
        let server = format!(
            "keystore.location=broker.pem;client.auth=required;truststore.certificates={}",
            pem(trusted)
        );
        connect(&client, &server, "broker.test").map(drop)
    });
    assert_eq!(old, new);
    new
}

fn verify_server(chain: &[&Party], trusted: &[&Party], host: &str) -> Result<(), TlsError> {
    let client = format!("truststore.certificates={}", pem(trusted));
    connect(&client, &key_store(chain), host).map(drop)
}

/// As [`verify_server`] without a trust store: `root` stands in for the system's authorities, and `own` is the chain
/// of the console's listener.
fn verify_public_server(
    chain: &[&Party],
    root: &Party,
    own: &[&Party],
    host: &str,
) -> Result<(), TlsError> {
    let own: Vec<X509> = own.iter().map(|party| party.certificate.clone()).collect();
    let mut builder = SslContext::builder(SslMethod::tls_client())?;
    builder.set_verify(SslVerifyMode::PEER);
    builder
        .cert_store_mut()
        .add_cert(root.certificate.clone())?;
    let mut ssl = Ssl::new(&builder.build())?;
    ssl.set_connect_state();
    let rejection = verify::install(
        &mut ssl,
        Trust::new(&None, &own),
        Peer::Server(Some(Host::Name(host.into()))),
    );
    let library = Library::OpenSsl(OpenSslSession::new(ssl, rejection)?);
    let client = TlsSession::new(library, None, None);
    handshake(client, chain)
}

fn handshake(client: TlsSession, server_chain: &[&Party]) -> Result<(), TlsError> {
    let acceptor = TlsAcceptor::new(&settings(&key_store(server_chain)).unwrap());
    shake_hands(client, acceptor.unwrap().accept()?).map(drop)
}

#[track_caller]
fn assert_rejected(result: Result<(), TlsError>) {
    assert!(
        matches!(result, Err(TlsError::Certificate(_))),
        "{result:?}"
    );
}

#[test]
fn certificate_with_the_subject_of_its_authority_is_accepted() {
    for options in [&[CA][..], &[]] {
        let root = issue("kafka", None, options);
        let leaf = issue("kafka", Some(&root), &[]);
        assert_eq!(verify_client(&[&leaf], &[&root]), Ok(()));
        assert_eq!(verify_client(&[&leaf, &root], &[&root]), Ok(()));
        assert_eq!(verify_server(&[&leaf, &root], &[&root], "kafka"), Ok(()));
        assert_rejected(verify_server(&[&leaf, &root], &[&root], "other"));
        let intermediate = issue("clients", Some(&root), &[CA]);
        let leaf = issue("clients", Some(&intermediate), &[]);
        assert_eq!(
            verify_client(&[&leaf, &intermediate], &[&root, &intermediate]),
            Ok(())
        );
    }
}

#[test]
fn subject_of_an_authority_replaces_no_other_check() {
    let (root, impostor) = (issue("kafka", None, &[CA]), issue("kafka", None, &[CA]));
    assert_rejected(verify_client(&[&impostor], &[&root]));
    for subject in ["kafka", "alice"] {
        let leaf = issue(subject, Some(&impostor), &[]);
        assert_rejected(verify_client(&[&leaf], &[&root]));
        assert_rejected(verify_client(&[&leaf, &impostor], &[&root]));
    }
    for option in [
        "expired",
        "extendedKeyUsage=serverAuth",
        "keyUsage=keyEncipherment",
        "1.2.3.4=critical,DER:05:00",
    ] {
        let leaf = issue("kafka", Some(&root), &[option]);
        assert_rejected(verify_client(&[&leaf], &[&root]));
    }
    for options in [
        &["basicConstraints=CA:false"][..],
        &["keyUsage=keyCertSign"],
    ] {
        let client = issue("kafka", Some(&root), options);
        let leaf = issue("admin", Some(&client), &[]);
        assert_rejected(verify_client(&[&leaf, &client], &[&root]));
    }
    for options in [
        &["basicConstraints=CA:false"][..],
        &[CA, "keyUsage=digitalSignature"],
    ] {
        let entry = issue("kafka", None, options);
        let leaf = issue("kafka", Some(&entry), &[]);
        assert_rejected(verify_client(&[&leaf], &[&entry]));
    }
}

#[test]
fn each_of_two_authorities_with_one_subject_is_trusted() {
    let [old, new, impostor] = [(); 3].map(|()| issue("root", None, &[CA]));
    for root in [&old, &new] {
        let leaf = issue("alice", Some(root), &[]);
        assert_eq!(verify_client(&[&leaf], &[&old, &new]), Ok(()));
        assert_eq!(verify_server(&[&leaf], &[&old, &new], "alice"), Ok(()));
        for (constraints, is_accepted) in [(CA, true), ("basicConstraints=CA:false", false)] {
            let intermediate = issue("intermediate", Some(root), &[constraints]);
            let leaf = issue("alice", Some(&intermediate), &[]);
            let result = verify_client(&[&leaf, &intermediate], &[&old, &new]);
            assert_eq!(result.is_ok(), is_accepted, "{result:?}");
        }
    }
    let leaf = issue("alice", Some(&impostor), &[]);
    assert_rejected(verify_client(&[&leaf], &[&old, &new]));
}

#[test]
fn entry_of_the_trust_store_needs_no_chain() {
    let root = issue("root", None, &[CA]);
    let namesake = issue("alice", None, &[]);
    for options in [
        &[][..],
        &["extendedKeyUsage=serverAuth"],
        &["basicConstraints=CA:false"],
    ] {
        for issuer in [Some(&root), None] {
            let leaf = issue("alice", issuer, options);
            assert_eq!(verify_client(&[&leaf], &[&namesake, &leaf]), Ok(()));
            assert_eq!(verify_client(&[&leaf, &root], &[&leaf]), Ok(()));
            assert_eq!(verify_server(&[&leaf, &root], &[&leaf], "alice"), Ok(()));
            assert_rejected(verify_server(&[&leaf, &root], &[&leaf], "bob"));
            assert_rejected(verify_server(&[&leaf, &root], &[&leaf], "127.0.0.1"));
            let sibling = issue("alice", issuer, options);
            assert_rejected(verify_client(&[&sibling, &root], &[&leaf]));
        }
    }
    let entry = issue("alice", Some(&root), &["basicConstraints=CA:false"]);
    let child = issue("admin", Some(&entry), &[]);
    assert_rejected(verify_client(&[&child, &entry], &[&entry]));
}

#[test]
fn extended_key_usage_limits_only_the_certificate_that_has_it() {
    let root = issue("root", None, &[CA, "extendedKeyUsage=codeSigning"]);
    let intermediate = issue("servers", Some(&root), &[CA, "extendedKeyUsage=serverAuth"]);
    let verify = |options| {
        let leaf = issue("alice", Some(&intermediate), options);
        verify_client(&[&leaf, &intermediate], &[&root])
    };
    assert_eq!(verify(&[]), Ok(()));
    assert_eq!(verify(&["extendedKeyUsage=clientAuth"]), Ok(()));
    assert_eq!(verify(&["extendedKeyUsage=anyExtendedKeyUsage"]), Ok(()));
    assert_rejected(verify(&["extendedKeyUsage=serverAuth"]));
    assert_rejected(verify(&[
        "extendedKeyUsage=anyExtendedKeyUsage",
        "nsCertType=server",
    ]));
    assert_rejected(verify(&[
        "extendedKeyUsage=anyExtendedKeyUsage",
        "keyUsage=keyEncipherment",
    ]));
    for options in [
        &["extendedKeyUsage=serverAuth"][..],
        &[
            CA,
            "extendedKeyUsage=serverAuth",
            "keyUsage=digitalSignature",
        ],
        &[CA, "extendedKeyUsage=serverAuth", "expired"],
        &[
            CA,
            "extendedKeyUsage=serverAuth",
            "nameConstraints=critical,permitted;DNS:example.test",
        ],
    ] {
        let intermediate = issue("servers", Some(&root), options);
        let leaf = issue(
            "alice",
            Some(&intermediate),
            &["subjectAltName=DNS:other.test"],
        );
        assert_rejected(verify_client(&[&leaf, &intermediate], &[&root]));
    }
}

/// Java accepts these chains.
#[test]
fn extended_key_usage_is_strict_with_the_systems_authorities() {
    let root = issue("root", None, &[CA]);
    let web = issue("web", Some(&root), &[CA, "extendedKeyUsage=serverAuth"]);
    let mail = issue(
        "mail",
        Some(&root),
        &[CA, "extendedKeyUsage=emailProtection"],
    );
    let listener = issue("listener", Some(&web), &[]);
    let own = [&listener, &web, &root];
    let verify = |issuer: &Party, options: &[&str]| {
        let leaf = issue("broker", Some(issuer), options);
        let chain = [&leaf, issuer];
        assert_eq!(verify_server(&chain, &[&root], "broker"), Ok(()));

        let tls = ReloadableTls::new(settings(&key_store(&own)).unwrap(), TlsUse::Server);
        tls.refresh().unwrap();
        let console = tls
            .anonymous_connector()
            .unwrap()
            .connect("broker")
            .unwrap();
        [
            verify_public_server(&chain, &root, &[], "broker"),
            handshake(console, &chain),
        ]
    };
    assert_eq!(verify(&web, &[]), [Ok(()), Ok(())]);
    verify(&mail, &[]).into_iter().for_each(assert_rejected);
    verify(&web, &["extendedKeyUsage=anyExtendedKeyUsage"])
        .into_iter()
        .for_each(assert_rejected);
}

#[test]
fn only_the_listeners_own_authority_may_cover_a_top_level_domain() {
    let root = issue("root", None, &[CA]);
    let [own, other] = ["own", "other"].map(|name| issue(name, Some(&root), &[CA]));
    let verify = |issuer: &Party| {
        let leaf = issue("*.nodes", Some(issuer), &[]);
        verify_public_server(&[&leaf, issuer], &root, &[&own, &root], "a.nodes")
    };
    assert_eq!(verify(&own), Ok(()));
    assert_rejected(verify(&other));
}

/// Java rejects these certificates, but running clusters may have them.
#[test]
fn certificates_that_openssl_accepts_are_accepted() {
    let root = issue("root", None, &[CA]);
    let leaf = issue("alice", Some(&root), &["keyUsage=keyAgreement"]);
    assert_eq!(verify_client(&[&leaf], &[&root]), Ok(()));
    let leaf = issue("first,last", Some(&root), &[]);
    assert_eq!(verify_server(&[&leaf], &[&root], "first"), Ok(()));
    let leaf = issue("first,last", Some(&root), &["subjectAltName=DNS:other"]);
    assert_rejected(verify_server(&[&leaf], &[&root], "first"));
}

#[test]
fn server_names_are_matched_as_in_java() {
    let root = issue("root", None, &[CA]);
    for (subject, options, host, is_accepted) in [
        (
            "x",
            &["subjectAltName=DNS:*.nodes"][..],
            "node-0.nodes",
            true,
        ),
        (
            "x",
            &["subjectAltName=DNS:*.nodes"],
            "a.node-0.nodes",
            false,
        ),
        ("x", &["subjectAltName=DNS:*.nodes"], "nodes", false),
        ("x", &["subjectAltName=DNS:*"], "node", false),
        ("x", &["subjectAltName=DNS:*.0.0.1"], "127.0.0.1", false),
        ("x", &["subjectAltName=IP:::1"], "[::1]", true),
        ("*.nodes", &[], "node-0.nodes", true),
        ("first,last", &[], "last", true),
        ("node\0.test", &[], "node", false),
    ] {
        let result = verify_server(&[&issue(subject, Some(&root), options)], &[&root], host);
        assert_eq!(
            result.is_ok(),
            is_accepted,
            "{options:?} {host}: {result:?}"
        );
    }
}

#[test]
fn known_differences_are_rejected_with_the_subject_and_announced() {
    let expired = issue("expired", None, &[CA, "expired"]);
    let legacy = issue("legacy", None, &[CA, "sha1"]);
    let error = verify_client(&[&issue("alice\n", Some(&expired), &[])], &[&expired]).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the peer's certificate was rejected: certificate has expired \
         (subject \"CN=alice\\n\", issuer \"CN=expired\", at the authority \"CN=expired\")"
    );
    assert_rejected(verify_client(
        &[&issue("expired", Some(&expired), &[])],
        &[&expired],
    ));
    assert_rejected(verify_client(&[&expired], &[&expired]));
    // OpenSSL presents a certificate with SHA-1 only if it takes it for self-signed.
    assert_rejected(verify_client(
        &[&issue("legacy", Some(&legacy), &["sha1"])],
        &[&legacy],
    ));

    let warnings = |trusted: &[&Party]| {
        let text = format!(
            "keystore.location=broker.pem;client.auth=required;truststore.certificates={}",
            pem(trusted)
        );
        let tls = ReloadableTls::new(settings(&text).unwrap(), TlsUse::Server);
        tls.refresh().unwrap();
        tls.all_warnings()
    };
    let valid = issue("valid", None, &[CA]);
    assert!(warnings(&[&valid]).is_empty());
    let [first, second] = &warnings(&[&valid, &legacy, &expired])[..] else {
        panic!("two warnings are expected");
    };
    assert!(
        first.contains("expired") && first.ends_with(": \"CN=expired\""),
        "{first}"
    );
    assert!(
        second.contains("SHA-1") && second.ends_with(": \"CN=legacy\""),
        "{second}"
    );
}

#[test]
fn one_end_of_a_listener_between_nodes_refuses_a_renewal_that_the_other_would_reject() {
    let root = issue("root", None, &[CA]);
    let stores = |usage: &str| {
        let leaf = issue("node", Some(&root), &[&format!("extendedKeyUsage={usage}")]);
        let (keys, trusted) = (key_store(&[&leaf]), pem(&[&root]));
        settings(&format!(
            "{keys};client.auth=required;truststore.certificates={trusted}"
        ))
        .unwrap()
    };
    for (end, needed, other) in [
        (TlsUse::Client, "clientAuth", "serverAuth"),
        (TlsUse::Server, "serverAuth", "clientAuth"),
    ] {
        let tls = ReloadableTls::between_nodes(stores("serverAuth,clientAuth"), end);
        tls.refresh().unwrap();
        assert_eq!(tls.validate(stores(needed)), Ok(()));
        let refusal = tls.validate(stores(other)).unwrap_err();
        assert!(
            refusal.contains("cannot connect to each other"),
            "{refusal}"
        );
    }
}

#[test]
fn client_listener_keeps_its_certificate_unless_clients_would_accept_the_renewal() {
    let root = issue("root", None, &[CA]);
    let stores = |issuer_options: &[&str], leaf_options: &[&str]| {
        let issuer = issue("intermediate", Some(&root), issuer_options);
        let leaf = issue("node", Some(&issuer), leaf_options);
        settings(&key_store(&[&leaf, &issuer])).unwrap()
    };
    let tls = ReloadableTls::new(stores(&[CA], &[]), TlsUse::Server);
    tls.refresh().unwrap();
    assert_eq!(tls.validate(stores(&[CA], &[])), Ok(()));
    let refusal = tls.validate(stores(&[CA], &["extendedKeyUsage=clientAuth"]));
    assert!(refusal.unwrap_err().contains("lacks serverAuth"));
    let expired = "\"CN=intermediate\" in the new chain: certificate has expired";
    assert_eq!(
        tls.validate(stores(&[CA, "expired"], &[])),
        Err(expired.into())
    );

    // A node that starts with such a chain reports it, and takes any renewal.
    let tls = ReloadableTls::new(stores(&[CA, "expired"], &[]), TlsUse::Server);
    tls.refresh().unwrap();
    let [key_store, _] = tls.expiries(0);
    assert_eq!(key_store.unwrap().subject, "\"CN=intermediate\"");
    assert_eq!(tls.validate(stores(&[CA, "expired"], &[])), Ok(()));
}

#[test]
fn key_store_expires_with_its_leaf_and_trust_store_with_the_authority_of_that() {
    let root = issue("root", None, &[CA, "expired"]);
    let (leaf, other) = (issue("node", Some(&root), &[]), issue("other", None, &[CA]));
    let (keys, trusted) = (key_store(&[&leaf, &root]), pem(&[&other, &root]));
    let text = format!("{keys};client.auth=required;truststore.certificates={trusted}");
    let tls = ReloadableTls::new(settings(&text).unwrap(), TlsUse::Server);
    tls.refresh().unwrap();
    let (epoch, today) = (Asn1Time::from_unix(0), Asn1Time::days_from_now(0));
    let since = epoch.unwrap().diff(&today.unwrap()).unwrap();
    let now = i64::from(since.days) * 86_400 + i64::from(since.secs);
    let found = tls.expiries(now).map(Option::unwrap);
    assert_eq!(
        found.map(|it| (it.subject, it.not_after < now)),
        [("\"CN=node\"".into(), false), ("\"CN=root\"".into(), true)]
    );
}

#[test]
fn expired_entry_of_the_trust_store_hides_no_valid_path() {
    let root = issue("root", None, &[CA]);
    let issuer = issue("issuer", Some(&root), &[CA]);
    let outdated = certify(issuer.key.clone(), "issuer", Some(&root), &[CA, "expired"]);
    let (leaf, trusted) = (issue("alice", Some(&issuer), &[]), [&root, &outdated]);
    assert_eq!(verify_client(&[&leaf, &issuer], &trusted), Ok(()));
    assert_eq!(verify_server(&[&leaf, &issuer], &trusted, "alice"), Ok(()));

    assert_rejected(verify_server(&[&leaf, &issuer], &trusted, "bob"));
    assert_rejected(verify_client(&[&leaf], &trusted));
    assert_rejected(verify_client(&[&leaf, &outdated], &trusted));
    assert_rejected(verify_client(&[&leaf, &issuer], &[&outdated]));
    for option in ["expired", "extendedKeyUsage=serverAuth"] {
        let leaf = issue("alice", Some(&issuer), &[option]);
        assert_rejected(verify_client(&[&leaf, &issuer], &trusted));
    }
}

fn listener(chain: &[&Party], trusted: &[&Party]) -> TlsSettings {
    let (keys, trusted) = (key_store(chain), pem(trusted));
    settings(&format!(
        "{keys};client.auth=required;truststore.certificates={trusted}"
    ))
    .unwrap()
}

#[test]
fn certificate_limits_a_chain_only_if_no_other_path_outlives_it() {
    let [old_root, root, unrelated] = ["old", "root", "unrelated"].map(|it| issue(it, None, &[CA]));
    let issuer = issue("issuer", Some(&root), &[CA]);
    let leaf = issue("node", Some(&issuer), &[]);
    let limit = |chain: &[&Party], trusted: &[&Party]| {
        let tls = ReloadableTls::new(listener(chain, trusted), TlsUse::Server);
        tls.refresh().unwrap();
        let [key_store, _] = tls.expiries(0);
        key_store.unwrap().subject.replace(['"'], "")
    };
    for end in ["soon", "expired"] {
        let cross = certify(root.key.clone(), "root", Some(&old_root), &[CA, end]);
        let short = certify(issuer.key.clone(), "issuer", Some(&root), &[CA, end]);
        assert_eq!(limit(&[&leaf, &issuer, &cross], &[&root]), "CN=node");
        assert_eq!(limit(&[&leaf, &issuer, &cross], &[&old_root]), "CN=root");
        assert_eq!(limit(&[&leaf, &issuer, &cross], &[&unrelated]), "CN=root");
        assert_eq!(limit(&[&leaf, &short], &[&root]), "CN=issuer");
        // Clients may trust only the root.
        assert_eq!(limit(&[&leaf, &short], &[&root, &issuer]), "CN=issuer");
        assert_eq!(limit(&[&leaf, &issuer], &[&root, &short]), "CN=node");
    }
}

#[test]
fn renewal_is_loaded_only_if_its_whole_chain_verifies() {
    let [root, unrelated] = ["root", "unrelated"].map(|it| issue(it, None, &[CA]));
    let policy = issue("policy", Some(&root), &[CA]);
    let outdated = certify(policy.key.clone(), "policy", Some(&root), &[CA, "expired"]);
    let issuer = issue("issuer", Some(&policy), &[CA]);
    let leaf = issue("node", Some(&issuer), &[]);
    for trusted in [&root, &issuer, &unrelated] {
        let tls = ReloadableTls::new(
            listener(&[&leaf, &issuer, &policy], &[trusted]),
            TlsUse::Server,
        );
        tls.refresh().unwrap();
        let renew = |chain: &[&Party]| tls.validate(listener(chain, &[trusted]));
        assert_eq!(renew(&[&leaf, &issuer, &policy, &root]), Ok(()));
        let expired = "\"CN=policy\" in the new chain: certificate has expired";
        assert_eq!(renew(&[&leaf, &issuer, &outdated]), Err(expired.into()));
        assert_eq!(
            renew(&[&leaf, &issuer, &outdated, &root]),
            Err(expired.into())
        );
        let incomplete = "the new chain lacks its issuer \"CN=issuer\"";
        assert_eq!(renew(&[&leaf]), Err(incomplete.into()));
        let successor = issue("successor", Some(&root), &[CA]);
        assert!(renew(&[&issue("node", Some(&successor), &[])]).is_err());
        assert_eq!(renew(&[&issue("node", None, &[])]), Ok(()));
        // The last certificate could have been a cross-certificate.
        assert_eq!(renew(&[&leaf, &issuer]), Ok(()));
    }
}

#[test]
fn next_key_is_presented_once_the_first_has_expired() {
    let root = issue("root", None, &[CA]);
    let [first, second] =
        [("old", &["imminent"][..]), ("node", &[])].map(|(name, it)| issue(name, Some(&root), it));
    let path = std::env::temp_dir().join(format!("millstream-two-keys-{}.jks", std::process::id()));
    let file = File::create(&path).unwrap();
    let mut store = KeyStore::with_options(KeyStoreOptions {
        ordered_aliases: true,
        ..KeyStoreOptions::default()
    });
    for (alias, party) in [("a", &first), ("b", &second)] {
        let entry = PrivateKeyEntry {
            creation_time: file.metadata().unwrap().modified().unwrap(),
            private_key: party.key.private_key_to_pkcs8().unwrap(),
            certificate_chain: vec![Certificate {
                cert_type: "X.509".into(),
                content: party.certificate.to_der().unwrap(),
            }],
        };
        store
            .set_private_key_entry(alias, entry, b"secret")
            .unwrap();
    }
    store.store(file, b"secret").unwrap();
    let lookup = |name: &str| match name {
        "ssl.keystore.location" => Some(path.display().to_string()),
        "ssl.keystore.password" => Some("secret".into()),
        _ => None,
    };
    let tls = ReloadableTls::new(
        TlsSettings::from_properties(&lookup).unwrap(),
        TlsUse::Server,
    );
    tls.refresh().unwrap();
    while is_current(&first.certificate) {
        std::thread::sleep(Duration::from_millis(50));
    }
    tls.refresh().unwrap();
    let client = node_connector(&format!("truststore.certificates={}", pem(&[&root])));
    shake_hands(client.connect("node").unwrap(), tls.accept().unwrap()).unwrap();
    assert_eq!(tls.refresh(), Ok(false));
    std::fs::remove_file(path).unwrap();
}
