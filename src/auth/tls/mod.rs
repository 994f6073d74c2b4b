//! TLS by OpenSSL, configured with Kafka's `ssl.*` properties and Java's key stores.
//!
//! [`TlsSettings`] holds the parsed properties. A [`TlsAcceptor`] or [`TlsConnector`] loads the stores that they name
//! and starts a [`TlsSession`] for each connection. A session does no I/O; [`TlsStream`] drives one over a blocking
//! socket. [`ReloadableTls`] replaces a listener's certificates while it runs.
//!
//! OpenSSL is used because Kafka deployments have X.509 v1 and CN-only certificates, which rustls rejects.

mod certificate;
mod context;
mod distinguished_name;
mod error;
pub(crate) mod expiry;
mod host;
mod jks;
pub(crate) mod key_choice;
mod mapping;
mod pem;
mod pkcs12;
mod reload;
mod session;
mod settings;
mod store;
mod stream;
mod verify;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod verify_tests;

pub use context::{TlsAcceptor, TlsConnector};
pub use error::TlsError;
pub use mapping::PrincipalMapper;
pub use reload::{ReloadableTls, TlsUse};
pub use session::{KeyUpdates, RECORD_BYTES_MAX, RawSession, TlsSession};
pub use settings::TlsSettings;
pub use store::store_subjects;
pub use stream::TlsStream;
