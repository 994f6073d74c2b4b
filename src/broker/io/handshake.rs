//! The part of a TLS handshake that runs off the shard: key exchange, signatures and certificate verification.

use millstream_auth::tls::{TlsError, TlsSession};

/// A session on its way to a task thread and back.
#[derive(Debug)]
pub struct HandshakeStep {
    pub(crate) session: TlsSession,
    /// After the last step, the user name from the client's certificate.
    pub(crate) result: Result<Option<String>, TlsError>,
}

impl HandshakeStep {
    pub(crate) fn new(session: TlsSession) -> Box<HandshakeStep> {
        Box::new(HandshakeStep {
            session,
            result: Ok(None),
        })
    }

    /// Processes what the session was fed.
    pub(crate) fn run(mut self: Box<Self>) -> Box<HandshakeStep> {
        self.result = self
            .session
            .handshake()
            .and_then(|_| self.session.principal_name());
        self
    }
}
