//! The SASL phases of a whole broker: handshakes, tokens, other requests and pauses in any order.
//!
//! A Metadata request must be answered exactly when the last exchange was PLAIN with a right password and its session
//! has not expired. The input cannot know a SCRAM proof or a JWT signature, so those mechanisms must never succeed.

use super::disk::Files;
use super::input::Input;
use super::machine::Machine;
use millstream::wire::*;

const MECHANISMS: [&str; 5] = [
    "PLAIN",
    "SCRAM-SHA-256",
    "SCRAM-SHA-512",
    "OAUTHBEARER",
    "GSSAPI",
];
const JAAS: &str =
    "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=secret;";
const VALID_TOKENS: [&[u8]; 2] = [b"\0a\0secret", b"a\0a\0secret"];
const STEPS_MAX: usize = 40;

const HANDSHAKE: u8 = 0;
const TOKEN: u8 = 1;
const METADATA: u8 = 2;
const API_VERSIONS: u8 = 3;
const EXPIRE: u8 = 4;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Model {
    Unauthenticated,
    Exchanging { is_plain: bool, is_bare: bool },
    Authenticated,
}

pub fn run(input: &[u8]) {
    let settings = [
        ("num.shards", "1"),
        ("listeners", "SASL_PLAINTEXT://127.0.0.1:9092"),
        ("sasl.enabled.mechanisms", &MECHANISMS[..4].join(",")),
        ("listener.name.sasl_plaintext.plain.sasl.jaas.config", JAAS),
        (
            "sasl.oauthbearer.jwks.endpoint.url",
            "file:tests/fuzz/harness/jwks.json",
        ),
        ("sasl.oauthbearer.expected.audience", "kafka"),
        ("sasl.oauthbearer.expected.issuer", "provider"),
        ("delegation.token.secret.key", "key"),
        ("connections.max.reauth.ms", "100"),
    ];
    let mut machine = Machine::boot(&Files::default(), &settings).expect("the broker starts");
    machine.connect();
    let (mut input, mut model) = (Input::new(input), Model::Unauthenticated);
    for _ in 0..STEPS_MAX {
        if input.is_empty() {
            break;
        }
        model = step(&mut machine, &mut input, model);
        if machine.is_closed() {
            machine.connect();
            model = Model::Unauthenticated;
        }
    }
}

fn step(machine: &mut Machine, input: &mut Input<'_>, model: Model) -> Model {
    match input.byte() % 5 {
        HANDSHAKE => {
            let (version, mechanism) = (
                input.byte() % 2,
                MECHANISMS[usize::from(input.byte()) % MECHANISMS.len()],
            );
            call(
                machine,
                version,
                &SaslHandshakeRequest {
                    mechanism: mechanism.into(),
                },
            );
            Model::Exchanging {
                is_plain: mechanism == "PLAIN",
                is_bare: version == 0,
            }
        }
        TOKEN => {
            let (version, length) = (input.byte() % 3, input.byte());
            let token = input.take(usize::from(length));
            if let Model::Exchanging { is_bare: true, .. } = model {
                send(
                    machine,
                    &[&(token.len() as u32).to_be_bytes()[..], token].concat(),
                );
            } else {
                call(
                    machine,
                    version,
                    &SaslAuthenticateRequest {
                        auth_bytes: token.into(),
                    },
                );
            }
            match model {
                Model::Exchanging { is_plain: true, .. } if VALID_TOKENS.contains(&token) => {
                    assert!(!machine.is_closed(), "the right password was refused");
                    Model::Authenticated
                }
                _ => model,
            }
        }
        METADATA => {
            let is_answered = call(machine, 9, &MetadataRequest::default());
            assert_eq!(is_answered, model == Model::Authenticated, "{model:?}");
            assert_eq!(machine.is_closed(), !is_answered);
            model
        }
        API_VERSIONS => {
            call(machine, 0, &ApiVersionsRequest::default());
            model
        }
        _ if model == Model::Authenticated => {
            machine.advance(100_000);
            Model::Unauthenticated
        }
        _ => model,
    }
}

fn call<'a>(machine: &mut Machine, version: u8, request: &impl Body<'a>) -> bool {
    send(
        machine,
        &encode_request(version.into(), 1, Some("fuzz"), request)
            .expect("a valid request")
            .bytes,
    )
}

/// Returns whether the broker responded.
fn send(machine: &mut Machine, frame: &[u8]) -> bool {
    machine.send(frame);
    machine.wait();
    !machine.receive().is_empty()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let exchanges: [&[&[u8]]; 4] = [
        &[VALID_TOKENS[0]],
        &[b"n,a=a=2Cb,n=a=2Cb,r=nonce", b"c=biws,r=nonce,p=AAAA"],
        &[b"n,,n=id,r=nonce,tokenauth=true", b"c=biws,r=nonce,p="],
        &[
            b"n,,\x01auth=Bearer eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJhIn0.AAAA\x01k=v\x01\x01",
            b"\x01",
        ],
    ];
    let mut seeds = Vec::new();
    for (mechanism, tokens) in (0..).zip(exchanges) {
        for version in [0, 1] {
            let mut login = vec![HANDSHAKE, version, mechanism];
            for token in tokens {
                login.extend([TOKEN, 2, token.len() as u8]);
                login.extend(*token);
            }
            seeds.push(
                [
                    &[API_VERSIONS][..],
                    &login,
                    &[METADATA, EXPIRE],
                    &login,
                    &[METADATA, EXPIRE, METADATA],
                ]
                .concat(),
            );
        }
    }
    seeds
}
