//! Secures accepted connections as their listener demands, and closes those whose credentials are removed.

use super::admission::Standing;
use super::{ConnectionId, Live, Worker};
use crate::config::BrokerConfig;
use crate::io::{HandshakeStep, Outcome};
use crate::job::JobOutput;
use crate::mail::Outbox;
use crate::metrics::WaitFor;
use crate::net::Disconnect;
use crate::security::Principal;
use crate::types::Now;
use millstream_auth::SecurityProtocol;
use millstream_auth::tls::ReloadableTls;

impl Live {
    /// Sets up TLS and SASL before the connection starts.
    ///
    /// # Errors
    /// Why the connection must be closed unread.
    pub(super) fn secure(&mut self, config: &BrokerConfig, now: Now) -> Result<(), String> {
        let listener = config.listener(self.session.listener);
        if listener.protocol == SecurityProtocol::Plaintext {
            return Ok(());
        }
        let credentials = listener.credentials()?;
        let tls = credentials
            .tls
            .as_ref()
            .map(ReloadableTls::accept)
            .transpose();
        let tls = tls.map_err(|error| error.to_string())?;
        let mut sasl_frame_bytes_max = None;
        if let Some(sasl) = &credentials.sasl_server {
            self.session.require_sasl(sasl.clone());
            sasl_frame_bytes_max = Some(config.sasl_frame_bytes_max(listener));
        }
        self.connection.secure(
            tls,
            sasl_frame_bytes_max,
            now.monotonic_us + config.login_timeout_us(),
        );
        Ok(())
    }
}

impl Worker {
    /// Closes every client's connection whose credential has been removed.
    #[cold]
    pub(in crate::server) fn close_revoked(&mut self, now: Now, out: &mut Outbox) {
        for id in self.connections.ids() {
            self.close_if_revoked(now, id, out);
        }
    }

    /// The links between nodes stay open, as in Kafka: without them, the removal of the nodes' own user could not be undone.
    pub(super) fn close_if_revoked(&mut self, now: Now, id: ConnectionId, out: &mut Outbox) {
        let Some(live) = self.connections.get_mut(id) else {
            return;
        };
        let image = self.shard.image_for(live.session.listener);
        if live.standing == Standing::Node || !live.session.is_revoked(image) {
            return;
        }
        let principal = live.session.principal().as_str();
        let why = format!("the credential of {principal:?} has been removed");
        self.with_connection(now, id, out, |connection, context| {
            connection.close(Disconnect::Refused(why), context);
        });
    }

    /// Completes a step of a TLS handshake. The principal is set before any request that came with it is handled.
    #[cold]
    pub(super) fn handshake_stepped(
        &mut self,
        now: Now,
        id: ConnectionId,
        outcome: Outcome<JobOutput>,
        out: &mut Outbox,
    ) {
        if let (Some(live), Outcome::Done(output)) = (self.connections.get_mut(id), &outcome)
            && let Some(step) = output.downcast_ref::<HandshakeStep>()
        {
            (self.metrics.waits).record(WaitFor::Handshake, step.queued_us, now.monotonic_us);
            let counters = &mut self.metrics.authentications;
            let is_login = !self
                .config
                .listener(live.session.listener)
                .protocol
                .uses_sasl();
            match &step.result {
                Err(_) => counters.failed += 1,
                Ok(name) if is_login && step.session.is_established() => {
                    counters.successful += 1;
                    live.session.set_principal(
                        name.as_deref()
                            .map_or_else(Principal::anonymous, Principal::user),
                    );
                }
                Ok(_) => {}
            }
        }
        self.with_connection(now, id, out, |connection, context| {
            connection.handle(outcome, context)
        });
    }
}
