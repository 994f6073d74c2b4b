//! Limits how fast a password can be guessed.
//!
//! The requests of one network are checked one at a time, and a wrong password holds up the next check. Delaying only
//! the refusal would not do: a guesser would open more connections, and take a late response for a refusal. Nobody is
//! locked out, and other networks do not wait.
//!
//! Many clients may share an address, so repeating a rejected password does not delay other logins. An account that has
//! logged in from a network gets its own queue there.

use super::connections::network_of;
use super::{Server, acquire};
use crate::security::AUDIT;
use crate::sys::monotonic_us;
use axum::http::{HeaderMap, header};
use millstream_auth::internal::lock;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::sleep;

const FAILURE_DELAY: Duration = Duration::from_millis(250);
/// The networks that are remembered, beside those with a check in progress.
const NETWORKS_MAX: usize = 512;
/// What is remembered of each.
const ACCOUNTS_MAX: usize = 64;
const REJECTIONS_MAX: usize = 16;

/// One attempt to log in.
pub(crate) struct Attempt<'a> {
    pub(crate) peer: IpAddr,
    /// All guesses at one secret have the same account.
    pub(crate) account: &'a str,
    pub(crate) credentials: &'a [u8],
}

#[derive(Default)]
pub(crate) struct PasswordChecks {
    networks: Mutex<BTreeMap<IpAddr, Arc<Mutex<Network>>>>,
    hasher: RandomState,
}

/// The lists are keyed by hash, with the most recent entry first.
struct Network {
    /// For the accounts that have not logged in.
    queue: Arc<Semaphore>,
    accounts: VecDeque<(u64, Arc<Semaphore>)>,
    /// Wrong credentials, and when their last check began, in microseconds.
    rejections: VecDeque<(u64, u64)>,
}

impl PasswordChecks {
    /// Runs `check` in its turn. A task of its own does that, so that closing the connection shortens nothing.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        attempt: Attempt<'_>,
        check: impl Future<Output = Option<T>> + Send + 'static,
    ) -> Option<T> {
        let account = self.hasher.hash_one(attempt.account);
        let credentials = self.hasher.hash_one(attempt.credentials);
        let (network, arrived_us) = (self.network(attempt.peer), monotonic_us());
        let last_rejection_us = || find(&lock(&network).rejections, credentials);
        // The repetitions that arrive during this delay share one check.
        if last_rejection_us().is_some() {
            sleep(FAILURE_DELAY).await;
        }
        let own_queue = find(&lock(&network).accounts, account);
        let queue = own_queue.unwrap_or_else(|| lock(&network).queue.clone());
        let turn = acquire(&queue).await;
        let rejected_us = last_rejection_us();
        if rejected_us > Some(arrived_us) {
            return None;
        }
        let task = tokio::spawn(async move {
            let began_us = monotonic_us();
            let outcome = check.await;
            if outcome.is_some() {
                lock(&network).accept(account, credentials);
            } else {
                remember(
                    &mut lock(&network).rejections,
                    (credentials, began_us),
                    REJECTIONS_MAX,
                );
                if rejected_us.is_none() {
                    sleep(FAILURE_DELAY).await;
                }
            }
            drop(turn);
            outcome
        });
        task.await.ok().flatten()
    }

    fn network(&self, peer: IpAddr) -> Arc<Mutex<Network>> {
        let mut networks = lock(&self.networks);
        if networks.len() > NETWORKS_MAX {
            networks.retain(|_, network| Arc::strong_count(network) > 1);
        }
        let new = || {
            Arc::new(Mutex::new(Network {
                queue: Arc::new(Semaphore::new(1)),
                accounts: VecDeque::new(),
                rejections: VecDeque::new(),
            }))
        };
        networks.entry(network_of(peer)).or_insert_with(new).clone()
    }
}

impl Network {
    fn accept(&mut self, account: u64, credentials: u64) {
        self.rejections.retain(|(key, _)| *key != credentials);
        let queue = find(&self.accounts, account).unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        remember(&mut self.accounts, (account, queue), ACCOUNTS_MAX);
    }
}

fn find<T: Clone>(list: &VecDeque<(u64, T)>, key: u64) -> Option<T> {
    list.iter().find(|it| it.0 == key).map(|it| it.1.clone())
}

fn remember<T>(list: &mut VecDeque<(u64, T)>, entry: (u64, T), count_max: usize) {
    list.retain(|it| it.0 != entry.0);
    list.truncate(count_max - 1);
    list.push_front(entry);
}

/// Like [`Server::accepts_password`], but a wrong password is audited and delays the peer's next attempt.
pub async fn check_metrics_password(server: &Server, peer: IpAddr, headers: &HeaderMap) -> bool {
    if server.protection.login.is_none() {
        return true;
    }
    // Browsers send their first request without credentials.
    let Some(credentials) = headers.get(header::AUTHORIZATION) else {
        return false;
    };
    let is_right = server.accepts_password(headers);
    let check = async move {
        if !is_right {
            info!(target: AUDIT, "audit: failed authentication from {peer}: metrics listener: wrong user name or password");
        }
        is_right.then_some(())
    };
    let attempt = Attempt {
        peer,
        account: "metrics",
        credentials: credentials.as_bytes(),
    };
    server.password_checks.run(attempt, check).await.is_some()
}
