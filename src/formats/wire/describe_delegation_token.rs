//! DescribeDelegationToken (41): lists the tokens that the requester may see (KIP-48, KIP-373).

use super::message::*;
use super::{ErrorCode, Octets, Str, TokenPrincipal};

message! {
    /// Selects tokens.
    DescribeDelegationTokenRequest<'a> key 41 versions [1-3] flexible [2+] {
        /// The principals whose tokens are wanted, null for all.
        owners:  Option<Vec<TokenPrincipal<'a>>>  [0+];
    }
}

message! {
    /// The tokens.
    DescribeDelegationTokenResponse<'a> key 41 versions [1-3] flexible [2+] {
        /// Error of the request.
        error_code:        ErrorCode                          [0+];
        /// One per token.
        tokens:            Vec<DescribedDelegationToken<'a>>  [0+];
        /// How long the client is throttled.
        throttle_time_ms:  i32                                [0+];
    }

    /// A token, including its secret.
    struct DescribedDelegationToken<'a> {
        /// The owner's principal type.
        principal_type:                  Str<'a>                  [0+];
        /// The owner's name.
        principal_name:                  Str<'a>                  [0+];
        /// The requester's principal type.
        token_requester_principal_type:  Str<'a>                  [3+], ignorable;
        /// The requester's name.
        token_requester_principal_name:  Str<'a>                  [3+], ignorable;
        /// When it was issued.
        issue_timestamp:                 i64                      [0+];
        /// When it expires unless it is renewed.
        expiry_timestamp:                i64                      [0+];
        /// The limit for renewals.
        max_timestamp:                   i64                      [0+];
        /// The SCRAM user name.
        token_id:                        Str<'a>                  [0+];
        /// In base64, the SCRAM password.
        hmac:                            Octets<'a>               [0+];
        /// Other principals that may renew and expire it.
        renewers:                        Vec<TokenPrincipal<'a>>  [0+];
    }
}
