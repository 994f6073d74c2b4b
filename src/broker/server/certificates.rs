//! Reports when the stores of the TLS listeners expire. Open connections outlive a certificate, so nothing else shows it
//! until a client or a node connects again.

use crate::config::{BrokerConfig, ListenerRole};
use crate::sorted::SortedMap;
use crate::types::Timestamp;
use millstream_client::internal::CertificateExpiry;

/// How often the log repeats a warning, in ms.
const WARNING_INTERVAL_MS: i64 = 3_600_000;

/// An entry for each listener and store. The two ends of a controller listener load their stores apart, and the one
/// that expires first counts.
pub(super) fn expiries(config: &BrokerConfig, now: Timestamp) -> Vec<CertificateExpiry> {
    let (mut found, now) = (Vec::<CertificateExpiry>::new(), now.0 / 1000);
    for spec in config.listener_specs() {
        let Some(tls) = spec.tls() else { continue };
        let stores = tls.expiries(now);
        for (store, validity) in ["key", "trust"].into_iter().zip(stores) {
            let Some(validity) = validity else { continue };
            let expiry = CertificateExpiry {
                listener: spec.name.clone(),
                is_between_nodes: matches!(
                    spec.role,
                    ListenerRole::InterBroker | ListenerRole::Controller
                ),
                store: store.to_owned(),
                subject: validity.subject,
                not_before: validity.not_before,
                not_after: validity.not_after,
                remaining_seconds: validity.not_after - now,
                unusable_renewal: tls.unusable_renewal(),
            };
            let mut known = found.iter_mut();
            match known.find(|it| it.listener == spec.name && it.store == store) {
                Some(known) => {
                    let unusable = known.unusable_renewal.take();
                    let unusable = unusable.or_else(|| expiry.unusable_renewal.clone());
                    if expiry.not_after < known.not_after {
                        *known = expiry;
                    }
                    known.unusable_renewal = unusable;
                }
                None => found.push(expiry),
            }
        }
    }
    found
}

/// Logs the certificates that are due for renewal.
#[derive(Default)]
pub(super) struct ExpiryWarnings {
    /// By listener and store: the expiry that was logged, whether it had passed, and when.
    logged: SortedMap<(String, String), ((i64, bool), Timestamp)>,
}

impl ExpiryWarnings {
    pub(super) fn review(&mut self, config: &BrokerConfig, now: Timestamp) {
        for expiry in expiries(config, now).into_iter().filter(|it| it.is_due()) {
            let state = (expiry.not_after, expiry.has_expired());
            let key = (expiry.listener, expiry.store);
            let last = self.logged.get(&key);
            if last.is_some_and(|(it, at)| *it == state && now.0 < at.0 + WARNING_INTERVAL_MS) {
                continue;
            }
            let ((listener, store), subject) = (&key, expiry.subject);
            match expiry.remaining_seconds {
                ..0 => error!(
                    "listener {listener}: {subject} in its {store} store has expired, so new connections fail"
                ),
                seconds => warn!(
                    "listener {listener}: {subject} in its {store} store expires within {} h",
                    seconds.unsigned_abs().div_ceil(3600).max(1)
                ),
            }
            self.logged.insert(key, (state, now));
        }
    }
}
