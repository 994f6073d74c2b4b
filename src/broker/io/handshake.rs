//! The part of a TLS handshake that runs off the shard: key exchange, signatures and certificate verification.

use millstream_auth::tls::{TlsError, TlsSession};
use std::net::IpAddr;

/// A session on its way to a task thread and back.
#[derive(Debug)]
pub struct HandshakeStep {
    pub(crate) session: TlsSession,
    /// After the last step, the user name from the client's certificate.
    pub(crate) result: Result<Option<String>, TlsError>,
    /// `None` if this node is the client.
    pub(crate) client: Option<IpAddr>,
    /// When it joined the queue, on the monotonic clock.
    pub(crate) queued_us: u64,
}

impl HandshakeStep {
    pub(crate) fn new(
        session: TlsSession,
        client: Option<IpAddr>,
        now_us: u64,
    ) -> Box<HandshakeStep> {
        Box::new(HandshakeStep {
            session,
            result: Ok(None),
            client,
            queued_us: now_us,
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
