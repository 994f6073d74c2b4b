//! Limits how fast a password can be guessed.
//!
//! The requests of one network are checked one at a time, and a wrong password holds up the next check. Delaying only
//! the refusal would not do: a guesser would open more connections, and take a late response for a refusal. Nobody is
//! locked out, and other networks do not wait.

use super::connections::network_of;
use super::{Server, acquire};
use crate::security::AUDIT;
use axum::http::{HeaderMap, header};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::sleep;

const FAILURE_DELAY: Duration = Duration::from_millis(250);

/// A queue for each network that has a check in progress.
#[derive(Default)]
pub(crate) struct PasswordChecks(Mutex<BTreeMap<IpAddr, Arc<Semaphore>>>);

impl PasswordChecks {
    /// Runs `check` in its peer's turn. A task of its own does that, so that closing the connection shortens nothing.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        peer: IpAddr,
        check: impl Future<Output = Option<T>> + Send + 'static,
    ) -> Option<T> {
        let turn = acquire(&self.queue_of(peer)).await;
        let task = tokio::spawn(async move {
            let outcome = check.await;
            if outcome.is_none() {
                sleep(FAILURE_DELAY).await;
            }
            drop(turn);
            outcome
        });
        task.await.ok().flatten()
    }

    fn queue_of(&self, peer: IpAddr) -> Arc<Semaphore> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        queues.retain(|_, queue| Arc::strong_count(queue) > 1);
        let queue = queues.entry(network_of(peer));
        queue.or_insert_with(|| Arc::new(Semaphore::new(1))).clone()
    }
}

/// Like [`Server::accepts_password`], but a wrong password is audited and delays the peer's next attempt.
pub async fn check_metrics_password(server: &Server, peer: IpAddr, headers: &HeaderMap) -> bool {
    if server.protection.login.is_none() {
        return true;
    }
    // Browsers send their first request without credentials.
    if !headers.contains_key(header::AUTHORIZATION) {
        return false;
    }
    let is_right = server.accepts_password(headers);
    let check = async move {
        if !is_right {
            tracing::info!(target: AUDIT, "audit: failed authentication from {peer}: metrics listener: wrong user name or password");
        }
        is_right.then_some(())
    };
    server.password_checks.run(peer, check).await.is_some()
}
