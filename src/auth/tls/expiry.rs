//! When the stores of a listener stop working.

use super::certificate;
use super::store::Identity;
use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::x509::{X509, X509Ref};

const SECONDS_PER_DAY: i64 = 86_400;

/// The validity period of the certificate that limits a store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Validity {
    /// Quoted and shortened.
    pub subject: String,
    /// In seconds since the Unix epoch.
    pub not_before: i64,
    /// In seconds since the Unix epoch.
    pub not_after: i64,
}

/// The validity periods in a listener's stores.
#[derive(Default, Debug)]
pub(super) struct Expiries {
    key_store: Option<Validity>,
    /// The subject of a needed certificate of the presented chain that was not valid when it was loaded, and why.
    invalid_at_load: Option<(String, &'static str)>,
    /// The longest-lived entry of the trust store that vouches for the listener's own certificate.
    own_anchor: Option<Validity>,
    /// The longest-lived entry of each subject.
    trusted: Vec<Validity>,
}

impl Validity {
    fn of(certificate: &X509Ref) -> Option<Validity> {
        Some(Validity {
            subject: certificate::quote(certificate.subject_name()),
            not_before: unix_seconds(certificate.not_before())?,
            not_after: unix_seconds(certificate.not_after())?,
        })
    }
}

impl Expiries {
    pub(super) fn new(identity: Option<&Identity>, trusted: &[X509]) -> Expiries {
        let mut chain: Vec<&X509> = Vec::new();
        if let Some(identity) = identity {
            let is_valid = |it: &X509| certificate::check_validity_period(it).is_ok();
            let has_issued = |it: &X509| certificate::is_issued_by(&identity.certificate, it);
            let mut candidates = identity.issuers.iter().chain(trusted);
            let has_valid_issuer = candidates.any(|it| is_valid(it) && has_issued(it));
            // Peers find another path around an expired root, also a cross-signed one, but need the leaf's intermediate.
            let is_needed = |it: &X509| {
                !has_valid_issuer && has_issued(it) && !certificate::is_issued_by(it, it)
            };
            chain.push(&identity.certificate);
            chain.extend((identity.issuers.iter()).filter(|it| is_valid(it) || is_needed(it)));
        }
        let vouches = |anchor: &&X509| {
            let mut chain = chain.iter();
            chain.any(|it| it == anchor || certificate::is_issued_by(it, anchor))
        };
        let anchors = trusted.iter().filter(vouches);
        let mut entries = Vec::from_iter(trusted.iter().filter_map(|it| Validity::of(it)));
        entries.sort_by(|a, b| (&a.subject, b.not_after).cmp(&(&b.subject, a.not_after)));
        entries.dedup_by(|a, b| a.subject == b.subject);
        let mut invalid = chain.iter().filter_map(|it| {
            let why = certificate::check_validity_period(it).err()?;
            Some((certificate::quote(it.subject_name()), why))
        });
        Expiries {
            invalid_at_load: invalid.next(),
            own_anchor: anchors
                .filter_map(|it| Validity::of(it))
                .max_by_key(|it| it.not_after),
            key_store: (chain.iter())
                .filter_map(|it| Validity::of(it))
                .min_by_key(|it| it.not_after),
            trusted: entries,
        }
    }

    /// The first certificate of the presented chain to expire.
    pub(super) fn key_store(&self) -> Option<&Validity> {
        self.key_store.as_ref()
    }

    /// Fails if peers would reject the chain of `next`, which was just loaded, for its dates, and accept this one.
    pub(super) fn check_successor(&self, next: &Expiries) -> Result<(), String> {
        let now = Asn1Time::days_from_now(0)
            .ok()
            .and_then(|it| unix_seconds(&it));
        let is_current =
            |(it, now): (&Validity, i64)| (it.not_before..=it.not_after).contains(&now);
        match &next.invalid_at_load {
            Some((subject, why)) if self.key_store().zip(now).is_some_and(is_current) => {
                Err(format!("{subject} in the new chain: {why}"))
            }
            _ => Ok(()),
        }
    }

    /// The trust store's next certificate to expire. CA bundles often contain expired certificates, so these are ignored,
    /// with two exceptions: the CA of the listener's own certificate, and the last to expire if all have expired.
    pub(super) fn trust_store(&self, now: i64) -> Option<&Validity> {
        let unexpired = self.trusted.iter().filter(|it| it.not_after >= now);
        let next = unexpired
            .chain(&self.own_anchor)
            .min_by_key(|it| it.not_after);
        next.or_else(|| self.trusted.iter().max_by_key(|it| it.not_after))
    }
}

fn unix_seconds(time: &Asn1TimeRef) -> Option<i64> {
    let since = Asn1Time::from_unix(0).ok()?.diff(time).ok()?;
    Some(i64::from(since.days) * SECONDS_PER_DAY + i64::from(since.secs))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_authority_counts_only_if_it_is_needed_or_the_last() {
        let until = |not_after| Validity {
            subject: String::new(),
            not_before: 0,
            not_after,
        };
        for (own_anchor, now, expected) in [
            (None, 5, 10),
            (None, 15, 20),
            (None, 35, 30),
            (Some(10), 15, 10),
            (Some(30), 15, 20),
        ] {
            let expiries = Expiries {
                own_anchor: own_anchor.map(until),
                trusted: [20, 10, 30].map(until).into(),
                ..Expiries::default()
            };
            assert_eq!(expiries.trust_store(now), Some(&until(expected)));
        }
        assert_eq!(Expiries::default().trust_store(0), None);
    }
}
