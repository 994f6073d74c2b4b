//! Which library runs a session, and what both do with records that are cut, altered or replayed.

use super::openssl_session::OpenSslSession;
use super::session::Library;
use super::signature;
use super::store::Identity;
use super::tests::{BROKER, TRUST, node_connector, settings, shake_hands};
use super::{KeyUpdates, RECORD_BYTES_MAX, TlsAcceptor, TlsError, TlsSession};
use bytes::{Bytes, BytesMut};
use openssl::asn1::Asn1Time;
use openssl::ec::{Asn1Flag, EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Private};
use openssl::pkey_ctx::PkeyCtx;
use openssl::rsa::Rsa;
use openssl::ssl::{Ssl, SslContext, SslMethod};
use openssl::x509::{X509, X509Name};
use rustls::SignatureScheme;

const OPENSSL: &str = "library=openssl";
const TLS12: &str = "enabled.protocols=TLSv1.2";
/// The settings of a client and of a server.
const PAIRS: [(&str, &str); 5] = [
    ("", ""),
    (OPENSSL, ""),
    ("", OPENSSL),
    (OPENSSL, OPENSSL),
    (TLS12, ""),
];

fn acceptor(more: &str) -> TlsAcceptor {
    TlsAcceptor::new(&settings(&format!("{BROKER};{more}")).unwrap()).unwrap()
}

fn sessions(client: &str, server: &str) -> (TlsSession, TlsSession) {
    let client = node_connector(&format!("{TRUST};{client}")).connect_with_fallback("broker.test");
    shake_hands(client.unwrap(), acceptor(server).accept().unwrap()).unwrap()
}

fn uses_rustls((client, server): &(TlsSession, TlsSession)) -> [bool; 2] {
    [client, server].map(|it| it.ssl().is_none())
}

fn encrypt(session: &mut TlsSession, plaintext: &[u8]) -> Vec<u8> {
    session.write(plaintext).unwrap();
    session.take_output().to_vec()
}

/// Feeds `ciphertext` in parts, and reads into pieces. Returns all that was delivered, also before an error.
fn decrypt(
    session: &mut TlsSession,
    ciphertext: &[u8],
    part: usize,
) -> (Vec<u8>, Result<(), TlsError>) {
    let mut plaintext = Vec::new();
    for part in ciphertext.chunks(part) {
        session.feed_mut(part.into());
        while session.has_input() && !session.is_closed() {
            let mut piece = BytesMut::with_capacity(10_000);
            let result = session.read_into(&mut piece);
            plaintext.extend_from_slice(&piece);
            if result.is_err() {
                return (plaintext, result);
            }
        }
    }
    (plaintext, Ok(()))
}

/// A self-signed X.509 v1 certificate.
fn identity(key: PKey<Private>) -> Identity {
    let mut name = X509Name::builder().unwrap();
    name.append_entry_by_nid(Nid::COMMONNAME, "broker.test")
        .unwrap();
    let (name, mut builder) = (name.build(), X509::builder().unwrap());
    builder.set_subject_name(&name).unwrap();
    builder.set_issuer_name(&name).unwrap();
    builder.set_pubkey(&key).unwrap();
    builder
        .set_not_before(&Asn1Time::from_unix(0).unwrap())
        .unwrap();
    builder
        .set_not_after(&Asn1Time::days_from_now(2).unwrap())
        .unwrap();
    let digest = match key.id() {
        Id::ED25519 => MessageDigest::null(),
        _ => MessageDigest::sha256(),
    };
    builder.sign(&key, digest).unwrap();
    Identity {
        key,
        certificate: builder.build(),
        issuers: Vec::new(),
    }
}

fn on_curve(curve: Nid) -> PKey<Private> {
    PKey::from_ec_key(EcKey::generate(&EcGroup::from_curve_name(curve).unwrap()).unwrap()).unwrap()
}

fn rsa(bits: u32) -> PKey<Private> {
    PKey::from_rsa(Rsa::generate(bits).unwrap()).unwrap()
}

#[test]
fn rustls_runs_tls_13_unless_a_setting_needs_openssl() {
    let ccm = "cipher.suites=TLS_AES_128_CCM_SHA256";
    let both = format!("{ccm},TLS_AES_128_GCM_SHA256");
    for (client, server, expected) in [
        ("", "", [true, true]),
        (
            "",
            "cipher.suites=TLS_CHACHA20_POLY1305_SHA256",
            [true, true],
        ),
        (OPENSSL, "", [false, true]),
        ("", OPENSSL, [true, false]),
        (TLS12, "", [false, false]),
        ("protocol=TLSv1.2", "", [false, false]),
        (ccm, ccm, [false, false]),
        ("", &both, [true, false]),
    ] {
        assert_eq!(
            uses_rustls(&sessions(client, server)),
            expected,
            "{client} to {server}"
        );
    }
}

#[test]
fn no_client_needs_a_second_hello() {
    // OpenSSL sends a key share for the first group.
    for (groups, uses_rustls) in [
        ("X25519:P-256:P-384", true),
        ("P-256:X25519", true),
        ("P-384:P-256:X25519", true),
        ("P-521:X25519", false),
    ] {
        let mut builder = SslContext::builder(SslMethod::tls_client()).unwrap();
        builder.set_groups_list(groups).unwrap();
        let mut ssl = Ssl::new(&builder.build()).unwrap();
        ssl.set_connect_state();
        let library = Library::OpenSsl(OpenSslSession::new(ssl, Default::default()).unwrap());
        let mut client = TlsSession::new(library, None, None);
        let mut server = acceptor("").accept().unwrap();
        client.handshake().unwrap();
        server.feed(client.take_output());
        server.handshake().unwrap();
        client.feed(server.take_output());
        assert_eq!(client.handshake(), Ok(true), "{groups}");
        assert_eq!(server.ssl().is_none(), uses_rustls, "{groups}");
    }
}

#[test]
fn hello_for_openssl_may_arrive_byte_by_byte() {
    let mut client = node_connector(&format!("{TRUST};{TLS12}"))
        .connect_with_fallback("broker.test")
        .unwrap();
    let mut server = acceptor("").accept().unwrap();
    client.handshake().unwrap();
    for byte in client.take_output() {
        server.feed(Bytes::from(vec![byte]));
        assert_eq!(server.handshake(), Ok(false));
    }
    assert_eq!(
        uses_rustls(&shake_hands(client, server).unwrap()),
        [false, false]
    );
}

#[test]
fn node_reconnects_with_openssl_after_a_disagreement_but_not_after_a_bad_certificate() {
    let connector = node_connector(TRUST);
    let attempt = |server: &str, host| {
        let (mut client, mut server) = (
            connector.connect_with_fallback(host)?,
            acceptor(server).accept()?,
        );
        while !client.handshake()? {
            server.feed(client.take_output());
            let _ = server.handshake();
            client.feed(server.take_output());
        }
        Ok(client.ssl().is_none())
    };
    assert!(matches!(
        attempt("", "other.test"),
        Err(TlsError::Certificate(_))
    ));
    assert_eq!(attempt("", "broker.test"), Ok(true));
    assert!(matches!(
        attempt(TLS12, "broker.test"),
        Err(TlsError::Protocol(_))
    ));
    assert_eq!(attempt(TLS12, "broker.test"), Ok(false));
}

#[test]
fn every_kind_of_key_works_on_both_ends_with_either_library() {
    let mut pss = PkeyCtx::new_id(Id::RSA_PSS).unwrap();
    pss.keygen_init().unwrap();
    let curves = [Nid::X9_62_PRIME256V1, Nid::SECP384R1, Nid::SECP521R1].map(on_curve);
    let others = [pss.keygen(), PKey::generate_ed25519()].map(Result::unwrap);
    let mut explicit = EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap();
    explicit.set_asn1_flag(Asn1Flag::EXPLICIT_CURVE);
    let explicit = PKey::from_ec_key(EcKey::generate(&explicit).unwrap()).unwrap();
    for key in [rsa(1024), rsa(2048), explicit]
        .into_iter()
        .chain(curves)
        .chain(others)
    {
        let Identity {
            key, certificate, ..
        } = identity(key);
        let pem = |bytes: Result<Vec<u8>, _>| String::from_utf8(bytes.unwrap()).unwrap();
        let (key, chain) = (
            pem(key.private_key_to_pem_pkcs8()),
            pem(certificate.to_pem()),
        );
        let stores = format!(
            "keystore.key={key};keystore.certificate.chain={chain};truststore.certificates={chain};client.auth=required"
        );
        for (client, server) in &PAIRS[..3] {
            let expected = [client.is_empty(), server.is_empty()];
            let client =
                node_connector(&format!("{stores};{client}")).connect_with_fallback("broker.test");
            let server = TlsAcceptor::new(&settings(&format!("{stores};{server}")).unwrap());
            let pair =
                shake_hands(client.unwrap(), server.unwrap().accept().unwrap()).expect(&chain);
            assert_eq!(uses_rustls(&pair), expected, "{chain}");
            assert_eq!(pair.1.principal_name(), Ok(Some("CN=broker.test".into())));
        }
    }
}

#[test]
fn signature_counts_only_for_its_key_message_and_scheme() {
    let [own, other] = [1024, 1024].map(rsa).map(identity);
    let scheme = SignatureScheme::RSA_PSS_SHA256;
    let signer = signature::certified_key(&own)
        .unwrap()
        .key
        .choose_scheme(&[scheme]);
    let signed = signer.unwrap().sign(b"message").unwrap();
    let is_valid = |identity: &Identity, scheme, message: &[u8]| {
        signature::is_valid(&identity.certificate, scheme, message, &signed)
    };
    assert!(is_valid(&own, scheme, b"message"));
    assert!(!is_valid(&other, scheme, b"message"));
    assert!(!is_valid(&own, scheme, b"massage"));
    for wrong in signature::accepted_schemes()
        .into_iter()
        .filter(|it| *it != scheme)
    {
        assert!(!is_valid(&own, wrong, b"message"), "{wrong:?}");
    }
}

#[test]
fn records_may_be_cut_anywhere() {
    let message: Vec<u8> = (0..=250).cycle().take(3 * RECORD_BYTES_MAX + 9).collect();
    for (client, server) in PAIRS {
        let (mut client, mut server) = sessions(client, server);
        for part in [1, 3, 4_999, RECORD_BYTES_MAX + 22, 1 << 20] {
            let request = encrypt(&mut client, &message);
            assert!(decrypt(&mut server, &request, part) == (message.clone(), Ok(())));
            let response = encrypt(&mut server, &message);
            assert!(decrypt(&mut client, &response, part) == (message.clone(), Ok(())));
        }
        let unfinished = encrypt(&mut client, b"request");
        let cut = &unfinished[..unfinished.len() - 1];
        assert_eq!(decrypt(&mut server, cut, 7), (Vec::new(), Ok(())));
    }
}

#[test]
fn nothing_is_delivered_of_an_altered_replayed_or_reordered_record_or_after_it() {
    type Attack = fn([Vec<u8>; 3]) -> Vec<Vec<u8>>;
    fn flip(mut records: [Vec<u8>; 3], from_end: usize) -> Vec<Vec<u8>> {
        let at = records[1].len() - from_end;
        records[1][at] ^= 1;
        records.into()
    }
    let attacks: [Attack; 5] = [
        |records| flip(records, 1),
        |records| flip(records, 20),
        |[first, second, _]| vec![first.clone(), first, second],
        |[first, second, third]| vec![first, third, second],
        |[first, second, third]| vec![first, second[..second.len() - 8].into(), third],
    ];
    for (client, server) in PAIRS {
        for (attack, part) in attacks.iter().flat_map(|it| [(it, 1), (it, 1_000)]) {
            let (mut client, mut server) = sessions(client, server);
            let records =
                ["first", "second", "third"].map(|it| encrypt(&mut client, it.as_bytes()));
            let (plaintext, result) = decrypt(&mut server, &attack(records).concat(), part);
            assert_eq!(plaintext, b"first");
            assert!(matches!(result, Err(TlsError::Protocol(_))), "{result:?}");
            let alert = server.take_output();
            assert!(decrypt(&mut client, &alert, part).1.is_err());
            assert!(!matches!(server.read(&mut [0; 100]), Ok(1..)));
        }
    }
}

#[test]
fn key_update_of_rustls_is_followed_and_not_answered() {
    for client in ["", OPENSSL] {
        let (mut client, mut server) = sessions(client, "");
        server.set_key_updates(KeyUpdates {
            after_records: 2,
            schedule: |_| unreachable!("only OpenSSL needs it"),
        });
        let lengths = Vec::from_iter((0..6).map(|_| {
            let response = encrypt(&mut server, b"response");
            assert_eq!(
                decrypt(&mut client, &response, 3),
                (b"response".into(), Ok(()))
            );
            let request = encrypt(&mut client, b"request");
            assert_eq!(
                decrypt(&mut server, &request, 3),
                (b"request".into(), Ok(()))
            );
            (response.len(), request.len())
        }));
        let (plain, updated) = ((30, 29), (57, 29));
        assert_eq!(lengths, [plain, plain, updated, plain, updated, plain]);
    }
}

#[test]
fn nothing_is_read_after_close_notify() {
    for (client, server) in PAIRS {
        let (mut client, mut server) = sessions(client, server);
        client.write(b"last").unwrap();
        client.close();
        let ciphertext = [&client.take_output()[..], b"garbage"].concat();
        assert_eq!(
            decrypt(&mut server, &ciphertext, 1_000),
            (b"last".into(), Ok(()))
        );
        assert!(server.is_closed());
        assert_eq!(
            decrypt(&mut client, &encrypt(&mut server, b"response"), 1_000).0,
            b"response"
        );
    }
}

#[test]
fn hello_that_is_garbage_or_endless_is_refused() {
    let refusal = |first: &[u8], next: &[u8]| {
        let mut server = acceptor("").accept().unwrap();
        let parts = std::iter::once(first).chain(std::iter::repeat_n(next, 200));
        let mut results = parts.map(|part| {
            server.feed_mut(part.into());
            server.handshake()
        });
        results.find_map(Result::err)
    };
    assert_eq!(
        refusal(b"\0\0\0\x20\0\x12\0\x03", b""),
        Some(TlsError::NotTls)
    );
    // A hello of 65,535 bytes, in records of one byte.
    let fragments = b"\x16\x03\x01\0\x01\0".repeat(1_000);
    let endless = refusal(b"\x16\x03\x01\0\x04\x01\0\xff\xff", &fragments);
    assert!(
        matches!(endless, Some(TlsError::Protocol(_))),
        "{endless:?}"
    );
}
