//! The client's side. Two threads make its first tokens: one from cached tickets, and one that gets tickets from
//! the KDC.
//!
//! Both end after the initiator is dropped. Nothing joins them, so a KDC that hangs does not delay a shutdown.

use super::NO_SECURITY_LAYER;
use super::error::Error;
use super::hosts::HOSTS_MAX;
use super::identity::Identity;
use super::requests::{Requests, Response};
use super::sys::{self, Context};
use super::tickets::{RenewalFailure, Renewer, Schedule, Token, Wallet};
use crate::internal::lock;
use crate::sasl::settings::Settings;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

/// The logins that may wait for each thread.
const QUEUED_MAX: usize = 1024;

/// One principal's logins to any number of brokers.
pub(in crate::sasl) struct Initiator {
    identity: Identity,
    schedule: Schedule,
    wallet: Wallet,
    messages: SyncSender<Message>,
}

pub(super) enum Message {
    Login {
        host: String,
        result: Weak<Slot>,
    },
    Rejected,
    /// The wallet has new hosts.
    Prefetch,
    Response(Response),
}

#[derive(Default)]
pub(super) struct Slot {
    result: Mutex<Option<Result<Token, Error>>>,
    filled: Condvar,
}

impl Initiator {
    /// Equal settings share one initiator, so that its tickets outlast a reload.
    pub(in crate::sasl) fn load(settings: &Settings<'_>) -> Result<Arc<Initiator>, String> {
        static RUNNING: Mutex<Vec<Weak<Initiator>>> = Mutex::new(Vec::new());
        let (identity, schedule) = (Identity::load(settings)?, Schedule::load(settings)?);
        // As in Java, a keytab beside a cache is not needed until that has no ticket.
        if identity.cache.is_none() {
            if identity.principal.is_none() {
                return Err("a login from a keytab needs a principal other than *".to_owned());
            }
            identity.check_keytab()?;
        }
        let mut running = lock(&RUNNING);
        running.retain(|it| it.strong_count() > 0);
        let mut others = running.iter().filter_map(Weak::upgrade);
        if let Some(equal) = others.find(|it| it.identity == identity && it.schedule == schedule) {
            return Ok(equal);
        }
        let initiator = Arc::new(Initiator::start(identity, schedule)?);
        running.push(Arc::downgrade(&initiator));
        Ok(initiator)
    }

    /// Another initiator with the same settings, and none of this one's tickets.
    pub(in crate::sasl) fn without_tickets(&self) -> Result<Initiator, String> {
        Initiator::start(self.identity.clone(), self.schedule)
    }

    fn start(identity: Identity, schedule: Schedule) -> Result<Initiator, String> {
        let renewer = Renewer::new(identity.clone(), schedule);
        let (wallet, cached) = (renewer.wallet(), renewer.wallet());
        let ((messages, all), (to_kdc, uncached)) =
            (sync_channel(QUEUED_MAX), sync_channel(QUEUED_MAX));
        let to_kdc = Arc::new(to_kdc);
        let requests = Requests::new(renewer.wallet(), Arc::downgrade(&to_kdc));
        let thread = |name: &str| thread::Builder::new().name(name.to_owned());
        thread("kerberos-kdc")
            .spawn(move || ask_kdc(renewer, requests, &uncached))
            .and_then(|_| thread("kerberos").spawn(move || use_cached(&cached, all, &to_kdc)))
            .map_err(|error| format!("failed to start the threads for Kerberos: {error}"))?;
        Ok(Initiator {
            identity,
            schedule,
            wallet,
            messages,
        })
    }

    /// Requests the first token for a broker, without blocking.
    pub(in crate::sasl) fn request_token(&self, host: &str) -> PendingToken {
        let slot = Arc::default();
        let (host, result) = (host.to_owned(), Arc::downgrade(&slot));
        send(&self.messages, Message::Login { host, result });
        let messages = self.messages.clone();
        PendingToken { slot, messages }
    }

    /// Has tickets for these hosts requested and renewed before a login needs them. It does not block.
    pub(in crate::sasl) fn prefetch(&self, hosts: &[&str]) {
        let (now, mut has_new) = (sys::now(), false);
        for host in hosts.iter().take(HOSTS_MAX) {
            has_new |= self.wallet.hosts().note_prefetch(host, now);
        }
        if has_new {
            send(&self.messages, Message::Prefetch);
        }
    }

    /// `None` for the owner of a ticket cache.
    pub(in crate::sasl) fn principal(&self) -> Option<&str> {
        self.identity.principal.as_deref()
    }

    /// It does not wait for the KDC.
    pub(in crate::sasl) fn renewal_failure(&self) -> Option<RenewalFailure> {
        self.wallet.renewal_failure()
    }

    /// Logs in to the KDC, if there is a keytab.
    pub(in crate::sasl) fn verify(&self) -> Result<(), Error> {
        self.identity.verify().map(drop)
    }
}

fn use_cached(wallet: &Wallet, messages: Receiver<Message>, to_kdc: &SyncSender<Message>) {
    for message in messages {
        if let Message::Login { host, result } = &message {
            wallet.hosts().note_use(host, sys::now());
            if let Some(token) = wallet.cached_token(host) {
                fill(result, || Ok(token));
                continue;
            }
        }
        send(to_kdc, message);
    }
}

fn ask_kdc(mut renewer: Renewer, mut requests: Requests, messages: &Receiver<Message>) {
    /// A timeout does not count the time in which the machine is suspended.
    const SLEEP_MAX: Duration = Duration::from_secs(60);
    loop {
        if renewer.time_left().is_zero() {
            // It has logged the failure, and set the time of the next attempt.
            let _ = renewer.renew();
        }
        let until_retry = requests.start_due(&mut renewer);
        match messages.recv_timeout(renewer.time_left().min(until_retry).min(SLEEP_MAX)) {
            // A login that has been given up does not cause a request.
            Ok(Message::Login { result, .. }) if result.strong_count() == 0 => {}
            Ok(Message::Login { host, result }) => match renewer.ensure_valid() {
                Ok(()) => requests.add_login(host, result),
                Err(error) => fill(&result, || Err(error)),
            },
            Ok(Message::Response(response)) => requests.finish(response, &mut renewer),
            // A failure is retried and reported like that of a renewal.
            Ok(Message::Prefetch) => _ = renewer.ensure_valid(),
            Ok(Message::Rejected) => renewer.renew_early(),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

fn send(queue: &SyncSender<Message>, message: Message) {
    if let Err(TrySendError::Full(refused) | TrySendError::Disconnected(refused)) =
        queue.try_send(message)
        && let Message::Login { result, .. } = refused
    {
        let cause = format!("{QUEUED_MAX} logins wait for the KDC");
        fill(&result, || Err(Error::unreachable(&cause)));
    }
}

/// Does nothing for a login that has been given up.
pub(super) fn fill(slot: &Weak<Slot>, make: impl FnOnce() -> Result<Token, Error>) {
    if let Some(slot) = slot.upgrade() {
        let result = make();
        *lock(&slot.result) = Some(result);
        slot.filled.notify_one();
    }
}

/// A login's first token, and the rest of its exchange.
pub(in crate::sasl) type FirstToken = (Vec<u8>, InitiatorExchange);

/// A first token that has been requested.
pub(in crate::sasl) struct PendingToken {
    slot: Arc<Slot>,
    messages: SyncSender<Message>,
}

impl PendingToken {
    /// `None` if it is not ready within that time.
    pub(in crate::sasl) fn take(&self, timeout: Duration) -> Option<Result<FirstToken, Error>> {
        let mut result = lock(&self.slot.result);
        if !timeout.is_zero() {
            let waited = (self.slot.filled).wait_timeout_while(result, timeout, |it| it.is_none());
            result = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        Some(result.take()?.map(|(token, context)| {
            let messages = self.messages.clone();
            (token, InitiatorExchange { context, messages })
        }))
    }
}

/// An exchange that waits for the broker's offer. Its methods do not block.
pub(in crate::sasl) struct InitiatorExchange {
    context: Context,
    messages: SyncSender<Message>,
}

impl InitiatorExchange {
    /// Verifies the offer, and returns the choice of no security layer.
    pub(in crate::sasl) fn choose(mut self, offer: &[u8]) -> Result<Vec<u8>, String> {
        let offer = (self.context.unwrap(offer))
            .map_err(|error| format!("the broker has not proved its identity: {error}"))?;
        match offer[..] {
            [layers, _, _, _] if layers & NO_SECURITY_LAYER != 0 => {
                Ok(self.context.wrap(&[NO_SECURITY_LAYER, 0, 0, 0])?)
            }
            _ => Err(
                "the broker requires a GSSAPI security layer, which is not supported".to_owned(),
            ),
        }
    }

    /// The broker has refused the ticket.
    pub(in crate::sasl) fn on_rejection(&self) {
        send(&self.messages, Message::Rejected);
    }
}
