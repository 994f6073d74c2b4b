//! What the broker needs beyond the released API. It is unstable: any release may change it.
//!
//! An undocumented function calls a private method of its first argument, which is documented there.

use crate::sasl::settings::JaasFile;
use crate::sasl::{ClientConfig, ConfigError, ScramCredential, ScramMechanism, ServerConfig};
use crate::tls::{ReloadableTls, TlsConnector, TlsSettings, TlsUse};
use crate::{ClientSecurity, Lookup};

pub use crate::sasl::delegation::{TokenHmac, TokenHmacs};
pub use crate::tls::expiry::Validity;
pub use crate::tls::key_choice::{
    CertificateRequestHook, choose_key, set_certificate_request_hook,
};
pub use openssl::ssl::SslRef;

/// The security of a connection to another cluster. It has only the credentials that these properties name, and never
/// those of this process.
pub fn foreign_security(lookup: Lookup<'_>) -> Result<ClientSecurity, String> {
    ClientSecurity::load(lookup, JaasFile::Ignored)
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
