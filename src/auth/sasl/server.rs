//! The server side: the mechanisms enabled on a listener, and one client's exchange.

use super::delegation::TokenCredentials;
use super::kerberos::{self, Acceptor};
use super::oauth::{self, Validator};
use super::plain::Accounts;
use super::scram::{self, Challenge, ClientFirst};
use super::settings::Settings;
use super::{
    ClientConfig, ConfigError, Mechanism, ScramCredential, ScramMechanism, TokenKey, random_bytes,
};
use crate::internal::lock;
use std::fmt;
use std::sync::{Arc, LazyLock, Mutex};

/// The credentials in the cluster's metadata.
pub trait CredentialStore {
    /// The user's credential for that mechanism.
    fn scram_credential(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential>;
    /// The owner of a delegation token.
    fn token_owner(&self, token_id: &str) -> Option<TokenOwner>;
}

/// The user that a delegation token authenticates as.
pub struct TokenOwner {
    /// The user name, without `User:`.
    pub user: String,
    /// When the token expires, in Unix milliseconds.
    pub expires_ms: i64,
}

/// The result of a successful exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authenticated {
    /// The user name, without `User:`.
    pub user: String,
    /// The delegation token that the client presented.
    pub token_id: Option<String>,
    /// The positive time after which the client must re-authenticate (KIP-368).
    pub session_lifetime_ms: Option<i64>,
}

impl Authenticated {
    pub(super) fn user(user: &str) -> Authenticated {
        Authenticated {
            user: user.to_owned(),
            token_id: None,
            session_lifetime_ms: None,
        }
    }
}

/// Why an exchange failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// One line for the server's log. It may say whether the user exists, so it must not reach the client.
    pub cause: String,
    /// Kafka's message to the client, if it has a more specific one than "invalid credentials".
    pub message: Option<String>,
}

impl Rejection {
    pub(super) fn new(cause: impl Into<String>) -> Rejection {
        Rejection {
            cause: cause.into(),
            message: None,
        }
    }

    pub(super) fn malformed() -> Rejection {
        Rejection::new("malformed SASL message")
    }

    pub(super) fn of_user(user: &str, cause: &str) -> Rejection {
        Rejection::new(format!("user {}: {cause}", quote(user)))
    }

    pub(super) fn impersonation(user: &str) -> Rejection {
        Rejection::of_user(user, "the authorization id names another user")
            .with_message("Authentication failed: Client requested an authorization id that is different from username")
    }

    pub(super) fn with_message(self, message: impl Into<String>) -> Rejection {
        Rejection {
            message: Some(message.into()),
            ..self
        }
    }
}

/// Shortens and escapes a client's text for the log.
pub(super) fn quote(text: &str) -> String {
    format!("{:?}", &text[..text.floor_char_boundary(128)])
}

/// The SASL configuration of one listener. Clones share it, so a replacement also applies to re-authentications.
#[derive(Clone)]
pub struct ServerConfig(Arc<Mutex<Arc<Mechanisms>>>);

#[derive(Default)]
struct Mechanisms {
    /// In the order of `sasl.enabled.mechanisms`, with GSSAPI.
    names: Vec<&'static str>,
    enabled: Vec<Arc<Enabled>>,
    kerberos: Option<Arc<Acceptor>>,
}

const HANDLER: &str = "sasl.server.callback.handler.class";

struct Enabled {
    mechanism: Mechanism,
    session_lifetime_ms_max: Option<i64>,
    verifier: Verifier,
}

enum Verifier {
    Plain(Accounts),
    Scram(Arc<ScramVerifier>),
    OAuthBearer(Arc<Validator>),
}

impl ServerConfig {
    /// Loads a listener's configuration. `lookup` returns a broker property by its full name.
    ///
    /// # Errors
    /// If a mechanism or class is not supported, or the JAAS configuration or the JWKS cannot be read.
    pub fn load(
        listener: &str,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<ServerConfig, ConfigError> {
        ServerConfig::load_with(listener, lookup, &|settings| {
            Validator::load(settings).map(Arc::new)
        })
    }

    /// Loads the changed properties of a running listener. OAUTHBEARER keeps its validator, so the identity provider is
    /// not contacted.
    ///
    /// # Errors
    /// As [`ServerConfig::load`], or if OAUTHBEARER would be enabled or disabled.
    #[doc(hidden)]
    pub fn successor(
        &self,
        listener: &str,
        lookup: &dyn Fn(&str) -> Option<String>,
    ) -> Result<ServerConfig, ConfigError> {
        let fixed = || ConfigError("enabling or disabling OAUTHBEARER needs a restart".into());
        let validator = self.validator();
        let next =
            ServerConfig::load_with(listener, lookup, &|_| validator.clone().ok_or_else(fixed))?;
        if validator.is_some() && next.validator().is_none() {
            return Err(fixed());
        }
        Ok(next)
    }

    /// Makes this configuration and its clones start their exchanges as `next` does.
    #[doc(hidden)]
    pub fn replace(&self, next: &ServerConfig) {
        let mechanisms = next.current();
        *lock(&self.0) = mechanisms;
    }

    fn load_with(
        listener: &str,
        lookup: &dyn Fn(&str) -> Option<String>,
        validator: LoadValidator<'_>,
    ) -> Result<ServerConfig, ConfigError> {
        const PROPERTY: &str = "sasl.enabled.mechanisms";
        let names = Settings::listener(lookup, listener, None).list(PROPERTY);
        if names.is_empty() {
            return Err(ConfigError(format!("{PROPERTY} names no mechanism")));
        }
        let mut all = Mechanisms::default();
        for name in names {
            if all.names.iter().any(|it| it.eq_ignore_ascii_case(&name)) {
                continue;
            }
            let settings = Settings::listener(lookup, listener, Some(&name));
            if name.eq_ignore_ascii_case(kerberos::NAME) {
                settings.require_built_in_login()?;
                settings.require_built_in(HANDLER, &["authenticator.SaslServerCallbackHandler"])?;
                let acceptor = Acceptor::load(&settings)
                    .map_err(|cause| ConfigError(format!("{PROPERTY} has GSSAPI: {cause}")))?;
                all.kerberos = Some(Arc::new(acceptor));
                all.names.push(kerberos::NAME);
            } else {
                let mechanism = Mechanism::parse(PROPERTY, &name)?;
                (all.enabled).push(Arc::new(Enabled::load(mechanism, &settings, validator)?));
                all.names.push(mechanism.name());
            }
        }
        Ok(ServerConfig(Arc::new(Mutex::new(Arc::new(all)))))
    }

    /// The enabled mechanisms, without GSSAPI.
    pub fn mechanisms(&self) -> impl Iterator<Item = Mechanism> {
        self.enabled().into_iter().map(|enabled| enabled.mechanism)
    }

    /// The names of all enabled mechanisms.
    #[doc(hidden)]
    pub fn mechanism_names(&self) -> Vec<&'static str> {
        self.current().names.clone()
    }

    /// Present if GSSAPI is enabled.
    #[doc(hidden)]
    pub fn acceptor(&self) -> Option<Arc<Acceptor>> {
        self.current().kerberos.clone()
    }

    /// Whether the client is known to be rejected: its mechanism is disabled, PLAIN lacks its account, or no rule maps
    /// its Kerberos principal.
    #[doc(hidden)]
    pub fn rejects(&self, client: &ClientConfig) -> bool {
        if let (Some(_), Some(initiator)) = (self.acceptor(), client.initiator()) {
            return initiator.principal().is_some() && self.kerberos_user(client).is_none();
        }
        let Some(exchange) = self.start(client.mechanism_name()) else {
            return !self.mechanism_names().contains(&client.mechanism_name());
        };
        match &exchange.enabled.verifier {
            Verifier::Plain(accounts) => accounts.authenticate(&client.start().0).is_err(),
            Verifier::Scram(_) | Verifier::OAuthBearer(_) => false,
        }
    }

    /// Whether the PLAIN account, the SCRAM credential or the delegation token of an earlier login is gone. One with a new
    /// password is not.
    #[doc(hidden)]
    pub fn has_revoked(
        &self,
        mechanism: &str,
        login: &Authenticated,
        store: &dyn CredentialStore,
    ) -> bool {
        let has_account = |enabled: &Arc<Enabled>| matches!(&enabled.verifier, Verifier::Plain(accounts) if accounts.contains(&login.user));
        let mechanism = Mechanism::ALL.into_iter().find(|it| it.name() == mechanism);
        match (mechanism, &login.token_id) {
            (_, Some(id)) => store.token_owner(id).is_none(),
            (Some(Mechanism::Plain), None) => !self.current().enabled.iter().any(has_account),
            (Some(Mechanism::Scram(scram)), None) => {
                store.scram_credential(&login.user, scram).is_none()
            }
            (Some(Mechanism::OAuthBearer) | None, None) => false,
        }
    }

    /// The user as whom a client with GSSAPI and a known principal would log in.
    #[doc(hidden)]
    pub fn kerberos_user(&self, client: &ClientConfig) -> Option<String> {
        self.acceptor()?.map(client.initiator()?.principal()?)
    }

    /// Starts an exchange, if the mechanism is enabled.
    pub fn start(&self, mechanism: &str) -> Option<ServerExchange> {
        let mut all = self.enabled().into_iter();
        Some(ServerExchange {
            enabled: all.find(|enabled| enabled.mechanism.name() == mechanism)?,
            state: State::First,
        })
    }

    fn enabled(&self) -> Vec<Arc<Enabled>> {
        self.current().enabled.clone()
    }

    fn current(&self) -> Arc<Mechanisms> {
        lock(&self.0).clone()
    }

    fn validator(&self) -> Option<Arc<Validator>> {
        self.enabled()
            .iter()
            .find_map(|enabled| match &enabled.verifier {
                Verifier::OAuthBearer(validator) => Some(validator.clone()),
                Verifier::Plain(_) | Verifier::Scram(_) => None,
            })
    }
}

type LoadValidator<'a> = &'a dyn Fn(&Settings<'_>) -> Result<Arc<Validator>, ConfigError>;

impl fmt::Debug for ServerConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.mechanisms()).finish()
    }
}

impl Enabled {
    fn load(
        mechanism: Mechanism,
        settings: &Settings<'_>,
        validator: LoadValidator<'_>,
    ) -> Result<Enabled, ConfigError> {
        settings.require_built_in_login()?;
        let verifier = match mechanism {
            Mechanism::Plain => {
                settings
                    .require_built_in(HANDLER, &["plain.internals.PlainServerCallbackHandler"])?;
                Verifier::Plain(Accounts::load(settings)?)
            }
            Mechanism::Scram(mechanism) => {
                settings
                    .require_built_in(HANDLER, &["scram.internals.ScramServerCallbackHandler"])?;
                // SCRAM needs no module, but a foreign one must be refused.
                settings.login_modules()?;
                let key = settings
                    .get("delegation.token.secret.key")
                    .and_then(|secret| TokenKey::new(&secret));
                let tokens = key.map(|key| TokenCredentials::new(key, mechanism));
                Verifier::Scram(Arc::new(ScramVerifier { mechanism, tokens }))
            }
            Mechanism::OAuthBearer => {
                settings.require_built_in(HANDLER, oauth::SERVER_HANDLERS)?;
                Verifier::OAuthBearer(validator(settings)?)
            }
        };
        Ok(Enabled {
            mechanism,
            session_lifetime_ms_max: settings.session_lifetime_ms_max()?,
            verifier,
        })
    }
}

/// An exchange that waits for the client's next token.
pub struct ServerExchange {
    enabled: Arc<Enabled>,
    state: State,
}

enum State {
    First,
    ScramFinal(Arc<ScramVerifier>, Box<Challenge>),
    /// OAUTHBEARER sends its error as a challenge and fails when the client has acknowledged it.
    Rejected(Rejection),
}

/// The server's next token and the state after it.
pub enum ServerStep {
    /// The client must respond.
    Challenge(Vec<u8>, ServerExchange),
    /// The exchange has succeeded.
    Done(Vec<u8>, Authenticated),
}

impl ServerExchange {
    /// The mechanism in use.
    pub fn mechanism(&self) -> Mechanism {
        self.enabled.mechanism
    }

    /// The error that the next step will return, if that is already certain. Clients need not take that step.
    pub fn rejection(&self) -> Option<&Rejection> {
        match &self.state {
            State::Rejected(rejection) => Some(rejection),
            State::First | State::ScramFinal(..) => None,
        }
    }

    /// Evaluates the client's token at the Unix time `now_ms`.
    ///
    /// # Errors
    /// If the token is malformed or the credentials are invalid.
    pub fn step(
        self,
        token: &[u8],
        store: &dyn CredentialStore,
        now_ms: i64,
    ) -> Result<ServerStep, Rejection> {
        let ServerExchange { enabled, state } = self;
        let challenge = |message: &str, state| {
            Ok(ServerStep::Challenge(
                message.into(),
                ServerExchange {
                    enabled: Arc::clone(&enabled),
                    state,
                },
            ))
        };
        let (response, mut authenticated) = match (state, &enabled.verifier) {
            (State::Rejected(rejection), _) => return Err(rejection),
            (State::First, Verifier::Plain(accounts)) => {
                (Vec::new(), accounts.authenticate(token)?)
            }
            (State::First, Verifier::Scram(verifier)) => {
                let issued = verifier.challenge(token, store)?;
                let message = issued.server_first.clone();
                return challenge(
                    &message,
                    State::ScramFinal(Arc::clone(verifier), Box::new(issued)),
                );
            }
            (State::ScramFinal(verifier, issued), _) => {
                verifier.verify(&issued, token, store, now_ms)?
            }
            (State::First, Verifier::OAuthBearer(validator)) => {
                let (authorization_id, jwt) =
                    oauth::parse_initial_response(token).ok_or_else(Rejection::malformed)?;
                match validator.validate(jwt, now_ms) {
                    Ok(valid)
                        if authorization_id
                            .as_ref()
                            .is_some_and(|id| *id != valid.user) =>
                    {
                        return Err(Rejection::impersonation(&valid.user));
                    }
                    Ok(valid) => (Vec::new(), valid),
                    Err(cause) => {
                        let rejection = Rejection::new(cause).with_message(oauth::INVALID_TOKEN);
                        return challenge(oauth::INVALID_TOKEN, State::Rejected(rejection));
                    }
                }
            }
        };
        let limits = [
            authenticated.session_lifetime_ms,
            enabled.session_lifetime_ms_max,
        ];
        authenticated.session_lifetime_ms = limits.into_iter().flatten().min();
        Ok(ServerStep::Done(response, authenticated))
    }
}

impl fmt::Debug for ServerExchange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ServerExchange({})", self.mechanism())
    }
}

struct ScramVerifier {
    mechanism: ScramMechanism,
    /// `None` if delegation tokens are disabled.
    tokens: Option<TokenCredentials>,
}

impl ScramVerifier {
    /// Challenges unknown users too, so that they fail at the same step as a wrong password.
    fn challenge(
        &self,
        message: &[u8],
        store: &dyn CredentialStore,
    ) -> Result<Challenge, Rejection> {
        static SALT_KEY: LazyLock<[u8; 32]> = LazyLock::new(random_bytes);
        let first = ClientFirst::parse(message).ok_or_else(Rejection::malformed)?;
        if first
            .authorization_id
            .as_ref()
            .is_some_and(|id| *id != first.user)
        {
            return Err(Rejection::impersonation(&first.user));
        }
        // Tokens and unknown users get a salt that is stable per name, and unrelated between the two.
        let name = format!("{}:{}", first.is_token, first.user);
        let derived_salt = self.mechanism.hash().hmac(&*SALT_KEY, name.as_bytes())[..32].to_vec();
        let (salt, iterations) = match store.scram_credential(&first.user, self.mechanism) {
            Some(credential) if !first.is_token => (credential.salt, credential.iterations),
            _ => (derived_salt, *ScramMechanism::ITERATIONS.start()),
        };
        Ok(Challenge::new(first, &scram::new_nonce(), salt, iterations))
    }

    /// Looks the credential up again, because it may have been revoked since the challenge.
    fn verify(
        &self,
        challenge: &Challenge,
        message: &[u8],
        store: &dyn CredentialStore,
        now_ms: i64,
    ) -> Result<(Vec<u8>, Authenticated), Rejection> {
        let name = &challenge.client_first.user;
        let reject = |cause| Rejection::of_user(name, cause);
        let (credential, authenticated) = if challenge.client_first.is_token {
            let tokens = self
                .tokens
                .as_ref()
                .ok_or_else(|| reject("delegation.token.secret.key is not set"))?;
            let owner = store
                .token_owner(name)
                .ok_or_else(|| reject("unknown delegation token"))?;
            if owner.expires_ms <= now_ms {
                return Err(reject("the delegation token has expired"));
            }
            let authenticated = Authenticated {
                user: owner.user,
                token_id: Some(name.clone()),
                session_lifetime_ms: Some(owner.expires_ms.saturating_sub(now_ms)),
            };
            (tokens.get(name, &challenge.salt), authenticated)
        } else {
            let credential = store
                .scram_credential(name, self.mechanism)
                .ok_or_else(|| reject("unknown user"))?;
            (credential, Authenticated::user(name))
        };
        if credential.iterations < *ScramMechanism::ITERATIONS.start() {
            return Err(reject("the stored credential has too few iterations"));
        }
        let response = challenge
            .verify(self.mechanism.hash(), &credential, message)
            .map_err(reject)?;
        Ok((response, authenticated))
    }
}
