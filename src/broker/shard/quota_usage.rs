//! Reads the ledger of client quotas for the metrics. Shards never wait for its lock.

use crate::mail::Resource;
use crate::metadata::QuotaOwner;
use crate::metrics::{QuotaKind, QuotaSource, QuotaUsage};
use crate::quota::Ledger;
use millstream_auth::internal::lock;
use millstream_formats::internal::ColdSort;
use std::sync::{Arc, Mutex};

/// The most owners that are reported for one kind of quota.
const OWNERS_MAX: usize = 100;

#[derive(Debug)]
pub(super) struct ClientLedger {
    pub(super) ledger: Arc<Mutex<Ledger<(Resource, QuotaOwner)>>>,
    /// `quota.window.size.seconds`, in ms.
    pub(super) sample_ms: u64,
}

impl QuotaSource for ClientLedger {
    fn usage(&self, kind: QuotaKind, now_ms: u64) -> Vec<QuotaUsage> {
        let (resource, throttle_ms_max) = match kind {
            QuotaKind::Produce => (Resource::Produced, f64::MAX),
            QuotaKind::Fetch => (Resource::Fetched, f64::MAX),
            QuotaKind::Request => (Resource::Time, self.sample_ms as f64),
        };
        let ledger = lock(&self.ledger);
        let active = ledger.usage(now_ms, |key| key.0 == resource);
        let mut owners = Vec::from_iter(active.map(|((_, owner), rate, throttle_ms)| QuotaUsage {
            user: owner.user.clone(),
            client_id: owner.client.clone(),
            rate,
            throttle_ms: throttle_ms.min(throttle_ms_max),
        }));
        drop(ledger);
        owners.cold_sort_by(|a, b| {
            (b.throttle_ms.total_cmp(&a.throttle_ms)).then(b.rate.total_cmp(&a.rate))
        });
        owners.truncate(OWNERS_MAX);
        owners
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quota::{Least, Window};

    #[test]
    fn usage_is_bounded_begins_with_the_throttled_and_ends_with_the_window() {
        let mut ledger = Ledger::new(Window {
            samples: 11,
            sample_ms: 1000,
            least: Least::AllSamples,
        });
        for client in 1..=1000 {
            let owner = QuotaOwner {
                user: String::new(),
                client: client.to_string(),
            };
            let bound = if client == 30 { 2.0 } else { 1e9 };
            ledger.charge((Resource::Produced, owner), client.into(), bound, 0);
        }
        let ledger = ClientLedger {
            ledger: Arc::new(Mutex::new(ledger)),
            sample_ms: 1000,
        };
        let usage = ledger.usage(QuotaKind::Produce, 0);
        let first = usage
            .iter()
            .map(|it| (&*it.client_id, it.rate, it.throttle_ms));
        assert_eq!(
            Vec::from_iter(first.take(2)),
            [("30", 3.0, 5000.0), ("1000", 100.0, 0.0)]
        );
        assert_eq!(usage.len(), OWNERS_MAX);
        assert!(ledger.usage(QuotaKind::Fetch, 0).is_empty());
        assert!(ledger.usage(QuotaKind::Produce, 11_000).is_empty());
    }

    #[test]
    fn consumer_in_debt_has_a_throttle_time() {
        let mut ledger = Ledger::new(Window {
            samples: 11,
            sample_ms: 1000,
            least: Least::AllSamples,
        });
        assert_eq!(ledger.borrow((), 100_000.0, 1_000.0, 0), 0);
        let refused_ms = ledger.borrow((), 100_000.0, 1_000.0, 500);
        assert!(refused_ms >= 99_500);
        let throttle_ms = |now_ms| ledger.usage(now_ms, |_| true).next().map(|it| it.2);
        assert_eq!(throttle_ms(1_000), Some(refused_ms as f64));
        assert_eq!(throttle_ms(60_000), Some(40_000.0));
        assert_eq!(throttle_ms(100_000), None);
    }
}
