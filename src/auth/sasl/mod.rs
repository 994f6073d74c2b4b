//! SASL as Kafka uses it: PLAIN, SCRAM with delegation tokens, and OAUTHBEARER. GSSAPI is available to Millstream's broker
//! and commands, but has no [`Mechanism`].
//!
//! [`ServerConfig`] and [`ClientConfig`] are loaded from Kafka's properties, which may read files and contact an
//! identity provider. The exchanges that they start do no I/O and read no clock. Each step consumes its exchange, so a
//! failed one cannot be resumed. No error and no `Debug` output contains a secret.

pub(crate) mod client;
pub(crate) mod delegation;
mod gs2;
pub mod jaas;
pub(crate) mod kerberos;
mod oauth;
mod plain;
mod scram;
mod server;
pub(crate) mod settings;
#[cfg(test)]
mod tests;

pub use client::{ClientConfig, ClientExchange, ClientStep};
pub use delegation::TokenKey;
pub use scram::{ScramCredential, ScramMechanism};
pub use server::{
    Authenticated, CredentialStore, Rejection, ServerConfig, ServerExchange, ServerStep, TokenOwner,
};

use std::fmt;

/// A supported SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// RFC 4616.
    Plain,
    /// RFC 5802.
    Scram(ScramMechanism),
    /// RFC 7628.
    OAuthBearer,
}

impl Mechanism {
    /// Every supported mechanism.
    pub const ALL: [Mechanism; 4] = [
        Mechanism::Plain,
        Mechanism::Scram(ScramMechanism::Sha256),
        Mechanism::Scram(ScramMechanism::Sha512),
        Mechanism::OAuthBearer,
    ];

    /// The registered name.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram(scram) => scram.name(),
            Mechanism::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Parses the value of `property`, which the error names.
    fn parse(property: &str, name: &str) -> Result<Mechanism, ConfigError> {
        let matches = |mechanism: &Mechanism| mechanism.name().eq_ignore_ascii_case(name);
        Mechanism::ALL.into_iter().find(matches).ok_or_else(|| {
            let (name, others) = match name.eq_ignore_ascii_case(kerberos::NAME) {
                true => (
                    "GSSAPI (Kerberos), Kafka's default,",
                    " by the Rust library; use",
                ),
                false => (name, "; use GSSAPI,"),
            };
            ConfigError(format!(
                "{property}: the mechanism {name} is not supported{others} \
                 PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER"
            ))
        })
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// Why a SASL configuration cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError(String);

impl fmt::Display for ConfigError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for ConfigError {}

impl From<ConfigError> for String {
    fn from(error: ConfigError) -> String {
        error.0
    }
}

/// Returns bytes from the cryptographic random generator, for nonces, salts and token ids.
///
/// # Panics
/// If the operating system provides no entropy.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    openssl::rand::rand_bytes(&mut bytes).expect("the random generator is seeded");
    bytes
}

/// Compares in a time that depends only on the lengths.
fn constant_time_eq(left: &[u8], right: &[u8]) -> bool {
    left.len() == right.len() && openssl::memcmp::eq(left, right)
}
