//! The authenticators that this process has accepted. As in Java they are in memory, so a login needs no disk space.

use super::authenticator;
use super::error::Error;
use super::sys;
use crate::internal::lock;
use openssl::sha::sha256;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

const ENTRIES_MAX: usize = 1 << 20;

/// Listeners may have the same key, so they share it.
static CACHE: Mutex<ReplayCache> = Mutex::new(ReplayCache::new(ENTRIES_MAX));

/// Verifies a token with `verify`, unless it has been accepted before. `principal` names its client.
pub(super) fn accept_once<T>(
    token: &[u8],
    verify: impl FnOnce() -> Result<T, Error>,
    principal: impl FnOnce(&T) -> &str,
) -> Result<T, Error> {
    let authenticator = authenticator::ciphertext(token).map(digest);
    // The entry may expire between the library's check of the token's time and the insertion.
    if let Some(authenticator) = &authenticator {
        lock(&CACHE).check(authenticator)?;
    }
    let accepted = verify()?;
    let authenticator =
        authenticator.ok_or_else(|| Error::other("the token's authenticator is malformed"))?;
    let (skew, now) = (sys::clock_skew()?.as_secs(), sys::now().as_secs());
    lock(&CACHE).insert(authenticator, principal(&accepted), skew, now)?;
    Ok(accepted)
}

type Digest = [u8; 16];

fn digest(bytes: &[u8]) -> Digest {
    let hash = sha256(bytes);
    std::array::from_fn(|index| hash[index])
}

/// Times are Unix seconds, by which the library judges an authenticator.
struct ReplayCache {
    capacity: usize,
    /// The largest `clockskew` that has applied.
    skew: u64,
    authenticators: BTreeSet<Digest>,
    /// Each authenticator and its principal, by the time of its login.
    by_time: BTreeMap<u64, Vec<(Digest, Digest)>>,
    /// No count is 0.
    by_principal: BTreeMap<Digest, usize>,
}

impl ReplayCache {
    const fn new(capacity: usize) -> ReplayCache {
        ReplayCache {
            capacity,
            skew: 0,
            authenticators: BTreeSet::new(),
            by_time: BTreeMap::new(),
            by_principal: BTreeMap::new(),
        }
    }

    fn check(&self, authenticator: &Digest) -> Result<(), Error> {
        if self.authenticators.contains(authenticator) {
            return Err(Error::replay("Request is a replay"));
        }
        Ok(())
    }

    /// No entry is evicted. A principal gets one only while it has fewer than are free, so it leaves room for the others.
    fn insert(
        &mut self,
        authenticator: Digest,
        principal: &str,
        skew: u64,
        now: u64,
    ) -> Result<(), Error> {
        self.check(&authenticator)?;
        self.skew = self.skew.max(skew);
        self.expire(now);
        let client = digest(principal.as_bytes());
        let own = self.by_principal.get(&client).copied().unwrap_or(0);
        if own >= self.capacity - self.authenticators.len() {
            return Err(Error::replay(&format!(
                "the replay cache is full: {own} of its {} entries are logins of {principal} in the last {} s; \
                 have clients reuse their connections",
                self.capacity,
                self.retention()
            )));
        }
        self.authenticators.insert(authenticator);
        self.by_principal.insert(client, own + 1);
        let logins = self.by_time.entry(now).or_default();
        logins.push((authenticator, client));
        Ok(())
    }

    /// An authenticator's time may be ahead by the skew, and it is valid for as long after that time.
    fn retention(&self) -> u64 {
        2 * self.skew
    }

    fn expire(&mut self, now: u64) {
        let oldest_live = now.saturating_sub(self.retention());
        while let Some(logins) = self.by_time.first_entry()
            && *logins.key() < oldest_live
        {
            for (authenticator, client) in logins.remove() {
                self.authenticators.remove(&authenticator);
                if let Some(own @ 2..) = self.by_principal.remove(&client) {
                    self.by_principal.insert(client, own - 1);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authenticator_is_kept_while_the_library_could_accept_it() {
        let mut cache = ReplayCache::new(100);
        cache.insert([0; 16], "alice", 300, 1000).unwrap();
        // Neither a lower skew nor a clock that steps back shortens that.
        for (login, skew, now) in [(1, 10, 1100), (2, 300, 900), (3, 300, 1600)] {
            cache.insert([login; 16], "bob", skew, now).unwrap();
            let replayed = cache.insert([0; 16], "alice", skew, now);
            assert!(replayed.unwrap_err().is_retriable());
        }
        cache.insert([4; 16], "bob", 300, 1601).unwrap();
        assert!(cache.check(&[0; 16]).is_ok());
    }

    #[test]
    fn a_full_cache_refuses_logins_and_one_principal_cannot_fill_it() {
        let (mut cache, mut accepted) = (ReplayCache::new(8), Vec::new());
        let counts = ["a", "b", "c", "d", "e"].map(|principal| {
            let logins = (0..10).map(|login| digest(format!("{principal}{login}").as_bytes()));
            let before = accepted.len();
            accepted.extend(logins.filter(|it| cache.insert(*it, principal, 300, 1000).is_ok()));
            accepted.len() - before
        });
        assert_eq!(counts, [4, 2, 1, 1, 0]);
        let error = cache.insert([0; 16], "e", 300, 1600).unwrap_err();
        assert!(error.is_retriable() && error.to_string().contains("replay cache is full"));
        assert!(accepted.iter().all(|it| cache.check(it).is_err()));

        cache.insert([0; 16], "a", 300, 1601).unwrap();
        assert_eq!(cache.authenticators.len(), 1);
        assert_eq!(Vec::from_iter(cache.by_principal.into_values()), [1]);
    }
}
