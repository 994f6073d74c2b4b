//! OAUTHBEARER with a key set in a file. `tests/clients/authentication.sh` covers HTTPS.

use crate::broker::Directory;
use crate::client::Client;
use crate::records::now_ms;
use crate::sasl::{Secured, wait_until};
use crate::schema_registry::{self, Registry};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use millstream::wire::ErrorCode;
use openssl::ec::{EcGroup, EcKey};
use openssl::ecdsa::EcdsaSig;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{Id, PKey, Private};
use openssl::rsa::{Padding, Rsa};
use openssl::sign::{RsaPssSaltlen, Signer};
use serde_json::{Value, json};

/// A signing key and its id.
struct Key(&'static str, PKey<Private>);

impl Key {
    fn rsa(id: &'static str, bits: u32) -> Key {
        Key(id, PKey::from_rsa(Rsa::generate(bits).unwrap()).unwrap())
    }

    fn ec(id: &'static str, curve: Nid) -> Key {
        Key(
            id,
            PKey::from_ec_key(EcKey::generate(&EcGroup::from_curve_name(curve).unwrap()).unwrap())
                .unwrap(),
        )
    }

    fn ed25519(id: &'static str) -> Key {
        Key(id, PKey::generate_ed25519().unwrap())
    }

    fn jwk(&self) -> Value {
        let Key(id, key) = self;
        match key.id() {
            Id::RSA => {
                json!({"kid": id, "kty": "RSA", "e": "AQAB", "n": BASE64.encode(key.rsa().unwrap().n().to_vec())})
            }
            Id::EC => {
                let (der, size) = (
                    key.public_key_to_der().unwrap(),
                    key.bits().div_ceil(8) as usize,
                );
                let (x, y) = der[der.len() - 2 * size..].split_at(size);
                json!({"kid": id, "kty": "EC", "crv": format!("P-{}", key.bits()), "x": BASE64.encode(x), "y": BASE64.encode(y)})
            }
            Id::HMAC => {
                json!({"kid": id, "kty": "oct", "k": BASE64.encode(key.raw_private_key().unwrap())})
            }
            _ => {
                json!({"kid": id, "kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key.raw_public_key().unwrap())})
            }
        }
    }

    /// A token for `alice` in which `changes` replace valid claims; null removes one.
    fn sign(&self, algorithm: &str, changes: Value) -> String {
        self.sign_with_header(algorithm, json!({}), changes)
    }

    fn sign_with_header(&self, algorithm: &str, mut header: Value, changes: Value) -> String {
        header["alg"] = algorithm.into();
        header["kid"] = self.0.into();
        let now = now_ms() / 1000;
        let mut claims = json!({"sub": "alice", "iss": "provider", "aud": ["other", "kafka"], "iat": now, "exp": now + 600});
        let fields = claims.as_object_mut().unwrap();
        fields.extend(changes.as_object().unwrap().clone());
        fields.retain(|_, value| !value.is_null());
        let parts = [header, claims];
        let message = parts.map(|part| BASE64.encode(part.to_string())).join(".");
        let mut signer = match algorithm {
            "none" => return format!("{message}."),
            "EdDSA" => Signer::new_without_digest(&self.1).unwrap(),
            _ => Signer::new(
                MessageDigest::from_name(&format!("SHA{}", &algorithm[2..])).unwrap(),
                &self.1,
            )
            .unwrap(),
        };
        if algorithm.starts_with("PS") {
            signer.set_rsa_padding(Padding::PKCS1_PSS).unwrap();
            signer
                .set_rsa_pss_saltlen(RsaPssSaltlen::DIGEST_LENGTH)
                .unwrap();
        }
        let mut signature = signer.sign_oneshot_to_vec(message.as_bytes()).unwrap();
        if algorithm.starts_with("ES") {
            let pair = EcdsaSig::from_der(&signature).unwrap();
            signature = [pair.r(), pair.s()]
                .map(|half| {
                    half.to_vec_padded(self.1.bits().div_ceil(8) as i32)
                        .unwrap()
                })
                .concat();
        }
        format!("{message}.{}", BASE64.encode(signature))
    }
}

fn publish(directory: &Directory, keys: &[&Key]) {
    let keys: Vec<Value> = keys
        .iter()
        .map(|key| key.jwk())
        .chain([json!({"kty": "future"})])
        .collect();
    std::fs::write(
        directory.path().join("key set.json"),
        json!({ "keys": keys }).to_string(),
    )
    .unwrap();
}

fn start(keys: &[&Key], overrides: &[&str]) -> (Directory, Secured) {
    let directory = Directory::new();
    publish(&directory, keys);
    let secured = start_with(&directory, overrides);
    (directory, secured)
}

/// A broker with the key set in that directory.
fn start_with(directory: &Directory, overrides: &[&str]) -> Secured {
    let prefix = "listener.name.sasl_plaintext.oauthbearer";
    let settings = [
        "sasl.enabled.mechanisms=OAUTHBEARER",
        &format!(
            "{prefix}.sasl.oauthbearer.jwks.endpoint.url=file://{}/key%20set.json",
            directory.path().display()
        ),
        "sasl.oauthbearer.expected.audience=kafka",
        "sasl.oauthbearer.expected.issuer=provider",
    ];
    Secured::start(&[&settings, overrides].concat())
}

fn log_in(secured: &Secured, jwt: &str) -> Option<Client> {
    let mut client = secured.connect();
    client.sasl_handshake(1, "OAUTHBEARER");
    let response =
        client.sasl_authenticate(2, &format!("n,,\x01auth=Bearer {jwt}\x01trace=1\x01\x01"));
    assert_eq!(response.error_code, ErrorCode::NONE);
    if response.auth_bytes.is_empty() {
        return Some(client);
    }
    assert_eq!(*response.auth_bytes, *br#"{"status":"invalid_token"}"#);
    assert_eq!(
        client.sasl_authenticate(2, "\x01").error_code,
        ErrorCode::SASL_AUTHENTICATION_FAILED
    );
    client.expect_end();
    None
}

#[test]
fn schema_registry_accepts_a_valid_bearer_token() {
    let key = Key::ed25519("a");
    let (_directory, secured) = start(&[&key], &[schema_registry::LISTENER]);
    let status = |changes| {
        let header = format!("Authorization: Bearer {}\r\n", key.sign("EdDSA", changes));
        let registry = Registry::of(&secured.broker).with(&header);
        registry.call("GET /subjects", "").0
    };
    assert_eq!(status(json!({})), 200);
    assert_eq!(status(json!({"aud": "other"})), 401);
}

#[test]
fn a_key_in_padded_standard_base64_is_used() {
    let key = Key::rsa("padded", 2048);
    let directory = Directory::new();
    let mut jwk = key.jwk();
    let modulus = BASE64.decode(jwk["n"].as_str().unwrap()).unwrap();
    jwk["n"] = base64::engine::general_purpose::STANDARD
        .encode(modulus)
        .into();
    let path = directory.path().join("key set.json");
    std::fs::write(path, json!({ "keys": [jwk] }).to_string()).unwrap();
    let secured = start_with(&directory, &[]);
    assert!(log_in(&secured, &key.sign("RS256", json!({}))).is_some());
}

#[test]
fn every_algorithm_accepts_its_signature_and_rejects_altered_claims() {
    let keys = [
        Key::rsa("rsa", 2048),
        Key::ec("p256", Nid::X9_62_PRIME256V1),
        Key::ec("p384", Nid::SECP384R1),
        Key::ec("p521", Nid::SECP521R1),
        Key::ed25519("ed"),
    ];
    let (_directory, secured) = start(&keys.each_ref(), &[]);
    for (key, algorithms) in keys.iter().zip([
        "RS256 RS384 RS512 PS256 PS384 PS512",
        "ES256",
        "ES384",
        "ES512",
        "EdDSA",
    ]) {
        for algorithm in algorithms.split(' ') {
            let (valid, admin) = (
                key.sign(algorithm, json!({})),
                key.sign(algorithm, json!({"sub": "admin"})),
            );
            assert!(log_in(&secured, &valid).expect(algorithm).is_served());
            let spliced = format!(
                "{}.{}",
                admin.rsplit_once('.').unwrap().0,
                valid.rsplit_once('.').unwrap().1
            );
            assert!(log_in(&secured, &spliced).is_none(), "{algorithm}");
        }
    }
    assert!(log_in(&secured, &keys[1].sign("ES512", json!({}))).is_none());
    // The refresh thread must not take the signal.
    secured.broker.stop();
}

#[test]
fn only_the_default_payload_encoding_may_be_critical() {
    let key = Key::ed25519("ed");
    let (_directory, secured) = start(&[&key], &[]);
    for (header, is_accepted) in [
        (json!({"crit": ["b64"], "b64": true}), true),
        (json!({"crit": ["b64"], "b64": false}), false),
        (json!({"crit": ["b64"]}), false),
        (json!({"crit": ["b64", "other"], "b64": true}), false),
    ] {
        let jwt = key.sign_with_header("EdDSA", header.clone(), json!({}));
        assert_eq!(log_in(&secured, &jwt).is_some(), is_accepted, "{header}");
    }
}

#[test]
fn invalid_tokens_are_rejected_with_the_cause_in_the_log() {
    let (key, weak) = (Key::ed25519("ed"), Key::rsa("weak", 1024));
    let symmetric = Key("shared", PKey::hmac(&[7; 32]).unwrap());
    let (_directory, secured) = start(
        &[&key, &weak, &symmetric],
        &["sasl.oauthbearer.clock.skew.seconds=100"],
    );
    let (now, with) = (now_ms() / 1000, |changes| key.sign("EdDSA", changes));
    for (jwt, cause) in [
        (key.sign("none", json!({})), "the token is unsigned"),
        ("opaque-value".to_owned(), "is not a JWT"),
        (
            Key::ed25519("ed").sign("EdDSA", json!({})),
            "signature is invalid",
        ),
        (symmetric.sign("HS256", json!({})), "no HS256 key"),
        (weak.sign("RS256", json!({})), "too short"),
        (
            with(json!({"exp": now - 200})),
            r#"the token of "alice" expired"#,
        ),
        (with(json!({"nbf": now + 200})), "not valid yet"),
        (with(json!({"aud": "other"})), "another audience"),
        (with(json!({"iss": "other"})), "another issuer"),
        (with(json!({"aud": []})), "another audience"),
        (with(json!({"aud": 7})), "claim aud is missing or invalid"),
        (with(json!({"aud": null})), "claim aud is missing"),
        (with(json!({"iss": null})), "claim iss is missing"),
        (with(json!({"exp": null})), "claim exp is missing"),
        (with(json!({"iat": null})), "claim iat is missing"),
        (with(json!({"sub": " "})), "claim sub is missing"),
        (
            with(json!({"scope": ["a", "a"]})),
            "claim scope is missing or invalid",
        ),
    ] {
        assert!(log_in(&secured, &jwt).is_none(), "{cause}");
        let log = secured.broker.said();
        assert!(log.contains(cause) && !log.contains(&jwt), "{cause}");
    }
    assert!(
        log_in(&secured, &with(json!({"exp": now - 40, "nbf": now + 90})))
            .unwrap()
            .is_served()
    );
}

#[test]
fn session_ends_when_its_token_expires() {
    let key = Key::ed25519("ed");
    let (_directory, secured) = start(&[&key], &["sasl.oauthbearer.sub.claim.name=email"]);
    let jwt = key.sign(
        "EdDSA",
        json!({"exp": now_ms() / 1000 + 3, "email": "a@example.com"}),
    );
    let mut client = log_in(&secured, &jwt).unwrap();
    wait_until("the session to end", || !client.is_served());
    secured.expect_log(r#"the SASL session of "User:a@example.com" expired"#);
}

#[test]
fn rotated_keys_replace_the_old_ones_and_a_broken_key_set_does_not() {
    let (old, new) = (Key::ed25519("old"), Key::ed25519("new"));
    let (directory, secured) = start(&[&old], &[]);
    let accepts = |key: &Key| log_in(&secured, &key.sign("EdDSA", json!({}))).is_some();
    std::fs::write(directory.path().join("key set.json"), "{").unwrap();
    assert!(!accepts(&new));
    secured.expect_log("failed to refresh sasl.oauthbearer.jwks.endpoint.url");
    assert!(accepts(&old));
    publish(&directory, &[&new]);
    wait_until("the new key", || accepts(&new));
    assert!(!accepts(&old));
}

#[test]
fn other_mechanisms_change_at_run_time_and_oauth_does_not() {
    let key = Key::ed25519("ed");
    let (_directory, secured) = start(&[&key], &["node.id=1"]);
    for (name, value) in [
        ("sasl.enabled.mechanisms", "PLAIN"),
        (
            "listener.name.sasl_plaintext.sasl.oauthbearer.expected.issuer",
            "other",
        ),
    ] {
        let error = secured.alter(name, Some(value)).unwrap_err();
        assert!(error.contains("restart"), "{error}");
    }
    secured
        .alter("sasl.enabled.mechanisms", Some("OAUTHBEARER,PLAIN"))
        .unwrap();
    secured.expect_log("reloaded the SASL settings");
    assert!(secured.client("alice").is_served());
    assert!(log_in(&secured, &key.sign("EdDSA", json!({}))).is_some());
}
