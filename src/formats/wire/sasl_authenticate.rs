//! SaslAuthenticate (36): one round of a SASL exchange (KIP-152, KIP-368).

use super::message::*;
use super::{ErrorCode, Octets, Str};

message! {
    /// Carries the client's token.
    SaslAuthenticateRequest<'a> key 36 versions [0-2] flexible [2+] {
        /// The token, in the mechanism's format.
        auth_bytes:  Octets<'a>  [0+];
    }
}

message! {
    /// Carries the server's token.
    SaslAuthenticateResponse<'a> key 36 versions [0-2] flexible [2+] {
        /// Error of the request.
        error_code:           ErrorCode        [0+];
        /// Why authentication failed.
        error_message:        Option<Str<'a>>  [0+];
        /// The token, in the mechanism's format.
        auth_bytes:           Octets<'a>       [0+];
        /// The time within which the client must re-authenticate, 0 if it need not.
        session_lifetime_ms:  i64              [1+], ignorable;
    }
}
