//! The SASL session of an outbound connection: the login, and re-authentication before it expires (KIP-368).
//!
//! Re-authentication starts when a request is due, because a server lets an expired session be renewed. Requests are
//! held until it is complete.

use bytes::Bytes;
use millstream_auth::sasl::ClientConfig;
use millstream_client::handshake::{ApiVersions, Handshake, HandshakeError, Step};

const CLIENT_ID: &str = "millstream";

pub(super) struct Login {
    /// Without it, the handshake only asks for the API versions.
    config: Option<ClientConfig>,
    phase: Phase,
    held: Vec<Bytes>,
}

enum Phase {
    Authenticating(Box<Handshake>),
    Authenticated {
        versions: ApiVersions,
        renew_at_us: Option<u64>,
    },
}

impl Login {
    /// Returns the session and its first request.
    pub(super) fn start(config: Option<&ClientConfig>) -> Result<(Login, Bytes), HandshakeError> {
        let (handshake, request) = Handshake::start(CLIENT_ID, config)?;
        let phase = Phase::Authenticating(Box::new(handshake));
        Ok((
            Login {
                config: config.cloned(),
                phase,
                held: Vec::new(),
            },
            request,
        ))
    }

    pub(super) fn is_authenticated(&self) -> bool {
        matches!(self.phase, Phase::Authenticated { .. })
    }

    /// `None` during a handshake.
    pub(super) fn versions(&self) -> Option<&ApiVersions> {
        match &self.phase {
            Phase::Authenticating(_) => None,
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
            Phase::Authenticating(_) => None,
            Phase::Authenticated {
                versions,
                renew_at_us: Some(at_us),
            } if *at_us <= now_us
                && let Some(config) = &self.config =>
            {
                let (handshake, first) =
                    Handshake::reauthenticate(CLIENT_ID, config, versions.clone())?;
                self.phase = Phase::Authenticating(Box::new(handshake));
                Some(first)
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
