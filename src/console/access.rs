//! Logins and sessions.
//!
//! A session's token travels in a request header, not in a cookie: browsers send cookies to every port of a host, and
//! attach them to requests that other sites cause.

use crate::api::Failure;
use crate::kafka::Client;
use crate::limits::BROKER_TIMEOUT;
use crate::settings::{Gate, ListenerTls, Settings};
use crate::token::is_same_secret;
use crate::viewer::Viewer;
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millstream::config::Address;
use millstream::console::Node;
use millstream::security::AUDIT;
use millstream_auth::ClientSecurity;
use millstream_auth::internal::lock;
use millstream_auth::sasl::{ClientConfig, random_bytes};
use millstream_client::clock::{SECOND_NS, now_ns};
use millstream_client::{Config, Error};
use serde::Deserialize;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};

const CLIENT_ID: &str = "millstream-console";
const SESSIONS_MAX: usize = 128;
/// A further login of a Kafka user ends that user's least recently used session.
const SESSIONS_PER_USER_MAX: usize = 8;
const SESSION_IDLE_NS: u64 = 3600 * SECOND_NS;
const SESSION_NS: u64 = 12 * 3600 * SECOND_NS;
/// How long the anonymous user's history continues after its last call.
const ANONYMOUS_IDLE_NS: u64 = 24 * 3600 * SECOND_NS;

/// Failed logins of one address within `ATTEMPT_WINDOW_NS`.
const ATTEMPTS_MAX: u32 = 10;
const ATTEMPT_WINDOW_NS: u64 = 60 * SECOND_NS;
const ADDRESSES_MAX: usize = 1024;

/// The login form. Each enabled mechanism is tried.
#[derive(Deserialize)]
pub struct Credentials {
    #[serde(default)]
    user: String,
    password: String,
}

/// The console's configuration and its sessions.
pub struct Access {
    pub settings: Settings,
    anonymous: Mutex<Option<Arc<Viewer>>>,
    sessions: Mutex<HashMap<String, Session>>,
    attempts: Mutex<Attempts>,
}

struct Session {
    viewer: Arc<Viewer>,
    started_ns: u64,
    used_ns: u64,
}

impl Session {
    fn is_live(&self, now_ns: u64) -> bool {
        now_ns < self.used_ns + SESSION_IDLE_NS
            && now_ns < self.started_ns + SESSION_NS
            && !self.viewer.client.is_rejected()
    }
}

impl Access {
    pub fn new(settings: Settings) -> Access {
        Access {
            settings,
            anonymous: Mutex::default(),
            sessions: Mutex::default(),
            attempts: Mutex::default(),
        }
    }

    /// Whether users, ACLs and security settings may be changed. A holder of the shared password may be unable to reach
    /// the Kafka listener, and could create access to it that outlives the password. The token is for the operator.
    pub fn may_grant(&self) -> bool {
        !matches!(self.settings.gate, Gate::Password(_))
    }

    /// The viewer of a listener without SASL.
    pub fn anonymous(&self, node: &Node) -> Result<Arc<Viewer>, Failure> {
        let mut anonymous = lock(&self.anonymous);
        let viewer = match &*anonymous {
            Some(viewer) => viewer,
            None => {
                let viewer = Viewer::new(None, self.client(node, None)?, Arc::default());
                anonymous.insert(Arc::new(viewer))
            }
        };
        Ok(viewer.clone())
    }

    /// The viewer of a session that has not ended.
    pub fn resume(&self, token: &str) -> Option<Arc<Viewer>> {
        let mut sessions = self.live_sessions();
        let session = sessions.get_mut(token)?;
        session.used_ns = now_ns();
        Some(session.viewer.clone())
    }

    /// Checks the credentials and returns the token of a new session. It blocks while a broker checks them.
    pub fn log_in(&self, node: &Node, peer: IpAddr, form: &Credentials) -> Result<String, Failure> {
        if !lock(&self.attempts).admit(peer, now_ns()) {
            let message = "Too many failed logins. Try again in a minute.";
            return Err(Failure::new(StatusCode::TOO_MANY_REQUESTS, message));
        }
        let viewer = self.authenticate(node, form).map_err(|failure| {
            let (user, cause) = (&form.user, &failure.message);
            tracing::info!(target: AUDIT, "audit: failed authentication from {peer}: console: user {user:?}: {cause:?}");
            if failure.status.is_server_error() {
                tracing::warn!("the console cannot connect to its broker: {cause:?}");
            }
            // The details name internal addresses and files.
            let message = match failure.status {
                StatusCode::UNAUTHORIZED => "The credentials are wrong.",
                StatusCode::BAD_REQUEST => &failure.message,
                _ => "The console cannot connect to its broker. The broker's log says why.",
            };
            Failure::new(failure.status, message)
        })?;
        lock(&self.attempts).forgive(peer);
        let token = URL_SAFE_NO_PAD.encode(random_bytes::<32>());
        let mut sessions = self.live_sessions();
        let own = sessions
            .iter()
            .filter(|(_, session)| session.viewer.user == viewer.user);
        let is_at_limit = viewer.user.is_some() && own.clone().count() >= SESSIONS_PER_USER_MAX;
        if is_at_limit || sessions.len() >= SESSIONS_MAX {
            let oldest = own.min_by_key(|(_, session)| session.used_ns);
            let oldest = oldest.map(|(token, _)| token.clone()).ok_or_else(|| {
                let message = "The console has too many sessions.";
                Failure::new(StatusCode::SERVICE_UNAVAILABLE, message)
            })?;
            sessions.remove(&oldest);
        }
        let session = Session {
            viewer,
            started_ns: now_ns(),
            used_ns: now_ns(),
        };
        sessions.insert(token.clone(), session);
        Ok(token)
    }

    pub fn log_out(&self, token: &str) {
        lock(&self.sessions).remove(token);
    }

    /// Every viewer that is in use, the most recently used first. The others are dropped with their credentials.
    pub fn viewers(&self) -> Vec<Arc<Viewer>> {
        let mut viewers: Vec<Arc<Viewer>> = {
            let sessions = self.live_sessions();
            let viewers = sessions.values().map(|session| session.viewer.clone());
            viewers.collect()
        };
        let mut anonymous = lock(&self.anonymous);
        anonymous.take_if(|viewer| viewer.idle_ns() > ANONYMOUS_IDLE_NS);
        viewers.extend(anonymous.clone());
        viewers.sort_by_cached_key(|viewer| viewer.idle_ns());
        viewers
    }

    fn live_sessions(&self) -> std::sync::MutexGuard<'_, HashMap<String, Session>> {
        let mut sessions = lock(&self.sessions);
        let now_ns = now_ns();
        sessions.retain(|_, session| session.is_live(now_ns));
        sessions
    }

    fn authenticate(&self, node: &Node, form: &Credentials) -> Result<Arc<Viewer>, Failure> {
        let rejected = |message: &str| Failure::new(StatusCode::UNAUTHORIZED, message);
        let mechanisms = match &self.settings.gate {
            Gate::Sasl(sasl) => sasl.mechanisms().map_err(Failure::forbidden)?,
            Gate::Password(password) => {
                return if is_same_secret(password, &form.password) {
                    self.anonymous(node)
                } else {
                    Err(rejected("wrong password"))
                };
            }
            Gate::Token(_) | Gate::Closed(_) => {
                return Err(Failure::invalid("This console has no login."));
            }
        };
        let offered = mechanisms.iter().filter_map(|mechanism| {
            ClientConfig::with_password(*mechanism, &form.user, &form.password)
        });
        let mut outcome = Err(Failure::invalid("No enabled mechanism takes a password."));
        for sasl in offered {
            let client = self.client(node, Some(sasl))?;
            match client.check_login() {
                Ok(()) => {
                    outcome = Ok(client);
                    break;
                }
                Err(Error::Handshake(message)) if !message.starts_with("TLS ") => {
                    outcome = Err(rejected(&message));
                }
                Err(other) => return Err(other.into()),
            }
        }
        let client = outcome?;
        let user = Some(form.user.clone());
        let history = self
            .live_sessions()
            .values()
            .find(|session| session.viewer.user == user)
            .map(|session| session.viewer.history.clone());
        Ok(Arc::new(Viewer::new(
            user,
            client,
            history.unwrap_or_default(),
        )))
    }

    fn client(&self, node: &Node, sasl: Option<ClientConfig>) -> Result<Client, Failure> {
        let unavailable = |message: String| Failure::new(StatusCode::SERVICE_UNAVAILABLE, message);
        let (target, bound) = self
            .settings
            .target
            .as_ref()
            .and_then(|target| Some((target, node.listener_address(target.index)?)))
            .ok_or_else(|| unavailable("This node has no listener for clients.".into()))?;
        let tls = target.tls.as_ref().map(ListenerTls::connector).transpose();
        let tls = tls.map_err(unavailable)?;
        // The advertised address may be a port mapping that only works from outside, but certificates name it.
        let address = if tls.is_some() {
            let Address { host, port } = target.advertised.clone();
            let port = if port == 0 { bound.port() } else { port };
            Address { host, port }.to_string()
        } else if bound.ip().is_unspecified() {
            SocketAddr::from((Ipv4Addr::LOCALHOST, bound.port())).to_string()
        } else {
            bound.to_string()
        };
        let config = Config {
            client_id: CLIENT_ID.into(),
            timeout: BROKER_TIMEOUT,
            security: ClientSecurity { tls, sasl },
        };
        Ok(Client::new(
            config,
            target.tls.clone(),
            self.settings.node,
            address,
        ))
    }
}

/// The start of the current window and the logins in it, by address.
#[derive(Default)]
struct Attempts(HashMap<IpAddr, (u64, u32)>);

impl Attempts {
    /// Counts a login before it is checked, so that concurrent ones cannot exceed the limit.
    fn admit(&mut self, peer: IpAddr, now_ns: u64) -> bool {
        self.0
            .retain(|_, (since_ns, _)| now_ns < *since_ns + ATTEMPT_WINDOW_NS);
        if self.0.len() >= ADDRESSES_MAX && !self.0.contains_key(&peer) {
            return false;
        }
        let (_, count) = self.0.entry(peer).or_insert((now_ns, 0));
        let is_admitted = *count < ATTEMPTS_MAX;
        *count += u32::from(is_admitted);
        is_admitted
    }

    /// Takes back only the login that succeeded: a valid user must not reset the guesses at another's password.
    fn forgive(&mut self, peer: IpAddr) {
        if let Some((_, count)) = self.0.get_mut(&peer) {
            *count = count.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_ends_after_an_idle_hour_and_after_twelve_hours_of_use() {
        const HOUR_NS: u64 = 3600 * SECOND_NS;
        let config = Config {
            client_id: CLIENT_ID.into(),
            timeout: BROKER_TIMEOUT,
            security: ClientSecurity {
                tls: None,
                sasl: None,
            },
        };
        let client = Client::new(config, None, 1, String::new());
        let viewer = Arc::new(Viewer::new(None, client, Arc::default()));
        for (used_ns, end_ns) in [
            (0, HOUR_NS),
            (5 * HOUR_NS, 6 * HOUR_NS),
            (12 * HOUR_NS - 1, 12 * HOUR_NS),
        ] {
            let session = Session {
                viewer: viewer.clone(),
                started_ns: 0,
                used_ns,
            };
            assert!(
                session.is_live(end_ns - 1) && !session.is_live(end_ns),
                "{used_ns}"
            );
        }
    }

    #[test]
    fn failed_logins_are_limited_per_address_and_window() {
        let (guesser, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let mut attempts = Attempts::default();
        for _ in 0..ATTEMPTS_MAX {
            assert!(attempts.admit(guesser, 0));
            attempts.forgive(guesser);
            assert!(attempts.admit(guesser, 0));
        }
        assert!(!attempts.admit(guesser, ATTEMPT_WINDOW_NS - 1));
        assert!(attempts.admit(other, ATTEMPT_WINDOW_NS - 1));
        assert!(attempts.admit(guesser, ATTEMPT_WINDOW_NS));
    }
}
