//! What the broker needs beyond the released API. It is unstable: any release may change it.
//!
//! An undocumented function calls a private method of its first argument, which is documented there.

use crate::sasl::client::Kerberos;
use crate::sasl::settings::JaasFile;
use crate::sasl::{
    ClientConfig, ClientExchange, ConfigError, ScramCredential, ScramMechanism, ServerConfig,
};
use crate::tls::{ReloadableTls, TlsConnector, TlsSettings, TlsUse};
use crate::{ClientSecurity, Lookup};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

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

/// [`ClientSecurity::from_properties`], with GSSAPI.
pub fn client_security(lookup: Lookup<'_>) -> Result<ClientSecurity, String> {
    ClientSecurity::load(lookup, JaasFile::Read, Kerberos::Allowed)
}

/// [`ClientConfig::for_broker`], with GSSAPI.
pub fn node_login(
    listener: &str,
    mechanism: &str,
    lookup: Lookup<'_>,
) -> Result<ClientConfig, ConfigError> {
    ClientConfig::for_node(listener, mechanism, lookup, Kerberos::Allowed)
}

/// The security of a connection to another cluster. It has only the credentials that these properties name, and never
/// those of this process.
pub fn foreign_security(lookup: Lookup<'_>) -> Result<ClientSecurity, String> {
    ClientSecurity::load(lookup, JaasFile::Ignored, Kerberos::Allowed)
}

pub fn mechanism_name(login: &ClientConfig) -> &'static str {
    login.mechanism_name()
}

pub fn prepare(login: &ClientConfig, host: &str) -> Option<Preparation> {
    login.prepare(host)
}

pub fn verify(login: &ClientConfig) -> Result<(), kerberos::Error> {
    login.verify()
}

pub fn renewal_failure(login: &ClientConfig) -> Option<kerberos::RenewalFailure> {
    login.renewal_failure()
}

pub fn on_rejection(exchange: &ClientExchange) {
    exchange.on_rejection();
}

pub fn mechanism_names(server: &ServerConfig) -> Vec<&'static str> {
    server.mechanism_names()
}

pub fn acceptor(server: &ServerConfig) -> Option<Arc<kerberos::Acceptor>> {
    server.acceptor()
}

pub fn scram_credential(login: &ClientConfig) -> Option<(String, ScramMechanism, ScramCredential)> {
    login.scram_credential()
}

pub fn successor(
    server: &ServerConfig,
    listener: &str,
    lookup: Lookup<'_>,
) -> Result<ServerConfig, ConfigError> {
    server.successor(listener, lookup)
}

pub fn replace(server: &ServerConfig, next: &ServerConfig) {
    server.replace(next);
}

pub fn rejects(server: &ServerConfig, client: &ClientConfig) -> bool {
    server.rejects(client)
}

pub fn kerberos_user(server: &ServerConfig, client: &ClientConfig) -> Option<String> {
    server.kerberos_user(client)
}

pub fn anonymous_connector(tls: &ReloadableTls) -> Result<TlsConnector, String> {
    tls.anonymous_connector()
}

/// See `ReloadableTls::between_nodes`.
pub fn tls_between_nodes(settings: TlsSettings, usage: TlsUse) -> ReloadableTls {
    ReloadableTls::between_nodes(settings, usage)
}

pub fn expiries(tls: &ReloadableTls, now: i64) -> [Option<Validity>; 2] {
    tls.expiries(now)
}

pub fn unusable_renewal(tls: &ReloadableTls) -> Option<String> {
    tls.unusable_renewal()
}

pub fn all_warnings(tls: &ReloadableTls) -> Vec<String> {
    tls.all_warnings()
}

/// Locks a mutex, also after a thread has panicked while holding it. It is here because every package that needs it depends
/// on this one.
#[inline]
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
