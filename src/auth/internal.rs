//! What the broker needs beyond the released API. It is unstable: any release may change it.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use crate::sasl::client::Preparation;
pub use crate::sasl::delegation::{TokenHmac, TokenHmacs};
pub use crate::tls::expiry::Validity;
pub use crate::tls::key_choice::{
    CertificateRequestHook, choose_key, set_certificate_request_hook,
};
pub use openssl::ssl::SslRef;

/// SASL GSSAPI.
pub mod kerberos {
    pub use crate::sasl::kerberos::{
        Acceptor, Error, Exchange, Failure, NAME, Outcome, RenewalFailure, Step, adopt_java_config,
    };
}

/// Locks a mutex, also after a thread has panicked while holding it. It is here because every package that needs it depends
/// on this one.
#[inline]
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether the error of loading a login says that an identity provider has refused its secret.
pub fn is_rejected_secret(error: &str) -> bool {
    let mut refusals = [400, 401, 403].map(ureq::Error::StatusCode).into_iter();
    refusals.any(|it| error.contains(&it.to_string()))
}
