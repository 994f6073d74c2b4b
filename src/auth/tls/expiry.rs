//! When the stores of a listener stop working.
//!
//! The listener's own chain is verified as its peers would verify it, with only the certificates that are still valid at
//! a given time. A certificate therefore counts only if no other path outlives it.

use super::certificate::{self, is_current};
use super::store::{self, Identity};
use super::verify::{self, Peer};
use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::x509::{X509, X509Ref};
use std::cmp::Reverse;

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
    /// The entry of the trust store with which the listener's own chain stops verifying.
    own_anchor: Option<Validity>,
    own_chain: Option<OwnChain>,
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

/// The chain that a listener presents, and what its peers are taken to trust.
#[derive(Debug)]
struct OwnChain {
    /// Leaf first.
    presented: Vec<X509>,
    anchors: Vec<X509>,
    /// No entry of the trust store is among the anchors.
    is_guess: bool,
    is_server: bool,
}

impl OwnChain {
    /// The anchors are those of `trusted` that vouch for the chain. Without any, the peers' are unknown, and are taken to be
    /// the system's authorities and whichever has issued the top of the chain.
    fn new(identity: &Identity, trusted: &[X509], is_server: bool) -> OwnChain {
        let (leaf, issuers) = (&identity.certificate, &identity.issuers);
        let presented = [std::slice::from_ref(leaf), issuers].concat();
        let vouches = |it: &X509| {
            (presented.iter()).any(|own| own == it || certificate::is_issued_by(own, it))
        };
        let mut anchors = Vec::from_iter(trusted.iter().filter(|it| vouches(it)).cloned());
        let is_guess = anchors.is_empty();
        if is_guess {
            // Peers have their own copy of a root, which may be newer than the presented one.
            let top = issuers.iter().rfind(|it| !is_root(it) || is_current(it));
            anchors.extend(
                issuers
                    .iter()
                    .filter(|it| is_root(it) && is_current(it))
                    .cloned(),
            );
            anchors.push(top.unwrap_or(leaf).clone());
            // Reading them takes long, and matters only if an issuer can limit the chain.
            if issuers.iter().any(|it| it.not_after() < leaf.not_after()) {
                anchors.extend(system_authorities().into_iter().filter(vouches));
            }
        }
        OwnChain {
            presented,
            anchors,
            is_guess,
            is_server,
        }
    }

    fn leaf(&self) -> &X509 {
        &self.presented[0]
    }

    fn verifies_with(&self, takes_part: impl Fn(&X509) -> bool) -> bool {
        let select = |all: &[X509]| Vec::from_iter(all.iter().filter(|it| takes_part(it)).cloned());
        let peer = if self.is_server {
            Peer::Server(None)
        } else {
            Peer::Client
        };
        takes_part(self.leaf())
            && verify::has_path(&select(&self.presented), select(&self.anchors), peer)
    }

    /// The certificate at whose expiry the chain verifies for the last time, unless it never does.
    fn limit(&self) -> Option<&X509> {
        let mut candidates = Vec::from_iter(self.presented.iter().chain(&self.anchors));
        candidates.sort_by_key(|it| Reverse(unix_seconds(it.not_after())));
        let is_last = |last: &&X509| self.verifies_with(|it| it.not_after() >= last.not_after());
        candidates.into_iter().find(is_last)
    }

    /// The presented certificate that expires first, of those that outlast the chain or limit it.
    fn first_to_expire(&self) -> &X509 {
        let limit = self.limit();
        let counts = |it: &&X509| match limit {
            _ if is_root(it) => self.is_guess && limit == Some(it),
            Some(limit) => it.not_after() >= limit.not_after(),
            None => true,
        };
        let candidates = [self.leaf()]
            .into_iter()
            .chain(self.presented.iter().filter(counts));
        (candidates.min_by_key(|it| unix_seconds(it.not_after()))).unwrap_or(self.leaf())
    }

    /// Why peers that accepted `previous` would reject this chain now.
    fn fault(&self, previous: &OwnChain) -> Option<String> {
        let subject = |it: &X509| certificate::quote(it.subject_name());
        if !self.verifies_with(is_current) {
            let mut all = self.presented.iter().chain(&self.anchors);
            let outdated =
                all.find_map(|it| Some((it, certificate::check_validity_period(it).err()?)));
            return Some(match outdated {
                Some((it, why)) => format!("{} in the new chain: {why}", subject(it)),
                None => "the new chain does not verify".into(),
            });
        }
        // A shorter chain may only have lost a cross-certificate, but a leaf alone needs an issuer that peers know.
        let leaf = self.leaf();
        let has_issued = |it: &X509| certificate::is_issued_by(leaf, it);
        let is_incomplete = self.is_guess
            && self.presented.len() == 1
            && !is_root(leaf)
            && !previous.presented[1..].iter().all(is_root)
            && !system_authorities().iter().any(has_issued);
        let issuer = certificate::quote(leaf.issuer_name());
        is_incomplete.then(|| format!("the new chain lacks its issuer {issuer}"))
    }
}

fn is_root(certificate: &X509) -> bool {
    certificate::is_issued_by(certificate, certificate)
}

fn system_authorities() -> Vec<X509> {
    let bundle = openssl_probe::probe()
        .cert_file
        .and_then(|path| store::read(&path).ok());
    bundle
        .and_then(|pem| X509::stack_from_pem(&pem).ok())
        .unwrap_or_default()
}

impl Expiries {
    /// `trusted` is the trust store, and `verifies_peers` whether the listener itself depends on it.
    pub(super) fn new(
        identity: Option<&Identity>,
        (trusted, verifies_peers): (&[X509], bool),
        is_server: bool,
        is_between_nodes: bool,
    ) -> Expiries {
        let chain = |trusted: &[X509]| identity.map(|it| OwnChain::new(it, trusted, is_server));
        // Other nodes have the same trust store. Clients may have only its roots.
        let is_shared = |it: &&X509| is_between_nodes || is_root(it) && is_current(it);
        let own_chain = chain(&Vec::from_iter(trusted.iter().filter(is_shared).cloned()));
        let trusted = if verifies_peers { trusted } else { &[] };
        let as_verified_here = verifies_peers.then(|| chain(trusted)).flatten();
        let own_anchor = as_verified_here
            .as_ref()
            .and_then(OwnChain::limit)
            .filter(|it| trusted.contains(it));
        let of_key_store = own_chain.as_ref().map(OwnChain::first_to_expire);
        let mut entries = Vec::from_iter(trusted.iter().filter_map(|it| Validity::of(it)));
        entries.sort_by(|a, b| (&a.subject, b.not_after).cmp(&(&b.subject, a.not_after)));
        entries.dedup_by(|a, b| a.subject == b.subject);
        Expiries {
            key_store: of_key_store.and_then(|it| Validity::of(it)),
            own_anchor: own_anchor.and_then(|it| Validity::of(it)),
            own_chain,
            trusted: entries,
        }
    }

    /// The certificate of the presented chain that limits it.
    pub(super) fn key_store(&self) -> Option<&Validity> {
        self.key_store.as_ref()
    }

    /// Fails if peers would reject the chain of `next`, and accept this one.
    pub(super) fn check_successor(&self, next: &Expiries) -> Result<(), String> {
        match (&self.own_chain, &next.own_chain) {
            (Some(old), Some(new)) if old.verifies_with(is_current) => {
                new.fault(old).map_or(Ok(()), Err)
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
