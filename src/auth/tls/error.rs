//! Why a TLS connection failed.

use openssl::error::ErrorStack;
use std::{fmt, io};

/// A fatal error of one connection.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum TlsError {
    /// The peer's first bytes are not a TLS record.
    NotTls,
    /// The peer's certificate failed verification, with the reason and its names.
    Certificate(String),
    /// No principal mapping rule matches this distinguished name.
    NoMappingRule(String),
    /// Any other failure, including an alert from the peer.
    Protocol(String),
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TlsError::NotTls => f.write_str("the peer does not speak TLS: check security.protocol"),
            TlsError::Certificate(reason) => {
                write!(f, "the peer's certificate was rejected: {reason}")
            }
            TlsError::NoMappingRule(name) => {
                write!(f, "no rule of ssl.principal.mapping.rules matches {name:?}")
            }
            TlsError::Protocol(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for TlsError {}

impl From<ErrorStack> for TlsError {
    fn from(stack: ErrorStack) -> TlsError {
        TlsError::Protocol(reason(&stack).to_owned())
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// The root cause, without OpenSSL's codes and source locations.
pub(super) fn reason(stack: &ErrorStack) -> &'static str {
    stack
        .errors()
        .iter()
        .find_map(|error| error.reason())
        .unwrap_or("unknown OpenSSL error")
}
