//! Chooses among the keys of a store. As in Java, a client presents one from an authority that the server names.

use super::certificate;
use super::store::Identity;
use openssl::error::ErrorStack;
use openssl::ex_data::Index;
use openssl::ssl::{Ssl, SslRef};
use openssl::x509::{X509ExtendedKeyUsage, X509Name};
use std::sync::{Arc, OnceLock};

/// Makes a session call [`choose_key`] when the server requests a certificate. That takes `SSL_set_cert_cb`, for which
/// the `openssl` crate has no safe binding.
pub type CertificateRequestHook = fn(&mut SslRef);

struct Hook {
    install: CertificateRequestHook,
    /// Where a session keeps its keys until the request.
    keys: Index<Ssl, Arc<[Identity]>>,
}

static HOOK: OnceLock<Option<Hook>> = OnceLock::new();

/// Sets the hook of the process. Without one, a client presents its first key.
pub fn set_certificate_request_hook(install: CertificateRequestHook) {
    HOOK.get_or_init(|| Ssl::new_ex_index().ok().map(|keys| Hook { install, keys }));
}

/// The keys in the store's order, beginning with those that are valid for the purpose.
pub(super) fn by_preference(
    identities: &[Identity],
    purpose: X509ExtendedKeyUsage,
) -> Vec<Identity> {
    let mut identities = identities.to_vec();
    identities.sort_by_key(|identity| {
        !certificate::allows(&identity.certificate, purpose)
            || certificate::check_validity_period(&identity.certificate).is_err()
    });
    identities
}

/// Gives a client's session several keys to choose from.
pub(super) fn offer(ssl: &mut SslRef, identities: &Arc<[Identity]>) -> Result<(), ErrorStack> {
    let Some(Some(hook)) = HOOK.get() else {
        return identities
            .first()
            .map_or(Ok(()), |first| present(ssl, first));
    };
    ssl.set_ex_data(hook.keys, identities.clone());
    (hook.install)(ssl);
    Ok(())
}

/// Presents the first key from one of the authorities with these encoded names, or the first of all if there is no
/// name. Returns false if OpenSSL rejects that key.
pub fn choose_key(ssl: &mut SslRef, authorities: &[Vec<u8>]) -> bool {
    let hook = HOOK.get().and_then(Option::as_ref);
    let identities = hook.and_then(|hook| ssl.ex_data(hook.keys).cloned());
    let identities = identities.as_deref().unwrap_or_default();
    position(identities, authorities).is_none_or(|at| present(ssl, &identities[at]).is_ok())
}

/// The index of the key that [`choose_key`] presents.
pub(super) fn position(identities: &[Identity], authorities: &[impl AsRef<[u8]>]) -> Option<usize> {
    let names: Vec<X509Name> = authorities
        .iter()
        .filter_map(|der| X509Name::from_der(der.as_ref()).ok())
        .collect();
    (identities.iter()).position(|identity| names.is_empty() || has_issuer(identity, &names))
}

fn present(ssl: &mut SslRef, identity: &Identity) -> Result<(), ErrorStack> {
    ssl.set_certificate(&identity.certificate)?;
    ssl.set_private_key(&identity.key)?;
    identity
        .issuers
        .iter()
        .try_for_each(|issuer| ssl.add_chain_cert(issuer.clone()))
}

/// Whether one of the names is the certificate's own, or that of an issuer in its chain.
fn has_issuer(identity: &Identity, names: &[X509Name]) -> bool {
    let chain = [&identity.certificate].into_iter().chain(&identity.issuers);
    let mut issuers = chain
        .map(|certificate| certificate.issuer_name())
        .chain([identity.certificate.subject_name()]);
    issuers.any(|issuer| {
        names
            .iter()
            .any(|name| name.try_cmp(issuer).is_ok_and(|order| order.is_eq()))
    })
}
