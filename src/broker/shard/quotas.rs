//! Quotas bind all connections of a broker together, but every shard answers from its own *leases*: portions of what
//! a quota has left. A shard goes to the broker's ledger only when a lease is used up, and every [`LEASE_MS`] to report
//! its usage. Leases shrink as a client nears its quota, and one that is over it is counted request by request, with
//! Kafka's throttle times.
//!
//! A shard never waits for the ledger. If another one holds it, the last verdict stands and the usage is reported later.

use super::quota_usage::ClientLedger;
use crate::config::BrokerConfig;
use crate::mail::{Debit, Resource, Way};
use crate::metadata::QuotaOwner;
use crate::metrics::QuotaSource;
use crate::quota::{Least, Ledger, Window};
use crate::sorted::SortedMap;
use crate::types::{Few, Now};
use std::sync::{Arc, Mutex};

/// How long leases last. One lease is at most what its quota allows in this time.
const LEASE_MS: u64 = 100;

/// One shard's access to the ledgers. Clones share the ledgers.
#[derive(Clone)]
pub(super) struct Quotas {
    clients: Leases<(Resource, QuotaOwner)>,
    replicas: Leases<Way>,
    sample_ms: u64,
    /// The time over which an idle client may use its quota at once.
    burst_ms: u64,
    /// When the leases end.
    due_us: Option<u64>,
}

#[derive(Clone)]
struct Leases<K> {
    ledger: Arc<Mutex<Ledger<K>>>,
    leases: SortedMap<K, Lease>,
    shards: u16,
}

#[derive(Clone, Copy, Default)]
struct Lease {
    /// The quota that it was granted under.
    bound: f64,
    granted: f64,
    /// Usage that the ledger does not have yet.
    unreported: f64,
    throttled_until_ms: u64,
}

impl<K: Ord + Clone> Leases<K> {
    fn new(window: Window, shards: u16) -> Leases<K> {
        Leases {
            ledger: Arc::new(Mutex::new(Ledger::new(window))),
            leases: SortedMap::new(),
            shards,
        }
    }

    /// Records usage, or a refund if `amount` is negative. Returns the throttle time in ms.
    fn charge(&mut self, key: &K, amount: f64, bound: f64, now_ms: u64) -> u64 {
        let lease = match self.leases.get_mut(key) {
            Some(lease) => lease,
            None => self.leases.entry(key.clone()).or_default(),
        };
        lease.unreported += amount;
        if lease.bound == bound && (0.0..lease.granted).contains(&lease.unreported) {
            return 0;
        }
        if let Ok(mut ledger) = self.ledger.try_lock() {
            let throttle_ms = ledger.charge(key.clone(), lease.unreported, bound, now_ms);
            let share = ledger.headroom(key, bound, now_ms) / f64::from(2 * self.shards);
            *lease = Lease {
                bound,
                granted: share.min(bound * LEASE_MS as f64 / 1000.0),
                unreported: 0.0,
                throttled_until_ms: now_ms.saturating_add(throttle_ms),
            };
        }
        lease.throttled_until_ms.saturating_sub(now_ms)
    }

    /// See [`Ledger::borrow`]. While the ledger is busy, the client asks again.
    fn borrow(&mut self, key: K, amount: f64, bound: f64, now_ms: u64) -> u64 {
        let Ok(mut ledger) = self.ledger.try_lock() else {
            return 1;
        };
        if let Some(lease) = self.leases.remove(&key) {
            ledger.charge(key.clone(), lease.unreported, f64::MAX, now_ms);
        }
        ledger.borrow(key, amount, bound, now_ms)
    }

    /// Reports all usage and ends the leases. Returns false if the ledger is busy.
    fn expire(&mut self, now_ms: u64) -> bool {
        let Ok(mut ledger) = self.ledger.try_lock() else {
            return self.leases.is_empty();
        };
        for (key, lease) in std::mem::take(&mut self.leases) {
            if lease.unreported != 0.0 {
                ledger.charge(key, lease.unreported, f64::MAX, now_ms);
            }
        }
        true
    }
}

impl Quotas {
    pub(super) fn new(config: &BrokerConfig) -> Quotas {
        let clients = Window {
            samples: config.quota_samples,
            sample_ms: config.quota_window_ms,
            least: Least::AllSamples,
        };
        let replicas = Window {
            samples: config.replication.quota_samples,
            sample_ms: config.replication.quota_window_ms,
            least: Least::OneSample,
        };
        Quotas {
            clients: Leases::new(clients, config.shards),
            replicas: Leases::new(replicas, config.shards),
            sample_ms: config.quota_window_ms,
            burst_ms: u64::from(config.quota_samples - 1) * config.quota_window_ms,
            due_us: None,
        }
    }

    /// The clients' ledger, for the metrics.
    pub(super) fn client_ledger(&self) -> Arc<dyn QuotaSource> {
        Arc::new(ClientLedger {
            ledger: self.clients.ledger.clone(),
            sample_ms: self.sample_ms,
        })
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    pub(super) fn expire_leases(&mut self, now: Now) {
        let now_ms = now.monotonic_us / 1000;
        let is_done = self.clients.expire(now_ms) && self.replicas.expire(now_ms);
        self.due_us = (!is_done).then_some(now.monotonic_us + 1000);
    }

    /// Records bytes of throttled replicas. Returns for how many ms replicas outside the ISR get no more.
    pub(super) fn charge_replicas(&mut self, now: Now, way: Way, bytes: u64, bound: u64) -> i32 {
        self.due_us
            .get_or_insert(now.monotonic_us + LEASE_MS * 1000);
        let throttle_ms =
            self.replicas
                .charge(&way, bytes as f64, bound as f64, now.monotonic_us / 1000);
        i32::try_from(throttle_ms).unwrap_or(i32::MAX)
    }

    /// Records what a request has used. Returns its throttle time in ms.
    pub(super) fn charge(&mut self, now: Now, debits: Vec<Debit>) -> i32 {
        self.due_us
            .get_or_insert(now.monotonic_us + LEASE_MS * 1000);
        let now_ms = now.monotonic_us / 1000;
        let mut throttle_ms = 0;
        let (mut refundable, mut oversized) = (Few::new(), None);
        for debit in debits {
            let key = (debit.resource, debit.owner);
            // A response that exceeds a whole burst would be refused forever.
            if debit.only_if_free && debit.amount > debit.bound * self.burst_ms as f64 / 1000.0 {
                oversized = Some((key, debit.amount, debit.bound));
                continue;
            }
            let ms = self.clients.charge(&key, debit.amount, debit.bound, now_ms);
            // Kafka throttles for request time by one sample at most.
            throttle_ms = throttle_ms.max(if debit.resource == Resource::Time {
                ms.min(self.sample_ms)
            } else {
                ms
            });
            if debit.only_if_free {
                refundable.push((key, debit.amount, debit.bound));
            }
        }
        if let Some((key, amount, bound)) = oversized.filter(|_| throttle_ms == 0) {
            throttle_ms = self.clients.borrow(key, amount, bound, now_ms);
        }
        if throttle_ms > 0 {
            for (key, amount, bound) in refundable {
                self.clients.charge(&key, -amount, bound, now_ms);
            }
        }
        i32::try_from(throttle_ms).unwrap_or(i32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Window = Window {
        samples: 11,
        sample_ms: 1000,
        least: Least::AllSamples,
    };
    const BOUND: f64 = 1e6;

    /// Bytes that greedy connections, one on each shard, send in two minutes.
    fn sent(shards: usize, mut charge: impl FnMut(usize, Option<f64>, u64) -> u64) -> f64 {
        let (mut muted_until, mut total) = (vec![0; shards], 0.0);
        for time_ms in 0..120_000 {
            for (shard, until_ms) in muted_until.iter_mut().enumerate() {
                if time_ms % LEASE_MS == 0 {
                    charge(shard, None, time_ms);
                }
                if *until_ms <= time_ms {
                    *until_ms = time_ms + charge(shard, Some(2000.0), time_ms);
                    total += 2000.0;
                }
            }
        }
        total
    }

    #[test]
    fn leases_admit_what_a_single_ledger_does() {
        for count in [1, 64] {
            let mut ledger = Ledger::new(WINDOW);
            let exact = sent(count, |_, bytes, now_ms| {
                bytes.map_or(0, |bytes| ledger.charge((), bytes, BOUND, now_ms))
            });
            let mut shards = vec![Leases::new(WINDOW, count as u16); count];
            let leased = sent(count, |shard, bytes, now_ms| match bytes {
                Some(bytes) => shards[shard].charge(&(), bytes, BOUND, now_ms),
                None => u64::from(shards[shard].expire(now_ms)),
            });
            assert!(
                (0.95..1.05).contains(&(leased / exact)),
                "{count} shards: {leased} of {exact}"
            );
        }
    }

    #[test]
    fn usage_is_kept_while_the_ledger_is_busy() {
        let mut first = Leases::new(WINDOW, 2);
        let mut second = first.clone();
        let busy = second.ledger.lock().unwrap();
        assert_eq!(first.charge(&(), 12.0 * BOUND, BOUND, 0), 0);
        assert!(!first.expire(0));
        drop(busy);
        assert!(first.expire(0));
        assert_eq!(second.charge(&(), 0.0, BOUND, 0), 2000);
    }

    #[test]
    fn lowered_quota_voids_the_lease() {
        let mut leases = Leases::new(WINDOW, 1);
        assert_eq!(leases.charge(&(), 1000.0, BOUND, 0), 0);
        assert_eq!(leases.charge(&(), 1000.0, 100.0, 0), 10_000);
    }
}
