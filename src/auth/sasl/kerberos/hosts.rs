//! The hosts that an initiator logs in to: each one's service ticket, and when that is requested from the KDC.
//!
//! Hosts may be in different realms, so each succeeds, fails and is retried on its own. Times are Unix times.

use super::error::Error;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A further host replaces the one that has been unused for longest.
pub(super) const HOSTS_MAX: usize = 1024;
/// The requests in flight. Retries get only a share, so that a KDC that hangs leaves room for the hosts of other realms.
const REQUESTS_MAX: usize = 64;
const RETRIES_MAX: usize = 16;
/// A host without a valid ticket is retried for this long after its last use.
const UNUSED_MAX: Duration = Duration::from_secs(60);
/// The pause after a failed request for a ticket that nothing needs yet.
const PREFETCH_BACKOFF: Duration = Duration::from_secs(60);
/// The pause after a failed request doubles from the first to the second.
pub(super) const BACKOFF: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(10)];

pub(super) fn next_backoff(last: Option<Duration>) -> Duration {
    last.map_or(BACKOFF[0], |last| BACKOFF[1].min(last * 2))
}

/// `C` is a cache with a ticket-granting ticket.
pub(super) struct Hosts<C>(BTreeMap<String, Host<C>>);

struct Host<C> {
    /// The cache that has its ticket, and when that expires. It stays until a request succeeds.
    ticket: Option<(Arc<C>, Duration)>,
    /// The last login or prefetch, and the last login.
    used_at: Duration,
    login_at: Option<Duration>,
    is_requested: bool,
    failure: Option<Failure>,
}

struct Failure {
    error: Error,
    /// The host has a ticket to replace, or a login has needed one lately.
    is_urgent: bool,
    backoff: Duration,
    retry_at: Duration,
}

impl<C> Host<C> {
    fn is_in(&self, cache: &Arc<C>) -> bool {
        (self.ticket.as_ref()).is_some_and(|(own, _)| Arc::ptr_eq(own, cache))
    }

    fn pause(&self, now: Duration) -> Option<&Failure> {
        self.failure.as_ref().filter(|it| now < it.retry_at)
    }
}

impl<C> Hosts<C> {
    pub(super) fn new() -> Hosts<C> {
        Hosts(BTreeMap::new())
    }

    /// Records that a login needs the host's ticket.
    pub(super) fn note_use(&mut self, name: &str, now: Duration) {
        self.note_prefetch(name, now);
        let host = self.0.get_mut(name).expect("it has just been noted");
        host.login_at = Some(now);
        host.failure.take_if(|it| !it.is_urgent);
    }

    /// Records that the host's ticket may be needed. Returns whether the host is new.
    pub(super) fn note_prefetch(&mut self, name: &str, now: Duration) -> bool {
        if let Some(host) = self.0.get_mut(name) {
            host.used_at = now;
            return false;
        }
        if self.0.len() == HOSTS_MAX {
            let idle = self.0.iter().filter(|(_, host)| !host.is_requested);
            if let Some((oldest, _)) = idle.min_by_key(|(_, host)| host.used_at) {
                self.0.remove(&oldest.clone());
            }
        }
        let host = Host {
            ticket: None,
            used_at: now,
            login_at: None,
            is_requested: false,
            failure: None,
        };
        self.0.insert(name.to_owned(), host);
        true
    }

    pub(super) fn ticket(&self, name: &str) -> Option<(Arc<C>, Duration)> {
        self.0.get(name)?.ticket.clone()
    }

    /// The error of the host's last request, until the next is due.
    pub(super) fn recent_error(&self, name: &str, now: Duration) -> Option<Error> {
        Some(self.0.get(name)?.pause(now)?.error.clone())
    }

    /// The error of any needed host whose KDC has not responded.
    pub(super) fn outage(&self) -> Option<Error> {
        let mut failures = self.0.values().filter_map(|host| host.failure.as_ref());
        Some(
            failures
                .find(|it| it.is_urgent && it.error.is_outage())?
                .error
                .clone(),
        )
    }

    /// When the first ticket expires, of those that the KDC has not refused to replace.
    pub(super) fn first_expiry(&self) -> Option<Duration> {
        let hosts = self.0.values();
        let known =
            hosts.filter(|host| host.failure.as_ref().is_none_or(|it| it.error.is_outage()));
        known.filter_map(|host| Some(host.ticket.as_ref()?.1)).min()
    }

    /// When the next pause ends.
    pub(super) fn next_retry(&self, now: Duration) -> Option<Duration> {
        let pauses = self.0.values().filter_map(|host| host.pause(now));
        pauses.map(|it| it.retry_at).min()
    }

    /// The hosts whose tickets are to be requested now: those that `cache` lacks, and those that a login waits for. Each
    /// needs a call of [`Hosts::finish_request`].
    pub(super) fn start_requests(
        &mut self,
        cache: &Arc<C>,
        is_awaited: impl Fn(&str) -> bool,
        now: Duration,
    ) -> Vec<String> {
        let in_flight = || self.0.values().filter(|host| host.is_requested);
        let mut requests = in_flight().count();
        let mut retries = in_flight().filter(|host| host.failure.is_some()).count();
        let mut due = Vec::from_iter(self.0.iter_mut().filter(|(name, host)| {
            let is_needed = !host.is_in(cache) || host.failure.is_some() || is_awaited(name);
            is_needed && !host.is_requested && host.pause(now).is_none()
        }));
        // Logins go first, and retries take turns.
        due.sort_by_key(|(name, host)| {
            let retry_at = host.failure.as_ref().map(|it| it.retry_at);
            (!is_awaited(name), retry_at)
        });
        let mut started = Vec::new();
        for (name, host) in due {
            let is_retry = host.failure.is_some();
            if requests < REQUESTS_MAX && !(is_retry && retries >= RETRIES_MAX) {
                requests += 1;
                retries += usize::from(is_retry);
                host.is_requested = true;
                started.push(name.clone());
            }
        }
        started
    }

    /// Takes the new ticket's cache and expiry, or the error. Returns whether the previous request had failed.
    pub(super) fn finish_request(
        &mut self,
        name: &str,
        outcome: Result<(Arc<C>, Duration), Error>,
        now: Duration,
    ) -> bool {
        let Some(host) = self.0.get_mut(name) else {
            return false;
        };
        host.is_requested = false;
        let last_backoff = host.failure.take().map(|it| it.backoff);
        let has_valid_ticket = host.ticket.as_ref().is_some_and(|(_, end)| now < *end);
        match outcome {
            Ok(ticket) => host.ticket = Some(ticket),
            Err(error) if has_valid_ticket || now < host.used_at + UNUSED_MAX => {
                let is_urgent =
                    has_valid_ticket || host.login_at.is_some_and(|at| now < at + UNUSED_MAX);
                let backoff = match is_urgent {
                    true => next_backoff(last_backoff),
                    false => PREFETCH_BACKOFF,
                };
                host.failure = Some(Failure {
                    error,
                    is_urgent,
                    backoff,
                    retry_at: now + backoff,
                });
            }
            Err(_) => _ = self.0.remove(name),
        }
        last_backoff.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn start(hosts: &mut Hosts<u8>, cache: &Arc<u8>, seconds: u64) -> Vec<String> {
        hosts.start_requests(cache, |_| false, at(seconds))
    }

    #[test]
    fn a_failing_host_keeps_its_ticket_and_is_forgotten_once_that_has_expired() {
        let (mut hosts, old, new) = (Hosts::new(), Arc::new(1), Arc::new(2));
        for name in ["far", "near"] {
            hosts.note_use(name, at(0));
            assert_eq!(start(&mut hosts, &old, 0), [name]);
            hosts.finish_request(name, Ok((old.clone(), at(1000))), at(0));
        }
        assert_eq!(start(&mut hosts, &new, 800), ["far", "near"]);
        hosts.finish_request("far", Err(Error::timed_out()), at(800));
        hosts.finish_request("near", Ok((new.clone(), at(1800))), at(800));
        assert_eq!(hosts.ticket("far"), Some((old, at(1000))));
        assert!(hosts.outage().is_some() && start(&mut hosts, &new, 800).is_empty());

        assert_eq!(start(&mut hosts, &new, 1000), ["far"]);
        hosts.finish_request("far", Err(Error::timed_out()), at(1000));
        assert!(hosts.outage().is_none() && start(&mut hosts, &new, 1100).is_empty());
        assert_eq!(hosts.first_expiry(), Some(at(1800)));
    }

    #[test]
    fn a_failed_prefetch_is_no_outage_and_is_retried_slowly_until_a_login_needs_it() {
        let (mut hosts, cache) = (Hosts::new(), Arc::new(1));
        hosts.note_prefetch("retired", at(0));
        assert_eq!(start(&mut hosts, &cache, 0), ["retired"]);
        hosts.finish_request("retired", Err(Error::timed_out()), at(0));
        assert!(hosts.outage().is_none() && start(&mut hosts, &cache, 30).is_empty());

        hosts.note_use("retired", at(30));
        assert_eq!(start(&mut hosts, &cache, 30), ["retired"]);
        hosts.finish_request("retired", Err(Error::timed_out()), at(30));
        assert!(hosts.outage().is_some());
    }

    #[test]
    fn retries_that_hang_leave_room_for_other_hosts() {
        let (mut hosts, cache) = (Hosts::new(), Arc::new(1));
        for number in 0..100 {
            hosts.note_use(&format!("far{number}"), at(0));
        }
        for expected in [REQUESTS_MAX, 100 - REQUESTS_MAX] {
            let started = start(&mut hosts, &cache, 0);
            assert_eq!(started.len(), expected);
            for name in started {
                hosts.finish_request(&name, Err(Error::timed_out()), at(0));
            }
        }
        assert_eq!(start(&mut hosts, &cache, 1).len(), RETRIES_MAX);
        hosts.note_use("near", at(1));
        assert_eq!(start(&mut hosts, &cache, 1), ["near"]);
    }

    #[test]
    fn a_host_beyond_the_limit_replaces_the_least_recently_used() {
        let mut hosts = Hosts::<u8>::new();
        for (number, seconds) in (0..HOSTS_MAX).chain([0, HOSTS_MAX]).zip(0..) {
            hosts.note_use(&number.to_string(), at(seconds));
        }
        assert_eq!(hosts.0.len(), HOSTS_MAX);
        assert!(hosts.0.contains_key("0") && !hosts.0.contains_key("1"));
    }
}
