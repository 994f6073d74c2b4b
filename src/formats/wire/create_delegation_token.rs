//! CreateDelegationToken (38): issues a token that authenticates as its owner (KIP-48, KIP-373).

use super::message::*;
use super::{ErrorCode, Octets, Str};

message! {
    /// Requests a token.
    CreateDelegationTokenRequest<'a> key 38 versions [1-3] flexible [2+] {
        /// The owner's principal type.
        owner_principal_type:  Option<Str<'a>>          [3+];
        /// The owner's name; null or empty for the requester.
        owner_principal_name:  Option<Str<'a>>          [3+];
        /// Other principals that may renew and expire the token.
        renewers:              Vec<TokenPrincipal<'a>>  [0+];
        /// The limit for renewals; -1 for the broker's maximum.
        max_lifetime_ms:       i64                      [0+];
    }

    /// An owner or a renewer of a token.
    struct TokenPrincipal<'a> {
        /// Usually `User`.
        principal_type:  Str<'a>  [0+];
        /// The name.
        principal_name:  Str<'a>  [0+];
    }
}

message! {
    /// The new token.
    CreateDelegationTokenResponse<'a> key 38 versions [1-3] flexible [2+] {
        /// Error of the request.
        error_code:                      ErrorCode   [0+];
        /// The owner's principal type.
        principal_type:                  Str<'a>     [0+];
        /// The owner's name.
        principal_name:                  Str<'a>     [0+];
        /// The requester's principal type.
        token_requester_principal_type:  Str<'a>     [3+], ignorable;
        /// The requester's name.
        token_requester_principal_name:  Str<'a>     [3+], ignorable;
        /// When it was issued.
        issue_timestamp_ms:              i64         [0+];
        /// When it expires unless it is renewed.
        expiry_timestamp_ms:             i64         [0+];
        /// The limit for renewals.
        max_timestamp_ms:                i64         [0+];
        /// The SCRAM user name.
        token_id:                        Str<'a>     [0+];
        /// In base64, the SCRAM password.
        hmac:                            Octets<'a>  [0+];
        /// How long the client is throttled.
        throttle_time_ms:                i32         [0+];
    }
}
