//! Requests for service tickets, and the logins that wait for them.
//!
//! The library blocks until a KDC responds or it gives up, so each request has a thread: a realm whose KDC hangs holds up
//! neither the hosts of other realms nor the renewal of the ticket-granting ticket.

use super::error::Error;
use super::initiator::{Message, Slot, fill};
use super::sys;
use super::tickets::{Renewer, Tickets, Token, Wallet};
use std::collections::BTreeMap;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

/// What has come of a request.
pub(super) struct Response {
    host: String,
    tickets: Arc<Tickets>,
    /// A token, and when its ticket expires.
    outcome: Result<(Token, Duration), Error>,
}

pub(super) struct Requests {
    wallet: Wallet,
    /// By host.
    waiting: BTreeMap<String, Vec<Weak<Slot>>>,
    /// The owner's queue, which this must not keep open.
    responses: Weak<SyncSender<Message>>,
}

impl Requests {
    pub(super) fn new(wallet: Wallet, responses: Weak<SyncSender<Message>>) -> Requests {
        Requests {
            wallet,
            waiting: BTreeMap::new(),
            responses,
        }
    }

    /// Has a login wait for the host's ticket, unless a request for that has just failed.
    pub(super) fn add_login(&mut self, host: String, login: Weak<Slot>) {
        let error = self.wallet.hosts().recent_error(&host, sys::now());
        match error {
            Some(error) => fill(&login, || Err(error)),
            None => self.waiting.entry(host).or_default().push(login),
        }
    }

    /// Starts the requests that are due, and returns the time until the next retry.
    pub(super) fn start_due(&mut self, renewer: &mut Renewer) -> Duration {
        self.waiting.retain(|_, logins| {
            logins.retain(|login| login.strong_count() > 0);
            !logins.is_empty()
        });
        let Some(tickets) = self.wallet.valid() else {
            return Duration::MAX;
        };
        let (now, is_awaited) = (sys::now(), |host: &str| self.waiting.contains_key(host));
        let due = (self.wallet.hosts()).start_requests(&tickets, is_awaited, now);
        for host in due {
            if let Err(error) = self.spawn(host.clone(), tickets.clone()) {
                let cause = format!("failed to start a thread for Kerberos: {error}");
                let response = Response {
                    host,
                    tickets: tickets.clone(),
                    outcome: Err(Error::unreachable(&cause)),
                };
                self.finish(response, renewer);
            }
        }
        let retry_at = self.wallet.hosts().next_retry(now);
        retry_at.map_or(Duration::MAX, |at| at - now)
    }

    fn spawn(&self, host: String, tickets: Arc<Tickets>) -> std::io::Result<()> {
        let (service, responses) = (self.wallet.service.clone(), self.responses.clone());
        let request = move || {
            let outcome = tickets.initiate(&service, &host);
            if let Some(responses) = responses.upgrade() {
                let _ = responses.send(Message::Response(Response {
                    host,
                    tickets,
                    outcome,
                }));
            }
        };
        let thread = thread::Builder::new().name("kerberos-ticket".to_owned());
        thread.spawn(request).map(drop)
    }

    pub(super) fn finish(&mut self, response: Response, renewer: &mut Renewer) {
        let Response {
            host,
            tickets,
            outcome,
        } = response;
        let ticket = match &outcome {
            Ok((_, expires_at)) => Ok((tickets.clone(), *expires_at)),
            Err(error) => Err(error.clone()),
        };
        let had_failed = (self.wallet.hosts()).finish_request(&host, ticket, sys::now());
        let mut logins = self.waiting.remove(&host).unwrap_or_default();
        match outcome {
            Ok((token, expires_at)) => {
                if had_failed {
                    tracing::info!("got a Kerberos ticket for {host} again");
                }
                renewer.renew_before(&tickets, expires_at);
                if let Some(login) = logins.pop() {
                    fill(&login, || Ok(token));
                }
                for login in logins {
                    match self.wallet.cached_token(&host) {
                        Some(token) => fill(&login, || Ok(token)),
                        // The ticket is about to expire, so its next use may have to ask the KDC.
                        None => self.add_login(host.clone(), login),
                    }
                }
            }
            Err(error) => {
                // A login reports its own error.
                if !had_failed && logins.is_empty() {
                    tracing::warn!("failed to get a Kerberos ticket for {host}: {error}");
                }
                for login in logins {
                    fill(&login, || Err(error.clone()));
                }
            }
        }
    }
}
