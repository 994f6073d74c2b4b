//! The user behind a request to the registry: the principal that the same credentials have on the Kafka listener whose
//! security the registry shares.
//!
//! A password or a bearer token goes through that listener's own SASL exchange for every request, so a revocation applies
//! at once. Only SCRAM's costly hash of a right password is cached.

use super::calls::LoggedIn;
use super::{Host, View};
use crate::api::login::credentials_in;
use crate::metadata::Image;
use crate::security::{AUDIT, Authorizer, Operation, Principal, ResourceType, Rule};
use crate::server::http::password::{Attempt, PasswordChecks};
use crate::server::http::{CertifiedName, Peer, protect_connection, run_blocking};
use crate::sorted::SortedMap;
use crate::sys::{clock, monotonic_us};
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream_auth::BasicAuth;
use millstream_auth::internal::lock;
use millstream_auth::sasl::{ClientConfig, ClientStep, Mechanism, ServerConfig, ServerStep};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// Logins that are checked at once.
const CHECKS_MAX: usize = 2;
/// The users in the cache, and for how long each stays there.
const CACHED_MAX: usize = 1024;
const CACHE_US: u64 = 60_000_000;

/// Why a request has no user.
pub enum Denial {
    /// It lacks credentials, or they are wrong.
    Unauthenticated,
    /// The broker cannot tell.
    Unavailable(String),
}

/// A principal with the ACLs at the time of its request.
pub struct User {
    principal: Principal,
    address: IpAddr,
    /// `None` if the broker needs neither users nor ACLs.
    view: Option<Arc<View>>,
}

impl User {
    /// As ACLs spell it.
    pub fn name(&self) -> &str {
        self.principal.as_str()
    }

    /// Where the request came from.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Whether the operation is allowed on that resource.
    pub fn may(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        (self.authorizer()).is_none_or(|it| it.decide(operation, resource_type, name).allows())
    }

    /// Whether it is allowed on at least one topic.
    pub fn may_on_any_topic(&self, operation: Operation) -> bool {
        (self.authorizer()).is_none_or(|it| it.allows_on_any(operation, ResourceType::Topic))
    }

    /// Whether an ACL explicitly denies it on the topic.
    pub fn is_denied(&self, operation: Operation, topic: &str) -> bool {
        let rule = (self.authorizer()).map(|it| it.decide(operation, ResourceType::Topic, topic));
        rule.is_some_and(|rule| matches!(rule, Rule::Acl(_)) && !rule.allows())
    }

    fn authorizer(&self) -> Option<Authorizer<'_>> {
        let view = self.view.as_ref()?;
        let config = view.config.authorizer.as_ref()?;
        Some(Authorizer {
            acls: view.image.acl_index(),
            super_users: &config.super_users,
            allow_if_no_acl: config.allow_if_no_acl,
            principal: &self.principal,
            address: self.address,
        })
    }
}

pub(super) struct Logins {
    turns: PasswordChecks,
    checks: Arc<Semaphore>,
    views: Arc<Semaphore>,
    /// By user name.
    cached: Mutex<SortedMap<String, CachedLogin>>,
}

struct CachedLogin {
    credentials: BasicAuth,
    /// It keeps the salted password.
    client: ClientConfig,
    until_us: u64,
}

impl Default for Logins {
    fn default() -> Logins {
        Logins {
            turns: PasswordChecks::default(),
            checks: Arc::new(Semaphore::new(CHECKS_MAX)),
            views: Arc::new(Semaphore::new(CHECKS_MAX)),
            cached: Mutex::default(),
        }
    }
}

impl Host {
    /// Authenticates the sender of a request.
    ///
    /// # Errors
    /// See [`Denial`].
    pub async fn authenticate(self: &Arc<Self>, request: &Parts) -> Result<User, Denial> {
        let Peer(address) = *request.extensions.get().ok_or(Denial::Unauthenticated)?;
        self.shards().map_err(Denial::Unavailable)?;
        let logged_in = request.extensions.get::<LoggedIn>();
        let uses_sasl = self.security.protocol.uses_sasl() && logged_in.is_none();
        let mut view = None;
        if uses_sasl || self.has_authorizer {
            let (pool, host) = (Handle::current(), self.clone());
            let (current, _) = run_blocking(&pool, &self.logins.views, move || host.view()).await;
            view = Some(Arc::new(current.map_err(Denial::Unavailable)?));
        }
        let principal = match view.as_ref().filter(|_| uses_sasl) {
            Some(view) => {
                // Only the first header counts, so that a request is one guess.
                let header = request.headers.get(AUTHORIZATION);
                let header = header.and_then(|value| value.to_str().ok());
                let header = header.ok_or(Denial::Unauthenticated)?;
                // A token is an account of its own, because the name in it is not verified yet.
                let basic = basic_credentials(header);
                let attempt = Attempt {
                    peer: address,
                    account: basic.as_ref().map_or(header, |(user, _)| user.as_str()),
                    credentials: header.as_bytes(),
                };
                let check = self
                    .clone()
                    .log_in(address, header.to_owned(), view.image.clone());
                let user = self.logins.turns.run(attempt, check).await;
                Principal::user(&user.ok_or(Denial::Unauthenticated)?)
            }
            None => match (logged_in, request.extensions.get()) {
                (Some(LoggedIn(principal)), _) => principal.clone(),
                (None, Some(CertifiedName(name))) => Principal::user(name),
                (None, None) => Principal::anonymous(),
            },
        };
        protect_connection(&request.extensions);
        Ok(User {
            principal,
            address,
            view,
        })
    }

    async fn log_in(
        self: Arc<Self>,
        peer: IpAddr,
        header: String,
        image: Arc<Image>,
    ) -> Option<String> {
        let (pool, host) = (Handle::current(), self.clone());
        let check = move || {
            let server = host.security.credentials()?.sasl_server.as_ref();
            let server = server.ok_or("the listener accepts no logins")?;
            host.logins.check(server, &image, &header)
        };
        let (user, _) = run_blocking(&pool, &self.logins.checks, check).await;
        let audit = |cause: &String| {
            info!(target: AUDIT, "audit: failed authentication from {peer}: schema registry: {cause}");
        };
        user.inspect_err(audit).ok()
    }
}

impl Logins {
    /// The user name for an `Authorization` header, or a cause for the log.
    fn check(&self, server: &ServerConfig, image: &Image, header: &str) -> Result<String, String> {
        let (scheme, token) = header.trim().split_once(' ').unwrap_or_default();
        if scheme.eq_ignore_ascii_case("Bearer") {
            return check_bearer_token(server, image, token.trim());
        }
        let (user, password) = &basic_credentials(header)
            .ok_or("the Authorization header is neither Basic nor Bearer")?;
        let now_us = monotonic_us();
        let cached = (self.cached().get(user))
            .filter(|login| now_us < login.until_us && login.credentials.accepts(header))
            .map(|login| login.client.clone());
        if let Some(name) = cached.and_then(|client| exchange(server, image, &client).ok()) {
            return Ok(name);
        }
        let mut causes = Vec::new();
        for mechanism in server.mechanisms() {
            let Some(client) = ClientConfig::with_password(mechanism, user, password) else {
                continue;
            };
            match exchange(server, image, &client) {
                Ok(name) => {
                    let login = CachedLogin {
                        credentials: BasicAuth::new(user, password),
                        client,
                        until_us: now_us + CACHE_US,
                    };
                    let mut cached = self.cached();
                    cached.retain(|_, login| now_us < login.until_us);
                    if cached.len() < CACHED_MAX {
                        cached.insert(user.to_owned(), login);
                    }
                    return Ok(name);
                }
                Err(cause) => causes.push(format!("{mechanism}: {cause}")),
            }
        }
        if causes.is_empty() {
            return Err("no enabled mechanism takes a password".into());
        }
        Err(causes.join("; "))
    }

    fn cached(&self) -> MutexGuard<'_, SortedMap<String, CachedLogin>> {
        lock(&self.cached)
    }
}

/// The user name and the password in an `Authorization` header.
fn basic_credentials(header: &str) -> Option<(String, String)> {
    let (scheme, token) = header.trim().split_once(' ')?;
    let decoded = String::from_utf8(STANDARD.decode(token.trim()).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    scheme
        .eq_ignore_ascii_case("Basic")
        .then(|| (user.to_owned(), password.to_owned()))
}

/// Runs both sides of a SASL exchange.
fn exchange(server: &ServerConfig, image: &Image, client: &ClientConfig) -> Result<String, String> {
    let mut server = server
        .start(client.mechanism().name())
        .ok_or("it is not enabled")?;
    let (mut token, mut client) = client.start();
    loop {
        let step = server.step(&token, &credentials_in(image), clock().wall.0);
        let challenge;
        (challenge, server) = match step.map_err(|rejection| rejection.cause)? {
            ServerStep::Done(_, authenticated) => return Ok(authenticated.user),
            ServerStep::Challenge(challenge, next) => (challenge, next),
        };
        (token, client) = match client.step(&challenge)? {
            ClientStep::Respond(token, next) => (token, next),
            ClientStep::Done => return Err("the exchange ended early".into()),
        };
    }
}

fn check_bearer_token(server: &ServerConfig, image: &Image, token: &str) -> Result<String, String> {
    let exchange = server.start(Mechanism::OAuthBearer.name());
    let exchange = exchange.ok_or("OAUTHBEARER is not in sasl.enabled.mechanisms")?;
    // RFC 7628's initial response. A header's value cannot contain its separator.
    let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
    let step = exchange.step(message.as_bytes(), &credentials_in(image), clock().wall.0);
    match step.map_err(|rejection| rejection.cause)? {
        ServerStep::Done(_, authenticated) => Ok(authenticated.user),
        ServerStep::Challenge(_, rejected) => {
            let cause = rejected
                .rejection()
                .map(|rejection| rejection.cause.clone());
            Err(cause.unwrap_or_default())
        }
    }
}
