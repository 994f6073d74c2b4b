//! The SASL session of an outbound connection: the login, and re-authentication before it expires (KIP-368).
//!
//! Re-authentication starts when a request is due, because a server lets an expired session be renewed. Requests are
//! held until it is complete.
//!
//! With Kerberos, another thread makes the first token of each login, and the session polls for it.

use bytes::Bytes;
use millstream_auth::internal::{Preparation, kerberos};
use millstream_auth::sasl::ClientConfig;
use millstream_client::handshake::{ApiVersions, Handshake, HandshakeError, Step};
use std::time::Duration;

const CLIENT_ID: &str = "millstream";
/// How long a login waits for the KDC.
const TICKET_TIMEOUT_US: u64 = 10_000_000;
/// The pause between two polls for a token is a quarter of the wait so far, within these bounds.
const POLL_US: (u64, u64) = (1000, 100_000);

pub(super) struct Login {
    /// Without it, the handshake only asks for the API versions.
    config: Option<ClientConfig>,
    host: String,
    phase: Phase,
    held: Vec<Bytes>,
}

enum Phase {
    Preparing {
        preparation: Preparation,
        /// Known if this is a re-authentication.
        versions: Option<ApiVersions>,
        since_us: u64,
        poll_at_us: u64,
    },
    Authenticating(Box<Handshake>),
    Authenticated {
        versions: ApiVersions,
        renew_at_us: Option<u64>,
    },
}

impl Phase {
    /// The first phase of a login, and its first request if that is ready.
    fn begin(
        config: Option<&ClientConfig>,
        host: &str,
        versions: Option<ApiVersions>,
        now_us: u64,
    ) -> Result<(Phase, Option<Bytes>), HandshakeError> {
        if let Some(preparation) = config.and_then(|config| config.prepare(host)) {
            let phase = Phase::Preparing {
                preparation,
                versions,
                since_us: now_us,
                poll_at_us: now_us + POLL_US.0,
            };
            return Ok((phase, None));
        }
        let (handshake, request) = match (config, versions) {
            (Some(config), Some(versions)) => {
                Handshake::reauthenticate(CLIENT_ID, config, versions)
            }
            _ => Handshake::start(CLIENT_ID, config),
        }?;
        Ok((Phase::Authenticating(Box::new(handshake)), Some(request)))
    }
}

impl Login {
    /// Returns the session, and its first request unless [`Login::handle_timeout`] will.
    pub(super) fn start(
        config: Option<ClientConfig>,
        host: &str,
        now_us: u64,
    ) -> Result<(Login, Option<Bytes>), HandshakeError> {
        let (phase, request) = Phase::begin(config.as_ref(), host, None, now_us)?;
        Ok((
            Login {
                config,
                host: host.to_owned(),
                phase,
                held: Vec::new(),
            },
            request,
        ))
    }

    /// When [`Login::handle_timeout`] is due.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        match self.phase {
            Phase::Preparing { poll_at_us, .. } => Some(poll_at_us),
            _ => None,
        }
    }

    /// Returns the handshake's first request once its token is ready.
    pub(super) fn handle_timeout(&mut self, now_us: u64) -> Result<Option<Bytes>, HandshakeError> {
        let Phase::Preparing {
            preparation,
            versions,
            since_us,
            poll_at_us,
        } = &mut self.phase
        else {
            return Ok(None);
        };
        let waited_us = now_us.saturating_sub(*since_us);
        let prepared = match preparation.take(Duration::ZERO) {
            Some(prepared) => prepared,
            None if waited_us >= TICKET_TIMEOUT_US => Err(kerberos::Error::timed_out()),
            None => {
                *poll_at_us = now_us + (waited_us / 4).clamp(POLL_US.0, POLL_US.1);
                return Ok(None);
            }
        };
        let config = prepared.map_err(|error| {
            HandshakeError::Authentication(format!("no Kerberos ticket: {error}"))
        })?;
        let (phase, request) = Phase::begin(Some(&config), &self.host, versions.take(), now_us)?;
        self.phase = phase;
        Ok(request)
    }

    pub(super) fn is_authenticated(&self) -> bool {
        matches!(self.phase, Phase::Authenticated { .. })
    }

    /// `None` during a handshake.
    pub(super) fn versions(&self) -> Option<&ApiVersions> {
        match &self.phase {
            Phase::Preparing { .. } | Phase::Authenticating(_) => None,
            Phase::Authenticated { versions, .. } => Some(versions),
        }
    }

    /// Whether the next response is the handshake's, given how many of the peer's own requests are unanswered.
    pub(super) fn expects_response(&self, unanswered: usize) -> bool {
        !self.is_authenticated() && unanswered == self.held.len()
    }

    /// Takes a request and returns what to send: the request, the start of a re-authentication, or nothing.
    pub(super) fn submit(
        &mut self,
        request: Bytes,
        now_us: u64,
    ) -> Result<Option<Bytes>, HandshakeError> {
        let first = match &self.phase {
            Phase::Preparing { .. } | Phase::Authenticating(_) => None,
            Phase::Authenticated {
                versions,
                renew_at_us: Some(at_us),
            } if *at_us <= now_us
                && let Some(config) = &self.config =>
            {
                let (phase, first) =
                    Phase::begin(Some(config), &self.host, Some(versions.clone()), now_us)?;
                self.phase = phase;
                first
            }
            Phase::Authenticated { .. } => return Ok(Some(request)),
        };
        self.held.push(request);
        Ok(first)
    }

    /// Takes a response of the handshake and returns the requests to send.
    pub(super) fn handle_response(
        &mut self,
        response: &[u8],
        now_us: u64,
    ) -> Result<Vec<Bytes>, HandshakeError> {
        let Phase::Authenticating(handshake) = &mut self.phase else {
            return Ok(Vec::new());
        };
        match handshake.handle_response(response)? {
            Step::Send(request) => Ok(vec![request]),
            Step::Done(established) => {
                let after_us = established
                    .reauthenticate_after
                    .and_then(|after| after.as_micros().try_into().ok());
                self.phase = Phase::Authenticated {
                    versions: established.versions,
                    renew_at_us: after_us.map(|after_us| now_us.saturating_add(after_us)),
                };
                Ok(std::mem::take(&mut self.held))
            }
        }
    }
}
