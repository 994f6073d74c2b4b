//! Certificates that have expired, are due for renewal, or have a renewal that cannot be used.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::text::duration;
use millstream_client::internal::CertificateExpiry;

pub(super) fn expiring(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(node, broker)| {
        let mut due = Vec::from_iter(broker.health.certificates.iter().filter(|it| it.is_due()));
        due.sort_by_key(|it| it.remaining_seconds);
        let has_expired = due.first()?.has_expired();
        let problem = match has_expired {
            true => format!("A certificate of broker {node} has expired, so new connections fail."),
            false => format!("A certificate of broker {node} expires soon."),
        };
        let fix = "Replace the store's file. If that is done, the broker's log says why it keeps the old one.";
        let finding = Finding::new(Kind::ExpiringCertificate, &node.to_string(), problem);
        let finding = finding.evidence(due.into_iter().map(describe));
        Some(finding.critical_if(has_expired).fix(fix, &[]))
    });
    findings.collect()
}

pub(super) fn unusable_renewals(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(node, broker)| {
        let causes = broker.health.certificates.iter().filter_map(|it| {
            let cause = it.unusable_renewal.as_ref()?;
            Some(format!("listener {}: {cause}", it.listener))
        });
        let mut causes = Vec::from_iter(causes);
        causes.dedup();
        let problem = format!("Broker {node} keeps its old TLS stores, and a restart would load ones that do not work.");
        let fix = "Correct the files or restore the old ones. To change the CA, first add it to the trust store of every \
                   node, and replace the key stores afterwards.";
        let finding = Finding::new(Kind::UnusableRenewal, &node.to_string(), problem);
        (!causes.is_empty()).then(|| finding.evidence(causes).fix(fix, &[]))
    });
    findings.collect()
}

fn describe(expiry: &CertificateExpiry) -> String {
    let time = duration(expiry.remaining_seconds.unsigned_abs() as f64);
    let when = match expiry.has_expired() {
        true => format!("expired {time} ago"),
        false => format!("expires in {time}"),
    };
    format!(
        "{} in the {} store of listener {} {when}",
        expiry.subject, expiry.store, expiry.listener
    )
}
