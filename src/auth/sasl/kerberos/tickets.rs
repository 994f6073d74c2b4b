//! An initiator's tickets, and the renewal of its ticket-granting ticket.
//!
//! A renewal starts a new cache, to which each known host moves as soon as it has a ticket there. So a login rarely has
//! to wait for the KDC, and an outage goes unnoticed for at least the last fifth of a ticket's lifetime.

use super::error::Error;
use super::hosts::{BACKOFF, Hosts, next_backoff};
use super::identity::Identity;
use super::keytab_login;
use super::sys::{self, Context, TicketCache};
use crate::internal::lock;
use crate::sasl::settings::Settings;
use crate::sasl::{ConfigError, random_bytes};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Lifetimes are in whole seconds, so a ticket with less than this left may have expired.
const LIFETIME_MIN: Duration = Duration::from_secs(2);

/// The `sasl.kerberos.*` properties that pace renewals.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Schedule {
    window: f64,
    jitter: f64,
    interval_min: Duration,
}

impl Schedule {
    pub(super) fn load(settings: &Settings<'_>) -> Result<Schedule, ConfigError> {
        let share = |key: &str, default: f64| match settings.parse(key, default)? {
            share @ 0.0..=1.0 => Ok(share),
            _ => Err(ConfigError(format!("{key} must be between 0 and 1"))),
        };
        Ok(Schedule {
            window: share("sasl.kerberos.ticket.renew.window.factor", 0.8)?,
            jitter: share("sasl.kerberos.ticket.renew.jitter", 0.05)?,
            interval_min: settings.duration("sasl.kerberos.min.time.before.relogin", 60_000)?,
        })
    }

    /// After how long a ticket with that lifetime is renewed. `random` is between 0 and 1. The minimum interval gives
    /// way to a ticket that would expire first.
    fn delay(&self, lifetime: Duration, random: f64) -> Duration {
        let delay = lifetime.mul_f64((self.window + self.jitter * random).min(1.0));
        let fits = self.interval_min < lifetime;
        delay.max(if fits { self.interval_min } else { BACKOFF[0] })
    }
}

/// One cache. Times are Unix times.
pub(super) struct Tickets {
    cache: TicketCache,
    expires_at: Duration,
}

impl Tickets {
    fn new(cache: TicketCache) -> Result<Tickets, Error> {
        let lifetime = cache.lifetime()?;
        if lifetime.is_zero() {
            return Err(Error::expired("Ticket expired"));
        }
        Ok(Tickets {
            cache,
            expires_at: sys::now() + lifetime,
        })
    }

    /// A token for the host, and when its ticket expires. It asks the KDC unless the cache has that ticket.
    pub(super) fn initiate(&self, service: &str, host: &str) -> Result<(Token, Duration), Error> {
        let initiated = Context::initiate(&self.cache, service, host)?;
        let expires_at = self.expires_at.min(sys::now() + initiated.lifetime);
        Ok(((initiated.token, initiated.context), expires_at))
    }
}

/// A client's first token.
pub(super) type Token = (Vec<u8>, Context);

/// Why there are no new tickets.
#[derive(Debug)]
pub struct RenewalFailure {
    /// The error of the last attempt.
    pub cause: Error,
    /// How long the old ones still work, if there are any.
    pub time_left: Duration,
}

/// The current tickets, which the KDC's thread replaces.
#[derive(Clone)]
pub(super) struct Wallet {
    pub(super) service: String,
    current: Arc<Mutex<Option<Arc<Tickets>>>>,
    hosts: Arc<Mutex<Hosts<Tickets>>>,
    /// Why the last attempt to get a ticket-granting ticket has failed.
    error: Arc<Mutex<Option<Error>>>,
}

impl Wallet {
    /// A token for the host, if that needs no request to the KDC.
    pub(super) fn cached_token(&self, host: &str) -> Option<Token> {
        let (tickets, expires_at) = self.hosts().ticket(host)?;
        if expires_at < sys::now() + LIFETIME_MIN {
            return None;
        }
        Some(tickets.initiate(&self.service, host).ok()?.0)
    }

    pub(super) fn renewal_failure(&self) -> Option<RenewalFailure> {
        let error = lock(&self.error).clone();
        let cause = error.or_else(|| self.hosts().outage())?;
        let own = self.get().map_or(Duration::ZERO, |it| it.expires_at);
        let expires_at = self.hosts().first_expiry().map_or(own, |it| it.min(own));
        let time_left = expires_at.saturating_sub(sys::now());
        Some(RenewalFailure { cause, time_left })
    }

    /// Shards take this lock too, so its holder must not call the library.
    pub(super) fn hosts(&self) -> MutexGuard<'_, Hosts<Tickets>> {
        lock(&self.hosts)
    }

    /// The newest cache, unless its ticket-granting ticket has expired.
    pub(super) fn valid(&self) -> Option<Arc<Tickets>> {
        self.get().filter(|it| sys::now() < it.expires_at)
    }

    fn get(&self) -> Option<Arc<Tickets>> {
        lock(&self.current).clone()
    }
}

/// What talks to the KDC of the principal's own realm. Each method may block until the library gives up.
pub(super) struct Renewer {
    identity: Identity,
    schedule: Schedule,
    wallet: Wallet,
    /// The caches that hosts may still use. Dropping one calls the library, so that is left to this thread.
    replaced: Vec<Arc<Tickets>>,
    renewed_at: Duration,
    /// `None` until a ticket is needed.
    renew_at: Option<Duration>,
    /// The pause after the last login, if that has failed. It ends at `renew_at`.
    backoff: Option<Duration>,
}

impl Renewer {
    pub(super) fn new(identity: Identity, schedule: Schedule) -> Renewer {
        let wallet = Wallet {
            service: identity.service.clone(),
            current: Arc::default(),
            hosts: Arc::new(Mutex::new(Hosts::new())),
            error: Arc::default(),
        };
        Renewer {
            identity,
            schedule,
            wallet,
            replaced: Vec::new(),
            renewed_at: Duration::ZERO,
            renew_at: None,
            backoff: None,
        }
    }

    pub(super) fn wallet(&self) -> Wallet {
        self.wallet.clone()
    }

    /// The time until [`Renewer::renew`] is due.
    pub(super) fn time_left(&self) -> Duration {
        self.renew_at
            .map_or(Duration::MAX, |at| at.saturating_sub(sys::now()))
    }

    /// A broker has refused a ticket, perhaps because it no longer has that key.
    pub(super) fn renew_early(&mut self) {
        let earliest = self
            .renewed_at
            .saturating_add(self.schedule.interval_min.max(BACKOFF[0]));
        if self.backoff.is_none() {
            self.renew_at = self.renew_at.map(|at| at.min(earliest));
        }
    }

    /// A service ticket that expires before its cache brings the renewal forward.
    pub(super) fn renew_before(&mut self, tickets: &Arc<Tickets>, expires_at: Duration) {
        let is_current = (self.wallet.get()).is_some_and(|it| Arc::ptr_eq(&it, tickets));
        if is_current && expires_at + LIFETIME_MIN < tickets.expires_at {
            self.renew_at = self.renew_at.min(Some(self.renewal_time(expires_at)));
        }
    }

    /// Gets a ticket-granting ticket, unless there is a valid one or the last attempt has just failed.
    pub(super) fn ensure_valid(&mut self) -> Result<(), Error> {
        let error = lock(&self.wallet.error).clone();
        match (self.wallet.valid(), error) {
            (Some(_), _) => Ok(()),
            (None, Some(error)) if !self.time_left().is_zero() => Err(error),
            (None, _) => self.renew(),
        }
    }

    /// Replaces the ticket-granting ticket. After a failure, the old one stays in use.
    pub(super) fn renew(&mut self) -> Result<(), Error> {
        let old = self.wallet.get();
        let renewed = self.log_in(old.as_deref()).map(Arc::new);
        match &renewed {
            Ok(tickets) => {
                if self.backoff.take().is_some() {
                    tracing::info!("got a Kerberos ticket again");
                }
                self.renewed_at = sys::now();
                self.renew_at = Some(self.renewal_time(tickets.expires_at));
                *lock(&self.wallet.current) = Some(tickets.clone());
                self.replaced.retain(|it| Arc::strong_count(it) > 1);
                self.replaced.extend(old);
            }
            Err(error) => {
                if self.backoff.is_none() && old.is_some() {
                    tracing::warn!("failed to renew the Kerberos ticket: {error}");
                }
                let pause = next_backoff(self.backoff);
                self.backoff = Some(pause);
                self.renew_at = Some(sys::now() + pause);
            }
        }
        *lock(&self.wallet.error) = renewed.as_ref().err().cloned();
        renewed.map(drop)
    }

    fn log_in(&self, old: Option<&Tickets>) -> Result<Tickets, Error> {
        let Identity {
            principal,
            keytab,
            cache,
            ..
        } = &self.identity;
        let from_cache = cache.as_ref().map(|cache| {
            let copy =
                TicketCache::copy_of(cache.name(), principal.as_deref()).and_then(Tickets::new);
            match (copy, old) {
                (Ok(copy), Some(old)) if copy.expires_at > old.expires_at + LIFETIME_MIN => {
                    Ok(copy)
                }
                // Nobody has run kinit meanwhile.
                (_, Some(old)) => old.cache.renewed().and_then(Tickets::new),
                (copy, None) => copy,
            }
        });
        match (from_cache, keytab, principal) {
            (Some(Ok(tickets)), ..) => Ok(tickets),
            (_, Some(keytab), Some(principal)) => {
                self.identity.check_keytab().map_err(Error::other)?;
                Tickets::new(keytab_login::log_in(keytab, principal)?.0)
            }
            (Some(failed), ..) => failed,
            (None, ..) => Err(Error::other("a login from a keytab needs a principal")),
        }
    }

    fn renewal_time(&self, expires_at: Duration) -> Duration {
        let (now, [random]) = (sys::now(), random_bytes());
        let lifetime = expires_at.saturating_sub(now);
        now + self.schedule.delay(lifetime, f64::from(random) / 255.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sasl::settings::JaasFile;

    #[test]
    fn a_ticket_is_renewed_in_its_window_and_before_it_expires() {
        let schedule = Schedule::load(&Settings::client(&|_| None, JaasFile::Ignored)).unwrap();
        for (lifetime, random, expected_ms) in [
            (1000, 0.0, 800_000),
            (1000, 1.0, 850_000),
            (70, 0.0, 60_000),
            (10, 0.0, 8000),
            (0, 0.0, 250),
        ] {
            let delay = schedule.delay(Duration::from_secs(lifetime), random);
            assert_eq!(delay.as_millis(), expected_ms, "{lifetime} s");
        }
        let nonsense = Settings::client(&|_| Some("NaN".into()), JaasFile::Ignored);
        assert!(Schedule::load(&nonsense).is_err());
    }
}
