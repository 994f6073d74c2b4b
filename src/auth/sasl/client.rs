//! The client side, for tools and for a broker's connections to other nodes.

use super::kerberos::{self, FirstToken, Initiator, InitiatorExchange, PendingToken};
use super::oauth::{self, TokenSource};
use super::scram::{self, Challenge, ClientFirst};
use super::settings::{JaasFile, Settings};
use super::{
    ConfigError, Mechanism, ScramCredential, ScramMechanism, constant_time_eq, random_bytes,
};
use crate::internal::lock;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A mechanism and the credentials for it. Clones share them.
#[derive(Clone)]
pub struct ClientConfig(Credentials);

#[derive(Clone)]
enum Credentials {
    Plain(Arc<Login>),
    Scram(ScramMechanism, Arc<Login>),
    OAuthBearer(Arc<TokenSource>),
    /// Each login needs [`ClientConfig::prepare`] first.
    Kerberos(Arc<Initiator>),
    /// For one login to one broker.
    KerberosToken(Arc<Mutex<Option<FirstToken>>>),
}

/// Whether GSSAPI may be chosen. The released API cannot name it, and so refuses it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kerberos {
    Allowed,
    Refused,
}

/// A login to one broker whose first token is being made by another thread.
pub struct Preparation(PendingToken);

impl Preparation {
    /// The configuration for that one login, or `None` if it is not ready within the timeout, which may be zero.
    pub fn take(&self, timeout: Duration) -> Option<Result<ClientConfig, kerberos::Error>> {
        let token = self.0.take(timeout)?;
        Some(
            token
                .map(|it| ClientConfig(Credentials::KerberosToken(Arc::new(Mutex::new(Some(it)))))),
        )
    }

    /// Like [`Preparation::take`], but gives up after the timeout.
    ///
    /// # Errors
    /// If there is no ticket.
    pub fn finish(&self, timeout: Duration) -> Result<ClientConfig, kerberos::Error> {
        self.take(timeout)
            .unwrap_or_else(|| Err(kerberos::Error::timed_out()))
    }
}

struct Login {
    user: String,
    password: String,
    is_token: bool,
    /// The latest PBKDF2 result: all brokers send the same salt for a user.
    salted: Mutex<Option<Salted>>,
}

struct Salted {
    salt: Vec<u8>,
    iterations: i32,
    password: Vec<u8>,
}

impl ClientConfig {
    /// Loads the `sasl.*` properties of a Java client, or librdkafka's `sasl.username` and `sasl.password`.
    ///
    /// # Errors
    /// If the mechanism or a class is not supported, or the credentials are missing or cannot be retrieved.
    pub fn from_properties(
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<ClientConfig, ConfigError> {
        ClientConfig::for_client(lookup, JaasFile::Read, Kerberos::Refused)
    }

    pub(crate) fn for_client(
        lookup: &dyn Fn(&str) -> Option<String>,
        jaas_file: JaasFile,
        kerberos: Kerberos,
    ) -> Result<ClientConfig, ConfigError> {
        let settings = Settings::client(lookup, jaas_file);
        let name = settings
            .get("sasl.mechanism")
            .or_else(|| settings.get("sasl.mechanisms"));
        let name = name.as_deref().unwrap_or(kerberos::NAME);
        ClientConfig::load("sasl.mechanism", name, &settings, kerberos)
    }

    /// Loads a broker's own login for a listener. `lookup` returns a broker property by its full name.
    ///
    /// # Errors
    /// As [`ClientConfig::from_properties`].
    pub fn for_broker(
        listener: &str,
        mechanism: &str,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<ClientConfig, ConfigError> {
        ClientConfig::for_node(listener, mechanism, lookup, Kerberos::Refused)
    }

    /// [`ClientConfig::for_broker`], with GSSAPI.
    #[doc(hidden)]
    pub fn for_broker_with_kerberos(
        listener: &str,
        mechanism: &str,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<ClientConfig, ConfigError> {
        ClientConfig::for_node(listener, mechanism, lookup, Kerberos::Allowed)
    }

    fn for_node(
        listener: &str,
        mechanism: &str,
        lookup: &dyn Fn(&str) -> Option<String>,
        kerberos: Kerberos,
    ) -> Result<ClientConfig, ConfigError> {
        let properties =
            "sasl.mechanism.inter.broker.protocol or sasl.mechanism.controller.protocol";
        let settings = Settings::listener(lookup, listener, Some(mechanism.trim()));
        ClientConfig::load(properties, mechanism.trim(), &settings, kerberos)
    }

    /// Exactly this user and password, whatever JAAS file the process has. `None` for a mechanism without passwords.
    pub fn with_password(mechanism: Mechanism, user: &str, password: &str) -> Option<ClientConfig> {
        let login = Arc::new(Login {
            user: user.to_owned(),
            password: password.to_owned(),
            is_token: false,
            salted: Mutex::new(None),
        });
        match mechanism {
            Mechanism::Plain => Some(ClientConfig(Credentials::Plain(login))),
            Mechanism::Scram(scram) => Some(ClientConfig(Credentials::Scram(scram, login))),
            Mechanism::OAuthBearer => None,
        }
    }

    /// `name` is the value of `property`.
    fn load(
        property: &str,
        name: &str,
        settings: &Settings<'_>,
        kerberos: Kerberos,
    ) -> Result<ClientConfig, ConfigError> {
        settings.require_built_in_login()?;
        settings.require_built_in(
            "sasl.client.callback.handler.class",
            &[
                "authenticator.SaslClientCallbackHandler",
                "kerberos.KerberosClientCallbackHandler",
                oauth::CLIENT_HANDLER,
            ],
        )?;
        if kerberos == Kerberos::Allowed && name.eq_ignore_ascii_case(kerberos::NAME) {
            let initiator = Initiator::load(settings).map_err(ConfigError)?;
            return Ok(ClientConfig(Credentials::Kerberos(initiator)));
        }
        let mechanism = Mechanism::parse(property, name)?;
        let login = || Login::load(mechanism, settings).map(Arc::new);
        Ok(ClientConfig(match mechanism {
            Mechanism::Plain => Credentials::Plain(login()?),
            Mechanism::Scram(scram) => Credentials::Scram(scram, login()?),
            Mechanism::OAuthBearer => {
                Credentials::OAuthBearer(Arc::new(TokenSource::load(settings)?))
            }
        }))
    }

    /// The mechanism in use.
    pub fn mechanism(&self) -> Mechanism {
        match self.0 {
            Credentials::Plain(_) => Mechanism::Plain,
            Credentials::Scram(scram, _) => Mechanism::Scram(scram),
            // Only the internal API loads GSSAPI, which is like OAUTHBEARER in that it has no password.
            Credentials::OAuthBearer(_)
            | Credentials::Kerberos(_)
            | Credentials::KerberosToken(_) => Mechanism::OAuthBearer,
        }
    }

    /// Unlike [`ClientConfig::mechanism`], it can tell GSSAPI.
    #[doc(hidden)]
    pub fn mechanism_name(&self) -> &'static str {
        match self.0 {
            Credentials::Kerberos(_) | Credentials::KerberosToken(_) => kerberos::NAME,
            _ => self.mechanism().name(),
        }
    }

    /// Begins what must precede a login to that host, without blocking. `None` if nothing must.
    #[doc(hidden)]
    pub fn prepare(&self, host: &str) -> Option<Preparation> {
        Some(Preparation(self.initiator()?.request_token(host)))
    }

    /// With GSSAPI, keeps tickets for these hosts at hand, so that a first login to them needs no KDC. It does not block.
    #[doc(hidden)]
    pub fn prefetch_tickets(&self, hosts: &[&str]) {
        if let Some(initiator) = self.initiator() {
            initiator.prefetch(hosts);
        }
    }

    /// The same login as a new process would have it, which gets its own Kerberos tickets.
    #[doc(hidden)]
    pub fn without_tickets(&self) -> Result<ClientConfig, String> {
        Ok(match self.initiator() {
            Some(shared) => {
                ClientConfig(Credentials::Kerberos(Arc::new(shared.without_tickets()?)))
            }
            None => self.clone(),
        })
    }

    /// Present if this is a login with GSSAPI.
    pub(super) fn initiator(&self) -> Option<&Initiator> {
        match &self.0 {
            Credentials::Kerberos(initiator) => Some(initiator),
            _ => None,
        }
    }

    /// Present while this login's Kerberos tickets cannot be renewed.
    #[doc(hidden)]
    pub fn renewal_failure(&self) -> Option<kerberos::RenewalFailure> {
        self.initiator()?.renewal_failure()
    }

    /// Logs in to the KDC, if this is a login from a keytab.
    #[doc(hidden)]
    pub fn verify(&self) -> Result<(), kerberos::Error> {
        self.initiator().map_or(Ok(()), Initiator::verify)
    }

    /// The user and a credential with which a server accepts this login, if it is a SCRAM password.
    #[doc(hidden)]
    pub fn scram_credential(&self) -> Option<(String, ScramMechanism, ScramCredential)> {
        match &self.0 {
            Credentials::Scram(scram, login) if !login.is_token => {
                let (salt, iterations) =
                    (random_bytes::<32>(), *ScramMechanism::ITERATIONS.start());
                let salted = scram.salted_password(&login.password, &salt, iterations);
                let credential = scram.credential(&salted, &salt, iterations);
                Some((login.user.clone(), *scram, credential))
            }
            _ => None,
        }
    }

    /// Starts an exchange and returns its first token.
    pub fn start(&self) -> (Vec<u8>, ClientExchange) {
        let (token, state) = match &self.0 {
            Credentials::Plain(login) => (
                format!("\0{}\0{}", login.user, login.password).into_bytes(),
                State::Outcome,
            ),
            Credentials::Scram(scram, login) => {
                let first = ClientFirst::new(&login.user, scram::new_nonce(), login.is_token);
                (
                    first.to_bytes(),
                    State::ScramChallenge(*scram, Arc::clone(login), Box::new(first)),
                )
            }
            Credentials::OAuthBearer(source) => (source.initial_response(), State::Outcome),
            Credentials::KerberosToken(token)
                if let Some((token, exchange)) = lock(token).take() =>
            {
                (token, State::KerberosOffer(exchange))
            }
            // The broker refuses a login that was not prepared.
            Credentials::Kerberos(_) | Credentials::KerberosToken(_) => {
                (Vec::new(), State::Outcome)
            }
        };
        (token, ClientExchange(state))
    }
}

impl fmt::Debug for ClientConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ClientConfig({})", self.mechanism_name())
    }
}

impl Login {
    fn load(mechanism: Mechanism, settings: &Settings<'_>) -> Result<Login, ConfigError> {
        let mut modules = settings.login_modules()?;
        // Java takes the name and password from any module; the mechanism's own comes first here.
        modules.sort_by_key(|module| !module.implements(mechanism));
        let from_jaas = modules.into_iter().find_map(|mut module| {
            let is_token = module
                .options
                .get("tokenauth")
                .is_some_and(|value| value.eq_ignore_ascii_case("true"));
            Some((
                module.options.remove("username")?,
                module.options.remove("password")?,
                is_token,
            ))
        });
        let (user, password, is_token) = from_jaas
            .or_else(|| Some((settings.get("sasl.username")?, settings.get("sasl.password")?, false)))
            .ok_or_else(|| {
                ConfigError(format!(
                    "logging in with {mechanism} needs a login module with username and password, in {}",
                    settings.login_locations()
                ))
            })?;
        Ok(Login {
            user,
            password,
            is_token,
            salted: Mutex::new(None),
        })
    }

    fn salted_password(&self, scram: ScramMechanism, salt: &[u8], iterations: i32) -> Vec<u8> {
        let mut cached = lock(&self.salted);
        cached.take_if(|cached| cached.salt != salt || cached.iterations != iterations);
        let salted = cached.get_or_insert_with(|| Salted {
            salt: salt.to_vec(),
            iterations,
            password: scram.salted_password(&self.password, salt, iterations),
        });
        salted.password.clone()
    }
}

/// An exchange that waits for the server's next token.
pub struct ClientExchange(State);

enum State {
    /// An empty token means success; any other is an error report.
    Outcome,
    ScramChallenge(ScramMechanism, Arc<Login>, Box<ClientFirst>),
    /// Holds the expected server-final-message.
    ScramFinal(Vec<u8>),
    KerberosOffer(InitiatorExchange),
}

/// What a client does after a token from the server.
pub enum ClientStep {
    /// Send this token.
    Respond(Vec<u8>, ClientExchange),
    /// The exchange has succeeded.
    Done,
}

impl ClientExchange {
    /// Evaluates the server's token.
    ///
    /// # Errors
    /// If the server reports an error or fails to prove that it has the user's credential.
    pub fn step(self, token: &[u8]) -> Result<ClientStep, String> {
        match self.0 {
            State::Outcome if token.is_empty() => Ok(ClientStep::Done),
            State::Outcome => {
                let report = String::from_utf8_lossy(token).replace(char::is_control, " ");
                Err(format!(
                    "the broker rejected the credentials: {report:.200}"
                ))
            }
            State::ScramChallenge(scram, login, first) => {
                let challenge = Challenge::parse(*first, token).ok_or("invalid SCRAM challenge")?;
                // Too few would make the proof cheap to crack, too many would stall this thread.
                if !ScramMechanism::ITERATIONS.contains(&challenge.iterations) {
                    return Err(format!(
                        "the SCRAM iteration count {} is out of range",
                        challenge.iterations
                    ));
                }
                let salted = login.salted_password(scram, &challenge.salt, challenge.iterations);
                let (proof, server_final) = challenge.prove(scram.hash(), &salted);
                Ok(ClientStep::Respond(
                    proof,
                    ClientExchange(State::ScramFinal(server_final)),
                ))
            }
            State::ScramFinal(expected) => {
                let verifier = token.split(|byte| *byte == b',').next().unwrap_or_default();
                if !constant_time_eq(verifier, &expected) {
                    return Err("the broker's SCRAM signature is invalid".to_owned());
                }
                Ok(ClientStep::Done)
            }
            State::KerberosOffer(exchange) => Ok(ClientStep::Respond(
                exchange.choose(token)?,
                ClientExchange(State::Outcome),
            )),
        }
    }

    /// The server has responded with an error.
    #[doc(hidden)]
    pub fn on_rejection(&self) {
        if let State::KerberosOffer(exchange) = &self.0 {
            exchange.on_rejection();
        }
    }
}

impl fmt::Debug for ClientExchange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ClientExchange")
    }
}
