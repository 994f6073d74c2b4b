//! TLS by rustls and OpenSSL, configured with Kafka's `ssl.*` properties and Java's key stores.
//!
//! [`TlsSettings`] holds the parsed properties. A [`TlsAcceptor`] or [`TlsConnector`] loads the stores that they name
//! and starts a [`TlsSession`] for each connection. A session does no I/O; [`TlsStream`] drives one over a blocking
//! socket. [`ReloadableTls`] replaces a listener's certificates while it runs.
//!
//! OpenSSL handles all keys and certificates, because Kafka deployments have X.509 v1 and CN-only ones, which rustls
//! rejects. rustls runs the TLS 1.3 sessions of servers and between nodes, because its AES-GCM uses the
//! processor's widest instructions whatever the version of the system's OpenSSL.

mod certificate;
mod context;
mod distinguished_name;
mod error;
pub(crate) mod expiry;
mod host;
mod jks;
pub(crate) mod key_choice;
mod mapping;
mod openssl_session;
mod pem;
mod pkcs12;
mod reload;
mod rustls_config;
mod rustls_session;
mod rustls_suites;
mod session;
mod settings;
mod signature;
mod store;
mod stream;
mod sys;
mod verify;

#[cfg(test)]
mod session_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod verify_tests;

pub use context::{TlsAcceptor, TlsConnector};
pub use error::TlsError;
pub use mapping::PrincipalMapper;
pub use openssl_session::RawSession;
pub use reload::{ReloadableTls, TlsUse};
pub use session::{KeyUpdates, RECORD_BYTES_MAX, TlsSession};
pub use settings::TlsSettings;
pub use store::store_subjects;
pub use stream::TlsStream;
