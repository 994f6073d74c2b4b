//! Verifies a peer's certificate. OpenSSL builds and checks the chain; this module overrules it where Java accepts more:
//!
//! - A certificate that is itself in the trust store needs no chain and no particular key usage.
//! - The issuer is identified by its signature. Without key identifiers OpenSSL goes by names, so it takes a certificate
//!   with its authority's subject for self-signed, and tries only one of several authorities with the same subject.
//! - An expired entry of the trust store hides no valid path. OpenSSL prefers a trusted issuer to a presented one, whatever
//!   its dates, so a rejected chain is verified again without such entries.
//! - The extended key usage of an authority does not limit the certificates that it issues.
//! - `anyExtendedKeyUsage` includes TLS.
//!
//! The last two never apply while the system's authorities are trusted: public roots rely on the extended key usage to
//! keep their authorities for e-mail or code signing out of TLS.
//!
//! After an overruled error OpenSSL continues with its other checks.

use super::certificate::{self, NAME_CONSTRAINTS, NETSCAPE_CERTIFICATE_TYPE, is_current, quote};
use super::error::reason;
use super::host::Host;
use super::sys;
use openssl::error::ErrorStack;
use openssl::ssl::SslRef;
use openssl::stack::Stack;
use openssl::x509::store::{X509StoreBuilder, X509StoreRef};
use openssl::x509::verify::{X509CheckFlags, X509VerifyFlags};
use openssl::x509::{
    X509, X509ExtendedKeyUsage, X509KeyUsage, X509Ref, X509StoreContext, X509StoreContextRef,
    X509VerifyResult,
};
use std::fmt;
use std::sync::{Arc, OnceLock};

/// OpenSSL's `X509_V_ERR_*` codes.
const SIGNATURE_FAILURE: i32 = 7;
const SELF_SIGNED_LEAF: i32 = 18;
const INVALID_PURPOSE: i32 = 26;

const EMPTY_CHAIN: &str = "the chain is empty";

/// The entries of a trust store. `None` stands for the system's authorities.
pub(super) type Trusted = Option<Arc<[X509]>>;

/// What a session verifies its peer against.
#[derive(Clone, Debug)]
pub(super) struct Trust {
    anchors: Arc<[X509]>,
    includes_system: bool,
}

impl Trust {
    /// The trust store or else the system's authorities, and further anchors.
    pub(super) fn new(trusted: &Trusted, further: &[X509]) -> Trust {
        let entries = trusted.as_deref().unwrap_or_default();
        Trust {
            anchors: [entries, further].concat().into(),
            includes_system: trusted.is_none(),
        }
    }
}

/// Why the peer's certificate was rejected, with its names.
pub(super) type Rejection = Arc<OnceLock<String>>;

/// The same as an error, which rustls passes through.
#[derive(Debug)]
pub(super) struct ChainError(String);

impl fmt::Display for ChainError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ChainError {}

/// Whose certificate is verified.
#[derive(Clone)]
pub(super) enum Peer {
    Client,
    /// With the host that it must be.
    Server(Option<Host>),
}

/// Makes the session verify its peer.
pub(super) fn install(ssl: &mut SslRef, trust: Trust, peer: Peer) -> Rejection {
    let verifier = Verifier::new(trust, peer);
    let rejection = verifier.rejection.clone();
    ssl.param_mut().set_hostflags(verifier.host_flags());
    ssl.set_verify_callback(ssl.verify_mode(), move |is_valid, context| {
        verifier.review(is_valid, context)
    });
    rejection
}

/// Verifies the chain that a peer has presented, leaf first, as a session with that store would.
pub(super) fn verify_chain(
    (store, trust): (&X509StoreRef, &Trust),
    chain: &[X509],
    peer: Peer,
) -> Result<(), ChainError> {
    Verifier::new(trust.clone(), peer).verify(store, chain)
}

/// Whether a chain, leaf first, is accepted with these trusted certificates, apart from all dates.
pub(super) fn has_path(chain: &[X509], anchors: Vec<X509>, peer: Peer) -> bool {
    let store = || {
        let mut builder = X509StoreBuilder::new()?;
        builder.set_flags(X509VerifyFlags::PARTIAL_CHAIN | X509VerifyFlags::NO_CHECK_TIME)?;
        anchors
            .iter()
            .try_for_each(|it| builder.add_cert(it.clone()))?;
        Ok::<_, ErrorStack>(builder.build())
    };
    let Ok(store) = store() else { return false };
    let verifier = Verifier {
        checks_dates: false,
        ..Verifier::new(Trust::new(&Some(anchors.into()), &[]), peer)
    };
    verifier.verify(&store, chain).is_ok()
}

struct Verifier {
    trust: Trust,
    peer: Peer,
    checks_dates: bool,
    rejection: Rejection,
    /// The result of the second verification, once OpenSSL's own path has failed.
    has_other_path: OnceLock<bool>,
}

impl Verifier {
    fn new(trust: Trust, peer: Peer) -> Verifier {
        Verifier {
            trust,
            peer,
            checks_dates: true,
            rejection: Rejection::default(),
            has_other_path: OnceLock::new(),
        }
    }

    fn verify(&self, store: &X509StoreRef, chain: &[X509]) -> Result<(), ChainError> {
        let purpose = match self.peer {
            Peer::Client => c"ssl_client",
            Peer::Server(_) => c"ssl_server",
        };
        let leaf = chain.first().ok_or(ChainError(EMPTY_CHAIN.into()))?;
        let verify = || {
            let mut untrusted = Stack::new()?;
            chain.iter().try_for_each(|it| untrusted.push(it.clone()))?;
            X509StoreContext::new()?.init(store, leaf, &untrusted, |context| {
                let review = &mut |is_valid, context: &mut _| self.review(is_valid, context);
                let is_valid = sys::verify_chain(context, purpose, self.host_flags(), review)?;
                Ok((!is_valid).then(|| context.error().error_string()))
            })
        };
        let failure = verify().unwrap_or_else(|stack| Some(reason(&stack)));
        drop(ErrorStack::get());
        match (self.rejection.get(), failure) {
            (Some(rejection), _) => Err(ChainError(rejection.clone())),
            (None, Some(reason)) => Err(ChainError(reason.into())),
            (None, None) => Ok(()),
        }
    }

    /// Whether the presented chain is accepted if only certificates that are valid now take part.
    fn verifies_without_outdated_entries(&self, context: &X509StoreContextRef) -> bool {
        let anchors = &self.trust.anchors;
        if !self.checks_dates || self.trust.includes_system || anchors.iter().all(is_current) {
            return false;
        }
        let mut chain = sys::presented_chain(context);
        chain.retain(is_current);
        let anchors = anchors
            .iter()
            .filter(|it| is_current(it))
            .cloned()
            .collect();
        chain
            .first()
            .is_some_and(|first| Some(&**first) == leaf(context))
            && has_path(&chain, anchors, self.peer.clone())
    }

    fn check_dates(&self, certificate: &X509Ref) -> Result<(), &'static str> {
        match self.checks_dates {
            true => certificate::check_validity_period(certificate),
            false => Ok(()),
        }
    }

    fn host_flags(&self) -> X509CheckFlags {
        match self.peer {
            // The common name may identify the server, so name constraints must apply to it.
            Peer::Server(Some(Host::Name(_))) => X509CheckFlags::ALWAYS_CHECK_SUBJECT,
            _ => X509CheckFlags::empty(),
        }
    }

    /// Called for each error, and for each certificate that has passed OpenSSL's checks. Returns whether to continue.
    fn review(&self, is_valid: bool, context: &mut X509StoreContextRef) -> bool {
        let result = self.check(is_valid, context).or_else(|reason| {
            let verify = || self.verifies_without_outdated_entries(context);
            (*self.has_other_path.get_or_init(verify))
                .then_some(())
                .ok_or(reason)
        });
        match result {
            Ok(()) => {
                if !is_valid {
                    context.set_error(X509VerifyResult::OK);
                    drop(ErrorStack::get());
                }
                true
            }
            Err(reason) => {
                self.rejection.get_or_init(|| describe(reason, context));
                if is_valid {
                    context.set_error(X509VerifyResult::APPLICATION_VERIFICATION);
                }
                false
            }
        }
    }

    fn check(&self, is_valid: bool, context: &X509StoreContextRef) -> Result<(), &'static str> {
        let leaf = leaf(context).ok_or(EMPTY_CHAIN)?;
        if self.anchors().any(|anchor| anchor == leaf) {
            self.check_dates(leaf)?;
            if !certificate::has_strong_key(leaf) {
                return Err("the key is too weak");
            }
        } else if !is_valid && !self.overrules(context) {
            return Err(context.error().error_string());
        }
        match &self.peer {
            Peer::Server(Some(host)) if context.error_depth() == 0 => {
                host.check(leaf, self.may_be_public(leaf))
            }
            _ => Ok(()),
        }
    }

    /// Whether the certificate may owe its trust to the system's authorities.
    fn may_be_public(&self, leaf: &X509Ref) -> bool {
        let vouches = |anchor: &X509Ref| anchor == leaf || certificate::is_issued_by(leaf, anchor);
        self.trust.includes_system && !self.anchors().any(vouches)
    }

    fn overrules(&self, context: &X509StoreContextRef) -> bool {
        let depth = context.error_depth();
        let Some(current) = context.chain().and_then(|chain| chain.get(depth as usize)) else {
            return false;
        };
        match context.error().as_raw() {
            SIGNATURE_FAILURE | SELF_SIGNED_LEAF => {
                (depth == 0 || certificate::is_authority(current))
                    && !certificate::has_weak_signature(current)
                    && self.anchors().any(|anchor| {
                        completes_chain(anchor, current, depth) && self.check_dates(anchor).is_ok()
                    })
            }
            INVALID_PURPOSE if self.trust.includes_system => false,
            INVALID_PURPOSE if depth > 0 => certificate::is_authority(current),
            INVALID_PURPOSE => {
                let usage = current.extended_key_usage();
                usage.is_some_and(|usage| usage.contains(X509ExtendedKeyUsage::ANYEKU))
                    && may_sign(current)
                    && certificate::lacks_extension(current, NETSCAPE_CERTIFICATE_TYPE)
            }
            _ => false,
        }
    }

    fn anchors(&self) -> impl Iterator<Item = &X509Ref> {
        self.trust.anchors.iter().map(|anchor| &**anchor)
    }
}

/// Whether `anchor` has issued the certificate at this depth. OpenSSL does not see that anchor, so it is checked here.
fn completes_chain(anchor: &X509Ref, issued: &X509Ref, depth: u32) -> bool {
    certificate::is_issued_by(issued, anchor)
        && (certificate::is_authority(anchor) || certificate::is_v1_root(anchor))
        && certificate::has_strong_key(anchor)
        && anchor.pathlen().is_none_or(|length| depth <= length)
        && certificate::lacks_extension(anchor, NAME_CONSTRAINTS)
}

fn may_sign(certificate: &X509Ref) -> bool {
    certificate
        .key_usage()
        .is_none_or(|usage| usage.contains(X509KeyUsage::DIGITAL_SIGNATURE))
}

fn leaf(context: &X509StoreContextRef) -> Option<&X509Ref> {
    context.chain()?.get(0)
}

fn describe(reason: &str, context: &X509StoreContextRef) -> String {
    let Some(leaf) = leaf(context) else {
        return reason.to_owned();
    };
    let (subject, issuer) = (quote(leaf.subject_name()), quote(leaf.issuer_name()));
    let authority = context
        .current_cert()
        .filter(|current| *current != leaf)
        .map(|current| format!(", at the authority {}", quote(current.subject_name())));
    format!(
        "{reason} (subject {subject}, issuer {issuer}{})",
        authority.unwrap_or_default()
    )
}

/// The entries of a trust store that Java accepts certificates from, and OpenSSL does not.
pub(super) fn trust_store_warnings(trusted: &[X509]) -> Vec<String> {
    const NAMED_MAX: usize = 3;
    let warning = |text: &str, applies: fn(&X509Ref) -> bool| {
        let mut entries = trusted.iter().filter(|entry| applies(entry));
        let named: Vec<String> = entries
            .by_ref()
            .take(NAMED_MAX)
            .map(|entry| quote(entry.subject_name()))
            .collect();
        let more = match entries.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        (!named.is_empty()).then(|| format!("{text}: {}{more}", named.join(", ")))
    };
    [
        warning(
            "peers that have no other path than through these entries of its trust store are rejected, because the entries have expired or \
             are not yet valid",
            |entry| certificate::check_validity_period(entry).is_err(),
        ),
        warning(
            "certificates signed with SHA-1 or MD5 are rejected, and these entries of its trust store are signed that \
             way, so their authorities may issue such certificates",
            certificate::has_weak_signature,
        ),
    ]
    .into_iter()
    .flatten()
    .collect()
}
