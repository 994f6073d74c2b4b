//! TLS and SASL for Millstream's broker and clients.

mod basic;
mod client;
#[doc(hidden)]
pub mod internal;
mod java_regex;
mod protocol;
pub mod sasl;
pub mod tls;

pub use basic::BasicAuth;
pub use client::ClientSecurity;
pub use protocol::SecurityProtocol;

/// Looks up a property by name.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;
