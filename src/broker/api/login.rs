//! The SASL phases of a connection.
//!
//! ```text
//! Connected --SaslHandshake--> Exchanging --tokens--> Authenticated
//!                                   ^------SaslHandshake------'        if the session expires (KIP-368)
//! ```
//!
//! A transition takes the phase out of the session and leaves `Failed`, from which nothing leads on. Requests reach
//! the fast paths and the other handlers only while [`Login::is_valid`]; otherwise [`intercept`] gets them.

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use super::{Session, api_versions, table};
use crate::config::{InitialUsers, ListenerRole};
use crate::io::Pieces;
use crate::mail::{Answer, Ask};
use crate::metadata::Image;
use crate::net::Reply;
use crate::security::{AUDIT, Principal};
use crate::types::Now;
use crate::wire::{ApiKey, ApiVersionsResponse, ErrorCode};
use bytes::Bytes;
use millstream_auth::internal::kerberos;
use millstream_auth::sasl::{
    Authenticated, CredentialStore, Rejection, ScramCredential, ScramMechanism, ServerConfig,
    ServerExchange, ServerStep, TokenOwner,
};

const NEVER_US: u64 = u64::MAX;

/// The authentication state of a connection.
#[derive(Debug)]
pub(super) struct Login {
    /// Requests are served before this monotonic time. It is 0 in every phase but `Authenticated`.
    valid_until_us: u64,
    /// `None` on a listener without SASL.
    sasl: Option<Box<Sasl>>,
}

#[derive(Debug)]
struct Sasl {
    config: ServerConfig,
    phase: Phase,
    /// The mechanism of the first successful login, which a re-authentication must keep.
    established: Option<&'static str>,
    /// The result of the latest successful login.
    authenticated: Option<Authenticated>,
    /// The client sent SaslHandshake v0, after which tokens are frames without a header.
    has_bare_tokens: bool,
    is_failure_reported: bool,
}

#[derive(Debug, Default)]
enum Phase {
    Connected,
    Exchanging(Exchange),
    Authenticated,
    #[default]
    Failed,
}

#[derive(Debug)]
enum Exchange {
    Inline(ServerExchange),
    Kerberos(kerberos::Exchange),
}

/// A SASL request that is answered with an error.
pub(super) struct LoginError {
    pub(super) code: ErrorCode,
    /// For the client.
    pub(super) message: String,
    /// For the log. `None` if the request was only superfluous, and the connection stays usable.
    cause: Option<String>,
    /// The connection is closed without a response, so that the client tries again.
    is_silent: bool,
}

/// The server's part of one round of the exchange.
pub(super) struct Round {
    /// `None` in the last round of a mechanism that ends with the client's token.
    pub(super) token: Option<Vec<u8>>,
    /// 0 before the last round, and if the session does not expire.
    pub(super) session_lifetime_ms: i64,
}

impl Login {
    pub(super) const NOT_REQUIRED: Login = Login {
        valid_until_us: NEVER_US,
        sasl: None,
    };

    /// Whether requests may be served.
    #[inline]
    pub(super) fn is_valid(&self, now: Now) -> bool {
        now.monotonic_us < self.valid_until_us
    }

    /// Whether the listener uses SASL.
    pub(super) fn is_required(&self) -> bool {
        self.sasl.is_some()
    }

    /// The mechanisms enabled on the listener.
    pub(super) fn mechanisms(&self) -> impl Iterator<Item = &'static str> {
        self.sasl
            .iter()
            .flat_map(|sasl| sasl.config.mechanism_names())
    }

    /// Starts an exchange.
    pub(super) fn select_mechanism(
        &mut self,
        name: &str,
        has_bare_tokens: bool,
    ) -> Result<(), LoginError> {
        let Some(sasl) = self
            .sasl
            .as_mut()
            .filter(|_| self.valid_until_us != NEVER_US)
        else {
            return Err(LoginError::superfluous(ApiKey::SASL_HANDSHAKE));
        };
        self.valid_until_us = 0;
        let (Phase::Connected | Phase::Authenticated) = std::mem::take(&mut sasl.phase) else {
            return Err(LoginError::fatal(
                ErrorCode::ILLEGAL_SASL_STATE,
                "SaslHandshake during an exchange".into(),
            ));
        };
        let exchange = match name {
            kerberos::NAME => sasl
                .config
                .acceptor()
                .map(|it| Exchange::Kerberos(it.start())),
            _ => sasl.config.start(name).map(Exchange::Inline),
        };
        let exchange = exchange.ok_or_else(|| {
            let name = &name[..name.floor_char_boundary(32)];
            let cause = format!("the mechanism {name:?} is not in sasl.enabled.mechanisms");
            LoginError::fatal(ErrorCode::UNSUPPORTED_SASL_MECHANISM, cause)
        })?;
        sasl.phase = Phase::Exchanging(exchange);
        sasl.has_bare_tokens = has_bare_tokens;
        Ok(())
    }

    /// Takes the exchange out for a step.
    fn take_exchange(&mut self) -> Result<Exchange, LoginError> {
        let sasl = self.sasl.as_mut();
        let Some(sasl) = sasl.filter(|sasl| !matches!(sasl.phase, Phase::Authenticated)) else {
            return Err(LoginError::superfluous(ApiKey::SASL_AUTHENTICATE));
        };
        let Phase::Exchanging(exchange) = std::mem::take(&mut sasl.phase) else {
            return Err(LoginError::fatal(
                ErrorCode::ILLEGAL_SASL_STATE,
                "SaslAuthenticate before SaslHandshake".into(),
            ));
        };
        let mechanism = match &exchange {
            Exchange::Inline(exchange) => exchange.mechanism().name(),
            Exchange::Kerberos(_) => kerberos::NAME,
        };
        match sasl
            .established
            .filter(|established| *established != mechanism)
        {
            None => Ok(exchange),
            Some(established) => Err(LoginError::failed(format!(
                "Cannot change the mechanism during re-authentication from {established} to {mechanism}"
            ))),
        }
    }

    /// Puts the exchange back after a step that was not its last.
    fn challenge(&mut self, token: Vec<u8>, exchange: Exchange) -> Round {
        if let Some(sasl) = &mut self.sasl {
            sasl.phase = Phase::Exchanging(exchange);
        }
        Round {
            token: Some(token),
            session_lifetime_ms: 0,
        }
    }

    fn rejected(&self, mechanism: &str, rejection: Rejection) -> LoginError {
        let is_repeated = self
            .sasl
            .as_ref()
            .is_some_and(|sasl| sasl.established.is_some());
        let stage = if is_repeated {
            "re-authentication"
        } else {
            "authentication"
        };
        let message = rejection.message.unwrap_or_else(|| {
            format!("Authentication failed during {stage} due to invalid credentials with SASL mechanism {mechanism}")
        });
        LoginError {
            message,
            ..LoginError::failed(format!("{mechanism}: {}", rejection.cause))
        }
    }
}

impl Session {
    /// Makes a new connection log in before it is served.
    pub fn require_sasl(&mut self, config: ServerConfig) {
        let sasl = Sasl {
            config,
            phase: Phase::Connected,
            established: None,
            authenticated: None,
            has_bare_tokens: false,
            is_failure_reported: false,
        };
        self.login = Login {
            valid_until_us: 0,
            sasl: Some(Box::new(sasl)),
        };
    }

    /// Whether the credential with which the client has logged in has been removed.
    pub(crate) fn is_revoked(&self, image: &Image) -> bool {
        let Some(sasl) = &self.login.sasl else {
            return false;
        };
        let login = sasl.established.zip(sasl.authenticated.as_ref());
        login.is_some_and(|(mechanism, login)| {
            (sasl.config).has_revoked(mechanism, login, &credentials_in(image))
        })
    }

    /// Whether the client has completed its first SASL login, or needs none.
    pub fn is_authenticated(&self) -> bool {
        self.login
            .sasl
            .as_ref()
            .is_none_or(|sasl| sasl.established.is_some())
    }
}

/// Handles a frame from a connection without a valid session. No quota applies, because the user is not known.
#[cold]
pub(super) fn intercept(context: &mut Context<'_>, frame: Pieces) -> Progress {
    let phase = context
        .session
        .login
        .sasl
        .as_ref()
        .map(|sasl| (&sasl.phase, sasl.has_bare_tokens));
    let (is_connected, has_expired) = match phase {
        None | Some((Phase::Failed, _)) => return Progress::Disconnect(FAILED.into()),
        Some((Phase::Exchanging(_), true)) => return bare_token(context, &frame.to_vec()),
        Some((phase, _)) => (
            matches!(phase, Phase::Connected),
            matches!(phase, Phase::Authenticated),
        ),
    };
    // The decoding error is not logged: the frame may be a password.
    let Ok(head) = super::request::head(context, &frame) else {
        return fail(
            context,
            "the client did not send a Kafka request",
            Reply::default(),
        );
    };
    if has_expired && head.key != ApiKey::SASL_HANDSHAKE {
        context.metrics.authentications.expired += 1;
        let principal = context.session.principal().as_str();
        return Progress::Disconnect(format!(
            "the SASL session of {principal:?} expired without re-authentication"
        ));
    }
    let api = table::find(context, head.key).filter(|api| api.allowed_before_login);
    match api {
        Some(api) if api.key == ApiKey::API_VERSIONS && !is_connected => {
            let is_known = (api.parsed_from..=api.advertised.1).contains(&head.version);
            let version = if is_known { head.version } else { 0 };
            let error = LoginError::fatal(
                ErrorCode::ILLEGAL_SASL_STATE,
                "ApiVersions during an exchange".into(),
            );
            let response = Head { version, ..head }.reply(&ApiVersionsResponse {
                error_code: error.code,
                ..Default::default()
            });
            error.respond(context, response)
        }
        Some(api) if (api.parsed_from..=api.advertised.1).contains(&head.version) => {
            api.take(context, &head, frame)
        }
        Some(api) if api.key == ApiKey::API_VERSIONS => {
            api_versions::unsupported(&Head { version: 0, ..head })
        }
        Some(_) => head.not_served(),
        None => {
            let cause = format!(
                "{} request before the SASL login; check the client's security.protocol",
                head.key.name()
            );
            fail(context, &cause, Reply::default())
        }
    }
}

/// Bare tokens cannot carry an error, so a failure only closes the connection.
fn bare_token(context: &mut Context<'_>, token: &[u8]) -> Progress {
    evaluate(context, token, |context, round| match round {
        Ok(Round { token: None, .. }) => Progress::NoReply,
        Ok(Round {
            token: Some(token), ..
        }) => {
            let size = (token.len() as u32).to_be_bytes();
            Progress::Reply(Bytes::from([&size[..], &token].concat()).into())
        }
        Err(error) => error.respond(context, Progress::NoReply),
    })
}

/// Passes the client's token to the exchange, sets the principal when that succeeds, and calls `respond`. A token of
/// GSSAPI is evaluated off the shard.
pub(super) fn evaluate(
    context: &mut Context<'_>,
    token: &[u8],
    respond: impl FnOnce(&mut Context<'_>, Result<Round, LoginError>) -> Progress + Send + 'static,
) -> Progress {
    let round = match context.session.login.take_exchange() {
        Ok(Exchange::Inline(exchange)) => step(context, exchange, token),
        Ok(Exchange::Kerberos(exchange)) => {
            match exchange.admit(token, context.session.peer.to_canonical()) {
                Ok(step) => {
                    let own_shard = context.session.request.shard;
                    (context.asks.asks).push((own_shard, Ask::Kerberos(Box::new(step))));
                    return Progress::Wait(Pending::boxed(|context, answer| {
                        let Answer::Kerberos(outcome) = answer else {
                            unreachable!("a token is not answered with {answer:?}")
                        };
                        let round = end_kerberos_step(context, *outcome);
                        respond(context, round)
                    }));
                }
                Err(failure) => end_kerberos_step(context, Err(failure)),
            }
        }
        Err(error) => Err(error),
    };
    respond(context, round)
}

fn step(
    context: &mut Context<'_>,
    exchange: ServerExchange,
    token: &[u8],
) -> Result<Round, LoginError> {
    let credentials = Credentials {
        image: context.image,
        initial_users: context.config.initial_users().filter(|_| {
            let listener = context.config.listener(context.session.listener);
            listener.role == ListenerRole::Controller
                && (context.image.is_stale() || context.image.metadata_version() == 0)
        }),
    };
    let mechanism = exchange.mechanism().name();
    let step = exchange.step(token, &credentials, context.now.wall.0);
    match step.map_err(|rejection| context.session.login.rejected(mechanism, rejection))? {
        ServerStep::Done(token, authenticated) => {
            establish(context, mechanism, Some(token), &authenticated)
        }
        ServerStep::Challenge(token, exchange) => {
            if let Some(rejection) = exchange.rejection() {
                report_failure(context, &format!("{mechanism}: {}", rejection.cause));
            }
            Ok(context
                .session
                .login
                .challenge(token, Exchange::Inline(exchange)))
        }
    }
}

fn end_kerberos_step(
    context: &mut Context<'_>,
    outcome: Result<kerberos::Outcome, kerberos::Failure>,
) -> Result<Round, LoginError> {
    let login = &mut context.session.login;
    match outcome {
        Ok(kerberos::Outcome::Challenge(token, exchange)) => {
            Ok(login.challenge(token, Exchange::Kerberos(exchange)))
        }
        Ok(kerberos::Outcome::Done(authenticated)) => {
            establish(context, kerberos::NAME, None, &authenticated)
        }
        Err(kerberos::Failure {
            cause,
            is_retriable,
        }) => Err(LoginError {
            is_silent: is_retriable,
            ..login.rejected(
                kerberos::NAME,
                Rejection {
                    cause,
                    message: None,
                },
            )
        }),
    }
}

/// Ends an exchange that has succeeded.
fn establish(
    context: &mut Context<'_>,
    mechanism: &'static str,
    token: Option<Vec<u8>>,
    authenticated: &Authenticated,
) -> Result<Round, LoginError> {
    let previous = context.session.principal().clone();
    let login = &mut context.session.login;
    let sasl = login.sasl.as_mut().expect("an exchange implies SASL");
    let principal =
        Principal::user(&authenticated.user).with_token(authenticated.token_id.is_some());
    let counters = &mut context.metrics.authentications;
    match sasl.established.replace(mechanism) {
        None => counters.successful += 1,
        Some(_) if principal == previous => counters.successful_reauthentications += 1,
        Some(_) => {
            let (from, to) = (previous.as_str(), principal.as_str());
            return Err(LoginError::failed(format!(
                "Cannot change principals during re-authentication from {from:?} to {to:?}"
            )));
        }
    }
    sasl.phase = Phase::Authenticated;
    sasl.authenticated = Some(authenticated.clone());
    login.valid_until_us = authenticated.session_lifetime_ms.map_or(NEVER_US, |ms| {
        let lifetime_us = ms.unsigned_abs().saturating_mul(1000);
        context
            .now
            .monotonic_us
            .saturating_add(lifetime_us)
            .min(NEVER_US - 1)
    });
    let address = context.session.peer.to_canonical();
    debug!(target: AUDIT, "audit: {:?} from {address} authenticated with {mechanism}", principal.as_str());
    context.session.set_principal(principal);
    Ok(Round {
        token,
        session_lifetime_ms: authenticated.session_lifetime_ms.unwrap_or(0),
    })
}

impl LoginError {
    fn fatal(code: ErrorCode, cause: String) -> LoginError {
        LoginError {
            code,
            message: cause.clone(),
            cause: Some(cause),
            is_silent: false,
        }
    }

    fn failed(cause: String) -> LoginError {
        LoginError::fatal(ErrorCode::SASL_AUTHENTICATION_FAILED, cause)
    }

    fn superfluous(api: ApiKey) -> LoginError {
        let message = format!(
            "{} request received after successful authentication",
            api.name()
        );
        LoginError {
            code: ErrorCode::ILLEGAL_SASL_STATE,
            message,
            cause: None,
            is_silent: false,
        }
    }

    /// Sends the response that reports this error; a fatal error delays it and ends the connection.
    pub(super) fn respond(&self, context: &mut Context<'_>, response: Progress) -> Progress {
        match (&self.cause, response) {
            (None, response) => response,
            (Some(cause), Progress::Reply(reply)) if !self.is_silent => fail(context, cause, reply),
            (Some(cause), _) => fail(context, cause, Reply::default()),
        }
    }
}

const FAILED: &str = "SASL authentication failed";

/// A failed login whose response is delayed, which slows guessing and hides how long the check took.
pub struct FailedLogin {
    pub(crate) deadline_us: u64,
    reply: Box<Reply>,
}

impl FailedLogin {
    pub(super) fn finish(self) -> Progress {
        Progress::ReplyAndDisconnect(self.reply, FAILED)
    }
}

fn fail(context: &mut Context<'_>, cause: &str, reply: Reply) -> Progress {
    report_failure(context, cause);
    if let Some(sasl) = &mut context.session.login.sasl {
        sasl.phase = Phase::Failed;
    }
    let delay_ms = context.config.failed_authentication_delay_ms();
    let deadline_us = context.now.monotonic_us + delay_ms * 1000;
    Progress::Wait(Pending::FailedLogin(FailedLogin {
        deadline_us,
        reply: Box::new(reply),
    }))
}

/// Counts and audits the first failure on a connection.
fn report_failure(context: &mut Context<'_>, cause: &str) {
    let Some(sasl) = context
        .session
        .login
        .sasl
        .as_mut()
        .filter(|sasl| !sasl.is_failure_reported)
    else {
        return;
    };
    sasl.is_failure_reported = true;
    let counters = &mut context.metrics.authentications;
    let (counter, stage) = match sasl.established {
        None => (&mut counters.failed, "authentication"),
        Some(_) => (&mut counters.failed_reauthentications, "re-authentication"),
    };
    *counter += 1;
    let address = context.session.peer.to_canonical();
    info!(target: AUDIT, "audit: failed {stage} from {address}: {cause}");
}

/// The SCRAM users and delegation tokens of an image.
pub(crate) fn credentials_in(image: &Image) -> impl CredentialStore {
    Credentials {
        image,
        initial_users: None,
    }
}

struct Credentials<'a> {
    image: &'a Image,
    /// Present until a voter has caught up, which it does only from voters that have logged in.
    initial_users: Option<&'a InitialUsers>,
}

impl CredentialStore for Credentials<'_> {
    fn scram_credential(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential> {
        let key = (mechanism.id(), user.to_owned());
        if let Some(users) = self.initial_users {
            let has_metadata = self.image.metadata_version() > 0;
            let formatted = users.formatted.get(&key).filter(|_| !has_metadata);
            if let Some(credential) = users.own.get(&key).or(formatted) {
                return Some(credential.clone());
            }
        }
        let stored = self.image.shared_scram().get(&(key.1, key.0))?.clone();
        Some(ScramCredential {
            salt: stored.salt,
            stored_key: stored.stored_key,
            server_key: stored.server_key,
            iterations: stored.iterations,
        })
    }

    fn token_owner(&self, token_id: &str) -> Option<TokenOwner> {
        let token = self.image.shared_tokens().get(token_id)?;
        let user = token.owner.strip_prefix("User:")?.to_owned();
        Some(TokenOwner {
            user,
            expires_ms: token.expires.min(token.expires_max),
        })
    }
}
