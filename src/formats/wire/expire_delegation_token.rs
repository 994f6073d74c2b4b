//! ExpireDelegationToken (40): revokes a token or sets its expiry time (KIP-48).

use super::message::*;
use super::{ErrorCode, Octets};

message! {
    /// Names a token and its remaining lifetime.
    ExpireDelegationTokenRequest<'a> key 40 versions [1-2] flexible [2+] {
        /// The token's HMAC.
        hmac:                   Octets<'a>  [0+];
        /// The remaining lifetime; negative to revoke the token.
        expiry_time_period_ms:  i64         [0+];
    }
}

message! {
    /// The token's expiry time.
    ExpireDelegationTokenResponse key 40 versions [1-2] flexible [2+] {
        /// Error of the request.
        error_code:           ErrorCode  [0+];
        /// When the token expires.
        expiry_timestamp_ms:  i64        [0+];
        /// How long the client is throttled.
        throttle_time_ms:     i32        [0+];
    }
}
