//! A connection on a secured listener: the TLS handshake, and the limits that hold until the client has logged in.

use super::{Connection, ConnectionContext};
use crate::io::Task;
use crate::net::disconnect::{
    Disconnect, PROXY_PROTOCOL, is_proxy_header, is_proxy_length, is_tls_hello,
};
use bytes::BytesMut;
use millstream_auth::tls::TlsSession;

/// Present until TLS and SASL are complete. Meanwhile frames are small and take nothing from the budget, so that
/// unauthenticated peers cannot keep producers waiting.
pub(super) struct PendingLogin {
    pub deadline_us: u64,
    needs_sasl: bool,
    /// The limit after the login.
    request_bytes_max: usize,
}

impl Connection {
    /// Secures a connection before it is started. It is closed at `deadline_us` unless its login is complete, which
    /// without a limit for SASL frames is at the end of the TLS handshake.
    pub(crate) fn secure(
        &mut self,
        tls: Option<TlsSession>,
        sasl_frame_bytes_max: Option<usize>,
        deadline_us: u64,
    ) {
        if let Some(session) = tls {
            self.link.enable_tls(session);
        }
        let request_bytes_max = self.settings.request_bytes_max;
        self.login = Some(Box::new(PendingLogin {
            deadline_us,
            needs_sasl: sasl_frame_bytes_max.is_some(),
            request_bytes_max,
        }));
        self.settings.request_bytes_max = sasl_frame_bytes_max
            .unwrap_or(usize::MAX)
            .min(request_bytes_max);
    }

    /// Whether the limits before the login still hold.
    #[inline]
    pub(crate) fn is_logging_in(&self) -> bool {
        self.login.is_some()
    }

    /// Lifts the limits before the login.
    pub(crate) fn complete_login(&mut self) {
        if let Some(login) = self.login.take() {
            self.settings.request_bytes_max = login.request_bytes_max;
        }
    }

    #[inline(never)]
    pub(super) fn received_ciphertext<T: Task>(
        &mut self,
        buffers: Vec<BytesMut>,
        context: &mut ConnectionContext<'_, T>,
    ) -> Result<(), Disconnect> {
        // The PROXY protocol demands that its header is sent at once.
        if self.link.is_handshaking() && buffers.first().is_some_and(|it| is_proxy_header(it)) {
            context.pool.give_back(buffers);
            return Err(Disconnect::Refused(PROXY_PROTOCOL.into()));
        }
        self.link.feed_tls(buffers, context.pool);
        let (client, now_us) = (Some(self.peer.ip()), context.now.monotonic_us);
        if let Some(step) = self.link.begin_handshake_step(client, now_us) {
            self.submit(step, context);
        }
        self.decrypt(context)
    }

    #[cold]
    pub(super) fn handshake_stepped<T: Task>(
        &mut self,
        outcome: T::Outcome,
        context: &mut ConnectionContext<'_, T>,
    ) -> Result<(), Disconnect> {
        let result = self.link.end_handshake_step::<T>(outcome);
        if self.closed.is_some() || self.ending.is_some() {
            return Ok(());
        }
        if let Err(error) = result {
            // The alert leaves before the connection is closed.
            self.end(
                Disconnect::Refused(format!("TLS handshake failed: {error}")),
                context,
            );
            return Ok(());
        }
        if !self.link.is_handshaking() && self.login.as_ref().is_some_and(|login| !login.needs_sasl)
        {
            self.complete_login();
        }
        self.decrypt(context)
    }

    fn decrypt<T: Task>(
        &mut self,
        context: &mut ConnectionContext<'_, T>,
    ) -> Result<(), Disconnect> {
        let count = self.link.decrypt(context.pool)?;
        self.cut_frames(context);
        self.link.frames.settle(count);
        Ok(())
    }

    /// Why a connection ends at its login deadline.
    pub(super) fn login_timed_out(&self) -> Disconnect {
        // Health checks and a controller's liveness probe connect and send nothing.
        if self.link.bytes_received == 0 {
            return Disconnect::Idle;
        }
        let phase = if self.link.is_handshaking() {
            "TLS handshake"
        } else {
            "SASL authentication"
        };
        Disconnect::Refused(format!(
            "{phase} not completed within millstream.login.timeout.ms"
        ))
    }

    /// Why a connection ends whose next frame announces `length` bytes.
    #[cold]
    pub(super) fn bad_length(&self, length: i32) -> Disconnect {
        let max = self.settings.request_bytes_max;
        if self.is_logging_in() && !is_tls_hello(length) && !is_proxy_length(length) {
            return Disconnect::Refused(format!(
                "a frame of {length} bytes before authentication: sasl.server.max.receive.size allows 1 to {max}"
            ));
        }
        Disconnect::FrameLength { length, max }
    }
}
