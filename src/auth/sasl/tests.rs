//! Whole exchanges between the client and the server side, and configurations that must be refused.

use super::*;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

const NOW_MS: i64 = 1_800_000_000_000;
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const USER: &str = "zoë,ou=a";

/// Has [`USER`] and two tokens.
struct Store;

impl CredentialStore for Store {
    fn scram_credential(&self, user: &str, scram: ScramMechanism) -> Option<ScramCredential> {
        (user == USER).then(|| {
            scram.credential(
                &scram.salted_password("sécret", b"salt", 4096),
                b"salt",
                4096,
            )
        })
    }

    fn token_owner(&self, token_id: &str) -> Option<TokenOwner> {
        let expires_ms = match token_id {
            "live" => NOW_MS + 5000,
            "expired" => NOW_MS,
            _ => return None,
        };
        Some(TokenOwner {
            user: "owner".to_owned(),
            expires_ms,
        })
    }
}

fn lookup(properties: &str) -> impl Fn(&str) -> Option<String> {
    move |key| {
        let mut lines = properties.lines().rev();
        lines.find_map(|line| Some(line.trim().strip_prefix(key)?.strip_prefix('=')?.to_owned()))
    }
}

fn server(overrides: &str) -> Result<ServerConfig, ConfigError> {
    let properties = format!(
        "sasl.enabled.mechanisms=PLAIN, SCRAM-SHA-256,SCRAM-SHA-512
         listener.name.client.plain.sasl.jaas.config={PLAIN_MODULE} username=own password=own 'user_{USER}'='sécret';
         {overrides}",
    );
    ServerConfig::load("CLIENT", &lookup(&properties))
}

fn client(mechanism: &str, options: &str) -> ClientConfig {
    let properties =
        format!("sasl.mechanism={mechanism}\nsasl.jaas.config={SCRAM_MODULE} {options};");
    ClientConfig::from_properties(&lookup(&properties)).unwrap()
}

/// On failure, also returns the number of tokens that the client has sent.
fn log_in(
    server: &ServerConfig,
    client: &ClientConfig,
) -> Result<Authenticated, (usize, Rejection)> {
    let mut server = server.start(client.mechanism().name()).unwrap();
    let (mut token, mut client) = client.start();
    for round in 1..=2 {
        match server
            .step(&token, &Store, NOW_MS)
            .map_err(|rejection| (round, rejection))?
        {
            ServerStep::Challenge(challenge, next) => {
                let Ok(ClientStep::Respond(response, exchange)) = client.step(&challenge) else {
                    panic!("the client did not respond");
                };
                (server, client, token) = (next, exchange, response);
            }
            ServerStep::Done(last, authenticated) => {
                assert!(matches!(client.step(&last), Ok(ClientStep::Done)));
                return Ok(authenticated);
            }
        }
    }
    panic!("too many rounds");
}

#[test]
fn unknown_user_and_wrong_password_differ_only_in_the_log() {
    let server = server("").unwrap();
    for mechanism in server.mechanisms() {
        let attempt = |user: &str, password: &str| {
            log_in(
                &server,
                &client(
                    mechanism.name(),
                    &format!("username='{user}' password='{password}'"),
                ),
            )
        };
        assert_eq!(attempt(USER, "sécret"), Ok(Authenticated::user(USER)));
        let (wrong, unknown) = (
            attempt(USER, "secret").unwrap_err(),
            attempt("own", "own").unwrap_err(),
        );
        assert!(
            wrong.1.cause.ends_with("wrong password") && unknown.1.cause.ends_with("unknown user")
        );
        assert_eq!((wrong.0, wrong.1.message), (unknown.0, unknown.1.message));
    }
}

#[test]
fn authorization_id_must_be_the_user() {
    let server = server("").unwrap();
    for (mechanism, token) in [
        ("PLAIN", format!("admin\0{USER}\0sécret")),
        ("SCRAM-SHA-256", "n,a=admin,n=bob,r=x".to_owned()),
    ] {
        let result = server
            .start(mechanism)
            .unwrap()
            .step(token.as_bytes(), &Store, NOW_MS);
        assert!(result.is_err_and(|rejection| rejection.cause.contains("authorization id")));
    }
}

#[test]
fn delegation_token_acts_as_its_owner_until_it_expires() {
    let attempt = |properties: &str, id: &str, key: &str| {
        let password = BASE64.encode(TokenKey::new(key).unwrap().hmac(id));
        let client = client(
            "SCRAM-SHA-512",
            &format!("username={id} password='{password}' tokenauth=true"),
        );
        log_in(&server(properties).unwrap(), &client)
    };
    let enabled = "delegation.token.secret.key=k\nconnections.max.reauth.ms=9000";
    let expected = Authenticated {
        user: "owner".to_owned(),
        token_id: Some("live".to_owned()),
        session_lifetime_ms: Some(5000),
    };
    assert_eq!(attempt(enabled, "live", "k"), Ok(expected));
    let shorter =
        format!("{enabled}\nlistener.name.client.scram-sha-512.connections.max.reauth.ms=70");
    assert_eq!(
        attempt(&shorter, "live", "k").unwrap().session_lifetime_ms,
        Some(70)
    );
    for (properties, id, key) in [
        (enabled, "expired", "k"),
        (enabled, "revoked", "k"),
        (enabled, "live", "other"),
        ("", "live", "k"),
    ] {
        assert!(attempt(properties, id, key).is_err(), "{id} {key}");
    }
}

#[test]
fn client_rejects_a_weak_challenge_and_a_wrong_server_signature() {
    let respond = |iterations: i32| {
        let (first, exchange) = client("SCRAM-SHA-256", "username=a password=b").start();
        let nonce = str::from_utf8(&first).unwrap().rsplit(',').next().unwrap();
        exchange.step(format!("{nonce}x,s=c2FsdA==,i={iterations}").as_bytes())
    };
    assert!(respond(1).is_err() && respond(i32::MAX).is_err());
    for server_final in ["", "v=AAAA"] {
        let Ok(ClientStep::Respond(_, exchange)) = respond(4096) else {
            panic!("the client did not respond");
        };
        assert!(exchange.step(server_final.as_bytes()).is_err());
    }
}

#[test]
fn unsupported_configurations_are_refused_by_name() {
    let oauth = "sasl.enabled.mechanisms=OAUTHBEARER";
    for (properties, named) in [
        (
            "listener.name.client.sasl.enabled.mechanisms=PLAIN,GSSAPI",
            "GSSAPI",
        ),
        (
            "listener.name.client.plain.sasl.server.callback.handler.class=com.example.Ldap",
            "com.example.Ldap",
        ),
        (
            "listener.name.client.scram-sha-256.sasl.jaas.config=com.example.Module required;",
            "com.example.Module",
        ),
        (
            "listener.name.client.plain.sasl.jaas.config=",
            "PlainLoginModule",
        ),
        (oauth, "unsigned tokens"),
        (
            &format!("{oauth}\nsasl.oauthbearer.jwks.endpoint.url=file:keys"),
            "sasl.oauthbearer.expected.audience",
        ),
    ] {
        let error = server(properties).unwrap_err().to_string();
        assert!(error.contains(named), "{error}");
    }
}
