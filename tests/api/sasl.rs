//! A broker with a SASL listener beside its plaintext one, and the requests that the SASL tests share.

use crate::broker::{BINARY, Broker, Directory, free_port};
use crate::client::Client;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use millstream::wire::*;
use millstream_auth::sasl::{ClientConfig, ScramMechanism};
use millstream_client::handshake::{Established, Handshake, HandshakeError, Step};
use std::io::Write;
use std::process::Command;
use std::time::{Duration, Instant};

/// The password of the PLAIN users `alice`, `bob` and `carol`.
pub const PASSWORD: &str = "correct-horse";
pub const TOKEN_KEY: &str = "delegation.token.secret.key=battery-staple";
pub const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

pub type Token = CreateDelegationTokenResponse<'static>;

pub struct Secured {
    pub broker: Broker,
    /// Of the SASL listener.
    pub port: u16,
    directory: Directory,
}

impl Secured {
    pub fn start(overrides: &[&str]) -> Secured {
        Secured::start_in(Directory::new(), overrides)
    }

    /// Kills the broker and starts it on the same data.
    pub fn restart(self, overrides: &[&str]) -> Secured {
        self.broker.kill();
        Secured::start_in(self.directory, overrides)
    }

    fn start_in(directory: Directory, overrides: &[&str]) -> Secured {
        let port = free_port();
        let users = ["alice", "bob", "carol"]
            .map(|user| format!("user_{user}='{PASSWORD}'"))
            .join(" ");
        let settings = [
            "num.shards=2",
            &format!("listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:{port}"),
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            &format!("listener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN_MODULE} {users};"),
            "connection.failed.authentication.delay.ms=0",
        ];
        let broker = Broker::start(&directory, &[&settings, overrides].concat());
        Secured {
            broker,
            port,
            directory,
        }
    }

    /// A connection that has not logged in.
    pub fn connect(&self) -> Client {
        Client::connect(self.port)
    }

    /// A connection of a PLAIN user.
    pub fn client(&self, user: &str) -> Client {
        self.log_in(&password("PLAIN", user, PASSWORD)).unwrap().0
    }

    pub fn log_in(&self, config: &ClientConfig) -> Result<(Client, Established), HandshakeError> {
        let mut client = self.connect();
        let established = drive(&mut client, Handshake::start("tests", Some(config))?)?;
        Ok((client, established))
    }

    /// Sets or deletes a dynamic setting of broker 1. The error is the broker's message.
    pub fn alter(&self, name: &str, value: Option<&str>) -> Result<(), String> {
        let mut command = Command::new(BINARY);
        command.args(["configs", "alter", "broker", "1", "--bootstrap-server"]);
        command.arg(format!("127.0.0.1:{}", self.broker.port()));
        match value {
            Some(value) => command.args(["--set", &format!("{name}={value}")]),
            None => command.args(["--delete", name]),
        };
        let output = command.output().unwrap();
        let error = || String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(()).ok_or_else(error)
    }

    pub fn expect_log(&self, text: &str) {
        wait_until(text, || self.broker.said().contains(text));
    }
}

pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Runs a handshake to its end.
pub fn drive(
    client: &mut Client,
    (mut handshake, mut request): (Handshake, bytes::Bytes),
) -> Result<Established, HandshakeError> {
    loop {
        client.stream.write_all(&request).unwrap();
        match handshake.handle_response(&client.frame().expect("a response"))? {
            Step::Send(next) => request = next,
            Step::Done(established) => return Ok(established),
        }
    }
}

pub fn password(mechanism: &str, user: &str, password: &str) -> ClientConfig {
    client_config(
        mechanism,
        &format!("username='{user}' password='{password}'"),
    )
}

pub fn token_login(token: &Token) -> ClientConfig {
    let (id, hmac) = (&token.token_id, BASE64.encode(&token.hmac));
    client_config(
        "SCRAM-SHA-256",
        &format!("username='{id}' password='{hmac}' tokenauth=true"),
    )
}

fn client_config(mechanism: &str, options: &str) -> ClientConfig {
    let lookup = |key: &str| match key {
        "sasl.mechanism" => Some(mechanism.to_owned()),
        "sasl.jaas.config" => Some(format!("{PLAIN_MODULE} {options};")),
        _ => None,
    };
    ClientConfig::from_properties(&lookup).unwrap()
}

pub fn upsertion(
    user: &'static str,
    scram: ScramMechanism,
    password: &str,
) -> ScramCredentialUpsertion<'static> {
    ScramCredentialUpsertion {
        name: user.into(),
        mechanism: scram.id(),
        iterations: 4096,
        salt: b"salt".to_vec().into(),
        salted_password: scram.salted_password(password, b"salt", 4096).into(),
    }
}

pub fn users(names: &[&'static str]) -> Vec<TokenPrincipal<'static>> {
    let user = |name: &&'static str| TokenPrincipal {
        principal_type: "User".into(),
        principal_name: (*name).into(),
    };
    names.iter().map(user).collect()
}

impl Client {
    /// Whether a Metadata request gets a response; if not, the broker has closed the connection.
    pub fn is_served(&mut self) -> bool {
        self.send(9, &MetadataRequest::default());
        self.frame().is_some()
    }

    pub fn sasl_handshake(
        &mut self,
        version: i16,
        mechanism: &str,
    ) -> SaslHandshakeResponse<'static> {
        self.call(
            version,
            &SaslHandshakeRequest {
                mechanism: mechanism.into(),
            },
        )
    }

    pub fn sasl_authenticate(
        &mut self,
        version: i16,
        token: &str,
    ) -> SaslAuthenticateResponse<'static> {
        self.call(
            version,
            &SaslAuthenticateRequest {
                auth_bytes: token.as_bytes().into(),
            },
        )
    }

    pub fn set_scram_password(
        &mut self,
        user: &'static str,
        scram: ScramMechanism,
        password: &str,
    ) {
        let request = AlterUserScramCredentialsRequest {
            upsertions: vec![upsertion(user, scram, password)],
            deletions: Vec::new(),
        };
        let response: AlterUserScramCredentialsResponse = self.call(0, &request);
        assert_eq!(response.results[0].error_code, ErrorCode::NONE);
    }

    pub fn create_token(&mut self, renewers: &[&'static str], max_lifetime_ms: i64) -> Token {
        self.call(
            3,
            &CreateDelegationTokenRequest {
                renewers: users(renewers),
                max_lifetime_ms,
                ..Default::default()
            },
        )
    }

    pub fn renew_token(
        &mut self,
        hmac: &[u8],
        renew_period_ms: i64,
    ) -> RenewDelegationTokenResponse {
        self.call(
            2,
            &RenewDelegationTokenRequest {
                hmac: hmac.into(),
                renew_period_ms,
            },
        )
    }

    pub fn expire_token(
        &mut self,
        hmac: &[u8],
        expiry_time_period_ms: i64,
    ) -> ExpireDelegationTokenResponse {
        self.call(
            2,
            &ExpireDelegationTokenRequest {
                hmac: hmac.into(),
                expiry_time_period_ms,
            },
        )
    }

    pub fn describe_tokens(
        &mut self,
        owners: Option<&[&'static str]>,
    ) -> DescribeDelegationTokenResponse<'static> {
        self.call(
            3,
            &DescribeDelegationTokenRequest {
                owners: owners.map(users),
            },
        )
    }
}
