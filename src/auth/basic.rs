//! HTTP Basic authentication (RFC 7617), for the metrics listener.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use openssl::sha::sha256;

/// One user name and password.
#[derive(Clone)]
pub struct BasicAuth {
    token: String,
}

impl BasicAuth {
    /// Encodes the credentials.
    pub fn new(username: &str, password: &str) -> BasicAuth {
        BasicAuth {
            token: STANDARD.encode(format!("{username}:{password}")),
        }
    }

    /// The value of the `Authorization` header.
    pub fn header(&self) -> String {
        format!("Basic {}", self.token)
    }

    /// Whether an `Authorization` header holds these credentials. The time taken does not tell how close it is.
    pub fn accepts(&self, header: &str) -> bool {
        header
            .trim()
            .split_once(' ')
            .is_some_and(|(scheme, token)| {
                scheme.eq_ignore_ascii_case("Basic")
                    && openssl::memcmp::eq(
                        &sha256(token.trim().as_bytes()),
                        &sha256(self.token.as_bytes()),
                    )
            })
    }
}
