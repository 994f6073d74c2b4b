//! Kerberos tickets that a node cannot renew, and keytabs that cannot be used.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::text::duration;

pub(super) fn unrenewed_tickets(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(node, broker)| {
        let tickets = &broker.health.unrenewed_tickets;
        let seconds = tickets.iter().map(|it| it.remaining_seconds).min()?;
        let problem = match seconds {
            0 => format!(
                "Broker {node} has no valid Kerberos ticket, so it cannot connect to other nodes."
            ),
            _ => format!(
                "Broker {node} cannot renew its Kerberos ticket, which expires in {}.",
                duration(seconds as f64)
            ),
        };
        let causes = (tickets.iter()).map(|it| format!("listener {}: {}", it.listener, it.cause));
        let fix =
            "Restore the KDC or the keytab. Until then, restart no node: it could not rejoin.";
        let finding = Finding::new(Kind::UnrenewedTicket, &node.to_string(), problem);
        Some(
            finding
                .evidence(causes)
                .critical_if(seconds == 0)
                .fix(fix, &[]),
        )
    });
    findings.collect()
}

pub(super) fn unusable_keytabs(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(node, broker)| {
        let causes = &broker.health.unusable_keytabs;
        let problem = format!("Broker {node} refuses Kerberos logins, and would not restart.");
        let finding = Finding::new(Kind::UnusableKeytab, &node.to_string(), problem);
        let fix = "Restore the keytab, which applies at once.";
        (!causes.is_empty()).then(|| finding.evidence(causes.clone()).fix(fix, &[]))
    });
    findings.collect()
}
